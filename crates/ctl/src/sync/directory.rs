//! The directory that `sync` maintains. The files of each revision are written to a hidden tree, called a generation.
//! Then the symbolic link that readers use is switched to that generation.
//!
//! A replaced generation stays untouched for [`GRACE`], because readers may still be using it. Then it becomes a spare,
//! which is reused for a later revision. Only the spare's changed files need to be replaced. If there is no spare, a
//! new generation has to be built, which means creating a hard link for each file.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

use super::disk::Access;
use super::files::Files;
use super::generation::{self, Differences, Generation, Label, Origin};
use super::link::Link;
use super::proof::{Fallback, Proof, Standing};
use super::{disk, volume};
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

/// What the user's path is.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(super) enum Layout {
    Link,
    Volume,
}

impl Layout {
    /// Names at the top level that keys cannot have.
    pub(super) fn reserved(self) -> &'static [&'static str] {
        match self {
            Self::Link => &[],
            Self::Volume => volume::RESERVED,
        }
    }
}

/// The content of each file, by its relative path.
pub(super) type Contents = BTreeMap<String, Vec<u8>>;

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
    /// The generation that a trial keeps, beyond its grace period and across restarts.
    kept: Option<PathBuf>,
}

impl Directory {
    /// Takes over `path`. Deletes the generations that earlier processes left, except for those that are in use.
    pub(super) fn open(path: &Path, layout: Layout, mode: u32, access: Access) -> io::Result<Self> {
        let link = match layout {
            Layout::Link => Link::open(path, access)?,
            Layout::Volume => Link::open_volume(path, disk::directory_mode(mode), access)?,
        };
        let in_use = link.target()?;
        let kept = Standing::read(&link.store).kept().map(Path::to_owned);
        let entries = fs::read_dir(&link.store).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        for path in entries.map_err(at(&link.store))?.iter().map(fs::DirEntry::path) {
            if Generation::is_at(&path) && !in_use.iter().chain(&kept).any(|it| *it == path) {
                generation::delete(&path)?;
            }
        }
        Ok(Self { link, mode, current: None, retired: VecDeque::new(), spares: Vec::new(), kept })
    }

    /// The absolute path that readers use.
    pub(super) fn path(&self) -> &Path {
        self.link.root()
    }

    /// Whether this process has switched the directory yet.
    pub(super) fn has_published(&self) -> bool {
        self.current.is_some()
    }

    /// The label of the generation that this process has last switched to.
    pub(super) fn label(&self) -> Option<Label> {
        Label::of(&self.current.as_ref()?.path)
    }

    /// Records that a turn is about to change the files. If these have the `proof` of the last success, they are kept.
    pub(super) fn begin_trial(&mut self, proof: Option<Proof>) -> io::Result<()> {
        let fallback = proof.zip(self.current.as_ref());
        self.set_standing(&Standing::OnTrial(
            fallback.map(|(proof, current)| Fallback { proof, generation: current.path.clone() }),
        ))
    }

    /// If an earlier process has died in a trial, switches back to the files that it has kept. That needs no cluster.
    pub(super) fn return_to_kept(&mut self) -> io::Result<()> {
        let kept = self.kept.as_ref().filter(|kept| disk::is_directory(kept));
        let (Some(kept), Some(path)) = (kept, self.link.target()?) else { return Ok(()) };
        if *kept != path {
            let mut changed = disk::leaves(kept, &[])?;
            changed.extend(disk::leaves(&path, &[]).unwrap_or_default());
            self.link.switch(kept, &changed)?;
            self.retired.push_back(Retired { until: now() + GRACE, path, generation: None });
        }
        Ok(())
    }

    /// Stores `standing`, and deletes the generation that only the earlier one has kept.
    pub(super) fn set_standing(&mut self, standing: &Standing) -> io::Result<()> {
        standing.write(self.store())?;
        let kept = standing.kept().map(Path::to_owned);
        let Some(released) = std::mem::replace(&mut self.kept, kept) else { return Ok(()) };
        let target = self.link.target()?;
        let mut in_use = self.retired.iter().map(|it| &it.path).chain(&self.kept).chain(&target);
        if in_use.any(|path| *path == released) { Ok(()) } else { generation::delete(&released) }
    }

    /// The label and the paths of the files that readers see, whichever process wrote them; `None` without files.
    pub(super) fn published(&self) -> io::Result<Option<(Label, BTreeSet<String>)>> {
        let Some(target) = self.link.target()? else { return Ok(None) };
        let paths = disk::leaves(&target, &[])?;
        Ok((!paths.is_empty()).then(|| (Label::of(&target).unwrap_or_default(), paths)))
    }

    /// The label and the contents of the files that an earlier process has left in the generation `kept`, or else has
    /// published, even if there are none; `None` without such a generation. What is not a readable file is left out.
    pub(super) fn inherited(&self, kept: Option<&Path>) -> io::Result<Option<(Label, Contents)>> {
        let target = kept.map(Path::to_owned).or(self.link.target()?);
        let Some(target) = target.filter(|target| disk::is_directory(target)) else {
            return Ok(None);
        };
        let read = |path: String| {
            let file = target.join(&path);
            let is_file = fs::symlink_metadata(&file).is_ok_and(|metadata| metadata.is_file());
            Some((path, is_file.then(|| fs::read(file))?.ok()?))
        };
        let contents = disk::leaves(&target, &[])?.into_iter().filter_map(read).collect();
        Ok(Some((Label::of(&target).unwrap_or_default(), contents)))
    }

