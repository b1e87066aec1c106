//! Counts what a write to etcd's keys will use. Such a write cannot be undone, so this comes before its first change.
//!
//! Counting needs only the index. Each key that it visits is charged at once, so a refusal takes bounded time, too. The
//! pairs in a response are not counted: they exist on one member only, which
//! [limits](crate::ApplyOptions::result_bytes_max) them.
//!
//! A Txn that writes may read all keys eight times, and a million pairs or KiB more for each second of the time limit.
//! One that does not fit is refused after at most 10 ms of compares. Its other compares count as if they all ran and
//! selected the more expensive branch. The cheaper branches must together fit the limit, too; see `Forecast` in `txn`.
//!
//! Large pairs count once for each KiB, and pairs on disk eight times.
//!
//! **Invariant:** a key that was deleted at or before the compact revision counts for nothing, because members remove
//! such keys at different times.

use std::ops::ControlFlow;

use quorate_data_model::{Cost, Exceeded, Priority};
use quorate_proto::etcdserverpb::{Compare, PutRequest, RangeRequest};

use super::key_range::KeyRange;
use super::range::Query;
use crate::mvcc::entry::Entry;
use crate::mvcc::index::Traversal;
use crate::mvcc::usage::{RECORD_BYTES, key_memory_bytes};
use crate::{RequestError, State};

/// The steps to visit a key in the index.
const VISIT_STEPS: u64 = 32;
/// The steps to read, write or sort a pair, and to read each KiB of it.
const PAIR_STEPS: u64 = 460;
/// Besides its limit, an entry may read all keys this many times, however many there are.
const FREE_SCANS: u64 = 8;
/// The memory of a key that is being sorted, besides its bytes.
const SORTED_BYTES: u64 = 64;
/// The memory of a new pair's event and of its place in the batch.
const EVENT_BYTES: u64 = 200;
/// The maximum size of the key and the value of a lock or a candidate.
const LOCK_BYTES_MAX: u64 = 4096;
/// If there is nothing to compact, tombstones of this size are accepted even if no disk space is left for them.
/// Otherwise nothing could free the disk.
const LAST_RESORT_BYTES: u64 = 64 << 10;

/// A pair that is about to be written.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NewPair<'r> {
    pub(crate) key: &'r [u8],
    /// The size of the key and the value.
    bytes: u64,
    lease: i64,
}

impl<'r> NewPair<'r> {
    pub(crate) fn new(key: &'r [u8], value: &[u8], lease: i64) -> Self {
        NewPair { key, bytes: (key.len() + value.len()) as u64, lease }
    }

    pub(crate) fn of(state: &State, put: &'r PutRequest) -> Self {
        let lease = if put.ignore_lease { state.leases.lease_of(&put.key) } else { put.lease };
        let pair = NewPair::new(&put.key, &put.value, lease);
        if !put.ignore_value {
            return pair;
        }
        NewPair { bytes: state.index.get(pair.key).map_or(0, |it| it.latest().len.into()), ..pair }
    }

    fn cost(&self) -> Cost {
        // The end of a lease cannot be refused, so its keys pay for their tombstones in advance.
        let disk_bytes = if self.lease == 0 { 0 } else { RECORD_BYTES + self.key.len() as u64 };
        Cost::records(RECORD_BYTES + self.bytes)
            + Cost { steps: PAIR_STEPS, scratch_bytes: EVENT_BYTES, disk_bytes }
    }
}

fn read_steps(bytes: u64) -> u64 {
    PAIR_STEPS * (1 + bytes / 1024)
}

/// The work of counting scans of `steps`, which visits their keys without reading the pairs.
pub(super) fn counting_steps(steps: u64) -> u64 {
    steps / (1 + PAIR_STEPS / VISIT_STEPS)
}

fn start_of(range: KeyRange<'_>) -> &[u8] {
    let (KeyRange::Key(start) | KeyRange::Span { start, .. }) = range;
    start
}

/// kube-apiserver compacts only after it has put this key, so a full history must not refuse that.
pub const COMPACTION_KEY: &[u8] = b"compact_rev_key";

impl State {
    /// The steps that an entry gets in addition to its limit.
    pub(crate) fn free_scan_steps(&self) -> u64 {
        let usage = self.index.usage();
        FREE_SCANS
            * (usage.keys * (VISIT_STEPS + PAIR_STEPS) + usage.pair_bytes / 1024 * PAIR_STEPS)
    }

