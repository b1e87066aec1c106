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

use std::collections::BTreeMap;

use siphasher::sip::SipHasher13;

use super::footprint::{RECORD_BYTES, trimmed};
use super::frames::{Exchanged, Frames};
use super::parts::StoredPart;
use crate::meter::{self, Metering as _};

/// The number of bits in a hash. Hashes serve as cursors, and this many bits survive even in clients that store numbers
/// as floating point.
const HASH_BITS: u32 = 52;
/// The average number of names in a bucket at which the table grows.
const BUCKET_NAMES: usize = 8;

/// The hash of `name`. It is never 0, because cursor 0 means the start of an iteration.
pub(crate) fn hash(seed: u64, name: &[u8]) -> u64 {
    let hash = SipHasher13::new_with_keys(seed, 0).hash(name);
    (hash >> (64 - HASH_BITS)).max(1)
}

/// A random position in the order of hashes.
pub(crate) fn cursor(random: u64) -> u64 {
    random % (1 << HASH_BITS)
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

#[derive(Debug, Clone)]
struct Bucket<T> {
    /// Ordered by hash, then by name.
    items: Vec<Item<T>>,
    location: RecordLocation,
    is_changed: bool,
}

impl<T: Named> Bucket<T> {
    fn record_bytes(&self) -> usize {
        self.items.iter().map(|item| item.it.record_bytes()).sum()
    }
}

impl<T> Default for Bucket<T> {
    fn default() -> Self {
        Bucket { items: Vec::new(), location: RecordLocation::default(), is_changed: false }
    }
}

/// Named elements, ordered by the hashes of their names.
#[derive(Debug, Clone)]
pub(crate) struct Table<T> {
    buckets: Vec<Bucket<T>>,
    len: usize,
    /// The buckets that changed since they were last saved; `None` if the buckets of this table are not stored.
    changed: Option<Vec<usize>>,
    /// Deleted buckets, with the locations of their records.
    emptied: Vec<(u64, RecordLocation)>,
    /// The size of the records of the changed buckets.
    unsaved: usize,
    frames: Frames<Frame<T>>,
}

/// An undo frame. It holds the table's `len`, and the lengths of `buckets`, `changed` and `emptied`, from when the
/// frame began. It also holds the old contents of the buckets that have changed since then.
#[derive(Debug, Clone)]
struct Frame<T> {
    len: usize,
    buckets: usize,
    changed: usize,
    emptied: usize,
    unsaved: usize,
    saved: BTreeMap<usize, Bucket<T>>,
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
        let items = &self.buckets[at].items;
        (
            at,
            items.binary_search_by(|item| {
                item.hash.cmp(&hash).then_with(|| item.it.name().cmp(name))
            }),
        )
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
        self.mark(bucket);
        let items = &mut self.buckets[bucket].items;
        let item = items.remove(at);
        if items.capacity() > items.len() + 4 {
            items.shrink_to(items.len() + 1);
        }
        self.unsaved -= item.it.record_bytes();
        self.len -= 1;
        if self.buckets.len() > 1 && self.len * 2 < self.buckets.len() * BUCKET_NAMES {
            self.shrink();
        }
        Some(item.it)
    }

    fn grow(&mut self) {
        let added = self.buckets.len();
        let from = added - (1 << self.level());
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

    fn shrink(&mut self) {
        self.save(self.buckets.len() - 1);
        let Some(last) = self.buckets.pop() else { return };
        self.buckets.shrink_to(trimmed(self.buckets.len(), self.buckets.capacity()));
        if last.is_changed {
            self.unsaved -= RECORD_BYTES;
        } else {
            self.unsaved += last.record_bytes();
        }
        if last.location.slot != 0 {
            self.emptied.push((self.buckets.len() as u64, last.location));
        }
        let to = self.buckets.len() - (1 << self.level());
        self.mark(to);
        // Append the removed bucket's items to bucket `to`. This keeps the order, because all of their hashes are
        // higher than the hashes in bucket `to`.
        let items = &mut self.buckets[to].items;
        items.reserve_exact(last.items.len());
        items.extend(last.items);
    }

    /// Saves a bucket in the top undo frame, unless the frame already has it.
    fn save(&mut self, bucket: usize) {
        if let Some(frame) = self.frames.top().filter(|frame| bucket < frame.buckets) {
            frame.saved.entry(bucket).or_insert_with(|| {
                meter::keep(128 + 48 * self.buckets[bucket].items.len());
                self.buckets[bucket].clone()
            });
        }
    }

    /// As [`Undoable::begin_frame`](super::frames::Undoable::begin_frame).
    pub(crate) fn begin_frame(&mut self) {
        self.frames.push(Frame {
            len: self.len,
            buckets: self.buckets.len(),
            changed: self.changed.as_ref().map_or(0, Vec::len),
            emptied: self.emptied.len(),
            unsaved: self.unsaved,
            saved: BTreeMap::new(),
        });
    }

    /// As [`Undoable::undo_frame`](super::frames::Undoable::undo_frame).
    pub(crate) fn undo_frame(&mut self) -> Exchanged<T> {
        let frame = self.frames.pop();
        let mut removed = self.buckets.split_off(frame.buckets.min(self.buckets.len()));
        self.buckets.resize_with(frame.buckets, Bucket::default);
        let mut restored = Vec::new();
        for (at, bucket) in frame.saved {
            restored.extend(bucket.items.iter().map(|item| item.it.clone()));
            removed.push(std::mem::replace(&mut self.buckets[at], bucket));
        }
        self.len = frame.len;
        self.unsaved = frame.unsaved;
        self.changed.iter_mut().for_each(|changed| changed.truncate(frame.changed));
        self.emptied.truncate(frame.emptied);
        let removed = removed.into_iter().flat_map(|bucket| bucket.items);
        Exchanged { removed: removed.map(|item| item.it).collect(), restored }
    }

    /// As [`Undoable::drop_frames`](super::frames::Undoable::drop_frames).
    pub(crate) fn drop_frames(&mut self) {
        self.frames.take();
    }

    /// Saves a bucket for undo and marks it as changed. Call this before the bucket changes.
    fn mark(&mut self, bucket: usize) {
        self.save(bucket);
        if let Some(changed) = &mut self.changed
            && !self.buckets[bucket].is_changed
        {
            self.buckets[bucket].is_changed = true;
            changed.push(bucket);
            self.unsaved += RECORD_BYTES + self.buckets[bucket].record_bytes();
        }
    }

    /// Marks all buckets as saved.
    pub(crate) fn forget_marks(&mut self) {
        self.unsaved = 0;
        for at in self.changed.as_mut().map(std::mem::take).unwrap_or_default() {
            if let Some(bucket) = self.buckets.get_mut(at) {
                bucket.is_changed = false;
            }
        }
    }

    /// Calls `visit` for each changed bucket with its number and location, and marks the bucket as saved. Returns the
    /// deleted buckets.
    pub(crate) fn take_changed(
        &mut self,
        mut visit: impl FnMut(u64, &[Item<T>], &mut RecordLocation),
    ) -> Vec<(u64, RecordLocation)> {
        self.unsaved = 0;
        for at in self.changed.as_mut().map(std::mem::take).unwrap_or_default() {
            if let Some(bucket) = self.buckets.get_mut(at)
                && std::mem::take(&mut bucket.is_changed)
            {
                visit(at as u64, &bucket.items, &mut bucket.location);
            }
        }
        std::mem::take(&mut self.emptied)
    }

    /// The number of buckets.
    pub(crate) fn buckets(&self) -> usize {
        self.buckets.len()
    }

    /// The locations of all stored buckets.
    pub(crate) fn record_locations(&self) -> impl Iterator<Item = RecordLocation> {
        let emptied = self.emptied.iter().map(|(_, location)| *location);
        let record_locations = self.buckets.iter().map(|bucket| bucket.location).chain(emptied);
        record_locations.filter(|location| location.slot != 0)
    }

    /// A table with `count` empty buckets, to be filled by [`Table::load_bucket`]; `None` if one lacks its record.
    /// Both ignore records beyond the last bucket.
    pub(super) fn load(count: usize, parts: &[StoredPart]) -> Option<Self> {
        let parts = parts.get(..count)?;
        (parts.last()?.number == count as u64 - 1).then_some(())?;
        // Reserve the capacity that growth would have reached, so that the next insertions do not copy the array.
        let mut buckets = Vec::with_capacity(count.next_power_of_two());
        for part in parts {
            buckets.push(Bucket { location: part.location, ..Bucket::default() });
        }
        Some(Table { buckets, ..Table::noting() })
    }

    /// Fills a bucket with the `elements` of its record, and returns its items; `None` if they do not belong to it.
    pub(super) fn load_bucket(
        &mut self,
        number: u64,
        seed: u64,
        elements: Vec<T>,
    ) -> Option<&[Item<T>]> {
        let at = usize::try_from(number).ok()?;
        if at >= self.buckets.len() {
            return Some(&[]);
        }
        let items: Vec<_> =
            elements.into_iter().map(|it| Item { hash: hash(seed, it.name()), it }).collect();
        let fits = items.iter().all(|item| self.bucket_of(item.hash) == at);
        let order = |item: &Item<T>, next: &Item<T>| {
            (item.hash, item.it.name()) < (next.hash, next.it.name())
        };
        (fits && items.is_sorted_by(order)).then_some(())?;
        self.len += items.len();
        self.buckets[at].items = items;
        Some(&self.buckets[at].items)
    }

    /// Removes an arbitrary bucket with its elements; `None` if there are none left.
    ///
    /// After the first call, the only valid operation on the table is to call this method again.
    pub(crate) fn take_apart(&mut self) -> Option<(Vec<Item<T>>, RecordLocation)> {
        let bucket = self.buckets.pop()?;
        Some((bucket.items, bucket.location))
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
        let mut slot = 0;
        let mut take = |table: &mut Names| {
            let mut count = 0;
            let gone = table.take_changed(|_, items, location| {
                slot += 1;
                location.slot = slot;
                count += items.len();
            });
            (count, gone.len())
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
