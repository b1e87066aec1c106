//! A successor waits until its predecessor's deadline has passed, unless the predecessor has confirmed its exit.

use std::process::Stdio;

use rustix::process::{Signal, kill_process};
use support::relay::Relay;
use support::server::Server;
use support::skip::oracle;
use support::wait::block_until;

use super::contest::{Candidate, Contest, LONG_TTL, POLITE, SHORT_TTL, STUBBORN};

/// Hands over leadership twice: first because a program exits, then because a lease is revoked. The TTLs are so long
/// that the successor starts in time only if its predecessor confirms that it has exited.
fn confirmed_exits_hand_over(contest: &Contest) {
    let mut candidates = Vec::new();
    for (position, name) in ["a", "b", "c"].into_iter().enumerate() {
        candidates.push(contest.elect(name, LONG_TTL, POLITE));
        contest.queue_of(position + 1);
    }
    kill_process(contest.term(0).program, Signal::USR1).unwrap();
    contest.revoke(contest.term(1).lease());
    kill_process(contest.term(2).program, Signal::USR1).unwrap();
    let codes: Vec<_> = candidates.iter_mut().map(|candidate| candidate.exit().0).collect();
    assert_eq!(codes, [Some(0), Some(75), Some(0)]);
    assert_eq!(contest.ctl(&["get", "--prefix", "job/"]), "");
    assert_eq!(contest.leases(), [""; 0]);
}

/// The holder is paused and loses its lease. Its successor has a shorter TTL and finds the queue empty, but must still
/// wait for the holder's deadline.
fn late_successor_waits(contest: &Contest) {
    let number = contest.terms().len();
    let first = contest.elect("a", 6, STUBBORN);
    let term = contest.term(number);
    first.signal(Signal::STOP);
    contest.ctl(&["del", "--prefix", "job/"]);
    contest.revoke(term.lease());
    let _second = contest.elect("b", 3, POLITE);
    contest.term(number + 1);
}

#[test]
#[ignore = "slow"]
fn confirmed_exit_hands_over_at_once_and_leaves_nothing_behind() {
    let (_server, contest) = Contest::alone();
    confirmed_exits_hand_over(&contest);
}

#[test]
#[ignore = "slow"]
fn successor_that_arrives_after_the_revocation_waits() {
    let (_server, contest) = Contest::alone();
    late_successor_waits(&contest);
}

#[test]
#[ignore = "slow"]
fn succession_is_the_same_on_etcd() {
    let Some(etcd) = oracle("ETCD_SERVER") else { return };
    let server = Server::start_alone(etcd.as_ref());
    let contest = Contest::new(server.endpoint());
    confirmed_exits_hand_over(&contest);
    late_successor_waits(&contest);
}

#[test]
fn deleted_key_stops_the_program() {
    let (_server, contest) = Contest::alone();
    let mut first = contest.elect("a", LONG_TTL, POLITE);
    contest.ctl(&["del", &contest.term(0).key]);
    assert_eq!(first.exit().0, Some(75));
    assert_eq!(contest.leases(), [""; 0]);
}

#[test]
#[ignore = "slow"]
fn successor_whose_lease_is_revoked_repeatedly_campaigns_again_and_still_waits() {
    let (_server, contest) = Contest::alone();
    let first = contest.elect("a", 6, STUBBORN);
    let term = contest.term(0);
    let _second = contest.elect("b", SHORT_TTL, POLITE);
    contest.queue_of(2);
    first.signal(Signal::STOP);
    contest.revoke(term.lease());
    for _ in 0..3 {
        contest.revoke(&contest.queue_of(1)[0]);
    }
    assert_eq!(contest.term(1).candidate, "b");
}

