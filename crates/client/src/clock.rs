//! The clocks that are used for deadlines.

use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

/// Reads the monotonic clock.
#[expect(clippy::disallowed_methods, reason = "a client runs in real time")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// Reads a monotonic clock that keeps running while the machine is suspended.
pub(crate) fn uptime() -> Duration {
    #[cfg(target_os = "linux")]
    let clock = ClockId::Boottime;
    #[cfg(not(target_os = "linux"))]
    let clock = ClockId::Monotonic;
    clock_gettime(clock).try_into().expect("the time since boot is not negative")
}
