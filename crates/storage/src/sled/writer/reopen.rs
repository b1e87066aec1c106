//! Decides when sled is reopened, which is the only way to free the memory of the leaves that it has written.
//!
//! A reopen holds up readers and the writer, and takes longer for a larger store or a slower disk. So the limit on the
//! written bytes falls with the time since the last reopen, measured in durations of that reopen. A member with a small
//! store and a moderate load then keeps a quarter as much memory as a busy one.

use std::time::Duration;

/// Until this many durations of the last reopen have passed, the limit is tripled.
const PAUSE_FACTOR: u32 = 50;

/// After this many durations of the last reopen, and at least [`LONG_PAUSE_MIN`], the limit is a quarter.
const LONG_PAUSE_FACTOR: u32 = 1000;
const LONG_PAUSE_MIN: Duration = Duration::from_secs(60);

/// A reopen aborts all exports. So while one runs, the limit is this many times as high.
const EXPORTING_FACTOR: usize = 6;

/// What determines the limit.
pub(super) struct Circumstances {
    pub(super) is_exporting: bool,
    pub(super) open_for: Duration,
    /// How long the last reopen took, or else the first open.
    pub(super) reopen_time: Duration,
}

impl Circumstances {
    /// The written bytes at which a reopen is due, given the option `reopen_bytes`.
    pub(super) fn limit(&self, reopen_bytes: usize) -> usize {
        if self.is_exporting {
            EXPORTING_FACTOR * reopen_bytes
        } else if self.open_for < self.reopen_time * PAUSE_FACTOR {
            3 * reopen_bytes
        } else if self.open_for < LONG_PAUSE_MIN.max(self.reopen_time * LONG_PAUSE_FACTOR) {
            reopen_bytes
        } else {
            reopen_bytes / 4
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_falls_once_a_reopen_is_cheap() {
        let limit = |is_exporting, open_seconds, reopen_ms| {
            let open_for = Duration::from_secs(open_seconds);
            let reopen_time = Duration::from_millis(reopen_ms);
            Circumstances { is_exporting, open_for, reopen_time }.limit(16)
        };
        assert_eq!([0, 1, 59, 60].map(|seconds| limit(false, seconds, 20)), [48, 16, 16, 4]);
        assert_eq!([49, 50, 999, 1000].map(|seconds| limit(false, seconds, 1000)), [48, 16, 16, 4]);
        assert_eq!([0, 60].map(|seconds| limit(true, seconds, 20)), [96, 96]);
    }
}
