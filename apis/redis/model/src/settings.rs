//! CONFIG: settings that all members share, and parameters that Redis tools expect.
//!
//! Clients set some of Redis's parameters out of habit. The parameters that apply to Quorate take effect. All other
//! parameters are only stored and returned. They control features that Quorate either always enables or does not have.

use Kind::{Events, Fixed, Memory, Number, Policy, Text, YesOrNo};
use bytes::Bytes;

use crate::cost::MatchMeter;
use crate::keyspace::{Keyspace, Work, events, policy};
use crate::reply::{Answer, Error, Reply};
use crate::spec::Args;
use crate::{Rules, glob};

/// The possible values of a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Text,
    Number,
    /// A size in bytes, such as `100mb`.
    Memory,
    YesOrNo,
    Events,
    Policy,
    /// Read-only.
    Fixed,
}

/// Each setting with its kind and its default.
const ALL: [(&str, Kind, &str); 41] = [
    ("activedefrag", YesOrNo, "no"),
    ("appendfsync", Fixed, "always"),
    ("appendonly", YesOrNo, "yes"),
    ("busy-reply-threshold", Number, "5000"),
    (
        "client-output-buffer-limit",
        Text,
        "normal 0 0 0 slave 268435456 67108864 60 pubsub 33554432 8388608 60",
    ),
    ("databases", Fixed, "16"),
    ("hash-max-listpack-entries", Number, "512"),
    ("hash-max-listpack-value", Number, "64"),
    ("hash-max-ziplist-entries", Number, "512"),
    ("hash-max-ziplist-value", Number, "64"),
    ("latency-monitor-threshold", Number, "0"),
    ("lazyfree-lazy-eviction", YesOrNo, "yes"),
    ("lazyfree-lazy-expire", YesOrNo, "yes"),
    ("lazyfree-lazy-user-del", YesOrNo, "yes"),
    ("lfu-decay-time", Number, "1"),
    ("lfu-log-factor", Number, "10"),
    ("list-compress-depth", Number, "0"),
    ("list-max-listpack-size", Text, "-2"),
    ("list-max-ziplist-size", Text, "-2"),
    ("lua-time-limit", Number, "5000"),
    ("maxclients", Number, "10000"),
    ("maxmemory", Memory, "2147483648"),
    ("maxmemory-policy", Policy, "noeviction"),
    ("maxmemory-samples", Number, "5"),
    ("notify-keyspace-events", Events, ""),
    ("proto-max-bulk-len", Fixed, "67108864"),
    (SANITIZE_PAYLOADS, Text, "yes"),
    ("save", Text, ""),
    ("set-max-intset-entries", Number, "512"),
    ("set-max-listpack-entries", Number, "128"),
    ("set-max-listpack-value", Number, "64"),
    ("slowlog-log-slower-than", Number, "10000"),
    ("slowlog-max-len", Number, "128"),
    ("stream-node-max-entries", Number, "100"),
    ("tcp-keepalive", Number, "300"),
    ("timeout", Number, "0"),
    (TRACKING_KEYS, Number, "1000000"),
    ("zset-max-listpack-entries", Number, "128"),
    ("zset-max-listpack-value", Number, "64"),
    ("zset-max-ziplist-entries", Number, "128"),
    (ZIPLIST_VALUE, Number, "64"),
];
/// The maximum length of a value. All settings are stored again with each log entry.
const VALUE_BYTES_MAX: usize = 4096;

/// A setting that release 0.2.0 does not know.
const ZIPLIST_VALUE: &str = "zset-max-ziplist-value";
const TRACKING_KEYS: &str = "tracking-table-max-keys";
/// Has no effect, because RESTORE always checks its payload.
const SANITIZE_PAYLOADS: &str = "sanitize-dump-payload";
/// The settings that release 0.3.0 does not know.
const SINCE_LEVEL_3: [&str; 2] = [TRACKING_KEYS, SANITIZE_PAYLOADS];

/// The alias of a setting. Redis renamed `ziplist` to `listpack`, and accepts both names.
fn alias(name: &str) -> Option<&'static str> {
    let other = if name.contains("ziplist") {
        name.replace("ziplist", "listpack")
    } else {
        name.replace("listpack", "ziplist")
    };
    let mut names = ALL.iter().map(|(known, ..)| *known);
    names.find(|known| *known == other && *known != name)
}

