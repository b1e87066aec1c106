//! Opens a log. Replays the valid records, truncates a torn tail, and refuses the log if durable records are damaged.
//!
//! Records are acknowledged only after a flush, and a batch is written only after the previous batch was flushed. So a
//! crash can tear only the last batch. Each record contains a *durable LSN*: the log sequence number of the last record
//! that was durable when this record was written. Recovery uses the durable LSN to distinguish damage from a torn
//! write. If a record is unreadable although a later record's durable LSN shows that it was durable, data was lost.
//! Otherwise the unreadable record is assumed to belong to a batch that was never acknowledged.
//!
//! A refused log is left unchanged, because it may have been written by a later release.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;

use super::error::WalError;
use super::range_checksums::RangeChecksums;
use super::record::{ALIGN, Kind, RecordHeader};
use super::segment::{
    Checkpoint, Cursor, FORMAT_SALTED, SEGMENT_HEADER_BYTES, Scanner, Segment, SegmentHeader,
    ValidRecord,
};
use super::segment_index::{IndexPoint, SegmentIndex};
use super::{Options, Record, newest_marker};

/// Minimum number of bytes to zero when the tail is truncated. Must cover the header of the torn record.
const TRUNCATED_BYTES_MIN: u64 = 64 * 1024;

/// The block size in which `rewrite` copies records.
const REWRITE_BYTES: usize = 1 << 20;

/// Beyond the end of the log, a record longer than this is verified with [`RangeChecksums`] instead of being read.
const READ_WHOLE_BYTES_MAX: usize = 4096;

/// Receives each replayed record.
pub(super) type Visit<'a> = dyn FnMut(Record<'_>) -> Result<(), WalError> + 'a;

/// The result of a recovery.
pub(super) struct Recovered {
    pub(super) segment_index: SegmentIndex,
    pub(super) cursor: Cursor,
}

/// Reads all segments among `names`; `None` if there are none.
pub(super) fn recover(
    options: &Options,
    names: &[String],
    visit: &mut Visit<'_>,
) -> Result<Option<Recovered>, WalError> {
    let mut segments = open_segments(options, names)?.into_iter().peekable();
    let Some((first, _)) = segments.peek() else { return Ok(None) };
    let mut replay = Replay::new(first, visit);
    let mut end = RecordsEnd { offset: 0, crc: 0 };
    while let Some((segment, header)) = segments.next() {
        replay.start_segment(&segment, &header)?;
        end = replay.replay_records(&segment)?;
        replay.segment_index.segments.push_back(Arc::clone(&segment));
        if let Some((next, next_header)) = segments.peek() {
            replay.finish_segment(&segment, end, next, next_header)?;
        }
    }
    let marked = newest_marker::read(names);
    replay.check(options, marked)?;
    let segment =
        Arc::clone(replay.segment_index.segments.back().expect("there is a first segment"));
    rewrite(&segment, replay.unconfirmed_from, end.offset)?;
    truncate_tail(&segment, end.offset, replay.next_lsn)?;
    if marked < segment.sequence && segment.format >= FORMAT_SALTED {
        newest_marker::write(&*options.disk, segment.sequence)?;
    }
    Ok(Some(replay.finish(segment, end)))
}

/// Opens the segments in order. Refuses gaps and a missing newest segment.
fn open_segments(
    options: &Options,
    names: &[String],
) -> Result<Vec<(Arc<Segment>, SegmentHeader)>, WalError> {
    let mut sequences: Vec<u64> =
        names.iter().filter_map(|name| Segment::parse_name(name)).collect();
    sequences.sort_unstable();
    for pair in sequences.windows(2) {
        if pair[0] + 1 != pair[1] {
            let file = options.disk.path(&Segment::name(pair[1]));
            return Err(WalError::Missing { file, sequence: pair[0] + 1 });
        }
    }
    let marked = newest_marker::read(names);
    if sequences.last().copied().unwrap_or(0) < marked {
        return Err(WalError::NewestMissing { file: options.disk.path(&Segment::name(marked)) });
    }
    let open = |sequence| {
        let (segment, header) = Segment::open(&*options.disk, sequence, options.identity)?;
        Ok((Arc::new(segment), header))
    };
    sequences.into_iter().map(open).collect()
}

/// Where the valid records of a segment end.
#[derive(Clone, Copy)]
struct RecordsEnd {
    offset: u64,
    /// Checksum of the last record, or of the segment's header.
    crc: u32,
}

struct Replay<'a, 'b> {
    visit: &'a mut Visit<'b>,
    segment_index: SegmentIndex,
    checkpoint: Checkpoint,
    next_lsn: u64,
    position_base: u64,
    /// The offset of the first unconfirmed record in the current segment. A record is confirmed once a later record
    /// reports it as durable.
    unconfirmed_from: u64,
    /// Entries below this index were in segments that no longer exist. They must have been purged.
    removed_next: u64,
    /// The lowest segment number that the marker of the newest segment may name; 0 if no marker is required.
    marked_min: u64,
    first: Arc<Segment>,
}

