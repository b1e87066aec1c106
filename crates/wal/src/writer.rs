//! The writer thread: takes everything that is queued, writes it, flushes once and runs the callbacks.
//!
//! There is no timer. The next batch accumulates while a flush is running, so batches grow with the load and a lone
//! write never waits. Callbacks run newest first. openraft's callbacks do nothing but advance a watermark. With this
//! order, the first callback advances it all the way and wakes openraft, and the older callbacks have no effect.

use std::hash::{BuildHasher as _, RandomState};
use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fastrand::Rng;

use super::error::WalError;
use super::pool::SegmentPool;
use super::record::{self, Identity, Kind, RecordHeader};
use super::recovery::Recovered;
use super::segment::{
    Checkpoint, Cursor, FORMAT_SALTED, SEGMENT_HEADER_BYTES, Segment, SegmentHeader,
};
use super::segment_index::{IndexPoint, SegmentIndex};
use super::{Batch, FlushStats, Op, Options, Shared, Workers, newest_marker};

/// The buffer is written out once it reaches this size. Larger batches take several writes.
const LOG_WRITE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// A buffer larger than this is freed after the batch that needed it.
const BUFFER_KEPT_BYTES: usize = 1024 * 1024;

/// The writer thread's state.
pub(super) struct Writer {
    shared: Arc<Shared>,
    pool: Arc<SegmentPool>,
    disk: Arc<dyn super::Disk>,
    identity: Identity,
    salts: Rng,
    cursor: Cursor,
    /// The position at the last check of the disk space.
    checked_position: u64,
    /// Encoded records that end at the cursor and are not written yet.
    buffer: Vec<u8>,
    durable_lsn: u64,
    /// Something was written since the last flush.
    dirty: bool,
    /// Whether a purge or truncation was written since the last flush. If so, some segments may have become unused.
    purged: bool,
    /// The time that writes took since the last flush.
    write_time: Duration,
    records: usize,
    bytes: usize,
}

impl Writer {
    pub(super) fn new(
        options: &Options,
        shared: Arc<Shared>,
        pool: Arc<SegmentPool>,
        salts: Rng,
        cursor: Cursor,
    ) -> Self {
        Self {
            shared,
            pool,
            disk: Arc::clone(&options.disk),
            identity: options.identity,
            salts,
            durable_lsn: cursor.next_lsn - 1,
            checked_position: cursor.position_base + cursor.offset,
            cursor,
            buffer: Vec::new(),
            dirty: false,
            purged: false,
            write_time: Duration::ZERO,
            records: 0,
            bytes: 0,
        }
    }

    /// The main loop of the thread. Runs until the log is closed and drained, or fails.
    pub(super) fn run(mut self) {
        let mut batch = Batch::default();
        while self.shared.take(&mut batch) {
            let written = self.write(&mut batch);
            match written {
                Ok(durable_next) => self.shared.complete(&mut batch, durable_next),
                Err(error) => {
                    self.shared.fail(&mut batch, &error);
                    break;
                }
            }
        }
    }

    /// The main loop as a task. Between write and flush, it waits for the duration that `pace` returns.
    pub(super) async fn run_as_task(mut self, pace: Arc<dyn Fn() -> Duration + Send + Sync>) {
        let mut batch = Batch::default();
        while self.shared.take_async(&mut batch).await {
            if let Some(bytes) = self.wanted_bytes(&batch) {
                self.pool.ready(bytes).await;
            }
            let staged = self.stage(&mut batch);
            tokio::time::sleep(pace()).await;
            match staged.and_then(|()| self.finish()) {
                Ok(durable_next) => self.shared.complete(&mut batch, durable_next),
                Err(error) => {
                    self.shared.fail(&mut batch, &error);
                    break;
                }
            }
        }
        self.pool.close();
    }

    /// The file size needed for the next segment; `None` if `batch` fits into the current segment.
    fn wanted_bytes(&self, batch: &Batch) -> Option<u64> {
        let bytes = |op: &Op| record::record_bytes(op.payload_bytes()) as u64;
        let largest = batch.ops.iter().map(bytes).max().unwrap_or(0);
        let committed = batch.committed.as_ref().map_or(0, |payload| payload.len());
        let committed = record::record_bytes(committed) as u64;
        let all = batch.ops.iter().map(bytes).sum::<u64>() + committed;
        let is_full = self.cursor.offset + all > self.cursor.segment.bytes;
        is_full.then_some(SEGMENT_HEADER_BYTES as u64 + largest.max(committed))
    }

    /// Makes a batch durable. Returns the index after the last durable entry.
    fn write(&mut self, batch: &mut Batch) -> Result<u64, WalError> {
        let position = self.cursor.position_base + self.cursor.offset;
        if self.pool.wait_for_space(position - self.checked_position)? {
            self.checked_position = position;
        }
        self.stage(batch)?;
        self.finish()
    }

