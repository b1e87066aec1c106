//! The items of the queue, and how many of them fit into a log entry: by size, number and estimated time to apply.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_base::limits;
use quorate_proto::quorate::command::{Command, Group};
use quorate_raft::WriteError;
use quorate_state::{Api, State, requests_in};
use tokio::sync::oneshot;

use super::lane::Lane;
use crate::time_slice::Connection;
use crate::worker::ReplySlot;

/// The maximum difference between the deadlines of the commands in a group. The limit is needed because all commands of
/// a group time out together, at the latest of their deadlines. Deadlines usually differ by milliseconds, but after a
/// leader change they can differ by up to the request timeout.
const GROUP_DEADLINES_MAX: Duration = Duration::from_secs(1);

/// While the state is busy, apply times cannot be estimated. A group is then limited to this many commands.
const UNESTIMATED_COMMANDS_MAX: usize = 64;

/// The time that is charged for replicating and storing a byte.
/// Without it, `users_get_equal_bytes_however_large_their_values_are` fails.
const NANOS_PER_BYTE: u64 = 10;

/// Stands for this member in a [`path`].
pub(super) const THIS_MEMBER: u64 = 0;

/// A command of this member's clients.
pub(super) struct QueuedCommand {
    pub(super) command: Command,
    pub(super) bytes: usize,
    pub(super) connection: Option<Arc<Connection>>,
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

/// An item of the queue.
#[expect(clippy::large_enum_variant, reason = "a box would add an allocation to the usual case")]
pub(super) enum Waiting {
    Local(QueuedCommand),
    Forwarded(ForwardedGroup),
}

impl Waiting {
    /// At least one command.
    pub(super) fn commands(&self) -> &[Command] {
        match self {
            Waiting::Local(queued) => std::slice::from_ref(&queued.command),
            Waiting::Forwarded(forwarded) => &forwarded.group.commands,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        match self {
            Waiting::Local(queued) => queued.bytes,
            Waiting::Forwarded(forwarded) => forwarded.bytes,
        }
    }

    /// The number of requests. A command may bundle many.
    pub(super) fn weight(&self) -> usize {
        self.commands().iter().map(|command| command.body.as_ref().map_or(1, requests_in)).sum()
    }

    /// The charge for the bytes. The time to apply is charged once it is known.
    pub(super) fn cost(&self) -> Duration {
        Duration::from_nanos(self.bytes() as u64 * NANOS_PER_BYTE)
    }

    /// Whose turn the item takes. A group takes that of its first command.
    pub(super) fn path(&self) -> [u64; 4] {
        match self {
            Waiting::Local(own) => path(&own.command, THIS_MEMBER, own.connection.as_deref()),
            Waiting::Forwarded(it) => path(&it.group.commands[0], it.group.origin, None),
        }
    }
}

/// The API, user, member and connection of `command`. Users with equal hashes share their turns.
/// Without turns, `leader_and_follower_take_turns` fails.
pub(super) fn path(command: &Command, member: u64, connection: Option<&Connection>) -> [u64; 4] {
    // The member's own commands count as one more user, beyond the range of the hashes.
    let user =
        if command.is_own { u64::MAX } else { crc32c::crc32c(command.user.as_bytes()).into() };
    [Api::of(command) as u64, user, member, connection.map_or(0, |connection| connection.id)]
}

/// A log entry that is being built.
pub(super) struct EntryBuilder {
    pub(super) lane: Lane,
    bytes_max: usize,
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
    pub(super) fn new(lane: Lane, term: u64, bytes_max: usize) -> EntryBuilder {
        EntryBuilder {
            lane,
            bytes_max,
            term,
            bytes: 0,
            commands: Vec::new(),
            groups: Vec::new(),
            forwarded: Vec::new(),
        }
    }

    /// Whether `next` can be added.
    pub(super) fn fits(&self, next: &Waiting) -> bool {
        // A forwarded group and the first command may exceed the limit, so that an item of any size gets an entry.
        let has_room = self.bytes < self.bytes_max;
        let Waiting::Local(next) = next else { return has_room };
        let Some(first) = self.commands.first() else { return has_room };
        let spread = next.deadline.max(first.deadline) - next.deadline.min(first.deadline);
        self.bytes + next.bytes <= self.bytes_max
            && self.commands.len() < limits::PROPOSAL_COMMANDS_MAX
            && spread <= GROUP_DEADLINES_MAX
    }

    /// Adds a command, or a group of a follower if that may still be written.
    pub(super) fn add(&mut self, next: Waiting) {
        match next {
            Waiting::Local(queued) => {
                self.bytes += queued.bytes;
                self.commands.push(queued);
            }
            Waiting::Forwarded(forwarded) => self.add_forwarded(forwarded),
        }
    }

    fn add_forwarded(&mut self, next: ForwardedGroup) {
        if next.term != self.term {
            // The follower will resend the group to the current leader.
            next.done.send(Err(WriteError::NotAppended)).ok();
            return;
        }
        // The follower has given up. Drop the group, so that its writes cannot take effect later.
        if next.done.is_closed() {
            return;
        }
        self.bytes += next.bytes;
        self.groups.push(next.group);
        self.forwarded.push(next.done);
    }

    /// Removes the commands whose calls are canceled, and returns their slots.
    pub(super) fn take_canceled(&mut self) -> Vec<ReplySlot> {
        let mut slots = Vec::new();
        for queued in self.commands.extract_if(.., |queued| queued.slot.is_canceled()) {
            self.bytes -= queued.bytes;
            slots.push(queued.slot);
        }
        slots
    }

    /// Removes and returns the commands that exceed the budget of a group. The first command always stays. Without
    /// `state`, the apply time cannot be estimated, and a fixed limit is used instead.
    pub(super) fn split_off_excess(&mut self, state: Option<&State>) -> Vec<QueuedCommand> {
        if self.commands.len() <= 1 {
            return Vec::new();
        }
        let affordable = match state {
            Some(state) => limits::estimated(
                state.affordable(self.commands.iter().map(|queued| &queued.command)),
                self.commands.len(),
            ),
            None => {
                // An entry that runs out of time cannot defer etcd's commands, so stop before an expensive one.
                // Without this, `light_connection_passes_new_ones` fails.
                let is_expensive = |queued: &QueuedCommand| {
                    matches!(self.lane, Lane::Light | Lane::Heavy)
                        && Api::of(&queued.command) == Api::Etcd
                };
                let first_expensive = self.commands.iter().position(is_expensive);
                first_expensive.unwrap_or(self.commands.len()).min(UNESTIMATED_COMMANDS_MAX)
            }
        };
        let excess = self.commands.split_off(affordable.max(1));
        self.bytes -= excess.iter().map(|queued| queued.bytes).sum::<usize>();
        excess
    }
}
