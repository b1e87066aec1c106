//! The data directory that a restore writes to.
//!
//! The operator may have set the member's old data aside, and the member may start at any time, as after a reboot. The
//! directory may be a mount point, so it is never renamed or removed.
//!
//! **Invariant:** from the start of a restore until its success, a directory without a member's data contains
//! [`UNFINISHED_RESTORE`]. The member then waits, instead of forming an empty cluster. The only exception is described at
//! [`Unmarked`].

use std::ffi::{OsStr, OsString};
use std::fmt::Display;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use quorate_base::data_dir::names::{
    FIXTURES, INIT, LOCK, MEMBER, PREPARED_RESTORE, RESTORE, UNFINISHED_RESTORE,
};
use quorate_base::data_dir::{find_set_aside, has_data, is_set_aside};
use rustix::process::geteuid;

use crate::error::{Error, at};
use crate::local::create_private_dir;

/// What a waiting member leaves in its data directory: its lock, and the certificates of `--auto-tls`.
const WAITING: [&str; 2] = [MEMBER, FIXTURES];

/// Whether an entry of a data directory is no reason to refuse a restore, because no member reads it.
fn is_ignored(name: &OsStr) -> bool {
    // The root of a file system can have hidden directories, such as `.snapshot` or `.zfs`.
    let belongs_to_file_system = name == "lost+found" || name.as_bytes().starts_with(b".");
    belongs_to_file_system || is_set_aside(name) || name == PREPARED_RESTORE
}

/// Durably records in `data_dir` that a restore has begun. Leaves a directory with data unchanged.
pub(crate) fn mark(data_dir: &Path) -> Result<(), Error> {
    crate::local::check(data_dir)?;
    if has_data(data_dir) {
        return Ok(());
    }
    let part = data_dir.join(UNFINISHED_RESTORE);
    let owner = owner_for(data_dir);
    let created = first_missing(&part).to_owned();
    create_private_dir(&part).map_err(|error| unusable(data_dir, &error))?;
    if let Some(owner) = owner {
        // Change the owner now, so that the member can start, and the next attempt finds the same owner.
        chown_recursive(&created, owner)?;
    }
    // Withdraw an earlier `member init`, if there was one.
    fs::remove_file(data_dir.join(MEMBER).join(INIT)).ok();
    for dir in part.ancestors().take_while(|dir| dir.starts_with(&created)) {
        // A parent that this user may not read cannot be flushed.
        if let Ok(parent) = File::open(dir.join("..")) {
            parent.sync_all()?;
        }
    }
    Ok(())
}

/// Like [`mark`], for the directory [`PREPARED_RESTORE`]. An earlier restore becomes the mark, so that a failure cannot
/// leave it to be mistaken for the new one.
pub(crate) fn mark_again(prepared: &Path) -> Result<(), Error> {
    // The service owns the data directory. It must not make root write to another one.
    if prepared.is_symlink() {
        return Err(at(prepared)(io::ErrorKind::NotADirectory.into()).into());
    }
    let earlier = prepared.join(RESTORE);
    if earlier.exists() {
        fs::rename(&earlier, prepared.join(UNFINISHED_RESTORE)).map_err(at(&earlier))?;
    }
    mark(prepared)
}

/// Adds the remedy to an `error` in `data_dir`. Changing the owner of a member's directory would lock the member out.
pub(super) fn unusable(data_dir: &Path, error: &dyn Display) -> Error {
    Error::Hinted {
        text: format!("cannot use {} ({error})", data_dir.display()),
        hint: "If it is a member's data directory, run this as root or as the member's user, for example with sudo."
            .to_owned(),
    }
}

/// The last value of `flag` in `arguments` that could not be parsed, unless it is empty.
pub(crate) fn value_in<'a>(arguments: &'a [OsString], flag: &str) -> Option<&'a OsStr> {
    let value = arguments.windows(2).rev().find_map(|pair| match pair[1].as_bytes() {
        word if pair[0] == flag && !word.starts_with(b"-") => Some(word),
        word => word.strip_prefix(flag.as_bytes())?.strip_prefix(b"="),
    })?;
    (!value.is_empty()).then(|| OsStr::from_bytes(value))
}

/// Checks that the marked `data_dir` is unused, and returns the empty directory to restore into. If the settings show that
/// it `is_members`, it is no mistyped path, so it may have other files, such as a log directory.
pub(super) fn prepare(data_dir: &Path, is_members: bool) -> Result<PathBuf, Error> {
    let has_waited = data_dir.join(MEMBER).join(LOCK).exists();
    let is_expected = |name: &OsStr| {
        name == UNFINISHED_RESTORE
            || is_ignored(name)
            || (has_waited && WAITING.iter().any(|it| name == *it))
    };
    let has_others = fs::read_dir(data_dir).is_ok_and(|mut entries| {
        !entries.all(|it| it.is_ok_and(|it| is_expected(&it.file_name())))
    });
    if has_data(data_dir) || (has_others && !is_members) {
        let hint = if data_dir.join(RESTORE).exists() {
            "It has a restore already. To discard that, stop its member, and run `quoratectl member reset \
             --discard-restore`."
        } else if !has_data(data_dir) {
            "Choose another directory, or move its contents elsewhere; lost+found and old-* can stay."
        } else if is_members {
            "Add --prepare to restore beside the data. `quoratectl member reset` then sets that aside."
        } else {
            "Choose another directory. Or stop its member, and set the data aside with `quoratectl member reset`."
        };
        return Err(Error::Hinted {
            text: format!("data-dir {:?} not empty or could not be read", data_dir.display()),
            hint: hint.to_owned(),
        });
    }
    let part = data_dir.join(UNFINISHED_RESTORE);
    // Remove what a killed restore left behind.
    clear(&part).map_err(at(&part))?;
    Ok(part)
}

