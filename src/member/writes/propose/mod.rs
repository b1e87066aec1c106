//! Proposes writes: queues them, groups them into log entries, and returns their outcomes.
//!
//! The requests of all worker threads are queued together. A task on the raft thread takes all queued commands and
//! writes them as one *group*. A leader writes the group to its own log, and a follower forwards it to the leader.
//! [`Batching`] decides when to write.
//!
//! Every member applies every entry, and so computes every outcome. The member whose clients are waiting recognises its
//! group by three fields: the origin (its member id), the epoch (a random number chosen at each start) and a sequence
//! number. It then sends the outcomes to its worker threads. So clients of a follower get their results from the
//! follower's own state.
//!
//! | file | contents |
//! |---|---|
//! | `share`, `turns` | the lane of a command; APIs and users take turns |
//! | `queue`, `separate` | the queue of ordinary commands; that of renewals and expensive commands |
//! | `brief` | expensive kinds of commands that may be pipelined |
//! | `entry` | what fits into one entry |
//! | `write` | writing an entry, here or through the leader |
//! | `revocations` | revocations of leases in flight |
//!
//! **Invariant:** a command is only proposed again if the previous attempt was certainly not appended to any log, or if
//! its entry was certainly lost when its leader failed; see [`SentWrite`]. In case of doubt, the command is left to be
//! applied or to time out. So no command is ever applied twice.

mod brief;
mod entry;
mod queue;
mod revocations;
mod separate;
mod share;
mod turns;
mod write;

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use prost::Message;
use tokio::sync::{Notify, oneshot};

use super::batching::Role;
use super::limits::Limiter;
use crate::member::Error;
use crate::member::hooks::Hooks;
use crate::member::pipeline::Pipeline;
use crate::member::worker::{Reply, ReplySlot, Worker, WorkerMessage};
use crate::pb::quorate::command::command::Body;
use crate::pb::quorate::command::{Command, Group, Proposal};
use crate::raft::{GroupId, Leadership, Node, WriteError};
use crate::state::{Api, Applied, RequestError, State};
use crate::{clock, limits, tasks};

use brief::BriefCommands;
use entry::{EntryBuilder, ForwardedGroup, QueuedCommand};
use queue::{AttemptSize, Queue};
pub(crate) use revocations::Revocations;
use separate::Waiting;
use share::{Lane, Share};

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
    queued: Notify,
    /// Notified when a renewal or an expensive command may be due.
    separate_queued: Notify,
    /// Notified when an attempt with ordinary commands no longer counts as in flight.
    finished: Notify,
    pending: Mutex<BTreeMap<u64, PendingGroup>>,
    workers: Vec<Arc<Worker>>,
    /// Weak, because the node refers to the proposer.
    node: OnceLock<Weak<Node>>,
    brief: BriefCommands,
    hooks: Hooks,
    pub(crate) limiter: Limiter,
    /// The last term in which writes have waited for the members to agree on the time of day.
    time_asked_term: AtomicU64,
    revocations: Arc<Revocations>,
}

/// A group in flight.
struct PendingGroup {
    slots: Vec<ReplySlot>,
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
        AttemptSize { commands, bytes: self.bytes }
    }
}

/// Options of a proposer.
pub(crate) struct ProposerOptions {
    pub(crate) member_id: u64,
    pub(crate) request_bytes_max: usize,
    pub(crate) request_timeout: Duration,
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
            separate_queued: Notify::new(),
            finished: Notify::new(),
            pending: Mutex::default(),
            node: OnceLock::new(),
            brief: BriefCommands::default(),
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

    /// Records how long an entry took to apply.
    pub(crate) fn entry_took(&self, took: Duration) {
        self.queue.lock().separate.entry_took(took);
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
        let share = self.share_of(&command, bytes);
        let is_due = {
            let mut queue = self.queue.lock();
            if queue.closed {
                return Err(Error::Stopped);
            }
            if !queue.has_room(share, bytes) {
                return Err(Error::TooManyRequests);
            }
            let slot = ReplySlot { worker, sender };
            queue.add_local(QueuedCommand { command, bytes, share, slot, deadline });
            if share.is_separate() {
                self.separate_queued.notify_one();
                return Ok(receiver);
            }
            queue.is_due(clock::now())
        };
        self.notify_if(is_due);
        Ok(receiver)
    }

