//! Proposes writes: queues them, groups them into log entries, and returns their outcomes.
//!
//! The requests of all worker threads are queued together. A task on the raft thread takes everything that is queued
//! and writes it as one group: here if this member leads, otherwise through the leader. [`Batching`] decides when.
//! Every member applies every entry, and so computes every outcome. The member whose clients are waiting recognises
//! its group by origin, epoch and sequence number, and sends the outcomes to its worker threads. So clients of a
//! follower get their results from the follower's own state.
//!
//! **Invariant:** a command is only proposed again if the previous attempt was certainly not appended to any log, or if
//! its entry was certainly lost with its leader; see [`SentWrite`]. In case of doubt it is left to be applied or to
//! time out, so nothing is ever applied twice.

mod queue;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use prost::Message;
use tokio::sync::{Notify, Semaphore, oneshot};

use super::Error;
use super::batching::Role;
use super::redis::RedisClock;
use super::worker::{Reply, ReplySlot, Worker, WorkerMessage};
use super::zookeeper::ZooKeeperTerm;
use crate::clock;
use crate::limits;
use crate::pb::quorate::command::command::Body;
use crate::pb::quorate::command::{Command, Group, Proposal};
use crate::raft::{GroupId, LeaderTerm, Node, SentWrite, WriteError};
use crate::state::{Applied, RequestError};
use crate::tasks;

use queue::{EntryBuilder, ForwardedGroup, Queue, QueuedCommand, is_urgent, weight};

/// Queues writes, and returns their outcomes to the waiting requests.
pub(crate) struct Proposer {
    member_id: u64,
    /// Random for each start, so that outcomes for an earlier run of this member are ignored.
    epoch: u64,
    request_bytes_max: usize,
    request_timeout: Duration,
    queue: Mutex<Queue>,
    queued: Notify,
    in_flight: Arc<Semaphore>,
    pending: Mutex<BTreeMap<u64, PendingGroup>>,
    workers: Vec<Arc<Worker>>,
    redis_clock: Arc<RedisClock>,
    zookeeper_term: ZooKeeperTerm,
}

/// A group in flight.
struct PendingGroup {
    slots: Vec<ReplySlot>,
    deadline: Instant,
    /// The last attempt was certainly not appended to any log, and the next one has not started.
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
    /// This member's own group, if any, is the first.
    proposal: Proposal,
    /// The sequence number of this member's group.
    local_sequence: Option<u64>,
    /// See [`PendingGroup::applied`].
    applied: Arc<Notify>,
    forwarded: Vec<oneshot::Sender<Result<(), WriteError>>>,
    deadline: Instant,
    /// The groups of followers may only be written in this term.
    term: u64,
}

/// Our group, after an attempt whose outcome is unknown.
struct UnsettledGroup {
    group: Group,
    sent: SentWrite,
    deadline: Instant,
}

impl Attempt {
    fn commands(&self) -> usize {
        self.proposal.groups.iter().map(|group| group.commands.len()).sum()
    }
}

/// Options of a proposer.
pub(crate) struct ProposerOptions {
    pub(crate) member_id: u64,
    pub(crate) request_bytes_max: usize,
    pub(crate) request_timeout: Duration,
}

impl Proposer {
    pub(crate) fn new(
        options: ProposerOptions,
        workers: Vec<Arc<Worker>>,
        redis_clock: Arc<RedisClock>,
    ) -> Self {
        Proposer {
            member_id: options.member_id,
            epoch: fastrand::u64(1..),
            request_bytes_max: options.request_bytes_max,
            request_timeout: options.request_timeout,
            queue: Mutex::default(),
            queued: Notify::new(),
            in_flight: Arc::new(Semaphore::new(limits::PROPOSALS_IN_FLIGHT_MAX)),
            pending: Mutex::default(),
            redis_clock,
            zookeeper_term: ZooKeeperTerm::default(),
            workers,
        }
    }

    /// Called when the leader has lost its majority. The next command restarts the timeouts of ZooKeeper's sessions.
    pub(crate) fn majority_lost(&self) {
        self.zookeeper_term.majority_lost();
    }

