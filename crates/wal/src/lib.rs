//! The write-ahead log. A write is acknowledged once it is durable here.
//!
//! The log stores numbered entries with opaque payloads. It also stores Raft's vote, committed position and purged
//! position. It does not depend on openraft, protobuf or etcd.
//!
//! ```text
//!  submit() ──► queue ──► writer thread ──► segment 000…7.wal   one write and one flush per batch
//!                 ▲            │  └────────► callbacks, newest first
//!                 └────────────┘ the writer takes everything that is queued, without waiting for a timer
//!
//!  000…5.wal [header: checkpoint │ record │ record │ …       ]  purged: becomes a spare file
//!  000…6.wal [header: checkpoint │ record │ record │ …       ]
//!  000…7.wal [header: checkpoint │ record │ record │ 0 0 0 …]  preallocated, active
//!  12.spare  [stale or zero bytes                            ]  prepared by the pool thread
//!  000…7.newest                                                 names the newest segment
//! ```
//!
//! Guarantees:
//! - A callback with `Ok` means that its records and all earlier ones are durable.
//! - After a crash the log is an exact prefix of what was submitted, and contains everything that was reported durable.
//!   Damage to a durable record makes the open fail; it never silently shortens the log. There is one exception, common
//!   to all logs: damage looks like a torn write if no intact batch follows it.
//! - No submitted payload can be mistaken for a record, wherever it ends up on disk. This guarantee holds from format 2
//!   on, which also adds the marker of the newest segment; see [`Wal::use_format`].
//! - A failed write or flush is fatal for the log, and the member must exit ([`WalObserver::failed`]).
//! - A full disk is not a failure. The pool reports [`WalObserver::space_low`] while the current segment still has
//!   space. Once that segment is full, submissions wait for space, just as they wait for a stalled disk.
//!
//! Files:
//! - `writer`: the thread that writes and flushes. `recovery`: opens and replays a log.
//! - `segment`: header and reader of a segment. `record`: format of a record.
//! - `segment_index`: finds entries in the segments. `range_checksums`: fast checksums of long ranges.
//! - `pool`: prepares and reuses segment files. `newest_marker`: detects a lost newest segment.
//! - `disk`: the file system interface; `sim`: a simulated disk for tests.
//! - `worker_signal`: wakes the threads. `error`: every way in which the log can fail.

mod disk;
mod error;
mod newest_marker;
mod pool;
mod range_checksums;
mod record;
mod recovery;
mod segment;
mod segment_index;
pub mod sim;
mod worker_signal;
mod writer;

#[cfg(test)]
mod format_tests;
#[cfg(test)]
mod fuzz_tests;
#[cfg(test)]
mod tests;

use std::mem;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use quorate_space::DiskAccount;
use tokio::sync::Notify;

pub use self::disk::{Disk, DiskFile, RealDisk};
pub use self::error::WalError;
use self::pool::SegmentPool;
pub use self::record::{Identity, Kind};
pub use self::segment::FORMAT_MAX;
use self::segment::Scanner;
use self::segment_index::SegmentIndex;
use self::worker_signal::WorkerSignal;
use self::writer::Writer;
use quorate_tasks::{self as tasks, watch};

/// Size of a segment in bytes. A larger record gets a segment of its own.
pub const LOG_SEGMENT_BYTES: u64 = 64 * 1024 * 1024;

/// Largest payload of a record in bytes. Appending a larger entry fails.
pub const LOG_RECORD_BYTES_MAX: usize = 128 * 1024 * 1024;

/// Once this many bytes are queued, [`Wal::wait_queue_space`] waits. The queue usually gets this long only if the disk
/// is full or hangs.
pub const LOG_QUEUE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Called exactly once, normally on the writer thread. If the log has already failed or was closed, [`Wal::submit`]
/// calls it directly. Must not block.
pub type Callback = Box<dyn FnOnce(Result<(), WalError>) + Send>;

/// How and where to open a log.
#[derive(Clone)]
pub struct Options {
    /// Where the segments are stored.
    pub disk: Arc<dyn Disk>,
    /// The disk space account that the log shares with the state. `None` if the log has its disk to itself.
    pub account: Option<DiskAccount>,
    /// The member that owns the log.
    pub identity: Identity,
    /// Size of a segment in bytes.
    pub segment_bytes: u64,
    /// Format of new segments, 1 to [`FORMAT_MAX`]; see [`Wal::use_format`].
    pub format: u32,
    /// Receives flush statistics and errors.
    pub observer: Arc<dyn WalObserver>,
    /// The threads or tasks that run the log.
    pub workers: Workers,
}

