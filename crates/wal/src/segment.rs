//! A segment: one preallocated file of the log, with a header and records.
//!
//! The header contains a full checkpoint, so all older segments can be removed once their entries are purged. The
//! header is made durable *before* the file gets its final name. So a file with a segment's name always has a valid
//! header, and an invalid header indicates damage, not a crash.
//!
//! ```text
//! 0       8        12      16              72     80                                      4092
//! | magic | format | bytes | seven numbers | salt | vote | committed | purged | 0 … 0 | crc |
//! ```
//!
//! Format 1 has no salt, so the later fields start 8 bytes earlier. A log may contain segments of both formats; those
//! of format 1 come first.
//!
//! A later release may store new fields in the zero padding without a new format version. A release that finds unknown
//! content there must refuse the log, because it would not copy that content to new segments.

use std::sync::Arc;

use bytes::Bytes;

use super::disk::{Disk, DiskFile};
use super::error::WalError;
use super::record::{self, Identity, NUMBER_MAX, RECORD_HEADER_BYTES, RecordHeader, SegmentKey};

/// Size of the header; the first record follows.
pub(super) const SEGMENT_HEADER_BYTES: usize = 4096;
/// The newest segment format that this release reads and writes.
pub const FORMAT_MAX: u32 = 2;
/// The first format with a salt and a marker of the newest segment.
pub(super) const FORMAT_SALTED: u32 = 2;

const MAGIC: [u8; 8] = *b"QUORAWAL";
const WORDS_AT: usize = 16;
const CRC_AT: usize = SEGMENT_HEADER_BYTES - 4;
const CHUNK_BYTES: usize = 256 * 1024;

/// The state that results from all records before a segment, without the entries themselves.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Checkpoint {
    /// Payload of the last vote; empty if there is none.
    pub(super) vote: Bytes,
    /// Payload of the last committed position; empty if there is none.
    pub(super) committed: Bytes,
    /// Payload of the last purge; empty if there is none.
    pub(super) purged: Bytes,
    /// The index after the last purged entry; 0 if nothing was purged.
    pub(super) purged_next: u64,
}

/// The first block of a segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SegmentHeader {
    pub(super) format: u32,
    pub(super) identity: Identity,
    pub(super) sequence: u64,
    /// Number of the segment's first record.
    pub(super) first_lsn: u64,
    /// The next log index at the time the segment was created.
    pub(super) next_index: u64,
    /// Checksum of the previous segment's last record; 0 if there is none.
    pub(super) previous_crc: u32,
    /// A random number for [`SegmentKey`]; 0 in format 1.
    pub(super) salt: u64,
    pub(super) checkpoint: Checkpoint,
}

impl SegmentHeader {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(SEGMENT_HEADER_BYTES);
        out.extend_from_slice(&MAGIC);
        out.extend_from_slice(&self.format.to_le_bytes());
        out.extend_from_slice(&(SEGMENT_HEADER_BYTES as u32).to_le_bytes());
        let words = [
            self.identity.cluster_id,
            self.identity.member_id,
            self.sequence,
            self.first_lsn,
            self.next_index,
            self.checkpoint.purged_next,
            u64::from(self.previous_crc),
            self.salt,
        ];
        for word in &words[..words_in(self.format)] {
            out.extend_from_slice(&word.to_le_bytes());
        }
        let checkpoint = &self.checkpoint;
        for blob in [&checkpoint.vote, &checkpoint.committed, &checkpoint.purged] {
            let bytes = u16::try_from(blob.len()).expect("votes and log ids are small");
            out.extend_from_slice(&bytes.to_le_bytes());
            out.extend_from_slice(blob);
        }
        assert!(out.len() <= CRC_AT, "votes and log ids are small");
        out.resize(CRC_AT, 0);
        let crc = crc32c::crc32c(&out);
        out.extend_from_slice(&crc.to_le_bytes());
        out
    }

    fn decode(block: &[u8], file: &str) -> Result<Self, WalError> {
        let damaged = |what| WalError::Damaged { file: file.to_owned(), offset: 0, what };
        let (magic, rest) = block.split_at(MAGIC.len());
        if magic != MAGIC {
            return Err(damaged("the file is not a log segment"));
        }
        let found = u32::from_le_bytes(rest[..4].try_into().expect("four bytes"));
        if found > FORMAT_MAX {
            let file = file.to_owned();
            return Err(WalError::NewerFormat { file, found, known: FORMAT_MAX });
        }
        let (body, crc) = block.split_at(CRC_AT);
        if crc != crc32c::crc32c(body).to_le_bytes() {
            return Err(damaged("the checksum of the header is wrong"));
        }
        let word = |number: usize| {
            let at = WORDS_AT + number * 8;
            u64::from_le_bytes(block[at..at + 8].try_into().expect("eight bytes"))
        };
        let words = words_in(found);
        let mut at = WORDS_AT + words * 8;
        let mut blob = || -> Option<Bytes> {
            let bytes = usize::from(u16::from_le_bytes(block.get(at..at + 2)?.try_into().ok()?));
            let blob = block.get(at + 2..at + 2 + bytes)?;
            at += 2 + bytes;
            Some(Bytes::copy_from_slice(blob))
        };
        let (Some(vote), Some(committed), Some(purged)) = (blob(), blob(), blob()) else {
            return Err(damaged("the header is malformed"));
        };
        // Segments and records are counted from 1, entries from 0.
        let counts = [word(2).wrapping_sub(1), word(3).wrapping_sub(1), word(4), word(5)];
        if counts.iter().any(|count| *count >= NUMBER_MAX) || word(5) > word(4) {
            return Err(damaged("the header is malformed"));
        }
        if body[at..].iter().any(|byte| *byte != 0) {
            let file = file.to_owned();
            let offset = at as u64;
            return Err(WalError::NewerContent { file, offset, what: "header content" });
        }
        Ok(Self {
            format: found,
            identity: Identity { cluster_id: word(0), member_id: word(1) },
            sequence: word(2),
            first_lsn: word(3),
            next_index: word(4),
            previous_crc: word(6) as u32,
            salt: if words > 7 { word(7) } else { 0 },
            checkpoint: Checkpoint { vote, committed, purged, purged_next: word(5) },
        })
    }
}

