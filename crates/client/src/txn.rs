//! Transactions. The conditions of a transaction select one of two lists of operations. The selected list is applied
//! atomically.

use bytes::Bytes;
use quorate_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::response_op::Response;
use quorate_proto::etcdserverpb::{
    self, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, TxnResponse,
};

use crate::client::{Client, Repeat};
use crate::error::Error;
use crate::key_value::{KeyValue, bytes};
use crate::range::prefix_range;
use crate::transport::session::Session;

/// A transaction that is being built; see [`Client::txn`].
#[derive(Clone, Debug)]
#[must_use = "a transaction does nothing until it is committed"]
pub struct Txn {
    client: Client,
    request: TxnRequest,
}

/// The result of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnResult {
    /// Whether all conditions held. If not, the operations of [`Txn::otherwise`] were applied.
    pub succeeded: bool,
    /// The revision after the transaction. All of its writes have this revision.
    pub revision: i64,
    /// One result for each operation that was applied, in their order.
    pub results: Vec<OpResult>,
}

/// The result of one operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OpResult {
    /// The keys that were found.
    Get(Vec<KeyValue>),
    /// The key was written.
    Put,
    /// The number of deleted keys.
    Delete(u64),
    /// The result of a nested transaction, which can be created from a raw request.
    Txn(TxnResult),
}

/// A condition of a transaction, such as `Compare::version("key").greater_than(3)`.
#[derive(Clone, Debug)]
pub struct Compare(etcdserverpb::Compare);

/// The value of a key, as the left side of a [`Compare`]. Every comparison is false if the key does not exist.
#[derive(Clone, Debug)]
pub struct ValueOf(Bytes);

/// A key's version, revision or lease, as the left side of a [`Compare`]. It is 0 if the key does not exist.
#[derive(Clone, Debug)]
pub struct NumberOf(Bytes, fn(i64) -> TargetUnion);

/// An operation of a transaction.
#[derive(Clone, Debug)]
pub struct Op(Request);

impl Client {
    /// Starts to build a transaction. By default, members accept up to 128 conditions, and up to 128 operations in each
    /// branch. A branch may write each key only once.
    pub fn txn(&self) -> Txn {
        Txn { client: self.clone(), request: TxnRequest::default() }
    }
}

impl Txn {
    /// Adds a condition. The transaction succeeds if all of its conditions hold.
    pub fn when(mut self, condition: Compare) -> Self {
        self.request.compare.push(condition.0);
        self
    }

    /// Adds an operation for the case that all conditions hold.
    pub fn then(mut self, operation: Op) -> Self {
        self.request.success.push(RequestOp { request: Some(operation.0) });
        self
    }

    /// Adds an operation for the case that a condition does not hold.
    pub fn otherwise(mut self, operation: Op) -> Self {
        self.request.failure.push(RequestOp { request: Some(operation.0) });
        self
    }

    /// Applies the transaction. If it only reads, it is retried like any other read.
    pub async fn commit(self) -> Result<TxnResult, Error> {
        let mut operations = self.request.success.iter().chain(&self.request.failure);
        let only_reads = operations.all(|op| matches!(op.request, Some(Request::RequestRange(_))));
        let limit = self.client.response_bytes_max();
        let send = |session: Session, request| async move {
            KvClient::new(session.channel).max_decoding_message_size(limit).txn(request).await
        };
        let response = match only_reads {
            true => self.client.call(Repeat::Safe, &self.request, send).await?,
            false => self.client.call_once(&self.request, send).await?,
        };
        let revision = response.header.unwrap_or_default().revision;
        Ok(TxnResult::new(response, revision))
    }
}

impl TxnResult {
    fn new(response: TxnResponse, revision: i64) -> Self {
        let result = |response| match response {
            Response::ResponseRange(range) => {
                OpResult::Get(range.kvs.into_iter().map(KeyValue::from).collect())
            }
            Response::ResponsePut(_) => OpResult::Put,
            Response::ResponseDeleteRange(range) => OpResult::Delete(range.deleted.unsigned_abs()),
            Response::ResponseTxn(nested) => OpResult::Txn(Self::new(nested, revision)),
        };
        let results = response.responses.into_iter().filter_map(|op| op.response).map(result);
        Self { succeeded: response.succeeded, revision, results: results.collect() }
    }

    /// The keys that all reads of the transaction have found.
    pub fn kvs(&self) -> impl Iterator<Item = &KeyValue> {
        self.results.iter().flat_map(|result| match result {
            OpResult::Get(kvs) => &kvs[..],
            _ => &[],
        })
    }
}

impl Compare {
    /// The key exists.
    pub fn exists(key: impl AsRef<[u8]>) -> Compare {
        Self::create_revision(key).greater_than(0)
    }

    /// The key does not exist.
    pub fn absent(key: impl AsRef<[u8]>) -> Compare {
        Self::create_revision(key).equals(0)
    }

    /// Compares the value of a key, byte by byte.
    pub fn value(key: impl AsRef<[u8]>) -> ValueOf {
        ValueOf(bytes(key))
    }

