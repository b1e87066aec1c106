//! A data directory of release 0.6.0 that was restored from a backup, and has reports of rollouts: one from before the
//! restore, and two from the new incarnation. This release must keep the incarnation, and so give them the same statuses.
//!
//! To write the fixture, run the following command, where `DIR` contains both programs of that release:
//! `QUORATE_TEST_SERVER=DIR/quorate cargo test --test process write_the_fixture_with_reports -- --ignored`.

use std::fs;
use std::path::Path;
use std::process::Command;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use support::client::save;
use support::ctl::ctl;
use support::fixtures::{pack, unpack};
use support::program::{output, quoratectl};
use support::server::{Server, program_under_test};
use support::wait::block_until;

use super::upgrade_apis::{fixture, restore_flags};
use super::upgrade_redis::{launch, until_raised};
use crate::etcd::watch_retention::{compact, resume};

const RELEASE: &str = "0.6.0";

/// The revision of the only change after the restore, which has skipped a thousand.
const CHANGED_REVISION: i64 = 1007;

async fn start(dir: &Path) -> Server {
    let mut member = Server::launch(launch(dir));
    member.until_ready().await;
    member
}

/// The reports in JSON, as the `quoratectl` in `program` lists them.
fn reports(program: &Path, member: &Server) -> String {
    let line = ["--endpoints", member.endpoint(), "rollout", "/app/", "-w", "json"];
    let listed = output(Command::new(program).args(line)).stdout;
    String::from_utf8(listed).unwrap()
}

#[tokio::test]
#[ignore = "it writes a fixture, and checks nothing"]
async fn manual_write_the_fixture_with_reports() {
    let program = program_under_test().with_file_name("quoratectl");
    let scratch = tempfile::tempdir().unwrap();
    let report = |member: &Server, name: &str, check: &str| {
        let mut sync = Command::new(&program);
        sync.args(["--endpoints", member.endpoint(), "sync", "/app/", name, "--service"]);
        sync.args([format!("--report={name}"), format!("--check={check}")]);
        let mut sync = sync.current_dir(scratch.path()).spawn().unwrap();
        let status = if check == "true" { "current" } else { "rejected" };
        block_until(status, || reports(&program, member).contains(status).then_some(()));
        kill_process(Pid::from_child(&sync), Signal::TERM).unwrap();
        sync.wait().unwrap();
    };
    let mut member = start(&scratch.path().join("first")).await;
    ctl(member.endpoint(), "retention set /app/ --keep=30d");
    ctl(member.endpoint(), "put /app/color blue");
    report(&member, "before", "true");
    let file = scratch.path().join("backup.db");
    fs::write(&file, save(member.endpoint()).await).unwrap();
    member.kill().await;

    let dir = scratch.path().join("restored");
    let mut restore = Command::new(&program);
    restore.args(["snapshot", "restore", "--bump-revision=1000", "--mark-compacted"]);
    output(restore.arg(file).args(restore_flags(&dir)));
    let mut member = start(&dir).await;
    ctl(member.endpoint(), "put /app/color red");
    report(&member, "content", "true");
    report(&member, "picky", "false");
    fs::write(fixture(RELEASE, "reports.json"), reports(&program, &member)).unwrap();
    member.kill().await;
    fs::write(fixture(RELEASE, "restored.gz"), pack(&dir)).unwrap();
}

/// Compares the reports with those that the release has listed. Later releases may add fields.
fn assert_same_reports(member: &Server) {
    let reporters = |text: &str| serde_json::from_str::<Value>(text).unwrap()["reporters"].take();
    let expected = reporters(&fs::read_to_string(fixture(RELEASE, "reports.json")).unwrap());
    let found = reporters(&reports(quoratectl(), member));
    assert_eq!(found.as_array().unwrap().len(), 3);
    for at in 0..3 {
        for (field, value) in expected[at].as_object().unwrap() {
            assert_eq!(&found[at][field], value, "{found}");
        }
    }
}

#[tokio::test]
async fn reports_in_a_restored_cluster_of_release_0_6_0_are_preserved() {
    let scratch = tempfile::tempdir().unwrap();
    let dir = scratch.path().join("data");
    unpack(&fixture(RELEASE, "restored.gz"), &dir);
    let member = start(&dir).await;
    assert_same_reports(&member);
    until_raised(&dir).await;
    assert_same_reports(&member);

    // The rule begins to serve watches, but none from before the restore.
    compact(member.endpoint());
    assert_eq!(resume(member.endpoint(), "/app/", 3).await, None);
    let resumed = resume(member.endpoint(), "/app/", CHANGED_REVISION).await;
    assert_eq!(resumed, Some(vec![CHANGED_REVISION]));
}
