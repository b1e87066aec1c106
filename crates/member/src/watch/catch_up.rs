//! Lets unsynced watchers, which are behind the live events, catch up. Past events come from the window (the in-memory
//! buffer of recent events), or are read from the storage on a blocking thread. If the window has the events but lacks
//! some of their previous pairs, only these pairs are read.
//!
//! Each hub (the watchers of one worker thread) has one loop that serves all its unsynced watchers. Each step handles a
//! bounded group of watchers and a bounded chunk of events. A stream whose queue is full is skipped until its client
//! has read part of the queue.

use std::sync::Arc;

use quorate_base::limits;
use quorate_state::{Event, KeyRange, Replayed};
use quorate_storage::StorageError;
use quorate_tasks as tasks;
use tokio::sync::mpsc;

use super::event::{Batch, SharedEvent};
use super::feed::Recent;
use super::group::{Keys, WatcherGroup};
use super::hub::{Hub, Inner, Registry};
use super::request::WatchOptions;
use super::watcher::{Source, WatcherRef};

/// The maximum number of watchers that catch up together.
pub(super) const WATCH_CHUNK_WATCHERS_MAX: usize = 512;

/// Up to this many watchers, comparing their keys one by one is faster than building an index.
const LINEAR_SEARCH_MAX: usize = 8;

/// Reads past events.
pub trait HistorySource: Send + Sync + 'static {
    /// Reads about [`limits::WATCH_CHUNK_EVENTS_MAX`] events from revision `from` on. `interest` says which events
    /// need their previous pair, and which may be left out of a large revision.
    ///
    /// If `known` is given, returns these events instead, and reads only their missing previous pairs.
    ///
    /// Must be called where blocking is allowed.
    ///
    /// # Errors
    /// The storage failed, and the member cannot continue.
    fn read(
        &self,
        from: i64,
        known: Option<KnownEvents>,
        interest: &dyn Fn(&Event) -> Interest,
    ) -> Result<HistoryRead, StorageError>;

    /// Like [`HistorySource::read`], but reads only the events of `range`, from the retained history. `from` must not
    /// be above the compact revision, at which the events end.
    ///
    /// # Errors
    /// The storage failed, and the member cannot continue.
    fn replay(
        &self,
        range: KeyRange<'_>,
        from: i64,
        with_prev: bool,
    ) -> Result<HistoryRead, StorageError>;
}

/// What a group of watchers needs of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Interest {
    /// Nothing.
    None,
    /// The event without its previous pair.
    Event,
    /// The event and its previous pair.
    WithPrev,
}

/// Events that a [`HistorySource`] does not have to read, because the window has them.
#[derive(Debug)]
pub struct KnownEvents {
    /// All events from the requested revision on, in revision order. Missing previous pairs are not looked up yet.
    pub events: Vec<Event>,
    /// The first revision after the events.
    pub next: i64,
}

/// The result of reading a [`HistorySource`].
#[derive(Debug)]
pub enum HistoryRead {
    /// All events from the requested revision up to, but not including, `next`.
    Chunk {
        /// The events, in revision order.
        events: Vec<Event>,
        /// The revision where the next read starts.
        next: i64,
        /// The compact revision at the time of the read.
        compact: i64,
    },
    /// The needed events of the requested revision do not fit into memory.
    TooLarge,
    /// The requested revision was compacted.
    Compacted {
        /// The compact revision: the lowest one from which a new watcher can start.
        revision: i64,
        /// No revision below this one can be read. After a compaction, it stays below `revision` until the member
        /// begins to delete the compacted history.
        oldest: i64,
    },
}

impl HistoryRead {
    /// The result of a replay that has started at the compact revision `compact`.
    pub(crate) fn of_replay(replayed: Replayed, compact: i64) -> HistoryRead {
        match replayed {
            Replayed::Events { events, next } => HistoryRead::Chunk { events, next, compact },
            Replayed::Incomplete { oldest } => HistoryRead::Compacted { revision: compact, oldest },
            Replayed::TooLarge => HistoryRead::TooLarge,
        }
    }
}

/// The watcher at whose revision a read from the storage starts.
#[derive(Debug, Clone, Copy)]
pub(super) enum ReadStart {
    /// The one that is furthest behind. It joins the others as it reaches them, and they share the later reads.
    Lowest,
    /// The one that is least behind. It may need only one previous pair, and should not wait for a long replay.
    Highest,
    /// The one at the front of the queue. It would starve if new watchers kept arriving at both ends.
    LongestWaiting,
}

impl ReadStart {
    pub(super) const TURNS: [ReadStart; 3] =
        [ReadStart::Lowest, ReadStart::Highest, ReadStart::LongestWaiting];
}

