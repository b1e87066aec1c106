//! Hides and removes the expired fields of hashes.
//!
//! Fields expire by the same clock as keys. Reads skip expired fields, and a write first removes the expired fields
//! that it accesses. Other expired fields are removed in batches, at the start of log entries. A hash whose fields have
//! all expired counts as an expired key; see [`Entry::end_ms`].
//!
//! **Invariant:** no reply contains or counts an expired field, whether or not the field has been removed.

use bytes::Bytes;

use super::entry::Entry;
use super::events::class;
use super::hash::Hash;
use super::metadata::DATABASES;
use super::table::Named as _;
use super::{Keyspace, View, Work};
use crate::reply::{Data, Error};

/// Rewriting this many bytes counts as one additional field towards the limit of a batch of removals.
const REWRITTEN_BYTES: usize = 4096;

/// The time to look up the deadline of a field, besides a nanosecond for each byte of its name.
const LOOKUP_NANOS: usize = 200;

/// The fields of a hash that have not expired.
#[derive(Clone, Copy)]
pub(crate) struct Fields<'v, 'a> {
    view: &'v View<'a>,
    hash: &'a Hash,
    /// Whether any deadline has passed on the reader's clock. If not, no deadline has to be looked up.
    has_due: bool,
}

impl<'a> View<'a> {
    /// The fields of the hash at `name`.
    pub(crate) fn fields(&self, name: &[u8]) -> Result<Option<Fields<'_, 'a>>, Error> {
        Ok(self.get::<Hash>(name)?.map(|hash| self.fields_of(hash)))
    }

    /// The fields of `hash`.
    pub(crate) fn fields_of(&self, hash: &'a Hash) -> Fields<'_, 'a> {
        let has_due = (1..self.clock_ms).contains(&hash.first_deadline_ms());
        Fields { view: self, hash, has_due }
    }
}

impl<'a> Fields<'_, 'a> {
    /// The hash, including its expired fields.
    pub(crate) fn hash(self) -> &'a Hash {
        self.hash
    }

    /// Whether `field` is stored, but has expired.
    pub(crate) fn has_expired(self, field: &[u8]) -> bool {
        if !self.has_due {
            return false;
        }
        self.view.count_nanos(LOOKUP_NANOS + field.len());
        self.view.has_passed(self.hash.deadline_ms(field))
    }

    /// An upper bound of the time to check every field with [`Fields::has_expired`].
    pub(crate) fn check_nanos_max(self) -> u64 {
        if self.has_due { (self.hash.len() * LOOKUP_NANOS + self.hash.bytes()) as u64 } else { 0 }
    }

    pub(crate) fn get(self, field: &[u8]) -> Option<&'a Data> {
        self.hash.stored().get(field).filter(|_| !self.has_expired(field))
    }

    /// The deadline of `field`: 0 if it has none, and `None` if the field does not exist.
    pub(crate) fn deadline_ms(self, field: &[u8]) -> Option<u64> {
        self.get(field).map(|_| self.hash.deadline_ms(field))
    }

    /// The number of fields that are stored, but have expired.
    pub(crate) fn expired_len(self) -> usize {
        if !self.has_due {
            return 0;
        }
        let expired = self.hash.expired_len(self.view.now_ms);
        if self.hash.expired_len(self.view.clock_ms) > expired {
            self.view.is_late.set(true);
        }
        expired
    }

    pub(crate) fn len(self) -> usize {
        self.hash.len() - self.expired_len()
    }

    /// All fields with their values.
    pub(crate) fn iter(self) -> impl Iterator<Item = (&'a Data, &'a Data)> {
        self.hash.stored().iter().filter(move |(field, _)| !self.has_expired(field))
    }

    /// Up to `count` fields that follow a random position.
    ///
    /// # Errors
    /// If skipping expired fields exhausts the work budget.
    pub(crate) fn sample(self, count: usize) -> Result<Vec<(&'a Data, &'a Data)>, Error> {
        /// Skipping a field takes as long as hashing this many bytes.
        const SKIP_BYTES: usize = 1000;
        const REFUSAL: Error =
            Error::new("TRYAGAIN the expired fields of the hash are still being removed");
        let mut found = Vec::new();
        for (field, value) in self.hash.stored().iter_around(self.view.random()) {
            if found.len() == count {
                break;
            }
            if self.has_expired(field) {
                self.view.count_bytes(SKIP_BYTES + field.len()).map_err(|_| REFUSAL)?;
            } else {
                found.push((field, value));
            }
        }
        Ok(found)
    }
}

