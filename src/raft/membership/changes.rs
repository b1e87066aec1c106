//! Membership changes: adding, promoting, replacing, updating and removing members.
//!
//! The leader makes one change at a time, based on the current membership. Every new member joins as a learner. If it
//! was added as a voter, it is a *pending voter*, and is promoted once it has caught up and responds. So growing from
//! one voter to two does not block writes, whereas etcd accepts no writes until the second member runs. If a leader
//! does not complete a change, the next leader completes it. A *read replica* stays a learner.
//!
//! **Invariants:**
//! - A member becomes a voter only if it has caught up and has responded recently. A majority of the resulting voters
//!   must also have responded recently.
//! - Member ids are never reused; see `peers/removed_members.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::raft::Precondition;

use super::append_rate::AppendRate;
use crate::identity::MemberId;
use crate::level::{V0_2, V0_3, V0_4};
use crate::pb::quorate::peer::change_request::Change;
use crate::pb::quorate::peer::{AddMember, ChangeRefusal, ChangeReply, MoveMember};
use crate::raft::membership::member_list::list_members;
use crate::raft::node::Node;
use crate::raft::types::{MemberNode, StoredMembership};
use crate::{clock, limits};

type Step = ChangeMembers<u64, MemberNode>;

/// The state of the cluster on which a change is based.
struct MembershipView {
    nodes: BTreeMap<u64, MemberNode>,
    voters: BTreeSet<u64>,
    /// Members that have published their name and client URLs, which proves that they have started at least once.
    started: BTreeSet<u64>,
    /// Members that have responded recently, plus this member.
    active: BTreeSet<u64>,
    /// The last log entry of each member.
    matched: BTreeMap<u64, u64>,
    /// The leader's last log entry.
    last: u64,
    /// How many entries the leader has appended recently, see [`AppendRate`].
    recent_entries: u64,
}

/// A new voter may always lag by this many entries, because they may still be in flight.
const IN_FLIGHT_ENTRIES_MAX: u64 = 10;

/// The result of planning a change.
#[derive(Debug, PartialEq, Eq)]
struct Plan {
    step: Step,
    /// The new member, if there is one.
    added: Option<u64>,
}

/// The next step of a change that is not complete.
#[derive(Debug, PartialEq, Eq)]
struct NextStep {
    step: Step,
    /// The member that the step removes.
    removes: Option<u64>,
}

impl MembershipView {
    /// Whether clients see `id` as a voter. This includes pending voters, which are still to be promoted.
    fn is_voter(&self, id: u64) -> bool {
        self.voters.contains(&id) || self.nodes.get(&id).is_some_and(|node| node.votes_when_ready)
    }

    fn is_replica(&self, id: u64) -> bool {
        self.nodes.get(&id).is_some_and(|node| node.is_replica)
    }

    fn voters_and_pending(&self) -> BTreeSet<u64> {
        self.nodes.keys().copied().filter(|id| self.is_voter(*id)).collect()
    }

    /// Whether a majority of the voters has ever started. The voters are those in `voters`, plus `others` further
    /// voters that count as started.
    fn are_started(&self, voters: &BTreeSet<u64>, others: usize) -> bool {
        let started = voters.intersection(&self.started).count() + others;
        started > (voters.len() + others) / 2
    }

