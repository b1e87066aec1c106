//! Changing the keyspace: the interface for writing commands.
//!
//! **Invariant:** when a log entry first changes a key, the key's record is marked as outdated before the old state is
//! lost (see [`Work::release`]). The new record is written no later than the end of the log entry. Every change of a
//! key is also reported to the undo log.

use std::borrow::Cow;

use bytes::Bytes;

use super::Keyspace;
use super::chunked::{Chunked, WHOLE_BYTES_MAX};
use super::database::Database;
use super::entry::{Entry, Text};
use super::events::{Notice, class};
use super::footprint::Footprint;
use super::metadata::SCRIPTS;
use super::table::{Named as _, RecordLocation};
use super::value::{Typed, Value};
use super::view::{View, next_random};
use crate::Rules;
use crate::meter;
use crate::reply::Error;

/// FLUSHDB, FLUSHALL and SWAPDB record their removals for WATCH (see `removals`). If they affect at most this many
/// keys, each key is recorded separately. Otherwise, a single removal that covers all keys is recorded.
const NOTED_AT_ONCE: usize = 1000;

/// The memory with which a log entry remembers a change of a key, besides the key's name.
const TOUCHED_BYTES: usize = 64;

/// Whether a string is written as chunks at feature level 2. Stored scripts are never chunked, because they are read as
/// a whole for each execution.
fn is_long(text: &[u8], database: usize) -> bool {
    text.len() > WHOLE_BYTES_MAX && database != SCRIPTS
}

/// Checks whether a script may execute a command in a database.
pub type Guard<'a> = &'a dyn Fn(usize, &[Bytes]) -> Result<(), Error>;

/// A database that a command changes.
pub struct Work<'a> {
    pub(crate) space: &'a mut Keyspace,
    pub(crate) guard: Option<Guard<'a>>,
    /// The database number that clients use.
    pub(crate) number: usize,
}

/// Returns a unique timestamp for the current time `now_us`. The result is later than the previous timestamp,
/// `last_us`, unless the clock has been corrected.
pub fn unique_time_us(now_us: u64, last_us: u64) -> u64 {
    /// If the previous timestamp is this far ahead of the current time, the clock was wrong and has been corrected.
    const AHEAD_MAX_US: u64 = 10_000_000;
    let next_us = last_us + 1;
    let is_ahead = next_us > now_us && next_us < now_us + AHEAD_MAX_US;
    if is_ahead { next_us } else { now_us }
}

impl Keyspace {
    /// Returns write access to database `number`.
    pub fn work(&mut self, number: usize) -> Work<'_> {
        Work { space: self, number, guard: None }
    }

    /// Like [`Keyspace::work`], but `guard` checks the permissions for each command that a script calls.
    pub fn guarded_work<'a>(&'a mut self, number: usize, guard: Guard<'a>) -> Work<'a> {
        Work { space: self, number, guard: Some(guard) }
    }
}

