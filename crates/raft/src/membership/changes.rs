//! Membership changes: adding, promoting, replacing, updating and removing members.
//!
//! The leader makes one change at a time, based on the current membership. Every new member joins as a learner. If it
//! was added as a voter, it is a *pending voter*, and is promoted once it has caught up and responds. So growing from
//! one voter to two does not block writes, whereas etcd accepts no writes until the second member runs. If a leader
//! does not complete a change, the next leader completes it. A *read replica* stays a learner.
//!
//! **Invariants:**
//! - A member becomes a voter only if it has caught up, has the leader's digest, and has responded recently. The leader
//!   promotes it by itself only if a majority of the resulting voters has also responded recently.
//! - Member ids are never reused; see `peers/removed_members.rs`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::raft::Precondition;
use quorate_base::identity::MemberId;
use quorate_base::limits;
use quorate_proto::quorate::peer::change_request::Change;
use quorate_proto::quorate::peer::{AddMember, ChangeRefusal, ChangeReply, ChangeRequest};
use quorate_state::level::FLOOR;
use quorate_tasks::clock;

use super::Membership;
use super::append_rate::AppendRate;
use super::join::has_leader;
use super::plan::{MembershipView, Plan, Step};
use crate::engine::Engine;
use crate::replica::member_list::list_members;
use crate::types::StoredMembership;

/// Why a step was not made.
enum StepError {
    /// The membership has changed in the meantime, or it or the leader's first entry is not committed yet.
    Outdated,
    /// Another member leads, and nothing was written.
    NotLeader,
    /// The change was written, but it may or may not be committed.
    Unknown,
}

impl Membership {
    async fn membership_view(
        &self,
        membership: &StoredMembership,
        append_rate: &mut AppendRate,
    ) -> MembershipView {
        let started =
            self.engine.replica.state.read_async().await.members().keys().copied().collect();
        let metrics = self.engine.raft.metrics();
        let metrics = metrics.borrow_watched();
        let last = metrics.last_log_index.unwrap_or(0);
        let replication = metrics.replication.iter().flatten();
        let matched =
            replication.map(|(id, matched)| (*id, matched.as_ref().map_or(0, |entry| entry.index)));
        MembershipView {
            nodes: membership.nodes().map(|(id, node)| (*id, node.clone())).collect(),
            voters: membership.voter_ids().collect(),
            started,
            active: self.active_members(&metrics),
            unverified: self.unverified_members(membership),
            matched: matched.chain([(self.engine.member_id, last)]).collect(),
            last,
            recent_entries: append_rate.record(clock::now(), last),
        }
    }

    /// See [`MembershipView::unverified`].
    fn unverified_members(&self, membership: &StoredMembership) -> BTreeSet<u64> {
        let Engine { peers, replica, .. } = &*self.engine;
        let changed_at = membership.log_id().map_or(0, |log_id| log_id.index);
        let is_taken_out = |id: u64| peers.health().report_of(id).is_taken_out();
        // A new member has copied the leader's data, so its vote would decide every dispute for the leader.
        let is_undisputed = replica.comparison.dissenters().into_iter().all(is_taken_out);
        let is_verified = |id: u64| {
            is_undisputed && replica.comparison.is_equal_since(id, changed_at) && !is_taken_out(id)
        };
        membership.nodes().map(|(id, _)| *id).filter(|id| !is_verified(*id)).collect()
    }

