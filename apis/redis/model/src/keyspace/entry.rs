//! A key with its value, stored compactly.
//!
//! Most keys hold short strings. For such a key, the in-memory entry is simply the key's record in the on-disk format.
//! So the expiry, the name and the text share one allocation.

use std::borrow::Cow;
use std::ops::Range;

use super::chunked::Chunked;
use super::footprint::{Footprint, RECORD_BYTES, allocation};
use super::journal::{kind, number_len, put_bytes, put_number, take_bytes, take_number};
use super::table::{Item, Named};
use super::value::Value;
use crate::meter::{self, Metering as _};
use crate::reply::{Data, Reply};

/// The maximum length of a short string's record. Longer strings are shared with replies instead of copied.
const SHORT_RECORD_BYTES: usize = 1024;
/// The approximate memory of a key besides its name and value.
const KEY_BYTES: usize = 64;

// Each key takes 32 bytes in its table, which is 32 MB for a million keys, plus the memory that its entry points to.
const _: () = assert!(size_of::<Item<Entry>>() == 32);

/// A key.
#[derive(Debug, Clone)]
pub(crate) struct Entry {
    /// The slot of the key's record, which changes with every write.
    pub(crate) version: u64,
    body: Body,
}

#[derive(Debug, Clone)]
enum Body {
    /// The record of a short string.
    Short(Box<[u8]>),
    Other(Box<Other>),
}

#[derive(Debug, Clone)]
struct Other {
    name: Box<[u8]>,
    deadline_ms: u64,
    value: Value,
}

/// The string value of a key.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Text<'a> {
    Short(&'a [u8]),
    Long(&'a Data),
    Chunked(&'a Chunked),
}

impl<'a> Text<'a> {
    pub(crate) fn len(self) -> usize {
        match self {
            Text::Short(text) => text.len(),
            Text::Long(text) => text.len(),
            Text::Chunked(text) => text.len(),
        }
    }

    /// The length, excluding chunks that were never written.
    pub(crate) fn written_bytes(self) -> usize {
        match self {
            Text::Chunked(text) => text.written_bytes(),
            text => text.len(),
        }
    }

    /// The contiguous bytes from offset `at` on; empty after the end.
    pub(crate) fn piece(self, at: usize) -> &'a [u8] {
        match self {
            Text::Short(text) => text.get(at..).unwrap_or_default(),
            Text::Long(text) => text.get(at..).unwrap_or_default(),
            Text::Chunked(text) => text.piece(at),
        }
    }

    /// The bytes of `range` in contiguous pieces.
    pub(crate) fn pieces(self, range: Range<usize>) -> impl Iterator<Item = &'a [u8]> {
        let Range { start: mut at, end } = range;
        std::iter::from_fn(move || {
            let piece = self.piece(at);
            let piece = &piece[..piece.len().min(end.saturating_sub(at))];
            at += piece.len();
            (!piece.is_empty()).then_some(piece)
        })
        .metered_by(|piece| meter::charge(piece.len() / 2, 0))
    }

    /// A part of the string; copied only if it is not contiguous.
    pub(crate) fn part(self, range: Range<usize>) -> Cow<'a, [u8]> {
        let first = self.piece(range.start);
        match first.get(..range.len()) {
            Some(all) => Cow::Borrowed(all),
            None if !meter::charge(0, range.len()) => Cow::default(),
            None => Cow::Owned(self.pieces(range).collect::<Vec<_>>().concat()),
        }
    }

    /// The whole string; copied only if it is not contiguous.
    pub(crate) fn bytes(self) -> Cow<'a, [u8]> {
        self.part(0..self.len())
    }

    /// The whole string. It is shared for `Text::Long`, and copied otherwise.
    pub(crate) fn shared(self) -> Data {
        match self {
            Text::Long(text) => Data::clone(text),
            _ if !meter::charge(0, self.len()) => Data::default(),
            _ => self.bytes().into(),
        }
    }

    /// The string as a reply. A long string is shared instead of copied.
    pub(crate) fn reply(self) -> Reply {
        match self {
            Text::Chunked(text) => Reply::Chunks(text.shared()),
            _ => Reply::Bulk(self.shared()),
        }
    }
}

/// The expiry, name and text of a string's record.
fn parts(record: &[u8]) -> Option<(u64, &[u8], &[u8])> {
    let mut rest = record.get(2..)?;
    let deadline_ms = take_number(&mut rest)?;
    let name = take_bytes(&mut rest)?;
    Some((deadline_ms, name, rest))
}

