//! The leases whose revocation this leader has appended to the log, but not applied yet.
//!
//! A follower that applies entries faster than the leader may already have told a client that such a lease is revoked.
//! So the lessor does not answer keep-alives for these leases until the leader has applied the revocation too.

use std::collections::HashMap;

use parking_lot::Mutex;
use quorate_proto::quorate::command::Proposal;
use quorate_proto::quorate::command::command::Body;

/// The number of revocations in flight, by lease.
#[derive(Debug, Default)]
pub(crate) struct Revocations(Mutex<HashMap<i64, usize>>);

/// A guard that counts the revocations of one entry as in flight until it is dropped.
pub(super) struct Revoking<'r> {
    revocations: &'r Revocations,
    ids: Vec<i64>,
}

impl Revocations {
    /// Whether the lease `id` is being revoked.
    pub(crate) fn contains(&self, id: i64) -> bool {
        self.0.lock().contains_key(&id)
    }

    /// Marks the revocations in `proposal` as in flight. Must be called before `proposal` is appended.
    pub(super) fn begin(&self, proposal: &Proposal) -> Revoking<'_> {
        let mut ids = Vec::new();
        for command in proposal.groups.iter().flat_map(|group| &group.commands) {
            if let Some(Body::LeaseRevoke(request)) = &command.body {
                *self.0.lock().entry(request.id).or_default() += 1;
                ids.push(request.id);
            }
        }
        Revoking { revocations: self, ids }
    }
}

impl Drop for Revoking<'_> {
    fn drop(&mut self) {
        for id in &self.ids {
            let mut counts = self.revocations.0.lock();
            let count = counts.remove(id).unwrap_or(0);
            debug_assert!(count > 0, "`begin` has counted the revocation");
            // Other revocations of the same lease are still in flight.
            if count > 1 {
                counts.insert(*id, count - 1);
            }
        }
    }
}
