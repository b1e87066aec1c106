//! The names and the bytes of value files, of their tables, and of the catalog. All numbers are big-endian.
//!
//! ```text
//! value file     frames: <CRC-32C of the id and the rest of the frame: 4> <0 plain, 1 zstd: 1> <payload>
//! table          for each frame: <id: 12> <length of the frame: 4>
//! catalog entry  <number of frames: 4> <CRC-32C of their table: 4> <one bit per frame, set if it is dead>
//! ```
//! An *id* is a key without its prefix. It is part of the checksum, so a read at a wrong offset is detected, too.

use std::cell::RefCell;
use std::hash::{BuildHasher as _, RandomState};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::{fmt, io};

use bytes::Bytes;
use zstd::bulk::{Compressor, Decompressor};

use crate::VALUE_PREFIX;
use crate::sled::manifest::invalid_data;

/// The range of the keys whose values are stored in value files.
pub(crate) const FIRST: &[u8] = &[VALUE_PREFIX];
pub(crate) const END: &[u8] = &[VALUE_PREFIX + 1];

/// The key prefix of the catalog.
pub(super) const CATALOG: &[u8] = b"!files";

const ID_BYTES: usize = 12;
const FRAME_HEAD_BYTES: usize = 5;
pub(super) const TABLE_ROW_BYTES: usize = ID_BYTES + 4;

/// The disk space that a value takes besides its own bytes, at most.
pub(crate) const VALUE_OVERHEAD_BYTES: usize = FRAME_HEAD_BYTES + TABLE_ROW_BYTES + 1;

const PLAIN: u8 = 0;
const COMPRESSED: u8 = 1;
const COMPRESSION_LEVEL: i32 = 1;

/// A value is stored compressed only if that saves at least 1/`SAVED_PART` of its size.
const SAVED_PART: usize = 8;

/// Whether `key` belongs to the value files.
pub(crate) fn is_value_key(key: &[u8]) -> bool {
    key.first() == Some(&VALUE_PREFIX)
}

/// A key without its prefix. Ids sort like their keys, and compare faster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Id([u32; 3]);

impl Id {
    pub(super) fn of(key: &[u8]) -> Option<Id> {
        key.strip_prefix(FIRST)?.try_into().ok().map(Id::from_bytes)
    }

    /// A lower bound for the ids of all keys at or after `key`, so that a scan can start there.
    pub(super) fn floor(key: &[u8]) -> Id {
        let rest = key.strip_prefix(FIRST).unwrap_or_default();
        Id::from_bytes(std::array::from_fn(|at| rest.get(at).copied().unwrap_or(0)))
    }

    fn from_bytes(bytes: [u8; ID_BYTES]) -> Id {
        let (words, _) = bytes.as_chunks::<4>();
        Id(std::array::from_fn(|at| u32::from_be_bytes(words[at])))
    }

    pub(super) fn key(self) -> [u8; 1 + ID_BYTES] {
        let mut key = [VALUE_PREFIX; 1 + ID_BYTES];
        key[1..].copy_from_slice(self.0.map(u32::to_be_bytes).as_flattened());
        key
    }

    fn checksum(self, rest_of_frame: &[u8]) -> [u8; 4] {
        crc32c::crc32c_append(crc32c::crc32c(&self.key()[1..]), rest_of_frame).to_be_bytes()
    }
}

/// The name of a value file: a random number, written as 16 hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Name(u64);

impl Name {
    pub(super) fn random() -> Name {
        // Use `RandomState` as the random source: it is seeded by the operating system, and each instance has different
        // keys.
        Name(RandomState::new().hash_one(()))
    }

    pub(super) fn values_path(self, dir: &Path) -> PathBuf {
        dir.join(self.to_string())
    }

    pub(super) fn table_path(self, dir: &Path) -> PathBuf {
        dir.join(self.table())
    }

    pub(super) fn table(self) -> String {
        format!("{self}_table")
    }

    pub(super) fn suspect_path(self, dir: &Path) -> PathBuf {
        dir.join(format!("{self}_suspect"))
    }

    /// The name of the value file to which the file `file_name` belongs.
    pub(super) fn of_file(file_name: &str) -> Option<Name> {
        u64::from_str_radix(file_name.get(..16)?, 16).ok().map(Name)
    }

    pub(super) fn catalog_key(self) -> Vec<u8> {
        [CATALOG, &self.0.to_be_bytes()].concat()
    }

