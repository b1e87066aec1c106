//! The leader's lease table, which records when each lease expires. The table has no access to clocks or the log.
//!
//! A lease expires at its replicated expiry time, unless a later keep-alive was answered from memory. In that case it
//! expires one TTL after that keep-alive, which is at most [`quorate_base::limits::LEASE_SLACK`] after the replicated
//! time. A new leader does not know about such keep-alives, so it extends every lease by `LEASE_SLACK`.

use std::collections::{BTreeSet, HashMap};

use quorate_base::limits::LEASE_SLACK;
use quorate_state::LeaseInfo;

/// `LEASE_SLACK` in milliseconds.
pub(super) const SLACK_MS: u64 = LEASE_SLACK.as_millis() as u64;

/// The leases of a leader, and the order in which they expire.
#[derive(Debug, Default)]
pub(super) struct LeaseTable {
    leases: HashMap<i64, Lease>,
    /// When to check each lease for expiry. Renewals do not update this set, so a renewed lease may be checked once
    /// before it is due.
    checks: BTreeSet<Check>,
    /// Incremented whenever an expiry time is set. The lease then stores the current count in its field `order`.
    expiries_set: u64,
}

/// A lease. Times are on the cluster's clock, in milliseconds.
#[derive(Debug, Clone, Copy)]
struct Lease {
    ttl_seconds: i64,
    /// The replicated expiry time.
    expires_at_ms: u64,
    /// The actual expiry time; never earlier than `expires_at_ms`.
    actual_expiry_ms: u64,
    status: Status,
    /// The value of `expiries_set` when the expiry time was set; 0 if an earlier leader set it. This breaks ties
    /// between leases that expire in the same millisecond.
    order: u64,
}

impl Lease {
    fn ttl_ms(&self) -> u64 {
        self.ttl_seconds.unsigned_abs().saturating_mul(1000)
    }

    fn is_expired(&self, now_ms: u64) -> bool {
        self.status == Status::Expiring || self.actual_expiry_ms <= now_ms
    }
}

/// Whether the expiry of a lease is being proposed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Status {
    /// The lease has one [`Check`], at this time.
    CheckAt(u64),
    /// Its expiry is being proposed. It has no check, and its keep-alives wait.
    Expiring,
}

/// When to check a lease for expiry. Checks are ordered by time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Check {
    at_ms: u64,
    id: i64,
}

/// A lease whose expiry is to be proposed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ExpiredLease {
    pub(super) id: i64,
    /// The replicated expiry time. `apply` keeps the lease if that has changed.
    pub(super) expires_at_ms: u64,
}

/// Sorts leases by their actual expiry, and then by when that was set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ExpiryOrder {
    at_ms: u64,
    order: u64,
}

/// The result of a keep-alive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeepAliveOutcome {
    /// The lease was renewed; this is its TTL in seconds.
    Renewed(i64),
    /// The lease has expired. The keep-alive must wait until the lease is removed.
    Expired,
    /// The renewal must be written to the log. Applying that entry also shows whether the lease exists.
    NeedsEntry,
}

impl LeaseTable {
    /// Creates the table of a new leader.
    pub(super) fn new(leases: impl Iterator<Item = LeaseInfo>) -> Self {
        let mut checks = Vec::new();
        let track = |LeaseInfo { id, ttl_seconds, expires_at_ms }| {
            let actual_expiry_ms = expires_at_ms.saturating_add(SLACK_MS);
            checks.push(Check { at_ms: actual_expiry_ms, id });
            let status = Status::CheckAt(actual_expiry_ms);
            (id, Lease { ttl_seconds, expires_at_ms, actual_expiry_ms, status, order: 0 })
        };
        let leases = leases.map(track).collect();
        LeaseTable { leases, checks: checks.into_iter().collect(), expiries_set: 0 }
    }

    /// Whether there are no leases.
    pub(super) fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    /// Adds a new lease. Returns true if it is now the next lease to check.
    pub(super) fn grant(&mut self, granted: &LeaseInfo) -> bool {
        let &LeaseInfo { id, ttl_seconds, expires_at_ms } = granted;
        let status = Status::CheckAt(expires_at_ms);
        self.expiries_set += 1;
        let actual_expiry_ms = expires_at_ms;
        let order = self.expiries_set;
        let lease = Lease { ttl_seconds, expires_at_ms, actual_expiry_ms, status, order };
        // Remove the check of an earlier lease with this id, if there is one.
        self.revoke(id);
        self.leases.insert(id, lease);
        self.checks.insert(Check { at_ms: expires_at_ms, id });
        self.checks.first() == Some(&Check { at_ms: expires_at_ms, id })
    }

    /// Applies a renewal from the log.
    pub(super) fn renew(&mut self, renewed: &LeaseInfo) {
        if let Some(lease) = self.leases.get_mut(&renewed.id) {
            lease.expires_at_ms = renewed.expires_at_ms;
            // Never move the expiry back: this or an earlier leader may have extended the lease further from memory.
            lease.actual_expiry_ms = lease.actual_expiry_ms.max(renewed.expires_at_ms);
            self.expiries_set += 1;
            lease.order = self.expiries_set;
        }
    }

