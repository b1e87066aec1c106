//! Applies updates to items.
//!
//! Right-hand sides read the item as it was before the update. List indexes also refer to the old list. To keep the
//! indexes valid, elements are set in ascending order, and removed in descending order.

use std::borrow::Cow;

use super::document::{NoSuchPath, Node};
use super::evaluate::Values;
use super::tree::{Path, Term, Update};
use crate::codec::put_bytes;
use crate::error::Error;
use crate::number::{Number, NumberError};
use crate::value::item::{ITEM_BYTES_MAX, Item};
use crate::value::{DEPTH_MAX, Kind, Value, ValueRef};

/// The maximum encoded size of the values that an update sets. An encoding is at most three times as long as the size
/// that DynamoDB counts, so values above this limit could never fit into an item.
const ENCODED_BYTES_MAX: usize = 4 * ITEM_BYTES_MAX;

/// The value of a term. Constants of the update are borrowed.
type New<'a> = Cow<'a, Value>;

/// The new value at a path; `None` removes the old one.
type Change<'a> = (&'a Path, Option<Value>);

fn wrong_type() -> Error {
    Error::validation("An operand in the update expression has an incorrect data type")
}

fn no_such_attribute() -> Error {
    Error::validation(
        "The provided expression refers to an attribute that does not exist in the item",
    )
}

/// Refuses values that are too large for any item. Without this check, a short expression could copy a large attribute
/// hundreds of times.
fn check_encoded(bytes: usize) -> Result<(), Error> {
    if bytes > ENCODED_BYTES_MAX { Err(Error::large_update()) } else { Ok(()) }
}

impl From<NoSuchPath> for Error {
    fn from(_: NoSuchPath) -> Error {
        Error::validation(
            "The document path provided in the update expression is invalid for update",
        )
    }
}

/// Returns the non-key attributes after `update`, as the payload of a map. For a new item, `item` has only its key.
///
/// # Errors
/// When the item lacks an attribute or path, a type is wrong, or a value becomes too large.
pub(crate) fn apply(update: &Update, item: &Item<'_>) -> Result<Vec<u8>, Error> {
    let values = Values::new(Some(item), || update.sources());
    let mut changes: Vec<Change<'_>> = Vec::new();
    let mut bytes = 0;
    for (path, term) in &update.sets {
        let value = evaluate(term, &values)?;
        bytes += value.encoded_len();
        check_encoded(bytes)?;
        changes.push((path, Some(value.into_owned())));
    }
    for (path, value) in &update.adds {
        changes.push((path, Some(add(values.get(path), value.view())?)));
    }
    for (path, value) in &update.deletes {
        let old = values.get(path);
        changes.push((path, old.map(|old| delete(old, value.view())).transpose()?.flatten()));
    }
    changes.extend(update.removes.iter().map(|path| (path, None)));
    changes.sort_by_key(|(path, _)| *path);

    let mut document = Node::of_attributes(item.others);
    for (path, value) in &changes {
        let Some(value) = value else { continue };
        if path.steps.len() - 1 + value.view().levels() > DEPTH_MAX {
            return Err(Error::nested_too_deeply());
        }
        document.set(&path.steps, value.view())?;
    }
    for (path, value) in changes.iter().rev() {
        if value.is_none() {
            document.remove(&path.steps)?;
        }
    }
    Ok(document.to_attributes())
}

fn evaluate<'a>(term: &'a Term, values: &Values<'_>) -> Result<New<'a>, Error> {
    let owned = |value: Value| Ok(Cow::Owned(value));
    let number = |term| evaluate(term, values)?.view().number().ok_or_else(wrong_type);
    match term {
        Term::Value(value) => Ok(Cow::Borrowed(value)),
        Term::Path(path) => owned(values.get(path).ok_or_else(no_such_attribute)?.to_value()),
        Term::IfNotExists(path, term) => match values.get(path) {
            Some(value) => owned(value.to_value()),
            None => evaluate(term, values),
        },
        Term::Add(a, b) => number_of(number(a)?.checked_add(number(b)?)).map(Cow::Owned),
        Term::Subtract(a, b) => number_of(number(a)?.checked_sub(number(b)?)).map(Cow::Owned),
        Term::ListAppend(a, b) => {
            let a = evaluate(a, values)?;
            let b = evaluate(b, values)?;
            if a.view().kind != Kind::L || b.view().kind != Kind::L {
                return Err(wrong_type());
            }
            check_encoded(a.encoded_len() + b.encoded_len())?;
            owned(Value::new(Kind::L, [a.view().payload, b.view().payload].concat()))
        }
    }
}

/// Converts the result of a sum to a value. As in DynamoDB, every failure is reported as an overflow, even if it is an
/// underflow or the result has too many digits.
fn number_of(sum: Result<Number, NumberError>) -> Result<Value, Error> {
    sum.map(Value::from).map_err(|_| Error::number(NumberError::Overflow, ""))
}

/// Adds to a number, a set or a list.
fn add(old: Option<ValueRef<'_>>, value: ValueRef<'_>) -> Result<Value, Error> {
    let Some(old) = old else { return Ok(value.to_value()) };
    if old.kind != value.kind {
        return Err(wrong_type());
    }
    if let (Some(a), Some(b)) = (old.number(), value.number()) {
        return number_of(a.checked_add(b));
    }
    if old.kind == Kind::L {
        return Ok(Value::new(Kind::L, [old.payload, value.payload].concat()));
    }
    let mut members: Vec<&[u8]> = old.members().chain(value.members()).collect();
    members.sort_unstable();
    members.dedup();
    Ok(set_of(old.kind, members))
}

/// Removes members from a set; `None` if none are left.
fn delete(old: ValueRef<'_>, value: ValueRef<'_>) -> Result<Option<Value>, Error> {
    if old.kind != value.kind {
        return Err(wrong_type());
    }
    let removed: Vec<&[u8]> = value.members().collect();
    let is_left = |member: &&[u8]| removed.binary_search(member).is_err();
    let left: Vec<&[u8]> = old.members().filter(is_left).collect();
    Ok(if left.is_empty() { None } else { Some(set_of(old.kind, left)) })
}

fn set_of(kind: Kind, members: Vec<&[u8]>) -> Value {
    let mut payload = Vec::new();
    members.into_iter().for_each(|member| put_bytes(&mut payload, member));
    Value::new(kind, payload)
}
