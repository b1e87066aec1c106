//! Bounds the tombstones that a rule keeps only for watches. From level 8 on, rules without
//! values have a [summary](super::summary) instead.
//!
//! When a compaction removes all versions of a deleted key, nothing would show that a watch has missed them. So under a
//! rule, it leaves the tombstone. The leader forgets the oldest of them, and watches from before those are canceled.
//!
//! Like an [eviction](super::evict), this affects only the groups of keys that hold most of them. So the addresses of
//! one service can come and go forever, while a watch of another service stays valid.
//! A wide group spares the [quiet](super::quiet) prefixes within it, up to 64 of them.
//!
//! A rule keeps at least the newest 1 MiB of tombstones, or 8,000 keys of 50 bytes, and forgets beyond 2 MiB. The groups
//! get wider, up to the whole rule, if over 32 prefixes share the deletions. They also do once the cluster has over 64
//! prefixes that have forgotten some, or over 190 rules, purged ranges and such prefixes together.

use std::cmp::Reverse;
use std::convert::Infallible;
use std::ops::Deref;

use bytes::Bytes;
use quorate_proto::quorate::command::retention_change::{Evict, Purge};
use quorate_proto::quorate::operate::{Moment, RetentionRule};

use super::Retention;
use super::evict::{GROUPS_MAX, Group, GroupFinder};
use super::quiet::{QuietFinder, ranges_around};
use super::trim::{Newest, Retained, VERSION_OVERHEAD_BYTES};
use crate::State;
use crate::kv::key_scan::KeyScan;
use crate::mvcc::entry::Entry;

/// The size of the newest tombstones that each rule keeps. Older ones are forgotten once there are twice as many.
pub const TOMBSTONE_BYTES: u64 = 1 << 20;

/// What a scan finds of a key.
#[derive(Debug, Clone, Copy)]
enum Finding {
    /// A tombstone that is kept only for watches.
    Tombstone(Retained),
    /// The key exists, and was last written at this revision.
    Live(i64),
}

/// Chooses what a rule forgets.
struct Planner<'p, L> {
    lock: &'p L,
    rule: &'p RetentionRule,
    /// The table as it will be once the ranges that were chosen so far have forgotten their tombstones.
    table: Retention,
    compact_revision: i64,
}

impl<S: Deref<Target = State>, L: Fn() -> S> Planner<'_, L> {
    /// Visits the keys of `group`, in order. Locks the state for each step.
    fn scan(&self, group: &Group, mut visit: impl FnMut(&[u8], Finding)) {
        let mut keys = KeyScan::new(&group.key, &group.range_end);
        while !keys.is_done() {
            let Ok(()) = keys.step(&(self.lock)().index, |entry| {
                let work = self.visit_tombstones(entry, &mut visit);
                if entry.latest().is_live() {
                    visit(entry.key(), Finding::Live(entry.latest().main));
                }
                Ok::<_, Infallible>(1 + work)
            });
        }
    }

    /// Returns how many versions were examined.
    fn visit_tombstones(&self, entry: &Entry, visit: &mut impl FnMut(&[u8], Finding)) -> usize {
        let main = self.compact_revision;
        if !entry.has_garbage() || !self.table.applies(self.rule, entry.key()) {
            return 0;
        }
        let kept = self.table.kept(entry.key(), main);
        let versions = entry.versions_from(kept.tombstones_from);
        let mut examined = 0;
        for (at, version) in versions.take_while(|(_, it)| it.main < main) {
            examined += 1;
            if !version.is_live()
                && entry.is_kept(at, main, kept)
                && !entry.survives(at, main, kept.oldest)
            {
                let bytes = u64::from(version.len) + VERSION_OVERHEAD_BYTES;
                visit(entry.key(), Finding::Tombstone(Retained { end: version.main, bytes }));
            }
        }
        examined
    }

    /// Visits the tombstones of `group` up to revision `until`.
    fn scan_tombstones(&self, group: &Group, until: i64, mut visit: impl FnMut(&[u8], Retained)) {
        self.scan(group, |key, finding| match finding {
            Finding::Tombstone(tombstone) if tombstone.end <= until => visit(key, tombstone),
            _ => {}
        });
    }

    /// The prefixes of `group` that should keep their tombstones up to revision `last`, the most deserving first. They
    /// have at most `bytes_max` of them.
    fn quiet_prefixes(&self, group: &Group, last: i64, bytes_max: u64) -> Vec<Group> {
        let mut finder = QuietFinder::new(group.key.len(), bytes_max);
        self.scan(group, |key, finding| match finding {
            Finding::Tombstone(it) if it.end <= last => finder.add_tombstone(key, it.bytes),
            Finding::Live(written) if written <= last && self.table.applies(self.rule, key) => {
                finder.add_unchanged(key);
            }
            _ => {}
        });
        finder.finish()
    }

    /// The table after `ranges` have forgotten their tombstones.
    fn table_after(&self, ranges: &[Purge]) -> Retention {
        let mut table = self.table.clone();
        let forget = Evict { rule: Some(self.rule.clone()), ranges: ranges.to_vec() };
        table.forget(&forget, self.compact_revision);
        // A table that is too large has no room, which the caller notices.
        table.simplify(self.compact_revision).ok();
        table
    }

    /// Adds ranges to `plan` with which `group` forgets its tombstones up to revision `until`, except for at most
    /// `spared_bytes_max`. Returns the size that this frees.
    fn forget(
        &mut self,
        group: &Group,
        until: i64,
        spared_bytes_max: u64,
        plan: &mut Vec<Purge>,
    ) -> u64 {
        // Forget no further than the group's own last tombstone. A watch of the whole group has seen that event.
        let mut last = 0;
        let mut bytes = 0;
        self.scan_tombstones(group, until, |_, tombstone| {
            last = last.max(tombstone.end);
            bytes += tombstone.bytes;
        });
        if bytes == 0 {
            return 0;
        }
        let oldest = Some(Moment { revision: last + 1, time_unix_ms: 0 });
        let around = |spared: &[Group]| {
            let range = |(key, range_end): (Bytes, Bytes)| Purge {
                key,
                range_end,
                oldest,
                forgotten: None,
            };
            Vec::from_iter(ranges_around(group, spared).into_iter().map(range))
        };
        let mut spared = self.quiet_prefixes(group, last, spared_bytes_max.min(bytes / 2));
        // The quiet prefixes need spans, too. Leave half of the room to other groups.
        let room_min = self.table_after(&around(&[])).room_for_forgetting().div_ceil(2).max(1);
        while !spared.is_empty()
            && self.table_after(&around(&spared)).room_for_forgetting() < room_min
        {
            spared.truncate(spared.len() / 2);
        }
        let ranges = around(&spared);
        self.table = self.table_after(&ranges);
        plan.extend(ranges);
        bytes.saturating_sub(spared.iter().map(|prefix| prefix.bytes).sum())
    }
}

