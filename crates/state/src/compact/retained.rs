//! Reads, in steps, the part of the history that a compaction retains. Used for checksums and backups.

use std::borrow::Cow;
use std::ops::ControlFlow;
use std::sync::Arc;

use crate::State;
use crate::kv::event::EventKind;
use crate::mvcc::entry::{Entry, KeyVersion};
use crate::mvcc::index::Index;
use crate::mvcc::record;
use crate::records;
use crate::retention::Retention;
use crate::revision::Revision;
use crate::schema::{self, damaged};
use quorate_storage::{Backend, StorageError};

/// Selects the records that a compaction retains.
#[derive(Debug)]
pub(crate) struct RetainedRecords {
    pub(crate) compact_revision: i64,
    /// A record at or below the compact revision is retained only if it was the latest version of its key at
    /// `kept_revision`.
    pub(crate) kept_revision: i64,
    /// If set, the records that it keeps are retained, too.
    pub(crate) retention: Option<Arc<Retention>>,
}

/// The number of bytes of records to read at a time. Starting a scan costs as much as reading a thousand records.
const READ_BYTES: usize = 4 << 20;

/// The number of bytes to read at a time while the state is locked. It is slightly less than the amount that a storage
/// scan fetches at once, so that a single fetch is enough.
const LOCKED_READ_BYTES: usize = 224 << 10;

/// Prefetches the records of a history.
#[derive(Debug)]
pub(crate) struct RecordReader {
    /// The storage key at which the scan resumes; `None` at the end.
    next: Option<Vec<u8>>,
    end: Vec<u8>,
    bytes: Vec<u8>,
    /// The records in `bytes`, each with the position of its end.
    records: Vec<(Revision, usize)>,
    /// How many of the buffered `records` have already been returned.
    returned: usize,
    /// While a reader is active, a compaction deletes nothing above this revision.
    compact_revision: i64,
}

impl RecordReader {
    /// Creates a reader for all records from the first record through those of `last_revision`.
    pub(crate) fn new(compact_revision: i64, last_revision: i64) -> RecordReader {
        RecordReader {
            next: Some(schema::record_key(Revision::default()).to_vec()),
            end: schema::record_key(Revision::first(last_revision.max(0) + 1)).to_vec(),
            bytes: Vec::new(),
            records: Vec::new(),
            returned: 0,
            compact_revision,
        }
    }

    /// Prefetches the next records without the state's lock, if they are safe to read without it.
    pub(crate) fn read_ahead(&mut self, backend: &dyn Backend) -> Result<(), StorageError> {
        // Prefetch only above the compact revision. At or below that revision, a concurrent compaction may have deleted
        // some chunks of a long record.
        let settled = schema::record_key(Revision::first(self.compact_revision + 1));
        let is_settled = self.next.as_ref().is_some_and(|next| next[..] >= settled[..]);
        if is_settled { self.fill(backend, READ_BYTES) } else { Ok(()) }
    }

    /// Reads the next records, unless some are still buffered.
    fn fill(&mut self, backend: &dyn Backend, bytes_max: usize) -> Result<(), StorageError> {
        if self.returned < self.records.len() {
            return Ok(());
        }
        let Some(from) = self.next.take() else { return Ok(()) };
        self.bytes.clear();
        self.records.clear();
        self.returned = 0;
        let RecordReader { next, end, bytes, records, .. } = self;
        records::scan(backend, &from, end, &mut |revision, record| {
            if bytes.len() >= bytes_max {
                *next = Some(schema::record_key(revision).to_vec());
                return ControlFlow::Break(());
            }
            bytes.extend_from_slice(record);
            records.push((revision, bytes.len()));
            ControlFlow::Continue(())
        })
    }

    /// The next record.
    fn take(&mut self) -> Option<(Revision, &[u8])> {
        let (revision, end) = *self.records.get(self.returned)?;
        let begin = self.returned.checked_sub(1).map_or(0, |before| self.records[before].1);
        self.returned += 1;
        Some((revision, &self.bytes[begin..end]))
    }

