//! Writes attribute values as JSON such as `{"S": "text"}`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use super::{Kind, ValueRef};
use crate::json::{Object, put_string};
use crate::number;

/// Appends a value.
pub(crate) fn put_value(out: &mut Vec<u8>, value: ValueRef<'_>) {
    let mut object = Object::new(out);
    let out = object.member(value.kind.name());
    match value.kind {
        Kind::Bool => out.extend_from_slice(if value.payload == [1] { b"true" } else { b"false" }),
        Kind::Null => out.extend_from_slice(b"true"),
        Kind::S | Kind::N | Kind::B => put_scalar(out, value.kind, value.payload),
        Kind::Ss | Kind::Ns | Kind::Bs => {
            let kind = value.kind.member().unwrap_or(Kind::S);
            put_array(out, value.members(), |out, member| put_scalar(out, kind, member));
        }
        Kind::L => put_array(out, value.elements(), put_value),
        Kind::M => put_attributes(out, value.entries()),
    }
    object.end();
}

/// Appends attributes: `{"name": {"S": "text"}}`.
pub(crate) fn put_attributes<'a>(
    out: &mut Vec<u8>,
    attributes: impl Iterator<Item = (&'a str, ValueRef<'a>)>,
) {
    let mut object = Object::new(out);
    for (name, value) in attributes {
        put_value(object.member(name), value);
    }
    object.end();
}

/// Appends a list, each member as `put` writes it.
pub(crate) fn put_array<T>(
    out: &mut Vec<u8>,
    members: impl Iterator<Item = T>,
    mut put: impl FnMut(&mut Vec<u8>, T),
) {
    out.push(b'[');
    for (at, member) in members.enumerate() {
        if at > 0 {
            out.push(b',');
        }
        put(out, member);
    }
    out.push(b']');
}

fn put_scalar(out: &mut Vec<u8>, kind: Kind, payload: &[u8]) {
    match kind {
        Kind::N => {
            out.push(b'"');
            number::put_text(out, payload);
            out.push(b'"');
        }
        Kind::B => put_string(out, &BASE64.encode(payload)),
        _ => put_string(out, std::str::from_utf8(payload).unwrap_or_default()),
    }
}
