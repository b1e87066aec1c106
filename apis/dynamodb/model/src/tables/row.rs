//! Items in memory: one allocation each, with the key before the other attributes.

use std::borrow::Borrow;
use std::cmp::Ordering;

use quorate_data_model::{Slot, Stored};

use super::key::{AsKeyRef, KeyRef, KeySchema, hash, split};
use super::records;
use crate::value::ValueRef;
use crate::value::item::Item;

/// The length of the record's slot, which is stored before the key.
const SLOT_LEN: usize = 8;
/// The approximate memory overhead of a row. It covers the allocator's overhead and the row's part of a B-tree node,
/// which is two thirds full on average.
pub(crate) const OVERHEAD: usize = 48;

/// An item.
#[derive(Debug)]
pub(crate) struct Row {
    /// Slot of the record, key, and the other attributes as the payload of a map.
    bytes: Box<[u8]>,
    hash: u32,
    key_len: u16,
}

impl AsKeyRef for Row {
    fn key_ref(&self) -> KeyRef<'_> {
        KeyRef { hash: self.hash.into(), bytes: self.key() }
    }
}

impl PartialEq for Row {
    fn eq(&self, other: &Row) -> bool {
        self.key_ref() == other.key_ref()
    }
}

impl Eq for Row {}

impl PartialOrd for Row {
    fn partial_cmp(&self, other: &Row) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Row {
    fn cmp(&self, other: &Row) -> Ordering {
        self.key_ref().cmp(&other.key_ref())
    }
}

impl<'a> Borrow<dyn AsKeyRef + 'a> for Row {
    fn borrow(&self) -> &(dyn AsKeyRef + 'a) {
        self
    }
}

impl Row {
    /// An item whose record is in `slot`.
    pub(crate) fn new(slot: u64, key: &[u8], attributes: &[u8]) -> Row {
        let (partition, _) = split(key).expect("keys are made by `Key`");
        Row {
            hash: hash(partition),
            key_len: u16::try_from(key.len()).expect("a key is shorter than 64 KiB"),
            bytes: [&slot.to_be_bytes(), key, attributes].concat().into(),
        }
    }

    pub(crate) fn key(&self) -> &[u8] {
        &self.bytes[SLOT_LEN..SLOT_LEN + usize::from(self.key_len)]
    }

    /// The attributes besides the key.
    pub(crate) fn attributes(&self) -> &[u8] {
        &self.bytes[SLOT_LEN + usize::from(self.key_len)..]
    }

    /// The location of this item's record. `table` is the id of the item's table.
    pub(crate) fn stored(&self, table: u64) -> Stored {
        let (slot, _) = self.bytes.split_first_chunk().expect("it begins with the slot");
        let main = u64::from_be_bytes(*slot);
        let len = records::item_len(table, self.key().len(), self.attributes().len());
        (Slot { main, sub: 0 }, u32::try_from(len).expect("an item is smaller"))
    }

    /// About how much memory it takes.
    pub(crate) fn memory(&self) -> usize {
        self.bytes.len() + OVERHEAD
    }

    /// The item with the names of its key attributes.
    pub(crate) fn item<'a>(&'a self, keys: &'a KeySchema) -> Item<'a> {
        item(keys, self.key(), self.attributes())
    }
}

/// An item made of its key and the other attributes.
pub(crate) fn item<'a>(keys: &'a KeySchema, key: &'a [u8], attributes: &'a [u8]) -> Item<'a> {
    let (hash, range) = split(key).unwrap_or_default();
    let value =
        |attribute: &super::key::KeyAttribute, payload| ValueRef { kind: attribute.kind, payload };
    Item {
        hash: (&keys.hash.name, value(&keys.hash, hash)),
        range: keys.range.as_ref().map(|attribute| (&*attribute.name, value(attribute, range))),
        others: ValueRef::map(attributes),
        visible: None,
    }
}
