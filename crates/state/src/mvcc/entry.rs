//! A key in the index: its latest version, its older versions, and possibly its cached pair.
//!
//! The entry of a key that was written once takes 80 bytes in addition to the key itself. Deleting a key needs no extra
//! memory, because the tombstone is stored in the field that held the cached pair.

use std::sync::atomic::{AtomicBool, Ordering};

use super::super::revision::Revision;

/// Marks a write with a lease. A field of its own would enlarge every version by a quarter.
const HAS_LEASE: u32 = 1 << 31;

/// One write or deletion of a key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct KeyVersion {
    /// The mod revision.
    pub(crate) main: i64,
    /// The revision that created the key; 0 in a tombstone.
    pub(crate) create_revision: i64,
    /// The number of writes since the key was created; 0 in a tombstone.
    pub(crate) version: i64,
    /// The number of the change within its revision, and the bit [`HAS_LEASE`]; see [`KeyVersion::with_lease`].
    pub(crate) sub: u32,
    /// The length of the encoded pair in bytes.
    pub(crate) len: u32,
}

impl KeyVersion {
    /// The revision of the record that has the pair.
    pub(crate) fn revision(&self) -> Revision {
        Revision { main: self.main, sub: self.sub & !HAS_LEASE }
    }

    /// This version, written with `lease`; 0 means none.
    pub(crate) fn with_lease(self, lease: i64) -> KeyVersion {
        if lease == 0 { self } else { KeyVersion { sub: self.sub | HAS_LEASE, ..self } }
    }

    pub(crate) fn has_lease(&self) -> bool {
        self.sub & HAS_LEASE != 0
    }

    /// Whether this is a write without a lease.
    pub(crate) fn is_permanent(&self) -> bool {
        self.is_live() && !self.has_lease()
    }

    /// Whether the key exists at this version.
    pub(crate) fn is_live(&self) -> bool {
        self.version > 0
    }
}

/// What retention keeps of a key, beyond the compact revision.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Kept {
    /// The oldest revision at which the key can be read.
    pub(crate) oldest: i64,
    /// Tombstones are kept from this revision on, even if the writes before them are not.
    pub(crate) tombstones_from: i64,
}

impl Kept {
    /// Nothing is kept that a compaction at this revision would remove.
    pub(crate) fn lowest(self) -> i64 {
        self.oldest.min(self.tombstones_from)
    }
}

/// A key and its versions. From oldest to newest, the versions are in the fields `older`, `last` and `tail`. `tail`
/// holds a version only if the key is deleted; that version is the tombstone.
#[derive(Debug, Default)]
pub(crate) struct Entry {
    key: Box<[u8]>,
    older: Option<Box<Older>>,
    last: KeyVersion,
    tail: Tail,
}

/// What an entry has in addition to its `last` version.
#[derive(Debug, Default)]
enum Tail {
    #[default]
    Empty,
    /// The encoded pair of the `last` version. `is_read` says whether the pair was read since the hand of the CLOCK
    /// eviction last passed this entry.
    Cached { kv: Box<[u8]>, is_read: AtomicBool },
    /// A deletion after the `last` version. In this case, `last` is always a write.
    Tombstone { main: i64, sub: u32, len: u32 },
}

/// The versions before `last`, oldest first.
#[derive(Debug, Default)]
struct Older {
    versions: Vec<KeyVersion>,
}

impl Entry {
    /// A key without versions. The caller must add one with [`Entry::push`].
    pub(super) fn new(key: &[u8]) -> Self {
        Entry { key: key.into(), ..Entry::default() }
    }

    pub(crate) fn key(&self) -> &[u8] {
        &self.key
    }

    pub(crate) fn latest(&self) -> KeyVersion {
        self.tombstone().unwrap_or(self.last)
    }

    fn tombstone(&self) -> Option<KeyVersion> {
        let Tail::Tombstone { main, sub, len } = self.tail else { return None };
        Some(KeyVersion { main, sub, len, ..KeyVersion::default() })
    }

    /// All versions, oldest first.
    pub(crate) fn versions(&self) -> impl Iterator<Item = KeyVersion> {
        self.older().iter().copied().chain([self.last]).chain(self.tombstone())
    }

