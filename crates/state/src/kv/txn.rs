//! Executes a Txn. Its compares select one of its two branches of operations.
//!
//! All compares, including those of nested Txns, see the store as it was before the Txn. The compares determine the
//! operations that will run. All of these operations are checked before the first is executed. After the checks they
//! cannot fail, so a Txn takes effect completely or not at all.
//!
//! Compares can take seconds. So before the first expensive one, a `Forecast` checks that the whole Txn fits.

use std::cmp::Ordering;
use std::ops::ControlFlow;

use super::check;
use super::count::{NewPair, counting_steps};
use super::key_range::KeyRange;
use super::range::View;
use super::write::WriteTxn;
use crate::State;
use crate::error::RequestError;
use crate::legacy;
use crate::mvcc::entry::{Entry, KeyVersion};
use crate::mvcc::index::Traversal;
use crate::mvcc::record::Pair;
use crate::response::{OpResult, TxnOpResult, TxnResult};
use quorate_data_model::{Cost, Meter};
use quorate_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{Compare, RangeRequest, RequestOp, TxnRequest};
use quorate_storage::StorageError;

/// The compares of a Txn may take this many steps, or about 10 ms, before it is known whether the Txn fits.
const CHEAP_STEPS: u64 = 5_000_000;

/// Whether a Txn contains only reads. As in etcd, a Txn that contains a nested Txn does not count as read-only.
pub fn is_read_only(request: &TxnRequest) -> bool {
    ranges_only(request, |_| true)
}

/// Whether a Txn may be answered from the local, possibly stale state. As in etcd, this is true for an empty Txn.
pub fn is_serializable(request: &TxnRequest) -> bool {
    ranges_only(request, |range| range.serializable)
}

fn ranges_only(request: &TxnRequest, allow: impl Fn(&RangeRequest) -> bool) -> bool {
    request.success.iter().chain(&request.failure).all(|op| match &op.request {
        Some(Request::RequestRange(range)) => allow(range),
        Some(Request::RequestPut(_) | Request::RequestDeleteRange(_) | Request::RequestTxn(_))
        | None => false,
    })
}

/// The path that the compares select through a Txn. It consists of the operations that will run, in order, and of the
/// path through each nested Txn among these operations.
struct Path<'r> {
    succeeded: bool,
    ops: &'r [RequestOp],
    nested: Vec<Path<'r>>,
}

/// The reads among `ops`.
pub(crate) fn ranges(ops: &[RequestOp]) -> impl Iterator<Item = &RangeRequest> {
    ops.iter().filter_map(|op| match &op.request {
        Some(Request::RequestRange(range)) => Some(range),
        Some(Request::RequestPut(_) | Request::RequestDeleteRange(_) | Request::RequestTxn(_))
        | None => None,
    })
}

/// Executes a Txn that may write.
pub(crate) fn execute(
    txn: &mut WriteTxn<'_>,
    request: &TxnRequest,
) -> Result<Result<TxnResult, RequestError>, StorageError> {
    if let Err(refusal) = check::txn(request, usize::MAX) {
        return Ok(Err(refusal));
    }
    let mut forecast = Forecast::new(txn.state(), request);
    let checked = choose(txn, request, &mut forecast)?.and_then(|path| {
        check_path(txn, &path)?;
        txn.count(|state| count_path(state, &path))?;
        Ok(path)
    });
    // The forecast's own work counts last, so that it cannot make a Txn fail that it has admitted.
    txn.meter().record(Cost::steps(counting_steps(forecast.counted_steps)));
    match checked {
        Ok(path) => run(txn, &path).map(Ok),
        Err(refusal) => Ok(Err(refusal)),
    }
}

/// Counts the most expensive path that a Txn may take. Cheap compares are evaluated, and the others may go either way.
struct Forecast<'r> {
    request: &'r TxnRequest,
    /// The meter before the Txn.
    began: Meter,
    /// Whether the forecast is still to be made.
    is_pending: bool,
    /// What is left of [`CHEAP_STEPS`].
    cheap_steps: u64,
    /// The steps of the paths that have been counted to their end.
    counted_steps: u64,
    has_deletions: bool,
}

