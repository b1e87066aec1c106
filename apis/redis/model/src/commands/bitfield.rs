//! BITFIELD: integers of any width within a string.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::args::is;
use super::bits::bit_offset;
use crate::keyspace::chunked::STRING_BYTES_MAX;
use crate::keyspace::entry::Text;
use crate::keyspace::events::class;
use crate::keyspace::{View, Work};
use crate::number::integer;
use crate::reply::{Answer, Error, Reply};
use crate::rules::Rules;
use crate::spec::Run::{Read, Write};
use crate::spec::{Args, Spec, table};

pub(crate) const TABLE: &[Spec] = table! {
    "bitfield", -2, Write(bitfield), [DENYOOM], (1 1 1), Updates, CopiedKibiByte(3000), Never, Level1, "Reads, sets and increments integers of any width in a string.";
    "bitfield_ro", -2, Read(bitfield_ro), [FAST], (1 1 1), Reads, Arguments, Never, Level1, "Reads integers of any width in a string.";
};

/// An integer in a string.
#[derive(Clone, Copy)]
struct Field {
    is_signed: bool,
    bits: u32,
    offset: usize,
}

impl Field {
    fn read(kind: &[u8], offset: &[u8]) -> Result<Field, Error> {
        let refusal = Error::new(
            "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.",
        );
        let (is_signed, bits) = match kind.split_first() {
            Some((b'i', bits)) => (true, bits),
            Some((b'u', bits)) => (false, bits),
            _ => return Err(refusal),
        };
        let widest = if is_signed { 64 } else { 63 };
        let bits =
            integer(bits).ok().filter(|bits| (1..=widest).contains(bits)).ok_or(refusal)? as u32;
        let offset = match offset.strip_prefix(b"#") {
            None => bit_offset(offset)?,
            Some(number) => {
                let offset = bit_offset(number)?.saturating_mul(bits as usize);
                bit_offset(offset.to_string().as_bytes())?
            }
        };
        if offset + bits as usize > STRING_BYTES_MAX * 8 {
            return Err(Error::new("ERR bit offset is not an integer or out of range"));
        }
        Ok(Field { is_signed, bits, offset })
    }

    /// The range of bytes that contain the integer, and the number of bits that follow the integer in the last byte.
    fn place(self) -> (RangeInclusive<usize>, usize) {
        let last = self.offset + self.bits as usize - 1;
        (self.offset / 8..=last / 8, 7 - last % 8)
    }

    fn get(self, edit: &Edit<'_>) -> i128 {
        let (bytes, behind) = self.place();
        let all = bytes.fold(0, |all, at| all << 8 | u128::from(edit.byte(at)));
        let number = (all >> behind & self.mask()).cast_signed();
        let is_negative = self.is_signed && number >> (self.bits - 1) & 1 == 1;
        number - if is_negative { 1 << self.bits } else { 0 }
    }

    fn set(self, edit: &mut Edit<'_>, number: i128) {
        let (bytes, behind) = self.place();
        let mut number = (number.cast_unsigned() & self.mask()) << behind;
        let mut mask = self.mask() << behind;
        for at in bytes.rev() {
            let byte = edit.byte(at) & !(mask as u8) | number as u8;
            edit.changed.insert(at, byte);
            number >>= 8;
            mask >>= 8;
        }
    }

    fn mask(self) -> u128 {
        (1 << self.bits) - 1
    }

    fn bounds(self) -> (i128, i128) {
        if self.is_signed {
            (-(1 << (self.bits - 1)), (1 << (self.bits - 1)) - 1)
        } else {
            (0, (1 << self.bits) - 1)
        }
    }
}

/// A stored string, with an overlay of the bytes that the current command has changed.
struct Edit<'a> {
    text: Option<Text<'a>>,
    changed: BTreeMap<usize, u8>,
}

impl Edit<'_> {
    fn stored(&self, at: usize) -> u8 {
        self.text.and_then(|text| text.piece(at).first().copied()).unwrap_or(0)
    }

    fn byte(&self, at: usize) -> u8 {
        self.changed.get(&at).copied().unwrap_or_else(|| self.stored(at))
    }
}

/// What to do with a value that does not fit into its field.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

impl Overflow {
    fn fit(self, field: Field, number: i128) -> Option<i128> {
        let (least, most) = field.bounds();
        if (least..=most).contains(&number) {
            return Some(number);
        }
        match self {
            Overflow::Wrap => Some((number - least).rem_euclid(1 << field.bits) + least),
            Overflow::Saturate => Some(number.clamp(least, most)),
            Overflow::Fail => None,
        }
    }
}

