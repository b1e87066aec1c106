//! A watcher with its own gRPC stream. If the stream fails, the watcher opens a new one, preferably to another member.
//!
//! A new stream continues after the last revision that was received, so no event is lost or repeated.
//! If the cluster was restored or replaced meanwhile, the watcher fails; see [`position`](crate::position).

use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, Stream};
use parking_lot::Mutex;
use quorate_proto::etcdserverpb::watch_client::WatchClient;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{
    ResponseHeader, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use tokio::sync::mpsc;
use tokio::time::{sleep, sleep_until};
use tonic::{Code, Status, Streaming};

use crate::client::Client;
use crate::clock::now;
use crate::error::Error;
use crate::position::Position;
use crate::transport::connector::backoff;
use crate::transport::current::IDLE_PROBE_TIMEOUTS;
use crate::transport::refusal::Refusal;
use crate::transport::session::{Session, require_leader};
use crate::transport::settings::Notice;
use crate::transport::status;

/// Capacity of a stream's queue of create and progress requests. Requests that do not fit are dropped.
const REQUESTS_MAX: usize = 16;

/// A watcher ends if the cluster still refuses its auth token after this many new logins in a row.
const LOGINS_MAX: usize = 8;

/// The timeout of probes stops doubling here.
const PROBE_TIMEOUT_MAX: Duration = Duration::from_secs(60);

/// The watch id of the response to a progress request.
const PROGRESS_ID: i64 = -1;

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
    /// The server refused it, its stream failed permanently, or the cluster was restored or replaced.
    Failed(Error),
}

/// Watches a key or a range, and returns the server's responses unchanged.
pub struct Watcher {
    plan: Plan,
    /// The mutex is never locked. It only makes the watcher `Sync`, although the stored futures are not `Sync`.
    state: Mutex<State>,
    progress: Progress,
    /// When the watcher next requests its progress. Without these requests, a watcher that had no events for a long
    /// time could try to resume at a revision that was compacted meanwhile.
    progress_at: Instant,
    /// Why the server canceled the watcher, if it gave a reason.
    pub(crate) cancel_reason: String,
}

/// Whether responses to progress requests are returned to the caller.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// No: the latest request was the watcher's own.
    Hidden,
    /// Yes, and the caller waits for one.
    Requested,
    /// Yes, until the watcher sends a request of its own.
    Answered,
    /// Always.
    Shown,
}

