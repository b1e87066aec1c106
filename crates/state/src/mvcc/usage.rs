//! Running totals of the index, from which its memory follows.

use super::entry::KeyVersion;
use super::uncompacted::Uncompacted;
use crate::records;

/// An upper bound of the size of a record, besides the key and the value of its pair.
pub(crate) const RECORD_BYTES: u64 = 64;

/// The memory of an entry without its key and versions, and that of a version. Both include spare capacity.
const ENTRY_BYTES: u64 = 64;
const VERSION_BYTES: u64 = 48;
/// The storage's memory for the location of a long value.
const LOCATION_BYTES: u64 = 48;
/// The memory for attaching a key to a lease, besides another copy of the key.
const ATTACHMENT_BYTES: u64 = 104;

/// The memory of a live key, without its history and its cached pair.
pub(crate) fn key_memory_bytes(key: &[u8], has_lease: bool) -> u64 {
    let len = key.len() as u64;
    ENTRY_BYTES + VERSION_BYTES + len + if has_lease { ATTACHMENT_BYTES + len } else { 0 }
}

fn version_bytes(version: &KeyVersion) -> u64 {
    VERSION_BYTES + if records::is_short(version.len) { 0 } else { LOCATION_BYTES }
}

/// Totals of the index. All but `history_bytes` are a function of the log.
#[derive(Debug, Default)]
pub(crate) struct Usage {
    pub(crate) keys: u64,
    pub(crate) pair_bytes: u64,
    /// The sum of [`key_memory_bytes`].
    pub(crate) memory_bytes: u64,
    /// The part of it for keys with a lease.
    pub(crate) leased_memory_bytes: u64,
    /// The size of the tombstones that the end of all leases would write.
    pub(crate) leased_tombstone_bytes: u64,
    /// All other memory of the index, except for the cache.
    pub(crate) history_bytes: u64,
    /// The part of it that counts against the share of the history.
    pub(crate) uncompacted: Uncompacted,
}

impl Usage {
    /// Counts the version `after` of `key`. `before` is its predecessor, or the default if the entry is new.
    pub(super) fn add_version(&mut self, key: &[u8], before: &KeyVersion, after: &KeyVersion) {
        self.history_bytes += version_bytes(after);
        if before.main == 0 {
            self.history_bytes += ENTRY_BYTES + key.len() as u64;
        }
        self.count_live(key, before, -1);
        self.count_live(key, after, 1);
        self.count_uncompacted(key, before, after);
    }

    fn count_uncompacted(&mut self, key: &[u8], before: &KeyVersion, after: &KeyVersion) {
        let deleted_bytes = key_memory_bytes(key, false);
        if !after.is_live() {
            // A deletion cannot be refused, so it adds no more to the history than it takes from the data.
            self.uncompacted.replace(after.main, 0, deleted_bytes);
        } else if after.version > 1 {
            self.uncompacted.replace(after.main, 0, version_bytes(after));
        } else if before.main != 0 && !before.is_live() {
            // The entry counts as data again. Its last write and its tombstone remain history.
            self.uncompacted.replace(before.main, deleted_bytes, 2 * VERSION_BYTES);
        }
    }

    fn count_live(&mut self, key: &[u8], version: &KeyVersion, sign: i64) {
        if !version.is_live() {
            return;
        }
        let add = |total: &mut u64, sign: i64, amount: u64| {
            *total = total.wrapping_add_signed(sign * amount.cast_signed());
        };
        add(&mut self.keys, sign, 1);
        add(&mut self.pair_bytes, sign, version.len.into());
        add(&mut self.memory_bytes, sign, key_memory_bytes(key, version.has_lease()));
        add(&mut self.history_bytes, -sign, key_memory_bytes(key, false));
        if version.has_lease() {
            add(&mut self.leased_memory_bytes, sign, key_memory_bytes(key, true));
            add(&mut self.leased_tombstone_bytes, sign, RECORD_BYTES + key.len() as u64);
        }
    }

    /// Subtracts a compacted version.
    pub(super) fn remove_version(&mut self, version: &KeyVersion) {
        self.history_bytes -= version_bytes(version);
    }

    /// Subtracts an entry that has no version left.
    pub(super) fn remove_entry(&mut self, key: &[u8]) {
        self.history_bytes -= ENTRY_BYTES + key.len() as u64;
    }
}
