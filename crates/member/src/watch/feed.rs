//! Distributes events from the apply thread to all hubs. A hub holds the watchers of one worker thread. The events of
//! each log entry are published once, and the most recent events are kept in a buffer called the *window*.
//!
//! Publishing takes a lock. Hubs hold that lock only while they copy a few references, so publishing hardly ever waits.
//! A hub without watchers receives nothing. When a hub gets its first watcher, it subscribes and reads the next
//! revision without releasing the lock, so that no event is lost between these two steps.
//!
//! The queue of updates for a hub stays bounded even if its worker thread is too busy to process them. Above a limit,
//! updates are skipped, and the hub gets a single notification of the gap. The hub's watchers then catch up, using the
//! window if it still has the events.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;
use quorate_state::Event;

use super::event::Batch;

/// The maximum size of the window while there are no watchers. The window's only use then is for a client that has just
/// read keys and starts a watcher at the revision of that read.
const UNWATCHED_WINDOW_BYTES_MAX: usize = 1024 * 1024;

/// An update for a hub. Updates arrive in the order in which they were published.
#[derive(Debug)]
pub enum FeedUpdate {
    /// These events were applied.
    Events(Arc<Batch>),
    /// A snapshot replaced the state. Events below `next` that were not published can be read from the new state's
    /// history.
    Resync {
        /// The revision of the next event that will be published.
        next: i64,
    },
    /// Too many events were queued, so later events were skipped. The skipped events are in the window or in the
    /// history.
    Skipped,
}

/// Publishes events to all hubs.
#[derive(Debug)]
pub struct Feed {
    window: Mutex<Window>,
    /// Updates that each hub has not processed yet.
    inboxes: Vec<Mutex<Inbox>>,
    counters: Vec<Arc<Counters>>,
    bytes_max: usize,
}

#[derive(Debug)]
struct Window {
    batches: VecDeque<Arc<Batch>>,
    bytes: usize,
    /// All events from this revision on are in the window.
    first: i64,
    /// The next event has at least this revision.
    next: i64,
    /// Which hubs have watchers.
    active: Vec<bool>,
}

/// Accounting of the updates that were sent to a hub and are not processed yet.
#[derive(Debug, Default)]
struct Inbox {
    /// Memory use of the queued events.
    bytes: usize,
    /// While a [`FeedUpdate::Skipped`] is queued: the first revision after the skipped events.
    skipped: Option<i64>,
}

impl Inbox {
    /// Returns the update to send for `batch`, if any. The events of `batch` are below revision `next`. At most
    /// `bytes_max` may be queued.
    fn admit(&mut self, batch: &Arc<Batch>, next: i64, bytes_max: usize) -> Option<FeedUpdate> {
        if self.skipped.is_some() {
            // The hub reads this value when it processes `Skipped`.
            self.skipped = Some(next);
            return None;
        }
        // A batch that exceeds the limit on its own is sent if nothing else is queued.
        if self.bytes > 0 && self.bytes + batch.bytes() > bytes_max {
            self.skipped = Some(next);
            return Some(FeedUpdate::Skipped);
        }
        self.bytes += batch.bytes();
        Some(FeedUpdate::Events(Arc::clone(batch)))
    }
}

/// Counters of one hub, for the metrics.
#[derive(Debug, Default)]
pub struct Counters {
    pub(super) streams: AtomicI64,
    pub(super) watchers: AtomicI64,
    pub(super) slow_watchers: AtomicI64,
    pub(super) events: AtomicU64,
    pub(super) pending_events: AtomicI64,
}

/// The sums over all hubs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Totals {
    /// Open watch streams.
    pub streams: u64,
    /// Watchers.
    pub watchers: u64,
    /// Unsynced watchers.
    pub slow_watchers: u64,
    /// Events that were taken from the queues of streams since the start.
    pub events: u64,
    /// Events in the queues of streams.
    pub pending_events: u64,
}

/// Consecutive batches of the window.
#[derive(Debug)]
pub(super) struct Recent {
    pub(super) batches: Vec<Arc<Batch>>,
    /// The first revision after the batches.
    pub(super) next: i64,
}

impl Feed {
    /// Creates a feed for `hubs` hubs that continues after `revision`. The window keeps about `bytes_max` of events,
    /// and the same amount may be queued for each hub.
    pub fn new(hubs: usize, revision: i64, bytes_max: usize) -> Arc<Feed> {
        let next = revision + 1;
        let active = vec![false; hubs];
        let window = Window { batches: VecDeque::new(), bytes: 0, first: next, next, active };
        let counters = (0..hubs).map(|_| Arc::default()).collect();
        let inboxes = (0..hubs).map(|_| Mutex::default()).collect();
        Arc::new(Feed { window: Mutex::new(window), inboxes, counters, bytes_max })
    }

