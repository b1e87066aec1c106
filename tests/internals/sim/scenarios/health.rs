//! Scenarios of slow, hung and damaged disks: who leads, and who keeps its clients.

use std::time::Duration;

use tokio::time::sleep;

use crate::sim::machines::host::Crash;
use crate::sim::plan::Plan;
use crate::sim::scenarios::{MS, SECOND, SimCluster, run_scenario, run_scenario_in};

const ELECTS: &str = "slow disks elect a leader (crates/raft/src/election/campaigns.rs)";
const HANDS_OVER: &str =
    "a leader hands over to a healthier member (crates/raft/src/health/leader.rs)";
const KEEPS: &str = "a member keeps its role unless another is better (crates/raft/src/health/)";
const REPLACEABLE: &str =
    "a damaged member stays while the majority needs it (crates/raft/src/health/)";

fn with_patient_clients(seed: u64) -> Plan {
    Plan { call_timeout: 8 * SECOND, snapshot_count: 10_000, ..Plan::without_faults(seed) }
}

impl SimCluster {
    /// Puts a key twice a second for about `time`.
    pub(super) async fn write_for(&self, at: usize, time: Duration) {
        for _ in 0..2 * time.as_secs() {
            tokio::join!(biased; self.put(at, 1, 10), sleep(SECOND / 2));
        }
    }
}

/// Regression: each campaign was overtaken by the next while its votes were being flushed.
pub(crate) fn slow_disks_elect_a_leader(seed: u64) -> Vec<String> {
    let scenario = |(members, flush, crash)| {
        run_scenario_in(Plan { members, ..with_patient_clients(seed) }, async |cluster| {
            let first = cluster.settled_leader().await;
            let term = cluster.term();
            cluster.hosts.iter().for_each(|host| host.set_flush_time(flush));
            cluster.hosts[first].crash(crash).await;
            cluster.check_put((first + 1) % members, 2 * SECOND + 8 * flush, ELECTS).await;
            cluster.check_term(term + 2, ELECTS);
        })
    };
    let cases = [
        (3, 400 * MS, Crash::Kill),
        (3, 600 * MS, Crash::PowerLoss),
        (3, 1300 * MS, Crash::Kill),
        (3, 1300 * MS, Crash::PowerLoss),
        (5, 900 * MS, Crash::PowerLoss),
    ];
    cases.into_iter().flat_map(scenario).collect()
}

/// Regression: the two members with the highest ids had stalled, and passed leadership to each other.
pub(crate) fn two_stalled_members_of_five_do_not_lead(seed: u64) -> Vec<String> {
    run_scenario_in(Plan { members: 5, ..with_patient_clients(seed) }, async |cluster| {
        cluster.settled_leader().await;
        cluster.move_leader(4).await;
        cluster.settle().await;
        let term = cluster.term();
        cluster.hosts[3..].iter().for_each(|host| host.hang_state(true));
        cluster.write_for(0, 8 * SECOND).await;
        let leader = cluster.leader(0..5).await;
        cluster.check(leader < 3, HANDS_OVER, format!("m{leader} leads"));
        cluster.check_term(term + 1, HANDS_OVER);
        for at in 0..3 {
            cluster.check_put(at, 50 * MS, HANDS_OVER).await;
        }
    })
}

/// Regression: the leader gave up although all other disks were just as slow.
pub(crate) fn slow_cluster_keeps_leader_clients_and_leases(seed: u64) -> Vec<String> {
    let scenario = |flush| {
        run_scenario_in(with_patient_clients(seed), async |cluster| {
            let leader = cluster.settled_leader().await;
            let term = cluster.term();
            cluster.grant(leader).await;
            cluster.hosts.iter().for_each(|host| host.set_flush_time(flush));
            let writes = async {
                for at in (0..3).cycle() {
                    cluster.check_put(at, 4 * flush, KEEPS).await;
                }
            };
            let disconnects = async {
                while !(0..3).any(|at| cluster.health(at).is_out_of_service) {
                    sleep(100 * MS).await;
                }
            };
            tokio::select! {
                biased;
                () = cluster.renew_for((leader + seed as usize) % 3, 20 * SECOND) => {}
                () = disconnects => cluster.violated(KEEPS, "a member is out of service".to_owned()),
                () = writes => {}
            }
            cluster.check_term(term, KEEPS);
            cluster.check_expiry(leader, 15 * SECOND).await;
        })
    };
    [900 * MS, 1300 * MS].into_iter().flat_map(scenario).collect()
}

/// A leader with a slow disk hands over once. If it is preferred, it leads again only after its disk has recovered.
pub(crate) fn slow_leader_hands_over_once(seed: u64) -> Vec<String> {
    let scenario = |preferred_leader: Option<usize>| {
        run_scenario_in(Plan { preferred_leader, ..with_patient_clients(seed) }, async |cluster| {
            cluster.settled_leader().await;
            cluster.move_leader(0).await;
            let term = cluster.term();
            cluster.hosts[0].set_flush_time(100 * MS);
            cluster.write_for(1, 10 * SECOND).await;
            cluster.check(!cluster.hosts[0].leads(), HANDS_OVER, "m0 still leads");
            cluster.check_put(1, 20 * MS, HANDS_OVER).await;
            // An idle disk must not pass for a fast one.
            sleep(15 * SECOND).await;
            cluster.check_term(term + 1, HANDS_OVER);
            if preferred_leader.is_some() {
                cluster.hosts[0].set_flush_time(Duration::ZERO);
                cluster.wait_for("the preferred member leads", || cluster.hosts[0].leads()).await;
                cluster.check_term(term + 2, HANDS_OVER);
            }
        })
    };
    [None, Some(0)].into_iter().flat_map(scenario).collect()
}

/// A damaged leader hands over. It keeps voting until the others have a majority without it.
pub(crate) fn damaged_leader_hands_over(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        let damaged = cluster.settled_leader().await;
        let (intact, absent) = ((damaged + 1) % 3, (damaged + 2) % 3);
        let expect_replaceable = async |expected: bool| {
            sleep(4 * SECOND).await;
            let health = cluster.health(damaged);
            cluster.check(health.is_replaceable == expected, REPLACEABLE, format!("{health:?}"));
        };
        cluster.hosts[absent].crash(Crash::Kill).await;
        sleep(2 * SECOND).await;
        cluster.hosts[damaged].set_damaged(true);
        expect_replaceable(false).await;
        cluster.check(cluster.hosts[intact].leads(), HANDS_OVER, "the intact member follows");
        cluster.check_put(intact, 50 * MS, REPLACEABLE).await;
        cluster.hosts[absent].start().await;
        expect_replaceable(true).await;

        let term = cluster.term();
        cluster.hosts[absent].set_damaged(true);
        expect_replaceable(false).await;
        cluster.hosts[intact].set_damaged(true);
        expect_replaceable(false).await;
        cluster.check_term(term, KEEPS);
    })
}
