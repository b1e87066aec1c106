//! TLS settings from the flags: trusted CAs and the client certificate.
//!
//! Errors have the texts of etcd's client library.

use std::sync::Arc;
use std::{fs, io};

use quorate_tls::{AcceptAnyServer, Authorities, KeyError, ServerVerifier, certified};
use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::SingleCertAndKey;

use crate::error::Error;
use crate::flags::GlobalFlags;

/// Whether endpoints without a scheme use TLS, according to the flags.
pub(crate) fn is_wanted(flags: &GlobalFlags) -> bool {
    let files = [&flags.cert, &flags.key, &flags.cacert];
    files.iter().any(|file| file.is_some())
        || flags.insecure_skip_tls_verify
        || !flags.insecure_transport
        || is_for_domain(flags)
}

/// Whether certificates must be valid for the domain of `--discovery-srv`. DNS responses can be forged, so the names in
/// them are not trusted.
pub(crate) fn is_for_domain(flags: &GlobalFlags) -> bool {
    !flags.insecure_discovery && !flags.discovery_srv.is_empty()
}

/// Refuses empty file names. As in etcdctl, this is checked first.
pub(crate) fn check_files(flags: &GlobalFlags) -> Result<(), Error> {
    for (name, file) in [("cert", &flags.cert), ("key", &flags.key), ("cacert", &flags.cacert)] {
        if file.as_deref() == Some("") {
            return Err(Error::BadArgs(format!("empty string is passed to --{name} option")));
        }
    }
    Ok(())
}

/// Creates the TLS settings of all connections.
pub(crate) fn settings(flags: &GlobalFlags) -> Result<Arc<ClientConfig>, Error> {
    let builder = ClientConfig::builder_with_provider(Arc::new(quorate_tls::provider()))
        .with_safe_default_protocol_versions()
        .map_err(refused)?
        .dangerous();
    let builder = match flags.insecure_skip_tls_verify {
        true => builder.with_custom_certificate_verifier(Arc::new(AcceptAnyServer)),
        false => {
            let authorities = authorities(flags.cacert.as_deref())?;
            builder.with_custom_certificate_verifier(Arc::new(ServerVerifier(authorities)))
        }
    };
    let settings = match (&flags.cert, &flags.key) {
        (None, None) => builder.with_no_client_auth(),
        (Some(cert), Some(key)) => {
            let shown = certified(certificates(cert)?, private_key(key)?).map_err(refused)?;
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(shown)))
        }
        (cert, key) => {
            let cert = cert.as_deref();
            let key = key.as_deref();
            return Err(Error::BadArgs(format!(
                "KeyFile and CertFile must both be present[key: {}, cert: {}]",
                key.unwrap_or_default(),
                cert.unwrap_or_default()
            )));
        }
    };
    Ok(Arc::new(settings))
}

fn refused(error: rustls::Error) -> Error {
    match error {
        rustls::Error::InconsistentKeys(_) => {
            Error::BadArgs("tls: private key does not match public key".to_owned())
        }
        error => Error::BadArgs(format!("tls: {error}")),
    }
}

/// The CA certificates in `file`; if it is `None`, those of the operating system.
fn authorities(file: Option<&str>) -> Result<Authorities, Error> {
    let mut all = Authorities::default();
    let Some(file) = file else {
        for certificate in rustls_native_certs::load_native_certs().certs {
            // Certificates that cannot be parsed are skipped.
            all.add(certificate).ok();
        }
        return Ok(all);
    };
    for certificate in CertificateDer::pem_slice_iter(&read(file)?) {
        let added = certificate.ok().map(|certificate| all.add(certificate));
        if !matches!(added, Some(Ok(()))) {
            return Err(Error::BadArgs(format!("x509: malformed certificate in {file}")));
        }
    }
    Ok(all)
}

fn certificates(file: &str) -> Result<Vec<CertificateDer<'static>>, Error> {
    let pem = read(file)?;
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem).collect();
    chain.ok().filter(|chain| !chain.is_empty()).ok_or_else(|| {
        Error::BadArgs("tls: failed to find any PEM data in certificate input".to_owned())
    })
}

fn private_key(file: &str) -> Result<PrivateKeyDer<'static>, Error> {
    quorate_tls::private_key(&read(file)?).map_err(|error| {
        Error::BadArgs(match error {
            KeyError::Missing => "tls: failed to find any PEM data in key input".to_owned(),
            KeyError::Encrypted => format!("tls: {file}: {error}"),
        })
    })
}

fn read(file: &str) -> Result<Vec<u8>, Error> {
    fs::read(file).map_err(|error| {
        let reason = match error.kind() {
            io::ErrorKind::NotFound => "no such file or directory".to_owned(),
            io::ErrorKind::PermissionDenied => "permission denied".to_owned(),
            _ => error.to_string(),
        };
        Error::BadArgs(format!("open {file}: {reason}"))
    })
}

/// What is wrong with the client certificate; `None` if the connection failed for another reason.
pub(crate) fn certificate_problem(cause: &str) -> Option<&'static str> {
    let (_, alert) = cause.split_once("received fatal alert: ")?;
    match alert {
        "CertificateRequired" => Some("the server requires a client certificate (--cert, --key)"),
        "BadCertificate"
        | "UnsupportedCertificate"
        | "CertificateRevoked"
        | "CertificateExpired"
        | "CertificateUnknown"
        | "UnknownCA"
        | "AccessDenied" => Some("the server refused the client certificate"),
        _ => None,
    }
}

/// The explanation if a connection failed because only one side uses TLS.
pub(crate) fn mismatch(cause: &str, uses_tls: bool) -> Option<String> {
    if uses_tls && cause.contains("InvalidContentType") {
        return Some("does not use TLS: use http://, without --cacert and --cert".to_owned());
    }
    // A server with TLS responds to plain HTTP/2 with an alert, or closes the connection.
    let is_refused = cause.contains("http2 error") || cause.contains("frame with invalid size");
    let advice = "uses TLS: use https://, with --cacert=FILE for a private CA";
    if !uses_tls && is_refused {
        return Some(advice.to_owned());
    }
    (!uses_tls && is_closed(cause)).then(|| format!("closed the connection. If it {advice}"))
}

/// Whether the server closed the connection without a reason.
pub(crate) fn is_closed(cause: &str) -> bool {
    let causes = ["broken pipe", "connection reset", "connection closed", "canceled"];
    let cause = cause.to_lowercase();
    causes.iter().any(|text| cause.contains(text))
}
