//! Checks of a configuration: values that are out of bounds or contradict each other.

use std::time::Duration;

use super::url::joined;
use super::{ClusterState, Config, ConfigError, InitialCluster, Resolve, Scheme, Url};
use crate::limits::{
    COMMAND_TIME_MAX, COMMAND_TIME_MIN, ELECTION_MILLISECONDS_MAX, REQUEST_BYTES_MAX,
    REQUEST_BYTES_RECOMMENDED_MAX, WAL_SEGMENT_BYTES_MAX, WAL_SEGMENT_BYTES_MIN,
    WATCH_PROGRESS_MIN, WORKER_THREADS_MAX,
};

impl Config {
    /// Runs the checks for a member without data: the initial cluster must be valid and contain this member. As in
    /// etcd, a member with data ignores the flags about the initial cluster. `resolve` is called only if the flags
    /// refer to a host by different names.
    pub fn check_bootstrap(&self, resolve: Resolve<'_>) -> Result<(), ConfigError> {
        let cluster = &self.initial_cluster;
        // As in etcd, refuse a name that `--initial-cluster` cannot express, even in a single-member cluster.
        InitialCluster::parse(&cluster.to_string()).map_err(ConfigError::InitialCluster)?;
        // As in etcd, check the URLs only for a new cluster: when a member joins, the existing cluster checks them.
        let is_new = self.initial_cluster_state == ClusterState::New;
        let advertised = is_new.then_some(&self.initial_advertise_peer_urls[..]);
        cluster.check_member(&self.name, advertised, resolve)
    }

    /// The checks for every start, in etcd's order.
    pub(super) fn check(&mut self, warnings: &mut Vec<String>) -> Result<(), ConfigError> {
        self.check_urls()?;
        let clients = [&self.listen_client_urls[..], &self.listen_client_http_urls[..]].concat();
        let listen = [&self.listen_peer_urls, &clients, &self.listen_metrics_urls];
        self.tls.check_urls(listen.map(|urls| &urls[..]), warnings)?;
        let secure = self.api_urls().find(|url| url.is_secure());
        if let Some(url) = secure.filter(|_| !self.tls.clients.has_certificate()) {
            return Err(ConfigError::NoCertificate(url.clone()));
        }
        self.check_ports()?;
        self.tls.drop_insecure_suites(warnings)?;
        self.check_clock()?;
        let bounds = [
            (
                "quorate-wal-segment-bytes",
                (WAL_SEGMENT_BYTES_MIN, WAL_SEGMENT_BYTES_MAX),
                self.wal_segment_bytes,
            ),
            (
                "quorate-serving-threads",
                (0, WORKER_THREADS_MAX),
                self.worker_threads.unwrap_or(0) as u64,
            ),
        ];
        for (name, (min, max), found) in bounds {
            if found < min || found > max {
                return Err(ConfigError::OutOfBounds { name, min, max, found });
            }
        }
        if !(COMMAND_TIME_MIN..=COMMAND_TIME_MAX).contains(&self.command_time_limit) {
            return Err(ConfigError::CommandTimeLimit(self.command_time_limit));
        }
        if self.watch_progress_notify_interval < WATCH_PROGRESS_MIN {
            self.watch_progress_notify_interval = WATCH_PROGRESS_MIN;
            warnings.push("--watch-progress-notify-interval is raised to 100ms".to_owned());
        }
        if self.max_request_bytes > REQUEST_BYTES_MAX {
            self.max_request_bytes = REQUEST_BYTES_MAX;
            warnings.push(format!(
                "--max-request-bytes is lowered to the maximum, {REQUEST_BYTES_MAX}"
            ));
        } else if self.max_request_bytes > REQUEST_BYTES_RECOMMENDED_MAX {
            warnings.push(format!(
                "--max-request-bytes {} exceeds the recommended {REQUEST_BYTES_RECOMMENDED_MAX}",
                self.max_request_bytes
            ));
        }
        let unspecified = |url: &Url| matches!(url.host(), "0.0.0.0" | "::");
        if let Some(url) = self.initial_advertise_peer_urls.iter().find(|url| unspecified(url)) {
            warnings.push(format!(
                "--initial-advertise-peer-urls {url} is not an address that other members can reach"
            ));
        }
        Ok(())
    }

    fn check_urls(&self) -> Result<(), ConfigError> {
        let listen = [
            &self.listen_peer_urls,
            &self.listen_client_urls,
            &self.listen_client_http_urls,
            &self.listen_metrics_urls,
            &self.redis.listen_urls,
            &self.redis.sentinel_urls,
            &self.zookeeper.listen_urls,
            &self.zookeeper.admin_urls,
            &self.dynamodb.listen_urls,
        ];
        let advertised = [
            ("initial-advertise-peer-urls", &self.initial_advertise_peer_urls),
            ("advertise-client-urls", &self.advertise_client_urls),
        ];
        check_peer_scheme("listen-peer-urls", self.listen_peer_urls.iter())?;
        check_peer_scheme("initial-advertise-peer-urls", self.initial_advertise_peer_urls.iter())?;
        check_peer_scheme("initial-cluster", self.initial_cluster.all_urls())?;
        for urls in listen {
            if let Some(url) = urls.iter().find(|url| !url.is_bindable()) {
                return Err(ConfigError::NotBindable(url.clone()));
            }
        }
        let mut shared = self.listen_client_http_urls.iter();
        if let Some(url) = shared.find(|url| self.listen_client_urls.contains(url)) {
            return Err(ConfigError::UrlConflict(url.clone()));
        }
        for (name, urls) in advertised {
            if let Some(url) = urls.iter().find(|url| url.host().is_empty()) {
                let urls = joined(urls);
                let url = url.clone();
                return Err(ConfigError::EmptyHost { name, urls, url });
            }
        }
        Ok(())
    }

    fn check_clock(&self) -> Result<(), ConfigError> {
        let milliseconds = |d: Duration| u64::try_from(d.as_millis()).unwrap_or(u64::MAX);
        let heartbeat = milliseconds(self.heartbeat_interval);
        let election = milliseconds(self.election_timeout);
        if heartbeat == 0 {
            return Err(ConfigError::ZeroMilliseconds { name: "heartbeat-interval" });
        }
        if election == 0 {
            return Err(ConfigError::ZeroMilliseconds { name: "election-timeout" });
        }
        if heartbeat.saturating_mul(5) > election {
            return Err(ConfigError::ElectionTooShort { election, heartbeat });
        }
        if election > ELECTION_MILLISECONDS_MAX {
            return Err(ConfigError::ElectionTooLong(election));
        }
        Ok(())
    }
}

fn check_peer_scheme<'u>(
    name: &'static str,
    mut urls: impl Iterator<Item = &'u Url>,
) -> Result<(), ConfigError> {
    match urls.find(|url| matches!(url.scheme(), Scheme::Unix | Scheme::Unixs)) {
        Some(url) => Err(ConfigError::UnixUrl { name, url: url.clone() }),
        None => Ok(()),
    }
}
