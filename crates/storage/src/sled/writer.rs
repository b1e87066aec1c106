//! The writer thread, which is the only thread that writes to sled. It merges queued commits, applies them, flushes,
//! and reopens sled.
//!
//! There is only one writer, for two reasons: concurrent batches can deadlock in sled, and no other thread may flush. A
//! flush ends one of sled's epochs, and sled recovers only complete epochs. Because the writer flushes only between
//! groups of commits, a group is atomic on disk no matter how many sled calls it takes. Readers never see a partly
//! applied group either, because the overlay keeps the group's keys until the whole group is in sled.
//!
//! During a flush or reopen, commits accumulate in the queue and the overlay. Only callers that need a checkpoint have
//! to wait. The writer claims disk space before it writes anything; see `room`.

mod reopen;
mod room;

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included};
use std::panic::{self, AssertUnwindSafe};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use std::{io, mem};

use bytes::Bytes;
use quorate_space::{Claim, Volume};

use super::database::{Database, LEAF_FANOUT, SEQ_KEY};
use super::error::storage_error;
use super::estimate::Estimate;
use super::export::{ExportRequest, Exports, Image, TOO_MANY_CHANGES};
use super::handles::{HandlePool, close_database, open_database};
use super::layout::DATABASE;
use super::manifest::Manifest;
use super::options::SledOptions;
use super::pack::{self, Packer};
use super::queue::{Commit, Queue, Work, write_bytes};
use super::segments::{self, SegmentWriter};
use super::slots::SlotMap;
use super::usage::{Flushed, Usage};
use super::values::{self, ValueWriter, is_value_key};
use crate::StorageError;

/// Approximate memory use of a leaf entry in addition to its key and value.
const LEAF_ENTRY_OVERHEAD_BYTES: usize = 64;

/// The pause between two flushes is this many times the duration of the last flush. Flushes are slow if keys change at
/// random, because each flush then rewrites most leaves, even for a small number of changes.
const FLUSH_PAUSE_FACTOR: u32 = 10;

/// Maximum pause between two flushes, in case the disk stalled during the last flush.
const FLUSH_PAUSE_MAX: Duration = Duration::from_secs(10);

/// After a removal, the files shrink only after `RECLAIM_FLUSHES` flushes. `reclaim` flushes at most
/// `RECLAIM_FLUSHES_MAX` times.
const RECLAIM_FLUSHES: usize = 3;
const RECLAIM_FLUSHES_MAX: usize = 20;

/// The maximum number of steps of value file rewrites that `reclaim` waits for. No commit is applied meanwhile.
const RECLAIM_REWRITE_STEPS: usize = 8;

/// After this many removals, holes are punched even if there is enough disk space.
const REMOVALS_PER_PUNCH: usize = 100_000;

/// The thread yields the processor after this many writes, which take about 0.1 ms; see `backlog`.
const WRITES_PER_YIELD: usize = 64;

/// Data that the writer shares with readers and committers.
pub(super) struct Shared {
    /// Commits that are not in sled yet.
    pub(super) queue: Queue,
    /// The file system of the store.
    pub(super) volume: Arc<Volume>,
    /// Database handles for readers.
    pub(super) handles: HandlePool,
    /// Size of the data in sled's files after the last flush.
    pub(super) size_bytes: AtomicU64,
    /// Size of the segments after the last flush.
    pub(super) segment_bytes: AtomicU64,
    /// Bytes that were applied to sled since the last flush, not counting those in segments and value files.
    pub(super) unflushed_bytes: AtomicU64,
}

/// A store after recovery, which contains every commit up to `seq`.
pub(super) struct Recovered {
    pub(super) database: Database,
    pub(super) segments: SegmentWriter,
    pub(super) values: ValueWriter,
    pub(super) seq: u64,
    pub(super) usage: Usage,
    /// How long it took to open the database.
    pub(super) open_time: Duration,
}

/// The state of the writer thread.
pub(super) struct Writer {
    shared: Arc<Shared>,
    /// `None` only while reopening.
    database: Option<Database>,
    segments: SegmentWriter,
    values: ValueWriter,
    dir: PathBuf,
    database_dir: PathBuf,
    options: SledOptions,
    applied_seq: u64,
    packer: Packer,
    /// Removals since holes were punched.
    removals: usize,
    /// The estimated disk space for the next flush. `claim` holds that space.
    estimate: Estimate,
    claim: Claim,
    /// Whether there may be segments to merge or value files to rewrite, and enough disk space for that.
    can_merge: bool,
    usage: Usage,
    exports: Exports,
    unflushed: Unflushed,
    flushed_at: Instant,
    flush_time: Duration,
    since_open_bytes: usize,
    opened_at: Instant,
    reopen_time: Duration,
}

