//! Read-only Txns, executed in bounded steps at one revision.
//!
//! [`State::plan_txn`] evaluates the compares and then plans the reads of the selected branch. Each call examines a
//! limited number of keys, so that a Txn with large ranges does not delay writes. If the compares need pairs that are
//! not cached, [`TxnRead::test_unread`] reads those pairs from the storage between two steps.

use std::convert::Infallible;

use super::check;
use super::encoded_kvs::{FetchedPair, put_pair};
use super::range::{RANGE_STEP_BYTES_MAX, RANGE_STEP_KEYS_MAX, RangePlan, SizeLimit, View};
use super::txn::{CompareScan, check_range, holds_for, is_read_only, ranges};
use crate::compact::pins::Pin;
use crate::error::RequestError;
use crate::mvcc::entry::{Entry, KeyVersion};
use crate::mvcc::record::Pair;
use crate::revision::Revision;
use crate::{State, records};
use quorate_proto::etcdserverpb::TxnRequest;
use quorate_storage::{Backend, StorageError};

/// The progress of a read-only Txn.
#[derive(Debug)]
pub struct TxnRead {
    /// The revision of all compares and reads.
    revision: i64,
    /// Whether no compare has failed yet.
    succeeded: bool,
    /// The number of compares that have been evaluated.
    compared: usize,
    /// The progress of the next compare.
    scan: CompareScan,
    /// Pairs that are not cached, each with the index of the compare that needs it.
    unread: Vec<(usize, Revision)>,
    /// The reads that have been planned.
    ranges: Vec<RangePlan>,
    /// Keeps the revision readable. It is set only if the Txn needs more than one step.
    pin: Option<Pin>,
}

/// The selected branch and its reads.
#[derive(Debug)]
pub struct TxnPlan {
    /// Whether all compares succeeded.
    pub succeeded: bool,
    /// The revision of all reads.
    pub revision: i64,
    /// One plan for each operation.
    pub ranges: Vec<RangePlan>,
}

impl State {
    /// Begins a read-only Txn at the current revision.
    ///
    /// # Errors
    /// If the request is invalid.
    pub fn begin_txn(&self, request: &TxnRequest) -> Result<TxnRead, RequestError> {
        assert!(is_read_only(request), "a Txn that writes goes through the log");
        check::txn(request, usize::MAX)?;
        Ok(TxnRead {
            revision: self.revision(),
            succeeded: true,
            compared: 0,
            scan: CompareScan::at(self.revision()),
            unread: Vec::new(),
            ranges: Vec::new(),
            pin: None,
        })
    }

    /// Whether `read` was started on this state. False if a snapshot has since replaced the state on which it was
    /// started.
    pub fn owns_txn(&self, read: &TxnRead) -> bool {
        read.pin.as_ref().is_some_and(|pin| pin.belongs_to(&self.pins))
    }

    /// Executes the next step of `read`, whose response has at most `bytes_max` bytes.
    ///
    /// If the result is `None`, call [`TxnRead::test_unread`]. Then call this method again, provided that
    /// [`State::owns_txn`] is still true.
    ///
    /// # Errors
    /// If the request is refused.
    pub fn plan_txn(
        &self,
        read: &mut TxnRead,
        request: &TxnRequest,
        bytes_max: usize,
    ) -> Result<Option<TxnPlan>, RequestError> {
        let view = View { revision: read.revision, ..self.view() };
        if !read.compare(self.view(), request) {
            return Ok(self.pause(read));
        }
        let branch = if read.succeeded { &request.success } else { &request.failure };
        let mut keys = 0;
        let mut bytes = 0;
        for range in ranges(branch).skip(read.ranges.len()) {
            if keys >= RANGE_STEP_KEYS_MAX || bytes >= RANGE_STEP_BYTES_MAX {
                return Ok(self.pause(read));
            }
            check_range(view, range)?;
            let revision = if range.revision > 0 { range.revision } else { read.revision };
            let plan = RangePlan::at(self.view(), revision, range, SizeLimit::Refuse(bytes_max));
            keys += plan.scanned_keys();
            bytes += plan.bytes_len();
            read.ranges.push(self.pin_plan(plan));
        }
        let ranges = std::mem::take(&mut read.ranges);
        Ok(Some(TxnPlan { succeeded: read.succeeded, revision: read.revision, ranges }))
    }

