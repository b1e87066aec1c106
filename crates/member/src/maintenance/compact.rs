//! Removes compacted history in the background, in steps that are short enough not to delay anything else.
//!
//! A Compact request takes effect as soon as it is applied: reads of older revisions are refused from then on. The
//! compactor thread frees the space afterwards, a few hundred records at a time. Between two steps, it yields to
//! waiting readers and to the apply loop. It runs no faster than necessary, because removing records takes disk
//! bandwidth and CPU away from writes. At a low write rate it runs slowly, so that clients do not notice it. At a high
//! write rate it speeds up, so that the history does not grow.
//!
//! The storage also limits the pace, because removing scattered records is a hundred times as expensive as removing
//! adjacent records. The apply loop pauses when the storage's backlog of writes grows too large. Queued removals do not
//! count towards that backlog, but have a limit of their own. That limit grows with the write backlog, so that a
//! compaction keeps up even with clients that write continuously.
//!
//! Watchers may have to read recently applied events from the storage. The deletion therefore begins only after the
//! watchers have received all events up to the compact revision. Otherwise a compaction of the whole history would
//! cancel even watchers that are keeping up.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::RwLockWriteGuard;
use quorate_base::limits;
use quorate_raft::{DiskSpace, Node, StateLock};
use quorate_state::{CompactStep, State};
use quorate_storage::StorageError;
use quorate_tasks::{self as tasks, clock, watch};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::migration;
use crate::worker::Worker;
use crate::{CompactionPace, OperationCounts};

/// The pause between the steps of a compaction, during which other threads can lock the state.
const COMPACTION_PAUSE: Duration = Duration::from_micros(200);

/// How long the deletion waits for watchers whose clients are reading. With many watchers, delivering the events of a
/// very large deletion takes seconds.
const WATCHERS_WAIT_MAX: Duration = Duration::from_secs(30);

/// How long the deletion waits for watchers whose clients are not reading. This is shorter than the timeout of a
/// Defragment request, because clients expect that request to free the space.
const BLOCKED_WATCHERS_WAIT_MAX: Duration = Duration::from_secs(3);

/// The interval at which the deletion checks whether watchers still need the history.
const WATCHERS_POLL: Duration = Duration::from_millis(2);

/// The write rate, in revisions per second, above which a compaction runs faster, because history would grow otherwise.
const COMPACTION_FAST_WRITES: u64 = 10_000;

/// The number of bytes of work that a compaction may queue in an otherwise idle storage. A client's write may have to
/// wait for all of that work.
const QUEUED_BYTES_MIN: usize = 4 * 1024 * 1024;

/// Whether a compaction has to wait for the storage. `background_bytes` is the compaction's queued work, and
/// `backlog_bytes` the queued writes of clients.
///
/// The limit grows by half of `backlog_bytes`, because removing a byte is estimated to take half the work of writing
/// it. That is enough for the removal of adjacent records to keep up with writes. Scattered records cost more to
/// remove, so the compaction can fall behind. As such records accumulate, several of them share a B-tree leaf, so each
/// is cheaper to remove and the compaction catches up.
fn is_ahead(background_bytes: usize, backlog_bytes: usize) -> bool {
    background_bytes > QUEUED_BYTES_MIN + backlog_bytes / 2
}

/// The speed of a compaction.
struct Speed {
    /// Records that a step reads or removes while it locks the state.
    step_records: usize,
    /// The minimum number of records to remove per second, as long as records remain to be removed.
    records_per_second: u64,
    /// The target time for removing all records. If there are many records, the speed is raised to meet this target.
    spread: Duration,
}

/// Used at a low write rate. A step takes less than half a millisecond. At 4 µs of CPU per record, this speed uses a
/// fifth of a core.
const SLOW: Speed =
    Speed { step_records: 128, records_per_second: 50_000, spread: Duration::from_secs(60) };

/// Used at a high write rate, see `COMPACTION_FAST_WRITES`.
const FAST: Speed =
    Speed { step_records: 500, records_per_second: 100_000, spread: Duration::from_secs(20) };

/// Used on a full disk. Steps are small, because the storage needs space for a copy of each B-tree leaf that it
/// changes.
const ON_FULL_DISK: Speed =
    Speed { step_records: 8, records_per_second: 50_000, spread: Duration::from_secs(60) };

