//! Storage for data models other than etcd's keys, such as Redis's keyspace: loading, snapshots, backups and cleanup.
//!
//! ```text
//! <prefix> <slot: 8 bytes BE> <sub: 4 bytes BE>  →  a record
//! m<name>                                        →  metadata: all other data of the model, such as counters
//! ```
//! Each change of a model adds records and makes older records outdated (see `quorate_data_model`). Outdated records
//! are removed in the same batch, unless a snapshot or a backup is being read. In that case, they are queued in
//! `ModelStore::ordered` and removed later.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use bytes::Bytes;
use quorate_data_model::{DataModel, Loader, Slot, Stored};
use quorate_storage::{Backend, Batch, StorageError};

use crate::compact::pins::{Pin, Pins};
use crate::digest::Subject;
use crate::kv::write::PendingWrites;
use crate::level::Level;
use crate::models::kind::ModelKind;
use crate::records;
use crate::schema::StoredPair;
use crate::schema::{self, damaged};
use crate::snapshot::import::MODELS_LEVEL;

/// The maximum number of queued outdated records that one log entry or one cleanup step removes. For a log entry, the
/// limit rises by one for each record that the entry has replaced.
const REMOVED_AT_ONCE: usize = 1000;

/// A data model and its place in the storage.
pub(crate) trait StoredModel: DataModel {
    /// Which model it is.
    const KIND: ModelKind;
    /// See [`schema::model_metadata_key`].
    const METADATA: &'static [u8] = schema::model_metadata_key(Self::KIND);
    /// See [`schema::model_prefix`].
    const PREFIX: u8 = schema::model_prefix(Self::KIND);
}

/// A data model with the records that have yet to be removed.
#[derive(Debug)]
pub(crate) struct ModelStore<M: DataModel> {
    pub(crate) model: M,
    /// Whether the current log entry has used the model.
    is_begun: bool,
    pins: Pins,
    /// Outdated records that must be removed in the order of this queue. Tombstones come last.
    ordered: VecDeque<Stored>,
    /// Outdated records, to be removed in any order.
    orphaned: Vec<Stored>,
    /// The notices of finished entries, in order.
    notices: Vec<M::Notice>,
}

/// The part of one data model in a snapshot or a backup.
#[derive(Debug)]
pub(crate) struct ModelPart {
    /// The storage key and value of the metadata.
    pub(crate) metadata: StoredPair,
    /// The range of the records' storage keys: its start (inclusive) and its end (exclusive).
    pub(crate) records: (Vec<u8>, Vec<u8>),
    /// Keeps the records readable.
    pub(crate) pin: Pin,
}

impl<M: StoredModel> ModelStore<M> {
    /// Loads the model from the storage.
    pub(crate) fn read(backend: &dyn Backend) -> Result<Self, StorageError> {
        let Some(metadata) = backend.get(M::METADATA)? else { return Ok(Self::new(M::default())) };
        let name = M::METADATA.escape_ascii();
        let mut loader =
            M::Loader::new(&metadata).ok_or_else(|| damaged(format!("{name} is malformed")))?;
        let start = schema::model_key(M::PREFIX, Slot::default());
        let incomplete = || damaged(format!("records of {name} are missing"));
        loop {
            let mut malformed = None;
            records::scan(backend, &start, &[M::PREFIX + 1], &mut |at, record| {
                let slot = Slot { main: at.main.cast_unsigned(), sub: at.sub };
                if loader.take(slot, record).is_none() {
                    malformed = Some(slot);
                    return ControlFlow::Break(());
                }
                ControlFlow::Continue(())
            })?;
            if let Some(slot) = malformed {
                return Err(damaged(format!("the record of {name} at {slot:?} is malformed")));
            }
            let needs_pass = loader.end_pass().ok_or_else(incomplete)?;
            if !needs_pass {
                break;
            }
        }
        let (model, outdated) = loader.finish().ok_or_else(incomplete)?;
        Ok(ModelStore { ordered: outdated.into(), ..Self::new(model) })
    }

    fn new(model: M) -> Self {
        let pins = Pins::default();
        let ordered = VecDeque::new();
        let orphaned = Vec::new();
        ModelStore { model, is_begun: false, pins, ordered, orphaned, notices: Vec::new() }
    }

    /// Prepares the model for a log entry. Further calls for the same entry have no effect.
    pub(crate) fn begin(&mut self, time_ms: u64, seed: u64) {
        if !std::mem::replace(&mut self.is_begun, true) {
            self.model.begin(time_ms, seed, self.is_pinned() || !self.ordered.is_empty());
        }
    }

    /// Adds the entry's changes to `pending`.
    pub(crate) fn finish(&mut self, pending: &mut PendingWrites) {
        let batch = &mut pending.metadata;
        let mut replaced = 0;
        if std::mem::take(&mut self.is_begun) {
            let (journal, notices) = self.model.finish();
            self.notices.extend(notices);
            pending.digest.add_number(Subject::DataModel, journal.digest.0);
            for (slot, record) in journal.added {
                let at = Bytes::copy_from_slice(&schema::model_key(M::PREFIX, slot));
                records::put(batch, at, Bytes::from(record));
            }
            self.orphaned.extend(journal.orphaned);
            replaced = journal.removed.len();
            if self.is_pinned() || !self.ordered.is_empty() {
                self.ordered.extend(journal.removed);
            } else {
                self.remove(journal.removed, batch);
            }
            batch.put(M::METADATA, self.model.encode_metadata());
        }
        if !self.ordered.is_empty() || !self.orphaned.is_empty() {
            self.remove_some(REMOVED_AT_ONCE + replaced, batch);
        }
    }

    /// The notices of the entries since the last call, in order.
    pub(crate) fn take_notices(&mut self) -> Vec<M::Notice> {
        std::mem::take(&mut self.notices)
    }

