//! A member process: started with etcd's flags, killed when dropped.
//!
//! The same code starts Quorate and a real etcd, because both accept the same flags and both print
//! `ready to serve client requests` on stderr.
//!
//! Dropping a member fails the test if it has ever logged that members have different data. So every test with several
//! members also checks for a nondeterministic `apply`, and for false alarms of the comparison.

use std::ffi::OsString;
use std::io::{BufRead, BufReader};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStderr, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, TryRecvError, channel};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use quorate_tasks::clock;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::ports::free_port;
pub use super::program::program_under_test;
use super::watchdog;

/// A variable that selects small log segments, unless a test sets the flag itself; etcd ignores it. With the default
/// size, each member would zero-fill 128 MiB.
pub const SMALL_SEGMENTS: (&str, &str) =
    ("QUORATE_DEFAULT_FLAGS", "--quorate-wal-segment-bytes=1048576");

/// The line on stderr after which a member serves clients.
const READY_LINE: &str = "ready to serve client requests";

/// What members log if the leader finds that their digests differ.
pub const DISAGREEMENT: &str = "members have different data";

/// What a member logs, and tells its clients, if its digest differs from that of a majority.
pub const DIVERGED: &str = "the member's data differs from that of the majority";

/// What a member logs if its committed entries contradict those of another member.
pub const FORKED: &str = "has forked";

/// Timeout for a member to become ready.
const READY_SECONDS_MAX: u64 = 60;

/// The number of recent stderr lines that are kept.
const LOG_LINES_MAX: usize = 5000;

/// The number of recent stderr lines in a failure report.
const SHOWN_LINES_MAX: usize = 60;

/// Polling interval for conditions without a notification.
const POLL: Duration = Duration::from_millis(10);

/// Whether a member exited correctly after SIGTERM. The exit status must show that signal.
pub fn ended_well(status: ExitStatus) -> bool {
    status.signal() == Some(Signal::TERM.as_raw())
}

/// Whether a member's log `line` reports that digests differ.
pub fn reports_difference(line: &str) -> bool {
    line.contains(DISAGREEMENT) || line.contains(DIVERGED)
}

/// The value of [`Launch::within`] for a member with `mib` of memory.
pub fn with_memory(mib: u64) -> Vec<OsString> {
    let limit = format!("ulimit -m {} && exec \"$0\" \"$@\"", mib << 10);
    ["sh", "-c", &limit].map(OsString::from).into()
}

fn free_url() -> String {
    format!("http://127.0.0.1:{}", free_port())
}

/// The name and the addresses of a member.
#[derive(Clone, Debug)]
pub struct MemberAddresses {
    /// The value of `--name`.
    pub name: String,
    /// Where clients connect.
    pub client_url: String,
    /// Where the other members connect.
    pub peer_url: String,
}

impl MemberAddresses {
    /// A member with two free ports.
    pub fn free(name: &str) -> MemberAddresses {
        MemberAddresses { name: name.to_owned(), client_url: free_url(), peer_url: free_url() }
    }

    /// This member's part of `--initial-cluster`.
    fn initial(&self) -> String {
        format!("{}={}", self.name, self.peer_url)
    }
}

/// How to start a member, initially and after each crash.
#[derive(Clone, Debug)]
pub struct Launch {
    pub program: PathBuf,
    /// A command through which the binary is run, such as `nsenter` or `env`. The binary's path and its flags are
    /// appended to this command. Usually empty.
    pub within: Vec<OsString>,
    /// The name and addresses of this member.
    pub addresses: MemberAddresses,
    /// All members of the new cluster, including this member. If the list is empty, the member starts without the
    /// `--initial-*` flags, which works if it already has data.
    pub all: Vec<MemberAddresses>,
    /// The value of `--data-dir`.
    pub data_dir: PathBuf,
    /// Additional flags.
    pub extra: Vec<String>,
    /// Additional environment variables.
    pub environment: Vec<(OsString, OsString)>,
}

