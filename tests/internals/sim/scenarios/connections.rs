//! Scenarios in which members cannot open new connections.

use std::sync::Arc;

use futures_util::future::join_all;
use quorate::api::zookeeper::service::{ConnectionStatus, ZooKeeperService};
use quorate::clock;
use quorate::member::Member;
use quorate::raft::Problem;
use tokio::time::sleep;

use super::liveness::open_session;
use crate::sim::dialing::{ELECTS, REPORTS, routes};
use crate::sim::machines::host::{Crash, member_id};
use crate::sim::machines::net::Dialing;
use crate::sim::plan::Plan;
use crate::sim::scenarios::{MS, SECOND, SimCluster, run_scenario, run_scenario_in};

const HANDS_OVER: &str = "a leader hands over only to a member that reaches a majority (crates/raft/src/health/leader.rs)";
const LETS_GO: &str = "a client is disconnected before its session expires (docs/guarantees.md)";

fn failure_of(seed: u64) -> Dialing {
    if seed.is_multiple_of(2) { Dialing::Hangs } else { Dialing::Fails }
}

impl SimCluster {
    fn break_dialing(&self) {
        for (from, to) in routes(self.hosts.len()) {
            self.world.net.change(from, to, |link| link.dialing = failure_of(self.world.plan.seed));
        }
    }

    /// Renews a ZooKeeper session of 4 s through the member `at`, and injects `fault` just before the next renewal. The
    /// member must close the connection while the client still has time to move to the member `witness`.
    async fn check_client_is_let_go(&self, at: usize, witness: usize, fault: impl FnOnce()) {
        let opened = self.hosts[at].call(|member, client| open_session(member, client, 4000)).await;
        let (session, connection) = opened.expect("the cluster is healthy");
        sleep(1300 * MS).await;
        fault();
        let exists = |member: &Arc<Member>, _: &_| {
            member.reads.blocking_state().zookeeper().session(session).is_some()
        };
        let end = clock::now() + 10 * SECOND;
        while connection.events().status() == ConnectionStatus::Open && clock::now() < end {
            self.hosts[at].with(|member, _| {
                ZooKeeperService::of(member).renew_session(session, clock::now())
            });
            sleep(100 * MS).await;
        }
        sleep(400 * MS).await;
        let is_in_time = clock::now() < end && self.hosts[witness].with(exists) == Some(true);
        self.check(is_in_time, LETS_GO, format!("{:?}", connection.events().status()));
    }
}

/// Regression: a new leader had to dial its followers, so a failed name server prevented every change of leader.
pub(crate) fn leader_changes_without_dialing(seed: u64) -> Vec<String> {
    let scenario = |(members, fault): (usize, &str)| {
        run_scenario_in(Plan { members, ..Plan::without_faults(seed) }, async |cluster| {
            let leader = cluster.settled_leader().await;
            let host = &cluster.hosts[leader];
            cluster.break_dialing();
            let limit = match fault {
                "stop" => {
                    host.stop().await;
                    100 * MS
                }
                "kill" => {
                    host.crash(Crash::Kill).await;
                    if failure_of(seed) == Dialing::Fails { 250 * MS } else { 1500 * MS }
                }
                "pause" => {
                    host.pause(true);
                    1500 * MS
                }
                _ => {
                    host.set_flush_time(100 * MS);
                    cluster.write_for(leader, 8 * SECOND).await;
                    50 * MS
                }
            };
            join_all(cluster.others(leader).map(|at| cluster.check_put(at, limit, ELECTS))).await;
            host.pause(false);
        })
    };
    let cases = [(3, "stop"), (3, "kill"), (3, "pause"), (3, "slow disk"), (5, "kill")];
    cases.into_iter().flat_map(scenario).collect()
}

