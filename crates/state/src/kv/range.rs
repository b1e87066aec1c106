//! Range requests, executed in bounded steps.
//!
//! ```text
//! State::range          plan the first keys: count, order, cached pairs            read lock
//! State::continue_plan  repeat until the plan is complete, at the same revision    read lock, each time
//! RangePlan::finish     read the missing pairs from the storage, sort by value     no lock
//! State::cache_pairs    cache these pairs if they are still the latest             write lock
//! ```
//! The first call completes the plan if the range is small. Otherwise the plan pins its revision, so that no compaction
//! deletes the records that the plan has yet to read.
//!
//! A response above the maximum message size is replaced by an error that reports the response's size. So once a plan
//! exceeds the limit, it drops the pairs it has collected and only adds up their sizes.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::check;
use super::encoded_kvs::{EncodedKvs, FetchedPair, put_pair};
use super::key_range::KeyRange;
use super::prefetch::Prefetcher;
use crate::compact::pins::Pin;
use crate::error::RequestError;
use crate::mvcc::entry::{Entry, KeyVersion};
use crate::mvcc::index::{Index, Traversal};
use crate::response::RangeResult;
use crate::revision::Revision;
use crate::{State, records};
use quorate_proto::etcdserverpb::RangeRequest;
use quorate_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_storage::{Backend, StorageError};

/// The maximum size of a response, as in etcd. gRPC clients that store message lengths as signed 32-bit integers cannot
/// accept larger messages. If a response is larger, the call is refused or the watch stream is canceled.
pub const RESPONSE_BYTES_MAX: usize = i32::MAX as usize;

/// A Range briefly releases the state's lock after collecting this many bytes of pairs.
pub const RANGE_STEP_BYTES_MAX: usize = 1024 * 1024;

/// A Range briefly releases the state's lock after this many keys.
pub const RANGE_STEP_KEYS_MAX: usize = 4096;

/// A Range at an earlier revision examines this many keys in one step to count by what has changed since. If more has, it
/// scans the whole range, for each page again.
const COUNT_KEYS_MAX: usize = 8 * RANGE_STEP_KEYS_MAX;

/// The index at a revision.
#[derive(Clone, Copy)]
pub(crate) struct View<'a> {
    pub(crate) index: &'a Index,
    /// The current revision. Inside a Txn that has already written a key, this is the revision of the Txn's writes.
    pub(crate) revision: i64,
    pub(crate) compact_revision: i64,
}

/// The limit for the size of a response.
#[derive(Debug, Clone, Copy)]
pub enum SizeLimit {
    /// If the pairs have more bytes than this, the response has to be refused.
    Refuse(usize),
    /// Stop once the pairs have at least this many bytes, and set `more`. This does not apply to pairs that have to be
    /// sorted first.
    Truncate(usize),
    /// Like `Truncate`, but does not count the keys of the range, because counting at an earlier revision may scan
    /// the whole range.
    TruncateUncounted(usize),
}

/// A Range whose response is being prepared.
#[derive(Debug)]
pub struct RangePlan {
    revision: i64,
    query: Query,
    stage: Stage,
    count: i64,
    /// Whether `count` is final. Otherwise it grows with every key that is scanned.
    is_counted: bool,
    more: bool,
    omits_leased: bool,
    /// The number of keys that were scanned so far.
    scanned_keys: usize,
    /// Keys that passed the filter and have yet to be sorted.
    items: Vec<SortItem>,
    kvs: EncodedKvs,
    /// The room in the value cache when the plan began.
    free_cache_bytes: usize,
    /// The response is truncated once its pairs have this many bytes.
    truncate_bytes: usize,
    pin: Option<Pin>,
}

/// The state of a plan.
#[derive(Debug)]
enum Stage {
    /// Scanning the keys of this range.
    Scan(Remaining),
    /// The keys are sorted, and their pairs are being encoded. Holds the position of the next item to encode.
    Encode(usize),
    /// Nothing more is needed from the index.
    Complete,
}

