//! The changes that a log entry makes on disk: added and removed records.
//!
//! A record describes a key or a part of a large value. Each record has a slot, which is a number that increases from
//! record to record. The storage is append-only, so a change adds a new record and removes the previous record. If
//! there are several records for the same key or part, the record with the highest slot is the valid one.
//!
//! While a snapshot is reading the records, no record may be removed. During this time, a deletion instead adds a
//! *deletion mark*: a record that marks the key or part as deleted. The outdated records are removed later, in the
//! order of [`Journal::removed`].

use quorate_data_model::Slot;
pub(crate) use quorate_data_model::varint::{
    number_len, put_bytes, put_number, take_bytes, take_number,
};

use super::table::RecordLocation;
use crate::Rules;

/// The first byte of a record, which identifies the type of the key or part.
pub(crate) mod kind {
    pub(crate) const STRING: u8 = 1;
    pub(crate) const LIST: u8 = 2;
    pub(crate) const HASH: u8 = 3;
    pub(crate) const SET: u8 = 4;
    pub(crate) const SORTED: u8 = 5;
    /// Marks a deleted key.
    pub(crate) const NO_KEY: u8 = 6;
    /// A part of a large value.
    pub(crate) const PART: u8 = 7;
    pub(crate) const STREAM: u8 = 8;
    /// A stream with consumer groups.
    pub(crate) const GROUPED_STREAM: u8 = 9;
    /// A long string, whose bytes are in parts. Since feature level 2.
    pub(crate) const CHUNKED_STRING: u8 = 10;
    /// A hash whose fields may have deadlines. Since feature level 3.
    pub(crate) const EXPIRING_HASH: u8 = 11;
}

/// Added to the number of a row or a bucket to get the number of its tombstone record.
pub(super) const TOMBSTONES: u64 = 1 << 63;

/// The records that a log entry adds and removes.
#[derive(Debug, Default)]
pub struct Journal {
    /// New records.
    pub added: Vec<(Slot, Vec<u8>)>,
    /// Outdated records with their lengths. If their removal is postponed, they must still be removed in this order.
    pub removed: Vec<(Slot, u32)>,
    /// Like `removed`, for parts of deleted collections. Loading ignores such parts, so they may be removed in any
    /// order.
    pub orphaned: Vec<(Slot, u32)>,
    /// See [`quorate_data_model::Journal::digest`].
    pub digest: quorate_data_model::Digest,
    /// The slot of the next record.
    pub(crate) next_slot: u64,
    /// Whether deletions have to be marked with a record.
    pub(crate) keeps_removed: bool,
    /// The rules by which records are written.
    pub(super) rules: Rules,
    pub(super) ends: u32,
    /// Whether `added` contains empty records, which are to be dropped.
    pub(super) has_gaps: bool,
}

impl Journal {
    /// Reserves a slot for a record.
    pub(crate) fn reserve(&mut self) -> u64 {
        self.next_slot += 1;
        self.next_slot - 1
    }

    /// Adds a record at a reserved slot.
    pub(crate) fn add_at(&mut self, slot: u64, record: Vec<u8>) {
        self.added.push((Slot { main: slot, sub: 0 }, record));
    }

    /// Adds a record.
    pub(crate) fn add(&mut self, record: Vec<u8>) -> RecordLocation {
        let slot = self.reserve();
        let len = record_len(&record);
        self.add_at(slot, record);
        RecordLocation { slot, len }
    }

    /// Marks the record of a short string at `slot` as outdated. `begun` is the first slot of this log entry. A record
    /// that this entry has added itself is emptied instead, and dropped later by `close_gaps`.
    pub(crate) fn replaced_short(&mut self, (slot, len): (u64, u32), begun: u64) {
        if slot < begun {
            return self.replaced(RecordLocation { slot, len });
        }
        // Binary search works: until the log entry is finished, `added` holds only short strings, sorted by slot.
        if let Ok(at) = self.added.binary_search_by_key(&slot, |(slot, _)| slot.main) {
            self.added[at].1 = Vec::new();
            self.has_gaps = true;
        }
    }

