//! The implementations of the commands, with one file per group. Each file defines its own rows of the command table,
//! and the module `command` combines them.
//!
//! The helper modules `args` and `subcommands` are shared by several groups, and `entries` is shared by the stream
//! commands. `key_positions` finds the keys of a command.

pub(crate) mod args;
pub(crate) mod bitfield;
pub(crate) mod bits;
pub(crate) mod combine;
pub(crate) mod compare;
pub(crate) mod dump;
mod entries;
pub(crate) mod field_expiry;
pub(crate) mod geo;
pub(crate) mod groups;
pub(crate) mod hashes;
mod key_positions;
pub(crate) mod keys;
pub(crate) mod lcs;
pub(crate) mod lists;
pub(crate) mod loglog;
pub(crate) mod ranges;
pub(crate) mod scan;
pub(crate) mod session;
pub(crate) mod sets;
pub(crate) mod sort;
pub(crate) mod sorted;
pub(crate) mod streams;
pub(crate) mod strings;
pub(crate) mod subcommands;
mod xgroup;
mod xread;

use crate::keyspace::View;
use crate::spec::Args;

pub(crate) use hashes::{DRAWN_MAX, REPEATING_COUNT_MAX};

pub(crate) use lists::trims as list_trims;
pub(crate) use ranges::removals;
pub(crate) use streams::{trims as stream_trims, trims_few};
pub(crate) use strings::returned_bytes;
pub use subcommands::{check_subcommand, find_subcommand, full_name, full_names, subcommands_of};
pub(crate) use xread::{check_in_script, counted_read, read, read_max};
pub use xread::{consumer_group, known_ids};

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
