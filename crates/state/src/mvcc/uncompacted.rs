//! The memory that each revision above the compact revision has added to the history.
//!
//! Members remove compacted versions at their own pace, so the size of the index cannot decide whether a write is
//! refused. This total can: it falls when the compaction is applied, and it is rebuilt from records that every member
//! has.

use std::collections::BTreeMap;

/// The number of revisions that share a block.
const BLOCK_REVISIONS: i64 = 1024;

/// Sizes are rounded down to multiples of this, so that four bytes count up to 64 GiB for a revision.
const UNIT_BYTES: u64 = 16;

/// The memory of the history that is not compacted, by revision.
#[derive(Debug, Default)]
pub(crate) struct Uncompacted {
    compact_revision: i64,
    /// The blocks by their first revision. A map, because a restore can skip any number of revisions.
    blocks: BTreeMap<i64, Block>,
    units: u64,
}

#[derive(Debug)]
struct Block {
    revisions: Box<[u32; BLOCK_REVISIONS as usize]>,
    /// The sum of `revisions`, so that a compaction need not read them.
    units: u64,
}

impl Uncompacted {
    /// The memory that a compaction at the current revision would release.
    pub(crate) fn bytes(&self) -> u64 {
        self.units * UNIT_BYTES
    }

    /// The first revision at which a compaction would release at least half of the memory; `None` if there is none.
    pub(crate) fn middle(&self) -> Option<i64> {
        let mut left = self.units.div_ceil(2);
        for (first, block) in self.blocks.iter().filter(|(_, block)| block.units > 0) {
            if block.units < left {
                left -= block.units;
                continue;
            }
            for (revision, units) in (*first..).zip(block.revisions.iter()) {
                left = left.saturating_sub(u64::from(*units));
                if left == 0 {
                    return Some(revision);
                }
            }
        }
        None
    }

    /// Replaces `old_bytes` of `revision` with `new_bytes`, unless the revision is compacted.
    pub(super) fn replace(&mut self, revision: i64, old_bytes: u64, new_bytes: u64) {
        if revision <= self.compact_revision {
            return;
        }
        let offset = revision % BLOCK_REVISIONS;
        let empty = || Block { revisions: Box::new([0; _]), units: 0 };
        let block = self.blocks.entry(revision - offset).or_insert_with(empty);
        let slot = &mut block.revisions[offset as usize];
        let before = u64::from(*slot);
        // Wrap rather than saturate, so that the result does not depend on the order in which records are loaded.
        *slot = (before + new_bytes / UNIT_BYTES).wrapping_sub(old_bytes / UNIT_BYTES) as u32;
        block.units = block.units - before + u64::from(*slot);
        self.units = self.units - before + u64::from(*slot);
    }

    /// Forgets the revisions up to and including `revision`.
    pub(super) fn compact(&mut self, revision: i64) {
        self.compact_revision = revision;
        while let Some(mut first) = self.blocks.first_entry().filter(|it| *it.key() <= revision) {
            let offset = revision - first.key();
            if offset < BLOCK_REVISIONS {
                let block = first.get_mut();
                let compacted = block.revisions[..=offset as usize].iter_mut();
                let units: u64 = compacted.map(|slot| u64::from(std::mem::take(slot))).sum();
                block.units -= units;
                self.units -= units;
                return;
            }
            self.units -= first.remove().units;
        }
        debug_assert!(!self.blocks.is_empty() || self.units == 0, "each unit is in a block");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn middle_halves_the_memory_until_none_is_left() {
        let mut history = Uncompacted::default();
        (1..=3000).for_each(|revision| history.replace(revision, 0, 48));
        history.replace(1 << 40, 0, 48 * 1000);
        for middle in [2000, 3000, 1 << 40] {
            assert_eq!(history.middle(), Some(middle));
            history.compact(middle);
        }
        assert_eq!(history.middle(), None);
    }

    #[test]
    fn compaction_forgets_exactly_its_revisions() {
        let mut history = Uncompacted::default();
        (1..=5000).for_each(|revision| history.replace(revision, 0, 48));
        for revision in [1, 1022, 1023, 1024, 4096, 5000] {
            history.compact(revision);
            history.replace(revision, 48, 96);
            assert_eq!(history.bytes(), 48 * (5000 - revision.unsigned_abs()));
        }
    }
}
