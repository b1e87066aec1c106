//! The times that `--at` and `--to` accept.
//!
//! A time without a zone is read as UTC, the zone in which `history` prints times. A printed time therefore means the
//! same on every machine, with or without its zone.

use std::fmt;
use std::time::{Duration, UNIX_EPOCH};

use time::{Date, Month};

use crate::{calendar, duration};

/// Examples of valid times, for error messages.
pub(crate) const EXAMPLES: &str =
    "2026-12-26T14:05:07+01:00, '2026-12-26 14:05' (UTC), 2026-12-26, 10m or '2h ago'";

/// A wall clock time, in milliseconds of Unix time. It is displayed in RFC 3339, in UTC and with milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Time {
    pub(crate) unix_ms: u64,
}

impl Time {
    /// The time on this machine.
    pub(crate) fn now() -> Time {
        let elapsed = calendar::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Time { unix_ms: u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX) }
    }

    /// Parses the value of `--at`.
    pub(crate) fn parse(text: &str) -> Result<Time, String> {
        Time::parse_at(text, Time::now()).ok_or_else(|| {
            if text.parse::<u64>().is_ok() {
                return format!(
                    "a duration needs a unit, as in {text}m; for a revision, use --rev"
                );
            }
            format!("expected a time such as {EXAMPLES}")
        })
    }

    /// Parses a date with an optional time, or a duration before `now`. Times before 1970 are invalid.
    pub(crate) fn parse_at(text: &str, now: Time) -> Option<Time> {
        let text = text.trim();
        let unix_ms = match timestamp_ms(text) {
            Some(unix_ms) => u64::try_from(unix_ms).ok()?,
            None => now.unix_ms.checked_sub(age_ms(text)?)?,
        };
        Some(Time { unix_ms })
    }
}

impl fmt::Display for Time {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = calendar::format(UNIX_EPOCH + Duration::from_millis(self.unix_ms));
        write!(formatter, "{}.{:03}Z", seconds.trim_end_matches('Z'), self.unix_ms % 1000)
    }
}

/// Parses `YYYY-MM-DD[ HH:MM[:SS[.FRACTION]]][ ZONE]`, with `T` or a space after the date.
fn timestamp_ms(text: &str) -> Option<i64> {
    let (date, rest) = text.split_at_checked("YYYY-MM-DD".len())?;
    let [year, month, day] = date.split('-').collect::<Vec<_>>()[..] else { return None };
    let month = Month::try_from(u8::try_from(number(month, 2, 12)?).ok()?).ok()?;
    let year = i32::try_from(number(year, 4, 9999)?).ok()?;
    let date = Date::from_calendar_date(year, month, u8::try_from(number(day, 2, 31)?).ok()?);
    let midnight_ms = date.ok()?.midnight().assume_utc().unix_timestamp() * 1000;
    let (clock, zone) = rest.split_at(rest.find(['Z', 'z', 'U', '+', '-']).unwrap_or(rest.len()));
    let clock_ms = match clock.trim_end() {
        // Refuse `2026-12-26-14:05`, where `-14:05` is more likely a time than a zone.
        "" if clock.is_empty() && zone.starts_with('-') => return None,
        "" => 0,
        clock => clock_ms(clock.strip_prefix(['T', 't', ' '])?)?,
    };
    Some(midnight_ms + clock_ms - offset_minutes(zone)? * 60_000)
}

/// Parses `HH:MM[:SS[.FRACTION]]`. The fraction is rounded down to milliseconds.
fn clock_ms(text: &str) -> Option<i64> {
    let (hour, minute, second) = match text.split(':').collect::<Vec<_>>()[..] {
        [hour, minute] => (hour, minute, "00"),
        [hour, minute, second] => (hour, minute, second),
        _ => return None,
    };
    // `date -Ins` prints a comma.
    let (second, fraction) = second.split_once(['.', ',']).unwrap_or((second, "0"));
    if fraction.is_empty() || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let hour = number(hour, 2, 23).or_else(|| number(hour, 1, 9))?;
    // RFC 3339 allows 60 for a leap second.
    let seconds = hour * 3600 + number(minute, 2, 59)? * 60 + number(second, 2, 60)?;
    Some(seconds * 1000 + number(&format!("{fraction:0<3.3}"), 3, 999)?)
}