/// A read for a group of watchers.
#[derive(Debug)]
pub(super) struct ReadPlan {
    from: i64,
    /// The watchers that receive the events.
    watchers: Vec<WatcherRef>,
    /// What they watch. It has one element if all of them watch the same.
    watched: Vec<(Keys, WatchOptions)>,
    /// The events from `from` on, if the window has them.
    recent: Option<Recent>,
}

impl ReadPlan {
    /// Performs the read. May block.
    pub(super) fn read(&self, source: &dyn HistorySource) -> Result<HistoryRead, StorageError> {
        let mut group = WatcherGroup::default();
        (0..).zip(&self.watched).for_each(|(number, (keys, _))| group.insert(keys, number));
        source.read(self.from, self.known_events(), &|event| {
            let mut interest = Interest::None;
            group.visit(&event.key, |number| {
                let (_, options) = self.watched[number as usize];
                if options.passes(event.kind) {
                    interest = interest.max(if options.prev_kv {
                        Interest::WithPrev
                    } else {
                        Interest::Event
                    });
                }
            });
            interest
        })
    }

    fn known_events(&self) -> Option<KnownEvents> {
        let Recent { batches, next } = self.recent.as_ref()?;
        let events = batches.iter().flat_map(|batch| batch.events()).map(SharedEvent::event);
        let events = events.filter(|event| (self.from..*next).contains(&event.revision.main));
        // Clear `prev` where the previous pair is missing, so that the source reads only those that a watcher wants.
        let copy = |event: &Event| Event {
            prev: event.prev.filter(|_| event.prev_kv.is_some()),
            ..event.clone()
        };
        Some(KnownEvents { events: events.map(copy).collect(), next: *next })
    }
}

/// Runs one read at a time on a blocking thread.
struct Reader<T> {
    is_busy: bool,
    sender: mpsc::Sender<T>,
    results: mpsc::Receiver<T>,
}

impl<T: Send + 'static> Reader<T> {
    fn new() -> Self {
        let (sender, results) = mpsc::channel(1);
        Reader { is_busy: false, sender, results }
    }

    fn start(&mut self, read: impl FnOnce() -> T + Send + 'static) {
        self.is_busy = true;
        let sender = self.sender.clone();
        tasks::spawn("watch-read", async move {
            if let Ok(result) = tasks::spawn_blocking(read).await {
                // The receiver exists as long as the hub's loop.
                sender.send(result).await.ok();
            }
        });
    }

    /// Waits for the result of the current read. Cancel-safe.
    async fn result(&mut self) -> T {
        let result = self.results.recv().await.expect("the reader has a sender");
        self.is_busy = false;
        result
    }
}

impl Hub {
    /// Serves unsynced watchers from the window and from `source`. Only returns if the storage fails.
    pub async fn catch_up(self: Arc<Self>, source: Arc<dyn HistorySource>) {
        let mut reader = Reader::new();
        // A replay scans a whole range, so it must not hold up the watchers that are only a little behind.
        let mut replayer = Reader::new();
        let mut turns = ReadStart::TURNS;
        loop {
            while self.with(Inner::catch_up_recent) {
                // Yield, so that the streams can send their queued events before they get more.
                tokio::task::yield_now().await;
            }
            if !reader.is_busy
                && let Some(plan) = self.with(|inner| inner.plan_read(turns[0]))
            {
                turns.rotate_left(1);
                let source = Arc::clone(&source);
                reader.start(move || {
                    let read = plan.read(&*source);
                    (plan, read)
                });
            }
            if !replayer.is_busy
                && let Some(plan) = self.with(Inner::plan_replay)
            {
                let source = Arc::clone(&source);
                replayer.start(move || plan.read(&*source));
            }
            let taken = tokio::select! {
                biased;
                (plan, read) = reader.result() => {
                    read.map(|read| self.with(|inner| inner.take_read(&plan, read)))
                }
                reads = replayer.result() => {
                    reads.map(|reads| self.with(|inner| inner.take_replays(reads)))
                }
                () = self.work.notified() => Ok(()),
            };
            if let Err(error) = taken {
                tracing::error!(%error, "cannot read past events for watchers");
                return;
            }
        }
    }
}

impl Registry {
    /// The lowest next revision of the watchers that may share a step with `front`. Those that are further behind
    /// may once, which usually serves all of them with one read.
    pub(super) fn lowest_companion(&self, front: u32) -> i64 {
        if self.unsynced.is_passed_over(front) { self.watcher(front).next } else { i64::MIN }
    }
}

