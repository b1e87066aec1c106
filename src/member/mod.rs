//! The member: the interface through which every API writes, reads and watches data, and manages leases, users and
//! cluster membership.
//!
//! APIs translate requests and responses; everything that makes a request consistent happens here.
//! [`Member::propose`] writes a command through the log and returns the result that the state machine computed.
//! [`Member::read_barrier`] makes the next access to [`Member::state`] linearizable. Results return to the worker
//! threads in batches, see `worker`.
//!
//! | file | contents |
//! |---|---|
//! | `admission` | whether a command may be proposed |
//! | `audit/` | who changed what: lines in the log, and the audit log |
//! | `auth/` | passwords and tokens |
//! | `batching` | when queued writes become a log entry |
//! | `builder` | creating a member and starting its tasks; notifications from raft |
//! | `changes`, `retention` | the history of keys for clients, and rollbacks; history that outlives compactions |
//! | `client` | the identity of a caller |
//! | `compact`, `migration` | removing compacted history; moving old records to value files |
//! | `continuous` | the log and copies of the state, for continuous backups |
//! | `corruption` | comparing the members' data |
//! | `counts`, `histograms`, `usage` | metrics |
//! | `defragmentation` | requests for a defragmentation after a compaction |
//! | `dynamodb/` | commands and maintenance of DynamoDB tables |
//! | `error` | failures of an attempt |
//! | `export` | snapshots for clients, in etcd's format |
//! | `info` | information about the state, other than its keys |
//! | `inspect`, `coordination` | leases and locks for the console |
//! | `lease`, `lessor/` | lease operations for APIs; renewing and expiring leases |
//! | `login` | authenticating clients, and access to users and roles |
//! | `maintenance` | automatic compaction, defragmentation |
//! | `members` | cluster membership |
//! | `models`, `model_clocks`, `model_maintenance` | what differs between the data models; their clocks and periodic work |
//! | `peers` | requests from other members |
//! | `pipeline` | how many rounds overlap among distant members |
//! | `preferred_leader` | returning leadership to a preferred member |
//! | `propose` | writes: queue, log entries, outcomes |
//! | `quota`, `quota_alarm` | `--quota-backend-bytes` and its alarm |
//! | `range` | reads of keys |
//! | `rate_limits`, `rate_limiter` | limits for the writes of users |
//! | `read_rounds` | linearizable reads |
//! | `redis/` | commands, pub/sub and eviction for Redis clients |
//! | `wall_clock` | the time of day on which most members agree |
//! | `watch`, `history` | watch streams, and past events for their watchers |
//! | `zookeeper/` | commands, sessions and watches of ZooKeeper clients |
//! | `worker` | returning results to worker threads |
//!
//! **Invariant:** APIs neither propose to raft nor change the state themselves. They use `Member::node` only to
//! observe the cluster: its leader, members, health and feature level.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::RwLockReadGuard;

use crate::clock;
pub use crate::config::{CompactionPace, CorruptionChecks};
use crate::identity::Identity;
use crate::limits;
use crate::memory::ProcessMemory;
use crate::pb::etcdserverpb::ResponseHeader;
use crate::pb::quorate::command::{PublishMember, command::Body};
use crate::raft::{Node, Store};
use crate::state::Applied;
use crate::watch::Feed;

mod admission;
mod audit;
mod auth;
mod batching;
mod builder;
mod changes;
mod client;
mod compact;
mod continuous;
mod coordination;
mod corruption;
mod counts;
mod defragmentation;
mod dynamodb;
mod error;
mod export;
mod histograms;
mod history;
mod info;
mod inspect;
mod lease;
pub(crate) mod lessor;
mod login;
mod maintenance;
mod members;
mod migration;
mod model_clocks;
mod model_maintenance;
mod models;
mod peers;
mod pipeline;
mod preferred_leader;
mod propose;
mod quota;
mod quota_alarm;
mod range;
mod rate_limiter;
mod rate_limits;
mod read_rounds;
mod redis;
mod retention;
mod usage;
mod wall_clock;
mod watch;
pub(crate) mod worker;
mod zookeeper;

