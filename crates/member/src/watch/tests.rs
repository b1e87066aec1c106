//! Tests of hub, streams and catch-up together, with an in-memory state.

mod compaction;
mod fairness;
mod random;
mod replay;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_base::limits;
use quorate_proto::etcdserverpb::{CompactionRequest, DeleteRangeRequest, PutRequest};
use quorate_proto::quorate::command::Command;
use quorate_proto::quorate::command::command::Body;
use quorate_state::{
    ApplyOptions, CommittedEntry, CompactStep, Event, History, HistoryLimits, KeyRange, Options,
    Position, Replay, State,
};
use quorate_storage::StorageError;
use quorate_storage::memory::Memory;

use super::catch_up::ReadStart;
use super::catch_up::{HistoryRead, HistorySource};
use super::*;

struct Member {
    state: Mutex<State>,
    feed: Arc<Feed>,
    hub: Arc<Hub>,
    inbox: Mutex<VecDeque<FeedUpdate>>,
    /// The worker thread is busy: updates stay in the inbox.
    is_busy: AtomicBool,
    /// The number of reads that took events from the storage.
    scans: AtomicUsize,
}

impl HistorySource for Member {
    fn read(
        &self,
        from: i64,
        known: Option<KnownEvents>,
        interest: &dyn Fn(&Event) -> Interest,
    ) -> Result<HistoryRead, StorageError> {
        let state = self.state.lock();
        let Ok(mut walk) = History::resume(&state, from) else {
            let revision = state.compact_revision();
            let oldest = state.oldest_revision();
            return Ok(HistoryRead::Compacted { revision, oldest });
        };
        let step = HistoryLimits { events_max: 3, bytes_max: 1000 };
        self.scans.fetch_add(usize::from(known.is_none()), Relaxed);
        let mut events = match known {
            Some(known) => {
                walk.skip_to(known.next);
                known.events
            }
            None => walk
                .next_wanted(&**state.backend(), step, &|it| interest(it) != Interest::None)?
                .unwrap_or_default(),
        };
        let is_wanted =
            |event: &&mut Event| event.prev_kv.is_none() && interest(event) == Interest::WithPrev;
        walk.find_prev(&state, events.iter_mut().filter(is_wanted));
        walk.read_prev(&**state.backend(), &mut events, step.bytes_max)?;
        Ok(HistoryRead::Chunk { events, next: walk.next(), compact: state.compact_revision() })
    }

    fn replay(
        &self,
        range: KeyRange<'_>,
        from: i64,
        with_prev: bool,
    ) -> Result<HistoryRead, StorageError> {
        let state = self.state.lock();
        let step = HistoryLimits { events_max: 3, bytes_max: 1000 };
        let mut replay = Replay::new(&state, range, from, with_prev, step);
        while !replay.step(&state) {}
        let replayed = replay.finish(&**state.backend(), usize::MAX)?;
        Ok(HistoryRead::of_replay(replayed, state.compact_revision()))
    }
}

impl Member {
    fn new(window_bytes: usize, cache_bytes: usize) -> Arc<Member> {
        let options = Options { value_cache_bytes: cache_bytes };
        let state = State::open(Arc::new(Memory::default()), options).unwrap();
        let feed = Feed::new(1, state.revision(), window_bytes);
        let hub = Hub::new(&feed, 0);
        Arc::new(Member {
            state: Mutex::new(state),
            feed,
            hub,
            inbox: Mutex::default(),
            is_busy: AtomicBool::new(false),
            scans: AtomicUsize::new(0),
        })
    }

    /// Passes an update to the hub, now or when the worker thread is free again.
    fn post(&self, update: FeedUpdate) {
        self.inbox.lock().push_back(update);
        if !self.is_busy.load(Relaxed) {
            self.take_updates(usize::MAX);
        }
    }

    fn take_updates(&self, count: usize) {
        for _ in 0..count {
            let Some(update) = self.inbox.lock().pop_front() else { return };
            self.hub.receive(update);
        }
    }

