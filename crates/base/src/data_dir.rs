//! The data directory of a member: its lock, its owner, and its current state.
//!
//! [`names`] lists its files, and [`Contents`] tells what it holds. `quoratectl` uses both, too.
//!
//! **Invariant:** a member refuses to start if the files belong to another member or program, have a newer format, or
//! contain an identity but an empty log. The error tells the operator what to do.
//!
//! `IDENTITY` records the feature level that is required to read the other files, so it is read first. It is updated
//! before any data of a new level is written. `IDENTITY` and `CURRENT` are replaced atomically (write a temporary file,
//! fsync it, rename it, fsync the directory), so that a crash leaves either the old or the new file.
//!
//! Until `IDENTITY` exists, each start creates the subdirectories and `CURRENT` again. So they are synced only once, all
//! together, before it is written.
//!
//! This module does not read the log or the state. It only provides their paths.

mod contents;
mod error;
mod files;
pub mod names;
mod placeholder;
mod self_repair;

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use contents::{
    Contents, find_set_aside, has_content, has_data, has_had_member, has_log, is_set_aside,
    log_entries, names_in,
};
pub use error::DataDirError;
use error::at;
pub use files::try_lock;
use files::{create_synced, create_unsynced, lock, replace_file, sync, writable_ancestors};
use names::{APPLIED, CURRENT, DISCOVERED, IDENTITY, MEMBER, REPLAYING, STATE, STATE_PREFIX, WAL};
pub use placeholder::etcd_database;
pub use self_repair::{
    discard_continue_alone, has_diverged, has_diverged_copy, lock_damaged, old_name, set_aside,
    set_restore_aside,
};

use quorate_state::level::{self, ClusterVersion, Level, UnsupportedLevel};

use crate::identity::Identity;

/// The latest format of the data directory. A directory stays in format 1 until its cluster rises above feature level
/// 0; see [`quorate_state::level`].
pub const FORMAT: u32 = 2;

/// A locked data directory. The lock is released when the directory and its staging directories are dropped, so keep
/// this value while the member runs.
#[derive(Debug)]
pub struct DataDir {
    member: PathBuf,
    /// The parent directory of the log, if `--wal-dir` is set.
    wal_home: Option<PathBuf>,
    identity: Option<Identity>,
    cluster_version: ClusterVersion,
    current: u64,
    /// States that were replaced by snapshots and have yet to be removed.
    replaced: Vec<u64>,
    locks: Arc<Vec<File>>,
}

/// An empty directory for receiving a snapshot; see [`DataDir::switch_to`]. Dropping this value removes the directory,
/// so close the files in it first, and drop it only where blocking is allowed.
#[derive(Debug)]
pub struct StagingDir {
    generation: u64,
    path: PathBuf,
    /// CURRENT may name this directory, so it must not be removed.
    is_adopted: bool,
    /// Keeps the data directory locked, so that no other process creates a staging directory with the same name.
    _locks: Arc<Vec<File>>,
}

impl StagingDir {
    /// The path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for StagingDir {
    /// Frees the space of an unused snapshot immediately, because the next one may need it.
    fn drop(&mut self) {
        if self.is_adopted {
            return;
        }
        // Truncate first: a storage that has failed keeps its files open, so unlinking alone would not free the space.
        truncate_files(&self.path);
        if let Err(error) = fs::remove_dir_all(&self.path)
            && error.kind() != io::ErrorKind::NotFound
        {
            let path = self.path.display();
            tracing::warn!(%path, %error, "cannot remove a snapshot; it is removed at the next start");
        }
    }
}