/// The threads or tasks that run the log.
#[derive(Clone)]
pub enum Workers {
    /// One thread writes, another prepares spare files.
    Threads,
    /// One thread does both, so that tests on a simulated disk see the same order of disk operations in every run.
    OneThread,
    /// Tasks on the current runtime, for simulations. The function returns how long the next flush takes.
    Tasks(Arc<dyn Fn() -> Duration + Send + Sync>),
}

impl Options {
    /// The log in the directory `dir`, which is created if necessary.
    pub fn at(dir: &Path, identity: Identity) -> Result<Self, WalError> {
        Ok(Self::on(disk::open_dir(dir)?, identity))
    }

    /// The log on `disk`, with default settings.
    pub fn on(disk: Arc<dyn Disk>, identity: Identity) -> Self {
        Self {
            disk,
            account: None,
            identity,
            segment_bytes: LOG_SEGMENT_BYTES,
            format: 1,
            observer: Arc::new(NoopObserver),
            workers: Workers::Threads,
        }
    }
}

/// Statistics of one flush.
#[derive(Debug, Clone, Copy)]
pub struct FlushStats {
    /// Total duration of the writes since the previous flush.
    pub write_time: Duration,
    /// Duration of `fdatasync`.
    pub sync_time: Duration,
    /// Number of records made durable.
    pub records: usize,
    /// Number of bytes written since the previous flush.
    pub bytes: usize,
}

/// Receives events of the log. Called on the log's threads; must not block.
pub trait WalObserver: Send + Sync + 'static {
    /// A flush succeeded.
    fn flushed(&self, _flushed: FlushStats) {}
    /// Called with `true` once the disk has no space for the next segment or little space for the state. Called with
    /// `false` once there is enough space again.
    fn space_low(&self, _low: bool) {}
    /// The log failed permanently, and the process must exit.
    fn failed(&self, _error: &WalError) {}
}

struct NoopObserver;

impl WalObserver for NoopObserver {}

/// A change to the log.
#[derive(Debug, Clone)]
pub struct Op {
    kind: Kind,
    index: u64,
    head: Bytes,
    tail: Bytes,
}

impl Op {
    /// Appends entry `index`. Its payload is `head` followed by `tail`.
    pub fn entry(index: u64, head: Bytes, tail: Bytes) -> Self {
        Self { kind: Kind::Entry, index, head, tail }
    }

    /// Replaces the vote.
    pub fn vote(payload: Bytes) -> Self {
        Self { kind: Kind::Vote, index: 0, head: payload, tail: Bytes::new() }
    }

    /// Removes all entries from `index` on.
    pub fn truncate(index: u64) -> Self {
        Self { kind: Kind::Truncate, index, head: Bytes::new(), tail: Bytes::new() }
    }

    /// Removes all entries up to and including `index`.
    pub fn purge(index: u64, payload: Bytes) -> Self {
        Self { kind: Kind::Purge, index, head: payload, tail: Bytes::new() }
    }

    fn committed(payload: Bytes) -> Self {
        Self { kind: Kind::Committed, index: 0, head: payload, tail: Bytes::new() }
    }
}

/// A record that is replayed when the log is opened.
#[derive(Debug, Clone, Copy)]
pub struct Record<'a> {
    /// The kind of change.
    pub kind: Kind,
    /// The index that the change refers to, or 0.
    pub index: u64,
    /// The payload that was submitted.
    pub payload: &'a [u8],
}

/// Everything that the writer takes from the queue at once.
#[derive(Default)]
struct Batch {
    ops: Vec<Op>,
    committed: Option<Bytes>,
    callbacks: Vec<Callback>,
}

struct Queue {
    batch: Batch,
    bytes: usize,
    /// The smallest index that a queued truncation removes. Entries from there on do not count as durable.
    truncated_from: u64,
    closed: bool,
    failed: Option<WalError>,
}

impl Queue {
    fn has_work(&self) -> bool {
        // The committed position is only a hint. By itself it triggers no flush, except when the log is being closed.
        let batch = &self.batch;
        let is_last = self.closed && batch.committed.is_some();
        !batch.ops.is_empty() || !batch.callbacks.is_empty() || is_last
    }
}

