//! The gRPC service `Peer`, which answers the calls of other members.

use std::any::Any;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt};
use parking_lot::Mutex;
use quorate_base::config::SkipEntry;
use quorate_base::limits;
use quorate_proto::quorate::command::Group;
use quorate_proto::quorate::peer::peer_server::Peer;
use quorate_proto::quorate::peer::{
    AppendRequest, AppendResponse, AwaitAppliedReply, AwaitAppliedRequest, ChangeRefusal,
    ChangeReply, ChangeRequest, ConfirmReply, ConfirmRequest, EntryFateReply, EntryFateRequest,
    FetchSnapshotRequest, ForwardOutcome, ForwardReply, ForwardRequest, HashReply, HashRequest,
    KeptFile, KeptFilesReply, KeptFilesRequest, LeaseRenewReply, LeaseRenewRequest,
    LeaseTimeToLiveReply, LeaseTimeToLiveRequest, MembersReply, MembersRequest, ProposeReply,
    ProposeRequest, PublishReply, PublishRequest, ReadIndexReply, ReadIndexRequest,
    RecordReadsReply, RecordReadsRequest, RedisStatusReply, RedisStatusRequest, RejoinReply,
    RejoinRequest, SnapshotFrame, SnapshotReply, Standing, StandingReply, StandingRequest,
    Subscriptions, SubscriptionsRequest, TransferLeaderReply, TransferLeaderRequest, VoteRequest,
    VoteResponse,
};
use quorate_tasks::clock;
use tonic::{Request, Response, Status, Streaming};

use super::WriteError;
use super::apply::crashing_entry::EntryStatus;
use super::codec::{self, offload};
use super::log::LogStore;
use super::membership::empty_disk::is_blank;
use super::membership::join::STARTING_BLANK;
use super::membership::waiting::Waiting;
use super::network::diverged;
use super::node::Node;
use super::peers::bootstrap_plan::{BaseSnapshot, BootstrapPlan, BootstrapStatus};
use super::peers::{NOT_APPENDED, Peers, ReturnAddress, incarnation_in, wire};
use super::recovery::rejoin::{check_not_forked, rejoin_reply};
use super::replication::deferred::defer;
use super::snapshot::receive_snapshot;

/// Handles the requests of other members that the raft layer cannot answer itself.
pub trait PeerRequestHandler: Send + Sync + 'static {
    /// Proposes a follower's group, provided that this member is the leader of `term`; 0 means the current term.
    /// Completes once the group is applied on this member.
    fn propose(&self, group: Group, term: u64) -> BoxFuture<'_, Result<(), WriteError>>;
    /// A read index for a follower. Concurrent requests share a read round.
    fn read_index(&self) -> BoxFuture<'_, Option<u64>>;
    /// Renews leases for a follower. Returns one result per lease, or `None` if this member does not lead.
    fn renew_leases(&self, request: LeaseRenewRequest) -> BoxFuture<'_, Option<Vec<i64>>>;
    /// The remaining TTL of a lease, for a follower. `None` if this member does not lead.
    fn lease_time_to_live(
        &self,
        request: LeaseTimeToLiveRequest,
    ) -> BoxFuture<'_, Option<LeaseTimeToLiveReply>>;
    /// The checksum of the history up to `revision`, if it can be computed.
    fn hash(self: Arc<Self>, revision: i64) -> BoxFuture<'static, Option<HashReply>>;
    /// Passes a request to the front end that knows its type, and returns the reply. `None` if there is none.
    fn call_front_end(self: Arc<Self>, request: &dyn Any) -> Option<FrontEndReply>;
}

/// The reply to a call that the front ends of two members exchange outside of the log. Only they know what it means.
pub type FrontEndReply = BoxFuture<'static, Box<dyn Any>>;

