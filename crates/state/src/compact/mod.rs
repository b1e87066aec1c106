//! Compaction. The compacted history becomes unreadable immediately, and is then deleted in small steps.
//!
//! Applying a compaction only moves the compact revision. From then on, reads below that revision are refused. Later,
//! [`State::compact_step`] deletes the records that can no longer be read. Each member deletes at its own pace, and its
//! progress does not affect the results of requests. After a restart, the deletion begins again at the first key. That
//! costs a scan of the index, but nothing is deleted twice.
//!
//! The index is scanned in key order, but the records are deleted in revision order, which is their order in the
//! storage. If they were deleted in key order, each deletion would hit a different leaf of the storage, and every flush
//! would rewrite all of those leaves. So all records are collected before the first one is deleted (see
//! [`deletion_queue`]).
//!
//! The deletion spares what [`retention`](crate::retention) keeps. When that shrinks, the deletion is repeated.

mod deletion_queue;
pub(crate) mod pins;
pub(crate) mod retained;

use deletion_queue::DeletionQueue;

use super::State;
use super::error::RequestError;
use super::records;
use super::schema::{self, COMPACT, damaged};
use crate::Response;
use crate::compact::pins::Pin;
use crate::digest::Subject;
use crate::kv::write::{Changes, PendingWrites};
use quorate_storage::{Batch, StorageError};

/// A step ends once it has deleted this many bytes from leaves. The limit is needed because the storage rewrites the
/// affected leaves in one flush, which must fit even on a full disk.
const STEP_BYTES_MAX: usize = 256 * 1024;

/// A step also ends once its deletions make the storage rewrite this many bytes, so that writes can run between steps.
const STEP_WORK_BYTES_MAX: usize = 1024 * 1024;

/// The compact revision before the first compaction, as in etcd.
pub(super) const COMPACT_REVISION_NONE: i64 = -1;

/// The progress of compactions.
#[derive(Debug)]
pub(super) struct Compaction {
    /// The compact revision; as in etcd, -1 before the first compaction.
    pub(super) requested: i64,
    /// The revision up to which unreadable records have been deleted. It falls when retained history is given up.
    pub(super) finished: i64,
    /// The highest revision that a deletion has completed.
    swept: i64,
    /// The revision up to which the deletion has begun. Some unreadable records up to this revision may already be
    /// gone.
    begun: i64,
    sweep: Option<Sweep>,
}

/// A deletion in progress.
#[derive(Debug)]
struct Sweep {
    /// Records are deleted up to this revision.
    main: i64,
    /// The value of [`Compaction::finished`] afterwards: below `main` if retained history was given up meanwhile.
    finishes: i64,
    /// The key at which the index scan resumes; `None` once the scan is finished.
    from: Option<Box<[u8]>>,
    /// Records that were removed from the index, but not yet from the storage.
    queue: DeletionQueue,
}

impl Sweep {
    fn new(main: i64) -> Sweep {
        Sweep { main, finishes: main, from: Some(Box::default()), queue: DeletionQueue::default() }
    }

    fn is_done(&self) -> bool {
        self.from.is_none() && self.queue.is_empty()
    }
}

impl Compaction {
    /// Restores the compaction progress of a store at `revision`. `requested` is the compact revision, and `finished`
    /// is the revision up to which records were deleted.
    pub(super) fn new(requested: i64, finished: i64, revision: i64) -> Result<Self, StorageError> {
        let is_sound =
            COMPACT_REVISION_NONE <= finished && finished <= requested && requested <= revision;
        if !is_sound {
            return Err(damaged("mcompact is inconsistent with the revision"));
        }
        // Treat the requested compaction as begun: the process may have exited in the middle of a deletion.
        Ok(Compaction { requested, finished, swept: finished, begun: requested, sweep: None })
    }

    /// Schedules another deletion, because records that were retained from revision `main` on are no longer needed.
    pub(super) fn repeat_from(&mut self, main: i64, batch: &mut Batch) {
        self.finished = self.finished.min(main);
        if let Some(sweep) = &mut self.sweep {
            sweep.finishes = sweep.finishes.min(main);
        }
        batch.put(COMPACT, schema::encode_compact(self.requested, self.finished));
    }
}

/// The state of the deletion after a [`State::compact_step`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CompactStep {
    /// All unreadable records are deleted.
    Done,
    /// There are more records to delete.
    More,
    /// There are more records to delete, but a reader still needs them; see [`State::on_unpinned`].
    Pinned,
}

