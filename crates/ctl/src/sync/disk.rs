//! File system operations that generations and both layouts share.

use std::collections::{BTreeSet, HashSet};
use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use crate::error::at;

/// If more files and directories than this need an fsync, flushing the whole file system once is faster.
const FSYNCS_MAX: usize = 100;

/// Whether users other than the owner and the group may enter the outermost directory, if `sync` creates it.
#[derive(Clone, Copy)]
pub(super) enum Access {
    Open,
    Closed,
}

impl Access {
    /// The permissions of that directory, which would otherwise be `mode`.
    pub(super) fn limit(self, mode: u32) -> u32 {
        match self {
            Self::Open => mode,
            Self::Closed => mode & !0o007,
        }
    }
}

/// The permissions of directories: users who may read the files may also list and enter them.
pub(super) fn directory_mode(file_mode: u32) -> u32 {
    let readers = file_mode & 0o044;
    0o700 | readers | (readers >> 2)
}

/// Whether `path` is a directory. A symbolic link does not count, because it could lead anywhere.
pub(super) fn is_directory(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|metadata| metadata.is_dir())
}

/// Creates a directory with the permissions `mode`, regardless of the umask.
pub(super) fn create_directory(path: &Path, mode: u32) -> io::Result<()> {
    fs::DirBuilder::new().mode(mode).create(path).map_err(at(path))?;
    set_directory_mode(path, mode)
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

/// Makes `paths` durable. They are on the file system of `root`.
pub(super) fn flush(root: &Path, paths: &HashSet<PathBuf>) -> io::Result<()> {
    if paths.len() > FSYNCS_MAX {
        match File::open(root).and_then(|root| quorate_os::sync_file_system(&root)) {
            Err(error) if error.kind() == ErrorKind::Unsupported => {}
            result => return result.map_err(at(root)),
        }
    }
    paths.iter().try_for_each(|path| fsync(path))
}

/// The relative paths of the files, links and empty directories below `root`, which need not exist. Omits the paths in
/// `skipped` with all that is below them.
pub(super) fn leaves(root: &Path, skipped: &[&str]) -> io::Result<BTreeSet<String>> {
    let mut leaves = BTreeSet::new();
    let mut prefixes = vec![String::new()];
    while let Some(prefix) = prefixes.pop() {
        let directory = root.join(&prefix);
        let entries = match fs::read_dir(&directory) {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            entries => entries.map_err(at(&directory))?,
        };
        for entry in entries {
            let entry = entry.map_err(at(&directory))?;
            leaves.remove(prefix.trim_end_matches('/'));
            let path = entry.file_name().to_str().map(|name| format!("{prefix}{name}"));
            let Some(path) = path.filter(|path| !skipped.contains(&path.as_str())) else {
                continue;
            };
            if entry.file_type()?.is_dir() {
                prefixes.push(format!("{path}/"));
            }
            leaves.insert(path);
        }
    }
    Ok(leaves)
}
