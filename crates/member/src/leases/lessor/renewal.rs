//! Writes renewals to the log, and decides when their keep-alives may be answered.
//!
//! Usually a keep-alive is answered once its entry has been applied. If the state or the disk is stuck, keep-alives are
//! answered earlier in two cases:
//!
//! - The renewal is **committed**. Every later leader will apply it, and the commit proves that this member was still
//!   the leader. So the keep-alives are answered from the lease table, unless an earlier entry may remove the lease.
//! - The renewal is not committed, but a **majority confirms** this leader. Instead of the full TTL, it reports the time
//!   that the lease would have left after a crash. The cluster clock is paused meanwhile, so the lease does not expire.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_base::limits::LEASE_STAMP_AGE_MAX;
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::command::{Command, LeaseRenew, Proposal};
use quorate_proto::quorate::peer::LeaseRenewRequest;
use quorate_raft::{LeaderTerm, Node, proposal};
use quorate_tasks::clock;

use super::keep_alives::{KeepAliveResults, LeaseTtl};
use super::{Lessor, QueuedKeepAlive, RenewalEntry, TTL_EXPIRING, TTL_NOT_FOUND};

/// How long to wait for a renewal to be applied. After that, its keep-alives are answered as soon as it is committed.
const APPLY_WAIT: Duration = Duration::from_millis(50);

/// The shortest TTL in a response that allows for a successor. With less, clients would give up before their next
/// keep-alive is answered, and sooner than without any response.
const CAUTIOUS_SECONDS_MIN: i64 = 3;

impl Lessor {
    /// Renews the leases of a batch, locally or through the leader. Returns their ids and TTLs, ordered by id. Leases
    /// that do not exist are omitted. Returns `None` if the renewal failed.
    pub(super) async fn renew_batch(
        &self,
        node: &Node,
        mut ids: Vec<i64>,
        may_wait: bool,
    ) -> Option<Vec<LeaseTtl>> {
        ids.sort_unstable();
        ids.dedup();
        let renewed = if self.is_primary() {
            self.renew_with_table(node, ids).await?
        } else if node.is_leader() && node.has_expensive_work() {
            // A new leader gets its table only after the expensive entry, and clients cannot wait that long.
            self.renew_without_table(node, ids).await?
        } else {
            // A follower asks the leader. On a leader that is about to get its table, this fails and is retried.
            let request = LeaseRenewRequest { ids: ids.clone(), may_wait };
            let ttls = node.forward_renewals(request, self.request_timeout).await?;
            if ttls.len() != ids.len() {
                return None;
            }
            let renewed = ids.into_iter().zip(ttls).map(|(id, seconds)| LeaseTtl { id, seconds });
            return Some(renewed.collect());
        };
        let answered = renewed.iter().filter(|ttl| ttl.seconds != TTL_EXPIRING).count();
        self.counts.renewed.fetch_add(answered as u64, Relaxed);
        Some(renewed)
    }

