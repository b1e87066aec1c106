//! Counts the bytes of the calls that other members make to this member, in both directions. Also marks the
//! calls that were meant for another member, because only this layer sees their URI.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, TryFutureExt};
use http::{Request, Response};
use tonic::codegen::Service;

use super::channel::MeteredBody;
use super::{FROM, Peers};

/// Wraps `service` and counts the bytes of requests and responses by member.
#[derive(Clone)]
pub struct MeteredService<S> {
    service: S,
    peers: Arc<Peers>,
}

impl<S> MeteredService<S> {
    /// Wraps `service`. Bytes are counted only for the members known to `peers`.
    pub fn new(service: S, peers: Arc<Peers>) -> Self {
        MeteredService { service, peers }
    }
}

impl<S, B> Service<Request<B>> for MeteredService<S>
where
    S: Service<Request<MeteredBody<B>>, Response = Response<tonic::body::Body>>,
    S::Future: Send + 'static,
    S::Error: 'static,
{
    type Response = Response<MeteredBody<tonic::body::Body>>;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<Self::Response, S::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        self.peers.mark_if_misdirected(&mut request);
        let from = request.headers().get(FROM).and_then(|id| id.to_str().ok());
        let from = from.and_then(|id| u64::from_str_radix(id, 16).ok());
        let metrics = from.and_then(|from| self.peers.known_metrics_of(from));
        let sent = metrics.as_ref().map(|metrics| metrics.sent_bytes.clone());
        let received = metrics.as_ref().map(|metrics| metrics.received_bytes.clone());
        let request = request.map(|body| MeteredBody::new(body, received));
        let response = self.service.call(request);
        response.map_ok(|response| response.map(|body| MeteredBody::new(body, sent))).boxed()
    }
}
