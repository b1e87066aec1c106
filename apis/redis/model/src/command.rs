//! The table of all commands, and the lookup by name.

use std::sync::LazyLock;

use crate::commands::{
    bitfield, bits, combine, compare, dump, field_expiry, geo, groups, hashes, keys, lists, loglog,
    ranges, scan, session, sets, sort, sorted, streams, strings,
};
use crate::keyspace::Work;
use crate::reply::{Answer, Error};
use crate::spec::Run::Write;
use crate::spec::{ByName, table};
use crate::{Rules, script};

pub use crate::spec::{Args, Group, KeyUse, Keys, Run, Spec, flag};

/// All commands by group.
const ALL: &[(Group, &[Spec])] = &[
    (Group::String, strings::TABLE),
    (Group::String, compare::TABLE),
    (Group::Generic, keys::TABLE),
    (Group::Generic, dump::TABLE),
    (Group::Generic, scan::TABLE),
    (Group::Generic, sort::TABLE),
    (Group::Hash, hashes::TABLE),
    (Group::Hash, field_expiry::TABLE),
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
    (Group::Scripting, SCRIPTING),
    (Group::Server, session::SERVER),
    (Group::Transactions, session::TRANSACTIONS),
];

const SCRIPTING: &[Spec] = table! {
    "eval", -3, Write(eval), [NOSCRIPT STALE], (0 0 0, Counted(2)), Updates, Script, Never, Level1, "Executes a script.";
    "evalsha", -3, Write(evalsha), [NOSCRIPT STALE], (0 0 0, Counted(2)), Updates, Script, Never, Level1, "Executes a loaded script by its checksum.";
    "eval_ro", -3, Write(eval), [NOSCRIPT STALE], (0 0 0, Counted(2)), Updates, Script, Never, Level1, "Executes a read-only script.";
    "evalsha_ro", -3, Write(evalsha), [NOSCRIPT STALE], (0 0 0, Counted(2)), Updates, Script, Never, Level1, "Executes a loaded read-only script by its checksum.";
    "script", -2, Write(script::script), [NOSCRIPT], (0 0 0), Updates, Arguments, Never, Level1, "Manages loaded scripts.";
};

/// Runs EVAL. Passes [`find`] to the script, so that it can look up the commands that it calls.
fn eval(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    script::eval(work, args, find)
}

fn evalsha(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    script::evalsha(work, args, find)
}

static BY_NAME: LazyLock<ByName<(&'static Spec, Group)>> = LazyLock::new(|| {
    let all = ALL.iter().flat_map(|(group, specs)| specs.iter().map(|spec| (spec, *group)));
    all.map(|(spec, group)| (spec.name.as_bytes(), (spec, group))).collect()
});

/// The length of the longest command name.
const NAME_BYTES_MAX: usize = 24;

/// Finds a command and its group. The name is case-insensitive.
pub fn find(name: &[u8]) -> Option<(&'static Spec, Group)> {
    let mut lower = [0; NAME_BYTES_MAX];
    let lower = lower.get_mut(..name.len())?;
    lower.copy_from_slice(name);
    lower.make_ascii_lowercase();
    BY_NAME.get(&*lower).copied()
}

/// All commands with their groups.
pub fn all() -> impl Iterator<Item = (&'static Spec, Group)> {
    ALL.iter().flat_map(|(group, specs)| specs.iter().map(|spec| (spec, *group)))
}

/// Redis's error for an unknown command.
pub fn unknown(args: Args<'_>) -> Error {
    const SHOWN_BYTES_MAX: usize = 128;
    let printed = |text: &[u8]| text[..text.len().min(SHOWN_BYTES_MAX)].escape_ascii().to_string();
    let mut shown = String::new();
    for arg in args.iter().skip(1) {
        if shown.len() >= SHOWN_BYTES_MAX {
            break;
        }
        let left = SHOWN_BYTES_MAX - shown.len();
        shown += &format!("'{}' ", arg[..arg.len().min(left)].escape_ascii());
    }
    let name = args.first().map_or(String::new(), |name| printed(name));
    Error(format!("ERR unknown command '{name}', with args beginning with: {shown}").into())
}

/// Whether a SET has a condition on the current value, such as IFEQ.
pub fn compares_value(args: Args<'_>) -> bool {
    args.iter().skip(3).any(|option| compare::Comparison::named(option).is_some())
}

/// The command that `args` calls.
///
/// # Errors
/// If the command is unknown or has the wrong number of arguments.
pub fn checked(args: Args<'_>) -> Result<&'static Spec, Error> {
    checked_at(Rules::default(), args)
}

/// Like [`checked`], but treats a command as unknown if the feature level of `rules` does not include it.
pub(crate) fn checked_at(rules: Rules, args: Args<'_>) -> Result<&'static Spec, Error> {
    let found = args.first().and_then(|name| find(name));
    let (spec, _) = found.filter(|(spec, _)| spec.since <= rules).ok_or_else(|| unknown(args))?;
    if spec.takes(args.len()) { Ok(spec) } else { Err(Error::wrong_number(spec.name)) }
}
