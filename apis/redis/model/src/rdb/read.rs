//! Builds the value in a payload of RESTORE.

use super::decode::{Decoder, Input, Length};
use super::part::{self, Element, Part};
use super::{Payload, kind};
use crate::keyspace::Keyspace;
use crate::keyspace::chunked::STRING_BYTES_MAX;
use crate::keyspace::group::Group;
use crate::keyspace::hash::Hash;
use crate::keyspace::list::{End, List};
use crate::keyspace::sorted::Sorted;
use crate::keyspace::stream::Stream;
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

/// Why a payload has no value.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Unreadable {
    /// The value is damaged, empty, or of an unknown type.
    Invalid,
    /// The value needs more memory than the caller allows.
    TooLarge,
}

/// Decodes `payload` for `space`, in about `bytes_max` of memory at most. A collection gets `owner` as its id in storage.
/// The second result is the size of the decompressed strings, plus the decoded size if the value is a stream.
pub(crate) fn value<'a>(
    payload: Payload<'a>,
    owner: u64,
    space: &Keyspace,
    bytes_max: usize,
) -> (Result<Loaded<'a>, Unreadable>, usize) {
    let mut decoder = Decoder::new(payload.value, payload.version, space.rules, bytes_max);
    let value = read_value(&mut decoder, owner, space).filter(|_| decoder.input.is_empty());
    let error =
        if decoder.decoded > bytes_max { Unreadable::TooLarge } else { Unreadable::Invalid };
    (value.ok_or(error), decoder.unpacked.min(STRING_BYTES_MAX + STREAM_BYTES_MAX))
}

/// Whether the feature level allows values of the type `kind`.
fn is_allowed(kind: u8, rules: Rules) -> bool {
    match kind {
        kind::EXPIRING_HASH | kind::EXPIRING_HASH_LISTPACK => rules >= Rules::Level3,
        _ => rules >= Rules::Level4 || !kind::is_new(kind),
    }
}

fn read_value<'a>(
    decoder: &mut Decoder<&'a [u8]>,
    owner: u64,
    space: &Keyspace,
) -> Option<Loaded<'a>> {
    let kind = decoder.byte()?;
    (kind::is_known(kind, decoder.version) && is_allowed(kind, space.rules)).then_some(())?;
    if kind == kind::STRING {
        return decoder.text().map(Loaded::Text);
    }
    let mut builder = Builder { value: None, kind, owner, space };
    let read = decoder.value(kind, &mut |part| builder.add(part));
    if kind::is_stream(kind) {
        decoder.unpacked = decoder.unpacked.saturating_add(builder.typed::<Stream>()?.bytes());
    }
    read.and(builder.value).filter(|value| value.len() > 0).map(Loaded::Collection)
}

/// The length of `from`, plus the decompressed length of its listpacks and similar containers. The length of `from`
/// alone says little, because a few kilobytes can expand to a million elements.
pub(crate) fn unpacked_bytes(from: &[u8], space: &Keyspace) -> usize {
    let Some((kind, rest)) = from.split_first() else { return 0 };
    let mut decoder = Decoder::new(rest, 0, space.rules, usize::MAX);
    // Ignore errors. A damaged value is counted up to the point of the damage, and RESTORE refuses it anyway.
    skip_packed(&mut decoder, *kind, space.rules);
    from.len().saturating_add(decoder.unpacked)
}

