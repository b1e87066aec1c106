//! The types that all parts share, and the type parameters for openraft.
//!
//! - `term`: terms that are unique even among copies of a cluster
//! - `runtime`: the async runtime for openraft

mod runtime;
pub(crate) mod term;

use std::fmt;

use bytes::Bytes;

pub use self::term::Term;

/// A member as it appears in the membership.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemberNode {
    /// The member's `--name`; empty until it has started.
    pub name: String,
    /// The URLs at which other members reach it.
    pub peer_urls: Vec<String>,
    /// The member was added as a voter, but is a learner until it has caught up. Clients see it as a voter.
    pub votes_when_ready: bool,
    /// The id of the member that is removed when this member becomes a voter; 0 if this member replaces no other.
    pub replaces: u64,
    /// The member is a read replica: a learner that serves all requests, and is never promoted.
    pub is_replica: bool,
}

impl fmt::Display for MemberNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.name, self.peer_urls.join(","))
    }
}

/// A member and its role, for the layers above.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberRole {
    /// Its id.
    pub id: u64,
    /// Whether it votes, or is a learner.
    pub is_voter: bool,
}

/// A leader and its term. Later leaders compare as greater.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LeaderTerm {
    /// The term.
    pub term: u64,
    /// The member that leads.
    pub member: u64,
}

/// The payload of a normal entry: an encoded [`quorate_proto::quorate::command::Proposal`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProposalBytes(pub Bytes);

impl fmt::Display for ProposalBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

openraft::declare_raft_types!(
    /// Results do not pass through openraft. The state machine reports them to the member that proposed the entry, see
    /// [`quorate_proto::quorate::command::Group`].
    pub TypeConfig:
        D = ProposalBytes,
        R = (),
        NodeId = u64,
        Node = MemberNode,
        Term = Term,
        AsyncRuntime = runtime::Runtime,
);

/// openraft's log id.
pub type LogId = openraft::type_config::alias::LogIdOf<TypeConfig>;
/// openraft's vote.
pub type Vote = openraft::type_config::alias::VoteOf<TypeConfig>;
/// openraft's log entry.
pub type Entry = openraft::type_config::alias::EntryOf<TypeConfig>;
/// openraft's membership with its log id.
pub type StoredMembership = openraft::type_config::alias::StoredMembershipOf<TypeConfig>;
/// openraft's snapshot metadata.
pub type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<TypeConfig>;