/// The gRPC service `Peer` of one member.
///
/// The service starts before the member takes part in the cluster. That lets the members of a new cluster find out from
/// each other that the cluster is new, and lets restarting members find out what they may have lost. Calls other than
/// `Standing`, `Recall` and `FateOfEntry` are refused until [`PeerService::set_node`] is called.
pub struct PeerService {
    peers: Arc<Peers>,
    /// Learns who calls while this member has no files.
    waiting: Arc<Waiting>,
    /// False until the member knows its ids. Those of `peers` are then only the ones from its flags.
    has_identity: bool,
    bootstrap_status: BootstrapStatus,
    entry_status: Arc<EntryStatus>,
    log: OnceLock<LogStore>,
    running: OnceLock<Running>,
    refused_leader_at: Mutex<Option<Instant>>,
}

/// Answers calls once the node runs.
struct Running {
    node: Arc<Node>,
    handler: Arc<dyn PeerRequestHandler>,
}

impl Running {
    /// Refuses a call that reads or replaces the state, if this member is taken out.
    fn check_not_taken_out(&self) -> Result<(), Status> {
        if self.node.engine.replica.comparison.is_taken_out() { Err(diverged()) } else { Ok(()) }
    }
}

impl PeerService {
    /// Creates the service. If the member has data, call [`PeerService::set_log`] before serving any request.
    pub fn new(peers: Arc<Peers>, waiting: Arc<Waiting>) -> Arc<Self> {
        Self::create(peers, waiting, true)
    }

    /// The service of a member without files that still looks for its cluster. It refuses every call with the reason
    /// that it has no data, so it is neither mistaken for its former self nor counted for a new cluster.
    pub fn without_identity(peers: Arc<Peers>, waiting: Arc<Waiting>) -> Arc<Self> {
        Self::create(peers, waiting, false)
    }

    fn create(peers: Arc<Peers>, waiting: Arc<Waiting>, has_identity: bool) -> Arc<Self> {
        Arc::new(PeerService {
            peers,
            waiting,
            has_identity,
            bootstrap_status: BootstrapStatus::default(),
            entry_status: Arc::default(),
            log: OnceLock::new(),
            running: OnceLock::new(),
            refused_leader_at: Mutex::default(),
        })
    }

    /// What this member reports to other members about an entry that crashes members.
    pub fn entry_status(&self) -> &Arc<EntryStatus> {
        &self.entry_status
    }

    /// What this member reports to other members about the start of the cluster.
    pub fn bootstrap_status(&self) -> &BootstrapStatus {
        &self.bootstrap_status
    }

    /// Provides the log that is used to answer restarting members.
    ///
    /// # Panics
    /// If it is called twice.
    pub fn set_log(&self, log: LogStore) {
        let is_first = self.log.set(log).is_ok();
        assert!(is_first, "the log is set once");
    }

    /// When a leader last called, and was refused because the node did not run yet.
    pub fn refused_leader_at(&self) -> Option<Instant> {
        *self.refused_leader_at.lock()
    }

    /// Starts answering all calls, with `node` and `handler`.
    ///
    /// # Panics
    /// If it is called twice.
    pub fn set_node(&self, node: Arc<Node>, handler: Arc<dyn PeerRequestHandler>) {
        let is_first = self.running.set(Running { node, handler }).is_ok();
        assert!(is_first, "the node is set once");
    }

    /// Checks the caller's identity. Returns its id and the running node.
    fn check<T>(&self, request: &Request<T>) -> Result<(u64, &Running), Status> {
        self.running(self.identify(request)?)
    }

    /// Checks the caller's identity, and records where it calls from. Returns its id.
    fn identify<T>(&self, request: &Request<T>) -> Result<u64, Status> {
        self.identify_caller(request, false)
    }

    /// Like [`PeerService::identify`]. `is_starting` is set for a call that a process makes only at its start.
    fn identify_caller<T>(&self, request: &Request<T>, is_starting: bool) -> Result<u64, Status> {
        let from = self.identified_peers()?.check(request.metadata())?;
        if let Some(address) = request.extensions().get::<ReturnAddress>() {
            self.peers.record_return_address(from, *address, is_starting);
        }
        Ok(from)
    }

    /// Like [`PeerService::check`], for a call that only a leader makes.
    fn check_leader<T>(&self, request: &Request<T>) -> Result<(u64, &Running), Status> {
        let from = self.identified_peers()?.check_leader(request.metadata())?;
        self.running(from).inspect_err(|_| *self.refused_leader_at.lock() = Some(clock::now()))
    }

