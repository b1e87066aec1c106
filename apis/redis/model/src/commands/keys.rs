//! Commands for keys of any type: DEL, EXPIRE, RENAME and others.

use std::cmp::Ordering;

use super::args::is;
use super::strings::{invalid_expire, whole_number};
use super::subcommands::{find_subcommand, subcommands_of};
use crate::keyspace::entry::Entry;
use crate::keyspace::events::class;
use crate::keyspace::table::Named as _;
use crate::keyspace::value::Value;
use crate::keyspace::view::database;
use crate::keyspace::{View, Work};
use crate::meter;
use crate::number::integer;
use crate::reply::{Answer, Error, Reply};
use crate::spec::Run::{Read, Write};
use crate::spec::{Args, Spec, table};

pub(crate) const TABLE: &[Spec] = table! {
    "del", -2, Write(del), [], (1 -1 1), Writes, Plain, Never, Level1, "Deletes keys.";
    "unlink", -2, Write(del), [FAST], (1 -1 1), Writes, Plain, Never, Level1, "Deletes keys, and frees large values later.";
    "exists", -2, Read(exists), [FAST], (1 -1 1), Reads, Arguments, Never, Level1, "Returns how many of the keys exist.";
    "touch", -2, Read(exists), [FAST], (1 -1 1), Reads, Arguments, Never, Level1, "Returns how many of the keys exist, and updates their access time.";
    "type", 2, Read(type_of), [FAST], (1 1 1), Reads, Arguments, Never, Level1, "Returns the type of a key.";
    "rename", 3, Write(rename), [], (1 2 1), Updates, Arguments, Never, Level1, "Renames a key, and overwrites the new name.";
    "renamenx", 3, Write(renamenx), [FAST], (1 2 1), Updates, Arguments, Never, Level1, "Renames a key if the new name does not exist.";
    "copy", -3, Write(copy), [DENYOOM], (1 2 1), StoresInLast, Element(600), Never, Level1, "Copies a key.";
    "move", 3, Write(move_to), [FAST], (1 1 1), Updates, Arguments, Never, Level1, "Moves a key to another database.";
    "expire", -3, Write(expire), [FAST], (1 1 1), Writes, Arguments, Never, Level1, "Sets the time to live of a key in seconds.";
    "pexpire", -3, Write(pexpire), [FAST], (1 1 1), Writes, Arguments, Never, Level1, "Sets the time to live of a key in milliseconds.";
    "expireat", -3, Write(expireat), [FAST], (1 1 1), Writes, Arguments, Never, Level1, "Sets the expiry of a key as a Unix time in seconds.";
    "pexpireat", -3, Write(pexpireat), [FAST], (1 1 1), Writes, Arguments, Never, Level1, "Sets the expiry of a key as a Unix time in milliseconds.";
    "ttl", 2, Read(ttl), [FAST], (1 1 1), Reads, Arguments, Never, Level1, "Returns the remaining time to live of a key in seconds.";
    "pttl", 2, Read(pttl), [FAST], (1 1 1), Reads, Arguments, Never, Level1, "Returns the remaining time to live of a key in milliseconds.";
    "expiretime", 2, Read(expiretime), [FAST], (1 1 1), Reads, Arguments, Never, Level1, "Returns the expiry of a key as a Unix time in seconds.";
    "pexpiretime", 2, Read(pexpiretime), [FAST], (1 1 1), Reads, Arguments, Never, Level1, "Returns the expiry of a key as a Unix time in milliseconds.";
    "persist", 2, Write(persist), [FAST], (1 1 1), Writes, Arguments, Never, Level1, "Removes the expiry of a key.";
    "randomkey", 1, Read(randomkey), [], (0 0 0), Reads, Arguments, Never, Level1, "Returns a random key.";
    "dbsize", 1, Read(dbsize), [FAST], (0 0 0), Reads, Arguments, Never, Level1, "Counts the keys of the database.";
    "flushdb", -1, Write(flushdb), [], (0 0 0), Writes, Key(3), Never, Level1, "Deletes all keys of the database.";
    "flushall", -1, Write(flushall), [], (0 0 0), Updates, Key(3), Never, Level1, "Deletes all keys of all databases.";
    "swapdb", 3, Write(swapdb), [FAST], (0 0 0), Updates, Arguments, Never, Level1, "Swaps two databases.";
    "object", -2, Read(object), [], (2 2 1), Reads, Arguments, Never, Level1, "Describes the value of a key.";
};

