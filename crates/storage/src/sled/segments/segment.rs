//! A segment: one file of pairs, organised in blocks. Each block is read as a whole.
//!
//! ```text
//! block:  length of the pairs (4 bytes LE)  CRC-32C of the pairs (4 bytes LE)  pairs
//! pair:   id (16 bytes BE)  length of the value (4 bytes LE)  value
//! ```

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::ops::ControlFlow;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;

use roaring::RoaringTreemap;

use super::id::Id;
use crate::sled::error::read_with_retries;

/// A block is written once it has this many bytes.
const BLOCK_BYTES: usize = 64 * 1024;
const HEAD_BYTES: usize = 8;
const ID_BYTES: usize = 16;

/// The maximum space that a removed pair takes in the catalog. The catalog stores the pair's id, but needs less than
/// the id's size, because the ids are sorted and compress well.
pub(crate) const TOMBSTONE_BYTES: u64 = 4;

/// The name of the file of segment `number`.
pub(super) fn file_name(number: u64) -> String {
    format!("{number:016x}")
}

/// The removed pairs of a segment.
#[derive(Debug, Default, Clone, PartialEq)]
pub(super) struct Tombstones {
    /// The removed ids whose last eight bytes are zero. Nearly all ids have this form. Only their first eight bytes are
    /// stored.
    pub(super) plain: RoaringTreemap,
    pub(super) others: BTreeSet<Id>,
}

impl Tombstones {
    fn insert(&mut self, id: Id) {
        match split(id) {
            (plain, 0) => self.plain.insert(plain),
            _ => self.others.insert(id),
        };
    }

    fn has(&self, id: Id) -> bool {
        match split(id) {
            (plain, 0) => self.plain.contains(plain),
            _ => self.others.contains(&id),
        }
    }

    fn len(&self) -> u64 {
        self.plain.len() + self.others.len() as u64
    }
}

fn split(id: Id) -> (u64, u64) {
    ((id.0 >> 64) as u64, id.0 as u64)
}

/// A block that is being built.
#[derive(Default)]
pub(super) struct BlockBuilder {
    bytes: Vec<u8>,
    first: Option<Id>,
    last: Option<Id>,
    pairs: u64,
}

impl BlockBuilder {
    pub(super) fn is_empty(&self) -> bool {
        self.pairs == 0
    }

    /// Whether the block is large enough to be written.
    pub(super) fn is_full(&self) -> bool {
        self.bytes.len() >= BLOCK_BYTES
    }

    /// Appends a pair. Its id must be higher than the ids of all earlier pairs.
    pub(super) fn add(&mut self, id: Id, value: &[u8]) -> io::Result<()> {
        if self.first.is_none() {
            self.first = Some(id);
            self.bytes.resize(HEAD_BYTES, 0);
        }
        let len = u32::try_from(value.len()).map_err(io::Error::other)?;
        self.bytes.extend_from_slice(&id.0.to_be_bytes());
        self.bytes.extend_from_slice(&len.to_le_bytes());
        self.bytes.extend_from_slice(value);
        self.last = Some(id);
        self.pairs += 1;
        Ok(())
    }
}

/// A segment file and its index in memory.
pub(super) struct Segment {
    pub(super) number: u64,
    file: Arc<File>,
    /// First id and file offset of each block.
    blocks: Vec<(Id, u64)>,
    last: Id,
    bytes: u64,
    /// Number of pairs ever written, including removed ones.
    pairs: u64,
    tombstones: Arc<Tombstones>,
    /// Whether the file is synced.
    pub(super) is_durable: bool,
    /// Whether the catalog entry is current.
    pub(super) is_cataloged: bool,
    /// Whether the file has its final name. The file is renamed just before the segment is added to the catalog.
    pub(super) is_named: bool,
    /// Whether a merge has found damage in this segment or in the neighbour that it was being merged with. Such a
    /// segment is not merged again.
    pub(super) is_damaged: bool,
}