enum Operation {
    Get(Field),
    Set(Field, i64, Overflow),
    Add(Field, i64, Overflow),
}

fn operations(args: Args<'_>) -> Result<Vec<Operation>, Error> {
    let mut rest = args;
    let mut overflow = Overflow::Wrap;
    let mut all = Vec::new();
    while let Some((word, behind)) = rest.split_first() {
        match behind {
            [kind, offset, behind @ ..] if is(word, "GET") => {
                all.push(Operation::Get(Field::read(kind, offset)?));
                rest = behind;
            }
            [kind, offset, number, behind @ ..] if is(word, "SET") || is(word, "INCRBY") => {
                let field = Field::read(kind, offset)?;
                let number = integer(number)?;
                all.push(if is(word, "SET") {
                    Operation::Set(field, number, overflow)
                } else {
                    Operation::Add(field, number, overflow)
                });
                rest = behind;
            }
            [how, behind @ ..] if is(word, "OVERFLOW") => {
                overflow = match how {
                    how if is(how, "WRAP") => Overflow::Wrap,
                    how if is(how, "SAT") => Overflow::Saturate,
                    how if is(how, "FAIL") => Overflow::Fail,
                    _ => return Err(Error::new("ERR Invalid OVERFLOW type specified")),
                };
                rest = behind;
            }
            _ => return Err(Error::SYNTAX),
        }
    }
    Ok(all)
}

fn integer_reply(number: i128) -> Reply {
    Reply::Integer(i64::try_from(number).expect("fields have at most 64 bits"))
}

fn bitfield(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let operations = operations(&args[2..])?;
    let text = work.view().string(&args[1])?;
    // As in Redis, the string is extended to cover every integer that the command sets or increments, even if an
    // overflow then prevents the write.
    let end = |operation: &Operation| match operation {
        Operation::Get(_) => 0,
        Operation::Set(field, ..) | Operation::Add(field, ..) => field.offset + field.bits as usize,
    };
    let len = operations.iter().map(end).max().unwrap_or(0).div_ceil(8);
    let grows = len > text.map_or(0, Text::len);
    let mut edit = Edit { text, changed: BTreeMap::new() };
    let mut replies = Vec::new();
    for operation in operations {
        replies.push(match operation {
            Operation::Get(field) => integer_reply(field.get(&edit)),
            Operation::Set(field, number, overflow) => {
                let before = field.get(&edit);
                // As in Redis, a negative number for an unsigned field is read as an unsigned 64-bit integer, which
                // always overflows.
                let is_unsigned = !field.is_signed && work.space.rules >= Rules::Level2;
                let number =
                    if is_unsigned { number.cast_unsigned().into() } else { i128::from(number) };
                match overflow.fit(field, number) {
                    None => Reply::Null,
                    Some(number) => {
                        field.set(&mut edit, number);
                        integer_reply(before)
                    }
                }
            }
            Operation::Add(field, number, overflow) => {
                let sum = field.get(&edit) + i128::from(number);
                match overflow.fit(field, sum) {
                    None => Reply::Null,
                    Some(sum) => {
                        field.set(&mut edit, sum);
                        integer_reply(sum)
                    }
                }
            }
        });
    }
    let is_changed = if work.space.rules >= Rules::Level2 {
        edit.changed.iter().any(|(at, byte)| edit.stored(*at) != *byte)
    } else {
        !edit.changed.is_empty()
    };
    if grows || is_changed {
        let changed = edit.changed;
        let pieces: Vec<(usize, &[u8])> =
            changed.iter().map(|(at, byte)| (*at, std::slice::from_ref(byte))).collect();
        work.write_into(&args[1], len, &pieces)?;
        work.notify(class::STRING, "setbit", &args[1]);
    }
    Ok(Reply::Array(replies))
}

fn bitfield_ro(view: &View<'_>, args: Args<'_>) -> Answer {
    let operations = operations(&args[2..])?;
    let edit = Edit { text: view.string(&args[1])?, changed: BTreeMap::new() };
    let get = |operation| match operation {
        Operation::Get(field) => Ok(integer_reply(field.get(&edit))),
        _ => Err(Error::new("ERR BITFIELD_RO only supports the GET subcommand")),
    };
    let replies: Result<Vec<Reply>, Error> = operations.into_iter().map(get).collect();
    Ok(Reply::Array(replies?))
}
