//! The lessor renews leases on keep-alives and expires them. Both happen only on the leader, whose lessor etcd calls
//! the *primary*.
//!
//! The log contains the time of each lease's grant and last renewal. If the last renewal is at most one second old, the
//! leader answers a keep-alive from memory. Otherwise it writes all waiting renewals to the log as one entry, and
//! answers once that entry is applied (`renewal` covers the case where applying is slow). No acknowledged renewal is
//! lost when the leader fails, because the next leader extends every lease by one second.
//!
//! ```text
//!   keep-alive ─► renewed recently? ─────► response           (worker thread)
//!                   └─► queue ─► one entry for many ─► responses       leader
//!                            └─► one request for many ─► responses     follower
//!   clock ─► table: expired? ─► LeaseExpire, a few per entry ─► applied: removed
//! ```
//! [`Lessor::observe`] receives the changes that applied entries make to leases, on every member. Once the expiry of a
//! lease is proposed, the lease is not renewed any more. Its keep-alives wait until it is removed.
//!
//! | file | contents |
//! |---|---|
//! | `batches` | taking keep-alives from the queue, and answering them |
//! | `expiry` | who expires a lease, and by which clock |
//! | `interim` | renewals by a new leader that is still applying an expensive entry |
//! | `keep_alives` | queued keep-alives, and their results |
//! | `known` | which leases exist, on every member |
//! | `observe` | following the changes that applied entries make to leases |
//! | `renewal` | writing renewals to the log, and when they may be answered |
//! | `renewers` | who has renewed which lease, for permission checks while the state is busy |
//! | `sharing` | how long a keep-alive may wait for others |
//! | `table` | when each lease expires |
//!
//! **Invariants:** a leader answers from memory and expires leases only after it has applied an entry with its own
//! timestamp in the current term, see [`quorate_raft::ClusterClock`]. Its proposals are never forwarded. Renewals and
//! expiries do not wait in the queue of client writes. A lease does not expire while its keep-alive is waiting.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_base::limits::{self, LEASE_STAMP_INTERVAL};
use quorate_proto::quorate::command::{Command, Group, Proposal};
use quorate_raft::{Leadership, Node, WriteError, proposal};
use quorate_state::{Applied, LeaseInfo, Response};
use quorate_tasks::{self as tasks, clock};
use tokio::sync::{Notify, oneshot};

use crate::Error;
use crate::time_slice::Connection;
use crate::worker::{Renewal, Worker};
use crate::writes::propose::LeaseChanges;

mod batches;
mod expiry;
mod interim;
mod keep_alives;
mod known;
mod observe;
mod renewal;
mod renewers;
mod sharing;
mod table;

use keep_alives::QueuedKeepAlive;
use known::{KnownLeases, own_leases};
use renewers::Renewers;
use sharing::{LEADER_WAIT, Sharing, has_time, until_tick};
use table::{KeepAliveOutcome, LeaseTable};

/// With this many renewals, an entry is written immediately.
const LEASE_RENEW_FULL: usize = 64;

/// The maximum number of queued keep-alives. Further keep-alives are refused with `too many requests`.
const LEASE_RENEWALS_WAITING_MAX: usize = 200_000;

/// The number of leases that are looked up under one lock, so that keep-alives and the raft thread wait only briefly.
const SORTED_PER_LOCK: usize = 1000;

/// A special TTL, which means that the lease is about to be removed, or is not known to exist. A member that has
/// forwarded a keep-alive and receives this TTL retries the keep-alive.
const TTL_EXPIRING: i64 = -1;

/// As in etcd, the TTL of a lease that does not exist.
const TTL_NOT_FOUND: i64 = 0;

/// The epoch that marks the lessor's groups of commands. Proposers ignore these groups: their epoch is never 0.
const EPOCH: u64 = 0;

/// An accepted keep-alive.
pub enum KeepAlive {
    /// Renewed; this is the TTL in seconds.
    Renewed(i64),
    /// The result will follow.
    Pending(oneshot::Receiver<Renewal>),
}

