//! The certificates that this member uses or has recently been shown, for metrics and notices.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_tasks::clock;
use quorate_tls::CertificateInfo;

use super::text::Family;

/// The maximum number of clients whose certificates are remembered. Those that expire last make room.
const CLIENTS_MAX: usize = 1024;

/// A client without a connection is forgotten after this time, which outlasts the pause of a nightly job.
const CLIENT_MEMORY: Duration = Duration::from_hours(48);

/// When a certificate is valid, in seconds since the Unix epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    /// Its `notBefore`.
    pub start: i64,
    /// Its `notAfter`.
    pub end: i64,
}

impl Validity {
    /// The validity of `certificate`.
    pub fn of(certificate: &CertificateInfo) -> Validity {
        Validity { start: certificate.not_before, end: certificate.not_after }
    }
}

/// The certificate of a client's latest handshake.
#[derive(Debug, Clone)]
pub struct ClientCertificate {
    /// Its common name; empty if it has none.
    pub name: String,
    /// When it is valid.
    pub validity: Validity,
}

#[derive(Debug)]
struct Handshake {
    validity: Validity,
    /// When the client was last known to have a connection.
    seen_at: Instant,
}

/// Expiry times and failures. Nothing is exported without certificates.
#[derive(Debug, Default)]
pub struct Certificates {
    files: Mutex<BTreeMap<&'static str, (PathBuf, Validity)>>,
    /// By common name. Open connections share the key, so its reference count shows whether there are any.
    clients: Mutex<BTreeMap<Arc<str>, Handshake>>,
    reload_failures: AtomicU64,
    handshake_failures: AtomicU64,
}

impl Certificates {
    /// Records the certificate that expires first in the file that `flag` names.
    pub fn set_file(&self, flag: &'static str, path: &Path, validity: Validity) {
        self.files.lock().insert(flag, (path.to_owned(), validity));
    }

    /// What [`Certificates::set_file`] has recorded, by flag.
    pub fn files(&self) -> BTreeMap<&'static str, (PathBuf, Validity)> {
        self.files.lock().clone()
    }

    /// Records the handshake of a client. Returns its common name, which its connection should keep.
    pub fn add_client(&self, certificate: &CertificateInfo) -> Arc<str> {
        let mut clients = self.clients.lock();
        let known = clients.get_key_value(certificate.common_name.as_str());
        let name = known
            .map_or_else(|| certificate.common_name.as_str().into(), |(name, _)| Arc::clone(name));
        let handshake = Handshake { validity: Validity::of(certificate), seen_at: clock::now() };
        clients.insert(Arc::clone(&name), handshake);
        if clients.len() > CLIENTS_MAX
            && let Some((last, _)) = clients.iter().max_by_key(|(_, it)| it.validity.end)
        {
            let last = Arc::clone(last);
            clients.remove(&last);
        }
        name
    }

    /// The certificates of the clients that are connected, or have recently been.
    pub fn clients(&self) -> Vec<ClientCertificate> {
        let now = clock::now();
        let mut clients = self.clients.lock();
        clients.retain(|name, handshake| {
            if Arc::strong_count(name) > 1 {
                handshake.seen_at = now;
            }
            now < handshake.seen_at + CLIENT_MEMORY
        });
        let describe = |(name, handshake): (&Arc<str>, &Handshake)| ClientCertificate {
            name: name.to_string(),
            validity: handshake.validity,
        };
        clients.iter().map(describe).collect()
    }

    /// Counts a reload that failed because the new certificate files are invalid.
    pub fn add_reload_failure(&self) {
        self.reload_failures.fetch_add(1, Relaxed);
    }

    /// Counts a failed TLS handshake with a client or member.
    pub fn add_handshake_failure(&self) {
        self.handshake_failures.fetch_add(1, Relaxed);
    }

    pub(super) fn render(&self, text: &mut String) {
        let files = self.files.lock();
        if files.is_empty() {
            return;
        }
        let now = i64::try_from(clock::unix_ms() / 1000).unwrap_or(i64::MAX);
        let left = Family::gauge(
            "quorate_certificate_seconds_left",
            "Seconds until the certificate of a flag expires.",
        );
        left.header(text);
        for (flag, (_, validity)) in &*files {
            left.sample(text, format_args!("flag=\"{flag}\""), validity.end - now);
        }
        Family::counter(
            "quorate_certificate_reload_failures_total",
            "New certificates that could not be loaded.",
        )
        .single(text, self.reload_failures.load(Relaxed));
        Family::counter("quorate_tls_handshake_failures_total", "Refused TLS handshakes.")
            .single(text, self.handshake_failures.load(Relaxed));
    }
}
