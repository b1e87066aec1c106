//! How long writes wait beside slow scripts: the rules of the queue that need a whole cluster.

use std::time::Duration;

use futures_util::future::join_all;
use quorate::clock;
use quorate::pb::etcdserverpb::DeleteRangeRequest;
use quorate_redis::reply::Reply;
use support::history::{Op, Outcome};
use tokio::time::sleep;

use super::distance::distant;
use super::liveness::{redis, with_log_in_memory};
use crate::sim::machines::net::Link;
use crate::sim::machines::store::SLOW_KEY;
use crate::sim::plan::Plan;
use crate::sim::scenarios::{MS, SECOND, SimCluster, run_scenario_in};

const SCRIPT_TIME: Duration = Duration::from_millis(300);

const SLOW_SCRIPT: [&str; 4] =
    ["eval", "repeat until 1 return redis.call('incr', KEYS[1])", "1", SLOW_KEY];

/// A slow script that looks brief.
const DECEPTIVE_SCRIPT: [&str; 4] = ["eval", "return redis.call('incr', KEYS[1])", "1", SLOW_KEY];

fn near() -> Plan {
    Plan { link: Link::near(), ..with_log_in_memory(1) }
}

/// Runs `scenario` with a cluster and its leader.
fn run(plan: Plan, scenario: impl AsyncFnOnce(&SimCluster, usize)) {
    let plan = Plan { call_timeout: 10 * SECOND, ..plan };
    let violations = run_scenario_in(plan, async |cluster| {
        scenario(cluster, cluster.settled_leader().await).await;
    });
    assert_eq!(violations, Vec::<String>::new());
}

impl SimCluster {
    /// Makes each entry with slow scripts take `time`. The leader measures two thirds of it. Nothing else runs during
    /// that part, so requests find its state busy only in the first third.
    fn set_script_time(&self, leader: usize, time: Duration) {
        self.others(leader).for_each(|at| self.hosts[at].set_blocking_time(Some(time)));
        self.hosts[leader].set_blocking_time(Some(time / 3));
        self.hosts[leader].set_slow_commit_time(time * 2 / 3);
    }

    /// Keeps the leader's queue full of slow scripts, begins `count` requests that are `gap` apart, and returns the
    /// highest latency.
    async fn worst_latency(
        &self,
        leader: usize,
        count: u32,
        gap: Duration,
        request: impl AsyncFn() -> bool,
    ) -> Duration {
        let script = async || redis(&self.hosts[leader], &SLOW_SCRIPT).await.is_some();
        // After the first script, each one gets an entry of its own.
        assert!(script().await);
        let scripts = join_all((0..8).map(async |_| while script().await {}));
        let timed = async |number| {
            sleep(gap * number).await;
            let began = clock::now();
            assert!(request().await, "a request has failed");
            clock::now() - began
        };
        tokio::select! {
            biased;
            _ = scripts => panic!("the scripts have failed"),
            latencies = join_all((1..=count).map(timed)) => latencies.into_iter().max().unwrap(),
        }
    }

    /// Waits for the state of the member `at`, as a write does to check its permissions, and then puts a key.
    async fn read_and_put(&self, at: usize) -> bool {
        self.keys(at, true).await.is_some() && self.timed_put(at).await.is_some()
    }

    /// Sends ten deceptive scripts within a round trip, and asserts that a put waits for at most one of them.
    async fn assert_scripts_are_not_pipelined(&self, leader: usize) {
        let scripts = join_all((0..10).map(async |number| {
            sleep(2 * MS * number).await;
            redis(&self.hosts[leader], &DECEPTIVE_SCRIPT).await
        }));
        let put = async {
            sleep(22 * MS).await;
            self.timed_put(leader).await.expect("the put succeeds")
        };
        let (_, latency) = tokio::join!(biased; scripts, put);
        assert!(latency < 3 * SCRIPT_TIME, "{latency:?}");
    }
}

