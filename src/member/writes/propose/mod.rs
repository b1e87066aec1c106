//! Proposes writes: queues them, groups them into log entries, and returns their outcomes.
//!
//! The requests of all worker threads are queued together. A task on the raft thread takes all queued commands and
//! writes them as one *group*. A leader writes the group to its own log, and a follower forwards it to the leader.
//! The [`Queue`] decides when to write.
//!
//! Every member applies every entry, and so computes every outcome. The member whose clients are waiting recognises its
//! group by three fields: the origin (its member id), the epoch (a random number chosen at each start) and a sequence
//! number. It then sends the outcomes to its worker threads. So clients of a follower get their results from the
//! follower's own state.
//!
//! | file | contents |
//! |---|---|
//! | `lane`, `classify` | the classes of commands; the lane of a command |
//! | `queue`, `turns` | when a lane gets an entry; fair queueing within a lane |
//! | `entry` | what fits into one entry |
//! | `write` | writing an entry, here or through the leader |
//! | `revocations` | revocations of leases in flight |
//!
//! **Invariant:** a command is only proposed again if the previous attempt was certainly not appended to any log, or if
//! its entry was certainly lost when its leader failed; see [`SentWrite`]. In case of doubt, the command is left to be
//! applied or to time out. So no command is ever applied twice.

mod classify;
mod entry;
mod lane;
mod queue;
mod revocations;
mod turns;
mod write;

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use prost::Message;
use tokio::sync::{Notify, oneshot};

use super::batching::Role;
use super::limits::Limiter;
use crate::member::Error;
use crate::member::hooks::Hooks;
use crate::member::pipeline::Pipeline;
use crate::member::time_slice::Connection;
use crate::member::worker::{Reply, ReplySlot, Worker, WorkerMessage};
use crate::pb::quorate::command::command::Body;
use crate::pb::quorate::command::{Command, Group, Proposal};
use crate::raft::{EntryUsage, GroupId, Node, WriteError};
use crate::state::{Api, Applied, RequestError, State};
use crate::{clock, limits, tasks};

use entry::{EntryBuilder, ForwardedGroup, QueuedCommand, Waiting};
pub(crate) use lane::Lane;
use queue::{AttemptSize, Conditions, Queue, SLOW};
pub(crate) use revocations::Revocations;

/// After a slow command, this many of a connection's commands must be fast before it returns to [`Lane::Light`].
const PROBATION_COMMANDS: u8 = 8;

/// After an expensive entry that took at least this long, the leader waits as long again for its followers. Otherwise
/// the writes through a slower follower, which needs its state to admit them, would also wait for the next such entry.
const LONG: Duration = Duration::from_millis(100);

/// The limit of that wait. It is below the request timeout.
const FOLLOWER_TIMEOUT_MAX: Duration = Duration::from_secs(6);

/// A write attempt counts as held up if the state is busy with one entry for this long.
const BUSY_GRACE: Duration = Duration::from_millis(25);

/// A write attempt up to this size stops counting as in flight if it has to wait for an expensive entry. Otherwise it
/// would hold back further writes in the queue, and those writes would end up behind the next expensive entry.
const SMALL_ATTEMPT_BYTES: usize = 64 * 1024;

/// Queues writes, and returns their outcomes to the waiting requests.
pub(crate) struct Proposer {
    member_id: u64,
    /// Chosen at random on each start, so that outcomes meant for an earlier run of this member are ignored.
    epoch: u64,
    request_bytes_max: usize,
    request_timeout: Duration,
    queue: Mutex<Queue>,
    queue_bytes_max: usize,
    /// Notified when an entry may be due.
    queued: Notify,
    pending: Mutex<BTreeMap<u64, PendingGroup>>,
    workers: Vec<Arc<Worker>>,
    /// Weak, because the node refers to the proposer.
    node: OnceLock<Weak<Node>>,
    hooks: Hooks,
    pub(crate) limiter: Limiter,
    /// The last term in which writes have waited for the members to agree on the time of day.
    time_asked_term: AtomicU64,
    revocations: Arc<Revocations>,
}

