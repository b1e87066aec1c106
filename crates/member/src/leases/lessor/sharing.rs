//! Lets periodic keep-alives wait a little, so that they share a log entry.
//!
//! An idle fleet sends a few hundred keep-alives a second, which is too few to queue up behind each other. Each would
//! get an entry, a flush on every member and a round of messages, although its lease has seconds to spare.
//!
//! So followers forward such keep-alives at the ticks of the cluster clock, which all members share. The leader waits a
//! moment longer, and then writes one entry for all.
//!
//! A keep-alive waits only if those of other clients are arriving, and if its connection follows a timer (see
//! `rhythm`). Its lease must have a TTL of at least 5 s, of which at least a third is left.

use std::time::{Duration, Instant};

use quorate_state::LeaseInfo;

/// The interval of the ticks.
const TICK_MS: u64 = 38;

/// How long the leader waits for the other followers. Their clocks lag by the time that an entry takes to be applied.
/// With [`TICK_MS`] and late timers, a keep-alive waits for at most 50 ms.
pub(super) const LEADER_WAIT: Duration = Duration::from_millis(8);

/// The shortest TTL of which 50 ms are at most a hundredth.
const TTL_SECONDS_MIN: i64 = 5;

/// For this long after keep-alives have overlapped, they count as coming from several clients.
const OVERLAP_MEMORY: Duration = Duration::from_secs(1);

/// The time from `clock_ms` on the cluster clock to the next tick.
pub(super) fn until_tick(clock_ms: u64) -> Duration {
    Duration::from_millis(TICK_MS - clock_ms % TICK_MS)
}

/// Whether `lease` can afford the wait at `clock_ms`. A member that lags sees an earlier expiry, which is safe.
pub(super) fn has_time(lease: &LeaseInfo, clock_ms: u64) -> bool {
    let remaining_ms = lease.expires_at_ms.saturating_sub(clock_ms);
    let ttl_ms = lease.ttl_seconds.unsigned_abs().saturating_mul(1000);
    lease.ttl_seconds >= TTL_SECONDS_MIN && remaining_ms >= ttl_ms / 3
}

/// Follows the periodic keep-alives of this member's clients.
#[derive(Debug, Default)]
pub(super) struct Sharing {
    arrived_at: Option<Instant>,
    /// When one has last arrived while others were unanswered. That never happens to a lone client that waits for each
    /// response, however many connections it uses.
    overlapped_at: Option<Instant>,
}

impl Sharing {
    /// Records an arrival, and returns whether waiting is worthwhile. `is_busy` says that others are unanswered.
    pub(super) fn are_others_arriving(&mut self, is_busy: bool, now: Instant) -> bool {
        if is_busy {
            self.overlapped_at = Some(now);
        }
        let is_within = |at: Option<Instant>, time| at.is_some_and(|at| now <= at + time);
        is_within(self.arrived_at.replace(now), Duration::from_millis(TICK_MS))
            && is_within(self.overlapped_at, OVERLAP_MEMORY)
    }
}

#[cfg(test)]
mod tests {
    use quorate_tasks::clock;

    use super::*;

    #[test]
    fn short_and_expiring_leases_do_not_wait() {
        let lease = |ttl_seconds| LeaseInfo { id: 1, ttl_seconds, expires_at_ms: 20_000 };
        assert!(has_time(&lease(10), 13_500));
        assert!(!has_time(&lease(4), 17_500), "the wait could exceed a hundredth of the TTL");
        assert!(!has_time(&lease(10), 18_000), "the client is late");
        assert!(!has_time(&lease(10), 21_000));
    }

    #[test]
    fn keep_alives_wait_only_while_those_of_other_clients_arrive() {
        let mut sharing = Sharing::default();
        let began = clock::now();
        let mut arrive =
            |ms, is_busy| sharing.are_others_arriving(is_busy, began + Duration::from_millis(ms));
        assert!(!(0..10).any(|ms| arrive(ms, false)), "one client waits for each response");
        assert!(arrive(10, true));
        assert!(arrive(20, false));
        assert!(!arrive(80, false), "they are too rare");
        assert!(!(2000..2010).any(|ms| arrive(ms, false)), "the overlap is long ago");
    }

    #[test]
    fn both_waits_stay_within_a_hundredth_of_the_ttl() {
        let longest = (0..100).map(until_tick).max().unwrap() + LEADER_WAIT;
        assert!(longest < Duration::from_secs(TTL_SECONDS_MIN.unsigned_abs()) / 100, "{longest:?}");
    }
}
