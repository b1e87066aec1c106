//! Creates sessions: connects to all endpoints concurrently, chooses the first usable member, and logs in there.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use quorate_proto::etcdserverpb::auth_client::AuthClient;
use quorate_proto::etcdserverpb::{AuthenticateRequest, AuthenticateResponse};
use tokio::time::{sleep, timeout};
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::clock::now;
use crate::cluster_id::ClusterId;
use crate::error::{Error, Failure, root_cause};
use crate::transport::affinity::{Affinity, Answer, Route};
use crate::transport::dial::{Address, Dialer, TlsMode};
use crate::transport::refusal::Refusal;
use crate::transport::session::Session;
use crate::transport::settings::{Credentials, Notice, Settings};
use crate::transport::status;
use crate::transport::tls::{Reloading, Tls};

/// Pause before a connection attempt or a call is retried, or a stream is resumed.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(25);

/// The maximum pause between attempts in the first seconds of an outage, while leases can still be saved.
const EARLY_PAUSE_MAX: Duration = Duration::from_millis(400);

/// The maximum pause between attempts.
const PAUSE_MAX: Duration = Duration::from_secs(3);

/// The endpoints share this many concurrent attempts to connect, but each gets at least two. Further attempts wait.
const CONNECTING_MAX: usize = 8;

/// Delay before connecting to an endpoint that has failed, which gives the other endpoints a head start.
const OTHERS_FIRST: Duration = Duration::from_millis(500);

/// HTTP/2 receive window of a stream, large enough that large responses do not wait for window updates.
const STREAM_WINDOW_BYTES: u32 = 1024 * 1024;

/// The HTTP/2 receive window of a connection is set to the maximum. Otherwise watches that the application does not
/// read could exhaust the window, and block all calls and lease renewals.
const CONNECTION_WINDOW_BYTES: u32 = i32::MAX as u32;

/// The pause before the next attempt of an operation that has been failing for `elapsed`. It is randomized, so that
/// clients do not retry in step.
pub(crate) fn backoff(elapsed: Duration) -> Duration {
    let pause = elapsed.clamp(RETRY_PAUSE, EARLY_PAUSE_MAX).max(elapsed / 10).min(PAUSE_MAX);
    pause.mul_f64(1.0 - fastrand::f64() / 4.0)
}

/// Which member a new session may use.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Choice {
    /// The first member that accepts a connection, in any cluster.
    Any,
    /// The first member of the client's cluster that responds.
    Reachable,
    /// The first member of the client's cluster that passes a health probe.
    Healthy,
}

/// The endpoints of a cluster.
pub(crate) struct Connector {
    pub(crate) targets: Vec<Target>,
    pub(crate) settings: Settings,
    pub(crate) affinity: Arc<Affinity>,
    /// The first failure to connect since the last success. It outlasts calls, so that each does not restart the backoff.
    failing_since: Mutex<Option<Instant>>,
}

/// One endpoint.
pub(crate) struct Target {
    /// The endpoint as it was given.
    pub(crate) name: String,
    pub(crate) dialer: Dialer,
    /// The latest failure, and its time.
    failure: Mutex<Option<(Instant, Failure)>>,
}

impl Connector {
    /// Checks the endpoints and reads the TLS files.
    pub(crate) fn new(
        names: &[String],
        tls: Option<&Tls>,
        settings: Settings,
    ) -> Result<Self, Error> {
        if names.is_empty() {
            return Err(Error::Config("no endpoints are given".to_owned()));
        }
        // As in etcd's client, invalid TLS settings are an error even if no endpoint uses TLS.
        let mut config = tls.map(Reloading::new).transpose()?;
        let mut targets = Vec::with_capacity(names.len());
        let mut routes = Vec::with_capacity(names.len());
        for name in names {
            let mut address = Address::parse(name)?;
            if let Some(server_name) = tls.and_then(|tls| tls.server_name.as_ref()) {
                address.name.clone_from(server_name);
            }
            let uses_tls = match address.tls_mode {
                TlsMode::Always => true,
                TlsMode::Never => false,
                TlsMode::IfConfigured => tls.is_some(),
            };
            if uses_tls && config.is_none() {
                config = Some(Reloading::new(&Tls::new())?);
            }
            let dialer = Dialer::reloading(address, config.clone().filter(|_| uses_tls))?
                .within(settings.connect_timeout);
            let endpoint = dialer
                .endpoint()?
                .http2_keep_alive_interval(settings.keepalive_interval)
                .keep_alive_timeout(settings.keepalive_timeout)
                .initial_stream_window_size(STREAM_WINDOW_BYTES)
                .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
            routes.push(Route { name: name.clone(), dialer: dialer.clone(), endpoint });
            targets.push(Target { name: name.clone(), dialer, failure: Mutex::new(None) });
        }
        let affinity = Affinity::new(routes, settings.clone());
        Ok(Self { targets, settings, affinity, failing_since: Mutex::default() })
    }