/// A group in flight.
struct PendingGroup {
    lane: Lane,
    slots: Vec<ReplySlot>,
    connections: Vec<Option<Arc<Connection>>>,
    deadline: Instant,
    /// Whether the last attempt was certainly not appended to any log, and the next attempt has not started.
    is_not_appended: bool,
    /// Notified when this member has applied the group.
    applied: Arc<Notify>,
}

/// A command that has reached its deadline.
pub(crate) struct TimedOut {
    pub(crate) deadline: Instant,
    /// The command is in no log and will not be appended to one.
    pub(crate) is_not_appended: bool,
}

/// The contents of one log entry, and the requests that wait for it.
struct Attempt {
    lane: Lane,
    /// The groups of the entry. This member's own group, if any, comes first.
    proposal: Proposal,
    bytes: usize,
    /// The sequence number of this member's group.
    local_sequence: Option<u64>,
    /// See [`PendingGroup::applied`].
    applied: Arc<Notify>,
    forwarded: Vec<oneshot::Sender<Result<(), WriteError>>>,
    deadline: Instant,
    /// The groups of followers may only be written in this term.
    term: u64,
}

impl Attempt {
    fn size(&self) -> AttemptSize {
        let commands = self.proposal.groups.iter().map(|group| group.commands.len()).sum();
        AttemptSize { lane: self.lane, commands, bytes: self.bytes }
    }
}

/// Options of a proposer.
pub(crate) struct ProposerOptions {
    pub(crate) member_id: u64,
    pub(crate) request_bytes_max: usize,
    pub(crate) request_timeout: Duration,
    /// The member's memory. The queue may take a quarter of it.
    pub(crate) process_bytes_max: Option<u64>,
    pub(crate) limiter: Limiter,
}

impl Proposer {
    pub(crate) fn new(options: ProposerOptions, workers: Vec<Arc<Worker>>, hooks: Hooks) -> Self {
        Proposer {
            member_id: options.member_id,
            epoch: fastrand::u64(1..),
            request_bytes_max: options.request_bytes_max,
            request_timeout: options.request_timeout,
            queue: Mutex::default(),
            queued: Notify::new(),
            queue_bytes_max: options.process_bytes_max.map_or(usize::MAX, |max| max as usize / 4),
            pending: Mutex::default(),
            node: OnceLock::new(),
            hooks,
            limiter: options.limiter,
            time_asked_term: AtomicU64::new(0),
            revocations: Arc::default(),
            workers,
        }
    }

    /// The leases that this member is revoking as the leader.
    pub(crate) fn revocations(&self) -> &Arc<Revocations> {
        &self.revocations
    }

    /// Charges the senders of an applied entry for what it has used.
    pub(crate) fn charge(&self, proposal: &Proposal, usage: &EntryUsage) {
        let lanes = proposal.groups.iter().map(|group| self.lane_of_group(group));
        let Some(lane) = lanes.max() else { return };
        let mut queue = self.queue.lock();
        queue.applied(lane, usage.command_times().count(), usage.took, usage.stored_bytes);
        if !lane.is_expensive() && !queue[lane].turns.is_contended() {
            return;
        }
        let pending = self.pending.lock();
        let (mut times, mut elapsed) = (usage.command_times(), Duration::ZERO);
        for &Group { origin, epoch, sequence, ref commands } in &proposal.groups {
            let is_own = self.is_own(GroupId { origin, epoch, sequence });
            let own = pending.get(&sequence).filter(|_| is_own);
            for (at, (command, took)) in commands.iter().zip(&mut times).enumerate() {
                let connection = own.and_then(|own| own.connections.get(at)?.as_deref());
                let path = entry::path(command, if is_own { 0 } else { origin }, connection);
                queue[lane].turns.charge(&path, took);
                elapsed += took;
                let Some(Connection { probation, .. }) = connection else { continue };
                // A fast command late in an entry proves nothing, because it may have been deferred.
                if took >= SLOW {
                    probation.store(PROBATION_COMMANDS, Relaxed);
                } else if lane.is_expensive() && elapsed < SLOW {
                    probation.store(probation.load(Relaxed).saturating_sub(1), Relaxed);
                }
            }
        }
    }

