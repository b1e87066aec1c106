//! The watchers of one worker thread, and the queues of their streams.
//!
//! Nearly all calls come from that worker thread, because a stream is used on the thread that opened it. So the hub's
//! lock is hardly ever contended. A whole batch of events is matched in one pass, and each stream that receives
//! something is woken once.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Waker;

use parking_lot::Mutex;
use quorate_base::limits;
use tokio::sync::Notify;

use super::delivery::Delivery;
use super::event::{Batch, Events, SharedEvent};
use super::feed::{Counters, Feed, FeedUpdate};
use super::group::WatcherGroup;
use super::request::{CreateError, Created, Revisions, WatchRequest};
use super::unsynced::Unsynced;
use super::watcher::{Source, StreamSlot, Watcher, WatcherRef};

/// The maximum number of watch ids per stream that stay reserved after a compaction has canceled their watchers.
const WATCH_ENDED_IDS_MAX: usize = 4096;

/// The watchers of one worker thread.
#[derive(Debug)]
pub struct Hub {
    pub(super) inner: Mutex<Inner>,
    /// Notified when a watcher may be able to catch up.
    pub(super) work: Notify,
}

/// The data behind the lock of a [`Hub`].
#[derive(Debug)]
pub(super) struct Inner {
    pub(super) feed: Arc<Feed>,
    number: usize,
    group: WatcherGroup,
    pub(super) registry: Registry,
}

/// Watchers and streams, without the index by key.
#[derive(Debug)]
pub(super) struct Registry {
    pub(super) watchers: Vec<Option<Watcher>>,
    free_watchers: Vec<u32>,
    streams: Vec<Option<Stream>>,
    free_streams: Vec<StreamSlot>,
    /// Slots of the unsynced watchers.
    pub(super) unsynced: Unsynced,
    /// Synced watchers have received all events below this revision.
    pub(super) next: i64,
    /// When `next` reaches this revision, the catch-up task is woken. It is the highest [`Watcher::next_at_creation`]
    /// above `next`; 0 if there is none.
    awaited_next: i64,
    /// Streams with a pending progress request.
    pub(super) progress: Vec<StreamSlot>,
    last_generation: u64,
    pub(super) counters: Arc<Counters>,
    /// Whether [`Hub::work`] must be notified.
    pub(super) has_work: bool,
}

/// A watch stream.
#[derive(Debug)]
pub(super) struct Stream {
    pub(super) ids: HashMap<i64, u32>,
    /// Ids of watchers that were canceled by compaction. As in etcd, such an id stays reserved until the client cancels
    /// the watcher, too.
    canceled_ids: BTreeSet<i64>,
    next_id: i64,
    /// The memory of the watchers.
    pub(super) watcher_bytes: usize,
    pub(super) queue: VecDeque<QueuedDelivery>,
    pub(super) bytes: usize,
    pub(super) bytes_max: usize,
    /// The queue was full and is still more than half full.
    pub(super) is_blocked: bool,
    pub(super) unsynced: usize,
    /// The revisions of the first and the last pending progress request. Progress is reported when the stream reaches
    /// the first revision, and again when it reaches the last.
    pub(super) requested_progress: Option<(i64, i64)>,
    pub(super) waker: Option<Waker>,
}

/// An entry of a stream's queue.
#[derive(Debug)]
pub(super) struct QueuedDelivery {
    /// The watcher; the delivery is dropped if the watcher was removed. `None` for deliveries to the whole stream.
    pub(super) watcher: Option<WatcherRef>,
    pub(super) bytes: usize,
    pub(super) delivery: Delivery,
}

impl Hub {
    /// Creates the hub of worker thread `number`.
    pub fn new(feed: &Arc<Feed>, number: usize) -> Arc<Hub> {
        let registry = Registry {
            watchers: Vec::new(),
            free_watchers: Vec::new(),
            streams: Vec::new(),
            free_streams: Vec::new(),
            unsynced: Unsynced::default(),
            next: 0,
            awaited_next: 0,
            progress: Vec::new(),
            last_generation: 0,
            counters: feed.counters(number),
            has_work: false,
        };
        let feed = Arc::clone(feed);
        let inner = Inner { feed, number, group: WatcherGroup::default(), registry };
        Arc::new(Hub { inner: Mutex::new(inner), work: Notify::new() })
    }

