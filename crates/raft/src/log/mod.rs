//! The replicated log.
//!
//! - `store`: openraft's log storage on top of the write-ahead log.
//! - `cache`: the newest entries and the log's bounds, in memory.
//! - `lineage`: which leader wrote each entry, including purged ones.
//! - `flush_times`: how long flushes take.
//! - `pins`: retains log for members that are receiving a snapshot.
//! - `PurgePoint`: which followers need a snapshot because the log was purged.

mod cache;
mod flush_times;
mod lineage;
mod pins;
mod store;

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

pub use lineage::Lineage;
pub(crate) use lineage::{Claim, Contradiction};
pub(crate) use pins::{LogPins, SnapshotTransfer};
pub use store::LogStore;

use crate::types::LogId;

/// Whether a log that ends with `last` is at least as up to date as one that ends with `entry`. An empty log is not.
pub(super) fn reaches(last: Option<LogId>, entry: LogId) -> bool {
    last.is_some_and(|last| last >= entry)
}

/// Entries up to this point were purged or are about to be. A follower that needs them gets a snapshot.
#[derive(Default)]
pub(crate) struct PurgePoint {
    index: AtomicU64,
}

impl PurgePoint {
    /// Declares that entries up to `index` will be purged, even if a follower needs them.
    pub(crate) fn raise(&self, index: u64) {
        self.index.fetch_max(index, Relaxed);
    }

    /// Whether a follower whose log matches up to `matched` needs a purged entry.
    ///
    /// The caller then ends the follower's append stream, because openraft postpones the purge while it is open.
    pub(crate) fn needs_snapshot(&self, matched: u64) -> bool {
        matched < self.index.load(Relaxed)
    }
}
