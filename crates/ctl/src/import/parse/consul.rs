//! The output of `consul kv export`: a list of `{"key": ..., "flags": ..., "value": BASE64}`.
//!
//! Consul's HTTP endpoint `/v1/kv/?recurse` returns the same kind of list, with capitalised field names and more
//! fields.

use bytes::Bytes;

use super::entries::{Entries, Problem};
use super::tree::{Node, Value, decode_base64};
use crate::terminal::paint::readable;

/// Whether the documents are a Consul export. Fails if they could be either an export or an ordinary list.
pub(super) fn is_export(documents: &[Node]) -> Result<bool, Problem> {
    let Some(Node { value: Value::List(items), .. }) = documents.first() else { return Ok(false) };
    let Some(first) = items.first() else { return Ok(true) };
    let has = |name| field(first, name).is_some();
    // Do not guess: many words are valid base64, so wrongly decoding an ordinary list would go unnoticed.
    if has("key") && has("value") && !has("flags") {
        let reason = "this list resembles an export of Consul, but has no flags; add --format=consul if its \
                      values are base64, or else --format=json";
        return Err(Problem::new(first.line, reason));
    }
    let mut flags = items.iter().filter_map(|item| field(item, "flags"));
    Ok(has("key") && has("flags") && flags.all(is_unsigned))
}

fn is_unsigned(node: &Node) -> bool {
    matches!(&node.value, Value::Literal(text) if text.iter().all(u8::is_ascii_digit))
}

/// Adds the keys of the Consul exports in `documents` to `entries`.
pub(super) fn convert(documents: &[Node], entries: &mut Entries) -> Result<(), Problem> {
    for document in documents {
        let Value::List(items) = &document.value else {
            return Err(Problem::new(document.line, "expected a list, as Consul exports it"));
        };
        items.iter().try_for_each(|item| add(item, entries))?;
    }
    Ok(())
}

fn add(item: &Node, entries: &mut Entries) -> Result<(), Problem> {
    let (line, key) = match field(item, "key") {
        Some(Node { line, value: Value::Text(key) }) => (*line, str::from_utf8(key).unwrap_or("")),
        _ => (item.line, ""),
    };
    if key.is_empty() {
        return Err(Problem::new(line, "the entry has no key"));
    }
    let name = readable(key.as_bytes());
    let invalid = |line| Problem::new(line, format!("the value of {name} is not base64"));
    let value = match field(item, "value") {
        // Consul does not distinguish null from an empty value.
        Some(Node { value: Value::Null, .. }) => Bytes::new(),
        Some(Node { value: Value::Text(text), line }) => {
            decode_base64(text).ok_or_else(|| invalid(*line))?
        }
        Some(other) => return Err(invalid(other.line)),
        None => return Err(Problem::new(line, format!("{name} has no value"))),
    };
    if let Some(Node { value: Value::Literal(flags), line }) = field(item, "flags")
        && flags != "0"
    {
        let flags = readable(flags);
        entries.doubt(*line, "flags", || format!("the flags of {name} ({flags}) cannot be stored"));
    }
    // Skip the empty key that Consul's web interface creates for each folder.
    if key.ends_with('/') && value.is_empty() {
        return Ok(());
    }
    entries.add(line, key, value)
}

fn field<'n>(item: &'n Node, name: &str) -> Option<&'n Node> {
    let Value::Mapping(fields) = &item.value else { return None };
    fields.iter().find(|field| field.name.eq_ignore_ascii_case(name)).map(|field| &field.node)
}