/// Regression: a follower that could not dial its leader served nothing, but kept its clients until their sessions had
/// expired.
pub(crate) fn follower_that_is_cut_off_says_so(seed: u64) -> Vec<String> {
    let scenario = |problem: Problem| {
        run_scenario(seed, async |cluster| {
            let leader = cluster.settled_leader().await;
            let follower = (leader + 1) % 3;
            let term = cluster.term();
            let (from, to) =
                if problem == Problem::CutOff { (follower, leader) } else { (leader, follower) };
            cluster.break_dialing();
            let fault = || cluster.world.net.reset_dialed(from, to, |_| true);
            cluster.check_client_is_let_go(follower, leader, fault).await;
            sleep(2500 * MS).await;
            let health = cluster.health(follower);
            cluster.check(
                health.has(problem) && health.is_out_of_service,
                REPORTS,
                format!("{health:?}"),
            );
            cluster.world.net.heal();
            sleep(2 * SECOND).await;
            cluster.check(
                cluster.health(follower).problem().is_none(),
                REPORTS,
                "the problem stays",
            );
            cluster.check_put(follower, 50 * MS, REPORTS).await;
            cluster.check_term(term, REPORTS);
        })
    };
    [Problem::CutOff, Problem::NoLeader].into_iter().flat_map(scenario).collect()
}

/// A leader and one follower are separated from three others. Its heartbeats must not keep that follower in service.
pub(crate) fn follower_of_a_minority_says_so(seed: u64) -> Vec<String> {
    run_scenario_in(Plan { members: 5, ..Plan::without_faults(seed) }, async |cluster| {
        let leader = cluster.settled_leader().await;
        let at = |offset: usize| (leader + offset) % 5;
        let fault = || {
            for (one, other) in routes(5).filter(|(one, other)| *one < 2 && *other >= 2) {
                cluster.block(at(one), at(other), true);
            }
        };
        cluster.check_client_is_let_go(at(1), at(2), fault).await;
        sleep(3 * SECOND).await;
        for _ in 0..10 {
            cluster.check(cluster.health(at(1)).is_out_of_service, REPORTS, "it is in service");
            sleep(SECOND / 2).await;
        }
    })
}

/// Heartbeats still pass, but the connections for entries or those for requests are lost. If that affects both
/// followers, the leader hands over. A single follower goes out of service.
pub(crate) fn only_heartbeats_pass(seed: u64) -> Vec<String> {
    const BULK_BYTES: usize = 100_000;
    let scenario = |(affected, loses_entries): (usize, bool)| {
        run_scenario(seed, async |cluster| {
            let leader = cluster.settled_leader().await;
            // Leave each link one connection, and tell them apart by their traffic.
            cluster.world.net.fail_first_network();
            sleep(5 * SECOND).await;
            cluster.move_leader(leader).await;
            join_all(cluster.others(leader).map(|at| cluster.put(at, 1, BULK_BYTES))).await;
            cluster.settle().await;
            cluster.break_dialing();
            let followers: Vec<usize> = cluster.others(leader).take(affected).collect();
            for &other in &followers {
                let (from, to) = if loses_entries { (leader, other) } else { (other, leader) };
                cluster.world.net.reset_dialed(from, to, |bytes| bytes >= BULK_BYTES);
            }
            if let [follower] = followers[..] {
                sleep(4 * SECOND).await;
                let health = cluster.health(follower);
                cluster.check(health.has(Problem::CutOff), REPORTS, format!("{health:?}"));
            } else {
                join_all((0..3).map(|at| cluster.check_put(at, 8 * SECOND, ELECTS))).await;
            }
        })
    };
    [(1, false), (1, true), (2, false), (2, true)].into_iter().flat_map(scenario).collect()
}

/// Neither an operator nor a slow disk moves the leadership to a member that cannot dial.
pub(crate) fn no_handover_to_a_member_without_connections(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        let leader = cluster.settled_leader().await;
        let isolated = cluster.others(leader).max().expect("there are two");
        let term = cluster.term();
        cluster.break_dialing();
        cluster
            .others(isolated)
            .for_each(|to| cluster.world.net.reset_dialed(isolated, to, |_| true));
        sleep(3 * SECOND).await;
        let id = member_id(isolated);
        cluster.hosts[leader]
            .call(|member, _| async move { member.cluster.move_leader(id).await })
            .await;
        cluster.check_term(term, HANDS_OVER);
        cluster.hosts[leader].set_flush_time(100 * MS);
        cluster.write_for(leader, 8 * SECOND).await;
        cluster.check_put(3 - leader - isolated, 50 * MS, HANDS_OVER).await;
        cluster.check_term(term + 1, HANDS_OVER);
    })
}
