//! A generation: a tree of files for one revision.
//!
//! Generations share unchanged files as hard links, so a file is never modified, only replaced.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fmt;
use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use super::disk;
use super::files::{Files, parents};
use crate::error::at;

/// The names of generations begin with this.
const NAME_START: &str = "rev-";

/// Where the files of a generation come from. It is part of the generation's name, and so switches atomically with it.
#[derive(Clone, Copy, Default)]
pub(super) struct Label {
    pub(super) revision: i64,
    /// A checksum of the cluster's id and the prefix.
    pub(super) source: u32,
}

impl Label {
    /// The label in the name of the generation at `path`.
    pub(super) fn of(path: &Path) -> Option<Self> {
        let (label, _) = path.file_name()?.to_str()?.strip_prefix(NAME_START)?.rsplit_once('-')?;
        let (revision, source) = label.split_once('-')?;
        Some(Self {
            revision: revision.parse().ok()?,
            source: u32::from_str_radix(source, 16).ok()?,
        })
    }
}

impl fmt::Display for Label {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{:08x}", self.revision, self.source)
    }
}

/// Where unchanged files can be linked from.
#[derive(Clone, Copy)]
pub(super) enum Origin<'a> {
    /// The generation of the previous revision, and the paths that have changed since.
    Current(&'a Path, &'a BTreeSet<String>),
    /// The generation that an earlier process left, if any. Its content is unknown, so each file is compared before it
    /// is linked.
    Unknown(Option<&'a Path>),
}

/// What other programs have done to a tree.
#[derive(Default)]
pub(super) struct Differences {
    /// The files that are missing, or have other contents or wider permissions.
    pub(super) changed: BTreeSet<String>,
    /// The paths without a key.
    pub(super) added: BTreeSet<String>,
}

/// A tree of files.
pub(super) struct Generation {
    pub(super) path: PathBuf,
    /// The paths at which this tree may be out of date.
    pub(super) stale: BTreeSet<String>,
    /// The permissions of its files.
    mode: u32,
    /// Whether the generation was never updated, in which case it has no files to remove.
    is_empty: bool,
    /// Files and directories whose changes may not be on disk yet.
    unflushed: HashSet<PathBuf>,
    /// The modification time of each directory after the last update, by its relative path.
    modified: HashMap<PathBuf, SystemTime>,
}

impl Generation {
    /// Creates an empty generation in `store`. All paths of `files` start out as stale.
    pub(super) fn create(store: &Path, files: &Files, mode: u32) -> io::Result<Self> {
        let path = store.join(unique_name("spare"));
        let mut generation = Self {
            path,
            stale: files.paths(),
            mode,
            is_empty: true,
            unflushed: HashSet::new(),
            modified: HashMap::new(),
        };
        generation.create_directory(generation.path.clone())?;
        Ok(generation)
    }

    /// Whether `path` has the name of a generation.
    pub(super) fn is_at(path: &Path) -> bool {
        path.file_name()
            .is_some_and(|name| name.as_encoded_bytes().starts_with(NAME_START.as_bytes()))
    }

    /// False if another program has added, removed or renamed files since the last update.
    pub(super) fn is_intact(&self) -> bool {
        self.modified.iter().all(|(path, time)| {
            let found = fs::symlink_metadata(self.path.join(path)).and_then(|it| it.modified());
            found.is_ok_and(|found| found == *time)
        })
    }

    /// Compares the tree with `files`.
    pub(super) fn differences(&self, files: &Files) -> Differences {
        // If a directory cannot be listed, all files count as missing.
        let mut added = disk::leaves(&self.path, &[]).unwrap_or_default();
        let mut changed = BTreeSet::new();
        // A command may have narrowed the permissions of a secret, so a repair must not widen them.
        let is_allowed = |mode: u32| mode & 0o400 != 0 && mode & 0o066 & !self.mode == 0;
        for (path, content) in files.iter() {
            if !added.remove(path) || !is_equal(&self.path.join(path), content, is_allowed) {
                changed.insert(path.clone());
            }
        }
        Differences { changed, added }
    }

    /// Gives the generation a name that was never used before. A reader that resolved the link earlier then gets errors
    /// rather than files of another revision.
    pub(super) fn rename(&mut self, label: &str) -> io::Result<()> {
        let path = self.path.with_file_name(unique_name(label));
        fs::rename(&self.path, &path).map_err(at(&self.path))?;
        self.path = path;
        Ok(())
    }