impl Inner {
    /// Delivers the next chunk of the window to unsynced watchers. Returns true if there may be more to do.
    pub(super) fn catch_up_recent(&mut self) -> bool {
        let first = self.feed.first();
        let registry = &mut self.registry;
        let is_ready = |slot: &u32| {
            let watcher = registry.watcher(*slot);
            let is_here = watcher.next >= first && watcher.source == Source::Window;
            is_here && registry.has_room(*slot) && registry.can_catch_up(*slot)
        };
        let mut ready = registry.unsynced.iter().filter(is_ready).peekable();
        let Some(&front) = ready.peek() else { return false };
        let lowest = registry.lowest_companion(front);
        let companions = ready.filter(|slot| registry.watcher(*slot).next >= lowest);
        let slots = Vec::from_iter(companions.take(WATCH_CHUNK_WATCHERS_MAX));
        let from = slots.iter().map(|slot| registry.watcher(*slot).next).fold(i64::MAX, i64::min);
        registry.unsynced.note_step(front);
        let bytes_max = limits::WATCH_CHUNK_BYTES_MAX;
        let end = registry.next.max(from);
        // The window may have advanced since `first` was read. In that case, the watchers must read from the storage.
        let Some(recent) = self.feed.recent(from, end, bytes_max) else { return true };
        self.distribute(&recent.batches, &slots, recent.next);
        true
    }

    /// Plans a read from the storage for watchers that the window cannot serve.
    ///
    /// The caller rotates through [`ReadStart::TURNS`].
    pub(super) fn plan_read(&mut self, start: ReadStart) -> Option<ReadPlan> {
        let first = self.feed.first();
        let registry = &self.registry;
        let needs = |slot: &u32| {
            let watcher = registry.watcher(*slot);
            let is_gone = match watcher.source {
                Source::Window => watcher.next < first,
                Source::Storage => true,
                Source::Retained => false,
            };
            is_gone && registry.has_room(*slot) && registry.can_catch_up(*slot)
        };
        let slots = || registry.unsynced.iter().filter(needs);
        let mut nexts = slots().map(|slot| registry.watcher(slot).next);
        let from = match start {
            ReadStart::Lowest => nexts.min(),
            ReadStart::Highest => nexts.max(),
            ReadStart::LongestWaiting => nexts.next(),
        }?;
        let recent = self.feed.recent(from, registry.next, limits::WATCH_CHUNK_BYTES_MAX);
        let recent = recent.filter(|recent| recent.next > from);
        let mut plan = ReadPlan { from, watchers: Vec::new(), watched: Vec::new(), recent };
        let reach = from.saturating_add(limits::WATCH_CHUNK_EVENTS_MAX as i64);
        let at_start = || slots().filter(|slot| registry.watcher(*slot).next == from);
        let later =
            slots().filter(|slot| (from + 1..reach).contains(&registry.watcher(*slot).next));
        let count = WATCH_CHUNK_WATCHERS_MAX >> registry.watcher(at_start().next()?).splits;
        for slot in at_start().chain(later).take(count) {
            let watcher = registry.watcher(slot);
            plan.watchers.push(watcher.at(slot));
            plan.watched.push((watcher.keys.clone(), watcher.options));
        }
        plan.watched.dedup();
        Some(plan)
    }

    pub(super) fn take_read(&mut self, plan: &ReadPlan, read: HistoryRead) {
        let registry = &mut self.registry;
        let slots = registry.still_unsynced(&plan.watchers);
        match read {
            HistoryRead::TooLarge => {
                for slot in slots {
                    let watcher = registry.watcher_mut(slot);
                    if plan.watched.len() > 1 {
                        // Read again in smaller groups, so that only the watchers that need too much are canceled.
                        watcher.splits =
                            (WATCH_CHUNK_WATCHERS_MAX / plan.watchers.len()).ilog2() as u8 + 1;
                    } else if watcher.next == plan.from {
                        registry.cancel_compacted(slot, plan.from + 1, true);
                    }
                }
            }
            HistoryRead::Compacted { oldest, .. } => {
                let first = self.feed.first();
                let is_behind = |slot: &u32| registry.watcher(*slot).next < oldest;
                let (recent, lost): (Vec<u32>, Vec<u32>) = slots
                    .into_iter()
                    .filter(is_behind)
                    .partition(|slot| registry.watcher(*slot).next >= first);
                lost.into_iter()
                    .for_each(|slot| registry.watcher_mut(slot).source = Source::Retained);
                self.deliver_without_prev(&recent, oldest);
            }
            HistoryRead::Chunk { events, next, compact } => {
                assert!(next > plan.from, "a chunk must advance its watchers");
                // New watchers that start below the compact revision need the retained history. They have come here only
                // because this member had not yet applied the compaction when they were created.
                let (late, slots): (Vec<u32>, Vec<u32>) = slots
                    .into_iter()
                    .partition(|slot| registry.watcher(*slot).starts_below(compact));
                late.into_iter()
                    .for_each(|slot| registry.watcher_mut(slot).source = Source::Retained);
                for slot in &slots {
                    let watcher = registry.watcher_mut(*slot);
                    watcher.source = Source::Window;
                    watcher.splits = 0;
                }
                self.distribute_read(&[Batch::new(events)], &slots, next, compact);
            }
        }
        self.registry.send_progress();
    }

