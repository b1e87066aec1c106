//! The cluster clock, which all members share. Leases and expiry depend on it.
//!
//! It starts at the first leader's wall-clock time and advances by monotonic time only. So wall-clock jumps have no
//! effect.
//!
//! The clock does not count time in which the cluster cannot accept renewals, apart from a short grace period. It
//! stands still while no member runs. A leader pauses the clock while it cannot commit entries
//! ([`ClusterClock::run_until`]). A new leader excludes the time during which there was no leader
//! ([`ClusterClock::limit`]).
//!
//! A leader puts a timestamp into its entries. A follower sets its copy of the clock whenever it applies such an entry,
//! so the copy follows the leader's clock and never runs ahead of it. A new leader continues from the last timestamp
//! plus the time since it applied that entry.
//!
//! The copies differ: the earlier a member applied the last timestamp, the further ahead its copy is. So when a leader
//! is newly elected, another member's copy may be ahead of the leader's. If that member became the next leader, the
//! clock would jump forward. That could break a promise that the current leader has made to a client, for example that
//! a lease is still alive.
//!
//! A leader can make such promises from memory once it has applied an entry with its own timestamp. Its clock is then
//! *confirmed* ([`ClusterClock::is_confirmed`]). Every later leader applies that entry too, and no sooner than this
//! leader took the timestamp, so no later leader's clock can be ahead.
//!
//! **Invariants:**
//! - A leader creates no timestamps until it has applied an entry of its own term, and with it all earlier entries.
//!   Otherwise an old entry would set the leader's clock back, and the leader's own timestamps would then set it
//!   forward again.
//! - A leader's own entries never set its clock back. An entry is applied shortly after its timestamp was taken. If the
//!   clock were reset to that timestamp, it would lose a little time with each entry.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_state::Position;

/// A suspension of the machine is detected as a gap between two system clocks. Gaps shorter than this are ignored,
/// because the two clocks are not read at the same instant.
const SUSPENSION_MIN: Duration = Duration::from_millis(50);

/// This member's copy of the cluster clock.
#[derive(Debug)]
pub struct ClusterClock {
    member_id: u64,
    reading: Mutex<Option<Reading>>,
    /// The total time that this member has excluded from the clock, in milliseconds, not counting a pause in progress.
    omitted_ms: AtomicU64,
    /// The term of the last entry that this member wrote as leader and has applied since startup; 0 if there is none.
    own_term: AtomicU64,
    /// The term of the last applied entry that has a timestamp. 0 if another member wrote that entry, or if the clock
    /// has to be confirmed again after a restart, pause, suspension or snapshot.
    confirmed_term: AtomicU64,
    /// When an entry with this member's timestamp was last applied.
    confirmed_at: Mutex<Option<Instant>>,
    suspension: Mutex<Suspension>,
}

/// The time that this machine was suspended.
#[derive(Debug, Default)]
struct Suspension {
    /// Total duration so far.
    slept: Duration,
    /// The value of the cluster clock when the last suspension was noticed or the last pause ended.
    clock_ms: u64,
}

/// What the clock showed at a local instant.
#[derive(Debug, Clone, Copy)]
struct Reading {
    at: Instant,
    clock_ms: u64,
    /// When the clock pauses.
    runs_until: Option<Instant>,
}

impl Reading {
    fn new(clock_ms: u64, at: Instant) -> Reading {
        Reading { at, clock_ms, runs_until: None }
    }

    fn read(&self, now: Instant) -> u64 {
        let end = self.runs_until.map_or(now, |until| until.min(now));
        self.clock_ms.saturating_add(millis_between(self.at, end))
    }

    /// For how many milliseconds the clock has been paused; `None` if it runs.
    fn paused_ms(&self, now: Instant) -> Option<u64> {
        let until = self.runs_until.filter(|until| *until < now)?;
        Some(millis_between(until.max(self.at), now))
    }
}

fn millis_between(start: Instant, end: Instant) -> u64 {
    u64::try_from(end.saturating_duration_since(start).as_millis()).unwrap_or(u64::MAX)
}

impl ClusterClock {
    /// Creates the clock of `member_id`. `state_ms` is the last timestamp in the state, or 0 if there is none.
    pub(crate) fn new(member_id: u64, state_ms: u64, now: Instant) -> Self {
        let reading = (state_ms > 0).then_some(Reading::new(state_ms, now));
        ClusterClock {
            member_id,
            reading: Mutex::new(reading),
            omitted_ms: AtomicU64::new(0),
            own_term: AtomicU64::new(0),
            confirmed_term: AtomicU64::new(0),
            confirmed_at: Mutex::new(None),
            suspension: Mutex::default(),
        }
    }

