//! The undo log: the open savepoints, and the changes of keys since the first savepoint. The `undo` module explains how
//! they are used.

use super::accesses::AccessMark;
use super::database::Database;
use super::entry::Entry;
use super::frames::{Epoch, Undoable as _};
use super::metadata::{Metadata, STORED_DATABASES};
use super::table::Named as _;
use super::task::Usage;
use super::value::Value;
use crate::meter;

/// The memory of a [`Change`] besides its name.
const CHANGE_BYTES: usize = 96;
/// The memory of a collection's empty frames.
const FRAME_BYTES: usize = 768;

/// A change of the keys of one database.
#[derive(Debug)]
pub(super) enum Change {
    /// A key was inserted. `is_moved` is set if the value is a collection that is older than the current epoch, for
    /// example after RENAME. Such a collection may have undo frames.
    Inserted { name: Box<[u8]>, is_moved: bool },
    /// This string was removed or overwritten.
    Replaced(Entry),
    /// A collection began a frame.
    Framed { name: Box<[u8]>, version: u64, counted_bytes: usize },
    /// A collection was detached from its key. The next change in the log is `Inserted` if the collection gets a key
    /// again, or `Dropped` if it is deleted.
    Taken { name: Box<[u8]>, version: u64, deadline_ms: u64 },
    /// The collection of the preceding `Taken` was deleted.
    Dropped(Entry),
    /// All keys were deleted.
    Flushed(Box<Database>),
}

/// The state of the keyspace besides its keys. Lists such as the journal's records and the notices only grow during a
/// log entry, so it is enough to save their lengths.
#[derive(Debug)]
pub(super) struct Savepoint {
    pub(super) changes: usize,
    pub(super) metadata: Metadata,
    pub(super) bytes: [usize; STORED_DATABASES],
    pub(super) memory: [usize; STORED_DATABASES],
    pub(super) usage: Usage,
    pub(super) next_slot: u64,
    pub(super) added: usize,
    pub(super) removed: usize,
    pub(super) orphaned: usize,
    pub(super) touched: usize,
    pub(super) notices: usize,
    pub(super) missed: usize,
    pub(super) accesses: AccessMark,
    pub(super) garbage: usize,
    pub(super) expired: u64,
    pub(super) expired_fields: u64,
    pub(super) evicted: u64,
    pub(super) random: u64,
}

/// The open savepoints, and the changes since the first one.
#[derive(Debug, Default)]
pub(super) struct UndoLog {
    pub(super) savepoints: Vec<Savepoint>,
    pub(super) changes: Vec<(usize, Change)>,
    pub(super) epoch: Epoch,
    /// The first slot of the current epoch.
    pub(super) first_slot: u64,
}

impl UndoLog {
    pub(super) fn is_open(&self) -> bool {
        !self.savepoints.is_empty()
    }

    /// Whether changes to `entry` have to be logged. That is the case if a savepoint is open and the entry's value is
    /// older than the current epoch.
    pub(super) fn protects(&self, entry: &Entry) -> bool {
        self.is_open()
            && entry.value().and_then(Value::owner).unwrap_or(entry.version) < self.first_slot
    }

    /// Logs an insertion. Call this before `entry` is inserted.
    pub(super) fn inserts(&mut self, database_index: usize, entry: &Entry) {
        if self.is_open() {
            meter::keep(CHANGE_BYTES + entry.name().len());
            let is_moved = self.protects(entry);
            self.changes
                .push((database_index, Change::Inserted { name: entry.name().into(), is_moved }));
        }
    }

    /// Logs that `entry` is detached from its key.
    pub(super) fn takes(&mut self, database_index: usize, entry: &Entry) {
        if !self.protects(entry) {
            return;
        }
        meter::keep(CHANGE_BYTES + entry.name().len());
        let change = match entry.value().and_then(Value::owner) {
            None => Change::Replaced(entry.clone()),
            Some(_) => Change::Taken {
                name: entry.name().into(),
                version: entry.version,
                deadline_ms: entry.deadline_ms(),
            },
        };
        self.changes.push((database_index, change));
    }

    /// Begins a frame if the collection of `entry` needs one. Call this before the collection is changed in place.
    pub(super) fn changes(&mut self, database_index: usize, entry: &mut Entry) {
        let needs_frame =
            |value: &Value| value.owner().is_some() && value.epoch() != self.epoch.number;
        if !self.protects(entry) || !entry.value().is_some_and(needs_frame) {
            return;
        }
        meter::keep(FRAME_BYTES + entry.name().len());
        let name = entry.name().into();
        let version = entry.version;
        let value = entry.value_mut().expect("it is a collection");
        value.begin_frame(self.epoch);
        let counted_bytes = value.counted_bytes();
        self.changes.push((database_index, Change::Framed { name, version, counted_bytes }));
    }
}
