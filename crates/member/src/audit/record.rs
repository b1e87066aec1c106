//! A record of one operation, and its lines in the member's log and in the audit log.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use quorate_proto::quorate::peer::ChangeRefusal;
use quorate_state::Api;

use super::super::Error;
use super::fields::{Fields, List};

/// The client that sent a request.
pub(crate) struct Author {
    /// Empty without a login.
    pub(crate) user: Arc<str>,
    pub(crate) address: Option<IpAddr>,
}

/// How an operation ended. The strings are error messages that contain no data from the request.
#[derive(Debug, Clone)]
pub enum Outcome {
    /// The request has succeeded.
    Ok,
    /// The request has failed with this error.
    Failed(String),
    /// The operation may have taken effect, or may still do so.
    Unknown(String),
}

/// An operation of a client.
#[derive(Debug, Clone)]
pub struct Record {
    api: Api,
    /// The operation's name in its API.
    operation: String,
    /// The user, if the API has its own users instead of the cluster's users.
    pub user: Option<String>,
    /// The keys that the request concerns.
    pub keys: List,
    /// Further fields, which depend on the operation.
    pub details: Fields,
    /// For a change to access rights or to the membership: the message to write to the member's log on success.
    pub(crate) message: Option<&'static str>,
    /// How the request has ended.
    pub outcome: Outcome,
}

/// A record that a front end builds from a request and attaches to the client, because decoding the command later
/// would need the replicated state.
pub struct Note {
    record: Record,
    is_used: AtomicBool,
}

impl From<&Error> for Outcome {
    fn from(error: &Error) -> Outcome {
        match error {
            Error::LeaderChanged
            | Error::Timeout
            | Error::TimeoutLeaderFailure
            | Error::Members(ChangeRefusal::None | ChangeRefusal::Unknown)
            | Error::Stopped
            | Error::Storage(_) => Outcome::Unknown(error.to_string()),
            Error::Request(_)
            | Error::NoLeader
            | Error::TimeoutNoLeader
            | Error::TimeoutApplied
            | Error::NotLeader
            | Error::BadLeaderTransferee
            | Error::TimeoutLeaderTransfer
            | Error::NotCapable
            | Error::Members(_)
            | Error::NotSupportedForLearner
            | Error::Password(_)
            | Error::TooManyRequests
            | Error::Canceled
            | Error::NoMemory
            | Error::OutOfMemory(_) => Outcome::Failed(error.to_string()),
        }
    }
}

impl Note {
    /// A note that holds `record`.
    pub fn new(record: Record) -> Note {
        Note { record, is_used: AtomicBool::new(false) }
    }

    /// Returns the record for a command that is being proposed.
    pub(crate) fn record(&self) -> Record {
        self.is_used.store(true, Relaxed);
        self.record.clone()
    }

    /// Returns the record if it has not been used for a proposed command.
    pub fn unused(&self) -> Option<Record> {
        (!self.is_used.load(Relaxed)).then(|| self.record.clone())
    }
}

impl Record {
    /// A record of `operation`, without keys and details.
    pub fn new(api: Api, operation: impl Into<String>) -> Record {
        Record {
            api,
            operation: operation.into(),
            user: None,
            keys: List::default(),
            details: Fields::default(),
            message: None,
            outcome: Outcome::Ok,
        }
    }

    /// Logs a change to access rights before it is proposed. That way the change leaves a trace even if this member
    /// crashes before learning the outcome.
    pub(crate) fn log_request(&self, author: &Author) {
        if self.message.is_some() {
            let fields = self.log_fields(author);
            tracing::info!(json_fields = fields.as_str(), "received a request to change access");
        }
    }

    /// Logs the outcome of a change to access rights.
    pub(crate) fn log_outcome(&self, author: &Author) {
        let Some(message) = self.message else { return };
        let fields = self.log_fields(author);
        let json_fields = fields.as_str();
        match &self.outcome {
            Outcome::Ok => tracing::info!(json_fields, "{message}"),
            Outcome::Failed(error) => {
                tracing::warn!(json_fields, %error, "refused a request to change access");
            }
            Outcome::Unknown(error) => {
                tracing::warn!(json_fields, %error, "a request to change access may have taken effect");
            }
        }
    }

    fn log_fields(&self, author: &Author) -> Fields {
        let mut fields = self.details.clone();
        fields.text("operation", &self.operation).text("by-user", &*author.user);
        if let Some(address) = author.address {
            fields.text("by-address", address.to_string());
        }
        fields
    }

    /// The fields of this record's line in the audit log.
    pub(crate) fn audit_fields(&self, author: &Author) -> Fields {
        let mut fields = Fields::default();
        fields.text("api", self.api.name());
        fields.text("user", self.user.as_deref().unwrap_or(&author.user));
        if let Some(address) = author.address {
            fields.text("address", address.to_string());
        }
        fields.text("operation", &self.operation).list("keys", &self.keys);
        match &self.outcome {
            Outcome::Ok => fields.text("result", "ok"),
            Outcome::Failed(error) => fields.text("result", "failed").text("error", error),
            Outcome::Unknown(error) => fields.text("result", "unknown").text("error", error),
        };
        fields.extend(&self.details);
        fields
    }
}
