//! Encodes nested values without copying them once per level.
//!
//! A value begins with a head, which holds its kind and the length of its payload. The size of the head depends on that
//! length, so space for it cannot be reserved in advance. Instead, the heads of inner lists and maps are inserted in a
//! final pass, when all lengths are known.

use super::{Kind, head_len, put_head};

/// The payload of a list or map that is being written.
#[derive(Debug, Default)]
pub(super) struct Nested {
    /// The payload without the heads of inner lists and maps.
    pub(super) bytes: Vec<u8>,
    /// The heads of inner lists and maps, in the order of their positions.
    heads: Vec<Head>,
    /// The size of the finished heads.
    heads_len: usize,
}

/// The kind and length of an inner list or map.
#[derive(Debug)]
struct Head {
    /// Its position in [`Nested::bytes`].
    at: usize,
    kind: Kind,
    /// The length of the payload. Between [`Nested::begin`] and [`Nested::end`], this field instead holds the value of
    /// [`Nested::heads_len`] at the time of `begin`.
    len: usize,
}

impl Nested {
    /// Begins a list or map. Pass the result to [`Nested::end`].
    pub(super) fn begin(&mut self, kind: Kind) -> usize {
        self.heads.push(Head { at: self.bytes.len(), kind, len: self.heads_len });
        self.heads.len() - 1
    }

    pub(super) fn end(&mut self, head: usize) {
        let head = &mut self.heads[head];
        head.len = self.bytes.len() - head.at + self.heads_len - head.len;
        self.heads_len += head_len(head.len);
    }

    /// The complete payload.
    pub(super) fn finish(self) -> Vec<u8> {
        if self.heads.is_empty() {
            return self.bytes;
        }
        let mut out = Vec::with_capacity(self.bytes.len() + self.heads_len);
        let mut copied = 0;
        for Head { at, kind, len } in self.heads {
            out.extend_from_slice(&self.bytes[copied..at]);
            put_head(&mut out, kind, len);
            copied = at;
        }
        out.extend_from_slice(&self.bytes[copied..]);
        out
    }
}
