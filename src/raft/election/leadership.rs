//! Who leads: this member's view of the leader and its own role, and transfers of leadership.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::Instant as _;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::Fatal;
use openraft::metrics::RaftServerMetrics;
use openraft::raft::{TransferLeaderRequest, TransferLeaderResponse};

use super::leader_contact::LeaderContact;
use crate::clock;
use crate::raft::membership::fault_tolerance::last_acknowledged;
use crate::raft::membership::member_list::established_voters;
use crate::raft::node::{Leadership, Node};
use crate::raft::replication::lost_writes::LeaderTerm;
use crate::raft::types::{StoredMembership, TypeConfig};
use crate::tasks::watch;

impl Leadership {
    /// Whether this member refuses most of etcd's requests, as etcd's learners do.
    pub fn is_restricted_learner(&self) -> bool {
        self.is_learner && !self.is_replica
    }

    /// The leadership according to openraft, for the member `me`.
    fn of(me: u64, metrics: &RaftServerMetrics<TypeConfig>) -> Leadership {
        let membership = &metrics.membership_config;
        let is_voter = membership.voter_ids().any(|id| id == me);
        let votes_when_ready = membership.get_node(&me).map(|node| node.votes_when_ready);
        let is_learner = !is_voter && votes_when_ready == Some(false);
        let committed = &metrics.committed_membership_config;
        let replaced = committed.get_node(&me).and_then(|node| committed.get_node(&node.replaces));
        let has_joined = established_voters(committed).contains(&me) && replaced.is_none();
        Leadership {
            term: metrics.vote.leader_id.term,
            leader: metrics.current_leader,
            is_leader: metrics.state == ServerState::Leader,
            is_learner,
            is_replica: membership.get_node(&me).is_some_and(|node| node.is_replica),
            is_joining: !is_learner && !has_joined,
        }
    }
}

impl Node {
    /// The leader and this member's role.
    pub fn leadership(&self) -> Leadership {
        *self.leadership.borrow()
    }

    /// The leader and its term, as far as this member knows.
    pub fn leader_term(&self) -> Option<LeaderTerm> {
        let Leadership { term, leader, .. } = self.leadership();
        leader.map(|member| LeaderTerm { term, member })
    }

    /// Whether this member is the leader.
    pub fn is_leader(&self) -> bool {
        self.leadership.borrow().is_leader
    }

