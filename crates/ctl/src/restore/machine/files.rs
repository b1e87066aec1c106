//! The locked files of a stopped member. `quorate_base::data_dir` describes their layout.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use quorate_base::data_dir::names::{DATABASE, IDENTITY, LOCK, MEMBER, SNAP};
use quorate_base::data_dir::{has_separate_log, log_entries, try_lock};

use super::directory::{Directory, if_exists};
use super::settings::{Settings, resolved};
use crate::error::Error;

/// The directories of a member that cannot start while this value exists. Each is `None` if it does not exist.
pub(super) struct Files {
    pub(super) data: Option<Directory>,
    pub(super) member: Option<Directory>,
    /// Also `None` if the log is inside `member`.
    pub(super) log: Option<Directory>,
    /// The content of [`IDENTITY`].
    pub(super) identity: Option<Vec<u8>>,
    _locks: Vec<File>,
}

impl Files {
    /// Fails if the member runs, or has a separate log directory that `settings` do not name.
    pub(super) fn lock(settings: &Settings) -> Result<Files, Error> {
        let data_dir = settings.data_dir()?;
        let wal_dir = settings.wal_dir()?;
        let data = if_exists(Directory::open(&data_dir))?;
        let member = data.as_ref().map_or(Ok(None), |data| if_exists(data.child(MEMBER)))?;
        let is_separate =
            |dir: &&Path| !resolved(dir).starts_with(resolved(&data_dir.join(MEMBER)));
        let separate = wal_dir.as_deref().filter(is_separate);
        let log = separate.map_or(Ok(None), |dir| if_exists(Directory::open(dir)))?;

        let mut locks = Vec::new();
        let mut identity = None;
        if let Some(member) = &member {
            // etcd locks its database.
            let database = if_exists(member.child(SNAP).and_then(|snap| snap.file(DATABASE)))?;
            locks.extend(database.map(|file| lock(file, &data_dir)).transpose()?);
            let file =
                if_exists(member.file(LOCK))?.map_or_else(|| member.create_file(LOCK), Ok)?;
            locks.push(lock(file, &data_dir)?);
            identity = read_identity(member)?;
        }
        if let Some(log) = &log {
            let file = if_exists(log.file(LOCK))?;
            locks.extend(file.map(|file| lock(file, &log.path)).transpose()?);
        }
        if wal_dir.is_none() && identity.as_deref().is_some_and(has_separate_log) {
            return Err(unnamed_log(&data_dir));
        }
        Ok(Files { data, member, log, identity, _locks: locks })
    }

    /// The entries of the separate log directory that have data.
    pub(super) fn log_entries(&self) -> io::Result<Vec<OsString>> {
        self.log.as_ref().map_or(Ok(Vec::new()), |log| log_entries(&log.path))
    }
}

/// The content of [`IDENTITY`] in the directory `member`, if it has one.
pub(super) fn read_identity(member: &Directory) -> io::Result<Option<Vec<u8>>> {
    let Some(mut file) = if_exists(member.file(IDENTITY))? else { return Ok(None) };
    let mut identity = Vec::new();
    file.read_to_end(&mut identity)?;
    Ok(Some(identity))
}

/// The error for a member in `dir` whose separate log directory is unknown.
pub(super) fn unnamed_log(dir: &Path) -> Error {
    Error::Hinted {
        text: format!(
            "the member in {} has a separate log directory, which the settings do not name",
            dir.display()
        ),
        hint: "Pass it as --wal-dir. Nothing was changed.".to_owned(),
    }
}

fn lock(file: File, dir: &Path) -> Result<File, Error> {
    if try_lock(&file)? {
        return Ok(file);
    }
    Err(Error::Hinted {
        text: format!("the member in {} is running", dir.display()),
        hint: "Stop it first, for example with `systemctl stop quorate`. Nothing was changed."
            .to_owned(),
    })
}
