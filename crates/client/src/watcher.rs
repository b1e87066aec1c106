//! A watcher with its own gRPC stream. If the stream fails, the watcher opens a new one, preferably to another member.
//!
//! A new stream continues after the last revision that was received, so no event is lost or repeated.

use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, Stream};
use parking_lot::Mutex;
use quorate_proto::etcdserverpb::watch_client::WatchClient;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{
    WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use tokio::sync::mpsc;
use tokio::time::sleep;
use tonic::{Code, Status, Streaming};

use crate::client::Client;
use crate::clock::now;
use crate::error::Error;
use crate::transport::connector::RETRY_PAUSE;
use crate::transport::current::IDLE_PROBE_TIMEOUTS;
use crate::transport::session::{Session, require_leader};
use crate::transport::settings::Notice;
use crate::transport::status;

/// Capacity of a stream's queue of create and progress requests. Requests that do not fit are dropped.
const REQUESTS_MAX: usize = 16;

/// A watcher ends if the cluster still refuses its auth token after this many new logins in a row.
const LOGINS_MAX: usize = 3;

/// Whether a watcher requires a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leader {
    /// The watch is canceled if its member has no leader.
    Required,
    /// The watch waits for a leader.
    Optional,
}

/// Why a watcher ended.
#[derive(Debug)]
pub enum End {
    /// The server canceled it.
    Canceled,
    /// The server refused it, or its stream failed permanently.
    Failed(Error),
}

/// Watches a key or a range, and returns the server's responses unchanged.
pub struct Watcher {
    plan: Plan,
    /// The mutex is never locked. It only makes the watcher `Sync`, although the stored futures are not `Sync`.
    state: Mutex<State>,
    /// Progress was requested while there was no stream.
    needs_progress: bool,
    /// Why the server canceled the watcher, if it gave a reason.
    pub(crate) cancel_reason: String,
}

/// All that is needed to open the next stream.
#[derive(Clone)]
struct Plan {
    client: Client,
    /// The request that creates the watcher. Its start revision advances as events arrive.
    request: WatchCreateRequest,
    leader: Leader,
    /// Whether an earlier attempt or stream has failed.
    is_retry: bool,
}

/// The state of the stream. Futures are stored here, so that their progress is not lost when a call of `next` is
/// canceled.
enum State {
    Closed,
    Opening(BoxFuture<'static, Result<Box<Open>, Error>>),
    Open(Box<Open>),
    Canceled,
}

/// A stream on which the watcher was created.
struct Open {
    requests: mpsc::Sender<WatchRequest>,
    responses: Streaming<WatchResponse>,
    session: Session,
    /// The member's revision when it created the watcher.
    revision: i64,
    /// Completes if the member hangs or is partitioned, and another member is healthy.
    replaced: BoxFuture<'static, ()>,
}

/// Converts a channel to the request stream for tonic.
pub fn outgoing<T>(mut requests: mpsc::Receiver<T>) -> impl Stream<Item = T> {
    stream::poll_fn(move |context| requests.poll_recv(context))
}

fn wrap(request: RequestUnion) -> WatchRequest {
    WatchRequest { request_union: Some(request) }
}

impl Watcher {
    /// Creates a watcher. It starts with the first call of [`Watcher::start`] or [`Watcher::next`].
    ///
    /// `request` must not ask for fragments, because a stream can only be resumed after a whole revision.
    pub fn new(client: &Client, request: WatchCreateRequest, leader: Leader) -> Self {
        let plan = Plan { client: client.clone(), request, leader, is_retry: false };
        let state = Mutex::new(State::Closed);
        Self { plan, state, needs_progress: false, cancel_reason: String::new() }
    }

    /// Requests the progress of the watcher, which arrives in one of the next responses.
    pub fn request_progress(&mut self) {
        let request = wrap(RequestUnion::ProgressRequest(WatchProgressRequest {}));
        self.needs_progress = match self.state.get_mut() {
            State::Open(open) => open.requests.try_send(request).is_err(),
            _ => true,
        };
    }

    /// Waits until a member has created the watcher. There is no deadline. Cancel-safe.
    pub async fn start(&mut self) -> Result<(), Error> {
        let state = self.state.get_mut();
        if matches!(state, State::Closed) {
            *state = State::Opening(self.plan.clone().open().boxed());
        }
        let State::Opening(opening) = state else { return Ok(()) };
        let opened = opening.await;
        *state = State::Closed;
        let open = opened?;
        if self.plan.request.start_revision == 0 {
            self.plan.request.start_revision = open.revision + 1;
        }
        *state = State::Open(open);
        if self.needs_progress {
            self.request_progress();
        }
        Ok(())
    }

    /// Waits for the next response: events, progress, or a cancellation because of a compaction. Cancel-safe.
    pub async fn next(&mut self) -> Result<WatchResponse, End> {
        loop {
            if let Some(response) = self.next_or_break().await? {
                return Ok(response);
            }
        }
    }

    /// Like [`Watcher::next`], but returns `None` when the stream breaks. The next call resumes the watch. This lets
    /// the caller check whether the cluster was restored from a backup during the break. Cancel-safe.
    pub async fn next_or_break(&mut self) -> Result<Option<WatchResponse>, End> {
        self.start().await.map_err(End::Failed)?;
        let State::Open(open) = self.state.get_mut() else { return Err(End::Canceled) };
        let received = tokio::select! {
            biased;
            received = open.responses.message() => received,
            () = &mut open.replaced => Ok(None),
        };
        let status = match received {
            Ok(Some(response)) => return self.take(response).map(Some),
            Ok(None) => Status::unavailable("the watch stream has ended"),
            Err(status) => status,
        };
        let session = open.session.clone();
        *self.state.get_mut() = State::Closed;
        self.plan.recover(&session, status).map_err(End::Failed)?;
        Ok(None)
    }