    /// Processes an update. Updates must arrive in the order in which [`Feed::publish`] posted them.
    pub fn receive(&self, update: FeedUpdate) {
        self.with(|inner| match update {
            FeedUpdate::Events(batch) => {
                inner.feed.received(inner.number, &batch);
                inner.deliver_batch(&batch);
            }
            FeedUpdate::Resync { next } => inner.resync(next),
            FeedUpdate::Skipped => {
                let next = inner.feed.receive_skipped(inner.number);
                inner.resync(next);
            }
        });
    }

    /// Whether any watcher may still have to read events between the revisions `oldest` and `revision` from the
    /// storage. Watchers whose next revision is below `oldest` are ignored. Watchers of blocked streams are ignored
    /// unless `with_blocked` is set. Any thread may call this.
    pub fn needs_history(&self, oldest: i64, revision: i64, with_blocked: bool) -> bool {
        let inner = self.inner.lock();
        let registry = &inner.registry;
        let is_needed = |slot: u32| {
            let is_behind = (oldest..=revision).contains(&registry.watcher(slot).next);
            is_behind && (with_blocked || registry.has_room(slot))
        };
        let is_late = !registry.is_idle() && registry.next <= revision;
        is_late || registry.unsynced.iter().any(is_needed)
    }

    /// Runs `work` under the lock, then wakes the catch-up task if necessary.
    pub(super) fn with<R>(&self, work: impl FnOnce(&mut Inner) -> R) -> R {
        let mut inner = self.inner.lock();
        let result = work(&mut inner);
        let has_work = std::mem::take(&mut inner.registry.has_work);
        drop(inner);
        if has_work {
            self.work.notify_one();
        }
        result
    }
}

impl Inner {
    fn deliver_batch(&mut self, batch: &Arc<Batch>) {
        let registry = &mut self.registry;
        let Some(last) = batch.last().filter(|last| *last >= registry.next) else { return };
        let events = batch.events();
        let mut at = 0;
        while at < events.len() {
            let main = events[at].event().revision.main;
            let same = |event: &&SharedEvent| event.event().revision.main == main;
            let count = events[at..].iter().take_while(same).count();
            if count == 1 {
                let event = &events[at];
                self.group.visit(&event.event().key, |slot| registry.deliver_one(slot, event));
            } else {
                let mut matches: Vec<(u32, usize)> = Vec::new();
                for (place, event) in events.iter().enumerate().skip(at).take(count) {
                    let key = &event.event().key;
                    self.group.visit(key, |slot| matches.push((slot, place)));
                    if matches.len() > limits::WATCH_MATCHES_MAX {
                        // Too many matches to deliver at once. Make the watchers unsynced instead, so that they catch
                        // up a few at a time, as fast as their clients read.
                        registry.advance_to(main.max(registry.next));
                        return self.resync(last + 1);
                    }
                }
                matches.sort_unstable();
                for matches in matches.chunk_by(|a, b| a.0 == b.0) {
                    registry.deliver_many(events, matches);
                }
            }
            at += count;
        }
        registry.advance_to(last + 1);
        registry.send_progress();
    }

    /// Makes watchers catch up on the events below `next` that this hub has missed.
    fn resync(&mut self, next: i64) {
        self.registry.resync(next);
        self.registry.send_progress();
    }

    pub(super) fn open_stream(&mut self, bytes_max: usize) -> StreamSlot {
        let registry = &mut self.registry;
        registry.counters.streams.fetch_add(1, Relaxed);
        let stream = Stream {
            ids: HashMap::new(),
            canceled_ids: BTreeSet::new(),
            next_id: 0,
            watcher_bytes: 0,
            queue: VecDeque::new(),
            bytes: 0,
            bytes_max,
            is_blocked: false,
            unsynced: 0,
            requested_progress: None,
            waker: None,
        };
        if let Some(at) = registry.free_streams.pop() {
            registry.streams[at.0 as usize] = Some(stream);
            return at;
        }
        registry.streams.push(Some(stream));
        StreamSlot(
            u32::try_from(registry.streams.len() - 1).expect("there are fewer than 2^32 streams"),
        )
    }

