//! The queue between committing threads and the writer thread.
//!
//! `push` never waits for the disk. After the first commit the writer waits briefly for more, so that one wake-up
//! handles many commits. Large groups also save work in sled: a key that changes often is written once, and a leaf that
//! contains several of the keys is looked up once. The queue itself is unbounded. Callers apply backpressure by pausing
//! while `backlog_bytes` is too high; see `limits::STORAGE_BACKLOG_BYTES_MAX`.

use std::collections::VecDeque;
use std::io;
use std::iter::Sum;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::{Condvar, Mutex, RwLock};
use quorate_space::{Promise, Volume, stored_bytes};

use super::backlog::Backlog;
use super::export::ExportRequest;
use super::overlay::Overlay;
use super::segments;
use crate::{Batch, StorageError};

/// The writer is woken early once this many bytes are queued. Once twice as many are queued
/// (`limits::MAINTENANCE_BACKLOG_BYTES_MAX`), background work assumes that the writer has fallen behind.
const GROUP_BYTES_WAKE: usize = 512 * 1024;

/// Maximum size of a group of commits, unless a single commit is larger. The size is far less than the backlog at which
/// callers pause. As a result, paused callers resume while the writer still has work.
const GROUP_BYTES_MAX: usize = 2 * 1024 * 1024;

/// How long the writer waits for more commits after the first one.
const LINGER: Duration = Duration::from_millis(200);

/// The interval at which a writer that waits for disk space checks again.
pub(super) const SPACE_POLL: Duration = Duration::from_millis(250);

/// Number of overlay entries that are removed at a time, so that readers wait only briefly for the lock.
const PRUNE_CHUNK: usize = 128;

/// Approximate memory use of a queued write in addition to its key and value.
const WRITE_OVERHEAD_BYTES: usize = 64;

/// The value of `blocked_bytes` while no commit waits for disk space.
const NOT_BLOCKED: usize = usize::MAX;

/// A commit on its way to sled.
pub(super) struct Commit {
    /// Sequence number in the order of all commits ever made to this store, starting at 1.
    pub(super) seq: u64,
    /// The writes of the commit.
    pub(super) batch: Batch,
    /// The commit's contribution to the backlog.
    pub(super) size: BatchSize,
    /// Tells the `Volume` that this commit will need disk space. Dropped once the writer has claimed that space.
    pub(super) promise: Option<Promise>,
}

/// The approximate memory use of queued writes.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct BatchSize {
    /// The bytes that count towards the backlog; 0 for background work.
    bytes: usize,
    /// The size of the writes that count towards the store's size, which excludes append-only pairs.
    database_bytes: usize,
    /// The size of the puts, which excludes removals.
    put_bytes: usize,
    /// See [`Batch::background_bytes`].
    background_bytes: usize,
}

impl BatchSize {
    fn of(batch: &Batch) -> BatchSize {
        let mut size =
            BatchSize { background_bytes: batch.background_bytes, ..BatchSize::default() };
        for (key, value) in &batch.writes {
            let bytes = write_bytes(key, value.as_ref());
            size.bytes += if batch.background_bytes == 0 { bytes } else { 0 };
            size.database_bytes += if segments::is_append_only(key) { 0 } else { bytes };
            size.put_bytes += if value.is_some() { bytes } else { 0 };
        }
        size
    }

    /// A measure of the time that the writer needs for these writes.
    fn work_bytes(&self) -> usize {
        self.bytes + self.background_bytes
    }
}

impl Sum for BatchSize {
    fn sum<I: Iterator<Item = BatchSize>>(sizes: I) -> BatchSize {
        sizes.fold(BatchSize::default(), |sum, size| BatchSize {
            bytes: sum.bytes + size.bytes,
            database_bytes: sum.database_bytes + size.database_bytes,
            put_bytes: sum.put_bytes + size.put_bytes,
            background_bytes: sum.background_bytes + size.background_bytes,
        })
    }
}

/// The writer's next task.
pub(super) enum Work {
    /// Apply these commits to sled.
    Apply(Vec<Commit>),
    /// Merge segments or rewrite value files, since there is nothing else to do.
    Merge,
    /// Flush, because a checkpoint is waiting or the flush interval has elapsed.
    Flush,
    /// Return free space to the file system. Holds the number of `reclaim` calls so far, all of which this work
    /// completes.
    Reclaim(u64),
    /// Flush, and start an export of exactly the commits that are applied.
    Export(ExportRequest),
    /// Flush and exit the thread.
    Stop,
}