    /// Removes a lease.
    pub(super) fn revoke(&mut self, id: i64) {
        let Some(lease) = self.leases.remove(&id) else { return };
        if let Status::CheckAt(at_ms) = lease.status {
            let had_check = self.checks.remove(&Check { at_ms, id });
            debug_assert!(had_check, "a lease has a check unless it is expiring");
        }
    }

    /// Keeps a lease whose proposed expiry was not applied; it will be checked again.
    pub(super) fn keep(&mut self, id: i64) {
        if let Some(lease) = self.leases.get_mut(&id)
            && lease.status == Status::Expiring
        {
            lease.status = Status::CheckAt(lease.actual_expiry_ms);
            self.checks.insert(Check { at_ms: lease.actual_expiry_ms, id });
        }
    }

    /// Renews a lease from memory if its last renewal in the log is recent enough.
    pub(super) fn keep_alive(&mut self, id: i64, now_ms: u64) -> KeepAliveOutcome {
        // An unknown lease needs a log entry. It may have been granted by a leader whose entries this member has not
        // applied yet.
        let Some(lease) = self.leases.get_mut(&id) else { return KeepAliveOutcome::NeedsEntry };
        if lease.is_expired(now_ms) {
            return KeepAliveOutcome::Expired;
        }
        let ttl_ms = lease.ttl_ms();
        let actual_expiry_ms = now_ms.saturating_add(ttl_ms);
        // The gap between the new and the replicated expiry is the age of the last replicated renewal.
        let is_old = actual_expiry_ms.saturating_sub(lease.expires_at_ms) > SLACK_MS;
        if is_old {
            return KeepAliveOutcome::NeedsEntry;
        }
        lease.actual_expiry_ms = lease.actual_expiry_ms.max(actual_expiry_ms);
        self.expiries_set += 1;
        lease.order = self.expiries_set;
        KeepAliveOutcome::Renewed(lease.ttl_seconds)
    }

    /// Extends a lease to `from_ms` plus its TTL. This needs no log entry, because the extension is not promised to any
    /// client.
    pub(super) fn extend(&mut self, id: i64, from_ms: u64) {
        if let Some(lease) = self.leases.get_mut(&id) {
            let ttl_ms = lease.ttl_ms();
            lease.actual_expiry_ms = lease.actual_expiry_ms.max(from_ms.saturating_add(ttl_ms));
        }
    }

    /// Extends a lease, unless it has expired. Used when a keep-alive has arrived in time but cannot be answered yet.
    pub(super) fn extend_unless_expired(&mut self, id: i64, now_ms: u64) {
        if !self.is_expired(id, now_ms) {
            self.extend(id, now_ms);
        }
    }

    /// The TTL of a lease that exists and whose expiry has not been proposed.
    pub(super) fn ttl_seconds(&self, id: i64) -> Option<i64> {
        let lease = self.leases.get(&id).filter(|lease| lease.status != Status::Expiring);
        lease.map(|lease| lease.ttl_seconds)
    }

    /// Whether the lease exists, even if it is expiring.
    pub(super) fn contains(&self, id: i64) -> bool {
        self.leases.contains_key(&id)
    }

    /// The number of whole seconds that the lease would have left if this leader crashed now, at most its TTL.
    pub(super) fn durable_seconds(&self, id: i64, now_ms: u64) -> Option<i64> {
        let end_ms = self.leases.get(&id)?.expires_at_ms.saturating_add(SLACK_MS);
        let seconds = (end_ms.saturating_sub(now_ms) / 1000).cast_signed();
        Some(seconds.min(self.ttl_seconds(id)?))
    }

    /// Whether a lease has expired but still exists.
    pub(super) fn is_expired(&self, id: i64, now_ms: u64) -> bool {
        let lease = self.leases.get(&id);
        lease.is_some_and(|lease| lease.is_expired(now_ms))
    }

    /// Sort key for the order of expiry. A lease that no longer exists comes first.
    pub(super) fn expiry_order(&self, id: i64) -> ExpiryOrder {
        match self.leases.get(&id) {
            Some(lease) => ExpiryOrder { at_ms: lease.actual_expiry_ms, order: lease.order },
            None => ExpiryOrder { at_ms: 0, order: 0 },
        }
    }

    /// Remaining lifetime of a lease in milliseconds.
    pub(super) fn remaining_ms(&self, id: i64, now_ms: u64) -> Option<u64> {
        self.leases.get(&id).map(|lease| lease.actual_expiry_ms.saturating_sub(now_ms))
    }

    /// When the next lease must be checked.
    pub(super) fn next_check_ms(&self) -> Option<u64> {
        self.checks.first().map(|check| check.at_ms)
    }

