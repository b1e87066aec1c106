//! Candidates in one election. Each runs a program that detects whether another candidate's program is still running.
//!
//! Each program takes a file lock without waiting, and its children inherit the lock. The kernel releases the lock only
//! when the program and all its children have exited. So if a program fails to take the lock, two programs have
//! overlapped.

use std::fs::{self, File};
use std::io::Read;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use support::ctl::stdout;
use support::program::quoratectl;
use support::server::{Server, program_under_test};
use support::wait::block_until;
use tempfile::TempDir;

/// How long a test waits for something that should happen. It is shorter than [`LONG_TTL`].
pub(super) const TIMEOUT: Duration = Duration::from_secs(40);

/// A TTL in seconds that is too long to expire during a test.
pub(super) const LONG_TTL: u64 = 300;

/// A TTL in seconds that is short enough to expire during a test, but long enough to be renewed on a busy machine.
pub(super) const SHORT_TTL: u64 = 4;

/// A program with a child, both of which exit on SIGTERM. On SIGUSR1 it exits with 0 and leaves the child behind.
pub(super) const POLITE: &str = "trap 'exit 0' USR1; sleep 600 & started; wait";

/// A program with a child, both of which ignore SIGTERM.
pub(super) const STUBBORN: &str = "trap '' TERM; sleep 600 & started; wait";

/// The shell code at the start of every program. A program calls `started` once it is ready for signals.
const PROLOGUE: &str = r#"
    exec 9>>running
    flock -n 9 || echo "$0" >>overlaps
    started() { echo "$0 $QUORATE_FENCING_TOKEN $QUORATE_LOCK_KEY $$ $PPID" >>terms; }
"#;

/// One run of a program.
#[derive(Clone, Debug)]
pub(super) struct Term {
    pub(super) candidate: String,
    pub(super) token: i64,
    pub(super) key: String,
    pub(super) program: Pid,
    pub(super) watchdog: Pid,
}

impl Term {
    pub(super) fn lease(&self) -> &str {
        self.key.rsplit('/').next().unwrap()
    }
}

/// An election with the name `job`.
pub(super) struct Contest {
    pub(super) folder: TempDir,
    pub(super) endpoints: String,
    /// Flags for every command.
    pub(super) flags: Vec<&'static str>,
}

impl Contest {
    pub(super) fn new(endpoints: &str) -> Contest {
        // The first call may compile the program, which must not count against a timeout.
        quoratectl();
        let folder = tempfile::tempdir().unwrap();
        Contest { folder, endpoints: endpoints.to_owned(), flags: Vec::new() }
    }

    /// An election on a new member.
    pub(super) fn alone() -> (Server, Contest) {
        let server = Server::start_alone(&program_under_test());
        let contest = Contest::new(server.endpoint());
        (server, contest)
    }

