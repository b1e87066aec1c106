//! The events of a range up to the compact revision, from its retained history.
//!
//! ```text
//! Replay::new, Replay::step   find the first events in the index, and the gaps     read lock, each time
//! Replay::finish              read their pairs from the storage                    no lock
//! ```
//! The running time depends on the keys in the range, so a range without events costs no read from the storage.
//!
//! A compaction removes versions with a lease, and those that a rule no longer keeps. But every removed version has a
//! successor that is left: the key's value at the compact revision, or one of the [tombstones](super::tombstones). So
//! a watch misses an event only if a later version in its range lacks its predecessor. That is a *gap*.
//! Where the [summary](super::summary) has replaced the tombstones, its marks show the gaps.
//!
//! **Invariant:** only versions that survive the compaction count, whether or not this member has deleted the others.

use std::convert::Infallible;
use std::sync::Arc;

use quorate_storage::{Backend, StorageError};

use super::Retention;
use crate::compact::pins::Pin;
use crate::kv::encoded_kvs::put_pair;
use crate::kv::event::Event;
use crate::kv::history::{EVENT_BYTES, HistoryLimits, read_event};
use crate::kv::key_scan::KeyScan;
use crate::level::V0_9;
use crate::mvcc::entry::Entry;
use crate::revision::Revision;
use crate::schema::damaged;
use crate::{KeyRange, State, records};

/// A read of the first retained events of a range.
#[derive(Debug)]
pub struct Replay {
    scan: KeyScan,
    finder: EventFinder,
    /// Holds back later compactions, and with `is_retained_pinned` also later changes of the rules.
    pin: Pin,
    is_retained_pinned: bool,
}

/// The result of a [`Replay`].
#[derive(Debug, PartialEq, Eq)]
pub enum Replayed {
    /// All events of the range before revision `next`. The later ones up to the compact revision are retained, too.
    Events {
        /// The events, in revision order.
        events: Vec<Event>,
        /// The revision at which the next read starts.
        next: i64,
    },
    /// An event or a previous pair may be missing, for any start before revision `oldest`.
    Incomplete {
        /// Above the start of the replay. A replay from here can still find a gap.
        oldest: i64,
    },
    /// The events of the first revision take more memory than they may.
    TooLarge,
}

/// Collects the first events from a revision on, and the newest gap.
#[derive(Debug)]
struct EventFinder {
    from: i64,
    compact_revision: i64,
    with_prev: bool,
    /// Whether a deletion under a watch rule is a gap even while its tombstone is left.
    hides_names: bool,
    limits: HistoryLimits,
    retention: Arc<Retention>,
    /// All events before `next`, among the keys that were visited.
    found: Vec<Found>,
    next: i64,
    /// `found` is shortened when it has reached this length.
    found_max: usize,
    /// No watch can start before this revision.
    oldest: i64,
}

/// An event in the index.
#[derive(Debug, Clone, Copy)]
struct Found {
    revision: Revision,
    /// Whether the version that it has replaced may be gone.
    is_gap: bool,
    /// The revision of the previous pair, if that is wanted.
    prev: Option<Revision>,
    /// The size of its pairs.
    bytes: usize,
}

impl EventFinder {
    /// Adds the events of `entry`. Returns the number of versions that were examined.
    fn add(&mut self, entry: &Entry) -> usize {
        let main = self.compact_revision;
        let kept = self.retention.kept(entry.key(), main);
        let mut examined = 0;
        for (at, version) in entry.versions_from(self.from).take_while(|(_, it)| it.main <= main) {
            examined += 1;
            if !entry.is_kept(at, main, kept) {
                continue;
            }
            if !version.is_live() && version.main < main && self.hides_name(entry) {
                self.oldest = self.oldest.max(version.main + 1);
                continue;
            }
            // A write that creates its key can only follow a tombstone.
            let is_create = version.version == 1;
            let is_gap = if is_create {
                version.main <= self.retention.unrecorded_before(entry.key())
            } else {
                !entry.keeps_predecessor(at, main, kept.oldest)
            };
            let wants_prev = self.with_prev && !is_create;
            if is_gap {
                // The missing version matters to a watch that starts here only as a previous pair.
                self.oldest = self.oldest.max(version.main + i64::from(wants_prev));
            }
            if version.main >= self.next {
                continue;
            }
            let prev = entry.live_at(version.main - 1).filter(|_| wants_prev);
            self.found.push(Found {
                revision: version.revision(),
                is_gap,
                prev: prev.map(|prev| prev.revision()),
                bytes: version.len as usize + prev.map_or(0, |prev| prev.len as usize),
            });
            if self.found.len() >= self.found_max {
                self.keep_first_revisions();
            }
        }
        examined
    }

    fn hides_name(&self, entry: &Entry) -> bool {
        self.hides_names && self.retention.hides_name(entry.key())
    }

    /// Sorts the events, and drops the revisions that begin beyond the limits.
    fn keep_first_revisions(&mut self) {
        self.found.sort_unstable_by_key(|it| it.revision);
        let mut count = 0;
        let mut bytes = 0;
        for events in self.found.chunk_by(|one, other| one.revision.main == other.revision.main) {
            if count >= self.limits.events_max || bytes >= self.limits.bytes_max {
                self.next = events[0].revision.main;
                break;
            }
            count += events.len();
            bytes += events.iter().map(|it| it.bytes).sum::<usize>();
        }
        self.found.truncate(count);
        self.found_max = self.found_max.max(2 * count);
    }

