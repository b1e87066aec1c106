//! The sources of backups.
//!
//! - `export`: snapshots in etcd's format.
//! - `continuous`: the log and copies of the state, for continuous backups.

pub(super) mod continuous;
pub(super) mod export;

use std::sync::Arc;

use super::Reads;
use crate::raft::Node;

/// Produces what backups consist of.
pub struct Backups {
    pub(super) node: Arc<Node>,
    pub(super) reads: Arc<Reads>,
}
