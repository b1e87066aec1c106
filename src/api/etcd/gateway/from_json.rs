//! Converts JSON requests directly to encoded protobuf messages.
//!
//! The mapping is ProtoJSON. A field can be given by its name in the `.proto` file or by its JSON name, 64-bit numbers
//! can be strings, bytes are base64 in the standard or URL-safe alphabet, and unknown fields are ignored. Errors have
//! the same positions and texts as in Go's `protojson`.
//!
//! **Invariant:** the input is a single complete JSON value, as found by [`super::scanner`].

use std::borrow::Cow;

use base64::Engine;
use base64::alphabet::{Alphabet, STANDARD, URL_SAFE};
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig, PAD};
use memchr::memchr2;
use prost::encoding::{WireType, encode_key, encode_varint};
use quorate_grpc::quoted;
use quorate_proto::describe::{Field, Kind, Message};

use super::scanner::is_space;

/// The maximum nesting of messages in JSON. No valid message is this deep.
const JSON_MESSAGE_DEPTH_MAX: usize = 300;

/// Encodes `json` as a `message`.
///
/// # Errors
/// Go's error text, with the position of the error.
pub(super) fn read_message(message: &'static Message, json: &[u8]) -> Result<Vec<u8>, String> {
    let mut out = Vec::with_capacity(json.len() / 2);
    Reader { json, at: 0 }.message(message, &mut out, 0)?;
    Ok(out)
}

struct Reader<'j> {
    json: &'j [u8],
    at: usize,
}

impl<'j> Reader<'j> {
    /// The next byte that is not whitespace.
    fn peek(&mut self) -> u8 {
        while self.json.get(self.at).copied().is_some_and(is_space) {
            self.at += 1;
        }
        self.json.get(self.at).copied().unwrap_or_default()
    }

    /// Skips `byte` if it is next.
    fn consume(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == byte;
        self.at += usize::from(is_next);
        is_next
    }

    fn message(
        &mut self,
        message: &'static Message,
        out: &mut Vec<u8>,
        depth: usize,
    ) -> Result<(), String> {
        if depth > JSON_MESSAGE_DEPTH_MAX {
            return Err("proto: exceeded max recursion depth".to_owned());
        }
        if !self.consume(b'{') {
            return Err(self.unexpected());
        }
        // Bit sets with one bit per field. `seen` has the fields that have occurred so far. `set` has only those that
        // are neither `null` nor repeated.
        let mut seen = 0_u64;
        let mut set = 0_u64;
        loop {
            if self.consume(b'}') {
                return Ok(());
            }
            if self.consume(b',') {
                continue;
            }
            self.peek();
            let begin = self.at;
            let name = self.string()?;
            let json = self.json;
            let raw = &json[begin..self.at];
            self.consume(b':');
            let Some(at) = find(message, &name) else {
                self.skip()?;
                continue;
            };
            let field = &message.fields[at];
            let bit = 1_u64 << at;
            if seen & bit != 0 {
                return Err(self.problem(begin, &format!("duplicate field {}", text(raw))));
            }
            seen |= bit;
            if self.peek() == b'n' {
                self.skip()?;
                continue;
            }
            if field.is_repeated {
                self.list(field, out, depth)?;
                continue;
            }
            let siblings = message.fields.iter().enumerate();
            let mut siblings = siblings.filter(|(_, sibling)| sibling.oneof == field.oneof);
            if !field.oneof.is_empty() && siblings.any(|(at, _)| set & (1 << at) != 0) {
                let raw = text(raw);
                let oneof = field.oneof;
                let problem = format!("error parsing {raw}, oneof {oneof} is already set");
                return Err(self.problem(begin, &problem));
            }
            set |= bit;
            self.value(field, out, depth)?;
        }
    }

    fn list(
        &mut self,
        field: &'static Field,
        out: &mut Vec<u8>,
        depth: usize,
    ) -> Result<(), String> {
        if !self.consume(b'[') {
            return Err(self.unexpected());
        }
        while !self.consume(b']') {
            if !self.consume(b',') {
                self.value(field, out, depth)?;
            }
        }
        Ok(())
    }

