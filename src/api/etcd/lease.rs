//! The Lease service. Grants and revocations go through the log. Keep-alives go to the lessor, which tracks when leases
//! expire.

use std::collections::VecDeque;
use std::pin::pin;

use bytes::Bytes;
use futures_util::future::{self, FutureExt};
use prost::Message;
use quorate_base::memory::Charge;
use quorate_grpc::{
    self as grpc, Call, FrameBuilder, RequestBody, RequestStream, ResponseQueue, ResponseSender,
    Status,
};
use quorate_member::{Error, KeepAlive, time_slice};
use quorate_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseLeasesResponse, LeaseRevokeRequest, LeaseStatus, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse, ResponseHeader,
};
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::peer;

use super::methods::Method;
use super::{Api, encode};

/// The maximum number of pending responses on a keep-alive stream. At this limit, no more requests are read.
const LEASE_STREAM_PENDING_MAX: usize = 4096;

/// The memory for a lease in a list: its deadline for sorting, its id, and the encoded id.
const LISTED_LEASE_BYTES: usize = 48;

impl Api {
    pub(super) async fn lease_grant(&self, message: Bytes) -> Result<Bytes, Status> {
        let request: LeaseGrantRequest = grpc::decode(message)?;
        let applied = self.member.leases.grant(&self.client, &request).await?;
        let response = applied.outcome?;
        encode::response(
            &self.member.reads.header(applied.revision),
            &response,
            self.response_bytes_max(),
        )
    }

    pub(super) async fn lease_revoke(&self, message: Bytes) -> Result<Bytes, Status> {
        let request: LeaseRevokeRequest = grpc::decode(message)?;
        self.write(Body::LeaseRevoke(request)).await
    }

    pub(super) async fn lease_time_to_live(
        &self,
        message: Bytes,
        memory: &mut Charge,
    ) -> Result<Bytes, Status> {
        let LeaseTimeToLiveRequest { id, keys } = grpc::decode(message)?;
        if keys {
            // Reserve memory for the list of keys and for its encoded copy.
            let size = |key: &[u8]| 2 * (size_of::<Bytes>() + key.len());
            let bytes =
                self.member.reads.state().await.lease(id).map_or(0, |it| it.keys().map(size).sum());
            memory.reserve(bytes).await.map_err(Error::from)?;
        }
        let request = peer::LeaseTimeToLiveRequest { id, keys };
        let time = self.member.leases.time_to_live(&self.client, request).await?;
        let header = Some(self.member.reads.latest_header());
        Ok(grpc::encode(&match time {
            Some(peer::LeaseTime { remaining_seconds, granted_seconds, keys }) => {
                let ttl = remaining_seconds;
                let granted_ttl = granted_seconds;
                LeaseTimeToLiveResponse { header, id, ttl, granted_ttl, keys }
            }
            // As in etcd: an unknown lease is not an error here.
            None => LeaseTimeToLiveResponse { header, id, ttl: -1, ..Default::default() },
        }))
    }

    /// As in etcd: the leases known to this member, sorted by expiry.
    pub(super) async fn lease_leases(
        &self,
        message: Bytes,
        memory: &mut Charge,
    ) -> Result<Bytes, Status> {
        let _: LeaseLeasesRequest = grpc::decode(message)?;
        let leases = self.member.reads.state().await.leases().len();
        memory.reserve(leases * LISTED_LEASE_BYTES).await.map_err(Error::from)?;
        let (ids, revision) = self.member.leases.ids(&self.client).await?;
        Ok(grpc::encode(&LeaseLeasesResponse {
            header: Some(self.member.reads.header(revision)),
            leases: ids.into_iter().map(|id| LeaseStatus { id }).collect(),
        }))
    }

    /// LeaseKeepAlive: a stream of renewals.
    pub(super) fn lease_keep_alive<B: RequestBody>(
        &self,
        call: &Call,
        body: B,
    ) -> Result<ResponseQueue, Status> {
        let (requests, responses, queue) = self.open(call, Method::LeaseKeepAlive, body)?;
        let stream = KeepAliveStream { api: self.clone(), responses, pending: VecDeque::new() };
        time_slice::spawn("keep-alive", stream.serve(requests, self.interrupted(call)));
        Ok(queue)
    }
}

/// A stream of keep-alives. Responses are sent in the order of the requests.
struct KeepAliveStream {
    api: Api,
    responses: ResponseSender,
    pending: VecDeque<PendingResponse>,
}

/// A response that is not sent yet.
struct PendingResponse {
    /// The response header. As in etcd, its revision is read before the renewal. If the lease expires later, the
    /// header's revision is therefore never higher than the revision of the expiry.
    header: ResponseHeader,
    id: i64,
    keep_alive: KeepAlive,
}

/// The next event of a stream.
enum StreamEvent {
    Request(Option<Result<Bytes, Status>>),
    Renewed(Result<i64, Error>),
    Interrupted(Status),
    Disconnected,
}

