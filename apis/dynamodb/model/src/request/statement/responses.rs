//! The response to BatchExecuteStatement, which has a result or an error for each statement.

use crate::error::{Error, ErrorKind};
use crate::json::{JSON_BYTES_MAX, Object};
use crate::request::capacity::Consumed;
use crate::request::fields::{Report, TableName, entry_of};
use crate::tables::outcome::{Done, Outcome};
use crate::value::ValueRef;
use crate::value::write::{put_array, put_attributes};

/// Turns the results of the writes of a batch into the response.
#[derive(Debug, Clone)]
pub struct BatchResponder {
    /// For each statement, its table, or the reason why the statement could not be parsed.
    pub(super) statements: Vec<Result<TableName, Error>>,
    pub(super) report: Report,
}

impl BatchResponder {
    /// The body of the response. `results` has one element for each write of the batch, in the same order.
    pub fn body(&self, results: &[Result<Outcome, Error>]) -> Vec<u8> {
        let mut out = Vec::new();
        let mut body = Object::new(&mut out);
        let mut results = results.iter();
        let mut consumed = Vec::new();
        put_array(body.member("Responses"), self.statements.iter(), |out, statement| {
            let table = match statement {
                Ok(table) => table,
                Err(error) => return put_failure(out, None, error),
            };
            let written = match results.next().expect("each write has a result") {
                Ok(Outcome(Done::Written(written))) => written.first(),
                Ok(_) => None,
                Err(error) => return put_failure(out, Some(table), error),
            };
            let has_room = out.len() < JSON_BYTES_MAX;
            let mut response = Object::new(out);
            response.text("TableName", table.given());
            if let Some(item) = written.and_then(|it| it.attributes.as_ref()).filter(|_| has_room) {
                put_attributes(response.member("Item"), ValueRef::map(item).entries());
            }
            response.end();
            if let Some(units) = written.and_then(|it| it.units.as_ref()) {
                entry_of(&mut consumed, table, Consumed::default).add_write(units);
            }
        });
        put_consumed(&mut body, &consumed, self.report);
        body.end();
        out
    }
}

/// Appends the response to a statement that failed. As at AWS, the table is named only if the statement was executed.
pub(super) fn put_failure(out: &mut Vec<u8>, table: Option<&TableName>, error: &Error) {
    let has_room = out.len() < JSON_BYTES_MAX;
    let mut response = Object::new(out);
    let was_executed =
        matches!(error.kind, ErrorKind::ConditionalCheckFailed | ErrorKind::DuplicateItem);
    if let Some(table) = table.filter(|_| was_executed) {
        response.text("TableName", table.given());
    }
    let code = match error.kind {
        ErrorKind::ConditionalCheckFailed => "ConditionalCheckFailed",
        ErrorKind::DuplicateItem => "DuplicateItem",
        ErrorKind::ResourceNotFound => "ResourceNotFound",
        ErrorKind::ItemCollectionSizeLimitExceeded => "ItemCollectionSizeLimitExceeded",
        ErrorKind::AccessDenied | ErrorKind::UnrecognizedClient => "AccessDenied",
        _ => "ValidationError",
    };
    let mut inner = response.object("Error");
    inner.text("Code", code);
    inner.text("Message", &error.message);
    if let Some(item) = error.item.as_ref().filter(|_| has_room) {
        put_attributes(inner.member("Item"), ValueRef::map(item).entries());
    }
    inner.end();
    response.end();
}

/// Appends the capacity that was consumed in each table, if the request asked for it.
pub(super) fn put_consumed(
    body: &mut Object<'_>,
    tables: &[(&TableName, Consumed)],
    report: Report,
) {
    if report != Report::Nothing {
        put_array(body.member("ConsumedCapacity"), tables.iter(), |out, (table, units)| {
            units.put(out, table, report)
        });
    }
}
