//! [`Node`]: this member's openraft instance, its background tasks, and the interface for the layers above.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, Fatal, InitializeError, RaftError};
use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResult;
use openraft::type_config::alias::OneshotReceiverOf;
use openraft::{Raft, RaftLogReader};
use tokio::sync::{Notify, mpsc};

use super::apply::state_machine::StateMachine;
use super::election::campaigns::Campaigns;
use super::election::leader_contact::LeaderContact;
use super::health::status::Health;
use super::log::{LogStore, PurgePoint};
use super::membership::append_rate::AppendRate;
use super::network::Network;
use super::options::{NodeOptions, StartError, raft_config};
use super::peers::{Confirmations, Forwarder, Peers};
use super::recovery::crashing_entry::EntryStatus;
use super::recovery::regression::{Conflict, ConflictReporter};
use super::replica::{Replica, ReplicaParts};
use super::replication::early_commit::Announcer;
use super::replication::lost_writes::{LeaderTerm, SentWrite};
use super::replication::sole_member::SoleMember;
use super::types::{LogId, MemberNode, MemberRole, ProposalBytes, TypeConfig};
use super::{Observer, StateDir, WriteError, codec, proposal};
use crate::clock;
use crate::level::{Level, V0_3};
use crate::pb::quorate::command::Proposal;
use crate::pb::quorate::peer::{LeaseTimeToLiveReply, LeaseTimeToLiveRequest};
use crate::state::State;
use crate::tasks::{self, watch};

type OurRaft = Raft<TypeConfig, StateMachine>;

/// What a [`Node`] is built from.
pub struct NodeParts {
    /// The opened log.
    pub log: LogStore,
    /// The opened state.
    pub state: State,
    /// Holds the state on disk, and stages snapshots.
    pub state_dir: Arc<dyn StateDir>,
    /// The other members.
    pub peers: Arc<Peers>,
    /// Receives what is applied.
    pub observer: Arc<dyn Observer>,
    /// Whether the data on disk shows that this member has started before.
    pub is_restart: bool,
    /// What this member reports to other members about an entry that crashes members.
    pub entry_status: Arc<EntryStatus>,
}

/// The leader and this member's role, as far as this member knows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Leadership {
    /// This member's term.
    pub term: u64,
    /// The current leader, possibly this member.
    pub leader: Option<u64>,
    /// Whether this member is the leader.
    pub is_leader: bool,
    /// Whether this member is a learner. False if it was added as a voter and is only waiting for its promotion.
    pub is_learner: bool,
    /// Whether this member is a read replica, which is also a learner.
    pub is_replica: bool,
    /// Whether this member is becoming a voter. That ends once a committed configuration, other than a joint one, has
    /// it as a voter and no longer lists the member that it replaces.
    pub is_joining: bool,
}

