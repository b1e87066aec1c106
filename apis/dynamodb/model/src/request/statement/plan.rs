//! Finds the keys that the conditions of a statement select.

use crate::error::Error;
use crate::expression::key_condition::KeyTest;
use crate::expression::tree::{Comparator, Condition, Operand, Path};
use crate::partiql::statement::Statement;
use crate::tables::index::too_long;
use crate::tables::key::{HASH_BYTES_MAX, KeyAttribute, KeySchema, RANGE_BYTES_MAX};
use crate::value::{Kind, Value, put_attribute};

/// The parts of a table or an index that a SELECT reads. They may contain more items than the statement selects, so
/// all conditions are also applied as a filter.
#[derive(Debug)]
pub(super) struct Plan {
    /// The values of the partition key, in the order in which they are read; `None` for a scan.
    pub(super) partitions: Option<Vec<Vec<u8>>>,
    /// The range of sort keys that is read in each partition.
    pub(super) test: Option<KeyTest>,
    pub(super) is_forward: bool,
}

impl Plan {
    pub(super) fn new(statement: &Statement, keys: &KeySchema) -> Result<Plan, Error> {
        let conditions = &statement.conditions;
        let test = keys.range.as_ref().and_then(|key| sort_test(conditions, key));
        let mut plan = Plan { partitions: None, test, is_forward: true };
        if let Some(values) = values_in_all(conditions, &keys.hash) {
            let mut partitions = Vec::new();
            for value in values {
                check_kind(&keys.hash, value)?;
                if value.encoded_len() > HASH_BYTES_MAX {
                    return Err(too_long(HASH_BYTES_MAX));
                }
                partitions.push(value.view().payload.to_vec());
            }
            partitions.sort_unstable();
            partitions.dedup();
            plan.partitions = Some(partitions);
        }
        if !statement.order.is_empty() {
            plan.sort(statement, keys)?;
        }
        Ok(plan)
    }

    /// Applies ORDER BY. Items are never sorted in memory, so only the order of the keys is possible.
    fn sort(&mut self, statement: &Statement, keys: &KeySchema) -> Result<(), Error> {
        let Some(partitions) = &mut self.partitions else {
            return Err(Error::validation(if statement.conditions.is_empty() {
                "Must have WHERE clause in the statement when using ORDER BY clause."
            } else {
                "Must have at least one non-optional hash key condition in WHERE clause when using ORDER BY clause."
            }));
        };
        if let Some((path, _)) =
            statement.order.iter().find(|(path, _)| path.is_nested() || !keys.has(path.head()))
        {
            return Err(Error::validation(format!(
                "Variable reference {} in ORDER BY clause must be part of the primary key",
                path.head()
            )));
        }
        match statement.order.first().filter(|(path, _)| is_key(path, &keys.hash)) {
            Some((_, false)) => partitions.reverse(),
            None if partitions.len() > 1 => {
                return Err(Error::validation(
                    "Must have hash key first in ORDER BY clause when more than one hash key condition specified in WHERE clause.",
                ));
            }
            _ => {}
        }
        let by_sort_key = statement.order.iter().find(|(path, _)| !is_key(path, &keys.hash));
        self.is_forward = by_sort_key.is_none_or(|(_, is_ascending)| *is_ascending);
        Ok(())
    }
}

/// The conditions of a statement on a single item.
pub(super) struct Point<'a> {
    /// The key of the item, as a map.
    pub(super) key: Value,
    /// The conditions besides the equalities that give the key.
    pub(super) others: Vec<&'a Condition>,
}

impl<'a> Point<'a> {
    /// Returns `None` unless the conditions have an equality for each key attribute.
    pub(super) fn new(
        statement: &'a Statement,
        keys: &KeySchema,
    ) -> Result<Option<Point<'a>>, Error> {
        let mut others: Vec<&Condition> = statement.conditions.iter().collect();
        let mut attributes: Vec<&KeyAttribute> = keys.attributes().collect();
        attributes.sort_unstable_by_key(|attribute| &attribute.name);
        let mut key = Vec::new();
        for attribute in attributes {
            let equality = others
                .iter()
                .enumerate()
                .find_map(|(at, it)| Some((at, equal_value(it, attribute)?)));
            let Some((at, value)) = equality else { return Ok(None) };
            check_kind(attribute, value)?;
            put_attribute(&mut key, &attribute.name, value.view());
            others.remove(at);
        }
        Ok(Some(Point { key: Value::new(Kind::M, key), others }))
    }
}

fn is_key(path: &Path, key: &KeyAttribute) -> bool {
    !path.is_nested() && path.head() == key.name
}

fn check_kind(key: &KeyAttribute, value: &Value) -> Result<(), Error> {
    if value.view().kind != key.kind {
        return Err(Error::validation(format!(
            "Key attribute's data type should match its data type in table's schema: Key {}",
            key.name
        )));
    }
    Ok(())
}

fn constant(operand: &Operand) -> Option<&Value> {
    if let Operand::Value(value) = operand { Some(value) } else { None }
}

