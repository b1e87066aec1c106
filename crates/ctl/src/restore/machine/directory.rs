//! An open directory, and operations on its entries.
//!
//! Root runs these in directories that the service may write to. So they follow no symbolic link, and new files get the
//! owner of their directory.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Mode, OFlags};
use rustix::io::Errno;

use crate::error::at;

/// An open directory.
pub(super) struct Directory {
    file: File,
    pub(super) path: PathBuf,
}

/// Turns "not found" into `None`.
pub(super) fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

impl Directory {
    /// Opens a path that the operator has named, which may be a symbolic link.
    pub(super) fn open(path: &Path) -> io::Result<Directory> {
        let file = rustix::fs::open(path, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty());
        let file = file.map_err(|errno| at(path)(errno.into()))?.into();
        Ok(Directory { file, path: path.to_owned() })
    }

    fn error(&self, name: &OsStr, errno: Errno) -> io::Error {
        let path = self.path.join(name);
        if [Errno::LOOP, Errno::NOTDIR].contains(&errno) && path.is_symlink() {
            return at(&path)(io::Error::other("this command follows no symbolic link"));
        }
        at(&path)(errno.into())
    }

    fn open_entry(&self, name: &OsStr, flags: OFlags) -> io::Result<File> {
        // Without `NONBLOCK`, opening a named pipe would hang.
        let flags = flags | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = rustix::fs::openat(&self.file, name, flags, Mode::RUSR | Mode::WUSR);
        Ok(file.map_err(|errno| self.error(name, errno))?.into())
    }

    /// Opens a file for reading.
    pub(super) fn file(&self, name: impl AsRef<OsStr>) -> io::Result<File> {
        self.open_entry(name.as_ref(), OFlags::RDONLY)
    }

    /// Opens a subdirectory.
    pub(super) fn child(&self, name: impl AsRef<OsStr>) -> io::Result<Directory> {
        let file = self.open_entry(name.as_ref(), OFlags::DIRECTORY)?;
        Ok(Directory { file, path: self.path.join(name.as_ref()) })
    }

    /// Creates a file that does not exist yet. It is durable after [`Directory::sync`].
    pub(super) fn create_file(&self, name: impl AsRef<OsStr>) -> io::Result<File> {
        let file =
            self.open_entry(name.as_ref(), OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL)?;
        self.pass_owner_to(&file)?;
        Ok(file)
    }

    /// Durably creates a subdirectory, unless it exists.
    pub(super) fn create_child(&self, name: impl AsRef<OsStr>) -> io::Result<Directory> {
        let name = name.as_ref();
        match rustix::fs::mkdirat(&self.file, name, Mode::RWXU) {
            Ok(()) | Err(Errno::EXIST) => {}
            Err(errno) => return Err(self.error(name, errno)),
        }
        let child = self.child(name)?;
        self.pass_owner_to(&child.file)?;
        self.sync()?;
        Ok(child)
    }

    fn pass_owner_to(&self, file: &File) -> io::Result<()> {
        let owner = self.file.metadata()?;
        if !rustix::process::geteuid().is_root() || (owner.uid(), owner.gid()) == (0, 0) {
            return Ok(());
        }
        fchown(file, Some(owner.uid()), Some(owner.gid())).map_err(at(&self.path))
    }

    /// Makes the names in the directory durable.
    pub(super) fn sync(&self) -> io::Result<()> {
        self.file.sync_all().map_err(at(&self.path))
    }

    /// Removes a file, if it exists.
    pub(super) fn remove_file(&self, name: &str) -> io::Result<()> {
        let removed = rustix::fs::unlinkat(&self.file, name, AtFlags::empty());
        if_exists(removed.map_err(|errno| self.error(name.as_ref(), errno))).map(drop)
    }

    /// Removes a subdirectory with all its contents, if it exists.
    pub(super) fn remove_child(&self, name: &str) -> io::Result<()> {
        let path = self.path.join(name);
        if_exists(fs::remove_dir_all(&path).map_err(at(&path))).map(drop)
    }

    /// Durably moves an entry to `target`.
    pub(super) fn move_to(&self, name: impl AsRef<OsStr>, target: &Directory) -> io::Result<()> {
        let name = name.as_ref();
        rustix::fs::renameat(&self.file, name, &target.file, name)
            .map_err(|errno| self.error(name, errno))?;
        target.sync()?;
        self.sync()
    }
}
