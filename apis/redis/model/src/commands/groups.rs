//! Consumer groups: each entry of a stream is delivered to one consumer, which acknowledges it after processing.

use bytes::Bytes;

use super::args::is;
use super::entries::{entry_reply, first, id, last};
use super::xgroup::{change, notify_consumer_created, xgroup};
use super::xread::ReadArgs;
use crate::keyspace::group::{Consumer, Group};
use crate::keyspace::stream::{Entry, Stream};
use crate::keyspace::stream_id::Id;
use crate::keyspace::{View, Work};
use crate::meter::Metering as _;
use crate::number::integer;
use crate::reply::{Answer, Elements, Error, Reply};
use crate::rules::Rules;
use crate::spec::Run::{Read, Write};
use crate::spec::{Args, Spec, table};

pub(crate) const TABLE: &[Spec] = table! {
    "xack", -4, Write(xack), [FAST], (1 1 1), Updates, Arguments, Never, Level1, "Acknowledges entries that were delivered to a consumer.";
    "xautoclaim", -6, Write(xautoclaim), [FAST], (1 1 1), Updates, Pending(80), Never, Level1, "Transfers idle pending entries to another consumer.";
    "xclaim", -6, Write(xclaim), [FAST], (1 1 1), Updates, Arguments, Never, Level1, "Transfers pending entries to another consumer.";
    "xgroup", -2, Write(xgroup), [DENYOOM], (2 2 1), Updates, Dismissed(1000), Never, Level1, "Creates, changes and deletes consumer groups.";
    "xpending", -3, Read(xpending), [], (1 1 1), Reads, Pending(80), Never, Level1, "Returns the pending entries of a consumer group.";
    "xreadgroup", -7, Write(xreadgroup), [], (0 0 0, Parsed(super::xread::keys_of)), Updates, Read(1500), ForEntries, Level1, "Delivers new entries to a consumer, or returns its pending ones. Can block.";
};

/// The number of pending entries that XAUTOCLAIM examines for each entry that it may return.
const LOOKS_FOR_EACH: usize = 10;

fn no_group(key: &[u8], group: &[u8]) -> Error {
    let key = key.escape_ascii();
    let group = group.escape_ascii();
    Error(format!("NOGROUP No such key '{key}' or consumer group '{group}'").into())
}

/// The group `name` of the stream at `key`.
fn group<'a>(view: &View<'a>, key: &[u8], name: &[u8]) -> Result<&'a Group, Error> {
    let stream = view.get::<Stream>(key)?;
    stream.and_then(|stream| stream.groups.get(name)).ok_or_else(|| no_group(key, name))
}

fn ids(rules: Rules, texts: &[Bytes]) -> Result<Vec<Id>, Error> {
    texts.iter().map(|text| id(rules, text, 0)).collect()
}

fn xack(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let key = &args[1];
    let name = &args[2];
    let stream = work.view().get::<Stream>(key)?;
    if stream.is_none_or(|stream| stream.groups.get(name).is_none()) {
        return Ok(Reply::Integer(0));
    }
    let ids = ids(work.space.rules, &args[3..])?;
    let count = change(work, key, name, |_, group| {
        ids.iter().filter(|id| group.acknowledge(**id)).count()
    })?;
    Ok(Reply::count(count))
}

/// The time since an entry was delivered.
fn idle_ms(now_ms: u64, given_ms: u64) -> u64 {
    now_ms.saturating_sub(given_ms)
}

fn signed(number: u64) -> Reply {
    Reply::Integer(i64::try_from(number).unwrap_or(i64::MAX))
}

fn xpending(view: &View<'_>, args: Args<'_>) -> Answer {
    let mut rest = &args[3..];
    let mut idle_ms_min = 0;
    if !rest.is_empty() && !(3..=6).contains(&rest.len()) {
        return Err(Error::SYNTAX);
    }
    if let [word, time, others @ ..] = rest
        && is(word, "IDLE")
    {
        idle_ms_min = u64::try_from(integer(time)?).unwrap_or(0);
        if others.len() < 3 {
            return Err(Error::SYNTAX);
        }
        rest = others;
    }
    let [from, to, count, name @ ..] = rest else {
        return Ok(summary(group(view, &args[1], &args[2])?));
    };
    let count = usize::try_from(integer(count)?).unwrap_or(0);
    let from = first(view.space.rules, from)?;
    let to = last(view.space.rules, to)?;
    let group = group(view, &args[1], &args[2])?;
    let of = name.first().map(|name| group.consumer(name));
    if matches!(of, Some(None)) {
        return Ok(Reply::Array(Vec::new()));
    }
    let pending = group.pending_from(from, of.flatten()).take_while(|(id, ..)| *id <= to);
    let found = pending.filter_map(|(id, name, it)| {
        let idle_ms = idle_ms(view.clock_ms, it.given_ms);
        (idle_ms >= idle_ms_min).then(|| {
            let id = Reply::text(id.to_string());
            Reply::Array(vec![id, Reply::Bulk(name.clone()), signed(idle_ms), signed(it.times)])
        })
    });
    Ok(Reply::Array(found.take(count).metered(0, 128).collect()))
}

