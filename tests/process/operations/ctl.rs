//! Tests of `quoratectl`: the commands that it shares with etcdctl (by comparing the two), the commands that etcdctl
//! lacks, and the benchmarks. The tests can run against a member of etcd or of Quorate.
//!
//! | variable | meaning |
//! |---|---|
//! | `ETCD_ENDPOINTS` | a member, of etcd or Quorate, whose keys and leases these tests may change |
//! | `QUORATE_TEST_SERVER` | the binary to start instead of our own, if no member is named |
//! | `ETCDCTL` | the etcdctl to compare with; without it the comparisons are skipped |
//! | `ETCD_SERVER` | the etcd for the TLS comparison and the drop-in test |

use std::env;
use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use rustix::process::Signal;
use serde_json::{Value, json};
use support::cluster::Cluster;
use support::ctl::ctl;
use support::program::{output, quoratectl};
use support::server::{MemberAddresses, Server, program_under_test};
use support::skip::oracle;

/// Returns the endpoint to test, and the server process if this test started one.
fn member() -> (String, Option<Server>) {
    if let Ok(endpoints) = env::var("ETCD_ENDPOINTS") {
        return (endpoints, None);
    }
    let server = Server::start_alone(&program_under_test());
    (server.endpoint().to_owned(), Some(server))
}

/// Runs a script that compares quoratectl with etcdctl. `server` is the script's first argument.
fn compare(script: &str, server: &OsStr) {
    let Some(etcdctl) = oracle("ETCDCTL") else { return };
    let script = support::repository().join("tests/interop").join(script);
    output(Command::new(script).args([server, etcdctl.as_ref(), quoratectl().as_ref()]));
}

#[test]
#[ignore = "slow"]
fn output_for_keys_and_members_equals_etcdctls() {
    let (endpoints, _server) = member();
    compare("ctl_compare.sh", endpoints.trim_start_matches("http://").as_ref());
}

#[test]
fn output_for_users_and_roles_equals_etcdctls() {
    let (endpoints, _server) = member();
    compare("ctl_users.sh", endpoints.trim_start_matches("http://").as_ref());
}

#[test]
fn tls_flags_work_like_etcdctls() {
    let Some(etcd) = oracle("ETCD_SERVER") else { return };
    compare("ctl_tls.sh", etcd.as_ref());
}

/// A dedicated member, because these tests read its whole key space.
struct Ctl {
    server: Server,
}

impl Ctl {
    fn start() -> Ctl {
        Ctl { server: Server::start_alone(&program_under_test()) }
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(quoratectl());
        command.args(["--endpoints", self.server.endpoint()]).args(arguments);
        command
    }

    /// The standard output of a command that must succeed.
    fn run(&self, arguments: &[&str]) -> String {
        String::from_utf8(output(&mut self.command(arguments)).stdout).unwrap()
    }

    fn json(&self, arguments: &[&str]) -> Value {
        serde_json::from_str(&self.run(&[&["-w", "json"], arguments].concat())).unwrap()
    }

    fn fill(&self, pairs: &[(&str, &str)]) {
        for (key, value) in pairs {
            self.run(&["put", key, value]);
        }
    }

    /// Edits a key with a shell command as the editor; returns standard error.
    fn edit(&self, key: &str, editor: &str) -> String {
        let mut command = self.command(&["edit", key]);
        let output = command.env("VISUAL", "").env("EDITOR", editor).output().unwrap();
        String::from_utf8(output.stderr).unwrap()
    }
}

#[test]
fn keys_are_listed_like_files() {
    let ctl = Ctl::start();
    ctl.fill(&[("/a/x", "1"), ("/a/b/y", "2"), ("/a/b/c/z", "3"), ("/d", "4"), ("plain", "5")]);
    assert_eq!(ctl.run(&["ls"]), "/\nplain\n");
    assert_eq!(ctl.run(&["ls", "/a"]), "b/\nx\n");
    assert_eq!(ctl.run(&["ls", "/d"]), "d\n", "a key is its own entry");
    assert_eq!(ctl.run(&["ls", "-l", "/a/"]), "2\t\t\t\tb/\n1\t2\t1\t\tx\n");
    assert_eq!(ctl.json(&["ls", "/a"])["entries"][0], json!({ "name": "b/", "keys": 2 }));
    let missing = ctl.command(&["ls", "/none"]).output().unwrap();
    assert_eq!(missing.status.code(), Some(1));
    let tree = "/a/\n├── b/\n│   ├── c/\n│   │   └── z\n│   └── y\n└── x\n";
    assert_eq!(ctl.run(&["tree", "/a"]), tree);
    assert_eq!(ctl.run(&["tree", "/a", "--depth=1"]), "/a/\n├── b/ (2 keys)\n└── x\n");
    assert_eq!(ctl.json(&["tree", "/a"])["children"][0]["children"][0]["name"], "c/");
}

