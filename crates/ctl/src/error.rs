//! Errors of commands, with etcdctl's texts and exit codes, on which scripts depend.

use std::io;
use std::path::Path;

use quorate_client::raw::Refusal;
use tonic::{Code, Status};

use crate::hints;

/// What a member without a leader reports in its status.
pub(crate) const NO_LEADER: &str = "etcdserver: no leader";

/// The exit code if a restart would fail in the same way: `EX_DATAERR` of sysexits.h.
const EXIT_PERMANENT: u8 = 65;

/// The exit code if a lock did not become free within `--wait`: `EX_CANTCREAT` of sysexits.h.
const EXIT_HELD: u8 = 73;

/// The exit code if a change is stored, but has not arrived everywhere: `EX_CONFIG` of sysexits.h.
const EXIT_NOT_APPLIED: u8 = 78;

/// The exit code if `--dry-run --exit-code` finds a difference: the first after those of sysexits.h, and that of no failure.
const EXIT_DIFFERS: u8 = 79;

/// The failure of a command. `Display` is the text after `Error: ` on standard error.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// An error status from the server or the connection. etcd's own error messages are printed without their gRPC
    /// code.
    #[error("{}", status_text(.0))]
    Rpc(Box<Status>),
    /// The server refused a write because disks are full.
    #[error("{}", status_text(status))]
    DiskFull {
        /// The error status.
        status: Box<Status>,
        /// Which disks are full.
        hint: String,
    },
    /// No response within the command timeout.
    #[error("context deadline exceeded")]
    Deadline,
    /// The client could not connect, often because authentication failed.
    #[error("{0}")]
    Connection(#[source] Box<Error>),
    /// There is nothing to restore: the snapshot file does not exist, or the backup is missing or empty.
    #[error("{0}")]
    NoBackup(Box<Error>),
    /// A failure after which a service should not be restarted.
    #[error("{0}")]
    Permanent(Box<Error>),
    /// No endpoints are configured.
    #[error("etcdclient: no available endpoints")]
    NoEndpoints,
    /// Standard input is not a valid transaction.
    #[error("{0}")]
    InvalidInput(String),
    /// A flag has an unknown value, or one that the command does not support.
    #[error("{0}")]
    BadFeature(String),
    /// The arguments of a command are invalid.
    #[error("{0}")]
    BadArgs(String),
    /// The command line cannot be parsed.
    #[error("{text}")]
    Usage {
        /// What is wrong with it.
        text: String,
        /// A suggestion of what the user may have meant.
        hint: Option<String>,
    },
    /// Any other failure.
    #[error("{0}")]
    General(String),
    /// Any other failure, with a hint on what the user can do next.
    #[error("{text}")]
    Hinted {
        /// What has failed.
        text: String,
        /// What the user can do about it.
        hint: String,
    },
    /// Settings are stored, but not all reporters have applied them.
    #[error("{text}")]
    NotApplied {
        /// What is stored, and how many lack it.
        text: String,
        /// Those reporters, and what the user can do.
        hint: String,
        /// Whether a reporter has rejected the change, or has died in its turn with it.
        is_rejected: bool,
    },
    /// A dry run with `--exit-code` has printed a difference.
    #[error("the keys differ")]
    Differs,
    /// The user interrupted a long-running command, or the server ended its watch.
    #[error("{0}")]
    Interrupted(String),
    /// A program run by `lock` or `watch` failed; its exit code is passed on.
    #[error("{text}")]
    Program {
        /// How the program exited, worded as in Go.
        text: String,
        /// The exit code to pass on.
        code: u8,
    },
    /// A failure that was already printed.
    #[error("already reported")]
    Reported,
    /// Standard input or output failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl Error {
    /// The process exit code, as in etcdctl.
    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            Self::Rpc(_)
            | Self::DiskFull { .. }
            | Self::Deadline
            | Self::Usage { .. }
            | Self::General(_)
            | Self::Hinted { .. }
            | Self::Reported => 1,
            Self::Connection(_) | Self::NoEndpoints => 2,
            Self::InvalidInput(_) => 3,
            Self::BadFeature(_) => 4,
            Self::Interrupted(_) => 5,
            Self::NotApplied { .. } => EXIT_NOT_APPLIED,
            Self::Differs => EXIT_DIFFERS,
            Self::Permanent(_) => EXIT_PERMANENT,
            Self::NoBackup(error) => error.exit_code(),
            Self::Program { code, .. } => *code,
            // A broken pipe kills etcdctl with SIGPIPE, which shells report as this exit code.
            Self::Io(error) if error.kind() == io::ErrorKind::BrokenPipe => 141,
            Self::Io(_) => 6,
            Self::BadArgs(_) => 128,
        }
    }

    /// What the user can do about it, printed below the error.
    pub(crate) fn hint(&self) -> Option<String> {
        match self {
            Self::Usage { hint, .. } => hint.clone(),
            Self::DiskFull { hint, .. }
            | Self::Hinted { hint, .. }
            | Self::NotApplied { hint, .. } => Some(hint.clone()),
            Self::Rpc(status) => hints::for_server_error(status.message()).map(str::to_owned),
            Self::Connection(error) | Self::Permanent(error) => error.hint(),
            Self::General(text) => hints::for_server_error(text).map(str::to_owned),
            _ => None,
        }
    }

    /// Whether the cluster did not respond in time, for example because it has no majority.
    pub(crate) fn is_late(&self) -> bool {
        match self {
            Self::Deadline => true,
            Self::Connection(error) => error.is_late(),
            _ => self.is(Refusal::TimedOut) || self.is(Refusal::NoLeader),
        }
    }

    /// Whether a call has failed with `refusal`.
    pub(crate) fn is(&self, refusal: Refusal) -> bool {
        matches!(self, Self::Rpc(status) if refusal.is(status))
    }

    /// Whether `main` prints nothing.
    pub(crate) fn is_silent(&self) -> bool {
        match self {
            Self::Reported | Self::Differs => true,
            Self::Io(error) => error.kind() == io::ErrorKind::BrokenPipe,
            _ => false,
        }
    }
}

