//! Consensus: replicates the log and applies it. The only crate that uses openraft.
//!
//! openraft runs elections, replication and commits. This crate supplies its disk ([`log`] on top of [`quorate_wal`]),
//! its network (`network`, `service`) and its state machine, and offers the rest of the member a small interface,
//! [`Node`]: propose an entry, get a read index, find the leader.
//!
//! ```text
//!   member ── write/read_index ──► Node ──► openraft ──► LogStore ──► wal
//!      ▲                                      │  ▲
//!      │ Observer                             ▼  └── Network / PeerService ── other members
//!      └────────────────────────────── StateMachine ──► state::State
//! ```
//!
//! The results of commands do not pass through openraft. Every member applies every entry, computes every result and
//! reports it to its [`Observer`], which knows the waiting clients.
//!
//! **Invariants:**
//! - An entry is applied only after it is durable on this member's disk.
//! - A write is retried only if it certainly reached no log.
//! - Every call between members carries the identities of the caller and the receiver, and the receiver checks them.
//!
//! # Parts
//!
//! Each part imports only those that follow it in this list; `tests/tidy/raft_parts.rs` checks that.
//!
//! - `service`: answers the calls of other members
//! - `node/`: [`Node`], the interface for the layers above
//! - `network/`: openraft's outgoing calls
//! - `membership/`: forms clusters, and adds, replaces and removes members
//! - `recovery/`: keeps members that lost a part of their log from voting wrongly
//! - `read_index`: the index that must be applied before a linearizable read
//! - `replication/`: how a follower receives entries, and when it knows that they are committed
//! - `health/`: this member's health status, and what a leader does about it
//! - `election/`: who leads: campaigns, heartbeats, failover and transfers
//! - `engine/`: the running openraft instance, its checkpoints, and the assumptions about openraft
//! - `apply/`: applies committed entries to the state
//! - `snapshot/`: sends, receives and installs snapshots
//! - `replica/`: the state with its lock, its files and its disk space, and its comparison with the other members
//! - `peers/`: connections to other members, and the identity and health that calls carry
//! - `log/`: openraft's log storage
//! - `time/`: the clocks that the members share
//! - `codec/`: the encoding of entries, votes and memberships, on the network and on disk
//! - `proposal`: the payload of a log entry
//! - `options`: options of a node, and the openraft configuration that follows from them
//! - `types/`: the types that all parts share, and the type parameters for openraft

use std::time::{Duration, Instant};

use quorate_proto::quorate::command::Proposal;
use quorate_state::{Applied, Event, Notices};

mod apply;
pub mod codec;
mod election;
mod engine;
mod health;
pub mod log;
mod membership;
mod network;
mod node;
mod options;
pub mod peers;
pub mod proposal;
mod read_index;
mod recovery;
mod replica;
mod replication;
mod service;
mod snapshot;
mod time;
pub mod types;

