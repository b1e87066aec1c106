//! Replaces the tombstones under rules without values, which spell the names of deleted keys. From feature level 8 on.
//!
//! A quiet watch only has to know that nothing was deleted in its range. So after each compaction, the leader records
//! the revision of the last deletion for *marks*: ranges whose bounds have no more of a name than it shares with a live
//! key, and one more byte.
//!
//! | live key | deleted key | mark |
//! |---|---|---|
//! | `/users/joe` | `/users/jane` | the prefix `/users/ja` |
//! | `/users/joe` | `/locks/1`, `/locks/2`, … | the prefix `/l` |
//! | `/users/joe` | `/users` | that key |
//!
//! A prefix with a live key overlaps such a mark only if it contains the deleted key, so its watch is not canceled in
//! vain. Every summary also widens the earlier marks, whose live keys may be gone by now.
//!
//! Only beyond a size limit does a mark cover live keys: neighbouring marks then merge below the busiest prefixes.
//!
//! **Invariant:** each tombstone that a span has given up for the summary lies in a mark with at least its revision.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ops::{Bound, ControlFlow, Deref};
use std::sync::Arc;

use bytes::Bytes;
use quorate_proto::quorate::command::retention_change::Summary;
use quorate_proto::quorate::command::stored_retention::Mark;

use super::Retention;
use super::evict::{GROUPS_MAX, GroupFinder};
use super::table::{KEY_BYTES_MAX, shared_len};
use crate::kv::key_range::prefix_end;
use crate::kv::key_scan::KeyScan;
use crate::mvcc::entry::Entry;
use crate::mvcc::index::{Index, Traversal};
use crate::{KeyRange, State};

/// The size of all marks. That is enough for about 17,000 separate ones with names of 20 bytes.
pub const SUMMARY_BYTES_MAX: usize = 2 << 20;

/// While the leader plans a summary, it merges marks whenever it has this many bounds.
const PLANNED_BOUNDS_MAX: usize = 1 << 18;

/// The work of finding the live keys around a mark, counted in visited keys.
const MARK_WORK: usize = 16;

/// The earlier marks that are widened while the state is locked once.
const STEP_MARKS: usize = 64;

/// The revision of the last deletion, from each bound to the next; 0 for none.
#[derive(Debug, Default)]
struct Deletions(BTreeMap<Bytes, i64>);

impl Deletions {
    /// Records a deletion at `revision` somewhere from `start` to `end`, in a range that is wide enough to hide both.
    fn add(&mut self, index: &Index, start: &[u8], end: Option<&[u8]>, revision: i64) {
        let start = Bytes::copy_from_slice(&start[..visible_len(index, start)]);
        let end = end.and_then(|end| match visible_len(index, end) {
            len if len == end.len() => Some(Bytes::copy_from_slice(end)),
            len => Some(Bytes::from(prefix_end(&end[..len]))).filter(|end| end[..] != [0]),
        });
        for bound in [Some(&start), end.as_ref()].into_iter().flatten() {
            let before = self.0.range::<Bytes, _>(..=bound).next_back();
            let before = before.map_or(0, |(_, last)| *last);
            self.0.insert(bound.clone(), before);
        }
        let range = (Bound::Included(start), end.map_or(Bound::Unbounded, Bound::Excluded));
        self.0.range_mut(range).for_each(|(_, last)| *last = revision.max(*last));
    }

    /// Removes all marks, and returns them merged to at most `bytes_max`.
    fn take_marks(&mut self, bytes_max: usize) -> Vec<Mark> {
        let bounds = std::mem::take(&mut self.0).into_iter();
        let mut marks = Vec::from_iter(bounds.map(|(start, revision)| Mark { start, revision }));
        marks.dedup_by_key(|mark| mark.revision);
        while size_of_marks(&marks) > bytes_max && merge_busiest(&mut marks) {}
        marks
    }
}

pub(super) fn size_of_marks(marks: &[Mark]) -> usize {
    marks.iter().map(|mark| size_of::<Mark>() + mark.start.len()).sum()
}

/// How much of `name` may be kept: what it shares with a live key, and one more byte.
fn visible_len(index: &Index, name: &[u8]) -> usize {
    let before = KeyRange::Span { start: b"", end: Some(name) };
    let after = KeyRange::Span { start: name, end: None };
    let mut shared = 0;
    for (range, backwards) in [(before, true), (after, false)] {
        index.visit(range, Traversal { backwards, live_only: true }, |entry| {
            if !entry.latest().is_live() {
                return ControlFlow::Continue(());
            }
            shared = shared.max(shared_len(name, entry.key()));
            ControlFlow::Break(())
        });
    }
    (shared + 1).min(name.len()).min(KEY_BYTES_MAX)
}

