//! The connection to a cluster: endpoints, failover, deadlines, credentials.
//!
//! As in etcd's client library, a call uses the first endpoint that accepts a connection. Reads and idempotent writes
//! are retried on other endpoints if a member is unavailable. Other writes are retried only if the first attempt
//! certainly had no effect.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use prost::Message;
use quorate_proto::etcdserverpb::auth_client::AuthClient;
use quorate_proto::etcdserverpb::{AuthenticateRequest, StatusResponse};
use tokio::time::timeout;
use tonic::metadata::MetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Response, Status, TimeoutExpired};

use super::credentials::{Credentials, credentials};
use super::session::Session;
use crate::client::dial::{Address, Dialer, TlsMode};
use crate::client::metrics::{self, MetricsPage};
use crate::client::{quorum, tls};
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::hints;

/// Minimum interval of keepalive pings; etcd refuses more frequent ones. As in grpc-go, a shorter interval is raised
/// silently.
const KEEPALIVE_TIME_MIN: Duration = Duration::from_secs(10);

/// Pause between attempts to connect, to retry a read or to resume a stream.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(25);

/// Delay before connecting to an endpoint that has failed, so that another one can accept first.
const OTHERS_FIRST: Duration = Duration::from_millis(500);

/// Maximum number of attempts of one call, over all endpoints.
const ATTEMPTS_MAX: usize = 100;

/// Errors for tokens that have expired.
const TOKEN_EXPIRED: [&str; 2] =
    ["etcdserver: invalid auth token", "etcdserver: revision of auth store is old"];

/// Explains a closed connection: etcd closes it without an error if the client certificate is revoked.
const CLOSED: &str = "the server closed the connection; it may have refused the client certificate";

/// The same for a client without a certificate. The connection may close before the client has read the reason.
const CLOSED_WITHOUT_CERTIFICATE: &str =
    "the server closed the connection; it may require a client certificate (--cert, --key)";

/// Default of `--max-request-bytes`.
const REQUEST_BYTES_MAX_DEFAULT: usize = 2 * 1024 * 1024;

/// HTTP/2 receive window, large enough that large responses do not wait for window updates.
const WINDOW_BYTES: u32 = 1024 * 1024;

/// Reads the monotonic clock, for latencies and deadlines.
#[expect(clippy::disallowed_methods, reason = "a command-line tool measures real time")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// Whether a call may be retried.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Repeat {
    /// Reads, and writes that are idempotent.
    Safe,
    /// Other writes: one whose response was lost may have been applied.
    Never,
}

/// A client of one cluster.
pub(crate) struct Client {
    endpoints: Vec<Target>,
    credentials: Credentials,
    dial_timeout: Duration,
    command_timeout: Duration,
    /// Maximum size of a request in bytes.
    pub(crate) request_bytes_max: usize,
    /// Maximum size of a response in bytes. Callers pass it to the generated clients.
    pub(crate) response_bytes_max: usize,
    debug: bool,
    /// Whether a client certificate is configured.
    has_certificate: bool,
    /// Whether failed calls print a warning with the likely reason. A refused client certificate is always reported.
    pub(crate) explains: bool,
    /// The warnings printed so far. Clients created by [`Client::like`] share them, so that none is repeated.
    warnings: Rc<RefCell<BTreeSet<String>>>,
    /// The connection of the last call, reused by the next one.
    cached: RefCell<Option<Session>>,
}

/// One endpoint.
struct Target {
    /// The endpoint as given on the command line.
    name: String,
    dialer: Dialer,
    settings: Endpoint,
    /// Why the current call's last attempt could not reach this endpoint.
    failure: RefCell<Option<String>>,
}

impl Client {
    /// Creates a client for the endpoints of the command line. It connects with the first call.
    pub(crate) fn new(flags: &GlobalFlags) -> Result<Self, Error> {
        Self::with_login(flags, || credentials(flags))
    }

    /// Creates a client for other endpoints with the same credentials.
    pub(crate) fn like(&self, flags: &GlobalFlags) -> Result<Self, Error> {
        let mut client = Self::with_login(flags, || Ok(self.credentials.clone()))?;
        client.explains = self.explains;
        client.warnings = Rc::clone(&self.warnings);
        Ok(client)
    }

