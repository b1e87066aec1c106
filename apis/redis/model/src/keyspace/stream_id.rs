//! The ids of stream entries.

use std::fmt;

/// The id of an entry: the Unix time in milliseconds at which it was added, and a sequence number within that
/// millisecond.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Id {
    pub(crate) ms: u64,
    pub(crate) number: u64,
}

impl Id {
    pub(crate) const MAX: Id = Id { ms: u64::MAX, number: u64::MAX };
    pub(super) const BYTES: usize = 16;

    /// The next id; `None` after the highest one.
    pub(crate) fn next(self) -> Option<Id> {
        match self.number.checked_add(1) {
            Some(number) => Some(Id { number, ..self }),
            None => Some(Id { ms: self.ms.checked_add(1)?, number: 0 }),
        }
    }

    /// The previous id; `None` before the lowest one.
    pub(crate) fn previous(self) -> Option<Id> {
        match self.number.checked_sub(1) {
            Some(number) => Some(Id { number, ..self }),
            None => Some(Id { ms: self.ms.checked_sub(1)?, number: u64::MAX }),
        }
    }

    pub(super) fn read(from: &mut &[u8]) -> Option<Id> {
        let (bytes, rest) = from.split_first_chunk()?;
        *from = rest;
        Some(Id::from_bytes(*bytes))
    }

    /// The inverse of [`Id::bytes`].
    pub(crate) fn from_bytes(bytes: [u8; Id::BYTES]) -> Id {
        let both = u128::from_be_bytes(bytes);
        Id { ms: (both >> 64) as u64, number: both as u64 }
    }

    /// The id as bytes that sort in the same order as the ids.
    pub(crate) fn bytes(self) -> [u8; Id::BYTES] {
        (u128::from(self.ms) << 64 | u128::from(self.number)).to_be_bytes()
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.ms, self.number)
    }
}
