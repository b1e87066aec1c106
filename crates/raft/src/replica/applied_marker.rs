//! A file that names the last entry that this member has ever applied. The state cannot tell, because it is written in
//! the background and falls back to an earlier entry when the process is killed.
//!
//! **Invariant:** an entry is recorded before any client can see its effects.
//!
//! The file is not flushed. What it records has happened, but it is complete only as long as the page cache lives. So
//! it also names its *origin*: the boot of the machine, and the file itself. If the origin has changed, the member may
//! have applied any entry that is in its log at that time.
//!
//! | bytes | meaning |
//! |---|---|
//! | 0 to 7 | the highest index that was applied, little-endian |
//! | 8 to 15 | the index up to which entries may have been applied without a record |
//! | 16 to 127 | the origin as text: the kernel's boot id, and the file's inode number and time of creation |
//!
//! The applying thread writes each index itself, because another thread would add a wake-up to every write. That blocks
//! if the file system is frozen, so entries move off the raft thread after a slow write.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::time::UNIX_EPOCH;

/// The size of the file: two indexes, and the origin as text. It is overwritten in place, within one sector.
const FILE_BYTES: usize = 128;

/// Whether an earlier process of this member has applied an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Past {
    Applied,
    NeverApplied,
    Unknown,
}

/// The open file, and what it said at startup.
#[derive(Debug)]
pub(crate) struct AppliedMarker {
    file: File,
    /// The entries up to this index were applied.
    applied: u64,
    /// The entries up to this index may have been applied without a record.
    unknown: u64,
}

impl AppliedMarker {
    /// Opens or creates the file at `path`. `last_index` is the last entry that the member has. `is_maintained` is false
    /// if a release that ignores the file may have run since it was written.
    pub(crate) fn open(path: &Path, last_index: u64, is_maintained: bool) -> io::Result<Self> {
        let mut options = OpenOptions::new();
        let mut file = options.read(true).write(true).create(true).mode(0o600).open(path)?;
        let mut applied = [0; 8];
        let mut unknown = [0; 8];
        let mut stored = [0; FILE_BYTES - 16];
        let fields = [&mut applied[..], &mut unknown, &mut stored];
        let is_whole = fields.into_iter().all(|field| file.read_exact(field).is_ok());
        let applied = u64::from_le_bytes(applied);
        let unknown = u64::from_le_bytes(unknown);
        let origin = origin(&file);
        let is_same =
            origin.as_ref().is_some_and(|origin| stored.trim_ascii_end() == origin.as_bytes());
        // A record beyond the end of the log belongs to another log.
        let is_own_log = applied <= last_index;
        let applied = if is_own_log { applied } else { 0 };
        // If the record may be incomplete, any entry of the log may have been applied.
        let is_complete = is_own_log && is_whole && is_same && is_maintained;
        let unknown = if is_complete { unknown } else { last_index };
        let mut content = [applied.to_le_bytes(), unknown.to_le_bytes()].concat();
        content.extend(origin.unwrap_or_default().bytes());
        content.resize(FILE_BYTES, b' ');
        file.write_all_at(&content, 0)?;
        Ok(AppliedMarker { file, applied, unknown })
    }

    /// What earlier processes did with the entry `index`.
    pub(crate) fn past(&self, index: u64) -> Past {
        if index <= self.applied {
            Past::Applied
        } else if index <= self.unknown {
            Past::Unknown
        } else {
            Past::NeverApplied
        }
    }

    /// Records that the entry `index` was applied.
    pub(crate) fn record(&self, index: u64) {
        if index > self.applied && self.file.write_all_at(&index.to_le_bytes(), 0).is_err() {
            // An empty file means "unknown", whereas an outdated one would mean "never applied".
            self.file.set_len(0).ok();
        }
    }
}

/// A text that differs after a reboot, and for a copy of `file`; `None` if the system has no boot id.
fn origin(file: &File) -> Option<String> {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let metadata = file.metadata().ok()?;
    // Include the time of creation, because inode numbers are reused.
    let created = metadata.created().ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok());
    Some(format!("{} {} {}", boot.trim(), metadata.ino(), created.unwrap_or_default().as_nanos()))
}

#[cfg(test)]
mod tests {
    use super::Past::{Applied, NeverApplied, Unknown};
    use super::*;

    /// Applies the entries up to 5 of 7, and restarts after `between`. Returns the past of the entries 5, 6 and 8.
    fn after(is_maintained: bool, between: fn(&Path)) -> [Past; 3] {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("marker");
        AppliedMarker::open(&path, 0, false).unwrap().record(5);
        between(&path);
        // Neither a replay nor another start changes what is known.
        AppliedMarker::open(&path, 7, is_maintained).unwrap().record(3);
        let marker = AppliedMarker::open(&path, 9, true).unwrap();
        [5, 6, 8].map(|index| marker.past(index))
    }

    fn overwrite(path: &Path, offset: u64) {
        let file = OpenOptions::new().write(true).open(path).unwrap();
        file.write_all_at(b"other", offset).unwrap();
    }

    #[test]
    fn entry_is_never_applied_only_if_the_record_is_complete() {
        assert_eq!(after(true, |_| {}), [Applied, NeverApplied, NeverApplied]);
        let incomplete = [Applied, Unknown, NeverApplied];
        assert_eq!(after(false, |_| {}), incomplete, "an older release has run");
        assert_eq!(after(true, |path| overwrite(path, 16)), incomplete, "another boot");
        let restore = |path: &Path| {
            fs::copy(path, path.with_extension("copy")).unwrap();
            fs::rename(path.with_extension("copy"), path).unwrap();
        };
        assert_eq!(after(true, restore), incomplete);
        let lost = [Unknown, Unknown, NeverApplied];
        assert_eq!(after(true, |path| fs::remove_file(path).unwrap()), lost);
        assert_eq!(after(true, |path| overwrite(path, 0)), lost);
    }
}
