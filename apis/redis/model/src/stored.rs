//! Estimates how much a command stores, so that a member can reserve the space before it proposes the command.
//!
//! Only the arguments count, because `apply` enforces the limits on what a command copies or expands.

use bytes::Bytes;

use crate::command::checked;
use crate::commands::args::is;
use crate::spec::{Unit, flag};

/// Whether a command is a script or SORT, whose arguments do not tell whether it adds data.
pub fn is_open_ended(args: &[Bytes]) -> bool {
    checked(args).is_ok_and(|spec| matches!(spec.unit, Unit::Script | Unit::Sorted(_)))
}

/// The disk space that a member reserves for a command.
///
/// No space is reserved for the commands that Redis accepts at its memory limit, so that locks can be renewed on a full
/// disk.
pub fn reserved_bytes(args: &[Bytes]) -> u64 {
    /// The length of an argument, and its part of a record's header.
    const ARGUMENT_BYTES: usize = 64;
    let Ok(spec) = checked(args) else { return 0 };
    let deletes = matches!(spec.unit, Unit::Dismissed(_))
        && (is(&args[1], "DESTROY") || is(&args[1], "DELCONSUMER"));
    if deletes || !spec.is(flag::DENYOOM) && !spec.is_script() {
        return 0;
    }
    args.iter().map(|argument| (argument.len() + ARGUMENT_BYTES) as u64).sum()
}
