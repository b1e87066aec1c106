//! Keeps the ports from being less protected than the settings suggest.
//!
//! - A certificate flag must apply to some URL.
//! - The peer port gives all data to its callers. So if it admits every host, the member must not appear to be protected.
//!
//! This module knows only the settings. The server compares them with the data, in `src/bootstrap/exposure.rs`.

use super::default_urls::{CLIENTS, PEERS, Side};
use super::url::{self, Url};
use super::{Config, ConfigError, OpenPeerPort, TlsInfo};

impl Config {
    /// A peer URL at which other machines are admitted without a member's certificate; `None` if there is none, or if
    /// the network is trusted.
    pub fn open_peer_url(&self) -> Option<&Url> {
        let is_open = |url: &&Url| !(url.is_secure() && self.tls.peers.identifies_callers());
        let reachable = self.listen_peer_urls.iter().filter(|url| !url.is_local());
        reachable.filter(|_| !self.tls.has_trusted_network).find(is_open)
    }

    /// Refuses certificates that would be ignored, and a peer port that would be a way around them.
    pub(super) fn check_ports(&self) -> Result<(), ConfigError> {
        let client_urls = || self.listen_client_urls.iter().chain(&self.listen_client_http_urls);
        let others = self.listen_metrics_urls.iter().chain(self.api_urls());
        if !client_urls().chain(others).any(Url::is_secure) {
            check_unset(&self.tls.clients, &CLIENTS, &self.listen_client_urls)?;
        }
        let mut peer_urls = self.listen_peer_urls.iter().chain(self.initial_cluster.all_urls());
        // The directory may be meant for clients only. It then allows no open peer port.
        if !peer_urls.any(Url::is_secure) && !self.tls.has_directory {
            check_unset(&self.tls.peers, &PEERS, &self.listen_peer_urls)?;
        }

        let Some(url) = self.open_peer_url() else { return Ok(()) };
        let clients_need_certificates = self.tls.clients.requires_client_certificate()
            && client_urls().all(|url| url.is_secure() || url.is_local());
        let reason = if clients_need_certificates {
            "clients need a certificate"
        } else if self.members.is_some() {
            "--quorate-members connects several machines"
        } else if self.tls.has_directory && !self.listen_peer_urls.iter().any(Url::is_secure) {
            "--quorate-tls-dir is set"
        } else {
            return Ok(());
        };
        Err(OpenPeerPort { url: url.clone(), reason }.into())
    }

    /// The listen URLs of the APIs other than etcd's that can have TLS.
    pub(super) fn api_urls(&self) -> impl Iterator<Item = &Url> {
        let redis = self.redis.listen_urls.iter().chain(&self.redis.sentinel_urls);
        redis.chain(&self.zookeeper.listen_urls).chain(&self.dynamodb.listen_urls)
    }
}

