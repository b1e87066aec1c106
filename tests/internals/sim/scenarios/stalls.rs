//! Scenarios in which members do not run for a moment, as on a starved host.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::sleep;

use crate::sim::machines::net::Link;
use crate::sim::plan::Plan;
use crate::sim::scenarios::{MS, SECOND, run_scenario, run_scenario_in};

const KEEPS_OFFICE: &str =
    "a member's own stall is not the silence of others (crates/raft/src/election/heartbeats.rs)";
const STEPS_ASIDE: &str = "a leader without a majority lets its followers elect another (crates/raft/src/election/heartbeats.rs)";

/// Regression: after a stall of 0.6 election timeouts, a leader paused its heartbeats instead of sending one.
pub(crate) fn short_stalls_cause_no_election(seed: u64) -> Vec<String> {
    let scenario = |election_timeout: Duration| {
        let plan = Plan {
            election_timeout,
            heartbeat_interval: election_timeout / 10,
            link: Link::near(),
            ..Plan::without_faults(seed)
        };
        run_scenario_in(plan, async |cluster| {
            let leader = cluster.settled_leader().await;
            let term = cluster.term();
            let stall = async |members: &[usize], time| {
                members.iter().for_each(|at| cluster.hosts[*at].pause(true));
                sleep(time).await;
                members.iter().for_each(|at| cluster.hosts[*at].pause(false));
                // An odd time, so that the stalls begin at different points between two heartbeats.
                sleep(2 * election_timeout + 7 * MS).await;
                cluster.check_term(term, KEEPS_OFFICE);
            };
            for percent in [65, 75].into_iter().chain([85; 15]) {
                stall(&[leader], election_timeout * percent / 100).await;
            }
            // If the whole host stalls, no member has been silent while another was listening.
            for timeouts in [1, 2, 5] {
                stall(&[0, 1, 2], election_timeout * timeouts).await;
            }
            cluster.check_put(leader, 100 * MS, KEEPS_OFFICE).await;
        })
    };
    [SECOND, 300 * MS].into_iter().flat_map(scenario).collect()
}

/// The leader's heartbeats arrive, but nothing reaches the leader.
pub(crate) fn leader_that_hears_nothing_is_replaced(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        let leader = cluster.settled_leader().await;
        for follower in cluster.others(leader) {
            cluster.world.net.change(follower, leader, |link| link.is_blocked = true);
        }
        let check = |at| cluster.check_put(at, 4 * SECOND, STEPS_ASIDE);
        join_all(cluster.others(leader).map(check)).await;
    })
}
