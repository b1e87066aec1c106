//! Scenarios in which heartbeats pass between members, while entries are lost or the links are slow.

use std::time::Duration;

use futures_util::future::{join, join_all};
use quorate::raft::Problem;
use tokio::time::{sleep, timeout};

use crate::sim::dialing::routes;
use crate::sim::machines::host::Crash;
use crate::sim::plan::Plan;
use crate::sim::scenarios::{MS, SECOND, SimCluster, run_scenario, run_scenario_in};

const COMMITS: &str =
    "a leader that cannot commit hands over, or says so (crates/raft/src/health/probes.rs)";
const STAYS: &str = "a leader whose entries arrive is not cut off (docs/metrics.md)";
const RETURNS: &str = "a preferred member leads only if it can commit (docs/configuration.md)";

const MTU: usize = 1400;
const LARGE: usize = 3000;

impl SimCluster {
    fn drop_large_packets(&self, is_chosen: impl Fn(usize) -> bool) {
        for (from, to) in routes(self.hosts.len()).filter(|(from, _)| is_chosen(*from)) {
            self.world.net.change(from, to, |link| link.frame_bytes_max = Some(MTU));
        }
    }

    /// Sets the `round_trip` between each chosen member and all others.
    fn congest(&self, round_trip: Duration, is_chosen: impl Fn(usize) -> bool) {
        let is_affected = |(from, to): &(usize, usize)| is_chosen(*from) || is_chosen(*to);
        for (from, to) in routes(self.hosts.len()).filter(is_affected) {
            self.world.net.change(from, to, |link| {
                link.delay_min = round_trip * 49 / 100;
                link.delay_max = round_trip * 51 / 100;
            });
        }
    }

    /// In how many of `checks` a running member is cut off. There are ten checks a second.
    async fn count_cut_off(&self, checks: usize) -> usize {
        let mut count = 0;
        for _ in 0..checks {
            let mut running = (0..self.hosts.len()).filter(|at| self.hosts[*at].is_up());
            count += usize::from(running.any(|at| self.health(at).has(Problem::CutOff)));
            sleep(100 * MS).await;
        }
        count
    }
}

/// Regression: a leader whose large packets were dropped stayed in office, because its probes passed.
pub(crate) fn leader_that_cannot_send_entries_hands_over(seed: u64) -> Vec<String> {
    let scenario = |(members, bytes): (usize, usize)| {
        run_scenario_in(Plan { members, ..Plan::without_faults(seed) }, async |cluster| {
            let leader = cluster.settled_leader().await;
            cluster.drop_large_packets(|from| from == leader);
            let puts = join_all(cluster.others(leader).map(|at| cluster.put(at, 3, bytes)));
            let is_done = timeout(10 * SECOND, puts).await.is_ok();
            cluster.check(is_done, COMMITS, format!("no put of {bytes} bytes within 10 s"));
            let term = cluster.term();
            cluster.put((leader + 1) % members, 20, bytes).await;
            sleep(10 * SECOND).await;
            cluster.check_term(term, STAYS);
        })
    };
    [(3, LARGE), (3, 1 << 20), (5, LARGE)].into_iter().flat_map(scenario).collect()
}

/// Regression: a leader stayed in office if large packets did not get to it, because it had no entry to commit, and its
/// followers were cut off only in turns.
pub(crate) fn leader_that_cannot_receive_writes_hands_over(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        cluster.settled_leader().await;
        // A follower that can turn to a second URL at once is not cut off.
        cluster.world.net.fail_first_network();
        sleep(10 * SECOND).await;
        let leader = cluster.settled_leader().await;
        for (from, to) in routes(3).filter(|(from, to)| *from == leader || *to == leader) {
            cluster.world.net.change(from, to, |link| link.frame_bytes_max = Some(MTU));
        }
        let mut is_done = false;
        for follower in cluster.others(leader).collect::<Vec<_>>().repeat(2) {
            is_done = timeout(7 * SECOND, cluster.put(follower, 1, LARGE)).await.is_ok();
        }
        cluster.check(is_done, COMMITS, "no put through either follower succeeds");
    })
}

/// Either no link passes large packets, or the only follower that runs cannot be elected. The leader reports that, and
/// recovers with the network.
pub(crate) fn leader_without_a_better_successor_says_so(seed: u64) -> Vec<String> {
    let scenario = |is_follower_down: bool| {
        run_scenario(seed, async |cluster| {
            let leader = cluster.settled_leader().await;
            if is_follower_down {
                cluster.hosts[(leader + 1) % 3].crash(Crash::Kill).await;
            }
            cluster.drop_large_packets(|_| true);
            let running = || (0..3).filter(|at| cluster.hosts[*at].is_up());
            let puts = join_all(running().map(|at| cluster.put(at, 1, LARGE)));
            let (_, count) = join(timeout(60 * SECOND, puts), cluster.count_cut_off(600)).await;
            cluster.check(count > 300, COMMITS, format!("reported in {count} of 600 checks"));
            cluster.world.net.heal();
            join_all(running().map(|at| cluster.check_put(at, 10 * SECOND, COMMITS))).await;
            sleep(6 * SECOND).await;
            cluster.check(cluster.count_cut_off(10).await == 0, STAYS, "the problem stays");
        })
    };
    [false, true].into_iter().flat_map(scenario).collect()
}

