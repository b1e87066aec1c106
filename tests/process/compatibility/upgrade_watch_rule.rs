//! A cluster of release 0.8.0 with the rule for watches, and its snapshot. That release has kept the names of two deleted
//! keys: one in the storage, and one only in the log.
//!
//! To write the fixture, run the following command, where `DIR` contains the server of that release:
//! `QUORATE_TEST_SERVER=DIR/quorate cargo test --test process write_the_fixture_with_a_watch_rule -- --ignored`.

use std::fs;
use std::path::Path;

use support::client::save;
use support::ctl::ctl;
use support::fixtures::{pack, unpack};
use support::program::quoratectl;
use support::server::Server;

use super::upgrade_apis::fixture;
use super::upgrade_copy::{restore, start, until_checkpoint};
use super::upgrade_redis::until_raised;
use crate::etcd::watch_retention::{compact, resume};

const RELEASE: &str = "0.8.0";
const FIXTURE: &str = "watch-rule.gz";

/// The prefixes of the deleted keys.
const DELETED: [&str; 2] = ["/stored/", "/logged/"];
const NAME: &str = "jane.doe";

/// The first revision after that of the only key below `/quiet/`.
const START: i64 = 3;

async fn has_name_in_snapshot(member: &Server) -> bool {
    save(member.endpoint()).await.windows(NAME.len()).any(|part| part == NAME.as_bytes())
}

#[tokio::test]
#[ignore = "it writes a fixture"]
async fn manual_write_the_fixture_with_a_watch_rule() {
    let scratch = tempfile::tempdir().unwrap();
    let dir = scratch.path().join("data");
    let mut member = start(&dir, &["--quorate-initial-watch-rule"]).await;
    let endpoint = member.endpoint().to_owned();
    let come_and_go = |prefix| {
        ctl(&endpoint, &format!("put {prefix}{NAME} value"));
        ctl(&endpoint, &format!("del {prefix}{NAME}"));
        compact(&endpoint);
    };
    ctl(&endpoint, "put /quiet/key value");
    come_and_go(DELETED[0]);
    until_checkpoint(&dir, &endpoint);
    come_and_go(DELETED[1]);
    assert!(has_name_in_snapshot(&member).await);
    fs::write(scratch.path().join("snapshot.db"), save(&endpoint).await).unwrap();
    member.kill().await;
    fs::write(fixture(RELEASE, FIXTURE), pack(scratch.path())).unwrap();
}

async fn check(dir: &Path) {
    let member = start(dir, &[]).await;
    let endpoint = member.endpoint();
    until_raised(dir).await;
    compact(endpoint);
    assert!(ctl(endpoint, "retention list").contains("protects quiet watches"));
    assert_eq!(resume(endpoint, "/quiet/", START).await, Some(Vec::new()));
    for prefix in DELETED {
        assert_eq!(resume(endpoint, prefix, START).await, None, "{prefix}");
    }
    assert!(!has_name_in_snapshot(&member).await);
}

#[tokio::test]
#[ignore = "slow"]
async fn watch_rule_of_release_0_8_0_keeps_working_without_its_names() {
    let scratch = tempfile::tempdir().unwrap();
    unpack(&fixture(RELEASE, FIXTURE), scratch.path());
    check(&scratch.path().join("data")).await;
    let restored = scratch.path().join("restored");
    restore(quoratectl(), &scratch.path().join("snapshot.db"), &restored, &["--keep-revision"]);
    check(&restored).await;
}
