//! Times as text in ISO 8601.

use std::borrow::Cow;

use time::{Date, Month, OffsetDateTime};

/// The calendar repeats every 400 years. Whole cycles are counted separately, because the `time` crate supports dates
/// only up to the year 9999.
const CYCLE_SECONDS: i64 = 146_097 * 86_400;

/// Unix time of a text such as `20260131T235959Z`.
pub(crate) fn parse_time(text: &str) -> Option<i64> {
    if text.len() != 16 || !text.is_ascii() || &text[8..9] != "T" || !text.ends_with('Z') {
        return None;
    }
    let number = |from: usize, to: usize| {
        let digits = &text[from..to];
        digits.bytes().all(|byte| byte.is_ascii_digit()).then(|| digits.parse::<i64>().ok())?
    };
    let year = number(0, 4)?;
    let month = number(4, 6)?;
    let day = number(6, 8)?;
    let hour = number(9, 11)?;
    let minute = number(11, 13)?;
    let second = number(13, 15)?;
    let is_time = hour < 24 && minute < 60 && second < 61;
    if !(1..=12).contains(&month) || !(1..=31).contains(&day) || !is_time {
        return None;
    }
    let month = Month::try_from(u8::try_from(month).ok()?).ok()?;
    let first = Date::from_calendar_date(i32::try_from(year).ok()?, month, 1).ok()?;
    // Add the day and the time of day as seconds, so that 31 February and leap seconds carry over instead of being
    // refused.
    let month_start = first.midnight().assume_utc().unix_timestamp();
    Some(month_start + (day - 1) * 86_400 + hour * 3600 + minute * 60 + second)
}

/// The text of a Unix time, as [`parse_time`] reads it.
pub(crate) fn show_time(time: i64) -> String {
    let in_cycle = time.rem_euclid(CYCLE_SECONDS);
    let at = OffsetDateTime::from_unix_timestamp(in_cycle).expect("the first cycle ends in 2370");
    let year = i64::from(at.year()) + time.div_euclid(CYCLE_SECONDS) * 400;
    let month = u8::from(at.month());
    let day = at.day();
    let (hour, minute, second) = at.to_hms();
    format!("{year:04}{month:02}{day:02}T{hour:02}{minute:02}{second:02}Z")
}

/// A Unix time in milliseconds as `2026-01-31T23:59:59.123`.
pub(crate) fn show_time_ms(time_ms: u64) -> String {
    let text = show_time((time_ms / 1000).cast_signed());
    let date = &text[..8];
    let time = &text[9..15];
    let date = [&date[..4], &date[4..6], &date[6..]].join("-");
    let time = [&time[..2], &time[2..4], &time[4..]].join(":");
    format!("{date}T{time}.{:03}", time_ms % 1000)
}

/// Converts an HTTP date such as `Sat, 31 Jan 2026 23:59:59 GMT` to the format that signatures cover,
/// `20260131T235959Z`. Any other text is returned unchanged.
pub(crate) fn basic_format(date: &str) -> Cow<'_, str> {
    const MONTHS: [&str; 12] =
        ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
    let convert = || {
        let (_weekday, rest) = date.split_once(", ")?;
        let parts: Vec<&str> = rest.splitn(5, ' ').collect();
        let [day, month, year, time, "GMT" | "+0000" | "-0000"] = parts[..] else { return None };
        let month = MONTHS.iter().position(|name| *name == month)? + 1;
        Some(format!("{year}{month:02}{day:0>2}T{}Z", time.replace(':', "")))
    };
    convert().map_or(Cow::Borrowed(date), Cow::Owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_written() {
        for time in (0..4_000_000_000).step_by(86_399 * 17) {
            assert_eq!(parse_time(&show_time(time)), Some(time));
        }
        assert_eq!(parse_time("20240229T000000Z"), Some(1_709_164_800));
        for text in
            ["", "20261301T000000Z", "2026-1-1T000000Z", "20260101 000000Z", "é0260101T00000Z"]
        {
            assert_eq!(parse_time(text), None);
        }
    }

    #[test]
    fn extreme_times_are_shown() {
        assert_eq!(show_time(-1), "19691231T235959Z");
        assert_eq!(show_time(i64::MAX), "2922770265961204T153007Z");
        assert_eq!(show_time(i64::MIN), "-2922770226570127T082952Z");
    }

    #[test]
    fn excess_days_and_leap_seconds_carry_over() {
        assert_eq!(parse_time("20260231T235960Z"), parse_time("20260304T000000Z"));
    }

    #[test]
    fn milliseconds_are_shown() {
        assert_eq!(show_time_ms(1_709_164_805_007), "2024-02-29T00:00:05.007");
    }
}
