//! TLS settings from the flags, and explanations of failed handshakes.

use quorate_client::Tls;
use quorate_client::raw::{Address, Dialer, TlsMode, is_certificate_refused};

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

/// Whether certificates must be valid for the domain of `--discovery-srv`. DNS responses can be forged, so the host
/// names in the SRV records are not trusted.
fn is_for_domain(flags: &GlobalFlags) -> bool {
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

/// The TLS settings of all connections.
pub(crate) fn settings(flags: &GlobalFlags) -> Result<Tls, Error> {
    let mut tls = Tls::new();
    if let Some(file) = &flags.cacert {
        tls = tls.ca_file(file);
    }
    if flags.insecure_skip_tls_verify {
        tls = tls.insecure_skip_verify();
    }
    if is_for_domain(flags) {
        tls = tls.server_name(&flags.discovery_srv);
    }
    match (flags.cert.as_deref(), flags.key.as_deref()) {
        (None, None) => Ok(tls),
        (Some(cert), Some(key)) => Ok(tls.identity_files(cert, key)),
        (cert, key) => Err(Error::BadArgs(format!(
            "KeyFile and CertFile must both be present[key: {}, cert: {}]",
            key.unwrap_or_default(),
            cert.unwrap_or_default()
        ))),
    }
}

/// A dialer for a server of another protocol, such as Redis. It uses TLS if `url` starts with `https://`.
pub(crate) fn dialer(url: &str, flags: &GlobalFlags) -> Result<Dialer, Error> {
    let address = Address::parse(url)?;
    let config = match address.tls_mode {
        TlsMode::Always => Some(settings(flags)?.config()?),
        TlsMode::Never | TlsMode::IfConfigured => None,
    };
    Ok(Dialer::new(address, config)?)
}

/// What is wrong with the client certificate; `None` if the connection failed for another reason.
pub(crate) fn certificate_problem(cause: &str) -> Option<&'static str> {
    is_certificate_refused(cause).then(|| match cause.ends_with("CertificateRequired") {
        true => "the server requires a client certificate (--cert, --key)",
        false => "the server refused the client certificate",
    })
}

/// The explanation if a connection failed because only one side uses TLS.
pub(crate) fn mismatch(cause: &str, uses_tls: bool) -> Option<String> {
    if uses_tls && cause.contains("InvalidContentType") {
        return Some(
            "does not use TLS: use http://, without --tls-dir, --cacert and --cert".to_owned(),
        );
    }
    // A server with TLS responds to plain HTTP/2 with an alert, or closes the connection.
    let is_refused = cause.contains("http2 error") || cause.contains("frame with invalid size");
    let advice = "uses TLS: use https://, with --tls-dir=DIR or --cacert=FILE for a private CA";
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
