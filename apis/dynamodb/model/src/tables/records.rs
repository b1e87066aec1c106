//! The records in which tables are stored.
//!
//! A record begins with a byte for its kind. The tombstone of a removed object begins with the kind plus [`GONE`],
//! followed only by the id of the object. These records are stored on disk, so their kind numbers and layouts must not
//! change.

use super::key::Key;
use super::stream::Event;
use crate::codec::{Reader, number_len, put_bytes, put_number};

/// A table with its indexes.
pub(crate) const TABLE: u8 = 1;
/// An item.
pub(crate) const ITEM: u8 = 2;
/// A transaction that may be sent again.
pub(crate) const TOKEN: u8 = 3;
/// An update that may be sent again, with its result.
pub(crate) const UPDATE: u8 = 4;
/// An access key.
pub(crate) const ACCESS_KEY: u8 = 5;
/// A change in a stream.
pub(crate) const CHANGE: u8 = 6;
/// Added to the kind in a tombstone. The highest bit is reserved for the storage, which uses it to split long records.
pub(crate) const GONE: u8 = 0x40;

/// The record of an item.
pub(crate) fn item(table: u64, key: &[u8], attributes: &[u8]) -> Vec<u8> {
    // Allocate a quarter more than needed, so that records and items land on different allocator pages. Another thread
    // soon frees the record, but the in-memory item, which has the same size, lives on. If both shared a page, the item
    // would keep that page from being released.
    let len = item_len(table, key.len(), attributes.len());
    let mut record = Vec::with_capacity(len + len / 4);
    record.push(ITEM);
    put_number(&mut record, table);
    put_bytes(&mut record, key);
    record.extend_from_slice(attributes);
    record
}

/// The length of the record of an item.
pub(crate) fn item_len(table: u64, key_len: usize, attributes_len: usize) -> usize {
    1 + number_len(table) + number_len(key_len as u64) + key_len + attributes_len
}

/// The tombstone of an item.
pub(crate) fn item_gone(table: u64, key: &[u8]) -> Vec<u8> {
    let mut record = vec![ITEM | GONE];
    put_number(&mut record, table);
    put_bytes(&mut record, key);
    record
}

/// Reads the table, the key and the attributes in an item's record or tombstone, after its kind.
pub(crate) fn read_item<'a>(reader: &mut Reader<'a>) -> Option<(u64, Key, &'a [u8])> {
    let table = reader.number()?;
    let key = Key::from_bytes(reader.bytes()?)?;
    Some((table, key, reader.rest()))
}

/// The tombstone of an object that is identified by `id`.
pub(crate) fn gone(kind: u8, id: &[u8]) -> Vec<u8> {
    let mut record = vec![kind | GONE];
    record.extend_from_slice(id);
    record
}

/// The record of a change in a stream. The old and new images of the item exclude its key attributes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ChangeRecord<'a> {
    pub(crate) table: u64,
    pub(crate) event: Event,
    /// Whether the item was removed because its TTL expired.
    pub(crate) is_expiry: bool,
    /// Unix time.
    pub(crate) seconds: u32,
    pub(crate) key: &'a [u8],
    /// The item before the change, if there was one and the stream shows it.
    pub(crate) old: Option<&'a [u8]>,
    /// The item after the change.
    pub(crate) new: Option<&'a [u8]>,
}

// These flags share a byte with the event, which takes the lowest bits.
const IS_EXPIRY: u8 = 4;
const HAS_OLD: u8 = 8;
const HAS_NEW: u8 = 16;

impl<'a> ChangeRecord<'a> {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let images = self.old.map_or(0, <[u8]>::len) + self.new.map_or(0, <[u8]>::len);
        let mut record = Vec::with_capacity(images + self.key.len() + 32);
        record.push(CHANGE);
        put_number(&mut record, self.table);
        let flag = |flag, is_set: bool| if is_set { flag } else { 0 };
        record.push(
            self.event as u8
                | flag(IS_EXPIRY, self.is_expiry)
                | flag(HAS_OLD, self.old.is_some())
                | flag(HAS_NEW, self.new.is_some()),
        );
        put_number(&mut record, self.seconds.into());
        put_bytes(&mut record, self.key);
        self.old.into_iter().chain(self.new).for_each(|image| put_bytes(&mut record, image));
        record
    }

    /// Reads the record after its kind.
    pub(crate) fn read(reader: &mut Reader<'a>) -> Option<ChangeRecord<'a>> {
        let table = reader.number()?;
        let facts = reader.byte()?;
        let event = match facts & 3 {
            0 => Event::Insert,
            1 => Event::Modify,
            2 => Event::Remove,
            _ => return None,
        };
        let seconds = u32::try_from(reader.number()?).ok()?;
        let key = reader.bytes()?;
        Key::from_bytes(key)?;
        let mut image = |flag| match facts & flag {
            0 => Some(None),
            _ => reader.bytes().map(Some),
        };
        let old = image(HAS_OLD)?;
        let new = image(HAS_NEW)?;
        let is_expiry = facts & IS_EXPIRY != 0;
        Some(ChangeRecord { table, event, is_expiry, seconds, key, old, new })
    }
}