    fn with_login(
        flags: &GlobalFlags,
        login: impl FnOnce() -> Result<Credentials, Error>,
    ) -> Result<Self, Error> {
        tls::check_files(flags)?;
        let addresses: Vec<&str> = flags
            .endpoints
            .iter()
            .map(|text| text.trim())
            .filter(|text| !text.is_empty())
            .collect();
        if addresses.is_empty() {
            return Err(Error::NoEndpoints);
        }
        let endpoints = targets(&addresses, flags)?;
        let limit = |bytes: i64, default| match usize::try_from(bytes) {
            Ok(0) | Err(_) => default,
            Ok(bytes) => bytes,
        };
        Ok(Self {
            endpoints,
            credentials: login()?,
            dial_timeout: flags.dial_timeout,
            command_timeout: flags.command_timeout,
            request_bytes_max: limit(flags.max_request_bytes, REQUEST_BYTES_MAX_DEFAULT),
            response_bytes_max: limit(flags.max_recv_bytes, i32::MAX as usize),
            debug: flags.debug,
            has_certificate: flags.cert.is_some(),
            explains: true,
            warnings: Rc::default(),
            cached: RefCell::new(None),
        })
    }

    /// Connects to the endpoint `number`, modulo their count, and authenticates.
    pub(crate) async fn session_at(&self, number: usize) -> Result<Session, Error> {
        let index = number % self.endpoints.len();
        let channel = self.connect(index, Duration::ZERO).await;
        self.authenticated(index, channel, self.dial_timeout).await
    }

    /// Sends one unary call within the command timeout. `send` is called once per attempt.
    pub(crate) async fn call<Q, R, F>(
        &self,
        repeat: Repeat,
        message: &Q,
        send: impl Fn(Session, Request<Q>) -> F,
    ) -> Result<R, Error>
    where
        Q: Message + Clone,
        F: Future<Output = Result<Response<R>, Status>>,
    {
        self.within_timeout(self.attempts(repeat, message, send)).await
    }

    /// Runs `attempts` within the command timeout, and warns of the likely reason if they fail.
    pub(crate) async fn within_timeout<R>(
        &self,
        attempts: impl Future<Output = Result<R, Error>>,
    ) -> Result<R, Error> {
        self.forget_failures();
        let result = timeout(self.command_timeout, attempts).await.unwrap_or(Err(Error::Deadline));
        let Err(error) = result else { return result };
        let is_late = error.is_late();
        self.explain(is_late);
        if is_late && self.explains {
            self.explain_timeout().await;
        }
        match error {
            Error::Rpc(status) if self.explains && status.message() == hints::NO_SPACE => {
                Err(match self.full_disks().await {
                    Some(hint) => Error::DiskFull { status, hint },
                    None => Error::Rpc(status),
                })
            }
            error => Err(error),
        }
    }

    /// Warns of the likely reason if a stream is still not open after the command timeout. Streams are opened without a
    /// deadline: the caller continues its attempts meanwhile, so this never returns.
    pub(crate) async fn explain_delay(&self) -> Infallible {
        self.forget_failures();
        tokio::time::sleep(self.command_timeout).await;
        self.explain(true);
        std::future::pending().await
    }

    fn forget_failures(&self) {
        self.endpoints.iter().for_each(|target| drop(target.failure.take()));
    }

    /// Records why a call to an endpoint failed, if its connection is the reason.
    pub(crate) fn record_failure(&self, endpoint: usize, status: &Status) {
        if std::error::Error::source(status).is_some() && !is_timeout(status) {
            self.endpoints[endpoint].failure.replace(Some(root_cause(status)));
        }
    }

    /// Prints a warning, unless it was printed before.
    fn warn(&self, text: String) {
        if !self.warnings.borrow().contains(&text) {
            eprintln!("Warning: {text}");
            self.warnings.borrow_mut().insert(text);
        }
    }