    /// The share in which `command` is queued. Among distant members, a brief command counts as ordinary.
    fn share_of(&self, command: &Command, bytes: usize) -> Share {
        let mut share = Share::of(command, bytes);
        if matches!(share.lane, Lane::Expensive | Lane::Script)
            && !share.is_large
            && let Some(node) = self.node.get().and_then(Weak::upgrade)
            && !node.distance().is_zero()
            && self.queue.lock().separate.is_trusting()
            && self.brief.contains(command, &node.replica().state)
        {
            share.lane = Lane::Ordinary;
        }
        share
    }

    /// Queues a follower's group, to be written in `term`. The receiver gets a result once the group is applied on this
    /// member, or once it is certain that the group will not be applied.
    pub(crate) fn submit_forwarded(
        &self,
        group: Group,
        term: u64,
    ) -> oneshot::Receiver<Result<(), WriteError>> {
        let (done, receiver) = oneshot::channel();
        let bytes = group.encoded_len();
        // The group's share (one API, user and kind of command) is that of its first command. From release 0.4.0 on, a
        // follower never mixes shares in a group of expensive commands. But only some of them may be brief.
        let first = group.commands.first().map(|first| Share::of(first, first.encoded_len()));
        let is_separate =
            |command: &Command| self.share_of(command, command.encoded_len()).is_separate();
        let share =
            first.filter(|first| first.is_separate() && group.commands.iter().any(is_separate));
        let forwarded = ForwardedGroup { group, term, bytes, done };
        if let Some(share) = share {
            self.queue.lock().separate.push(share, Waiting::Forwarded(forwarded));
            self.separate_queued.notify_one();
            return receiver;
        }
        let is_due = {
            let mut queue = self.queue.lock();
            queue.add_forwarded(forwarded);
            queue.is_due(clock::now())
        };
        self.notify_if(is_due);
        receiver
    }