    /// Undoes [`Journal::replaced_short`] for a record of this log entry.
    pub(super) fn restore_short(&mut self, slot: u64, record: &[u8]) {
        if let Ok(at) = self.added.binary_search_by_key(&slot, |(slot, _)| slot.main) {
            self.added[at].1 = record.to_vec();
        }
    }

    /// Drops records that were replaced in the same log entry.
    pub(super) fn close_gaps(&mut self) {
        if std::mem::take(&mut self.has_gaps) {
            self.added.retain(|(_, record)| !record.is_empty());
        }
    }

    /// Marks the record at `location` as outdated.
    pub(crate) fn replaced(&mut self, location: RecordLocation) {
        if location.slot != 0 {
            self.removed.push((Slot { main: location.slot, sub: 0 }, location.len));
        }
    }

    /// Records a deletion. If outdated records are being kept, calls `end` to create a deletion mark and adds the mark.
    pub(crate) fn ended(&mut self, end: impl FnOnce() -> Vec<u8>) {
        if self.keeps_removed {
            self.ends += 1;
            // Use a sub-slot, which sorts after all existing records but before the next record.
            let slot = Slot { main: self.next_slot - 1, sub: self.ends };
            let end = end();
            self.removed.push((slot, record_len(&end)));
            self.added.push((slot, end));
        }
    }

    /// Marks the record at `location` as part of a deleted collection.
    pub(crate) fn orphaned(&mut self, location: RecordLocation) {
        self.orphaned.push((Slot { main: location.slot, sub: 0 }, location.len));
    }
}

fn record_len(record: &[u8]) -> u32 {
    u32::try_from(record.len()).expect("values have a bound far below this")
}

/// Returns the bytes of a record that must be the same on all members. This excludes the owner numbers, under which
/// values store their parts. Owner numbers are slots, so they may differ between members if the cluster once ran
/// release 0.2.0. See `metadata::FIRST_SLOT`.
pub(super) fn compared(record: &[u8]) -> Option<[&[u8]; 2]> {
    let (&kind, mut rest) = record.split_first()?;
    if matches!(kind, kind::STRING | kind::NO_KEY) {
        return Some([record, &[]]);
    }
    if kind != kind::PART {
        rest = rest.get(1..)?;
        take_number(&mut rest)?;
        take_bytes(&mut rest)?;
    }
    let head = &record[..record.len() - rest.len()];
    take_number(&mut rest)?;
    // For a stream with consumer groups, also leave out the rest of the record, because the groups contain owner
    // numbers, too. `Stream::save` and `Group::save` add their other data to the digest.
    Some([head, if kind == kind::GROUPED_STREAM { &[] } else { rest }])
}

/// The header of the record for part `number` of the collection `owner`. The content of the part follows it.
pub(crate) fn part_head(owner: u64, number: u64) -> Vec<u8> {
    let mut record = vec![kind::PART];
    put_number(&mut record, owner);
    put_number(&mut record, number);
    record
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::BeginEntry as _;

    /// Regression test: a MULTI with a million changes kept a record for each change until the log entry was finished.
    #[test]
    fn repeated_changes_in_one_entry_write_one_record() {
        let mut space = crate::Keyspace::default();
        let mut counted = |times| {
            space.begin_entry(1000, 7, false);
            for _ in 0..times {
                space.work(0).call(&[b"incr"[..].into(), b"counter"[..].into()]);
                space.work(0).call(&[b"append"[..].into(), b"text"[..].into(), b"more"[..].into()]);
            }
            let (journal, _) = space.finish();
            (journal.added.len(), journal.removed.len())
        };
        assert_eq!(counted(50), (2, 0));
        assert_eq!(counted(50), (2, 2));
    }

    #[test]
    fn numbers_round_trip() {
        for number in [0, 1, 127, 128, 300, u64::from(u32::MAX), u64::MAX] {
            let mut out = Vec::new();
            put_number(&mut out, number);
            assert_eq!(number_len(number), out.len());
            put_bytes(&mut out, b"xy");
            let mut left = &out[..];
            assert_eq!(take_number(&mut left), Some(number));
            assert_eq!((take_bytes(&mut left), left), (Some(&b"xy"[..]), &b""[..]));
        }
        assert_eq!(take_number(&mut &[0xff; 11][..]), None);
        assert_eq!(take_bytes(&mut &[5, 1][..]), None);
    }
}
