//! The commands that wait for a log entry, and how an entry is filled with them.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use super::super::batching::{Batching, FinishedAttempt};
use super::super::worker::ReplySlot;
use crate::limits;
use crate::pb::quorate::command::command::Body;
use crate::pb::quorate::command::{Command, Group};
use crate::raft::WriteError;

/// The maximum spread of the deadlines within a group, whose commands all time out at the latest deadline. Deadlines
/// usually differ by milliseconds, but after a leader change by up to the request timeout.
const GROUP_DEADLINES_MAX: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Queue {
    /// Ordered by deadline.
    pub(super) local: VecDeque<QueuedCommand>,
    /// Commands that are written before all others, no matter how long those have waited.
    pub(super) urgent: VecDeque<QueuedCommand>,
    pub(super) local_bytes: usize,
    pub(super) forwarded: VecDeque<ForwardedGroup>,
    /// Number of commands in the groups of `forwarded`.
    pub(super) forwarded_commands: usize,
    pub(super) forwarded_bytes: usize,
    /// The last entry had no space for some groups of followers, so the next one starts with them.
    pub(super) forwarded_first: bool,
    /// Total weight of `local` and `forwarded`.
    pub(super) weight: usize,
    pub(super) batching: Batching,
    /// The sequence number of the last group whose clients got their responses, and the number of commands that were
    /// queued at that time.
    answered: Option<(u64, usize)>,
    pub(super) last_sequence: u64,
    pub(super) closed: bool,
}

impl Queue {
    /// The command that is written next.
    pub(super) fn next(&self) -> Option<&QueuedCommand> {
        self.urgent.front().or_else(|| self.local.front())
    }

    /// Whether queued commands should be written at `now`. The caller must read the clock while it holds the queue's
    /// lock. Otherwise a thread that is delayed between reading the clock and locking could use a time from before the
    /// raft thread's last timer fired. It would consider the commands not yet due, with no timer left to write them.
    pub(super) fn is_due(&self, now: Instant) -> bool {
        let fills_entry = self.local_bytes + self.forwarded_bytes >= limits::PROPOSAL_BYTES_MAX;
        !self.urgent.is_empty()
            || fills_entry
            || self.batching.is_due(self.waiting(), self.weight, now)
    }

    /// Records that a command or a group has arrived. Returns [`Queue::is_due`].
    pub(super) fn note_arrival(&mut self, now: Instant) -> bool {
        self.batching.queued(now);
        self.is_due(now)
    }

    /// Number of queued commands.
    pub(super) fn waiting(&self) -> usize {
        self.local.len() + self.forwarded_commands
    }

    /// Records that the clients of group `sequence` are getting their responses. Commands that arrive from now on may
    /// be those clients' next requests.
    pub(super) fn answered(&mut self, sequence: u64) {
        self.answered = Some((sequence, self.waiting()));
    }

    /// Describes a completed attempt to write `commands`. `local_sequence` is the number of this member's group in it.
    pub(super) fn finished_attempt(
        &self,
        commands: usize,
        local_sequence: Option<u64>,
        took: Duration,
    ) -> FinishedAttempt {
        let waiting = self.waiting();
        let early = match self.answered {
            Some((sequence, queued)) if local_sequence == Some(sequence) => queued.min(waiting),
            _ => waiting,
        };
        FinishedAttempt { commands, waiting, early, took }
    }

    pub(super) fn add_forwarded(&mut self, group: ForwardedGroup) {
        self.forwarded_commands += group.group.commands.len();
        self.forwarded_bytes += group.bytes;
        self.weight += weight(&group.group.commands);
        self.forwarded.push_back(group);
    }

    pub(super) fn take_forwarded(&mut self) -> Option<ForwardedGroup> {
        let next = self.forwarded.pop_front()?;
        self.forwarded_commands -= next.group.commands.len();
        self.forwarded_bytes -= next.bytes;
        self.weight -= weight(&next.group.commands);
        Some(next)
    }

    /// Removes groups whose followers have given up.
    pub(super) fn drop_abandoned(&mut self) {
        for _ in 0..self.forwarded.len() {
            let Some(next) = self.take_forwarded() else { return };
            if !next.done.is_closed() {
                self.add_forwarded(next);
            }
        }
    }

