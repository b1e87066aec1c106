//! ZooKeeper's tree and sessions: a data model without revisions and history.
//!
//! The crate `crates/zookeeper` contains the nodes, sessions and commands. Permissions are defined by the access
//! control lists of the nodes, and are checked by the tree itself.

use quorate_storage::StorageError;
use quorate_zookeeper::{Command, Notice, Tree};

use crate::command::unknown_command;
use crate::models::kind::ModelKind;
use crate::models::store::{self, StoredModel};
use crate::{Response, State};

impl StoredModel for Tree {
    const KIND: ModelKind = ModelKind::ZooKeeper;
}

impl State {
    /// ZooKeeper's tree with its sessions.
    pub fn zookeeper(&self) -> &Tree {
        &self.models.zookeeper.model
    }

    /// An upper bound of the bytes that an encoded command stores if it is applied to the current state; 0 if the
    /// command only frees space. See [`Tree::stored_bytes_max`].
    pub(crate) fn zookeeper_stored_bytes_max(&self, encoded: &[u8]) -> u64 {
        let stored = |command| self.models.zookeeper.model.stored_bytes_max(&command);
        store::with_chunk_keys(Command::decode(encoded).map_or(0, stored))
    }

    /// The events of ZooKeeper nodes and sessions since the last call, in order.
    pub fn take_zookeeper_notices(&mut self) -> Vec<Notice> {
        self.models.zookeeper.take_notices()
    }

    pub(crate) fn apply_zookeeper(&mut self, encoded: &[u8]) -> Result<Response, StorageError> {
        let command = Command::decode(encoded).ok_or_else(unknown_command)?;
        self.models.zookeeper.begin(self.time_unix_ms, self.cluster.incarnation);
        Ok(Response::ZooKeeper(self.models.zookeeper.model.apply(&command)))
    }
}
