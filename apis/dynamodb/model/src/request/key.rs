//! Extracts and checks the keys of a table from the attribute map of a request.

use crate::error::Error;
use crate::expression::tree::{Path, Update};
use crate::tables::index::{Index, too_long};
use crate::tables::key::{Key, KeyAttribute, KeySchema};
use crate::tables::table::Table;
use crate::value::{Kind, ValueRef, put_attribute};

/// The error for a key whose attributes or types do not match the schema.
pub(crate) fn no_match() -> Error {
    Error::validation("The provided key element does not match the schema")
}

/// Refuses key attributes that are empty.
///
/// # Errors
/// When a key attribute is empty.
pub(crate) fn check_not_empty(keys: &KeySchema, attributes: ValueRef<'_>) -> Result<(), Error> {
    for attribute in keys.attributes() {
        let Some(value) = attributes.get(&attribute.name) else { continue };
        if matches!(value.kind, Kind::S | Kind::B) && value.payload.is_empty() {
            let kind = if value.kind == Kind::S { "string" } else { "binary" };
            return Err(Error::validation(format!(
                "One or more parameter values are not valid. The AttributeValue for a key attribute cannot contain an empty {kind} value. Key: {}",
                attribute.name
            )));
        }
    }
    Ok(())
}

/// Checks that the attributes have all parts of the key with the right types.
///
/// # Errors
/// When a part is missing or has another type.
pub(crate) fn check_kinds(keys: &KeySchema, attributes: ValueRef<'_>) -> Result<(), Error> {
    let fits =
        |key: &KeyAttribute| attributes.get(&key.name).is_some_and(|value| value.kind == key.kind);
    if keys.attributes().all(fits) { Ok(()) } else { Err(no_match()) }
}

/// Parses a `Key` parameter, which has no attributes besides the key.
///
/// # Errors
/// When the key does not match the schema.
pub(crate) fn of_key(keys: &KeySchema, attributes: ValueRef<'_>) -> Result<Key, Error> {
    if attributes.entries().count() != keys.attributes().count() {
        return Err(no_match());
    }
    check_kinds(keys, attributes)?;
    of_item(keys, attributes)
}

/// The key of an item in a request.
///
/// # Errors
/// When a key attribute is missing, or its value is not valid for a key.
pub(crate) fn of_item(keys: &KeySchema, attributes: ValueRef<'_>) -> Result<Key, Error> {
    let mut payloads = Vec::new();
    for (attribute, len_max) in keys.with_limits() {
        let name = &attribute.name;
        let Some(value) = attributes.get(name) else {
            return Err(Error::invalid(format_args!("Missing the key {name} in the item")));
        };
        if value.kind != attribute.kind {
            let expected = attribute.kind.name();
            let actual = value.kind.name();
            return Err(Error::invalid(format_args!(
                "Type mismatch for key {name} expected: {expected} actual: {actual}"
            )));
        }
        if value.payload.len() > len_max {
            return Err(too_long(len_max));
        }
        payloads.push(value.payload);
    }
    check_not_empty(keys, attributes)?;
    Ok(Key::new(payloads[0], payloads.get(1).copied()))
}

/// Refuses paths that refer to a value nested inside a key attribute of the table or of an index. Key attributes are
/// scalars, so they have no nested values.
///
/// # Errors
/// When there is such a path.
pub(crate) fn check_paths(table: &Table, paths: &[&Path]) -> Result<(), Error> {
    let indexes = table.indexes.iter().filter_map(Index::secondary);
    let indexes = indexes.map(|index| ("IndexKey", &index.keys));
    for (what, keys) in std::iter::once(("Key", &table.definition.keys)).chain(indexes) {
        if let Some(path) = paths.iter().find(|path| path.is_nested() && keys.has(path.head())) {
            return Err(Error::validation(format!(
                "Key attributes must be scalars; list random access '[]' and map lookup '.' are not allowed: {what}: {}",
                path.head()
            )));
        }
    }
    Ok(())
}

/// Refuses an update that writes a key attribute of the table, or that sets a key attribute of an index to an invalid
/// value.
///
/// # Errors
/// When the update does either.
pub(crate) fn check_update(table: &Table, update: &Update) -> Result<(), Error> {
    let keys = &table.definition.keys;
    if let Some(path) = update.targets().find(|path| keys.has(path.head())) {
        return Err(Error::invalid(format_args!(
            "Cannot update attribute {}. This attribute is part of the key",
            path.head()
        )));
    }
    for index in table.indexes.iter().filter_map(Index::secondary) {
        for attribute in index.keys.attributes() {
            let mut kinds = update.known_kinds().filter(|(name, _)| *name == attribute.name);
            if let Some((_, kind)) = kinds.find(|(_, kind)| *kind != attribute.kind) {
                return Err(index.wrong_kind(attribute, kind));
            }
        }
    }
    check_paths(table, &update.paths())
}

/// The attributes of an item besides its key, as the payload of a map.
pub(crate) fn others(keys: &KeySchema, attributes: ValueRef<'_>) -> Vec<u8> {
    select(attributes, |name| !keys.has(name))
}

/// The attributes whose names pass `is_wanted`, as the payload of a map.
pub(crate) fn select(attributes: ValueRef<'_>, is_wanted: impl Fn(&str) -> bool) -> Vec<u8> {
    let mut out = Vec::new();
    for (name, value) in attributes.entries().filter(|(name, _)| is_wanted(name)) {
        put_attribute(&mut out, name, value);
    }
    out
}
