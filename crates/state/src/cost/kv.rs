//! Cost estimates for Put, DeleteRange, Txn and Rollback, based on the keys and key-value pairs that they read or
//! delete.
//!
//! Keys are counted in O(log n). The sizes of pairs are looked up only if there are few keys, and only until the
//! request is known to be expensive.
//!
//! **Invariant:** unless an entry is expensive, the estimate lists every read from the storage that the entry may do.
//! It relies on the cache, which evicts nothing during an entry.

use std::ops::ControlFlow;

use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use quorate_proto::quorate::command::Rollback;
use quorate_proto::quorate::operate::GuardedImportRequest;

use crate::kv::bulk;
use crate::kv::key_range::KeyRange;
use crate::kv::range::Query;
use crate::kv::rollback::KEY_OVERHEAD_BYTES;
use crate::kv::txn::{CompareScan, needs_pair};
use crate::mvcc::index::Traversal;
use crate::{Revision, State};

/// The maximum number of keys that a log entry may delete or read on the raft thread, where applying it delays
/// heartbeats. Deleting this many keys takes about ten milliseconds.
pub(crate) const KEYS_MAX: u64 = 10_000;

/// Reading a pair from the storage takes as long as deleting this number of keys.
const KEYS_PER_PAIR: u64 = 8;

/// The number of bytes of pairs that are copied in the time it takes to delete one key.
const PAIR_BYTES_PER_KEY: u64 = 1024;

/// The number of keys that an index scan visits in the time it takes to delete one key.
const SCANNED_PER_KEY: u64 = 8;

/// An estimate searches the earlier Puts of the log entry for keys in a range. Searching this many Puts takes as long
/// as deleting one key.
const SEARCHED_PUTS_PER_KEY: u64 = 100;

/// As long as a log entry writes no value larger than this, the estimate for a single-key read skips the search through
/// the entry's earlier Puts.
const SMALL_VALUE_BYTES: usize = 16 * 1024;

/// After this many Puts or deletions in an entry, they are no longer searched: every key counts as changed.
const SEARCHED_CHANGES_MAX: usize = 1000;

/// The maximum number of keys that are compared to predict the branch of a Txn.
const PREDICTION_KEYS_MAX: usize = 16;

/// The cost of deleting `key`. A long key counts as several, because its tombstone repeats it.
pub(super) fn deletion_cost(key: &[u8]) -> u64 {
    1 + key.len() as u64 / 256
}

/// A possible read from the storage.
enum Read {
    Record {
        revision: Revision,
        bytes: u32,
    },
    /// Records that only the execution can determine.
    Unknown,
}

/// Estimates the costs of the requests of one log entry, in order. The unit of cost is the time it takes to delete one
/// key.
pub(crate) struct KvEstimate<'s, 'c> {
    pub(crate) state: &'s State,
    /// Whether a client awaits the result of the current command. If not, the command returns no pairs, and does not
    /// read them.
    pub(crate) is_awaited: bool,
    /// The Puts of the entry so far. Later requests of the entry will see their keys, but these keys are not in the
    /// index yet.
    puts: Vec<&'c PutRequest>,
    /// The size of the largest value in `puts`.
    value_bytes_max: usize,
    /// The ranges that the entry may have deleted so far.
    deletions: Vec<KeyRange<'c>>,
    /// Whether the entry may have written or deleted any other key.
    pub(crate) has_unknown_changes: bool,
    reads: Vec<Read>,
}

/// The pairs that a request reads.
struct Pairs {
    /// The revision, or `None` for the latest one.
    revision: Option<i64>,
    backwards: bool,
    /// The scan ends after this number of live keys.
    scanned_max: usize,
    /// The maximum number of pairs that are read. Which of the scanned pairs will be read is not known in advance.
    read_max: usize,
}

impl Pairs {
    /// All pairs at the latest revision.
    const ALL: Pairs =
        Pairs { revision: None, backwards: false, scanned_max: usize::MAX, read_max: usize::MAX };
}

/// The costs of the pairs that were scanned.
#[derive(Default)]
struct PairCosts {
    count: usize,
    sum: u64,
    highest: u64,
}

impl PairCosts {
    fn add(&mut self, cost: u64, bytes: u64) {
        let cost = cost + bytes / PAIR_BYTES_PER_KEY;
        self.count += 1;
        self.sum += cost;
        self.highest = self.highest.max(cost);
    }

    /// An upper bound for the cost of reading `read_max` of the scanned pairs.
    fn total(&self, read_max: usize) -> u64 {
        self.sum.min(self.highest.saturating_mul(read_max as u64))
    }
}

