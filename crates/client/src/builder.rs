//! Configures a client.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::client::Client;
use crate::error::Error;
use crate::transport::connector::Connector;
use crate::transport::settings::{Credentials, Notice, Settings};
use crate::transport::tls::Tls;

/// Minimum interval of keepalive pings. etcd refuses pings that arrive more often.
const KEEPALIVE_INTERVAL_MIN: Duration = Duration::from_secs(10);

/// Longer timeouts, such as `Duration::MAX`, are reduced to ten years, so that deadlines cannot overflow.
const TIMEOUT_MAX: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// Minimum timeout of health probes. This is also the minimum interval between probes.
const PROBE_TIMEOUT_MIN: Duration = Duration::from_millis(10);

/// The settings of a new [`Client`]; see [`Client::builder`].
#[derive(Clone)]
#[must_use]
pub struct Builder {
    endpoints: Vec<String>,
    tls: Option<Tls>,
    settings: Settings,
}

impl Client {
    /// Connects to a cluster with the default settings; see [`Client::builder`] for the endpoints.
    pub async fn connect(
        endpoints: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Result<Client, Error> {
        Self::builder(endpoints).connect().await
    }

    /// Starts to configure a client. List every member, or a load balancer, so that the client can fail over.
    ///
    /// An endpoint is `HOST:PORT`, `http://HOST:PORT`, `https://HOST:PORT`, `unix://PATH` or `unixs://PATH`. Each item
    /// of `endpoints` may contain several endpoints, separated by commas.
    pub fn builder(endpoints: impl IntoIterator<Item = impl AsRef<str>>) -> Builder {
        let mut names = Vec::new();
        for list in endpoints {
            let parts = list.as_ref().split(',').map(str::trim);
            names.extend(parts.filter(|name| !name.is_empty()).map(str::to_owned));
        }
        let settings = Settings {
            credentials: Credentials::Anonymous,
            timeout: Duration::from_secs(10),
            connect_timeout: Duration::from_secs(2),
            probe_timeout: Duration::from_secs(1),
            keepalive_interval: KEEPALIVE_INTERVAL_MIN,
            keepalive_timeout: Duration::from_secs(6),
            request_bytes_max: 2 * 1024 * 1024,
            response_bytes_max: i32::MAX as usize,
            waits_for_leader: true,
            follows_other_cluster: true,
            observer: None,
        };
        Builder { endpoints: names, tls: None, settings }
    }
}

impl Builder {
    /// Uses TLS for all endpoints except those with `http://`. If this method is not called, `https://` endpoints are
    /// verified against the system's CAs.
    pub fn tls(mut self, tls: Tls) -> Self {
        self.tls = Some(tls);
        self
    }

    /// Logs in with a password, and logs in again whenever the token has expired.
    pub fn user(mut self, user: impl Into<String>, password: impl Into<String>) -> Self {
        self.settings.credentials =
            Credentials::Password { user: user.into(), password: password.into() };
        self
    }

    /// Sends a token that was issued elsewhere, such as a JWT, instead of logging in. The token is never renewed.
    pub fn token(mut self, token: impl Into<String>) -> Self {
        self.settings.credentials = Credentials::Token(token.into());
        self
    }

    /// Sets the timeout of each request, including connecting, failover and retries. The default is 10 seconds.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.settings.timeout = timeout.min(TIMEOUT_MAX);
        self
    }

    /// Sets the timeout of each attempt to connect, and of the first attempt to log in. The default is 2 seconds.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.settings.connect_timeout = timeout.min(TIMEOUT_MAX);
        self
    }

    /// Sets how soon the client fails over from a member that hangs or is partitioned. The default is 1 second.
    ///
    /// The client probes the member when a request has waited for this timeout, or when a watch has waited three times
    /// as long. If the probe does not succeed within this timeout, the client continues on another member.
    pub fn probe_timeout(mut self, timeout: Duration) -> Self {
        self.settings.probe_timeout = timeout.clamp(PROBE_TIMEOUT_MIN, TIMEOUT_MAX);
        self
    }

    /// Sends HTTP/2 pings on connections with open requests, and closes a connection if a ping is not answered within
    /// `timeout`. The defaults are 10 and 6 seconds. As in grpc-go, a shorter interval is raised to 10 seconds.
    pub fn keepalive(mut self, interval: Duration, timeout: Duration) -> Self {
        self.settings.keepalive_interval = interval.clamp(KEEPALIVE_INTERVAL_MIN, TIMEOUT_MAX);
        self.settings.keepalive_timeout = timeout.min(TIMEOUT_MAX);
        self
    }

    /// Sets the maximum size of a request. Larger requests fail without being sent. The default is 2 MiB. Members
    /// enforce a limit of their own.
    pub fn request_bytes_max(mut self, bytes: usize) -> Self {
        self.settings.request_bytes_max = bytes;
        self
    }

    /// Sets the maximum size of a response. The default is 2 GiB.
    pub fn response_bytes_max(mut self, bytes: usize) -> Self {
        self.settings.response_bytes_max = bytes;
        self
    }

    /// Sets whether requests wait for a member that is in contact with a majority. By default, they do.
    ///
    /// Tools that inspect a broken cluster turn this off. The client then behaves like etcd's client: it uses the first
    /// member that responds, and retries after fewer kinds of errors.
    pub fn wait_for_leader(mut self, waits: bool) -> Self {
        self.settings.waits_for_leader = waits;
        self
    }

    /// Sets whether the client moves to another cluster at its endpoints, such as a restored one, once no member of its
    /// own responds. By default, it does. Its own cluster is the first one that it has used.
    ///
    /// Otherwise requests fail with an [`Error::Timeout`] that names both clusters, until the own cluster returns.
    pub fn follow_other_cluster(mut self, follows: bool) -> Self {
        self.settings.follows_other_cluster = follows;
        self
    }

    /// Sets a callback for logging the failures that the client recovers from, such as an attempt that is retried.
    /// `observer` must not block.
    pub fn observer(mut self, observer: impl Fn(&Notice<'_>) + Send + Sync + 'static) -> Self {
        self.settings.observer = Some(Arc::new(observer));
        self
    }

    /// Creates the client, connects and logs in, within the timeout.
    pub async fn connect(self) -> Result<Client, Error> {
        let client = self.build()?;
        client.within_timeout(client.session(None)).await?;
        Ok(client)
    }

    /// Creates the client without connecting. This method needs neither a cluster nor a runtime, because the client
    /// connects only when it sends its first request.
    pub fn build(self) -> Result<Client, Error> {
        Connector::new(&self.endpoints, self.tls.as_ref(), self.settings).map(Client::new)
    }
}

impl fmt::Debug for Builder {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Builder")
            .field("endpoints", &self.endpoints)
            .finish_non_exhaustive()
    }
}
