//! A leaf of the tree. It holds entries in key order, and a hash of each key for fast lookups.
//!
//! Comparing a key with an entry's key can miss the CPU cache twice, once for the entry and once for its key. A binary
//! search makes six such comparisons. To avoid them, each key has a tag, which is a one-byte hash, and the tags of a
//! leaf are stored contiguously. A lookup compares only the one or two keys whose tags match.
//!
//! **Invariant:** the tag and the entry of a key are at the same index in their arrays.

use std::ops::Deref;

use super::entry::Entry;

pub(super) const LEAF_ENTRIES_MAX: usize = 64;
const LEAF_GROWTH: usize = 8;

/// Some entries in key order.
#[derive(Debug, Default)]
pub(super) struct Leaf {
    tags: Vec<u8>,
    entries: Vec<Entry>,
}

impl Deref for Leaf {
    type Target = [Entry];

    fn deref(&self) -> &[Entry] {
        &self.entries
    }
}

impl Leaf {
    /// The position of `key`, if it is in the leaf.
    pub(super) fn position(&self, key: &[u8]) -> Option<usize> {
        let mut positions = memchr::memchr_iter(tag(key), &self.tags);
        positions.find(|at| self.entries[*at].key() == key)
    }

    /// The position of `key`, or else the position at which it has to be inserted.
    pub(super) fn find(&self, key: &[u8]) -> Result<usize, usize> {
        match self.position(key) {
            Some(at) => Ok(at),
            None => Err(self.insertion_point(key)),
        }
    }

    /// The position of the first entry that is not below `key`.
    pub(super) fn lower_bound(&self, key: &[u8]) -> usize {
        self.find(key).unwrap_or_else(|at| at)
    }

    /// The position at which `key`, which is missing, has to be inserted.
    fn insertion_point(&self, key: &[u8]) -> usize {
        // Keys that arrive in order go to the end.
        if self.entries.last().is_some_and(|last| last.key() < key) {
            return self.entries.len();
        }
        self.entries.partition_point(|entry| entry.key() < key)
    }

    /// The entry at position `at`. The caller must not change the entry's key.
    pub(super) fn entry_mut(&mut self, at: usize) -> &mut Entry {
        &mut self.entries[at]
    }

    /// Inserts `entry` at `at`, the position of its key. If the leaf is full, it is split, and the right part is
    /// returned.
    pub(super) fn insert(&mut self, at: usize, entry: Entry) -> Option<Leaf> {
        if self.entries.len() < LEAF_ENTRIES_MAX {
            if self.entries.len() == self.entries.capacity() {
                self.reserve(LEAF_GROWTH);
            }
            self.put(at, entry);
            return None;
        }
        // A key that is inserted at the end is probably followed by still higher keys, so split at the end and leave
        // this leaf full.
        let middle = if at == self.entries.len() { at } else { LEAF_ENTRIES_MAX / 2 };
        let mut right = Leaf::default();
        right.reserve(self.entries.len() - middle + LEAF_GROWTH);
        right.tags.extend(self.tags.drain(middle..));
        right.entries.extend(self.entries.drain(middle..));
        if at >= middle {
            right.put(at - middle, entry);
        } else {
            self.put(at, entry);
        }
        self.shrink_to(0);
        Some(right)
    }

    /// Appends the entries of `more`, whose keys must all be higher.
    pub(super) fn append(&mut self, more: &mut Leaf) {
        self.reserve(more.entries.len());
        self.tags.append(&mut more.tags);
        self.entries.append(&mut more.entries);
    }

    /// Calls `is_removed` for each entry at or after position `start`, and removes those for which it returns true.
    pub(super) fn remove_if(&mut self, start: usize, is_removed: impl FnMut(&mut Entry) -> bool) {
        if self.entries.extract_if(start.., is_removed).count() > 0 {
            self.tags.clear();
            self.tags.extend(self.entries.iter().map(|entry| tag(entry.key())));
            self.shrink_to(self.entries.len() + LEAF_GROWTH);
        }
    }