#[derive(Debug, Clone, Copy, Default)]
struct Durable {
    /// The index after the last durable entry.
    next: u64,
    /// The log has failed, and `next` will not advance any more.
    failed: bool,
}

/// State shared by the handle and the writer.
struct Shared {
    queue: Mutex<Queue>,
    queued: WorkerSignal,
    /// Wakes callers that wait for space in the queue.
    queue_space: Notify,
    segment_index: Mutex<SegmentIndex>,
    durable: watch::Sender<Durable>,
    /// Size of the log in bytes: what was found when it was opened, plus what was written since.
    position: Mutex<u64>,
    /// At least half of the newest segment is unused.
    is_half_empty: AtomicBool,
    /// Format of the next segment. Never older than that of the newest segment.
    format: AtomicU32,
    observer: Arc<dyn WalObserver>,
}

impl Shared {
    /// Waits for work and moves it into `batch`, which must be empty. Returns false once the log is closed and drained.
    fn take(&self, batch: &mut Batch) -> bool {
        let mut queue = self.queue.lock();
        while !queue.has_work() {
            if queue.closed {
                return false;
            }
            self.queued.wait(&mut queue);
        }
        self.take_all(queue, batch);
        true
    }

    /// The async version of [`Shared::take`].
    async fn take_async(&self, batch: &mut Batch) -> bool {
        loop {
            {
                let queue = self.queue.lock();
                if queue.has_work() {
                    self.take_all(queue, batch);
                    return true;
                }
                if queue.closed {
                    return false;
                }
            }
            self.queued.notified().await;
        }
    }

    fn take_all(&self, mut queue: MutexGuard<'_, Queue>, batch: &mut Batch) {
        mem::swap(&mut queue.batch, batch);
        queue.truncated_from = u64::MAX;
        let was_full = mem::take(&mut queue.bytes) >= LOG_QUEUE_BYTES_MAX;
        drop(queue);
        if was_full {
            self.queue_space.notify_waiters();
        }
    }

    fn complete(&self, batch: &mut Batch, durable_next: u64) {
        {
            // Do not report entries as durable if a queued truncation will remove them.
            let queue = self.queue.lock();
            let next = durable_next.min(queue.truncated_from);
            self.durable.send_if_modified(|durable| {
                let advanced = next > durable.next;
                durable.next = next;
                advanced
            });
        }
        for callback in batch.callbacks.drain(..).rev() {
            callback(Ok(()));
        }
    }

    fn fail(&self, batch: &mut Batch, error: &WalError) {
        let mut queue = self.queue.lock();
        queue.failed = Some(error.clone());
        let waiting = mem::take(&mut queue.batch.callbacks);
        queue.batch.ops.clear();
        queue.bytes = 0;
        drop(queue);
        self.durable.send_modify(|durable| durable.failed = true);
        self.queue_space.notify_waiters();
        if !matches!(error, WalError::Closed) {
            tracing::error!(%error, "the log failed; the member must stop");
            self.observer.failed(error);
        }
        for callback in waiting.into_iter().rev().chain(batch.callbacks.drain(..).rev()) {
            callback(Err(error.clone()));
        }
    }

    fn set_position(&self, position: u64) {
        *self.position.lock() = position;
    }
}

/// An open log. Dropping it writes everything that is queued and stops the threads.
pub struct Wal {
    shared: Arc<Shared>,
    pool: Arc<SegmentPool>,
    threads: Vec<JoinHandle<()>>,
}

