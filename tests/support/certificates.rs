//! Certificates that tests generate, and clients that use them.

use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use hyper_util::rt::TokioIo;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tonic::codegen::Service;
use tonic::codegen::http::Uri;
use tonic::transport::{Channel, Endpoint};

type Socket = tokio_rustls::client::TlsStream<TcpStream>;

/// A CA, and a directory with its certificate `ca.pem` and the certificates that it has issued.
pub struct Authority {
    folder: TempDir,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    pub fn new() -> Authority {
        Authority::named("etcd-ca")
    }

    /// A CA with this common name.
    pub fn named(name: &str) -> Authority {
        let key = KeyPair::generate().unwrap();
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name.push(DnType::CommonName, name);
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let folder = tempfile::tempdir().unwrap();
        let certificate = parameters.self_signed(&key).unwrap();
        std::fs::write(folder.path().join("ca.pem"), certificate.pem()).unwrap();
        Authority { folder, issuer: Issuer::new(parameters, key) }
    }

    /// Issues a certificate with the common name `name` that is valid for localhost. Writes `<name>.crt` and
    /// `<name>.key`, and returns the certificate.
    pub fn issue(&self, name: &str) -> Vec<u8> {
        self.issue_for(name, None)
    }

    /// As [`Authority::issue`]. With a `lifetime`, the certificate expires that long from now.
    pub fn issue_for(&self, name: &str, lifetime: Option<Duration>) -> Vec<u8> {
        self.sign(name, vec!["localhost".to_owned(), Ipv4Addr::LOCALHOST.to_string()], lifetime)
    }

    /// As [`Authority::issue`], for `host` alone.
    pub fn issue_to(&self, name: &str, host: &str) -> Vec<u8> {
        self.sign(name, vec![host.to_owned()], None)
    }

    fn sign(&self, name: &str, hosts: Vec<String>, lifetime: Option<Duration>) -> Vec<u8> {
        let key = KeyPair::generate().unwrap();
        let parameters = CertificateParams::new(hosts);
        let mut parameters = parameters.unwrap();
        if let Some(lifetime) = lifetime {
            let now = Duration::from_millis(quorate_tasks::clock::unix_ms());
            parameters.not_after = time::OffsetDateTime::UNIX_EPOCH + now + lifetime;
        }
        parameters.distinguished_name.push(DnType::CommonName, name);
        let certificate = parameters.signed_by(&key, &self.issuer).unwrap();
        std::fs::write(self.file(&format!("{name}.key")), key.serialize_pem()).unwrap();
        std::fs::write(self.file(&format!("{name}.crt")), certificate.pem()).unwrap();
        certificate.der().to_vec()
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Splits `flags` at whitespace, and replaces each `@` with the CA's directory.
    pub fn flags(&self, flags: &str) -> Vec<String> {
        let folder = format!("{}/", self.folder.path().display());
        flags.split_whitespace().map(|flag| flag.replace('@', &folder)).collect()
    }

    /// A client that trusts this CA, and presents the certificate of `name` if one is given.
    pub fn client(&self, name: Option<&str>) -> ClientConfig {
        let builder = client_of(&self.file("ca.pem"));
        let mut config = match name {
            None => builder.with_no_client_auth(),
            Some(name) => {
                let shown = CertificateDer::from_pem_file(self.file(&format!("{name}.crt")));
                let key = PrivateKeyDer::from_pem_file(self.file(&format!("{name}.key")));
                builder.with_client_auth_cert(vec![shown.unwrap()], key.unwrap()).unwrap()
            }
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        config
    }
}

/// A client that trusts the certificate in `file`.
pub fn client_of(
    file: &Path,
) -> rustls::ConfigBuilder<ClientConfig, rustls::client::WantsClientCert> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(file).unwrap()).unwrap();
    #[expect(deprecated, reason = "as the server, see crates/base/src/tls/mod.rs")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider);
    builder.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots)
}

/// Connects to the `https` URL `endpoint`.
pub async fn connect(endpoint: &str, config: ClientConfig) -> io::Result<Socket> {
    let at = endpoint.strip_prefix("https://").expect("a URL of this test");
    let stream = TcpStream::connect(at).await?;
    TlsConnector::from(Arc::new(config)).connect(server_name(at), stream).await
}

/// The host of `address`, which must be in the server's certificate.
pub fn server_name(address: &str) -> ServerName<'static> {
    let (host, _) = address.rsplit_once(':').expect("an address has a port");
    ServerName::try_from(host.to_owned()).expect("a host of this test")
}

/// As [`super::client::channel`], over TLS.
pub fn channel(endpoint: &str, config: ClientConfig, deadline: Duration) -> Channel {
    let plain = endpoint.replace("https://", "http://");
    let plain = Endpoint::from_shared(plain).expect("a client URL is a URL");
    plain.timeout(deadline).connect_with_connector_lazy(Dialer(endpoint.to_owned(), config))
}

struct Dialer(String, ClientConfig);

impl Service<Uri> for Dialer {
    type Response = TokioIo<Socket>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<TokioIo<Socket>>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _url: Uri) -> Self::Future {
        let Dialer(endpoint, config) = self;
        let endpoint = endpoint.clone();
        let config = config.clone();
        async move { connect(&endpoint, config).await.map(TokioIo::new) }.boxed()
    }
}