/// Refuses the TLS flags of a side on which none of the `urls` has TLS.
fn check_unset(tls: &TlsInfo, side: &Side, urls: &[Url]) -> Result<(), ConfigError> {
    let flags = [
        ("cert-file", tls.certificate.is_some()),
        ("auto-tls", tls.auto_tls),
        ("client-cert-auth", tls.client_cert_auth),
        ("trusted-ca-file", tls.trusted_ca.is_some()),
    ];
    let Some((flag, _)) = flags.into_iter().find(|(_, is_set)| *is_set) else { return Ok(()) };
    Err(ConfigError::IgnoredCertificate {
        flag: format!("{}{flag}", side.prefix),
        listen: side.listen,
        urls: url::joined(urls),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const IMAGE: &str =
        "--listen-client-urls=http://0.0.0.0:2379 --advertise-client-urls=http://localhost:2379";
    const CLIENT_TLS: &str = "--cert-file=c --key-file=k";
    const PEER_TLS: &str = "--peer-cert-file=c --peer-key-file=k";

    fn parse(flags: &str, packaged: &str) -> Result<Config, String> {
        let no_file = |_: &_| unreachable!("no --config-file");
        let variables = [("QUORATE_DEFAULT_FLAGS", packaged)];
        let parsed = Config::from_env(flags.split_whitespace(), variables, no_file);
        parsed.map(|parsed| parsed.config).map_err(|exit| format!("{exit:?}"))
    }

    fn assert_outcome(flags: &str, refusal: &str) {
        let error = parse(flags, "").err().unwrap_or_default();
        assert!(
            error.is_empty() == refusal.is_empty() && error.contains(refusal),
            "{flags}: {error}"
        );
    }

    /// Regression: the image ignored its certificates, and served every client in plain text.
    #[test]
    fn default_urls_follow_the_certificates() {
        for (flags, packaged, expected) in [
            ("", IMAGE, "http://0.0.0.0:2379 http://localhost:2379 http://localhost:2380"),
            (
                "--quorate-tls-dir=d",
                IMAGE,
                "https://0.0.0.0:2379 https://localhost:2379 https://localhost:2380",
            ),
            (
                CLIENT_TLS,
                IMAGE,
                "https://0.0.0.0:2379 https://localhost:2379 http://localhost:2380",
            ),
            (
                "--auto-tls",
                "",
                "https://localhost:2379 https://localhost:2379 http://localhost:2380",
            ),
            (
                "--auto-tls --advertise-client-urls=https://a:1",
                IMAGE,
                "https://localhost:2379 https://a:1 http://localhost:2380",
            ),
        ] {
            let config = parse(flags, packaged).unwrap();
            let urls =
                [config.listen_client_urls, config.advertise_client_urls, config.listen_peer_urls];
            assert_eq!(urls.map(|urls| url::joined(&urls)).join(" "), expected, "{flags}");
        }
    }

    #[test]
    fn certificate_flags_must_apply_to_some_url() {
        let clients = |urls| format!("--listen-client-urls={urls} --advertise-client-urls={urls}");
        let plain = clients("http://0.0.0.0:1");
        let both = clients("http://0.0.0.0:1,https://0.0.0.0:2");
        for (flags, refusal) in [
            (format!("--quorate-tls-dir=d {plain}"), "--cert-file would be ignored"),
            (format!("--auto-tls {plain}"), "--auto-tls would be ignored"),
            ("--trusted-ca-file=ca".to_owned(), "--trusted-ca-file would be ignored"),
            ("--peer-client-cert-auth".to_owned(), "--peer-client-cert-auth would be ignored"),
            (format!("{PEER_TLS} --listen-peer-urls=http://127.0.0.1:1"), "--peer-cert-file would"),
            (format!("{CLIENT_TLS} --advertise-client-urls=http://a:1"), "--cert-file would"),
            (
                "--quorate-members=m1 --name=m1 --advertise-client-urls=https://m1:1".to_owned(),
                "must be provided for client url https://0.0.0.0:2379",
            ),
            (format!("--quorate-tls-dir=d {both}"), ""),
            (format!("{CLIENT_TLS} {plain} --quorate-redis-urls=rediss://0.0.0.0:3"), ""),
            ("--quorate-tls-dir=d --listen-peer-urls=http://127.0.0.1:1".to_owned(), ""),
        ] {
            assert_outcome(&flags, refusal);
        }
    }

    /// Regression: a caller that the client port refused got all data from the peer port.
    #[test]
    fn peer_port_is_no_way_around_client_certificates() {
        let mutual = format!("{CLIENT_TLS} --trusted-ca-file=ca");
        let secure = format!("{mutual} {PEER_TLS} --listen-peer-urls=https://0.0.0.0:2380");
        let plain = "--listen-peer-urls=http://10.0.0.1:2380";
        let mixed = "--listen-peer-urls=http://0.0.0.0:1,https://0.0.0.0:2";
        let mixed_clients = "--listen-client-urls=http://0.0.0.0:3,https://0.0.0.0:4 \
                             --advertise-client-urls=http://a:3";
        for (flags, is_open) in [
            (format!("{mutual} {plain}"), true),
            (secure.clone(), true),
            (format!("{secure} --peer-client-cert-auth"), true),
            (format!("{mutual} --peer-auto-tls --listen-peer-urls=https://[::]:2380"), true),
            (format!("--quorate-tls-dir=d {mixed}"), true),
            (format!("--quorate-tls-dir=d --client-cert-auth=false {plain}"), true),
            ("--quorate-members=m1,m2 --name=m1".to_owned(), true),
            (format!("--quorate-members=m1,m2 --name=m1 {CLIENT_TLS}"), true),
            (format!("{secure} --peer-trusted-ca-file=ca"), false),
            (format!("{secure} --peer-client-cert-auth --peer-cert-allowed-cn=m1"), false),
            (format!("--quorate-tls-dir=d {mixed} {mixed_clients}"), false),
            (format!("{CLIENT_TLS} {plain}"), false),
            (plain.to_owned(), false),
            (mutual.clone(), false),
            ("--quorate-members=m1,m2 --name=m1 --quorate-tls-dir=d".to_owned(), false),
            ("--quorate-members=127.0.0.1,127.0.0.2 --name=127.0.0.2".to_owned(), false),
            (
                "--quorate-members=m1,m2 --name=m1 --listen-peer-urls=http://[::1]:1".to_owned(),
                false,
            ),
        ] {
            assert_outcome(&flags, if is_open { "--quorate-trusted-network" } else { "" });
            assert_outcome(&format!("{flags} --quorate-trusted-network"), "");
        }
    }
}