impl State {
    /// Applies a compaction.
    pub(super) fn compact(
        &mut self,
        revision: i64,
        pending: &mut PendingWrites,
    ) -> Result<(), RequestError> {
        if revision <= self.compact_revision() {
            return Err(RequestError::Compacted);
        }
        if revision > self.revision() {
            return Err(RequestError::FutureRev);
        }
        self.index.set_compact_revision(revision);
        let compaction = &mut self.compaction;
        compaction.requested = revision;
        let value = schema::encode_compact(revision, compaction.finished);
        pending.metadata.put(COMPACT, value);
        pending.digest.add_number(Subject::Compaction, revision.cast_unsigned());
        self.drop_obsolete_purges(pending);
        Ok(())
    }

    /// Raises the revision to `revision`, and compacts all older ones. Every watch from before is then canceled.
    pub(super) fn skip_revisions(
        &mut self,
        revision: i64,
        pending: &mut PendingWrites,
        changes: &mut Changes,
    ) -> Result<Response, RequestError> {
        // Only a forced removal is followed by this command.
        self.settle_removals();
        self.store_cluster(pending);
        // A copy gets the lost revisions from its source again.
        if self.is_copy() {
            return Ok(Response::Cluster);
        }
        self.revision = revision.max(self.revision + 1);
        self.compact(self.revision, pending)?;
        self.refuse_retained_watches(pending);
        // Otherwise the buffer of recent events would report that nothing has happened in between.
        changes.events_omitted = true;
        Ok(Response::Compact)
    }

    /// The revision up to which unreadable records have been deleted.
    pub fn deleted_revision(&self) -> i64 {
        self.compaction.swept
    }

    /// The lowest revision from which all events still exist. After a compaction, it stays below the compact revision
    /// until the physical deletion begins; see [`History::resume`](super::History::resume).
    pub fn oldest_revision(&self) -> i64 {
        self.compaction.begun
    }

    /// Delays the deletion of records that can be read at revision `main` or later.
    pub fn pin(&self, main: i64) -> Pin {
        self.pins.pin(main)
    }

    /// Whether [`State::compact_step`] can make progress. False while readers pin the remaining history.
    pub fn compaction_pending(&self) -> bool {
        match &self.compaction.sweep {
            Some(sweep) => !self.is_pinned(sweep.main),
            None => self.sweep_target().is_some(),
        }
    }

    /// Registers `wake` to be called once, as soon as a deletion that is blocked by a reader's pin can continue.
    pub fn on_unpinned(&self, wake: Box<dyn FnOnce() + Send>) {
        self.pins.on_raised(wake);
    }

    /// Does one step of the deletion: either finds about `keys_max` unreadable records in the index, or deletes about
    /// that many from the storage. Fewer records are deleted if they are long.
    ///
    /// Call this method periodically for as long as it returns [`CompactStep::More`].
    pub fn compact_step(&mut self, keys_max: usize) -> Result<CompactStep, StorageError> {
        if !self.compaction_pending() {
            return Ok(self.compact_progress());
        }
        let current = self.compaction.sweep.take();
        let mut sweep = current.unwrap_or_else(|| {
            Sweep::new(self.sweep_target().expect("there is something to delete"))
        });
        let begun = &mut self.compaction.begun;
        *begun = sweep.main.max(*begun);
        let mut batch = Batch::default();
        match sweep.from.take() {
            Some(from) if !sweep.queue.is_full() => {
                let queue = &mut sweep.queue;
                let kept = (sweep.main, &*self.retention);
                sweep.from = self.index.compact(kept, &from, keys_max, |version| {
                    queue.add(version.revision(), version.len);
                });
            }
            from => {
                sweep.from = from;
                let mut bytes = 0;
                let mut previous = None;
                let mut removed = Vec::new();
                for _ in 0..keys_max.max(1) {
                    let Some((revision, len)) = sweep.queue.take_first() else { break };
                    let leaf_use = records::remove(&**self.backend(), &mut batch, revision, len)?;
                    removed.push(revision.main);
                    bytes += leaf_use.bytes;
                    let previous = previous.replace(revision);
                    batch.background_bytes +=
                        records::removal_work_bytes(previous, revision, leaf_use);
                    if bytes >= STEP_BYTES_MAX || batch.background_bytes >= STEP_WORK_BYTES_MAX {
                        break;
                    }
                }
                self.stamps.remove_records(&removed, &mut batch);
            }
        }
        let compaction = &mut self.compaction;
        if sweep.is_done() {
            compaction.finished = sweep.finishes;
            compaction.swept = compaction.swept.max(sweep.main);
            let value = schema::encode_compact(compaction.requested, sweep.finishes);
            batch.put(COMPACT, value);
        } else {
            compaction.sweep = Some(sweep);
        }
        if !batch.is_empty() {
            self.backend().commit(batch)?;
        }
        Ok(self.compact_progress())
    }

