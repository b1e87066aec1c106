//! Records which keys a log entry reads and changes, for client-side caching (CLIENT TRACKING).
//!
//! The record is local to this member and does not affect results. A change stays in the record even if it is rolled
//! back: a needless invalidation is harmless, but a missing one leaves a stale value in a client's cache. Dropping
//! all caches is not harmless, so a rollback withdraws that.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use super::events::{Access, Notice};
use super::metadata::SCRIPTS;

/// The maximum memory for the accesses of one log entry: about 100,000 short keys. If an entry needs more, all keys
/// count as changed.
const BYTES_MAX: usize = 8 << 20;

/// The memory of an access in addition to its key.
const ACCESS_BYTES: usize = 64;

/// The connection that has sent a command, if it uses CLIENT TRACKING.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tracker {
    /// Identifies the connection in the whole cluster; 0 if it does not use CLIENT TRACKING.
    pub id: u64,
    /// Whether the client may cache the keys that the command reads.
    pub tracks_reads: bool,
}

/// The accesses of the current log entry, in order.
#[derive(Debug, Default)]
pub(crate) struct Accesses {
    /// Set when the first client of this member enables tracking. Until then, nothing is recorded.
    pub(super) is_on: AtomicBool,
    /// The sender of the command that is being executed.
    pub(crate) tracker: Tracker,
    all: Vec<Access>,
    bytes: usize,
    is_all_changed: bool,
}

/// The state of [`Accesses`] at a savepoint.
#[derive(Debug, Clone, Copy)]
pub(super) struct AccessMark {
    len: usize,
    bytes: usize,
    is_all_changed: bool,
}

impl Accesses {
    /// Records that the current command has read `key`.
    pub(crate) fn read(&mut self, database: usize, key: &[u8]) {
        self.add(database, key, false);
    }

    /// Records that `key` was created, changed or removed.
    pub(super) fn changed(&mut self, database: usize, key: &[u8]) {
        self.add(database, key, true);
    }

    /// Records that any key may have changed.
    pub(super) fn changed_all(&mut self) {
        self.is_all_changed = self.is_on.load(Relaxed);
    }

    fn add(&mut self, database: usize, key: &[u8], is_change: bool) {
        if !self.is_on.load(Relaxed) || self.is_all_changed || database == SCRIPTS {
            return;
        }
        let tracker = self.tracker.id;
        let is_repeated = self.all.last().is_some_and(|last| {
            (last.database, &*last.key, last.tracker, last.is_change)
                == (database, key, tracker, is_change)
        });
        if is_repeated {
            return;
        }
        self.bytes += key.len() + ACCESS_BYTES;
        if self.bytes > BYTES_MAX {
            return self.changed_all();
        }
        self.all.push(Access { database, key: key.into(), tracker, is_change });
    }

    /// The current position, for [`Accesses::undo_from`].
    pub(super) fn mark(&self) -> AccessMark {
        AccessMark { len: self.all.len(), bytes: self.bytes, is_all_changed: self.is_all_changed }
    }

    /// Marks the changes since `mark` as undone. They are no longer attributed to their client, so that it is notified
    /// even with NOLOOP. Otherwise the member would stop tracking the key without telling the client, which still
    /// caches the old value.
    pub(super) fn undo_from(&mut self, mark: AccessMark) {
        if std::mem::replace(&mut self.is_all_changed, mark.is_all_changed) {
            // The undone accesses may have used up the memory for those of later commands.
            self.all.truncate(mark.len);
            self.bytes = mark.bytes;
        }
        self.all.iter_mut().skip(mark.len).filter(|it| it.is_change).for_each(|it| it.tracker = 0);
    }

    /// Ends the log entry. Returns its accesses as a notice, unless there were none.
    pub(super) fn finish(&mut self) -> Option<Notice> {
        self.bytes = 0;
        let all = std::mem::take(&mut self.all);
        if std::mem::take(&mut self.is_all_changed) {
            return Some(Notice::AllChanged);
        }
        (!all.is_empty()).then_some(Notice::Accesses(all))
    }
}
