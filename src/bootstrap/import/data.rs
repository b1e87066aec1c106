//! Data that is about to be imported.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use quorate_base::data_dir::DataDir;
use quorate_base::limits;
use quorate_raft::types::MemberNode;
use quorate_raft::{BaseSnapshot, codec};
use quorate_state::{Import, ImportOptions};
use quorate_storage::sled::{SledBackend, SledOptions};

use super::error::DataImportError;
use super::takeover::Takeover;
use crate::bootstrap::{Backup, BackupError, InitialMembership, LogTail};

/// The data with which a new cluster starts, and its source.
#[derive(Debug)]
pub(crate) struct DataImport {
    /// The cluster's members, and this member's identity among them.
    pub(crate) membership: InitialMembership,
    pub(crate) initial_data: BaseSnapshot,
    /// A database in etcd's format, or the directory of a state.
    pub(crate) file: PathBuf,
    pub(crate) bump_revision: i64,
    pub(crate) mark_compacted: bool,
    /// See [`ImportOptions::is_copy`].
    pub(crate) is_copy: bool,
    /// Entries of etcd's log that are not in the database.
    pub(crate) tail: LogTail,
    pub(crate) cleanup: Cleanup,
}

/// What happens to the source files once the member has data of its own. Both variants ensure that the files are not
/// imported again.
#[derive(Debug)]
pub(crate) enum Cleanup {
    /// Deletes the copy made by `quoratectl snapshot restore`.
    Delete(PathBuf),
    /// Keeps the files of an etcd, so that the operator can roll back.
    Takeover(Takeover),
}

impl DataImport {
    /// Imports the data into the directory `state`, for the cluster `incarnation` with `members`. This can take a long
    /// time.
    pub(crate) fn fill(
        &self,
        state: &Path,
        members: &BTreeMap<u64, MemberNode>,
        incarnation: u64,
    ) -> Result<(), DataImportError> {
        let options = ImportOptions {
            incarnation,
            bump_revision: self.bump_revision,
            mark_compacted: self.mark_compacted,
            is_copy: self.is_copy,
            ..ImportOptions::default()
        };
        let failed = |error: BackupError| DataImportError::new(&self.file, error);
        let storage =
            SledOptions { cache_bytes: limits::STORAGE_CACHE_BYTES, ..Default::default() };
        if self.file.is_dir() {
            // Change only a copy, so that the import can be repeated after a crash.
            copy_dir(&self.file, state).map_err(|error| DataImportError::new(&self.file, error))?;
            let adopted = || {
                let membership = codec::encode_first_membership(members)?;
                let backend = SledBackend::open(state, storage)?;
                Ok(Import::adopt(&backend, ImportOptions { membership, ..options })?)
            };
            let revision = adopted().map_err(failed)?;
            tracing::info!(revision, "imported all keys with their history and leases");
            return Ok(());
        }
        let restored = || {
            let backend = SledBackend::open(state, storage)?;
            Backup::open(&self.file)?.restore(Arc::new(backend), members, options, &self.tail)
        };
        let restored = restored().map_err(failed)?;
        tracing::info!(
            revision = restored.revision,
            records = restored.records,
            replayed = restored.replayed,
            "imported all keys with their history and leases"
        );
        Ok(())
    }

    /// The temporary locations of the data directory and of the log (`--wal-dir`) during a takeover. `None` if the
    /// member's files are created in their final place.
    pub(crate) fn staging(&self) -> Option<(&Path, Option<&Path>)> {
        match &self.cleanup {
            Cleanup::Delete(_) => None,
            Cleanup::Takeover(takeover) => Some(takeover.staging()),
        }
    }

    /// Disposes of the source files. `data_dir` must have everything that the member needs to start.
    pub(crate) fn finish(self, data_dir: &mut DataDir) -> Result<(), DataImportError> {
        match self.cleanup {
            Cleanup::Delete(dir) => {
                if let Err(error) = fs::remove_dir_all(&dir) {
                    let path = dir.display();
                    tracing::warn!(%path, %error, "cannot remove the restored backup; it is no longer needed");
                }
                Ok(())
            }
            Cleanup::Takeover(takeover) => takeover.finish(data_dir),
        }
    }
}

/// Durably copies the contents of the directory `from` into the empty directory `to`.
fn copy_dir(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            fs::create_dir(&target)?;
            copy_dir(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), &target)?;
            fs::File::open(target)?.sync_all()?;
        }
    }
    fs::File::open(to)?.sync_all()
}