    /// Builds a `quoratectl` command that runs without a terminal, even if the tests run in a terminal.
    pub(super) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("setsid");
        command.arg(quoratectl()).args(&self.flags).args(arguments);
        command.env("QUORATECTL_ENDPOINTS", &self.endpoints);
        command.current_dir(self.folder.path()).stdin(Stdio::null());
        command
    }

    /// The output of a command that must succeed.
    pub(super) fn ctl(&self, arguments: &[&str]) -> String {
        stdout(&mut self.command(arguments))
    }

    /// Starts a candidate that runs the shell commands `script`.
    pub(super) fn elect(&self, name: &str, ttl: u64, script: &str) -> Candidate {
        self.start(&["elect", "job", name, &format!("--ttl={ttl}")], name, script)
    }

    /// Starts `quoratectl` with `arguments` and the program `script`.
    pub(super) fn start(&self, arguments: &[&str], name: &str, script: &str) -> Candidate {
        let mut command = self.command(arguments);
        Candidate::spawn(command.args(["--", "sh", "-c", &format!("{PROLOGUE}{script}"), name]))
    }

    /// The content of a file that programs write; empty if it does not exist.
    pub(super) fn file(&self, name: &str) -> String {
        fs::read_to_string(self.folder.path().join(name)).unwrap_or_default()
    }

    /// The programs that have started. Panics if two of them ran at once, or if a fencing token did not increase.
    pub(super) fn terms(&self) -> Vec<Term> {
        let term = |line: &str| {
            let words: Vec<&str> = line.split(' ').collect();
            let pid = |at: usize| Pid::from_raw(words[at].parse().unwrap()).unwrap();
            let (candidate, key) = (words[0].to_owned(), words[2].to_owned());
            let token = words[1].parse().unwrap();
            Term { candidate, token, key, program: pid(3), watchdog: pid(4) }
        };
        let text = self.file("terms");
        let terms: Vec<Term> =
            text.split_inclusive('\n').filter_map(|it| it.strip_suffix('\n')).map(term).collect();
        assert_eq!(self.file("overlaps"), "", "two programs ran at once:\n{text}");
        assert!(terms.is_sorted_by(|a, b| a.token < b.token), "tokens did not grow:\n{text}");
        terms
    }

    /// Waits for the start of the program with this number, counted from 0.
    #[track_caller]
    pub(super) fn term(&self, number: usize) -> Term {
        block_until(&format!("program {number} starts"), || self.terms().into_iter().nth(number))
    }

    /// Whether any program, or a child of a program, is still running. The check takes the file lock, so call it only
    /// while no program can start.
    pub(super) fn is_running(&self) -> bool {
        File::open(self.folder.path().join("running")).unwrap().try_lock().is_err()
    }

    /// The leases in the queue, as shown by the `locks` command, starting with the holder's lease; `None` during an
    /// outage.
    pub(super) fn queue(&self) -> Option<Vec<String>> {
        let output = self.command(&["locks", "job/", "-w", "json"]).output().unwrap();
        let locks: Value = serde_json::from_slice(&output.stdout).ok()?;
        let candidates = locks[0]["candidates"].as_array().into_iter().flatten();
        candidates.map(|candidate| candidate["lease"].as_str().map(str::to_owned)).collect()
    }

    /// Waits until the queue has this length, and returns it.
    #[track_caller]
    pub(super) fn queue_of(&self, length: usize) -> Vec<String> {
        block_until(&format!("{length} are queued"), || {
            self.queue().filter(|it| it.len() == length)
        })
    }

    /// All leases of the cluster.
    pub(super) fn leases(&self) -> Vec<String> {
        self.ctl(&["lease", "list"]).lines().skip(1).map(str::to_owned).collect()
    }

    /// Revokes a lease, if it exists and the cluster is available.
    pub(super) fn revoke(&self, lease: &str) {
        self.command(&["lease", "revoke", lease]).output().unwrap();
    }
}

/// A `quoratectl` process. Dropping it ends the process and its program.
pub(super) struct Candidate(pub(super) Child);

impl Candidate {
    pub(super) fn spawn(command: &mut Command) -> Candidate {
        Candidate(command.stderr(Stdio::piped()).spawn().unwrap())
    }

    pub(super) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.0), signal).unwrap();
    }

    pub(super) fn has_exited(&mut self) -> bool {
        self.0.try_wait().unwrap().is_some()
    }

    /// Waits for the exit, and returns the exit code and standard error.
    #[track_caller]
    pub(super) fn exit(&mut self) -> (Option<i32>, String) {
        let status = block_until("quoratectl exits", || self.0.try_wait().unwrap());
        let mut text = String::new();
        self.0.stderr.take().unwrap().read_to_string(&mut text).unwrap();
        (status.code(), text)
    }
}

impl Drop for Candidate {
    fn drop(&mut self) {
        if self.has_exited() {
            return;
        }
        // Kill the watchdog first, which ends the program at once.
        let children = fs::read_to_string(format!("/proc/{0}/task/{0}/children", self.0.id()));
        for child in children.unwrap_or_default().split_whitespace() {
            kill_process(Pid::from_raw(child.parse().unwrap()).unwrap(), Signal::KILL).ok();
        }
        self.0.kill().ok();
        self.0.wait().ok();
    }
}
