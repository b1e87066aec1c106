//! Replaces an etcd's files with the files of the member that takes its place. The replacement is one atomic step,
//! called the *switch*.
//!
//! ```text
//! <data-dir>/member/           etcd's files; from the switch on, this member's
//! <data-dir>/quorate.next/     this member's files until then
//! <data-dir>/etcd/member/      the archive: etcd's files, unchanged
//! <data-dir>/etcd/TAKEN        marks the archive, so that it is not taken over again
//! <wal-dir>/*.wal              etcd's log with --wal-dir; archived in <wal-dir>/etcd/
//! <wal-dir>/quorate.next.log/  this member's log in that directory, until the switch
//! <wal-dir>/quorate.wal        makes an etcd refuse to start here; without it, one would begin an empty cluster
//! ```
//!
//! **Invariant:** after any failure or crash, either etcd or this member can start in this directory with all the data.
//! Once the member has taken over, its next start completes any remaining steps ([`complete`]).

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use quorate_base::config::Config;
use quorate_base::data_dir::names::{
    ETCD_ARCHIVE, ETCD_GUARD, IDENTITY, LOCK, MEMBER, SNAP, TAKEN, TAKEOVER, TAKEOVER_LOG, WAL,
};
use quorate_base::data_dir::{DataDir, etcd_database, has_content, names_in, try_lock};
use quorate_etcd_files::log::is_segment;
use rustix::fs::{CWD, RenameFlags};
use rustix::io::Errno;

use super::error::DataImportError;

/// The directories involved in a takeover.
#[derive(Debug, Clone)]
struct Paths {
    data_dir: PathBuf,
    member: PathBuf,
    staging: PathBuf,
    /// `--wal-dir`.
    wal_dir: Option<PathBuf>,
    /// Same as `wal_dir`, but `None` if that directory is inside `member` and therefore moves with `member`.
    separate_wal_dir: Option<PathBuf>,
    /// With `--wal-dir`: the temporary location of this member's log until the switch.
    staged_wal: Option<PathBuf>,
}

impl Paths {
    fn of(config: &Config) -> Paths {
        let data_dir = config.data_dir.clone();
        let wal_dir = config.wal_dir.clone();
        let member = data_dir.join(MEMBER);
        let staging = data_dir.join(TAKEOVER);
        let inside = wal_dir.as_deref().and_then(|wal_dir| {
            let wal_dir = wal_dir.canonicalize().ok()?;
            let member = member.canonicalize().ok()?;
            wal_dir.strip_prefix(member).map(Path::to_owned).ok()
        });
        let separate_wal_dir = wal_dir.clone().filter(|_| inside.is_none());
        let staged_wal = match inside {
            Some(inside) => Some(staging.join(MEMBER).join(inside)),
            None => wal_dir.as_ref().map(|wal_dir| wal_dir.join(TAKEOVER_LOG)),
        };
        Paths { data_dir, member, staging, wal_dir, separate_wal_dir, staged_wal }
    }

    /// Returns `staged_wal`, or `None` if that directory is inside `member` and therefore moves with `member`.
    fn separate_staged_wal(&self) -> Option<PathBuf> {
        self.separate_wal_dir.as_ref().map(|wal_dir| wal_dir.join(TAKEOVER_LOG))
    }

