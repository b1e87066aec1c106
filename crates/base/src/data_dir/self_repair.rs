//! What self-repair keeps in the data directory: the permission to form a cluster, and damaged files.
//!
//! ```text
//! <data-dir>/damaged-<time>/member/          the damaged files, which are never read or deleted
//! <wal-dir>/damaged-<time>/{IDENTITY,wal/}   the same for a log outside of the data directory
//! ```

use std::path::{Path, PathBuf};
use std::{fs, io};

use quorate_tasks::clock;

use super::files::{create_synced, lock, sync};
use super::{DataDir, DataDirError, IDENTITY, at};

/// An empty file that `quoratectl member init` creates.
const INIT: &str = "INIT";

impl DataDir {
    /// Whether the operator has allowed this member to form a cluster.
    pub fn may_form_cluster(&self) -> bool {
        self.member.join(INIT).exists()
    }

    /// Withdraws that permission.
    pub fn forbid_forming(&self) -> Result<(), DataDirError> {
        let path = self.member.join(INIT);
        match fs::remove_file(&path) {
            Ok(()) => sync(&self.member),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(at(&path)(error)),
        }
    }
}

/// Moves the files of a member into a new subdirectory, so that its next start finds no data. Returns the subdirectory
/// of `data_dir`.
///
/// The files of `data_dir` move last. So after a crash partway through, the next start still finds damage, and calls
/// this function again.
pub fn set_aside(data_dir: &Path, wal_dir: Option<&Path>) -> Result<PathBuf, DataDirError> {
    let name = format!("damaged-{}", clock::unix_ms());
    let _member_lock = lock(&data_dir.join("member"))?;
    if let Some(home) = wal_dir {
        let _log_lock = lock(home)?;
        move_into(home, &name, &[IDENTITY, "wal"])?;
    }
    move_into(data_dir, &name, &["member"])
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
