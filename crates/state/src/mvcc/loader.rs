//! Builds the index from records that arrive in revision order.
//!
//! Inserting a random key into a large tree misses the CPU cache about a dozen times. So the records are sorted by key
//! in *runs* that fit into that cache, and several runs are merged into the index at once. The number of runs grows
//! with the index, so that each leaf gets several records while it is in the cache.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;

use super::entry::KeyVersion;
use super::index::{Index, IndexWrite};

/// The size at which a run is sorted. Tests use short runs, so that they merge many.
const RUN_BYTES: usize = if cfg!(test) { 1 << 10 } else { 2 << 20 };

/// Runs are merged once they take the half of the cache that is not filled yet, within these bounds for each record
/// loaded so far. The index may take nearly all other memory.
const RUN_BYTES_PER_RECORD_MIN: usize = 2;
const RUN_BYTES_PER_RECORD_MAX: usize = size_of::<KeyVersion>();

/// An index, and the records that are not in it yet.
pub(crate) struct IndexLoader {
    index: Index,
    cached_bytes_max: usize,
    /// Oldest first.
    sorted: Vec<Run>,
    unsorted: Run,
    records: usize,
}

/// Records of consecutive revisions.
#[derive(Default)]
struct Run {
    records: Vec<RunRecord>,
    /// The key of each record, followed by its pair if that is to be cached.
    data: Vec<u8>,
}

struct RunRecord {
    version: KeyVersion,
    offset: u32,
    key_len: u32,
    has_pair: bool,
}

impl Run {
    fn bytes(&self) -> usize {
        size_of_val(&self.records[..]) + self.data.len()
    }

    fn key(&self, at: usize) -> Option<&[u8]> {
        self.records.get(at).map(|record| record.key(&self.data))
    }
}

impl RunRecord {
    fn key<'d>(&self, data: &'d [u8]) -> &'d [u8] {
        &data[self.offset as usize..][..self.key_len as usize]
    }

    fn pair<'d>(&self, data: &'d [u8]) -> Option<&'d [u8]> {
        let start = self.offset as usize + self.key_len as usize;
        self.has_pair.then(|| &data[start..][..self.version.len as usize])
    }
}

impl IndexLoader {
    /// Starts an index that caches pairs of at most `cached_bytes_max` bytes in total.
    pub(crate) fn new(cached_bytes_max: usize) -> Self {
        // Give the cache only half of its limit for now, because loading needs memory as well.
        let index = Index::new(cached_bytes_max / 2);
        IndexLoader {
            index,
            cached_bytes_max,
            sorted: Vec::new(),
            unsorted: Run::default(),
            records: 0,
        }
    }

    /// See [`Index::set_compact_revision`]. Call it first, so that compacted revisions take no memory for counting.
    pub(crate) fn set_compact_revision(&mut self, revision: i64) {
        self.index.set_compact_revision(revision);
    }

    /// Adds a version of `key`, and its encoded `pair` if that is to be cached. Revisions must increase.
    pub(crate) fn add(&mut self, key: &[u8], version: KeyVersion, pair: Option<&[u8]>) {
        let Run { records, data } = &mut self.unsorted;
        // Both fit: the offset is below `RUN_BYTES`, and the key is shorter than `version.len`.
        let (offset, key_len) = (data.len() as u32, key.len() as u32);
        records.push(RunRecord { version, offset, key_len, has_pair: pair.is_some() });
        data.extend_from_slice(key);
        data.extend_from_slice(pair.unwrap_or_default());
        self.records += 1;
        if self.unsorted.bytes() < RUN_BYTES {
            return;
        }
        self.sort_run();
        let bytes_max = (self.cached_bytes_max / 2).clamp(
            self.records * RUN_BYTES_PER_RECORD_MIN,
            self.records * RUN_BYTES_PER_RECORD_MAX,
        );
        if self.sorted.iter().map(Run::bytes).sum::<usize>() >= bytes_max {
            self.merge_runs();
        }
    }

    /// Returns the index of all records.
    pub(crate) fn finish(mut self) -> Index {
        self.sort_run();
        self.merge_runs();
        self.index.set_cached_bytes_max(self.cached_bytes_max);
        self.index
    }

    fn sort_run(&mut self) {
        let Run { mut records, data } = std::mem::take(&mut self.unsorted);
        // A stable sort, so that the versions of a key stay in revision order.
        records.sort_by_key(|record| record.key(&data));
        self.sorted.push(Run { records, data });
    }

    /// Moves the sorted runs into the index, and evicts pairs beyond the memory limit.
    fn merge_runs(&mut self) {
        let runs = std::mem::take(&mut self.sorted);
        // If keys are equal, the older run comes first.
        let cursor = |run: usize, at: usize| Some(Reverse((runs[run].key(at)?, run, at)));
        let mut cursors: BinaryHeap<_> = (0..runs.len()).filter_map(|run| cursor(run, 0)).collect();
        let mut evict_at_bytes = self.index.cached_bytes() + RUN_BYTES;
        while let Some(mut lowest) = cursors.peek_mut() {
            let Reverse((key, run, at)) = *lowest;
            let record = &runs[run].records[at];
            let cached = record.pair(&runs[run].data).map(Box::from);
            self.index.write(key, |_| IndexWrite { version: record.version, cached, output: () });
            if self.index.cached_bytes() >= evict_at_bytes {
                self.index.evict();
                evict_at_bytes = self.index.cached_bytes() + RUN_BYTES;
            }
            match cursor(run, at + 1) {
                Some(next) => *lowest = next,
                None => _ = PeekMut::pop(lowest),
            }
        }
        self.index.evict();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::kv::key_range::KeyRange;

    #[test]
    fn runs_take_little_memory_beside_a_large_index() {
        let mut loader = IndexLoader::new(50_000);
        for main in 1..10_000 {
            loader.add(b"key", KeyVersion { main, version: main, ..KeyVersion::default() }, None);
            assert!(loader.sorted.iter().map(Run::bytes).sum::<usize>() < 25_000);
        }
    }

    #[test]
    fn merged_runs_keep_all_versions_in_order() {
        for cached_bytes_max in [0, 1000, 1 << 20] {
            let mut loader = IndexLoader::new(cached_bytes_max);
            let mut expected = BTreeMap::<String, Vec<KeyVersion>>::new();
            let is_live = |main: i64| main % 5 != 0;
            let pair_of = |main: i64| (is_live(main) && main % 3 != 0).then(|| main.to_be_bytes());
            for main in 1..5000_i64 {
                // Squares scatter the keys, and repeat them both within and across runs.
                let key = (main * main % 1009).to_string();
                let version = i64::from(is_live(main));
                let version = KeyVersion { main, version, len: 8, ..KeyVersion::default() };
                loader.add(key.as_bytes(), version, pair_of(main).as_ref().map(|pair| &pair[..]));
                expected.entry(key).or_default().push(version);
            }
            let index = loader.finish();
            assert!(index.cached_bytes() <= cached_bytes_max);
            let mut live = 0;
            for (key, versions) in expected {
                let entry = index.get(key.as_bytes()).unwrap();
                assert_eq!(entry.versions().collect::<Vec<_>>(), versions, "{key}");
                let pair = pair_of(entry.latest().main);
                if entry.is_cached() || cached_bytes_max == 1 << 20 {
                    assert_eq!(entry.cached(), pair.as_ref().map(|pair| &pair[..]), "{key}");
                }
                live += entry.latest().version;
            }
            assert_eq!(index.count(KeyRange::Span { start: b"", end: None }), live);
        }
    }
}
