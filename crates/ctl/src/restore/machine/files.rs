//! The locked files of a stopped member. `quorate_base::data_dir` describes their layout.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::time::UNIX_EPOCH;

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

use super::directory::{Directory, if_exists, names_in};
use super::settings::{Settings, resolved};
use crate::calendar;
use crate::error::Error;

/// The directory in the data directory that has the member's files.
pub(super) const MEMBER: &str = "member";

/// The file that names the owner of [`MEMBER`], or of a separate log.
pub(super) const IDENTITY: &str = "IDENTITY";

const LOCK: &str = "LOCK";

/// The directories of a member that cannot start while this value exists. Each is `None` if it does not exist.
pub(super) struct Files {
    pub(super) data: Option<Directory>,
    pub(super) member: Option<Directory>,
    /// Also `None` if the log is inside `member`.
    pub(super) log: Option<Directory>,
    /// The content of [`IDENTITY`].
    pub(super) identity: Option<Vec<u8>>,
    /// Whether the log is outside of `member`, even if that directory is missing.
    pub(super) has_separate_log: bool,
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
            let database = if_exists(member.child("snap").and_then(|snap| snap.file("db")))?;
            locks.extend(database.map(|file| lock(file, &data_dir)).transpose()?);
            let file =
                if_exists(member.file(LOCK))?.map_or_else(|| member.create_file(LOCK), Ok)?;
            locks.push(lock(file, &data_dir)?);
            if let Some(mut file) = if_exists(member.file(IDENTITY))? {
                file.read_to_end(identity.insert(Vec::new()))?;
            }
        }
        if let Some(log) = &log {
            let file = if_exists(log.file(LOCK))?;
            locks.extend(file.map(|file| lock(file, &log.path)).transpose()?);
        }
        let mut lines = identity.iter().flat_map(|text| text.split(|byte| *byte == b'\n'));
        if wal_dir.is_none() && lines.any(|line| line == b"log outside") {
            return Err(Error::Hinted {
                text: format!(
                    "the member in {} has a separate log directory, which the settings do not name",
                    data_dir.display()
                ),
                hint: "Pass it as --wal-dir. Nothing was changed.".to_owned(),
            });
        }
        let has_separate_log = separate.is_some();
        Ok(Files { data, member, log, identity, has_separate_log, _locks: locks })
    }

    /// The entries of the separate log directory that have data.
    pub(super) fn log_entries(&self) -> io::Result<Vec<OsString>> {
        self.log.as_ref().map_or(Ok(Vec::new()), |log| log_entries(&log.path))
    }
}

fn lock(file: File, dir: &Path) -> Result<File, Error> {
    match flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(file),
        Err(Errno::WOULDBLOCK) => Err(Error::Hinted {
            text: format!("the member in {} is running", dir.display()),
            hint: "Stop it first, for example with `systemctl stop quorate`. Nothing was changed."
                .to_owned(),
        }),
        Err(errno) => Err(io::Error::from(errno).into()),
    }
}

/// The entries of a separate log directory that have data of a member or of an etcd, in the order in which to move them.
pub(crate) fn log_entries(wal_dir: &Path) -> io::Result<Vec<OsString>> {
    let mut names = names_in(wal_dir)?;
    let has_log =
        names.iter().any(|name| name == IDENTITY) || !names_in(&wal_dir.join("wal"))?.is_empty();
    names.retain(|name| {
        let is_etcds = Path::new(name).extension().is_some_and(|extension| extension == "wal");
        is_etcds || name == "quorate.next.log" || (has_log && (name == IDENTITY || name == "wal"))
    });
    // The identity and the oldest segment come first. Without them, the rest is not mistaken for a whole log.
    names.sort();
    Ok(names)
}

/// A new name for a directory with old data, such as `old-20261218T170000.123Z`.
pub(super) fn old_name() -> String {
    let now = calendar::now();
    let millis = now.duration_since(UNIX_EPOCH).unwrap_or_default().subsec_millis();
    let time = calendar::format(now).replace(['-', ':', 'Z'], "");
    format!("old-{time}.{millis:03}Z")
}
