//! `quoratectl sync` against real members that fail, compact their history and are restored.

use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::Path;
use std::process::{Child, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use support::cluster::Cluster;
use support::ctl::{command, ctl};
use support::program::output;
use support::server::{Launch, Server, program_under_test};

const TIMEOUT: Duration = Duration::from_secs(60);

/// A shell command that prints the revision and all files on one line, and then exits with an error.
const COMMAND: &str = r#"cd "$QUORATE_SYNC_DIRECTORY" && echo "> $QUORATE_SYNC_REVISION" $(grep -r . | sort); exit 3"#;

/// A running `sync` of `/app/`. Dropping it sends SIGKILL.
struct Follower {
    child: Child,
    runs: Receiver<String>,
    warnings: Receiver<String>,
}

/// The rest of each line of `pipe` that begins with `prefix`.
fn lines_after(prefix: &'static str, pipe: impl Read + Send + 'static) -> Receiver<String> {
    let lines =
        BufReader::new(pipe).lines().map_while(Result::ok).inspect(|line| eprintln!("{line}"));
    let mut lines = lines.filter_map(move |line| Some(line.strip_prefix(prefix)?.to_owned()));
    let (sender, receiver) = mpsc::channel();
    thread::Builder::new().spawn(move || lines.try_for_each(|line| sender.send(line))).unwrap();
    receiver
}

impl Follower {
    fn start(endpoints: &str, directory: &Path) -> Follower {
        Follower::with(endpoints, directory, &[], "exit 3")
    }

    /// The command prints as [`COMMAND`] does, and then runs `ending` in the parent of `directory`.
    fn with(endpoints: &str, directory: &Path, flags: &[&str], ending: &str) -> Follower {
        let mut command = command(endpoints);
        command.args(["sync", "/app"]).arg(directory).args(flags);
        command.args(["--", "sh", "-c", &format!("({COMMAND}); {ending}")]);
        command.current_dir(directory.parent().unwrap());
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let runs = lines_after("> ", child.stdout.take().unwrap());
        let warnings = lines_after("Warning: ", child.stderr.take().unwrap());
        Follower { child, runs, warnings }
    }

    fn until_warning(&self, text: &str) {
        let mut warnings = (0..20).map(|_| self.warnings.recv_timeout(TIMEOUT).expect(text));
        assert!(warnings.any(|warning| warning.contains(text)), "{text}");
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
    output(command(at).args(["import", "--yes", "--lenient"]).arg(&file));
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
#[ignore = "slow"]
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
#[ignore = "slow"]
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
            let name = &launch.addresses.name;
            let peer = &launch.addresses.peer_url;
            let mut restore = command(&at);
            restore.args(["snapshot", "restore", "--keep-revision", "--name", name]).arg(&backup);
            restore.args(["--initial-cluster", &format!("{name}={peer}")]);
            restore.args(["--initial-advertise-peer-urls", peer, "--data-dir"]);
            output(restore.arg(&launch.data_dir));
        }
        server.restart();
        server.until_ready().await;
        lines.iter().for_each(|line| drop(ctl(&at, line)));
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

/// Regression: every user of the machine could read what the cluster shows only after a login.
#[test]
fn login_closes_a_new_directory_to_other_users() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    for line in ["put /app/a 1", "user add root:secret"] {
        ctl(at, line);
    }
    let folder = tempfile::tempdir().unwrap();
    // Whether other users can reach the file.
    let is_open = |name: &str, flags: &[&str]| {
        let directory = folder.path().join(name);
        assert_eq!(once(at, "/app/", &directory, flags), (0, String::new()));
        let file = directory.join("a").canonicalize().unwrap();
        let mut steps = file.ancestors().take_while(|step| !folder.path().ends_with(step));
        steps.all(|step| step.metadata().unwrap().mode() & 0o005 != 0)
    };
    // The umask decides without a login.
    let is_open_by_default = is_open("anonymous", &[]);
    ctl(at, "auth enable");
    let login = "--user=root:secret";
    assert_eq!(is_open("anonymous", &[login]), is_open_by_default, "it exists already");
    for layout in ["--layout=link", "--layout=volume"] {
        assert!(!is_open(layout, &[login, layout]));
        assert!(is_open(&format!("mode{layout}"), &[login, layout, "--mode=0644"]));
        let mount = format!("mount{layout}");
        fs::create_dir(folder.path().join(&mount)).unwrap();
        assert_eq!(is_open(&mount, &[login, layout]), is_open_by_default);
    }
}

/// Runs `sync --once` until all of its descendants have closed their output. Returns the exit code and the errors.
fn once(endpoints: &str, prefix: &str, directory: &Path, flags: &[&str]) -> (i32, String) {
    let output = command(endpoints)
        .args(["sync", "--once", prefix])
        .arg(directory)
        .args(flags)
        .output()
        .unwrap();
    (output.status.code().unwrap(), String::from_utf8(output.stderr).unwrap())
}

#[test]
fn latest_retries_and_skips_outdated_unchanged_and_rejected_revisions() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    let folder = tempfile::tempdir().unwrap();
    let directory = folder.path().join("config");
    let flags = ["--latest", r#"--check=! grep -rq bad "$QUORATE_SYNC_DIRECTORY""#];
    let follower = Follower::with(at, &directory, &flags, "test -e failed || ! touch failed");
    assert_eq!([follower.next(), follower.next()], ["1", "1"]);
    follower.signal(Signal::STOP);
    for line in ["put /app/a 1", "put /app/b 1", "del /app/b", "put /app/a 2", "put x 1"] {
        ctl(at, line);
    }
    follower.signal(Signal::CONT);
    // The revision is that of the last event, or of a full read if the machine is slow.
    assert!(["5 a:2", "6 a:2"].contains(&follower.next().as_str()));
    ctl(at, "put /app/a 2");
    ctl(at, "put /app/a bad");
    follower.until_warning("the check failed at revision 8");
    assert_eq!(fs::read(directory.join("a")).unwrap(), b"2");
    ctl(at, "put /app/a 2");
    ctl(at, "put /app/c 1");
    assert_eq!(follower.next(), "10 a:2 c:1");
    ctl(at, "del /app/ --prefix");
    assert_eq!(follower.next(), "11");
}

#[test]
fn timeout_kills_a_check_or_command_with_its_children() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    let folder = tempfile::tempdir().unwrap();
    let directory = folder.path().join("config");
    assert_eq!(once(at, "/app", &directory, &["--check=exit 7"]).0, 7);
    let hang = "(sleep 60; echo survived >&2) & wait";
    for (flags, is_written) in [(&["--check", hang][..], false), (&["--", "sh", "-c", hang], true)]
    {
        let (code, errors) =
            once(at, "/app", &directory, &[&["--exec-timeout=200ms"], flags].concat());
        assert!(errors.ends_with("killed after the timeout of 200ms\n"), "{errors}");
        assert_eq!((code, directory.exists()), (124, is_written));
    }
}