    pub(super) fn close_stream(&mut self, at: StreamSlot) {
        let slots: Vec<u32> = self.registry.stream(at).ids.values().copied().collect();
        slots.into_iter().for_each(|slot| self.remove(slot));
        let registry = &mut self.registry;
        let stream = registry.streams[at.0 as usize].take().expect("an open stream has a slot");
        let pending: usize = stream.queue.iter().map(|queued| queued.delivery.events()).sum();
        registry.counters.pending_events.fetch_sub(pending as i64, Relaxed);
        registry.counters.streams.fetch_sub(1, Relaxed);
        registry.progress.retain(|other| *other != at);
        registry.free_streams.push(at);
    }

    pub(super) fn create(
        &mut self,
        at: StreamSlot,
        request: WatchRequest,
        now: Revisions,
    ) -> Result<Created, CreateError> {
        if request.start_revision < 0 {
            return Err(CreateError::Compacted);
        }
        let keys = request.keys.ok_or(CreateError::EmptyRange)?;
        let id = self.registry.stream_mut(at).claim_id(request.id)?;
        if self.registry.is_idle() {
            self.registry.next = self.feed.activate(self.number);
        }
        let start = request.start_revision;
        let next = if start == 0 { now.current + 1 } else { start };
        // At the compact revision itself, only the previous pairs are gone.
        let is_compacted = next < now.compact || next == now.compact && request.options.prev_kv;
        let needs_replay = is_compacted && request.may_replay;
        let registry = &mut self.registry;
        registry.last_generation += 1;
        registry.counters.watchers.fetch_add(1, Relaxed);
        let watcher = Watcher {
            id,
            stream: at,
            generation: registry.last_generation,
            keys,
            prev_after: if request.options.prev_kv { now.compact } else { i64::MAX },
            start,
            next,
            next_at_creation: now.current + 1,
            is_synced: true,
            is_canceled: false,
            source: if needs_replay { Source::Retained } else { Source::Window },
            has_replayed: false,
            splits: 0,
            options: request.options,
            is_quiet: true,
            past_events: None,
        };
        let slot = registry.free_watchers.pop().unwrap_or_else(|| {
            registry.watchers.push(None);
            u32::try_from(registry.watchers.len() - 1).expect("there are fewer than 2^32 watchers")
        });
        self.group.insert(&watcher.keys, slot);
        registry.stream_mut(at).watcher_bytes += watcher.keys.watcher_bytes();
        registry.watchers[slot as usize] = Some(watcher);
        registry.stream_mut(at).ids.insert(id, slot);
        if next < now.compact && !needs_replay {
            registry.cancel_compacted(slot, now.compact, false);
            registry.withdraw_progress(at, next);
        } else if next < registry.next.max(now.current + 1) {
            registry.fall_behind(slot, next);
            if registry.next <= now.current {
                registry.awaited_next = registry.awaited_next.max(now.current + 1);
            }
            registry.withdraw_progress(at, next);
        }
        Ok(Created { id, revision: now.current })
    }

    /// Cancels the watcher `id`; false if it does not exist.
    pub(super) fn cancel(&mut self, at: StreamSlot, id: i64) -> bool {
        let stream = self.registry.stream_mut(at);
        if stream.canceled_ids.remove(&id) {
            return true;
        }
        let slot = stream.ids.get(&id).copied();
        let Some(slot) = slot else { return false };
        self.remove(slot);
        self.registry.send_progress();
        true
    }

    fn remove(&mut self, slot: u32) {
        let registry = &mut self.registry;
        registry.remove_unsynced(slot);
        registry.take_past_events(slot);
        let watcher = registry.watchers[slot as usize].take().expect("a watcher is removed once");
        registry.free_watchers.push(slot);
        registry.stream_mut(watcher.stream).ids.remove(&watcher.id);
        registry.stream_mut(watcher.stream).watcher_bytes -= watcher.keys.watcher_bytes();
        registry.counters.watchers.fetch_sub(1, Relaxed);
        self.group.remove(&watcher.keys, slot);
        if self.registry.is_idle() {
            self.feed.deactivate(self.number);
            self.group = WatcherGroup::default();
            self.registry.watchers = Vec::new();
            self.registry.free_watchers = Vec::new();
        }
    }

