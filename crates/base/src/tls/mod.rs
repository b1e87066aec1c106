//! TLS: the certificates of this member, and the certificates that it accepts from clients and other members.
//!
//! ```text
//! flags ─ files ──▶ Reloadable<ServerConfig>  ──▶ handshakes with clients and members
//!                └▶ Reloadable<ClientConfig>  ──▶ connections to other members
//!            ▲
//!            └── checked for changes every second
//! ```
//!
//! As in etcd, new certificates are used from the next handshake on, without a restart. Unlike in etcd, new trusted CAs
//! are picked up as well, and no handshake reads a file. If a new certificate is invalid or does not match its key, the
//! old certificate stays in use. The failure is logged and counted in a metric.
//!
//! TLS sessions are never resumed, because resumption would accept certificates that have since expired or been
//! revoked.
//!
//! | file | content |
//! |---|---|
//! | `files`, `reloadable` | reads the files, and reloads them when they change |
//! | `trust` | verifies certificates |
//! | `members` | tells the certificates of members from those of clients |
//! | `peer_address` | compares the address of a member with its certificate |
//! | `socket` | connections with and without TLS |
//! | `self_signed` | the certificates of `--auto-tls` |

mod files;
mod members;
mod peer_address;
mod reloadable;
mod self_signed;
mod socket;
mod trust;

use std::sync::Arc;
use std::time::Duration;

use quorate_tls::{AcceptAnyServer, Purpose};
use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::kx_group;
use rustls::pki_types::CertificateDer;
use rustls::server::NoServerSessionStorage;
use rustls::sign::SingleCertAndKey;
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, ServerConfig, SupportedProtocolVersion};

use files::Files;
pub use files::TlsError;
pub use members::MemberHosts;
pub use peer_address::verify_address;
pub use quorate_tls::{CertificateInfo, revoked};
pub use reloadable::Reloadable;
pub use socket::{
    DetachedSocket, Established, READ_BYTES, Socket, TlsConnection, connect, connect_http1,
};

use quorate_tasks as tasks;

use crate::config::{Config, KeyPair, TlsInfo, TlsSettings, TlsVersion, Url};
use crate::metrics::Metrics;

/// The interval at which certificate files are checked for changes.
const CERTIFICATES_POLL: Duration = Duration::from_secs(1);

/// The TLS configuration of a member. A field is `None` if that kind of connection does not use TLS.
#[derive(Clone, Default)]
pub struct Tls {
    /// For incoming connections of clients, and for the metrics ports.
    pub clients: Option<Arc<Reloadable<ServerConfig>>>,
    /// For incoming connections of other members.
    pub peers: Option<Arc<Reloadable<ServerConfig>>>,
    /// For outgoing connections to other members.
    pub calls: Option<Arc<Reloadable<ClientConfig>>>,
    /// The hosts by which the peer port recognises certificates without an extended key usage.
    pub member_hosts: Arc<MemberHosts>,
}

/// The kind of a port with TLS.
enum Port {
    Clients,
    Members(Arc<MemberHosts>),
}

impl Port {
    /// The flags that name the certificate and the trusted CAs.
    fn flags(&self) -> [&'static str; 2] {
        match self {
            Port::Clients => ["cert-file", "trusted-ca-file"],
            Port::Members(_) => ["peer-cert-file", "peer-trusted-ca-file"],
        }
    }
}

/// The cipher suites and TLS versions of incoming and outgoing connections.
#[derive(Clone)]
struct Ciphers {
    provider: Arc<CryptoProvider>,
    versions: Vec<&'static SupportedProtocolVersion>,
}

