//! The entries of one or more directories as one tree, and where its links lead.
//!
//! Links are resolved in this tree, not on disk. So none reaches a file that is not imported itself, and a link in
//! `base/` leads to the file with which `prod/` overrides its target.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Bound;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use walkdir::{DirEntry, WalkDir};

use super::{check_name, error_at, is_git, readable_path};
use crate::error::Error;
use crate::import::overlay;
use crate::keys::path::shell_word;

/// A tree with more files, directories and links is refused.
pub(super) const ENTRIES_MAX: usize = 100_000;

/// A path through more links counts as a loop, as on Linux.
const HOPS_MAX: usize = 40;

/// What an entry is.
pub(super) enum Kind {
    File { bytes: u64 },
    Directory,
    Link { target: PathBuf },
}

struct Entry<'a> {
    /// The argument that has the entry.
    root: &'a Path,
    kind: Kind,
}

/// Why a link is not followed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    Outside,
    Dangling,
    Loop,
}

/// A link that is not followed.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BadLink {
    pub(super) path: PathBuf,
    pub(super) fault: Fault,
}

/// The entries by their relative paths. The root is the empty path.
#[derive(Default)]
pub(super) struct Tree<'a> {
    entries: BTreeMap<PathBuf, Entry<'a>>,
}

impl<'a> Tree<'a> {
    /// Adds what is below `root`. Directories are merged. Any other path that the tree has already is an error, unless
    /// `root` `is_overlay`.
    pub(super) fn add(&mut self, root: &'a Path, is_overlay: bool) -> Result<(), Error> {
        if root == Path::new("-") || !fs::metadata(root).map_err(|it| error_at(root, it))?.is_dir()
        {
            let reason = "--format=files needs a directory; `put KEY < FILE` stores a single file";
            return Err(error_at(root, reason));
        }
        let mut has_files = false;
        let walk = WalkDir::new(root).min_depth(1).into_iter();
        for found in walk.filter_entry(|it| !is_git(it.file_name())) {
            let found = found.map_err(|error| {
                let reason =
                    error.io_error().expect("the walk follows no links, so it has no loops");
                error_at(error.path().unwrap_or(root), reason)
            })?;
            let path = found.path().strip_prefix(root).expect("the walk starts there");
            check_name(path, found.path())?;
            let kind = kind_of(&found)?;
            has_files |= !matches!(kind, Kind::Directory);
            self.insert(path, Entry { root, kind }, is_overlay)?;
            if self.entries.len() > ENTRIES_MAX {
                return Err(too_many(root));
            }
        }
        // The result of a failed checkout, for which `--prune` would delete keys.
        if !has_files {
            return Err(error_at(root, "the directory has no files; nothing was changed"));
        }
        Ok(())
    }

    fn insert(&mut self, path: &Path, entry: Entry<'a>, is_overlay: bool) -> Result<(), Error> {
        match (self.entries.get(path), &entry.kind) {
            (None, _) | (Some(Entry { kind: Kind::Directory, .. }), Kind::Directory) => {}
            (Some(_), _) if is_overlay => {
                for hidden in Vec::from_iter(self.below(path).cloned()) {
                    self.entries.remove(&hidden);
                }
            }
            (Some(earlier), _) => {
                return Err(overlay::duplicate(format!(
                    "{}: duplicate of {}",
                    readable_path(&entry.root.join(path)),
                    readable_path(&earlier.root.join(path))
                )));
            }
        }
        self.entries.insert(path.to_owned(), entry);
        Ok(())
    }

    /// The paths at any depth below `directory`, in order.
    pub(super) fn below(&self, directory: &Path) -> impl Iterator<Item = &PathBuf> {
        let rest = self.entries.range::<Path, _>((Bound::Excluded(directory), Bound::Unbounded));
        rest.map(|(path, _)| path).take_while(move |path| path.starts_with(directory))
    }

    /// What is at `path`, which is in the tree.
    pub(super) fn kind(&self, path: &Path) -> &Kind {
        if path.as_os_str().is_empty() { &Kind::Directory } else { &self.entries[path].kind }
    }

    /// Where the entry `path` is on disk.
    pub(super) fn source(&self, path: &Path) -> PathBuf {
        self.entries[path].root.join(path)
    }

    /// The file or directory that the entry `path` is, or leads to.
    pub(super) fn resolve(&self, path: &Path) -> Result<PathBuf, BadLink> {
        self.follow(path, &mut 0)
    }

