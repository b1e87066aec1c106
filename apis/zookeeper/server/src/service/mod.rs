//! ZooKeeper's tree on this member: commands through the log, reads, sessions, and the delivery of watch events.
//!
//! | file | contents |
//! |---|---|
//! | `admission` | the limit of connections per client address |
//! | `connections` | the connections of a worker thread, and what they watch |
//! | `ensemble` | the list of members in `/zookeeper/config` |
//! | `event_queue` | messages to a connection other than replies |
//! | `hooks`, `audit`, `metrics` | what the member calls; audit records; metrics |
//! | `local_state` | this member's data for ZooKeeper besides the tree |
//! | `options` | the quota, and how often idle containers are checked |
//! | `sessions` | opening sessions, and what their connections read |
//! | `term` | the first command of each leader's term |
//! | `upkeep` | renewing and expiring sessions, deleting idle nodes, disconnecting the clients of an unhealthy member |

mod admission;
mod audit;
mod connections;
mod ensemble;
mod event_queue;
mod hooks;
mod local_state;
mod metrics;
mod options;
mod sessions;
mod term;
mod upkeep;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use quorate_zookeeper::{Command, Outcome, SessionInfo, Tree};

pub use connections::{ConnectionStatistics, Registration, RequestStatistics};
pub use event_queue::{ConnectionStatus, EventQueue};
pub use local_state::LocalZooKeeperState;
pub(crate) use metrics::ZooKeeperClients;
pub use options::ZooKeeperOptions;
pub use sessions::{Rejection, ZooKeeperConnection};

use quorate_member::{Client, Error, Member, Worker};
use quorate_proto::quorate::command::command::Body;
use quorate_raft::Node;
use quorate_state::{Response, ZooKeeperTotals};

use admission::Admission;
use connections::Connections;

/// What the member does for ZooKeeper clients, apart from speaking their protocol.
pub struct ZooKeeperService {
    member: Arc<Member>,
    node: Arc<Node>,
    local: Arc<LocalZooKeeperState>,
}

impl ZooKeeperService {
    /// The service of `member`.
    pub fn of(member: &Arc<Member>) -> Arc<ZooKeeperService> {
        let node = Arc::clone(member.node());
        let local = member.front_end();
        Arc::new(ZooKeeperService { member: Arc::clone(member), node, local })
    }

    /// The counters behind the metrics.
    pub fn counts(&self) -> &Arc<ZooKeeperClients> {
        &self.local.counts
    }

    /// Appends the metrics, if the API is enabled.
    pub fn render_metrics(&self, text: &mut String) {
        if self.counts().is_enabled.load(Relaxed) {
            self.counts().render(
                self.totals().figures,
                self.local.options.bytes_max,
                self.watches(),
                text,
            );
        }
    }

    /// Applies a command through the log. The command is encoded immediately, so the returned future does not borrow
    /// it.
    ///
    /// # Errors
    /// See [`Writes::propose`](quorate_member::Writes::propose).
    pub fn write<'m>(
        &'m self,
        client: &'m Client,
        command: &Command<'_>,
    ) -> impl Future<Output = Result<Outcome, Error>> + use<'m> {
        let body = Body::Zookeeper(command.encode().into());
        async move {
            match self.member.writes.propose(client, body).await?.outcome {
                Ok(Response::ZooKeeper(outcome)) => Ok(outcome),
                Ok(other) => unreachable!("unexpected response to a ZooKeeper command: {other:?}"),
                Err(refusal) => Err(refusal.into()),
            }
        }
    }

    /// The quota to include in commands as [`Rules::bytes_max`](quorate_zookeeper::Rules::bytes_max).
    pub fn bytes_max(&self) -> u64 {
        self.local.options.bytes_max
    }

    /// Delivers watch events to the connections of a worker thread. Never returns.
    pub(super) async fn deliver_events(self: Arc<Self>, worker: Arc<Worker>) {
        let connections = &self.local.workers[worker.id];
        loop {
            connections.arrived().await;
            self.distribute_events(connections).await;
        }
    }

    async fn distribute_events(&self, connections: &Connections) {
        if !connections.distribute() {
            connections.catch_up(self.member.reads.state().await.zookeeper());
        }
    }

    /// Statistics of ZooKeeper's tree.
    pub fn totals(&self) -> ZooKeeperTotals {
        self.node.state.summarize(|known| known.models.zookeeper, ZooKeeperTotals::of)
    }

    /// All sessions with their ephemeral nodes, as text.
    pub async fn dump(&self) -> String {
        quorate_zookeeper::words::dump(self.member.reads.state().await.zookeeper())
    }

    /// All sessions with the paths of their ephemeral nodes.
    pub async fn sessions(&self) -> Vec<(SessionInfo, Vec<String>)> {
        let state = self.member.reads.state().await;
        let tree = state.zookeeper();
        let with_paths = |session: SessionInfo| {
            let paths = tree.ephemerals(session.id, "/");
            (session, paths)
        };
        tree.sessions().map(with_paths).collect()
    }

    /// Admits and counts a connection from `address`. Returns `None` if that address already has `connections_max`
    /// connections. 0 means no limit.
    pub fn admit_client(&self, address: IpAddr, connections_max: u32) -> Option<Admission<'_>> {
        self.local.admissions.admit(address.to_canonical(), connections_max)
    }

    /// The number of watches of this member's ZooKeeper connections.
    pub fn watches(&self) -> usize {
        self.local.workers.iter().map(Connections::watches).sum()
    }

    /// The ZooKeeper connections of this member.
    pub fn connections(&self) -> Vec<Registration> {
        self.local.workers.iter().flat_map(Connections::registrations).collect()
    }

    /// The watches of this member's ZooKeeper connections as pairs of session and path, and the total number of
    /// watches.
    pub fn watched(&self) -> (Vec<(i64, String)>, usize) {
        let mut all = Vec::new();
        let mut count = 0;
        for (watched, watches) in self.local.workers.iter().map(Connections::watched) {
            all.extend(watched);
            count += watches;
        }
        (all, count)
    }

    /// Reads this member's tree of znodes, which may be stale. `read` must be short, because the state is locked.
    pub async fn read_znodes<T>(&self, read: impl FnOnce(&Tree) -> T) -> T {
        read(self.member.reads.state().await.zookeeper())
    }
}