/// The summary form of XPENDING: the number of pending entries, their first and last ids, and how many of them each
/// consumer has.
fn summary(group: &Group) -> Reply {
    let mut pending = group.pending_from(Id::default(), None).map(|(id, ..)| id);
    let Some(first) = pending.next() else {
        return Reply::Array(vec![Reply::Integer(0), Reply::Null, Reply::Null, Reply::NullArray]);
    };
    let last = group.last_pending().unwrap_or(first);
    let busy = group.consumers().metered(50, 0).filter(|(_, consumer)| consumer.pending() > 0);
    let busy = busy.map(|(name, consumer)| {
        let count = Reply::text(consumer.pending().to_string());
        Reply::Array(vec![Reply::Bulk(name.clone()), count])
    });
    Reply::Array(vec![
        Reply::count(group.len()),
        Reply::text(first.to_string()),
        Reply::text(last.to_string()),
        Reply::Array(busy.collect()),
    ])
}

/// The options of XCLAIM after the ids.
#[derive(Default)]
struct Claim {
    given_ms: Option<i64>,
    times: Option<u64>,
    is_forced: bool,
    wants_ids: bool,
    last: Id,
}

impl Claim {
    fn read(mut rest: Args<'_>, work: &Work<'_>) -> Result<Claim, Error> {
        let mut claim = Claim::default();
        let now_ms = work.now_ms().cast_signed();
        while let Some((option, others)) = rest.split_first() {
            rest = others;
            if is(option, "FORCE") {
                claim.is_forced = true;
                continue;
            } else if is(option, "JUSTID") {
                claim.wants_ids = true;
                continue;
            }
            let names = ["IDLE", "TIME", "RETRYCOUNT", "LASTID"];
            let name = names.into_iter().find(|name| is(option, name));
            let Some((name, (value, others))) = name.zip(rest.split_first()) else {
                let option = option.escape_ascii();
                return Err(Error(format!("ERR Unrecognized XCLAIM option '{option}'").into()));
            };
            rest = others;
            let number = || {
                let refusal = || format!("ERR Invalid {name} option argument for XCLAIM").into();
                integer(value).map_err(|_| Error(refusal()))
            };
            match name {
                "IDLE" => claim.given_ms = Some(now_ms.wrapping_sub(number()?)),
                "TIME" => claim.given_ms = Some(work.space.clock_of(number()?)),
                "RETRYCOUNT" => claim.times = u64::try_from(number()?).ok(),
                _ => claim.last = id(work.space.rules, value, 0)?,
            }
        }
        Ok(claim)
    }
}

fn least_idle(text: &[u8], command: &str) -> Result<u64, Error> {
    let refusal = || format!("ERR Invalid min-idle-time argument for {command}").into();
    Ok(u64::try_from(integer(text).map_err(|_| Error(refusal()))?).unwrap_or(0))
}

fn claimed(entry: Entry<'_>, wants_ids: bool) -> Reply {
    if wants_ids { Reply::text(entry.id().to_string()) } else { entry_reply(entry) }
}

