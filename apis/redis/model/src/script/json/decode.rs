//! `cjson.decode`, from level 2 on.
//!
//! Like lua-cjson, the decoder accepts more than JSON: text that is not UTF-8, infinity, NaN, hexadecimal numbers and
//! leading zeros. Its errors also match those of lua-cjson.

use mlua::{Error, Lua, LuaString, Result, Value};

use super::config::{Config, DEPTH_MAX};
use crate::number::c_number;
use crate::script::budget::{BUDGET_EXHAUSTED, Budget};

/// The steps charged to the script's budget for a value that is neither a string nor a table.
const PLAIN_STEPS: u64 = 15;

/// Converts JSON to a Lua value.
pub(super) fn decode(
    lua: &Lua,
    budget: &Budget,
    config: Config,
    text: &LuaString,
) -> Result<Value> {
    let text = text.as_bytes();
    if text.len() >= 2 && text[..2].contains(&0) {
        return Err(Error::runtime("JSON parser does not support UTF-16 or UTF-32"));
    }
    let mut decoder = Decoder { lua, budget, config, text: &text, at: 0, depth: 0 };
    let first = decoder.next();
    let value = decoder.value(first)?;
    match decoder.next() {
        LocatedToken { token: Token::End, .. } => Ok(value),
        other => Err(other.unexpected("the end")),
    }
}

enum Token {
    ObjectBegin,
    ObjectEnd,
    ArrayBegin,
    ArrayEnd,
    Text(Vec<u8>),
    Number(f64),
    Boolean(bool),
    Null,
    Colon,
    Comma,
    End,
    Invalid(&'static str),
}

/// A token with its offset in the text. For an invalid token, the offset is that of the error.
struct LocatedToken {
    token: Token,
    at: usize,
}

impl LocatedToken {
    fn unexpected(&self, expected: &str) -> Error {
        let name = match self.token {
            Token::ObjectBegin => "T_OBJ_BEGIN",
            Token::ObjectEnd => "T_OBJ_END",
            Token::ArrayBegin => "T_ARR_BEGIN",
            Token::ArrayEnd => "T_ARR_END",
            Token::Text(_) => "T_STRING",
            Token::Number(_) => "T_NUMBER",
            Token::Boolean(_) => "T_BOOLEAN",
            Token::Null => "T_NULL",
            Token::Colon => "T_COLON",
            Token::Comma => "T_COMMA",
            Token::End => "T_END",
            Token::Invalid(error) => error,
        };
        let place = self.at + 1;
        Error::runtime(format!("Expected {expected} but found {name} at character {place}"))
    }
}

struct Decoder<'a> {
    lua: &'a Lua,
    budget: &'a Budget,
    config: Config,
    text: &'a [u8],
    at: usize,
    depth: i64,
}