    /// Removes the files of an abandoned takeover. Files of the etcd are always kept.
    fn clean_up(&self) -> io::Result<()> {
        if self.member.join(IDENTITY).exists() {
            // The switch was made, but a later step failed.
            return self.finish_moves();
        }
        self.archive_etcd_files()?;
        for dir in self.separate_staged_wal().iter().chain([&self.staging]) {
            match fs::remove_dir_all(dir) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// Swaps etcd's directory `member` with this member's.
    fn exchange(&self) -> io::Result<()> {
        let ours = self.staging.join(MEMBER);
        let aside = self.staging.join(ETCD_ARCHIVE);
        sync(&self.staging)?;
        fail::fail_point!("switch_before_exchange");
        match exchange(&ours, &self.member) {
            Ok(()) => {}
            Err(Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP) => {
                // This file system has no atomic swap, so rename twice. After an interruption, `complete` finishes the
                // swap.
                fs::rename(&self.member, &aside)?;
                fail::fail_point!("switch_between_names");
                if let Err(error) = fs::rename(&ours, &self.member) {
                    fs::rename(&aside, &self.member)?;
                    return Err(error);
                }
            }
            Err(errno) => return Err(errno.into()),
        }
        fail::fail_point!("switch_before_flush");
        sync(&self.data_dir)?;
        sync(&self.staging)
    }

    /// Moves this member's log from its temporary location to `--wal-dir`. Idempotent.
    fn move_log(&self) -> io::Result<()> {
        let Some(wal_dir) = &self.separate_wal_dir else { return Ok(()) };
        let staging = wal_dir.join(TAKEOVER_LOG);
        for name in names_in(&staging)?.into_iter().filter(|name| name != ETCD_ARCHIVE) {
            fs::rename(staging.join(&name), wal_dir.join(&name))?;
            fail::fail_point!("switch_between_log_files");
        }
        sync(wal_dir)
    }

    /// Creates the archive directory for etcd's files, and its marker file. The later archiving steps need no disk
    /// space. Returns the path of the archive.
    fn create_archive(&self) -> io::Result<PathBuf> {
        let archive =
            first_free(&self.data_dir.join(ETCD_ARCHIVE), |dir| dir.join(MEMBER).exists());
        if archive.join(TAKEN).exists() {
            return Ok(archive);
        }
        fs::create_dir_all(&archive)?;
        write_marker(&archive)?;
        sync(&self.data_dir)?;
        Ok(archive)
    }

    /// Moves the remaining files of the etcd to the archive. Idempotent.
    fn archive_etcd_files(&self) -> io::Result<()> {
        for theirs in [MEMBER, ETCD_ARCHIVE].map(|name| self.staging.join(name)) {
            if theirs.join(SNAP).exists() {
                let archive = self.create_archive()?;
                fail::fail_point!("switch_before_keeping");
                fs::rename(&theirs, archive.join(MEMBER))?;
                sync(&archive)?;
                tracing::info!(files = %archive.display(), "the files of the etcd are kept, unchanged");
            }
        }
        let Some(wal_dir) = &self.separate_wal_dir else { return Ok(()) };
        let log_archive = wal_dir.join(TAKEOVER_LOG).join(ETCD_ARCHIVE);
        if self.member.join(IDENTITY).exists() {
            let mut left = names_in(wal_dir)?;
            left.retain(|name| is_log_file(Path::new(name)));
            // Move the oldest log file first. If the move is interrupted, etcd then refuses to start instead of using a
            // partial log.
            left.sort();
            if !left.is_empty() {
                fs::create_dir_all(&log_archive)?;
            }
            for name in left {
                fs::rename(wal_dir.join(&name), log_archive.join(&name))?;
                fail::fail_point!("switch_between_log_files");
            }
        }
        if log_archive.exists() {
            fs::rename(&log_archive, first_free(&wal_dir.join(ETCD_ARCHIVE), Path::exists))?;
            sync(wal_dir)?;
        }
        Ok(())
    }

    /// Moves all files to their final place after the switch.
    fn finish_moves(&self) -> io::Result<()> {
        self.move_log()?;
        // The member can start even if the remaining steps fail.
        let kept = self.archive_etcd_files().and_then(|()| {
            self.separate_staged_wal()
                .iter()
                .chain([&self.staging])
                .try_for_each(|dir| remove_empty(dir))?;
            sync(&self.data_dir)
        });
        if let Err(error) = kept {
            let path = self.staging.display();
            tracing::warn!(%path, %error, "cannot archive the files of the etcd; the next start retries");
        }
        Ok(())
    }
}

/// A takeover in progress. Dropping it abandons the takeover.
#[derive(Debug)]
pub(crate) struct Takeover {
    paths: Paths,
    is_done: bool,
    /// etcd's own lock. It prevents etcd from starting on these files, and another member from taking them over.
    _lock: File,
}

impl Takeover {
    /// Locks etcd's files, and removes what an earlier attempt has left.
    pub(crate) fn begin(config: &Config) -> Result<Takeover, DataImportError> {
        let paths = Paths::of(config);
        let lock = lock(&etcd_database(&paths.member))?;
        paths.clean_up().map_err(|error| DataImportError::new(&paths.staging, error))?;
        let log = paths.separate_wal_dir.as_ref().map(|wal_dir| wal_dir.join(WAL));
        if let Some(log) = log.filter(|log| has_content(log)) {
            let reason = "this directory already has a log of Quorate; choose another one for --wal-dir, or remove \
                          the log if its member no longer exists";
            return Err(DataImportError::new(&log, reason));
        }
        Ok(Takeover { paths, is_done: false, _lock: lock })
    }

    /// The temporary locations of the data directory and, with `--wal-dir`, of the log.
    pub(crate) fn staging(&self) -> (&Path, Option<&Path>) {
        (&self.paths.staging, self.paths.staged_wal.as_deref())
    }

    /// Makes the switch. `data_dir` must have everything that the member needs to start.
    pub(crate) fn finish(mut self, data_dir: &mut DataDir) -> Result<(), DataImportError> {
        let paths = &self.paths;
        let failed = |error: io::Error| DataImportError::new(&paths.member, error);
        paths.create_archive().map_err(failed)?;
        if let Some(dir) = paths.separate_wal_dir.as_ref().or(paths.staged_wal.as_ref()) {
            write_guard(dir).map_err(failed)?;
        }
        paths.exchange().map_err(failed)?;
        self.is_done = true;
        fail::fail_point!("switch_after_exchange");
        self.paths
            .finish_moves()
            .map_err(|error| DataImportError::new(&self.paths.staging, error))?;
        data_dir.moved_to(&self.paths.data_dir, self.paths.wal_dir.as_deref());
        Ok(())
    }
}

impl Drop for Takeover {
    /// Frees the disk space of an abandoned takeover, because the etcd may need it.
    fn drop(&mut self) {
        if !self.is_done
            && let Err(error) = self.paths.clean_up()
        {
            let path = self.paths.staging.display();
            tracing::warn!(%path, %error, "cannot remove the files of an abandoned takeover; the next start retries");
        }
    }
}

/// Completes a takeover that was interrupted during or after the switch.
pub(crate) fn complete(config: &Config) -> Result<(), DataImportError> {
    let member = config.data_dir.join(MEMBER);
    let staging = config.data_dir.join(TAKEOVER);
    let failed = |error: io::Error| DataImportError::new(&staging, error);
    if staging.join(ETCD_ARCHIVE).exists() && !member.exists() {
        let ours = staging.join(MEMBER);
        let _lock = lock(&ours.join(LOCK))?;
        fs::rename(&ours, &member).map_err(failed)?;
        sync(&config.data_dir).map_err(failed)?;
    }
    let paths = Paths::of(config);
    let is_owned = paths.member.join(IDENTITY).exists();
    let earlier = paths.data_dir.join(ETCD_ARCHIVE);
    if is_owned && earlier.join(MEMBER).exists() && !earlier.join(TAKEN).exists() {
        // Write the marker, which is missing if a takeover by release 0.2.0 was interrupted.
        write_marker(&earlier).map_err(failed)?;
    }
    if !is_owned
        || (!staging.exists()
            && !paths.separate_staged_wal().is_some_and(|staging| staging.exists()))
    {
        return Ok(());
    }
    // Do nothing if another process holds the lock. The error is reported later, when the data directory is opened.
    match lock(&paths.member.join(LOCK)) {
        Ok(_lock) => paths.finish_moves().map_err(failed),
        Err(_) => Ok(()),
    }
}

/// Puts etcd's files back after an interrupted takeover by release 0.2.0. That release began a takeover by moving the
/// files to the archive.
pub(crate) fn undo_v0_2(config: &Config) -> Result<(), DataImportError> {
    let Paths { data_dir, member, wal_dir, .. } = Paths::of(config);
    let moved = data_dir.join(ETCD_ARCHIVE).join(MEMBER);
    if data_dir.join(ETCD_ARCHIVE).join(TAKEN).exists() {
        return Ok(());
    }
    if etcd_database(&moved).exists() {
        let _lock = lock(&etcd_database(&moved))?;
        if has_content(&member.join(SNAP)) || has_content(&member.join(WAL)) {
            let reason = format!(
                "an interrupted takeover has moved the data of an etcd here, and another etcd was started since. To \
                 continue with this data, remove {} and move this directory there; to continue with the other etcd, \
                 remove this directory",
                member.display()
            );
            return Err(DataImportError::new(&moved, reason));
        }
        let failed = |error: io::Error| DataImportError::new(&moved, error);
        if member.exists() {
            let _unused = lock(&member.join(LOCK))?;
            fs::remove_dir_all(&member).map_err(failed)?;
        }
        fs::rename(&moved, &member).map_err(failed)?;
        sync(&data_dir).map_err(failed)?;
    }
    let Some(wal_dir) = wal_dir.filter(|wal_dir| wal_dir.join(ETCD_ARCHIVE).exists()) else {
        return Ok(());
    };
    let database = etcd_database(&member);
    let _lock = database.exists().then(|| lock(&database)).transpose()?;
    restore_log(&wal_dir).map_err(|error| DataImportError::new(&wal_dir, error))
}

/// Moves etcd's log back. The newest file is moved first, so that an interrupted move is harmless: if older files are
/// missing, etcd refuses to start. If newer files were missing, etcd would start and lose writes.
fn restore_log(wal_dir: &Path) -> io::Result<()> {
    let moved = wal_dir.join(ETCD_ARCHIVE);
    let mut left = names_in(&moved)?;
    left.retain(|name| is_log_file(Path::new(name)));
    left.sort();
    for name in left.into_iter().rev() {
        if wal_dir.join(&name).exists() {
            let text = format!("there is another file {} in {}", name.display(), moved.display());
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, text));
        }
        fs::rename(moved.join(&name), wal_dir.join(&name))?;
    }
    // Fails if the directory contains other files, which are left in place.
    fs::remove_dir(&moved).ok();
    sync(wal_dir)
}

