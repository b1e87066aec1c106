//! The error of all operations. It tells whether a failed write may have been applied.

use std::fmt;

use tonic::{Code, Status};

use crate::transport::refusal::Refusal;
use crate::transport::status;

/// The failure of an operation.
///
/// A write that fails with [`Error::OutcomeUnknown`] may have been applied. A write that fails with any other error was
/// not applied, and never will be.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The client's settings are invalid, such as an endpoint or a certificate file.
    #[error("{0}")]
    Config(String),
    /// The login failed, usually because of a wrong password.
    #[error("login failed: {}", .0.message())]
    Login(Status),
    /// A member refused the request, or the connection failed.
    #[error("{}", status_text(.0))]
    Rpc(Status),
    /// No member responded within the client's timeout. Contains the known failures of the endpoints.
    #[error("timed out{}", listed(.0))]
    Timeout(Vec<Failure>),
    /// A write was sent, but not confirmed. It may have been applied, or may be applied later. Contains the cause.
    #[error("the outcome of the write is unknown: {0}")]
    OutcomeUnknown(Box<Error>),
    /// Other clients kept changing a key until the timeout, so it was not updated.
    #[error("timed out, because other clients keep changing the key")]
    Contended,
    /// A watch cannot continue, because the events that it needs next were compacted.
    #[error("the watch has missed events: the history before revision {revision} was compacted")]
    Compacted {
        /// The oldest revision that is left.
        revision: i64,
    },
    /// A member refused or canceled a watch. Contains the member's reason.
    #[error("the watch was canceled: {0}")]
    WatchCanceled(String),
    /// The lease has expired or was revoked.
    #[error("the lease has expired or was revoked")]
    LeaseExpired,
    /// A watch cannot continue, because the cluster no longer has the history that the watch has reported.
    #[error("the cluster was restored from a backup, or replaced by another one")]
    HistoryChanged,
    /// A lock or a leadership did not become free in time; see [`Lock::wait_at_most`](crate::Lock::wait_at_most).
    #[error("gave up waiting for {blocker}")]
    Held {
        /// Describes what the candidate was waiting for.
        blocker: String,
    },
    /// The cluster would not store the [message](crate::Client::with_message), so the request was not sent.
    #[error(
        "the cluster cannot store a message, so nothing was written; messages need Quorate at feature level 8"
    )]
    MessagesUnsupported,
}

impl Error {
    /// Whether a write may have been applied although it failed.
    pub fn is_outcome_unknown(&self) -> bool {
        matches!(self, Self::OutcomeUnknown(_))
    }

    /// Whether a read or a watch needs a revision that was compacted.
    pub fn is_compacted(&self) -> bool {
        match self {
            Self::Compacted { .. } => true,
            Self::Rpc(status) => Refusal::Compacted.is(status),
            _ => false,
        }
    }

    /// Whether the cause is the state of the cluster or the network, such as an outage, overload or a full quota, so
    /// that the same request may succeed later. Check [`Error::is_outcome_unknown`] before repeating a write.
    pub fn is_temporary(&self) -> bool {
        match self {
            Self::Timeout(_) => true,
            Self::OutcomeUnknown(cause) => cause.is_temporary(),
            error => error.status().is_some_and(status::is_temporary),
        }
    }

    /// The gRPC status behind the error, if there is one.
    pub fn status(&self) -> Option<&Status> {
        match self {
            Self::Login(status) | Self::Rpc(status) => Some(status),
            Self::OutcomeUnknown(cause) => cause.status(),
            _ => None,
        }
    }
}

/// Why an endpoint could not be used.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Failure {
    /// The endpoint as it was given.
    pub endpoint: String,
    /// The root cause, such as `Connection refused (os error 111)`.
    pub reason: String,
    /// Whether the connection failed. If false, the member did not respond or has no leader.
    pub is_transport: bool,
    /// Whether connections to the endpoint use TLS.
    pub uses_tls: bool,
}

impl fmt::Display for Failure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.endpoint, self.reason)
    }
}

fn listed(failures: &[Failure]) -> String {
    let texts: Vec<String> = failures.iter().map(Failure::to_string).collect();
    if texts.is_empty() { String::new() } else { format!(" ({})", texts.join("; ")) }
}

fn status_text(status: &Status) -> String {
    match (std::error::Error::source(status), status.code()) {
        (Some(source), _) => format!("the connection failed: {}", root_cause(source)),
        (None, Code::Unknown) => status.message().to_owned(),
        (None, code) => format!("{} ({code:?})", status.message()),
    }
}

/// The text of the innermost error.
pub(crate) fn root_cause(error: &dyn std::error::Error) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}
