//! A watcher with its own gRPC stream. If the stream fails, the watcher opens a new one, preferably to another member.
//!
//! A new stream continues after the last revision that was received, so no event is lost or repeated.

use std::pin::pin;

use futures_util::stream::{self, Stream};
use quorate_proto::etcdserverpb::watch_client::WatchClient;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{
    WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use tokio::sync::mpsc;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status, Streaming};

use crate::client::{Client, RETRY_PAUSE};
use crate::error::Error;

/// Queue length for requests: one to create the watcher, and others for its progress.
const REQUESTS_MAX: usize = 16;

/// Whether a watcher requires a leader.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Leader {
    /// The watch is canceled if its member has no leader.
    Required,
    /// The watch waits for a leader.
    Optional,
}

/// Why a watcher ended.
pub(crate) enum End {
    /// The server canceled it.
    Canceled,
    /// The server refused it, or its stream failed permanently.
    Failed(Error),
}

/// A watcher of a key or a range.
pub(crate) struct Watcher<'a> {
    client: &'a Client,
    /// The request for the next stream. Its start revision advances with the events.
    request: WatchCreateRequest,
    leader: Leader,
    open: Option<Open>,
    /// The endpoint that failed last.
    failed: Option<usize>,
    /// Progress was requested while there was no stream.
    needs_progress: bool,
    canceled: bool,
}

struct Open {
    requests: mpsc::Sender<WatchRequest>,
    responses: Streaming<WatchResponse>,
    endpoint: usize,
}

/// Converts a channel to the request stream for tonic.
pub(crate) fn outgoing<T>(mut requests: mpsc::Receiver<T>) -> impl Stream<Item = T> {
    stream::poll_fn(move |context| requests.poll_recv(context))
}

fn wrap(request: RequestUnion) -> WatchRequest {
    WatchRequest { request_union: Some(request) }
}

impl<'a> Watcher<'a> {
    /// Creates a watcher. It starts with the first call of [`Watcher::next`].
    pub(crate) fn new(client: &'a Client, request: WatchCreateRequest, leader: Leader) -> Self {
        Self {
            client,
            request,
            leader,
            open: None,
            failed: None,
            needs_progress: false,
            canceled: false,
        }
    }

    /// Requests the progress of the watcher, which arrives in one of the next responses.
    pub(crate) async fn request_progress(&mut self) {
        let request = wrap(RequestUnion::ProgressRequest(WatchProgressRequest {}));
        self.needs_progress = match &self.open {
            Some(open) => open.requests.send(request).await.is_err(),
            None => true,
        };
    }

    /// Waits for the next response: events, progress, or a cancellation because of a compaction.
    ///
    /// Cancel-safe.
    pub(crate) async fn next(&mut self) -> Result<WatchResponse, End> {
        if self.canceled {
            return Err(End::Canceled);
        }
        loop {
            if self.open.is_none() {
                self.connect().await?;
            }
            let Some(open) = &mut self.open else { continue };
            match open.responses.message().await {
                Ok(Some(response)) => {
                    if let Some(response) = self.take(response).await? {
                        return Ok(response);
                    }
                }
                Ok(None) => self.lose(),
                Err(status) if self.is_final(&status) => return Err(End::Failed(status.into())),
                Err(_) => self.lose(),
            }
        }
    }

    /// Tries to open the stream until a member accepts it. Warns if that takes longer than the command timeout.
    async fn connect(&mut self) -> Result<(), End> {
        let client = self.client;
        let mut explanation = pin!(client.explain_delay());
        while self.open.is_none() {
            tokio::select! {
                opened = self.open() => opened?,
                never = &mut explanation => match never {},
            }
        }
        Ok(())
    }

    /// Opens the stream and creates the watcher.
    async fn open(&mut self) -> Result<(), End> {
        let pause = self.failed.is_some();
        if pause {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        let session = match self.client.session(self.failed).await {
            Ok(session) => session,
            // On a reconnect, retry a login that failed temporarily, just as a watcher without a login would keep
            // trying.
            Err(error) if pause && self.is_temporary(&error) => {
                // It is unknown which endpoint failed the login, so avoid a different one on each attempt.
                let count = self.client.endpoints().count();
                self.failed = self.failed.map(|failed| (failed + 1) % count);
                return Ok(());
            }
            Err(error) => return Err(End::Failed(error)),
        };
        let (requests, queue) = mpsc::channel(REQUESTS_MAX);
        let create = wrap(RequestUnion::CreateRequest(self.request.clone()));
        requests.try_send(create).expect("the queue is new and has room");
        let mut message = session.request(outgoing(queue));
        if self.leader == Leader::Required {
            message.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
        }
        let mut watch = WatchClient::new(session.channel.clone())
            .max_decoding_message_size(self.client.response_bytes_max);
        match watch.watch(message).await {
            Ok(response) => {
                let responses = response.into_inner();
                self.open = Some(Open { requests, responses, endpoint: session.endpoint });
            }
            Err(status) if self.is_final(&status) => return Err(End::Failed(status.into())),
            Err(status) => {
                self.client.record_failure(session.endpoint, &status);
                self.failed = Some(session.endpoint);
            }
        }
        Ok(())
    }

    fn lose(&mut self) {
        self.failed = self.open.take().map(|open| open.endpoint);
    }

    /// Updates the start revision. Returns the response unless it only confirms the watcher.
    async fn take(&mut self, response: WatchResponse) -> Result<Option<WatchResponse>, End> {
        let revision = response.header.map_or(0, |header| header.revision);
        if response.created && response.canceled {
            // Extract the description: the reason has Go's error format, `rpc error: code = … desc = …`.
            let refusal = response.cancel_reason.rsplit("desc = ").next().unwrap_or_default();
            if self.needs_login(&Status::unauthenticated(refusal)) {
                self.lose();
                return Ok(None);
            }
            return Err(End::Failed(Error::General(response.cancel_reason)));
        }
        if response.created {
            self.failed = None;
            if self.request.start_revision == 0 {
                self.request.start_revision = revision + 1;
            }
            if std::mem::take(&mut self.needs_progress) {
                self.request_progress().await;
            }
            return Ok(None);
        }
        if response.canceled && response.compact_revision == 0 {
            return Err(End::Canceled);
        }
        self.canceled = response.canceled;
        let last = response.events.last().and_then(|event| event.kv.as_ref());
        let reached = last.map_or(revision, |kv| kv.mod_revision);
        self.request.start_revision = self.request.start_revision.max(reached + 1);
        Ok(Some(response))
    }

    /// Whether a login that failed may succeed later.
    fn is_temporary(&self, error: &Error) -> bool {
        match error {
            // A login waits for a leader, so its timeout is temporary unless the watcher requires a leader.
            Error::Deadline => self.leader == Leader::Optional,
            Error::Connection(error) => self.is_temporary(error),
            Error::Rpc(status) => !self.is_final(status),
            _ => false,
        }
    }

    /// Whether the session's token has expired and a new login would help. False right after a reconnect, because
    /// the token is then new.
    fn needs_login(&self, status: &Status) -> bool {
        self.failed.is_none() && self.client.is_token_expired(status)
    }

    /// Whether a new stream would fail, too.
    fn is_final(&self, status: &Status) -> bool {
        if self.needs_login(status) {
            return false;
        }
        if status.message() == "etcdserver: no leader" {
            return self.leader == Leader::Required;
        }
        let transport = std::error::Error::source(status).is_some();
        !transport && !matches!(status.code(), Code::Unavailable | Code::Internal)
    }
}
