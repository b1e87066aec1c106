//! The path that the user passes to `sync`. It is a symbolic link into a hidden sibling directory, which holds the
//! generations (one tree of files per revision).
//!
//! ```text
//! app -> .app.sync/rev-12-5f3a09c1
//! .app.sync/lock
//! .app.sync/rev-12-5f3a09c1/color
//! ```
//! Replacing a link is atomic. To read several files at one revision, a reader can resolve the link once and use its
//! target. Nothing that `sync` did not create is ever replaced, except for an empty directory.

use std::ffi::OsString;
use std::fs::{self, File, Metadata, Permissions, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{
    DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, chown, symlink,
};
use std::path::{self, Path, PathBuf};

use rustix::fs::{CWD, RenameFlags, renameat_with};

use crate::error::at;

/// What is at the user's path.
enum Occupant {
    Nothing,
    EmptyDirectory(Metadata),
    /// Our link, and the generation that it points to.
    Link(PathBuf),
}

/// The link. A file lock ensures that only one process manages it at a time.
pub(super) struct Link {
    /// Absolute, without a trailing slash.
    pub(super) path: PathBuf,
    /// The hidden directory.
    pub(super) store: PathBuf,
    /// The kernel releases the lock when the process exits, even after a crash.
    _lock: File,
}

impl Link {
    /// Checks that `path` can be replaced, and creates and locks the hidden directory.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let (Some(name), Some(parent)) = (path.file_name(), path.parent()) else {
            return Err(refusal(path, "cannot be replaced"));
        };
        let parent = path::absolute(Path::new(".").join(parent))?;
        let path = parent.join(name);
        let store = parent.join(OsString::from_iter([".".as_ref(), name, ".sync".as_ref()]));
        let occupant = occupant(&path, &store)?;
        fs::create_dir_all(&parent).map_err(at(&parent))?;
        match fs::DirBuilder::new().mode(0o700).create(&store) {
            // Let all users enter the hidden directory. Access is restricted by the generations inside it, which have
            // the modes that the user asked for.
            Ok(()) => set_directory_mode(&store, 0o755)?,
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            Err(error) if matches!(occupant, Occupant::EmptyDirectory(_)) => {
                return Err(refusal(&path, &format!("cannot be replaced ({error})")));
            }
            Err(error) => return Err(at(&parent)(error)),
        }
        let lock = lock(&path, &store)?;
        if let Occupant::EmptyDirectory(directory) = occupant {
            // Give the hidden directory the owner and mode of the empty directory that the link replaces. The user may
            // have chosen them to protect secrets. Only root can change the owner.
            chown(&store, Some(directory.uid()), Some(directory.gid()))
                .or_else(|_| chown(&store, None, Some(directory.gid())))
                .ok();
            let has_group = fs::metadata(&store)?.gid() == directory.gid();
            let mode = directory.mode() & if has_group { 0o2755 } else { 0o705 };
            fs::set_permissions(&store, Permissions::from_mode(mode | 0o700))
                .map_err(at(&store))?;
        }
        Ok(Self { path, store, _lock: lock })
    }

    /// The generation that the link points to.
    pub(super) fn target(&self) -> io::Result<Option<PathBuf>> {
        Ok(match occupant(&self.path, &self.store)? {
            Occupant::Link(generation) => Some(generation),
            _ => None,
        })
    }

    /// Points the link to `generation`, atomically and durably.
    pub(super) fn switch(&self, generation: &Path) -> io::Result<()> {
        let parent = self.path.parent().expect("the path has a name");
        let next = self.store.join("next");
        // Remove the link or the directory that a crash may have left.
        fs::remove_file(&next).or_else(|_| fs::remove_dir(&next)).ok();
        // Make the link relative, so that it also works in a container that mounts the parent directory.
        let target = generation.strip_prefix(parent).expect("generations are in the store");
        symlink(target, &next).map_err(at(&next))?;
        fsync(&self.store)?;
        if let Occupant::EmptyDirectory(_) = occupant(&self.path, &self.store)? {
            if renameat_with(CWD, &next, CWD, &self.path, RenameFlags::EXCHANGE).is_ok() {
                fs::remove_dir(&next).map_err(at(&next))?;
                return fsync(parent);
            }
            // Some file systems lack `RENAME_EXCHANGE`, so fall back to removing the directory. If the directory is a
            // bind mount, the removal fails, too, and that error is reported.
            let failed = |error| refusal(&self.path, &format!("cannot be replaced ({error})"));
            fs::remove_dir(&self.path).map_err(failed)?;
        }
        fs::rename(&next, &self.path).map_err(at(&self.path))?;
        fsync(parent)
    }
}

/// Fails unless `sync` may replace what is at `path`.
fn occupant(path: &Path, store: &Path) -> io::Result<Occupant> {
    let metadata = match fs::symlink_metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Occupant::Nothing),
        result => result.map_err(at(path))?,
    };
    if metadata.is_symlink() {
        let target = fs::read_link(path).map_err(at(path))?;
        return match target.file_name() {
            Some(name) if target.parent().map(Path::as_os_str) == store.file_name() => {
                Ok(Occupant::Link(store.join(name)))
            }
            _ => Err(refusal(path, "is a symbolic link that sync did not create")),
        };
    }
    if !metadata.is_dir() {
        return Err(io::Error::other(format!("{} is not a directory", path.display())));
    }
    if metadata.dev() != fs::metadata(path.join("..")).map_err(at(path))?.dev() {
        return Err(refusal(path, "is a mount point"));
    }
    if fs::read_dir(path).map_err(at(path))?.next().is_some() {
        return Err(refusal(path, "contains files that sync did not write"));
    }
    Ok(Occupant::EmptyDirectory(metadata))
}

fn refusal(path: &Path, reason: &str) -> io::Error {
    io::Error::other(format!(
        "{} {reason}. sync replaces the whole directory, so name a new one inside it, such as {}",
        path.display(),
        path.join("current").display()
    ))
}

fn lock(path: &Path, store: &Path) -> io::Result<File> {
    let name = store.join("lock");
    let mut options = File::options();
    let file = options.create(true).append(true).mode(0o600).open(&name).map_err(at(&name))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => {
            Err(io::Error::other(format!("another sync is already writing {}", path.display())))
        }
        Err(TryLockError::Error(error)) => Err(at(&name)(error)),
    }
}

/// Sets the permissions regardless of the umask. Keeps the set-group-ID bit, which makes new files inherit the
/// directory's group.
pub(super) fn set_directory_mode(path: &Path, mode: u32) -> io::Result<()> {
    let old = fs::metadata(path).map_err(at(path))?.mode();
    // Avoid a needless `chmod`: Linux clears the set-group-ID bit if the caller is not in the directory's group.
    if old & 0o777 == mode {
        return Ok(());
    }
    fs::set_permissions(path, Permissions::from_mode(mode | (old & 0o2000))).map_err(at(path))
}

/// Makes a file, or the entries of a directory, durable.
pub(super) fn fsync(path: &Path) -> io::Result<()> {
    File::open(path).and_then(|file| file.sync_all()).map_err(at(path))
}
