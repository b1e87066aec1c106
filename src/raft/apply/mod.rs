//! Applies committed entries to the state, and keeps the state on disk.
//!
//! - `state_machine`: applies committed entries
//! - `state_lock`: the lock around the state, which never blocks the raft thread for long
//! - `state_dir`: where the state is stored
//! - `backlog_limit`: waits while the storage has too much to write
//! - `large_entry`: whether a large entry is being decoded or stored
//! - `disk_watch`: whether an entry's reads advance or hang
//! - `checkpoints`: makes the state durable and purges the log
//! - `unapplied`: looks ahead at commands that are not applied yet

pub(super) mod backlog_limit;
pub(super) mod checkpoints;
pub(super) mod disk_watch;
pub(super) mod large_entry;
pub(super) mod state_dir;
pub(super) mod state_lock;
pub(super) mod state_machine;
pub(super) mod unapplied;
