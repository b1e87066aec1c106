//! Builds a member and starts its tasks, and receives the notifications from raft.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_base::identity::Identity;
use quorate_base::limits;
use quorate_base::memory::ProcessMemory;
use quorate_proto::quorate::command::Proposal;
use quorate_raft::{EntryUsage, GroupId, Node, Observer};
use quorate_state::{Applied, Event, Notices, Response, State};
use quorate_tasks as tasks;
use tokio::sync::mpsc;

use super::access::Authenticator;
use super::hooks::Hooks;
use super::leases::lessor::{self, Lessor};
use super::maintenance::compact::Compactor;
use super::maintenance::defragmentation::PendingDefragmentation;
use super::reads::history::StateHistory;
use super::reads::read_rounds::ReadRounds;
use super::worker::WorkerMessage;
use super::writes::limits::Limiter;
use super::writes::memory_queue::MemoryQueue;
use super::writes::propose::{Proposer, ProposerOptions};
use super::writes::quota::Quota;
use super::writes::rate_limiter::RateLimiter;
use super::writes::refusals::Refusals;
use super::{
    AccessControl, Auditor, Backups, Client, Cluster, FrontEnds, KeyHistory, Leases, Maintenance,
    Member, MemberOptions, OperationCounts, Reads, Worker, Writes, wall_clock,
};
use crate::watch::{Feed, Hub};

/// An outcome may take this many bytes even if the member is low on memory.
const OUTCOME_BYTES_MIN: usize = 4 << 20;

/// An entry that takes this long may have allocated megabytes, so the memory is measured after it.
const LONG_ENTRY: Duration = Duration::from_millis(2);

/// Builds a member in two steps. Raft is started between the steps, because raft needs the member's observer, and the
/// member needs raft.
pub struct MemberBuilder {
    identity: Identity,
    options: Arc<MemberOptions>,
    counts: Arc<OperationCounts>,
    proposer: Arc<Proposer>,
    compactor: Arc<Compactor>,
    lessor: Arc<Lessor>,
    compactor_woken: mpsc::UnboundedReceiver<()>,
    feed: Arc<Feed>,
    memory: Arc<ProcessMemory>,
    front_ends: FrontEnds,
    hooks: Hooks,
    workers: Vec<Arc<Worker>>,
    messages: Vec<mpsc::UnboundedReceiver<WorkerMessage>>,
    on_fatal: Arc<dyn Fn(&str) + Send + Sync>,
}