    /// Keeps the revision of `read` readable until the next step.
    fn pause(&self, read: &mut TxnRead) -> Option<TxnPlan> {
        read.pin.get_or_insert_with(|| self.pins.pin(read.revision));
        None
    }
}

impl TxnRead {
    /// The approximate memory of the reads that have been planned.
    pub fn memory_bytes(&self) -> usize {
        self.ranges.iter().map(RangePlan::memory_bytes).sum()
    }

    /// Evaluates compares until a step's limit is reached. Returns whether the branch is selected.
    fn compare(&mut self, view: View<'_>, request: &TxnRequest) -> bool {
        let mut keys_left = RANGE_STEP_KEYS_MAX;
        while self.succeeded
            && let Some(compare) = request.compare.get(self.compared)
        {
            let test = |entry: &Entry, version: &KeyVersion| -> Result<bool, Infallible> {
                let revision = version.revision();
                let cached = entry.cached().filter(|_| entry.latest().revision() == revision);
                let Some(kv) = cached else {
                    self.unread.push((self.compared, revision));
                    return Ok(true);
                };
                Ok(holds_for(compare, &Pair::decode(kv).expect("we encoded this pair")))
            };
            match self.scan.step(view, compare, &mut keys_left, test) {
                Ok(Some(holds)) => self.succeeded = holds,
                Ok(None) => return false,
            }
            self.compared += 1;
            self.scan = CompareScan::at(self.revision);
        }
        if !self.succeeded {
            self.unread.clear();
        }
        self.unread.is_empty()
    }

