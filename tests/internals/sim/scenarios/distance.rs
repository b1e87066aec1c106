//! Scenarios of distant members: pipelining, and the traps of early commit.

use std::time::Duration;

use futures_util::future::join_all;
use quorate::clock;
use quorate::pb::quorate::peer::AddMember;
use quorate::pb::quorate::peer::change_request::Change;
use quorate_redis::reply::Reply;
use tokio::time::{sleep, timeout};

use super::liveness::redis;
use crate::sim::machines::host::Crash;
use crate::sim::machines::net::peer_urls;
use crate::sim::plan::Plan;
use crate::sim::scenarios::{MS, SECOND, SimCluster, run_scenario_in};

const ROUND_TRIP: Duration = Duration::from_millis(30);

const ONE_TRIP: &str = "a request takes one round trip (crates/member/src/pipeline.rs)";

pub(super) fn distant(seed: u64) -> Plan {
    // Timers round the link's own delay up to a millisecond.
    let distance = ROUND_TRIP / 2 - MS;
    Plan { distance, snapshot_count: 10_000, ring_bytes: 1 << 20, ..Plan::without_faults(seed) }
}

impl SimCluster {
    /// Begins a `request` every 5 ms, whether or not the earlier ones have succeeded, and checks the median latency.
    pub(super) async fn check_open_loop(&self, what: &str, request: impl AsyncFn() -> bool) {
        let timed = async |number: u32| {
            sleep(5 * MS * number).await;
            let began = clock::now();
            self.check(request().await, ONE_TRIP, format!("one of the {what} has failed"));
            clock::now() - began
        };
        let mut latencies = join_all((0..60).map(timed)).await;
        latencies.sort_unstable();
        let median = latencies[latencies.len() / 2];
        self.check(median <= ROUND_TRIP + 8 * MS, ONE_TRIP, format!("{what} take {median:?}"));
    }

    /// Puts a key through `follower`, and blocks its link to the `leader` before it can acknowledge the entry.
    async fn commit_early(&self, leader: usize, follower: usize) {
        let block = async {
            sleep(ROUND_TRIP * 3 / 4).await;
            self.world.net.change(follower, leader, |link| link.is_blocked = true);
        };
        tokio::join!(biased; self.check_put(follower, ROUND_TRIP * 3 / 2, ONE_TRIP), block);
    }
}

/// Regression: a request waited for the round trip of its predecessor, and a write through a follower took two.
pub(crate) fn requests_take_one_round_trip(seed: u64) -> Vec<String> {
    run_scenario_in(distant(seed), async |cluster| {
        cluster.hosts.iter().for_each(|host| host.set_flush_time(2 * MS));
        cluster.settled_leader().await;
        for (at, host) in cluster.hosts.iter().enumerate() {
            let put = async || cluster.timed_put(at).await.is_some();
            cluster.check_open_loop(&format!("puts at m{at}"), put).await;
            let get = async || cluster.keys(at, false).await.is_some();
            cluster.check_open_loop(&format!("gets at m{at}"), get).await;
            let words = ["eval", "return redis.call('incr', KEYS[1])", "1", "n"];
            let script = async || matches!(redis(host, &words).await, Some(Reply::Integer(_)));
            cluster.check_open_loop(&format!("scripts at m{at}"), script).await;
        }
    })
}

/// A follower has acknowledged a write to its client, but the other members do not know that it is committed.
pub(crate) fn reads_see_an_early_commit(seed: u64) -> Vec<String> {
    run_scenario_in(distant(seed), async |cluster| {
        let leader = cluster.settled_leader().await;
        let (writer, other) = ((leader + 1) % 3, (leader + 2) % 3);
        cluster.hosts[other].stall(SECOND);
        cluster.commit_early(leader, writer).await;
        for keys in join_all([leader, other].map(|at| cluster.keys(at, false))).await {
            let rule = "reads are linearizable (Raft, section 6.4)";
            cluster.check(keys == Some(1), rule, format!("{keys:?} keys of 1"));
        }
    })
}

