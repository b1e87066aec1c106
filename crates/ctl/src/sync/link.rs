//! The symbolic link to the current generation. By default it is the path that the user passes to `sync`, and a hidden
//! sibling directory holds the generations. In a [volume](super::volume), both are inside the user's path.
//!
//! ```text
//! app -> .app.sync/rev-12-9be1c07d-5f3a09c1
//! .app.sync/lock
//! .app.sync/rev-12-9be1c07d-5f3a09c1/color
//! ```
//! Replacing a link is atomic. To read several files at one revision, a reader can resolve the link once and use its
//! target. Nothing that `sync` did not create is ever replaced, except for an empty directory.

use std::collections::{BTreeSet, HashSet};
use std::ffi::OsString;
use std::fs::{self, File, Metadata, Permissions, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{
    DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, chown, symlink,
};
use std::path::{self, Path, PathBuf};

use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::disk::{self, Access, create_directory, fsync, is_directory, set_directory_mode};
use super::files::parents;
use super::volume::{DATA, RESERVED, STORE, Volume};
use crate::error::at;

/// The name in the hidden directory under which a volume is built before it replaces the link.
const CONVERTED: &str = "volume";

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
    path: PathBuf,
    /// The hidden directory.
    pub(super) store: PathBuf,
    volume: Option<Volume>,
    access: Access,
    /// The kernel releases the lock when the process exits, even after a crash.
    _lock: File,
}

impl Link {
    /// Checks that `path` can be replaced, and creates and locks the hidden directory.
    pub(super) fn open(path: &Path, access: Access) -> io::Result<Self> {
        let (Some(name), Some(parent)) = (path.file_name(), path.parent()) else {
            return Err(refusal(path, "cannot be replaced"));
        };
        let parent = path::absolute(Path::new(".").join(parent))?;
        let path = parent.join(name);
        let store = store_beside(&path);
        let occupant = occupant(&path, &store)?;
        fs::create_dir_all(&parent).map_err(at(&parent))?;
        match fs::DirBuilder::new().mode(0o700).create(&store) {
            // The generations inside the hidden directory have the modes that the user asked for.
            Ok(()) => set_directory_mode(&store, access.limit(0o755))?,
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            Err(error) if matches!(occupant, Occupant::EmptyDirectory(_)) => {
                return Err(refusal(&path, &format!("cannot be replaced ({error})")));
            }
            Err(error) => return Err(at(&parent)(error)),
        }
        let lock = lock(&path, &store)?;
        if let Occupant::EmptyDirectory(directory) = occupant {
            inherit_access(&store, &directory)?;
        }
        Ok(Self { path, store, volume: None, access, _lock: lock })
    }

    /// Creates or repairs a volume at `root` whose directories have the permissions `mode`, and locks it. If `root` has
    /// the default layout, converts it.
    pub(super) fn open_volume(root: &Path, mode: u32, access: Access) -> io::Result<Self> {
        let root: PathBuf = path::absolute(root)?.components().collect();
        let former_store = store_beside(&root);
        if let Ok(Occupant::Link(_)) = occupant(&root, &former_store) {
            Self::open(&root, access)?.convert(mode)?;
        }
        let (path, store) = (root.join(DATA), root.join(STORE));
        let volume = Volume { root, mode };
        volume.create(access)?;
        if !is_directory(&store) {
            create_directory(&store, 0o755)?;
        }
        let lock = lock(&volume.root, &store)?;
        // The last step of a conversion, which a crash may have interrupted.
        if former_store.join(CONVERTED).is_symlink() {
            fs::remove_dir_all(&former_store).map_err(at(&former_store))?;
        }
        volume.repair()?;
        Ok(Self { path, store, volume: Some(volume), access, _lock: lock })
    }

    /// Creates and locks the hidden directory again if it is gone.
    pub(super) fn reopen_if_deleted(&mut self) -> io::Result<()> {
        if is_directory(&self.store) {
            return Ok(());
        }
        *self = match &self.volume {
            Some(volume) => {
                // Without the hidden directory, the links that are left would count as another program's files.
                if volume.root.exists() {
                    create_directory(&self.store, 0o755)?;
                }
                Self::open_volume(&volume.root, volume.mode, self.access)?
            }
            None => Self::open(&self.path, self.access)?,
        };
        Ok(())
    }