    /// Connects to an endpoint, and logs in. The endpoint `avoided` is used only as a fallback. Connecting has no
    /// deadline, but logging in does.
    ///
    /// A login that times out is retried until the client's timeout. A login needs a majority. A retry can therefore
    /// succeed if it goes to a member that is not partitioned, or if the cluster recovers soon.
    pub(crate) async fn connect_any(
        &self,
        mut avoided: Option<usize>,
        choice: Choice,
    ) -> Result<Session, Error> {
        let mut left = self.settings.timeout.max(self.settings.connect_timeout);
        let mut login_timeout = self.settings.connect_timeout;
        let started = now();
        loop {
            let (index, channel) = self.connect_first(avoided, choice).await;
            let begun = now();
            let login = self.authenticated(index, channel, choice, login_timeout).await;
            let pause = backoff(started.elapsed());
            left = left.saturating_sub(begun.elapsed() + pause);
            if left.is_zero() || !matches!(&login, Err(error) if self.is_login_temporary(error)) {
                return login;
            }
            avoided = Some(index);
            // Double the timeout, in case the member is just slow.
            login_timeout = left.min(login_timeout * 2);
            sleep(pause).await;
        }
    }

    /// Connects to one endpoint, whatever the health of its member, and logs in.
    pub(crate) async fn connect_to(&self, index: usize) -> Result<Session, Error> {
        let channel = self.connect(index, Choice::Any).await;
        self.authenticated(index, channel, Choice::Any, self.settings.connect_timeout).await
    }

    /// Whether a login that failed is tried again.
    pub(crate) fn is_login_temporary(&self, error: &Error) -> bool {
        match error {
            Error::Timeout(_) => true,
            Error::Login(error) if self.settings.waits_for_leader => {
                status::is_member_failure(error) || Refusal::Overloaded.is(error)
            }
            Error::Login(error) => status::is_late(error),
            _ => false,
        }
    }

    /// Connects to all endpoints, and returns the first that satisfies `choice`. The endpoint `avoided` is tried a
    /// moment after the others, so it is used only if no other endpoint succeeds soon.
    async fn connect_first(&self, avoided: Option<usize>, choice: Choice) -> (usize, Channel) {
        let count = self.targets.len();
        let first = fastrand::usize(..count);
        let attempt = |index| async move {
            if Some(index) == avoided && count > 1 {
                sleep(OTHERS_FIRST).await;
            }
            (index, self.connect(index, choice).await)
        };
        let mut races: FuturesUnordered<_> = (first..count).chain(0..first).map(attempt).collect();
        races.next().await.expect("there is at least one endpoint")
    }

    /// Connects, and retries until the member satisfies `choice`. The caller sets the deadline.
    ///
    /// A slow attempt is joined by further ones. Behind a load balancer or a DNS name, they may reach another member.
    async fn connect(&self, index: usize, choice: Choice) -> Channel {
        let attempts_max = (CONNECTING_MAX / self.targets.len()).max(2);
        // If several endpoints are all slow, the cluster is probably overloaded, and more connections would harm it.
        let factor = if self.targets.len() == 1 { 0.5 } else { 2.0 };
        let patience = self.settings.probe_timeout.mul_f64(factor);
        let mut attempts = FuturesUnordered::from_iter([self.attempt(index, choice)]);
        let mut pause = patience;
        loop {
            tokio::select! {
                biased;
                Some(channel) = attempts.next() => match channel {
                    Some(channel) => {
                        *self.failing_since.lock() = None;
                        return channel;
                    }
                    None => pause = self.pause_after_failure(index),
                },
                () = sleep(pause), if attempts.len() < attempts_max => {
                    attempts.push(self.attempt(index, choice));
                    pause = patience;
                }
            }
        }
    }

    async fn attempt(&self, index: usize, choice: Choice) -> Option<Channel> {
        let connected = match choice {
            Choice::Any => self.affinity.connect(index).await,
            Choice::Reachable | Choice::Healthy => self.affinity.connect_guarded(index).await,
        };
        let channel =
            connected.map_err(|error| self.reject(index, root_cause(&error), true)).ok()?;
        if choice == Choice::Any {
            return Some(channel);
        }
        // The question runs beside the probe, and so adds no round trip.
        let answer = self.affinity.ask_detached(index, channel.clone());
        let session = Session::new(channel.clone(), index, None);
        if choice == Choice::Healthy && !self.is_healthy(&session).await {
            return None;
        }
        let mut answer = answer.await;
        if answer == Answer::Silent && choice == Choice::Healthy {
            // The probe has waited longer, for example until the member had started.
            let again = Box::pin(self.affinity.ask(index, channel.clone()));
            answer = timeout(self.settings.timeout, again).await.unwrap_or(Answer::Silent);
        }
        let admitted = Box::pin(self.affinity.admit(index, answer)).await;
        admitted.map_err(|reason| self.reject(index, reason, false)).ok()?;
        Some(channel)
    }