/// The number of integers in the header.
fn words_in(format: u32) -> usize {
    if format < FORMAT_SALTED { 7 } else { 8 }
}

/// An open segment.
pub(super) struct Segment {
    pub(super) format: u32,
    pub(super) sequence: u64,
    pub(super) name: String,
    /// The full path, for error messages.
    pub(super) path: String,
    pub(super) file: Arc<dyn DiskFile>,
    /// The size of the file. No record extends beyond it.
    pub(super) bytes: u64,
    pub(super) key: SegmentKey,
}

impl Segment {
    /// The file name of segment `sequence`.
    pub(super) fn name(sequence: u64) -> String {
        format!("{sequence:016x}.wal")
    }

    /// The sequence number in the file name of a segment; `None` for other files.
    pub(super) fn parse_name(name: &str) -> Option<u64> {
        let digits = name.strip_suffix(".wal")?;
        let sequence = u64::from_str_radix(digits, 16).ok()?;
        (Self::name(sequence) == name).then_some(sequence)
    }

    /// Opens segment `sequence` and reads its header.
    pub(super) fn open(
        disk: &dyn Disk,
        sequence: u64,
        identity: Identity,
    ) -> Result<(Self, SegmentHeader), WalError> {
        let name = Self::name(sequence);
        let path = disk.path(&name);
        let file = disk.open(&name).map_err(|error| WalError::io("open", &path, error))?;
        let bytes = file.bytes().map_err(|error| WalError::io("measure", &path, error))?;
        let damaged = |what| WalError::Damaged { file: path.clone(), offset: 0, what };
        if bytes < SEGMENT_HEADER_BYTES as u64 {
            return Err(damaged("the file is shorter than its header"));
        }
        let mut block = vec![0; SEGMENT_HEADER_BYTES];
        file.read_at(&mut block, 0).map_err(|error| WalError::io("read", &path, error))?;
        let header = SegmentHeader::decode(&block, &path)?;
        if header.identity.cluster_id != identity.cluster_id {
            let found = header.identity.cluster_id;
            let expected = identity.cluster_id;
            return Err(WalError::OtherCluster { file: path, found, expected });
        }
        if header.identity.member_id != identity.member_id {
            let found = header.identity.member_id;
            let expected = identity.member_id;
            return Err(WalError::OtherMember { file: path, found, expected });
        }
        if header.sequence != sequence {
            return Err(damaged("the header belongs to another segment"));
        }
        Ok((Self::new(&header, path, file, bytes), header))
    }

    /// The segment with `header`, in a file of `bytes` bytes.
    pub(super) fn new(
        header: &SegmentHeader,
        path: String,
        file: Arc<dyn DiskFile>,
        bytes: u64,
    ) -> Self {
        let sequence = header.sequence;
        Self {
            format: header.format,
            sequence,
            name: Self::name(sequence),
            path,
            file,
            bytes,
            key: SegmentKey::new(sequence, header.identity, header.salt),
        }
    }

