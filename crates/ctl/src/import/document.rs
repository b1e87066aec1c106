//! Writes the files of `export`: a flat mapping from keys to values, as YAML or JSON.
//!
//! ```yaml
//! /app/color: blue
//! /app/motd: |
//!   Hello
//!   world
//! /app/logo: {base64: iVBORw0KGgo=}
//! ```
//! A value that is not text is written as a mapping that contains its base64. All other values are strings, even `3`
//! and `true`.

use std::io::Write;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::error::Error;
use crate::terminal::paint::readable;

/// The key of the mapping that wraps a binary value.
pub(super) const BASE64: &str = "base64";

/// YAML requires a `?` before a key of more than 1024 characters. Keys above this size are written with a `?`.
const PLAIN_KEY_BYTES_MAX: usize = 1000;

/// Plain words that YAML parsers read as something other than a string.
const TYPED_WORDS: [&str; 10] =
    ["true", "false", "yes", "no", "on", "off", "y", "n", "null", "nan"];

/// How to write a document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Style {
    /// As little punctuation as possible.
    Yaml,
    /// One key per line.
    Json,
}

/// Writes a document key by key.
pub(super) struct Writer<'a> {
    style: Style,
    is_empty: bool,
    out: &'a mut dyn Write,
}

impl<'a> Writer<'a> {
    pub(super) fn new(style: Style, out: &'a mut dyn Write) -> Writer<'a> {
        Writer { style, is_empty: true, out }
    }

    pub(super) fn write(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        let Ok(name) = str::from_utf8(key) else {
            let text = format!("the key {} is not UTF-8 and cannot be exported", readable(key));
            return Err(Error::General(text));
        };
        match self.style {
            Style::Json => {
                let start = if self.is_empty { "{\n" } else { ",\n" };
                write!(self.out, "{start}  {}: {}", quoted(name), json_value(value))?;
            }
            Style::Yaml => {
                // Without quotes, `a=b: c` is also a line of a `.env` file.
                let is_bare = is_plain(name) && !name.contains('=');
                let name = if is_bare { name.to_owned() } else { quoted(name) };
                let value = yaml_value(value);
                if name.len() > PLAIN_KEY_BYTES_MAX {
                    writeln!(self.out, "? {name}\n: {value}")?;
                } else {
                    writeln!(self.out, "{name}: {value}")?;
                }
            }
        }
        self.is_empty = false;
        Ok(())
    }

    pub(super) fn finish(self) -> Result<(), Error> {
        let end = match (self.style, self.is_empty) {
            (Style::Yaml, false) => "",
            (Style::Json, false) => "\n}\n",
            (_, true) => "{}\n",
        };
        Ok(self.out.write_all(end.as_bytes())?)
    }
}

/// Whether a parser refuses or changes `c` unless it is escaped, although JSON does not require that.
fn is_fragile(c: char) -> bool {
    matches!(
        c,
        '\u{7f}'..='\u{9f}' | '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}'
    )
}

/// A value as text, unless it has fragile characters. Unlike a key, such a value can be written in base64.
fn printable(value: &[u8]) -> Option<&str> {
    str::from_utf8(value).ok().filter(|text| !text.contains(is_fragile))
}

/// A JSON string, which is also a YAML string in double quotes.
fn quoted(text: &str) -> String {
    let mut quoted = String::with_capacity(text.len() + 2);
    for c in serde_json::Value::from(text).to_string().chars() {
        if is_fragile(c) {
            quoted.push_str(&format!("\\u{:04x}", u32::from(c)));
        } else {
            quoted.push(c);
        }
    }
    quoted
}

fn json_value(value: &[u8]) -> String {
    match printable(value) {
        Some(text) => quoted(text),
        None => format!("{{{}: {}}}", quoted(BASE64), quoted(&STANDARD.encode(value))),
    }
}

fn yaml_value(value: &[u8]) -> String {
    match printable(value) {
        Some(text) if is_plain(text) => text.to_owned(),
        Some(text) if is_block(text) => {
            let (mark, lines) = match text.strip_suffix('\n') {
                Some(lines) => ("|", lines),
                None => ("|-", text),
            };
            let lines = lines.split('\n');
            let lines = lines
                .map(|line| if line.is_empty() { "\n".to_owned() } else { format!("\n  {line}") });
            format!("{mark}{}", lines.collect::<String>())
        }
        Some(text) => quoted(text),
        None => format!("{{{BASE64}: {}}}", quoted(&STANDARD.encode(value))),
    }
}

/// Whether YAML reads the bare text as a string.
fn is_plain(text: &str) -> bool {
    let is_first = |c: char| c.is_alphabetic() || c == '/' || c == '_';
    let is_inner = |c: char| c.is_alphanumeric() || "/_.-+@%=".contains(c);
    text.starts_with(is_first)
        && text.chars().all(is_inner)
        && !TYPED_WORDS.contains(&text.to_lowercase().as_str())
}

/// Whether a parser returns the text unchanged if it is written as a block of lines.
fn is_block(text: &str) -> bool {
    let lines = text.strip_suffix('\n').unwrap_or(text);
    lines.contains('\n')
        && !text.starts_with(char::is_whitespace)
        && !text.contains(|c: char| c.is_control() && c != '\n' && c != '\t')
        && !lines.ends_with('\n')
        && lines.split('\n').all(|line| line.is_empty() || !line.trim().is_empty())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use bytes::Bytes;

    use super::*;
    use crate::import::parse::parse;

    fn parsed(text: &str) -> Vec<(Bytes, Bytes)> {
        let entries = parse(text, Path::new("-"), None, b"").unwrap();
        entries.keys.into_iter().map(|(key, entry)| (key, entry.value)).collect()
    }

    fn written(style: Style, pairs: &[(&str, &[u8])]) -> String {
        let mut out = Vec::new();
        let mut writer = Writer::new(style, &mut out);
        pairs.iter().for_each(|(key, value)| writer.write(key.as_bytes(), value).unwrap());
        writer.finish().unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn documents_round_trip() {
        let texts = [
            "",
            " ",
            "a",
            "3",
            "true",
            "No",
            "~",
            "null",
            "<<",
            "a=b",
            "a//b/",
            "base64",
            "a: b",
            "# a",
            "- a",
            "a # b",
            "'a'",
            "\"a\"",
            "\\",
            "|",
            "{}",
            "a\n",
            "\n",
            "a\nb",
            "a\nb\n",
            "a\n\nb\n",
            "a\n\n",
            " a\nb",
            "a\n  b",
            "a\n \nb",
            "a\tb\nc\t",
            "a\r\nb",
            "\u{1}",
            "é😀\nü",
            "\u{7f}",
            "\u{85}",
            "\u{feff}a",
            "a\u{2028}b\u{2029}",
            "a\u{2028}\nb\n",
            "\u{9b}\u{fffe}\u{ffff}",
            "%a",
            "@a",
            "a:",
            "key: |\n  x",
            "---",
            "...",
            "a\n---\nb",
            "\ttab\nline",
        ];
        let names: Vec<String> = (0..).take(texts.len()).map(|n| format!("/k/{n}: #\"")).collect();
        let mut pairs: Vec<(&str, &[u8])> =
            names.iter().zip(texts).map(|(name, text)| (&name[..], text.as_bytes())).collect();
        pairs.push(("/binary", b"\xff\0"));
        let long = ["/long/".to_owned() + &"x".repeat(5000), "é\"".repeat(800)];
        pairs.extend([(&long[0][..], &b"a\nb"[..]), (&long[1], b"true")]);
        let mut expected: Vec<(Bytes, Bytes)> = pairs
            .iter()
            .map(|(key, value)| (key.to_string().into(), Bytes::copy_from_slice(value)))
            .collect();
        expected.sort();
        for style in [Style::Yaml, Style::Json] {
            let text = written(style, &pairs);
            assert_eq!(parsed(&text), expected, "{text}");
            // Also try each text as the first key of a file, because the first key determines which format is detected.
            for key in texts.into_iter().filter(|key| !key.is_empty()) {
                let text = written(style, &[(key, b"value")]);
                assert_eq!(parsed(&text), [(key.into(), "value".into())], "{text}");
            }
        }
        assert!(parsed(&written(Style::Yaml, &[])).is_empty());
    }

    #[test]
    fn yaml_is_quoted_only_if_necessary() {
        let text = written(Style::Yaml, &[("/a/b", b"blue"), ("/a/c", b"x\ny\n"), ("/a/d", b"3")]);
        assert_eq!(text, "/a/b: blue\n/a/c: |\n  x\n  y\n/a/d: \"3\"\n");
    }
}
