//! The SELECTs of a batch or a transaction. Each reads one item by its key, and all items are copied in one step.

use super::plan::Point;
use super::responses::{put_consumed, put_failure};
use super::select::{is_selected, put_columns};
use crate::error::Error;
use crate::expression::tree::Condition;
use crate::json::{JSON_BYTES_MAX, Object};
use crate::partiql::statement::Statement;
use crate::request::capacity::{Consumed, read_halves};
use crate::request::copies::Copies;
use crate::request::fields::{Report, TableName, entry_of};
use crate::request::key;
use crate::request::page::SEARCHED_BYTES_MAX;
use crate::tables::Tables;
use crate::tables::key::{AsKeyRef, Key};
use crate::tables::write::TRANSACTION_BYTES_MAX;
use crate::value::write::put_array;

/// The SELECTs of one request.
#[derive(Debug)]
pub(crate) struct PointReads {
    /// The statements. Only a batch can contain statements that could not be parsed.
    pub(super) reads: Vec<Result<PointRead, Error>>,
    pub(super) is_transaction: bool,
    pub(super) report: Report,
}

/// A SELECT of one item.
#[derive(Debug)]
pub(super) struct PointRead {
    pub(super) table: TableName,
    pub(super) statement: Statement,
    /// Only affects the consumed capacity: the read is consistent in any case.
    pub(super) is_consistent: bool,
}

/// What a [`PointRead`] has found.
#[derive(Debug)]
pub(crate) struct PointItem {
    key: Key,
    copies: Copies,
    /// The size of the item; 0 if there is no item.
    size: usize,
    /// The number of bytes that are processed to filter the item and to build the response.
    pub(crate) work: usize,
}

impl PointRead {
    /// Copies the item. `total_work` is the work of the request so far; the read is refused if that is too much.
    fn select(
        &self,
        tables: &Tables,
        operation: &str,
        total_work: &mut usize,
    ) -> Result<PointItem, Error> {
        let table = tables.table(self.table.name()).ok_or_else(Error::no_table)?;
        let keys = &table.definition.keys;
        let point = Point::new(&self.statement, keys)?.filter(|_| self.statement.index.is_none());
        let point = point.ok_or_else(|| {
            Error::validation(format!("Select statements within {operation} must specify the primary key in the where clause."))
        })?;
        let key = key::of_key(keys, point.key.view())?;
        let mut copies = Copies::new(table, None);
        let row = table.row(key.key_ref());
        row.into_iter().for_each(|row| copies.push(row));
        let size = row.map_or(0, |row| row.item(keys).size());
        let operands: usize = self.statement.conditions.iter().map(Condition::operand_bytes).sum();
        let work = copies.len() * self.statement.condition_paths().len() + operands;
        if *total_work > SEARCHED_BYTES_MAX {
            return Err(Error::validation(
                "The conditions of the statements search more than 256 MB of items",
            ));
        }
        *total_work += work;
        Ok(PointItem { key, copies, size, work })
    }
}

impl PointReads {
    /// The tables that are read.
    pub(crate) fn tables(&self) -> Vec<&TableName> {
        self.reads.iter().flatten().map(|read| &read.table).collect()
    }

    pub(crate) fn select(&self, tables: &Tables) -> Result<Vec<Result<PointItem, Error>>, Error> {
        let mut work = 0;
        if !self.is_transaction {
            let reads = self.reads.iter().map(|read| read.as_ref().map_err(Error::clone));
            return Ok(reads
                .map(|read| read?.select(tables, "BatchExecuteStatement", &mut work))
                .collect());
        }
        let mut found = Vec::new();
        let mut keys = Vec::new();
        let mut bytes = 0;
        for read in self.reads.iter().flatten() {
            let item = read.select(tables, "ExecuteTransaction", &mut work)?;
            bytes += item.size;
            if bytes > TRANSACTION_BYTES_MAX {
                return Err(Error::large_transaction());
            }
            let key = (read.table.name(), item.key.clone());
            if keys.contains(&key) {
                return Err(Error::validation(
                    "Transaction request cannot include multiple operations on one item",
                ));
            }
            keys.push(key);
            found.push(Ok(item));
        }
        Ok(found)
    }

    pub(crate) fn body(&self, found: &[Result<PointItem, Error>]) -> Result<Vec<u8>, Error> {
        let mut out = Vec::new();
        let mut body = Object::new(&mut out);
        let mut consumed = Vec::new();
        put_array(body.member("Responses"), self.reads.iter().zip(found), |out, pair| {
            let (read, found) = match pair {
                (Ok(read), Ok(found)) => (read, found),
                (Err(error), _) | (_, Err(error)) => return put_failure(out, None, error),
            };
            if out.len() > JSON_BYTES_MAX {
                return put_failure(out, None, &Error::validation("The response is too large"));
            }
            let mut response = Object::new(out);
            if self.is_transaction {
                let new = || Consumed::transactional("ReadCapacityUnits");
                entry_of(&mut consumed, &read.table, new).add_transactional_read(found.size);
            } else {
                let halves = read_halves(found.size.max(1), read.is_consistent);
                entry_of(&mut consumed, &read.table, Consumed::default).add_read(None, halves);
                response.text("TableName", read.table.given());
            }
            for item in found.copies.items().filter(|item| is_selected(&read.statement, item)) {
                put_columns(response.member("Item"), &read.statement, &item);
            }
            response.end();
        });
        put_consumed(&mut body, &consumed, self.report);
        body.end();
        if self.is_transaction && out.len() > JSON_BYTES_MAX {
            Err(Error::large_transaction())
        } else {
            Ok(out)
        }
    }
}
