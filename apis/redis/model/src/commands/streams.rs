//! Streams: append-only logs of entries that can be read from any position.

use bytes::Bytes;

use super::args::{is, option_value, unknown_subcommand};
use super::entries::{entry_reply, first, id, last, number};
use super::groups;
use super::subcommands::{find_subcommand, subcommands_of};
use super::xgroup::no_group_of;
use super::xread::xread;
use crate::keyspace::events::{Notice, class};
use crate::keyspace::stream::{Entry, Stream};
use crate::keyspace::stream_id::Id;
use crate::keyspace::{View, Work};
use crate::number::integer;
use crate::reply::{Answer, Data, Elements, Error, Reply};
use crate::rules::Rules;
use crate::spec::Run::{Read, Write};
use crate::spec::{Args, Spec, table};

pub(crate) const TABLE: &[Spec] = table! {
    "xadd", -5, Write(xadd), [DENYOOM FAST], (1 1 1), Updates, Removed(300), Never, Level1, "Adds an entry to a stream.";
    "xdel", -3, Write(xdel), [FAST], (1 1 1), Updates, Arguments, Never, Level1, "Deletes entries of a stream.";
    "xinfo", -2, Read(xinfo), [], (2 2 1), Reads, Pending(80), Never, Level1, "Describes a stream and its consumer groups.";
    "xlen", 2, Read(xlen), [FAST], (1 1 1), Reads, Arguments, Never, Level1, "Counts the entries of a stream.";
    "xrange", -4, Read(xrange), [], (1 1 1), Reads, Returned(60), Never, Level1, "Returns entries of a stream.";
    "xread", -4, Read(xread), [], (0 0 0, Parsed(super::xread::keys_of)), Reads, Read(300), ForEntries, Level1, "Returns entries after given ids. Can block.";
    "xrevrange", -4, Read(xrevrange), [], (1 1 1), Reads, Returned(60), Never, Level1, "Returns entries of a stream in reverse order.";
    "xsetid", -3, Write(xsetid), [DENYOOM FAST], (1 1 1), Updates, Arguments, Never, Level1, "Sets the last id of a stream.";
    "xtrim", -4, Write(xtrim), [], (1 1 1), Updates, Removed(300), Never, Level1, "Deletes the first entries of a stream.";
};

/// The number of entries in a block (a listpack) of a Redis stream. With `~`, only whole blocks are trimmed.
const BLOCK_ENTRIES: usize = 100;
/// A block is also full once it reaches about this size, even if it has fewer than `BLOCK_ENTRIES` entries.
const BLOCK_BYTES: usize = 4096;

/// Which entries are kept.
enum Kept {
    Newest(usize),
    From(Id),
}

/// The trimming options of XTRIM and XADD.
struct Trim {
    kept: Kept,
    /// Whether more entries than requested may be kept (`~`).
    is_approximate: bool,
    limit: Option<usize>,
}

impl Trim {
    /// Parses the trimming options, starting at MAXLEN or MINID. Also returns the number of arguments consumed.
    fn read(args: Args<'_>, rules: Rules) -> Result<(Trim, usize), Error> {
        let is_len = is(&args[0], "MAXLEN");
        let mut at = 1;
        let mut is_approximate = false;
        if let [word, _, ..] = &args[at..]
            && matches!(&word[..], b"~" | b"=")
        {
            is_approximate = &word[..] == b"~";
            at += 1;
        }
        let threshold = args.get(at).ok_or(Error::SYNTAX)?;
        at += 1;
        let kept = if is_len {
            let refusal = Error::new("ERR The MAXLEN argument must be >= 0.");
            Kept::Newest(usize::try_from(integer(threshold)?).map_err(|_| refusal)?)
        } else {
            Kept::From(id(rules, threshold, 0)?)
        };
        let mut limit = None;
        // As in Redis, the last value of a repeated option applies.
        while (limit.is_none() || rules >= Rules::Level2)
            && args.get(at).is_some_and(|word| is(word, "LIMIT"))
        {
            let count = integer(args.get(at + 1).ok_or(Error::SYNTAX)?)?;
            let refusal = Error::new("ERR The LIMIT argument must be >= 0.");
            limit = Some(usize::try_from(count).map_err(|_| refusal)?);
            at += 2;
        }
        Ok((Trim { kept, is_approximate, limit }, at))
    }

