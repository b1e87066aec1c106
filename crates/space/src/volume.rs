//! The available space of one file system: the free space at the last measurement, minus the space that is promised to
//! data in memory or claimed by writes in progress.
//!
//! **Invariant:** the free space is measured again before a claim shrinks, so bytes that were written never count as
//! free.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::{fmt, io};

use parking_lot::Mutex;

use crate::file_system::{FileSystem, RESERVE_BYTES};

type Measure = Box<dyn Fn() -> io::Result<u64> + Send>;

/// The space of one file system.
pub struct Volume {
    /// The lock is held from a measurement until its result is used, so that an older result never replaces a newer
    /// one.
    measure: Mutex<Measure>,
    reserve_bytes: u64,
    upkeep_bytes: AtomicU64,
    tombstone_bytes: AtomicU64,
    free_bytes: AtomicU64,
    promised_bytes: AtomicU64,
    claimed_bytes: AtomicU64,
    pauses: AtomicUsize,
    /// See [`Volume::take_refusal`].
    has_refused: AtomicBool,
    is_closed: AtomicBool,
}

/// The kind of writer, which determines how much of the reserve it may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Writer {
    /// Work that can be abandoned. It uses neither the reserve nor promised space.
    Optional,
    /// The storage, which may use promised space because it writes the promised data.
    Storage,
    /// The log, when it needs a new file for entries that are waiting to be written.
    Log,
}

impl Volume {
    /// The file system that contains `dir`.
    pub fn open(dir: &Path) -> io::Result<Arc<Volume>> {
        let file_system = FileSystem::open(dir)?;
        Ok(Volume::new(RESERVE_BYTES, move || file_system.free_bytes()))
    }

    /// A volume that is never full.
    pub fn unlimited() -> Arc<Volume> {
        Volume::new(0, || Ok(u64::MAX))
    }

    /// A volume whose free bytes are returned by `measure`.
    pub fn new(
        reserve_bytes: u64,
        measure: impl Fn() -> io::Result<u64> + Send + 'static,
    ) -> Arc<Volume> {
        let volume = Volume {
            measure: Mutex::new(Box::new(measure)),
            reserve_bytes,
            upkeep_bytes: AtomicU64::new(0),
            tombstone_bytes: AtomicU64::new(0),
            free_bytes: AtomicU64::new(u64::MAX),
            promised_bytes: AtomicU64::new(0),
            claimed_bytes: AtomicU64::new(0),
            pauses: AtomicUsize::new(0),
            has_refused: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
        };
        volume.measure();
        Arc::new(volume)
    }

    /// Measures and returns the free bytes.
    pub fn measure(&self) -> u64 {
        self.record(&self.measure.lock())
    }

    fn record(&self, measure: &Measure) -> u64 {
        // If the measurement fails, keep the previous result. If that result overstates the free space, the writes
        // themselves will fail.
        if let Ok(free_bytes) = measure() {
            self.free_bytes.store(free_bytes, SeqCst);
        }
        self.free_bytes()
    }

    /// The free bytes at the last measurement.
    pub fn free_bytes(&self) -> u64 {
        self.free_bytes.load(SeqCst)
    }

    /// The free bytes that are neither promised nor claimed.
    pub fn available_bytes(&self) -> u64 {
        // Read the promises before the claims. Bytes move from a promise to a claim, so they may be counted twice but
        // are never missed.
        let taken = self.promised_bytes.load(SeqCst) + self.claimed_bytes.load(SeqCst);
        self.free_bytes().saturating_sub(taken)
    }

    /// The bytes that are kept free for deletions, and for the background work that frees the space of deleted data.
    pub fn reserve_bytes(&self) -> u64 {
        self.reserve_bytes + self.upkeep_bytes.load(SeqCst) + self.tombstone_bytes.load(SeqCst)
    }

    /// Sets the part of the reserve that grows with the state. A large state needs more temporary space in order to
    /// shrink.
    pub fn set_upkeep_bytes(&self, bytes: u64) {
        self.upkeep_bytes.store(bytes, SeqCst);
    }

    /// Sets the part of the reserve that is kept for deletions that cannot be refused, whose records have `bytes`.
    pub fn set_tombstone_bytes(&self, bytes: u64) {
        self.tombstone_bytes.store(crate::stored_bytes(bytes), SeqCst);
    }

    /// The part of the reserve that clients' deletions may use.
    pub(crate) fn deletion_bytes(&self) -> u64 {
        self.reserve_bytes / 4 * 3
    }

    /// The bytes that `writer` must leave free.
    pub fn floor_bytes(&self, writer: Writer) -> u64 {
        match writer {
            Writer::Optional => self.reserve_bytes(),
            Writer::Storage => self.reserve_bytes / 8,
            Writer::Log => self.reserve_bytes / 64,
        }
    }

    /// Whether a part of the reserve is in use.
    pub fn is_low(&self) -> bool {
        self.is_paused() || self.available_bytes() < self.reserve_bytes()
    }

