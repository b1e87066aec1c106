//! A YAML, JSON or TOML document as a tree, and its conversion to keys. Each scalar except null becomes the value of
//! one key. The key is the scalar's path in the tree, with `/` as the separator.
//!
//! Scalars keep their spelling, so `1.10`, `007` and numbers of any size arrive unchanged.

use std::collections::HashMap;
use std::rc::Rc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;

use super::entries::{Entries, Problem, duplicate};
use crate::import::document::BASE64;
use crate::terminal::paint::readable;

/// Deeper documents are refused, which bounds all recursion.
const DEPTH_MAX: usize = 100;

/// A value and the line where it begins. Clones share their content.
#[derive(Clone, Debug)]
pub(super) struct Node {
    pub(super) line: usize,
    pub(super) value: Value,
}

/// The content of a node.
#[derive(Clone, Debug)]
pub(super) enum Value {
    Null,
    /// A string, or binary data.
    Text(Bytes),
    /// A scalar that is never taken for base64: a boolean, a JSON number, or any scalar of TOML.
    Literal(Bytes),
    List(Rc<[Node]>),
    Mapping(Rc<[Field]>),
}

/// A key of a mapping, with the line of that key.
#[derive(Clone, Debug)]
pub(super) struct Field {
    pub(super) line: usize,
    pub(super) name: Rc<str>,
    pub(super) node: Node,
}

impl Node {
    pub(super) fn is_mapping(&self) -> bool {
        matches!(self.value, Value::Mapping(_))
    }
}

/// The offsets of all line feeds of a text, for parsers that report offsets.
pub(super) struct LineIndex(Vec<usize>);

impl LineIndex {
    pub(super) fn new(text: &str) -> Self {
        Self(text.match_indices('\n').map(|(at, _)| at).collect())
    }

    /// The number of the line with the byte at `offset`.
    pub(super) fn line(&self, offset: usize) -> usize {
        self.0.partition_point(|end| *end < offset) + 1
    }
}

/// Refuses a node at `depth` if that exceeds [`DEPTH_MAX`].
pub(super) fn check_depth(line: usize, depth: usize) -> Result<(), Problem> {
    if depth > DEPTH_MAX {
        return Err(too_deep(line));
    }
    Ok(())
}

/// The error for a document that exceeds [`DEPTH_MAX`].
pub(super) fn too_deep(line: usize) -> Problem {
    Problem::new(line, format!("nested more than {DEPTH_MAX} levels deep"))
}

/// Refuses a mapping that has a name twice.
pub(super) fn check_unique(fields: &[Field]) -> Result<(), Problem> {
    let mut lines = HashMap::new();
    for field in fields {
        if let Some(first) = lines.insert(&field.name, field.line) {
            return Err(duplicate(field.name.as_bytes(), field.line, first));
        }
    }
    Ok(())
}

/// Decodes base64 that may be wrapped into lines.
pub(super) fn decode_base64(text: &[u8]) -> Option<Bytes> {
    let text: Vec<u8> = text.iter().copied().filter(|byte| !byte.is_ascii_whitespace()).collect();
    STANDARD.decode(text).ok().map(Bytes::from)
}

/// Adds the keys of all documents.
pub(super) fn flatten(documents: &[Node], entries: &mut Entries) -> Result<(), Problem> {
    for document in documents {
        match &document.value {
            Value::Mapping(fields) => add_fields("", fields, 1, entries)?,
            Value::List(items) if entries.has_prefix() => add_items("", items, 1, entries)?,
            Value::List(_) => {
                let reason = "expected `key: value`; a list needs --prefix";
                return Err(Problem::new(document.line, reason));
            }
            _ => return Err(Problem::syntax(document.line, "expected `key: value`")),
        }
    }
    Ok(())
}

fn add_fields(
    path: &str,
    fields: &[Field],
    depth: usize,
    entries: &mut Entries,
) -> Result<(), Problem> {
    for field in fields {
        if field.name.is_empty() {
            return Err(Problem::new(field.line, "the key is empty"));
        }
        let key = join(path, &field.name);
        // Below a name such as `/app/`, the author is spelling out keys.
        let is_nested = !path.is_empty() && !path.ends_with('/');
        if is_nested && (field.name.contains('/') || matches!(&*field.name, "." | "..")) {
            entries.doubt(field.line, "path", || {
                let [name, key] = [&*field.name, &key].map(|it| readable(it.as_bytes()));
                format!(
                    "the name {name} becomes part of the path {key}, so readers get another name, and `sync` may \
                     skip it; to keep it, store the file as one value with --format=files"
                )
            });
        }
        add(&key, field.line, &field.node.value, depth, entries)?;
    }
    Ok(())
}

fn add_items(
    path: &str,
    items: &[Node],
    depth: usize,
    entries: &mut Entries,
) -> Result<(), Problem> {
    for (index, item) in items.iter().enumerate() {
        add(&join(path, &index.to_string()), item.line, &item.value, depth, entries)?;
    }
    entries.add_list(items.last().map_or(1, |last| last.line), &join(path, ""))
}

fn add(
    path: &str,
    line: usize,
    value: &Value,
    depth: usize,
    entries: &mut Entries,
) -> Result<(), Problem> {
    check_depth(line, depth)?;
    let key = || readable(path.as_bytes());
    match value {
        Value::Text(text) | Value::Literal(text) => return entries.add(line, path, text.clone()),
        Value::Null => entries.add_null(line, path)?,
        Value::List(items) => {
            entries.add_complete(line, path)?;
            add_items(path, items, depth + 1, entries)?;
        }
        Value::Mapping(fields) => match &fields[..] {
            [] => entries.add_complete(line, path)?,
            [Field { name, node: Node { value: Value::Text(text), .. }, .. }]
                if &**name == BASE64 =>
            {
                let invalid =
                    || Problem::new(line, format!("the value of {} is not base64", key()));
                return entries.add(line, path, decode_base64(text).ok_or_else(invalid)?);
            }
            _ => {
                // A mapping with numbers as names may set single items of a list.
                if fields.iter().all(|field| field.name.parse::<u64>().is_err()) {
                    entries.add_mapping(line, path)?;
                } else {
                    entries.add_numbered(line, path)?;
                }
                add_fields(path, fields, depth + 1, entries)?;
            }
        },
    }
    entries.charge(line, path.len())
}

/// Joins two parts of a key with exactly one slash, even if `path` ends with a slash or `name` begins with a slash.
fn join(path: &str, name: &str) -> String {
    if path.is_empty() {
        return name.to_owned();
    }
    let path = path.strip_suffix('/').unwrap_or(path);
    format!("{path}/{}", name.strip_prefix('/').unwrap_or(name))
}
