//! Reads attribute values from JSON such as `{"S": "text"}`.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use super::nested::Nested;
use super::{DEPTH_MAX, Kind, Value, ValueRef};
use crate::codec::put_bytes;
use crate::error::Error;
use crate::number::{Number, NumberError};
use crate::tape::{Elements, Json, Members};

const NAME_BYTES_MAX: usize = 65_535;
const NESTED_TOO_DEEPLY: &str = "Nesting Levels have exceeded supported limits: Attributes in the item have nested levels beyond supported limit";
const INVALID: &str = "One or more parameter values were invalid: ";

impl Error {
    /// The error for a value that is nested too deeply.
    pub(crate) fn nested_too_deeply() -> Error {
        Error::validation(NESTED_TOO_DEEPLY)
    }

    /// The error for a text or a result that is not a storable number.
    pub(crate) fn number(error: NumberError, text: &str) -> Error {
        Error::validation(match error {
            NumberError::NotNumeric if text.is_empty() => {
                "The parameter cannot be converted to a numeric value".to_owned()
            }
            NumberError::NotNumeric => {
                format!("The parameter cannot be converted to a numeric value: {text}")
            }
            NumberError::Overflow => "Number overflow. Attempting to store a number with magnitude larger than supported range".to_owned(),
            NumberError::Underflow => "Number underflow. Attempting to store a number with magnitude smaller than supported range".to_owned(),
            NumberError::TooManyDigits => {
                "Attempting to store more than 38 significant digits in a Number".to_owned()
            }
        })
    }
}

/// Reads a value.
///
/// # Errors
/// When the value is malformed, or DynamoDB cannot store it.
pub(crate) fn read(json: Json<'_>) -> Result<Value, Error> {
    let (kind, value) = read_kind(json, 0)?;
    Ok(Value::new(kind, read_payload(kind, value, 0)?.into_owned()))
}

/// Reads the attributes of an item as a map.
///
/// # Errors
/// As [`read`].
pub(crate) fn read_attributes(json: Json<'_>) -> Result<Value, Error> {
    let mut out = Nested::default();
    put_entries(&mut out, json, 0)?;
    Ok(Value::new(Kind::M, out.finish()))
}

/// The type of a value, and its payload as JSON.
fn read_kind(json: Json<'_>, depth: usize) -> Result<(Kind, Json<'_>), Error> {
    if depth >= DEPTH_MAX {
        return Err(Error::nested_too_deeply());
    }
    let object = object(json)?;
    let mut found = object.iter().filter(|(_, value)| !value.is_null());
    let (Some((name, value)), None) = (found.next(), found.next()) else {
        // If the object contains an invalid number, report that number instead of the error below.
        object.get("N").map(text).transpose()?.map(number).transpose()?;
        return Err(Error::validation(if object.iter().all(|(_, value)| value.is_null()) {
            "Supplied AttributeValue is empty, must contain exactly one of the supported datatypes"
        } else {
            "Supplied AttributeValue has more than one datatypes set, must contain exactly one of the supported datatypes"
        }));
    };
    let Some(kind) = Kind::from_name(name) else {
        return Err(Error::validation(
            "Supplied AttributeValue is empty, must contain exactly one of the supported datatypes",
        ));
    };
    Ok((kind, value))
}

