//! The reads from the storage that applying a log entry needs.
//!
//! Only a write transaction reads from the storage, and only pairs that are not cached. Most such reads are known in
//! advance, so the caller can do them without the state's lock; see [`State::plan`].
//!
//! **Invariant:** a record never changes, so a preloaded record gives the same result as one that is read on demand.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;
use quorate_storage::{Backend, StorageError};

use super::prefetch::Prefetcher;
use crate::{Revision, State, records};

/// Counts calls to the disk, so that another thread can tell a slow disk from one that hangs. Clones share the count.
#[derive(Debug, Clone, Default)]
pub struct DiskCalls(Arc<AtomicU64>);

impl DiskCalls {
    /// Runs and counts `call`. Calls must not overlap.
    pub fn count<T>(&self, call: impl FnOnce() -> T) -> T {
        self.0.fetch_add(1, Relaxed);
        let result = call();
        self.0.fetch_add(1, Relaxed);
        result
    }

    /// The number of calls that have returned.
    pub fn completed(&self) -> u64 {
        self.0.load(Relaxed) / 2
    }

    /// The number of the call that is in progress, if any.
    pub fn pending(&self) -> Option<u64> {
        let steps = self.0.load(Relaxed);
        (steps % 2 == 1).then_some(steps / 2)
    }
}

/// Records that were read before their entry is applied.
#[derive(Debug, Default)]
pub struct Preloaded(BTreeMap<Revision, Bytes>);

impl Preloaded {
    /// Reads the records at `revisions`. `backend` is the state's storage; no lock is needed.
    ///
    /// Stops at the first record that cannot be read. The entry may not need it, and otherwise reads it again.
    pub fn read(backend: &dyn Backend, revisions: &[Revision], calls: &DiskCalls) -> Preloaded {
        let mut prefetcher = Prefetcher::start(backend, revisions.iter().copied());
        let mut read = |revision| {
            prefetcher.advance();
            Some((revision, records::read(backend, revision).ok()?))
        };
        Preloaded(revisions.iter().map_while(|&revision| calls.count(|| read(revision))).collect())
    }

    pub(crate) fn contains(&self, revision: Revision) -> bool {
        self.0.contains_key(&revision)
    }
}

/// Where an entry gets the records of pairs that are not cached.
#[derive(Debug, Default)]
pub enum EntryReads {
    /// From the storage.
    #[default]
    Direct,
    /// From the storage, with each read counted.
    Counted(DiskCalls),
    /// From these records, for which [`State::plan`] has returned `Inline`.
    Preloaded(Preloaded),
}

impl State {
    /// A record of an earlier entry.
    pub(super) fn stored_record(&self, revision: Revision) -> Result<Bytes, StorageError> {
        let read = || records::read(&*self.backend, revision);
        match &self.entry_reads {
            EntryReads::Direct => read(),
            EntryReads::Counted(calls) => calls.count(read),
            EntryReads::Preloaded(preloaded) => {
                debug_assert!(preloaded.contains(revision), "the plan has missed a read");
                preloaded.0.get(&revision).cloned().map_or_else(read, Ok)
            }
        }
    }
}