    /// Warns about endpoints that refused the client certificate or disagree about using TLS. After a timeout, also
    /// warns about unreachable ones.
    fn explain(&self, is_late: bool) {
        for target in &self.endpoints {
            let (name, Some(reason)) = (&target.name, target.failure.borrow().clone()) else {
                continue;
            };
            let closed = match self.has_certificate {
                true => Some(CLOSED),
                false => self.explains.then_some(CLOSED_WITHOUT_CERTIFICATE),
            };
            let closed = closed.filter(|_| target.dialer.uses_tls() && tls::is_closed(&reason));
            if let Some(problem) = tls::certificate_problem(&reason).or(closed) {
                self.warn(format!("{name}: {problem}: {reason}"));
            } else if self.explains {
                let unreachable = || is_late.then(|| format!("cannot be reached: {reason}"));
                let mismatch = tls::mismatch(&reason, target.dialer.uses_tls());
                if let Some(problem) = mismatch.or_else(unreachable) {
                    self.warn(format!("{name} {problem}"));
                }
            }
        }
    }

    /// Warns of the causes of a timeout that the members report, such as a lost majority.
    async fn explain_timeout(&self) {
        let pages = self.metrics().await;
        let mut sessions = Vec::new();
        // Skip connecting if a login is required: it needs a majority, so it would time out again.
        if !self.has_password() {
            let connect = |index| timeout(metrics::TIMEOUT, self.session_at(index));
            let connected = join_all((0..self.endpoints.len()).map(connect)).await;
            let named = |session: Session| (&self.endpoints[session.endpoint].name[..], session);
            sessions.extend(connected.into_iter().flatten().flatten().map(named));
        }
        for warning in quorum::warnings(&pages, &sessions, self.has_password()).await {
            self.warn(warning);
        }
    }

    /// Names of all endpoints.
    pub(crate) fn endpoints(&self) -> impl Iterator<Item = &str> {
        self.endpoints.iter().map(|target| &target.name[..])
    }

    /// The endpoints that the last call could not reach, with the reasons.
    pub(crate) fn failures(&self) -> impl Iterator<Item = (&str, String)> {
        let targets = self.endpoints.iter();
        targets.filter_map(|target| Some((&target.name[..], target.failure.borrow().clone()?)))
    }

    /// Reads a page such as `/metrics` from the first endpoint.
    pub(crate) async fn page(&self, path: &str) -> io::Result<String> {
        let page = timeout(self.command_timeout, self.endpoints[0].dialer.page(path)).await;
        page.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    }

    /// The `/metrics` of all endpoints that send them in time.
    async fn metrics(&self) -> Vec<MetricsPage> {
        metrics::read_all(self.endpoints.iter().map(|target| target.dialer.clone())).await
    }

    /// The endpoints with a full disk, one per line; `None` if there are none.
    pub(crate) async fn full_disks(&self) -> Option<String> {
        let pages = self.metrics().await;
        let full: Vec<String> = pages.iter().filter_map(MetricsPage::full_disk).collect();
        (!full.is_empty()).then(|| full.join("\n"))
    }

    /// Reads the status of the first endpoint from `/metrics`, if `error` means that a login lacked a majority.
    pub(crate) async fn status_without_login(&self, error: &Error) -> Option<StatusResponse> {
        if !(self.has_password() && error.is_late()) {
            return None;
        }
        Some(MetricsPage(self.page("/metrics").await.ok()?).status())
    }

    /// Whether calls need a login with a password.
    pub(crate) fn has_password(&self) -> bool {
        matches!(self.credentials, Credentials::Password { .. })
    }

