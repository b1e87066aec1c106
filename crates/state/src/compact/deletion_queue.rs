//! Records that a compaction will delete, ordered by revision.
//!
//! The index scan finds these records in key order, and there may be one record for each revision that was ever
//! written. Most records are short and are the only record of their revision. Such records are kept in a compressed
//! bitmap, where each takes between one bit and two bytes.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use roaring::RoaringTreemap;

use crate::records;
use crate::revision::Revision;

/// The maximum number of records that are not in the bitmap, at 24 bytes each.
const OTHERS_MAX: usize = 1 << 20;

/// A priority queue of records and their lengths.
#[derive(Debug, Default)]
pub(super) struct DeletionQueue {
    /// The queued records that are short (stored without chunks) and are the first record of their revision. The bitmap
    /// holds their main revisions.
    short_firsts: RoaringTreemap,
    /// All other queued records.
    others: BinaryHeap<Reverse<(Revision, u32)>>,
}

impl DeletionQueue {
    /// Adds the record at `revision`, whose pair has `len` bytes. The record must not be in the queue already.
    pub(super) fn add(&mut self, revision: Revision, len: u32) {
        match u64::try_from(revision.main) {
            Ok(main) if revision.sub == 0 && records::is_short(len) => {
                self.short_firsts.insert(main);
            }
            _ => self.others.push(Reverse((revision, len))),
        }
    }

    /// Removes and returns the record with the lowest revision, together with the length to pass to
    /// [`records::remove`].
    pub(super) fn take_first(&mut self) -> Option<(Revision, u32)> {
        let short = self.short_firsts.min();
        let first = short.and_then(|main| i64::try_from(main).ok()).map(Revision::first);
        let other = self.others.peek().map(|Reverse((revision, _))| *revision);
        match (first, other) {
            (Some(first), other) if other.is_none_or(|other| first < other) => {
                self.short_firsts.remove(short.expect("it is the minimum"));
                Some((first, 0))
            }
            _ => self.others.pop().map(|Reverse(record)| record),
        }
    }

    /// Whether records must be deleted before more are added.
    pub(super) fn is_full(&self) -> bool {
        self.others.len() >= OTHERS_MAX
    }

    /// The number of records.
    pub(super) fn len(&self) -> u64 {
        self.short_firsts.len() + self.others.len() as u64
    }

    pub(super) fn is_empty(&self) -> bool {
        self.short_firsts.is_empty() && self.others.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_ordered_by_revision() {
        let mut doomed = DeletionQueue::default();
        let long = 1 << 20;
        let at = |main, sub| Revision { main, sub };
        for (revision, len) in
            [(at(9, 0), 10), (at(3, 1), 10), (at(3, 0), 10), (at(7, 0), long), (at(3, 2), 10)]
        {
            doomed.add(revision, len);
        }
        let mut left = Vec::new();
        while let Some(record) = doomed.take_first() {
            left.push(record);
        }
        let expected =
            [(at(3, 0), 0), (at(3, 1), 10), (at(3, 2), 10), (at(7, 0), long), (at(9, 0), 0)];
        assert_eq!(left, expected);
        assert!(doomed.is_empty());
    }
}
