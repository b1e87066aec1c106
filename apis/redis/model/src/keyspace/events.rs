//! Events for other connections: keys that blocked clients wait for, messages, and accesses to cached keys.

use crate::reply::Data;

/// The memory of a notice besides its names and its payload.
pub(crate) const NOTICE_BYTES: usize = 128;

/// An event that a log entry causes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Notice {
    /// A key has elements that blocked clients may wait for.
    Ready {
        /// Its database.
        database: usize,
        /// Its key.
        key: Data,
        /// Whether to wake all waiting clients. This is set if reading the key does not remove its elements, as with
        /// streams.
        is_for_all: bool,
    },
    /// Databases were swapped or flushed. All blocked clients check their keys again.
    Swapped,
    /// A published message or a keyspace notification.
    Message {
        /// The channel.
        channel: Data,
        /// Whether it is a shard channel (SPUBLISH). These have their own namespace.
        is_sharded: bool,
        /// The message.
        payload: Data,
    },
    /// The key accesses of the log entry, in order: all changes, and the reads by clients that cache keys (CLIENT
    /// TRACKING).
    Accesses(Vec<Access>),
    /// Replaces `Accesses` if a database was flushed or swapped, or if there are too many accesses.
    AllChanged,
}

/// A read or a change of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Access {
    /// The number of the key's database.
    pub database: usize,
    /// The name of the key.
    pub key: Data,
    /// The [id](crate::Tracker::id) of the connection that accessed the key; 0 for expiry and eviction.
    pub tracker: u64,
    /// Whether the key was changed, rather than read.
    pub is_change: bool,
}

impl Notice {
    /// The length of its names and its payload.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Notice::Ready { key, .. } => key.len(),
            Notice::Swapped | Notice::Accesses(_) | Notice::AllChanged => 0,
            Notice::Message { channel, payload, .. } => channel.len() + payload.len(),
        }
    }
}

/// Classes of keyspace notifications, as in `notify-keyspace-events`.
pub(crate) mod class {
    pub(crate) const KEYSPACE: u32 = 1;
    pub(crate) const KEYEVENT: u32 = 1 << 1;
    pub(crate) const GENERIC: u32 = 1 << 2;
    pub(crate) const STRING: u32 = 1 << 3;
    pub(crate) const LIST: u32 = 1 << 4;
    pub(crate) const SET: u32 = 1 << 5;
    pub(crate) const HASH: u32 = 1 << 6;
    pub(crate) const SORTED: u32 = 1 << 7;
    pub(crate) const EXPIRED: u32 = 1 << 8;
    pub(crate) const EVICTED: u32 = 1 << 9;
    pub(crate) const STREAM: u32 = 1 << 10;
    pub(crate) const MISSED: u32 = 1 << 11;
    pub(crate) const MODULE: u32 = 1 << 12;
    pub(crate) const NEW: u32 = 1 << 13;
    /// The classes that the letter `A` includes.
    pub(crate) const ALL: u32 =
        GENERIC | STRING | LIST | SET | HASH | SORTED | EXPIRED | EVICTED | STREAM | MODULE;
}

/// The letters with their classes, in Redis's order.
const LETTERS: [(char, u32); 14] = [
    ('g', class::GENERIC),
    ('$', class::STRING),
    ('l', class::LIST),
    ('s', class::SET),
    ('h', class::HASH),
    ('z', class::SORTED),
    ('x', class::EXPIRED),
    ('e', class::EVICTED),
    ('t', class::STREAM),
    ('d', class::MODULE),
    ('K', class::KEYSPACE),
    ('E', class::KEYEVENT),
    ('m', class::MISSED),
    ('n', class::NEW),
];

/// Parses the letters of `notify-keyspace-events`; `None` if one is invalid.
pub(crate) fn classes(letters: &str) -> Option<u32> {
    letters.chars().try_fold(0, |classes, letter| {
        let found = LETTERS.iter().find(|(known, _)| *known == letter).map(|(_, class)| *class);
        Some(classes | if letter == 'A' { class::ALL } else { found? })
    })
}

/// The inverse of [`classes`], in Redis's order.
pub(crate) fn letters(classes: u32) -> String {
    let has_all = classes & class::ALL == class::ALL;
    let rest = LETTERS
        .iter()
        .filter(|(_, class)| classes & class != 0 && !(has_all && class::ALL & class != 0));
    has_all.then_some('A').into_iter().chain(rest.map(|(letter, _)| *letter)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn event_classes_are_printed_like_in_redis() {
        for (given, printed) in
            [("", ""), ("Ex", "xE"), ("KEA", "AKE"), ("g$lshzxetdK", "AK"), ("Kn", "Kn")]
        {
            assert_eq!(letters(classes(given).unwrap()), printed);
        }
        assert_eq!(classes("Kq"), None);
    }
}
