//! The commands that wait for a log entry, and how an entry is filled with them.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use super::super::batching::{Batching, FinishedAttempt, Role};
use super::entry::{EntryBuilder, ForwardedGroup, QueuedCommand};
use super::separate::{SeparateQueue, Waiting};
use super::share::{Lane, Share};
use super::turns::Turns;
use crate::member::pipeline::Pipeline;
use crate::pb::quorate::command::Command;
use crate::state::requests_in;
use crate::{clock, limits};

/// Even when the queue is full, each share (one API, user and kind of command) may still queue up to this many
/// commands, so that no client can lock out other clients.
const RESERVED_COMMANDS: usize = 256;

/// The maximum size of a command that may use the `RESERVED_COMMANDS` allowance.
const RESERVED_COMMAND_BYTES: usize = 16 * 1024;

/// The size of the entry that an attempt writes.
#[derive(Clone, Copy)]
pub(super) struct AttemptSize {
    pub(super) commands: usize,
    pub(super) bytes: usize,
}

#[derive(Default)]
pub(super) struct Queue {
    /// Ordinary commands of this member's clients. Within a share they are ordered by deadline.
    local: Turns<QueuedCommand>,
    /// Urgent commands. They are written first, no matter how long other commands have waited.
    urgent: VecDeque<QueuedCommand>,
    local_bytes: usize,
    pub(super) forwarded: VecDeque<ForwardedGroup>,
    /// Number of commands in the groups of `forwarded`.
    forwarded_commands: usize,
    pub(super) forwarded_bytes: usize,
    /// Whether the next entry starts with the groups of followers, because the last entry had no space for some of
    /// them.
    pub(super) forwarded_first: bool,
    /// The total cost of the commands in `local` and `forwarded`, as computed by the function `weight`.
    pub(super) weight: usize,
    batching: Batching,
    pub(super) pipeline: Pipeline,
    /// The number and the total size of the attempts in flight.
    attempts: usize,
    attempt_bytes: usize,
    /// When the next attempt may overlap the last one.
    overlap_at: Option<Instant>,
    /// The sequence number of the group that was last answered, and the number of commands queued at that time.
    answered: Option<(u64, usize)>,
    pub(super) separate: SeparateQueue,
    pub(super) last_sequence: u64,
    pub(super) closed: bool,
}

impl Queue {
    /// The ordinary or urgent command that is written next.
    pub(super) fn next(&self) -> Option<&QueuedCommand> {
        self.urgent.front().or_else(|| self.local.front())
    }

    /// Whether queued commands should be written at `now`.
    ///
    /// The caller must read the clock while it holds the queue's lock. Otherwise the caller could be delayed between
    /// reading the clock and locking, and the raft thread's timer could fire in between. With its stale `now`, the
    /// caller would consider the commands not yet due, and no timer would be left to write them.
    pub(super) fn is_due(&self, now: Instant) -> bool {
        let fills_entry = self.local_bytes + self.forwarded_bytes >= limits::PROPOSAL_BYTES_MAX;
        !self.urgent.is_empty()
            || fills_entry
            || self.batching.is_due(self.waiting(), self.weight, now)
            || self.may_overlap() && self.waiting() > 0 && self.overlap_at <= Some(now)
    }

    /// When to check [`Queue::is_due`] again; `None` if that depends on other events.
    pub(super) fn due_at(&self, now: Instant) -> Option<Instant> {
        if self.may_overlap() {
            self.overlap_at.filter(|at| now < *at)
        } else {
            self.batching.due_at(now)
        }
    }

    fn may_overlap(&self) -> bool {
        self.pipeline.overlap >= self.attempts.max(1)
            && self.attempt_bytes < limits::PROPOSALS_IN_FLIGHT_MAX * limits::PROPOSAL_BYTES_MAX
    }

    /// Whether the limits on attempts in flight permit another one.
    pub(super) fn may_start(&self) -> bool {
        self.attempts < limits::PROPOSALS_IN_FLIGHT_MAX || self.may_overlap()
    }

    /// Records the start of a write attempt.
    pub(super) fn started(&mut self, size: AttemptSize) {
        self.attempts += 1;
        self.attempt_bytes += size.bytes;
        self.overlap_at = Some(clock::now() + self.pipeline.gap);
        self.batching.started(size.commands);
    }

    /// Number of queued commands.
    pub(super) fn waiting(&self) -> usize {
        self.local.len() + self.forwarded_commands
    }

    /// Records that the clients of this member's group `sequence` are about to get their responses.
    pub(super) fn answering(&mut self, sequence: u64) {
        self.answered = Some((sequence, self.waiting()));
    }

    /// Records the end of a write attempt. `local_sequence` identifies this member's group in it. That group's clients
    /// may have queued their next commands already, and must not be counted twice.
    pub(super) fn finished(
        &mut self,
        AttemptSize { commands, bytes }: AttemptSize,
        local_sequence: Option<u64>,
        took: Duration,
        role: Role,
    ) {
        self.attempts -= 1;
        self.attempt_bytes -= bytes;
        let waiting = match self.answered {
            Some((sequence, queued)) if local_sequence == Some(sequence) => {
                queued.min(self.waiting())
            }
            _ => self.waiting(),
        };
        self.batching.finished(FinishedAttempt { commands, waiting, took }, role, clock::now());
    }

