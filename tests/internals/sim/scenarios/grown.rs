//! Scenarios in which a cluster grows from one member. That member's disk is then restored from a copy that lists no
//! other member, or lost.

use std::time::Duration;

use quorate::pb::quorate::peer::AddMember;
use quorate::pb::quorate::peer::change_request::Change;
use tokio::time::sleep;

use crate::sim::machines::host::{Crash, DiskCopy, EMPTY, OLD_DISK, REMOVED, member_id};
use crate::sim::machines::net::peer_urls;
use crate::sim::plan::Plan;
use crate::sim::run::check_convergence;
use crate::sim::scenarios::{SimCluster, run_scenario_in};

/// The number of keys at the end.
const KEYS: u64 = 60;

const RULE: &str = "a sole voter with an old disk stops (crates/raft/src/peers/stale_disk.rs)";

impl SimCluster {
    /// Asks the member `contact` to add the machine `at`. If `replaces` is not 0, the new member replaces the member
    /// with that id.
    async fn add_member(&self, contact: usize, at: usize, (is_learner, replaces): (bool, u64)) {
        let add = AddMember { peer_urls: peer_urls(at), is_learner, replaces, is_replica: false };
        let added = self.hosts[contact].change_members(Change::Add(add)).await;
        added.expect("it is up").expect("all members are there");
        self.hosts[at].replace_machine();
        self.hosts[at].start().await;
    }

    async fn wait_for_voters(&self, count: usize) {
        self.wait_for("all vote", || self.settled_voters() == Some(count)).await;
    }

    /// Grows the cluster from its only member to `count` members. Returns an older copy of the first member's disk,
    /// with five keys. The member was restarted after that copy, so all later entries have a higher term.
    async fn grow(&self, count: usize) -> DiskCopy {
        self.leader(0..1).await;
        self.put(0, 5, 100).await;
        let copy = self.hosts[0].copy();
        self.hosts[0].crash(Crash::Kill).await;
        self.hosts[0].start().await;
        self.put(0, 10, 100).await;
        for at in 1..count {
            self.add_member(0, at, (false, 0)).await;
            self.wait_for_voters(at + 1).await;
            self.put(at, 10 + at as u64, 100).await;
        }
        copy
    }

    /// Grows the cluster to three members. The second member joins as a learner. Returns a copy of the first member's
    /// disk, taken while the second member was still a learner.
    async fn grow_by_a_learner(&self) -> DiskCopy {
        self.leader(0..1).await;
        self.put(0, 5, 100).await;
        self.add_member(0, 1, (true, 0)).await;
        let learner = self.hosts[1].id().expect("it has joined");
        sleep(Duration::from_secs(1)).await;
        let copy = self.hosts[0].copy();
        self.hosts[0].crash(Crash::Kill).await;
        self.hosts[0].start().await;
        self.put(0, 10, 100).await;
        let promoted = self.hosts[0].change_members(Change::Promote(learner)).await;
        promoted.expect("it is up").expect("it has everything");
        self.add_member(0, 2, (false, 0)).await;
        self.wait_for_voters(3).await;
        self.put(1, KEYS, 100).await;
        copy
    }

    /// Starts the first member from `copy`. It must exit, and no member may lose a key meanwhile.
    async fn restore_first(&self, copy: &DiskCopy) {
        self.hosts[0].allow_error(OLD_DISK);
        self.replace_disk(0, async |at| self.hosts[at].restore(copy)).await;
        for _ in 0..60 {
            for at in 0..self.hosts.len() {
                let keys = self.keys(at, false).await;
                if keys.is_some_and(|keys| keys != KEYS.cast_signed()) {
                    return self.violated(RULE, format!("m{at} reads {keys:?} keys of {KEYS}"));
                }
            }
            sleep(Duration::from_millis(20)).await;
        }
        self.wait_for("it ends", || !self.hosts[0].is_up()).await;
        // Restart the restored member once more. It must still not become the leader.
        self.hosts[0].start().await;
        if !self.hosts[0].is_lost() {
            self.violated(RULE, "it starts again".to_owned());
        }
    }