    /// Notifies of changes in [`Node::leadership`] and in the membership.
    pub fn watch_leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }

    /// How many times the leader has changed.
    pub fn leader_changes(&self) -> u64 {
        self.leader_changes.load(Ordering::Relaxed)
    }

    /// The leader, if it is alive. Like etcd, this returns `None` when the last known leader is silent.
    pub fn leader(&self) -> Option<u64> {
        self.leadership().leader.filter(|_| self.has_leader())
    }

    /// Whether this member has heard from the leader within an election timeout. On the leader itself, whether it has
    /// heard from a majority.
    pub fn has_leader(&self) -> bool {
        let leadership = self.leadership();
        let timeout = self.options.election_timeout;
        if !leadership.is_leader {
            return leadership.leader.is_some() && self.leader_contact.is_recent(timeout);
        }
        self.has_majority(timeout)
    }

    /// Whether a majority has responded to one of this leader's last three heartbeats. This detects an outage sooner
    /// than [`Node::has_leader`].
    pub fn has_recent_majority(&self) -> bool {
        self.has_majority(self.options.heartbeat_interval * 3)
    }

    /// Whether a majority has responded to this leader within `time`.
    fn has_majority(&self, time: Duration) -> bool {
        self.majority_silence().is_some_and(|silence| silence <= time)
    }

    /// How long ago a majority last responded to this leader; `None` if none has yet.
    pub(super) fn majority_silence(&self) -> Option<Duration> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let is_sole_voter = metrics.membership_config.voter_ids().eq([self.member_id()]);
        let acked = metrics.last_quorum_acked.as_deref();
        if is_sole_voter { Some(Duration::ZERO) } else { acked.map(|acked| acked.elapsed()) }
    }

    /// Notifies of changes in [`Node::has_leader`].
    pub fn watch_has_leader(&self) -> watch::Receiver<bool> {
        self.leader_contact.subscribe()
    }

    pub(crate) fn leader_contact(&self) -> &LeaderContact {
        &self.leader_contact
    }

    /// Publishes [`Node::has_leader`] and turns heartbeats on or off, four times per election timeout and whenever
    /// the leadership changes.
    pub(crate) async fn monitor_leader_contact(self: Arc<Self>) {
        let mut leadership = self.leadership.subscribe();
        let (mut role, mut role_since) = (self.leadership(), clock::now());
        loop {
            if role != self.leadership() {
                (role, role_since) = (self.leadership(), clock::now());
            }
            let has_leader = self.has_leader();
            self.leader_contact.publish(has_leader);
            if has_leader {
                self.campaigns.ended();
            }
            self.switch_heartbeats(clock::now().saturating_duration_since(role_since));
            let pause = self.options.election_timeout / 4;
            // An error means that the node is gone.
            if let Ok(Err(_)) = tokio::time::timeout(pause, leadership.changed()).await {
                return;
            }
        }
    }

    /// Waits until the leadership changes, at most for `timeout`.
    pub async fn wait_leader_change(&self, timeout: Duration) {
        let mut leadership = self.leadership.subscribe();
        // Timeout or change: either way, the caller checks the leadership again.
        drop(tokio::time::timeout(timeout, leadership.changed()).await);
    }

    /// Completes once a member other than `member` is the leader.
    pub(crate) async fn wait_other_leader(&self, member: u64) {
        let mut leadership = self.leadership.subscribe();
        // The sender lives as long as `self`.
        drop(leadership.wait_for(|now| now.leader.is_some_and(|leader| leader != member)).await);
    }

    /// Transfers leadership to the best successor. Waits until that member leads, at most for `timeout`.
    pub async fn transfer_leadership(&self, timeout: Duration) {
        // Without a majority, no member can take over.
        if !self.is_leader() || !self.has_leader() {
            return;
        }
        let Some(target) = self.best_successor() else { return };
        if tokio::time::timeout(timeout, self.transfer_leadership_to(target)).await.is_err() {
            tracing::warn!("leadership was not transferred in time");
        }
    }

    /// Transfers leadership to the voter `target` and waits until it leads. Returns false if openraft has stopped.
    ///
    /// This leader stops accepting proposals as soon as the transfer begins. If the target does not take over, a new
    /// election follows.
    pub async fn transfer_leadership_to(&self, target: u64) -> bool {
        tracing::info!(to = format!("{target:x}"), "transferring leadership");
        if !self.begin_transfer(target).await {
            return false;
        }
        let mut leadership = self.leadership.subscribe();
        leadership.wait_for(|now| now.leader == Some(target)).await.is_ok()
    }

    /// Asks `target` to take over. Returns false if openraft has stopped.
    pub(crate) async fn begin_transfer(&self, target: u64) -> bool {
        self.campaigns.transfer_began();
        self.raft.trigger().transfer_leader(target).await.is_ok()
    }

    /// Handles the leader's announcement of a transfer, to this member or to another.
    pub(crate) async fn accept_transfer(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> Result<TransferLeaderResponse<TypeConfig>, Fatal<TypeConfig>> {
        self.campaigns.transfer_began();
        if let Some(last) =
            request.last_log_id().filter(|_| *request.to_node_id() == self.member_id())
        {
            // openraft waits for the log, too, but not long enough for a slow disk. It also reports the failure.
            let log = &self.replica.log;
            drop(
                tokio::time::timeout(2 * log.flush_times().typical(), log.wait_durable(last.index))
                    .await,
            );
        }
        self.raft.handle_transfer_leader(request).await
    }

    /// Waits until `follower` has every entry that is in this leader's log now. Until then, the follower cannot win an
    /// election.
    pub async fn wait_caught_up(&self, follower: u64) {
        let mut metrics = self.raft.metrics();
        let last = metrics.borrow_watched().last_log_index;
        loop {
            let matched = last_acknowledged(&metrics.borrow_and_update(), follower);
            // An error means that openraft has stopped.
            if matched.map(|at| at.index) >= last || metrics.changed().await.is_err() {
                return;
            }
        }
    }

    /// Publishes openraft's view of members and leadership, and exits the process if openraft fails.
    pub(crate) async fn monitor_raft(self: Arc<Self>) {
        let mut metrics = self.raft.server_metrics();
        let mut running = self.raft.metrics();
        let mut published = None;
        loop {
            let mut now = metrics.borrow_and_update().clone();
            // Ignore this field, or every append on a follower would wake all tasks that watch the leadership.
            now.last_leader_contact = None;
            if published.as_ref() != Some(&now) {
                self.update_peers(&now.membership_config);
                self.publish_leadership(Leadership::of(self.member_id(), &now));
                published = Some(now);
            }
            let fatal = running.borrow_and_update().running_state.clone().err();
            if let Some(fatal) = fatal {
                return self.report_failure(&fatal);
            }
            if metrics.changed().await.is_err() {
                let fatal = running.borrow_watched().running_state.clone().err();
                return self.report_failure(&fatal.unwrap_or(Fatal::Stopped));
            }
        }
    }

    /// Updates the connections to the members of `membership`.
    fn update_peers(&self, membership: &StoredMembership) {
        let members = membership.nodes().map(|(id, node)| (*id, node.peer_urls.as_slice()));
        for changed in self.peers().set_members(members) {
            self.confirmations().close(changed);
        }
    }

    fn publish_leadership(&self, now: Leadership) {
        let before = self.leadership.send_replace(now);
        if before.leader != now.leader {
            let leader = now.leader.map(|id| format!("{id:x}"));
            tracing::info!(leader, term = now.term, "raft leader changed");
            if now.leader.is_some() {
                self.leader_changes.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    /// Reports a failure of openraft. The storage failed or an invariant is broken, so the process must not continue.
    fn report_failure(&self, fatal: &Fatal<TypeConfig>) {
        // `Fatal::Stopped` is a failure, too: openraft may report it in place of the state machine's error.
        if !self.is_stopping.load(Ordering::Relaxed) {
            tracing::error!(%fatal, "raft failed; the member exits");
            self.replica.observer.fatal(&fatal.to_string());
        }
    }
}
