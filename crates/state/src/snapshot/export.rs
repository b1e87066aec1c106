//! Exports the keys in the format of etcd's database file, for backups.
//!
//! Snapshots for other members have another format, see `snapshot/mod.rs`.

use std::ops::ControlFlow;
use std::sync::Arc;

use crate::State;
use crate::compact::pins::Pin;
use crate::compact::retained::{RecordReader, RetainedRecords, etcd_key, etcd_record};
use crate::kv::key_range::KeyRange;
use crate::mvcc::index::{Index, Traversal};
use crate::mvcc::record;
use crate::revision::Revision;
use quorate_storage::{Backend, StorageError};

/// The history of a state at one moment, as the records of etcd's bucket `key`. It includes the retained
/// history, which etcd treats like the remains of an interrupted compaction.
#[derive(Debug)]
pub struct Export {
    retained: RetainedRecords,
    last_revision: i64,
    reader: RecordReader,
    pin: Pin,
}

impl Export {
    /// Creates an export that starts at the first record.
    pub fn new(state: &State) -> Export {
        let compact_revision = state.compact_revision();
        Export {
            retained: RetainedRecords {
                compact_revision,
                kept_revision: compact_revision,
                retention: Some(Arc::new(state.retention.for_backup(compact_revision))),
            },
            last_revision: state.revision(),
            reader: RecordReader::new(compact_revision, state.revision()),
            pin: state.pin_with_retained(compact_revision),
        }
    }

    /// Restarts the export from the first record. The export then returns the same records again.
    pub fn rewind(&mut self) {
        self.reader = RecordReader::new(self.retained.compact_revision, self.last_revision);
    }

    /// See [`HashJob::read_ahead`](crate::HashJob::read_ahead).
    ///
    /// # Errors
    /// When the storage fails.
    pub fn read_ahead(&mut self, backend: &dyn Backend) -> Result<(), StorageError> {
        self.reader.read_ahead(backend)
    }

    /// Whether the export was made from `state`. False once a snapshot has replaced the state.
    pub fn belongs_to(&self, state: &State) -> bool {
        self.pin.belongs_to(&state.pins)
    }

    /// Visits the keys and values of up to `records_max` records. Returns whether there are more.
    ///
    /// # Errors
    /// When the storage fails.
    pub fn step(
        &mut self,
        state: &State,
        records_max: usize,
        visit: &mut dyn FnMut(Vec<u8>, &[u8]),
    ) -> Result<bool, StorageError> {
        self.retained.step(state, &mut self.reader, records_max, &mut |revision, value| {
            let (key, value) = etcd_record(revision, value)?;
            visit(key, &value);
            Some(())
        })
    }
}

/// The maximum number of records whose sizes are kept in memory.
const RECORDS_MAX: usize = 2_000_000;

/// The progress of [`RecordSizes`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SizesStep {
    /// There are more keys.
    More,
    /// All sizes are known.
    Done,
    /// The sizes have to be read from the storage: there are too many records, or a compaction has started.
    Unavailable,
}

/// The sizes of all records, taken from the index. That is ten times as fast as reading the records.
#[derive(Debug, Default)]
pub struct RecordSizes {
    records: Vec<Length>,
    /// The key at which the scan resumes.
    next: Vec<u8>,
}

/// The length of one record. Packed into 16 bytes, because there may be millions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Length {
    main: i64,
    sub: u32,
    /// `2 * length + is_tombstone`. This cannot overflow, because the length of a value is far below 2^31.
    bytes_and_kind: u32,
}

impl RecordSizes {
    /// Scans up to `keys_max` more keys.
    pub fn step(&mut self, export: &Export, state: &State, keys_max: usize) -> SizesStep {
        // Comparing the compact revisions is only a precaution, because the export's pin keeps the exported records in
        // the index.
        if state.compact_revision() != export.retained.compact_revision
            || self.records.len() > RECORDS_MAX
        {
            return SizesStep::Unavailable;
        }
        let index: &Index = &state.index;
        if self.records.is_empty() {
            // Reserve extra capacity for older versions. Reserved memory that stays unused costs nothing, whereas
            // growing the vector would copy it.
            let keys = index.count(KeyRange::Span { start: b"", end: None }) as usize;
            self.records.reserve(RECORDS_MAX.min(2 * keys));
        }
        let mut seen = 0;
        let mut next = None;
        let all = KeyRange::Span { start: &self.next, end: None };
        index.visit(all, Traversal { backwards: false, live_only: false }, |entry| {
            if seen == keys_max {
                next = Some(entry.key().to_vec());
                return ControlFlow::Break(());
            }
            seen += 1;
            let kept = export.retained.retained_versions(entry);
            let kept = kept.filter(|version| version.main <= export.last_revision);
            self.records.extend(kept.map(|version| {
                let is_tombstone = !version.is_live();
                let pair = record::Pair { key: entry.key(), ..Default::default() };
                let bytes = if is_tombstone { pair.encoded_len() as u32 } else { version.len };
                let bytes_and_kind = bytes << 1 | u32::from(is_tombstone);
                Length { main: version.main, sub: version.revision().sub, bytes_and_kind }
            }));
            ControlFlow::Continue(())
        });
        match next {
            Some(next) => {
                self.next = next;
                SizesStep::More
            }
            None => SizesStep::Done,
        }
    }

    /// Calls `visit` for each record in order, with the record's key and the length of its value.
    pub fn for_each(mut self, mut visit: impl FnMut(&[u8], usize)) {
        self.records.sort_unstable();
        for Length { main, sub, bytes_and_kind } in self.records {
            let key = etcd_key(Revision { main, sub }, bytes_and_kind & 1 == 1);
            visit(&key, (bytes_and_kind >> 1) as usize);
        }
    }
}
