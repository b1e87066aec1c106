//! Watches within a retention rule outlive compaction: on every member, after restarts and snapshots.

use std::ops::Range;
use std::time::Duration;

use futures_util::future::{join, join_all};
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{
    DeleteRangeRequest, LeaseGrantRequest, PutRequest, RequestOp, TxnRequest, WatchCreateRequest,
};
use quorate_tasks::clock;
use serde_json::Value;
use support::client::{channel, get, kv, put, revision};
use support::cluster::Cluster;
use support::ctl::{ctl, try_ctl};
use support::server::{Server, program_under_test};
use support::wait::until_true;
use support::watch::{Watch, create};

use crate::operations::copy::Trial;

const TIMEOUT: Duration = Duration::from_secs(60);
const NO_WATCH_RULE: &str = "--quorate-initial-watch-rule=false";

/// Writes two revisions of an unrelated key, compacts at the second, and returns it.
pub(crate) fn compact(endpoints: &str) -> i64 {
    ctl(endpoints, "put other 1");
    let put: Value = serde_json::from_str(&ctl(endpoints, "put other 2 -w json")).unwrap();
    let last = put["header"]["revision"].as_i64().unwrap();
    ctl(endpoints, &format!("compaction {last} --physical"));
    last
}

/// A watch of `prefix`, which ends with a slash.
fn create_for_prefix(prefix: &str, start: i64) -> WatchCreateRequest {
    let end = format!("{}0", prefix.strip_suffix('/').unwrap());
    WatchCreateRequest { prev_kv: true, ..create(prefix, &end, start) }
}

/// The revisions of the past events that a watch of `prefix` gets from `start` on; `None` if it is canceled.
pub(crate) async fn resume(endpoint: &str, prefix: &str, start: i64) -> Option<Vec<i64>> {
    // The member has applied the compaction once it has served a linearizable read.
    kv(channel(endpoint, TIMEOUT)).range(get("other")).await.unwrap();
    let mut watch = Watch::open(endpoint);
    watch.create(create_for_prefix(prefix, start));
    assert!(watch.next().await.created);
    watch.request_progress();
    let mut revisions = Vec::new();
    loop {
        let response = watch.next().await;
        if response.canceled {
            assert!(response.compact_revision > start && revisions.is_empty(), "{response:?}");
            return None;
        }
        if response.events.is_empty() {
            return Some(revisions);
        }
        for event in response.events {
            let pair = event.kv.unwrap();
            assert_eq!(event.prev_kv.is_none(), pair.version == 1, "{pair:?}");
            revisions.push(pair.mod_revision);
        }
    }
}