    /// Queues `command`. The receiver gets its outcome.
    ///
    /// Dropping the receiver does not cancel the command.
    pub(crate) fn submit(
        &self,
        worker: usize,
        command: Command,
    ) -> Result<oneshot::Receiver<Reply>, Error> {
        let bytes = command.encoded_len();
        let bytes_max = match command.body {
            Some(Body::Redis(_)) => limits::REDIS_REQUEST_BYTES_MAX,
            // The API has a limit of its own for each request.
            Some(Body::Zookeeper(_)) => limits::REQUEST_BYTES_MAX,
            Some(Body::Dynamodb(_)) => limits::DYNAMODB_REQUEST_BYTES_MAX,
            _ => self.request_bytes_max,
        };
        if bytes + limits::COMMAND_OVERHEAD_BYTES > bytes_max {
            return Err(RequestError::RequestTooLarge.into());
        }
        let (sender, receiver) = oneshot::channel();
        let deadline = clock::now() + self.request_timeout;
        let is_due = {
            let mut queue = self.queue.lock();
            if queue.closed {
                return Err(Error::Stopped);
            }
            let slot = ReplySlot { worker, sender };
            let queued = QueuedCommand { command, bytes, slot, deadline };
            if is_urgent(&queued.command) {
                if queue.urgent.len() >= limits::PROPOSALS_QUEUED_MAX {
                    return Err(Error::TooManyRequests);
                }
                queue.urgent.push_back(queued);
            } else {
                if queue.local_bytes + bytes > limits::PROPOSALS_QUEUED_BYTES_MAX
                    || queue.local.len() >= limits::PROPOSALS_QUEUED_MAX
                {
                    return Err(Error::TooManyRequests);
                }
                queue.local_bytes += bytes;
                queue.weight += weight([&queued.command]);
                queue.local.push_back(queued);
            }
            queue.note_arrival(clock::now())
        };
        self.notify_if(is_due);
        Ok(receiver)
    }

    /// Queues a group of a follower, to be written in `term`. The receiver gets a result once the group is applied
    /// here, or certainly will not be.
    pub(crate) fn submit_forwarded(
        &self,
        group: Group,
        term: u64,
    ) -> oneshot::Receiver<Result<(), WriteError>> {
        let (done, receiver) = oneshot::channel();
        let bytes = group.encoded_len();
        let is_due = {
            let mut queue = self.queue.lock();
            queue.add_forwarded(ForwardedGroup { group, term, bytes, done });
            queue.note_arrival(clock::now())
        };
        self.notify_if(is_due);
        receiver
    }

    /// Wakes the raft thread only if there is something to write. If not, the thread wakes when an attempt ends or the
    /// timer of [`Proposer::wait_due`] fires.
    fn notify_if(&self, is_due: bool) {
        if is_due {
            self.queued.notify_one();
        }
    }

    /// Waits until queued commands may be due.
    async fn wait_due(&self) {
        let due_at = {
            let queue = self.queue.lock();
            let now = clock::now();
            if queue.is_due(now) {
                return;
            }
            queue.batching.due_at(now)
        };
        match due_at {
            // The caller checks the queue in both cases.
            Some(at) => _ = tokio::time::timeout_at(at.into(), self.queued.notified()).await,
            None => self.queued.notified().await,
        }
    }

    /// Writes queued commands until the member stops.
    pub(crate) async fn run(self: Arc<Self>, node: Arc<Node>) {
        loop {
            self.wait_due().await;
            loop {
                let permit = Arc::clone(&self.in_flight)
                    .acquire_owned()
                    .await
                    .expect("the semaphore is never closed");
                let term = node.leadership().term;
                let Some(attempt) = self.next_attempt(term) else { break };
                let proposer = Arc::clone(&self);
                let node = Arc::clone(&node);
                tasks::spawn("proposal", async move {
                    let commands = attempt.commands();
                    let sequence = attempt.local_sequence;
                    let started_at = clock::now();
                    let unsettled = proposer.write_attempt(&node, attempt).await;
                    let role = role(&node);
                    let now = clock::now();
                    {
                        let mut queue = proposer.queue.lock();
                        let attempt = queue.finished_attempt(commands, sequence, now - started_at);
                        queue.batching.finished(attempt, role, now);
                    }
                    drop(permit);
                    proposer.queued.notify_one();
                    if let Some(unsettled) = unsettled {
                        proposer.settle(&node, unsettled).await;
                    }
                });
            }
        }
    }