    /// Accounts for `bytes` that will have to be written, whether they fit or not.
    pub fn promise(self: &Arc<Self>, bytes: u64) -> Promise {
        self.promised_bytes.fetch_add(bytes, SeqCst);
        Promise { volume: Arc::clone(self), bytes }
    }

    /// Promises `bytes` to a command if they fit.
    pub(crate) fn admit(self: &Arc<Self>, bytes: u64, is_small: bool) -> Option<Promise> {
        let usable = self.reserve_bytes / 8 * if is_small { 3 } else { 2 };
        let floor = self.reserve_bytes() - usable;
        // Refuse sizes that no disk has, so that the sum of all promises cannot overflow.
        let is_absurd = bytes > 1 << 48;
        let is_refused = if is_small { self.is_paused() } else { self.is_low() };
        if is_absurd || is_refused || self.available_bytes() < bytes + floor {
            self.has_refused.fetch_or(is_refused || self.is_low(), SeqCst);
            return None;
        }
        // Check again after making the promise, because other threads admit commands concurrently.
        let promise = self.promise(bytes);
        (self.available_bytes() >= floor).then_some(promise)
    }

    /// Whether a command was refused for low space since the last call. The flag is needed because a shortage can begin
    /// and end within one flush, so a periodic check of the free space would miss it.
    pub fn take_refusal(&self) -> bool {
        self.has_refused.swap(false, SeqCst)
    }

    /// An empty claim; see [`Claim::try_resize`].
    pub fn claim(self: &Arc<Self>, writer: Writer) -> Claim {
        Claim { volume: Arc::clone(self), writer, bytes: 0 }
    }

    /// Reports that the storage is waiting for `needed_bytes` of free space. The volume counts as paused until the
    /// returned guard is dropped.
    pub fn pause(self: &Arc<Self>, needed_bytes: u64) -> Pause {
        self.pauses.fetch_add(1, SeqCst);
        tracing::error!(
            needed_bytes = needed_bytes.saturating_add(self.floor_bytes(Writer::Storage)),
            free_bytes = self.free_bytes(),
            "the state does not fit on the disk, so writing it is paused; free some disk space, and check inodes and quotas"
        );
        Pause(Arc::clone(self))
    }

    /// Whether the storage waits for space.
    pub fn is_paused(&self) -> bool {
        self.pauses.load(SeqCst) > 0
    }

    /// Tells the storage to stop waiting for space, because the member is shutting down.
    pub fn close(&self) {
        self.is_closed.store(true, SeqCst);
    }

    /// Whether [`Volume::close`] was called.
    pub fn is_closed(&self) -> bool {
        self.is_closed.load(SeqCst)
    }
}

impl fmt::Debug for Volume {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut volume = formatter.debug_struct("Volume");
        volume.field("available_bytes", &self.available_bytes()).finish_non_exhaustive()
    }
}

/// Space for data that is still in memory. Dropping it returns the space.
#[derive(Debug)]
#[must_use = "dropping it returns the space"]
pub struct Promise {
    volume: Arc<Volume>,
    bytes: u64,
}

impl Drop for Promise {
    fn drop(&mut self) {
        self.volume.promised_bytes.fetch_sub(self.bytes, SeqCst);
    }
}

/// Free space that is set aside for one writer. Changing or dropping a claim measures the volume, and so may block.
#[derive(Debug)]
pub struct Claim {
    volume: Arc<Volume>,
    writer: Writer,
    bytes: u64,
}

impl Claim {
    /// Sets the claim to `bytes` if that much space is free. Otherwise the claim is left unchanged.
    #[must_use = "the bytes must not be written if they do not fit"]
    pub fn try_resize(&mut self, bytes: u64) -> bool {
        let volume = &self.volume;
        let measure = volume.measure.lock();
        let free_bytes = volume.record(&measure);
        let mut taken = volume.claimed_bytes.load(SeqCst) - self.bytes;
        if self.writer == Writer::Optional {
            if volume.is_paused() {
                return false;
            }
            taken += volume.promised_bytes.load(SeqCst);
        }
        if free_bytes.saturating_sub(taken) < bytes.saturating_add(volume.floor_bytes(self.writer))
        {
            return false;
        }
        volume.claimed_bytes.fetch_add(bytes, SeqCst);
        volume.claimed_bytes.fetch_sub(self.bytes, SeqCst);
        self.bytes = bytes;
        true
    }

    /// Reduces the claim to at most `bytes`, because the rest has been written.
    pub fn shrink_to(&mut self, bytes: u64) {
        if bytes < self.bytes {
            let measure = self.volume.measure.lock();
            self.volume.record(&measure);
            self.volume.claimed_bytes.fetch_sub(self.bytes - bytes, SeqCst);
            self.bytes = bytes;
        }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

/// A guard that is held while the storage waits for space. While it exists, commands are refused and optional files are
/// deleted.
#[derive(Debug)]
#[must_use = "dropping it ends the pause"]
pub struct Pause(Arc<Volume>);

impl Drop for Pause {
    fn drop(&mut self) {
        self.0.pauses.fetch_sub(1, SeqCst);
        if !self.0.is_closed() {
            tracing::info!("writing the state is no longer paused");
        }
    }
}
