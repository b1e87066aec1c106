//! `quoratectl history`, `rollback` and `--at` against real members.

use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{env, fs};

use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{RequestOp, TxnRequest};
use serde_json::{Value, json};
use support::client::{channel, kv, put};
use support::cluster::Cluster;
use support::ctl::{command_line, ctl};
use support::program::{output, quoratectl};
use support::server::{Launch, Server, program_under_test};
use support::skip::oracle;
use support::wait::until_true;

use super::manual::blocks;

const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn ctl_all(endpoint: &str, lines: &[&str]) {
    lines.iter().for_each(|line| drop(ctl(endpoint, line)));
}

#[track_caller]
pub(super) fn assert_fails(endpoint: &str, line: &str, expected: &str) {
    let output = command_line(endpoint, line).output().unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert!(!output.status.success() && error.contains(expected), "{line}: {error}");
}

/// The revisions that `history` lists with these arguments.
pub(super) fn revisions(endpoint: &str, arguments: &str) -> Vec<Value> {
    let text = ctl(endpoint, &format!("history -w json {arguments}"));
    serde_json::from_str::<Value>(&text).unwrap()["revisions"].as_array().unwrap().clone()
}

pub(super) fn column(revisions: &[Value], name: &str) -> Value {
    revisions.iter().map(|revision| revision[name].clone()).collect()
}

/// The output of `history` with `TIME` in place of each time.
pub(super) fn history(endpoint: &str, arguments: &str) -> String {
    let text = ctl(endpoint, &format!("history {arguments}"));
    let is_time =
        |word: &str| word.len() == "2026-12-26T14:05:07.123Z".len() && word.ends_with('Z');
    text.split(' ')
        .map(|word| if is_time(word) { "TIME" } else { word })
        .collect::<Vec<_>>()
        .join(" ")
}

/// Enables authentication. `ann` may read `/app/`, and write `/app/a`.
pub(super) fn add_users(endpoint: &str) {
    let lines = [
        "user add root:secret",
        "user add ann:secret",
        "role add app",
        "role grant-permission app read /app/ --prefix",
        "role grant-permission app readwrite /app/a",
        "user grant-role ann app",
        "auth enable",
    ];
    ctl_all(endpoint, &lines);
}

pub(super) fn grant_lease(endpoint: &str, ttl_seconds: u32) -> String {
    ctl(endpoint, &format!("lease grant {ttl_seconds}")).split(' ').nth(1).unwrap().to_owned()
}

#[test]
#[ignore = "slow"]
fn history_shows_differences_and_its_times_select_their_revisions() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    ctl_all(
        at,
        &["put /app/a 1\n2", "put /app/a 1\n\x1b[2J", "put /app/\x1b b", "del /app/ --prefix"],
    );
    ctl(at, "put /apple 1");
    assert_eq!(
        history(at, "/app/a --limit=2"),
        "Revision 5  TIME  anonymous\n--- /app/a\trevision 3\n+++ /dev/null\n@@ -1,2 +0,0 @@\n-1\n-\\x1b[2J\n\n\
         Revision 3  TIME  anonymous\n--- /app/a\trevision 2\n+++ /app/a\trevision 3\n@@ -1,2 +1,2 @@\n 1\n-2\n\
         +\\x1b[2J\n"
    );
    assert_eq!(
        history(at, "/app/ --prefix --keys-only --limit=2"),
        "Revision 5  TIME  anonymous\n  deleted /app/\\x1b\n  deleted /app/a\n\
         Revision 4  TIME  anonymous\n  created /app/\\x1b\n"
    );
    let listed = revisions(at, "/app/ --prefix");
    assert_eq!(column(&listed, "revision"), json!([5, 4, 3, 2]));
    for revision in &listed {
        let (number, time) = (&revision["revision"], revision["time"].as_str().unwrap());
        for line in ["get /app/ --prefix -w json", "export /app/"] {
            let expected = ctl(at, &format!("{line} --rev={number}"));
            assert_eq!(ctl(at, &format!("{line} --at={time}")), expected);
        }
    }
    assert_eq!(ctl(at, "get /apple --at=1h"), "");
    assert_fails(at, "get /apple --at=1h --rev=2", "--rev");
    assert_fails(at, "export /app/ --at=noon", "expected a time such as");

    let time = listed[2]["time"].as_str().unwrap();
    let mut watch = command_line(at, &format!("get /app/a --watch --at={time}"));
    let mut watch = watch.stdout(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(watch.stdout.take().unwrap()).lines();
    let lines: Vec<String> = lines.take(4).map(Result::unwrap).collect();
    watch.kill().unwrap();
    watch.wait().unwrap();
    assert_eq!(lines, ["/app/a", "1", "\x1b[2J", "DELETE"]);
}