/// A callback that runs when the backlog falls below a threshold; see `Backend::on_drain`.
struct Drain {
    below_bytes: usize,
    wake: Box<dyn Fn() + Send + Sync>,
}

#[derive(Default)]
struct State {
    commits: VecDeque<Commit>,
    /// The sum of [`BatchSize::work_bytes`] of the queued commits.
    bytes: usize,
    last_seq: u64,
    applied_seq: u64,
    durable_seq: u64,
    /// The newest commit that a reader is waiting to see applied.
    awaited_seq: u64,
    /// The newest commit that a checkpoint needs to be durable.
    checkpoint_seq: u64,
    /// The number of `reclaim` calls so far.
    reclaims_requested: u64,
    /// The last commit before the newest `reclaim` call.
    reclaim_seq: u64,
    /// The number of completed `reclaim` calls.
    reclaims_done: u64,
    /// Exports that have not started, each with the last commit that it must contain.
    exports: VecDeque<(u64, ExportRequest)>,
    stop: bool,
    failure: Option<(String, io::ErrorKind, String)>,
}

/// Commits that wait for the writer, and the overlay that makes them visible to readers.
pub(super) struct Queue {
    state: Mutex<State>,
    work: Condvar,
    done: Condvar,
    overlay: RwLock<Overlay>,
    pub(super) backlog: Backlog,
    database_bytes: AtomicUsize,
    put_bytes: AtomicUsize,
    background_bytes: AtomicUsize,
    /// The size of the puts in the commit that waits for disk space, or [`NOT_BLOCKED`].
    blocked_bytes: AtomicUsize,
    volume: Arc<Volume>,
    failed: AtomicBool,
    drains: Mutex<Vec<Drain>>,
}

impl Queue {
    /// Creates an empty queue. Commits up to `seq` are durable.
    pub(super) fn new(seq: u64, volume: Arc<Volume>, backlog: Backlog) -> Self {
        Queue {
            state: Mutex::new(State {
                last_seq: seq,
                applied_seq: seq,
                durable_seq: seq,
                checkpoint_seq: seq,
                ..State::default()
            }),
            work: Condvar::new(),
            done: Condvar::new(),
            overlay: RwLock::default(),
            backlog,
            database_bytes: AtomicUsize::new(0),
            put_bytes: AtomicUsize::new(0),
            background_bytes: AtomicUsize::new(0),
            blocked_bytes: AtomicUsize::new(NOT_BLOCKED),
            volume,
            failed: AtomicBool::new(false),
            drains: Mutex::default(),
        }
    }

    /// Commits that must be visible to readers before sled has them.
    pub(super) fn overlay(&self) -> &RwLock<Overlay> {
        &self.overlay
    }

    /// The size of the commits that are not applied yet. Returns 0 once the writer has failed, because the backlog
    /// would never shrink again. Paused callers then proceed to their next commit, which returns the error.
    pub(super) fn backlog_bytes(&self) -> usize {
        if self.failed.load(Ordering::Acquire) {
            return 0;
        }
        match self.blocked_bytes.load(Ordering::Acquire) {
            NOT_BLOCKED => self.backlog.bytes(),
            blocked => self.put_bytes.load(Ordering::Relaxed).saturating_sub(blocked),
        }
    }

    /// The amount of background work that is not applied yet. Returns 0 if the writer has failed or is waiting for disk
    /// space, because callers would then wait in vain.
    pub(super) fn background_bytes(&self) -> usize {
        let is_blocked = self.blocked_bytes.load(Ordering::Acquire) != NOT_BLOCKED;
        if is_blocked || self.has_failed() {
            0
        } else {
            self.background_bytes.load(Ordering::Relaxed)
        }
    }

    /// Whether the store has failed. Every call then returns the error.
    pub(super) fn has_failed(&self) -> bool {
        self.failed.load(Ordering::Acquire)
    }

    /// For the writer: records which commit is waiting for disk space, if any. Also wakes paused callers, because their
    /// later commits may free space.
    pub(super) fn set_blocked(&self, commit: Option<&Commit>) {
        let bytes = commit.map_or(NOT_BLOCKED, |commit| commit.size.put_bytes);
        self.blocked_bytes.store(bytes, Ordering::Release);
        self.drains.lock().iter().for_each(|drain| (drain.wake)());
    }

