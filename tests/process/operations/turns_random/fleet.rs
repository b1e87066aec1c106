//! Machines that follow `/app/` in turn, each a real `sync` with a directory of its own, and the journal that they share.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use support::ctl::{command_line, try_ctl};
use support::wait::block_until;
use tempfile::TempDir;

use super::checker::Checker;

/// A failure shows this many of the last lines of the journal, and of each machine's log.
const SHOWN_JOURNAL_LINES: usize = 200;
const SHOWN_LOG_LINES: usize = 15;

/// Records the start, and then becomes `sync`, so that no command of the new process precedes that line.
const LAUNCHER: &str = r#"export SYNC_PID=$$; echo "started $MACHINE $$" >>"$JOURNAL"; exec "$@""#;

/// What a machine's `sync` does.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum State {
    Running,
    Paused,
    /// It was killed or has left, and the machine has not been given up.
    Dead,
}

struct Machine {
    sync: Child,
    state: State,
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.sync.kill().ok();
        self.sync.wait().ok();
    }
}

/// All machines that have not been given up. Dropping it kills them, and after a failure prints their records.
pub(super) struct Fleet {
    machines: BTreeMap<String, Machine>,
    endpoints: String,
    parallel_max: usize,
    /// How many machines have ever joined.
    joined: usize,
    home: TempDir,
    /// How much of the journal the checker has read.
    checked_bytes: usize,
    pub(super) checker: Checker,
}

/// Formats settings as `machine.sh` does.
pub(super) fn describe(settings: &BTreeMap<String, String>) -> String {
    settings.iter().flat_map(|(key, value)| [key, "=", value, ","]).collect()
}

fn open_to_append(path: &Path) -> File {
    File::options().create(true).append(true).open(path).unwrap()
}

fn last_lines(path: &Path, count: usize) -> String {
    let text = fs::read_to_string(path).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(count)..].join("\n")
}

impl Fleet {
    pub(super) fn new(endpoints: String, parallel_max: usize) -> Fleet {
        let home = tempfile::tempdir().unwrap();
        fs::write(home.path().join("machine.sh"), include_str!("machine.sh")).unwrap();
        Fleet {
            machines: BTreeMap::new(),
            endpoints,
            parallel_max,
            joined: 0,
            home,
            checked_bytes: 0,
            checker: Checker::new(parallel_max),
        }
    }

    fn journal(&self) -> PathBuf {
        self.home.path().join("journal")
    }

    fn log(&self, name: &str) -> PathBuf {
        self.home.path().join(format!("{name}.log"))
    }

    /// Appends a line to the journal.
    pub(super) fn record(&self, line: &str) {
        open_to_append(&self.journal()).write_all(format!("{line}\n").as_bytes()).unwrap();
    }

    /// Runs `quoratectl`.
    pub(super) fn try_ctl(&self, line: &str) -> Result<String, String> {
        try_ctl(&self.endpoints, line)
    }

    /// The names of the machines in this state.
    pub(super) fn names(&self, state: State) -> Vec<String> {
        let machines = self.machines.iter().filter(|(_, machine)| machine.state == state);
        machines.map(|(name, _)| name.clone()).collect()
    }

    /// Starts a new machine, which has no files. Every other one uses the volume layout.
    pub(super) fn join(&mut self) {
        self.joined += 1;
        let layout = if self.joined.is_multiple_of(2) { "volume" } else { "link" };
        self.start(&format!("{layout}{:05}", self.joined));
    }

    /// Starts `sync` on a new or a dead machine.
    pub(super) fn start(&mut self, name: &str) {
        let layout = name.trim_end_matches(char::is_numeric);
        let parallel_max = self.parallel_max;
        let line = format!(
            "sync /app/ {name} --max-parallel={parallel_max} --report={name} --layout={layout} --leave"
        );
        let sync = command_line(&self.endpoints, &line);
        let mut launcher = Command::new("sh");
        launcher.args(["-c", LAUNCHER, "sh"]).arg(sync.get_program()).args(sync.get_args());
        launcher.args(["--check=sh machine.sh check", "--", "sh", "machine.sh", "apply"]);
        launcher.current_dir(self.home.path()).env("MACHINE", name).env("JOURNAL", self.journal());
        let log = open_to_append(&self.log(name));
        launcher.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        let machine = Machine { sync: launcher.spawn().unwrap(), state: State::Running };
        self.machines.insert(name.to_owned(), machine);
    }