    /// The error for unreadable data at `offset`.
    pub(super) fn damaged(&self, offset: u64, what: &'static str) -> WalError {
        WalError::Damaged { file: self.path.clone(), offset, what }
    }

    /// Wraps an operating system error on this file.
    pub(super) fn io(&self, action: &'static str, error: std::io::Error) -> WalError {
        WalError::io(action, &self.path, error)
    }
}

/// The position of the next record.
pub(super) struct Cursor {
    pub(super) segment: Arc<Segment>,
    /// Offset after the last record.
    pub(super) offset: u64,
    /// Checksum of the last record, or of the segment's header.
    pub(super) crc: u32,
    pub(super) next_lsn: u64,
    /// The total size of the log in all earlier segments, in bytes.
    pub(super) position_base: u64,
    pub(super) checkpoint: Checkpoint,
}

impl Cursor {
    /// Whether at least half of the segment is unused.
    pub(super) fn is_half_empty(&self) -> bool {
        self.offset <= self.segment.bytes / 2
    }
}

/// A record with a valid checksum.
pub(super) struct ValidRecord<'a> {
    pub(super) head: RecordHeader,
    pub(super) payload: &'a [u8],
    pub(super) crc: u32,
}

/// Reads a segment in chunks. Memory use is bounded by the largest record.
pub(super) struct Scanner<'a> {
    segment: &'a Segment,
    buffer: Vec<u8>,
    buffer_at: u64,
    chunk_bytes: usize,
}

impl<'a> Scanner<'a> {
    /// Creates a scanner for reading long ranges.
    pub(super) fn new(segment: &'a Segment) -> Self {
        Self::with_chunk(segment, CHUNK_BYTES)
    }

    /// Creates a scanner that reads `chunk_bytes` at a time.
    pub(super) fn with_chunk(segment: &'a Segment, chunk_bytes: usize) -> Self {
        Self { segment, buffer: Vec::new(), buffer_at: 0, chunk_bytes }
    }

    /// The `count` bytes at `offset`; `None` beyond the end of the file.
    pub(super) fn bytes(&mut self, offset: u64, count: usize) -> Result<Option<&[u8]>, WalError> {
        if offset + count as u64 > self.segment.bytes {
            return Ok(None);
        }
        let end = self.buffer_at + self.buffer.len() as u64;
        if offset < self.buffer_at || offset + count as u64 > end {
            let rest = usize::try_from(self.segment.bytes - offset).unwrap_or(usize::MAX);
            let length = count.max(self.chunk_bytes).min(rest);
            self.buffer.resize(length, 0);
            self.buffer_at = offset;
            let read = self.segment.file.read_at(&mut self.buffer, offset);
            read.map_err(|error| self.segment.io("read", error))?;
        }
        let start = (offset - self.buffer_at) as usize;
        Ok(Some(&self.buffer[start..start + count]))
    }

    /// The checksum that precedes the record at `offset`.
    pub(super) fn crc_before(&mut self, offset: u64) -> Result<u32, WalError> {
        let bytes = self.bytes(offset - 4, 4)?.expect("a segment starts with a header");
        Ok(u32::from_le_bytes(bytes.try_into().expect("a checksum has four bytes")))
    }

    /// The header at `offset`, if a record that fits into the file can begin there.
    pub(super) fn head(&mut self, offset: u64) -> Result<Option<RecordHeader>, WalError> {
        let key = self.segment.key;
        let head = self
            .bytes(offset, RECORD_HEADER_BYTES)?
            .and_then(|bytes| RecordHeader::parse(bytes, key));
        Ok(head.filter(|head| offset + head.record_bytes() as u64 <= self.segment.bytes))
    }

    /// The record at `offset`, if it is valid. `previous` is the checksum of the preceding record.
    pub(super) fn record(
        &mut self,
        offset: u64,
        previous: u32,
    ) -> Result<Option<ValidRecord<'_>>, WalError> {
        let Some(head) = self.head(offset)? else { return Ok(None) };
        let key = self.segment.key;
        let Some(bytes) = self.bytes(offset, head.record_bytes())? else { return Ok(None) };
        let crc = record::verify(bytes, key, previous);
        let payload = &bytes[RECORD_HEADER_BYTES..RECORD_HEADER_BYTES + head.payload_bytes];
        Ok(crc.map(|crc| ValidRecord { head, payload, crc }))
    }
}
