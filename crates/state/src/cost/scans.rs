//! Limits how often a Txn that writes may scan the same keys.
//!
//! A Txn is applied as a whole, and each of its hundreds of compares and ranges may cover the whole store. Such a Txn
//! would keep all members busy for minutes. Read-only Txns need no limit, because they are executed in steps, outside
//! the log.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

use quorate_proto::etcdserverpb::TxnRequest;
use quorate_proto::etcdserverpb::range_request::SortTarget;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::quorate::command::command::Body;

use super::kv::{KEYS_MAX, KEYS_PER_PAIR, PAIR_BYTES_PER_KEY};
use crate::State;
use crate::kv::key_range::KeyRange;
use crate::kv::range::Query;
use crate::kv::txn::needs_pair;
use crate::mvcc::index::Traversal;

/// A Txn may scan each key this many times, however large the store is.
const SCANS_MAX: u64 = 8;

/// The maximum total cost of the excess scans in one Txn, counted in keys. It corresponds to about a second. A scan of
/// a key is an excess scan if the Txn already scans that key `SCANS_MAX` times.
const EXCESS_KEYS_MAX: u64 = 100 * KEYS_MAX;

/// A Range does not count as a scan if its limit stops it within this many keys.
const SHORT_RANGE_KEYS: usize = 100;

/// Calls `visit` with each key range that `txn` scans, in its compares or in either branch. Deletions do not count,
/// because a key is deleted only once.
fn visit_scans<'c>(txn: &'c TxnRequest, visit: &mut dyn FnMut(KeyRange<'c>)) {
    // A compare of a single key counts as a scan if it copies the pair, because the pair may be large.
    for compare in txn.compare.iter().filter(|it| !it.range_end.is_empty() || needs_pair(it)) {
        visit(KeyRange::new(&compare.key, &compare.range_end));
    }
    for operation in txn.success.iter().chain(&txn.failure) {
        match &operation.request {
            Some(Request::RequestRange(range)) if !range.range_end.is_empty() => {
                // A Range that is sorted by value is never short. In order to sort, it reads pairs that do not count
                // towards the limit of the response.
                let is_short = range.count_only
                    || Query::new(range).scanned_max() <= SHORT_RANGE_KEYS
                        && range.sort_target != i32::from(SortTarget::Value);
                // At an earlier revision, even a short Range needs a scan, in order to count the keys.
                if !is_short || range.revision != 0 {
                    visit(KeyRange::new(&range.key, &range.range_end));
                }
            }
            Some(Request::RequestTxn(nested)) => visit_scans(nested, visit),
            _ => {}
        }
    }
}

/// Whether `command` has enough range scans to need the check in [`State::scans_too_often`].
pub fn has_many_scans(command: &Body) -> bool {
    let mut count = 0;
    if let Body::Txn(txn) = command {
        visit_scans(txn, &mut |_| count += 1);
    }
    count > SCANS_MAX
}