    /// Whether a gap in the first revision may hide an event of that same revision: a Txn can change a key twice. It
    /// cannot if all earlier changes of the revision were found. `found` must be sorted.
    fn may_lack_event_at_start(&self) -> bool {
        let first = self.found.iter().take_while(|it| it.revision.main == self.from);
        (0..).zip(first).any(|(position, it)| it.is_gap && it.revision.sub != position)
    }
}

impl Replay {
    /// Starts to read the events of `range` from revision `from` on, which must not be above the compact revision.
    /// `with_prev` asks for their previous pairs.
    pub fn new(
        state: &State,
        range: KeyRange<'_>,
        from: i64,
        with_prev: bool,
        limits: HistoryLimits,
    ) -> Replay {
        let compact_revision = state.compact_revision();
        debug_assert!(from <= compact_revision, "later events are read by `History`");
        let finder = EventFinder {
            from,
            compact_revision,
            with_prev,
            hides_names: state.level() >= V0_9,
            limits,
            retention: Arc::clone(&state.retention),
            found: Vec::new(),
            next: compact_revision + 1,
            found_max: 2 * limits.events_max,
            oldest: state.oldest_watch_start(range),
        };
        let pin = state.pin(compact_revision);
        Replay { scan: KeyScan::of(range), finder, pin, is_retained_pinned: false }
    }

    /// Whether the replay can continue on `state`. False once a snapshot has replaced the state, or the history that it
    /// has found may have been deleted.
    pub fn is_valid(&self, state: &State) -> bool {
        let is_kept =
            self.is_retained_pinned || Arc::ptr_eq(&self.finder.retention, &state.retention);
        is_kept && self.pin.belongs_to(&state.pins)
    }

    /// Keeps the replay valid if the rules change. That pauses all deletion of compacted history, so a scan does
    /// without it: clients that retry a canceled watch would pause it for good.
    pub fn pin_retained(&mut self, state: &State) {
        debug_assert!(self.is_valid(state), "the history is still there");
        if !std::mem::replace(&mut self.is_retained_pinned, true) {
            self.pin = state.pin_with_retained(self.finder.compact_revision);
        }
    }

    /// Scans more keys. Returns whether the replay can be finished.
    pub fn step(&mut self, state: &State) -> bool {
        let finder = &mut self.finder;
        if finder.oldest > finder.from {
            return true;
        }
        let Ok(()) = self.scan.step(&state.index, |it| Ok::<_, Infallible>(1 + finder.add(it)));
        if self.scan.is_done() && !finder.found.is_empty() && finder.oldest <= finder.from {
            // The pairs are read without the lock.
            self.pin_retained(state);
        }
        self.scan.is_done()
    }

    /// Reads the events that fit into `memory_bytes_max`. `backend` is the state's storage; no lock is needed.
    pub fn finish(
        self,
        backend: &dyn Backend,
        memory_bytes_max: usize,
    ) -> Result<Replayed, StorageError> {
        let Replay { mut finder, pin: _pin, .. } = self;
        finder.keep_first_revisions();
        let oldest = finder.oldest.max(finder.from + i64::from(finder.may_lack_event_at_start()));
        if oldest > finder.from {
            return Ok(Replayed::Incomplete { oldest });
        }
        let EventFinder { from, mut found, mut next, .. } = finder;
        let mut bytes = 0;
        let first_beyond = found.iter().find(|it| {
            bytes += it.bytes + EVENT_BYTES;
            bytes > memory_bytes_max
        });
        if let Some(beyond) = first_beyond {
            next = beyond.revision.main;
            found.retain(|it| it.revision.main < next);
        }
        if next == from {
            return Ok(Replayed::TooLarge);
        }
        let events = found.iter().map(|it| read_found(backend, it)).collect::<Result<_, _>>()?;
        Ok(Replayed::Events { events, next })
    }
}

fn read_found(backend: &dyn Backend, found: &Found) -> Result<Event, StorageError> {
    let event = read_event(found.revision, &records::read(backend, found.revision)?);
    let event = event.ok_or_else(|| damaged("a record is malformed"))?;
    let prev_kv = found.prev.map(|prev| put_pair(&records::read(backend, prev)?, prev));
    Ok(Event { prev: found.prev, prev_kv: prev_kv.transpose()?, ..event })
}

impl State {
    /// Whether the retained history of `range` may have all events from revision `from` on. Only a [`Replay`] can tell.
    pub fn may_replay(&self, range: KeyRange<'_>, from: i64) -> bool {
        self.oldest_watch_start(range) <= from
    }

    /// The revision from which every removed version of `range` has left a gap; `i64::MAX` without a rule.
    fn oldest_watch_start(&self, range: KeyRange<'_>) -> i64 {
        // A single key has had no deletion since its creation, so it needs no tombstones.
        let created = match range {
            KeyRange::Key(key) => self.index.get(key),
            KeyRange::Span { .. } => None,
        };
        let created = created.and_then(|entry| entry.live_at(self.compact_revision()));
        self.retention.oldest_watch_start(range, created.map(|it| it.create_revision))
    }
}

#[cfg(test)]
impl Replay {
    /// Plants a bug: the replay overlooks the gaps that it has found in `range`.
    pub(super) fn overlook_gaps(&mut self, state: &State, range: KeyRange<'_>) {
        self.finder.oldest = state.oldest_watch_start(range);
    }
}