impl DataDir {
    /// Opens or creates the directory, locks and checks it, and removes the remains of a crash. New directories have
    /// mode 0700.
    pub fn open(data_dir: &Path, wal_dir: Option<&Path>) -> Result<Self, DataDirError> {
        let member = data_dir.join(MEMBER);
        create_synced(data_dir)?;
        // etcd's database must be missing, or the data would already have been imported (see `bootstrap/import`).
        if Contents::of(data_dir) == Contents::Etcd {
            return Err(DataDirError::EtcdData(data_dir.to_owned()));
        }
        create_unsynced(&member)?;
        let mut locks = vec![lock(&member)?];
        if let Some(home) = wal_dir {
            create_synced(home)?;
            locks.push(lock(home)?);
        }
        let wal_home = wal_dir.map(Path::to_owned);
        let stored = read_identity(&member, wal_home.as_deref())?;
        let identity = stored.as_ref().map(|stored| stored.identity);
        let cluster_version =
            stored.map_or(ClusterVersion::default(), |stored| stored.cluster_version);
        let locks = Arc::new(locks);
        let replaced = Vec::new();
        let mut dir =
            Self { member, wal_home, identity, cluster_version, current: 0, replaced, locks };
        dir.check_log()?;
        create_unsynced(&dir.wal_dir())?;
        create_unsynced(&dir.state_dir())?;
        if identity.is_none() {
            if placeholder::exists(&dir.member) {
                placeholder::remove(&dir.member)?;
            }
            dir.current = reset_state(&dir.state_dir())?;
            return Ok(dir);
        }
        dir.current = read_current(&dir.state_dir())?;
        // A killed process may have replaced IDENTITY or CURRENT without making that durable.
        dir.sync_layout()?;
        remove_all_but(&dir.state_dir(), Some(&state_name(dir.current)))?;
        Ok(dir)
    }

    /// The owner of the directory; `None` before [`DataDir::claim`].
    pub fn identity(&self) -> Option<Identity> {
        self.identity
    }

    /// The recorded cluster version. No file in the directory requires a later one.
    pub fn cluster_version(&self) -> ClusterVersion {
        self.cluster_version
    }

    /// Makes `expected` the owner of the directory. Fails if there is another owner. Call it before the log is opened.
    pub fn claim(
        &mut self,
        expected: Identity,
        cluster_version: ClusterVersion,
    ) -> Result<(), DataDirError> {
        if let Some(found) = self.identity {
            return check_owner(&self.member.join(IDENTITY), found, expected);
        }
        self.sync_layout()?;
        // Claim the log's directory first. If a crash happens before the data directory is claimed too, only the same
        // member can complete the claim.
        if let Some(home) = &self.wal_home {
            match read_identity_file(&home.join(IDENTITY))? {
                Some(stored) => {
                    check_owner(&home.join(IDENTITY), stored.identity, expected)?;
                }
                None => write_identity(
                    home,
                    StoredIdentity::new(expected, LogLocation::Outside, cluster_version),
                )?,
            }
        }
        fail::fail_point!("claim_before_identity");
        write_identity(
            &self.member,
            StoredIdentity::new(expected, self.log_location(), cluster_version),
        )?;
        fail::fail_point!("claim_after_identity");
        self.identity = Some(expected);
        self.cluster_version = cluster_version;
        Ok(())
    }

    /// Makes the subdirectories, `CURRENT` and the paths to them durable, whichever process has created them.
    fn sync_layout(&self) -> Result<(), DataDirError> {
        let mut paths = vec![self.state_dir(), self.state_dir().join(CURRENT)];
        for home in std::iter::once(&self.member).chain(&self.wal_home) {
            paths.push(home.clone());
            paths.extend(writable_ancestors(home).map_err(at(home))?);
        }
        quorate_os::sync_together(&paths, sync)
    }

    /// Records a new cluster version, so that older releases refuse the directory. Call it before writing any file that
    /// requires that version. The recorded version never decreases.
    pub fn record_version(&mut self, cluster_version: ClusterVersion) -> Result<(), DataDirError> {
        let is_newer = cluster_version.level > self.cluster_version.level
            || (cluster_version.incarnation != 0
                && cluster_version.incarnation != self.cluster_version.incarnation);
        let Some(identity) = self.identity.filter(|_| is_newer) else { return Ok(()) };
        fail::fail_point!("rise_before_identity");
        write_identity(
            &self.member,
            StoredIdentity::new(identity, self.log_location(), cluster_version),
        )?;
        fail::fail_point!("rise_after_identity");
        if let Some(home) = &self.wal_home {
            write_identity(
                home,
                StoredIdentity::new(identity, LogLocation::Outside, cluster_version),
            )?;
        }
        self.cluster_version = cluster_version;
        self.write_placeholder();
        Ok(())
    }

    /// Creates the placeholder for etcd's database. Must not be called before a takeover has switched the directories,
    /// because the takeover recognises etcd's by `snap`.
    pub fn write_placeholder(&self) {
        let is_allowed = self.identity.is_some() && self.cluster_version.level > Level(0);
        // Only warn: the member itself does not need the file, and must start on a full disk.
        if is_allowed && let Err(error) = placeholder::create(&self.member) {
            tracing::warn!(%error, "cannot create member/snap/db, for which start scripts may look; the next start retries");
        }
    }

