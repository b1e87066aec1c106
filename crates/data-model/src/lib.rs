//! The interface between the replicated state and the data models other than etcd's. These models are the Redis
//! keyspace, the ZooKeeper tree and DynamoDB tables.
//!
//! A data model keeps its data in memory and describes every change as records for the storage. The state calls
//! [`DataModel::begin`] at the first command of a log entry and [`DataModel::finish`] after the last one. The state
//! then stores the records and the entry's log position in one batch. Later it can rebuild the model from the stored
//! records with a [`Loader`].
//!
//! A data model is deterministic: the same entries give the same data, replies and records on every member. It must not
//! read a clock, use an external source of randomness, or iterate over a `HashMap`.
//!
//! [`RecentRequests`] lets etcd's keys and DynamoDB's tables recognize repeated writes. A [`Meter`] enforces the limits
//! of a log entry. A [`Digest`] of its changes lets members notice if a model is not deterministic after all.

mod digest;
mod meter;
mod recent;
pub mod varint;

pub use digest::Digest;
pub use meter::{Cost, Exceeded, Meter, Priority, Share};
pub use recent::{RecentRequests, RequestId};

/// The position of a record in the storage. Records are loaded in the order of their slots.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Slot {
    /// Increases with each change, by the same amount on every member.
    pub main: u64,
    /// Usually 0. It is higher for tombstones (records of deletions). A member writes tombstones only while it keeps
    /// outdated records for a snapshot.
    pub sub: u32,
}

/// A stored record: its slot and its length.
pub type Stored = (Slot, u32);

/// The records that a log entry adds and removes.
#[derive(Debug, Default)]
pub struct Journal {
    /// New records.
    pub added: Vec<(Slot, Vec<u8>)>,
    /// Outdated records. While a snapshot is being read, their removal is deferred. They must be removed in this order.
    pub removed: Vec<Stored>,
    /// Outdated records that may be removed in any order, because the object that they belong to is gone.
    pub orphaned: Vec<Stored>,
    /// The objects that were written or deleted, and the model's counters and settings. It is the same on all members,
    /// so it omits tombstones and the removal of outdated records.
    pub digest: Digest,
}

/// Data with its own commands, derived deterministically from the log.
pub trait DataModel: Default {
    /// An event that describes what happened to the data. It is meant for clients that watch the data, or that are
    /// blocked until it changes.
    type Notice: std::fmt::Debug;
    /// Rebuilds the model from its records.
    type Loader: Loader<Model = Self>;

    /// Starts a log entry at `time_ms` on the cluster's clock. `seed` is the same on all members. If `keeps_removed` is
    /// set, outdated records stay readable for a while; see [`Writer`].
    fn begin(&mut self, time_ms: u64, seed: u64, keeps_removed: bool);

    /// Ends a log entry. Returns the changed records, and the notices in their order.
    fn finish(&mut self) -> (Journal, Vec<Self::Notice>);

    /// Encodes all state that has no record of its own, such as counters. The result is stored with every entry that
    /// changes the model.
    fn encode_metadata(&self) -> Vec<u8>;

    /// Whether the model was never used. Then it has no metadata and no records.
    fn is_unused(&self) -> bool;

    /// The slot of the next record.
    fn next_slot(&self) -> u64;

    /// A checksum of all records that were ever written. It is part of the metadata. Unlike the digest, it does not depend
    /// on the formation or the members, so it can verify a backup.
    fn checksum(&self) -> u32;
}

/// Rebuilds a data model from its records.
///
/// The model may take most of the member's memory, even in one object. So a loader must not hold a second copy of an
/// object, nor collect the contents of outdated records.
pub trait Loader: Sized {
    /// The data model.
    type Model;

    /// Creates a loader from the output of [`DataModel::encode_metadata`]; `None` if the metadata is damaged.
    fn new(metadata: &[u8]) -> Option<Self>;

    /// Takes the next record, in the order of slots; `None` if it is damaged.
    fn take(&mut self, slot: Slot, record: &[u8]) -> Option<()>;

    /// Ends a pass over all records. Returns whether the loader needs another one; `None` if records are missing.
    fn end_pass(&mut self) -> Option<bool> {
        Some(false)
    }

