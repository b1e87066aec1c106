//! The time of day that a leader puts into its entries. It is stored in the stamp (time and author) of each revision.

use std::time::Instant;

use parking_lot::Mutex;

use crate::clock;

/// Computes the time of day as the last time on which the members' wall clocks agreed, plus the monotonic time that has
/// elapsed since. So a jump of this member's wall clock has no effect unless the other members' clocks jump, too.
#[derive(Debug, Default)]
pub(crate) struct TimeOfDay {
    agreed: Mutex<Option<(Instant, u64)>>,
}

impl TimeOfDay {
    /// Records that the members agree on `unix_ms` now.
    pub(crate) fn set(&self, unix_ms: u64) {
        *self.agreed.lock() = Some((clock::now(), unix_ms));
    }

    /// Whether the members have agreed on a time since this member started.
    pub(crate) fn is_agreed(&self) -> bool {
        self.agreed.lock().is_some()
    }

    /// The current time in milliseconds. Until the members have agreed on a time, this member's wall clock is used.
    pub(crate) fn unix_ms(&self) -> u64 {
        let Some((at, unix_ms)) = *self.agreed.lock() else { return clock::unix_ms() };
        let elapsed = clock::now().saturating_duration_since(at);
        unix_ms.saturating_add(u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX))
    }
}
