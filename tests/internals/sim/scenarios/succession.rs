//! Scenarios of who succeeds a leader.

use tokio::time::sleep;

use crate::sim::dialing::routes;
use crate::sim::machines::host::Crash;
use crate::sim::plan::Plan;
use crate::sim::scenarios::{MS, SECOND, SimCluster, run_scenario_in};

const BEST: &str = "the best voter succeeds the leader (crates/raft/src/election/voters.rs)";

#[derive(Debug, Clone, Copy)]
enum Departure {
    Stop,
    Crash(Crash),
    /// Each flush takes this many milliseconds.
    SlowDisk(u32),
}

impl SimCluster {
    /// Makes m1 the leader, lets it depart, and checks that `expected` leads afterwards.
    async fn check_successor(&self, departure: Departure, expected: usize) {
        self.move_leader(1).await;
        sleep(2 * SECOND).await;
        let term = self.term();
        match departure {
            Departure::Stop => self.hosts[1].stop().await,
            Departure::Crash(crash) => self.hosts[1].crash(crash).await,
            Departure::SlowDisk(flush_ms) => {
                self.hosts[1].set_flush_time(flush_ms * MS);
                self.write_for(0, 8 * SECOND).await;
            }
        }
        sleep(2 * SECOND).await;
        self.check(
            self.hosts[expected].leads(),
            BEST,
            format!("not m{expected} after {departure:?}"),
        );
        self.check_term(term + 1, BEST);
    }
}

/// Regression: ids decided, so the leadership could move to the one distant member and stay there.
pub(crate) fn near_member_succeeds(seed: u64) -> Vec<String> {
    let near = 2 * (seed as usize % 2);
    let scenario = |(departure, expected)| {
        run_scenario_in(
            Plan { snapshot_count: 10_000, ..Plan::without_faults(seed) },
            async |cluster| {
                for (from, to) in routes(3).filter(|(from, to)| [from, to].contains(&&(2 - near))) {
                    cluster.world.net.change(from, to, |link| {
                        (link.delay_min, link.delay_max) = (50 * MS, 50 * MS)
                    });
                }
                cluster.settled_leader().await;
                cluster.check_successor(departure, expected).await;
            },
        )
    };
    let cases = [
        (Departure::Stop, near),
        (Departure::Crash(Crash::Kill), near),
        (Departure::Crash(Crash::PowerLoss), near),
        (Departure::SlowDisk(400), near),
        // A majority without this disk is just as slow, so the leader stays.
        (Departure::SlowDisk(100), 1),
    ];
    cases.into_iter().flat_map(scenario).collect()
}

/// The preferred member takes over directly, although it has the lowest id.
pub(crate) fn preferred_member_succeeds(seed: u64) -> Vec<String> {
    let scenario = |departure| {
        let distance = 20 * MS * (seed as u32 % 2);
        run_scenario_in(
            Plan { preferred_leader: Some(0), distance, ..Plan::without_faults(seed) },
            async |cluster| {
                cluster.settled_leader().await;
                cluster.move_leader(0).await;
                sleep(2 * SECOND).await;
                cluster.check_successor(departure, 0).await;
            },
        )
    };
    let cases =
        [Departure::Stop, Departure::Crash(Crash::Kill), Departure::Crash(Crash::PowerLoss)];
    cases.into_iter().flat_map(scenario).collect()
}

/// Regression: the first candidate's disk had just become slow, and its late vote for itself deposed the new leader.
pub(crate) fn slow_candidate_deposes_no_leader(seed: u64) -> Vec<String> {
    run_scenario_in(Plan { members: 5, ..Plan::without_faults(seed) }, async |cluster| {
        let leader = cluster.settled_leader().await;
        let others: Vec<usize> = cluster.others(leader).collect();
        let term = cluster.term();
        cluster.hosts[others[3]].set_flush_time([300 * MS, 800 * MS][seed as usize % 2]);
        cluster.hosts[leader].crash(Crash::Kill).await;
        for _ in 0..30 {
            cluster.check_put(others[0], 250 * MS, BEST).await;
            sleep(100 * MS).await;
        }
        cluster.check_term(term + 1, BEST);
    })
}

/// Regression: a voter tested its disk before its turn to campaign, and its vote had to wait for that flush.
pub(crate) fn slow_voter_flushes_only_for_the_election(seed: u64) -> Vec<String> {
    run_scenario_in(Plan::without_faults(seed), async |cluster| {
        let leader = cluster.settled_leader().await;
        let others: Vec<usize> = cluster.others(leader).collect();
        let voter = others[0];
        let candidate = others[1];
        let flush = 400 * MS;
        cluster.hosts[voter].set_flush_time(flush);
        cluster.hosts[leader].crash(Crash::Kill).await;
        sleep(flush * 3 / 2).await;
        cluster.check(cluster.hosts[candidate].leads(), BEST, "no leader after one slow flush");
    })
}

/// A leader that stops passes over the preferred member, because that would take seconds to flush its last entry.
pub(crate) fn lagging_member_is_passed_over(seed: u64) -> Vec<String> {
    run_scenario_in(
        Plan { preferred_leader: Some(0), ..Plan::without_faults(seed) },
        async |cluster| {
            cluster.settled_leader().await;
            cluster.move_leader(0).await;
            sleep(2 * SECOND).await;
            cluster.move_leader(1).await;
            cluster.settle().await;
            cluster.hosts[0].stall(2 * SECOND);
            cluster.put(1, 1, 10).await;
            cluster.hosts[1].stop().await;
            cluster.check(cluster.hosts[2].leads(), BEST, "m2 has not taken over");
        },
    )
}

/// Regression: a leader whose disk hung did not stop, because it waited to flush its vote for the successor.
pub(crate) fn leader_with_a_hung_disk_stops(seed: u64) -> Vec<String> {
    run_scenario_in(Plan::without_faults(seed), async |cluster| {
        let leader = cluster.settled_leader().await;
        cluster.settle().await;
        // Longer than `Host::stop` allows a stop to take.
        cluster.hosts[leader].stall(30 * SECOND);
        cluster.hosts[leader].stop().await;
        cluster.check_put((leader + 1) % 3, 250 * MS, BEST).await;
    })
}
