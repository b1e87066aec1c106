//! A hash table that iterates in the order of hashes.
//!
//! SCAN must return every name that exists throughout the iteration. An iteration may pause for days and continue on
//! another member. So the iteration order depends only on the names and the seed. The cursor is simply the next hash,
//! and the server keeps no state for it.
//!
//! The table is an array of buckets that grows by one bucket at a time (linear hashing), so that no insertion has to
//! rehash all names. A bucket contains the names whose hashes start with the same bits. The bucket's number consists of
//! these bits in reverse order. With this numbering, appending a bucket splits a single existing bucket, and all other
//! buckets keep their numbers.
//!
//! - `records`: which buckets have changed, and how they are saved and loaded
//! - `undo`: undo frames

mod records;
mod undo;

use std::cmp::Ordering;
use std::collections::BTreeMap;

use siphasher::sip::SipHasher13;

use super::footprint::trimmed;
use super::frames::{Epoch, Frames};
use crate::meter::{self, Metering as _};

/// The number of bits in a hash. Hashes serve as cursors, and this many bits survive even in clients that store numbers
/// as floating point.
const HASH_BITS: u32 = 52;
/// The average number of names in a bucket at which the table grows.
const BUCKET_NAMES: usize = 8;
/// The memory of a [`Removal`] besides its item or bucket, which has left the table and is still counted.
pub(super) const REMOVAL_BYTES: usize = 8;

/// The hash of `name`. It is never 0, because cursor 0 means the start of an iteration.
pub(crate) fn hash(seed: u64, name: &[u8]) -> u64 {
    let hash = SipHasher13::new_with_keys(seed, 0).hash(name);
    (hash >> (64 - HASH_BITS)).max(1)
}

/// A random position in the order of hashes.
pub(crate) fn cursor(random: u64) -> u64 {
    random % (1 << HASH_BITS)
}

/// The bucket from which `bucket` was split.
fn split_from(bucket: usize) -> usize {
    bucket - (1 << bucket.ilog2())
}

/// The number of `items` with a lower hash than `hash`. A bucket has few items, and they are rarely in the processor's
/// cache. Counting loads them all at once, whereas a binary search would wait for each in turn.
fn count_below<T>(items: &[Item<T>], hash: u64) -> usize {
    items.iter().filter(|item| item.hash < hash).count()
}

/// The position of an element in a bucket, or else the position at which it has to be inserted.
fn search<T: Named>(items: &[Item<T>], hash: u64, name: &[u8]) -> Result<usize, usize> {
    let mut at = count_below(items, hash);
    while let Some(item) = items.get(at).filter(|item| item.hash == hash) {
        match item.it.name().cmp(name) {
            Ordering::Less => at += 1,
            Ordering::Equal => return Ok(at),
            Ordering::Greater => break,
        }
    }
    Err(at)
}

/// An element that a table finds by its name.
pub(crate) trait Named {
    fn name(&self) -> &[u8];

    /// Its size in the record of its bucket; 0 if buckets are not stored.
    fn record_bytes(&self) -> usize {
        0
    }
}

/// An element with the hash of its name.
#[derive(Debug, Clone)]
pub(crate) struct Item<T> {
    hash: u64,
    pub(crate) it: T,
}

impl<T> Item<T> {
    pub(crate) fn hash(&self) -> u64 {
        self.hash
    }
}

/// The location of a stored part of a collection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct RecordLocation {
    /// The slot of its record; 0 if it has none.
    pub(crate) slot: u64,
    /// The length of the record.
    pub(crate) len: u32,
}

/// What has to be written for a bucket at the end of the log entry.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Unsaved {
    #[default]
    Nothing,
    Tombstones,
    Whole,
}

/// How a bucket is stored.
#[derive(Debug, Clone, Copy, Default)]
struct BucketRecords {
    location: RecordLocation,
    /// The length of the header of that record.
    head_len: u8,
    /// The location of the tombstones, without the padding of a [`RecordLocation`].
    tombstones_slot: u64,
    tombstones_len: u8,
    /// Bit `n` is set if element `n` of the record has a tombstone.
    removed: u32,
    unsaved: Unsaved,
}

