//! The one spelling of durations in all flags: `1h30m` as in Go, also `2d`, `1w` and `3 days`, or a number of seconds.

use std::time::Duration;

use crate::go;

/// Parses a duration. As in Go's flags, a negative one becomes zero, and an error has Go's text.
pub(crate) fn parse(text: &str) -> Result<Duration, String> {
    if !text.contains(char::is_alphabetic)
        && let Ok(seconds) = go::parse_duration(&format!("{text}s"))
    {
        return Ok(seconds);
    }
    parse_with_unit(text)
}

/// Like [`parse`], but requires a unit. That is for etcdctl's flags, and for the time for which data is kept, where `30`
/// probably means days.
pub(crate) fn parse_with_unit(text: &str) -> Result<Duration, String> {
    // Go's limit of 292 years keeps all deadlines from overflowing.
    let fits = |sum: &Duration| i64::try_from(sum.as_nanos()).is_ok();
    go::parse_duration(text).or_else(|error| sum_of_parts(text.trim()).filter(fits).ok_or(error))
}

/// Parses a TTL into seconds, rounding up. A number is read as etcdctl reads it.
pub(crate) fn parse_seconds(text: &str) -> Result<i64, String> {
    go::parse_int(text, 0).or_else(|error| {
        let duration = sum_of_parts(text).ok_or(error)?;
        Ok(duration.as_nanos().div_ceil(1_000_000_000).try_into().unwrap_or(i64::MAX))
    })
}

/// Adds up numbers with units, such as `1d 12h`.
pub(crate) fn sum_of_parts(mut rest: &str) -> Option<Duration> {
    let mut sum = Duration::ZERO;
    loop {
        let is_number = |c: char| c.is_ascii_digit() || c == '.';
        let (count, tail) = rest.split_at(rest.find(|c| !is_number(c))?);
        let (unit, tail) = tail.split_at(tail.find(is_number).unwrap_or(tail.len()));
        // `M` stays invalid: it could mean months as well as minutes.
        let unit_ms = match unit.trim() {
            "ms" => 1,
            "s" | "S" | "sec" | "second" | "seconds" => 1000,
            "m" | "min" | "minute" | "minutes" => 60_000,
            "h" | "H" | "hour" | "hours" => 3_600_000,
            "d" | "D" | "day" | "days" => 86_400_000,
            "w" | "W" | "week" | "weeks" => 604_800_000,
            _ => return None,
        };
        // Go has no unit for days, so parse the number as seconds, and then scale it to the unit.
        let part = go::parse_duration(&format!("{count}s")).ok()?.checked_mul(unit_ms)? / 1000;
        sum = sum.checked_add(part)?;
        if tail.is_empty() {
            return Some(sum);
        }
        rest = tail;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_flags_share_their_spellings() {
        for (text, seconds) in
            [("10s", 10), ("1h30m", 5400), ("1d", 86_400), ("2 weeks", 1_209_600)]
        {
            let duration = Ok(Duration::from_secs(seconds));
            assert_eq!([parse(text), parse_with_unit(text)], [duration.clone(), duration]);
            assert_eq!(parse_seconds(text), Ok(seconds.cast_signed()));
        }
        assert_eq!(parse("30"), Ok(Duration::from_secs(30)));
        assert_eq!(parse_seconds("1500ms"), Ok(2));
        assert!(parse_with_unit("30").is_err());
        assert!(["", "6M", "1x", "1m30", "999999w"].iter().all(|text| parse(text).is_err()));
    }
}