    fn is_finished(&self) -> bool {
        self.next.is_none() && self.returned == self.records.len()
    }
}

impl RetainedRecords {
    /// Reads up to `records_max` records and visits those that are retained. Returns whether there are more records.
    /// `visit` returns `None` if a record is malformed.
    pub(crate) fn step(
        &self,
        state: &State,
        reader: &mut RecordReader,
        records_max: usize,
        visit: &mut dyn FnMut(Revision, &[u8]) -> Option<()>,
    ) -> Result<bool, StorageError> {
        reader.fill(&**state.backend(), LOCKED_READ_BYTES)?;
        for _ in 0..records_max {
            let Some((revision, record)) = reader.take() else { break };
            let shown = match self.is_retained(&state.index, revision, record) {
                Some(true) => visit(revision, record),
                stays => stays.map(|_| ()),
            };
            shown.ok_or_else(|| damaged("a record is malformed"))?;
        }
        Ok(!reader.is_finished())
    }

    /// Whether a record is retained; `None` if it is malformed.
    fn is_retained(&self, index: &Index, revision: Revision, value: &[u8]) -> Option<bool> {
        if revision.main > self.compact_revision {
            return Some(true);
        }
        let (_, kv) = record::split(value)?;
        let pair = record::Pair::decode(kv)?;
        let Some(entry) = index.get(pair.key) else { return Some(false) };
        let is_newest = entry.version_at(self.kept_revision).is_some_and(|newest| {
            newest.revision() == revision && self.is_latest_retained(&newest)
        });
        Some(is_newest || self.is_kept_by_rule(entry, revision))
    }

    fn is_kept_by_rule(&self, entry: &Entry, revision: Revision) -> bool {
        let main = self.compact_revision;
        let Some(retention) = &self.retention else { return false };
        let kept = retention.kept(entry.key(), main);
        kept.lowest() < main
            && entry.position(revision).is_some_and(|at| entry.is_kept(at, main, kept))
    }

    /// Whether `newest`, the latest version of a key at `kept_revision`, is retained. As in etcd, a tombstone is
    /// retained only if its revision is exactly the compact revision.
    fn is_latest_retained(&self, newest: &KeyVersion) -> bool {
        newest.is_live() || newest.main == self.compact_revision
    }

    /// The versions of a key whose records are retained.
    pub(crate) fn retained_versions(&self, entry: &Entry) -> impl Iterator<Item = KeyVersion> {
        let newest =
            entry.version_at(self.kept_revision).filter(|newest| self.is_latest_retained(newest));
        let newest = newest.as_ref().map(KeyVersion::revision);
        let compact_revision = self.compact_revision;
        entry.versions().filter(move |version| {
            version.main > compact_revision
                || Some(version.revision()) == newest
                || self.is_kept_by_rule(entry, version.revision())
        })
    }
}

/// A record in etcd's format; `None` if it is malformed.
pub(crate) fn etcd_record(revision: Revision, record: &[u8]) -> Option<(Vec<u8>, Cow<'_, [u8]>)> {
    let kind = record::split_kind(record)?;
    let kv = record.get(1..)?;
    let key = etcd_key(revision, matches!(kind, EventKind::Delete));
    match kind {
        EventKind::Put => Some((key, Cow::Borrowed(kv))),
        EventKind::Delete => {
            let pair = record::Pair { key: record::Pair::decode(kv)?.key, ..Default::default() };
            let mut value = Vec::with_capacity(pair.encoded_len());
            pair.encode(&mut value);
            Some((key, Cow::Owned(value)))
        }
    }
}

/// The key of a record in etcd's format.
pub(crate) fn etcd_key(revision: Revision, is_tombstone: bool) -> Vec<u8> {
    let mut key = Vec::with_capacity(18);
    key.extend_from_slice(&revision.main.to_be_bytes());
    key.push(b'_');
    key.extend_from_slice(&i64::from(revision.sub).to_be_bytes());
    key.extend(is_tombstone.then_some(b't'));
    key
}
