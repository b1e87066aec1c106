//! The disk backend, built on sled 1.0-alpha: an overlay of recent commits and one writer thread.
//!
//! ```text
//! commit ──▶ overlay + queue ──▶ writer ──▶ sled leaves ──flush──▶ slabs, metadata ──▶ CHECKPOINT
//! get    ──▶ overlay, else sled (a pooled handle)                  (fsynced)          (fsynced)
//! scan   ──▶ overlay merged with sled, one chunk at a time
//! ```
//!
//! This module adds the following properties, which sled lacks:
//! - *Commits never block.* sled blocks writers while it flushes. Commits go to a queue instead, and the overlay, an
//!   in-memory map of pending writes, makes them visible immediately (`overlay`, `queue`).
//! - *No deadlocks.* Concurrent batches can deadlock in sled, so only one thread writes (`writer`).
//! - *An exact prefix of the commits after a crash.* A flush is atomic in sled. Only `writer` flushes, and only between
//!   commits.
//! - *Bounded memory.* sled never evicts a leaf that was written since the database was opened. So `writer` reopens the
//!   database after writing [`SledOptions::reopen_bytes`] (`handles`).
//! - *Dense leaves.* sled never merges sparse leaves; `pack` does.
//! - *Cheap short-lived pairs.* Pairs with append-only keys are stored in separate files (`segments`).
//! - *Cheap long values.* They are stored in files of their own, and read one by one (`values`).
//! - *A size that excludes free space.* sled's files are larger than the data. So `usage` counts only the slots
//!   (fixed-size places in these files) that hold a leaf.
//! - *Freeing space on a full disk.* sled only truncates files; `slots` punches holes to free the space within them.
//! - *No failure on a full disk.* Before it writes, the writer claims the disk space that `estimate` computes. It waits
//!   if that much is not available.
//! - *Copying the files while commits continue.* `export` reads the files as they were after a particular commit, and
//!   `import` builds another store from the copy.
//! - *Detection of damage.* After each flush `manifest` records what the files must contain.
//!
//! **Invariant:** when the store is opened, it contains every commit up to some sequence number. That number is at
//! least as high as the sequence number in the manifest.
//!
//! # Assumptions about sled
//!
//! `Cargo.toml` pins sled's version, because this module reads sled's private files and relies on behaviour that sled
//! does not promise. Members also send these files to each other, so an upgrade of sled is a change of format. Check
//! each row before an upgrade, and then run `tests/long.sh gate` and `tests/releases.sh`.
//!
//! | sled … | relied on in |
//! |---|---|
//! | keeps its settings in `durability_cookie`, its metadata in `metadata/` and its leaves in `slabs/` | `layout` |
//! | writes 60 bytes of settings and their checksum, without a sync | `manifest` |
//! | stores its metadata as one snapshot and the logs after it, in frames with a length and a CRC-32 | `manifest` |
//! | ends a log at the first torn frame | `manifest` |
//! | gives the snapshot that it writes during recovery a new name if a log exists | `manifest` |
//! | encodes each leaf's id, collection, lowest key and slot in these frames as `slots` parses them | `slots` |
//! | has 78 slabs, numbered in the order of their slot sizes, and stores the pairs in collection 1 | `slots` |
//! | shrinks a slab until nine tenths of its slots are in use | `slots` |
//! | allocates slots only in a flush, and never writes to one that the previous flush left in use | `slots`, `export` |
//! | reads no slot that the metadata does not refer to, so that a hole may be punched there | `slots` |
//! | writes a copy of each changed leaf in a flush, and a snapshot of its metadata at every open | `estimate` |
//! | recovers a flush either completely or not at all | `writer` |
//! | flushes by itself only at its interval and when it is closed, provided that an interval is set | `handles` |
//! | has nothing left to write at close after a few flushes; it aborts the process if that write fails | `handles` |
//! | assigns dense ids to leaves and slots, and uses only `get` of its tables | `crates/pagetable` |
//! | releases the memory of written leaves when it is closed | `writer` |
//! | removes a leaf when a single removal, but not a batch, empties it | `writer`, `pack` |
//! | truncates its files in the third flush after a removal | `writer` |
//! | looks for the program `sync` in `PATH`, and opens a database without it | [`quorate_os::hide_sync_program`] |

mod backlog;
mod block;
mod database;
mod error;
mod estimate;
mod export;
mod handles;
mod import;
mod layout;
mod manifest;
mod options;
mod overlay;
mod pack;
mod queue;
mod segments;
mod slots;
mod usage;
mod values;
mod writer;

#[cfg(test)]
mod space_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod value_tests;

