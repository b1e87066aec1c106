//! Metrics about TLS certificates.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;
use quorate_tasks::clock;

use super::text::Family;

/// Expiry times and failures. Nothing is exported without certificates.
#[derive(Debug, Default)]
pub struct Certificates {
    expiries: Mutex<BTreeMap<&'static str, i64>>,
    reload_failures: AtomicU64,
    handshake_failures: AtomicU64,
}

impl Certificates {
    /// Sets the expiry time of the certificates in the file that `flag` names, in seconds since the Unix epoch.
    pub fn set_expiry(&self, flag: &'static str, end: i64) {
        self.expiries.lock().insert(flag, end);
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
        let expiries = self.expiries.lock();
        if expiries.is_empty() {
            return;
        }
        let now = i64::try_from(clock::unix_ms() / 1000).unwrap_or(i64::MAX);
        let left = Family::gauge(
            "quorate_certificate_seconds_left",
            "Seconds until the certificate of a flag expires.",
        );
        left.header(text);
        for (flag, end) in &*expiries {
            left.sample(text, format_args!("flag=\"{flag}\""), end - now);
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
