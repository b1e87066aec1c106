//! The legacy parameters that expressions replaced: `Expected`, `AttributeUpdates`, `KeyConditions`, `QueryFilter`,
//! `ScanFilter`, `ConditionalOperator`. They are translated to the same syntax trees as expressions.

use super::condition::check_bounds;
use super::key_condition::{KeyConditions, KeyTest};
use super::tree::{Comparator, Condition, Operand, Path, Term, Update};
use crate::error::Error;
use crate::tape::{Json, Members};
use crate::value::item::ITEM_BYTES_MAX;
use crate::value::{Kind, Value, read};

/// A condition on an attribute.
struct Test<'a> {
    operator: &'a str,
    values: Vec<Value>,
}

/// The comparison operators in the order in which errors list them.
const OPERATORS: &str =
    "IN, NULL, BETWEEN, LT, NOT_CONTAINS, EQ, GT, NOT_NULL, NE, LE, BEGINS_WITH, GE, CONTAINS";

fn comparator(operator: &str) -> Option<Comparator> {
    Some(match operator {
        "EQ" => Comparator::Equal,
        "NE" => Comparator::NotEqual,
        "LT" => Comparator::Less,
        "LE" => Comparator::LessOrEqual,
        "GT" => Comparator::Greater,
        "GE" => Comparator::GreaterOrEqual,
        _ => return None,
    })
}

/// Refuses attribute names whose total length exceeds the maximum size of an item. Unlike expressions, the legacy
/// parameters have no size limit of their own.
pub(crate) fn check_names<'a>(names: impl Iterator<Item = &'a str>) -> Result<(), Error> {
    if names.map(str::len).sum::<usize>() > ITEM_BYTES_MAX {
        return Err(Error::validation(
            "The attribute names exceed 400 KB, the maximum size of an item",
        ));
    }
    Ok(())
}

/// Reads a parameter that is an object with one member per attribute.
fn by_attribute(json: Json<'_>) -> Result<Members<'_>, Error> {
    let members = read::object(json)?;
    check_names(members.iter().map(|(name, _)| name))?;
    Ok(members)
}

/// Reads `ComparisonOperator` and its operands: `value` or `AttributeValueList`. `place` is the name of the condition
/// in error messages.
fn read_test<'a>(
    place: &str,
    condition: Members<'a>,
    value: Option<Json<'a>>,
) -> Result<Test<'a>, Error> {
    let fail = |value: &str, constraint: &str| {
        Err(Error::validation(format!(
            "1 validation error detected: Value {value} at '{place}.member.comparisonOperator' failed to satisfy constraint: Member must {constraint}"
        )))
    };
    let Some(operator) = condition.get("ComparisonOperator") else {
        return fail("null", "not be null");
    };
    let operator = read::text(operator)?;
    if !OPERATORS.split(", ").any(|known| known == operator) {
        return fail(&format!("'{operator}'"), &format!("satisfy enum value set: [{OPERATORS}]"));
    }
    let values = match (value, condition.get("AttributeValueList")) {
        (Some(value), _) => vec![read::read(value)?],
        (None, None | Some(Json::Null)) => Vec::new(),
        (None, Some(list)) => read::list(list)?.iter().map(read::read).collect::<Result<_, _>>()?,
    };
    let test = Test { operator, values };
    test.check()?;
    Ok(test)
}

