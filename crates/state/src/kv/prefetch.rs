//! Announces reads of records to the storage, so that the disk works on several of them at once.
//!
//! Without this, a list or a watcher would get one uncached value per round trip to the disk, which on a network disk
//! is about a thousand a second.

use std::vec;

use quorate_storage::Backend;

use crate::revision::Revision;
use crate::schema;

/// The number of records that are announced, but not read yet.
const DEPTH: usize = 32;

/// Stays [`DEPTH`] records ahead of a reader.
pub(super) struct Prefetcher<'b> {
    backend: &'b dyn Backend,
    unannounced: vec::IntoIter<Revision>,
}

impl<'b> Prefetcher<'b> {
    /// Starts to prefetch `revisions`, which the caller will read in this order.
    pub(super) fn start(
        backend: &'b dyn Backend,
        revisions: impl Iterator<Item = Revision>,
    ) -> Self {
        // The first record is read at once, so announcing it would gain nothing.
        let unannounced = revisions.skip(1).collect::<Vec<_>>().into_iter();
        let mut prefetcher = Prefetcher { backend, unannounced };
        (1..DEPTH).for_each(|_| prefetcher.advance());
        prefetcher
    }

    /// Announces one more record. Call it before each read.
    pub(super) fn advance(&mut self) {
        if let Some(revision) = self.unannounced.next() {
            self.backend.prefetch(&schema::value_key(&schema::record_key(revision)));
        }
    }
}
