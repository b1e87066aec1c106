//! The tape: the parsed JSON of a request, encoded into one flat buffer.
//!
//! A tree of JSON nodes would take 800 MB for a 15 MB request with many tiny values. A tape is about as long as the
//! JSON text:
//!
//! ```text
//! value   = kind, then  null, true, false   nothing
//!                       number, string      length, text
//!                       array               size of the rest in 4 bytes, value…
//!                       object              size of the rest in 4 bytes, (length, name, value)… in ascending order
//!                       unsorted object     size of the members in 4 bytes, (length, name, value)… as in the text,
//!                                           number of starts, then where each member starts, in 4 bytes, in ascending
//!                                           order of the names
//! ```
//! If members of an object have the same name, the last one counts. The members of an unsorted object stay in place,
//! and only their start offsets are sorted. Moving the members would be slow for nested objects, because sorting each
//! level would copy all levels inside it.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

use crate::codec::{Reader, put_bytes, put_number};
use crate::error::Error;
use crate::json::{Object, put_string};
use crate::value::write::put_array;

const NULL: u8 = 0;
const FALSE: u8 = 1;
const TRUE: u8 = 2;
const NUMBER: u8 = 3;
const STRING: u8 = 4;
const ARRAY: u8 = 5;
const OBJECT: u8 = 6;
const UNSORTED_OBJECT: u8 = 7;

/// The maximum length of a JSON text. The size of an array or object has to fit into 4 bytes, and a tape can be up to
/// four times as long as its text. The worst case is a text full of numbers such as `1e15`.
const TEXT_BYTES_MAX: usize = 1 << 29;

/// The JSON of a request.
#[derive(Debug)]
pub(crate) struct Tape(Vec<u8>);

/// A value on a tape.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Json<'a> {
    Null,
    Bool(bool),
    /// The number as text. It contains a decimal point or an exponent unless it is a whole number.
    Number(&'a str),
    String(&'a str),
    Array(Elements<'a>),
    Object(Members<'a>),
}

/// The elements of an array.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Elements<'a>(&'a [u8]);

/// The members of an object, in ascending order of their names.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Members<'a> {
    entries: &'a [u8],
    /// The offsets of the members in `entries`, sorted by name. `None` if `entries` is already sorted.
    starts: Option<&'a [[u8; 4]]>,
}

impl Tape {
    /// Reads a JSON text.
    ///
    /// # Errors
    /// When it is not JSON, or nested too deeply.
    pub(crate) fn parse(text: &[u8]) -> Result<Tape, Error> {
        let mut writer = Writer { out: Vec::with_capacity(text.len()), starts: Vec::new() };
        let mut parser = serde_json::Deserializer::from_slice(text);
        let parsed = parser.deserialize_any(&mut writer).and_then(|()| parser.end());
        match parsed {
            Ok(()) if text.len() <= TEXT_BYTES_MAX => Ok(Tape(writer.out)),
            // Report the parser's recursion limit as DynamoDB's nesting error. DynamoDB's depth limit is lower than the
            // parser's, so the request exceeds that limit, too.
            Err(error) if error.to_string().starts_with("recursion limit") => {
                Err(Error::nested_too_deeply())
            }
            _ => Err(Error::serialization("The request is not valid JSON")),
        }
    }

    /// The value of the whole text.
    pub(crate) fn root(&self) -> Json<'_> {
        Json::read(&mut Reader::new(&self.0)).unwrap_or(Json::Null)
    }
}

impl<'a> Json<'a> {
    fn read(reader: &mut Reader<'a>) -> Option<Json<'a>> {
        Some(match reader.byte()? {
            NULL => Json::Null,
            FALSE => Json::Bool(false),
            TRUE => Json::Bool(true),
            NUMBER => Json::Number(reader.text()?),
            STRING => Json::String(reader.text()?),
            ARRAY => Json::Array(Elements(read_rest(reader)?)),
            OBJECT => Json::Object(Members { entries: read_rest(reader)?, starts: None }),
            UNSORTED_OBJECT => {
                let entries = read_rest(reader)?;
                let count = usize::try_from(reader.number()?).ok()?;
                let (starts, _) = reader.take(count.checked_mul(4)?)?.as_chunks();
                Json::Object(Members { entries, starts: Some(starts) })
            }
            _ => return None,
        })
    }

    pub(crate) fn is_null(self) -> bool {
        matches!(self, Json::Null)
    }

    pub(crate) fn as_str(self) -> Option<&'a str> {
        if let Json::String(text) = self { Some(text) } else { None }
    }

    /// The value as JSON text for error messages. A long text is truncated, but keeps its closing bracket.
    pub(crate) fn shown(self) -> String {
        const SHOWN_BYTES_MAX: usize = 1024;
        let mut text = Vec::new();
        self.put(&mut text);
        let mut text = String::from_utf8(text).unwrap_or_default();
        if text.len() > SHOWN_BYTES_MAX {
            let last = text.pop();
            text.truncate(text.floor_char_boundary(SHOWN_BYTES_MAX));
            text.push('…');
            text.extend(last);
        }
        text
    }

    /// Appends the value as JSON text.
    pub(crate) fn put(self, out: &mut Vec<u8>) {
        match self {
            Json::Null => out.extend_from_slice(b"null"),
            Json::Bool(flag) => out.extend_from_slice(if flag { b"true" } else { b"false" }),
            Json::Number(number) => out.extend_from_slice(number.as_bytes()),
            Json::String(text) => put_string(out, text),
            Json::Array(elements) => put_array(out, elements.iter(), |out, json| json.put(out)),
            Json::Object(members) => {
                let mut object = Object::new(out);
                members.iter().for_each(|(name, json)| json.put(object.member(name)));
                object.end();
            }
        }
    }
}

fn read_rest<'a>(reader: &mut Reader<'a>) -> Option<&'a [u8]> {
    let size = reader.take(4)?.first_chunk().copied()?;
    reader.take(u32::from_le_bytes(size) as usize)
}