impl Wal {
    /// Opens the log, or creates an empty one, and replays it: first the checkpoint, then every valid record in order.
    /// The caller must keep other processes away from the directory.
    pub fn open(
        options: &Options,
        mut visit: impl FnMut(Record<'_>) -> Result<(), WalError>,
    ) -> Result<Self, WalError> {
        let dir = options.disk.path("");
        let names = options.disk.list().map_err(|error| WalError::io("list", &dir, error))?;
        // Sync the directory first: a killed process may have left renames that are not durable. If a power loss undid
        // such a rename, data written to the file would be found under the file's old name.
        if !names.is_empty() {
            options.disk.sync_dir().map_err(|error| WalError::io("flush", &dir, error))?;
        }
        fail::fail_point!("log_after_names");
        let recovered = recovery::recover(options, &names, &mut visit)?;
        let pool = SegmentPool::open(options, &names)?;
        let mut salts = writer::salts(&options.workers);
        let recovery::Recovered { mut segment_index, cursor } = match recovered {
            Some(recovered) => recovered,
            None => writer::first_segment(options, &pool, &mut salts)?,
        };
        pool.dispose(segment_index.take_unused());
        let durable = Durable { next: segment_index.next_index, failed: false };
        let shared = Arc::new(Shared {
            queue: Mutex::new(Queue {
                batch: Batch::default(),
                bytes: 0,
                truncated_from: u64::MAX,
                closed: false,
                failed: None,
            }),
            queued: WorkerSignal::new(matches!(options.workers, Workers::Tasks(_))),
            queue_space: Notify::new(),
            segment_index: Mutex::new(segment_index),
            durable: watch::Sender::new(durable),
            position: Mutex::new(cursor.position_base + cursor.offset),
            is_half_empty: AtomicBool::new(cursor.is_half_empty()),
            format: AtomicU32::new(options.format.max(cursor.segment.format)),
            observer: Arc::clone(&options.observer),
        });
        let pool_worker = Arc::clone(&pool);
        let writer = Writer::new(options, Arc::clone(&shared), Arc::clone(&pool), salts, cursor);
        let mut threads = Vec::new();
        match &options.workers {
            Workers::Threads => {
                threads.push(spawn("log-writer", || writer.run())?);
                threads.push(spawn("log-pool", move || pool_worker.run())?);
            }
            Workers::OneThread => threads.push(spawn("log-writer", || writer.run())?),
            Workers::Tasks(pace) => {
                drop(tasks::spawn("log-writer", writer.run_as_task(Arc::clone(pace))));
                drop(tasks::spawn("log-pool", async move { pool_worker.run_as_task().await }));
            }
        }
        Ok(Self { shared, pool, threads })
    }

    /// Queues changes in order. `done` is called once they and all earlier changes are durable, or with the error that
    /// stopped the log. Never blocks and does no IO.
    pub fn submit(&self, ops: impl IntoIterator<Item = Op>, done: Option<Callback>) {
        let mut queue = self.shared.queue.lock();
        let refused = if queue.closed { Some(WalError::Closed) } else { queue.failed.clone() };
        if let Some(error) = refused {
            drop(queue);
            if let Some(done) = done {
                done(Err(error));
            }
            return;
        }
        for op in ops {
            if op.kind == Kind::Truncate {
                queue.truncated_from = queue.truncated_from.min(op.index);
                self.shared.durable.send_if_modified(|durable| {
                    durable.next = durable.next.min(op.index);
                    false
                });
            }
            queue.bytes += op.head.len() + op.tail.len();
            queue.batch.ops.push(op);
        }
        queue.batch.callbacks.extend(done);
        drop(queue);
        self.shared.queued.notify();
    }

    /// Queues the committed position. It becomes durable with the next flush of other changes, or when the log is
    /// closed. A crash before then loses the new position.
    pub fn set_committed(&self, payload: Bytes) {
        self.shared.queue.lock().batch.committed = Some(payload);
    }

    /// Switches to `format` by starting a new segment with the next record. On a full disk, the switch waits until
    /// there is space for that segment. Existing segments keep their format, and the format is never lowered. After the
    /// switch, a release that does not know `format` cannot open the log. Does no IO.
    pub fn use_format(&self, format: u32) {
        assert!(format <= FORMAT_MAX, "this release does not know format {format} of the log");
        self.shared.format.fetch_max(format, Ordering::Relaxed);
    }

    /// Queues changes and waits until everything queued is durable.
    pub async fn flush(&self, ops: impl IntoIterator<Item = Op>) -> Result<(), WalError> {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let done: Callback = Box::new(move |result| {
            // If the caller stopped waiting, the error is still available from `failed`.
            sender.send(result).ok();
        });
        self.submit(ops, Some(done));
        receiver.await.unwrap_or(Err(WalError::Closed))
    }

    /// Waits while [`LOG_QUEUE_BYTES_MAX`] bytes or more are queued.
    pub async fn wait_queue_space(&self) {
        loop {
            let wait_queue_space = self.shared.queue_space.notified();
            {
                let queue = self.shared.queue.lock();
                if queue.bytes < LOG_QUEUE_BYTES_MAX || queue.failed.is_some() {
                    return;
                }
            }
            wait_queue_space.await;
        }
    }

    /// Fails if an entry with this payload is too large to append.
    pub fn check_size(payload_bytes: usize) -> Result<(), WalError> {
        if payload_bytes > LOG_RECORD_BYTES_MAX {
            return Err(WalError::TooLarge {
                bytes: payload_bytes,
                bytes_max: LOG_RECORD_BYTES_MAX,
            });
        }
        Ok(())
    }

    /// The index after the last durable entry, or 0. All earlier entries are durable, too.
    pub fn durable_next(&self) -> u64 {
        self.shared.durable.borrow().next
    }

    /// Waits until entry `index` is durable.
    pub async fn wait_durable(&self, index: u64) -> Result<(), WalError> {
        let mut durable = self.shared.durable.subscribe();
        let reached = durable.wait_for(|durable| durable.failed || durable.next > index).await;
        match reached {
            Ok(durable) if durable.next > index => Ok(()),
            _ => Err(self.failed().unwrap_or(WalError::Closed)),
        }
    }

    /// The error that stopped the log, if any.
    pub fn failed(&self) -> Option<WalError> {
        self.shared.queue.lock().failed.clone()
    }

    /// Stops all waiting for disk space. From now on, a full disk stops the log with [`WalError::Closed`].
    pub fn begin_close(&self) {
        self.pool.begin_close();
    }

    /// True while the disk has no space for the next segment or little space for the state.
    pub fn space_low(&self) -> bool {
        self.pool.space_low()
    }

    /// Reads the retained entries in `start..end`, which must all be durable. Stops once it has read `bytes_max` bytes,
    /// but returns at least one entry if `start` is retained. `bytes_max` must not be 0.
    pub fn read(
        &self,
        start: u64,
        end: u64,
        bytes_max: usize,
    ) -> Result<Vec<(u64, Bytes)>, WalError> {
        let mut entries: Vec<(u64, Bytes)> = Vec::new();
        let mut index = start;
        let mut bytes = 0;
        while index < end && bytes < bytes_max {
            let Some((segment, mut offset, run_end)) =
                self.shared.segment_index.lock().locate(index)
            else {
                break;
            };
            let mut scanner = Scanner::with_chunk(&segment, 64 * 1024);
            let mut crc = scanner.crc_before(offset)?;
            while index < end.min(run_end) && bytes < bytes_max {
                let Some(valid) = scanner.record(offset, crc)? else {
                    return Err(segment.damaged(offset, "a record cannot be read back"));
                };
                if valid.head.kind == Kind::Entry.to_byte() && valid.head.index == index {
                    entries.push((index, Bytes::copy_from_slice(valid.payload)));
                    bytes += valid.payload.len();
                    index += 1;
                }
                offset += valid.head.record_bytes() as u64;
                crc = valid.crc;
            }
        }
        Ok(entries)
    }

    /// Size of the retained log in bytes, accurate to 64 KiB.
    pub fn retained_bytes(&self) -> u64 {
        let first = self.shared.segment_index.lock().first_position();
        let end = *self.shared.position.lock();
        first.map_or(0, |first| end.saturating_sub(first))
    }

    /// The index of the oldest entry to keep, so that the kept entries take at most about `bytes` bytes.
    pub fn index_keeping(&self, bytes: u64) -> u64 {
        let end = *self.shared.position.lock();
        let segment_index = self.shared.segment_index.lock();
        segment_index.index_at(end.saturating_sub(bytes)).unwrap_or(segment_index.next_index)
    }
}

impl Drop for Wal {
    fn drop(&mut self) {
        self.shared.queue.lock().closed = true;
        self.shared.queued.notify();
        let threads = mem::take(&mut self.threads);
        if threads.is_empty() {
            // The writer task closes the pool itself when it has finished.
            return self.pool.begin_close();
        }
        let mut threads = threads.into_iter();
        let me = thread::current().id();
        // If the last handle is dropped in a callback, this is the writer thread, which must not join itself.
        let writer = threads.next().filter(|writer| writer.thread().id() != me);
        self.pool.begin_close();
        if let Some(writer) = writer {
            writer.join().ok();
        }
        self.pool.close();
        for thread in threads {
            thread.join().ok();
        }
    }
}

fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> Result<JoinHandle<()>, WalError> {
    let spawned = thread::Builder::new().name(name.to_owned()).spawn(work);
    spawned.map_err(|error| WalError::io("start a thread for", name, error))
}

#[cfg(test)]
#[path = "../../../tests/support/fuzz.rs"]
mod fuzz;
