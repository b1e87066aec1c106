//! [`Client`], and the loop that retries requests.
//!
//! Reads are retried on other members until the timeout. A write is retried only if it certainly had no effect.
//! Otherwise its error says that the outcome is unknown. The module `once` adds a request id to a write, which makes
//! the write as safe to retry as a read.

use std::fmt;
use std::future::pending;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::{BoxFuture, Either, select};
use prost::Message;
use tokio::time::{Sleep, sleep, timeout};
use tonic::metadata::{Binary, MetadataValue};
use tonic::{Request, Response, Status};

use crate::clock::now;
use crate::cluster_id::ClusterId;
use crate::error::{Error, Failure, root_cause};
use crate::transport::connector::{Connector, RETRY_PAUSE, backoff};
use crate::transport::current::Current;
use crate::transport::dial::Dialer;
use crate::transport::refusal::Refusal;
use crate::transport::session::{Session, require_leader};
use crate::transport::settings::{Notice, Settings};
use crate::transport::status;

/// Maximum number of attempts of one call, over all endpoints. After this many attempts, the call fails with the last
/// error.
const ATTEMPTS_MAX: usize = 100;

/// See [`Client::pause_after`]. It is well below the shortest TTL.
const FAILURE_PAUSE: Duration = Duration::from_millis(500);

/// Whether a request may be sent again after an attempt whose outcome is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repeat {
    /// For reads, and for writes that do no harm if they are applied repeatedly or late. Such a request never fails
    /// with [`Error::OutcomeUnknown`].
    Safe,
    /// Other writes. They are applied at most once.
    Never,
}

/// A client of one cluster.
///
/// Clones are cheap, and share one connection and one login. Use them from any task or thread of a tokio runtime.
#[derive(Clone)]
pub struct Client {
    pub(crate) current: Arc<Current>,
    /// See [`Client::with_message`]. Boxed, to keep a client small.
    pub(crate) message: Option<Box<MetadataValue<Binary>>>,
}

/// What the client does after a failed attempt.
enum Next {
    LogInAgain,
    FailOver,
    BackOff,
    GiveUp,
}

/// The low-level methods on which the other methods are built; see [`raw`](crate::raw).
impl Client {
    pub(crate) fn new(connector: Connector) -> Self {
        Self { current: Current::new(connector), message: None }
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.current.connector.settings
    }

    /// Sends one unary request within the client's timeout. `send` is called once per attempt.
    ///
    /// If the future is dropped, the outcome of a write is unknown.
    pub async fn call<Q, R, F>(
        &self,
        repeat: Repeat,
        message: &Q,
        send: impl Fn(Session, Request<Q>) -> F,
    ) -> Result<R, Error>
    where
        Q: Message + Clone,
        F: Future<Output = Result<Response<R>, Status>>,
    {
        self.call_since(now(), repeat, message, send).await
    }

    /// Like [`Client::call`], for an operation whose timeout counts from `begun`.
    pub(crate) async fn call_since<Q, R, F>(
        &self,
        begun: Instant,
        repeat: Repeat,
        message: &Q,
        send: impl Fn(Session, Request<Q>) -> F,
    ) -> Result<R, Error>
    where
        Q: Message + Clone,
        F: Future<Output = Result<Response<R>, Status>>,
    {
        self.check_size(message.encoded_len())?;
        let mut call = Call::new(self, begun, repeat);
        loop {
            let session = call.next_session().await?;
            let request = self.request(&session).map(|()| message.clone());
            let response = Box::pin(send(session.clone(), request));
            let status = match select(response, call.supervise(&session)).await {
                Either::Left((Ok(response), _)) => {
                    session.confirm();
                    return Ok(response.into_inner());
                }
                Either::Left((Err(status), _)) => status,
                Either::Right((Ok(()), _)) => continue,
                Either::Right((Err(error), _)) => return Err(error),
            };
            call.prepare_retry(&session, status).await?;
        }
    }

    /// Returns the session that calls currently use, or opens one if there is none. If a session has failed, pass it as
    /// `failed` to get a different session, preferably with another member.
    ///
    /// This waits indefinitely for a member to become available, so the caller must set a deadline.
    pub async fn session(&self, failed: Option<&Session>) -> Result<Session, Error> {
        if let Some(failed) = failed {
            self.current.fail(failed);
        }
        self.current.get().await
    }

