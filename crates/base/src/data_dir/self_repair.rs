//! What repairs keep in the data directory: the permissions to form a cluster and to continue alone, the mark of a
//! divergence, and the files that were set aside.
//!
//! ```text
//! <data-dir>/damaged-<time>/member/          damaged or diverged files, which are never deleted
//! <wal-dir>/damaged-<time>/{IDENTITY,wal/}   the same for a log outside of the data directory
//! <data-dir>/old-restore-<time>/             a restore that has met a running cluster
//! ```

use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};
use std::{fs, io};

use quorate_tasks::clock;

use super::files::{create_synced, lock, sync};
use super::names::{
    CONTINUE_ALONE, DAMAGED_PREFIX, DIVERGED, IDENTITY, INIT, MEMBER, OLD_PREFIX, RESTORE, WAL,
};
use super::{DataDir, DataDirError, at, log_entries};

/// The cluster may have recovered since an older request.
const CONTINUE_ALONE_LIFETIME: Duration = Duration::from_secs(3600);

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

/// Uses up a request of `quoratectl member continue-alone`, and returns whether there was one that has not expired. Call
/// this before anything else can fail: a request that outlived its start could take effect during some later outage, and
/// discard all writes since.
pub fn take_continue_alone(data_dir: &Path) -> Result<bool, DataDirError> {
    let member = data_dir.join(MEMBER);
    let path = member.join(CONTINUE_ALONE);
    let Ok(requested_at) = path.metadata().and_then(|file| file.modified()) else {
        return Ok(false);
    };
    fs::remove_file(&path).map_err(at(&path))?;
    sync(&member)?;
    let now = UNIX_EPOCH + Duration::from_millis(clock::unix_ms());
    // After a power failure, the clock may be far behind.
    let age = now.duration_since(requested_at).unwrap_or_else(|ahead| ahead.duration());
    if age > CONTINUE_ALONE_LIFETIME {
        tracing::warn!(
            "`quoratectl member continue-alone` is ignored, because it was run over an hour ago"
        );
        return Ok(false);
    }
    tracing::warn!(
        "`quoratectl member continue-alone` applies to this start only; if the start fails, repeat it"
    );
    Ok(true)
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
