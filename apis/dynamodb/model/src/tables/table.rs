//! A table: its items in one sorted set, and its indexes.

use std::collections::BTreeSet;

use quorate_data_model::{Slot, Stored, Writer};

use super::definition::{Definition, SecondaryIndex};
use super::index::{Index, Rule};
use super::key::{AsKeyRef, Key, KeyRange, KeyRef, between};
use super::records;
use super::row::{self, OVERHEAD, Row};
use super::settings::Settings;
use super::stream::Stream;
use crate::codec::{Reader, put_list, put_number};
use crate::value::item::Item;

/// The maximum number of items that one step of background work adds to a new index, or deletes from a dropped table. A
/// step takes about a millisecond.
pub(super) const STEP_ITEMS: usize = 1000;
/// A step also ends once its items reach this total size, because larger items take longer to index or delete.
pub(super) const STEP_BYTES: usize = 8 << 20;

/// The limits of a step of background work.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Step {
    /// The size of the items that it processes.
    pub(super) bytes: usize,
    /// The number of index entries for which there is memory. While it is 0, backfills pause.
    pub(super) entries: usize,
}

/// A table.
#[derive(Debug)]
pub(crate) struct Table {
    pub(crate) id: u64,
    pub(crate) definition: Definition,
    pub(crate) indexes: Vec<Index>,
    /// Whether the table was deleted. A deleted table keeps only the items that are still to be removed, and the
    /// streams that can still be read.
    pub(crate) is_dropped: bool,
    /// The streams, the oldest first. All but the last one are disabled.
    pub(super) streams: Vec<Stream>,
    pub(super) stored: Stored,
    pub(super) rows: BTreeSet<Row>,
    /// The size of all items in bytes, as DynamoDB counts it.
    pub(super) size: u64,
    /// About how much memory the items take.
    pub(super) items_memory: usize,
}

impl Table {
    /// A table that has no record yet.
    pub(crate) fn new(id: u64, definition: Definition, indexes: Vec<Index>) -> Table {
        Table {
            id,
            definition,
            indexes,
            is_dropped: false,
            streams: Vec::new(),
            stored: (Slot::default(), 0),
            rows: BTreeSet::new(),
            size: 0,
            items_memory: 0,
        }
    }

    /// Writes the table's record. Unless the table is new, the record replaces the previous record.
    pub(crate) fn save(&mut self, is_new: bool, writer: &mut Writer) {
        let mut record = vec![records::TABLE];
        put_number(&mut record, self.id);
        record.push(self.is_dropped.into());
        self.definition.put(&mut record);
        put_list(&mut record, &self.indexes, |out, index| index.put(out));
        let has_settings = self.definition.settings != Settings::default();
        if !self.streams.is_empty() || has_settings {
            put_list(&mut record, &self.streams, |out, stream| stream.put(out));
        }
        if has_settings {
            self.definition.settings.put(&mut record);
        }
        self.stored = writer.write((!is_new).then_some(self.stored), record);
    }

    /// Reads a table's record. The caller has already read the first byte, which gives the record's kind. The items and
    /// changes are loaded later.
    pub(crate) fn load(reader: &mut Reader<'_>, stored: Stored) -> Option<Table> {
        let id = reader.number()?;
        let is_dropped = reader.flag()?;
        let mut definition = Definition::read(reader)?;
        let indexes = reader.list(|reader| Index::read(reader, &definition.keys))?;
        let streams = if reader.is_empty() { Vec::new() } else { reader.list(Stream::read)? };
        if !reader.is_empty() {
            definition.settings = Settings::read(reader)?;
        }
        Some(Table { is_dropped, streams, stored, ..Table::new(id, definition, indexes) })
    }

    /// The approximate memory of the definition, items, indexes and streams.
    pub(crate) fn memory(&self) -> usize {
        let indexes: usize = self.indexes.iter().map(|index| index.memory).sum();
        let streams: usize = self.streams.iter().map(Stream::memory).sum();
        // Count the size of the table's record too, as an estimate for the definition. The definition includes tags and
        // the attribute names that indexes project.
        self.stored.1 as usize + self.items_memory + indexes + streams
    }

    /// The approximate memory of an item with its index entries.
    pub(super) fn item_memory(&self, key: &[u8], attributes: &[u8]) -> usize {
        let item = row::item(&self.definition.keys, key, attributes);
        let entries = self.indexes.iter().filter_map(|index| index.entry(key, &item));
        let entries: usize = entries.map(|entry| OVERHEAD + entry.bytes.len()).sum();
        OVERHEAD + key.len() + attributes.len() + entries
    }

    /// The number of items.
    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(crate) fn row(&self, key: KeyRef<'_>) -> Option<&Row> {
        self.rows.get(&key as &dyn AsKeyRef)
    }