#[test]
fn edit_detects_concurrent_writes() {
    let ctl = Ctl::start();
    ctl.fill(&[("k", "old")]);
    assert_eq!(ctl.edit("k", "echo new >"), "", "the editor's last end of line is left out");
    assert_eq!(ctl.run(&["get", "k"]), "k\nnew\n");
    assert!(ctl.edit("k", "true").contains("nothing was saved"));
    assert!(ctl.edit("k", "false").contains("nothing was saved"));
    let program = quoratectl().display();
    let endpoint = ctl.server.endpoint();
    let other = format!("{program} --endpoints {endpoint} put k theirs; echo ours >");
    let refused = ctl.edit("k", &other);
    assert_eq!(ctl.run(&["get", "k"]), "k\ntheirs\n");
    let (_, file) = refused.trim_end().split_once("your text is in ").expect("it is kept");
    assert_eq!(fs::read_to_string(file).unwrap(), "ours\n");
    fs::remove_file(file).unwrap();
    assert_eq!(ctl.edit("made", "echo x >"), "");
    assert_eq!(ctl.run(&["get", "made", "--print-value-only"]), "x\n");
    assert!(ctl.edit("missing", "true").contains("nothing was saved"));
    assert_eq!(ctl.run(&["get", "missing"]), "", "leaving the editor creates no key");
}

#[test]
fn diff_shows_changed_keys() {
    let ctl = Ctl::start();
    ctl.fill(&[("a/same", "1"), ("a/changed", "one\ntwo"), ("a/gone", "3"), ("b", "4")]);
    ctl.fill(&[("a/changed", "one\n2"), ("a/new", "5"), ("b", "6")]);
    ctl.run(&["del", "a/gone"]);
    let expected = "\
--- a/changed\trevision 3
+++ a/changed\trevision 6
@@ -1,2 +1,2 @@
 one
-two
+2
--- a/gone\trevision 4
+++ /dev/null
@@ -1 +0,0 @@
-3
--- /dev/null
+++ a/new\trevision 7
@@ -0,0 +1 @@
+5
";
    assert_eq!(ctl.run(&["diff", "a/", "5"]), expected);
    assert_eq!(ctl.run(&["diff", "a/", "5", "6", "--keys-only"]), "changed a/changed\n");
    let json = ctl.json(&["diff", "a/", "5"]);
    assert_eq!((&json["from"], &json["to"]), (&json!(5), &json!(9)));
    assert_eq!(json["differences"][1]["kind"], "deleted");
}

/// A running quoratectl, killed when dropped.
struct Running {
    process: Child,
    lines: BufReader<ChildStdout>,
}

