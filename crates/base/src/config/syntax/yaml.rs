//! YAML as etcd's library parses it.
//!
//! The parser library only produces events, and this module determines the types of plain scalars. etcd uses YAML 1.1,
//! in which `yes` is a boolean and `0x64` is a number, whereas both are strings in YAML 1.2. Only the first document is
//! used, and the last value of a duplicate key wins.
//!
//! Aliases are expanded, so a small text could become a huge value. Therefore the total number of values is limited.

use std::collections::BTreeMap;

use granit_parser::{Event, Parser, ScalarStyle, ScanError, StrInput, Tag};
use serde_json::{Map, Number, Value};
use thiserror::Error;

use super::values::{self, Kind};

/// The maximum number of values in a `--config-file`, including expanded aliases.
const YAML_VALUES_MAX: usize = 100_000;

/// The maximum nesting of values in a `--config-file`.
const YAML_DEPTH_MAX: usize = 64;

/// A syntax error.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("yaml: line {line}: {reason}")]
pub struct YamlError {
    line: usize,
    reason: String,
}

/// Parses the first document of `text`. An empty text is null.
pub(crate) fn parse(text: &str) -> Result<Value, YamlError> {
    check_spaces(text)?;
    let options = granit_parser::options! { block_scalar_eof_without_line_feed: true };
    let mut reader = Reader {
        parser: Parser::new_from_str_with_options(text, options),
        anchors: BTreeMap::new(),
        values_left: YAML_VALUES_MAX,
        line: 1,
    };
    loop {
        match reader.next()? {
            Event::StreamStart { .. } => {}
            Event::DocumentStart { .. } => {
                let first = reader.next()?;
                return reader.value(first, 0);
            }
            _ => return Ok(Value::Null),
        }
    }
}

/// Rejects settings with non-ASCII whitespace next to the colon, which is common in text that was copied from web
/// pages. YAML does not treat such characters as whitespace, so the name and the value would become a single string.
fn check_spaces(text: &str) -> Result<(), YamlError> {
    let is_foreign = |c: &char| c.is_whitespace() && !c.is_ascii();
    for (at, line) in text.lines().enumerate() {
        let Some((name, value)) = line.split_once(':') else { continue };
        let word = name.trim_start();
        if !word.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c)) {
            continue;
        }
        let before = name.chars().find(is_foreign).map(|space| (space, "before"));
        let after = value.chars().next().filter(is_foreign).map(|space| (space, "after"));
        if let Some((space, side)) = before.or(after) {
            let kind = if space == '\u{a0}' { "no-break space" } else { "unusual space" };
            let reason = format!("{kind} (U+{:04X}) {side} `{word}:`", u32::from(space));
            return Err(YamlError { line: at + 1, reason });
        }
    }
    Ok(())
}

struct Reader<'t> {
    parser: Parser<'t, StrInput<'t>>,
    /// The value of each anchor, and the number of values that it contains.
    anchors: BTreeMap<usize, (Value, usize)>,
    values_left: usize,
    line: usize,
}

impl<'t> Reader<'t> {
    fn next(&mut self) -> Result<Event<'t>, YamlError> {
        match self.parser.next_event() {
            Some(Ok((event, span))) => {
                self.line = span.start.line();
                Ok(event)
            }
            Some(Err(error)) => Err(refusal(&error)),
            None => Ok(Event::stream_end()),
        }
    }

    fn error(&self, reason: &str) -> YamlError {
        YamlError { line: self.line, reason: reason.to_owned() }
    }

    /// Counts `values` against the limit.
    fn charge(&mut self, values: usize) -> Result<(), YamlError> {
        let left = self.values_left.checked_sub(values);
        self.values_left = left.ok_or_else(|| self.error("document contains too many values"))?;
        Ok(())
    }

    /// Parses the value that starts with `event`.
    fn value(&mut self, event: Event<'t>, depth: usize) -> Result<Value, YamlError> {
        if depth > YAML_DEPTH_MAX {
            return Err(self.error("exceeded max depth"));
        }
        self.charge(1)?;
        let before = self.values_left;
        let (value, anchor) = match event {
            Event::Scalar { value, style, anchor_id, tag, .. } => {
                (scalar(&value, style, tag.as_deref()), anchor_id)
            }
            Event::SequenceStart { anchor_id, .. } => (self.list(depth)?, anchor_id),
            Event::MappingStart { anchor_id, .. } => (self.map(depth)?, anchor_id),
            Event::Alias { anchor_id, .. } => {
                let known = self.anchors.get(&anchor_id).cloned();
                let (value, size) = known.ok_or_else(|| self.error("unknown anchor"))?;
                self.charge(size)?;
                return Ok(value);
            }
            _ => (Value::Null, 0),
        };
        if anchor > 0 {
            self.anchors.insert(anchor, (value.clone(), before - self.values_left + 1));
        }
        Ok(value)
    }

    fn list(&mut self, depth: usize) -> Result<Value, YamlError> {
        let mut list = Vec::new();
        loop {
            match self.next()? {
                Event::SequenceEnd { .. } => return Ok(Value::Array(list)),
                event => list.push(self.value(event, depth + 1)?),
            }
        }
    }

    fn map(&mut self, depth: usize) -> Result<Value, YamlError> {
        let mut map = Map::new();
        let mut merged = Vec::new();
        loop {
            let key = match self.next()? {
                Event::MappingEnd { .. } => break,
                Event::Scalar { value, .. } => value.into_owned(),
                _ => return Err(self.error("invalid map key")),
            };
            let event = self.next()?;
            let value = self.value(event, depth + 1)?;
            if key == "<<" {
                merged.push(value);
            } else {
                map.insert(key, value);
            }
        }
        // Explicit keys take precedence over merged ones.
        for value in merged {
            let maps = if let Value::Array(maps) = value { maps } else { vec![value] };
            for inner in maps {
                let Value::Object(inner) = inner else {
                    return Err(
                        self.error("map merge requires map or sequence of maps as the value")
                    );
                };
                for (key, value) in inner {
                    map.entry(key).or_insert(value);
                }
            }
        }
        Ok(Value::Object(map))
    }
}

