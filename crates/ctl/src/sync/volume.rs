//! The volume layout: a real directory with the switching link inside, like a Kubernetes volume.
//!
//! ```text
//! app/..data -> ..sync/rev-12-9be1c07d-5f3a09c1
//! app/color -> ..data/color
//! app/db/host -> ../..data/db/host
//! ```
//! Every file is a link through `..data`, so all contents change at once. Unlike in Kubernetes, subdirectories are
//! real, too: an inotify watch follows links, and would otherwise stay on one generation.

use std::collections::{BTreeSet, HashSet};
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use super::disk::{self, Access, create_directory, fsync, is_directory, set_directory_mode};
use super::files::parents;
use crate::error::at;

/// The link to the current generation.
pub(super) const DATA: &str = "..data";

/// The directory of the generations.
pub(super) const STORE: &str = "..sync";

/// Names at the top of a volume that keys cannot have. The root of an ext4 file system has `lost+found`.
pub(super) const RESERVED: &[&str] = &[DATA, STORE, "lost+found"];

/// The directories and links that readers use.
pub(super) struct Volume {
    pub(super) root: PathBuf,
    /// The permissions of directories.
    pub(super) mode: u32,
}

impl Volume {
    /// Creates the root if it is missing. Fails if it has files but is not a volume.
    pub(super) fn create(&self, access: Access) -> io::Result<()> {
        let entries = match fs::read_dir(&self.root) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let parent = self.root.parent().expect("the root directory exists");
                fs::create_dir_all(parent).map_err(at(parent))?;
                create_directory(&self.root, access.limit(self.mode))?;
                return fsync(parent);
            }
            entries => entries.map_err(at(&self.root))?,
        };
        if is_directory(&self.root.join(STORE))
            || entries.flatten().all(|entry| entry.file_name() == "lost+found")
        {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "{} contains files that sync did not write. Name a new or empty directory",
            self.root.display()
        )))
    }

    /// Makes the links match the current generation, which they may not after a crash.
    pub(super) fn repair(&self) -> io::Result<()> {
        let mut paths = disk::leaves(&self.root, RESERVED)?;
        paths.extend(disk::leaves(&self.root.join(DATA), RESERVED)?);
        paths.retain(|path| !(self.has_link(path) && self.data(path).is_file()));
        self.update(&paths)
    }

    /// Creates the links for the new files of `generation` before the switch to it. They dangle until then, so that
    /// new files become readable at the same moment as the other changes.
    pub(super) fn prepare(&self, generation: &Path, changed: &BTreeSet<String>) -> io::Result<()> {
        let mut added = Vec::new();
        for path in changed {
            // A file that replaces a directory, or the reverse, has to wait for the switch.
            let is_free = fs::symlink_metadata(self.root.join(path))
                .is_err_and(|error| error.kind() == ErrorKind::NotFound);
            if is_free && generation.join(path).is_file() {
                self.link(path)?;
                added.push(path);
            }
        }
        self.flush(added)
    }

    /// Removes or replaces the links of the `changed` paths after a switch. Replacing a link by an equal one causes
    /// an inotify event with the file's name, in the file's own directory.
    pub(super) fn update(&self, changed: &BTreeSet<String>) -> io::Result<()> {
        let (present, gone): (Vec<_>, Vec<_>) =
            changed.iter().partition(|path| self.data(path).is_file());
        gone.into_iter().try_for_each(|path| self.unlink(path))?;
        present.into_iter().try_for_each(|path| self.link(path))?;
        self.flush(changed)
    }

    fn data(&self, path: &str) -> PathBuf {
        self.root.join(DATA).join(path)
    }

    fn scratch(&self) -> PathBuf {
        self.root.join(STORE).join("link")
    }

    pub(super) fn has_link(&self, path: &str) -> bool {
        fs::read_link(self.root.join(path)).is_ok_and(|target| target == target_of(path))
    }

    fn link(&self, path: &str) -> io::Result<()> {
        for parent in parents(path).map(|parent| self.root.join(parent)) {
            if is_directory(&parent) {
                set_directory_mode(&parent, self.mode)?;
            } else {
                fs::remove_file(&parent).ok();
                create_directory(&parent, self.mode)?;
            }
        }
        let (scratch, link) = (self.scratch(), self.root.join(path));
        // A crash may have left either of these.
        fs::remove_file(&scratch).ok();
        if fs::remove_dir(&link).is_err() && is_directory(&link) {
            // The directory has another program's files, which must neither be lost nor block the key.
            let aside = link.with_file_name(format!("..displaced-{:08x}", fastrand::u32(..)));
            fs::rename(&link, aside).map_err(at(&link))?;
        }
        symlink(target_of(path), &scratch).map_err(at(&scratch))?;
        fs::rename(&scratch, &link).map_err(at(&link))
    }

    /// Removes the link at `path`, and the empty directories that the current generation does not have.
    fn unlink(&self, path: &str) -> io::Result<()> {
        if !parents(path).all(|parent| is_directory(&self.root.join(parent))) {
            return Ok(());
        }
        if self.has_link(path) {
            // Move the link away first. After `IN_DELETE`, Viper stops watching, and would miss the file's return.
            let (scratch, link) = (self.scratch(), self.root.join(path));
            fs::rename(&link, &scratch)
                .and_then(|()| fs::remove_file(&scratch))
                .map_err(at(&link))?;
        }
        for directory in parents(path).chain([path]).rev() {
            if !self.data(directory).is_dir() {
                fs::remove_dir(self.root.join(directory)).ok();
            }
        }
        Ok(())
    }

    fn flush<'a>(&self, paths: impl IntoIterator<Item = &'a String>) -> io::Result<()> {
        let names = paths.into_iter().flat_map(|path| parents(path).chain([""]));
        let mut directories: HashSet<PathBuf> = names.map(|name| self.root.join(name)).collect();
        directories.retain(|directory| directory.is_dir());
        disk::flush(&self.root, &directories)
    }
}

/// The target of the link at `path`. It is relative, so that the volume can be mounted anywhere.
fn target_of(path: &str) -> PathBuf {
    format!("{}{DATA}/{path}", "../".repeat(parents(path).count())).into()
}