    fn apply(&self, bodies: Vec<Body>) -> Vec<Event> {
        let commands: Vec<Command> = bodies.into_iter().map(Command::from).collect();
        let mut state = self.state.lock();
        let index = state.applied().map_or(1, |at| at.index + 1);
        let at = Position { index, term: 1, leader: 1 };
        let commands = commands.iter().map(|command| (command, true));
        let entry = CommittedEntry {
            at,
            payload: Bytes::new(),
            time_unix_ms: 0,
            time_of_day_ms: 0,
            limits: None,
            commands,
        };
        let applied = state.apply(entry, ApplyOptions::default()).unwrap();
        applied.into_iter().flat_map(|applied| applied.events).collect()
    }

    /// Applies one entry and publishes its events.
    fn change(&self, bodies: Vec<Body>) -> Vec<Event> {
        let events = self.apply(bodies);
        self.feed.publish(events.clone(), |_, update| self.post(update));
        events
    }

    fn put(&self, key: &str, value: &str) -> i64 {
        self.change(vec![put(key, value)])[0].revision.main
    }

    /// Publishes that events were omitted, as after a very large deletion or a snapshot.
    fn omit(&self) {
        self.feed.resync(self.now().current, |_, update| self.post(update));
    }

    /// Applies a compaction. The compacted history stays until `delete_history` is called.
    fn compact(&self, revision: i64) {
        self.apply(vec![Body::Compact(CompactionRequest { revision, physical: false })]);
    }

    /// Whether a watcher needs the history that a compaction will delete.
    fn needs_history(&self) -> bool {
        let state = self.state.lock();
        self.hub.needs_history(state.oldest_revision(), state.compact_revision(), true)
    }

    fn delete_history(&self) {
        while self.state.lock().compact_step(10).unwrap() == CompactStep::More {}
    }

    fn now(&self) -> Revisions {
        let state = self.state.lock();
        Revisions { current: state.revision(), compact: state.compact_revision() }
    }

    fn watch(&self, stream: &WatchStream, key: &str, end: &str, start: i64) -> i64 {
        let keys = Keys::new(key.as_bytes(), end.as_bytes());
        let request = WatchRequest::new(keys, start).with_prev_kv(true);
        stream.create(request, self.now()).unwrap().id
    }

    /// Catches up as far as possible, like the hub's loop.
    fn catch_up(&self) {
        let mut turns = ReadStart::TURNS;
        loop {
            while self.hub.with(hub::Inner::catch_up_recent) {}
            if let Some(plan) = self.hub.with(hub::Inner::plan_replay) {
                let reads = plan.read(self).unwrap();
                self.hub.with(|inner| inner.take_replays(reads));
                continue;
            }
            let Some(plan) = self.hub.with(|inner| inner.plan_read(turns[0])) else { return };
            turns.rotate_left(1);
            let read = plan.read(self).unwrap();
            self.hub.with(|inner| inner.take_read(&plan, read));
        }
    }
}

fn put(key: &str, value: &str) -> Body {
    Body::Put(PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        ..Default::default()
    })
}

fn delete(key: &str, end: &str) -> Body {
    Body::DeleteRange(DeleteRangeRequest {
        key: key.to_owned().into(),
        range_end: end.to_owned().into(),
        ..Default::default()
    })
}

/// Takes all queued deliveries. Returns for each the watcher id, the revision of the header and the revisions of the
/// events. For a cancellation, the second value is the negated compact revision.
fn deliveries(stream: &WatchStream) -> Vec<(i64, i64, Vec<i64>)> {
    let mut deliveries = Vec::new();
    while let Some(delivery) = stream.try_next() {
        deliveries.push(match delivery {
            Delivery::Events { watch_id, revision, events, .. } => {
                let mains = events.as_slice().iter().map(|it| it.event().revision.main);
                (watch_id, revision, mains.collect())
            }
            Delivery::Progress { watch_id, revision } => (watch_id, revision, vec![]),
            Delivery::Compacted { watch_id, compact_revision, .. } => {
                (watch_id, -compact_revision, vec![])
            }
        });
    }
    deliveries
}