    fn follow(&self, path: &Path, hops: &mut usize) -> Result<PathBuf, BadLink> {
        let Kind::Link { target } = self.kind(path) else { return Ok(path.to_owned()) };
        let bad = |fault| BadLink { path: path.to_owned(), fault };
        *hops += 1;
        if *hops > HOPS_MAX {
            return Err(bad(Fault::Loop));
        }
        let mut place = path.parent().expect("the root is no link").to_owned();
        for component in target.components() {
            match component {
                Component::CurDir => {}
                Component::ParentDir if place.pop() => {}
                Component::Normal(name) => {
                    place.push(name);
                    if !self.entries.contains_key(&place) {
                        return Err(bad(Fault::Dangling));
                    }
                    place = self.follow(&place, hops)?;
                }
                _ => return self.follow(&self.reenter(path).ok_or(bad(Fault::Outside))?, hops),
            }
        }
        Ok(place)
    }

    /// The entry at which a link ends that is absolute or climbs above its root, as in `/etc/nginx` itself.
    fn reenter(&self, link: &Path) -> Option<PathBuf> {
        let root = self.entries[link].root.canonicalize().ok()?;
        let end = self.source(link).canonicalize().ok()?;
        let path = end.strip_prefix(root).ok()?;
        (path.as_os_str().is_empty() || self.entries.contains_key(path)).then(|| path.to_owned())
    }

    /// Says what is wrong with `link`, and if possible, which command converts it.
    pub(super) fn describe(&self, link: &BadLink) -> String {
        let Kind::Link { target } = self.kind(&link.path) else { unreachable!("it is a link") };
        let source = readable_path(&self.source(&link.path));
        let reason = match link.fault {
            Fault::Outside => "is outside the directory",
            Fault::Dangling => "is not among the imported files",
            Fault::Loop => "leads to a loop",
        };
        let text = format!("{source}: the link's target {} {reason}", readable_path(target));
        match self.conversion(&link.path, target).filter(|_| link.fault == Fault::Outside) {
            Some(advice) => format!("{text}. {advice}"),
            None => text,
        }
    }

    fn conversion(&self, link: &Path, target: &Path) -> Option<String> {
        // With `./`, the command cannot mistake a name for a flag.
        let word = |path: &Path| {
            let is_flag = path.as_os_str().as_bytes().starts_with(b"-");
            let path = if is_flag { &Path::new(".").join(path) } else { path };
            shell_word(path.as_os_str().as_bytes())
        };
        let source = self.source(link);
        let name = word(&source);
        // A copy of `/etc/nginx` has links to `/etc/nginx/sites-available/…`, but also those files themselves.
        let ends = target.ancestors().filter_map(|start| target.strip_prefix(start).ok());
        let is_copy = |end: &&Path| {
            self.entries.get(*end).is_some_and(|it| !matches!(it.kind, Kind::Link { .. }))
        };
        if let Some(copy) = ends.filter(is_copy).last() {
            let up = PathBuf::from_iter(link.iter().skip(1).map(|_| ".."));
            return Some(format!(
                "To make it relative:\n  ln -sfn {} {name}",
                word(&up.join(copy))
            ));
        }
        let Ok(original) = source.canonicalize() else {
            return Some(
                "This machine lacks it: replace the link by a copy from one that has it".to_owned(),
            );
        };
        let is_above = self.entries[link].root.canonicalize().ok()?.starts_with(&original);
        if is_above || !(original.is_file() || original.is_dir()) {
            return None;
        }
        let original = word(&original);
        Some(format!("To replace it by a copy:\n  rm {name} && cp -RL {original} {name}"))
    }
}

fn kind_of(found: &DirEntry) -> Result<Kind, Error> {
    let path = found.path();
    let failed = |error| error_at(path, error);
    match found.file_type() {
        kind if kind.is_dir() => Ok(Kind::Directory),
        kind if kind.is_symlink() => Ok(Kind::Link { target: path.read_link().map_err(failed)? }),
        kind if kind.is_file() => Ok(Kind::File { bytes: path.metadata().map_err(failed)?.len() }),
        _ => Err(error_at(path, "a FIFO, socket or device cannot be imported")),
    }
}

/// The error for a tree that exceeds [`ENTRIES_MAX`] at `path`.
pub(super) fn too_many(path: &Path) -> Error {
    error_at(path, format!("an import has at most {ENTRIES_MAX} files, directories and links"))
}
