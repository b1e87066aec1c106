//! TLS settings: trusted CAs and the client certificate.
//!
//! Certificates and keys are validated by the same rules as in Go. Error messages match those of etcd's client library.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fmt, fs, io};

use parking_lot::Mutex;
use quorate_tls::{AcceptAnyServer, Authorities, KeyError, ServerVerifier, certified};
use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::SingleCertAndKey;

use crate::clock::now;
use crate::error::Error;

/// Loading the system's CAs is slow, so new connections reuse them for this long.
const SYSTEM_CAS_LIFETIME: Duration = Duration::from_secs(5);

/// The TLS settings of a client. Files are read again for each connection, so they can be renewed while the client
/// runs. While they are missing or invalid, as in the middle of a renewal, their last valid contents are used.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Tls {
    authorities: Option<Pem>,
    /// The certificate chain and its private key.
    identity: Option<(Pem, Pem)>,
    pub(crate) server_name: Option<String>,
    skips_verification: bool,
}

/// Certificates or a key in PEM format.
#[derive(Clone)]
enum Pem {
    File(PathBuf),
    Text(Vec<u8>),
}

impl Tls {
    /// Trusts the CAs of the operating system, and presents no client certificate.
    pub fn new() -> Self {
        Self::default()
    }

    /// Trusts the CA certificates in a PEM file instead of the system's.
    pub fn ca_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.authorities = Some(Pem::File(path.into()));
        self
    }

    /// Trusts these CA certificates instead of the system's.
    pub fn ca_pem(mut self, pem: impl Into<Vec<u8>>) -> Self {
        self.authorities = Some(Pem::Text(pem.into()));
        self
    }

    /// Presents the client certificate in the PEM file `certificate`, whose private key is in the file `key`.
    pub fn identity_files(
        mut self,
        certificate: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
    ) -> Self {
        self.identity = Some((Pem::File(certificate.into()), Pem::File(key.into())));
        self
    }

    /// Presents this client certificate.
    pub fn identity_pem(
        mut self,
        certificate: impl Into<Vec<u8>>,
        key: impl Into<Vec<u8>>,
    ) -> Self {
        self.identity = Some((Pem::Text(certificate.into()), Pem::Text(key.into())));
        self
    }

    /// Requires this name in the certificates of all members, instead of the host of each endpoint.
    pub fn server_name(mut self, name: impl Into<String>) -> Self {
        self.server_name = Some(name.into());
        self
    }

    /// Accepts any server certificate. This allows any machine on the network to impersonate a member.
    pub fn insecure_skip_verify(mut self) -> Self {
        self.skips_verification = true;
        self
    }

    /// Reads the files, and creates the configuration for a [`Dialer`](crate::raw::Dialer).
    pub fn config(&self) -> Result<Arc<ClientConfig>, Error> {
        let builder = ClientConfig::builder_with_provider(Arc::new(quorate_tls::provider()))
            .with_safe_default_protocol_versions()
            .map_err(refused)?
            .dangerous();
        let builder = match self.skips_verification {
            true => builder.with_custom_certificate_verifier(Arc::new(AcceptAnyServer)),
            false => {
                let authorities = authorities(self.authorities.as_ref())?;
                builder.with_custom_certificate_verifier(Arc::new(ServerVerifier(authorities)))
            }
        };
        let Some((chain, key)) = &self.identity else {
            return Ok(Arc::new(builder.with_no_client_auth()));
        };
        let identity = certified(certificates(chain)?, private_key(key)?).map_err(refused)?;
        Ok(Arc::new(builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)))))
    }
}

/// A TLS configuration that follows its files.
#[derive(Debug)]
pub(crate) struct Reloading {
    /// `None` if the configuration is fixed.
    source: Option<Tls>,
    /// The last valid configuration, and when it was loaded.
    loaded: Mutex<(Arc<ClientConfig>, Instant)>,
}

impl Reloading {
    pub(crate) fn new(tls: &Tls) -> Result<Arc<Self>, Error> {
        Ok(Arc::new(Self { source: Some(tls.clone()), loaded: Mutex::new((tls.config()?, now())) }))
    }

    pub(crate) fn fixed(config: Arc<ClientConfig>) -> Arc<Self> {
        Arc::new(Self { source: None, loaded: Mutex::new((config, now())) })
    }

    /// The configuration for a new connection.
    pub(crate) fn current(&self) -> ClientConfig {
        let (config, loaded_at) = &mut *self.loaded.lock();
        if let Some(tls) = &self.source
            && (tls.authorities.is_some() || loaded_at.elapsed() >= SYSTEM_CAS_LIFETIME)
            && tls.authorities.iter().all(Pem::is_rereadable)
            && tls.identity.iter().all(|(chain, key)| chain.is_rereadable() && key.is_rereadable())
            && let Ok(reloaded) = tls.config()
        {
            (*config, *loaded_at) = (reloaded, now());
        }
        ClientConfig::clone(config)
    }
}

impl Pem {
    /// False for a pipe, which can be read only once, and for a file that was truncated to be rewritten.
    fn is_rereadable(&self) -> bool {
        let Self::File(path) = self else { return true };
        fs::metadata(path).is_ok_and(|file| file.is_file() && file.len() > 0)
    }

    fn read(&self) -> Result<Vec<u8>, Error> {
        let path = match self {
            Self::Text(text) => return Ok(text.clone()),
            Self::File(path) => path,
        };
        fs::read(path).map_err(|error| {
            let reason = match error.kind() {
                io::ErrorKind::NotFound => "no such file or directory".to_owned(),
                io::ErrorKind::PermissionDenied => "permission denied".to_owned(),
                _ => error.to_string(),
            };
            Error::Config(format!("open {self:?}: {reason}"))
        })
    }
}

/// Prints only where the data comes from, so that a private key is never shown.
impl fmt::Debug for Pem {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => write!(formatter, "{}", path.display()),
            Self::Text(_) => formatter.write_str("the PEM text"),
        }
    }
}

fn refused(error: rustls::Error) -> Error {
    Error::Config(match error {
        rustls::Error::InconsistentKeys(_) => {
            "tls: private key does not match public key".to_owned()
        }
        error => format!("tls: {error}"),
    })
}

/// The CA certificates in `pem`, or the operating system's CA certificates if `pem` is `None`.
fn authorities(pem: Option<&Pem>) -> Result<Authorities, Error> {
    let mut all = Authorities::default();
    let Some(pem) = pem else {
        for certificate in rustls_native_certs::load_native_certs().certs {
            // Certificates that cannot be parsed are skipped.
            all.add(certificate).ok();
        }
        return Ok(all);
    };
    for certificate in CertificateDer::pem_slice_iter(&pem.read()?) {
        let added = certificate.ok().map(|certificate| all.add(certificate));
        if !matches!(added, Some(Ok(()))) {
            return Err(Error::Config(format!("x509: malformed certificate in {pem:?}")));
        }
    }
    Ok(all)
}

fn certificates(pem: &Pem) -> Result<Vec<CertificateDer<'static>>, Error> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem.read()?).collect();
    chain.ok().filter(|chain| !chain.is_empty()).ok_or_else(|| {
        Error::Config("tls: failed to find any PEM data in certificate input".to_owned())
    })
}

fn private_key(pem: &Pem) -> Result<PrivateKeyDer<'static>, Error> {
    quorate_tls::private_key(&pem.read()?).map_err(|error| {
        Error::Config(match error {
            KeyError::Missing => "tls: failed to find any PEM data in key input".to_owned(),
            KeyError::Encrypted => format!("tls: {pem:?}: {error}"),
        })
    })
}