use std::iter::Peekable;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::{fs, io, vec};

use ::sled::InlineArray;
use bytes::Bytes;
use quorate_space::{Claim, Volume};

use self::backlog::Backlog;
use self::database::{Database, SEQ_KEY};
use self::error::storage_error;
use self::handles::{HandlePool, close_database, open_database};
use self::layout::{DATABASE, SEGMENTS, VALUES};
use self::manifest::Manifest;
use self::queue::{Queue, SPACE_POLL};
use self::segments::{SegmentWriter, Segments, Visit};
use self::slots::SlotMap;
use self::usage::Usage;
use self::values::{Scrubber, ValueWriter, Values, is_value_key};
use self::writer::{Recovered, Shared, Writer};
use crate::{Backend, Batch, StorageError};

pub use self::block::FileBlock;
pub use self::export::FileExport;
pub use self::import::FileImport;
pub use self::options::SledOptions;
pub use self::values::{DamagedValue, KeptFiles, kept_files};

/// A scan copies about this many bytes of pairs, then visits them without a lock.
const SCAN_CHUNK_BYTES: usize = 256 * 1024;

/// Maximum number of pairs that a scan copies at a time.
const SCAN_CHUNK_PAIRS: usize = 4096;

/// The number of chunks that a scan reads ahead of `visit`.
const SCAN_CHUNKS_AHEAD: usize = 2;

/// A scan reads every 16th key a second time with `get`, so that sled evicts leaves from its cache. sled reports an
/// iterator's reads to the cache only in batches, and discards the unreported reads when the iterator is dropped. A
/// scan alone would therefore never trigger an eviction.
const SCAN_TOUCH_EVERY: usize = 16;

/// An ordered map of bytes in a directory.
pub struct SledBackend {
    shared: Arc<Shared>,
    segments: Arc<Segments>,
    values: Arc<Values>,
    _scrubber: Scrubber,
    writer: Option<JoinHandle<()>>,
    dir: PathBuf,
}

impl SledBackend {
    /// Opens or creates the store in `dir`, which nothing else may use at the same time.
    pub fn open(dir: impl AsRef<Path>, options: SledOptions) -> Result<Self, StorageError> {
        let dir = dir.as_ref();
        let failed = |error| open_failed(dir, error);
        fs::create_dir_all(dir).map_err(failed)?;
        segments::remove_unfinished(&dir.join(SEGMENTS)).map_err(failed)?;
        fail::fail_point!("open_before_sync");
        manifest::sync_files(&dir.join(DATABASE), &dir.join(SEGMENTS)).map_err(failed)?;
        SledBackend::open_synced(dir, options)
    }

    /// Opens the store in `dir`, whose files are known to be durable.
    fn open_synced(dir: &Path, options: SledOptions) -> Result<Self, StorageError> {
        let database_dir = dir.join(DATABASE);
        let failed = |error| open_failed(dir, error);
        let manifest = load_verified_manifest(dir, &database_dir)?;
        let volume =
            options.volume.clone().map_or_else(|| Volume::open(dir), Ok).map_err(failed)?;
        let claim =
            manifest.is_some().then(|| claim_space_to_open(&database_dir, &volume, &options));
        let claim = claim.transpose().map_err(failed)?;
        fail::fail_point!("open_before_database");
        let begun = writer::now();
        let database = open_database(&database_dir, &options)?;
        let open_time = writer::now() - begun;
        fail::fail_point!("open_after_database");
        let backlog = Backlog::default();
        let recover = || {
            // Check the sequence number before opening the segments and the value files, which truncates them to the
            // lengths in their catalogs. With an outdated catalog, that would cut off valid data.
            let seq = check_seq(stored_seq(&database)?, manifest.as_ref())?;
            let file_bytes = options.segment_bytes;
            let segment_writer =
                SegmentWriter::open(dir.join(SEGMENTS), file_bytes, &database, backlog.clone())?;
            let value_writer =
                ValueWriter::open(dir.join(VALUES), file_bytes, &database, backlog.clone())?;
            write_manifest(dir, &database_dir, seq)?;
            Ok((segment_writer, value_writer, seq))
        };
        let (segment_writer, value_writer, seq) = match recover() {
            Ok(opened) => opened,
            Err(error) => {
                // Report the original error and ignore a failure of the close, which adds no information.
                let _closed = close_database(database);
                return Err(failed(error));
            }
        };
        drop(claim);

        let usage = Usage::measure(&database_dir).map_err(failed)?;
        let segments = segment_writer.segments();
        let values = value_writer.values();
        let scrubber = Scrubber::start(Arc::clone(&values), options.scrub_delay).map_err(failed)?;
        let shared = Arc::new(Shared {
            queue: Queue::new(seq, Arc::clone(&volume), backlog),
            volume,
            handles: HandlePool::new(&database),
            size_bytes: AtomicU64::new(usage.used_bytes()),
            segment_bytes: AtomicU64::new(segments.bytes()),
            unflushed_bytes: AtomicU64::new(0),
        });
        let recovered = Recovered {
            database,
            segments: segment_writer,
            values: value_writer,
            seq,
            usage,
            open_time,
        };
        let writer = Writer::new(shared.clone(), recovered, dir, options);
        let thread = thread::Builder::new().name("storage-writer".to_owned());
        let writer = thread.spawn(move || writer.run()).map_err(failed)?;
        Ok(SledBackend {
            shared,
            segments,
            values,
            _scrubber: scrubber,
            writer: Some(writer),
            dir: dir.to_owned(),
        })
    }

