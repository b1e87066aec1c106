//! What the start of a member needs from its files. The server keeps them on a disk, and the simulation in memory.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use quorate_base::identity::Identity;
use quorate_raft::log::LogStore;
use quorate_raft::types::MemberNode;
use quorate_raft::{BaseSnapshot, StateDir};
use quorate_state::State;
use quorate_state::level::ClusterVersion;

/// The files of a member, which may not exist yet.
pub trait MemberFiles: Send + Sync {
    /// Why the files cannot be used.
    type Error: std::error::Error + Send + Sync + 'static;

    /// The member that the files belong to; `None` if there are none.
    fn owner(&self) -> Option<Identity>;

    /// Creates the files, and records `identity` as their owner and `cluster_version` as the version that they require.
    ///
    /// # Errors
    /// When the disk fails.
    fn claim(
        &mut self,
        identity: Identity,
        cluster_version: ClusterVersion,
    ) -> Result<(), Self::Error>;

    /// The cluster version that the files require.
    fn cluster_version(&self) -> ClusterVersion;

    /// Whether the operator has allowed this member to form a cluster. That is required with self-repair, and after a
    /// failed restore.
    fn may_form_cluster(&self) -> bool;

    /// Withdraws that permission.
    ///
    /// # Errors
    /// When the disk fails.
    fn forbid_forming(&mut self) -> Result<(), Self::Error>;

    /// Whether a restore into this member's directory has begun, and has not succeeded.
    fn has_unfinished_restore(&self) -> bool {
        false
    }

    /// Whether a restore has succeeded since the member looked for data to import.
    fn has_new_restore(&self) -> bool {
        false
    }

    /// Imported data that a new cluster can start with.
    fn initial_data(&self) -> Option<BaseSnapshot> {
        None
    }

    /// Moves that data, which is a restored backup, to where no start finds it. Returns that place.
    ///
    /// # Errors
    /// When the disk fails.
    fn set_restore_aside(&mut self) -> Result<PathBuf, Self::Error>;

    /// Turns the imported data into this member's state, for the cluster of `members` that starts with `chosen`, which
    /// has the same data. Then records `identity` as the owner of the files, as `claim` does.
    ///
    /// # Errors
    /// When the data cannot be used, or the disk fails.
    fn import_data(
        &mut self,
        identity: Identity,
        members: &BTreeMap<u64, MemberNode>,
        chosen: BaseSnapshot,
    ) -> impl Future<Output = Result<(), Self::Error>> + Send {
        let _ = (identity, members, chosen);
        async { unreachable!("there is no imported data") }
    }

    /// Opens the files of `identity`.
    ///
    /// # Errors
    /// When they cannot be used.
    fn open(self, identity: Identity) -> Result<OpenedFiles, Self::Error>;
}

/// The opened files of a member.
pub struct OpenedFiles {
    /// The log.
    pub log: LogStore,
    /// The state. No entries are missing between the state and the log.
    pub state: State,
    /// The directory of states, for snapshots.
    pub state_dir: Arc<dyn StateDir>,
}

impl OpenedFiles {
    /// Whether the member has never received an entry or a snapshot.
    pub(super) fn are_empty(&self) -> bool {
        self.log.last_log_id().is_none() && self.state.applied().is_none()
    }

    /// Whether they contain nothing that a leader wrote. Imported data has term 0.
    pub(super) fn are_unused(&self) -> bool {
        self.log.last_log_id().is_none_or(|last| last.leader_id.term.0 == 0)
            && self.state.applied().is_none_or(|applied| applied.term == 0)
    }
}

/// Whether the cluster of `log` and `state` is known to have had more than one member.
pub(super) fn has_had_other_members(log: &LogStore, state: &State) -> bool {
    // The state knows of a removal only once it has applied it.
    log.has_listed_several() || !state.removed_members().is_empty()
}