    fn identified_peers(&self) -> Result<&Peers, Status> {
        if self.has_identity { Ok(&self.peers) } else { Err(Status::unavailable(STARTING_BLANK)) }
    }

    fn running(&self, from: u64) -> Result<(u64, &Running), Status> {
        let running = self.running.get();
        Ok((from, running.ok_or_else(|| Status::unavailable("the member is starting"))?))
    }

    /// Checks the caller's identity, and lets a front end answer. If none knows the request, the reply is empty.
    async fn call_front_end<T: Any + Default>(
        &self,
        request: Request<impl Any>,
    ) -> Result<Response<T>, Status> {
        let (_, running) = self.check(&request)?;
        let Some(reply) = Arc::clone(&running.handler).call_front_end(request.get_ref()) else {
            return Ok(Response::new(T::default()));
        };
        let reply = reply.await.downcast();
        Ok(Response::new(*reply.map_err(|_| Status::internal("the reply has the wrong type"))?))
    }

    async fn answer_vote(
        &self,
        request: Request<VoteRequest>,
        is_pre_vote: bool,
    ) -> Result<Response<VoteResponse>, Status> {
        let (from, running) = self.check(&request)?;
        let own = running.node.engine.replica.log.saved_vote();
        let mut request = request.into_inner();
        let claim =
            wire::claim_from_pb(request.lineage.take(), request.committed).map_err(malformed)?;
        let request = wire::vote_request_from_pb(request, from, own).map_err(malformed)?;
        let elections = &running.node.elections;
        let answer = if is_pre_vote {
            elections.pre_vote(request, &claim).await
        } else {
            elections.vote(request, &claim).await
        };
        let answer = answer.map_err(unavailable)?;
        Ok(Response::new(wire::vote_response_to_pb(&answer)))
    }
}

#[tonic::async_trait]
impl Peer for PeerService {
    type AppendStream = Pin<Box<dyn Stream<Item = Result<AppendResponse, Status>> + Send>>;

    async fn append(
        &self,
        request: Request<Streaming<AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let (sender, running) = self.check_leader(&request)?;
        self.peers.health().read_briefing(request.metadata());
        let has_incarnation = incarnation_in(request.metadata()) != 0;
        let responses = running.node.follower.serve(sender, has_incarnation, request.into_inner());
        let mut response: Response<Self::AppendStream> = Response::new(responses);
        self.peers.version().write_metadata(response.metadata_mut());
        let backlog_bytes = running.node.state.backlog_bytes();
        self.peers.health().write_report(backlog_bytes, response.metadata_mut());
        Ok(response)
    }

    async fn vote(&self, request: Request<VoteRequest>) -> Result<Response<VoteResponse>, Status> {
        self.answer_vote(request, false).await
    }

    async fn pre_vote(
        &self,
        request: Request<VoteRequest>,
    ) -> Result<Response<VoteResponse>, Status> {
        self.answer_vote(request, true).await
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<SnapshotFrame>>,
    ) -> Result<Response<SnapshotReply>, Status> {
        let (from, running) = self.check_leader(&request)?;
        let replica = &running.node.engine.replica;
        let _one_at_a_time = replica.snapshot_lock.lock().await;
        running.check_not_taken_out()?;
        let (vote, snapshot) = receive_snapshot(replica, from, request.into_inner()).await?;
        // Check again, because a transfer can take long.
        running.check_not_taken_out()?;
        let snapshot_installed =
            running.node.engine.raft.install_full_snapshot(vote, snapshot).await;
        let response =
            snapshot_installed.map_err(|fatal| Status::unavailable(fatal.to_string()))?;
        Ok(Response::new(SnapshotReply { vote: Some(codec::vote_to_pb(&response.vote)) }))
    }