/// The keys that have yet to be scanned.
#[derive(Debug)]
struct Remaining {
    start: Vec<u8>,
    end: Option<Vec<u8>>,
}

/// A key that has yet to be sorted.
#[derive(Debug)]
struct SortItem {
    key: Box<[u8]>,
    version: KeyVersion,
}

impl State {
    /// Plans the response to `request`; the module documentation describes the next steps.
    ///
    /// The revision for the response's header is [`State::revision`] at the time of this call.
    pub fn range(&self, request: &RangeRequest) -> Result<RangePlan, RequestError> {
        self.range_within(request, SizeLimit::Refuse(RESPONSE_BYTES_MAX))
    }

    /// Like [`State::range`], with a limit for the size of the response.
    pub fn range_within(
        &self,
        request: &RangeRequest,
        limit: SizeLimit,
    ) -> Result<RangePlan, RequestError> {
        RangePlan::new(self.view(), request, limit).map(|plan| self.pin_plan(plan))
    }

    /// Like [`State::range_within`], but leaves out the keys with a lease, and also reads retained history.
    pub fn retained_range(
        &self,
        request: &RangeRequest,
        limit: SizeLimit,
    ) -> Result<RangePlan, RequestError> {
        check::range(request)?;
        let view = View { compact_revision: 0, ..self.view() };
        let revision = read_revision(view, request.revision)?;
        let range = KeyRange::new(&request.key, &request.range_end);
        self.horizon(range).check(revision)?;
        let mut plan =
            RangePlan { omits_leased: true, ..RangePlan::empty(revision, request, limit) };
        plan.scan(view, range);
        Ok(self.pin_plan(plan))
    }

    /// Keeps the revision of `plan` readable until the plan is finished.
    pub(crate) fn pin_plan(&self, mut plan: RangePlan) -> RangePlan {
        if !plan.is_cached() {
            plan.pin = Some(self.pins.pin(plan.revision));
        }
        plan
    }

    /// Whether `plan` was created by this state. False if a snapshot has since replaced the state that created the
    /// plan.
    pub fn owns_plan(&self, plan: &RangePlan) -> bool {
        plan.pin.as_ref().is_some_and(|pin| pin.belongs_to(&self.pins))
    }

    /// Continues an incomplete plan.
    ///
    /// The plan must have been created by this state (see [`State::owns_plan`]), because a different state may have
    /// compacted the keys that the plan has yet to scan.
    pub fn continue_plan(&self, plan: &mut RangePlan) {
        assert!(self.owns_plan(plan), "an incomplete plan is pinned");
        plan.step(self.view());
    }

    /// Caches pairs that were read from the storage.
    pub fn cache_pairs(&mut self, pairs: Vec<FetchedPair>) {
        for pair in pairs {
            self.index.cache_pair(pair.revision, &pair.kv);
        }
        self.index.evict();
    }
}

impl RangePlan {
    /// Plans the first step.
    pub(crate) fn new(
        view: View<'_>,
        request: &RangeRequest,
        limit: SizeLimit,
    ) -> Result<Self, RequestError> {
        check::range(request)?;
        let revision = read_revision(view, request.revision)?;
        Ok(RangePlan::at(view, revision, request, limit))
    }

    /// Plans the first step of a valid request at `revision`, which must be readable.
    pub(crate) fn at(
        view: View<'_>,
        revision: i64,
        request: &RangeRequest,
        limit: SizeLimit,
    ) -> Self {
        let range = KeyRange::new(&request.key, &request.range_end);
        let mut plan = RangePlan::empty(revision, request, limit);
        plan.free_cache_bytes = view.index.free_cache_bytes();
        if !plan.is_counted {
            let mut budget = COUNT_KEYS_MAX;
            let count = view.index.count_at(range, revision, &mut budget);
            plan.scanned_keys = COUNT_KEYS_MAX - budget;
            plan.is_counted = count.is_some();
            plan.count = count.unwrap_or(0);
            if count.is_some_and(|count| count == 0 || plan.query.count_only) {
                return plan;
            }
        }
        plan.scan(view, range);
        plan
    }