    /// Like [`Lessor::renew_batch`], for the primary lessor. `ids` are sorted.
    async fn renew_with_table(&self, node: &Node, ids: Vec<i64>) -> Option<Vec<LeaseTtl>> {
        debug_assert!(ids.is_sorted(), "the results are searched by id");
        let term = self.inner.lock().term;
        let renew = Body::LeaseRenew(LeaseRenew { ids: ids.clone() });
        let group = self.group(vec![Command::from(renew)]);
        let sequence = group.sequence;
        let proposal = Proposal {
            time_unix_ms: node.clocks.timestamp_ms()?,
            groups: vec![group],
            ..Proposal::default()
        };
        let leader = node.leader_term()?;
        self.inner.lock().renewals.insert(sequence, RenewalEntry::Unapplied);
        let written = self.write_renewals(node, leader, &proposal).await;

        let mut inner = self.inner.lock();
        let entry = inner.renewals.remove(&sequence);
        debug_assert!(entry.is_some(), "only this call removes its entry");
        written?;
        // The usual case: the entry is applied, and its result shows which leases exist.
        if let Some(RenewalEntry::Applied(leases)) = entry {
            let renewed = leases
                .into_iter()
                .map(|lease| LeaseTtl { id: lease.id, seconds: lease.ttl_seconds });
            return Some(renewed.collect());
        }
        // The entry is only committed, so answer from the table. Ignore the table of an earlier term: it lacks the
        // changes made by the leaders in between.
        let is_current = node.leader_term() == Some(LeaderTerm { term, member: self.member_id });
        // Nor use that of a copy, which is empty, and would report every lease as expired.
        let table = inner.table.as_ref().filter(|_| is_current && !inner.known.is_copy)?;
        let answer = |id| match table.ttl_seconds(id) {
            Some(seconds) if !self.lease_changes.is_revoking(id) => LeaseTtl { id, seconds },
            // Do not retry this: on a leader with a slow disk, no retry would be applied in time either.
            None if !table.contains(id) && !self.lease_changes.is_granting(id) => {
                LeaseTtl { id, seconds: TTL_NOT_FOUND }
            }
            // An unapplied entry may grant or remove the lease. Its keep-alives are retried.
            _ => LeaseTtl { id, seconds: TTL_EXPIRING },
        };
        Some(ids.into_iter().map(answer).collect())
    }

    /// Answers and removes the keep-alives of `batch` whose leases have time left without another renewal. Cancel-safe.
    pub(super) async fn answer_from_durable(&self, node: &Node, batch: &mut Vec<QueuedKeepAlive>) {
        let term = self.inner.lock().term;
        let mut successor_lead = Duration::ZERO;
        let mut ttl_min = 1;
        // Unless this member is the only voter, the promise must also hold under a successor.
        if !node.can_read_locally() {
            // A successor's clock does not pause with this one, but resumes at most this long after the last timestamp.
            successor_lead = LEASE_STAMP_AGE_MAX;
            ttl_min = CAUTIOUS_SECONDS_MIN;
            if batch.is_empty() || !self.is_primary() {
                return;
            }
            // A majority must confirm that this member still leads.
            if node.read_index(self.election_timeout).await.is_none() {
                return;
            }
        }
        let inner = self.inner.lock();
        let is_current = node.leader_term() == Some(LeaderTerm { term, member: self.member_id });
        let Some(table) = inner.table.as_ref().filter(|_| is_current) else { return };
        let now_ms = node.clocks.now_ms() + successor_lead.as_millis() as u64;
        let mut answers = KeepAliveResults::new(self.workers.len());
        for keep_alive in std::mem::take(batch) {
            match table.durable_seconds(keep_alive.id, now_ms) {
                Some(ttl) if ttl >= ttl_min && !self.lease_changes.is_revoking(keep_alive.id) => {
                    answers.add(keep_alive, Ok(ttl))
                }
                // Too little can be promised, so the keep-alive continues to wait for its entry.
                _ => batch.push(keep_alive),
            }
        }
        drop(inner);
        answers.deliver(&self.workers);
    }

    /// Writes `proposal`, and waits until its keep-alives may be answered. `None` if the write failed or timed out.
    pub(super) async fn write_renewals(
        &self,
        node: &Node,
        leader: LeaderTerm,
        proposal: &Proposal,
    ) -> Option<()> {
        let deadline = (clock::now() + self.request_timeout).into();
        let payload = proposal::encode(node.level(), proposal);
        let appended = tokio::time::timeout_at(deadline, node.append(leader, payload));
        let entry = appended.await.ok()?.ok()?;
        let (committed, applied) = entry.into_stages();
        // If applying takes long, the commit is enough.
        let unapplied = async {
            tokio::time::sleep(APPLY_WAIT).await;
            committed.await;
        };
        tokio::select! {
            biased;
            applied = applied => applied.ok(),
            () = unapplied => Some(()),
            () = tokio::time::sleep_until(deadline) => None,
        }
    }
}