    /// Applies a change, provided that the membership is still `seen`, for which the change was planned. Writes one
    /// entry, or two if a majority of the old voters and a majority of the new voters could be disjoint.
    async fn apply_step(&self, seen: &StoredMembership, step: Step) -> Result<(), StepError> {
        tracing::debug!(%step, "changing the membership");
        let last_membership_log_id = *seen.log_id();
        let unchanged = Precondition::LastMembershipLogId { last_membership_log_id };
        let written = self.engine.raft.change_membership_if(step, false, [unchanged]);
        let written = tokio::time::timeout(4 * self.engine.election_timeout(), written).await;
        let is_unchanged = || self.engine.membership().log_id() == seen.log_id();
        match written {
            Ok(Ok(_)) => Ok(()),
            // A refusal is certain only if the membership is unchanged, because it may concern the second of two
            // entries.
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

    /// Performs `change` if this member leads, and the members have the ids in `expected`, unless that is empty.
    ///
    /// # Errors
    /// See [`ChangeRefusal`]. The membership is unchanged after every error except `Unknown`.
    pub async fn change(
        &self,
        change: &Change,
        expected: &[u64],
    ) -> Result<ChangeReply, ChangeRefusal> {
        // etcd's API trusts the operator with new URLs. A tool that moves all members must not cut them off in turn.
        if let Change::Move(moved) = change
            && !expected.is_empty()
        {
            self.check_reachable(&moved.peer_urls).await?;
        }
        let mut append_rate = self.changing.lock().await;
        let started_at = clock::now();
        loop {
            // Allow retries for one election timeout: a new cluster first has to raise its feature level, and a new
            // leader needs responses from the other members.
            let is_early =
                clock::now().saturating_duration_since(started_at) < self.engine.election_timeout();
            if let Some(reply) =
                self.try_change(change, expected, &mut append_rate, is_early).await?
            {
                return Ok(reply);
            }
            tokio::time::sleep(limits::MEMBERS_POLL).await;
        }
    }

    /// Checks that a member of this cluster responds at each of `urls`.
    async fn check_reachable(&self, urls: &[String]) -> Result<(), ChangeRefusal> {
        let peers = &self.engine.peers;
        for url in urls {
            if !has_leader(peers.connector(), url, peers.cluster_id()).await {
                return Err(ChangeRefusal::UrlUnreachable);
            }
        }
        Ok(())
    }

    /// Like [`Membership::change`], at the request of another member. A self-repair is refused while the member that it
    /// would replace responds, or two machines with the same settings would evict each other forever. Followers check
    /// that, too, because the member may be their leader.
    pub(crate) async fn change_for_peer(
        &self,
        change: &Change,
        expected: &[u64],
        is_self_repair: bool,
    ) -> Result<ChangeReply, ChangeRefusal> {
        if is_self_repair && let Change::Add(AddMember { replaces, peer_urls, .. }) = change {
            // These differ if the caller takes the place of its pending replacement.
            let membership = self.engine.membership();
            let former = membership
                .nodes()
                .filter(|(id, node)| *id == replaces || node.peer_urls == *peer_urls);
            let calls = Vec::from_iter(former.map(|(id, _)| self.engine.peers.responds(*id)));
            if join_all(calls).await.contains(&true) {
                return Err(ChangeRefusal::UrlInUse);
            }
        }
        self.change(change, expected).await
    }

    /// Performs `change`, or returns `None` if it must be retried. With `is_early`, transient refusals also return
    /// `None`.
    async fn try_change(
        &self,
        change: &Change,
        expected: &[u64],
        append_rate: &mut AppendRate,
        is_early: bool,
    ) -> Result<Option<ChangeReply>, ChangeRefusal> {
        if !self.view.is_leader() {
            return Err(ChangeRefusal::NotLeader);
        }
        if self.engine.peers.level() < FLOOR {
            return if is_early { Ok(None) } else { Err(ChangeRefusal::NotCapable) };
        }
        let seen = self.engine.membership();
        // Complete an unfinished change before planning the next.
        if seen.get_joint_config().len() > 1 {
            self.leave_joint_config(&seen).await;
            return Ok(None);
        }
        let view = self.membership_view(&seen, append_rate).await;
        view.check_expected(expected)?;
        match view.check(change, self.engine.member_id, self.engine.options.strict_reconfig_check) {
            // A new leader may not have heard from the other members yet.
            Err(ChangeRefusal::Unhealthy | ChangeRefusal::LearnerNotReady) if is_early => {
                return Ok(None);
            }
            checked => checked?,
        }
        let new_id = |urls: &[String]| self.new_id(urls, &view);
        let Plan { step, added } = view.plan(change, self.engine.options.learners_max, new_id)?;
        debug_assert!(
            added.is_none_or(|id| !view.nodes.contains_key(&id)),
            "member ids are never reused"
        );
        if let Change::Promote(id) = change {
            debug_assert!(view.can_vote(*id), "a new voter has caught up and responds");
        }
        if *change == Change::Remove(self.engine.member_id) {
            // Transfer leadership first and let the successor remove this member, so that there is always a leader.
            self.elections.transfer_leadership(self.engine.election_timeout()).await;
            return Err(ChangeRefusal::NotLeader);
        }
        match self.apply_step(&seen, step).await {
            Ok(()) => {}
            Err(StepError::Outdated) => return Ok(None),
            Err(StepError::NotLeader) => return Err(ChangeRefusal::NotLeader),
            Err(StepError::Unknown) => return Err(ChangeRefusal::Unknown),
        }
        if matches!(change, Change::Promote(_)) {
            self.engine.peers.metrics().promotions.fetch_add(1, Relaxed);
        }
        let members = list_members(&*self.engine.replica.state.read_async().await);
        let refusal = ChangeRefusal::None.into();
        Ok(Some(ChangeReply { refusal, added: added.unwrap_or(0), members }))
    }

    /// Whether `change` is subject to the check that refuses changes that would endanger the majority.
    pub fn protects_majority(&self, change: &Change) -> bool {
        let adds_voter = matches!(change, Change::Add(AddMember { is_learner: false, .. }));
        adds_voter && self.engine.options.strict_reconfig_check
    }

    /// Sends `change` to the leader.
    ///
    /// # Errors
    /// As for [`Membership::change`].
    pub async fn forward_change(
        &self,
        change: Change,
        expected: &[u64],
        timeout: Duration,
    ) -> Result<ChangeReply, ChangeRefusal> {
        let leader = self
            .view
            .leader()
            .filter(|_| !self.view.is_leader())
            .ok_or(ChangeRefusal::NotLeader)?;
        let expected_members = expected.to_vec();
        let request =
            ChangeRequest { change: Some(change), is_self_repair: false, expected_members };
        tokio::select! {
            biased;
            answer = self.engine.peers.change_members(leader, request, timeout) => answer,
            () = self.view.wait_other_leader(leader) => Err(ChangeRefusal::Unknown),
        }
    }

    /// An id that no member has or ever had.
    fn new_id(&self, peer_urls: &[String], view: &MembershipView) -> u64 {
        // This lock does not block: there was no `await` since the view was created, so the state is still idle.
        let state = self.engine.replica.state.read();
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
    pub(crate) async fn maintain(self: Arc<Self>) {
        let mut leadership = self.view.watch_leadership();
        loop {
            let leads = leadership.borrow_and_update().is_leader;
            let has_more = leads && (!self.view.has_leader() || self.maintain_once().await);
            let changed = leadership.changed();
            // Poll while there is work. Otherwise sleep until the leadership's watch is notified.
            let pause = if has_more { limits::MEMBERS_POLL } else { Duration::MAX };
            if let Ok(Err(_)) = tokio::time::timeout(pause, changed).await {
                return;
            }
        }
    }

    /// Performs the next step, if there is one. Returns true if there is more to do later.
    async fn maintain_once(&self) -> bool {
        let mut append_rate = self.changing.lock().await;
        let seen = self.engine.membership();
        if seen.get_joint_config().len() > 1 {
            self.leave_joint_config(&seen).await;
            return true;
        }
        let view = self.membership_view(&seen, &mut append_rate).await;
        if let Some(next) = view.next_voter().or_else(|| view.next_removal()) {
            // A leader does not remove itself. Its successor makes this step.
            if next.removes == Some(self.engine.member_id) {
                self.elections.transfer_leadership(self.engine.election_timeout()).await;
            } else {
                // The next round checks the membership again.
                drop(self.apply_step(&seen, next.step).await);
            }
            return true;
        }
        view.voters_and_pending() != view.voters || view.replaced_voter().is_some()
    }
}
