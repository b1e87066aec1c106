//! Lists. They also serve as queues, because elements can be pushed and popped at both ends.
//!
//! A blocking pop is executed here exactly like a non-blocking pop. If a blocking pop finds nothing, the connection
//! retries it once the key has elements.

use bytes::Bytes;

use super::args::is;
use super::strings::span;
use crate::keyspace::events::class;
use crate::keyspace::list::{End, List};
use crate::keyspace::{View, Work};
use crate::meter::{self, Metering as _};
use crate::number::{float, integer};
use crate::reply::{Answer, Data, Error, Reply};
use crate::rules::Rules;
use crate::spec::Run::{Read, Write};
use crate::spec::{Args, Spec, table};

pub(crate) const TABLE: &[Spec] = table! {
    "lpush", -3, Write(lpush), [DENYOOM FAST], (1 1 1), Writes, Arguments, Never, Level1, "Adds elements at the start of a list.";
    "rpush", -3, Write(rpush), [DENYOOM FAST], (1 1 1), Writes, Arguments, Never, Level1, "Adds elements at the end of a list.";
    "lpushx", -3, Write(lpushx), [DENYOOM FAST], (1 1 1), Updates, Arguments, Never, Level1, "Adds elements at the start of a list if it exists.";
    "rpushx", -3, Write(rpushx), [DENYOOM FAST], (1 1 1), Updates, Arguments, Never, Level1, "Adds elements at the end of a list if it exists.";
    "lpop", -2, Write(lpop), [FAST], (1 1 1), Updates, Popped(300), Never, Level1, "Removes and returns the first elements of a list.";
    "rpop", -2, Write(rpop), [FAST], (1 1 1), Updates, Popped(300), Never, Level1, "Removes and returns the last elements of a list.";
    "lmpop", -4, Write(lmpop), [], (0 0 0, Counted(1)), Updates, Popped(300), Never, Level1, "Removes and returns elements of the first list that is not empty.";
    "blmpop", -5, Write(blmpop), [], (0 0 0, Counted(2)), Updates, Popped(300), ForCounted, Level1, "Removes and returns elements of the first list that is not empty, or waits for one.";
    "blpop", -3, Write(blpop), [NOSCRIPT], (1 -2 1), Updates, Arguments, ForAny, Level1, "Removes and returns the first element of a list, or waits for one.";
    "brpop", -3, Write(brpop), [NOSCRIPT], (1 -2 1), Updates, Arguments, ForAny, Level1, "Removes and returns the last element of a list, or waits for one.";
    "lmove", 5, Write(lmove), [DENYOOM], (1 2 1), Updates, Arguments, Never, Level1, "Moves an element from one list to another.";
    "blmove", 6, Write(lmove), [DENYOOM NOSCRIPT], (1 2 1), Updates, Arguments, ForSource, Level1, "Moves an element from one list to another, or waits for one.";
    "rpoplpush", 3, Write(rpoplpush), [DENYOOM], (1 2 1), Updates, Arguments, Never, Level1, "Moves the last element of a list to the start of another.";
    "brpoplpush", 4, Write(rpoplpush), [DENYOOM NOSCRIPT], (1 2 1), Updates, Arguments, ForSource, Level1, "Moves the last element of a list to the start of another, or waits for one.";
    "llen", 2, Read(llen), [FAST], (1 1 1), Reads, Arguments, Never, Level1, "Counts the elements of a list.";
    "lrange", 4, Read(lrange), [], (1 1 1), Reads, Returned(60), Never, Level1, "Returns a part of a list.";
    "lindex", 3, Read(lindex), [], (1 1 1), Reads, Arguments, Never, Level1, "Returns an element of a list.";
    "lpos", -3, Read(lpos), [], (1 1 1), Reads, SomeElements(60), Never, Level1, "Returns the positions of an element in a list.";
    "lset", 4, Write(lset), [DENYOOM], (1 1 1), Updates, Arguments, Never, Level1, "Replaces an element of a list.";
    "linsert", 5, Write(linsert), [DENYOOM], (1 1 1), Updates, SomeElements(60), Never, Level1, "Inserts an element before or after another.";
    "lrem", 4, Write(lrem), [], (1 1 1), Writes, SomeElements(60), Never, Level1, "Removes elements of a list.";
    "ltrim", 4, Write(ltrim), [], (1 1 1), Writes, Removed(300), Never, Level1, "Removes all elements of a list outside of a range.";
};

