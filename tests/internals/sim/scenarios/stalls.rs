//! Scenarios in which members do not run for a moment, as on a starved host.

use std::time::Duration;

use futures_util::future::{join, join_all};
use tokio::time::sleep;

use crate::sim::machines::net::Link;
use crate::sim::plan::Plan;
use crate::sim::scenarios::{MS, SECOND, run_scenario, run_scenario_in};

const KEEPS_OFFICE: &str =
    "a member's own stall is not the silence of others (crates/raft/src/election/heartbeats.rs)";
const BLAMES_NO_DISK: &str =
    "a member's own stall is not a hung disk (crates/raft/src/log/flush_times.rs)";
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

/// Regression: if the host stalled during a flush, members reported a hung log and disconnected their clients.
pub(crate) fn stall_during_a_flush_blames_no_disk(seed: u64) -> Vec<String> {
    let scenario = |offsets: &[usize]| {
        run_scenario(seed, async |cluster| {
            let leader = cluster.settled_leader().await;
            let term = cluster.term();
            // These flushes end 0.4 s after the stall, so the first checks find them in progress.
            offsets.iter().for_each(|offset| cluster.hosts[(leader + offset) % 3].stall(4450 * MS));
            let stall = async {
                sleep(50 * MS).await;
                cluster.hosts.iter().for_each(|host| host.pause(true));
                sleep(4 * SECOND).await;
                cluster.hosts.iter().for_each(|host| host.pause(false));
                for _ in 0..20 {
                    sleep(100 * MS).await;
                    let problem = (0..3).find_map(|at| cluster.health(at).problem());
                    cluster.check(problem.is_none(), BLAMES_NO_DISK, format!("{problem:?}"));
                }
            };
            join(cluster.put(leader, 1, 10), stall).await;
            let has_warned = cluster.world.log.text().contains("check its disk");
            cluster.check(!has_warned, BLAMES_NO_DISK, "a member has logged a warning");
            cluster.check_term(term, BLAMES_NO_DISK);
        })
    };
    [&[0][..], &[1, 2], &[0, 1, 2]].into_iter().flat_map(scenario).collect()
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
