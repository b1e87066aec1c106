//! Large deletions: log entries whose records are committed in several batches.
//!
//! If the tombstones of millions of keys were committed to the storage or flushed all at once, they would take more
//! memory than the keys themselves. So the tombstones are committed in parts, together with the marker `mpartial`. The
//! entry's last batch contains the entry's log position and the new revision, and removes the marker. If the marker
//! exists at startup, the records above the stored revision are removed, and the entry is applied again from the log.
//!
//! **Invariant:** the storage contains records above its stored revision only while the marker exists.

use std::ops::ControlFlow;

use bytes::Bytes;
use quorate_storage::{Backend, Batch, StorageError};

use crate::revision::Revision;
use crate::schema;

/// The number of records in a part. Committing a part may block. That is safe, because an entry that deletes this many
/// keys is applied on a thread that is allowed to block.
pub(crate) const PART_RECORDS: usize = 16_000;

/// A part also ends once its keys have this size, for which the same holds.
pub(crate) const PART_KEY_BYTES: usize = 3 << 20;

/// Commits `part`, which holds some of the records of a log entry. `last` is the batch that will complete the entry.
/// Waits for the previous part first, so that at most two parts are in memory.
pub(crate) fn commit(
    backend: &dyn Backend,
    mut part: Batch,
    last: &mut Batch,
) -> Result<(), StorageError> {
    part.put(schema::PARTIAL, Bytes::new());
    last.remove(schema::PARTIAL);
    backend.wait_applied()?;
    backend.commit(part)
}

/// Removes the records of a partly stored entry, if there is one. `revision` is the revision of the last complete
/// entry.
pub(crate) fn roll_back(backend: &dyn Backend, revision: i64) -> Result<(), StorageError> {
    if backend.get(schema::PARTIAL)?.is_none() {
        return Ok(());
    }
    let mut start = Bytes::copy_from_slice(&schema::record_key(Revision::first(revision + 1)));
    loop {
        let mut batch = Batch::default();
        backend.scan(&start, schema::RECORDS_END, &mut |key, _| {
            if key.len() == schema::RECORD_KEY_BYTES {
                batch.remove(schema::value_key(key).to_vec());
            }
            batch.remove(Bytes::copy_from_slice(key));
            if batch.writes.len() < PART_RECORDS {
                return ControlFlow::Continue(());
            }
            ControlFlow::Break(())
        })?;
        let Some((last, _)) = batch.writes.last() else {
            batch.remove(schema::PARTIAL);
            return backend.commit(batch);
        };
        start = last.clone();
        backend.wait_applied()?;
        backend.commit(batch)?;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::mpsc::{self, Sender};

    use quorate_proto::etcdserverpb::{DeleteRangeRequest, PutRequest};
    use quorate_proto::quorate::command::command::Body;
    use quorate_proto::quorate::command::{Command, RaiseLevel};
    use quorate_storage::memory::Memory;

    use super::*;
    use crate::level::{self, Level};
    use crate::{Options, Position, State};

    const OPTIONS: Options = Options { value_cache_bytes: 1 << 20 };
    const KEYS: usize = 2 * PART_RECORDS + 10;

    /// A storage that sends a copy of each commit to a channel.
    struct Recording(Memory, Sender<Batch>);

    impl Backend for Recording {
        fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
            self.0.get(key)
        }

        fn scan(
            &self,
            start: &[u8],
            end: &[u8],
            visit: &mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>,
        ) -> Result<(), StorageError> {
            self.0.scan(start, end, visit)
        }

        fn commit(&self, batch: Batch) -> Result<(), StorageError> {
            self.1.send(batch.clone()).unwrap();
            self.0.commit(batch)
        }

        fn checkpoint(&self) -> Result<(), StorageError> {
            Ok(())
        }

        fn backlog_bytes(&self) -> usize {
            0
        }

        fn size_bytes(&self) -> u64 {
            0
        }
    }

    /// Returns the commits of two log entries. The first entry writes [`KEYS`] keys. The second overwrites the first
    /// key with a long value and then deletes all keys.
    fn commits_at(level: Level) -> (Vec<Batch>, Vec<Batch>) {
        let (sender, commits) = mpsc::channel();
        let mut state = State::open(Arc::new(Recording(Memory::new(), sender)), OPTIONS).unwrap();
        let put = |number: usize, bytes| {
            let key = format!("{number:07}").into();
            let value = vec![7; bytes].into();
            Command::from(Body::Put(PutRequest { key, value, ..Default::default() }))
        };
        let raise = RaiseLevel { level: level.0, incarnation: 1, ..Default::default() };
        let mut fill = vec![Command::from(Body::RaiseLevel(raise))];
        fill.extend((0..KEYS).map(|number| put(number, 0)));
        let at = |index| Position { index, term: 1, leader: 1 };
        state.run_entry(at(1), 1, &fill).unwrap();
        assert_eq!(state.level(), level);
        let filled = commits.try_iter().collect();
        let delete = DeleteRangeRequest { key: "0".into(), range_end: "9".into(), prev_kv: false };
        let applied = state.run_entry(at(2), 1, [&put(0, 2000), &Body::DeleteRange(delete).into()]);
        let deletion = applied.unwrap().remove(1);
        assert!(deletion.outcome.is_ok() && deletion.events_omitted && deletion.events.is_empty());
        (filled, commits.try_iter().collect())
    }

    fn storage_after<'a>(commits: impl IntoIterator<Item = &'a Batch>) -> Arc<Memory> {
        let memory = Memory::new();
        commits.into_iter().for_each(|batch| memory.commit(batch.clone()).unwrap());
        Arc::new(memory)
    }

    fn pairs(memory: &Memory) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut pairs = Vec::new();
        let mut visit = |key: &[u8], value: &[u8]| {
            pairs.push((key.to_vec(), value.to_vec()));
            ControlFlow::Continue(())
        };
        memory.scan(b"", b"\xff", &mut visit).unwrap();
        pairs
    }

    #[test]
    fn crash_between_parts_leaves_nothing_of_the_entry() {
        let (filled, parts) = commits_at(level::LATEST);
        assert_eq!(parts.len(), 3);
        let before = pairs(&storage_after(&filled));
        for kept in 1..parts.len() {
            let memory = storage_after(filled.iter().chain(&parts[..kept]));
            let state = State::open(memory.clone(), OPTIONS).unwrap();
            assert_eq!(state.key_count(), KEYS as i64);
            assert!(pairs(&memory) == before, "after {kept} parts");
        }
        let complete = storage_after(filled.iter().chain(&parts));
        assert_eq!(complete.get(schema::PARTIAL).unwrap(), None);
        assert_eq!(State::open(complete, OPTIONS).unwrap().key_count(), 0);
    }

    #[test]
    fn records_above_the_revision_without_the_marker_are_damage() {
        let (filled, mut parts) = commits_at(level::LATEST);
        parts[0].remove(schema::PARTIAL);
        assert!(State::open(storage_after(filled.iter().chain(&parts[..1])), OPTIONS).is_err());
    }

    #[test]
    fn entry_is_one_commit_while_an_earlier_release_may_open_the_storage() {
        assert_eq!(commits_at(level::V0_2).1.len(), 1);
    }
}
