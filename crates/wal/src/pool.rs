//! Keeps a zero-filled file ready to become the next segment, and reuses or removes old segments.
//!
//! This runs on its own thread, so that neither zero-filling 64 MiB nor unlinking a file delays an acknowledgement. A
//! full disk is noticed here first: `space_low` warns while the writer still has space in its current segment. The
//! writer waits if its segment fills up before there is a new one. It also waits if the state, on the same disk or
//! another one, would not have enough space for what is written to the log.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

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
/// Upper bound of the reserve, the disk space that is kept free for the state. The reserve is a quarter of the segment
/// size, up to this limit. Spare files never use it, and new writes are refused once any of it is used. Deletions,
/// elections and writes that were already accepted may use three quarters of it. The writer waits once less than a
/// quarter is left.
const RESERVE_BYTES_MAX: u64 = 16 * 1024 * 1024;
const SUFFIX_READY: &str = ".spare";
const SUFFIX_UNFINISHED: &str = ".tmp";

/// Returns how many bytes the state has received from the log and not written to its disk yet. Must not block.
pub type StateBacklog = Box<dyn Fn() -> u64 + Send + Sync>;

/// A file that can become a segment. Its content is durable, and either stale or zero.
pub(super) struct SpareFile {
    pub(super) name: String,
    pub(super) file: Arc<dyn DiskFile>,
    pub(super) bytes: u64,
}

/// What an old segment was turned into.
enum Disposed {
    Reused(SpareFile),
    Removed,
}

struct State {
    spares: Vec<SpareFile>,
    unused: VecDeque<Arc<Segment>>,
    /// The most recently renamed or removed segment, until that change is durable.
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
    state_disk: Option<Arc<dyn Disk>>,
    observer: Arc<dyn WalObserver>,
    segment_bytes: u64,
    workers: Workers,
    space_low: AtomicBool,
    /// Less than a quarter of the reserve is left, and the writer waits.
    is_disk_full: AtomicBool,
    /// See [`Wal::watch_state`].
    state_backlog: Mutex<Option<StateBacklog>>,
    state: Mutex<State>,
    changed: WorkerSignal,
}

impl Wal {
    /// From now on, the space that the state will need for `backlog` does not count as free. The state is written after
    /// the log, and must not run out of space.
    pub fn watch_state(&self, backlog: StateBacklog) {
        *self.pool.state_backlog.lock() = Some(backlog);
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
        Ok(Arc::new(Self {
            disk,
            state_disk: options.state_disk.clone(),
            observer: Arc::clone(&options.observer),
            segment_bytes: options.segment_bytes,
            workers: options.workers.clone(),
            space_low: AtomicBool::new(false),
            is_disk_full: AtomicBool::new(false),
            state_backlog: Mutex::new(None),
            state: Mutex::new(state),
            changed: WorkerSignal::new(matches!(options.workers, Workers::Tasks(_))),
        }))
    }