impl<'a> Elements<'a> {
    pub(crate) fn iter(self) -> impl Iterator<Item = Json<'a>> + Clone {
        let mut reader = Reader::new(self.0);
        std::iter::from_fn(move || Json::read(&mut reader))
    }

    pub(crate) fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn len(self) -> usize {
        self.iter().count()
    }
}

impl<'a> Members<'a> {
    pub(crate) fn iter(self) -> impl Iterator<Item = (&'a str, Json<'a>)> + Clone {
        let mut reader = Reader::new(self.entries);
        let mut starts = self.starts.map(<[_]>::iter);
        std::iter::from_fn(move || {
            if let Some(starts) = &mut starts {
                let start = u32::from_le_bytes(*starts.next()?) as usize;
                reader = Reader::new(self.entries.get(start..)?);
            }
            Some((reader.text()?, Json::read(&mut reader)?))
        })
    }

    pub(crate) fn is_empty(self) -> bool {
        self.entries.is_empty()
    }

    pub(crate) fn len(self) -> usize {
        self.iter().count()
    }

    pub(crate) fn get(self, name: &str) -> Option<Json<'a>> {
        let mut members = self.iter().skip_while(|(other, _)| *other < name);
        members.next().filter(|(other, _)| *other == name).map(|(_, json)| json)
    }
}

/// Writes the values that a JSON parser finds.
struct Writer {
    out: Vec<u8>,
    /// The start offsets of the members of all objects that are still open.
    starts: Vec<usize>,
}

impl Writer {
    fn text(&mut self, kind: u8, text: &str) {
        self.out.push(kind);
        put_bytes(&mut self.out, text.as_bytes());
    }

    /// Begins an array or object. Returns where its contents begin.
    fn begin(&mut self, kind: u8) -> usize {
        self.out.extend([kind, 0, 0, 0, 0]);
        self.out.len()
    }