/// Locks a file, as etcd locks its database while it runs.
fn lock(file: &Path) -> Result<File, DataImportError> {
    let failed = |error: io::Error| DataImportError::new(file, error);
    let mut options = File::options();
    let opened = options.read(true).write(true).create(true).truncate(false).open(file);
    let opened = opened.map_err(failed)?;
    if !try_lock(&opened).map_err(failed)? {
        let reason = "it is in use by a running etcd, or by another process that takes it over; stop that first";
        return Err(DataImportError::new(file, reason));
    }
    Ok(opened)
}

/// Writes a guard file into `dir`. If etcd finds this file there but no log of its own, it refuses to start.
fn write_guard(dir: &Path) -> io::Result<()> {
    fs::write(dir.join(ETCD_GUARD), "This folder has a log of Quorate.\n")?;
    File::open(dir.join(ETCD_GUARD))?.sync_all()?;
    sync(dir)
}

/// Marks the files in `archive`, so that they are not taken over again.
fn write_marker(archive: &Path) -> io::Result<()> {
    let text = "Quorate has taken these files over, and does not read them again.\n";
    fs::write(archive.join(TAKEN), text)?;
    File::open(archive.join(TAKEN))?.sync_all()?;
    sync(archive)
}

/// Whether `name` is a file that etcd writes in its log directory.
fn is_log_file(name: &Path) -> bool {
    let extension = name.extension().and_then(|extension| extension.to_str());
    is_segment(name) || extension.is_some_and(|extension| ["tmp", "broken"].contains(&extension))
}

/// The first of `dir`, `dir.2`, `dir.3` and so on that is not used.
fn first_free(dir: &Path, is_used: impl Fn(&Path) -> bool) -> PathBuf {
    let with_number = |number: u32| {
        let mut dir = dir.as_os_str().to_owned();
        if number > 1 {
            dir.push(format!(".{number}"));
        }
        PathBuf::from(dir)
    };
    let mut dirs = (1..).map(with_number);
    dirs.find(|dir| !is_used(dir)).expect("some number is free")
}

/// Swaps two directories atomically.
fn exchange(one: &Path, other: &Path) -> Result<(), Errno> {
    fail::fail_point!("exchange_is_unknown", |_| Err(Errno::INVAL));
    rustix::fs::renameat_with(CWD, one, CWD, other, RenameFlags::EXCHANGE)
}

fn remove_empty(dir: &Path) -> io::Result<()> {
    match fs::remove_dir(dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn sync(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}