#[derive(Debug, Clone)]
struct Bucket<T> {
    /// Ordered by hash, then by name.
    items: Vec<Item<T>>,
    records: BucketRecords,
}

impl<T> Default for Bucket<T> {
    fn default() -> Self {
        Bucket { items: Vec::new(), records: BucketRecords::default() }
    }
}

/// Named elements, ordered by the hashes of their names.
#[derive(Debug, Clone)]
pub(crate) struct Table<T> {
    buckets: Vec<Bucket<T>>,
    len: usize,
    /// The buckets that changed since they were last saved; `None` if the buckets of this table are not stored.
    changed: Option<Vec<usize>>,
    /// The part numbers and locations of the records of deleted buckets and tombstones.
    emptied: Vec<(u64, RecordLocation)>,
    /// The size of the records of the changed buckets.
    unsaved: usize,
    frames: Frames<Frame<T>>,
}

/// An undo frame. It holds the table's `len`, and the lengths of `buckets`, `changed` and `emptied`, from when the
/// frame began.
#[derive(Debug, Clone)]
struct Frame<T> {
    epoch: Epoch,
    len: usize,
    buckets: usize,
    changed: usize,
    emptied: usize,
    unsaved: usize,
    copies: BTreeMap<usize, Bucket<T>>,
    log: Vec<Vec<Removal<T>>>,
}

/// A logged change. `unsaved` is the earlier mark of the bucket that remains.
#[derive(Debug, Clone)]
enum Removal<T> {
    /// An item was removed from `bucket`. `tombstone` is the bit that was set for it.
    Item { bucket: u32, item: Item<T>, unsaved: Unsaved, tombstone: Option<u8> },
    /// The last bucket was merged into the one from which it was split.
    Bucket { bucket: u32, records: BucketRecords, unsaved: Unsaved },
}

impl<T: Named + Clone> Table<T> {
    /// An empty table that does not track changes.
    pub(crate) fn new() -> Self {
        Table {
            buckets: vec![Bucket::default()],
            len: 0,
            changed: None,
            emptied: Vec::new(),
            unsaved: 0,
            frames: Frames::default(),
        }
    }

