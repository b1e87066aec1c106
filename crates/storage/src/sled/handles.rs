//! Opens sled and shares it among reader threads.
//!
//! A sled handle may move between threads but cannot be shared by them, so readers borrow a handle from a pool. A lock
//! lets the writer close and reopen sled while there are readers. A reader holds the lock only for a single read or one
//! chunk of a scan, and never while the caller's code runs.
//!
//! sled's flush interval is set to years instead of being disabled. With *no* interval (`None`), sled would flush
//! whenever a handle or an iterator is dropped, on the thread that drops it. With the long interval, only the writer
//! flushes, so all of the writer's changes between two flushes reach the disk atomically.

use std::path::Path;
use std::time::Duration;
use std::{io, mem, panic, thread};

use ::sled::Config;
use parking_lot::{Mutex, RwLock};

use super::database::{Database, LEAF_FANOUT};
use super::error::storage_error;
use super::manifest;
use super::options::SledOptions;
use crate::StorageError;

/// zstd level of leaves. Higher levels cost more CPU than the saved disk space is worth.
const COMPRESSION_LEVEL: i32 = 1;

/// Effectively disables sled's own flusher: only the writer may flush.
const FLUSH_INTERVAL_MS: usize = 10 * 365 * 24 * 3600 * 1000;

/// Maximum number of flushes before a close. A few are enough, because each flush moves at most a tenth as much data as
/// the previous flush.
const CLOSE_FLUSHES_MAX: usize = 4;

/// The interval between attempts to get the database's file lock, and the maximum number of attempts.
const LOCK_POLL: Duration = Duration::from_millis(5);
const LOCK_POLLS_MAX: usize = 1000;

/// Opens or creates the database in `dir`.
pub(super) fn open_database(dir: &Path, options: &SledOptions) -> Result<Database, StorageError> {
    let config = Config::new()
        .path(dir)
        .cache_capacity_bytes(options.cache_bytes)
        .zstd_compression_level(COMPRESSION_LEVEL)
        .flush_every_ms(Some(FLUSH_INTERVAL_MS));
    let action = || format!("open the state in {}", dir.display());
    manifest::prepare(dir).map_err(|source| StorageError::new(action(), source))?;
    // Catch panics, because sled panics if its metadata is inconsistent. This does not help in builds where a panic
    // aborts the process, so `manifest` checks for known kinds of damage first.
    match panic::catch_unwind(|| open_when_free(&config)) {
        Ok(Ok(database)) => Ok(database),
        Ok(Err(error)) => Err(storage_error(action(), error)),
        Err(_) => {
            let reason = "its metadata contradicts itself; restore this member from a peer";
            Err(StorageError::new(action(), io::Error::new(io::ErrorKind::InvalidData, reason)))
        }
    }
}

/// Opens the database, waiting for its file lock if necessary.
///
/// The lock on the data directory already keeps other members out, but sled's file lock can still be busy for a moment.
/// Each time sled opens a database, it starts a child process. Until the child has called `exec`, it holds copies of
/// all file locks of this process. These copies include the lock of any other store that is being reopened at the same
/// time.
fn open_when_free(config: &Config) -> io::Result<Database> {
    let mut polls = 0;
    loop {
        match config.open::<LEAF_FANOUT>() {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock && polls < LOCK_POLLS_MAX => {
                polls += 1;
                thread::sleep(LOCK_POLL);
            }
            opened => return opened,
        }
    }
}

/// Closes `database`. It must already be flushed, and no other handle to it may exist.
///
/// When the last handle is dropped, sled merges leaves and flushes once more. If that flush fails, sled aborts the
/// process. The flush always fails if any earlier read has failed. To avoid the abort, this function first flushes
/// until sled has nothing left to do. If one of these flushes fails, the function leaks the database instead of
/// dropping it.
pub(super) fn close_database(database: Database) -> io::Result<()> {
    let settled = flush_until_settled(&database);
    if settled.is_err() {
        mem::forget(database);
    }
    settled
}

/// Flushes until there are no more leaves to merge. Each flush finishes moving the leaves that the previous flush began
/// to move.
fn flush_until_settled(database: &Database) -> io::Result<()> {
    for _ in 0..CLOSE_FLUSHES_MAX {
        let flushed = database.flush()?;
        database.check_error()?;
        if flushed.objects_flushed == 0 {
            break;
        }
    }
    Ok(())
}

/// An open database and the idle handles of its readers.
struct OpenDatabase {
    master: Mutex<Database>,
    /// Boxed, because a handle has about 20 KiB, and moving it in and out of the pool takes as long as a read.
    idle: Mutex<Vec<Box<Database>>>,
}

/// A pool of database handles for readers. It is closed while the writer reopens sled.
pub(super) struct HandlePool {
    gate: RwLock<Option<OpenDatabase>>,
}

impl HandlePool {
    /// Creates a pool of handles to `database`.
    pub(super) fn new(database: &Database) -> Self {
        HandlePool { gate: RwLock::new(Some(OpenDatabase::new(database))) }
    }

    /// Runs `read` with a handle from the pool. `read` must return quickly, because it can delay a reopen.
    pub(super) fn with<R>(&self, read: impl FnOnce(&Database) -> io::Result<R>) -> io::Result<R> {
        let gate = self.gate.read();
        let Some(open) = gate.as_ref() else {
            return Err(io::Error::other("the store is closed"));
        };
        let idle = open.idle.lock().pop();
        let handle = idle.unwrap_or_else(|| Box::new(open.master.lock().clone()));
        let result = read(&handle);
        open.idle.lock().push(handle);
        result
    }

    /// Runs `work` while no reader uses sled. Readers wait until it returns.
    pub(super) fn exclusive<R>(&self, work: impl FnOnce() -> R) -> R {
        let _gate = self.gate.write();
        work()
    }

    /// Closes all readers' handles, calls `reopen` and shares the database that it returns.
    ///
    /// Readers wait meanwhile. If `reopen` fails, the pool stays closed.
    pub(super) fn reopen(
        &self,
        reopen: impl FnOnce() -> Result<Database, StorageError>,
    ) -> Result<Database, StorageError> {
        let mut gate = self.gate.write();
        drop(gate.take());
        let database = reopen()?;
        *gate = Some(OpenDatabase::new(&database));
        Ok(database)
    }

    /// Drops the readers' handles, so that the writer's handle is the last one.
    pub(super) fn close(&self) {
        drop(self.gate.write().take());
    }

    /// Leaks the database instead of closing it.
    ///
    /// After a failed flush, dropping a sled database would wait for that flush forever.
    pub(super) fn leak(&self) {
        mem::forget(self.gate.write().take());
    }
}

impl OpenDatabase {
    fn new(database: &Database) -> Self {
        OpenDatabase { master: Mutex::new(database.clone()), idle: Mutex::default() }
    }
}