impl Running {
    fn start(command: &mut Command) -> Running {
        let mut process = command.stdout(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(process.stdout.take().unwrap());
        Running { process, lines }
    }

    fn lines(&mut self, count: usize) -> String {
        let mut text = String::new();
        for _ in 0..count {
            self.lines.read_line(&mut text).unwrap();
        }
        text
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

#[test]
fn get_with_watch_prints_later_changes() {
    let ctl = Ctl::start();
    ctl.fill(&[("a/1", "x"), ("b", "y")]);
    let mut watched = Running::start(&mut ctl.command(&["get", "a/", "--prefix", "--watch"]));
    assert_eq!(watched.lines(2), "a/1\nx\n");
    ctl.fill(&[("b", "z"), ("a/2", "new")]);
    ctl.run(&["del", "a/1"]);
    assert_eq!(watched.lines(6), "PUT\na/2\nnew\nDELETE\na/1\n\n");
    let refused = ctl.command(&["get", "a/", "--prefix", "--watch", "--limit=1"]).output().unwrap();
    assert_eq!(refused.status.code(), Some(128));
}

/// Regression: a later watcher reused the token of the first watcher, and was refused if that token was no longer
/// valid.
#[test]
fn further_watchers_log_in_again() {
    let ctl = Ctl::start();
    ctl.fill(&[("a", "first"), ("b", "second")]);
    for line in ["user add root:pw", "role add root", "user grant-role root root", "auth enable"] {
        ctl.run(&line.split(' ').collect::<Vec<_>>());
    }
    let mut command = ctl.command(&["--user=root:pw", "watch", "--interactive"]);
    let mut watch = Running::start(command.stdin(Stdio::piped()));
    let mut input = watch.process.stdin.take().unwrap();
    writeln!(input, "watch a --rev=1").unwrap();
    assert_eq!(watch.lines(3), "PUT\na\nfirst\n");
    // Disabling auth invalidates all tokens.
    ctl.run(&["--user=root:pw", "auth", "disable"]);
    ctl.run(&["auth", "enable"]);
    writeln!(input, "watch b --rev=1").unwrap();
    assert_eq!(watch.lines(3), "PUT\nb\nsecond\n");
}

/// Regression: `member replace` waited forever if the new member was removed in the meantime.
#[test]
fn replacement_fails_if_the_new_member_is_removed() {
    let ctl = Ctl::start();
    let old = ctl.run(&["member", "list"]);
    let old = old.split(',').next().unwrap();
    let urls = format!("--peer-urls={}", MemberAddresses::free("new").peer_url);
    let mut replacement = Running::start(&mut ctl.command(&["member", "replace", old, &urls]));
    let added = replacement.lines(1);
    let new = added.split_whitespace().nth(1).unwrap();
    ctl.run(&["member", "remove", new]);
    assert_eq!(replacement.process.wait().unwrap().code(), Some(1));
}

#[test]
fn mirror_copies_keys_and_changes() {
    let from = Ctl::start();
    let to = Ctl::start();
    from.fill(&[("a/1", "x"), ("a/2", "y"), ("b", "z")]);
    let watch = &mut to.command(&["watch", "m/", "--prefix", "--rev=1"]);
    let mut seen = Running::start(watch);
    let arguments = ["make-mirror", to.server.endpoint(), "--prefix=a/", "--dest-prefix=m/"];
    let _mirror = Running::start(&mut from.command(&arguments));
    let mut first: Vec<_> = [seen.lines(3), seen.lines(3)].into();
    first.sort();
    assert_eq!(first, ["PUT\nm/1\nx\n", "PUT\nm/2\ny\n"]);
    from.run(&["del", "a/1"]);
    from.fill(&[("b", "w"), ("a/3", "new")]);
    assert_eq!(seen.lines(6), "DELETE\nm/1\n\nPUT\nm/3\nnew\n");
}

#[test]
fn top_shows_the_state_of_members() {
    let ctl = Ctl::start();
    ctl.fill(&[("k", "v")]);
    let look = ctl.json(&["top", "--interval=100ms"]);
    let member = &look["members"][0];
    assert_eq!((&look["revision"], &member["role"]), (&json!(2), &json!("leader")));
    for number in ["calls_per_second", "latency_ms", "memory_bytes", "db_bytes"] {
        assert!(member[number].as_f64().unwrap() > 0.0, "{number}: {look}");
    }
    assert_eq!(member["watchers"], 0);
    let text = ctl.run(&["top", "--interval=100ms", "--count=2"]);
    assert_eq!(text.matches("1 of 1 members answer").count(), 2, "{text}");
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", silent.local_addr().unwrap());
    ctl.run(&["member", "add", "late", "--learner", "--peer-urls", &url]);
    let text = ctl.run(&["top", "--interval=10ms"]);
    assert!(text.contains(&format!("the member at {url} has not joined")), "{text}");
}

#[tokio::test]
async fn top_tells_unreachable_members_from_stopped_ones() {
    let mut cluster = Cluster::start_with(&program_under_test(), 3, &[]);
    cluster.leader().await;
    // After a linearizable read, this member knows the client URLs of the others.
    ctl(cluster.members[0].endpoint(), "get any");
    cluster.members[1].kill().await;
    cluster.members[2].signal(Signal::STOP);
    let text = ctl(cluster.members[0].endpoint(), "top --interval=10ms");
    let names = Vec::from_iter(cluster.members.iter().map(|it| &it.launched().addresses.name));
    for (name, role) in [(names[1], "down"), (names[2], "unreachable")] {
        let row = text.lines().find(|line| line.starts_with(name)).expect(&text);
        assert_eq!(row.split_whitespace().nth(2), Some(role), "{text}");
    }
    assert!(text.contains(&format!("This machine cannot reach {}, which", names[2])), "{text}");
}

#[test]
#[ignore = "slow"]
fn checks_measure_performance_and_delete_their_keys() {
    let ctl = Ctl::start();
    // Ignore the exit status: whether the check passes depends on the load of this machine.
    let perf = ["check", "perf", "--duration=1s", "--auto-compact"];
    // The command must work even if one endpoint cannot be reached.
    let endpoints = format!("--endpoints=unix:///missing.sock,{}", ctl.server.endpoint());
    let perf = ctl.command(&[&perf[..], &[endpoints.as_str()]].concat()).output().unwrap();
    let perf = String::from_utf8(perf.stdout).unwrap();
    assert!(perf.contains("Throughput") && perf.contains("Compacted with revision"), "{perf}");
    let memory = ctl.run(&["check", "datascale"]);
    assert!(memory.contains("PASS: Approximate system memory used : "), "{memory}");
    assert_eq!(ctl.run(&["get", "", "--prefix", "--keys-only"]), "");
}

#[test]
#[ignore = "slow"]
fn benches_lose_nothing() {
    let (endpoints, _server) = member();
    let bench = |arguments: &str| -> Value {
        let mut command = Command::new(quoratectl());
        command.args(["--endpoints", &endpoints, "-w", "json", "bench"]);
        let output = output(command.args(arguments.split(' ')));
        serde_json::from_slice(&output.stdout).unwrap()
    };
    let watch = bench("watch --watchers 100 --watched-keys 10 --key-space-size 20 --total 100");
    assert_eq!(watch["events_received"], 500);
    assert_eq!((&watch["events_lost"], &watch["events_disordered"]), (&0.into(), &0.into()));
    let lease = bench("lease --leases 20 --keep-alives 100 --clients 4");
    assert_eq!(lease["keep_alives"]["requests"], 100);
    assert_eq!(lease["revokes"]["requests"], 20);
    let range = bench("range --prefill --key-space-size 50 --range-keys 20 --limit 5 --total 10");
    assert_eq!(range["keys_read"], 50);
    let load = "--pods 50 --nodes 5 --page-size 20 --pod-rate 100 --lease-rate 50 --duration 1s";
    let kubernetes = bench(&format!("kubernetes {load} --watchers 2"));
    let updates = kubernetes["updates"].as_u64().unwrap();
    assert!(updates > 0 && !kubernetes["lists"].is_null(), "{kubernetes}");
    assert_eq!(kubernetes["events_received"], 2 * updates);
    assert_eq!(kubernetes["events_without_previous"], 0);
}

/// A snapshot must be private, because it contains all values and password hashes.
#[test]
fn only_the_owner_can_read_snapshots() {
    let ctl = Ctl::start();
    let dir = tempfile::tempdir().unwrap();
    let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
    let saved = dir.path().join("saved.db");
    for path in [saved.clone(), dir.path().join("saved.db.part")] {
        fs::write(&path, "old").unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o666)).unwrap();
    }
    ctl.run(&["snapshot", "save", saved.to_str().unwrap()]);
    assert_eq!(mode(&saved), 0o600);
    let restored = dir.path().join("restored");
    ctl.run(&[
        "snapshot",
        "restore",
        saved.to_str().unwrap(),
        "--data-dir",
        restored.to_str().unwrap(),
    ]);
    assert_eq!(mode(&restored.join("restore/db")), 0o600);

    let old = dir.path().join("snapshot-20200101T000000Z.db");
    fs::write(&old, "old").unwrap();
    fs::set_permissions(&old, Permissions::from_mode(0o644)).unwrap();
    output(&mut ctl.command(&["backup", "run", "--once", "--dir", dir.path().to_str().unwrap()]));
    assert_eq!(mode(&old), 0o640);
    let names = fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path());
    let new: Vec<_> = names.filter(|path| path.to_str().unwrap().contains("snapshot-2")).collect();
    assert!(new.len() >= 2 && new.iter().all(|path| *path == old || mode(path) == 0o600));
}