/// This member's openraft instance and the tasks around it.
pub struct Node {
    pub(super) raft: OurRaft,
    pub(super) replica: Arc<Replica>,
    peers: Arc<Peers>,
    sole_member: Arc<SoleMember>,
    pub(super) leadership: watch::Sender<Leadership>,
    pub(super) leader_changes: AtomicU64,
    pub(super) health: watch::Sender<Health>,
    /// Set during shutdown: errors no longer exit the process.
    pub(super) is_stopping: AtomicBool,
    pub(super) campaigns: Arc<Campaigns>,
    pub(super) announcer: Arc<Announcer>,
    confirmations: Confirmations,
    forwarder: Forwarder,
    pub(super) leader_contact: LeaderContact,
    /// Held while the membership changes.
    pub(super) membership_change: tokio::sync::Mutex<AppendRate>,
    member_id: u64,
    /// Set if this member restarts as the sole voter. If its disk was restored from an old copy, there may be other
    /// voters that it does not know about. So it delays its campaign to give those voters time to call it. A call
    /// arrives in either case: if they have a leader, that leader sends heartbeats, and if they have none, each of them
    /// contacts all other members.
    pub(super) delays_campaign: bool,
    pub(super) purge_point: Arc<PurgePoint>,
    pub(super) options: NodeOptions,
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

impl Node {
    /// Recovers the node and starts it on the current runtime.
    ///
    /// # Errors
    /// If the configuration is invalid, or openraft finds that log and state do not match.
    pub async fn start(options: NodeOptions, parts: NodeParts) -> Result<Arc<Node>, StartError> {
        let config = Arc::new(raft_config(&options)?);
        let NodeParts { log, state, state_dir, peers, observer, is_restart, entry_status } = parts;
        let member_id = peers.member_id();
        let sole_member = Arc::new(SoleMember::new(member_id));
        sole_member.set_term_at_start(saved_term(&log).await?);
        let delays_campaign = is_restart && log.is_sole_voter(member_id);
        let observer_of_votes = Arc::clone(&sole_member);
        log.set_vote_hook(Box::new(move |vote| observer_of_votes.voted(vote)));
        let observer_of_members = Arc::clone(&sole_member);
        log.set_membership_hook(Box::new(move |stored| {
            observer_of_members.membership_changed(stored);
        }));
        let replica = Replica::new(ReplicaParts {
            state,
            state_options: options.state_options,
            log: log.clone(),
            observer,
            state_dir,
            peers: Arc::clone(&peers),
            sole_member: Arc::clone(&sole_member),
        });
        let purge_point = Arc::new(PurgePoint::default());
        let (conflict_reporter, conflicts) = ConflictReporter::new();
        let campaigns = Arc::new(Campaigns::new(log.clone(), options.election_timeout));
        let announcer = Arc::new(Announcer::new(log.clone(), Arc::clone(&peers)));
        let network = Network::new(&peers, &purge_point, conflict_reporter, &campaigns, &announcer);
        let skip_entry = options.skip_entry.as_ref();
        let machine = StateMachine::open(Arc::clone(&replica), &entry_status, skip_entry).await?;
        let raft = Raft::new(member_id, config, network, log, machine)
            .await
            .map_err(|fatal| StartError(fatal.to_string()))?;
        let recovered = raft.with_raft_state(|state| state.membership_state.effective().clone());
        let recovered = recovered.await.map_err(|fatal| StartError(fatal.to_string()))?;
        sole_member.membership_recovered(&recovered);
        let leadership = watch::Sender::new(Leadership::default());
        let leader_changes = AtomicU64::new(0);
        let leader_contact = LeaderContact::new();
        let node = Arc::new(Node {
            raft,
            replica,
            forwarder: Forwarder::new(Arc::clone(&peers)),
            peers,
            sole_member,
            leadership,
            leader_changes,
            health: watch::Sender::new(Health::default()),
            is_stopping: AtomicBool::new(false),
            campaigns,
            announcer,
            confirmations: Confirmations::default(),
            leader_contact,
            membership_change: tokio::sync::Mutex::default(),
            member_id,
            delays_campaign,
            purge_point,
            options,
        });
        node.spawn_tasks(conflicts);
        Ok(node)
    }

    fn spawn_tasks(self: &Arc<Self>, conflicts: mpsc::UnboundedReceiver<Conflict>) {
        tasks::spawn("raft-status", Arc::clone(self).monitor_raft());
        tasks::spawn("leader-contact", Arc::clone(self).monitor_leader_contact());
        tasks::spawn_dedicated("health", Arc::clone(self).monitor_health());
        tasks::spawn("supervise", Arc::clone(self).supervise());
        tasks::spawn("failover", Arc::clone(self).fail_over());
        tasks::spawn("leader-access", Arc::clone(self).check_access_to_leader());
        tasks::spawn("checkpoints", Arc::clone(self).checkpoint_and_purge());
        tasks::spawn("enable-elections", Arc::clone(self).enable_elections());
        tasks::spawn("stale-disk", Arc::clone(self).stop_on_stale_disk());
        tasks::spawn("log-regressions", Arc::clone(self).handle_log_regressions(conflicts));
        tasks::spawn("feature-level", Arc::clone(self).raise_feature_level());
        tasks::spawn("membership", Arc::clone(self).maintain_membership());
        tasks::spawn("majority", Arc::clone(self).report_majority());
        tasks::spawn("removal-check", Arc::clone(self).detect_removal());
        if let Some(skip) = &self.options.skip_entry {
            tasks::spawn("purge-crashing-entry", Arc::clone(self).purge_crashing_entry(skip.index));
        }
    }

    /// Forms a new cluster of `members`. Every initial member calls this with the same list.
    pub async fn initialize(&self, members: BTreeMap<u64, MemberNode>) -> Result<(), StartError> {
        match self.raft.initialize(members).await {
            // The cluster already exists, because of an earlier start or because another member formed it.
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(error) => Err(StartError(error.to_string())),
        }
    }

    /// Whether this member belongs to a cluster that has been formed.
    pub async fn is_initialized(&self) -> Result<bool, StartError> {
        self.raft.is_initialized().await.map_err(|fatal| StartError(fatal.to_string()))
    }

