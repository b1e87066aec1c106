//! The size of the queued commits, which decides whether the writer thread yields the processor.
//!
//! The writer yields between short steps, because clients would notice if it occupied a processor for milliseconds. But
//! each yield may give up a whole time slice, so on a busy machine the writer gets only a few percent of a processor.
//! Once the backlog is long, clients are about to wait for the writer itself, and it stops yielding.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::thread;

/// A backlog above this size is long. It is below the size at which paused callers resume, which is half of
/// `limits::STORAGE_BACKLOG_BYTES_MAX`.
const SHORT_BYTES_MAX: usize = 4 << 20;

/// The bytes of the commits that are not applied yet, excluding background work. Clones share the count.
#[derive(Clone, Default)]
pub(crate) struct Backlog(Arc<AtomicUsize>);

impl Backlog {
    pub(super) fn bytes(&self) -> usize {
        self.0.load(Relaxed)
    }

    pub(super) fn add(&self, bytes: usize) {
        self.0.fetch_add(bytes, Relaxed);
    }

    /// Subtracts `bytes`, and returns the previous size.
    pub(super) fn subtract(&self, bytes: usize) -> usize {
        self.0.fetch_sub(bytes, Relaxed)
    }

    pub(super) fn is_short(&self) -> bool {
        self.bytes() <= SHORT_BYTES_MAX
    }

    /// Yields the processor, unless the writer has fallen behind.
    pub(super) fn yield_if_short(&self) {
        if self.is_short() {
            thread::yield_now();
        }
    }
}