    /// Updates the paths after the directory was moved to `data_dir`, and the directory of the log to `wal_dir`.
    pub fn moved_to(&mut self, data_dir: &Path, wal_dir: Option<&Path>) {
        self.member = data_dir.join(MEMBER);
        self.wal_home = wal_dir.map(Path::to_owned);
    }

    fn log_location(&self) -> LogLocation {
        if self.wal_home.is_some() { LogLocation::Outside } else { LogLocation::Inside }
    }

    /// The files that name the command that is being replayed, and the last entry that was ever applied.
    pub fn markers(&self) -> [PathBuf; 2] {
        [REPLAYING, APPLIED].map(|name| self.member.join(name))
    }

    /// The directory of the log.
    pub fn wal_dir(&self) -> PathBuf {
        self.wal_home.as_ref().unwrap_or(&self.member).join(WAL)
    }

    /// The current state directory. It exists, and is empty for a new member.
    pub fn current_state_dir(&self) -> PathBuf {
        self.state_dir().join(state_name(self.current))
    }

    /// Creates an empty directory for a snapshot. Unless it is passed to [`DataDir::switch_to`], the directory is
    /// removed on drop or, after a crash, at the next start.
    pub fn new_staging_dir(&self) -> Result<StagingDir, DataDirError> {
        let mut generation = self.current + 1;
        loop {
            let path = self.state_dir().join(state_name(generation));
            match DirBuilder::new().mode(0o700).create(&path) {
                Ok(()) => {
                    fail::fail_point!("stage_after_mkdir");
                    let locks = Arc::clone(&self.locks);
                    return Ok(StagingDir { generation, path, is_adopted: false, _locks: locks });
                }
                Err(e) if e.kind() == io::ErrorKind::AlreadyExists => generation += 1,
                Err(source) => return Err(DataDirError::Io { path, source }),
            }
        }
    }

    /// Makes a staging directory the current state, atomically and durably. Its files must be fsynced. They may stay
    /// open, because only CURRENT changes. The previous state stays until [`DataDir::remove_stale_states`].
    pub fn switch_to(&mut self, mut staging: StagingDir) -> Result<(), DataDirError> {
        // From here on, dropping `staging` must keep the directory, because CURRENT may name it even if a later step
        // fails. If CURRENT does not name the directory, the next start removes it.
        staging.is_adopted = true;
        sync(&staging.path)?;
        sync(&self.state_dir())?;
        // If a crash happens before CURRENT is replaced below, the next start removes the directory.
        let name = state_name(staging.generation);
        fail::fail_point!("flip_before_pointer");
        replace_file(&self.state_dir(), CURRENT, &format!("{name}\n"))?;
        fail::fail_point!("flip_after_pointer");
        self.replaced.push(self.current);
        self.current = staging.generation;
        Ok(())
    }

    /// Removes the states that were replaced by snapshots. Call it after those states are closed. Staging directories
    /// are kept, because they can still become the current state.
    pub fn remove_stale_states(&mut self) -> Result<(), DataDirError> {
        while let Some(generation) = self.replaced.last() {
            remove_state(&self.state_dir().join(state_name(*generation)))?;
            self.replaced.pop();
        }
        Ok(())
    }

    /// The directory that contains the current state and staged ones.
    pub fn state_dir(&self) -> PathBuf {
        self.member.join(STATE)
    }

    /// Fails if there is a log but no IDENTITY file, or an IDENTITY file but no log. Either case means that files were
    /// lost.
    fn check_log(&self) -> Result<(), DataDirError> {
        let path = self.wal_dir();
        match (self.identity.is_some(), path.exists()) {
            (true, false) => Err(DataDirError::Damaged { path, reason: "the log is missing" }),
            (false, true) if !is_empty(&path)? => {
                let reason = "there is a log, but no IDENTITY file that names its owner";
                Err(DataDirError::Damaged { path, reason })
            }
            _ => Ok(()),
        }
    }
}

/// Saves the initial cluster that a new member has discovered. If the member stops before the cluster has started, it
/// needs the list again, and a second discovery may not find the other members.
pub fn save_discovered(data_dir: &Path, cluster: &str) -> Result<(), DataDirError> {
    let member = data_dir.join(MEMBER);
    create_synced(data_dir)?;
    create_unsynced(&member)?;
    sync(data_dir)?;
    replace_file(&member, DISCOVERED, cluster)
}