    /// Encodes and writes a batch.
    fn stage(&mut self, batch: &mut Batch) -> Result<(), WalError> {
        for op in batch.ops.drain(..) {
            self.encode(op)?;
        }
        if let Some(committed) = batch.committed.take() {
            self.encode(Op::committed(committed))?;
        }
        self.write_buffer()
    }

    /// Flushes. Returns the index after the last durable entry.
    fn finish(&mut self) -> Result<u64, WalError> {
        self.flush()?;
        let mut segment_index = self.shared.segment_index.lock();
        let durable_next = segment_index.next_index;
        let unused =
            if mem::take(&mut self.purged) { segment_index.take_unused() } else { Vec::new() };
        drop(segment_index);
        if !unused.is_empty() {
            fail::fail_point!("log_before_dispose");
        }
        self.pool.dispose(unused);
        Ok(durable_next)
    }

    fn encode(&mut self, op: Op) -> Result<(), WalError> {
        let payload_bytes = op.payload_bytes();
        let bytes = record::record_bytes(payload_bytes) as u64;
        let is_full = self.cursor.offset + bytes > self.cursor.segment.bytes;
        if is_full || self.should_change_format(bytes) {
            self.next_segment(bytes)?;
        }
        self.track(&op)?;
        let cursor = &mut self.cursor;
        let header = RecordHeader {
            kind: op.kind.to_byte(),
            payload_bytes,
            lsn: cursor.next_lsn,
            durable_lsn: self.durable_lsn,
            index: op.index,
        };
        cursor.crc = record::encode(
            &mut self.buffer,
            &header,
            [&op.head, &op.tail],
            cursor.segment.key,
            cursor.crc,
        );
        cursor.next_lsn += 1;
        cursor.offset += bytes;
        self.records += 1;
        if self.buffer.len() >= LOG_WRITE_BYTES_MAX {
            self.write_buffer()?;
        }
        Ok(())
    }

    /// Updates checkpoint and index for the record that is about to be written.
    fn track(&mut self, op: &Op) -> Result<(), WalError> {
        let cursor = &mut self.cursor;
        let checkpoint = &mut cursor.checkpoint;
        match op.kind {
            Kind::Entry => {
                let point = IndexPoint {
                    index: op.index,
                    sequence: cursor.segment.sequence,
                    offset: cursor.offset,
                    position: cursor.position_base + cursor.offset,
                };
                let appended = self.shared.segment_index.lock().append(point);
                appended.map_err(|expected| WalError::OutOfOrder { index: op.index, expected })?;
            }
            Kind::Vote => checkpoint.vote = op.payload(),
            Kind::Committed => checkpoint.committed = op.payload(),
            Kind::Truncate => {
                self.shared.segment_index.lock().truncate(op.index);
                // A truncation may free segments, too.
                self.purged = true;
            }
            Kind::Purge => {
                if op.index < checkpoint.purged_next {
                    return Ok(());
                }
                checkpoint.purged = op.payload();
                checkpoint.purged_next = op.index + 1;
                self.shared.segment_index.lock().purge(checkpoint.purged_next);
                self.purged = true;
            }
        }
        Ok(())
    }

    fn write_buffer(&mut self) -> Result<(), WalError> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let segment = &self.cursor.segment;
        let at = self.cursor.offset - self.buffer.len() as u64;
        self.dirty = true;
        fail::fail_point!("log_before_write");
        let started = now();
        segment.file.write_at(&self.buffer, at).map_err(|error| segment.io("write", error))?;
        self.write_time += now().saturating_duration_since(started);
        fail::fail_point!("log_after_write");
        self.bytes += self.buffer.len();
        self.buffer.clear();
        if self.buffer.capacity() > BUFFER_KEPT_BYTES {
            self.buffer = Vec::new();
        }
        Ok(())
    }

    /// Makes all records before the cursor durable.
    fn flush(&mut self) -> Result<(), WalError> {
        self.write_buffer()?;
        if !self.dirty {
            return Ok(());
        }
        fail::fail_point!("log_before_flush");
        let segment = &self.cursor.segment;
        let started = now();
        segment.file.sync().map_err(|error| segment.io("flush", error))?;
        let sync_time = now().saturating_duration_since(started);
        fail::fail_point!("log_after_flush");
        self.dirty = false;
        self.durable_lsn = self.cursor.next_lsn - 1;
        self.shared.set_position(self.cursor.position_base + self.cursor.offset);
        self.shared.is_half_empty.store(self.cursor.is_half_empty(), Ordering::Relaxed);
        let records = mem::take(&mut self.records);
        let bytes = mem::take(&mut self.bytes);
        self.shared.observer.flushed(FlushStats {
            write_time: mem::take(&mut self.write_time),
            sync_time,
            records,
            bytes,
        });
        Ok(())
    }

    /// Whether to start a new segment early in order to switch to a newer format. On a full disk, the current segment
    /// is used up first.
    fn should_change_format(&self, record_bytes: u64) -> bool {
        self.cursor.segment.format < self.shared.format.load(Ordering::Relaxed)
            && self.pool.has_room(SEGMENT_HEADER_BYTES as u64 + record_bytes)
    }

    /// Continues in a new segment that has space for a record of `record_bytes`.
    fn next_segment(&mut self, record_bytes: u64) -> Result<(), WalError> {
        self.flush()?;
        let format = self.shared.format.load(Ordering::Relaxed);
        let header = SegmentHeader {
            format,
            salt: draw_salt(format, &mut self.salts),
            identity: self.identity,
            sequence: self.cursor.segment.sequence + 1,
            first_lsn: self.cursor.next_lsn,
            next_index: self.shared.segment_index.lock().next_index,
            previous_crc: self.cursor.crc,
            checkpoint: self.cursor.checkpoint.clone(),
        };
        let created = create_segment(&*self.disk, &self.pool, &header, record_bytes)?;
        let (segment, crc) = created;
        self.shared.segment_index.lock().segments.push_back(Arc::clone(&segment));
        self.cursor.position_base += self.cursor.offset;
        self.cursor.segment = segment;
        self.cursor.offset = SEGMENT_HEADER_BYTES as u64;
        self.cursor.crc = crc;
        Ok(())
    }
}

