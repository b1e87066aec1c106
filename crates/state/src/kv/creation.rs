//! Looks up keys by create revision, for locks and elections.
//!
//! The waiters of a lock are keys with a common prefix, ordered by create revision. These lookups need only the index:
//! they read no values and sort nothing.

use super::key_range::KeyRange;
use crate::State;
use crate::mvcc::creation_bounds::ByCreation;

/// A live key and its create revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreatedKey {
    /// The key.
    pub key: Vec<u8>,
    /// The revision that created the key.
    pub create_revision: i64,
}

impl State {
    /// The create revision of `key`; `None` if the key does not exist.
    pub fn create_revision(&self, key: &[u8]) -> Option<i64> {
        let latest = self.index.get(key)?.latest();
        latest.is_live().then_some(latest.create_revision)
    }

    /// The live key of `range` with the lowest create revision. It is the key that etcd's `WithFirstCreate` selects.
    pub fn first_created(&self, range: KeyRange<'_>) -> Option<CreatedKey> {
        self.find(range, ByCreation::First)
    }

    /// The live key of `range` with the highest create revision below `revision`.
    pub fn last_created_before(&self, range: KeyRange<'_>, revision: i64) -> Option<CreatedKey> {
        self.find(range, ByCreation::LastBefore(revision))
    }

    fn find(&self, range: KeyRange<'_>, order: ByCreation) -> Option<CreatedKey> {
        let entry = self.index.find(range, order)?;
        Some(CreatedKey {
            key: entry.key().to_vec(),
            create_revision: entry.latest().create_revision,
        })
    }
}
