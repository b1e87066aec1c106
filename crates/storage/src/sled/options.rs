//! The options of a store, and their defaults.

use std::sync::Arc;
use std::time::Duration;

use quorate_space::Volume;

/// Tuning options of the store.
#[derive(Debug, Clone)]
pub struct SledOptions {
    /// Bytes of leaves that sled keeps in memory after reading them from disk.
    pub cache_bytes: usize,
    /// Flush when the oldest unflushed commit reaches this age; later if flushes take long.
    pub flush_interval: Duration,
    /// Flush when this many writes are unflushed, which bounds the duration of a flush. The limit is twice as high
    /// while flushes take long.
    pub flush_writes_max: usize,
    /// The same limit in bytes.
    pub flush_bytes_max: usize,
    /// Reopen sled after this many written bytes, which it keeps in memory until then. The limit is up to three times
    /// as high if reopening takes long because the disk is slow.
    pub reopen_bytes: usize,
    /// Start a new segment of append-only pairs when the current one has reached this size.
    pub segment_bytes: u64,
    /// While less disk space than this is free, look up the leaves that a flush will write, and return free space within
    /// files to the file system after each flush.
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
            low_space_bytes: 1 << 30,
            volume: None,
        }
    }
}
