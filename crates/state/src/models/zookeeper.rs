//! ZooKeeper's tree and sessions: a data model without revisions and history.
//!
//! The crate `apis/zookeeper/model` contains the nodes, sessions and commands. Permissions are defined by the access
//! control lists of the nodes, and are checked by the tree itself.

use quorate_storage::StorageError;
use quorate_zookeeper::{Command, Notice, Tree};

use crate::command::unknown_command;
use crate::models::kind::ModelKind;
use crate::models::store::StoredModel;
use crate::{RequestError, Response, State};

impl StoredModel for Tree {
    const KIND: ModelKind = ModelKind::ZooKeeper;
}

impl State {
    /// ZooKeeper's tree with its sessions.
    pub fn zookeeper(&self) -> &Tree {
        &self.models.zookeeper.model
    }

    /// The events of ZooKeeper nodes and sessions since the last call, in order.
    pub fn take_zookeeper_notices(&mut self) -> Vec<Notice> {
        self.models.zookeeper.take_notices()
    }

    pub(crate) fn apply_zookeeper(
        &mut self,
        encoded: &[u8],
    ) -> Result<Result<Response, RequestError>, StorageError> {
        let command = Command::decode(encoded).ok_or_else(unknown_command)?;
        self.models.zookeeper.begin(self.time_unix_ms, self.cluster.incarnation);
        let outcome = self.models.zookeeper.model.apply_within(&command, &mut self.meter);
        Ok(outcome.map(Response::ZooKeeper).map_err(RequestError::from))
    }
}