fn word(end: End) -> &'static str {
    match end {
        End::Left => "l",
        End::Right => "r",
    }
}

fn push(work: &mut Work<'_>, args: Args<'_>, end: End, if_there: bool) -> Answer {
    if if_there && work.view().get::<List>(&args[1])?.is_none() {
        return Ok(Reply::Integer(0));
    }
    let len = work.change(&args[1], |list: &mut List| {
        args[2..].iter().for_each(|element| list.push(end, Data::from(&element[..])));
        (list.len(), true)
    })?;
    work.notify(class::LIST, &format!("{}push", word(end)), &args[1]);
    Ok(Reply::count(len))
}

fn lpush(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    push(work, args, End::Left, false)
}

fn rpush(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    push(work, args, End::Right, false)
}

fn lpushx(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    push(work, args, End::Left, true)
}

fn rpushx(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    push(work, args, End::Right, true)
}

/// Removes up to `count` elements from one end of a list.
fn take(work: &mut Work<'_>, key: &[u8], end: End, count: usize) -> Result<Vec<Data>, Error> {
    let taken: Vec<Data> = work.change(key, |list: &mut List| {
        let taken: Vec<Data> = (0..count).map_while(|_| list.pop(end)).collect();
        let is_changed = !taken.is_empty();
        (taken, is_changed)
    })?;
    if !taken.is_empty() {
        work.notify_removal(class::LIST, &format!("{}pop", word(end)), key);
    }
    Ok(taken)
}

/// Parses the optional number of elements.
pub(super) fn pop_count(text: &[u8]) -> Result<usize, Error> {
    let count = integer(text).ok().and_then(|count| usize::try_from(count).ok());
    count.ok_or(Error::new("ERR value is out of range, must be positive"))
}

fn pop(work: &mut Work<'_>, args: Args<'_>, end: End, command: &str) -> Answer {
    if args.len() > 3 {
        return Err(Error::wrong_number(command));
    }
    let count = args.get(2).map(|count| pop_count(count)).transpose()?;
    let is_there = work.view().get::<List>(&args[1])?.is_some();
    match count {
        None => Ok(Reply::maybe(take(work, &args[1], end, 1)?.first())),
        Some(_) if !is_there => Ok(Reply::NullArray),
        Some(count) => Ok(Reply::bulks(&take(work, &args[1], end, count)?)),
    }
}

fn lpop(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    pop(work, args, End::Left, "lpop")
}

fn rpop(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    pop(work, args, End::Right, "rpop")
}

/// Parses the timeout of a blocking command, in seconds; 0 means no timeout.
///
/// # Errors
/// If the timeout is invalid, with the same text as in Redis.
pub(super) fn timeout_seconds(text: &[u8]) -> Result<f64, Error> {
    const SECONDS_MAX: f64 = (i64::MAX / 1000) as f64;
    let seconds =
        float(text).map_err(|_| Error::new("ERR timeout is not a float or out of range"))?;
    if seconds < 0.0 {
        return Err(Error::new("ERR timeout is negative"));
    }
    if seconds > SECONDS_MAX {
        return Err(Error::new("ERR timeout is out of range"));
    }
    Ok(seconds)
}

fn pop_first(work: &mut Work<'_>, args: Args<'_>, end: End) -> Answer {
    let keys = &args[1..args.len() - 1];
    let timeout = &args[args.len() - 1];
    timeout_seconds(timeout)?;
    for key in keys {
        if let Some(element) = take(work, key, end, 1)?.first() {
            return Ok(Reply::Array(vec![Reply::text(key), Reply::Bulk(Data::clone(element))]));
        }
    }
    Ok(Reply::NullArray)
}

fn blpop(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    pop_first(work, args, End::Left)
}

fn brpop(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    pop_first(work, args, End::Right)
}

