//! TransactWriteItems and TransactGetItems.
//!
//! An invalid request is refused with a single error. A failure that depends on a table or an item cancels the
//! transaction instead, and the response gives a reason for each action.

use super::capacity::Consumed;
use super::fields::{Fields, Report, entry_of};
use super::item::{ItemRequest, Verb};
use super::lookup::{Lookup, LookupItems, check_projections};
use super::reply::{ManyWrite, Reply};
use crate::digest::digest;
use crate::error::{Error, Reason};
use crate::expression::parser::check_copied;
use crate::json::{JSON_BYTES_MAX, Object};
use crate::tables::Tables;
use crate::tables::command::{ItemWrite, Token, check_distinct};
use crate::tables::key::AsKeyRef;
use crate::tables::write::TRANSACTION_BYTES_MAX;
use crate::tape::Json;
use crate::value::read;
use crate::value::write::put_array;

/// The maximum number of actions in a transaction.
pub(super) const ACTIONS_MAX: usize = 100;
const TOKEN_LEN_MAX: usize = 36;

/// Reads `ClientRequestToken`.
pub(super) fn client_token<'a>(fields: &mut Fields<'a>) -> Result<Option<&'a str>, Error> {
    let token = fields.text("ClientRequestToken")?;
    if token == Some("") {
        fields.note("ClientRequestToken", token, "have length greater than or equal to 1");
    } else if token.is_some_and(|token| token.len() > TOKEN_LEN_MAX) {
        let constraint = format!("have length less than or equal to {TOKEN_LEN_MAX}");
        fields.note("ClientRequestToken", token, &constraint);
    }
    Ok(token)
}

/// Identifies the transaction with these `actions`. The tokens of different callers cannot collide.
pub(super) fn token_of(caller: &str, token: &str, actions: Json<'_>) -> Token {
    let mut content = Vec::new();
    // Members of JSON objects are sorted, so the order in which they were sent does not matter.
    actions.put(&mut content);
    Token { id: digest(&[caller.as_bytes(), token.as_bytes()]), content: digest(&[&content]) }
}

/// TransactWriteItems.
#[derive(Debug)]
pub(crate) struct TransactWrite {
    pub(crate) writes: Vec<ItemRequest>,
    token: Option<Token>,
    report: Report,
    reports_collection: bool,
}

impl TransactWrite {
    /// A transaction that does not report item collections.
    ///
    /// # Errors
    /// When the writes are too large.
    pub(super) fn new(
        writes: Vec<ItemRequest>,
        token: Option<Token>,
        report: Report,
    ) -> Result<TransactWrite, Error> {
        if writes.iter().map(ItemRequest::size).sum::<usize>() > TRANSACTION_BYTES_MAX {
            return Err(Error::large_transaction());
        }
        Ok(TransactWrite { writes, token, report, reports_collection: false })
    }

    /// Parses the request. `caller` is the scope of its `ClientRequestToken`.
    pub(crate) fn parse(mut fields: Fields<'_>, caller: &str) -> Result<TransactWrite, Error> {
        let token = client_token(&mut fields)?;
        let report = fields.report()?;
        let reports_collection = fields.reports_collection()?;
        let actions = fields.required_list("TransactItems", ACTIONS_MAX)?;
        fields.check()?;
        let mut writes = Vec::new();
        let mut copied_bytes = 0;
        for action in actions.iter() {
            let write = parse_action(action)?;
            copied_bytes += write.copied_bytes;
            check_copied(copied_bytes).map_err(Error::validation)?;
            writes.push(write);
        }
        let token = token.map(|token| token_of(caller, token, Json::Array(actions)));
        Ok(TransactWrite { reports_collection, ..TransactWrite::new(writes, token, report)? })
    }

    /// The writes, their token, and the reply that reports their results.
    pub(crate) fn prepare(
        &self,
        tables: &Tables,
    ) -> Result<(Vec<ItemWrite>, Option<Token>, Reply), Error> {
        let found = self.writes.iter().map(|write| tables.table(write.table.name()));
        let found: Vec<_> = found.collect::<Option<_>>().ok_or_else(Error::no_table)?;
        for (write, table) in self.writes.iter().zip(&found) {
            write.check_key(table)?;
        }
        let reports_units = self.report != Report::Nothing;
        let pairs = self.writes.iter().zip(found);
        let writes = pairs.clone().map(|(write, table)| write.write(table, reports_units));
        let writes = all_or_reasons(writes.collect())?;
        check_distinct(&writes)?;
        let reported = pairs.zip(&writes).map(|((request, table), write)| {
            let row = table.row(write.key.key_ref()).filter(|_| reports_units);
            ManyWrite {
                table: request.table.clone(),
                collection: request.collection(table).filter(|_| self.reports_collection),
                read_bytes: row.map_or(0, |row| row.item(&table.definition.keys).size()),
            }
        });
        let reported = reported.collect();
        let reply = Reply::Many { writes: reported, report: self.report, is_transaction: true };
        Ok((writes, self.token, reply))
    }
}