#[test]
fn script_of_a_lock_passes_slow_scripts() {
    run(near(), async |cluster, leader| {
        let load = ["script", "load", "return redis.call('pexpire', KEYS[1], 1000)"];
        let Some(Reply::Bulk(checksum)) = redis(&cluster.hosts[leader], &load).await else {
            panic!("the script was not loaded")
        };
        let words = ["evalsha", str::from_utf8(&checksum).unwrap(), "1", "lock"];
        let renew = async || redis(&cluster.hosts[leader], &words).await.is_some();
        // The member can look up the checksum only while its state is idle.
        assert!(renew().await);
        cluster.set_script_time(leader, SCRIPT_TIME);
        let latency = cluster.worst_latency(leader, 1, 100 * MS, renew).await;
        assert!(latency < 2 * SCRIPT_TIME, "{latency:?}");
    });
}

#[test]
fn write_that_needs_the_state_waits_for_one_script() {
    // The leader does not wait for its followers after such a short script.
    let script_time = 120 * MS;
    run(near(), async |cluster, leader| {
        cluster.set_script_time(leader, script_time);
        let write = async || cluster.read_and_put((leader + 1) % 3).await;
        let latency = cluster.worst_latency(leader, 20, 17 * MS, write).await;
        assert!(latency < script_time * 3 / 2, "{latency:?}");
    });
}

#[test]
fn write_through_a_slower_follower_waits_for_one_script() {
    run(near(), async |cluster, leader| {
        let follower = (leader + 1) % 3;
        cluster.set_script_time(leader, SCRIPT_TIME);
        cluster.hosts[follower].set_blocking_time(Some(SCRIPT_TIME * 3 / 2));
        let write = async || cluster.read_and_put(follower).await;
        let latency = cluster.worst_latency(leader, 20, 70 * MS, write).await;
        assert!(latency < 2 * SCRIPT_TIME, "{latency:?}");
    });
}

#[test]
fn put_behind_another_put_waits_for_one_script() {
    // No pause follows such a short script.
    let script_time = 48 * MS;
    run(near(), async |cluster, leader| {
        // The leader notices a busy state only after 25 ms, so the first part has to be the longer one.
        cluster.hosts[leader].set_blocking_time(Some(script_time * 2 / 3));
        cluster.hosts[leader].set_slow_commit_time(script_time / 3);
        let put = async || cluster.timed_put(leader).await.is_some();
        let latency = cluster.worst_latency(leader, 30, 7 * MS, put).await;
        assert!(latency < script_time * 3 / 2, "{latency:?}");
    });
}

#[test]
fn scripts_are_not_pipelined_after_a_slow_one() {
    run(distant(1), async |cluster, leader| {
        cluster.set_script_time(leader, SCRIPT_TIME);
        redis(&cluster.hosts[leader], &DECEPTIVE_SCRIPT).await;
        sleep(3 * SECOND).await;
        cluster.assert_scripts_are_not_pipelined(leader).await;
    });
}

#[test]
fn scripts_are_not_pipelined_during_a_slow_one() {
    run(distant(1), async |cluster, leader| {
        // The first Redis writes take an extra round trip, in which a put would overtake them.
        redis(&cluster.hosts[leader], &["set", "k", "v"]).await;
        cluster.set_script_time(leader, SCRIPT_TIME);
        let others = async {
            sleep(70 * MS).await;
            cluster.assert_scripts_are_not_pipelined(leader).await;
        };
        tokio::join!(biased; redis(&cluster.hosts[leader], &DECEPTIVE_SCRIPT), others);
    });
}

#[test]
fn deletions_of_short_ranges_take_one_round_trip() {
    run(distant(1), async |cluster, leader| {
        let range = DeleteRangeRequest { key: "k".into(), range_end: "l".into(), prev_kv: false };
        let delete = async || {
            matches!(cluster.call(leader, Op::Delete(range.clone())).await, Outcome::Ok(_))
        };
        cluster.check_open_loop("deletions", delete).await;
    });
}