    /// Encodes a value of `field`, with its key.
    fn value(
        &mut self,
        field: &'static Field,
        out: &mut Vec<u8>,
        depth: usize,
    ) -> Result<(), String> {
        if let Kind::Message(inner) = field.kind {
            encode_key(field.number, WireType::LengthDelimited, out);
            let begin = out.len();
            self.message(inner, out, depth + 1)?;
            // Insert the length prefix now: the length was unknown until the message was encoded.
            let mut length = Vec::with_capacity(5);
            encode_varint((out.len() - begin) as u64, &mut length);
            out.splice(begin..begin, length);
            return Ok(());
        }
        self.peek();
        let begin = self.at;
        let scalar = self.scalar()?;
        let value = match (field.kind, &scalar) {
            (Kind::String, Scalar::Text(text)) => Wire::Bytes(Cow::Borrowed(text.as_bytes())),
            (Kind::Bytes, Scalar::Text(text)) => match from_base64(text) {
                Some(bytes) => Wire::Bytes(Cow::Owned(bytes)),
                None => Wire::None,
            },
            (Kind::Bool, Scalar::Word(b"true")) => Wire::Number(1),
            (Kind::Bool, Scalar::Word(b"false")) => Wire::Number(0),
            (Kind::Enum(values), Scalar::Text(name)) => {
                match values.iter().find(|(known, _)| *known == &**name) {
                    Some((_, number)) => Wire::Number(i64::from(*number).cast_unsigned()),
                    // Unknown names are ignored, like unknown fields.
                    None => return Ok(()),
                }
            }
            (Kind::Enum(_), Scalar::Word(word)) => number(Kind::Int32, word),
            (kind, Scalar::Word(word)) => number(kind, word),
            (kind, Scalar::Text(text)) => number(kind, first_number(text)),
            (_, Scalar::Open) => Wire::None,
        };
        match value {
            Wire::Number(number) => {
                encode_key(field.number, WireType::Varint, out);
                encode_varint(number, out);
            }
            Wire::Bytes(bytes) => {
                encode_key(field.number, WireType::LengthDelimited, out);
                encode_varint(bytes.len() as u64, out);
                out.extend_from_slice(&bytes);
            }
            Wire::None => {
                let kind = kind_name(field.kind);
                let name = field.json_name;
                let raw = text(&self.json[begin..self.at]);
                let problem = format!("invalid value for {kind} field {name}: {raw}");
                return Err(self.problem(begin, &problem));
            }
        }
        Ok(())
    }

    /// Reads a scalar value. If the value is an object or array, reads only its opening bracket.
    fn scalar(&mut self) -> Result<Scalar<'j>, String> {
        match self.peek() {
            b'"' => Ok(Scalar::Text(self.string()?)),
            b'{' | b'[' => {
                self.at += 1;
                Ok(Scalar::Open)
            }
            _ => {
                let json = self.json;
                let rest = &json[self.at..];
                let word = &rest[..word_bytes(rest)];
                self.at += word.len();
                Ok(Scalar::Word(word))
            }
        }
    }

    /// Skips a value. The strings in the value are still validated.
    fn skip(&mut self) -> Result<(), String> {
        let mut depth = 0_usize;
        loop {
            match self.peek() {
                b'{' | b'[' => depth += 1,
                b'}' | b']' => depth -= 1,
                b',' | b':' => {}
                b'"' => {
                    self.string()?;
                    self.at -= 1;
                }
                _ => self.at += word_bytes(&self.json[self.at..]).max(1) - 1,
            }
            self.at += 1;
            if depth == 0 {
                return Ok(());
            }
        }
    }

    /// Reads a string.
    fn string(&mut self) -> Result<Cow<'j, str>, String> {
        let json = self.json;
        let begin = self.at;
        let invalid = |reader: &Self| reader.syntax(begin, "invalid UTF-8 in string");
        let mut escapes: Option<Vec<u8>> = None;
        let mut at = begin + 1;
        loop {
            let rest = &json[at..];
            let end = memchr2(b'"', b'\\', rest).expect("a whole value closes its texts");
            let plain = &rest[..end];
            if rest[end] == b'"' {
                self.at = at + end + 1;
                let Some(mut bytes) = escapes else {
                    let plain = str::from_utf8(plain).map_err(|_| invalid(self))?;
                    return Ok(Cow::Borrowed(plain));
                };
                bytes.extend_from_slice(plain);
                return String::from_utf8(bytes).map(Cow::Owned).map_err(|_| invalid(self));
            }
            let bytes = escapes.get_or_insert_default();
            bytes.extend_from_slice(plain);
            let (character, length) = match escaped(&rest[end..]) {
                Ok(found) => found,
                Err(cut) if cut.len() < ESCAPE_BYTES => {
                    return Err("proto: unexpected EOF".to_owned());
                }
                Err(escape) => {
                    let problem = format!("invalid escape code {} in string", quoted(escape));
                    return Err(self.syntax(begin, &problem));
                }
            };
            bytes.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
            at += end + length;
        }
    }

    /// The error for an unexpected token.
    fn unexpected(&mut self) -> String {
        self.peek();
        let begin = self.at;
        if let Err(problem) = self.scalar() {
            return problem;
        }
        let token = text(&self.json[begin..self.at]);
        self.syntax(begin, &format!("unexpected token {token}"))
    }

    fn problem(&self, at: usize, problem: &str) -> String {
        format!("proto: ({}): {problem}", self.place(at))
    }

    fn syntax(&self, at: usize, problem: &str) -> String {
        format!("proto: syntax error ({}): {problem}", self.place(at))
    }

    fn place(&self, at: usize) -> String {
        let before = &self.json[..at];
        let line = 1 + before.iter().filter(|byte| **byte == b'\n').count();
        let begin = before.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
        let column = 1 + text(&before[begin..]).chars().count();
        format!("line {line}:{column}")
    }
}

