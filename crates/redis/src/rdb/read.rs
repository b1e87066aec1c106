//! Decodes values.

use std::borrow::Cow;

use super::packed::{self, Element};
use super::{compressed, kind, take, take_array, take_byte};
use crate::keyspace::Keyspace;
use crate::keyspace::chunked::STRING_BYTES_MAX;
use crate::keyspace::group::Group;
use crate::keyspace::hash::Hash;
use crate::keyspace::list::{End, List};
use crate::keyspace::sorted::Sorted;
use crate::keyspace::stream::Stream;
use crate::keyspace::stream_id::Id;
use crate::keyspace::value::{Set, Typed, Value};
use crate::reply::Data;
use crate::rules::Rules;

/// The maximum memory of a decoded stream. In the encoded form, entries may share their field names. Without this
/// limit, one encoded megabyte could therefore expand to more memory than any member has.
const STREAM_BYTES_MAX: usize = 1 << 30;

/// A decoded value.
pub(crate) enum Loaded<'a> {
    Text(Element<'a>),
    Collection(Value),
}

/// Decodes the value in `from` for `space`. The value is `None` if it is damaged, empty, or of an unknown type. A
/// collection gets `owner` as its id in storage. The second result is the size of the decompressed strings, plus the
/// decoded size if the value is a stream.
pub(crate) fn value<'a>(
    from: &'a [u8],
    owner: u64,
    space: &Keyspace,
) -> (Option<Loaded<'a>>, usize) {
    let mut reader = Reader { rest: from, unpacked: 0, space };
    let value = read_value(&mut reader, owner);
    (value, reader.unpacked.min(STRING_BYTES_MAX + STREAM_BYTES_MAX))
}

fn read_value<'a>(reader: &mut Reader<'a, '_>, owner: u64) -> Option<Loaded<'a>> {
    let kind = take_byte(&mut reader.rest)?;
    let seed = reader.space.seed();
    if kind == kind::STRING {
        let text = reader.text()?;
        return reader.rest.is_empty().then_some(Loaded::Text(text));
    }
    let value = match kind {
        kind::LIST | kind::LIST_ZIPLIST | kind::QUICKLIST | kind::QUICKLIST_2 => {
            made::<List>(owner, seed, |list| {
                let push = |element: Element<'_>| list.push(End::Right, Data::from(&*element));
                reader.elements(kind, push)
            })
        }
        kind::SET | kind::SET_INTSET | kind::SET_LISTPACK => made::<Set>(owner, seed, |set| {
            reader.elements(kind, |member| {
                set.set(Data::from(&*member), ());
            })
        }),
        kind::HASH | kind::HASH_ZIPLIST | kind::HASH_LISTPACK => {
            made::<Hash>(owner, seed, |hash| {
                let set = |field: Element<'_>, value: Element<'_>| {
                    hash.set(Data::from(&*field), Data::from(&*value));
                    Some(())
                };
                reader.pairs(kind, set)
            })
        }
        kind::EXPIRING_HASH | kind::EXPIRING_HASH_LISTPACK if reader.knows_field_expiry() => {
            made::<Hash>(owner, seed, |hash| reader.expiring_fields(kind, hash))
        }
        kind::SORTED_TEXT | kind::SORTED | kind::SORTED_ZIPLIST | kind::SORTED_LISTPACK => {
            made::<Sorted>(owner, seed, |sorted| reader.scores(kind, sorted))
        }
        kind::STREAM | kind::STREAM_2 | kind::STREAM_3 => made::<Stream>(owner, seed, |stream| {
            let read = reader.stream(kind, stream);
            reader.unpacked = reader.unpacked.saturating_add(stream.bytes());
            read
        }),
        _ => None,
    }?;
    (reader.rest.is_empty() && value.len() > 0).then_some(Loaded::Collection(value))
}

