//! Query and Scan: parses their parameters, and checks them against a table.

use std::collections::BTreeSet;

use super::fields::{Fields, Report, TableName};
use super::item::Selection;
use super::key::{self, no_match};
use super::partition::Partition;
use crate::error::{Error, ErrorKind};
use crate::expression::key_condition::{KeyConditions, KeyTest};
use crate::expression::parser::Placeholders;
use crate::expression::tree::{Comparator, Condition, OPERAND_BYTES, Path};
use crate::expression::{condition, key_condition, legacy};
use crate::partiql::statement::Statement;
use crate::tables::definition::SecondaryIndex;
use crate::tables::index::Index;

use crate::tables::key::{AsKeyRef, Key, KeyRange, KeyRef, KeySchema};
use crate::tables::row::Row;
use crate::tables::table::Table;
use crate::tape::Json;
use crate::value::{Value, ValueRef, read};

const SEGMENTS_MAX: u64 = 1_000_000;

/// A Query or Scan, before its table has been looked up.
#[derive(Debug)]
pub(crate) struct Search {
    pub(crate) table: TableName,
    index: Option<String>,
    /// The conditions of a Query.
    pub(super) keys: Option<KeyConditions>,
    pub(super) filter: Option<Condition>,
    /// The number of paths in the filter, and its [`Condition::operand_bytes`]. The paths of the projection count as
    /// operands.
    pub(super) filter_size: (usize, usize),
    has_old_filter: bool,
    pub(super) selection: Selection,
    select: Option<String>,
    pub(super) limit: usize,
    pub(super) is_forward: bool,
    pub(crate) is_consistent: bool,
    start: Option<Value>,
    /// The number of the segment, and the number of segments.
    segment: (u64, u64),
    pub(super) report: Report,
}

impl Search {
    pub(crate) fn parse(mut fields: Fields<'_>, is_query: bool) -> Result<Search, Error> {
        let table = fields.table_name(1)?;
        let index = fields.text("IndexName")?.map(str::to_owned);
        if let Some(index) = &index {
            fields.check_name("IndexName", index, 3);
        }
        let report = fields.report()?;
        let select = fields.choice(
            "Select",
            "SPECIFIC_ATTRIBUTES, COUNT, ALL_ATTRIBUTES, ALL_PROJECTED_ATTRIBUTES",
        )?;
        let operator = fields.choice("ConditionalOperator", "OR, AND")?;
        let limit = fields.number("Limit", if is_query { 0 } else { 1 })?;
        let segment = (fields.number("Segment", 0)?, fields.number("TotalSegments", 1)?);
        if let Some(count) = segment.1.filter(|count| *count > SEGMENTS_MAX) {
            let constraint = format!("have value less than or equal to {SEGMENTS_MAX}");
            fields.note("TotalSegments", Some(&count.to_string()), &constraint);
        }
        fields.check()?;
        if limit == Some(0) {
            return Err(Error::validation(
                "1 validation error detected: Value at 'Limit' failed to satisfy constraint: Member must have value greater than or equal to 1",
            ));
        }
        let (old_filter, place) =
            if is_query { ("QueryFilter", "queryFilter") } else { ("ScanFilter", "scanFilter") };
        check_mixture(&fields, is_query, old_filter)?;
        let filter = legacy::filter(place, fields.get(old_filter), operator)?;
        let start = fields.get("ExclusiveStartKey").map(parse_start).transpose()?;
        let segment = check_segment(segment)?;
        let names = fields.get("ExpressionAttributeNames");
        let values = fields.get("ExpressionAttributeValues");
        let mut placeholders = Placeholders::new(names, values)?;
        let filter = match fields.text("FilterExpression")? {
            Some(filter) => {
                Some(condition::parse(("FilterExpression", filter), &mut placeholders)?)
            }
            None => filter,
        };
        let selection = Selection::parse(&fields, &mut placeholders)?;
        let keys = if is_query { Some(parse_keys(&fields, &mut placeholders)?) } else { None };
        check_select(&fields, select, index.is_some())?;
        placeholders.check_all_used()?;
        let mut filter_size = filter.as_ref().map_or((0, 0), |filter| {
            let mut paths = 0;
            filter.visit_paths(&mut |_| paths += 1);
            (paths, filter.operand_bytes())
        });
        // Count the projected paths too: each path is looked up in each item, and `AttributesToGet` can list over
        // 100,000 paths.
        filter_size.1 += selection.paths.len() * OPERAND_BYTES;
        Ok(Search {
            table,
            index,
            keys,
            filter,
            filter_size,
            has_old_filter: fields.get(old_filter).is_some(),
            selection,
            select: select.map(str::to_owned),
            limit: limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX),
            is_forward: fields.flag("ScanIndexForward")?.unwrap_or(true),
            is_consistent: fields.flag("ConsistentRead")?.unwrap_or(false),
            start,
            segment,
            report,
        })
    }
}