fn end_of(text: &[u8]) -> Result<End, Error> {
    if is(text, "LEFT") {
        Ok(End::Left)
    } else if is(text, "RIGHT") {
        Ok(End::Right)
    } else {
        Err(Error::SYNTAX)
    }
}

/// Splits arguments that start with the number of keys into the keys and the rest.
pub(super) fn counted_keys(args: Args<'_>) -> Result<(Args<'_>, Args<'_>), Error> {
    let refusal = Error::new("ERR numkeys should be greater than 0");
    let count = integer(&args[0]).ok().and_then(|count| usize::try_from(count).ok());
    let count = count.filter(|count| *count > 0).ok_or(refusal)?;
    args[1..].split_at_checked(count).ok_or(Error::SYNTAX)
}

/// Parses the COUNT option of commands that pop from one of several keys.
pub(super) fn parse_count_option(args: Args<'_>) -> Result<usize, Error> {
    match args {
        [] => Ok(1),
        [word, count] if is(word, "COUNT") => {
            let count = integer(count).ok().and_then(|count| usize::try_from(count).ok());
            count.filter(|count| *count > 0).ok_or(Error::new("ERR count should be greater than 0"))
        }
        _ => Err(Error::SYNTAX),
    }
}

fn lmpop(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let (keys, rest) = counted_keys(&args[1..])?;
    let (end, rest) = rest.split_first().ok_or(Error::SYNTAX)?;
    let end = end_of(end)?;
    let count = parse_count_option(rest)?;
    for key in keys {
        let taken = take(work, key, end, count)?;
        if !taken.is_empty() {
            return Ok(Reply::Array(vec![Reply::text(key), Reply::bulks(&taken)]));
        }
    }
    Ok(Reply::NullArray)
}

fn blmpop(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    timeout_seconds(&args[1])?;
    lmpop(work, &args[1..])
}

fn lmove(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let from = end_of(&args[3])?;
    let to = end_of(&args[4])?;
    args.get(5).map(|timeout| timeout_seconds(timeout)).transpose()?;
    move_element(work, (&args[1], from), (&args[2], to))
}

fn rpoplpush(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    args.get(3).map(|timeout| timeout_seconds(timeout)).transpose()?;
    move_element(work, (&args[1], End::Right), (&args[2], End::Left))
}

fn move_element(
    work: &mut Work<'_>,
    (from, out): (&[u8], End),
    (to, into): (&[u8], End),
) -> Answer {
    let view = work.view();
    if view.get::<List>(from)?.is_none() {
        return Ok(Reply::Null);
    }
    view.get::<List>(to)?;
    // Rotate a list in a single change. With a separate pop and push, a list with one element would be deleted in
    // between and lose its expiry. At feature level 1, the pop and the push are still separate.
    let is_rotation = from == to && work.space.rules >= Rules::Level2;
    let element = work.change(from, |list: &mut List| {
        let element = list.pop(out);
        if is_rotation && let Some(element) = &element {
            list.push(into, Data::clone(element));
        }
        let is_changed = element.is_some();
        (element, is_changed)
    })?;
    let Some(element) = element else { return Ok(Reply::Null) };
    if !is_rotation {
        work.change(to, |list: &mut List| {
            list.push(into, Data::clone(&element));
            ((), true)
        })?;
    }
    // Publish the events in the same order as Redis.
    work.notify(class::LIST, &format!("{}push", word(into)), to);
    work.notify_removal(class::LIST, &format!("{}pop", word(out)), from);
    Ok(Reply::Bulk(element))
}

fn llen(view: &View<'_>, args: Args<'_>) -> Answer {
    Ok(Reply::count(view.get::<List>(&args[1])?.map_or(0, List::len)))
}

fn lrange(view: &View<'_>, args: Args<'_>) -> Answer {
    let start = integer(&args[2])?;
    let end = integer(&args[3])?;
    let Some(list) = view.get::<List>(&args[1])? else { return Ok(Reply::Array(Vec::new())) };
    let span = span(start, end, list.len());
    view.count_nanos(list.search_nanos(span.start));
    Ok(Reply::bulks(list.range(span.start, span.len())))
}

