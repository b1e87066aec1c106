//! Finds the watchers of a key. Watchers of single keys are indexed in a hash map, and watchers of ranges in an
//! interval tree.

use std::collections::HashMap;

use quorate_state::KeyRange;

use super::interval::IntervalTree;

/// The keys of a watcher.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Keys {
    /// A single key.
    One(Box<[u8]>),
    /// The keys in `start..end`, or all from `start` on.
    Span {
        /// The first key.
        start: Box<[u8]>,
        /// The first key after the range.
        end: Option<Box<[u8]>>,
    },
}

impl Keys {
    /// Converts `key` and `range_end` of a request; `None` if the range is empty.
    pub fn new(key: &[u8], range_end: &[u8]) -> Option<Keys> {
        // As in etcd, an empty key means the smallest key.
        let key = if key.is_empty() { b"\0" } else { key };
        Some(match KeyRange::new(key, range_end) {
            KeyRange::Key(key) => Keys::One(key.into()),
            KeyRange::Span { start, end } if end.is_none_or(|end| start < end) => {
                Keys::Span { start: start.into(), end: end.map(Into::into) }
            }
            KeyRange::Span { .. } => return None,
        })
    }

    /// The keys as a range.
    pub fn range(&self) -> KeyRange<'_> {
        match self {
            Keys::One(only) => KeyRange::Key(only),
            Keys::Span { start, end } => KeyRange::Span { start, end: end.as_deref() },
        }
    }

    /// The approximate memory use of a watcher of these keys. The keys are stored twice: in the watcher and in its
    /// group.
    pub(super) fn watcher_bytes(&self) -> usize {
        const WATCHER_BYTES: usize = 320;
        let key_bytes = match self {
            Keys::One(only) => only.len(),
            Keys::Span { start, end } => start.len() + end.as_ref().map_or(0, |end| end.len()),
        };
        WATCHER_BYTES + 2 * key_bytes
    }

    /// Whether `key` is included.
    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.range().contains(key)
    }
}

/// Watchers indexed by their keys. Each is identified by its slot number.
#[derive(Debug, Default)]
pub(super) struct WatcherGroup {
    keys: HashMap<Box<[u8]>, Vec<u32>>,
    ranges: IntervalTree,
    positions: Positions,
}

/// The position of each watcher in the list for its key or range. With the position, removing a watcher needs no
/// search, which matters because a list may have a hundred thousand watchers.
#[derive(Debug, Default)]
pub(super) struct Positions(Vec<u32>);

impl Positions {
    /// Adds `slot` to the list of its key or range.
    pub(super) fn push(&mut self, list: &mut Vec<u32>, slot: u32) {
        let at = slot as usize;
        if self.0.len() <= at {
            self.0.resize(at + 1, 0);
        }
        self.0[at] = u32::try_from(list.len()).expect("there are fewer than 2^32 watchers");
        list.push(slot);
    }

    /// Removes `slot` from the list that it was added to.
    pub(super) fn remove(&mut self, list: &mut Vec<u32>, slot: u32) {
        let place = self.0[slot as usize];
        let removed = list.swap_remove(place as usize);
        assert_eq!(removed, slot, "a watcher is at its recorded position");
        if let Some(moved) = list.get(place as usize) {
            self.0[*moved as usize] = place;
        }
    }
}

impl WatcherGroup {
    pub(super) fn insert(&mut self, keys: &Keys, slot: u32) {
        let list = match keys {
            Keys::One(key) => match self.keys.get_mut(key) {
                Some(list) => list,
                None => self.keys.entry(key.clone()).or_default(),
            },
            Keys::Span { start, end } => self.ranges.insert(start, end.as_deref()),
        };
        self.positions.push(list, slot);
    }

    /// Removes a watcher that was added with [`WatcherGroup::insert`].
    pub(super) fn remove(&mut self, keys: &Keys, slot: u32) {
        match keys {
            Keys::One(key) => {
                let list = self.keys.get_mut(key).expect("the key of a watcher is in the map");
                self.positions.remove(list, slot);
                if list.is_empty() {
                    self.keys.remove(key);
                }
            }
            Keys::Span { start, end } => {
                self.ranges.remove(start, end.as_deref(), |list| self.positions.remove(list, slot));
            }
        }
    }

    /// Calls `visit` for each watcher of `key`, in no particular order.
    pub(super) fn visit(&self, key: &[u8], mut visit: impl FnMut(u32)) {
        if let Some(slots) = self.keys.get(key) {
            slots.iter().for_each(|slot| visit(*slot));
        }
        self.ranges.visit(key, &mut visit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_follow_the_forms_of_range_end() {
        assert_eq!(Keys::new(b"", b""), Some(Keys::One(Box::from(&b"\0"[..]))));
        assert_eq!(Keys::new(b"a", b"a"), None);
        assert_eq!(Keys::new(b"b", b"a"), None);
        assert!(Keys::new(b"a", b"\0").unwrap().contains(b"\xff"));
        assert!(!Keys::new(b"a", b"c").unwrap().contains(b"c"));
    }

    #[test]
    fn visit_matches_a_linear_search() {
        let mut rng = fastrand::Rng::with_seed(7);
        let mut group = WatcherGroup::default();
        let mut list: Vec<Option<Keys>> = Vec::new();
        let key = |rng: &mut fastrand::Rng| vec![rng.u8(0..12); rng.usize(1..3)];
        for round in 0..3000 {
            let some = list.iter().flatten().count();
            if some > 0 && rng.usize(..200) < some {
                let at = rng.usize(..list.len());
                if let Some(keys) = list[at].take() {
                    group.remove(&keys, at as u32);
                }
            } else {
                let end = match rng.u8(..3) {
                    0 => Vec::new(),
                    1 => vec![0],
                    _ => key(&mut rng),
                };
                let Some(keys) = Keys::new(&key(&mut rng), &end) else { continue };
                group.insert(&keys, list.len() as u32);
                list.push(Some(keys));
            }
            let probe = key(&mut rng);
            let mut found = Vec::new();
            group.visit(&probe, |slot| found.push(slot as usize));
            found.sort_unstable();
            let wanted: Vec<usize> = (0..list.len())
                .filter(|at| list[*at].as_ref().is_some_and(|keys| keys.contains(&probe)))
                .collect();
            assert_eq!(found, wanted, "round {round}, key {probe:?}");
        }
    }
}