#[test]
fn synced_watchers_receive_events_immediately() {
    let member = Member::new(1 << 20, 1 << 20);
    let stream = WatchStream::open(&member.hub, 1 << 20);
    assert_eq!(member.watch(&stream, "a", "", 0), 0);
    assert_eq!(member.watch(&stream, "a", "c", 0), 1);
    assert_eq!(member.watch(&stream, "a", "\0", 4), 2);
    member.put("a", "1");
    member.change(vec![put("b", "2"), delete("a", "z")]);
    let mut got = deliveries(&stream);
    got.sort();
    let expected = [
        (0, 2, vec![2]),
        (0, 4, vec![4]),
        (1, 2, vec![2]),
        (1, 3, vec![3]),
        (1, 4, vec![4, 4]),
        (2, 4, vec![4, 4]),
    ];
    assert_eq!(got, expected);
    assert_eq!(member.feed.totals().pending_events, 0);
    assert_eq!(member.feed.totals().events, 8);
    drop(stream);
    assert_eq!(member.feed.totals(), Totals { events: 8, ..Totals::default() });
}

/// Regression: after one previous pair that was not cached, a watcher read all following events from the storage.
#[test]
fn only_missing_previous_pairs_are_read() {
    let member = Member::new(1 << 20, 0);
    let stream = WatchStream::open(&member.hub, 1 << 20);
    member.watch(&stream, "a", "", 0);
    // These values exceed the byte limit of one read, so catching up takes several reads.
    let value = |number: usize| format!("{number:0300}");
    (0..20).for_each(|number| _ = member.put("a", &value(number)));
    assert_eq!(member.feed.totals().slow_watchers, 1);
    member.catch_up();
    let mut events = Vec::new();
    while let Some(Delivery::Events { events: more, .. }) = stream.try_next() {
        events.extend(more.as_slice().iter().map(|event| event.event().clone()));
    }
    assert_eq!(events.len(), 20);
    assert!(events.windows(2).all(|pair| pair[1].prev_kv.as_ref() == Some(&pair[0].kv)));
    assert_eq!(member.scans.load(Relaxed), 0);
    assert_eq!(member.feed.totals().slow_watchers, 0);
}

/// Regression: all matches between watchers and the events of one revision were collected at once, which could take
/// gigabytes.
#[test]
#[ignore = "slow"]
fn many_watchers_of_a_large_revision_are_served_a_few_at_a_time() {
    const WATCHERS: i64 = 512;
    const KEYS: usize = 5000;
    for window in [0, 8 << 20] {
        let member = Member::new(window, 8 << 20);
        member.change((0..KEYS).map(|number| put(&format!("k{number:0100}"), "")).collect());
        let stream = WatchStream::open(&member.hub, 1 << 30);
        (0..WATCHERS).for_each(|id| assert_eq!(member.watch(&stream, "k", "l", 0), id));
        member.change(vec![put("k", "before"), delete("k0", "l")]);
        member.put("k", "after");
        assert_eq!(member.feed.totals().slow_watchers, WATCHERS as u64);
        let mut received = vec![Vec::new(); WATCHERS as usize];
        while member.feed.totals().slow_watchers > 0 {
            member.catch_up();
            for (id, _, revisions) in deliveries(&stream) {
                received[id as usize].extend(revisions);
            }
        }
        let last = member.now().current;
        let expected = [vec![last - 2], vec![last - 1; KEYS], vec![last]].concat();
        assert!(received.iter().all(|revisions| *revisions == expected), "window of {window}");
    }
}

#[test]
fn past_events_come_from_window_or_history() {
    for window in [0, 1 << 20] {
        let member = Member::new(window, 1 << 20);
        let stream = WatchStream::open(&member.hub, 1 << 20);
        for number in 0..5 {
            member.put("a", &number.to_string());
        }
        member.watch(&stream, "a", "", 3);
        assert_eq!(member.feed.totals().slow_watchers, 1);
        member.put("a", "live");
        member.catch_up();
        assert_eq!(member.feed.totals().slow_watchers, 0);
        member.put("a", "joined");
        let revisions: Vec<i64> = deliveries(&stream).into_iter().flat_map(|it| it.2).collect();
        assert_eq!(revisions, [3, 4, 5, 6, 7, 8], "window of {window}");
    }
}