#[test]
#[ignore = "slow"]
fn rollback_restores_a_prefix_and_can_be_undone() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    ctl_all(at, &["put /app/a 1", "put /app/b 1"]);
    let good = ctl(at, "export /app/");
    let time = revisions(at, "/app/b")[0]["time"].as_str().unwrap().to_owned();
    ctl_all(at, &["put /app/a 2", "del /app/b", "put /app/c 1", "put /apple 1"]);
    let bad = ctl(at, "export /app/");
    let plan = ctl(at, "rollback /app/ --to=3 --dry-run");
    assert!(
        plan.starts_with("--- /app/a\trevision 4\n+++ /app/a\trevision 2\n@@ -1 +1 @@\n-2\n+1\n"),
        "{plan}"
    );
    assert!(
        plan.ends_with("Back to revision 3: 1 to create, 1 to change, 1 to delete\n"),
        "{plan}"
    );
    assert_fails(at, "rollback /app/ --to=3", "--yes is needed");
    assert_fails(at, "rollback /app/ --to=2999-01-01 --yes", "is in the future");
    assert_fails(at, "rollback /app/ --to=99 --yes", "revision 99 does not exist yet");
    assert_eq!(ctl(at, "export /app/"), bad);

    assert_eq!(
        ctl(at, &format!("rollback /app/ --to={time} --yes")),
        format!(
            "At {time}, the store was at revision 3\nchanged /app/a\ncreated /app/b\ndeleted /app/c\n\
             Back to revision 3: 1 to create, 1 to change, 1 to delete\nApplied 3 changes as revision 8\n\
             To undo: quoratectl rollback /app/ --to=7\n"
        )
    );
    assert_eq!(ctl(at, "export /app/"), good);
    assert_eq!(ctl(at, "get /apple"), "/apple\n1\n");
    assert_eq!(
        ctl(at, "rollback /app/ --to=3"),
        "Nothing to roll back: no key differs from revision 3\n"
    );
    let undone: Value =
        serde_json::from_str(&ctl(at, "rollback /app/ --to=7 --yes -w json")).unwrap();
    assert_eq!([&undone["from"], &undone["to"], &undone["revision"]], [8, 7, 9]);
    assert_eq!(ctl(at, "export /app/"), bad);
}

#[test]
#[ignore = "slow"]
fn history_names_users_and_permissions_apply() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    ctl(at, "put /app/a 1");
    add_users(at);
    ctl_all(at, &["--user=root:secret put /app/b 1", "--user=ann:secret put /app/a 2"]);
    assert_fails(at, "history /app/a", "log in with --user");
    assert_fails(at, "--user=ann:secret history / --prefix", "permission denied");
    assert_fails(at, "--user=ann:secret rollback / --to=3 --dry-run", "permission denied");
    assert_fails(
        at,
        "--user=ann:secret rollback /app/ --to=2 --yes",
        "write each key that changes",
    );
    ctl(at, "--user=ann:secret rollback /app/ --to=3 --yes");
    assert_eq!(
        history(at, "/app/ --prefix --keys-only --user=ann:secret"),
        "Revision 5  TIME  user ann\n  changed /app/a\nRevision 4  TIME  user ann\n  changed /app/a\n\
         Revision 3  TIME  user root\n  created /app/b\nRevision 2  TIME  anonymous\n  created /app/a\n"
    );
    assert_eq!(ctl(at, "--user=ann:secret get /app/a --at=1h"), "");
}

#[tokio::test]
#[ignore = "slow"]
async fn rollback_leaves_leased_keys_alone_and_history_shows_their_expiry() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    ctl(at, &format!("put /app/gone 1 --lease={}", grant_lease(at, 3)));
    until_true("the lease expires", async || ctl(at, "get /app/gone").is_empty()).await;
    let expired = history(at, "/app/gone --keys-only --limit=1");
    assert_eq!(expired, "Revision 3  TIME  lease expired\n  deleted /app/gone\n");
    ctl_all(at, &[&format!("put /app/held 1 --lease={}", grant_lease(at, 600)), "put /app/new 1"]);
    let left =
        "Left alone because of a lease: /app/gone\nLeft alone because of a lease: /app/held\n";
    let applied = ctl(at, "rollback /app/ --to=2 --yes");
    assert!(applied.contains(left) && applied.contains("Applied 1 change as"), "{applied}");
    assert_eq!(ctl(at, "get /app/ --prefix"), "/app/held\n1\n");
    let again = ctl(at, "rollback /app/ --to=2");
    assert_eq!(
        again,
        format!("{left}Nothing to roll back: no other key differs from revision 2\n")
    );
}

