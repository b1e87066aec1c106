//! Scenarios in which a disk does not match the cluster: lost, restored from an old copy, or written by another
//! release.

use std::time::Duration;

use quorate::clock;
use quorate::level::{FLOOR, LATEST, Level};
use quorate::pb::etcdserverpb::RangeRequest;
use support::history::{Op, Outcome, Reply};
use support::workload::ClusterClient;
use tokio::time::sleep;

use crate::sim::machines::host::{Crash, DAMAGED, EMPTY, TOO_OLD, member_id};
use crate::sim::plan::Plan;
use crate::sim::run::{check_convergence, connection};
use crate::sim::scenarios::{SimCluster, run_scenario, run_scenario_in};

impl SimCluster {
    /// The number of keys in a serializable or linearizable read at the member `at`; `None` without a response.
    pub(crate) async fn keys(&self, at: usize, serializable: bool) -> Option<i64> {
        let range_end = "l".into();
        let all =
            RangeRequest { key: "k".into(), range_end, serializable, ..RangeRequest::default() };
        match connection(&self.world, &self.hosts, at).call(Op::Range(all)).await {
            Outcome::Ok(Reply::Range(answer)) => Some(answer.count),
            _ => None,
        }
    }

    /// Whether the cluster has reached the latest feature level, according to any member.
    fn has_risen(&self) -> bool {
        let level = |at: usize| {
            self.hosts[at].with(|member, _| member.reads.blocking_state().cluster_version().level)
        };
        (0..3).any(|at| level(at).is_some_and(|level| level == LATEST))
    }

    pub(crate) async fn wait_for(&self, what: &str, condition: impl Fn() -> bool) {
        for _ in 0..6000 {
            if condition() {
                return;
            }
            sleep(Duration::from_millis(20)).await;
        }
        self.violated("scenarios go on", format!("not within two minutes: {what}"));
    }

    /// Crashes the `leader`, and drops what it has sent. Reads must find `count` keys or fail until it is back.
    /// Returns what the others have said about their leader meanwhile.
    pub(super) async fn check_keys_outlast(
        &self,
        leader: usize,
        crash: Crash,
        count: i64,
    ) -> String {
        let rule = "acknowledged writes stay (crates/raft/src/recovery/rejoin.rs)";
        self.hosts[leader].crash(crash).await;
        self.others(leader).for_each(|at| self.world.net.cut(leader, at));
        for at in self.others(leader) {
            if let Some(keys) = self.keys(at, false).await {
                self.check(keys == count, rule, format!("{keys} keys of {count}"));
            }
        }
        let mut outages = String::new();
        for at in self.others(leader) {
            let outage = self.hosts[at].call(|member, _| async move {
                Ok(member.node().membership.outage().await.to_string())
            });
            outages.extend(outage.await);
        }
        self.world.net.heal();
        self.hosts[leader].start().await;
        self.settled_leader().await;
        let keys = self.keys(leader, false).await;
        self.check(keys == Some(count), rule, format!("{keys:?} keys of {count}"));
        outages
    }

    pub(crate) async fn replace_disk(&self, at: usize, replace: impl AsyncFnOnce(usize)) {
        self.hosts[at].crash(Crash::Kill).await;
        replace(at).await;
        self.hosts[at].start().await;
    }
}

