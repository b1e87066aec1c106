//! Tells an entry that reads much from an entry whose disk hangs. Only the latter counts as a stall.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_state::DiskCalls;

/// A call to the disk counts as hung once it has been seen in progress for this long.
const CALL_TIME_MAX: Duration = Duration::from_millis(250);

/// Watches the disk calls that another thread makes for the current entry.
#[derive(Default)]
pub(crate) struct DiskWatch(Mutex<Option<Watched>>);

struct Watched {
    calls: DiskCalls,
    /// The last call that was seen in progress.
    seen: Option<SeenCall>,
}

#[derive(Clone, Copy)]
struct SeenCall {
    number: u64,
    /// When it was first seen.
    since: Instant,
}

/// What the calls have shown so far.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum DiskProgress {
    /// No call has returned or hangs.
    Unknown,
    Advancing,
    Hung,
}

impl DiskWatch {
    /// Watches `calls` until the returned guard is dropped.
    pub(crate) fn begin(&self, calls: &DiskCalls) -> Watching<'_> {
        *self.0.lock() = Some(Watched { calls: calls.clone(), seen: None });
        Watching(self)
    }

    /// Samples the calls. A hang is noticed only by repeated samples.
    pub(crate) fn sample(&self, now: Instant) -> DiskProgress {
        let mut watched = self.0.lock();
        let Some(Watched { calls, seen }) = &mut *watched else { return DiskProgress::Unknown };
        *seen = match (calls.pending(), *seen) {
            // The call of the last sample has still not returned.
            (Some(number), Some(last)) if last.number == number => Some(last),
            (Some(number), _) => Some(SeenCall { number, since: now }),
            (None, _) => None,
        };
        if seen.is_some_and(|call| now >= call.since + CALL_TIME_MAX) {
            DiskProgress::Hung
        } else if calls.completed() > 0 {
            DiskProgress::Advancing
        } else {
            DiskProgress::Unknown
        }
    }
}

/// The guard of [`DiskWatch::begin`].
#[must_use]
pub(crate) struct Watching<'w>(&'w DiskWatch);

impl Drop for Watching<'_> {
    fn drop(&mut self) {
        *self.0.0.lock() = None;
    }
}
