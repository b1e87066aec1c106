//! Moves long values from chunks to value files, once the cluster has reached feature level 3.
//!
//! Each member migrates at its own pace, in revision order, and no result depends on its progress. After a restart, the
//! migration continues with the first record that has not been moved.
//!
//! **Invariant:** records are moved only while no reader holds a pin. A reader that works without the state's lock
//! could otherwise see the head of a record in one layout, and the rest in the other.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use quorate_storage::{Backend, Batch, StorageError};

use crate::records::{self, Layout, Stored};
use crate::revision::Revision;
use crate::{State, schema};

/// A step reads about this many bytes of records.
const STEP_BYTES: usize = 256 * 1024;

/// One step of the migration: [`State::begin_migration`], [`Migration::read`], then [`State::finish_migration`]. No
/// [`State::compact_step`] may run in between, or the step would bring deleted records back.
#[derive(Debug)]
pub struct Migration {
    backend: Arc<dyn Backend>,
    /// The first record that has not been read; `None` after the last one.
    next: Option<Revision>,
    end: Revision,
    batch: Batch,
}

impl Migration {
    /// Reads the records of this step. May block on the storage; the state does not have to be locked.
    pub fn read(&mut self) -> Result<(), StorageError> {
        let Migration { backend, next, end, batch } = self;
        let Some(start) = next.take() else { return Ok(()) };
        let (start, end) = (schema::record_key(start), schema::record_key(*end));
        let mut bytes = 0;
        records::scan_leaves(&**backend, &start, &end, &mut |revision, stored| {
            if bytes >= STEP_BYTES {
                *next = Some(revision);
                return ControlFlow::Break(());
            }
            let (Stored::Whole(entry) | Stored::Head { kv: entry, .. }) = stored;
            bytes += entry.len();
            if matches!(stored, Stored::Whole(_)) && records::separate_head(entry).is_some() {
                let at = schema::record_key(revision);
                records::remove_at(batch, at, entry.len() as u32 - 1);
                Layout::Separate.put(batch, at.to_vec().into(), Bytes::copy_from_slice(entry));
                // The record is removed from its leaves and written again.
                batch.background_bytes += 2 * entry.len();
            }
            ControlFlow::Continue(())
        })
    }
}

impl State {
    /// Begins the next step of the migration; `None` if there is nothing to migrate at this feature level.
    pub fn begin_migration(&self) -> Option<Migration> {
        let next = self.unmigrated.filter(|_| Layout::at(self.level()) == Layout::Separate)?;
        Some(Migration {
            backend: Arc::clone(self.backend()),
            next: Some(next),
            end: Revision::first(self.revision() + 1),
            batch: Batch::default(),
        })
    }