fn del(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    Ok(Reply::count(args[1..].iter().filter(|key| work.delete(key)).count()))
}

fn exists(view: &View<'_>, args: Args<'_>) -> Answer {
    Ok(Reply::count(args[1..].iter().filter(|key| view.entry(key).is_some()).count()))
}

fn type_of(view: &View<'_>, args: Args<'_>) -> Answer {
    let name = view.entry(&args[1]).map_or("none", Entry::type_name);
    Ok(Reply::Status(name.into()))
}

fn rename(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    rename_to(work, &args[1], &args[2], true)?;
    Ok(Reply::OK)
}

fn renamenx(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    Ok(rename_to(work, &args[1], &args[2], false)?.into())
}

/// Renames a key. Returns false if the new name exists and `replaces` is false.
fn rename_to(work: &mut Work<'_>, from: &[u8], to: &[u8], replaces: bool) -> Result<bool, Error> {
    let view = work.view();
    let is_taken = view.entry(to).is_some();
    view.entry(from).ok_or(Error::NO_KEY)?;
    if from == to {
        return Ok(replaces);
    }
    if is_taken && !replaces {
        return Ok(false);
    }
    work.discard(to);
    work.relocate(from, work.number, to);
    work.notify(class::GENERIC, "rename_from", from);
    work.notify(class::GENERIC, "rename_to", to);
    Ok(true)
}

fn copy(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let from = &args[1];
    let to = &args[2];
    let mut target = work.number;
    let mut replaces = false;
    let mut options = args[3..].iter();
    while let Some(option) = options.next() {
        if is(option, "REPLACE") {
            replaces = true;
        } else if is(option, "DB") && options.len() > 0 {
            let number = options.next().map_or(&[][..], |number| number);
            target = database(number, Error::NOT_AN_INTEGER)?;
        } else {
            return Err(Error::SYNTAX);
        }
    }
    if target == work.number && from == to {
        return Err(Error::new("ERR source and destination objects are the same"));
    }
    let owner = work.space.journal.reserve();
    let seed = work.space.metadata.seed;
    let view = work.view();
    let Some(entry) = view.entry(from) else { return Ok(false.into()) };
    if view.of(target).entry(to).is_some() && !replaces {
        return Ok(false.into());
    }
    let memory = entry.footprint().memory;
    // A copy shares the elements, and so changes their reference counts.
    meter::charge_accesses(entry.len().min(memory / 64));
    meter::require(memory / 4, 0)?;
    meter::require_room(memory)?;
    let value = entry.copied(owner, seed);
    let deadline_ms = entry.deadline_ms();
    let mut target = work.of(target);
    target.discard(to);
    target.put(to, value, deadline_ms);
    target.notify(class::GENERIC, "copy_to", to);
    Ok(true.into())
}

fn move_to(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let target = database(&args[2], Error::NOT_AN_INTEGER)?;
    if target == work.number {
        return Err(Error::new("ERR source and destination objects are the same"));
    }
    let key = &args[1];
    let view = work.view();
    if view.entry(key).is_none() || view.of(target).entry(key).is_some() {
        return Ok(false.into());
    }
    // Remove any expired entry that the target database still holds for this key.
    work.of(target).discard(key);
    work.relocate(key, target, key);
    work.notify(class::GENERIC, "move_from", key);
    work.of(target).notify(class::GENERIC, "move_to", key);
    Ok(true.into())
}

fn expire(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    expire_at(work, args, "expire", 1000, true)
}

fn pexpire(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    expire_at(work, args, "pexpire", 1, true)
}

fn expireat(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    expire_at(work, args, "expireat", 1000, false)
}

fn pexpireat(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    expire_at(work, args, "pexpireat", 1, false)
}

/// The conditions for changing an expiry.
#[derive(Default)]
pub(super) struct Condition {
    if_none: bool,
    if_some: bool,
    if_later: bool,
    if_sooner: bool,
}