/// The length of `from`, plus the decompressed length of its listpacks and similar containers. The length of `from`
/// alone says little, because a few kilobytes can expand to a million elements.
pub(crate) fn unpacked_bytes(from: &[u8], space: &Keyspace) -> usize {
    let Some((kind, rest)) = from.split_first() else { return 0 };
    let mut reader = Reader { rest, unpacked: 0, space };
    // Ignore errors. A damaged value is counted up to the point of the damage, and RESTORE refuses it anyway.
    reader.skip_packed(*kind);
    from.len().saturating_add(reader.unpacked)
}

/// An upper bound of the size of the records for the value that `from` encodes.
pub(crate) fn stored_bytes_max(from: &[u8], space: &Keyspace) -> usize {
    /// The highest compression ratio of LZF.
    const COMPRESSION_MAX: usize = 88;
    /// The highest factor by which decoded data grows when it is stored. In the worst case, a two-byte number is stored
    /// as text, together with its length and its share of a record's header.
    const EXPANSION_MAX: usize = 8;
    let strings = from.len().saturating_mul(COMPRESSION_MAX).min(STRING_BYTES_MAX);
    let unpacked = unpacked_bytes(from, space).min(from.len() + STRING_BYTES_MAX);
    match from.first() {
        Some(&kind::STRING) => from.len().max(strings),
        Some(&(kind::STREAM | kind::STREAM_2 | kind::STREAM_3)) => {
            // At worst, half of the bytes are field names that all entries share, and the rest are entries of eight
            // bytes each.
            let shared = (unpacked / 2).saturating_mul(unpacked / 16).min(STREAM_BYTES_MAX);
            strings + unpacked * EXPANSION_MAX + shared
        }
        // The name of a field that expires is stored twice.
        _ if super::has_field_expiry(from) => 2 * (strings + unpacked * EXPANSION_MAX),
        _ => strings + unpacked * EXPANSION_MAX,
    }
}

/// Creates a collection and fills it with `fill`.
fn made<T: Typed>(owner: u64, seed: u64, fill: impl FnOnce(&mut T) -> Option<()>) -> Option<Value> {
    let mut value = T::fresh(owner, seed);
    fill(T::of_mut(&mut value)?)?;
    Some(value)
}

/// A length, or the type of a specially encoded string.
enum Length {
    Plain(u64),
    Encoded(u8),
}

struct Reader<'a, 's> {
    rest: &'a [u8],
    /// The total decompressed length of all compressed strings. It is limited, because a few bytes can expand to many.
    unpacked: usize,
    space: &'s Keyspace,
}

