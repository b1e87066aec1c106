//! Batching of proposals among near members: decides when queued commands are written as the next log entry. Distant
//! members do not wait; see `pipeline`.
//!
//! A log entry has a fixed cost of about fifty times the cost of a command, so commands are batched into shared
//! entries:
//!
//! - If no entry is in flight and the previous entry had only one command, a command is proposed immediately.
//! - While an entry is in flight, new commands wait until that entry completes, or until enough commands are queued to
//!   justify another entry.
//! - Clients that got their responses together usually send their next requests together. The next entry therefore
//!   waits for these *returning* clients, even if other commands are already queued. Otherwise the clients would split
//!   into two groups that alternate, and every client would wait for two entries. The maximum wait depends on how long
//!   the previous entry took, so a single-member cluster waits only if its disk is slow.
//! - Open-loop clients send independently of their responses, so waiting for them would only add latency. A wait was
//!   *futile* if too few commands arrived during it, or if commands kept arriving after it. After a futile wait, a
//!   number of entries are proposed without waiting.

use std::time::{Duration, Instant};

/// With this many queued commands, an entry is proposed even if other entries are in flight.
const PROPOSAL_COMMANDS_ENOUGH: usize = 50;

/// The maximum time to wait for returning clients (clients that got their responses together), so that their next
/// commands share an entry.
const PROPOSAL_WAIT_MAX: Duration = Duration::from_millis(5);

/// The time that clients take to send their next command after a response.
const CLIENT_THINK_TIME: Duration = Duration::from_millis(2);

/// The minimum wait, which is the resolution of timers. Shorter waits are skipped.
const PROPOSAL_WAIT_MIN: Duration = Duration::from_millis(1);

/// The maximum backoff. After futile waits, the next 2, 4, 8, … proposals do not wait.
/// Without the backoff, `independent_clients_hardly_ever_wait` fails.
const BACKOFF_MAX: u32 = 64;

/// Clients count as closed-loop if an entry has at least this many commands for each one that arrives while the entry
/// is in flight.
const COMMANDS_PER_LATE_ARRIVAL: usize = 16;

/// Decides when to propose the queued commands. Each try to write a log entry is called an attempt.
#[derive(Debug, Default)]
pub(crate) struct Batching {
    /// The number of commands in the attempts that are in flight.
    in_flight: usize,
    /// The number of commands in the last completed attempt, and the number queued before its responses.
    last_commands: usize,
    queued_before: usize,
    /// Number of commands to wait for.
    expected: usize,
    /// When to stop waiting for the expected commands.
    wait_until: Option<Instant>,
    /// Whether the wait before the attempt in flight gathered enough commands.
    has_gathered: bool,
    /// The number of upcoming attempts that start without waiting, because of the backoff.
    waits_to_skip: u32,
    /// Length of the current backoff.
    backoff: u32,
}

/// The role of this member in writing the next entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// The only member of the cluster. Its entries are cheap unless its disk is slow.
    SoleMember,
    /// Writes the entries for all members.
    Leader,
    /// Forwards its commands to the leader.
    Follower,
}

impl Role {
    /// How long the next attempt may wait for more commands. `took` is the duration of the previous attempt.
    fn max_wait(self, took: Duration) -> Duration {
        let max_wait = match self {
            // Keep the wait short. Otherwise commands of new clients would be mistaken for commands of returning
            // clients. Without this, `single_member_holds_independent_clients_back_only_briefly` fails.
            Role::SoleMember => (took / 2).max(CLIENT_THINK_TIME).min(took),
            // The leader waits longer than followers do, so that their forwarded commands arrive in time.
            Role::Leader => took * 2,
            Role::Follower => took,
        };
        max_wait.min(PROPOSAL_WAIT_MAX)
    }
}

/// A completed attempt to write an entry.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FinishedAttempt {
    /// Number of commands in the entry.
    pub(crate) commands: usize,
    /// Number of commands that were queued before the attempt's clients got their responses.
    pub(crate) waiting: usize,
    pub(crate) took: Duration,
}

impl Batching {
    /// Whether to start an attempt now. `waiting` is the number of queued commands, and `weight` is their cost,
    /// expressed as an equivalent number of plain commands.
    pub(crate) fn is_due(&self, waiting: usize, weight: usize, now: Instant) -> bool {
        // Another entry beside those in flight has to be worth its fixed cost.
        if self.in_flight > 0 {
            return weight >= PROPOSAL_COMMANDS_ENOUGH;
        }
        // While the wait for returning clients lasts, expect them all. Otherwise one command is enough.
        // Without the wait, `alternating_groups_of_clients_merge` fails.
        let enough = if self.due_at(now).is_some() {
            self.expected.min(PROPOSAL_COMMANDS_ENOUGH)
        } else {
            1
        };
        waiting >= enough
    }

    /// When to check again whether commands are due; `None` if that depends on other events.
    pub(super) fn due_at(&self, now: Instant) -> Option<Instant> {
        self.wait_until.filter(|until| self.in_flight == 0 && now < *until)
    }

