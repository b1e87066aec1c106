//! Validation that needs only the request, not the state.
//!
//! The APIs run these checks before they propose a command, to keep invalid commands out of the log. `apply` runs the
//! checks again, because the result of `apply` is authoritative. All members agree, because the checks depend on
//! nothing but the request. The exception is the maximum number of operations in a Txn. Each member sets that limit
//! with a command-line flag, so only the API enforces it.

use std::collections::BTreeMap;
use std::ops::Bound;

use super::key_range::KeyRange;
use crate::error::RequestError;
use quorate_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};

/// Checks a Put.
pub fn put(request: &PutRequest) -> Result<(), RequestError> {
    if request.key.is_empty() {
        return Err(RequestError::EmptyKey);
    }
    if request.ignore_value && !request.value.is_empty() {
        return Err(RequestError::ValueProvided);
    }
    if request.ignore_lease && request.lease != 0 {
        return Err(RequestError::LeaseProvided);
    }
    Ok(())
}

/// Checks a Range.
pub fn range(request: &RangeRequest) -> Result<(), RequestError> {
    if request.key.is_empty() {
        return Err(RequestError::EmptyKey);
    }
    let order = SortOrder::try_from(request.sort_order);
    let target = SortTarget::try_from(request.sort_target);
    if order.is_err() || target.is_err() {
        return Err(RequestError::InvalidSortOption);
    }
    Ok(())
}

/// Checks a DeleteRange.
pub fn delete_range(request: &DeleteRangeRequest) -> Result<(), RequestError> {
    if request.key.is_empty() {
        return Err(RequestError::EmptyKey);
    }
    Ok(())
}

/// Accepts every Compaction. Whether a Compaction is valid depends only on the current revision, which is not known
/// here.
pub fn compact(_request: &CompactionRequest) -> Result<(), RequestError> {
    Ok(())
}

/// Checks a Txn and all nested ones. `ops_max` limits the number of compares and operations.
pub fn txn(request: &TxnRequest, ops_max: usize) -> Result<(), RequestError> {
    txn_ops(request, ops_max)?;
    changes(&request.success)?;
    changes(&request.failure)?;
    Ok(())
}

/// The nesting depth of a Txn. A Txn that contains no nested Txns has depth 1.
///
/// The API limits the depth to `limits::TXN_DEPTH_MAX`. `apply` does not limit it, and accepts every entry that can be
/// decoded.
pub fn txn_depth(request: &TxnRequest) -> usize {
    let inner = request.success.iter().chain(&request.failure).filter_map(|op| match &op.request {
        Some(Request::RequestTxn(inner)) => Some(txn_depth(inner)),
        _ => None,
    });
    1 + inner.max().unwrap_or(0)
}

fn txn_ops(request: &TxnRequest, ops_max: usize) -> Result<(), RequestError> {
    let ops = request.compare.len().max(request.success.len()).max(request.failure.len());
    // As in etcd, nested Txns share the limit with their parent.
    let left = ops_max.checked_sub(ops).ok_or(RequestError::TooManyOps)?;
    if request.compare.iter().any(|compare| compare.key.is_empty()) {
        return Err(RequestError::EmptyKey);
    }
    for op in request.success.iter().chain(&request.failure) {
        match &op.request {
            Some(Request::RequestRange(request)) => range(request)?,
            Some(Request::RequestPut(request)) => put(request)?,
            Some(Request::RequestDeleteRange(request)) => delete_range(request)?,
            Some(Request::RequestTxn(request)) => txn_ops(request, left)?,
            // An empty operation gets the same error as in etcd, although the error's text does not fit.
            None => return Err(RequestError::KeyNotFound),
        }
    }
    Ok(())
}

/// The changes that the operations of a branch could make. Operations are identified by their position in the branch.
#[derive(Default)]
struct Changes<'a> {
    /// For each key that is put, the operation that puts it.
    puts: BTreeMap<&'a [u8], usize>,
    /// The subset of `puts` with `ignore_value` or `ignore_lease`, which keep the key's existing value or lease.
    keeps: BTreeMap<&'a [u8], usize>,
    /// For each operation with open-ended deletions, the lowest key at which one of these deletions starts.
    deletes_from: BTreeMap<usize, &'a [u8]>,
    /// The other deleted ranges, each with its operation.
    deletes: Vec<(KeyRange<'a>, usize)>,
}

