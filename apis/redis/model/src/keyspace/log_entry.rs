//! The start and the end of a log entry: expired keys are removed first, and the records of changed keys are written
//! last.

use super::database::Database;
use super::entry::put_record_head;
use super::events::Notice;
use super::journal::{self, Journal, kind};
use super::metadata::{FIRST_SLOT, STORED_DATABASES};
use super::table::Named as _;
use super::task::Usage;
use super::{Keyspace, Steps};
use crate::Rules;

/// The maximum number of expired keys that [`Keyspace::expire`] removes. The same limit applies separately to expired
/// fields of hashes.
const EXPIRED_AT_ONCE: usize = 200;

/// The maximum number of expired keys that are removed at the start of a log entry. It is lower than `EXPIRED_AT_ONCE`,
/// because clients are waiting for the entry's commands.
const EXPIRED_PER_ENTRY_MAX: usize = 16;

impl Keyspace {
    /// Begins a log entry at `cluster_ms` on the cluster's clock. `seed` is used if the keyspace has no seed yet.
    /// `keeps_removed` is set if the caller may postpone the removal of outdated records, so that deletions need
    /// deletion marks; see [`Journal`].
    pub fn begin(&mut self, cluster_ms: u64, seed: u64, keeps_removed: bool) {
        if self.metadata.seed == 0 {
            self.metadata.seed = seed.max(1);
        }
        if self.rules >= Rules::Level2 {
            self.metadata.next_slot = self.metadata.next_slot.max(FIRST_SLOT);
        }
        self.now_ms = cluster_ms + self.metadata.ahead_ms;
        self.times.note(self.metadata.next_slot, self.now_ms);
        self.random = self.metadata.seed ^ self.now_ms ^ self.metadata.next_slot.rotate_left(32);
        self.journal =
            Journal { next_slot: self.metadata.next_slot, keeps_removed, ..Journal::default() };
        self.begun_slot = self.metadata.next_slot;
        self.steps = Steps::default();
        self.trace.begin();
        self.expire_some(EXPIRED_PER_ENTRY_MAX);
        self.usage = Usage::default();
    }

    /// Removes a batch of expired keys and fields.
    pub fn expire(&mut self) {
        self.expire_some(EXPIRED_AT_ONCE);
    }

    fn expire_some(&mut self, count_max: usize) {
        self.expire_some_keys(count_max);
        self.expire_some_fields(count_max);
    }

    fn expire_some_keys(&mut self, mut left: usize) {
        for number in 0..STORED_DATABASES {
            while left > 0
                && let Some(&(deadline_ms, hash)) = self.database(number).deadlines.first()
                && deadline_ms < self.now_ms
            {
                let (mut found, _) = self.database(number).table.scan(hash, 1);
                found.retain(|item| item.it.deadline_ms() == deadline_ms);
                let names: Vec<Box<[u8]>> =
                    found.iter().map(|item| item.it.name().into()).collect();
                assert!(!names.is_empty(), "a deadline belongs to a key");
                let mut work = self.work(number);
                names.iter().for_each(|name| work.expire(name));
                left = left.saturating_sub(names.len());
            }
        }
    }

    /// The number of expired keys that were removed since the keyspace was loaded.
    pub fn expired(&self) -> u64 {
        self.expired
    }

    /// Whether expired keys or fields are waiting to be removed at `cluster_ms`.
    pub fn has_expired(&self, cluster_ms: u64) -> bool {
        let now_ms = cluster_ms + self.metadata.ahead_ms;
        let first =
            |database: &Database| database.deadlines.first().map(|(deadline_ms, _)| *deadline_ms);
        self.databases.iter().filter_map(first).any(|deadline_ms| deadline_ms < now_ms)
            || self.databases.iter().any(|database| database.first_due_fields(now_ms).is_some())
    }

    /// Finishes a log entry, and returns its changes on disk and its events.
    pub fn finish(&mut self) -> (Journal, Vec<Notice>) {
        self.journal.close_gaps();
        self.journal.rules = self.rules;
        let mut touched = std::mem::take(&mut self.touched);
        if touched.len() > 1 {
            touched.sort_unstable();
            touched.dedup();
        }
        if !touched.is_empty() {
            // Reserve a slot. Deletion marks use sub-slots of the most recently reserved slot, and that slot must
            // belong to this log entry.
            self.journal.reserve();
        }
        for (database_index, name) in touched {
            let hash = self.hash(&name);
            let journal = &mut self.journal;
            let database = &mut self.databases[usize::from(database_index)];
            match database.table.get_mut(hash, &name) {
                Some(entry) => {
                    let version = entry.version;
                    let deadline_ms = entry.deadline_ms();
                    // Skip short strings. Their records were added to the journal when they were written.
                    let Some(value) = entry.value_mut() else { continue };
                    let mut record = Vec::new();
                    put_record_head(&mut record, value.kind(), database_index, deadline_ms, &name);
                    database.memory -= value.footprint().memory;
                    value.save(journal, &mut record);
                    database.memory += value.footprint().memory;
                    journal.add_at(version, record);
                }
                None => {
                    journal.digest.add_number(database_index.into());
                    journal.digest.add(&name);
                    journal.ended(|| {
                        let mut record = Vec::new();
                        put_record_head(&mut record, kind::NO_KEY, database_index, 0, &name);
                        record
                    });
                }
            }
        }
        self.metadata.next_slot = self.journal.next_slot;
        self.begun_slot = self.metadata.next_slot;
        if self.rules >= Rules::Level2 {
            self.hash_changes();
        }
        self.missed = 0;
        self.notices.extend(self.accesses.finish());
        (std::mem::take(&mut self.journal), std::mem::take(&mut self.notices))
    }

    /// Adds the records of the log entry to the checksum and to the digest, and the metadata to the digest.
    fn hash_changes(&mut self) {
        let Journal { added, digest, .. } = &mut self.journal;
        let sum = &mut self.metadata.sum;
        // Leave out deletion marks, because they exist only on members that are keeping outdated records. Deletion marks
        // are the records with a sub-slot.
        for (slot, record) in added.iter().filter(|(slot, _)| slot.sub == 0) {
            *sum = crc32c::crc32c_append(*sum, &slot.main.to_be_bytes());
            for part in journal::compared(record).expect("it was just written") {
                *sum = crc32c::crc32c_append(*sum, part);
                digest.add(part);
            }
        }
        self.metadata.add_to(digest);
    }
}
