//! Rebuilds the tables from their records.
//!
//! Items and index entries are inserted in sorted batches, which saves most misses of the CPU cache. Sorting a whole
//! table at once would take about as much memory again as small items do.

use std::collections::{BTreeMap, BTreeSet};

use quorate_data_model::{Slot, Stored, Writer};

use super::command::AccessKey;
use super::key::{AsKeyRef, Key};
use super::records::{
    ACCESS_KEY, CHANGE, ChangeRecord, GONE, ITEM, TABLE, TOKEN, UPDATE, read_item,
};
use super::row::Row;
use super::state::Tables;
use super::stream::Change;
use super::table::Table;
use crate::codec::Reader;

/// An upper bound of the number of records and of tables. At a million new records per second, reaching this bound
/// would take 146,000 years.
const COUNT_MAX: u64 = 1 << 62;

/// A batch is at most this part of its table.
const BATCH_PART: usize = 32;

/// The number of changes in a block. Each block is freed as soon as its changes are in their stream.
const BLOCK_CHANGES: usize = 4096;

/// Rebuilds [`Tables`].
#[derive(Debug)]
pub struct Loader {
    tables: Tables,
    /// Items by table. A table's own record may follow those of its items.
    items: BTreeMap<u64, Items>,
    /// Blocks of changes by table, in the order of their slots.
    changes: BTreeMap<u64, Vec<Vec<Change>>>,
    outdated: Vec<Stored>,
}

impl quorate_data_model::Loader for Loader {
    type Model = Tables;

    fn new(facts: &[u8]) -> Option<Loader> {
        let mut reader = Reader::new(facts);
        let is_sound = |count: &u64| *count < COUNT_MAX;
        let next_slot = reader.number().filter(is_sound)?;
        let next_table = reader.number().filter(is_sound)?;
        let sum = u32::try_from(reader.number()?).ok()?;
        let writer = Writer::new(next_slot, sum);
        let tables = Tables { writer, next_table, ..Tables::default() };
        Some(Loader {
            tables,
            items: BTreeMap::new(),
            changes: BTreeMap::new(),
            outdated: Vec::new(),
        })
    }

    fn take(&mut self, slot: Slot, record: &[u8]) -> Option<()> {
        if slot.main >= self.tables.writer.next_slot() {
            return None;
        }
        let stored = (slot, u32::try_from(record.len()).ok()?);
        let mut reader = Reader::new(record);
        let kind = reader.byte()?;
        if kind & GONE != 0 {
            self.outdated.push(stored);
        }
        let tables = &mut self.tables;
        let before = match kind {
            ITEM => {
                let (table, key, attributes) = read_item(&mut reader)?;
                let row = Row::new(slot.main, &key.bytes, attributes);
                self.items.entry(table).or_default().add(table, row, &mut self.outdated);
                None
            }
            CHANGE => {
                let change = ChangeRecord::read(&mut reader)?;
                let blocks = self.changes.entry(change.table).or_default();
                let change = Change::new(stored, change.seconds);
                match blocks.last_mut().filter(|block| block.len() < BLOCK_CHANGES) {
                    Some(block) => block.push(change),
                    None => blocks.push(vec![change]),
                }
                None
            }
            TABLE => {
                let table = Table::load(&mut reader, stored)?;
                tables.tables.insert(table.id, table).map(|table| table.stored)
            }
            TOKEN => tables.transactions.load(slot, record)?,
            UPDATE => tables.updates.load(slot, record)?,
            ACCESS_KEY => {
                let id = reader.text()?.to_owned();
                let user = reader.text()?.to_owned();
                let key = AccessKey { user, secret: reader.text()?.to_owned() };
                tables.access_keys.insert(id, (key, stored)).map(|(_, stored)| stored)
            }
            _ => match kind ^ GONE {
                ITEM => {
                    let (table, key, _) = read_item(&mut reader)?;
                    self.items.entry(table).or_default().remove(table, &key, &mut self.outdated);
                    None
                }
                TABLE => tables.tables.remove(&reader.number()?).map(|table| table.stored),
                TOKEN => tables.transactions.load_gone(record)?,
                UPDATE => tables.updates.load_gone(record)?,
                ACCESS_KEY => {
                    let id = std::str::from_utf8(reader.rest()).ok()?;
                    tables.access_keys.remove(id).map(|(_, stored)| stored)
                }
                _ => return None,
            },
        };
        self.outdated.extend(before);
        Some(())
    }

