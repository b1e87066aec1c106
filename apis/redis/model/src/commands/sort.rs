//! SORT: sorts the elements of a list, set or sorted set, and can look up values for them in other keys.

use bytes::Bytes;

use super::args::is;
use super::strings::span;
use crate::keyspace::entry::Text;
use crate::keyspace::events::class;
use crate::keyspace::list::{End, List};
use crate::keyspace::value::{Typed, Value};
use crate::keyspace::{View, Work};
use crate::meter::{self, Metering as _};
use crate::number::{float_by, integer};
use crate::reply::{Answer, Data, Error, Reply};
use crate::rules::Rules;
use crate::spec::Run::{Read, Write};
use crate::spec::{Args, Spec, table};

pub(crate) const TABLE: &[Spec] = table! {
    "sort", -2, Write(sort), [DENYOOM], (1 1 1, Parsed(keys_of)), StoresInLast, Sorted(600), Never, Level1, "Sorts the elements of a key, and can store them.";
    "sort_ro", -2, Read(sort_ro), [], (1 1 1), Reads, Sorted(600), Never, Level1, "Sorts the elements of a key.";
};

/// The parsed arguments.
#[derive(Default)]
struct SortArgs<'a> {
    downwards: bool,
    as_text: bool,
    limit: Option<(i64, i64)>,
    by: Option<&'a [u8]>,
    gets: Vec<&'a [u8]>,
    store: Option<&'a Bytes>,
}