    /// The first damaged values of each file in which an earlier process has found damage.
    pub fn damaged_at_open(&self) -> &[DamagedValue] {
        &self.values.damaged_at_open
    }

    fn failed(&self, error: io::Error) -> StorageError {
        let error = self.read_failed(error);
        if !self.shared.queue.has_failed() {
            segments::log_damage(&error);
        }
        self.shared.queue.fail(&error);
        error
    }

    /// Visits the pairs that are stored in sled.
    fn scan_sled(
        &self,
        start: &[u8],
        end: &[u8],
        visit: &mut Visit<'_>,
    ) -> Result<ControlFlow<()>, StorageError> {
        if start >= end {
            return Ok(ControlFlow::Continue(()));
        }
        // Read the overlay before sled. A write leaves the overlay only once it is in sled, so in this order the scan
        // cannot miss a write.
        let pending = self.shared.queue.overlay().read().range(start, end);
        let mut merge = Merge { pending: pending.into_iter().peekable(), visit };
        let first = self.read_chunk(start, end)?;
        let next = first.next.clone();
        if merge.merge_chunk(&first).is_break() {
            return Ok(ControlFlow::Break(()));
        }
        if let Some(from) = next
            && self.scan_ahead(from, end, &mut merge)?.is_break()
        {
            return Ok(ControlFlow::Break(()));
        }
        Ok(merge.finish())
    }

    /// Visits the pairs that are stored in segments.
    fn scan_segments(
        &self,
        start: &[u8],
        end: &[u8],
        visit: &mut Visit<'_>,
    ) -> Result<ControlFlow<()>, StorageError> {
        if !segments::may_contain(start, end) {
            return Ok(ControlFlow::Continue(()));
        }
        self.shared.queue.wait_applied()?;
        self.segments.scan(start, end, visit).map_err(|error| {
            self.segments.report_damage(&error);
            self.read_failed(error)
        })
    }

    /// Visits the long values.
    fn scan_values(
        &self,
        start: &[u8],
        end: &[u8],
        visit: &mut Visit<'_>,
    ) -> Result<ControlFlow<()>, StorageError> {
        if start >= end {
            return Ok(ControlFlow::Continue(()));
        }
        // Read the overlay first, as in `scan_sled`.
        let pending = self.shared.queue.overlay().read().range(start, end);
        let mut merge = Merge { pending: pending.into_iter().peekable(), visit };
        let flow = self.values.scan(start, end, &mut |key, value| merge.merge_pair(key, value));
        let flow = flow.map_err(|error| self.read_failed(error))?;
        Ok(if flow.is_break() { flow } else { merge.finish() })
    }

    fn read_failed(&self, error: io::Error) -> StorageError {
        storage_error(format!("read the state in {}", self.dir.display()), error)
    }

    /// Reads pairs from sled, starting at `start`, until the chunk is full.
    fn read_chunk(&self, start: &[u8], end: &[u8]) -> Result<Chunk, StorageError> {
        let read = self.shared.handles.with(|database| {
            let mut pairs = Vec::new();
            let mut bytes = 0;
            let mut next = None;
            // Give sled no upper bound. If sled's iterator has an upper bound and no key is left below that bound, it
            // reads all remaining leaves before it ends.
            for pair in database.range(start..) {
                let (key, value) = pair?;
                if &*key >= end {
                    break;
                }
                bytes += key.len() + value.len();
                if pairs.len() % SCAN_TOUCH_EVERY == 0 {
                    database.get(&key)?;
                }
                pairs.push((key, value));
                if bytes >= SCAN_CHUNK_BYTES || pairs.len() >= SCAN_CHUNK_PAIRS {
                    // The smallest key after `last`.
                    next = pairs.last().map(|(last, _)| [&**last, &[0]].concat());
                    break;
                }
            }
            Ok(Chunk { pairs, next })
        });
        read.map_err(|error| self.failed(error))
    }

