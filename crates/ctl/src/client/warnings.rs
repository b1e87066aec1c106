//! Warnings on standard error that say why connections failed.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use quorate_client::Failure;

use crate::client::{now, tls};
use crate::terminal::paint::harmless;

/// Explains a closed connection. etcd closes the connection without an error message if the client certificate is
/// revoked.
const CLOSED: &str = "the server closed the connection; it may have refused the client certificate";

/// Explains a closed connection if the client has no certificate. The explanation is a guess, because the connection
/// may close before the client has read the server's reason.
const CLOSED_WITHOUT_CERTIFICATE: &str =
    "the server closed the connection; it may require a client certificate (--cert, --key)";

/// A line is printed again if it has not applied for this long, so that a service reports each outage.
const REPEAT_AFTER: Duration = Duration::from_secs(60);

/// The warnings of one client.
pub(super) struct Warnings {
    /// Whether a client certificate is configured.
    has_certificate: bool,
    /// Whether failed calls print their likely reason. A refused client certificate is always reported.
    explains: AtomicBool,
    /// Whether a member has accepted a write, so that TLS cannot be why a connection was closed.
    has_connected: AtomicBool,
    /// The recent lines, and when each last applied.
    printed: Arc<Mutex<BTreeMap<String, Instant>>>,
}

impl Warnings {
    /// Creates the warnings of a new client. It inherits `explains` from `parent`, and does not repeat the warnings
    /// that `parent` has printed.
    pub(super) fn new(has_certificate: bool, parent: Option<&Warnings>) -> Self {
        let explains = AtomicBool::new(parent.is_none_or(Warnings::explains));
        let printed = parent.map(|parent| Arc::clone(&parent.printed)).unwrap_or_default();
        Self { has_certificate, explains, has_connected: AtomicBool::new(false), printed }
    }

    pub(super) fn explains(&self) -> bool {
        self.explains.load(Ordering::Relaxed)
    }

    pub(super) fn set_explains(&self, explains: bool) {
        self.explains.store(explains, Ordering::Relaxed);
    }

    /// Prints a warning, unless it is a repetition.
    pub(super) fn warn(&self, text: &str) {
        self.say(&format!("Warning: {text}"));
    }

    /// Warns that a write was sent, but has no response.
    pub(super) fn warn_of_unknown_outcome(&self) {
        if self.explains() {
            self.has_connected.store(true, Ordering::Relaxed);
            self.warn("the outcome is unknown: the request was sent, and may have taken effect");
        }
    }

    /// Prints a line, unless it is a repetition.
    pub(super) fn say(&self, line: &str) {
        let mut printed = self.printed.lock().expect("no holder of the lock panics");
        printed.retain(|_, at| at.elapsed() < REPEAT_AFTER);
        if printed.insert(line.to_owned(), now()).is_none() {
            // A closed standard error must not end a service.
            writeln!(io::stderr(), "{}", harmless(line.as_bytes())).ok();
        }
    }

    /// Says why a command that keeps trying cannot use any endpoint.
    pub(super) fn explain_delay(&self, failures: &[Failure]) {
        self.explain(failures, true);
        for failure in failures.iter().filter(|failure| !failure.is_transport) {
            self.warn(&format!("waiting for {failure}"));
        }
    }

    /// Warns about endpoints that refused the client certificate or disagree about using TLS. After a timeout, also
    /// warns about unreachable endpoints.
    pub(super) fn explain(&self, failures: &[Failure], is_late: bool) {
        for failure in failures.iter().filter(|failure| failure.is_transport) {
            let Failure { endpoint, reason, uses_tls, .. } = failure;
            if self.has_connected.load(Ordering::Relaxed) && tls::is_closed(reason) {
                self.warn(&format!("{endpoint} closed the connection"));
                continue;
            }
            let closed = match self.has_certificate {
                true => Some(CLOSED),
                false => self.explains().then_some(CLOSED_WITHOUT_CERTIFICATE),
            };
            let closed = closed.filter(|_| *uses_tls && tls::is_closed(reason));
            if let Some(problem) = tls::certificate_problem(reason).or(closed) {
                self.warn(&format!("{endpoint}: {problem}: {reason}"));
            } else if self.explains() {
                let unreachable = || is_late.then(|| format!("cannot be reached: {reason}"));
                if let Some(problem) = tls::mismatch(reason, *uses_tls).or_else(unreachable) {
                    self.warn(&format!("{endpoint} {problem}"));
                }
            }
        }
    }
}
