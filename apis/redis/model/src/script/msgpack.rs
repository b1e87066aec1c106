//! `cmsgpack`: converts values to MessagePack and back. Job queues store their data in this format.

use bytes::Buf;
use mlua::{Error, Lua, LuaString, MultiValue, Result, Table, Value};

use super::budget::{BUDGET_EXHAUSTED, Budget};
use super::order;

/// A table at this depth is encoded as nil.
const DEPTH_MAX: usize = 16;
/// The maximum nesting depth for decoding. It keeps the recursion from overflowing the stack.
const READ_DEPTH_MAX: usize = 128;

const MISSING: &str = "Missing bytes in input.";

/// Encodes the values one after the other.
pub(super) fn pack(lua: &Lua, budget: &Budget, values: &MultiValue) -> Result<LuaString> {
    if values.is_empty() {
        return Err(Error::runtime("bad argument #0 to 'pack' (MessagePack pack needs input.)"));
    }
    let mut out = Vec::new();
    values.iter().try_for_each(|value| put(lua, budget, value, 0, &mut out))?;
    lua.create_string(&out)
}

/// Charges for a value of `bytes` that is appended to `out`.
fn pay(budget: &Budget, bytes: usize, out: &[u8]) -> Result<()> {
    let is_left = budget.take_slow(10 + bytes as u64 / 20, 5) && budget.has_room(out.len());
    if is_left { Ok(()) } else { Err(Error::runtime(BUDGET_EXHAUSTED)) }
}

fn put(lua: &Lua, budget: &Budget, value: &Value, depth: usize, out: &mut Vec<u8>) -> Result<()> {
    match value {
        Value::Boolean(flag) => out.push(0xc2 | u8::from(*flag)),
        Value::Integer(number) => put_integer(*number, out),
        Value::Number(number) => put_number(*number, out),
        Value::String(text) => {
            let text = text.as_bytes();
            pay(budget, text.len(), out)?;
            put_len(text.len(), (0xa0, 31), [Some(0xd9), Some(0xda), Some(0xdb)], out);
            out.extend_from_slice(&text);
        }
        Value::Table(table) if depth < DEPTH_MAX => put_table(lua, budget, table, depth + 1, out)?,
        _ => out.push(0xc0),
    }
    pay(budget, 0, out)
}

fn put_number(number: f64, out: &mut Vec<u8>) {
    const WHOLE: std::ops::Range<f64> = -9_223_372_036_854_775_808.0..9_223_372_036_854_775_808.0;
    let short = number as f32;
    if number.fract() == 0.0 && WHOLE.contains(&number) {
        put_integer(number as i64, out);
    } else if f64::from(short).to_bits() == number.to_bits() {
        out.push(0xca);
        out.extend_from_slice(&short.to_be_bytes());
    } else {
        out.push(0xcb);
        out.extend_from_slice(&number.to_be_bytes());
    }
}

/// Appends `number` to `out` in its shortest encoding.
fn put_integer(number: i64, out: &mut Vec<u8>) {
    let bytes = number.to_be_bytes();
    if (-32..0x80).contains(&number) {
        return out.push(bytes[7]);
    }
    // Non-negative numbers need no sign bit.
    let (first_kind, sign_bits) = if number < 0 { (0xd0, 1) } else { (0xcc, 0) };
    let fits = |width: &u8| (number.max(!number) >> ((8 << width) - sign_bits)) == 0;
    let width = (0..3).find(fits).unwrap_or(3);
    out.push(first_kind + width);
    out.extend_from_slice(&bytes[8 - (1 << width)..]);
}

/// Writes the header of a value of length `len`. `small` describes the one-byte form, such as fixstr: its type byte,
/// which also holds the length, and its maximum length. `kinds` are the type bytes of the forms with a 1-, 2- and
/// 4-byte length field.
fn put_len(len: usize, small: (u8, usize), kinds: [Option<u8>; 3], out: &mut Vec<u8>) {
    let bytes = u32::try_from(len).expect("scripts have less memory").to_be_bytes();
    let widths = [(1, 0xff), (2, 0xffff), (4, u32::MAX as usize)];
    if len <= small.1 {
        return out.push(small.0 | bytes[3]);
    }
    let fitting = widths.into_iter().zip(kinds).filter(|((_, most), _)| len <= *most);
    let first = fitting.filter_map(|((width, _), kind)| Some((width, kind?))).next();
    let (width, kind) = first.expect("the last one fits");
    out.push(kind);
    out.extend_from_slice(&bytes[4 - width..]);
}

fn put_table(
    lua: &Lua,
    budget: &Budget,
    table: &Table,
    depth: usize,
    out: &mut Vec<u8>,
) -> Result<()> {
    let keys = order::sorted(lua, table, budget)?;
    let is_array = keys.is_array();
    if is_array {
        put_len(keys.len(), (0x90, 15), [None, Some(0xdc), Some(0xdd)], out);
    } else {
        put_len(keys.len(), (0x80, 15), [None, Some(0xde), Some(0xdf)], out);
    }
    keys.visit(|key, value| {
        if !is_array {
            put(lua, budget, key, depth, out)?;
        }
        put(lua, budget, value, depth, out)
    })
}

