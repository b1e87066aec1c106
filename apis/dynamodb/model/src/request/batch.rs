//! BatchGetItem and BatchWriteItem.
//!
//! A BatchWriteItem is atomic. It never returns `UnprocessedItems`, because some clients ignore that field. As in AWS,
//! BatchGetItem leaves keys unprocessed if the response would be too large.

use super::capacity::{Consumed, read_halves};
use super::fields::{Fields, Report, TableName};
use super::item::{ItemRequest, Verb};
use super::key;
use super::lookup::{Lookup, LookupItems, check_projections};
use super::reply::{ManyWrite, Reply};
use crate::error::Error;
use crate::json::{JSON_BYTES_MAX, Object};
use crate::tables::Tables;
use crate::tables::command::ItemWrite;
use crate::tables::write::check_put;
use crate::tape::Json;
use crate::value::read;
use crate::value::write::{put_array, put_attributes};

const WRITES_MAX: usize = 25;
const READS_MAX: usize = 100;
/// The maximum size of the items in a response, the same as in AWS.
const READ_BYTES_MAX: usize = 16 << 20;
/// The total size of the items that are copied in one step. Such a step takes less than a millisecond.
const BYTES_AT_ONCE: usize = 1 << 20;

fn invalid(message: &str) -> Error {
    Error::validation(format!("1 validation error detected: {message}"))
}

/// The members of `RequestItems` by table.
fn request_items<'a>(
    fields: &Fields<'a>,
    operation: &str,
) -> Result<impl Iterator<Item = (TableName, Json<'a>)> + Clone, Error> {
    match fields.get("RequestItems").map(read::object).transpose()? {
        Some(items) if !items.is_empty() => {
            Ok(items.iter().map(|(name, json)| (TableName::new(name), json)))
        }
        _ => Err(Error::validation(format!(
            "The requestItems parameter is required for {operation}"
        ))),
    }
}

/// BatchWriteItem.
#[derive(Debug)]
pub(crate) struct BatchWrite {
    pub(crate) writes: Vec<ItemRequest>,
    report: Report,
    reports_collection: bool,
}

impl BatchWrite {
    pub(crate) fn parse(mut fields: Fields<'_>) -> Result<BatchWrite, Error> {
        let report = fields.report()?;
        let reports_collection = fields.reports_collection()?;
        fields.check()?;
        let mut writes = Vec::new();
        let items = request_items(&fields, "BatchWriteItem")?;
        let mut count = 0;
        for (table, json) in items.clone() {
            let requests = read::list(json)?;
            count += requests.len();
            if count > WRITES_MAX || requests.is_empty() {
                let (table, given) = (table.given(), json.shown());
                return Err(invalid(&format!(
                    "Value '{{{table}={given}}}' at 'requestItems' failed to satisfy constraint: Map value must satisfy constraint: [Member must have length less than or equal to {WRITES_MAX}, Member must have length greater than or equal to 1]"
                )));
            }
        }
        for (table, requests) in items {
            for request in read::list(requests)?.iter() {
                writes.push(parse_write(&table, request)?);
            }
        }
        Ok(BatchWrite { writes, report, reports_collection })
    }

    /// The writes, and the reply that reports their results.
    pub(crate) fn prepare(&self, tables: &Tables) -> Result<(Vec<ItemWrite>, Reply), Error> {
        let found = self.writes.iter().map(|write| tables.table(write.table.name()));
        let found: Vec<_> = found.collect::<Option<_>>().ok_or_else(Error::no_table)?;
        let reports_units = self.report != Report::Nothing;
        let pairs = self.writes.iter().zip(&found);
        let writes = pairs.clone().map(|(write, table)| {
            key::check_kinds(&table.definition.keys, write.attributes.view())?;
            let write = write.write(table, reports_units)?;
            check_put(table, &write).map(|()| write)
        });
        let writes: Vec<_> = writes.collect::<Result<_, _>>()?;
        if crate::tables::command::check_distinct(&writes).is_err() {
            return Err(Error::validation("Provided list of item keys contains duplicates"));
        }
        let reported = pairs.map(|(write, table)| ManyWrite {
            table: write.table.clone(),
            collection: write.collection(table).filter(|_| self.reports_collection),
            read_bytes: 0,
        });
        let reported = reported.collect();
        Ok((writes, Reply::Many { writes: reported, report: self.report, is_transaction: false }))
    }
}

fn parse_write(table: &TableName, request: Json<'_>) -> Result<ItemRequest, Error> {
    let request = read::object(request)?;
    let member = |name| request.get(name).filter(|json| !json.is_null());
    let (verb, request) = match (member("PutRequest"), member("DeleteRequest")) {
        (Some(put), None) => (Verb::Put, put),
        (None, Some(delete)) => (Verb::Delete, delete),
        _ => {
            return Err(Error::validation(
                "Supplied AttributeValue has more than one datatypes set, must contain exactly one of the supported datatypes",
            ));
        }
    };
    ItemRequest::parse_plain(table, request, verb)
}

/// BatchGetItem.
#[derive(Debug)]
pub(crate) struct BatchGet {
    pub(crate) lookups: Vec<Lookup>,
    /// For each lookup, its parameters other than the keys, as JSON. `UnprocessedKeys` repeats these parameters.
    parameters: Vec<Vec<(String, Vec<u8>)>>,
    report: Report,
}