impl Condition {
    pub(super) fn read(args: Args<'_>) -> Result<Condition, Error> {
        let mut condition = Condition::default();
        for option in args {
            let wanted = [
                ("NX", &mut condition.if_none),
                ("XX", &mut condition.if_some),
                ("GT", &mut condition.if_later),
                ("LT", &mut condition.if_sooner),
            ];
            let wanted = wanted.into_iter().find(|(word, _)| is(option, word));
            let unknown =
                || Error(format!("ERR Unsupported option {}", option.escape_ascii()).into());
            *wanted.ok_or_else(unknown)?.1 = true;
        }
        let Condition { if_none, if_some, if_later, if_sooner } = condition;
        if if_none && (if_some || if_later || if_sooner) {
            return Err(Error::new(
                "ERR NX and XX, GT or LT options at the same time are not compatible",
            ));
        }
        if if_later && if_sooner {
            return Err(Error::new("ERR GT and LT options at the same time are not compatible"));
        }
        Ok(condition)
    }

    /// Whether the expiry may change from `before` (0 for none) to `at`.
    pub(super) fn holds(&self, before: u64, at: i64) -> bool {
        let has_one = before != 0;
        // A key without an expiry counts as expiring later than any given time.
        let order = if has_one { at.cmp(&before.cast_signed()) } else { Ordering::Less };
        !(self.if_none && has_one
            || self.if_some && !has_one
            || self.if_later && order != Ordering::Greater
            || self.if_sooner && order != Ordering::Less)
    }
}

fn expire_at(
    work: &mut Work<'_>,
    args: Args<'_>,
    command: &str,
    unit_ms: i64,
    is_relative: bool,
) -> Answer {
    let key = &args[1];
    let condition = Condition::read(&args[3..])?;
    let amount = integer(&args[2])?;
    let now_ms = work.now_ms().cast_signed();
    let given = amount.checked_mul(unit_ms);
    let at = match is_relative {
        true => given.and_then(|given| given.checked_add(now_ms)),
        false => given.map(|given| work.space.clock_of(given)),
    };
    let at = at.ok_or_else(|| invalid_expire(command))?;
    let Some(before) = work.view().entry(key).map(Entry::deadline_ms) else {
        return Ok(false.into());
    };
    if !condition.holds(before, at) {
        return Ok(false.into());
    }
    if at <= now_ms {
        work.delete(key);
    } else {
        work.set_deadline(key, at.cast_unsigned());
        work.notify(class::GENERIC, "expire", key);
    }
    Ok(true.into())
}

/// Replies with a key's expiry: -2 if the key does not exist, -1 if it does not expire.
fn expiry_reply(view: &View<'_>, key: &[u8], convert: impl Fn(u64) -> u64) -> Answer {
    let deadline_ms = view.entry(key).map(Entry::deadline_ms);
    Ok(Reply::Integer(match deadline_ms {
        None => -2,
        Some(0) => -1,
        Some(at) => convert(at).cast_signed(),
    }))
}

fn ttl(view: &View<'_>, args: Args<'_>) -> Answer {
    expiry_reply(view, &args[1], |at| (at.saturating_sub(view.clock_ms) + 500) / 1000)
}

fn pttl(view: &View<'_>, args: Args<'_>) -> Answer {
    expiry_reply(view, &args[1], |at| at.saturating_sub(view.clock_ms))
}

fn expiretime(view: &View<'_>, args: Args<'_>) -> Answer {
    expiry_reply(view, &args[1], |at| (view.space.day_of(at) + 500) / 1000)
}

fn pexpiretime(view: &View<'_>, args: Args<'_>) -> Answer {
    expiry_reply(view, &args[1], |at| view.space.day_of(at))
}

fn persist(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let has_one = work.view().entry(&args[1]).is_some_and(|entry| entry.deadline_ms() != 0);
    if has_one {
        work.set_deadline(&args[1], 0);
        work.notify(class::GENERIC, "persist", &args[1]);
    }
    Ok(has_one.into())
}

fn randomkey(view: &View<'_>, _args: Args<'_>) -> Answer {
    const LOOKS_MAX: usize = 100;
    for _ in 0..LOOKS_MAX {
        let Some(item) = view.database().table.near(view.random()) else { return Ok(Reply::Null) };
        if view.is_there(&item.it) {
            return Ok(Reply::text(item.it.name()));
        }
    }
    let all = view.database().table.iter();
    let found = all.into_iter().find(|item| view.is_there(&item.it));
    Ok(found.map_or(Reply::Null, |item| Reply::text(item.it.name())))
}

fn dbsize(view: &View<'_>, _args: Args<'_>) -> Answer {
    Ok(Reply::count(view.database().table.len()))
}