impl Decoder<'_> {
    /// Returns the byte at an offset. As with a C string, the byte after the text is zero, and a zero byte within the
    /// text ends the input.
    fn byte(&self, at: usize) -> u8 {
        self.text.get(at).copied().unwrap_or(0)
    }

    fn next(&mut self) -> LocatedToken {
        while matches!(self.byte(self.at), b' ' | b'\t' | b'\n' | b'\r') {
            self.at += 1;
        }
        let at = self.at;
        let (token, len) = match self.byte(at) {
            b'{' => (Token::ObjectBegin, 1),
            b'}' => (Token::ObjectEnd, 1),
            b'[' => (Token::ArrayBegin, 1),
            b']' => (Token::ArrayEnd, 1),
            b',' => (Token::Comma, 1),
            b':' => (Token::Colon, 1),
            0 => (Token::End, 0),
            b'"' => {
                return match self.string() {
                    Ok(text) => LocatedToken { token: Token::Text(text), at },
                    Err(error) => LocatedToken { token: Token::Invalid(error), at: self.at },
                };
            }
            _ => self.word(),
        };
        self.at += len;
        LocatedToken { token, at }
    }

    /// Reads a number or a literal. Returns the token and its length.
    fn word(&self) -> (Token, usize) {
        let rest = &self.text[self.at..];
        let accepts_all = self.config.decode_invalid;
        let number = || match c_number(rest) {
            Some((number, len)) => (Token::Number(number), len),
            None => (Token::Invalid("invalid number"), 0),
        };
        match rest {
            [b'-' | b'0'..=b'9', ..] if !accepts_all && is_no_json_number(rest) => {
                (Token::Invalid("invalid number"), 0)
            }
            [b'-' | b'0'..=b'9', ..] => number(),
            [b't', b'r', b'u', b'e', ..] => (Token::Boolean(true), 4),
            [b'f', b'a', b'l', b's', b'e', ..] => (Token::Boolean(false), 5),
            [b'n', b'u', b'l', b'l', ..] => (Token::Null, 4),
            [b'+' | b'i' | b'I' | b'n' | b'N', ..] if accepts_all && is_no_json_number(rest) => {
                number()
            }
            _ => (Token::Invalid("invalid token"), 0),
        }
    }

    /// Reads a string. After an error, `at` is the offset of the error.
    fn string(&mut self) -> std::result::Result<Vec<u8>, &'static str> {
        let mut text = Vec::new();
        self.at += 1;
        loop {
            let rest = &self.text[self.at..];
            let len = rest.iter().position(|byte| matches!(byte, b'"' | b'\\' | 0));
            let len = len.unwrap_or(rest.len());
            text.extend_from_slice(&rest[..len]);
            self.at += len;
            match self.byte(self.at) {
                b'"' => {
                    self.at += 1;
                    return Ok(text);
                }
                b'\\' => self.budget.take_extra(2),
                _ => return Err("unexpected end of string"),
            }
            let plain = match self.byte(self.at + 1) {
                byte @ (b'"' | b'\\' | b'/') => byte,
                b'b' => 8,
                b't' => b'\t',
                b'n' => b'\n',
                b'f' => 12,
                b'r' => b'\r',
                b'u' => {
                    let (character, len) = self.escaped().ok_or("invalid unicode escape code")?;
                    text.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
                    self.at += len;
                    continue;
                }
                _ => return Err("invalid escape code"),
            };
            text.push(plain);
            self.at += 2;
        }
    }

    /// Decodes a Unicode escape, which may be a pair of surrogates. Returns the character and the length of the escape.
    fn escaped(&self) -> Option<(char, usize)> {
        let unit = |at: usize| {
            let [b'\\', b'u', digits @ ..] = self.text.get(at..at + 6)? else { return None };
            let digit = |value: u32, byte: &u8| Some(value * 16 + char::from(*byte).to_digit(16)?);
            digits.iter().try_fold(0, digit)
        };
        let first = unit(self.at)?;
        if let Some(character) = char::from_u32(first) {
            return Some((character, 6));
        }
        let second = unit(self.at + 6).filter(|second| (0xdc00..0xe000).contains(second))?;
        let is_high = (0xd800..0xdc00).contains(&first);
        let character = 0x10000 + ((first & 0x3ff) << 10) + (second & 0x3ff);
        Some((char::from_u32(character).filter(|_| is_high)?, 12))
    }

    fn value(&mut self, found: LocatedToken) -> Result<Value> {
        let plain = match found.token {
            Token::Text(text) => {
                self.budget.creates(0, text.len())?;
                return Ok(Value::String(self.lua.create_string(text)?));
            }
            Token::ObjectBegin => return self.nested(Decoder::object),
            Token::ArrayBegin => return self.nested(Decoder::array),
            Token::Number(number) => Value::Number(number),
            Token::Boolean(flag) => Value::Boolean(flag),
            Token::Null => Value::NULL,
            _ => return Err(found.unexpected("value")),
        };
        if self.budget.take(PLAIN_STEPS) {
            Ok(plain)
        } else {
            Err(Error::runtime(BUDGET_EXHAUSTED))
        }
    }

    fn nested(&mut self, read: fn(&mut Self) -> Result<Value>) -> Result<Value> {
        self.depth += 1;
        if self.depth > self.config.decode_depth.min(DEPTH_MAX) {
            let depth = self.depth;
            let at = self.at;
            let text = format!("Found too many nested data structures ({depth}) at character {at}");
            return Err(Error::runtime(text));
        }
        self.budget.creates(0, 0)?;
        let value = read(self);
        self.depth -= 1;
        value
    }

    fn object(&mut self) -> Result<Value> {
        let table = self.lua.create_table()?;
        let mut next = self.next();
        if matches!(next.token, Token::ObjectEnd) {
            return Ok(Value::Table(table));
        }
        loop {
            let Token::Text(key) = next.token else {
                return Err(next.unexpected("object key string"));
            };
            let colon = self.next();
            if !matches!(colon.token, Token::Colon) {
                return Err(colon.unexpected("colon"));
            }
            let first = self.next();
            let value = self.value(first)?;
            self.budget.creates(2, key.len())?;
            table.raw_set(self.lua.create_string(key)?, value)?;
            let end = self.next();
            match end.token {
                Token::ObjectEnd => return Ok(Value::Table(table)),
                Token::Comma => next = self.next(),
                _ => return Err(end.unexpected("comma or object end")),
            }
        }
    }

    fn array(&mut self) -> Result<Value> {
        let table = self.lua.create_table()?;
        let mut next = self.next();
        if matches!(next.token, Token::ArrayEnd) {
            return Ok(Value::Table(table));
        }
        for place in 1.. {
            let value = self.value(next)?;
            self.budget.grows(1)?;
            table.raw_set(place, value)?;
            let end = self.next();
            match end.token {
                Token::ArrayEnd => break,
                Token::Comma => next = self.next(),
                _ => return Err(end.unexpected("comma or array end")),
            }
        }
        Ok(Value::Table(table))
    }
}

/// Whether `text` starts with a number that C accepts, but JSON does not.
fn is_no_json_number(text: &[u8]) -> bool {
    if text[0] == b'+' {
        return true;
    }
    let digits = text.strip_prefix(b"-").unwrap_or(text);
    let starts_with = |word: &[u8]| {
        digits.get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word))
    };
    match digits {
        [b'0', b'x' | b'X' | b'0'..=b'9', ..] => true,
        _ => starts_with(b"inf") || starts_with(b"nan"),
    }
}
