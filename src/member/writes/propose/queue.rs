//! The commands that wait for a log entry: whose turn it is, and when an entry is due.
//!
//! An entry holds commands of one [`Lane`]. Within a lane, APIs take turns, then users, members and connections. Each is
//! charged for its bytes and for the measured time of its commands. Only a follower knows its connections, so it has
//! few groups in flight, and orders the rest of its commands itself.

use std::ops::{Index, IndexMut};
use std::time::{Duration, Instant};

use super::super::batching::{Batching, FinishedAttempt, Role};
use super::entry::{EntryBuilder, QueuedCommand, Waiting};
use super::lane::{Lane, SMALL_BYTES_MAX};
use super::turns::Turns;
use crate::member::pipeline::Pipeline;
use crate::{clock, limits};

/// Even when the queue is full, each user may have this many small commands in a lane, and each connection one.
const RESERVED_COMMANDS: usize = 256;

/// The memory of a queued command besides its encoded size.
const COMMAND_BYTES: usize = 512;

/// The use that is forgiven at each check for timeouts: one percent of the time.
const FORGIVEN: Duration = limits::TIMEOUT_POLL.checked_div(100).expect("the divisor is not 0");

/// A command or an entry is slow if it takes this long to apply. An entry that has to defer commands takes longer.
pub(super) const SLOW: Duration = Duration::from_millis(10);

/// After an entry that took this long, slow lanes pause for a quarter of its time, but at most this long. The pause
/// lets requests that were waiting for the state reach the log.
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// The longest time for which brief commands are not pipelined after a slow entry.
const DISTRUST_MAX: Duration = Duration::from_secs(600);

/// The longest time between two entries of a throttled lane.
const THROTTLE_MAX: Duration = Duration::from_secs(3);

/// The interval at which a throttled lane checks whether the storage has caught up.
const THROTTLE_POLL: Duration = Duration::from_millis(2);

/// The lane and the size of the entry that an attempt writes.
#[derive(Clone, Copy)]
pub(super) struct AttemptSize {
    pub(super) lane: Lane,
    pub(super) commands: usize,
    pub(super) bytes: usize,
}

/// What the queue needs to know about the cluster.
#[derive(Clone, Copy, Default)]
pub(super) struct Conditions {
    pub(super) term: u64,
    pub(super) is_leader: bool,
    pub(super) pipeline: Pipeline,
    /// See [`Node::backlog_bytes`](crate::raft::Node::backlog_bytes).
    pub(super) backlog_bytes: usize,
}

#[derive(Default)]
pub(super) struct Queue {
    lanes: [LaneQueue; Lane::ALL.len()],
    pub(super) conditions: Conditions,
    /// See [`PAUSE_MAX`].
    paused_until: Option<Instant>,
    /// Brief commands are not pipelined before this time.
    pub(super) distrusted_until: Option<Instant>,
    pub(super) last_sequence: u64,
    pub(super) closed: bool,
}

#[derive(Default)]
pub(super) struct LaneQueue {
    pub(super) turns: Turns<Waiting>,
    /// The totals of `turns`.
    pub(super) commands: usize,
    bytes: usize,
    weight: usize,
    batching: Batching,
    /// The number and the total size of the attempts in flight.
    attempts: usize,
    attempt_bytes: usize,
    /// When the last attempt started, and its size in the log or in the storage, whichever is larger.
    started_at: Option<Instant>,
    last_bytes: usize,
    /// How long the last entry took to apply.
    pub(super) took: Duration,
    /// Limits the entries of an expensive lane after a slow one, so that turns are short.
    commands_max: Option<usize>,
    /// The sequence number of the group that was last answered, and the number of commands queued at that time.
    answered: Option<(u64, usize)>,
}

impl Queue {
    /// The number of queued commands.
    pub(super) fn len(&self) -> usize {
        self.lanes.iter().map(|lane| lane.commands).sum()
    }

    /// Whether `next` may be queued, if the queue should take at most `memory_bytes`.
    pub(super) fn has_room(&self, lane: Lane, next: &Waiting, memory_bytes: usize) -> bool {
        let (commands, bytes) = match lane {
            Lane::Urgent => (self[lane].commands, self[lane].bytes),
            _ => (self.len(), self.lanes.iter().map(|lane| lane.bytes).sum()),
        };
        if commands < limits::PROPOSALS_QUEUED_MAX
            && bytes + next.bytes() <= limits::PROPOSALS_QUEUED_BYTES_MAX
            && bytes + commands * COMMAND_BYTES < memory_bytes
        {
            return true;
        }
        let (turns, path @ [api, user, ..]) = (&self[lane].turns, next.path());
        (next.bytes() <= SMALL_BYTES_MAX || lane == Lane::Renewal)
            && (turns.len_of(&[api, user]) < RESERVED_COMMANDS || turns.len_of(&path) == 0)
    }