    /// Atomically replaces the link by a volume with the same files.
    fn convert(self, mode: u32) -> io::Result<()> {
        let Some(original) = self.target()? else { return Ok(()) };
        let root = self.store.join(CONVERTED);
        fs::remove_dir_all(&root).ok();
        let converted = Self::open_volume(&root, mode, self.access)?;
        inherit_access(&root, &fs::metadata(&self.store)?)?;
        set_directory_mode(&root, fs::metadata(&root)?.mode() & mode)?;
        let copy = converted.store.join(original.file_name().expect("generations have names"));
        create_directory(&copy, mode)?;
        let mut paths = disk::leaves(&original, RESERVED)?;
        paths.retain(|path| original.join(path).is_file());
        let mut created = HashSet::from([copy.clone()]);
        for path in &paths {
            for parent in parents(path).map(|parent| copy.join(parent)) {
                if created.insert(parent.clone()) {
                    create_directory(&parent, mode)?;
                }
            }
            let (from, to) = (original.join(path), copy.join(path));
            fs::hard_link(&from, &to)
                .or_else(|_| fs::copy(&from, &to).map(drop))
                .map_err(at(&to))?;
            created.insert(to);
        }
        disk::flush(&copy, &created)?;
        converted.switch(&copy, &paths)?;
        renameat_with(CWD, &root, CWD, &self.path, RenameFlags::EXCHANGE).map_err(|error| {
            fs::remove_dir_all(&root).ok();
            let path = self.path.display();
            io::Error::other(format!(
                "{path} cannot be converted to a volume ({error}). Delete it first"
            ))
        })?;
        fsync(self.path.parent().expect("the path has a name"))
    }

    /// The absolute path that readers use.
    pub(super) fn root(&self) -> &Path {
        self.volume.as_ref().map_or(&self.path, |volume| &volume.root)
    }

    /// The generation that the link points to.
    pub(super) fn target(&self) -> io::Result<Option<PathBuf>> {
        Ok(match occupant(&self.path, &self.store)? {
            Occupant::Link(generation) => Some(generation),
            _ => None,
        })
    }

    /// Whether a reader of `path` gets the file of the generation that the link points to.
    pub(super) fn leads_to(&self, path: &str) -> bool {
        self.volume.as_ref().is_none_or(|volume| volume.has_link(path))
    }

    /// The paths in a volume that `sync` has not created.
    pub(super) fn foreign_paths(&self) -> BTreeSet<String> {
        let Some(volume) = &self.volume else { return BTreeSet::new() };
        let mut paths = disk::leaves(&volume.root, RESERVED).unwrap_or_default();
        paths.retain(|path| !volume.has_link(path));
        paths
    }

    /// Points the link to `generation`, atomically and durably. Only the `changed` paths may differ in it.
    pub(super) fn switch(&self, generation: &Path, changed: &BTreeSet<String>) -> io::Result<()> {
        let Some(volume) = &self.volume else { return self.replace(generation) };
        if let Err(error) =
            volume.prepare(generation, changed).and_then(|()| self.replace(generation))
        {
            volume.repair().ok();
            return Err(error);
        }
        volume.update(changed)
    }

    fn replace(&self, generation: &Path) -> io::Result<()> {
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

/// The hidden directory of the default layout.
fn store_beside(path: &Path) -> PathBuf {
    let name = path.file_name().unwrap_or_default();
    path.with_file_name(OsString::from_iter([".".as_ref(), name, ".sync".as_ref()]))
}

/// Gives `path` the owner and mode of the directory that it replaces. The user may have chosen them to protect
/// secrets. Only root can change the owner.
fn inherit_access(path: &Path, replaced: &Metadata) -> io::Result<()> {
    chown(path, Some(replaced.uid()), Some(replaced.gid()))
        .or_else(|_| chown(path, None, Some(replaced.gid())))
        .ok();
    let has_group = fs::metadata(path)?.gid() == replaced.gid();
    let mode = replaced.mode() & if has_group { 0o2755 } else { 0o705 };
    fs::set_permissions(path, Permissions::from_mode(mode | 0o700)).map_err(at(path))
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
    if is_directory(&path.join(STORE)) {
        let advice = "Pass that flag, or delete the directory";
        return Err(io::Error::other(format!(
            "{} was written with --layout=volume. {advice}",
            path.display()
        )));
    }
    if metadata.dev() != fs::metadata(path.join("..")).map_err(at(path))?.dev() {
        return Err(refusal(path, "is a mount point, which only --layout=volume can use"));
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