impl<'s, 'c> KvEstimate<'s, 'c> {
    pub(crate) fn new(state: &'s State) -> Self {
        KvEstimate {
            state,
            is_awaited: true,
            puts: Vec::new(),
            value_bytes_max: 0,
            deletions: Vec::new(),
            has_unknown_changes: false,
            reads: Vec::new(),
        }
    }

    /// The records that the entry may read, in order; `None` if they are unknown, or too many to keep in memory.
    pub(super) fn into_reads(self) -> Option<Vec<Revision>> {
        let mut costs = PairCosts::default();
        let mut revisions = Vec::new();
        for read in self.reads {
            let Read::Record { revision, bytes } = read else { return None };
            costs.add(KEYS_PER_PAIR, bytes.into());
            revisions.push(revision);
        }
        revisions.sort_unstable();
        revisions.dedup();
        (costs.sum <= KEYS_MAX).then_some(revisions)
    }

    pub(crate) fn put(&mut self, request: &'c PutRequest) -> u64 {
        let returns_pair = request.prev_kv && self.is_awaited;
        let is_read = returns_pair || request.ignore_value;
        let read = if is_read { self.pairs(KeyRange::Key(&request.key), &Pairs::ALL) } else { 0 };
        self.puts.push(request);
        self.value_bytes_max = self.value_bytes_max.max(request.value.len());
        1 + read
    }