    /// The versions from revision `main` on, oldest first, each with its position in [`Entry::versions`].
    pub(crate) fn versions_from(&self, main: i64) -> impl Iterator<Item = (usize, KeyVersion)> {
        let first = self.older().partition_point(|version| version.main < main);
        let versions = (first..).map_while(|at| Some((at, self.version(at)?)));
        versions.skip_while(move |(_, version)| version.main < main)
    }

    fn older(&self) -> &[KeyVersion] {
        self.older.as_ref().map_or(&[], |older| &older.versions)
    }

    /// The version at position `at` of [`Entry::versions`].
    fn version(&self, at: usize) -> Option<KeyVersion> {
        match at.checked_sub(self.older().len()) {
            None => Some(self.older()[at]),
            Some(0) => Some(self.last),
            Some(after) => self.tombstone().filter(|_| after == 1),
        }
    }

    /// The position of the version at `revision` in [`Entry::versions`].
    pub(crate) fn position(&self, revision: Revision) -> Option<usize> {
        let at = self.older().partition_point(|version| version.revision() < revision);
        (at..at + 2).find(|at| self.version(*at).is_some_and(|it| it.revision() == revision))
    }

    /// Whether the version at position `at` survives a compaction at revision `main`, if the key's history is retained
    /// from revision `oldest` on. Removing versions that do not survive changes no other result.
    ///
    /// Retention keeps the writes without a lease, and the version after each, which tells when it ended. If that is a
    /// write with a lease, it also keeps the next tombstone, without which the key would exist again.
    pub(crate) fn survives(&self, at: usize, main: i64, oldest: i64) -> bool {
        let Some(version) = self.version(at) else { return false };
        let outlasts = |at: usize, main| self.version(at + 1).is_none_or(|next| next.main > main);
        if outlasts(at, main) && (version.is_live() || version.main >= main) {
            return true;
        }
        let write = if version.is_permanent() {
            Some(at)
        } else if version.has_lease() {
            at.checked_sub(1)
        } else {
            (0..at).rfind(|at| self.version(*at).is_some_and(|it| !it.has_lease()))
        };
        write.is_some_and(|at| {
            self.version(at).is_some_and(|it| it.is_permanent()) && outlasts(at, oldest)
        })
    }

    /// Whether a compaction at revision `main` leaves the version at position `at`: it [survives](Entry::survives), or
    /// is a tombstone that watches need.
    pub(crate) fn is_kept(&self, at: usize, main: i64, kept: Kept) -> bool {
        // A compaction at `tombstones_from` may have removed a tombstone that its own revision has overwritten.
        let outlasts = || self.version(at + 1).is_none_or(|next| next.main > kept.tombstones_from);
        let is_needed =
            |it: KeyVersion| !it.is_live() && it.main >= kept.tombstones_from && outlasts();
        self.version(at).is_some_and(is_needed) || self.survives(at, main, kept.oldest)
    }

    /// Whether the write that the version at position `at` has replaced is retained. The version after a retained write
    /// always survives, so nothing was removed between the two.
    pub(crate) fn keeps_predecessor(&self, at: usize, main: i64, oldest: i64) -> bool {
        at.checked_sub(1).is_some_and(|before| {
            self.version(before).is_some_and(|it| it.is_permanent())
                && self.survives(before, main, oldest)
        })
    }

    /// The latest version at or before revision `main`, which may be a tombstone.
    pub(crate) fn version_at(&self, main: i64) -> Option<KeyVersion> {
        if self.last.main <= main {
            let tombstone = self.tombstone().filter(|tombstone| tombstone.main <= main);
            return tombstone.or(Some(self.last));
        }
        let older = &self.older.as_ref()?.versions;
        let after = older.partition_point(|version| version.main <= main);
        after.checked_sub(1).map(|at| older[at])
    }

    /// The version at revision `main`, if the key is live there.
    pub(crate) fn live_at(&self, main: i64) -> Option<KeyVersion> {
        self.version_at(main).filter(KeyVersion::is_live)
    }

    /// Whether all versions up to revision `main` are writes. False if there is none.
    pub(super) fn is_undeleted_until(&self, main: i64) -> bool {
        let first = self.older().first().unwrap_or(&self.last);
        self.live_at(main).is_some_and(|it| it.create_revision == first.create_revision)
    }

