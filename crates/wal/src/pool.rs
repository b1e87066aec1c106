//! Keeps a zero-filled file ready to become the next segment, and reuses or removes old segments.
//!
//! This runs on its own thread, so that neither zero-filling 64 MiB nor unlinking a file delays an acknowledgement. A
//! full disk is noticed here first: `space_low` warns while the writer still has space in its current segment.
//!
//! The size of each file counts against the member's disk space budget (`DiskAccount`). A spare file is optional: it is
//! made smaller if space is short, and is deleted if the member's state needs the space. Part of the free disk space is
//! kept as a reserve. A new file may use that reserve only if the writer is already waiting for the file. The writer
//! needs that exception, because even the deletions that free space must first be written to the log.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_space::{Claim, DiskAccount, Volume, Writer};

use super::disk::{Disk, DiskFile};
use super::error::WalError;
use super::segment::Segment;
use super::worker_signal::WorkerSignal;
use super::{Options, Wal, WalObserver, Workers};

/// Number of files kept for reuse. Further old segments are removed.
const SPARES_MAX: usize = 2;
const ZERO_CHUNK_BYTES: usize = 16 * 1024;
const SYNC_BYTES: u64 = 4 * 1024 * 1024;
/// The interval of checks for disk space.
const RETRY: Duration = Duration::from_secs(1);
/// The writer checks the disk space at least once per this many written bytes.
const CHECK_BYTES: u64 = 1024 * 1024;
/// The minimum size of a spare file when disk space is short.
const SMALL_FILE_BYTES: u64 = 1024 * 1024;
const SUFFIX_READY: &str = ".spare";
const SUFFIX_UNFINISHED: &str = ".tmp";

/// A file that can become a segment. Its content is durable, and consists of either stale records or zeros.
pub(super) struct SpareFile {
    pub(super) name: String,
    pub(super) file: Arc<dyn DiskFile>,
    pub(super) bytes: u64,
}

/// Whether an old segment was renamed to a spare file or removed.
enum Disposed {
    Reused(SpareFile),
    Removed,
}

struct State {
    spares: Vec<SpareFile>,
    unused: VecDeque<Arc<Segment>>,
    /// The most recently renamed or removed segment. Kept here until the directory has been flushed.
    disposed: Option<Disposed>,
    /// Size of the file that the writer is waiting for; 0 if it does not wait.
    wanted_bytes: u64,
    /// The number in the name of the next spare file.
    next_number: u64,
    /// The log is closing: do not wait for disk space.
    closing: bool,
    closed: bool,
}

/// The spare files and the old segments to dispose of.
pub(super) struct SegmentPool {
    disk: Arc<dyn Disk>,
    account: DiskAccount,
    observer: Arc<dyn WalObserver>,
    segment_bytes: u64,
    workers: Workers,
    space_low: AtomicBool,
    /// The last attempt to provide a spare file has failed.
    is_spare_missing: AtomicBool,
    state: Mutex<State>,
    changed: WorkerSignal,
}

impl Wal {
    /// Whether the log has space for a command that adds data. While there is no file for the next segment, only small
    /// commands are accepted, and only until the current segment is half full. The other half is kept for deletions.
    pub fn accepts(&self, is_small: bool) -> bool {
        !self.pool.is_spare_missing()
            || is_small && self.shared.is_half_empty.load(Ordering::Relaxed)
    }
}

impl SegmentPool {
    /// Removes unfinished files of the previous run and takes over the finished ones.
    pub(super) fn open(options: &Options, names: &[String]) -> Result<Arc<Self>, WalError> {
        let disk = Arc::clone(&options.disk);
        let mut state = State {
            spares: Vec::new(),
            unused: VecDeque::new(),
            disposed: None,
            wanted_bytes: 0,
            next_number: 0,
            closing: false,
            closed: false,
        };
        for name in names {
            let failed = |error| WalError::io("take over", &disk.path(name), error);
            if let Some(number) = name.strip_suffix(SUFFIX_READY) {
                state.next_number = state.next_number.max(number.parse().map_or(0, |n: u64| n + 1));
                let file = disk.open(name).map_err(failed)?;
                let bytes = file.bytes().map_err(failed)?;
                if bytes == options.segment_bytes && state.spares.len() < SPARES_MAX {
                    state.spares.push(SpareFile { name: name.clone(), file, bytes });
                    continue;
                }
            }
            if name.ends_with(SUFFIX_READY) || name.ends_with(SUFFIX_UNFINISHED) {
                fail::fail_point!("leftover_before_removal");
                disk.remove(name).map_err(failed)?;
                fail::fail_point!("leftover_after_removal");
            }
        }
        let account = options.account.clone().unwrap_or_else(|| {
            let disk = Arc::clone(&disk);
            DiskAccount::on(Volume::new(options.segment_bytes / 4, move || disk.free_bytes()))
        });
        Ok(Arc::new(Self {
            disk,
            account,
            observer: Arc::clone(&options.observer),
            segment_bytes: options.segment_bytes,
            workers: options.workers.clone(),
            space_low: AtomicBool::new(false),
            is_spare_missing: AtomicBool::new(false),
            state: Mutex::new(state),
            changed: WorkerSignal::new(matches!(options.workers, Workers::Tasks(_))),
        }))
    }