    /// Queues `command` for the connection of the running task. The receiver gets its outcome.
    ///
    /// Dropping the receiver does not cancel the command.
    pub(crate) fn submit(
        &self,
        worker: usize,
        command: Command,
    ) -> Result<oneshot::Receiver<Reply>, Error> {
        self.submit_for(Connection::current(), worker, command)
    }

    fn submit_for(
        &self,
        connection: Option<Arc<Connection>>,
        worker: usize,
        command: Command,
    ) -> Result<oneshot::Receiver<Reply>, Error> {
        let bytes = command.encoded_len();
        let bytes_max = match self.hooks.of(Api::of(&command)) {
            Some(hooks) => hooks.request_bytes_max(),
            // The front end limits the size of each pair, and of the whole import.
            None if matches!(command.body, Some(Body::Import(_))) => limits::REQUEST_BYTES_MAX,
            None => self.request_bytes_max,
        };
        if bytes + limits::COMMAND_OVERHEAD_BYTES > bytes_max {
            return Err(RequestError::RequestTooLarge.into());
        }
        let (sender, receiver) = oneshot::channel();
        let deadline = clock::now() + self.request_timeout;
        let lane = self.lane_of(&command, bytes, connection.as_deref());
        let slot = ReplySlot { worker, sender };
        let next = Waiting::Local(QueuedCommand { command, bytes, connection, slot, deadline });
        let queue = self.queue.lock();
        if queue.closed {
            return Err(Error::Stopped);
        }
        if !queue.has_room(lane, &next, self.queue_bytes_max) {
            return Err(Error::TooManyRequests);
        }
        self.push(queue, lane, next);
        Ok(receiver)
    }

    /// Queues a follower's group, to be written in `term`. The receiver gets a result once the group is applied on this
    /// member, or once it is certain that the group will not be applied.
    pub(crate) fn submit_forwarded(
        &self,
        group: Group,
        term: u64,
    ) -> oneshot::Receiver<Result<(), WriteError>> {
        let (done, receiver) = oneshot::channel();
        if !group.commands.is_empty() {
            let (lane, bytes) = (self.lane_of_group(&group), group.encoded_len());
            let next = Waiting::Forwarded(ForwardedGroup { group, term, bytes, done });
            self.push(self.queue.lock(), lane, next);
        }
        receiver
    }

    /// Queues `next`, and wakes the raft thread if an entry is due. Otherwise the end of an attempt or a timer will.
    fn push(&self, mut queue: MutexGuard<'_, Queue>, lane: Lane, next: Waiting) {
        queue.push(lane, next);
        if queue.is_due(lane, clock::now()) {
            drop(queue);
            self.queued.notify_one();
        }
    }

    /// Writes queued commands until the member stops.
    pub(crate) async fn run(self: Arc<Self>, node: Arc<Node>) {
        self.node.get_or_init(|| Arc::downgrade(&node));
        loop {
            let leadership = node.leadership();
            let conditions = Conditions {
                term: leadership.term,
                is_leader: leadership.is_leader,
                pipeline: Pipeline::new(node.distance()),
                backlog_bytes: node.backlog_bytes(),
            };
            let next = self.next_attempt(conditions, node.replica().state.try_read().as_deref());
            match next {
                Ok(attempt) => {
                    let (proposer, node) = (Arc::clone(&self), Arc::clone(&node));
                    tasks::spawn("proposal", async move { proposer.write(&node, attempt).await });
                }
                // Timeout or notification: either way, the loop checks the queue.
                Err(Some(at)) => {
                    _ = tokio::time::timeout_at(at.into(), self.queued.notified()).await
                }
                Err(None) => self.queued.notified().await,
            }
        }
    }