/// The payload of a value.
fn read_payload(kind: Kind, value: Json<'_>, depth: usize) -> Result<Cow<'_, [u8]>, Error> {
    Ok(match kind {
        Kind::S => text(value)?.as_bytes().into(),
        Kind::N => number(text(value)?)?.into(),
        Kind::B => binary(value)?.into(),
        Kind::Bool => Cow::Borrowed(if flag(value)? { &[1] } else { &[0] }),
        Kind::Null if flag(value)? => Cow::default(),
        Kind::Null => {
            let message = "Null attribute value types must have the value of true";
            return Err(Error::validation(format!("{INVALID}{message}")));
        }
        Kind::Ss | Kind::Ns | Kind::Bs => set(kind, list(value)?)?.into(),
        Kind::L | Kind::M => {
            let mut out = Nested::default();
            put_contents(&mut out, kind, value, depth)?;
            out.finish().into()
        }
    })
}

fn put_value(out: &mut Nested, json: Json<'_>, depth: usize) -> Result<(), Error> {
    let (kind, value) = read_kind(json, depth)?;
    if matches!(kind, Kind::L | Kind::M) {
        let head = out.begin(kind);
        put_contents(out, kind, value, depth)?;
        out.end(head);
    } else {
        let payload = read_payload(kind, value, depth)?;
        ValueRef { kind, payload: &payload }.put(&mut out.bytes);
    }
    Ok(())
}

/// Appends the contents of a list or map.
fn put_contents(out: &mut Nested, kind: Kind, json: Json<'_>, depth: usize) -> Result<(), Error> {
    if kind == Kind::M {
        return put_entries(out, json, depth + 1);
    }
    list(json)?.iter().try_for_each(|element| put_value(out, element, depth + 1))
}

/// Appends the entries of a map.
fn put_entries(out: &mut Nested, json: Json<'_>, depth: usize) -> Result<(), Error> {
    for (name, value) in object(json)?.iter() {
        if name.is_empty() {
            return Err(Error::validation("Empty attribute name"));
        }
        if name.len() > NAME_BYTES_MAX {
            return Err(Error::invalid(
                "Attribute name is too large, must be less than 65536 bytes",
            ));
        }
        put_bytes(&mut out.bytes, name.as_bytes());
        put_value(out, value, depth)?;
    }
    Ok(())
}

fn set(kind: Kind, members: Elements<'_>) -> Result<Vec<u8>, Error> {
    let mut payload = Vec::new();
    for member in members.iter() {
        match kind {
            Kind::Ss => put_bytes(&mut payload, text(member)?.as_bytes()),
            Kind::Ns => put_bytes(&mut payload, &number(text(member)?)?),
            _ => put_bytes(&mut payload, &binary(member)?),
        }
    }
    if payload.is_empty() {
        return Err(match kind {
            Kind::Ss => Error::invalid("An string set  may not be empty"),
            Kind::Ns => invalid_value(format!("{INVALID}An number set  may not be empty")),
            _ => Error::invalid("Binary sets should not be empty"),
        });
    }
    let is_sorted = ValueRef { kind, payload: &payload }.members().is_sorted_by(|a, b| a < b);
    if is_sorted {
        return Ok(payload);
    }
    let mut sorted: Vec<&[u8]> = ValueRef { kind, payload: &payload }.members().collect();
    sorted.sort_unstable();
    if sorted.windows(2).any(|pair| pair[0] == pair[1]) {
        let texts: Vec<&str> = members.iter().filter_map(Json::as_str).collect();
        let texts = texts.join(", ");
        return Err(invalid_value(match kind {
            Kind::Ss => format!("{INVALID}Input collection [{texts}] contains duplicates."),
            Kind::Ns => "Input collection contains duplicates".to_owned(),
            _ => format!("{INVALID}Input collection [{texts}]of type BS contains duplicates."),
        }));
    }
    let mut out = Vec::with_capacity(payload.len());
    sorted.into_iter().for_each(|member| put_bytes(&mut out, member));
    Ok(out)
}

fn invalid_value(message: String) -> Error {
    Error { is_invalid_value: true, ..Error::validation(message) }
}

fn number(text: &str) -> Result<Vec<u8>, Error> {
    let number = Number::parse(text)
        .map_err(|error| Error { is_invalid_value: true, ..Error::number(error, text) })?;
    let mut payload = Vec::new();
    number.encode(&mut payload);
    Ok(payload)
}

// Each of these functions accepts one JSON type, and returns DynamoDB's error for any other type.

pub(crate) fn object(json: Json<'_>) -> Result<Members<'_>, Error> {
    match json {
        Json::Object(object) => Ok(object),
        Json::Array(_) => Err(Error::serialization("Unrecognized collection type")),
        _ => Err(Error::serialization("Unexpected value type in payload")),
    }
}

pub(crate) fn list(json: Json<'_>) -> Result<Elements<'_>, Error> {
    match json {
        Json::Array(list) => Ok(list),
        Json::Object(_) => {
            Err(Error::serialization("Start of structure or map found where not expected"))
        }
        _ => Err(Error::serialization("Unexpected field type")),
    }
}

pub(crate) fn text(json: Json<'_>) -> Result<&str, Error> {
    json.as_str().ok_or_else(|| not_convertible(json, "String"))
}

pub(crate) fn flag(json: Json<'_>) -> Result<bool, Error> {
    match json {
        Json::Bool(flag) => Ok(flag),
        Json::String(text) => match text.to_ascii_lowercase().as_str() {
            "true" | "1" | "yes" => Ok(true),
            "false" | "0" | "no" => Ok(false),
            _ => Err(Error::serialization("Unexpected token received from parser")),
        },
        _ => Err(not_convertible(json, "Boolean")),
    }
}

pub(crate) fn not_convertible(json: Json<'_>, to: &str) -> Error {
    let from = match json {
        Json::Null => "NULL_VALUE",
        Json::Bool(true) => "TRUE_VALUE",
        Json::Bool(false) => "FALSE_VALUE",
        Json::Number(number) if !number.contains(['.', 'e']) => "NUMBER_VALUE",
        Json::Number(_) => "DECIMAL_VALUE",
        Json::String(_) => "STRING_VALUE",
        Json::Array(_) => {
            return Error::serialization(format!(
                "Unrecognized collection type class java.lang.{to}"
            ));
        }
        Json::Object(_) => {
            return Error::serialization("Start of structure or map found where not expected");
        }
    };
    Error::serialization(format!("{from} cannot be converted to {to}"))
}

fn binary(json: Json<'_>) -> Result<Vec<u8>, Error> {
    let Json::String(text) = json else {
        return Err(Error::serialization("only base-64-encoded strings are convertible to bytes"));
    };
    if !text.len().is_multiple_of(4) {
        let len = text.len();
        return Err(Error::serialization(format!(
            "Base64 encoded length is expected a multiple of 4 bytes but found: {len}"
        )));
    }
    let invalid = |_| Error::serialization("Invalid last non-pad Base64 character dectected");
    BASE64.decode(text).map_err(invalid)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use fastrand::Rng;

    use super::*;
    use crate::tape::Tape;
    use crate::value::put_attribute;

    /// Returns a random value as JSON, and the same value encoded one nesting level at a time.
    fn random_value(random: &mut Rng, levels: usize) -> (String, Value) {
        let count = if levels == 0 { 0 } else { random.usize(..5) };
        let mut payload = Vec::new();
        let mut parts = Vec::new();
        match random.u8(..4) {
            0 => {
                let text =
                    "x".repeat([0, 13, 14, 15, 16, 141, 142, 143, 17_000][random.usize(..9)]);
                (format!(r#"{{"S":"{text}"}}"#), Value::new(Kind::S, text.into()))
            }
            1 => {
                for _ in 0..count {
                    let (json, value) = random_value(random, levels - 1);
                    value.view().put(&mut payload);
                    parts.push(json);
                }
                (format!(r#"{{"L":[{}]}}"#, parts.join(",")), Value::new(Kind::L, payload))
            }
            _ => {
                for name in 0..count {
                    let (json, value) = random_value(random, levels - 1);
                    put_attribute(&mut payload, &name.to_string(), value.view());
                    parts.push(format!(r#""{name}":{json}"#));
                }
                random.shuffle(&mut parts);
                (format!(r#"{{"M":{{{}}}}}"#, parts.join(",")), Value::new(Kind::M, payload))
            }
        }
    }

    #[test]
    fn nested_values_are_encoded_as_level_by_level() {
        let mut random = crate::tests::random();
        for _ in 0..2000 {
            let (json, expected) = random_value(&mut random, 6);
            let tape = Tape::parse(json.as_bytes()).unwrap();
            assert!(read(tape.root()).unwrap() == expected, "{json}");
        }
    }

    #[test]
    fn random_sets_are_sorted_like_trees() {
        let mut random = crate::tests::random();
        for _ in 0..2000 {
            let count = random.usize(1..8);
            let member = |_| "ab".repeat(random.usize(..3)) + &random.u8(..30).to_string();
            let members: Vec<String> = (0..count).map(member).collect();
            let tape = Tape::parse(format!(r#"{{"SS": {members:?}}}"#).as_bytes()).unwrap();
            let tree: BTreeSet<&String> = members.iter().collect();
            let Ok(set) = read(tape.root()) else {
                assert!(tree.len() < members.len(), "{members:?}");
                continue;
            };
            assert_eq!(tree.len(), members.len(), "{members:?}");
            assert!(set.view().members().eq(tree.iter().map(|member| member.as_bytes())));
        }
    }
}
