//! Reads the process's clocks. `crates/state` and the data models never read a clock: they take the time from the log
//! entries.
//!
//! The monotonic clock is tokio's, so that a test with paused time sees the same time everywhere.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use crate::Scope;

/// The monotonic clock. It does not advance while the machine is suspended.
#[expect(clippy::disallowed_methods, reason = "this is the one place that reads the clock")]
pub fn now() -> Instant {
    let now = tokio::time::Instant::now().into_std();
    match Scope::current() {
        Some(scope) => now - scope.suspended(),
        None => now,
    }
}

/// How long the machine has been suspended since boot, accurate to a few microseconds.
///
/// This does not cover a virtual machine that the hypervisor pauses: all clocks of the guest stand still meanwhile.
pub fn suspended() -> Duration {
    if let Some(scope) = Scope::current() {
        return scope.suspended();
    }
    quorate_os::suspended()
}

/// Milliseconds since the Unix epoch; 0 if the wall clock is set to an earlier time.
pub fn unix_ms() -> u64 {
    unix_us() / 1000
}

/// Microseconds since the Unix epoch; 0 if the wall clock is set to an earlier time.
#[expect(clippy::disallowed_methods, reason = "this is the one place that reads the clock")]
pub fn unix_us() -> u64 {
    if let Some(scope) = Scope::current() {
        return scope.unix_ms() * 1000;
    }
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
    u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
}
