//! Snapshots: the complete state as a stream of storage pairs.
//!
//! Creating a snapshot copies no records. The reader copies the current metadata and pins the history, so that
//! compaction does not delete the history. The reader then reads the records up to the snapshot's revision, while the
//! state continues to change. Writing the pairs to an empty storage produces an equal state at the same log position.
//!
//! - `export`: the keys in the format of etcd's database file, for backups.
//! - `import`: creates a state from such a file.

pub(crate) mod export;
pub(crate) mod import;

use std::ops::ControlFlow;
use std::vec;

use bytes::Bytes;
use prost::Message;

use super::response::LeaseInfo;
use super::revision::{Position, Revision};
use super::schema::{self, Progress, StoredPair, damaged};
use super::{State, lease};
use crate::compact::pins::Pin;
use quorate_storage::{Backend, Batch, StorageError};

/// Reads a state as it was when the reader was created.
#[derive(Debug)]
pub struct SnapshotReader {
    progress: Option<Progress>,
    revision: i64,
    membership: Bytes,
    metadata: vec::IntoIter<StoredPair>,
    leases: vec::IntoIter<LeaseInfo>,
    /// The ranges of storage keys that are left to read, in reverse order. The records of etcd's keys are read last.
    key_ranges: Vec<(Vec<u8>, Vec<u8>)>,
    _pins: Vec<Pin>,
}

impl SnapshotReader {
    /// Creates a snapshot of the current state.
    pub fn new(state: &State) -> Self {
        let progress = state.progress();
        let models = state.models.parts();
        let first = schema::record_key(Revision::default());
        let end = schema::record_key(Revision::first(state.revision() + 1));
        let mut key_ranges = vec![
            (schema::value_key(&first).to_vec(), schema::value_key(&end).to_vec()),
            (first.to_vec(), end.to_vec()),
        ];
        key_ranges.extend(models.iter().map(|part| part.records.clone()));
        // Pin the revision up to which records have already been deleted, not the compact revision. The reader copies a
        // key's put before it reaches the key's tombstone. If a compaction deleted both records between those two
        // reads, the snapshot would contain only the put, and the deleted key would reappear.
        let mut pins = vec![state.pin_with_retained(state.compaction.finished)];
        let mut metadata = metadata(state, progress);
        for part in models {
            metadata.push(part.metadata);
            pins.push(part.pin);
        }
        SnapshotReader {
            progress,
            revision: state.revision(),
            membership: state.membership(),
            metadata: metadata.into_iter(),
            leases: state.leases().collect::<Vec<_>>().into_iter(),
            key_ranges,
            _pins: pins,
        }
    }

    /// Creates a snapshot for a backup. It lacks the leaderships, because a restored cluster begins a new log.
    pub fn for_backup(state: &State) -> Self {
        let mut reader = SnapshotReader::new(state);
        let is_needed = |(key, value): &StoredPair| schema::decode_leadership(key, value).is_none();
        reader.metadata = Vec::from_iter(reader.metadata.filter(is_needed)).into_iter();
        reader
    }

    /// The position of the last log entry in the snapshot.
    pub fn position(&self) -> Option<Position> {
        self.progress.map(|progress| progress.position)
    }

    /// The membership in the snapshot.
    pub fn membership(&self) -> Bytes {
        self.membership.clone()
    }

    /// The revision of the snapshot.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// The next pairs, about `bytes_max` bytes but at least one pair; `None` at the end.
    ///
    /// `backend` is the state's storage; no lock is needed.
    pub fn next_chunk(
        &mut self,
        backend: &dyn Backend,
        bytes_max: usize,
    ) -> Result<Option<Vec<StoredPair>>, StorageError> {
        let mut chunk: Vec<StoredPair> = Vec::new();
        let mut bytes = 0;
        while bytes < bytes_max || chunk.is_empty() {
            let lease = || self.leases.next().map(|lease| lease::stored(&lease));
            let Some(pair) = self.metadata.next().or_else(lease) else { break };
            bytes += pair.0.len() + pair.1.len();
            chunk.push(pair);
        }
        while self.leases.len() == 0
            && self.metadata.len() == 0
            && (bytes < bytes_max || chunk.is_empty())
        {
            let Some((next, end)) = self.key_ranges.pop() else { break };
            let left = bytes_max.saturating_sub(bytes);
            let (read, stopped) = read_records(backend, &next, &end, left, &mut chunk)?;
            bytes += read;
            self.key_ranges.extend(stopped.map(|next| (next, end)));
        }
        Ok(Some(chunk).filter(|chunk| !chunk.is_empty()))
    }
}

