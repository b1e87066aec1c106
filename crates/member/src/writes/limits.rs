//! The limits that the leader writes into each entry. They follow the voters' memory and disk space.
//!
//! Voters report what they measure with each heartbeat. A voter that is away reports nothing, but must be able to apply
//! every entry when it returns. So the limits also stay within the memory that each voter has published in the log.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quorate_base::memory::ProcessMemory;
use quorate_proto::quorate::command::Proposal;
use quorate_raft::{Capacity, Node};
use quorate_state::{Api, Cost, Limits, State};

/// The shares shrink only if memory was short in this many samples, which take five seconds. So a brief peak, such as a
/// large script, evicts nothing.
const SAMPLES: usize = 20;

/// While writes wait for memory, a cache gives way after this many samples, well before they time out.
const URGENT_SAMPLES: usize = 4;

/// An entry may always take this much scratch memory, which is enough for etcd's largest request by default.
const SCRATCH_BYTES_MIN: u64 = 6 << 20;

/// The memory of etcd's history since the last compaction.
#[derive(Debug, Clone, Copy, Default)]
pub struct HistoryUsage {
    /// The memory in use.
    pub bytes: u64,
    /// The size from which ordinary writes are refused.
    pub share_bytes: u64,
}

impl HistoryUsage {
    /// Whether writes are refused, or about to be. The margin is for the share, which moves with the measured memory.
    pub fn is_full(self) -> bool {
        self.bytes > self.share_bytes - self.share_bytes / 32
    }
}

/// Derives the limits of entries.
#[derive(Default)]
pub(crate) struct Limiter(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    /// This member's recent results of [`ProcessMemory::data_bytes_max`].
    samples: VecDeque<u64>,
    /// What the voters that respond have room for.
    capacity: Capacity,
    /// The least memory that a voter has published.
    smallest_voter_bytes: Option<u64>,
    /// The last limits, which stay in use while the state is busy.
    limits: Limits,
    data_bytes: u64,
    evictable_bytes: u64,
    history: HistoryUsage,
    /// The history that has no share, such as what is retained, or compacted but not removed yet.
    unshared_bytes: u64,
    usage: Vec<(Api, u64, u64)>,
}

impl Limiter {
    /// The limiter of a member that starts with `state`.
    pub(crate) fn new(state: &State, memory: &ProcessMemory, time_limit: Duration) -> Limiter {
        let data_bytes = state.data_bytes();
        let history_bytes = state.history_memory_bytes();
        let unshared_bytes = history_bytes.saturating_sub(state.uncompacted_bytes());
        let capacity = Capacity {
            data_bytes: for_shares(
                memory.data_bytes_max(data_bytes + history_bytes),
                unshared_bytes,
            ),
            memory_bytes: memory.free_bytes().saturating_add(data_bytes),
            ..Capacity::default()
        };
        let mut inner = Inner { capacity, ..Inner::default() };
        inner.limits.steps = quorate_state::steps_in(time_limit);
        inner.update(state);
        Limiter(Mutex::new(inner))
    }

    /// Measures this member, and takes the others' reports into account. Called several times per second.
    pub(crate) fn sample(&self, node: &Node, memory: &ProcessMemory, has_waiting_writes: bool) {
        memory.measure();
        let mut inner = self.0.lock();
        if let Some(state) = node.state.try_read() {
            inner.smallest_voter_bytes = smallest_voter_bytes(node, &state);
            inner.update(&state);
            inner.usage = state.share_usage(&inner.limits).into();
        }
        let Inner { data_bytes, history, unshared_bytes, .. } = *inner;
        let room_bytes = memory.data_bytes_max(data_bytes + history.bytes + unshared_bytes);
        let is_urgent = has_waiting_writes && inner.evictable_bytes > 0;
        let samples = if is_urgent { URGENT_SAMPLES } else { SAMPLES };
        inner.samples.truncate(samples - 1);
        inner.samples.push_front(for_shares(room_bytes, unshared_bytes));
        inner.capacity = node.health.exchange_capacity(Capacity {
            // The best recent sample counts; see `SAMPLES`.
            data_bytes: inner.samples.iter().copied().max().unwrap_or(0),
            memory_bytes: memory.free_bytes().saturating_add(data_bytes),
            // The leader's own disk is checked for each entry, so an outdated sample must not count.
            disk_bytes: if node.is_leader() { u64::MAX } else { node.disk.account.usable_bytes() },
        });
        if !node.is_leader() {
            // Follow the leader, so that all members report the same shares, and a new leader starts with them.
            let voters = node.health.voters_capacity();
            inner.capacity.data_bytes = inner.capacity.data_bytes.min(voters.data_bytes);
            // The leader may have allowed more history, so a new leader starts from what is used.
            inner.limits.etcd_with_history_bytes = 0;
        }
    }