    /// A plan that has neither counted nor scanned any keys.
    fn empty(revision: i64, request: &RangeRequest, limit: SizeLimit) -> Self {
        let (bytes_max, truncate_bytes, counts) = match limit {
            SizeLimit::Refuse(bytes_max) => (bytes_max, usize::MAX, true),
            SizeLimit::Truncate(bytes) => (RESPONSE_BYTES_MAX, bytes.max(1), true),
            SizeLimit::TruncateUncounted(bytes) => (RESPONSE_BYTES_MAX, bytes.max(1), false),
        };
        RangePlan {
            revision,
            query: Query::new(request),
            stage: Stage::Complete,
            count: 0,
            is_counted: !counts,
            more: false,
            omits_leased: false,
            scanned_keys: 0,
            items: Vec::new(),
            kvs: EncodedKvs::new(bytes_max),
            free_cache_bytes: 0,
            truncate_bytes,
            pin: None,
        }
    }

    /// Lowers the size limit of the response to `bytes_max`.
    pub fn limit_bytes(&mut self, bytes_max: usize) {
        self.kvs.limit_bytes(bytes_max);
    }

    /// The number of keys that were scanned so far.
    pub(crate) fn scanned_keys(&self) -> usize {
        self.scanned_keys
    }

    /// The size of the pairs that were collected so far.
    pub(crate) fn bytes_len(&self) -> usize {
        self.kvs.bytes_len()
    }

    /// The approximate memory of the plan: its pairs, and the keys that have yet to be sorted.
    pub fn memory_bytes(&self) -> usize {
        let key_bytes = self.items.last().map_or(0, |item| item.key.len());
        self.kvs.bytes_len() + self.items.len() * (size_of::<SortItem>() + key_bytes)
    }

    /// Whether the plan is complete. If not, call [`State::continue_plan`].
    pub fn is_complete(&self) -> bool {
        matches!(self.stage, Stage::Complete)
    }

    /// Whether the plan is complete and [`RangePlan::finish`] will not read from the storage.
    pub fn is_cached(&self) -> bool {
        self.is_complete() && self.kvs.is_cached()
    }

    /// Completes the response with the pairs that are not cached. May block on the storage.
    pub fn finish(self, backend: &dyn Backend) -> Result<RangeResult, StorageError> {
        self.finish_with_fetched(backend).map(|(result, _)| result)
    }

    /// Like [`RangePlan::finish`], and also returns pairs that were read, for [`State::cache_pairs`].
    pub fn finish_with_fetched(
        self,
        backend: &dyn Backend,
    ) -> Result<(RangeResult, Vec<FetchedPair>), StorageError> {
        let mut prefetcher = Prefetcher::start(backend, self.kvs.uncached());
        self.finish_with(|revision| {
            prefetcher.advance();
            records::read(backend, revision)
        })
    }

    /// Completes the response. `fetch` reads the value of a record.
    pub(crate) fn finish_with(
        mut self,
        fetch: impl FnMut(Revision) -> Result<Bytes, StorageError>,
    ) -> Result<(RangeResult, Vec<FetchedPair>), StorageError> {
        assert!(self.is_complete(), "the plan is complete");
        let fetched = self.kvs.fill(self.free_cache_bytes, fetch)?;
        let omitted_bytes = self.kvs.omitted_bytes();
        match self.query.order {
            Order::By { target: SortTarget::Value, descending } if omitted_bytes == 0 => {
                self.kvs.sort_by_value(descending, self.query.limit, self.query.keys_only)?;
            }
            Order::By { .. } | Order::Key { .. } => {}
        }
        let len = self.kvs.len();
        let kvs = self.kvs.into_bytes();
        Ok((RangeResult { kvs, len, count: self.count, more: self.more, omitted_bytes }, fetched))
    }

