//! The write transaction: all its changes happen at one revision.
//!
//! Put, DeleteRange, Txn and lease revocation use this transaction. Writes cannot be undone, so all checks come before
//! the first write. The size of the response is not known at that point. So, as in etcd, a write whose response exceeds
//! the maximum message size takes effect, although the client gets only an error.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::event::{Event, EventKind};
use super::key_range::KeyRange;
use super::partial::{self, PART_KEY_BYTES, PART_RECORDS};
use super::range::RESPONSE_BYTES_MAX;
use super::range::{RangePlan, SizeLimit, View, read_with};
use crate::State;
use crate::digest::{EntryDigest, Subject};
use crate::error::RequestError;
use crate::legacy;
use crate::mvcc::entry::KeyVersion;
use crate::mvcc::index::{IndexWrite, Traversal};
use crate::mvcc::record::{self, Pair, Record};
use crate::records::Layout;
use crate::response::{DeleteRangeResult, LeaseExpireResult, PutResult, RangeResult};
use crate::revision::Revision;
use crate::schema;
use quorate_proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest};
use quorate_proto::quorate::command::LeaseExpire;
use quorate_storage::{Batch, StorageError};

/// The size of the keys that a deletion looks up in the index at a time.
const DELETE_BATCH_BYTES: usize = 32 * 1024;

/// A transaction that changes more keys than this produces no events, because the events would take several times as
/// much memory as the keys.
const EVENTS_MAX: usize = 20_000;

/// Nor do deletions produce events once those of their log entry take this much memory.
const DELETE_EVENTS_BYTES_MAX: usize = 8 << 20;

/// The maximum size of a response that is kept in order to answer retries with the same request id.
pub const KEPT_RESPONSE_BYTES_MAX: usize = 64 * 1024;

/// The results of an entry may exceed the limit for one result by this much, so that a result of any size leaves room
/// for the others. With the smallest limit, that covers the 10 MB of pairs that [`State::affordable`] lets share an
/// entry.
const OTHER_RESULTS_BYTES: usize = 6 << 20;

/// A result of this size, such as that of a lock, fits whatever the other commands of its entry have returned.
const SMALL_RESULT_BYTES: usize = 8 * 1024;

/// Collects the writes of one log entry until they are committed to the storage.
#[derive(Debug, Default)]
pub(crate) struct PendingWrites {
    /// Records in revision order.
    pub(crate) records: Batch,
    /// All other pairs: leases, members and so on.
    pub(crate) metadata: Batch,
    /// The logical changes behind these writes.
    pub(crate) digest: EntryDigest,
    /// Set if no client awaits the result of the current command. Key-value pairs can then be omitted from the result.
    pub(crate) omits_pairs: bool,
    /// The size of the pairs that the current command has collected. `None` unless the command's result is kept to
    /// answer retries. For a kept result, every member collects the pairs up to [`KEPT_RESPONSE_BYTES_MAX`], even if no
    /// client awaits them, so that all members keep the same result.
    pub(crate) kept_bytes: Option<usize>,
    /// The size of the pairs in the results so far.
    result_bytes: usize,
    /// The size of the keys of the tombstones in `records`.
    part_key_bytes: usize,
    /// The memory that the events of all deletions so far would take.
    delete_events_bytes: usize,
}

impl PendingWrites {
    /// Whether the result of the current command needs more pairs.
    fn wants_pairs(&self) -> bool {
        !self.omits_pairs || self.kept_bytes.is_some_and(|bytes| bytes <= KEPT_RESPONSE_BYTES_MAX)
    }

    fn count_kept(&mut self, bytes: usize) {
        self.kept_bytes = self.kept_bytes.map(|kept| kept.saturating_add(bytes));
    }

    fn add_record(&mut self, record: Record) {
        self.digest.add(Subject::Record, &record.value);
        self.records.put(record.at, record.value);
    }

    /// The value of a record that this entry wrote.
    fn record(&self, revision: Revision) -> Option<Bytes> {
        let key = schema::record_key(revision);
        let writes = &self.records.writes;
        let at = writes.binary_search_by(|(other, _)| (**other).cmp(&key)).ok()?;
        writes[at].1.clone()
    }