    fn end(&mut self, begin: usize) {
        let size = (self.out.len() - begin) as u32;
        self.out[begin - 4..begin].copy_from_slice(&size.to_le_bytes());
    }

    /// Ends an object whose contents begin at `begin`, and whose members begin at `starts[outer..]`.
    fn end_object(&mut self, begin: usize, outer: usize) {
        self.end(begin);
        let out = &self.out;
        let name = |start: usize| Reader::new(&out[start..]).bytes();
        let starts = &mut self.starts[outer..];
        if !starts.is_sorted_by(|one, next| name(*one) < name(*next)) {
            starts.sort_unstable_by_key(|start| (name(*start), *start));
            let mut count = 0;
            for at in 0..starts.len() {
                let start = starts[at];
                if starts.get(at + 1).is_none_or(|next| name(*next) != name(start)) {
                    starts[count] = start;
                    count += 1;
                }
            }
            self.out[begin - 5] = UNSORTED_OBJECT;
            put_number(&mut self.out, count as u64);
            for start in &starts[..count] {
                self.out.extend(((start - begin) as u32).to_le_bytes());
            }
        }
        self.starts.truncate(outer);
    }
}

impl<'de> DeserializeSeed<'de> for &mut Writer {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<(), D::Error> {
        parser.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &mut Writer {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        self.out.push(NULL);
        Ok(())
    }

    fn visit_bool<E>(self, flag: bool) -> Result<(), E> {
        self.out.push(if flag { TRUE } else { FALSE });
        Ok(())
    }

    fn visit_u64<E>(self, number: u64) -> Result<(), E> {
        self.text(NUMBER, &number.to_string());
        Ok(())
    }

    fn visit_i64<E>(self, number: i64) -> Result<(), E> {
        self.text(NUMBER, &number.to_string());
        Ok(())
    }

    fn visit_f64<E>(self, number: f64) -> Result<(), E> {
        self.text(NUMBER, &serde_json::Value::from(number).to_string());
        Ok(())
    }

    fn visit_str<E>(self, text: &str) -> Result<(), E> {
        self.text(STRING, text);
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<(), A::Error> {
        let begin = self.begin(ARRAY);
        while elements.next_element_seed(&mut *self)?.is_some() {}
        self.end(begin);
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        let begin = self.begin(OBJECT);
        let outer = self.starts.len();
        loop {
            let start = self.out.len();
            if members.next_key_seed(Name(&mut self.out))?.is_none() {
                break;
            }
            self.starts.push(start);
            members.next_value_seed(&mut *self)?;
        }
        self.end_object(begin, outer);
        Ok(())
    }
}

/// Writes the name of a member.
struct Name<'w>(&'w mut Vec<u8>);

impl<'de> DeserializeSeed<'de> for Name<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<(), D::Error> {
        parser.deserialize_str(self)
    }
}

