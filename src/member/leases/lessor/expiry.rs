//! Expires leases: a task on the leader proposes the removal of leases whose time to live is over.
//!
//! A lease may outlive its TTL for these reasons:
//! - After a leader change, every lease is extended by [`limits::LEASE_SLACK`] (see `table`). It is also extended by
//!   the age of the last timestamp in the log (see [`Lessor::write_timestamps`]).
//! - Leases expire in batches, with a pause of `LEASE_EXPIRE_PAUSE` in between.
//! - The cluster clock does not count time in which leases cannot be renewed.
//! - No lease expires while there is no leader, or before a new leader has applied an entry with its own timestamp.

use std::sync::Arc;
use std::time::Duration;

use super::Lessor;
use crate::pb::quorate::command::command::Body;
use crate::pb::quorate::command::{Command, LeaseExpire};
use crate::raft::Node;
use crate::{clock, limits};

/// The maximum number of leases plus attached keys that one entry removes. A lease with more keys is still expired
/// completely. The limit is small because writes have to wait while the entry is applied.
const LEASE_EXPIRE_BATCH: usize = 128;

/// The pause between two entries that expire leases. It lets other commands be written.
const LEASE_EXPIRE_PAUSE: Duration = Duration::from_millis(5);

/// The maximum time until the leases are checked again, because timers that run for years are impractical.
const LEASE_SLEEP_MAX: Duration = Duration::from_secs(3600);

impl Lessor {
    /// Expires leases, a few at a time.
    pub(super) async fn expire_leases(self: Arc<Self>, node: Arc<Node>) {
        loop {
            let Some(next) = self.next_check_ms(&node) else {
                self.expiry_changed.notified().await;
                continue;
            };
            let wait_ms = next.saturating_sub(expiry_cutoff_ms(&node));
            if wait_ms > 0 {
                let wait = Duration::from_millis(wait_ms).min(LEASE_SLEEP_MAX);
                // Timeout or notification: either way, the loop checks the table again.
                drop(tokio::time::timeout(wait, self.expiry_changed.notified()).await);
                continue;
            }
            if self.expire_batch(&node).await {
                self.inner.lock().deferred.retry_at = Some(clock::now());
                self.keep_alives_queued.notify_one();
                tokio::time::sleep(LEASE_EXPIRE_PAUSE).await;
            }
        }
    }

    /// When the next lease must be checked. Returns `None` if the lease table is from an earlier term, because another
    /// leader may have extended leases since then.
    fn next_check_ms(&self, node: &Node) -> Option<u64> {
        let inner = self.inner.lock();
        let is_current = inner.term == node.leadership().term;
        inner.table.as_ref().filter(|_| is_current)?.next_check_ms()
    }

    /// Expires a batch of leases. Returns false if no lease is due to expire.
    async fn expire_batch(&self, node: &Node) -> bool {
        let expired = self.take_expired(node).await;
        if expired.is_empty() {
            return false;
        }
        let command = |&(id, expires_at_ms): &(i64, u64)| {
            Command::from(Body::LeaseExpire(LeaseExpire { id, expires_at_ms }))
        };
        let written = self.write(node, expired.iter().map(command).collect()).await;
        if written.is_err() {
            if let Some(table) = &mut self.inner.lock().table {
                expired.iter().for_each(|&(id, _)| table.keep(id));
            }
            // Wait before retrying: without a quorum, the next attempt would fail immediately.
            node.wait_leader_change(limits::LEASE_ENDING_POLL).await;
        }
        true
    }

    async fn take_expired(&self, node: &Node) -> Vec<(i64, u64)> {
        let state = node.replica().state.read_async().await;
        let expiry_cutoff_ms = expiry_cutoff_ms(node);
        let mut inner = self.inner.lock();
        let Some(table) = &mut inner.table else { return Vec::new() };
        let mut expired = Vec::new();
        let mut weight = 0;
        while weight < LEASE_EXPIRE_BATCH {
            let Some((id, expires_at_ms)) = table.take_expired(expiry_cutoff_ms) else { break };
            weight += 1 + state.lease(id).map_or(0, |lease| lease.keys().len());
            expired.push((id, expires_at_ms));
        }
        expired
    }
}

/// Leases whose expiry time is at or before this cutoff have expired. The cutoff excludes the current millisecond.
/// Renewal times are rounded down, so a lease that expires in this millisecond may still be valid for part of it.
fn expiry_cutoff_ms(node: &Node) -> u64 {
    node.clock_ms().saturating_sub(1)
}
