//! Finds retained entries: the list of segments and a sparse index into them.
//!
//! An index point holds the offset of one entry. The following entries, up to the next point, are stored later in the
//! same segment. There is a point for the first entry of each segment, for the first entry after a truncation, and
//! about every 64 KiB. A truncation removes the points of the truncated entries, so a reader that starts from a point
//! never finds an entry that was overwritten later.

use std::collections::VecDeque;
use std::sync::Arc;

use super::segment::Segment;

const POINT_BYTES: u64 = 64 * 1024;

/// The position of one entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct IndexPoint {
    pub(super) index: u64,
    pub(super) sequence: u64,
    pub(super) offset: u64,
    /// Bytes of log before this entry, counted from the oldest segment that existed when the log was opened.
    pub(super) position: u64,
}

/// Segments and index. Changed by the writer, used by readers of old entries.
#[derive(Default)]
pub(super) struct SegmentIndex {
    pub(super) segments: VecDeque<Arc<Segment>>,
    points: VecDeque<IndexPoint>,
    /// The index that the next appended entry must have. An empty log accepts any index.
    pub(super) next_index: u64,
    /// The index after the last purged entry.
    pub(super) purged_next: u64,
    /// Set after a truncation: the next entry needs a point.
    point_due: bool,
}

impl SegmentIndex {
    /// Adds an entry. If the entry has the wrong index, returns `Err` with the index that was expected.
    pub(super) fn append(&mut self, entry: IndexPoint) -> Result<(), u64> {
        if let Some(last) = self.points.back() {
            if entry.index != self.next_index {
                return Err(self.next_index);
            }
            let near =
                entry.sequence == last.sequence && entry.position < last.position + POINT_BYTES;
            if self.point_due || !near {
                self.points.push_back(entry);
            }
        } else {
            if entry.index < self.purged_next {
                return Err(self.purged_next);
            }
            self.points.push_back(entry);
        }
        self.point_due = false;
        self.next_index = entry.index + 1;
        Ok(())
    }

    /// Removes the entries from `index` on.
    pub(super) fn truncate(&mut self, index: u64) {
        while self.points.back().is_some_and(|point| point.index >= index) {
            self.points.pop_back();
        }
        self.next_index = self.next_index.min(index).max(self.purged_next);
        if self.next_index <= self.purged_next {
            self.points.clear();
        }
        self.point_due = true;
    }

    /// Removes the entries before `next`.
    pub(super) fn purge(&mut self, next: u64) {
        self.purged_next = self.purged_next.max(next);
        self.next_index = self.next_index.max(next);
        if self.next_index <= self.purged_next {
            self.points.clear();
        }
        while self.points.get(1).is_some_and(|second| second.index <= self.purged_next) {
            self.points.pop_front();
        }
    }

    /// Removes and returns the oldest segments without retained entries. The active segment always stays.
    pub(super) fn take_unused(&mut self) -> Vec<Arc<Segment>> {
        let first_used = self.points.front().map_or(u64::MAX, |point| point.sequence);
        let mut unused = Vec::new();
        while self.segments.len() > 1 && self.segments[0].sequence < first_used {
            unused.extend(self.segments.pop_front());
        }
        unused
    }

    /// Locates entry `index`. Returns the segment and the offset at which to start reading, and the index after the
    /// last entry that can be read contiguously from that offset.
    pub(super) fn locate(&self, index: u64) -> Option<(Arc<Segment>, u64, u64)> {
        let after = self.points.partition_point(|point| point.index <= index);
        let point = self.points.get(after.checked_sub(1)?)?;
        let end = self.points.get(after).map_or(self.next_index, |next| next.index);
        if index < self.purged_next || index >= end {
            return None;
        }
        let first = self.segments.front()?.sequence;
        let segment = self.segments.get((point.sequence - first) as usize)?;
        Some((Arc::clone(segment), point.offset, end))
    }

    /// The position of the last index point at or before the oldest retained entry.
    pub(super) fn first_position(&self) -> Option<u64> {
        self.points.front().map(|point| point.position)
    }

    /// The log index of the first index point at or after `position`.
    pub(super) fn index_at(&self, position: u64) -> Option<u64> {
        let at = self.points.partition_point(|point| point.position < position);
        self.points.get(at).map(|point| point.index)
    }
}
