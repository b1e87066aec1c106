//! [`Node`]: what the layers above ask of consensus. It writes entries, forwards requests to the leader, runs read
//! rounds and reports the leader. Everything else is the job of one of its parts.
//!
//! - `start`: builds a node and spawns its tasks
//! - `clocks`: the current time, and the timestamps of new entries
//! - `feature_level`: raises the cluster's feature level

pub(super) mod clocks;
pub(super) mod feature_level;
pub(super) mod start;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use bytes::Bytes;
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResult;
use openraft::type_config::alias::OneshotReceiverOf;
use quorate_proto::quorate::command::TokenId;
use quorate_proto::quorate::peer::{
    LeaseRenewRequest, LeaseTimeToLiveReply, LeaseTimeToLiveRequest,
};
use quorate_state::level::Level;
use quorate_tasks::{clock, watch};
use tokio::sync::Notify;

use self::clocks::Clocks;
use super::election::Elections;
use super::election::leadership::{LeaderView, Leadership};
use super::engine::Engine;
use super::engine::log_reader::LogReader;
use super::health::HealthMonitor;
use super::membership::Membership;
use super::peers::{Forwarder, Peers};
use super::read_index::ReadIndex;
use super::recovery::Recovery;
use super::replica::disk_space::DiskSpace;
use super::replica::lost_writes::SentWrite;
use super::replica::state_lock::StateLock;
use super::replication::appends::Follower;
use super::replication::early_commit::Announcer;
use super::types::{LeaderTerm, LogId, MemberRole, ProposalBytes, TypeConfig};
use super::{WriteError, codec};

/// A response counts as recent for at least this long. Frequent heartbeats do not make a busy member respond sooner.
const RECENT_MIN: Duration = Duration::from_millis(300);

/// This member as a Raft node.
pub struct Node {
    /// The applied state.
    pub state: Arc<StateLock>,
    /// The room that is left for the log and for the state.
    pub disk: Arc<DiskSpace>,
    /// Reads entries.
    pub log: LogReader,
    /// The clocks that all members share.
    pub clocks: Clocks,
    /// Votes, campaigns and transfers leadership.
    pub elections: Arc<Elections>,
    /// How this member and the other voters are doing.
    pub health: Arc<HealthMonitor>,
    /// Forms the cluster and changes its members.
    pub membership: Arc<Membership>,
    /// Deals with lost entries and outdated disks.
    pub recovery: Arc<Recovery>,
    pub(super) engine: Arc<Engine>,
    view: Arc<LeaderView>,
    pub(super) read_index: Arc<ReadIndex>,
    pub(super) follower: Arc<Follower>,
    pub(super) announcer: Arc<Announcer>,
    forwarder: Forwarder,
    /// False while this member may be the first leader of a cluster that has yet to get its first feature level.
    is_founded: AtomicBool,
}

/// An entry that this member has proposed as the leader.
pub struct AppendedEntry<'n> {
    node: &'n Node,
    committed: OneshotReceiverOf<TypeConfig, LogId>,
    applied: OneshotReceiverOf<TypeConfig, ClientWriteResult<TypeConfig>>,
}

impl<'n> AppendedEntry<'n> {
    /// Returns two futures. The first completes only if the entry is committed; the second behaves like
    /// [`Node::write`].
    pub fn into_stages(
        self,
    ) -> (impl Future<Output = ()>, impl Future<Output = Result<(), WriteError>> + 'n) {
        let AppendedEntry { node, committed, applied } = self;
        let committed = async {
            if committed.await.is_err() {
                std::future::pending().await
            }
        };
        (committed, node.wait_applied(applied))
    }
}

/// Writing and forwarding.
impl Node {
    /// Proposes an entry on this member while it is `leader`. Completes once the entry is applied here. The `payload`
    /// is an [encoded proposal](super::proposal).
    ///
    /// Dropping the future does not withdraw the entry.
    pub async fn write(&self, leader: LeaderTerm, payload: Bytes) -> Result<(), WriteError> {
        if !self.may_propose() {
            return Err(WriteError::NotAppended);
        }
        self.write_at_any_level(leader, payload).await
    }

    async fn write_at_any_level(
        &self,
        leader: LeaderTerm,
        payload: Bytes,
    ) -> Result<(), WriteError> {
        let (responder, applied) = ProgressResponder::complete_only();
        self.submit(payload, leader, responder).await?;
        self.wait_applied(applied).await
    }