/// Writes that were applied to sled since the last flush.
#[derive(Default)]
struct Unflushed {
    first: Option<Instant>,
    writes: usize,
    bytes: usize,
}

impl Writer {
    /// Creates a writer for the store in `dir`.
    pub(super) fn new(
        shared: Arc<Shared>,
        recovered: Recovered,
        dir: &Path,
        options: SledOptions,
    ) -> Self {
        let Recovered { database, segments, values, seq, usage, open_time } = recovered;
        Writer {
            claim: shared.volume.claim(quorate_space::Writer::Storage),
            shared,
            database: Some(database),
            segments,
            values,
            dir: dir.to_owned(),
            database_dir: dir.join(DATABASE),
            options,
            applied_seq: seq,
            packer: Packer::new(),
            removals: 0,
            estimate: Estimate::default(),
            can_merge: true,
            usage,
            exports: Exports::default(),
            unflushed: Unflushed::default(),
            flushed_at: now(),
            flush_time: Duration::ZERO,
            since_open_bytes: 0,
            opened_at: now(),
            reopen_time: open_time,
        }
    }

    /// Runs until the queue is stopped or an operation fails. All later calls of the store then return that error.
    pub(super) fn run(mut self) {
        let worked = panic::catch_unwind(AssertUnwindSafe(|| self.work()));
        // Turn a panic that does not abort the process into an error, so that callers do not wait for a dead writer.
        let panicked = |_| Err(self.failed("write to", io::Error::other("the writer panicked")));
        if let Err(error) = worked.unwrap_or_else(panicked) {
            self.exports.abort("the store has failed");
            self.shared.queue.fail(&error);
            self.shared.handles.leak();
            mem::forget(self.database.take());
        }
    }

    fn work(&mut self) -> Result<(), StorageError> {
        self.punch_holes().map_err(|error| self.failed("open", error))?;
        self.reserve_for_upkeep();
        loop {
            match self.shared.queue.next(self.flush_at(), self.can_merge) {
                Work::Apply(commits) => self.write(commits)?,
                Work::Merge => self.merge_and_flush()?,
                Work::Flush => self.flush_and_reopen()?,
                Work::Reclaim(number) => {
                    self.reclaim()?;
                    self.shared.queue.mark_reclaimed(number);
                }
                Work::Export(request) => self.export(request)?,
                Work::Stop => {
                    self.flush()?;
                    // Wait for space first, because closing flushes again.
                    self.wait_for_flush_space()?;
                    return self.close();
                }
            }
        }
    }

    /// Applies `commits`, with flushes in between if disk space is short.
    fn write(&mut self, mut commits: Vec<Commit>) -> Result<(), StorageError> {
        while !commits.is_empty() {
            let count = self.make_room(&mut commits)?;
            let rest = commits.split_off(count);
            commits.iter_mut().for_each(|commit| commit.promise = None);
            self.apply(commits).map_err(|error| self.failed("write to", error))?;
            self.estimate.mark_applied();
            self.claim.shrink_to(self.needed_bytes(&self.estimate));
            self.pack().map_err(|error| self.failed("write to", error))?;
            // Do one merge per group, so that merging keeps up even if the writer is never idle.
            self.merge_and_flush()?;
            commits = rest;
        }
        Ok(())
    }

    fn merge_and_flush(&mut self) -> Result<(), StorageError> {
        self.can_merge = self.merge()?;
        if self.flush_due() { self.flush_and_reopen() } else { Ok(()) }
    }

