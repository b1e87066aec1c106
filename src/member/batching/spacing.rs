//! Keeps a minimum interval between log entries at moderate load, so that a cluster writes fewer and larger entries.
//!
//! Each entry costs a round trip to every member and a flush on every disk. While several clients are active, an entry
//! therefore starts no earlier than [`INTERVAL`] after the previous entry. Commands are held back until then; this wait
//! is called a hold. Three rules bound the delay:
//!
//! - With few clients, no command is held for longer than [`FEW_CLIENTS_DELAY_MAX`], plus the resolution of timers.
//! - A hold ends once all clients have a command queued. The number of clients is estimated as the highest number of
//!   concurrent commands during recent entries. The estimate is exact for closed-loop clients, which send a new command
//!   after each response. For clients that send independently of responses, the estimate grows with the arrival rate.
//!   If a hold gathers several commands, but fewer than estimated and all in its first half, the estimate is lowered to
//!   their number.
//! - If holds keep ending with only one command, spacing is switched off, and resumes only after a backoff.
//!
//! A single client never has concurrent commands, so its commands are never held.

use std::time::{Duration, Instant};

/// The target interval between the starts of two entries.
pub(super) const INTERVAL: Duration = Duration::from_millis(6);

/// A load of up to this many concurrent commands counts as "few clients". At such a load, a full interval would gather
/// too few commands to justify the delay.
const FEW_CLIENTS: usize = 8;
const FEW_CLIENTS_DELAY_MAX: Duration = Duration::from_millis(2);

/// The number of entries per window. The number of clients is estimated from the current and the previous window.
const WINDOW_ENTRIES: u32 = 32;

/// The maximum of `Spacing::credit`. This many holds in a row that each gather only one command always switch spacing
/// off.
const CREDIT_MAX: u32 = 4;

/// The maximum backoff. After spacing is switched off, it stays off for 2, 4, 8, … entries, even if commands are
/// concurrent.
const BACKOFF_MAX: u32 = 64;

/// Decides whether, and for how long, commands are held for the next entry.
#[derive(Debug, Default)]
pub(super) struct Spacing {
    /// The highest number of concurrent commands in the previous window and in the current one.
    peaks: [usize; 2],
    /// Number of entries in the current window.
    entries: u32,
    /// Incremented by each hold that gathers several commands, and decremented by each hold that gathers only one. At
    /// zero, spacing is switched off.
    credit: u32,
    /// The length of the current backoff in entries, and the number of those entries that remain.
    backoff: u32,
    entries_to_skip: u32,
    hold: Option<Hold>,
}

/// The wait before the next entry.
#[derive(Debug, Clone, Copy)]
struct Hold {
    /// When the interval ends.
    until: Instant,
    /// The maximum delay of a command.
    delay_max: Duration,
    /// When the first and the last of the held commands arrived.
    arrivals: Option<(Instant, Instant)>,
}

impl Hold {
    /// When the hold ends if its first command arrives at `first`.
    fn end(&self, first: Instant) -> Instant {
        self.until.min(first + self.delay_max)
    }
}

impl Spacing {
    /// The estimated number of clients.
    pub(super) fn clients(&self) -> usize {
        self.peaks[0].max(self.peaks[1])
    }

    /// Records a completed entry. `concurrent` is the number of commands that were waiting for their results while the
    /// entry was in flight, including the entry's own commands.
    pub(super) fn record(&mut self, concurrent: usize) {
        self.hold = None;
        if self.entries_to_skip > 0 {
            self.entries_to_skip -= 1;
            return;
        }
        if self.entries == WINDOW_ENTRIES {
            self.peaks = [self.peaks[1], 0];
            self.entries = 0;
        }
        self.entries += 1;
        self.peaks[1] = self.peaks[1].max(concurrent);
    }

    /// Starts a hold: commands are kept for the next entry until `until` at the latest.
    pub(super) fn hold(&mut self, until: Instant) {
        let delay_max =
            if self.clients() <= FEW_CLIENTS { FEW_CLIENTS_DELAY_MAX } else { INTERVAL };
        self.hold = Some(Hold { until, delay_max, arrivals: None });
    }

    /// Records that a command is queued at `now`.
    pub(super) fn queued(&mut self, now: Instant) {
        if let Some(hold) = self.hold.as_mut().filter(|hold| now < hold.until) {
            hold.arrivals.get_or_insert((now, now)).1 = now;
        }
    }

    /// Returns when the hold ends. If no command is queued yet, assumes that one arrives at `now`. A later arrival
    /// cannot make the hold end sooner, so a timer that is set to the returned time never fires too late.
    pub(super) fn hold_end(&self, now: Instant) -> Option<Instant> {
        self.hold.map(|hold| hold.end(hold.arrivals.map_or(now, |(first, _)| first)))
    }