/// The range that Redis accepts for a numeric setting that affects connections. Release 0.2.0 accepted any number.
fn range(rules: Rules, name: &str) -> Option<std::ops::RangeInclusive<i64>> {
    match name {
        "maxclients" => Some(1..=u32::MAX.into()),
        "timeout" => Some(0..=i32::MAX.into()),
        TRACKING_KEYS | "slowlog-max-len" if rules >= Rules::Level3 => Some(0..=i64::MAX),
        _ => None,
    }
}

/// Returns an error text if `value`, a valid number, is out of the range of the setting `name`.
fn out_of_range(rules: Rules, name: &str, value: &str) -> Option<String> {
    let range = range(rules, name)?;
    let is_inside = value.parse().is_ok_and(|number: i64| range.contains(&number));
    let (least, most) = range.into_inner();
    (!is_inside).then(|| format!("argument must be between {least} and {most} inclusive"))
}

/// Returns the settings whose names match one of `patterns`, with their values. `changed` returns the value of a
/// setting if CONFIG SET has changed it.
///
/// # Errors
/// If matching takes too many steps.
pub fn matching(
    patterns: &[Bytes],
    changed: impl Fn(&str) -> Option<String>,
) -> Result<Vec<(&'static str, String)>, Error> {
    let patterns: Vec<_> = patterns.iter().map(|pattern| pattern.to_ascii_lowercase()).collect();
    let mut meter = MatchMeter::default();
    let mut found = Vec::new();
    for (name, _, default) in &ALL {
        for pattern in &patterns {
            if glob::fits_name(pattern, name.as_bytes(), &mut meter)? {
                found.push((*name, changed(name).unwrap_or((*default).to_owned())));
                break;
            }
        }
    }
    Ok(found)
}

/// Parses a size in bytes with a unit.
fn bytes_of(text: &str) -> Option<u64> {
    let lower = text.to_ascii_lowercase();
    let end = lower.find(|letter: char| !letter.is_ascii_digit()).unwrap_or(lower.len());
    let (number, unit) = lower.split_at(end);
    let factor: u64 = match unit {
        "" | "b" => 1,
        "k" => 1000,
        "kb" => 1 << 10,
        "m" => 1_000_000,
        "mb" => 1 << 20,
        "g" => 1_000_000_000,
        "gb" => 1 << 30,
        _ => return None,
    };
    number.parse::<u64>().ok()?.checked_mul(factor)
}

/// Normalizes a value, or returns why it is invalid.
fn checked(kind: Kind, value: &str) -> Result<String, &'static str> {
    match kind {
        Text => Ok(value.to_owned()),
        Number => match value.parse::<i64>() {
            Ok(number) => Ok(number.to_string()),
            Err(_) => Err("argument couldn't be parsed into an integer"),
        },
        Memory => {
            bytes_of(value).map(|bytes| bytes.to_string()).ok_or("argument must be a memory value")
        }
        YesOrNo if ["yes", "no"].contains(&value) => Ok(value.to_owned()),
        YesOrNo => Err("argument must be 'yes' or 'no'"),
        Events => match events::classes(value) {
            Some(classes) => Ok(events::letters(classes)),
            None => Err("Invalid event class character. Use 'Ag$lshzxeKEtmdn'."),
        },
        Policy if policy::policies().any(|policy| policy == value) => Ok(value.to_owned()),
        Policy => Err(
            "argument(s) must be one of the following: volatile-lru, volatile-lfu, volatile-random, \
             volatile-ttl, allkeys-lru, allkeys-lfu, allkeys-random, noeviction",
        ),
        Fixed => Err("can't set immutable config"),
    }
}

fn not_set(name: &str, reason: &str) -> Error {
    let text = "ERR CONFIG SET failed (possibly related to argument";
    Error(format!("{text} '{name}') - {reason}").into())
}