impl KeepAliveStream {
    /// Serves the stream until the client half-closes or disconnects, or a request fails. The responses to earlier
    /// requests are sent before the final status.
    async fn serve<B: RequestBody>(
        mut self,
        mut requests: RequestStream<B>,
        interrupted: impl Future<Output = Status>,
    ) {
        let mut interrupted = pin!(interrupted);
        // The final status of the stream. It is set when the stream stops reading requests.
        let mut end = None;
        let status = loop {
            if let Err(status) = self.send_ready() {
                break status;
            }
            if self.pending.is_empty()
                && let Some(status) = end
            {
                break status;
            }
            let is_ready = self.responses.is_ready();
            let reads = end.is_none() && is_ready && self.pending.len() < LEASE_STREAM_PENDING_MAX;
            let next = tokio::select! {
                biased;
                request = next_request(&mut requests, reads) => StreamEvent::Request(request),
                renewed = front(&mut self.pending) => StreamEvent::Renewed(renewed),
                ready = self.responses.ready(), if !is_ready => match ready {
                    Ok(()) => continue,
                    Err(_) => StreamEvent::Disconnected,
                },
                () = self.responses.disconnected(), if is_ready => StreamEvent::Disconnected,
                status = &mut interrupted => StreamEvent::Interrupted(status),
            };
            match next {
                StreamEvent::Request(Some(Ok(message))) => {
                    end = self.handle_requests(message, &mut requests).await;
                }
                StreamEvent::Request(Some(Err(status))) => end = Some(status),
                StreamEvent::Request(None) => end = Some(Status::ok()),
                StreamEvent::Renewed(Ok(ttl_seconds)) => {
                    if let Some(first) = self.pending.front_mut() {
                        first.keep_alive = KeepAlive::Renewed(ttl_seconds);
                    }
                }
                StreamEvent::Renewed(Err(error)) => break error.into(),
                StreamEvent::Interrupted(status) => break status,
                StreamEvent::Disconnected => return,
            }
        };
        self.responses.finish(status);
    }

    /// Handles a request and all further requests that have already arrived. Returns the final status if the stream
    /// should read no more requests.
    async fn handle_requests<B: RequestBody>(
        &mut self,
        first: Bytes,
        requests: &mut RequestStream<B>,
    ) -> Option<Status> {
        let mut ids = Vec::new();
        let mut next = Some(Some(Ok(first)));
        let ended = loop {
            match next {
                Some(Some(Ok(message))) => {
                    self.api.metrics.received(self.responses.method(), message.len());
                    match grpc::decode_in_stream(message) {
                        Ok(LeaseKeepAliveRequest { id }) => ids.push(id),
                        Err(status) => break Some(status),
                    }
                }
                Some(Some(Err(status))) => break Some(status),
                Some(None) => break Some(Status::ok()),
                None => break None,
            }
            if self.pending.len() + ids.len() >= LEASE_STREAM_PENDING_MAX {
                break None;
            }
            next = requests.next().now_or_never();
        };
        if self.api.member.access.is_auth_enabled() {
            // Box this future, so that it does not enlarge the future of streams without authentication.
            match Box::pin(self.api.current_client()).await {
                Ok(client) => self.api.client = client,
                Err(status) => return Some(status),
            }
        }
        let member = &self.api.member;
        let header = member.reads.latest_header();
        let (taken, refusal) = member.leases.keep_alive(&self.api.client, &ids).await;
        let pending = |(id, keep_alive)| PendingResponse { header, id, keep_alive };
        self.pending.extend(ids.into_iter().zip(taken).map(pending));
        refusal.map(Status::from).or(ended)
    }

    /// Sends the ready responses in order, and stops at the first response that is not ready.
    fn send_ready(&mut self) -> Result<(), Status> {
        while let Some(first) = self.pending.front_mut() {
            let ttl = match &mut first.keep_alive {
                KeepAlive::Renewed(ttl_seconds) => *ttl_seconds,
                KeepAlive::Pending(receiver) => match receiver.try_recv() {
                    Ok(renewed) => renewed?,
                    Err(tokio::sync::oneshot::error::TryRecvError::Empty) => return Ok(()),
                    Err(tokio::sync::oneshot::error::TryRecvError::Closed) => {
                        return Err(Error::Stopped.into());
                    }
                },
            };
            let header = Some(first.header);
            let response = LeaseKeepAliveResponse { header, id: first.id, ttl };
            let mut frame = FrameBuilder::with_capacity(response.encoded_len());
            response.encode_raw(frame.buffer());
            self.responses.send(&frame.finish());
            self.pending.pop_front();
        }
        Ok(())
    }
}

/// The next request. Never completes if `reads` is false.
async fn next_request<B: RequestBody>(
    requests: &mut RequestStream<B>,
    reads: bool,
) -> Option<Result<Bytes, Status>> {
    if reads { requests.next().await } else { match requests.pause().await {} }
}

/// Waits for the next pending response. Never completes if `pending` is empty.
async fn front(pending: &mut VecDeque<PendingResponse>) -> Result<i64, Error> {
    match pending.front_mut().map(|first| &mut first.keep_alive) {
        Some(KeepAlive::Renewed(ttl_seconds)) => Ok(*ttl_seconds),
        Some(KeepAlive::Pending(receiver)) => receiver.await.unwrap_or(Err(Error::Stopped)),
        None => future::pending().await,
    }
}
