//! Builds a member and starts its tasks, and receives the notifications from raft.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt, join_all};
use tokio::sync::mpsc;

use super::auth::Authenticator;
use super::compact::Compactor;
use super::defragmentation::PendingDefragmentation;
use super::dynamodb::LocalDynamoDbState;
use super::history::StateHistory;
use super::lessor::{self, Lessor};
use super::model_clocks::ModelClocks;
use super::propose::{Proposer, ProposerOptions};
use super::quota::Quota;
use super::rate_limiter::RateLimiter;
use super::read_rounds::ReadRounds;
use super::redis::{LocalRedisState, PubSub, RedisClock, TrackingTable};
use super::wall_clock::{self, WallClock};
use super::worker::WorkerMessage;
use super::zookeeper::LocalZooKeeperState;
use super::{Client, Member, MemberOptions, OperationCounts, Worker};
use crate::identity::Identity;
use crate::memory::ProcessMemory;
use crate::pb::quorate::command::Proposal;
use crate::raft::{GroupId, Node, Observer};
use crate::state::{Applied, Event, Response};
use crate::watch::{Feed, Hub};
use crate::{limits, tasks};

/// The outcomes of an entry may take this many bytes even if the member is low on memory.
const OUTCOME_BYTES_MIN: usize = 16 << 20;

/// Builds a member in two steps. Raft is started between the steps, because raft needs the member's observer, and the
/// member needs raft.
pub struct MemberBuilder {
    identity: Identity,
    options: MemberOptions,
    counts: Arc<OperationCounts>,
    proposer: Arc<Proposer>,
    compactor: Arc<Compactor>,
    lessor: Arc<Lessor>,
    compactor_woken: mpsc::UnboundedReceiver<()>,
    feed: Arc<Feed>,
    memory: Arc<ProcessMemory>,
    wall_clock: Arc<WallClock>,
    redis: LocalRedisState,
    zookeeper: Arc<LocalZooKeeperState>,
    workers: Vec<Arc<Worker>>,
    messages: Vec<mpsc::UnboundedReceiver<WorkerMessage>>,
    on_fatal: Arc<dyn Fn(&str) + Send + Sync>,
}

impl MemberBuilder {
    /// Prepares a member with `workers` worker threads and a state at `revision`. `on_fatal` must exit the process.
    pub fn new(
        identity: Identity,
        options: MemberOptions,
        workers: usize,
        revision: i64,
        on_fatal: Arc<dyn Fn(&str) + Send + Sync>,
    ) -> MemberBuilder {
        let feed = Feed::new(workers, revision, limits::WATCH_WINDOW_BYTES_MAX);
        let hubs = (0..workers).map(|number| (number, Hub::new(&feed, number)));
        let (workers, messages): (Vec<_>, Vec<_>) =
            hubs.map(|(number, hub)| Worker::new(number, hub)).unzip();
        let proposer_options = ProposerOptions {
            member_id: identity.member_id.0,
            request_bytes_max: options.request_bytes_max,
            request_timeout: options.request_timeout,
        };
        let wall_clock = Arc::new(WallClock::default());
        let redis = LocalRedisState::new(Arc::new(RedisClock::new(Arc::clone(&wall_clock))));
        let clocks = ModelClocks::new(Arc::clone(&redis.clock));
        let proposer = Arc::new(Proposer::new(proposer_options, workers.clone(), clocks));
        let lessor = Lessor::new(
            identity.member_id.0,
            options.request_timeout,
            options.election_timeout,
            Arc::clone(proposer.revocations()),
            workers.clone(),
        );
        let counts: Arc<OperationCounts> = Arc::default();
        let (compactor, compactor_woken) =
            Compactor::new(Arc::clone(&counts), workers.clone(), options.compaction_pace);
        MemberBuilder {
            memory: ProcessMemory::new(options.process_bytes_max),
            identity,
            options,
            counts,
            proposer,
            compactor,
            lessor,
            compactor_woken,
            feed,
            wall_clock,
            redis,
            zookeeper: Arc::new(LocalZooKeeperState::new(workers.len())),
            workers,
            messages,
            on_fatal,
        }
    }