    /// The item with this key.
    pub(crate) fn item(&self, key: KeyRef<'_>) -> Option<Item<'_>> {
        self.row(key).map(|row| row.item(&self.definition.keys))
    }

    /// The items in a range.
    pub(crate) fn scan<'a>(
        &'a self,
        range: &'a KeyRange,
    ) -> impl DoubleEndedIterator<Item = &'a Row> {
        let bounds = range.bounds();
        bounds.into_iter().flat_map(|bounds| self.rows.range::<dyn AsKeyRef, _>(between(&bounds)))
    }

    /// The secondary index `name`.
    pub(crate) fn index(&self, name: &str) -> Option<(&Index, &SecondaryIndex)> {
        let mut indexes = self.indexes.iter().filter_map(|it| Some((it, it.secondary()?)));
        indexes.find(|(_, index)| index.name == name)
    }

    /// Whether `name` is a global secondary index.
    pub(crate) fn has_global_index(&self, name: &str) -> bool {
        self.index(name).is_some_and(|(_, index)| !index.is_local)
    }

    /// The TTL index, and the name of the attribute with the expiry times.
    pub(crate) fn expiry(&self) -> Option<(&Index, &str)> {
        self.indexes.iter().find_map(|index| match &index.rule {
            Rule::Expiry(attribute) => Some((index, attribute.as_str())),
            Rule::Secondary(_) => None,
        })
    }

    /// Replaces or removes the item at `key`.
    pub(crate) fn replace(&mut self, key: &Key, attributes: Option<&[u8]>, writer: &mut Writer) {
        let old = self.rows.take(key as &dyn AsKeyRef);
        let id = self.id;
        let before = old.as_ref().map(|row| row.stored(id));
        let new = match attributes {
            Some(attributes) => {
                let record = records::item(id, &key.bytes, attributes);
                let (slot, _) = writer.write(before, record);
                Some(Row::new(slot.main, &key.bytes, attributes))
            }
            None => {
                if let Some(before) = before {
                    writer.delete(before, || records::item_gone(id, &key.bytes));
                }
                None
            }
        };
        let keys = &self.definition.keys;
        let old_item = old.as_ref().map(|row| row.item(keys));
        let new_item = new.as_ref().map(|row| row.item(keys));
        for index in self.indexes.iter_mut().filter(|index| index.covers(key.key_ref())) {
            let entry = |item: &Option<Item<'_>>| index.entry(&key.bytes, item.as_ref()?);
            let old = entry(&old_item);
            let new = entry(&new_item);
            if old == new {
                continue;
            }
            if let Some(old) = old {
                index.remove(&old);
            }
            if let Some(new) = new {
                index.add(new);
            }
        }
        let size = |item: &Option<Item<'_>>| item.as_ref().map_or(0, Item::size) as u64;
        self.size = self.size + size(&new_item) - size(&old_item);
        self.items_memory -= old.as_ref().map_or(0, Row::memory);
        self.items_memory += new.as_ref().map_or(0, Row::memory);
        self.rows.extend(new);
    }

    /// Whether [`Table::step`] has something to do at `now_ms` on the cluster's clock.
    pub(crate) fn has_work(&self, now_ms: u64, may_backfill: bool) -> bool {
        let can_go = self.is_dropped && (!self.rows.is_empty() || self.streams.is_empty());
        let is_covering = may_backfill && self.indexes.iter().any(|index| index.cursor.is_some());
        can_go || is_covering || self.has_old_changes(now_ms)
    }

    /// Does one step of background work: deletes items of a dropped table, trims old changes, or backfills a new index.
    /// Returns true if nothing is left of the table.
    pub(crate) fn step(&mut self, now_ms: u64, step: Step, writer: &mut Writer) -> bool {
        if self.is_dropped && !self.rows.is_empty() {
            for _ in 0..step_len(self.rows.iter(), step.bytes) {
                let Some(row) = self.rows.pop_first() else { break };
                self.items_memory -= row.memory();
                self.size -= row.item(&self.definition.keys).size() as u64;
                writer.delete(row.stored(self.id), || records::item_gone(self.id, row.key()));
            }
        } else if self.trim_streams(now_ms, writer) || self.cover_some(step) {
            self.save(false, writer);
        }
        self.is_dropped && self.rows.is_empty() && self.streams.is_empty()
    }

    /// Backfills the first incomplete index by one step. Returns whether there was such an index.
    pub(crate) fn cover_some(&mut self, step: Step) -> bool {
        let Some(index) = self.indexes.iter_mut().find(|index| index.cursor.is_some()) else {
            return false;
        };
        let cursor = index.cursor.clone();
        let from = cursor.as_ref().map_or(KeyRef { hash: 0, bytes: &[] }, AsKeyRef::key_ref);
        let behind =
            (std::ops::Bound::Excluded(&from as &dyn AsKeyRef), std::ops::Bound::Unbounded);
        let mut rows = self.rows.range::<dyn AsKeyRef, _>(behind);
        let keys = &self.definition.keys;
        let count = step_len(rows.clone(), step.bytes).min(step.entries);
        index.cover(rows.by_ref().take(count), keys);
        if rows.next().is_none() {
            index.cursor = None;
        }
        true
    }
}

/// The number of `rows` that one step processes: at most [`STEP_ITEMS`], and fewer if their size reaches `step_bytes`.
fn step_len<'a>(rows: impl Iterator<Item = &'a Row>, step_bytes: usize) -> usize {
    let mut bytes = 0;
    let fits = |row: &&Row| {
        let fits = bytes < step_bytes;
        bytes += row.attributes().len();
        fits
    };
    rows.take(STEP_ITEMS).take_while(fits).count()
}