    fn apply(&mut self, commits: Vec<Commit>) -> io::Result<()> {
        let backlog = commits.iter().map(|commit| commit.size).sum();
        let mut merged: BTreeMap<Bytes, (u64, Option<Bytes>)> = BTreeMap::new();
        let mut append_only = segments::GroupChanges::default();
        let mut taken = 0;
        let mut writes = 0;
        let mut bytes = 0;
        for commit in commits {
            self.applied_seq = commit.seq;
            for (key, value) in commit.batch.writes {
                if segments::is_append_only(&key) {
                    append_only.push(&key, value)?;
                } else {
                    writes += 1;
                    bytes += if is_value_key(&key) { 0 } else { write_bytes(&key, value.as_ref()) };
                    merged.insert(key, (commit.seq, value));
                }
                if should_yield(taken) {
                    self.shared.queue.backlog.yield_if_short();
                }
                taken += 1;
            }
        }
        let database_bytes = bytes;
        bytes += self.segments.apply(append_only)?;
        let long = merged.range::<[u8], _>((Included(values::FIRST), Excluded(values::END)));
        bytes += self.values.apply(long.map(|(key, (_, value))| (key, value.as_ref())))?;
        let in_sled = || merged.iter().filter(|(key, _)| !is_value_key(key));
        let database = self.database.as_ref().expect("only taken while reopening");
        let mut puts = ::sled::Batch::default();
        puts.insert(SEQ_KEY, self.applied_seq.to_be_bytes());
        let mut put_bytes = 0;
        fail::fail_point!("state_before_puts");
        let stored = in_sled().filter_map(|(key, (_, value))| Some((key, value.as_ref()?)));
        for (nth, (key, value)) in stored.enumerate() {
            put_bytes += key.len() + value.len() + LEAF_ENTRY_OVERHEAD_BYTES;
            puts.insert(key.as_ref(), value.as_ref());
            if should_yield(nth) {
                database.apply_batch(mem::take(&mut puts))?;
                self.shared.queue.backlog.yield_if_short();
            }
        }
        database.apply_batch(puts)?;
        fail::fail_point!("state_after_puts");
        let removed = in_sled().filter(|(_, (_, value))| value.is_none());
        let kept_bytes = self.remove(removed.map(|(key, _)| key))?;
        self.unflushed.add(writes, bytes + kept_bytes);
        self.shared.unflushed_bytes.fetch_add(database_bytes as u64, Ordering::Relaxed);
        self.since_open_bytes += put_bytes + kept_bytes;
        let applied: Vec<(Bytes, u64)> =
            merged.into_iter().map(|(key, (seq, _))| (key, seq)).collect();
        self.shared.queue.mark_applied(self.applied_seq, &applied, backlog);
        Ok(())
    }

