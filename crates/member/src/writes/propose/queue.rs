//! The commands that wait for a log entry: whose turn it is, and when an entry is due.
//!
//! An entry holds commands of one [`Lane`]. Within a lane, APIs take turns, then users, members and connections. Each is
//! charged for its bytes and, except in `Lane::Large`, for the measured time of its commands. Only a follower knows its
//! connections, so it has few groups in flight, and orders the rest of its commands itself.

use std::ops::{Index, IndexMut};
use std::time::{Duration, Instant};

use quorate_base::limits;
use quorate_tasks::clock;

use super::super::batching::{Batching, FinishedAttempt, Role};
use super::entry::{EntryBuilder, QueuedCommand, Waiting};
use super::lane::{Lane, SMALL_BYTES_MAX};
use super::turns::Turns;
use crate::pipeline::Pipeline;

/// Even when the queue is full, each user may have this many small commands in a lane, and each connection one.
/// Without the reserve, `other_users_and_connections_pass_a_full_queue` fails.
const RESERVED_COMMANDS: usize = 256;

/// The memory of a queued command besides its encoded size.
const COMMAND_BYTES: usize = 512;

/// The use that is forgiven at each check for timeouts: one percent of the time.
/// Without it, `stream_of_new_connections_starves_no_other` fails.
const FORGIVEN: Duration = limits::TIMEOUT_POLL.checked_div(100).expect("the divisor is not 0");

/// A command or an entry is slow if it takes this long to apply. An entry that has to defer commands takes longer.
pub(super) const SLOW: Duration = Duration::from_millis(10);

/// After an entry that took this long, slow lanes pause for a quarter of its time, but at most this long. The pause
/// lets requests that were waiting for the state reach the log.
/// Without it, `write_that_needs_the_state_waits_for_one_script` fails.
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// The longest time for which brief commands are not pipelined after a slow entry.
const DISTRUST_MAX: Duration = Duration::from_secs(600);

/// The longest time between two entries of a throttled lane.
/// Without this limit, `huge_values_are_throttled_but_do_not_time_out` fails.
const THROTTLE_MAX: Duration = Duration::from_secs(3);

/// The interval at which a throttled lane checks whether the storage has caught up.
/// Without the check, `throttled_writer_resumes_when_the_storage_has_caught_up` fails.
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
    /// See [`HealthMonitor::backlog_bytes`](quorate_raft::HealthMonitor::backlog_bytes).
    pub(super) backlog_bytes: usize,
}

/// The waiting commands of all lanes.
#[derive(Default)]
pub(super) struct Queue {
    lanes: [LaneQueue; Lane::ALL.len()],
    pub(super) conditions: Conditions,
    /// See [`PAUSE_MAX`].
    paused_until: Option<Instant>,
    /// Brief commands are not pipelined before this time.
    distrusted_until: Option<Instant>,
    pub(super) last_sequence: u64,
    pub(super) closed: bool,
}

/// The waiting commands of one lane, and what is known about its recent entries.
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
    // Without the size in the storage, `short_commands_that_store_much_are_throttled` fails.
    last_bytes: usize,
    /// How long the last entry took to apply.
    pub(super) took: Duration,
    /// Limits the entries of an expensive lane after a slow one, so that turns are short.
    /// Without the limit or its growth, `slow_commands_take_short_turns_and_fast_ones_share_entries` fails.
    commands_max: Option<usize>,
    answered: Option<AnsweredGroup>,
}

/// The last group whose clients got their responses.
#[derive(Clone, Copy)]
struct AnsweredGroup {
    sequence: u64,
    /// The number of commands that were queued just before.
    queued_commands: usize,
}

impl Queue {
    /// The number of queued commands.
    pub(super) fn len(&self) -> usize {
        self.lanes.iter().map(|lane| lane.commands).sum()
    }

    /// The encoded size of the queued commands.
    fn bytes(&self) -> usize {
        self.lanes.iter().map(|lane| lane.bytes).sum()
    }