    /// Runs etcd's quorum safety checks, in etcd's order. Without `is_strict`, it only checks that a learner is ready
    /// for promotion, and that a read replica is neither promoted nor replaced by another kind of member.
    fn check(&self, change: &Change, me: u64, is_strict: bool) -> Result<(), ChangeRefusal> {
        if let Change::Promote(id) | Change::Add(AddMember { replaces: id, is_replica: false, .. }) =
            change
            && self.is_replica(*id)
        {
            return Err(ChangeRefusal::IsReplica);
        }
        if let Change::Promote(id) = change
            && self.nodes.contains_key(id)
            && !self.is_voter(*id)
            && !self.can_vote(*id)
        {
            return Err(ChangeRefusal::LearnerNotReady);
        }
        if !is_strict {
            return Ok(());
        }
        let voters = self.voters_and_pending();
        match change {
            Change::Add(AddMember { replaces: 1.., .. } | AddMember { is_learner: true, .. }) => {}
            Change::Add(_) => {
                let started = voters.intersection(&self.started).count();
                // A single-member cluster may always add a second member.
                if 2 * started <= voters.len() + 1 && (started, voters.len()) != (1, 1) {
                    return Err(ChangeRefusal::NotEnoughStarted);
                }
                // The active voters must be a majority even if the new member never starts.
                let active = voters.intersection(&self.active).count();
                if 2 * active <= voters.len() + 1 && voters.len() > 1 {
                    return Err(ChangeRefusal::Unhealthy);
                }
            }
            // Always allow removing a pending voter. It does not vote yet, and other changes may be refused until all
            // pending voters are running.
            Change::Remove(id) if self.nodes.contains_key(id) && !self.voters.contains(id) => {}
            Change::Remove(id) => {
                let left: BTreeSet<u64> = voters.iter().copied().filter(|it| it != id).collect();
                if !self.are_started(&left, 0) {
                    return Err(ChangeRefusal::NotEnoughStarted);
                }
                // Removing an inactive member does not weaken the majority.
                let is_active = *id == me || self.active.contains(id);
                let active = left.intersection(&self.active).count();
                if is_active && active <= left.len() / 2 {
                    return Err(ChangeRefusal::Unhealthy);
                }
            }
            Change::Promote(id) if self.nodes.contains_key(id) => {
                if !self.are_started(&voters, 1) {
                    return Err(ChangeRefusal::NotEnoughStarted);
                }
            }
            Change::Promote(_) | Change::Move(_) => {}
        }
        Ok(())
    }

    /// Whether a member uses one of `urls`, other than `id` and the member that `id` is about to replace.
    fn is_url_in_use(&self, urls: &[String], id: u64) -> bool {
        let own = [id, self.nodes.get(&id).map_or(0, |node| node.replaces)];
        let mut others = self.nodes.iter().filter(|(other, _)| !own.contains(other));
        others.any(|(_, node)| node.peer_urls.iter().any(|url| urls.contains(url)))
    }

    /// Translates `change` to a step for openraft. `new_id` returns the id of an added member.
    fn plan(
        &self,
        change: &Change,
        learners_max: usize,
        new_id: impl FnOnce(&[String]) -> u64,
    ) -> Result<Plan, ChangeRefusal> {
        let known = |id: &u64| self.nodes.get(id).ok_or(ChangeRefusal::NotFound);
        let step = match change {
            Change::Add(add) => return self.plan_addition(add, learners_max, new_id),
            // Refused even without the strict check, because no member would be left to commit the change.
            Change::Remove(id) if self.voters.iter().eq([id]) => {
                return Err(ChangeRefusal::NotEnoughStarted);
            }
            Change::Remove(id) if self.voters.contains(id) => {
                ChangeMembers::RemoveVoters([*id].into())
            }
            Change::Remove(id) => {
                known(id)?;
                ChangeMembers::RemoveNodes([*id].into())
            }
            Change::Move(MoveMember { id, peer_urls }) => {
                let node = MemberNode { peer_urls: peer_urls.clone(), ..known(id)?.clone() };
                if self.is_url_in_use(peer_urls, *id) {
                    return Err(ChangeRefusal::UrlInUse);
                }
                ChangeMembers::SetNodes(BTreeMap::from([(*id, node)]))
            }
            Change::Promote(id) => {
                known(id)?;
                if self.is_voter(*id) {
                    return Err(ChangeRefusal::NotLearner);
                }
                ChangeMembers::AddVoterIds([*id].into())
            }
        };
        Ok(Plan { step, added: None })
    }