    async fn attempts<Q, R, F>(
        &self,
        repeat: Repeat,
        message: &Q,
        send: impl Fn(Session, Request<Q>) -> F,
    ) -> Result<R, Error>
    where
        Q: Message + Clone,
        F: Future<Output = Result<Response<R>, Status>>,
    {
        self.check_size(message)?;
        let mut failed = None;
        for attempt in 1.. {
            let session = self.session(failed).await?;
            let endpoint = session.endpoint;
            let mut request = session.request(message.clone());
            // Lets the server abandon the request. The client itself enforces the timeout in `call`.
            request.set_timeout(self.command_timeout);
            let status = match send(session.clone(), request).await {
                Ok(response) => return Ok(response.into_inner()),
                Err(status) => status,
            };
            self.log(|| format!("{}: {status}", self.endpoints[endpoint].name));
            self.record_failure(endpoint, &status);
            if attempt >= ATTEMPTS_MAX {
                return Err(status.into());
            }
            if self.is_token_expired(&status) {
                // The request had no effect, so even a write may be retried.
                self.cached.take();
                failed = None;
            } else if repeat == Repeat::Safe
                && is_unavailable(&status)
                && !self.is_refused(endpoint)
                || is_learner(&status) && self.endpoints.len() > 1
            {
                // Prefer another endpoint. Even a write may be retried if a learner refused it.
                failed = Some(endpoint);
            } else {
                return Err(status.into());
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        unreachable!("the loop has no end but its returns")
    }

    /// Whether the only endpoint refused the client certificate, which makes further attempts useless.
    fn is_refused(&self, endpoint: usize) -> bool {
        let failure = self.endpoints[endpoint].failure.borrow();
        let problem = failure.as_deref().and_then(tls::certificate_problem);
        self.endpoints.len() == 1 && problem.is_some()
    }

    /// Whether a new login may help. Tokens expire, and changes of users or roles invalidate all of them.
    ///
    /// As in etcd's client, clients without credentials retry, too.
    pub(crate) fn is_token_expired(&self, status: &Status) -> bool {
        match (status.message(), &self.credentials) {
            (_, Credentials::Token(_)) => false,
            ("etcdserver: user name is empty", credentials) => {
                matches!(credentials, Credentials::Password { .. })
            }
            (text, _) => TOKEN_EXPIRED.contains(&text),
        }
    }

    fn check_size(&self, message: &impl Message) -> Result<(), Error> {
        let bytes = message.encoded_len();
        if bytes <= self.request_bytes_max {
            return Ok(());
        }
        let limit = self.request_bytes_max;
        Err(Error::from(Status::resource_exhausted(format!(
            "trying to send message larger than max ({bytes} vs. {limit})"
        ))))
    }

    /// Logs in if there is a password, so that the next call is timed without the login.
    pub(crate) async fn log_in(&self) -> Result<(), Error> {
        if self.has_password() {
            self.within_timeout(self.session(None)).await?;
        }
        Ok(())
    }

    /// The connection of the last call, or a new one if there is none or a `failed` endpoint is given.
    pub(crate) async fn session(&self, failed: Option<usize>) -> Result<Session, Error> {
        let cached = self.cached.borrow().clone();
        if let (Some(session), None) = (cached, failed) {
            return Ok(session);
        }
        let session = self.connect_any(failed).await?;
        self.cached.replace(Some(session.clone()));
        Ok(session)
    }

    /// Connects to an endpoint, and logs in. Prefers others to the endpoint `failed`.
    ///
    /// A login that times out is retried until the command timeout: it needs a majority, and this member may be
    /// partitioned, or the cluster may recover soon. This limit applies to streams, too, which otherwise have no
    /// deadline.
    async fn connect_any(&self, mut failed: Option<usize>) -> Result<Session, Error> {
        let mut left = self.command_timeout.max(self.dial_timeout);
        let mut login_timeout = self.dial_timeout;
        loop {
            let (endpoint, channel) = self.connect_first(failed).await?;
            let begun = now();
            let login = self.authenticated(endpoint, channel, login_timeout).await;
            left = left.saturating_sub(begun.elapsed() + RETRY_PAUSE);
            if left.is_zero() || !matches!(&login, Err(error) if error.is_late()) {
                return login;
            }
            failed = Some(endpoint);
            // Double the timeout, in case the member is just slow.
            login_timeout = left.min(login_timeout * 2);
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Connects to all endpoints, and returns the first that accepts. The endpoint `failed` is tried a moment later, so
    /// it is used only if no other one accepts soon.
    async fn connect_first(&self, failed: Option<usize>) -> Result<(usize, Channel), Error> {
        let first = fastrand::usize(..self.endpoints.len());
        let mut races: FuturesUnordered<_> = (0..self.endpoints.len())
            .map(|offset| (first + offset) % self.endpoints.len())
            .map(|index| async move {
                if Some(index) == failed && self.endpoints.len() > 1 {
                    tokio::time::sleep(OTHERS_FIRST).await;
                }
                (index, self.connect(index, RETRY_PAUSE).await)
            })
            .collect();
        races.next().await.ok_or(Error::NoEndpoints)
    }

    /// Connects, and retries until it succeeds. The caller sets the deadline.
    async fn connect(&self, index: usize, pause: Duration) -> Channel {
        let Target { name, dialer, settings, failure } = &self.endpoints[index];
        let mut pause = pause.max(RETRY_PAUSE);
        loop {
            match settings.connect_with_connector(dialer.clone()).await {
                Ok(channel) => return channel,
                Err(error) => {
                    let reason = root_cause(&error);
                    self.log(|| format!("{name}: {reason}"));
                    failure.replace(Some(reason));
                }
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(Duration::from_secs(1));
        }
    }

    async fn authenticated(
        &self,
        endpoint: usize,
        channel: Channel,
        login_timeout: Duration,
    ) -> Result<Session, Error> {
        let token = match &self.credentials {
            Credentials::Anonymous => None,
            Credentials::Token(token) => Some(token.clone()),
            Credentials::Password { user, password } => {
                let login = self.authenticate(channel.clone(), user, password);
                timeout(login_timeout, login).await.unwrap_or(Err(Error::Deadline))?
            }
        };
        let token = token.map(MetadataValue::try_from).transpose();
        let token = token.map_err(|_| Error::BadArgs("the token is not printable".to_owned()))?;
        Ok(Session { channel, endpoint, token })
    }

    async fn authenticate(
        &self,
        channel: Channel,
        user: &str,
        password: &str,
    ) -> Result<Option<String>, Error> {
        let request = AuthenticateRequest { name: user.to_owned(), password: password.to_owned() };
        match AuthClient::new(channel).authenticate(request).await {
            Ok(response) => Ok(Some(response.into_inner().token)),
            // As in etcd, credentials are accepted while authentication is disabled.
            Err(status) if status.message() == "etcdserver: authentication is not enabled" => {
                Ok(None)
            }
            Err(status) => Err(Error::Connection(Box::new(status.into()))),
        }
    }

    fn log(&self, text: impl FnOnce() -> String) {
        if self.debug {
            eprintln!("debug: {}", text());
        }
    }
}

/// Whether a retry may succeed, on another member or later.
fn is_unavailable(status: &Status) -> bool {
    let broken = status.code() == Code::Unknown
        && std::error::Error::source(status)
            .is_some_and(|source| source.is::<tonic::transport::Error>());
    // Also count a connection closed after the TLS handshake, as happens without a client certificate.
    let closed = status.code() == Code::Cancelled && std::error::Error::source(status).is_some();
    status.code() == Code::Unavailable || broken || closed
}

/// Whether the call timed out, which does not mean that the member is unreachable. The status code is not enough: tonic
/// also reports a call as canceled if its connection was closed.
fn is_timeout(status: &Status) -> bool {
    let mut cause = std::error::Error::source(status);
    while let Some(error) = cause {
        if error.is::<TimeoutExpired>() {
            return true;
        }
        cause = error.source();
    }
    false
}

/// Whether a learner refused a request that only voters accept.
fn is_learner(status: &Status) -> bool {
    status.message() == "etcdserver: rpc not supported for learner"
}

fn root_cause(error: &dyn std::error::Error) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}

fn targets(addresses: &[&str], flags: &GlobalFlags) -> Result<Vec<Target>, Error> {
    let keepalive_time = flags.keepalive_time.max(KEEPALIVE_TIME_MIN);
    // As in etcd's client, invalid TLS flags are an error even if no endpoint uses TLS.
    let mut settings = tls::is_wanted(flags).then(|| tls::settings(flags)).transpose()?;
    let mut targets = Vec::with_capacity(addresses.len());
    for name in addresses {
        let mut address = Address::parse(name)?;
        if tls::is_for_domain(flags) {
            address.name.clone_from(&flags.discovery_srv);
        }
        if address.tls_mode == TlsMode::Always && settings.is_none() {
            settings = Some(tls::settings(flags)?);
        }
        let is_secret = match address.tls_mode {
            TlsMode::Always => true,
            TlsMode::Never => false,
            TlsMode::FromFlags => tls::is_wanted(flags),
        };
        let dialer = Dialer::new(address, settings.clone().filter(|_| is_secret))?;
        let settings = dialer
            .endpoint()?
            .connect_timeout(flags.dial_timeout)
            .http2_keep_alive_interval(keepalive_time)
            .keep_alive_timeout(flags.keepalive_timeout)
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES);
        let failure = RefCell::new(None);
        targets.push(Target { name: (*name).to_owned(), dialer, settings, failure });
    }
    Ok(targets)
}
