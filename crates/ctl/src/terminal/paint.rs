//! Formatting of text for people: colours (only on a terminal, and unless `NO_COLOR` is set), plurals, and escaping of
//! bytes.

use std::io::IsTerminal;
use std::{env, io};

/// The meaning of a colour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Paint {
    /// Directories.
    Directory,
    /// New or healthy things.
    Good,
    /// Deleted things, and problems.
    Bad,
    /// Headings.
    Faint,
    /// Headings above other headings.
    Strong,
}

/// Whether to print colours.
pub(crate) fn is_wanted() -> bool {
    io::stdout().is_terminal() && env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}

impl Paint {
    /// Colours `text` if `is_wanted`.
    pub(crate) fn on(self, text: &str, is_wanted: bool) -> String {
        let code = match self {
            _ if !is_wanted => return text.to_owned(),
            Self::Directory => "1;34",
            Self::Good => "32",
            Self::Bad => "31",
            Self::Faint => "2",
            Self::Strong => "1",
        };
        format!("\x1b[{code}m{text}\x1b[0m")
    }
}

/// A number with its noun, as in `1 key` and `2 keys`.
pub(crate) fn counted(count: impl std::fmt::Display, noun: &str) -> String {
    let count = count.to_string();
    let ending = if count == "1" { "" } else { "s" };
    format!("{count} {noun}{ending}")
}

/// Converts bytes to text that is safe on a terminal, by escaping control characters and invalid UTF-8.
pub(crate) fn readable(bytes: &[u8]) -> String {
    match str::from_utf8(bytes) {
        Ok(text) if !text.chars().any(char::is_control) => text.to_owned(),
        _ => {
            let quoted = crate::go::quote(bytes);
            quoted[1..quoted.len() - 1].to_owned()
        }
    }
}

/// A name in output that scripts get exactly as from etcdctl. On a terminal it is [`readable`], and so stays on its line.
pub(crate) fn name(text: &str) -> String {
    if io::stdout().is_terminal() { readable(text.as_bytes()) } else { text.to_owned() }
}

/// Like [`readable`], but for text that may have several lines. Line ends and tabs are kept, and so is every character
/// that is not a control character.
pub(crate) fn harmless(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        let mut chars = chunk.valid().chars().peekable();
        while let Some(c) = chars.next() {
            let is_layout = c == '\n' || c == '\t' || (c == '\r' && chars.peek() == Some(&'\n'));
            if c.is_control() && !is_layout {
                text.push_str(&readable(c.encode_utf8(&mut [0; 4]).as_bytes()));
            } else {
                text.push(c);
            }
        }
        text.push_str(&readable(chunk.invalid()));
    }
    text
}

/// Encodes JSON that is safe to print on a terminal. The encoder alone is not enough, because it escapes only the
/// control characters below U+0020.
pub(crate) fn harmless_json(value: &serde_json::Value) -> String {
    let mut text = String::new();
    for c in value.to_string().chars() {
        if c.is_control() {
            text.push_str(&format!("\\u{:04x}", u32::from(c)));
        } else {
            text.push(c);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped_and_layout_is_kept() {
        assert_eq!(
            harmless(b"\"a\"\t\\\r\n\x1b[2J\r\xff\xc2\x9b"),
            "\"a\"\t\\\r\n\\x1b[2J\\r\\xff\\u009b"
        );
        assert_eq!(harmless_json(&"\x1b\u{9b}".into()), r#""\u001b\u009b""#);
    }
}