#[test]
fn full_stream_falls_behind_alone_and_loses_nothing() {
    for window in [0, 1 << 20] {
        let member = Member::new(window, 1 << 20);
        let slow = WatchStream::open(&member.hub, 300);
        let quick = WatchStream::open(&member.hub, 1 << 20);
        member.watch(&slow, "a", "", 0);
        member.watch(&quick, "a", "", 0);
        for _ in 0..20 {
            member.put("a", "x");
            member.catch_up();
        }
        let revisions = |stream: &WatchStream| -> Vec<i64> {
            deliveries(stream).into_iter().flat_map(|it| it.2).collect()
        };
        let all: Vec<i64> = (2..22).collect();
        assert_eq!(revisions(&quick), all);
        let mut got = Vec::new();
        while got.len() < all.len() {
            let more = revisions(&slow);
            assert!(!more.is_empty(), "stuck behind {got:?}");
            got.extend(more);
            member.catch_up();
        }
        assert_eq!(got, all);
        member.put("a", "again");
        assert_eq!(revisions(&slow), [22]);
    }
}

/// Bytes with a reference count that shows whether they are still in memory.
struct Tracked {
    bytes: Vec<u8>,
    _holder: Arc<()>,
}

impl AsRef<[u8]> for Tracked {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// A slow client's queue must retain exactly the events that are accounted to it, and no others.
#[test]
fn slow_stream_retains_only_its_own_events() {
    let member = Member::new(0, 1 << 20);
    let stream = WatchStream::open(&member.hub, 1 << 20);
    member.watch(&stream, "a", "", 0);
    let mut events = member.apply(vec![put("a", "small"), put("b", "large")]);
    let held = Arc::new(());
    let large = Tracked { bytes: events[1].kv.to_vec(), _holder: Arc::clone(&held) };
    events[1].kv = Bytes::from_owner(large);
    events[1].key = events[1].kv.slice(2..3);
    member.feed.publish(events, |_, update| member.post(update));
    assert_eq!(Arc::strong_count(&held), 1, "the delivery retains the event of another key");
    assert_eq!(deliveries(&stream), [(0, 2, vec![2])]);
}

/// The number of updates queued for a busy worker thread is bounded. No event is lost when the thread continues.
#[test]
fn updates_for_a_busy_thread_are_bounded() {
    for (window, waiting_max) in [(0, 2), (1 << 20, 17)] {
        let member = Member::new(window, 1 << 20);
        let stream = WatchStream::open(&member.hub, 1 << 30);
        member.watch(&stream, "a", "", 0);
        member.watch(&stream, "a", "", 50);
        let value = "x".repeat(1 << 16);
        member.is_busy.store(true, Relaxed);
        (0..40).for_each(|_| _ = member.put("a", &value));
        let waiting = member.inbox.lock().len();
        assert!(waiting <= waiting_max, "{waiting} batches are queued");
        // Events that are published after the thread has processed a part of the updates must not be lost either.
        member.take_updates(3);
        (0..15).for_each(|_| _ = member.put("a", &value));
        stream.request_progress(56);
        member.is_busy.store(false, Relaxed);
        member.take_updates(usize::MAX);
        member.catch_up();
        member.put("a", "again");
        let mut got = [vec![], vec![]];
        let mut progress = None;
        for (id, revision, mains) in deliveries(&stream) {
            match id {
                -1 => progress = Some((revision, got.clone().map(|of| of.last().copied()))),
                id => got[id as usize].extend(mains),
            }
        }
        assert_eq!(got, [(2..58).collect::<Vec<_>>(), (50..58).collect()], "window of {window}");
        assert_eq!(progress, Some((56, [Some(56), Some(56)])));
        // All watchers are synced again.
        assert_eq!(member.feed.totals().slow_watchers, 0);
    }
}

#[test]
fn chunks_are_limited_by_the_size_of_previous_pairs() {
    let member = Member::new(0, 0);
    for key in ["a", "b", "c", "d", "e"] {
        member.put(key, &"x".repeat(2000));
    }
    member.apply(vec![delete("a", ""), delete("b", "e"), delete("e", "")]);
    for (from, expected) in [(7, vec![7]), (8, vec![8, 8, 8]), (9, vec![9])] {
        let HistoryRead::Chunk { events, next, .. } =
            member.read(from, None, &|_| Interest::WithPrev).unwrap()
        else {
            panic!()
        };
        let mains: Vec<i64> = events.iter().map(|event| event.revision.main).collect();
        assert_eq!((mains, next), (expected, from + 1));
        assert!(events.iter().all(|event| event.prev_kv.is_some()));
    }
}

/// Regression: removal searched the list of watchers, which blocked the thread for seconds.
#[test]
fn many_watchers_of_a_key_or_range_are_removed_quickly() {
    let member = Member::new(0, 1 << 20);
    for end in ["", "c"] {
        let stream = WatchStream::open(&member.hub, 1 << 20);
        let ids: Vec<i64> = (0..100_000).map(|_| member.watch(&stream, "a", end, 0)).collect();
        for id in &ids[..50_000] {
            assert!(stream.cancel(*id));
        }
        drop(stream);
        assert_eq!(member.feed.totals().watchers, 0);
    }
}

#[test]
fn previous_pairs_are_read_from_storage_if_necessary() {
    let member = Member::new(1 << 20, 0);
    let stream = WatchStream::open(&member.hub, 1 << 20);
    member.watch(&stream, "a", "", 0);
    for value in ["first", "second", "third"] {
        member.put("a", value);
    }
    member.catch_up();
    let mut prevs = Vec::new();
    while let Some(Delivery::Events { events, .. }) = stream.try_next() {
        for event in events.as_slice() {
            let prev = event.event().prev_kv.clone();
            prevs.push(prev.map(|kv| kv.windows(5).any(|part| part == b"first")));
        }
    }
    assert_eq!(prevs, [None, Some(true), Some(false)]);
}

#[test]
fn progress_follows_all_events() {
    let member = Member::new(0, 1 << 20);
    let stream = WatchStream::open(&member.hub, 1 << 20);
    stream.request_progress(1);
    assert_eq!(deliveries(&stream), [], "a stream without watchers reports no progress");
    let id = member.watch(&stream, "a", "", 0);
    stream.request_progress(1);
    assert_eq!(deliveries(&stream), [(-1, 1, vec![])]);
    stream.request_progress(2);
    assert_eq!(deliveries(&stream), []);
    member.put("a", "");
    assert_eq!(deliveries(&stream), [(id, 2, vec![2]), (-1, 2, vec![])]);
    member.watch(&stream, "b", "", 2);
    stream.request_progress(2);
    assert_eq!(deliveries(&stream), [], "one watcher is unsynced");
    member.catch_up();
    assert_eq!(deliveries(&stream), [(-1, 2, vec![])]);
    member.watch(&stream, "b", "", 9);
    stream.request_progress(2);
    assert_eq!(deliveries(&stream), [], "one watcher starts at a later revision");
}

/// Progress applies to all watchers, including one that was created while the notification was queued.
#[test]
fn progress_does_not_overtake_a_new_watcher() {
    let member = Member::new(1 << 20, 1 << 20);
    let stream = WatchStream::open(&member.hub, 1 << 20);
    member.watch(&stream, "b", "", 0);
    member.put("a", "");
    stream.request_progress(2);
    let id = member.watch(&stream, "a", "", 2);
    assert_eq!(deliveries(&stream), [], "progress waits for the event of the new watcher");
    member.catch_up();
    assert_eq!(deliveries(&stream), [(id, 2, vec![2]), (-1, 2, vec![])]);
}

#[test]
fn withdrawn_progress_frees_queue_space() {
    let member = Member::new(1 << 20, 1 << 20);
    let stream = WatchStream::open(&member.hub, 150);
    member.watch(&stream, "b", "", 0);
    member.put("a", "");
    stream.request_progress(2);
    stream.request_progress(2);
    let id = member.watch(&stream, "a", "", 2);
    member.catch_up();
    assert_eq!(deliveries(&stream)[0], (id, 2, vec![2]), "an empty queue accepts deliveries");
}

#[test]
fn repeated_progress_requests_are_answered() {
    let member = Member::new(0, 1 << 20);
    let stream = WatchStream::open(&member.hub, 1 << 20);
    member.watch(&stream, "b", "", 0);
    for revision in 2..=4 {
        stream.request_progress(revision);
        stream.request_progress(revision + 1);
        member.put("a", "");
        assert_eq!(deliveries(&stream), [(-1, revision, vec![])]);
    }
}

#[test]
fn tick_sends_progress_to_idle_watchers() {
    let member = Member::new(0, 1 << 20);
    let stream = WatchStream::open(&member.hub, 1 << 20);
    let keys = Keys::new(b"a", b"");
    let request = WatchRequest::new(keys, 0).with_progress(true).with_id(7);
    assert_eq!(stream.create(request.clone(), member.now()).unwrap().id, 7);
    assert_eq!(stream.create(request, member.now()), Err(CreateError::DuplicateId));
    stream.tick();
    assert_eq!(deliveries(&stream), [(7, 1, vec![])]);
    member.put("a", "");
    stream.tick();
    assert_eq!(deliveries(&stream), [(7, 2, vec![2])]);
    stream.tick();
    assert_eq!(deliveries(&stream), [(7, 2, vec![])]);
}

#[test]
fn canceled_watcher_receives_nothing() {
    let member = Member::new(1 << 20, 1 << 20);
    let stream = WatchStream::open(&member.hub, 1 << 20);
    let id = member.watch(&stream, "a", "", 0);
    member.put("a", "1");
    assert!(stream.cancel(id));
    assert!(!stream.cancel(id));
    member.watch(&stream, "a", "", 0);
    assert_eq!(deliveries(&stream), []);
}

#[test]
fn snapshot_causes_no_gap_and_no_duplicate() {
    let member = Member::new(1 << 20, 1 << 20);
    let stream = WatchStream::open(&member.hub, 1 << 20);
    member.watch(&stream, "a", "", 0);
    member.watch(&stream, "a", "", 6);
    member.put("a", "");
    // The entries of a snapshot are applied without being published.
    for _ in 0..4 {
        member.apply(vec![put("a", "")]);
    }
    member.omit();
    member.put("a", "");
    member.catch_up();
    let mut got: Vec<(i64, i64)> = deliveries(&stream)
        .into_iter()
        .flat_map(|it| it.2.into_iter().map(move |at| (it.0, at)))
        .collect();
    got.sort();
    assert_eq!(got, [(0, 2), (0, 3), (0, 4), (0, 5), (0, 6), (0, 7), (1, 6), (1, 7)]);
}

/// Very large deletions are applied without events, because the events would take several times the memory of the
/// deleted keys.
#[test]
fn entry_without_events_causes_no_gap_and_no_duplicate() {
    const KEYS: i64 = 20_000;
    let member = Member::new(1 << 20, 1 << 20);
    member.apply((0..KEYS).map(|number| put(&format!("b{number}"), "")).collect());
    member.omit();
    let stream = WatchStream::open(&member.hub, 1 << 20);
    member.watch(&stream, "a", "", 0);
    member.put("a", "");
    assert_eq!(member.apply(vec![delete("a", "c")]), []);
    member.omit();
    member.put("a", "");
    member.catch_up();
    let got: Vec<i64> = deliveries(&stream).into_iter().flat_map(|it| it.2).collect();
    assert_eq!(got, [KEYS + 2, KEYS + 3, KEYS + 4]);
}

#[test]
fn idle_watcher_is_small() {
    assert!(size_of::<watcher::Watcher>() <= 160);
    const { assert!(limits::WATCH_QUEUE_BYTES_MAX >= limits::WATCH_CHUNK_BYTES_MAX) };
}