    /// Removes some outdated records outside of a log entry. Returns whether more can be removed now.
    ///
    /// # Errors
    /// When the storage fails.
    pub(crate) fn clean_up(&mut self, backend: &dyn Backend) -> Result<bool, StorageError> {
        let mut batch = Batch::default();
        self.remove_some(REMOVED_AT_ONCE, &mut batch);
        if !batch.is_empty() {
            backend.commit(batch)?;
        }
        Ok(self.has_outdated())
    }

    /// Whether outdated records can be removed now.
    pub(crate) fn has_outdated(&self) -> bool {
        let has_outdated = !self.ordered.is_empty() || !self.orphaned.is_empty();
        has_outdated && !self.is_pinned()
    }

    /// Queues `records` to be removed later, in any order.
    pub(crate) fn outdate(&mut self, records: Vec<Stored>) {
        self.orphaned.extend(records);
    }

    /// The model's part of a snapshot or a backup; `None` if the model was never used.
    pub(crate) fn part(&self) -> Option<ModelPart> {
        let key = |slot| schema::model_key(M::PREFIX, slot).to_vec();
        let end = key(Slot { main: self.model.next_slot(), sub: 0 });
        (!self.model.is_unused()).then(|| ModelPart {
            metadata: (Bytes::from_static(M::METADATA), Bytes::from(self.model.encode_metadata())),
            records: (key(Slot::default()), end),
            pin: self.pins.pin(0),
        })
    }

    /// A checksum of the metadata.
    pub(crate) fn checksum(&self) -> u32 {
        crc32c::crc32c(&self.model.encode_metadata())
    }

    #[cfg(test)]
    pub(crate) fn is_clean(&self) -> bool {
        self.ordered.is_empty()
    }

    fn is_pinned(&self) -> bool {
        self.pins.lowest().is_some()
    }

    fn remove_some(&mut self, count_max: usize, batch: &mut Batch) {
        if self.is_pinned() {
            return;
        }
        let count = self.ordered.len().min(count_max);
        let ordered: Vec<Stored> = self.ordered.drain(..count).collect();
        self.remove(ordered, batch);
        let kept = self.orphaned.len().saturating_sub(count_max - count);
        let orphaned = self.orphaned.split_off(kept);
        self.remove(orphaned, batch);
    }

    fn remove(&mut self, outdated: Vec<Stored>, batch: &mut Batch) {
        for (slot, len) in outdated {
            records::remove_at(batch, schema::model_key(M::PREFIX, slot), len.saturating_sub(1));
        }
    }
}

/// Reads the records of a model in `slots`, which must be sorted. A record that was removed is returned as `None`. The
/// state does not have to be locked.
pub(crate) fn records_in<M: StoredModel>(
    backend: &dyn Backend,
    slots: impl Iterator<Item = Slot>,
) -> Result<Vec<Option<Bytes>>, StorageError> {
    let keys: Vec<_> = slots.map(|slot| schema::model_key(M::PREFIX, slot)).collect();
    records::get_all(backend, &keys)
}

/// All data models as they were at one moment, for a backup.
#[derive(Debug)]
pub struct ModelExport {
    parts: Vec<ModelPart>,
    /// Where the export resumes: an index into `parts`, and the first storage key that has not been visited.
    next: (usize, Vec<u8>),
    is_finished: bool,
    level: Level,
    /// The cluster clock.
    clock_ms: u64,
}

impl ModelExport {
    /// An export of `parts`, in the order of their prefixes; `None` if there are no parts.
    pub(crate) fn new(parts: Vec<ModelPart>, level: Level, clock_ms: u64) -> Option<ModelExport> {
        debug_assert!(
            parts.is_sorted_by(|a, b| a.records.0 < b.records.0 && a.metadata.0 < b.metadata.0)
        );
        let first = parts.first()?.records.0.clone();
        Some(ModelExport { parts, next: (0, first), is_finished: false, level, clock_ms })
    }

    /// Visits the next storage pairs in key order, about `bytes_max` bytes of them. Returns whether there are more.
    /// `backend` is the state's storage. The state does not have to be locked.
    ///
    /// # Errors
    /// When the storage fails.
    pub fn step(
        &mut self,
        backend: &dyn Backend,
        bytes_max: usize,
        visit: &mut dyn FnMut(Vec<u8>, &[u8]),
    ) -> Result<bool, StorageError> {
        let (at, start) = &mut self.next;
        if let Some(part) = self.parts.get(*at) {
            let mut bytes = 0;
            let mut stopped = None;
            backend.scan(start, &part.records.1, &mut |key, value| {
                visit(key.to_vec(), value);
                bytes += key.len() + value.len();
                if bytes < bytes_max {
                    return ControlFlow::Continue(());
                }
                stopped = Some([key, &[0]].concat());
                ControlFlow::Break(())
            })?;
            if let Some(stopped) = stopped {
                *start = stopped;
                return Ok(true);
            }
            *at += 1;
            if let Some(part) = self.parts.get(*at) {
                start.clone_from(&part.records.0);
                return Ok(true);
            }
        }
        if !std::mem::replace(&mut self.is_finished, true) {
            let clock = self.clock_ms.to_be_bytes();
            visit(MODELS_LEVEL.to_vec(), &[&self.level.0.to_be_bytes()[..], &clock].concat());
            self.parts.iter().for_each(|part| visit(part.metadata.0.to_vec(), &part.metadata.1));
        }
        Ok(false)
    }

    /// Restarts the export from the first pair. The export then returns the same pairs again.
    pub fn rewind(&mut self) {
        self.next = (0, self.parts[0].records.0.clone());
        self.is_finished = false;
    }
}
