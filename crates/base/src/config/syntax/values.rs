//! The types of flag values, parsed like in Go's `flag` package and with its error texts.

use std::fmt;
use std::time::Duration;

use thiserror::Error;

use crate::config::feature_gates;
use crate::config::url::{Url, UrlError, joined};
use crate::logging::LogLevel;

/// The type of a flag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Any string.
    Text,
    /// `true` or `false`. The flag alone means `true`; a value requires `=`.
    Bool,
    /// An unsigned integer, also as `0x…`, `0o…` or `0b…`.
    Uint,
    /// An unsigned 32-bit integer.
    Uint32,
    /// A signed integer.
    Int,
    /// A duration such as `1h2m3.5s`, not negative.
    Duration,
    /// Comma-separated URLs.
    Urls,
    /// One of these words.
    OneOf(&'static [&'static str]),
    /// Like `OneOf`, but the error text quotes the invalid value. etcd uses both forms of the error.
    OneOfRepeated(&'static [&'static str]),
    /// A log level.
    Level,
    /// `Gate=true,Other=false`, with known gates only.
    FeatureGates,
    /// A flag of older etcd releases that takes no value and has no effect.
    Valueless,
}

impl Kind {
    /// Whether the flag can be used without a value. Such a flag never takes the next argument as its value.
    pub(crate) fn has_optional_value(self) -> bool {
        matches!(self, Self::Bool | Self::Valueless)
    }
}

/// A parsed value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Value {
    Text(String),
    Bool(bool),
    Uint(u64),
    Int(i64),
    Duration(Duration),
    Urls(Vec<Url>),
    Level(LogLevel),
    Valueless,
}

impl fmt::Display for Value {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Text(text) => out.write_str(text),
            Value::Bool(is_on) => write!(out, "{is_on}"),
            Value::Uint(number) => write!(out, "{number}"),
            Value::Int(number) => write!(out, "{number}"),
            Value::Duration(duration) => write!(out, "{duration:?}"),
            Value::Urls(urls) => out.write_str(&joined(urls)),
            Value::Level(level) => out.write_str(&format!("{level:?}").to_lowercase()),
            Value::Valueless => out.write_str("true"),
        }
    }
}

/// The reason why a value is invalid.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(crate) enum ValueError {
    #[error("parse error")]
    Parse,
    #[error("value out of range")]
    Range,
    #[error("strconv.ParseUint: parsing {0:?}: value out of range")]
    Range32(String),
    #[error("the duration must not be negative")]
    Negative,
    #[error("invalid value")]
    InvalidValue,
    #[error("invalid value {0:?}")]
    InvalidValueRepeated(String),
    #[error("unrecognized level: {0:?}")]
    Level(String),
    #[error("missing bool value for {0}")]
    GateWithoutValue(String),
    #[error("invalid value of {pair}, err: strconv.ParseBool: parsing {value:?}: invalid syntax")]
    GateValue { pair: String, value: String },
    #[error("unrecognized feature gate: {0}")]
    UnknownGate(String),
    #[error(transparent)]
    Url(#[from] UrlError),
}

/// Parses `text` as a value of `kind`.
pub(crate) fn parse(kind: Kind, text: &str) -> Result<Value, ValueError> {
    Ok(match kind {
        Kind::Text => Value::Text(text.to_owned()),
        Kind::Bool => Value::Bool(parse_bool(text).ok_or(ValueError::Parse)?),
        Kind::Uint => Value::Uint(parse_uint(text)?),
        Kind::Uint32 => match parse_uint(text)? {
            n if n > u64::from(u32::MAX) => return Err(ValueError::Range32(text.to_owned())),
            n => Value::Uint(n),
        },
        Kind::Int => Value::Int(parse_int(text)?),
        Kind::Duration => Value::Duration(parse_duration(text)?),
        // As in etcd, an empty list means the default, see `Values::urls`.
        Kind::Urls if text.is_empty() => Value::Urls(Vec::new()),
        Kind::Urls => Value::Urls(Url::parse_list(text)?),
        Kind::OneOf(words) | Kind::OneOfRepeated(words) if words.contains(&text) => {
            Value::Text(text.to_owned())
        }
        Kind::OneOf(_) => return Err(ValueError::InvalidValue),
        Kind::OneOfRepeated(_) => return Err(ValueError::InvalidValueRepeated(text.to_owned())),
        Kind::Level => Value::Level(text.parse().map_err(|()| ValueError::Level(text.to_owned()))?),
        Kind::FeatureGates => {
            check_feature_gates(text)?;
            Value::Text(text.to_owned())
        }
        Kind::Valueless => Value::Valueless,
    })
}

fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

/// As in Go, the prefixes `0x`, `0o`, `0b` and `0` select the base.
fn parse_uint(text: &str) -> Result<u64, ValueError> {
    let lower = text.to_ascii_lowercase();
    let (digits, base) = match lower.as_bytes() {
        [b'0', b'x', ..] => (&lower[2..], 16),
        [b'0', b'o', ..] => (&lower[2..], 8),
        [b'0', b'b', ..] => (&lower[2..], 2),
        [b'0', _, ..] => (&lower[1..], 8),
        _ => (lower.as_str(), 10),
    };
    if digits.is_empty() || !digits.chars().all(|c| c.is_digit(base)) {
        return Err(ValueError::Parse);
    }
    u64::from_str_radix(digits, base).map_err(|_| ValueError::Range)
}