    pub(super) fn push(&mut self, lane: Lane, next: Waiting) {
        let is_throttled = self.rate(lane).is_some();
        let queue = &mut self[lane];
        queue.count(&next);
        // Save the cost of taking turns while everything fits into the next entry.
        let fits = lane == Lane::Small
            && !is_throttled
            && !queue.turns.is_contended()
            && queue.commands <= limits::PROPOSAL_COMMANDS_MAX
            && queue.bytes <= limits::PROPOSAL_BYTES_MAX;
        let path: &[u64] = if fits { &[] } else { &next.path() };
        queue.turns.insert(path, next, |_| true);
    }

    /// Puts commands back, ahead of those that their connections have submitted later.
    pub(super) fn put_back(&mut self, lane: Lane, commands: Vec<QueuedCommand>) {
        for queued in commands.into_iter().rev() {
            let (deadline, next) = (queued.deadline, Waiting::Local(queued));
            let is_earlier = |it: &_| matches!(it, Waiting::Local(it) if it.deadline < deadline);
            self[lane].count(&next);
            self[lane].turns.insert(&next.path(), next, is_earlier);
        }
    }

    /// Whether `lane` should get an entry at `now`, unless it is [held](Queue::held_until).
    ///
    /// The caller must read the clock while it holds the queue's lock. Otherwise the raft thread's timer could fire in
    /// between. The caller would consider the commands not yet due, and no timer would be left to write them.
    pub(super) fn is_due(&self, lane: Lane, now: Instant) -> bool {
        let queue = &self[lane];
        match lane {
            _ if queue.commands == 0 => false,
            Lane::Renewal => true,
            Lane::Urgent | Lane::Small | Lane::Large => {
                let overlap_at = self.overlap_at(lane);
                let is_ready = lane == Lane::Urgent
                    || queue.bytes >= limits::PROPOSAL_BYTES_MAX
                    || queue.batching.is_due(queue.commands, queue.weight, now)
                    || overlap_at.is_some_and(|at| at <= now);
                is_ready
                    && (queue.attempts < limits::PROPOSALS_IN_FLIGHT_MAX || overlap_at.is_some())
            }
            // One expensive entry is in flight at a time, so other writes wait for at most one.
            _ if self.conditions.is_leader => {
                Lane::ALL.into_iter().all(|it| !it.is_expensive() || self[it].attempts == 0)
            }
            Lane::Brief | Lane::Light | Lane::Heavy => queue.attempts == 0,
        }
    }

    /// When the next attempt may overlap the last one; `None` if there is no pipeline, or if it is full.
    fn overlap_at(&self, lane: Lane) -> Option<Instant> {
        let (queue, pipeline) = (&self[lane], self.conditions.pipeline);
        let has_room = pipeline.overlap >= queue.attempts.max(1)
            && queue.attempt_bytes < limits::PROPOSALS_IN_FLIGHT_MAX * limits::PROPOSAL_BYTES_MAX;
        Some(queue.started_at.filter(|_| has_room)? + pipeline.gap)
    }

    fn rate(&self, lane: Lane) -> Option<usize> {
        lane.bytes_per_second(self.conditions.backlog_bytes)
    }

    /// If `lane` is throttled or paused at `now`, returns when to check again.
    fn held_until(&self, lane: Lane, now: Instant) -> Option<Instant> {
        let queue = &self[lane];
        let throttled = self.rate(lane).zip(queue.started_at).map(|(rate, started_at)| {
            let time = Duration::from_secs_f64(queue.last_bytes as f64 / rate as f64);
            (started_at + time.min(THROTTLE_MAX)).min(now + THROTTLE_POLL)
        });
        let is_slow = lane == Lane::Heavy || lane.is_expensive() && queue.took >= SLOW;
        throttled.max(self.paused_until.filter(|_| is_slow)).filter(|until| now < *until)
    }

    /// When [`Queue::next_entry`] may have another result than at `now`; `None` if that depends on other events.
    pub(super) fn due_at(&self, now: Instant) -> Option<Instant> {
        let due_at = |lane| match lane {
            _ if self.is_due(lane, now) => self.held_until(lane, now),
            Lane::Small | Lane::Large => self.overlap_at(lane).or(self[lane].batching.due_at(now)),
            _ => None,
        };
        Lane::ALL.into_iter().filter_map(due_at).filter(|at| now < *at).min()
    }

