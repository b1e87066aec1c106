//! The state machine alone, without a process. It runs at the latest feature level, and its entries have limits.

mod bench;
pub(crate) mod model;
mod script;
mod scripts;

use std::sync::Arc;

use bytes::Bytes;
use quorate::level::LATEST;
use quorate::pb::quorate::command::command::Body;
use quorate::pb::quorate::command::{Command, RaiseLevel};
use quorate::state::{Applied, ApplyOptions, CommittedEntry, Limits, Options, Position, State};
use quorate::storage::{Backend, StorageError};

/// Limits that no test reaches by accident.
pub(crate) const AMPLE: Limits = Limits {
    steps: 1_500_000_000,
    scratch_bytes: 1 << 30,
    memory_bytes: 0,
    disk_bytes: 1 << 40,
    disk_reserve_bytes: 1 << 20,
    etcd_bytes: 1 << 30,
    etcd_with_history_bytes: 1 << 30,
    redis_bytes: 1 << 30,
    zookeeper_bytes: 1 << 30,
    dynamodb_bytes: 1 << 30,
    reserve_bytes: 64 << 10,
};

/// A state at the latest feature level in `backend`, which is empty. Its next entry has the index 1.
pub(crate) fn new_state(backend: Arc<dyn Backend>, value_cache_bytes: usize) -> State {
    let mut state = State::open(backend, Options { value_cache_bytes }).unwrap();
    let raise = RaiseLevel { level: LATEST.0, incarnation: 7, ..RaiseLevel::default() };
    run_entry(&mut state, Position::default(), 0, [&Body::RaiseLevel(raise).into()]).unwrap();
    state
}

/// An entry with [`AMPLE`] limits and a time of day.
pub(crate) fn entry<C>(at: Position, time_unix_ms: u64, commands: C) -> CommittedEntry<C> {
    let time_of_day_ms = time_unix_ms.max(1);
    let limits = Some(AMPLE);
    CommittedEntry { at, payload: Bytes::new(), time_unix_ms, time_of_day_ms, limits, commands }
}

/// Applies an [`entry`], and awaits all results.
pub(crate) fn run_entry<'c>(
    state: &mut State,
    at: Position,
    time_unix_ms: u64,
    commands: impl IntoIterator<Item = &'c Command>,
) -> Result<Vec<Applied>, StorageError> {
    let commands = commands.into_iter().map(|command| (command, true));
    state.apply(entry(at, time_unix_ms, commands), ApplyOptions::default())
}