impl<'r> Forecast<'r> {
    fn new(state: &State, request: &'r TxnRequest) -> Self {
        Forecast {
            request,
            began: state.meter,
            is_pending: !legacy::skips_txn_forecast(state.level()),
            cheap_steps: CHEAP_STEPS,
            counted_steps: 0,
            has_deletions: false,
        }
    }

    /// Makes the forecast if the compares that have been charged are no longer cheap.
    fn check(&mut self, txn: &mut WriteTxn<'_>) -> Result<Result<(), RequestError>, StorageError> {
        let began_steps = self.began.used().steps;
        if !self.is_pending || txn.meter().used().steps - began_steps <= CHEAP_STEPS {
            return Ok(Ok(()));
        }
        self.is_pending = false;
        self.has_deletions = may_delete(self.request);
        let actual = std::mem::replace(txn.meter(), self.began);
        let result = self.count_txn(txn, self.request);
        let worst = std::mem::replace(txn.meter(), actual);
        self.counted_steps += worst.used().steps - began_steps;
        result
    }

    fn count_txn(
        &mut self,
        txn: &mut WriteTxn<'_>,
        request: &TxnRequest,
    ) -> Result<Result<(), RequestError>, StorageError> {
        let mut may_fail = false;
        for compare in &request.compare {
            let before = txn.meter().used().steps;
            if let Err(refusal) = txn.count(|it| it.count_compare(compare, needs_pair(compare))) {
                return Ok(Err(refusal));
            }
            let Some(left) = self.cheap_steps.checked_sub(txn.meter().used().steps - before) else {
                may_fail = true;
                continue;
            };
            self.cheap_steps = left;
            if !holds(txn, compare)? {
                return self.count_branch(txn, &request.failure);
            }
        }
        let before = *txn.meter();
        let result = self.count_branch(txn, &request.success)?;
        if result.is_err() || !may_fail {
            return Ok(result);
        }
        // Count the other branch from the same start, and continue with the more expensive one.
        let mut other = std::mem::replace(txn.meter(), before);
        let result = self.count_branch(txn, &request.failure)?;
        if other.used().steps > txn.meter().used().steps {
            std::mem::swap(txn.meter(), &mut other);
        }
        self.counted_steps += other.used().steps - before.used().steps;
        // Counting takes time, too, and nested Txns can have thousands of branches. So the cheaper ones share a limit.
        let counting = Cost::steps(self.counted_steps);
        Ok(result.and_then(|()| Ok(self.began.check(counting)?)))
    }

    fn count_branch(
        &mut self,
        txn: &mut WriteTxn<'_>,
        ops: &[RequestOp],
    ) -> Result<Result<(), RequestError>, StorageError> {
        let mut puts = Vec::new();
        let mut deletions = Vec::new();
        for request in ops.iter().flat_map(|op| &op.request) {
            match request {
                Request::RequestRange(_) => {}
                Request::RequestPut(put) => puts.push(NewPair::of(txn.state(), put)),
                Request::RequestDeleteRange(it) => {
                    deletions.push(KeyRange::new(&it.key, &it.range_end))
                }
                Request::RequestTxn(inner) => {
                    if let Err(refusal) = self.count_txn(txn, inner)? {
                        return Ok(Err(refusal));
                    }
                }
            }
        }
        puts.sort_by_key(|put| put.key);
        Ok(txn.count(|state| {
            ranges(ops).try_for_each(|it| state.count_range(it, &puts, self.has_deletions))?;
            state.count_write_steps(&puts, &mut deletions)
        }))
    }
}

/// Whether any branch of a Txn has a deletion.
fn may_delete(request: &TxnRequest) -> bool {
    request.success.iter().chain(&request.failure).any(|op| match &op.request {
        Some(Request::RequestDeleteRange(_)) => true,
        Some(Request::RequestTxn(inner)) => may_delete(inner),
        Some(Request::RequestRange(_) | Request::RequestPut(_)) | None => false,
    })
}

