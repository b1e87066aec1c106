//! Encodes values.

use super::packed::Listpack;
use super::{kind, sealed};
use crate::keyspace::entry::Entry;
use crate::keyspace::fields::Fields;
use crate::keyspace::group::Group;
use crate::keyspace::stream::Stream;
use crate::keyspace::stream_id::Id;
use crate::keyspace::value::Value;
use crate::keyspace::{Keyspace, View};

/// The format version of Redis 5, used wherever possible.
const VERSION: u16 = 9;
/// The format version of Redis 7.0, used for streams.
const VERSION_OF_STREAMS: u16 = 10;
/// The format version of Redis 7.4, used for hashes whose fields expire.
const VERSION_OF_FIELD_EXPIRY: u16 = 12;

/// As in Redis, a stream's listpack is full once it reaches this length or number of entries.
const PIECE_BYTES_MAX: usize = 4096;
const PIECE_ENTRIES_MAX: u64 = 100;

/// The reply to DUMP for an entry of `view`.
pub(crate) fn dump<'a>(view: &View<'a>, entry: &'a Entry) -> Vec<u8> {
    let space = view.space;
    let mut out = Vec::new();
    if let Some(text) = entry.text() {
        out.push(kind::STRING);
        put_text(&mut out, &text.bytes());
        return sealed(out, VERSION);
    }
    let mut version = VERSION;
    match entry.value() {
        Some(Value::List(list)) => {
            head(&mut out, kind::LIST, list.it.len());
            list.it.iter().for_each(|element| put_text(&mut out, element));
        }
        Some(Value::Set(set)) => {
            head(&mut out, kind::SET, set.it.len());
            set.it.iter().for_each(|(member, ())| put_text(&mut out, member));
        }
        Some(Value::Hash(hash)) => version = put_hash(&mut out, space, view.fields_of(&hash.it)),
        Some(Value::Sorted(sorted)) => {
            head(&mut out, kind::SORTED, sorted.it.len());
            for (member, score) in sorted.it.scores().iter() {
                put_text(&mut out, member);
                out.extend(score.to_le_bytes());
            }
        }
        Some(Value::Stream(stream)) => {
            out.push(kind::STREAM_2);
            put_stream(&mut out, space, &stream.it);
            version = VERSION_OF_STREAMS;
        }
        Some(Value::String(_) | Value::Chunked(_)) | None => {}
    }
    sealed(out, version)
}

/// Encodes a hash, and returns the format version that it needs.
fn put_hash(out: &mut Vec<u8>, space: &Keyspace, fields: Fields<'_, '_>) -> u16 {
    let earliest_ms = fields.hash().by_deadline().nth(fields.expired_len()).map(|(at_ms, _)| at_ms);
    if let Some(earliest_ms) = earliest_ms {
        out.push(kind::EXPIRING_HASH);
        out.extend(space.day_of(earliest_ms).to_le_bytes());
        put_number(out, fields.len() as u64);
    } else {
        head(out, kind::HASH, fields.len());
    }
    for (field, value) in fields.iter() {
        if let Some(earliest_ms) = earliest_ms {
            // Store `expiry - earliest + 1`. That leaves 0 for a field that does not expire.
            put_number(out, (fields.hash().deadline_ms(field) + 1).saturating_sub(earliest_ms));
        }
        put_text(out, field);
        put_text(out, value);
    }
    if earliest_ms.is_some() { VERSION_OF_FIELD_EXPIRY } else { VERSION }
}

fn head(out: &mut Vec<u8>, kind: u8, count: usize) {
    out.push(kind);
    put_number(out, count as u64);
}

fn put_number(out: &mut Vec<u8>, number: u64) {
    match number {
        0..0x40 => out.push(number as u8),
        0x40..0x4000 => out.extend([0x40 | (number >> 8) as u8, number as u8]),
        _ => {
            out.push(0x81);
            out.extend(number.to_be_bytes());
        }
    }
}

fn put_text(out: &mut Vec<u8>, text: &[u8]) {
    put_number(out, text.len() as u64);
    out.extend_from_slice(text);
}

fn put_id(out: &mut Vec<u8>, id: Id) {
    put_number(out, id.ms);
    put_number(out, id.number);
}

fn put_stream(out: &mut Vec<u8>, space: &Keyspace, stream: &Stream) {
    let pieces = pieces(stream);
    put_number(out, pieces.len() as u64);
    for (first, piece) in pieces {
        put_text(out, &first.bytes());
        put_text(out, &piece);
    }
    put_number(out, stream.count() as u64);
    put_id(out, stream.last);
    put_id(out, stream.first().map_or(Id::default(), |entry| entry.id()));
    put_id(out, stream.deleted);
    put_number(out, stream.added);
    put_number(out, stream.groups.len() as u64);
    for (name, group) in stream.groups.iter() {
        put_text(out, name);
        put_group(out, space, group);
    }
}

/// Encodes the entries of `stream` as listpacks. Returns each listpack with the id of its first entry.
fn pieces(stream: &Stream) -> Vec<(Id, Vec<u8>)> {
    let mut pieces = Vec::new();
    let mut entries = stream.from(Id::default()).peekable();
    while let Some(first) = entries.peek().map(|entry| entry.id()) {
        let mut body = Vec::new();
        let mut count = 0;
        let mut bytes = 0;
        while count < PIECE_ENTRIES_MAX
            && bytes < PIECE_BYTES_MAX
            && let Some(entry) = entries.next()
        {
            bytes += entry.bytes();
            count += 1;
            body.push(entry);
        }
        let mut piece = Listpack::new();
        // Write the listpack's header, which declares no deleted entries and no shared fields.
        [count, 0, 0, 0].into_iter().for_each(|number| piece.number(number));
        for entry in body {
            let id = entry.id();
            let parts = entry.parts().collect::<Vec<_>>();
            let ms = id.ms - first.ms;
            let number = id.number.wrapping_sub(first.number);
            let fields = parts.len() as u64 / 2;
            [0, ms, number, fields].into_iter().for_each(|number| piece.number(number));
            parts.iter().for_each(|part| piece.text(part));
            piece.number(2 * fields + 4);
        }
        pieces.push((first, piece.finish()));
    }
    pieces
}

fn put_group(out: &mut Vec<u8>, space: &Keyspace, group: &Group) {
    put_id(out, group.last);
    put_number(out, group.read.unwrap_or(u64::MAX));
    put_number(out, group.len() as u64);
    for (id, _, pending) in group.pending_from(Id::default(), None) {
        out.extend(id.bytes());
        out.extend(space.day_of(pending.given_ms).to_le_bytes());
        put_number(out, pending.times);
    }
    put_number(out, group.consumers().len() as u64);
    for (name, consumer) in group.consumers() {
        put_text(out, name);
        out.extend(space.day_of(consumer.info.seen_ms).to_le_bytes());
        put_number(out, consumer.pending() as u64);
        for (id, ..) in group.pending_from(Id::default(), Some(consumer)) {
            out.extend(id.bytes());
        }
    }
}
