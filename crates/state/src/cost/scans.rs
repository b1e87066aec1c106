//! Limits how often a Txn that writes may scan the same keys.
//!
//! A Txn is applied as a whole, and each of its hundreds of compares and ranges may cover the whole store. That would
//! keep all members busy for minutes. Txns that only read need no limit: they are executed in steps, outside the log.

use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{Compare, RangeRequest, TxnRequest};
use quorate_proto::quorate::command::command::Body;
use quorate_storage::Backend;

use super::kv::{KEYS_MAX, KvEstimate};
use crate::State;
use crate::kv::key_range::KeyRange;

/// The maximum number of expensive scans of one Txn that may cover the same key.
const SCANS_MAX: usize = 8;

/// An operation that reads a range of keys. Deletions do not count, because a key is deleted only once.
enum Scan<'c> {
    Compare(&'c Compare),
    Range(&'c RangeRequest),
}

impl<'c> Scan<'c> {
    fn bounds(&self) -> (&'c [u8], &'c [u8]) {
        match self {
            Scan::Compare(compare) => (&compare.key, &compare.range_end),
            Scan::Range(range) => (&range.key, &range.range_end),
        }
    }
}

/// Calls `visit` with the scans in the compares and in both branches of `txn`.
fn visit_scans<'c>(txn: &'c TxnRequest, visit: &mut dyn FnMut(Scan<'c>)) {
    for compare in txn.compare.iter().filter(|compare| !compare.range_end.is_empty()) {
        visit(Scan::Compare(compare));
    }
    for operation in txn.success.iter().chain(&txn.failure) {
        match &operation.request {
            Some(Request::RequestRange(range)) if !range.range_end.is_empty() => {
                visit(Scan::Range(range))
            }
            Some(Request::RequestTxn(nested)) => visit_scans(nested, visit),
            _ => {}
        }
    }
}

/// Whether `command` has enough scans for [`State::scans_too_often`] to be true.
pub fn has_many_scans(command: &Body) -> bool {
    let mut count = 0;
    if let Body::Txn(txn) = command {
        visit_scans(txn, &mut |_| count += 1);
    }
    count > SCANS_MAX
}

impl<B: Backend> State<B> {
    /// Whether `command` has to be refused because it scans the same large range again and again.
    pub fn scans_too_often(&self, command: &Body) -> bool {
        let Body::Txn(txn) = command else { return false };
        let estimate = KvEstimate::new(self);
        let mut expensive: Vec<(&[u8], KeyRange<'_>)> = Vec::new();
        let mut is_too_often = false;
        visit_scans(txn, &mut |scan| {
            let cost = match scan {
                _ if is_too_often => 0,
                Scan::Compare(compare) => estimate.compare(compare),
                Scan::Range(range) => estimate.range(range),
            };
            if cost > KEYS_MAX {
                let (start, end) = scan.bounds();
                expensive.push((start, KeyRange::new(start, end)));
                // If ranges overlap, they do so at the start of one of them.
                let depth = |key| expensive.iter().filter(|(_, range)| range.contains(key)).count();
                is_too_often = expensive.iter().any(|(start, _)| depth(start) > SCANS_MAX);
            }
        });
        is_too_often
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_proto::etcdserverpb::{PutRequest, RequestOp};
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
        assert!(is_refused(vec!["0/".to_owned(); SCANS_MAX + 1]));
        assert!(!is_refused(vec!["0/".to_owned(); SCANS_MAX]));
        assert!(!is_refused(vec!["0/199".to_owned(); 128]), "the range is small");
        assert!(
            !is_refused((0..10).map(|prefix| format!("{prefix}/")).collect()),
            "they do not overlap"
        );
    }
}