    /// Whether `next` may be queued, if the queue should take at most `memory_bytes`.
    pub(super) fn has_room(&self, lane: Lane, next: &Waiting, memory_bytes: usize) -> bool {
        // Urgent commands have the limits to themselves, so that a full queue does not keep them out.
        // Without this, `leases_are_renewed_and_revoked_during_a_flood` fails.
        let is_urgent = lane == Lane::Urgent;
        let commands = if is_urgent { self[lane].commands } else { self.len() };
        let bytes = if is_urgent { self[lane].bytes } else { self.bytes() };
        if commands < limits::PROPOSALS_QUEUED_MAX
            && bytes + next.bytes() <= limits::PROPOSALS_QUEUED_BYTES_MAX
            && bytes + commands * COMMAND_BYTES < memory_bytes
        {
            return true;
        }
        // The queue is full. Only small commands and renewals may use the reserve; see `RESERVED_COMMANDS`.
        if next.bytes() > SMALL_BYTES_MAX && lane != Lane::Renewal {
            return false;
        }
        let turns = &self[lane].turns;
        let connection_path = next.path();
        let [api, user, ..] = connection_path;
        turns.len_of(&[api, user]) < RESERVED_COMMANDS || turns.len_of(&connection_path) == 0
    }

    /// Queues `next` behind the other commands of its connection.
    pub(super) fn push(&mut self, lane: Lane, next: Waiting) {
        let is_throttled = self.rate(lane).is_some();
        let queue = &mut self[lane];
        queue.count(&next);
        // Save the cost of taking turns while everything fits into the next entry.
        // Without this, `manual_queue_small_puts` is slower.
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
            let deadline = queued.deadline;
            let next = Waiting::Local(queued);
            let is_earlier = |other: &Waiting| match other {
                Waiting::Local(other) => other.deadline < deadline,
                Waiting::Forwarded(_) => false,
            };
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
        if queue.commands == 0 {
            return false;
        }
        match lane {
            Lane::Renewal => true,
            Lane::Urgent | Lane::Small | Lane::Large => {
                let overlap_at = self.overlap_at(lane);
                // Wait for more commands, unless these are urgent, fill an entry, complete a batch, or are next in the
                // pipeline.
                let is_ready = lane == Lane::Urgent
                    || queue.bytes >= limits::PROPOSAL_BYTES_MAX
                    || queue.batching.is_due(queue.commands, queue.weight, now)
                    || overlap_at.is_some_and(|at| at <= now);
                // A pipeline has its own limit of attempts in flight.
                let has_room =
                    queue.attempts < limits::PROPOSALS_IN_FLIGHT_MAX || overlap_at.is_some();
                is_ready && has_room
            }
            // One expensive entry is in flight at a time, so other writes wait for at most one.
            // Without this, `put_precedes_the_slow_commands_of_all_lanes` fails.
            Lane::Brief | Lane::Light | Lane::Heavy if self.conditions.is_leader => {
                let mut expensive = Lane::ALL.into_iter().filter(|lane| lane.is_expensive());
                expensive.all(|lane| self[lane].attempts == 0)
            }
            // A follower forwards one group of each expensive lane, and the leader chooses among them.
            Lane::Brief | Lane::Light | Lane::Heavy => queue.attempts == 0,
        }
    }

    /// When the next attempt may overlap the last one; `None` if there is no pipeline, or if it is full.
    fn overlap_at(&self, lane: Lane) -> Option<Instant> {
        let queue = &self[lane];
        let pipeline = self.conditions.pipeline;
        let has_room = pipeline.overlap >= queue.attempts.max(1)
            && queue.attempt_bytes < limits::PROPOSALS_IN_FLIGHT_MAX * limits::PROPOSAL_BYTES_MAX;
        if !has_room {
            return None;
        }
        Some(queue.started_at? + pipeline.gap)
    }

    /// The bytes per second to which `lane` is throttled, if it is.
    fn rate(&self, lane: Lane) -> Option<usize> {
        lane.bytes_per_second(self.conditions.backlog_bytes)
    }

