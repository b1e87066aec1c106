//! The errors with which an attempt to execute a request can fail. The request itself may be valid.

use quorate_base::memory::OutOfMemory;
use quorate_proto::quorate::peer::ChangeRefusal;
use quorate_state::RequestError;
use quorate_storage::StorageError;

/// The error of a [`super::Member`] call. The texts are etcd's.
///
/// After `Timeout`, `TimeoutLeaderFailure` and `LeaderChanged` the outcome of a write is unknown: it may still be
/// applied.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The request was refused, with the same result on every member.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// There is no leader.
    #[error("etcdserver: no leader")]
    NoLeader,
    /// The leader changed during the request.
    #[error("etcdserver: leader changed")]
    LeaderChanged,
    /// There was no response within the request timeout.
    #[error("etcdserver: request timed out")]
    Timeout,
    /// Like `Timeout`, and the leader failed during the request.
    #[error("etcdserver: request timed out, possibly due to previous leader failure")]
    TimeoutLeaderFailure,
    /// Like `Timeout`, but the write was never appended to a log, and there is no leader. etcd returns this error when
    /// a proposal has waited for a leader until its context ended. etcd's clients retry on this error.
    #[error("context deadline exceeded")]
    TimeoutNoLeader,
    /// This member did not apply all entries up to the read index in time.
    #[error("etcdserver: request timed out, waiting for the applied index took too long")]
    TimeoutApplied,
    /// Only the leader supports the operation.
    #[error("etcdserver: not leader")]
    NotLeader,
    /// The target of a leader transfer is not a voting member.
    #[error("etcdserver: bad leader transferee")]
    BadLeaderTransferee,
    /// The target of a leader transfer did not take over in time.
    #[error("etcdserver: request timed out, leader transfer took too long")]
    TimeoutLeaderTransfer,
    /// Some members do not support this command yet; see [`quorate_state::level`].
    #[error("etcdserver: not capable")]
    NotCapable,
    /// The membership change was refused.
    #[error("etcdserver: {}", refusal_text(*.0))]
    Members(ChangeRefusal),
    /// This member is a learner, which only supports Status and serializable reads.
    #[error("etcdserver: rpc not supported for learner")]
    NotSupportedForLearner,
    /// The password cannot be hashed.
    #[error("{0}")]
    Password(String),
    /// The call was canceled before its write was proposed.
    #[error("context canceled")]
    Canceled,
    /// The member is stopping.
    #[error("etcdserver: server stopped")]
    Stopped,
    /// A limit of this member was reached. The request can be retried later.
    #[error("etcdserver: too many requests")]
    TooManyRequests,
    /// The write does not fit into this member's memory, and was not executed.
    #[error("the member is short of memory; delete some data, or give the members more memory")]
    NoMemory,
    /// The response of a read is too large for this member.
    #[error(transparent)]
    OutOfMemory(#[from] OutOfMemory),
    /// This member's storage failed. The member is about to stop.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// Why a linearizable read could not get a read index. All reads that share a read round get a copy of the error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadIndexError {
    Timeout,
    TimeoutApplied,
    Stopped,
}

impl From<ReadIndexError> for Error {
    fn from(error: ReadIndexError) -> Self {
        match error {
            ReadIndexError::Timeout => Error::Timeout,
            ReadIndexError::TimeoutApplied => Error::TimeoutApplied,
            ReadIndexError::Stopped => Error::Stopped,
        }
    }
}

fn refusal_text(refusal: ChangeRefusal) -> &'static str {
    match refusal {
        ChangeRefusal::None | ChangeRefusal::Unknown => "request timed out",
        ChangeRefusal::NotLeader => "not leader",
        ChangeRefusal::NotCapable => "not capable",
        ChangeRefusal::NotFound => "member not found",
        ChangeRefusal::UrlInUse => "Peer URLs already exists",
        ChangeRefusal::TooManyLearners => "too many learner members in cluster",
        ChangeRefusal::NotEnoughStarted => {
            "re-configuration failed due to not enough started members"
        }
        ChangeRefusal::Unhealthy => "unhealthy cluster",
        ChangeRefusal::NotLearner => "can only promote a learner member",
        ChangeRefusal::LearnerNotReady => {
            "can only promote a learner member which is in sync with leader"
        }
        ChangeRefusal::IsReplica => "a read replica never votes: remove it, and add a new member",
        ChangeRefusal::TooManyReplicas => "too many read replicas in cluster",
        ChangeRefusal::MembersChanged => "the members have changed since this change was planned",
        ChangeRefusal::UrlUnreachable => "no member of this cluster responds at the new peer URL",
        ChangeRefusal::BeingReplaced => {
            "another new member replaces this one already: remove that one first, or replace it"
        }
    }
}