fn own_parts(record: &[u8]) -> (u64, &[u8], &[u8]) {
    parts(record).expect("the record was made here, or read whole")
}

impl Named for Entry {
    fn name(&self) -> &[u8] {
        match &self.body {
            Body::Short(record) => own_parts(record).1,
            Body::Other(other) => &other.name,
        }
    }
}

impl Entry {
    /// A key of the database at `database_index`. It has no version yet.
    pub(super) fn new(database_index: u8, name: &[u8], deadline_ms: u64, value: Value) -> Entry {
        if let Value::String(text) = &value
            && let Some(entry) = Entry::short(database_index, name, deadline_ms, text)
        {
            return entry;
        }
        let other = Other { name: name.into(), deadline_ms, value };
        Entry { version: 0, body: Body::Other(Box::new(other)) }
    }

    /// As [`Entry::new`], for a string.
    pub(super) fn with_text(
        database_index: u8,
        name: &[u8],
        deadline_ms: u64,
        text: &[u8],
    ) -> Entry {
        Entry::short(database_index, name, deadline_ms, text).unwrap_or_else(|| {
            Entry::new(database_index, name, deadline_ms, Value::String(text.into()))
        })
    }

    fn short(database_index: u8, name: &[u8], deadline_ms: u64, text: &[u8]) -> Option<Entry> {
        let head_len = record_head_len(deadline_ms, name);
        if head_len + text.len() > SHORT_RECORD_BYTES {
            return None;
        }
        let mut record = Vec::with_capacity(head_len + text.len());
        put_record_head(&mut record, kind::STRING, database_index, deadline_ms, name);
        record.extend_from_slice(text);
        Some(Entry { version: 0, body: Body::Short(record.into()) })
    }

    /// Decodes a string's record; `None` if it is damaged.
    pub(super) fn read(version: u64, record: &[u8]) -> Option<Entry> {
        let (deadline_ms, name, text) = parts(record)?;
        let entry = match record.len() {
            ..=SHORT_RECORD_BYTES => Entry { version, body: Body::Short(record.into()) },
            _ => Entry::new(record[1], name, deadline_ms, Value::String(text.into())),
        };
        Some(Entry { version, ..entry })
    }

    /// Returns an entry with the same value, but with a new name or expiry.
    pub(super) fn moved(self, database_index: u8, name: &[u8], deadline_ms: u64) -> Entry {
        match self.body {
            Body::Short(record) => {
                Entry::with_text(database_index, name, deadline_ms, own_parts(&record).2)
            }
            Body::Other(other) => Entry::new(database_index, name, deadline_ms, other.value),
        }
    }

    /// The expiry in milliseconds on the keys' clock; 0 for none.
    pub(crate) fn deadline_ms(&self) -> u64 {
        match &self.body {
            Body::Short(record) => own_parts(record).0,
            Body::Other(other) => other.deadline_ms,
        }
    }

    /// The time after which the key no longer exists, because it has expired or all its fields have; 0 for never.
    pub(crate) fn end_ms(&self) -> u64 {
        match (self.deadline_ms(), self.value().map_or(0, Value::end_ms)) {
            (end_ms, 0) | (0, end_ms) => end_ms,
            (of_key, of_fields) => of_key.min(of_fields),
        }
    }

    /// Whether [`Entry::end_ms`] has passed at `now_ms`.
    pub(super) fn has_ended(&self, now_ms: u64) -> bool {
        (1..now_ms).contains(&self.end_ms())
    }

    /// As [`Value::first_field_deadline_ms`].
    pub(super) fn first_field_deadline_ms(&self) -> u64 {
        self.value().map_or(0, Value::first_field_deadline_ms)
    }

    /// The record, if the value is a short string.
    pub(super) fn short_record(&self) -> Option<&[u8]> {
        match &self.body {
            Body::Short(record) => Some(record),
            Body::Other(_) => None,
        }
    }

    /// The value, unless it is a short string.
    pub(crate) fn value(&self) -> Option<&Value> {
        match &self.body {
            Body::Short(_) => None,
            Body::Other(other) => Some(&other.value),
        }
    }

    pub(super) fn into_value(self) -> Option<Value> {
        match self.body {
            Body::Short(_) => None,
            Body::Other(other) => Some(other.value),
        }
    }

    pub(super) fn value_mut(&mut self) -> Option<&mut Value> {
        match &mut self.body {
            Body::Short(_) => None,
            Body::Other(other) => Some(&mut other.value),
        }
    }

