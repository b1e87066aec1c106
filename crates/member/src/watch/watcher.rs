//! A watcher: what it watches, and how far it has come.

use super::event::{PastEvents, SharedEvent};
use super::group::Keys;
use super::request::WatchOptions;

/// Index of a stream in its hub. Indexes are reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct StreamSlot(pub(super) u32);

/// Identifies a watcher. The generation distinguishes it from earlier watchers in the same slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct WatcherRef {
    pub(super) slot: u32,
    pub(super) generation: u64,
}

/// Where an unsynced watcher gets its next events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// The window of recent events, or the storage if they are older.
    Window,
    /// The storage, because the window lacks a previous pair.
    Storage,
    /// The retained history, because they are compacted.
    Retained,
}

/// One watcher.
#[derive(Debug)]
pub(super) struct Watcher {
    pub(super) id: i64,
    pub(super) stream: StreamSlot,
    /// Distinguishes this watcher from earlier ones in its slot.
    pub(super) generation: u64,
    pub(super) keys: Keys,
    /// Events after this revision include previous pairs. This is the compact revision at the watcher's creation, or
    /// `i64::MAX` if the watcher did not request previous pairs. As in etcd, a pair that was replaced at or below that
    /// revision is omitted. It is 0 once the retained history has supplied those pairs.
    pub(super) prev_after: i64,
    /// The start revision of the request; 0 means the next revision.
    pub(super) start: i64,
    /// The watcher has received all events below this revision. A synced watcher has also received all events below the
    /// hub's `next`.
    pub(super) next: i64,
    /// The store's next revision when the watcher was created. The watcher starts to catch up only once the hub has
    /// received all events below this revision. That way, the watcher gets its past events together, as it does in
    /// etcd.
    pub(super) next_at_creation: i64,
    pub(super) is_synced: bool,
    /// Compaction canceled the watcher. The cancellation is in the queue, and nothing follows it.
    pub(super) is_canceled: bool,
    pub(super) source: Source,
    /// Whether it has been served from the retained history. It is then canceled rather than miss a previous pair.
    pub(super) has_replayed: bool,
    /// How often in a row a read for this watcher and others was too large. Each time halves the size of its group.
    pub(super) splits: u8,
    pub(super) options: WatchOptions,
    /// Whether the watcher received no event since the last tick.
    pub(super) is_quiet: bool,
    /// Past events that are collected for the next delivery.
    pub(super) past_events: Option<Box<PastEvents>>,
}

impl Watcher {
    /// Whether the watcher is still at its start revision, and that revision is below `revision`. Applies only to
    /// watchers whose start revision was in the past when they were created.
    pub(super) fn starts_below(&self, revision: i64) -> bool {
        self.next == self.start && self.start < self.next_at_creation.min(revision)
    }

    /// Whether the watcher's filters let `event` pass. Does not check the key.
    pub(super) fn passes(&self, event: &SharedEvent) -> bool {
        self.options.passes(event.event().kind)
    }

    /// A reference to this watcher, which is in `slot`.
    pub(super) fn at(&self, slot: u32) -> WatcherRef {
        WatcherRef { slot, generation: self.generation }
    }

    /// Whether the watcher has replayed, and a compaction at `compact` may have removed the previous pair of `event`.
    pub(super) fn has_lost_prev(&self, event: &SharedEvent, compact: i64) -> bool {
        let is_wanted = self.has_replayed && self.options.prev_kv && self.passes(event);
        let event = event.event();
        is_wanted && event.revision.main <= compact && !event.is_create() && event.prev_kv.is_none()
    }

    /// Whether `event` needs a previous pair that is not in memory.
    pub(super) fn lacks_prev(&self, event: &SharedEvent) -> bool {
        event.event().revision.main > self.prev_after && !event.has_prev()
    }
}