    /// Executes the next step.
    pub(crate) fn step(&mut self, view: View<'_>) {
        match std::mem::replace(&mut self.stage, Stage::Complete) {
            Stage::Scan(Remaining { start, end }) => {
                self.scan(view, KeyRange::Span { start: &start, end: end.as_deref() });
            }
            Stage::Encode(from) => self.encode(view, from),
            Stage::Complete => {}
        }
    }

    /// Scans the keys of `range` until the response is complete or the step's limit is reached.
    fn scan(&mut self, view: View<'_>, range: KeyRange<'_>) {
        let backwards = self.query.order == Order::Key { backwards: true };
        let traversal = Traversal { backwards, live_only: self.revision == view.revision };
        let mut stopped = None;
        let mut keys = 0;
        let bytes_max = self.kvs.bytes_len() + RANGE_STEP_BYTES_MAX;
        view.index.visit(range, traversal, |entry| {
            if keys == RANGE_STEP_KEYS_MAX || self.kvs.bytes_len() >= bytes_max {
                stopped = Some(entry.key().to_vec());
                return ControlFlow::Break(());
            }
            keys += 1;
            self.add(entry)
        });
        self.scanned_keys += keys;
        match (stopped, range) {
            (Some(key), KeyRange::Span { start, end }) => {
                let mut remaining = Remaining { start: key, end: end.map(<[u8]>::to_vec) };
                if backwards {
                    remaining.start.push(0);
                    remaining = Remaining { start: start.to_vec(), end: Some(remaining.start) };
                }
                self.stage = Stage::Scan(remaining);
            }
            (None, _) | (Some(_), KeyRange::Key(_)) => self.sort(view),
        }
    }

    /// Adds a key to the response if it is live, passes the filter and is within the limit. Breaks if no more keys are
    /// needed.
    fn add(&mut self, entry: &Entry) -> ControlFlow<()> {
        let version = entry.live_at(self.revision);
        let Some(version) = version.filter(|it| !(self.omits_leased && it.has_lease())) else {
            return ControlFlow::Continue(());
        };
        let full = if self.is_counted {
            ControlFlow::Break(())
        } else {
            self.count += 1;
            ControlFlow::Continue(())
        };
        if self.query.count_only || !self.query.filter.passes(&version) {
            return ControlFlow::Continue(());
        }
        match self.query.order {
            Order::Key { .. } if self.is_full() => {
                self.more = true;
                return full;
            }
            Order::Key { .. } => self.push(entry.key(), &version, Some(entry)),
            Order::By { .. } if self.items.len() == self.query.items_max => return full,
            Order::By { .. } => {
                self.items.push(SortItem { key: entry.key().into(), version });
            }
        }
        ControlFlow::Continue(())
    }

    fn is_full(&self) -> bool {
        self.kvs.len() == self.query.limit || self.kvs.bytes_len() >= self.truncate_bytes
    }

    /// Sorts the scanned keys and truncates them to the limit. A sort by value is deferred until the values have been
    /// read.
    fn sort(&mut self, view: View<'_>) {
        let Order::By { target, descending } = self.query.order else {
            return;
        };
        self.more = self.items.len() > self.query.limit;
        let rank: fn(&SortItem) -> i64 = match target {
            SortTarget::Version => |item| item.version.version,
            SortTarget::Create => |item| item.version.create_revision,
            SortTarget::Mod => |item| item.version.main,
            SortTarget::Key | SortTarget::Value => |_| 0,
        };
        // Both sorts are stable: items of equal rank stay in key order.
        if descending {
            self.items.sort_by_key(|item| std::cmp::Reverse(rank(item)));
        } else {
            self.items.sort_by_key(rank);
        }
        if target != SortTarget::Value {
            self.items.truncate(self.query.limit);
        }
        self.encode(view, 0);
    }