/// Shortens the prefix of `group` to its last separator, such as `/services/web/` for `/services/web/694d`. Otherwise,
/// keys that end in a growing id would need new spans forever. One letter or digit always stays, so that names such as
/// `lock17` and `/lock17` do not stand for all keys.
fn widen(group: Group, rule: &RetentionRule) -> Group {
    if group.range_end.is_empty() {
        return group;
    }
    let separator = group.key.iter().rposition(u8::is_ascii_punctuation);
    let first_letter = group.key.iter().position(|byte| !byte.is_ascii_punctuation());
    let len = separator.max(first_letter).map_or(0, |at| at + 1).max(rule.prefix.len());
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
    let mut planner = {
        let state = lock();
        let table = Retention::clone(&state.retention);
        Planner { lock, rule, table, compact_revision: state.compact_revision() }
    };
    let all = Group::of_prefix(&rule.prefix, 0);
    let mut newest = Newest::within(bytes_kept);
    let mut total = 0;
    planner.scan_tombstones(&all, i64::MAX, |_, tombstone| {
        total += tombstone.bytes;
        newest.add(tombstone);
    });
    if total <= 2 * bytes_kept {
        return Vec::new();
    }
    let old_bytes = total - newest.bytes;
    let groups_max = planner.table.room_for_forgetting().min(GROUPS_MAX) as u64;
    let mut groups = if is_last || groups_max == 0 {
        vec![all]
    } else {
        let mut finder = GroupFinder::new(old_bytes.div_ceil(groups_max));
        planner.scan_tombstones(&all, newest.trimmed, |key, it| finder.add(key, it.bytes));
        Vec::from_iter(finder.finish().into_iter().map(|group| widen(group, rule)))
    };
    // Begin with the narrowest groups. A wide one includes quiet keys, so it is taken only if they do not suffice.
    groups.sort_by_key(|group| (Reverse(group.key.len()), group.key.clone()));
    groups.dedup_by(|one, other| one.key == other.key && one.range_end == other.range_end);
    let mut plan = Vec::new();
    let mut left = old_bytes;
    for group in groups {
        left -= planner.forget(&group, newest.trimmed, bytes_kept / 2, &mut plan).min(left);
        if left <= bytes_kept.min(old_bytes / 2) {
            break;
        }
    }
    plan
}