    /// Returns the data model, and its outdated records in the order in which they have to be removed. Returns `None`
    /// if records are missing.
    fn finish(self) -> Option<(Self::Model, Vec<Stored>)>;
}

/// Writes the journals of log entries for a model in which each object has one record.
///
/// Each object remembers where its record is, as a [`Stored`]. A change adds a record that supersedes the previous one,
/// so the newest record of an object wins. While a snapshot is being read, outdated records are kept. Deleting an
/// object during that time adds a final record, its tombstone. The tombstone counts as outdated as soon as it is
/// written. However, it is removed only after the object's other records, so that the object cannot reappear.
#[derive(Debug, Default)]
pub struct Writer {
    journal: Journal,
    next_slot: u64,
    sum: u32,
    keeps_removed: bool,
}

impl Writer {
    /// Creates a writer that continues after the last journal. `next_slot` and `sum` are the next slot and the checksum
    /// at the end of that journal.
    pub fn new(next_slot: u64, sum: u32) -> Writer {
        Writer { next_slot, sum, ..Writer::default() }
    }

    /// Starts the journal of a log entry; see [`DataModel::begin`].
    pub fn begin(&mut self, keeps_removed: bool) {
        self.keeps_removed = keeps_removed;
    }

    /// The slot of the next record.
    pub fn next_slot(&self) -> u64 {
        self.next_slot
    }

    /// See [`DataModel::checksum`].
    pub fn checksum(&self) -> u32 {
        self.sum
    }

    /// Leaves the slots before `slot` unused. Has no effect if the next slot is higher.
    pub fn skip_to(&mut self, slot: u64) {
        self.next_slot = self.next_slot.max(slot);
    }

    /// Adds a record, which supersedes the one in `before`.
    pub fn write(&mut self, before: Option<Stored>, record: Vec<u8>) -> Stored {
        self.journal.removed.extend(before);
        self.sum = crc32c::crc32c_append(self.sum, &record);
        let stored = (Slot { main: self.next_slot, sub: 0 }, length(&record));
        self.next_slot += 1;
        self.journal.digest.add(&record);
        self.journal.added.push((stored.0, record));
        stored
    }

    /// Deletes an object whose record is in `before`. `tombstone` creates the record of its deletion.
    pub fn delete(&mut self, before: Stored, tombstone: impl FnOnce() -> Vec<u8>) {
        self.journal.removed.push(before);
        self.sum = crc32c::crc32c_append(self.sum, &before.0.main.to_le_bytes());
        self.journal.digest.add_number(before.0.main);
        // Every member consumes this slot, even if it writes no tombstone, so that slots stay the same on all members.
        let slot = Slot { main: self.next_slot, sub: 1 };
        self.next_slot += 1;
        if self.keeps_removed {
            let record = tombstone();
            self.journal.removed.push((slot, length(&record)));
            self.journal.added.push((slot, record));
        }
    }

    /// Removes a record without writing a tombstone. Use this if another stored record already shows that `before` is
    /// outdated.
    pub fn remove(&mut self, before: Stored) {
        self.journal.removed.push(before);
    }

    /// Ends the journal of a log entry.
    pub fn finish(&mut self) -> Journal {
        std::mem::take(&mut self.journal)
    }
}

fn length(record: &[u8]) -> u32 {
    u32::try_from(record.len()).expect("a request is shorter")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_members_use_the_same_slots() {
        let write = |keeps_removed| {
            let mut writer = Writer::new(7, 0);
            writer.begin(keeps_removed);
            let first = writer.write(None, vec![1]);
            let second = writer.write(Some(first), vec![1, 2]);
            writer.delete(second, || vec![0]);
            let last = writer.write(None, vec![3]);
            assert_eq!(last.0, Slot { main: 10, sub: 0 });
            ((writer.next_slot(), writer.checksum()), writer.finish())
        };
        let (next, plain) = write(false);
        let (next_kept, kept) = write(true);
        assert_eq!((next.0, next), (11, next_kept));
        assert_eq!((plain.added.len(), kept.added.len()), (3, 4));
        assert_eq!(plain.digest, kept.digest);
        // The tombstone is removed last, so that the deleted object cannot reappear.
        assert_eq!(kept.removed[..2], plain.removed[..]);
        assert_eq!(kept.removed[2], (Slot { main: 9, sub: 1 }, 1));
    }
}
