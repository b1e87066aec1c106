//! The records of a table's buckets.
//!
//! A change normally rewrites its bucket. From feature level 5 on, a [bulk removal](BULK_BYTES) leaves the bucket's
//! record alone, and writes a second one with a bit for each removed element. The next rewrite drops these tombstones.

use super::{Bucket, BucketRecords, Item, Named, RecordLocation, Table, Unsaved, hash};
use crate::keyspace::footprint::{BULK_BYTES, BULK_REWRITE_FACTOR, RECORD_BYTES};
use crate::keyspace::journal::{Journal, TOMBSTONES, part_head, put_number, take_number};
use crate::keyspace::parts::StoredPart;

/// Any removal from a bucket with more content is a bulk removal.
const HEAVY_BUCKET_BYTES: u32 = 1 << 20;

impl BucketRecords {
    fn load(part: &StoredPart) -> Option<BucketRecords> {
        let mut records = BucketRecords {
            location: part.location,
            head_len: part.head_len,
            ..BucketRecords::default()
        };
        if let Some((location, body)) = &part.tombstones {
            records.tombstones_slot = location.slot;
            records.tombstones_len = location.len.try_into().ok()?;
            records.removed = take_number(&mut &body[..])?.try_into().ok()?;
        }
        Some(records)
    }

    /// The length of the elements in the bucket's record. Unlike the length of the record, it is the same on all
    /// members: the header has an owner number, which may differ in a cluster that once ran release 0.2.0.
    fn content_len(self) -> u32 {
        self.location.len - u32::from(self.head_len)
    }

    fn tombstones(self) -> RecordLocation {
        RecordLocation { slot: self.tombstones_slot, len: self.tombstones_len.into() }
    }

    /// The part numbers and locations of the records, if they belong to bucket `number`.
    pub(super) fn parts(self, number: u64) -> impl Iterator<Item = (u64, RecordLocation)> {
        let both = [(number, self.location), (number + TOMBSTONES, self.tombstones())];
        both.into_iter().filter(|(_, location)| location.slot != 0)
    }
}

impl<T: Named> Bucket<T> {
    pub(super) fn record_bytes(&self) -> usize {
        self.items.iter().map(|item| item.it.record_bytes()).sum()
    }

    pub(super) fn unsaved_bytes(&self) -> usize {
        match self.records.unsaved {
            Unsaved::Nothing => 0,
            Unsaved::Tombstones => RECORD_BYTES,
            Unsaved::Whole => RECORD_BYTES + self.record_bytes(),
        }
    }

    /// The bit for a tombstone of item `at`; `None` if the bucket has to be rewritten instead.
    fn tombstone_of(&self, at: usize) -> Option<u8> {
        let BucketRecords { removed, unsaved, .. } = self.records;
        let stored_bytes = self.records.content_len() as usize;
        let left_bytes = self.record_bytes() - self.items[at].it.record_bytes();
        if unsaved == Unsaved::Whole || left_bytes * BULK_REWRITE_FACTOR <= stored_bytes {
            return None;
        }
        (0..u32::BITS as u8).filter(|bit| removed & (1 << bit) == 0).nth(at)
    }
}

impl<T: Named + Clone> Table<T> {
    /// Whether a removal from `bucket` is a bulk removal.
    pub(super) fn is_bulk(&self, bucket: usize) -> bool {
        let records = self.buckets[bucket].records;
        self.has_cheap_removals()
            && records.location.slot != 0
            && (self.unsaved > BULK_BYTES || records.content_len() > HEAVY_BUCKET_BYTES)
    }

    /// Sets what has to be written for a bucket, if the table is stored.
    pub(super) fn set_unsaved(&mut self, at: usize, unsaved: Unsaved) {
        let bucket = &mut self.buckets[at];
        let Some(changed) = self.changed.as_mut().filter(|_| bucket.records.unsaved != unsaved)
        else {
            return;
        };
        debug_assert!(bucket.records.unsaved != Unsaved::Whole, "a rewrite is never withdrawn");
        if bucket.records.unsaved == Unsaved::Nothing {
            changed.push(at);
        }
        self.unsaved -= bucket.unsaved_bytes();
        bucket.records.unsaved = unsaved;
        self.unsaved += bucket.unsaved_bytes();
    }

    /// Marks a bucket whose item `at` is about to be removed. Returns the bit of the item's tombstone, if it gets one.
    pub(super) fn mark_removal(&mut self, bucket: usize, at: usize) -> Option<u8> {
        if self.is_bulk(bucket)
            && let Some(bit) = self.buckets[bucket].tombstone_of(at)
        {
            self.set_unsaved(bucket, Unsaved::Tombstones);
            self.buckets[bucket].records.removed |= 1 << bit;
            return Some(bit);
        }
        self.set_unsaved(bucket, Unsaved::Whole);
        self.unsaved -= self.buckets[bucket].items[at].it.record_bytes();
        None
    }