    /// Whether there is room for a command of `share` whose size is `bytes`.
    pub(super) fn has_room(&self, share: Share, bytes: usize) -> bool {
        if share.lane == Lane::Urgent {
            return self.urgent.len() < limits::PROPOSALS_QUEUED_MAX;
        }
        let queued_bytes = self.local_bytes + self.separate.local_bytes;
        let is_full = queued_bytes + bytes > limits::PROPOSALS_QUEUED_BYTES_MAX
            || self.local.len() + self.separate.len() >= limits::PROPOSALS_QUEUED_MAX;
        let is_small = bytes <= RESERVED_COMMAND_BYTES || share.lane == Lane::Renewal;
        !is_full
            || is_small
                && self.local.len_of(share) + self.separate.len_of(share) < RESERVED_COMMANDS
    }

    /// Queues a command of this member's clients.
    pub(super) fn add_local(&mut self, queued: QueuedCommand) {
        match queued.share.lane {
            Lane::Urgent => self.urgent.push_back(queued),
            Lane::Ordinary => {
                self.local_bytes += queued.bytes;
                self.weight += weight([&queued.command]);
                self.local.push(queued.share, queued);
            }
            Lane::Renewal | Lane::Expensive | Lane::Script => {
                self.separate.push(queued.share, Waiting::Local(queued));
            }
        }
    }

    /// Queues a group of ordinary commands.
    pub(super) fn add_forwarded(&mut self, group: ForwardedGroup) {
        self.forwarded_commands += group.group.commands.len();
        self.forwarded_bytes += group.bytes;
        self.weight += weight(&group.group.commands);
        self.forwarded.push_back(group);
    }

    fn take_forwarded(&mut self) -> Option<ForwardedGroup> {
        let next = self.forwarded.pop_front()?;
        self.forwarded_commands -= next.group.commands.len();
        self.forwarded_bytes -= next.bytes;
        self.weight -= weight(&next.group.commands);
        Some(next)
    }

    /// Removes groups whose followers have given up, and returns the commands whose deadline has passed at `now`. If
    /// `is_busy` is set, expensive commands stay queued past their deadline for as long as their clients are still
    /// waiting.
    pub(super) fn take_timed_out(&mut self, now: Instant, is_busy: bool) -> Vec<QueuedCommand> {
        for _ in 0..self.forwarded.len() {
            if let Some(next) = self.take_forwarded().filter(|next| !next.done.is_closed()) {
                self.add_forwarded(next);
            }
        }
        let mut timed_out = self.local.extract(|queued| queued.deadline <= now);
        timed_out.iter().for_each(|queued| self.uncount(queued));
        let urgent = self.urgent.partition_point(|queued| queued.deadline <= now);
        timed_out.extend(self.urgent.drain(..urgent));
        timed_out.extend(self.separate.extract(|queued| {
            queued.deadline <= now && (!is_busy || queued.slot.sender.is_closed())
        }));
        timed_out
    }

    /// Puts commands back into the queue, ahead of all commands that were submitted later.
    pub(super) fn put_back(&mut self, commands: impl DoubleEndedIterator<Item = QueuedCommand>) {
        for queued in commands.rev() {
            let deadline = queued.deadline;
            let is_earlier = |other: &QueuedCommand| other.deadline < deadline;
            match queued.share.lane {
                Lane::Urgent => self.urgent.insert(self.urgent.partition_point(is_earlier), queued),
                Lane::Ordinary => {
                    self.local_bytes += queued.bytes;
                    self.weight += weight([&queued.command]);
                    self.local.put_back(queued.share, queued, is_earlier);
                }
                Lane::Renewal | Lane::Expensive | Lane::Script => self.separate.put_back(queued),
            }
        }
    }

    fn take_next(&mut self) -> Option<QueuedCommand> {
        self.urgent.pop_front().or_else(|| self.local.pop().inspect(|next| self.uncount(next)))
    }

    fn uncount(&mut self, taken: &QueuedCommand) {
        self.local_bytes -= taken.bytes;
        self.weight -= weight([&taken.command]);
    }

    /// Adds groups of followers to `entry` until it is full.
    pub(super) fn fill_with_forwarded(&mut self, entry: &mut EntryBuilder) {
        while !entry.is_full()
            && let Some(next) = self.take_forwarded()
        {
            entry.add_group(next);
        }
    }

    /// Adds commands of this member's clients to `entry` until it is full.
    pub(super) fn fill_with_local(&mut self, entry: &mut EntryBuilder) {
        while self.next().is_some_and(|next| entry.fits(next))
            && let Some(next) = self.take_next()
        {
            entry.add_command(next);
        }
    }
}

/// The cost of `commands`, where a plain command counts as 1. One Redis command may bundle many commands of a client.
fn weight<'a>(commands: impl IntoIterator<Item = &'a Command>) -> usize {
    let weight = |command: &Command| command.body.as_ref().map_or(1, requests_in);
    commands.into_iter().map(weight).sum()
}