    /// Pauses, resumes or stops a `sync` that is not dead. If the signal stops it, waits until it has exited.
    pub(super) fn signal(&mut self, name: &str, signal: Signal) {
        self.record(&format!("# {name} gets {signal:?}"));
        match signal {
            Signal::TERM => self.record(&format!("leaving {name}")),
            Signal::CONT => {}
            _ => self.record(&format!("disturbing {name}")),
        }
        let machine = self.machines.get_mut(name).unwrap();
        kill_process(Pid::from_child(&machine.sync), signal).unwrap();
        machine.state = match signal {
            Signal::STOP => State::Paused,
            Signal::CONT => State::Running,
            _ => {
                block_until("sync exits", || machine.sync.try_wait().unwrap());
                State::Dead
            }
        };
    }

    /// Gives up on a dead machine, which never returns.
    pub(super) fn give_up(&mut self, name: &str) {
        self.record(&format!("giving-up {name}"));
        self.machines.remove(name);
        // This fails for a machine that has left, or has never reported.
        self.try_ctl(&format!("rollout /app/ --give-up={name}")).ok();
    }

    /// The settings in the files of each machine that has any.
    pub(super) fn files(&self) -> BTreeMap<String, String> {
        let read = |name: &String| {
            let directory = self.home.path().join(name);
            let is_volume = name.starts_with("volume");
            let link = if is_volume { directory.join("..data") } else { directory };
            let mut settings = BTreeMap::new();
            for entry in fs::read_dir(link.canonicalize().ok()?).ok()? {
                let entry = entry.ok()?;
                let value = fs::read_to_string(entry.path()).ok()?;
                settings.insert(entry.file_name().into_string().unwrap(), value);
            }
            Some((name.clone(), describe(&settings)))
        };
        self.machines.keys().filter_map(read).collect()
    }

    /// Notices machines that their commands have killed, and gives the checker all that has happened.
    pub(super) fn observe(&mut self) {
        for (name, machine) in self.machines.iter_mut().filter(|(_, it)| it.state != State::Dead) {
            let Some(status) = machine.sync.try_wait().unwrap() else { continue };
            assert_eq!(status.signal(), Some(Signal::KILL.as_raw()), "{name} ended with {status}");
            machine.state = State::Dead;
        }
        let journal = fs::read_to_string(self.journal()).unwrap();
        let files = self.files();
        // If a second reading finds no change, the journal and all files were like this at one moment.
        let is_snapshot = files == self.files()
            && fs::metadata(self.journal()).unwrap().len() == journal.len() as u64
            && journal.ends_with('\n');
        let unread = journal[self.checked_bytes..].split_inclusive('\n');
        for line in unread.filter_map(|line| line.strip_suffix('\n')) {
            self.checker.read(line);
            self.checked_bytes += line.len() + 1;
        }
        if is_snapshot {
            self.checker.check_files(&files);
        }
    }

    /// As [`Fleet::observe`], and fails the test if the checker has found a violation.
    pub(super) fn check(&mut self) {
        self.observe();
        assert_eq!(self.checker.violations, [], "--max-parallel={}", self.parallel_max);
    }

    /// How often each event is in the journal.
    pub(super) fn summary(&self) -> String {
        let journal = fs::read_to_string(self.journal()).unwrap();
        let count = |event| journal.lines().filter(|line| line.starts_with(event)).count();
        let events = ["writing", "started", "checked", "began", "succeeded", "giving-up"];
        events.map(|event| format!("{event}: {}", count(event))).join(", ")
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        eprintln!("the journal:\n{}", last_lines(&self.journal(), SHOWN_JOURNAL_LINES));
        for (name, machine) in &self.machines {
            let log = last_lines(&self.log(name), SHOWN_LOG_LINES);
            eprintln!("{name}, {:?}:\n{log}", machine.state);
        }
        for line in ["rollout /app/", "get quorate-reports: --prefix"] {
            let (Ok(text) | Err(text)) = self.try_ctl(&format!("{line} --command-timeout=5s"));
            eprintln!("{line}:\n{text}");
        }
    }
}
