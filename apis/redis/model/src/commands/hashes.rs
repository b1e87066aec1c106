//! Hashes: keys that hold fields with values.

use super::args::is;
use crate::keyspace::events::class;
use crate::keyspace::fields::Fields;
use crate::keyspace::{View, Work};
use crate::number::{float_by, integer, sum, sum_nanos};
use crate::reply::{Answer, Data, Error, Reply};
use crate::rules::Rules;
use crate::spec::Run::{Read, Write};
use crate::spec::{Args, Spec, table};

pub(crate) const TABLE: &[Spec] = table! {
    "hset", -4, Write(hset), [DENYOOM FAST], (1 1 1), Writes, Arguments, Never, Level1, "Sets fields of a hash, and returns the number of new ones.";
    "hmset", -4, Write(hmset), [DENYOOM FAST], (1 1 1), Writes, Arguments, Never, Level1, "Sets fields of a hash.";
    "hsetnx", 4, Write(hsetnx), [DENYOOM FAST], (1 1 1), Writes, Arguments, Never, Level1, "Sets a field of a hash if it does not exist.";
    "hget", 3, Read(hget), [FAST], (1 1 1), Reads, Arguments, Never, Level1, "Returns a field of a hash.";
    "hmget", -3, Read(hmget), [FAST], (1 1 1), Reads, Arguments, Never, Level1, "Returns several fields of a hash.";
    "hgetall", 2, Read(hgetall), [], (1 1 1), Reads, Element(60), Never, Level1, "Returns all fields of a hash with their values.";
    "hkeys", 2, Read(hkeys), [], (1 1 1), Reads, Element(60), Never, Level1, "Returns the names of all fields of a hash.";
    "hvals", 2, Read(hvals), [], (1 1 1), Reads, Element(60), Never, Level1, "Returns the values of all fields of a hash.";
    "hlen", 2, Read(hlen), [FAST], (1 1 1), Reads, Arguments, Never, Level1, "Counts the fields of a hash.";
    "hexists", 3, Read(hexists), [FAST], (1 1 1), Reads, Arguments, Never, Level1, "Returns whether a field of a hash exists.";
    "hstrlen", 3, Read(hstrlen), [FAST], (1 1 1), Reads, Arguments, Never, Level1, "Returns the length of a field of a hash.";
    "hdel", -3, Write(hdel), [FAST], (1 1 1), Writes, Arguments, Never, Level1, "Deletes fields of a hash.";
    "hincrby", 4, Write(hincrby), [DENYOOM FAST], (1 1 1), Updates, Arguments, Never, Level1, "Increments the integer in a field of a hash.";
    "hincrbyfloat", 4, Write(hincrbyfloat), [DENYOOM FAST], (1 1 1), Updates, Arguments, Never, Level1, "Increments the floating point number in a field of a hash.";
    "hrandfield", -2, Read(hrandfield), [], (1 1 1), Reads, Chosen(60), Never, Level1, "Returns random fields of a hash.";
};

fn set_fields(work: &mut Work<'_>, args: Args<'_>, command: &str) -> Result<usize, Error> {
    let (pairs, rest) = args[2..].as_chunks::<2>();
    if !rest.is_empty() {
        return Err(Error::wrong_number(command));
    }
    let added = work.change_fields(&args[1], pairs.iter().map(|[field, _]| field), |hash| {
        let is_new = |[field, value]: &&[bytes::Bytes; 2]| {
            hash.set(Data::from(&field[..]), Data::from(&value[..]))
        };
        (pairs.iter().filter(is_new).count(), true)
    })?;
    work.notify(class::HASH, "hset", &args[1]);
    Ok(added)
}

fn hset(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    Ok(Reply::count(set_fields(work, args, "hset")?))
}

fn hmset(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    set_fields(work, args, "hmset")?;
    Ok(Reply::OK)
}

fn hsetnx(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    work.space.note_purpose(|purpose| purpose.tests = true);
    let is_new = work.change_fields(&args[1], &args[2..3], |hash| {
        let is_new = hash.stored().get(&args[2]).is_none();
        if is_new {
            hash.set(Data::from(&args[2][..]), Data::from(&args[3][..]));
        }
        (is_new, is_new)
    })?;
    if is_new {
        work.notify(class::HASH, "hset", &args[1]);
    }
    Ok(is_new.into())
}

