//! Recovery from a damaged or restored log, and from entries that crash members.
//!
//! - `rejoin`: a restarted member finds out which entries it must have before it may vote
//! - `regression`: the leader finds out that a running follower has lost entries
//! - `applied_marker`: records which entries a member has ever applied
//! - `replay_marker`: records in which command a member has crashed
//! - `crashing_entry`: the members agree to skip that command, or to install the snapshot of a member that has applied
//!   it
//! - `past_entry`: serves that snapshot, and purges the entry

pub(super) mod applied_marker;
pub(super) mod crashing_entry;
mod past_entry;
pub(super) mod regression;
pub(super) mod rejoin;
pub(super) mod replay_marker;