    pub(crate) fn delete_range(&mut self, request: &'c DeleteRangeRequest) -> u64 {
        let range = KeyRange::new(&request.key, &request.range_end);
        let mut deleted = self.live_keys(range) + self.search_cost(range);
        self.state.index.visit(range, Traversal { live_only: true, backwards: false }, |entry| {
            deleted += deletion_cost(entry.key()) - 1;
            if deleted > KEYS_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        self.deletions.push(range);
        if !request.prev_kv || !self.is_awaited || deleted > KEYS_MAX {
            return deleted;
        }
        deleted + self.pairs(range, &Pairs::ALL)
    }

    /// The cost of a Txn, assuming that its more expensive branch is executed.
    pub(crate) fn txn(&mut self, request: &'c TxnRequest) -> u64 {
        let compares = sum(&request.compare, |compare| self.compare(compare));
        let (puts, deletions) = (self.puts.len(), self.deletions.len());
        let success_at = self.reads.len();
        let success = sum(&request.success, |operation| self.operation(operation));
        let failure_at = self.reads.len();
        let failure = sum(&request.failure, |operation| self.operation(operation));
        // Drop the reads of the branch that is not taken. Every update by Kubernetes has a read in case of failure.
        if self.reads.len() > success_at {
            match self.predict(&request.compare, puts, deletions) {
                Some(true) => self.reads.truncate(failure_at),
                Some(false) => drop(self.reads.drain(success_at..failure_at)),
                None => {}
            }
        }
        compares.saturating_add(success.max(failure))
    }

    /// Whether `compares` hold after the entry's first `puts` and `deletions`; `None` if the index cannot tell.
    fn predict(&self, compares: &[Compare], puts: usize, deletions: usize) -> Option<bool> {
        let view = self.state.view();
        let mut keys_left = PREDICTION_KEYS_MAX;
        for compare in compares {
            let range = KeyRange::new(&compare.key, &compare.range_end);
            if self.may_change(range, puts, deletions) {
                return None;
            }
            let holds =
                CompareScan::at(view.revision).step(view, compare, &mut keys_left, |_, _| Err(()));
            if !holds.ok()?? {
                return Some(false);
            }
        }
        Some(true)
    }

    /// Whether a key in `range` may have changed after the entry's first `puts` and `deletions`.
    fn may_change(&self, range: KeyRange<'_>, puts: usize, deletions: usize) -> bool {
        self.has_unknown_changes
            || puts + deletions > SEARCHED_CHANGES_MAX
            || self.puts[..puts].iter().any(|put| range.contains(&put.key))
            || self.deletions[..deletions].iter().any(|deleted| may_overlap(*deleted, range))
    }

    /// The cost of a rollback, which scans its range and reads two pairs of each key that it may change.
    pub(crate) fn rollback(&mut self, request: &Rollback) -> u64 {
        self.reads.push(Read::Unknown);
        let scanned = self.keys_with_history(KeyRange::new(&request.key, &request.range_end));
        let changed = request.bytes_max / KEY_OVERHEAD_BYTES;
        1 + scanned / SCANNED_PER_KEY + changed * (1 + 2 * KEYS_PER_PAIR)
    }

    pub(crate) fn import(&self, request: &GuardedImportRequest) -> u64 {
        let ranges = request.guards.iter().filter(|guard| !guard.range_end.is_empty());
        let scanned: u64 = ranges
            .map(|guard| self.state.index.entries_max(bulk::range_of(guard)).unsigned_abs())
            .sum();
        bulk::size(request) / KEY_OVERHEAD_BYTES + scanned / SCANNED_PER_KEY
    }

    fn operation(&mut self, operation: &'c RequestOp) -> u64 {
        match &operation.request {
            Some(Request::RequestRange(range)) => self.range(range),
            Some(Request::RequestPut(put)) => self.put(put),
            Some(Request::RequestDeleteRange(delete)) => self.delete_range(delete),
            Some(Request::RequestTxn(nested)) => self.txn(nested),
            None => 0,
        }
    }

    fn compare(&mut self, compare: &Compare) -> u64 {
        let range = KeyRange::new(&compare.key, &compare.range_end);
        let compared = if needs_pair(compare) {
            self.pairs(range, &Pairs::ALL)
        } else {
            1 + self.live_keys(range) / SCANNED_PER_KEY
        };
        compared + self.search_cost(range)
    }

    fn range(&mut self, request: &RangeRequest) -> u64 {
        let query = Query::new(request);
        let range = KeyRange::new(&request.key, &request.range_end);
        // A read at an earlier revision has to scan the keys to count them. The scan also visits keys that have been
        // deleted since.
        let revision = Some(request.revision).filter(|&revision| revision > 0);
        let scanned = match revision {
            Some(_) => self.keys_with_history(range),
            None if query.count_only => 1,
            None => self.live_keys(range).min(query.scanned_max() as u64),
        };
        let sorted = if query.is_sorted() { scanned } else { scanned / SCANNED_PER_KEY };
        let scan = 1 + sorted + self.search_cost(range);
        // Every member scans the keys to count their cost.
        if !self.is_awaited || query.pairs_max() == 0 || scan > KEYS_MAX {
            return scan;
        }
        let pairs = Pairs {
            revision,
            backwards: query.is_backwards(),
            scanned_max: query.scanned_max(),
            read_max: query.pairs_max(),
        };
        scan + self.pairs(range, &pairs)
    }

    /// The cost of reading `pairs` in `range`. Lists those that are not cached.
    fn pairs(&mut self, range: KeyRange<'_>, pairs: &Pairs) -> u64 {
        let mut costs = PairCosts::default();
        let (puts, deletions) = (self.puts.len(), self.deletions.len());
        // Only the latest pair of a key is cached, so a change removes the pair of an earlier revision.
        let may_be_replaced = pairs.revision.is_some() && self.may_change(range, puts, deletions);
        let reads_before = self.reads.len();
        let traversal =
            Traversal { backwards: pairs.backwards, live_only: pairs.revision.is_none() };
        self.state.index.visit(range, traversal, |entry| {
            let Some(version) = entry.live_at(pairs.revision.unwrap_or(i64::MAX)) else {
                return ControlFlow::Continue(());
            };
            let is_cached = entry.is_cached() && entry.latest().revision() == version.revision();
            costs.add(if is_cached { 1 } else { KEYS_PER_PAIR }, u64::from(version.len));
            if !is_cached || may_be_replaced {
                self.reads.push(Read::Record { revision: version.revision(), bytes: version.len });
            }
            if costs.count == pairs.scanned_max || costs.total(pairs.read_max) > KEYS_MAX {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        });
        // After a deletion, a scan with a limit reaches further keys.
        let may_go_further = costs.count == pairs.scanned_max
            && matches!(range, KeyRange::Span { .. })
            && self.may_change(range, 0, deletions);
        if may_go_further || self.reads.len() - reads_before > pairs.read_max {
            self.reads.truncate(reads_before);
            self.reads.push(Read::Unknown);
        }
        self.puts_in(range).for_each(|put| costs.add(1, put.value.len() as u64));
        costs.total(pairs.read_max)
    }

    /// An upper bound for the number of live keys in `range`.
    fn live_keys(&self, range: KeyRange<'_>) -> u64 {
        if matches!(range, KeyRange::Key(_)) {
            return 1;
        }
        self.state.index.count(range).unsigned_abs() + self.puts_in(range).count() as u64
    }

    /// An upper bound for the number of keys in `range` that are live now or were at an earlier revision.
    fn keys_with_history(&self, range: KeyRange<'_>) -> u64 {
        self.state.index.entries_max(range).unsigned_abs() + self.puts_in(range).count() as u64
    }

    /// The Puts of the entry whose keys are in `range`.
    fn puts_in(&self, range: KeyRange<'_>) -> impl Iterator<Item = &PutRequest> {
        let puts = if self.searches_puts(range) { &self.puts[..] } else { &[] };
        puts.iter().copied().filter(move |put| range.contains(&put.key))
    }

    /// The cost of [`KvEstimate::puts_in`]. This work is done while estimating, not while applying, but it is still
    /// added to the cost of the request. As a result, an estimate that has to search many Puts for many ranges stops
    /// early and reports the entry as expensive.
    fn search_cost(&self, range: KeyRange<'_>) -> u64 {
        if self.searches_puts(range) { self.puts.len() as u64 / SEARCHED_PUTS_PER_KEY } else { 0 }
    }

    fn searches_puts(&self, range: KeyRange<'_>) -> bool {
        matches!(range, KeyRange::Span { .. }) || self.value_bytes_max > SMALL_VALUE_BYTES
    }
}

/// False only if no key is in both ranges.
fn may_overlap(one: KeyRange<'_>, other: KeyRange<'_>) -> bool {
    let starts_in = |range: KeyRange<'_>, outer: KeyRange<'_>| match range {
        KeyRange::Key(start) | KeyRange::Span { start, .. } => outer.contains(start),
    };
    starts_in(one, other) || starts_in(other, one)
}

/// Adds up the `cost` of each item, and stops early once the sum exceeds `KEYS_MAX`.
fn sum<'c, T>(items: &'c [T], mut cost: impl FnMut(&'c T) -> u64) -> u64 {
    let mut sum = 0_u64;
    for item in items {
        sum = sum.saturating_add(cost(item));
        if sum > KEYS_MAX {
            break;
        }
    }
    sum
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_proto::etcdserverpb::compare::CompareTarget;
    use quorate_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
    use quorate_proto::quorate::command::Command;
    use quorate_proto::quorate::command::command::Body;
    use quorate_storage::memory::Memory;

    use super::*;
    use crate::{Options, Position};

    const KEYS: usize = 2 * KEYS_MAX as usize;

    fn put(key: impl Into<String>, value_bytes: usize) -> PutRequest {
        let value = vec![b'v'; value_bytes].into();
        PutRequest { key: key.into().into(), value, ..Default::default() }
    }

    /// The keys from `k00000` to `k19999`, and ten values of 2 MiB.
    fn state_with_keys() -> State {
        let options = Options { value_cache_bytes: 1 << 20 };
        let mut state = State::latest_in(Arc::new(Memory::new()), options);
        let keys = (0..KEYS).map(|number| put(format!("k{number:05}"), 1));
        let large = (0..10).map(|number| put(format!("large{number}"), 2 << 20));
        let puts: Vec<Command> = keys.chain(large).map(|put| Body::Put(put).into()).collect();
        state.run_entry(Position { index: 1, term: 1, leader: 1 }, 1, &puts).unwrap();
        state
    }

    fn delete(key: &'static str, range_end: &'static str) -> DeleteRangeRequest {
        DeleteRangeRequest { key: key.into(), range_end: range_end.into(), prev_kv: false }
    }

    fn range(key: &'static str, range_end: &'static str) -> RangeRequest {
        RangeRequest { key: key.into(), range_end: range_end.into(), ..Default::default() }
    }

    fn txn(requests: impl IntoIterator<Item = Request>) -> TxnRequest {
        let operations = requests.into_iter().map(|it| RequestOp { request: Some(it) });
        TxnRequest { success: operations.collect(), ..TxnRequest::default() }
    }

    fn is_expensive<const N: usize>(state: &State, bodies: [Body; N]) -> bool {
        let commands = bodies.map(Command::from);
        state.is_expensive(commands.iter().map(|command| (command, true)))
    }

    fn reads_much(state: &State, request: RangeRequest) -> bool {
        is_expensive(state, [Body::Txn(txn([Request::RequestRange(request)]))])
    }

    #[test]
    fn deletions_count_keys() {
        let state = state_with_keys();
        let deletes_much = |request| is_expensive(&state, [Body::DeleteRange(request)]);
        assert!(deletes_much(delete("k", "l")));
        assert!(!deletes_much(delete("k", "k05")));
        assert!(deletes_much(DeleteRangeRequest { prev_kv: true, ..delete("k", "k05") }));
        assert!(!deletes_much(delete("k00001", "")));

        let deletion = || Request::RequestDeleteRange(delete("k", "\0"));
        assert!(is_expensive(&state, [Body::Txn(txn([deletion()]))]));
        let nested = Request::RequestTxn(txn([deletion()]));
        assert!(is_expensive(&state, [Body::Txn(txn([nested]))]));
    }

    #[test]
    fn reads_count_scanned_keys_and_bytes() {
        let state = state_with_keys();
        assert!(reads_much(&state, range("k", "l")));
        assert!(!reads_much(&state, range("k", "k00100")));
        assert!(!reads_much(&state, range("k00001", "")));
        assert!(!reads_much(&state, RangeRequest { count_only: true, ..range("k", "l") }));
        assert!(!reads_much(&state, RangeRequest { keys_only: true, ..range("k", "l") }));

        let first = RangeRequest { limit: 1, ..range("k", "l") };
        assert!(!reads_much(&state, first.clone()));
        let by_mod = RangeRequest { sort_target: SortTarget::Mod.into(), ..first };
        assert!(!reads_much(&state, by_mod.clone()), "without an order, the limit applies first");
        assert!(reads_much(
            &state,
            RangeRequest { sort_order: SortOrder::Ascend.into(), ..by_mod }
        ));

        assert!(reads_much(&state, range("large", "m")));
        assert!(!reads_much(&state, RangeRequest { limit: 2, ..range("large", "m") }));
        let keep = |number| {
            let put = put(format!("large{number}"), 0);
            Body::Put(PutRequest { ignore_value: true, ..put })
        };
        assert!(is_expensive(&state, [0, 1, 2, 3, 4, 5].map(keep)));
        assert!(!is_expensive(&state, [0, 1].map(keep)));
    }

    /// Regression: the estimate ignored keys that had been deleted since the revision, and counted a `count_only` read
    /// as one key. So these reads blocked the raft thread until the leader lost its leadership.
    #[test]
    fn reads_at_an_earlier_revision_count_deleted_keys() {
        let mut state = state_with_keys();
        let revision = state.revision();
        let deletion = Body::DeleteRange(delete("k", "l")).into();
        state.run_entry(Position { index: 2, term: 1, leader: 1 }, 1, [&deletion]).unwrap();
        assert!(!reads_much(&state, range("k", "l")));
        let earlier = RangeRequest { revision, ..range("k", "l") };
        assert!(reads_much(&state, earlier.clone()));
        let count = RangeRequest { count_only: true, ..earlier.clone() };
        assert!(!reads_much(&state, count.clone()));
        let counts = vec![Request::RequestRange(count); 5];
        assert!(is_expensive(&state, [Body::Txn(txn(counts))]));

        // Without a waiting client, nothing is read.
        let command = Body::Txn(txn([Request::RequestRange(earlier)])).into();
        assert!(state.is_expensive([(&command, true)]));
        assert!(!state.is_expensive([(&command, false)]));
    }

    #[test]
    fn compares_count_for_all_members() {
        let state = state_with_keys();
        let compares_much = |target: CompareTarget, range_end: &'static str| {
            let (key, range_end) = ("k".into(), range_end.into());
            let compare = Compare { key, range_end, target: target.into(), ..Default::default() };
            let txn = Body::Txn(TxnRequest { compare: vec![compare], ..TxnRequest::default() });
            state.is_expensive([(&txn.into(), false)])
        };
        assert!(compares_much(CompareTarget::Value, "l"));
        assert!(!compares_much(CompareTarget::Value, "k001"));
        assert!(!compares_much(CompareTarget::Mod, "l"));
    }

    #[test]
    fn keys_of_the_same_entry_count() {
        let state = state_with_keys();
        let puts = (0..120).map(|number| Request::RequestPut(put(format!("new{number}"), 1)));
        let reads = vec![Request::RequestRange(range("new", "new~")); 120];
        assert!(!is_expensive(&state, [Body::Txn(txn(puts.clone()))]));
        assert!(!is_expensive(&state, [Body::Txn(txn(reads.clone()))]));
        assert!(is_expensive(
            &state,
            [Body::Txn(txn(puts.clone())), Body::Txn(txn(reads.clone()))]
        ));
        assert!(is_expensive(&state, [Body::Txn(txn(puts.chain(reads)))]));

        let large = || Body::Put(put("new", 1 << 20));
        let reads = || Body::Txn(txn(vec![Request::RequestRange(range("new", "")); 20]));
        assert!(!is_expensive(&state, [large()]) && !is_expensive(&state, [reads()]));
        assert!(is_expensive(&state, [large(), reads()]));
    }
}