#[test]
#[ignore = "slow"]
fn waiting_candidates_wait_even_if_every_lease_is_revoked() {
    let (server, contest) = Contest::alone();
    let (relay, link) = Relay::with_link(server.endpoint());
    let _first = contest.elect("a", LONG_TTL, POLITE);
    let first = contest.term(0);
    let endpoint = format!("--endpoints={}", relay.url());
    let _second = contest.start(&["elect", "job", "b", "--ttl=4", &endpoint], "b", STUBBORN);
    contest.queue_of(2);
    let _third = contest.elect("c", LONG_TTL, POLITE);
    contest.queue_of(3);
    // Let the second candidate start its program while the third is already waiting.
    kill_process(first.program, Signal::USR1).unwrap();
    contest.term(1);
    link.set_cut(true);
    contest.leases().iter().for_each(|lease| contest.revoke(lease));
    assert_eq!(contest.term(2).candidate, "c");
}

#[test]
fn program_is_killed_at_once_if_every_lease_is_revoked() {
    let (_server, contest) = Contest::alone();
    let mut holder = contest.elect("a", LONG_TTL, STUBBORN);
    contest.term(0);
    contest.leases().iter().for_each(|lease| contest.revoke(lease));
    assert_eq!(holder.exit().0, Some(75));
    assert!(!contest.is_running());
}

#[test]
#[ignore = "slow"]
fn observers_and_candidates_without_a_program_share_the_queue() {
    let (_server, contest) = Contest::alone();
    let log = std::fs::File::create(contest.folder.path().join("leaders")).unwrap();
    let _observer = Candidate::spawn(contest.command(&["elect", "--listen", "job"]).stdout(log));
    let has_seen = |count: usize| {
        let look = || Some(contest.file("leaders")).filter(|it| it.lines().count() >= 2 * count);
        block_until("the observer has seen the leader", look)
    };
    let _first = contest.elect("a", LONG_TTL, POLITE);
    has_seen(1);
    let second = Candidate::spawn(contest.command(&["elect", "job", "b"]).stdout(Stdio::null()));
    contest.queue_of(2);
    let _third = contest.elect("c", LONG_TTL, POLITE);
    let queue = contest.queue_of(3);
    kill_process(contest.term(0).program, Signal::USR1).unwrap();
    has_seen(2);
    assert_eq!(contest.terms().len(), 1);
    second.signal(Signal::TERM);
    contest.term(1);
    let expected = format!("job/{}\na\njob/{}\nb\njob/{}\nc\n", queue[0], queue[1], queue[2]);
    assert_eq!(has_seen(3), expected);
}

#[test]
#[ignore = "slow"]
fn permission_for_the_prefix_is_enough_and_others_are_refused() {
    let (_server, mut contest) = Contest::alone();
    for line in [
        "user add root:secret",
        "user grant-role root root",
        "user add ann:secret",
        "role add jobs",
        "role grant-permission jobs --prefix readwrite job/",
        "user grant-role ann jobs",
        "auth enable",
    ] {
        contest.ctl(&line.split(' ').collect::<Vec<_>>());
    }
    contest.flags = vec!["--user=ann:secret"];
    confirmed_exits_hand_over(&contest);
    let (code, error) = contest.start(&["lock", "other"], "d", POLITE).exit();
    assert!(
        code == Some(1) && error.starts_with("Error: etcdserver: permission denied"),
        "{error}"
    );
}

/// Regression: a user without any permission could stop the elected program.
#[test]
#[ignore = "slow"]
fn holder_replaces_a_revoked_term_lease() {
    let (_server, contest) = Contest::alone();
    let mut holder = contest.elect("a", 6, POLITE);
    let term = contest.term(0);
    let term_lease = || contest.leases().into_iter().find(|lease| lease == "41b951de2944e369");
    let _successor = contest.elect("b", LONG_TTL, POLITE);
    contest.queue_of(2);
    for _ in 0..2 {
        contest.revoke(&term_lease().unwrap());
        block_until("the term lease is back", term_lease);
        assert!(!holder.has_exited() && contest.terms().len() == 1);
    }
    kill_process(term.program, Signal::USR1).unwrap();
    assert_eq!(holder.exit().0, Some(0));
    assert_eq!(contest.term(1).candidate, "b");
}
