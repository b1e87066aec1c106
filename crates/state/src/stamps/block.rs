//! The encoding of a block, which holds the stamps (time and author) of [`BLOCK_REVISIONS`] consecutive revisions. A
//! block is a sequence of rows in revision order.
//!
//! ```text
//! row     <revision modulo 128: 1 byte> <time> <records> <author>
//! time    milliseconds since the previous row, or since 1970 in the first row; zigzag varint
//! records the number of records of the revision that are still stored; varint, at least 1
//! author  varint. 0: not authenticated; 1: the expiry of a lease; 2 + n: the n-th user of the block.
//!         In the first row of each user, the varint is followed by <length: varint> <name>
//! ```
//! A row usually takes four or five bytes.

use std::ops::Range;

use bytes::Bytes;
use quorate_data_model::varint::{put_number, take_number};

/// The number of revisions that share a block.
pub(super) const BLOCK_REVISIONS: i64 = 128;

const ANONYMOUS: u64 = 0;
const LEASE_EXPIRY: u64 = 1;
const FIRST_USER: u64 = 2;

/// Who caused a revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Author<'a> {
    Anonymous,
    LeaseExpiry,
    User(&'a str),
}

/// The stamp of one revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Row<'a> {
    /// The position of the revision in its block.
    pub(super) offset: u8,
    pub(super) unix_ms: u64,
    pub(super) records: u64,
    pub(super) author: Author<'a>,
}

/// An encoded block.
#[derive(Debug)]
pub(super) struct Block {
    pub(super) bytes: Bytes,
    /// The earliest time in the block, so that a search by time can skip the block.
    pub(super) earliest_ms: u64,
}

impl Block {
    /// Parses a stored block. Returns `None` if `bytes` is malformed or empty.
    pub(super) fn parse(bytes: &[u8]) -> Option<Block> {
        let earliest_ms = decode(bytes)?.iter().map(|row| row.unix_ms).min()?;
        Some(Block { bytes: Bytes::copy_from_slice(bytes), earliest_ms })
    }

    pub(super) fn rows(&self) -> Vec<Row<'_>> {
        decode(&self.bytes).expect("the block was written or parsed")
    }
}

/// Encodes a block.
#[derive(Debug, Default)]
pub(super) struct BlockWriter {
    bytes: Vec<u8>,
    last_ms: u64,
    earliest_ms: Option<u64>,
    /// Where the names of the users are in `bytes`.
    users: Vec<Range<usize>>,
}

impl BlockWriter {
    pub(super) fn with_rows<'a>(rows: impl IntoIterator<Item = Row<'a>>) -> BlockWriter {
        let mut writer = BlockWriter::default();
        rows.into_iter().for_each(|row| writer.push(row));
        writer
    }

    /// Appends a row. Its offset must be higher than the offsets of all earlier rows.
    pub(super) fn push(&mut self, row: Row<'_>) {
        let elapsed_ms = row.unix_ms.wrapping_sub(self.last_ms).cast_signed();
        self.last_ms = row.unix_ms;
        self.earliest_ms = Some(self.earliest_ms.unwrap_or(u64::MAX).min(row.unix_ms));
        self.bytes.push(row.offset);
        put_number(&mut self.bytes, (elapsed_ms << 1 ^ elapsed_ms >> 63).cast_unsigned());
        put_number(&mut self.bytes, row.records);
        match row.author {
            Author::Anonymous => put_number(&mut self.bytes, ANONYMOUS),
            Author::LeaseExpiry => put_number(&mut self.bytes, LEASE_EXPIRY),
            Author::User(name) => self.push_user(name.as_bytes()),
        }
    }

    fn push_user(&mut self, name: &[u8]) {
        let known = self.users.iter().position(|user| self.bytes[user.clone()] == *name);
        put_number(&mut self.bytes, FIRST_USER + known.unwrap_or(self.users.len()) as u64);
        if known.is_none() {
            put_number(&mut self.bytes, name.len() as u64);
            self.users.push(self.bytes.len()..self.bytes.len() + name.len());
            self.bytes.extend_from_slice(name);
        }
    }

    /// The block so far; `None` without rows.
    pub(super) fn block(&self) -> Option<Block> {
        Some(Block { earliest_ms: self.earliest_ms?, bytes: Bytes::copy_from_slice(&self.bytes) })
    }
}

/// The rows of a block; `None` if it is malformed.
fn decode(mut block: &[u8]) -> Option<Vec<Row<'_>>> {
    let mut rows: Vec<Row<'_>> = Vec::new();
    let mut users = Vec::new();
    while let Some((&offset, rest)) = block.split_first() {
        block = rest;
        let zigzag = take_number(&mut block)?;
        let elapsed_ms = zigzag >> 1 ^ (zigzag & 1).wrapping_neg();
        let unix_ms = rows.last().map_or(0, |last| last.unix_ms).wrapping_add(elapsed_ms);
        let records = take_number(&mut block)?;
        let author = match take_number(&mut block)? {
            ANONYMOUS => Author::Anonymous,
            LEASE_EXPIRY => Author::LeaseExpiry,
            code => {
                let number = usize::try_from(code - FIRST_USER).ok()?;
                if number == users.len() {
                    let length = usize::try_from(take_number(&mut block)?).ok()?;
                    users.push(str::from_utf8(block.split_off(..length)?).ok()?);
                }
                Author::User(users.get(number)?)
            }
        };
        let is_next = rows.last().is_none_or(|last| last.offset < offset);
        if !is_next || i64::from(offset) >= BLOCK_REVISIONS {
            return None;
        }
        rows.push(Row { offset, unix_ms, records, author });
    }
    Some(rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows() -> [Row<'static>; 5] {
        let row = |offset, unix_ms, records, author| Row { offset, unix_ms, records, author };
        [
            row(0, 1_795_000_000_123, 1, Author::User("ana")),
            row(1, 1_795_000_000_125, 300, Author::Anonymous),
            row(5, 1_795_000_000_120, 1, Author::User("bo")),
            row(6, 1_795_000_000_120, 2, Author::LeaseExpiry),
            row(127, 1_795_000_001_120, 1, Author::User("ana")),
        ]
    }

    /// Existing data directories and backups contain these bytes, so the format must not change.
    #[test]
    fn format_is_unchanged() {
        let block = BlockWriter::with_rows(rows()).block().unwrap().bytes;
        assert_eq!(
            block[..],
 *b"\x00\xf6\xf9\xb2\xe5\xbdh\x01\x02\x03ana\x01\x04\xac\x02\x00\x05\x09\x01\x03\x02bo\x06\x00\x02\x01\x7f\xd0\x0f\x01\x02"
        );
        assert_eq!(decode(&block).unwrap(), rows());
    }

    #[test]
    fn malformed_blocks_are_refused() {
        let block = BlockWriter::with_rows(rows()).block().unwrap().bytes;
        assert_eq!(decode(&block[..block.len() - 1]), None);
        assert_eq!(decode(&[&block[..], &block[..]].concat()), None, "out of order");
        assert_eq!(decode(&[128, 0, 1, 0]), None, "a revision of another block");
        assert_eq!(decode(&[0, 0, 1, 3]), None, "an unknown user");
    }
}
