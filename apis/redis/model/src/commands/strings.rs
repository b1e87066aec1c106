//! Strings: SET, GET, INCR and others.

use std::borrow::Cow;

use super::args::is;
use super::compare::Comparison;
use super::lcs;
use crate::keyspace::chunked::STRING_BYTES_MAX;
use crate::keyspace::entry::Text;
use crate::keyspace::events::class;
use crate::keyspace::{View, Work};
use crate::number::{integer, sum, sum_nanos};
use crate::reply::{Answer, Elements, Error, Reply};
use crate::rules::Rules;
use crate::spec::Run::{Read, Write};
use crate::spec::{Args, Spec, table};

pub(crate) const TABLE: &[Spec] = table! {
    "get", 2, Read(get), [FAST], (1 1 1), Reads, Plain, Never, Level1, "Returns the string at a key.";
    "set", -3, Write(set), [DENYOOM], (1 1 1), Writes, Plain, Never, Level1, "Sets a key to a string, optionally with a time to live.";
    "setnx", 3, Write(setnx), [DENYOOM FAST], (1 1 1), Updates, Plain, Never, Level1, "Sets a key if it does not exist.";
    "setex", 4, Write(setex), [DENYOOM], (1 1 1), Writes, Plain, Never, Level1, "Sets a key with a time to live in seconds.";
    "psetex", 4, Write(psetex), [DENYOOM], (1 1 1), Writes, Plain, Never, Level1, "Sets a key with a time to live in milliseconds.";
    "getset", 3, Write(getset), [DENYOOM FAST], (1 1 1), Updates, Arguments, Never, Level1, "Sets a key and returns its previous value.";
    "getdel", 2, Write(getdel), [FAST], (1 1 1), Updates, Arguments, Never, Level1, "Returns the string at a key and deletes the key.";
    "getex", -2, Write(getex), [FAST], (1 1 1), Updates, Arguments, Never, Level1, "Returns the string at a key and changes its time to live.";
    "mget", -2, Read(mget), [FAST], (1 -1 1), Reads, Arguments, Never, Level1, "Returns the strings at several keys.";
    "mset", -3, Write(mset), [DENYOOM], (1 -1 2), Writes, Arguments, Never, Level1, "Sets several keys.";
    "msetnx", -3, Write(msetnx), [DENYOOM], (1 -1 2), Updates, Arguments, Never, Level1, "Sets several keys if none of them exists.";
    "incr", 2, Write(incr), [DENYOOM FAST], (1 1 1), Updates, Plain, Never, Level1, "Increments the integer at a key by one.";
    "decr", 2, Write(decr), [DENYOOM FAST], (1 1 1), Updates, Plain, Never, Level1, "Decrements the integer at a key by one.";
    "incrby", 3, Write(incrby), [DENYOOM FAST], (1 1 1), Updates, Plain, Never, Level1, "Increments the integer at a key.";
    "decrby", 3, Write(decrby), [DENYOOM FAST], (1 1 1), Updates, Plain, Never, Level1, "Decrements the integer at a key.";
    "incrbyfloat", 3, Write(incrbyfloat), [DENYOOM FAST], (1 1 1), Updates, Arguments, Never, Level1, "Increments the floating point number at a key.";
    "append", 3, Write(append), [DENYOOM FAST], (1 1 1), Writes, CopiedKibiByte(3000), Never, Level1, "Appends to the string at a key.";
    "strlen", 2, Read(strlen), [FAST], (1 1 1), Reads, Arguments, Never, Level1, "Returns the length of the string at a key.";
    "getrange", 4, Read(getrange), [], (1 1 1), Reads, ReturnedKibiByte(500), Never, Level1, "Returns a part of the string at a key.";
    "substr", 4, Read(getrange), [], (1 1 1), Reads, ReturnedKibiByte(500), Never, Level1, "Returns a part of the string at a key. Like GETRANGE.";
    "setrange", 4, Write(setrange), [DENYOOM], (1 1 1), Writes, CopiedKibiByte(3000), Never, Level1, "Overwrites a part of the string at a key.";
    "lcs", -3, Read(lcs::lcs), [], (1 2 1), Reads, Comparison(3), Never, Level1, "Returns the longest common subsequence of two strings.";
};

const TOO_LONG: Error = Error::new("ERR string exceeds maximum allowed size (proto-max-bulk-len)");

/// An unparsed expiry with its unit, such as `EX 10`.
struct Until<'a> {
    unit: &'a [u8],
    amount: &'a [u8],
}