    /// Marks all buckets as saved.
    pub(crate) fn forget_marks(&mut self) {
        self.unsaved = 0;
        for at in self.changed.as_mut().map(std::mem::take).unwrap_or_default() {
            if let Some(bucket) = self.buckets.get_mut(at) {
                bucket.records.unsaved = Unsaved::Nothing;
            }
        }
    }

    /// Writes the records of changed buckets to `journal`. `put` appends an element to a record.
    pub(crate) fn save(
        &mut self,
        owner: u64,
        journal: &mut Journal,
        mut put: impl FnMut(&T, &mut Vec<u8>),
    ) {
        self.unsaved = 0;
        for at in self.changed.as_mut().map(std::mem::take).unwrap_or_default() {
            let Some(Bucket { items, records }) = self.buckets.get_mut(at) else { continue };
            let number = at as u64;
            match std::mem::take(&mut records.unsaved) {
                Unsaved::Nothing => {}
                Unsaved::Tombstones => {
                    let mut record = part_head(owner, number + TOMBSTONES);
                    put_number(&mut record, records.removed.into());
                    journal.replaced(records.tombstones());
                    let location = journal.add(record);
                    records.tombstones_slot = location.slot;
                    records.tombstones_len = location.len.try_into().expect("it has three numbers");
                }
                Unsaved::Whole => {
                    let mut record = part_head(owner, number);
                    let head_len = record.len() as u8;
                    items.iter().for_each(|item| put(&item.it, &mut record));
                    journal.replaced(records.location);
                    if records.tombstones_slot != 0 {
                        self.emptied.push((number + TOMBSTONES, records.tombstones()));
                    }
                    let location = journal.add(record);
                    *records = BucketRecords { location, head_len, ..BucketRecords::default() };
                }
            }
        }
        for (number, location) in std::mem::take(&mut self.emptied) {
            journal.replaced(location);
            // Write a deletion mark for the part. No mark is needed if a bucket with this number has been created
            // again, because the new bucket's record already replaces the old record.
            if number >= self.buckets.len() as u64 {
                journal.ended(|| part_head(owner, number));
            }
        }
    }

    /// The locations of all records.
    pub(crate) fn record_locations(&self) -> impl Iterator<Item = RecordLocation> {
        let parts =
            self.buckets.iter().zip(0..).flat_map(|(bucket, number)| bucket.records.parts(number));
        parts.chain(self.emptied.iter().copied()).map(|(_, location)| location)
    }

    /// A table with `count` empty buckets, to be filled by [`Table::load_bucket`]; `None` if one lacks its record.
    /// Both ignore records beyond the last bucket.
    pub(crate) fn load(count: usize, parts: &[StoredPart]) -> Option<Self> {
        let parts = parts.get(..count)?;
        (parts.last()?.number == count as u64 - 1).then_some(())?;
        // Reserve the capacity that growth would have reached, so that the next insertions do not copy the array.
        let mut buckets = Vec::with_capacity(count.next_power_of_two());
        for part in parts {
            buckets.push(Bucket { items: Vec::new(), records: BucketRecords::load(part)? });
        }
        Some(Table { buckets, ..Table::noting() })
    }

    /// Fills a bucket with the `elements` of its record, and returns its items; `None` if they do not belong to it.
    pub(crate) fn load_bucket(
        &mut self,
        number: u64,
        seed: u64,
        mut elements: Vec<T>,
    ) -> Option<&[Item<T>]> {
        let at = usize::try_from(number).ok()?;
        if at >= self.buckets.len() {
            return Some(&[]);
        }
        let mut removed = self.buckets[at].records.removed;
        elements.retain(|_| {
            let is_kept = removed & 1 == 0;
            removed >>= 1;
            is_kept
        });
        let items: Vec<_> =
            elements.into_iter().map(|it| Item { hash: hash(seed, it.name()), it }).collect();
        let fits = items.iter().all(|item| self.bucket_of(item.hash) == at);
        let order = |item: &Item<T>, next: &Item<T>| {
            (item.hash, item.it.name()) < (next.hash, next.it.name())
        };
        (removed == 0 && fits && items.is_sorted_by(order)).then_some(())?;
        self.len += items.len();
        self.buckets[at].items = items;
        Some(&self.buckets[at].items)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An element with a name of one byte, and its size.
    #[derive(Clone)]
    struct Element([u8; 1], usize);

    impl Named for Element {
        fn name(&self) -> &[u8] {
            &self.0
        }

        fn record_bytes(&self) -> usize {
            self.1
        }
    }

    #[test]
    fn choice_of_a_tombstone_ignores_the_owner_number() {
        let tombstone = |owner, removed_bytes| {
            let mut table = Table::noting();
            table.insert(1, Element([1], removed_bytes));
            table.insert(2, Element([2], 10));
            let mut space = crate::Keyspace::default();
            table.save(owner, &mut space.journal, |it, record| record.extend(vec![0; it.1]));
            table.buckets[0].tombstone_of(0)
        };
        for owner in [127, 128] {
            assert_eq!([69, 70].map(|bytes| tombstone(owner, bytes)), [Some(0), None]);
        }
    }
}
