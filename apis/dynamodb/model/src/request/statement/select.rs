//! A SELECT in ExecuteStatement. It runs as a Scan, or as one Query after another that all fill the same page.
//!
//! `NextToken` holds a hash of the statement and the keys of the last item that was read. It needs no state on the
//! server, so any member can continue the read.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use super::plan::Plan;
use crate::digest::Digest;
use crate::error::Error;
use crate::expression::evaluate::{Values, holds};
use crate::json::{JSON_BYTES_MAX, Object};
use crate::partiql::statement::Statement;
use crate::request::fields::Report;
use crate::request::page::Page;
use crate::request::search::{Search, start_key};
use crate::tables::Tables;
use crate::tables::key::{AsKeyRef, KeyRange};
use crate::value::item::Item;
use crate::value::write::put_attributes;
use crate::value::{ValueRef, check_attributes};

/// A SELECT, before its table has been looked up.
#[derive(Debug)]
pub(crate) struct Select {
    pub(crate) statement: Statement,
    /// A hash of the statement and its parameters.
    pub(super) digest: Digest,
    /// The keys of the item after which the read continues, as the payload of a map.
    pub(super) start: Option<Vec<u8>>,
    pub(super) limit: usize,
    pub(crate) is_consistent: bool,
    pub(super) report: Report,
}

/// What a [`Select`] has copied so far.
#[derive(Debug)]
pub(crate) struct SelectPage {
    search: Search,
    /// The plan, with only those partitions that have not been begun yet.
    plan: Plan,
    pub(crate) page: Page,
}

fn invalid_token() -> Error {
    Error::validation("Invalid NextToken")
}

/// Returns the keys in `token`, which must belong to the statement with the hash `digest`.
pub(super) fn read_token(token: &str, digest: &Digest) -> Result<Vec<u8>, Error> {
    let bytes = BASE64.decode(token).map_err(|_| invalid_token())?;
    let keys = bytes
        .strip_prefix(digest)
        .ok_or_else(|| Error::validation("NextToken does not match request"))?;
    check_attributes(keys, 0).ok_or_else(invalid_token)?;
    Ok(keys.to_vec())
}

/// Whether `item` meets the conditions of `statement`.
pub(super) fn is_selected(statement: &Statement, item: &Item<'_>) -> bool {
    statement.conditions.iter().all(|condition| holds(condition, Some(item)))
}

/// Appends the attributes of `item` that `statement` selects.
pub(super) fn put_columns(out: &mut Vec<u8>, statement: &Statement, item: &Item<'_>) {
    let columns = &statement.columns;
    if columns.is_empty() {
        return put_attributes(out, item.entries());
    }
    let values = Values::new(Some(item), || columns.iter().map(|(_, path)| path).collect());
    put_attributes(
        out,
        columns.iter().filter_map(|(name, path)| Some((name.as_str(), values.get(path)?))),
    );
}

impl Select {
    pub(crate) fn select(&self, tables: &Tables) -> Result<SelectPage, Error> {
        let mut search =
            Search::of_statement(&self.statement, self.limit, self.is_consistent, self.report);
        let table = tables.table(search.table.name()).ok_or_else(Error::no_table)?;
        let source = search.source(table)?;
        if source.keys.is_multi_attribute() {
            return Err(Error::validation(
                "PartiQL is not supported on an index with multi-attribute keys",
            ));
        }
        let mut plan = Plan::new(&self.statement, source.keys)?;
        search.is_forward = plan.is_forward;
        search.check_read(&source, self.statement.condition_paths(), plan.partitions.is_some())?;
        let start = self.start.as_deref().map(ValueRef::map);
        if let (Some(start), Some(partitions)) = (start, &mut plan.partitions) {
            let hash = start.get(&source.keys.hash.name).ok_or_else(invalid_token)?.payload;
            let finished = partitions.iter().position(|it| it == hash).ok_or_else(invalid_token)?;
            partitions.drain(..finished);
        }
        let (mut range, partition) = match next_partition(&mut plan, source.index.is_some()) {
            Some((range, hash)) => (range, Some(hash)),
            None => (KeyRange::segment(0, 1), None),
        };
        if let Some(start) = start {
            let key = start_key(&source, start, true).map_err(|_| invalid_token())?;
            range.resume(key.key_ref(), plan.is_forward);
        }
        let page = search.begin(&source, range, partition);
        let mut found = SelectPage { search, plan, page };
        self.advance(&mut found);
        Ok(found)
    }

    pub(crate) fn select_more(&self, tables: &Tables, found: &mut SelectPage) -> Result<(), Error> {
        found.search.select_more(tables, &mut found.page)?;
        self.advance(found);
        Ok(())
    }

    /// Moves on to the next partition if the current partition has ended and the page has room.
    fn advance(&self, SelectPage { search, plan, page }: &mut SelectPage) {
        if page.is_complete
            && !search.is_full(page)
            && let Some((range, hash)) = next_partition(plan, self.statement.index.is_some())
        {
            page.continue_in(range, hash);
        }
    }

    pub(crate) fn body(&self, SelectPage { search, plan, page }: &SelectPage) -> Vec<u8> {
        let mut out = Vec::new();
        let mut body = Object::new(&mut out);
        let mut goes_on =
            page.goes_on || plan.partitions.as_ref().is_some_and(|rest| !rest.is_empty());
        let mut last = None;
        let items = body.member("Items");
        items.push(b'[');
        let start = items.len();
        for item in page.copies.items() {
            if items.len() >= JSON_BYTES_MAX {
                goes_on = true;
                break;
            }
            last = Some(item);
            if is_selected(&self.statement, &item) {
                if items.len() > start {
                    items.push(b',');
                }
                put_columns(items, &self.statement, &item);
            }
        }
        items.push(b']');
        if let Some(item) = last.filter(|_| goes_on) {
            let keys = page.copies.keys.attributes().chain(page.keys.attributes());
            let names: Vec<String> = keys.map(|key| key.name.clone()).collect();
            let keys = Item { visible: Some(&names), ..item }.to_attributes();
            body.text("NextToken", &BASE64.encode([&self.digest[..], &keys].concat()));
        }
        if self.report != Report::Nothing {
            search.consumed(page).put(body.member("ConsumedCapacity"), &search.table, self.report);
        }
        body.end();
        out
    }
}

/// Removes the first partition from `plan`. Returns its range, and the value of its partition key.
fn next_partition(plan: &mut Plan, is_index: bool) -> Option<(KeyRange, Vec<u8>)> {
    let hash = plan.partitions.as_mut().filter(|rest| !rest.is_empty())?.remove(0);
    Some((KeyRange::partition(&hash, plan.test.as_ref(), is_index), hash))
}