    /// Charges a visit of up to `keys_max` keys in `range`, and the steps that `visit` returns for each.
    fn count_scan(
        &mut self,
        range: KeyRange<'_>,
        live_only: bool,
        mut keys_max: usize,
        mut visit: impl FnMut(&Entry) -> u64,
    ) -> Result<(), Exceeded> {
        let deleted_after = if live_only { i64::MAX } else { self.compact_revision() };
        let (mut result, mut steps) = (Ok(()), 0);
        self.index.visit(range, Traversal { live_only, backwards: false }, |entry| {
            if entry.latest().is_live() || entry.latest().main > deleted_after {
                steps += visit(entry);
                keys_max -= 1;
                result = self.meter.charge(Cost::steps(VISIT_STEPS));
            }
            if result.is_ok() && keys_max > 0 {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        });
        result.and_then(|()| self.meter.charge(Cost::steps(steps)))
    }

    /// Charges only the steps of [`State::count_writes`].
    pub(super) fn count_write_steps(
        &mut self,
        puts: &[NewPair<'_>],
        deletions: &mut [KeyRange<'_>],
    ) -> Result<(), Exceeded> {
        let keys: u64 = disjoint(deletions).map(|it| self.index.count(it).unsigned_abs()).sum();
        let put_steps: u64 = puts.iter().map(|put| put.cost().steps).sum();
        self.meter.charge(Cost::steps(keys * VISIT_STEPS + put_steps))
    }

    /// Charges a scan of the keys in `range` that have any history.
    pub(crate) fn count_history(&mut self, range: KeyRange<'_>) -> Result<(), Exceeded> {
        self.count_scan(range, false, usize::MAX, |_| 0)
    }

    /// Charges `compare`, as if it held for all of its keys.
    pub(crate) fn count_compare(
        &mut self,
        compare: &Compare,
        needs_pair: bool,
    ) -> Result<(), Exceeded> {
        let range = KeyRange::new(&compare.key, &compare.range_end);
        if needs_pair {
            return self
                .count_scan(range, true, usize::MAX, |it| read_steps(it.latest().len.into()));
        }
        let keys = if compare.range_end.is_empty() { 1 } else { self.index.count(range) };
        self.meter.charge(Cost::steps(keys.unsigned_abs() * VISIT_STEPS))
    }

    /// Charges a Range in a Txn that also writes `puts`, which are in key order.
    pub(crate) fn count_range(
        &mut self,
        request: &RangeRequest,
        puts: &[NewPair<'_>],
        has_deletions: bool,
    ) -> Result<(), Exceeded> {
        let (query, is_latest) = (Query::new(request), request.revision <= 0);
        if query.count_only && is_latest {
            return Ok(());
        }
        let range = KeyRange::new(&request.key, &request.range_end);
        let (mut keys, mut scratch_bytes) = (0, 0);
        let mut steps_for = |key: &[u8], bytes: u64| {
            keys += 1;
            if !query.is_sorted() || query.count_only {
                return if keys <= query.scanned_max().min(query.pairs_max()) {
                    PAIR_STEPS
                } else {
                    0
                };
            }
            scratch_bytes += SORTED_BYTES + key.len() as u64;
            if query.is_by_value() { read_steps(bytes) } else { PAIR_STEPS / 4 }
        };
        // At an earlier revision, all keys are visited to count them. After a deletion, any key may be among the first.
        let is_whole = !is_latest || has_deletions && query.is_sorted();
        let keys_max = if is_whole { usize::MAX } else { query.scanned_max() };
        let revision = if is_latest { i64::MAX } else { request.revision };
        self.count_scan(range, is_latest, keys_max, |entry| {
            entry.live_at(revision).map_or(0, |it| steps_for(entry.key(), it.len.into()))
        })?;
        let puts = &puts[puts.partition_point(|put| put.key < &request.key[..])..];
        for put in puts.iter().take_while(|put| range.contains(put.key)).take(keys_max) {
            self.meter.charge(Cost::steps(VISIT_STEPS + steps_for(put.key, put.bytes)))?;
        }
        // Only check the memory, because it is freed before the next operation.
        self.meter.check(Cost { scratch_bytes, ..Cost::default() })
    }

    /// Charges all changes of a command. Deletions need little memory, because they are committed in parts.
    pub(crate) fn count_writes(
        &mut self,
        puts: &[NewPair<'_>],
        deletions: &mut [KeyRange<'_>],
    ) -> Result<(), RequestError> {
        self.check_history(puts)?;
        let (mut keys, mut disk_bytes, mut freed_bytes) = (0, 0, 0);
        let deletions: Vec<_> = disjoint(deletions).collect();
        for &range in &deletions {
            self.count_scan(range, true, usize::MAX, |entry| {
                let has_lease = entry.latest().has_lease();
                keys += 1;
                disk_bytes += if has_lease { 0 } else { RECORD_BYTES + entry.key().len() as u64 };
                freed_bytes += key_memory_bytes(entry.key(), has_lease);
                0
            })?;
        }
        self.check_growth(puts, &deletions, freed_bytes)?;
        let cost = puts.iter().fold(Cost::default(), |sum, put| sum + put.cost());
        self.meter.check(cost)?;
        let is_last_resort = self.compact_revision() == self.revision
            && (keys == 1 || disk_bytes <= LAST_RESORT_BYTES);
        if disk_bytes > 0
            && !is_last_resort
            && !self.meter.admits_tombstones(cost.disk_bytes + disk_bytes)
        {
            return Err(RequestError::NoSpaceToDelete);
        }
        self.meter.record(cost + Cost { disk_bytes, ..Cost::default() });
        Ok(())
    }

    /// How much `put`, which is one of a command's `puts`, looks like a lock.
    fn priority_of(&self, put: &NewPair<'_>, puts: usize) -> Priority {
        let lease = self.lease(put.lease).filter(|_| put.bytes <= LOCK_BYTES_MAX);
        lease.map_or(Priority::Data, |it| it.priority(puts))
    }

    /// Refuses `puts` if the history is full. That includes new keys, because their deletion cannot be refused.
    fn check_history(&self, puts: &[NewPair<'_>]) -> Result<(), RequestError> {
        if self.history_admits(Priority::Data) {
            return Ok(());
        }
        let fits = |put: &NewPair<'_>| {
            // A client that keeps updating a key with a lease must leave room for acquiring locks.
            let is_update = self.index.get(put.key).is_some_and(|it| it.latest().is_live());
            let highest = if is_update { Priority::Medium } else { Priority::Lock };
            put.key == COMPACTION_KEY
                || self.history_admits(self.priority_of(put, puts.len()).min(highest))
        };
        if puts.iter().all(fits) { Ok(()) } else { Err(RequestError::HistoryFull) }
    }

    /// Refuses `puts` if they take more memory than `freed_bytes`, and the difference does not fit into the share.
    fn check_growth(
        &self,
        puts: &[NewPair<'_>],
        deletions: &[KeyRange<'_>],
        mut freed_bytes: u64,
    ) -> Result<(), Exceeded> {
        let memory_of = |put: &NewPair<'_>| key_memory_bytes(put.key, put.lease != 0);
        let added_bytes: u64 = puts.iter().map(memory_of).sum();
        // The usual case needs no lookup: the keys fit even if all of them are new.
        if self.check_share(Priority::Data, added_bytes).is_ok() {
            return Ok(());
        }
        let mut priority = Priority::Lock;
        for put in puts {
            let old = self.index.get(put.key).and_then(|entry| entry.live_at(i64::MAX));
            let old_bytes = old.map_or(0, |old| key_memory_bytes(put.key, old.has_lease()));
            // A nested Txn can delete a key that is also put. It is freed only once.
            let before = &deletions[..deletions.partition_point(|it| start_of(*it) <= put.key)];
            if !before.last().is_some_and(|range| range.contains(put.key)) {
                freed_bytes += old_bytes;
            }
            if memory_of(put) > old_bytes {
                priority = priority.min(self.priority_of(put, puts.len()));
            }
        }
        self.check_share(priority, added_bytes.saturating_sub(freed_bytes))
    }
}

/// Sorted ranges that contain each key of `ranges` once.
fn disjoint<'r>(ranges: &mut [KeyRange<'r>]) -> impl Iterator<Item = KeyRange<'r>> {
    ranges.sort_by_key(|range| (start_of(*range), matches!(range, KeyRange::Key(_))));
    // The range so far that reaches furthest.
    let mut last = KeyRange::Key(b"");
    ranges.iter().filter_map(move |&range| {
        let rest = match (last, range) {
            _ if !last.contains(start_of(range)) => range,
            (KeyRange::Span { end: Some(start), .. }, KeyRange::Span { end, .. })
                if range.contains(start) =>
            {
                KeyRange::Span { start, end }
            }
            _ => return None,
        };
        last = range;
        rest.contains(start_of(rest)).then_some(rest)
    })
}
