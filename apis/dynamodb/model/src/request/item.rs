//! PutItem, UpdateItem and DeleteItem, both on their own and within batches and transactions. This file also selects
//! the attributes that a read returns.

use std::collections::BTreeSet;

use super::fields::{Fields, Report, TableName};
use super::key;
use super::reply::Reply;
use crate::error::Error;
use crate::expression::parser::Placeholders;
use crate::expression::tree::{Condition, Path, Projection, Update};
use crate::expression::{condition, evaluate, legacy, projection, update};
use crate::tables::Tables;
use crate::tables::command::{Action, ItemWrite, Returns};
use crate::tables::index::Index;
use crate::tables::table::Table;
use crate::tape::Json;
use crate::value::item::{ITEM_BYTES_MAX, Item};
use crate::value::write::put_attributes;
use crate::value::{Kind, Value, ValueRef, read};

/// What a request does to an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verb {
    Put,
    Update,
    Delete,
    /// A `ConditionCheck`, which exists only in transactions.
    Check,
}

/// A write to an item, before its table has been looked up.
#[derive(Debug)]
pub(crate) struct ItemRequest {
    pub(crate) table: TableName,
    pub(super) verb: Verb,
    /// The item or its key, as a map.
    pub(crate) attributes: Value,
    pub(super) update: Update,
    pub(super) condition: Option<Condition>,
    pub(super) returns: Returns,
    pub(super) returns_on_failure: bool,
    /// The size of the names and values in the expressions, repetitions included.
    pub(crate) copied_bytes: usize,
}

/// PutItem, UpdateItem or DeleteItem.
#[derive(Debug)]
pub(crate) struct ItemOperation {
    pub(crate) item: ItemRequest,
    report: Report,
    reports_collection: bool,
}

/// The size of an item in a request.
fn size(attributes: &Value) -> usize {
    attributes.view().entries().map(|(name, value)| name.len() + value.size()).sum()
}

/// Refuses a new item that is too large.
pub(super) fn check_item_size(item: &Value) -> Result<(), Error> {
    if size(item) > ITEM_BYTES_MAX {
        return Err(Error::validation("Item size has exceeded the maximum allowed size"));
    }
    Ok(())
}

impl Verb {
    /// The parameter with the item or its key.
    fn parameter(self) -> &'static str {
        if self == Verb::Put { "Item" } else { "Key" }
    }

    /// Reads the item or its key from the value of the parameter.
    fn read(self, attributes: Option<Json<'_>>) -> Result<Value, Error> {
        let attributes = attributes.map(read::read_attributes).transpose()?;
        let attributes = attributes.unwrap_or_else(|| Value::new(Kind::M, Vec::new()));
        if self == Verb::Put {
            check_item_size(&attributes)?;
        }
        Ok(attributes)
    }
}

impl ItemOperation {
    pub(crate) fn parse(mut fields: Fields<'_>, verb: Verb) -> Result<ItemOperation, Error> {
        let report = fields.report()?;
        let reports_collection = fields.reports_collection()?;
        let item = ItemRequest::parse(&mut fields, verb)?;
        if verb == Verb::Update && update::written_size(&item.update) > ITEM_BYTES_MAX {
            return Err(Error::large_update());
        }
        Ok(ItemOperation { item, report, reports_collection })
    }

    /// The write, and the reply that reports its result.
    pub(crate) fn prepare(&self, tables: &Tables) -> Result<(ItemWrite, Reply), Error> {
        let table = tables.table(self.item.table.name()).ok_or_else(Error::no_table)?;
        let write = self.item.write(table, self.report != Report::Nothing)?;
        let collection = self.item.collection(table).filter(|_| self.reports_collection);
        let reply = Reply::Item { table: self.item.table.clone(), report: self.report, collection };
        Ok((write, reply))
    }