    async fn write(&self, node: &Node, attempt: Attempt) {
        let (size, lane, local_sequence) = (attempt.size(), attempt.lane, attempt.local_sequence);
        let is_small = !lane.is_expensive() && attempt.bytes <= SMALL_ATTEMPT_BYTES;
        let started_at = clock::now();
        let mut written = pin!(self.write_attempt(node, attempt));
        let finished = tokio::select! {
            biased;
            unsettled = &mut written => Some(unsettled),
            () = wait_busy(node), if is_small => None,
        };
        if lane.is_expensive() && node.is_leader() {
            let took = self.queue.lock()[lane].took;
            if took >= LONG {
                node.wait_followers_applied(took.min(FOLLOWER_TIMEOUT_MAX)).await;
            }
        }
        let (role, took) = (role(node), clock::now() - started_at);
        self.queue.lock().finished(size, local_sequence, took, role);
        self.queued.notify_one();
        let unsettled = match finished {
            Some(unsettled) => unsettled,
            None => {
                self.queue.lock().distrust(BUSY_GRACE);
                written.await
            }
        };
        if let Some(unsettled) = unsettled {
            self.settle(node, unsettled).await;
        }
    }

    /// Builds the next entry. If none is due, returns [`Queue::due_at`]. `state` is used to estimate how long the
    /// commands take to apply. It is `None` while the state is busy.
    fn next_attempt(
        &self,
        conditions: Conditions,
        state: Option<&State>,
    ) -> Result<Attempt, Option<Instant>> {
        let mut queue = self.queue.lock();
        let now = clock::now();
        queue.conditions = conditions;
        while let Some(entry) = queue.next_entry(now) {
            if let Some(attempt) = self.begin_attempt(&mut queue, entry, state) {
                queue[attempt.lane].started(attempt.size(), now);
                return Ok(attempt);
            }
        }
        Err(queue.due_at(now))
    }

    /// Puts the commands that exceed the budget of `entry` back into the queue, and turns the remaining commands into
    /// this member's group. Returns `None` if the entry is empty.
    fn begin_attempt(
        &self,
        queue: &mut Queue,
        mut entry: EntryBuilder,
        state: Option<&State>,
    ) -> Option<Attempt> {
        queue.put_back(entry.lane, entry.split_off_excess(state));
        let EntryBuilder { lane, term, bytes, commands, mut groups, forwarded, .. } = entry;
        let mut local_sequence = None;
        let applied = Arc::new(Notify::new());
        // The time in the queue counts towards the timeout.
        if let Some(deadline) = commands.iter().map(|queued| queued.deadline).max() {
            queue.last_sequence += 1;
            let sequence = lane.tag(queue.last_sequence);
            local_sequence = Some(sequence);
            let (commands, slots, connections) =
                commands.into_iter().map(|it| (it.command, it.slot, it.connection)).collect();
            let applied = Arc::clone(&applied);
            let pending = PendingGroup {
                lane,
                slots,
                connections,
                deadline,
                is_not_appended: false,
                applied,
            };
            self.pending.lock().insert(sequence, pending);
            groups.reserve_exact(1);
            groups
                .insert(0, Group { origin: self.member_id, epoch: self.epoch, sequence, commands });
        }
        if groups.is_empty() {
            return None;
        }
        let proposal = Proposal { groups, ..Proposal::default() };
        let deadline = clock::now() + self.request_timeout;
        Some(Attempt { lane, proposal, bytes, local_sequence, applied, forwarded, deadline, term })
    }

    /// Whether requests wait for the outcomes of a group.
    pub(crate) fn awaits(&self, group: GroupId) -> bool {
        self.is_own(group) && self.pending.lock().contains_key(&group.sequence)
    }

    fn is_own(&self, group: GroupId) -> bool {
        group.origin == self.member_id && group.epoch == self.epoch
    }

