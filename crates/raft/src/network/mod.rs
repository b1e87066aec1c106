//! openraft's outgoing calls. They use the standing connections of `peers/link.rs`.
//!
//! - `append`: one pipelined stream of log entries per follower
//! - `vote`: requests for votes
//! - `snapshot`: sending snapshots
//! - `failed_transfers`: whether the next snapshot is sent as files or as records

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use openraft::RaftNetworkFactory;
use openraft::errors::{NetworkError, RPCError, Unreachable};
use openraft::network::{Backoff, NetBackoff, NetTransferLeader, RPCOption};
use openraft::raft::{TransferLeaderRequest, TransferLeaderResponse};
use quorate_base::limits;
use quorate_base::metrics::PeerMetrics;
use quorate_proto::quorate::peer::peer_client::PeerClient;

use self::failed_transfers::FailedTransfers;
use super::election::campaigns::Campaigns;
use super::log::{LogStore, PurgePoint};
use super::peers::health::Problem;
use super::peers::{PeerChannel, Peers, Traffic, failure_reason, wire};
use super::recovery::regression::ConflictReporter;
use super::replica::Replica;
use super::replica::comparison::Comparison;
use super::replication::early_commit::Announcer;
use super::types::{MemberNode, TypeConfig, Vote};

mod append;
mod failed_transfers;
mod snapshot;
mod vote;

/// The minimum bandwidth between members, for timeouts that depend on the size of a message.
const PEER_BYTES_PER_SECOND_MIN: u64 = 64 * 1024;

/// Calls that wait for the receiver's disk get this multiple of openraft's timeout: about ten election timeouts.
const FLUSH_TIMEOUT_FACTOR: u32 = 27;

/// The error of an append that is overdue.
const NO_ACKNOWLEDGEMENT: &str = "the member does not acknowledge appends";

/// Creates openraft's clients.
pub(crate) struct Network {
    log: LogStore,
    peers: Arc<Peers>,
    comparison: Arc<Comparison>,
    purge_point: Arc<PurgePoint>,
    conflicts: ConflictReporter,
    campaigns: Arc<Campaigns>,
    announcer: Arc<Announcer>,
    failed_transfers: Arc<FailedTransfers>,
}