impl<'a, 'b> Replay<'a, 'b> {
    fn new(first: &Arc<Segment>, visit: &'a mut Visit<'b>) -> Self {
        Self {
            visit,
            segment_index: SegmentIndex::default(),
            checkpoint: Checkpoint::default(),
            next_lsn: 0,
            position_base: 0,
            unconfirmed_from: 0,
            removed_next: 0,
            marked_min: 0,
            first: Arc::clone(first),
        }
    }

    /// Applies the checkpoint of the oldest segment. The checkpoints of later segments only repeat what was already
    /// replayed.
    fn start_segment(
        &mut self,
        segment: &Arc<Segment>,
        header: &SegmentHeader,
    ) -> Result<(), WalError> {
        if !Arc::ptr_eq(segment, &self.first) {
            return Ok(());
        }
        let found = &header.checkpoint;
        if found.purged_next > 0 {
            self.apply(Kind::Purge, found.purged_next - 1, &found.purged)?;
        }
        if !found.vote.is_empty() {
            self.apply(Kind::Vote, 0, &found.vote)?;
        }
        if !found.committed.is_empty() {
            self.apply(Kind::Committed, 0, &found.committed)?;
        }
        self.next_lsn = header.first_lsn;
        self.removed_next = header.next_index;
        self.segment_index.next_index = header.next_index;
        Ok(())
    }

    /// Replays the valid records of a segment.
    fn replay_records(&mut self, segment: &Segment) -> Result<RecordsEnd, WalError> {
        let mut scanner = Scanner::new(segment);
        let mut offset = SEGMENT_HEADER_BYTES as u64;
        let mut crc = scanner.crc_before(offset)?;
        let mut unconfirmed = VecDeque::new();
        while let Some(ValidRecord { head, payload, crc: next_crc }) =
            scanner.record(offset, crc)?
        {
            if head.lsn != self.next_lsn {
                break;
            }
            let Some(kind) = Kind::from_byte(head.kind) else {
                let file = segment.path.clone();
                let what = "a kind of record";
                return Err(WalError::NewerContent { file, offset, what });
            };
            if kind == Kind::Entry {
                let position = self.position_base + offset;
                let index = head.index;
                let sequence = segment.sequence;
                let point = IndexPoint { index, sequence, offset, position };
                let appended = self.segment_index.append(point);
                appended.map_err(|_| segment.damaged(offset, "an entry is out of order"))?;
            }
            self.apply(kind, head.index, payload)?;
            while unconfirmed.pop_front_if(|&mut (lsn, _)| lsn <= head.durable_lsn).is_some() {}
            unconfirmed.push_back((head.lsn, offset));
            offset += head.record_bytes() as u64;
            crc = next_crc;
            self.next_lsn += 1;
        }
        if offset > SEGMENT_HEADER_BYTES as u64 {
            self.expect_marker(segment);
        }
        self.unconfirmed_from = unconfirmed.front().map_or(offset, |&(_, from)| from);
        Ok(RecordsEnd { offset, crc })
    }

    fn apply(&mut self, kind: Kind, index: u64, payload: &[u8]) -> Result<(), WalError> {
        let blob = || Bytes::copy_from_slice(payload);
        match kind {
            Kind::Entry => {}
            Kind::Vote => self.checkpoint.vote = blob(),
            Kind::Committed => self.checkpoint.committed = blob(),
            Kind::Truncate => {
                self.segment_index.truncate(index);
                self.removed_next = self.removed_next.min(index);
            }
            Kind::Purge => {
                if index < self.checkpoint.purged_next {
                    return Ok(());
                }
                self.checkpoint.purged = blob();
                self.checkpoint.purged_next = index + 1;
                self.segment_index.purge(index + 1);
            }
        }
        (self.visit)(Record { kind, index, payload })
    }

    /// Checks that the next segment continues exactly where this segment ends. A crash cannot cause a mismatch, because
    /// a segment is complete and durable before the next segment is created.
    fn finish_segment(
        &mut self,
        segment: &Segment,
        end: RecordsEnd,
        next: &Segment,
        header: &SegmentHeader,
    ) -> Result<(), WalError> {
        if next.format < segment.format {
            return Err(next.damaged(0, "its format is older than that of the previous segment"));
        }
        if header.first_lsn != self.next_lsn || header.previous_crc != end.crc {
            let what = "a record is unreadable, and later segments exist";
            return Err(segment.damaged(end.offset, what));
        }
        if header.checkpoint != self.checkpoint {
            return Err(next.damaged(0, "its checkpoint contradicts the previous segments"));
        }
        self.expect_marker(segment);
        self.position_base += end.offset;
        Ok(())
    }

    /// Adds the requirement that the marker of the newest segment names `segment` or a later segment. The requirement
    /// is safe because the marker is made durable before a segment's first record is written.
    fn expect_marker(&mut self, segment: &Segment) {
        if segment.format >= FORMAT_SALTED {
            self.marked_min = segment.sequence;
        }
    }

