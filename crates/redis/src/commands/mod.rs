//! The implementations of all commands, with one file per group.
//!
//! A row of a table contains the name, the number of arguments (including the name; a negative number is a minimum),
//! the function, the flags, the positions of the keys, and a description.

mod bitfield;
mod bits;
mod combine;
mod dump;
mod geo;
mod groups;
mod hashes;
mod keys;
pub(crate) mod lcs;
mod lists;
mod loglog;
mod ranges;
mod scan;
mod session;
mod sets;
mod sort;
mod sorted;
mod streams;
mod strings;
mod subcommands;
mod xgroup;
mod xread;

pub(crate) use crate::command::{Args, Group, Spec};
use crate::keyspace::View;
use crate::reply::Error;
use crate::rules::Rules;
use bytes::Bytes;

/// Defines a table of commands.
macro_rules! table {
    ($($name:literal, $arity:literal, $run:expr, [$($flag:ident)*], ($first:literal $last:literal $step:literal), $about:literal;)*) => {
        &[$(crate::command::Spec {
            name: $name,
            arity: $arity,
            run: $run,
            flags: crate::command::own_flags(&$run) $(| crate::command::flag::$flag)*,
            keys: crate::command::Keys { first: $first, last: $last, step: $step },
            about: $about,
        }),*]
    };
}
pub(crate) use hashes::{DRAWN_MAX, REPEATING_COUNT_MAX};
pub use lists::timeout_seconds;
pub(crate) use lists::trims as list_trims;
pub(crate) use ranges::removals;
pub(crate) use streams::trims as stream_trims;
pub(crate) use strings::returned_bytes;
pub use subcommands::{check_subcommand, find_subcommand, full_name, full_names, subcommands_of};
pub(crate) use table;
pub use xread::{block_seconds, consumer_group, known_ids};
pub(crate) use xread::{check_in_script, counted_read, read, read_max};

/// All commands by group.
pub(crate) const ALL: &[(Group, &[Spec])] = &[
    (Group::String, strings::TABLE),
    (Group::Generic, keys::TABLE),
    (Group::Generic, dump::TABLE),
    (Group::Generic, scan::TABLE),
    (Group::Generic, sort::TABLE),
    (Group::Hash, hashes::TABLE),
    (Group::List, lists::TABLE),
    (Group::Set, sets::TABLE),
    (Group::SortedSet, sorted::TABLE),
    (Group::SortedSet, ranges::TABLE),
    (Group::SortedSet, combine::TABLE),
    (Group::Stream, streams::TABLE),
    (Group::Stream, groups::TABLE),
    (Group::Geo, geo::TABLE),
    (Group::Hyperloglog, loglog::TABLE),
    (Group::Bitmap, bits::TABLE),
    (Group::Bitmap, bitfield::TABLE),
    (Group::Connection, session::CONNECTION),
    (Group::Pubsub, session::PUBSUB),
    (Group::Scripting, session::SCRIPTING),
    (Group::Server, session::SERVER),
    (Group::Transactions, session::TRANSACTIONS),
];

/// Whether an argument equals this word, ignoring case.
pub(crate) fn is(arg: &[u8], word: &str) -> bool {
    arg.eq_ignore_ascii_case(word.as_bytes())
}

/// Parses `args`, which may only contain the option `word`, and returns its value. As in Redis, the last value of a
/// repeated option applies. At level 1, repeated options are refused.
pub(crate) fn option_value<T>(
    args: Args<'_>,
    word: &str,
    rules: Rules,
    parse: impl Fn(&Bytes) -> Result<T, Error>,
) -> Result<Option<T>, Error> {
    if args.len() > 2 && rules < Rules::Level2 {
        return Err(Error::SYNTAX);
    }
    let (options, rest) = args.as_chunks::<2>();
    let mut last = None;
    for [option, value] in options {
        if !is(option, word) {
            return Err(Error::SYNTAX);
        }
        last = Some(parse(value)?);
    }
    if rest.is_empty() { Ok(last) } else { Err(Error::SYNTAX) }
}

/// Redis's error for an unknown subcommand or a wrong number of arguments.
pub(crate) fn unknown_subcommand(command: &str, part: &str) -> Error {
    let text = "unknown subcommand or wrong number of arguments for";
    Error(format!("ERR {text} '{part}'. Try {command} HELP.").into())
}

/// The position of the MAXLEN or MINID option in XADD or XTRIM.
fn trim_at(args: Args<'_>) -> Option<usize> {
    let mut options = args.iter().enumerate().skip(2);
    let (at, option) = options.find(|(_, arg)| !is(arg, "NOMKSTREAM"))?;
    (is(option, "MAXLEN") || is(option, "MINID")).then_some(at)
}

/// Whether XADD or XTRIM removes few entries: either none, or a limited number because of `~`.
pub(crate) fn trims_few(name: &str, args: Args<'_>) -> bool {
    let is_approximate = |at: usize| {
        let has_limit = args.get(at + 3).is_some_and(|arg| is(arg, "LIMIT"));
        args.get(at + 1).is_some_and(|arg| &arg[..] == b"~") && !has_limit
    };
    matches!(name, "xadd" | "xtrim") && trim_at(args).is_none_or(is_approximate)
}

/// The number of elements that a command returns, stores or removes, if it can be computed cheaply.
pub(crate) fn affected(view: &View<'_>, name: &str, args: Args<'_>) -> usize {
    match name {
        "lrange" | "ltrim" => lists::affected(view, args),
        "xrange" | "xrevrange" => streams::returned(view, args),
        "xadd" | "xtrim" if trims_few(name, args) => 0,
        "xadd" | "xtrim" => streams::trimmed(view, args),
        _ => ranges::affected(view, name, args),
    }
}

/// The keys of a command with movable keys: either an argument gives their number, or they follow an option.
pub(crate) fn movable_keys<'a>(rules: Rules, name: &str, args: Args<'a>) -> Vec<&'a Bytes> {
    // The position of the argument with the number of keys, and the positions of further keys.
    let (count_at, fixed): (usize, &[usize]) = match name {
        "eval" | "evalsha" | "eval_ro" | "evalsha_ro" | "blmpop" | "bzmpop" => (2, &[]),
        "zunionstore" | "zinterstore" | "zdiffstore" => (2, &[1]),
        "sort" => return sort::keys_of(args),
        "xread" | "xreadgroup" => return xread::keys_of(args),
        "georadius" | "georadiusbymember" if rules < Rules::Level2 => {
            return geo::keys_at_level_1(args);
        }
        "georadius" | "georadiusbymember" => return geo::keys_of(args),
        _ => (1, &[]),
    };
    let count = args.get(count_at).and_then(|count| std::str::from_utf8(count).ok()?.parse().ok());
    let counted = args.iter().skip(count_at + 1).take(count.unwrap_or(0));
    fixed.iter().filter_map(|at| args.get(*at)).chain(counted).collect()
}
