//! The grants and revocations of leases that this leader has appended to the log, but not applied yet.
//!
//! A follower that applies entries faster than the leader may already have reported them to a client. So the lessor
//! does not contradict them from its table, but lets the keep-alives wait until the leader has applied them too.

use std::collections::HashMap;

use parking_lot::Mutex;
use quorate_proto::quorate::command::Proposal;
use quorate_proto::quorate::command::command::Body;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Change {
    Grant(i64),
    Revoke(i64),
}

/// How often each change is in flight.
#[derive(Debug, Default)]
pub(crate) struct LeaseChanges(Mutex<HashMap<Change, usize>>);

/// A guard that counts the changes of one entry as in flight until it is dropped.
pub(super) struct InFlight<'c> {
    all: &'c LeaseChanges,
    changes: Vec<Change>,
}

impl LeaseChanges {
    pub(crate) fn is_granting(&self, id: i64) -> bool {
        self.0.lock().contains_key(&Change::Grant(id))
    }

    pub(crate) fn is_revoking(&self, id: i64) -> bool {
        self.0.lock().contains_key(&Change::Revoke(id))
    }

    /// Marks the changes in `proposal` as in flight. Must be called before `proposal` is appended.
    pub(super) fn begin(&self, proposal: &Proposal) -> InFlight<'_> {
        let mut changes = Vec::new();
        for command in proposal.groups.iter().flat_map(|group| &group.commands) {
            let change = match &command.body {
                Some(Body::LeaseGrant(request)) => Change::Grant(request.id),
                Some(Body::LeaseRevoke(request)) => Change::Revoke(request.id),
                _ => continue,
            };
            *self.0.lock().entry(change).or_default() += 1;
            changes.push(change);
        }
        InFlight { all: self, changes }
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        for change in &self.changes {
            let mut counts = self.all.0.lock();
            let count = counts.remove(change).unwrap_or(0);
            debug_assert!(count > 0, "`begin` has counted the change");
            // Other entries with the same change are still in flight.
            if count > 1 {
                counts.insert(*change, count - 1);
            }
        }
    }
}