#[tokio::test]
#[ignore = "slow"]
async fn rollback_of_10_000_keys_is_one_revision_unless_a_key_changes_meanwhile() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    let mut kv = kv(channel(at, TIMEOUT));
    for batch in 0..100 {
        let put = |key| Request::RequestPut(put(format!("/app/{batch:02}/{key:02}"), "value"));
        let success = (0..100).map(|key| RequestOp { request: Some(put(key)) }).collect();
        kv.txn(TxnRequest { success, ..TxnRequest::default() }).await.unwrap();
    }
    let good = ctl(at, "export /app/");
    ctl(at, "del /app/ --prefix");
    // The printed diff is larger than the pipe's buffer, so `rollback` blocks before it changes any key. While
    // `rollback` is blocked, the closure runs the quoratectl command in `line`.
    let roll_back_after = |line: &str| {
        let mut rollback = command_line(at, "rollback /app/ --to=101 --yes");
        let mut rollback = rollback.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        rollback.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        ctl(at, line);
        rollback.wait_with_output().unwrap()
    };
    let refused = roll_back_after("put /app/new 1");
    let error = String::from_utf8(refused.stderr).unwrap();
    assert!(error.contains("meanwhile; nothing was changed"), "{error}");
    assert_eq!(refused.status.code(), Some(1));
    assert_eq!(ctl(at, "get /app/ --prefix"), "/app/new\n1\n");

    let applied = roll_back_after("put /other 1");
    let end =
        "Applied 10001 changes as revision 105\nTo undo: quoratectl rollback /app/ --to=104\n";
    assert!(applied.stdout.ends_with(end.as_bytes()), "{}", applied.stderr.escape_ascii());
    assert_eq!(ctl(at, "export /app/"), good);
    // These revisions have enough changes to make `history` fetch many pages.
    let listed = revisions(at, "/app/ --prefix --keys-only --limit=4");
    assert_eq!(column(&listed, "revision"), json!([105, 103, 102, 101]));
    let sizes = listed.iter().map(|revision| revision["differences"].as_array().unwrap().len());
    assert_eq!(sizes.collect::<Vec<_>>(), [10_001, 1, 10_000, 100]);
}

#[tokio::test]
#[ignore = "slow"]
async fn rollback_beyond_the_limit_is_refused() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    let mut kv = kv(channel(at, TIMEOUT));
    for key in 0..33 {
        kv.put(put(format!("/app/{key:02}"), vec![0xff; 1 << 20])).await.unwrap();
    }
    assert_fails(at, "rollback /app/ --to=1 --yes", "a rollback is never split");
    // The response to this dry run exceeds gRPC's default limit.
    assert!(
        ctl(at, "rollback /app/0 --include-siblings --to=1 --yes")
            .contains("Applied 10 changes as revision 35")
    );
}

#[test]
fn compaction_keeps_the_last_change_of_each_key() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    ctl_all(at, &["put /app/a 1", "put /app/a 2", "put /other 1", "put /app/a 3"]);
    let before = revisions(at, "/app/a");
    ctl(at, "compaction 4 --physical");
    assert_eq!(column(&revisions(at, "/app/a"), "time"), column(&before[..2], "time"));
    let listed = output(&mut command_line(at, "history /app/a"));
    assert!(
        listed
            .stdout
            .ends_with(b"--- /app/a\tcompacted\n+++ /app/a\trevision 3\n@@ -0,0 +1 @@\n+2\n")
    );
    assert!(listed.stderr.starts_with(b"The history up to revision 4 is compacted"));
    let time = before[2]["time"].as_str().unwrap();
    assert_fails(at, &format!("get /app/a --at={time}"), "is unknown: it was compacted");
    assert_fails(at, "rollback /app/ --to=3 --yes", "revision 3 is compacted");
    ctl(at, "rollback /app/ --to=4 --yes");
    assert_eq!(ctl(at, "get /app/a"), "/app/a\n2\n");
}