    /// The encoded pair of the latest version, if it is cached. Marks it as read, which delays its eviction.
    pub(crate) fn cached(&self) -> Option<&[u8]> {
        let Tail::Cached { kv, is_read } = &self.tail else { return None };
        // Load the flag before storing it. An unconditional store would make readers of a hot key contend for its cache
        // line.
        if !is_read.load(Ordering::Relaxed) {
            is_read.store(true, Ordering::Relaxed);
        }
        Some(kv)
    }

    /// Whether the pair of the latest version is cached.
    pub(crate) fn is_cached(&self) -> bool {
        matches!(self.tail, Tail::Cached { .. })
    }

    pub(super) fn cached_len(&self) -> usize {
        if let Tail::Cached { kv, .. } = &self.tail { kv.len() } else { 0 }
    }

    /// Caches `kv`, the pair of the latest version. The key must be live.
    pub(super) fn cache(&mut self, kv: Box<[u8]>) {
        assert!(self.latest().is_live(), "only a live key has a pair");
        self.tail = Tail::Cached { kv, is_read: AtomicBool::new(false) };
    }

    /// Removes the cached pair and returns it.
    pub(super) fn take_cached(&mut self) -> Option<Box<[u8]>> {
        match std::mem::take(&mut self.tail) {
            Tail::Cached { kv, .. } => Some(kv),
            other => {
                self.tail = other;
                None
            }
        }
    }

    /// Clears the mark that [`Entry::cached`] sets. Returns whether it was set.
    pub(super) fn take_read_mark(&mut self) -> bool {
        let Tail::Cached { is_read, .. } = &mut self.tail else { return false };
        std::mem::take(is_read.get_mut())
    }

    /// Adds `version` as the latest one, and drops the cached pair.
    pub(super) fn push(&mut self, version: KeyVersion) {
        let latest = self.latest();
        assert!(latest.revision() < version.revision(), "versions of a key are in order");
        if latest.is_live() && !version.is_live() {
            let KeyVersion { main, sub, len, .. } = version;
            self.tail = Tail::Tombstone { main, sub, len };
            return;
        }
        if self.last.main != 0 {
            let tombstone = self.tombstone();
            let versions = &mut self.older.get_or_insert_default().versions;
            if versions.is_empty() {
                // Reserve no spare capacity, because most keys never get any further versions.
                versions.reserve_exact(1 + usize::from(tombstone.is_some()));
            }
            versions.push(self.last);
            versions.extend(tombstone);
        }
        self.last = version;
        self.tail = Tail::Empty;
    }

    /// Whether a compaction could remove versions.
    pub(crate) fn has_garbage(&self) -> bool {
        self.older.is_some() || !self.latest().is_live()
    }

    /// Removes up to `versions_max` versions that cannot be read at revision `main` or later, oldest first, and passes
    /// each to `dropped`.
    ///
    /// As in etcd, a tombstone at exactly `main` is kept, and an older tombstone is removed.
    pub(super) fn compact(
        &mut self,
        main: i64,
        versions_max: usize,
        mut dropped: impl FnMut(&KeyVersion),
    ) -> Compacted {
        let is_removable = |version: &KeyVersion| !version.is_live() && version.main < main;
        let mut budget = versions_max;
        if let Some(older) = &mut self.older {
            let versions = &mut older.versions;
            let mut garbage = versions.len();
            if self.last.main > main {
                let visible = versions.partition_point(|version| version.main <= main);
                let kept = visible > 0 && !is_removable(&versions[visible - 1]);
                garbage = visible - usize::from(kept);
            }
            let taken = garbage.min(budget);
            versions.drain(..taken).for_each(|version| dropped(&version));
            if taken < garbage {
                return Compacted::Partial;
            }
            budget -= taken;
            if versions.is_empty() {
                self.older = None;
            } else if versions.len() * 4 < versions.capacity() {
                versions.shrink_to_fit();
            }
        }
        if let Some(tombstone) = self.tombstone().filter(|tombstone| tombstone.main <= main) {
            if budget == 0 {
                return Compacted::Partial;
            }
            budget -= 1;
            dropped(&self.last);
            self.last = tombstone;
            self.tail = Tail::Empty;
        }
        if !is_removable(&self.last) {
            return Compacted::Done;
        }
        if budget == 0 {
            return Compacted::Partial;
        }
        dropped(&self.last);
        Compacted::Removed
    }