    /// Starts an election now if this member is the sole voter.
    pub(super) async fn campaign_if_sole_voter(&self) {
        let metrics = self.raft.server_metrics();
        let is_sole_voter = {
            let metrics = metrics.borrow_watched();
            metrics.membership_config.voter_ids().eq([self.member_id])
        };
        if is_sole_voter && let Err(fatal) = self.raft.trigger().elect(false).await {
            tracing::warn!(%fatal, "cannot campaign");
        }
    }

    pub(crate) fn raft(&self) -> &OurRaft {
        &self.raft
    }

    /// The state with its log, clock and peers.
    pub fn replica(&self) -> &Arc<Replica> {
        &self.replica
    }

    pub(super) fn member_id(&self) -> u64 {
        self.member_id
    }

    /// The minimum time that a follower waits for a leader before it campaigns.
    pub(super) fn election_timeout(&self) -> Duration {
        self.options.election_timeout
    }

    /// The streams on which read rounds request confirmations from other voters.
    pub(super) fn confirmations(&self) -> &Confirmations {
        &self.confirmations
    }

    /// The other members.
    pub fn peers(&self) -> &Arc<Peers> {
        &self.peers
    }

    /// The cluster clock in milliseconds, as far as this member knows it; 0 before the first entry.
    pub fn clock_ms(&self) -> u64 {
        self.replica.clock.read(clock::now())
    }

    /// The timestamp for a new entry. `None` unless this member leads and has applied every entry of earlier terms.
    pub fn timestamp_ms(&self) -> Option<u64> {
        let leadership = self.leadership();
        if !leadership.is_leader {
            return None;
        }
        self.replica.clock.timestamp(leadership.term, clock::now(), clock::unix_ms)
    }

    /// The time of day for a new entry; 0 if the cluster's feature level is too low to store times of day.
    pub fn time_of_day_ms(&self) -> u64 {
        let is_stored = self.peers().version().cluster_version().level >= crate::level::V0_4;
        if is_stored { self.replica.time_of_day.unix_ms() } else { 0 }
    }

    /// Like [`Node::timestamp_ms`], but a new leader waits until it has caught up, at most until `deadline`.
    pub async fn wait_timestamp_ms(&self, deadline: Instant) -> Option<u64> {
        if let Some(timestamp) = self.timestamp_ms() {
            return Some(timestamp);
        }
        let mut applied = self.replica.applied();
        let mut leadership = self.leadership.subscribe();
        let mut timestamp = self.timestamp_ms();
        while timestamp.is_none() && self.is_leader() {
            tokio::select! {
                biased;
                () = tokio::time::sleep_until(deadline.into()) => return None,
                // Both senders live as long as `self`, so `changed` cannot fail. Just check again.
                _ = applied.changed() => {}
                _ = leadership.changed() => {}
            }
            timestamp = self.timestamp_ms();
        }
        timestamp
    }

    /// Whether the applied state may be read without a read round and is still linearizable.
    pub fn can_read_locally(&self) -> bool {
        self.sole_member.can_read()
    }

    /// Index of the last applied entry.
    pub fn applied_index(&self) -> u64 {
        self.replica.applied_index()
    }

    /// The highest index known to be committed.
    pub fn committed_index(&self) -> u64 {
        let metrics = self.raft.data_metrics();
        let metrics = metrics.borrow_watched();
        metrics.local_committed.as_ref().map_or(0, |id| id.index())
    }

    /// Waits until openraft has processed every message that was sent to it so far.
    pub(super) async fn wait_queue_drained(&self) -> Result<(), Fatal<TypeConfig>> {
        self.raft.with_raft_state(|_| ()).await
    }

    /// Whether this member leads and `follower` has acknowledged entries of this cluster incarnation.
    pub(super) fn has_acknowledged(&self, follower: u64) -> bool {
        let acknowledged = self.acknowledged_by(follower);
        acknowledged
            .is_some_and(|acknowledged| self.replica.identifies_incarnation(acknowledged.index))
    }

    /// All members, according to the last membership, committed or not.
    pub fn members(&self) -> Vec<MemberRole> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let membership = &metrics.membership_config;
        let voters: Vec<u64> = membership.voter_ids().collect();
        let listed = |id| MemberRole { id, is_voter: voters.contains(&id) };
        membership.nodes().map(|(id, _)| listed(*id)).collect()
    }

    /// Proposes an entry on this member while it is `leader`. Completes once the entry is applied here.
    ///
    /// Dropping the future does not withdraw the entry.
    pub async fn write(&self, leader: LeaderTerm, proposal: &Proposal) -> Result<(), WriteError> {
        self.write_at(self.peers.version().cluster_version().level, leader, proposal).await
    }