impl Search {
    /// The search that copies the items for a SELECT. The caller chooses the ranges and applies the conditions.
    pub(super) fn of_statement(
        statement: &Statement,
        limit: usize,
        is_consistent: bool,
        report: Report,
    ) -> Search {
        let paths: Vec<Path> = statement.columns.iter().map(|(_, path)| path.clone()).collect();
        let operands: usize = statement.conditions.iter().map(Condition::operand_bytes).sum();
        Search {
            table: TableName::new(&statement.table),
            index: statement.index.clone(),
            keys: None,
            filter: None,
            filter_size: (
                statement.condition_paths().len(),
                operands + paths.len() * OPERAND_BYTES,
            ),
            has_old_filter: false,
            selection: Selection { projection: None, paths },
            select: None,
            limit,
            is_forward: true,
            is_consistent,
            start: None,
            segment: (0, 1),
            report,
        }
    }
}

/// Reads `ExclusiveStartKey`.
fn parse_start(key: Json<'_>) -> Result<Value, Error> {
    read::read_attributes(key).map_err(|error| {
        let is_general = error.is_invalid_value || error.kind != ErrorKind::Validation;
        if is_general { error } else { invalid_start(&error) }
    })
}

fn invalid_start(error: &Error) -> Error {
    Error::validation(format!("The provided starting key is invalid: {}", error.message))
}

/// The number of the segment, and the number of segments.
fn check_segment(given: (Option<u64>, Option<u64>)) -> Result<(u64, u64), Error> {
    Err(Error::validation(match given {
        (None, None) => return Ok((0, 1)),
        (Some(number), Some(count)) if number < count => return Ok((number, count)),
        (Some(_), None) => "The TotalSegments parameter is required but was not present in the request when Segment parameter is present".to_owned(),
        (None, Some(_)) => "The Segment parameter is required but was not present in the request when parameter TotalSegments is present".to_owned(),
        (Some(number), Some(count)) => format!(
            "The Segment parameter is zero-based and must be less than parameter TotalSegments: Segment: {number} is not less than TotalSegments: {count}"
        ),
    }))
}

fn check_mixture(fields: &Fields<'_>, is_query: bool, old_filter: &str) -> Result<(), Error> {
    let old = ["AttributesToGet", old_filter, "ConditionalOperator"];
    if !is_query {
        return fields.check_mixture(&["ProjectionExpression", "FilterExpression"], &old);
    }
    let expressions = ["ProjectionExpression", "FilterExpression", "KeyConditionExpression"];
    let with_keys = ["AttributesToGet", old_filter, "ConditionalOperator", "KeyConditions"];
    // The legacy `KeyConditions` can be combined with any expression except `KeyConditionExpression`.
    let is_new = fields.get("KeyConditionExpression").is_some();
    fields.check_mixture(&expressions, if is_new { &with_keys } else { &old })
}

