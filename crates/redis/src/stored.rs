//! Upper bounds for how much data a command stores, so that a member can refuse a command that does not fit on its
//! disk.
//!
//! A bound covers the net growth of the records: the bytes that a command adds, minus the size of the records that it
//! replaces. A change of one element rewrites the record that contains the element, and the old record stays on the
//! disk for a while. The bounds do not include this temporary space. Commands that only remove data have a bound of 0.

use bytes::Bytes;

use crate::command::find;
use crate::commands::args::is;
use crate::keyspace::View;
use crate::keyspace::chunked::{STRING_BYTES_MAX, WHOLE_BYTES_MAX};
use crate::keyspace::entry::Entry;
use crate::keyspace::list::List;
use crate::number::integer;
use crate::spec::{Args, Group, Run, Spec, flag};
use crate::{Rules, commands, rdb};

/// The bytes that the storage adds to each record: its storage key and a header.
pub const RECORD_OVERHEAD_BYTES: u64 = 32;

/// The overhead of each argument or element, in addition to its bytes: its length, and its share of a record's
/// overhead.
const ELEMENT_BYTES: u64 = 64;
/// The growth when a small collection is divided into parts.
const DIVISION_BYTES: u64 = 2048;
/// The size of the record for one chunk of a long string, rounded up.
const CHUNK_BYTES: u64 = 4200;
/// The longest result of INCRBYFLOAT.
const FLOAT_BYTES: u64 = 5 * 1024;
/// The size of a HyperLogLog with all its registers, rounded up.
const SKETCH_BYTES: u64 = 13 * 1024;

/// What determines how much a command makes the records grow.
#[derive(Debug, Clone, Copy)]
enum Growth {
    /// The command stores nothing.
    None,
    /// The command's arguments, plus this many bytes.
    Arguments(u64),
    /// The command's arguments twice, because the name of a field is stored with its value and with its deadline.
    ArgumentsTwice,
    /// The offset at which the command writes into a string.
    Offset,
    /// The element that the command moves out of a list. A move can add data, because the record of the source list may
    /// keep a copy of the element.
    Moved,
    /// The keys that the command reads.
    Sources,
    /// The longest string that the command reads.
    Longest,
    /// The keys that SORT looks up with its GET patterns.
    Patterns,
    /// The value in the command's payload.
    Payload,
    /// The entries that become pending.
    Delivered,
    /// The pending entries that the command claims.
    Claimed,
    /// The commands that the script calls.
    Script,
}

fn growth(spec: &Spec, group: Group, args: Args<'_>) -> Growth {
    if !matches!(spec.run, Run::Write(_)) {
        return Growth::None;
    }
    let has = |option: &str| args[2..].iter().any(|word| is(word, option));
    match spec.name {
        "del" | "unlink" | "getdel" | "flushdb" | "flushall" | "swapdb" | "persist" | "hdel"
        | "srem" | "spop" | "lpop" | "rpop" | "blpop" | "brpop" | "lmpop" | "blmpop" | "lrem"
        | "ltrim" | "zrem" | "zpopmin" | "zpopmax" | "bzpopmin" | "bzpopmax" | "zmpop"
        | "bzmpop" | "zremrangebyrank" | "zremrangebyscore" | "zremrangebylex" | "xdel"
        | "xtrim" | "xack" | "hgetdel" | "hpersist" | "publish" | "spublish" => Growth::None,
        "xgroup" if is(&args[1], "DESTROY") || is(&args[1], "DELCONSUMER") => Growth::None,
        "script" if !is(&args[1], "LOAD") => Growth::None,
        "sort" if !has("STORE") => Growth::None,
        "georadius" | "georadiusbymember" if !has("STORE") && !has("STOREDIST") => Growth::None,
        "sort" if has("GET") => Growth::Patterns,
        "hsetex" => Growth::ArgumentsTwice,
        "append" => Growth::Arguments(2 * CHUNK_BYTES),
        "incrbyfloat" | "hincrbyfloat" => Growth::Arguments(FLOAT_BYTES + DIVISION_BYTES),
        "pfadd" | "pfmerge" | "pfcount" => Growth::Arguments(SKETCH_BYTES),
        "setrange" | "setbit" | "bitfield" => Growth::Offset,
        "lmove" | "blmove" | "rpoplpush" | "brpoplpush" => Growth::Moved,
        "bitop" => Growth::Longest,
        "restore" => Growth::Payload,
        "xreadgroup" => Growth::Delivered,
        "xautoclaim" => Growth::Claimed,
        "eval" | "evalsha" => Growth::Script,
        _ if spec.sources_and_targets::<()>(&[]).is_some() => Growth::Sources,
        _ if matches!(group, Group::String | Group::Generic) => Growth::Arguments(0),
        _ => Growth::Arguments(DIVISION_BYTES),
    }
}

/// Looks up a command and its kind of growth. Returns `None` if the command is unknown or has the wrong number of
/// arguments.
fn classified(args: Args<'_>) -> Option<(&'static Spec, Growth)> {
    let (spec, group) = find(args.first()?).filter(|(spec, _)| spec.takes(args.len()))?;
    Some((spec, growth(spec, group, args)))
}

/// The growth for storing the arguments and `more` further bytes. It includes the overhead of long values, which are
/// split into records of about 4 KiB.
fn with_arguments(args: Args<'_>, more: u64) -> u64 {
    let arguments: u64 = args.iter().map(|argument| argument.len() as u64 + ELEMENT_BYTES).sum();
    let bytes = arguments.saturating_add(more);
    bytes.saturating_add(bytes / 64)
}

