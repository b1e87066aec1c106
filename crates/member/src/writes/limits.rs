//! The limits that the leader writes into each entry. They follow the voters' memory and disk space.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_base::memory::ProcessMemory;
use quorate_proto::quorate::command::Proposal;
use quorate_raft::{Capacity, Node};
use quorate_state::{Api, Cost, Limits, State};

/// The shares shrink only if memory was short in this many samples, which take five seconds. So a brief peak, such as a
/// large script, evicts nothing.
const SAMPLES: usize = 20;

/// An entry may always take this much scratch memory, which is enough for etcd's largest request by default.
const SCRATCH_BYTES_MIN: u64 = 6 << 20;

/// Derives the limits of entries.
#[derive(Default)]
pub(crate) struct Limiter(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    /// This member's recent results of [`ProcessMemory::data_bytes_max`].
    samples: VecDeque<u64>,
    capacity: Capacity,
    /// The last limits, which stay in use while the state is busy.
    limits: Limits,
    data_bytes: u64,
    history_bytes: u64,
    usage: Vec<(Api, u64, u64)>,
}

impl Limiter {
    /// The limiter of a member that starts with `state`.
    pub(crate) fn new(state: &State, memory: &ProcessMemory, time_limit: Duration) -> Limiter {
        let data_bytes = state.data_bytes();
        let capacity = Capacity {
            data_bytes: memory.data_bytes_max(data_bytes),
            memory_bytes: memory.free_bytes().saturating_add(data_bytes),
            ..Capacity::default()
        };
        let mut inner = Inner { capacity, ..Inner::default() };
        inner.limits.steps = quorate_state::steps_in(time_limit);
        inner.update(state);
        Limiter(Mutex::new(inner))
    }

    /// Measures this member, and takes the others' reports into account. Called several times per second.
    pub(crate) fn sample(&self, node: &Node, memory: &ProcessMemory) {
        memory.measure();
        let mut inner = self.0.lock();
        if let Some(state) = node.state.try_read() {
            inner.update(&state);
            inner.usage = state.share_usage(&inner.limits).into();
        }
        let Inner { data_bytes, history_bytes, .. } = *inner;
        // The history has no share, so it reduces the room for data, but to no less than a quarter.
        let with_history = memory.data_bytes_max(data_bytes + history_bytes);
        inner.samples.truncate(SAMPLES - 1);
        inner.samples.push_front(with_history.saturating_sub(history_bytes).max(with_history / 4));
        inner.capacity = node.health.exchange_capacity(Capacity {
            // The best recent sample counts; see `SAMPLES`.
            data_bytes: inner.samples.iter().copied().max().unwrap_or(0),
            memory_bytes: memory.free_bytes().saturating_add(data_bytes),
            // The leader's own disk is checked for each entry, so an outdated sample must not count.
            disk_bytes: if node.is_leader() { u64::MAX } else { node.disk.account.usable_bytes() },
        });
    }

    /// The current limits, with all usable disk space. On a follower, they follow from its own capacity.
    pub(crate) fn current(&self, node: &Node) -> Limits {
        let mut inner = self.0.lock();
        if let Some(state) = node.state.try_read() {
            inner.update(&state);
        }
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
        memory_bytes.saturating_sub(self.0.lock().data_bytes)
    }

    /// For each API, the memory that it uses and its share.
    pub(crate) fn usage(&self) -> Vec<(Api, u64, u64)> {
        self.0.lock().usage.clone()
    }
}

impl Inner {
    /// Derives the limits from the last capacity and the data in `state`.
    fn update(&mut self, state: &State) {
        self.data_bytes = state.data_bytes();
        self.history_bytes = state.history_memory_bytes();
        let Capacity { data_bytes, memory_bytes, .. } = self.capacity;
        self.limits = Limits {
            steps: self.limits.steps,
            scratch_bytes: SCRATCH_BYTES_MIN,
            memory_bytes,
            ..state.shares_of(data_bytes, &self.limits)
        };
        self.limits.scratch_bytes = state.scratch_bytes(&self.limits);
    }
}
