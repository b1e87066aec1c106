//! XREAD, and the arguments that it shares with XREADGROUP.

use bytes::Bytes;

use super::args::is;
use super::entries::{entry_reply, id};
use crate::keyspace::View;
use crate::keyspace::stream::Stream;
use crate::keyspace::stream_id::Id;
use crate::number::integer;
use crate::reply::{Answer, Elements, Error, Reply};
use crate::rules::Rules;
use crate::spec::Args;

/// The parsed arguments of XREAD and XREADGROUP.
pub(super) struct ReadArgs<'a> {
    pub(super) count: usize,
    /// How long the command may block, in milliseconds; 0 means forever.
    block_ms: Option<u64>,
    pub(super) keys: &'a [Bytes],
    /// The position of the first id. There is one id per key.
    pub(super) ids_at: usize,
    /// The names of the group and of the consumer.
    pub(super) group: Option<(&'a Bytes, &'a Bytes)>,
    /// Whether the entries count as acknowledged immediately (NOACK).
    pub(super) is_acknowledged: bool,
}

impl<'a> ReadArgs<'a> {
    pub(super) fn read(args: Args<'a>) -> Result<ReadArgs<'a>, Error> {
        Self::read_for(args, false)
    }

    fn read_for(args: Args<'a>, is_in_script: bool) -> Result<ReadArgs<'a>, Error> {
        let is_of_group = is(&args[0], "XREADGROUP");
        let mut at = 1;
        let mut count = usize::MAX;
        let mut block_ms = None;
        let mut group = None;
        let mut is_acknowledged = false;
        while let Some(option) = args.get(at) {
            at += 1;
            let value = args.get(at);
            if is(option, "STREAMS") {
                let rest = args.len() - at;
                if rest == 0 {
                    return Err(Error::SYNTAX);
                }
                if rest % 2 == 1 {
                    return Err(Error::new(if is_of_group {
                        "ERR Unbalanced 'xreadgroup' list of streams: for each stream key an ID or '>' must be \
                         specified."
                    } else {
                        "ERR Unbalanced 'xread' list of streams: for each stream key an ID or '$' must be specified."
                    }));
                }
                let ids_at = at + rest / 2;
                let keys = &args[at..ids_at];
                return Ok(ReadArgs { count, block_ms, keys, ids_at, group, is_acknowledged });
            } else if is(option, "GROUP")
                && let [name, consumer, ..] = &args[at..]
            {
                if !is_of_group {
                    return Err(Error::new(
                        "ERR The GROUP option is only supported by XREADGROUP. You called XREAD instead.",
                    ));
                }
                group = Some((name, consumer));
                at += 1;
            } else if is(option, "NOACK") {
                if !is_of_group {
                    return Err(Error::new(
                        "ERR The NOACK option is only supported by XREADGROUP. You called XREAD instead.",
                    ));
                }
                is_acknowledged = true;
                continue;
            } else if is(option, "COUNT") {
                let wanted = integer(value.ok_or(Error::SYNTAX)?)?;
                count =
                    usize::try_from(wanted).ok().filter(|count| *count > 0).unwrap_or(usize::MAX);
            } else if is(option, "BLOCK") {
                if is_in_script && value.is_some() {
                    let name = args[0].escape_ascii();
                    let text = "command is not allowed with BLOCK option from scripts";
                    return Err(Error(format!("ERR {name} {text}").into()));
                }
                let refusal = Error::new("ERR timeout is not an integer or out of range");
                let wanted = integer(value.ok_or(Error::SYNTAX)?).map_err(|_| refusal)?;
                let negative = Error::new("ERR timeout is negative");
                block_ms = Some(u64::try_from(wanted).map_err(|_| negative)?);
            } else {
                return Err(Error::SYNTAX);
            }
            at += 1;
        }
        Err(Error::SYNTAX)
    }
}

pub(super) fn xread(view: &View<'_>, args: Args<'_>) -> Answer {
    let read = ReadArgs::read(args)?;
    let mut found = Vec::new();
    let mut elements = Elements::default();
    for (key, text) in read.keys.iter().zip(&args[read.ids_at..]) {
        let stream = view.get::<Stream>(key)?;
        let known = match &text[..] {
            b"$" => stream.map_or(Id::default(), |stream| stream.last),
            b">" => {
                return Err(Error::new(
                    "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.",
                ));
            }
            // `+` returns only the last entry, as in Redis 7.4 and later.
            b"+" if view.space.rules >= Rules::Level2 => {
                let top = stream.and_then(|stream| stream.top()?.id().previous());
                top.or(stream.map(|stream| stream.last)).unwrap_or_default()
            }
            // At feature level 1, `+` finds nothing if the most recently added entry was deleted.
            b"+" => match stream.map(|stream| stream.last.previous()) {
                Some(known) => known.ok_or(Error::new("ERR the stream last element ID is 0-0"))?,
                None => Id::default(),
            },
            _ => id(view.space.rules, text, 0)?,
        };
        let Some((stream, next)) = stream.zip(known.next()) else { continue };
        let entries = stream.from(next).take(read.count);
        let entries: Vec<Reply> = entries.map(|it| elements.next(|| entry_reply(it))).collect();
        if !entries.is_empty() {
            found.extend([Reply::text(key), Reply::Array(entries)]);
        }
    }
    Ok(if found.is_empty() { Reply::NullArray } else { Reply::Named(found) })
}

/// How many seconds XREAD or XREADGROUP may block: 0 means no limit, and `None` means that the command does not block.
/// Before blocking, the caller has to resolve the command's ids with [`known_ids`].
///
/// # Errors
/// If the arguments are invalid.
pub(super) fn block_seconds(args: Args<'_>) -> Result<Option<f64>, Error> {
    Ok(ReadArgs::read(args)?.block_ms.map(|ms| ms as f64 / 1000.0))
}

/// Checks the arguments of XREAD or XREADGROUP in a script, which may not use BLOCK.
pub(crate) fn check_in_script(args: Args<'_>) -> Result<(), Error> {
    ReadArgs::read_for(args, true).map(drop)
}

/// The consumer group of XREADGROUP; `None` for other commands.
pub fn consumer_group(args: Args<'_>) -> Option<&Bytes> {
    ReadArgs::read(args).ok()?.group.map(|(group, _)| group)
}

/// The arguments of XREAD, with each `$` replaced by the current last id of its stream.
pub fn known_ids(view: &View<'_>, args: Args<'_>) -> Vec<Bytes> {
    let mut known = args.to_vec();
    if let Ok(read) = ReadArgs::read(args) {
        for (key, text) in read.keys.iter().zip(&mut known[read.ids_at..]) {
            if *text == "$" {
                let stream = view.get::<Stream>(key).ok().flatten();
                *text = stream.map_or(Id::default(), |stream| stream.last).to_string().into();
            }
        }
    }
    known
}

/// The number of entries that XREAD or XREADGROUP may return according to its arguments.
pub(crate) fn read_max(args: Args<'_>) -> u64 {
    let Ok(read) = ReadArgs::read(args) else { return 0 };
    (read.count as u64).saturating_mul(read.keys.len() as u64)
}

/// The number of entries that XREAD or XREADGROUP returns.
pub(crate) fn read(view: &View<'_>, args: Args<'_>) -> usize {
    let Ok(read) = ReadArgs::read(args) else { return 0 };
    let all = read.keys.iter().zip(&args[read.ids_at..]);
    all.map(|(key, text)| unread(view, &read, key, text, read.count)).sum()
}

/// The number of entries of the stream at `key` after the id `text`, up to `count_max`.
pub(super) fn unread(
    view: &View<'_>,
    read: &ReadArgs<'_>,
    key: &[u8],
    text: &[u8],
    count_max: usize,
) -> usize {
    let Some(stream) = view.get::<Stream>(key).ok().flatten() else { return 0 };
    let group = read.group.and_then(|(name, consumer)| Some((stream.groups.get(name)?, consumer)));
    let known = match (text, group) {
        (b">", Some((group, _))) => group.last,
        // Only the consumer's own pending entries are read again.
        (_, Some((group, consumer))) => {
            return group
                .consumer(consumer)
                .map_or(0, |consumer| consumer.pending().min(count_max));
        }
        (b"$" | b"+" | b">", None) => return 0,
        (text, None) => id(view.space.rules, text, 0).unwrap_or(Id::MAX),
    };
    known.next().map_or(0, |next| stream.count_from(next, count_max))
}

/// Adds a COUNT option to an XREADGROUP that reads new entries. Returns:
/// - the new arguments;
/// - the index of the COUNT value in the new arguments;
/// - the number of entries requested per stream, and the largest number of unread entries in any of the streams.
///
/// Returns `None` if the command reads pending entries or names a stream twice.
pub(crate) fn counted_read(
    view: &View<'_>,
    args: Args<'_>,
) -> Option<(Vec<Bytes>, usize, [usize; 2])> {
    let read = ReadArgs::read(args).ok()?;
    let ids = &args[read.ids_at..];
    ids.iter().all(|id| id == ">").then_some(())?;
    // Partial replies are merged by stream name, so the names must be distinct.
    let is_repeated = |(at, key)| read.keys[..at].contains(key);
    (!read.keys.iter().enumerate().any(is_repeated)).then_some(())?;
    let unread = read.keys.iter().map(|key| unread(view, &read, key, b">", usize::MAX)).max()?;
    // Append COUNT after the other options, so that it overrides any earlier COUNT.
    let (options, streams) = args.split_at(read.ids_at - read.keys.len() - 1);
    let count = [Bytes::from_static(b"COUNT"), Bytes::new()];
    let counts = [read.count.min(i64::MAX as usize), unread];
    Some(([options, &count, streams].concat(), options.len() + 1, counts))
}

/// The keys of XREAD and XREADGROUP.
pub(super) fn keys_of(_rules: Rules, args: Args<'_>) -> Vec<&Bytes> {
    ReadArgs::read(args).map_or(Vec::new(), |read| read.keys.iter().collect())
}