    /// Like [`Node::write`], for a caller that also needs to know when the entry is committed.
    pub async fn append(
        &self,
        leader: LeaderTerm,
        payload: Bytes,
    ) -> Result<AppendedEntry<'_>, WriteError> {
        if !self.may_propose() {
            return Err(WriteError::NotAppended);
        }
        let (responder, committed, applied) = ProgressResponder::new();
        self.submit(payload, leader, responder).await?;
        Ok(AppendedEntry { node: self, committed, applied })
    }

    async fn submit(
        &self,
        payload: Bytes,
        leader: LeaderTerm,
        responder: ProgressResponder<TypeConfig, ClientWriteResult<TypeConfig>>,
    ) -> Result<(), WriteError> {
        let write =
            self.engine.raft.write(ProposalBytes(payload)).with_leader(codec::leader_id(leader));
        write.responder(responder).await.map_err(|_| WriteError::Stopped)
    }

    async fn wait_applied(
        &self,
        done: OneshotReceiverOf<TypeConfig, ClientWriteResult<TypeConfig>>,
    ) -> Result<(), WriteError> {
        tokio::select! {
            biased;
            written = done => match written {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(ClientWriteError::ForwardToLeader(_))) => Err(WriteError::NotAppended),
                Ok(Err(_)) | Err(_) => Err(WriteError::Unknown),
            },
            // Once another member leads, the outcome is unknown: the new leader may commit or overwrite the entry.
            () = self.view.wait_other_leader(self.engine.member_id) => Err(WriteError::Unknown),
        }
    }

    /// Sends the encoded `group` to the leader `to.member`, which proposes the group if it still leads in `to.term`.
    /// The caller notifies `applied` when this member has applied the group.
    pub async fn forward(
        &self,
        group: Bytes,
        to: LeaderTerm,
        applied: &Notify,
        deadline: Instant,
    ) -> Result<(), WriteError> {
        // Do not forward to a leader that has gone silent. The request might or might not reach it, so the outcome
        // would be unknown. The caller waits and retries instead.
        let leader = self.leader().filter(|leader| *leader == to.member && !self.is_leader());
        let Some(leader) = leader else { return Err(WriteError::NotAppended) };
        let supported = self.engine.peers.version().supported_by(leader).unwrap_or_default();
        // A leader whose release does not support the feature level would drop unknown fields, and is about to stop.
        if supported < self.level() {
            return Err(WriteError::NotAppended);
        }
        let left = deadline.saturating_duration_since(clock::now());
        tokio::select! {
            biased;
            answer = self.forwarder.forward(to, group, applied, left) => answer,
            // Do not wait for a leader that hangs: its successor can take the write.
            () = self.view.wait_other_leader(leader) => Err(WriteError::Unknown),
        }
    }

    /// Must be called before a write is sent to `leader`; see [`Node::wait_settled`].
    pub fn sending_to(&self, leader: LeaderTerm) -> SentWrite {
        self.engine.replica.applied_leaders.sending_to(leader)
    }

    /// Waits until a write of unknown outcome is either applied here or certainly lost. Returns false if that is still
    /// unknown at `deadline`.
    pub async fn wait_settled(&self, write: SentWrite, deadline: Instant) -> bool {
        let settled = self.engine.replica.applied_leaders.wait_settled(write);
        tokio::time::timeout_at(deadline.into(), settled).await.unwrap_or(false)
    }

    /// Sends lease renewals to the leader. Returns one result per lease, as described in `peer.proto`.
    pub async fn forward_renewals(
        &self,
        request: LeaseRenewRequest,
        timeout: Duration,
    ) -> Option<Vec<i64>> {
        let leadership = self.leadership();
        let leader = leadership.leader.filter(|_| !leadership.is_leader)?;
        tokio::select! {
            biased;
            answer = self.engine.peers.renew_leases(leader, request, timeout) => answer.ok(),
            () = self.view.wait_other_leader(leader) => None,
        }
    }

    /// Requests the remaining TTL of a lease from the leader.
    pub async fn forward_time_to_live(
        &self,
        request: LeaseTimeToLiveRequest,
        timeout: Duration,
    ) -> Option<LeaseTimeToLiveReply> {
        let leadership = self.leadership();
        let leader = leadership.leader.filter(|_| !leadership.is_leader)?;
        tokio::select! {
            biased;
            answer = self.engine.peers.lease_time_to_live(leader, request, timeout) => answer.ok(),
            () = self.view.wait_other_leader(leader) => None,
        }
    }

    /// Stops the node and waits until its last write is on disk, unless the disk is full or hangs.
    pub async fn stop(&self) {
        self.engine.stop().await;
    }
}

