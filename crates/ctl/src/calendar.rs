//! Times as text in UTC, such as `2026-12-18T17:00:00Z`. Sorting these texts puts them in chronological order.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use time::{Date, Month, OffsetDateTime};

/// The calendar repeats every 400 years. Whole cycles are counted separately, because the crate `time` supports no
/// years after 9999.
const CYCLE_SECONDS: u64 = 146_097 * 86_400;

/// Reads the wall clock.
#[expect(clippy::disallowed_methods, reason = "these texts tell people when something happened")]
pub(crate) fn now() -> SystemTime {
    SystemTime::now()
}

/// Formats a time, in whole seconds.
pub(crate) fn format(at: SystemTime) -> String {
    let seconds = at.duration_since(UNIX_EPOCH).map_or(0, |at| at.as_secs());
    let in_cycle = (seconds % CYCLE_SECONDS).cast_signed();
    let at = OffsetDateTime::from_unix_timestamp(in_cycle).expect("the first cycle ends in 2370");
    let year = u64::from(at.year().unsigned_abs()) + seconds / CYCLE_SECONDS * 400;
    let month = u8::from(at.month());
    let day = at.day();
    let (hour, minute, second) = at.to_hms();
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}Z")
}

/// The inverse of [`format()`]. Days beyond the end of a month carry over into the next month.
pub(crate) fn parse(text: &str) -> Option<SystemTime> {
    let numbers: Vec<u64> = text
        .strip_suffix('Z')?
        .split(['-', 'T', ':'])
        .map(|part| part.parse().ok())
        .collect::<Option<_>>()?;
    let [
        year @ 0..10_000,
        month @ 1..=12,
        day @ 1..=31,
        hour @ 0..24,
        minute @ 0..60,
        second @ 0..60,
    ] = numbers[..]
    else {
        return None;
    };
    let month = Month::try_from(u8::try_from(month).ok()?).ok()?;
    let first = Date::from_calendar_date(i32::try_from(year).ok()?, month, 1).ok()?;
    let month_start = u64::try_from(first.midnight().assume_utc().unix_timestamp()).ok()?;
    let seconds = month_start + (day - 1) * 86_400 + hour * 3600 + minute * 60 + second;
    UNIX_EPOCH.checked_add(Duration::from_secs(seconds))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_convert_to_dates_and_back() {
        for (seconds, text) in [
            (0, "1970-01-01T00:00:00Z"),
            (951_782_400, "2000-02-29T00:00:00Z"),
            (1_795_000_000, "2026-11-18T11:06:40Z"),
            (4_107_542_399, "2100-02-28T23:59:59Z"),
        ] {
            let at = UNIX_EPOCH + Duration::from_secs(seconds);
            assert_eq!(format(at), text);
            assert_eq!(parse(text), Some(at));
        }
        let far = UNIX_EPOCH + Duration::from_secs(i64::MAX.unsigned_abs());
        assert_eq!(format(far), "292277026596-12-04T15:30:07Z");
        for bad in [
            "",
            "2026-11-18",
            "2026-13-18T11:06:40Z",
            "0000-01-01T00:00:00Z",
            "18446744073709551615-01-01T00:00:00Z",
            "x",
        ] {
            assert_eq!(parse(bad), None, "{bad}");
        }
    }
}