impl Visitor<'_> for Name<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the name of a member")
    }

    fn visit_str<E>(self, name: &str) -> Result<(), E> {
        put_bytes(self.0, name.as_bytes());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Write as _;

    use fastrand::Rng;

    use super::*;

    fn text(json: &str) -> Result<String, String> {
        let tape = Tape::parse(json.as_bytes()).map_err(|error| error.message)?;
        let mut out = Vec::new();
        tape.root().put(&mut out);
        Ok(String::from_utf8(out).unwrap())
    }

    #[test]
    fn a_tape_has_what_the_text_says() {
        let json = r#"{"a":[null,true,false,-5,18446744073709551615,1.5,1e+300,"é\"\\\n"],"b":{"":{},"x":[]}}"#;
        assert_eq!(text(json).unwrap(), json);
        assert_eq!(
            text(r#" {"b": 1, "a": {"d": 2, "c": 3}, "b": 4} "#).unwrap(),
            r#"{"a":{"c":3,"d":2},"b":4}"#
        );
        let tape = Tape::parse(br#"{"c": 3, "a": 1, "b": null}"#).unwrap();
        let Json::Object(members) = tape.root() else { panic!("it is an object") };
        assert!(matches!(members.get("c"), Some(Json::Number("3"))));
        assert!(members.get("b").is_some_and(Json::is_null));
        assert!(
            members.get("").is_none() && members.get("bb").is_none() && members.get("d").is_none()
        );
        for bad in ["", "{", "[1,]", "{} {}", "nul", "{1: 2}", "\"\u{1}\""] {
            assert_eq!(text(bad).unwrap_err(), "The request is not valid JSON", "{bad}");
        }
        assert!(text(&"[".repeat(200)).unwrap_err().starts_with("Nesting Levels"));
    }

    /// Regression: a truncated value lost its closing bracket. Clients that match AWS's error messages look for that
    /// bracket.
    #[test]
    fn a_shortened_value_keeps_its_end() {
        let tape = Tape::parse(br#"[{"S":"a"}]"#).unwrap();
        assert_eq!(tape.root().shown(), r#"[{"S":"a"}]"#);
        let tape = Tape::parse(format!(r#"["{}"]"#, "é".repeat(1000)).as_bytes()).unwrap();
        let shown = tape.root().shown();
        assert!(shown.starts_with("[\"é") && shown.ends_with("é…]"), "{shown}");
    }

    /// Regression: each tiny value took up to 600 bytes.
    #[test]
    fn tiny_values_take_little_memory() {
        for tiny in [r#"{"NULL":true}"#, r#"{"S":""}"#, "{}", "0", r#"{"b":0,"a":0}"#] {
            let json = format!("[{}]", vec![tiny; 100_000].join(","));
            let tape = Tape::parse(json.as_bytes()).unwrap();
            assert!(tape.0.capacity() <= 4 * json.len(), "{tiny}: {}", tape.0.capacity());
        }
    }

    /// Regression: when the members of nested objects were out of order, sorting each level copied all levels inside
    /// it.
    #[test]
    fn sorting_moves_no_value() {
        const LEVELS: usize = 120;
        let json = format!("{}1{}", r#"{"b":"#.repeat(LEVELS), r#","a":0}"#.repeat(LEVELS));
        let tape = Tape::parse(json.as_bytes()).unwrap();
        let mut value = tape.root();
        for _ in 0..LEVELS {
            let Json::Object(members) = value else { panic!("it is an object") };
            assert!(members.iter().map(|(name, _)| name).eq(["a", "b"]));
            assert!(members.entries.starts_with(b"\x01b"), "they are where the parser found them");
            value = members.get("b").unwrap();
        }
        assert!(matches!(value, Json::Number("1")));
    }

    /// Appends a random value. Its objects have their members in random order, and some member names occur twice.
    fn put_random(out: &mut String, random: &mut Rng, levels: usize) {
        if levels == 0 || random.u8(..4) == 0 {
            *out += ["null", "true", "-5", "1.5", r#""text""#, "{}", "[]"][random.usize(..7)];
            return;
        }
        let is_object = random.bool();
        out.push(if is_object { '{' } else { '[' });
        for at in 0..random.usize(..8) {
            if at > 0 {
                out.push(',');
            }
            if is_object {
                write!(out, "\"{}\":", random.u8(..12)).unwrap();
            }
            put_random(out, random, levels - 1);
        }
        out.push(if is_object { '}' } else { ']' });
    }

    #[test]
    #[ignore = "slow"]
    fn random_values_are_sorted_like_trees() {
        let mut random = crate::tests::random();
        for _ in 0..2000 {
            let mut json = String::new();
            put_random(&mut json, &mut random, 6);
            let tree: serde_json::Value = serde_json::from_str(&json).unwrap();
            assert_eq!(text(&json).unwrap(), tree.to_string(), "{json}");
        }
    }
}