impl Speed {
    /// Chooses the speed from the write rate: `new_revisions` revisions were written in the time `passed`.
    fn at(new_revisions: u64, passed: Duration) -> &'static Speed {
        let writes_per_second = new_revisions / passed.as_secs().max(1);
        if writes_per_second < COMPACTION_FAST_WRITES { &SLOW } else { &FAST }
    }

    /// Returns the speed set by the two compaction flags, or `None` if neither is set. If only one flag is set, the
    /// other flag has etcd's default.
    ///
    /// A large batch is divided into several steps, and the pause is divided among those steps.
    fn from_flags(flags: CompactionPace) -> Option<Speed> {
        if flags == CompactionPace::default() {
            return None;
        }
        let batch = if flags.batch_records == 0 { 1000 } else { flags.batch_records };
        let pause = if flags.pause.is_zero() { Duration::from_millis(10) } else { flags.pause };
        let pause_us = u64::try_from(pause.as_micros()).unwrap_or(u64::MAX).max(1);
        Some(Speed {
            step_records: batch.min(FAST.step_records),
            records_per_second: ((batch as u64).saturating_mul(1_000_000) / pause_us).max(1),
            spread: Duration::MAX,
        })
    }

    /// Returns the pause after a step that removed `removed` records. That can be fewer than `step_records` if the
    /// records are large. `left` is the number of records that are known to remain.
    fn pause(&self, removed: u64, left: u64) -> Duration {
        if left == 0 {
            return COMPACTION_PAUSE;
        }
        let records_per_second = self.records_per_second.max(left / self.spread.as_secs());
        let step_us = removed * 1_000_000 / records_per_second;
        Duration::from_micros(step_us).max(COMPACTION_PAUSE)
    }
}

/// The background compaction of a member.
pub(crate) struct Compactor {
    wake: UnboundedSender<()>,
    finished: watch::Sender<i64>,
    counts: Arc<OperationCounts>,
    workers: Vec<Arc<Worker>>,
    /// The speed set by flags; `None` adapts to the write rate.
    speed: Option<Speed>,
}

impl Compactor {
    /// Creates a compactor and the receiver for [`Compactor::start`].
    pub(crate) fn new(
        counts: Arc<OperationCounts>,
        workers: Vec<Arc<Worker>>,
        speed: CompactionPace,
    ) -> (Arc<Compactor>, UnboundedReceiver<()>) {
        let (wake, woken) = unbounded_channel();
        let finished = watch::Sender::new(0);
        let speed = Speed::from_flags(speed);
        (Arc::new(Compactor { wake, finished, counts, workers, speed }), woken)
    }

    /// Starts a run if there is something to compact.
    pub(crate) fn wake(&self) {
        // Cannot fail: the thread runs until the process exits.
        self.wake.send(()).ok();
    }

    /// Waits until everything below `revision` has been removed physically.
    pub(crate) async fn finished(&self, revision: i64) {
        let mut finished = self.finished.subscribe();
        // The sender lives as long as `self`.
        drop(finished.wait_for(|at| *at >= revision).await);
    }

    /// Runs until the process exits. Between compactions, the same thread migrates old records. `failed` receives a
    /// storage error.
    pub(crate) fn start(
        self: Arc<Self>,
        mut woken: UnboundedReceiver<()>,
        node: &Node,
        quota_bytes: u64,
        failed: impl Fn(StorageError) + Send + 'static,
    ) {
        let lock = Arc::clone(&node.state);
        let disk = Arc::clone(&node.disk);
        tasks::spawn_dedicated("compactor", async move {
            while woken.recv().await.is_some() {
                // One run covers all wake-ups so far.
                while woken.try_recv().is_ok() {}
                let worked = async {
                    self.run(&lock, &disk).await?;
                    migration::run(&lock, &disk, quota_bytes, || !woken.is_empty()).await
                };
                if let Err(error) = worked.await {
                    return failed(error);
                }
            }
        });
    }

    /// Performs one step. If a reader still needs the next records, the compactor is woken when that reader has
    /// finished.
    fn step(&self, state: &mut State, speed: &Speed) -> Result<CompactStep, StorageError> {
        fail::fail_point!("compact_before_step");
        let step = state.compact_step(speed.step_records)?;
        fail::fail_point!("compact_after_step");
        if step != CompactStep::Pinned {
            return Ok(step);
        }
        let wake = self.wake.clone();
        state.on_unpinned(Box::new(move || {
            wake.send(()).ok();
        }));
        // Check again: the reader may have finished just before the callback was registered.
        Ok(if state.compaction_pending() { CompactStep::More } else { CompactStep::Pinned })
    }

    /// Waits until no watcher needs events from `oldest` to `revision`. The wait is bounded, so that slow watchers
    /// cannot retain history forever. Watchers that are still behind after the wait are canceled later.
    async fn wait_for_watchers(&self, oldest: i64, revision: i64) {
        if oldest >= revision {
            return;
        }
        let began = clock::now();
        loop {
            let waited = clock::now() - began;
            let with_blocked = waited < BLOCKED_WATCHERS_WAIT_MAX;
            let needs =
                |worker: &Arc<Worker>| worker.hub().needs_history(oldest, revision, with_blocked);
            if waited >= WATCHERS_WAIT_MAX || !self.workers.iter().any(needs) {
                return;
            }
            tasks::sleep_blocking(WATCHERS_POLL).await;
        }
    }

