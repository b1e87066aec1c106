//! Tracks the work on a large entry that does not lock the state: decoding the entry, and storing its changes.
//!
//! Each can take several times as long as applying the entry, and delays later entries on all members alike. If that
//! counted as a stall, one client's large write would make every member disconnect its clients.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// Whether the state machine is waiting for such work. It waits for one entry at a time.
#[derive(Debug, Default)]
pub(crate) struct LargeEntryWork(AtomicBool);

impl LargeEntryWork {
    /// Marks the work as running until the returned guard is dropped.
    pub(crate) fn begin(&self) -> Running<'_> {
        self.0.store(true, Relaxed);
        Running(self)
    }

    pub(crate) fn is_running(&self) -> bool {
        self.0.load(Relaxed)
    }
}

/// The guard of [`LargeEntryWork::begin`].
#[must_use]
pub(crate) struct Running<'w>(&'w LargeEntryWork);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.0.store(false, Relaxed);
    }
}
