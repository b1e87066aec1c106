//! Tracks the memory of each consumer (client connection). Decides which connections are admitted, which responses
//! wait, and which consumers are evicted.
//!
//! The limit is a third of the member's memory by default. It shrinks to two thirds of what the data leaves, but not
//! below 16 MiB. These rules follow from it, here and in `account`:
//!
//! - Large responses wait once they take half of the limit, or of the free memory. A snapshot, a copy for a backup or a
//!   hash waits like a response of 8 MiB, or for a large store of up to a ninth of the limit.
//! - A response above a third of the limit counts as a third, so only one is built at a time. One that needs more than
//!   8 MiB and three fifths of the unused memory is refused.
//! - While responses wait, a consumer is evicted if, for two seconds in a row, it reads less than 1 MiB and less than a
//!   sixteenth of its unsent responses per second.
//! - A connection is refused once idle connections take two thirds of the limit, unless those of its API take less than
//!   an eighth.
//! - Redis, ZooKeeper, DynamoDB and the metrics port each get half of the descriptors, and together five eighths. One
//!   that has less than an eighth is admitted regardless.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use quorate_tasks::clock;
use tokio::sync::{Notify, oneshot};

use super::process::ProcessMemory;
use crate::metrics::ClientMemory;

/// The minimum limit. A lower one would leave no room for ordinary requests.
pub(super) const LIMIT_MIN: usize = 16 << 20;

/// A response of this size is never refused, so that a full member can still be read and backed up.
pub(super) const GUARANTEED_BYTES: usize = 8 << 20;

/// The process is measured again once its clients have taken this much more memory.
const UNMEASURED_BYTES_MAX: usize = 1 << 20;

/// A consumer that uses less than this is never evicted because of its size.
const SPARED_BYTES_MAX: usize = 16 * 1024;

/// The interval of [`Ledger::check_readers`].
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// While responses wait for memory, a consumer is evicted once it has been slow for this many checks in a row.
const SLOW_CHECKS_MAX: u32 = 2;

/// A consumer is not slow if it reads at least this many bytes between two checks. A sixteenth of its unread responses
/// is enough, too.
const READ_BYTES_MIN: usize = 1024 * 1024;

/// A consumer with more than [`READ_BYTES_MIN`] of unread responses is evicted once it has read nothing for this many
/// checks.
const SILENT_CHECKS_MAX: u32 = 60;

/// Evictions and refusals are logged at most this often, because clients reconnect at once.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The API of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientKind {
    /// The etcd API and the pages on its ports.
    Etcd,
    /// The Redis API.
    Redis,
    /// The ZooKeeper API and its admin server.
    ZooKeeper,
    /// The DynamoDB API.
    DynamoDb,
    /// The port for metrics and health checks.
    Metrics,
}

impl ClientKind {
    /// The memory of an idle connection, with its session.
    pub(super) fn connection_bytes(self) -> usize {
        match self {
            ClientKind::Redis | ClientKind::ZooKeeper => 8 * 1024,
            ClientKind::Etcd | ClientKind::DynamoDb | ClientKind::Metrics => 16 * 1024,
        }
    }
}

/// State that a consumer and the ledger share without the lock.
#[derive(Debug, Default)]
pub(super) struct Signals {
    pub(super) is_evicted: AtomicBool,
    pub(super) evicted: Notify,
    /// The bytes that the client has read since the last check.
    pub(super) sent: AtomicUsize,
}

/// A consumer.
#[derive(Debug)]
struct Entry {
    kind: ClientKind,
    from: SocketAddr,
    signals: Arc<Signals>,
    /// Held memory, excluding the fixed amount that the connection takes even when idle.
    held: usize,
    /// Reserved memory, including reservations that are not granted yet.
    reserved: usize,
    /// The part of `reserved` that belongs to complete responses, which the client has not read yet.
    unsent: usize,
    /// The number of consecutive checks in which the client read its responses too slowly (`slow_checks`) or read
    /// nothing (`silent_checks`).
    slow_checks: u32,
    silent_checks: u32,
}

impl Entry {
    fn is_evicted(&self) -> bool {
        self.signals.is_evicted.load(Relaxed)
    }
}