impl Test<'_> {
    fn check(&self) -> Result<(), Error> {
        let operator = self.operator;
        let count = self.values.len();
        let is_count_right = match operator {
            "NULL" | "NOT_NULL" => count == 0,
            "IN" => count > 0,
            "BETWEEN" => count == 2,
            _ => count == 1,
        };
        if !is_count_right {
            return Err(Error::invalid(format_args!(
                "Invalid number of argument(s) for the {operator} ComparisonOperator"
            )));
        }
        let kinds = || self.values.iter().map(|value| value.view().kind);
        if kinds().zip(kinds().skip(1)).any(|(kind, next)| kind != next) {
            return Err(Error::invalid(
                "AttributeValues inside AttributeValueList must be of same type",
            ));
        }
        let is_possible = |kind: Kind| match operator {
            "EQ" | "NE" => true,
            "BEGINS_WITH" => matches!(kind, Kind::S | Kind::B),
            _ => kind.is_ordered(),
        };
        if let Some(kind) = kinds().find(|kind| !is_possible(*kind)) {
            let kind = kind.name();
            return Err(Error::invalid(format_args!(
                "ComparisonOperator {operator} is not valid for {kind} AttributeValue type"
            )));
        }
        if let ("BETWEEN", [low, high]) = (operator, &self.values[..])
            && check_bounds(low, high).is_some()
        {
            return Err(Error::validation(
                "The BETWEEN condition was provided a range where the lower bound is greater than the upper bound",
            ));
        }
        Ok(())
    }

    /// Converts the test into a condition on the attribute `name`.
    fn into_condition(self, name: &str) -> Condition {
        let path = || Path::attribute(name);
        let attribute = Operand::Path(path());
        let mut values = self.values.into_iter().map(Operand::Value);
        let operator = self.operator;
        let first = values.next();
        let Some(first) = first else {
            let is_there = operator == "NOT_NULL";
            return if is_there { Condition::Exists(path()) } else { Condition::NotExists(path()) };
        };
        if let Some(comparator) = comparator(operator) {
            return Condition::Compare(comparator, attribute, first);
        }
        match (operator, values.next()) {
            ("CONTAINS", _) => Condition::Contains(attribute, first),
            // `NOT_CONTAINS` does not match an absent attribute, so also require the attribute to exist.
            ("NOT_CONTAINS", _) => {
                let contains = Condition::Contains(attribute, first);
                Condition::And(vec![Condition::Exists(path()), Condition::Not(Box::new(contains))])
            }
            ("BEGINS_WITH", _) => Condition::BeginsWith(attribute, first),
            ("BETWEEN", Some(second)) => Condition::Between(attribute, first, second),
            (_, second) => {
                let list = std::iter::once(first).chain(second).chain(values);
                Condition::In(attribute, list.collect())
            }
        }
    }
}

/// Joins conditions with the `ConditionalOperator` (AND or OR). Returns `None` if there are no conditions.
fn join(conditions: Vec<Condition>, operator: Option<&str>) -> Result<Option<Condition>, Error> {
    if operator.is_some() && conditions.len() < 2 {
        return Err(Error::validation(if conditions.is_empty() {
            "ConditionalOperator cannot be used without Filter or Expected"
        } else {
            "ConditionalOperator can only be used when Filter or Expected has two or more elements"
        }));
    }
    Ok(match conditions.len() {
        0 => None,
        _ if operator == Some("OR") => Some(Condition::Or(conditions)),
        _ => Some(Condition::And(conditions)),
    })
}

/// Translates `QueryFilter` or `ScanFilter`. `place` is the parameter's name in error messages.
///
/// # Errors
/// When a condition is malformed.
pub(crate) fn filter(
    place: &str,
    filter: Option<Json<'_>>,
    operator: Option<&str>,
) -> Result<Option<Condition>, Error> {
    let mut conditions = Vec::new();
    if let Some(filter) = filter {
        for (name, condition) in by_attribute(filter)?.iter() {
            let test = read_test(&format!("{place}.{name}"), read::object(condition)?, None)?;
            conditions.push(test.into_condition(name));
        }
    }
    join(conditions, operator)
}

/// Translates `Expected`.
///
/// # Errors
/// When a condition is malformed.
pub(crate) fn expected(
    expected: Option<Json<'_>>,
    operator: Option<&str>,
) -> Result<Option<Condition>, Error> {
    let mut conditions = Vec::new();
    if let Some(expected) = expected {
        for (name, condition) in by_attribute(expected)?.iter() {
            conditions.push(expect(name, read::object(condition)?)?);
        }
    }
    join(conditions, operator)
}

