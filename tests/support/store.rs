//! A minimal reference model of the API's key-value store: pairs in a map, and one revision.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use quorate_proto::etcdserverpb::compare::TargetUnion;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::response_op::Response;
use quorate_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest,
    RangeResponse, RequestOp, ResponseOp, TxnRequest, TxnResponse,
};
use quorate_proto::mvccpb::{Event, KeyValue};

use super::history::{Op, Reply};

/// Pairs by key.
pub type Pairs = BTreeMap<Bytes, KeyValue>;

/// A store at one revision.
#[derive(Debug, Clone, Default)]
pub struct Store {
    pub revision: i64,
    pub pairs: Pairs,
}

/// The response to an operation, without headers, and its changes.
pub type Done = (Reply, Vec<Event>);

impl Store {
    /// The result of `op` in this state, or the reason for its refusal. [`Store::apply`] makes the changes.
    ///
    /// Supports only operations that read or change pairs. Leases, compactions and past revisions are not modelled.
    pub fn run(&self, op: &Op) -> Result<Done, String> {
        let mut step = Step { store: self, changed: BTreeMap::new(), events: Vec::new() };
        let reply = match op {
            Op::Range(range) => Reply::Range(step.range(range)),
            Op::Put(put) => Reply::Put(step.put(put)?),
            Op::Delete(delete) => Reply::Delete(step.delete(delete)),
            Op::Txn(txn) => Reply::Txn(step.txn(txn)?),
            Op::Compact(_)
            | Op::Grant(_)
            | Op::Revoke(_)
            | Op::KeepAlive(_)
            | Op::TimeToLive(_) => panic!("{op:?} is not about pairs"),
        };
        Ok((reply, step.events))
    }

    /// Applies the changes of one revision.
    pub fn apply(&mut self, revision: i64, events: &[Event]) {
        self.revision = revision;
        for event in events {
            let kv = event.kv.as_ref().expect("an event has a pair");
            match event.r#type {
                0 => self.pairs.insert(kv.key.clone(), kv.clone()),
                _ => self.pairs.remove(&kv.key),
            };
        }
    }

    /// The deletion of all keys of a lease, sorted.
    pub fn expiry(&self, lease: i64) -> Vec<Event> {
        let keys = self.pairs.values().filter(|kv| kv.lease == lease);
        keys.map(|kv| deletion(&kv.key, self.revision + 1)).collect()
    }
}

fn deletion(key: &Bytes, revision: i64) -> Event {
    let kv = KeyValue { key: key.clone(), mod_revision: revision, ..KeyValue::default() };
    Event { r#type: 1, kv: Some(kv), prev_kv: None }
}

/// Whether `key` is in the API's range from `start` to `end`.
pub fn inside(key: &[u8], start: &[u8], end: &[u8]) -> bool {
    match end {
        b"" => key == start,
        b"\0" => key >= start,
        end => key >= start && key < end,
    }
}

/// An operation in progress. Its changes so far are an overlay on the store.
struct Step<'s> {
    store: &'s Store,
    changed: BTreeMap<Bytes, Option<KeyValue>>,
    events: Vec<Event>,
}