impl Launch {
    /// A single-member cluster.
    pub fn alone(program: &Path, data_dir: &Path, extra: &[&str]) -> Launch {
        let addresses = MemberAddresses::free("alone");
        Launch {
            program: program.to_owned(),
            within: Vec::new(),
            all: vec![addresses.clone()],
            addresses,
            data_dir: data_dir.to_owned(),
            extra: extra.iter().map(|&flag| flag.to_owned()).collect(),
            environment: Vec::new(),
        }
    }

    /// Uses log segments of the size that users get, instead of [`SMALL_SEGMENTS`].
    pub fn with_default_segments(mut self) -> Launch {
        self.environment.push((SMALL_SEGMENTS.0.into(), OsString::new()));
        self
    }

    fn flags(&self) -> Vec<OsString> {
        let addresses = &self.addresses;
        let initial: Vec<String> = self.all.iter().map(MemberAddresses::initial).collect();
        let pairs: [(&str, OsString); 9] = [
            // The lowest cost, unless a test repeats the flag. On a busy machine, logins would time out otherwise.
            ("--bcrypt-cost", "4".into()),
            ("--name", (&addresses.name).into()),
            ("--data-dir", (&self.data_dir).into()),
            ("--listen-client-urls", (&addresses.client_url).into()),
            ("--advertise-client-urls", (&addresses.client_url).into()),
            ("--listen-peer-urls", (&addresses.peer_url).into()),
            ("--initial-advertise-peer-urls", (&addresses.peer_url).into()),
            ("--initial-cluster", initial.join(",").into()),
            ("--initial-cluster-state", "new".into()),
        ];
        let is_given = |flag: &str| !self.all.is_empty() || !flag.starts_with("--initial-");
        let pairs = pairs.into_iter().filter(|(flag, _)| is_given(flag));
        let pairs = pairs.flat_map(|(flag, value)| [OsString::from(flag), value]);
        pairs.chain(self.extra.iter().map(OsString::from)).collect()
    }

    fn spawn(&self) -> Child {
        watchdog::arm();
        let mut words =
            self.within.iter().map(OsString::as_os_str).chain([self.program.as_os_str()]);
        let mut command = Command::new(words.next().expect("the binary at least"));
        command.args(words).args(self.flags());
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        // Remove the test process's `ETCD_*` variables, because, as in etcd, a variable `ETCD_X` sets the flag `--x`.
        for (name, _) in std::env::vars_os() {
            if name.to_str().is_some_and(|name| name.starts_with("ETCD_")) {
                command.env_remove(name);
            }
        }
        command.envs([SMALL_SEGMENTS]);
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        let program = self.program.display();
        command.spawn().unwrap_or_else(|error| panic!("cannot start {program}: {error}"))
    }
}

/// A member process. Dropping the `Server` kills the process, and removes the data directory if the `Server` owns it.
#[derive(Debug)]
pub struct Server {
    launch: Launch,
    child: Child,
    log: Arc<Mutex<Vec<String>>>,
    ready: Receiver<()>,
    /// The first line that has reported different digests. Unlike `log`, it outlasts restarts.
    difference: Arc<OnceLock<String>>,
    expects_difference: bool,
    _scratch: Option<TempDir>,
}

impl Server {
    /// Starts `program` as the only member of a new cluster and waits until it is ready.
    pub fn start_alone(program: &Path) -> Server {
        Server::start_alone_with(program, &[])
    }

    /// As [`Server::start_alone`], with additional flags.
    pub fn start_alone_with(program: &Path, extra: &[&str]) -> Server {
        let addresses = MemberAddresses::free("alone");
        let mut server =
            Server::spawn(program, &addresses, std::slice::from_ref(&addresses), extra);
        server.wait_until_ready();
        server
    }

    /// Starts `program` as the member at `addresses` in the cluster `all`, with the flags `extra`. Does not wait until
    /// it is ready, since that requires a majority of the members.
    pub fn spawn(
        program: &Path,
        addresses: &MemberAddresses,
        all: &[MemberAddresses],
        extra: &[&str],
    ) -> Server {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let mut server = Server::launch(Launch {
            program: program.to_owned(),
            within: Vec::new(),
            addresses: addresses.clone(),
            all: all.to_vec(),
            data_dir: scratch.path().join("data"),
            extra: extra.iter().map(|&flag| flag.to_owned()).collect(),
            environment: Vec::new(),
        });
        server._scratch = Some(scratch);
        server
    }

