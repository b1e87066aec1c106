//! What repairs keep in the data directory: the permission to form a cluster, the mark of a divergence, and the
//! files that were set aside.
//!
//! ```text
//! <data-dir>/damaged-<time>/member/          damaged or diverged files, which are never deleted
//! <wal-dir>/damaged-<time>/{IDENTITY,wal/}   the same for a log outside of the data directory
//! <data-dir>/old-restore-<time>/             a restore that has met a running cluster
//! ```

use std::path::{Path, PathBuf};
use std::{fs, io};

use quorate_tasks::clock;
use time::OffsetDateTime;

use super::files::{create_synced, lock, sync};
use super::names::{
    CONTINUE_ALONE, DAMAGED_PREFIX, DIVERGED, IDENTITY, INIT, MEMBER, OLD_PREFIX, RESTORE, WAL,
};
use super::{DataDir, DataDirError, at, log_entries};

impl DataDir {
    /// Whether the operator has allowed this member to form a cluster.
    pub fn may_form_cluster(&self) -> bool {
        self.member.join(INIT).exists()
    }

    /// Withdraws that permission.
    pub fn forbid_forming(&self) -> Result<(), DataDirError> {
        self.remove_mark(INIT)
    }

    /// Whether the data is marked as differing from that of the majority.
    pub fn has_diverged(&self) -> bool {
        self.member.join(DIVERGED).exists()
    }

    /// Durably sets or removes that mark.
    pub fn set_diverged(&self, has_diverged: bool) -> Result<(), DataDirError> {
        if !has_diverged {
            return self.remove_mark(DIVERGED);
        }
        let path = self.member.join(DIVERGED);
        fs::File::create(&path).map_err(at(&path))?;
        sync(&self.member)
    }

    fn remove_mark(&self, name: &str) -> Result<(), DataDirError> {
        let path = self.member.join(name);
        match fs::remove_file(&path) {
            Ok(()) => sync(&self.member),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(at(&path)(error)),
        }
    }
}

/// Deletes a request that `quoratectl` 0.8.0 has left, so that it does not act after a rollback either.
pub fn discard_continue_alone(data_dir: &Path) {
    if fs::remove_file(data_dir.join(MEMBER).join(CONTINUE_ALONE)).is_ok() {
        tracing::warn!(
            "a request to continue alone from quoratectl 0.8.0 is ignored. If the majority is lost, run the current \
             `quoratectl member continue-alone` while this member runs"
        );
    }
}

/// A new name for a directory with old data, such as `old-20261218T170000.123Z`.
pub fn old_name() -> String {
    let nanoseconds = i128::from(clock::unix_ms()) * 1_000_000;
    let now = OffsetDateTime::from_unix_timestamp_nanos(nanoseconds)
        .unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let date = format!("{:04}{:02}{:02}", now.year(), u8::from(now.month()), now.day());
    let (hour, minute, second, millis) = now.to_hms_milli();
    format!("{OLD_PREFIX}{date}T{hour:02}{minute:02}{second:02}.{millis:03}Z")
}

/// Like [`DataDir::has_diverged`], for a directory that may be locked.
pub fn has_diverged(data_dir: &Path) -> bool {
    data_dir.join(MEMBER).join(DIVERGED).exists()
}

/// Whether `data_dir` still has files that were set aside after they had diverged.
pub fn has_diverged_copy(data_dir: &Path) -> bool {
    fs::read_dir(data_dir).into_iter().flatten().flatten().any(|entry| {
        entry.file_name().to_string_lossy().starts_with(DAMAGED_PREFIX)
            && has_diverged(&entry.path())
    })
}

/// Locks a data directory that cannot be opened, so that `quoratectl` sees that its member runs.
pub fn lock_damaged(data_dir: &Path) -> Result<fs::File, DataDirError> {
    lock(&data_dir.join(MEMBER))
}

/// Moves the files of a member into a new subdirectory, so that its next start finds no data. Returns the subdirectory
/// of `data_dir`.
///
/// The files of `data_dir` move last. So after a crash partway through, the next start still finds damage, and calls
/// this function again.
pub fn set_aside(data_dir: &Path, wal_dir: Option<&Path>) -> Result<PathBuf, DataDirError> {
    let name = format!("{DAMAGED_PREFIX}{}", clock::unix_ms());
    let _member_lock = lock(&data_dir.join(MEMBER))?;
    if let Some(home) = wal_dir {
        let _log_lock = lock(home)?;
        move_into(home, &name, &[IDENTITY, WAL])?;
    }
    move_into(data_dir, &name, &[MEMBER])
}

/// Moves a restore that was refused into a new subdirectory of `data_dir`, and returns that. One that `has_etcd_format`
/// is laid out like the files of an etcd, and may have a log in `wal_dir`.
pub fn set_restore_aside(
    data_dir: &Path,
    wal_dir: Option<&Path>,
    has_etcd_format: bool,
) -> Result<PathBuf, DataDirError> {
    let name = format!("{OLD_PREFIX}restore-{}", clock::unix_ms());
    let kept = move_into(data_dir, &name, &[if has_etcd_format { MEMBER } else { RESTORE }])?;
    if let Some(home) = wal_dir.filter(|home| has_etcd_format && home.exists()) {
        let entries = log_entries(home).map_err(at(home))?;
        move_into(home, &name, &Vec::from_iter(entries.iter().filter_map(|name| name.to_str())))?;
    }
    Ok(kept)
}

/// Durably moves those of `entries` that exist in `dir` to its new subdirectory `name`.
fn move_into(dir: &Path, name: &str, entries: &[&str]) -> Result<PathBuf, DataDirError> {
    let target = dir.join(name);
    create_synced(&target)?;
    for entry in entries.iter().filter(|entry| dir.join(entry).exists()) {
        let path = dir.join(entry);
        fs::rename(&path, target.join(entry)).map_err(at(&path))?;
        sync(&target)?;
        sync(dir)?;
    }
    Ok(target)
}