/// Skips the strings that pack several elements each, such as listpacks. For each such string that is compressed,
/// adds its decompressed length to `unpacked`.
fn skip_packed(decoder: &mut Decoder<&[u8]>, kind: u8, rules: Rules) -> Option<()> {
    let strings = match kind {
        _ if !is_allowed(kind, rules) => 1,
        kind::STRING | kind::LIST | kind::SET | kind::HASH | kind::SORTED | kind::SORTED_TEXT => 0,
        kind::QUICKLIST | kind::QUICKLIST_2 => decoder.number()?,
        // There are two strings per listpack, because each listpack is preceded by the id of its first entry.
        _ if kind::is_stream(kind) => decoder.number()?.checked_mul(2)?,
        kind::EXPIRING_HASH | kind::VALKEY_HASH => 0,
        // Skip the earliest expiry, which precedes the listpack.
        kind::EXPIRING_HASH_LISTPACK => decoder.time().map(|_| 1)?,
        _ => 1,
    };
    for _ in 0..strings {
        if kind == kind::QUICKLIST_2 {
            decoder.number()?;
        }
        let len = match decoder.length()? {
            Length::Plain(len) => len,
            Length::Encoded(3) => {
                let packed = decoder.number()?;
                let len = usize::try_from(decoder.number()?).ok()?;
                decoder.unpacked = decoder.unpacked.saturating_add(len);
                packed
            }
            Length::Encoded(width) => 1 << width,
        };
        decoder.input.skip(usize::try_from(len).ok()?)?;
    }
    Some(())
}

/// A collection that is being built from its parts.
struct Builder<'s> {
    value: Option<Value>,
    kind: u8,
    owner: u64,
    space: &'s Keyspace,
}

impl Builder<'_> {
    fn typed<T: Typed>(&mut self) -> Option<&mut T> {
        T::of_mut(self.value.get_or_insert_with(|| T::fresh(self.owner, self.space.seed())))
    }

    fn add(&mut self, part: Part<'_>) -> Option<()> {
        let space = self.space;
        match part {
            Part::Text(_) => return None,
            Part::Item(item) => self.typed::<List>()?.push(End::Right, item.into()),
            Part::Member(member) => {
                self.typed::<Set>()?.set(member.into(), ());
            }
            Part::Scored(member, score) => {
                self.typed::<Sorted>()?.set(member.into(), score);
            }
            Part::Field(field, value, expiry_ms) => {
                let (hash, field) = (self.typed::<Hash>()?, Data::from(field));
                hash.set(Data::clone(&field), value.into());
                if expiry_ms != 0 {
                    let deadline_ms = space.clock_of(expiry_ms.cast_signed()).max(1);
                    hash.set_deadline(field, deadline_ms.cast_unsigned());
                }
            }
            Part::Entry(id, words) => {
                let stream = self.typed::<Stream>()?;
                let bytes: usize = words.iter().map(|word| word.len()).sum();
                (stream.bytes() + bytes <= STREAM_BYTES_MAX).then_some(())?;
                stream.add(id, words.iter().map(|word| &**word));
            }
            Part::Counters(last, counters) => {
                let stream = self.typed::<Stream>()?;
                stream.last = last;
                if let Some(counters) = counters {
                    (stream.deleted, stream.added) = counters;
                }
            }
            Part::Group(group) => self.add_group(group)?,
        }
        Some(())
    }

    fn add_group(&mut self, decoded: part::Group) -> Option<()> {
        let (space, kind) = (self.space, self.kind);
        let clock = |unix_ms| space.clock_of(unix_ms).max(0).cast_unsigned();
        let stream = self.typed::<Stream>()?;
        let read = if kind == kind::STREAM { stream.number_of(decoded.last) } else { decoded.read };
        let mut group = Group::new(space.seed(), decoded.last, read);
        for part::Consumer { name, seen_ms, active_ms, pending } in decoded.consumers {
            group.touch_consumer(&name, seen_ms.map_or(0, clock));
            if let Some(active_ms) = active_ms {
                group.active(&name, clock(active_ms));
            }
            let consumer = group.number_of(&name);
            for part::Pending { id, delivered_ms, deliveries } in pending {
                group.assign_pending(id, consumer, delivered_ms.map_or(0, clock), deliveries);
            }
        }
        stream.groups.add(&decoded.name, group).then_some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decoding_stops_at_the_bound() {
        let compressed = b"\x00\xc3\x05\x41\x09\x00a\xe0\xff\x00".to_vec();
        let list = [&b"\x01\x3f"[..], &[0; 63]].concat();
        for encoded in [compressed, list] {
            let payload = Payload { value: &encoded, version: 9 };
            let error = |bytes_max| value(payload, 1, &Keyspace::default(), bytes_max).0.err();
            assert_eq!((error(200), error(4000)), (Some(Unreadable::TooLarge), None));
        }
    }
}
