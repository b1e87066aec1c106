//! No client can stop the cluster, or make another client lose its lock.

mod bad_input;
mod client_memory;
mod every_command;
mod fair_shares;
pub(crate) mod full_disk;
mod full_history;
mod full_memory;
mod large_changes;
mod liveness;
mod long_entries;
mod one_object;
mod remedies;
mod shares;
mod small_cluster;
mod turns;