impl State {
    /// Whether `command` has to be refused because it scans the same keys again and again. The check itself visits each
    /// key at most once, and stops as soon as the limit is exceeded.
    pub fn scans_too_often(&self, command: &Body) -> bool {
        let Body::Txn(txn) = command else { return false };
        // Maps each boundary of a range to a delta. At that key, the number of overlapping scans changes by the delta.
        let mut changes: BTreeMap<Cow<'_, [u8]>, i64> = BTreeMap::new();
        visit_scans(txn, &mut |range| match range {
            KeyRange::Span { start, end } if end.is_none_or(|end| start < end) => {
                *changes.entry(start.into()).or_default() += 1;
                if let Some(end) = end {
                    *changes.entry(end.into()).or_default() -= 1;
                }
            }
            KeyRange::Span { .. } => {}
            KeyRange::Key(key) => {
                *changes.entry(key.into()).or_default() += 1;
                *changes.entry([key, &[0]].concat().into()).or_default() -= 1;
            }
        });
        let ends = changes.keys().skip(1).map(|end| Some(&**end)).chain([None]);
        let (mut scans, mut excess) = (0_u64, 0_u64);
        for ((start, change), end) in changes.iter().zip(ends) {
            scans = scans.saturating_add_signed(*change);
            if scans <= SCANS_MAX || excess > EXCESS_KEYS_MAX {
                continue;
            }
            let all = Traversal { backwards: false, live_only: false };
            self.index.visit(KeyRange::Span { start, end }, all, |entry| {
                let read = if entry.is_cached() { 1 } else { KEYS_PER_PAIR };
                excess += (scans - SCANS_MAX)
                    * (read + u64::from(entry.latest().len) / PAIR_BYTES_PER_KEY);
                if excess > EXCESS_KEYS_MAX {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            });
        }
        excess > EXCESS_KEYS_MAX
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_proto::etcdserverpb::compare::CompareTarget;
    use quorate_proto::etcdserverpb::{Compare, PutRequest, RangeRequest, RequestOp};
    use quorate_proto::quorate::command::Command;
    use quorate_storage::memory::Memory;

    use super::*;
    use crate::{Options, Position};

    /// Regression: 128 scans of 200,000 keys kept all members busy for longer than any script.
    #[test]
    fn only_repeated_scans_of_a_large_range_are_refused() {
        let options = Options { value_cache_bytes: 0 };
        let mut state = State::open(Arc::new(Memory::new()), options).unwrap();
        let put = |key: String| {
            Command::from(Body::Put(PutRequest { key: key.into(), ..Default::default() }))
        };
        let keys =
            (0..10).flat_map(|prefix| (0..2000).map(move |number| format!("{prefix}/{number}")));
        let puts: Vec<Command> = keys.map(put).collect();
        state.apply(Position { index: 1, term: 1, leader: 1 }, 1, &puts).unwrap();
        let is_refused = |prefixes: Vec<String>| {
            let scan = |prefix: String| {
                let range_end = format!("{prefix}~").into();
                let range = RangeRequest { key: prefix.into(), range_end, ..Default::default() };
                RequestOp { request: Some(Request::RequestRange(range)) }
            };
            let success = prefixes.into_iter().map(scan).collect();
            let txn = Body::Txn(TxnRequest { success, ..TxnRequest::default() });
            has_many_scans(&txn) && state.scans_too_often(&txn)
        };
        let repeated = |prefix: &str, count| vec![prefix.to_owned(); count];
        assert!(is_refused(repeated("", 20)) && !is_refused(repeated("", 8)));
        assert!(is_refused(repeated("0/", 128)) && !is_refused(repeated("0/", 20)));
        assert!(is_refused(repeated("0/1", 4096)), "each scan alone is cheap");
        assert!(!is_refused(repeated("0/199", 128)), "the range is small");
        let disjoint = (0..10).flat_map(|prefix| repeated(&format!("{prefix}/"), 8));
        assert!(!is_refused(disjoint.collect()));
    }

    /// Regression: nested Txns could copy one large value 160,000 times.
    #[test]
    fn repeated_reads_of_a_large_value_are_refused() {
        let options = Options { value_cache_bytes: 0 };
        let mut state = State::open(Arc::new(Memory::new()), options).unwrap();
        let put =
            PutRequest { key: "k".into(), value: vec![7; 1 << 20].into(), ..Default::default() };
        state
            .apply(Position { index: 1, term: 1, leader: 1 }, 1, &[Command::from(Body::Put(put))])
            .unwrap();
        let is_refused = |compare, success| {
            let txn = Body::Txn(TxnRequest { compare, success, failure: Vec::new() });
            has_many_scans(&txn) && state.scans_too_often(&txn)
        };
        let compare = |target: CompareTarget| Compare {
            key: "k".into(),
            target: target.into(),
            ..Default::default()
        };
        assert!(is_refused(vec![compare(CompareTarget::Value); 10_000], Vec::new()));
        assert!(!is_refused(vec![compare(CompareTarget::Value); 128], Vec::new()));
        assert!(!is_refused(vec![compare(CompareTarget::Mod); 10_000], Vec::new()));
        let range = RangeRequest {
            key: "k".into(),
            range_end: "l".into(),
            limit: 1,
            sort_target: SortTarget::Value.into(),
            keys_only: true,
            ..Default::default()
        };
        let sorted = RequestOp { request: Some(Request::RequestRange(range)) };
        assert!(is_refused(Vec::new(), vec![sorted; 10_000]));
    }
}