/// The state of a response that needs a reservation.
#[derive(Debug, Clone, Copy)]
pub(super) enum Stage {
    /// The response is not built yet. It waits if reservations would exceed half of the limit, or of the free memory.
    Building,
    /// The response is complete, and may be larger than expected. To make room for it, total reservations may grow to
    /// three quarters of the limit.
    Complete,
}

/// The sort key of a waiting reservation: first the consumer's total reserved bytes including this reservation, then a
/// serial number. So the smallest consumer goes first.
pub(super) type Turn = (usize, u64);

#[derive(Debug)]
struct Waiter {
    bytes: usize,
    granted: oneshot::Sender<()>,
}

/// The totals of an account, and its consumers.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// The configured limit; see [`Ledger::current_limit`].
    limit: usize,
    process: Arc<ProcessMemory>,
    /// The lowest use since the ledger last measured the process.
    used_min: usize,
    /// The number of file descriptors for the connections of all APIs.
    descriptors: usize,
    entries: BTreeMap<u64, Entry>,
    last_number: u64,
    /// The number of connections, indexed by [`ClientKind`].
    connections: [usize; 5],
    /// The part of `held` that these connections take while they are idle.
    connection_bytes: usize,
    held: usize,
    /// The part of `held` that evicted consumers are about to free.
    evicted: usize,
    reserved: usize,
    waiters: BTreeMap<Turn, Waiter>,
    warned_at: Option<Instant>,
    metrics: Arc<ClientMemory>,
}

impl Ledger {
    pub(super) fn new(
        limit: usize,
        process: Arc<ProcessMemory>,
        descriptors: usize,
        metrics: Arc<ClientMemory>,
    ) -> Ledger {
        metrics.bytes_max.store(limit, Relaxed);
        Ledger { limit, process, descriptors, metrics, ..Ledger::default() }
    }

    /// Adds a consumer and returns its id, unless its API has too many connections.
    pub(super) fn admit(
        &mut self,
        kind: ClientKind,
        from: SocketAddr,
        signals: Arc<Signals>,
    ) -> Option<u64> {
        if !self.has_room_for(kind) {
            self.metrics.refused.fetch_add(1, Relaxed);
            if self.may_warn() {
                tracing::warn!(
                    api = ?kind,
                    connections = self.connections[kind as usize],
                    "connections are refused: their API has used up its share; raise ulimit -n or \
                     --quorate-client-memory-bytes"
                );
            }
            return None;
        }
        Some(self.add(kind, from, signals))
    }

    /// Adds a consumer and returns its id.
    pub(super) fn add(&mut self, kind: ClientKind, from: SocketAddr, signals: Arc<Signals>) -> u64 {
        self.last_number += 1;
        let held = 0;
        let reserved = 0;
        let unsent = 0;
        let slow_checks = 0;
        let silent_checks = 0;
        let entry =
            Entry { kind, from, signals, held, reserved, unsent, slow_checks, silent_checks };
        self.entries.insert(self.last_number, entry);
        self.connections[kind as usize] += 1;
        self.connection_bytes += kind.connection_bytes();
        self.held += kind.connection_bytes();
        self.settle();
        self.last_number
    }

    /// Whether another connection of `kind` is admitted.
    /// - Each API is guaranteed an eighth of the memory and an eighth of the file descriptors for its connections, so
    ///   that no API can lock out another.
    /// - Beyond that guarantee, all connections share two thirds of the memory.
    /// - The APIs other than etcd together get five eighths of the descriptors. Each of these APIs gets at most half of
    ///   all descriptors.
    fn has_room_for(&self, kind: ClientKind) -> bool {
        let own = self.connections[kind as usize];
        let all: usize = self.connections.iter().sum();
        let has_memory = own * kind.connection_bytes() < self.limit / 8
            || self.connection_bytes < self.limit / 3 * 2;
        let others = all - self.connections[ClientKind::Etcd as usize];
        let has_descriptor = kind == ClientKind::Etcd
            || own < self.descriptors / 8
            || own < self.descriptors / 2 && others < self.descriptors / 8 * 5;
        has_memory && has_descriptor
    }

