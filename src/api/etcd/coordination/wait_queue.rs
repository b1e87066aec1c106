//! The queue of waiters for a lock or an election.
//!
//! An entry is the key `<name>/<lease in hex>`. Entries are ordered by create revision, and the first entry holds the
//! lock or is the leader. The layout is the same as etcd's, so the lock and election recipes in etcd's client libraries
//! share the queue with the Lock and Election services.
//!
//! A waiter watches only its own key and its predecessor, the key created just before. Releasing a lock therefore wakes
//! a single waiter, regardless of the queue's length. That waiter then reads the queue again, because other entries may
//! still be ahead of it.
//!
//! ```text
//!   name/a  (rev 5, first) ◀── name/c (rev 6) ◀── name/b (rev 9)      each watches its predecessor
//! ```
//!
//! **Invariant:** a call succeeds only after the state has recorded it for its entry, and a call that has succeeded is
//! never reported as canceled. The state then decides when the entry is deleted; see `crates/state/src/queue_calls.rs`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use quorate_grpc::{Code, Status};
use quorate_member::watch::{Keys, WatchRequest};
use quorate_member::{Error, QueuePosition, time_slice};
use quorate_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, LeaseGrantRequest, PutRequest, RangeRequest, RangeResponse,
    RequestOp, TxnRequest,
};
use quorate_proto::mvccpb::KeyValue;
use quorate_proto::quorate::command::QueueCall;
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::command::queue_call::Action;
use quorate_state::{Access, Caller, EventKind, KeyRange, OpResult, Response, TxnResult, check};

use crate::api::etcd::Api;

/// The TTL in seconds of the lease that Lock and Election grant if the client has none, as in etcd.
const LOCK_LEASE_TTL_SECONDS: i64 = 60;

/// The number of attempts to report a canceled call. If all attempts fail, its key expires with its lease.
const LOCK_CLEANUP_ATTEMPTS_MAX: u32 = 20;

/// The delay between these attempts.
const LOCK_CLEANUP_RETRY: Duration = Duration::from_millis(250);

/// How long a Lock call waits for its deleted key to be created again; see [`QueueEntry::follows_new_key`].
const NEW_KEY_TIMEOUT: Duration = Duration::from_secs(2);

/// The queue of a name.
pub(crate) struct WaitQueue {
    /// The first key of the queue.
    start: Vec<u8>,
    /// The first key after the queue.
    end: Vec<u8>,
}

impl WaitQueue {
    /// The queue of `name`.
    pub(crate) fn new(name: &[u8]) -> WaitQueue {
        WaitQueue { start: [name, b"/"].concat(), end: [name, b"0"].concat() }
    }

    /// All keys of the queue.
    pub(crate) fn range(&self) -> KeyRange<'_> {
        KeyRange::Span { start: &self.start, end: Some(&self.end) }
    }

    /// All keys of the queue, for a watcher.
    pub(crate) fn keys(&self) -> Option<Keys> {
        Keys::new(&self.start, &self.end)
    }

    /// The key of the entry with `lease`.
    fn key(&self, lease: i64) -> Bytes {
        let sign = if lease < 0 { "-" } else { "" };
        let number = format!("{sign}{:x}", lease.unsigned_abs());
        [&self.start, number.as_bytes()].concat().into()
    }
}

/// A call's share of an entry. Dropping it reports the call as canceled, unless [`QueueEntry::keep`] was called.
pub(crate) struct QueueEntry {
    api: Api,
    pub(crate) key: Bytes,
    /// The fencing token. Every entry has a higher create revision than all entries that were created before it.
    pub(super) create_revision: i64,
    /// See [`QueueCall::call`].
    call: u64,
    /// What to report on drop.
    on_drop: Option<Action>,
    /// The lease, if the call [follows a new key](QueueEntry::follows_new_key).
    followed_lease: Option<i64>,
    /// Set if the entry has reached the front of the queue, but the client is no longer permitted to read the queue.
    is_denied: bool,
}

impl QueueEntry {
    /// Keeps a waiting Lock call from failing if its key is deleted and another call with the same `lease` soon
    /// recreates the key. etcd does not fail the waiting call either. But unlike in etcd, the call then waits until the
    /// new entry is first in the queue.
    pub(super) fn follows_new_key(&mut self, lease: i64) {
        self.followed_lease = Some(lease);
    }

    /// Lets the key stay until it is deleted explicitly or together with its lease. As an exception, a waiter that has
    /// lost its permission leaves, because it would block all other waiters.
    pub(crate) fn keep(mut self) {
        self.on_drop = self.on_drop.filter(|_| self.is_denied);
    }

    fn command(&self, action: Action) -> QueueCall {
        let QueueEntry { create_revision, call, .. } = *self;
        QueueCall { action: action.into(), key: self.key.clone(), create_revision, call }
    }

