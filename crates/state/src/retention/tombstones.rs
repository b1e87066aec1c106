//! Bounds the tombstones that a rule keeps only for watches, from feature level 6 on.
//!
//! When a compaction removes all versions of a deleted key, nothing would show that a watch has missed them. So under a
//! rule, it leaves the tombstone. The leader forgets the oldest of them, and watches from before those are canceled.
//!
//! Like an [eviction](super::evict), this affects only the groups of keys that hold most of them. So the addresses of
//! one service can come and go forever, while a watch of another service stays valid.

use std::cmp::Reverse;
use std::convert::Infallible;
use std::ops::Deref;

use quorate_proto::quorate::command::retention_change::Purge;
use quorate_proto::quorate::operate::{Moment, RetentionRule};

use super::evict::{GROUPS_MAX, Group, GroupFinder};
use super::trim::{Newest, Retained, VERSION_OVERHEAD_BYTES};
use crate::State;
use crate::kv::key_scan::KeyScan;

/// The size of the newest tombstones that each rule keeps. Older ones are forgotten once there are twice as many.
pub const TOMBSTONE_BYTES: u64 = 1 << 20;

/// Visits the tombstones in `group` that `rule` keeps only for watches, in key order. Calls `lock` for each step.
fn scan<S: Deref<Target = State>>(
    lock: &impl Fn() -> S,
    rule: &RetentionRule,
    group: &Group,
    mut visit: impl FnMut(&[u8], Retained),
) {
    let mut keys = KeyScan::new(&group.key, &group.range_end);
    while !keys.is_done() {
        let state = lock();
        let main = state.compact_revision();
        let Ok(()) = keys.step(&state.index, |entry| {
            if !entry.has_garbage() || !state.retention.applies(rule, entry.key()) {
                return Ok::<_, Infallible>(1);
            }
            let kept = state.retention.kept(entry.key(), main);
            let versions = entry.versions_from(kept.tombstones_from);
            let mut work = 1;
            for (at, version) in versions.take_while(|(_, it)| it.main < main) {
                work += 1;
                if !version.is_live()
                    && entry.is_kept(at, main, kept)
                    && !entry.survives(at, main, kept.oldest)
                {
                    let bytes = u64::from(version.len) + VERSION_OVERHEAD_BYTES;
                    visit(entry.key(), Retained { end: version.main, bytes });
                }
            }
            Ok(work)
        });
    }
}

/// Shortens the prefix of `group` to its last separator, such as `/services/web/` for `/services/web/694d`. Otherwise,
/// keys that end in a growing id would need new spans forever.
fn widen(group: Group, rule: &RetentionRule) -> Group {
    if group.range_end.is_empty() {
        return group;
    }
    let separator = group.key.iter().rposition(u8::is_ascii_punctuation);
    let len = separator.map_or(0, |at| at + 1).max(rule.prefix.len());
    Group::of_prefix(&group.key[..len], group.bytes)
}

/// Finds ranges whose old tombstones `rule` should forget, and spares the newest `bytes_kept` of all. Returns none if
/// the rule has at most twice that size. Calls `lock` for each step.
///
/// The result may free too little, and the caller then has to plan again. With `is_last`, all keys of the rule form
/// one group, which always suffices.
pub fn plan_forgetting<S: Deref<Target = State>>(
    lock: &impl Fn() -> S,
    rule: &RetentionRule,
    bytes_kept: u64,
    is_last: bool,
) -> Vec<Purge> {
    let all = Group::of_prefix(&rule.prefix, 0);
    let mut newest = Newest::within(bytes_kept);
    let mut total = 0;
    scan(lock, rule, &all, |_, tombstone| {
        total += tombstone.bytes;
        newest.add(tombstone);
    });
    if total <= 2 * bytes_kept {
        return Vec::new();
    }
    let visit_old = |group: &Group, visit: &mut dyn FnMut(&[u8], Retained)| {
        scan(lock, rule, group, |key, tombstone| {
            if tombstone.end <= newest.trimmed {
                visit(key, tombstone);
            }
        });
    };
    let old_bytes = total - newest.bytes;
    let groups_max = lock().retention.room_for_forgetting().min(GROUPS_MAX) as u64;
    let mut groups = if is_last || groups_max == 0 {
        vec![all]
    } else {
        let mut finder = GroupFinder::new(old_bytes.div_ceil(groups_max));
        visit_old(&all, &mut |key, tombstone| finder.add(key, tombstone.bytes));
        Vec::from_iter(finder.finish().into_iter().map(|group| widen(group, rule)))
    };
    // Begin with the narrowest groups. A wide one includes quiet keys, so it is taken only if they do not suffice.
    groups.sort_by_key(|group| (Reverse(group.key.len()), group.key.clone()));
    groups.dedup_by(|one, other| one.key == other.key && one.range_end == other.range_end);
    let mut ranges = Vec::new();
    let mut freed = 0;
    for group in groups {
        // Forget no further than the group's own last tombstone. A watch of the whole group has seen that event.
        let mut last = 0;
        visit_old(&group, &mut |_, tombstone| {
            last = last.max(tombstone.end);
            freed += tombstone.bytes;
        });
        let oldest = Some(Moment { revision: last + 1, time_unix_ms: 0 });
        ranges.push(Purge { key: group.key, range_end: group.range_end, oldest });
        if freed >= old_bytes / 2 {
            break;
        }
    }
    ranges
}