    /// Publishes the events of one log entry. `post` must pass the update to the hub with the given number.
    ///
    /// Only the apply thread may call this.
    pub fn publish(&self, events: Vec<Event>, mut post: impl FnMut(usize, FeedUpdate)) {
        let batch = Batch::new(events);
        let (Some(first), Some(last)) = (batch.first(), batch.last()) else { return };
        let mut dropped = Vec::new();
        let targets = {
            let mut window = self.window.lock();
            assert!(first >= window.next, "events must be published in the order of revisions");
            window.next = last + 1;
            window.bytes += batch.bytes();
            window.batches.push_back(Arc::clone(&batch));
            let bytes_max = match window.active.contains(&true) {
                true => self.bytes_max,
                false => self.bytes_max.min(UNWATCHED_WINDOW_BYTES_MAX),
            };
            while window.bytes > bytes_max {
                let Some(oldest) = window.batches.pop_front() else { break };
                window.bytes -= oldest.bytes();
                window.first = oldest.last().expect("a batch is never empty") + 1;
                dropped.push(oldest);
            }
            window.targets()
        };
        // Drop outside the lock, because this may free a lot of memory.
        drop(dropped);
        for hub in targets {
            let update = self.inboxes[hub].lock().admit(&batch, last + 1, self.bytes_max);
            update.into_iter().for_each(|update| post(hub, update));
        }
    }

    /// Notifies the hubs that the state's revision has jumped to `revision` without published events. That happens
    /// after a snapshot, and after an entry whose events were omitted. In other respects, works like [`Feed::publish`].
    pub fn resync(&self, revision: i64, mut post: impl FnMut(usize, FeedUpdate)) {
        let next = revision + 1;
        let targets = {
            let mut window = self.window.lock();
            if next <= window.next {
                return;
            }
            window.batches.clear();
            window.bytes = 0;
            window.first = next;
            window.next = next;
            window.targets()
        };
        targets.for_each(|hub| post(hub, FeedUpdate::Resync { next }));
    }

    /// The sums over all hubs.
    pub fn totals(&self) -> Totals {
        let mut totals = Totals::default();
        let gauge = |value: &AtomicI64| value.load(Relaxed).max(0).cast_unsigned();
        for counters in &self.counters {
            totals.streams += gauge(&counters.streams);
            totals.watchers += gauge(&counters.watchers);
            totals.slow_watchers += gauge(&counters.slow_watchers);
            totals.events += counters.events.load(Relaxed);
            totals.pending_events += gauge(&counters.pending_events);
        }
        totals
    }

    /// Records that `hub` has received `batch`.
    pub(super) fn received(&self, hub: usize, batch: &Batch) {
        self.inboxes[hub].lock().bytes -= batch.bytes();
    }

    /// Records that `hub` has received [`FeedUpdate::Skipped`]. Returns the revision at which the hub's updates resume.
    pub(super) fn receive_skipped(&self, hub: usize) -> i64 {
        self.inboxes[hub]
            .lock()
            .skipped
            .take()
            .expect("`skipped` is set while the update is queued")
    }

    pub(super) fn counters(&self, hub: usize) -> Arc<Counters> {
        Arc::clone(&self.counters[hub])
    }

    /// Starts sending updates to `hub`. Returns the revision with which they begin.
    pub(super) fn activate(&self, hub: usize) -> i64 {
        let mut window = self.window.lock();
        window.active[hub] = true;
        window.next
    }

    pub(super) fn deactivate(&self, hub: usize) {
        self.window.lock().active[hub] = false;
    }

    /// The window contains all events from this revision on.
    pub(super) fn first(&self) -> i64 {
        self.window.lock().first
    }

    /// About `bytes_max` of events with revisions in `from..end`; `None` if the window no longer has all of them.
    pub(super) fn recent(&self, from: i64, end: i64, bytes_max: usize) -> Option<Recent> {
        let window = self.window.lock();
        if from < window.first {
            return None;
        }
        let begin = window.batches.partition_point(|batch| batch.last() < Some(from));
        let mut recent = Recent { batches: Vec::new(), next: end };
        let mut bytes = 0;
        for batch in window.batches.range(begin..) {
            let first = batch.first().expect("a batch is never empty");
            if first >= end {
                break;
            }
            if bytes >= bytes_max {
                recent.next = first;
                break;
            }
            bytes += batch.bytes();
            recent.batches.push(Arc::clone(batch));
        }
        Some(recent)
    }
}

impl Window {
    fn targets(&self) -> impl Iterator<Item = usize> + use<> {
        let active = self.active.clone();
        (0..active.len()).filter(move |hub| active[*hub])
    }
}
