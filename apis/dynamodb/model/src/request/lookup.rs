//! Reads items by their keys. GetItem, BatchGetItem and TransactGetItems share this code.

use super::capacity::{Consumed, read_halves};
use super::copies::Copies;
use super::fields::{Fields, Report, TableName};
use super::item::Selection;
use super::key;
use crate::error::Error;
use crate::expression::parser::Placeholders;
use crate::expression::tree::OPERAND_BYTES;
use crate::json::Object;
use crate::tables::Tables;
use crate::tables::key::{AsKeyRef, Key};
use crate::tables::table::Table;
use crate::tape::Json;
use crate::value::{Value, read};

/// The maximum number of paths in all projections of a request. Each path takes more than 100 bytes of memory. A single
/// `AttributesToGet` cannot reach this limit.
const PATHS_MAX: usize = 200_000;

/// Refuses projections whose combined length is too large.
pub(crate) fn check_projections(lookups: &[Lookup]) -> Result<(), Error> {
    if lookups.iter().map(|lookup| lookup.selection.paths.len()).sum::<usize>() > PATHS_MAX {
        return Err(Error::validation("The request names more than 200,000 attributes to get"));
    }
    Ok(())
}

/// A read of items by their keys, before the table has been looked up.
#[derive(Debug)]
pub(crate) struct Lookup {
    pub(crate) table: TableName,
    /// The keys, each as a map.
    pub(crate) keys: Vec<Value>,
    pub(crate) selection: Selection,
    pub(crate) is_consistent: bool,
}

/// The items that a [`Lookup`] has copied so far.
#[derive(Debug)]
pub(crate) struct LookupItems {
    /// All keys.
    pub(crate) keys: Vec<Key>,
    pub(crate) copies: Copies,
    /// For each key that has been looked up, the size of its item; `None` if there is no item.
    pub(crate) sizes: Vec<Option<usize>>,
    /// The number of paths in the projection. Every path is looked up in every item.
    paths: usize,
}

impl Lookup {
    /// Reads `keys` and the parameters that all operations share.
    pub(crate) fn parse<'a>(
        fields: &Fields<'_>,
        table: TableName,
        keys: impl IntoIterator<Item = Json<'a>>,
    ) -> Result<Lookup, Error> {
        let keys = keys.into_iter().map(read::read_attributes).collect::<Result<_, _>>()?;
        fields.check_mixture(&["ProjectionExpression"], &["AttributesToGet"])?;
        let mut placeholders = Placeholders::new(fields.get("ExpressionAttributeNames"), None)?;
        let selection = Selection::parse(fields, &mut placeholders)?;
        placeholders.check_all_used()?;
        let is_consistent = fields.flag("ConsistentRead")?.unwrap_or(false);
        Ok(Lookup { table, keys, selection, is_consistent })
    }

    /// Checks the request against its table. Reads no items yet.
    pub(crate) fn begin(&self, tables: &Tables) -> Result<LookupItems, Error> {
        let table = tables.table(self.table.name()).ok_or_else(Error::no_table)?;
        let schema = &table.definition.keys;
        key::check_paths(table, &self.selection.paths.iter().collect::<Vec<_>>())?;
        let keys = self.keys.iter().map(|key| key::of_key(schema, key.view()));
        let keys: Vec<_> = keys.collect::<Result<_, _>>()?;
        let mut sorted: Vec<&Key> = keys.iter().collect();
        sorted.sort_unstable();
        if sorted.windows(2).any(|pair| pair[0] == pair[1]) {
            return Err(Error::validation("Provided list of item keys contains duplicates"));
        }
        let paths = self.selection.paths.len();
        Ok(LookupItems { keys, copies: Copies::new(table, None), sizes: Vec::new(), paths })
    }
}

impl LookupItems {
    /// Copies the item with the next key. Returns the size of the item, 0 if the item does not exist, or `None` if the
    /// item is larger than `bytes_max`.
    pub(crate) fn copy_next(&mut self, table: &Table, bytes_max: usize) -> Option<usize> {
        let row = table.row(self.keys.get(self.sizes.len())?.key_ref());
        let size = row.map(|row| row.item(&table.definition.keys).size());
        if size.is_some_and(|size| size > bytes_max) {
            return None;
        }
        row.into_iter().for_each(|row| self.copies.push(row));
        self.sizes.push(size);
        Some(size.unwrap_or(0))
    }

    /// The number of bytes that are processed to build the response.
    pub(crate) fn work(&self) -> usize {
        self.copies.len() + self.sizes.len() * self.paths * OPERAND_BYTES
    }

    /// Whether all keys were looked up.
    pub(crate) fn is_complete(&self) -> bool {
        self.sizes.len() == self.keys.len()
    }
}

/// GetItem.
#[derive(Debug)]
pub(crate) struct GetItem {
    pub(crate) lookup: Lookup,
    report: Report,
}

impl GetItem {
    pub(crate) fn parse(mut fields: Fields<'_>) -> Result<GetItem, Error> {
        let table = fields.table_name(1)?;
        let report = fields.report()?;
        let key = fields.required("Key");
        fields.check()?;
        Ok(GetItem { lookup: Lookup::parse(&fields, table, key)?, report })
    }

    pub(crate) fn select(&self, tables: &Tables) -> Result<LookupItems, Error> {
        let mut found = self.lookup.begin(tables)?;
        let table = found.copies.table(tables, self.lookup.table.name())?;
        found.copy_next(table, usize::MAX);
        Ok(found)
    }

    pub(crate) fn body(&self, found: &LookupItems) -> Vec<u8> {
        let mut out = Vec::new();
        let mut body = Object::new(&mut out);
        for item in found.copies.items() {
            self.lookup.selection.put(body.member("Item"), &item);
        }
        if self.report != Report::Nothing {
            let size = found.sizes.iter().flatten().sum::<usize>().max(1);
            let mut consumed = Consumed::default();
            consumed.add_read(None, read_halves(size, self.lookup.is_consistent));
            consumed.put(body.member("ConsumedCapacity"), &self.lookup.table, self.report);
        }
        body.end();
        out
    }
}
