//! Reads segments, one block at a time and without holding a lock.

use std::fs::File;
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::RwLock;

use super::id::Id;
use super::segment::{Block, Segment, file_name};

/// Processes one pair; breaks to end a scan.
pub(crate) type Visit<'v> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'v;

/// The segments, shared by the writer and all readers.
#[derive(Default)]
pub(crate) struct Segments {
    /// In key order.
    pub(super) list: RwLock<Vec<Segment>>,
    pub(super) is_damaged: AtomicBool,
}

impl Segments {
    /// Visits the pairs with `start <= key < end`, in key order, until `visit` breaks. No lock is held meanwhile.
    pub(crate) fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        visit: &mut Visit<'_>,
    ) -> io::Result<ControlFlow<()>> {
        let mut from = Id::floor(start);
        let mut buffer = Vec::new();
        // The writer may merge segments while the scan runs, so each block is looked up in the current list.
        while let Some((block, after)) = self.block_from(from) {
            let flow = block.visit(&mut buffer, &mut |id, value| {
                let key = id.key();
                match id {
                    _ if *key >= *end => ControlFlow::Break(false),
                    // Skip pairs that precede the range or were already visited. The block may start before the range,
                    // or may have been merged with a block that was already read.
                    _ if id < from || *key < *start => ControlFlow::Continue(()),
                    _ => visit(&key, value).map_break(|()| true),
                }
            })?;
            match (flow, after) {
                (ControlFlow::Break(true), _) => return Ok(ControlFlow::Break(())),
                (ControlFlow::Break(false), _) | (_, None) => break,
                (_, Some(after)) => from = after,
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Records that a block could not be read. The first error is logged.
    pub(crate) fn report_damage(&self, error: &io::Error) {
        if !self.is_damaged.swap(true, Ordering::Relaxed) {
            log_damage(error);
        }
    }

    /// Whether a block could not be read.
    pub(crate) fn is_damaged(&self) -> bool {
        self.is_damaged.load(Ordering::Relaxed)
    }

    /// The total size of the files.
    pub(crate) fn bytes(&self) -> u64 {
        self.list.read().iter().map(Segment::bytes).sum()
    }

    /// The name, file and current length of each segment.
    pub(crate) fn files(&self) -> Vec<(String, Arc<File>, u64)> {
        let file = |segment: &Segment| (file_name(segment.number), segment.file(), segment.bytes());
        self.list.read().iter().map(file).collect()
    }

    /// The block that would contain `from`, and the first id of the next block.
    fn block_from(&self, from: Id) -> Option<(Block, Option<Id>)> {
        let segments = self.list.read();
        let at = segments.partition_point(|segment| segment.last() < from);
        let (block, after) = segments.get(at)?.block_from(from);
        Some((block, after.or_else(|| segments.get(at + 1).map(Segment::first))))
    }
}

/// Logs the first damage that any read finds. Without this message, the damage might be reported only to the client
/// whose read has failed.
pub(crate) fn log_damage(error: &dyn std::error::Error) {
    tracing::error!(
        %error,
        "the state on disk is damaged; replace this member, because it may not be able to start again"
    );
}