fn refusal(error: &ScanError) -> YamlError {
    YamlError { line: error.marker().line(), reason: error.info() }
}

/// Determines the type of a scalar. If it is quoted or has the tag `!!str`, it is a string.
fn scalar(text: &str, style: ScalarStyle, tag: Option<&Tag>) -> Value {
    let is_text =
        !matches!(style, ScalarStyle::Plain { .. }) || tag.is_some_and(|tag| tag.suffix() == "str");
    if is_text { Value::String(text.to_owned()) } else { plain(text) }
}

fn plain(text: &str) -> Value {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => return Value::Null,
        "y" | "Y" | "yes" | "Yes" | "YES" | "true" | "True" | "TRUE" | "on" | "On" | "ON" => {
            return Value::Bool(true);
        }
        "n" | "N" | "no" | "No" | "NO" | "false" | "False" | "FALSE" | "off" | "Off" | "OFF" => {
            return Value::Bool(false);
        }
        _ => {}
    }
    number(&text.replace('_', "")).map_or_else(|| Value::String(text.to_owned()), Value::Number)
}

fn number(text: &str) -> Option<Number> {
    if let Ok(values::Value::Int(number)) = values::parse(Kind::Int, text) {
        return Some(number.into());
    }
    if let Ok(values::Value::Uint(number)) = values::parse(Kind::Uint, text) {
        return Some(number.into());
    }
    // Check the characters first: Rust would also parse `inf` and `nan`, which are strings here.
    let is_number = text.starts_with(|c: char| c.is_ascii_digit() || "+-.".contains(c))
        && text.bytes().all(|byte| byte.is_ascii_digit() || b"+-.eE".contains(&byte));
    let number = text.parse::<f64>().ok().filter(|_| is_number)?;
    // As in etcd, convert a whole number such as `1.0` to an integer.
    if number.fract() == 0.0 && number.abs() < 1e18 {
        return Some((number as i64).into());
    }
    Number::from_f64(number)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn scalars_have_the_same_types_as_in_etcd() {
        for (text, expected) in [
            ("", json!(null)),
            ("# nothing", json!(null)),
            ("a: ~\nb:\nc: ''", json!({"a": null, "b": null, "c": ""})),
            ("[yes, Off, y, 'yes', yesterday]", json!([true, false, true, "yes", "yesterday"])),
            ("[5, 0x64, 0100, 1_000, -3, 1e2, 100.0]", json!([5, 100, 64, 1000, -3, 100, 100])),
            ("[1.5, 18446744073709551615, 2001-01-01, inf, .]", {
                json!([1.5, u64::MAX, "2001-01-01", "inf", "."])
            }),
            ("[!!str 5, \"5\", 127.0.0.1, 1h]", json!(["5", "5", "127.0.0.1", "1h"])),
            ("a: [\n'b',\n]\nc: |\n  d", json!({"a": ["b"], "c": "d"})),
            ("a: 1\na: 2", json!({"a": 2})),
            ("5: x\n---\nsecond: 1", json!({"5": "x"})),
            ("{\"name\": \"json\", \"n\": 1}", json!({"name": "json", "n": 1})),
            ("a: &x {b: 1, c: 2}\nd: *x\ne: {<<: *x, c: 3}", {
                json!({"a": {"b": 1, "c": 2}, "d": {"b": 1, "c": 2}, "e": {"b": 1, "c": 3}})
            }),
        ] {
            assert_eq!(parse(text), Ok(expected), "{text}");
        }
    }

    #[test]
    fn unusual_whitespace_is_reported() {
        for (text, expected) in [
            ("name:\u{a0}db1\n", "yaml: line 1: no-break space (U+00A0) after `name:`"),
            ("a:\n\u{3000} b: 1", "yaml: line 2: unusual space (U+3000) before `b:`"),
        ] {
            assert_eq!(parse(text).unwrap_err().to_string(), expected);
        }
        let elsewhere = "# see:\u{a0}x\na: b\u{a0}c";
        assert_eq!(parse(elsewhere), Ok(json!({"a": "b\u{a0}c"})));
    }

    #[test]
    fn invalid_or_huge_text_is_rejected() {
        let error = parse("a: 1\nb: [").unwrap_err().to_string();
        assert!(error.starts_with("yaml: line "), "{error}");
        let deep = "[".repeat(YAML_DEPTH_MAX + 2) + &"]".repeat(YAML_DEPTH_MAX + 2);
        assert!(parse(&deep).unwrap_err().to_string().ends_with("exceeded max depth"));
        let mut bomb = "a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n".to_owned();
        for at in 1..9 {
            let aliases = [format!("*a{}", at - 1).as_str(); 10].join(", ");
            bomb += &format!("a{at}: &a{at} [{aliases}]\n");
        }
        let error = parse(&bomb).unwrap_err().to_string();
        assert!(error.ends_with("document contains too many values"), "{error}");
    }
}
