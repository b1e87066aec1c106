//! Cluster membership: forming a cluster, joining one, and changing its members.
//!
//! - `empty_disk`: whether a member without data is new or has lost its data
//! - `restore`: what a restore does about a running cluster, the remains of an earlier one, and other restores
//! - `join`: finds the running cluster that a new member belongs to
//! - `listed`: the peer URLs at which it looks for that cluster
//! - `floor`: a member with data of an old feature level waits until a majority can raise it
//! - `waiting`: why it waits meanwhile, what its operator has told it, and who calls it
//! - `self_repair`: a member that has lost its data replaces its old member id
//! - `changes`: adds, promotes, replaces, updates and removes members
//! - `plan`: whether such a change is safe, and its next step
//! - `append_rate`: how many entries the leader appends, to determine whether a new member keeps up
//! - `removal_check`: how a member without a leader finds out that it was removed
//! - `fault_tolerance`: how many more members may fail
//! - `majority`: whom this member does not reach, and why it has no leader
//! - `force_new_cluster`: turns one member into a cluster of its own after the majority was lost
//! - `survivor`: the same for a member that is running

mod append_rate;
mod changes;
pub(super) mod empty_disk;
pub(super) mod fault_tolerance;
pub(super) mod floor;
pub(super) mod force_new_cluster;
pub(super) mod join;
pub(super) mod listed;
pub(super) mod majority;
mod plan;
mod removal_check;
pub(super) mod restore;
pub(super) mod self_repair;
pub(super) mod survivor;
pub(super) mod waiting;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use openraft::errors::{InitializeError, RaftError};

use self::append_rate::AppendRate;
use super::election::Elections;
use super::election::leadership::LeaderView;
use super::engine::Engine;
use super::options::StartError;
use super::read_index::ReadIndex;
use super::types::MemberNode;

/// The part of a node that forms the cluster and changes its members.
pub struct Membership {
    engine: Arc<Engine>,
    view: Arc<LeaderView>,
    elections: Arc<Elections>,
    read_index: Arc<ReadIndex>,
    /// Held while the membership changes.
    changing: tokio::sync::Mutex<AppendRate>,
    /// See `survivor.rs`.
    is_continuing_alone: AtomicBool,
}

impl Membership {
    pub(super) fn new(
        engine: &Arc<Engine>,
        view: &Arc<LeaderView>,
        elections: &Arc<Elections>,
        read_index: &Arc<ReadIndex>,
    ) -> Arc<Membership> {
        Arc::new(Membership {
            engine: Arc::clone(engine),
            view: Arc::clone(view),
            elections: Arc::clone(elections),
            read_index: Arc::clone(read_index),
            changing: tokio::sync::Mutex::default(),
            is_continuing_alone: AtomicBool::new(false),
        })
    }

    /// Forms a new cluster of `members`. Every initial member calls this with the same list.
    pub async fn initialize(&self, members: BTreeMap<u64, MemberNode>) -> Result<(), StartError> {
        match self.engine.raft.initialize(members).await {
            // The cluster already exists, because of an earlier start or because another member formed it.
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(error) => Err(StartError(error.to_string())),
        }
    }

    /// Whether this member belongs to a cluster that has been formed.
    pub async fn is_initialized(&self) -> Result<bool, StartError> {
        self.engine.raft.is_initialized().await.map_err(|fatal| StartError(fatal.to_string()))
    }

    /// Whether the members have changed since the cluster was formed.
    pub fn has_changed(&self) -> bool {
        self.engine.replica.log.has_changed_members()
    }
}