/// The part of a segment's description that is stored in the catalog.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct CatalogEntry {
    pub(super) bytes: u64,
    pub(super) pairs: u64,
    pub(super) last: Id,
    pub(super) tombstones: Arc<Tombstones>,
}

impl Segment {
    /// Creates a segment with an empty file. At least one block must be written before the segment is made visible to
    /// readers.
    pub(super) fn new(path: &Path, number: u64) -> io::Result<Segment> {
        let file = File::options().read(true).write(true).create_new(true).open(path)?;
        Ok(Segment {
            number,
            file: Arc::new(file),
            blocks: Vec::new(),
            last: Id(0),
            bytes: 0,
            pairs: 0,
            tombstones: Arc::default(),
            is_durable: false,
            is_cataloged: false,
            is_named: false,
            is_damaged: false,
        })
    }

    /// Opens a segment, and truncates its file to the length that its catalog entry records.
    pub(super) fn open(path: &Path, number: u64, entry: CatalogEntry) -> io::Result<Segment> {
        let damaged = |what| {
            let text = format!("{} {what}", path.display());
            io::Error::new(io::ErrorKind::InvalidData, text)
        };
        let file = match File::options().read(true).write(true).open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(damaged("is missing"));
            }
            file => file?,
        };
        if file.metadata()?.len() < entry.bytes {
            return Err(damaged("is shorter than recorded"));
        }
        file.set_len(entry.bytes)?;
        let mut blocks = Vec::new();
        let mut at = 0;
        while at < entry.bytes {
            let mut head = [0; HEAD_BYTES + ID_BYTES];
            read_with_retries(&file, &mut head, at).map_err(|_| damaged("is damaged"))?;
            let [a, b, c, d, _, _, _, _, first @ ..] = head;
            blocks.push((Id(u128::from_be_bytes(first)), at));
            at += HEAD_BYTES as u64 + u64::from(u32::from_le_bytes([a, b, c, d]));
        }
        if at != entry.bytes || blocks.is_empty() || !blocks.is_sorted() {
            return Err(damaged("is damaged"));
        }
        let CatalogEntry { bytes, pairs, last, tombstones } = entry;
        Ok(Segment {
            number,
            file: Arc::new(file),
            blocks,
            last,
            bytes,
            pairs,
            tombstones,
            is_durable: true,
            is_cataloged: true,
            is_named: true,
            is_damaged: false,
        })
    }

    /// The segment's catalog entry.
    pub(super) fn catalog_entry(&self) -> CatalogEntry {
        let Segment { bytes, pairs, last, .. } = *self;
        CatalogEntry { bytes, pairs, last, tombstones: Arc::clone(&self.tombstones) }
    }

    /// The lowest id that was ever written to the segment.
    pub(super) fn first(&self) -> Id {
        self.blocks.first().map_or(self.last, |(first, _)| *first)
    }

    /// The highest id that was ever written to the segment.
    pub(super) fn last(&self) -> Id {
        self.last
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Approximate size of the pairs that are not removed.
    pub(super) fn live_bytes(&self) -> u64 {
        let live = self.pairs.saturating_sub(self.tombstones.len());
        (u128::from(self.bytes) * u128::from(live) / u128::from(self.pairs.max(1))) as u64
    }

    /// An upper bound of the disk space of its catalog entry.
    pub(super) fn catalog_bytes(&self) -> u64 {
        let Tombstones { plain, others } = &*self.tombstones;
        128 + plain.serialized_size() as u64 + others.len() as u64 * TOMBSTONE_BYTES
    }

    /// Writes `builder` as the next block and clears it. Returns the number of written bytes.
    pub(super) fn append(&mut self, builder: &mut BlockBuilder) -> io::Result<usize> {
        let (Some(first), Some(last)) = (builder.first, builder.last) else { return Ok(0) };
        let (head, pairs) = builder.bytes.split_at_mut(HEAD_BYTES);
        let len = u32::try_from(pairs.len()).map_err(io::Error::other)?;
        head[..4].copy_from_slice(&len.to_le_bytes());
        head[4..].copy_from_slice(&crc32c::crc32c(pairs).to_le_bytes());
        self.file.write_all_at(&builder.bytes, self.bytes)?;
        self.blocks.push((first, self.bytes));
        let written = builder.bytes.len();
        self.bytes += written as u64;
        self.pairs += builder.pairs;
        self.last = last;
        self.is_durable = false;
        self.is_cataloged = false;
        builder.bytes.clear();
        builder.first = None;
        builder.last = None;
        builder.pairs = 0;
        Ok(written)
    }

    /// Marks the pair `id` as removed. It must lie between the segment's first and last id.
    pub(super) fn remove(&mut self, id: Id) {
        Arc::make_mut(&mut self.tombstones).insert(id);
        self.is_cataloged = false;
    }

    /// The file, so that it can be synced without holding a lock.
    pub(super) fn file(&self) -> Arc<File> {
        Arc::clone(&self.file)
    }

    /// The block that would contain `id`, and the first id of the next block in this segment.
    pub(super) fn block_from(&self, id: Id) -> (Block, Option<Id>) {
        let next = self.blocks.partition_point(|(first, _)| *first <= id).max(1);
        let after = self.blocks.get(next).copied();
        let (at, end) = (self.blocks[next - 1].1, after.map_or(self.bytes, |(_, at)| at));
        let block = Block {
            file: Arc::clone(&self.file),
            at,
            len: (end - at) as usize,
            tombstones: Arc::clone(&self.tombstones),
        };
        (block, after.map(|(first, _)| first))
    }

    /// All blocks, in order.
    pub(super) fn blocks(&self) -> Vec<Block> {
        self.blocks.iter().map(|(first, _)| self.block_from(*first).0).collect()
    }
}

