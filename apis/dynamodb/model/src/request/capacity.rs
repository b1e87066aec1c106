//! Consumed capacity, calculated as in AWS. Quorate does not limit it.

use std::collections::BTreeMap;

use super::fields::{Report, TableName};
use crate::json::Object;
use crate::tables::outcome::WriteUnits;

/// The capacity units consumed by a table and its indexes. They are counted in half units, because an eventually
/// consistent read costs half a unit.
#[derive(Debug, Clone, Default)]
pub(crate) struct Consumed {
    table: u64,
    /// By index name: whether the index is local, and its units.
    indexes: BTreeMap<String, (bool, u64)>,
    /// For a transaction, the name of the additional response field that repeats the value of `CapacityUnits`.
    transactional: Option<&'static str>,
}

/// The size of a strongly consistent read that costs one unit.
pub(crate) const READ_UNIT_BYTES: usize = 4096;

/// The cost of a read of this size, in halves of a unit.
pub(crate) fn read_halves(bytes: usize, is_consistent: bool) -> u64 {
    let units = bytes.div_ceil(READ_UNIT_BYTES) as u64;
    if is_consistent { 2 * units } else { units }
}

impl Consumed {
    pub(crate) fn transactional(member: &'static str) -> Consumed {
        Consumed { transactional: Some(member), ..Consumed::default() }
    }

    pub(crate) fn add_read(&mut self, index: Option<(&str, bool)>, halves: u64) {
        match index {
            None => self.table += halves,
            Some((name, is_local)) => {
                self.indexes.entry(name.to_owned()).or_insert((is_local, 0)).1 += halves;
            }
        }
    }

    /// Adds an item that a transaction reads. A transactional read costs twice as much as a consistent read.
    pub(crate) fn add_transactional_read(&mut self, bytes: usize) {
        self.add_read(None, 2 * read_halves(bytes.max(1), true));
    }

    /// Adds a write. In a transaction it costs twice as much.
    pub(crate) fn add_write(&mut self, units: &WriteUnits) {
        let factor = if self.transactional.is_some() { 4 } else { 2 };
        self.table += units.table * factor;
        for (name, is_local, units) in &units.indexes {
            self.add_read(Some((name, *is_local)), units * factor);
        }
    }

    /// Appends the consumed capacity of `table`.
    pub(crate) fn put(&self, out: &mut Vec<u8>, table: &TableName, report: Report) {
        let total = self.table + self.indexes.values().map(|(_, halves)| halves).sum::<u64>();
        let put_units = |object: &mut Object<'_>, halves: u64| {
            for member in std::iter::once("CapacityUnits").chain(self.transactional) {
                let rest = if halves.is_multiple_of(2) { 0 } else { 5 };
                object.plain(member, format_args!("{}.{rest}", halves / 2));
            }
        };
        let mut object = Object::new(out);
        object.text("TableName", table.given());
        put_units(&mut object, total);
        if report == Report::Indexes {
            let mut inner = object.object("Table");
            put_units(&mut inner, self.table);
            inner.end();
            for (member, is_local) in
                [("LocalSecondaryIndexes", true), ("GlobalSecondaryIndexes", false)]
            {
                let mut indexes = self.indexes.iter().filter(|(_, it)| it.0 == is_local).peekable();
                if indexes.peek().is_none() {
                    continue;
                }
                let mut inner = object.object(member);
                for (name, (_, halves)) in indexes {
                    let mut index = inner.object(name);
                    put_units(&mut index, *halves);
                    index.end();
                }
                inner.end();
            }
        }
        object.end();
    }
}