    /// Takes the next delivery from a stream's queue.
    pub(super) fn pop(&mut self, at: StreamSlot) -> Option<Delivery> {
        let queued = self.registry.pop(at)?;
        if let (&Delivery::Compacted { watch_id, .. }, Some(watcher)) =
            (&queued.delivery, queued.watcher)
        {
            self.remove(watcher.slot);
            self.registry.stream_mut(at).keep_canceled_id(watch_id);
        }
        Some(queued.delivery)
    }
}

impl Stream {
    fn has_id(&self, id: i64) -> bool {
        self.ids.contains_key(&id) || self.canceled_ids.contains(&id)
    }

    /// Keeps the id of a canceled watcher reserved. If too many ids are reserved, the lowest id is released.
    fn keep_canceled_id(&mut self, id: i64) {
        self.canceled_ids.insert(id);
        if self.canceled_ids.len() > WATCH_ENDED_IDS_MAX {
            self.canceled_ids.pop_first();
        }
    }

    /// Reserves the id of a new watcher. As in etcd, 0 requests an automatic id.
    fn claim_id(&mut self, asked: i64) -> Result<i64, CreateError> {
        if asked != 0 {
            let is_taken = self.has_id(asked);
            return if is_taken { Err(CreateError::DuplicateId) } else { Ok(asked) };
        }
        while self.has_id(self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        Ok(self.next_id - 1)
    }
}

impl Registry {
    /// Records that all events below `next` were delivered to the synced watchers.
    fn advance_to(&mut self, next: i64) {
        self.next = next;
        if self.awaited_next > 0 && self.next >= self.awaited_next {
            self.awaited_next = 0;
            self.has_work = true;
        }
    }

    /// Whether the hub has received all events from before the watcher's creation.
    pub(super) fn can_catch_up(&self, slot: u32) -> bool {
        self.next >= self.watcher(slot).next_at_creation
    }

    fn is_idle(&self) -> bool {
        self.watchers.len() == self.free_watchers.len()
    }

    pub(super) fn stream(&self, at: StreamSlot) -> &Stream {
        self.streams[at.0 as usize].as_ref().expect("an open stream has a slot")
    }

    pub(super) fn stream_mut(&mut self, at: StreamSlot) -> &mut Stream {
        self.streams[at.0 as usize].as_mut().expect("an open stream has a slot")
    }

    /// Whether the watcher still exists.
    pub(super) fn exists(&self, of: WatcherRef) -> bool {
        let watcher = self.watchers.get(of.slot as usize).and_then(Option::as_ref);
        watcher.is_some_and(|watcher| watcher.generation == of.generation)
    }

    /// The slots of those `watchers` that still exist and are unsynced.
    pub(super) fn still_unsynced(&self, watchers: &[WatcherRef]) -> Vec<u32> {
        let slots = watchers.iter().filter(|it| self.exists(**it)).map(|it| it.slot);
        slots.filter(|slot| self.unsynced.contains(*slot)).collect()
    }

    pub(super) fn watcher(&self, slot: u32) -> &Watcher {
        self.watchers[slot as usize].as_ref().expect("an indexed watcher has a slot")
    }

    pub(super) fn watcher_mut(&mut self, slot: u32) -> &mut Watcher {
        self.watchers[slot as usize].as_mut().expect("an indexed watcher has a slot")
    }

    /// Whether the watcher's stream accepts deliveries.
    pub(super) fn has_room(&self, slot: u32) -> bool {
        !self.stream(self.watcher(slot).stream).is_blocked
    }

    /// Delivers `event` to a watcher of its key. Used when the revision has no other event for that watcher.
    fn deliver_one(&mut self, slot: u32, event: &SharedEvent) {
        let main = event.event().revision.main;
        let watcher = self.watcher(slot);
        if !watcher.is_synced || main < watcher.next || !watcher.passes(event) {
            return;
        }
        if watcher.lacks_prev(event) || !self.has_room(slot) {
            return self.fall_behind_at_event(slot, event);
        }
        self.push_events(slot, main, Events::One(event.clone()));
    }