impl Work<'_> {
    /// As [`Work::change`], for a hash. `change` must access only `fields`; any of these that have expired are removed
    /// first.
    pub(crate) fn change_fields<'f, R>(
        &mut self,
        name: &[u8],
        fields: impl IntoIterator<Item = &'f Bytes>,
        change: impl FnOnce(&mut Hash) -> (R, bool),
    ) -> Result<R, Error> {
        let view = self.view();
        if view.database().first_due_fields(view.now_ms).is_some()
            && let Some(hash) = view.fields(name)?
        {
            let expired = fields.into_iter().filter(|field| hash.has_expired(field));
            let expired: Vec<_> = expired.collect();
            self.expire_fields(name, &expired);
        }
        self.change(name, change)
    }

    /// Removes expired `fields` from the hash at `name`, which also has fields that have not expired. The change is not
    /// attributed to the client of the current command.
    fn expire_fields(&mut self, name: &[u8], fields: &[impl AsRef<[u8]>]) {
        if fields.is_empty() {
            return;
        }
        let tracker = std::mem::take(&mut self.space.accesses.tracker);
        let removed = self.change(name, |hash: &mut Hash| {
            (fields.iter().filter_map(|field| hash.remove(field.as_ref())).count(), true)
        });
        self.space.accesses.tracker = tracker;
        self.space.expired_fields += removed.expect("the key holds a hash") as u64;
        self.notify(class::HASH, "hexpired", name);
    }

    /// Removes about `count_max` expired fields of the hash at `name`, or the whole key if it has expired. Returns how
    /// much of `count_max` was used, which is at least 1.
    fn expire_first_fields(&mut self, name: &[u8], count_max: usize) -> usize {
        let Ok(Some(hash)) = self.view().get::<Hash>(name) else {
            self.expire(name);
            return 1;
        };
        let mut fields = Vec::new();
        let mut count = name.len() / REWRITTEN_BYTES;
        for (_, field) in hash.by_deadline().take_while(|(at_ms, _)| *at_ms < self.now_ms()) {
            fields.push(Data::clone(field));
            count += 1 + hash.stored().record_bytes(field) / REWRITTEN_BYTES;
            if count >= count_max {
                break;
            }
        }
        self.expire_fields(name, &fields);
        count
    }
}

impl Keyspace {
    /// Removes up to `left` expired fields, or fewer if they are large.
    pub(super) fn expire_some_fields(&mut self, mut left: usize) {
        for number in 0..DATABASES {
            while left > 0
                && let Some((deadline_ms, hash)) =
                    self.database(number).first_due_fields(self.now_ms)
            {
                let (found, _) = self.database(number).table.scan(hash, 1);
                let mut entries = found.into_iter().map(|item| &item.it);
                let is_due = |entry: &&Entry| entry.first_field_deadline_ms() == deadline_ms;
                let entry = entries.find(is_due).expect("a deadline belongs to a hash");
                let name = Box::<[u8]>::from(entry.name());
                left = left.saturating_sub(self.work(number).expire_first_fields(&name, left));
            }
        }
    }

    /// The number of expired fields that were removed since the keyspace was loaded.
    pub fn expired_fields(&self) -> u64 {
        self.expired_fields
    }
}