    /// Advances the start revision past `response`, so that a new stream does not repeat the response's events.
    fn take(&mut self, response: WatchResponse) -> Result<WatchResponse, End> {
        if response.canceled {
            *self.state.get_mut() = State::Canceled;
            self.cancel_reason.clone_from(&response.cancel_reason);
            return if response.compact_revision == 0 { Err(End::Canceled) } else { Ok(response) };
        }
        let revision = response.header.map_or(0, |header| header.revision);
        let last = response.events.last().and_then(|event| event.kv.as_ref());
        let reached = last.map_or(revision, |kv| kv.mod_revision);
        let start = &mut self.plan.request.start_revision;
        *start = (*start).max(reached + 1);
        Ok(response)
    }
}

impl Plan {
    /// Tries to open a stream until a member accepts it. If that takes longer than the client's timeout, passes
    /// `Notice::WatchDelayed` to the client's observer callback, and keeps trying.
    async fn open(self) -> Result<Box<Open>, Error> {
        let client = self.client.clone();
        let begun = now();
        let notify = async {
            sleep(client.settings().timeout).await;
            client.settings().notify(&Notice::WatchDelayed(&client.failures_since(begun)));
            std::future::pending::<Infallible>().await
        };
        tokio::select! {
            opened = self.attempts() => opened,
            never = notify => match never {},
        }
    }

    async fn attempts(mut self) -> Result<Box<Open>, Error> {
        let mut logins = 0;
        loop {
            if self.is_retry {
                sleep(RETRY_PAUSE).await;
            }
            let session = match self.client.session(None).await {
                Err(error) if self.is_login_retried(&error) => {
                    self.is_retry = true;
                    continue;
                }
                session => session?,
            };
            let response = match self.create(&session).await {
                Ok(Ok(open)) => return Ok(open),
                Ok(Err(refusal)) => {
                    // `refusal` has Go's error format, `rpc error: code = … desc = …`. Extract the part after `desc`.
                    let text = refusal.rsplit("desc = ").next().unwrap_or_default();
                    if logins == LOGINS_MAX || !self.client.settings().is_token_expired(text) {
                        return Err(Error::WatchCanceled(refusal));
                    }
                    Status::unauthenticated(text)
                }
                Err(status) => status,
            };
            logins += usize::from(self.client.settings().is_token_expired(response.message()));
            if logins > LOGINS_MAX {
                return Err(Error::Rpc(response));
            }
            self.recover(&session, response)?;
        }
    }

    /// Opens a stream and creates the watcher. The inner error is the server's reason for refusing the watcher.
    async fn create(&self, session: &Session) -> Result<Result<Box<Open>, String>, Status> {
        let settings = self.client.settings();
        let (requests, queue) = mpsc::channel(REQUESTS_MAX);
        let create = wrap(RequestUnion::CreateRequest(self.request.clone()));
        requests.try_send(create).expect("the queue is new and has room");
        let mut request = session.request(outgoing(queue));
        if self.leader == Leader::Required || settings.waits_for_leader {
            require_leader(&mut request);
        }
        let mut watch = WatchClient::new(session.channel.clone())
            .max_decoding_message_size(settings.response_bytes_max);
        let created = async move {
            let mut responses = watch.watch(request).await?.into_inner();
            Ok::<_, Status>(responses.message().await?.map(|first| (first, responses)))
        };
        let interval = settings.probe_timeout * IDLE_PROBE_TIMEOUTS;
        let current = Arc::clone(&self.client.current);
        let mut replaced =
            current.replaced(session.clone(), interval, settings.probe_timeout).boxed();
        let created = tokio::select! {
            biased;
            created = created => created?,
            () = &mut replaced => None,
        };
        let (first, responses) =
            created.ok_or_else(|| Status::unavailable("the watch stream has ended"))?;
        if first.canceled {
            return Ok(Err(first.cancel_reason));
        }
        let revision = first.header.map_or(0, |header| header.revision);
        Ok(Ok(Box::new(Open { requests, responses, session: session.clone(), revision, replaced })))
    }

    /// Prepares to open a new stream after a stream has failed. Returns the error if a new stream would fail, too.
    fn recover(&mut self, session: &Session, error: Status) -> Result<(), Error> {
        self.client.record_failure(session, &error);
        if self.client.settings().is_token_expired(error.message()) {
            self.client.current.expire(session);
        } else if self.is_final(&error) {
            return Err(Error::Rpc(error));
        } else {
            self.client.current.fail(session);
        }
        self.is_retry = true;
        Ok(())
    }

    /// Whether to retry after a failed login. The need to log in should not make a watcher give up: it should keep
    /// trying whenever a watcher without credentials would.
    fn is_login_retried(&self, error: &Error) -> bool {
        if self.client.settings().waits_for_leader && self.leader == Leader::Optional {
            return self.client.current.connector.is_login_temporary(error);
        }
        match error {
            // A login times out while there is no leader. Retry it, unless the watcher requires a leader.
            Error::Timeout(_) => self.is_retry && self.leader == Leader::Optional,
            Error::Login(status) => self.is_retry && !self.is_final(status),
            _ => false,
        }
    }

    fn is_final(&self, error: &Status) -> bool {
        if status::is_no_leader(error) {
            return self.leader == Leader::Required;
        }
        let is_temporary = status::is_transport(error)
            || matches!(error.code(), Code::Unavailable | Code::Internal)
            || (self.client.settings().waits_for_leader && status::is_member_failure(error));
        !is_temporary
    }
}

impl fmt::Debug for Watcher {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Watcher")
            .field("request", &self.plan.request)
            .finish_non_exhaustive()
    }
}