/// The number of elements that LRANGE returns, or that LTRIM removes.
pub(super) fn affected(view: &View<'_>, args: Args<'_>) -> usize {
    let len = view.get::<List>(&args[1]).ok().flatten().map_or(0, List::len);
    let (Ok(start), Ok(end)) = (integer(&args[2]), integer(&args[3])) else { return 0 };
    let found = span(start, end, len).len();
    if is(&args[0], "LTRIM") { len - found } else { found }
}

/// Splits an LTRIM into several commands, each of which removes up to `count_max` elements at one end of the list.
pub(crate) fn trims(view: &View<'_>, args: Args<'_>, count_max: usize) -> Option<Vec<Vec<Bytes>>> {
    let (mut start, mut end) = (integer(&args[2]).ok()?, integer(&args[3]).ok()?);
    let len = view.get::<List>(&args[1]).ok().flatten()?.len();
    // If the range is empty for every possible length of the list, replace it with the equivalent range 1 to 0. A range
    // such as 20000 to -1 is not replaced: it may be empty now, but it no longer is once other clients have added
    // enough elements.
    if start > end && (start < 0) == (end < 0) {
        (start, end) = (1, 0);
    }
    // Do not split the command if `start` counts from the tail and `end` from the head. The two positions would move
    // relative to each other if other clients changed the list between two of the smaller commands.
    if start < 0 && end >= 0 {
        return None;
    }
    let kept = span(start, end, len);
    let each = count_max as i64;
    let mut left = len as i64;
    let mut parts = Vec::new();
    // Each smaller command counts its indexes from the same end of the list as the original command, because other
    // clients may add or remove elements between these commands.
    for _ in 0..(len - kept.end) / count_max {
        left -= each;
        parts.push([0, if end < 0 { -each - 1 } else { left - 1 }]);
    }
    let behind = len as i64 - left;
    for _ in 0..kept.start / count_max {
        left -= each;
        parts.push([if start < 0 { -left } else { each }, -1]);
    }
    let before = len as i64 - left - behind;
    start += if start < 0 { behind } else { -before };
    end += if end < 0 { behind } else { -before };
    parts.push([start, end]);
    let part = |ends: &[i64; 2]| [&args[..2], &ends.map(|end| end.to_string().into())].concat();
    Some(parts.iter().map(part).collect())
}

/// Converts `index` into an offset; a negative one counts from the end.
fn place(index: i64, len: usize) -> Option<usize> {
    let index = if index < 0 { i64::try_from(len).ok()? + index } else { index };
    usize::try_from(index).ok().filter(|index| *index < len)
}

fn lindex(view: &View<'_>, args: Args<'_>) -> Answer {
    let Some(list) = view.get::<List>(&args[1])? else { return Ok(Reply::Null) };
    let place = place(integer(&args[2])?, list.len());
    view.count_nanos(place.map_or(0, |place| list.search_nanos(place)));
    Ok(Reply::maybe(place.and_then(|place| list.get(place))))
}

/// The options of LPOS.
struct Search {
    rank: i64,
    /// The option COUNT. Without it, only the first position is returned.
    count: Option<usize>,
    looks_max: usize,
}

impl Search {
    fn read(args: Args<'_>) -> Result<Search, Error> {
        let mut search = Search { rank: 1, count: None, looks_max: usize::MAX };
        let (pairs, rest) = args.as_chunks::<2>();
        for [option, value] in pairs {
            let positive = |refusal| {
                let number = integer(value).ok().and_then(|number| usize::try_from(number).ok());
                number.ok_or(Error::new(refusal))
            };
            if is(option, "RANK") {
                let number = integer(value)?;
                if number == 0 {
                    return Err(Error::new(
                        "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to start from the end of the list",
                    ));
                }
                if number == i64::MIN {
                    return Err(Error::new(
                        "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807",
                    ));
                }
                search.rank = number;
            } else if is(option, "COUNT") {
                search.count = Some(positive("ERR COUNT can't be negative")?);
            } else if is(option, "MAXLEN") {
                let looks = positive("ERR MAXLEN can't be negative")?;
                search.looks_max = if looks == 0 { usize::MAX } else { looks };
            } else {
                return Err(Error::SYNTAX);
            }
        }
        if rest.is_empty() { Ok(search) } else { Err(Error::SYNTAX) }
    }
}

