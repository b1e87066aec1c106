//! Requests to other members, besides those of openraft.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_base::config::SkipEntry;
use quorate_base::limits;
use quorate_proto::quorate::peer::peer_client::PeerClient;
use quorate_proto::quorate::peer::{
    AwaitAppliedRequest, ChangeRefusal, ChangeReply, ChangeRequest, EntryFateReply,
    EntryFateRequest, FetchSnapshotRequest, HashReply, HashRequest, KeptFilesRequest,
    LeaseRenewRequest, LeaseTimeToLiveReply, LeaseTimeToLiveRequest, ProposeRequest,
    ReadIndexRequest, RedisStatusRequest, RejoinReply, RejoinRequest, SnapshotFrame, Standing,
    StandingRequest,
};
use quorate_state::level::FLOOR;
use quorate_storage::sled::KeptFiles;
use quorate_tasks::clock;
use tonic::Code;

use super::bootstrap_plan::{BaseSnapshot, BootstrapPlan};
use super::channel::{PeerChannel, Repeatable, TimeLimit};
use super::link::{Link, Traffic};
use super::version::incarnation_in;
use super::{NOT_APPENDED, Peers, failure_reason, unavailable, wire};
use crate::WriteError;
use crate::types::LeaderTerm;

impl Peers {
    /// A client for single calls to `target`. Its requests must come from [`Peers::request_within`].
    ///
    /// # Errors
    /// If `target` has no usable URL.
    pub fn client(&self, target: u64) -> Result<PeerClient<PeerChannel>, tonic::Status> {
        Ok(PeerClient::new(self.channel(target, Traffic::Requests).map_err(unavailable)?))
    }

    /// A request that identifies this member to `target`, and fails after `timeout`.
    pub fn request_within<T>(
        &self,
        timeout: Duration,
        target: u64,
        message: T,
    ) -> tonic::Request<T> {
        let mut request = self.request(target, message);
        request.extensions_mut().insert(TimeLimit(timeout));
        request
    }

    /// Records whether `target` is reachable, based on `result`. Use this only for calls that a running member always
    /// answers in time.
    pub fn record<T>(
        &self,
        target: u64,
        result: Result<T, tonic::Status>,
    ) -> Result<T, tonic::Status> {
        match &result {
            Err(status) if is_unanswered(status) => self.mark_unreachable(target, status),
            _ => self.mark_reachable(target),
        }
        result
    }

    /// Sends the probe that [`Link::begin_probe`] has asked for, and measures the round trip.
    pub(crate) async fn probe(&self, link: &Arc<Link>) -> Result<(), tonic::Status> {
        self.search(link);
        let url = link.url();
        let was_up = link.is_up();
        let timeouts = self.timeouts();
        let timeout = match link.traffic {
            // The link may have to connect first.
            _ if !was_up => 2 * timeouts.call(),
            Traffic::Control => timeouts.call(),
            // The probe may queue behind bulk data, so it gets as long as the connection's own pings.
            Traffic::Requests => timeouts.silence(),
            // On a thin link, it takes turns with a large entry for longer than a ping does. If the connection carries
            // nothing at all, the pings close it sooner.
            Traffic::Log => 3 * timeouts.silence(),
        };
        let began = clock::now();
        let result = self.ping(link, url, timeout).await;
        link.end_probe(url, result.as_ref().err().map(failure_reason));
        if was_up && result.is_ok() {
            self.distances.record(link.member, clock::now().saturating_duration_since(began));
        }
        result
    }

    /// Whether a call to each URL of `target` fails within `timeout`, as it does once the process is gone. Silence
    /// proves nothing.
    pub(crate) async fn is_gone(&self, target: u64, timeout: Duration) -> bool {
        let Ok(link) = self.link(target, Traffic::Control) else { return false };
        // The range includes the member's return address if the link has moved there.
        let urls = 0..link.urls.len().max(link.url() + 1);
        let results = join_all(urls.map(|url| self.ping(&link, url, timeout))).await;
        let is_error = |status: tonic::Status| status.code() != Code::DeadlineExceeded;
        results.into_iter().all(|result| result.is_err_and(is_error))
    }

    /// Whether `target` responds under its id on the link for heartbeats, even if it is still starting.
    pub(crate) async fn responds(&self, target: u64) -> bool {
        let Ok(channel) = self.channel(target, Traffic::Control) else { return false };
        let request =
            self.request_within(self.timeouts().call(), target, EntryFateRequest::default());
        PeerClient::new(channel).fate_of_entry(request).await.is_ok()
    }