fn xclaim(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let key = &args[1];
    let name = &args[2];
    let consumer = &args[3];
    group(&work.view(), key, name)?;
    let idle_ms_min = least_idle(&args[4], "XCLAIM")?;
    let ids: Vec<Id> =
        args[5..].iter().map_while(|text| id(work.space.rules, text, 0).ok()).collect();
    let now_ms = work.now_ms();
    let claim = Claim::read(&args[5 + ids.len()..], work)?;
    // The client's clock may be ahead of the server's, so a delivery time in the future counts as now.
    let given_ms = claim.given_ms.and_then(|at| u64::try_from(at).ok());
    let given_ms = given_ms.filter(|at| *at <= now_ms).unwrap_or(now_ms);
    let (is_new, found) = change(work, key, name, |stream, group| {
        group.last = group.last.max(claim.last);
        let is_new = group.touch_consumer(consumer, now_ms);
        let number = group.number_of(consumer);
        let mut found = Vec::new();
        let mut elements = Elements::default();
        for id in ids {
            let pending = group.pending(id);
            let Some(entry) = stream.entry(id) else {
                group.acknowledge(id);
                continue;
            };
            let may_go = match pending {
                Some(it) => idle_ms(now_ms, it.given_ms) >= idle_ms_min,
                None => claim.is_forced,
            };
            if may_go {
                let before = pending.map_or(1, |pending| pending.times);
                let times = claim.times.unwrap_or(before + u64::from(!claim.wants_ids));
                group.assign_pending(id, number, given_ms, times);
                found.push(elements.next(|| claimed(entry, claim.wants_ids)));
            }
        }
        if !found.is_empty() {
            group.active(consumer, now_ms);
        }
        (is_new, found)
    })?;
    notify_consumer_created(work, key, is_new);
    Ok(Reply::Array(found))
}

fn xautoclaim(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let key = &args[1];
    let name = &args[2];
    let consumer = &args[3];
    let idle_ms_min = least_idle(&args[4], "XAUTOCLAIM")?;
    let from = first(work.space.rules, &args[5])?;
    let mut count = 100;
    let mut wants_ids = false;
    let mut rest = &args[6..];
    while let Some((option, others)) = rest.split_first() {
        rest = others;
        if is(option, "JUSTID") {
            wants_ids = true;
        } else if let Some((value, others)) = rest.split_first()
            && is(option, "COUNT")
        {
            let most = i64::MAX / 16;
            let wanted = integer(value).ok().filter(|count| (1..=most).contains(count));
            let wanted = wanted.ok_or(Error::new("ERR COUNT must be > 0"))?;
            count = usize::try_from(wanted).unwrap_or(usize::MAX);
            rest = others;
        } else {
            return Err(Error::SYNTAX);
        }
    }
    group(&work.view(), key, name)?;
    let now_ms = work.now_ms();
    let (is_new, reply) = change(work, key, name, |stream, group| {
        let is_new = group.touch_consumer(consumer, now_ms);
        let number = group.number_of(consumer);
        let looks = count.saturating_mul(LOOKS_FOR_EACH);
        let mut found = Vec::new();
        let mut elements = Elements::default();
        let mut gone = Vec::new();
        let mut next = Some(from);
        let mut looked = 0;
        while let Some(at) = next {
            let Some((id, it)) = group.pending_from(at, None).map(|(id, _, it)| (id, it)).next()
            else {
                next = None;
                break;
            };
            if looked == looks || found.len() + gone.len() == count {
                next = Some(id);
                break;
            }
            looked += 1;
            next = id.next();
            match stream.entry(id) {
                None => {
                    group.acknowledge(id);
                    gone.push(Reply::text(id.to_string()));
                }
                Some(entry) if idle_ms(now_ms, it.given_ms) >= idle_ms_min => {
                    group.assign_pending(id, number, now_ms, it.times + u64::from(!wants_ids));
                    found.push(elements.next(|| claimed(entry, wants_ids)));
                }
                Some(_) => {}
            }
        }
        if !found.is_empty() {
            group.active(consumer, now_ms);
        }
        let next = Reply::text(next.unwrap_or_default().to_string());
        (is_new, Reply::Array(vec![next, Reply::Array(found), Reply::Array(gone)]))
    })?;
    notify_consumer_created(work, key, is_new);
    Ok(reply)
}