/// All that is needed to open the next stream.
#[derive(Clone)]
struct Plan {
    client: Client,
    /// The request that creates the watcher. `position` overrides its start revision.
    request: WatchCreateRequest,
    position: Position,
    /// Doubles with each stream that fails a probe before any response: on a slow network, a large response delays
    /// the probe.
    probe_timeout: Duration,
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
    /// The header with which the member created the watcher.
    header: ResponseHeader,
    /// Completes if the member hangs or is partitioned.
    unhealthy: BoxFuture<'static, ()>,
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
        let position = Position::new(request.start_revision);
        let (client, probe_timeout) = (client.clone(), client.settings().probe_timeout);
        Self {
            plan: Plan { client, request, position, probe_timeout, leader, is_retry: false },
            state: Mutex::new(State::Closed),
            progress: Progress::Hidden,
            progress_at: now() + probe_timeout * IDLE_PROBE_TIMEOUTS,
            cancel_reason: String::new(),
        }
    }

    /// Declares that the caller has read the revision before the start revision. A cluster that has not reached that
    /// revision then counts as restored, even if the watcher has not started yet.
    #[must_use]
    pub fn after_read(mut self) -> Self {
        self.plan.position.confirm_start();
        self
    }

    /// Also returns the responses to the watcher's own progress requests.
    pub(crate) fn showing_progress(self) -> Self {
        Self { progress: Progress::Shown, ..self }
    }

    /// Requests the progress of the watcher, which arrives in one of the next responses.
    pub fn request_progress(&mut self) {
        self.progress = Progress::Requested;
        self.send_progress_request();
    }

    fn send_progress_request(&mut self) {
        self.progress_at = now() + self.plan.client.settings().probe_timeout * IDLE_PROBE_TIMEOUTS;
        if let State::Open(open) = self.state.get_mut() {
            open.requests
                .try_send(wrap(RequestUnion::ProgressRequest(WatchProgressRequest {})))
                .ok();
        }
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
        self.plan.position.resume(&open.header);
        *state = State::Open(open);
        if self.progress == Progress::Requested {
            self.send_progress_request();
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
        loop {
            self.start().await.map_err(End::Failed)?;
            let State::Open(open) = self.state.get_mut() else { return Err(End::Canceled) };
            let received = tokio::select! {
                biased;
                received = open.responses.message() => received,
                () = &mut open.unhealthy => {
                    self.plan.probe_timeout = (self.plan.probe_timeout * 2).min(PROBE_TIMEOUT_MAX);
                    Ok(None)
                }
                () = sleep_until(self.progress_at.into()) => {
                    if self.progress == Progress::Answered {
                        self.progress = Progress::Hidden;
                    }
                    self.send_progress_request();
                    continue;
                }
            };
            let status = match received {
                Ok(Some(response))
                    if self.plan.position.skip_compacted(response.compact_revision) =>
                {
                    *self.state.get_mut() = State::Closed;
                    return Ok(None);
                }
                Ok(Some(response)) => match self.take(&response)? {
                    true => return Ok(Some(response)),
                    false => continue,
                },
                Ok(None) => Status::unavailable("the watch stream has ended"),
                Err(status) => status,
            };
            let session = open.session.clone();
            *self.state.get_mut() = State::Closed;
            self.plan.recover(&session, status).map_err(End::Failed)?;
            return Ok(None);
        }
    }

    /// Advances the position past `response`. Returns whether the response is for the caller.
    fn take(&mut self, response: &WatchResponse) -> Result<bool, End> {
        if response.canceled {
            *self.state.get_mut() = State::Canceled;
            self.cancel_reason.clone_from(&response.cancel_reason);
            return if response.compact_revision == 0 { Err(End::Canceled) } else { Ok(true) };
        }
        if let Err(error) = self.plan.position.advance(response) {
            *self.state.get_mut() = State::Canceled;
            return Err(End::Failed(error));
        }
        self.plan.probe_timeout = self.plan.client.settings().probe_timeout;
        let is_progress = response.watch_id == PROGRESS_ID && response.events.is_empty();
        if is_progress && self.progress == Progress::Requested {
            self.progress = Progress::Answered;
        }
        Ok(!is_progress || self.progress != Progress::Hidden)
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
        let (begun, mut logins) = (now(), 0);
        loop {
            if self.is_retry {
                sleep(backoff(begun.elapsed())).await;
            }
            let session = match self.client.session(None).await {
                Err(error) if self.is_login_retried(&error) => {
                    self.is_retry = true;
                    continue;
                }
                session => session?,
            };
            let response = match self.create(&session).await {
                Ok(Ok(open)) => {
                    let header = open.header;
                    match self.position.is_same_lineage(&session, &header).await {
                        Ok(true) => {}
                        Ok(false) => return Err(Error::HistoryChanged),
                        Err(status) => {
                            self.recover(&session, status)?;
                            continue;
                        }
                    }
                    match self.position.verify(&self.client, &self.request, &header).await {
                        Err(Error::HistoryChanged) => return Err(Error::HistoryChanged),
                        Err(error)
                            if error.is_temporary() && self.client.settings().waits_for_leader =>
                        {
                            Status::unavailable(error.to_string())
                        }
                        // If a compaction or a missing permission affects the watch, too, the stream reports it.
                        _ => return Ok(open),
                    }
                }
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
        let start_revision = self.position.start_revision();
        let create = WatchCreateRequest { start_revision, ..self.request.clone() };
        let create = wrap(RequestUnion::CreateRequest(create));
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
        let current = Arc::clone(&self.client.current);
        let mut unhealthy = match self.leader {
            Leader::Optional => current.unhealthy(session.clone(), self.probe_timeout).boxed(),
            // Unless another member is healthy, stay to hear that there is no leader.
            Leader::Required => {
                let interval = settings.probe_timeout * IDLE_PROBE_TIMEOUTS;
                current.replaced(session.clone(), interval, self.probe_timeout).boxed()
            }
        };
        let created = tokio::select! {
            biased;
            created = created => created?,
            () = &mut unhealthy => None,
        };
        let (first, responses) =
            created.ok_or_else(|| Status::unavailable("the watch stream has ended"))?;
        if first.canceled {
            return Ok(Err(first.cancel_reason));
        }
        let header = first.header.unwrap_or_default();
        Ok(Ok(Box::new(Open { requests, responses, session: session.clone(), header, unhealthy })))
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
        if Refusal::NoLeader.is(error) {
            return self.leader == Leader::Required;
        }
        let is_temporary = status::is_transport(error)
            || matches!(error.code(), Code::Unavailable | Code::Internal)
            || (self.client.settings().waits_for_leader
                && (status::is_member_failure(error)
                    || Refusal::Overloaded.is(error)
                    || Refusal::Learner.is(error)));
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