/// The cluster that [`save_discovered`] has saved, if any.
pub fn discovered(data_dir: &Path) -> Option<String> {
    fs::read_to_string(data_dir.join(MEMBER).join(DISCOVERED)).ok()
}

/// Whether the log is in the data directory or in `--wal-dir`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LogLocation {
    Inside,
    Outside,
}

impl LogLocation {
    fn as_str(self) -> &'static str {
        match self {
            Self::Inside => "inside",
            Self::Outside => "outside",
        }
    }
}

/// Whether the content of an IDENTITY file says that the log is in `--wal-dir`. The rest of the file may be damaged.
pub fn has_separate_log(identity: &[u8]) -> bool {
    let mut lines = identity.split(|byte| *byte == b'\n');
    lines.any(|line| line.strip_prefix(b"log ") == Some(LogLocation::Outside.as_str().as_bytes()))
}

/// The content of an IDENTITY file.
#[derive(Debug, Clone, Copy)]
struct StoredIdentity {
    identity: Identity,
    log: LogLocation,
    cluster_version: ClusterVersion,
}

impl StoredIdentity {
    fn new(identity: Identity, log: LogLocation, cluster_version: ClusterVersion) -> Self {
        StoredIdentity { identity, log, cluster_version }
    }

    /// Lines of text, followed by a checksum over them. The first three lines of format 2 must never change: older
    /// releases read them to report which release supports the directory.
    fn encode(&self) -> String {
        let Identity { cluster_id, member_id } = self.identity;
        let ClusterVersion { level, incarnation } = self.cluster_version;
        let log = self.log.as_str();
        let body = if level == Level(0) {
            format!("quorate-data 1\ncluster {cluster_id}\nmember {member_id}\nlog {log}\n")
        } else {
            let release = level::release_of(level);
            format!(
                "quorate-data 2\nlevel {level}\nrelease {release}\ncluster {cluster_id}\n\
                 member {member_id}\nbirth {incarnation:x}\nlog {log}\n"
            )
        };
        format!("{body}crc32c {:08x}\n", crc32c::crc32c(body.as_bytes()))
    }

    fn decode(text: &str) -> Option<StoredIdentity> {
        let mut lines = text.lines().peekable();
        let mut next = |key| field(lines.next_if(|line| line.starts_with(key)), key);
        next("quorate-data ")?;
        let level = next("level ").map_or(Some(0), |level| level.parse().ok())?;
        next("release ");
        let cluster_id = next("cluster ")?.parse().ok()?;
        let member_id = next("member ")?.parse().ok()?;
        let incarnation = next("birth ").map_or(Some(0), |id| u64::from_str_radix(id, 16).ok())?;
        let log = match next("log ")? {
            "inside" => LogLocation::Inside,
            "outside" => LogLocation::Outside,
            _ => return None,
        };
        let cluster_version = ClusterVersion { level: Level(level), incarnation };
        Some(StoredIdentity { identity: Identity { cluster_id, member_id }, log, cluster_version })
    }
}

/// Reads the member's identity, and checks that the log is in the same place as before.
fn read_identity(
    member: &Path,
    wal_home: Option<&Path>,
) -> Result<Option<StoredIdentity>, DataDirError> {
    let path = member.join(IDENTITY);
    let Some(stored) = read_identity_file(&path)? else { return Ok(None) };
    let elsewhere = |reason| DataDirError::LogMoved { path: path.clone(), reason };
    match (stored.log, wal_home) {
        (LogLocation::Inside, None) => {}
        (LogLocation::Inside, Some(_)) => {
            return Err(elsewhere("the member was created without --wal-dir"));
        }
        (LogLocation::Outside, None) => {
            return Err(elsewhere("the member was created with --wal-dir"));
        }
        (LogLocation::Outside, Some(home)) => match read_identity_file(&home.join(IDENTITY))? {
            None => return Err(elsewhere(error::NO_LOG)),
            Some(log) => check_owner(&home.join(IDENTITY), log.identity, stored.identity)?,
        },
    }
    Ok(Some(stored))
}

fn check_owner(path: &Path, found: Identity, expected: Identity) -> Result<(), DataDirError> {
    if found == expected {
        return Ok(());
    }
    Err(DataDirError::OtherOwner { path: path.to_owned(), found, expected })
}

fn write_identity(dir: &Path, stored: StoredIdentity) -> Result<(), DataDirError> {
    replace_file(dir, IDENTITY, &stored.encode())
}