pub use audit::{AuditLog, AuditLogError};
pub(crate) use auth::hash_password;
pub use auth::{AuthOptions, Jwt, JwtError, JwtOptions, TokenKind};
pub use builder::{MemberBuilder, WorkerThread};
pub use client::{Client, client_network};
pub use continuous::{ContinuousError, StateCopy};
pub use coordination::{Contender, Coordination, LeaseOverview};
pub use counts::OperationCounts;
pub use dynamodb::DynamoDbError;
pub use error::Error;
pub(crate) use export::STAMPS_BUCKET;
pub use export::SnapshotFile;
pub use info::{QueuePosition, Size};
pub use lessor::{KeepAlive, LeaseCounts};
pub use login::AuthStatus;
pub use maintenance::AutoCompaction;
pub(crate) use preferred_leader::{CAN_LEAD, CANDIDACY_PATH};
pub use redis::{
    AwaitedKeys, Invalidation, InvalidationQueue, KEYS_AT_ONCE, Message, PubSub,
    REDIS_PUBSUB_BYTES_MAX, RedisAddresses, RedisMember, RedisPort, RedisStats, SWITCH_CHANNEL,
    Subscriber, Subscription, TrackingOptions, TrackingStats, TrackingTable, WrittenPart,
};
pub use worker::{Reply, Worker};
pub use zookeeper::{
    ConnectionStatistics, ConnectionStatus, EventQueue, Registration, Rejection, RequestStatistics,
    ZooKeeperConnection, ZooKeeperOptions,
};

use auth::Authenticator;
use compact::Compactor;
use coordination::SharedCoordination;
use counts::PendingProposal;
use defragmentation::PendingDefragmentation;
use dynamodb::LocalDynamoDbState;
use history::StateHistory;
use lessor::Lessor;
use propose::{Proposer, TimedOut};
use quota::Quota;
use rate_limiter::RateLimiter;
use read_rounds::ReadRounds;
use redis::LocalRedisState;
use wall_clock::WallClock;
use zookeeper::LocalZooKeeperState;

/// The grace period after an expensive entry. During this period, writes that may be in the log do not time out, so
/// that the entries behind the expensive one can still deliver their outcomes.
const OUTCOMES_TIMEOUT: Duration = Duration::from_secs(1);

/// The interval at which a stopping member checks whether its writes have outcomes.
const STOP_POLL: Duration = Duration::from_millis(2);

/// A starting member publishes its name and URLs through the log. If that entry is not applied within this time, the
/// member publishes them again. The wait doubles with each attempt, up to the request timeout.
const PUBLISH_RETRY: Duration = Duration::from_secs(1);

/// Options of a member. Most are etcd's flags.
#[derive(Debug, Clone)]
pub struct MemberOptions {
    /// `--name`.
    pub name: String,
    /// The flags that are set, without secrets, for operators.
    pub flags: Vec<String>,
    /// `--advertise-client-urls`.
    pub client_urls: Vec<String>,
    /// `--quorate-preferred-leaders`: names of members.
    pub preferred_leaders: Vec<String>,
    /// `--max-request-bytes`.
    pub request_bytes_max: usize,
    /// Maximum size of a response message.
    pub response_bytes_max: usize,
    /// Unary calls that take longer are logged.
    pub warning_unary_request_duration: Duration,
    /// Entries that take longer to apply are logged and counted as slow.
    pub warning_apply_duration: Duration,
    /// `--max-txn-ops`.
    pub txn_ops_max: usize,
    /// Minimum TTL of a lease in seconds: 1.5 election timeouts.
    pub lease_ttl_seconds_min: i64,
    /// `--quota-backend-bytes`: writes are refused above this size; 0 means no limit.
    pub quota_bytes: i64,
    /// The memory that the process may use; `None` if writes are never refused for lack of memory.
    pub process_bytes_max: Option<u64>,
    /// `--quorate-dynamodb-memory-bytes`: above this size of the tables, requests that add data are refused.
    pub dynamodb_bytes_max: u64,
    /// `--quorate-dynamodb-stream-bytes`: above this size of all streams, old changes are removed.
    pub dynamodb_stream_bytes_max: u64,
    /// The quota of znodes, and other settings of the ZooKeeper API.
    pub zookeeper: ZooKeeperOptions,
    /// `--quorate-audit-log`.
    pub audit_log: Option<Arc<AuditLog>>,
    /// How clients authenticate.
    pub auth: AuthOptions,
    /// `--auto-compaction-mode` and `--auto-compaction-retention`.
    pub auto_compaction: AutoCompaction,
    /// `--compaction-batch-limit` and `--compaction-sleep-interval`.
    pub compaction_pace: CompactionPace,
    /// When to compare the members' data.
    pub corruption_checks: CorruptionChecks,
    /// `--watch-progress-notify-interval`.
    pub watch_progress_interval: Duration,
    /// `--election-timeout`.
    pub election_timeout: Duration,
    /// Timeout of a request: 5 s plus two election timeouts, as in etcd.
    pub request_timeout: Duration,
}