    /// The observer that raft notifies of applied entries.
    pub fn observer(&self) -> Arc<dyn Observer> {
        Arc::new(MemberObserver {
            counts: Arc::clone(&self.counts),
            proposer: Arc::clone(&self.proposer),
            compactor: Arc::clone(&self.compactor),
            lessor: Arc::clone(&self.lessor),
            feed: Arc::clone(&self.feed),
            memory: Arc::clone(&self.memory),
            pubsub: Arc::clone(&self.redis.pubsub),
            tracking: Arc::clone(&self.redis.tracking),
            zookeeper: Arc::clone(&self.zookeeper),
            workers: self.workers.clone(),
            warning_apply_duration: self.options.warning_apply_duration,
            on_fatal: Arc::clone(&self.on_fatal),
        })
    }

    /// Starts the member's tasks on the current (raft) runtime.
    ///
    /// Returns the member with one [`WorkerThread`] per worker thread.
    pub fn start(self, node: Arc<Node>) -> (Arc<Member>, Vec<WorkerThread>) {
        let read_rounds = ReadRounds::new(self.workers.clone(), Arc::clone(&self.counts));
        let timeout = self.options.request_timeout;
        tasks::spawn("proposer", Arc::clone(&self.proposer).run(Arc::clone(&node)));
        tasks::spawn("separate", Arc::clone(&self.proposer).run_separate(Arc::clone(&node)));
        tasks::spawn("reader", Arc::clone(&read_rounds).run(Arc::clone(&node), timeout));
        self.lessor.start(&node);
        let on_fatal = Arc::clone(&self.on_fatal);
        let replica = Arc::clone(node.replica());
        let quota_bytes = self.options.quota_bytes.cast_unsigned();
        Arc::clone(&self.compactor).start(
            self.compactor_woken,
            replica,
            quota_bytes,
            move |error| {
                on_fatal(&error.to_string());
            },
        );
        self.compactor.wake();
        let history = Arc::new(StateHistory {
            replica: Arc::clone(node.replica()),
            compactor: Arc::clone(&self.compactor),
            on_fatal: Arc::clone(&self.on_fatal),
        });
        let authenticator = Authenticator::new(&self.options.auth);
        let member = Arc::new(Member {
            identity: self.identity,
            options: self.options,
            feed: self.feed,
            history,
            node,
            counts: self.counts,
            proposer: self.proposer,
            compactor: self.compactor,
            lessor: self.lessor,
            read_rounds,
            memory: self.memory,
            wall_clock: self.wall_clock,
            redis: self.redis,
            zookeeper: self.zookeeper,
            dynamodb: LocalDynamoDbState::default(),
            shared_coordination: Arc::default(),
            authenticator,
            rate_limiter: RateLimiter::default(),
            quota: Quota::default(),
            defragmentation: PendingDefragmentation::default(),
        });
        let client = Client::internal(&self.workers[0]);
        tasks::spawn("periodic-tasks", Arc::clone(&member).run_periodic_tasks(client.clone()));
        tasks::spawn("time-of-day", wall_clock::follow_majority(Arc::clone(&member.node)));
        tasks::spawn("preferred-leader", Arc::clone(&member).defer_to_preferred_leaders());
        tasks::spawn("quota", Arc::clone(&member).monitor_quota(client.clone()));
        tasks::spawn("corruption", Arc::clone(&member).compare_members(client.clone()));
        tasks::spawn("retention", Arc::clone(&member).enforce_retention(client.clone()));
        tasks::spawn("auto-compaction", Arc::clone(&member).auto_compact(client));
        let worker_threads = self.workers.into_iter().zip(self.messages);
        let worker_threads =
            worker_threads.map(|(worker, messages)| WorkerThread { worker, messages }).collect();
        (member, worker_threads)
    }
}

/// The member's connection to a worker thread.
pub struct WorkerThread {
    /// Passed to the member with requests of this thread.
    pub worker: Arc<Worker>,
    messages: mpsc::UnboundedReceiver<WorkerMessage>,
}

impl WorkerThread {
    /// Delivers results and watch events on this thread; runs until the member is gone.
    pub async fn deliver(self, member: Arc<Member>) {
        let hub = Arc::clone(self.worker.hub());
        tasks::spawn("watch-catch-up", hub.catch_up(Arc::clone(&member.history) as _));
        let worker = Arc::clone(&self.worker);
        tasks::spawn("zookeeper-events", member.deliver_zookeeper_events(worker));
        self.worker.process_messages(self.messages).await;
    }
}