impl Tls {
    /// Reads the certificates, and creates self-signed ones where configured.
    ///
    /// # Errors
    /// If a file cannot be read or used.
    pub fn open(config: &Config, metrics: &Arc<Metrics>) -> Result<Tls, TlsError> {
        let ciphers = Ciphers::new(&config.tls);
        let pair = |side: &TlsInfo, folder, urls: &[Url]| match &side.certificate {
            None if side.auto_tls => {
                let folder = config.data_dir.join(crate::data_dir::names::FIXTURES).join(folder);
                self_signed::certificate(&folder, urls, config.tls.self_signed_validity_years)
                    .map(Some)
            }
            given => Ok(given.clone()),
        };
        let client_pair = pair(&config.tls.clients, "client", &config.listen_client_urls)?;
        let peer_pair = pair(&config.tls.peers, "peer", &config.listen_peer_urls)?;
        let port = |pair: &Option<KeyPair>, side: &TlsInfo, port: Port| {
            let Some(pair) = pair.clone() else { return Ok(None) };
            let side = side.clone();
            let ciphers = ciphers.clone();
            let make = move |files: &mut Files| ciphers.port(&pair, &side, &port, files);
            Reloadable::new(metrics, make).map(|reloadable| Some(Arc::new(reloadable)))
        };
        let calls = if config.uses_tls_for_peers() {
            let side = config.tls.peers.clone();
            let ciphers = ciphers.clone();
            let pair = side.client_certificate.clone().or_else(|| peer_pair.clone());
            let make = move |files: &mut Files| ciphers.calls(pair.as_ref(), &side, files);
            Some(Arc::new(Reloadable::new(metrics, make)?))
        } else {
            None
        };
        let member_hosts = Arc::new(MemberHosts::new(config.member_hosts()));
        Ok(Tls {
            clients: port(&client_pair, &config.tls.clients, Port::Clients)?,
            peers: port(&peer_pair, &config.tls.peers, Port::Members(Arc::clone(&member_hosts)))?,
            calls,
            member_hosts,
        })
    }

    /// The configuration for connections to a server outside of the cluster.
    ///
    /// # Errors
    /// If a file cannot be read or used.
    pub fn client_config(
        settings: &TlsSettings,
        side: &TlsInfo,
    ) -> Result<Reloadable<ClientConfig>, TlsError> {
        let side = side.clone();
        let ciphers = Ciphers::new(settings);
        let make =
            move |files: &mut Files| ciphers.calls(side.client_certificate.as_ref(), &side, files);
        // Use separate metrics, because the member's metrics describe only the member's own certificates.
        Reloadable::new(&Arc::default(), make)
    }

    /// Checks the files for changes from now on. Uses a thread of its own, because file systems can hang.
    pub fn watch_files(&self) {
        let Tls { clients, peers, calls, .. } = self.clone();
        if clients.is_none() && peers.is_none() && calls.is_none() {
            return;
        }
        tasks::spawn_dedicated("certificates", async move {
            loop {
                tasks::sleep_blocking(CERTIFICATES_POLL).await;
                clients.iter().chain(&peers).for_each(|reloadable| reloadable.reload_if_changed());
                calls.iter().for_each(|reloadable| reloadable.reload_if_changed());
            }
        });
    }
}

impl Ciphers {
    fn new(settings: &TlsSettings) -> Ciphers {
        let mut provider = quorate_tls::provider();
        // Leave out P-384. rustls selects it whenever the client supports it, regardless of the order of this list.
        // P-384 takes ten times as much CPU time, and most clients need another round trip for it.
        provider.kx_groups = vec![kx_group::X25519, kx_group::SECP256R1];
        let names = &settings.cipher_suites;
        if !names.is_empty() {
            // As in Go, the cipher suites of TLS 1.3 are always enabled.
            provider.cipher_suites.retain(|suite| {
                let name = suite.suite().as_str();
                suite.version() == &TLS13 || names.iter().any(|one| Some(&**one) == name)
            });
        }
        let (min, max) = settings.versions;
        let versions = [(TlsVersion::V13, &TLS13), (TlsVersion::V12, &TLS12)].into_iter();
        let versions = versions.filter(|(version, _)| (min..=max).contains(version));
        let suites = &provider.cipher_suites;
        let versions = versions.map(|(_, version)| version);
        let versions =
            versions.filter(|version| suites.iter().any(|suite| suite.version() == *version));
        Ciphers { versions: versions.collect(), provider: Arc::new(provider) }
    }