/// A learner refuses a write without processing it, so the client can safely retry on a voter.
#[test]
#[ignore = "slow"]
fn writes_refused_by_a_learner_are_sent_to_a_voter() {
    let ctl = Ctl::start();
    let addresses = MemberAddresses::free("learner");
    let peer_url = format!("--peer-urls={}", addresses.peer_url);
    ctl.run(&["member", "add", "learner", "--learner", &peer_url]);
    let all = [ctl.server.launched().addresses.clone(), addresses.clone()];
    let existing = ["--initial-cluster-state=existing"];
    let mut learner = Server::spawn(&program_under_test(), &addresses, &all, &existing);
    learner.wait_until_ready();
    let endpoints = format!("{},{}", ctl.server.endpoint(), learner.endpoint());
    for number in 0..20 {
        let mut command = Command::new(quoratectl());
        output(command.args(["--endpoints", &endpoints, "put", "k", &number.to_string()]));
    }
    let alone = Command::new(quoratectl())
        .args(["--endpoints", learner.endpoint(), "put", "k", "v"])
        .output();
    let refused = String::from_utf8(alone.unwrap().stderr).unwrap();
    assert!(refused.contains("rpc not supported for learner"), "{refused}");
}

/// Scripts that call etcdutl keep working with `quoratectl` in its place.
#[test]
fn data_directories_need_no_defragmentation() {
    let ctl = Ctl::start();
    let data_dir = ctl.server.launched().data_dir.to_str().unwrap();
    assert!(ctl.run(&["defrag", "--data-dir", data_dir]).contains("Nothing to defragment"));
    let migrate = ["migrate", "--data-dir", data_dir, "--target-version", "3.6"];
    assert!(ctl.run(&migrate).contains("Nothing to migrate"));
    let dir = tempfile::tempdir().unwrap();
    let of_etcd = dir.path().join("member/snap");
    fs::create_dir_all(&of_etcd).unwrap();
    fs::write(of_etcd.join("db"), "").unwrap();
    for (data_dir, version, reason) in [
        (dir.path(), "3.6", "it belongs to etcd: use etcdutl"),
        (&of_etcd, "3.6", "No such file"),
        (Path::new(data_dir), "3.4", "not supported. Minimal \"3.5\""),
        (Path::new(data_dir), "", "required flag(s) \"target-version\" not set"),
    ] {
        let data_dir = data_dir.to_str().unwrap();
        let run = ["migrate", "--data-dir", data_dir, "--target-version", version];
        let refused = ctl.command(&run).output().unwrap();
        assert_eq!(refused.status.code(), Some(1));
        let text = String::from_utf8(refused.stderr).unwrap();
        assert!(text.contains(reason), "{reason}: {text}");
    }
    let file = dir.path().join("saved.db");
    ctl.run(&["snapshot", "save", file.to_str().unwrap()]);
    let hash = ctl.json(&["hashkv", file.to_str().unwrap()]);
    assert_eq!(hash["hash"], ctl.json(&["endpoint", "hashkv"])[0]["HashKV"]["hash"]);
}

