//! The monotonic clock.

use std::time::Instant;

/// Reads the monotonic clock, for latencies and deadlines.
#[expect(clippy::disallowed_methods, reason = "a command-line tool measures real time")]
pub(crate) fn now() -> Instant {
    Instant::now()
}
