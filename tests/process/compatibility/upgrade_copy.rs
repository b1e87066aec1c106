//! A cluster of release 0.7.0 with tombstones under a retention rule, its snapshot, and a copy that has followed it. In
//! each cluster, half of the tombstones are in the storage, and the others only in the log.
//!
//! To write the fixture, run the following command, where `DIR` contains both programs of that release:
//! `QUORATE_TEST_SERVER=DIR/quorate cargo test --test process write_the_fixture_with_a_copy -- --ignored`.

use std::fs;
use std::path::Path;
use std::process::Command;

use support::client::{metric, save};
use support::ctl::{ctl, try_ctl};
use support::fixtures::{pack, unpack};
use support::program::{output, quoratectl};
use support::server::{Server, program_under_test};
use support::wait::block_until;
use tempfile::TempDir;

use super::upgrade_apis::{fixture, restore_flags};
use super::upgrade_redis::{launch, until_raised};
use crate::etcd::watch_retention::{compact, resume};

const RELEASE: &str = "0.7.0";

/// The prefixes of the two halves, each with the first of its revisions.
const STORED: (&str, i64) = ("/app/stored/", 2);
const LOGGED: (&str, i64) = ("/app/logged/", 8);

/// Gives the copy another cluster id than its source, which has the same name and peer URL.
const COPY_TOKEN: &str = "--initial-cluster-token=copy";

pub(super) async fn start(dir: &Path, extra: &[&str]) -> Server {
    let mut launch = launch(dir);
    launch.extra.extend(extra.iter().map(|&flag| flag.to_owned()));
    let mut member = Server::launch(launch);
    member.until_ready().await;
    member
}

pub(super) fn restore(program: &Path, file: &Path, dir: &Path, flags: &[&str]) {
    let mut restore = Command::new(program);
    output(restore.args(["snapshot", "restore"]).arg(file).args(flags).args(restore_flags(dir)));
}

/// Creates and deletes a key without a lease and one with a lease. That takes four revisions.
fn come_and_go(endpoint: &str, prefix: &str) {
    ctl(endpoint, &format!("put {prefix}plain/key value"));
    ctl(endpoint, &format!("del {prefix}plain/key"));
    let granted = ctl(endpoint, "lease grant 600");
    let lease = granted.split(' ').nth(1).unwrap();
    ctl(endpoint, &format!("put {prefix}leased/key value --lease={lease}"));
    ctl(endpoint, &format!("lease revoke {lease}"));
}

async fn check_watches(member: &Server) {
    for (prefix, first) in [STORED, LOGGED] {
        let from = async |keys: &str, start| {
            resume(member.endpoint(), &format!("{prefix}{keys}"), start).await
        };
        assert_eq!(from("plain/", first).await, Some(vec![first, first + 1]), "{prefix}");
        // Only its tombstone is left of the leased key. Without that, this watch would skip the deletion.
        assert_eq!(from("leased/", first + 3).await, None, "{prefix}");
        assert_eq!(from("leased/", first + 4).await, Some(Vec::new()), "{prefix}");
    }
}

/// Writes entries that create no revision until the member in `dir` has taken a checkpoint.
pub(super) fn until_checkpoint(dir: &Path, endpoint: &str) {
    let checkpoint = || fs::read(dir.join("member/state/state-1/CHECKPOINT")).ok();
    let before = checkpoint();
    block_until("a checkpoint", || {
        ctl(endpoint, "del missing");
        (checkpoint() != before).then_some(())
    });
}

#[tokio::test]
#[ignore = "it writes a fixture"]
async fn manual_write_the_fixture_with_a_copy() {
    let program = program_under_test().with_file_name("quoratectl");
    let scratch = tempfile::tempdir().unwrap();
    let path = |name: &str| scratch.path().join(name);
    let mut source = start(&path("source"), &[]).await;
    let from = source.endpoint().to_owned();
    ctl(&from, "retention set /app/ --keep=36500d");
    come_and_go(&from, STORED.0);
    compact(&from);
    until_checkpoint(&path("source"), &from);
    fs::write(path("snapshot.db"), save(&from).await).unwrap();
    restore(&program, &path("snapshot.db"), &path("copy"), &["--copy", COPY_TOKEN]);
    let mut copy = start(&path("copy"), &[COPY_TOKEN]).await;

    let mut follow = Command::new(&program);
    follow.args(["--endpoints", copy.endpoint(), "migrate", "follow", "--once", "--from", &from]);
    come_and_go(&from, LOGGED.0);
    ctl(&from, "put other 1");
    ctl(&from, "put other 2");
    // The copy must have each revision before the source compacts it.
    output(&mut follow);
    ctl(&from, &format!("compaction {} --physical", LOGGED.1 + 5));
    output(&mut follow);
    fs::write(path("snapshot.db"), save(&from).await).unwrap();
    for member in [&mut source, &mut copy] {
        check_watches(member).await;
        member.kill().await;
    }
    fs::write(fixture(RELEASE, "copy.gz"), pack(scratch.path())).unwrap();
}

fn unpacked() -> TempDir {
    let scratch = tempfile::tempdir().unwrap();
    unpack(&fixture(RELEASE, "copy.gz"), scratch.path());
    scratch
}

#[tokio::test]
#[ignore = "slow"]
async fn tombstones_of_release_0_7_0_are_preserved() {
    let scratch = unpacked();
    let dir = scratch.path().join("source");
    let member = start(&dir, &[]).await;
    check_watches(&member).await;
    until_raised(&dir).await;
    compact(member.endpoint());
    check_watches(&member).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn tombstones_in_a_snapshot_of_release_0_7_0_are_restored() {
    let scratch = unpacked();
    let dir = scratch.path().join("restored");
    restore(quoratectl(), &scratch.path().join("snapshot.db"), &dir, &["--keep-revision"]);
    check_watches(&start(&dir, &[]).await).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn copy_of_release_0_7_0_remains_a_copy_and_follows_its_source() {
    let scratch = unpacked();
    let dir = scratch.path().join("copy");
    let source = start(&scratch.path().join("source"), &[]).await;
    let mut copy = start(&dir, &[COPY_TOKEN]).await;
    check_watches(&copy).await;
    until_raised(&dir).await;
    copy.kill().await;
    copy.restart();
    copy.until_ready().await;
    assert!(metric(copy.endpoint(), "quorate_is_copy").await > 0.0);
    let refusal = try_ctl(copy.endpoint(), "put key value --command-timeout=1s").unwrap_err();
    assert!(refusal.contains("copy"), "{refusal}");

    ctl(source.endpoint(), "put key later");
    let compared = ctl(copy.endpoint(), &format!("migrate compare --from={}", source.endpoint()));
    assert!(compared.contains("Both sides are equal"), "{compared}");
    assert_eq!(ctl(copy.endpoint(), "get key"), "key\nlater\n");
    check_watches(&copy).await;
}