    /// Makes the tree equal to `files`, durably. No reader may be using the tree.
    pub(super) fn update(&mut self, files: &Files, origin: Origin<'_>) -> io::Result<()> {
        let stale = std::mem::take(&mut self.stale);
        // Remove first, because a file may take the place of a directory, or the reverse.
        if !std::mem::take(&mut self.is_empty) {
            stale.iter().try_for_each(|path| self.remove(path))?;
        }
        let mut directories = HashSet::new();
        for path in &stale {
            let Some(content) = files.get(path) else { continue };
            for parent in parents(path).filter(|parent| directories.insert(*parent)) {
                if !self.has_directory(parent) {
                    let directory = self.path.join(parent);
                    self.touch_parent(&directory);
                    self.create_directory(directory)?;
                }
            }
            self.add(path, content, origin)?;
        }
        self.flush()
    }

    fn has_directory(&self, path: &str) -> bool {
        disk::is_directory(&self.path.join(path))
    }

    fn create_directory(&mut self, path: PathBuf) -> io::Result<()> {
        disk::create_directory(&path, disk::directory_mode(self.mode))?;
        self.unflushed.insert(path);
        Ok(())
    }

    /// Removes the file at `path` if there is one, and any directories that become empty as a result.
    fn remove(&mut self, path: &str) -> io::Result<()> {
        if !parents(path).all(|parent| self.has_directory(parent)) || self.has_directory(path) {
            return Ok(());
        }
        let mut removed = self.path.join(path);
        match fs::remove_file(&removed) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            result => result.map_err(at(&removed))?,
        }
        for parent in parents(path).rev() {
            let directory = self.path.join(parent);
            if fs::remove_dir(&directory).is_err() {
                break;
            }
            self.unflushed.remove(&directory);
            self.modified.remove(Path::new(parent));
            removed = directory;
        }
        self.touch_parent(&removed);
        Ok(())
    }

    fn add(&mut self, path: &str, content: &[u8], origin: Origin<'_>) -> io::Result<()> {
        let target = self.path.join(path);
        self.touch_parent(&target);
        let original = match origin {
            Origin::Current(current, changed) => {
                (!changed.contains(path)).then(|| current.join(path))
            }
            Origin::Unknown(earlier) => earlier
                .map(|earlier| earlier.join(path))
                .filter(|file| is_equal(file, content, |mode| mode == self.mode)),
        };
        // If the original is gone, or the file system has no hard links, write a copy.
        if original.is_some_and(|original| fs::hard_link(original, &target).is_ok()) {
            return Ok(());
        }
        let write = || {
            let mut file =
                File::options().write(true).create_new(true).mode(self.mode).open(&target)?;
            file.set_permissions(Permissions::from_mode(self.mode))?;
            file.write_all(content)
        };
        write().map_err(at(&target))?;
        self.unflushed.insert(target);
        Ok(())
    }

    fn touch_parent(&mut self, path: &Path) {
        if let Some(parent) = path.parent().filter(|parent| !self.unflushed.contains(*parent)) {
            self.unflushed.insert(parent.to_owned());
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        let paths = std::mem::take(&mut self.unflushed);
        for path in &paths {
            let metadata = fs::symlink_metadata(path).map_err(at(path))?;
            if metadata.is_dir() {
                let relative = path.strip_prefix(&self.path).expect("it is in this generation");
                self.modified.insert(relative.to_owned(), metadata.modified()?);
            }
        }
        disk::flush(&self.path, &paths)
    }
}

/// Whether `file` has `content`, and permissions that are allowed.
fn is_equal(file: &Path, content: &[u8], is_allowed: impl Fn(u32) -> bool) -> bool {
    let is_similar = fs::symlink_metadata(file).is_ok_and(|metadata| {
        metadata.is_file()
            && is_allowed(metadata.mode() & 0o7777)
            && metadata.len() == content.len() as u64
    });
    is_similar && fs::read(file).is_ok_and(|found| found == content)
}

/// Deletes the generation at `path`. For readers that use this path, all files disappear at once.
pub(super) fn delete(path: &Path) -> io::Result<()> {
    let renamed = path.with_file_name(unique_name("deleted"));
    match fs::rename(path, &renamed) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result.and_then(|()| fs::remove_dir_all(&renamed)).map_err(at(path)),
    }
}

/// Creates a name for a generation. The name has a random part, because revisions can repeat after a restart or a
/// restore.
fn unique_name(label: &str) -> String {
    format!("{NAME_START}{label}-{:08x}", fastrand::u32(..))
}
