//! Moves the long values that were written below feature level 3 to value files, slowly enough not to delay writes.

use std::time::Duration;

use quorate_raft::{DiskSpace, StateLock};
use quorate_storage::StorageError;
use quorate_tasks as tasks;

/// The pause between two steps, which limits the migration to about 12 MiB per second.
const PAUSE: Duration = Duration::from_millis(20);

/// A step waits while the storage has more than this many bytes queued, counting both its backlog and background work.
const QUEUED_BYTES_MAX: usize = 4 << 20;

/// The migration stops unless the disk has room for this many more bytes.
const ROOM_BYTES_MIN: u64 = 1 << 30;

/// Migrates until nothing is left, there is too little room, or `is_interrupted` returns true. Must not run
/// concurrently with a compaction.
pub(crate) async fn run(
    state: &StateLock,
    disk: &DiskSpace,
    quota_bytes: u64,
    is_interrupted: impl Fn() -> bool,
) -> Result<(), StorageError> {
    loop {
        let Some(mut step) = state.read().begin_migration() else { return Ok(()) };
        let backend = state.backend();
        // Leave room for clients: values can grow when they move, because they are then compressed one by one.
        let is_near_quota = quota_bytes > 0 && backend.size_bytes() > quota_bytes / 4 * 3;
        if is_near_quota || disk.room_bytes() < ROOM_BYTES_MIN {
            return Ok(());
        }
        step.read()?;
        loop {
            let is_busy = backend.background_bytes().saturating_add(backend.backlog_bytes())
                > QUEUED_BYTES_MAX;
            let is_done = !is_busy && state.write().finish_migration(&mut step)?;
            tasks::sleep_blocking(PAUSE).await;
            if is_interrupted() {
                return Ok(());
            }
            if is_done {
                break;
            }
        }
    }
}