/// Who has sent keep-alives.
#[derive(Clone, Copy)]
pub(crate) enum Origin {
    /// A client on this worker thread.
    Worker(usize),
    /// A follower, which says whether they may wait for those of the others.
    Follower { may_wait: bool },
}

/// Lease counters since the member started.
#[derive(Debug, Default)]
pub struct LeaseCounts {
    /// Leases granted, as applied on this member.
    pub granted: AtomicU64,
    /// Leases revoked or expired, as applied on this member.
    pub revoked: AtomicU64,
    /// Keep-alives that this member answered as the leader.
    pub renewed: AtomicU64,
    /// Leases that this member expired as the leader.
    pub expired: AtomicU64,
}

/// The lessor of one member.
pub(crate) struct Lessor {
    member_id: u64,
    request_timeout: Duration,
    election_timeout: Duration,
    /// Weak, because the node refers to the lessor.
    node: OnceLock<Weak<Node>>,
    lease_changes: Arc<LeaseChanges>,
    renewers: Renewers,
    inner: Mutex<Inner>,
    /// Notified when keep-alives may have to be renewed sooner than planned.
    keep_alives_queued: Notify,
    /// Notified when the next lease to check for expiry may have changed.
    expiry_changed: Notify,
    workers: Vec<Arc<Worker>>,
    counts: LeaseCounts,
}

#[derive(Default)]
struct Inner {
    /// Only exists on the leader.
    table: Option<LeaseTable>,
    /// The term in which the table was created.
    term: u64,
    waiting: Vec<QueuedKeepAlive>,
    /// When the first of `waiting` is due; `None` if there are none.
    due_at: Option<Instant>,
    batches_in_flight: usize,
    sharing: Sharing,
    deferred: Deferred,
    last_sequence: u64,
    /// The entries of renewals in flight, by sequence number.
    renewals: BTreeMap<u64, RenewalEntry>,
    known: KnownLeases,
}

/// How far an entry of renewals has come on this member.
enum RenewalEntry {
    Unapplied,
    /// It has renewed these leases. Its other leases do not exist.
    Applied(Vec<LeaseInfo>),
}

/// Keep-alives that are put on hold because their leases are expiring.
#[derive(Default)]
struct Deferred {
    keep_alives: Vec<QueuedKeepAlive>,
    /// When to try them again.
    retry_at: Option<Instant>,
}

impl Inner {
    /// Answers a keep-alive that needs no log entry. Returns its TTL, or `None` if it has to be queued.
    fn renew_now(&mut self, id: i64, worker: Option<usize>, now_ms: u64) -> Option<i64> {
        match self.table.as_mut()?.keep_alive(id, now_ms) {
            KeepAliveOutcome::Renewed(ttl_seconds) => Some(ttl_seconds),
            // Another member waits for the removal itself, so that the rest of its request is not held up.
            KeepAliveOutcome::Expired if worker.is_none() => Some(TTL_EXPIRING),
            KeepAliveOutcome::Expired | KeepAliveOutcome::NeedsEntry => None,
        }
    }

    /// Queues a keep-alive, or refuses it if the queue is full.
    fn enqueue(&mut self, keep_alive: QueuedKeepAlive) {
        if self.waiting.len() + self.deferred.keep_alives.len() < LEASE_RENEWALS_WAITING_MAX {
            self.queue([keep_alive]);
        } else {
            // The receiver is gone if the client has disconnected.
            keep_alive.sender.send(Err(Error::TooManyRequests)).ok();
        }
    }

    /// Adds to `waiting`, whatever its length.
    fn queue(&mut self, keep_alives: impl IntoIterator<Item = QueuedKeepAlive>) {
        for keep_alive in keep_alives {
            self.due_at =
                Some(self.due_at.map_or(keep_alive.due_at, |at| at.min(keep_alive.due_at)));
            self.waiting.push(keep_alive);
        }
    }