/// This member of the cluster.
pub struct Member {
    identity: Identity,
    options: MemberOptions,
    feed: Arc<Feed>,
    history: Arc<StateHistory>,
    node: Arc<Node>,
    counts: Arc<OperationCounts>,
    proposer: Arc<Proposer>,
    compactor: Arc<Compactor>,
    lessor: Arc<Lessor>,
    read_rounds: Arc<ReadRounds>,
    memory: Arc<ProcessMemory>,
    wall_clock: Arc<WallClock>,
    redis: LocalRedisState,
    zookeeper: Arc<LocalZooKeeperState>,
    dynamodb: LocalDynamoDbState,
    shared_coordination: Arc<tokio::sync::Mutex<SharedCoordination>>,
    authenticator: Authenticator,
    rate_limiter: RateLimiter,
    quota: Quota,
    defragmentation: PendingDefragmentation,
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

    /// Operation counters, for the metrics.
    pub fn counts(&self) -> &OperationCounts {
        &self.counts
    }

    /// A response header for `revision`.
    pub fn header(&self, revision: i64) -> ResponseHeader {
        ResponseHeader {
            cluster_id: self.identity.cluster_id.0,
            member_id: self.identity.member_id.0,
            revision,
            raft_term: self.node.leadership().term,
        }
    }

