//! What a member serves while it is not ready.
//!
//! A connection keeps the phase in which it was opened, and is closed when that phase ends. So the requests of a ready
//! member read no shared state to learn the phase.

use std::sync::Arc;

use quorate_raft::Outage;

/// How far a member has come since its start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The member expects to become ready. Connections wait, as in etcd.
    Starting,
    /// The member cannot become ready by itself. It serves what operators need, and refuses the rest.
    Restricted(Restriction),
    /// The member has caught up with its cluster. This phase lasts until the process exits, or the member diverges.
    Ready,
}

impl Phase {
    /// Whether the member has diverged. This phase lasts until the process exits.
    pub(crate) fn is_diverged(&self) -> bool {
        matches!(self, Phase::Restricted(Restriction::Diverged(_)))
    }
}

/// Why a member cannot become ready.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Restriction {
    /// It has had no leader since its restart. Contains the cause and the advice for the operator.
    NoLeader(Arc<str>),
    /// The same, and its log has a change of users or roles that its state lacks. That change may have been committed.
    UnknownPermissions(Arc<str>),
    /// Another cluster, or another history of this one, has a majority. Contains the advice for the operator.
    KeptOut(Arc<str>),
    /// Its data differs from that of the majority, and it is taken out. Contains the advice for the operator.
    Diverged(Arc<str>),
}

impl Restriction {
    /// The restriction of a member that has had no leader since its restart, because of `outage`.
    pub(crate) fn without_leader(outage: &Outage, knows_permissions: bool) -> Restriction {
        const STATE: &str = "this member has had no leader since it started";
        let advice = format!("{outage}. See \"There is no leader\" in docs/troubleshooting.md");
        if knows_permissions {
            return Restriction::NoLeader(format!("{STATE}: {advice}").into());
        }
        let reason = format!(
            "{STATE}, and serves no data because its last change of users or roles is unconfirmed: {advice}"
        );
        Restriction::UnknownPermissions(reason.into())
    }

    /// Whether clients may read the member's data, in addition to its status.
    pub(crate) fn serves_data(&self) -> bool {
        matches!(self, Restriction::NoLeader(_))
    }

    /// The cause and the remedy, for clients, the log and systemd.
    pub(crate) fn reason(&self) -> &str {
        match self {
            Restriction::NoLeader(reason)
            | Restriction::UnknownPermissions(reason)
            | Restriction::KeptOut(reason)
            | Restriction::Diverged(reason) => reason,
        }
    }
}
