//! The undo frames of a table.
//!
//! A bucket is copied before its first insertion or replacement, so that repeated changes cost nothing more. Removals
//! are logged instead, because a removal of a tenth of the elements touches most buckets.
//!
//! **Invariant:** nothing is logged for a bucket once it is copied. So undoing restores the copies, and then reverts
//! the log from its end.

use std::collections::BTreeMap;

use super::{Bucket, Frame, HASH_BITS, Named, REMOVAL_BYTES, Removal, Table, split_from};
use crate::keyspace::frames::{Epoch, Exchanged};
use crate::meter;

/// The number of removals in a block of the log. A single array would be in memory twice while it grows.
const BLOCK_REMOVALS: usize = 1024;

impl<T: Named + Clone> Table<T> {
    /// See [`Epoch::has_cheap_removals`]. False without a frame.
    pub(crate) fn has_cheap_removals(&self) -> bool {
        self.frames.last().is_some_and(|frame| frame.epoch.has_cheap_removals())
    }

    /// Copies a bucket into the top frame, unless the frame already has it.
    pub(super) fn copy_for_undo(&mut self, bucket: usize) {
        if let Some(frame) = self.frames.top().filter(|frame| bucket < frame.buckets) {
            frame.copies.entry(bucket).or_insert_with(|| {
                meter::keep(128 + 48 * self.buckets[bucket].items.len());
                self.buckets[bucket].clone()
            });
        }
    }

    /// Returns true if a removal that changes `buckets` has to be logged. Otherwise copies them as needed.
    pub(super) fn prepare_removal(&mut self, buckets: &[usize]) -> bool {
        let Some(frame) = self.frames.last() else { return false };
        let is_uncopied = |at: &usize| *at < frame.buckets && !frame.copies.contains_key(at);
        if frame.epoch.has_cheap_removals() && buckets.iter().all(is_uncopied) {
            return true;
        }
        buckets.iter().for_each(|at| self.copy_for_undo(*at));
        false
    }

    pub(super) fn log(&mut self, removal: Removal<T>) {
        meter::keep(REMOVAL_BYTES);
        let log = &mut self.frames.top().expect("the removal was prepared").log;
        match log.last_mut().filter(|block| block.len() < BLOCK_REMOVALS) {
            Some(block) => block.push(removal),
            None => log.push(vec![removal]),
        }
    }

    /// As [`Undoable::begin_frame`](crate::keyspace::frames::Undoable::begin_frame).
    pub(crate) fn begin_frame(&mut self, epoch: Epoch) {
        self.frames.push(Frame {
            epoch,
            len: self.len,
            buckets: self.buckets.len(),
            changed: self.changed.as_ref().map_or(0, Vec::len),
            emptied: self.emptied.len(),
            unsaved: self.unsaved,
            copies: BTreeMap::new(),
            log: Vec::new(),
        });
    }

    /// As [`Undoable::undo_frame`](crate::keyspace::frames::Undoable::undo_frame).
    pub(crate) fn undo_frame(&mut self) -> Exchanged<T> {
        let frame = self.frames.pop();
        let mut removed = self.buckets.split_off(frame.buckets.min(self.buckets.len()));
        self.buckets.resize_with(frame.buckets, Bucket::default);
        let mut restored = Vec::new();
        for (at, bucket) in frame.copies {
            restored.extend(bucket.items.iter().map(|item| item.it.clone()));
            removed.push(std::mem::replace(&mut self.buckets[at], bucket));
        }
        restored.reserve_exact(frame.log.iter().map(Vec::len).sum());
        for removal in frame.log.into_iter().flatten().rev() {
            if let Removal::Item { item, .. } = &removal {
                restored.push(item.it.clone());
            }
            self.revert(removal);
        }
        self.len = frame.len;
        self.unsaved = frame.unsaved;
        self.changed.iter_mut().for_each(|changed| changed.truncate(frame.changed));
        self.emptied.truncate(frame.emptied);
        let removed = removed.into_iter().flat_map(|bucket| bucket.items);
        Exchanged { removed: removed.map(|item| item.it).collect(), restored }
    }

    fn revert(&mut self, removal: Removal<T>) {
        match removal {
            Removal::Item { bucket, item, unsaved, tombstone } => {
                let Bucket { items, records } = &mut self.buckets[bucket as usize];
                let at = items.partition_point(|other| {
                    (other.hash, other.it.name()) < (item.hash, item.it.name())
                });
                items.reserve_exact(1);
                items.insert(at, item);
                records.unsaved = unsaved;
                records.removed &= !tombstone.map_or(0, |bit| 1 << bit);
            }
            Removal::Bucket { bucket, records, unsaved } => {
                // The two buckets differ in this bit of their hashes.
                let bit = 1 << (HASH_BITS - 1 - bucket.ilog2());
                let merged = &mut self.buckets[split_from(bucket as usize)];
                let items = merged
                    .items
                    .split_off(merged.items.partition_point(|item| item.hash & bit == 0));
                merged.records.unsaved = unsaved;
                self.buckets[bucket as usize] = Bucket { items, records };
            }
        }
    }

    /// As [`Undoable::drop_frames`](crate::keyspace::frames::Undoable::drop_frames).
    pub(crate) fn drop_frames(&mut self) {
        self.frames.take();
    }
}