    /// Replaces the first member, as its error message recommends.
    async fn replace_first(&self) {
        self.hosts[0].allow_error(&[REMOVED]);
        let others = 1..self.hosts.len();
        let leader = self.leader(others.clone()).await;
        self.add_member(leader, 0, (false, member_id(0))).await;
        self.wait_for_voters(others.len() + 1).await;
        check_convergence(&self.world, &self.hosts).await;
        let keys = self.keys(0, false).await;
        if keys != Some(KEYS.cast_signed()) {
            let text = format!("{keys:?} keys of {KEYS} on its successor");
            self.violated("acknowledged writes stay (crates/raft/src/recovery/rejoin.rs)", text);
        }
    }
}

fn plan(seed: u64, spares: usize) -> Plan {
    Plan { members: 1, spares, ..Plan::without_faults(seed) }
}

/// Grows a cluster to three members, and switches the first machine off for a while. Then calls `restart` with an older
/// copy of its disk. Repeats that for several outages, whose length decides for how much longer the others' calls hang.
fn after_outages(seed: u64, restart: impl AsyncFn(&SimCluster, &DiskCopy)) -> Vec<String> {
    let scenario = |off_millis: u64| {
        let election_timeout = Duration::from_millis(300);
        let heartbeat_interval = election_timeout / 10;
        let plan = Plan { election_timeout, heartbeat_interval, ..plan(seed, 2) };
        run_scenario_in(plan, async |cluster| {
            let copy = cluster.grow(3).await;
            cluster.put(1, KEYS, 100).await;
            cluster.hosts[0].crash(Crash::PowerLoss).await;
            sleep(Duration::from_millis(off_millis)).await;
            restart(cluster, &copy).await;
        })
    };
    [500, 1750, 5000, 5500].into_iter().flat_map(scenario).collect()
}

/// Regression: the copy lists no other member, so the restored member led again and answered from the old state.
pub(crate) fn a_first_member_is_restored_beside_two(seed: u64) -> Vec<String> {
    run_scenario_in(plan(seed, 2), async |cluster| {
        let copy = cluster.grow(3).await;
        if seed.is_multiple_of(2) {
            // Moves leadership to another member.
            cluster.hosts[0].stop().await;
            cluster.hosts[0].start().await;
        }
        let leader = cluster.leader(0..3).await;
        cluster.put(leader, KEYS, 100).await;
        cluster.restore_first(&copy).await;
        cluster.replace_first().await;
    })
}

/// The cluster has two members. The second member has every entry, but cannot form a majority without the first. It is
/// therefore restarted with `--force-new-cluster`.
pub(crate) fn a_first_member_is_restored_beside_one(seed: u64) -> Vec<String> {
    run_scenario_in(plan(seed, 1), async |cluster| {
        let copy = cluster.grow(2).await;
        cluster.put(1, KEYS, 100).await;
        cluster.restore_first(&copy).await;
        cluster.hosts[1].crash(Crash::Kill).await;
        cluster.hosts[1].force_new_cluster(true);
        cluster.hosts[1].start().await;
        cluster.hosts[1].force_new_cluster(false);
        cluster.put(1, KEYS, 100).await;
        cluster.add_member(1, 0, (false, 0)).await;
        cluster.wait_for_voters(2).await;
        check_convergence(&cluster.world, &cluster.hosts).await;
    })
}

/// Regression: the machine was off while its disk was restored. The others' attempts to connect still hung when the
/// member stopped waiting for a call, so it led again.
pub(crate) fn a_first_member_is_restored_while_it_is_off(seed: u64) -> Vec<String> {
    after_outages(seed, async |cluster, copy| cluster.restore_first(copy).await)
}