    /// Records the start of an attempt. `commands` is the number of commands in its entry.
    pub(crate) fn started(&mut self, commands: usize) {
        self.in_flight += commands;
        // A wait was futile if fewer than three quarters of the previous attempt's clients have sent another command.
        // Commands that were queued before these clients got their responses do not count.
        let returned = commands.saturating_sub(self.queued_before);
        let is_futile = returned * 4 < self.last_commands * 3;
        match self.wait_until {
            None => self.waits_to_skip = self.waits_to_skip.saturating_sub(1),
            Some(_) if !is_futile => self.has_gathered = true,
            Some(_) => self.back_off(),
        }
    }

    fn back_off(&mut self) {
        self.backoff = (self.backoff * 2).clamp(2, BACKOFF_MAX);
        self.waits_to_skip = self.backoff;
    }

    /// Adjusts the backoff after an attempt whose wait gathered enough commands. Open-loop clients also send that many
    /// if the wait is long enough, but only they keep sending while the entry is in flight.
    /// Without this, `independent_clients_hardly_ever_wait` fails.
    fn review_wait(&mut self, attempt: FinishedAttempt, role: Role) {
        // A full entry did not wait for the remaining clients, so their commands do not count as late.
        let is_full = attempt.commands >= PROPOSAL_COMMANDS_ENOUGH;
        if role == Role::SoleMember {
            // Its wait is too short for open-loop clients to fill the entry.
            self.backoff = 0;
        } else if is_full || attempt.waiting * COMMANDS_PER_LATE_ARRIVAL <= attempt.commands {
            // Only halve the backoff, because a small entry may pass by chance.
            // Without this, `independent_clients_hardly_ever_wait` fails.
            self.backoff /= 2;
        } else {
            self.back_off();
        }
    }

    /// Records the end of an attempt, and decides how long to wait for the commands of the next entry.
    pub(crate) fn finished(&mut self, attempt: FinishedAttempt, role: Role, now: Instant) {
        let FinishedAttempt { commands, waiting, took } = attempt;
        self.in_flight -= commands;
        if std::mem::take(&mut self.has_gathered) {
            self.review_wait(attempt, role);
        }
        self.last_commands = commands;
        self.queued_before = waiting;
        let max_wait = role.max_wait(took);
        let all = commands + waiting;
        // A sole member does not wait for the slowest clients, because its entries are cheap.
        self.expected = if role == Role::SoleMember { all - all / 8 } else { all };
        // A single client has no others to wait for. Without that condition, `single_client_never_waits` fails.
        let is_worth_waiting = commands > 1 && max_wait >= PROPOSAL_WAIT_MIN;
        self.wait_until = (is_worth_waiting && self.waits_to_skip == 0).then(|| now + max_wait);
    }
}

#[cfg(test)]
mod tests {
    use quorate_tasks::clock;

    use super::*;

    const TOOK: Duration = Duration::from_millis(2);
    /// An attempt that takes this long makes the next wait reach its maximum.
    const SLOW: Duration = PROPOSAL_WAIT_MAX;

    fn attempt(commands: usize, waiting: usize, took: Duration) -> FinishedAttempt {
        FinishedAttempt { commands, waiting, took }
    }

    /// The state after an attempt with `commands` by `role`, which took [`SLOW`] and ended at `now`.
    fn after(commands: usize, role: Role, now: Instant) -> Batching {
        let mut batching = Batching::default();
        batching.started(commands);
        batching.finished(attempt(commands, 0, SLOW), role, now);
        batching
    }

    #[test]
    fn single_client_never_waits() {
        let now = clock::now();
        assert!(Batching::default().is_due(1, 1, now));
        let batching = after(1, Role::Leader, now);
        assert!(batching.is_due(1, 1, now));
        assert_eq!(batching.due_at(now), None);
    }

    #[test]
    fn commands_gather_while_an_attempt_is_in_flight() {
        let now = clock::now();
        let mut batching = Batching::default();
        batching.started(1);
        assert!(!batching.is_due(PROPOSAL_COMMANDS_ENOUGH - 1, PROPOSAL_COMMANDS_ENOUGH - 1, now));
        assert!(batching.is_due(PROPOSAL_COMMANDS_ENOUGH, PROPOSAL_COMMANDS_ENOUGH, now));
        assert!(batching.is_due(4, PROPOSAL_COMMANDS_ENOUGH, now), "expensive commands count more");
        assert_eq!(batching.due_at(now), None, "the end of the attempt triggers the next one");
    }

    #[test]
    fn next_entry_waits_for_clients_of_the_last_one() {
        let now = clock::now();
        let batching = after(8, Role::Leader, now);
        assert!(!batching.is_due(7, 7, now));
        assert!(batching.is_due(8, 8, now));
        let until = batching.due_at(now).expect("it waits for the other clients");
        assert_eq!(until, now + PROPOSAL_WAIT_MAX);
        assert!(batching.is_due(1, 1, until));
        assert_eq!(batching.due_at(until), None);
        let crowd = after(500, Role::Leader, now);
        assert!(crowd.is_due(PROPOSAL_COMMANDS_ENOUGH, PROPOSAL_COMMANDS_ENOUGH, now));
    }

