//! The keys of one database, and deleted data that has yet to be freed.

use std::collections::BTreeSet;

use quorate_data_model::Slot;

use super::entry::Entry;
use super::table::Table;
use super::value::Value;

/// The keys of a database.
#[derive(Debug)]
pub(crate) struct Database {
    pub(crate) table: Table<Entry>,
    /// The expiry times, with the hashes of their keys.
    pub(crate) deadlines: BTreeSet<(u64, u64)>,
    pub(super) field_deadlines: FieldDeadlines,
    /// The size of the keys for `maxmemory`.
    pub(crate) bytes: usize,
    /// The memory of the keys; see `footprint`.
    pub(super) memory: usize,
}

impl Default for Database {
    fn default() -> Self {
        Database {
            table: Table::new(),
            deadlines: BTreeSet::new(),
            field_deadlines: FieldDeadlines::default(),
            bytes: 0,
            memory: 0,
        }
    }
}

impl Database {
    /// Indexes the deadlines of a key that is being inserted. `hash` is the hash of its name.
    pub(super) fn add_deadlines(&mut self, hash: u64, entry: &Entry) {
        if entry.deadline_ms() != 0 {
            self.deadlines.insert((entry.deadline_ms(), hash));
        }
        self.field_deadlines.replace(hash, 0, entry.first_field_deadline_ms());
    }

    /// The inverse of [`Database::add_deadlines`].
    pub(super) fn remove_deadlines(&mut self, hash: u64, entry: &Entry) {
        if entry.deadline_ms() != 0 {
            self.deadlines.remove(&(entry.deadline_ms(), hash));
        }
        self.field_deadlines.replace(hash, entry.first_field_deadline_ms(), 0);
    }

    /// The earliest deadline of a field, with the hash of its key's name; `None` if no field has expired at `now_ms`.
    pub(super) fn first_due_fields(&self, now_ms: u64) -> Option<(u64, u64)> {
        self.field_deadlines.0.first().copied().filter(|(deadline_ms, _)| *deadline_ms < now_ms)
    }
}

/// For each key with fields that expire: their earliest deadline, and the hash of the key's name.
#[derive(Debug, Default)]
pub(super) struct FieldDeadlines(BTreeSet<(u64, u64)>);

impl FieldDeadlines {
    /// Records that the earliest deadline in a key has changed. 0 stands for none.
    pub(super) fn replace(&mut self, hash: u64, before_ms: u64, after_ms: u64) {
        if before_ms == after_ms {
            return;
        }
        self.0.remove(&(before_ms, hash));
        if after_ms != 0 {
            self.0.insert((after_ms, hash));
        }
    }
}

/// Deleted data that still takes memory and disk space.
#[derive(Debug)]
pub enum Garbage {
    /// A collection.
    #[doc(hidden)]
    Value(#[expect(private_interfaces, reason = "only records() looks inside")] Value),
    /// All keys of a flushed database.
    #[doc(hidden)]
    Database(usize, #[expect(private_interfaces, reason = "as above")] Table<Entry>),
}

impl Garbage {
    /// Frees the memory, and returns the records that can be removed. This may take long.
    pub fn records(self) -> Vec<(Slot, u32)> {
        let mut records = Vec::new();
        let mut add = |slot: u64, len| records.push((Slot { main: slot, sub: 0 }, len));
        match self {
            Garbage::Value(value) => {
                value
                    .record_locations()
                    .into_iter()
                    .for_each(|location| add(location.slot, location.len));
            }
            Garbage::Database(_, mut table) => {
                while let Some(items) = table.take_apart() {
                    for item in items {
                        add(item.it.version, item.it.record_len());
                        let record_locations =
                            item.it.value().map_or(Vec::new(), Value::record_locations);
                        record_locations
                            .into_iter()
                            .for_each(|location| add(location.slot, location.len));
                    }
                }
            }
        }
        records
    }
}
