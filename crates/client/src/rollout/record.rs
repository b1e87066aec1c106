//! What a reporter says about its settings, and the keys that store it.

use bytes::Bytes;
use serde_json::{Value, json};

use crate::cluster_id::ClusterId;

/// The keys of all reports begin with this.
pub const ROOT: &[u8] = b"quorate-reports:";

/// A longer error is cut off, because everybody who waits for a change reads all records.
const ERROR_BYTES_MAX: usize = 1024;

/// Identifies a state of the keys with a prefix.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Version {
    /// The revision of the last known change: at least the greatest `mod_revision` of the keys.
    pub revision: i64,
    /// The number of keys. It reveals deletions, which leave no `mod_revision` behind.
    pub keys: u64,
}

impl Version {
    /// Whether this is still the version of keys that were found to have the version `current`. If no key is newer,
    /// only deletions can be missing.
    pub fn is_same_as(self, current: Version) -> bool {
        current.revision <= self.revision && current.keys == self.keys
    }
}

/// What a reporter has last done.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Record {
    /// The revision that it has last applied; 0 if it has applied none since its start.
    pub revision: i64,
    /// The newest version that it has applied or rejected.
    pub seen: Version,
    /// Why it has rejected that version. This is another machine's text, so escape it before you display it.
    pub error: Option<String>,
    /// Whether it will try the rejected version again shortly, so that the rejection is not final.
    pub is_retrying: bool,
    /// Whether it has gone back to its earlier settings after that rejection.
    pub is_reverted: bool,
    /// Whether it applies changes in [turns](super::Turns).
    pub takes_turns: bool,
}

impl Record {
    /// The record of a reporter that has seen nothing. No version has a negative revision, not even that of an empty
    /// prefix.
    pub(super) fn blank() -> Record {
        Record { seen: Version { revision: -1, keys: 0 }, ..Record::default() }
    }

    pub(super) fn encode(&self, cluster: Option<ClusterId>) -> String {
        let mut record = json!({
            "revision": self.revision,
            "seen_revision": self.seen.revision,
            "seen_keys": self.seen.keys,
            "error": self.error.as_deref().map(shortened),
            "incarnation": incarnation(cluster),
        });
        if self.is_retrying {
            record["retrying"] = true.into();
        }
        if self.is_reverted {
            record["reverted"] = true.into();
        }
        if self.takes_turns {
            record["turns"] = true.into();
        }
        record.to_string()
    }

    /// `None` if `value` is malformed, or was restored into `cluster` from a backup.
    pub(super) fn decode(value: &[u8], cluster: Option<ClusterId>) -> Option<Record> {
        let value: Value = serde_json::from_slice(value).ok()?;
        if value["incarnation"]
            .as_str()
            .zip(incarnation(cluster))
            .is_some_and(|(old, new)| old != new)
        {
            return None;
        }
        let seen = Version {
            revision: value["seen_revision"].as_i64()?,
            keys: value["seen_keys"].as_u64()?,
        };
        let error = match &value["error"] {
            Value::Null => None,
            error => Some(shortened(error.as_str()?).to_owned()),
        };
        let is_retrying = error.is_some() && value["retrying"] == true;
        let is_reverted = error.is_some() && value["reverted"] == true;
        let takes_turns = value["turns"] == true;
        Some(Record {
            revision: value["revision"].as_i64()?,
            seen,
            error,
            is_retrying,
            is_reverted,
            takes_turns,
        })
    }
}

fn incarnation(cluster: Option<ClusterId>) -> Option<String> {
    Some(format!("{:x}", cluster?.incarnation?))
}

pub(super) fn shortened(error: &str) -> &str {
    &error[..error.floor_char_boundary(ERROR_BYTES_MAX)]
}

/// The keys of one reporter.
#[derive(Clone, Debug)]
pub(super) struct Keys {
    pub(super) alive: Bytes,
    pub(super) record: Bytes,
    pub(super) given_up: Bytes,
}

impl Keys {
    pub(super) fn of(prefix: &[u8], name: &str) -> Keys {
        let key = |end: &[u8]| Bytes::from([ROOT, prefix, b"#", name.as_bytes(), end].concat());
        Keys { alive: key(b"/alive"), record: key(b"/record"), given_up: key(b"/given-up") }
    }

    /// The prefix and the name in the key of a record; `None` for any other key.
    pub(super) fn split_record(key: &[u8]) -> Option<(&[u8], &str)> {
        let rest = key.strip_prefix(ROOT)?.strip_suffix(b"/record")?;
        let at = rest.iter().rposition(|byte| *byte == b'#')?;
        Some((&rest[..at], str::from_utf8(&rest[at + 1..]).ok()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_and_records_keep_their_format() {
        let keys = Keys::of(b"/a#b/", "web@1");
        assert_eq!(keys.alive, "quorate-reports:/a#b/#web@1/alive");
        assert_eq!(Keys::split_record(&keys.record), Some((&b"/a#b/"[..], "web@1")));
        let record =
            Record { revision: 3, seen: Version { revision: 4, keys: 2 }, ..Record::blank() };
        let stored = br#"{"revision": 3, "seen_revision": 4, "seen_keys": 2}"#;
        assert_eq!(Record::decode(stored, None), Some(record.clone()));
        let long = Record { error: Some("€".repeat(1000)), ..record }.encode(None);
        assert_eq!(Record::decode(long.as_bytes(), None).unwrap().error, Some("€".repeat(341)));
        assert_eq!(Record::decode(b"[]", None), None);
    }

    /// A restore brings back the records of dead machines together with their leases.
    #[test]
    fn record_of_another_incarnation_is_ignored() {
        let cluster = |incarnation| Some(ClusterId { id: 1, incarnation });
        let stored = Record::default().encode(cluster(Some(7)));
        let counts = |reader| Record::decode(stored.as_bytes(), cluster(reader)).is_some();
        assert_eq!([Some(7), None, Some(8)].map(counts), [true, true, false]);
    }
}