    fn check(&self) -> Result<(), Error> {
        let refusal = "ERR syntax error, LIMIT cannot be used without the special ~ option";
        if self.limit.is_some() && !self.is_approximate { Err(Error::new(refusal)) } else { Ok(()) }
    }

    /// The number of entries to delete at the start.
    fn count(&self, stream: &Stream, rules: Rules) -> usize {
        let limit = match self.limit {
            _ if !self.is_approximate => usize::MAX,
            // The same default as in Redis. It bounds the time of a command.
            None if rules >= Rules::Level2 => 100 * BLOCK_ENTRIES,
            None | Some(0) => usize::MAX,
            Some(limit) => limit,
        };
        let count = match self.kept {
            Kept::Newest(len) => stream.count().saturating_sub(len),
            Kept::From(id) => stream.count_before(id, limit.saturating_add(1)),
        };
        if !self.is_approximate || count == stream.count() && count <= limit {
            return count;
        }
        let count = count.min(limit);
        if rules >= Rules::Level2 {
            whole_blocks(stream, count)
        } else {
            count / BLOCK_ENTRIES * BLOCK_ENTRIES
        }
    }
}

/// Rounds `count`, a number of entries at the start of the stream, down to whole blocks.
fn whole_blocks(stream: &Stream, count: usize) -> usize {
    let mut whole = 0;
    let mut entries = 0;
    let mut bytes = 0;
    for (number, entry) in stream.from(Id::default()).take(count + 1).enumerate() {
        // As in Redis, an entry that would exceed the block's size starts the next block.
        if entries == BLOCK_ENTRIES || entries > 0 && bytes + entry.bytes() >= BLOCK_BYTES {
            whole = number;
            entries = 0;
            bytes = 0;
        }
        entries += 1;
        bytes += entry.bytes();
    }
    whole
}

/// The requested id of a new entry.
enum Wanted {
    Any,
    /// Any sequence number in this millisecond.
    Of(u64),
    This(Id),
}

impl Wanted {
    fn read(rules: Rules, text: &[u8]) -> Result<Wanted, Error> {
        if text == b"*" {
            return Ok(Wanted::Any);
        }
        match text.strip_suffix(b"-*") {
            Some(ms) => Ok(Wanted::Of(number(rules, ms)?)),
            None => Ok(Wanted::This(id(rules, text, 0)?)),
        }
    }

    fn id(&self, last: Id, now_ms: u64) -> Result<Id, Error> {
        const FULL: Error = Error::new(
            "ERR The stream has exhausted the last possible ID, unable to add more items",
        );
        const TOO_LOW: Error = Error::new(
            "ERR The ID specified in XADD is equal or smaller than the target stream top item",
        );
        if last == Id::MAX {
            return Err(FULL);
        }
        match self {
            Wanted::Any if now_ms > last.ms => Ok(Id { ms: now_ms, number: 0 }),
            Wanted::Any => last.next().ok_or(FULL),
            Wanted::Of(ms) if *ms > last.ms => Ok(Id { ms: *ms, number: 0 }),
            Wanted::Of(ms) if *ms == last.ms => {
                last.next().filter(|next| next.ms == *ms).ok_or(TOO_LOW)
            }
            Wanted::This(id) if *id > last => Ok(*id),
            Wanted::Of(_) | Wanted::This(_) => Err(TOO_LOW),
        }
    }
}

