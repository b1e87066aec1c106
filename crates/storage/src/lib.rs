//! Ordered key-value storage on disk; it knows nothing about etcd's data.
//!
//! A [`Backend`] is one ordered map of bytes with atomic batches. It is **not** on the acknowledgement path. A write is
//! acknowledged once the write-ahead log has it, and everything here can be rebuilt from the log or from a peer. After
//! any crash, a backend opens with an *exact prefix* of the commits: it has all batches up to some point, and none
//! after that point. The prefix contains at least everything up to the last completed [`Backend::checkpoint`], so the
//! log may be purged up to a checkpoint. The state writes the applied log id in the same batch as the data, so replay
//! continues at the right entry.
//!
//! ```text
//! apply thread ── commit(Batch) ──▶ overlay ─┬─▶ get, scan      (visible immediately)
//!                                   queue ───┴─▶ writer thread ─▶ disk, about once per second
//! ```
//!
//! There are two implementations: [`memory::Memory`] for tests and other uses without a disk, and
//! [`sled::SledBackend`]. Only the directory `sled/` uses the sled crate.

pub mod memory;
pub mod sled;

#[cfg(test)]
mod tests;

use std::ops::ControlFlow;

use bytes::Bytes;

/// The prefixes of append-only keys, in order. Pairs with such keys are cheap to write and remove, and are meant to be
/// read by scans, not one by one.
///
/// - A key consists of the prefix and a suffix of 12 or 16 bytes. The first two bits of the suffix are zero. The last
///   four bytes of a 16-byte suffix are not all zero.
/// - A new key must sort after every key that was ever written with its prefix.
/// - No other keys may sort between the first prefix and the last prefix.
pub const APPEND_ONLY_PREFIXES: [u8; 3] = *b"dkl";

/// The first byte of the keys of long values. Such a value is cheap to read or remove by itself, and is not read when
/// the store is opened. A key consists of the prefix and 12 bytes; no other key may begin with the prefix.
pub const VALUE_PREFIX: u8 = b'v';

/// Writes that become visible and durable together.
#[derive(Debug, Default, Clone)]
pub struct Batch {
    /// Writes in order; `None` removes the key.
    pub writes: Vec<(Bytes, Option<Bytes>)>,
    /// For a batch of background work, an estimate of the stored bytes that have to be rewritten because of the batch.
    /// Such a batch counts towards [`Backend::background_bytes`] instead of the backlog. 0 for all other batches.
    pub background_bytes: usize,
}

impl Batch {
    /// Sets `key` to `value`.
    pub fn put(&mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.writes.push((key.into(), Some(value.into())));
    }

    /// Removes `key` if it exists.
    pub fn remove(&mut self, key: impl Into<Bytes>) {
        self.writes.push((key.into(), None));
    }

    /// Whether the batch contains no writes.
    pub fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }
}

/// A failure of the local storage. The member cannot continue.
#[derive(Debug, thiserror::Error)]
#[error("storage: {action}: {source}")]
pub struct StorageError {
    /// The failed operation, with the path of the file.
    pub action: String,
    /// The error of the operating system or of the database.
    #[source]
    pub source: std::io::Error,
}

impl StorageError {
    /// Creates an error for the failed operation `action`.
    pub fn new(action: impl Into<String>, source: std::io::Error) -> Self {
        StorageError { action: action.into(), source }
    }
}

/// An ordered map of bytes with atomic batches.
///
/// All methods may be called from any thread. Commits take effect in the order in which they return; callers define
/// that order, usually by committing from one thread.
///
/// After the first error every later call fails as well, and the member must stop. The exception is damage to
/// append-only pairs and to long values, which fails only the reads of the damaged data; see [`Backend::is_damaged`].
pub trait Backend: Send + Sync + 'static {
    /// The value of `key` after every commit so far.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StorageError>;

    /// Whether `key` has a value. For a key with [`VALUE_PREFIX`], this never reads from the disk.
    fn contains(&self, key: &[u8]) -> Result<bool, StorageError> {
        Ok(self.get(key)?.is_some())
    }

    /// Hints that the value of `key` will be read soon. Does not wait for the data.
    fn prefetch(&self, _key: &[u8]) {}

    /// Calls `visit` for each pair with `start <= key < end`, in key order, until it breaks.
    ///
    /// The scan sees every commit that returned before the call. It may see some later commits, possibly only in part.
    /// No lock is held while `visit` runs, so `visit` may be slow.
    #[expect(clippy::type_complexity, reason = "an alias would hide the signature to write")]
    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        visit: &mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), StorageError>;

    /// Makes `batch` visible immediately, and durable with the next [`Backend::checkpoint`].
    ///
    /// Never waits for the disk. After a crash the store opens with an exact prefix of the commits.
    fn commit(&self, batch: Batch) -> Result<(), StorageError>;

    /// Blocks until earlier commits have left the write queue, so that a caller with many large commits does not
    /// accumulate them in memory. Call it where blocking is allowed.
    fn wait_applied(&self) -> Result<(), StorageError> {
        Ok(())
    }

    /// Blocks until every commit that returned before the call survives a power loss.
    ///
    /// This may take seconds; call it where blocking is allowed.
    fn checkpoint(&self) -> Result<(), StorageError>;

    /// Bytes of commits that are not yet written to the disk. Callers pause when this grows large.
    ///
    /// While a commit waits for disk space, the result excludes that commit and all removals, so that callers do not
    /// pause. Callers must be able to continue, because their later commits may remove the data that the waiting commit
    /// adds.
    fn backlog_bytes(&self) -> usize;

    /// The sum of [`Batch::background_bytes`] of the commits that are not yet written. Background work throttles itself
    /// by this number.
    fn background_bytes(&self) -> usize {
        0
    }

    /// Whether any damaged or unreadable data has been found since the store was opened. Never blocks.
    fn is_damaged(&self) -> bool {
        false
    }

    /// Registers `wake`, which is called whenever [`Backend::backlog_bytes`] drops below `below_bytes`.
    ///
    /// `wake` runs on the writer thread and must not block. To avoid a lost wakeup, register `wake` once. Before each
    /// wait, first arm the notification that `wake` signals, and then check the backlog.
    fn on_drain(&self, _below_bytes: usize, _wake: Box<dyn Fn() + Send + Sync>) {
        // The default is for backends without a backlog.
    }

    /// Bytes in use on disk (in memory for a backend without a disk), including commits that are still to be written.
    /// Pairs with append-only keys do not count, because the code that writes them enforces its own size limit.
    ///
    /// The result is cheap to get, but approximate. Removed records still count until the files are measured again,
    /// which happens whenever many records have changed. Free space within files does not count.
    fn size_bytes(&self) -> u64;

    /// Returns the space of removed data to the file system, after which [`Backend::size_bytes`] is exact. If many
    /// long values have to be moved for that, the work continues in the background.
    ///
    /// This may take seconds; call it where blocking is allowed.
    fn reclaim(&self) -> Result<(), StorageError> {
        Ok(())
    }

    /// Starts a copy of the store's files. The copy contains exactly the commits that returned before the call. `None`
    /// if the store is smaller than `bytes_min`, or has no files. Never waits for the disk.
    fn export_files(&self, bytes_min: u64) -> Option<sled::FileExport> {
        let _ = bytes_min; // The default is for backends without a disk.
        None
    }
}

impl std::fmt::Debug for dyn Backend {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Backend")
    }
}