fn check_select(fields: &Fields<'_>, select: Option<&str>, has_index: bool) -> Result<(), Error> {
    let projection = ["ProjectionExpression", "AttributesToGet"];
    let projection = projection.into_iter().find(|name| fields.get(name).is_some());
    Err(Error::validation(match (select, projection) {
        (Some("SPECIFIC_ATTRIBUTES"), None) => "Must specify the AttributesToGet or ProjectionExpression when choosing to get SPECIFIC_ATTRIBUTES".to_owned(),
        (Some("ALL_PROJECTED_ATTRIBUTES"), None) if !has_index => {
            "ALL_PROJECTED_ATTRIBUTES can be used only when Querying using an IndexName".to_owned()
        }
        (Some(select), Some(projection)) if select != "SPECIFIC_ATTRIBUTES" => {
            let target = if select == "COUNT" { "only the Count" } else { select };
            format!("Cannot specify the {projection} when choosing to get {target}")
        }
        _ => return Ok(()),
    }))
}

fn parse_keys<'a>(
    fields: &Fields<'a>,
    placeholders: &mut Placeholders<'a>,
) -> Result<KeyConditions, Error> {
    match (fields.text("KeyConditionExpression")?, fields.get("KeyConditions")) {
        (Some(expression), _) => key_condition::parse(expression, placeholders),
        (None, Some(conditions)) => legacy::key_conditions(conditions),
        (None, None) => Err(Error::validation(
            "Either the KeyConditions or KeyConditionExpression parameter must be specified in the request.",
        )),
    }
}

/// The table or index that is searched.
pub(super) struct Source<'a> {
    pub(super) table: &'a Table,
    pub(super) index: Option<(&'a Index, &'a SecondaryIndex)>,
    /// The key of the index, or of the table.
    pub(super) keys: &'a KeySchema,
    /// The attributes that are returned; `None` for all.
    pub(super) visible: Option<&'a [String]>,
}

impl<'a> Source<'a> {
    /// The items in `range`, with their positions. For a Query, `hash` is the value of the partition key. This value is
    /// used to skip index entries of other partitions whose keys happen to have the same hash.
    pub(super) fn rows(
        &self,
        range: &'a KeyRange,
        hash: Option<&'a [u8]>,
        is_forward: bool,
    ) -> Box<dyn Iterator<Item = (KeyRef<'a>, &'a Row)> + 'a> {
        let table = self.table;
        let Some((index, definition)) = self.index else {
            let rows = table.scan(range).map(|row| (row.key_ref(), row));
            return if is_forward { Box::new(rows) } else { Box::new(rows.rev()) };
        };
        let has_range = definition.keys.range.is_some();
        let entries = index.scan(range);
        let is_inside = move |row: &&Row| {
            let item = row.item(&table.definition.keys);
            hash.is_none() || definition.keys.hash_value(|name| item.get(name)).as_deref() == hash
        };
        let row = move |entry: &'a Key| {
            let row = table.row(entry.item_of_entry(has_range)?).filter(is_inside)?;
            Some((entry.key_ref(), row))
        };
        if is_forward {
            Box::new(entries.filter_map(row))
        } else {
            Box::new(entries.rev().filter_map(row))
        }
    }

    /// Whether each partition has at most one item.
    pub(super) fn has_single_items(&self) -> bool {
        self.index.is_none() && self.keys.range.is_none()
    }
}

impl Search {
    fn wants_all(&self) -> bool {
        self.select.as_deref() == Some("ALL_ATTRIBUTES")
    }

    pub(super) fn counts_only(&self) -> bool {
        self.select.as_deref() == Some("COUNT")
    }