impl<'a> Reader<'a, '_> {
    fn length(&mut self) -> Option<Length> {
        let first = take_byte(&mut self.rest)?;
        let low = u64::from(first & 0x3F);
        Some(Length::Plain(match first {
            0..=0x3F => low,
            0x40..=0x7F => low << 8 | u64::from(take_byte(&mut self.rest)?),
            0x80 => u64::from(u32::from_be_bytes(take_array(&mut self.rest)?)),
            0x81 => u64::from_be_bytes(take_array(&mut self.rest)?),
            0xC0.. => return Some(Length::Encoded(first & 0x3F)),
            _ => return None,
        }))
    }

    fn number(&mut self) -> Option<u64> {
        match self.length()? {
            Length::Plain(number) => Some(number),
            Length::Encoded(_) => None,
        }
    }

    fn text(&mut self) -> Option<Element<'a>> {
        let value = match self.length()? {
            Length::Plain(len) => {
                return take(&mut self.rest, usize::try_from(len).ok()?).map(Cow::Borrowed);
            }
            Length::Encoded(0) => i64::from(i8::from_le_bytes(take_array(&mut self.rest)?)),
            Length::Encoded(1) => i64::from(i16::from_le_bytes(take_array(&mut self.rest)?)),
            Length::Encoded(2) => i64::from(i32::from_le_bytes(take_array(&mut self.rest)?)),
            Length::Encoded(3) => {
                let packed = self.number()?;
                let len = self.number()?;
                let packed = take(&mut self.rest, usize::try_from(packed).ok()?)?;
                let len = usize::try_from(len).ok()?;
                self.unpacked = self.unpacked.checked_add(len)?;
                let is_fit = self.unpacked <= STRING_BYTES_MAX;
                return is_fit.then(|| compressed::unpacked(packed, len))?.map(Cow::Owned);
            }
            Length::Encoded(_) => return None,
        };
        Some(Cow::Owned(value.to_string().into_bytes()))
    }

    /// Skips the strings that pack several elements each, such as listpacks. For each such string that is compressed,
    /// adds its decompressed length to `unpacked`.
    fn skip_packed(&mut self, kind: u8) -> Option<()> {
        let strings = match kind {
            kind::STRING
            | kind::LIST
            | kind::SET
            | kind::HASH
            | kind::SORTED
            | kind::SORTED_TEXT => 0,
            kind::QUICKLIST | kind::QUICKLIST_2 => self.number()?,
            // There are two strings per listpack, because each listpack is preceded by the id of its first entry.
            kind::STREAM | kind::STREAM_2 | kind::STREAM_3 => self.number()?.checked_mul(2)?,
            kind::EXPIRING_HASH if self.knows_field_expiry() => 0,
            // Skip the earliest expiry, which precedes the listpack.
            kind::EXPIRING_HASH_LISTPACK if self.knows_field_expiry() => {
                take_array::<8>(&mut self.rest).map(|_| 1)?
            }
            _ => 1,
        };
        for _ in 0..strings {
            if kind == kind::QUICKLIST_2 {
                self.number()?;
            }
            let len = match self.length()? {
                Length::Plain(len) => len,
                Length::Encoded(3) => {
                    let packed = self.number()?;
                    let len = usize::try_from(self.number()?).ok()?;
                    self.unpacked = self.unpacked.saturating_add(len);
                    packed
                }
                Length::Encoded(width) => 1 << width,
            };
            take(&mut self.rest, usize::try_from(len).ok()?)?;
        }
        Some(())
    }

    /// Calls `each` with the elements of a list or set.
    fn elements(&mut self, kind: u8, mut each: impl FnMut(Element<'_>)) -> Option<()> {
        let unpack = match kind {
            kind::LIST | kind::SET => {
                for _ in 0..self.number()? {
                    each(self.text()?);
                }
                return Some(());
            }
            kind::QUICKLIST | kind::QUICKLIST_2 => {
                for _ in 0..self.number()? {
                    // An element that is too long for a listpack is stored as a plain string.
                    let is_plain = kind == kind::QUICKLIST_2 && self.number()? == 1;
                    let node = self.text()?;
                    match kind {
                        _ if is_plain => each(node),
                        kind::QUICKLIST => packed::ziplist(&node)?.into_iter().for_each(&mut each),
                        _ => packed::listpack(&node)?.into_iter().for_each(&mut each),
                    }
                }
                return Some(());
            }
            kind::LIST_ZIPLIST => packed::ziplist,
            kind::SET_INTSET => packed::intset,
            _ => packed::listpack,
        };
        unpack(&self.text()?)?.into_iter().for_each(each);
        Some(())
    }

    /// Calls `each` with the pairs of a hash, or of a sorted set that is encoded in one piece.
    fn pairs(
        &mut self,
        kind: u8,
        mut each: impl FnMut(Element<'_>, Element<'_>) -> Option<()>,
    ) -> Option<()> {
        if kind == kind::HASH {
            for _ in 0..self.number()? {
                let field = self.text()?;
                each(field, self.text()?)?;
            }
            return Some(());
        }
        let piece = self.text()?;
        let is_ziplist = matches!(kind, kind::HASH_ZIPLIST | kind::SORTED_ZIPLIST);
        let all = if is_ziplist { packed::ziplist(&piece) } else { packed::listpack(&piece) }?;
        let mut all = all.into_iter();
        while let Some(field) = all.next() {
            each(field, all.next()?)?;
        }
        Some(())
    }

    /// Whether the feature level allows hashes whose fields expire.
    fn knows_field_expiry(&self) -> bool {
        self.space.rules >= Rules::Level3
    }

    /// Reads a hash whose fields may expire. Fields that have already expired are included.
    fn expiring_fields(&mut self, kind: u8, hash: &mut Hash) -> Option<()> {
        /// The latest expiry that Redis loads, in milliseconds of Unix time.
        const UNIX_MS_MAX: u64 = (1 << 48) - 1;
        let space = self.space;
        // An expiry of 0 means none.
        let mut add = |field: &[u8], value: &[u8], unix_ms: u64| {
            (unix_ms <= UNIX_MS_MAX).then_some(())?;
            let field = Data::from(field);
            hash.set(Data::clone(&field), value.into());
            if unix_ms != 0 {
                let deadline_ms = space.clock_of(unix_ms.cast_signed()).max(1);
                hash.set_deadline(field, deadline_ms.cast_unsigned());
            }
            Some(())
        };
        let earliest_ms = u64::from_le_bytes(take_array(&mut self.rest)?);
        if kind == kind::EXPIRING_HASH_LISTPACK {
            let piece = self.text()?;
            let elements = packed::listpack(&piece)?;
            let (triples, []) = elements.as_chunks() else { return None };
            return triples.iter().try_for_each(|[field, value, unix_ms]| {
                add(field, value, std::str::from_utf8(unix_ms).ok()?.parse().ok()?)
            });
        }
        for _ in 0..self.number()? {
            // The stored number is `expiry - earliest + 1`.
            let unix_ms = match self.number()? {
                0 => 0,
                relative_ms => earliest_ms.checked_add(relative_ms - 1)?,
            };
            add(&self.text()?, &self.text()?, unix_ms)?;
        }
        Some(())
    }

    fn scores(&mut self, kind: u8, sorted: &mut Sorted) -> Option<()> {
        let mut add = |member: Element<'_>, score: f64| {
            (!score.is_nan()).then(|| {
                sorted.set(Data::from(&*member), score);
            })
        };
        let parsed = |text: &[u8]| std::str::from_utf8(text).ok()?.parse::<f64>().ok();
        if !matches!(kind, kind::SORTED | kind::SORTED_TEXT) {
            return self.pairs(kind, |member, score| add(member, parsed(&score)?));
        }
        for _ in 0..self.number()? {
            let member = self.text()?;
            let score = if kind == kind::SORTED {
                f64::from_le_bytes(take_array(&mut self.rest)?)
            } else {
                match take_byte(&mut self.rest)? {
                    253 => return None,
                    254 => f64::INFINITY,
                    255 => f64::NEG_INFINITY,
                    len => parsed(take(&mut self.rest, len.into())?)?,
                }
            };
            add(member, score)?;
        }
        Some(())
    }

    fn id(&mut self) -> Option<Id> {
        Some(Id { ms: self.number()?, number: self.number()? })
    }

    /// An id in its sortable form.
    fn raw_id(&mut self) -> Option<Id> {
        take_array(&mut self.rest).map(Id::from_bytes)
    }

    /// Reads a Unix time and converts it to the clock by which keys expire. Returns `Some(None)` for -1, which means
    /// never.
    fn time(&mut self) -> Option<Option<u64>> {
        let unix_ms = i64::from_le_bytes(take_array(&mut self.rest)?);
        let clock_ms = || self.space.clock_of(unix_ms).max(0).cast_unsigned();
        Some((unix_ms != -1).then(clock_ms))
    }

    fn stream(&mut self, kind: u8, stream: &mut Stream) -> Option<()> {
        for _ in 0..self.number()? {
            let first = Id::from_bytes((*self.text()?).try_into().ok()?);
            stream_entries(first, &self.text()?, stream)?;
        }
        let count = self.number()?;
        let last = self.id()?;
        (count == stream.count() as u64 && last >= stream.last).then_some(())?;
        stream.last = last;
        if kind >= kind::STREAM_2 {
            let _first = self.id()?;
            stream.deleted = self.id()?;
            stream.added = self.number()?;
        }
        for _ in 0..self.number()? {
            let name = self.text()?;
            let group = self.group(kind, stream)?;
            stream.groups.add(&name, group).then_some(())?;
        }
        Some(())
    }

    fn group(&mut self, kind: u8, stream: &Stream) -> Option<Group> {
        let last = self.id()?;
        let read = match kind {
            kind::STREAM => stream.number_of(last),
            // The maximum value means that the number of entries read is unknown.
            _ => Some(self.number()?).filter(|read| *read != u64::MAX),
        };
        let mut group = Group::new(self.space.seed(), last, read);
        let mut pending = std::collections::BTreeMap::new();
        for _ in 0..self.number()? {
            pending.insert(self.raw_id()?, (self.time()?.unwrap_or(0), self.number()?));
        }
        for _ in 0..self.number()? {
            let name = self.text()?;
            let seen_ms = self.time()?;
            group.touch_consumer(&name, seen_ms.unwrap_or(0)).then_some(())?;
            // Redis before 7.2 stores a single timestamp for both the consumer's last request and its last delivery.
            let active_ms = if kind >= kind::STREAM_3 { self.time()? } else { seen_ms };
            if let Some(active_ms) = active_ms {
                group.active(&name, active_ms);
            }
            let consumer = group.number_of(&name);
            for _ in 0..self.number()? {
                let id = self.raw_id()?;
                let (given_ms, times) = pending.remove(&id)?;
                group.assign_pending(id, consumer, given_ms, times);
            }
        }
        pending.is_empty().then_some(group)
    }
}

