//! The sources of backups.
//!
//! - `export`: snapshots in etcd's format.
//! - `continuous`: the log and copies of the state, for continuous backups.
//! - `records`: when each backup has last succeeded.

pub(super) mod continuous;
pub(super) mod export;
pub(super) mod records;

use std::sync::Arc;

use quorate_raft::Node;

use super::Reads;

/// Produces what backups consist of.
pub struct Backups {
    pub(super) node: Arc<Node>,
    pub(super) reads: Arc<Reads>,
    /// Clients read the log one at a time, because an entry's size is known only once it is in memory.
    pub(super) log_reader: tokio::sync::Mutex<()>,
}
