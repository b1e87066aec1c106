//! Where a member stores its state: the current storage, and staged storages that receive incoming snapshots.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_base::data_dir::{DataDir, DataDirError, StagingDir};
use quorate_space::{DiskAccount, Volume};
use quorate_state::level::ClusterVersion;
use quorate_storage::sled::{FileImport, KeptFiles, SledBackend, SledOptions, kept_files};
use quorate_storage::{Backend, StorageError};

use super::replay_marker::Markers;

/// Creates and activates the storages of received snapshots. May block.
pub trait StateDir: Send + Sync + 'static {
    /// Creates an empty storage next to the current one.
    ///
    /// # Errors
    /// If the disk fails.
    fn stage(&self) -> Result<StagedStore, StorageError>;

    /// Creates a directory next to the current storage, for the files of another member's storage.
    ///
    /// # Errors
    /// If the disk fails, or if this implementation does not store its state on disk.
    fn stage_files(&self) -> Result<StagedFiles, StorageError> {
        Err(StorageError::new("receiving files", io::ErrorKind::Unsupported.into()))
    }

    /// The value files that were received by an interrupted [`StateDir::stage_files`]. The next call resumes with these
    /// files.
    fn kept_files(&self) -> KeptFiles {
        KeptFiles::new()
    }

    /// Deletes the [`StateDir::kept_files`].
    fn discard_kept_files(&self) {}

    /// The member's disk space account.
    fn disk_account(&self) -> DiskAccount {
        DiskAccount::on(Volume::unlimited()) // The default is for storages without a disk.
    }

    /// Opens the files that record the progress of applying; `None` if that is not possible. `last_index` is the last
    /// entry that the member has.
    fn markers(&self, _last_index: u64) -> Option<Markers> {
        None
    }

    /// Whether [`StateDir::set_diverged`] has recorded a divergence.
    fn has_diverged(&self) -> bool {
        false
    }

    /// Durably records whether this member's data differs from that of the majority.
    ///
    /// # Errors
    /// If the disk fails.
    fn set_diverged(&self, _has_diverged: bool) -> Result<(), StorageError> {
        Ok(()) // The default is for storages that no later process opens.
    }

    /// Durably marks all files with `cluster_version`.
    ///
    /// # Errors
    /// If the disk fails.
    fn record_version(&self, cluster_version: ClusterVersion) -> Result<(), StorageError>;

    /// Deletes storages that were replaced by snapshots. Must not be called while a snapshot is being received or a
    /// replaced storage is still in use.
    ///
    /// # Errors
    /// If the disk fails. In this case, the replaced storages are deleted at the next start.
    fn remove_replaced(&self) -> Result<(), StorageError>;
}

/// A storage that is not current yet. It is deleted on restart unless it was adopted.
pub struct StagedStore {
    /// The storage to fill.
    pub backend: Arc<dyn Backend>,
    /// Makes the storage the current one.
    pub adopt: Adopt,
}

/// Like [`StagedStore`], for a storage that arrives as files.
pub struct StagedFiles {
    /// Writes the files.
    pub import: FileImport,
    /// Makes the storage the current one.
    pub adopt: Adopt,
}

/// Makes a staged storage the current storage, atomically and durably. The staged content must be durable already. If
/// the closure is dropped without being called, the staged storage's directory is deleted.
pub type Adopt = Box<dyn FnOnce() -> Result<(), StorageError> + Send + Sync>;

/// Storages in sled within a data directory.
pub struct SledStateDir {
    data_dir: Arc<Mutex<DataDir>>,
    /// Where incoming value files are collected.
    partial: Mutex<Option<StagingDir>>,
    cache_bytes: usize,
    account: DiskAccount,
}

impl SledStateDir {
    /// Creates the `StateDir` for `data_dir`, which this member has already locked.
    pub fn new(data_dir: DataDir, cache_bytes: usize, account: DiskAccount) -> SledStateDir {
        SledStateDir {
            data_dir: Arc::new(Mutex::new(data_dir)),
            partial: Mutex::default(),
            cache_bytes,
            account,
        }
    }

    /// Creates an empty directory for a storage.
    fn new_directory(&self) -> Result<(PathBuf, Adopt), StorageError> {
        let directory = self.new_staging_dir()?;
        let path = directory.path().to_owned();
        let data_dir = Arc::clone(&self.data_dir);
        let adopt =
            move || data_dir.lock().switch_to(directory).map_err(failed("adopting a snapshot"));
        Ok((path, Box::new(adopt)))
    }

    fn new_staging_dir(&self) -> Result<StagingDir, StorageError> {
        self.data_dir
            .lock()
            .new_staging_dir()
            .map_err(failed("creating a directory for a snapshot"))
    }

    fn options(&self) -> SledOptions {
        let volume = Some(Arc::clone(&self.account.state));
        SledOptions { cache_bytes: self.cache_bytes, volume, ..SledOptions::default() }
    }
}

impl StateDir for SledStateDir {
    fn stage(&self) -> Result<StagedStore, StorageError> {
        self.discard_kept_files();
        let (path, adopt) = self.new_directory()?;
        Ok(StagedStore { backend: Arc::new(SledBackend::open(path, self.options())?), adopt })
    }

    fn stage_files(&self) -> Result<StagedFiles, StorageError> {
        let (path, adopt) = self.new_directory()?;
        let mut partial = self.partial.lock();
        let partial = match &mut *partial {
            Some(partial) => partial,
            none => none.insert(self.new_staging_dir()?),
        };
        Ok(StagedFiles { import: FileImport::new(&path, partial.path(), self.options())?, adopt })
    }

    fn kept_files(&self) -> KeptFiles {
        self.partial.lock().as_ref().map(|partial| kept_files(partial.path())).unwrap_or_default()
    }

    fn discard_kept_files(&self) {
        *self.partial.lock() = None;
    }

    fn disk_account(&self) -> DiskAccount {
        self.account.clone()
    }

    fn markers(&self, last_index: u64) -> Option<Markers> {
        let [replay, applied] = self.data_dir.lock().markers();
        Markers::open(&replay, &applied, last_index)
    }

    fn has_diverged(&self) -> bool {
        self.data_dir.lock().has_diverged()
    }

    fn set_diverged(&self, has_diverged: bool) -> Result<(), StorageError> {
        self.data_dir.lock().set_diverged(has_diverged).map_err(failed("recording a divergence"))
    }

    fn record_version(&self, cluster_version: ClusterVersion) -> Result<(), StorageError> {
        self.data_dir
            .lock()
            .record_version(cluster_version)
            .map_err(failed("recording the feature level"))
    }

    fn remove_replaced(&self) -> Result<(), StorageError> {
        self.data_dir.lock().remove_stale_states().map_err(failed("removing a replaced state"))
    }
}

fn failed(action: &'static str) -> impl Fn(DataDirError) -> StorageError {
    move |error| StorageError::new(action, io::Error::other(error))
}
