//! The keys that the reporters of a prefix share in order to take turns, and their values.

use std::collections::HashMap;

use bytes::Bytes;
use serde_json::{Value, json};

use super::record::{ROOT, Version, shortened};
use crate::key_value::{KeyValue, bytes};

const TURNS: &[u8] = b"turns/";
const QUEUE: &[u8] = b"queue/";
const ALIVE: &[u8] = b"/alive";

/// Begins the name of an extra turn. It sorts after the digits of slots.
const EXTRA: u8 = b'~';

/// The turn of one reporter. It has no lease, so it remains if the change kills its holder.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Turn {
    /// The settings that its holder applies, or has failed with.
    pub version: Version,
    /// The last failure in this turn. This is another machine's text, so escape it before you display it.
    pub error: Option<String>,
    /// Whether another attempt follows that failure shortly, or is under way.
    pub is_retrying: bool,
    /// False if its holder has died, hangs or is cut off.
    pub is_alive: bool,
}

impl Turn {
    /// Whether the rollout cannot continue without a later change, a recovery of the holder, or an operator.
    pub fn has_stopped(&self) -> bool {
        !self.is_alive || self.error.is_some() && !self.is_retrying
    }

    /// Whether no other reporter may get a turn for now.
    pub(super) fn is_blocking(&self) -> bool {
        !self.is_alive || self.error.is_some()
    }
}

/// A stored turn.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Held {
    pub(super) key: Bytes,
    pub(super) prefix: Bytes,
    /// The name of the holder.
    pub(super) name: String,
    /// Identifies the holder's process, because names can be shared.
    pub(super) id: String,
    pub(super) turn: Turn,
    /// The lease of the key that shows the holder to be alive; 0 without that key.
    pub(super) lease: i64,
    /// Whether it only marks a failure outside a turn. A mark has that lease, too.
    pub(super) is_mark: bool,
    /// Both are 0 until the turn is stored.
    pub(super) create_revision: i64,
    pub(super) mod_revision: i64,
}

impl Held {
    /// A value that cannot be decoded still is a turn, under the name of its slot.
    fn decode(kv: &KeyValue, prefix: &[u8], slot: &[u8], lease: i64) -> Held {
        let value: Value = serde_json::from_slice(&kv.value).unwrap_or_default();
        let version = Version {
            revision: value["seen_revision"].as_i64().unwrap_or(0),
            keys: value["seen_keys"].as_u64().unwrap_or(0),
        };
        let name = value["name"].as_str();
        let error = match name {
            Some(_) => value["error"].as_str().map(shortened),
            None => Some("its turn is malformed"),
        };
        let is_retrying = error.is_some() && value["retrying"] == true;
        Held {
            key: kv.key.clone(),
            prefix: bytes(prefix),
            name: name.map_or_else(|| slot.escape_ascii().to_string(), str::to_owned),
            id: value["id"].as_str().unwrap_or_default().to_owned(),
            turn: Turn {
                version,
                error: error.map(str::to_owned),
                is_retrying,
                is_alive: lease != 0,
            },
            lease,
            is_mark: kv.lease != 0,
            create_revision: kv.create_revision,
            mod_revision: kv.mod_revision,
        }
    }

    pub(super) fn encode(&self) -> String {
        let mut value = json!({
            "name": self.name,
            "id": self.id,
            "seen_revision": self.turn.version.revision,
            "seen_keys": self.turn.version.keys,
            "error": self.turn.error.as_deref().map(shortened),
        });
        if self.turn.is_retrying {
            value["retrying"] = true.into();
        }
        value.to_string()
    }

    pub(super) fn alive_key(&self) -> Bytes {
        [&self.key, ALIVE].concat().into()
    }

    /// Whether it has stopped the rollout of settings that the `proven` ones have replaced or confirmed, and so guards
    /// nothing. A mark is about its machine, not about a change.
    pub(super) fn is_void(&self, proven: Version) -> bool {
        let is_lost_with_proven = !self.turn.is_alive && proven.is_same_as(self.turn.version);
        let is_outdated = self.mod_revision <= proven.revision || is_lost_with_proven;
        !self.is_mark && self.turn.has_stopped() && is_outdated
    }

    /// Whether it has no slot, as a mark and the turn for an urgent change.
    pub(super) fn is_extra(&self) -> bool {
        split(&self.key, TURNS).is_some_and(|(_, slot)| slot.first() == Some(&EXTRA))
    }
}

/// The turns among `kvs`.
pub(super) fn all_held(kvs: &[KeyValue]) -> Vec<Held> {
    let leases: HashMap<&[u8], i64> =
        kvs.iter().filter_map(|kv| Some((kv.key.strip_suffix(ALIVE)?, kv.lease))).collect();
    let held = |kv: &KeyValue| {
        let (prefix, slot) = split(&kv.key, TURNS).filter(|(_, slot)| !slot.ends_with(ALIVE))?;
        Some(Held::decode(kv, prefix, slot, leases.get(&kv.key[..]).copied().unwrap_or(0)))
    };
    kvs.iter().filter_map(held).collect()
}