    async fn kept_files(
        &self,
        request: Request<KeptFilesRequest>,
    ) -> Result<Response<KeptFilesReply>, Status> {
        let (from, running) = self.check_leader(&request)?;
        let replica = &running.node.engine.replica;
        let kept = replica.kept_files_expiry.list(&replica.state_dir, from).await;
        let files = kept.into_iter().map(|(name, bytes)| KeptFile { name, bytes }).collect();
        Ok(Response::new(KeptFilesReply { files }))
    }

    async fn transfer_leader(
        &self,
        request: Request<TransferLeaderRequest>,
    ) -> Result<Response<TransferLeaderReply>, Status> {
        let (from, running) = self.check(&request)?;
        let asked =
            wire::transfer_request_from_pb(request.into_inner(), from).map_err(malformed)?;
        let answer = running.node.elections.accept_transfer(asked).await.map_err(unavailable)?;
        Ok(Response::new(wire::transfer_reply_to_pb(&answer)))
    }

    async fn read_index(
        &self,
        request: Request<ReadIndexRequest>,
    ) -> Result<Response<ReadIndexReply>, Status> {
        let (_, running) = self.check(&request)?;
        match running.handler.read_index().await {
            Some(index) => Ok(Response::new(ReadIndexReply { index })),
            None => Err(Status::unavailable("etcdserver: not leader")),
        }
    }

    type ConfirmStream = Pin<Box<dyn Stream<Item = Result<ConfirmReply, Status>> + Send>>;

    async fn confirm(
        &self,
        request: Request<Streaming<ConfirmRequest>>,
    ) -> Result<Response<Self::ConfirmStream>, Status> {
        let (from, running) = self.check(&request)?;
        let answers = running.node.read_index.serve_confirmations(from, request.into_inner());
        Ok(Response::new(Box::pin(answers)))
    }

    async fn lease_renew(
        &self,
        request: Request<LeaseRenewRequest>,
    ) -> Result<Response<LeaseRenewReply>, Status> {
        let (_, running) = self.check(&request)?;
        match running.handler.renew_leases(request.into_inner()).await {
            Some(ttls) => Ok(Response::new(LeaseRenewReply { ttls })),
            None => Err(Status::unavailable("etcdserver: not leader")),
        }
    }

    async fn lease_time_to_live(
        &self,
        request: Request<LeaseTimeToLiveRequest>,
    ) -> Result<Response<LeaseTimeToLiveReply>, Status> {
        let (_, running) = self.check(&request)?;
        match running.handler.lease_time_to_live(request.into_inner()).await {
            Some(reply) => Ok(Response::new(reply)),
            None => Err(Status::unavailable("etcdserver: not leader")),
        }
    }

    async fn hash(&self, request: Request<HashRequest>) -> Result<Response<HashReply>, Status> {
        let (_, running) = self.check(&request)?;
        running.check_not_taken_out()?;
        let hash = Arc::clone(&running.handler).hash(request.into_inner().revision).await;
        hash.map(Response::new)
            .ok_or_else(|| Status::unavailable("the checksum cannot be computed"))
    }

    async fn tell(
        &self,
        request: Request<PublishRequest>,
    ) -> Result<Response<PublishReply>, Status> {
        self.call_front_end(request).await
    }

    async fn used(
        &self,
        request: Request<RecordReadsRequest>,
    ) -> Result<Response<RecordReadsReply>, Status> {
        self.call_front_end(request).await
    }

    // The name is part of the released protocol. The call also compares wall clocks, whichever APIs are enabled.
    async fn redis_status(
        &self,
        request: Request<RedisStatusRequest>,
    ) -> Result<Response<RedisStatusReply>, Status> {
        let mut response = self.call_front_end::<RedisStatusReply>(request).await?;
        response.get_mut().unix_ms = clock::unix_ms();
        Ok(response)
    }

    async fn await_applied(
        &self,
        request: Request<AwaitAppliedRequest>,
    ) -> Result<Response<AwaitAppliedReply>, Status> {
        // The ids do not matter here: the caller knows this member under those that it has lost.
        if self.log.get().is_none() && !Peers::is_misdirected(request.metadata()) {
            self.waiting.record_call(&request.get_ref().peer_urls);
        }
        let (_, running) = self.check(&request)?;
        running.node.health.wait_applied_or_stalled(request.get_ref().index).await;
        Ok(Response::new(AwaitAppliedReply {}))
    }