    pub(super) fn source<'a>(&self, table: &'a Table) -> Result<Source<'a>, Error> {
        let keys = &table.definition.keys;
        let Some(name) = &self.index else {
            return Ok(Source { table, index: None, keys, visible: None });
        };
        let found = table.index(name);
        let Some((index, definition)) = found.filter(|(index, _)| index.cursor.is_none()) else {
            return Err(Error::validation(if found.is_some() {
                format!("Cannot read from backfilling global secondary index: {name}")
            } else {
                format!("The table does not have the specified index: {name}")
            }));
        };
        if !definition.is_local && self.is_consistent {
            return Err(Error::validation(
                "Consistent reads are not supported on global secondary indexes",
            ));
        }
        let wants_more = self.wants_all()
            || index.visible.as_ref().is_some_and(|names| {
                let is_visible = |path: &Path| names.iter().any(|name| name == path.head());
                !self.selection.paths.iter().all(is_visible)
            });
        // Attributes that a local index does not project are read from the table.
        let visible = index.visible.as_deref().filter(|_| !(definition.is_local && wants_more));
        Ok(Source { table, index: Some((index, definition)), keys: &definition.keys, visible })
    }

    /// The range of keys that is searched. For a Query, also returns the value of the partition key.
    pub(super) fn range(&self, source: &Source<'_>) -> Result<(KeyRange, Option<Vec<u8>>), Error> {
        let Some(tests) = &self.keys else {
            let (segment, count) = self.segment;
            let mut range = KeyRange::segment(segment, count);
            if let Some(start) = &self.start {
                let start = start_key(source, start.view(), false)?;
                if !range.contains(&start) {
                    return Err(Error::validation(format!(
                        "The provided starting key is invalid: Invalid ExclusiveStartKey. Please use ExclusiveStartKey with correct Segment. TotalSegments: {count} Segment: {segment}"
                    )));
                }
                range.resume(start.key_ref(), self.is_forward);
            }
            return Ok((range, None));
        };
        let Partition { hash, test } = Partition::new(source.keys, tests)?;
        let test = test.as_ref();
        let range = |hash: &[u8]| KeyRange::partition(hash, test, source.index.is_some());
        let Some(start) = &self.start else { return Ok((range(&hash), Some(hash))) };
        let key = start_key(source, start.view(), true)?;
        let start = source.keys.hash_value(|name| start.view().get(name)).unwrap_or_default();
        let mut range = range(&start);
        let is_inside = range.contains(&key);
        range.resume(key.key_ref(), self.is_forward);
        let fault = if source.has_single_items() {
            "The provided exclusive start key is invalid"
        } else {
            let position = StartPosition {
                is_in_partition: *start == *hash,
                is_inside,
                has_later_keys: range.bounds().is_some(),
            };
            match position.fault(test) {
                Some(fault) => fault,
                None => return Ok((range, Some(hash))),
            }
        };
        Err(Error::validation(fault))
    }

    /// Refuses attributes that the index does not project, in two places: the filter of a Query, and the projection of
    /// a read from a global index. In the filter of a Scan, such attributes count as absent.
    fn check_projected(
        &self,
        filter: &[&Path],
        index: &SecondaryIndex,
        visible: &[String],
    ) -> Result<(), Error> {
        let name = &index.name;
        let filtered: BTreeSet<&str> = hidden(filter.iter().copied(), visible).collect();
        if !filtered.is_empty() {
            let names = Vec::from_iter(filtered).join(", ");
            return Err(Error::invalid(format_args!(
                "Secondary index {name} does not project one or more filter attributes: [{names}]"
            )));
        }
        let mut selected: Vec<&str> = hidden(&self.selection.paths, visible).collect();
        selected.dedup();
        if !index.is_local && !selected.is_empty() {
            let names = selected.join(", ");
            return Err(Error::invalid(format_args!(
                "Global secondary index {name} does not project [{names}]"
            )));
        }
        Ok(())
    }

    /// Refuses attributes that the index does not project, and paths to values nested inside key attributes. In a
    /// Query, also refuses filters on key attributes.
    pub(super) fn check_paths(&self, source: &Source<'_>) -> Result<(), Error> {
        if let Some((_, index)) = source.index
            && source.visible.is_some()
            && self.wants_all()
        {
            return Err(Error::invalid(format_args!(
                "Select type ALL_ATTRIBUTES is not supported for global secondary index {} because its projection type is not ALL",
                index.name
            )));
        }
        let mut paths: Vec<&Path> = Vec::new();
        if let Some(filter) = &self.filter {
            filter.visit_paths(&mut |path| paths.push(path));
        }
        if let Some(path) = paths.iter().find(|path| source.keys.has(path.head()))
            && self.keys.is_some()
        {
            let filter = if self.has_old_filter { "QueryFilter" } else { "Filter Expression" };
            return Err(Error::validation(format!(
                "{filter} can only contain non-primary key attributes: Primary key attribute: {}",
                path.head()
            )));
        }
        self.check_read(source, paths, self.keys.is_some())
    }

    /// Checks the `paths` of a filter and the selected paths against the index and the keys.
    pub(super) fn check_read<'a>(
        &'a self,
        source: &Source<'_>,
        mut paths: Vec<&'a Path>,
        is_query: bool,
    ) -> Result<(), Error> {
        if let Some((index, definition)) = source.index
            && let Some(visible) = &index.visible
        {
            self.check_projected(if is_query { &paths } else { &[] }, definition, visible)?;
        }
        paths.extend(&self.selection.paths);
        key::check_paths(source.table, &paths)
    }
}