/// The prefix and the name, if `kv` is a place in a queue.
pub(super) fn waiter(kv: &KeyValue) -> Option<(&[u8], &[u8])> {
    split(&kv.key, QUEUE).map(|(prefix, _)| (prefix, &kv.value[..]))
}

/// The prefix of the settings and the rest, if `key` is a shared key of that `kind`.
fn split<'k>(key: &'k [u8], kind: &[u8]) -> Option<(&'k [u8], &'k [u8])> {
    let rest = key.strip_prefix(ROOT)?;
    let at = rest.iter().rposition(|byte| *byte == b'#')?;
    Some((&rest[..at], rest[at..].strip_prefix(b"#/")?.strip_prefix(kind)?))
}

/// The shared keys of one prefix. They are those of a reporter with an empty name, which none can have.
#[derive(Clone, Debug)]
pub(super) struct SharedKeys(Bytes);

impl SharedKeys {
    pub(super) fn of(prefix: &[u8]) -> SharedKeys {
        SharedKeys([ROOT, prefix, b"#/"].concat().into())
    }

    fn key(&self, kind: &[u8], rest: &[u8]) -> Bytes {
        [&self.0[..], kind, rest].concat().into()
    }

    /// The prefix of all turns.
    pub(super) fn turns(&self) -> Bytes {
        self.key(TURNS, b"")
    }

    pub(super) fn slot(&self, number: usize) -> Bytes {
        self.key(TURNS, number.to_string().as_bytes())
    }

    /// The extra turn of the process `id`. With an empty id, this is the first key after the slots.
    pub(super) fn extra(&self, id: &str) -> Bytes {
        self.key(TURNS, &[&[EXTRA], id.as_bytes()].concat())
    }

    /// The prefix of all places in the queue.
    pub(super) fn queue(&self) -> Bytes {
        self.key(QUEUE, b"")
    }

    /// The place of the process `id`, which has lacked the changes since `revision`. Keys sort like revisions.
    pub(super) fn place(&self, revision: i64, id: &str) -> Bytes {
        self.key(QUEUE, format!("{:019}-{id}", revision.max(0)).as_bytes())
    }

    pub(super) fn proven(&self) -> Bytes {
        self.key(b"proven", b"")
    }

    pub(super) fn urgent(&self) -> Bytes {
        self.key(b"urgent", b"")
    }

    pub(super) fn retry(&self) -> Bytes {
        self.key(b"retry", b"")
    }
}

/// The value of the key `proven`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Proven {
    /// Its revision is one at which the settings were the proven ones.
    pub(super) version: Version,
    /// The hash of the settings. A writer may leave it out.
    pub(super) hash: Option<String>,
}

impl Proven {
    pub(super) fn encode(&self) -> String {
        let Version { revision, keys } = self.version;
        json!({ "revision": revision, "keys": keys, "hash": self.hash }).to_string()
    }

    /// `None` if the value is malformed.
    pub(super) fn decode(kv: &KeyValue) -> Option<Proven> {
        let value: Value = serde_json::from_slice(&kv.value).ok()?;
        let hash = value["hash"].as_str().map(str::to_owned);
        Some(Proven { version: decode_version(kv)?, hash })
    }
}

/// The value of the key `urgent`.
pub(super) fn encode_version(version: Version) -> String {
    json!({ "revision": version.revision, "keys": version.keys }).to_string()
}

/// The inverse of [`encode_version`]; `None` if the value is malformed.
pub(super) fn decode_version(kv: &KeyValue) -> Option<Version> {
    let value: Value = serde_json::from_slice(&kv.value).ok()?;
    Some(Version { revision: value["revision"].as_i64()?, keys: value["keys"].as_u64()? })
}

#[cfg(test)]
mod tests {
    use quorate_proto::mvccpb;

    use super::*;

    fn stored(key: Bytes, value: &str, lease: i64) -> KeyValue {
        mvccpb::KeyValue { key, value: bytes(value), lease, mod_revision: 9, ..Default::default() }
            .into()
    }

    #[test]
    fn keys_and_turns_keep_their_format() {
        let keys = SharedKeys::of(b"/a#b/");
        assert_eq!(keys.place(12, "f"), "quorate-reports:/a#b/#/queue/0000000000000000012-f");
        let value = r#"{"error":null,"id":"f","name":"web","seen_keys":2,"seen_revision":4}"#;
        let kvs = [
            stored(keys.slot(0), value, 0),
            stored("quorate-reports:/a#b/#/turns/0/alive".into(), "", 7),
            stored(keys.extra("e"), "?", 0),
            stored(keys.proven(), "{}", 0),
        ];
        let [slot, extra] = &all_held(&kvs)[..] else { panic!("two turns") };
        assert_eq!(slot.encode().parse::<Value>().unwrap(), value.parse::<Value>().unwrap());
        assert_eq!((&slot.prefix[..], slot.is_extra()), (&b"/a#b/"[..], false));
        assert!(!slot.turn.is_blocking());
        assert!(extra.is_extra() && extra.turn.has_stopped() && extra.name == "~e");
    }
}