/// Ends a restore into `data_dir`. After a success, the member finds the data. After a failure, only the mark remains.
pub(super) fn finish(data_dir: &Path, restored: Result<(), Error>) -> Result<(), Error> {
    let part = data_dir.join(UNFINISHED_RESTORE);
    if has_data(data_dir) {
        fs::remove_dir_all(&part).ok();
        return Err(Error::General(format!(
            "nothing was restored, because the member in {} has joined a cluster meanwhile",
            data_dir.display()
        )));
    }
    if restored.is_err() {
        // The next attempt tries again to free the space.
        clear(&part).ok();
        return restored;
    }
    if let Some(owner) = owner_for(data_dir) {
        chown_recursive(&part, owner)?;
    }
    fs::rename(&part, data_dir.join(RESTORE))?;
    Ok(File::open(data_dir)?.sync_all()?)
}

/// A data directory as it was before [`mark`].
///
/// A restore that finds no backup at all withdraws its mark. Start scripts rely on that: they try a restore at each
/// start, and the first one forms an empty cluster.
pub(super) struct Unmarked {
    data_dir: PathBuf,
    /// The outermost directory that the mark creates.
    created: PathBuf,
    had_init: bool,
}

impl Unmarked {
    /// Returns `None` if the mark must stay: an earlier restore has left it, or data that was set aside shows that this is
    /// not a first start, so the backup's path is probably wrong.
    pub(super) fn of(data_dir: &Path) -> Option<Unmarked> {
        let part = data_dir.join(UNFINISHED_RESTORE);
        let has_had_data = find_set_aside(data_dir).is_some();
        (!part.exists() && !has_had_data).then(|| Unmarked {
            data_dir: data_dir.to_owned(),
            created: first_missing(&part).to_owned(),
            had_init: data_dir.join(MEMBER).join(INIT).exists(),
        })
    }

    /// Reverts what [`mark`] has changed.
    pub(super) fn revert(self) -> io::Result<()> {
        if self.had_init {
            File::create_new(self.data_dir.join(MEMBER).join(INIT))?;
        }
        let part = self.data_dir.join(UNFINISHED_RESTORE);
        fs::remove_dir(&part).map_err(at(&part))?;
        for dir in self.data_dir.ancestors().take_while(|dir| dir.starts_with(&self.created)) {
            // Fails if a member has begun to use the directory.
            fs::remove_dir(dir).ok();
        }
        Ok(())
    }
}

/// Removes everything in `dir`, but not the directory itself.
fn clear(dir: &Path) -> io::Result<()> {
    // The service owns the data directory. It must not make root empty another one.
    if dir.is_symlink() {
        return Err(io::ErrorKind::NotADirectory.into());
    }
    fs::read_dir(dir)?.try_for_each(|entry| {
        let path = entry?.path();
        if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }
    })
}

/// If this process runs as root, returns the user and group that new files should belong to. They are taken from
/// `data_dir`, or from its nearest existing ancestor. The service is assumed to run as that user and group.
fn owner_for(data_dir: &Path) -> Option<(u32, u32)> {
    let parents =
        data_dir.ancestors().map(|path| if path == Path::new("") { Path::new(".") } else { path });
    let metadata = parents.filter_map(|path| fs::metadata(path).ok()).next()?;
    let owner = (metadata.uid(), metadata.gid());
    (geteuid().is_root() && owner != (0, 0)).then_some(owner)
}

/// The outermost directory that has to be created for `dir`; `dir` itself if its parent exists.
fn first_missing(dir: &Path) -> &Path {
    let missing = dir.ancestors().take_while(|path| *path != Path::new("") && !path.exists());
    missing.last().unwrap_or(dir)
}

/// Changes the owner of a directory with everything in it.
fn chown_recursive(path: &Path, (user, group): (u32, u32)) -> Result<(), Error> {
    if path.symlink_metadata()?.is_dir() {
        for entry in fs::read_dir(path)? {
            chown_recursive(&entry?.path(), (user, group))?;
        }
    }
    Ok(std::os::unix::fs::lchown(path, Some(user), Some(group))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: the service could not reach the data directory, because it did not own the new parent directories.
    #[test]
    fn new_parents_belong_to_the_data_directory() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        assert_eq!(first_missing(&path("a/b/data")), path("a"));
        assert_eq!(first_missing(&path("data")), path("data"));
        assert_eq!(first_missing(dir.path()), dir.path());
        assert_eq!(first_missing(Path::new("missing/data")), Path::new("missing"));
    }
}
