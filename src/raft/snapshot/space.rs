//! Refuses snapshots that do not fit on the disk, before they fill the disk.
//!
//! A snapshot is optional work: it must not use the disk reserve, or space reserved for the log and the current state.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_space::{Claim, Volume, Writer};

use crate::clock;
use crate::storage::StorageError;

/// The space that must be available for each frame. It is several times the frame size, so that a snapshot that does
/// not fit is aborted while there is still room for commands.
const FRAME_BYTES: u64 = 8 << 20;

/// If a snapshot did not fit, further snapshots are refused for this long, unless space is freed. Without this delay,
/// the same transfer would start again at once.
const RETRY: Duration = Duration::from_secs(60);

/// The disk space for incoming snapshots.
pub(crate) struct SnapshotSpace {
    volume: Arc<Volume>,
    last: Mutex<Transfer>,
}

/// The last transfer that was not refused.
#[derive(Default)]
struct Transfer {
    /// Free disk space when it began.
    free_bytes: u64,
    /// Set if the snapshot did not fit: the earliest time for the next transfer.
    retry_at: Option<Instant>,
}

impl SnapshotSpace {
    pub(crate) fn new(volume: Arc<Volume>) -> SnapshotSpace {
        SnapshotSpace { volume, last: Mutex::default() }
    }

    /// Begins a transfer. Returns false to refuse it. After a snapshot that did not fit, transfers are refused until
    /// enough space has been freed or the retry delay has passed.
    pub(super) fn begin(&self) -> bool {
        let free_bytes = self.volume.measure();
        let mut last = self.last.lock();
        let is_full = free_bytes < last.free_bytes.saturating_add(FRAME_BYTES);
        if is_full && last.retry_at.is_some_and(|at| clock::now() < at) {
            return false;
        }
        *last = Transfer { free_bytes, retry_at: None };
        true
    }

    /// Claims the space for the next frame of a snapshot.
    pub(super) fn claim_frame(&self) -> Result<Claim, StorageError> {
        let mut claim = self.volume.claim(Writer::Optional);
        if claim.try_resize(FRAME_BYTES) {
            return Ok(claim);
        }
        self.last.lock().retry_at = Some(clock::now() + RETRY);
        let text = "it does not fit on the disk; free some disk space, and it is sent again";
        let source = io::Error::new(io::ErrorKind::StorageFull, text);
        Err(StorageError::new("receiving a snapshot", source))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

    use super::*;

    /// Regression: a snapshot that did not fit was received again every second.
    #[test]
    fn snapshot_that_did_not_fit_waits_for_space() {
        const SPACE: u64 = 10 * FRAME_BYTES;
        let free = Arc::new(AtomicU64::new(SPACE));
        let measured = Arc::clone(&free);
        let volume = Volume::new(FRAME_BYTES, move || Ok(measured.load(Relaxed)));
        let space = SnapshotSpace::new(Arc::clone(&volume));
        assert!(space.begin());
        space.claim_frame().unwrap();
        assert!(space.begin(), "a transfer that failed for another reason is repeated at once");
        let promise = volume.promise(SPACE - 2 * FRAME_BYTES + 1);
        let error = space.claim_frame().unwrap_err();
        assert_eq!(error.source.kind(), io::ErrorKind::StorageFull);
        drop(promise);
        assert!(!space.begin(), "its own space is free again, but no more");
        free.store(SPACE + FRAME_BYTES, Relaxed);
        assert!(space.begin());
        space.claim_frame().unwrap();
    }
}