/// Like [`View::stored_bytes_max`], but without access to the keys. Returns `None` if the bound depends on the keys.
pub fn fixed_bytes_max(args: &[Bytes]) -> Option<u64> {
    match classified(args) {
        None | Some((_, Growth::None)) => Some(0),
        Some((_, Growth::Arguments(more))) => Some(with_arguments(args, more)),
        Some((_, Growth::ArgumentsTwice)) => Some(2 * with_arguments(args, DIVISION_BYTES)),
        Some(_) => None,
    }
}

/// Whether a command is a script or a SORT with patterns. The upper bounds of these commands are far more space than a
/// member can reserve, so [`Keyspace::set_room`](crate::Keyspace::set_room) limits their growth instead.
pub fn is_open_ended(args: &[Bytes]) -> bool {
    matches!(classified(args), Some((_, Growth::Script | Growth::Patterns)))
}

/// The disk space that a member reserves for a command in database `number`. Returns `None` if the space depends on the
/// keys and `view` is `None`.
///
/// No space is reserved for the commands that Redis accepts at its memory limit, so that locks can be renewed on a full
/// disk. For [open-ended](is_open_ended) commands, only the arguments count.
pub fn reserved_bytes(view: Option<&View<'_>>, number: usize, args: &[Bytes]) -> Option<u64> {
    match classified(args) {
        Some((_, Growth::Script | Growth::Patterns)) => Some(with_arguments(args, 0)),
        Some((spec, _)) if spec.is(flag::DENYOOM) => {
            fixed_bytes_max(args).or_else(|| Some(view?.stored_bytes_max(number, args)))
        }
        _ => Some(0),
    }
}

impl View<'_> {
    /// An upper bound for how many bytes the records grow if the command is executed on the current keys of database
    /// `number`.
    ///
    /// Scripts, and SORT with GET and STORE, are limited only by `maxmemory`. Their bounds are therefore gigabytes by
    /// default, or `u64::MAX`. That is far too much disk space to reserve for each call.
    pub fn stored_bytes_max(&self, number: usize, args: &[Bytes]) -> u64 {
        let Some((spec, growth)) = classified(args) else { return 0 };
        let view = self.of(number);
        let sources = || {
            let keys = spec.keys_of(args);
            let [sources, _] = spec.sources_and_targets(&keys).unwrap_or_default();
            sources.iter().filter_map(|key| view.entry(key)).collect::<Vec<_>>()
        };
        let memory = |entry: &Entry| entry.bytes() as u64;
        let room = || self.space.bytes_max_within();
        let more = match growth {
            Growth::None => return 0,
            Growth::Arguments(more) => return with_arguments(args, more),
            Growth::ArgumentsTwice => return 2 * with_arguments(args, DIVISION_BYTES),
            Growth::Offset => view.filled_bytes_max(spec, args),
            Growth::Moved => {
                let list = view.get::<List>(&args[1]).ok().flatten();
                let ends =
                    list.into_iter().flat_map(|it| [it.iter().next(), it.iter().next_back()]);
                ends.flatten().map(|element| element.len() as u64).max().unwrap_or(0)
            }
            Growth::Sources => sources().into_iter().map(memory).sum(),
            Growth::Longest => sources().into_iter().map(memory).max().unwrap_or(0),
            Growth::Patterns => {
                let elements: u64 = sources().iter().map(|entry| entry.len() as u64).sum();
                room().saturating_add(elements * args.len() as u64)
            }
            Growth::Payload => rdb::stored_bytes_max(&args[3], self.space) as u64,
            Growth::Delivered => {
                // Count the consumer's name once per stream, because the consumer may be created in each.
                let name = args.iter().map(Bytes::len).max().unwrap_or(0) as u64;
                let streams = spec.keys_of(args).len() as u64;
                commands::read(&view, args) as u64 * ELEMENT_BYTES
                    + streams * (name + 2 * DIVISION_BYTES)
            }
            Growth::Claimed => {
                let counts = args[6..].iter().filter_map(|count| integer(count).ok());
                let count = counts.max().map_or(100, i64::unsigned_abs);
                count.saturating_mul(ELEMENT_BYTES).min(view.entry(&args[1]).map_or(0, memory))
            }
            // Double the memory limit: a script's last command may begin when the keys are just below the limit, and
            // then double their size.
            Growth::Script => {
                room().saturating_mul(2).saturating_add(self.space.script_limits().memory as u64)
            }
        };
        with_arguments(args, more.saturating_add(DIVISION_BYTES))
    }

    /// An upper bound for the zero bytes with which SETRANGE, SETBIT or BITFIELD pads the data that it writes.
    fn filled_bytes_max(&self, spec: &Spec, args: Args<'_>) -> u64 {
        if self.space.rules >= Rules::Level2 {
            // Each write takes at least two arguments and fills at most two chunks, so there is at most one chunk per
            // argument. Chunks that are not written have no records.
            let chunks = args.len().min(STRING_BYTES_MAX / 4096) as u64;
            return WHOLE_BYTES_MAX as u64 + chunks * CHUNK_BYTES;
        }
        let offset = integer(&args[args.len().min(3) - 1]).map_or(0, i64::unsigned_abs);
        let bytes = match spec.name {
            "setrange" => offset,
            "setbit" => offset / 8,
            _ => u64::MAX,
        };
        bytes.min(STRING_BYTES_MAX as u64)
    }
}
