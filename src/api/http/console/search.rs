//! What the pages of all APIs share: the search for a part of a name, its limits, and excerpts of long values.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use memchr::memmem;
use serde::{Deserialize, Deserializer, Serialize};

/// A page is complete once it has this many entries.
pub(super) const PAGE_ENTRIES: usize = 100;

/// One request examines about this many names. Then it returns what it has found, and a cursor.
const EXAMINED_MAX: usize = 10_000;

/// A request also returns once it has examined about this many bytes of names.
const EXAMINED_BYTES_MAX: usize = 1 << 20;

/// A value that is shown by itself is truncated to this many bytes.
pub(super) const VALUE_BYTES_MAX: usize = 64 * 1024;

/// The longest text of a search.
const TEXT_BYTES_MAX: usize = 64 * 1024;

/// An element in a list, or a name that is not sent in full, is truncated to this many bytes.
pub(super) const ELEMENT_BYTES_MAX: usize = 4096;

/// A search for names that contain a text, ignoring the case of ASCII letters. `*` stands for any bytes.
///
/// The text may also be copied from the page, which escapes invisible bytes, and shortens long names with `…`.
pub(super) struct Search {
    /// The text as it is, and what it means on the page if that differs.
    patterns: Vec<Pattern>,
    examined: usize,
    examined_bytes: usize,
    found: usize,
}

/// Parts that a name must contain in this order.
#[derive(PartialEq)]
struct Pattern {
    /// In lower case, and not empty.
    parts: Vec<Vec<u8>>,
    /// The total length of the parts.
    name_bytes_min: usize,
}

impl Pattern {
    fn new(parts: impl Iterator<Item = Vec<u8>>) -> Pattern {
        let parts = parts.filter(|part| !part.is_empty()).map(|part| part.to_ascii_lowercase());
        let parts = Vec::from_iter(parts);
        Pattern { name_bytes_min: parts.iter().map(Vec::len).sum(), parts }
    }

    /// Whether a `name` in lower case matches.
    fn matches(&self, name: &[u8]) -> bool {
        let find = |at: usize, part: &Vec<u8>| {
            memmem::find(&name[at..], part).map(|found| at + found + part.len())
        };
        // Compare the lengths first, so that the work depends on the name, and not on the text.
        name.len() >= self.name_bytes_min && self.parts.iter().try_fold(0, find).is_some()
    }
}

/// The bytes that the page shows as `text`; the reverse of `readable` in `console/src/bytes.ts`.
fn unescaped(mut text: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    while let Some(first) = text.chars().next() {
        let (character, rest) = text.split_at(first.len_utf8());
        let (meant, rest) = split_escape(text).unwrap_or_else(|| (character.into(), rest));
        bytes.extend(meant);
        text = rest;
    }
    bytes
}

/// If `text` begins with an escape such as `␣`, `\x0a` or `\u{2028}`: its bytes, and the rest of the text.
fn split_escape(text: &str) -> Option<(Vec<u8>, &str)> {
    if let Some(rest) = text.strip_prefix('␣') {
        return Some((b" ".into(), rest));
    }
    if let Some(rest) = text.strip_prefix("\\x") {
        let (digits, rest) = rest.split_at_checked(2)?;
        return Some((vec![u8::from_str_radix(digits, 16).ok()?], rest));
    }
    let rest = text.strip_prefix("\\u{")?;
    let (digits, rest) = rest.split_at(rest.bytes().take(7).position(|byte| byte == b'}')?);
    let character = char::from_u32(u32::from_str_radix(digits, 16).ok()?)?;
    Some((character.to_string().into(), &rest[1..]))
}

impl Search {
    pub(super) fn new(text: &str) -> Search {
        let mut patterns = vec![
            Pattern::new(text.split('*').map(Vec::from)),
            Pattern::new(text.split(['*', '…']).map(unescaped)),
        ];
        patterns.dedup();
        Search { patterns, examined: 0, examined_bytes: 0, found: 0 }
    }

    /// Whether `name` matches. Counts the name towards the limits of the request.
    pub(super) fn matches(&mut self, name: &[u8]) -> bool {
        self.examined += 1;
        self.examined_bytes += name.len();
        let name = name.to_ascii_lowercase();
        let is_match = self.patterns.iter().any(|pattern| pattern.matches(&name));
        self.found += usize::from(is_match);
        is_match
    }

    /// Counts other work of the request, as a number of names and of bytes.
    pub(super) fn count(&mut self, names: usize, bytes: usize) {
        self.examined += names;
        self.examined_bytes += bytes;
    }

    /// Whether the request has to return: its page is full, or it has reached a limit.
    pub(super) fn is_done(&self) -> bool {
        self.found >= PAGE_ENTRIES
            || self.examined >= EXAMINED_MAX
            || self.examined_bytes >= EXAMINED_BYTES_MAX
    }
}

/// A prefix of a name or value that may be long.
#[derive(Serialize)]
pub(super) struct Excerpt {
    base64: String,
    /// The length before truncation.
    length: usize,
}

impl Excerpt {
    /// The first `bytes_max` of `bytes`.
    pub(super) fn new(bytes: &[u8], bytes_max: usize) -> Excerpt {
        let base64 = STANDARD.encode(&bytes[..bytes.len().min(bytes_max)]);
        Excerpt { base64, length: bytes.len() }
    }

    /// Sets the full length, for an excerpt that was made from an already truncated value.
    pub(super) fn with_length(self, length: usize) -> Excerpt {
        Excerpt { length, ..self }
    }
}

/// Deserializes bytes from base64.
pub(super) fn from_base64<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u8>, D::Error> {
    STANDARD.decode(String::deserialize(from)?).map_err(serde::de::Error::custom)
}

/// Deserializes the text of a search, and refuses one above [`TEXT_BYTES_MAX`].
pub(super) fn search_text<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    let text = String::deserialize(from)?;
    if text.len() > TEXT_BYTES_MAX {
        return Err(serde::de::Error::custom("the text of the search exceeds 64 KiB"));
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_match_in_order_and_in_any_case() {
        for (text, expected) in [
            ("", true),
            ("CONFIG", true),
            ("app*.json", true),
            ("json*app", false),
            ("config*config", false),
            ("[a-z]", false),
        ] {
            assert_eq!(Search::new(text).matches(b"/App/\xff/config.json"), expected, "{text}");
        }
    }

    #[test]
    fn names_are_found_as_the_page_shows_them() {
        for (text, name, expected) in [
            (r"a\x0ab\xff", &b"a\nb\xff"[..], true),
            (r"a\u{2028}", "a\u{2028}b".as_bytes(), true),
            (r"c:\x64", br"C:\x64\bin", true),
            ("a␣␣b", b"a  b", true),
            ("long…end", b"long name with an end", true),
            (r"a\x2ab", b"a-b", false),
            (r"\xé\u{\x", b"other", false),
        ] {
            assert_eq!(Search::new(text).matches(name), expected, "{text}");
        }
    }

    #[test]
    fn requests_end_without_matches() {
        let examined = |name: &[u8]| {
            let mut search = Search::new("missing");
            (1..).find(|_| search.matches(name) || search.is_done())
        };
        assert_eq!(examined(b"short"), Some(EXAMINED_MAX));
        assert_eq!(examined(&vec![0; EXAMINED_BYTES_MAX / 2]), Some(2));
    }
}