#[tokio::test]
#[ignore = "slow"]
async fn times_and_users_survive_a_failover_and_a_restore() {
    let mut cluster = Cluster::start_with(&program_under_test(), 3, &["--bcrypt-cost=4"]);
    let endpoints = cluster.endpoints();
    let leader = cluster.leader().await;
    let survivor = &endpoints[(leader + 1) % 3];
    add_users(survivor);
    ctl(survivor, "--user=root:secret put /app/a 1");
    ctl(&endpoints[leader], "--user=ann:secret put /app/a 2");
    let arguments = "/app/a --user=ann:secret";
    let before = revisions(&endpoints[leader], arguments);
    cluster.members[leader].kill().await;
    let mut read = command_line(survivor, "--user=ann:secret get /app/a");
    until_true("a new leader is elected", async || read.output().unwrap().status.success()).await;
    ctl(survivor, "--user=ann:secret rollback /app/ --to=2 --yes");
    let after = revisions(survivor, arguments);
    assert_eq!(column(&after, "user"), json!(["ann", "ann", "root"]));
    assert_eq!(after[1..], before);
    cluster.members[leader].restart();
    cluster.members[leader].until_ready().await;
    assert_eq!(revisions(&endpoints[leader], arguments), after);

    let folder = tempfile::tempdir().unwrap();
    let backup = folder.path().join("backup.db");
    output(command_line(survivor, "--user=root:secret snapshot save").arg(&backup));
    drop(cluster);
    let restored = restore(&backup, " --keep-revision").await;
    assert_eq!(revisions(restored.endpoint(), arguments), after);
}

/// Starts a member from the file `backup`. `flags` are appended to `snapshot restore`.
pub(super) async fn restore(backup: &Path, flags: &str) -> Server {
    let launch = Launch::alone(&program_under_test(), &backup.with_file_name("data"), &[]);
    let name = &launch.addresses.name;
    let peer = &launch.addresses.peer_url;
    let restore = format!(
        "snapshot restore --name={name} --initial-cluster={name}={peer} --initial-advertise-peer-urls={peer}{flags}"
    );
    output(
        Command::new(quoratectl())
            .args(restore.split(' '))
            .arg(backup)
            .arg("--data-dir")
            .arg(&launch.data_dir),
    );
    let mut restored = Server::launch(launch);
    restored.until_ready().await;
    restored
}

/// Imports `yaml` below `/app/`, and returns the warnings.
fn import(endpoint: &str, yaml: &str) -> String {
    let file = tempfile::NamedTempFile::with_suffix(".yaml").unwrap();
    fs::write(file.path(), yaml).unwrap();
    let imported = output(command_line(endpoint, "import --prefix=/app/ --yes").arg(file.path()));
    String::from_utf8(imported.stderr).unwrap()
}

fn settings(count: usize) -> String {
    (0..count).map(|number| format!("key{number}: {number:0500}\n")).collect()
}

#[tokio::test]
#[ignore = "slow"]
async fn bad_change_is_rolled_back_after_a_compaction_and_a_restore() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    ctl(at, "retention set /app/ --keep=30d");
    let warnings = import(at, &(settings(5000) + "a: good"));
    assert!(
        warnings.contains("stops mirrors") && warnings.matches("Warning").count() == 1,
        "{warnings}"
    );
    let good = ctl(at, "export /app/");
    ctl(at, &format!("put /app/held x --lease={}", grant_lease(at, 600)));
    add_users(at);
    assert_fails(at, "--user=ann:secret retention delete /app/", "permission denied");
    ctl_all(at, &["--user=ann:secret put /app/a bad", "--user=root:secret del /app/key7"]);
    ctl_all(at, &["--user=root:secret put /other 1", "--user=root:secret compaction 6 --physical"]);
    let folder = tempfile::tempdir().unwrap();
    let backup = folder.path().join("backup.db");
    output(command_line(at, "--user=root:secret snapshot save").arg(&backup));
    let restored = restore(&backup, " --bump-revision=1000 --mark-compacted").await;
    let at = restored.endpoint();

    let listed = revisions(at, "/app/a --user=ann:secret");
    assert_eq!(
        (column(&listed, "revision"), column(&listed, "user")),
        (json!([4, 2]), json!(["ann", ""]))
    );
    let time = listed[1]["time"].as_str().unwrap();
    assert_fails(at, &format!("--user=ann:secret get /other --at={time}"), "permission denied");
    ctl(at, "--user=root:secret auth disable");
    assert_fails(at, "get /app/a --rev=2", "has been compacted");
    assert_fails(at, "export / --rev=2", "has been compacted");
    assert_eq!(ctl(at, &format!("get /app/a --at={time}")), "/app/a\ngood\n");
    assert_eq!(ctl(at, &format!("export /app/ --at={time}")), good);
    assert_eq!(ctl(at, "diff /app/ 2 --keys-only"), "changed /app/a\ndeleted /app/key7\n");
    assert!(
        ctl(at, &format!("rollback /app/ --to={time} --yes"))
            .contains("Applied 2 changes as revision 1007")
    );
    assert_eq!(ctl(at, "export /app/"), good);
}