fn expect(name: &str, condition: Members<'_>) -> Result<Condition, Error> {
    let member = |member| condition.get(member).filter(|json| !json.is_null());
    let fail =
        |message: String| Err(Error::invalid(format_args!("{message} for Attribute: {name}")));
    let value = member("Value");
    let list = member("AttributeValueList");
    let exists = member("Exists").map(read::flag).transpose()?;
    if value.is_some() && list.is_some() {
        return fail("Value and AttributeValueList cannot be used together".to_owned());
    }
    if let Some(operator) = member("ComparisonOperator") {
        if exists.is_some() {
            return fail("Exists and ComparisonOperator cannot be used together".to_owned());
        }
        let operator = read::text(operator)?;
        if value.is_none() && list.is_none() && !matches!(operator, "NULL" | "NOT_NULL") {
            return fail(format!(
                "Value or AttributeValueList must be used with ComparisonOperator: {operator}"
            ));
        }
        let test = read_test(&format!("expected.{name}"), condition, value)?;
        return Ok(test.into_condition(name));
    }
    if list.is_some() {
        return fail("AttributeValueList can only be used with a ComparisonOperator".to_owned());
    }
    match (exists, value) {
        (Some(false), None) => Ok(Condition::NotExists(Path::attribute(name))),
        (Some(false), Some(_)) => fail("Value cannot be used when Exists is false".to_owned()),
        (_, Some(value)) => {
            let path = Path::attribute(name);
            let value = read::read(value)?;
            let path = Operand::Path(path);
            let value = Operand::Value(value);
            Ok(Condition::Compare(Comparator::Equal, path, value))
        }
        (exists, None) => {
            let exists = exists.map_or("null", |_| "true");
            fail(format!("Value must be provided when Exists is {exists}"))
        }
    }
}

/// Translates `KeyConditions`.
///
/// # Errors
/// When a condition is malformed.
pub(crate) fn key_conditions(conditions: Json<'_>) -> Result<KeyConditions, Error> {
    let mut tests = KeyConditions::new();
    for (name, condition) in by_attribute(conditions)?.iter() {
        let test = read_test(&format!("keyConditions.{name}"), read::object(condition)?, None)?;
        let mut values = test.values.into_iter();
        let test = match (comparator(test.operator), test.operator, values.next(), values.next()) {
            (Some(comparator), _, Some(value), _) if comparator != Comparator::NotEqual => {
                KeyTest::Compare(comparator, value)
            }
            (_, "BETWEEN", Some(low), Some(high)) => KeyTest::Between(low, high),
            (_, "BEGINS_WITH", Some(prefix), _) => KeyTest::BeginsWith(prefix),
            _ => KeyTest::Other,
        };
        tests.push((name.to_owned(), test));
    }
    if tests.is_empty() || tests.len() > 2 {
        return Err(Error::validation("Conditions can be of length 1 or 2 only"));
    }
    Ok(tests)
}

/// Translates `AttributeUpdates`.
///
/// # Errors
/// When an action is malformed.
pub(crate) fn attribute_updates(updates: Json<'_>) -> Result<Update, Error> {
    let mut update = Update::default();
    for (name, action) in by_attribute(updates)?.iter() {
        let action = read::object(action)?;
        let member = |member| action.get(member).filter(|json| !json.is_null());
        let verb = member("Action").map(read::text).transpose()?.unwrap_or("PUT");
        if !matches!(verb, "ADD" | "PUT" | "DELETE") {
            return Err(Error::validation(format!(
                "1 validation error detected: Value '{verb}' at 'attributeUpdates.{name}.member.action' failed to satisfy constraint: Member must satisfy enum value set: [ADD, PUT, DELETE]"
            )));
        }
        let path = Path::attribute(name);
        let Some(value) = member("Value").map(read::read).transpose()? else {
            if verb != "DELETE" {
                return Err(Error::invalid(
                    "Only DELETE action is allowed when no attribute value is specified",
                ));
            }
            update.removes.push(path);
            continue;
        };
        let kind = value.view().kind;
        match verb {
            "ADD" if kind.is_set() || matches!(kind, Kind::N | Kind::L) => {
                update.adds.push((path, value));
            }
            "DELETE" if kind.is_set() => update.deletes.push((path, value)),
            "PUT" => update.sets.push((path, Term::Value(value))),
            _ => {
                let with = if verb == "DELETE" { "DELETE action with value" } else { "ADD action" };
                let kind = kind.name();
                return Err(Error::invalid(format_args!(
                    "{with} is not supported for the type {kind}"
                )));
            }
        }
    }
    Ok(update)
}