    /// Queues commands again, before all that were submitted later.
    pub(super) fn put_back(&mut self, commands: impl DoubleEndedIterator<Item = QueuedCommand>) {
        for queued in commands.rev() {
            let queue = if is_urgent(&queued.command) {
                &mut self.urgent
            } else {
                self.local_bytes += queued.bytes;
                self.weight += weight([&queued.command]);
                &mut self.local
            };
            let at = queue.partition_point(|other| other.deadline < queued.deadline);
            queue.insert(at, queued);
        }
    }

    pub(super) fn take_next(&mut self) -> Option<QueuedCommand> {
        self.urgent.pop_front().or_else(|| self.take_local())
    }

    pub(super) fn take_local(&mut self) -> Option<QueuedCommand> {
        let next = self.local.pop_front()?;
        self.local_bytes -= next.bytes;
        self.weight -= weight([&next.command]);
        Some(next)
    }
}

/// The cost of `commands`, where a plain command counts as 1. One Redis command may bundle many commands of a client.
pub(super) fn weight<'a>(commands: impl IntoIterator<Item = &'a Command>) -> usize {
    let weight = |command: &Command| match &command.body {
        Some(Body::Redis(redis)) => redis.commands.len().max(1),
        _ => 1,
    };
    commands.into_iter().map(weight).sum()
}

/// As in etcd, revoking a lease has priority, so that an overloaded member can reduce its number of leases.
pub(super) fn is_urgent(command: &Command) -> bool {
    matches!(command.body, Some(Body::LeaseRevoke(_)))
}

pub(super) struct QueuedCommand {
    pub(super) command: Command,
    pub(super) bytes: usize,
    pub(super) slot: ReplySlot,
    pub(super) deadline: Instant,
}

/// A group that was forwarded by a follower.
pub(super) struct ForwardedGroup {
    pub(super) group: Group,
    /// The term in which this member may propose it.
    pub(super) term: u64,
    pub(super) bytes: usize,
    pub(super) done: oneshot::Sender<Result<(), WriteError>>,
}

/// A log entry that is being built.
#[derive(Default)]
pub(super) struct EntryBuilder {
    pub(super) bytes: usize,
    /// Commands of this member's clients.
    pub(super) commands: Vec<Command>,
    /// Where the outcome of each command is awaited.
    pub(super) slots: Vec<ReplySlot>,
    /// The deadline of the first command.
    first_deadline: Option<Instant>,
    /// The latest deadline of a command.
    pub(super) deadline: Option<Instant>,
    /// Groups of followers. `forwarded` has the requests that wait for them.
    pub(super) groups: Vec<Group>,
    pub(super) forwarded: Vec<oneshot::Sender<Result<(), WriteError>>>,
}

impl EntryBuilder {
    /// Adds groups of followers until the entry is full. It will be written in `term`.
    pub(super) fn fill_with_forwarded(&mut self, queue: &mut Queue, term: u64) {
        while self.bytes < limits::PROPOSAL_BYTES_MAX {
            let Some(next) = queue.take_forwarded() else { return };
            if next.term != term {
                // The follower sends it to the current leader.
                next.done.send(Err(WriteError::NotAppended)).ok();
            } else if !next.done.is_closed() {
                self.bytes += next.bytes;
                self.groups.push(next.group);
                self.forwarded.push(next.done);
            }
            // Otherwise the follower has given up, and its group must not take effect at an unexpected time.
        }
    }

    /// Adds commands of this member's clients until the entry is full.
    pub(super) fn fill_with_local(&mut self, queue: &mut Queue) {
        while let Some(next) = queue.next() {
            let is_full = if self.commands.is_empty() {
                self.bytes >= limits::PROPOSAL_BYTES_MAX
            } else {
                self.bytes + next.bytes > limits::PROPOSAL_BYTES_MAX
                    || self.commands.len() >= limits::PROPOSAL_COMMANDS_MAX
                    || self.first_deadline.is_some_and(|first| {
                        next.deadline.max(first) - next.deadline.min(first) > GROUP_DEADLINES_MAX
                    })
            };
            if is_full {
                return;
            }
            let Some(next) = queue.take_next() else { return };
            self.bytes += next.bytes;
            self.commands.push(next.command);
            self.slots.push(next.slot);
            self.first_deadline.get_or_insert(next.deadline);
            self.deadline = self.deadline.max(Some(next.deadline));
        }
    }
}