fn hget(view: &View<'_>, args: Args<'_>) -> Answer {
    Ok(Reply::maybe(view.fields(&args[1])?.and_then(|hash| hash.get(&args[2]))))
}

fn hmget(view: &View<'_>, args: Args<'_>) -> Answer {
    let hash = view.fields(&args[1])?;
    let one = |field: &bytes::Bytes| Reply::maybe(hash.and_then(|hash| hash.get(field)));
    Ok(Reply::Array(args[2..].iter().map(one).collect()))
}

fn hgetall(view: &View<'_>, args: Args<'_>) -> Answer {
    let fields = view.fields(&args[1])?.into_iter().flat_map(Fields::iter);
    let both = fields.flat_map(|(field, value)| [field, value]);
    Ok(Reply::Map(Reply::elements(both.cloned())))
}

fn hkeys(view: &View<'_>, args: Args<'_>) -> Answer {
    let fields = view.fields(&args[1])?.into_iter().flat_map(Fields::iter);
    Ok(Reply::bulks(fields.map(|(field, _)| field)))
}

fn hvals(view: &View<'_>, args: Args<'_>) -> Answer {
    let fields = view.fields(&args[1])?.into_iter().flat_map(Fields::iter);
    Ok(Reply::bulks(fields.map(|(_, value)| value)))
}

fn hlen(view: &View<'_>, args: Args<'_>) -> Answer {
    Ok(Reply::count(view.fields(&args[1])?.map_or(0, Fields::len)))
}

fn hexists(view: &View<'_>, args: Args<'_>) -> Answer {
    let hash = view.fields(&args[1])?;
    Ok(hash.is_some_and(|hash| hash.get(&args[2]).is_some()).into())
}

fn hstrlen(view: &View<'_>, args: Args<'_>) -> Answer {
    let value = view.fields(&args[1])?.and_then(|hash| hash.get(&args[2]));
    Ok(Reply::count(value.map_or(0, |value| value.len())))
}

fn hdel(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let gone = work.change_fields(&args[1], &args[2..], |hash| {
        let gone = args[2..].iter().filter(|field| hash.remove(field).is_some()).count();
        (gone, gone > 0)
    })?;
    if gone > 0 {
        work.notify_removal(class::HASH, "hdel", &args[1]);
    }
    Ok(Reply::count(gone))
}

fn hincrby(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let field = &args[2];
    let amount = integer(&args[3])?;
    let before = work.view().fields(&args[1])?.and_then(|hash| hash.get(field));
    let refusal = |_| Error::new("ERR hash value is not an integer");
    let before = before.map_or(Ok(0), |value| integer(value)).map_err(refusal)?;
    let sum = before.checked_add(amount);
    let sum = sum.ok_or(Error::new("ERR increment or decrement would overflow"))?;
    set_field(work, args, sum.to_string().as_bytes(), "hincrby")?;
    Ok(Reply::Integer(sum))
}

fn hincrbyfloat(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let rules = work.space.rules;
    if !float_by(rules, &args[3])?.is_finite() {
        return Err(Error::new("ERR value is NaN or Infinity"));
    }
    let before = work.view().fields(&args[1])?.and_then(|hash| hash.get(&args[2]));
    let before = before.map_or(Data::from(&b"0"[..]), Data::clone);
    work.space.count_unestimated(sum_nanos(&before));
    let sum =
        sum(rules, &before, &args[3]).map_err(|_| Error::new("ERR hash value is not a float"))?;
    let sum = sum.ok_or(Error::new("ERR increment would produce NaN or Infinity"))?;
    set_field(work, args, sum.as_bytes(), "hincrbyfloat")?;
    Ok(Reply::text(sum))
}

/// Sets the field that `args` names, and keeps its time to live.
fn set_field(work: &mut Work<'_>, args: Args<'_>, value: &[u8], event: &str) -> Result<(), Error> {
    work.change_fields(&args[1], &args[2..3], |hash| {
        hash.update(Data::from(&args[2][..]), Data::from(value));
        ((), true)
    })?;
    work.notify(class::HASH, event, &args[1]);
    Ok(())
}

/// How many random elements a command returns.
#[derive(Debug, Clone, Copy)]
pub(super) struct RandomCount {
    pub(super) count: usize,
    /// Whether an element may be returned several times.
    pub(super) may_repeat: bool,
}

/// The maximum number of random elements to return if an element may be returned several times.
pub(crate) const REPEATING_COUNT_MAX: i64 = 10_000_000;

