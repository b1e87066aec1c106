//! Parses durations such as `1h2m3.5s` like Go's `time.ParseDuration`, for the flags of `quorate` and `quoratectl`.
//!
//! Errors have no message text, because the two programs need different messages: `quorate` reproduces the messages of
//! etcd, and `quoratectl` those of etcdctl.

/// Why a text is not a duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Error<'a> {
    /// A number is missing, or the duration exceeds Go's limit of about 292 years.
    Invalid,
    /// A number has no unit. Only `0` may omit it.
    MissingUnit,
    /// This unit is not one of `ns`, `us`, `µs`, `ms`, `s`, `m` and `h`.
    UnknownUnit(&'a str),
}

/// Parses a duration, and returns its nanoseconds, which may be negative.
pub fn parse_nanos(text: &str) -> Result<i64, Error<'_>> {
    let mut rest = text.strip_prefix(['-', '+']).unwrap_or(text);
    if rest == "0" {
        return Ok(0);
    }
    if rest.is_empty() {
        return Err(Error::Invalid);
    }
    let mut nanos = 0_u64;
    while !rest.is_empty() {
        let (whole, tail) = split_digits(rest);
        let (fraction, tail) = tail.strip_prefix('.').map_or(("", tail), split_digits);
        if whole.is_empty() && fraction.is_empty() {
            return Err(Error::Invalid);
        }
        let end = tail.find(|c: char| c.is_ascii_digit() || c == '.').unwrap_or(tail.len());
        let unit_nanos = match &tail[..end] {
            "" => return Err(Error::MissingUnit),
            "ns" => 1,
            "us" | "µs" | "μs" => 1_000,
            "ms" => 1_000_000,
            "s" => 1_000_000_000,
            "m" => 60_000_000_000,
            "h" => 3_600_000_000_000,
            unit => return Err(Error::UnknownUnit(unit)),
        };
        let part = multiplied(whole, fraction, unit_nanos);
        nanos = part.and_then(|part| nanos.checked_add(part)).ok_or(Error::Invalid)?;
        rest = &tail[end..];
    }
    let nanos = i64::try_from(nanos).map_err(|_| Error::Invalid)?;
    Ok(if text.starts_with('-') { -nanos } else { nanos })
}

/// Splits `text` after the digits at its start.
fn split_digits(text: &str) -> (&str, &str) {
    text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()))
}

/// Multiplies the number `whole.fraction` by `unit`; `None` if the result is too large. Either part may be empty.
fn multiplied(whole: &str, fraction: &str, unit: u64) -> Option<u64> {
    let whole: u64 = if whole.is_empty() { 0 } else { whole.parse().ok()? };
    // Keep 18 digits of the fraction: the rest amount to less than a nanosecond.
    let fraction = &fraction[..fraction.len().min(18)];
    let scale: f64 = fraction.bytes().fold(1.0, |scale, _| scale * 10.0);
    let fraction = fraction.parse::<u64>().unwrap_or(0) as f64 * (unit as f64 / scale);
    whole.checked_mul(unit)?.checked_add(fraction as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_parsed_like_in_go() {
        for (text, expected) in [
            ("0", Ok(0)),
            ("+1h2m3.5s", Ok(3_723_500_000_000)),
            ("-1.5µs", Ok(-1_500)),
            ("0.3333333333333333333h", Ok(1_199_999_999_999)),
            ("2562047h47m16.854775807s", Ok(i64::MAX)),
            ("2562047h47m16.854775808s", Err(Error::Invalid)),
            ("", Err(Error::Invalid)),
            (".s", Err(Error::Invalid)),
            ("1s1", Err(Error::MissingUnit)),
            ("1d2h", Err(Error::UnknownUnit("d"))),
        ] {
            assert_eq!(parse_nanos(text), expected, "{text:?}");
        }
    }
}
