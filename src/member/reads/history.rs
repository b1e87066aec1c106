//! Past events for watchers that start in the past or have fallen behind.

use std::sync::Arc;

use crate::limits;
use crate::member::maintenance::compact::Compactor;
use crate::raft::Replica;
use crate::state::{Event, History, HistoryLimits};
use crate::storage::StorageError;
use crate::watch::{HistoryRead, HistorySource, KnownEvents};

/// Reads past events from this member's state.
pub(crate) struct StateHistory {
    pub(crate) replica: Arc<Replica>,
    pub(crate) compactor: Arc<Compactor>,
    pub(crate) on_fatal: Arc<dyn Fn(&str) + Send + Sync>,
}

impl HistorySource for StateHistory {
    fn read(
        &self,
        from: i64,
        known: Option<KnownEvents>,
        needs_prev_kv: &dyn Fn(&[u8]) -> bool,
    ) -> Result<HistoryRead, StorageError> {
        let read = self.read_pinned(from, known, needs_prev_kv);
        // Wake the compactor, which this read may have delayed.
        self.compactor.wake();
        read.inspect_err(|error| (self.on_fatal)(&error.to_string()))
    }
}

impl StateHistory {
    fn read_pinned(
        &self,
        from: i64,
        known: Option<KnownEvents>,
        needs_prev_kv: &dyn Fn(&[u8]) -> bool,
    ) -> Result<HistoryRead, StorageError> {
        let (mut walk, backend, compact) = {
            let state = self.replica.state.read();
            let Ok(walk) = History::resume(&state, from) else {
                let revision = state.compact_revision();
                let oldest = state.oldest_revision();
                return Ok(HistoryRead::Compacted { revision, oldest });
            };
            (walk, Arc::clone(state.backend()), state.compact_revision())
        };
        let step = HistoryLimits {
            events_max: limits::WATCH_CHUNK_EVENTS_MAX,
            bytes_max: limits::WATCH_CHUNK_BYTES_MAX,
        };
        let mut events = match known {
            Some(known) => {
                walk.skip_to(known.next);
                known.events
            }
            None => walk.next_events(&*backend, step)?.unwrap_or_default(),
        };
        let is_wanted = |event: &&mut Event| {
            !event.is_create() && event.prev_kv.is_none() && needs_prev_kv(&event.key)
        };
        walk.find_prev(&self.replica.state.read(), events.iter_mut().filter(is_wanted));
        walk.read_prev(&*backend, &mut events, step.bytes_max)?;
        Ok(HistoryRead::Chunk { events, next: walk.next(), compact })
    }
}
