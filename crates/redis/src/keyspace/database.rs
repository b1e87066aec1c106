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
    pub(crate) bytes: usize,
}

impl Default for Database {
    fn default() -> Self {
        Database { table: Table::new(), deadlines: BTreeSet::new(), bytes: 0 }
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
                while let Some((items, _)) = table.take_apart() {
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