impl MemberBuilder {
    /// Prepares a member with `state`. `on_fatal` must exit the process.
    pub fn new(
        identity: Identity,
        options: MemberOptions,
        front_ends: FrontEnds,
        state: &State,
        on_fatal: Arc<dyn Fn(&str) + Send + Sync>,
    ) -> MemberBuilder {
        let workers = front_ends.workers;
        let feed = Feed::new(workers, state.revision(), limits::WATCH_WINDOW_BYTES_MAX);
        let hubs = (0..workers).map(|number| (number, Hub::new(&feed, number)));
        let (workers, messages): (Vec<_>, Vec<_>) =
            hubs.map(|(number, hub)| Worker::new(number, hub)).unzip();
        let memory = ProcessMemory::new(options.process_bytes_max);
        let proposer_options = ProposerOptions {
            limiter: Limiter::new(state, &memory, options.command_time_limit),
            member_id: identity.member_id.0,
            request_bytes_max: options.request_bytes_max,
            request_timeout: options.request_timeout,
            process_bytes_max: options.process_bytes_max,
        };
        let hooks = Hooks(front_ends.all.iter().map(|it| Arc::clone(it) as _).collect());
        let proposer = Arc::new(Proposer::new(proposer_options, workers.clone(), hooks.clone()));
        let lessor = Lessor::new(
            identity.member_id.0,
            options.request_timeout,
            options.election_timeout,
            Arc::clone(proposer.lease_changes()),
            workers.clone(),
        );
        let counts: Arc<OperationCounts> = Arc::default();
        let (compactor, compactor_woken) =
            Compactor::new(Arc::clone(&counts), workers.clone(), options.compaction_pace);
        MemberBuilder {
            memory,
            identity,
            options: Arc::new(options),
            counts,
            proposer,
            compactor,
            lessor,
            compactor_woken,
            feed,
            front_ends,
            hooks,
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
            hooks: self.hooks.clone(),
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
        tasks::spawn("reader", Arc::clone(&read_rounds).run(Arc::clone(&node), timeout));
        self.lessor.start(&node);
        let member = Arc::new(self.assemble(&node, read_rounds));
        let on_fatal = Arc::clone(&self.on_fatal);
        let quota_bytes = self.options.quota_bytes.cast_unsigned();
        Arc::clone(&self.compactor).start(self.compactor_woken, &node, quota_bytes, move |error| {
            on_fatal(&error.to_string());
        });
        self.compactor.wake();
        let history = Arc::new(StateHistory {
            memory: Arc::clone(&self.memory),
            large_read: Default::default(),
            state: Arc::clone(&node.state),
            compactor: Arc::clone(&self.compactor),
            on_fatal: Arc::clone(&self.on_fatal),
        });
        let client = Client::internal(&self.workers[0]);
        tasks::spawn("start-periodic-tasks", start_periodic_tasks(Arc::clone(&member), client));
        let thread =
            |(worker, messages)| WorkerThread { worker, messages, history: Arc::clone(&history) };
        (member, self.workers.into_iter().zip(self.messages).map(thread).collect())
    }

    /// Creates the parts of the member, each from those before it.
    fn assemble(&self, node: &Arc<Node>, read_rounds: Arc<ReadRounds>) -> Member {
        let identity = self.identity;
        let front_ends = self.front_ends.clone();
        let node = || Arc::clone(node);
        let options = || Arc::clone(&self.options);
        let feed = Arc::clone(&self.feed);
        let reads = Arc::new(Reads { identity, node: node(), read_rounds, feed });
        let reads = || Arc::clone(&reads);
        let hooks = self.hooks.clone();
        let audit = Arc::new(Auditor { options: options(), node: node(), hooks });
        let writes = Arc::new(Writes {
            options: options(),
            node: node(),
            reads: reads(),
            audit: Arc::clone(&audit),
            hooks: self.hooks.clone(),
            counts: Arc::clone(&self.counts),
            proposer: Arc::clone(&self.proposer),
            memory: Arc::clone(&self.memory),
            memory_queue: MemoryQueue::new(self.options.process_bytes_max),
            rate_limiter: RateLimiter::default(),
            quota: Quota::default(),
            refusals: Refusals::default(),
        });
        let writes = || Arc::clone(&writes);
        let authenticator = Authenticator::new(&self.options.auth);
        let access = Arc::new(AccessControl {
            node: node(),
            reads: reads(),
            writes: writes(),
            authenticator,
        });
        Member {
            leases: Arc::new(Leases {
                options: options(),
                node: node(),
                reads: reads(),
                writes: writes(),
                access: Arc::clone(&access),
                lessor: Arc::clone(&self.lessor),
                shared_coordination: Arc::default(),
            }),
            history: Arc::new(KeyHistory { node: node(), reads: reads(), writes: writes() }),
            maintenance: Arc::new(self.maintenance(node(), reads(), writes())),
            backups: Arc::new(Backups {
                node: node(),
                reads: reads(),
                log_reader: tokio::sync::Mutex::new(()),
            }),
            cluster: Arc::new(Cluster {
                identity,
                options: options(),
                node: node(),
                reads: reads(),
                writes: writes(),
                audit: Arc::clone(&audit),
            }),
            reads: reads(),
            writes: writes(),
            options: options(),
            node: node(),
            audit,
            access,
            identity,
            front_ends,
        }
    }

    fn maintenance(&self, node: Arc<Node>, reads: Arc<Reads>, writes: Arc<Writes>) -> Maintenance {
        Maintenance {
            identity: self.identity,
            options: Arc::clone(&self.options),
            node,
            reads,
            writes,
            compactor: Arc::clone(&self.compactor),
            defragmentation: PendingDefragmentation::default(),
            on_fatal: Arc::clone(&self.on_fatal),
        }
    }
}

/// Spawns the background work, once the cluster is at a feature level at which it serves.
async fn start_periodic_tasks(member: Arc<Member>, client: Client) {
    member.node.wait_for_floor().await;
    let maintain = {
        let member = Arc::clone(&member);
        let client = client.clone();
        move || member.front_ends.all.iter().for_each(|it| it.maintain(&member, &client))
    };
    let maintenance = || Arc::clone(&member.maintenance);
    tasks::spawn("periodic-tasks", Arc::clone(&member.writes).run_periodic_tasks(maintain));
    tasks::spawn("time-of-day", wall_clock::follow_majority(Arc::clone(&member.node)));
    tasks::spawn("preferred-leader", Arc::clone(&member.cluster).defer_to_preferred_leaders());
    tasks::spawn("quota", maintenance().monitor_quota(client.clone()));
    tasks::spawn("corruption", maintenance().compare_members(client.clone()));
    tasks::spawn("retention", Arc::clone(&member.history).enforce_retention(client.clone()));
    tasks::spawn("auto-compaction", maintenance().auto_compact(client));
}

/// The member's connection to a worker thread.
pub struct WorkerThread {
    /// Passed to the member with requests of this thread.
    pub worker: Arc<Worker>,
    messages: mpsc::UnboundedReceiver<WorkerMessage>,
    history: Arc<StateHistory>,
}

impl WorkerThread {
    /// Delivers results and watch events on this thread; runs until the member is gone.
    pub async fn deliver(self, member: Arc<Member>) {
        let hub = Arc::clone(self.worker.hub());
        tasks::spawn("watch-catch-up", hub.catch_up(self.history));
        member.front_ends.all.iter().for_each(|it| it.start_worker(&member, &self.worker));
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
    hooks: Hooks,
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

    fn models_changed(&self, notices: &Notices) {
        self.hooks.0.iter().for_each(|hooks| hooks.changed(notices));
    }

    fn deliver_notices(&self, mut notices: Notices) {
        self.hooks.0.iter().for_each(|hooks| hooks.deliver(&mut notices));
    }

    /// Records how long an entry took to apply. A slow entry is logged with etcd's message, because operators search
    /// for that text.
    fn took(&self, proposal: &Proposal, applied: &[Applied], usage: &EntryUsage) {
        let took = usage.took;
        if took >= LONG_ENTRY {
            self.memory.measure();
        }
        self.counts.histograms.applied(proposal, applied, took);
        self.counts.usage.applied(proposal, took);
        self.proposer.charge(proposal, usage);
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
        self.hooks.0.iter().for_each(|hooks| hooks.state_replaced());
        self.lessor.state_replaced();
    }

    fn snapshot_installed(&self, revision: i64) {
        self.resync_watchers(revision);
        self.lessor.load_known_leases();
        self.hooks.0.iter().for_each(|hooks| hooks.snapshot_installed());
        self.compactor.wake();
    }

    fn fatal(&self, reason: &str) {
        (self.on_fatal)(reason);
    }
}