#[tokio::test]
#[ignore = "slow"]
async fn retained_history_can_be_purged_and_expires() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    ctl_all(at, &["put /app/a 1", "put /app/key leaked", "put /app/a 2", "put /app/key new"]);
    ctl_all(
        at,
        &[
            "retention set /app/ --keep=1d --max-bytes=1MB",
            "compaction 5",
            "retention purge /app/key",
        ],
    );
    assert!(!history(at, "/app/ --prefix").contains("leaked"));
    assert_fails(at, "export /app/ --rev=3", "was purged");
    assert_fails(at, "rollback /app/ --to=3 --yes", "--skip-purged");
    ctl(at, "rollback /app/ --to=3 --yes --skip-purged");
    assert_eq!(ctl(at, "get /app/ --prefix --print-value-only"), "1\nnew\n");
    assert!(ctl(at, "retention set /app/ --keep=1s").contains("of 1MB"));
    until_true("the first version expires", async || {
        column(&revisions(at, "/app/a"), "revision") == json!([6, 4])
    })
    .await;
    ctl(at, "retention delete /app/");
    assert_fails(at, "retention delete /app/", "no retention rule");
}

#[test]
fn import_is_one_revision_unless_it_is_split() {
    let server = Server::start_alone(&program_under_test());
    let file = tempfile::NamedTempFile::with_suffix(".yaml").unwrap();
    fs::write(file.path(), settings(101)).unwrap();
    for (prefix, flag, expected) in [("/a/", "", json!([2])), ("/b/", " --split", json!([4, 3]))] {
        output(
            command_line(server.endpoint(), &format!("import --yes --prefix={prefix}{flag}"))
                .arg(file.path()),
        );
        assert_eq!(
            column(&revisions(server.endpoint(), &format!("{prefix} --prefix")), "revision"),
            expected
        );
    }
}

#[test]
fn etcd_is_reported_to_lack_the_history() {
    let Some(etcd) = oracle("ETCD_SERVER") else { return };
    let server = Server::start_alone(etcd.as_ref());
    for line in ["history a", "get a --at=1h", "export a --at=1h", "rollback a --to=1 --yes"] {
        assert_fails(server.endpoint(), line, "this server is etcd");
    }
    assert_fails(server.endpoint(), "retention list", "this server is etcd");
    let file = tempfile::NamedTempFile::with_suffix(".yaml").unwrap();
    fs::write(file.path(), settings(250)).unwrap();
    let import = format!("import {} --yes", file.path().display());
    assert_fails(server.endpoint(), &import, "--split");
    assert!(ctl(server.endpoint(), &format!("{import} --split")).contains("Applied 250 changes"));
}

/// Runs the shell blocks of the guide, up to and including the rollback. Leaves out the lines that start and stop
/// background processes.
#[test]
fn configuration_guide_rolls_back_its_bad_change() {
    let guide = "docs/guide-configuration.md";
    let roll_back = "Roll back a bad change";
    let sections = ["Import the settings", "Reload a service", roll_back];
    let script = sections.map(|heading| blocks(&[guide, "sh", heading])).concat();
    let lines = script.lines().filter(|line| !line.contains("SERVICE"));
    let server = Server::start_alone(&program_under_test());
    let folder = tempfile::tempdir().unwrap();
    let path =
        format!("{}:{}", quoratectl().parent().unwrap().display(), env::var("PATH").unwrap());
    let mut shell = Command::new("sh");
    shell.args(["-ec", &lines.collect::<Vec<_>>().join("\n")]).current_dir(folder.path());
    shell.env("PATH", path).env("QUORATECTL_ENDPOINTS", server.endpoint());
    let printed = String::from_utf8(output(&mut shell).stdout).unwrap();
    let result = "Back to revision 3: 0 to create, 2 to change, 0 to delete\nApplied 2 changes as revision 5\n\
                  To undo: quoratectl rollback /app/ --to=4\n";
    let shown = blocks(&[guide, "text", roll_back]);
    assert!(printed.contains(result) && shown.contains(result), "{printed}");
    let values = ctl(server.endpoint(), "get /app/ --prefix --print-value-only");
    assert_eq!(values, "green\ndb1\n5432\n");
}