/// Returns all results if every action succeeded. Otherwise returns an error with a reason for each action.
pub(super) fn all_or_reasons<T>(results: Vec<Result<T, Error>>) -> Result<Vec<T>, Error> {
    if results.iter().all(Result::is_ok) {
        return results.into_iter().collect();
    }
    let reason = |result: Result<T, Error>| result.err().map_or_else(Reason::none, Reason::from);
    Err(Error::cancelled(results.into_iter().map(reason).collect()))
}

fn parse_action(action: Json<'_>) -> Result<ItemRequest, Error> {
    let object = read::object(action)?;
    let verbs = [
        ("Put", Verb::Put),
        ("Update", Verb::Update),
        ("Delete", Verb::Delete),
        ("ConditionCheck", Verb::Check),
    ];
    let given = |(name, verb)| object.get(name).filter(|it| !it.is_null()).map(|it| (it, verb));
    let mut given = verbs.into_iter().filter_map(given);
    let (Some((action, verb)), None) = (given.next(), given.next()) else {
        return Err(Error::validation(
            "TransactItems can only contain one of Check, Put, Update or Delete",
        ));
    };
    let mut fields = Fields::new(action)?;
    if verb == Verb::Update {
        fields.required("UpdateExpression");
    }
    ItemRequest::parse(&mut fields, verb)
}

/// TransactGetItems.
#[derive(Debug)]
pub(crate) struct TransactGet {
    pub(crate) lookups: Vec<Lookup>,
    report: Report,
}

impl TransactGet {
    pub(crate) fn parse(mut fields: Fields<'_>) -> Result<TransactGet, Error> {
        let report = fields.report()?;
        let actions = fields.required_list("TransactItems", ACTIONS_MAX)?;
        fields.check()?;
        let mut lookups = Vec::new();
        for action in actions.iter() {
            let Some(get) = read::object(action)?.get("Get") else {
                return Err(Error::validation("TransactItems can only contain Get"));
            };
            let mut fields = Fields::new(get)?;
            let table = fields.table_name(1)?;
            let key = fields.required("Key");
            fields.check()?;
            lookups.push(Lookup::parse(&fields, table, key)?);
            check_projections(&lookups)?;
        }
        Ok(TransactGet { lookups, report })
    }

    /// Copies all items in one step, so that they are from the same point in time.
    pub(crate) fn select(&self, tables: &Tables) -> Result<Vec<LookupItems>, Error> {
        if self.lookups.iter().any(|lookup| tables.table(lookup.table.name()).is_none()) {
            return Err(Error::no_table());
        }
        let found = self.lookups.iter().map(|lookup| lookup.begin(tables));
        let mut found = all_or_reasons(found.collect())?;
        let pairs = self.lookups.iter().zip(&found);
        let mut keys: Vec<_> =
            pairs.map(|(lookup, found)| (lookup.table.name(), &found.keys)).collect();
        keys.sort_unstable();
        if keys.windows(2).any(|pair| pair[0] == pair[1]) {
            let message = "Transaction request cannot include multiple operations on one item";
            return Err(Error::validation(message));
        }
        let mut left = TRANSACTION_BYTES_MAX;
        for (lookup, found) in self.lookups.iter().zip(&mut found) {
            let table = found.copies.table(tables, lookup.table.name())?;
            left -= found.copy_next(table, left).ok_or_else(Error::large_transaction)?;
        }
        Ok(found)
    }

    pub(crate) fn body(&self, found: &[LookupItems]) -> Result<Vec<u8>, Error> {
        let mut out = Vec::new();
        let mut body = Object::new(&mut out);
        let pairs = self.lookups.iter().zip(found);
        put_array(body.member("Responses"), pairs.clone(), |out, (lookup, found)| {
            if out.len() > JSON_BYTES_MAX {
                return;
            }
            let mut response = Object::new(out);
            for item in found.copies.items() {
                let mut selected = Vec::new();
                lookup.selection.put(&mut selected, &item);
                if selected != b"{}" {
                    response.member("Item").append(&mut selected);
                }
            }
            response.end();
        });
        if self.report != Report::Nothing {
            let mut tables = Vec::new();
            for (lookup, found) in pairs {
                let new = || Consumed::transactional("ReadCapacityUnits");
                let consumed = entry_of(&mut tables, &lookup.table, new);
                consumed.add_transactional_read(found.sizes.iter().flatten().sum());
            }
            put_array(body.member("ConsumedCapacity"), tables.iter(), |out, (table, units)| {
                units.put(out, table, self.report);
            });
        }
        body.end();
        if out.len() > JSON_BYTES_MAX { Err(Error::large_transaction()) } else { Ok(out) }
    }
}
