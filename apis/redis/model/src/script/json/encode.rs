//! `cjson.encode`.

use mlua::{Error, Lua, LuaString, Result, Table, Value};

use super::config::{Config, DEPTH_MAX, Invalid};
use crate::number::general;
use crate::script::budget::{BUDGET_EXHAUSTED, Budget};
use crate::script::order;

/// Text is written in pieces of this size. The budget is checked after each piece.
const PIECE_BYTES: usize = 64 << 10;

/// Converts `value` to JSON.
pub(super) fn encode(
    lua: &Lua,
    budget: &Budget,
    config: Config,
    value: &Value,
) -> Result<LuaString> {
    let mut encoder = Encoder { lua, budget, config, out: Vec::new() };
    encoder.put(value, 0)?;
    lua.create_string(&encoder.out)
}

struct Encoder<'a> {
    lua: &'a Lua,
    budget: &'a Budget,
    config: Config,
    out: Vec<u8>,
}

impl Encoder<'_> {
    fn put(&mut self, value: &Value, depth: i64) -> Result<()> {
        let bytes = if let Value::String(text) = value { text.as_bytes().len() } else { 0 };
        // Charge for every value: a small table can produce huge output by referencing another table many times.
        if !self.budget.take_slow(10 + bytes as u64 / 20, 5)
            || !self.budget.has_room(self.out.len())
        {
            return Err(Error::runtime(BUDGET_EXHAUSTED));
        }
        match value {
            Value::Nil => self.out.extend_from_slice(b"null"),
            Value::LightUserData(_) if value.is_null() => self.out.extend_from_slice(b"null"),
            Value::Boolean(flag) => self.out.extend_from_slice(flag.to_string().as_bytes()),
            Value::Integer(_) | Value::Number(_) => self.put_number(value)?,
            Value::String(text) => self.put_text(&text.as_bytes())?,
            Value::Table(_) if depth >= self.config.encode_depth.min(DEPTH_MAX) => {
                let word = if self.budget.is_exact { "nesting" } else { "depth" };
                let text = format!("Cannot serialise, excessive {word} ({})", depth + 1);
                return Err(Error::runtime(text));
            }
            Value::Table(table) => self.put_table(table, depth)?,
            other => {
                let kind = other.type_name();
                return Err(Error::runtime(format!("Cannot serialise {kind}: type not supported")));
            }
        }
        Ok(())
    }

    fn put_number(&mut self, value: &Value) -> Result<()> {
        let number = value.as_f64().or(value.as_i64().map(|number| number as f64));
        let number = number.unwrap_or(f64::NAN);
        if !number.is_finite() {
            match self.config.invalid {
                Invalid::Refused => {
                    return Err(Error::runtime("Cannot serialise number: must not be NaN or Inf"));
                }
                Invalid::Null => self.out.extend_from_slice(b"null"),
                Invalid::Written => {
                    self.out.extend_from_slice(number.to_string().to_lowercase().as_bytes());
                }
            }
        } else if self.budget.is_exact {
            self.budget.take_extra(if number.fract() == 0.0 && number.abs() < 1e14 {
                0
            } else {
                200
            });
            let digits = usize::try_from(self.config.digits).unwrap_or(1);
            self.out.extend_from_slice(general(number, digits).as_bytes());
        } else if let Some(text) = self.lua.coerce_string(value.clone())? {
            self.out.extend_from_slice(&text.as_bytes());
        }
        Ok(())
    }

    fn put_text(&mut self, text: &[u8]) -> Result<()> {
        self.out.push(b'"');
        for piece in text.chunks(PIECE_BYTES) {
            let before = self.out.len();
            // Level 1 has no other limit for the text of keys.
            self.budget.builds(before)?;
            put_escaped(piece, &mut self.out);
            if !self.budget.reads(self.out.len() - before) || !self.budget.has_room(before) {
                return Err(Error::runtime(BUDGET_EXHAUSTED));
            }
        }
        self.out.push(b'"');
        Ok(())
    }

    /// The length of a table as an array; `None` if it has keys other than positive integers.
    fn array_len(&self, table: &Table) -> Result<Option<i64>> {
        let mut max = 0_i64;
        let mut count = 0_i64;
        for pair in table.pairs::<Value, Value>() {
            match pair?.0 {
                Value::Integer(place) if place > 0 => (max, count) = (max.max(place), count + 1),
                _ => return Ok(None),
            }
        }
        let Config { sparse_convert, sparse_ratio, sparse_safe, .. } = self.config;
        if sparse_ratio > 0 && max > count.saturating_mul(sparse_ratio) && max > sparse_safe {
            if sparse_convert {
                return Ok(None);
            }
            // Charge 20 bytes per element, because visiting an element takes as long as reading 20 bytes.
            self.budget.scans(count as usize * 20)?;
            return Err(Error::runtime("Cannot serialise table: excessively sparse array"));
        }
        Ok(Some(max).filter(|max| *max > 0))
    }

    fn put_table(&mut self, table: &Table, depth: i64) -> Result<()> {
        if let Some(len) = self.array_len(table)? {
            self.out.push(b'[');
            for place in 1..=len {
                if place > 1 {
                    self.out.push(b',');
                }
                self.put(&table.raw_get(place)?, depth + 1)?;
            }
            self.out.push(b']');
            return Ok(());
        }
        self.out.push(b'{');
        let mut comma = false;
        let lua = self.lua;
        let budget = self.budget;
        order::sorted(lua, table, budget).map_err(|_| no_key())?.visit(|key, value| {
            if std::mem::replace(&mut comma, true) {
                self.out.push(b',');
            }
            match key {
                Value::String(key) => self.put_text(&key.as_bytes())?,
                Value::Integer(_) | Value::Number(_) => {
                    self.out.push(b'"');
                    self.put_number(key)?;
                    self.out.push(b'"');
                }
                _ => return Err(no_key()),
            }
            self.out.push(b':');
            self.put(value, depth + 1)
        })?;
        self.out.push(b'}');
        Ok(())
    }
}

fn no_key() -> Error {
    Error::runtime("Cannot serialise table: table key must be a number or string")
}

fn put_escaped(text: &[u8], out: &mut Vec<u8>) {
    for &byte in text {
        match byte {
            b'"' | b'\\' | b'/' => out.extend_from_slice(&[b'\\', byte]),
            8 => out.extend_from_slice(b"\\b"),
            b'\t' => out.extend_from_slice(b"\\t"),
            b'\n' => out.extend_from_slice(b"\\n"),
            12 => out.extend_from_slice(b"\\f"),
            b'\r' => out.extend_from_slice(b"\\r"),
            0..=31 | 127 => {
                let digit = b"0123456789abcdef"[usize::from(byte & 15)];
                out.extend_from_slice(&[b'\\', b'u', b'0', b'0', b'0' + (byte >> 4), digit]);
            }
            _ => out.push(byte),
        }
    }
}