    /// Opens a separate session with the endpoint at index `number`, modulo the number of endpoints, whatever its
    /// cluster. The caller must set a deadline.
    pub async fn session_at(&self, number: usize) -> Result<Session, Error> {
        let connector = &self.current.connector;
        connector.connect_to(number % connector.targets.len()).await
    }

    /// The cluster that this client uses; `None` until a member has named it. This sends no request.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.current.connector.affinity.own()
    }

    /// The endpoints, in the order in which they were given.
    pub fn endpoints(&self) -> impl Iterator<Item = &str> {
        self.current.connector.targets.iter().map(|target| &target.name[..])
    }

    /// The dialer of each endpoint, for HTTP requests such as `/metrics`.
    pub fn dialers(&self) -> impl Iterator<Item = &Dialer> {
        self.current.connector.targets.iter().map(|target| &target.dialer)
    }

    /// The latest failure of each endpoint that has failed since `time`.
    pub fn failures_since(&self, time: Instant) -> Vec<Failure> {
        self.current.connector.failures_since(time)
    }

    /// The maximum size of a response in bytes. Pass it to the generated stubs, whose own limit is 4 MiB.
    pub fn response_bytes_max(&self) -> usize {
        self.settings().response_bytes_max
    }

    /// Reports a failed call or stream to the observer callback. A connection failure is also recorded, so that a later
    /// [`Error::Timeout`] can name it.
    pub(crate) fn record_failure(&self, session: &Session, status: &Status) {
        self.current.connector.record_call(session.endpoint, status);
    }

    /// Runs `operation` within the client's timeout.
    pub(crate) async fn within_timeout<R>(
        &self,
        operation: impl Future<Output = Result<R, Error>>,
    ) -> Result<R, Error> {
        let begun = now();
        let result = timeout(self.settings().timeout, operation).await;
        result.unwrap_or_else(|_| Err(Error::Timeout(self.failures_since(begun))))
    }

    /// Reports a temporary failure of an operation that never gives up, and pauses before its next attempt.
    pub(crate) async fn pause_after(&self, error: &Error) {
        self.settings().notify(&Notice::Retrying(error));
        sleep(FAILURE_PAUSE).await;
    }

    /// The metadata of an attempt.
    pub(crate) fn request(&self, session: &Session) -> Request<()> {
        let mut request = session.request(());
        // The timeout in the request only tells the server when it may give up. The client enforces the timeout itself.
        request.set_timeout(self.settings().timeout);
        if self.settings().waits_for_leader {
            require_leader(&mut request);
        }
        if let Some(message) = &self.message {
            request.metadata_mut().insert_bin("quorate-message-bin", (**message).clone());
        }
        request
    }

    /// Decides whether a request is sent again.
    fn after(&self, error: &Status, repeat: Repeat) -> Next {
        let settings = self.settings();
        if settings.is_token_expired(error.message()) {
            // The request had no effect, so even a write may be retried.
            return Next::LogInAgain;
        }
        if settings.waits_for_leader && Refusal::Overloaded.is(error) {
            return Next::BackOff;
        }
        // A single endpoint may be a load balancer, behind which the probes find another member.
        let has_alternatives = settings.waits_for_leader || self.current.has_alternatives();
        if !has_alternatives && status::is_certificate_refused(&root_cause(error)) {
            return Next::GiveUp;
        }
        let is_retried = match (repeat, settings.waits_for_leader) {
            _ if Refusal::Learner.is(error) => has_alternatives,
            (Repeat::Safe, true) => status::is_member_failure(error),
            (Repeat::Safe, false) => status::is_unavailable(error),
            (Repeat::Never, true) => status::is_unsent(error) || Refusal::NoLeader.is(error),
            (Repeat::Never, false) => status::is_unsent(error),
        };
        if is_retried { Next::FailOver } else { Next::GiveUp }
    }

    fn give_up(&self, session: &Session, error: Status, repeat: Repeat) -> Error {
        if status::is_member_failure(&error) {
            self.current.fail(session);
        }
        match repeat == Repeat::Never && !status::had_no_effect(&error) {
            true => Error::OutcomeUnknown(Box::new(Error::Rpc(error))),
            false => Error::Rpc(error),
        }
    }

    fn check_size(&self, bytes: usize) -> Result<(), Error> {
        let limit = self.settings().request_bytes_max;
        if bytes <= limit {
            return Ok(());
        }
        let text = format!("trying to send message larger than max ({bytes} vs. {limit})");
        Err(Error::Rpc(Status::resource_exhausted(text)))
    }
}

