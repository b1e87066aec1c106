//! The key index: every key that has history, in order, and a cache of their latest pairs.
//!
//! The latest pair of a key is cached when it is written or read. Eviction uses the CLOCK algorithm: the clock hand
//! evicts pairs that have not been read since it last passed them. Pairs that are not cached are read from the storage
//! on demand.

use std::ops::ControlFlow;

use super::super::revision::Revision;
use super::creation_bounds::ByCreation;
use super::entry::{Compacted, Entry, KeyVersion};
use super::record::Pair;
use super::tree::{Span, Summary, Sweep, Tree};
use super::usage::Usage;
use crate::kv::key_range::KeyRange;
use crate::retention::Retention;

/// Examining this many retained versions takes as long as removing one version.
const RETAINED_PER_REMOVAL: usize = 16;

/// The key index.
#[derive(Debug, Default)]
pub(crate) struct Index {
    tree: Tree,
    usage: Usage,
    /// The size of the encoded pairs of all versions.
    pub(crate) pair_bytes: u64,
    cached_bytes: usize,
    cached_bytes_max: usize,
    /// The clock hand: the key with which the next eviction starts.
    hand: Box<[u8]>,
}

impl Index {
    /// An empty index that caches pairs of at most `cached_bytes_max` bytes in total.
    pub(crate) fn new(cached_bytes_max: usize) -> Self {
        Index { cached_bytes_max, ..Index::default() }
    }

    /// Sets the maximum size of the cache. It is enforced by the next eviction.
    pub(crate) fn set_cached_bytes_max(&mut self, cached_bytes_max: usize) {
        self.cached_bytes_max = cached_bytes_max;
    }

    /// Stops counting the history up to `revision`, which [`Index::compact`] removes later.
    pub(crate) fn set_compact_revision(&mut self, revision: i64) {
        self.usage.uncompacted.compact(revision);
    }

    /// Counts `bytes` for the message of `revision` against the share of the history, unless that is compacted.
    pub(crate) fn count_message(&mut self, revision: i64, bytes: u64) {
        self.usage.uncompacted.replace(revision, 0, bytes);
    }

    /// The entry of `key`, which may be a deleted key.
    pub(crate) fn get(&self, key: &[u8]) -> Option<&Entry> {
        self.tree.get(key)
    }

    /// The number of live keys in `range`.
    pub(crate) fn count(&self, range: KeyRange<'_>) -> i64 {
        match range {
            KeyRange::Key(key) => {
                i64::from(self.get(key).is_some_and(|entry| entry.latest().is_live()))
            }
            KeyRange::Span { start, end: None } => self.tree.summary().live - self.tree.rank(start),
            KeyRange::Span { start, end: Some(end) } if start < end => {
                self.tree.rank(end) - self.tree.rank(start)
            }
            KeyRange::Span { .. } => 0,
        }
    }

    /// The number of keys in `range` that were live at `revision`. It corrects [`Index::count`] by the keys that have
    /// changed since, and takes the entries that it examines from `budget`. `None` if that does not suffice.
    pub(crate) fn count_at(
        &self,
        range: KeyRange<'_>,
        revision: i64,
        budget: &mut usize,
    ) -> Option<i64> {
        let (start, end) = match range {
            KeyRange::Key(key) => {
                return Some(i64::from(
                    self.get(key).and_then(|it| it.live_at(revision)).is_some(),
                ));
            }
            KeyRange::Span { start, end } => (start, end),
        };
        let mut count = self.count(range);
        let has_changed = |summary: &Summary| summary.modified > revision;
        if !has_changed(&self.tree.summary()) {
            return Some(count);
        }
        let mut is_complete = true;
        // The visit also breaks at the end of the range, so its result does not tell whether the budget sufficed.
        let _ended = self.tree.visit(Span { start, end }, &has_changed, &mut |entry| {
            if *budget == 0 {
                is_complete = false;
                return ControlFlow::Break(());
            }
            *budget -= 1;
            let latest = entry.latest();
            if latest.main > revision {
                count += i64::from(entry.live_at(revision).is_some()) - i64::from(latest.is_live());
            }
            ControlFlow::Continue(())
        });
        is_complete.then_some(count)
    }

    /// An upper bound for the number of entries in `range`, including deleted keys. The bound is at most twice the
    /// actual number.
    ///
    /// Takes O(log n). The bound is inexact because a live key that has older versions is counted twice.
    pub(crate) fn entries_max(&self, range: KeyRange<'_>) -> i64 {
        let count = |summary: &Summary| summary.live + summary.garbage;
        match range {
            KeyRange::Key(_) => 1,
            KeyRange::Span { start, end: None } => {
                count(&self.tree.summary()) - self.tree.sum_below(start, count)
            }
            KeyRange::Span { start, end: Some(end) } if start < end => {
                self.tree.sum_below(end, count) - self.tree.sum_below(start, count)
            }
            KeyRange::Span { .. } => 0,
        }
    }