/// Halves the marks of the groups that have many of them and the latest deletions. Neighbours with the longest common
/// prefix merge first, which spares the other directories in a group. Returns false if nothing is left to merge.
fn merge_busiest(marks: &mut Vec<Mark>) -> bool {
    let deleted = Vec::from_iter((0..marks.len()).filter(|at| marks[*at].revision > 0));
    let mut finder = GroupFinder::new(deleted.len().div_ceil(GROUPS_MAX).max(2) as u64);
    deleted.iter().for_each(|at| finder.add(&marks[*at].start, 1));
    let mut groups = Vec::from_iter(finder.finish().into_iter().map(|group| {
        let first = deleted.partition_point(|at| marks[*at].start < group.key);
        &deleted[first..first + group.bytes as usize]
    }));
    groups.sort_by_cached_key(|group| Reverse(group.iter().map(|at| marks[*at].revision).max()));
    groups.truncate(groups.len().div_ceil(2));

    let mut is_merged = vec![false; marks.len()];
    for group in &groups {
        let mut pairs = Vec::from_iter(group.windows(2));
        pairs.sort_by_key(|pair| Reverse(shared_len(&marks[pair[0]].start, &marks[pair[1]].start)));
        for pair in &pairs[..pairs.len().div_ceil(2)] {
            is_merged[pair[0] + 1..=pair[1]].fill(true);
        }
    }
    for (mark, is_merged) in std::mem::take(marks).into_iter().zip(is_merged) {
        match marks.last_mut() {
            Some(last) if is_merged => last.revision = last.revision.max(mark.revision),
            _ => marks.push(mark),
        }
    }
    !groups.is_empty()
}

/// The last deletion of `entry` that only a rule without values remembers after a compaction at `main`.
fn last_deletion(table: &Retention, entry: &Entry, main: i64) -> Option<i64> {
    let kept = table.kept(entry.key(), main);
    let forgotten_before = table.forgotten_before(entry.key(), main);
    let versions = entry.versions_from(kept.tombstones_from).take_while(|(_, it)| it.main <= main);
    let deletions = versions.filter(|(at, version)| {
        if version.is_live() {
            // A Txn may have deleted the key and created it again, and that tombstone was forgotten, too.
            return version.version == 1
                && version.revision().sub > 0
                && Some(version.main) == forgotten_before;
        }
        entry.is_kept(*at, main, kept) && !entry.survives(*at, main, kept.oldest)
    });
    deletions.last().map(|(_, version)| version.main)
}

/// Summarizes the compacted deletions under all rules without values, in marks of at most `bytes_max`. Returns `None` if
/// that would change nothing. Calls `lock` for each step.
pub fn plan_summary<S: Deref<Target = State>>(
    lock: &impl Fn() -> S,
    bytes_max: usize,
) -> Option<Summary> {
    let (table, main) = {
        let state = lock();
        (Arc::clone(&state.retention), state.compact_revision())
    };
    if main < 1 || !table.has_watch_rule() && table.marks().is_empty() {
        return None;
    }
    let mut deletions = Deletions::default();
    let forgotten = table.forgotten_ranges(main);
    let mut has_news = !forgotten.is_empty();
    let marks = table.marks();
    let marked = marks.iter().enumerate().map(|(at, mark)| {
        (&mark.start[..], marks.get(at + 1).map(|next| &next.start[..]), mark.revision)
    });
    let earlier = Vec::from_iter(marked.filter(|(.., revision)| *revision > 0).chain(forgotten));
    for step in earlier.chunks(STEP_MARKS) {
        let state = lock();
        for &(start, end, revision) in step {
            deletions.add(&state.index, start, end, revision);
        }
    }
    let mut keys = KeyScan::of(KeyRange::Span { start: b"", end: None });
    while !keys.is_done() {
        let state = lock();
        let Ok(()) = keys.step(&state.index, |entry| {
            let key = entry.key();
            let last = table.hides_name(key).then(|| last_deletion(&table, entry, main));
            let Some(revision) = last.flatten() else { return Ok::<_, Infallible>(1) };
            has_news = true;
            deletions.add(&state.index, key, Some(&[key, &[0]].concat()), revision);
            Ok(MARK_WORK)
        });
        drop(state);
        if deletions.0.len() > PLANNED_BOUNDS_MAX {
            let merged = deletions.take_marks(bytes_max).into_iter();
            deletions.0.extend(merged.map(|mark| (mark.start, mark.revision)));
        }
    }
    let marks = deletions.take_marks(bytes_max);
    (has_news || marks != table.marks()).then(|| table.summary(main, marks))
}