/// The value in a condition of the form `key = value`.
fn equal_value<'a>(condition: &'a Condition, key: &KeyAttribute) -> Option<&'a Value> {
    match condition {
        Condition::Compare(Comparator::Equal, Operand::Path(path), value) if is_key(path, key) => {
            constant(value)
        }
        _ => None,
    }
}

/// The values that `key` can have if `condition` holds; `None` if the condition does not list them.
fn values_in<'a>(condition: &'a Condition, key: &KeyAttribute) -> Option<Vec<&'a Value>> {
    match condition {
        Condition::And(all) => values_in_all(all, key),
        Condition::Or(any) => {
            let lists: Option<Vec<_>> = any.iter().map(|it| values_in(it, key)).collect();
            Some(lists?.concat())
        }
        Condition::In(Operand::Path(path), list) if is_key(path, key) => {
            list.iter().map(constant).collect()
        }
        _ => Some(vec![equal_value(condition, key)?]),
    }
}

/// Like [`values_in`], if all of the conditions hold.
fn values_in_all<'a>(all: &'a [Condition], key: &KeyAttribute) -> Option<Vec<&'a Value>> {
    all.iter().filter_map(|it| values_in(it, key)).min_by_key(Vec::len)
}

/// One range of sort keys that contains all items for which the conditions hold.
fn sort_test(all: &[Condition], key: &KeyAttribute) -> Option<KeyTest> {
    let mut limiting = all.iter().filter(|it| Bounds::of(it, key) != Bounds::default());
    if let (Some(only), None) = (limiting.next(), limiting.next()) {
        // A single comparison is translated exactly, so that `Limit` does not count an item on an excluded bound.
        match only {
            Condition::Compare(comparator, _, Operand::Value(value)) => {
                return Some(KeyTest::Compare(*comparator, value.clone()));
            }
            Condition::BeginsWith(_, Operand::Value(value)) => {
                return Some(KeyTest::BeginsWith(value.clone()));
            }
            _ => {}
        }
    }
    let value = |payload: &[u8]| Value::new(key.kind, payload.to_vec());
    let Bounds { low, high } = Bounds::of_all(all, key);
    Some(match (low.map(value), high.map(value)) {
        (Some(low), Some(high)) => KeyTest::Between(low, high),
        (Some(low), None) => KeyTest::Compare(Comparator::GreaterOrEqual, low),
        (None, high) => KeyTest::Compare(Comparator::LessOrEqual, high?),
    })
}

/// The lowest and the highest value that a sort key can have, both inclusive. `None` stands for no bound.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Bounds<'a> {
    low: Option<&'a [u8]>,
    high: Option<&'a [u8]>,
}

impl<'a> Bounds<'a> {
    /// The bounds of `key` if `condition` holds.
    fn of(condition: &'a Condition, key: &KeyAttribute) -> Bounds<'a> {
        let bound = |operand: &'a Operand| {
            let value = constant(operand)?.view();
            (value.kind == key.kind && value.payload.len() <= RANGE_BYTES_MAX)
                .then_some(value.payload)
        };
        let exactly = |operand| Bounds { low: bound(operand), high: bound(operand) };
        let is_on_key =
            |operand: &Operand| matches!(operand, Operand::Path(path) if is_key(path, key));
        match condition {
            Condition::And(all) => Bounds::of_all(all, key),
            Condition::Or(any) => Bounds::around(any.iter().map(|it| Bounds::of(it, key))),
            Condition::In(left, list) if is_on_key(left) => {
                Bounds::around(list.iter().map(exactly))
            }
            Condition::Between(left, low, high) if is_on_key(left) => {
                Bounds { low: bound(low), high: bound(high) }
            }
            Condition::BeginsWith(left, prefix) if is_on_key(left) => {
                Bounds { low: bound(prefix), high: None }
            }
            Condition::Compare(comparator, left, right) if is_on_key(left) => match comparator {
                Comparator::Equal => exactly(right),
                Comparator::NotEqual => Bounds::default(),
                Comparator::Less | Comparator::LessOrEqual => {
                    Bounds { low: None, high: bound(right) }
                }
                Comparator::Greater | Comparator::GreaterOrEqual => {
                    Bounds { low: bound(right), high: None }
                }
            },
            _ => Bounds::default(),
        }
    }

    /// The bounds of `key` if all of the conditions hold.
    fn of_all(all: &'a [Condition], key: &KeyAttribute) -> Bounds<'a> {
        all.iter().map(|it| Bounds::of(it, key)).fold(Bounds::default(), |a, b| Bounds {
            low: a.low.into_iter().chain(b.low).max(),
            high: a.high.into_iter().chain(b.high).min(),
        })
    }

    /// The narrowest bounds that contain all of `alternatives`.
    fn around(alternatives: impl Iterator<Item = Bounds<'a>>) -> Bounds<'a> {
        let widen = |a: Bounds<'a>, b: Bounds<'a>| Bounds {
            low: a.low.zip(b.low).map(|(a, b)| a.min(b)),
            high: a.high.zip(b.high).map(|(a, b)| a.max(b)),
        };
        alternatives.reduce(widen).unwrap_or_default()
    }
}