fn xreadgroup(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let read = ReadArgs::read(args)?;
    let (name, consumer) =
        read.group.ok_or(Error::new("ERR Missing GROUP option for XREADGROUP"))?;
    let view = work.view();
    for _ in read.keys {
        // Charge for the work per stream: looking up the group and consumer names, and copying the consumer name.
        view.count_bytes(2 * (name.len() + consumer.len()))?;
    }
    let meter = view.meter.get();
    work.space.count_metered(meter);
    let view = work.view();
    let mut known = Vec::new();
    for (key, text) in read.keys.iter().zip(&args[read.ids_at..]) {
        group(&view, key, name).map_err(|error| {
            let is_group = error != Error::WRONG_TYPE;
            if is_group {
                Error(format!("{} in XREADGROUP with GROUP option", error.0).into())
            } else {
                error
            }
        })?;
        known.push(match &text[..] {
            id @ (b"$" | b"+") => {
                let id = id.escape_ascii();
                return Err(Error(
                    format!(
                        "ERR The {id} ID is meaningless in the context of XREADGROUP: you want to read the history of \
                         this consumer by specifying a proper ID, or use the > ID to get new messages. The {id} ID \
                         would just return an empty result set."
                    )
                    .into(),
                ));
            }
            b">" => None,
            text => Some(id(work.space.rules, text, 0)?),
        });
    }
    let now_ms = work.now_ms();
    let mut found = Vec::new();
    let elements = &mut Elements::default();
    for (key, known) in read.keys.iter().zip(known) {
        let (is_new, entries) = change(work, key, name, |stream, group| {
            let is_new = group.touch_consumer(consumer, now_ms);
            let entries = match known {
                Some(known) => {
                    let ids = redeliver(stream, group, &read, known, now_ms);
                    Some(
                        ids.into_iter()
                            .map(|id| elements.next(|| pending_reply(stream, id)))
                            .collect(),
                    )
                }
                None => fresh(stream, group, &read, now_ms, elements),
            };
            (is_new, entries)
        })?;
        notify_consumer_created(work, key, is_new);
        if let Some(entries) = entries {
            found.extend([Reply::text(key), Reply::Array(entries)]);
        }
    }
    Ok(if found.is_empty() { Reply::NullArray } else { Reply::Named(found) })
}

/// Redelivers the consumer's pending entries with ids after `known`, and returns their ids.
fn redeliver(
    stream: &Stream,
    group: &mut Group,
    read: &ReadArgs<'_>,
    known: Id,
    now_ms: u64,
) -> Vec<Id> {
    let Some((_, consumer)) = read.group else { return Vec::new() };
    let Some(from) = known.next() else { return Vec::new() };
    let own = group.pending_from(from, group.consumer(consumer));
    let own: Vec<_> =
        own.take(read.count).metered(0, 48).map(|(id, _, it)| (id, it.times)).collect();
    let number = group.number_of(consumer);
    for (id, times) in own.iter().filter(|(id, _)| stream.entry(*id).is_some()) {
        group.assign_pending(*id, number, now_ms, times + 1);
    }
    own.into_iter().map(|(id, _)| id).collect()
}

/// The reply for a pending entry, which may have been deleted.
fn pending_reply(stream: &Stream, id: Id) -> Reply {
    let deleted = || Reply::Array(vec![Reply::text(id.to_string()), Reply::NullArray]);
    stream.entry(id).map_or_else(deleted, entry_reply)
}

/// Delivers entries that are new to the group; `None` if there are none.
fn fresh(
    stream: &Stream,
    group: &mut Group,
    read: &ReadArgs<'_>,
    now_ms: u64,
    elements: &mut Elements,
) -> Option<Vec<Reply>> {
    let (_, consumer) = read.group?;
    let mut new = stream.from(group.last.next()?).take(read.count).peekable();
    new.peek()?;
    let number = group.number_of(consumer);
    if !read.is_acknowledged {
        group.active(consumer, now_ms);
    }
    let new = new.map(|entry| {
        let id = entry.id();
        group.read = match group.read {
            Some(read) if is_whole_from(stream, group.last) => Some(read + 1),
            read if stream.added == 0 => read,
            _ => stream.number_of(id),
        };
        group.last = id;
        if !read.is_acknowledged {
            group.assign_pending(id, number, now_ms, 1);
        }
        elements.next(|| entry_reply(entry))
    });
    Some(new.collect())
}

/// Whether none of the entries after the id `last` has been trimmed or deleted. False if `last` precedes the stream's
/// first entry, or if an entry with the id `last` was deleted.
fn is_whole_from(stream: &Stream, last: Id) -> bool {
    stream.first().is_none_or(|first| first.id() <= last) && !stream.has_gap(last)
}