/// Parses a zone: nothing, `Z`, `UTC`, `+HH`, `+HHMM` or `+HH:MM`.
fn offset_minutes(zone: &str) -> Option<i64> {
    if matches!(zone, "" | "Z" | "z" | "UTC") {
        return Some(0);
    }
    let (hours, rest) = zone.strip_prefix(['+', '-'])?.split_at_checked(2)?;
    let minutes = if rest.is_empty() { "00" } else { rest.strip_prefix(':').unwrap_or(rest) };
    let offset = number(hours, 2, 23)? * 60 + number(minutes, 2, 59)?;
    Some(if zone.starts_with('-') { -offset } else { offset })
}

/// Parses exactly `digits` decimal digits.
fn number(text: &str, digits: usize, max: i64) -> Option<i64> {
    let is_valid = text.len() == digits && text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|number| is_valid && *number <= max)
}

/// Parses a duration such as `1h30m`, `-1.5d` or `10 minutes ago`.
pub(crate) fn age_ms(text: &str) -> Option<u64> {
    let age = text.strip_suffix("ago").or_else(|| text.strip_prefix('-')).unwrap_or(text);
    u64::try_from(duration::sum_of_parts(age)?.as_millis()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fuzz::fuzz;

    /// 2026-11-18T11:06:40Z.
    const NOW: Time = Time { unix_ms: 1_795_000_000_000 };

    #[test]
    fn dates_and_durations_are_parsed() {
        for (text, expected) in [
            ("2026-12-26T14:05:07.123Z", "2026-12-26T14:05:07.123Z"),
            ("2026-12-26t14:05:07z", "2026-12-26T14:05:07.000Z"),
            ("2026-12-26T00:05:07.9999+05:30", "2026-12-25T18:35:07.999Z"),
            ("2026-12-26 14:05:07,5 -0800", "2026-12-26T22:05:07.500Z"),
            ("2026-12-26 14:05+01", "2026-12-26T13:05:00.000Z"),
            ("2026-12-26 14:05:07 UTC", "2026-12-26T14:05:07.000Z"),
            (" 2026-12-26 9:05 ", "2026-12-26T09:05:00.000Z"),
            ("2024-02-29", "2024-02-29T00:00:00.000Z"),
            ("2026-12-26 -05:00", "2026-12-26T05:00:00.000Z"),
            ("2016-12-31T23:59:60Z", "2017-01-01T00:00:00.000Z"),
            ("0s", "2026-11-18T11:06:40.000Z"),
            ("250ms", "2026-11-18T11:06:39.750Z"),
            ("10m", "2026-11-18T10:56:40.000Z"),
            ("-10m", "2026-11-18T10:56:40.000Z"),
            ("2h ago", "2026-11-18T09:06:40.000Z"),
            ("1h30m", "2026-11-18T09:36:40.000Z"),
            ("1 hour 30 minutes ago", "2026-11-18T09:36:40.000Z"),
            ("1.5d", "2026-11-16T23:06:40.000Z"),
            ("2w", "2026-11-04T11:06:40.000Z"),
        ] {
            let parsed = Time::parse_at(text, NOW).map(|time| time.to_string());
            assert_eq!(parsed.as_deref(), Some(expected), "{text}");
        }
    }

    #[test]
    fn invalid_and_ambiguous_times_are_refused() {
        let texts = "|ago|m|10|1h30|1M|1y|+10m|-10m ago|1..5h|9999w|99999999999999999999d|14:05|26.12.2026|12/26/2026|\
                     2026-02-29|2026-13-01|1969-12-31|2026-12-26T|2026-12-26 14|2026-12-26 24:00|2026-12-26 14:60|\
                     2026-12-26 14:05.5|2026-12-26 14:05:07.|2026-12-26 14:05 CET|2026-12-26 14:05 UTC+1|\
                     2026-12-26 2:05 pm|2026-12-26 14:05+1|2026-12-26-14:05|2026-12-2ä";
        for text in texts.split('|') {
            assert_eq!(Time::parse_at(text, NOW), None, "{text}");
        }
        assert!(Time::parse("5").unwrap_err().contains("--rev"));
    }

    #[test]
    fn fuzz_times() {
        let texts = ["2026-12-26T14:05:07.123+01:00", "2026-12-26 9:05 UTC", "1.5d 10 min ago"];
        let samples = texts.map(|text| text.as_bytes().to_vec());
        fuzz("times", "--bin quoratectl fuzz_times", &samples, |input, _| {
            let time = str::from_utf8(input).ok().and_then(|text| Time::parse_at(text, NOW));
            // A zone offset can move a time into the year 10000, which RFC 3339 cannot express.
            if let Some(time) = time.filter(|time| !time.to_string().starts_with("10000")) {
                assert_eq!(Time::parse_at(&time.to_string(), NOW), Some(time));
            }
        });
    }
}