/// The position of a block, which can be read without a lock.
pub(super) struct Block {
    file: Arc<File>,
    at: u64,
    len: usize,
    tombstones: Arc<Tombstones>,
}

impl Block {
    /// An upper bound of the bytes that the live pairs would take in another segment.
    pub(super) fn live_bytes(&self, buffer: &mut Vec<u8>) -> io::Result<u64> {
        let mut bytes = 0;
        let _visited: ControlFlow<()> = self.visit(buffer, &mut |_, value| {
            bytes += ID_BYTES + 4 + value.len();
            ControlFlow::Continue(())
        })?;
        Ok(if bytes == 0 { 0 } else { (HEAD_BYTES + bytes) as u64 })
    }

    /// Calls `visit` for each live pair, and stops when `visit` returns `Break`. `buffer` is a reusable buffer.
    pub(super) fn visit<B>(
        &self,
        buffer: &mut Vec<u8>,
        visit: &mut dyn FnMut(Id, &[u8]) -> ControlFlow<B>,
    ) -> io::Result<ControlFlow<B>> {
        let damaged = || io::Error::new(io::ErrorKind::InvalidData, "a block in rows/ is damaged");
        buffer.resize(self.len, 0);
        read_with_retries(&self.file, buffer, self.at)?;
        let (head, mut pairs) = buffer.split_at_checked(HEAD_BYTES).ok_or_else(damaged)?;
        if head[4..] != crc32c::crc32c(pairs).to_le_bytes() {
            return Err(damaged());
        }
        while !pairs.is_empty() {
            let (id, rest) = pairs.split_first_chunk::<ID_BYTES>().ok_or_else(damaged)?;
            let (len, rest) = rest.split_first_chunk::<4>().ok_or_else(damaged)?;
            let len = u32::from_le_bytes(*len) as usize;
            let (value, rest) = rest.split_at_checked(len).ok_or_else(damaged)?;
            let id = Id(u128::from_be_bytes(*id));
            if !self.tombstones.has(id)
                && let ControlFlow::Break(why) = visit(id, value)
            {
                return Ok(ControlFlow::Break(why));
            }
            pairs = rest;
        }
        Ok(ControlFlow::Continue(()))
    }
}
