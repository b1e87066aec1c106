//! The state machine alone, without a process.

mod bench;
pub(crate) mod model;
mod script;
mod scripts;

use quorate::pb::quorate::command::Command;
use quorate::state::{Applied, ApplyOptions, CommittedEntry, Position, State};
use quorate::storage::StorageError;

/// Applies an entry without limits and without a time of day, and awaits all results.
pub(crate) fn run_entry<'c>(
    state: &mut State,
    at: Position,
    time_unix_ms: u64,
    commands: impl IntoIterator<Item = &'c Command>,
) -> Result<Vec<Applied>, StorageError> {
    let commands = commands.into_iter().map(|command| (command, true));
    let entry = CommittedEntry {
        at,
        payload: bytes::Bytes::new(),
        time_unix_ms,
        time_of_day_ms: 0,
        limits: None,
        commands,
    };
    state.apply(entry, ApplyOptions::default())
}