    /// An empty table that tracks changed buckets.
    pub(crate) fn noting() -> Self {
        Table { changed: Some(Vec::new()), ..Table::new() }
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn unsaved_bytes(&self) -> usize {
        self.unsaved
    }

    /// The memory of the buckets that a bulk removal has left beyond the usual number.
    pub(super) fn spare_bytes(&self) -> usize {
        56 * (self.buckets.len() - 1).saturating_sub(self.len * 2 / BUCKET_NAMES)
    }

    /// The binary logarithm of the number of buckets, rounded down.
    fn level(&self) -> u32 {
        self.buckets.len().ilog2()
    }

    fn bucket_of(&self, hash: u64) -> usize {
        let reversed = (hash << (64 - HASH_BITS)).reverse_bits();
        let low = |bits: u32| (reversed & ((1 << bits) - 1)) as usize;
        let level = self.level();
        let wide = low(self.level() + 1);
        if wide < self.buckets.len() { wide } else { low(level) }
    }

    /// The first hash after the range of bucket `at`.
    fn end_of(&self, at: usize, hash: u64) -> u64 {
        let level = self.level();
        let has_split = at >= 1 << level || at + (1 << level) < self.buckets.len();
        let bits = HASH_BITS - level - u32::from(has_split);
        ((hash >> bits) + 1) << bits
    }

    fn place(&self, hash: u64, name: &[u8]) -> (usize, Result<usize, usize>) {
        let at = self.bucket_of(hash);
        (at, search(&self.buckets[at].items, hash, name))
    }

    /// Loads the elements with these hashes into the processor's cache.
    ///
    /// A look-up waits for three loads in a row: the bucket, its items and the name. This does each step for all hashes
    /// before the next, so that the waits overlap.
    pub(crate) fn prefetch(&self, hashes: &[u64]) {
        let buckets: Vec<&[Item<T>]> =
            hashes.iter().map(|hash| &self.buckets[self.bucket_of(*hash)].items[..]).collect();
        let places: Vec<usize> =
            buckets.iter().zip(hashes).map(|(items, hash)| count_below(items, *hash)).collect();
        let items = buckets.iter().zip(places).filter_map(|(items, at)| items.get(at));
        std::hint::black_box(items.map(|item| item.it.name().len()).sum::<usize>());
    }

    pub(crate) fn get(&self, hash: u64, name: &[u8]) -> Option<&T> {
        let (bucket, place) = self.place(hash, name);
        place.ok().map(|at| &self.buckets[bucket].items[at].it)
    }

    /// The element with this name, for modification. The caller must not change the name.
    pub(crate) fn get_mut(&mut self, hash: u64, name: &[u8]) -> Option<&mut T> {
        let (bucket, place) = self.place(hash, name);
        let at = place.ok()?;
        self.mark(bucket);
        Some(&mut self.buckets[bucket].items[at].it)
    }

    /// Inserts the element `it`, whose name has the hash `hash`. Returns the previous element with the same name.
    pub(crate) fn insert(&mut self, hash: u64, it: T) -> Option<T> {
        let (bucket, place) = self.place(hash, it.name());
        self.mark(bucket);
        self.unsaved += it.record_bytes();
        let items = &mut self.buckets[bucket].items;
        match place {
            Ok(at) => {
                self.unsaved -= items[at].it.record_bytes();
                return Some(std::mem::replace(&mut items[at].it, it));
            }
            Err(at) => {
                if items.len() == items.capacity() {
                    // Grow by two items only. There are many small buckets, and doubling their capacity would waste
                    // most of the memory.
                    items.reserve_exact(2);
                }
                items.insert(at, Item { hash, it });
            }
        }
        self.len += 1;
        if self.len > self.buckets.len() * BUCKET_NAMES {
            self.grow();
        }
        None
    }

    pub(crate) fn remove(&mut self, hash: u64, name: &[u8]) -> Option<T> {
        let (bucket, place) = self.place(hash, name);
        let at = place.ok()?;
        let is_logged = self.prepare_removal(&[bucket]);
        let unsaved = self.buckets[bucket].records.unsaved;
        let tombstone = self.mark_removal(bucket, at);
        let items = &mut self.buckets[bucket].items;
        let item = items.remove(at);
        if items.capacity() > items.len() + 4 {
            items.shrink_to(items.len() + 1);
        }
        if is_logged {
            self.log(Removal::Item {
                bucket: bucket as u32,
                item: item.clone(),
                unsaved,
                tombstone,
            });
        }
        self.len -= 1;
        if self.buckets.len() > 1 && self.len * 2 < self.buckets.len() * BUCKET_NAMES {
            self.shrink();
        }
        Some(item.it)
    }

    fn grow(&mut self) {
        let added = self.buckets.len();
        let from = split_from(added);
        self.mark(from);
        let items = std::mem::take(&mut self.buckets[from].items);
        self.buckets.push(Bucket::default());
        let (mut stay, mut go): (Vec<_>, Vec<_>) =
            items.into_iter().partition(|item| self.bucket_of(item.hash) == from);
        stay.shrink_to_fit();
        go.shrink_to_fit();
        self.buckets[from].items = stay;
        self.mark(added);
        self.buckets[added].items = go;
    }

    /// Merges the last bucket into the one from which it was split.
    fn shrink(&mut self) {
        let from = self.buckets.len() - 1;
        let to = split_from(from);
        // A merge rewrites both buckets, so a bulk removal waits until they are nearly empty.
        if self.len > from && (self.is_bulk(from) || self.is_bulk(to)) {
            return;
        }
        if self.prepare_removal(&[from, to]) {
            let records = self.buckets[from].records;
            let unsaved = self.buckets[to].records.unsaved;
            self.log(Removal::Bucket { bucket: from as u32, records, unsaved });
        }
        let Some(last) = self.buckets.pop() else { return };
        self.buckets.shrink_to(trimmed(self.buckets.len(), self.buckets.capacity()));
        self.unsaved = self.unsaved + last.record_bytes() - last.unsaved_bytes();
        self.emptied.extend(last.records.parts(from as u64));
        self.set_unsaved(to, Unsaved::Whole);
        // Append the removed bucket's items to bucket `to`. This keeps the order, because all of their hashes are
        // higher than the hashes in bucket `to`.
        let items = &mut self.buckets[to].items;
        items.reserve_exact(last.items.len());
        items.extend(last.items);
    }

    /// Copies a bucket for undo and marks it to be rewritten. Call this before the bucket changes.
    fn mark(&mut self, bucket: usize) {
        self.copy_for_undo(bucket);
        self.set_unsaved(bucket, Unsaved::Whole);
    }

    /// The number of buckets.
    pub(crate) fn buckets(&self) -> usize {
        self.buckets.len()
    }

    /// Removes an arbitrary bucket with its elements; `None` if there are none left.
    ///
    /// After the first call, the only valid operation on the table is to call this method again.
    pub(crate) fn take_apart(&mut self) -> Option<Vec<Item<T>>> {
        Some(self.buckets.pop()?.items)
    }

    /// All elements in order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Item<T>> {
        self.iter_from(0)
    }

