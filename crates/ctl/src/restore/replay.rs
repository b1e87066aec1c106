//! Rebuilds a state from a base and the log, with the code that the members use to apply entries.
//!
//! Most pages of the log end with a digest of the member's state, which the rebuilt state must match.

use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;

use quorate_proto::quorate::operate::{LogEntry, LogPage, StateDigest, StatePart};
use quorate_space::Volume;
use quorate_state::{
    ApplyOptions, CommittedEntry, HashJob, HashResult, Options, Position, SnapshotWriter, State,
};
use quorate_storage::sled::{SledBackend, SledOptions};
use quorate_storage::{Backend, StorageError};

use crate::backup::catalog::{Base, Segment};
use crate::backup::entry::decode;
use crate::backup::frames::{self, Reader};
use crate::backup::plan::{Replay, Target};
use crate::backup::store::{Store, is_damage};
use crate::error::Error;
use crate::terminal::progress::{StatusLine, byte_bar};

/// The number of segments that are downloaded at the same time.
pub(super) const DOWNLOADS_MAX: usize = 8;

/// Applying waits for the disk once unwritten commits exceed this size.
const BACKLOG_BYTES_MAX: usize = 16 << 20;

const VALUE_CACHE_BYTES: usize = 64 << 20;

/// The number of records in one step of a compaction or a hash.
const STEP_RECORDS: usize = 1000;

impl From<StorageError> for Error {
    fn from(error: StorageError) -> Error {
        Error::General(error.to_string())
    }
}

/// Where a replay ends.
#[derive(Clone, Copy)]
enum Stop {
    At(Target),
    /// After this many commands of the entry at `index`.
    Within {
        index: u64,
        commands: usize,
    },
}

/// A state in a scratch directory.
pub(super) struct Rebuilt {
    pub(super) state: State,
    /// The time of the last entry that was replayed; `None` if no write was replayed on top of the base.
    pub(super) last_write_ms: Option<u64>,
    /// When the base was copied. The time in its name is later if a clock had been set back.
    pub(super) base_ms: u64,
}

/// Why a base was not loaded.
enum LoadError {
    /// Another base may be intact.
    Damaged(Error),
    Other(Error),
}

impl<E: Into<Error>> From<E> for LoadError {
    fn from(error: E) -> LoadError {
        LoadError::Other(error.into())
    }
}

impl LoadError {
    fn into_inner(self) -> Error {
        let (LoadError::Damaged(error) | LoadError::Other(error)) = self;
        error
    }
}

/// Loads the newest intact base of `plan`.
fn load_intact<'c>(
    store: &Store,
    plan: &Replay<'c>,
    dir: &Path,
) -> Result<(Rebuilt, &'c Base), Error> {
    let damage = match Rebuilt::load(store, plan.base, dir) {
        Err(LoadError::Damaged(error)) => error,
        loaded => return Ok((loaded.map_err(LoadError::into_inner)?, plan.base)),
    };
    for base in plan.earlier.iter().rev() {
        let mut rebuilt = match Rebuilt::load(store, base, dir) {
            Err(LoadError::Damaged(_)) => continue,
            loaded => loaded.map_err(LoadError::into_inner)?,
        };
        eprintln!(
            "Warning: {damage}. The base of {} and its log give the same state",
            base.at.time()
        );
        rebuilt.replay_to_base(store, plan)?;
        if rebuilt.index() == plan.base.at.index {
            return Ok((rebuilt, base));
        }
        break;
    }
    Err(damage)
}

/// Rebuilds the state at `target` in the directory `dir`, which is replaced.
pub(super) fn rebuild(
    store: &Store,
    plan: &Replay<'_>,
    target: Target,
    dir: &Path,
) -> Result<Rebuilt, Error> {
    let (mut rebuilt, base) = load_intact(store, plan, dir)?;
    let stopped = rebuilt.replay(store, &plan.segments, Stop::At(target))?;
    if let Some(stop @ Stop::Within { .. }) = stopped {
        // The first command beyond the target revision is known only once it has been applied. So replay again from the
        // base, and stop before that command.
        drop(rebuilt);
        rebuilt = Rebuilt::load(store, base, dir).map_err(LoadError::into_inner)?;
        rebuilt.replay(store, &plan.segments, stop)?;
    }
    Ok(rebuilt)
}