    /// True while there is no disk space for the next segment.
    pub(super) fn is_spare_missing(&self) -> bool {
        self.is_spare_missing.load(Ordering::Relaxed)
    }

    /// True while there is no disk space for the next segment, or little space for the state.
    pub(super) fn space_low(&self) -> bool {
        self.space_low.load(Ordering::Relaxed)
    }

    /// The main loop of the thread. Runs until the pool is closed.
    pub(super) fn run(&self) {
        loop {
            let worked = self.work();
            let mut state = self.state.lock();
            if state.closed {
                return;
            }
            if worked.is_err() && state.closing {
                state.closed = true;
                self.changed.notify();
                return;
            }
            if worked.is_err() || state.unused.is_empty() && !Self::lacks_spare(&state) {
                self.changed.condvar().wait_for(&mut state, RETRY);
            }
        }
    }

    /// The main loop as a task.
    pub(super) async fn run_as_task(&self) {
        loop {
            let worked = self.work();
            if self.state.lock().closed {
                return;
            }
            match worked {
                Ok(()) => self.changed.notified().await,
                Err(_) => tokio::time::sleep(RETRY).await,
            }
        }
    }

    /// Waits, as a task, until [`SegmentPool::take`] can return a file of at least `bytes`, or the log is closing.
    pub(super) async fn ready(&self, bytes: u64) {
        self.state.lock().wanted_bytes = bytes;
        while self.work().is_err() && !self.state.lock().closing {
            tokio::time::sleep(RETRY).await;
        }
    }

    /// The log is closing. From now on a full disk stops the writer instead of making it wait.
    pub(super) fn begin_close(&self) {
        self.state.lock().closing = true;
        self.changed.notify();
    }

    /// Stops the pool thread, and the writer if it is waiting for space.
    pub(super) fn close(&self) {
        self.state.lock().closed = true;
        self.changed.notify();
    }

    /// Creates the file for the first segment. Called before the pool thread is started.
    pub(super) fn make_first(&self) -> Result<(), WalError> {
        // Cap the required reserve at a quarter of a segment, so that a member with small segments can start on a disk
        // that is smaller than the reserve.
        let volume = &self.account.log;
        let bytes_min = self.segment_bytes + volume.reserve_bytes().min(self.segment_bytes / 4);
        let created = match volume.measure() >= bytes_min {
            true => self.create_spare(self.segment_bytes, Writer::Log),
            false => Err(io::ErrorKind::StorageFull.into()),
        };
        created.map_err(|error| WalError::io("make a segment in", &self.disk.path(""), error))
    }

    /// Takes over old segments, to be reused or removed.
    pub(super) fn dispose(&self, unused: Vec<Arc<Segment>>) {
        if unused.is_empty() {
            return;
        }
        self.state.lock().unused.extend(unused);
        self.changed.notify();
        if matches!(self.workers, Workers::OneThread) {
            // Ignore a failure: it wastes disk space but loses no data, and the next call tries again.
            self.dispose_all().ok();
        }
    }

    /// Returns a file of at least `bytes`. Waits while the disk is full, and fails only if the log is closed.
    pub(super) fn take(&self, bytes: u64) -> Result<SpareFile, WalError> {
        let mut state = self.state.lock();
        loop {
            if let Some(at) = state.spares.iter().position(|spare| spare.bytes >= bytes) {
                state.wanted_bytes = 0;
                let spare = state.spares.swap_remove(at);
                self.changed.notify();
                return Ok(spare);
            }
            if state.closed {
                return Err(WalError::Closed);
            }
            state.wanted_bytes = bytes;
            self.changed.notify();
            if matches!(self.workers, Workers::Threads) {
                self.changed.wait(&mut state);
            } else {
                drop(state);
                let worked = self.work();
                state = self.state.lock();
                match worked {
                    Ok(()) => {}
                    Err(_) if state.closing => return Err(WalError::Closed),
                    Err(error) => {
                        return Err(WalError::io("make a segment in", &self.disk.path(""), error));
                    }
                }
            }
        }
    }

