//! The clocks that are used for deadlines.

use std::time::{Duration, Instant};

/// Reads the monotonic clock.
#[expect(clippy::disallowed_methods, reason = "a client runs in real time")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// Reads a monotonic clock that keeps running while the machine is suspended.
#[cfg(unix)]
pub(crate) fn uptime() -> Duration {
    use rustix::time::{ClockId, clock_gettime};

    #[cfg(target_os = "linux")]
    let clock = ClockId::Boottime;
    // On macOS, this clock counts suspension.
    #[cfg(not(target_os = "linux"))]
    let clock = ClockId::Monotonic;
    clock_gettime(clock).try_into().expect("the time since boot is not negative")
}

/// On Windows, `Instant` reads the performance counter, which includes standby and hibernation.
#[cfg(windows)]
pub(crate) fn uptime() -> Duration {
    static ORIGIN: std::sync::LazyLock<Instant> = std::sync::LazyLock::new(now);
    ORIGIN.elapsed()
}