fn parse_int(text: &str) -> Result<i64, ValueError> {
    let (negative, digits) = match text.strip_prefix('-') {
        Some(digits) => (true, digits),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    let magnitude = i128::from(parse_uint(digits)?);
    let signed = if negative { -magnitude } else { magnitude };
    i64::try_from(signed).map_err(|_| ValueError::Range)
}

/// Parses a duration such as `1h2m3.5s`. Except for 0, a number without a unit is invalid.
pub(crate) fn parse_duration(text: &str) -> Result<Duration, ValueError> {
    let nanos = quorate_go_duration::parse_nanos(text).map_err(|_| ValueError::Parse)?;
    u64::try_from(nanos).map(Duration::from_nanos).map_err(|_| ValueError::Negative)
}

/// The feature gates in `text`, which must be valid, and whether each is enabled.
pub(crate) fn gates(text: &str) -> Vec<(String, bool)> {
    let pairs = text.split(',').filter_map(|pair| pair.split_once('='));
    pairs
        .map(|(gate, value)| (gate.trim().to_owned(), parse_bool(value.trim()) == Some(true)))
        .collect()
}

fn check_feature_gates(text: &str) -> Result<(), ValueError> {
    let pairs: Vec<&str> = text.split(',').map(str::trim).filter(|p| !p.is_empty()).collect();
    for pair in &pairs {
        let (gate, value) =
            pair.split_once('=').ok_or_else(|| ValueError::GateWithoutValue((*pair).to_owned()))?;
        let gate = gate.trim();
        let value = value.trim();
        if parse_bool(value).is_none() {
            let pair = format!("{gate}={value}");
            let value = value.to_owned();
            return Err(ValueError::GateValue { pair, value });
        }
        if feature_gates::find(gate).is_none() {
            return Err(ValueError::UnknownGate(gate.to_owned()));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_parsed_like_in_go() {
        for (text, expected) in [
            ("100", Ok(100)),
            ("0x10", Ok(16)),
            ("010", Ok(8)),
            ("0b101", Ok(5)),
            ("0", Ok(0)),
            ("", Err(ValueError::Parse)),
            ("-5", Err(ValueError::Parse)),
            ("+5", Err(ValueError::Parse)),
            ("0x", Err(ValueError::Parse)),
            ("18446744073709551615", Ok(u64::MAX)),
            ("18446744073709551616", Err(ValueError::Range)),
        ] {
            assert_eq!(parse(Kind::Uint, text), expected.map(Value::Uint), "{text:?}");
        }
        for (text, expected) in [
            ("-1", Ok(-1)),
            ("+1", Ok(1)),
            ("-9223372036854775808", Ok(i64::MIN)),
            ("-9223372036854775809", Err(ValueError::Range)),
            ("1.5", Err(ValueError::Parse)),
        ] {
            assert_eq!(parse(Kind::Int, text), expected.map(Value::Int), "{text:?}");
        }
        assert_eq!(parse(Kind::Uint32, "4294967295"), Ok(Value::Uint(4_294_967_295)));
        assert_eq!(
            parse(Kind::Uint32, "99999999999").unwrap_err().to_string(),
            "strconv.ParseUint: parsing \"99999999999\": value out of range"
        );
    }

    #[test]
    fn durations_are_parsed_like_in_go() {
        let nanos = |n| Ok(Value::Duration(Duration::from_nanos(n)));
        for (text, expected) in [
            ("0", nanos(0)),
            ("300ms", nanos(300_000_000)),
            ("1h2m3.5s", nanos(3_723_500_000_000)),
            (".5s", nanos(500_000_000)),
            ("1.s", nanos(1_000_000_000)),
            ("1µs", nanos(1_000)),
            ("0.3333333333333333333h", nanos(1_199_999_999_999)),
            ("-0s", nanos(0)),
            ("5", Err(ValueError::Parse)),
            ("", Err(ValueError::Parse)),
            ("s", Err(ValueError::Parse)),
            (".s", Err(ValueError::Parse)),
            ("1d", Err(ValueError::Parse)),
            ("1s1", Err(ValueError::Parse)),
            ("1..5s", Err(ValueError::Parse)),
            ("9999999h", Err(ValueError::Parse)),
            ("-1s", Err(ValueError::Negative)),
        ] {
            assert_eq!(parse(Kind::Duration, text), expected, "{text:?}");
        }
    }

    #[test]
    fn feature_gates_are_validated() {
        let refusal = |text| parse(Kind::FeatureGates, text).unwrap_err().to_string();
        assert!(parse(Kind::FeatureGates, "InitialCorruptCheck=true, AllBeta=f,").is_ok());
        assert_eq!(refusal("Nope=true"), "unrecognized feature gate: Nope");
        assert_eq!(refusal("LeaseCheckpoint"), "missing bool value for LeaseCheckpoint");
        assert_eq!(
            refusal("InitialCorruptCheck=zzz"),
            "invalid value of InitialCorruptCheck=zzz, err: strconv.ParseBool: parsing \"zzz\": \
             invalid syntax"
        );
    }
}
