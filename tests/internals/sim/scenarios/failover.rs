//! Scenarios in which followers suspect that their leader has crashed, or start without one.

use futures_util::future::join_all;
use quorate::clock;
use tokio::time::sleep;

use crate::sim::machines::host::Crash;
use crate::sim::plan::Plan;
use crate::sim::scenarios::{MS, SECOND, run_scenario_in};

const AT_ONCE: &str = "a crashed leader is replaced at once (crates/raft/src/election/failover.rs)";
const MAJORITY: &str = "only a majority deposes a leader (crates/raft/src/election/failover.rs)";
const ONE_TIMEOUT: &str =
    "the rejoin check counts towards the election timeout (crates/raft/src/election/votes.rs)";

/// After a kill of the leader, a put through each other member succeeds within 250 ms, without a retry.
pub(crate) fn killed_leader_is_replaced_at_once(seed: u64) -> Vec<String> {
    let scenario = |members| {
        run_scenario_in(Plan { members, ..Plan::without_faults(seed) }, async |cluster| {
            for _ in 0..3 {
                let leader = cluster.settled_leader().await;
                cluster.hosts[leader].crash(Crash::Kill).await;
                let puts = cluster.others(leader).map(|at| cluster.timed_put(at));
                for took in join_all(puts).await {
                    let is_quick = took.is_some_and(|took| took <= 250 * MS);
                    cluster.check(is_quick, AT_ONCE, format!("{took:?} with {members} members"));
                }
                cluster.hosts[leader].start().await;
            }
        })
    };
    [3, 5].into_iter().flat_map(scenario).collect()
}

/// The first leader of a new cluster is lost for good, at each step of replicating its first entries.
pub(crate) fn first_leader_is_lost(seed: u64) -> Vec<String> {
    let scenario = |(members, uptime)| {
        let plan = Plan { members, distance: 40 * MS, ..Plan::without_faults(seed) };
        run_scenario_in(plan, async |cluster| {
            let leader = cluster.leader(0..members).await;
            sleep(uptime).await;
            cluster.hosts[leader].crash(Crash::Kill).await;
            let rule =
                "a conflict does not delete entry 0 (crates/raft/src/replication/appends.rs)";
            cluster.check_put((leader + 1) % members, 10 * SECOND, rule).await;
        })
    };
    let cases = (0..8).flat_map(|step| [3, 5].map(|members| (members, step * 20 * MS)));
    cases.flat_map(scenario).collect()
}

/// A firewall rejects the connections between the leader and one minority after the other.
pub(crate) fn false_suspicions_do_not_add_up(seed: u64) -> Vec<String> {
    let scenario = |members| {
        run_scenario_in(Plan { members, ..Plan::without_faults(seed) }, async |cluster| {
            let leader = cluster.settled_leader().await;
            let (term, net) = (cluster.term(), &cluster.world.net);
            let followers: Vec<usize> = cluster.others(leader).collect();
            for minority in followers.chunks(members / 2).cycle().take(6) {
                for &at in minority {
                    net.change(at, leader, |link| link.breaks_ppm = 1_000_000);
                    net.change(leader, at, |link| link.breaks_ppm = 1_000_000);
                    net.cut(at, leader);
                }
                sleep(300 * MS).await;
                net.heal();
                cluster.check_put(minority[0], SECOND, MAJORITY).await;
            }
            cluster.check_term(term, MAJORITY);
        })
    };
    [3, 5].into_iter().flat_map(scenario).collect()
}

/// The leader keeps sending heartbeats, but its port refuses connections, so followers cannot forward requests.
pub(crate) fn leader_with_a_closed_port_hands_over(seed: u64) -> Vec<String> {
    run_scenario_in(Plan::without_faults(seed), async |cluster| {
        let leader = cluster.settled_leader().await;
        cluster.world.net.process_ended(leader, true);
        sleep(20 * SECOND).await;
        let rule =
            "a leader that accepts no connections hands over (crates/raft/src/health/leader.rs)";
        cluster.check_put((leader + 1) % 3, SECOND, rule).await;
    })
}

/// Both followers see the leader crash. One lags, and the other has a restored disk and is still catching up.
pub(crate) fn restored_disk_prevents_a_fast_failover(seed: u64) -> Vec<String> {
    let plan = Plan { snapshot_count: 10_000, ..Plan::without_faults(seed) };
    run_scenario_in(plan, async |cluster| {
        let leader = cluster.settled_leader().await;
        let restored = (leader + 1 + seed as usize % 2) % 3;
        let net = &cluster.world.net;
        let throttle = |to| net.change(leader, to, |link| link.bytes_per_second = Some(10_000));
        let copy = cluster.hosts[restored].copy();
        throttle(3 - leader - restored);
        cluster.put(leader, 1, 50_000).await;
        throttle(restored);
        cluster.replace_disk(restored, async |at| cluster.hosts[at].restore(&copy)).await;
        sleep(500 * MS).await;
        let outages = cluster.check_keys_outlast(leader, Crash::Kill, 1).await;
        let advice = format!("Member m{leader} must return");
        let rule = "the notice names the member that must return (docs/troubleshooting.md)";
        cluster.check(outages.contains(&advice), rule, outages);
    })
}

/// Regression: after a power cut, the election timer began only once the rejoin check had waited for an absent member.
pub(crate) fn majority_elects_in_one_timeout_after_a_power_cut(seed: u64) -> Vec<String> {
    let scenario = |(crash, after_leader): (Crash, usize)| {
        run_scenario_in(Plan::without_faults(seed), async |cluster| {
            let leader = cluster.settled_leader().await;
            let absent = (leader + after_leader) % 3;
            join_all(cluster.hosts.iter().map(|host| host.crash(crash))).await;
            let began = clock::now();
            join_all(cluster.others(absent).map(|at| cluster.hosts[at].start())).await;
            cluster.put((absent + 1) % 3, 1, 10).await;
            let took = clock::now() - began;
            let limit = cluster.world.plan.election_timeout * 14 / 10;
            cluster.check(took <= limit, ONE_TIMEOUT, format!("{took:?} without m{absent}"));
        })
    };
    // The absent member is the leader or a follower. Its machine refuses connections, or is silent.
    let cases = [Crash::Kill, Crash::PowerLoss].map(|crash| [(crash, 0), (crash, 1)]);
    cases.into_iter().flatten().flat_map(scenario).collect()
}

/// A minority restarts beside a healthy leader. It is cut off from the leader or from a follower, so its rejoin check
/// takes an election timeout.
pub(crate) fn slow_restart_causes_no_election(seed: u64) -> Vec<String> {
    let scenario = |(members, restarted, is_cut_off): (usize, usize, bool)| {
        run_scenario_in(Plan { members, ..Plan::without_faults(seed) }, async |cluster| {
            let leader = cluster.settled_leader().await;
            let term = cluster.term();
            let followers: Vec<usize> = cluster.others(leader).collect();
            let (restarted, running) = followers.split_at(restarted);
            for &at in restarted {
                cluster.hosts[at].crash(Crash::Kill).await;
                cluster.block(at, if is_cut_off { leader } else { running[0] }, true);
            }
            join_all(restarted.iter().map(|at| cluster.hosts[*at].start())).await;
            sleep(3 * SECOND).await;
            cluster.world.net.heal();
            cluster.check_put(restarted[0], 3 * SECOND, MAJORITY).await;
            cluster.check_term(term, MAJORITY);
        })
    };
    let cases = [(3, 1, false), (3, 1, true), (5, 2, false), (5, 2, true)];
    cases.into_iter().flat_map(scenario).collect()
}