    /// Whether executing the request twice could do harm. A retry could apply an increment twice, or remove data that
    /// another client has written since. For example, a client releases a lock with an unconditional delete. A retry of
    /// that delete could remove the lock after another client has acquired it.
    pub(crate) fn must_run_once(&self) -> bool {
        let ItemRequest { verb, update, condition, .. } = &self.item;
        let removes = *verb == Verb::Delete || update.removes_any();
        update.accumulates() || (removes && condition.is_none())
    }
}

impl ItemRequest {
    /// Parses a standalone request, or one action of a transaction.
    pub(crate) fn parse(fields: &mut Fields<'_>, verb: Verb) -> Result<ItemRequest, Error> {
        let table = fields.table_name(1)?;
        let attributes = fields.required(verb.parameter());
        let returns = fields
            .choice("ReturnValues", "ALL_NEW, UPDATED_OLD, ALL_OLD, NONE, UPDATED_NEW")?
            .unwrap_or("NONE");
        let operator = fields.choice("ConditionalOperator", "OR, AND")?;
        let on_failure = fields.choice("ReturnValuesOnConditionCheckFailure", "ALL_OLD, NONE")?;
        if verb == Verb::Check {
            fields.required("ConditionExpression");
        }
        fields.check()?;
        let attributes = verb.read(attributes)?;
        if verb == Verb::Update {
            let expressions = ["UpdateExpression", "ConditionExpression"];
            let old = ["AttributeUpdates", "Expected", "ConditionalOperator"];
            fields.check_mixture(&expressions, &old)?;
        } else {
            fields.check_mixture(&["ConditionExpression"], &["Expected", "ConditionalOperator"])?;
        }
        let returns = match returns {
            "NONE" => Returns::Nothing,
            "ALL_OLD" => Returns::AllOld,
            _ if verb != Verb::Update => {
                return Err(Error::validation("ReturnValues can only be ALL_OLD or NONE"));
            }
            "UPDATED_OLD" => Returns::UpdatedOld,
            "ALL_NEW" => Returns::AllNew,
            _ => Returns::UpdatedNew,
        };
        let (update, condition, copied_bytes) = parse_expressions(fields, verb, operator)?;
        Ok(ItemRequest {
            table,
            verb,
            attributes,
            update,
            condition,
            returns,
            returns_on_failure: on_failure == Some("ALL_OLD"),
            copied_bytes,
        })
    }

    /// Reads an action of a batch, which has no parameters besides the item or its key.
    pub(crate) fn parse_plain(
        table: &TableName,
        request: Json<'_>,
        verb: Verb,
    ) -> Result<ItemRequest, Error> {
        let mut fields = Fields::new(request)?;
        fields.check_name("TableName", table.name(), 1);
        let attributes = fields.required(verb.parameter());
        fields.check()?;
        Ok(ItemRequest {
            table: table.clone(),
            verb,
            attributes: verb.read(attributes)?,
            update: Update::default(),
            condition: None,
            returns: Returns::Nothing,
            returns_on_failure: false,
            copied_bytes: 0,
        })
    }

    pub(crate) fn is_delete(&self) -> bool {
        matches!(self.verb, Verb::Delete | Verb::Check)
    }

    /// The size of the data in the request, as DynamoDB counts it.
    pub(crate) fn size(&self) -> usize {
        size(&self.attributes) + update::written_size(&self.update)
    }

    /// The partition key that identifies the item collection that the request changes. Only tables with local indexes
    /// have item collections.
    pub(crate) fn collection(&self, table: &Table) -> Option<(String, Value)> {
        let mut indexes = table.indexes.iter().filter_map(Index::secondary);
        if self.verb == Verb::Check || !indexes.any(|index| index.is_local) {
            return None;
        }
        let hash = &table.definition.keys.hash.name;
        Some((hash.clone(), self.attributes.view().get(hash)?.to_value()))
    }

    /// Refuses an empty key. In a transaction, an empty key fails the whole request rather than one action.
    pub(crate) fn check_key(&self, table: &Table) -> Result<(), Error> {
        key::check_not_empty(&table.definition.keys, self.attributes.view())
    }

