//! Measures how long the log's flushes take, for the health status and for the timing of elections.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_tasks::clock;

/// The typical duration is the median of this many flushes.
const SAMPLES: usize = 7;

/// The longest that a slow flush extends [`FlushTimes::holds_up_raft`].
const AFTERMATH_MAX: Duration = Duration::from_secs(2);

/// The recent flushes, and the one in progress.
#[derive(Debug, Default)]
pub(crate) struct FlushTimes(Mutex<Inner>);

#[derive(Debug, Default)]
struct Inner {
    submitted: u64,
    completed: u64,
    /// When the flush in progress began.
    since: Option<Instant>,
    samples: VecDeque<Duration>,
    /// The last write for which openraft waits.
    awaited: u64,
    aftermath_until: Option<Instant>,
}

impl FlushTimes {
    /// Records that a write is submitted, and returns its number. With `is_awaited`, openraft handles no message until
    /// the write is durable.
    pub(super) fn submit(&self, is_awaited: bool) -> u64 {
        let mut inner = self.0.lock();
        inner.since.get_or_insert_with(clock::now);
        inner.submitted += 1;
        if is_awaited {
            inner.awaited = inner.submitted;
        }
        inner.submitted
    }

    /// Records that all writes up to `number` are durable. The writes of one flush complete newest first.
    pub(super) fn complete(&self, number: u64) {
        let mut inner = self.0.lock();
        let Some(since) = inner.since.filter(|_| number > inner.completed) else { return };
        let now = clock::now();
        let took = now.saturating_duration_since(since);
        // openraft has waited for this flush. Allow another member as much time for its own.
        if (inner.completed + 1..=number).contains(&inner.awaited) {
            inner.aftermath_until = Some(now + took.min(AFTERMATH_MAX));
        }
        inner.samples.truncate(SAMPLES - 1);
        inner.samples.push_front(took.max(Duration::from_micros(1)));
        inner.completed = number;
        // If more writes are queued, their flush begins now.
        inner.since = (number < inner.submitted).then_some(now);
    }

    /// The typical duration of a flush; zero before the first.
    pub(crate) fn typical(&self) -> Duration {
        let mut samples = Vec::from(self.0.lock().samples.clone());
        samples.sort_unstable();
        samples.get(samples.len().saturating_sub(1) / 2).copied().unwrap_or_default()
    }

    /// How long the flush in progress has taken so far.
    pub(crate) fn waiting_for(&self) -> Duration {
        let since = self.0.lock().since;
        since.map_or(Duration::ZERO, |since| clock::now().saturating_duration_since(since))
    }

    /// Like [`FlushTimes::waiting_for`], for a check that runs every `interval` and last got `previous`. The result grows
    /// by at most one interval, because any further time is a stall of this process, and says nothing about the disk.
    pub(crate) fn count_wait(&self, previous: Duration, interval: Duration) -> Duration {
        self.waiting_for().min(previous + interval)
    }

    /// Whether openraft is waiting for the disk, or has been so recently that another member with such a disk may still
    /// be working on the next step of the election.
    pub(crate) fn holds_up_raft(&self) -> bool {
        let inner = self.0.lock();
        inner.awaited > inner.completed
            || inner.aftermath_until.is_some_and(|end| clock::now() < end)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[tokio::test(start_paused = true)]
    async fn one_long_flush_is_not_typical() {
        let times = FlushTimes::default();
        for took in [5 * MS, 9000 * MS, 5 * MS] {
            let batch = [times.submit(false), times.submit(false), times.submit(false)];
            advance(took).await;
            assert_eq!(times.waiting_for(), took);
            batch.into_iter().rev().for_each(|number| times.complete(number));
            advance(100 * MS).await;
            assert_eq!((times.typical(), times.waiting_for()), (5 * MS, Duration::ZERO));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn stall_of_the_process_counts_as_one_interval() {
        let times = FlushTimes::default();
        let write = times.submit(false);
        let mut waited = Duration::ZERO;
        for (gap_ms, expected_ms) in [(100, 100), (4000, 350), (250, 600)] {
            advance(gap_ms * MS).await;
            waited = times.count_wait(waited, 250 * MS);
            assert_eq!(waited, expected_ms * MS);
        }
        times.complete(write);
        assert_eq!(times.count_wait(waited, 250 * MS), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_vote_holds_up_raft_for_twice_its_time() {
        let times = FlushTimes::default();
        let vote = times.submit(true);
        advance(400 * MS).await;
        assert!(times.holds_up_raft());
        times.complete(vote);
        advance(399 * MS).await;
        assert!(times.holds_up_raft());
        advance(MS).await;
        assert!(!times.holds_up_raft());
    }
}
