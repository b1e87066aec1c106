//! Estimates how much a command stores, so that a member can reserve the space before it proposes the command.
//!
//! From feature level 4 on, only the arguments count, because `apply` enforces the limits. Below that level, the
//! estimate is all that keeps a command from filling the members, so it also covers what the command copies or expands.

use bytes::Bytes;

use crate::command::checked;
use crate::commands::args::is;
use crate::keyspace::View;
use crate::spec::{Unit, flag};
use crate::{Rules, rdb};

/// Whether a command is a script or SORT, whose growth cannot be estimated. At feature level 3,
/// [`Keyspace::set_room`](crate::Keyspace::set_room) limits it instead.
pub fn is_open_ended(args: &[Bytes]) -> bool {
    checked(args).is_ok_and(|spec| matches!(spec.unit, Unit::Script | Unit::Sorted(_)))
}

/// The disk space that a member reserves for a command in database `number`. Returns `None` if the space may depend on
/// the keys and `view` is `None`.
///
/// No space is reserved for the commands that Redis accepts at its memory limit, so that locks can be renewed on a full
/// disk.
pub fn reserved_bytes(view: Option<&View<'_>>, number: usize, args: &[Bytes]) -> Option<u64> {
    /// The length of an argument, and its part of a record's header.
    const ARGUMENT_BYTES: usize = 64;
    /// The record of a chunk of a long string.
    const CHUNK_BYTES: usize = 4200;
    let Ok(spec) = checked(args) else { return Some(0) };
    let deletes = matches!(spec.unit, Unit::Dismissed(_))
        && (is(&args[1], "DESTROY") || is(&args[1], "DELCONSUMER"));
    if deletes || !spec.is(flag::DENYOOM) && !spec.is_script() {
        return Some(0);
    }
    let contained: usize = args.iter().map(|argument| argument.len() + ARGUMENT_BYTES).sum();
    let expands = matches!(spec.unit, Unit::Payload | Unit::CopiedKibiByte(_))
        || spec.sources_and_targets(args).is_some();
    if !expands || view?.space.rules >= Rules::Level4 {
        return Some(contained as u64);
    }
    let view = view?.of(number);
    let keys = spec.keys_of(args);
    let more = match (spec.unit, spec.sources_and_targets(&keys)) {
        (Unit::Payload, _) => rdb::stored_bytes_max(&args[3], view.space),
        (_, None) => args.len() * CHUNK_BYTES,
        (_, Some([_, []])) => 0,
        (unit, Some([sources, _])) => {
            let sizes = sources.iter().filter_map(|key| Some(view.entry(key)?.bytes()));
            if matches!(unit, Unit::StoredKibiByte { .. }) {
                sizes.max().unwrap_or(0)
            } else {
                sizes.sum()
            }
        }
    };
    Some((contained + more) as u64)
}