    /// Whether [`SegmentPool::take`] can return a file of at least `bytes` without waiting for space.
    pub(super) fn has_room(&self, bytes: u64) -> bool {
        let mut state = self.state.lock();
        state.wanted_bytes = bytes;
        if matches!(self.workers, Workers::Threads) {
            // Wait for the pool thread to find out whether there is space.
            while Self::lacks_spare(&state) && !self.space_low() && !state.closing {
                self.changed.notify();
                self.changed.wait(&mut state);
            }
        } else {
            drop(state);
            self.work().ok();
            state = self.state.lock();
        }
        let has_room = !Self::lacks_spare(&state);
        if !has_room {
            // Withdraw the request: the writer will not wait for a file of this size.
            state.wanted_bytes = 0;
        }
        has_room
    }

    fn lacks_spare(state: &State) -> bool {
        let enough = |spare: &SpareFile| spare.bytes >= state.wanted_bytes;
        !state.spares.iter().any(enough)
    }

    /// Waits while the disk is completely full, because on some file systems even overwriting a file takes space.
    /// `written_bytes` counts the bytes written since the last check. Returns false if no check is due yet. Fails only
    /// if the log is closed.
    pub(super) fn wait_for_space(&self, written_bytes: u64) -> Result<bool, WalError> {
        let volume = &self.account.log;
        let is_full = || volume.free_bytes() < volume.floor_bytes(Writer::Log);
        if !self.has_thread() || written_bytes < CHECK_BYTES && !is_full() {
            return Ok(false);
        }
        let mut state = self.state.lock();
        while self.check_reserve().is_err() {
            // Wake the pool thread, which reports the lack of space.
            self.changed.notify();
            if !is_full() {
                break;
            }
            if state.closed {
                return Err(WalError::Closed);
            }
            self.changed.condvar().wait_for(&mut state, RETRY);
        }
        Ok(true)
    }

    /// Whether the pool has its own thread. Without one, it does not watch the free space, and the writer cannot wait
    /// for space.
    fn has_thread(&self) -> bool {
        matches!(self.workers, Workers::Threads)
    }

