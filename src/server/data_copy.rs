//! Copies the files of this member to `old-<time>/`, in the data directory and in a separate log directory.
//!
//! The member's threads may still write. So files that have changed are copied again, until a pass finds none.
//!
//! **Invariant:** a copy gets its final name only when it is durable, and equals what a crash at one moment would have left.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use quorate_base::config::Config;
use quorate_base::data_dir::names::{IDENTITY, INCOMPLETE_COPY, MEMBER, WAL};
use quorate_base::data_dir::{names_in, old_name};
use quorate_os::sync_path;
use quorate_space::Volume;
use quorate_tasks as tasks;

/// The copy fails if files still change after this many passes.
const PASSES_MAX: usize = 200;

/// File times advance in ticks of up to 10 ms. After this pause, every write changes the time of its file.
const TICK_PAUSE: Duration = Duration::from_millis(50);

/// An incomplete copy. Dropping it deletes its files.
pub(super) struct DataCopy {
    /// Each directory, with the names of the entries to copy.
    sources: Vec<(PathBuf, &'static [&'static str])>,
    copied: Listing,
}

/// Files and directories by the path of their copy. A directory sorts before its contents.
type Listing = BTreeMap<PathBuf, Original>;

#[derive(PartialEq, Eq)]
struct Original {
    path: PathBuf,
    /// The size and the time of the last write; `None` for a directory.
    version: Option<(u64, SystemTime)>,
}

impl DataCopy {
    /// Checks that the disks have room, and makes the first pass.
    pub(super) async fn begin(config: &Config) -> io::Result<DataCopy> {
        let mut copy = DataCopy {
            sources: vec![(config.data_dir.clone(), &[MEMBER])],
            copied: Listing::new(),
        };
        let wal_dir = config.wal_dir.clone();
        let begin = move || {
            let member = copy.sources[0].0.join(MEMBER).canonicalize()?;
            if let Some(dir) = wal_dir
                && !dir.canonicalize()?.starts_with(member)
            {
                copy.sources.push((dir, &[IDENTITY, WAL]));
            }
            // An earlier attempt may have been killed.
            copy.delete()?;
            let listing = copy.list()?;
            copy.sources.iter().try_for_each(|(dir, _)| check_space(dir, &listing))?;
            copy.update(listing)?;
            Ok(copy)
        };
        tasks::spawn_blocking(begin).await.map_err(io::Error::other)?
    }

    /// Brings the copy up to date, and returns its directories.
    pub(super) async fn finish(mut self) -> io::Result<Vec<PathBuf>> {
        let finish = move || {
            for _ in 0..PASSES_MAX {
                let listing = self.list()?;
                if listing == self.copied {
                    return self.rename();
                }
                self.update(listing)?;
            }
            Err(io::Error::other("its files keep changing, as they do during a compaction"))
        };
        tasks::spawn_blocking(finish).await.map_err(io::Error::other)?
    }

    fn list(&self) -> io::Result<Listing> {
        let mut listing = Listing::new();
        for (dir, names) in &self.sources {
            let target = dir.join(INCOMPLETE_COPY);
            listing.insert(target.clone(), Original { path: dir.clone(), version: None });
            for name in *names {
                list_into(&mut listing, &dir.join(name), &target.join(name))?;
            }
        }
        Ok(listing)
    }

    /// Copies what differs between `listing` and the previous one.
    fn update(&mut self, listing: Listing) -> io::Result<()> {
        std::thread::sleep(TICK_PAUSE);
        for (target, old) in self.copied.iter().filter(|(target, _)| !listing.contains_key(*target))
        {
            unless_gone(if old.version.is_some() {
                fs::remove_file(target)
            } else {
                fs::remove_dir_all(target)
            })?;
        }
        for (target, new) in
            listing.iter().filter(|(target, new)| self.copied.get(*target) != Some(new))
        {
            match new.version {
                Some(_) => unless_gone(fs::copy(&new.path, target).map(drop))?,
                None => DirBuilder::new().mode(0o700).recursive(true).create(target)?,
            }
        }
        self.copied = listing;
        Ok(())
    }

    fn rename(&self) -> io::Result<Vec<PathBuf>> {
        self.copied.keys().try_for_each(|path| sync_path(path))?;
        let name = old_name();
        let mut copies = Vec::new();
        // The log directory may be the data directory, whose copy is then renamed already.
        for (dir, _) in self.sources.iter().filter(|(dir, _)| dir.join(INCOMPLETE_COPY).exists()) {
            fs::rename(dir.join(INCOMPLETE_COPY), dir.join(&name))?;
            sync_path(dir)?;
            copies.push(dir.join(&name));
        }
        Ok(copies)
    }

    fn delete(&self) -> io::Result<()> {
        self.sources
            .iter()
            .try_for_each(|(dir, _)| unless_gone(fs::remove_dir_all(dir.join(INCOMPLETE_COPY))))
    }
}

impl Drop for DataCopy {
    fn drop(&mut self) {
        if let Err(error) = self.delete() {
            tracing::warn!(%error, "cannot delete {INCOMPLETE_COPY}");
        }
    }
}

/// Adds `path` with everything in it.
fn list_into(listing: &mut Listing, path: &Path, target: &Path) -> io::Result<()> {
    let mut add = || {
        let metadata = path.metadata()?;
        if metadata.is_dir() {
            listing.insert(target.to_owned(), Original { path: path.to_owned(), version: None });
            for name in names_in(path)? {
                list_into(listing, &path.join(&name), &target.join(&name))?;
            }
        } else if metadata.is_file() {
            let version = Some((metadata.len(), metadata.modified()?));
            listing.insert(target.to_owned(), Original { path: path.to_owned(), version });
        }
        Ok(())
    };
    unless_gone(add())
}

/// Ignores that a file was deleted meanwhile. The next pass notices that.
fn unless_gone(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Fails unless the disk of `dir` has room for its part of `listing`.
fn check_space(dir: &Path, listing: &Listing) -> io::Result<()> {
    let target = dir.join(INCOMPLETE_COPY);
    let files = listing.iter().filter(|(path, _)| path.starts_with(&target));
    let needed: u64 = files.filter_map(|(_, file)| Some(file.version?.0)).sum();
    let free = Volume::open(dir)?.measure();
    if free >= needed {
        return Ok(());
    }
    let text = format!(
        "{} has {} MiB free, and needs {} MiB",
        dir.display(),
        free >> 20,
        needed.div_ceil(1 << 20)
    );
    Err(io::Error::new(io::ErrorKind::StorageFull, text))
}