/// The number of entries that have not been delivered to the group yet; null if it is unknown.
fn lag(rules: Rules, stream: &Stream, group: &Group) -> Reply {
    let left = match stream.first().map(Entry::id) {
        None => Some(0),
        // If the group has read none of the entries that are still in the stream, its lag is the number of these
        // entries. It does not matter how many earlier entries were trimmed.
        Some(first) => (group.last.max(stream.deleted) < first).then(|| stream.count()),
    };
    if let Some(left) = left.filter(|_| rules >= Rules::Level2) {
        return Reply::count(left);
    }
    let read = group.read.filter(|_| !stream.has_gap(group.last));
    let read = if stream.added == 0 { Some(0) } else { read };
    let read = read.or_else(|| stream.number_of(group.last));
    read.map_or(Reply::Null, |read| {
        Reply::Integer(stream.added.cast_signed().wrapping_sub(read.cast_signed()))
    })
}

fn read_of(group: &Group) -> Reply {
    group.read.map_or(Reply::Null, |read| Reply::Integer(read.cast_signed()))
}

fn map<const N: usize>(fields: [(&str, Reply); N]) -> Reply {
    Reply::Map(fields.into_iter().flat_map(|(name, value)| [Reply::text(name), value]).collect())
}

/// The reply to XINFO GROUPS.
pub(super) fn groups_of(view: &View<'_>, stream: &Stream) -> Reply {
    let replies = stream.groups.iter().map(|(name, group)| {
        map([
            ("name", Reply::Bulk(name.clone())),
            ("consumers", Reply::count(group.consumers().len())),
            ("pending", Reply::count(group.len())),
            ("last-delivered-id", Reply::text(group.last.to_string())),
            ("entries-read", read_of(group)),
            ("lag", lag(view.space.rules, stream, group)),
        ])
    });
    Reply::Array(replies.collect())
}

/// The reply to XINFO CONSUMERS.
pub(super) fn consumers_of(group: &Group, now_ms: u64) -> Reply {
    let replies = group.consumers().metered(50, 0).map(|(name, consumer)| {
        let inactive = consumer.info.active_ms.map(|at| signed(idle_ms(now_ms, at)));
        map([
            ("name", Reply::Bulk(name.clone())),
            ("pending", Reply::count(consumer.pending())),
            ("idle", signed(idle_ms(now_ms, consumer.info.seen_ms))),
            ("inactive", inactive.unwrap_or(Reply::Integer(-1))),
        ])
    });
    Reply::Array(replies.collect())
}

/// Converts a time on the keys' clock to Unix time, and returns it as a reply.
fn time_of_day(view: &View<'_>, clock_ms: u64) -> Reply {
    signed(view.space.day_of(clock_ms))
}

/// The groups in the reply to XINFO STREAM FULL, with up to `count` entries each.
pub(super) fn groups_in_full(view: &View<'_>, stream: &Stream, count: usize) -> Reply {
    let replies = stream.groups.iter().map(|(name, group)| {
        let pending = group.pending_from(Id::default(), None).take(count).metered(0, 128).map(
            |(id, name, it)| {
                let id = Reply::text(id.to_string());
                let given = time_of_day(view, it.given_ms);
                let times = signed(it.times);
                Reply::Array(vec![id, Reply::Bulk(name.clone()), given, times])
            },
        );
        map([
            ("name", Reply::Bulk(name.clone())),
            ("last-delivered-id", Reply::text(group.last.to_string())),
            ("entries-read", read_of(group)),
            ("lag", lag(view.space.rules, stream, group)),
            ("pel-count", Reply::count(group.len())),
            ("pending", Reply::Array(pending.collect())),
            ("consumers", consumers_in_full(view, group, count)),
        ])
    });
    Reply::Array(replies.collect())
}

fn consumers_in_full(view: &View<'_>, group: &Group, count: usize) -> Reply {
    let own = |consumer: &Consumer| {
        let pending = group.pending_from(Id::default(), Some(consumer)).take(count);
        let replies = pending.map(|(id, _, it)| {
            let given = time_of_day(view, it.given_ms);
            let times = signed(it.times);
            Reply::Array(vec![Reply::text(id.to_string()), given, times])
        });
        Reply::Array(replies.collect())
    };
    let replies = group.consumers().metered(50, 0).map(|(name, consumer)| {
        let active = consumer.info.active_ms.map(|at| time_of_day(view, at));
        map([
            ("name", Reply::Bulk(name.clone())),
            ("seen-time", time_of_day(view, consumer.info.seen_ms)),
            ("active-time", active.unwrap_or(Reply::Integer(-1))),
            ("pel-count", Reply::count(consumer.pending())),
            ("pending", own(consumer)),
        ])
    });
    Reply::Array(replies.collect())
}
