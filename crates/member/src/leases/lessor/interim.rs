//! Renews leases on a new leader that is still applying an expensive entry, and so has no lease table yet.
//!
//! Such a leader answers a keep-alive once its renewal is committed, provided that the lease certainly exists at that
//! position of the log: it existed after the last applied entry, and no entry in between may remove it. Keep-alives of
//! other leases wait for the table.
//!
//! Until the leader has applied the entries of earlier terms, it cannot read the cluster clock. Its renewals then have
//! no timestamp, and count from the last one in the log. The clock resumes up to [`LEASE_STAMP_AGE_MAX`] after that
//! timestamp, but a new leader extends leases only by [`LEASE_SLACK`], so the response promises a shorter TTL.

use std::collections::HashSet;
use std::sync::{Arc, Weak};

use quorate_base::limits::{LEASE_SLACK, LEASE_STAMP_AGE_MAX};
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::command::{Command, LeaseRenew, Proposal};
use quorate_raft::Node;
use quorate_tasks as tasks;

use super::keep_alives::LeaseTtl;
use super::known::{Removals, own_leases};
use super::{Lessor, TTL_EXPIRING};

/// The part of the TTL that a renewal without a timestamp cannot promise.
const UNCERTAIN_SECONDS: i64 =
    (LEASE_STAMP_AGE_MAX.as_secs() - LEASE_SLACK.as_secs()).cast_signed();

impl Lessor {
    /// Starts to read the leases of a state that was just opened or installed.
    pub(crate) fn load_known_leases(self: &Arc<Self>) {
        let Some(node) = self.node.get().and_then(Weak::upgrade) else { return };
        let lessor = Arc::clone(self);
        tasks::spawn("known-leases", async move {
            let state = node.state.read_async().await;
            let leases = own_leases(&state).map(|lease| (lease.id, lease)).collect();
            // The state is still locked, so no change is missed.
            let known = &mut lessor.inner.lock().known;
            known.leases = leases;
            known.is_copy = state.is_copy();
        });
    }

    /// Like [`Lessor::renew_batch`], for a leader without a table. `ids` are sorted.
    pub(super) async fn renew_without_table(
        &self,
        node: &Node,
        ids: Vec<i64>,
    ) -> Option<Vec<LeaseTtl>> {
        debug_assert!(ids.is_sorted(), "the results are searched by id");
        let leader = node.leader_term()?;
        let removals = self.unapplied_removals(node, leader.term).await?;
        let timestamp_ms = node.clocks.timestamp_ms();
        let uncertain_seconds = if timestamp_ms.is_some() { 0 } else { UNCERTAIN_SECONDS };
        let answer = |&id: &i64| {
            let is_doubtful = removals.contains(&id) || self.lease_changes.is_revoking(id);
            let ttl = self.inner.lock().known.leases.get(&id).map(|lease| lease.ttl_seconds);
            match ttl.map(|seconds| seconds - uncertain_seconds) {
                Some(seconds) if seconds > 0 && !is_doubtful => LeaseTtl { id, seconds },
                // The lease is unknown, may be removed, or is too short for a promise. Its keep-alives are retried.
                _ => LeaseTtl { id, seconds: TTL_EXPIRING },
            }
        };
        // Write no entry if it would allow no answer.
        if ids.iter().map(answer).all(|ttl| ttl.seconds == TTL_EXPIRING) {
            return Some(ids.iter().map(|&id| LeaseTtl { id, seconds: TTL_EXPIRING }).collect());
        }
        let renew = Body::LeaseRenew(LeaseRenew { ids: ids.clone() });
        let groups = vec![self.group(vec![Command::from(renew)])];
        let proposal =
            Proposal { time_unix_ms: timestamp_ms.unwrap_or(0), groups, ..Proposal::default() };
        self.write_renewals(node, leader, &proposal).await?;
        // Retry if the table exists by now, because it may have proposed expiries.
        if self.is_primary() || node.leader_term() != Some(leader) {
            return None;
        }
        // Compute the answers again, because a revocation may have been appended during the write.
        Some(ids.iter().map(answer).collect())
    }

    /// The leases that unapplied entries may remove. Reads the log once per term, because the proposer tracks the
    /// revocations in later entries.
    async fn unapplied_removals(&self, node: &Node, term: u64) -> Option<Arc<HashSet<i64>>> {
        if let Some(removals) = &self.inner.lock().known.removals
            && removals.term == term
        {
            return Some(Arc::clone(&removals.ids));
        }
        let removed_lease = |command: &Command| match command.body.as_ref()? {
            Body::LeaseRevoke(request) => Some(request.id),
            Body::LeaseExpire(request) => Some(request.id),
            _ => None,
        };
        let ids = Arc::new(HashSet::from_iter(node.log.find_unapplied(removed_lease).await?));
        self.inner.lock().known.removals = Some(Removals { term, ids: Arc::clone(&ids) });
        Some(ids)
    }
}
