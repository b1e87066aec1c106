//! The task on the raft thread that takes each due entry from the queue, and starts an attempt to write it.
//!
//! The queue limits the attempts in flight. This file tells it when an attempt starts, and when it stops counting.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_proto::quorate::command::{Group, Proposal};
use quorate_raft::Node;
use quorate_state::State;
use quorate_tasks::{self as tasks, clock};
use tokio::sync::Notify;

use super::entry::EntryBuilder;
use super::queue::{Conditions, Queue};
use super::write::Ending;
use super::{Attempt, PendingGroup, Proposer};
use crate::pipeline::Pipeline;
use crate::writes::batching::Role;

/// After an expensive entry that took at least this long, the leader waits as long again for its followers. Otherwise
/// the writes through a slower follower, which needs its state to admit them, would also wait for the next such entry.
/// Without the wait, `write_through_a_slower_follower_waits_for_one_script` fails.
const LONG: Duration = Duration::from_millis(100);

/// The limit of that wait. It is below the request timeout.
const FOLLOWER_TIMEOUT_MAX: Duration = Duration::from_secs(6);

/// A write attempt counts as held up if the state is busy with one entry for this long.
const BUSY_GRACE: Duration = Duration::from_millis(25);

/// A write attempt up to this size stops counting as in flight if it has to wait for an expensive entry. Otherwise it
/// would hold back further writes in the queue, and those writes would end up behind the next expensive entry.
/// Without this, `put_behind_another_put_waits_for_one_script` fails.
const SMALL_ATTEMPT_BYTES: usize = 64 * 1024;

/// What the task does next.
#[expect(clippy::large_enum_variant, reason = "a box would cost each entry an allocation")]
pub(super) enum Next {
    /// An entry is due. The queue already counts this attempt as in flight.
    Write(Attempt),
    /// No entry is due, but one may be at this time.
    WakeAt(Instant),
    /// No entry is due until a command is queued or an attempt ends.
    Idle,
}

/// Why an attempt stops counting as in flight.
enum Progress {
    /// The attempt has ended.
    Ended(Ending),
    /// The attempt continues, but waits for an expensive entry; see [`SMALL_ATTEMPT_BYTES`].
    HeldUp,
}

impl Proposer {
    /// Writes queued commands until the member stops.
    pub(crate) async fn run(self: Arc<Self>, node: Arc<Node>) {
        self.node.get_or_init(|| Arc::downgrade(&node));
        loop {
            let leadership = node.leadership();
            let conditions = Conditions {
                term: leadership.term,
                is_leader: leadership.is_leader,
                pipeline: Pipeline::new(node.health.pipeline_latency()),
                backlog_bytes: node.health.backlog_bytes(),
            };
            let next = self.next_attempt(conditions, node.state.try_read().as_deref());
            match next {
                Next::Write(attempt) => {
                    let proposer = Arc::clone(&self);
                    let node = Arc::clone(&node);
                    tasks::spawn("proposal", async move { proposer.write(&node, attempt).await });
                }
                // Timeout or notification: either way, the loop checks the queue.
                Next::WakeAt(at) => {
                    _ = tokio::time::timeout_at(at.into(), self.queued.notified()).await
                }
                Next::Idle => self.queued.notified().await,
            }
        }
    }

    /// Runs `attempt` to its end, and tells the queue when the next one may take its place.
    async fn write(&self, node: &Node, attempt: Attempt) {
        let size = attempt.size();
        let lane = attempt.lane;
        let local_sequence = attempt.local_sequence;
        let is_small = !lane.is_expensive() && attempt.bytes <= SMALL_ATTEMPT_BYTES;
        let started_at = clock::now();
        let mut written = pin!(self.write_attempt(node, attempt));
        let progress = tokio::select! {
            biased;
            ending = &mut written => Progress::Ended(ending),
            () = wait_busy(node), if is_small => Progress::HeldUp,
        };
        // Let the followers apply a long entry before the next expensive one starts; see `LONG`.
        if lane.is_expensive() && node.is_leader() {
            let took = self.queue.lock()[lane].took;
            if took >= LONG {
                node.health.wait_followers_applied(took.min(FOLLOWER_TIMEOUT_MAX)).await;
            }
        }
        let role = role(node);
        let took = clock::now() - started_at;
        self.queue.lock().finished(size, local_sequence, took, role);
        self.queued.notify_one();
        let ending = match progress {
            Progress::Ended(ending) => ending,
            Progress::HeldUp => {
                // The slow entry may have looked brief. Stop pipelining such commands before it ends.
                // Without this, `scripts_are_not_pipelined_during_a_slow_one` fails.
                self.queue.lock().distrust(BUSY_GRACE);
                written.await
            }
        };
        if let Ending::Unsettled(unsettled) = ending {
            self.settle(node, unsettled).await;
        }
    }

    /// Builds the next entry if one is due. `state` is used to estimate how long the commands take to apply. It is
    /// `None` while the state is busy.
    pub(super) fn next_attempt(&self, conditions: Conditions, state: Option<&State>) -> Next {
        let mut queue = self.queue.lock();
        let now = clock::now();
        queue.conditions = conditions;
        // An entry is empty if all its groups were abandoned or meant for another term. Try the next one then.
        while let Some(entry) = queue.next_entry(now) {
            if let Some(attempt) = self.begin_attempt(&mut queue, entry, state) {
                queue[attempt.lane].started(attempt.size(), now);
                return Next::Write(attempt);
            }
        }
        match queue.due_at(now) {
            Some(at) => Next::WakeAt(at),
            None => Next::Idle,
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
        self.cancel(entry.take_canceled());
        queue.put_back(entry.lane, entry.split_off_excess(state));
        let EntryBuilder { lane, term, bytes, commands, mut groups, forwarded, .. } = entry;
        debug_assert_eq!(groups.len(), forwarded.len(), "one sender for each forwarded group");
        let mut local_sequence = None;
        let applied = Arc::new(Notify::new());
        // Our own commands, if any, form one group. It keeps their latest deadline, so that the time in the queue
        // counts towards the timeout.
        if let Some(deadline) = commands.iter().map(|queued| queued.deadline).max() {
            queue.last_sequence += 1;
            let sequence = lane.tag(queue.last_sequence);
            local_sequence = Some(sequence);
            let (commands, slots, connections) = commands
                .into_iter()
                .map(|queued| (queued.command, queued.slot, queued.connection))
                .collect();
            let applied = Arc::clone(&applied);
            let pending = PendingGroup {
                lane,
                slots,
                connections,
                deadline,
                is_not_appended: false,
                applied,
            };
            let replaced = self.pending.lock().insert(sequence, pending);
            debug_assert!(replaced.is_none(), "a sequence number is used once");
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
}

/// Waits until an expensive entry holds up writes. Sets no timer while the state is idle, because a short timer costs
/// the raft thread two system calls.
async fn wait_busy(node: &Node) {
    loop {
        node.state.wait_busy().await;
        let applied = node.applied_index();
        tokio::time::sleep(BUSY_GRACE).await;
        // If the applied index has moved, the state is busy with another entry, and writes make progress.
        if node.state.is_busy() && node.applied_index() == applied {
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