    /// Records this call for an entry that another call has created. Returns false if the entry no longer exists.
    async fn take_over(&mut self) -> Result<bool, Status> {
        (self.call, self.on_drop) = (fastrand::u64(1..u64::MAX), Some(Action::Withdraw));
        let joined = self.api.propose_own(Body::QueueCall(self.command(Action::Join))).await;
        let joined = joined.map_err(to_client_status)?;
        Ok(matches!(joined, Response::Operation(OpResult::Txn(result)) if result.succeeded))
    }

    /// Waits until the entry is the first one. Returns a revision at which it is first. Fails if the entry's key has
    /// been deleted; the parameter `deleted` is the text of that error.
    pub(super) async fn wait_for_turn(
        &mut self,
        queue: &WaitQueue,
        deleted: &'static str,
    ) -> Result<i64, Status> {
        let member = Arc::clone(&self.api.member);
        let mut needs_barrier = false;
        loop {
            let before = member.reads.revisions().current;
            match member.reads.queue_position(queue.range(), &self.key, self.create_revision).await
            {
                QueuePosition::First(revision) if !needs_barrier => {
                    let permitted = self.api.recheck(queue.range()).await;
                    self.is_denied = permitted.is_err();
                    return permitted.map(|()| revision).map_err(to_client_status);
                }
                QueuePosition::First(_) => {
                    // As in etcd, confirm the position with a linearizable read. This member may lag behind, and the
                    // entry may already have been deleted.
                    member
                        .reads
                        .barrier(self.api.client.worker())
                        .await
                        .map_err(to_client_status)?;
                    needs_barrier = false;
                }
                QueuePosition::Behind { key, revision } => {
                    self.on_drop = Some(Action::Abandon);
                    self.api.changed_after(&[&key, &self.key], revision, EventKind::Delete).await;
                    needs_barrier = true;
                }
                QueuePosition::Deleted { recreated_at } => {
                    self.on_drop = None;
                    let lost = || Status::new(Code::Unknown, deleted);
                    if !member.reads.has_lease(self.followed_lease.ok_or_else(lost)?).await {
                        return Err(lost());
                    }
                    if let Some(create_revision) = recreated_at {
                        self.create_revision = create_revision;
                        self.take_over().await?;
                        needs_barrier = true;
                    } else {
                        let keys = [&self.key[..]];
                        let recreated = self.api.changed_after(&keys, before, EventKind::Put);
                        tokio::time::timeout(NEW_KEY_TIMEOUT, recreated)
                            .await
                            .map_err(|_| lost())?;
                    }
                }
            }
        }
    }
}

impl Drop for QueueEntry {
    fn drop(&mut self) {
        // Without a runtime, the process is exiting; the key is then deleted when its lease expires.
        if let Some(action) = self.on_drop
            && tokio::runtime::Handle::try_current().is_ok()
        {
            time_slice::spawn("leave-queue", leave(self.api.clone(), self.command(action)));
        }
    }
}

/// Reports a canceled call. After repeated failures, its key remains until its lease expires.
async fn leave(api: Api, call: QueueCall) {
    for _ in 0..LOCK_CLEANUP_ATTEMPTS_MAX {
        match api.propose_own(Body::QueueCall(call.clone())).await {
            Ok(_) | Err(Error::Stopped | Error::Storage(_) | Error::Request(_)) => return,
            Err(_) => tokio::time::sleep(LOCK_CLEANUP_RETRY).await,
        }
    }
}

/// The result of joining a queue.
pub(crate) struct Joined {
    pub(super) entry: QueueEntry,
    /// A revision at which the entry was in the queue.
    pub(crate) revision: i64,
    /// The key, if an earlier call with the same lease has created it.
    pub(crate) found: Option<KeyValue>,
}

impl Api {
    /// Returns `lease`. If `lease` is 0, grants a new lease and returns its id.
    pub(super) async fn lease_or_new(&self, lease: i64) -> Result<i64, Status> {
        if lease != 0 {
            return Ok(lease);
        }
        let request = LeaseGrantRequest { id: 0, ttl: LOCK_LEASE_TTL_SECONDS };
        let granted = self.member.leases.grant(&self.client, &request).await;
        match granted.map_err(to_client_status)?.outcome {
            Ok(Response::LeaseGrant(lease)) => Ok(lease.id),
            Ok(_) => unreachable!("the result of a grant is its lease"),
            Err(refusal) => Err(to_client_status(refusal.into())),
        }
    }