/// Registers `count` addresses below `prefix` with a lease, and deletes them.
async fn come_and_go(endpoint: &str, prefix: &str, count: usize) {
    let channel = channel(endpoint, TIMEOUT);
    let grant = LeaseGrantRequest { id: 0, ttl: 600 };
    let lease = LeaseClient::new(channel.clone()).lease_grant(grant).await.unwrap().into_inner().id;
    let mut kv = kv(channel);
    for first in (0..count).step_by(100) {
        let op = |number| {
            let put = PutRequest { lease, ..put(format!("{prefix}{number:0100}"), "") };
            RequestOp { request: Some(Request::RequestPut(put)) }
        };
        let success = (first..count.min(first + 100)).map(op).collect();
        kv.txn(TxnRequest { success, ..TxnRequest::default() }).await.unwrap();
        let WatchCreateRequest { key, range_end, .. } = create_for_prefix(prefix, 0);
        kv.delete_range(DeleteRangeRequest { key, range_end, prev_kv: false }).await.unwrap();
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn all_members_resume_the_same_watches_after_a_snapshot_and_restarts() {
    let flags = ["--snapshot-count=50", "--snapshot-catchup-entries=10", NO_WATCH_RULE];
    let mut cluster = Cluster::start_with(&program_under_test(), 3, &flags);
    cluster.make_leader(0).await;
    cluster.members[2].kill().await;
    let at = cluster.members[0].endpoint().to_owned();
    ctl(&at, "retention set /app/ --keep=30d");
    for line in ["put /app/a/x 1", "put /app/a/x 2", "del /app/a/x"] {
        ctl(&at, line);
    }
    come_and_go(&at, "/app/b/", 1).await;
    compact(&at);
    support::purge::write_until_purged(&at).await;
    cluster.members[2].restart();
    cluster.members[2].until_line("applied snapshot", TIMEOUT).await;
    cluster.members[2].until_ready().await;
    cluster.members[1].kill().await;
    cluster.members[1].restart();
    cluster.members[1].until_ready().await;
    for endpoint in cluster.endpoints() {
        assert_eq!(resume(&endpoint, "/app/a/", 1).await, Some(vec![2, 3, 4]));
        assert_eq!(resume(&endpoint, "/app/", 7).await, Some(vec![]));
        assert_eq!(resume(&endpoint, "/app/", 4).await, None, "a key with a lease is missing");
        assert_eq!(resume(&endpoint, "/unruled/", 7).await, None);
    }
    cluster.members[0].until_line("a watch was canceled as compacted", TIMEOUT).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn leader_forgets_old_deletions_only_where_they_are_many() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    ctl(at, "retention set /services/ --keep=1h");
    come_and_go(at, "/services/db/", 1).await;
    come_and_go(at, "/services/web/", 15_000).await;
    let last = compact(at);
    let line = server.until_line("forgot old deletions", TIMEOUT).await;
    assert!(line.contains("/services/web/*"), "{line}");
    assert_eq!(resume(at, "/services/db/", 4).await, Some(vec![]));
    assert_eq!(resume(at, "/services/web/quiet/", 4).await, None);
    assert_eq!(resume(at, "/services/web/quiet/", last - 100).await, Some(vec![]));
}

/// Takes and releases the locks with these `numbers`, every second one with `lease`. Their names have no common
/// directory, or one that they share with a watched prefix.
async fn take_locks(endpoint: &str, numbers: Range<u32>, lease: i64) {
    let name = |number: u32| match number % 5 {
        0 => format!("/locks/{number}/694d"),
        1 => format!("lock{number}/694d"),
        2 => format!("{:08x}/694d", number.wrapping_mul(0x9e37_79b1)),
        3 => format!("election/job{number}/694d"),
        _ => format!("services/lock-{number}"),
    };
    let take = |number| {
        let lease = if number % 2 == 0 { lease } else { 0 };
        Request::RequestPut(PutRequest { lease, ..put(name(number), "") })
    };
    let release = |number| {
        let key = name(number).into();
        Request::RequestDeleteRange(DeleteRangeRequest { key, ..Default::default() })
    };
    let mut kv = kv(channel(endpoint, TIMEOUT));
    for first in numbers.step_by(125) {
        for request in [&take as &dyn Fn(u32) -> Request, &release] {
            let op = |number| RequestOp { request: Some(request(number)) };
            let success = (first..first + 125).map(op).collect();
            kv.txn(TxnRequest { success, ..TxnRequest::default() }).await.unwrap();
        }
    }
}

/// Waits until the member at `endpoint` has forgotten the deletions in `prefix` from revision `start`.
async fn until_forgotten(endpoint: &str, prefix: &str, start: i64) {
    let forgotten = async { while resume(endpoint, prefix, start).await.is_some() {} };
    tokio::time::timeout(TIMEOUT, forgotten).await.expect("the tombstones are bounded");
}

#[tokio::test]
#[ignore = "slow"]
async fn initial_rule_protects_quiet_watches_beside_100_000_locks() {
    let mut cluster = Cluster::start_with(&program_under_test(), 3, &[]);
    let at = cluster.members[0].endpoint().to_owned();
    let grant = LeaseGrantRequest { id: 0, ttl: 900 };
    let lease = LeaseClient::new(channel(&at, TIMEOUT)).lease_grant(grant).await.unwrap();
    let lease = lease.into_inner().id;
    come_and_go(&at, "services/web/", 3).await;
    let mut start = 0;
    for key in ["services/web/10.0.0.1:80", "election/scheduler/1", "election/scheduler/2"] {
        let request = PutRequest { lease, ..put(key, "") };
        let written = kv(channel(&at, TIMEOUT)).put(request).await.unwrap();
        start = revision(&written.into_inner().header) + 1;
    }
    let mut first = start;
    for numbers in [0..50_000, 50_000..100_000] {
        take_locks(&at, numbers, lease).await;
        let last = compact(&at);
        // No key ever had this prefix, so only forgetting cancels its watch.
        until_forgotten(&at, "services/lock-unused/", first).await;
        first = last;
    }
    for member in &mut cluster.members {
        member.kill().await;
        member.restart();
        member.until_ready().await;
    }
    for endpoint in cluster.endpoints() {
        for prefix in ["services/web/", "election/scheduler/", "unused/"] {
            assert_eq!(resume(&endpoint, prefix, start).await, Some(vec![]), "{prefix}");
        }
        assert_eq!(resume(&endpoint, "election/", start).await, None);
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn root_deletes_the_initial_rule_for_good_and_can_set_it_again() {
    let mut cluster = Cluster::start_with(&program_under_test(), 1, &[]);
    let member = &mut cluster.members[0];
    let at = member.endpoint().to_owned();
    let listed = "All keys: protects quiet watches, keeps no history";
    assert_eq!(ctl(&at, "retention list").trim(), listed);
    // `ctl` splits its line at each space, so this passes an empty prefix.
    ctl(&at, "retention delete  --yes");
    member.kill().await;
    member.restart();
    member.until_ready().await;
    assert!(ctl(&at, "retention list").starts_with("No retention rules"));

    let last = compact(&at);
    for prefix in ["one/", "other/"] {
        assert_eq!(resume(&at, prefix, 1).await, None);
        let line = member.until_line(&format!("{prefix}*"), TIMEOUT).await;
        assert!(line.contains("a watch was canceled as compacted"), "{line}");
    }
    assert_eq!(ctl(&at, "retention set  --watches-only").trim(), listed);
    compact(&at);
    assert_eq!(resume(&at, "one/", last).await, Some(vec![]));
}

fn is_in_backup(endpoint: &str, text: &str) -> bool {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("snapshot.db");
    ctl(endpoint, &format!("snapshot save {}", file.display()));
    std::fs::read(file).unwrap().windows(text.len()).any(|it| it == text.as_bytes())
}

/// Regression: backups and watches had the name of a deleted key until root purged it.
#[tokio::test]
#[ignore = "slow"]
async fn initial_rule_keeps_no_names() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    for line in ["put /users/joe/x 1", "put /users/jane.doe 1", "del /users/jane.doe"] {
        ctl(at, line);
    }
    compact(at);
    assert!(!is_in_backup(at, "/users/jan"));
    assert_eq!(resume(at, "/users/", 4).await, None);
    // The summary covers this prefix, which has no live key.
    until_forgotten(at, "/users/jack/", 4).await;
    assert!(!is_in_backup(at, "/users/jan"));
    assert_eq!(resume(at, "/users/", 4).await, None);
    assert_eq!(resume(at, "/users/", 5).await, Some(vec![]));
    assert_eq!(resume(at, "/users/joe/", 3).await, Some(vec![]));
}

#[tokio::test]
#[ignore = "slow"]
async fn purge_forgets_a_name_that_has_no_history_any_more() {
    let cluster = Cluster::start_with(&program_under_test(), 1, &[]);
    let at = cluster.members[0].endpoint();
    ctl(at, "retention set /app/ --keep=1s");
    for line in ["put /app/tokens/tok-4f9a1c x", "del /app/tokens/tok-4f9a1c"] {
        ctl(at, line);
    }
    compact(at);
    // The spans of a purge spell its key until the period of the rule has passed.
    let until_gone = async |text| {
        until_true("the backup lacks the text", async || !is_in_backup(at, text)).await;
    };
    until_true("the value has expired", async || resume(at, "/app/", 2).await.is_none()).await;
    assert!(is_in_backup(at, "tok-4f9a1c"));
    let printed = try_ctl(at, "retention purge /app/tokens/tok-4f9a1c").unwrap();
    let warning = "begin with \"/app/tokens/t\" may no longer resume from revision 3";
    assert!(printed.contains(warning) && !printed.contains("feature level"), "{printed}");
    until_gone("tok-4f9a1c").await;
    assert_eq!(resume(at, "/app/", 3).await, None);
    assert_eq!(resume(at, "/app/", 4).await, Some(vec![]));

    // The same before the deletion is compacted, and for a prefix that is the name.
    for flags in ["", " --prefix --yes"] {
        ctl(at, "put /app/tokens/tok-4f9a1c x");
        ctl(at, "del /app/tokens/tok-4f9a1c");
        let printed = try_ctl(at, &format!("retention purge /app/tokens/tok-4f9a1c{flags}"));
        assert!(printed.unwrap().contains("may no longer resume"));
        compact(at);
        until_gone("tok-4f9a1c").await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn retention_commands_say_what_stays_and_what_ends() {
    let cluster = Cluster::start_with(&program_under_test(), 1, &[]);
    let at = cluster.members[0].endpoint();
    assert!(try_ctl(at, "retention set /app/").unwrap_err().contains("--watches-only"));
    for line in ["retention set  --keep=30d", "put /app/token x", "del /app/token"] {
        ctl(at, line);
    }
    let printed = try_ctl(at, "retention purge /app/token").unwrap();
    assert!(printed.contains("--keep=30d has passed"), "{printed}");
    let printed = try_ctl(at, "retention delete  --yes").unwrap();
    assert!(printed.contains("no longer outlive compaction"), "{printed}");
}

#[test]
#[ignore = "slow"]
fn copy_has_the_rules_of_its_source_whatever_its_own_setting() {
    for (source_flags, copy_flags) in [(&[NO_WATCH_RULE][..], &[][..]), (&[], &[NO_WATCH_RULE])] {
        let source = Cluster::start_with(&program_under_test(), 1, source_flags);
        let trial = Trial::of(source, copy_flags);
        for line in ["put gone x", "del gone", "put other x"] {
            ctl(&trial.from(), line);
        }
        // The copy must have the events before the source compacts them.
        trial.migrate("compare").unwrap();
        ctl(&trial.from(), "compaction 4 --physical");
        let compared = trial.migrate("compare").unwrap();
        assert!(compared.contains("Both sides are equal"), "{compared}");
        assert!(!compared.contains("retention"), "{compared}");
    }
}

/// Resumes 2,000 watchers on connections of their own, while a client puts. Returns the latencies of those puts.
async fn put_while_resuming(server: &Server, start: i64, has_own_ranges: bool) -> Vec<Duration> {
    let mut watches = Vec::new();
    for _ in 0..2000 {
        let channel = channel(server.endpoint(), TIMEOUT);
        kv(channel.clone()).range(get("other")).await.unwrap();
        watches.push(Watch::open_on(channel, false));
    }
    let resume = async |(number, watch): (usize, &mut Watch)| {
        let prefix = if has_own_ranges { format!("/app/{number}/") } else { "/app/".to_owned() };
        watch.create(create_for_prefix(&prefix, start + number as i64 % 100));
        assert!(watch.next().await.created);
        watch.request_progress();
        loop {
            let response = watch.next().await;
            assert!(!response.canceled);
            if response.events.is_empty() {
                break;
            }
        }
    };
    // The puts get a thread of their own, so that they do not wait for the watchers' client.
    let (stop, stopped) = std::sync::mpsc::channel::<()>();
    let endpoint = server.endpoint().to_owned();
    let puts = quorate_tasks::spawn_blocking(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let mut kv = kv(channel(&endpoint, TIMEOUT));
            let mut latencies = Vec::new();
            while stopped.try_recv().is_err() {
                let began = clock::now();
                kv.put(put("other", "")).await.unwrap();
                latencies.push(clock::now() - began);
            }
            latencies
        })
    });
    let resumed = async {
        join_all(watches.iter_mut().enumerate().map(resume)).await;
        stop.send(()).unwrap();
    };
    join(resumed, puts).await.1.unwrap()
}

/// `/app/` has 2,000 keys, of which 20 have changed since the watchers' revision, among 5,000 other writes.
#[tokio::test]
#[ignore = "it is a benchmark, and checks nothing"]
async fn manual_measure_puts_while_watchers_resume() {
    let servers = [(); 2].map(|()| Server::start_alone(&program_under_test()));
    let mut start = 0;
    for server in &servers {
        ctl(server.endpoint(), "retention set /app/ --keep=30d");
        let mut kv = kv(channel(server.endpoint(), TIMEOUT));
        for number in 0..2000 {
            let written = kv.put(put(format!("/app/{number}/x"), [b'x'; 100])).await.unwrap();
            start = revision(&written.into_inner().header) + 1;
        }
        for number in 0..5000 {
            let key =
                if number % 250 == 249 { format!("/app/{}/x", number / 3) } else { "other".into() };
            kv.put(put(key, [b'y'; 100])).await.unwrap();
        }
    }
    compact(servers[1].endpoint());
    for has_own_ranges in [false, true].repeat(7) {
        for (server, history) in servers.iter().zip(["uncompacted", "retained"]) {
            let mut latencies = put_while_resuming(server, start, has_own_ranges).await;
            latencies.sort_unstable();
            let median = latencies[latencies.len() / 2];
            let slowest = latencies[latencies.len() - 1];
            eprintln!(
                "own ranges: {has_own_ranges}, {history}: median {median:?}, slowest {slowest:?}"
            );
        }
    }
}