/// CONFIG SET. Atomic: either all of the given settings are changed, or none of them.
pub(crate) fn set(work: &mut Work<'_>, args: Args<'_>) -> Answer {
    let (pairs, rest) = args.get(2..).unwrap_or_default().as_chunks::<2>();
    if !args.get(1).is_some_and(|word| word.eq_ignore_ascii_case(b"set")) || pairs.is_empty() {
        return Err(Error::SYNTAX);
    }
    if !rest.is_empty() {
        return Err(Error::wrong_number("config|set"));
    }
    let mut named: Vec<(&str, Kind, &Bytes)> = Vec::new();
    for [name, value] in pairs {
        let lower = name.to_ascii_lowercase();
        let is_known = |known: &str| {
            known.as_bytes() == lower
                && (work.space.rules >= Rules::Level2 || known != ZIPLIST_VALUE)
                && (work.space.rules >= Rules::Level3 || !SINCE_LEVEL_3.contains(&known))
        };
        let Some((name, kind, _)) = ALL.iter().find(|(known, ..)| is_known(known)) else {
            let name = name.escape_ascii();
            let text =
                format!("ERR Unknown option or number of arguments for CONFIG SET - '{name}'");
            return Err(Error(text.into()));
        };
        let is_repeated = named.iter().any(|(known, ..)| known == name);
        if is_repeated && work.space.rules >= Rules::Level2 {
            return Err(not_set(name, "duplicate parameter"));
        }
        named.push((name, *kind, value));
    }
    let mut new = Vec::new();
    for (name, kind, value) in named {
        if value.len() > VALUE_BYTES_MAX && work.space.rules >= Rules::Level4 {
            return Err(not_set(name, "argument must not exceed 4096 bytes"));
        }
        let text = std::str::from_utf8(value).map_err(|_| Error::SYNTAX)?;
        let value = checked(kind, text).map_err(|reason| not_set(name, reason))?;
        if work.space.rules >= Rules::Level2
            && let Some(reason) = out_of_range(work.space.rules, name, &value)
        {
            return Err(not_set(name, &reason));
        }
        if work.space.rules >= Rules::Level2
            && let Some(alias) = alias(name)
        {
            new.push((alias.to_owned(), value.clone()));
        }
        new.push((name.to_owned(), value));
    }
    work.space.configure(new);
    Ok(Reply::OK)
}

impl Keyspace {
    fn configure(&mut self, settings: Vec<(String, String)>) {
        std::sync::Arc::make_mut(&mut self.metadata.settings).extend(settings);
        self.cache_settings();
    }
}

/// The names of all settings.
pub fn names() -> impl Iterator<Item = &'static str> {
    ALL.iter().map(|(name, ..)| *name)
}
#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::BeginEntry as _;

    /// Regression: setting a value did not change it under the setting's alias.
    #[test]
    fn renamed_setting_has_one_value() {
        let mut space = Keyspace::default();
        space.begin_entry(1000, 7, false);
        for (name, other) in [
            ("zset-max-ziplist-value", "zset-max-listpack-value"),
            ("list-max-listpack-size", "list-max-ziplist-size"),
        ] {
            let words =
                ["config", "set", name, "5"].map(|word| Bytes::from_static(word.as_bytes()));
            assert_eq!(space.work(0).call(&words), Reply::OK);
            assert_eq!((space.setting(name), space.setting(other)), (Some("5"), Some("5")));
        }
        assert_eq!((alias("set-max-listpack-value"), alias("maxmemory")), (None, None));
    }

    #[test]
    fn settings_are_validated_and_printed_like_in_redis() {
        assert!(ALL.is_sorted_by_key(|(name, ..)| *name));
        assert!(
            ALL.iter().all(|(_, kind, default)| *kind == Fixed || checked(*kind, default).is_ok())
        );
        assert_eq!(checked(Memory, "100mb"), Ok("104857600".to_owned()));
        assert_eq!(
            out_of_range(Rules::Level2, "maxclients", "0").as_deref(),
            Some("argument must be between 1 and 4294967295 inclusive")
        );
        assert!(
            out_of_range(Rules::Level2, "timeout", "0").is_none()
                && out_of_range(Rules::Level2, "maxmemory", "0").is_none()
        );
        assert!(checked(Memory, "much").is_err());
        assert_eq!(checked(Policy, "allkeys-lru"), Ok("allkeys-lru".to_owned()));
        let refusal = checked(Policy, "some").unwrap_err();
        assert!(refusal.ends_with(&policy::policies().collect::<Vec<_>>().join(", ")), "{refusal}");
        let patterns = [Bytes::from_static(b"SAVE"), Bytes::from_static(b"maxm*-p*")];
        let found =
            matching(&patterns, |name| (name == "save").then(|| "900 1".to_owned())).unwrap();
        assert_eq!(
            found,
            [("maxmemory-policy", "noeviction".to_owned()), ("save", "900 1".to_owned())]
        );
    }
}
