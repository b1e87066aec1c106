//! Rebuilds the tables from their records.
//!
//! Items are collected first and sorted once. Then the indexes are built from them.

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

/// Rebuilds [`Tables`].
#[derive(Debug)]
pub struct Loader {
    tables: Tables,
    /// Items by table, in the order of their slots.
    rows: BTreeMap<u64, Vec<Row>>,
    /// Changes by table, in the order of their slots.
    changes: BTreeMap<u64, Vec<Change>>,
    /// The last tombstone of each item that has one.
    gone: BTreeMap<(u64, Key), u64>,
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
        let rows = BTreeMap::new();
        let changes = BTreeMap::new();
        let gone = BTreeMap::new();
        Some(Loader { tables, rows, changes, gone, outdated: Vec::new() })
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
                self.rows.entry(table).or_default().push(row);
                None
            }
            CHANGE => {
                let change = ChangeRecord::read(&mut reader)?;
                let changes = self.changes.entry(change.table).or_default();
                changes.push(Change::new(stored, change.seconds));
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
                    self.gone.insert((table, key), slot.main);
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
        for (id, rows) in std::mem::take(&mut self.rows) {
            let current = self.current(id, &rows);
            match self.tables.tables.get_mut(&id) {
                Some(table) => table.fill(rows, &current),
                // The table was deleted, and its items are still to be removed.
                None => self.outdated.extend(current.iter().map(|at| rows[*at].stored(id))),
            }
        }
        for (id, changes) in std::mem::take(&mut self.changes) {
            self.outdated.extend(match self.tables.tables.get_mut(&id) {
                Some(table) => table.fill_streams(changes),
                None => changes.into_iter().map(Change::stored).collect(),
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

impl Loader {
    /// For each item that still exists, returns the position of its newest row in `rows`. The positions are sorted by
    /// item key. All other rows are marked as outdated.
    fn current(&mut self, table: u64, rows: &[Row]) -> Vec<usize> {
        let mut current = sorted_positions(rows);
        current.dedup_by(|newer, older| {
            let is_same_item = rows[*newer] == rows[*older];
            if is_same_item {
                self.outdated.push(rows[*older].stored(table));
                *older = *newer;
            }
            is_same_item
        });
        if !self.gone.is_empty() {
            let Loader { gone, outdated, .. } = self;
            current.retain(|at| {
                let key_ref = rows[*at].key_ref();
                let key = Key { bytes: key_ref.bytes.into(), hash: key_ref.hash as u32 };
                let stored = rows[*at].stored(table);
                let is_gone = gone.get(&(table, key)).is_some_and(|slot| *slot > stored.0.main);
                outdated.extend(is_gone.then_some(stored));
                !is_gone
            });
        }
        current
    }
}

impl Table {
    /// Sets the items to the `rows` at the positions in `current`, and builds the indexes.
    fn fill(&mut self, rows: Vec<Row>, current: &[usize]) {
        let mut is_current = vec![false; rows.len()];
        current.iter().for_each(|at| is_current[*at] = true);
        let keys = &self.definition.keys;
        let mut entries: Vec<Vec<Key>> =
            self.indexes.iter().map(|_| Vec::with_capacity(current.len())).collect();
        // Visit the rows in allocation order. In sorted order, each row would cause a CPU cache miss.
        for (row, _) in rows.iter().zip(is_current).filter(|(_, is_current)| *is_current) {
            let item = row.item(keys);
            self.size += item.size() as u64;
            self.items_memory += row.memory();
            let covering = self.indexes.iter().zip(&mut entries);
            for (index, entries) in covering.filter(|(index, _)| index.covers(row.key_ref())) {
                entries.extend(index.entry(row.key(), &item));
            }
        }
        self.rows = set_of(rows, current);
        for (index, entries) in self.indexes.iter_mut().zip(entries) {
            let positions = sorted_positions(&entries);
            index.fill(set_of(entries, &positions));
        }
    }
}

/// Collects the `elements` at `positions` into a set. `positions` must list them in sorted order.
fn set_of<T: Ord>(elements: Vec<T>, positions: &[usize]) -> BTreeSet<T> {
    let mut elements: Vec<Option<T>> = elements.into_iter().map(Some).collect();
    let take = |at: &usize| elements[*at].take().expect("positions are distinct");
    let sorted: Vec<T> = positions.iter().map(take).collect();
    drop(elements);
    sorted.into_iter().collect()
}

/// The positions of `elements` in sorted order. The sort is stable.
fn sorted_positions<T: AsKeyRef + Ord>(elements: &[T]) -> Vec<usize> {
    // Store a key prefix next to each position, so that most comparisons do not have to access the element. The prefix
    // has to be long enough to reach into the item's key. Many index entries are identical up to that point: they have
    // the same hash, followed by the same 6 bytes.
    let prefix = |element: &T| {
        let key_ref = element.key_ref();
        let mut bytes = [0; 24];
        let (hash, rest) = bytes.split_at_mut(4);
        hash.copy_from_slice(&(key_ref.hash as u32).to_be_bytes());
        let len = key_ref.bytes.len().min(rest.len());
        rest[..len].copy_from_slice(&key_ref.bytes[..len]);
        let word = |at: usize| u64::from_be_bytes(bytes.as_chunks().0[at]);
        (word(0), word(1), word(2))
    };
    let mut sorted: Vec<_> = elements.iter().map(prefix).zip(0..).collect();
    sorted.sort_unstable_by(|(prefix, at): &(_, usize), (other_prefix, other)| {
        prefix.cmp(other_prefix).then_with(|| (&elements[*at], at).cmp(&(&elements[*other], other)))
    });
    sorted.iter().map(|(_, at)| *at).collect()
}