    /// Records the start of an entry. `commands` is the number of commands in it.
    pub(super) fn started(&mut self, commands: usize) {
        let Some(hold) = self.hold.take() else { return };
        let Some((first, last)) = hold.arrivals else { return };
        if commands > 1 {
            if commands < self.clients() && last < first + (hold.end(first) - first) / 2 {
                self.peaks = [commands; 2];
            }
            self.credit = (self.credit + 1).min(CREDIT_MAX);
            if self.credit == CREDIT_MAX {
                self.backoff = 0;
            }
            return;
        }
        self.credit = self.credit.saturating_sub(1);
        if self.credit == 0 {
            let backoff = (self.backoff * 2).clamp(2, BACKOFF_MAX);
            *self = Spacing { backoff, entries_to_skip: backoff, ..Spacing::default() };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Batching, FinishedAttempt, Role};
    use super::*;
    use crate::clock;

    /// The resolution of the simulated time.
    const TICK: Duration = Duration::from_micros(100);
    /// The duration of an entry and the duration of a one-second run, both in ticks.
    const ENTRY_TICKS: u32 = 13;
    const RUN_TICKS: u32 = 10_000;

    /// A leader whose entries take [`ENTRY_TICKS`].
    struct Leader {
        batching: Batching,
        start: Instant,
        tick: u32,
    }

    /// The result of a run.
    #[derive(Debug, Default)]
    struct Run {
        entries: usize,
        /// The longest time and the total time for which commands were queued while no entry was in flight.
        hold_max: Duration,
        held: Duration,
    }

    impl Leader {
        fn new() -> Leader {
            Leader { batching: Batching::default(), start: clock::now(), tick: 0 }
        }

        /// Runs `returning` clients that send again two ticks after each response. In addition, an independent command
        /// arrives in each tick for which `arrives` is true.
        fn run(&mut self, returning: usize, arrives: impl Fn(u32) -> bool) -> Run {
            let mut run = Run::default();
            let (mut queued, mut queued_returning, mut hold) = (0, 0, Duration::ZERO);
            let mut in_flight: Option<(u32, usize, usize)> = None;
            let mut next_requests = (0, returning);
            for tick in 0.. {
                self.tick += 1;
                let now = self.start + TICK * self.tick;
                if let Some((_, commands, returning)) = in_flight.take_if(|it| it.0 == tick) {
                    let took = TICK * ENTRY_TICKS;
                    let attempt =
                        FinishedAttempt { commands, waiting: queued, early: queued, took };
                    self.batching.finished(attempt, Role::Leader, now);
                    next_requests = (tick + 2, returning);
                }
                if tick >= RUN_TICKS && in_flight.is_none() {
                    break;
                }
                let returned = if next_requests.0 == tick { next_requests.1 } else { 0 };
                queued_returning += returned;
                let arrived = returned + usize::from(arrives(tick));
                queued += arrived;
                if arrived > 0 {
                    self.batching.queued(now);
                }
                if queued == 0 || in_flight.is_some() {
                    continue;
                }
                if self.batching.is_due(queued, queued, now) {
                    self.batching.started(queued);
                    in_flight = Some((tick + ENTRY_TICKS, queued, queued_returning));
                    (queued, queued_returning, hold) = (0, 0, Duration::ZERO);
                    run.entries += 1;
                } else {
                    hold += TICK;
                    run.held += TICK;
                    run.hold_max = run.hold_max.max(hold);
                }
            }
            run
        }
    }

    #[test]
    fn single_client_is_never_held() {
        assert_eq!(Leader::new().run(1, |_| false).held, Duration::ZERO);
        assert_eq!(Leader::new().run(0, |tick| tick % 20 == 0).held, Duration::ZERO);
    }

    #[test]
    fn returning_clients_wait_only_for_each_other() {
        for clients in [2, 8, 30] {
            assert_eq!(Leader::new().run(clients, |_| false).held, Duration::ZERO, "{clients}");
        }
    }

    #[test]
    fn entry_rate_levels_off() {
        for ticks_per_command in [5, 3, 2] {
            let run = Leader::new().run(0, |tick| tick % ticks_per_command == 0);
            assert!(run.entries <= 190 && run.hold_max < INTERVAL, "{ticks_per_command}: {run:?}");
        }
    }

    /// Commands that are evenly paced rarely overlap. A single overlap is enough to notice that there are several
    /// clients.
    #[test]
    fn evenly_paced_commands_share_entries() {
        let run = Leader::new().run(0, |tick| tick % 20 == 0 || tick == 5);
        assert!(run.entries <= 260 && run.hold_max <= FEW_CLIENTS_DELAY_MAX, "{run:?}");
    }

    #[test]
    fn holds_end_soon_after_the_other_clients_have_left() {
        let mut leader = Leader::new();
        leader.run(0, |tick| tick % 3 == 0);
        let run = leader.run(1, |_| false);
        assert!(run.held <= INTERVAL * CREDIT_MAX, "{run:?}");
    }

    #[test]
    fn occasional_writer_hardly_delays_a_busy_one() {
        let run = Leader::new().run(1, |tick| tick % 200 == 7);
        assert!(run.held <= TICK * RUN_TICKS / 20, "{run:?}");
    }

    /// Regression: after a single extra command, all later entries waited for one client too many.
    #[test]
    fn occasional_writer_costs_returning_clients_one_hold() {
        const WRITES: u32 = 10;
        for clients in [2, 7, 30] {
            let run = Leader::new().run(clients, |tick| tick % (RUN_TICKS / WRITES) == 7);
            assert!(run.held <= INTERVAL * WRITES, "{clients}: {run:?}");
        }
    }
}
