//! Savepoints, which undo a script or a transaction that reaches a limit.
//!
//! While a savepoint is open, changes of keys are logged here. Collections are not copied. Instead, a collection saves
//! its removed elements, and the previous state of parts with other changes, in an undo frame (see `frames`). So time
//! and memory depend on the amount of changed data, not on the size or the number of the keys.
//!
//! Each savepoint begins an *epoch*. A value that was created in the current epoch is *new*. Neither changes to a new
//! value nor its removal are logged, because undoing its insertion removes the value anyway. A collection gets one
//! frame for each epoch in which it changes. A script in a transaction has a savepoint of its own.
//!
//! **Invariant:** after [`Keyspace::roll_back`], all replies, events and records are as if nothing had been executed
//! since the savepoint.

use super::Keyspace;
use super::database::{Database, Garbage};
use super::entry::Entry;
use super::frames::{Epoch, Undoable as _};
use super::table::Named as _;
use super::undo_log::{Change, Savepoint};
use super::value::Value;
use crate::meter;

impl Keyspace {
    /// Frees a deleted key. If a rollback could still need the key's value, the value is instead kept until the
    /// savepoints are closed.
    pub(super) fn dispose(&mut self, database_index: usize, entry: Entry) {
        if self.undo.protects(&entry) && entry.value().and_then(Value::owner).is_some() {
            self.undo.changes.push((database_index, Change::Dropped(entry)));
        } else if let Some(value) = entry.into_value().filter(Value::is_freed_later) {
            self.garbage.push(Garbage::Value(value));
        }
    }

    /// As [`Keyspace::dispose`], for all keys of a database.
    pub(super) fn dispose_all(&mut self, database_index: usize, database: Database) {
        meter::keep(512);
        if self.undo.is_open() {
            self.undo.changes.push((database_index, Change::Flushed(Box::new(database))));
        } else {
            self.garbage.push(Garbage::Database(database_index, database.table));
        }
    }

    /// Opens a savepoint. [`Keyspace::release`] or [`Keyspace::roll_back`] closes it, in the same log entry.
    pub(crate) fn save(&mut self) {
        self.undo.epoch = Epoch { number: self.undo.epoch.number + 1, rules: self.rules };
        self.undo.first_slot = self.journal.next_slot;
        self.undo.savepoints.push(Savepoint {
            changes: self.undo.changes.len(),
            metadata: self.metadata.clone(),
            bytes: std::array::from_fn(|database_index| self.databases[database_index].bytes),
            memory: std::array::from_fn(|index| self.databases[index].memory),
            usage: self.usage,
            next_slot: self.journal.next_slot,
            added: self.journal.added.len(),
            removed: self.journal.removed.len(),
            orphaned: self.journal.orphaned.len(),
            touched: self.touched.len(),
            notices: self.notices.len(),
            missed: self.missed,
            accesses: self.accesses.mark(),
            garbage: self.garbage.len(),
            expired: self.expired,
            expired_fields: self.expired_fields,
            evicted: self.evicted,
            random: self.random,
        });
    }

    /// Closes the last savepoint, and keeps the changes. Rolling back to an earlier savepoint can still undo these
    /// changes.
    pub(crate) fn release(&mut self) {
        self.undo.savepoints.pop().expect("a savepoint is open");
        if self.undo.is_open() {
            return;
        }
        for (database_index, change) in std::mem::take(&mut self.undo.changes) {
            match change {
                Change::Framed { name, .. } | Change::Inserted { name, is_moved: true } => {
                    let hash = self.hash(&name);
                    let entry = self.databases[database_index].table.get_mut(hash, &name);
                    if let Some(value) = entry.and_then(Entry::value_mut) {
                        value.drop_frames();
                    }
                }
                Change::Dropped(entry) => self.dispose(database_index, entry),
                Change::Flushed(database) => self.dispose_all(database_index, *database),
                Change::Inserted { .. } | Change::Replaced(_) | Change::Taken { .. } => {}
            }
        }
    }

    /// Closes the last savepoint, and undoes all changes since.
    pub(crate) fn roll_back(&mut self) {
        let saved = self.undo.savepoints.pop().expect("a savepoint is open");
        self.journal.next_slot = saved.next_slot;
        self.journal.added.truncate(saved.added);
        self.journal.removed.truncate(saved.removed);
        self.journal.orphaned.truncate(saved.orphaned);
        let mut taken = None;
        for (database_index, change) in self.undo.changes.split_off(saved.changes).into_iter().rev()
        {
            taken = self.undo_change(database_index, change, taken);
        }
        self.undo.changes.shrink_to_fit();
        self.databases.iter_mut().zip(saved.bytes).for_each(|(it, bytes)| it.bytes = bytes);
        self.databases.iter_mut().zip(saved.memory).for_each(|(it, bytes)| it.memory = bytes);
        self.usage = saved.usage;
        self.metadata = saved.metadata;
        self.cache_settings();
        self.removals.forget_from(saved.next_slot);
        self.touched.truncate(saved.touched);
        self.notices.truncate(saved.notices);
        self.missed = saved.missed;
        self.accesses.undo_from(saved.accesses);
        self.garbage.truncate(saved.garbage);
        self.expired = saved.expired;
        self.expired_fields = saved.expired_fields;
        self.evicted = saved.evicted;
        self.random = saved.random;
    }

    /// Undoes one change. Undoing `Inserted` or `Dropped` returns an entry that has no key. The caller passes it as
    /// `taken` to the next call, which needs it to undo a `Taken`.
    fn undo_change(
        &mut self,
        database_index: usize,
        change: Change,
        taken: Option<Entry>,
    ) -> Option<Entry> {
        match change {
            Change::Inserted { name, .. } => return self.unlink(database_index, &name),
            Change::Dropped(entry) => return Some(entry),
            Change::Replaced(entry) => {
                self.unlink(database_index, entry.name());
                if let Some(record) = entry.short_record() {
                    self.journal.restore_short(entry.version, record);
                }
                self.link(database_index, entry);
            }
            Change::Taken { name, version, deadline_ms } => {
                let entry = taken.expect("a collection that was taken is inserted or dropped");
                let mut entry = entry.moved(database_index as u8, &name, deadline_ms);
                entry.version = version;
                self.link(database_index, entry);
            }
            Change::Framed { name, version, counted_bytes } => {
                let hash = self.hash(&name);
                let database = &mut self.databases[database_index];
                let entry = database.table.get_mut(hash, &name);
                let entry = entry.expect("later changes of the key are undone");
                entry.version = version;
                let value = entry.value_mut().expect("it is a collection");
                let before_ms = value.first_field_deadline_ms();
                value.undo_frame();
                value.set_counted_bytes(counted_bytes);
                database.field_deadlines.replace(hash, before_ms, value.first_field_deadline_ms());
            }
            Change::Flushed(database) => self.databases[database_index] = *database,
        }
        None
    }

    /// Removes a key from its table and from the expiry times, without any other effect.
    fn unlink(&mut self, database_index: usize, name: &[u8]) -> Option<Entry> {
        let hash = self.hash(name);
        let database = &mut self.databases[database_index];
        let entry = database.table.remove(hash, name)?;
        database.remove_deadlines(hash, &entry);
        Some(entry)
    }

    /// The inverse of [`Keyspace::unlink`].
    fn link(&mut self, database_index: usize, entry: Entry) {
        let hash = self.hash(entry.name());
        let database = &mut self.databases[database_index];
        database.add_deadlines(hash, &entry);
        let before = database.table.insert(hash, entry);
        assert!(before.is_none(), "later insertions are undone");
    }
}
