//! An exact copy of a running cluster, and the switch to it. `tests/interop/move.sh` runs the guide with real clients.
//!
//! | variable | meaning |
//! |---|---|
//! | `ETCD_SERVER` | etcd 3.7, as a further source |
//! | `ETCD_3_4_SERVER`, `ETCD_3_5_SERVER`, `ETCD_3_6_SERVER` | its earlier releases |

mod follow;
mod left_behind;
mod releases;
mod stop;
mod switch;
mod unattended;

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use support::client::{channel, get, hash, kv, put, revision};
use support::cluster::Cluster;
use support::ctl::{self, ctl, try_ctl};
use support::program::output;
use support::server::{Launch, MemberAddresses, Server, program_under_test};
use support::skip::oracle;
use support::wait;
use tempfile::TempDir;

const DEADLINE: Duration = Duration::from_secs(60);

/// A single restored member waits for three election timeouts.
const SHORT_ELECTIONS: [&str; 2] = ["--election-timeout=300", "--heartbeat-interval=30"];

fn etcd(variable: &str) -> Option<PathBuf> {
    oracle(variable).map(PathBuf::from)
}

/// Quorate, and each release of etcd that is available.
fn sources() -> Vec<PathBuf> {
    let variables = ["ETCD_SERVER", "ETCD_3_6_SERVER", "ETCD_3_5_SERVER", "ETCD_3_4_SERVER"];
    [program_under_test()].into_iter().chain(variables.into_iter().filter_map(etcd)).collect()
}

/// A source and its copy.
pub(crate) struct Trial {
    pub(crate) source: Cluster,
    pub(crate) copy: Cluster,
    dir: TempDir,
}

/// Restores `file` with the flags `more` into `size` members below `dir`, and starts them with the flags `extra`.
pub(super) fn restored(
    file: &Path,
    dir: &Path,
    size: usize,
    more: &[&str],
    extra: &[&str],
) -> Cluster {
    let all: Vec<_> = (1..=size).map(|it| MemberAddresses::free(&format!("copy{it}"))).collect();
    let initial: Vec<_> = all.iter().map(|it| format!("{}={}", it.name, it.peer_url)).collect();
    let launch = |addresses: &MemberAddresses| {
        let data_dir = dir.join(format!("{}-{}", addresses.name, fastrand::u32(..)));
        let mut restore = ctl::command_line("unused:1", "snapshot restore");
        restore.arg(file).args(more).arg("--data-dir").arg(&data_dir);
        restore.args(["--name", &addresses.name, "--initial-cluster", &initial.join(",")]);
        let printed = output(restore.args(["--initial-advertise-peer-urls", &addresses.peer_url]));
        let warnings = String::from_utf8(printed.stderr).unwrap();
        assert_eq!(warnings.contains("had other members"), !more.contains(&"--copy"), "{warnings}");
        let extra = if size == 1 { &[extra, &SHORT_ELECTIONS].concat() } else { extra };
        let alone = Launch::alone(&program_under_test(), &data_dir, extra);
        Server::launch(Launch { addresses: addresses.clone(), all: all.clone(), ..alone })
    };
    let mut members: Vec<Server> = all.iter().map(launch).collect();
    members.iter_mut().for_each(Server::wait_until_ready);
    Cluster { members }
}

impl Trial {
    /// Makes a copy of `source` with as many members, which get the flags `extra`.
    pub(crate) fn of(source: Cluster, extra: &[&str]) -> Trial {
        Trial::with_login(source, "", extra)
    }

    /// As [`Trial::of`], for a source that needs the login `user`.
    fn with_login(source: Cluster, user: &str, extra: &[&str]) -> Trial {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("snapshot.db");
        let save = format!("--user={user} snapshot save {}", file.display());
        ctl(source.members[0].endpoint(), &save);
        let copy = restored(&file, dir.path(), source.members.len(), &["--copy"], extra);
        Trial { source, copy, dir }
    }

    fn snapshot(&self) -> PathBuf {
        self.dir.path().join("snapshot.db")
    }

    pub(crate) fn from(&self) -> String {
        self.source.endpoints().join(",")
    }

    pub(crate) fn to(&self) -> String {
        self.copy.endpoints().join(",")
    }

    /// Runs `migrate` with the arguments of `line`, and returns all its output.
    pub(crate) fn migrate(&self, line: &str) -> Result<String, String> {
        try_ctl(&self.to(), &format!("migrate {line} --from={}", self.from()))
    }

    /// Starts `migrate` with the arguments of `line`.
    fn start(&self, line: &str) -> Running {
        let line = format!("migrate {line} --from={}", self.from());
        Running::start(&mut ctl::command_line(&self.to(), &line))
    }

    /// Waits until the copy has the revision and the hash of the source, which gets no more writes.
    async fn until_equal(&self) {
        let source = self.source.members[0].endpoint();
        let last = revision_of(source).await;
        let (expected, compacted, _) = hash(source, 0).await;
        for member in self.copy.endpoints() {
            let has_caught_up = async || revision_of(&member).await == last;
            wait::until_true("the copy has the last revision", has_caught_up).await;
            let is_compacted = async || hash(&member, 0).await.1 == compacted;
            wait::until_true("the copy has the last compaction", is_compacted).await;
            assert_eq!(hash(&member, 0).await.0, expected);
        }
    }
}

async fn revision_of(endpoint: &str) -> i64 {
    let mut kv = kv(channel(endpoint, DEADLINE));
    let read = async || Some(revision(&kv.range(get("k")).await.ok()?.into_inner().header));
    wait::until("the member serves", read).await
}

/// Puts `key`, and returns its revision.
async fn try_put(endpoint: &str, key: &str) -> Result<i64, tonic::Status> {
    Ok(revision(&kv(channel(endpoint, DEADLINE)).put(put(key, "v")).await?.into_inner().header))
}

/// A command in the background. Dropping it kills it.
struct Running {
    child: Child,
    /// Its standard error so far.
    log: Arc<Mutex<String>>,
}

impl Running {
    fn start(command: &mut Command) -> Running {
        Running::with_input(command, Stdio::null())
    }

    fn with_input(command: &mut Command, input: Stdio) -> Running {
        command.stdin(input).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let log = Arc::<Mutex<String>>::default();
        let lines = BufReader::new(child.stderr.take().unwrap()).lines();
        let written = Arc::clone(&log);
        quorate_tasks::spawn_thread("migrate-log", move || {
            lines.map_while(Result::ok).for_each(|line| *written.lock().unwrap() += &(line + "\n"));
        });
        Running { child, log }
    }

    fn log(&self) -> String {
        self.log.lock().unwrap().clone()
    }

    async fn until_line(&self, text: &str) {
        wait::until_true(text, async || self.log().contains(text)).await;
    }

    /// Waits for the exit, and returns whether the command has succeeded.
    async fn succeeds(&mut self) -> bool {
        self.exit_code().await == Some(0)
    }

    async fn exit_code(&mut self) -> Option<i32> {
        wait::until("the command exits", async || self.child.try_wait().unwrap()).await.code()
    }

    fn assert_runs(&mut self) {
        assert!(self.child.try_wait().unwrap().is_none(), "{}", self.log());
    }

    fn peak_memory_mib(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id())).unwrap();
        let kib = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.strip_suffix("kB"));
        kib.unwrap().trim().parse::<u64>().unwrap() / 1024
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
        eprint!("{}", self.log());
    }
}