    /// Visits the entries of `range` until `visit` breaks.
    pub(crate) fn visit(
        &self,
        range: KeyRange<'_>,
        traversal: Traversal,
        mut visit: impl FnMut(&Entry) -> ControlFlow<()>,
    ) {
        let wanted = |summary: &Summary| !traversal.live_only || summary.live > 0;
        let flow = match range {
            KeyRange::Key(key) => self.get(key).map_or(ControlFlow::Continue(()), visit),
            KeyRange::Span { start, end } if traversal.backwards => {
                self.tree.visit_backwards(Span { start, end }, &wanted, &mut visit)
            }
            KeyRange::Span { start, end } => {
                self.tree.visit(Span { start, end }, &wanted, &mut visit)
            }
        };
        match flow {
            // The result is not needed. If `visit` breaks, the caller's closure has already recorded the reason.
            ControlFlow::Continue(()) | ControlFlow::Break(()) => {}
        }
    }

    /// The live entry of `range` that `order` selects.
    ///
    /// Takes O(log n) for [`ByCreation::First`]. Also takes O(log n) for [`ByCreation::LastBefore`] if only a few keys
    /// of the range were created after the given revision.
    pub(crate) fn find(&self, range: KeyRange<'_>, order: ByCreation) -> Option<&Entry> {
        match range {
            KeyRange::Key(key) => self.get(key).filter(|entry| {
                let latest = entry.latest();
                latest.is_live() && order.score(latest.create_revision).is_some()
            }),
            KeyRange::Span { start, end } => self.tree.find(Span { start, end }, order),
        }
    }

    /// Whether any key is live at `revision`. Examines up to `keys_max` keys, starting at `from`. If none of them is
    /// live and more keys remain, returns the key with which to continue.
    pub(crate) fn is_any_live_at(
        &self,
        revision: i64,
        from: &[u8],
        keys_max: usize,
    ) -> ControlFlow<bool, Box<[u8]>> {
        let mut left = keys_max;
        let mut result = ControlFlow::Break(false);
        let rest = KeyRange::Span { start: from, end: None };
        self.visit(rest, Traversal { backwards: false, live_only: false }, |entry| {
            if left == 0 {
                result = ControlFlow::Continue(entry.key().into());
                return ControlFlow::Break(());
            }
            left -= 1;
            if entry.live_at(revision).is_some() {
                result = ControlFlow::Break(true);
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        });
        result
    }

    pub(crate) fn usage(&self) -> &Usage {
        &self.usage
    }

    /// The size of the cached pairs.
    pub(crate) fn cached_bytes(&self) -> usize {
        self.cached_bytes
    }

    /// How much more can be cached without an eviction.
    pub(crate) fn free_cache_bytes(&self) -> usize {
        self.cached_bytes_max.saturating_sub(self.cached_bytes)
    }

    /// Calls `change` with the latest version of the key, and adds the version and the pair that `change` returns.
    ///
    /// The pair stays cached at least until the next [`Index::evict`]. Also returns the previous pair if it was cached.
    pub(crate) fn write<R>(
        &mut self,
        key: &[u8],
        change: impl FnOnce(&KeyVersion) -> IndexWrite<R>,
    ) -> (R, Option<Box<[u8]>>) {
        let cached_bytes = &mut self.cached_bytes;
        self.tree.upsert(key, |entry| {
            let written = change(&entry.latest());
            self.usage.add_version(key, &entry.latest(), &written.version);
            *cached_bytes -= entry.cached_len();
            *cached_bytes += written.cached.as_ref().map_or(0, |kv| kv.len());
            let before = entry.take_cached();
            self.pair_bytes += u64::from(written.version.len);
            entry.push(written.version);
            if let Some(kv) = written.cached {
                entry.cache(kv);
            }
            (written.output, before)
        })
    }

    /// Caches `kv`, which was read from the storage, if it is still the latest pair of its key.
    pub(crate) fn cache_pair(&mut self, revision: Revision, kv: &[u8]) {
        let key = Pair::decode(kv).expect("the state encoded this pair").key;
        let is_wanted = |entry: &&Entry| {
            let latest = entry.latest();
            latest.is_live() && latest.revision() == revision && entry.cached_len() == 0
        };
        if kv.len() <= self.cached_bytes_max && self.get(key).filter(is_wanted).is_some() {
            self.tree.update(key, |entry| entry.cache(kv.into()));
            self.cached_bytes += kv.len();
        }
    }

    /// Evicts pairs until the cache is within its maximum size.
    pub(crate) fn evict(&mut self) {
        // The hand has to pass each pair at most twice: once to clear its read mark, and once to evict it. Three rounds
        // are needed, because the first round starts at the hand and may cover only some of the keys.
        for _ in 0..3 {
            if self.cached_bytes <= self.cached_bytes_max {
                return;
            }
            let cached_bytes = &mut self.cached_bytes;
            let max = self.cached_bytes_max;
            let stopped = self.tree.sweep(
                &self.hand,
                |summary| summary.cached > 0,
                |entry| {
                    if *cached_bytes <= max {
                        return Sweep::Stop;
                    }
                    if !entry.take_read_mark() {
                        *cached_bytes -= entry.take_cached().map_or(0, |kv| kv.len());
                    }
                    Sweep::Keep
                },
            );
            self.hand = stopped.unwrap_or_default();
        }
        assert!(self.cached_bytes <= self.cached_bytes_max, "three rounds evict everything");
    }

    /// Removes the versions that cannot be read at revision `main` or later and that `retention` does not keep,
    /// starting at the key `from`.
    ///
    /// Examines up to `versions_max` keys and removes about as many versions, which are passed to `dropped`. Returns
    /// the key with which to continue; `None` at the end.
    pub(crate) fn compact(
        &mut self,
        (main, retention): (i64, &Retention),
        from: &[u8],
        versions_max: usize,
        mut dropped: impl FnMut(&KeyVersion),
    ) -> Option<Box<[u8]>> {
        let mut dropped = |version: &KeyVersion| {
            self.pair_bytes = self.pair_bytes.saturating_sub(version.len.into());
            dropped(version);
        };
        let has_garbage = |summary: &Summary| summary.garbage > 0;
        let mut budget = versions_max.max(1);
        self.tree.sweep(from, has_garbage, |entry| {
            if budget == 0 {
                return Sweep::Stop;
            }
            let mut dropped = |version: &KeyVersion| {
                self.usage.remove_version(version);
                dropped(version);
            };
            let mut count = 0;
            let mut kept = retention.kept(entry.key(), main);
            if kept.tombstones_from < kept.oldest && entry.is_undeleted_until(kept.oldest) {
                // There is no tombstone to spare, so the versions of a busy key can be removed in steps.
                kept.tombstones_from = kept.oldest;
            }
            let mut compacted = entry.compact(kept.lowest(), budget, |version| {
                count += 1;
                dropped(version);
            });
            if kept.lowest() < main && compacted == Compacted::Done {
                count += entry.versions().count() / RETAINED_PER_REMOVAL;
                compacted = entry.compact_retained(main, kept, &mut dropped);
            }
            budget = budget.saturating_sub(count.max(1));
            match compacted {
                Compacted::Done => Sweep::Keep,
                Compacted::Partial => Sweep::Stop,
                Compacted::Removed => {
                    self.usage.remove_entry(entry.key());
                    Sweep::Remove
                }
            }
        })
    }
}

/// How to visit the entries of a range.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Traversal {
    /// From the last key to the first.
    pub(crate) backwards: bool,
    /// Skip keys that are not live now. Some tombstones may still be visited.
    pub(crate) live_only: bool,
}