/// What BatchGetItem has found so far.
#[derive(Debug)]
pub(crate) struct BatchItems {
    pub(crate) found: Vec<LookupItems>,
    /// The size of the items.
    bytes: usize,
    pub(crate) is_complete: bool,
}

impl BatchGet {
    pub(crate) fn parse(mut fields: Fields<'_>) -> Result<BatchGet, Error> {
        let report = fields.report()?;
        fields.check()?;
        let mut lookups = Vec::new();
        let mut parameters = Vec::new();
        let mut count = 0;
        for (table, json) in request_items(&fields, "BatchGetItem")? {
            let mut request = Fields::new(json)?;
            request.check_name("tableName", table.name(), 1);
            request.check()?;
            let keys = request.list("Keys")?.unwrap_or_default();
            count += keys.len();
            if count > READS_MAX && keys.len() <= READS_MAX {
                let message = "Too many items requested for the BatchGetItem call";
                return Err(Error::validation(message));
            }
            if count > READS_MAX || keys.is_empty() {
                let constraint = if keys.is_empty() {
                    "greater than or equal to 1".to_owned()
                } else {
                    format!("less than or equal to {READS_MAX}")
                };
                return Err(invalid(&format!(
                    "Value at 'RequestItems.{}.member.Keys' failed to satisfy constraint: Member must have length {constraint}",
                    table.given()
                )));
            }
            lookups.push(Lookup::parse(&request, table, keys.iter())?);
            check_projections(&lookups)?;
            let others = read::object(json)?.iter().filter(|(name, _)| *name != "Keys");
            let text = |json: Json<'_>| {
                let mut text = Vec::new();
                json.put(&mut text);
                text
            };
            parameters.push(others.map(|(name, json)| (name.to_owned(), text(json))).collect());
        }
        Ok(BatchGet { lookups, parameters, report })
    }

    pub(crate) fn select(&self, tables: &Tables) -> Result<BatchItems, Error> {
        if self.lookups.iter().any(|lookup| tables.table(lookup.table.name()).is_none()) {
            return Err(Error::no_table());
        }
        let found = self.lookups.iter().map(|lookup| lookup.begin(tables));
        let found = found.collect::<Result<_, _>>()?;
        let mut found = BatchItems { found, bytes: 0, is_complete: false };
        self.select_more(tables, &mut found)?;
        Ok(found)
    }

    /// Copies the next items. The batch is complete once it has all items or reaches the maximum size of a response.
    pub(crate) fn select_more(&self, tables: &Tables, batch: &mut BatchItems) -> Result<(), Error> {
        let end = batch.bytes + BYTES_AT_ONCE;
        for (lookup, found) in self.lookups.iter().zip(&mut batch.found) {
            let table = found.copies.table(tables, lookup.table.name())?;
            while !found.is_complete() {
                if batch.bytes >= end {
                    return Ok(());
                }
                let Some(size) = found.copy_next(table, READ_BYTES_MAX - batch.bytes) else {
                    batch.is_complete = true;
                    return Ok(());
                };
                batch.bytes += size;
            }
        }
        batch.is_complete = true;
        Ok(())
    }

    pub(crate) fn body(&self, batch: &BatchItems) -> Vec<u8> {
        let mut out = Vec::new();
        let mut body = Object::new(&mut out);
        let mut responses = body.object("Responses");
        let mut consumed = Vec::new();
        // For each lookup, the number of keys that the response covers.
        let mut answered = Vec::new();
        let mut is_full = false;
        for (lookup, found) in self.lookups.iter().zip(&batch.found) {
            let out = responses.member(lookup.table.given());
            out.push(b'[');
            let mut items = found.copies.items();
            let mut count = 0;
            let mut halves = 0;
            let first = out.len();
            for size in &found.sizes {
                if let Some(item) = size.and_then(|_| items.next()) {
                    let before = out.len();
                    if before > first {
                        out.push(b',');
                    }
                    lookup.selection.put(out, &item);
                    // Drop the item if it makes the response too large. The first item always fits.
                    is_full |= out.len() > JSON_BYTES_MAX;
                    if is_full {
                        out.truncate(before);
                        break;
                    }
                }
                count += 1;
                halves += read_halves(size.unwrap_or(0).max(1), lookup.is_consistent);
            }
            out.push(b']');
            answered.push(count);
            let mut units = Consumed::default();
            units.add_read(None, halves);
            consumed.push((&lookup.table, units));
        }
        responses.end();
        self.put_unprocessed(body.object("UnprocessedKeys"), &answered);
        if self.report != Report::Nothing {
            put_array(body.member("ConsumedCapacity"), consumed.iter(), |out, (table, units)| {
                units.put(out, table, self.report);
            });
        }
        body.end();
        out
    }

    /// Appends a request for the keys that are not `answered`.
    fn put_unprocessed(&self, mut tables: Object<'_>, answered: &[usize]) {
        for ((lookup, parameters), answered) in
            self.lookups.iter().zip(&self.parameters).zip(answered)
        {
            let rest = &lookup.keys[*answered..];
            if rest.is_empty() {
                continue;
            }
            let mut request = tables.object(lookup.table.given());
            put_array(request.member("Keys"), rest.iter(), |out, key| {
                put_attributes(out, key.view().entries());
            });
            for (name, json) in parameters {
                request.member(name).extend_from_slice(json);
            }
            request.end();
        }
        tables.end();
    }
}
