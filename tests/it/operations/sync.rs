//! `quoratectl sync` against real members that fail, compact their history and are restored.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::support::cluster::Cluster;
use crate::support::program::{output, quoratectl};
use crate::support::server::{Launch, Server, program_under_test};

const TIMEOUT: Duration = Duration::from_secs(60);

/// A shell command that prints the revision and all files on one line, and then exits with an error.
const COMMAND: &str = r#"cd "$QUORATE_SYNC_DIRECTORY" && echo "> $QUORATE_SYNC_REVISION" $(grep -r . | sort); exit 3"#;

fn command(endpoints: &str) -> Command {
    let mut command = Command::new(quoratectl());
    command.args(["--endpoints", endpoints, "--command-timeout=30s"]);
    command
}

/// Runs a command whose words are separated by spaces.
fn ctl(endpoints: &str, line: &str) {
    output(command(endpoints).args(line.split(' ')));
}

/// A running `sync` of `/app/`. Dropping it sends SIGKILL.
struct Follower {
    child: Child,
    runs: Receiver<String>,
}

impl Follower {
    fn start(endpoints: &str, directory: &Path) -> Follower {
        let mut command = command(endpoints);
        command.args(["sync", "/app"]).arg(directory).args(["--", "sh", "-c", COMMAND]);
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines().map_while(Result::ok);
        let mut lines = lines.filter_map(|line| Some(line.strip_prefix("> ")?.to_owned()));
        let (sender, runs) = mpsc::channel();
        thread::Builder::new().spawn(move || lines.try_for_each(|run| sender.send(run))).unwrap();
        Follower { child, runs }
    }

    /// Waits for the next run of the command, and returns its output.
    fn next(&self) -> String {
        self.runs.recv_timeout(TIMEOUT).expect("the command runs")
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

#[test]
fn command_runs_once_for_each_revision_and_after_a_restart() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    let folder = tempfile::tempdir().unwrap();
    let directory = folder.path().join("config");
    let follower = Follower::start(at, &directory);
    assert_eq!(follower.next(), "1");
    let file = folder.path().join("keys.yaml");
    fs::write(&file, "/app: {a: 1, b: {c: 2}, ../escaped: 3}").unwrap();
    // Pause `sync`, so that several revisions are pending when it resumes.
    follower.signal(Signal::STOP);
    output(command(at).args(["import", "--yes"]).arg(&file));
    for line in ["put /apple 1", "put /app/a 2", "del /app/b --prefix"] {
        ctl(at, line);
    }
    follower.signal(Signal::CONT);
    assert_eq!([(); 3].map(|()| follower.next()), ["2 a:1 b/c:2", "4 a:2 b/c:2", "5 a:2"]);
    assert!(!directory.join("../escaped").exists());

    drop(follower);
    ctl(at, "put /app/a 3");
    assert_eq!(fs::read(directory.join("a")).unwrap(), b"2");
    let mut follower = Follower::start(at, &directory);
    assert_eq!(follower.next(), "6 a:3");
    follower.signal(Signal::TERM);
    assert!(follower.child.wait().unwrap().success());

    let mut once = command(at);
    once.args(["sync", "--once", "/app/"]).arg(&directory).args(["--", "sh", "-c", COMMAND]);
    let once = once.output().unwrap();
    assert_eq!(once.stdout, b"Revision 6: 1 file written\n> 6 a:3\n");
    assert_eq!(once.status.code(), Some(3));
}

#[tokio::test]
async fn no_revision_is_missed_when_any_member_fails() {
    let mut cluster = Cluster::start(&program_under_test(), 3);
    let folder = tempfile::tempdir().unwrap();
    let endpoints = cluster.endpoints();
    let follower = Follower::start(&endpoints.join(","), &folder.path().join("config"));
    assert_eq!(follower.next(), "1");
    for failed in 0..3 {
        let leader = (failed + 1) % 3;
        cluster.make_leader(leader).await;
        follower.signal(Signal::STOP);
        cluster.members[failed].kill().await;
        let revisions = [2 * failed + 2, 2 * failed + 3];
        for revision in revisions {
            ctl(&endpoints[leader], &format!("put /app/a {revision}"));
        }
        follower.signal(Signal::CONT);
        for revision in revisions {
            assert_eq!(follower.next(), format!("{revision} a:{revision}"));
        }
        cluster.members[failed].restart();
        cluster.members[failed].until_ready().await;
    }
}

#[tokio::test]
async fn files_follow_a_compaction_and_restores() {
    let folder = tempfile::tempdir().unwrap();
    let launch = Launch::alone(&program_under_test(), &folder.path().join("data"), &[]);
    let at = launch.addresses.client_url.clone();
    let follower = Follower::start(&at, &folder.path().join("config"));
    let mut server = Server::launch(launch.clone());
    server.until_ready().await;
    assert_eq!(follower.next(), "1");
    ctl(&at, "put /app/a saved");
    assert_eq!(follower.next(), "2 a:saved");
    let backup = folder.path().join("backup.db");
    output(command(&at).args(["snapshot", "save"]).arg(&backup));

    // While `sync` is paused, each case restores the backup if `is_restored` is set, and then runs the commands in
    // `lines`.
    for (is_restored, lines, expected) in [
        (false, &["del /app/a", "put /app/b 1", "put x 1", "compaction 5"][..], "5 b:1"),
        (true, &[], "2 a:saved"),
        (false, &["put /app/lost 1"], "3 a:saved lost:1"),
        // When `sync` resumes, the restored cluster has already passed the revision that the files are at.
        (true, &["put /app/c 1", "put x 1"], "4 a:saved c:1"),
        (false, &["del /app/c"], "5 a:saved"),
    ] {
        follower.signal(Signal::STOP);
        server.kill().await;
        if is_restored {
            fs::remove_dir_all(&launch.data_dir).unwrap();
            let (name, peer) = (&launch.addresses.name, &launch.addresses.peer_url);
            let mut restore = command(&at);
            restore.args(["snapshot", "restore", "--name", name]).arg(&backup);
            restore.args(["--initial-cluster", &format!("{name}={peer}")]);
            restore.args(["--initial-advertise-peer-urls", peer, "--data-dir"]);
            output(restore.arg(&launch.data_dir));
        }
        server.restart();
        server.until_ready().await;
        lines.iter().for_each(|line| ctl(&at, line));
        follower.signal(Signal::CONT);
        assert_eq!(follower.next(), expected);
    }
}

#[test]
fn missing_permission_ends_sync_and_keeps_the_files() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    for line in [
        "put /app/a 1",
        "user add root:secret",
        "user add app:secret",
        "role add app",
        "role grant-permission app read /app/ --prefix",
        "user grant-role app app",
        "auth enable",
    ] {
        ctl(at, line);
    }
    let folder = tempfile::tempdir().unwrap();
    let sync = |line: &str| {
        let output = command(at).args(line.split(' ')).arg(folder.path().join("config")).output();
        String::from_utf8(output.unwrap().stderr).unwrap()
    };
    assert_eq!(sync("--user=app:secret sync --once /app/"), "");
    assert!(sync("--user=app:secret sync /other/").contains("permission denied"));
    assert!(sync("--user=app:wrong sync /app/").contains("authentication failed"));
    assert_eq!(fs::read(folder.path().join("config/a")).unwrap(), b"1");
}
