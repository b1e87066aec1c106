//! Tracks the versions of removed keys for WATCH. A missing key has no version of its own. Without this table, WATCH
//! could not tell whether a key was created and deleted again while it was being watched.

use super::metadata::Metadata;

/// The number of buckets that names are hashed into. A collision only makes a client retry its transaction.
const BUCKETS: usize = 1 << 14;

/// The versions of removed keys. The table covers only the commands that this member has executed since it loaded the
/// keys. So it differs between members, and must not be used to apply log entries.
#[derive(Debug)]
pub(super) struct Removals {
    /// A bound that applies to all names, in addition to `newest`: every missing key may have had a version up to this
    /// one.
    any: u64,
    /// By bucket, the highest version of a removed key. Empty before the first removal.
    newest: Vec<u64>,
}

impl Removals {
    /// Starts tracking at the state that `metadata` describes. Nothing is known about earlier removals, so any missing
    /// key may have had any earlier version.
    pub(super) fn since(metadata: &Metadata) -> Removals {
        Removals { any: metadata.next_slot.saturating_sub(1), newest: Vec::new() }
    }

    /// Records the removal of a key with this hash and version from database `number`.
    pub(super) fn note(&mut self, number: usize, hash: u64, version: u64) {
        if self.newest.is_empty() {
            self.newest = vec![0; BUCKETS];
        }
        let newest = &mut self.newest[bucket(number, hash)];
        *newest = version.max(*newest);
    }

    /// Records the removal of many keys, whose versions are at most `version`.
    pub(super) fn note_all(&mut self, version: u64) {
        self.any = version.max(self.any);
    }

    /// Forgets all versions from `slot` on. These versions were rolled back and will be reused.
    pub(super) fn forget_from(&mut self, slot: u64) {
        for version in self.newest.iter_mut().chain([&mut self.any]) {
            *version = (*version).min(slot - 1);
        }
    }

    /// The highest version that a missing key may have had.
    pub(super) fn newest(&self, number: usize, hash: u64) -> u64 {
        self.newest.get(bucket(number, hash)).map_or(self.any, |newest| self.any.max(*newest))
    }
}

fn bucket(number: usize, hash: u64) -> usize {
    (hash as usize).wrapping_add(number) % BUCKETS
}