    /// Wakes the raft thread if `is_due` is set, which means that there is something to write. If it is not set, the
    /// thread wakes when an attempt ends or when the timer of [`Proposer::wait_due`] fires.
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
            queue.due_at(now)
        };
        match due_at {
            // Timeout or notification: either way, the caller checks the queue.
            Some(at) => _ = tokio::time::timeout_at(at.into(), self.queued.notified()).await,
            None => self.queued.notified().await,
        }
    }

    /// Writes ordinary commands until the member stops.
    pub(crate) async fn run(self: Arc<Self>, node: Arc<Node>) {
        self.node.get_or_init(|| Arc::downgrade(&node));
        loop {
            self.wait_due().await;
            self.queue.lock().pipeline = Pipeline::new(node.distance());
            loop {
                while !self.queue.lock().may_start() {
                    self.finished.notified().await;
                }
                let term = node.leadership().term;
                let attempt = self.next_attempt(term, node.replica().state.try_read().as_deref());
                let Some(attempt) = attempt else { break };
                let proposer = Arc::clone(&self);
                let node = Arc::clone(&node);
                tasks::spawn("proposal", async move {
                    proposer.write_ordinary(&node, attempt).await;
                });
            }
        }
    }

    async fn write_ordinary(&self, node: &Node, attempt: Attempt) {
        let size = attempt.size();
        let local_sequence = attempt.local_sequence;
        let is_small = attempt.bytes <= SMALL_ATTEMPT_BYTES;
        let started_at = clock::now();
        let mut written = pin!(self.write_attempt(node, attempt));
        let finished = tokio::select! {
            biased;
            unsettled = &mut written => Some(unsettled),
            () = wait_busy(node), if is_small => None,
        };
        let role = role(node);
        let took = clock::now() - started_at;
        self.queue.lock().finished(size, local_sequence, took, role);
        self.finished.notify_one();
        self.queued.notify_one();
        let unsettled = match finished {
            Some(unsettled) => unsettled,
            None => {
                self.queue.lock().separate.distrust(BUSY_GRACE);
                written.await
            }
        };
        if let Some(unsettled) = unsettled {
            self.settle(node, unsettled).await;
        }
    }

    /// Writes renewals and expensive commands until the member stops.
    pub(crate) async fn run_separate(self: Arc<Self>, node: Arc<Node>) {
        loop {
            let next =
                self.next_separate(node.leadership(), node.replica().state.try_read().as_deref());
            let Some((attempt, shares)) = next else {
                let paused_until = self.queue.lock().separate.paused_until();
                let queued = self.separate_queued.notified();
                match paused_until {
                    // Timeout or notification: either way, the loop checks the queue.
                    Some(at) => _ = tokio::time::timeout_at(at.into(), queued).await,
                    None => queued.await,
                }
                continue;
            };
            let proposer = Arc::clone(&self);
            let node = Arc::clone(&node);
            tasks::spawn("proposal", async move {
                let unsettled = proposer.write_attempt(&node, attempt).await;
                let timeout = proposer.queue.lock().separate.follower_timeout();
                if let Some(timeout) = timeout.filter(|_| node.is_leader() && !shares.is_empty()) {
                    node.wait_followers_applied(timeout).await;
                }
                proposer.queue.lock().separate.finished(&shares, node.is_leader(), clock::now());
                proposer.separate_queued.notify_one();
                if let Some(unsettled) = unsettled {
                    proposer.settle(&node, unsettled).await;
                }
            });
        }
    }

    /// Builds an entry for `term` from the queued ordinary commands; `None` if they are not due. `state` is used to
    /// estimate how long the commands take to apply. It is `None` while the state is busy.
    fn next_attempt(&self, term: u64, state: Option<&State>) -> Option<Attempt> {
        let mut queue = self.queue.lock();
        if !queue.is_due(clock::now()) {
            return None;
        }
        let mut entry = EntryBuilder::new(term);
        let is_forwarded_first = queue.forwarded_first;
        if is_forwarded_first {
            queue.fill_with_forwarded(&mut entry);
        }
        queue.fill_with_local(&mut entry);
        if !is_forwarded_first {
            queue.fill_with_forwarded(&mut entry);
        }
        // Alternate between local commands and forwarded groups, so that neither starves the other.
        queue.forwarded_first = !is_forwarded_first && !queue.forwarded.is_empty();
        let attempt = self.begin_attempt(&mut queue, entry, state)?;
        if queue.next().is_some() || !queue.forwarded.is_empty() {
            self.queued.notify_one();
        }
        queue.started(attempt.size());
        Some(attempt)
    }

    /// Like [`Proposer::next_attempt`], for renewals and expensive commands. Also returns the shares that are in flight
    /// until the attempt is over.
    fn next_separate(
        &self,
        leadership: Leadership,
        state: Option<&State>,
    ) -> Option<(Attempt, Vec<Share>)> {
        let mut queue = self.queue.lock();
        loop {
            let now = clock::now();
            let mut entry = EntryBuilder::new(leadership.term);
            let shares = queue.separate.fill(&mut entry, leadership.is_leader, now)?;
            match self.begin_attempt(&mut queue, entry, state) {
                Some(attempt) => return Some((attempt, shares)),
                // The entry is empty, because all of its groups were abandoned or belong to another term.
                None => queue.separate.finished(&shares, false, now),
            }
        }
    }

    /// Puts the commands that exceed the budget of `entry` back into the queue, and turns the remaining commands into
    /// this member's group. Returns `None` if the entry is empty.
    fn begin_attempt(
        &self,
        queue: &mut Queue,
        mut entry: EntryBuilder,
        state: Option<&State>,
    ) -> Option<Attempt> {
        queue.put_back(entry.split_off_excess(state).into_iter());
        let EntryBuilder { term, bytes, commands, mut groups, forwarded } = entry;
        let mut local_sequence = None;
        let applied = Arc::new(Notify::new());
        // The time in the queue counts towards the timeout.
        if let Some(deadline) = commands.iter().map(|queued| queued.deadline).max() {
            queue.last_sequence += 1;
            let sequence = queue.last_sequence;
            local_sequence = Some(sequence);
            let (commands, slots) =
                commands.into_iter().map(|queued| (queued.command, queued.slot)).unzip();
            let applied = Arc::clone(&applied);
            let pending = PendingGroup { slots, deadline, is_not_appended: false, applied };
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
        Some(Attempt { proposal, bytes, local_sequence, applied, forwarded, deadline, term })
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
        self.queue.lock().answering(group.sequence);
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
        for QueuedCommand { slot, deadline, .. } in queued {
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
        queue.next().is_none() && queue.separate.len() == 0 && self.pending.lock().is_empty()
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