    /// Starts a member whose data directory is kept when the `Server` is dropped. Does not wait until the member is
    /// ready.
    pub fn launch(launch: Launch) -> Server {
        let log = Arc::new(Mutex::new(Vec::new()));
        let mut child = launch.spawn();
        let difference = Arc::default();
        let ready = drain(&mut child, Arc::clone(&log), Arc::clone(&difference));
        Server { launch, child, log, ready, difference, expects_difference: false, _scratch: None }
    }

    /// Allows the member to log that members have different data.
    pub fn expect_difference(&mut self) {
        self.expects_difference = true;
    }

    /// Restarts the member after it has exited, with the same ports and data, and clears its log lines.
    pub fn restart(&mut self) {
        assert!(self.ended().is_some(), "member {} still runs", self.launch.addresses.name);
        self.log = Arc::new(Mutex::new(Vec::new()));
        self.child = self.launch.spawn();
        self.ready = drain(&mut self.child, Arc::clone(&self.log), Arc::clone(&self.difference));
    }

    /// As [`Server::restart`], with `extra` as the additional flags from now on.
    pub fn restart_with(&mut self, extra: &[impl ToString]) {
        self.launch.extra = extra.iter().map(ToString::to_string).collect();
        self.restart();
    }

    /// As [`Server::restart`], with another program from now on.
    pub fn restart_as(&mut self, program: &Path) {
        self.launch.program = program.to_owned();
        self.restart();
    }

    /// Waits until the member has reported that it serves clients.
    ///
    /// Panics with the member's last log lines if it exits first, or takes too long.
    pub fn wait_until_ready(&mut self) {
        match self.ready.recv_timeout(Duration::from_secs(READY_SECONDS_MAX)) {
            Ok(()) => {}
            Err(RecvTimeoutError::Timeout) => self.fail("is not ready in time"),
            Err(RecvTimeoutError::Disconnected) => self.fail("ended before it was ready"),
        }
    }

    /// As [`Server::wait_until_ready`], without blocking the other tasks of this thread.
    pub async fn until_ready(&mut self) {
        let deadline = clock::now() + Duration::from_secs(READY_SECONDS_MAX);
        loop {
            match self.ready.try_recv() {
                Ok(()) => return,
                Err(TryRecvError::Empty) if clock::now() < deadline => {}
                Err(TryRecvError::Empty) => self.fail("is not ready in time"),
                Err(TryRecvError::Disconnected) => self.fail("ended before it was ready"),
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Sends SIGKILL and waits until the process has exited.
    pub async fn kill(&mut self) {
        self.child.kill().expect("a child can be killed");
        self.until_exit(Duration::from_secs(20)).await;
    }

    /// Sends `signal`, for example to pause the process.
    pub fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).expect("a child can be signalled");
    }

    /// The exit status, if the process has exited.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("a child can be asked")
    }

    /// Waits until the process exits by itself, and returns its status.
    pub async fn until_exit(&mut self, limit: Duration) -> ExitStatus {
        let deadline = clock::now() + limit;
        loop {
            if let Some(status) = self.ended() {
                return status;
            }
            self.check_time(deadline, "does not end");
            tokio::time::sleep(POLL).await;
        }
    }

    /// As [`Server::until_silent`], but blocks the thread.
    pub fn wait_until_silent(&self) {
        while self.ready.recv().is_ok() {}
    }

    /// Waits until all output of an exited member has been read.
    pub async fn until_silent(&self) {
        while !matches!(self.ready.try_recv(), Err(TryRecvError::Disconnected)) {
            tokio::time::sleep(POLL).await;
        }
    }

    /// Waits until the member has logged a line that contains `text`, and returns the line.
    pub async fn until_line(&self, text: &str, limit: Duration) -> String {
        let deadline = clock::now() + limit;
        loop {
            if let Some(line) = self.line(text) {
                return line;
            }
            self.check_time(deadline, &format!("does not say {text:?}"));
            tokio::time::sleep(POLL).await;
        }
    }