    /// Encodes the pairs of the sorted keys.
    fn encode(&mut self, view: View<'_>, from: usize) {
        let items = std::mem::take(&mut self.items);
        let bytes_max = self.kvs.bytes_len() + RANGE_STEP_BYTES_MAX;
        let mut next = from;
        for item in items.iter().skip(from).take(RANGE_STEP_KEYS_MAX) {
            if self.kvs.bytes_len() >= bytes_max {
                break;
            }
            self.push(&item.key, &item.version, view.index.get(&item.key));
            next += 1;
        }
        if next < items.len() {
            self.stage = Stage::Encode(next);
            self.items = items;
        }
    }

    /// Appends a pair, or a placeholder if it is not cached.
    fn push(&mut self, key: &[u8], version: &KeyVersion, entry: Option<&Entry>) {
        // As in etcd, a response without values has no leases either. Such a response is built from the index alone,
        // and the index does not store leases.
        if self.query.keys_only && !self.query.is_by_value() {
            return self.kvs.push_key(key, version);
        }
        let same = |entry: &&Entry| entry.latest().revision() == version.revision();
        match entry.filter(same).and_then(Entry::cached) {
            Some(kv) => self.kvs.push(kv),
            None => self.kvs.push_placeholder(version),
        }
    }
}

/// The current encoded pair of `key`. `fetch` reads the value of a record.
pub(crate) fn read_with(
    view: View<'_>,
    key: &[u8],
    fetch: impl FnOnce(Revision) -> Result<Bytes, StorageError>,
) -> Result<Option<Bytes>, StorageError> {
    let entry = view.index.get(key).filter(|entry| entry.latest().is_live());
    let Some(entry) = entry else {
        return Ok(None);
    };
    if let Some(kv) = entry.cached() {
        return Ok(Some(Bytes::copy_from_slice(kv)));
    }
    let revision = entry.latest().revision();
    put_pair(&fetch(revision)?, revision).map(Some)
}

/// Returns the revision at which the request is executed. Fails if the requested revision cannot be read.
fn read_revision(view: View<'_>, revision: i64) -> Result<i64, RequestError> {
    if revision > view.revision {
        return Err(RequestError::FutureRev);
    }
    let revision = if revision <= 0 { view.revision } else { revision };
    if revision < view.compact_revision {
        return Err(RequestError::Compacted);
    }
    Ok(revision)
}

/// The options of a request, other than its keys and its revision.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Query {
    order: Order,
    filter: Filter,
    /// The maximum number of pairs in the response.
    limit: usize,
    /// The maximum number of keys that are collected to be sorted.
    items_max: usize,
    keys_only: bool,
    pub(crate) count_only: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Order {
    /// Key order, the order of the index: the scan ends at the limit.
    Key { backwards: bool },
    /// All keys are collected and then sorted.
    By { target: SortTarget, descending: bool },
}

impl Query {
    pub(crate) fn new(request: &RangeRequest) -> Self {
        let limit = usize::try_from(request.limit).ok().filter(|&limit| limit > 0);
        let limit = limit.unwrap_or(usize::MAX);
        let filter = Filter::new(request);
        let mut items_max = usize::MAX;
        let order = match (request.sort_order(), request.sort_target()) {
            (SortOrder::None | SortOrder::Ascend, SortTarget::Key) => {
                Order::Key { backwards: false }
            }
            (SortOrder::Descend, SortTarget::Key) => Order::Key { backwards: true },
            (SortOrder::None, target) => {
                // As in etcd, a request with a sort target but no sort order applies the limit in key order, before
                // sorting. So the sort covers only the keys within the limit and one extra key. The extra key shows
                // whether `more` must be set.
                if filter.is_open() {
                    items_max = limit.saturating_add(1);
                }
                Order::By { target, descending: false }
            }
            (SortOrder::Ascend, target) => Order::By { target, descending: false },
            (SortOrder::Descend, target) => Order::By { target, descending: true },
        };
        let keys_only = request.keys_only;
        let count_only = request.count_only;
        Query { order, filter, limit, items_max, keys_only, count_only }
    }