    /// Builds an entry for `term` from the queued commands; `None` if they are not due.
    fn next_attempt(&self, term: u64) -> Option<Attempt> {
        let mut queue = self.queue.lock();
        if !queue.is_due(clock::now()) {
            return None;
        }
        let mut entry = EntryBuilder::default();
        let is_forwarded_first = queue.forwarded_first;
        if is_forwarded_first {
            entry.fill_with_forwarded(&mut queue, term);
        }
        entry.fill_with_local(&mut queue);
        if !is_forwarded_first {
            entry.fill_with_forwarded(&mut queue, term);
        }
        // Alternate, so that neither side starves the other.
        queue.forwarded_first = !is_forwarded_first && !queue.forwarded.is_empty();
        let EntryBuilder { commands, slots, mut groups, forwarded, .. } = entry;
        let mut local_sequence = None;
        let applied = Arc::new(Notify::new());
        let attempt_deadline = clock::now() + self.request_timeout;
        if !commands.is_empty() {
            queue.last_sequence += 1;
            let sequence = queue.last_sequence;
            local_sequence = Some(sequence);
            // The time in the queue counts towards the timeout.
            let group_deadline = entry.deadline.unwrap_or(attempt_deadline);
            let pending = PendingGroup {
                slots,
                deadline: group_deadline,
                is_not_appended: false,
                applied: Arc::clone(&applied),
            };
            self.pending.lock().insert(sequence, pending);
            let origin = self.member_id;
            let epoch = self.epoch;
            groups.reserve_exact(1);
            groups.insert(0, Group { origin, epoch, sequence, commands });
        }
        if groups.is_empty() {
            return None;
        }
        let more = queue.next().is_some() || !queue.forwarded.is_empty();
        if more {
            self.queued.notify_one();
        }
        let proposal = Proposal { time_unix_ms: 0, groups };
        let attempt = Attempt {
            proposal,
            local_sequence,
            applied,
            forwarded,
            deadline: attempt_deadline,
            term,
        };
        queue.batching.started(attempt.commands());
        Some(attempt)
    }

    /// Writes an attempt to the log, here or through the leader. Retries only if that is certainly safe. Returns our
    /// group if its outcome is unknown.
    async fn write_attempt(&self, node: &Node, mut attempt: Attempt) -> Option<UnsettledGroup> {
        loop {
            let leader = node.leader_term().unwrap_or_default();
            if leader.term != attempt.term {
                complete_forwarded(&mut attempt, Err(WriteError::NotAppended));
                attempt.term = leader.term;
            }
            let sent = node.sending_to(leader);
            match self.write_once(node, leader, &mut attempt).await {
                Ok(()) => {
                    complete_forwarded(&mut attempt, Ok(()));
                    return None;
                }
                Err(WriteError::NotAppended) => {
                    complete_forwarded(&mut attempt, Err(WriteError::NotAppended));
                    let sequence = attempt.local_sequence?;
                    self.mark_not_appended(sequence);
                    node.wait_leader_change(limits::PROPOSE_RETRY).await;
                    if !self.may_retry(sequence) {
                        return None;
                    }
                }
                Err(WriteError::Unknown) => {
                    complete_forwarded(&mut attempt, Err(WriteError::Unknown));
                    attempt.local_sequence?;
                    let group = attempt.proposal.groups.pop()?;
                    return Some(UnsettledGroup { group, sent, deadline: attempt.deadline });
                }
                Err(WriteError::Stopped) => {
                    complete_forwarded(&mut attempt, Err(WriteError::Stopped));
                    self.fail(attempt.local_sequence, || Error::Stopped);
                    return None;
                }
            }
        }
    }

    /// Writes an attempt to the log of `leader`.
    async fn write_once(
        &self,
        node: &Node,
        leader: LeaderTerm,
        attempt: &mut Attempt,
    ) -> Result<(), WriteError> {
        let mut timestamp_ms = node.wait_timestamp_ms(attempt.deadline).await;
        if timestamp_ms.is_some() && self.redis_clock.prepare(node, &mut attempt.proposal).await {
            timestamp_ms = node.wait_timestamp_ms(attempt.deadline).await;
        }
        let Some(time_unix_ms) = timestamp_ms else {
            return self.forward(node, leader, attempt).await;
        };
        attempt.proposal.time_unix_ms = time_unix_ms;
        let set_in_term = self.redis_clock.set_clocks_in(node, &mut attempt.proposal);
        let started = self.zookeeper_term.start_in(node, &mut attempt.proposal);
        let written = node.write(leader, &attempt.proposal).await;
        if let Some(start) = started {
            self.zookeeper_term.finish(&start, written.is_ok(), &mut attempt.proposal);
        }
        match set_in_term {
            Some(term) if written.is_ok() => self.redis_clock.mark_set(term),
            Some(_) => RedisClock::unset_clocks_in(&mut attempt.proposal),
            None => {}
        }
        written
    }

