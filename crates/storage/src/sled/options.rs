//! The options of a store, and their defaults.

use std::sync::Arc;
use std::time::Duration;

use quorate_space::Volume;

/// Tuning options of the store.
#[derive(Debug, Clone)]
pub struct SledOptions {
    /// Bytes of leaves that sled keeps in memory after reading them from disk.
    pub cache_bytes: usize,
    /// Flush when the oldest unflushed commit reaches this age. The flush is postponed while flushes are slow.
    pub flush_interval: Duration,
    /// Flush when this many writes are unflushed, which bounds the duration of a flush. The limit is doubled while
    /// flushes are slow.
    pub flush_writes_max: usize,
    /// Like `flush_writes_max`, but for the number of unflushed bytes.
    pub flush_bytes_max: usize,
    /// Reopen sled after this many bytes were written, because sled keeps written data in memory until it is reopened.
    /// The limit is three times as high while reopens take much of the time, and a quarter while they take very little.
    pub reopen_bytes: usize,
    /// Start a new segment of append-only pairs, or a new value file, when the current one has reached this size. A
    /// large store has larger files.
    pub segment_bytes: u64,
    /// Start to verify the value files this long after the store was opened.
    pub scrub_delay: Duration,
    /// While the free disk space is below this threshold, the writer looks up which leaves a flush will rewrite, to
    /// estimate the space that it needs. After each flush, it also returns the unused space within files to the file
    /// system.
    pub low_space_bytes: u64,
    /// The disk space that the store shares with the rest of the member. `None` if it has the disk to itself.
    pub volume: Option<Arc<Volume>>,
}

impl Default for SledOptions {
    fn default() -> Self {
        SledOptions {
            cache_bytes: 8 << 20,
            flush_interval: Duration::from_secs(1),
            flush_writes_max: 50_000,
            flush_bytes_max: 8 << 20,
            reopen_bytes: 16 << 20,
            segment_bytes: 4 << 20,
            scrub_delay: Duration::from_secs(600),
            low_space_bytes: 1 << 30,
            volume: None,
        }
    }
}