impl Until<'_> {
    /// Converts the expiry to a time of the keys' clock. `command` is named in errors.
    fn deadline_ms(&self, command: &str, work: &Work<'_>) -> Result<u64, Error> {
        let amount = integer(self.amount)?;
        let is_relative = is(self.unit, "EX") || is(self.unit, "PX");
        let factor = if is(self.unit, "EX") || is(self.unit, "EXAT") { 1000 } else { 1 };
        let given = Some(amount).filter(|amount| *amount > 0);
        let given = given.and_then(|amount| amount.checked_mul(factor));
        let at = match is_relative {
            true => given.and_then(|given| given.checked_add(work.now_ms().cast_signed())),
            // Clamp to 1, because 0 would mean no expiry.
            false => given.map(|given| work.space.clock_of(given).max(1)),
        };
        at.map(i64::cast_unsigned).ok_or_else(|| invalid_expire(command))
    }
}

/// The error for an invalid expiry.
pub(super) fn invalid_expire(command: &str) -> Error {
    Error(format!("ERR invalid expire time in '{command}' command").into())
}

fn is_unit(option: &[u8]) -> bool {
    ["EX", "PX", "EXAT", "PXAT"].iter().any(|unit| is(option, unit))
}

fn string_reply(text: Option<Text<'_>>) -> Reply {
    text.map_or(Reply::Null, Text::reply)
}

fn get(view: &View<'_>, args: Args<'_>) -> Answer {
    Ok(string_reply(view.string(&args[1])?))
}

/// Sets `key`. If the expiry has already passed, the key expires immediately.
fn store(work: &mut Work<'_>, key: &[u8], value: &[u8], deadline_ms: Option<u64>) {
    let has_deadline = deadline_ms.is_some_and(|at| at != 0);
    let is_expired = has_deadline && deadline_ms.is_some_and(|at| at < work.now_ms());
    if !is_expired {
        work.put_string(key, value, deadline_ms);
    } else if !work.discard(key) {
        work.notify(class::NEW, "new", key);
    }
    work.notify(class::STRING, "set", key);
    if has_deadline {
        work.notify(class::GENERIC, "expire", key);
    }
    if is_expired {
        work.count_expired(key);
    }
}

/// The options of SET.
#[derive(Default)]
struct SetOptions<'a> {
    if_absent: bool,
    if_present: bool,
    comparison: Option<(Comparison, &'a [u8])>,
    returns: bool,
    keeps_deadline: bool,
    until: Option<Until<'a>>,
}

impl<'a> SetOptions<'a> {
    fn read(args: Args<'a>, rules: Rules) -> Result<Self, Error> {
        let mut options = SetOptions::default();
        let mut args = args.iter();
        // As in Redis, the last value of a repeated option applies.
        let can_repeat = rules >= Rules::Level2;
        while let Some(option) = args.next() {
            let until = options.until.as_ref();
            let is_same = |until: &Until<'_>| can_repeat && until.unit.eq_ignore_ascii_case(option);
            if is(option, "NX") && !options.if_present && options.comparison.is_none() {
                options.if_absent = true;
            } else if is(option, "XX") && !options.if_absent && options.comparison.is_none() {
                options.if_present = true;
            } else if is(option, "GET") {
                options.returns = true;
            } else if is(option, "KEEPTTL")
                && until.is_none()
                && (can_repeat || !options.keeps_deadline)
            {
                options.keeps_deadline = true;
            } else if is_unit(option) && !options.keeps_deadline && until.is_none_or(is_same) {
                let amount = args.next().ok_or(Error::SYNTAX)?;
                options.until = Some(Until { unit: option, amount });
            } else if let Some(comparison) = Comparison::named(option)
                && rules >= Rules::Level4
                && !(options.if_absent || options.if_present)
                && options.comparison.is_none_or(|(earlier, _)| earlier == comparison)
            {
                options.comparison = Some((comparison, args.next().ok_or(Error::SYNTAX)?));
            } else {
                return Err(Error::SYNTAX);
            }
        }
        Ok(options)
    }
}