    /// For the writer, while it lacks disk space: sleeps briefly. Fails if the store or the member is stopping.
    pub(super) fn wait_for_space(&self) -> io::Result<()> {
        let mut state = self.state.lock();
        if !state.stop {
            self.work.wait_while_for(&mut state, |state| !state.stop, SPACE_POLL);
        }
        if state.stop || self.volume.is_closed() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }

    /// For the writer, while it lacks disk space: takes all queued commits. Also fails the exports that have not
    /// started.
    pub(super) fn take_all(&self) -> VecDeque<Commit> {
        let mut state = self.state.lock();
        state.exports.clear();
        state.bytes = 0;
        std::mem::take(&mut state.commits)
    }

    /// The part of the backlog that counts towards the store's size.
    pub(super) fn database_bytes(&self) -> usize {
        self.database_bytes.load(Ordering::Relaxed)
    }

    /// Registers a callback that runs when the backlog falls below `below_bytes`.
    pub(super) fn on_drain(&self, below_bytes: usize, wake: Box<dyn Fn() + Send + Sync>) {
        self.drains.lock().push(Drain { below_bytes, wake });
    }

    /// Appends `batch` to the queue and makes it visible to readers.
    pub(super) fn push(&self, batch: Batch) -> Result<(), StorageError> {
        let size = BatchSize::of(&batch);
        let promise = Some(self.volume.promise(stored_bytes(size.put_bytes as u64)));
        let mut state = self.state.lock();
        check(&state)?;
        state.last_seq += 1;
        let seq = state.last_seq;
        // Update the overlay while the queue is locked, so that both see the commits in the same order.
        self.overlay.write().commit(seq, &batch);
        self.backlog.add(size.bytes);
        self.database_bytes.fetch_add(size.database_bytes, Ordering::Relaxed);
        self.put_bytes.fetch_add(size.put_bytes, Ordering::Relaxed);
        self.background_bytes.fetch_add(size.background_bytes, Ordering::Relaxed);
        let bytes_before = state.bytes;
        state.bytes += size.work_bytes();
        let wake = state.commits.is_empty()
            || (bytes_before < GROUP_BYTES_WAKE && state.bytes >= GROUP_BYTES_WAKE);
        state.commits.push_back(Commit { seq, batch, size, promise });
        drop(state);
        if wake {
            self.work.notify_one();
        }
        Ok(())
    }

    /// Returns an error if the writer has failed.
    pub(super) fn check(&self) -> Result<(), StorageError> {
        if self.failed.load(Ordering::Acquire) { check(&self.state.lock()) } else { Ok(()) }
    }

