//! The format of a record, and the checksum that chains it to the previous one.
//!
//! ```text
//! 0        4     5      8     16           24      32         n-4   n
//! | length | kind | mark | lsn | durable lsn | index | payload | crc |     n is a multiple of 8
//! ```
//!
//! The checksum comes last, so the four bytes before *any* record are the checksum of its predecessor. Therefore a
//! reader can start in the middle of a segment, and recovery can recognise valid records after a damaged one.
//!
//! **Invariant:** the old content of a reused segment file is never mistaken for a record, even if a client chose that
//! content. To ensure this, both the checksum and the `mark` field of each record depend on the segment's
//! [`SegmentKey`].
//!
//! A later release may add kinds of records without raising the format version. A release that finds a valid record of
//! an unknown kind must refuse the log instead of treating the record as a torn write.

/// Size of a record's header in bytes.
pub(super) const RECORD_HEADER_BYTES: usize = 32;
/// Records start at multiples of this.
pub(super) const ALIGN: usize = 8;
const CRC_BYTES: usize = 4;
/// Upper limit of sequence numbers and indexes. No log reaches it, so larger numbers are garbage.
pub(super) const NUMBER_MAX: u64 = 1 << 62;

/// The kind of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Appends the entry `index`.
    Entry,
    /// Replaces the vote.
    Vote,
    /// Removes all entries from `index` on.
    Truncate,
    /// Removes all entries up to and including `index`.
    Purge,
    /// Replaces the committed position. Only a hint, which never causes a flush of its own.
    Committed,
}

impl Kind {
    /// The encoding in a record's header.
    pub(super) fn to_byte(self) -> u8 {
        match self {
            Self::Entry => 1,
            Self::Vote => 2,
            Self::Truncate => 3,
            Self::Purge => 4,
            Self::Committed => 5,
        }
    }

    /// Decodes a kind. Returns `None` for a kind that a later release has added.
    pub(super) fn from_byte(byte: u8) -> Option<Self> {
        match byte {
            1 => Some(Self::Entry),
            2 => Some(Self::Vote),
            3 => Some(Self::Truncate),
            4 => Some(Self::Purge),
            5 => Some(Self::Committed),
            _ => None,
        }
    }
}

/// The owner of a log. Prevents opening the log of another member by mistake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Identity {
    /// The cluster ID.
    pub cluster_id: u64,
    /// The member ID.
    pub member_id: u64,
}

/// Distinguishes the records of one segment from all other bytes.
#[derive(Debug, Clone, Copy)]
pub(super) struct SegmentKey {
    /// Part of every checksum.
    pub(super) seed: u32,
    /// 24 bits that every record header contains.
    mark: u32,
}

impl SegmentKey {
    /// The key of a segment, with a random `salt`.
    ///
    /// In format 1 the salt is 0, so a client that knows the cluster and member ids can forge records. With a salt, the
    /// client would have to guess 56 bits, which is infeasible. The 32 bits of the checksum alone would not be enough,
    /// because a segment has space for millions of guesses.
    pub(super) fn new(sequence: u64, identity: Identity, salt: u64) -> Self {
        let crc = crc32c::crc32c(&sequence.to_le_bytes());
        let crc = crc32c::crc32c_append(crc, &identity.cluster_id.to_le_bytes());
        let crc = crc32c::crc32c_append(crc, &identity.member_id.to_le_bytes());
        Self { seed: crc ^ salt as u32, mark: (salt >> 40) as u32 }
    }
}

/// The fixed part of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RecordHeader {
    /// The encoding of a [`Kind`], possibly one that only a later release knows.
    pub(super) kind: u8,
    pub(super) payload_bytes: usize,
    /// Log sequence number: the records are counted from 1 since the log was created.
    pub(super) lsn: u64,
    /// The last record that was known to be durable when this one was written.
    pub(super) durable_lsn: u64,
    /// The log index that the record refers to, or 0.
    pub(super) index: u64,
}

impl RecordHeader {
    /// Decodes a header. `None` if no record of a segment with `key` can start like this.
    pub(super) fn parse(bytes: &[u8], key: SegmentKey) -> Option<Self> {
        let word = |at: usize| {
            let word: [u8; 8] = bytes[at..at + 8].try_into().expect("a word has eight bytes");
            u64::from_le_bytes(word)
        };
        let first = word(0);
        if first >> 40 != u64::from(key.mark) {
            return None;
        }
        let kind = (first >> 32) as u8;
        let payload_bytes = (first & u64::from(u32::MAX)) as usize;
        let lsn = word(8);
        let durable_lsn = word(16);
        let index = word(24);
        let is_sound = durable_lsn < lsn && lsn < NUMBER_MAX && index < NUMBER_MAX;
        is_sound.then_some(Self { kind, payload_bytes, lsn, durable_lsn, index })
    }

    /// Size of the whole record.
    pub(super) fn record_bytes(&self) -> usize {
        record_bytes(self.payload_bytes)
    }
}

/// Size of a record with this payload.
pub(super) fn record_bytes(payload_bytes: usize) -> usize {
    (RECORD_HEADER_BYTES + payload_bytes + CRC_BYTES).next_multiple_of(ALIGN)
}

/// The checksum of a record; `body` is everything before the checksum.
fn checksum(seed: u32, previous: u32, body: &[u8]) -> u32 {
    crc32c::crc32c_append(seed ^ previous, body)
}

/// Appends a record to `out` and returns its checksum. The payload is given in two parts. `previous` is the checksum of
/// the preceding record.
pub(super) fn encode(
    out: &mut Vec<u8>,
    header: &RecordHeader,
    parts: [&[u8]; 2],
    key: SegmentKey,
    previous: u32,
) -> u32 {
    let start = out.len();
    let total = header.record_bytes();
    assert_eq!(header.payload_bytes, parts[0].len() + parts[1].len());
    let length = u32::try_from(header.payload_bytes).expect("the size of a payload is limited");
    out.reserve(total);
    out.extend_from_slice(&length.to_le_bytes());
    out.extend_from_slice(&(key.mark << 8 | u32::from(header.kind)).to_le_bytes());
    out.extend_from_slice(&header.lsn.to_le_bytes());
    out.extend_from_slice(&header.durable_lsn.to_le_bytes());
    out.extend_from_slice(&header.index.to_le_bytes());
    out.extend_from_slice(parts[0]);
    out.extend_from_slice(parts[1]);
    out.resize(start + total - CRC_BYTES, 0);
    let crc = checksum(key.seed, previous, &out[start..]);
    out.extend_from_slice(&crc.to_le_bytes());
    crc
}

/// Verifies the record in `bytes`, given the checksum `previous` of the preceding record. Returns the record's checksum
/// if the record is valid.
pub(super) fn verify(bytes: &[u8], key: SegmentKey, previous: u32) -> Option<u32> {
    let (body, crc) = bytes.split_at(bytes.len() - CRC_BYTES);
    let crc = u32::from_le_bytes(crc.try_into().expect("a checksum has four bytes"));
    (checksum(key.seed, previous, body) == crc).then_some(crc)
}
