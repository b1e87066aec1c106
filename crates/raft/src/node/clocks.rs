//! [`Clocks`]: reads the clocks of `time/`, and gives a leader the times for its entries.

use std::sync::Arc;
use std::time::Instant;

use quorate_tasks::clock;

use crate::election::leadership::LeaderView;
use crate::replica::Replica;
use crate::time::cluster_clock::ClusterClock;
use crate::time::time_of_day::TimeOfDay;

/// The part of a node that tells the time.
pub struct Clocks {
    replica: Arc<Replica>,
    view: Arc<LeaderView>,
    /// The time on which the members' wall clocks agree.
    pub time_of_day: TimeOfDay,
}

impl Clocks {
    pub(super) fn new(replica: &Arc<Replica>, view: &Arc<LeaderView>) -> Clocks {
        Clocks {
            replica: Arc::clone(replica),
            view: Arc::clone(view),
            time_of_day: TimeOfDay::default(),
        }
    }

    /// The clock by which leases, sessions and keys expire.
    pub fn cluster(&self) -> &ClusterClock {
        &self.replica.clock
    }

    /// The cluster clock in milliseconds, as far as this member knows it; 0 before the first entry.
    pub fn now_ms(&self) -> u64 {
        self.replica.clock.read(clock::now())
    }

    /// The timestamp for a new entry. `None` unless this member leads and has applied every entry of earlier terms.
    pub fn timestamp_ms(&self) -> Option<u64> {
        let leadership = self.view.leadership();
        if !leadership.is_leader {
            return None;
        }
        self.replica.clock.timestamp(leadership.term, clock::now(), clock::unix_ms)
    }

    /// Like [`Clocks::timestamp_ms`], but a new leader waits until it has caught up, at most until `deadline`.
    pub async fn wait_timestamp_ms(&self, deadline: Instant) -> Option<u64> {
        if let Some(timestamp) = self.timestamp_ms() {
            return Some(timestamp);
        }
        let mut applied = self.replica.applied();
        let mut leadership = self.view.watch_leadership();
        let mut timestamp = self.timestamp_ms();
        while timestamp.is_none() && self.view.is_leader() {
            tokio::select! {
                biased;
                () = tokio::time::sleep_until(deadline.into()) => return None,
                // Both senders live as long as `self`, so `changed` cannot fail. Just check again.
                _ = applied.changed() => {}
                _ = leadership.changed() => {}
            }
            timestamp = self.timestamp_ms();
        }
        timestamp
    }

    /// The time of day for a new entry.
    pub fn time_of_day_ms(&self) -> u64 {
        self.time_of_day.unix_ms()
    }
}
