//! Scenarios of membership changes.

use std::time::Duration;

use quorate::pb::quorate::peer::AddMember;
use quorate::pb::quorate::peer::change_request::Change;
use quorate::raft::codec::decode_stored_membership;
use tokio::time::{sleep, timeout};

use crate::sim::machines::host::{Crash, REMOVED, member_id};
use crate::sim::machines::net::peer_urls;
use crate::sim::operators::is_joint;
use crate::sim::plan::Plan;
use crate::sim::scenarios::{SimCluster, run_scenario, run_scenario_in};

impl SimCluster {
    /// The number of voters, if the leader has completed all membership changes.
    pub(crate) fn settled_voters(&self) -> Option<usize> {
        let leader = self.hosts.iter().find(|host| host.leads())?;
        let applied = leader.with(|member, _| {
            let stored = member.node().state.read().membership();
            decode_stored_membership(stored).expect("the member wrote it")
        })?;
        (applied.get_joint_config().len() == 1).then(|| applied.voter_ids().count())
    }
}

/// A member that was added but never started does not count towards the quorum.
pub(crate) fn a_member_that_never_starts_gets_no_vote(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        let leader = cluster.leader(0..3).await;
        cluster.put(leader, 1, 10).await;
        cluster.settle().await;
        let add = AddMember {
            peer_urls: peer_urls(3),
            is_learner: false,
            replaces: 0,
            is_replica: false,
        };
        let added = cluster.hosts[leader].change_members(Change::Add(add)).await;
        added.expect("it is up").expect("all members are there");
        sleep(Duration::from_secs(10)).await;
        let voters = cluster.settled_voters();
        if voters != Some(3) {
            let text = format!("{voters:?} vote");
            cluster.violated(
                "a member that never started does not vote (crates/raft/src/membership/changes.rs)",
                text,
            );
        }
    })
}

/// A leader fails after the other members have received its membership change, but before the change is committed. The
/// next leader completes the change.
pub(crate) fn an_interrupted_change_is_completed(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        let first = cluster.leader(0..3).await;
        cluster.put(first, 1, 10).await;
        cluster.settle().await;
        let others = [(first + 1) % 3, (first + 2) % 3];
        for other in others {
            cluster.world.net.change(other, first, |link| link.is_blocked = true);
        }
        cluster.hosts[others[1]].allow_error(&[REMOVED]);
        let change = cluster.hosts[first].change_members(Change::Remove(member_id(others[1])));
        let end = async {
            sleep(Duration::from_millis(200)).await;
            cluster.hosts[first].crash(Crash::Kill).await;
            cluster.world.net.heal();
            cluster.hosts[first].start().await;
        };
        tokio::join!(biased; change, end);
        sleep(Duration::from_secs(20)).await;
        let voters = cluster.settled_voters();
        if voters != Some(2) {
            let text = format!("{voters:?} vote");
            cluster.violated(
                "a new leader completes a change (crates/raft/src/membership/changes.rs)",
                text,
            );
        }
    })
}

/// A leader fails in the joint configuration of a replacement. The next leader leaves that configuration.
pub(crate) fn an_interrupted_replacement_is_completed(seed: u64) -> Vec<String> {
    run_scenario_in(Plan { spares: 1, ..Plan::without_faults(seed) }, async |cluster| {
        let first = cluster.leader(0..3).await;
        cluster.put(first, 1, 10).await;
        cluster.settle().await;
        let (kept, replaced) = ((first + 1) % 3, (first + 2) % 3);
        cluster.hosts[replaced].allow_error(&[REMOVED]);
        // Delay the acknowledgements, so that the leader is killed before it commits the joint configuration.
        let delay = Duration::from_millis(20);
        for other in [kept, replaced] {
            cluster
                .world
                .net
                .change(other, first, |link| (link.delay_min, link.delay_max) = (delay, 2 * delay));
        }
        let replaces = member_id(replaced);
        let add =
            AddMember { peer_urls: peer_urls(3), is_learner: false, replaces, is_replica: false };
        let added = cluster.hosts[first].change_members(Change::Add(add)).await;
        added.expect("it is up").expect("a member may always be replaced");
        cluster.hosts[3].replace_machine();
        let kill = timeout(Duration::from_secs(20), async {
            while cluster.hosts[kept].with(|_, log| is_joint(log)) != Some(true) {
                sleep(delay / 4).await;
            }
            cluster.hosts[first].crash(Crash::Kill).await;
        });
        let (_, killed) = tokio::join!(biased; cluster.hosts[3].start(), kill);
        killed.expect("a replacement needs a joint configuration");
        cluster.hosts[first].start().await;
        sleep(Duration::from_secs(20)).await;
        if cluster.settled_voters() != Some(3) {
            let rule = "a new leader completes a change (crates/raft/src/membership/changes.rs)";
            cluster.violated(rule, format!("{:?} vote", cluster.settled_voters()));
        }
    })
}