#[tokio::test]
async fn files_outlive_a_cluster_that_has_lost_its_data() {
    let folder = tempfile::tempdir().unwrap();
    let launch = Launch::alone(&program_under_test(), &folder.path().join("data"), &[]);
    let at = launch.addresses.client_url.clone();
    let mut server = Server::launch(launch.clone());
    server.until_ready().await;
    ctl(&at, "put /app/a 1");
    let [running, stopped] = ["running", "stopped"].map(|name| folder.path().join(name));
    assert_eq!(once(&at, "/app", &stopped, &[]).0, 0);
    let follower = Follower::start(&at, &running);
    assert_eq!(follower.next(), "2 a:1");
    let other = Server::start_alone(&program_under_test());
    assert!(once(other.endpoint(), "/app", &stopped, &[]).1.contains("--allow-empty"));

    server.kill().await;
    fs::remove_dir_all(&launch.data_dir).unwrap();
    server.restart();
    server.until_ready().await;
    follower.until_warning("--allow-empty");
    // Now neither the cluster's id nor its revision shows the loss.
    ctl(&at, "put x 1");
    assert!(once(&at, "/app", &stopped, &[]).1.contains("--allow-empty"));
    assert!(running.join("a").exists() && stopped.join("a").exists());
    ctl(&at, "put /app/b 2");
    assert_eq!(follower.next(), "3 b:2");
}