    /// Blocks until everything that was pushed before is durable.
    pub(super) fn checkpoint(&self) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        let wanted = state.last_seq;
        state.checkpoint_seq = state.checkpoint_seq.max(wanted);
        self.work.notify_one();
        while state.durable_seq < wanted {
            check(&state)?;
            self.done.wait(&mut state);
        }
        check(&state)
    }

    /// Blocks until the space freed by all earlier removals has been returned to the file system.
    pub(super) fn reclaim(&self) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        state.reclaims_requested += 1;
        state.reclaim_seq = state.last_seq;
        let wanted = state.reclaims_requested;
        self.work.notify_one();
        while state.reclaims_done < wanted {
            check(&state)?;
            self.done.wait(&mut state);
        }
        check(&state)
    }

    /// For the writer: completes the first `number` calls of [`Queue::reclaim`].
    pub(super) fn mark_reclaimed(&self, number: u64) {
        self.state.lock().reclaims_done = number;
        self.done.notify_all();
    }

    /// Makes the writer start an export that contains exactly the commits pushed so far.
    pub(super) fn export(&self, request: ExportRequest) {
        let mut state = self.state.lock();
        // After a failure, drop the request, which makes the export fail.
        if state.failure.is_none() {
            let seq = state.last_seq;
            state.exports.push_back((seq, request));
            self.work.notify_one();
        }
    }

    /// Blocks until everything that was pushed before is applied, so that readers of segments see it.
    pub(super) fn wait_applied(&self) -> Result<(), StorageError> {
        let mut state = self.state.lock();
        let wanted = state.last_seq;
        while state.applied_seq < wanted {
            check(&state)?;
            state.awaited_seq = state.awaited_seq.max(wanted);
            self.work.notify_one();
            self.done.wait(&mut state);
        }
        check(&state)
    }

    /// Makes the writer flush everything and exit.
    pub(super) fn stop(&self) {
        self.state.lock().stop = true;
        self.work.notify_one();
    }

    /// For the writer: blocks until there is something to do.
    ///
    /// `flush_at` is the deadline for the next flush, or `None` if there is nothing to flush. `can_merge` means that
    /// the writer may have files to merge while it is otherwise idle.
    pub(super) fn next(&self, flush_at: Option<Instant>, can_merge: bool) -> Work {
        let mut state = self.state.lock();
        loop {
            let applied_seq = state.applied_seq;
            if let Some((_, request)) = state.exports.pop_front_if(|(seq, _)| *seq == applied_seq) {
                return Work::Export(request);
            }
            if state.is_reclaim_due() {
                return Work::Reclaim(state.reclaims_requested);
            }
            if !state.commits.is_empty() {
                let is_awaited = state.is_urgent() || state.is_apply_awaited();
                if state.bytes < GROUP_BYTES_WAKE && !is_awaited && !can_merge {
                    self.work.wait_for(&mut state, LINGER);
                }
                return Work::Apply(state.take_group());
            }
            if state.stop {
                return Work::Stop;
            }
            if state.is_urgent() {
                return Work::Flush;
            }
            if can_merge {
                return Work::Merge;
            }
            match flush_at {
                None => self.work.wait(&mut state),
                Some(at) => {
                    if self.work.wait_until(&mut state, at).timed_out() {
                        return Work::Flush;
                    }
                }
            }
        }
    }

    /// For the writer: records that all commits up to `seq` are applied. `applied` lists the keys that this group has
    /// written to sled, each with the last commit that wrote it. `size` is the group's contribution to the backlog.
    pub(super) fn mark_applied(&self, seq: u64, applied: &[(Bytes, u64)], size: BatchSize) {
        let is_awaited = {
            let mut state = self.state.lock();
            state.applied_seq = seq;
            state.awaited_seq != 0
        };
        if is_awaited {
            self.done.notify_all();
        }
        for chunk in applied.chunks(PRUNE_CHUNK) {
            self.overlay.write().prune(chunk);
            self.backlog.yield_if_short();
        }
        self.database_bytes.fetch_sub(size.database_bytes, Ordering::Relaxed);
        self.put_bytes.fetch_sub(size.put_bytes, Ordering::Relaxed);
        self.background_bytes.fetch_sub(size.background_bytes, Ordering::Relaxed);
        let before = self.backlog.subtract(size.bytes);
        for drain in self.drains.lock().iter() {
            if before >= drain.below_bytes && before - size.bytes < drain.below_bytes {
                (drain.wake)();
            }
        }
    }

    /// For the writer: whether a flush of the commits up to `seq` would complete a waiting checkpoint.
    pub(super) fn is_checkpoint_pending(&self, seq: u64) -> bool {
        let state = self.state.lock();
        state.checkpoint_seq > state.durable_seq && state.checkpoint_seq <= seq
    }

    /// For the writer: records that the commits up to `seq` are durable.
    pub(super) fn mark_durable(&self, seq: u64) {
        self.state.lock().durable_seq = seq;
        self.done.notify_all();
    }

    /// For the writer: marks the store as failed, so that every later call returns `error`.
    pub(super) fn fail(&self, error: &StorageError) {
        let failure = (error.action.clone(), error.source.kind(), error.source.to_string());
        {
            let mut state = self.state.lock();
            state.failure.get_or_insert(failure);
            state.exports.clear();
        }
        self.failed.store(true, Ordering::Release);
        self.done.notify_all();
        for drain in self.drains.lock().iter() {
            (drain.wake)(); // Callers that wait for the backlog to shrink must notice the failure.
        }
    }
}

impl State {
    /// Whether a caller waits for a flush.
    fn is_urgent(&self) -> bool {
        let reclaims = self.reclaims_requested > self.reclaims_done;
        self.stop || reclaims || self.checkpoint_seq > self.durable_seq || !self.exports.is_empty()
    }

    /// Whether a `reclaim` call is waiting and all removals before it are applied.
    fn is_reclaim_due(&self) -> bool {
        self.reclaims_requested > self.reclaims_done && self.reclaim_seq <= self.applied_seq
    }

    /// Whether a reader waits for queued commits.
    fn is_apply_awaited(&self) -> bool {
        self.awaited_seq > self.applied_seq
    }