impl Work<'_> {
    /// The current state of the database.
    pub fn view(&self) -> View<'_> {
        self.space.view_at_entry(self.number)
    }

    /// Returns write access to another database, for the same command.
    pub(crate) fn of(&mut self, number: usize) -> Work<'_> {
        Work { space: self.space, number, guard: self.guard }
    }

    /// The time on the clock by which keys expire.
    pub(crate) fn now_ms(&self) -> u64 {
        self.space.now_ms
    }

    /// The time of day, in milliseconds of Unix time.
    pub(crate) fn unix_ms(&self) -> u64 {
        self.space.day_of(self.space.now_ms)
    }

    /// Returns the time in microseconds. The result increases with every call, so that scripts can use it as a unique
    /// id.
    pub(crate) fn time_us(&mut self) -> u64 {
        let now_us = self.unix_ms() * 1000;
        if self.space.rules < Rules::Level2 {
            return now_us;
        }
        let last_us = self.space.metadata.script_time_us;
        self.space.metadata.script_time_us = unique_time_us(now_us, last_us);
        self.space.metadata.script_time_us
    }

    /// Returns a different pseudorandom number with each call, the same on every member.
    pub(crate) fn random(&mut self) -> u64 {
        let (state, number) = next_random(self.space.random);
        self.space.random = state;
        number
    }

    fn database_index(&self) -> usize {
        self.space.database_index(self.number)
    }

    fn database(&mut self) -> &mut Database {
        let database_index = self.database_index();
        &mut self.space.databases[database_index]
    }

    /// Removes `name` if it has expired.
    fn remove_if_expired(&mut self, name: &[u8]) {
        let hash = self.space.hash(name);
        let now_ms = self.space.now_ms;
        if self.database().table.get(hash, name).is_some_and(|entry| entry.has_ended(now_ms)) {
            self.expire(name);
        }
    }

    /// Removes the key `name`, which has expired or has only expired fields.
    pub(crate) fn expire(&mut self, name: &[u8]) {
        let (hash, now_ms) = (self.space.hash(name), self.space.now_ms);
        let entry = self.database().table.get(hash, name);
        let emptied = entry.filter(|entry| !(1..now_ms).contains(&entry.deadline_ms()));
        let expired_fields = emptied.map(Entry::len);
        self.remove_unrequested(name);
        let Some(expired_fields) = expired_fields else { return self.count_expired(name) };
        self.space.expired_fields += expired_fields as u64;
        self.notify_removal(class::HASH, "hexpired", name);
    }

    /// Removes an expired or evicted key. The change is not attributed to the client of the current command.
    pub(super) fn remove_unrequested(&mut self, name: &[u8]) {
        let tracker = std::mem::take(&mut self.space.accesses.tracker);
        self.remove(name);
        self.space.accesses.tracker = tracker;
    }

    /// Counts and publishes the expiry of `name`, which has already been removed.
    pub(crate) fn count_expired(&mut self, name: &[u8]) {
        self.space.expired += 1;
        self.notify(class::EXPIRED, "expired", name);
    }

    /// Marks the record of `entry` as outdated, before the entry changes.
    fn release(&mut self, entry: &Entry) {
        meter::keep(TOUCHED_BYTES + entry.name().len());
        let slot = entry.version;
        let len = entry.record_len();
        let begun = self.space.begun_slot;
        if entry.short_record().is_some() {
            self.space.journal.replaced_short((slot, len), begun);
        } else if slot < begun {
            self.space.journal.replaced(RecordLocation { slot, len });
        }
        self.space.touched.push((self.database_index() as u8, entry.name().into()));
    }

    /// Sets `name` to `value`. A previous value and its expiry are replaced.
    pub(crate) fn put(&mut self, name: &[u8], value: Value, deadline_ms: u64) {
        self.remove_if_expired(name);
        let entry = Entry::new(self.database_index() as u8, name, deadline_ms, value);
        self.replace(entry);
    }

    /// Inserts `entry` under its name. If a key with that name exists, it must not have expired.
    fn replace(&mut self, entry: Entry) {
        let is_new = !self.remove(entry.name());
        if is_new {
            self.notify(class::NEW, "new", entry.name());
        }
        self.add(entry);
    }

    /// Sets a string. If `deadline_ms` is `None`, the expiry is kept.
    pub(crate) fn put_string(&mut self, name: &[u8], text: &[u8], deadline_ms: Option<u64>) {
        meter::charge_accesses(10);
        if !meter::charge(200 + text.len() / 4, name.len() + text.len()) {
            return;
        }
        let hash = self.space.hash(name);
        let database_index = self.database_index();
        let now_ms = self.space.now_ms;
        let Keyspace { databases, journal, begun_slot, rules, undo, usage, .. } = &mut *self.space;
        let database = &mut databases[database_index];
        let before = database.table.get_mut(hash, name);
        let before_ms = before.as_ref().map_or(0, |entry| entry.deadline_ms());
        let is_dead = before.as_ref().is_some_and(|entry| entry.has_ended(now_ms));
        let deadline_ms = deadline_ms.unwrap_or(if is_dead { 0 } else { before_ms });
        let mut entry = if *rules >= Rules::Level2 && is_long(text, self.number) {
            let value = Value::chunked(journal.reserve(), Chunked::new(text));
            Entry::new(database_index as u8, name, deadline_ms, value)
        } else {
            Entry::with_text(database_index as u8, name, deadline_ms, text)
        };
        // Fast path: replace a short string in place, without removing and inserting the key.
        if let Some(before) = before
            && before_ms == deadline_ms
            && !is_dead
            && before.short_record().is_some()
            && let Some(record) = entry.short_record()
        {
            undo.takes(database_index, before);
            let (old, new) = (before.footprint_since(*begun_slot), entry.footprint());
            database.memory = database.memory + new.memory - old.memory;
            usage.change(old, new);
            usage.keep(TOUCHED_BYTES + if undo.protects(before) { old.memory } else { 0 });
            let version = journal.reserve();
            journal.replaced_short((before.version, before.record_len()), *begun_slot);
            journal.add_at(version, record.to_vec());
            entry.version = version;
            database.bytes = database.bytes + entry.bytes() - before.bytes();
            *before = entry;
            self.space.accesses.changed(self.number, name);
            return;
        }
        if is_dead {
            self.expire(name);
        }
        self.replace(entry);
    }

    /// Writes each of `pieces` at its offset into the string at `name`, and extends the string to at least `len` bytes.
    /// Gaps are filled with zeros. The expiry is kept. Returns the new length.
    pub(crate) fn write_into(
        &mut self,
        name: &[u8],
        len: usize,
        pieces: &[(usize, &[u8])],
    ) -> Result<usize, Error> {
        let view = self.view();
        let before = view.string(name)?;
        let len = len.max(before.map_or(0, Text::len));
        let is_chunked = matches!(before, Some(Text::Chunked(_)));
        if !is_chunked && (self.space.rules < Rules::Level2 || len <= WHOLE_BYTES_MAX) {
            let mut all = before.map_or(Vec::new(), |text| text.bytes().into_owned());
            all.resize(len, 0);
            for (at, piece) in pieces {
                all[*at..*at + piece.len()].copy_from_slice(piece);
            }
            self.put_string(name, &all, None);
            return Ok(len);
        }
        if !is_chunked {
            let deadline_ms = view.entry(name).map_or(0, Entry::deadline_ms);
            let text = Chunked::new(&before.map_or(Cow::default(), Text::bytes));
            let value = Value::chunked(self.space.journal.reserve(), text);
            self.put(name, value, deadline_ms);
        }
        self.change(name, |text: &mut Chunked| {
            text.extend(len);
            pieces.iter().for_each(|(at, piece)| text.write(*at, piece));
            (len, true)
        })
    }

    /// Adds an entry that has no record yet. No key with the same name may exist.
    fn add(&mut self, entry: Entry) {
        let is_for_all = matches!(entry.value(), Some(Value::Stream(_)));
        let is_waited_for =
            is_for_all || matches!(entry.value(), Some(Value::List(_) | Value::Sorted(_)));
        if is_waited_for && self.number != SCRIPTS {
            let database = self.number;
            let key = entry.name().into();
            self.space.notices.push(Notice::Ready { database, key, is_for_all });
        }
        self.insert(entry);
    }

    fn insert(&mut self, mut entry: Entry) {
        let hash = self.space.hash(entry.name());
        let database_index = self.database_index();
        if self.space.rules >= Rules::Level2
            && let Some(value) = entry.value_mut()
            && let Value::String(text) = value
            && is_long(text, self.number)
        {
            // The string was written at feature level 1. Convert it to chunks, so that it can be changed in place.
            *value = Value::chunked(self.space.journal.reserve(), Chunked::new(text));
        }
        entry.version = self.space.journal.reserve();
        entry.value_mut().map(Value::count_again);
        if let Some(record) = entry.short_record() {
            self.space.journal.add_at(entry.version, record.to_vec());
        } else {
            self.space.touched.push((database_index as u8, entry.name().into()));
        }
        let footprint = entry.footprint();
        self.space.usage.change(Footprint::default(), footprint);
        meter::charge_accesses(4);
        // A short string is copied into the journal at once.
        meter::charge(200, 64 + entry.short_record().map_or(0, <[u8]>::len));
        meter::keep(TOUCHED_BYTES + entry.name().len());
        let ttl_ms = entry.deadline_ms().saturating_sub(self.space.now_ms);
        self.space.note_purpose(|purpose| purpose.ttl_ms = purpose.ttl_ms.max(ttl_ms));
        self.space.undo.inserts(database_index, &entry);
        self.space.accesses.changed(self.number, entry.name());
        let database = &mut self.space.databases[database_index];
        database.bytes += entry.bytes();
        database.memory += footprint.memory;
        database.add_deadlines(hash, &entry);
        let before = database.table.insert(hash, entry);
        assert!(before.is_none(), "the previous entry was removed");
    }

    /// Removes the key `name` and returns its entry. If the value is stored in parts, the records of the parts are
    /// kept.
    fn take(&mut self, name: &[u8]) -> Option<Entry> {
        let hash = self.space.hash(name);
        let database_index = self.database_index();
        let is_level2 = self.space.rules >= Rules::Level2;
        let begun_slot = self.space.begun_slot;
        let database = &mut self.space.databases[database_index];
        let mut entry = database.table.remove(hash, name)?;
        if is_level2 && entry.version < begun_slot {
            entry.value_mut().map(Value::forget_marks);
        }
        database.bytes -= entry.bytes();
        let footprint = entry.footprint_since(begun_slot);
        database.memory -= footprint.memory;
        self.space.usage.change(footprint, Footprint::default());
        database.remove_deadlines(hash, &entry);
        self.space.removals.note(self.number, hash, entry.version);
        self.space.undo.takes(database_index, &entry);
        self.space.accesses.changed(self.number, name);
        self.release(&entry);
        Some(entry)
    }

    /// Renames a key, or moves it to another database. The key `to` must not exist in `database`.
    pub(crate) fn relocate(&mut self, from: &[u8], database: usize, to: &[u8]) {
        let Some(entry) = self.take(from) else { return };
        self.wake_consumers(from, &entry);
        let mut target = self.of(database);
        target.notify(class::NEW, "new", to);
        let database_index = target.database_index() as u8;
        let deadline_ms = entry.deadline_ms();
        target.add(entry.moved(database_index, to, deadline_ms));
    }

    /// Wakes the clients that are blocked on a consumer group of `entry`, because the stream is no longer at `name`.
    /// These clients receive an error.
    fn wake_consumers(&mut self, name: &[u8], entry: &Entry) {
        if let Some(Value::Stream(stream)) = entry.value()
            && stream.it.groups.len() > 0
            && self.number != SCRIPTS
        {
            let database = self.number;
            let key = name.into();
            self.space.notices.push(Notice::Ready { database, key, is_for_all: true });
        }
    }

    /// Removes the key `name` and its value. Returns whether the key existed, even if it had expired.
    pub(super) fn remove(&mut self, name: &[u8]) -> bool {
        let Some(entry) = self.take(name) else { return false };
        self.wake_consumers(name, &entry);
        if let Some(value) = entry.value().filter(|value| !value.is_freed_later()) {
            let record_locations = value.record_locations();
            record_locations.into_iter().for_each(|location| self.space.journal.orphaned(location));
        }
        if self.space.undo.protects(&entry) || entry.value().is_some_and(Value::is_freed_later) {
            self.space.usage.keep(entry.footprint().memory);
        }
        self.space.dispose(self.database_index(), entry);
        true
    }

    /// Deletes a key that is about to be replaced, without publishing the event `del`. Returns whether it existed.
    pub(crate) fn discard(&mut self, name: &[u8]) -> bool {
        self.remove_if_expired(name);
        self.remove(name)
    }

    /// Deletes a key; returns whether it existed.
    pub(crate) fn delete(&mut self, name: &[u8]) -> bool {
        meter::charge_accesses(3);
        let is_gone = meter::charge(200, 0) && self.discard(name);
        if is_gone {
            self.notify(class::GENERIC, "del", name);
        }
        is_gone
    }

    /// Calls `change` on the collection at `name`, or on an empty collection if the key does not exist. `change`
    /// returns whether it changed anything.
    ///
    /// A collection without elements is deleted; see [`Work::notify_removal`].
    pub(crate) fn change<T: Typed, R>(
        &mut self,
        name: &[u8],
        change: impl FnOnce(&mut T) -> (R, bool),
    ) -> Result<R, Error> {
        self.remove_if_expired(name);
        let hash = self.space.hash(name);
        let database_index = self.database_index();
        let database = &mut self.space.databases[database_index];
        let Some(entry) = database.table.get_mut(hash, name) else {
            let mut value = T::fresh(self.space.journal.next_slot, self.space.metadata.seed);
            let (result, is_changed) =
                change(T::of_mut(&mut value).expect("it was made of this type"));
            if is_changed && value.len() > 0 {
                self.space.journal.reserve();
                self.put(name, value, 0);
            }
            return Ok(result);
        };
        let version = entry.version;
        let value = entry.value_mut().ok_or(Error::WRONG_TYPE)?;
        if self.space.rules >= Rules::Level2 && version < self.space.begun_slot {
            value.forget_marks();
        }
        meter::charge_accesses(4);
        let stored_len = value.stored_len();
        self.space.undo.changes(database_index, entry);
        let old = entry.footprint_since(self.space.begun_slot);
        let value = entry.value_mut().expect("it had a value");
        let before_ms = value.first_field_deadline_ms();
        let (result, is_changed) = change(T::of_mut(value).ok_or(Error::WRONG_TYPE)?);
        // A change that the meter has stopped may have done more than it reports.
        if !is_changed && meter::charge(100, 0) {
            return Ok(result);
        }
        let new = entry.footprint();
        database.memory = database.memory + new.memory - old.memory;
        self.space.usage.change(old, new);
        if self.space.undo.protects(entry) {
            // The undo frames still hold the removed elements.
            self.space.usage.keep(old.memory.saturating_sub(new.memory));
        }
        let value = entry.value_mut().expect("it had a value");
        database.field_deadlines.replace(hash, before_ms, value.first_field_deadline_ms());
        if value.is_empty_at(self.space.now_ms) {
            // Nothing of it will be saved.
            self.space.usage.change(new, entry.footprint_since(self.space.begun_slot));
            self.remove(name);
            return Ok(result);
        }
        let (before, now) = value.count_again();
        let rewrite_nanos = value.rewrite_nanos();
        entry.version = self.space.journal.reserve();
        database.bytes = database.bytes + now - before;
        self.space.accesses.changed(self.number, name);
        if version < self.space.begun_slot {
            self.space.count_unestimated(rewrite_nanos);
            let len = stored_len.unwrap_or_default();
            self.space.journal.replaced(RecordLocation { slot: version, len });
            self.space.touched.push((database_index as u8, name.into()));
        }
        Ok(result)
    }

    /// Sets the expiry time of an existing key. A deadline of 0 means that the key never expires.
    pub(crate) fn set_deadline(&mut self, name: &[u8], deadline_ms: u64) {
        if let Some(entry) = self.take(name) {
            self.insert(entry.moved(self.database_index() as u8, name, deadline_ms));
        }
    }

    /// Deletes all keys of this database.
    pub(crate) fn flush(&mut self) {
        let database_index = self.database_index();
        let database = std::mem::take(&mut self.space.databases[database_index]);
        let floor = self.space.journal.reserve();
        self.space.metadata.floors[database_index] = floor;
        if database.table.len() > NOTED_AT_ONCE {
            self.space.removals.note_all(floor);
        } else {
            for item in database.table.scan(0, NOTED_AT_ONCE).0 {
                let hash = self.space.hash(item.it.name());
                self.space.removals.note(self.number, hash, item.it.version);
            }
        }
        self.space.dispose_all(database_index, database);
        if self.number != SCRIPTS {
            self.space.accesses.changed_all();
        }
        // Wakes the blocked consumers of deleted groups.
        self.space.notices.push(Notice::Swapped);
    }

    /// Swaps two databases.
    pub(crate) fn swap(&mut self, one: usize, other: usize) {
        if self.space.rules >= Rules::Level2 {
            self.note_swap(one, other);
        }
        self.space.metadata.database_indexes.swap(one, other);
        self.space.accesses.changed_all();
        self.space.notices.push(Notice::Swapped);
    }

    /// Makes WATCH notice a swap, which changes the keys of both databases without giving them new versions. As in
    /// Redis, a name does not count as changed if it is missing or has expired in both.
    fn note_swap(&mut self, one: usize, other: usize) {
        /// The time to record one key.
        const KEY_NANOS: usize = 50;
        let version = self.space.journal.reserve();
        let keys = self.space.keys(one).0 + self.space.keys(other).0;
        // Below level 3, record a single removal, because the time per key cannot be charged to a script.
        if keys > NOTED_AT_ONCE || self.space.rules < Rules::Level3 {
            return self.space.removals.note_all(version);
        }
        self.space.count_unestimated(keys * KEY_NANOS);
        for number in [one, other] {
            let database_index = self.space.database_index(number);
            let Keyspace { databases, removals, now_ms, .. } = &mut *self.space;
            for item in databases[database_index].table.iter() {
                if item.it.has_ended(*now_ms) {
                    removals.note(number, item.hash(), item.it.version);
                } else {
                    removals.note(one, item.hash(), version);
                    removals.note(other, item.hash(), version);
                }
            }
        }
    }

    /// Publishes `event` for a command that has removed elements from the collection at `name`. Also publishes `del` if
    /// no elements are left.
    pub(crate) fn notify_removal(&mut self, class: u32, event: &str, name: &[u8]) {
        self.notify(class, event, name);
        if self.space.events & class::GENERIC != 0 && self.view().entry(name).is_none() {
            self.notify(class::GENERIC, "del", name);
        }
    }

    /// Publishes a keyspace notification, if its class is enabled.
    pub(crate) fn notify(&mut self, class: u32, event: &str, name: &[u8]) {
        let notices = self.space.notification(self.number, class, event, name);
        self.space.notices.extend(notices);
    }

    /// Publishes a message, which every member delivers to its own clients when it applies this log entry.
    pub(crate) fn publish(&mut self, channel: &[u8], payload: &[u8], is_sharded: bool) {
        let channel = channel.into();
        let payload = payload.into();
        self.space.notices.push(Notice::Message { channel, is_sharded, payload });
    }
}
