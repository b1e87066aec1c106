//! The distance to each member: the part of a round trip that is spent on the network.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use parking_lot::Mutex;

/// The number of round trips that an estimate is based on.
const SAMPLES: usize = 15;

/// A shorter distance counts as none. Waiting for so short a round trip costs less than further messages do.
const DISTANCE_MIN: Duration = Duration::from_micros(1500);

/// The recent round trips to each member.
#[derive(Debug, Default)]
pub(crate) struct Distances(Mutex<BTreeMap<u64, Samples>>);

#[derive(Debug, Default)]
struct Samples {
    round_trips: VecDeque<Duration>,
    median: Duration,
    distance: Duration,
}

impl Distances {
    /// Records the round trip of a heartbeat or a probe.
    pub(crate) fn record(&self, member: u64, round_trip: Duration) {
        let mut all = self.0.lock();
        let samples = all.entry(member).or_default();
        samples.round_trips.truncate(SAMPLES - 1);
        samples.round_trips.push_front(round_trip);
        let mut sorted = Vec::from(samples.round_trips.clone());
        sorted.sort_unstable();
        samples.median = sorted[sorted.len() / 2];
        // Busy CPUs also lengthen round trips, but unevenly. Subtracting the spread keeps them from looking distant.
        let distance = sorted[0].saturating_sub(samples.median - sorted[0]);
        samples.distance = if distance < DISTANCE_MIN { Duration::ZERO } else { distance };
    }

    /// The distance to `member`; zero if it is near or unknown.
    pub(crate) fn to(&self, member: u64) -> Duration {
        self.0.lock().get(&member).map_or(Duration::ZERO, |samples| samples.distance)
    }

    /// The median round trip to `member`, including jitter; zero if it is unknown.
    pub(crate) fn round_trip(&self, member: u64) -> Duration {
        self.0.lock().get(&member).map_or(Duration::ZERO, |samples| samples.median)
    }

    pub(super) fn remove(&self, member: u64) {
        self.0.lock().remove(&member);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn load_is_not_mistaken_for_distance() {
        let distances = Distances::default();
        let after = |micros: [u64; 3]| {
            for round_trip in micros.into_iter().cycle().take(SAMPLES) {
                distances.record(2, Duration::from_micros(round_trip));
            }
            distances.to(2).as_micros()
        };
        assert_eq!(after([300, 310, 320]), 0);
        assert_eq!(after([30_000, 31_000, 90_000]), 29_000);
        assert_eq!(after([2_000, 5_000, 9_000]), 0);
    }
}
