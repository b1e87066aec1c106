//! Recent commits that are not in sled yet. Reads check this map first.
//!
//! Each entry has the sequence number of the commit that wrote it. After the writer has applied a group of commits to
//! sled, it removes their entries from the overlay. If a later commit has written the same key again, the writer keeps
//! that key's entry, so a read never falls back to an older value in sled.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;

use super::segments;
use crate::Batch;

/// A pending write; `value` is `None` for a removal.
#[derive(Debug)]
struct Entry {
    seq: u64,
    value: Option<Bytes>,
}

/// The newest pending write of each key.
#[derive(Debug, Default)]
pub(super) struct Overlay {
    entries: BTreeMap<Bytes, Entry>,
}

impl Overlay {
    /// Adds the writes of commit `seq`, except for append-only pairs, which are not stored in sled. `seq` must be
    /// larger than that of any earlier commit.
    pub(super) fn commit(&mut self, seq: u64, batch: &Batch) {
        for (key, value) in batch.writes.iter().filter(|(key, _)| !segments::is_append_only(key)) {
            let pending = Entry { seq, value: value.clone() };
            if let Some(older) = self.entries.insert(key.clone(), pending) {
                assert!(older.seq <= seq, "commits must reach the overlay in order");
            }
        }
    }

    /// The pending write of `key`: `Some(None)` is a removal, `None` means that sled has the newest value.
    pub(super) fn get(&self, key: &[u8]) -> Option<Option<Bytes>> {
        self.entries.get(key).map(|pending| pending.value.clone())
    }

    /// The pending writes with `start <= key < end`, in key order.
    pub(super) fn range(&self, start: &[u8], end: &[u8]) -> Vec<(Bytes, Option<Bytes>)> {
        let bounds = (Bound::Included(start), Bound::Excluded(end));
        let entries = self.entries.range::<[u8], _>(bounds);
        entries.map(|(key, pending)| (key.clone(), pending.value.clone())).collect()
    }

    /// Removes the writes that have reached sled. `applied` lists each write's key and the sequence number of its
    /// commit.
    pub(super) fn prune(&mut self, applied: &[(Bytes, u64)]) {
        for (key, seq) in applied {
            if self.entries.get(key).is_some_and(|pending| pending.seq == *seq) {
                self.entries.remove(key);
            }
        }
    }

    /// Number of keys with a pending write.
    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &'static str, value: &'static str) -> Batch {
        let mut batch = Batch::default();
        batch.put(key, value);
        batch
    }

    #[test]
    fn prune_keeps_writes_of_later_commits() {
        let mut overlay = Overlay::default();
        overlay.commit(1, &put("a", "old"));
        overlay.commit(2, &put("a", "new"));
        overlay.prune(&[(Bytes::from("a"), 1)]);
        assert_eq!(overlay.get(b"a"), Some(Some(Bytes::from("new"))));
        overlay.prune(&[(Bytes::from("a"), 2)]);
        assert_eq!(overlay.get(b"a"), None);
        assert_eq!(overlay.len(), 0);
    }
}
