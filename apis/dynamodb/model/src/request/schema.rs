//! Reads and checks `AttributeDefinitions`, and the `KeySchema` of tables and indexes.

use std::collections::BTreeSet;

use super::fields::Fields;
use crate::error::Error;
use crate::tables::key::{KeyAttribute, KeySchema};
use crate::value::Kind;

/// The maximum number of elements in the `KeySchema` of a table or a local index.
pub(super) const ELEMENTS_MAX: usize = 2;
/// The maximum number of attributes in the partition key of a global index, and also in its sort key.
const ATTRIBUTES_MAX: usize = 4;
/// The maximum number of elements in the `KeySchema` of a global index.
pub(super) const GLOBAL_ELEMENTS_MAX: usize = 2 * ATTRIBUTES_MAX;

/// Elements of `KeySchema`: the name, and whether it is the partition key.
pub(super) type Elements = Vec<(String, bool)>;

/// The types of attributes, by name and in the order of the request.
pub(super) type Definitions = Vec<(String, Kind)>;

/// Reads the name of a key attribute.
fn attribute_name(fields: &mut Fields<'_>) -> String {
    let name = fields.required("AttributeName").and_then(|name| name.as_str());
    if let Some(name) = name {
        fields.check_len("AttributeName", name, 1);
    }
    name.unwrap_or_default().to_owned()
}

/// Reads `AttributeDefinitions`.
pub(super) fn definitions(fields: &mut Fields<'_>) -> Result<Definitions, Error> {
    let definitions = fields.structures("AttributeDefinitions", |fields| {
        let name = attribute_name(fields);
        fields.required("AttributeType");
        let kind = fields.choice("AttributeType", "B, N, S")?.and_then(Kind::from_name);
        Ok((name, kind.unwrap_or(Kind::S)))
    })?;
    Ok(definitions.unwrap_or_default())
}

/// Reads `KeySchema`, which may have up to `len_max` elements.
pub(super) fn elements(fields: &mut Fields<'_>, len_max: usize) -> Result<Elements, Error> {
    fields.required("KeySchema");
    let elements = fields.structures("KeySchema", |fields| {
        let name = attribute_name(fields);
        fields.required("KeyType");
        let is_hash = fields.choice("KeyType", "HASH, RANGE")? == Some("HASH");
        Ok((name, is_hash))
    })?;
    let elements = elements.unwrap_or_default();
    if elements.is_empty() && fields.get("KeySchema").is_some() {
        fields.note("KeySchema", Some("[]"), "have length greater than or equal to 1");
    } else if elements.len() > len_max {
        let shown = elements.iter().map(|(name, is_hash)| {
            let kind = if *is_hash { "HASH" } else { "RANGE" };
            format!("KeySchemaElement(attributeName={name}, keyType={kind})")
        });
        let shown = format!("[{}]", shown.collect::<Vec<_>>().join(", "));
        fields.note(
            "KeySchema",
            Some(&shown),
            &format!("have length less than or equal to {len_max}"),
        );
    }
    Ok(elements)
}

/// Refuses an attribute that is defined twice, perhaps with different types.
pub(super) fn check_distinct(definitions: &Definitions) -> Result<(), Error> {
    let mut names = BTreeSet::new();
    match definitions.iter().find(|(name, _)| !names.insert(name)) {
        Some((name, _)) => Err(Error::validation(format!("Attribute Name is duplicated: {name}"))),
        None => Ok(()),
    }
}

/// The table key that `elements` describe.
pub(super) fn key_schema(
    elements: &Elements,
    definitions: &Definitions,
) -> Result<KeySchema, Error> {
    if definitions.len() < elements.len() {
        return Err(Error::validation(
            "Invalid KeySchema: Some index key attribute have no definition",
        ));
    }
    key_of(elements, definitions, false)
}

fn undefined(elements: &Elements, definitions: &Definitions) -> Error {
    let keys: Vec<&str> = elements.iter().map(|(name, _)| name.as_str()).collect();
    let defined: Vec<&str> = definitions.iter().map(|(name, _)| name.as_str()).collect();
    Error::invalid(format_args!(
        "Some index key attributes are not defined in AttributeDefinitions. Keys: [{}], AttributeDefinitions: [{}]",
        keys.join(", "),
        defined.join(", ")
    ))
}

/// The key that `elements` describe. The attributes of the partition key have to come first.
pub(super) fn key_of(
    elements: &Elements,
    definitions: &Definitions,
    is_global: bool,
) -> Result<KeySchema, Error> {
    let is_defined = |name: &String| definitions.iter().any(|(other, _)| other == name);
    if !elements.iter().all(|(name, _)| is_defined(name)) {
        return Err(undefined(elements, definitions));
    }
    let attribute = |(name, _): &(String, bool)| {
        let kind = definitions.iter().find(|(other, _)| other == name).map(|(_, kind)| *kind);
        let kind = kind.ok_or_else(|| undefined(elements, definitions))?;
        Ok::<_, Error>(KeyAttribute { name: name.clone(), kind })
    };
    let (hashes, ranges) =
        elements.split_at(elements.iter().take_while(|(_, is_hash)| *is_hash).count());
    let mut names = BTreeSet::new();
    let fault = if hashes.is_empty() {
        "Invalid KeySchema: The first KeySchemaElement is not a HASH key type"
    } else if !elements.iter().all(|(name, _)| names.insert(name)) {
        "Both the Hash Key and the Range Key element in the KeySchema have the same name"
    } else if !is_global && hashes.len() > 1 {
        "Invalid KeySchema: The second KeySchemaElement is not a RANGE key type"
    } else if ranges.iter().any(|(_, is_hash)| *is_hash) {
        "Invalid KeySchema: All HASH key attributes must precede the RANGE key attributes"
    } else if hashes.len().max(ranges.len()) > ATTRIBUTES_MAX {
        "Invalid KeySchema: An index can have at most 4 HASH and 4 RANGE key attributes"
    } else {
        return Ok(KeySchema {
            hash: attribute(&hashes[0])?,
            range: ranges.first().map(attribute).transpose()?,
            more_hashes: hashes.iter().skip(1).map(attribute).collect::<Result<_, _>>()?,
            more_ranges: ranges.iter().skip(1).map(attribute).collect::<Result<_, _>>()?,
        });
    };
    Err(Error::validation(fault))
}