/// The timeout and the retries of one call.
///
/// It is not generic and its futures are type-erased, so it is compiled once instead of once per caller. It does not
/// send the request itself: erasing the caller's future would either require `Send` or lose it.
struct Call<'c> {
    client: &'c Client,
    repeat: Repeat,
    begun: Instant,
    deadline: Pin<Box<Sleep>>,
    /// How long a member may be silent before it is probed, and how long the probe may take.
    patience: Duration,
    failed_attempts: usize,
}

impl<'c> Call<'c> {
    fn new(client: &'c Client, begun: Instant, repeat: Repeat) -> Self {
        let settings = client.settings();
        let deadline = Box::pin(sleep(settings.timeout.saturating_sub(begun.elapsed())));
        let patience = settings.probe_timeout;
        Call { client, repeat, begun, deadline, patience, failed_attempts: 0 }
    }

    async fn before_deadline<R>(&mut self, step: impl Future<Output = R>) -> Result<R, Error> {
        tokio::select! {
            biased;
            result = step => Ok(result),
            () = &mut self.deadline => Err(Error::Timeout(self.client.failures_since(self.begun))),
        }
    }

    /// The session for the next attempt. If the client has a message, the session's member stores it.
    fn next_session(&mut self) -> BoxFuture<'_, Result<Session, Error>> {
        Box::pin(async move {
            let current = &self.client.current;
            loop {
                match self.before_deadline(current.get_checked()).await? {
                    // Retry the login. Concurrent calls share one login, whose timeout counts from the call that
                    // started it. A call that joined later may still have time left.
                    Err(error) if current.connector.is_login_temporary(&error) => {}
                    Ok(session) if self.client.message.is_some() && !session.stores_messages() => {
                        if !self.client.ask_for_messages(self.begun).await? {
                            return Err(Error::MessagesUnsupported);
                        }
                    }
                    session => return session,
                }
            }
        })
    }

    /// Probes the member while a request is in flight. Returns `Ok` if the client has failed over and the request should
    /// be sent again, and an error at the deadline.
    fn supervise<'a>(&'a mut self, session: &'a Session) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let Call { client, repeat, patience, .. } = *self;
            let replaced = async {
                Arc::clone(&client.current).replaced(session.clone(), patience, patience).await;
                if repeat == Repeat::Never {
                    // Keep waiting: only this member can still report the outcome.
                    pending::<()>().await;
                }
            };
            if let Err(error) = self.before_deadline(replaced).await {
                client.current.fail(session);
                return Err(match repeat {
                    Repeat::Safe => error,
                    Repeat::Never => Error::OutcomeUnknown(Box::new(error)),
                });
            }
            // Wait longer next time. The member that failed its probe may have been healthy: on a slow network, a large
            // response can delay the reply to the probe.
            self.patience = (patience * 2).min(client.settings().timeout);
            Ok(())
        })
    }

    /// Handles a failed attempt, and pauses before the next one. Fails if the request is not to be sent again.
    fn prepare_retry<'a>(
        &'a mut self,
        session: &'a Session,
        status: Status,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let client = self.client;
            client.record_failure(session, &status);
            self.failed_attempts += 1;
            let may_retry = self.failed_attempts < ATTEMPTS_MAX;
            match client.after(&status, self.repeat) {
                Next::LogInAgain if may_retry => client.current.expire(session),
                Next::FailOver if may_retry => client.current.fail(session),
                Next::BackOff if may_retry => {
                    // Leave time for the last attempt. A timeout would hide the cause, and leave the outcome unknown.
                    let pause = backoff(self.begun.elapsed());
                    if self.begun.elapsed() + 2 * pause >= client.settings().timeout {
                        return Err(Error::Rpc(status));
                    }
                    return self.before_deadline(sleep(pause)).await;
                }
                _ => return Err(client.give_up(session, status, self.repeat)),
            }
            self.before_deadline(sleep(RETRY_PAUSE)).await
        })
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let endpoints: Vec<&str> = self.endpoints().collect();
        formatter.debug_struct("Client").field("endpoints", &endpoints).finish_non_exhaustive()
    }
}