    /// Makes a call that a running member answers at once. One that has lost its data learns from it where its cluster is.
    async fn ping(
        &self,
        link: &Arc<Link>,
        url: usize,
        timeout: Duration,
    ) -> Result<(), tonic::Status> {
        let mut client = PeerClient::new(self.channel_on(link, url).map_err(unavailable)?);
        // A learner that is left over from a lost cluster must not hold up a restore.
        let introduces = !link.is_up() && self.foreign_voters.has(self.member_id);
        let peer_urls = introduces.then(|| self.urls(self.member_id)).flatten().unwrap_or_default();
        let message = AwaitAppliedRequest { index: 0, peer_urls };
        let request = self.request_within(timeout, link.member, message);
        client.await_applied(request).await.map(drop)
    }

    /// Requests a read index from `leader`.
    pub(crate) async fn read_index(
        &self,
        leader: u64,
        timeout: Duration,
    ) -> Result<u64, tonic::Status> {
        let mut client = self.client(leader)?;
        let request = self.request_within(timeout, leader, ReadIndexRequest {});
        let index = client.read_index(request).await?.into_inner().index;
        wire::number_from_pb(index).map_err(|error| tonic::Status::internal(error.to_string()))
    }

    /// Asks `target` for the fate of the entry `skip`: whether `target` has applied the entry, crashed while applying
    /// it, or never received it.
    pub(crate) async fn entry_fate(
        &self,
        target: u64,
        skip: &SkipEntry,
        timeout: Duration,
    ) -> Result<EntryFateReply, tonic::Status> {
        let mut client = self.client(target)?;
        let message = EntryFateRequest { index: skip.index, commands: skip.commands.clone() };
        Ok(client.fate_of_entry(self.request_within(timeout, target, message)).await?.into_inner())
    }

    /// Requests a snapshot that contains the entry `index` from `target`.
    pub(crate) async fn fetch_snapshot(
        &self,
        target: u64,
        index: u64,
    ) -> Result<tonic::Streaming<SnapshotFrame>, tonic::Status> {
        let client = self.client(target)?;
        let mut client = client.max_decoding_message_size(limits::PEER_MESSAGE_BYTES_MAX);
        let request = self.request(target, FetchSnapshotRequest { index });
        Ok(client.fetch_snapshot(request).await?.into_inner())
    }

    /// Sends lease renewals to `leader`.
    pub(crate) async fn renew_leases(
        &self,
        leader: u64,
        request: LeaseRenewRequest,
        timeout: Duration,
    ) -> Result<Vec<i64>, tonic::Status> {
        let mut client = self.client(leader)?;
        let request = self.request_within(timeout, leader, request);
        Ok(client.lease_renew(request).await?.into_inner().ttls)
    }

    /// Requests the remaining TTL of a lease from `leader`.
    pub(crate) async fn lease_time_to_live(
        &self,
        leader: u64,
        request: LeaseTimeToLiveRequest,
        timeout: Duration,
    ) -> Result<LeaseTimeToLiveReply, tonic::Status> {
        let client = self.client(leader)?;
        let mut client = client.max_decoding_message_size(limits::PEER_MESSAGE_BYTES_MAX);
        let request = self.request_within(timeout, leader, request);
        Ok(client.lease_time_to_live(request).await?.into_inner())
    }

    /// Asks `target` what it knows about this member, and how a new member should bootstrap. `base` is this member's
    /// base snapshot.
    pub(crate) async fn standing(
        &self,
        target: u64,
        base: Option<BaseSnapshot>,
        timeout: Duration,
    ) -> Result<(Standing, BootstrapPlan), tonic::Status> {
        let mut client = self.client(target)?;
        let message = StandingRequest { base: base.map(BaseSnapshot::into) };
        let mut request = self.request_within(timeout, target, message);
        request.extensions_mut().insert(Repeatable);
        let response = client.standing(request).await?;
        let (supported, current) = self.version.record(target, response.metadata());
        // No cluster is formed or joined on the word of a member that could not take part in it.
        let standing =
            if supported < FLOOR { Standing::Unsure } else { response.get_ref().standing() };
        // A new cluster starts with the highest level that its members support.
        let level = if standing == Standing::Blank { supported } else { current };
        let incarnation = incarnation_in(response.metadata());
        Ok((standing, BootstrapPlan { level, incarnation, ..BootstrapPlan::from_reply(&response) }))
    }