    /// Reports and records why an endpoint is not used.
    fn reject(&self, index: usize, reason: String, is_transport: bool) {
        self.notify(index, &reason);
        self.record(index, reason, is_transport);
    }

    /// Backs off faster if either side has refused a certificate, which rarely changes within seconds.
    fn pause_after_failure(&self, index: usize) -> Duration {
        let elapsed = self.failing_since.lock().get_or_insert_with(now).elapsed();
        let is_refused = self.targets[index].failure.lock().as_ref().is_some_and(|(_, failure)| {
            status::is_certificate_refused(&failure.reason)
                || failure.reason.contains("certificate")
        });
        backoff(if is_refused { elapsed * 5 } else { elapsed })
    }

    /// Probes a new connection. If the member does not respond within the probe timeout, this function reports the
    /// failure, but keeps waiting until the client's timeout, because all members may be slow.
    async fn is_healthy(&self, session: &Session) -> bool {
        for limit in [self.settings.probe_timeout, self.settings.timeout] {
            let Err(error) = session.probe(limit).await else { return true };
            self.record_probe(session.endpoint, &error);
            if error.code() != Code::DeadlineExceeded {
                break;
            }
        }
        false
    }

    async fn authenticated(
        &self,
        index: usize,
        channel: Channel,
        choice: Choice,
        login_timeout: Duration,
    ) -> Result<Session, Error> {
        let token = match &self.settings.credentials {
            Credentials::Anonymous => None,
            Credentials::Token(token) => Some(token.clone()),
            Credentials::Password { user, password } => {
                let begun = now();
                let login = Box::pin(authenticate(channel.clone(), user, password));
                let login = timeout(login_timeout, login).await;
                let login = login.map_err(|_| Error::Timeout(self.failures_since(begun)))?;
                let login = login.inspect_err(|error| self.record_unavailable(index, error));
                let login = login.map_err(Error::Login)?;
                let cluster = login.as_ref().and_then(|login| ClusterId::from_header(login.header));
                if let Some(cluster) = cluster.filter(|_| choice != Choice::Any)
                    && let Err(reason) =
                        Box::pin(self.affinity.admit(index, Answer::Member(cluster))).await
                {
                    self.reject(index, reason, false);
                    return Err(Error::Timeout(self.failures_since(begun)));
                }
                login.map(|login| login.token)
            }
        };
        let token = token.map(MetadataValue::try_from).transpose();
        let token = token.map_err(|_| Error::Config("the token is not printable".to_owned()))?;
        Ok(Session::new(channel, index, token))
    }

    /// Reports a failed call to the observer callback. If the connection failed or the member cannot serve, also
    /// records the failure for the endpoint.
    pub(crate) fn record_call(&self, index: usize, error: &Status) {
        self.notify(index, &error.to_string());
        if status::is_transport(error) {
            self.record(index, root_cause(error), true);
        }
        self.record_unavailable(index, error);
    }

    fn record_unavailable(&self, index: usize, error: &Status) {
        if Refusal::NoLeader.is(error) || Refusal::Copy.is(error) {
            self.record(index, error.message().to_owned(), false);
        }
    }

    /// Reports and records a failed probe.
    pub(crate) fn record_probe(&self, index: usize, error: &Status) {
        let is_transport = status::is_transport(error);
        let reason = if is_transport { root_cause(error) } else { error.message().to_owned() };
        self.reject(index, reason, is_transport);
    }

    /// The latest failure of each endpoint that has failed since `time`.
    pub(crate) fn failures_since(&self, time: Instant) -> Vec<Failure> {
        let latest = self.targets.iter().filter_map(|target| target.failure.lock().clone());
        latest.filter(|(at, _)| *at >= time).map(|(_, failure)| failure).collect()
    }

    fn record(&self, index: usize, reason: String, is_transport: bool) {
        let Target { name, dialer, failure, .. } = &self.targets[index];
        let latest =
            Failure { endpoint: name.clone(), reason, is_transport, uses_tls: dialer.uses_tls() };
        *failure.lock() = Some((now(), latest));
    }

    fn notify(&self, index: usize, reason: &str) {
        self.settings
            .notify(&Notice::AttemptFailed { endpoint: &self.targets[index].name, reason });
    }
}

async fn authenticate(
    channel: Channel,
    user: &str,
    password: &str,
) -> Result<Option<AuthenticateResponse>, Status> {
    let request = AuthenticateRequest { name: user.to_owned(), password: password.to_owned() };
    match AuthClient::new(channel).authenticate(request).await {
        Ok(response) => Ok(Some(response.into_inner())),
        // As in etcd, credentials are accepted while authentication is disabled.
        Err(status) if Refusal::AuthDisabled.is(&status) => Ok(None),
        Err(status) => Err(status),
    }
}