/// Creates the first segment of an empty log.
pub(super) fn first_segment(
    options: &Options,
    pool: &SegmentPool,
    salts: &mut Rng,
) -> Result<Recovered, WalError> {
    let header = SegmentHeader {
        format: options.format,
        identity: options.identity,
        sequence: 1,
        first_lsn: 1,
        next_index: 0,
        previous_crc: 0,
        salt: draw_salt(options.format, salts),
        checkpoint: Checkpoint::default(),
    };
    pool.make_first()?;
    let (segment, crc) = create_segment(&*options.disk, pool, &header, 0)?;
    let mut segment_index = SegmentIndex::default();
    segment_index.segments.push_back(Arc::clone(&segment));
    let cursor = Cursor {
        segment,
        offset: SEGMENT_HEADER_BYTES as u64,
        crc,
        next_lsn: 1,
        position_base: 0,
        checkpoint: Checkpoint::default(),
    };
    Ok(Recovered { segment_index, cursor })
}

/// The random source for salts. Clients must not be able to guess them.
pub(super) fn salts(workers: &Workers) -> Rng {
    match workers {
        // Seed from `RandomState`, whose keys are random numbers from the operating system.
        Workers::Threads => Rng::with_seed(RandomState::new().hash_one("salts")),
        // In tests, the salts are reproducible.
        Workers::OneThread | Workers::Tasks(_) => Rng::new(),
    }
}

fn draw_salt(format: u32, salts: &mut Rng) -> u64 {
    if format < FORMAT_SALTED { 0 } else { salts.u64(..) }
}

/// Durably turns a spare file into a segment. Returns it with the checksum of its header.
fn create_segment(
    disk: &dyn super::Disk,
    pool: &SegmentPool,
    header: &SegmentHeader,
    record_bytes: u64,
) -> Result<(Arc<Segment>, u32), WalError> {
    let spare = pool.take(SEGMENT_HEADER_BYTES as u64 + record_bytes)?;
    let name = Segment::name(header.sequence);
    let path = disk.path(&name);
    let block = header.encode();
    let failed = |error| WalError::io("make", &path, error);
    // Rename the file last, so that every segment has a valid header.
    fail::fail_point!("segment_before_header");
    spare.file.write_at(&block, 0).map_err(failed)?;
    fail::fail_point!("segment_before_flush");
    spare.file.sync().map_err(failed)?;
    fail::fail_point!("segment_before_name");
    disk.rename(&spare.name, &name).map_err(failed)?;
    fail::fail_point!("segment_after_name");
    disk.sync_dir().map_err(failed)?;
    fail::fail_point!("segment_after_flush");
    if header.format >= FORMAT_SALTED {
        newest_marker::write(disk, header.sequence)?;
    }
    let crc = u32::from_le_bytes(block[SEGMENT_HEADER_BYTES - 4..].try_into().expect("four bytes"));
    Ok((Arc::new(Segment::new(header, path, spare.file, spare.bytes)), crc))
}

#[expect(
    clippy::disallowed_methods,
    reason = "measures writes and flushes for the metrics, decides nothing"
)]
fn now() -> Instant {
    Instant::now()
}

impl Op {
    fn payload_bytes(&self) -> usize {
        self.head.len() + self.tail.len()
    }

    fn payload(&self) -> Bytes {
        assert!(self.tail.is_empty(), "only entries have a tail");
        self.head.clone()
    }
}

/// Statistics of an empty flush.
impl Default for FlushStats {
    fn default() -> Self {
        Self { write_time: Duration::ZERO, sync_time: Duration::ZERO, records: 0, bytes: 0 }
    }
}