    /// Requests the checksum of the history up to `revision` from `target`.
    pub async fn hash(
        &self,
        target: u64,
        revision: i64,
        timeout: Duration,
    ) -> Result<HashReply, tonic::Status> {
        let mut client = self.client(target)?;
        let request = self.request_within(timeout, target, HashRequest { revision });
        Ok(client.hash(request).await?.into_inner())
    }

    /// Reads the wall clock of `target`, in milliseconds of Unix time.
    ///
    /// # Errors
    /// If the member does not respond in time.
    pub async fn wall_clock(&self, target: u64) -> Result<u64, tonic::Status> {
        let request =
            self.request_within(self.timeouts().query(), target, RedisStatusRequest::default());
        let reply = self.client(target)?.redis_status(request).await?;
        self.mark_reachable(target);
        Ok(reply.into_inner().unix_ms)
    }

    /// Waits until `target` has applied the entry at `index`, or until the call fails.
    pub(crate) async fn await_applied(&self, target: u64, index: u64, timeout: Duration) {
        let Ok(channel) = self.channel(target, Traffic::Requests) else { return };
        let message = AwaitAppliedRequest { index, peer_urls: Vec::new() };
        let request = self.request_within(timeout, target, message);
        // A failure does not mark the member as unreachable: it may only be slow.
        drop(PeerClient::new(channel).await_applied(request).await);
    }

    /// Requests the names and lengths of the value files that `target` has kept from an interrupted snapshot.
    pub(crate) async fn kept_files(
        &self,
        target: u64,
        timeout: Duration,
    ) -> Result<KeptFiles, tonic::Status> {
        let mut client = self.client(target)?;
        let request = self.request_within(timeout, target, KeptFilesRequest {});
        let files = client.kept_files(request).await?.into_inner().files;
        Ok(files.into_iter().map(|file| (file.name, file.bytes)).collect())
    }

    /// Queries `target` for the entries that this member must have before it may vote.
    pub(crate) async fn rejoin(
        &self,
        target: u64,
        request: RejoinRequest,
        timeout: Duration,
    ) -> Result<RejoinReply, tonic::Status> {
        let mut client = self.client(target)?;
        let mut request = self.request_within(timeout, target, request);
        request.extensions_mut().insert(Repeatable);
        Ok(client.recall(request).await?.into_inner())
    }

    /// Sends a membership change to `leader`.
    pub(crate) async fn change_members(
        &self,
        leader: u64,
        request: ChangeRequest,
        timeout: Duration,
    ) -> Result<ChangeReply, ChangeRefusal> {
        let channel =
            self.channel(leader, Traffic::Requests).map_err(|_| ChangeRefusal::NotLeader)?;
        let mut client = PeerClient::new(channel);
        let request = self.request_within(timeout, leader, request);
        let reply = match client.change(request).await {
            Ok(reply) => reply.into_inner(),
            Err(status) if was_never_sent(&status) => return Err(ChangeRefusal::NotLeader),
            Err(_) => return Err(ChangeRefusal::Unknown),
        };
        match reply.refusal() {
            ChangeRefusal::None => Ok(reply),
            refusal => Err(refusal),
        }
    }

    /// Sends `group` to `leader`, which proposes it.
    pub(crate) async fn propose(
        &self,
        leader: LeaderTerm,
        group: Bytes,
        timeout: Duration,
    ) -> Result<(), WriteError> {
        let LeaderTerm { term, member: leader } = leader;
        let channel =
            self.channel(leader, Traffic::Requests).map_err(|_| WriteError::NotAppended)?;
        let mut client = PeerClient::new(channel)
            .max_decoding_message_size(limits::PEER_MESSAGE_BYTES_MAX)
            .max_encoding_message_size(limits::PEER_MESSAGE_BYTES_MAX);
        let request = self.request_within(timeout, leader, ProposeRequest { group, term });
        match client.propose(request).await {
            Ok(_) => Ok(()),
            Err(status)
                if status.metadata().contains_key(NOT_APPENDED)
                    || status.code() == Code::FailedPrecondition
                    || was_never_sent(&status) =>
            {
                // The group is certainly not in the log: the leader reported that it had not appended the group,
                // refused this member, or was never reached.
                Err(WriteError::NotAppended)
            }
            Err(_) => Err(WriteError::Unknown),
        }
    }
}

/// Whether a call got no response from the member.
fn is_unanswered(status: &tonic::Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled)
}

/// Whether a call failed because no connection could be established.
fn was_never_sent(status: &tonic::Status) -> bool {
    let mut source = status.source();
    while let Some(error) = source {
        if error.is::<tonic::ConnectError>() {
            return true;
        }
        source = error.source();
    }
    false
}