/// Turns the `error` of opening the backup or the snapshot at `path` into [`Error::NoBackup`] if nothing is there.
pub(crate) fn source_error(path: &Path, error: Error) -> Error {
    // A link without a target shows that something is missing, such as a mount.
    let is_absent = path.symlink_metadata().is_err_and(|it| it.kind() == io::ErrorKind::NotFound);
    if is_absent { Error::NoBackup(Box::new(error)) } else { error }
}

impl From<Status> for Error {
    fn from(status: Status) -> Self {
        // A deadline that has passed can show up as either of two codes: tonic's own timer reports `Cancelled`, while
        // the server reports `DeadlineExceeded`.
        let ours = status.code() == Code::Cancelled && status.message() == "Timeout expired";
        if ours || status.code() == Code::DeadlineExceeded {
            return Self::Deadline;
        }
        Self::Rpc(Box::new(status))
    }
}

impl From<quorate_client::Error> for Error {
    fn from(error: quorate_client::Error) -> Self {
        use quorate_client::Error as Client;
        match error {
            Client::Config(text) => Self::BadArgs(text),
            Client::Login(status) => Self::Connection(Box::new(status.into())),
            Client::Rpc(status) => status.into(),
            Client::Timeout(_) => Self::Deadline,
            // As in etcdctl, only the cause is printed.
            Client::OutcomeUnknown(cause) => (*cause).into(),
            Client::WatchCanceled(reason) => Self::General(reason),
            Client::LeaseExpired => Self::General("mutex: session is expired".to_owned()),
            error @ Client::Held { .. } => {
                Self::Program { text: error.to_string(), code: EXIT_HELD }
            }
            error => Self::General(error.to_string()),
        }
    }
}

/// Adds the path to the error of a file operation, because `io::Error` does not include it.
pub(crate) fn at(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// Server errors that etcd's client library does not know, and therefore prints with their gRPC code.
const TEXTS_UNKNOWN_TO_CLIENTS: [&str; 6] = [
    "etcdserver: invalid client api version",
    "etcdserver: permission not given",
    "etcdserver: request timed out, waiting for the applied index took too long",
    "etcdserver: watch canceled",
    "etcdserver: request canceled",
    "etcdserver: unknown method",
];

fn status_text(status: &Status) -> String {
    let text = status.message();
    if text.starts_with("etcdserver: ") && !TEXTS_UNKNOWN_TO_CLIENTS.contains(&text) {
        return text.to_owned();
    }
    let code = match status.code() {
        // Go's spelling.
        Code::Cancelled => "Canceled".to_owned(),
        code => format!("{code:?}"),
    };
    format!("rpc error: code = {code} desc = {text}")
}

#[cfg(test)]
mod tests {
    use quorate_state::{CopyError, RequestError};

    use super::*;

    /// The client cannot depend on the server's crates, so this is where both meet.
    #[test]
    fn client_recognizes_the_texts_of_the_server() {
        for (error, refusal) in [
            (RequestError::Compacted, Refusal::Compacted),
            (RequestError::Evicted, Refusal::Compacted),
            (RequestError::Purged, Refusal::Purged),
            (RequestError::FutureRev, Refusal::FutureRevision),
            (RequestError::LeaseExists, Refusal::LeaseExists),
            (RequestError::LeaseNotFound, Refusal::LeaseNotFound),
            (RequestError::NoSpace, Refusal::NoSpace),
            (RequestError::NoMemory, Refusal::NoMemory),
            (RequestError::RequestTooLarge, Refusal::RequestTooLarge),
            (RequestError::RollbackTooLarge, Refusal::RollbackTooLarge),
            (CopyError::ReadOnly.into(), Refusal::Copy),
        ] {
            assert!(refusal.matches(&error.to_string()), "{refusal:?}: {error}");
        }
    }

    #[test]
    fn known_errors_are_printed_without_their_code() {
        let known = Error::from(Status::invalid_argument("etcdserver: key is not provided"));
        assert_eq!(known.to_string(), "etcdserver: key is not provided");
        let other = Error::from(Status::unknown("not a primary lessor"));
        assert_eq!(other.to_string(), "rpc error: code = Unknown desc = not a primary lessor");
        let canceled = Error::from(Status::cancelled("context canceled"));
        assert_eq!(canceled.to_string(), "rpc error: code = Canceled desc = context canceled");
        assert_eq!(Error::from(Status::cancelled("Timeout expired")).exit_code(), 1);
    }
}
