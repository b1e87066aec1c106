//! The memory of values, which counts against the share, and the size of their unsaved records.
//!
//! `maxmemory` applies to a smaller figure, `Entry::bytes`, which cannot change because old log entries depend on it.
//!
//! **Invariant:** a footprint is the same after a restart, so it is computed from lengths and never from capacities.

use std::ops::{Add, Sub};

/// What a record takes besides its content: its storage key, its header, and the removal of its predecessor.
pub(super) const RECORD_BYTES: usize = 64;

/// Removals from a collection are *bulk removals* once its unsaved records exceed this size. They may touch every part,
/// and all records of a log entry are in memory at once. So they write tombstones instead of whole parts.
pub(super) const BULK_BYTES: usize = 8 * 1024;
/// A bulk removal still rewrites a part that has shrunk by this factor. That bounds both the records of the log
/// entry and the removed data on the disk.
pub(super) const BULK_REWRITE_FACTOR: usize = 8;

/// The space that data takes.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Footprint {
    /// Its memory, including the overhead of the allocator.
    pub(crate) memory: usize,
    /// The size of the records that saving it would write.
    pub(crate) unsaved: usize,
}

impl Footprint {
    /// Memory that has no records.
    pub(super) fn of_memory(memory: usize) -> Footprint {
        Footprint { memory, unsaved: 0 }
    }
}

impl Add for Footprint {
    type Output = Footprint;

    fn add(self, other: Footprint) -> Footprint {
        Footprint { memory: self.memory + other.memory, unsaved: self.unsaved + other.unsaved }
    }
}

impl Sub for Footprint {
    type Output = Footprint;

    fn sub(self, other: Footprint) -> Footprint {
        Footprint { memory: self.memory - other.memory, unsaved: self.unsaved - other.unsaved }
    }
}

/// The memory of one allocation. The allocator has four sizes for each power of two.
pub(super) fn allocation(bytes: usize) -> usize {
    let mask = (1 << (bytes.max(64).ilog2() - 2)) - 1;
    (bytes + mask) & !mask
}

/// The memory of allocations of `bytes` in total, each of which is rounded up by at most a quarter.
pub(super) fn allocations(bytes: usize) -> usize {
    bytes + bytes / 6
}

/// The capacity to shrink an array to after a removal, so that its memory stays proportional to its length.
pub(super) fn trimmed(len: usize, capacity: usize) -> usize {
    if capacity > 5 * len / 2 + 4 { len + len / 4 + 1 } else { capacity }
}
