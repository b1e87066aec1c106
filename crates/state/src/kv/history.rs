//! The events of past revisions, for watchers that start in the past or have fallen behind.
//!
//! The events are read from the storage without the state's lock. An event's *previous pair* is the key-value pair that
//! the event replaced or deleted. Only the index knows that pair's revision. So the revisions of previous pairs are
//! looked up in a second, short step, and only for watchers that want previous pairs.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::encoded_kvs::put_pair;
use super::event::Event;
use super::prefetch::Prefetcher;
use crate::State;
use crate::compact::pins::Pin;
use crate::error::RequestError;
use crate::mvcc::record::{self, Pair};
use crate::records;
use crate::revision::Revision;
use crate::schema::{self, damaged};
use quorate_storage::{Backend, StorageError};

/// The memory of an event on its way to a client, besides its pairs.
pub(crate) const EVENT_BYTES: usize = 2 * size_of::<Event>();

/// An iterator over the events of a range of revisions.
#[derive(Debug)]
pub struct History {
    next: i64,
    last: i64,
    pin: Pin,
    /// See [`History::limit_memory`].
    memory_bytes_max: usize,
}

/// Limits for one step. A step can exceed the limits, because all events of a revision stay together.
#[derive(Debug, Clone, Copy)]
pub struct HistoryLimits {
    /// Stop after this number of events.
    pub events_max: usize,
    /// Stop after this size of encoded pairs.
    pub bytes_max: usize,
}

impl History {
    /// Creates an iterator over all events from revision `start` to the current revision. The iterator delays the
    /// deletion of this history while it is being read.
    pub fn new(state: &State, start: i64) -> Result<Self, RequestError> {
        if start < state.compact_revision() {
            return Err(RequestError::Compacted);
        }
        let pin = state.pins.pin(state.compact_revision());
        Ok(History { next: start, last: state.revision(), pin, memory_bytes_max: usize::MAX })
    }

    /// Like [`History::new`], but for a reader that has received all events below `start`. Unlike `new`, this function
    /// accepts a compacted revision as long as its physical deletion has not begun.
    pub fn resume(state: &State, start: i64) -> Result<Self, RequestError> {
        let oldest = state.oldest_revision();
        if start < oldest {
            return Err(RequestError::Compacted);
        }
        // Pin the revision before `start`, because the previous pairs of the first events are read at that revision.
        let pin = state.pins.pin((start - 1).clamp(oldest, state.compact_revision()));
        Ok(History { next: start, last: state.revision(), pin, memory_bytes_max: usize::MAX })
    }

    /// Makes a step end before a revision with which its events would take more than `bytes_max` of memory. If that is
    /// its first revision, the step makes no progress.
    pub fn limit_memory(&mut self, bytes_max: usize) {
        self.memory_bytes_max = bytes_max;
    }

    /// Ends a step before revision `main`.
    fn end_before(&mut self, main: i64, events: &mut Vec<Event>) {
        self.next = main;
        events.truncate(events.partition_point(|event| event.revision.main < main));
    }

    /// The last revision of the range.
    pub fn last(&self) -> i64 {
        self.last
    }

    /// The revision with which the next step starts.
    pub fn next(&self) -> i64 {
        self.next
    }

    /// Skips to revision `next`. A caller that has the earlier events in memory uses this instead of
    /// [`History::next_events`].
    pub fn skip_to(&mut self, next: i64) {
        self.next = next;
    }

    /// Returns the next events, or `None` at the end. The list may be empty where history was compacted. The previous
    /// pairs of the events are not filled in; see [`History::find_prev`].
    ///
    /// `backend` is the state's storage; no lock is needed. May block on the storage.
    pub fn next_events(
        &mut self,
        backend: &dyn Backend,
        step: HistoryLimits,
    ) -> Result<Option<Vec<Event>>, StorageError> {
        self.next_wanted(backend, step, &|_| true)
    }

