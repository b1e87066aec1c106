//! The reasons for refusing a certificate, as readable texts for the log.

use std::fmt;
use std::io;
use std::sync::Arc;

use rustls::{CertificateError, Error, OtherError};

/// A reason for which rustls has no error variant. Its `Debug` output is the plain text, because rustls uses `Debug` to
/// format it.
#[derive(Clone, PartialEq, Eq)]
struct Reason(String);

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Reason {}

/// The error for a certificate that is refused for `reason`. The peer gets the alert `certificate_unknown`.
pub fn refused(reason: impl fmt::Display) -> Error {
    let reason = Reason(reason.to_string());
    CertificateError::Other(OtherError(Arc::new(reason))).into()
}

/// Replaces a handshake error that came from [`refused`] with its plain text. Returns other errors unchanged.
pub fn readable(error: io::Error) -> io::Error {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<Error>());
    match cause {
        Some(Error::InvalidCertificate(CertificateError::Other(OtherError(reason)))) => {
            io::Error::new(error.kind(), reason.to_string())
        }
        _ => error,
    }
}