    /// Visits the chunks that start at `from`, while another thread reads ahead. This pays off because decompressing a
    /// leaf takes about as long as processing its pairs.
    fn scan_ahead(
        &self,
        from: Vec<u8>,
        end: &[u8],
        merge: &mut Merge<'_>,
    ) -> Result<ControlFlow<()>, StorageError> {
        thread::scope(|scope| {
            let (sender, chunks) = mpsc::sync_channel(SCAN_CHUNKS_AHEAD);
            scope.spawn(move || {
                let mut from = Some(from);
                while let Some(start) = from.take() {
                    let chunk = self.read_chunk(&start, end);
                    from = chunk.as_ref().ok().and_then(|chunk| chunk.next.clone());
                    // The receiver is gone if `visit` has ended the scan.
                    if sender.send(chunk).is_err() {
                        return;
                    }
                }
            });
            for chunk in chunks {
                if merge.merge_chunk(&chunk?).is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
            Ok(ControlFlow::Continue(()))
        })
    }
}

/// Consecutive pairs of sled, in key order.
struct Chunk {
    pairs: Vec<(InlineArray, InlineArray)>,
    /// Start of the next chunk, if there may be one.
    next: Option<Vec<u8>>,
}

/// A write that is not in sled yet; `None` removes the key.
type PendingWrite = (Bytes, Option<Bytes>);

/// Merges stored pairs with pending writes.
struct Merge<'v> {
    pending: Peekable<vec::IntoIter<PendingWrite>>,
    visit: &'v mut Visit<'v>,
}

impl Merge<'_> {
    fn merge_chunk(&mut self, chunk: &Chunk) -> ControlFlow<()> {
        chunk.pairs.iter().try_for_each(|(key, value)| self.merge_pair(key, value))
    }

    fn merge_pair(&mut self, key: &[u8], value: &[u8]) -> ControlFlow<()> {
        while let Some((ahead, written)) = self.pending.next_if(|(ahead, _)| **ahead < *key) {
            if let Some(value) = written {
                (self.visit)(&ahead, &value)?;
            }
        }
        match self.pending.next_if(|(ahead, _)| **ahead == *key) {
            Some((_, Some(written))) => (self.visit)(key, &written),
            Some((_, None)) => ControlFlow::Continue(()),
            None if key.first() == SEQ_KEY.first() => ControlFlow::Continue(()),
            None => (self.visit)(key, value),
        }
    }

    /// Visits the pending writes after the last stored pair.
    fn finish(&mut self) -> ControlFlow<()> {
        for (key, written) in self.pending.by_ref() {
            if let Some(value) = written {
                (self.visit)(&key, &value)?;
            }
        }
        ControlFlow::Continue(())
    }
}

impl Backend for SledBackend {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.shared.queue.check()?;
        if segments::is_append_only(key) {
            let mut found = None;
            let _found = self.scan_segments(key, &[key, &[0]].concat(), &mut |_, value| {
                found = Some(Bytes::copy_from_slice(value));
                ControlFlow::Break(())
            })?;
            return Ok(found);
        }
        if let Some(pending) = self.shared.queue.overlay().read().get(key) {
            return Ok(pending);
        }
        if is_value_key(key) {
            return self.values.get(key).map_err(|error| self.read_failed(error));
        }
        let read = self.shared.handles.with(|database| database.get(key));
        let value = read.map_err(|error| self.failed(error))?;
        Ok(value.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn contains(&self, key: &[u8]) -> Result<bool, StorageError> {
        if !is_value_key(key) {
            return Ok(self.get(key)?.is_some());
        }
        self.shared.queue.check()?;
        let pending = self.shared.queue.overlay().read().get(key);
        Ok(pending.map_or_else(|| self.values.contains(key), |value| value.is_some()))
    }

    fn prefetch(&self, key: &[u8]) {
        self.values.prefetch(key);
    }

    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        visit: &mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        self.shared.queue.check()?;
        // sled has the keys before, between and after the append-only keys and those of long values.
        if self.scan_sled(start, end.min(segments::FIRST), visit)?.is_break()
            || self.scan_segments(start, end, visit)?.is_break()
            || self.scan_sled(start.max(segments::END), end.min(values::FIRST), visit)?.is_break()
            || self.scan_values(start.max(values::FIRST), end.min(values::END), visit)?.is_break()
        {
            return Ok(());
        }
        // This was the last part, so it does not matter whether `visit` ended it.
        match self.scan_sled(start.max(values::END), end, visit)? {
            ControlFlow::Continue(()) | ControlFlow::Break(()) => Ok(()),
        }
    }