/// Checks that `previous` and the log after it give the same hashes as the plan's base. Replaces the directory `dir`.
pub(super) fn compare_bases(
    store: &Store,
    plan: &Replay<'_>,
    previous: &Base,
    dir: &Path,
) -> Result<(), Error> {
    let load = |base| Rebuilt::load(store, base, dir).map_err(LoadError::into_inner);
    let expected = load(plan.base)?.hashes()?;
    let mut rebuilt = load(previous)?;
    rebuilt.replay_to_base(store, plan)?;
    if rebuilt.hashes()? != expected {
        let (previous, base) = (&previous.name, &plan.base.name);
        return Err(Error::General(format!(
            "{previous} and its log give other hashes than {base}"
        )));
    }
    Ok(())
}

impl Rebuilt {
    fn load(store: &Store, base: &Base, dir: &Path) -> Result<Rebuilt, LoadError> {
        let failed = |error: io::Error| {
            // A damaged header of age looks like a wrong key.
            let is_damaged = is_damage(&error) || error.kind() == io::ErrorKind::PermissionDenied;
            let error = store.failure(&base.name, &error);
            if is_damaged { LoadError::Damaged(error) } else { LoadError::Other(error) }
        };
        // If removing fails, so does creating.
        fs::remove_dir_all(dir).ok();
        fs::create_dir(dir)?;
        let (bytes, stored) = store.download(&base.name).map_err(failed)?;
        // On a closed volume, the storage fails instead of waiting for space.
        let volume = Volume::open(dir)?;
        volume.close();
        let backend =
            SledBackend::open(dir, SledOptions { volume: Some(volume), ..SledOptions::default() })?;
        let mut writer = SnapshotWriter::new(&backend);
        let progress = byte_bar();
        progress.set_length(bytes);
        let mut parts =
            Reader::open(store, &base.name, progress.wrap_read(stored)).map_err(failed)?;
        let mut digest = None;
        while let Some(part) = parts.next::<StatePart>().map_err(failed)? {
            digest = digest.or(part.digest);
            let pairs = part.pairs.into_iter().map(|pair| (pair.key, pair.value));
            if let Err(error) = writer.write_chunk(pairs.collect()) {
                // Read on to the checksum at the end, so that a damaged object is reported instead of this error.
                while parts.next::<StatePart>().map_err(failed)?.is_some() {}
                return Err(error.into());
            }
            limit_backlog(&backend)?;
        }
        writer.finish()?;
        progress.finish_and_clear();
        let options = Options { value_cache_bytes: VALUE_CACHE_BYTES };
        let (state, digest) =
            (State::open(Arc::new(backend), options)?, digest.unwrap_or_default());
        let rebuilt = Rebuilt { state, last_write_ms: None, base_ms: digest.time_unix_ms };
        rebuilt.check(&digest).map_err(LoadError::Damaged)?;
        Ok(rebuilt)
    }

    /// Applies the entries that the base of `plan` includes.
    fn replay_to_base(&mut self, store: &Store, plan: &Replay<'_>) -> Result<(), Error> {
        let stop = Stop::Within { index: plan.base.at.index + 1, commands: 0 };
        self.replay(store, &plan.segments, stop).map(drop)
    }

    fn index(&self) -> u64 {
        self.state.applied().unwrap_or_default().index
    }

