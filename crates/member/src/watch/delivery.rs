//! What a watch stream yields: events, progress notifications and cancellations.

use super::event::{Events, SharedEvent};
use super::group::Keys;

/// An item of a watch stream.
#[derive(Debug, Clone)]
pub enum Delivery {
    /// Events for one watcher. A revision is never split across deliveries.
    Events {
        /// The watcher.
        watch_id: i64,
        /// The watcher has received all its events up to this revision.
        revision: i64,
        /// The events.
        events: Events,
        /// Events after this revision include the key's previous key-value pair (`prev_kv`).
        prev_after: i64,
        /// Whether the delivery may be split into several responses.
        fragment: bool,
    },
    /// The watcher has received all its events up to `revision`. Id -1 means all watchers of the stream.
    Progress {
        /// The watcher.
        watch_id: i64,
        /// The reported revision.
        revision: i64,
    },
    /// The watcher was canceled because compaction removed events that it still needed, or because they do not fit into
    /// memory. Either way, its client has to read the keys again.
    Compacted {
        /// The watcher.
        watch_id: i64,
        /// The compact revision: the lowest one from which a watcher can start.
        compact_revision: i64,
        /// Whether the cause is the size of the revision before `compact_revision`.
        is_too_large: bool,
        /// What the watcher has watched. Boxed, so that other deliveries stay small.
        keys: Box<Keys>,
    },
}

impl Delivery {
    /// The id of the watcher; -1 means all watchers of the stream.
    pub fn watch_id(&self) -> i64 {
        match self {
            Delivery::Events { watch_id, .. }
            | Delivery::Progress { watch_id, .. }
            | Delivery::Compacted { watch_id, .. } => *watch_id,
        }
    }

    /// Number of events.
    pub(super) fn events(&self) -> usize {
        match self {
            Delivery::Events { events, .. } => events.as_slice().len(),
            Delivery::Progress { .. } | Delivery::Compacted { .. } => 0,
        }
    }

    /// Memory use of the events.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Delivery::Events { events, .. } => {
                events.as_slice().iter().map(SharedEvent::bytes).sum()
            }
            Delivery::Progress { .. } | Delivery::Compacted { .. } => 0,
        }
    }
}