/// Appends pairs of about `bytes_max` bytes to `chunk`. Returns their size, and the key with which to continue.
fn read_records(
    backend: &dyn Backend,
    start: &[u8],
    end: &[u8],
    bytes_max: usize,
    chunk: &mut Vec<StoredPair>,
) -> Result<(usize, Option<Vec<u8>>), StorageError> {
    let mut bytes = 0;
    let mut stopped = None;
    backend.scan(start, end, &mut |key, value| {
        if bytes >= bytes_max && !chunk.is_empty() {
            stopped = Some(key.to_vec());
            return ControlFlow::Break(());
        }
        bytes += key.len() + value.len();
        chunk.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
        ControlFlow::Continue(())
    })?;
    Ok((bytes, stopped))
}

/// The storage pairs for all data except records, leases and data models.
fn metadata(state: &State, progress: Option<Progress>) -> Vec<StoredPair> {
    let pair = |key: &'static [u8], value| (Bytes::from_static(key), value);
    let mut metadata = vec![pair(schema::FORMAT, Bytes::from(vec![schema::FORMAT_NUMBER]))];
    metadata.extend(progress.map(|progress| pair(schema::POSITION, progress.encode())));
    if !state.membership().is_empty() {
        metadata.push(pair(schema::MEMBERSHIP, state.membership()));
    }
    let compaction = &state.compaction;
    if compaction.requested >= 0 {
        let value = schema::encode_compact(compaction.requested, compaction.finished);
        metadata.push(pair(schema::COMPACT, value));
    }
    metadata.extend(state.stored_cluster().map(|value| pair(schema::CLUSTER, Bytes::from(value))));
    metadata.extend(state.retention.stored().map(|value| pair(schema::RETENTION, value.into())));
    metadata.extend(state.leaderships.stored());
    metadata.extend(state.queue_calls.stored());
    metadata.extend(state.staged.stored());
    metadata.extend(state.auth().stored());
    metadata.extend(state.requests.stored());
    metadata.extend(state.stamps.blocks().map(|(at, block)| (schema::stamps_key(at), block)));
    for (revision, text) in state.stamps.messages.iter() {
        metadata.push((schema::message_key(revision), text.clone()));
    }
    for (&member_id, member) in state.members() {
        metadata.push((schema::member_key(member_id), Bytes::from(member.encode_to_vec())));
    }
    metadata
}

/// Writes a snapshot into an empty storage.
#[derive(Debug)]
pub struct SnapshotWriter<'a> {
    backend: &'a dyn Backend,
}

impl<'a> SnapshotWriter<'a> {
    /// Writes into `backend`, which must be empty.
    pub fn new(backend: &'a dyn Backend) -> Self {
        SnapshotWriter { backend }
    }

    /// Writes a chunk. It is durable after [`SnapshotWriter::finish`].
    pub fn write_chunk(&mut self, chunk: Vec<StoredPair>) -> Result<(), StorageError> {
        let mut batch = Batch::default();
        for (key, value) in chunk {
            if !schema::is_known(&key) {
                return Err(damaged(format!("a snapshot has the unknown key {key:02x?}")));
            }
            batch.put(key, value);
        }
        self.backend.commit(batch)
    }

    /// Makes all chunks durable. [`State::open`] validates them.
    pub fn finish(self) -> Result<(), StorageError> {
        self.backend.checkpoint()
    }
}