/// A value that is not an object or array.
enum Scalar<'j> {
    Text(Cow<'j, str>),
    /// A number, `true`, `false` or `null`.
    Word(&'j [u8]),
    /// The start of an object or array.
    Open,
}

/// An encoded value.
enum Wire<'v> {
    Number(u64),
    Bytes(Cow<'v, [u8]>),
    /// The value does not match the type of the field.
    None,
}

/// The index of the field `name` in `message`.
fn find(message: &Message, name: &str) -> Option<usize> {
    let at = |is: fn(&Field, &str) -> bool| message.fields.iter().position(|it| is(it, name));
    at(|field, name| field.json_name == name).or_else(|| at(|field, name| field.name == name))
}

/// Converts a part of the request for an error message.
#[expect(clippy::disallowed_methods, reason = "only the sender of the bytes sees the message")]
fn text(bytes: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(bytes)
}

/// The length of the number or literal at the start of `bytes`.
fn word_bytes(bytes: &[u8]) -> usize {
    let is_part = |byte: &u8| byte.is_ascii_alphanumeric() || b"-+._".contains(byte);
    bytes.iter().position(|byte| !is_part(byte)).unwrap_or(bytes.len())
}

/// The number at the start of a string. As in Go, any text can follow the number, but the string must not start or end
/// with whitespace.
fn first_number(text: &str) -> &[u8] {
    let bytes = if text.trim().len() == text.len() { text.as_bytes() } else { b"" };
    &bytes[..word_bytes(bytes)]
}

/// Length of an escape sequence `\u1234`.
const ESCAPE_BYTES: usize = 6;

/// Decodes the escape sequence at the start of `bytes`. Returns the character and the length of the sequence. The error
/// holds the invalid bytes.
fn escaped(bytes: &[u8]) -> Result<(char, usize), &[u8]> {
    let simple = match bytes[1] {
        b'b' => '\u{8}',
        b'f' => '\u{c}',
        b'n' => '\n',
        b'r' => '\r',
        b't' => '\t',
        b'u' => {
            let unit = |bytes: &[u8]| {
                let digits = str::from_utf8(bytes.strip_prefix(b"\\u")?.get(..4)?).ok()?;
                u16::from_str_radix(digits, 16).ok()
            };
            let (first, rest) = bytes.split_at(ESCAPE_BYTES.min(bytes.len()));
            let units = [unit(first), unit(rest)].into_iter().flatten();
            return match char::decode_utf16(units).next() {
                Some(Ok(character)) => Ok((character, ESCAPE_BYTES * character.len_utf16())),
                _ => Err(&rest[..ESCAPE_BYTES.min(rest.len())]),
            };
        }
        other => char::from(other),
    };
    Ok((simple, 2))
}

/// Encodes `word` as a number of `kind`.
fn number(kind: Kind, word: &[u8]) -> Wire<'static> {
    let Some((is_negative, size)) = integer(word) else { return Wire::None };
    let signed = || {
        let size = i128::from(size);
        i64::try_from(if is_negative { -size } else { size }).ok()
    };
    let fits = match kind {
        Kind::Uint64 if !is_negative => Some(size),
        Kind::Uint32 if !is_negative => u32::try_from(size).ok().map(u64::from),
        Kind::Int64 => signed().map(i64::cast_unsigned),
        Kind::Int32 => {
            let narrow = signed().and_then(|number| i32::try_from(number).ok());
            narrow.map(|number| i64::from(number).cast_unsigned())
        }
        _ => None,
    };
    fits.map_or(Wire::None, Wire::Number)
}