    /// Writes `files` to a generation that readers do not see yet. Returns `None` if the current one has these files,
    /// and its label is still valid. After a restore, it may not be.
    pub(super) fn stage(&mut self, label: Label, files: &Files) -> io::Result<Option<Generation>> {
        let changed = files.changed();
        let old = self.current.as_ref().and_then(|current| Label::of(&current.path));
        if changed.is_empty()
            && old.is_some_and(|old| old.source == label.source && old.revision <= label.revision)
        {
            return Ok(None);
        }
        let previous = self.previous()?;
        let origin = match &self.current {
            Some(current) => Origin::Current(&current.path, &changed),
            None => Origin::Unknown(previous.as_deref()),
        };
        let spare = self.spares.pop().map(|mut spare| {
            spare.stale.extend(changed.iter().cloned());
            updated(spare, files, origin)
        });
        let mut next = match spare.transpose()?.flatten() {
            Some(spare) => spare,
            None => self.build(files, origin)?,
        };
        next.rename(&label.to_string())?;
        Ok(Some(next))
    }

    /// The generation that the next switch replaces.
    fn previous(&self) -> io::Result<Option<PathBuf>> {
        match &self.current {
            Some(current) => Ok(Some(current.path.clone())),
            None => self.link.target(),
        }
    }

    /// Switches to the generation that was staged for `files`. After an error, the directory still has a complete
    /// revision, but `self` must not be used again.
    pub(super) fn switch(&mut self, next: Generation, files: &mut Files) -> io::Result<()> {
        let mut changed = files.changed();
        let previous = self.previous()?;
        if let (None, Some(inherited)) = (&self.current, &previous) {
            changed.extend(disk::leaves(inherited, volume::RESERVED)?);
        }
        self.link.switch(&next.path, &changed)?;
        files.mark_published();
        let retired = self.retired.iter_mut().filter_map(|retired| retired.generation.as_mut());
        for generation in retired.chain(&mut self.spares).chain(&mut self.current) {
            generation.stale.extend(changed.iter().cloned());
        }
        let generation = self.current.replace(next);
        self.retired.extend(previous.map(|path| Retired {
            until: now() + GRACE,
            path,
            generation,
        }));
        Ok(())
    }

    /// Restores the published `files` if other programs have changed them. Added files are only reported, because the
    /// command or the service may need them.
    pub(super) fn repair(&mut self, files: &Files) -> io::Result<Differences> {
        let Some(current) = &self.current else { return Ok(Differences::default()) };
        self.link.reopen_if_deleted()?;
        let Differences { changed: mut paths, mut added } = current.differences(files);
        let is_linked = self.link.target()?.as_ref() == Some(&current.path);
        let unreachable = files.iter().filter(|(path, _)| !(is_linked && self.link.leads_to(path)));
        paths.extend(unreachable.map(|(path, _)| path.clone()));
        if paths.is_empty() {
            added.extend(self.link.foreign_paths());
            return Ok(Differences { changed: paths, added });
        }
        let mut next = self.build(files, Origin::Current(&current.path, &paths))?;
        next.rename(&Label::of(&current.path).unwrap_or_default().to_string())?;
        self.link.switch(&next.path, &paths)?;
        // The other generations may have hard links to a changed file, so none is used again.
        self.spares.drain(..).try_for_each(|spare| generation::delete(&spare.path))?;
        self.retired.iter_mut().for_each(|retired| retired.generation = None);
        let path = self.current.replace(next).expect("there was one").path;
        self.retired.push_back(Retired { until: now() + GRACE, path, generation: None });
        Ok(Differences { changed: paths, added: self.link.foreign_paths() })
    }

    /// The hidden directory of the generations.
    pub(super) fn store(&self) -> &Path {
        &self.link.store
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

    /// Ends the oldest grace period.
    pub(super) fn expire(&mut self, files: &Files) -> io::Result<()> {
        let (Some(retired), Some(current)) = (self.retired.pop_front(), &self.current) else {
            return Ok(());
        };
        match retired.generation {
            _ if self.kept.as_ref() == Some(&retired.path) => {}
            Some(mut spare) if self.spares.len() < SPARES_MAX && spare.is_intact() => {
                spare.rename("spare")?;
                self.spares.push(spare);
            }
            _ => generation::delete(&retired.path)?,
        }
        // No revision was published for a whole grace period. Bring the spares up to date, so that no old secret stays
        // on disk.
        if self.retired.is_empty() {
            let changed = files.changed();
            for spare in std::mem::take(&mut self.spares) {
                if changed.is_empty() {
                    self.spares.extend(updated(
                        spare,
                        files,
                        Origin::Current(&current.path, &changed),
                    )?);
                } else {
                    // `files` were refused, so they must not get into a spare.
                    generation::delete(&spare.path)?;
                }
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