    fn take_group(&mut self) -> Vec<Commit> {
        let mut group = Vec::new();
        let mut bytes = 0;
        while let Some(commit) = self.commits.front() {
            let is_full = !group.is_empty() && bytes + commit.size.work_bytes() > GROUP_BYTES_MAX;
            if is_full || self.exports.front().is_some_and(|(seq, _)| commit.seq > *seq) {
                break;
            }
            bytes += commit.size.work_bytes();
            group.extend(self.commits.pop_front());
        }
        self.bytes -= bytes;
        group
    }
}

fn check(state: &State) -> Result<(), StorageError> {
    match &state.failure {
        None => Ok(()),
        Some((action, kind, message)) => {
            Err(StorageError::new(action.clone(), io::Error::new(*kind, message.clone())))
        }
    }
}

/// Approximate memory use of a write.
pub(super) fn write_bytes(key: &Bytes, value: Option<&Bytes>) -> usize {
    key.len() + value.map_or(0, Bytes::len) + WRITE_OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: the apply loop waited forever for a failed writer's backlog to shrink. The member stayed leader but
    /// answered no writes.
    #[test]
    fn failed_writer_has_no_backlog() {
        let queue = Queue::new(0, Volume::unlimited(), Backlog::default());
        let mut batch = Batch::default();
        batch.put("pair", vec![0; 20_000]);
        queue.push(batch).unwrap();
        assert!(queue.backlog_bytes() > 10_000);
        queue.fail(&StorageError::new("flush the state", io::Error::other("no space left")));
        assert_eq!(queue.backlog_bytes(), 0);
        queue.push(Batch::default()).unwrap_err();
    }

    /// Regression: callers pause at one backlog size and resume at a lower one, and a group of commits was as large as
    /// the difference. That doubled the time for which commands were delayed.
    #[test]
    fn group_is_a_small_part_of_the_backlog() {
        let queue = Queue::new(0, Volume::unlimited(), Backlog::default());
        for _ in 0..8 {
            let mut batch = Batch::default();
            batch.put("pair", vec![0; GROUP_BYTES_MAX / 3]);
            queue.push(batch).unwrap();
        }
        let Work::Apply(group) = queue.next(None, false) else { panic!("commits are queued") };
        assert_eq!(group.len(), 2);
    }

    /// Regression: the removals of a compaction counted towards the backlog, and raised it to the limit at which the
    /// member stops applying entries.
    #[test]
    fn background_work_is_not_part_of_the_backlog() {
        let queue = Queue::new(0, Volume::unlimited(), Backlog::default());
        for _ in 0..8 {
            let mut batch = Batch { background_bytes: GROUP_BYTES_MAX / 2, ..Batch::default() };
            batch.remove("pair");
            queue.push(batch).unwrap();
        }
        assert_eq!((queue.backlog_bytes(), queue.background_bytes()), (0, 4 * GROUP_BYTES_MAX));
        let Work::Apply(group) = queue.next(None, false) else { panic!("commits are queued") };
        queue.mark_applied(2, &[], group.iter().map(|commit| commit.size).sum());
        assert_eq!(queue.background_bytes(), 3 * GROUP_BYTES_MAX);
    }

    /// Regression: the writer kept yielding while all clients waited for it, and got 2% of a busy machine's processor.
    #[test]
    fn backlog_is_long_until_a_large_commit_is_applied() {
        let backlog = Backlog::default();
        let queue = Queue::new(0, Volume::unlimited(), backlog.clone());
        for (seq, bytes, is_short) in [(1, GROUP_BYTES_MAX, true), (2, 8 << 20, false)] {
            let mut batch = Batch::default();
            batch.put("pair", vec![0; bytes]);
            queue.push(batch).unwrap();
            let Work::Apply(group) = queue.next(None, false) else { panic!("a commit is queued") };
            assert_eq!(backlog.is_short(), is_short, "{bytes} bytes");
            queue.mark_applied(seq, &[], group[0].size);
            assert!(backlog.is_short());
        }
    }

    /// Regression: after a slow flush, a checkpoint had to wait until the pause between flushes was over.
    #[test]
    fn checkpoint_is_pending_once_its_commits_are_applied() {
        let queue = Queue::new(0, Volume::unlimited(), Backlog::default());
        queue.push(Batch::default()).unwrap();
        assert!(!queue.is_checkpoint_pending(1));
        queue.state.lock().checkpoint_seq = 1;
        assert!(!queue.is_checkpoint_pending(0));
        assert!(queue.is_checkpoint_pending(1));
        queue.mark_durable(1);
        assert!(!queue.is_checkpoint_pending(1));
    }
}