/// Regression: a learner was partitioned while it was removed. No leader contacted it afterwards, and learners request
/// no votes. So it never learned of its removal, and waited forever.
pub(crate) fn a_removed_learner_is_notified(seed: u64) -> Vec<String> {
    run_scenario_in(Plan { spares: 1, ..Plan::without_faults(seed) }, async |cluster| {
        let leader = cluster.leader(0..3).await;
        cluster.put(leader, 1, 10).await;
        let add =
            AddMember { peer_urls: peer_urls(3), is_learner: true, replaces: 0, is_replica: false };
        let added = cluster.hosts[leader].change_members(Change::Add(add)).await;
        let added = added.expect("it is up").expect("a learner may always come");
        let learner = &cluster.hosts[3];
        learner.allow_error(&[REMOVED]);
        learner.replace_machine();
        learner.start().await;
        sleep(Duration::from_secs(5)).await;
        (0..3).for_each(|at| cluster.block(at, 3, true));
        let removed = cluster.hosts[leader].change_members(Change::Remove(added)).await;
        removed.expect("it is up").expect("a learner may always go");
        cluster.world.net.heal();
        sleep(Duration::from_secs(30)).await;
        if learner.is_up() {
            let text = "it runs on".to_owned();
            cluster.violated(
                "a removed member is notified (crates/raft/src/peers/removed_members.rs)",
                text,
            );
        }
    })
}

/// Regression: the only member was replaced. It tried to transfer leadership before leaving, but there was no voter to
/// transfer it to.
pub(crate) fn the_only_member_is_replaced(seed: u64) -> Vec<String> {
    run_scenario_in(Plan { members: 1, spares: 1, ..Plan::without_faults(seed) }, async |cluster| {
        let old = cluster.leader(0..1).await;
        cluster.put(old, 10, 10).await;
        let replaces = member_id(old);
        let add =
            AddMember { peer_urls: peer_urls(1), is_learner: false, replaces, is_replica: false };
        let added = cluster.hosts[old].change_members(Change::Add(add)).await;
        added.expect("it is up").expect("a single member may always be replaced");
        cluster.hosts[old].allow_error(&[REMOVED]);
        cluster.hosts[1].replace_machine();
        cluster.hosts[1].start().await;
        sleep(Duration::from_secs(30)).await;
        let voters = cluster.settled_voters();
        let leads = cluster.hosts[1].leads();
        if voters != Some(1) || !leads || cluster.hosts[old].is_up() {
            let text = format!("{voters:?} vote, the new one leads: {leads}");
            cluster.violated(
                "a single member can be replaced (crates/raft/src/membership/changes.rs)",
                text,
            );
        }
    })
}

/// Regression: a joining member had read the membership, and then all members in it were replaced. It kept asking them
/// whether it was new, and never started.
pub(crate) fn members_are_replaced_during_a_join(seed: u64) -> Vec<String> {
    run_scenario_in(Plan { members: 1, spares: 2, ..Plan::without_faults(seed) }, async |cluster| {
        let old = cluster.leader(0..1).await;
        cluster.put(old, 1, 10).await;
        let join = async |at: usize, is_learner, replaces| {
            let add =
                AddMember { peer_urls: peer_urls(at), is_learner, replaces, is_replica: false };
            let added = cluster.hosts[old].change_members(Change::Add(add)).await;
            added.expect("it is up").expect("the only voter is healthy");
            cluster.hosts[at].replace_machine();
            cluster.hosts[at].start().await;
        };
        // The learner gets the membership from the old member at once, but then waits for the unreachable machine.
        cluster.block(1, 2, true);
        let replace = async {
            sleep(Duration::from_millis(100)).await;
            cluster.block(1, old, true);
            cluster.hosts[old].allow_error(&[REMOVED]);
            join(2, false, member_id(old)).await;
            sleep(Duration::from_secs(30)).await;
            assert!(!cluster.hosts[old].is_up(), "the old member was not replaced");
            assert!(cluster.hosts[1].is_starting(), "the learner is not waiting");
            cluster.world.net.heal();
        };
        tokio::join!(biased; join(1, true, 0), replace);
        let written = cluster.put(2, 1, 10).await.pop_last();
        sleep(Duration::from_secs(5)).await;
        let applied = cluster.hosts[1].with(|member, _| member.reads.revision());
        if applied != written {
            let text = format!("it has revision {applied:?} instead of {written:?}");
            cluster.violated("a joining member catches up (src/bootstrap/boot.rs)", text);
        }
    })
}
