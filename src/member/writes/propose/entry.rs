//! A log entry that is being built, and its limits: size, number of commands, and estimated time to apply.

use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use super::share::{Lane, Share};
use crate::limits;
use crate::member::worker::ReplySlot;
use crate::pb::quorate::command::{Command, Group};
use crate::raft::WriteError;
use crate::state::State;

/// The maximum difference between the deadlines of the commands in a group. The limit is needed because all commands of
/// a group time out together, at the latest of their deadlines. Deadlines usually differ by milliseconds, but after a
/// leader change they can differ by up to the request timeout.
const GROUP_DEADLINES_MAX: Duration = Duration::from_secs(1);

/// While the state is busy, apply times cannot be estimated. A group is then limited to this many ordinary commands.
const UNESTIMATED_COMMANDS_MAX: usize = 64;

/// A command of this member's clients.
pub(super) struct QueuedCommand {
    pub(super) command: Command,
    pub(super) bytes: usize,
    pub(super) share: Share,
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
pub(super) struct EntryBuilder {
    /// The term in which it will be written.
    pub(super) term: u64,
    pub(super) bytes: usize,
    /// Commands of this member's clients.
    pub(super) commands: Vec<QueuedCommand>,
    /// Groups forwarded by followers. The requests that wait for these groups are in `forwarded`.
    pub(super) groups: Vec<Group>,
    pub(super) forwarded: Vec<oneshot::Sender<Result<(), WriteError>>>,
}

impl EntryBuilder {
    pub(super) fn new(term: u64) -> EntryBuilder {
        let (commands, groups, forwarded) = Default::default();
        EntryBuilder { term, bytes: 0, commands, groups, forwarded }
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= limits::PROPOSAL_BYTES_MAX
    }

    /// Whether `next` can be added.
    pub(super) fn fits(&self, next: &QueuedCommand) -> bool {
        let Some(first) = self.commands.first() else { return !self.is_full() };
        let spread = next.deadline.max(first.deadline) - next.deadline.min(first.deadline);
        self.bytes + next.bytes <= limits::PROPOSAL_BYTES_MAX
            && self.commands.len() < limits::PROPOSAL_COMMANDS_MAX
            && spread <= GROUP_DEADLINES_MAX
    }

    pub(super) fn add_command(&mut self, next: QueuedCommand) {
        self.bytes += next.bytes;
        self.commands.push(next);
    }

    /// Adds a group of a follower, if it may still be written.
    pub(super) fn add_group(&mut self, next: ForwardedGroup) {
        if next.term != self.term {
            // The follower will resend the group to the current leader.
            next.done.send(Err(WriteError::NotAppended)).ok();
        } else if !next.done.is_closed() {
            self.bytes += next.bytes;
            self.groups.push(next.group);
            self.forwarded.push(next.done);
        }
        // If neither branch applies, the follower has given up. Drop the group, so that its writes cannot take effect
        // later.
    }

    /// Removes and returns the commands that exceed the budget of a group. The first command always stays. Without
    /// `state`, the apply time cannot be estimated, and a fixed limit is used instead.
    pub(super) fn split_off_excess(&mut self, state: Option<&State>) -> Vec<QueuedCommand> {
        let affordable = match state {
            _ if self.commands.len() <= 1 => return Vec::new(),
            Some(state) => state.affordable(self.commands.iter().map(|queued| &queued.command)),
            None => {
                let is_expensive = |queued: &QueuedCommand| queued.share.lane == Lane::Expensive;
                let first_expensive = self.commands.iter().position(is_expensive);
                first_expensive.unwrap_or(self.commands.len()).min(UNESTIMATED_COMMANDS_MAX)
            }
        };
        let excess = self.commands.split_off(affordable.max(1));
        self.bytes -= excess.iter().map(|queued| queued.bytes).sum::<usize>();
        excess
    }
}