    /// Removes `keys` from sled. A removal may have to read a leaf from disk. Returns the approximate size of the pairs
    /// that remain in the leaves that were read. These pairs cost as much as new pairs: the next flush writes them, and
    /// they stay in memory.
    fn remove<'k>(&mut self, keys: impl Iterator<Item = &'k Bytes>) -> io::Result<usize> {
        let mut keys = keys.peekable();
        if keys.peek().is_none() {
            return Ok(0);
        }
        let database = self.database.as_ref().expect("only taken while reopening");
        let reads_before = pack::leaf_reads(database);
        let mut count = 0;
        let mut bytes = 0;
        // Remove the keys one at a time instead of in a sled batch. If a batch removed a leaf's last entry, sled would
        // keep the empty leaf forever.
        for key in keys {
            let value_bytes = database.remove(key)?.map_or(0, |value| value.len());
            bytes += key.len() + value_bytes + LEAF_ENTRY_OVERHEAD_BYTES;
            fail::fail_point!("state_after_removal");
            if should_yield(count) {
                self.shared.queue.backlog.yield_if_short();
            }
            count += 1;
        }
        self.packer.count_removals(count);
        self.removals += count;
        // Cap the number of leaves at the number of removals, because `leaf_reads` also counts the reads of other
        // threads.
        let leaves = (pack::leaf_reads(database) - reads_before).min(count);
        Ok((leaves * LEAF_FANOUT).saturating_sub(count) * (bytes / count))
    }

    /// Runs the packing steps that are due, as long as there is disk space.
    fn pack(&mut self) -> io::Result<()> {
        while self.packer.is_due() {
            let estimate = self.estimate.clone();
            let window_bytes = 2 * pack::WINDOW_BYTES as u64;
            if !self.is_modest(&estimate) || !self.try_claim(estimate, window_bytes) {
                break;
            }
            let database = self.database.as_ref().expect("only taken while reopening");
            let (records, bytes) = self.packer.step(database, &self.shared.handles)?;
            self.estimate = self.estimate.with_leaves(bytes as u64);
            self.unflushed.add(records, bytes);
            self.since_open_bytes += bytes;
            self.shared.queue.backlog.yield_if_short();
        }
        Ok(())
    }

    /// When the pause after the last flush ends.
    fn pause_end(&self) -> Instant {
        self.flushed_at + (self.flush_time * FLUSH_PAUSE_FACTOR).min(FLUSH_PAUSE_MAX)
    }

    /// When the next flush is due; `None` if there is nothing to flush.
    fn flush_at(&self) -> Option<Instant> {
        let first = self.unflushed.first?;
        Some(self.pause_end().max(first + self.options.flush_interval))
    }

    fn flush_due(&self) -> bool {
        let written = &self.unflushed;
        let options = &self.options;
        let is_full = |times: usize| {
            written.writes >= times * options.flush_writes_max
                || written.bytes >= times * options.flush_bytes_max
        };
        let now = now();
        is_full(2)
            || !self.is_modest(&self.estimate)
            || self.shared.queue.is_checkpoint_pending(self.applied_seq)
            || (is_full(1) && now >= self.pause_end())
            || self.flush_at().is_some_and(|at| now >= at)
    }

    fn flush_and_reopen(&mut self) -> Result<(), StorageError> {
        self.flush()?;
        // A reopen needs disk space, because closing flushes and opening writes the metadata. If that space is not
        // available, try again after the next flush.
        if self.reopen_due() && self.try_claim(self.estimate.clone(), 0) {
            self.reopen()?;
            self.claim.shrink_to(0);
        }
        Ok(())
    }

    /// Whether sled uses so much memory that it has to be reopened.
    fn reopen_due(&self) -> bool {
        let circumstances = reopen::Circumstances {
            is_exporting: self.exports.is_active(),
            open_for: now() - self.opened_at,
            reopen_time: self.reopen_time,
        };
        fail::fail_point!("reopen_is_due", !circumstances.is_exporting, |_| true);
        self.since_open_bytes >= circumstances.limit(self.options.reopen_bytes)
    }

    /// Makes everything that was applied durable and writes the manifest.
    fn flush(&mut self) -> Result<(), StorageError> {
        self.wait_for_flush_space()?;
        let begun = now();
        let database = self.database.as_ref().expect("only taken while reopening");
        fail::fail_point!("state_before_flush");
        let prepared = self.segments.prepare_flush(database);
        let prepared = prepared.and_then(|()| self.values.prepare_flush(database));
        let flushed = prepared.and_then(|()| database.flush()).and_then(|flushed| {
            self.exports.preserve_freed_slots(&self.database_dir);
            fail::fail_point!("state_before_note");
            Manifest::describe(&self.database_dir, self.applied_seq)?.store(&self.dir)?;
            self.segments.after_flush()?;
            self.values.after_flush()?;
            self.punch_holes()?;
            let flushed = Flushed {
                leaves: flushed.objects_flushed,
                leaf_bytes: flushed.write_batch.heap_bytes_written,
                pair_bytes: self.shared.unflushed_bytes.load(Ordering::Relaxed),
            };
            self.usage.update(&self.database_dir, &flushed)
        });
        flushed.map_err(|error| self.failed("flush", error))?;
        fail::fail_point!("state_after_note");
        self.shared.size_bytes.store(self.usage.used_bytes(), Ordering::Relaxed);
        self.shared.segment_bytes.store(self.segments.segments().bytes(), Ordering::Relaxed);
        self.shared.unflushed_bytes.store(0, Ordering::Relaxed);
        self.claim.shrink_to(0);
        self.reserve_for_upkeep();
        self.unflushed = Unflushed::default();
        self.flushed_at = now();
        self.flush_time = self.flushed_at - begun;
        self.shared.queue.mark_durable(self.applied_seq);
        Ok(())
    }

    /// Starts an export of all commits that are applied.
    fn export(&mut self, request: ExportRequest) -> Result<(), StorageError> {
        // If a reopen is due, do it before the export starts, so that a reopen is less likely to abort the export.
        self.flush_and_reopen()?;
        let (segments, values) = (self.segments.segments(), self.values.export());
        self.exports.start(request, Image::capture(&self.dir, self.applied_seq, &segments, values));
        Ok(())
    }

    /// Returns the space of free slots to the file system if disk space is low, or if many slots may be free. Called
    /// when the database was opened, and after each flush.
    fn punch_holes(&mut self) -> io::Result<()> {
        let is_low = self.shared.volume.measure() < self.options.low_space_bytes;
        self.estimate = Estimate::default();
        if !is_low && self.removals < REMOVALS_PER_PUNCH {
            return Ok(());
        }
        self.removals = 0;
        // Ignore errors: not every file system supports holes, and sled reuses free slots anyway.
        let Ok(slots) = SlotMap::read(&self.database_dir) else { return Ok(()) };
        let has_holes = slots.punch(|| self.shared.handles.exclusive(|| ())).is_ok();
        if is_low {
            self.estimate = Estimate::new(&self.database_dir, slots, has_holes)?;
        }
        Ok(())
    }

    /// Flushes until the files stop shrinking.
    ///
    /// Shrinking takes three flushes after a removal. The first releases the space of the removed leaf, the second
    /// moves other leaves into that space, and the third truncates the files. sled takes these steps only in flushes
    /// that write something.
    fn reclaim(&mut self) -> Result<(), StorageError> {
        while self.merge_segments()? {}
        self.values.request_tidying();
        for _ in 0..RECLAIM_REWRITE_STEPS {
            self.can_merge = self.rewrite_values()?;
        }
        let mut sizes = Vec::new();
        while sizes.len() < RECLAIM_FLUSHES_MAX {
            let database = self.database.as_ref().expect("only taken while reopening");
            let touched = database.insert(SEQ_KEY, self.applied_seq.to_be_bytes());
            touched.map_err(|error| self.failed("write to", error))?;
            self.removals = REMOVALS_PER_PUNCH;
            self.flush()?;
            sizes.push(self.usage.disk_bytes());
            let before = sizes.len().checked_sub(RECLAIM_FLUSHES + 1).map(|at| sizes[at]);
            if before.is_some_and(|before| sizes.last() >= Some(&before)) {
                break;
            }
        }
        let measured = Usage::measure(&self.database_dir);
        self.usage = measured.map_err(|error| self.failed("measure", error))?;
        self.shared.size_bytes.store(self.usage.used_bytes(), Ordering::Relaxed);
        Ok(())
    }

    /// Closes and reopens sled, which is the only way to make this version of sled release memory. Whatever the cache
    /// size, sled never evicts a leaf that was written since the database was opened.
    fn reopen(&mut self) -> Result<(), StorageError> {
        self.exports.abort(TOO_MANY_CHANGES);
        let begun = now();
        let database = &mut self.database;
        let dir = &self.database_dir;
        let options = &self.options;
        let opened = self.shared.handles.reopen(|| {
            let database = database.take().expect("only taken while reopening");
            fail::fail_point!("reopen_before_close");
            close_database(database).map_err(|error| failed("close", dir, error))?;
            fail::fail_point!("reopen_while_closed");
            open_database(dir, options)
        })?;
        fail::fail_point!("reopen_after_open");
        self.database = Some(opened);
        self.since_open_bytes = 0;
        self.opened_at = now();
        self.reopen_time = self.opened_at - begun;
        Ok(())
    }

    fn close(&mut self) -> Result<(), StorageError> {
        self.exports.abort("the store is closed");
        let database = self.database.take().expect("only taken while reopening");
        database.check_error().map_err(|error| self.failed("close", error))?;
        self.shared.handles.close();
        close_database(database).map_err(|error| self.failed("close", error))
    }

    fn failed(&self, verb: &str, error: io::Error) -> StorageError {
        failed(verb, &self.dir, error)
    }
}

impl Unflushed {
    fn add(&mut self, writes: usize, bytes: usize) {
        self.first.get_or_insert_with(now);
        self.writes += writes;
        self.bytes += bytes;
    }
}

/// Whether to yield the processor after the `nth` write of many.
fn should_yield(nth: usize) -> bool {
    nth % WRITES_PER_YIELD == WRITES_PER_YIELD - 1
}

fn failed(verb: &str, dir: &Path, error: io::Error) -> StorageError {
    storage_error(format!("{verb} the state in {}", dir.display()), error)
}

#[expect(clippy::disallowed_methods, reason = "paces flushes; no effect on what is stored")]
pub(super) fn now() -> Instant {
    Instant::now()
}