/// Regression: a backup to `s3://` was saved in a local directory named `s3:`, and `auth enabel` exited with 0.
#[test]
fn urls_as_paths_and_unknown_subcommands_fail() {
    let ctl = Ctl::start();
    let scratch = tempfile::tempdir().unwrap();
    let url = "s3:// is not supported";
    for (line, expected) in [
        ("backup run --once --dir=ftp://host/a", "ftp:// is not supported"),
        ("snapshot save s3://bucket/a", url),
        ("snapshot status s3://bucket/a", url),
        ("snapshot restore s3://bucket/a", url),
        ("snapshot restore a --data-dir=s3://bucket/a", url),
        ("cert init --dir=s3://bucket/a a=127.0.0.1", url),
        ("import s3://bucket/a", url),
        ("dynamodb import table s3://bucket/a", url),
        ("auth enabel", "Did you mean `quoratectl auth enable`?"),
        ("completion bsah", "bsah"),
    ] {
        let words: Vec<&str> = line.split(' ').collect();
        let output = ctl.command(&words).current_dir(&scratch).output().unwrap();
        let errors = String::from_utf8(output.stderr).unwrap();
        assert!(!output.status.success() && errors.contains(expected), "{line}: {errors}");
    }
    assert_eq!(fs::read_dir(&scratch).unwrap().count(), 0);
}

#[test]
fn diff_escapes_control_characters_of_values() {
    let ctl = Ctl::start();
    ctl.fill(&[("a", "\"plain\"\n\x1b[2J")]);
    let shown = ctl.run(&["diff", "a", "1"]);
    assert!(shown.ends_with("+\"plain\"\n+\\x1b[2J\n"), "{shown:?}");
}

mod long {
    use super::*;

    /// The script waits a fixed time for etcdctl to react, so this test can fail on a busy machine.
    #[test]
    #[ignore = "slow"]
    fn coordination_output_equals_etcdctls() {
        let (endpoints, _server) = member();
        compare("ctl_coordination.sh", endpoints.trim_start_matches("http://").as_ref());
    }

    /// When a member is started the way kubeadm and the bitnami image start etcd, it responds to every etcdctl command as
    /// etcd does.
    #[test]
    #[ignore = "slow"]
    fn member_replaces_an_etcd() {
        let (Some(etcd), Some(etcdctl)) = (oracle("ETCD_SERVER"), oracle("ETCDCTL")) else {
            return;
        };
        let script = support::repository().join("tests/interop/drop_in.sh");
        output(Command::new(script).arg(program_under_test()).args([etcd, etcdctl]));
    }
}