    /// The value, if it is a string.
    pub(crate) fn text(&self) -> Option<Text<'_>> {
        match &self.body {
            Body::Short(record) => Some(Text::Short(own_parts(record).2)),
            Body::Other(other) => match &other.value {
                Value::String(text) => Some(Text::Long(text)),
                Value::Chunked(text) => Some(Text::Chunked(&text.it)),
                _ => None,
            },
        }
    }

    /// A copy of the value with its own records.
    pub(crate) fn copied(&self, owner: u64, seed: u64) -> Value {
        match &self.body {
            Body::Short(record) => Value::String(own_parts(record).2.into()),
            Body::Other(other) => other.value.copied(owner, seed),
        }
    }

    /// The name of the type.
    pub(crate) fn type_name(&self) -> &'static str {
        self.value().map_or("string", Value::type_name)
    }

    /// The number of elements; 1 for a string.
    pub(crate) fn len(&self) -> usize {
        self.value().map_or(1, Value::len)
    }

    /// The approximate memory that the key takes.
    pub(crate) fn bytes(&self) -> usize {
        let value_bytes = match &self.body {
            Body::Short(record) => own_parts(record).2.len(),
            Body::Other(other) => other.value.counted_bytes(),
        };
        self.name().len() + KEY_BYTES + value_bytes
    }

    /// Its memory, and the records that are written if it changes in this log entry.
    pub(crate) fn footprint(&self) -> Footprint {
        const TABLE_BYTES: usize = 52;
        const DEADLINE_BYTES: usize = 36;
        let indexes = TABLE_BYTES + if self.deadline_ms() == 0 { 0 } else { DEADLINE_BYTES };
        let own =
            |len| Footprint { memory: indexes + allocation(len), unsaved: RECORD_BYTES + len };
        match &self.body {
            Body::Short(record) => own(record.len()),
            Body::Other(other) => own(other.name.len()) + other.value.footprint(),
        }
    }

    /// Like [`Entry::footprint`], but without records unless the key has changed since `slot`.
    pub(super) fn footprint_since(&self, slot: u64) -> Footprint {
        let all = self.footprint();
        if self.version < slot { Footprint::of_memory(all.memory) } else { all }
    }

    /// The length of its record.
    pub(super) fn record_len(&self) -> u32 {
        let len = match &self.body {
            Body::Short(record) => record.len(),
            Body::Other(other) => match (&other.value, other.value.stored_len()) {
                (_, Some(len)) => return len,
                (Value::String(text), None) => {
                    record_head_len(other.deadline_ms, &other.name) + text.len()
                }
                _ => 0,
            },
        };
        u32::try_from(len).expect("values have a bound far below this")
    }
}

/// Writes the header of a key's record. The value follows it.
pub(super) fn put_record_head(
    out: &mut Vec<u8>,
    kind: u8,
    database_index: u8,
    deadline_ms: u64,
    name: &[u8],
) {
    out.extend_from_slice(&[kind, database_index]);
    put_number(out, deadline_ms);
    put_bytes(out, name);
}

fn record_head_len(deadline_ms: u64, name: &[u8]) -> usize {
    2 + number_len(deadline_ms) + number_len(name.len() as u64) + name.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_and_long_strings_round_trip() {
        for text_len in [0, 100, SHORT_RECORD_BYTES - 20, 5000] {
            let text = vec![7; text_len];
            for deadline_ms in [0, 1_800_000_000_000] {
                let entry = Entry::with_text(3, b"name", deadline_ms, &text);
                assert_eq!(entry.short_record().is_none(), text_len == 5000);
                let entry = entry.moved(4, b"other", deadline_ms);
                let mut record = Vec::new();
                put_record_head(&mut record, kind::STRING, 4, deadline_ms, b"other");
                record.extend_from_slice(&text);
                assert_eq!(entry.record_len() as usize, record.len());
                let read = Entry::read(9, &record).unwrap();
                for entry in [&entry, &read] {
                    assert_eq!((entry.name(), entry.deadline_ms()), (&b"other"[..], deadline_ms));
                    assert_eq!(*entry.text().unwrap().bytes(), text);
                    assert_eq!((entry.type_name(), entry.len()), ("string", 1));
                }
                assert_eq!((entry.bytes(), read.version), (read.bytes(), 9));
            }
        }
        assert!(Entry::read(1, &[kind::STRING, 0, 0, 9, 1]).is_none());
    }
}
