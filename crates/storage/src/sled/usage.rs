//! Tracks how much of the space in sled's files is in use.
//!
//! A flush writes changed leaves to other slots (fixed-size places in sled's files), and the old slots become free. So
//! the files can grow to twice the size of the data although nothing was added. This free space must not count towards
//! a quota, so only the slots in use are counted. They are recounted whenever many leaves have changed. Between
//! recounts, the count is increased after each flush by an upper bound of the bytes that the flush has written.

use std::path::Path;
use std::{fs, io};

use super::slots;

/// The slots are recounted when 1/`LEAVES_PER_CHANGE` of the leaves have changed. At this ratio, counting takes much
/// less time than writing the changed leaves did.
const LEAVES_PER_CHANGE: u64 = 8;

/// What a flush has written.
pub(super) struct Flushed {
    /// Leaves that were written or removed.
    pub(super) leaves: u64,
    /// Bytes of the written leaves.
    pub(super) leaf_bytes: u64,
    /// Bytes of the keys and values that have changed.
    pub(super) pair_bytes: u64,
}

/// The size of sled's files and of the data in them.
pub(super) struct Usage {
    /// Disk space that the files use.
    disk_bytes: u64,
    /// The bytes in use at the last count, plus an upper bound of the bytes added since.
    used_bytes: u64,
    /// The number of leaves at the last count. `changed_leaves` is the number of leaves that have changed since.
    leaves: u64,
    changed_leaves: u64,
}

impl Usage {
    /// Measures the database in `database_dir`. Must not run during a flush.
    pub(super) fn measure(database_dir: &Path) -> io::Result<Usage> {
        let disk_bytes = disk_bytes(database_dir)?;
        // If sled's metadata cannot be read, free slots count as used.
        let (leaves, used_bytes) = slots::count_used(database_dir).unwrap_or((0, disk_bytes));
        Ok(Usage { disk_bytes, used_bytes, leaves, changed_leaves: 0 })
    }

    /// Updates the usage after a flush. Recounts the slots only if many leaves have changed.
    pub(super) fn update(&mut self, database_dir: &Path, flushed: &Flushed) -> io::Result<()> {
        self.changed_leaves += flushed.leaves;
        if self.changed_leaves * LEAVES_PER_CHANGE >= self.leaves {
            *self = Usage::measure(database_dir)?;
            return Ok(());
        }
        self.disk_bytes = disk_bytes(database_dir)?;
        // Use the lower of two estimates. `pair_bytes` is too high for small pairs, which are compressed together.
        // `slot_bytes` is too high for a large leaf with few changes. `slot_bytes` adds a quarter, because a slot is up
        // to that much larger than its leaf. It ignores that the slot of a very large leaf can be up to a half larger.
        let slot_bytes = flushed.leaf_bytes + flushed.leaf_bytes / 4;
        self.used_bytes += flushed.pair_bytes.min(slot_bytes);
        Ok(())
    }

    /// Disk space that the files use.
    pub(super) fn disk_bytes(&self) -> u64 {
        self.disk_bytes
    }

    /// Disk space that the files use, not counting free slots.
    pub(super) fn used_bytes(&self) -> u64 {
        self.used_bytes.min(self.disk_bytes)
    }
}

/// Disk space that the files below `dir` use.
pub(super) fn disk_bytes(dir: &Path) -> io::Result<u64> {
    use std::os::unix::fs::MetadataExt as _;

    let mut sum = 0;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        sum += match entry.metadata() {
            // Count a missing file as empty: sled removes files in the background.
            Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
            Ok(metadata) if metadata.is_dir() => disk_bytes(&entry.path())?,
            metadata => metadata?.blocks() * 512,
        };
    }
    Ok(sum)
}