    fn plan_addition(
        &self,
        add: &AddMember,
        learners_max: usize,
        new_id: impl FnOnce(&[String]) -> u64,
    ) -> Result<Plan, ChangeRefusal> {
        let AddMember { peer_urls, is_learner, replaces, is_replica } = add;
        if *replaces != 0 && !self.nodes.contains_key(replaces) {
            return Err(ChangeRefusal::NotFound);
        }
        if self.is_url_in_use(peer_urls, *replaces) {
            return Err(ChangeRefusal::UrlInUse);
        }
        // Refuse to replace the same member twice: both new members would become voters, but only one would replace the
        // old member.
        if self.is_being_replaced(*replaces) {
            return Err(ChangeRefusal::BeingReplaced);
        }
        let non_voters = self.nodes.keys().filter(|id| *id != replaces && !self.is_voter(**id));
        let (replicas, learners): (Vec<u64>, Vec<u64>) =
            non_voters.partition(|id| self.is_replica(**id));
        if *is_replica && replicas.len() >= limits::REPLICAS_MAX {
            return Err(ChangeRefusal::TooManyReplicas);
        }
        if *is_learner && !is_replica && learners.len() >= learners_max {
            return Err(ChangeRefusal::TooManyLearners);
        }
        let added = new_id(peer_urls);
        let peer_urls = peer_urls.clone();
        // If the member to replace is itself a pending voter, it can be removed at once. The new member then replaces
        // the member that the pending voter was meant to replace.
        let pending = self.nodes.get(replaces).filter(|_| !self.voters.contains(replaces));
        let node = MemberNode {
            name: String::new(),
            peer_urls,
            votes_when_ready: !is_learner,
            replaces: pending.map_or(*replaces, |pending| pending.replaces),
            is_replica: *is_learner && *is_replica,
        };
        let add = ChangeMembers::AddNodes(BTreeMap::from([(added, node)]));
        let step = match pending {
            Some(_) => {
                let remove = ChangeMembers::RemoveNodes([*replaces].into());
                ChangeMembers::Batch(vec![remove, add])
            }
            None => add,
        };
        Ok(Plan { step, added: Some(added) })
    }

    /// Whether `id` is running and would not delay writes as a voter. The criterion is the absolute number of entries
    /// that the member lacks. etcd instead allows a member to lack a tenth of the log, however long the log is.
    fn can_vote(&self, id: u64) -> bool {
        let missing = self.matched.get(&id).map(|matched| self.last.saturating_sub(*matched));
        let missing_max = self.recent_entries.max(IN_FLIGHT_ENTRIES_MAX);
        self.started.contains(&id)
            && self.active.contains(&id)
            && missing.is_some_and(|missing| missing <= missing_max)
    }

    /// Whether another member was already added to replace `id`.
    fn is_being_replaced(&self, id: u64) -> bool {
        id != 0 && self.nodes.values().any(|node| node.replaces == id)
    }

    /// Promotes the first new voter that is ready, and removes the member that it replaces.
    fn next_voter(&self) -> Option<NextStep> {
        let mut waiting = self
            .nodes
            .iter()
            .filter(|(id, node)| node.votes_when_ready && !self.voters.contains(id));
        waiting.find_map(|(id, node)| {
            let replaced = Some(node.replaces).filter(|old| self.nodes.contains_key(old));
            // If the replaced member is the sole voter, remove it only after the promotion. Until then, there is no
            // other voter to which it can transfer its leadership.
            let replaced = replaced.filter(|old| !self.voters.iter().eq([old]));
            let mut voters = self.voters.clone();
            voters.insert(*id);
            replaced.map(|old| voters.remove(&old));
            let active = voters.intersection(&self.active).count();
            if !self.can_vote(*id) || active <= voters.len() / 2 {
                return None;
            }
            let promote = ChangeMembers::AddVoterIds([*id].into());
            let step = match replaced {
                Some(old) if self.voters.contains(&old) => {
                    ChangeMembers::Batch(vec![promote, ChangeMembers::RemoveVoters([old].into())])
                }
                Some(old) => {
                    ChangeMembers::Batch(vec![promote, ChangeMembers::RemoveNodes([old].into())])
                }
                None => promote,
            };
            Some(NextStep { step, removes: replaced })
        })
    }

    /// A former sole voter that is still to be removed. A sole voter is removed in a separate step, after its
    /// replacement has been promoted.
    fn replaced_voter(&self) -> Option<u64> {
        let voters = self.nodes.iter().filter(|(id, _)| self.voters.contains(id));
        voters.map(|(_, node)| node.replaces).find(|old| self.voters.contains(old))
    }

    /// Removes the voter that [`MembershipView::replaced_voter`] returns.
    fn next_removal(&self) -> Option<NextStep> {
        let old = self.replaced_voter()?;
        let remaining = self.voters.iter().filter(|id| **id != old);
        let active = remaining.clone().filter(|id| self.active.contains(id)).count();
        let is_safe = active > remaining.count() / 2;
        let step = ChangeMembers::RemoveVoters([old].into());
        is_safe.then_some(NextStep { step, removes: Some(old) })
    }
}

