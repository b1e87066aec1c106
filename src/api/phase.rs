//! What a member serves before it is ready.
//!
//! A connection keeps the phase in which it was opened, and is closed when that phase ends. So the requests of a ready
//! member read no shared state to learn the phase.

use std::sync::Arc;

/// How far a member has come since its start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The member expects to become ready. Connections wait, as in etcd.
    Starting,
    /// The member cannot become ready by itself. It serves what operators need, and refuses the rest.
    Restricted(Restriction),
    /// The member has caught up with its cluster. This phase lasts until the process exits.
    Ready,
}

/// Why a member cannot become ready.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Restriction {
    /// It has not reached a majority since its restart.
    NoMajority,
    /// The same, and its log has a change of users or roles that its state lacks. That change may have been committed.
    UnknownPermissions,
    /// The majority belongs to another incarnation of the cluster. Contains the advice for the operator.
    KeptOut(Arc<str>),
}

impl Restriction {
    /// Whether clients may read the member's data, in addition to its status.
    pub(crate) fn serves_data(&self) -> bool {
        *self == Restriction::NoMajority
    }

    /// The cause and the remedy, for clients, the log and systemd.
    pub(crate) fn reason(&self) -> &str {
        match self {
            Restriction::NoMajority => {
                "this member has had no leader since it started: start the other members, or repair the network. If \
                 their disks are lost, see \"Survive a lost majority\" in docs/operations.md"
            }
            Restriction::UnknownPermissions => {
                "this member has had no leader since it started, and serves no data because its last change of users \
                 or roles is unconfirmed: start the other members, or repair the network. If their disks are lost, see \
                 \"Survive a lost majority\" in docs/operations.md"
            }
            Restriction::KeptOut(advice) => advice,
        }
    }
}