/// Two members lose their disks while the third is unreachable. The two then bootstrap a new cluster. Neither the third
/// member nor the new cluster may lose its data.
pub(crate) fn two_disks_are_lost_beside_a_silent_member(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        let third = (cluster.leader(0..3).await + cluster.world.plan.seed as usize) % 3;
        let others = [(third + 1) % 3, (third + 2) % 3];
        cluster.put(third, 40, 100).await;
        sleep(Duration::from_secs(1)).await;
        cluster.hosts[third].pause(true);
        for at in others {
            cluster.hosts[at].crash(Crash::Kill).await;
            cluster.hosts[at].wipe_disk();
        }
        cluster.world.checks.start_new_incarnation();
        tokio::join!(cluster.hosts[others[0]].start(), cluster.hosts[others[1]].start());
        cluster.put(others[0], 10, 100).await;
        cluster.hosts[third].pause(false);
        sleep(Duration::from_secs(20)).await;
        cluster.put(others[1], 12, 100).await;
        let kept = cluster.keys(third, true).await;
        let one = cluster.keys(others[0], false).await;
        let other = cluster.keys(others[1], false).await;
        if (kept, one, other) != (Some(40), Some(12), Some(12)) {
            let text = format!("{kept:?}, {one:?} and {other:?} keys of 40, 12 and 12");
            cluster.violated(
                "two incarnations of a cluster do not mix (crates/raft/src/peers/version.rs)",
                text,
            );
        }
        if !cluster.world.log.text().contains("another incarnation of this cluster") {
            cluster.violated(
                "two incarnations of a cluster do not mix (crates/raft/src/peers/version.rs)",
                "not logged".into(),
            );
        }
        // Follow the procedure that the members' error message recommends.
        cluster.replace_disk(third, async |at| cluster.hosts[at].wipe_disk()).await;
        if cluster.hosts[third].is_lost() {
            let text = format!("m{third} is refused as a member that lost its data");
            let rule = "a member joins the side that its operator chose \
                (crates/raft/src/membership/empty_disk.rs)";
            cluster.violated(rule, text);
        }
    })
}

/// A member restarts with an older copy of its disk while another member lags, and then the leader fails.
pub(crate) fn a_restored_disk_beside_a_member_that_lags(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        let leader = cluster.leader(0..3).await;
        let restored = (leader + 1) % 3;
        let lagging = (leader + 2) % 3;
        cluster.put(leader, 5, 100).await;
        check_convergence(&cluster.world, &cluster.hosts).await;
        let copy = cluster.hosts[restored].copy();
        (0..3).filter(|at| *at != lagging).for_each(|at| cluster.block(lagging, at, true));
        cluster.put(leader, 60, 100).await;
        cluster.replace_disk(restored, async |at| cluster.hosts[at].restore(&copy)).await;
        cluster.hosts[leader].crash(Crash::Kill).await;
        cluster.world.net.heal();
        for _ in 0..10 {
            for at in [restored, lagging] {
                if let Some(keys) = cluster.keys(at, false).await.filter(|keys| *keys != 60) {
                    let text = format!("{keys} keys of 60");
                    return cluster.violated(
                        "acknowledged writes stay (crates/raft/src/recovery/rejoin.rs)",
                        text,
                    );
                }
            }
            sleep(Duration::from_millis(50)).await;
        }
        cluster.hosts[leader].start().await;
        check_convergence(&cluster.world, &cluster.hosts).await;
        let keys = cluster.keys(restored, false).await;
        if keys != Some(60) {
            let text = format!("{keys:?} keys of 60");
            cluster.violated("acknowledged writes stay (crates/raft/src/recovery/rejoin.rs)", text);
        }
    })
}

/// Regression: a member with a restored disk started while it could not reach the leader, so it did not learn which
/// entries it had acknowledged before. The leader then sent it the same entries in a loop.
pub(crate) fn a_restored_disk_without_contact_to_the_leader(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        let leader = cluster.leader(0..3).await;
        let restored = (leader + 1) % 3;
        cluster.put(leader, 5, 100).await;
        check_convergence(&cluster.world, &cluster.hosts).await;
        let copy = cluster.hosts[restored].copy();
        cluster.put(leader, 60, 100).await;
        check_convergence(&cluster.world, &cluster.hosts).await;
        cluster.block(restored, leader, true);
        cluster.replace_disk(restored, async |at| cluster.hosts[at].restore(&copy)).await;
        cluster.block(restored, leader, false);
        cluster.put(leader, 70, 100).await;
        check_convergence(&cluster.world, &cluster.hosts).await;
        if !cluster.world.log.text().contains("a member lost a part of its log") {
            cluster.violated(
                "a log regression is reported (crates/raft/src/recovery/regression.rs)",
                "not logged".into(),
            );
        }
    })
}