/// Passes raft's notifications to the parts of the member.
struct MemberObserver {
    counts: Arc<OperationCounts>,
    proposer: Arc<Proposer>,
    compactor: Arc<Compactor>,
    lessor: Arc<Lessor>,
    feed: Arc<Feed>,
    memory: Arc<ProcessMemory>,
    pubsub: Arc<PubSub>,
    tracking: Arc<TrackingTable>,
    zookeeper: Arc<LocalZooKeeperState>,
    workers: Vec<Arc<Worker>>,
    warning_apply_duration: Duration,
    on_fatal: Arc<dyn Fn(&str) + Send + Sync>,
}

impl MemberObserver {
    /// Makes watchers read the unpublished events up to `revision` from the history.
    fn resync_watchers(&self, revision: i64) {
        self.feed
            .resync(revision, |hub, update| self.workers[hub].send(WorkerMessage::Watch(update)));
    }
}

impl Observer for MemberObserver {
    fn awaits(&self, group: GroupId) -> bool {
        self.proposer.awaits(group)
    }

    fn outcome_bytes_max(&self) -> usize {
        // Allow a quarter of the available memory, because an outcome can need four times its size. The outcome is
        // copied into a response, so there are two buffers, and each may have grown to twice the size of its content.
        usize::try_from(self.memory.room_bytes() / 4).unwrap_or(usize::MAX).max(OUTCOME_BYTES_MIN)
    }

    fn workers_yielded(&self) -> BoxFuture<'static, ()> {
        join_all(self.workers.iter().filter_map(|worker| worker.barrier())).map(drop).boxed()
    }

    fn applied(&self, group: GroupId, outcomes: Vec<Applied>) {
        // Also wake the compactor for a cluster command, because a higher feature level may start a migration, and a
        // change of retention a deletion.
        if outcomes.iter().any(|it| matches!(it.outcome, Ok(Response::Compact | Response::Cluster)))
        {
            self.compactor.wake();
        }
        self.counts
            .count_applied(outcomes.iter().filter_map(|applied| applied.outcome.as_ref().ok()));
        if outcomes.iter().any(lessor::changes_leases) {
            self.lessor.observe(group, &outcomes);
        }
        self.proposer.complete(group, outcomes);
    }

    fn changed(&self, events: Vec<Event>) {
        self.counts.count_written(&events);
        self.feed
            .publish(events, |hub, update| self.workers[hub].send(WorkerMessage::Watch(update)));
    }

    fn events_omitted(&self, revision: i64) {
        self.resync_watchers(revision);
    }

    fn redis_notices(&self, notices: Vec<quorate_redis::Notice>) {
        notices.iter().for_each(|notice| self.tracking.deliver(notice));
        self.pubsub.deliver(notices);
    }

    fn zookeeper_notices(&self, notices: Vec<quorate_zookeeper::Notice>) {
        self.zookeeper.report(&notices);
    }

    /// Records how long an entry took to apply. A slow entry is logged with etcd's message, because operators search
    /// for that text.
    fn took(&self, proposal: &Proposal, applied: &[Applied], took: Duration) {
        self.counts.histograms.applied(proposal, applied, took);
        self.counts.usage.applied(proposal, took);
        self.proposer.entry_took(took);
        let commands = applied.len();
        let expected = self.warning_apply_duration;
        if took > expected {
            self.counts.slow_applies.fetch_add(1, Relaxed);
            tracing::warn!(
                commands,
                took = ?took,
                expected_duration = ?expected,
                "apply request took too long"
            );
        }
    }

    fn state_replaced(&self) {
        self.zookeeper.reset();
        self.lessor.state_replaced();
    }

    fn snapshot_installed(&self, revision: i64) {
        self.resync_watchers(revision);
        self.lessor.load_known_leases();
        // Make all blocked clients recheck their keys, because a snapshot does not say which keys have changed.
        self.pubsub.wake_all();
        self.tracking.invalidate_all();
        // Disconnect subscribers, because they may have missed messages. This member never applies the entries that the
        // snapshot covers, and entries can publish messages (from scripts, transactions and keyspace events).
        self.pubsub.disconnect_subscribers();
        self.compactor.wake();
    }

    fn fatal(&self, reason: &str) {
        (self.on_fatal)(reason);
    }
}
