//! [`PeerChannel`]: makes calls on a [`Link`]. It limits their time, counts their bytes and records their outcomes.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Request, Response};
use http_body::{Body, Frame, SizeHint};
use prometheus::IntCounter;
use quorate_base::metrics::PeerMetrics;
use tonic::codegen::Service;
use tonic::{Code, Status};

use super::connection::{PeerConnection, TransportError};
use super::formation::{ForeignVoters, Formation};
use super::link::{Link, Outcome, Traffic};
use super::removed_members::RemovedMembers;
use super::version::PeerVersion;

/// An HTTP body that counts its bytes.
#[derive(Debug)]
pub struct MeteredBody<B> {
    body: B,
    /// `None` if the other member is not known.
    bytes: Option<IntCounter>,
}

impl<B> MeteredBody<B> {
    pub(super) fn new(body: B, bytes: Option<IntCounter>) -> Self {
        MeteredBody { body, bytes }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for MeteredBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        if let (Some(Ok(frame)), Some(bytes)) = (&frame, &self.bytes)
            && let Some(data) = frame.data_ref()
        {
            bytes.inc_by(data.len() as u64);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A streamed response from a return address. It fails once the link is back at a URL, where another process may
/// respond.
struct BodyFromReturnAddress {
    body: tonic::body::Body,
    link: Arc<Link>,
}

impl Body for BodyFromReturnAddress {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.link.is_up_at_url() {
            return Poll::Ready(Some(Err(has_moved())));
        }
        Pin::new(&mut self.body).poll_frame(context)
    }
}

fn has_moved() -> Status {
    Status::unavailable("the member has moved")
}

/// Request extension: how long the response may take. Unlike tonic's timeout, it includes the wait for a connection.
#[derive(Debug, Clone, Copy)]
pub(super) struct TimeLimit(pub(super) Duration);

/// Request extension: the call has no effect that its caller must know about, so it may be canceled at any time. That
/// goes without saying for heartbeats, votes and entries.
#[derive(Debug, Clone, Copy)]
pub(super) struct Repeatable;

/// The connection of a link to one of its URLs. Clones share the connection.
#[derive(Clone)]
pub struct PeerChannel {
    pub(super) connection: PeerConnection,
    pub(super) link: Arc<Link>,
    pub(super) url: usize,
    pub(super) metrics: Arc<PeerMetrics>,
    pub(super) removed_members: Arc<RemovedMembers>,
    pub(super) version: Arc<PeerVersion>,
    pub(super) foreign_voters: Arc<ForeignVoters>,
}

impl PeerChannel {
    /// Records that the member has responded on a stream.
    pub(crate) fn record_answer(&self) {
        self.link.record(self.url, Outcome::Answered);
    }
}

impl Service<Request<tonic::body::Body>> for PeerChannel {
    type Response = Response<MeteredBody<tonic::body::Body>>;
    type Error = TransportError;
    type Future = BoxFuture<'static, Result<Self::Response, TransportError>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), TransportError>> {
        self.connection.poll_ready(context)
    }

    fn call(&mut self, request: Request<tonic::body::Body>) -> Self::Future {
        let limit = request.extensions().get::<TimeLimit>().copied();
        let is_repeatable = self.link.traffic != Traffic::Requests
            || request.extensions().get::<Repeatable>().is_some();
        let moved = self.link.moved();
        let sent = Some(self.metrics.sent_bytes.clone());
        let received = Some(self.metrics.received_bytes.clone());
        let request = request.map(|body| tonic::body::Body::new(MeteredBody::new(body, sent)));
        let call = self.connection.call(request);
        let call = async move {
            tokio::select! {
                biased;
                result = call => result,
                // Otherwise the call would wait for the member's old address until its time is up.
                () = moved, if is_repeatable => Err(has_moved().into()),
            }
        };
        let link = Arc::clone(&self.link);
        let url = self.url;
        let removed_members = Arc::clone(&self.removed_members);
        let version = Arc::clone(&self.version);
        let foreign_voters = Arc::clone(&self.foreign_voters);
        Box::pin(async move {
            let in_time = match limit {
                Some(TimeLimit(limit)) => tokio::time::timeout(limit, call).await.ok(),
                None => Some(call.await),
            };
            let Some(result) = in_time else {
                link.record(url, Outcome::TimedOut);
                return Err(
                    Status::deadline_exceeded("timeout: the member does not respond").into()
                );
            };
            let mut response = result.inspect_err(|_| link.record(url, Outcome::Failed))?;
            removed_members.check_response(response.headers(), &version);
            if let Some(outcome) = outcome_of(&response) {
                let other = Formation::of_refusal(response.headers());
                if other.is_some() || matches!(outcome, Outcome::Answered) {
                    foreign_voters.record(link.member, other);
                }
                link.record(url, outcome);
            }
            if is_repeatable && url == link.urls.len() {
                response = response
                    .map(|body| tonic::body::Body::new(BodyFromReturnAddress { body, link }));
            }
            Ok(response.map(|body| MeteredBody::new(body, received)))
        })
    }
}

/// What `response` shows about its connection. Most errors show nothing, because a proxy may have sent them.
fn outcome_of<B>(response: &Response<B>) -> Option<Outcome> {
    let code = response.headers().get(Status::GRPC_STATUS);
    match code.map_or(Code::Ok, |code| Code::from_bytes(code.as_bytes())) {
        Code::Ok if response.status().is_success() => Some(Outcome::Answered),
        Code::FailedPrecondition => Some(Outcome::Refused),
        _ => None,
    }
}