    /// The configuration for incoming connections.
    fn port(
        &self,
        pair: &KeyPair,
        side: &TlsInfo,
        port: &Port,
        files: &mut Files,
    ) -> Result<ServerConfig, TlsError> {
        let [certificate_flag, authorities_flag] = port.flags();
        let builder = ServerConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_protocol_versions(&self.versions)?;
        let builder = if side.requires_client_certificate() {
            let members = match port {
                Port::Members(hosts) if !side.has_allowed_names() => Some(Arc::clone(hosts)),
                Port::Members(_) | Port::Clients => None,
            };
            let verifier = trust::ClientVerifier::read(side, authorities_flag, members, files)?;
            builder.with_client_cert_verifier(Arc::new(verifier))
        } else {
            builder.with_no_client_auth()
        };
        let (certificates, key) = files.pair(certificate_flag, pair)?;
        warn_of_other_purpose(&certificates, Purpose::Server, pair);
        let certified = quorate_tls::certified(certificates, key).map_err(unusable(pair))?;
        let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(certified)));
        // Accept clients that support only HTTP/1.1. etcd does not offer HTTP/1.1 in ALPN, but like all Go servers it
        // accepts such clients.
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(config)
    }

    /// The configuration for outgoing connections.
    fn calls(
        &self,
        pair: Option<&KeyPair>,
        side: &TlsInfo,
        files: &mut Files,
    ) -> Result<ClientConfig, TlsError> {
        let builder = ClientConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_protocol_versions(&self.versions)?
            .dangerous();
        let builder = if side.insecure_skip_verify {
            // Skip verification: members cannot know each other's self-signed certificates.
            builder.with_custom_certificate_verifier(Arc::new(AcceptAnyServer))
        } else {
            let verifier = trust::PeerVerifier::read(side, "peer-trusted-ca-file", files)?;
            builder.with_custom_certificate_verifier(Arc::new(verifier))
        };
        let mut config = match pair {
            Some(pair) => {
                let flag = if side.client_certificate.is_some() {
                    "peer-client-cert-file"
                } else {
                    "peer-cert-file"
                };
                let (certificates, key) = files.pair(flag, pair)?;
                if side.requires_client_certificate() {
                    warn_of_other_purpose(&certificates, Purpose::Client, pair);
                }
                let certified =
                    quorate_tls::certified(certificates, key).map_err(unusable(pair))?;
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(certified)))
            }
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        config.resumption = Resumption::disabled();
        Ok(config)
    }
}

/// Warns if clients or other members will refuse this member's certificate. Without the warning, the reason for the
/// refusal would appear only in the logs of the other side.
fn warn_of_other_purpose(certificates: &[CertificateDer<'_>], purpose: Purpose, pair: &KeyPair) {
    let is_allowed = |leaf: &CertificateDer<'_>| purpose.is_allowed_by(leaf);
    if certificates.first().is_none_or(is_allowed) {
        return;
    }
    let path = pair.certificate.display();
    match purpose {
        Purpose::Client => tracing::warn!(
            %path,
            "other members will refuse this one: its certificate is not for clients. Create it with the extended key \
             usages clientAuth and serverAuth, or set --peer-client-cert-file"
        ),
        Purpose::Server => tracing::warn!(
            %path,
            "clients will refuse this certificate: it is not for servers. Create it with the extended key usage \
             serverAuth"
        ),
    }
}

fn unusable(pair: &KeyPair) -> impl FnOnce(rustls::Error) -> TlsError {
    let KeyPair { certificate, key } = pair.clone();
    move |source| TlsError::Pair { certificate, key, source }
}

#[cfg(test)]
mod tests;