fn read_identity_file(path: &Path) -> Result<Option<StoredIdentity>, DataDirError> {
    let text = match fs::read_to_string(path) {
        Ok(text) => text,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(at(path)(source)),
    };
    let damaged = |reason| DataDirError::Damaged { path: path.to_owned(), reason };
    let format = field(text.lines().next(), "quorate-data ")
        .and_then(|n| n.parse::<u32>().ok())
        .ok_or_else(|| damaged("the first line does not name a data format"))?;
    if format > FORMAT {
        return Err(DataDirError::NewerFormat {
            path: path.to_owned(),
            found: format,
            known: FORMAT,
        });
    }
    check_level(path, &text)?;
    let stored = StoredIdentity::decode(&text).ok_or_else(|| damaged("it does not parse"))?;
    // Verify the checksum by encoding the identity again and comparing the texts, which both end with a checksum.
    if stored.encode() != text {
        return Err(damaged("its checksum is wrong"));
    }
    Ok(Some(stored))
}

/// Fails if the IDENTITY file `text` requires a feature level that this release does not support. Reads only the first
/// three lines, because later feature levels may change the other lines.
fn check_level(path: &Path, text: &str) -> Result<(), DataDirError> {
    let mut lines = text.lines().skip(1);
    let level = field(lines.next(), "level ").and_then(|level| level.parse().ok()).map(Level);
    let Some(level) = level.filter(|level| *level > level::LATEST) else { return Ok(()) };
    let release = field(lines.next(), "release ").unwrap_or_default().to_owned();
    let what = path.display().to_string();
    Err(UnsupportedLevel { what, level, release, known: level::LATEST }.into())
}

fn field<'a>(line: Option<&'a str>, key: &str) -> Option<&'a str> {
    line?.strip_prefix(key)
}

/// The generation of the current state.
fn read_current(state: &Path) -> Result<u64, DataDirError> {
    let path = state.join(CURRENT);
    let damaged = |reason| DataDirError::Damaged { path: path.clone(), reason };
    let text = match fs::read_to_string(&path) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => {
            return Err(damaged("the file is missing"));
        }
        read => read.map_err(at(&path))?,
    };
    let name = text.strip_suffix('\n').unwrap_or_default();
    let generation = field(Some(name), STATE_PREFIX)
        .and_then(|n| n.parse().ok())
        .ok_or_else(|| damaged("it does not name a state directory"))?;
    if !state.join(name).is_dir() {
        return Err(damaged("the state directory it names is missing"));
    }
    Ok(generation)
}

/// Gives a directory without an owner an empty state, and returns its generation. Any state that it has is left over
/// from an interrupted restore.
fn reset_state(state: &Path) -> Result<u64, DataDirError> {
    remove_all_but(state, None)?;
    let name = state_name(1);
    create_unsynced(&state.join(&name))?;
    let current = state.join(CURRENT);
    fail::fail_point!("state_before_pointer");
    fs::write(&current, format!("{name}\n")).map_err(at(&current))?;
    fail::fail_point!("state_after_pointer");
    Ok(1)
}

fn remove_all_but(state: &Path, keep: Option<&str>) -> Result<(), DataDirError> {
    for entry in fs::read_dir(state).map_err(at(state))? {
        let entry = entry.map_err(at(state))?;
        let name = entry.file_name();
        let Some(name) = name.to_str() else { continue };
        let ours = name.starts_with(STATE_PREFIX);
        if ours && Some(name) != keep {
            remove_state(&entry.path())?;
        }
    }
    Ok(())
}

fn remove_state(path: &Path) -> Result<(), DataDirError> {
    fail::fail_point!("stale_before_removal");
    match fs::remove_dir_all(path) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => {}
        removed => removed.map_err(at(path))?,
    }
    fail::fail_point!("stale_after_removal");
    Ok(())
}

/// Truncates the files that exist. Errors do not matter, because all files are removed next.
fn truncate_files(dir: &Path) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() {
            truncate_files(&path);
        } else if let Ok(file) = OpenOptions::new().write(true).open(&path) {
            file.set_len(0).ok();
        }
    }
}

fn state_name(generation: u64) -> String {
    format!("{STATE_PREFIX}{generation}")
}

fn is_empty(dir: &Path) -> Result<bool, DataDirError> {
    Ok(fs::read_dir(dir).map_err(at(dir))?.next().is_none())
}

#[cfg(test)]
mod tests;