    /// The number of records that are yet to be deleted; 0 during the scan of the index.
    pub fn compact_remaining(&self) -> u64 {
        let sweep = self.compaction.sweep.as_ref();
        sweep.filter(|sweep| sweep.from.is_none()).map_or(0, |sweep| sweep.queue.len())
    }

    fn compact_progress(&self) -> CompactStep {
        if self.compaction_pending() {
            CompactStep::More
        } else if self.compaction.finished < self.compact_revision() {
            CompactStep::Pinned
        } else {
            CompactStep::Done
        }
    }

    /// Whether a reader needs records that a deletion up to `main` would remove.
    fn is_pinned(&self, main: i64) -> bool {
        let lowest = self.pins.lowest();
        lowest.is_some_and(|pinned| pinned < main)
    }

    /// The revision up to which records can be deleted now; `None` if no records can be deleted.
    fn sweep_target(&self) -> Option<i64> {
        let requested = self.compact_revision();
        let lowest = self.pins.lowest();
        let main = lowest.map_or(requested, |pinned| pinned.min(requested));
        (main > self.compaction.finished).then_some(main)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::{Options, Position, SnapshotReader};
    use quorate_proto::etcdserverpb::{CompactionRequest, PutRequest};
    use quorate_proto::quorate::command::{Command, command::Body};
    use quorate_storage::memory::Memory;

    fn state_of_overwrites() -> State {
        let memory = Arc::new(Memory::new());
        let mut state = State::latest_in(memory, Options { value_cache_bytes: 0 });
        let put = PutRequest { key: "a".into(), value: "1".into(), ..PutRequest::default() };
        let compact = CompactionRequest { revision: 6, physical: true };
        let mut commands = vec![Command::from(Body::Put(put)); 5];
        commands.push(Command::from(Body::Compact(compact)));
        state.run_entry(Position { index: 1, term: 1, leader: 1 }, 0, &commands).unwrap();
        state
    }

    fn steps(state: &mut State) -> CompactStep {
        loop {
            match state.compact_step(2).unwrap() {
                CompactStep::More => {}
                end => return end,
            }
        }
    }

    /// Regression: while a snapshot was sent, a physical compaction was reported as finished, and the deletion did not
    /// continue before the next compaction or restart.
    #[test]
    fn deletion_waits_for_pins() {
        let mut state = state_of_overwrites();
        let woken = Arc::new(AtomicUsize::new(0));
        let first = SnapshotReader::new(&state);
        let second = SnapshotReader::new(&state);
        assert_eq!(steps(&mut state), CompactStep::Pinned);
        let seen = Arc::clone(&woken);
        state.on_unpinned(Box::new(move || {
            seen.fetch_add(1, Ordering::Relaxed);
        }));
        drop(first);
        assert_eq!(woken.load(Ordering::Relaxed), 0, "the second still reads");
        drop(second);
        assert_eq!(woken.load(Ordering::Relaxed), 1);
        assert_eq!(steps(&mut state), CompactStep::Done);
    }

    /// Regression: a step deleted the same number of records whether they were adjacent or scattered, although deleting
    /// a scattered record rewrites a whole leaf.
    #[test]
    fn steps_are_shorter_for_scattered_records() {
        let removed_by_first_step = |distance: usize| {
            let options = Options { value_cache_bytes: 0 };
            let mut state = State::latest_in(Arc::new(Memory::new()), options);
            let put = |number: usize| {
                let key = number.to_string().into();
                let value = vec![7; 400].into();
                Command::from(Body::Put(PutRequest { key, value, ..PutRequest::default() }))
            };
            let written = (0..100 * distance).chain((0..100).map(|number| number * distance));
            let mut commands: Vec<Command> = written.map(put).collect();
            let compact = CompactionRequest { revision: commands.len() as i64 + 1, physical: true };
            commands.push(Command::from(Body::Compact(compact)));
            state.run_entry(Position { index: 1, term: 1, leader: 1 }, 0, &commands).unwrap();
            while state.compact_remaining() == 0 {
                state.compact_step(128).unwrap();
            }
            state.compact_step(128).unwrap();
            100 - state.compact_remaining()
        };
        assert_eq!((removed_by_first_step(1), removed_by_first_step(40)), (100, 51));
    }

    #[test]
    fn on_unpinned_without_a_pin_calls_at_once() {
        let state = state_of_overwrites();
        let (sender, woken) = std::sync::mpsc::channel();
        state.on_unpinned(Box::new(move || sender.send(()).unwrap()));
        woken.try_recv().unwrap();
    }
}