fn xadd(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let mut at = 2;
    let mut trim = None;
    let mut makes_stream = true;
    while let Some(option) = args.get(at) {
        if is(option, "NOMKSTREAM") {
            makes_stream = false;
            at += 1;
        } else if is(option, "MAXLEN") || is(option, "MINID") {
            if trim.is_some() {
                return Err(Error::new(
                    "ERR syntax error, MAXLEN and MINID options at the same time are not compatible",
                ));
            }
            let (found, count) = Trim::read(&args[at..], work.space.rules)?;
            trim = Some(found);
            at += count;
        } else {
            break;
        }
    }
    let Some((wanted, fields)) = args.get(at..).and_then(<[Bytes]>::split_first) else {
        return Err(Error::wrong_number("xadd"));
    };
    let wanted = Wanted::read(work.space.rules, wanted)?;
    trim.as_ref().map_or(Ok(()), Trim::check)?;
    if fields.is_empty() || fields.len() % 2 == 1 {
        return Err(Error::wrong_number("xadd"));
    }
    if matches!(wanted, Wanted::This(id) if id == Id::default()) {
        return Err(Error::new("ERR The ID specified in XADD must be greater than 0-0"));
    }
    let key = &args[1];
    if work.view().get::<Stream>(key)?.is_none() && !makes_stream {
        return Ok(Reply::Null);
    }
    let unix_ms = work.unix_ms();
    let rules = work.space.rules;
    let added = work.change(key, |stream: &mut Stream| {
        let id = match wanted.id(stream.last, unix_ms) {
            Ok(id) => id,
            Err(error) => return (Err(error), false),
        };
        stream.add(id, fields.iter().map(|part| &part[..]));
        let count = trim.as_ref().map_or(0, |trim| trim.count(stream, rules));
        stream.trim(count);
        (Ok((id, count)), true)
    })?;
    let (id, trimmed) = added?;
    work.notify(class::STREAM, "xadd", key);
    if trimmed > 0 {
        work.notify(class::STREAM, "xtrim", key);
    }
    // Wakes clients that wait for entries of the stream.
    let database = work.number;
    let key = Data::from(&key[..]);
    work.space.notices.push(Notice::Ready { database, key, is_for_all: true });
    Ok(Reply::text(id.to_string()))
}

/// The position of the MAXLEN or MINID option in XADD or XTRIM.
fn trim_at(args: Args<'_>) -> Option<usize> {
    let mut options = args.iter().enumerate().skip(2);
    let (at, option) = options.find(|(_, arg)| !is(arg, "NOMKSTREAM"))?;
    (is(option, "MAXLEN") || is(option, "MINID")).then_some(at)
}

/// Whether XADD or XTRIM is certain to remove only a few entries. That is the case if the command does not trim at all,
/// or if it trims with `~` and without LIMIT, so that the default limit applies.
pub(crate) fn trims_few(name: &str, args: Args<'_>) -> bool {
    let is_approximate = |at: usize| {
        let has_limit = args.get(at + 3).is_some_and(|arg| is(arg, "LIMIT"));
        args.get(at + 1).is_some_and(|arg| &arg[..] == b"~") && !has_limit
    };
    matches!(name, "xadd" | "xtrim") && trim_at(args).is_none_or(is_approximate)
}

/// The number of entries that XADD or XTRIM removes.
pub(super) fn trimmed(view: &View<'_>, args: Args<'_>) -> usize {
    let trim = trim_at(args).and_then(|at| Trim::read(&args[at..], view.space.rules).ok());
    let stream = view.get::<Stream>(&args[1]).ok().flatten();
    trim.zip(stream).map_or(0, |((trim, _), stream)| trim.count(stream, view.space.rules))
}

/// Splits an exact XTRIM into commands that delete up to `count_max` entries each; `None` if it is not exact.
pub(crate) fn trims(view: &View<'_>, args: Args<'_>, count_max: usize) -> Option<Vec<Vec<Bytes>>> {
    let (trim, count) = Trim::read(&args[2..], view.space.rules).ok()?;
    // Do not split an approximate XTRIM, or a command that will fail because it has LIMIT or extra arguments.
    if trim.is_approximate || trim.limit.is_some() || 2 + count != args.len() {
        return None;
    }
    let stream = view.get::<Stream>(&args[1]).ok().flatten()?;
    let threshold = |deleted: usize| match trim.kept {
        Kept::Newest(_) => Some((stream.count() - deleted).to_string()),
        Kept::From(_) => Some(stream.entries(deleted, 1).next()?.id().to_string()),
    };
    let before = (count_max..trim.count(stream, view.space.rules)).step_by(count_max);
    let part = |deleted| Some([&args[..3], &[threshold(deleted)?.into()]].concat());
    Some(before.filter_map(part).chain([args.to_vec()]).collect())
}