fn set(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let key = &args[1];
    let options = SetOptions::read(&args[3..], work.space.rules)?;
    let deadline_ms = match &options.until {
        Some(until) => Some(until.deadline_ms("set", work)?),
        None => (!options.keeps_deadline).then_some(0),
    };
    work.space
        .note_purpose(|purpose| purpose.tests |= options.if_absent || options.comparison.is_some());
    let view = work.view();
    let before = if options.returns { Some(string_reply(view.string(key)?)) } else { None };
    let is_wanted = match options.comparison {
        Some((comparison, operand)) => comparison.holds(view.string(key)?, operand)?,
        None if options.if_absent || options.if_present => {
            view.entry(key).is_some() == options.if_present
        }
        None => true,
    };
    if is_wanted {
        store(work, key, &args[2], deadline_ms);
    }
    Ok(before.unwrap_or(if is_wanted { Reply::OK } else { Reply::Null }))
}

fn setnx(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    work.space.note_purpose(|purpose| purpose.tests = true);
    let is_free = work.view().entry(&args[1]).is_none();
    if is_free {
        store(work, &args[1], &args[2], Some(0));
    }
    Ok(is_free.into())
}

fn setex(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    set_until(work, args, "setex", b"EX")
}

fn psetex(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    set_until(work, args, "psetex", b"PX")
}

fn set_until(work: &mut Work<'_>, args: Args<'_>, command: &str, unit: &[u8]) -> Answer {
    let until = Until { unit, amount: &args[2] };
    let deadline_ms = until.deadline_ms(command, work)?;
    store(work, &args[1], &args[3], Some(deadline_ms));
    Ok(Reply::OK)
}

fn getset(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let before = string_reply(work.view().string(&args[1])?);
    store(work, &args[1], &args[2], Some(0));
    Ok(before)
}

fn getdel(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let before = string_reply(work.view().string(&args[1])?);
    work.delete(&args[1]);
    Ok(before)
}

fn getex(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let key = &args[1];
    let now_ms = work.now_ms();
    let options = &args[2..];
    let can_repeat = work.space.rules >= Rules::Level2;
    let (until, lives_on) = match options {
        [] => (None, false),
        options
            if options.iter().all(|option| is(option, "PERSIST"))
                && (options.len() == 1 || can_repeat) =>
        {
            (None, true)
        }
        [.., unit, amount]
            if is_unit(unit)
                && options.chunks(2).all(|pair| pair[0].eq_ignore_ascii_case(unit))
                && (options.len() == 2 || can_repeat) =>
        {
            (Some(Until { unit, amount }), false)
        }
        _ => return Err(Error::SYNTAX),
    };
    let view = work.view();
    let Some(found) = view.string(key)?.map(Text::reply) else { return Ok(Reply::Null) };
    let has_deadline = view.entry(key).is_some_and(|entry| entry.deadline_ms() != 0);
    if let Some(until) = until {
        let deadline_ms = until.deadline_ms("getex", work)?;
        if deadline_ms <= now_ms {
            work.delete(key);
        } else {
            work.set_deadline(key, deadline_ms);
            work.notify(class::GENERIC, "expire", key);
        }
    } else if lives_on && has_deadline {
        work.set_deadline(key, 0);
        work.notify(class::GENERIC, "persist", key);
    }
    Ok(found)
}

fn mget(view: &View<'_>, args: Args<'_>) -> Answer {
    // A key of another type counts as missing.
    let one = |key| string_reply(view.string(key).ok().flatten());
    let mut elements = Elements::default();
    Ok(Reply::Array(args[1..].iter().map(|key| elements.next(|| one(key))).collect()))
}

fn pairs<'a>(command: &str, args: Args<'a>) -> Result<&'a [[bytes::Bytes; 2]], Error> {
    let (pairs, rest) = args[1..].as_chunks::<2>();
    if rest.is_empty() { Ok(pairs) } else { Err(Error::wrong_number(command)) }
}

fn mset(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    for [key, value] in pairs("mset", args)? {
        store(work, key, value, Some(0));
    }
    Ok(Reply::OK)
}

fn msetnx(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let pairs = pairs("msetnx", args)?;
    let view = work.view();
    let are_free = pairs.iter().all(|[key, _]| view.entry(key).is_none());
    if are_free {
        pairs.iter().for_each(|[key, value]| store(work, key, value, Some(0)));
    }
    Ok(are_free.into())
}

fn incr(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    add(work, &args[1], 1)
}

fn decr(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    add(work, &args[1], -1)
}

fn incrby(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    add(work, &args[1], integer(&args[2])?)
}

fn decrby(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let amount = integer(&args[2])?.checked_neg();
    add(work, &args[1], amount.ok_or(Error::new("ERR decrement would overflow"))?)
}