/// The top-level attributes of `paths` that are not `visible`.
fn hidden<'a>(
    paths: impl IntoIterator<Item = &'a Path>,
    visible: &[String],
) -> impl Iterator<Item = &'a str> {
    let heads = paths.into_iter().map(Path::head);
    heads.filter(|head| !visible.iter().any(|name| name == head))
}

/// The position of `ExclusiveStartKey` relative to the range of a Query.
struct StartPosition {
    /// Whether the key is in the partition that is read.
    is_in_partition: bool,
    /// Whether the key is in the range that is read.
    is_inside: bool,
    /// Whether the range can contain keys after this one.
    has_later_keys: bool,
}

impl StartPosition {
    /// The error message if a Query cannot resume from the start key. `test` is the Query's condition on the sort key.
    fn fault(&self, test: Option<&KeyTest>) -> Option<&'static str> {
        const OUTSIDE: &str =
            "The provided starting key is outside query boundaries based on provided conditions";
        let &StartPosition { is_in_partition, is_inside, has_later_keys } = self;
        let at_end = match test {
            None => return (!is_in_partition).then_some(OUTSIDE),
            Some(KeyTest::Compare(Comparator::Equal, _)) => {
                Some("The provided exclusive start key is invalid")
            }
            Some(KeyTest::BeginsWith(_)) => Some(OUTSIDE),
            Some(_) => None,
        };
        match at_end {
            _ if is_inside && has_later_keys && is_in_partition => None,
            Some(fault) if is_inside && is_in_partition => Some(fault),
            _ if is_inside && (has_later_keys || at_end.is_some()) => {
                Some("The query can return at most one row and cannot be restarted")
            }
            _ => Some("The provided starting key does not match the range key predicate"),
        }
    }
}

/// The key in `ExclusiveStartKey`. An item with this key need not exist.
pub(super) fn start_key(
    source: &Source<'_>,
    start: ValueRef<'_>,
    is_query: bool,
) -> Result<Key, Error> {
    let keys = &source.table.definition.keys;
    let own = |schema: &KeySchema| key::select(start, |name| schema.has(name));
    let is_known = |name: &str| keys.has(name) || source.keys.has(name);
    let searched = own(source.keys);
    let searched = ValueRef::map(&searched);
    let parts = key::of_key(keys, ValueRef::map(&own(keys)))
        .and_then(|item| key::of_key(source.keys, searched).map(|_| item))
        .and_then(|item| {
            let all_known = start.entries().all(|(name, _)| is_known(name));
            if all_known { Ok(item) } else { Err(no_match()) }
        });
    let item = parts.map_err(|error| {
        if is_query || source.index.is_some() {
            Error::validation("The provided starting key is invalid")
        } else {
            invalid_start(&error)
        }
    })?;
    let Some((_, index)) = source.index else { return Ok(item) };
    let entry = index.keys.entry(&item.bytes, |name| searched.get(name));
    entry.ok_or_else(|| Error::validation("The provided starting key is invalid"))
}
