//! The simulated disk that stores a member's state. After a crash it holds a prefix of the commits.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use fastrand::Rng;
use futures_util::FutureExt as _;
use parking_lot::Mutex;
use quorate::identity::Identity;
use quorate::level::ClusterVersion;
use quorate::raft::{StagedStore, StateDir};
use quorate::storage::memory::Memory;
use quorate::storage::{Backend, Batch, StorageError};

use crate::sim::invariants::Checks;

/// Maximum number of commits that are not durable yet. Beyond this number, the oldest commits are written to the disk
/// without waiting for a checkpoint.
const UNWRITTEN_MAX: usize = 4096;

/// A Redis key; see [`SimStateDir::set_slow_commit_time`].
pub(crate) const SLOW_KEY: &str = "slow-key";

/// One stored state.
#[derive(Default)]
pub(crate) struct Volume {
    now: Memory,
    /// True for the member's current state, false for a snapshot that is being received.
    counts: AtomicBool,
    disk: Mutex<Written>,
    /// The backlog that the storage reports. Above the member's limit, the member makes no further commits.
    backlog_bytes: AtomicUsize,
    is_damaged: AtomicBool,
    slow_commit_time: Mutex<Option<Duration>>,
    on_drain: Mutex<Option<Box<dyn Fn() + Send + Sync>>>,
}

#[derive(Default)]
struct Written {
    durable: BTreeMap<Bytes, Bytes>,
    /// Commits since the last checkpoint. A crash may lose any suffix of this list.
    unwritten: Vec<Batch>,
}

impl Written {
    fn write(&mut self, commits: usize) {
        for batch in self.unwritten.drain(..commits) {
            for (key, value) in batch.writes {
                match value {
                    Some(value) => self.durable.insert(key, value),
                    None => self.durable.remove(&key),
                };
            }
        }
    }
}

impl Volume {
    /// The state after a crash. `kept` is called with the number of commits since the last checkpoint, and returns how
    /// many of them survive.
    fn after_crash(&self, kept: impl FnOnce(usize) -> usize) -> Volume {
        let mut disk = self.disk.lock();
        let commits = kept(disk.unwritten.len());
        disk.write(commits);
        drop(disk);
        self.durable_copy()
    }

    /// Lets time pass if `batch` writes [`SLOW_KEY`].
    fn delay(&self, batch: &Batch) {
        let Some(time) = *self.slow_commit_time.lock() else { return };
        let is_slow =
            |record: &Bytes| record.windows(SLOW_KEY.len()).any(|it| it == SLOW_KEY.as_bytes());
        if batch.writes.iter().filter_map(|(_, record)| record.as_ref()).any(is_slow) {
            // The first poll moves the clock. The rest of the future only yields.
            tokio::time::advance(time).now_or_never();
        }
    }

    /// A copy of the durable state.
    fn durable_copy(&self) -> Volume {
        let disk = self.disk.lock();
        let mut batch = Batch::default();
        for (key, value) in &disk.durable {
            batch.put(key.clone(), value.clone());
        }
        let now = Memory::new();
        now.commit(batch).expect("memory takes everything");
        let written = Written { durable: disk.durable.clone(), ..Written::default() };
        Volume {
            now,
            counts: AtomicBool::new(true),
            disk: Mutex::new(written),
            ..Volume::default()
        }
    }
}

/// The simulated directory that holds a member's state. Clones share its contents.
#[derive(Clone)]
pub(crate) struct SimStateDir {
    current: Arc<Mutex<Arc<Volume>>>,
    /// This field and `owner` hold what a real member stores in its IDENTITY file. They are set when a member claims
    /// the disk, that is, records itself as the owner.
    cluster_version: Arc<Mutex<Option<ClusterVersion>>>,
    owner: Arc<Mutex<Option<Identity>>>,
    /// Whether a real member would have the file DIVERGED.
    has_diverged: Arc<AtomicBool>,
    checks: Arc<Checks>,
    member: usize,
}

impl SimStateDir {
    pub(crate) fn new(member: usize, checks: &Arc<Checks>) -> SimStateDir {
        let volume = Volume { counts: AtomicBool::new(true), ..Volume::default() };
        let current = Arc::new(Mutex::new(Arc::new(volume)));
        let cluster_version = Arc::default();
        let owner = Arc::default();
        let has_diverged = Arc::default();
        let checks = Arc::clone(checks);
        SimStateDir { current, cluster_version, owner, has_diverged, checks, member }
    }

    /// Opens the current state.
    pub(crate) fn open(&self) -> Arc<dyn Backend> {
        self.backend(Arc::clone(&self.current.lock()))
    }

    /// The feature level and the incarnation of the cluster that the files belong to; `None` if they are unclaimed.
    pub(crate) fn cluster_version(&self) -> Option<ClusterVersion> {
        *self.cluster_version.lock()
    }

    /// The member that owns the files.
    pub(crate) fn owner(&self) -> Option<Identity> {
        *self.owner.lock()
    }

    /// Records `owner` as the owner of the files.
    pub(crate) fn claim(&self, owner: Identity, cluster_version: ClusterVersion) {
        *self.owner.lock() = Some(owner);
        self.enter(cluster_version);
    }

    fn enter(&self, cluster_version: ClusterVersion) {
        let mut own = self.cluster_version.lock();
        if own
            .is_none_or(|own| cluster_version.level > own.level || cluster_version.incarnation != 0)
        {
            *own = Some(cluster_version);
        }
    }