/// Entries wait for the disks of both followers for 10 s.
pub(crate) fn slow_entries_cut_no_leader_off(seed: u64) -> Vec<String> {
    let scenario = |bytes: usize| {
        run_scenario(seed, async |cluster| {
            let leader = cluster.settled_leader().await;
            let term = cluster.term();
            cluster.others(leader).for_each(|follower| cluster.hosts[follower].stall(10 * SECOND));
            let put = timeout(SECOND, cluster.put(leader, 1, bytes));
            let (_, count) = join(put, cluster.count_cut_off(150)).await;
            cluster.check(count == 0, STAYS, format!("cut off in {count} checks"));
            cluster.check_put(leader, SECOND, STAYS).await;
            cluster.check_term(term, STAYS);
        })
    };
    [10, 1 << 20].into_iter().flat_map(scenario).collect()
}

/// Regression: behind a congested link, a leader refused all writes, while its heartbeats prevented an election.
pub(crate) fn leader_behind_a_slow_link_hands_over(seed: u64) -> Vec<String> {
    let scenario = |(members, election_ms, percent): (usize, u32, u32)| {
        let election_timeout = election_ms * MS;
        let round_trip = election_timeout * percent / 100;
        let plan = Plan {
            members,
            election_timeout,
            heartbeat_interval: election_timeout / 10,
            ..Plan::without_faults(seed)
        };
        run_scenario_in(plan, async |cluster| {
            let leader = cluster.settled_leader().await;
            let check_handover = async |limit| {
                cluster.congest(round_trip, |at| at == leader);
                sleep(limit).await;
                let what = format!("m{leader} of {members} still leads at {round_trip:?}");
                cluster.check(!cluster.hosts[leader].leads(), COMMITS, what);
                cluster.check_put((leader + 1) % members, 100 * MS, COMMITS).await;
            };
            check_handover(8 * SECOND).await;
            if (members, round_trip) == (3, 650 * MS) {
                cluster.congest(Duration::ZERO, |_| true);
                sleep(8 * SECOND).await;
                cluster.move_leader(leader).await;
                cluster.settle().await;
                // For a second handover, a successor must qualify throughout the back-off.
                check_handover(18 * SECOND).await;
            }
        })
    };
    let cases =
        [(3, 1000, 58), (3, 1000, 65), (3, 1000, 75), (3, 1000, 85), (5, 1000, 65), (3, 300, 65)];
    cases.into_iter().flat_map(scenario).collect()
}

/// All links are congested, so no successor is better. The leader serves while it can, and otherwise says so.
pub(crate) fn slow_links_do_not_pass_leadership_around(seed: u64) -> Vec<String> {
    let scenario = |members: usize| {
        let plan = Plan { members, call_timeout: 8 * SECOND, ..Plan::without_faults(seed) };
        run_scenario_in(plan, async |cluster| {
            let leader = cluster.settled_leader().await;
            let term = cluster.term();
            cluster.congest(450 * MS, |_| true);
            let count = cluster.count_cut_off(300).await;
            cluster.check(count == 0, STAYS, format!("cut off in {count} checks"));
            cluster.check_put(leader, 5 * SECOND, STAYS).await;
            cluster.check_term(term, STAYS);

            cluster.congest(650 * MS, |_| true);
            let count = cluster.count_cut_off(400).await;
            cluster.check(count > 200, COMMITS, format!("reported in {count} of 400 checks"));
            // Followers measure their distances less often than the leader, so it may have handed over once.
            cluster.check_term(term + 1, STAYS);
            cluster.congest(Duration::ZERO, |_| true);
            cluster.check_put(leader, 3 * SECOND, COMMITS).await;
            sleep(SECOND).await;
            cluster.check(cluster.count_cut_off(10).await == 0, STAYS, "the problem stays");
        })
    };
    [2, 3].into_iter().flat_map(scenario).collect()
}

/// Regression: a preferred leader that could not commit looked healthy as a follower, and returned for ever longer
/// outages.
pub(crate) fn preferred_leader_that_cannot_commit_stays_away(seed: u64) -> Vec<String> {
    // Without a round trip, large packets are dropped. At the longer one, an election may precede the handover.
    let scenario = |round_trip: Option<Duration>| {
        let plan = Plan { preferred_leader: Some(0), ..Plan::without_faults(seed) };
        run_scenario_in(plan, async |cluster| {
            cluster.settled_leader().await;
            cluster.move_leader(0).await;
            cluster.settle().await;
            match round_trip {
                Some(round_trip) => cluster.congest(round_trip, |at| at == 0),
                None => cluster.drop_large_packets(|from| from == 0),
            }
            sleep(2 * SECOND).await;
            let is_done = timeout(10 * SECOND, cluster.put(1, 1, LARGE)).await.is_ok();
            cluster.check(is_done, COMMITS, "no put within 10 s");
            let term = cluster.term();
            sleep(40 * SECOND).await;
            cluster.check_term(term, RETURNS);
            if round_trip.is_none() {
                // Nor does the preference make it the successor.
                let leader = cluster.leader(1..3).await;
                cluster.hosts[leader].stop().await;
                cluster.check(!cluster.hosts[0].leads(), RETURNS, "m0 has taken over");
            }
        })
    };
    [None, Some(650 * MS), Some(900 * MS)].into_iter().flat_map(scenario).collect()
}