impl<'a> SortArgs<'a> {
    fn read(args: Args<'a>, can_store: bool) -> Result<SortArgs<'a>, Error> {
        let mut options = SortArgs::default();
        let mut rest = args;
        while let Some((option, behind)) = rest.split_first() {
            rest = match behind {
                behind if is(option, "ASC") || is(option, "DESC") => {
                    options.downwards = is(option, "DESC");
                    behind
                }
                behind if is(option, "ALPHA") => {
                    options.as_text = true;
                    behind
                }
                [offset, count, behind @ ..] if is(option, "LIMIT") => {
                    options.limit = Some((integer(offset)?, integer(count)?));
                    behind
                }
                [pattern, behind @ ..] if is(option, "BY") => {
                    options.by = Some(pattern);
                    behind
                }
                [pattern, behind @ ..] if is(option, "GET") => {
                    options.gets.push(pattern);
                    behind
                }
                [key, behind @ ..] if is(option, "STORE") && can_store => {
                    options.store = Some(key);
                    behind
                }
                _ => return Err(Error::SYNTAX),
            };
        }
        Ok(options)
    }
}

/// The source key, and the target of STORE.
fn keys_of(_rules: Rules, args: Args<'_>) -> Vec<&Bytes> {
    let options = SortArgs::read(args.get(2..).unwrap_or_default(), true).ok();
    args.get(1).into_iter().chain(options.and_then(|options| options.store)).collect()
}

/// Looks up the value for `element` at the key that `pattern` describes. The value is a string, or a hash field if the
/// pattern contains `->`. The bytes of the pattern and of the value are charged to `View::meter`, because both may be
/// long and this function runs for every element.
fn look_up(view: &View<'_>, pattern: &[u8], element: &Data) -> Result<Option<Data>, Error> {
    meter::charge_accesses(2);
    meter::require(50, 24)?;
    if pattern == b"#" {
        return Ok(Some(Data::clone(element)));
    }
    // Charge for four passes over the pattern: it is searched twice, copied once and hashed once.
    view.count_bytes(4 * pattern.len())?;
    let value = value_at(view, pattern, element);
    view.count_bytes(value.as_ref().map_or(0, |value| value.len()))?;
    Ok(value)
}

fn value_at(view: &View<'_>, pattern: &[u8], element: &Data) -> Option<Data> {
    let star = pattern.iter().position(|byte| *byte == b'*')?;
    let before = &pattern[..star];
    let behind = &pattern[star + 1..];
    let arrow = behind.windows(2).position(|pair| pair == b"->").filter(|at| at + 2 < behind.len());
    let (behind, field) =
        arrow.map_or((behind, None), |at| (&behind[..at], Some(&behind[at + 2..])));
    let key = [before, element, behind].concat();
    match field {
        None => view.string(&key).ok()?.map(Text::shared),
        Some(field) => view.fields(&key).ok()??.get(field).map(Data::clone),
    }
}

fn elements(view: &View<'_>, key: &[u8]) -> Result<Vec<Data>, Error> {
    Ok(match view.collection(key)? {
        None => Vec::new(),
        Some(Value::List(list)) => list.it.iter().metered(0, 24).map(Data::clone).collect(),
        Some(Value::Set(set)) => set.it.iter().map(|(member, ())| Data::clone(member)).collect(),
        Some(Value::Sorted(sorted)) => {
            sorted.it.ranks().from(0).map(|(_, member)| Data::clone(member)).collect()
        }
        Some(_) => return Err(Error::WRONG_TYPE),
    })
}

fn sorted(view: &View<'_>, key: &[u8], options: &SortArgs<'_>) -> Result<Vec<Data>, Error> {
    let all = elements(view, key)?;
    meter::require(0, all.len() * meter::ELEMENT_BYTES)?;
    // As in Redis, a pattern without a star keeps the existing order.
    let is_left = options.by.is_some_and(|pattern| !pattern.contains(&b'*'));
    if is_left {
        let source = view.collection(key)?;
        let mut all = all;
        let is_in_script = view.space.is_in_script && view.space.rules >= Rules::Level3;
        if matches!(source, Some(Value::Set(_))) && (options.store.is_some() || is_in_script) {
            // As in Redis, the members of a set are sorted if the result is stored or goes to a script.
            meter::require_sort(&all, |element| element.len())?;
            all.sort_unstable();
        }
        // At feature level 1, DESC is ignored except for sorted sets.
        let can_turn =
            view.space.rules >= Rules::Level2 || matches!(source, Some(Value::Sorted(_)));
        if options.downwards && can_turn {
            all.reverse();
        }
        return Ok(all);
    }
    let weight = |element: &Data| match options.by {
        Some(pattern) => look_up(view, pattern, element),
        None => Ok(Some(Data::clone(element))),
    };
    if options.as_text {
        let weighed = all.into_iter().map(|element| Ok((weight(&element)?, element)));
        let mut weighed: Vec<(Option<Data>, Data)> = weighed.collect::<Result<_, Error>>()?;
        meter::require_sort(&weighed, |(weight, _)| weight.as_ref().map_or(0, |it| it.len()))?;
        weighed.sort_by(|one, other| {
            let order = one.0.cmp(&other.0);
            if options.downwards { order.reverse() } else { order }
        });
        return Ok(weighed.into_iter().map(|(_, element)| element).collect());
    }
    let refusal = |_| Error::new("ERR One or more scores can't be converted into double");
    let rules = view.space.rules;
    let is_blank = |byte: &u8| matches!(byte, b' ' | b'\t'..=b'\r');
    let weigh = |element: Data| {
        let weight = weight(&element)?.unwrap_or_default();
        meter::require(50 + 2 * weight.len(), 0)?;
        // As in Redis, a zero byte terminates the number, and an empty string counts as 0.
        let weight = weight.split(|byte| *byte == 0).next().unwrap_or_default();
        if weight.is_empty() {
            return Ok((0.0, element));
        }
        // At feature level 1, leading blanks are refused.
        let blanks = weight.iter().take_while(|byte| rules >= Rules::Level2 && is_blank(byte));
        let score = float_by(rules, &weight[blanks.count()..]).map_err(refusal)?;
        Ok((score, element))
    };
    let weighed: Result<Vec<(f64, Data)>, Error> = all.into_iter().map(weigh).collect();
    let mut weighed = weighed?;
    meter::require_sort(&weighed, |(_, element)| element.len())?;
    weighed.sort_by(|one, other| {
        let order = one.0.partial_cmp(&other.0).expect("no number that is read is NaN");
        let order = order.then_with(|| one.1.cmp(&other.1));
        if options.downwards { order.reverse() } else { order }
    });
    Ok(weighed.into_iter().map(|(_, element)| element).collect())
}

/// The resulting elements, or the values that the GET patterns find for them.
fn found(view: &View<'_>, key: &[u8], options: &SortArgs<'_>) -> Result<Vec<Option<Data>>, Error> {
    let all = sorted(view, key, options)?;
    let part = match options.limit {
        None => &all[..],
        Some((offset, count)) => {
            let offset = offset.max(0);
            let end = if count < 0 { -1 } else { offset.saturating_add(count) - 1 };
            let is_none =
                count == 0 || usize::try_from(offset).is_ok_and(|offset| offset >= all.len());
            if is_none { &[] } else { &all[span(offset, end, all.len())] }
        }
    };
    if options.gets.is_empty() {
        return Ok(part.iter().map(|element| Some(Data::clone(element))).collect());
    }
    let look = |element| options.gets.iter().map(move |pattern| look_up(view, pattern, element));
    part.iter().flat_map(look).collect()
}

fn replies(found: Vec<Option<Data>>) -> Reply {
    Reply::Array(
        found
            .iter()
            .metered(20, meter::ELEMENT_BYTES)
            .map(|data| Reply::maybe(data.as_ref()))
            .collect(),
    )
}

fn sort_ro(view: &View<'_>, args: Args<'_>) -> Answer {
    Ok(replies(found(view, &args[1], &SortArgs::read(&args[2..], false)?)?))
}

fn sort(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let options = SortArgs::read(&args[2..], true)?;
    let view = work.view();
    let found = found(&view, &args[1], &options);
    work.space.count_metered(view.meter.get());
    let found = found?;
    let Some(to) = options.store else { return Ok(replies(found)) };
    // Count the full size of the elements, even though they may share memory with the source keys now. After a restart,
    // they are separate copies.
    let bytes: usize = found.iter().flatten().map(|data| data.len()).sum();
    // With an eviction policy, memory is nearly always full, so the result is allowed to exceed the memory limit
    // slightly. At feature level 1, the limit is strict.
    let may_exceed = work.space.rules >= Rules::Level2;
    let bytes_max = if may_exceed { work.space.bytes_max_within() } else { work.space.bytes_max() };
    if (work.space.bytes() + bytes) as u64 > bytes_max {
        return Err(Error::OUT_OF_MEMORY);
    }
    if bytes > 0 && !work.space.has_room_for(bytes) {
        work.space.refuse_transaction(Error::NO_ROOM);
        return Err(Error::NO_ROOM);
    }
    let owner = work.space.journal.reserve();
    let seed = work.space.metadata.seed;
    let count = found.len();
    if found.is_empty() {
        work.delete(to);
        return Ok(Reply::Integer(0));
    }
    let mut value = List::fresh(owner, seed);
    let list = List::of_mut(&mut value).expect("it was made as a list");
    found.into_iter().for_each(|data| list.push(End::Right, data.unwrap_or_default()));
    work.put(to, value, 0);
    work.notify(class::LIST, "sortstore", to);
    Ok(Reply::count(count))
}