    /// Whether the keep-alives for `ids`, which the running task's connection has sent, may wait for others.
    fn may_wait(&mut self, ids: &[i64], now: Instant, now_ms: u64) -> bool {
        let first = ids.first().and_then(|id| self.known.leases.get(id));
        let ttl = Duration::from_secs(first.map_or(0, |lease| lease.ttl_seconds.unsigned_abs()));
        let is_periodic = Connection::current()
            .is_some_and(|connection| connection.keep_alives.lock().arrive(now, ttl));
        let has_time = |id| self.known.leases.get(id).is_some_and(|it| has_time(it, now_ms));
        let is_busy = !self.waiting.is_empty() || self.batches_in_flight > 0;
        is_periodic && ids.iter().all(has_time) && self.sharing.are_others_arriving(is_busy, now)
    }

    /// Retries these keep-alives after a delay, because their leases are about to be removed.
    fn defer(&mut self, mut keep_alives: Vec<QueuedKeepAlive>, now: Instant) {
        if !keep_alives.is_empty() {
            self.deferred.keep_alives.append(&mut keep_alives);
            self.deferred.retry_at.get_or_insert(now + limits::LEASE_ENDING_POLL);
        }
    }

    /// Queues the deferred keep-alives again when their time has come.
    fn requeue_deferred(&mut self, now: Instant) {
        debug_assert!(
            self.deferred.keep_alives.is_empty() || self.deferred.retry_at.is_some(),
            "deferred keep-alives have a time for their retry"
        );
        if self.deferred.retry_at.is_some_and(|until| until <= now) {
            let deferred = std::mem::take(&mut self.deferred.keep_alives);
            self.queue(deferred);
            self.deferred.retry_at = None;
        }
    }
}

impl Lessor {
    pub(crate) fn new(
        member_id: u64,
        request_timeout: Duration,
        election_timeout: Duration,
        lease_changes: Arc<LeaseChanges>,
        workers: Vec<Arc<Worker>>,
    ) -> Arc<Lessor> {
        Arc::new(Lessor {
            member_id,
            request_timeout,
            election_timeout,
            node: OnceLock::new(),
            lease_changes,
            renewers: Renewers::default(),
            inner: Mutex::default(),
            keep_alives_queued: Notify::new(),
            expiry_changed: Notify::new(),
            workers,
            counts: LeaseCounts::default(),
        })
    }

    /// Starts the lessor's tasks on the current (raft) runtime.
    pub(crate) fn start(self: &Arc<Self>, node: &Arc<Node>) {
        self.node.get_or_init(|| Arc::downgrade(node));
        self.load_known_leases();
        tasks::spawn("lessor-leads", Arc::clone(self).follow_leadership(Arc::clone(node)));
        tasks::spawn("lessor-renews", Arc::clone(self).renew_queued(Arc::clone(node)));
        tasks::spawn("lessor-expires", Arc::clone(self).expire_leases(Arc::clone(node)));
    }

    pub(crate) fn counts(&self) -> &LeaseCounts {
        &self.counts
    }

    pub(crate) fn renewers(&self) -> &Renewers {
        &self.renewers
    }

    /// Forgets what was learned from applied entries, because a snapshot does not show which leases were removed.
    pub(crate) fn state_replaced(&self) {
        self.renewers.clear();
        self.inner.lock().known = KnownLeases::default();
    }