    async fn listened_to(
        &self,
        request: Request<SubscriptionsRequest>,
    ) -> Result<Response<Subscriptions>, Status> {
        self.call_front_end(request).await
    }

    async fn standing(
        &self,
        request: Request<StandingRequest>,
    ) -> Result<Response<StandingReply>, Status> {
        let from = self.identify(&request)?;
        let caller_base = request.into_inner().base.map(BaseSnapshot::from);
        let standing = match (self.running.get(), self.log.get()) {
            (Some(running), _) => running.node.membership.standing_of(from).await,
            (None, Some(log)) if !is_blank(log) => Standing::Unsure,
            (None, _) => Standing::Blank,
        };
        if standing == Standing::New {
            self.peers.mark_starting(from);
        }
        let plan = match (standing, self.running.get()) {
            (Standing::Blank, _) => self.bootstrap_status.answer(from, caller_base),
            (Standing::New, Some(running)) => {
                let incarnation = running.node.membership.imported_incarnation().await;
                let base = incarnation.map(|id| self.bootstrap_status.adopted(id));
                BootstrapPlan { base, ..BootstrapPlan::default() }
            }
            _ => BootstrapPlan::default(),
        };
        let mut reply = plan.to_reply(standing);
        self.peers.version().write_metadata(reply.metadata_mut());
        Ok(reply)
    }

    async fn recall(
        &self,
        request: Request<RejoinRequest>,
    ) -> Result<Response<RejoinReply>, Status> {
        let from = self.identify_caller(&request, true)?;
        self.peers.mark_starting(from);
        let RejoinRequest { last, committed } = request.into_inner();
        let last = last.map(codec::log_id_from_pb);
        if let Some(running) = self.running.get() {
            running.node.recovery.prove_leadership(last).await;
        }
        if let Some(log) = self.log.get() {
            check_not_forked(&self.peers, log, from, committed)?;
        }
        let reply = match (self.running.get(), self.log.get()) {
            (Some(Running { node, .. }), _) => RejoinReply {
                is_continuing_alone: node.membership.is_continuing_alone(),
                ..node.recovery.rejoin_reply_for(from, last).await?
            },
            (None, Some(log)) => rejoin_reply(log, self.peers.member_id()),
            (None, None) => RejoinReply::default(),
        };
        Ok(Response::new(reply))
    }

    async fn fate_of_entry(
        &self,
        request: Request<EntryFateRequest>,
    ) -> Result<Response<EntryFateReply>, Status> {
        self.identify(&request)?;
        let EntryFateRequest { index, commands } = request.into_inner();
        let applied = self.running.get().map(|running| running.node.applied_index());
        Ok(Response::new(self.entry_status.reply(&SkipEntry { index, commands }, applied)))
    }

    type FetchSnapshotStream = BoxStream<'static, Result<SnapshotFrame, Status>>;

    async fn fetch_snapshot(
        &self,
        request: Request<FetchSnapshotRequest>,
    ) -> Result<Response<Self::FetchSnapshotStream>, Status> {
        let (from, running) = self.check(&request)?;
        running.check_not_taken_out()?;
        let frames = running.node.recovery.snapshot_past(request.into_inner().index, from).await?;
        Ok(Response::new(frames.map(Ok).boxed()))
    }

    async fn members(
        &self,
        _request: Request<MembersRequest>,
    ) -> Result<Response<MembersReply>, Status> {
        let Some(running) = self.running.get() else {
            let has_no_log = self.log.get().is_none_or(is_blank);
            return Err(Status::unavailable(if has_no_log {
                STARTING_BLANK
            } else {
                "the member is starting"
            }));
        };
        running.check_not_taken_out()?;
        // Respond only if this member is up to date. Without a leader, this member cannot tell whether the newest
        // membership change is committed, and the caller may depend on that change.
        if !running.node.read_index.is_up_to_date(self.peers.timeouts().join() / 2).await {
            return Err(Status::unavailable("the member cannot confirm that it is up to date"));
        }
        let (stored, started) = {
            let state = running.node.state.read_async().await;
            (state.membership(), state.members().keys().copied().collect())
        };
        let membership = codec::decode_stored_membership(stored).map_err(malformed)?;
        let membership = Some(codec::stored_membership_to_pb(&membership));
        let cluster_id = self.peers.cluster_id();
        Ok(Response::new(MembersReply { cluster_id, membership, started }))
    }

