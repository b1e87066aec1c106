//! Refuses snapshots that do not fit on the disk, before they fill the disk.
//!
//! A snapshot is optional work: it must not use the disk reserve, or space reserved for the log and the current state.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_space::{Claim, Volume, Writer};
use quorate_storage::StorageError;

/// The space that must be available for each frame. It is several times the frame size, so that a snapshot that does
/// not fit is aborted while there is still room for commands.
const FRAME_BYTES: u64 = 8 << 20;

/// If a snapshot did not fit, further snapshots are refused for this many times the duration of its transfer, unless
/// space is freed. This limits the time spent on futile transfers. A short transfer is repeated soon, because the
/// shortage may be over although there is no more free space than when it began.
const RETRY_DELAY_FACTOR: u32 = 10;

const RETRY_DELAY_MAX: Duration = Duration::from_secs(60);

/// The disk space for incoming snapshots.
pub(crate) struct SnapshotSpace {
    volume: Arc<Volume>,
    last: Mutex<Transfer>,
}

/// The last transfer that was not refused.
#[derive(Default)]
struct Transfer {
    began_at: Option<Instant>,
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
    pub(crate) fn begin(&self, now: Instant) -> bool {
        let free_bytes = self.volume.measure();
        let mut last = self.last.lock();
        let is_full = free_bytes < last.free_bytes.saturating_add(FRAME_BYTES);
        if is_full && last.retry_at.is_some_and(|at| now < at) {
            return false;
        }
        *last = Transfer { began_at: Some(now), free_bytes, retry_at: None };
        true
    }

    /// Claims the space for the next frame of a snapshot.
    pub(crate) fn claim_frame(&self, now: Instant) -> Result<Claim, StorageError> {
        let mut claim = self.volume.claim(Writer::Optional);
        if claim.try_resize(FRAME_BYTES) {
            return Ok(claim);
        }
        let mut last = self.last.lock();
        let delay = |began_at| now.saturating_duration_since(began_at) * RETRY_DELAY_FACTOR;
        last.retry_at = last.began_at.map(|at| now + delay(at).min(RETRY_DELAY_MAX));
        let text = "it does not fit on the disk; free some disk space, and it is sent again";
        let source = io::Error::new(io::ErrorKind::StorageFull, text);
        Err(StorageError::new("receiving a snapshot", source))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

    use quorate_tasks::clock;

    use super::*;

    const SPACE: u64 = 10 * FRAME_BYTES;

    /// Regression: a snapshot that did not fit was received again every second.
    #[test]
    fn snapshot_that_did_not_fit_waits_for_space() {
        let free = Arc::new(AtomicU64::new(SPACE));
        let measured = Arc::clone(&free);
        let volume = Volume::new(FRAME_BYTES, move || Ok(measured.load(Relaxed)));
        let space = SnapshotSpace::new(Arc::clone(&volume));
        let start = clock::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        assert!(space.begin(at(0)));
        space.claim_frame(at(0)).unwrap();
        assert!(
            space.begin(at(0)),
            "a transfer that failed for another reason is repeated at once"
        );
        let promise = volume.promise(SPACE - 2 * FRAME_BYTES + 1);
        let error = space.claim_frame(at(5)).unwrap_err();
        assert_eq!(error.source.kind(), io::ErrorKind::StorageFull);
        drop(promise);
        assert!(!space.begin(at(30)), "its own space is free again, but no more");
        free.store(SPACE + FRAME_BYTES, Relaxed);
        assert!(space.begin(at(30)));
        space.claim_frame(at(30)).unwrap();
    }

    /// Regression: a snapshot arrived after space was freed, but before the storage had resumed. The member then
    /// refused snapshots for a minute.
    #[test]
    fn retry_delay_follows_the_duration_of_the_transfer() {
        for (transfer_ms, delay_ms) in [(50, 500), (600_000, 60_000)] {
            let volume = Volume::new(FRAME_BYTES, || Ok(SPACE));
            let space = SnapshotSpace::new(Arc::clone(&volume));
            let start = clock::now();
            let at = |ms| start + Duration::from_millis(ms);
            let pause = volume.pause(1);
            assert!(space.begin(start));
            space.claim_frame(at(transfer_ms)).unwrap_err();
            drop(pause);
            assert!(!space.begin(at(transfer_ms + delay_ms - 1)));
            assert!(space.begin(at(transfer_ms + delay_ms)));
        }
    }
}