    /// Sets the backlog of the current state. A restart clears it.
    pub(crate) fn set_backlog(&self, bytes: usize) {
        let volume = self.current.lock();
        volume.backlog_bytes.store(bytes, Ordering::Relaxed);
        if let Some(wake) = volume.on_drain.lock().as_ref().filter(|_| bytes == 0) {
            wake();
        }
    }

    /// Makes each commit that writes [`SLOW_KEY`] take `time`, during which all members stand still. Unlike the time of
    /// a blocking thread, it counts towards the time that the member measures for the entry. A restart clears it.
    pub(crate) fn set_slow_commit_time(&self, time: Duration) {
        *self.current.lock().slow_commit_time.lock() = Some(time);
    }

    /// Sets whether the current state reports damage. A restart or a snapshot clears it.
    pub(crate) fn set_damaged(&self, is_damaged: bool) {
        self.current.lock().is_damaged.store(is_damaged, Ordering::Relaxed);
    }

    /// Flips a bit of `value` in the stored revisions of a stopped member.
    pub(crate) fn alter(&self, value: &[u8]) {
        self.checks.expect_difference(self.member);
        let mut current = self.current.lock();
        for (key, record) in &mut current.disk.lock().durable {
            let found = record.windows(value.len()).position(|bytes| bytes == value);
            if let Some(at) = found.filter(|_| key.starts_with(b"r")) {
                let mut altered = record.to_vec();
                altered[at] ^= 1;
                *record = altered.into();
            }
        }
        *current = Arc::new(current.durable_copy());
    }

    /// A separate copy of the durable files, whose commits are reported to `checks`.
    pub(crate) fn durable_copy(&self, checks: &Arc<Checks>) -> SimStateDir {
        let volume = self.current.lock().durable_copy();
        let current = Arc::new(Mutex::new(Arc::new(volume)));
        let cluster_version = Arc::new(Mutex::new(self.cluster_version()));
        let owner = Arc::new(Mutex::new(self.owner()));
        SimStateDir {
            current,
            cluster_version,
            owner,
            has_diverged: Arc::new(AtomicBool::new(self.has_diverged())),
            checks: Arc::clone(checks),
            member: self.member,
        }
    }

    /// Simulates the exit of the process. If `rng` is given, the exit is a crash, which may lose a suffix of the
    /// commits since the last checkpoint.
    pub(crate) fn crash(&self, rng: Option<&mut Rng>) {
        let mut current = self.current.lock();
        let after = current.after_crash(|commits| match rng {
            Some(rng) => rng.usize(..=commits),
            None => commits,
        });
        *current = Arc::new(after);
    }

    fn backend(&self, volume: Arc<Volume>) -> Arc<dyn Backend> {
        Arc::new(SimBackend { volume, checks: Arc::clone(&self.checks), member: self.member })
    }
}

impl StateDir for SimStateDir {
    fn stage(&self) -> Result<StagedStore, StorageError> {
        let volume = Arc::new(Volume::default());
        let state_dir = self.clone();
        let adopted = Arc::clone(&volume);
        let adopt = move || {
            let unwritten = adopted.disk.lock().unwritten.len();
            if unwritten > 0 {
                let text = format!("a snapshot is adopted with {unwritten} commits not durable");
                state_dir.checks.violated("storage (crates/storage/src/lib.rs)", text);
            }
            adopted.counts.store(true, Ordering::Relaxed);
            state_dir.checks.installed(state_dir.member);
            *state_dir.current.lock() = adopted;
            Ok(())
        };
        Ok(StagedStore { backend: self.backend(volume), adopt: Box::new(adopt) })
    }

    fn record_version(&self, cluster_version: ClusterVersion) -> Result<(), StorageError> {
        self.enter(cluster_version);
        Ok(())
    }

    fn has_diverged(&self) -> bool {
        self.has_diverged.load(Ordering::Relaxed)
    }

    fn set_diverged(&self, has_diverged: bool) -> Result<(), StorageError> {
        self.has_diverged.store(has_diverged, Ordering::Relaxed);
        Ok(())
    }

    fn remove_replaced(&self) -> Result<(), StorageError> {
        Ok(())
    }
}

struct SimBackend {
    volume: Arc<Volume>,
    checks: Arc<Checks>,
    member: usize,
}

impl Backend for SimBackend {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.volume.now.get(key)
    }

    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        visit: &mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        self.volume.now.scan(start, end, visit)
    }

    fn commit(&self, batch: Batch) -> Result<(), StorageError> {
        self.volume.delay(&batch);
        let mut disk = self.volume.disk.lock();
        if self.volume.counts.load(Ordering::Relaxed) {
            self.checks.committed(self.member, &batch);
        }
        disk.unwritten.push(batch.clone());
        if disk.unwritten.len() > UNWRITTEN_MAX {
            disk.write(UNWRITTEN_MAX / 2);
        }
        self.volume.now.commit(batch)
    }

    fn checkpoint(&self) -> Result<(), StorageError> {
        let mut disk = self.volume.disk.lock();
        let commits = disk.unwritten.len();
        disk.write(commits);
        Ok(())
    }

    fn backlog_bytes(&self) -> usize {
        self.volume.backlog_bytes.load(Ordering::Relaxed)
    }

    fn is_damaged(&self) -> bool {
        self.volume.is_damaged.load(Ordering::Relaxed)
    }

    fn on_drain(&self, _: usize, wake: Box<dyn Fn() + Send + Sync>) {
        *self.volume.on_drain.lock() = Some(wake);
    }

    fn size_bytes(&self) -> u64 {
        self.volume.now.size_bytes()
    }
}
