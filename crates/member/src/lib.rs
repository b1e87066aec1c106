//! The member: the interface through which every API writes, reads and watches data, and manages leases, users and
//! cluster membership.
//!
//! APIs translate requests and responses; everything that makes a request consistent happens here.
//! [`Writes::propose`] writes a command through the log and returns the result that the state machine computed.
//! [`Reads::barrier`] makes the next access to [`Reads::state`] linearizable.
//!
//! A [`Member`] consists of parts. Each has a directory, and uses only the parts that are listed before it. The other
//! files are:
//!
//! | file | contents |
//! |---|---|
//! | `builder` | creating a member and starting its tasks; notifications from raft |
//! | `client`, `error`, `options` | the identity of a caller; failures of an attempt; flags |
//! | `hooks` | how front ends take part in writing and applying the log |
//! | `peers` | requests from other members |
//! | `pipeline` | how many rounds overlap among distant members |
//! | `statistics/` | what the metrics show |
//! | `time_slice` | how connections share a worker thread |
//! | `wall_clock` | the time of day on which most members agree |
//! | `watch/` | delivering events to watchers |
//! | `worker` | returning results to worker threads in batches |
//!
//! **Invariant:** the member knows a data model only through the state and the model's front end. Front ends never
//! propose to raft themselves.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

pub use quorate_base::config::{CompactionPace, CorruptionChecks};
use quorate_base::identity::Identity;
use quorate_raft::{FrontEndReply, Node};
use quorate_state::{Api, Limits};
pub use quorate_storage::StorageError;

mod access;
pub mod audit;
mod backups;
mod builder;
mod client;
mod cluster;
mod error;
pub mod hooks;
mod key_history;
mod leases;
mod maintenance;
mod options;
mod peers;
mod pipeline;
mod reads;
mod statistics;
pub mod time_slice;
pub mod wall_clock;
pub mod watch;
pub(crate) mod worker;
mod writes;

pub use access::hash_password;
pub use access::login::AccessControl;
pub use access::login::AuthStatus;
pub use access::{AuthOptions, Jwt, JwtError, JwtOptions, TokenKind};
pub use audit::Auditor;
pub use audit::{AuditLog, AuditLogError};
pub use backups::Backups;
pub use backups::continuous::{ContinuousError, StateCopy};
pub use backups::export::SnapshotFile;
pub use backups::export::{MESSAGES_BUCKET, STAMPS_BUCKET};
pub use backups::records::has_stopped;
pub use builder::{MemberBuilder, WorkerThread};
pub use client::{Client, client_network};
pub use cluster::Cluster;
pub use error::Error;
pub use key_history::KeyHistory;
pub use leases::Leases;
pub use leases::coordination::{Contender, Coordination, LeaseOverview, Lock};
pub use leases::lessor::{KeepAlive, LeaseCounts};
pub use maintenance::Maintenance;
pub use options::{AutoCompaction, MemberOptions};
pub use reads::info::{QueuePosition, Size};
pub use reads::range::{run_blocking, run_blocking_with};
pub use reads::{Reads, StateGuard};
pub use statistics::counts::OperationCounts;
pub use writes::Writes;
pub use writes::limits::HistoryUsage;
pub use writes::refusals::{Refusals, Remedy};

pub use cluster::peer_port::{PEER_PORT_OPEN, PEER_PORT_PATH};
pub use cluster::preferred_leader::{CAN_LEAD, CANDIDACY_PATH};
pub use worker::{Reply, Worker};

/// What the front end of a data model does on every member, whether or not the member serves that API.
pub trait FrontEnd: hooks::LogHooks + Any {
    /// Starts the background work that is due. Called on the raft thread, several times per second.
    fn maintain(&self, member: &Arc<Member>, client: &Client);

    /// Starts the tasks of a worker thread, on that thread.
    fn start_worker(&self, _: &Arc<Member>, _: &Arc<Worker>) {}

    /// Answers a request that this front end has sent from another member. `None` if it does not know the type.
    fn answer_peer(&self, _: &Arc<Member>, _request: &dyn Any) -> Option<FrontEndReply> {
        None
    }
}

/// The front ends with which a member is built.
#[derive(Clone)]
pub struct FrontEnds {
    /// One for each data model.
    pub all: Vec<Arc<dyn FrontEnd>>,
    /// The number of worker threads on which they run.
    pub workers: usize,
}

/// This member of the cluster.
pub struct Member {
    /// Reads the state of this member.
    pub reads: Arc<Reads>,
    /// Records the requests of this member's clients.
    pub audit: Arc<Auditor>,
    /// Writes commands to the log.
    pub writes: Arc<Writes>,
    /// Authenticates clients, and checks their permissions.
    pub access: Arc<AccessControl>,
    /// Grants, renews and lists leases.
    pub leases: Arc<Leases>,
    /// Lists, retains and rolls back the changes of keys.
    pub history: Arc<KeyHistory>,
    /// Keeps the storage small and intact.
    pub maintenance: Arc<Maintenance>,
    /// Produces what backups consist of.
    pub backups: Arc<Backups>,
    /// Lists and changes the members and the leader.
    pub cluster: Arc<Cluster>,
    identity: Identity,
    options: Arc<MemberOptions>,
    node: Arc<Node>,
    front_ends: FrontEnds,
}

impl Member {
    /// The ids of this member and its cluster.
    pub fn identity(&self) -> Identity {
        self.identity
    }

    /// The member's options.
    pub fn options(&self) -> &MemberOptions {
        &self.options
    }

    /// The raft node, for status and health information.
    pub fn node(&self) -> &Arc<Node> {
        &self.node
    }

    /// The limits that an entry would get from this member now.
    pub fn limits(&self) -> Limits {
        self.writes.proposer.limiter.current(&self.node)
    }

    /// For each API, the memory that its data uses and its share.
    pub fn shares(&self) -> Vec<(Api, u64, u64)> {
        self.writes.proposer.limiter.usage()
    }

    /// The memory that etcd's history uses, and its share.
    pub fn history_usage(&self) -> HistoryUsage {
        self.writes.proposer.limiter.history(&self.node)
    }

    /// Operation counters, for the metrics.
    pub fn counts(&self) -> &OperationCounts {
        &self.writes.counts
    }

    /// Refuses new writes, waits for the outcomes of earlier ones, transfers leadership and stops raft.
    pub async fn stop(&self, transfer_leadership: Duration) {
        self.writes.finish().await;
        self.node.elections.transfer_leadership(transfer_leadership).await;
        self.node.stop().await;
    }

    /// The front end of type `T`.
    pub fn front_end<T: FrontEnd>(&self) -> Arc<T> {
        let as_any = |it: &Arc<dyn FrontEnd>| Arc::clone(it) as Arc<dyn Any + Send + Sync>;
        let found = self.front_ends.all.iter().find_map(|it| as_any(it).downcast().ok());
        found.expect("a member has all front ends")
    }
}

#[cfg(test)]
#[path = "../../../tests/support/fuzz.rs"]
mod fuzz;