/// Regression: the others called the member's successor. It refused those calls without looking at the caller, and
/// served a second cluster for good.
pub(crate) fn a_first_member_is_restored_over_its_successor(seed: u64) -> Vec<String> {
    run_scenario_in(plan(seed, 2), async |cluster| {
        let copy = cluster.grow(3).await;
        cluster.put(1, KEYS, 100).await;
        cluster.hosts[0].crash(Crash::Kill).await;
        cluster.replace_first().await;
        cluster.restore_first(&copy).await;
    })
}

/// With an empty disk, the first member's flags describe a new cluster of one. It must not form that cluster.
pub(crate) fn a_first_member_loses_its_disk_while_it_is_off(seed: u64) -> Vec<String> {
    after_outages(seed, async |cluster, _| {
        let first = &cluster.hosts[0];
        first.allow_error(EMPTY);
        first.wipe_disk();
        first.start().await;
        if !first.is_lost() {
            let rule = "a first member without its data forms no cluster (src/bootstrap/alone.rs)";
            cluster.violated(rule, "it starts".to_owned());
        }
    })
}

/// The restored member gets a call, and is killed before its wait for calls would have ended. It must remember the call,
/// because the others may be unreachable at its next start.
pub(crate) fn a_first_member_is_killed_soon_after_its_restore(seed: u64) -> Vec<String> {
    run_scenario_in(plan(seed, 2), async |cluster| {
        let copy = cluster.grow(3).await;
        let first = &cluster.hosts[0];
        first.stop().await;
        cluster.put(1, KEYS, 100).await;
        first.allow_error(OLD_DISK);
        first.restore(&copy);
        let kill = async {
            sleep(cluster.world.plan.election_timeout * 3 / 2).await;
            first.interrupt().await;
        };
        tokio::join!(biased; first.start(), kill);
        (1..3).for_each(|at| cluster.block(0, at, true));
        first.start().await;
        if !first.is_lost() {
            cluster.violated(RULE, "it starts again".to_owned());
        }
    })
}

/// The copy lists a learner that has since become a voter. If that voter is unreachable when the first member starts
/// from the copy, the first member acts as the leader. Once the first member reaches the voter, it learns that its own
/// disk is outdated, and exits.
pub(crate) fn a_first_member_is_restored_with_its_learner(seed: u64) -> Vec<String> {
    run_scenario_in(plan(seed, 2), async |cluster| {
        let copy = cluster.grow_by_a_learner().await;
        if seed.is_multiple_of(2) {
            return cluster.restore_first(&copy).await;
        }
        cluster.hosts[0].allow_error(OLD_DISK);
        (1..3).for_each(|at| cluster.block(0, at, true));
        // Entries that the restored member commits alone belong to a separate history.
        cluster.world.checks.start_new_incarnation();
        cluster.replace_disk(0, async |at| cluster.hosts[at].restore(&copy)).await;
        cluster.leader(0..1).await;
        // The third member, which the copy does not list, stays unreachable.
        cluster.block(0, 1, false);
        cluster.wait_for("it ends", || !cluster.hosts[0].is_up()).await;
        cluster.world.checks.start_new_incarnation();
        cluster.world.net.heal();
        cluster.put(2, KEYS, 100).await;
        cluster.hosts[0].start().await;
        cluster.replace_first().await;
    })
}

/// Regression: when the restored member started, the second member had just become the leader and could not commit
/// anything alone. The second member therefore did not report its commit index. The restored member then became the
/// leader, with its old state.
pub(crate) fn a_first_member_is_restored_beside_its_new_leader(seed: u64) -> Vec<String> {
    run_scenario_in(plan(seed, 1), async |cluster| {
        cluster.leader(0..1).await;
        cluster.put(0, 5, 100).await;
        cluster.add_member(0, 1, (true, 0)).await;
        let learner = cluster.hosts[1].id().expect("it has joined");
        sleep(Duration::from_secs(1)).await;
        let copy = cluster.hosts[0].copy();
        let promoted = cluster.hosts[0].change_members(Change::Promote(learner)).await;
        promoted.expect("it is up").expect("it has everything");
        cluster.put(1, KEYS, 100).await;
        // Transfers leadership.
        cluster.hosts[0].stop().await;
        cluster.replace_disk(0, async |at| cluster.hosts[at].restore(&copy)).await;
        cluster.put(0, 1, 100).await;
        check_convergence(&cluster.world, &cluster.hosts).await;
        for at in 0..2 {
            let keys = cluster.keys(at, false).await;
            if keys != Some(KEYS.cast_signed()) {
                cluster.violated(RULE, format!("m{at} reads {keys:?} keys of {KEYS}"));
            }
        }
    })
}