    /// The memory of etcd's history, and its share.
    pub(crate) fn history(&self, node: &Node) -> HistoryUsage {
        self.updated(node).history
    }

    /// Like [`Limiter::history`], as of the last update.
    pub(crate) fn sampled_history(&self) -> HistoryUsage {
        self.0.lock().history
    }

    /// Locks the limits, and updates them unless the state is busy.
    fn updated(&self, node: &Node) -> MutexGuard<'_, Inner> {
        let mut inner = self.0.lock();
        if let Some(state) = node.state.try_read() {
            // A member can become the leader before its first sample.
            if inner.samples.is_empty() {
                inner.smallest_voter_bytes = smallest_voter_bytes(node, &state);
            }
            inner.update(&state);
        }
        inner
    }

    /// The current limits, with all usable disk space.
    pub(crate) fn current(&self, node: &Node) -> Limits {
        let inner = self.updated(node);
        let disk_bytes = inner.capacity.disk_bytes.min(node.disk.account.usable_bytes());
        Limits { disk_bytes, ..inner.limits }
    }

    /// The limits for `proposal`, whose commands have `bytes`. It shares the disk space with the entries in flight.
    pub(crate) fn for_entry(
        &self,
        node: &Node,
        proposal: &Proposal,
        bytes: usize,
        is_expensive: bool,
    ) -> Limits {
        let limits = self.current(node);
        // The entries that are in the log but not applied will need disk space first.
        let ahead = node.log.last_index().unwrap_or(0).saturating_sub(node.applied_index());
        let commands = proposal.groups.iter().map(|group| group.commands.len()).sum();
        let reserved_bytes = Cost::contained_disk_bytes(commands, bytes);
        let room =
            node.disk.account.entry_room(limits.disk_bytes, ahead, is_expensive, reserved_bytes);
        Limits {
            scratch_bytes: SCRATCH_BYTES_MIN,
            disk_bytes: room.bytes,
            disk_reserve_bytes: room.reserve_bytes,
            ..limits
        }
    }

    /// The free memory of the voter that has the least.
    pub(crate) fn voters_free_bytes(&self, node: &Node) -> u64 {
        let memory_bytes = node.health.voters_capacity().memory_bytes;
        let inner = self.0.lock();
        memory_bytes.min(inner.published_capacity().memory_bytes).saturating_sub(inner.data_bytes)
    }

    /// See [`State::evictable_bytes`].
    pub(crate) fn evictable_bytes(&self) -> u64 {
        self.0.lock().evictable_bytes
    }

    /// For each API, the memory that it uses and its share.
    pub(crate) fn usage(&self) -> Vec<(Api, u64, u64)> {
        self.0.lock().usage.clone()
    }
}

impl Inner {
    /// The most that the smallest voter could report.
    fn published_capacity(&self) -> Capacity {
        let Some(limit) = self.smallest_voter_bytes else { return Capacity::default() };
        let memory = ProcessMemory::idle(limit);
        Capacity {
            data_bytes: for_shares(memory.data_bytes_max(0), self.unshared_bytes),
            memory_bytes: memory
                .free_bytes()
                .saturating_sub(self.history.bytes + self.unshared_bytes),
            ..Capacity::default()
        }
    }

    /// Derives the limits from the last capacity and the data in `state`.
    fn update(&mut self, state: &State) {
        self.data_bytes = state.data_bytes();
        self.evictable_bytes = state.evictable_bytes();
        self.history.bytes = state.uncompacted_bytes();
        self.unshared_bytes = state.history_memory_bytes().saturating_sub(self.history.bytes);
        let Capacity { data_bytes, memory_bytes, .. } = self.capacity;
        let published = self.published_capacity();
        self.limits = Limits {
            steps: self.limits.steps,
            scratch_bytes: SCRATCH_BYTES_MIN,
            memory_bytes: memory_bytes.min(published.memory_bytes),
            ..state.shares_of(data_bytes.min(published.data_bytes), &self.limits)
        };
        self.limits.scratch_bytes = state.scratch_bytes(&self.limits);
        self.history.share_bytes = state.history_share_bytes(&self.limits).unwrap_or(0);
    }
}

/// What the history without a share leaves of `room_bytes`, but no less than a quarter.
fn for_shares(room_bytes: u64, unshared_bytes: u64) -> u64 {
    room_bytes.saturating_sub(unshared_bytes).max(room_bytes / 4)
}

/// The least memory that a voter has published.
fn smallest_voter_bytes(node: &Node, state: &State) -> Option<u64> {
    let voters = node.members().into_iter().filter(|member| member.is_voter);
    let published = voters.filter_map(|voter| state.members().get(&voter.id));
    published.map(|voter| voter.memory_bytes).filter(|bytes| *bytes > 0).min()
}