    /// The write to `table`.
    pub(crate) fn write(&self, table: &Table, reports_units: bool) -> Result<ItemWrite, Error> {
        let keys = &table.definition.keys;
        let key = if self.verb == Verb::Put {
            key::of_item(keys, self.attributes.view())?
        } else {
            key::of_key(keys, self.attributes.view())?
        };
        key::check_update(table, &self.update)?;
        if let Some(condition) = &self.condition {
            let mut paths = Vec::new();
            condition.visit_paths(&mut |path| paths.push(path));
            key::check_paths(table, &paths)?;
        }
        let action = match self.verb {
            Verb::Put => Action::Put(key::others(keys, self.attributes.view())),
            Verb::Update => Action::Update(self.update.clone()),
            Verb::Delete => Action::Delete,
            Verb::Check => Action::Check,
        };
        Ok(ItemWrite {
            table: table.id,
            key,
            action,
            condition: self.condition.clone(),
            returns: self.returns,
            returns_on_failure: self.returns_on_failure,
            reports_units,
        })
    }
}

/// Parses the update and the condition. Also returns the size of the values in them.
fn parse_expressions(
    fields: &Fields<'_>,
    verb: Verb,
    operator: Option<&str>,
) -> Result<(Update, Option<Condition>, usize), Error> {
    let names = fields.get("ExpressionAttributeNames");
    let values = fields.get("ExpressionAttributeValues");
    let mut placeholders = Placeholders::new(names, values)?;
    let update = match (fields.text("UpdateExpression")?, fields.get("AttributeUpdates")) {
        _ if verb != Verb::Update => Update::default(),
        (Some(expression), _) => update::parse(expression, &mut placeholders)?,
        (None, Some(updates)) => legacy::attribute_updates(updates)?,
        (None, None) => Update::default(),
    };
    let condition = match fields.text("ConditionExpression")? {
        Some(expression) => {
            Some(condition::parse(("ConditionExpression", expression), &mut placeholders)?)
        }
        None => legacy::expected(fields.get("Expected"), operator)?,
    };
    placeholders.check_all_used()?;
    Ok((update, condition, placeholders.copied_bytes))
}

/// The attributes that a read returns.
#[derive(Debug, Default)]
pub(crate) struct Selection {
    /// `None` for all.
    pub(crate) projection: Option<Projection>,
    pub(crate) paths: Vec<Path>,
}

impl Selection {
    /// Reads `ProjectionExpression` or `AttributesToGet`.
    pub(crate) fn parse<'a>(
        fields: &Fields<'a>,
        placeholders: &mut Placeholders<'a>,
    ) -> Result<Selection, Error> {
        if let Some(expression) = fields.text("ProjectionExpression")? {
            let (projection, paths) = projection::parse(expression, placeholders)?;
            return Ok(Selection { projection: Some(projection), paths });
        }
        let Some(names) = fields.list("AttributesToGet")? else { return Ok(Selection::default()) };
        if names.is_empty() {
            return Err(Error::validation(
                "1 validation error detected: Value '[]' at 'attributesToGet' failed to satisfy constraint: Member must have length greater than or equal to 1",
            ));
        }
        legacy::check_names(names.iter().filter_map(Json::as_str))?;
        let mut distinct = BTreeSet::new();
        let mut paths = Vec::new();
        for name in names.iter() {
            let name = read::text(name)?;
            paths.push(Path::attribute(name));
            if !distinct.insert(name) {
                return Err(Error::invalid(format_args!(
                    "Duplicate value in attribute name: {name}"
                )));
            }
        }
        Ok(Selection { projection: Some(Projection::new(&paths)), paths })
    }

    /// Appends the selected attributes of `item`.
    pub(crate) fn put(&self, out: &mut Vec<u8>, item: &Item<'_>) {
        match &self.projection {
            None => put_attributes(out, item.entries()),
            Some(projection) => {
                let attributes = evaluate::project(item, projection);
                put_attributes(out, ValueRef::map(&attributes).entries());
            }
        }
    }
}
