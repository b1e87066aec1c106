//! Scenarios in which one member's data differs, at a moment that the scenario chooses.

use std::time::Duration;

use quorate::pb::etcdserverpb::PutRequest;
use quorate::raft::Problem;
use support::history::Op;
use tokio::time::{sleep, timeout};

use crate::sim::machines::host::Crash;
use crate::sim::plan::Plan;
use crate::sim::scenarios::{MS, SECOND, SimCluster, run_scenario_in};

const FOUND: &str =
    "the member that differs is taken out (crates/raft/src/replica/comparison/mod.rs)";
const ONLY_VOTES: &str = "a diverged member only votes (crates/raft/src/health/divergence.rs)";

const KEY: &str = "altered";
const VALUE: &str = "original value";

impl SimCluster {
    /// Changes a stored value of the member `at`. Its digest shows that only after [`SimCluster::copy_value`].
    async fn alter_value(&self, at: usize) {
        self.settled_leader().await;
        let put = PutRequest { key: KEY.into(), value: VALUE.into(), ..PutRequest::default() };
        self.call_until_ok(at, Op::Put(put)).await;
        self.hosts[at].stop().await;
        self.hosts[at].alter(VALUE.as_bytes());
        self.hosts[at].start().await;
        self.settled_leader().await;
    }

    /// Makes each member write a new revision with the value that it has stored.
    async fn copy_value(&self, at: usize) {
        let put = PutRequest { key: KEY.into(), ignore_value: true, ..PutRequest::default() };
        self.call_until_ok(at, Op::Put(put)).await;
    }

    fn has_diverged(&self, at: usize) -> bool {
        self.hosts[at].is_up() && self.health(at).has(Problem::Diverged)
    }

    /// Checks that `wrong` is taken out within `limit`, and no other member.
    async fn check_taken_out(&self, wrong: usize, limit: Duration) {
        let taken_out = async {
            while !self.has_diverged(wrong) {
                sleep(MS).await;
            }
        };
        let is_in_time = timeout(limit, taken_out).await.is_ok();
        self.check(is_in_time, FOUND, format!("m{wrong} is in service after {limit:?}"));
        for at in self.others(wrong) {
            self.check(!self.has_diverged(at), FOUND, format!("m{at} is taken out"));
        }
    }
}

/// Both followers crash just when the leader finds that it differs from them. It steps down nevertheless, and does not
/// campaign. Its vote then elects the first follower that returns, also after a restart.
pub(crate) fn diverged_leader_steps_down_alone(seed: u64) -> Vec<String> {
    run_scenario_in(Plan { distance: 5 * MS, ..Plan::without_faults(seed) }, async |cluster| {
        let wrong = seed as usize % 3;
        let real = (wrong + 1) % 3;
        cluster.alter_value(wrong).await;
        cluster.move_leader(wrong).await;
        cluster.settle().await;
        let term = cluster.term();
        cluster.copy_value(wrong).await;
        cluster.check_taken_out(wrong, 2 * SECOND).await;
        for at in cluster.others(wrong) {
            cluster.hosts[at].crash(Crash::Kill).await;
        }
        for restarts in [false, true] {
            if restarts {
                cluster.hosts[real].crash(Crash::Kill).await;
                cluster.hosts[wrong].crash(Crash::PowerLoss).await;
                cluster.hosts[wrong].start().await;
            }
            for _ in 0..100 {
                sleep(100 * MS).await;
                cluster.check(!cluster.hosts[wrong].leads(), ONLY_VOTES, "it leads");
            }
            if !restarts {
                cluster.check_term(term, ONLY_VOTES);
            }
            cluster.hosts[real].start().await;
            cluster.check_put(real, 10 * SECOND, ONLY_VOTES).await;
            cluster.check(cluster.hosts[real].leads(), ONLY_VOTES, "the real member follows");
            cluster.check_taken_out(wrong, Duration::ZERO).await;
        }
    })
}

/// A slow disk keeps a follower behind the writers, so it never has the digest that the leader asks for.
pub(crate) fn diverged_member_is_found_while_it_lags(seed: u64) -> Vec<String> {
    run_scenario_in(
        Plan { snapshot_count: 10_000, ..Plan::without_faults(seed) },
        async |cluster| {
            let leader = 0;
            let wrong = 1;
            cluster.alter_value(wrong).await;
            cluster.move_leader(leader).await;
            cluster.hosts[wrong].set_flush_time(300 * MS);
            let writes = async {
                loop {
                    tokio::join!(biased; cluster.put(leader, 1, 10), sleep(10 * MS));
                }
            };
            let diverges = async {
                sleep(2 * SECOND).await;
                cluster.check(!cluster.has_diverged(wrong), FOUND, "a lag has taken it out");
                cluster.copy_value(leader).await;
                cluster.check_taken_out(wrong, 2 * SECOND).await;
            };
            tokio::select! {
                biased;
                () = diverges => {}
                () = writes => {}
            }
            cluster.check_put(leader, 50 * MS, FOUND).await;
        },
    )
}