    /// Stores what `step` has read. Returns false if a reader holds a pin, in which case the caller must retry. The
    /// step is ignored if a snapshot has replaced the state since the step began.
    pub fn finish_migration(&mut self, step: &mut Migration) -> Result<bool, StorageError> {
        if !Arc::ptr_eq(&step.backend, self.backend()) {
            return Ok(true);
        }
        if !step.batch.is_empty() {
            if self.pins.lowest().is_some() {
                return Ok(false);
            }
            self.backend().commit(std::mem::take(&mut step.batch))?;
        }
        self.unmigrated = step.next;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::etcdserverpb::{CompactionRequest, PutRequest, RangeRequest};
    use quorate_proto::quorate::command::command::Body;
    use quorate_proto::quorate::command::{Command, RaiseLevel};
    use quorate_storage::memory::Memory;

    use super::*;
    use crate::level::V0_4;
    use crate::{CompactStep, HashJob, Options, Position, SnapshotReader, SnapshotWriter};

    const KEYS: u8 = 100;

    fn open(backend: Memory) -> State {
        State::open(Arc::new(backend), Options { value_cache_bytes: 0 }).unwrap()
    }

    fn apply(state: &mut State, body: Body) {
        let index = state.applied().map_or(1, |at| at.index + 1);
        let command = Command { body: Some(body), ..Command::default() };
        let applied =
            state.run_entry(Position { index, term: 1, leader: 1 }, 0, [&command]).unwrap();
        assert!(applied[0].outcome.is_ok());
    }

    /// Puts long values. Every tenth key is too long for a value file.
    fn put_all(state: &mut State) {
        for number in 0..KEYS {
            let key = vec![number + 1; if number % 10 == 0 { 600 } else { 5 }].into();
            let value = vec![number; 600 + 100 * usize::from(number)].into();
            apply(state, Body::Put(PutRequest { key, value, ..PutRequest::default() }));
        }
    }

    fn raise(state: &mut State) {
        apply(state, Body::RaiseLevel(RaiseLevel { level: V0_4.0, ..RaiseLevel::default() }));
    }

    /// All pairs, and the hash of the history.
    fn content(state: &State) -> (Bytes, u32) {
        let (key, range_end) = (vec![0].into(), vec![0].into());
        let plan = state.range(&RangeRequest { key, range_end, ..RangeRequest::default() });
        let kvs = plan.unwrap().finish(&**state.backend()).unwrap().kvs;
        let mut job = HashJob::new(state, 0).unwrap();
        let hash = std::iter::repeat_with(|| job.step(state, 1000).unwrap()).flatten().next();
        (kvs, hash.unwrap().hash)
    }

    fn separate_records(state: &State) -> usize {
        state.backend().copy().pairs().keys().filter(|key| key[0] == b'v').count()
    }

    fn migrate_one_step(state: &mut State) -> Option<bool> {
        let mut step = state.begin_migration()?;
        step.read().unwrap();
        Some(state.finish_migration(&mut step).unwrap())
    }

    #[test]
    fn old_records_move_without_changing_any_result() {
        let mut state = open(Memory::new());
        put_all(&mut state);
        assert_eq!((separate_records(&state), migrate_one_step(&mut state)), (0, None));
        raise(&mut state);
        let expected = content(&state);

        let pin = state.pin(state.revision());
        assert_eq!((migrate_one_step(&mut state), separate_records(&state)), (Some(false), 0));
        drop(pin);
        assert_eq!(migrate_one_step(&mut state), Some(true));
        assert!((1..90).contains(&separate_records(&state)));
        assert!(content(&state) == expected);

        let mut state = open(state.backend().copy());
        while migrate_one_step(&mut state).is_some() {}
        assert!(content(&state) == expected);
        assert!(open(state.backend().copy()).begin_migration().is_none());
        let mut fresh = open(Memory::new());
        raise(&mut fresh);
        put_all(&mut fresh);
        let records = |state: &State| state.backend().copy().pairs().split_off(&b"r"[..]);
        assert!(records(&state) == records(&fresh), "no chunk is left behind");
    }

    #[test]
    fn both_layouts_are_copied_and_compacted() {
        let mut state = open(Memory::new());
        put_all(&mut state);
        raise(&mut state);
        put_all(&mut state);
        put_all(&mut state);
        let copy = Memory::new();
        let mut reader = SnapshotReader::new(&state);
        while let Some(chunk) = reader.next_chunk(&**state.backend(), 10_000).unwrap() {
            SnapshotWriter::new(&copy).write_chunk(chunk).unwrap();
        }
        let mut copy = open(copy);
        assert!(content(&copy) == content(&state));

        let revision = copy.revision();
        apply(&mut copy, Body::Compact(CompactionRequest { revision, physical: false }));
        while copy.compact_step(10).unwrap() == CompactStep::More {}
        assert_eq!(separate_records(&copy), 90);
        assert!(content(&open(copy.backend().copy())).0 == content(&state).0);
    }

    #[test]
    fn missing_value_is_damage() {
        let mut state = open(Memory::new());
        raise(&mut state);
        put_all(&mut state);
        let mut pairs = state.backend().copy().pairs();
        pairs.pop_last();
        let damaged = Memory::from(pairs);
        let scanned = records::scan(&damaged, b"r", b"s", &mut |_, _| ControlFlow::Continue(()));
        assert!(scanned.unwrap_err().to_string().contains("is missing"));
        let opened = State::open(Arc::new(damaged), Options { value_cache_bytes: 0 });
        assert!(opened.unwrap_err().to_string().contains("is missing"));
    }
}
