//! Recognizes errors by their text, because etcd's status codes do not tell them apart.
//!
//! Released clients compare the same texts, so a server must not reword them. A new error of Quorate gets a code in its
//! metadata instead.

use tonic::Status;

/// An error of a member or of gRPC that the client or `quoratectl` acts on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The member has no leader. Quorate may append a colon and the cause.
    NoLeader,
    /// The member has given up waiting for its cluster.
    TimedOut,
    /// etcd's raft has not accepted the proposal.
    ProposalDropped,
    /// The member is busy.
    Overloaded,
    /// The member is a learner, and only voters accept the request.
    Learner,
    /// Some member runs a release without the feature.
    NotCapable,
    /// The cluster is a copy of another one, and refuses writes until it opens.
    Copy,
    /// The quota or a disk is full.
    NoSpace,
    /// The member or a share of its memory is full. This holds only with the code `ResourceExhausted`.
    NoMemory,
    /// The cluster has no room to store the request id.
    NoRoomForId,
    /// The request exceeds `--max-request-bytes`.
    RequestTooLarge,
    /// The request is too large for the member's gRPC layer.
    TooLargeToReceive,
    /// A request or a response exceeds the limit of its sender.
    TooLargeToSend,
    /// The response exceeds the limit of the client.
    TooLargeToDecode,
    /// A rollback would change too much.
    RollbackTooLarge,
    /// The revision is compacted, or the size of a retention rule has ended its history.
    Compacted,
    /// The history of a key at the revision was purged.
    Purged,
    /// The member has not reached the revision.
    FutureRevision,
    /// A lease with that id exists.
    LeaseExists,
    /// No lease has that id.
    LeaseNotFound,
    /// A login was refused because authentication is disabled.
    AuthDisabled,
    /// The request needs a login.
    NoUser,
    /// The token has expired, or users or roles have changed since the login.
    InvalidToken,
    /// The user lacks a permission.
    PermissionDenied,
    /// No user or role has that name.
    NameNotFound,
    /// Authentication cannot be enabled without the user `root`.
    NoRootUser,
    /// Authentication cannot be enabled while the user `root` lacks its role.
    NoRootRole,
}

impl Refusal {
    /// Whether `status` reports this error.
    pub fn is(self, status: &Status) -> bool {
        self.matches(status.message())
    }

    /// Whether `text` is the message of this error.
    pub fn matches(self, text: &str) -> bool {
        match self {
            Self::NoLeader => text.starts_with("etcdserver: no leader"),
            Self::TimedOut => text.starts_with("etcdserver: request timed out"),
            Self::ProposalDropped => text.starts_with("raft proposal dropped"),
            Self::Overloaded => text == "etcdserver: too many requests",
            Self::Learner => text == "etcdserver: rpc not supported for learner",
            Self::NotCapable => text == "etcdserver: not capable",
            Self::Copy => text.starts_with("the cluster is a copy"),
            Self::NoSpace => text == "etcdserver: mvcc: database space exceeded",
            Self::NoMemory => text.contains("memory"),
            Self::NoRoomForId => text.starts_with("too many request ids"),
            Self::RequestTooLarge => text == "etcdserver: request is too large",
            Self::TooLargeToReceive => text.starts_with("grpc: received message larger than max"),
            Self::TooLargeToSend => text.contains("trying to send message larger than max"),
            Self::TooLargeToDecode => text.contains("decoded message length too large"),
            Self::RollbackTooLarge => text.starts_with("the rollback is too large"),
            Self::Compacted => text.ends_with("required revision has been compacted"),
            Self::Purged => text.ends_with("was purged"),
            Self::FutureRevision => text.ends_with("is a future revision"),
            Self::LeaseExists => text.ends_with("lease already exists"),
            Self::LeaseNotFound => text.ends_with("lease not found"),
            Self::AuthDisabled => text == "etcdserver: authentication is not enabled",
            Self::NoUser => text == "etcdserver: user name is empty",
            Self::InvalidToken => matches!(
                text,
                "etcdserver: invalid auth token" | "etcdserver: revision of auth store is old"
            ),
            Self::PermissionDenied => text == "etcdserver: permission denied",
            Self::NameNotFound => text.ends_with("name not found"),
            Self::NoRootUser => text == "etcdserver: root user does not exist",
            Self::NoRootRole => text == "etcdserver: root user does not have root role",
        }
    }
}
