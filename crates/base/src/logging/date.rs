//! Dates of the Gregorian calendar in UTC.

use std::time::Duration;

use time::OffsetDateTime;

/// The calendar repeats every 400 years. Whole cycles are counted separately, because the crate `time` supports only
/// years up to 9999.
const CYCLE_SECONDS: u64 = 146_097 * 86_400;

/// A date and time.
pub(super) struct Date {
    pub(super) year: u64,
    pub(super) month: u8,
    pub(super) day: u8,
    pub(super) hour: u8,
    pub(super) minute: u8,
    pub(super) second: u8,
}

impl Date {
    /// The date and time at `passed` after the Unix epoch.
    pub(super) fn after_1970(passed: Duration) -> Date {
        let seconds = passed.as_secs();
        let in_cycle = (seconds % CYCLE_SECONDS).cast_signed();
        let at =
            OffsetDateTime::from_unix_timestamp(in_cycle).expect("the first cycle ends in 2370");
        let year = u64::from(at.year().unsigned_abs()) + seconds / CYCLE_SECONDS * 400;
        let (hour, minute, second) = at.to_hms();
        Date { year, month: u8::from(at.month()), day: at.day(), hour, minute, second }
    }
}