    async fn change(
        &self,
        request: Request<ChangeRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        let (_, running) = self.check(&request)?;
        let ChangeRequest { change, is_self_repair, expected_members } = request.into_inner();
        let change = change.ok_or_else(|| Status::invalid_argument("no change"))?;
        let reply = running
            .node
            .membership
            .change_for_peer(&change, &expected_members, is_self_repair)
            .await;
        let refused = |refusal: ChangeRefusal| ChangeReply {
            refusal: refusal.into(),
            ..ChangeReply::default()
        };
        Ok(Response::new(reply.unwrap_or_else(refused)))
    }

    async fn propose(
        &self,
        request: Request<ProposeRequest>,
    ) -> Result<Response<ProposeReply>, Status> {
        let (from, running) = self.check(&request)?;
        running.node.announcer.forwarded(from);
        let ProposeRequest { group, term } = request.into_inner();
        let group = offload::decode_group(group).await?;
        match running.handler.propose(group, term).await {
            Ok(()) => Ok(Response::new(ProposeReply {})),
            Err(WriteError::NotAppended) => {
                let mut status = Status::unavailable("etcdserver: not leader");
                status
                    .metadata_mut()
                    .insert(NOT_APPENDED, tonic::metadata::MetadataValue::from_static("1"));
                Err(status)
            }
            Err(WriteError::Unknown | WriteError::Stopped) => {
                Err(Status::unavailable("etcdserver: leader changed"))
            }
        }
    }

    type ForwardStream = Pin<Box<dyn Stream<Item = Result<ForwardReply, Status>> + Send>>;

    async fn forward(
        &self,
        request: Request<Streaming<ForwardRequest>>,
    ) -> Result<Response<Self::ForwardStream>, Status> {
        let (from, running) = self.check(&request)?;
        let handler = Arc::clone(&running.handler);
        let announcer = Arc::clone(&running.node.announcer);
        let peers = Arc::clone(&self.peers);
        let (metadata, _, requests) = request.into_parts();
        let replies = requests.map(move |request| {
            // Check each request, because the caller may have been removed since it opened the stream.
            let is_accepted = peers.check(&metadata).is_ok();
            announcer.forwarded(from);
            let handler = Arc::clone(&handler);
            async move {
                let ForwardRequest { sequence, group, term, timeout_ms } = request?;
                let timeout = Duration::from_millis(timeout_ms.into());
                let result = if is_accepted && !group.is_empty() {
                    let proposed = handler.propose(offload::decode_group(group).await?, term);
                    tokio::time::timeout(timeout, proposed)
                        .await
                        .unwrap_or(Err(WriteError::Unknown))
                } else {
                    Err(WriteError::NotAppended)
                };
                let outcome = match result {
                    Ok(()) => ForwardOutcome::Applied,
                    Err(WriteError::NotAppended) => ForwardOutcome::NotAppended,
                    Err(WriteError::Unknown | WriteError::Stopped) => ForwardOutcome::Unknown,
                };
                Ok(ForwardReply { sequence, outcome: outcome.into() })
            }
        });
        let replies = replies.buffer_unordered(4 * limits::PIPELINE_DEPTH_MAX);
        let is_applied = |reply: &Result<ForwardReply, Status>| {
            reply.as_ref().is_ok_and(|reply| reply.outcome() == ForwardOutcome::Applied)
        };
        Ok(Response::new(Box::pin(defer(replies, is_applied))))
    }
}

fn malformed(error: codec::CodecError) -> Status {
    Status::invalid_argument(error.to_string())
}

fn unavailable(error: impl std::error::Error) -> Status {
    Status::unavailable(error.to_string())
}