fn choose<'r>(
    txn: &mut WriteTxn<'_>,
    request: &'r TxnRequest,
    forecast: &mut Forecast<'_>,
) -> Result<Result<Path<'r>, RequestError>, StorageError> {
    let mut succeeded = true;
    for compare in &request.compare {
        if let Err(refusal) = txn.count(|state| state.count_compare(compare, needs_pair(compare))) {
            return Ok(Err(refusal));
        }
        if let Err(refusal) = forecast.check(txn)? {
            return Ok(Err(refusal));
        }
        if !holds(txn, compare)? {
            succeeded = false;
            break;
        }
    }
    let ops: &[RequestOp] = if succeeded { &request.success } else { &request.failure };
    let mut nested = Vec::new();
    for op in ops {
        if let Some(Request::RequestTxn(inner)) = &op.request {
            match choose(txn, inner, forecast)? {
                Ok(path) => nested.push(path),
                refused => return Ok(refused),
            }
        }
    }
    Ok(Ok(Path { succeeded, ops, nested }))
}

impl<'r> Path<'r> {
    /// Visits the operations that will run, in no particular order.
    fn visit(&self, visit: &mut impl FnMut(&'r Request)) {
        self.ops.iter().flat_map(|op| &op.request).for_each(&mut *visit);
        self.nested.iter().for_each(|nested| nested.visit(visit));
    }
}

fn count_path(state: &mut State, path: &Path<'_>) -> Result<(), RequestError> {
    let (mut ranges, mut puts, mut deletions) = (Vec::new(), Vec::new(), Vec::new());
    path.visit(&mut |request| match request {
        Request::RequestRange(range) => ranges.push(range),
        Request::RequestPut(put) => puts.push(NewPair::of(state, put)),
        Request::RequestDeleteRange(it) => deletions.push(KeyRange::new(&it.key, &it.range_end)),
        Request::RequestTxn(_) => {}
    });
    puts.sort_by_key(|put| put.key);
    for range in ranges {
        state.count_range(range, &puts, !deletions.is_empty())?;
    }
    state.count_writes(&puts, &mut deletions)
}

fn check_path(txn: &WriteTxn<'_>, path: &Path<'_>) -> Result<(), RequestError> {
    let mut nested = path.nested.iter();
    for op in path.ops {
        match op.request.as_ref().expect("the request was checked") {
            Request::RequestRange(range) => check_range(txn.view(), range)?,
            Request::RequestPut(put) => txn.check_put(put)?,
            Request::RequestDeleteRange(_) => {}
            Request::RequestTxn(_) => {
                check_path(txn, nested.next().expect("a path for each nested Txn"))?;
            }
        }
    }
    Ok(())
}

/// Checks a Range inside a Txn. As in etcd, a negative revision counts as compacted here, not as the latest revision.
pub(crate) fn check_range(view: View<'_>, range: &RangeRequest) -> Result<(), RequestError> {
    if range.revision > view.revision {
        return Err(RequestError::FutureRev);
    }
    if range.revision != 0 && range.revision < view.compact_revision {
        return Err(RequestError::Compacted);
    }
    Ok(())
}

fn run(txn: &mut WriteTxn<'_>, path: &Path<'_>) -> Result<TxnResult, StorageError> {
    let mut nested = path.nested.iter();
    let mut operations = Vec::with_capacity(path.ops.len());
    for op in path.ops {
        let result = match op.request.as_ref().expect("the request was checked") {
            Request::RequestRange(range) => OpResult::Range(txn.range(range)?),
            Request::RequestPut(put) => OpResult::Put(txn.put(put)?),
            Request::RequestDeleteRange(delete) => OpResult::DeleteRange(txn.delete_range(delete)?),
            Request::RequestTxn(_) => {
                let path = nested.next().expect("a path for each nested Txn");
                OpResult::Txn(run(txn, path)?)
            }
        };
        let is_txn = matches!(result, OpResult::Txn(_));
        let revision = if is_txn { 0 } else { txn.revision() };
        operations.push(TxnOpResult { revision, result });
    }
    Ok(TxnResult { succeeded: path.succeeded, operations })
}

/// Whether every live key in the compare's range satisfies the compare.
fn holds(txn: &WriteTxn<'_>, compare: &Compare) -> Result<bool, StorageError> {
    let view = txn.view();
    let mut no_limit = usize::MAX;
    let mut scan = CompareScan::at(view.revision);
    let result = scan.step(view, compare, &mut no_limit, |entry, _| {
        let kv = txn.read(entry.key())?.expect("the key is live");
        Ok(holds_for(compare, &Pair::decode(&kv).expect("we encoded this pair")))
    });
    Ok(result?.expect("a step without a limit is the last one"))
}

/// How far a compare has been evaluated.
#[derive(Debug)]
pub(crate) struct CompareScan {
    revision: i64,
    /// The key to continue with.
    next: Option<Vec<u8>>,
    /// Whether a live key was found.
    found: bool,
}

impl CompareScan {
    /// Begins a compare with the keys as they were at `revision`.
    pub(crate) fn at(revision: i64) -> Self {
        CompareScan { revision, next: None, found: false }
    }

