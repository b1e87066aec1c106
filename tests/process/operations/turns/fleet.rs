//! Machines that follow `/app/` in turns, and record each run of their command.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use support::ctl::{command_line, ctl, try_ctl};
use support::program::quoratectl;
use support::server::{Server, program_under_test};
use support::wait::block_until;
use tempfile::TempDir;

/// The command of the machine `$0`. It records the value of `v`, and waits while a file `hold-VALUE` exists. It fails for
/// `bad`, for `flaky` without a file `steady`, and on a machine with a file `broken-NAME`. `fatal` kills `sync`. The code
/// 124 is that of a timeout, which is final at once, and so spares the tests the retries.
const COMMAND: &str = r#"
    v=$(cat "$QUORATE_SYNC_DIRECTORY/v" 2>/dev/null)
    echo "$0=$v" >> runs
    while [ -e "hold-$v" ]; do sleep 0.05; done
    echo "$0=$v" >> ends
    if [ "$v" = fatal ]; then kill -9 $PPID; fi
    if [ "$v" = flaky ] && [ ! -e steady ]; then exit 124; fi
    if [ "$v" = bad ] || [ -e "broken-$0" ]; then echo "no $v"; exit 124; fi
"#;

const CHECK: &str = "--check=! grep -qs invalid $QUORATE_SYNC_DIRECTORY/v || exit 124";

/// One member, and machines in one directory. Dropping it kills them.
pub(crate) struct Fleet {
    machines: BTreeMap<String, Child>,
    pub(crate) server: Server,
    home: TempDir,
    max_parallel: usize,
}

impl Fleet {
    /// Machines `m0`, `m1` and so on, which have all applied the value `first`.
    pub(crate) fn new(count: usize, max_parallel: usize) -> Fleet {
        Fleet::of(&program_under_test(), count, max_parallel)
    }

    pub(crate) fn of(program: &Path, count: usize, max_parallel: usize) -> Fleet {
        let server = Server::start_alone(program);
        let home = tempfile::tempdir().unwrap();
        let mut fleet = Fleet { machines: BTreeMap::new(), server, home, max_parallel };
        fleet.ctl("put /app/v first");
        (0..count).for_each(|number| fleet.start(&format!("m{number}"), &[]));
        if count > 0 {
            fleet.until_listed(&format!("{count} current"));
            fleet.until_proven("first");
        }
        fleet.take_runs();
        fleet
    }

    /// `sync` for the directory `name`, without a command.
    pub(crate) fn sync(&self, name: &str) -> Command {
        let line = format!("sync /app/ {name} --service --max-parallel={}", self.max_parallel);
        let mut sync = command_line(self.server.endpoint(), &line);
        sync.current_dir(self.home.path());
        sync
    }

    pub(crate) fn start(&mut self, name: &str, flags: &[&str]) {
        self.start_as(quoratectl(), name, flags);
    }

    /// Starts a machine with another `program` than our own.
    pub(crate) fn start_as(&mut self, program: impl AsRef<OsStr>, name: &str, flags: &[&str]) {
        let mut sync = Command::new(program);
        sync.args(self.sync(name).get_args()).current_dir(self.home.path());
        sync.arg(format!("--report={name}"))
            .arg(CHECK)
            .args(flags)
            .args(["--", "sh", "-c", COMMAND, name]);
        let log = File::create(self.path(&format!("{name}.log"))).unwrap();
        let child = sync.stdout(Stdio::null()).stderr(log).spawn().unwrap();
        assert!(self.machines.insert(name.to_owned(), child).is_none(), "{name} still runs");
    }

    pub(crate) fn signal(&self, name: &str, signal: Signal) {
        kill_process(Pid::from_child(&self.machines[name]), signal).unwrap();
    }

