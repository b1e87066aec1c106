//! [`Client`], and the loop that retries requests.
//!
//! Reads are retried on other members until the timeout. A write is retried only if it certainly had no effect.
//! Otherwise its error says that the outcome is unknown. The module `once` adds a request id to a write, which makes
//! the write as safe to retry as a read.

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use prost::Message;
use tokio::time::{sleep, timeout};
use tonic::{Request, Response, Status};

use crate::clock::now;
use crate::error::{Error, Failure, root_cause};
use crate::transport::connector::{Connector, RETRY_PAUSE};
use crate::transport::current::Current;
use crate::transport::dial::Dialer;
use crate::transport::session::{Session, require_leader};
use crate::transport::settings::Settings;
use crate::transport::status;

/// Maximum number of attempts of one call, over all endpoints. After this many attempts, the call fails with the last
/// error.
const ATTEMPTS_MAX: usize = 100;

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
}

/// What the client does after a failed attempt.
enum Next {
    LogInAgain,
    FailOver,
    GiveUp,
}

/// The low-level methods on which the other methods are built; see [`raw`](crate::raw).
impl Client {
    pub(crate) fn new(connector: Connector) -> Self {
        Self { current: Current::new(connector) }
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
        self.check_size(message)?;
        let mut unanswered = None;
        let attempts = Box::pin(self.attempts(repeat, message, send, &mut unanswered));
        let result = self.within_timeout_since(begun, attempts).await;
        let Some(session) = unanswered else { return result };
        self.current.fail(&session);
        match repeat {
            Repeat::Safe => result,
            Repeat::Never => result.map_err(|error| Error::OutcomeUnknown(Box::new(error))),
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

    /// Opens a separate session with the endpoint at index `number`, modulo the number of endpoints. The caller must
    /// set a deadline.
    pub async fn session_at(&self, number: usize) -> Result<Session, Error> {
        let connector = &self.current.connector;
        connector.connect_to(number % connector.targets.len()).await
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
        self.within_timeout_since(now(), operation).await
    }

    async fn within_timeout_since<R>(
        &self,
        begun: Instant,
        operation: impl Future<Output = Result<R, Error>>,
    ) -> Result<R, Error> {
        let left = self.settings().timeout.saturating_sub(begun.elapsed());
        let result = timeout(left, operation).await;
        result.unwrap_or_else(|_| Err(Error::Timeout(self.failures_since(begun))))
    }

    /// Sends the request, with retries. While a request is in flight, its session is stored in `unanswered`, so that
    /// after a timeout the caller knows which member did not respond.
    async fn attempts<Q, R, F>(
        &self,
        repeat: Repeat,
        message: &Q,
        send: impl Fn(Session, Request<Q>) -> F,
        unanswered: &mut Option<Session>,
    ) -> Result<R, Error>
    where
        Q: Message + Clone,
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let mut patience = self.settings().probe_timeout;
        let mut attempts = 0;
        loop {
            let session = match self.current.get_checked().await {
                // Retry the login. Concurrent calls share one login, whose timeout counts from the call that started
                // it. A call that joined later may still have time left.
                Err(error) if self.current.connector.is_login_temporary(&error) => continue,
                session => session?,
            };
            *unanswered = Some(session.clone());
            let response = send(session.clone(), self.request(&session, message.clone()));
            let response = self.supervised(response, &session, repeat, patience).await;
            *unanswered = None;
            let status = match response {
                Some(Ok(response)) => {
                    session.confirm();
                    return Ok(response.into_inner());
                }
                Some(Err(status)) => status,
                None => {
                    // Wait longer next time. The member that failed its probe may have been healthy: on a slow network,
                    // a large response can delay the reply to the probe.
                    patience = (patience * 2).min(self.settings().timeout);
                    continue;
                }
            };
            self.record_failure(&session, &status);
            attempts += 1;
            match self.after(&status, repeat) {
                Next::LogInAgain if attempts < ATTEMPTS_MAX => self.current.expire(&session),
                Next::FailOver if attempts < ATTEMPTS_MAX => self.current.fail(&session),
                _ => return Err(self.give_up(&session, status, repeat)),
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    fn request<Q>(&self, session: &Session, message: Q) -> Request<Q> {
        let mut request = session.request(message);
        // The timeout in the request only tells the server when it may give up. The client enforces the timeout itself.
        request.set_timeout(self.settings().timeout);
        if self.settings().waits_for_leader {
            require_leader(&mut request);
        }
        request
    }

    /// Waits for a response, and probes the member meanwhile. Returns `None` if the client has failed over and the
    /// request should be sent again.
    async fn supervised<R>(
        &self,
        response: impl Future<Output = R>,
        session: &Session,
        repeat: Repeat,
        patience: Duration,
    ) -> Option<R> {
        let mut response = pin!(response);
        let replaced = Arc::clone(&self.current).replaced(session.clone(), patience, patience);
        tokio::select! {
            biased;
            response = &mut response => return Some(response),
            () = replaced => {}
        }
        match repeat {
            Repeat::Safe => None,
            // Keep waiting: only this member can still report the outcome.
            Repeat::Never => Some(response.await),
        }
    }

    /// Decides whether a request is sent again.
    fn after(&self, error: &Status, repeat: Repeat) -> Next {
        let settings = self.settings();
        if settings.is_token_expired(error.message()) {
            // The request had no effect, so even a write may be retried.
            return Next::LogInAgain;
        }
        let has_alternatives = self.current.has_alternatives();
        if !has_alternatives && status::is_certificate_refused(&root_cause(error)) {
            return Next::GiveUp;
        }
        let is_retried = match (repeat, settings.waits_for_leader) {
            _ if status::is_learner(error) => has_alternatives,
            (Repeat::Safe, true) => status::is_member_failure(error),
            (Repeat::Safe, false) => status::is_unavailable(error),
            (Repeat::Never, true) => status::is_unsent(error) || status::is_no_leader(error),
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

    fn check_size(&self, message: &impl Message) -> Result<(), Error> {
        let (bytes, limit) = (message.encoded_len(), self.settings().request_bytes_max);
        if bytes <= limit {
            return Ok(());
        }
        let text = format!("trying to send message larger than max ({bytes} vs. {limit})");
        Err(Error::Rpc(Status::resource_exhausted(text)))
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let endpoints: Vec<&str> = self.endpoints().collect();
        formatter.debug_struct("Client").field("endpoints", &endpoints).finish_non_exhaustive()
    }
}