    /// Visits up to `keys_left` keys, and subtracts the number of visited keys from `keys_left`. Returns whether every
    /// live key in the compare's range satisfies the compare, or `None` if there are more keys to visit.
    ///
    /// If the compare needs a key's value or lease, `passes` is called to evaluate the compare for that key.
    pub(crate) fn step<E>(
        &mut self,
        view: View<'_>,
        compare: &Compare,
        keys_left: &mut usize,
        mut passes: impl FnMut(&Entry, &KeyVersion) -> Result<bool, E>,
    ) -> Result<Option<bool>, E> {
        let start = self.next.take();
        let range = KeyRange::new(start.as_deref().unwrap_or(&compare.key), &compare.range_end);
        let traversal = Traversal { live_only: self.revision == view.revision, backwards: false };
        let mut result = Ok(Some(true));
        view.index.visit(range, traversal, |entry| {
            if *keys_left == 0 {
                self.next = Some(entry.key().to_vec());
                result = Ok(None);
                return ControlFlow::Break(());
            }
            *keys_left -= 1;
            let Some(version) = entry.live_at(self.revision) else {
                return ControlFlow::Continue(());
            };
            self.found = true;
            let passed = if needs_pair(compare) {
                passes(entry, &version)
            } else {
                Ok(holds_for(compare, &pair_without_value(&version)))
            };
            if let Ok(true) = passed {
                return ControlFlow::Continue(());
            }
            result = passed.map(Some);
            ControlFlow::Break(())
        });
        if !self.found && matches!(result, Ok(Some(true))) {
            // As in etcd, a missing key has no value, so every compare of its value fails. Its other fields are 0.
            let is_value = compare.target == i32::from(CompareTarget::Value);
            return Ok(Some(!is_value && holds_for(compare, &Pair::default())));
        }
        result
    }
}

/// Whether the compare needs the pair's value or lease, which are not in the index.
pub(crate) fn needs_pair(compare: &Compare) -> bool {
    match CompareTarget::try_from(compare.target) {
        Ok(CompareTarget::Value | CompareTarget::Lease) => true,
        Ok(CompareTarget::Version | CompareTarget::Create | CompareTarget::Mod) | Err(_) => false,
    }
}

fn pair_without_value(version: &KeyVersion) -> Pair<'static> {
    Pair {
        create_revision: version.create_revision,
        mod_revision: version.main,
        version: version.version,
        ..Pair::default()
    }
}