/// Why a step was not made.
enum StepError {
    /// The membership has changed in the meantime, or it or the leader's first entry is not committed yet.
    Outdated,
    /// Another member leads, and nothing was written.
    NotLeader,
    /// The change was written, but it may or may not be committed.
    Unknown,
}

impl Node {
    /// openraft's current membership, committed or not.
    fn membership(&self) -> Arc<StoredMembership> {
        Arc::clone(&self.raft().server_metrics().borrow_watched().membership_config)
    }

    async fn membership_view(
        &self,
        membership: &StoredMembership,
        append_rate: &mut AppendRate,
    ) -> MembershipView {
        let started = self.replica().state.read_async().await.members().keys().copied().collect();
        let metrics = self.raft().metrics();
        let metrics = metrics.borrow_watched();
        let last = metrics.last_log_index.unwrap_or(0);
        let replication = metrics.replication.iter().flatten();
        let matched =
            replication.map(|(id, matched)| (*id, matched.as_ref().map_or(0, |it| it.index)));
        MembershipView {
            nodes: membership.nodes().map(|(id, node)| (*id, node.clone())).collect(),
            voters: membership.voter_ids().collect(),
            started,
            active: self.active_members(&metrics),
            matched: matched.chain([(self.member_id(), last)]).collect(),
            last,
            recent_entries: append_rate.record(clock::now(), last),
        }
    }

