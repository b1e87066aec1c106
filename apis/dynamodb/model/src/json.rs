//! Writes JSON text piece by piece.

use std::fmt::{Display, Write as _};

/// The approximate maximum size of the items in a response. A response may exceed it by one item. Only responses full
/// of numbers with large exponents get near the limit: such a number takes 3 bytes in an item, but 135 bytes in JSON.
pub(crate) const JSON_BYTES_MAX: usize = 32 << 20;

/// Appends a string with its quotes.
pub(crate) fn put_string(out: &mut Vec<u8>, text: &str) {
    out.push(b'"');
    let mut rest = text.as_bytes();
    loop {
        let plain = plain_len(rest);
        out.extend_from_slice(&rest[..plain]);
        let Some((byte, behind)) = rest[plain..].split_first() else { break };
        rest = behind;
        match byte {
            b'"' => out.extend_from_slice(b"\\\""),
            b'\\' => out.extend_from_slice(b"\\\\"),
            b'\n' => out.extend_from_slice(b"\\n"),
            _ => {
                const HEX: &[u8; 16] = b"0123456789abcdef";
                out.extend_from_slice(b"\\u00");
                out.extend([HEX[usize::from(byte >> 4)], HEX[usize::from(byte & 15)]]);
            }
        }
    }
    out.push(b'"');
}

/// The number of leading bytes that need no escape in a string.
fn plain_len(bytes: &[u8]) -> usize {
    /// The text is checked in blocks of this size, so that the compiler can use vector instructions.
    const BLOCK: usize = 32;
    let is_special = |byte: &u8| (*byte < b' ') | (*byte == b'"') | (*byte == b'\\');
    let is_plain =
        |block: &&[u8; BLOCK]| !block.iter().fold(false, |any, byte| any | is_special(byte));
    let checked = bytes.as_chunks::<BLOCK>().0.iter().take_while(is_plain).count() * BLOCK;
    let next = bytes[checked..].iter().position(is_special);
    next.map_or(bytes.len(), |next| checked + next)
}

/// An object that is being written. [`Object::end`] closes it.
pub(crate) struct Object<'a> {
    out: &'a mut Vec<u8>,
    is_empty: bool,
}

impl<'a> Object<'a> {
    pub(crate) fn new(out: &'a mut Vec<u8>) -> Object<'a> {
        out.push(b'{');
        Object { out, is_empty: true }
    }

    /// Begins a member. The caller appends its value.
    pub(crate) fn member(&mut self, name: &str) -> &mut Vec<u8> {
        if !self.is_empty {
            self.out.push(b',');
        }
        self.is_empty = false;
        put_string(self.out, name);
        self.out.push(b':');
        self.out
    }

    pub(crate) fn text(&mut self, name: &str, text: &str) {
        put_string(self.member(name), text);
    }

    /// A number or a boolean.
    pub(crate) fn plain(&mut self, name: &str, value: impl Display) {
        let mut text = String::new();
        write!(text, "{value}").expect("writing to a String cannot fail");
        self.member(name).extend_from_slice(text.as_bytes());
    }

    /// A member that is an object.
    pub(crate) fn object(&mut self, name: &str) -> Object<'_> {
        Object::new(self.member(name))
    }

    pub(crate) fn end(self) {
        self.out.push(b'}');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_text_is_json() {
        let mut out = Vec::new();
        let odd = "a\"b\\c\nd\u{1}\u{1f}é😀\u{7f}";
        let mut object = Object::new(&mut out);
        object.text(odd, odd);
        object.plain("number", 5);
        let mut inner = object.object("inner");
        inner.plain("flag", true);
        inner.end();
        object.object("empty").end();
        object.end();
        let read: serde_json::Value = serde_json::from_slice(&out).unwrap();
        let expected =
            serde_json::json!({odd: odd, "number": 5, "inner": {"flag": true}, "empty": {}});
        assert_eq!(read, expected);
    }
}
