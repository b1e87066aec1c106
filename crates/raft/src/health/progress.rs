//! Measures how long entries wait to be committed and applied.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The extra time by which expensive entries may delay a committed entry before the member counts as stalled. For
/// comparison, deleting five million keys takes a third of this time.
const EXPENSIVE_DELAY_MAX: Duration = Duration::from_secs(30);

/// The maximum time for which a member still counts as busy after expensive entries; see [`Backlog::aftermath`].
const AFTERMATH_MAX: Duration = Duration::from_secs(10);

/// Detects that an index does not advance although it is behind its target.
#[derive(Debug)]
pub(super) struct Progress {
    index: Option<u64>,
    /// When the index last advanced or was at its target.
    since: Instant,
}

impl Progress {
    pub(super) fn new(now: Instant) -> Progress {
        Progress { index: None, since: now }
    }

    /// How long `index` has been stuck behind `target`.
    pub(super) fn stuck_for(
        &mut self,
        index: Option<u64>,
        target: Option<u64>,
        now: Instant,
    ) -> Duration {
        if target <= index || index != self.index {
            *self = Progress { index, since: now };
        }
        now.saturating_duration_since(self.since)
    }
}

/// The entries that this member has yet to apply.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// The committed index at earlier checks, oldest first.
    marks: VecDeque<Mark>,
    /// How much longer the member counts as busy. After an expensive entry, the storage may need as long to write the
    /// changes as the entry took to apply. Later entries have to wait during that time.
    aftermath: Duration,
}

#[derive(Debug)]
struct Mark {
    index: u64,
    age: Duration,
    /// The part of `age` in which the member was not busy.
    idle_age: Duration,
}

/// The values that one health check reads.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sample {
    pub(super) applied: u64,
    pub(super) committed: u64,
    /// Whether an expensive entry is being decoded, applied or stored, or an entry waits for a long read.
    pub(super) is_busy: bool,
}

impl Backlog {
    /// How long the oldest entry has been waiting.
    pub(super) fn age(&self) -> Duration {
        self.marks.front().map_or(Duration::ZERO, |mark| mark.age)
    }

    /// Records a check that ran `interval` after the previous check. Returns whether an entry has been waiting for
    /// longer than `delay_max`. Time spent on expensive entries does not count, up to [`EXPENSIVE_DELAY_MAX`].
    pub(super) fn is_overdue(
        &mut self,
        sample: Sample,
        interval: Duration,
        delay_max: Duration,
    ) -> bool {
        self.marks.retain(|mark| mark.index > sample.applied);
        let is_busy = sample.is_busy || !self.aftermath.is_zero();
        self.aftermath = if sample.is_busy {
            (self.aftermath + interval).min(AFTERMATH_MAX)
        } else {
            self.aftermath.saturating_sub(interval)
        };
        for mark in &mut self.marks {
            mark.age += interval;
            mark.idle_age += if is_busy { Duration::ZERO } else { interval };
        }
        let is_overdue =
            |mark: &Mark| mark.idle_age >= delay_max || mark.age >= delay_max + EXPENSIVE_DELAY_MAX;
        // Keep only the newest overdue mark, which bounds the number of marks.
        while self.marks.get(1).is_some_and(is_overdue) {
            self.marks.pop_front();
        }
        if sample.committed > self.marks.back().map_or(sample.applied, |mark| mark.index) {
            self.marks.push_back(Mark {
                index: sample.committed,
                age: Duration::ZERO,
                idle_age: Duration::ZERO,
            });
        }
        self.marks.front().is_some_and(is_overdue)
    }
}

#[cfg(test)]
mod tests {
    use quorate_tasks::clock;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn index_is_stuck_only_while_it_is_behind() {
        let begin = clock::now();
        let mut progress = Progress { index: None, since: begin };
        let mut stuck_for = |index, target, seconds| {
            progress.stuck_for(Some(index), Some(target), begin + SECOND * seconds).as_secs()
        };
        assert_eq!(stuck_for(1, 1, 10), 0, "there is nothing to write");
        assert_eq!(stuck_for(1, 5, 11), 1);
        assert_eq!(stuck_for(2, 9, 12), 0, "the index advances");
        assert_eq!(stuck_for(2, 9, 15), 3);
        assert_eq!(stuck_for(9, 9, 16), 0);
    }

    /// Simulates one check per second, and returns the number of the first check that finds an overdue entry. `sample`
    /// is called with the number of each check.
    fn first_overdue(sample: impl Fn(u64) -> Sample) -> Option<u64> {
        let mut backlog = Backlog::default();
        (0..100).find(|&second| backlog.is_overdue(sample(second), SECOND, 3 * SECOND))
    }

    #[test]
    fn member_has_stalled_when_a_committed_entry_waits_too_long() {
        let sample = |applied, committed| Sample { applied, committed, is_busy: false };
        assert_eq!(first_overdue(|_| sample(7, 7)), None);
        assert_eq!(first_overdue(|at| sample(100 * at, 100 * at + 250)), None, "it keeps up");
        assert_eq!(first_overdue(|_| sample(7, 8)), Some(3));
        assert_eq!(first_overdue(|at| sample(50 * at, 100 * at)), Some(7), "it falls behind");
    }

    #[test]
    fn expensive_entries_get_more_time() {
        let busy_until = |end| move |at| Sample { applied: 7, committed: 8, is_busy: at <= end };
        assert_eq!(first_overdue(busy_until(1)), Some(6));
        assert_eq!(first_overdue(busy_until(15)), Some(28));
        assert_eq!(first_overdue(busy_until(100)), Some(33));
    }

    /// Regression: members disconnected their clients while the storage wrote the keys of a large MSET.
    #[test]
    fn member_has_not_stalled_while_it_stores_the_changes_of_expensive_entries() {
        let sample = |at| Sample { applied: at / 8, committed: at / 8 + 2, is_busy: at % 8 < 4 };
        assert_eq!(first_overdue(sample), None);
    }

    #[test]
    fn member_recovers_once_its_backlog_is_recent() {
        let mut backlog = Backlog::default();
        let mut check = |applied, committed| {
            backlog.is_overdue(Sample { applied, committed, is_busy: false }, SECOND, 3 * SECOND)
        };
        assert!((1..=1000).map(|committed| check(0, committed)).fold(false, |_, last| last));
        assert!(check(900, 1001));
        assert!(!check(1000, 1002));
        assert!(backlog.marks.len() <= 4);
    }
}