/// Parses a string as an integer. Text longer than `NUMBER_BYTES_MAX` is always refused.
pub(super) fn whole_number(text: Text<'_>) -> Result<i64, Error> {
    const NUMBER_BYTES_MAX: usize = 64;
    integer(&text.part(0..text.len().min(NUMBER_BYTES_MAX)))
}

fn add(work: &mut Work<'_>, key: &[u8], amount: i64) -> Answer {
    let before = work.view().string(key)?.map_or(Ok(0), whole_number)?;
    let sum = before.checked_add(amount);
    let sum = sum.ok_or(Error::new("ERR increment or decrement would overflow"))?;
    work.put_string(key, sum.to_string().as_bytes(), None);
    work.notify(class::STRING, "incrby", key);
    Ok(Reply::Integer(sum))
}

fn incrbyfloat(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let key = &args[1];
    let view = work.view();
    let before = match view.string(key)? {
        None => Cow::from(&b"0"[..]),
        // A chunked string is too long for a number.
        Some(Text::Chunked(_)) => return Err(Error::NOT_A_FLOAT),
        Some(text) => text.bytes(),
    };
    let sum = sum(work.space.rules, &before, &args[2]);
    work.space.count_unestimated(sum_nanos(&before));
    let sum = sum?.ok_or(Error::new("ERR increment would produce NaN or Infinity"))?;
    work.put_string(key, sum.as_bytes(), None);
    work.notify(class::STRING, "incrbyfloat", key);
    Ok(Reply::text(sum))
}

fn append(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let key = &args[1];
    let more = &args[2];
    let before = work.view().string(key)?.map_or(0, Text::len);
    let len = before + more.len();
    if len > STRING_BYTES_MAX {
        return Err(TOO_LONG);
    }
    work.write_into(key, len, &[(before, more)])?;
    work.notify(class::STRING, "append", key);
    Ok(Reply::count(len))
}

fn strlen(view: &View<'_>, args: Args<'_>) -> Answer {
    Ok(Reply::count(view.string(&args[1])?.map_or(0, Text::len)))
}

/// Converts `start` and the inclusive `end` into a range within `len` elements. Negative values count from the end.
pub(super) fn span(start: i64, end: i64, len: usize) -> std::ops::Range<usize> {
    let len = i64::try_from(len).unwrap_or(i64::MAX);
    let from_start = |at: i64| if at < 0 { (len + at).max(0) } else { at };
    let start = from_start(start).min(len);
    let end = if end < 0 { len + end } else { end.min(len - 1) };
    let end = (end + 1).max(start);
    start as usize..end as usize
}

/// Like [`span`], but for the bytes or bits of a string. An `end` that lies before the first element is clamped to the
/// first element.
pub(super) fn byte_span(start: i64, end: i64, len: usize) -> std::ops::Range<usize> {
    let first = i64::try_from(len).map_or(i64::MIN, |len| -len);
    span(start, if end < 0 { end.max(first) } else { end }, len)
}

/// As [`byte_span`], but empty if both values are negative and the end precedes the start.
pub(super) fn part_span(start: i64, end: i64, len: usize) -> std::ops::Range<usize> {
    if start < 0 && end < 0 && start > end { 0..0 } else { byte_span(start, end, len) }
}

/// The number of bytes that GETRANGE returns.
pub(crate) fn returned_bytes(view: &View<'_>, args: Args<'_>) -> usize {
    let ends = integer(&args[2]).ok().zip(integer(&args[3]).ok());
    let text = view.string(&args[1]).ok().flatten();
    ends.zip(text).map_or(0, |((start, end), text)| part_span(start, end, text.len()).len())
}

fn getrange(view: &View<'_>, args: Args<'_>) -> Answer {
    let start = integer(&args[2])?;
    let end = integer(&args[3])?;
    let Some(text) = view.string(&args[1])? else { return Ok(Reply::text("")) };
    Ok(Reply::text(text.part(part_span(start, end, text.len()))))
}

fn setrange(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let key = &args[1];
    let offset = integer(&args[2])?;
    let part = &args[3];
    let offset = usize::try_from(offset).map_err(|_| Error::new("ERR offset is out of range"))?;
    let before = work.view().string(key)?.map_or(0, Text::len);
    if part.is_empty() {
        return Ok(Reply::count(before));
    }
    let end = offset.saturating_add(part.len());
    if end > STRING_BYTES_MAX {
        return Err(TOO_LONG);
    }
    let len = work.write_into(key, end, &[(offset, part)])?;
    work.notify(class::STRING, "setrange", key);
    Ok(Reply::count(len))
}
