//! Tells a connection whose keep-alives follow a timer from one whose client awaits each response.
//!
//! Only the former may wait to share a log entry, because the waits of the latter add up. On one connection, a series of
//! keep-alives shows in its short intervals. A client with one connection for each lease looks like a fleet, but every
//! wait lengthens its intervals. So a keep-alive that arrives later than usual does not wait, which limits the waits of
//! such a client to about [`LATENESS_MAX`] in each round of its leases.

use std::time::{Duration, Instant};

/// Keep-alives that follow each other more closely are a series.
const PERIOD_MIN: Duration = Duration::from_secs(1);

/// How much later than usual a periodic keep-alive may arrive. etcd's clients look for due leases every 500 ms, so their
/// intervals vary by that much.
const LATENESS_MAX: Duration = Duration::from_millis(600);

/// An interval that differs from the period by more than this starts a new period. Waits cannot cause such a difference,
/// or the period would grow with them.
const CHANGE_MIN: Duration = LATENESS_MAX.saturating_mul(2);

/// The times of one connection's keep-alives.
#[derive(Debug, Default)]
pub(crate) struct Rhythm {
    arrived_at: Option<Instant>,
    /// The shortest interval since the period last changed.
    period: Option<Duration>,
}

impl Rhythm {
    /// Records the arrival of a keep-alive for a lease with `ttl`, and returns whether it is periodic.
    pub(crate) fn arrive(&mut self, now: Instant, ttl: Duration) -> bool {
        let Some(previous) = self.arrived_at.replace(now) else { return false };
        let interval = now.saturating_duration_since(previous);
        // The first interval is compared with that of etcd's clients.
        let expected = self.period.or((interval >= ttl / 3).then_some(ttl / 3));
        let Some(period) = expected.filter(|period| period.abs_diff(interval) <= CHANGE_MIN) else {
            self.period = Some(interval);
            return false;
        };
        let period = period.min(interval);
        self.period = Some(period);
        period >= PERIOD_MIN && interval <= period + LATENESS_MAX
    }
}

#[cfg(test)]
mod tests {
    use quorate_tasks::clock;

    use super::*;

    const TTL: Duration = Duration::from_secs(10);

    /// Whether the keep-alive after each of `intervals_ms` is periodic.
    fn periodic<const N: usize>(intervals_ms: [u64; N]) -> [bool; N] {
        let mut rhythm = Rhythm::default();
        let mut now = clock::now();
        assert!(!rhythm.arrive(now, TTL));
        intervals_ms.map(|ms| {
            now += Duration::from_millis(ms);
            rhythm.arrive(now, TTL)
        })
    }

    #[test]
    fn keep_alives_of_a_timer_are_periodic() {
        assert_eq!(periodic([5000, 5510, 5005, 5500]), [false, true, true, true]);
        assert_eq!(periodic([3500, 3500, 20_000, 20_000]), [true, true, false, true]);
        assert_eq!(periodic([3500, 9000, 3500, 3500]), [true, false, false, true]);
    }

    #[test]
    fn no_keep_alive_of_a_series_on_one_connection_is_periodic() {
        assert_eq!(periodic([2, 3000, 2, 3000, 2]), [false; 5]);
        assert_eq!(periodic([2, 1100, 2, 1100, 2]), [false; 5]);
    }

    /// The client renews 100 leases one after the other and then sleeps. Every periodic keep-alive waits.
    #[test]
    fn waits_do_not_add_up_over_the_connections_of_one_client() {
        const WAIT: Duration = Duration::from_millis(50);
        const SLEEP: Duration = Duration::from_millis(2500);
        let mut connections: Vec<Rhythm> = (0..100).map(|_| Rhythm::default()).collect();
        let mut now = clock::now();
        for round in 0..50 {
            let began = now;
            for rhythm in &mut connections {
                if rhythm.arrive(now, TTL) {
                    now += WAIT;
                }
            }
            assert!(now - began <= LATENESS_MAX + WAIT, "round {round} took {:?}", now - began);
            now += SLEEP;
        }
    }
}
