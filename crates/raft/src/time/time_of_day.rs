//! The time of day of this member. It dates revisions, and is the time that clients of every API see.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_tasks::clock;

/// The wall clock has jumped if it changes by more than this relative to monotonic time.
const JUMP_MS_MIN: u64 = 100;

/// Computes the time of day as the last time on which the members' wall clocks agreed, plus the monotonic time that has
/// elapsed since. So a jump of this member's wall clock has no effect unless the other members' clocks jump, too.
#[derive(Debug, Default)]
pub struct TimeOfDay {
    agreement: Mutex<Option<Agreement>>,
}

/// The result of comparing the members' wall clocks.
#[derive(Debug, Clone, Copy)]
struct Agreement {
    at: Instant,
    /// How long the machine had been suspended until then.
    suspended: Duration,
    /// This member's wall clock at that moment.
    own_unix_ms: u64,
    /// How far the majority's clocks were ahead of it.
    ahead_ms: i64,
}

impl Agreement {
    /// What this member's wall clock shows now, unless it has jumped.
    fn expected_own_unix_ms(&self) -> u64 {
        let awake = clock::now().saturating_duration_since(self.at);
        // Monotonic time stands still while the machine is suspended.
        let suspended = clock::suspended().saturating_sub(self.suspended);
        let elapsed = awake + suspended;
        self.own_unix_ms.saturating_add(u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX))
    }
}

impl TimeOfDay {
    /// Records that the majority's wall clocks are now `ahead_ms` ahead of this member's.
    pub fn set(&self, ahead_ms: i64) {
        // Read the wall clock first, so that a delay between the readings cannot put the time into the future.
        let own_unix_ms = clock::unix_ms();
        *self.agreement.lock() = Some(Agreement {
            at: clock::now(),
            suspended: clock::suspended(),
            own_unix_ms,
            ahead_ms,
        });
    }

    /// Whether the members have agreed on a time since this member started.
    pub fn is_agreed(&self) -> bool {
        self.agreed_at().is_some()
    }

    /// When the members last agreed on a time.
    pub fn agreed_at(&self) -> Option<Instant> {
        self.agreement.lock().map(|agreement| agreement.at)
    }

    /// Whether this member's wall clock was set since the last agreement.
    pub fn has_jumped(&self) -> bool {
        let Some(agreement) = *self.agreement.lock() else { return false };
        agreement.expected_own_unix_ms().abs_diff(clock::unix_ms()) > JUMP_MS_MIN
    }

    /// The current time in milliseconds. Until the members have agreed on a time, this member's wall clock is used.
    pub fn unix_ms(&self) -> u64 {
        let Some(agreement) = *self.agreement.lock() else { return clock::unix_ms() };
        agreement.expected_own_unix_ms().saturating_add_signed(agreement.ahead_ms)
    }
}