    #[test]
    fn followers_wait_less_than_the_leader() {
        assert!(Role::Follower.max_wait(TOOK) < Role::Leader.max_wait(TOOK));
    }

    #[test]
    fn single_member_with_a_slow_disk_waits_for_all_clients() {
        let now = clock::now();
        let mut batching = Batching::default();
        let mut next = |commands, waiting, took| {
            batching.started(commands);
            batching.finished(attempt(commands, waiting, took), Role::SoleMember, now);
            (
                batching.due_at(now).is_some(),
                batching.is_due(19, 19, now),
                batching.is_due(20, 20, now),
            )
        };
        assert_eq!(next(10, 10, TOOK / 10), (false, true, true), "the disk is fast");
        assert_eq!(next(11, 11, TOOK * 10), (true, false, true));
        assert_eq!(next(20, 2, TOOK * 10), (true, false, true), "two arrived late");
        assert_eq!(next(20, 2, TOOK * 10), (true, false, true));
        for backoff in [2, 4, 8] {
            assert_eq!(next(12, 10, TOOK * 10), (false, true, true), "half of them did not return");
            (1..backoff).for_each(|_| assert!(!next(20, 2, TOOK * 10).0));
            assert!(next(20, 2, TOOK * 10).0);
        }
    }

    /// Returns the share of the time in which a member holds queued commands back, although no entry is in flight.
    /// `arrives` tells whether a command arrives in a tick of 100 µs.
    fn share_held(role: Role, mut arrives: impl FnMut() -> bool) -> f64 {
        const TICK: Duration = Duration::from_micros(100);
        const ENTRY_TICKS: u32 = 13;
        const RUN_TICKS: u32 = 100_000;
        let start = clock::now();
        let mut batching = Batching::default();
        let (mut queued, mut held) = (0, 0);
        let mut in_flight: Option<(u32, usize)> = None;
        for tick in 0..RUN_TICKS {
            let now = start + TICK * tick;
            if let Some((_, commands)) = in_flight.take_if(|(end, _)| *end == tick) {
                batching.finished(attempt(commands, queued, TICK * ENTRY_TICKS), role, now);
            }
            queued += usize::from(arrives());
            if queued == 0 || in_flight.is_some() {
                continue;
            }
            if batching.is_due(queued, queued, now) {
                batching.started(queued);
                in_flight = Some((tick + ENTRY_TICKS, std::mem::take(&mut queued)));
            } else {
                held += 1;
            }
        }
        f64::from(held) / f64::from(RUN_TICKS)
    }

    #[test]
    fn independent_clients_hardly_ever_wait() {
        let mut rng = fastrand::Rng::with_seed(1);
        for per_second in [100, 500, 2_000, 4_000] {
            let held = share_held(Role::Leader, || rng.u32(..10_000) < per_second);
            assert!(held < 0.02, "{per_second} commands a second are held {held} of the time");
        }
    }

    #[test]
    fn single_member_holds_independent_clients_back_only_briefly() {
        let mut rng = fastrand::Rng::with_seed(1);
        let held = share_held(Role::SoleMember, || rng.u32(..10_000) < 2_000);
        assert!(held < 0.25, "commands are held {held} of the time");
    }

    /// Returns the size of the 200th entry. Each client sends its next command soon after its response. The first entry
    /// has `first` commands, and the other clients send theirs while it is in flight.
    fn closed_loop_entry(clients: usize, first: usize, role: Role) -> usize {
        let now = clock::now();
        let mut batching = Batching::default();
        let mut commands = first;
        for _ in 1..200 {
            let others = clients - commands;
            batching.started(commands);
            batching.finished(attempt(commands, others, TOOK), role, now);
            commands = (others..=clients)
                .find(|&queued| batching.is_due(queued, queued, now))
                .expect("no entry waits for more clients than there are");
        }
        commands
    }

    /// Regression: two groups of clients alternated indefinitely, which doubled the number of entries.
    #[test]
    fn alternating_groups_of_clients_merge() {
        for role in [Role::Leader, Role::Follower] {
            for clients in 3..=PROPOSAL_COMMANDS_ENOUGH {
                for first in 1..=clients {
                    assert_eq!(
                        closed_loop_entry(clients, first, role),
                        clients,
                        "{role:?}, {first}"
                    );
                }
            }
        }
    }

    #[test]
    fn more_clients_than_an_entry_needs_keep_filling_it() {
        let clients = PROPOSAL_COMMANDS_ENOUGH + 10;
        for first in 1..=clients {
            let commands = closed_loop_entry(clients, first, Role::Leader);
            assert!(commands >= PROPOSAL_COMMANDS_ENOUGH, "{commands} after {first}");
        }
    }

    #[test]
    fn wait_after_a_slow_entry_is_bounded() {
        let now = clock::now();
        let mut batching = Batching::default();
        batching.started(8);
        batching.finished(attempt(8, 0, Duration::from_secs(3)), Role::Follower, now);
        assert_eq!(batching.due_at(now), Some(now + PROPOSAL_WAIT_MAX));
    }
}