    /// Sends `signal`, and waits for the exit.
    pub(crate) fn stop(&mut self, name: &str, signal: Signal) {
        self.signal(name, signal);
        self.machines.remove(name).unwrap().wait().unwrap();
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    /// Creates or deletes a file that the command looks for.
    pub(crate) fn set(&self, name: &str, exists: bool) {
        let path = self.path(name);
        if exists { fs::write(path, "") } else { fs::remove_file(path) }.unwrap();
    }

    /// The content of a file; empty if there is none.
    pub(crate) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    /// The machines whose file has `value`.
    pub(crate) fn having(&self, value: &str) -> Vec<String> {
        let has_value = |name: &&String| self.read(&format!("{name}/v")) == value;
        self.machines.keys().filter(has_value).cloned().collect()
    }

    pub(crate) fn is_running(&self, name: &str) -> bool {
        self.machines.contains_key(name)
    }

    /// The machines whose command has run with `value` since the runs were last taken.
    pub(crate) fn having_run(&self, value: &str) -> Vec<String> {
        let runs = self.read("runs");
        let names = runs.lines().filter_map(|run| run.strip_suffix(value)?.strip_suffix('='));
        Vec::from_iter(BTreeSet::from_iter(names).into_iter().map(str::to_owned))
    }

    /// Waits until `count` machines have `value`, and returns them.
    pub(crate) fn until_having(&self, value: &str, count: usize) -> Vec<String> {
        block_until(&format!("{count} have {value}"), || {
            Some(self.having(value)).filter(|it| it.len() == count)
        })
    }

    /// The runs of the command since the last call, as `NAME=VALUE`, sorted and without repetitions.
    pub(crate) fn take_runs(&self) -> Vec<String> {
        let mut runs = Vec::from_iter(self.read("runs").lines().map(str::to_owned));
        fs::write(self.path("runs"), "").unwrap();
        runs.sort();
        runs.dedup();
        runs
    }

    pub(crate) fn ctl(&self, line: &str) -> String {
        try_ctl(self.server.endpoint(), line).unwrap()
    }

    /// Starts a command, whose standard error is kept.
    pub(crate) fn spawn(&self, line: &str) -> Child {
        let mut command = command_line(self.server.endpoint(), line);
        command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap()
    }

    /// The output of a command whose change is stored, but not applied everywhere.
    pub(crate) fn not_applied(&self, line: &str) -> String {
        let output = command_line(self.server.endpoint(), line).output().unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(78), "{error}");
        error
    }

    /// The stored value of a key below `/app/`.
    pub(crate) fn stored(&self, key: &str) -> String {
        ctl(self.server.endpoint(), &format!("get /app/{key} --print-value-only")).trim().to_owned()
    }

    pub(crate) fn until_listed(&self, summary: &str) {
        let is_listed = || self.ctl("rollout /app/").ends_with(&format!("\n{summary}\n"));
        block_until(summary, || is_listed().then_some(()));
    }

    /// Waits until exactly `count` machines have `state` in the field `turn`, and returns them.
    pub(crate) fn until_turns(&self, state: &str, count: usize) -> Vec<String> {
        block_until(&format!("{count} are {state}"), || {
            let listed: Value = self.ctl("rollout /app/ -w json").parse().unwrap();
            let found =
                listed["reporters"].as_array().unwrap().iter().filter(|it| it["turn"] == state);
            let names = Vec::from_iter(found.map(|it| it["name"].as_str().unwrap().to_owned()));
            (names.len() == count).then_some(names)
        })
    }

    /// Waits until a version is proven, and a new machine would start with `value`.
    pub(crate) fn until_proven(&self, value: &str) {
        block_until("the settings are proven", || {
            let (found, printed) = self.once_in_new_directory();
            (found == value && !printed.contains("Warning: starting")).then_some(())
        });
    }

    /// The value that `--once` writes to an empty directory, and its standard error.
    pub(crate) fn once_in_new_directory(&self) -> (String, String) {
        fs::remove_dir_all(self.path("once")).ok();
        let output = support::program::output(self.sync("once").arg("--once"));
        (self.read("once/v"), String::from_utf8(output.stderr).unwrap())
    }

    pub(crate) fn revision(&self) -> i64 {
        let read: Value = self.ctl("get /app/v -w json").parse().unwrap();
        read["header"]["revision"].as_i64().unwrap()
    }

    pub(crate) fn compact(&self) {
        self.ctl("put /other x");
        self.ctl(&format!("compaction {} --physical", self.revision()));
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        for (name, machine) in &mut self.machines {
            machine.kill().ok();
            machine.wait().ok();
            if std::thread::panicking() {
                let log = fs::read_to_string(self.home.path().join(format!("{name}.log")));
                eprintln!("{name}: {}", log.unwrap_or_default());
            }
        }
    }
}