    /// Compares [`KeyValue::version`].
    pub fn version(key: impl AsRef<[u8]>) -> NumberOf {
        NumberOf(bytes(key), TargetUnion::Version)
    }

    /// Compares [`KeyValue::create_revision`].
    pub fn create_revision(key: impl AsRef<[u8]>) -> NumberOf {
        NumberOf(bytes(key), TargetUnion::CreateRevision)
    }

    /// Compares [`KeyValue::mod_revision`].
    pub fn mod_revision(key: impl AsRef<[u8]>) -> NumberOf {
        NumberOf(bytes(key), TargetUnion::ModRevision)
    }

    /// Compares [`KeyValue::lease`].
    pub fn lease(key: impl AsRef<[u8]>) -> NumberOf {
        NumberOf(bytes(key), TargetUnion::Lease)
    }

    fn new(key: Bytes, result: CompareResult, operand: TargetUnion) -> Compare {
        let target = match operand {
            TargetUnion::Version(_) => CompareTarget::Version,
            TargetUnion::CreateRevision(_) => CompareTarget::Create,
            TargetUnion::ModRevision(_) => CompareTarget::Mod,
            TargetUnion::Value(_) => CompareTarget::Value,
            TargetUnion::Lease(_) => CompareTarget::Lease,
        };
        Compare(etcdserverpb::Compare {
            result: result.into(),
            target: target.into(),
            key,
            target_union: Some(operand),
            range_end: Bytes::new(),
        })
    }
}

impl ValueOf {
    /// The value is `value`.
    pub fn equals(self, value: impl AsRef<[u8]>) -> Compare {
        Compare::new(self.0, CompareResult::Equal, TargetUnion::Value(bytes(value)))
    }

    /// The value is not `value`.
    pub fn differs_from(self, value: impl AsRef<[u8]>) -> Compare {
        Compare::new(self.0, CompareResult::NotEqual, TargetUnion::Value(bytes(value)))
    }

    /// The value sorts before `value`.
    pub fn less_than(self, value: impl AsRef<[u8]>) -> Compare {
        Compare::new(self.0, CompareResult::Less, TargetUnion::Value(bytes(value)))
    }

    /// The value sorts after `value`.
    pub fn greater_than(self, value: impl AsRef<[u8]>) -> Compare {
        Compare::new(self.0, CompareResult::Greater, TargetUnion::Value(bytes(value)))
    }
}

impl NumberOf {
    /// The number is `number`.
    pub fn equals(self, number: i64) -> Compare {
        Compare::new(self.0, CompareResult::Equal, self.1(number))
    }

    /// The number is not `number`.
    pub fn differs_from(self, number: i64) -> Compare {
        Compare::new(self.0, CompareResult::NotEqual, self.1(number))
    }

    /// The number is less than `number`.
    pub fn less_than(self, number: i64) -> Compare {
        Compare::new(self.0, CompareResult::Less, self.1(number))
    }

    /// The number is greater than `number`.
    pub fn greater_than(self, number: i64) -> Compare {
        Compare::new(self.0, CompareResult::Greater, self.1(number))
    }
}

impl Op {
    /// Reads a key.
    pub fn get(key: impl AsRef<[u8]>) -> Op {
        Op(Request::RequestRange(RangeRequest { key: bytes(key), ..RangeRequest::default() }))
    }

    /// Reads all keys that begin with `prefix`, in one response.
    pub fn get_prefix(prefix: impl AsRef<[u8]>) -> Op {
        let (key, range_end) = prefix_range(prefix.as_ref());
        Op(Request::RequestRange(RangeRequest { key, range_end, ..RangeRequest::default() }))
    }

    /// Writes a key.
    pub fn put(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Op {
        Self::put_with_lease(key, value, 0)
    }

    /// Writes a key that is deleted when `lease` ends.
    pub fn put_with_lease(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, lease: i64) -> Op {
        let (key, value) = (bytes(key), bytes(value));
        Op(Request::RequestPut(PutRequest { key, value, lease, ..PutRequest::default() }))
    }

    /// Deletes a key.
    pub fn delete(key: impl AsRef<[u8]>) -> Op {
        let request = DeleteRangeRequest { key: bytes(key), ..DeleteRangeRequest::default() };
        Op(Request::RequestDeleteRange(request))
    }

    /// Deletes all keys that begin with `prefix`.
    pub fn delete_prefix(prefix: impl AsRef<[u8]>) -> Op {
        let (key, range_end) = prefix_range(prefix.as_ref());
        Op(Request::RequestDeleteRange(DeleteRangeRequest { key, range_end, prev_kv: false }))
    }
}

/// Converts a raw condition, which can also compare a range of keys.
impl From<etcdserverpb::Compare> for Compare {
    fn from(raw: etcdserverpb::Compare) -> Self {
        Self(raw)
    }
}

/// Converts a raw request, which can have further options or be a nested transaction.
impl From<Request> for Op {
    fn from(raw: Request) -> Self {
        Self(raw)
    }
}
