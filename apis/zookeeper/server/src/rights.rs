//! What users of the cluster may do with znodes.

use quorate_state::{Access, Caller, KeyRange, State};

/// The keys that stand for all znodes in the permissions of a role: the prefix `zookeeper/`.
pub const KEYS: KeyRange<'static> =
    KeyRange::Span { start: b"zookeeper/", end: Some(b"zookeeper0") };

/// What a client may request. ACLs apply in addition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rights {
    /// Only to authenticate.
    None,
    /// Everything but writes.
    Read,
    All,
}

impl Rights {
    /// What the roles of `user` allow.
    pub(super) fn of(user: &Caller, state: &State) -> Rights {
        let permits = |access| state.auth().is_enabled() && state.permits(user, access).is_ok();
        match (permits(Access::Read(KEYS)), permits(Access::Write(KEYS))) {
            (true, true) => Rights::All,
            (true, false) => Rights::Read,
            (false, _) => Rights::None,
        }
    }
}

/// The users of the cluster as which a client has logged in, and the rights of that client.
pub(super) struct Login {
    pub(super) users: Vec<Caller>,
    pub(super) rights: Rights,
    /// The version of users and roles from which `rights` follows; `None` after a new identity or user.
    pub(super) version: Option<u64>,
}

impl Login {
    pub(super) const NONE: Login = Login { users: Vec::new(), rights: Rights::None, version: None };
}
