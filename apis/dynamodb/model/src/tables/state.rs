//! The state of the tables, and its statistics.

use std::collections::{BTreeMap, BTreeSet};

use quorate_data_model::{Meter, Stored, Writer};

use super::command::AccessKey;
use super::key::Key;
use super::recent::{self, Recent};
use super::table::Table;

/// The number of index entries that are freed per log entry after their index has been removed.
const FREED_PER_ENTRY: usize = 2000;

/// All tables, and the related state such as access keys and recent requests.
#[derive(Debug)]
pub struct Tables {
    pub(super) tables: BTreeMap<u64, Table>,
    /// Tables that are not deleted.
    pub(super) names: BTreeMap<String, u64>,
    pub(super) next_table: u64,
    pub(super) access_keys: BTreeMap<String, (AccessKey, Stored)>,
    pub(super) transactions: Recent,
    pub(super) updates: Recent,
    pub(super) writer: Writer,
    /// The time of the current log entry, on the cluster's clock.
    pub(super) time_ms: u64,
    /// Removed indexes, which are freed incrementally.
    pub(super) garbage: Vec<BTreeSet<Key>>,
    /// See [`Totals::stream_bytes`].
    pub(super) stream_bytes: u64,
    /// The sum of [`Table::memory`].
    pub(super) tables_memory: usize,
    /// The limits of the current command.
    pub(super) meter: Meter,
}

/// What the tables contain, for statistics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Totals {
    /// Tables that are not deleted.
    pub tables: usize,
    /// Their items.
    pub items: usize,
    /// The approximate memory use, including deleted tables that are still being removed.
    pub memory_bytes: usize,
    /// About how much disk space the changes in all streams take.
    pub stream_bytes: u64,
}

impl Default for Tables {
    fn default() -> Tables {
        Tables {
            tables: BTreeMap::new(),
            names: BTreeMap::new(),
            next_table: 0,
            access_keys: BTreeMap::new(),
            transactions: recent::transactions(),
            updates: recent::updates(),
            writer: Writer::default(),
            time_ms: 0,
            garbage: Vec::new(),
            stream_bytes: 0,
            tables_memory: 0,
            meter: Meter::default(),
        }
    }
}

impl Tables {
    /// The table `name`.
    pub(crate) fn table(&self, name: &str) -> Option<&Table> {
        self.tables.get(self.names.get(name)?)
    }

    /// The names of all tables that follow `after`, in ascending order.
    pub(crate) fn names_after<'a>(&'a self, after: &'a str) -> impl Iterator<Item = &'a str> {
        let names = self.names.keys().map(String::as_str);
        names.skip_while(move |name| *name <= after)
    }

    /// The access key with this id.
    pub fn access_key(&self, id: &str) -> Option<&AccessKey> {
        self.access_keys.get(id).map(|(key, _)| key)
    }

    /// All access keys with their ids.
    pub fn access_keys(&self) -> impl Iterator<Item = (&str, &AccessKey)> {
        self.access_keys.iter().map(|(id, (key, _))| (id.as_str(), key))
    }

    /// About how much memory the tables take, in bytes and in constant time. It is the same on all members.
    pub fn memory(&self) -> usize {
        self.tables_memory + self.transactions.memory() + self.updates.memory()
    }

    /// Updates the memory after any change other than a write to items.
    pub(super) fn recount_memory(&mut self) {
        self.tables_memory = self.tables.values().map(Table::memory).sum();
    }

    /// See [`Totals::stream_bytes`].
    pub fn stream_bytes(&self) -> u64 {
        self.stream_bytes
    }

    /// Computes statistics, in time proportional to the number of tables.
    pub fn totals(&self) -> Totals {
        let items = self.tables.values().filter(|table| !table.is_dropped).map(Table::len).sum();
        Totals {
            tables: self.names.len(),
            items,
            memory_bytes: self.memory(),
            stream_bytes: self.stream_bytes,
        }
    }

    /// The replicated state as text, for comparison.
    #[cfg(test)]
    pub(crate) fn dump(&self) -> String {
        let requests = (&self.transactions, &self.updates);
        let written = (self.writer.next_slot(), self.writer.checksum());
        let keys = (&self.access_keys, self.next_table, written, self.stream_bytes, self.memory());
        format!("{:#?}", (&self.tables, &self.names, requests, keys))
    }

    /// Frees some of the memory of removed indexes.
    pub(super) fn free_some(&mut self) {
        for _ in 0..FREED_PER_ENTRY {
            let Some(entries) = self.garbage.last_mut() else { return };
            if entries.pop_first().is_none() {
                self.garbage.pop();
            }
        }
    }
}