#[test]
fn only_deleted_keys_or_the_flag_empty_a_directory() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    let folder = tempfile::tempdir().unwrap();
    // Returns the exit code, and whether the file is there.
    let sync = |prefix, name, flags: &[&str]| {
        let directory = folder.path().join(name);
        (once(at, prefix, &directory, flags).0, directory.join("a").exists())
    };
    ctl(at, "put /app/a 1");
    for name in ["forced", "compacted"] {
        assert_eq!(sync("/app", name, &[]), (0, true));
    }
    // A directory whose name does not record its source.
    let generation = Path::new(".old.sync/rev-2-5f3a09c1");
    fs::create_dir_all(folder.path().join(generation)).unwrap();
    fs::write(folder.path().join(generation).join("a"), "1").unwrap();
    symlink(generation, folder.path().join("old")).unwrap();

    assert_eq!(sync("/typo", "old", &["--layout=volume"]), (1, true));
    assert_eq!(sync("/typo", "forced", &["--allow-empty"]), (0, false));
    assert_eq!(sync("/app", "old", &["--layout=volume"]), (0, true));
    ctl(at, "del /app/a");
    assert_eq!(sync("/app", "old", &["--layout=volume"]), (0, false));
    ctl(at, "compaction 3");
    assert_eq!(sync("/typo", "compacted", &[]), (1, true));
    assert_eq!(sync("/app", "compacted", &[]), (0, false));
}

/// Regression: a candidate that rejoined an empty cluster, or a compaction there, made `sync` delete all settings.
#[tokio::test]
#[ignore = "slow"]
async fn leased_keys_and_compactions_are_no_sign_of_restored_settings() {
    let mut server = Server::start_alone(&program_under_test());
    let at = server.endpoint().to_owned();
    let put_leased = |key: &str| {
        let granted = ctl(&at, "lease grant 600");
        ctl(&at, &format!("put {key} x --lease={}", granted.split(' ').nth(1).unwrap()));
    };
    let folder = tempfile::tempdir().unwrap();
    let [running, stopped, registry] = ["a", "b", "c"].map(|name| folder.path().join(name));
    put_leased("/app/leader");
    assert_eq!(once(&at, "/app", &registry, &[]).0, 0);
    ctl(&at, "put /app/a 1");
    assert_eq!(once(&at, "/app", &stopped, &[]).0, 0);
    let follower = Follower::with(&at, &running, &["--latest"], "true");
    assert_eq!(follower.next(), "3 a:1 leader:x");

    server.kill().await;
    fs::remove_dir_all(&server.launched().data_dir).unwrap();
    server.restart();
    server.until_ready().await;
    ["/app/leader", "/app/other", "/x"].into_iter().for_each(put_leased);
    follower.until_warning("has only keys with a lease");
    ctl(&at, "compaction 4");
    drop(follower);
    for directory in [&running, &stopped] {
        assert!(once(&at, "/app", directory, &[]).1.contains("--allow-empty"));
        assert!(directory.join("a").exists());
    }
    assert_eq!(once(&at, "/app", &registry, &[]).0, 0, "it never had settings");
    ctl(&at, "put /app/a 2");
    assert_eq!(Follower::start(&at, &running).next(), "5 a:2 leader:x other:x");
}

/// Regression: every later revision had the edited file, and nothing was printed.
#[test]
#[ignore = "slow"]
fn edited_file_is_repaired_periodically_and_before_a_revision() {
    let server = Server::start_alone(&program_under_test());
    let folder = tempfile::tempdir().unwrap();
    let directory = folder.path().join("config");
    ctl(server.endpoint(), "put /app/a 1");
    let follower = Follower::with(server.endpoint(), &directory, &[], "true");
    assert_eq!(follower.next(), "2 a:1");
    fs::write(directory.join("a"), "local").unwrap();
    follower.until_warning("changed by hand");
    assert_eq!(follower.next(), "2 a:1");
    fs::write(directory.join("a"), "local").unwrap();
    ctl(server.endpoint(), "put /app/b 2");
    assert_eq!(follower.next(), "3 a:1 b:2");
}
