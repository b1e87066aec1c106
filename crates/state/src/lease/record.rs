//! One lease, in memory and in the storage.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use crate::response::LeaseInfo;
use crate::schema::{self, StoredPair};

/// A lease.
#[derive(Debug)]
pub struct Lease {
    pub(super) ttl_seconds: i64,
    pub(super) expires_at_ms: u64,
    /// The sequence number of the lease's last grant or renewal, counted over all leases. Orders leases that expire in
    /// the same millisecond.
    pub(super) update: u64,
    pub(super) keys: BTreeSet<Arc<[u8]>>,
}

impl Lease {
    /// The granted TTL in seconds.
    pub fn ttl_seconds(&self) -> i64 {
        self.ttl_seconds
    }

    /// The time at which the lease expires unless it is renewed, in milliseconds on the state's clock.
    pub fn expires_at_ms(&self) -> u64 {
        self.expires_at_ms
    }

    /// The attached keys, in order.
    pub fn keys(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.keys.iter().map(|key| &**key)
    }

    /// The attached keys, in order, as shared pointers that the caller can keep after it has unlocked the state.
    pub fn shared_keys(&self) -> Vec<Arc<[u8]>> {
        self.keys.iter().cloned().collect()
    }

    /// Whether a key from `start` (inclusive) to `end` (exclusive) is attached. Without `end`, the range is open.
    pub(crate) fn has_key_in(&self, start: &[u8], end: Option<&[u8]>) -> bool {
        let first = self.keys.range::<[u8], _>((Bound::Included(start), Bound::Unbounded)).next();
        first.is_some_and(|key| end.is_none_or(|end| **key < *end))
    }

    /// The TTL and the expiry time. `id` is the lease's own id.
    pub(crate) fn info(&self, id: i64) -> LeaseInfo {
        LeaseInfo { id, ttl_seconds: self.ttl_seconds, expires_at_ms: self.expires_at_ms }
    }

    /// Extends the lease to a full TTL from `now_ms` on. Never shortens it.
    pub(super) fn renew(&mut self, now_ms: u64, update: u64) {
        self.expires_at_ms = self.expires_at_ms.max(expiry_ms(now_ms, self.ttl_seconds));
        self.update = update;
    }
}

/// The storage key and value of a lease.
pub(crate) fn stored(lease: &LeaseInfo) -> StoredPair {
    (schema::lease_key(lease.id), schema::encode_lease(lease.ttl_seconds, lease.expires_at_ms))
}

/// The expiry time of a lease that is granted or renewed at `now_ms`.
pub(crate) fn expiry_ms(now_ms: u64, ttl_seconds: i64) -> u64 {
    now_ms.saturating_add(ttl_seconds.unsigned_abs().saturating_mul(1000))
}
