//! A key with its value and revisions.

use std::str::Utf8Error;

use bytes::Bytes;
use quorate_proto::mvccpb;
use serde::de::DeserializeOwned;

/// A key with its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyValue {
    /// The key, which is never empty.
    pub key: Bytes,
    /// The value, which may be empty.
    pub value: Bytes,
    /// The revision that created the key.
    pub create_revision: i64,
    /// The revision of the last change. Pass it to [`Client::compare_and_swap`](crate::Client::compare_and_swap).
    pub mod_revision: i64,
    /// The number of writes since the key was created, starting at 1.
    pub version: i64,
    /// The lease that the key is attached to; 0 if there is none. The key is deleted when the lease ends.
    pub lease: i64,
}

impl KeyValue {
    /// The key as text.
    pub fn key_str(&self) -> Result<&str, Utf8Error> {
        str::from_utf8(&self.key)
    }

    /// The value as text.
    pub fn value_str(&self) -> Result<&str, Utf8Error> {
        str::from_utf8(&self.value)
    }

    /// Decodes the value as JSON.
    pub fn json<T: DeserializeOwned>(&self) -> serde_json::Result<T> {
        from_json(&self.value)
    }
}

impl From<mvccpb::KeyValue> for KeyValue {
    fn from(kv: mvccpb::KeyValue) -> Self {
        let mvccpb::KeyValue { key, value, create_revision, mod_revision, version, lease } = kv;
        Self { key, value, create_revision, mod_revision, version, lease }
    }
}

/// Decodes JSON. A byte order mark is skipped, because values often come from files.
pub(crate) fn from_json<T: DeserializeOwned>(value: &[u8]) -> serde_json::Result<T> {
    serde_json::from_slice(value.strip_prefix("\u{feff}".as_bytes()).unwrap_or(value))
}

/// Copies a key or a value into a request.
pub(crate) fn bytes(data: impl AsRef<[u8]>) -> Bytes {
    Bytes::copy_from_slice(data.as_ref())
}