/// Adds the entries of one listpack to `stream`. Their ids are stored relative to `first`. The header of the listpack
/// contains the fields that most entries share.
fn stream_entries(first: Id, piece: &[u8], stream: &mut Stream) -> Option<()> {
    const IS_DELETED: i64 = 1;
    const HAS_SHARED_FIELDS: i64 = 2;
    let elements = packed::listpack(piece)?;
    let mut rest = &elements[..];
    fn some<'a, T>(rest: &mut &'a [T], count: i64) -> Option<&'a [T]> {
        let (taken, behind) = rest.split_at_checked(usize::try_from(count).ok()?)?;
        *rest = behind;
        Some(taken)
    }
    fn number(rest: &mut &[Element<'_>]) -> Option<i64> {
        std::str::from_utf8(&some(rest, 1)?[0]).ok()?.parse().ok()
    }
    let count = number(&mut rest)?;
    let deleted = number(&mut rest)?;
    let shared = number(&mut rest)?;
    let shared = some(&mut rest, shared)?;
    number(&mut rest)?;
    for _ in 0..count.checked_add(deleted)? {
        let flags = number(&mut rest)?;
        let id = Id {
            ms: first.ms.wrapping_add(number(&mut rest)?.cast_unsigned()),
            number: first.number.wrapping_add(number(&mut rest)?.cast_unsigned()),
        };
        let parts: Vec<&[u8]> = if flags & HAS_SHARED_FIELDS == 0 {
            let fields = number(&mut rest)?;
            some(&mut rest, fields.checked_mul(2)?)?.iter().map(|part| &**part).collect()
        } else {
            let values = some(&mut rest, shared.len() as i64)?;
            shared.iter().zip(values).flat_map(|(field, value)| [&**field, &**value]).collect()
        };
        // Skip the number of elements in the entry, which Redis uses to read entries from the end.
        number(&mut rest)?;
        if flags & IS_DELETED == 0 {
            (id > stream.last).then_some(())?;
            let bytes: usize = parts.iter().map(|part| part.len()).sum();
            (stream.bytes() + bytes <= STREAM_BYTES_MAX).then_some(())?;
            stream.add(id, parts.into_iter());
        }
    }
    rest.is_empty().then_some(())
}