impl Step<'_> {
    fn get(&self, key: &Bytes) -> Option<&KeyValue> {
        match self.changed.get(key) {
            Some(changed) => changed.as_ref(),
            None => self.store.pairs.get(key),
        }
    }

    /// The pairs of a range, by key.
    fn pairs(&self, start: &Bytes, end: &[u8]) -> Vec<KeyValue> {
        if end.is_empty() {
            return self.get(start).cloned().into_iter().collect();
        }
        let from = (Bound::Included(start.clone()), Bound::Unbounded);
        let in_range = |key: &Bytes| inside(key, start, end);
        let stored = self.store.pairs.range(from).take_while(|(key, _)| in_range(key));
        let mut found: Pairs = stored.map(|(key, kv)| (key.clone(), kv.clone())).collect();
        for (key, changed) in self.changed.iter().filter(|(key, _)| in_range(key)) {
            match changed {
                Some(kv) => found.insert(key.clone(), kv.clone()),
                None => found.remove(key),
            };
        }
        found.into_values().collect()
    }

    fn range(&self, request: &RangeRequest) -> RangeResponse {
        let (kvs, count, more) = select(self.pairs(&request.key, &request.range_end), request);
        RangeResponse { header: None, kvs, more, count }
    }

    fn put(&mut self, put: &PutRequest) -> Result<PutResponse, String> {
        let next = self.store.revision + 1;
        let before = self.get(&put.key).cloned();
        if (put.ignore_value || put.ignore_lease) && before.is_none() {
            return Err("key not found".to_owned());
        }
        let old = before.clone().unwrap_or_default();
        let kv = KeyValue {
            key: put.key.clone(),
            create_revision: if old.version == 0 { next } else { old.create_revision },
            mod_revision: next,
            version: old.version + 1,
            value: if put.ignore_value { old.value } else { put.value.clone() },
            lease: if put.ignore_lease { old.lease } else { put.lease },
        };
        self.changed.insert(put.key.clone(), Some(kv.clone()));
        self.events.push(Event { r#type: 0, kv: Some(kv), prev_kv: None });
        Ok(PutResponse { header: None, prev_kv: before.filter(|_| put.prev_kv) })
    }

    fn delete(&mut self, delete: &DeleteRangeRequest) -> DeleteRangeResponse {
        let gone = self.pairs(&delete.key, &delete.range_end);
        for kv in &gone {
            self.changed.insert(kv.key.clone(), None);
            self.events.push(deletion(&kv.key, self.store.revision + 1));
        }
        let deleted = gone.len() as i64;
        let prev_kvs = if delete.prev_kv { gone } else { Vec::new() };
        DeleteRangeResponse { header: None, deleted, prev_kvs }
    }

    fn txn(&mut self, txn: &TxnRequest) -> Result<TxnResponse, String> {
        let ran = path(self.store, txn);
        self.run_path(txn, &ran)
    }

    fn run_path(&mut self, txn: &TxnRequest, path: &Path) -> Result<TxnResponse, String> {
        let ops = if path.succeeded { &txn.success } else { &txn.failure };
        let mut nested = path.nested.iter();
        let mut responses = Vec::new();
        for op in ops {
            let response = match op.request.as_ref().expect("an operation is given") {
                Request::RequestRange(range) => {
                    assert_eq!(range.revision, 0, "no past reads inside of Txns");
                    Response::ResponseRange(self.range(range))
                }
                Request::RequestPut(put) => Response::ResponsePut(self.put(put)?),
                Request::RequestDeleteRange(del) => Response::ResponseDeleteRange(self.delete(del)),
                Request::RequestTxn(txn) => {
                    let path = nested.next().expect("a choice for each nested Txn");
                    Response::ResponseTxn(self.run_path(txn, path)?)
                }
            };
            responses.push(ResponseOp { response: Some(response) });
        }
        Ok(TxnResponse { header: None, succeeded: path.succeeded, responses })
    }
}

/// The branches taken by a Txn and by its nested Txns. All compares are evaluated on the store as it was before the
/// Txn.
struct Path {
    succeeded: bool,
    nested: Vec<Path>,
}

fn path(store: &Store, txn: &TxnRequest) -> Path {
    let succeeded = txn.compare.iter().all(|compare| holds(&store.pairs, compare));
    let ops: &[RequestOp] = if succeeded { &txn.success } else { &txn.failure };
    let nested = ops.iter().filter_map(|op| match &op.request {
        Some(Request::RequestTxn(txn)) => Some(path(store, txn)),
        _ => None,
    });
    Path { succeeded, nested: nested.collect() }
}

/// Whether `compare` holds for every key in its range. If the range has no keys, `compare` is tested against a single
/// pair whose fields are all zero.
pub fn holds(pairs: &Pairs, compare: &Compare) -> bool {
    let from = (Bound::Included(&compare.key[..]), Bound::Unbounded);
    let in_range = |key: &Bytes| inside(key, &compare.key, &compare.range_end);
    let mut found = pairs.range::<[u8], _>(from).take_while(|(key, _)| in_range(key)).peekable();
    let none = found.peek().is_none();
    let test = |kv: &KeyValue| {
        let order = match compare.target_union.as_ref().expect("a target is given") {
            TargetUnion::Version(wanted) => kv.version.cmp(wanted),
            TargetUnion::CreateRevision(wanted) => kv.create_revision.cmp(wanted),
            TargetUnion::ModRevision(wanted) => kv.mod_revision.cmp(wanted),
            // As in etcd, a missing key has no value, so every compare of its value fails, even "not equal".
            TargetUnion::Value(_) if none => return false,
            TargetUnion::Value(wanted) => kv.value.cmp(wanted),
            TargetUnion::Lease(wanted) => kv.lease.cmp(wanted),
        };
        [order.is_eq(), order.is_gt(), order.is_lt(), order.is_ne()][compare.result as usize]
    };
    if none { test(&KeyValue::default()) } else { found.all(|(_, kv)| test(kv)) }
}

/// Applies the options of `range` to `kvs`, the pairs in its key range. Returns the selected pairs, the number of pairs
/// in `kvs`, and whether the limit has cut off any pairs.
///
/// Follows etcd's order exactly: fetch, filter, sort, limit.
pub fn select(mut kvs: Vec<KeyValue>, range: &RangeRequest) -> (Vec<KeyValue>, i64, bool) {
    let count = kvs.len() as i64;
    if range.count_only {
        return (Vec::new(), count, false);
    }
    let filters = [
        range.min_mod_revision,
        range.max_mod_revision,
        range.min_create_revision,
        range.max_create_revision,
    ];
    let limit = if range.limit > 0 { range.limit as usize } else { usize::MAX };
    if range.sort_order == 0 && filters == [0; 4] {
        kvs.truncate(limit.saturating_add(1));
    }
    kvs.retain(|kv| {
        (filters[0] == 0 || kv.mod_revision >= filters[0])
            && (filters[1] == 0 || kv.mod_revision <= filters[1])
            && (filters[2] == 0 || kv.create_revision >= filters[2])
            && (filters[3] == 0 || kv.create_revision <= filters[3])
    });
    let by = |kv: &KeyValue| {
        let number = [0, kv.version, kv.create_revision, kv.mod_revision, 0];
        let value = if range.sort_target == 4 { kv.value.clone() } else { Bytes::new() };
        let key = if range.sort_target == 0 { kv.key.clone() } else { Bytes::new() };
        (number[range.sort_target as usize], value, key)
    };
    if range.sort_order == 2 {
        kvs.sort_by_key(|kv| Reverse(by(kv)));
    } else {
        kvs.sort_by_key(by);
    }
    let more = kvs.len() > limit;
    kvs.truncate(limit);
    if range.keys_only {
        for kv in &mut kvs {
            kv.value = Bytes::new();
            // As in etcd, a keys-only read returns the lease only if the values had to be loaded for sorting.
            kv.lease *= i64::from(range.sort_target == 4);
        }
    }
    (kvs, count, more)
}