    pub(super) fn of_catalog_key(key: &[u8]) -> Option<Name> {
        key.strip_prefix(CATALOG)?.try_into().ok().map(u64::from_be_bytes).map(Name)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:016x}", self.0)
    }
}

/// Turns values into frames.
pub(super) struct Encoder {
    compressor: Compressor<'static>,
    compressed: Vec<u8>,
}

impl Encoder {
    pub(super) fn new() -> io::Result<Encoder> {
        Ok(Encoder { compressor: Compressor::new(COMPRESSION_LEVEL)?, compressed: Vec::new() })
    }

    /// Appends the frame of `value` to `out`.
    pub(super) fn encode(&mut self, id: Id, value: &[u8], out: &mut Vec<u8>) {
        let (kind, payload) =
            self.compress(value).map_or((PLAIN, value), |short| (COMPRESSED, short));
        let start = out.len();
        out.extend_from_slice(&[0, 0, 0, 0, kind]);
        out.extend_from_slice(payload);
        let checksum = id.checksum(&out[start + 4..]);
        out[start..start + 4].copy_from_slice(&checksum);
    }

    /// Compresses `value`; `None` if that saves too little.
    fn compress(&mut self, value: &[u8]) -> Option<&[u8]> {
        if looks_random(value) {
            return None;
        }
        self.compressed.resize(value.len() - value.len() / SAVED_PART, 0);
        // Compressing fails if the result does not fit into the buffer.
        let len = self.compressor.compress_to_buffer(value, &mut self.compressed[..]).ok()?;
        Some(&self.compressed[..len])
    }
}

/// Whether `value` seems to be encrypted or compressed already, judging by a sample of its bytes. An attempt to compress
/// such a value would take a third of the writer's time.
fn looks_random(value: &[u8]) -> bool {
    const SAMPLES: usize = 256;
    /// That many random bytes have 162 distinct values, with a standard deviation of 5. Text has fewer than 100.
    const RANDOM_DISTINCT: RangeInclusive<usize> = 150..=180;
    let mut is_seen = [false; 256];
    for at in (0..SAMPLES).map(|sample| sample * value.len() / SAMPLES) {
        let Some(&byte) = value.get(at) else { return false };
        is_seen[usize::from(byte)] = true;
    }
    RANDOM_DISTINCT.contains(&is_seen.iter().filter(|is_seen| **is_seen).count())
}

/// Whether `frame` is an undamaged frame of `id`.
pub(super) fn is_intact(id: Id, frame: &[u8]) -> bool {
    frame.len() >= FRAME_HEAD_BYTES && frame[..4] == id.checksum(&frame[4..])
}

/// The value in an intact frame.
pub(super) fn decode(frame: Vec<u8>) -> io::Result<Bytes> {
    thread_local! {
        static DECOMPRESSOR: RefCell<Decompressor<'static>> = RefCell::default();
    }
    let payload = &frame[FRAME_HEAD_BYTES..];
    if frame[4] == PLAIN {
        return Ok(Bytes::from(frame).slice(FRAME_HEAD_BYTES..));
    }
    let len = zstd::zstd_safe::get_frame_content_size(payload).ok().flatten();
    let len = len.filter(|_| frame[4] == COMPRESSED).and_then(|len| usize::try_from(len).ok());
    let len = len.ok_or_else(|| invalid_data("a value has an unknown encoding".to_owned()))?;
    DECOMPRESSOR.with_borrow_mut(|it| it.decompress(payload, len)).map(Bytes::from)
}

/// The position of a frame in its file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Extent {
    /// The number of frames before it.
    pub(super) ordinal: u32,
    pub(super) offset: u32,
    pub(super) len: u32,
}

impl Extent {
    pub(super) fn end(self) -> u64 {
        u64::from(self.offset) + u64::from(self.len)
    }
}

/// Appends the row of a frame of `len` bytes to a table.
pub(super) fn put_row(table: &mut Vec<u8>, id: Id, len: u32) {
    table.extend_from_slice(&id.key()[1..]);
    table.extend_from_slice(&len.to_be_bytes());
}

/// The frames that `table` lists.
pub(super) fn rows(table: &[u8]) -> impl Iterator<Item = (Id, Extent)> + '_ {
    let mut next = 0_u32;
    (0..).zip(table.as_chunks::<TABLE_ROW_BYTES>().0).map(move |(ordinal, row)| {
        let [id @ .., a, b, c, d] = *row;
        let extent = Extent { ordinal, offset: next, len: u32::from_be_bytes([a, b, c, d]) };
        next = next.saturating_add(extent.len);
        (Id::from_bytes(id), extent)
    })
}