    /// All writes in one batch.
    pub(crate) fn into_batch(mut self, layout: Layout) -> Batch {
        let mut batch = layout.entries(self.records);
        batch.writes.append(&mut self.metadata.writes);
        batch
    }
}

/// The changes of a transaction so far.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    /// The number of written and deleted keys.
    pub(crate) count: usize,
    /// One event per change, unless they are omitted.
    pub(crate) events: Vec<Event>,
    /// Whether the events would take too much memory. Watchers then read them from the storage.
    pub(crate) events_omitted: bool,
}

impl Changes {
    /// Adds the changes of a later transaction of the same command.
    pub(crate) fn append(&mut self, mut later: Changes) {
        self.count += later.count;
        self.events_omitted |= later.events_omitted || self.count > EVENTS_MAX;
        match self.events_omitted {
            true => self.events = Vec::new(),
            false => self.events.append(&mut later.events),
        }
    }

    /// Whether there is room for another event.
    fn has_space(&self) -> bool {
        self.count < EVENTS_MAX && !self.events_omitted
    }
}

/// A write transaction.
pub(crate) struct WriteTxn<'a> {
    state: &'a mut State,
    pending: &'a mut PendingWrites,
    changes: Changes,
    /// The number of bytes that still fit into the response.
    response_budget: usize,
}

impl<'a> WriteTxn<'a> {
    pub(crate) fn new(state: &'a mut State, pending: &'a mut PendingWrites) -> Self {
        let entry_bytes_max = state.result_bytes_max.saturating_add(OTHER_RESULTS_BYTES);
        let left_in_entry = entry_bytes_max.saturating_sub(pending.result_bytes);
        let bytes_max = left_in_entry.max(SMALL_RESULT_BYTES).min(state.result_bytes_max);
        let awaited = if pending.omits_pairs { 0 } else { bytes_max.min(RESPONSE_BYTES_MAX) };
        let response_budget =
            awaited.max(pending.kept_bytes.map_or(0, |_| KEPT_RESPONSE_BYTES_MAX));
        WriteTxn { state, pending, changes: Changes::default(), response_budget }
    }

    /// The state, for checks before the first write.
    pub(crate) fn state(&self) -> &State {
        self.state
    }

    /// Runs `count` if the entry has limits; see the module `count`.
    pub(crate) fn count<E: Into<RequestError>>(
        &mut self,
        count: impl FnOnce(&mut State) -> Result<(), E>,
    ) -> Result<(), RequestError> {
        if self.state.limits.is_some() { count(self.state).map_err(Into::into) } else { Ok(()) }
    }

    /// The account of the log entry.
    pub(crate) fn meter(&mut self) -> &mut quorate_data_model::Meter {
        &mut self.state.meter
    }

    /// The revision at which reads inside the transaction are executed.
    pub(crate) fn revision(&self) -> i64 {
        self.state.revision() + i64::from(self.changes.count > 0)
    }