    /// Fills an entry from the first lane that is due. The expensive lanes take turns.
    pub(super) fn next_entry(&mut self, now: Instant) -> Option<EntryBuilder> {
        let is_due = |lane: &Lane| self.is_due(*lane, now) && self.held_until(*lane, now).is_none();
        let due = Lane::ALL.into_iter().filter(is_due);
        let lane = due.min_by_key(|lane| self[*lane].started_at.filter(|_| lane.is_expensive()))?;
        // A throttled lane gets sixteen entries per second, so that no turn is far off.
        let bytes_max = self.rate(lane).map_or(limits::PROPOSAL_BYTES_MAX, |rate| rate / 16);
        let mut entry = EntryBuilder::new(lane, self.conditions.term, bytes_max);
        let queue = &mut self[lane];
        let left = queue.commands_max.map_or(0, |max| queue.commands.saturating_sub(max));
        while queue.commands > left
            && let Some((next, _)) = queue.turns.pop(|next| entry.fits(next).then(|| next.cost()))
        {
            queue.uncount(&next);
            entry.add(next);
        }
        Some(entry)
    }

    /// Records the end of a write attempt. `local_sequence` identifies this member's group in it. That group's clients
    /// may have queued their next commands already, and must not be counted twice.
    pub(super) fn finished(
        &mut self,
        AttemptSize { lane, commands, bytes }: AttemptSize,
        local_sequence: Option<u64>,
        took: Duration,
        role: Role,
    ) {
        let (queue, now) = (&mut self[lane], clock::now());
        queue.attempts -= 1;
        queue.attempt_bytes -= bytes;
        let answered = queue.answered.filter(|(sequence, _)| local_sequence == Some(*sequence));
        let waiting = answered.map_or(queue.commands, |(_, queued)| queued.min(queue.commands));
        queue.batching.finished(FinishedAttempt { commands, waiting, took }, role, now);
        if role != Role::Follower && lane.is_expensive() && queue.took >= PAUSE_MAX {
            self.paused_until = Some(now + (queue.took / 4).min(PAUSE_MAX));
        }
    }

    /// Records that an entry of `lane` with this many `commands` was applied.
    pub(super) fn applied(&mut self, lane: Lane, commands: usize, took: Duration, stored: usize) {
        let queue = &mut self[lane];
        queue.took = took;
        queue.last_bytes = queue.last_bytes.max(stored);
        queue.commands_max = match lane.is_expensive() && took >= SLOW {
            true => Some(((commands as f64 * SLOW.div_duration_f64(took)) as usize).max(1)),
            false => queue.commands_max.and_then(|max| max.checked_mul(2)),
        };
        if took >= PAUSE_MAX {
            self.distrust(took);
        }
    }

    /// Called after an entry that `took` long. Its commands may have looked brief, so none is trusted for as long as a
    /// pipeline of such entries would take.
    pub(super) fn distrust(&mut self, took: Duration) {
        let time = (took * limits::PIPELINE_DEPTH_MAX as u32).min(DISTRUST_MAX);
        self.distrusted_until = self.distrusted_until.max(Some(clock::now() + time));
    }

    /// Removes the groups whose followers have given up, and the commands whose deadline has passed at `now`. While the
    /// state `is_busy`, expensive commands stay for as long as their clients wait.
    pub(super) fn take_timed_out(&mut self, now: Instant, is_busy: bool) -> Vec<Waiting> {
        let mut removed = Vec::new();
        for (lane, queue) in Lane::ALL.into_iter().zip(&mut self.lanes) {
            let may_stay = is_busy && lane.is_expensive();
            let is_expired = |waiting: &Waiting| match waiting {
                Waiting::Local(it) => {
                    it.deadline <= now && (!may_stay || it.slot.sender.is_closed())
                }
                Waiting::Forwarded(group) => group.done.is_closed(),
            };
            let before = removed.len();
            queue.turns.sweep(FORGIVEN, &is_expired, &mut removed);
            removed[before..].iter().for_each(|waiting| queue.uncount(waiting));
        }
        removed
    }
}

impl LaneQueue {
    /// Records the start of a write attempt.
    pub(super) fn started(&mut self, size: AttemptSize, now: Instant) {
        self.attempts += 1;
        self.attempt_bytes += size.bytes;
        (self.started_at, self.last_bytes) = (Some(now), size.bytes);
        self.batching.started(size.commands);
    }

    /// Records that the clients of this member's group `sequence` are about to get their responses.
    pub(super) fn answering(&mut self, sequence: u64) {
        self.answered = Some((sequence, self.commands));
    }

    fn count(&mut self, added: &Waiting) {
        self.commands += added.commands().len();
        self.bytes += added.bytes();
        self.weight += added.weight();
    }

    fn uncount(&mut self, taken: &Waiting) {
        self.commands -= taken.commands().len();
        self.bytes -= taken.bytes();
        self.weight -= taken.weight();
    }
}

impl Index<Lane> for Queue {
    type Output = LaneQueue;

    fn index(&self, lane: Lane) -> &LaneQueue {
        &self.lanes[lane as usize]
    }
}

impl IndexMut<Lane> for Queue {
    fn index_mut(&mut self, lane: Lane) -> &mut LaneQueue {
        &mut self.lanes[lane as usize]
    }
}
