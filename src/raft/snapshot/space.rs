//! Refuses snapshots that do not fit on the disk, before they fill it up.
//!
//! A storage that runs out of space cannot be closed: its memory, threads and open files are lost until the member is
//! started again. The log and the current state need the space, too.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::clock;
use crate::raft::StateDir;
use crate::storage::StorageError;

/// A transfer is aborted if free disk space falls below this. The storage may still write more than half of this amount
/// after the last check.
pub(super) const FREE_BYTES_MIN: u64 = 32 << 20;

/// How long a snapshot is refused after one did not fit, unless space was freed. Otherwise, the leader would send it
/// again at once.
const RETRY: Duration = Duration::from_secs(60);

/// The disk space for incoming snapshots.
pub(crate) struct SnapshotSpace {
    state_dir: Arc<dyn StateDir>,
    last: Mutex<Transfer>,
}

/// The last transfer that was not refused.
#[derive(Default)]
struct Transfer {
    /// Free disk space when it began.
    free_bytes: u64,
    /// If it did not fit: when the next one may begin.
    retry_at: Option<Instant>,
}

impl SnapshotSpace {
    pub(crate) fn new(state_dir: Arc<dyn StateDir>) -> SnapshotSpace {
        SnapshotSpace { state_dir, last: Mutex::default() }
    }

    /// Begins a transfer. Returns false if the last one did not fit and this one would not either.
    pub(super) fn begin(&self) -> bool {
        let free_bytes = self.state_dir.free_bytes();
        let mut last = self.last.lock();
        let is_full = free_bytes < last.free_bytes.saturating_add(FREE_BYTES_MIN);
        if is_full && last.retry_at.is_some_and(|at| clock::now() < at) {
            return false;
        }
        *last = Transfer { free_bytes, retry_at: None };
        true
    }

    /// Checks that there is space for the next part of a snapshot.
    pub(super) fn check(&self) -> Result<(), StorageError> {
        if self.state_dir.free_bytes() >= FREE_BYTES_MIN {
            return Ok(());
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
    use crate::level::ClusterVersion;
    use crate::raft::StagedStore;

    /// A fake disk that only reports its free space.
    struct Disk(AtomicU64);

    impl StateDir for Disk {
        fn stage(&self) -> Result<StagedStore, StorageError> {
            unreachable!("no data is received")
        }

        fn free_bytes(&self) -> u64 {
            self.0.load(Relaxed)
        }

        fn record_version(&self, _: ClusterVersion) -> Result<(), StorageError> {
            Ok(())
        }

        fn remove_replaced(&self) -> Result<(), StorageError> {
            Ok(())
        }
    }

    /// Regression: a snapshot that did not fit was received again every second.
    #[test]
    fn snapshot_that_did_not_fit_waits_for_space() {
        const SPACE: u64 = 10 * FREE_BYTES_MIN;
        let disk = Arc::new(Disk(SPACE.into()));
        let space = SnapshotSpace::new(Arc::<Disk>::clone(&disk));
        assert!(space.begin());
        space.check().unwrap();
        assert!(space.begin(), "a transfer that failed for another reason is repeated at once");
        disk.0.store(FREE_BYTES_MIN - 1, Relaxed);
        let error = space.check().unwrap_err();
        assert_eq!(error.source.kind(), io::ErrorKind::StorageFull);
        disk.0.store(SPACE, Relaxed);
        assert!(!space.begin(), "its own space is free again, but no more");
        disk.0.store(SPACE + FREE_BYTES_MIN, Relaxed);
        assert!(space.begin());
        space.check().unwrap();
    }
}
