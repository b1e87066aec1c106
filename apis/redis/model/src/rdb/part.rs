//! The parts into which values are decoded. Times are in milliseconds of Unix time.

use std::borrow::Cow;

use crate::keyspace::stream_id::Id;

/// An element of a collection. Integers are converted to decimal text, which is how clients see them.
pub type Element<'a> = Cow<'a, [u8]>;

/// The approximate memory of an element besides its bytes.
pub(super) const ELEMENT_BYTES: usize = 48;

/// A part of a value.
#[derive(Debug)]
pub enum Part<'a> {
    /// A whole string.
    Text(&'a [u8]),
    /// An element of a list.
    Item(&'a [u8]),
    /// A member of a set.
    Member(&'a [u8]),
    /// A field of a hash, its value, and its expiry or 0.
    Field(&'a [u8], &'a [u8], u64),
    /// A member of a sorted set with its score.
    Scored(&'a [u8], f64),
    /// An entry of a stream, with alternating fields and values.
    Entry(Id, &'a [Element<'a>]),
    /// Follows the entries of a stream: its last id. Redis 7 adds the highest deleted id and the number of entries that
    /// were ever added.
    Counters(Id, Option<(Id, u64)>),
    /// A consumer group. The groups follow the counters.
    Group(Group),
}

impl Part<'_> {
    /// The approximate memory of the part once it is stored. A group is counted while it is decoded.
    pub(super) fn bytes(&self) -> usize {
        ELEMENT_BYTES
            + match self {
                Part::Text(bytes) | Part::Item(bytes) | Part::Member(bytes) => bytes.len(),
                Part::Field(field, value, _) => field.len() + ELEMENT_BYTES + value.len(),
                Part::Scored(member, _) => member.len() + ELEMENT_BYTES,
                Part::Entry(_, words) => words.iter().map(|word| word.len() + 1).sum(),
                Part::Counters(..) | Part::Group(_) => 0,
            }
    }
}

/// A consumer group.
#[derive(Debug)]
pub struct Group {
    /// Its name.
    pub name: Vec<u8>,
    /// The id of the last delivered entry.
    pub last: Id,
    /// The number of entries read, if it is known.
    pub read: Option<u64>,
    /// Entries that XNACK has released belong to a consumer with an empty name, as in the reply to XPENDING.
    pub consumers: Vec<Consumer>,
}

/// A consumer of a group.
#[derive(Debug, Default)]
pub struct Consumer {
    /// Its name.
    pub name: Vec<u8>,
    /// The time of its last request.
    pub seen_ms: Option<i64>,
    /// The time of its last delivery.
    pub active_ms: Option<i64>,
    /// The entries that it has not acknowledged.
    pub pending: Vec<Pending>,
}

/// An entry that was delivered, but not acknowledged. The stream may no longer contain it.
#[derive(Debug)]
pub struct Pending {
    /// The id of the entry.
    pub id: Id,
    /// The time of the last delivery.
    pub delivered_ms: Option<i64>,
    /// The number of deliveries.
    pub deliveries: u64,
}
