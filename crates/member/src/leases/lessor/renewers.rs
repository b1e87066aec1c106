//! A cache of the last caller that was permitted to renew each lease on this member.
//!
//! The permission depends on the lease's keys, which cannot be read while an expensive entry is being applied.
//! Keep-alives must not wait for such an entry. So they reuse the last result, provided that users and roles have not
//! changed since.

use std::collections::HashMap;

use parking_lot::Mutex;
use quorate_state::Caller;

/// At most one caller for each lease that exists. Empty while authentication is disabled.
#[derive(Debug, Default)]
pub(crate) struct Renewers(Mutex<HashMap<i64, Renewer>>);

#[derive(Debug)]
struct Renewer {
    caller: Caller,
    auth_revision: u64,
}

impl Renewers {
    /// Records that `caller` may renew the lease `id`, with the users and roles of `auth_revision`.
    pub(crate) fn insert(&self, id: i64, caller: &Caller, auth_revision: u64) {
        self.0.lock().insert(id, Renewer { caller: caller.clone(), auth_revision });
    }

    /// Whether `caller` was permitted to renew each of `ids` at `auth_revision`.
    pub(crate) fn contains_all(&self, ids: &[i64], caller: &Caller, auth_revision: u64) -> bool {
        let renewers = self.0.lock();
        let is_same =
            |last: &Renewer| last.caller == *caller && last.auth_revision == auth_revision;
        ids.iter().all(|id| renewers.get(id).is_some_and(is_same))
    }

    /// Forgets a lease that was revoked or has expired.
    pub(super) fn remove(&self, id: i64) {
        self.0.lock().remove(&id);
    }

    /// Forgets all leases.
    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }
}
