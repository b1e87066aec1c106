//! Creates a store from the blocks of a [`FileExport`](super::FileExport).

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use super::block::FileBlock;
use super::layout::{DATABASE, MANIFEST, METADATA, SEGMENTS, SLABS_DIR, VALUES};
use super::manifest::invalid_data;
use super::values::ValueImport;
use super::{SledBackend, SledOptions};
use crate::StorageError;

/// Files are synced after this many bytes. A larger sync would stall the write-ahead log on the same disk.
const SYNC_EVERY_BYTES: usize = 8 << 20;

/// A store whose files are being written. After a crash, its directory has to be deleted.
pub struct FileImport {
    dir: PathBuf,
    options: SledOptions,
    /// The files by name. They stay open, so that no write-back error is missed.
    files: BTreeMap<String, ImportedFile>,
    values: ValueImport,
    unsynced_bytes: usize,
}

struct ImportedFile {
    file: File,
    is_synced: bool,
}

impl FileImport {
    /// Starts a store in the empty directory `dir`.
    ///
    /// Value files are collected in `partial_dir`, which must be on the same file system. They stay there if the import
    /// is dropped; see [`kept_files`](super::kept_files). After a crash, the caller must delete `partial_dir` as well
    /// as `dir`.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn new(
        dir: &Path,
        partial_dir: &Path,
        options: SledOptions,
    ) -> Result<FileImport, StorageError> {
        let created = subdirectories().iter().try_for_each(|name| fs::create_dir(dir.join(name)));
        created.map_err(|error| failed(dir, error))?;
        Ok(FileImport {
            dir: dir.to_owned(),
            options,
            files: BTreeMap::new(),
            values: ValueImport::new(partial_dir),
            unsynced_bytes: 0,
        })
    }

    /// Writes a block.
    ///
    /// # Errors
    /// If the disk fails, or if the block's name is not a valid name for a file of a store.
    pub fn write(&mut self, block: FileBlock) -> Result<(), StorageError> {
        self.write_block(block).map_err(|error| failed(&self.dir, error))
    }

    fn write_block(&mut self, FileBlock { name, offset, data }: FileBlock) -> io::Result<()> {
        check_name(&name)?;
        match name.split_once('/') {
            Some((VALUES, name)) => self.values.write(name, offset, &data)?,
            _ => {
                let imported = match self.files.entry(name) {
                    Entry::Occupied(entry) => entry.into_mut(),
                    Entry::Vacant(entry) => {
                        let file = File::create_new(self.dir.join(entry.key()))?;
                        entry.insert(ImportedFile { file, is_synced: false })
                    }
                };
                imported.is_synced = false;
                imported.file.write_all_at(&data, offset)?;
            }
        }
        self.unsynced_bytes += data.len();
        if self.unsynced_bytes >= SYNC_EVERY_BYTES { self.sync_files() } else { Ok(()) }
    }

    fn sync_files(&mut self) -> io::Result<()> {
        for imported in self.files.values_mut().filter(|imported| !imported.is_synced) {
            imported.file.sync_data()?;
            imported.is_synced = true;
        }
        self.unsynced_bytes = 0;
        self.values.sync()
    }

    /// Makes the store durable and opens it. The store's files stay in the page cache.
    ///
    /// # Errors
    /// If the disk fails, or if files are missing.
    pub fn finish(mut self) -> Result<SledBackend, StorageError> {
        self.make_durable().map_err(|error| failed(&self.dir, error))?;
        let FileImport { dir, options, files, values, .. } = self;
        drop(files);
        // No sync is needed after this move, because opening the store syncs its directory.
        values.finish(&dir).map_err(|error| failed(&dir, error))?;
        SledBackend::open_synced(&dir, options)
    }

    fn make_durable(&mut self) -> io::Result<()> {
        // Require the manifest: without it, sled would mistake the directory for a new store.
        if !self.files.contains_key(MANIFEST) {
            return Err(invalid_data(format!("{MANIFEST} is missing")));
        }
        self.sync_files()?;
        subdirectories().iter().try_for_each(|name| File::open(self.dir.join(name))?.sync_all())
    }
}

/// The directories within a store, parents first.
fn subdirectories() -> [String; 4] {
    let in_database = |name| format!("{DATABASE}/{name}");
    [SEGMENTS.into(), DATABASE.into(), in_database(METADATA), in_database(SLABS_DIR)]
}

/// Refuses a name that could lead out of the store's directory.
fn check_name(name: &str) -> io::Result<()> {
    let is_plain = |file: &str| {
        !file.is_empty() && file.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    };
    let is_valid = match name.rsplit_once('/') {
        Some((VALUES, file)) => is_plain(file),
        Some((dir, file)) => subdirectories().iter().any(|known| known == dir) && is_plain(file),
        None => name == MANIFEST,
    };
    if is_valid { Ok(()) } else { Err(invalid_data(format!("a store has no file {name:.80?}"))) }
}

fn failed(dir: &Path, error: io::Error) -> StorageError {
    StorageError::new(format!("write the state in {}", dir.display()), error)
}