    /// Like [`History::next_events`], but once the limits of `step` are reached, the rest of the revision is filtered
    /// with `is_wanted`. So a huge revision takes memory only if the reader needs its events.
    pub fn next_wanted(
        &mut self,
        backend: &dyn Backend,
        step: HistoryLimits,
        is_wanted: &dyn Fn(&Event) -> bool,
    ) -> Result<Option<Vec<Event>>, StorageError> {
        if self.next > self.last {
            return Ok(None);
        }
        // Every revision has at least one event, so reading `events_max` revisions yields enough events.
        let revisions = i64::try_from(step.events_max).unwrap_or(i64::MAX).max(1);
        let next = self.next.saturating_add(revisions).min(self.last + 1);
        let start = schema::record_key(Revision::first(self.next));
        let end = schema::record_key(Revision::first(next));
        let mut events: Vec<Event> = Vec::new();
        let mut is_malformed = false;
        let mut bytes = 0;
        self.next = next;
        records::scan(backend, &start, &end, &mut |revision, value| {
            let Some(event) = read_event(revision, value) else {
                is_malformed = true;
                return ControlFlow::Break(());
            };
            let main = event.revision.main;
            let is_next = events.last().is_some_and(|last| last.revision.main < main);
            let is_full = events.len() >= step.events_max || bytes >= step.bytes_max;
            if is_next && is_full || bytes + events.len() * EVENT_BYTES > self.memory_bytes_max {
                self.end_before(main, &mut events);
                return ControlFlow::Break(());
            }
            if !is_full || is_wanted(&event) {
                bytes += event.kv.len();
                events.push(event);
            }
            ControlFlow::Continue(())
        })?;
        if is_malformed {
            return Err(damaged("a record is malformed"));
        }
        Ok(Some(events))
    }

    /// Reads the missing previous pairs of `events`, after [`History::find_prev`] has looked up their revisions.
    ///
    /// A previous pair can be much larger than the new pair. So once the events exceed `bytes_max`, the remaining
    /// events are removed from `events`, and the next step returns them again.
    ///
    /// May block on the storage. The state does not have to be locked.
    pub fn read_prev(
        &mut self,
        backend: &dyn Backend,
        events: &mut Vec<Event>,
        bytes_max: usize,
    ) -> Result<(), StorageError> {
        let missing_prev = |event: &Event| event.prev.filter(|_| event.prev_kv.is_none());
        let mut prefetcher = Prefetcher::start(backend, events.iter().filter_map(missing_prev));
        let mut bytes = 0;
        let mut last = None;
        let overhead = events.len() * EVENT_BYTES;
        for at in 0..events.len() {
            let event = &mut events[at];
            let main = event.revision.main;
            let is_full = bytes >= bytes_max && last.is_some_and(|last| last < main);
            if is_full || missing_prev(event).is_some() && bytes + overhead > self.memory_bytes_max
            {
                self.end_before(main, events);
                return Ok(());
            }
            last = Some(main);
            if let Some(prev) = missing_prev(event) {
                prefetcher.advance();
                // As in etcd, a pair that has been compacted in the meantime is omitted.
                event.prev_kv = pair_at(backend, prev)?;
                event.prev = event.prev.filter(|_| event.prev_kv.is_some());
            }
            bytes += event.kv.len() + event.prev_kv.as_ref().map_or(0, Bytes::len);
        }
        Ok(())
    }

    /// Looks up the revisions of the previous pairs of `events`.
    pub fn find_prev<'e>(&self, state: &State, events: impl IntoIterator<Item = &'e mut Event>) {
        for event in events {
            // As in etcd, compacted pairs are omitted.
            let before = event.revision.main - 1;
            let is_readable = before >= self.pin.revision();
            let entry = state.index.get(&event.key).filter(|_| is_readable);
            let version = entry.and_then(|entry| entry.live_at(before));
            event.prev = version.map(|version| version.revision());
        }
    }
}

/// The event of the record at `revision`, without its previous pair; `None` if the record is malformed.
pub(crate) fn read_event(revision: Revision, value: &[u8]) -> Option<Event> {
    let (kind, kv) = record::split(value)?;
    let pair = Pair::decode(kv)?;
    let kv = Bytes::copy_from_slice(kv);
    Some(Event {
        kind,
        key: record::key_of(&kv),
        kv,
        revision,
        create_revision: pair.create_revision,
        version: pair.version,
        prev: None,
        prev_kv: None,
    })
}

/// The encoded pair that was put at `revision`; `None` if it has been compacted. May block on the storage.
fn pair_at(backend: &dyn Backend, revision: Revision) -> Result<Option<Bytes>, StorageError> {
    let record = records::get(backend, revision)?;
    record.map(|record| put_pair(&record, revision)).transpose()
}