fn lpos(view: &View<'_>, args: Args<'_>) -> Answer {
    let search = Search::read(&args[3..])?;
    let list = view.get::<List>(&args[1])?;
    let len = list.map_or(0, List::len);
    let all = list.into_iter().flat_map(List::iter);
    let places: Box<dyn Iterator<Item = (usize, &Data)>> = if search.rank < 0 {
        Box::new((0..len).rev().zip(all.rev()))
    } else {
        Box::new(all.enumerate())
    };
    let skipped = usize::try_from(search.rank.unsigned_abs() - 1).unwrap_or(usize::MAX);
    let wanted = match search.count {
        None => 1,
        Some(0) => usize::MAX,
        Some(count) => count,
    };
    let found = places.take(search.looks_max).filter(|(_, element)| element[..] == args[2][..]);
    let mut found = found.skip(skipped).take(wanted).map(|(place, _)| Reply::count(place));
    Ok(match search.count {
        None => found.next().unwrap_or(Reply::Null),
        Some(_) => Reply::Array(found.metered(0, meter::ELEMENT_BYTES).collect()),
    })
}

fn lset(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let index = integer(&args[2]);
    let view = work.view();
    let len = view.get::<List>(&args[1])?.ok_or(Error::NO_KEY)?.len();
    let place = place(index?, len).ok_or(Error::new("ERR index out of range"))?;
    let rules = work.space.rules;
    let nanos = work.change(&args[1], |list: &mut List| {
        let is_rebuilt = list.replace(place, Data::from(&args[3][..]), rules);
        // Return the estimated time of the change, in nanoseconds. Rebuilding the list takes about a nanosecond per
        // byte of memory.
        (if is_rebuilt { list.bytes() } else { list.search_nanos(place) }, true)
    })?;
    work.space.count_unestimated(nanos);
    work.notify(class::LIST, "lset", &args[1]);
    Ok(Reply::OK)
}

fn linsert(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let behind = match &args[2] {
        word if is(word, "AFTER") => 1,
        word if is(word, "BEFORE") => 0,
        _ => return Err(Error::SYNTAX),
    };
    let view = work.view();
    let Some(list) = view.get::<List>(&args[1])? else { return Ok(Reply::Integer(0)) };
    let pivot = list.iter().position(|element| element[..] == args[3][..]);
    let Some(pivot) = pivot else { return Ok(Reply::Integer(-1)) };
    let rules = work.space.rules;
    let (len, nanos) = work.change(&args[1], |list: &mut List| {
        let is_rebuilt = list.insert(pivot + behind, Data::from(&args[4][..]), rules);
        ((list.len(), if is_rebuilt { list.bytes() } else { 0 }), true)
    })?;
    work.space.count_unestimated(nanos);
    work.notify(class::LIST, "linsert", &args[1]);
    Ok(Reply::count(len))
}

fn lrem(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let count = integer(&args[2])?;
    let wanted = if count == 0 { u64::MAX } else { count.unsigned_abs() };
    let wanted = usize::try_from(wanted).unwrap_or(usize::MAX);
    let end = if count < 0 { End::Right } else { End::Left };
    let gone = work.change(&args[1], |list: &mut List| {
        let gone = list.remove_equal(&args[3], wanted, end);
        (gone, gone > 0)
    })?;
    if gone > 0 {
        work.notify_removal(class::LIST, "lrem", &args[1]);
    }
    Ok(Reply::count(gone))
}

fn ltrim(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let start = integer(&args[2])?;
    let end = integer(&args[3])?;
    if work.view().get::<List>(&args[1])?.is_none() {
        return Ok(Reply::OK);
    }
    work.change(&args[1], |list: &mut List| {
        let kept = span(start, end, list.len());
        list.truncate(kept.end);
        (0..kept.start.min(list.len())).for_each(|_| drop(list.pop(End::Left)));
        ((), true)
    })?;
    work.notify_removal(class::LIST, "ltrim", &args[1]);
    Ok(Reply::OK)
}