/// The maximum number of entries that XRANGE or XREVRANGE returns.
pub(super) fn returned(view: &View<'_>, args: Args<'_>) -> usize {
    let all = view.get::<Stream>(&args[1]).ok().flatten().map_or(0, Stream::count);
    let options = args.get(4..).unwrap_or_default();
    let count = options.last().and_then(|count| integer(count).ok()?.try_into().ok());
    all.min(count.unwrap_or(usize::MAX))
}

fn xtrim(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    if !is(&args[2], "MAXLEN") && !is(&args[2], "MINID") {
        return Err(Error::SYNTAX);
    }
    let (trim, count) = Trim::read(&args[2..], work.space.rules)?;
    if 2 + count != args.len() {
        return Err(Error::SYNTAX);
    }
    trim.check()?;
    if work.view().get::<Stream>(&args[1])?.is_none() {
        return Ok(Reply::Integer(0));
    }
    let rules = work.space.rules;
    let count = work.change(&args[1], |stream: &mut Stream| {
        let count = trim.count(stream, rules);
        stream.trim(count);
        (count, count > 0)
    })?;
    if count > 0 {
        work.notify(class::STREAM, "xtrim", &args[1]);
    }
    Ok(Reply::count(count))
}

fn xdel(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    if work.view().get::<Stream>(&args[1])?.is_none() {
        return Ok(Reply::Integer(0));
    }
    let ids: Result<Vec<Id>, Error> =
        args[2..].iter().map(|text| id(work.space.rules, text, 0)).collect();
    let ids = ids?;
    let count = work.change(&args[1], |stream: &mut Stream| {
        let count = ids.iter().filter(|id| stream.delete(**id)).count();
        (count, count > 0)
    })?;
    if count > 0 {
        work.notify(class::STREAM, "xdel", &args[1]);
    }
    Ok(Reply::count(count))
}

fn xsetid(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let last = id(work.space.rules, &args[2], 0)?;
    let mut added = None;
    let mut deleted = None;
    let (options, rest) = args[3..].as_chunks::<2>();
    for [option, value] in options {
        if is(option, "ENTRIESADDED") {
            let refusal = Error::new("ERR entries_added must be positive");
            added = Some(u64::try_from(integer(value)?).map_err(|_| refusal)?);
        } else if is(option, "MAXDELETEDID") {
            deleted = Some(id(work.space.rules, value, 0)?);
        } else {
            return Err(Error::SYNTAX);
        }
    }
    if !rest.is_empty() {
        return Err(Error::SYNTAX);
    }
    if deleted.is_some_and(|deleted| deleted > last) {
        return Err(Error::new(
            "ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id",
        ));
    }
    let view = work.view();
    let stream = view.get::<Stream>(&args[1])?.ok_or(Error::NO_KEY)?;
    if last < stream.deleted {
        return Err(Error::new(
            "ERR The ID specified in XSETID is smaller than current max_deleted_entry_id",
        ));
    }
    if stream.top().is_some_and(|top| last < top.id()) {
        return Err(Error::new(
            "ERR The ID specified in XSETID is smaller than the target stream top item",
        ));
    }
    if added.is_some_and(|added| added < stream.count() as u64) {
        return Err(Error::new(
            "ERR The entries_added specified in XSETID is smaller than the target stream length",
        ));
    }
    // As in Redis, a MAXDELETEDID of 0-0 changes nothing.
    let is_level_1 = work.space.rules < Rules::Level2;
    let deleted = deleted.filter(|deleted| is_level_1 || *deleted != Id::default());
    work.change(&args[1], |stream: &mut Stream| {
        stream.last = last;
        stream.added = added.unwrap_or(stream.added);
        stream.deleted = deleted.unwrap_or(stream.deleted);
        ((), true)
    })?;
    work.notify(class::STREAM, "xsetid", &args[1]);
    Ok(Reply::OK)
}

fn xlen(view: &View<'_>, args: Args<'_>) -> Answer {
    Ok(Reply::count(view.get::<Stream>(&args[1])?.map_or(0, Stream::count)))
}