/// Decodes up to `limit` values, starting at `offset`. Returns the values and the offset that follows them. That offset
/// is -1 if the end of the input was reached.
pub(super) fn unpack(
    lua: &Lua,
    budget: &Budget,
    text: &LuaString,
    limit: i64,
    offset: i64,
) -> Result<(MultiValue, i64)> {
    let text = text.as_bytes();
    let len = text.len();
    let from = usize::try_from(offset).ok().filter(|_| limit >= 0).ok_or_else(|| {
        Error::runtime(format!(
            "Invalid request to unpack with offset of {offset} and limit of {len}."
        ))
    })?;
    let mut rest = text.get(from..).ok_or_else(|| {
        Error::runtime(format!("Start offset {offset} greater than input length {len}."))
    })?;
    let mut values = MultiValue::new();
    while !rest.is_empty() && (values.len() as i64) < limit {
        budget.creates(0, 0)?;
        budget.builds(values.len() * size_of::<Value>())?;
        values.push_back(read(lua, budget, &mut rest, 0)?);
    }
    let end = if rest.is_empty() { -1 } else { (len - rest.len()) as i64 };
    Ok((values, end))
}

fn missing<E>(_: E) -> Error {
    Error::runtime(MISSING)
}

fn read(lua: &Lua, budget: &Budget, from: &mut &[u8], depth: usize) -> Result<Value> {
    let kind = from.try_get_u8().map_err(missing)?;
    Ok(match kind {
        0..=0x7f => Value::Integer(i64::from(kind)),
        0xe0.. => Value::Integer(i64::from(kind.cast_signed())),
        0xc0 => Value::Nil,
        0xc2 | 0xc3 => Value::Boolean(kind == 0xc3),
        0xca => Value::Number(f64::from(from.try_get_f32().map_err(missing)?)),
        0xcb => Value::Number(from.try_get_f64().map_err(missing)?),
        0xcc..=0xcf => {
            // As in Redis, values above `i64::MAX` become negative.
            Value::Number(read_len(from, 1 << (kind - 0xcc))?.cast_signed() as f64)
        }
        0xd0..=0xd3 => {
            let bytes = 1 << (kind - 0xd0);
            Value::Number(from.try_get_int(bytes).map_err(missing)? as f64)
        }
        0xa0..=0xbf => read_text(lua, budget, from, u64::from(kind & 0x1f))?,
        0xc4..=0xc6 | 0xd9..=0xdb => {
            let width = if kind < 0xd0 { kind - 0xc4 } else { kind - 0xd9 };
            let len = read_len(from, 1 << width)?;
            read_text(lua, budget, from, len)?
        }
        0x90..=0x9f => read_array(lua, budget, from, u64::from(kind & 0xf), depth + 1)?,
        0x80..=0x8f => read_map(lua, budget, from, u64::from(kind & 0xf), depth + 1)?,
        0xdc | 0xdd => {
            let len = read_len(from, 2 << (kind - 0xdc))?;
            read_array(lua, budget, from, len, depth + 1)?
        }
        0xde | 0xdf => {
            let len = read_len(from, 2 << (kind - 0xde))?;
            read_map(lua, budget, from, len, depth + 1)?
        }
        _ => return Err(Error::runtime("Bad data format in input.")),
    })
}

fn read_len(from: &mut &[u8], bytes: usize) -> Result<u64> {
    from.try_get_uint(bytes).map_err(missing)
}

fn read_text(lua: &Lua, budget: &Budget, from: &mut &[u8], len: u64) -> Result<Value> {
    let (text, rest) = usize::try_from(len)
        .ok()
        .and_then(|len| from.split_at_checked(len))
        .ok_or_else(|| missing(()))?;
    *from = rest;
    budget.creates(0, text.len())?;
    Ok(Value::String(lua.create_string(text)?))
}

fn check_depth(depth: usize) -> Result<()> {
    if depth > READ_DEPTH_MAX { Err(Error::runtime("Bad data format in input.")) } else { Ok(()) }
}

fn read_array(
    lua: &Lua,
    budget: &Budget,
    from: &mut &[u8],
    len: u64,
    depth: usize,
) -> Result<Value> {
    check_depth(depth)?;
    let table = lua.create_table()?;
    for place in 1..=len {
        budget.creates(0, 0)?;
        table.raw_set(place, read(lua, budget, from, depth)?)?;
    }
    Ok(Value::Table(table))
}

fn read_map(lua: &Lua, budget: &Budget, from: &mut &[u8], len: u64, depth: usize) -> Result<Value> {
    check_depth(depth)?;
    let table = lua.create_table()?;
    for _ in 0..len {
        budget.creates(0, 0)?;
        let key = read(lua, budget, from, depth)?;
        table.raw_set(key, read(lua, budget, from, depth)?)?;
    }
    Ok(Value::Table(table))
}
