//! The page of a Query or Scan.
//!
//! A page ends after `Limit` items, after 1 MB, or when the filter has searched too many bytes. All three limits also
//! count the items that the filter rejects. The items are copied in steps, and the tables may change between steps. The
//! filter runs after all items have been copied.

use super::capacity::{Consumed, READ_UNIT_BYTES, read_halves};
use super::copies::Copies;
use super::fields::Report;
use super::search::{Search, Source};
use crate::error::Error;
use crate::expression::evaluate::holds;
use crate::json::{JSON_BYTES_MAX, Object};
use crate::tables::Tables;
use crate::tables::key::{KeyRange, KeySchema};
use crate::tables::row::Row;
use crate::value::item::Item;
use crate::value::write::put_attributes;

const PAGE_BYTES_MAX: usize = 1024 * 1024;
/// The number of items that are copied in one step. Writes are blocked during a step. A step takes half a millisecond,
/// or a full millisecond if the items are found through an index.
const ROWS_AT_ONCE: usize = 500;
/// A step ends early once its items reach this total size. The size is that of the whole items: even if an index
/// projects only a few attributes, the step has to search each item for them.
const BYTES_AT_ONCE: usize = 4 << 20;
/// The maximum number of bytes that the filter searches for a page. Each path in the filter may search a large part of
/// an item.
pub(super) const SEARCHED_BYTES_MAX: usize = 256 << 20;

/// The items collected for a page so far, not yet filtered.
#[derive(Debug)]
pub(crate) struct Page {
    /// Copies of the page's items. If the response needs only a count, only the last item is kept.
    pub(super) copies: Copies,
    /// If the request reads an index: the name of the index, and whether it is local.
    index: Option<(String, bool)>,
    /// The key of the index, or of the table.
    pub(super) keys: KeySchema,
    /// The part of the range that is still to be read.
    range: KeyRange,
    /// The value of the partition key, unless the request is a Scan.
    partition: Option<Vec<u8>>,
    scanned: usize,
    table_bytes: usize,
    /// The size of the items that a local index fetches from the table, each rounded up to whole read units.
    fetched_bytes: usize,
    index_bytes: usize,
    searched_bytes: usize,
    pub(crate) is_complete: bool,
    /// Whether the key range extends beyond the page, even if the rest of the range has no items. As in AWS, the
    /// response then has a `LastEvaluatedKey`.
    pub(super) goes_on: bool,
}

impl Page {
    /// The number of bytes that are processed to make the response.
    pub(crate) fn work(&self) -> usize {
        self.copies.len() + self.searched_bytes
    }

    /// Reopens a complete page, so that the items of another partition are added to it.
    pub(super) fn continue_in(&mut self, range: KeyRange, partition: Vec<u8>) {
        self.range = range;
        self.partition = Some(partition);
        self.is_complete = false;
    }
}

impl Search {
    pub(crate) fn select(&self, tables: &Tables) -> Result<Page, Error> {
        let table = tables.table(self.table.name()).ok_or_else(Error::no_table)?;
        let source = self.source(table)?;
        let (range, partition) = self.range(&source)?;
        self.check_paths(&source)?;
        Ok(self.begin(&source, range, partition))
    }

    /// Begins a page, and copies the first items of `range`.
    pub(super) fn begin(
        &self,
        source: &Source<'_>,
        range: KeyRange,
        partition: Option<Vec<u8>>,
    ) -> Page {
        let mut page = Page {
            copies: Copies::new(source.table, source.visible),
            index: source.index.map(|(_, index)| (index.name.clone(), index.is_local)),
            keys: source.keys.clone(),
            range,
            partition,
            scanned: 0,
            table_bytes: 0,
            fetched_bytes: 0,
            index_bytes: 0,
            searched_bytes: 0,
            is_complete: false,
            goes_on: false,
        };
        self.read(source, &mut page);
        page
    }

    /// Whether the page has reached one of its limits.
    pub(super) fn is_full(&self, page: &Page) -> bool {
        page.table_bytes + page.index_bytes >= PAGE_BYTES_MAX
            || page.searched_bytes >= SEARCHED_BYTES_MAX
            || page.scanned >= self.limit
    }

    /// Copies the next items.
    ///
    /// # Errors
    /// When the table or the index was deleted since the previous step.
    pub(crate) fn select_more(&self, tables: &Tables, page: &mut Page) -> Result<(), Error> {
        let source = self.source(page.copies.table(tables, self.table.name())?)?;
        if *source.keys != page.keys {
            return Err(Error::no_table());
        }
        self.read(&source, page);
        Ok(())
    }

