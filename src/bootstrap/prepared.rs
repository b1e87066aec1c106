//! [`PreparedMember`]: the last step of a member's start, in which Raft begins to run.

use std::sync::Arc;
use std::time::Instant;

use quorate_base::identity::Identity;
use quorate_member::{FrontEnds, Member, MemberBuilder, MemberOptions, WorkerThread};
use quorate_raft::log::LogStore;
use quorate_raft::peers::Peers;
use quorate_raft::{Node, NodeOptions, NodeParts, PeerService, StartError};

use super::alone;
use super::files::OpenedFiles;
use super::initial::InitialMembership;

/// A member that has opened and verified its data, but does not take part in its cluster yet.
pub struct PreparedMember {
    pub(super) identity: Identity,
    pub(super) is_new: bool,
    /// Whether its files show that it has run before.
    pub(super) is_restart: bool,
    pub(super) rejoin_began: Instant,
    /// Whether it is one of the initial members of a cluster that starts without data.
    pub(super) forms: bool,
    pub(super) membership: InitialMembership,
    pub(super) peers: Arc<Peers>,
    pub(super) service: Arc<PeerService>,
    pub(super) files: OpenedFiles,
    pub(super) options: MemberOptions,
    pub(super) front_ends: FrontEnds,
    pub(super) node_options: NodeOptions,
    pub(super) on_fatal: Arc<dyn Fn(&str) + Send + Sync>,
}

impl PreparedMember {
    /// The ids of the member and its cluster.
    pub fn identity(&self) -> Identity {
        self.identity
    }

    /// Whether its data directory was empty.
    pub fn is_new(&self) -> bool {
        self.is_new
    }

    /// Whether it is an initial member of an empty cluster, and has never heard from a leader.
    pub fn is_forming(&self) -> bool {
        self.forms && self.files.are_unused()
    }

    /// The log.
    pub fn log(&self) -> &LogStore {
        &self.files.log
    }

    /// Starts raft. Returns the member and one [`WorkerThread`] for each worker thread.
    ///
    /// # Errors
    /// When raft cannot start.
    pub async fn start(self) -> Result<(Arc<Member>, Vec<WorkerThread>), StartError> {
        let has_data = self.is_restart || !self.files.are_empty();
        let OpenedFiles { log, state, state_dir } = self.files;
        let call_wait = alone::call_wait(&self.node_options);
        let builder =
            MemberBuilder::new(self.identity, self.options, self.front_ends, &state, self.on_fatal);
        let began = self.rejoin_began;
        let refused_leader_at = self.service.refused_leader_at();
        let parts = NodeParts {
            log,
            state,
            state_dir,
            peers: self.peers,
            observer: builder.observer(),
            has_data,
            leaderless_since: refused_leader_at.map_or(began, |at| at.max(began)),
            entry_status: Arc::clone(self.service.entry_status()),
        };
        let node = Node::start(self.node_options, parts).await?;
        let (member, worker_threads) = builder.start(Arc::clone(&node));
        self.service.set_node(Arc::clone(&node), Arc::clone(&member) as _);
        // Only the initial members form the cluster; the others wait for a leader.
        if self.forms && !node.membership.is_initialized().await? {
            if self.is_restart && self.membership.members.len() == 1 {
                // Wait before forming the cluster, because the disk may be an old copy from before the first vote. In
                // that case, members that were added after the copy was made will send requests during the wait.
                tokio::time::sleep(call_wait).await;
            }
            node.membership.initialize(self.membership.members).await?;
        }
        node.elections.skip_first_election_timeout().await;
        Ok((member, worker_threads))
    }
}