    /// Delivers several events of one revision to a watcher. Each element of `matches` holds the watcher's slot and an
    /// index into `events`.
    fn deliver_many(&mut self, events: &[SharedEvent], matches: &[(u32, usize)]) {
        let (slot, first) = matches[0];
        let main = events[first].event().revision.main;
        let watcher = self.watcher(slot);
        if !watcher.is_synced || main < watcher.next {
            return;
        }
        let places = matches.iter().map(|(_, at)| *at);
        let places: Vec<usize> = places.filter(|at| watcher.passes(&events[*at])).collect();
        let lacking = places.iter().find(|at| watcher.lacks_prev(&events[**at]));
        match (lacking, places.as_slice()) {
            (_, []) => {}
            (Some(at), _) => self.fall_behind_at_event(slot, &events[*at]),
            (None, [at, ..]) if !self.has_room(slot) => {
                self.fall_behind_at_event(slot, &events[*at]);
            }
            (None, places) => {
                let events = places.iter().map(|at| events[*at].clone()).collect();
                self.push_events(slot, main, Events::Many(events));
            }
        }
    }

    /// Makes a watcher unsynced because it could not receive `event`. The watcher catches up starting at that event.
    fn fall_behind_at_event(&mut self, slot: u32, event: &SharedEvent) {
        let lacks_prev = self.watcher(slot).lacks_prev(event);
        self.watcher_mut(slot).source = if lacks_prev { Source::Storage } else { Source::Window };
        self.fall_behind(slot, event.event().revision.main);
    }

    /// Makes a synced watcher unsynced; it continues at revision `next`.
    fn fall_behind(&mut self, slot: u32, next: i64) {
        let watcher = self.watcher_mut(slot);
        watcher.is_synced = false;
        watcher.next = next;
        let stream = watcher.stream;
        self.unsynced.push_back(slot);
        self.stream_mut(stream).unsynced += 1;
        self.counters.slow_watchers.fetch_add(1, Relaxed);
        self.has_work |= !self.stream(stream).is_blocked;
    }

    /// Makes an unsynced watcher synced if it has caught up with the synced watchers.
    pub(super) fn sync_if_caught_up(&mut self, slot: u32) {
        if self.watcher(slot).next >= self.next && self.remove_unsynced(slot) {
            let watcher = self.watcher_mut(slot);
            watcher.is_synced = true;
            watcher.source = Source::Window;
        }
    }

    fn remove_unsynced(&mut self, slot: u32) -> bool {
        if !self.unsynced.remove(slot) {
            return false;
        }
        let stream = self.watcher(slot).stream;
        self.stream_mut(stream).unsynced -= 1;
        self.counters.slow_watchers.fetch_sub(1, Relaxed);
        true
    }

    /// Cancels a watcher whose next events were compacted, or are too large.
    pub(super) fn cancel_compacted(
        &mut self,
        slot: u32,
        compact_revision: i64,
        is_too_large: bool,
    ) {
        self.flush_past_events(slot, self.watcher(slot).next - 1);
        self.remove_unsynced(slot);
        let watcher = self.watcher_mut(slot);
        watcher.is_synced = false;
        watcher.is_canceled = true;
        let watch_id = watcher.id;
        let stream = watcher.stream;
        let keys = Box::new(watcher.keys.clone());
        let watcher = Some(watcher.at(slot));
        self.push(
            stream,
            watcher,
            Delivery::Compacted { watch_id, compact_revision, is_too_large, keys },
        );
    }

    fn resync(&mut self, next: i64) {
        if next <= self.next {
            return;
        }
        let before = self.next;
        let slots = 0..self.watchers.len() as u32;
        self.advance_to(next);
        for slot in slots {
            let Some(watcher) = &self.watchers[slot as usize] else { continue };
            let own = watcher.next.max(before);
            if watcher.is_synced && own < next {
                self.fall_behind(slot, own);
            }
        }
    }
}
