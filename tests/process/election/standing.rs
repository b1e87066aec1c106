//! The console and `quoratectl locks` agree on who holds a lock.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustix::process::Signal;
use serde_json::{Value, json};
use support::client::{http_post, http_request};
use support::server::Server;
use support::skip::oracle;
use support::wait::{block_until, until};

use super::contest::{Candidate, Contest, LONG_TTL, POLITE};
use crate::operations::console::{enable_auth, log_in};

/// The state of the first lock, the key that blocks it, and the leases of its candidates, according to `locks`.
fn listed(contest: &Contest, prefix: &str) -> Value {
    let locks: Value = serde_json::from_str(&contest.ctl(&["locks", prefix, "-w=json"])).unwrap();
    let candidates = locks[0]["candidates"].as_array().into_iter().flatten();
    let leases = Value::from_iter(candidates.map(|candidate| candidate["lease"].clone()));
    json!([locks[0]["state"], locks[0]["blocked_by"], leases])
}

/// The same according to the console, for the user of the header lines `fields`.
async fn shown(contest: &Contest, fields: &str) -> Value {
    let (_, page) = http_request(&contest.endpoints, "GET", "/console/api/leases", fields).await;
    let page: Value = serde_json::from_str(&page).unwrap();
    let lock = &page["locks"][0];
    let decode = |key| String::from_utf8(STANDARD.decode(key).unwrap()).unwrap();
    let candidates = lock["queue"].as_array().into_iter().flatten();
    let leases = Value::from_iter(candidates.map(|candidate| candidate["lease_id"].clone()));
    json!([lock["state"], lock["blocked_by"].as_str().map(decode), leases])
}

/// Waits until `locks` lists `expected`.
#[track_caller]
fn until_listed(contest: &Contest, prefix: &str, expected: &Value) {
    block_until(&format!("{expected} is listed"), || {
        (listed(contest, prefix) == *expected).then_some(())
    });
}

/// Waits until both show `expected`. The console's answer may be two seconds old.
async fn agree(contest: &Contest, fields: &str, prefix: &str, expected: Value) {
    until_listed(contest, prefix, &expected);
    let is_shown = async || (shown(contest, fields).await == expected).then_some(());
    until(&format!("{expected} is shown"), is_shown).await;
}

/// Stores `key` with the lease `id`, which is granted if necessary.
async fn put_leased(contest: &Contest, key: &str, id: i64) {
    let grant = json!({ "ID": id, "TTL": LONG_TTL }).to_string();
    http_post(&contest.endpoints, "/v3/lease/grant", &grant).await;
    contest.ctl(&["put", key, "", &format!("--lease={id:x}")]);
}

/// Kills a holder and revokes its lease. Returns its successor, which waits, and the lease of that.
fn released_after_a_kill(contest: &Contest) -> (Candidate, String) {
    let mut holder = contest.elect("x", LONG_TTL, POLITE);
    contest.term(0);
    let successor = contest.elect("y", LONG_TTL, POLITE);
    let queue = contest.queue_of(2);
    until_listed(contest, "", &json!(["held", null, queue]));
    holder.signal(Signal::KILL);
    holder.exit();
    contest.revoke(&queue[0]);
    (successor, queue[1].clone())
}

#[tokio::test]
async fn successor_does_not_hold_while_it_waits_for_the_term_lease() {
    let (_server, contest) = Contest::alone();
    let (mut successor, lease) = released_after_a_kill(&contest);
    agree(&contest, "", "", json!(["handover", null, [lease]])).await;
    assert!(contest.ctl(&["locks"]).contains("handover"));
    assert_eq!(contest.terms().len(), 1);
    successor.signal(Signal::TERM);
    successor.exit();
    assert_eq!(contest.leases().len(), 1, "only the term lease is left");
    // Clients of etcd do not wait for the term lease.
    put_leased(&contest, "job/a", 10).await;
    agree(&contest, "", "", json!(["held", null, ["a"]])).await;
}

#[test]
#[ignore = "slow"]
fn successor_holds_once_the_term_lease_has_expired() {
    let (_server, contest) = Contest::alone();
    let mut holder = contest.elect("x", 10, POLITE);
    let first = contest.term(0);
    let _successor = contest.elect("y", LONG_TTL, POLITE);
    let queue = contest.queue_of(2);
    holder.signal(Signal::KILL);
    holder.exit();
    contest.revoke(first.lease());
    until_listed(&contest, "", &json!(["handover", null, queue[1..]]));
    until_listed(&contest, "", &json!(["held", null, queue[1..]]));
    assert_eq!(contest.term(1).candidate, "y");
}

#[test]
#[ignore = "slow"]
fn states_of_locks_are_the_same_on_etcd() {
    let Some(etcd) = oracle("ETCD_SERVER") else { return };
    let server = Server::start_alone(etcd.as_ref());
    let contest = Contest::new(server.endpoint());
    contest.ctl(&["put", "early/color", "blue"]);
    let (_successor, lease) = released_after_a_kill(&contest);
    until_listed(&contest, "", &json!(["handover", null, [lease]]));
    let _blocked = contest.start(&["lock", "early"], "z", POLITE);
    block_until("it is blocked", || (listed(&contest, "early/")[0] == "blocked").then_some(()));
}

#[tokio::test]
#[ignore = "slow"]
async fn older_keys_keep_the_first_candidate_waiting() {
    let (_server, contest) = Contest::alone();
    contest.ctl(&["put", "job/color", "blue"]);
    put_leased(&contest, "job/term", 9).await;
    put_leased(&contest, "job/a", 10).await;
    put_leased(&contest, "job/b", 11).await;
    contest.ctl(&["put", "job/later", "harmless"]);
    agree(&contest, "", "", json!(["blocked", "job/color", ["a", "b"]])).await;
    contest.ctl(&["del", "job/color"]);
    agree(&contest, "", "", json!(["handover", null, ["a", "b"]])).await;
    contest.ctl(&["put", "job/term", "without a lease"]);
    agree(&contest, "", "", json!(["blocked", "job/term", ["a", "b"]])).await;
    contest.ctl(&["del", "job/term"]);
    agree(&contest, "", "", json!(["held", null, ["a", "b"]])).await;
    assert_eq!(listed(&contest, "job/b"), json!(["unknown", null, ["b"]]));
}

#[tokio::test]
async fn lingering_key_holds() {
    let (_server, contest) = Contest::alone();
    contest.ctl(&["lock", "--hold=1h", "job", "--", "true"]);
    let lingering = contest.queue_of(1).remove(0);
    put_leased(&contest, "job/b", 11).await;
    agree(&contest, "", "", json!(["held", null, [lingering, "b"]])).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn users_see_the_queues_that_they_may_read_and_no_other_key() {
    let (server, mut contest) = Contest::alone();
    for (key, lease) in [("jobs/a", 10), ("secret", 10), ("jobs/b", 11)] {
        put_leased(&contest, key, lease).await;
    }
    enable_auth(server.endpoint()).await;
    contest.flags.push("--user=ann:secret");
    let cookie = log_in(server.endpoint(), "ann").await;
    agree(&contest, &cookie, "jobs/", json!(["held", null, ["a", "b"]])).await;

    contest.flags = vec!["--user=root:secret"];
    contest.ctl(&["role", "revoke-permission", "jobs", "jobs/", "--prefix"]);
    contest.ctl(&["role", "grant-permission", "jobs", "read", "jobs/b", "--prefix"]);
    contest.flags = vec!["--user=ann:secret"];
    agree(&contest, &cookie, "jobs/b", json!(["unknown", null, ["b"]])).await;
}