    /// Accepts keep-alives. `None` if the cluster is a copy.
    pub(crate) fn keep_alive(
        &self,
        ids: &[i64],
        origin: Origin,
        node: &Node,
    ) -> Option<Vec<KeepAlive>> {
        let now = clock::now();
        let deadline = now + self.request_timeout;
        node.clocks.cluster().update_suspended(clock::suspended(), now);
        let mut inner = self.inner.lock();
        if inner.known.is_copy {
            return None;
        }
        let waiting_before = inner.waiting.len();
        let due_before = inner.due_at;
        let now_ms = node.clocks.now_ms();
        let leader_wait = if inner.table.is_some() { LEADER_WAIT } else { Duration::ZERO };
        let (worker, may_wait, wait) = match origin {
            Origin::Worker(id) => {
                (Some(id), inner.may_wait(ids, now, now_ms), until_tick(now_ms) + leader_wait)
            }
            Origin::Follower { may_wait } => (None, may_wait, leader_wait),
        };
        let due_at = if may_wait { now + wait } else { now };
        // Check that the cluster clock is confirmed only after reading `now_ms`. If the clock was set back before that
        // read, the check then fails.
        let clock = node.clocks.cluster();
        let is_current = !clock.is_paused(now) && clock.is_confirmed(inner.term);
        let renew_now = |inner: &mut Inner, id| {
            // A follower may already have told a client that a lease with a revocation in flight is gone.
            let is_certain = is_current && !self.lease_changes.is_revoking(id);
            let renewed = if is_certain { inner.renew_now(id, worker, now_ms) } else { None };
            if renewed.is_none() {
                // The lease must not expire while its keep-alive is waiting.
                inner.table.as_mut()?.extend_unless_expired(id, now_ms);
            }
            renewed
        };
        let taken = ids.iter().map(|&id| match renew_now(&mut inner, id) {
            Some(ttl_seconds) => KeepAlive::Renewed(ttl_seconds),
            None => {
                let (sender, receiver) = oneshot::channel();
                inner.enqueue(QueuedKeepAlive { id, deadline, due_at, may_wait, worker, sender });
                KeepAlive::Pending(receiver)
            }
        });
        let taken: Vec<KeepAlive> = taken.collect();
        let waiting = inner.waiting.len();
        let is_due_sooner = inner.due_at != due_before;
        drop(inner);
        // Waking the raft thread is much of a keep-alive's cost, so do it only if its plan has to change.
        if is_due_sooner || (waiting_before < LEASE_RENEW_FULL && waiting >= LEASE_RENEW_FULL) {
            self.keep_alives_queued.notify_one();
        }
        let answered =
            taken.iter().filter(|keep_alive| matches!(keep_alive, KeepAlive::Renewed(1..))).count();
        self.counts.renewed.fetch_add(answered as u64, Ordering::Relaxed);
        Some(taken)
    }

    /// Remaining lifetime of an existing lease in milliseconds; `None` if this member is not the leader.
    pub(crate) fn remaining_ms(&self, id: i64, now_ms: u64) -> Option<u64> {
        self.inner.lock().table.as_ref()?.remaining_ms(id, now_ms)
    }

    /// On the leader, sorts `ids` by the expiry times of their leases. Followers leave the order unchanged, because
    /// they do not know about keep-alives that were answered from memory.
    pub(crate) fn sort_by_expiry(&self, ids: Vec<i64>) -> Vec<i64> {
        let mut ordered = Vec::with_capacity(ids.len());
        for chunk in ids.chunks(SORTED_PER_LOCK) {
            let Some(table) = &self.inner.lock().table else { return ids };
            ordered.extend(chunk.iter().map(|id| (table.expiry_order(*id), *id)));
        }
        ordered.sort_by_key(|(order, _)| *order);
        ordered.into_iter().map(|(_, id)| id).collect()
    }

    /// Whether this member is the primary lessor.
    pub(crate) fn is_primary(&self) -> bool {
        self.inner.lock().table.is_some()
    }

    /// Maintains a lease table for as long as this member is the leader and its cluster clock is confirmed.
    async fn follow_leadership(self: Arc<Self>, node: Arc<Node>) {
        let mut leadership = node.watch_leadership();
        let mut applied = node.watch_applied();
        let mut table_term = None;
        loop {
            let now = *leadership.borrow_and_update();
            let leader_term = now.is_leader.then_some(now.term);
            if table_term != leader_term {
                // A table is valid for one term, because another leader may have extended leases since.
                table_term = None;
                self.demote();
            }
            if table_term.is_none() && leader_term.is_some() && self.promote(&node, now).await {
                table_term = leader_term;
            }
            // A leader without a table waits for its clock to be confirmed.
            let is_waiting = table_term != leader_term;
            let may_stamp = node.clocks.timestamp_ms().is_some();
            let is_running = tokio::select! {
                biased;
                changed = leadership.changed() => changed.is_ok(),
                // An entry with its own timestamp confirms the clock.
                () = self.write_timestamp(&node), if is_waiting && may_stamp => true,
                // It may not create a timestamp before it has applied the entries of earlier terms.
                changed = applied.changed(), if is_waiting && !may_stamp => changed.is_ok(),
                () = self.write_timestamps(&node), if table_term.is_some() => true,
            };
            if !is_running {
                return;
            }
        }
    }