    /// Refuses the log if segments with unpurged entries are missing at its start, or if the marker of its newest
    /// segment is missing.
    fn check(&self, options: &Options, marked: u64) -> Result<(), WalError> {
        if self.removed_next > self.checkpoint.purged_next {
            let sequence = self.first.sequence - 1;
            return Err(WalError::Missing { file: self.first.path.clone(), sequence });
        }
        if marked < self.marked_min {
            let file = options.disk.path(&newest_marker::name(self.marked_min));
            return Err(WalError::MarkerMissing { file });
        }
        Ok(())
    }

    fn finish(self, segment: Arc<Segment>, end: RecordsEnd) -> Recovered {
        let cursor = Cursor {
            segment,
            offset: end.offset,
            crc: end.crc,
            next_lsn: self.next_lsn,
            position_base: self.position_base,
            checkpoint: self.checkpoint,
        };
        Recovered { segment_index: self.segment_index, cursor }
    }
}

/// Writes the bytes between two offsets again, unchanged.
///
/// After a failed flush, the page cache still contains the data but marks it as clean. A restarted member reads the
/// data from the cache, and another flush would write nothing. Writing the bytes again makes the pages dirty, so that
/// the next flush stores them.
fn rewrite(segment: &Segment, from: u64, to: u64) -> Result<(), WalError> {
    let mut bytes = vec![0; REWRITE_BYTES.min((to - from) as usize)];
    let mut at = from;
    while at < to {
        let bytes = &mut bytes[..REWRITE_BYTES.min((to - at) as usize)];
        segment.file.read_at(bytes, at).map_err(|error| segment.io("read", error))?;
        segment.file.write_at(bytes, at).map_err(|error| segment.io("write", error))?;
        at += bytes.len() as u64;
    }
    Ok(())
}

/// Truncates a torn tail after the last valid record, and makes the end of the log durable. Refuses the log if a later
/// record proves that the first unreadable record was durable.
fn truncate_tail(segment: &Segment, offset: u64, next_lsn: u64) -> Result<(), WalError> {
    let mut scanner = Scanner::new(segment);
    let has_torn_record = scanner.head(offset)?.is_some_and(|head| head.lsn == next_lsn);
    let mut scan = TailScan { segment, scanner, offset, next_lsn, range_checksums: None };
    let mut stray_end = None;
    let mut at = offset + ALIGN as u64;
    while at + ALIGN as u64 <= segment.bytes {
        if let Some(head) = scan.header_at(at)? {
            if head.durable_lsn >= next_lsn {
                let what = "an unreadable record was durable, as a later record shows";
                return Err(segment.damaged(offset, what));
            }
            stray_end = Some(at + head.record_bytes() as u64);
        }
        at += ALIGN as u64;
    }
    if has_torn_record || stray_end.is_some() {
        let end = stray_end.unwrap_or(offset).max(offset + TRUNCATED_BYTES_MIN).min(segment.bytes);
        tracing::warn!(
            file = segment.path,
            offset,
            end,
            "truncated a torn tail of the log; none of it was acknowledged"
        );
        let zeroes = vec![0; (end - offset) as usize];
        fail::fail_point!("cut_before_write");
        segment.file.write_at(&zeroes, offset).map_err(|error| segment.io("truncate", error))?;
        fail::fail_point!("cut_after_write");
    }
    // Sync the segment: if only the process crashed, valid records may exist only in the page cache.
    segment.file.sync().map_err(|error| segment.io("flush", error))?;
    fail::fail_point!("cut_after_flush");
    Ok(())
}

/// Searches for valid records beyond the point where replay has stopped.
struct TailScan<'a> {
    segment: &'a Segment,
    scanner: Scanner<'a>,
    /// The end of the log.
    offset: u64,
    next_lsn: u64,
    range_checksums: Option<RangeChecksums<'a>>,
}

impl TailScan<'_> {
    /// Returns the header of the record at offset `at`, if the record is valid and its LSN is plausible for a record
    /// after the end of the log.
    fn header_at(&mut self, at: u64) -> Result<Option<RecordHeader>, WalError> {
        let Some(head) = self.scanner.head(at)? else { return Ok(None) };
        // Records have a minimum size, which bounds the LSN that a record at this offset can have.
        let furthest = self.next_lsn + at / super::record::RECORD_HEADER_BYTES as u64;
        if head.lsn < self.next_lsn || head.lsn > furthest {
            return Ok(None);
        }
        if head.record_bytes() > READ_WHOLE_BYTES_MAX {
            let range_checksums = match &mut self.range_checksums {
                Some(range_checksums) => range_checksums,
                none => none.insert(RangeChecksums::read(self.segment, self.offset)?),
            };
            return Ok(range_checksums.is_valid(at, &head)?.then_some(head));
        }
        let previous = self.scanner.crc_before(at)?;
        Ok(self.scanner.record(at, previous)?.map(|valid| valid.head))
    }
}