    fn put(&mut self, at: usize, entry: Entry) {
        self.tags.insert(at, tag(entry.key()));
        self.entries.insert(at, entry);
    }

    fn reserve(&mut self, more: usize) {
        self.tags.reserve_exact(more);
        self.entries.reserve_exact(more);
    }

    fn shrink_to(&mut self, capacity: usize) {
        self.tags.shrink_to(capacity);
        self.entries.shrink_to(capacity);
    }
}

/// A one-byte hash: the highest byte of a product that depends on every bit of the key.
fn tag(key: &[u8]) -> u8 {
    const FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;
    let mut sum = key.len() as u64;
    for piece in key.chunks(8) {
        let mut word = [0; 8];
        word[..piece.len()].copy_from_slice(piece);
        sum = (sum.rotate_left(23) ^ u64::from_le_bytes(word)).wrapping_mul(FACTOR);
    }
    sum.to_be_bytes()[0]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leaf(keys: &[&str]) -> Leaf {
        let mut leaf = Leaf::default();
        for (at, key) in keys.iter().enumerate() {
            assert!(leaf.insert(at, Entry::new(key.as_bytes())).is_none());
        }
        leaf
    }

    /// Compares a leaf with a sorted list. The test uses few distinct keys, so that many lookups succeed and many keys
    /// share a tag.
    #[test]
    fn leaf_agrees_with_sorted_list() {
        let seed = fastrand::u64(..);
        eprintln!("seed {seed}");
        let mut random = fastrand::Rng::with_seed(seed);
        for _ in 0..300 {
            let mut leaf = Leaf::default();
            let mut list = Vec::<Vec<u8>>::new();
            for _ in 0..200 {
                let key: Vec<u8> = (0..random.usize(..12)).map(|_| random.u8(..3)).collect();
                assert_eq!(leaf.find(&key), list.binary_search(&key));
                assert_eq!(leaf.position(&key), list.binary_search(&key).ok());
                let Err(at) = leaf.find(&key) else { continue };
                list.insert(at, key.clone());
                if let Some(right) = leaf.insert(at, Entry::new(&key)) {
                    let left = leaf.len();
                    let keys = |leaf: &Leaf| {
                        leaf.iter().map(|entry| entry.key().to_vec()).collect::<Vec<_>>()
                    };
                    assert_eq!([keys(&leaf), keys(&right)].concat(), list);
                    let goes_on_right = random.bool();
                    let rest = list.split_off(left);
                    (leaf, list) = if goes_on_right { (right, rest) } else { (leaf, list) };
                }
                if random.u8(..50) == 0 {
                    let bit = random.usize(..2);
                    let start = random.usize(..=list.len());
                    leaf.remove_if(start, |entry| entry.key().len() % 2 == bit);
                    let rest: Vec<_> = list.split_off(start);
                    list.extend(rest.into_iter().filter(|key| key.len() % 2 != bit));
                }
            }
        }
    }

    #[test]
    fn joined_leaf_finds_all_keys() {
        let mut left = leaf(&["a", "b"]);
        let mut right = leaf(&["c", "e"]);
        left.append(&mut right);
        let positions = ["a", "b", "c", "d", "e"].map(|key| left.find(key.as_bytes()));
        assert_eq!(positions, [Ok(0), Ok(1), Ok(2), Err(3), Ok(3)]);
        assert_eq!(left.lower_bound(b"d"), 3);
    }

    #[test]
    fn tags_of_similar_keys_are_distributed() {
        for form in ["k", "/registry/pods/default/pod-"] {
            let mut counts = [0; 256];
            for number in 0..25_600 {
                counts[usize::from(tag(format!("{form}{number:07}").as_bytes()))] += 1;
            }
            let most = counts.iter().max().unwrap();
            assert!(*most < 300, "a hundred each would be even, one tag has {most}");
        }
    }
}
