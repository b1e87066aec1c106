//! The client side of one watch stream.

use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{
    WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use tokio::sync::mpsc;
use tonic::transport::Channel;
use tonic::{Request, Response, Status, Streaming};

use super::client;

/// Timeout for a response that must arrive.
const TIMEOUT: Duration = Duration::from_secs(30);

/// One watch stream.
pub struct Watch {
    requests: Option<mpsc::UnboundedSender<WatchRequest>>,
    responses: Responses,
}

/// The stream of responses, or a future that waits for the stream's headers. A server may hold back the headers until
/// it sends the first message, as etcd does.
enum Responses {
    Awaited(BoxFuture<'static, Result<Response<Streaming<WatchResponse>>, Status>>),
    Open(Box<Streaming<WatchResponse>>),
}

/// A watch of one key, or of the range up to `end`.
pub fn create(key: &str, end: &str, start_revision: i64) -> WatchCreateRequest {
    WatchCreateRequest {
        key: key.to_owned().into(),
        range_end: end.to_owned().into(),
        start_revision,
        ..WatchCreateRequest::default()
    }
}

impl Watch {
    /// Opens a stream to the member at `endpoint`.
    ///
    /// Nothing is sent before the first response is read.
    pub fn open(endpoint: &str) -> Watch {
        Watch::open_with(endpoint, false)
    }

    /// As [`Watch::open`], with the metadata `hasleader` if requested.
    pub fn open_with(endpoint: &str, has_leader: bool) -> Watch {
        Watch::open_on(client::channel(endpoint, Duration::from_secs(5)), has_leader)
    }

    /// As [`Watch::open_with`], on an existing connection.
    pub fn open_on(channel: Channel, has_leader: bool) -> Watch {
        let (requests, mut received) = mpsc::unbounded_channel();
        let mut request = Request::new(stream::poll_fn(move |context| received.poll_recv(context)));
        if has_leader {
            request.metadata_mut().insert("hasleader", "true".parse().unwrap());
        }
        let mut client = client::watch(channel);
        let awaited = Box::pin(async move { client.watch(request).await });
        Watch { requests: Some(requests), responses: Responses::Awaited(awaited) }
    }

    fn send(&self, request: RequestUnion) {
        let requests = self.requests.as_ref().expect("the stream is still open");
        // If the stream has ended, the next read reports it.
        requests.send(WatchRequest { request_union: Some(request) }).ok();
    }

    /// Requests a new watcher.
    pub fn create(&self, request: WatchCreateRequest) {
        self.send(RequestUnion::CreateRequest(request));
    }

    /// Requests the cancellation of a watcher.
    pub fn cancel(&self, watch_id: i64) {
        self.send(RequestUnion::CancelRequest(WatchCancelRequest { watch_id }));
    }

    /// Requests a progress notification for the stream.
    pub fn request_progress(&self) {
        self.send(RequestUnion::ProgressRequest(WatchProgressRequest {}));
    }

    /// Closes the client's half.
    pub fn half_close(&mut self) {
        self.requests = None;
    }

    /// The next response, or the status that ended the stream.
    pub async fn try_next(&mut self) -> Result<WatchResponse, Status> {
        if let Responses::Awaited(awaited) = &mut self.responses {
            self.responses = Responses::Open(Box::new(awaited.await?.into_inner()));
        }
        let Responses::Open(responses) = &mut self.responses else { unreachable!("it is open") };
        responses.message().await?.ok_or_else(|| Status::ok("the stream has ended"))
    }

    /// The next response; panics without one.
    pub async fn next(&mut self) -> WatchResponse {
        let next = tokio::time::timeout(TIMEOUT, self.try_next()).await;
        next.expect("a response in time").expect("the stream goes on")
    }

    /// Reads until `count` events have arrived, and returns their mod revisions.
    pub async fn revisions(&mut self, count: usize) -> Vec<i64> {
        let mut revisions = Vec::new();
        while revisions.len() < count {
            let response = self.next().await;
            revisions.extend(
                response
                    .events
                    .iter()
                    .map(|event| event.kv.as_ref().expect("an event has a pair").mod_revision),
            );
        }
        revisions
    }
}