    /// Delivers events below `oldest` from the window, because the storage no longer has them. As in etcd, previous
    /// pairs that were compacted are omitted.
    fn deliver_without_prev(&mut self, slots: &[u32], oldest: i64) {
        let nexts = slots.iter().map(|slot| self.registry.watcher(*slot).next);
        let Some(from) = nexts.min() else { return };
        let end = self.registry.next.min(oldest).max(from);
        // If the window has dropped these events in the meantime, the next read finds that out.
        if let Some(recent) = self.feed.recent(from, end, limits::WATCH_CHUNK_BYTES_MAX) {
            self.distribute_read(&recent.batches, slots, recent.next, oldest);
        }
    }

    /// Delivers the events of `batches` to the watchers in `slots`. The batches must contain all events from the lowest
    /// `next` of these watchers up to, but not including, `end`.
    fn distribute(&mut self, batches: &[Arc<Batch>], slots: &[u32], end: i64) {
        for (slot, events) in self.find(batches, slots, end) {
            let watcher = self.registry.watcher(slot);
            if events.iter().any(|event| watcher.passes(event) && watcher.lacks_prev(event)) {
                self.registry.watcher_mut(slot).source = Source::Storage;
            } else {
                self.advance(slot, events, end);
            }
        }
        self.registry.send_progress();
    }

    /// Like [`Inner::distribute`], but also delivers events that lack a previous pair. For use when the storage cannot
    /// supply the missing pairs either. The events up to revision `compact` may have lost theirs to a compaction.
    pub(super) fn distribute_read(
        &mut self,
        batches: &[Arc<Batch>],
        slots: &[u32],
        end: i64,
        compact: i64,
    ) {
        for (slot, events) in self.find(batches, slots, end) {
            let watcher = self.registry.watcher_mut(slot);
            if events.iter().any(|it| watcher.has_lost_prev(it, compact)) {
                watcher.source = Source::Retained;
            } else {
                self.advance(slot, events, end);
            }
        }
    }

    /// Passes `events` to one watcher and advances it to `end`. Does nothing if `events` is not empty and the queue of
    /// the watcher's stream is full.
    fn advance(&mut self, slot: u32, events: Vec<SharedEvent>, end: i64) {
        let registry = &mut self.registry;
        if registry.watcher(slot).next >= end {
            return registry.sync_if_caught_up(slot);
        }
        if !events.is_empty() && !registry.has_room(slot) {
            return;
        }
        debug_assert!(registry.unsynced.contains(slot), "only an unsynced watcher is behind");
        registry.watcher_mut(slot).next = end;
        registry.unsynced.push_back(slot);
        registry.add_past_events(slot, events);
        registry.sync_if_caught_up(slot);
    }

    /// Finds the events that match the keys of each watcher. If there are too many matches, the result covers only the
    /// watchers that are furthest behind, and the remaining watchers wait for a later step.
    fn find(
        &self,
        batches: &[Arc<Batch>],
        slots: &[u32],
        end: i64,
    ) -> Vec<(u32, Vec<SharedEvent>)> {
        let mut found: Vec<Vec<SharedEvent>> = vec![Vec::new(); slots.len()];
        let registry = &self.registry;
        let mut slots = slots.to_vec();
        slots.sort_by_key(|slot| registry.watcher(*slot).next);
        let mut group = self.group_of(&slots);
        let mut matches = 0;
        for event in batches.iter().flat_map(|batch| batch.events()) {
            let main = event.event().revision.main;
            let key = &event.event().key;
            let mut take = |number: u32| {
                let watcher = registry.watcher(slots[number as usize]);
                if (watcher.next..end).contains(&main) {
                    found[number as usize].push(event.clone());
                    matches += 1;
                }
            };
            if let Some(group) = &group {
                group.visit(key, take);
            } else {
                let numbers = (0..).zip(&slots);
                let watching =
                    numbers.filter(|(_, slot)| registry.watcher(**slot).keys.contains(key));
                watching.for_each(|(number, _)| take(number));
            }
            if matches > limits::WATCH_MATCHES_MAX && slots.len() > 1 {
                slots.truncate(slots.len() / 2);
                group = self.group_of(&slots);
                found.truncate(slots.len());
                matches = found.iter().map(Vec::len).sum();
            }
        }
        slots.into_iter().zip(found).collect()
    }

    /// An index from keys to positions in `slots`; `None` if a linear search is faster.
    fn group_of(&self, slots: &[u32]) -> Option<WatcherGroup> {
        (slots.len() > LINEAR_SEARCH_MAX).then(|| {
            let mut group = WatcherGroup::default();
            for (number, slot) in (0..).zip(slots) {
                group.insert(&self.registry.watcher(*slot).keys, number);
            }
            group
        })
    }
}
