//! The directory that `sync` maintains. The files of each revision are written to a hidden tree, called a generation.
//! Then the symbolic link that readers use is switched to that generation.
//!
//! A replaced generation stays untouched for [`GRACE`], because readers may still be using it. Then it becomes a spare,
//! which is reused for a later revision. Only the spare's changed files need to be replaced. If there is no spare, a
//! new generation has to be built, which means creating a hard link for each file.

use std::collections::{BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

use super::files::Files;
use super::generation::{self, Generation, Origin};
use super::link::Link;
use crate::client::now;
use crate::error::at;

/// How long readers can go on using a revision after a newer revision has replaced it.
const GRACE: Duration = Duration::from_secs(5);

/// Maximum number of spares. Further generations are deleted after their grace period.
const SPARES_MAX: usize = 4;

/// Limits on the number of generations in their grace period, and on their total number of files. When either limit is
/// reached, the next revision waits.
const RETIRED_MAX: usize = 1000;
const RETIRED_FILES_MAX: usize = 1_000_000;

/// A generation in its grace period.
struct Retired {
    until: Instant,
    path: PathBuf,
    /// `None` if an earlier process wrote the generation, in which case its content is unknown.
    generation: Option<Generation>,
}

/// The link and its generations.
pub(super) struct Directory {
    link: Link,
    /// The permissions of files.
    mode: u32,
    current: Option<Generation>,
    /// The oldest is first.
    retired: VecDeque<Retired>,
    spares: Vec<Generation>,
}

impl Directory {
    /// Takes over `path`. Deletes the generations that earlier processes left, except for the one that is in use.
    pub(super) fn open(path: &Path, mode: u32) -> io::Result<Self> {
        let link = Link::open(path)?;
        let in_use = link.target()?;
        let entries = fs::read_dir(&link.store).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        for path in entries.map_err(at(&link.store))?.iter().map(fs::DirEntry::path) {
            if Generation::is_at(&path) && Some(&path) != in_use.as_ref() {
                generation::delete(&path)?;
            }
        }
        Ok(Self { link, mode, current: None, retired: VecDeque::new(), spares: Vec::new() })
    }

    /// The absolute path that readers use.
    pub(super) fn path(&self) -> &Path {
        &self.link.path
    }

    /// Switches the directory to `files`. `changed` lists the paths that have changed since the last call. After an
    /// error, the directory still has a complete revision, but `self` must not be used again.
    pub(super) fn publish(
        &mut self,
        revision: i64,
        files: &Files,
        changed: &BTreeSet<String>,
    ) -> io::Result<()> {
        if self.current.is_some() && changed.is_empty() {
            return Ok(());
        }
        let retired = self.retired.iter_mut().filter_map(|retired| retired.generation.as_mut());
        for generation in retired.chain(&mut self.spares).chain(&mut self.current) {
            generation.stale.extend(changed.iter().cloned());
        }
        let previous = match &self.current {
            Some(current) => Some(current.path.clone()),
            None => self.link.target()?,
        };
        let origin = match &self.current {
            Some(current) => Origin::Current(&current.path, changed),
            None => Origin::Unknown(previous.as_deref()),
        };
        let spare = self.spares.pop().map(|spare| updated(spare, files, origin)).transpose()?;
        let mut next = match spare.flatten() {
            Some(spare) => spare,
            None => self.build(files, origin)?,
        };
        next.rename(&revision.to_string())?;
        self.link.switch(&next.path)?;
        let generation = self.current.replace(next);
        self.retired.extend(previous.map(|path| Retired {
            until: now() + GRACE,
            path,
            generation,
        }));
        Ok(())
    }

    fn build(&self, files: &Files, origin: Origin<'_>) -> io::Result<Generation> {
        let mut generation = Generation::create(&self.link.store, files, self.mode)?;
        if let Err(error) = generation.update(files, origin) {
            // Free the space, because the disk may be full.
            generation::delete(&generation.path).ok();
            return Err(error);
        }
        Ok(generation)
    }

    /// Builds a spare in advance, so that not even the first change has to build a new generation.
    pub(super) fn add_spare(&mut self, files: &Files) -> io::Result<()> {
        if let Some(current) = &self.current {
            let spare = self.build(files, Origin::Current(&current.path, &BTreeSet::new()))?;
            self.spares.push(spare);
        }
        Ok(())
    }

    /// Whether the next revision has to wait for [`Directory::expire`].
    pub(super) fn is_full(&self, files: &Files) -> bool {
        let count = self.retired.len();
        count >= RETIRED_MAX || count * files.len() >= RETIRED_FILES_MAX
    }

    /// When the next grace period ends.
    pub(super) fn next_expiry(&self) -> Option<Instant> {
        self.retired.front().map(|retired| retired.until)
    }

    /// Ends the oldest grace period. `files` must be the files that were published last.
    pub(super) fn expire(&mut self, files: &Files) -> io::Result<()> {
        let (Some(retired), Some(current)) = (self.retired.pop_front(), &self.current) else {
            return Ok(());
        };
        match retired.generation {
            Some(mut spare) if self.spares.len() < SPARES_MAX && spare.is_intact() => {
                spare.rename("spare")?;
                self.spares.push(spare);
            }
            _ => generation::delete(&retired.path)?,
        }
        // No revision was published for a whole grace period. Bring the spares up to date, so that no old secret stays
        // on disk.
        if self.retired.is_empty() {
            let unchanged = BTreeSet::new();
            for spare in std::mem::take(&mut self.spares) {
                self.spares.extend(updated(
                    spare,
                    files,
                    Origin::Current(&current.path, &unchanged),
                )?);
            }
        }
        Ok(())
    }
}

/// Updates a spare, or deletes it if the update fails. The error is ignored, because a persistent error occurs again
/// when a new generation is built, and is reported then.
fn updated(
    mut spare: Generation,
    files: &Files,
    origin: Origin<'_>,
) -> io::Result<Option<Generation>> {
    match spare.update(files, origin) {
        Ok(()) => Ok(Some(spare)),
        Err(_) => generation::delete(&spare.path).map(|()| None),
    }
}