    fn check_time(&self, deadline: Instant, problem: &str) {
        if clock::now() >= deadline {
            self.fail(problem);
        }
    }

    /// A line that contains `text`, logged by the member since its last start.
    pub fn line(&self, text: &str) -> Option<String> {
        let log = self.log.lock().expect("the log reader does not panic");
        log.iter().find(|line| line.contains(text)).cloned()
    }

    /// All such lines.
    pub fn lines(&self, text: &str) -> Vec<String> {
        let log = self.log.lock().expect("the log reader does not panic");
        log.iter().filter(|line| line.contains(text)).cloned().collect()
    }

    /// Reads a memory size such as `VmRSS` from the line `field` of `/proc/<pid>/status`, and returns it in bytes.
    pub fn memory_bytes(&self, field: &str) -> Option<u64> {
        let path = format!("/proc/{}/status", self.process_id());
        let status = std::fs::read_to_string(path).ok()?;
        let line = status.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'))?;
        let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
        Some(kib * 1024)
    }

    /// The URL that clients use.
    pub fn endpoint(&self) -> &str {
        &self.launch.addresses.client_url
    }

    /// How the member was started.
    pub fn launched(&self) -> &Launch {
        &self.launch
    }

    /// The id of the member's running process, or of its last process if it has exited.
    pub fn process_id(&self) -> u32 {
        self.child.id()
    }

    fn pid(&self) -> Pid {
        Pid::from_child(&self.child)
    }

    fn fail(&self, problem: &str) -> ! {
        let name = &self.launch.addresses.name;
        let log = self.recent_log();
        // The last line comes first, because a summary of the run shows only the start of each failure.
        let last = log.lines().next_back().unwrap_or_default();
        panic!("member {name} {problem}, after logging {last}\nits recent log:\n{log}");
    }

    /// The newest lines of the member's stderr.
    pub fn recent_log(&self) -> String {
        let log = self.log.lock().expect("the log reader does not panic");
        log[log.len().saturating_sub(SHOWN_LINES_MAX)..].join("\n")
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Both calls fail only if the process has already exited.
        drop(self.child.kill());
        drop(self.child.wait());
        // Wait for the last lines, but only briefly, because a child of the process may keep the pipe open.
        while self.ready.recv_timeout(10 * POLL).is_ok() {}
        let name = &self.launch.addresses.name;
        if std::thread::panicking() {
            // A second panic would abort the process. Show the log, because a difference may explain the failure.
            if self.expects_difference || self.difference.get().is_some() {
                eprintln!("the recent log of member {name}:\n{}", self.recent_log());
            }
        } else if let Some(line) = self.difference.get().filter(|_| !self.expects_difference) {
            panic!("member {name} has reported an unexpected difference: {line}");
        }
    }
}

/// Reads stderr to its end on a separate thread, so that the member never blocks on a full pipe, and sends one message
/// when the member is ready. The channel closes when the member exits.
#[expect(clippy::disallowed_methods, reason = "a test reads a pipe; the thread ends with the pipe")]
fn drain(
    child: &mut Child,
    log: Arc<Mutex<Vec<String>>>,
    difference: Arc<OnceLock<String>>,
) -> Receiver<()> {
    let stderr = child.stderr.take().expect("stderr is piped");
    let (sender, receiver) = channel();
    std::thread::spawn(move || keep_newest_lines(stderr, &log, &difference, sender));
    receiver
}

/// The body of [`drain`]'s thread.
fn keep_newest_lines(
    stderr: ChildStderr,
    log: &Mutex<Vec<String>>,
    difference: &OnceLock<String>,
    ready: Sender<()>,
) {
    for line in BufReader::new(stderr).lines().map_while(Result::ok) {
        if reports_difference(&line) {
            difference.get_or_init(|| line.clone());
        }
        let mut lines = log.lock().expect("the test thread does not panic while it reads");
        if lines.len() == LOG_LINES_MAX {
            lines.remove(0);
        }
        let is_ready = line.contains(READY_LINE);
        lines.push(line);
        if is_ready {
            // Fails if the test has stopped waiting.
            ready.send(()).ok();
        }
    }
}