    fn finish(mut self) -> Option<(Tables, Vec<Stored>)> {
        for (id, mut items) in self.items {
            items.insert_batch(id, &mut self.outdated);
            match self.tables.tables.get_mut(&id) {
                Some(table) => table.fill(items),
                // The table was deleted, and its items are still to be removed.
                None => self.outdated.extend(items.rows.into_iter().map(|row| row.stored(id))),
            }
        }
        for (id, blocks) in self.changes {
            self.outdated.extend(match self.tables.tables.get_mut(&id) {
                Some(table) => table.fill_streams(blocks),
                None => blocks.into_iter().flatten().map(Change::stored).collect(),
            });
        }
        self.tables.stream_bytes = self.tables.tables.values().map(Table::stream_bytes).sum();
        self.tables.recount_memory();
        let live = self.tables.tables.values().filter(|table| !table.is_dropped);
        self.tables.names = live.map(|table| (table.definition.name.clone(), table.id)).collect();
        // Sort by slot, so that a record is removed before its tombstone. If the tombstone were removed first, a later
        // load could take the record as current.
        self.outdated.sort_unstable();
        Some((self.tables, self.outdated))
    }
}

/// The items of a table. The methods add the records that they find to be superseded to `outdated`.
#[derive(Debug, Default)]
struct Items {
    rows: BTreeSet<Row>,
    rows_memory: usize,
    /// Items that are newer than `rows`, in the order of their slots.
    batch: Vec<Row>,
    batch_memory: usize,
}

impl Items {
    fn add(&mut self, table: u64, row: Row, outdated: &mut Vec<Stored>) {
        self.batch_memory += row.memory();
        self.batch.push(row);
        if self.batch_memory > self.rows_memory / BATCH_PART {
            self.insert_batch(table, outdated);
        }
    }

    fn remove(&mut self, table: u64, key: &Key, outdated: &mut Vec<Stored>) {
        self.insert_batch(table, outdated);
        if let Some(row) = self.rows.take(&key.key_ref() as &dyn AsKeyRef) {
            self.rows_memory -= row.memory();
            outdated.push(row.stored(table));
        }
    }

    fn insert_batch(&mut self, table: u64, outdated: &mut Vec<Stored>) {
        // A stable sort, so that the newest row of an item comes last.
        self.batch.sort();
        self.rows_memory += std::mem::take(&mut self.batch_memory);
        for row in self.batch.drain(..) {
            if let Some(older) = self.rows.replace(row) {
                self.rows_memory -= older.memory();
                outdated.push(older.stored(table));
            }
        }
    }
}

impl Table {
    /// Sets the items, and builds the indexes.
    fn fill(&mut self, items: Items) {
        self.rows = items.rows;
        self.items_memory = items.rows_memory;
        let mut rows = self.rows.iter();
        let mut batches: Vec<Vec<Key>> = self.indexes.iter().map(|_| Vec::new()).collect();
        for _ in 0..BATCH_PART {
            for row in rows.by_ref().take(self.rows.len().div_ceil(BATCH_PART)) {
                let item = row.item(&self.definition.keys);
                self.size += item.size() as u64;
                let covering = self.indexes.iter().zip(&mut batches);
                for (index, batch) in covering.filter(|(index, _)| index.covers(row.key_ref())) {
                    batch.extend(index.entry(row.key(), &item));
                }
            }
            for (index, batch) in self.indexes.iter_mut().zip(&mut batches) {
                batch.sort_unstable();
                batch.drain(..).for_each(|entry| index.add(entry));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn superseded_items_are_freed_while_loading() {
        let key = &[0, 1, 7];
        let mut items = Items::default();
        let mut outdated = Vec::new();
        (0..100).for_each(|slot| items.add(1, Row::new(slot, key, &[]), &mut outdated));
        assert_eq!((items.rows.len(), items.batch.len(), outdated.len()), (1, 0, 99));
    }
}