    pub(crate) fn is_by_value(&self) -> bool {
        matches!(self.order, Order::By { target: SortTarget::Value, .. })
    }

    /// Whether the scanned keys have to be sorted.
    pub(crate) fn is_sorted(&self) -> bool {
        matches!(self.order, Order::By { .. })
    }

    pub(crate) fn is_backwards(&self) -> bool {
        self.order == Order::Key { backwards: true }
    }

    /// The number of live keys after which no more pairs are collected.
    pub(crate) fn scanned_max(&self) -> usize {
        match self.order {
            Order::Key { .. } if self.filter.is_open() => self.limit,
            Order::Key { .. } => usize::MAX,
            Order::By { .. } => self.items_max,
        }
    }

    /// The maximum number of pairs that are read for the response.
    pub(crate) fn pairs_max(&self) -> usize {
        if self.count_only {
            0
        } else if self.is_by_value() {
            self.items_max
        } else if self.keys_only {
            0
        } else {
            self.limit
        }
    }
}

/// Limits for the revisions of a pair.
#[derive(Debug, Clone, Copy)]
struct Filter {
    mod_min: i64,
    mod_max: i64,
    create_min: i64,
    create_max: i64,
}

impl Filter {
    /// As in etcd, a limit of 0 means no limit.
    fn new(request: &RangeRequest) -> Self {
        let or = |bound, none| if bound == 0 { none } else { bound };
        Filter {
            mod_min: or(request.min_mod_revision, i64::MIN),
            mod_max: or(request.max_mod_revision, i64::MAX),
            create_min: or(request.min_create_revision, i64::MIN),
            create_max: or(request.max_create_revision, i64::MAX),
        }
    }

    fn passes(&self, version: &KeyVersion) -> bool {
        (self.mod_min..=self.mod_max).contains(&version.main)
            && (self.create_min..=self.create_max).contains(&version.create_revision)
    }