    /// Like [`Node::write`], for a proposal whose groups may have been `encoded` in advance.
    pub(crate) async fn write_encoded(
        &self,
        leader: LeaderTerm,
        proposal: &Proposal,
        encoded: Option<proposal::EncodedGroups>,
    ) -> Result<(), WriteError> {
        let level = self.peers.version().cluster_version().level;
        let payload = encoded.and_then(|encoded| encoded.finish(level, proposal));
        self.write_payload(leader, payload.unwrap_or_else(|| proposal::encode(level, proposal)))
            .await
    }

    /// Like [`Node::write`], encoding the entry for `level`.
    pub(super) async fn write_at(
        &self,
        level: Level,
        leader: LeaderTerm,
        proposal: &Proposal,
    ) -> Result<(), WriteError> {
        self.write_payload(leader, proposal::encode(level, proposal)).await
    }

    async fn write_payload(&self, leader: LeaderTerm, payload: Bytes) -> Result<(), WriteError> {
        let (responder, applied) = ProgressResponder::complete_only();
        self.submit(payload, leader, responder).await?;
        self.wait_applied(applied).await
    }

    /// Like [`Node::write`], for a caller that also needs to know when the entry is committed.
    pub async fn append(
        &self,
        leader: LeaderTerm,
        proposal: &Proposal,
    ) -> Result<AppendedEntry<'_>, WriteError> {
        let level = self.peers.version().cluster_version().level;
        let (responder, committed, applied) = ProgressResponder::new();
        self.submit(proposal::encode(level, proposal), leader, responder).await?;
        Ok(AppendedEntry { node: self, committed, applied })
    }

    async fn submit(
        &self,
        payload: Bytes,
        leader: LeaderTerm,
        responder: ProgressResponder<TypeConfig, ClientWriteResult<TypeConfig>>,
    ) -> Result<(), WriteError> {
        let write = self.raft.write(ProposalBytes(payload)).with_leader(codec::leader_id(leader));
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
            () = self.wait_other_leader(self.member_id) => Err(WriteError::Unknown),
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
        let version = self.peers.version();
        if version.supported_by(leader).unwrap_or_default() < version.cluster_version().level {
            // Do not forward to a leader whose release does not support the cluster's feature level. It would drop
            // unknown fields, and is about to stop anyway.
            return Err(WriteError::NotAppended);
        }
        let left = deadline.saturating_duration_since(clock::now());
        tokio::select! {
            biased;
            answer = self.forwarder.forward(to, group, applied, left) => answer,
            // Do not wait for a leader that hangs: its successor can take the write.
            () = self.wait_other_leader(leader) => Err(WriteError::Unknown),
        }
    }

    /// Must be called before a write is sent to `leader`; see [`Node::wait_settled`].
    pub fn sending_to(&self, leader: LeaderTerm) -> SentWrite {
        self.replica.applied_leaders.sending_to(leader)
    }

    /// Waits until a write of unknown outcome is either applied here or certainly lost. Returns false if that is still
    /// unknown at `deadline`.
    pub async fn wait_settled(&self, write: SentWrite, deadline: Instant) -> bool {
        // Below feature level 2, a write is never certainly lost: the leader may run an earlier release, which appends
        // a forwarded write in any term.
        if self.peers.version().cluster_version().level < V0_3 {
            return false;
        }
        let settled = self.replica.applied_leaders.wait_settled(write);
        tokio::time::timeout_at(deadline.into(), settled).await.unwrap_or(false)
    }

    /// Sends lease renewals to the leader. Returns one result per lease, as described in `peer.proto`.
    pub async fn forward_renewals(&self, ids: Vec<i64>, timeout: Duration) -> Option<Vec<i64>> {
        let leadership = self.leadership();
        let leader = leadership.leader.filter(|_| !leadership.is_leader)?;
        tokio::select! {
            biased;
            answer = self.peers.renew_leases(leader, ids, timeout) => answer.ok(),
            () = self.wait_other_leader(leader) => None,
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
            answer = self.peers.lease_time_to_live(leader, request, timeout) => answer.ok(),
            () = self.wait_other_leader(leader) => None,
        }
    }

    /// Stops the node and waits until its last write is on disk, unless the disk is full.
    pub async fn stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        // First make the log stop waiting for disk space, because openraft may be blocked on writing its vote.
        self.replica.log.begin_close();
        self.replica.disk.state.close();
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "raft did not shut down cleanly");
        }
    }
}

/// The term of the vote that was saved before this start.
async fn saved_term(log: &LogStore) -> Result<u64, StartError> {
    let vote = log.clone().read_vote().await.map_err(|error| StartError(error.to_string()))?;
    Ok(vote.map_or(0, |vote| vote.leader_id.term))
}