    /// The index, including the transaction's own writes.
    pub(crate) fn view(&self) -> View<'_> {
        View { revision: self.revision(), ..self.state.view() }
    }

    /// Ends the transaction, and makes its revision the current revision of the store.
    pub(crate) fn finish(self) -> Changes {
        let revision = self.revision();
        self.state.revision = revision;
        self.changes
    }

    /// Refuses a Put if its lease does not exist, or if it sets `ignore_value` or `ignore_lease` for a missing key.
    pub(crate) fn check_put(&self, request: &PutRequest) -> Result<(), RequestError> {
        if request.lease != 0 && self.state.lease(request.lease).is_none() {
            return Err(RequestError::LeaseNotFound);
        }
        let needs_key = request.ignore_value || request.ignore_lease;
        if needs_key && self.live(&request.key).is_none() {
            return Err(RequestError::KeyNotFound);
        }
        Ok(())
    }

    /// Writes a key. The request has passed all checks.
    pub(crate) fn put(&mut self, request: &PutRequest) -> Result<PutResult, StorageError> {
        let mut result = PutResult::default();
        if request.prev_kv {
            result.prev_kv = self.read_for_response(&request.key, &mut result.omitted_bytes)?;
        }
        let before = if request.ignore_value { self.read(&request.key)? } else { None };
        let kept = before.as_deref().map(|kv| Pair::decode(kv).expect("we encoded this pair"));
        let lease = if request.ignore_lease {
            self.state.leases.lease_of(&request.key)
        } else {
            request.lease
        };
        self.put_pair(&request.key, kept.map_or(&request.value, |kept| kept.value), lease);
        Ok(result)
    }

    /// Writes a key, and attaches it to `lease`.
    pub(crate) fn put_pair(&mut self, key: &[u8], value: &[u8], lease: i64) {
        self.write_put(key, value, lease);
        self.state.leases.attach(key, lease);
    }

    /// Deletes the keys of a range, in key order.
    pub(crate) fn delete_range(
        &mut self,
        request: &DeleteRangeRequest,
    ) -> Result<DeleteRangeResult, StorageError> {
        let range = KeyRange::new(&request.key, &request.range_end);
        let deleted = self.state.index.count(range);
        let mut result = DeleteRangeResult { deleted, ..DeleteRangeResult::default() };
        let KeyRange::Span { start, end } = range else {
            if deleted > 0 {
                self.delete_into(&request.key, request.prev_kv, &mut result)?;
            }
            return Ok(result);
        };
        // There may be millions of keys: reserve memory once, and look the keys up in batches.
        let count = usize::try_from(deleted).unwrap_or(0);
        if count <= EVENTS_MAX {
            self.changes.events.reserve_exact(count);
        }
        self.pending.records.writes.reserve(count.min(PART_RECORDS));
        let mut next = start.to_vec();
        loop {
            let keys = self.live_keys(KeyRange::Span { start: &next, end });
            for key in &keys {
                self.delete_into(key, request.prev_kv, &mut result)?;
            }
            let Some(last) = keys.last() else { return Ok(result) };
            next = [&last[..], &[0]].concat();
        }
    }

    /// The first live keys of `range`, about [`DELETE_BATCH_BYTES`] of them.
    fn live_keys(&self, range: KeyRange<'_>) -> Vec<Box<[u8]>> {
        let mut keys: Vec<Box<[u8]>> = Vec::new();
        let mut bytes = 0;
        let walk = Traversal { live_only: true, backwards: false };
        self.state.index.visit(range, walk, |entry| {
            if entry.latest().is_live() {
                keys.push(entry.key().into());
                bytes += entry.key().len();
            }
            if bytes >= DELETE_BATCH_BYTES {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        });
        keys
    }

    /// Deletes `key`, which is live. Adds its pair to `result` if `prev_kv` is set.
    fn delete_into(
        &mut self,
        key: &[u8],
        prev_kv: bool,
        result: &mut DeleteRangeResult,
    ) -> Result<(), StorageError> {
        if prev_kv {
            result.prev_kvs.extend(self.read_for_response(key, &mut result.omitted_bytes)?);
        }
        self.delete_key(key);
        Ok(())
    }

    /// The pair of `key`, if the response needs it. Once a pair does not fit, the response is full, and pairs are only
    /// added to `omitted_bytes`.
    fn read_for_response(
        &mut self,
        key: &[u8],
        omitted_bytes: &mut usize,
    ) -> Result<Option<Bytes>, StorageError> {
        let Some(version) = self.pending.wants_pairs().then(|| self.live(key)).flatten() else {
            return Ok(None);
        };
        let bytes = version.len as usize;
        self.pending.count_kept(bytes);
        if bytes > self.response_budget {
            self.response_budget = 0;
            *omitted_bytes += bytes;
            return Ok(None);
        }
        self.response_budget -= bytes;
        self.pending.result_bytes += bytes;
        self.read(key)
    }

    /// Deletes `key`, which is live.
    pub(crate) fn delete_key(&mut self, key: &[u8]) {
        self.pending.part_key_bytes += key.len();
        self.pending.delete_events_bytes += size_of::<Event>() + key.len();
        self.changes.events_omitted |= self.pending.delete_events_bytes > DELETE_EVENTS_BYTES_MAX;
        self.write_tombstone(key);
        self.state.leases.detach(key);
        self.state.queue_calls.forget(key, &mut self.pending.metadata);
        let is_full = self.pending.records.writes.len() >= PART_RECORDS
            || self.pending.part_key_bytes >= PART_KEY_BYTES;
        if is_full && !legacy::commits_deletions_whole(self.state.level()) {
            self.pending.part_key_bytes = 0;
            let part =
                Layout::at(self.state.level()).entries(std::mem::take(&mut self.pending.records));
            // The error can be ignored, because the entry's final commit will fail, too.
            drop(partial::commit(&*self.state.backend, part, &mut self.pending.metadata));
        }
    }

    /// Revokes a lease and deletes its keys in key order.
    pub(crate) fn revoke_lease(&mut self, lease_id: i64) -> Result<(), RequestError> {
        let keys = self.state.leases.remove(lease_id);
        for key in keys.ok_or(RequestError::LeaseNotFound)? {
            self.delete_key(&key);
        }
        self.pending.remove_lease(lease_id);
        Ok(())
    }

    /// Revokes an expired lease, unless its expiry time has changed since the request was made, or expiry is suspended.
    pub(crate) fn expire_lease(&mut self, request: &LeaseExpire) -> LeaseExpireResult {
        let id = request.id;
        let lease = self.state.lease(id);
        let is_same = lease.is_some_and(|lease| lease.expires_at_ms() == request.expires_at_ms);
        let is_due = is_same && !self.state.is_expiry_suspended();
        LeaseExpireResult { id, is_expired: is_due && self.revoke_lease(id).is_ok() }
    }

    /// Executes a Range that sees the transaction's own writes. The request has passed all checks.
    pub(crate) fn range(&mut self, request: &RangeRequest) -> Result<RangeResult, StorageError> {
        if !self.pending.wants_pairs() {
            return Ok(RangeResult::default());
        }
        let mut plan =
            RangePlan::new(self.view(), request, SizeLimit::Refuse(self.response_budget))
                .expect("ranges are checked before a transaction writes");
        while !plan.is_complete() {
            plan.step(self.view());
        }
        // Count the bytes that were collected, not those that are returned: a Range that is sorted by value collects
        // more pairs than it returns.
        let collected = plan.bytes_len();
        let (result, _) = plan.finish_with(|revision| self.record(revision))?;
        self.pending.count_kept(if result.omitted_bytes > 0 { usize::MAX } else { collected });
        self.pending.result_bytes += result.kvs.len();
        self.response_budget =
            if result.omitted_bytes > 0 { 0 } else { self.response_budget - result.kvs.len() };
        Ok(result)
    }

    /// The current encoded pair of `key`.
    pub(crate) fn read(&self, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        read_with(self.view(), key, |revision| self.record(revision))
    }

    /// The latest version of `key`, if the key exists.
    pub(crate) fn live(&self, key: &[u8]) -> Option<KeyVersion> {
        self.state.index.get(key)?.live_at(i64::MAX)
    }

    /// The value of a record of this log entry or an earlier one.
    pub(crate) fn record(&self, revision: Revision) -> Result<Bytes, StorageError> {
        match self.pending.record(revision) {
            Some(record) => Ok(record),
            None => self.state.stored_record(revision),
        }
    }

    /// The revision of the next write.
    fn next(&self) -> Revision {
        let sub = u32::try_from(self.changes.count).expect("a transaction has fewer writes");
        Revision { main: self.state.revision() + 1, sub }
    }

    fn write_put(&mut self, key: &[u8], value: &[u8], lease: i64) {
        let revision = self.next();
        let has_event = self.changes.has_space();
        let main = revision.main;
        let ((record, event), before) = self.state.index.write(key, |before| {
            let create_revision = if before.is_live() { before.create_revision } else { main };
            let version = before.version + 1;
            let pair = Pair { key, create_revision, mod_revision: main, version, value, lease };
            let record = Record::new(revision, EventKind::Put, &pair);
            let kv = record.kv();
            let written = KeyVersion {
                main,
                create_revision,
                version,
                sub: revision.sub,
                len: kv.len() as u32,
            }
            .with_lease(lease);
            let cached = Some(Box::from(&kv[..]));
            let event = has_event.then(|| event(EventKind::Put, kv, &written, before));
            IndexWrite { version: written, cached, output: (record, event) }
        });
        self.pending.add_record(record);
        self.push_event(event, before);
    }

    fn push_event(&mut self, event: Option<Event>, before: Option<Box<[u8]>>) {
        self.changes.count += 1;
        let Some(mut event) = event else {
            self.changes.events = Vec::new();
            self.changes.events_omitted = true;
            return;
        };
        event.prev_kv = before.filter(|_| event.prev.is_some()).map(Bytes::from);
        if event.prev.is_some_and(|prev| prev.main == event.revision.main) {
            // As in etcd, the previous pair is the pair from before this revision, even if the key was already written
            // within this revision.
            let first = self.changes.events.iter().find(|first| first.key == event.key);
            let first = first.expect("the pair was written by this transaction");
            event.prev = first.prev;
            event.prev_kv = first.prev_kv.clone();
        }
        self.changes.events.push(event);
    }

    fn write_tombstone(&mut self, key: &[u8]) {
        let revision = self.next();
        let has_event = self.changes.has_space();
        let main = revision.main;
        let ((record, event), before) = self.state.index.write(key, |before| {
            assert!(before.is_live(), "only a live key is deleted");
            // As in etcd, the pair of a delete has only its key and mod revision.
            let pair = Pair { key, mod_revision: main, ..Pair::default() };
            let record = Record::new(revision, EventKind::Delete, &pair);
            let sub = revision.sub;
            let len = record.kv_len();
            let written = KeyVersion { main, sub, len, ..KeyVersion::default() };
            let event = has_event.then(|| event(EventKind::Delete, record.kv(), &written, before));
            IndexWrite { version: written, cached: None, output: (record, event) }
        });
        self.pending.add_record(record);
        self.push_event(event, before);
    }
}