    /// The free space that is left once the state has stored what it got from the log.
    fn free_bytes_of(&self, disk: &dyn Disk) -> io::Result<u64> {
        let backlog = self.state_backlog.lock().as_ref().map_or(0, |backlog| backlog());
        Ok(disk.free_bytes()?.saturating_sub(backlog))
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

    /// The log is closing. From now on a full disk ends the writer instead of making it wait.
    pub(super) fn begin_close(&self) {
        self.state.lock().closing = true;
        self.changed.notify();
    }

    /// Stops the pool thread, and the writer if it is waiting for space.
    pub(super) fn close(&self) {
        self.state.lock().closed = true;
        self.changed.notify();
    }

    /// Creates the file for the first segment, before the thread exists.
    pub(super) fn make_first(&self) -> Result<(), WalError> {
        self.make_spare()
            .map_err(|error| WalError::io("make a segment in", &self.disk.path(""), error))
    }

    /// Takes over old segments, to be reused or removed.
    pub(super) fn dispose(&self, unused: Vec<Arc<Segment>>) {
        if unused.is_empty() {
            return;
        }
        self.state.lock().unused.extend(unused);
        self.changed.notify();
        if matches!(self.workers, Workers::OneThread) {
            // A failure wastes disk space, but loses no data. The next call tries again.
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
            // The pool thread finds out whether there is space.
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

    /// Waits while the disk is full. `written_bytes` counts the bytes written since the last check. Returns false if no
    /// check is due yet. Fails only if the log is closed.
    pub(super) fn wait_for_space(&self, written_bytes: u64) -> Result<bool, WalError> {
        let is_full = || self.is_disk_full.load(Ordering::Relaxed);
        if written_bytes < CHECK_BYTES && !is_full() {
            return Ok(false);
        }
        let mut state = self.state.lock();
        while self.check_reserve().is_err() {
            // Wake the pool thread, which reports the lack of space, so that new writes are refused.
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

    /// Fails if less than the reserve is left on either disk. Other programs can use it up at any time.
    fn check_reserve(&self) -> io::Result<()> {
        // Without its own thread, the pool runs on the writer, so the writer cannot block waiting for space.
        if !matches!(self.workers, Workers::Threads) {
            return Ok(());
        }
        let free_for_state =
            self.state_disk.as_ref().map_or(Ok(u64::MAX), |disk| self.free_bytes_of(&**disk))?;
        let free = self.disk.free_bytes()?.min(free_for_state);
        let reserve = reserve_bytes(self.segment_bytes);
        self.is_disk_full.store(free < reserve / 4, Ordering::Relaxed);
        if free < reserve { Err(io::Error::from(io::ErrorKind::StorageFull)) } else { Ok(()) }
    }

    /// Disposes of old segments, then creates a spare file if there is none.
    fn work(&self) -> io::Result<()> {
        let worked = self.dispose_all().and_then(|()| self.make_spare()).and(self.check_reserve());
        let low = worked.is_err();
        let was_low = {
            // Take the lock, or a writer that has just checked the flag would miss the signal.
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

    /// Renames or removes the oldest unused segment; false if there is none. If a flush failed after the previous
    /// rename or removal, that operation is not repeated, because the old name no longer exists.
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
        // The queue and this function each hold a reference. Any other reference means that a reader still needs the
        // old entries.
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

    fn make_spare(&self) -> io::Result<()> {
        let mut state = self.state.lock();
        if !Self::lacks_spare(&state) {
            return Ok(());
        }
        let bytes = self.segment_bytes.max(state.wanted_bytes);
        let number = state.next_number;
        state.next_number += 1;
        drop(state);
        // Taking the state's last free space, even for a moment, would stop the member.
        self.check_free(bytes + reserve_bytes(bytes))?;
        let unfinished = format!("{number}{SUFFIX_UNFINISHED}");
        let name = format!("{number}{SUFFIX_READY}");
        let file = match self.zero_filled(&unfinished, bytes) {
            Ok(file) => file,
            Err(error) => {
                // Release the allocated blocks for other files.
                self.disk.remove(&unfinished).ok();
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

    fn check_free(&self, bytes: u64) -> io::Result<()> {
        let is_free = self.free_bytes_of(&*self.disk)? >= bytes;
        if is_free { Ok(()) } else { Err(io::Error::from(io::ErrorKind::StorageFull)) }
    }

    /// Writes zeroes instead of only allocating space, so that flushes never have to convert extents. Fails if the
    /// state or other programs use up half of the reserve in the meantime. The next attempt then fails before it writes
    /// anything.
    fn zero_filled(&self, name: &str, bytes: u64) -> io::Result<Arc<dyn DiskFile>> {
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
            // Flush in small portions, so that the flushes of the log do not queue behind this one.
            if at % SYNC_BYTES == 0 || at == bytes {
                file.sync()?;
                self.check_free(bytes - at + reserve_bytes(bytes) / 2)?;
            }
        }
        Ok(file)
    }
}

fn reserve_bytes(segment_bytes: u64) -> u64 {
    (segment_bytes / 4).min(RESERVE_BYTES_MAX)
}