    /// Applies a change, provided that the membership is still `seen`, for which the change was planned. Writes one
    /// entry, or two if a majority of the old voters and a majority of the new voters could be disjoint.
    async fn apply_step(&self, seen: &StoredMembership, step: Step) -> Result<(), StepError> {
        tracing::debug!(%step, "changing the membership");
        let last_membership_log_id = *seen.log_id();
        let unchanged = Precondition::LastMembershipLogId { last_membership_log_id };
        let written = self.raft().change_membership_if(step, false, [unchanged]);
        let written = tokio::time::timeout(4 * self.election_timeout(), written).await;
        let is_unchanged = || self.membership().log_id() == seen.log_id();
        match written {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(RaftError::APIError(
                ClientWriteError::PreconditionFailed(_)
                | ClientWriteError::ChangeMembershipError(_),
            ))) if is_unchanged() => Err(StepError::Outdated),
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))))
                if is_unchanged() =>
            {
                Err(StepError::NotLeader)
            }
            _ => Err(StepError::Unknown),
        }
    }

    /// Performs `change` if this member leads.
    ///
    /// # Errors
    /// See [`ChangeRefusal`]. The membership is unchanged after every error except `Unknown`.
    pub async fn change_members(&self, change: &Change) -> Result<ChangeReply, ChangeRefusal> {
        let mut append_rate = self.membership_change.lock().await;
        let started_at = clock::now();
        loop {
            // Allow retries for one election timeout: a new cluster first has to raise its feature level, and a new
            // leader needs responses from the other members.
            let is_early =
                clock::now().saturating_duration_since(started_at) < self.election_timeout();
            if let Some(reply) = self.try_change(change, &mut append_rate, is_early).await? {
                return Ok(reply);
            }
            tokio::time::sleep(limits::MEMBERS_POLL).await;
        }
    }

    /// Performs `change`, or returns `None` if it must be retried. With `is_early`, transient refusals also return
    /// `None`.
    async fn try_change(
        &self,
        change: &Change,
        append_rate: &mut AppendRate,
        is_early: bool,
    ) -> Result<Option<ChangeReply>, ChangeRefusal> {
        if !self.is_leader() {
            return Err(ChangeRefusal::NotLeader);
        }
        let level = self.peers().version().cluster_version().level;
        let adds_replica = matches!(change, Change::Add(AddMember { is_replica: true, .. }));
        if level < if adds_replica { V0_4 } else { V0_2 } {
            return if is_early { Ok(None) } else { Err(ChangeRefusal::NotCapable) };
        }
        let seen = self.membership();
        if seen.get_joint_config().len() > 1 {
            self.leave_joint_config(&seen).await;
            return Ok(None);
        }
        let view = self.membership_view(&seen, append_rate).await;
        match view.check(change, self.member_id(), self.options.strict_reconfig_check) {
            Err(ChangeRefusal::Unhealthy | ChangeRefusal::LearnerNotReady) if is_early => {
                return Ok(None);
            }
            checked => checked?,
        }
        let new_id = |urls: &[String]| self.new_id(urls, &view);
        let plan = view.plan(change, self.options.learners_max, new_id);
        let Plan { step, added } = plan.map_err(|refusal| match refusal {
            // Substitute a refusal that older releases know, because they would mistake an unknown refusal for success.
            ChangeRefusal::BeingReplaced if level < V0_3 => ChangeRefusal::UrlInUse,
            refusal => refusal,
        })?;
        if *change == Change::Remove(self.member_id()) {
            // Transfer leadership first and let the successor remove this member, so that there is always a leader.
            self.transfer_leadership(self.election_timeout()).await;
            return Err(ChangeRefusal::NotLeader);
        }
        match self.apply_step(&seen, step).await {
            Ok(()) => {}
            Err(StepError::Outdated) => return Ok(None),
            Err(StepError::NotLeader) => return Err(ChangeRefusal::NotLeader),
            Err(StepError::Unknown) => return Err(ChangeRefusal::Unknown),
        }
        if matches!(change, Change::Promote(_)) {
            self.peers().metrics().promotions.fetch_add(1, Relaxed);
        }
        let members = list_members(&*self.replica().state.read_async().await);
        let refusal = ChangeRefusal::None.into();
        Ok(Some(ChangeReply { refusal, added: added.unwrap_or(0), members }))
    }

    /// Whether `change` is subject to the check that refuses changes that would endanger the majority.
    pub fn protects_majority(&self, change: &Change) -> bool {
        let adds_voter = matches!(change, Change::Add(AddMember { is_learner: false, .. }));
        adds_voter && self.options.strict_reconfig_check
    }

    /// Sends `change` to the leader.
    ///
    /// # Errors
    /// As for [`Node::change_members`].
    pub async fn forward_change(
        &self,
        change: Change,
        timeout: Duration,
    ) -> Result<ChangeReply, ChangeRefusal> {
        let leader = self.leader().filter(|_| !self.is_leader()).ok_or(ChangeRefusal::NotLeader)?;
        tokio::select! {
            biased;
            answer = self.peers().change_members(leader, change, timeout) => answer,
            () = self.wait_other_leader(leader) => Err(ChangeRefusal::Unknown),
        }
    }

    /// An id that no member has or ever had.
    fn new_id(&self, peer_urls: &[String], view: &MembershipView) -> u64 {
        // This lock does not block: there was no `await` since the view was created, so the state is still idle.
        let state = self.replica().state.read();
        let seconds = clock::unix_ms() / 1000;
        let mut ids = (seconds..).map(|at| MemberId::of_added_member(peer_urls, at).0);
        let was_removed = |id: &u64| state.removed_members().contains(id);
        let is_new = |id: &u64| !view.nodes.contains_key(id) && !was_removed(id);
        ids.find(is_new).expect("there are more timestamps than members")
    }

    /// Completes a change that a leader left in a joint configuration.
    async fn leave_joint_config(&self, seen: &StoredMembership) {
        // The result is not needed: the caller checks the membership again.
        drop(self.apply_step(seen, ChangeMembers::AddVoterIds(BTreeSet::new())).await);
    }

    /// While this member leads: completes the changes of earlier leaders, and promotes new voters that are ready.
    pub(in crate::raft) async fn maintain_membership(self: Arc<Self>) {
        let mut leadership = self.watch_leadership();
        loop {
            let leads = leadership.borrow_and_update().is_leader;
            let has_more = leads && (!self.has_leader() || self.maintain_membership_once().await);
            let changed = leadership.changed();
            let pause = if has_more { limits::MEMBERS_POLL } else { Duration::MAX };
            if let Ok(Err(_)) = tokio::time::timeout(pause, changed).await {
                return;
            }
        }
    }

    /// Performs the next step, if there is one. Returns true if there is more to do later.
    async fn maintain_membership_once(&self) -> bool {
        let mut append_rate = self.membership_change.lock().await;
        let seen = self.membership();
        if seen.get_joint_config().len() > 1 {
            self.leave_joint_config(&seen).await;
            return true;
        }
        let view = self.membership_view(&seen, &mut append_rate).await;
        if let Some(next) = view.next_voter().or_else(|| view.next_removal()) {
            if next.removes == Some(self.member_id()) {
                self.transfer_leadership(self.election_timeout()).await;
            } else {
                // The next round checks the membership again.
                drop(self.apply_step(&seen, next.step).await);
            }
            return true;
        }
        view.voters_and_pending() != view.voters || view.replaced_voter().is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(id: u64) -> Vec<String> {
        vec![format!("http://m{id}")]
    }

    /// A cluster of these voters and learners, which all run and have every entry.
    fn view(voters: &[u64], learners: &[u64]) -> MembershipView {
        let all: BTreeSet<u64> = voters.iter().chain(learners).copied().collect();
        let node = |id: u64| MemberNode { peer_urls: url(id), ..MemberNode::default() };
        MembershipView {
            nodes: all.iter().map(|id| (*id, node(*id))).collect(),
            voters: voters.iter().copied().collect(),
            started: all.clone(),
            active: all.clone(),
            matched: all.iter().map(|id| (*id, 1000)).collect(),
            last: 1000,
            recent_entries: 0,
        }
    }

    /// The result of `change` if member 1 leads.
    fn outcome(view: &MembershipView, change: &Change) -> Result<Step, ChangeRefusal> {
        view.check(change, 1, true)?;
        view.plan(change, 1, |_| 99).map(|plan| plan.step)
    }

    fn add(id: u64, is_learner: bool) -> Change {
        Change::Add(AddMember { peer_urls: url(id), is_learner, replaces: 0, is_replica: false })
    }

    #[test]
    fn strict_check_protects_majority() {
        let mut all = view(&[1, 2, 3], &[]);
        assert!(outcome(&all, &add(4, false)).is_ok());
        assert!(outcome(&all, &Change::Remove(3)).is_ok());
        all.active.remove(&3);
        assert_eq!(outcome(&all, &add(4, false)), Err(ChangeRefusal::Unhealthy));
        assert!(outcome(&all, &add(4, true)).is_ok(), "a learner does not affect the majority");
        assert_eq!(outcome(&all, &Change::Remove(2)), Err(ChangeRefusal::Unhealthy));
        assert!(outcome(&all, &Change::Remove(3)).is_ok(), "it is inactive anyway");
        all.started = [1].into();
        assert_eq!(outcome(&all, &add(4, false)), Err(ChangeRefusal::NotEnoughStarted));
        assert_eq!(outcome(&all, &Change::Remove(3)), Err(ChangeRefusal::NotEnoughStarted));
        let one = view(&[1], &[2]);
        assert_eq!(outcome(&one, &Change::Remove(1)), Err(ChangeRefusal::NotEnoughStarted));
        assert!(outcome(&one, &add(3, false)).is_ok());
        assert!(outcome(&one, &Change::Remove(2)).is_ok());
    }

    /// The limits are those of `mayAddMember` and `mayRemoveMember` in etcd 3.7.
    #[test]
    fn strict_check_tolerates_as_many_failures_as_etcd() {
        for (size, to_add, to_remove) in [(1, 0, 0), (2, 0, 0), (3, 0, 0), (4, 1, 1), (5, 1, 1)] {
            for failed in 0..size {
                let mut all = view(&Vec::from_iter(1..=size), &[]);
                all.active = (1..=size - failed).collect();
                let is_accepted = |change| all.check(&change, 1, true).is_ok();
                assert_eq!(is_accepted(add(9, false)), failed <= to_add, "{failed} of {size}");
                let is_removable = size > 1 && failed <= to_remove;
                assert_eq!(is_accepted(Change::Remove(1)), is_removable, "{failed} of {size}");
                assert!(failed == 0 || is_accepted(Change::Remove(size)), "{failed} of {size}");
            }
        }
    }

    #[test]
    fn replica_never_votes_and_has_a_limit_of_its_own() {
        let replica = |id| {
            let peer_urls = url(id);
            Change::Add(AddMember { peer_urls, is_learner: true, replaces: 0, is_replica: true })
        };
        let with_replicas = |count: usize| {
            let replicas: Vec<u64> = (4..).take(count).collect();
            let mut all = view(&[1, 2, 3], &replicas);
            replicas.iter().for_each(|id| all.nodes.get_mut(id).unwrap().is_replica = true);
            all
        };
        assert!(outcome(&view(&[1, 2, 3], &[4]), &replica(5)).is_ok(), "beside a learner");
        let all = with_replicas(1);
        assert!(all.next_voter().is_none());
        assert!(outcome(&all, &add(5, true)).is_ok());
        assert!(outcome(&all, &Change::Remove(4)).is_ok());
        let replace = AddMember { peer_urls: url(5), replaces: 4, ..AddMember::default() };
        for change in [Change::Promote(4), Change::Add(replace)] {
            assert_eq!(all.check(&change, 1, false), Err(ChangeRefusal::IsReplica));
        }
        let full = with_replicas(limits::REPLICAS_MAX);
        assert_eq!(outcome(&full, &replica(99)).err(), Some(ChangeRefusal::TooManyReplicas));
    }

    /// Regression: two pending voters that never ran could not be removed, and no learner could be promoted.
    #[test]
    fn pending_voters_can_always_be_removed() {
        let mut all = view(&[1], &[2, 3, 4]);
        all.nodes.get_mut(&2).unwrap().votes_when_ready = true;
        all.nodes.get_mut(&3).unwrap().votes_when_ready = true;
        all.started = [1, 4].into();
        all.active = [1, 4].into();
        assert_eq!(outcome(&all, &Change::Promote(4)), Err(ChangeRefusal::NotEnoughStarted));
        for pending in [2, 3] {
            assert!(outcome(&all, &Change::Remove(pending)).is_ok());
            all.nodes.remove(&pending);
        }
        assert!(outcome(&all, &Change::Promote(4)).is_ok());
    }

    #[test]
    fn invalid_changes_are_refused() {
        let all = view(&[1, 2, 3], &[4]);
        let moved = |id, to| Change::Move(MoveMember { id, peer_urls: url(to) });
        for (change, refusal) in [
            (add(2, false), ChangeRefusal::UrlInUse),
            (add(5, true), ChangeRefusal::TooManyLearners),
            (Change::Remove(9), ChangeRefusal::NotFound),
            (moved(9, 1), ChangeRefusal::NotFound),
            (moved(2, 1), ChangeRefusal::UrlInUse),
            (Change::Promote(9), ChangeRefusal::NotFound),
            (Change::Promote(2), ChangeRefusal::NotLearner),
        ] {
            assert_eq!(outcome(&all, &change), Err(refusal), "{change:?}");
        }
        assert!(outcome(&all, &moved(2, 2)).is_ok());
        assert!(outcome(&all, &Change::Promote(4)).is_ok());
    }

    /// Regression: without the strict check, a learner that had never run was promoted, and the cluster had no
    /// majority. In etcd, this still happens with a learner that started and later failed.
    #[test]
    fn learner_is_promoted_only_if_it_can_vote() {
        let unready: [&dyn Fn(&mut MembershipView); 3] =
            [&|view| view.matched.extend([(2, 980)]), &|view| view.started = [1].into(), &|view| {
                view.active = [1].into()
            }];
        for is_strict in [true, false] {
            let promote = Change::Promote(2);
            assert_eq!(view(&[1], &[2]).check(&promote, 1, is_strict), Ok(()));
            for change in unready {
                let mut all = view(&[1], &[2]);
                change(&mut all);
                let refused = Err(ChangeRefusal::LearnerNotReady);
                assert_eq!(all.check(&promote, 1, is_strict), refused);
            }
        }
    }

    /// One responsive voter of two is not a majority. etcd stops accepting writes in this case.
    #[test]
    fn new_voter_is_promoted_when_ready() {
        let mut all = view(&[1], &[2]);
        assert!(all.next_voter().is_none(), "it was added as a learner");
        all.nodes.get_mut(&2).unwrap().votes_when_ready = true;
        let is_ready = |change: &dyn Fn(&mut MembershipView)| {
            let mut view = MembershipView {
                nodes: all.nodes.clone(),
                voters: all.voters.clone(),
                started: all.started.clone(),
                active: all.active.clone(),
                matched: all.matched.clone(),
                ..all
            };
            change(&mut view);
            view.next_voter().is_some()
        };
        assert!(is_ready(&|_| {}));
        assert!(!is_ready(&|view| view.active = [1].into()));
        assert!(!is_ready(&|view| view.started = [1].into()));
        assert!(!is_ready(&|view| view.matched.extend([(2, 950)])));
    }

    /// Regression: a new voter must lack only a few entries. If it lacks even a thousandth of a long log, writes that
    /// need its acknowledgement time out before it has caught up.
    #[test]
    fn readiness_depends_on_missing_entries() {
        let mut all = view(&[1], &[2]);
        all.nodes.get_mut(&2).unwrap().votes_when_ready = true;
        all.last = 100_000_000;
        let is_voter = |all: &mut MembershipView, lacks: u64| {
            all.matched.insert(2, all.last - lacks);
            all.next_voter().is_some()
        };
        assert!(!is_voter(&mut all, 300_000));
        assert!(is_voter(&mut all, 10));
        all.recent_entries = 1500;
        assert!(is_voter(&mut all, 1500), "the leader appends this many in the meantime");
        assert!(!is_voter(&mut all, 1501));
    }

    /// Regression: a member was replaced twice, and both new members became voters.
    #[test]
    fn member_is_replaced_once() {
        let mut all = view(&[1, 2, 3], &[4]);
        let node = all.nodes.get_mut(&4).unwrap();
        node.votes_when_ready = true;
        node.replaces = 3;
        let replace = |replaces| {
            Change::Add(AddMember {
                peer_urls: url(5),
                is_learner: false,
                replaces,
                is_replica: false,
            })
        };
        assert_eq!(outcome(&all, &replace(3)), Err(ChangeRefusal::BeingReplaced));
        assert!(outcome(&all, &replace(2)).is_ok());
        assert!(outcome(&all, &replace(4)).is_ok(), "it replaces the pending member");
    }

    #[test]
    fn member_is_replaced_in_its_role_at_its_urls() {
        let mut all = view(&[1, 2, 3], &[4, 5, 6]);
        all.nodes.get_mut(&5).unwrap().is_replica = true;
        let pending = MemberNode {
            peer_urls: url(3),
            votes_when_ready: true,
            replaces: 3,
            ..MemberNode::default()
        };
        all.nodes.insert(6, pending);
        for (replaces, at, is_learner) in [(4, 4, true), (5, 5, true), (6, 3, false)] {
            let is_replica = replaces == 5;
            let add = AddMember { peer_urls: url(at), is_learner, replaces, is_replica };
            assert_eq!(outcome(&all, &Change::Add(add)).err(), None, "{replaces}");
        }
    }

    #[test]
    fn replacement_is_one_change() {
        let mut all = view(&[1, 2, 3], &[4]);
        let node = all.nodes.get_mut(&4).unwrap();
        node.votes_when_ready = true;
        node.replaces = 3;
        all.active.remove(&3);
        let NextStep { step, removes } = all.next_voter().expect("it is ready");
        assert_eq!(removes, Some(3));
        let [promote, remove] =
            [ChangeMembers::AddVoterIds([4].into()), ChangeMembers::RemoveVoters([3].into())];
        assert_eq!(step, ChangeMembers::Batch(vec![promote, remove]));
        // With members 1 and 2 inactive too, the new voters have no active majority.
        all.active.remove(&2);
        all.active.remove(&1);
        assert!(all.next_voter().is_none());
    }

    /// Regression: a sole voter was never replaced, because it waited to transfer its leadership first.
    #[test]
    fn sole_voter_is_replaced_in_two_steps() {
        let mut all = view(&[1], &[2]);
        let node = all.nodes.get_mut(&2).unwrap();
        node.votes_when_ready = true;
        node.replaces = 1;
        assert!(all.next_removal().is_none(), "its replacement is not a voter yet");
        let promote = ChangeMembers::AddVoterIds([2].into());
        assert_eq!(all.next_voter(), Some(NextStep { step: promote, removes: None }));
        all.voters.insert(2);
        assert_eq!(all.next_voter(), None);
        let remove = ChangeMembers::RemoveVoters([1].into());
        assert_eq!(all.next_removal(), Some(NextStep { step: remove, removes: Some(1) }));
        all.active.remove(&2);
        assert_eq!(all.next_removal(), None, "no active voter would remain");
    }
}
