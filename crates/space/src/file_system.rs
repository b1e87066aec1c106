//! Measures how much a real file system lets the member write: its free blocks and inodes, and the quotas on both.
//!
//! A shortage of inodes is reported as a shortage of bytes, so that it has the same effects as a full disk.

use std::fs::File;
use std::io;
use std::path::Path;

use quorate_os::{Quotas, refuses_files};

/// The fixed part of the reserve. `Volume::set_upkeep_bytes` adds a part that grows with the state.
pub(crate) const RESERVE_BYTES: u64 = 16 << 20;

/// With fewer free inodes, commands that add data are refused.
const RESERVE_INODES: u64 = 32;

/// With fewer free inodes, the storage pauses. The log continues in the files that it has.
const FLUSH_INODES: u64 = 8;

/// The file system that contains a directory.
pub(crate) struct FileSystem {
    dir: File,
    /// The member's files are charged to these quotas.
    quotas: Quotas,
}

impl FileSystem {
    pub(crate) fn open(dir: &Path) -> io::Result<FileSystem> {
        let dir = File::open(dir)?;
        Ok(FileSystem { quotas: Quotas::of(&dir.metadata()?), dir })
    }

    pub(crate) fn free_bytes(&self) -> io::Result<u64> {
        let space = rustix::fs::fstatvfs(&self.dir)?;
        // A file system that reports no size, or no number of inodes, counts as unlimited.
        let bytes = space.f_bavail.saturating_mul(space.f_frsize);
        let bytes = if space.f_blocks == 0 { u64::MAX } else { bytes };
        // Confirm that there is no free inode, because some FUSE file systems always report none.
        let counts_inodes = space.f_files > 0 && (space.f_favail > 0 || refuses_files(&self.dir));
        let inodes = if counts_inodes { space.f_favail } else { u64::MAX };
        let quotas = self.quotas.allowances().map(|left| usable_bytes(left.bytes, left.inodes));
        Ok(quotas.fold(usable_bytes(bytes, inodes), u64::min))
    }
}

/// Caps `free_bytes` if inodes are short. The crate's documentation says who may use which part of the reserve.
fn usable_bytes(free_bytes: u64, free_inodes: u64) -> u64 {
    match free_inodes {
        ..FLUSH_INODES => free_bytes.min(RESERVE_BYTES / 16),
        FLUSH_INODES..RESERVE_INODES => free_bytes.min(RESERVE_BYTES / 2),
        RESERVE_INODES.. => free_bytes,
    }
}
