//! Past events for watchers that start in the past or have fallen behind.

use std::sync::Arc;

use parking_lot::Mutex;
use quorate_base::limits;
use quorate_base::memory::ProcessMemory;
use quorate_raft::StateLock;
use quorate_state::{Event, History, HistoryLimits, KeyRange, Replay};
use quorate_storage::StorageError;

use crate::maintenance::compact::Compactor;
use crate::watch::{HistoryRead, HistorySource, Interest, KnownEvents};

/// The memory that any read may take. A larger revision may take a third of the memory that is left, because its
/// response can be a copy of it.
const READ_BYTES: usize = 8 << 20;

const STEP: HistoryLimits = HistoryLimits {
    events_max: limits::WATCH_CHUNK_EVENTS_MAX,
    bytes_max: limits::WATCH_CHUNK_BYTES_MAX,
};

/// Reads past events from this member's state.
pub(crate) struct StateHistory {
    pub(crate) state: Arc<StateLock>,
    pub(crate) compactor: Arc<Compactor>,
    pub(crate) on_fatal: Arc<dyn Fn(&str) + Send + Sync>,
    pub(crate) memory: Arc<ProcessMemory>,
    /// Held during a read above [`READ_BYTES`], so that two of them do not count on the same memory.
    pub(crate) large_read: Mutex<()>,
}

impl HistorySource for StateHistory {
    fn read(
        &self,
        from: i64,
        mut known: Option<KnownEvents>,
        interest: &dyn Fn(&Event) -> Interest,
    ) -> Result<HistoryRead, StorageError> {
        self.within_memory(|bytes_max| self.read_pinned(from, known.take(), interest, bytes_max))
    }

    fn replay(
        &self,
        range: KeyRange<'_>,
        from: i64,
        with_prev: bool,
    ) -> Result<HistoryRead, StorageError> {
        self.within_memory(|bytes_max| self.replay_pinned(range, from, with_prev, bytes_max))
    }
}

impl StateHistory {
    /// Calls `attempt` with the memory that it may take.
    fn within_memory(
        &self,
        mut attempt: impl FnMut(usize) -> Result<HistoryRead, StorageError>,
    ) -> Result<HistoryRead, StorageError> {
        let mut read = attempt(READ_BYTES);
        // A single revision exceeds the usual allowance. Try again with a share of the free memory.
        if let Ok(HistoryRead::TooLarge) = read {
            let _alone = self.large_read.lock();
            self.memory.measure();
            let bytes_max = usize::try_from(self.memory.room_bytes() / 3).unwrap_or(usize::MAX);
            read = attempt(bytes_max.max(READ_BYTES));
        }
        // Wake the compactor, which this read may have delayed.
        self.compactor.wake();
        read.inspect_err(|error| (self.on_fatal)(&error.to_string()))
    }

    fn replay_pinned(
        &self,
        range: KeyRange<'_>,
        from: i64,
        with_prev: bool,
        memory_bytes_max: usize,
    ) -> Result<HistoryRead, StorageError> {
        let mut started: Option<(Replay, i64)> = None;
        let (replay, compact, backend) = loop {
            let state = self.state.read();
            let (mut replay, compact) = match started.take() {
                Some((replay, compact)) if replay.is_valid(&state) => (replay, compact),
                outdated => {
                    let mut replay = Replay::new(&state, range, from, with_prev, STEP);
                    // Otherwise frequent trims could restart a long scan forever.
                    if outdated.is_some() {
                        replay.pin_retained(&state);
                    }
                    (replay, state.compact_revision())
                }
            };
            if replay.step(&state) {
                break (replay, compact, Arc::clone(state.backend()));
            }
            started = Some((replay, compact));
        };
        Ok(HistoryRead::of_replay(replay.finish(&*backend, memory_bytes_max)?, compact))
    }

    fn read_pinned(
        &self,
        from: i64,
        known: Option<KnownEvents>,
        interest: &dyn Fn(&Event) -> Interest,
        memory_bytes_max: usize,
    ) -> Result<HistoryRead, StorageError> {
        let (mut walk, backend, compact) = {
            let state = self.state.read();
            let Ok(walk) = History::resume(&state, from) else {
                let revision = state.compact_revision();
                let oldest = state.oldest_revision();
                return Ok(HistoryRead::Compacted { revision, oldest });
            };
            (walk, Arc::clone(state.backend()), state.compact_revision())
        };
        walk.limit_memory(memory_bytes_max);
        let mut events = match known {
            Some(known) => {
                walk.skip_to(known.next);
                known.events
            }
            None => walk
                .next_wanted(&*backend, STEP, &|it| interest(it) != Interest::None)?
                .unwrap_or_default(),
        };
        let is_wanted = |event: &&mut Event| {
            !event.is_create() && event.prev_kv.is_none() && interest(event) == Interest::WithPrev
        };
        walk.find_prev(&self.state.read(), events.iter_mut().filter(is_wanted));
        walk.read_prev(&*backend, &mut events, STEP.bytes_max)?;
        // Not even the first revision fits.
        if walk.next() == from {
            return Ok(HistoryRead::TooLarge);
        }
        Ok(HistoryRead::Chunk { events, next: walk.next(), compact })
    }
}
