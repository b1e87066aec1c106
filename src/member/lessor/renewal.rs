//! Writes renewals to the log, and decides when their keep-alives may be answered.
//!
//! Usually a keep-alive is answered once its entry has been applied. If the state or the disk is stuck, keep-alives are
//! answered earlier in two cases:
//!
//! - The renewal is **committed**. Every later leader will apply it, and the commit proves that this member was still
//!   the leader. So the keep-alives are answered from the lease table, unless an earlier entry may remove the lease.
//! - This is the **only member** of the cluster, so it cannot be deposed. While its disk is stuck, it answers without
//!   waiting for the commit. Instead of the full TTL, it reports the time that the lease would have left after a crash.
//!   The cluster clock is paused meanwhile, so the lease does not expire.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::{Lessor, QueuedKeepAlive, TTL_EXPIRING};
use crate::clock;
use crate::pb::quorate::command::command::Body;
use crate::pb::quorate::command::{Command, LeaseRenew, Proposal};
use crate::raft::{LeaderTerm, Node};

/// How long to wait for a renewal to be applied. After that, its keep-alives are answered as soon as it is committed.
const APPLY_WAIT: Duration = Duration::from_millis(50);

/// The minimum time that a single-member cluster waits for its disk before it answers keep-alives whose renewal is not
/// committed.
const DISK_WAIT_MIN: Duration = Duration::from_millis(500);

/// The progress of an entry of renewals.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    Appended,
    Committed,
    Applied,
}

impl Lessor {
    /// Renews the leases of a batch, locally or through the leader. Returns their ids and TTLs, ordered by id. Leases
    /// that do not exist are omitted. Returns `None` if the renewal failed.
    pub(super) async fn renew_batch(
        &self,
        node: &Node,
        batch: &[QueuedKeepAlive],
    ) -> Option<Vec<(i64, i64)>> {
        let mut ids: Vec<i64> = batch.iter().map(|keep_alive| keep_alive.id).collect();
        ids.sort_unstable();
        ids.dedup();
        let renewed = if self.is_primary() {
            self.renew_with_table(node, ids).await?
        } else if node.is_leader() && node.replica().has_expensive_work() {
            self.renew_without_table(node, ids).await?
        } else {
            let ttls = node.forward_renewals(ids.clone(), self.request_timeout).await?;
            return (ttls.len() == ids.len()).then(|| ids.into_iter().zip(ttls).collect());
        };
        let answered = renewed.iter().filter(|(_, ttl)| *ttl != TTL_EXPIRING).count();
        self.counts.renewed.fetch_add(answered as u64, Relaxed);
        Some(renewed)
    }

    async fn renew_with_table(&self, node: &Node, ids: Vec<i64>) -> Option<Vec<(i64, i64)>> {
        let term = self.inner.lock().term;
        let renew = Body::LeaseRenew(LeaseRenew { ids: ids.clone() });
        let group = self.group(vec![Command::from(renew)]);
        let sequence = group.sequence;
        let proposal =
            Proposal { time_unix_ms: node.timestamp_ms()?, groups: vec![group], time_of_day_ms: 0 };
        let stage = self.write_renewals(node, node.leader_term()?, &proposal).await?;

        let mut inner = self.inner.lock();
        let renewed: Vec<(i64, i64)> = if inner.last_renewal.sequence == sequence {
            let leases = std::mem::take(&mut inner.last_renewal.leases);
            leases.into_iter().map(|lease| (lease.id, lease.ttl_seconds)).collect()
        } else {
            // Ignore the table of an earlier term: it lacks the changes made by the leaders in between.
            let table = inner.table.as_ref().filter(|_| term == node.leadership().term)?;
            let now_ms = node.clock_ms();
            let ttl_of = |id| match stage {
                _ if self.revocations.contains(id) => None,
                Stage::Appended => table.durable_seconds(id, now_ms).filter(|ttl| *ttl > 0),
                Stage::Committed | Stage::Applied => table.ttl_seconds(id),
            };
            ids.into_iter().map(|id| (id, ttl_of(id).unwrap_or(TTL_EXPIRING))).collect()
        };
        Some(renewed)
    }

    /// Writes `proposal`, and waits until its keep-alives may be answered. `None` if the write failed or timed out.
    pub(super) async fn write_renewals(
        &self,
        node: &Node,
        leader: LeaderTerm,
        proposal: &Proposal,
    ) -> Option<Stage> {
        let deadline = (clock::now() + self.request_timeout).into();
        let appended = tokio::time::timeout_at(deadline, node.append(leader, proposal));
        let entry = appended.await.ok()?.ok()?;
        let (committed, applied) = entry.into_stages();
        let disk_wait = (self.election_timeout / 2).max(DISK_WAIT_MIN);
        let unapplied = async {
            tokio::time::sleep(APPLY_WAIT).await;
            let mut committed = std::pin::pin!(committed);
            while tokio::time::timeout(disk_wait, &mut committed).await.is_err() {
                if node.can_read_locally() {
                    return Stage::Appended;
                }
            }
            Stage::Committed
        };
        tokio::select! {
            biased;
            applied = applied => applied.ok().map(|()| Stage::Applied),
            stage = unapplied => Some(stage),
            () = tokio::time::sleep_until(deadline) => None,
        }
    }
}