    /// Measures the free space, and fails if it is below the reserve. Other programs can fill the disk at any time.
    fn check_reserve(&self) -> io::Result<()> {
        if !self.has_thread() {
            return Ok(());
        }
        self.account.measure();
        if self.account.is_low() { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    /// Disposes of old segments, and removes spare files if disk space is low. Then creates a spare file if none is
    /// left.
    fn work(&self) -> io::Result<()> {
        let has_spare = self
            .dispose_all()
            .and_then(|()| self.give_up_spares())
            .and_then(|()| self.make_spare());
        self.is_spare_missing.store(has_spare.is_err(), Ordering::Relaxed);
        let worked = has_spare.and(self.check_reserve());
        let has_refused = self.account.state.take_refusal() | self.account.log.take_refusal();
        let low = worked.is_err() || has_refused;
        let was_low = {
            // Take the lock before notifying, or a writer that has just checked the flag would miss the notification.
            let _state = self.state.lock();
            self.space_low.swap(low, Ordering::Relaxed)
        };
        if was_low != low {
            self.changed.notify();
            self.observer.space_low(low);
        }
        worked
    }

    /// Disposes of all unused segments, oldest first. Each change is made durable before the next one, so that a crash
    /// never leaves a gap in the sequence.
    fn dispose_all(&self) -> io::Result<()> {
        while self.release_oldest()? {
            self.disk.sync_dir()?;
            fail::fail_point!("segment_after_disposal");
            let mut state = self.state.lock();
            if let Some(Disposed::Reused(spare)) = state.disposed.take() {
                state.spares.push(spare);
            }
            self.changed.notify();
        }
        Ok(())
    }

    /// Renames or removes the oldest unused segment. Returns false if there is no unused segment. If the previous call
    /// succeeded but the directory flush after it failed, this call does nothing and returns true. The rename or
    /// removal cannot be repeated, because the old name no longer exists.
    fn release_oldest(&self) -> io::Result<bool> {
        let mut state = self.state.lock();
        if state.disposed.is_some() {
            return Ok(true);
        }
        let Some(segment) = state.unused.front().cloned() else { return Ok(false) };
        let number = state.next_number;
        state.next_number += 1;
        let keep = state.spares.len() < SPARES_MAX && segment.bytes == self.segment_bytes;
        drop(state);
        // Reuse the file only if there are just two references to it, one in the queue and one in this function. A
        // third reference means that a reader still needs the old entries.
        let disposed = if keep && Arc::strong_count(&segment) == 2 {
            let name = format!("{number}{SUFFIX_READY}");
            fail::fail_point!("spare_before_reuse");
            self.disk.rename(&segment.name, &name)?;
            fail::fail_point!("spare_after_reuse");
            let file = Arc::clone(&segment.file);
            let bytes = segment.bytes;
            Disposed::Reused(SpareFile { name, file, bytes })
        } else {
            fail::fail_point!("segment_before_removal");
            self.disk.remove(&segment.name)?;
            fail::fail_point!("segment_after_removal");
            Disposed::Removed
        };
        let mut state = self.state.lock();
        state.unused.pop_front();
        state.disposed = Some(disposed);
        Ok(true)
    }

    /// Removes all but one spare file while disk space is low. Also removes the last spare file while the state is
    /// waiting for space.
    fn give_up_spares(&self) -> io::Result<()> {
        let volume = &self.account.log;
        while self.has_thread() && volume.is_low() {
            let mut state = self.state.lock();
            let is_wanted = state.wanted_bytes > 0;
            if is_wanted || state.spares.len() <= usize::from(!volume.is_paused()) {
                break;
            }
            let SpareFile { name, .. } = state.spares.remove(0);
            drop(state);
            self.disk.remove(&name)?;
            volume.measure();
        }
        Ok(())
    }

    /// Creates a spare file if there is none, as large as the space allows.
    fn make_spare(&self) -> io::Result<()> {
        let state = self.state.lock();
        if !Self::lacks_spare(&state) {
            return Ok(());
        }
        let wanted_bytes = state.wanted_bytes;
        drop(state);
        let bytes_min = self.segment_bytes.min(SMALL_FILE_BYTES).max(wanted_bytes);
        let is_full = |result: &io::Result<()>| result.as_ref().is_err_and(quorate_space::is_full);
        let mut created = self.create_spare(bytes_min.max(self.segment_bytes), Writer::Optional);
        if is_full(&created) && bytes_min < self.segment_bytes {
            created = self.create_spare(bytes_min.max(self.segment_bytes / 8), Writer::Optional);
        }
        if is_full(&created) && wanted_bytes > 0 {
            created = self.create_spare(bytes_min, Writer::Log);
        }
        created
    }

    fn create_spare(&self, bytes: u64, writer: Writer) -> io::Result<()> {
        let mut state = self.state.lock();
        let number = state.next_number;
        state.next_number += 1;
        drop(state);
        let mut claim = self.account.log.claim(writer);
        if !claim.try_resize(bytes) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let unfinished = format!("{number}{SUFFIX_UNFINISHED}");
        let name = format!("{number}{SUFFIX_READY}");
        // Sync in small portions, so that the log's own flushes do not queue behind one long sync of this file. If the
        // log is waiting for the file, that would only multiply the latency of a slow disk.
        let sync_bytes = if matches!(writer, Writer::Log) { bytes } else { SYNC_BYTES };
        let file = match self.zero_filled(&unfinished, bytes, sync_bytes, claim) {
            Ok(file) => file,
            Err(error) => {
                // Release the allocated blocks for other files.
                self.disk.remove(&unfinished).ok();
                self.account.log.measure();
                return Err(error);
            }
        };
        fail::fail_point!("spare_before_name");
        self.disk.rename(&unfinished, &name)?;
        fail::fail_point!("spare_after_name");
        self.state.lock().spares.push(SpareFile { name, file, bytes });
        self.changed.notify();
        Ok(())
    }

    /// Creates a zero-filled file. It writes the zeroes instead of only allocating space, so that later flushes never
    /// have to convert unwritten extents. Fails if the state or other programs take the free space while the file is
    /// written. The next attempt then sees the lack of space, and fails before it writes anything.
    fn zero_filled(
        &self,
        name: &str,
        bytes: u64,
        sync_bytes: u64,
        mut claim: Claim,
    ) -> io::Result<Arc<dyn DiskFile>> {
        fail::fail_point!("spare_before_create");
        let file = self.disk.create(name)?;
        fail::fail_point!("spare_after_create");
        let zeroes =
            vec![0; ZERO_CHUNK_BYTES.min(usize::try_from(bytes).unwrap_or(ZERO_CHUNK_BYTES))];
        let mut at = 0;
        while at < bytes {
            let count = (bytes - at).min(zeroes.len() as u64);
            file.write_at(&zeroes[..count as usize], at)?;
            at += count;
            if at % sync_bytes == 0 || at == bytes {
                file.sync()?;
                if !claim.try_resize(bytes - at) {
                    return Err(io::ErrorKind::StorageFull.into());
                }
            }
        }
        Ok(file)
    }
}