    /// Adds an entry for `lease` to `queue`, or returns the existing one.
    pub(super) async fn join_queue(
        &self,
        queue: &WaitQueue,
        lease: i64,
        value: Bytes,
    ) -> Result<Joined, Status> {
        // As in etcd, a waiter needs permission to read the whole queue.
        let access = Access::Read(queue.range());
        self.member.access.permits(&self.client, access).await.map_err(to_client_status)?;
        let api = self.clone();
        let key = queue.key(lease);
        let joining = async move {
            // Repeat if the entry of an earlier call is deleted just before this call takes it over.
            loop {
                let mut joined = api.clone().join_at(key.clone(), lease, value.clone()).await?;
                if joined.found.is_none() || joined.entry.take_over().await? {
                    return Ok(joined);
                }
            }
        };
        // Join in a separate task, which runs to completion even if the client disconnects. After a disconnect, the
        // task's result is dropped, and that reports the call as canceled.
        let joined = time_slice::spawn("join-queue", joining).await;
        joined.map_err(|disconnected| Status::new(Code::Unavailable, disconnected.to_string()))?
    }

    async fn join_at(self, key: Bytes, lease: i64, value: Bytes) -> Result<Joined, Status> {
        let put = PutRequest { key: key.clone(), value, lease, ..PutRequest::default() };
        let get = RangeRequest { key: key.clone(), ..RangeRequest::default() };
        let request = TxnRequest {
            failure: vec![RequestOp { request: Some(Request::RequestRange(get)) }],
            ..if_created(key.clone(), 0, Request::RequestPut(put))
        };
        let (result, revision) = self.write_txn(request).await?;
        let found = result.operations.first().and_then(|operation| match &operation.result {
            OpResult::Range(range) => RangeResponse::decode(range.kvs.clone()).ok()?.kvs.pop(),
            _ => None,
        });
        let create_revision = found.as_ref().map_or(revision, |pair| pair.create_revision);
        let entry = QueueEntry {
            api: self,
            key,
            create_revision,
            call: 0,
            on_drop: result.succeeded.then_some(Action::Withdraw),
            followed_lease: None,
            is_denied: false,
        };
        Ok(Joined { entry, revision, found })
    }

    /// Waits until one of `keys` has an event of `kind` after `revision`, or until a compaction cancels a watcher.
    async fn changed_after(&self, keys: &[&[u8]], revision: i64, kind: EventKind) {
        let stream = self.member.reads.watch(self.client.worker());
        let watch = |key: &&[u8]| {
            let request = WatchRequest::new(Keys::new(key, b""), revision + 1);
            let request = request.without(kind != EventKind::Put, kind != EventKind::Delete);
            stream.create(request, self.member.reads.revisions()).is_ok()
        };
        if keys.iter().all(watch) {
            stream.next().await;
        }
    }

    /// Proposes `command` with the member's own permissions: a client that has lost its own must not block others.
    async fn propose_own(&self, command: Body) -> Result<Response, Error> {
        let member = self.client.with_caller(Caller::Member);
        Ok(self.member.writes.propose(&member, command).await?.outcome?)
    }

    /// Executes a Txn that writes. Returns its result and revision.
    pub(super) async fn write_txn(&self, request: TxnRequest) -> Result<(TxnResult, i64), Status> {
        let check = check::txn(&request, usize::MAX);
        check.map_err(|refusal| to_client_status(refusal.into()))?;
        let applied = self.member.writes.propose(&self.client, Body::Txn(request)).await;
        let applied = applied.map_err(to_client_status)?;
        match applied.outcome {
            Ok(Response::Operation(OpResult::Txn(result))) => Ok((result, applied.revision)),
            Ok(_) => unreachable!("the result of a Txn is a TxnResult"),
            Err(refusal) => Err(to_client_status(refusal.into())),
        }
    }
}

/// A Txn that executes `then` if the create revision of `key` is `create_revision`. 0 means that the key does not
/// exist.
pub(super) fn if_created(key: Bytes, create_revision: i64, then: Request) -> TxnRequest {
    let compare = Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Create.into(),
        key,
        target_union: Some(TargetUnion::CreateRevision(create_revision)),
        ..Compare::default()
    };
    TxnRequest {
        compare: vec![compare],
        success: vec![RequestOp { request: Some(then) }],
        ..TxnRequest::default()
    }
}

pub(crate) fn delete(key: Bytes) -> Request {
    Request::RequestDeleteRange(DeleteRangeRequest { key, ..DeleteRangeRequest::default() })
}

/// Converts an error to the status that etcd would return. In etcd, the Lock and Election services call their own
/// member through clientv3, which recognizes most errors by their text and replaces their codes with `Unknown`.
pub(super) fn to_client_status(error: Error) -> Status {
    let is_unknown_text =
        matches!(error, Error::TimeoutApplied | Error::TimeoutNoLeader | Error::Storage(_));
    let status = Status::from(error);
    if is_unknown_text { status } else { Status { code: Code::Unknown, ..status } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_have_the_layout_of_etcd() {
        let queue = WaitQueue::new(b"name");
        assert_eq!(queue.key(0x694d_71dd_ac12_7c0a), "name/694d71ddac127c0a");
        assert_eq!(queue.key(-1), "name/-1");
        assert!(queue.range().contains(b"name/\xff") && !queue.range().contains(b"name0"));
    }
}