/// Collects the changes of a branch. Refuses the branch if two operations could change the same key.
///
/// Two deletions may overlap, because the second deletion finds nothing to delete. The two branches of a nested Txn may
/// overlap too, because only one branch is executed.
///
/// As in etcd, two kinds of conflict go undetected, so a key can change twice in one revision. The first kind is a put
/// together with an open-ended deletion (`range_end` is a zero byte). The second kind is a put in a nested Txn followed
/// by a deletion in a later nested Txn.
///
/// Unlike in etcd, an open-ended deletion does conflict with a put that keeps the value or the lease of its key
/// (`ignore_value`, `ignore_lease`). The deletion might remove the key first, and then the put would have no value or
/// lease to keep. etcd's members crash in that case.
fn changes(ops: &[RequestOp]) -> Result<Changes<'_>, RequestError> {
    let mut all = Changes::default();
    for (at, op) in ops.iter().enumerate() {
        match &op.request {
            Some(Request::RequestPut(put)) => {
                add_put(&mut all.puts, &put.key, at)?;
                if put.ignore_value || put.ignore_lease {
                    all.keeps.insert(&put.key, at);
                }
            }
            Some(Request::RequestDeleteRange(delete)) if delete.range_end == b"\0"[..] => {
                add_delete_from(&mut all.deletes_from, &delete.key, at);
            }
            Some(Request::RequestDeleteRange(delete)) => {
                all.deletes.push((KeyRange::new(&delete.key, &delete.range_end), at));
            }
            Some(Request::RequestTxn(txn)) => {
                let branches = [changes(&txn.success)?, changes(&txn.failure)?];
                for branch in branches {
                    for key in branch.puts.into_keys() {
                        add_put(&mut all.puts, key, at)?;
                    }
                    all.keeps.extend(branch.keeps.into_keys().map(|key| (key, at)));
                    for start in branch.deletes_from.into_values() {
                        add_delete_from(&mut all.deletes_from, start, at);
                    }
                    all.deletes.extend(branch.deletes.into_iter().map(|(range, _)| (range, at)));
                }
            }
            Some(Request::RequestRange(_)) | None => {}
        }
    }
    all.deletes = merged(all.deletes);
    let is_nested = |at: usize| matches!(ops[at].request, Some(Request::RequestTxn(_)));
    for &(range, deleter) in &all.deletes {
        let meets = |putter: usize| {
            let passes = putter < deleter && is_nested(putter) && is_nested(deleter);
            putter != deleter && !passes
        };
        if puts_in(&all.puts, range).any(meets) {
            return Err(RequestError::DuplicateKey);
        }
    }
    for (deleter, start) in &all.deletes_from {
        let last = all.keeps.iter().rev().find(|(_, putter)| *putter != deleter);
        if last.is_some_and(|(key, _)| key >= start) {
            return Err(RequestError::DuplicateKey);
        }
    }
    Ok(all)
}

fn add_delete_from<'a>(all: &mut BTreeMap<usize, &'a [u8]>, start: &'a [u8], deleter: usize) {
    let first = all.entry(deleter).or_insert(start);
    *first = start.min(first);
}

fn add_put<'a>(
    puts: &mut BTreeMap<&'a [u8], usize>,
    key: &'a [u8],
    putter: usize,
) -> Result<(), RequestError> {
    match puts.insert(key, putter) {
        Some(before) if before != putter => Err(RequestError::DuplicateKey),
        Some(_) | None => Ok(()),
    }
}

/// The operations that put keys of `range`.
fn puts_in<'a>(
    puts: &'a BTreeMap<&[u8], usize>,
    range: KeyRange<'_>,
) -> Box<dyn Iterator<Item = usize> + 'a> {
    let (start, end) = match range {
        KeyRange::Key(key) => return Box::new(puts.get(key).copied().into_iter()),
        KeyRange::Span { start, end } => (start, end),
    };
    if end.is_some_and(|end| end <= start) {
        return Box::new(std::iter::empty());
    }
    let end = end.map_or(Bound::Unbounded, Bound::Excluded);
    let bounds = (Bound::Included(start), end);
    Box::new(puts.range::<[u8], _>(bounds).map(|(_, &putter)| putter))
}

/// Merges overlapping and adjacent ranges of the same operation, so that each key is looked at once.
fn merged(mut deletes: Vec<(KeyRange<'_>, usize)>) -> Vec<(KeyRange<'_>, usize)> {
    let order = |range: &KeyRange<'_>| match *range {
        KeyRange::Key(key) => (0, key.to_vec()),
        KeyRange::Span { start, .. } => (1, start.to_vec()),
    };
    deletes.sort_by_cached_key(|(range, deleter)| (*deleter, order(range)));
    let mut merged: Vec<(KeyRange<'_>, usize)> = Vec::with_capacity(deletes.len());
    for (range, deleter) in deletes {
        if let Some((last, last_deleter)) = merged.last_mut()
            && *last_deleter == deleter
            && let KeyRange::Span { start, end } = range
            && let KeyRange::Span { end: last_end, .. } = last
            && last_end.is_none_or(|last_end| start <= last_end)
        {
            // An end of `None` means unbounded, so it is higher than any other end.
            *last_end = last_end.and_then(|last_end| end.map(|end| end.max(last_end)));
        } else {
            merged.push((range, deleter));
        }
    }
    merged
}