/// Parses the number of random elements to return. If it is negative, an element may be returned several times.
/// `has_pairs` is set if the command returns two values for each element.
pub(super) fn random_count(
    view: &View<'_>,
    text: &[u8],
    has_pairs: bool,
) -> Result<RandomCount, Error> {
    let count = integer(text)?;
    let is_halved = has_pairs || view.space.rules < Rules::Level2;
    let count_max = if is_halved { i64::MAX / 2 } else { i64::MAX };
    if !(-REPEATING_COUNT_MAX..=count_max).contains(&count) {
        return Err(Error::new("ERR value is out of range"));
    }
    let may_repeat = count < 0;
    let count = usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX);
    Ok(RandomCount { count, may_repeat })
}

/// Up to this many distinct elements are drawn one by one instead of by shuffling the collection.
pub(crate) const DRAWN_MAX: usize = 128;

/// Chooses random elements from a collection of `len` elements. `all` iterates over the collection, and `any` maps a
/// random number to an element.
pub(super) fn chosen<T: Clone + PartialEq>(
    view: &View<'_>,
    wanted: RandomCount,
    len: usize,
    all: impl Iterator<Item = T>,
    any: impl Fn(u64) -> Option<T>,
) -> Vec<T> {
    let RandomCount { count, may_repeat } = wanted;
    if may_repeat {
        return (0..count).map_while(|_| any(view.random())).collect();
    }
    // If only a few elements of a large collection are needed, draw them one by one. Collecting all elements would be
    // slow.
    if view.space.rules >= Rules::Level2 && (1..=DRAWN_MAX).contains(&count) && count < len / 4 {
        let mut drawn = Vec::with_capacity(count);
        for one in (0..count * 8).map_while(|_| any(view.random())) {
            if !drawn.contains(&one) {
                drawn.push(one);
            }
            if drawn.len() == count {
                return drawn;
            }
        }
    }
    let mut left: Vec<T> = all.collect();
    if count >= left.len() {
        return left;
    }
    // A partial Fisher-Yates shuffle.
    for at in 0..count {
        let other = at + (view.random() % (left.len() - at) as u64) as usize;
        left.swap(at, other);
    }
    left.truncate(count);
    left
}

/// Chooses random fields of a hash that still contains expired fields. They are chosen from a sample, because drawing
/// from all fields might hit expired ones arbitrarily often.
fn unexpired<'a>(
    view: &View<'_>,
    fields: Fields<'_, 'a>,
    wanted: RandomCount,
) -> Result<Vec<(&'a Data, &'a Data)>, Error> {
    /// Enough fields to cover a bucket, so that each field can be chosen.
    const SAMPLE_MIN: usize = 32;
    let sample = fields.sample(wanted.count.max(SAMPLE_MIN))?;
    let any = |random: u64| sample.get(random as usize % sample.len().max(1)).copied();
    Ok(chosen(view, wanted, sample.len(), sample.iter().copied(), any))
}

fn hrandfield(view: &View<'_>, args: Args<'_>) -> Answer {
    let with_values = match args.get(3..) {
        None | Some([]) => false,
        Some([word]) if is(word, "WITHVALUES") => true,
        Some(_) => return Err(Error::SYNTAX),
    };
    let wanted = args.get(2).map(|count| random_count(view, count, with_values)).transpose()?;
    let fields = view.fields(&args[1])?;
    let Some(wanted) = wanted else {
        let field = match fields {
            Some(fields) if fields.expired_len() > 0 => {
                unexpired(view, fields, RandomCount { count: 1, may_repeat: true })?.pop()
            }
            _ => fields.and_then(|fields| fields.hash().stored().any(view.random())),
        };
        return Ok(Reply::maybe(field.map(|(field, _)| field)));
    };
    let Some(fields) = fields else { return Ok(Reply::Array(Vec::new())) };
    let all = fields.hash().stored();
    let found = match fields.expired_len() {
        0 => chosen(view, wanted, all.len(), all.iter(), |random| all.any(random)),
        _ => unexpired(view, fields, wanted)?,
    };
    if !with_values {
        return Ok(Reply::bulks(found.into_iter().map(|(field, _)| field)));
    }
    let both = found.into_iter().flat_map(|(field, value)| [field, value]);
    Ok(Reply::Pairs(Reply::elements(both.cloned())))
}
