//! Builds the responses to executed commands.

use super::capacity::Consumed;
use super::describe::put_table;
use super::fields::{Report, TableName, entry_of};
use super::nominal::put_backups;
use crate::json::Object;
use crate::tables::outcome::Written;
use crate::tables::outcome::{Done, Outcome};
use crate::value::write::{put_array, put_attributes, put_value};
use crate::value::{Value, ValueRef};

/// Turns the results of a command into a response.
#[derive(Debug, Clone)]
pub(crate) enum Reply {
    /// PutItem, UpdateItem, DeleteItem.
    Item {
        table: TableName,
        report: Report,
        /// The partition key, if `ItemCollectionMetrics` are returned.
        collection: Option<(String, Value)>,
    },
    /// BatchWriteItem and TransactWriteItems.
    Many { writes: Vec<ManyWrite>, report: Report, is_transaction: bool },
    /// ExecuteStatement.
    Statement { table: TableName, report: Report },
    /// ExecuteTransaction, with the reply to the equivalent TransactWriteItems.
    Statements(Box<Reply>),
    /// `TableDescription`, with this status.
    Table { status: &'static str, region: String, is_encrypted: bool },
    /// UpdateTimeToLive.
    Expiry { attribute: String, is_enabled: bool },
    /// UpdateContinuousBackups.
    Backups,
    /// An object without members.
    Empty,
    /// TagResource and UntagResource have an empty body.
    Nothing,
}

/// One of several writes.
#[derive(Debug, Clone)]
pub(crate) struct ManyWrite {
    pub(crate) table: TableName,
    /// The partition key, if `ItemCollectionMetrics` are returned.
    pub(crate) collection: Option<(String, Value)>,
    /// The size of the item. It is needed for a repeated transaction, which is charged only for reading its items.
    pub(crate) read_bytes: usize,
}

impl Reply {
    /// The body of the response, given the result of the command.
    pub(crate) fn body(&self, Outcome(done): &Outcome) -> Vec<u8> {
        let mut out = Vec::new();
        if matches!(self, Reply::Nothing) {
            return out;
        }
        let mut body = Object::new(&mut out);
        self.put(&mut body, done);
        body.end();
        out
    }

    /// Appends the members of the response.
    fn put(&self, body: &mut Object<'_>, done: &Done) {
        let written = if let Done::Written(written) = done { &written[..] } else { &[] };
        match self {
            Reply::Statement { table, report } => {
                let items = written.iter().filter_map(|written| written.attributes.as_ref());
                put_array(body.member("Items"), items, |out, item| {
                    put_attributes(out, ValueRef::map(item).entries())
                });
                written.iter().for_each(|written| put_units(body, written, table, *report));
            }
            Reply::Statements(transaction) => {
                body.member("Responses").extend_from_slice(b"[]");
                transaction.put(body, done);
            }
            Reply::Item { table, report, collection } => {
                if let Some(written) = written.first() {
                    put_item(body, written, table, *report);
                }
                if let Some((name, value)) = collection {
                    put_collection(body.member("ItemCollectionMetrics"), name, value);
                }
            }
            Reply::Many { writes, report, is_transaction } => {
                if !is_transaction {
                    body.object("UnprocessedItems").end();
                }
                put_collections(body, writes);
                if *report != Report::Nothing {
                    let consumed = match done {
                        Done::Repeated => consumed_by_repetition(writes),
                        _ => consumed(writes, written, *is_transaction),
                    };
                    put_array(body.member("ConsumedCapacity"), consumed.iter(), |out, it| {
                        it.1.put(out, it.0, *report);
                    });
                }
            }
            Reply::Table { status, region, is_encrypted } => {
                if let Done::Table(table) = done {
                    put_table(
                        body.member("TableDescription"),
                        table,
                        region,
                        status,
                        *is_encrypted,
                    );
                }
            }
            Reply::Expiry { attribute, is_enabled } => {
                let mut expiry = body.object("TimeToLiveSpecification");
                expiry.text("AttributeName", attribute);
                expiry.plain("Enabled", is_enabled);
                expiry.end();
            }
            Reply::Backups => {
                if let Done::Table(table) = done {
                    put_backups(body, table.definition.settings.enabled_recovery_days());
                }
            }
            Reply::Empty | Reply::Nothing => {}
        }
    }
}

fn put_item(body: &mut Object<'_>, written: &Written, table: &TableName, report: Report) {
    if let Some(attributes) = &written.attributes {
        put_attributes(body.member("Attributes"), ValueRef::map(attributes).entries());
    }
    put_units(body, written, table, report);
}

fn put_units(body: &mut Object<'_>, written: &Written, table: &TableName, report: Report) {
    if let Some(units) = &written.units {
        let mut consumed = Consumed::default();
        consumed.add_write(units);
        consumed.put(body.member("ConsumedCapacity"), table, report);
    }
}

/// Appends an item collection. Quorate does not limit the size of collections, so it always reports the lowest size
/// estimate.
fn put_collection(out: &mut Vec<u8>, name: &str, value: &Value) {
    let mut collection = Object::new(out);
    let mut key = collection.object("ItemCollectionKey");
    put_value(key.member(name), value.view());
    key.end();
    collection.member("SizeEstimateRangeGB").extend_from_slice(b"[0.0,1.0]");
    collection.end();
}

/// Appends the item collections that `writes` change, by table.
fn put_collections(body: &mut Object<'_>, writes: &[ManyWrite]) {
    let mut tables = Vec::new();
    for write in writes {
        let Some(collection) = &write.collection else { continue };
        let collections: &mut Vec<_> = entry_of(&mut tables, &write.table, Vec::new);
        if !collections.contains(&collection) {
            collections.push(collection);
        }
    }
    if tables.is_empty() {
        return;
    }
    let mut object = body.object("ItemCollectionMetrics");
    for (table, collections) in tables {
        put_array(object.member(table.given()), collections.into_iter(), |out, (name, value)| {
            put_collection(out, name, value);
        });
    }
    object.end();
}

/// The capacity that the writes consumed, by table.
fn consumed<'a>(
    writes: &'a [ManyWrite],
    written: &[Written],
    is_transaction: bool,
) -> Vec<(&'a TableName, Consumed)> {
    let mut tables = Vec::new();
    for (write, written) in writes.iter().zip(written) {
        let consumed = entry_of(&mut tables, &write.table, || {
            if is_transaction {
                Consumed::transactional("WriteCapacityUnits")
            } else {
                Consumed::default()
            }
        });
        written.units.iter().for_each(|units| consumed.add_write(units));
    }
    tables
}

/// The capacity that is charged for repeating an already executed transaction, by table.
fn consumed_by_repetition(writes: &[ManyWrite]) -> Vec<(&TableName, Consumed)> {
    let mut tables = Vec::new();
    for write in writes {
        let new = || Consumed::transactional("ReadCapacityUnits");
        entry_of(&mut tables, &write.table, new).add_transactional_read(write.read_bytes);
    }
    tables
}