/// Parses an integer in any notation, such as `1e3` or `10.0`. Returns whether it is negative, and its absolute value.
fn integer(word: &[u8]) -> Option<(bool, u64)> {
    /// The number of digits of the largest 64-bit number.
    const DIGITS_MAX: i32 = 20;
    let word = str::from_utf8(word).ok()?;
    let (is_negative, word) = word.strip_prefix('-').map_or((false, word), |word| (true, word));
    let (mantissa, exponent) = word.split_once(['e', 'E']).unwrap_or((word, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let are_digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    let is_number = !whole.is_empty() && are_digits(whole) && are_digits(fraction);
    if !is_number || (whole.len() > 1 && whole.starts_with('0')) {
        return None;
    }
    let fraction = fraction.trim_end_matches('0');
    let digits = format!("{}{fraction}", if whole == "0" { "" } else { whole });
    if digits.is_empty() {
        return Some((false, 0));
    }
    // A positive exponent is the number of zeros to append. A negative exponent gives the number of digits to remove.
    let exponent: i32 = exponent.parse().ok()?;
    let longer = exponent.checked_sub(i32::try_from(fraction.len()).ok()?)?;
    let size = if longer >= 0 {
        let zeros = usize::try_from(longer.min(DIGITS_MAX)).ok()?;
        format!("{digits}{}", "0".repeat(zeros)).parse().ok()?
    } else {
        let cut = digits.len().checked_sub(usize::try_from(longer.unsigned_abs()).ok()?)?;
        let (size, rest) = digits.split_at(cut);
        rest.bytes().all(|byte| byte == b'0').then(|| size.parse().ok())??
    };
    Some((is_negative, size))
}

/// Decodes base64 like Go. Accepts the standard and the URL-safe alphabet, requires padding to be either complete or
/// absent, and ignores leftover bits after the last byte.
fn from_base64(text: &str) -> Option<Vec<u8>> {
    const LENIENT: GeneralPurposeConfig = PAD.with_decode_allow_trailing_bits(true);
    const UNPADDED: GeneralPurposeConfig = LENIENT
        .with_encode_padding(false)
        .with_decode_padding_mode(base64::engine::DecodePaddingMode::RequireNone);
    const fn engine(alphabet: &Alphabet, config: GeneralPurposeConfig) -> GeneralPurpose {
        GeneralPurpose::new(alphabet, config)
    }
    static ENGINES: [GeneralPurpose; 4] = [
        engine(&STANDARD, LENIENT),
        engine(&STANDARD, UNPADDED),
        engine(&URL_SAFE, LENIENT),
        engine(&URL_SAFE, UNPADDED),
    ];
    let is_url_safe = text.contains(['-', '_']);
    let is_unpadded = !text.len().is_multiple_of(4);
    let engine = &ENGINES[usize::from(is_url_safe) * 2 + usize::from(is_unpadded)];
    if text.contains(['\r', '\n']) {
        return engine.decode(text.replace(['\r', '\n'], "")).ok();
    }
    engine.decode(text).ok()
}

/// Go's name for the type of a field.
fn kind_name(kind: Kind) -> &'static str {
    match kind {
        Kind::Bool => "bool",
        Kind::Int32 => "int32",
        Kind::Int64 => "int64",
        Kind::Uint32 => "uint32",
        Kind::Uint64 => "uint64",
        Kind::String => "string",
        Kind::Bytes => "bytes",
        Kind::Enum(_) => "enum",
        Kind::Message(_) => "message",
    }
}
