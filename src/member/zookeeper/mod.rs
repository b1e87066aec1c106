//! ZooKeeper's tree on this member: commands through the log, reads, sessions, and the delivery of watch events.
//!
//! | file | contents |
//! |---|---|
//! | `admission` | the limit of connections per client address |
//! | `connections` | the connections of a worker thread, and what they watch |
//! | `ensemble` | the list of members in `/zookeeper/config` |
//! | `event_queue` | messages to a connection other than replies |
//! | `local_state` | this member's data for ZooKeeper besides the tree |
//! | `options` | the quota, and how often idle containers are checked |
//! | `sessions` | opening sessions, and what their connections read |
//! | `term` | the first command of each leader's term |
//! | `upkeep` | renewing and expiring sessions, deleting idle nodes, disconnecting the clients of an unhealthy member |

mod admission;
mod connections;
mod ensemble;
mod event_queue;
mod local_state;
mod options;
mod sessions;
mod term;
mod upkeep;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use quorate_zookeeper::{Command, Outcome, SessionInfo, Write};

pub use connections::{ConnectionStatistics, Registration, RequestStatistics};
pub use event_queue::{ConnectionStatus, EventQueue};
pub(super) use local_state::LocalZooKeeperState;
pub use options::ZooKeeperOptions;
pub use sessions::{Rejection, ZooKeeperConnection};
pub(super) use term::{TermStart, ZooKeeperTerm};

use super::{Client, Error, Member, Worker};
use crate::level::V0_4;
use crate::pb::quorate::command::command::Body;
use crate::raft::ZooKeeperTotals;
use crate::state::{RequestError, Response};
use admission::Admission;
use connections::Connections;

impl Member {
    /// Applies a command through the log. The command is encoded immediately, so the returned future does not borrow
    /// it.
    ///
    /// # Errors
    /// See [`Member::propose`].
    pub fn zookeeper_write<'m>(
        &'m self,
        client: &'m Client,
        command: &Command<'_>,
    ) -> impl Future<Output = Result<Outcome, Error>> + use<'m> {
        let body = Body::Zookeeper(command.encode().into());
        let has_room = self.check_zookeeper_quota(command);
        async move {
            has_room?;
            match self.propose(client, body).await?.outcome {
                Ok(Response::ZooKeeper(outcome)) => Ok(outcome),
                Ok(other) => unreachable!("unexpected response to a ZooKeeper command: {other:?}"),
                Err(refusal) => Err(refusal.into()),
            }
        }
    }

    /// The quota to include in commands as [`Rules::bytes_max`](quorate_zookeeper::Rules::bytes_max); `None` below
    /// feature level 3.
    pub fn zookeeper_bytes_max(&self) -> Option<u64> {
        let level = self.node.peers().version().cluster_version().level;
        (level >= V0_4).then_some(self.options.zookeeper.bytes_max)
    }

    /// Checks the quota before a command is proposed. This is needed only if the command does not carry the quota,
    /// because `apply` then cannot check it.
    fn check_zookeeper_quota(&self, command: &Command<'_>) -> Result<(), Error> {
        let Command::Write { caller, writes } = command else { return Ok(()) };
        if caller.rules.bytes_max.is_none()
            && writes.iter().any(Write::may_grow)
            && self.zookeeper_totals().figures.size_bytes >= self.options.zookeeper.bytes_max
        {
            return Err(RequestError::NoSpace.into());
        }
        Ok(())
    }

    /// Logs a warning each time authentication becomes enabled while the ZooKeeper port needs no login. Authentication
    /// does not protect that port.
    fn warn_of_open_zookeeper_port(&self) {
        let is_misleading = self.options.zookeeper.is_port_open && self.is_auth_enabled();
        let has_warned = self.zookeeper.has_warned.swap(is_misleading, Relaxed);
        if is_misleading && !has_warned {
            tracing::warn!(
                "authentication is enabled, but ZooKeeper clients need no login: users and roles do not apply to \
                 znodes; set --quorate-zookeeper-protected-mode, or sessionRequireClientSASLAuth=true in \
                 --quorate-zookeeper-settings"
            );
        }
    }

    /// Delivers watch events to the connections of a worker thread. Never returns.
    pub(super) async fn deliver_zookeeper_events(self: Arc<Self>, worker: Arc<Worker>) {
        let connections = &self.zookeeper.workers[worker.id];
        loop {
            connections.arrived().await;
            self.distribute_zookeeper_events(connections).await;
        }
    }

    async fn distribute_zookeeper_events(&self, connections: &Connections) {
        if !connections.distribute() {
            connections.catch_up(self.read_state().await.zookeeper());
        }
    }

    /// Statistics of ZooKeeper's tree.
    pub fn zookeeper_totals(&self) -> ZooKeeperTotals {
        self.node.replica().state.summarize(|known| known.zookeeper, ZooKeeperTotals::of)
    }

    /// All sessions with their ephemeral nodes, as text.
    pub fn zookeeper_dump(&self) -> String {
        quorate_zookeeper::words::dump(self.state().zookeeper())
    }

    /// All sessions with the paths of their ephemeral nodes.
    pub fn zookeeper_sessions(&self) -> Vec<(SessionInfo, Vec<String>)> {
        let state = self.state();
        let tree = state.zookeeper();
        let with_paths = |session: SessionInfo| {
            let paths = tree.ephemerals(session.id, "/");
            (session, paths)
        };
        tree.sessions().map(with_paths).collect()
    }

    /// Admits and counts a connection from `address`. Returns `None` if that address already has `connections_max`
    /// connections. 0 means no limit.
    pub fn admit_zookeeper_client(
        &self,
        address: IpAddr,
        connections_max: u32,
    ) -> Option<Admission<'_>> {
        self.zookeeper.admissions.admit(address.to_canonical(), connections_max)
    }

    /// The number of watches of this member's ZooKeeper connections.
    pub fn zookeeper_watches(&self) -> usize {
        self.zookeeper.workers.iter().map(Connections::watches).sum()
    }

    /// The ZooKeeper connections of this member.
    pub fn zookeeper_connections(&self) -> Vec<Registration> {
        self.zookeeper.workers.iter().flat_map(Connections::registrations).collect()
    }

    /// The watches of this member's ZooKeeper connections as pairs of session and path, and the total number of
    /// watches.
    pub fn zookeeper_watched(&self) -> (Vec<(i64, String)>, usize) {
        let mut all = Vec::new();
        let mut count = 0;
        for (watched, watches) in self.zookeeper.workers.iter().map(Connections::watched) {
            all.extend(watched);
            count += watches;
        }
        (all, count)
    }
}