    /// Applies the entries that the state lacks. Returns where it stopped, or `None` at the end of the log.
    fn replay(
        &mut self,
        store: &Store,
        segments: &[&Segment],
        stop: Stop,
    ) -> Result<Option<Stop>, Error> {
        let start = self.index();
        let segments: Vec<_> = segments.iter().filter(|it| it.end.index > start).collect();
        let progress = StatusLine::new();
        let mut stopped = None;
        'log: for segments in segments.chunks(DOWNLOADS_MAX) {
            let names: Vec<&str> = segments.iter().map(|it| it.name.as_str()).collect();
            for (segment, stored) in segments.iter().zip(store.download_all(&names)?) {
                progress.report(|| format!("Replaying the log: {}", segment.end.time()));
                let pages = stored.and_then(|stored| read_pages(store, segment, &stored));
                for page in pages.map_err(|error| store.failure(&segment.name, &error))? {
                    stopped = self.apply_page(page, stop)?;
                    if stopped.is_some() {
                        break 'log;
                    }
                }
            }
        }
        progress.clear();
        Ok(stopped)
    }

    fn apply_page(&mut self, page: LogPage, stop: Stop) -> Result<Option<Stop>, Error> {
        for entry in page.entries {
            if entry.index <= self.index() {
                continue;
            }
            if let Some(stopped) = self.apply(entry, stop)? {
                return Ok(Some(stopped));
            }
        }
        if let Some(digest) = page.digest.filter(|digest| digest.index == self.index()) {
            self.check(&digest)?;
        }
        while self.state.compaction_pending() {
            self.state.compact_step(STEP_RECORDS)?;
            limit_backlog(&**self.state.backend())?;
        }
        Ok(None)
    }

    /// Applies as much of `entry` as comes before `stop`. If the target is a revision, applies the whole entry, and
    /// returns the position of the first command beyond that revision, if any.
    fn apply(&mut self, entry: LogEntry, stop: Stop) -> Result<Option<Stop>, Error> {
        let LogEntry { index, term, leader, proposal: payload } = entry;
        if index != self.index() + 1 {
            return Err(Error::General(format!("log entry {} is missing", self.index() + 1)));
        }
        let is_blank = payload.is_empty();
        let proposal = decode(index, payload.clone())?;
        let limit = match stop {
            Stop::At(Target::Time(time)) if proposal.time_of_day_ms > time.unix_ms => Some(0),
            Stop::Within { index: last, commands } if last == index => Some(commands),
            _ => None,
        };
        if limit == Some(0) {
            return Ok(Some(Stop::At(Target::Newest)));
        }
        let at = Position { index, term, leader };
        if is_blank {
            self.state.apply_blank(at)?;
            return Ok(None);
        }
        let commands = proposal.groups.iter().flat_map(|group| &group.commands);
        let commands = commands.take(limit.unwrap_or(usize::MAX)).map(|command| (command, false));
        let entry = CommittedEntry::new(at, payload, &proposal, commands);
        let applied = self.state.apply(entry, ApplyOptions::default())?;
        // Discard the notices, or they would pile up: there are no clients to deliver them to.
        drop((self.state.take_redis_notices(), self.state.take_zookeeper_notices()));
        limit_backlog(&**self.state.backend())?;
        if proposal.time_of_day_ms > 0 && !applied.is_empty() {
            self.last_write_ms = Some(proposal.time_of_day_ms);
        }
        if let Stop::At(Target::Revision(revision)) = stop {
            let too_late = applied.iter().position(|applied| applied.revision > revision);
            return Ok(too_late.map(|commands| Stop::Within { index, commands }));
        }
        Ok(limit.map(|_| stop))
    }

    fn check(&self, digest: &StateDigest) -> Result<(), Error> {
        let state = &self.state;
        let own = (self.index(), state.revision(), state.key_count());
        let is_equal = own == (digest.index, digest.revision, digest.keys)
            && digest.model_checksums == state.model_checksums();
        if is_equal {
            return Ok(());
        }
        let (index, expected) = (self.index(), digest.revision);
        Err(Error::General(format!(
            "after log entry {index}, the restored data (revision {}) differs from that of the cluster (revision \
             {expected})",
            state.revision()
        )))
    }

    /// The hash of the keys as `endpoint hashkv` computes it, and the checksums of the other data models.
    pub(super) fn hashes(&self) -> Result<(HashResult, Vec<u32>), Error> {
        let mut job =
            HashJob::new(&self.state, 0).map_err(|error| Error::General(error.to_string()))?;
        loop {
            job.read_ahead(&**self.state.backend())?;
            if let Some(hash) = job.step(&self.state, STEP_RECORDS)? {
                return Ok((hash, self.state.model_checksums().to_vec()));
            }
        }
    }
}

fn limit_backlog(backend: &dyn Backend) -> Result<(), StorageError> {
    if backend.backlog_bytes() > BACKLOG_BYTES_MAX { backend.checkpoint() } else { Ok(()) }
}

/// Reads a whole segment, so that it is verified before any of its entries is applied.
pub(super) fn read_pages(
    store: &Store,
    segment: &Segment,
    stored: &[u8],
) -> io::Result<Vec<LogPage>> {
    let mut reader = Reader::open(store, &segment.name, stored)?;
    let mut pages: Vec<LogPage> = Vec::new();
    while let Some(page) = reader.next()? {
        pages.push(page);
    }
    if pages.last().and_then(|page| page.end) != Some(segment.cursor) {
        return Err(frames::damaged("it does not end with the entry in its name"));
    }
    Ok(pages)
}
