//! Converts encoded protobuf messages directly to JSON.
//!
//! The mapping is ProtoJSON with etcd's options: fields are named as in the `.proto` files, and default values are
//! omitted. Go's encoder deliberately inserts whitespace that varies between builds, so that no client can depend on
//! the exact whitespace. This module writes no whitespace.
//!
//! **Invariant:** the fields of the encoded message are in the order of their numbers.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::DecodeError;
use prost::encoding::{WireType, decode_key, decode_varint};
use quorate_proto::describe::{Field, Kind, Message};

/// Appends the JSON of the encoded `message` to `out`.
///
/// # Errors
/// `wire` is not a valid message.
pub(super) fn write_message(
    message: &'static Message,
    mut wire: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), DecodeError> {
    out.push(b'{');
    let mut last: Option<&Field> = None;
    while !wire.is_empty() {
        let (number, wire_type) = decode_key(&mut wire)?;
        let value = take(&mut wire, wire_type)?;
        let Some(field) = message.fields.iter().find(|field| field.number == number) else {
            continue;
        };
        if is_default(field, &value) {
            continue;
        }
        if last.is_some_and(|last| last.is_repeated && last.number == number) {
            out.push(b',');
        } else {
            close(last, out);
            if last.is_some() {
                out.push(b',');
            }
            write_text(field.name, out);
            out.extend_from_slice(if field.is_repeated { b":[" } else { b":" });
            last = Some(field);
        }
        write_value(field.kind, value, out)?;
    }
    close(last, out);
    out.push(b'}');
    Ok(())
}

fn close(last: Option<&Field>, out: &mut Vec<u8>) {
    if last.is_some_and(|last| last.is_repeated) {
        out.push(b']');
    }
}

/// An encoded value.
enum Wire<'w> {
    Number(u64),
    Bytes(&'w [u8]),
}

/// Removes a value from the start of `wire`.
fn take<'w>(wire: &mut &'w [u8], wire_type: WireType) -> Result<Wire<'w>, DecodeError> {
    let length = match wire_type {
        WireType::Varint => return Ok(Wire::Number(decode_varint(wire)?)),
        WireType::LengthDelimited => usize::try_from(decode_varint(wire)?).unwrap_or(usize::MAX),
        // No message has fields of these types.
        _ => return Err(malformed()),
    };
    let (value, rest) = wire.split_at_checked(length).ok_or_else(malformed)?;
    *wire = rest;
    Ok(Wire::Bytes(value))
}

fn malformed() -> DecodeError {
    // prost has no public constructor for this error, so provoke it by decoding empty input.
    decode_varint(&mut &[0_u8; 0][..]).expect_err("an empty input is no varint")
}

/// Whether the value is the default, which is omitted.
fn is_default(field: &Field, value: &Wire<'_>) -> bool {
    let has_presence =
        field.is_repeated || !field.oneof.is_empty() || matches!(field.kind, Kind::Message(_));
    !has_presence && matches!(value, Wire::Number(0) | Wire::Bytes([]))
}

fn write_value(kind: Kind, value: Wire<'_>, out: &mut Vec<u8>) -> Result<(), DecodeError> {
    match (kind, value) {
        (Kind::Message(message), Wire::Bytes(wire)) => write_message(message, wire, out)?,
        (Kind::Bytes, Wire::Bytes(bytes)) => {
            out.push(b'"');
            let begin = out.len();
            out.resize(begin + bytes.len().div_ceil(3) * 4, 0);
            let written = STANDARD.encode_slice(bytes, &mut out[begin..]);
            written.expect("there is room for four digits for three bytes");
            out.push(b'"');
        }
        (Kind::String, Wire::Bytes(bytes)) => {
            write_text(str::from_utf8(bytes).map_err(|_| malformed())?, out);
        }
        (Kind::Bool, Wire::Number(number)) => {
            out.extend_from_slice(if number == 0 { b"false" } else { b"true" });
        }
        (Kind::Enum(values), Wire::Number(number)) => {
            let known = values.iter().find(|(_, known)| i64::from(*known) == number.cast_signed());
            match known {
                Some((name, _)) => write_text(name, out),
                None => out.extend_from_slice(number.cast_signed().to_string().as_bytes()),
            }
        }
        // 64-bit integers are quoted, because JavaScript numbers have only 53 bits of precision.
        (Kind::Int64, Wire::Number(number)) => {
            out.extend_from_slice(format!("\"{}\"", number.cast_signed()).as_bytes());
        }
        (Kind::Uint64, Wire::Number(number)) => {
            out.extend_from_slice(format!("\"{number}\"").as_bytes());
        }
        (Kind::Int32, Wire::Number(number)) => {
            out.extend_from_slice(number.cast_signed().to_string().as_bytes());
        }
        (Kind::Uint32, Wire::Number(number)) => {
            out.extend_from_slice(number.to_string().as_bytes())
        }
        _ => return Err(malformed()),
    }
    Ok(())
}

/// Appends a JSON string, escaping only what JSON requires.
pub(super) fn write_text(text: &str, out: &mut Vec<u8>) {
    out.push(b'"');
    for byte in text.bytes() {
        match byte {
            b'"' | b'\\' => out.extend_from_slice(&[b'\\', byte]),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            b'\t' => out.extend_from_slice(b"\\t"),
            8 => out.extend_from_slice(b"\\b"),
            12 => out.extend_from_slice(b"\\f"),
            0..b' ' => out.extend_from_slice(format!("\\u{byte:04x}").as_bytes()),
            _ => out.push(byte),
        }
    }
    out.push(b'"');
}
