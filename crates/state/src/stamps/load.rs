//! Reads the stamps (the time and author of each revision) at startup, and reconciles them with the stored records.
//!
//! Stamps and records can disagree after an import: a backup has all stamps, but lacks the records that a compaction
//! was about to delete.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use quorate_storage::{Backend, Batch, StorageError};

use super::block::{BLOCK_REVISIONS, Block};
use super::{Messages, Stamps, place};
use crate::schema::{self, damaged};

/// Counts the records of each revision while the state is opened.
pub(crate) struct StampLoader {
    stamps: Stamps,
    /// The numbers of the blocks for which no record has been seen yet.
    unseen: BTreeSet<i64>,
    /// The block whose records are being counted.
    number: i64,
    records: [u64; BLOCK_REVISIONS as usize],
    corrections: Batch,
}

impl StampLoader {
    pub(crate) fn read(backend: &dyn Backend) -> Result<StampLoader, StorageError> {
        let mut stamps = Stamps { messages: Messages::read(backend)?, ..Stamps::default() };
        let mut is_malformed = false;
        let (start, end) = schema::stamps_keys();
        backend.scan(start, end, &mut |key, block| {
            match schema::stamps_number(key).zip(Block::parse(block)) {
                Some((number, block)) => _ = stamps.blocks.insert(number, block),
                None => is_malformed = true,
            }
            ControlFlow::Continue(())
        })?;
        if is_malformed {
            return Err(damaged("the times and authors of revisions are malformed"));
        }
        let unseen = stamps.blocks.keys().copied().collect();
        let records = [0; BLOCK_REVISIONS as usize];
        Ok(StampLoader { stamps, unseen, number: 0, records, corrections: Batch::default() })
    }

    /// Counts a record of `revision`. The records must come in order.
    pub(crate) fn note_record(&mut self, revision: i64) {
        let (number, offset) = place(revision);
        if number != self.number {
            self.finish_block();
            self.number = number;
        }
        self.records[usize::from(offset)] += 1;
    }

    fn finish_block(&mut self) {
        if self.unseen.remove(&self.number) {
            let StampLoader { stamps, number, records, corrections, .. } = self;
            stamps.recount(*number, |row| records[usize::from(row.offset)], corrections);
        }
        self.records.fill(0);
    }

    /// Returns the stamps of a state at `revision`. If stamps had to be corrected to match the records, also commits
    /// the corrections.
    pub(crate) fn finish(
        mut self,
        backend: &dyn Backend,
        revision: i64,
    ) -> Result<Stamps, StorageError> {
        self.finish_block();
        let StampLoader { mut stamps, unseen, mut corrections, .. } = self;
        unseen.into_iter().for_each(|number| stamps.recount(number, |_| 0, &mut corrections));
        let has_block = |revision| stamps.blocks.contains_key(&place(revision).0);
        stamps.messages.remove_unstamped(.., has_block, &mut corrections);
        if !corrections.is_empty() {
            backend.commit(corrections)?;
        }
        stamps.newest = stamps.get(revision).map(|(unix_ms, _)| (revision, unix_ms));
        Ok(stamps)
    }
}