    fn is_open(&self) -> bool {
        (self.mod_min, self.create_min) == (i64::MIN, i64::MIN)
            && (self.mod_max, self.create_max) == (i64::MAX, i64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{Options, Position, Response, testing};
    use quorate_proto::etcdserverpb::PutRequest;
    use quorate_proto::quorate::command::{Command, command::Body};
    use quorate_storage::memory::Memory;

    fn state_of_one() -> State {
        let options = Options { value_cache_bytes: 0 };
        let mut state = State::latest_in(Arc::new(Memory::new()), options);
        let put = PutRequest { key: "a".into(), value: "1".into(), ..PutRequest::default() };
        let commands = [Command::from(Body::Put(put))];
        state.run_entry(Position { index: 1, term: 1, leader: 1 }, 0, &commands).unwrap();
        state
    }

    fn put(state: &mut State, index: u64, key: &str, value_bytes: usize) {
        let value = vec![b'v'; value_bytes].into();
        let put = PutRequest { key: key.to_owned().into(), value, ..PutRequest::default() };
        apply(state, index, Body::Put(put));
    }

    fn apply(state: &mut State, index: u64, body: Body) -> Response {
        let at = Position { index, term: 1, leader: 1 };
        let mut applied = state.run_entry(at, 0, &[Command::from(body)]).unwrap();
        applied.pop().unwrap().outcome.unwrap()
    }

    fn read(state: &State, request: &RangeRequest, limit: SizeLimit) -> RangeResult {
        let mut plan = state.range_within(request, limit).unwrap();
        while !plan.is_complete() {
            state.continue_plan(&mut plan);
        }
        plan.finish(&**state.backend()).unwrap()
    }

    /// Regression: each page counted all later keys, so a paged read took quadratic time once any key had changed.
    #[test]
    fn page_at_an_earlier_revision_examines_only_what_has_changed() {
        let mut state = State::latest();
        let keys = COUNT_KEYS_MAX + 1000;
        let change_all = |state: &mut State, step: usize, change: fn(&str) -> Command| {
            let commands = (0..keys).step_by(step).map(|at| change(&format!("k{at:06}")));
            for commands in Vec::from_iter(commands).chunks(1000) {
                state.run_at(0, commands);
            }
        };
        change_all(&mut state, 1, |key| testing::put(key, ""));
        let page = RangeRequest {
            key: "k000010".into(),
            range_end: "l".into(),
            revision: state.revision(),
            limit: 10,
            ..RangeRequest::default()
        };
        let expected = read(&state, &page, SizeLimit::Refuse(usize::MAX));
        assert_eq!(expected.count, keys as i64 - 10);
        change_all(&mut state, 10_000, testing::delete);
        change_all(&mut state, 7000, |key| testing::put(&format!("{key}+"), ""));
        assert!(state.range(&page).unwrap().scanned_keys() < 1000);
        assert_eq!(read(&state, &page, SizeLimit::Refuse(usize::MAX)), expected);
        change_all(&mut state, 20, testing::delete);
        assert!(!state.range(&page).unwrap().is_complete(), "too much has changed for one step");
        assert_eq!(read(&state, &page, SizeLimit::Refuse(usize::MAX)), expected);
    }

    /// Regression: the whole store was collected in memory before its size was checked.
    #[test]
    fn oversized_response_has_no_pairs_but_their_size() {
        for value_cache_bytes in [0, 1 << 20] {
            let options = Options { value_cache_bytes };
            let mut state = State::latest_in(Arc::new(Memory::new()), options);
            for (index, key) in ["a", "b", "c", "d"].iter().enumerate() {
                put(&mut state, index as u64 + 1, key, 1000);
            }
            let all = RangeRequest { key: "a".into(), range_end: "z".into(), ..Default::default() };
            let whole = read(&state, &all, SizeLimit::Refuse(usize::MAX));
            let bytes = whole.kvs.len();
            assert_eq!(read(&state, &all, SizeLimit::Refuse(bytes)), whole);
            let by_value = SortTarget::Value.into();
            for sort_target in [all.sort_target, SortTarget::Mod.into(), by_value] {
                let request = RangeRequest { sort_target, ..all.clone() };
                let mut plan = state.range_within(&request, SizeLimit::Refuse(bytes - 1)).unwrap();
                while !plan.is_complete() {
                    state.continue_plan(&mut plan);
                }
                assert!(
                    plan.is_cached(),
                    "nothing is read from the storage for a refused response"
                );
                let result = plan.finish(&**state.backend()).unwrap();
                assert_eq!((result.kvs.len(), result.omitted_bytes), (0, bytes));
                assert_eq!((result.count, result.len), (4, 4));
            }
            let part = read(&state, &all, SizeLimit::Truncate(bytes / 2));
            assert_eq!((part.len, part.more, part.count, part.omitted_bytes), (2, true, 4, 0));
            let part = read(&state, &all, SizeLimit::Truncate(0));
            assert_eq!((part.len, part.more), (1, true));
            let part = read(&state, &all, SizeLimit::Truncate(bytes));
            assert_eq!(part, whole);
            // Later pages are read without counting keys, at the current revision and at an earlier one.
            let revision = state.revision();
            put(&mut state, 5, "e", 1);
            for revision in [0, revision] {
                let request = RangeRequest { revision, ..all.clone() };
                let part = read(&state, &request, SizeLimit::TruncateUncounted(bytes / 2));
                assert_eq!((part.len, part.more, part.count), (2, true, 0));
            }
        }
    }

    /// Regression: after a later snapshot had replaced the state, a plan continued in the new state, and missed the
    /// keys that the new state had compacted.
    #[test]
    fn plan_belongs_to_one_state() {
        let state = state_of_one();
        let replacement = state_of_one();
        let request = RangeRequest { key: "a".into(), ..RangeRequest::default() };
        let plan = state.range(&request).unwrap();
        assert!(!plan.is_cached());
        assert!(state.owns_plan(&plan));
        assert!(!replacement.owns_plan(&plan));
    }
}
