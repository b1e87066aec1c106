//! The clock of deadlines.

use std::time::Instant;

/// Reads the monotonic clock.
#[expect(clippy::disallowed_methods, reason = "a client runs in real time")]
pub(crate) fn now() -> Instant {
    Instant::now()
}
