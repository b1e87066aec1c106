//! The decoded keys of a prefix at one revision.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::rollout::Version;

/// The content of a [`View`](crate::View) at one revision. It never contains only a part of a transaction.
///
/// The *name* of a key is what follows the prefix.
#[derive(Debug)]
pub struct Snapshot<T> {
    pub(crate) prefix: Bytes,
    pub(crate) revision: i64,
    /// See [`Version::revision`].
    pub(crate) changed_at: i64,
    /// The incarnation of the cluster from which the keys were read.
    pub(crate) incarnation: Option<u64>,
    values: BTreeMap<String, Arc<T>>,
    errors: BTreeMap<Bytes, DecodeError>,
}

/// A value that cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {reason}")]
#[non_exhaustive]
pub struct DecodeError {
    /// The key with its prefix. Bytes that are not UTF-8 are escaped.
    pub key: String,
    /// The decoder's message.
    pub reason: String,
}

/// The new state of a key: decoded, undecodable, or `None` if it was deleted.
pub(crate) type Decoded<T> = Option<Result<T, String>>;

impl<T> Snapshot<T> {
    pub(crate) fn new(prefix: Bytes, revision: i64) -> Self {
        Self {
            prefix,
            revision,
            changed_at: 0,
            incarnation: None,
            values: BTreeMap::new(),
            errors: BTreeMap::new(),
        }
    }

    /// The revision at which the keys had these values.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// Identifies these settings to a [`Reporter`](crate::rollout::Reporter).
    pub fn version(&self) -> Version {
        Version { revision: self.changed_at, keys: (self.values.len() + self.errors.len()) as u64 }
    }

    /// The value with this name; `None` if the key does not exist, or is among the [errors](Snapshot::errors).
    pub fn get(&self, name: &str) -> Option<&T> {
        self.values.get(name).map(Arc::as_ref)
    }

    /// The names and values, in the order of the names.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &T)> {
        self.values.iter().map(|(name, value)| (&name[..], value.as_ref()))
    }

    /// The number of decoded values.
    pub fn len(&self) -> usize {
        self.values.len()
    }

    /// Whether there is no decoded value.
    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// The keys whose values cannot be decoded, or whose names are not UTF-8. To ignore a bad change, keep using the
    /// previous snapshot until there are no errors.
    pub fn errors(&self) -> impl ExactSizeIterator<Item = &DecodeError> {
        self.errors.values()
    }

    /// Replaces the state of a key, which must begin with the prefix.
    pub(crate) fn set(&mut self, key: &[u8], decoded: Decoded<T>) {
        let name = str::from_utf8(&key[self.prefix.len()..]);
        self.errors.remove(key);
        if let Ok(name) = name {
            self.values.remove(name);
        }
        let reason = match (name, decoded) {
            (_, None) => return,
            (Ok(name), Some(Ok(value))) => {
                self.values.insert(name.to_owned(), Arc::new(value));
                return;
            }
            (Ok(_), Some(Err(reason))) => reason,
            (Err(_), Some(_)) => "the key is not UTF-8".to_owned(),
        };
        // Copy the key, because it is a slice of the response and would keep the whole response in memory.
        self.errors.insert(Bytes::copy_from_slice(key), DecodeError { key: escaped(key), reason });
    }
}

/// Clones share the values, so `T` need not implement `Clone`.
impl<T> Clone for Snapshot<T> {
    fn clone(&self) -> Self {
        Self {
            prefix: self.prefix.clone(),
            revision: self.revision,
            changed_at: self.changed_at,
            incarnation: self.incarnation,
            values: self.values.clone(),
            errors: self.errors.clone(),
        }
    }
}

/// A key as text.
pub(crate) fn escaped(key: &[u8]) -> String {
    let mut text = String::new();
    for chunk in key.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    text
}
