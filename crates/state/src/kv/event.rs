//! Events: changes of keys, as delivered to watchers.

use bytes::Bytes;

use crate::revision::Revision;

/// The kind of a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventKind {
    /// The key was written.
    Put,
    /// The key was deleted.
    Delete,
}

/// A change of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// The kind of the change.
    pub kind: EventKind,
    /// The key; shares the bytes of `kv`.
    pub key: Bytes,
    /// The encoded `mvccpb.KeyValue`. For a delete it holds only the key and the mod revision.
    pub kv: Bytes,
    /// The revision of the change.
    pub revision: Revision,
    /// The revision that created the key; 0 for a delete.
    pub create_revision: i64,
    /// The number of writes since the key was created; 0 for a delete.
    pub version: i64,
    /// The revision at which the key's previous value was written. `None` if the key did not exist, or if that revision
    /// has not been looked up yet.
    pub prev: Option<Revision>,
    /// The encoded `mvccpb.KeyValue` with the previous value, if it is in memory.
    pub prev_kv: Option<Bytes>,
}

impl Event {
    /// Whether the change created the key.
    pub fn is_create(&self) -> bool {
        self.kind == EventKind::Put && self.version == 1
    }
}
