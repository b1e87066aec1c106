//! Packs sparse leaves: merges the remaining records of many nearly empty leaves into a few full ones.
//!
//! sled removes a leaf only when it is empty. Compaction keeps the last revision of each key, so a key that is never
//! written again ends up as the only record in its leaf. Eventually there would be one leaf per live record. Each leaf
//! takes memory, and a restart reads the leaves one by one.
//!
//! The packer therefore sweeps over all keys repeatedly, and advances in proportion to the number of removals. Where it
//! finds sparse leaves, it removes a window of consecutive records, which makes sled merge the emptied leaves. It then
//! inserts the same records again, which fills new leaves.
//!
//! **Invariant:** the state between the removal and the insertion is never visible. Readers are locked out during a
//! step. A crash cannot expose that state either, because only the writer thread flushes, and never during a step.

use std::io;

use ::sled::{Batch, InlineArray};

use super::database::{Database, LEAF_FANOUT, SEQ_KEY};
use super::handles::HandlePool;

/// The number of records that one step reads and, if necessary, moves. Moving them locks readers out for about 2 ms.
const WINDOW_RECORDS: usize = 512;

/// Maximum number of bytes that one step reads and moves.
pub(super) const WINDOW_BYTES: usize = 512 * 1024;

/// The sweep advances by one record for every `REMOVALS_PER_RECORD` removals. It can advance this slowly because a leaf
/// must lose many records before it is sparse.
const REMOVALS_PER_RECORD: usize = 8;

/// Leaves are packed if they hold fewer records than this on average. A leaf that was just split holds twice this
/// number.
const SPARSE_RECORDS: usize = LEAF_FANOUT / 4;

/// The position of the sweep, and the number of removals for which it has not advanced yet.
pub(super) struct Packer {
    cursor: Vec<u8>,
    removals: usize,
}

impl Packer {
    /// Starts a sweep at the first key.
    pub(super) fn new() -> Self {
        Packer { cursor: after(SEQ_KEY), removals: 0 }
    }

    /// Counts `keys` removals.
    pub(super) fn count_removals(&mut self, keys: usize) {
        self.removals += keys;
    }

    /// Whether there were enough removals for a step.
    pub(super) fn is_due(&self) -> bool {
        self.removals >= removals_per_step()
    }

    /// Reads the next window and packs it if its leaves are sparse. Returns the numbers of moved records and bytes.
    pub(super) fn step(
        &mut self,
        database: &Database,
        handles: &HandlePool,
    ) -> io::Result<(usize, usize)> {
        self.removals = self.removals.saturating_sub(removals_per_step());
        let lookups_before = leaf_lookups(database);
        let (window, bytes) = read_window(database, &self.cursor)?;
        let leaves = leaf_lookups(database) - lookups_before;
        self.cursor = match window.last() {
            Some((last, _)) => after(last),
            None => after(SEQ_KEY),
        };
        // `leaves` also counts the lookups of concurrent readers. At worst, a window is then packed unnecessarily.
        if leaves < 4 || window.len() >= leaves * SPARSE_RECORDS {
            return Ok((0, 0));
        }
        let moved = window.len();
        fail::fail_point!("pack_before_removal");
        handles.exclusive(|| -> io::Result<()> {
            let mut puts = Batch::default();
            for (key, value) in window {
                database.remove(&key)?;
                puts.insert(key, value);
            }
            fail::fail_point!("pack_before_puts");
            database.apply_batch(puts)
        })?;
        fail::fail_point!("pack_after_puts");
        Ok((moved, bytes))
    }
}

/// The number of removals per step.
fn removals_per_step() -> usize {
    fail::fail_point!("pack_often", |_| 50);
    WINDOW_RECORDS * REMOVALS_PER_RECORD
}

fn read_window(
    database: &Database,
    start: &[u8],
) -> io::Result<(Vec<(InlineArray, InlineArray)>, usize)> {
    let mut window = Vec::new();
    let mut bytes = 0;
    for pair in database.range(start..) {
        let (key, value) = pair?;
        bytes += key.len() + value.len();
        window.push((key, value));
        if window.len() >= WINDOW_RECORDS || bytes >= WINDOW_BYTES {
            break;
        }
    }
    Ok((window, bytes))
}

/// How many times a leaf was looked up since the database was opened.
pub(super) fn leaf_lookups(database: &Database) -> usize {
    let cache = database.stats().cache;
    usize::try_from(cache.cache_hits + cache.cache_misses).unwrap_or(usize::MAX)
}

/// How many times a leaf was read from the disk since the database was opened.
pub(super) fn leaf_reads(database: &Database) -> usize {
    usize::try_from(database.stats().cache.cache_misses).unwrap_or(usize::MAX)
}

/// The smallest key after `key`.
fn after(key: &[u8]) -> Vec<u8> {
    [key, b"\0"].concat()
}