    /// The elements in order, from the bucket that contains `hash` on.
    pub(crate) fn iter_from(&self, hash: u64) -> impl Iterator<Item = &Item<T>> {
        let mut next = Some(hash);
        std::iter::from_fn(move || {
            let (items, after) = self.bucket_at(next?);
            next = after;
            Some(items)
        })
        .flatten()
        .metered(50, 0)
    }

    /// The elements of the bucket that contains `hash`, and the first hash of the next bucket.
    pub(crate) fn bucket_at(&self, hash: u64) -> (&[Item<T>], Option<u64>) {
        let at = self.bucket_of(hash);
        let end = self.end_of(at, hash);
        (&self.buckets[at].items, Some(end).filter(|end| *end < 1 << HASH_BITS))
    }

    /// Returns `count` elements starting at the hash `cursor`, and the next cursor, which is 0 at the end. The result
    /// does not depend on how the table is divided into buckets.
    pub(crate) fn scan(&self, cursor: u64, count: usize) -> (Vec<&Item<T>>, u64) {
        let mut found = Vec::new();
        let mut next = Some(cursor).filter(|at| *at < 1 << HASH_BITS);
        while let Some(at) = next {
            let (items, after) = self.bucket_at(at);
            for item in items.iter().filter(|item| item.hash >= at) {
                // Names with equal hashes stay together, because the cursor cannot distinguish them.
                let is_split = found.last().is_none_or(|last: &&Item<T>| last.hash != item.hash);
                if found.len() >= count && is_split {
                    return (found, item.hash);
                }
                if !meter::charge(60, 32) {
                    return (found, 0);
                }
                found.push(item);
            }
            next = after;
        }
        (found, 0)
    }

    /// The first element at or after a random hash; `None` if the table is empty. The result does not depend on how the
    /// table is divided into buckets, which may differ after a restart.
    pub(crate) fn near(&self, random: u64) -> Option<&Item<T>> {
        let first = |cursor| self.scan(cursor, 1).0.first().copied();
        first(cursor(random)).or_else(|| first(0))
    }

