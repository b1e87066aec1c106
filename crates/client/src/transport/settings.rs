//! The settings of a client, and the notices that the client passes to its observer callback (`Builder::observer`).

use std::sync::Arc;
use std::time::Duration;

use crate::cluster_id::ClusterId;
use crate::error::{Error, Failure};
use crate::transport::refusal::Refusal;

/// Something that a client handles by itself, but that is worth a log line.
#[derive(Debug)]
#[non_exhaustive]
pub enum Notice<'a> {
    /// An attempt to connect or to call has failed.
    AttemptFailed {
        /// The endpoint as it was given.
        endpoint: &'a str,
        /// The error as text.
        reason: &'a str,
    },
    /// No member has accepted a watch within the client's timeout. The watch keeps trying.
    WatchDelayed(&'a [Failure]),
    /// A candidate has been waiting for a few seconds. The notice is repeated while it waits.
    Waiting {
        /// Describes what it waits for, such as the key of the holder.
        blocker: &'a str,
    },
    /// A request of a candidate, an observer or a view has failed for a temporary reason, and will be repeated.
    Retrying(&'a Error),
    /// A [`Reporter`](crate::rollout::Reporter) cannot store its report, and will try again.
    ReportFailed(&'a Error),
    /// [`Turns`](crate::rollout::Turns) cannot read or write its keys, and will try again. Until then it grants no turn.
    TurnFailed(&'a Error),
    /// An endpoint belongs to another cluster than the client's. It is not used while the client's cluster responds.
    OtherCluster {
        /// The endpoint as it was given.
        endpoint: &'a str,
        /// The client's cluster.
        own: ClusterId,
        /// The endpoint's cluster.
        other: ClusterId,
    },
    /// The client's cluster is gone, as after a restore, and the client has moved to another one.
    ClusterChanged {
        /// The endpoint at which it has found the new cluster.
        endpoint: &'a str,
        /// The cluster that it has used so far.
        old: ClusterId,
        /// The cluster that it uses from now on.
        new: ClusterId,
    },
}

/// How a client proves its identity, unless it does so with a certificate.
#[derive(Clone)]
pub(crate) enum Credentials {
    Anonymous,
    Token(String),
    Password { user: String, password: String },
}

type Observer = Arc<dyn Fn(&Notice<'_>) + Send + Sync>;

/// The settings of a client. Each field is documented at the method of `Builder` that sets it.
#[derive(Clone)]
pub(crate) struct Settings {
    pub(crate) credentials: Credentials,
    pub(crate) timeout: Duration,
    pub(crate) connect_timeout: Duration,
    pub(crate) probe_timeout: Duration,
    pub(crate) keepalive_interval: Duration,
    pub(crate) keepalive_timeout: Duration,
    pub(crate) request_bytes_max: usize,
    pub(crate) response_bytes_max: usize,
    pub(crate) waits_for_leader: bool,
    pub(crate) follows_other_cluster: bool,
    pub(crate) observer: Option<Observer>,
}

impl Settings {
    /// Passes a notice to the observer.
    pub(crate) fn notify(&self, notice: &Notice<'_>) {
        if let Some(observer) = &self.observer {
            observer(notice);
        }
    }

    /// Whether logging in again may fix the error whose message is `refusal`. Tokens expire, and any change to users or
    /// roles invalidates all tokens.
    ///
    /// As in etcd's client, an invalid or outdated token causes a retry even if the client has no credentials.
    pub(crate) fn is_token_expired(&self, refusal: &str) -> bool {
        match self.credentials {
            Credentials::Token(_) => false,
            Credentials::Password { .. } if Refusal::NoUser.matches(refusal) => true,
            _ => Refusal::InvalidToken.matches(refusal),
        }
    }
}