/// A change of the index.
#[derive(Debug)]
pub(crate) struct IndexWrite<R> {
    pub(crate) version: KeyVersion,
    /// The encoded pair; `None` for a tombstone.
    pub(crate) cached: Option<Box<[u8]>>,
    /// Returned to the caller of [`Index::write`].
    pub(crate) output: R,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(index: &mut Index, key: &[u8], main: i64, len: u32) {
        index.write(key, |before| IndexWrite {
            version: KeyVersion { main, version: before.version + 1, len, ..KeyVersion::default() },
            cached: Some(vec![0; len as usize].into()),
            output: (),
        });
    }

    #[test]
    fn evict_keeps_pairs_that_were_read() {
        let mut index = Index::new(100);
        for number in 0..10_u8 {
            write(&mut index, &[number], i64::from(number) + 1, 10);
        }
        index.evict();
        assert_eq!(index.cached_bytes(), 100);
        assert!(index.get(&[0]).unwrap().cached().is_some());
        write(&mut index, &[10], 11, 10);
        index.evict();
        assert_eq!(index.cached_bytes(), 100);
        assert!(index.get(&[0]).unwrap().cached().is_some());
        assert!(index.get(&[1]).unwrap().cached().is_none());
        let mut kv = Vec::new();
        Pair { key: &[1], value: b"warmth", ..Pair::default() }.encode(&mut kv);
        index.cache_pair(Revision::first(2), &kv);
        index.cache_pair(Revision::first(2), &kv);
        index.cache_pair(Revision::first(7), &kv);
        assert_eq!(index.cached_bytes(), 100 + kv.len());
    }

    #[test]
    fn evict_without_cache_keeps_nothing() {
        let mut index = Index::new(0);
        write(&mut index, b"a", 1, 10);
        assert!(index.get(b"a").unwrap().cached().is_some());
        index.evict();
        assert_eq!(index.cached_bytes(), 0);
    }
}