    /// If `lane` is throttled or paused at `now`, returns when to check again.
    fn held_until(&self, lane: Lane, now: Instant) -> Option<Instant> {
        let ends = [self.throttle_end(lane, now), self.pause_end(lane)];
        let last_end = ends.into_iter().flatten().max()?;
        (now < last_end).then_some(last_end)
    }

    /// If `lane` is throttled, when its rate allows the next entry. That time may have passed.
    fn throttle_end(&self, lane: Lane, now: Instant) -> Option<Instant> {
        let queue = &self[lane];
        let rate = self.rate(lane)?;
        let started_at = queue.started_at?;
        let time = Duration::from_secs_f64(queue.last_bytes as f64 / rate as f64);
        // Check again before then, because the storage may catch up.
        Some((started_at + time.min(THROTTLE_MAX)).min(now + THROTTLE_POLL))
    }

    /// If `lane` is slow, the end of the last pause; see [`PAUSE_MAX`]. That time may have passed.
    fn pause_end(&self, lane: Lane) -> Option<Instant> {
        let is_slow = lane == Lane::Heavy || (lane.is_expensive() && self[lane].took >= SLOW);
        if is_slow { self.paused_until } else { None }
    }

    /// When [`Queue::next_entry`] may have another result than at `now`; `None` if that depends on other events.
    pub(super) fn due_at(&self, now: Instant) -> Option<Instant> {
        let due_at = |lane| match lane {
            // A lane that is due waits only for its throttle or pause.
            _ if self.is_due(lane, now) => self.held_until(lane, now),
            // These lanes wait for the gap in the pipeline, or else for returning clients.
            Lane::Small | Lane::Large => self.overlap_at(lane).or(self[lane].batching.due_at(now)),
            // The others wait for a command, or for the end of an attempt.
            _ => None,
        };
        Lane::ALL.into_iter().filter_map(due_at).filter(|at| now < *at).min()
    }

    /// The lane that gets the next entry, if any is due and not held.
    fn next_lane(&self, now: Instant) -> Option<Lane> {
        let is_due = |lane: &Lane| self.is_due(*lane, now) && self.held_until(*lane, now).is_none();
        let mut next = None;
        let mut earliest_start: Option<Instant> = None;
        for lane in Lane::ALL.into_iter().filter(is_due) {
            // Cheap lanes go first. They precede the expensive ones in `Lane::ALL`.
            // Without this, `put_precedes_the_slow_commands_of_all_lanes` fails.
            if !lane.is_expensive() {
                return Some(lane);
            }
            // Expensive lanes take turns: first one that has had no entry yet, or else the longest waiting.
            // Without these turns, `light_connection_starves_no_other` fails.
            let Some(started_at) = self[lane].started_at else { return Some(lane) };
            if earliest_start.is_none_or(|earliest| started_at < earliest) {
                earliest_start = Some(started_at);
                next = Some(lane);
            }
        }
        next
    }