    /// The cluster clock in milliseconds, as far as this member knows it; 0 before the first timestamp.
    pub fn read(&self, now: Instant) -> u64 {
        self.reading.lock().map_or(0, |reading| reading.read(now))
    }

    /// The timestamp for an entry that this member writes as the leader of `term`. In a new cluster, the clock starts
    /// at `wall_ms`. Returns `None` until this member has applied an entry of its term.
    pub fn timestamp(&self, term: u64, now: Instant, wall_ms: impl FnOnce() -> u64) -> Option<u64> {
        if self.own_term.load(Ordering::Acquire) != term {
            return None;
        }
        let mut reading = self.reading.lock();
        Some(reading.get_or_insert_with(|| Reading::new(wall_ms(), now)).read(now))
    }

    /// Records that every entry up to `at` was applied.
    pub(crate) fn set_applied(&self, at: Position) {
        if at.leader == self.member_id && self.own_term.load(Ordering::Acquire) != at.term {
            // Forget the last suspension: all timestamps of this term were taken after it. Their values may still be
            // lower than `Suspension::clock_ms`, because the clock may have been set back.
            self.suspension.lock().clock_ms = 0;
            self.own_term.store(at.term, Ordering::Release);
        }
    }

    /// Whether this member, as the leader of `term`, can be sure that no later leader's clock is ahead of its own.
    pub fn is_confirmed(&self, term: u64) -> bool {
        self.confirmed_term.load(Ordering::Acquire) == term
    }

    /// Lets the clock run until `until`, or indefinitely if that is `None`. Resumes the clock if it is paused.
    ///
    /// The limit is set in advance, so that it also takes effect if this process is frozen. Another leader may be
    /// elected during a pause. So after a pause, the clock has to be confirmed again by an entry with a later
    /// timestamp.
    pub(crate) fn run_until(&self, until: Option<Instant>, now: Instant) {
        let mut suspension = self.suspension.lock();
        let Some(reading) = &mut *self.reading.lock() else { return };
        if let Some(paused_ms) = reading.paused_ms(now) {
            self.confirmed_term.store(0, Ordering::Release);
            self.omitted_ms.fetch_add(paused_ms, Ordering::Relaxed);
            *reading = Reading::new(reading.read(now), now);
            suspension.clock_ms = reading.clock_ms;
        }
        reading.runs_until = until;
    }

    /// Whether [`ClusterClock::run_until`] has set a limit.
    pub(crate) fn is_limited(&self) -> bool {
        self.reading.lock().is_some_and(|reading| reading.runs_until.is_some())
    }

    /// Whether the clock is paused. No promise may be based on a paused clock, even if the clock is confirmed.
    pub fn is_paused(&self, now: Instant) -> bool {
        self.reading.lock().is_some_and(|reading| reading.paused_ms(now).is_some())
    }

    /// Sets the clock back to `clock_ms` if it is past that time. Only a new leader may call this, before it creates
    /// timestamps.
    pub(crate) fn limit(&self, clock_ms: u64, now: Instant) {
        self.run_until(None, now);
        let Some(reading) = &mut *self.reading.lock() else { return };
        if let Some(excess_ms @ 1..) = reading.read(now).checked_sub(clock_ms) {
            self.omitted_ms.fetch_add(excess_ms, Ordering::Relaxed);
            *reading = Reading::new(clock_ms, now);
        }
    }

    /// The total time that this member has excluded from the clock, in milliseconds.
    pub fn omitted_ms(&self, now: Instant) -> u64 {
        let reading = self.reading.lock();
        let paused_ms = reading.and_then(|reading| reading.paused_ms(now));
        self.omitted_ms.load(Ordering::Relaxed) + paused_ms.unwrap_or(0)
    }

    /// Records `slept`, the total time that this machine has been suspended. Must be called before
    /// [`ClusterClock::is_confirmed`]. The clock stops during a suspension, and another leader may be elected
    /// meanwhile. So the clock has to be confirmed again by an entry with a later timestamp.
    pub fn update_suspended(&self, slept: Duration, now: Instant) {
        let mut suspension = self.suspension.lock();
        if slept.saturating_sub(suspension.slept) > SUSPENSION_MIN {
            *suspension = Suspension { slept, clock_ms: self.read(now) };
            self.confirmed_term.store(0, Ordering::Release);
        }
    }

    /// When an entry with this member's timestamp was last applied; `None` if not since the start.
    pub fn confirmed_at(&self) -> Option<Instant> {
        *self.confirmed_at.lock()
    }