    /// Returns an expired lease, and marks its expiry as proposed.
    pub(super) fn take_expired(&mut self, now_ms: u64) -> Option<ExpiredLease> {
        loop {
            let Check { at_ms, id } = *self.checks.first()?;
            if at_ms > now_ms {
                return None;
            }
            self.checks.pop_first();
            let lease = self.leases.get_mut(&id).expect("revoked leases have no check");
            debug_assert_eq!(lease.status, Status::CheckAt(at_ms), "a lease has one check");
            debug_assert!(at_ms <= lease.actual_expiry_ms, "an expiry never moves back");
            debug_assert!(
                lease.expires_at_ms <= lease.actual_expiry_ms,
                "no lease expires before its replicated time"
            );
            if lease.actual_expiry_ms <= now_ms {
                lease.status = Status::Expiring;
                return Some(ExpiredLease { id, expires_at_ms: lease.expires_at_ms });
            }
            // The lease was extended after this check was scheduled.
            lease.status = Status::CheckAt(lease.actual_expiry_ms);
            self.checks.insert(Check { at_ms: lease.actual_expiry_ms, id });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expired(id: i64, expires_at_ms: u64) -> ExpiredLease {
        ExpiredLease { id, expires_at_ms }
    }

    fn lease(id: i64, renewed_at_ms: u64) -> LeaseInfo {
        LeaseInfo { id, ttl_seconds: 10, expires_at_ms: renewed_at_ms + 10_000 }
    }

    #[test]
    fn keep_alive_needs_no_entry_after_a_recent_renewal() {
        let mut table = LeaseTable::default();
        assert!(table.grant(&lease(1, 0)));
        assert!(!table.grant(&lease(2, 500)));
        assert_eq!(table.keep_alive(1, 1000), KeepAliveOutcome::Renewed(10));
        assert_eq!(table.keep_alive(1, 1001), KeepAliveOutcome::NeedsEntry);
        assert_eq!(table.keep_alive(9, 0), KeepAliveOutcome::NeedsEntry);
        // The keep-alive has extended it until 11,000.
        assert_eq!(table.take_expired(10_999), Some(expired(2, 10_500)));
        assert_eq!(table.take_expired(10_999), None);
        assert_eq!(table.next_check_ms(), Some(11_000));
        assert_eq!(table.keep_alive(2, 10_999), KeepAliveOutcome::Expired);
        assert_eq!(table.keep_alive(1, 11_000), KeepAliveOutcome::Expired);
        assert_eq!(table.take_expired(11_000), Some(expired(1, 10_000)));
    }

    #[test]
    fn waiting_keep_alive_prevents_the_expiry_but_promises_nothing() {
        let mut table = LeaseTable::default();
        table.grant(&lease(1, 0));
        table.grant(&lease(2, 0));
        table.extend_unless_expired(1, 7000);
        table.extend_unless_expired(2, 10_000);
        assert_eq!(table.durable_seconds(1, 7500), Some(3));
        assert_eq!(table.take_expired(16_999), Some(expired(2, 10_000)));
        assert_eq!(table.take_expired(16_999), None);
        assert_eq!((table.ttl_seconds(1), table.ttl_seconds(2)), (Some(10), None));
        assert_eq!(table.take_expired(17_000), Some(expired(1, 10_000)));
    }

    #[test]
    fn leases_are_ordered_by_their_last_renewal() {
        let mut table = LeaseTable::default();
        for id in [5, 3, 4] {
            table.grant(&lease(id, 0));
        }
        let order = |table: &LeaseTable| {
            let mut ids = [3, 4, 5];
            ids.sort_by_key(|id| table.expiry_order(*id));
            ids
        };
        assert_eq!(order(&table), [5, 3, 4]);
        table.keep_alive(5, 0);
        assert_eq!(order(&table), [3, 4, 5]);
        table.renew(&lease(3, 0));
        assert_eq!(order(&table), [4, 5, 3]);
    }

    #[test]
    fn new_leader_adds_the_slack_and_renewals_never_shorten_a_lease() {
        let mut table = LeaseTable::new([lease(1, 0), lease(2, 300)].into_iter());
        assert_eq!(table.remaining_ms(1, 1000), Some(10_000));
        table.renew(&lease(1, 400));
        assert_eq!(table.remaining_ms(1, 1000), Some(10_000));
        table.renew(&lease(1, 5000));
        assert_eq!(table.remaining_ms(1, 1000), Some(14_000));
        assert_eq!(table.take_expired(11_299), None);
        assert_eq!(table.take_expired(11_300), Some(expired(2, 10_300)));
        table.revoke(2);
        assert!(!table.is_expired(2, 20_000));
        assert_eq!(table.next_check_ms(), Some(15_000));
        table.revoke(1);
        assert_eq!(table.next_check_ms(), None);
    }

    #[test]
    fn lease_is_checked_again_if_its_expiry_fails() {
        let mut table = LeaseTable::default();
        table.grant(&lease(1, 0));
        assert_eq!(table.take_expired(10_000), Some(expired(1, 10_000)));
        assert_eq!(table.take_expired(10_000), None);
        table.renew(&lease(1, 9000));
        assert!(table.is_expired(1, 10_000));
        table.keep(1);
        table.keep(1);
        assert!(!table.is_expired(1, 10_000));
        assert_eq!(table.next_check_ms(), Some(19_000));
    }
}