impl Network {
    pub(super) fn new(
        replica: &Replica,
        purge_point: &Arc<PurgePoint>,
        conflicts: ConflictReporter,
        campaigns: &Arc<Campaigns>,
        announcer: &Arc<Announcer>,
    ) -> Self {
        Network {
            log: replica.log.clone(),
            peers: Arc::clone(&replica.peers),
            comparison: Arc::clone(&replica.comparison),
            purge_point: Arc::clone(purge_point),
            conflicts,
            campaigns: Arc::clone(campaigns),
            announcer: Arc::clone(announcer),
            failed_transfers: Arc::default(),
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = NetworkClient;

    async fn new_client(&mut self, target: u64, node: &MemberNode) -> NetworkClient {
        self.peers.update(std::iter::once((target, node.peer_urls.as_slice())));
        NetworkClient {
            log: self.log.clone(),
            peers: Arc::clone(&self.peers),
            comparison: Arc::clone(&self.comparison),
            purge_point: Arc::clone(&self.purge_point),
            conflicts: self.conflicts.clone(),
            failed_transfers: Arc::clone(&self.failed_transfers),
            campaigns: Arc::clone(&self.campaigns),
            announcer: Arc::clone(&self.announcer),
            target,
            metrics: self.peers.metrics_of(target),
            appends: Traffic::Log,
            is_accepted: AtomicBool::new(false),
        }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &MemberNode) -> NetworkClient {
        NetworkClient { appends: Traffic::Control, ..self.new_client(target, node).await }
    }
}

/// A client for one member. openraft creates new clients for each leadership and each vote, so they own no connection.
pub(crate) struct NetworkClient {
    log: LogStore,
    peers: Arc<Peers>,
    comparison: Arc<Comparison>,
    purge_point: Arc<PurgePoint>,
    conflicts: ConflictReporter,
    campaigns: Arc<Campaigns>,
    announcer: Arc<Announcer>,
    failed_transfers: Arc<FailedTransfers>,
    target: u64,
    metrics: Arc<PeerMetrics>,
    /// The link for this client's appends, which are either entries or heartbeats.
    appends: Traffic,
    /// Whether the member has accepted the previous stream of appends, and so has checked this leader's lineage.
    is_accepted: AtomicBool,
}

fn client_on(channel: PeerChannel) -> PeerClient<PeerChannel> {
    PeerClient::new(channel)
        .max_decoding_message_size(limits::PEER_MESSAGE_BYTES_MAX)
        .max_encoding_message_size(limits::PEER_MESSAGE_BYTES_MAX)
}

impl NetworkClient {
    fn channel(&self, traffic: Traffic) -> Result<PeerChannel, Unreachable<TypeConfig>> {
        self.peers.channel(self.target, traffic).map_err(|error| Unreachable::new(&error))
    }

    /// Refuses to send entries or a snapshot once this member is taken out.
    fn check_not_taken_out(&self) -> Result<(), Unreachable<TypeConfig>> {
        if self.comparison.is_taken_out() { Err(Unreachable::new(&diverged())) } else { Ok(()) }
    }

    /// Records a failed call, and converts its error.
    fn failed(&self, status: &tonic::Status) -> RPCError<TypeConfig> {
        // The probes report a single link that is down. Here, each heartbeat would log the member's return.
        if is_refusal(status) || !self.peers.gets_only_heartbeats(self.target) {
            self.peers.mark_unreachable(self.target, status);
        }
        // Report a refusal as `Unreachable` too: after a `NetworkError`, openraft would pointlessly retry at once.
        if status.code() == tonic::Code::Unavailable || is_refusal(status) {
            Unreachable::new(status).into()
        } else {
            NetworkError::new(status).into()
        }
    }

    /// Like [`NetworkClient::failed`], for a call that was sending entries or a snapshot. If heartbeats still pass, the
    /// member counts as reachable.
    fn delivery_failed(&self, status: &tonic::Status) -> RPCError<TypeConfig> {
        let NetworkClient { peers, target, .. } = self;
        if self.appends != Traffic::Log
            || is_refusal(status)
            || peers.is_unreachable(*target)
            || !peers.is_up(*target, Traffic::Control)
        {
            return self.failed(status);
        }
        self.metrics.sent_failures.inc();
        let has_failed_before = peers.mark_delivery_failed(*target);
        let what = "a member responds to heartbeats, but does not acknowledge entries; check its disk, and that the \
                    network passes large packets (MTU)";
        // A single broken connection may be a crash, which the next heartbeat will show.
        if has_failed_before || status.message() == NO_ACKNOWLEDGEMENT {
            peers.log_problem(*target, what, &failure_reason(status));
        }
        Unreachable::new(status).into()
    }

    /// The member's `vote`, as openraft may adopt it. If it says that this member has won a later term, a copy of this
    /// member has. openraft would lead on in that term, and write other entries under the copy's log ids.
    fn reported(&self, vote: Vote) -> Vote {
        let is_own = vote.leader_id.node_id == self.peers.member_id();
        Vote { committed: vote.committed && !is_own, ..vote }
    }

    /// Records that the member has responded.
    fn succeeded(&self) {
        self.metrics.set_reachable();
        self.peers.mark_reachable(self.target);
    }
}

impl NetBackoff<TypeConfig> for NetworkClient {
    fn backoff(&self) -> Option<Backoff> {
        None
    }
}

/// How long the slowest supported connection takes to transfer `bytes`.
fn transfer_time(bytes: usize) -> Duration {
    Duration::from_millis(bytes as u64 * 1000 / PEER_BYTES_PER_SECOND_MIN)
}

/// The error of a call that would copy data from or to a member that is taken out.
pub(crate) fn diverged() -> tonic::Status {
    tonic::Status::unavailable(Problem::Diverged.to_string())
}

/// Whether the member was reached but refused the request.
fn is_refusal(status: &tonic::Status) -> bool {
    matches!(status.code(), tonic::Code::InvalidArgument | tonic::Code::FailedPrecondition)
}

impl NetTransferLeader<TypeConfig> for NetworkClient {
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let mut client = client_on(self.channel(Traffic::Control)?);
        let message = wire::transfer_request_to_pb(&request);
        let timeout = option.hard_ttl() * FLUSH_TIMEOUT_FACTOR;
        let call = self.peers.request_within(timeout, self.target, message);
        match client.transfer_leader(call).await {
            Ok(reply) => Ok(wire::transfer_reply_from_pb(reply.into_inner(), &request)),
            Err(status) => Err(self.failed(&status)),
        }
    }
}
