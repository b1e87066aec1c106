//! Receives the value files of an export. They are collected in a directory that outlives a failed import, so that the
//! next import can resume.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use crate::sled::layout::VALUES;
use crate::sled::manifest::invalid_data;

/// The names and lengths of the value files that earlier imports have received.
pub type KeptFiles = BTreeMap<String, u64>;

/// Lists the value files that failed imports have left in `partial_dir`; see
/// [`FileImport::new`](crate::sled::FileImport::new). A file that cannot be listed is simply sent again.
pub fn kept_files(partial_dir: &Path) -> KeptFiles {
    let entries = fs::read_dir(partial_dir.join(VALUES)).into_iter().flatten().flatten();
    let kept = entries.filter_map(|entry| {
        Some((entry.file_name().into_string().ok()?, entry.metadata().ok()?.len()))
    });
    kept.collect()
}

/// Writes value files, one after the other and each from its start to its end.
pub(crate) struct ValueImport {
    dir: PathBuf,
    /// The name of the file that is being written, and the file.
    current: Option<(String, File)>,
}

impl ValueImport {
    pub(crate) fn new(partial_dir: &Path) -> ValueImport {
        ValueImport { dir: partial_dir.join(VALUES), current: None }
    }

    /// Writes `data` to the file `name`, which must be a plain file name.
    pub(crate) fn write(&mut self, name: &str, offset: u64, data: &[u8]) -> io::Result<()> {
        let file = match self.current.take() {
            Some((current, file)) if current == name => file,
            previous => {
                previous.map_or(Ok(()), |(_, file)| file.sync_data())?;
                fs::create_dir_all(&self.dir)?;
                let mut options = File::options();
                options.write(true).create(true).truncate(false).open(self.dir.join(name))?
            }
        };
        if offset > file.metadata()?.len() {
            return Err(invalid_data(format!("the start of {VALUES}/{name} is missing")));
        }
        file.write_all_at(data, offset)?;
        self.current = Some((name.to_owned(), file));
        Ok(())
    }

    /// Makes everything that was written durable.
    pub(crate) fn sync(&self) -> io::Result<()> {
        self.current.as_ref().map_or(Ok(()), |(_, file)| file.sync_data())
    }

    /// Moves the files into the store in `store_dir`. The caller has to sync that directory.
    pub(crate) fn finish(self, store_dir: &Path) -> io::Result<()> {
        let entries = match fs::read_dir(&self.dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            entries => entries?,
        };
        // Sync all files, because a failed import may have left one unsynced.
        for entry in entries {
            File::open(entry?.path())?.sync_data()?;
        }
        File::open(&self.dir)?.sync_all()?;
        fs::rename(&self.dir, store_dir.join(VALUES))
    }
}
