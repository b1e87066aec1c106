//! An upper bound of the disk space that the writer thread needs until its next flush is complete.
//!
//! A flush writes a copy of each changed leaf, and frees the leaf's old slot (its place in sled's files) only
//! afterwards. So even a removal needs space. The estimate looks up the affected leaves only while disk space is short,
//! because the lookup requires reading all of sled's metadata.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorate_space::stored_bytes;

use super::database::LEAF_FANOUT;
use super::layout::METADATA;
use super::queue::Commit;
use super::segments::{self, TOMBSTONE_BYTES};
use super::slots::{Slot, SlotMap};
use super::usage::disk_bytes;
use super::values::{VALUE_OVERHEAD_BYTES, is_value_key};

/// The bytes that even the smallest flush may write: the leaf with the sequence number, a frame of metadata, and the
/// manifest.
const FLUSH_BYTES_MIN: u64 = 256 * 1024;

/// The maximum overhead of a pair in a leaf or in a block of a segment.
const PAIR_OVERHEAD_BYTES: usize = 20;

/// The disk space that the commits since the last flush need.
#[derive(Clone, Default)]
pub(super) struct Estimate {
    /// The slot of each leaf as of the last flush. `None` unless disk space was short at that flush.
    slots: Option<Arc<SlotMap>>,
    changed: BTreeSet<Slot>,
    /// The bytes that the flush writes even if there are no commits.
    fixed_bytes: u64,
    leaf_bytes: u64,
    /// The space for append-only pairs and long values. They are written when their commit is applied, not by the
    /// flush.
    appended_bytes: u64,
}

impl Estimate {
    /// Starts a new estimate after a flush. `slots` maps each leaf to its slot after that flush. `has_holes` means that
    /// holes were punched, so free slots take no disk space.
    pub(super) fn new(
        database_dir: &Path,
        slots: SlotMap,
        has_holes: bool,
    ) -> io::Result<Estimate> {
        let moved_bytes = if has_holes { slots.moved_bytes() } else { 0 };
        let fixed_bytes = metadata_bytes(database_dir)? + moved_bytes;
        Ok(Estimate { slots: Some(Arc::new(slots)), fixed_bytes, ..Estimate::default() })
    }

    /// The space for everything that is yet to be written.
    pub(super) fn bytes(&self) -> u64 {
        FLUSH_BYTES_MIN + self.fixed_bytes + self.commit_bytes()
    }

    /// The part of the estimate that commits have caused.
    pub(super) fn commit_bytes(&self) -> u64 {
        self.leaf_bytes + self.appended_bytes
    }

    /// Records that the append-only pairs and the long values have been written.
    pub(super) fn mark_applied(&mut self) {
        self.appended_bytes = 0;
    }

    /// Returns this estimate plus the space to rewrite `bytes` bytes of leaves.
    pub(super) fn with_leaves(&self, bytes: u64) -> Estimate {
        Estimate { leaf_bytes: self.leaf_bytes + stored_bytes(bytes), ..self.clone() }
    }

    /// Returns this estimate plus the space to apply `commits`.
    pub(super) fn with(&self, commits: &[Commit]) -> Estimate {
        let mut estimate = self.clone();
        let mut put_bytes = 0;
        for commit in commits {
            for (key, value) in &commit.batch.writes {
                if let Some(value) = estimate.add(key, value.as_ref()) {
                    put_bytes += key.len() + value.len() + PAIR_OVERHEAD_BYTES;
                }
            }
            if self.slots.is_none() {
                put_bytes += commit.batch.background_bytes;
            }
        }
        estimate.leaf_bytes += stored_bytes(put_bytes as u64);
        estimate
    }

    /// Like [`Estimate::with`], but slower and more accurate: it compresses the leaves, and skips pairs that `commits`
    /// insert and then remove again. The result is valid only if all of `commits` are applied together.
    pub(super) fn with_net(&self, commits: &[Commit]) -> Estimate {
        let mut writes = BTreeMap::new();
        for (key, value) in commits.iter().flat_map(|commit| &commit.batch.writes) {
            writes.insert(key, value.as_ref());
        }
        let mut estimate = self.clone();
        let puts =
            writes.into_iter().filter_map(|(key, value)| Some((key, estimate.add(key, value)?)));
        let puts: Vec<(&Bytes, &Bytes)> = puts.collect();
        // Assume half-full leaves, as they are right after a split.
        for pairs in puts.chunks(LEAF_FANOUT / 2) {
            let parts: Vec<&[u8]> =
                pairs.iter().flat_map(|(key, value)| [&key[..], value]).collect();
            let leaf = parts.concat();
            let bytes = zstd::bulk::compress(&leaf, 1).map_or(leaf.len(), |leaf| leaf.len());
            estimate.leaf_bytes += stored_bytes((bytes + pairs.len() * PAIR_OVERHEAD_BYTES) as u64);
        }
        estimate
    }

    /// Adds a write to the estimate. Returns the value if it will be stored in a leaf; the caller must then add the
    /// value's size.
    fn add<'v>(&mut self, key: &[u8], value: Option<&'v Bytes>) -> Option<&'v Bytes> {
        if segments::is_append_only(key) {
            let bytes = value.map(|value| (value.len() + PAIR_OVERHEAD_BYTES + 1) as u64);
            self.appended_bytes += bytes.unwrap_or(TOMBSTONE_BYTES);
            return None;
        }
        if is_value_key(key) {
            self.appended_bytes +=
                value.map_or(0, |value| value.len() + VALUE_OVERHEAD_BYTES) as u64;
            return None;
        }
        if let Some((slot, bytes)) = self.slots.as_ref().and_then(|slots| slots.slot_of(key))
            && self.changed.insert(slot)
        {
            self.leaf_bytes += bytes;
        }
        value
    }
}

/// The space for a new snapshot of sled's metadata. sled writes such a snapshot at every open, and from time to time
/// while it runs.
pub(super) fn metadata_bytes(database_dir: &Path) -> io::Result<u64> {
    disk_bytes(&database_dir.join(METADATA))
}
