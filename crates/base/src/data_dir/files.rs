//! The file operations of the data directory: locking, creating and replacing.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::fs::{Access, FlockOperation, access};

use super::error::{DataDirError, at};
use super::names::LOCK;

/// Locks an open file until it is closed, and returns `false` if another process holds the lock. This kind of lock is
/// also the one that etcd holds on its database.
pub fn try_lock(file: &File) -> io::Result<bool> {
    match rustix::fs::flock(file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(true),
        Err(rustix::io::Errno::WOULDBLOCK) => Ok(false),
        Err(errno) => Err(errno.into()),
    }
}

/// Locks a directory. The kernel releases the lock when the process exits, even after a crash.
pub(super) fn lock(dir: &Path) -> Result<File, DataDirError> {
    let path = dir.join(LOCK);
    let mut options = OpenOptions::new();
    let mut file = options
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(&path)
        .map_err(at(&path))?;
    if !try_lock(&file).map_err(at(&path))? {
        let mut pid = String::new();
        file.read_to_string(&mut pid).map_err(at(&path))?;
        let pid = pid.trim();
        let pid = if pid.is_empty() { "unknown" } else { pid }.to_owned();
        return Err(DataDirError::Locked { path, pid });
    }
    // The pid is only for the error message above, so do not fail if the disk is full.
    let pid = format!("{}\n", std::process::id());
    file.write_all(pid.as_bytes()).and_then(|()| file.set_len(pid.len() as u64)).ok();
    Ok(file)
}

/// Creates a directory with mode 0700, unless it exists. It is durable only once its parent is synced.
pub(super) fn create_unsynced(path: &Path) -> Result<(), DataDirError> {
    if path.is_dir() {
        // Fail early if the user may not read the directory.
        return fs::read_dir(path).map(drop).map_err(at(path));
    }
    DirBuilder::new().mode(0o700).create(path).map_err(at(path))?;
    fail::fail_point!("mkdir_before_flush");
    Ok(())
}

/// Like [`create_unsynced`], but also creates missing parents, and makes each new directory durable.
pub(super) fn create_synced(path: &Path) -> Result<(), DataDirError> {
    let parent = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    };
    if !parent.exists() {
        create_synced(parent)?;
    }
    let is_new = !path.is_dir();
    create_unsynced(path)?;
    // Leave the parent of an existing directory alone, because the user may not be allowed to open it.
    if is_new {
        sync(parent)?;
        fail::fail_point!("mkdir_after_flush");
    }
    Ok(())
}

/// The directories above `dir`, on the same file system, in which this user may have created a part of its path.
pub(super) fn writable_ancestors(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let dir = dir.canonicalize()?;
    let device = dir.metadata()?.dev();
    let is_on_device = |path: &&Path| path.metadata().is_ok_and(|found| found.dev() == device);
    // A directory that cannot be opened, for example in a sandbox, cannot be synced either.
    let is_writable =
        |path: &&Path| access(*path, Access::WRITE_OK).is_ok() && File::open(path).is_ok();
    let ancestors = dir.ancestors().skip(1).take_while(is_on_device);
    Ok(ancestors.filter(is_writable).map(PathBuf::from).collect())
}

/// Replaces `dir/name` atomically: after a crash or power failure it has the old or the new text.
pub(super) fn replace_file(dir: &Path, name: &str, text: &str) -> Result<(), DataDirError> {
    let temporary = dir.join(format!("{name}.tmp"));
    let mut file = File::create(&temporary).map_err(at(&temporary))?;
    fail::fail_point!("replace_after_create");
    file.write_all(text.as_bytes()).map_err(at(&temporary))?;
    file.sync_all().map_err(at(&temporary))?;
    let target = dir.join(name);
    fail::fail_point!("replace_before_name");
    fs::rename(&temporary, &target).map_err(at(&target))?;
    fail::fail_point!("replace_after_name");
    sync(dir)
}

/// Makes the content of a file, or the names in a directory, durable.
pub(super) fn sync(path: &Path) -> Result<(), DataDirError> {
    quorate_os::sync_path(path).map_err(at(path))
}