fn range(view: &View<'_>, args: Args<'_>, from_end: bool) -> Answer {
    let (low, high) = if from_end { (&args[3], &args[2]) } else { (&args[2], &args[3]) };
    let low = first(view.space.rules, low)?;
    let high = last(view.space.rules, high)?;
    let parse = |count: &Bytes| Ok(usize::try_from(integer(count)?).unwrap_or(0));
    let count = option_value(&args[4..], "COUNT", view.space.rules, parse)?.unwrap_or(usize::MAX);
    let Some(stream) = view.get::<Stream>(&args[1])? else { return Ok(Reply::Array(Vec::new())) };
    if count == 0 {
        return Ok(Reply::NullArray);
    }
    let mut elements = Elements::default();
    let reply = |entry| elements.next(|| entry_reply(entry));
    let found: Vec<Reply> = if from_end {
        let found = stream.back_from(high.next()).take_while(|entry| entry.id() >= low);
        found.take(count).map(reply).collect()
    } else {
        let found = stream.from(low).take_while(|entry| entry.id() <= high);
        found.take(count).map(reply).collect()
    };
    Ok(Reply::Array(found))
}

fn xrange(view: &View<'_>, args: Args<'_>) -> Answer {
    range(view, args, false)
}

fn xrevrange(view: &View<'_>, args: Args<'_>) -> Answer {
    range(view, args, true)
}

fn xinfo(view: &View<'_>, args: Args<'_>) -> Answer {
    let wanted = find_subcommand("xinfo", subcommands_of("xinfo"), args)?;
    if wanted == "help" {
        let shown =
            ["STREAM <key> [FULL [COUNT <count>]]", "GROUPS <key>", "CONSUMERS <key> <group>"];
        return Ok(Reply::Array(shown.map(|line| Reply::Status(line.into())).into()));
    }
    let stream = view.get::<Stream>(&args[2])?.ok_or(Error::NO_KEY)?;
    match wanted {
        "groups" => Ok(groups::groups_of(view, stream)),
        "consumers" => {
            let group = stream.groups.get(&args[3]);
            let group = group.ok_or_else(|| no_group_of(&args[2], &args[3]))?;
            Ok(groups::consumers_of(group, view.clock_ms))
        }
        _ => stream_info(view, stream, &args[3..]),
    }
}

fn stream_info(view: &View<'_>, stream: &Stream, options: Args<'_>) -> Answer {
    let full = match options {
        [] => None,
        [word] if is(word, "FULL") => Some(10),
        [word, count_word, count] if is(word, "FULL") && is(count_word, "COUNT") => {
            Some(usize::try_from(integer(count)?).unwrap_or(10))
        }
        _ => return Err(unknown_subcommand("XINFO", "STREAM")),
    };
    let full = full.map(|count| if count == 0 { usize::MAX } else { count });
    let blocks = stream.count().div_ceil(BLOCK_ENTRIES);
    let first = stream.first();
    let last = stream.top();
    let shown = |entry: Option<Entry<'_>>| entry.map_or(Reply::Null, entry_reply);
    let mut fields = vec![
        ("length", Reply::count(stream.count())),
        ("radix-tree-keys", Reply::count(blocks)),
        ("radix-tree-nodes", Reply::count(blocks + 1)),
        ("last-generated-id", Reply::text(stream.last.to_string())),
        ("max-deleted-entry-id", Reply::text(stream.deleted.to_string())),
        ("entries-added", Reply::Integer(stream.added.cast_signed())),
        (
            "recorded-first-entry-id",
            Reply::text(first.map_or(Id::default(), Entry::id).to_string()),
        ),
    ];
    fields.extend(match full {
        Some(count) => vec![
            ("entries", Reply::Array(stream.entries(0, count).map(entry_reply).collect())),
            ("groups", groups::groups_in_full(view, stream, count)),
        ],
        None => vec![
            ("groups", Reply::count(stream.groups.len())),
            ("first-entry", shown(first)),
            ("last-entry", shown(last)),
        ],
    });
    Ok(Reply::Map(
        fields.into_iter().flat_map(|(name, value)| [Reply::text(name), value]).collect(),
    ))
}