/// What the catalog records about a file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct CatalogEntry {
    pub(super) frames: u32,
    pub(super) table_checksum: u32,
    /// A bitmap of the dead frames, without trailing zero bytes.
    dead: Vec<u8>,
}

impl CatalogEntry {
    pub(super) fn is_dead(&self, ordinal: u32) -> bool {
        self.dead.get(ordinal as usize / 8).is_some_and(|bits| bits & (1 << (ordinal % 8)) != 0)
    }

    pub(super) fn mark_dead(&mut self, ordinal: u32) {
        let at = ordinal as usize / 8;
        self.dead.resize(self.dead.len().max(at + 1), 0);
        self.dead[at] |= 1 << (ordinal % 8);
    }

    pub(super) fn table_bytes(&self) -> usize {
        self.frames as usize * TABLE_ROW_BYTES
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        [&self.frames.to_be_bytes()[..], &self.table_checksum.to_be_bytes(), &self.dead].concat()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<CatalogEntry> {
        let (frames, rest) = bytes.split_first_chunk()?;
        let (checksum, dead) = rest.split_first_chunk()?;
        let (frames, table_checksum) = (u32::from_be_bytes(*frames), u32::from_be_bytes(*checksum));
        Some(CatalogEntry { frames, table_checksum, dead: dead.to_vec() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: Id = Id([0, 258, 7]);

    fn frame(value: &[u8]) -> Vec<u8> {
        let mut frame = Vec::new();
        Encoder::new().unwrap().encode(ID, value, &mut frame);
        frame
    }

    #[test]
    fn values_are_compressed_only_if_that_pays() {
        let mut random = vec![0; 6000];
        fastrand::Rng::with_seed(1).fill(&mut random);
        for (value, bytes) in [(vec![], 5..6), (random, 6005..6006), (vec![7; 6000], 6..50)] {
            let frame = frame(&value);
            assert!(is_intact(ID, &frame) && bytes.contains(&frame.len()), "{}", frame.len());
            assert_eq!(decode(frame).unwrap(), value);
        }
    }

    #[test]
    fn only_random_values_skip_compression() {
        let mut rng = fastrand::Rng::with_seed(1);
        let mut skipped = 0;
        for len in (1..=100).map(|number| number * 513) {
            let mut value = vec![0; len];
            rng.fill(&mut value);
            skipped += usize::from(looks_random(&value));
            value[len / 2..].fill(b' ');
            assert_eq!(frame(&value)[4], COMPRESSED, "half of {len} bytes are random");
            value.fill_with(|| rng.alphanumeric() as u8);
            assert!(!looks_random(&value), "{len} bytes of text");
        }
        assert!(skipped >= 95, "{skipped} of 100");
        assert!(!looks_random(b""));
    }

    #[test]
    fn any_flipped_bit_and_another_id_are_detected() {
        let frame = frame(b"a value");
        assert!(!is_intact(Id([0, 258, 8]), &frame));
        for bit in 0..frame.len() * 8 {
            let mut flipped = frame.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(!is_intact(ID, &flipped), "bit {bit}");
        }
    }

    /// These bytes are in existing data directories.
    #[test]
    fn format_is_unchanged() {
        let id = b"\0\0\0\0\0\0\x01\x02\0\0\0\x07";
        let checksum = crc32c::crc32c(&[&id[..], b"\0ab"].concat()).to_be_bytes();
        assert_eq!(frame(b"ab"), [&checksum[..], b"\0ab"].concat());
        let mut table = Vec::new();
        put_row(&mut table, ID, 7);
        assert_eq!(table, [&id[..], b"\0\0\0\x07"].concat());
        let mut entry = CatalogEntry { frames: 10, table_checksum: 3, ..CatalogEntry::default() };
        entry.mark_dead(9);
        assert_eq!(entry.encode(), b"\0\0\0\x0a\0\0\0\x03\0\x02");
        assert_eq!(CatalogEntry::decode(&entry.encode()), Some(entry));
        assert_eq!(Name(258).catalog_key(), b"!files\0\0\0\0\0\0\x01\x02");
        assert_eq!(Name(258).table(), "0000000000000102_table");
    }
}
