//! Consensus: replicates the log and applies it. The only module that uses openraft.
//!
//! openraft runs elections, replication and commits. This module supplies its disk ([`log`] on top of [`crate::wal`]),
//! its network (`network`, `service`) and its state machine, and offers the rest of the member a small interface,
//! [`Node`]: propose an entry, get a read index, transfer leadership.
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
//! # Files
//!
//! - `node`: [`Node`], this member's openraft instance, its background tasks and the interface for the layers above
//! - `leadership`: who leads, and transfers of leadership
//! - `options`: options of a node, and the openraft configuration that follows from them
//! - `runtime`: the async runtime for openraft
//! - `types`: the type parameters for openraft
//! - `replica`: the state with its log, clock and peers, which most other files share
//! - `proposal`: the payload of a log entry
//! - `offload`: encodes and decodes large groups on another thread
//! - `codec`: the encoding of entries, votes and memberships, on the network and on disk
//! - `log/`: openraft's log storage
//! - `state_machine`: applies committed entries
//! - `state_lock`: the lock around the state, which never blocks the raft thread for long
//! - `state_dir`: where the state is stored
//! - `backlog_limit`: waits while the storage has too much to write
//! - `large_entry`: whether a large entry is being decoded or stored
//! - `disk_watch`: whether an entry's reads advance or hang
//! - `checkpoints`: makes the state durable and purges the log
//! - `snapshot`: sends, receives and installs snapshots
//! - `committed`: reads committed entries for continuous backups
//! - `unapplied`: looks ahead at commands that are not applied yet
//! - `read_index`: the index that must be applied before a linearizable read
//! - `sole_member`: when a member may read its state without a read round
//! - `cluster_clock`: the clock that all members share, for leases and expiry
//! - `time_of_day`: the time that is stored with revisions
//! - `network/`: openraft's outgoing calls
//! - `service`: answers the calls of other members
//! - `appends`: serves a leader's stream of log entries
//! - `early_commit`: lets a follower commit an entry one round trip before it would hear so
//! - `deferred`: sends responses that no member waits for together with later ones
//! - `peers/`: connections to other members, and the identity that every call carries
//! - `heartbeats`: when a leader sends heartbeats
//! - `leader_contact`: whether this member has a leader that is alive
//! - `campaigns`: when this member may campaign
//! - `failover`: replaces a crashed leader without waiting for the election timeout
//! - `health/`: the health status, its exchange between members, and what follows from it
//! - `lost_writes`: when a write of unknown outcome is certainly lost
//! - `feature_level`: raises the cluster's feature level once every member supports it
//! - `membership/`: forms clusters, and adds, replaces and removes members
//! - `append_rate`: how many entries the leader appends, to determine whether a new member keeps up
//! - `recovery/`: keeps members that lost a part of their log from voting wrongly, and gets past entries that crash them

use std::time::Duration;

use futures_util::future::BoxFuture;

use crate::pb::quorate::command::Proposal;
use crate::state::{Applied, Event, State};

mod append_rate;
mod appends;
mod backlog_limit;
mod campaigns;
mod checkpoints;
mod cluster_clock;
pub mod codec;
mod committed;
mod deferred;
mod disk_watch;
mod early_commit;
mod failover;
mod feature_level;
mod health;
mod heartbeats;
mod large_entry;
mod leader_contact;
mod leadership;
pub mod log;
mod lost_writes;
mod membership;
mod network;
mod node;
pub(crate) mod offload;
mod options;
pub mod peers;
pub mod proposal;
mod read_index;
mod recovery;
mod replica;
mod runtime;
mod service;
mod snapshot;
mod sole_member;
mod state_dir;
mod state_lock;
mod state_machine;
mod time_of_day;
pub mod types;
mod unapplied;

pub use cluster_clock::ClusterClock;
pub(crate) use health::Candidates;
pub use health::{Health, Problem};
pub use lost_writes::{LeaderTerm, SentWrite};
pub use membership::bootstrap_plan::{BaseSnapshot, BootstrapPlan, BootstrapStatus};
pub use membership::empty_disk::{InitialData, bootstrap_plan};
pub use membership::fault_tolerance::{FaultTolerance, MemberHealth};
pub use membership::force_new_cluster::{
    ForceNewClusterError, check_others_stopped, force_new_cluster, record_force_flag,
};
pub use membership::join::{
    FoundCluster, MemberNotAdded, find_cluster, find_members, find_replacement,
};
pub use membership::member_list::list_members;
pub use membership::self_repair::SelfRepair;
pub use node::{AppendedEntry, Leadership, Node, NodeParts};
pub use options::{NodeOptions, StartError};
pub use peers::{
    Connector, MeteredBody, MeteredService, PeerConnection, PeerError, PeerVersion, RemovedMembers,
    TcpConnector, Transport, TransportError,
};
pub use quorate_space::{DiskReservation, SMALL_COMMAND_BYTES};
pub use recovery::crashing_entry::EntryStatus;
pub use recovery::rejoin::rejoin_check;
pub use recovery::replay_marker::Markers;
pub use replica::Replica;
pub use service::{PeerRequestHandler, PeerService};
pub use snapshot::{OutgoingSnapshot, ReceivedSnapshot, SnapshotData};
pub use sole_member::SoleMember;
pub use state_dir::{Adopt, SledStateDir, StagedFiles, StagedStore, StateDir};
pub use state_lock::{RedisTotals, StateLock, StateSummary, ZooKeeperTotals};

/// The replicated state on the storage backend that this member uses.
pub type Store = State;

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
    /// Completes once every worker thread has finished the task that it is running now.
    fn workers_yielded(&self) -> BoxFuture<'static, ()>;
    /// A group was applied. `outcomes` has one element per command.
    fn applied(&self, group: GroupId, outcomes: Vec<Applied>);
    /// Reports the events of one entry, in order. Called after the outcomes of the entry's commands are reported.
    fn changed(&self, events: Vec<Event>);
    /// Reports that one entry changed too many keys to list its events. The events up to `revision` can be read from
    /// the history.
    fn events_omitted(&self, revision: i64);
    /// Reports the Redis keys that one entry changed. Called before the outcomes of the entry's commands are reported.
    fn redis_notices(&self, notices: Vec<quorate_redis::Notice>);
    /// Reports what one entry changed in ZooKeeper's tree. Called while the state is still locked, so no reader has
    /// seen the change yet.
    fn zookeeper_notices(&self, notices: Vec<quorate_zookeeper::Notice>);
    /// Reports how long one entry took to apply, excluding the wait for the state's lock. `applied` has the results.
    fn took(&self, commands: &Proposal, applied: &[Applied], took: Duration);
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