    /// Fills an entry from the next lane that is due.
    pub(super) fn next_entry(&mut self, now: Instant) -> Option<EntryBuilder> {
        let lane = self.next_lane(now)?;
        // A throttled lane gets sixteen entries per second, so that no turn is far off.
        // Without this, `put_passes_a_throttled_bulk_writer` fails.
        let bytes_max = self.rate(lane).map_or(limits::PROPOSAL_BYTES_MAX, |rate| rate / 16);
        let mut entry = EntryBuilder::new(lane, self.conditions.term, bytes_max);
        let queue = &mut self[lane];
        // Leave the commands beyond `commands_max` in the queue.
        let left = queue.commands_max.map_or(0, |max| queue.commands.saturating_sub(max));
        while queue.commands > left
            && let Some(turn) = queue.turns.pop(|next| entry.fits(next).then(|| next.cost()))
        {
            queue.uncount(&turn.item);
            entry.add(turn.item);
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
        let queue = &mut self[lane];
        let now = clock::now();
        debug_assert!(queue.attempts > 0, "an attempt finishes once, after it has started");
        queue.attempts -= 1;
        queue.attempt_bytes -= bytes;
        let waiting = match queue.answered {
            // Leave out what was queued after the responses to this attempt.
            // Without this, `clients_that_return_quickly_are_not_counted_twice` fails.
            Some(answered) if local_sequence == Some(answered.sequence) => {
                answered.queued_commands.min(queue.commands)
            }
            _ => queue.commands,
        };
        queue.batching.finished(FinishedAttempt { commands, waiting, took }, role, now);
        // After a long entry, the leader lets the requests that waited for the state reach the log.
        if role != Role::Follower && lane.is_expensive() && queue.took >= PAUSE_MAX {
            self.paused_until = Some(now + (queue.took / 4).min(PAUSE_MAX));
        }
    }

    /// Records that an entry of `lane` with this many `commands` was applied.
    pub(super) fn applied(&mut self, lane: Lane, commands: usize, took: Duration, stored: usize) {
        let queue = &mut self[lane];
        queue.took = took;
        queue.last_bytes = queue.last_bytes.max(stored);
        if lane.is_expensive() && took >= SLOW {
            // Shrink the next entry to as many commands as would have taken `SLOW`.
            let affordable = (commands as f64 * SLOW.div_duration_f64(took)) as usize;
            queue.commands_max = Some(affordable.max(1));
        } else if let Some(max) = queue.commands_max {
            // Double the limit after each fast entry. It is lifted when it overflows.
            queue.commands_max = max.checked_mul(2);
        }
        if took >= PAUSE_MAX {
            self.distrust(took);
        }
    }

    /// Called after an entry that `took` long. Its commands may have looked brief, so none is trusted for as long as a
    /// pipeline of such entries would take. Without this, `scripts_are_not_pipelined_after_a_slow_one` fails.
    pub(super) fn distrust(&mut self, took: Duration) {
        let time = (took * limits::PIPELINE_DEPTH_MAX as u32).min(DISTRUST_MAX);
        let until = clock::now() + time;
        // Never shorten an earlier distrust.
        if self.distrusted_until.is_none_or(|before| before < until) {
            self.distrusted_until = Some(until);
        }
    }

    /// Whether brief commands may be pipelined at `now`; see [`Queue::distrust`].
    pub(super) fn trusts_brief(&self, now: Instant) -> bool {
        self.distrusted_until.is_none_or(|until| until <= now)
    }

    /// Removes the groups whose followers have given up, and the commands whose deadline has passed at `now`. While the
    /// state `is_busy`, expensive commands stay for as long as their clients wait.
    /// Without that exception, `expensive_command_waits_beyond_its_deadline_while_others_run` fails.
    pub(super) fn take_timed_out(&mut self, now: Instant, is_busy: bool) -> Vec<Waiting> {
        let mut removed = Vec::new();
        for (lane, queue) in Lane::ALL.into_iter().zip(&mut self.lanes) {
            let may_stay = is_busy && lane.is_expensive();
            let is_expired = |waiting: &Waiting| match waiting {
                Waiting::Local(queued) => {
                    queued.deadline <= now && (!may_stay || queued.slot.sender.is_closed())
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
        debug_assert!(size.commands > 0, "an empty entry is not written");
        debug_assert!(
            !size.lane.is_expensive() || self.attempts == 0,
            "an expensive lane has one attempt in flight at a time"
        );
        self.attempts += 1;
        self.attempt_bytes += size.bytes;
        self.started_at = Some(now);
        self.last_bytes = size.bytes;
        self.batching.started(size.commands);
    }

    /// Records that the clients of this member's group `sequence` are about to get their responses.
    pub(super) fn answering(&mut self, sequence: u64) {
        self.answered = Some(AnsweredGroup { sequence, queued_commands: self.commands });
    }

    fn count(&mut self, added: &Waiting) {
        debug_assert!(!added.commands().is_empty(), "an item has at least one command");
        self.commands += added.commands().len();
        self.bytes += added.bytes();
        self.weight += added.weight();
    }

    fn uncount(&mut self, taken: &Waiting) {
        self.commands -= taken.commands().len();
        self.bytes -= taken.bytes();
        self.weight -= taken.weight();
        debug_assert!(
            self.commands > 0 || (self.bytes == 0 && self.weight == 0),
            "the totals of an empty lane are 0"
        );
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