/// The disks of a bare majority stall. A write must wait for them, even if the leader and the writer have flushed it.
pub(crate) fn early_commit_needs_a_majority_of_disks(seed: u64) -> Vec<String> {
    const STALL: Duration = Duration::from_millis(400);
    let scenario = |(members, spares, stalled): (usize, usize, &[usize])| {
        run_scenario_in(Plan { members, spares, ..distant(seed) }, async |cluster| {
            let leader = cluster.settled_leader().await;
            let mut writer = (leader + 1) % members;
            if spares > 0 {
                writer = members;
                let peer_urls = peer_urls(writer);
                let add = AddMember { peer_urls, is_learner: true, replaces: 0, is_replica: true };
                let added = cluster.hosts[leader].change_members(Change::Add(add)).await;
                added.expect("it is up").expect("there is room for a replica");
                cluster.hosts[writer].replace_machine();
                cluster.hosts[writer].start().await;
                sleep(2 * SECOND).await;
            }
            stalled.iter().for_each(|after| cluster.hosts[(leader + after) % members].stall(STALL));
            let took = cluster.timed_put(writer).await;
            let rule = "an acknowledged write is on a majority of disks";
            cluster.check(took >= Some(STALL), rule, format!("{took:?} without {stalled:?}"));
        })
    };
    // Voters, replicas, and the stalled voters, counted from the leader.
    let cases = [(3, 0, &[0, 2][..]), (3, 0, &[1, 2]), (5, 0, &[2, 3, 4]), (3, 1, &[1, 2])];
    cases.into_iter().flat_map(scenario).collect()
}

/// The leader fails without having learned of an early commit, and the follower has lost power since.
pub(crate) fn early_commit_outlasts_its_leader(seed: u64) -> Vec<String> {
    run_scenario_in(distant(seed), async |cluster| {
        let leader = cluster.settled_leader().await;
        let (writer, other) = ((leader + 1) % 3, (leader + 2) % 3);
        cluster.block(leader, other, true);
        cluster.commit_early(leader, writer).await;
        cluster.hosts[writer].crash(Crash::PowerLoss).await;
        cluster.world.net.cut(leader, writer);
        sleep(ROUND_TRIP).await;
        cluster.block(leader, writer, false);
        cluster.hosts[writer].start().await;
        cluster.check_keys_outlast(leader, Crash::PowerLoss, 1).await;
    })
}

/// Regression: a restarting follower was told to wait for an entry that the leader had announced, but that only the
/// leader had. If the leader was then lost, the other two elected nobody.
pub(crate) fn intact_followers_elect_without_their_leader(seed: u64) -> Vec<String> {
    const RULE: &str = "two intact members of three elect a leader (docs/guarantees.md)";
    let scenario = |(leader_lost_after, other_starts_after): (Duration, Duration)| {
        run_scenario_in(distant(seed), async |cluster| {
            let leader = cluster.settled_leader().await;
            let (writer, other) = ((leader + 1) % 3, (leader + 2) % 3);
            let last_index = |at: usize| cluster.hosts[at].with(|_, log| log.last_index());
            cluster.hosts[other].crash(Crash::Kill).await;
            // The entry and its announcement are on their way to the writer when it crashes.
            drop(timeout(ROUND_TRIP * 3 / 4, cluster.timed_put(writer)).await);
            assert!(last_index(leader) > last_index(writer), "only the leader has the entry");
            cluster.hosts[writer].crash(Crash::Kill).await;
            cluster.world.net.cut(leader, writer);
            let lose_leader = async {
                sleep(leader_lost_after).await;
                cluster.hosts[leader].crash(Crash::PowerLoss).await;
                cluster.others(leader).for_each(|at| cluster.world.net.cut(leader, at));
            };
            let start_other = async {
                sleep(other_starts_after).await;
                cluster.hosts[other].start().await;
            };
            tokio::join!(biased; cluster.hosts[writer].start(), start_other, lose_leader);
            cluster.check_put(writer, 3 * SECOND, RULE).await;
        })
    };
    // Both followers restart together, and the leader is lost at each step. Or one returns only after that.
    let together = (1..10).map(|step| (ROUND_TRIP / 2 * step, Duration::ZERO));
    together.chain([(500 * MS, 2 * SECOND)]).flat_map(scenario).collect()
}