/// Reading.
impl Node {
    /// Runs one read round. Returns an index that covers every write acknowledged before the call, `None` if the round
    /// failed.
    pub async fn read_index(&self, timeout: Duration) -> Option<u64> {
        self.read_index.run_round(timeout).await
    }

    /// Whether the applied state may be read without a read round and is still linearizable.
    pub fn can_read_locally(&self) -> bool {
        self.engine.replica.sole_member.can_read()
    }

    /// The highest index known to be committed.
    pub fn committed_index(&self) -> u64 {
        self.engine.committed_index()
    }

    /// Index of the last applied entry.
    pub fn applied_index(&self) -> u64 {
        self.engine.applied_index()
    }

    /// Notifies of changes in [`Node::applied_index`].
    pub fn watch_applied(&self) -> watch::Receiver<u64> {
        self.engine.replica.applied()
    }

    /// Whether expensive work delays entries. That never ends if the disk hangs, so callers must limit their wait.
    pub fn has_expensive_work(&self) -> bool {
        self.engine.replica.has_expensive_work()
    }

    /// 0 while authentication is disabled, otherwise a number that changes with every change of users and roles.
    pub fn auth_revision(&self) -> u64 {
        self.engine.replica.auth_revision()
    }

    /// Whether a logout has ended a token of `user`. It does not wait for the state.
    pub fn has_token_ended(&self, user: &str, token: impl FnOnce() -> TokenId) -> bool {
        quorate_state::logouts::has_ended(&self.engine.replica.logouts.read(), user, token)
    }

    /// The feature level that is in effect.
    pub fn level(&self) -> Level {
        self.engine.peers.level()
    }
}

/// The leader and the other members.
impl Node {
    /// The last known leader and this member's role.
    pub fn leadership(&self) -> Leadership {
        self.view.leadership()
    }

    /// Notifies of changes in [`Node::leadership`] and in the membership.
    pub fn watch_leadership(&self) -> watch::Receiver<Leadership> {
        self.view.watch_leadership()
    }

    /// Waits until the leadership changes, at most for `timeout`.
    pub async fn wait_leader_change(&self, timeout: Duration) {
        let mut leadership = self.watch_leadership();
        // Timeout or change: either way, the caller checks the leadership again.
        drop(tokio::time::timeout(timeout, leadership.changed()).await);
    }

    /// The leader and its term, as far as this member knows.
    pub fn leader_term(&self) -> Option<LeaderTerm> {
        let Leadership { term, leader, .. } = self.leadership();
        leader.map(|member| LeaderTerm { term, member })
    }

    /// Whether this member is the leader.
    pub fn is_leader(&self) -> bool {
        self.view.is_leader()
    }

    /// The leader, if it is alive.
    pub fn leader(&self) -> Option<u64> {
        self.view.leader()
    }

    /// Whether there is a leader that is alive. A leader counts itself only while a majority responds.
    pub fn has_leader(&self) -> bool {
        self.view.has_leader()
    }

    /// Notifies of changes in [`Node::has_leader`].
    pub fn watch_has_leader(&self) -> watch::Receiver<bool> {
        self.view.watch_has_leader()
    }

    /// Whether a majority has responded to one of this leader's last three heartbeats. This detects an outage sooner
    /// than [`Node::has_leader`].
    pub fn has_recent_majority(&self) -> bool {
        let heartbeats = (3 * self.engine.options.heartbeat_interval).max(RECENT_MIN);
        self.view.has_majority(heartbeats + self.view.network_silence())
    }

    /// How many times the leader has changed.
    pub fn leader_changes(&self) -> u64 {
        self.view.leader_changes()
    }

    /// All members, according to the last membership, committed or not.
    pub fn members(&self) -> Vec<MemberRole> {
        self.engine.members()
    }

    /// The connections to the other members.
    pub fn peers(&self) -> &Arc<Peers> {
        &self.engine.peers
    }
}