    /// Removes a consumer whose charges have all been dropped.
    pub(super) fn remove(&mut self, id: u64) {
        self.set_held(id, 0);
        let Some(entry) = self.entries.remove(&id) else { return };
        self.connections[entry.kind as usize] -= 1;
        self.connection_bytes -= entry.kind.connection_bytes();
        self.held -= entry.kind.connection_bytes();
        self.settle();
    }

    fn entry(&mut self, id: u64) -> &mut Entry {
        self.entries.get_mut(&id).expect("a consumer has an entry until it is dropped")
    }

    /// Records what a consumer holds. Above the limit, the largest consumers are evicted.
    pub(super) fn set_held(&mut self, id: u64, bytes: usize) {
        let entry = self.entry(id);
        let before = std::mem::replace(&mut entry.held, bytes);
        if entry.is_evicted() {
            self.evicted = self.evicted - before + bytes;
        }
        self.held = self.held - before + bytes;
        if bytes > before && self.used() - self.evicted > self.current_limit() {
            self.evict_largest();
        }
        self.settle();
    }

    /// Whether a consumer may hold `more` additional bytes for a request that can be refused. Exceeding the limit is
    /// allowed only if two conditions hold: a larger consumer can be evicted to make room, and all previously evicted
    /// consumers have freed their memory.
    pub(super) fn may_hold(&mut self, id: u64, more: usize) -> bool {
        if self.used() + more <= self.current_limit() {
            return true;
        }
        let own = self.entry(id).held + more;
        self.evicted == 0 && self.entries.values().any(|entry| entry.held > own)
    }

    /// The limit, which shrinks once the data has filled the process: clients get two thirds of what is left.
    fn current_limit(&self) -> usize {
        let bytes = (self.process.free_bytes() as usize).saturating_mul(2).max(LIMIT_MIN);
        bytes.saturating_add(self.connection_bytes).min(self.limit)
    }

    fn used(&self) -> usize {
        self.held + self.reserved
    }

    /// Evicts the largest consumers. Frees a little more than necessary so that this runs less often, because finding
    /// the largest consumers takes linear time.
    fn evict_largest(&mut self) {
        let mut used = self.used();
        let limit = self.current_limit();
        let mut candidates = Vec::new();
        for (id, entry) in &self.entries {
            match entry.held + entry.unsent {
                bytes if entry.is_evicted() => used = used.saturating_sub(bytes),
                bytes if bytes >= SPARED_BYTES_MAX => candidates.push((Reverse(bytes), *id)),
                _ => {}
            }
        }
        candidates.sort_unstable();
        for (Reverse(bytes), id) in candidates {
            // Evict large consumers until the usage is a margin below the limit. Evict small consumers only until it is
            // within the limit.
            let margin = if bytes > 4 * SPARED_BYTES_MAX { limit / 64 } else { 0 };
            if used <= limit - margin {
                return;
            }
            self.evict(id, "it takes the most memory");
            used = used.saturating_sub(bytes);
        }
    }

    fn evict(&mut self, id: u64, reason: &str) {
        let Entry { kind, from, held, unsent, ref signals, .. } = *self.entry(id);
        signals.is_evicted.store(true, Relaxed);
        signals.evicted.notify_waiters();
        self.evicted += held;
        self.metrics.evicted.fetch_add(1, Relaxed);
        if self.may_warn() {
            tracing::warn!(
                api = ?kind,
                %from,
                bytes = held + unsent,
                "closed the connection of a client because {reason}; see --quorate-client-memory-bytes"
            );
        }
    }

    fn may_warn(&mut self) -> bool {
        let now = clock::now();
        let is_due = self.warned_at.is_none_or(|at| now - at >= WARNING_INTERVAL);
        if is_due {
            self.warned_at = Some(now);
        }
        is_due
    }

    /// Whether `more` bytes can be added to a reservation of `own` bytes. If there is no other reservation, the bytes
    /// are always granted. Without that exception the response could wait forever, because held memory may never be
    /// freed.
    fn fits(&self, own: usize, more: usize, stage: Stage) -> bool {
        let room = (self.process.free_bytes() as usize / 2).max(GUARANTEED_BYTES / 2 * 3);
        let share = match stage {
            Stage::Building => room.min(self.limit / 2),
            Stage::Complete => self.limit / 4 * 3,
        };
        self.reserved == own
            || self.reserved + more <= share && self.used() + more <= self.current_limit()
    }