/// Regression: after an outage of all machines, the restored member led alone until the other members were back. The
/// second member, which the old disk lists as a learner, then refused to vote for any candidate that lacked the entries
/// that the restored member had committed alone. No other member had these entries, so no leader could be elected.
pub(crate) fn a_learner_returns_after_its_restored_leader(seed: u64) -> Vec<String> {
    run_scenario_in(plan(seed, 2), async |cluster| {
        let copy = cluster.grow_by_a_learner().await;
        cluster.hosts[0].allow_error(OLD_DISK);
        for at in 1..3 {
            cluster.hosts[at].crash(Crash::Kill).await;
        }
        cluster.world.checks.start_new_incarnation();
        cluster.replace_disk(0, async |at| cluster.hosts[at].restore(&copy)).await;
        cluster.leader(0..1).await;
        cluster.put(0, KEYS * (seed % 2 * 2), 100).await;
        cluster.world.checks.start_new_incarnation();
        cluster.hosts[1].start().await;
        cluster.wait_for("it ends", || !cluster.hosts[0].is_up()).await;
        cluster.world.checks.start_new_incarnation();
        cluster.hosts[2].start().await;
        cluster.put(2, KEYS, 100).await;
        cluster.hosts[0].start().await;
        cluster.replace_first().await;
    })
}

/// A member is down while both other members are replaced, and learns about the new members from a snapshot. Then its
/// disk is restored from a copy. To detect the lost entries, it has to query the new members.
pub(crate) fn a_snapshot_brings_other_members(seed: u64) -> Vec<String> {
    run_scenario_in(Plan { spares: 2, ..Plan::without_faults(seed) }, async |cluster| {
        let away = cluster.leader(0..3).await;
        let old = [(away + 1) % 3, (away + 2) % 3];
        cluster.put(away, 5, 100).await;
        cluster.hosts[away].crash(Crash::Kill).await;
        for (at, replaced) in [(3, old[0]), (4, old[1])] {
            cluster.hosts[replaced].allow_error(&[REMOVED]);
            let contact = cluster.leader([old[0], old[1], 3].into_iter()).await;
            cluster.add_member(contact, at, (false, member_id(replaced))).await;
            cluster.wait_for("it is gone", || !cluster.hosts[replaced].is_up()).await;
            cluster.hosts[replaced].retire();
        }
        cluster.put(3, KEYS, 100).await;
        // Waits for the periodic purge of the log.
        sleep(Duration::from_secs(60)).await;
        cluster.hosts[away].start().await;
        check_convergence(&cluster.world, &cluster.hosts).await;
        assert!(cluster.world.log.text().contains("applied snapshot"), "there was no snapshot");
        let copy = cluster.hosts[away].copy();
        let leader = cluster.leader([3, 4].into_iter()).await;
        let lagging = 7 - leader;
        [away, leader].into_iter().for_each(|at| cluster.block(lagging, at, true));
        cluster.put(leader, KEYS + 1, 100).await;
        cluster.replace_disk(away, async |at| cluster.hosts[at].restore(&copy)).await;
        cluster.hosts[leader].crash(Crash::Kill).await;
        cluster.world.net.heal();
        for _ in 0..10 {
            for at in [away, lagging] {
                if let Some(keys) = cluster.keys(at, false).await.filter(|keys| *keys != 61) {
                    let text = format!("{keys} keys of 61");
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
    })
}