    /// Waits until our group is either applied or certainly lost, and queues its commands again if it is lost. So a
    /// failure of the leader only delays the clients' requests.
    async fn settle(&self, node: &Node, unsettled: UnsettledGroup) {
        let UnsettledGroup { group, sent, deadline } = unsettled;
        if !node.wait_settled(sent, deadline).await {
            return;
        }
        self.queue_again(group);
    }

    /// Queues the commands of a lost group again. Groups that were applied are no longer pending.
    fn queue_again(&self, group: Group) {
        let Some(pending) = self.pending.lock().remove(&group.sequence) else { return };
        let deadline = pending.deadline;
        let commands = group.commands.into_iter().zip(pending.slots).map(|(command, slot)| {
            QueuedCommand { bytes: command.encoded_len(), command, slot, deadline }
        });
        self.queue.lock().put_back(commands.collect::<Vec<_>>().into_iter());
        self.queued.notify_one();
    }

    /// Records that the last attempt did not append our group `sequence` to any log.
    fn mark_not_appended(&self, sequence: u64) {
        if let Some(pending) = self.pending.lock().get_mut(&sequence) {
            pending.is_not_appended = true;
        }
    }

    /// Whether our group `sequence` may be written again. Not if its requests have timed out: their clients may have
    /// received an error that guarantees that the write is in no log.
    fn may_retry(&self, sequence: u64) -> bool {
        let mut pending = self.pending.lock();
        let Some(group) = pending.get_mut(&sequence) else { return false };
        group.is_not_appended = false;
        true
    }

    /// Forwards our group to `leader`. Groups of followers are returned to them.
    async fn forward(
        &self,
        node: &Node,
        leader: LeaderTerm,
        attempt: &mut Attempt,
    ) -> Result<(), WriteError> {
        complete_forwarded(attempt, Err(WriteError::NotAppended));
        match attempt.proposal.groups.first() {
            Some(group) => {
                node.forward(group.clone(), leader, &attempt.applied, attempt.deadline).await
            }
            None => Err(WriteError::NotAppended),
        }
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
        self.queue.lock().answered(group.sequence);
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
    /// second. With `awaits_outcomes`, an expensive entry is being applied, and commands that may be in the log are
    /// left alone.
    pub(crate) fn fail_timed_out(
        &self,
        now: Instant,
        awaits_outcomes: bool,
        error: impl Fn(TimedOut) -> Error,
    ) {
        let mut expired: Vec<(ReplySlot, TimedOut)> = Vec::new();
        {
            let mut pending = self.pending.lock();
            // The map is not ordered by deadline: requeued commands have an early deadline but are in a later group.
            let is_expired = |_: &u64, group: &mut PendingGroup| {
                group.deadline <= now && (group.is_not_appended || !awaits_outcomes)
            };
            for (_, group) in pending.extract_if(.., is_expired) {
                let PendingGroup { slots, deadline, is_not_appended, .. } = group;
                let timed_out = |slot| (slot, TimedOut { deadline, is_not_appended });
                expired.extend(slots.into_iter().map(timed_out));
            }
        }
        {
            let mut timed_out = |QueuedCommand { slot, deadline, .. }: QueuedCommand| {
                expired.push((slot, TimedOut { deadline, is_not_appended: true }));
            };
            let mut queue = self.queue.lock();
            queue.drop_abandoned();
            while queue.next().is_some_and(|first| first.deadline <= now) {
                let Some(first) = queue.take_next() else { break };
                timed_out(first);
            }
            while queue.local.front().is_some_and(|first| first.deadline <= now) {
                let Some(first) = queue.take_local() else { break };
                timed_out(first);
            }
        }
        self.deliver(expired.into_iter().map(|(slot, timed_out)| (slot, Err(error(timed_out)))));
    }

    /// Refuses new commands. Those in flight may still complete.
    pub(crate) fn close(&self) {
        self.queue.lock().closed = true;
    }

    /// Whether no command waits for its outcome.
    pub(crate) fn is_idle(&self) -> bool {
        self.queue.lock().next().is_none() && self.pending.lock().is_empty()
    }

    /// Number of groups that wait for their outcomes.
    pub(crate) fn pending_groups(&self) -> usize {
        self.pending.lock().len()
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

/// Reports the result to the followers with groups in the attempt, and removes these groups.
fn complete_forwarded(attempt: &mut Attempt, result: Result<(), WriteError>) {
    attempt.proposal.groups.truncate(usize::from(attempt.local_sequence.is_some()));
    for done in attempt.forwarded.drain(..) {
        // The receiver is gone if the follower gave up. It learns the outcome when it applies the entry.
        done.send(result).ok();
    }
}

#[cfg(test)]
mod tests;