    /// Sends the outcomes of a group to the waiting requests, with one message per worker thread.
    pub(crate) fn complete(&self, group: GroupId, applied: Vec<Applied>) {
        if !self.is_own(group) {
            return;
        }
        let Some(pending) = self.pending.lock().remove(&group.sequence) else { return };
        assert_eq!(pending.slots.len(), applied.len(), "one outcome for each command");
        self.queue.lock()[pending.lane].answering(group.sequence);
        pending.applied.notify_one();
        let outcomes = applied.into_iter().map(Ok);
        self.deliver(pending.slots.into_iter().zip(outcomes));
    }

    fn deliver(&self, replies: impl Iterator<Item = (ReplySlot, Reply)>) {
        let mut deliveries: Vec<Vec<_>> = self.workers.iter().map(|_| Vec::new()).collect();
        for (slot, reply) in replies {
            deliveries[slot.worker].push((slot.sender, reply));
        }
        for (worker, replies) in self.workers.iter().zip(deliveries) {
            if !replies.is_empty() {
                worker.send(WorkerMessage::Replies(replies));
            }
        }
    }

    /// Fails the requests of our group `sequence` if it is still pending.
    fn fail(&self, sequence: Option<u64>, error: impl Fn() -> Error) {
        let pending = sequence.and_then(|sequence| self.pending.lock().remove(&sequence));
        if let Some(pending) = pending {
            self.deliver(pending.slots.into_iter().map(|slot| (slot, Err(error()))));
        }
    }

    /// Fails all commands that have reached their deadline, with the result of `error`. Called several times per
    /// second. `awaits_outcomes` means that an expensive entry is being applied. In that case, commands that may
    /// already be in the log keep waiting.
    pub(crate) fn fail_timed_out(
        &self,
        now: Instant,
        awaits_outcomes: bool,
        error: impl Fn(TimedOut) -> Error,
    ) {
        let mut expired: Vec<(ReplySlot, TimedOut)> = Vec::new();
        {
            let mut pending = self.pending.lock();
            // Scan the whole map, because it is not ordered by deadline: a requeued command keeps its early deadline
            // but joins a later group.
            let is_expired = |_: &u64, group: &mut PendingGroup| {
                group.deadline <= now && (group.is_not_appended || !awaits_outcomes)
            };
            for (_, group) in pending.extract_if(.., is_expired) {
                let PendingGroup { slots, deadline, is_not_appended, .. } = group;
                let timed_out = |slot| (slot, TimedOut { deadline, is_not_appended });
                expired.extend(slots.into_iter().map(timed_out));
            }
        }
        let queued = self.queue.lock().take_timed_out(now, awaits_outcomes);
        for waiting in queued {
            let Waiting::Local(QueuedCommand { slot, deadline, .. }) = waiting else { continue };
            expired.push((slot, TimedOut { deadline, is_not_appended: true }));
        }
        self.deliver(expired.into_iter().map(|(slot, timed_out)| (slot, Err(error(timed_out)))));
    }

    /// Refuses new commands. Commands in flight may still complete.
    pub(crate) fn close(&self) {
        self.queue.lock().closed = true;
    }

    /// Whether no command waits for its outcome.
    pub(crate) fn is_idle(&self) -> bool {
        let queue = self.queue.lock();
        queue.len() == 0 && self.pending.lock().is_empty()
    }

    /// Number of groups that wait for their outcomes.
    pub(crate) fn pending_groups(&self) -> usize {
        self.pending.lock().len()
    }
}

/// Waits until an expensive entry holds up writes. Sets no timer while the state is idle, because a short timer costs
/// the raft thread two system calls.
async fn wait_busy(node: &Node) {
    loop {
        node.replica().state.wait_busy().await;
        let applied = node.applied_index();
        tokio::time::sleep(BUSY_GRACE).await;
        if node.replica().state.is_busy() && node.applied_index() == applied {
            return;
        }
    }
}

fn role(node: &Node) -> Role {
    if node.can_read_locally() {
        Role::SoleMember
    } else if node.is_leader() {
        Role::Leader
    } else {
        Role::Follower
    }
}

#[cfg(test)]
mod tests;