    /// Writes an entry with this leader's timestamp. Sleeps briefly if the write fails, or if the clock is paused,
    /// because such a timestamp would not confirm the clock.
    async fn write_timestamp(&self, node: &Node) {
        if node.clocks.cluster().is_paused(clock::now())
            || self.propose(node, Vec::new()).await.is_err()
        {
            tokio::time::sleep(limits::LEASE_ENDING_POLL).await;
        }
    }

    /// Writes a timestamp periodically if there are no other entries. The next leader's clock starts at the last
    /// timestamp in the log, so a failover extends every lease by the age of that timestamp.
    async fn write_timestamps(&self, node: &Node) {
        loop {
            tokio::time::sleep(LEASE_STAMP_INTERVAL).await;
            let confirmed_at = node.clocks.cluster().confirmed_at();
            let age = confirmed_at.map(|at| clock::now().saturating_duration_since(at));
            let is_old = age.is_none_or(|age| age >= LEASE_STAMP_INTERVAL);
            let has_leases =
                self.inner.lock().table.as_ref().is_some_and(|table| !table.is_empty());
            if is_old && has_leases {
                self.write_timestamp(node).await;
            }
        }
    }

    /// Creates the lease table of a new leader. Returns false until the leader has applied an entry that it timestamped
    /// in this term.
    async fn promote(&self, node: &Node, leadership: Leadership) -> bool {
        // This runs on the raft thread, which also starts applying entries. So no entry is applied between reading the
        // state and setting the table.
        let table = {
            let state = node.state.read_async().await;
            if !node.clocks.cluster().is_confirmed(leadership.term) {
                return false;
            }
            self.inner.lock().known.is_copy = state.is_copy();
            LeaseTable::new(own_leases(&state))
        };
        self.set_table(leadership.term, Some(table));
        true
    }

    /// Drops the table when this member no longer leads.
    fn demote(&self) {
        self.set_table(0, None);
    }

    fn set_table(&self, term: u64, table: Option<LeaseTable>) {
        let before = {
            let mut inner = self.inner.lock();
            inner.term = term;
            std::mem::replace(&mut inner.table, table)
        };
        // Free the old table outside the lock, because it may be large.
        drop(before);
        self.expiry_changed.notify_one();
        self.keep_alives_queued.notify_one();
    }

    /// Writes an entry with the lessor's commands to the local log. The entry is never forwarded to another member.
    async fn write(&self, node: &Node, commands: Vec<Command>) -> Result<(), WriteError> {
        self.propose(node, vec![self.group(commands)]).await
    }

    /// Wraps `commands` in a group with the lessor's next sequence number.
    fn group(&self, commands: Vec<Command>) -> Group {
        let mut inner = self.inner.lock();
        inner.last_sequence += 1;
        Group { origin: self.member_id, epoch: EPOCH, sequence: inner.last_sequence, commands }
    }

    /// Writes `groups` with this leader's timestamp. Fails if this member does not lead.
    async fn propose(&self, node: &Node, groups: Vec<Group>) -> Result<(), WriteError> {
        let time_unix_ms = node.clocks.timestamp_ms().ok_or(WriteError::NotAppended)?;
        let leader = node.leader_term().ok_or(WriteError::NotAppended)?;
        let proposal = Proposal {
            time_unix_ms,
            groups,
            time_of_day_ms: node.clocks.time_of_day_ms(),
            limits: None,
        };
        let written = node.write(leader, proposal::encode(node.level(), &proposal));
        let written = tokio::time::timeout(self.request_timeout, written).await;
        written.unwrap_or(Err(WriteError::Unknown))
    }
}

/// Whether an applied command changed leases.
pub(crate) fn changes_leases(applied: &Applied) -> bool {
    matches!(
        applied.outcome,
        Ok(Response::LeaseGrant(_)
            | Response::LeaseRevoke(_)
            | Response::LeaseRenew(_)
            | Response::LeaseExpire(_)
            | Response::CopyOpened(_))
    )
}
