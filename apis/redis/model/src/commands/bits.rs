//! Strings as bit arrays. Bit 0 is the most significant bit of the first byte.

use super::args::is;
use super::strings::{byte_span, part_span};
use crate::keyspace::chunked::STRING_BYTES_MAX;
use crate::keyspace::entry::Text;
use crate::keyspace::events::class;
use crate::keyspace::{View, Work};
use crate::meter;
use crate::number::integer;
use crate::reply::{Answer, Error, Reply};
use crate::rules::Rules;
use crate::spec::Run::{Read, Write};
use crate::spec::{Args, Spec, table};

pub(crate) const TABLE: &[Spec] = table! {
    "setbit", 4, Write(setbit), [DENYOOM], (1 1 1), Updates, CopiedKibiByte(3000), Never, Level1, "Sets a bit of a string.";
    "getbit", 3, Read(getbit), [FAST], (1 1 1), Reads, Arguments, Never, Level1, "Returns a bit of a string.";
    "bitcount", -2, Read(bitcount), [], (1 1 1), Reads, KibiByte(500), Never, Level1, "Counts the set bits in a string.";
    "bitpos", -3, Read(bitpos), [], (1 1 1), Reads, KibiByte(500), Never, Level1, "Finds the first set or clear bit in a string.";
    "bitop", -4, Write(bitop), [DENYOOM], (2 -1 1), StoresInFirst, StoredKibiByte { read: 500, stored: 4000 }, Never, Level1, "Performs bitwise operations on several strings.";
};

/// Parses the offset of a bit.
pub(super) fn bit_offset(text: &[u8]) -> Result<usize, Error> {
    let offset = integer(text).ok().and_then(|offset| usize::try_from(offset).ok());
    let offset = offset.filter(|offset| offset / 8 < STRING_BYTES_MAX);
    offset.ok_or(Error::new("ERR bit offset is not an integer or out of range"))
}

fn bit_at(text: Text<'_>, offset: usize) -> bool {
    text.piece(offset / 8).first().is_some_and(|byte| byte & (0x80 >> (offset % 8)) != 0)
}

fn setbit(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let offset = bit_offset(&args[2])?;
    let is_set = match &args[3][..] {
        b"0" => false,
        b"1" => true,
        _ => return Err(Error::new("ERR bit is not an integer or out of range")),
    };
    let at = offset / 8;
    let mask = 0x80 >> (offset % 8);
    let text = work.view().string(&args[1])?;
    let before = text.and_then(|text| text.piece(at).first().copied()).unwrap_or(0);
    let byte = if is_set { before | mask } else { before & !mask };
    let grows = text.is_none_or(|text| text.len() <= at);
    if grows || byte != before || work.space.rules < Rules::Level2 {
        work.write_into(&args[1], at + 1, &[(at, &[byte])])?;
        work.notify(class::STRING, "setbit", &args[1]);
    }
    Ok((before & mask != 0).into())
}

fn getbit(view: &View<'_>, args: Args<'_>) -> Answer {
    let offset = bit_offset(&args[2])?;
    Ok(view.string(&args[1])?.is_some_and(|text| bit_at(text, offset)).into())
}

/// Whether a range is given in bits.
fn counts_bits(unit: Option<&bytes::Bytes>) -> Result<bool, Error> {
    match unit {
        None => Ok(false),
        Some(unit) if is(unit, "BYTE") => Ok(false),
        Some(unit) if is(unit, "BIT") => Ok(true),
        Some(_) => Err(Error::SYNTAX),
    }
}

fn bitcount(view: &View<'_>, args: Args<'_>) -> Answer {
    if args.len() > 5 {
        return Err(Error::SYNTAX);
    }
    let start = args.get(2).map_or(Ok(0), |start| integer(start))?;
    let in_bits = counts_bits(args.get(4))?;
    let end = args.get(3).map_or(Ok(-1), |end| integer(end))?;
    let Some(text) = view.string(&args[1])? else { return Ok(Reply::Integer(0)) };
    let count = |bytes| {
        // Count piece by piece, so that the compiler can vectorize the loop.
        let ones =
            |piece: &[u8]| piece.iter().map(|byte| i64::from(byte.count_ones())).sum::<i64>();
        text.pieces(bytes).inspect(|piece| meter::charge_extra(piece.len())).map(ones).sum::<i64>()
    };
    if !in_bits {
        return Ok(Reply::Integer(count(part_span(start, end, text.len()))));
    }
    let bits = part_span(start, end, text.len() * 8);
    let whole = bits.start.div_ceil(8)..bits.end / 8;
    if whole.start >= whole.end {
        return Ok(Reply::count(bits.filter(|at| bit_at(text, *at)).count()));
    }
    let edges = (bits.start..whole.start * 8).chain(whole.end * 8..bits.end);
    let edges = edges.filter(|at| bit_at(text, *at)).count() as i64;
    Ok(Reply::Integer(edges + count(whole)))
}