    fn read(&self, source: &Source<'_>, page: &mut Page) {
        let range = page.range.clone();
        let partition = page.partition.clone();
        let mut rows = source.rows(&range, partition.as_deref(), self.is_forward);
        let mut last = None;
        let mut bytes = 0;
        for _ in 0..ROWS_AT_ONCE {
            let Some((key, row)) = rows.next() else {
                page.is_complete = true;
                page.goes_on = false;
                return;
            };
            self.add(source, page, row);
            last = Some(key);
            page.is_complete = self.is_full(page);
            bytes += row.attributes().len();
            if page.is_complete || bytes >= BYTES_AT_ONCE {
                break;
            }
        }
        if let Some(key) = last {
            page.range.resume(key, self.is_forward);
        }
        // Assume that more items follow, unless this is a Query that uses no index. For such a Query, the end of the
        // range is known, so check whether any of the range is left.
        let is_open = partition.is_none() || source.index.is_some();
        page.goes_on = is_open || !source.has_single_items() && page.range.bounds().is_some();
    }

    fn add(&self, source: &Source<'_>, page: &mut Page, row: &Row) {
        let item = row.item(&source.table.definition.keys);
        page.scanned += 1;
        match source.index {
            None => page.table_bytes += item.size(),
            Some((index, _)) => {
                page.index_bytes += Item { visible: index.visible.as_deref(), ..item }.size();
                // Attributes that a local index does not project are read from the table.
                if source.visible.is_none() && index.visible.is_some() {
                    page.table_bytes += item.size();
                    page.fetched_bytes += item.size().next_multiple_of(READ_UNIT_BYTES);
                }
            }
        }
        if self.only_counts_all() {
            page.copies.clear();
        }
        let before = page.copies.len();
        page.copies.push(row);
        let copied = page.copies.len() - before;
        let (paths, operand_bytes) = self.filter_size;
        page.searched_bytes += paths * copied + operand_bytes;
    }

    /// Whether the response needs only the number of items read.
    fn only_counts_all(&self) -> bool {
        self.counts_only() && self.filter.is_none()
    }

    pub(crate) fn body(&self, page: &Page) -> Vec<u8> {
        let mut out = Vec::new();
        let mut body = Object::new(&mut out);
        let mut count = 0;
        let mut scanned = 0;
        let mut last = None;
        let mut items = Vec::new();
        for item in page.copies.items() {
            scanned += 1;
            last = Some(item);
            if self.filter.as_ref().is_none_or(|filter| holds(filter, Some(&item))) {
                if count > 0 && !self.counts_only() {
                    items.push(b',');
                }
                count += 1;
                if !self.counts_only() {
                    self.selection.put(&mut items, &item);
                }
            }
            if items.len() >= JSON_BYTES_MAX {
                break;
            }
        }
        if self.only_counts_all() {
            count = page.scanned;
            scanned = page.scanned;
        }
        body.plain("Count", count);
        body.plain("ScannedCount", scanned);
        if !self.counts_only() {
            let out = body.member("Items");
            out.push(b'[');
            out.append(&mut items);
            out.push(b']');
        }
        if let Some(item) = last.filter(|_| page.goes_on || scanned < page.scanned) {
            let index = page.keys.attributes().filter(|it| !page.copies.keys.has(&it.name));
            let names = page.copies.keys.attributes().chain(index).map(|it| &*it.name);
            let attributes = names.filter_map(|name| Some((name, item.get(name)?)));
            put_attributes(body.member("LastEvaluatedKey"), attributes);
        }
        if self.report != Report::Nothing {
            let consumed = self.consumed(page);
            consumed.put(body.member("ConsumedCapacity"), &self.table, self.report);
        }
        body.end();
        out
    }

    pub(super) fn consumed(&self, page: &Page) -> Consumed {
        let halves = |bytes: usize| read_halves(bytes, self.is_consistent);
        let mut consumed = Consumed::default();
        match &page.index {
            None => consumed.add_read(None, halves(page.table_bytes.max(1))),
            Some((name, is_local)) => {
                consumed.add_read(None, halves(page.fetched_bytes));
                consumed.add_read(Some((name, *is_local)), halves(page.index_bytes.max(1)));
            }
        }
        consumed
    }
}
