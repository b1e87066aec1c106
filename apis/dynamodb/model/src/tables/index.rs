//! Sorted sets that refer to items: secondary indexes, and the TTL index of the items that expire.
//!
//! Each write updates the indexes synchronously. An index that is added to a non-empty table is backfilled in steps: it
//! *covers* the items up to a cursor, and ignores writes to items after the cursor.

use std::collections::BTreeSet;

use super::definition::SecondaryIndex;
use super::key::{AsKeyRef, HASH_BYTES_MAX, Key, KeyRange, KeyRef, KeySchema, between};
use super::row::{OVERHEAD, Row};
use crate::codec::{Reader, put_bytes, put_option, read_option};
use crate::error::Error;
use crate::value::Kind;
use crate::value::item::Item;

/// An upper bound of the memory of an entry: the item's key, and the index's sort key with each byte escaped twice.
pub(super) const ENTRY_BYTES_MAX: usize = 6400;

/// The rule that decides whether an item is in an index, and at which position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Rule {
    /// Items are indexed by their values for the index's key.
    Secondary(SecondaryIndex),
    /// Items are indexed by the expiry time in this attribute.
    Expiry(String),
}

/// An index.
#[derive(Debug)]
pub(crate) struct Index {
    pub(crate) rule: Rule,
    /// The attributes that can be read through the index; `None` for all.
    pub(crate) visible: Option<Vec<String>>,
    pub(crate) entries: BTreeSet<Key>,
    /// The key of the last item that the backfill has covered; `None` once the index covers all items.
    pub(crate) cursor: Option<Key>,
    /// About how much memory the entries take.
    pub(crate) memory: usize,
}

impl Index {
    /// An index without entries, which covers no items yet.
    pub(crate) fn new(rule: Rule, keys: &KeySchema) -> Index {
        let visible = match &rule {
            Rule::Secondary(index) => index.visible(keys),
            Rule::Expiry(_) => None,
        };
        let cursor = Some(Key { bytes: Box::default(), hash: 0 });
        Index { rule, visible, entries: BTreeSet::new(), cursor, memory: 0 }
    }

    /// The definition, if this is a secondary index.
    pub(crate) fn secondary(&self) -> Option<&SecondaryIndex> {
        match &self.rule {
            Rule::Secondary(index) => Some(index),
            Rule::Expiry(_) => None,
        }
    }

    /// Whether the index covers the item at `key`.
    pub(crate) fn covers(&self, key: KeyRef<'_>) -> bool {
        self.cursor.as_ref().is_none_or(|cursor| key <= cursor.key_ref())
    }

    /// The index entry of an item with this key; `None` if the item is not in the index.
    pub(crate) fn entry(&self, key: &[u8], item: &Item<'_>) -> Option<Key> {
        match &self.rule {
            Rule::Expiry(attribute) => {
                // A time with a fraction is rounded up, so an item never expires early.
                let seconds = item.get(attribute)?.number()?.ceil_u64()?;
                // A time that does not fit into 32 bits lies after the year 2106. Such an item is left out of the TTL
                // index.
                Some(Key { hash: u32::try_from(seconds).ok()?, bytes: key.into() })
            }
            Rule::Secondary(index) => index.keys.entry(key, |name| item.get(name)),
        }
    }

    /// The entries in a range.
    pub(crate) fn scan<'a>(
        &'a self,
        range: &'a KeyRange,
    ) -> impl DoubleEndedIterator<Item = &'a Key> {
        let bounds = range.bounds();
        bounds
            .into_iter()
            .flat_map(|bounds| self.entries.range::<dyn AsKeyRef, _>(between(&bounds)))
    }

    /// Refuses an item whose attributes are not valid as keys of this index. Absent attributes are allowed.
    pub(crate) fn check(&self, item: &Item<'_>, is_update: bool) -> Result<(), Error> {
        let Some(index) = self.secondary() else { return Ok(()) };
        let (mut hash_len, mut range_len) = (0, 0);
        for (attribute, len_max) in index.keys.with_limits() {
            let Some(value) = item.get(&attribute.name) else { continue };
            if value.kind != attribute.kind {
                return Err(if is_update {
                    Error::validation(
                        "The update expression attempted to update the secondary index key to unsupported type",
                    )
                } else {
                    index.wrong_kind(attribute, value.kind)
                });
            }
            let name = &attribute.name;
            let index = &index.name;
            if value.payload.is_empty() {
                let kind = if value.kind == Kind::S { "string" } else { "binary" };
                let empty = format!(
                    "The AttributeValue for a key attribute cannot contain an empty {kind} value."
                );
                return Err(Error::validation(if is_update {
                    format!(
                        "One or more parameter values are not valid. The update expression attempted to update a secondary index key to a value that is not supported. {empty}"
                    )
                } else {
                    format!(
                        "One or more parameter values are not valid. A value specified for a secondary index key is not supported. {empty} IndexName: {index}, IndexKey: {name}"
                    )
                }));
            }
            let len = if len_max == HASH_BYTES_MAX { &mut hash_len } else { &mut range_len };
            *len += value.payload.len();
            if *len > len_max {
                return Err(too_long(len_max));
            }
        }
        Ok(())
    }

    pub(crate) fn add(&mut self, entry: Key) {
        self.memory += entry.bytes.len() + OVERHEAD;
        self.entries.insert(entry);
    }

    pub(crate) fn remove(&mut self, entry: &Key) {
        self.memory -= entry.bytes.len() + OVERHEAD;
        self.entries.remove(entry);
    }

    /// Adds index entries for `rows`, which must be the items right after the cursor. Then advances the cursor past
    /// these rows.
    pub(crate) fn cover<'a>(&mut self, rows: impl Iterator<Item = &'a Row>, keys: &KeySchema) {
        let mut last = None;
        for row in rows {
            if let Some(entry) = self.entry(row.key(), &row.item(keys)) {
                self.add(entry);
            }
            last = Some(row);
        }
        if let Some(row) = last {
            let key = row.key_ref();
            self.cursor = Some(Key { bytes: key.bytes.into(), hash: key.hash as u32 });
        }
    }

    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        match &self.rule {
            Rule::Secondary(index) => {
                out.push(0);
                index.put(out);
            }
            Rule::Expiry(attribute) => {
                out.push(1);
                put_bytes(out, attribute.as_bytes());
            }
        }
        put_option(out, self.cursor.as_ref(), |out, cursor| put_bytes(out, &cursor.bytes));
    }

    /// Reads what [`Index::put`] writes, which does not include the entries.
    pub(crate) fn read(reader: &mut Reader<'_>, keys: &KeySchema) -> Option<Index> {
        let rule = match reader.byte()? {
            0 => Rule::Secondary(SecondaryIndex::read(reader)?),
            1 => Rule::Expiry(reader.text()?.to_owned()),
            _ => return None,
        };
        let mut index = Index::new(rule, keys);
        index.cursor = match read_option(reader, Reader::bytes)? {
            None => None,
            Some([]) => index.cursor,
            Some(bytes) => Some(Key::from_bytes(bytes)?),
        };
        Some(index)
    }
}

/// The error for a key that is too long.
pub(crate) fn too_long(len_max: usize) -> Error {
    Error::invalid(if len_max == HASH_BYTES_MAX {
        "Size of hashkey has exceeded the maximum size limit of2048 bytes"
    } else {
        "Aggregated size of all range keys has exceeded the size limit of 1024 bytes"
    })
}