fn bitpos(view: &View<'_>, args: Args<'_>) -> Answer {
    let wanted = match &args[2][..] {
        b"0" => false,
        b"1" => true,
        other => {
            integer(other)?;
            return Err(Error::new("ERR The bit argument must be 1 or 0."));
        }
    };
    if args.len() > 6 {
        return Err(Error::SYNTAX);
    }
    let start = args.get(3).map_or(Ok(0), |start| integer(start))?;
    let end = args.get(4).map(|end| integer(end)).transpose()?;
    let in_bits = counts_bits(args.get(5))?;
    let Some(text) = view.string(&args[1])? else {
        return Ok(Reply::Integer(if wanted { -1 } else { 0 }));
    };
    let unit = if in_bits { 1 } else { 8 };
    let found = byte_span(start, end.unwrap_or(-1), text.len() * 8 / unit);
    let bits = found.start * unit..found.end * unit;
    // Skip whole bytes that do not contain the wanted bit.
    let empty = if wanted { 0 } else { u8::MAX };
    let mut at = bits.start;
    while at < bits.end && !meter::is_spent() {
        let mut bytes = text.pieces(at / 8..bits.end.div_ceil(8));
        let passed = |piece: &[u8]| piece.iter().take_while(|byte| **byte == empty).count();
        let passed = if at % 8 == 0 { bytes.next().map_or(0, passed) } else { 0 };
        if passed > 0 {
            at += passed * 8;
        } else if bit_at(text, at) == wanted {
            return Ok(Reply::count(at));
        } else {
            at += 1;
        }
    }
    // As in Redis, if the range has no end, the string is treated as padded with zeros.
    let goes_on = !wanted && end.is_none() && !found.is_empty();
    Ok(Reply::Integer(if goes_on { text.len() as i64 * 8 } else { -1 }))
}

fn bitop(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let operation = &args[1];
    let to = &args[2];
    let keys = &args[3..];
    if !["AND", "OR", "XOR", "NOT"].iter().any(|word| is(operation, word)) {
        return Err(Error::SYNTAX);
    }
    if is(operation, "NOT") && keys.len() != 1 {
        return Err(Error::new("ERR BITOP NOT must be called with a single source key."));
    }
    let view = work.view();
    let sources: Result<Vec<Option<Text<'_>>>, Error> =
        keys.iter().map(|key| view.string(key)).collect();
    let sources = sources?;
    let lens = sources.iter().map(|source| source.map_or(0, Text::len));
    let len = lens.clone().max().unwrap_or(0);
    // AND yields zeros past the end of the shortest string.
    let shortest = if is(operation, "AND") { lens.min().unwrap_or(0) } else { len };
    if len == 0 {
        work.delete(to);
        return Ok(Reply::Integer(0));
    }
    meter::require(len / 4, len)?;
    let mut all = vec![0; len];
    for (number, source) in sources.into_iter().enumerate() {
        let mut rest = &mut all[..];
        let pieces = source.into_iter().flat_map(|text| text.pieces(0..text.len().min(shortest)));
        for piece in pieces {
            let (part, behind) = rest.split_at_mut(piece.len());
            combine(part, piece, if number == 0 { b"OR" } else { operation });
            rest = behind;
        }
    }
    if is(operation, "NOT") {
        all.iter_mut().for_each(|byte| *byte = !*byte);
    }
    work.put_string(to, &all, Some(0));
    work.notify(class::STRING, "set", to);
    Ok(Reply::count(len))
}

/// Combines each byte of `part` with the byte of `other` at the same offset. Each operation has its own loop, so that
/// the compiler can vectorize it.
fn combine(part: &mut [u8], other: &[u8], operation: &[u8]) {
    let pairs = part.iter_mut().zip(other);
    if is(operation, "AND") {
        pairs.for_each(|(byte, other)| *byte &= other);
    } else if is(operation, "XOR") {
        pairs.for_each(|(byte, other)| *byte ^= other);
    } else {
        pairs.for_each(|(byte, other)| *byte |= other);
    }
}