    async fn run(&self, lock: &StateLock, disk: &DiskSpace) -> Result<(), StorageError> {
        let (oldest, revision) = {
            let state = lock.read();
            (state.oldest_revision(), state.compact_revision())
        };
        self.wait_for_watchers(oldest, revision).await;
        // Pin `revision`, so that this run deletes no history beyond it. If a later compaction is pending when the pin
        // is dropped, another run starts and waits for the watchers again.
        let _pin = lock.read().pin(revision);
        let began = clock::now();
        let revision_before = lock.read().revision();
        let mut new_revisions = 0;
        let mut is_deleting = false;
        loop {
            let passed = clock::now() - began;
            let speed = match &self.speed {
                _ if is_deleting && disk.is_low() => &ON_FULL_DISK,
                Some(speed) => speed,
                None => Speed::at(new_revisions, passed),
            };
            let (step, deleted_revision, removed, left, newest) = {
                let mut state = lock.write();
                let held = clock::now();
                let before = state.compact_remaining();
                let step = self.step(&mut state, speed)?;
                let left = state.compact_remaining();
                let removed = before.saturating_sub(left);
                self.counts.compacted.fetch_add(removed, Relaxed);
                let seen = (step, state.deleted_revision(), removed, left, state.revision());
                RwLockWriteGuard::unlock_fair(state);
                self.counts.histograms.compaction_steps.add(milliseconds(clock::now() - held));
                seen
            };
            if step != CompactStep::More {
                fail::fail_point!("compact_after_last_step");
            }
            // Report a compaction even if the run continues with history that retention has given up meanwhile.
            if self.finished.send_replace(deleted_revision) < deleted_revision {
                self.counts.histograms.compactions.add(milliseconds(clock::now() - began));
                self.counts.compaction_last.store(clock::unix_ms() / 1000, Relaxed);
                tracing::info!(revision = deleted_revision, "finished scheduled compaction");
            }
            if step != CompactStep::More {
                return Ok(());
            }
            new_revisions = u64::try_from(newest - revision_before).unwrap_or(0);
            is_deleting = left > 0;
            tasks::sleep_blocking(speed.pause(removed, left)).await;
            let backend = lock.backend();
            while is_ahead(backend.background_bytes(), backend.backlog_bytes()) {
                tasks::sleep_blocking(limits::MAINTENANCE_BACKLOG_POLL).await;
            }
        }
    }
}

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of records per second that the pauses of `speed` allow.
    fn records_per_second(speed: &Speed, left: u64) -> u64 {
        let removed = speed.step_records as u64;
        let pause = u64::try_from(speed.pause(removed, left).as_micros()).unwrap();
        removed * 1_000_000 / pause
    }

    #[test]
    fn speed_depends_on_the_write_rate() {
        let minute = Duration::from_secs(60);
        let few = Speed::at(9_000 * 60, minute);
        let many = Speed::at(11_000 * 60, minute);
        assert_eq!(records_per_second(few, 1), 50_000);
        assert_eq!(records_per_second(few, 6_000_000), 100_000);
        assert_eq!(records_per_second(many, 1), 100_000);
        assert_eq!(records_per_second(many, 6_000_000) / 1000, 300);
        assert_eq!(few.pause(128, u64::MAX), COMPACTION_PAUSE, "there is always a pause");
        assert_eq!(few.pause(0, 0), COMPACTION_PAUSE, "while it only reads");
        assert_eq!(records_per_second(Speed::at(0, Duration::ZERO), 1), 50_000, "at the start");
        // Regression: a step that removed only a few large records was followed by the same pause as a full step.
        assert_eq!(few.pause(32, 1) * 4, few.pause(128, 1));
    }

    #[test]
    fn queued_work_is_small_but_keeps_up_with_clients() {
        assert!(!is_ahead(0, 0) && is_ahead(QUEUED_BYTES_MIN + 1, 0));
        let backlog_bytes = limits::STORAGE_BACKLOG_BYTES_MAX;
        assert!(!is_ahead(backlog_bytes / 2, backlog_bytes), "as many records as clients add");
        assert!(is_ahead(backlog_bytes, backlog_bytes), "clients get the larger share");
    }

    #[test]
    fn flags_set_the_speed() {
        let from_flags = |batch_records, ms| {
            Speed::from_flags(CompactionPace { batch_records, pause: Duration::from_millis(ms) })
        };
        assert!(from_flags(0, 0).is_none());
        for (batch, ms, expected) in [(0, 20, 50_000), (200, 0, 20_000), (10, 1000, 10)] {
            let speed = from_flags(batch, ms).expect("a flag is set");
            assert_eq!(records_per_second(&speed, 6_000_000), expected, "{batch} {ms}");
            assert!(speed.step_records <= FAST.step_records);
        }
    }
}
