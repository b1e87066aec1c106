//! Scenarios in which one backup is restored several times, or a restore is interrupted.

use std::ops::Range;

use fastrand::Rng;
use futures_util::future::join_all;
use quorate::raft::{BaseSnapshot, Restore};
use tokio::time::sleep;

use super::takeover::EtcdData;
use super::{MS, SECOND, SimCluster, run_scenario, run_scenario_in};
use crate::sim::machines::host::{Crash, SUPERSEDED};
use crate::sim::plan::Plan;

const RULE: &str =
    "there is one cluster, with the restored data (crates/raft/src/membership/restore.rs)";

/// A backup of `keys` keys, whose names begin at `k2`.
fn backup(keys: i64, bump_revision: u64) -> EtcdData {
    let restore = Some(Restore { digest: 1 + bump_revision, bump_revision });
    EtcdData {
        initial_data: BaseSnapshot { term: 2, index: 10, id: 0, restore, moment: None },
        keys,
    }
}

/// Three or five members.
fn plan(seed: u64) -> Plan {
    Plan { members: if seed % 4 < 2 { 3 } else { 5 }, ..Plan::without_faults(seed) }
}

impl SimCluster {
    /// Stops all members, and restores `data` on those in `members`.
    async fn restore_on(&self, members: Range<usize>, data: EtcdData) {
        for host in &*self.hosts {
            host.crash(Crash::Kill).await;
        }
        for host in &self.hosts[members] {
            host.wipe_disk();
            host.put_etcd_data(data);
        }
        self.world.checks.start_new_incarnation();
    }

    async fn start_all(&self, members: Range<usize>) {
        join_all(self.hosts[members].iter().map(|host| host.start())).await;
    }

    /// Restores ten keys on all members, and adds one.
    async fn restore_and_write(&self) {
        self.settled_leader().await;
        self.restore_on(0..self.hosts.len(), backup(10, 0)).await;
        self.start_all(0..self.hosts.len()).await;
        self.put(0, 1, 10).await;
        self.check_serve(0..self.hosts.len(), 11).await;
    }

    async fn check_serve(&self, members: Range<usize>, count: i64) {
        sleep(10 * SECOND).await;
        for at in members {
            let keys = self.keys(at, false).await;
            self.check(keys == Some(count), RULE, format!("m{at} has {keys:?} keys of {count}"));
        }
    }

    fn is_kept_out(&self, at: usize) -> bool {
        self.hosts[at].with(|member, _| member.node().peers().exclusion()).flatten().is_some()
    }
}

/// A backup is restored again, but not on the last machine. That one runs all the time, or returns later. Of five
/// members, the fourth starts late.
pub(super) fn second_restore_keeps_out_the_first(seed: u64) -> Vec<String> {
    run_scenario_in(plan(seed), async |cluster| {
        cluster.restore_and_write().await;
        let forgotten = cluster.hosts.len() - 1;
        // A graceful stop leaves no entries to replay, which the checks would compare with the new cluster's.
        cluster.hosts[forgotten].stop().await;
        cluster.restore_on(0..forgotten, backup(10, 0)).await;
        if seed.is_multiple_of(2) {
            cluster.hosts[forgotten].start().await;
        }
        let majority = 0..cluster.hosts.len() / 2 + 1;
        cluster.start_all(majority.clone()).await;
        cluster.check_serve(majority, 10).await;
        cluster.hosts[forgotten].start().await;
        cluster.start_all(0..forgotten).await;
        cluster.check_serve(0..forgotten, 10).await;
        let kept_out: Vec<usize> = (0..=forgotten).filter(|at| cluster.is_kept_out(*at)).collect();
        cluster.check(kept_out == [forgotten], RULE, format!("{kept_out:?} are kept out"));
        cluster.replace_disk(forgotten, async |at| cluster.hosts[at].wipe_disk()).await;
        cluster.check_serve(0..cluster.hosts.len(), 10).await;
    })
}

/// A backup is restored again on one member only. The others continue with their data.
pub(super) fn restore_of_a_minority_is_refused(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        cluster.restore_and_write().await;
        cluster.restore_on(0..1, backup(10, 0)).await;
        cluster.hosts[0].allow_error(&["already running with other data"]);
        let last = async {
            sleep((seed % 20) as u32 * SECOND).await;
            cluster.hosts[2].start().await;
        };
        tokio::join!(cluster.start_all(0..2), last);
        cluster.check(cluster.hosts[0].is_lost(), RULE, "m0 has started");
        cluster.check_serve(1..3, 11).await;
    })
}

/// One member never started after the first restore, and takes part in the second, which skips more revisions. The
/// number of keys shows which of the two has won.
pub(super) fn unstarted_restore_gives_way(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        cluster.settled_leader().await;
        cluster.restore_on(0..3, backup(10, 100)).await;
        cluster.start_all(0..2).await;
        cluster.check_serve(0..2, 10).await;
        cluster.restore_on(0..2, backup(20, 200)).await;
        cluster.start_all(0..3).await;
        cluster.check_serve(0..3, 20).await;
    })
}

/// The members of one restore are killed while they decide, import or vote, and return at random times.
pub(super) fn restore_survives_crashes(seed: u64) -> Vec<String> {
    run_scenario_in(plan(seed), async |cluster| {
        let all = 0..cluster.hosts.len();
        cluster.settled_leader().await;
        cluster.restore_on(all.clone(), backup(10, 0)).await;
        let mut rng = Rng::with_seed(seed);
        let starts = cluster.hosts.iter().map(|host| {
            // A member listens for two seconds, and an import takes three.
            let uptime = (rng.choice([0, 2000, 3500, 5000, 5000]).unwrap() + rng.u32(1..400)) * MS;
            let downtime = rng.choice([0, 100, 2000, 15_000]).unwrap() * MS;
            async move {
                host.allow_error(SUPERSEDED);
                tokio::join!(host.start(), async {
                    sleep(uptime).await;
                    host.interrupt().await;
                });
                sleep(downtime).await;
                host.start().await;
            }
        });
        join_all(starts).await;
        sleep(10 * SECOND).await;
        // Do what the server does: a member that is kept out restarts, and a superseded one sets its files aside.
        for (at, host) in cluster.hosts.iter().enumerate() {
            if cluster.is_kept_out(at) {
                cluster.replace_disk(at, async |_| ()).await;
            }
            if !host.is_up() {
                cluster.replace_disk(at, async |_| host.wipe_disk()).await;
            }
        }
        cluster.check_serve(all, 10).await;
    })
}
