//! Candidates that meet a restored cluster, a full quota, or a key that blocks their queue.

use std::fs::{self, File};

use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::{AlarmRequest, AlarmType, LeaseGrantRequest};
use rustix::process::Signal;
use support::client;
use support::program::output;
use support::server::Server;
use support::wait::block_until;

use super::contest::{Candidate, Contest, LONG_TTL, POLITE, SHORT_TTL, TIMEOUT};

/// Starts a command whose output and errors go to the file `log`.
fn logged(contest: &Contest, log: &str, line: &str) -> Candidate {
    let file = File::create(contest.folder.path().join(log)).unwrap();
    let mut command = contest.command(&[]);
    command.args(line.split(' ')).stdout(file.try_clone().unwrap()).stderr(file);
    Candidate(command.spawn().unwrap())
}

#[track_caller]
fn until_logged(contest: &Contest, log: &str, text: &str) {
    block_until(&format!("{log} contains {text:?}"), || {
        contest.file(log).contains(text).then_some(())
    });
}

/// Restores the member from the file `backup`.
async fn restore(server: &mut Server, contest: &Contest, flags: &[&str]) {
    server.kill().await;
    let launch = server.launched();
    let name = &launch.addresses.name;
    let peer = &launch.addresses.peer_url;
    fs::remove_dir_all(&launch.data_dir).unwrap();
    let mut command = contest.command(&["snapshot", "restore", "backup", "--name", name]);
    command.args(flags).args(["--initial-cluster", &format!("{name}={peer}")]);
    output(
        command.args(["--initial-advertise-peer-urls", peer, "--data-dir"]).arg(&launch.data_dir),
    );
    server.restart();
    server.until_ready().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn candidates_and_observers_continue_after_a_restore_to_a_lower_revision() {
    let (mut server, contest) = Contest::alone();
    // If the successor reconnects too late to see the end of this term, it waits for this TTL.
    let first = contest.elect("a", 20, POLITE);
    contest.term(0);
    let _second = contest.elect("second", LONG_TTL, POLITE);
    contest.queue_of(2);
    contest.ctl(&["snapshot", "save", "backup"]);
    for _ in 0..10 {
        contest.ctl(&["put", "other", "lost"]);
    }
    let _third = contest.elect("c", LONG_TTL, POLITE);
    contest.queue_of(3);
    let _observer = logged(&contest, "leaders", "elect --listen job");
    let _watch = logged(&contest, "events", "watch --resume --rev=1 other");
    until_logged(&contest, "leaders", "\na\n");
    until_logged(&contest, "events", "lost");
    restore(&mut server, &contest, &["--keep-revision"]).await;
    contest.queue_of(3);
    until_logged(&contest, "events", "restored from a backup");
    block_until("the watch continues", || {
        contest.ctl(&["put", "other", "again"]);
        contest.file("events").contains("again").then_some(())
    });
    first.signal(Signal::TERM);
    assert_eq!(contest.term(1).candidate, "second");
    until_logged(&contest, "leaders", "second");
}

#[tokio::test]
#[ignore = "slow"]
async fn holders_that_a_restore_has_forgotten_stop_before_their_next_renewal() {
    for flags in [&["--keep-revision"][..], &[]] {
        let (mut server, contest) = Contest::alone();
        contest.ctl(&["snapshot", "save", "backup"]);
        let mut holder = contest.elect("a", LONG_TTL, POLITE);
        let _plain = logged(&contest, "plain", "lock --ttl=300 other");
        contest.term(0);
        until_logged(&contest, "plain", "other/");
        restore(&mut server, &contest, flags).await;
        assert_eq!(holder.exit().0, Some(75));
        until_logged(&contest, "plain", "session expired");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn candidate_waits_while_the_quota_is_full() {
    let (server, contest) = Contest::alone();
    let first = contest.elect("a", SHORT_TTL, POLITE);
    contest.term(0);
    let _second = logged(&contest, "log", "elect job b -- echo leading");
    contest.queue_of(2);
    let (action, alarm) = (AlarmAction::Activate.into(), AlarmType::Nospace.into());
    let mut maintenance = client::maintenance(client::channel(server.endpoint(), TIMEOUT));
    maintenance.alarm(AlarmRequest { action, alarm, member_id: 1 }).await.unwrap();
    first.signal(Signal::TERM);
    until_logged(&contest, "log", "database space exceeded; retrying");
    contest.ctl(&["alarm", "disarm"]);
    until_logged(&contest, "log", "leading");
}

#[tokio::test]
#[ignore = "slow"]
async fn mirror_copies_again_after_a_restore() {
    let ((mut server, source), (_other, copy)) = (Contest::alone(), Contest::alone());
    let until_copied =
        |value| block_until(value, || copy.ctl(&["get", "k"]).contains(value).then_some(()));
    source.ctl(&["put", "k", "saved"]);
    source.ctl(&["snapshot", "save", "backup"]);
    let _mirror = logged(&source, "log", &format!("make-mirror --resume {}", copy.endpoints));
    for flags in [&["--keep-revision"][..], &[]] {
        source.ctl(&["put", "k", "lost"]);
        until_copied("lost");
        restore(&mut server, &source, flags).await;
        until_copied("saved");
    }
}

#[test]
#[ignore = "slow"]
fn mirror_copies_a_revision_that_exceeds_a_request() {
    let ((_server, source), (_other, copy)) = (Contest::alone(), Contest::alone());
    let settings = (0..120).map(|number| format!("k{number}={}\n", "v".repeat(50_000)));
    fs::write(source.folder.path().join("large.env"), settings.collect::<String>()).unwrap();
    let imported = output(&mut source.command(&["import", "large.env", "--yes"]));
    assert!(String::from_utf8(imported.stderr).unwrap().contains("--split"));
    let _mirror = logged(&source, "log", &format!("make-mirror --rev=2 {}", copy.endpoints));
    let count = || copy.ctl(&["get", "k", "--prefix", "--keys-only"]).matches('k').count();
    block_until("all keys are copied", || (count() == 120).then_some(()));
}

#[tokio::test]
#[ignore = "slow"]
async fn term_lease_that_blocks_a_queue_is_named() {
    let (server, contest) = Contest::alone();
    let grant = LeaseGrantRequest { id: 0x41b9_51de_2944_e369, ttl: 600 };
    LeaseClient::new(client::channel(server.endpoint(), TIMEOUT)).lease_grant(grant).await.unwrap();
    let _candidate = logged(&contest, "log", "elect job a -- echo leading");
    until_logged(&contest, "log", "the previous holder to stop (term lease 41b951de2944e369)");
}

#[test]
fn key_that_blocks_a_queue_is_named() {
    let (_server, contest) = Contest::alone();
    contest.ctl(&["put", "job/color", "blue"]);
    let _candidate = logged(&contest, "log", "elect job a -- echo leading");
    until_logged(&contest, "log", "Waiting for the key job/color, which has no lease");
    assert!(contest.ctl(&["locks"]).contains("blocked"));
    assert!(contest.ctl(&["locks", "-w=json"]).contains(r#""blocked_by":"job/color""#));
    contest.ctl(&["del", "job/color"]);
    until_logged(&contest, "log", "leading");
}