    /// Changes a reservation of a consumer. Returns false if it would grow and does not fit.
    pub(super) fn resize(&mut self, id: u64, before: usize, after: usize, stage: Stage) -> bool {
        if after > before && !self.fits(before, after - before, stage) {
            return false;
        }
        let entry = self.entry(id);
        entry.reserved = entry.reserved - before + after;
        self.reserved = self.reserved - before + after;
        self.settle();
        true
    }

    /// Changes the part of a consumer's reservation that its client has not read yet.
    pub(super) fn set_unsent(&mut self, id: u64, before: usize, after: usize) {
        let entry = self.entry(id);
        entry.unsent = entry.unsent - before + after;
    }

    /// Queues a reservation. The caller must end the wait with [`Ledger::dequeue`].
    pub(super) fn enqueue(&mut self, id: u64, bytes: usize, granted: oneshot::Sender<()>) -> Turn {
        self.last_number += 1;
        let entry = self.entry(id);
        entry.reserved += bytes;
        let turn = (entry.reserved, self.last_number);
        self.waiters.insert(turn, Waiter { bytes, granted });
        self.metrics.waits.fetch_add(1, Relaxed);
        self.settle();
        turn
    }

    /// Ends a wait. Returns whether the reservation was granted.
    pub(super) fn dequeue(&mut self, id: u64, turn: Turn) -> bool {
        let Some(waiter) = self.waiters.remove(&turn) else { return true };
        self.entry(id).reserved -= waiter.bytes;
        self.settle();
        false
    }

    /// Grants the waiting reservations that fit, and updates the metrics.
    fn settle(&mut self) {
        self.used_min = self.used_min.min(self.used());
        if self.used() - self.used_min > UNMEASURED_BYTES_MAX {
            self.used_min = self.used();
            self.process.measure();
        }
        while self
            .waiters
            .first_key_value()
            .is_some_and(|(_, next)| self.fits(0, next.bytes, Stage::Building))
            && let Some((_, waiter)) = self.waiters.pop_first()
        {
            self.reserved += waiter.bytes;
            // This fails if the waiter is being dropped. The waiter then learns from `dequeue` that it must release the
            // reservation.
            waiter.granted.send(()).ok();
        }
        self.metrics.bytes.store(self.used(), Relaxed);
    }

    /// Evicts consumers that do not read their responses. A consumer that reads nothing is evicted after
    /// [`SILENT_CHECKS_MAX`] checks. If other responses are waiting for memory, slow consumers are evicted after
    /// [`SLOW_CHECKS_MAX`] checks, largest first.
    pub(super) fn check_readers(&mut self) {
        if self.reserved == 0 {
            return;
        }
        // The process may have freed memory.
        self.settle();
        let mut slow = Vec::new();
        for (id, entry) in self.entries.iter_mut().filter(|(_, entry)| !entry.is_evicted()) {
            let sent = entry.signals.sent.swap(0, Relaxed);
            let is_slow = sent < READ_BYTES_MIN.min(entry.unsent / 16);
            entry.slow_checks = if is_slow { entry.slow_checks + 1 } else { 0 };
            let is_silent = sent == 0 && entry.unsent > READ_BYTES_MIN;
            entry.silent_checks = if is_silent { entry.silent_checks + 1 } else { 0 };
            if entry.slow_checks >= SLOW_CHECKS_MAX {
                slow.push((Reverse(entry.unsent), *id, entry.silent_checks >= SILENT_CHECKS_MAX));
            }
        }
        slow.sort_unstable();
        let mut wanted: usize = self.waiters.values().map(|waiter| waiter.bytes).sum();
        for (Reverse(unsent), id, has_timed_out) in slow {
            if wanted > 0 || has_timed_out {
                self.evict(id, "it does not read its responses");
                wanted = wanted.saturating_sub(unsent);
            }
        }
    }
}
