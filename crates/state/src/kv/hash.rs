//! Checksums of the history, with which members verify that their data is the same.
//!
//! The checksum covers only the records that a compaction at the compact revision retains, whether or not this member
//! has already deleted the other records. Members can therefore be compared at any time, even while they are deleting.
//! Computing a checksum takes one scan, which runs in steps.

use std::ops::ControlFlow;

use super::event::EventKind;
use crate::State;
use crate::compact::pins::Pin;
use crate::compact::retained::{RecordReader, RetainedRecords, etcd_key, etcd_record};
use crate::error::RequestError;
use crate::mvcc::record;
use crate::revision::Revision;
use quorate_storage::{Backend, StorageError};

/// A checksum of the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HashResult {
    /// CRC32C over the keys and values of the records in etcd's format.
    pub hash: u32,
    /// The compact revision on which the checksum depends; as in etcd, -1 before the first compaction.
    pub compact_revision: i64,
    /// The last revision that is included.
    pub hash_revision: i64,
}

/// The computation of a checksum.
#[derive(Debug)]
pub struct HashJob {
    kept_revision: i64,
    /// The job first searches for a key that is live at `hash_revision`. This is the key at which that search resumes.
    live_search_from: Option<Box<[u8]>>,
    /// A record without a value that is not stored, but has to be hashed at this revision.
    empty_record: Option<Revision>,
    result: HashResult,
    reader: RecordReader,
    pin: Pin,
}

impl HashJob {
    /// Starts a checksum up to `revision`; 0 means the current one. As in etcd, negative revisions are valid and have
    /// no records.
    pub fn new(state: &State, revision: i64) -> Result<Self, RequestError> {
        if revision > state.revision() {
            return Err(RequestError::FutureRev);
        }
        let hash_revision = if revision == 0 { state.revision() } else { revision };
        let compact_revision = state.compact_revision();
        if (1..compact_revision).contains(&hash_revision) {
            return Err(RequestError::Compacted);
        }
        // etcd begins with the name of its bucket.
        let hash = crc32c::crc32c(b"key");
        Ok(HashJob {
            kept_revision: compact_revision,
            live_search_from: Some(Box::default()),
            empty_record: None,
            result: HashResult { hash, compact_revision, hash_revision },
            reader: RecordReader::new(compact_revision, hash_revision),
            pin: state.pins.pin(compact_revision),
        })
    }

    /// Like [`HashJob::new`], but a copy gets the checksum of its source even if that has skipped revisions in a restore.
    /// Members must not be compared by it, because it changes when the copy opens.
    pub fn like_source(state: &State, revision: i64) -> Result<Self, RequestError> {
        let mut job = HashJob::new(state, revision)?;
        let copy = state.copy_state().filter(|_| state.is_copy());
        let bump_revision = copy.map_or(0, |copy| copy.bump_revision);
        if (1..=job.result.hash_revision).contains(&bump_revision) {
            job.empty_record = Some(Revision::first(bump_revision));
            // etcd takes that record for a key that is live for ever.
            job.live_search_from = None;
            job.kept_revision = job.result.hash_revision;
        }
        Ok(job)
    }

    /// Whether the job was started on `state`. False once a snapshot has replaced the state.
    pub fn belongs_to(&self, state: &State) -> bool {
        self.pin.belongs_to(&state.pins)
    }

    /// Prefetches the next records, so that the next step does not have to read them while the state is locked.
    ///
    /// # Errors
    /// When the storage fails.
    pub fn read_ahead(&mut self, backend: &dyn Backend) -> Result<(), StorageError> {
        self.reader.read_ahead(backend)
    }

    /// Adds up to `records_max` more records to the checksum. Returns the result once the last record has been added.
    pub fn step(
        &mut self,
        state: &State,
        records_max: usize,
    ) -> Result<Option<HashResult>, StorageError> {
        // As in etcd, exclude a pair at or below the compact revision if it was already overwritten at the hash's
        // revision. This rule does not apply if no key is live at the hash's revision, so first search for a live key.
        if let Some(from) = self.live_search_from.take() {
            let revision = self.result.hash_revision;
            match state.index.is_any_live_at(revision, &from, records_max) {
                ControlFlow::Continue(next) => {
                    self.live_search_from = Some(next);
                    return Ok(None);
                }
                ControlFlow::Break(true) => self.kept_revision = revision,
                ControlFlow::Break(false) => {}
            }
        }
        let HashResult { hash, compact_revision, .. } = &mut self.result;
        let retained = RetainedRecords {
            compact_revision: *compact_revision,
            kept_revision: self.kept_revision,
            retention: None,
        };
        let empty_record = &mut self.empty_record;
        let has_more =
            retained.step(state, &mut self.reader, records_max, &mut |revision, value| {
                if let Some(empty) = empty_record.take_if(|empty| *empty < revision) {
                    *hash = crc32c::crc32c_append(*hash, &etcd_key(empty, false));
                }
                let is_tombstone = matches!(record::split_kind(value)?, EventKind::Delete);
                // As in etcd, the tombstone at the compact revision is excluded, because some releases of etcd delete
                // it and others do not.
                if !(is_tombstone && revision.main == retained.compact_revision) {
                    let (key, value) = etcd_record(revision, value)?;
                    *hash = crc32c::crc32c_append(*hash, &key);
                    *hash = crc32c::crc32c_append(*hash, &value);
                }
                Some(())
            })?;
        if let Some(empty) = empty_record.take_if(|_| !has_more) {
            *hash = crc32c::crc32c_append(*hash, &etcd_key(empty, false));
        }
        Ok((!has_more).then_some(self.result))
    }
}