/// Validates the option of FLUSHDB or FLUSHALL. ASYNC and SYNC are equivalent, because large values are always freed on
/// another thread.
fn check_flush(args: Args<'_>) -> Result<(), Error> {
    match &args[1..] {
        [] => Ok(()),
        [how] if is(how, "ASYNC") || is(how, "SYNC") => Ok(()),
        _ => Err(Error::SYNTAX),
    }
}

fn flushdb(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    check_flush(args)?;
    work.flush();
    Ok(Reply::OK)
}

fn flushall(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    check_flush(args)?;
    (0..crate::DATABASES).for_each(|number| work.of(number).flush());
    Ok(Reply::OK)
}

fn swapdb(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let one = database(&args[1], Error::new("ERR invalid first DB index"))?;
    let other = database(&args[2], Error::new("ERR invalid second DB index"))?;
    if one != other {
        work.swap(one, other);
    }
    Ok(Reply::OK)
}

fn object(view: &View<'_>, args: Args<'_>) -> Answer {
    let part = find_subcommand("object", subcommands_of("object"), args)?;
    if part == "help" {
        let lines = ["ENCODING <key>", "FREQ <key>", "IDLETIME <key>", "REFCOUNT <key>"];
        return Ok(Reply::Array(lines.iter().map(|line| Reply::Status((*line).into())).collect()));
    }
    let Some(entry) = view.entry(&args[2]) else { return Ok(Reply::Null) };
    match part {
        "encoding" => Ok(Reply::text(encoding(entry))),
        "freq" if view.is_lfu() => Ok(Reply::Integer(frequency(view.reads.get()))),
        "freq" => Err(Error::new(
            "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note \
             that when switching between policies at runtime LRU and LFU data will take some time to \
             adjust.",
        )),
        "idletime" if view.is_lfu() => Err(Error::new(
            "ERR An LFU maxmemory policy is selected, idle time not tracked. Please note that when \
             switching between policies at runtime LRU and LFU data will take some time to adjust.",
        )),
        "idletime" => Ok(Reply::Integer((view.idle_ms(entry) / 1000).cast_signed())),
        _ => Ok(Reply::Integer(1)),
    }
}

/// The value of Redis's LFU counter for a key that was read `reads` times. A new key starts at 5, and the counter grows
/// logarithmically, as it does with the default `lfu-log-factor`.
fn frequency(reads: u32) -> i64 {
    (5 + i64::from((reads / 5).isqrt())).min(255)
}

/// The encoding that Redis would use for the value.
fn encoding(entry: &Entry) -> &'static str {
    const SHORT_BYTES: usize = 44;
    const SMALL_BYTES: usize = 64;
    const SMALL_HASH_LEN: usize = 512;
    const SMALL_INTEGERS: usize = 512;
    const SMALL_LEN: usize = 128;
    let value = match (entry.text(), entry.value()) {
        (None, Some(value)) => value,
        (Some(text), _) if whole_number(text).is_ok() => return "int",
        (Some(text), _) if text.len() <= SHORT_BYTES => return "embstr",
        _ => return "raw",
    };
    let is_small = |len_max: usize, mut parts: Box<dyn Iterator<Item = usize> + '_>| {
        value.len() <= len_max && parts.all(|bytes| bytes <= SMALL_BYTES)
    };
    match value {
        Value::String(_) | Value::Chunked(_) => "raw",
        Value::List(list) if list.it.is_large() || list.it.bytes() > 8192 => "quicklist",
        Value::List(_) => "listpack",
        Value::Hash(hash) => {
            let parts = hash.it.stored().iter().map(|(field, value)| field.len().max(value.len()));
            match is_small(SMALL_HASH_LEN, Box::new(parts)) {
                true if hash.it.stores_deadlines() => "listpackex",
                true => "listpack",
                false => "hashtable",
            }
        }
        Value::Set(set) => {
            let has_integers = || set.it.iter().all(|(member, ())| integer(member).is_ok());
            let parts = set.it.iter().map(|(member, ())| member.len());
            if value.len() <= SMALL_INTEGERS && has_integers() {
                "intset"
            } else if is_small(SMALL_LEN, Box::new(parts)) {
                "listpack"
            } else {
                "hashtable"
            }
        }
        Value::Sorted(sorted) => {
            let parts = sorted.it.scores().iter().map(|(member, _)| member.len());
            if is_small(SMALL_LEN, Box::new(parts)) { "listpack" } else { "skiplist" }
        }
        Value::Stream(_) => "stream",
    }
}
