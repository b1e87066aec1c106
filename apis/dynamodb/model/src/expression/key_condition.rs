//! Parses the key conditions of a Query, which select a partition and a range of sort keys.

use super::condition;
use super::parser::Placeholders;
use super::tree::{Comparator, Condition, Operand};
use crate::error::Error;
use crate::value::Value;

/// A condition on a key attribute.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum KeyTest {
    Compare(Comparator, Value),
    Between(Value, Value),
    BeginsWith(Value),
    /// An operator of `KeyConditions` that cannot select a range of keys. It is refused once the table is known.
    Other,
}

impl KeyTest {
    /// The values that the key is compared with.
    pub(crate) fn values(&self) -> impl Iterator<Item = &Value> {
        let (first, second) = match self {
            KeyTest::Compare(_, value) | KeyTest::BeginsWith(value) => (Some(value), None),
            KeyTest::Between(low, high) => (Some(low), Some(high)),
            KeyTest::Other => (None, None),
        };
        first.into_iter().chain(second)
    }
}

/// Key attributes with their conditions, one condition per attribute.
pub(crate) type KeyConditions = Vec<(String, KeyTest)>;

/// Parses `KeyConditionExpression`.
///
/// # Errors
/// When the expression is invalid or is not a condition on keys.
pub(crate) fn parse<'a>(
    expression: &'a str,
    placeholders: &mut Placeholders<'a>,
) -> Result<KeyConditions, Error> {
    let parsed = condition::parse(("KeyConditionExpression", expression), placeholders)?;
    let mut tests = KeyConditions::new();
    collect(parsed, &mut tests)?;
    Ok(tests)
}

fn collect(condition: Condition, tests: &mut KeyConditions) -> Result<(), Error> {
    let operator = match condition {
        Condition::And(all) => {
            return all.into_iter().try_for_each(|condition| collect(condition, tests));
        }
        Condition::Compare(Comparator::NotEqual, ..) => "<>",
        Condition::Compare(comparator, a, b) => return add_comparison(comparator, a, b, tests),
        Condition::Between(Operand::Path(path), low, high) => {
            let test = KeyTest::Between(constant(low)?, constant(high)?);
            return add(tests, path, test);
        }
        Condition::BeginsWith(Operand::Path(path), prefix) => {
            return add(tests, path, KeyTest::BeginsWith(constant(prefix)?));
        }
        Condition::Between(..) => return Err(first_operand("BETWEEN")),
        Condition::BeginsWith(..) => return Err(first_operand("begins_with")),
        Condition::Or(_) => "OR",
        Condition::Not(_) => "NOT",
        Condition::In(..) => "IN",
        Condition::Exists(_) => "attribute_exists",
        Condition::NotExists(_) => "attribute_not_exists",
        Condition::Type(..) => "attribute_type",
        Condition::Contains(..) => "contains",
    };
    Err(Error::validation(format!("Invalid operator used in KeyConditionExpression: {operator}")))
}

fn first_operand(operator: &str) -> Error {
    Error::validation(format!(
        "Invalid condition in KeyConditionExpression: {operator} operator must have the key attribute as its first operand"
    ))
}

fn constant(operand: Operand) -> Result<Value, Error> {
    match operand {
        Operand::Value(value) => Ok(value),
        Operand::Path(_) => Err(Error::validation(
            "Invalid condition in KeyConditionExpression: Multiple attribute names used in one condition",
        )),
        Operand::Size(_) => {
            Err(Error::validation("KeyConditionExpressions cannot contain nested operations"))
        }
    }
}

fn add_comparison(
    comparator: Comparator,
    a: Operand,
    b: Operand,
    tests: &mut KeyConditions,
) -> Result<(), Error> {
    match (a, b) {
        (Operand::Path(path), other) => {
            add(tests, path, KeyTest::Compare(comparator, constant(other)?))
        }
        (other, Operand::Path(path)) => {
            add(tests, path, KeyTest::Compare(comparator.swapped(), constant(other)?))
        }
        (Operand::Value(_), Operand::Value(_)) => Err(Error::validation(
            "Invalid condition in KeyConditionExpression: No key attribute specified",
        )),
        (a, b) => constant(a).and(constant(b)).map(drop),
    }
}

fn add(tests: &mut KeyConditions, path: super::tree::Path, test: KeyTest) -> Result<(), Error> {
    let fail = |fault: &str| {
        Error::validation(format!(
            "Invalid KeyConditionExpression: KeyConditionExpressions {fault}"
        ))
    };
    if path.is_nested() {
        return Err(fail("cannot have conditions on nested attributes"));
    }
    let name = path.head().to_owned();
    if tests.iter().any(|(other, _)| *other == name) {
        return Err(fail("must only contain one condition per key"));
    }
    tests.push((name, test));
    Ok(())
}