/// Whether `pair` satisfies the compare.
pub(crate) fn holds_for(compare: &Compare, pair: &Pair<'_>) -> bool {
    let wanted = compare.target_union.as_ref();
    // As in etcd, an operand that is missing or belongs to a different target counts as 0 or empty. An unknown target
    // always compares as equal.
    let order = match CompareTarget::try_from(compare.target) {
        Ok(CompareTarget::Version) => pair.version.cmp(&match wanted {
            Some(&TargetUnion::Version(version)) => version,
            _ => 0,
        }),
        Ok(CompareTarget::Create) => pair.create_revision.cmp(&match wanted {
            Some(&TargetUnion::CreateRevision(revision)) => revision,
            _ => 0,
        }),
        Ok(CompareTarget::Mod) => pair.mod_revision.cmp(&match wanted {
            Some(&TargetUnion::ModRevision(revision)) => revision,
            _ => 0,
        }),
        Ok(CompareTarget::Value) => pair.value.cmp(match wanted {
            Some(TargetUnion::Value(value)) => value,
            _ => b"",
        }),
        Ok(CompareTarget::Lease) => pair.lease.cmp(&match wanted {
            Some(&TargetUnion::Lease(lease)) => lease,
            _ => 0,
        }),
        Err(_) => Ordering::Equal,
    };
    match CompareResult::try_from(compare.result) {
        Ok(CompareResult::Equal) => order.is_eq(),
        Ok(CompareResult::Greater) => order.is_gt(),
        Ok(CompareResult::Less) => order.is_lt(),
        Ok(CompareResult::NotEqual) => order.is_ne(),
        // As in etcd, an unknown comparison succeeds.
        Err(_) => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Limits;
    use crate::kv::write::PendingWrites;
    use crate::level::{LATEST, Level, V0_5, V0_6};
    use crate::testing::put;

    fn compare(key: &'static str, result: CompareResult) -> Compare {
        let target = CompareTarget::Value.into();
        Compare { key: key.into(), target, result: result.into(), ..Compare::default() }
    }

    fn txn(compare: &[Compare], success: Vec<Request>, failure: Vec<Request>) -> TxnRequest {
        let ops =
            |all: Vec<Request>| all.into_iter().map(|it| RequestOp { request: Some(it) }).collect();
        TxnRequest { compare: compare.to_vec(), success: ops(success), failure: ops(failure) }
    }

    /// Runs a Txn that has only its free scans. Returns whether it fits, and the whole scans that it has cost.
    fn run_at(level: Level, request: &TxnRequest) -> (bool, u64) {
        let mut state = State::at_level(level);
        state.run(put("large", &"x".repeat(11 << 20)));
        let limits = Limits { scratch_bytes: 1 << 30, ..Limits::default() };
        state.reset_meter(Some(limits));
        let mut pending = PendingWrites::default();
        let refusal = execute(&mut WriteTxn::new(&mut state, &mut pending), request).unwrap().err();
        assert!(matches!(refusal, None | Some(RequestError::TooExpensive)), "{refusal:?}");
        (refusal.is_none(), state.meter.used().steps / (state.free_scan_steps() / 8))
    }

    #[test]
    fn txn_that_does_not_fit_is_refused_before_its_expensive_compares() {
        let scans = |count| vec![compare("large", CompareResult::NotEqual); count];
        let nested = |count| vec![Request::RequestTxn(txn(&scans(count), vec![], vec![]))];
        let by_value = RangeRequest {
            key: "large".into(),
            sort_order: 1,
            sort_target: 4,
            ..RangeRequest::default()
        };
        for request in [
            txn(&scans(9), vec![], vec![]),
            txn(&scans(4), nested(5), vec![]),
            txn(&scans(4), vec![Request::RequestRange(by_value); 5], vec![]),
        ] {
            assert_eq!(run_at(V0_5, &request), (false, 8));
            // Only the first compare has been charged.
            assert_eq!(run_at(V0_6, &request), (false, 1));
        }
        let guarded = [scans(1), vec![compare("missing", CompareResult::Equal)], scans(9)].concat();
        for request in [
            txn(&scans(8), vec![], vec![]),
            txn(&scans(1), nested(7), nested(7)),
            txn(&guarded, nested(9), nested(7)),
        ] {
            assert!(run_at(LATEST, &request).0);
        }
    }
}