    fn commit(&self, batch: Batch) -> Result<(), StorageError> {
        self.shared.queue.push(batch)
    }

    fn wait_applied(&self) -> Result<(), StorageError> {
        self.shared.queue.wait_applied()
    }

    fn checkpoint(&self) -> Result<(), StorageError> {
        self.shared.queue.checkpoint()
    }

    fn backlog_bytes(&self) -> usize {
        self.shared.queue.backlog_bytes()
    }

    fn background_bytes(&self) -> usize {
        self.shared.queue.background_bytes()
    }

    fn is_damaged(&self) -> bool {
        self.segments.is_damaged() || self.values.is_damaged() || self.shared.queue.has_failed()
    }

    fn on_drain(&self, below_bytes: usize, wake: Box<dyn Fn() + Send + Sync>) {
        self.shared.queue.on_drain(below_bytes, wake);
    }

    fn size_bytes(&self) -> u64 {
        let Shared { queue, size_bytes, unflushed_bytes, .. } = &*self.shared;
        let coming = queue.database_bytes() as u64 + unflushed_bytes.load(Ordering::Relaxed);
        size_bytes.load(Ordering::Relaxed) + self.values.live_bytes() + coming
    }

    fn reclaim(&self) -> Result<(), StorageError> {
        self.shared.queue.reclaim()
    }

    fn export_files(&self, bytes_min: u64) -> Option<FileExport> {
        if self.size_bytes() + self.shared.segment_bytes.load(Ordering::Relaxed) < bytes_min {
            return None;
        }
        let (export, request) = FileExport::new();
        self.shared.queue.export(request);
        Some(export)
    }
}

impl Drop for SledBackend {
    /// Flushes all commits and closes the database.
    fn drop(&mut self) {
        self.shared.queue.stop();
        if let Some(writer) = self.writer.take()
            && writer.join().is_err()
        {
            self.shared.handles.leak();
        }
    }
}

/// Blocks until there is space to open the existing database in `database_dir`, and claims it.
fn claim_space_to_open(
    database_dir: &Path,
    volume: &Arc<Volume>,
    options: &SledOptions,
) -> io::Result<Claim> {
    if volume.measure() < options.low_space_bytes {
        // Punching holes is best effort, as in `Writer::punch_holes`.
        SlotMap::read(database_dir).and_then(|slots| slots.punch(|| ())).ok();
    }
    let bytes = estimate::metadata_bytes(database_dir)?;
    let mut claim = volume.claim(quorate_space::Writer::Storage);
    let mut pause = None;
    while !claim.try_resize(bytes) {
        if volume.is_closed() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        pause.get_or_insert_with(|| volume.pause(bytes));
        thread::sleep(SPACE_POLL);
    }
    Ok(claim)
}

fn open_failed(dir: &Path, error: io::Error) -> StorageError {
    storage_error(format!("open the state in {}", dir.display()), error)
}

/// Records in the manifest that the database contains every commit up to `seq`.
fn write_manifest(dir: &Path, database_dir: &Path, seq: u64) -> io::Result<()> {
    manifest::sync_names(dir, database_dir)?;
    fail::fail_point!("open_after_names");
    Manifest::describe(database_dir, seq)?.store(dir)
}

/// Loads the manifest in `dir`, and checks sled's files against it. A store has none until its first open has ended.
fn load_verified_manifest(
    dir: &Path,
    database_dir: &Path,
) -> Result<Option<Manifest>, StorageError> {
    let manifest = Manifest::load(dir)?;
    let checked = match &manifest {
        Some(manifest) => manifest.verify(database_dir),
        None => manifest::remove_torn_settings(database_dir),
    };
    checked.map_err(|error| open_failed(dir, error))?;
    Ok(manifest)
}

fn stored_seq(database: &Database) -> io::Result<u64> {
    let Some(value) = database.get(SEQ_KEY)? else { return Ok(0) };
    let bytes = <[u8; 8]>::try_from(&*value);
    bytes.map(u64::from_be_bytes).map_err(|_| io::Error::from(io::ErrorKind::InvalidData))
}

fn check_seq(seq: u64, manifest: Option<&Manifest>) -> io::Result<u64> {
    let problem = match manifest {
        None if seq > 0 => "its CHECKPOINT file is missing",
        Some(manifest) if seq < manifest.seq() => "the state is older than its checkpoint",
        _ => return Ok(seq),
    };
    Err(io::Error::new(io::ErrorKind::InvalidData, problem))
}