/// The newest segment of a log is missing. The member must not start without its last votes and entries.
pub(crate) fn the_newest_segment_is_lost(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        let at = cluster.leader(0..3).await;
        cluster.wait_for("the level rises", || cluster.has_risen()).await;
        cluster.put(at, 60, 1000).await;
        cluster.hosts[at].allow_error(DAMAGED);
        cluster.replace_disk(at, async |at| cluster.hosts[at].lose_newest_segment()).await;
        if !cluster.hosts[at].is_lost() {
            let text = format!("m{at} starts without it");
            cluster.violated("a lost segment is noticed (crates/wal/src/newest_marker.rs)", text);
        }
    })
}

/// A member that has lost its data must not join as a new member while the other members still list it.
pub(crate) fn an_empty_disk_is_refused(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        let at = cluster.leader(0..3).await;
        cluster.put(at, 10, 100).await;
        cluster.hosts[at].allow_error(EMPTY);
        cluster.replace_disk(at, async |at| cluster.hosts[at].wipe_disk()).await;
        if !cluster.hosts[at].is_lost() {
            cluster.violated(
                "a member that lost its data is refused (crates/raft/src/membership/empty_disk.rs)",
                format!("m{at}"),
            );
        }
    })
}

/// Rolling upgrade in which two members are downgraded again. The feature level rises only when all members support it.
pub(crate) fn releases_change_one_by_one(seed: u64) -> Vec<String> {
    run_scenario_in(Plan { release: FLOOR, ..Plan::without_faults(seed) }, async |cluster| {
        let change = async |at: usize, known: Level| {
            cluster.hosts[at].stop().await;
            cluster.hosts[at].install_release(known);
            cluster.hosts[at].start().await;
            cluster.put(at, 10, 100).await;
            // Transfer the leadership to the member that was just restarted. Only the leader raises the feature level.
            // Without the transfer, the restarts of m0 and m1 would leave m2, which has the old release, as the leader.
            let leader = cluster.leader(0..3).await;
            if leader != at {
                let id = member_id(at);
                cluster.hosts[leader]
                    .call(|member, _| async move { member.cluster.move_leader(id).await })
                    .await;
            }
            sleep(Duration::from_secs(8)).await;
        };
        for (at, known) in
            [(0, LATEST), (1, LATEST), (0, FLOOR), (1, FLOOR), (0, LATEST), (1, LATEST)]
        {
            change(at, known).await;
            if cluster.has_risen() {
                let text = "m2 has the old release".to_owned();
                return cluster.violated(
                    "the feature level rises once all members support it (crates/state/src/level.rs)",
                    text,
                );
            }
        }
        change(2, LATEST).await;
        cluster.wait_for("the level rises", || cluster.has_risen()).await;
        cluster.put(2, 10, 100).await;
        check_convergence(&cluster.world, &cluster.hosts).await;
        // An older release does not open newer files.
        cluster.hosts[0].allow_error(TOO_OLD);
        cluster.hosts[0].stop().await;
        cluster.hosts[0].install_release(FLOOR);
        cluster.hosts[0].start().await;
        if cluster.hosts[0].is_up() {
            cluster.violated(
                "newer files are refused (crates/base/src/data_dir.rs)",
                "m0 starts".to_owned(),
            );
        }
    })
}

/// Both followers receive an entry, but their disks do not flush it.
pub(crate) fn a_write_waits_for_a_majority_of_disks(seed: u64) -> Vec<String> {
    const STALL: Duration = Duration::from_millis(400);
    run_scenario(seed, async |cluster| {
        let leader = cluster.leader(0..3).await;
        cluster.settle().await;
        let began = clock::now();
        (0..3).filter(|at| *at != leader).for_each(|at| cluster.hosts[at].stall(STALL));
        cluster.put(leader, 1, 10).await;
        let took = clock::now() - began;
        if took < STALL {
            cluster.violated(
                "an acknowledged write is on a majority of disks",
                format!("after {took:?}"),
            );
        }
    })
}