    /// Removes all versions that are not [kept](Entry::is_kept), oldest first, and passes each to `dropped`.
    pub(super) fn compact_retained(
        &mut self,
        main: i64,
        kept: Kept,
        mut dropped: impl FnMut(&KeyVersion),
    ) -> Compacted {
        if self.versions().enumerate().all(|(at, _)| self.is_kept(at, main, kept)) {
            return Compacted::Done;
        }
        let mut left = Entry::new(&self.key);
        for (at, version) in self.versions().enumerate() {
            if self.is_kept(at, main, kept) { left.push(version) } else { dropped(&version) }
        }
        if left.last.main == 0 {
            return Compacted::Removed;
        }
        if let Some(kv) = self.take_cached() {
            left.cache(kv);
        }
        *self = left;
        Compacted::Done
    }
}

/// The result of [`Entry::compact`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Compacted {
    /// Nothing is left to remove.
    Done,
    /// The limit was reached; there is more to remove.
    Partial,
    /// All versions were removed. The entry must be removed from the index.
    Removed,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(mains: &[(i64, i64)]) -> Entry {
        let mut entry = Entry::new(b"k");
        for &(main, version) in mains {
            entry.push(KeyVersion { main, version, ..KeyVersion::default() });
        }
        entry
    }

    fn compact(entry: &mut Entry, main: i64, max: usize) -> (Compacted, Vec<i64>) {
        let mut gone = Vec::new();
        let compacted = entry.compact(main, max, |version| gone.push(version.main));
        (compacted, gone)
    }

    #[test]
    fn entry_is_small() {
        assert_eq!(size_of::<Entry>(), 80);
    }

    #[test]
    fn deletion_allocates_nothing() {
        let mut entry = entry(&[(2, 1)]);
        entry.cache(Box::from(&b"pair"[..]));
        entry.push(KeyVersion { main: 4, sub: 7, len: 9, ..KeyVersion::default() });
        assert!(entry.older.is_none() && entry.take_cached().is_none());
        assert_eq!(entry.latest(), KeyVersion { main: 4, sub: 7, len: 9, ..KeyVersion::default() });
        assert_eq!(entry.versions().map(|version| version.main).collect::<Vec<_>>(), [2, 4]);
        assert_eq!([1, 3, 4].map(|main| entry.live_at(main).is_some()), [false, true, false]);
        assert_eq!(compact(&mut entry, 3, 9), (Compacted::Done, vec![]));
        assert!(entry.has_garbage());
    }

    #[test]
    fn live_at_follows_generations() {
        let entry = entry(&[(2, 1), (4, 2), (6, 0), (8, 1)]);
        let at = |main| entry.live_at(main).map(|version| version.main);
        assert_eq!([1, 2, 3, 4, 5, 6, 7, 8, 9].map(at), {
            [None, Some(2), Some(2), Some(4), Some(4), None, None, Some(8), Some(8)]
        });
    }

    #[test]
    fn compact_keeps_latest_and_tombstone_at_revision() {
        let mut one = entry(&[(2, 1), (4, 2), (6, 0), (8, 1)]);
        assert_eq!(compact(&mut one, 3, 9), (Compacted::Done, vec![]));
        assert_eq!(compact(&mut one, 6, 9), (Compacted::Done, vec![2, 4]));
        assert_eq!(compact(&mut one, 7, 9), (Compacted::Done, vec![6]));
        assert!(!one.has_garbage());
        let mut two = entry(&[(2, 1), (6, 0)]);
        assert_eq!(compact(&mut two, 6, 9), (Compacted::Done, vec![2]));
        assert_eq!(compact(&mut two, 7, 9), (Compacted::Removed, vec![6]));
    }

    #[test]
    fn compact_in_steps_removes_oldest_first() {
        let mut one = entry(&[(2, 1), (4, 2), (6, 0)]);
        assert_eq!(compact(&mut one, 9, 1), (Compacted::Partial, vec![2]));
        assert_eq!(compact(&mut one, 9, 1), (Compacted::Partial, vec![4]));
        assert_eq!(compact(&mut one, 9, 1), (Compacted::Removed, vec![6]));
    }
}
