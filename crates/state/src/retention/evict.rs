//! Chooses the keys that lose history when a rule exceeds its size.
//!
//! The space may be used by one large key, or by thousands of small ones such as `/app/jobs/…`. The table has no room
//! for a span for each. So the history is taken from *groups*: the keys or longest prefixes that each hold a given
//! fraction of all bytes. The largest groups are cut to one common size, oldest versions first. Keys outside the groups
//! lose nothing. If the table has too little room, the groups get wider, and neighbouring keys lose history, too.

use std::ops::Deref;

use bytes::Bytes;
use quorate_proto::quorate::command::retention_change::Purge;
use quorate_proto::quorate::operate::RetentionRule;

use super::table::{KEY_BYTES_MAX, shared_len};
use super::trim::{Newest, Period, Retained, scan};
use crate::State;
use crate::kv::key_range::prefix_end;
use crate::kv::key_scan::KeyScan;

/// A group holds at least this fraction of the bytes, so there are at most this many.
pub(super) const GROUPS_MAX: usize = 64;

/// A key or a prefix, as in a request, with the size of its history.
#[derive(Debug)]
pub(super) struct Group {
    pub(super) key: Bytes,
    pub(super) range_end: Bytes,
    pub(super) bytes: u64,
}

impl Group {
    pub(super) fn of_prefix(prefix: &[u8], bytes: u64) -> Group {
        Group { key: Bytes::copy_from_slice(prefix), range_end: prefix_end(prefix).into(), bytes }
    }
}

/// The history below a prefix, so far.
#[derive(Debug, Clone, Copy, Default)]
struct Subtree {
    bytes: u64,
    has_group: bool,
}

/// Finds the groups in one pass over sorted keys, by walking their trie without building it.
#[derive(Debug)]
pub(super) struct GroupFinder {
    bytes_min: u64,
    /// The latest key, cut off at the longest bound of a span.
    key: Vec<u8>,
    /// One subtree for each prefix of `key`, by its length, and a last one for exactly that key.
    path: Vec<Subtree>,
    groups: Vec<Group>,
}

impl GroupFinder {
    pub(super) fn new(bytes_min: u64) -> GroupFinder {
        GroupFinder { bytes_min, key: Vec::new(), path: Vec::new(), groups: Vec::new() }
    }

    pub(super) fn add(&mut self, key: &[u8], bytes: u64) {
        let key = &key[..key.len().min(KEY_BYTES_MAX)];
        if key != self.key {
            let shared = shared_len(key, &self.key);
            self.leave_from(shared + 1);
            key.clone_into(&mut self.key);
        }
        self.path.resize(key.len() + 2, Subtree::default());
        self.path[key.len() + 1].bytes += bytes;
    }

    /// Completes the subtrees at `depth` and below.
    fn leave_from(&mut self, depth: usize) {
        while self.path.len() > depth {
            let Subtree { bytes, has_group } = self.path.pop().expect("it is not empty");
            let is_large = bytes >= self.bytes_min;
            if is_large && !has_group {
                let mut group =
                    Group::of_prefix(&self.key[..self.path.len().min(self.key.len())], bytes);
                // A key that was cut off can only be selected as a prefix.
                if self.path.len() > self.key.len() && self.key.len() < KEY_BYTES_MAX {
                    group.range_end.clear();
                }
                self.groups.push(group);
            }
            if let Some(parent) = self.path.last_mut() {
                parent.bytes += bytes;
                parent.has_group |= is_large;
            }
        }
    }

    pub(super) fn finish(mut self) -> Vec<Group> {
        self.leave_from(0);
        self.groups
    }
}

/// The greatest size to which the larger `groups` can be cut to free `excess` bytes; 0 if they hold less than that.
fn common_size(groups: &[Group], excess: u64) -> u64 {
    let mut sizes: Vec<u64> = groups.iter().map(|group| group.bytes).collect();
    sizes.sort_unstable();
    let mut left = sizes.iter().sum::<u64>().saturating_sub(excess);
    for (at, size) in sizes.iter().enumerate() {
        let share = left / (sizes.len() - at) as u64;
        if *size > share {
            return share;
        }
        left -= size;
    }
    u64::MAX
}

/// Finds the ranges to evict, so that the history of `rule` fits at the time of day `unix_ms`. Calls `lock` for each
/// step.
///
/// If much of the history is outside the groups, the result frees too little, and the caller has to plan again. With
/// `is_last`, all keys of the rule form one group, which always suffices.
pub fn plan_eviction<S: Deref<Target = State>>(
    lock: &impl Fn() -> S,
    rule: &RetentionRule,
    unix_ms: u64,
    is_last: bool,
) -> Vec<Purge> {
    let period = Period::of(&lock(), rule, unix_ms);
    // Expired versions do not count, because the next trim removes them anyway.
    let visit_all = |group: &Group, visit: &mut dyn FnMut(&[u8], Retained)| {
        scan(lock, rule, KeyScan::new(&group.key, &group.range_end), |state, key, version| {
            if !period.is_expired(state, version.end) {
                visit(key, version);
            }
        });
    };
    let all = Group::of_prefix(&rule.prefix, 0);
    let mut total = 0;
    visit_all(&all, &mut |_, version| total += version.bytes);
    let excess = total.saturating_sub(rule.bytes_max);

    // As the table fills, the groups get wider. Evicting those merges the spans of earlier, narrower ones.
    let groups_max = lock().retention.room_for_evictions().min(GROUPS_MAX) as u64;
    let (groups, size) = if is_last || groups_max == 0 {
        (vec![Group { bytes: total, ..all }], rule.bytes_max)
    } else {
        let bytes_min = total.div_ceil(groups_max).max(1);
        let mut finder = GroupFinder::new(bytes_min);
        visit_all(&all, &mut |key, version| finder.add(key, version.bytes));
        let groups = finder.finish();
        // Leave each group a part, in case other keys turn out to use more than that.
        let size = common_size(&groups, excess).max(rule.bytes_max / groups_max / 2);
        (groups, size)
    };
    let cut = |group: Group| {
        let mut newest = Newest::within(size);
        visit_all(&group, &mut |_, version| newest.add(version));
        let oldest = Some(newest.oldest(&lock())?);
        Some(Purge { key: group.key, range_end: group.range_end, oldest, forgotten: None })
    };
    groups.into_iter().filter(|group| group.bytes > size).filter_map(cut).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn groups(keys: &[(&str, u64)]) -> Vec<Group> {
        let mut finder = GroupFinder::new(10);
        keys.iter().for_each(|(key, bytes)| finder.add(key.as_bytes(), *bytes));
        finder.finish()
    }

    #[test]
    fn groups_are_the_longest_prefixes_with_enough_bytes() {
        let found =
            groups(&[("db", 1), ("j/1", 6), ("j/2", 6), ("p", 9), ("p", 9), ("p_admin", 1)]);
        let found =
            Vec::from_iter(found.iter().map(|it| (&it.key[..], &it.range_end[..], it.bytes)));
        assert_eq!(found, [(&b"j/"[..], &b"j0"[..], 12), (b"p", b"", 18)]);
        let long = groups(&[(&"k".repeat(600), 10)]);
        assert_eq!([long[0].key.len(), long[0].range_end.len()], [KEY_BYTES_MAX; 2]);
    }

    #[test]
    fn largest_groups_are_cut_first() {
        let groups = groups(&[("a", 10), ("b", 50), ("c", 100)]);
        assert_eq!([20, 70, 145, 999].map(|excess| common_size(&groups, excess)), [80, 40, 5, 0]);
    }
}
