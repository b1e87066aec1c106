//! Finds the quiet prefixes within a group that is about to forget its [tombstones](super::tombstones).
//!
//! Locks with random names form groups such as `e`, and those of many elections form `election/`. Both contain
//! `election/scheduler/`, whose standby may have waited for months. No member knows all watches, and they are gone during
//! a restart. But such a watch nearly always has a key in its range that is older than the deletions around it. So a
//! prefix is *quiet* if it has few tombstones, and includes the whole directory of such a key.

use bytes::Bytes;

use super::evict::{GROUPS_MAX, Group};
use super::table::{KEY_BYTES_MAX, shared_len};

/// One prefix may have this fraction of the tombstones that all quiet prefixes of a group may keep.
const SHARES: u64 = 8;

/// The keys below a prefix, so far.
#[derive(Debug, Clone, Copy)]
struct Subtree {
    tombstone_bytes: u64,
    has_unchanged_directory: bool,
    /// The number of prefixes that were found before this subtree.
    found_before: usize,
}

/// Finds the shortest quiet prefixes in one pass over sorted keys, by walking their trie without building it.
#[derive(Debug)]
pub(super) struct QuietFinder {
    /// The length of the group's prefix.
    group_len: usize,
    bytes_max: u64,
    /// The latest key, cut off at the longest bound of a span.
    key: Bytes,
    /// One subtree for each prefix of `key`, by its length.
    path: Vec<Subtree>,
    /// Each prefix with the size of its tombstones.
    found: Vec<(Bytes, u64)>,
}

impl QuietFinder {
    /// A finder for a group whose prefix has `group_len` bytes. The result has at most `bytes_max` of tombstones.
    pub(super) fn new(group_len: usize, bytes_max: u64) -> QuietFinder {
        QuietFinder { group_len, bytes_max, key: Bytes::new(), path: Vec::new(), found: Vec::new() }
    }

    pub(super) fn add_tombstone(&mut self, key: &[u8], bytes: u64) {
        self.enter(key).tombstone_bytes += bytes;
    }

    /// Adds a key that is older than the last tombstone of the group.
    pub(super) fn add_unchanged(&mut self, key: &[u8]) {
        // Addresses contain other punctuation, so it separates only in keys without a slash.
        let slash = key.iter().rposition(|byte| *byte == b'/');
        let separator = slash.or_else(|| key.iter().rposition(u8::is_ascii_punctuation));
        let directory_len = separator.map_or(0, |at| at + 1).min(KEY_BYTES_MAX);
        if directory_len > self.group_len {
            self.enter(key);
            self.path[directory_len].has_unchanged_directory = true;
        }
    }

    /// Moves to `key`, and returns its subtree.
    fn enter(&mut self, key: &[u8]) -> &mut Subtree {
        let key = &key[..key.len().min(KEY_BYTES_MAX)];
        if key != self.key {
            self.leave_from(shared_len(key, &self.key) + 1);
            self.key = Bytes::copy_from_slice(key);
        }
        let found_before = self.found.len();
        let empty = Subtree { tombstone_bytes: 0, has_unchanged_directory: false, found_before };
        self.path.resize(key.len() + 1, empty);
        &mut self.path[key.len()]
    }

    /// Completes the subtrees at `depth` and below.
    fn leave_from(&mut self, depth: usize) {
        while self.path.len() > depth {
            let subtree = self.path.pop().expect("it is not empty");
            let len = self.path.len();
            let has_few = subtree.tombstone_bytes <= self.bytes_max / SHARES;
            if has_few && subtree.has_unchanged_directory && len > self.group_len {
                // It includes the longer prefixes.
                self.found.truncate(subtree.found_before);
                self.found.push((self.key.slice(..len), subtree.tombstone_bytes));
            }
            if let Some(parent) = self.path.last_mut() {
                parent.tombstone_bytes += subtree.tombstone_bytes;
                parent.has_unchanged_directory |= subtree.has_unchanged_directory;
            }
        }
    }

    /// The quiet prefixes. Those near the root come first, because they tend to belong to other programs than the
    /// tombstones. Among equals, those with the fewest tombstones come first.
    pub(super) fn finish(mut self) -> Vec<Group> {
        self.leave_from(0);
        self.found.sort_by_cached_key(|(prefix, bytes)| {
            let parent = &prefix[..prefix.len() - 1];
            (parent.iter().filter(|byte| byte.is_ascii_punctuation()).count(), *bytes)
        });
        let mut total = 0;
        let fitting = self.found.iter().take(GROUPS_MAX).take_while(|(_, bytes)| {
            total += bytes;
            total <= self.bytes_max
        });
        fitting.map(|(prefix, bytes)| Group::of_prefix(prefix, *bytes)).collect()
    }
}

/// The keys of `group` without the disjoint prefixes `spared`, each range as the `key` and `range_end` of a request.
pub(super) fn ranges_around(group: &Group, spared: &[Group]) -> Vec<(Bytes, Bytes)> {
    // As a `range_end`, this means that there is no end.
    const ALL: &[u8] = b"\0";
    let mut spared = Vec::from_iter(spared);
    spared.sort_by_key(|prefix| &prefix.key);
    let mut ranges = Vec::new();
    let mut start = &group.key;
    for prefix in spared {
        if *start < prefix.key && prefix.key != ALL {
            ranges.push((start.clone(), prefix.key.clone()));
        }
        if prefix.range_end == group.range_end {
            return ranges;
        }
        start = &prefix.range_end;
    }
    ranges.push((start.clone(), group.range_end.clone()));
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quiet_prefixes_are_the_shortest_with_an_unchanged_directory() {
        let mut finder = QuietFinder::new(1, 10 * SHARES);
        finder.add_tombstone(b"e0", 99);
        finder.add_unchanged(b"e1");
        finder.add_tombstone(b"election/job/1", 99);
        finder.add_unchanged(b"election/job/2");
        finder.add_unchanged(b"election/scheduler/1");
        finder.add_tombstone(b"election/scheduler/2", 5);
        finder.add_unchanged(b"env:db:host");
        let found = Vec::from_iter(finder.finish().into_iter().map(|it| (it.key, it.bytes)));
        assert_eq!(found, [("en".into(), 0), ("election/s".into(), 5)]);
    }

    #[test]
    fn ranges_leave_out_the_spared_prefixes() {
        let around = |group: &[u8], spared: &[&[u8]]| {
            let spared = Vec::from_iter(spared.iter().map(|it| Group::of_prefix(it, 0)));
            let ranges = ranges_around(&Group::of_prefix(group, 0), &spared);
            let shown = |(key, end): &(Bytes, Bytes)| {
                format!("{}..{}", key.escape_ascii(), end.escape_ascii())
            };
            Vec::from_iter(ranges.iter().map(shown)).join(" ")
        };
        assert_eq!(around(b"e", &[]), "e..f");
        assert_eq!(around(b"e", &[b"em", b"el", b"ex"]), "e..el en..ex ey..f");
        assert_eq!(around(b"", &[b"b"]), "..b c..\\x00");
        assert_eq!(around(b"", &[b"\0", b"\xff"]), "\\x01..\\xff");
    }
}
