//! Key ranges, as specified in requests.

use std::fmt;

/// A range is displayed with at most this many bytes of each bound.
const DISPLAYED_BYTES_MAX: usize = 200;

/// One key, or a range of keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum KeyRange<'a> {
    /// A single key.
    Key(&'a [u8]),
    /// All keys from `start` (inclusive) to `end` (exclusive); without `end`, all keys from `start` on.
    Span {
        /// The first key.
        start: &'a [u8],
        /// The first key after the range. The range is empty if `end` is not above `start`.
        end: Option<&'a [u8]>,
    },
}

impl<'a> KeyRange<'a> {
    /// The range for the `key` and `range_end` of a request. An empty `range_end` means the key alone; a single zero
    /// byte means all keys from `key` on.
    pub fn new(key: &'a [u8], range_end: &'a [u8]) -> Self {
        match range_end {
            b"" => KeyRange::Key(key),
            b"\0" => KeyRange::Span { start: key, end: None },
            end => KeyRange::Span { start: key, end: Some(end) },
        }
    }

    /// Whether `key` is in the range.
    pub fn contains(&self, key: &[u8]) -> bool {
        match *self {
            KeyRange::Key(only) => only == key,
            KeyRange::Span { start, end } => start <= key && end.is_none_or(|end| key < end),
        }
    }
}

/// For logs: `key`, `prefix*`, `start..end` or `start..`.
impl fmt::Display for KeyRange<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = |key: &[u8]| match key.get(..DISPLAYED_BYTES_MAX) {
            Some(head) if head.len() < key.len() => format!("{}…", head.escape_ascii()),
            _ => key.escape_ascii().to_string(),
        };
        match *self {
            KeyRange::Key(key) => write!(f, "{}", shown(key)),
            KeyRange::Span { start: b"" | b"\0", end: None } => write!(f, "*"),
            KeyRange::Span { start, end: Some(end) } if end == prefix_end(start) => {
                write!(f, "{}*", shown(start))
            }
            KeyRange::Span { start, end } => {
                write!(f, "{}..{}", shown(start), shown(end.unwrap_or_default()))
            }
        }
    }
}

/// The `range_end` of a request for all keys that begin with `prefix`.
pub(crate) fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    match prefix.iter().rposition(|byte| *byte < u8::MAX) {
        Some(at) => [&prefix[..at], &[prefix[at] + 1]].concat(),
        None => vec![0],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn display_names_prefixes_and_escapes_keys() {
        let ranges = [("a\n", ""), ("a/", "a0"), ("a", "c"), ("a", "\0"), ("\0", "\0")];
        let shown =
            ranges.map(|(key, end)| KeyRange::new(key.as_bytes(), end.as_bytes()).to_string());
        assert_eq!(shown, ["a\\n", "a/*", "a..c", "a..", "*"]);
        assert!(KeyRange::Key(&[b'k'; 9999]).to_string().len() < 2 * DISPLAYED_BYTES_MAX);
    }

    #[test]
    fn contains_follows_range_end() {
        assert!(KeyRange::new(b"a", b"").contains(b"a"));
        assert!(!KeyRange::new(b"a", b"").contains(b"a\0"));
        assert!(KeyRange::new(b"a", b"\0").contains(b"\xff\xff"));
        assert!(!KeyRange::new(b"b", b"\0").contains(b"a"));
        assert!(KeyRange::new(b"a", b"c").contains(b"bzz"));
        assert!(!KeyRange::new(b"a", b"c").contains(b"c"));
        assert!(!KeyRange::new(b"c", b"a").contains(b"b"));
        assert!(!KeyRange::new(b"c", b"c").contains(b"c"));
    }
}