fn event(kind: EventKind, kv: Bytes, written: &KeyVersion, before: &KeyVersion) -> Event {
    Event {
        kind,
        key: record::key_of(&kv),
        kv,
        revision: written.revision(),
        create_revision: written.create_revision,
        version: written.version,
        prev: before.is_live().then(|| before.revision()),
        prev_kv: None,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::response::{OpResult, Response, TxnOpResult, TxnResult};
    use crate::testing::put;
    use crate::{ApplyOptions, Options};
    use quorate_proto::etcdserverpb::request_op::Request;
    use quorate_proto::etcdserverpb::{RequestOp, TxnRequest};
    use quorate_proto::quorate::command::command::Body;
    use quorate_proto::quorate::command::{Command, RedisCommand, RedisCommands};
    use quorate_storage::memory::Memory;

    /// Regression: a Txn or a deletion could collect the whole store many times, on every member.
    #[test]
    fn response_size_is_limited() {
        let options = Options { value_cache_bytes: 1 << 20 };
        let mut state = State::latest_in(Arc::new(Memory::new()), options);
        let mut pending = PendingWrites::default();
        let mut txn = WriteTxn::new(&mut state, &mut pending);
        let value = Bytes::from(vec![b'v'; 1000]);
        for key in ["a", "b", "c"] {
            txn.write_put(key.as_bytes(), &value, 0);
        }
        let all = RangeRequest { key: "a".into(), range_end: "z".into(), ..Default::default() };
        let whole = txn.range(&all).unwrap();
        let pair = txn.read(b"a").unwrap().unwrap().len();

        txn.response_budget = whole.kvs.len() + pair;
        assert_eq!(txn.range(&all).unwrap(), whole);
        let again = PutRequest { key: "a".into(), prev_kv: true, ..Default::default() };
        let put = txn.put(&again).unwrap();
        assert_eq!((put.prev_kv.map(|kv| kv.len()), put.omitted_bytes), (Some(pair), 0));
        let put = txn.put(&again).unwrap();
        assert_eq!(put.prev_kv, None);
        assert!(put.omitted_bytes > 0);
        let count = RangeRequest { count_only: true, ..all.clone() };
        assert_eq!(txn.range(&count).unwrap().omitted_bytes, 0);
        let read = txn.range(&all).unwrap();
        assert_eq!(read.kvs.len(), 0);
        assert!(read.omitted_bytes > 2 * pair);

        txn.response_budget = 2 * pair;
        let delete = DeleteRangeRequest { key: "a".into(), range_end: "z".into(), prev_kv: true };
        let deleted = txn.delete_range(&delete).unwrap();
        assert_eq!((deleted.deleted, deleted.prev_kvs.len(), deleted.omitted_bytes), (3, 2, pair));
    }

    /// Regression: one client's `prev_kv` made another client's write take effect with an error.
    #[test]
    fn large_result_leaves_room_for_the_others_of_its_entry() {
        let mut state = State::latest();
        let large = "x".repeat(OTHER_RESULTS_BYTES);
        state.run_at(1, &[put("a", &large), put("b", &large[100..]), put("c", &large[..1000])]);
        let result_bytes_max = state.index.get(b"a").unwrap().latest().len as usize;
        let commands = ["a", "b", "c"].map(|key| {
            let request = PutRequest { key: key.into(), prev_kv: true, ..Default::default() };
            Command::from(Body::Put(request))
        });
        let entry = state.next_entry(1, commands.iter().map(|it| (it, true)));
        let options = ApplyOptions { result_bytes_max, ..ApplyOptions::default() };
        for applied in state.apply(entry, options).unwrap() {
            let Ok(Response::Operation(OpResult::Put(result))) = applied.outcome else { panic!() };
            assert_eq!(result.omitted_bytes, 0);
        }
    }

    /// Regression: each member kept everything that an entry's Txns had read until the whole entry was applied. It did
    /// so even if no client awaited the results, for example after a restart.
    #[test]
    fn results_that_no_client_awaits_have_no_pairs() {
        let all = RangeRequest { key: "a".into(), range_end: "z".into(), ..Default::default() };
        let put = |key: &'static str, ignore_value| {
            let prev_kv = true;
            PutRequest { key: key.into(), ignore_value, prev_kv, ..Default::default() }
        };
        let delete = DeleteRangeRequest { key: "d".into(), prev_kv: true, ..Default::default() };
        let operations = [
            Request::RequestPut(put("k", false)),
            Request::RequestRange(all),
            Request::RequestDeleteRange(delete),
        ];
        let success = operations.map(|it| RequestOp { request: Some(it) }).to_vec();
        let arguments = ["GETSET", "k", "v"].map(Into::into).into();
        let redis = vec![RedisCommand { database: 0, arguments }];
        let commands: [Command; 5] = [
            Body::Put(put("k", false)).into(),
            Body::Put(put("d", false)).into(),
            Body::Txn(TxnRequest { success, ..Default::default() }).into(),
            Body::Put(put("k", true)).into(),
            Body::Redis(RedisCommands { commands: redis, ..Default::default() }).into(),
        ];
        let apply = |is_awaited| {
            let options = Options { value_cache_bytes: 1 << 20 };
            let mut state = State::latest_in(Arc::new(Memory::new()), options);
            let commands = commands.iter().map(|command| (command, is_awaited));
            state.apply(state.next_entry(1, commands), ApplyOptions::default()).unwrap()
        };
        let (mut awaited, mut unread) = (apply(true), apply(false));
        let found = format!("{:?}", awaited[2].outcome);
        assert!(found.contains("len: 2, count: 2"), "{found}");
        let results = [
            OpResult::Put(PutResult::default()),
            OpResult::Range(RangeResult::default()),
            OpResult::DeleteRange(DeleteRangeResult { deleted: 1, ..Default::default() }),
        ];
        let operations = results.map(|result| TxnOpResult { revision: 4, result }).to_vec();
        let txn = OpResult::Txn(TxnResult { succeeded: true, operations });
        assert_eq!(unread[2].outcome, Ok(Response::Operation(txn)));
        let put = OpResult::Put(PutResult::default());
        assert_eq!(unread[3].outcome, Ok(Response::Operation(put)));
        assert_eq!(unread[4].outcome, Ok(Response::Unread));
        // Apart from the outcomes, the results are equal.
        for applied in awaited.iter_mut().chain(&mut unread) {
            applied.outcome = Ok(Response::Unread);
        }
        assert_eq!(unread, awaited);
    }
}
