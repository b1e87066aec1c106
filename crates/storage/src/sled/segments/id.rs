//! Represents append-only keys as numbers, called ids.

use std::cmp::Ordering;
use std::io;
use std::ops::Deref;

use crate::APPEND_ONLY_PREFIXES;

/// The lower bound of all append-only keys.
pub(crate) const FIRST: &[u8] = &[APPEND_ONLY_PREFIXES[0]];
/// The upper bound (exclusive) of all append-only keys.
pub(crate) const END: &[u8] = &[APPEND_ONLY_PREFIXES[APPEND_ONLY_PREFIXES.len() - 1] + 1];
/// The position of the two highest bits of an id, which encode its prefix.
const PREFIX_SHIFT: u32 = u128::BITS - 2;
/// Selects the bits of an id below the prefix code.
const REST_MASK: u128 = (1 << PREFIX_SHIFT) - 1;
/// The two-bit code of each prefix. Ids are stored in files, so the codes must not change. The codes themselves are not
/// in key order. To compare two codes in key order, first add one to each, modulo 4.
const PREFIX_CODES: [u128; APPEND_ONLY_PREFIXES.len()] = [0b11, 0b00, 0b10];

/// Whether pairs with this key are stored in segments.
pub(crate) fn is_append_only(key: &[u8]) -> bool {
    key.first().is_some_and(|first| APPEND_ONLY_PREFIXES.contains(first))
}

/// Whether there can be append-only keys with `start <= key < end`.
pub(crate) fn may_contain(start: &[u8], end: &[u8]) -> bool {
    start.max(FIRST) < end.min(END)
}

/// A key as a number: the bytes after its prefix, with the code of the prefix in the highest bits. Ids have the same
/// order as their keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Id(pub(super) u128);

impl Ord for Id {
    fn cmp(&self, other: &Id) -> Ordering {
        let rank = |id: &Id| id.0.wrapping_add(1 << PREFIX_SHIFT);
        rank(self).cmp(&rank(other))
    }
}

impl PartialOrd for Id {
    fn partial_cmp(&self, other: &Id) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Id {
    /// The id of `key`; see [`APPEND_ONLY_PREFIXES`] for its form.
    pub(super) fn from_key(key: &[u8]) -> io::Result<Id> {
        let id = Id::floor(key);
        match id.key() == *key {
            true => Ok(id),
            false => {
                let text = format!("{key:02x?} is not an append-only key");
                Err(io::Error::new(io::ErrorKind::InvalidInput, text))
            }
        }
    }

    /// The id of `key` if it is a valid append-only key. Otherwise returns a lower bound for the ids of all keys at or
    /// after `key`, so that a scan from `key` can start there.
    pub(super) fn floor(key: &[u8]) -> Id {
        let (first, rest) = key.split_first().unwrap_or((&0, &[]));
        let Some(at) = APPEND_ONLY_PREFIXES.iter().rposition(|prefix| prefix <= first) else {
            return Id(PREFIX_CODES[0] << PREFIX_SHIFT);
        };
        let mut bytes = [0; 16];
        let len = rest.len().min(bytes.len());
        bytes[..len].copy_from_slice(&rest[..len]);
        let rest = match APPEND_ONLY_PREFIXES[at] == *first {
            true => u128::from_be_bytes(bytes).min(REST_MASK),
            false => REST_MASK,
        };
        Id(PREFIX_CODES[at] << PREFIX_SHIFT | rest)
    }

    /// The first byte of the key.
    pub(super) fn prefix(self) -> u8 {
        let at = PREFIX_CODES.iter().position(|code| *code == self.0 >> PREFIX_SHIFT);
        // The unused code 0b01 occurs only in damaged files. Treat it like 0b00, which sorts just before it.
        APPEND_ONLY_PREFIXES[at.unwrap_or(1)]
    }

    pub(super) fn key(self) -> Key {
        let mut bytes = [self.prefix(); 17];
        bytes[1..].copy_from_slice(&(self.0 & REST_MASK).to_be_bytes());
        Key { bytes, len: if self.0 as u32 == 0 { 13 } else { 17 } }
    }
}

/// The bytes of a key; dereferences to them.
pub(super) struct Key {
    bytes: [u8; 17],
    len: usize,
}

impl Deref for Key {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

impl PartialEq<[u8]> for Key {
    fn eq(&self, other: &[u8]) -> bool {
        **self == *other
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_have_the_order_of_their_keys() {
        let key = |prefix: u8, main: u64, sub: u32, piece: Option<u32>| {
            let piece = piece.map_or(Vec::new(), |piece| piece.to_be_bytes().to_vec());
            [&[prefix][..], &main.to_be_bytes(), &sub.to_be_bytes(), &piece].concat()
        };
        let keys = APPEND_ONLY_PREFIXES.map(|prefix| {
            [
                key(prefix, 0, 1, None),
                key(prefix, 1, 0, None),
                key(prefix, 1, 0, Some(1)),
                key(prefix, 1, 0, Some(300)),
                key(prefix, 1, 7, None),
                key(prefix, 256, 0, None),
                key(prefix, (1 << 62) - 1, 0, None),
            ]
        });
        let keys = keys.concat();
        assert!(keys.is_sorted());
        let ids: Vec<Id> = keys.iter().map(|key| Id::from_key(key).unwrap()).collect();
        assert!(ids.is_sorted());
        assert!(ids.iter().zip(&keys).all(|(id, key)| *id.key() == **key));
        Id::from_key(&key(b'k', 1, 0, Some(0))).unwrap_err();
        Id::from_key(&key(b'k', 1 << 62, 0, None)).unwrap_err();
        Id::from_key(&key(b'e', 1, 0, None)).unwrap_err();
        Id::from_key(b"key").unwrap_err();
    }

    #[test]
    fn stored_ids_keep_their_meaning() {
        let prefixes =
            [0b00, 0b10, 0b11].map(|code: u128| Id(code << 126 | 5 << 64).key().to_vec());
        let key = |prefix: u8| [&[prefix][..], &5_u64.to_be_bytes(), &[0; 4]].concat();
        assert_eq!(prefixes, b"kld".map(key));
    }

    #[test]
    fn scan_from_between_two_prefixes_reaches_the_second() {
        assert!((Id::floor(b"d\x3f")..Id::floor(b"k")).contains(&Id::floor(b"e")));
        assert_eq!(Id::floor(b""), Id::floor(b"d"));
    }
}
