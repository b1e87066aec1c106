//! Chooses the [tombstones](super::tombstones) that a purge forgets. They show the names of
//! deleted keys.
//!
//! The spans that record this do not expire, so their bounds must not spell the name either. A purge therefore forgets
//! the deletions below a prefix of its key, and watches there from before the purged deletion are canceled:
//!
//! | purge | forgets below |
//! |---|---|
//! | `/app/tokens/t4f9` | `/app/tokens/t`: its directory and one more byte, which spares most neighbours |
//! | then `/app/tokens/x7c1` | `/app/tokens/`, so that any number of purges there cost two bounds |
//! | the prefix `/app/tokens/` | `/app/tokens/`, because it is a directory |
//! | any key, once the table has [`BOUNDS_MAX`] bounds | its longest prefix that adds no bound |
//!
//! Keys under other rules are never affected.

use std::convert::Infallible;
use std::ops::Deref;

use bytes::Bytes;
use quorate_proto::quorate::operate::ForgottenDeletions;

use super::Retention;
use super::table::{KEY_BYTES_MAX, SPANS_MAX, shared_len};
use crate::kv::key_range::prefix_end;
use crate::kv::key_scan::KeyScan;
use crate::level::V0_9;
use crate::{KeyRange, State};

/// Purges add bounds up to this number, which leaves the leader room to forget in 32 more ranges.
const BOUNDS_MAX: usize = 3 * SPANS_MAX / 16;

/// The same for a top-level directory, where the alternative affects unrelated programs. The leader's own bounds never
/// reach this number.
const TOP_LEVEL_BOUNDS_MAX: usize = 5 * SPANS_MAX / 16;

/// What a purge of the range of a request has to forget; `None` if no rule remembers a deletion there. Calls `lock` for
/// each step.
pub fn plan_purge<S: Deref<Target = State>>(
    lock: &impl Fn() -> S,
    key: &[u8],
    range_end: &[u8],
) -> Option<ForgottenDeletions> {
    let revision = last_deletion(lock, key, range_end)?;
    let table = Retention::clone(&lock().retention);
    Some(choose_prefix(&table, KeyRange::new(key, range_end), revision))
}

/// The revision of the last deletion in the range whose tombstone is left, and which a rule would keep.
fn last_deletion<S: Deref<Target = State>>(
    lock: &impl Fn() -> S,
    key: &[u8],
    range_end: &[u8],
) -> Option<i64> {
    let mut last = None;
    let mut keys = KeyScan::new(key, range_end);
    while !keys.is_done() {
        let state = lock();
        let main = state.compact_revision();
        let Ok(()) = keys.step(&state.index, |entry| {
            let kept = state.retention.kept(entry.key(), main);
            let mut work = 1;
            let is_summarized = state.level() >= V0_9 && state.retention.hides_name(entry.key());
            if kept.tombstones_from == i64::MAX || is_summarized {
                return Ok::<_, Infallible>(work);
            }
            for (at, version) in entry.versions_from(last.unwrap_or(0)) {
                work += 1;
                if !version.is_live() && entry.is_kept(at, main, kept) {
                    last = Some(version.main);
                }
            }
            Ok(work)
        });
    }
    last
}

/// The longest prefix of `range` that hides its name, and for which `table` has room.
fn choose_prefix(table: &Retention, range: KeyRange<'_>, revision: i64) -> ForgottenDeletions {
    let name = common_prefix(range);
    let name = &name[..name.len().min(KEY_BYTES_MAX)];
    let forgotten =
        |len: usize| ForgottenDeletions { prefix: Bytes::copy_from_slice(&name[..len]), revision };

    let separator = if name.contains(&b'/') { b'/' } else { b':' };
    // The last byte of a single key belongs to its name, even if it is a separator.
    let parents = match range {
        KeyRange::Key(_) => &name[..name.len().saturating_sub(1)],
        KeyRange::Span { .. } => name,
    };
    // A leading separator makes no directory, or `/token` would stand for all keys.
    let root_len = name.iter().take_while(|byte| **byte == separator).count();
    let mut directory_lens =
        (root_len + 1..=parents.len()).filter(|len| name[len - 1] == separator);
    let top_level_len = directory_lens.clone().next().unwrap_or(root_len + 1);
    let directory_len = directory_lens.next_back();

    let rule_len = table.rule_for(name).map_or(0, |rule| rule.prefix.len());
    let longest = (directory_len.unwrap_or(root_len) + 1).min(name.len());
    let bounds_before = table.tombstone_bounds().count();
    let fits = |len: &usize| {
        let mut after = table.clone();
        after.forget_purged(range, &forgotten(*len));
        let bounds = after.tombstone_bounds().count();
        if bounds <= bounds_before {
            return true;
        }
        if let Some(directory_len) = directory_len.filter(|it| it < len) {
            let is_in_directory =
                |bound: &&[u8]| bound.len() <= *len && bound.starts_with(&name[..directory_len]);
            if after.tombstone_bounds().filter(is_in_directory).count() > 2 {
                return false;
            }
        }
        bounds <= if *len <= top_level_len { TOP_LEVEL_BOUNDS_MAX } else { BOUNDS_MAX }
    };
    // The prefix of the rule needs no new span.
    forgotten((rule_len + 1..=longest).rev().find(fits).unwrap_or(rule_len))
}

/// A prefix of all keys in `range`.
fn common_prefix(range: KeyRange<'_>) -> &[u8] {
    match range {
        KeyRange::Key(key) => key,
        KeyRange::Span { end: None, .. } => b"",
        KeyRange::Span { start, end: Some(end) } if end == prefix_end(start) => start,
        KeyRange::Span { start, end: Some(end) } => &start[..shared_len(start, end)],
    }
}