    /// Reads the uncached pairs that the compares need, and evaluates the compares on them. May block on the storage.
    ///
    /// Returns pairs for [`State::cache_pairs`].
    ///
    /// # Errors
    /// When the storage fails.
    pub fn test_unread(
        &mut self,
        backend: &dyn Backend,
        request: &TxnRequest,
    ) -> Result<Vec<FetchedPair>, StorageError> {
        let mut fetched = Vec::new();
        let mut bytes = 0;
        for (compare, revision) in self.unread.drain(..) {
            let kv = put_pair(&records::read(backend, revision)?, revision)?;
            let pair = Pair::decode(&kv).expect("we encoded this pair");
            self.succeeded = holds_for(&request.compare[compare], &pair);
            bytes += kv.len();
            if bytes <= RANGE_STEP_BYTES_MAX {
                fetched.push(FetchedPair { revision, kv });
            }
            if !self.succeeded {
                break;
            }
        }
        Ok(fetched)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{CompactStep, Options, Position};
    use quorate_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
    use quorate_proto::etcdserverpb::{CompactionRequest, Compare, PutRequest, RangeRequest};
    use quorate_proto::etcdserverpb::{RequestOp, request_op::Request};
    use quorate_proto::quorate::command::{Command, command::Body};
    use quorate_storage::memory::Memory;

    fn put(key: &str, value: &'static str) -> Command {
        let key = key.to_owned().into();
        Command::from(Body::Put(PutRequest { key, value: value.into(), ..PutRequest::default() }))
    }

    fn plan(state: &State, request: &TxnRequest) -> TxnPlan {
        let mut read = state.begin_txn(request).unwrap();
        loop {
            if let Some(plan) = state.plan_txn(&mut read, request, usize::MAX).unwrap() {
                return plan;
            }
            read.test_unread(&**state.backend(), request).unwrap();
        }
    }

    fn apply(state: &mut State, index: u64, commands: &[Command]) {
        state.run_entry(Position { index, term: 1, leader: 1 }, 0, commands).unwrap();
    }

    /// Regression: the read failed with "no record at revision".
    #[test]
    fn compared_value_survives_compaction_until_it_is_read() {
        let memory = Arc::new(Memory::new());
        let mut state = State::latest_in(memory.clone(), Options { value_cache_bytes: 0 });
        apply(&mut state, 1, &[put("k", "old")]);
        let compare = Compare {
            key: "k".into(),
            target: CompareTarget::Value.into(),
            target_union: Some(TargetUnion::Value("old".into())),
            ..Compare::default()
        };
        let request = TxnRequest { compare: vec![compare], ..TxnRequest::default() };
        let mut read = state.begin_txn(&request).unwrap();
        let plan = state.plan_txn(&mut read, &request, usize::MAX).unwrap();
        assert!(plan.is_none(), "no value is in memory");

        let compact = CompactionRequest { revision: 3, physical: true };
        apply(&mut state, 2, &[put("k", "new"), Command::from(Body::Compact(compact))]);
        let mut steps = std::iter::repeat_with(|| state.compact_step(10).unwrap());
        assert_eq!(steps.find(|step| *step != CompactStep::More), Some(CompactStep::Pinned));
        assert_eq!(read.test_unread(&*memory, &request).unwrap().len(), 1);
        let plan = state.plan_txn(&mut read, &request, usize::MAX).unwrap().unwrap();
        assert!(plan.succeeded);
    }

    /// Regression: one compare had already failed when a second compare read its pair from the storage and succeeded.
    /// The success overwrote the failure.
    #[test]
    fn failed_compare_is_final() {
        let memory = Arc::new(Memory::new());
        let mut state = State::latest_in(memory.clone(), Options { value_cache_bytes: 0 });
        let keys: Vec<_> =
            (0..=RANGE_STEP_KEYS_MAX).map(|key| put(&format!("k{key}"), "v")).collect();
        apply(&mut state, 1, &keys);
        let compare = |target, operand| Compare {
            key: "k0".into(),
            target: i32::from(target),
            target_union: Some(operand),
            ..Compare::default()
        };
        let all = || RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
        let read = |range| RequestOp { request: Some(Request::RequestRange(range)) };
        let request = TxnRequest {
            compare: vec![
                compare(CompareTarget::Value, TargetUnion::Value("v".into())),
                compare(CompareTarget::Version, TargetUnion::Version(999)),
            ],
            success: vec![],
            failure: vec![read(all()), read(all())],
        };
        let plan = plan(&state, &request);
        assert!(!plan.succeeded);
        assert_eq!(plan.ranges.len(), 2);
    }

    /// Regression: all compares were evaluated in one step, and writes waited for them.
    #[test]
    fn steps_see_one_revision() {
        let memory = Arc::new(Memory::new());
        let options = Options { value_cache_bytes: 1 << 20 };
        let mut state = State::latest_in(memory.clone(), options);
        let keys = 3 * RANGE_STEP_KEYS_MAX / 2;
        let puts: Vec<_> = (0..keys).map(|key| put(&format!("k{key:06}"), "v")).collect();
        apply(&mut state, 1, &puts);
        let revision = state.revision();
        let whole = |target, operand| Compare {
            key: "k".into(),
            range_end: "l".into(),
            result: CompareResult::Less.into(),
            target: i32::from(target),
            target_union: Some(operand),
        };
        let range = RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
        let request = TxnRequest {
            compare: vec![
                whole(CompareTarget::Mod, TargetUnion::ModRevision(revision + 1)),
                whole(CompareTarget::Value, TargetUnion::Value("w".into())),
            ],
            success: vec![RequestOp { request: Some(Request::RequestRange(range)) }],
            ..TxnRequest::default()
        };
        let mut read = state.begin_txn(&request).unwrap();
        let mut steps = 0;
        let plan = loop {
            if let Some(plan) = state.plan_txn(&mut read, &request, usize::MAX).unwrap() {
                break plan;
            }
            assert!(state.owns_txn(&read));
            steps += 1;
            // Each write would make a compare fail or add a key.
            let added = format!("k{:06}", keys + steps);
            apply(&mut state, 1 + steps as u64, &[put("k000000", "x"), put(&added, "x")]);
            read.test_unread(&*memory, &request).unwrap();
        };
        assert!(steps >= 3, "{steps} steps for two compares");
        assert!(plan.succeeded);
        assert_eq!(plan.revision, revision);
        let mut range = plan.ranges.into_iter().next().unwrap();
        while !range.is_complete() {
            state.continue_plan(&mut range);
        }
        assert_eq!(range.finish(&*memory).unwrap().count, keys as i64);
    }
}