    /// A random element; `None` if the table is empty. Unlike [`Table::near`], the result depends on the number of
    /// buckets.
    pub(crate) fn any(&self, random: u64) -> Option<&Item<T>> {
        if self.len == 0 {
            return None;
        }
        let mut bucket = random as usize % self.buckets.len();
        let mut turn = random >> 32;
        loop {
            let items = &self.buckets[bucket].items;
            if !items.is_empty() {
                return items.get(turn as usize % items.len());
            }
            bucket = (bucket + 1) % self.buckets.len();
            turn = turn.rotate_left(7);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyspace::Journal;
    use crate::reply::Data;

    impl Named for (Data, u32) {
        fn name(&self) -> &[u8] {
            &self.0
        }
    }

    type Names = Table<(Data, u32)>;

    fn named(number: u32) -> (u64, Data) {
        let name = format!("name {number}").into_bytes();
        (hash(7, &name), name.into())
    }

    #[test]
    fn table_agrees_with_a_map_in_hash_order() {
        let seed = fastrand::u64(..);
        eprintln!("seed {seed}");
        let mut random = fastrand::Rng::with_seed(seed);
        let mut table = Names::new();
        let mut map = BTreeMap::new();
        for round in 0..40_000 {
            let (hash, name) = named(random.u32(..3000));
            // The table grows first, and then shrinks.
            if random.u32(..40_000) > round {
                let before = map.insert((hash, name.clone()), round);
                let gone = table.insert(hash, (name, round));
                assert_eq!(gone.map(|(_, round)| round), before);
            } else {
                let gone = table.remove(hash, &name);
                assert_eq!(gone.map(|(_, round)| round), map.remove(&(hash, name)));
            }
            assert_eq!(table.len(), map.len());
        }
        let all: Vec<_> =
            table.iter().map(|item| ((item.hash, item.it.0.clone()), item.it.1)).collect();
        assert_eq!(all, map.into_iter().collect::<Vec<_>>());
    }

    #[test]
    fn names_with_equal_hashes_are_ordered_by_name() {
        let mut table = Names::new();
        for (hash, name) in [(5, b"d"), (9, b"a"), (5, b"b"), (1, b"z"), (5, b"c")] {
            assert!(table.insert(hash, (name[..].into(), 0)).is_none());
        }
        let names: Vec<u8> = table.iter().map(|item| item.it.name()[0]).collect();
        assert_eq!(names, b"zbcda");
        let is_found = |name: &[u8; 1]| table.get(5, name).is_some();
        assert_eq!([b"a", b"b", b"d", b"e"].map(is_found), [false, true, true, false]);
    }

    #[test]
    fn scan_returns_every_name_that_exists_throughout() {
        let mut table = Names::new();
        for number in 0..1000 {
            let (hash, name) = named(number);
            table.insert(hash, (name, number));
        }
        let mut cursor = 0;
        let mut seen = BTreeMap::new();
        let mut steps = 0;
        loop {
            let (found, next) = table.scan(cursor, 10);
            for item in found {
                *seen.entry(item.it.1).or_insert(0) += 1;
            }
            steps += 1;
            for number in steps * 50..steps * 50 + 50 {
                let (hash, name) = named(2000 + number);
                table.insert(hash, (name, 2000 + number));
                let (hash, name) = named(500 + number % 500);
                table.remove(hash, &name);
            }
            cursor = next;
            if cursor == 0 {
                break;
            }
        }
        assert!((0..500).all(|number| seen.get(&number) == Some(&1)));
        assert!(steps >= 50);
    }

    #[test]
    fn changed_buckets_are_saved_once() {
        let mut table: Names = Table::noting();
        for number in 0..100 {
            let (hash, name) = named(number);
            table.insert(hash, (name, number));
        }
        let take = |table: &mut Names| {
            let mut count = 0;
            let mut journal = Journal { next_slot: 1, ..Journal::default() };
            table.save(9, &mut journal, |_, _| count += 1);
            (count, journal.removed.len())
        };
        assert_eq!(take(&mut table), (100, 0));
        assert_eq!(take(&mut table), (0, 0));
        for number in 0..99 {
            let (hash, name) = named(number);
            table.remove(hash, &name);
        }
        let (count, gone) = take(&mut table);
        assert!(count <= 1 && gone >= 10, "{gone}");
    }
}
