//! Backpressure: waits while the storage's queue is too long.

use std::sync::Arc;

use quorate_storage::Backend;
use tokio::sync::Notify;

/// A limit for the bytes in a storage's write queue.
pub(crate) struct BacklogLimit {
    bytes_max: usize,
    drained: Arc<Notify>,
}

impl BacklogLimit {
    pub(crate) fn new(bytes_max: usize) -> BacklogLimit {
        BacklogLimit { bytes_max, drained: Arc::default() }
    }

    /// Subscribes to `backend`, which sends a notification when its queue has shrunk to seven eighths of the limit.
    pub(crate) fn attach(&self, backend: &dyn Backend) {
        let drained = Arc::clone(&self.drained);
        backend.on_drain(self.bytes_max / 8 * 7, Box::new(move || drained.notify_one()));
    }

    /// Waits while the queue is longer than the limit. `backlog_bytes` returns its current length.
    pub(crate) async fn wait(&self, backlog_bytes: impl Fn() -> usize) {
        while backlog_bytes() > self.bytes_max {
            self.drained.notified().await;
        }
    }
}