pub use apply::crashing_entry::EntryStatus;
pub use election::Elections;
pub use election::leadership::Leadership;
pub use engine::log_reader::LogReader;
pub use health::Candidates;
pub use health::HealthMonitor;
pub use membership::Membership;
pub use membership::empty_disk::{InitialData, bootstrap_plan};
pub use membership::fault_tolerance::{FaultTolerance, MemberHealth};
pub use membership::floor::wait_for_upgraded_majority;
pub use membership::force_new_cluster::{
    ActiveMember, ForceNewClusterError, check_others_stopped, complete_forced_cluster,
    force_new_cluster, record_force_flag,
};
pub use membership::join::{
    FoundCluster, MemberNotAdded, find_added, find_cluster, find_members, request_peer_urls,
};
pub use membership::listed::{ListedUrls, MemberRecords, UrlsByName};
pub use membership::majority::{Electorate, Outage, Peer};
pub use membership::restore::is_superseded;
pub use membership::self_repair::SelfRepair;
pub use membership::survivor::AloneIntent;
pub use membership::waiting::{FormingPermit, Waiting};
pub use node::clocks::Clocks;
pub use node::start::NodeParts;
pub use node::{AppendedEntry, Node};
pub use options::{NodeOptions, StartError};
pub use peers::bootstrap_plan::{BaseSnapshot, BootstrapPlan, BootstrapStatus, Moment, Restore};
pub use peers::health::{Capacity, Health, Problem};
pub use peers::{
    Connector, MeteredBody, MeteredService, PeerConnection, PeerError, PeerVersion, RemovedMembers,
    TcpConnector, Timeouts, Transport, TransportError,
};
pub use quorate_space::DiskReservation;
pub use recovery::Recovery;
pub use recovery::rejoin::{newest_membership, rejoin_check};
pub use recovery::tail::visit_unapplied;
pub use replica::disk_space::DiskSpace;
pub use replica::lost_writes::SentWrite;
pub use replica::member_list::{list_members, list_roles};
pub use replica::replay_marker::Markers;
pub use replica::sole_member::SoleMember;
pub use replica::state_dir::{Adopt, SledStateDir, StagedFiles, StagedStore, StateDir};
pub use replica::state_lock::{StateLock, StateSummary};
pub use service::{FrontEndReply, PeerRequestHandler, PeerService};
pub use snapshot::{OutgoingSnapshot, ReceivedSnapshot, SnapshotData};
pub use time::cluster_clock::ClusterClock;
pub use types::{LeaderTerm, Term};

/// Identifies a group of commands, so that the member that batched the commands can recognise their results.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupId {
    /// The member whose clients are waiting.
    pub origin: u64,
    /// Changes with each restart of the member `origin`, so that groups of different runs can be told apart.
    pub epoch: u64,
    /// Number of the group within the epoch.
    pub sequence: u64,
}

/// Callbacks through which the raft layer reports applied entries, their results and failures.
///
/// Called on the raft thread, or on the thread that applies a long entry or installs a snapshot. Must not block.
pub trait Observer: Send + Sync + 'static {
    /// Whether any request on this member is waiting for the outcomes of `group`. If no request is waiting, the
    /// outcomes omit the data that only a client would read.
    fn awaits(&self, group: GroupId) -> bool;
    /// The memory that the outcomes of the next entry may take.
    fn outcome_bytes_max(&self) -> usize;
    /// A group was applied. `outcomes` has one element per command.
    fn applied(&self, group: GroupId, outcomes: Vec<Applied>);
    /// Reports the events of one entry, in order. Called after the outcomes of the entry's commands are reported.
    fn changed(&self, events: Vec<Event>);
    /// Reports that one entry changed too many keys to list its events. The events up to `revision` can be read from
    /// the history.
    fn events_omitted(&self, revision: i64);
    /// Reports what one entry changed in the data models. The state is still locked, so no reader has seen the change.
    fn models_changed(&self, notices: &Notices);
    /// Hands over the same notices once the state is unlocked, before the outcomes of the entry's commands.
    fn deliver_notices(&self, notices: Notices);
    /// Reports what one entry has used. `applied` has the results.
    fn took(&self, commands: &Proposal, applied: &[Applied], usage: &EntryUsage);
    /// Called when a snapshot replaces the state, while the state is still locked.
    fn state_replaced(&self);
    /// A snapshot replaced the state, which is now at `revision`.
    fn snapshot_installed(&self, revision: i64);
    /// The node failed and the process must exit.
    fn fatal(&self, reason: &str);
}

/// Why an entry was not written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteError {
    /// The entry certainly reached no log, so it may be proposed again.
    NotAppended,
    /// The entry may or may not be applied later.
    Unknown,
    /// This member is shutting down.
    Stopped,
}

/// What applying an entry has used on this member.
#[derive(Debug)]
pub struct EntryUsage {
    /// The total time, excluding the wait for the state's lock.
    pub took: Duration,
    /// When each command began, and when the last one ended.
    pub marks: Vec<Instant>,
    /// The growth of the storage's backlog.
    pub stored_bytes: usize,
}

impl EntryUsage {
    /// The time of each command.
    pub fn command_times(&self) -> impl Iterator<Item = Duration> {
        self.marks.windows(2).map(|marks| marks[1] - marks[0])
    }
}
