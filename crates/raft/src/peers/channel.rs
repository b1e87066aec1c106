//! [`PeerChannel`]: a connection to another member that counts the transferred bytes and knows whether its last call
//! succeeded.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::Map;
use http::{Request, Response};
use http_body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use prometheus::IntCounter;
use quorate_base::metrics::PeerMetrics;
use tonic::codegen::Service;

use super::connection::{PeerConnection, TransportError};
use super::removed_members::RemovedMembers;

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

/// The result of the last call on a channel.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum LastCall {
    /// There was no call, or it is still running.
    #[default]
    Pending,
    /// The member has responded, successfully or not.
    Answered,
    /// There was no connection, or no response in time.
    Failed,
}

/// A connection to another member with metrics. Clones share the connection.
#[derive(Clone)]
pub struct PeerChannel {
    connection: PeerConnection,
    metrics: Arc<PeerMetrics>,
    removed_members: Arc<RemovedMembers>,
    last_call: Arc<Mutex<LastCall>>,
}

impl PeerChannel {
    pub(crate) fn new(
        connection: PeerConnection,
        metrics: Arc<PeerMetrics>,
        removed_members: Arc<RemovedMembers>,
    ) -> Self {
        PeerChannel { connection, metrics, removed_members, last_call: Arc::default() }
    }

    /// The result of the last call.
    pub(crate) fn last_call(&self) -> LastCall {
        *self.last_call.lock()
    }

    /// Resets the result before a new call.
    pub(crate) fn reset_last_call(&self) {
        *self.last_call.lock() = LastCall::Pending;
    }
}

pub(super) type CallResult<B, E> = Result<Response<B>, E>;
pub(super) type MeterResponse<E> = Box<
    dyn FnOnce(CallResult<tonic::body::Body, E>) -> CallResult<MeteredBody<tonic::body::Body>, E>
        + Send,
>;

/// Counts the bytes of a response.
pub(crate) fn meter_response<E>(bytes: Option<IntCounter>) -> MeterResponse<E> {
    Box::new(|response| response.map(|response| response.map(|body| MeteredBody::new(body, bytes))))
}

impl Service<Request<tonic::body::Body>> for PeerChannel {
    type Response = Response<MeteredBody<tonic::body::Body>>;
    type Error = TransportError;
    type Future = Map<
        <PeerConnection as Service<Request<tonic::body::Body>>>::Future,
        MeterResponse<TransportError>,
    >;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), TransportError>> {
        self.connection.poll_ready(context)
    }

    fn call(&mut self, request: Request<tonic::body::Body>) -> Self::Future {
        let sent = Some(self.metrics.sent_bytes.clone());
        let request = request.map(|body| tonic::body::Body::new(MeteredBody::new(body, sent)));
        let count = meter_response(Some(self.metrics.received_bytes.clone()));
        let last_call = Arc::clone(&self.last_call);
        let removed_members = Arc::clone(&self.removed_members);
        self.connection.call(request).map(Box::new(move |response| {
            if let Ok(response) = &response {
                removed_members.check_response(response.headers());
            }
            *last_call.lock() =
                if response.is_ok() { LastCall::Answered } else { LastCall::Failed };
            count(response)
        }))
    }
}