    /// Resets the clock after a snapshot has replaced the state. `state_ms` is the last timestamp in the snapshot.
    pub(crate) fn reset(&self, state_ms: u64, now: Instant) {
        self.confirmed_term.store(0, Ordering::Release);
        *self.reading.lock() = (state_ms > 0).then_some(Reading::new(state_ms, now));
    }

    /// Records that the timestamped entry at `at` was applied. The state's clock is now `state_ms`.
    pub(crate) fn applied(&self, at: Position, state_ms: u64, now: Instant) {
        let is_own = at.leader == self.member_id;
        {
            let suspension = self.suspension.lock();
            let is_confirmed = is_own && state_ms > suspension.clock_ms;
            // Store this before changing the clock: a reader that sees the clock set back must also see that the clock
            // is no longer confirmed.
            self.confirmed_term.store(if is_confirmed { at.term } else { 0 }, Ordering::Release);
        }
        if is_own {
            *self.confirmed_at.lock() = Some(now);
        }
        let mut reading = self.reading.lock();
        // Ignore a `state_ms` of 0, because only a timestamp starts the clock.
        let is_ahead = reading.is_some_and(|reading| is_own && reading.read(now) >= state_ms);
        if !is_ahead && state_ms > 0 {
            *reading = Some(Reading::new(state_ms, now));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WALL: fn() -> u64 = || 1_000_000;

    /// An entry of `leader` in `term`.
    fn of(leader: u64, term: u64) -> Position {
        Position { index: 1, term, leader }
    }

    fn later(start: Instant, milliseconds: u64) -> Instant {
        start + Duration::from_millis(milliseconds)
    }

    #[test]
    fn first_leader_starts_with_wall_clock() {
        let start = quorate_tasks::clock::now();
        let clock = ClusterClock::new(1, 0, start);
        assert_eq!(clock.read(start), 0);
        assert_eq!(
            clock.timestamp(1, start, WALL),
            None,
            "it has not applied an entry of its term"
        );
        clock.set_applied(of(1, 1));
        assert_eq!(clock.timestamp(1, start, WALL), Some(1_000_000));
        // Entries are applied after their timestamp was taken. That must not slow down the clock.
        for round in 1..=10 {
            let timestamp = clock.timestamp(1, later(start, round * 10), || 5).expect("it leads");
            clock.applied(of(1, 1), timestamp, later(start, round * 10 + 9));
        }
        assert_eq!(clock.read(later(start, 110)), 1_000_110);
    }

    #[test]
    fn pause_does_not_count_and_needs_a_new_confirmation() {
        let start = quorate_tasks::clock::now();
        let clock = ClusterClock::new(1, 500, start);
        clock.applied(of(1, 1), 500, start);
        clock.run_until(Some(later(start, 100)), start);
        clock.run_until(Some(later(start, 200)), later(start, 90));
        assert!(clock.is_confirmed(1) && !clock.is_paused(later(start, 200)));

        let resumed = later(start, 9200);
        assert!(clock.is_paused(resumed));
        assert_eq!((clock.read(resumed), clock.omitted_ms(resumed)), (700, 9000));
        clock.run_until(None, resumed);
        assert_eq!((clock.read(later(start, 9210)), clock.omitted_ms(resumed)), (710, 9000));
        clock.applied(of(1, 1), 700, resumed);
        assert!(!clock.is_confirmed(1), "the entry may be from before the pause");
        clock.applied(of(1, 1), 701, later(start, 9210));
        assert!(clock.is_confirmed(1));
    }

    #[test]
    fn new_leader_leaves_out_the_time_beyond_the_limit() {
        let start = quorate_tasks::clock::now();
        let clock = ClusterClock::new(1, 500, start);
        clock.limit(2500, later(start, 1000));
        assert_eq!(clock.read(later(start, 1000)), 1500);
        let elected = later(start, 22_000);
        clock.limit(2500, elected);
        assert_eq!((clock.read(elected), clock.omitted_ms(elected)), (2500, 20_000));
    }

    #[test]
    fn clock_that_was_set_back_is_confirmed_in_the_next_term() {
        let start = quorate_tasks::clock::now();
        let clock = ClusterClock::new(1, 500, start);
        clock.set_applied(of(1, 1));
        clock.run_until(Some(later(start, 60_000)), start);
        let elected = later(start, 61_000);
        clock.limit(2500, elected);
        clock.set_applied(of(1, 2));
        clock.applied(of(1, 2), clock.timestamp(2, elected, WALL).unwrap(), elected);
        assert!(clock.is_confirmed(2));
    }

    #[test]
    fn follower_is_set_by_leader() {
        let start = quorate_tasks::clock::now();
        let clock = ClusterClock::new(1, 500, start);
        assert_eq!(clock.read(later(start, 20)), 520);
        clock.applied(of(2, 1), 505, later(start, 30));
        assert_eq!(clock.read(later(start, 40)), 515);
        clock.applied(of(2, 1), 900, later(start, 50));
        assert_eq!(clock.read(later(start, 55)), 905);
    }

    #[test]
    fn restarted_leader_continues_from_log() {
        let start = quorate_tasks::clock::now();
        let clock = ClusterClock::new(1, 500, start);
        clock.applied(of(1, 1), 800, later(start, 10));
        assert_eq!(clock.read(later(start, 15)), 805);
    }

    /// Regression, seed 5024 of the simulation: the clock jumped, and a lease expired too early.
    #[test]
    fn new_leader_needs_own_entry() {
        let start = quorate_tasks::clock::now();
        let clock = ClusterClock::new(1, 0, start);
        clock.applied(of(2, 3), 5000, start);
        // The member is elected later, while it still has to apply an entry of the old leader.
        assert_eq!(clock.timestamp(4, later(start, 1500), WALL), None);
        clock.applied(of(2, 3), 5600, later(start, 1600));
        clock.set_applied(of(2, 3));
        assert_eq!(clock.timestamp(4, later(start, 1600), WALL), None);
        clock.set_applied(of(1, 4));
        let timestamp = clock.timestamp(4, later(start, 1610), WALL);
        assert_eq!(timestamp, Some(5610));
        clock.applied(of(1, 4), 5610, later(start, 1700));
        assert_eq!(clock.read(later(start, 1700)), 5700);
        assert_eq!(
            clock.timestamp(5, later(start, 1700), WALL),
            None,
            "the term is not this member's"
        );
    }

    /// Reading the clock of a member that has applied nothing does not start it with the wall clock.
    #[test]
    fn reading_does_not_start_clock() {
        let start = quorate_tasks::clock::now();
        let clock = ClusterClock::new(1, 0, start);
        assert_eq!(clock.read(start), 0);
        clock.applied(of(1, 1), 700, later(start, 5));
        assert_eq!(clock.read(later(start, 10)), 705);
    }

    /// Regression, seed 9812: a re-elected leader's clock was ahead of its predecessor's clock, which broke the
    /// predecessor's promises.
    #[test]
    fn clock_is_confirmed_by_own_timestamp() {
        let start = quorate_tasks::clock::now();
        let first = ClusterClock::new(1, 0, start);
        let second = ClusterClock::new(2, 0, start);
        // The last entry of the first leader is committed by the second one, seconds later.
        first.applied(of(1, 1), 5000, start);
        second.applied(of(1, 1), 5000, later(start, 3000));
        second.set_applied(of(2, 2));
        assert!(!second.is_confirmed(2));
        let timestamp = second.timestamp(2, later(start, 3000), WALL).expect("it leads");
        second.applied(of(2, 2), timestamp, later(start, 3001));
        first.applied(of(2, 2), timestamp, later(start, 3002));
        assert!(second.is_confirmed(2));
        assert!(first.read(later(start, 4000)) <= second.read(later(start, 4000)));
        // When a deposed leader catches up, its clock is set back and must not be used.
        second.applied(of(1, 3), timestamp + 5, later(start, 5000));
        assert!(!second.is_confirmed(2));
    }

    /// Regression: while a leader's machine was suspended, another leader was elected. After resuming, the old leader
    /// reported an expired lease as alive, because its clock had not advanced.
    #[test]
    fn suspension_revokes_confirmation() {
        let start = quorate_tasks::clock::now();
        let clock = ClusterClock::new(1, 0, start);
        clock.applied(of(1, 1), 5000, start);
        clock.update_suspended(Duration::from_micros(3), later(start, 10));
        assert!(clock.is_confirmed(1));
        clock.update_suspended(Duration::from_secs(60), later(start, 10));
        assert!(!clock.is_confirmed(1));
        // This timestamp was taken before the suspension.
        clock.applied(of(1, 1), 5010, later(start, 11));
        assert!(!clock.is_confirmed(1));
        clock.applied(of(1, 1), 5011, later(start, 12));
        clock.update_suspended(Duration::from_secs(60), later(start, 20));
        assert!(clock.is_confirmed(1));
    }

    #[test]
    fn snapshot_sets_clock() {
        let start = quorate_tasks::clock::now();
        let clock = ClusterClock::new(1, 9000, start);
        clock.reset(7000, start);
        assert_eq!(clock.read(later(start, 5)), 7005);
    }
}