    /// Locks this member's applied state for reading. Call this only on a thread that may block, and never hold the
    /// lock across an await.
    ///
    /// As an exception, a synchronous function may call this on a worker thread if its caller has just awaited
    /// [`Member::wait_apply_idle`]. Async functions use `Member::read_state` instead, which includes that wait.
    pub fn state(&self) -> RwLockReadGuard<'_, Store> {
        self.node.replica().state.read()
    }

    /// Locks the state like [`Member::state`], in a task on a worker thread. While an expensive entry is being applied,
    /// this waits without blocking the other clients of the thread.
    async fn read_state(&self) -> RwLockReadGuard<'_, Store> {
        let lock = &self.node.replica().state;
        if lock.is_readable()
            && let Some(state) = lock.try_read_briefly()
        {
            return state;
        }
        // Boxed, because it would enlarge the future of every call.
        Box::pin(lock.read_for_client()).await
    }

    /// Writes `command` to the log and returns the outcome that this member computed.
    ///
    /// The command may be queued before the future is polled. Dropping the future does not cancel the command, and
    /// leaves its outcome unknown.
    ///
    /// # Errors
    /// See [`Error`]. If the state machine refuses the command, the error is in the [`Applied`].
    pub fn propose<'m>(
        &'m self,
        client: &'m Client,
        command: Body,
    ) -> impl Future<Output = Result<Applied, Error>> + use<'m> {
        let admitted = self.admit(client, command);
        async move {
            let mut admitted = admitted.await?;
            let pending = PendingProposal(&self.counts);
            let answer = (&mut admitted.outcome).await.unwrap_or(Err(Error::Stopped))?;
            pending.complete();
            Ok(answer)
        }
    }

    /// Waits until this member's state is current, so that the next read of it is linearizable.
    ///
    /// # Errors
    /// [`Error::Timeout`] or [`Error::TimeoutApplied`].
    pub async fn read_barrier(&self, worker: &Worker) -> Result<(), Error> {
        let result = self.read_rounds.wait_current(&self.node, worker.id).await;
        self.wait_apply_idle().await;
        result
    }

    /// Like [`Member::read_barrier`], but without a leader it fails with the same error as a write. Use it for the
    /// reads that etcd sends through its log.
    ///
    /// # Errors Those of `read_barrier`, and [`Error::TimeoutNoLeader`].
    pub async fn log_barrier(&self, worker: &Worker) -> Result<(), Error> {
        match self.read_barrier(worker).await {
            Err(Error::Timeout) if self.node.leader().is_none() => Err(Error::TimeoutNoLeader),
            result => result,
        }
    }

    /// Number of groups of writes that wait for their outcomes.
    pub fn pending_proposals(&self) -> u64 {
        self.proposer.pending_groups() as u64
    }

    /// Waits until everything below `revision` has been removed physically on this member.
    pub async fn compaction_finished(&self, revision: i64) {
        self.compactor.finished(revision).await;
    }

    /// Publishes this member's name and client URLs through the log, with retries until it succeeds or the member
    /// stops.
    pub async fn publish(&self, worker: &Arc<Worker>) {
        let client = Client::internal(worker);
        let announcement = PublishMember {
            member_id: self.identity.member_id.0,
            name: self.options.name.clone(),
            client_urls: self.options.client_urls.clone(),
        };
        let mut attempt_timeout = PUBLISH_RETRY;
        loop {
            let attempt = self.propose(&client, Body::PublishMember(announcement.clone()));
            match tokio::time::timeout(attempt_timeout, attempt).await {
                Ok(Ok(_) | Err(Error::Stopped)) => return,
                Ok(Err(error)) => {
                    tracing::warn!(%error, "cannot publish this member yet");
                    // Sleep, or an immediate error would make this a busy loop.
                    tokio::time::sleep(PUBLISH_RETRY).await;
                }
                // Retry with a longer timeout. The outcome may never arrive: the entry may have been applied as part of
                // a snapshot, which has no outcomes. Publishing the same data again is safe.
                Err(_) => attempt_timeout *= 2,
            }
        }
    }

    /// Transfers leadership to the voter `target`, and returns once it leads.
    ///
    /// # Errors
    /// [`Error::NotLeader`], [`Error::BadLeaderTransferee`], or [`Error::TimeoutLeaderTransfer`] after the request
    /// timeout. In the last case the target or another member may still become the leader.
    pub async fn move_leader(&self, target: u64) -> Result<(), Error> {
        // On a leader, `has_leader` is false if it has lost contact with the majority. Refuse in that case too, because
        // an etcd leader would have stepped down.
        if !self.node.is_leader() || !self.node.has_leader() {
            return Err(Error::NotLeader);
        }
        if !self.node.members().iter().any(|member| member.id == target && member.is_voter) {
            return Err(Error::BadLeaderTransferee);
        }
        if target == self.identity.member_id.0 {
            return Ok(());
        }
        let moved = async {
            self.node.wait_caught_up(target).await;
            self.node.transfer_leadership_to(target).await
        };
        match tokio::time::timeout(self.options.request_timeout, moved).await {
            Ok(true) => Ok(()),
            Ok(false) | Err(_) => Err(Error::TimeoutLeaderTransfer),
        }
    }

    /// Refuses new writes, waits for the outcomes of earlier ones, transfers leadership and stops raft.
    pub async fn stop(&self, transfer_leadership: Duration) {
        self.proposer.close();
        self.finish_writes().await;
        self.node.transfer_leadership(transfer_leadership).await;
        self.node.stop().await;
    }

    /// Waits until no client is waiting for the outcome of a write. Gives up if there is no leader, because the cluster
    /// may have lost its majority.
    async fn finish_writes(&self) {
        let mut led_at = clock::now();
        let deadline = led_at + self.options.request_timeout;
        while !self.proposer.is_idle() {
            let now = clock::now();
            if self.node.has_leader() {
                led_at = now;
            }
            // Without a leader, wait half an election timeout in case an election completes.
            if now >= deadline || now >= led_at + self.options.election_timeout / 2 {
                return;
            }
            tokio::time::sleep(STOP_POLL).await;
        }
    }

    /// Fails timed-out writes and runs the maintenance of the data models, several times per second.
    async fn run_periodic_tasks(self: Arc<Self>, client: Client) {
        let leadership = self.node.watch_leadership();
        let mut leader = leadership.borrow().leader;
        let mut elected_at = None;
        let mut busy_at = None;
        loop {
            tokio::time::sleep(limits::TIMEOUT_POLL).await;
            let now = clock::now();
            if self.node.replica().state.is_held_up() {
                busy_at = Some(now);
            }
            // Keep waiting for outcomes while the state is busy, and for a short time afterwards. A script may run for
            // longer than the request timeout. Its outcome, and the outcomes of the requests queued behind it, arrive
            // only when it ends.
            let awaits_outcomes = busy_at.is_some_and(|at| now < at + OUTCOMES_TIMEOUT);
            let before = std::mem::replace(&mut leader, leadership.borrow().leader);
            if leader.is_some() && leader != before {
                elected_at = Some(now);
            }
            self.update_rate_limits();
            self.memory.measure();
            self.maintain_models(&client);
            let has_leader = self.node.leader().is_some();
            self.proposer.fail_timed_out(now, awaits_outcomes, |timed_out| {
                self.timeout_error(&timed_out, has_leader, elected_at)
            });
        }
    }

    /// Chooses the error for a write that has timed out. `elected_at` is the time of the last election.
    fn timeout_error(
        &self,
        timed_out: &TimedOut,
        has_leader: bool,
        elected_at: Option<Instant>,
    ) -> Error {
        if timed_out.is_not_appended && !has_leader {
            return Error::TimeoutNoLeader;
        }
        // As in etcd: if a new leader was elected within two election timeouts of the request's start, the previous
        // leader has probably failed.
        let began = timed_out.deadline - self.options.request_timeout;
        let election_end = began + 2 * self.options.election_timeout;
        if elected_at.is_some_and(|at| began < at && at < election_end) {
            Error::TimeoutLeaderFailure
        } else {
            Error::Timeout
        }
    }
}
