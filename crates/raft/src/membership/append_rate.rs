//! Measures how many entries the leader appends, to determine whether a new member keeps up.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// A new voter may lag by as many entries as the leader appends within this window.
const RATE_WINDOW: Duration = Duration::from_millis(200);

/// The leader's last log index at recent instants, oldest first.
#[derive(Debug, Default)]
pub(crate) struct AppendRate(VecDeque<(Instant, u64)>);

impl AppendRate {
    /// Records that the log ends at `last` now. Returns the number of entries since the oldest sample within
    /// [`RATE_WINDOW`].
    pub(crate) fn record(&mut self, now: Instant, last: u64) -> u64 {
        self.0.retain(|(at, _)| now.saturating_duration_since(*at) <= RATE_WINDOW);
        self.0.push_back((now, last));
        self.0.front().map_or(0, |(_, before)| last.saturating_sub(*before))
    }
}

#[cfg(test)]
mod tests {
    use quorate_tasks::clock;

    use super::*;

    #[test]
    fn old_samples_are_dropped() {
        let mut rate = AppendRate::default();
        let now = clock::now();
        assert_eq!(rate.record(now, 0), 0, "there is no earlier sample");
        assert_eq!(rate.record(now + RATE_WINDOW / 2, 500), 500);
        assert_eq!(
            rate.record(now + RATE_WINDOW * 5 / 4, 2000),
            1500,
            "the first sample is too old"
        );
    }
}
