//! Watch streams for APIs.

use quorate_base::limits;

use crate::watch::{Keys, Revisions, Totals, WatchStream};
use crate::{Reads, Worker};

impl Reads {
    /// Opens a watch stream on the thread of `worker`.
    pub fn watch(&self, worker: &Worker) -> WatchStream {
        WatchStream::open(worker.hub(), limits::WATCH_QUEUE_BYTES_MAX)
    }

    /// The current and the compact revision, which are needed to create a watcher.
    pub fn revisions(&self) -> Revisions {
        let lock = &self.node.state;
        lock.summarize(
            |known| Revisions { current: lock.revision(), compact: known.compact_revision },
            |state| Revisions { current: state.revision(), compact: state.compact_revision() },
        )
    }

    /// Whether retention may have kept the events of `keys` from the compacted revision `start` on. Never waits.
    pub fn may_replay(&self, keys: &Keys, start: i64) -> bool {
        // If the state is busy, the replay itself decides.
        self.node.state.summarize(|_| true, |state| state.may_replay(keys.range(), start))
    }

    /// Watch statistics, for the metrics.
    pub fn watch_totals(&self) -> Totals {
        self.feed.totals()
    }
}
