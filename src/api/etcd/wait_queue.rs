//! The queue of waiters for a lock or an election.
//!
//! An entry is the key `<name>/<lease in hex>`. Entries are ordered by create revision, and the first entry holds the
//! lock or is the leader. The layout is the same as etcd's, so the lock and election recipes in etcd's client libraries
//! share the queue with the Lock and Election services.
//!
//! A waiter watches only its predecessor, the key created just before its own key. Deleting an entry therefore wakes a
//! single waiter, regardless of the queue's length. That waiter then reads the queue again, because other entries may
//! still be ahead of it.
//!
//! ```text
//!   name/a  (rev 5, first) ◀── name/c (rev 6) ◀── name/b (rev 9)      each watches its predecessor
//! ```
//!
//! **Invariant:** if a client disconnects while it waits, its call deletes its own entry, but never an entry that was
//! created later under the same key.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;

use super::Api;
use super::grpc::{Code, Status};
use crate::member::{Error, QueuePosition};
use crate::pb::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::pb::etcdserverpb::request_op::Request;
use crate::pb::etcdserverpb::{
    Compare, DeleteRangeRequest, LeaseGrantRequest, PutRequest, RangeRequest, RangeResponse,
    RequestOp, TxnRequest,
};
use crate::pb::mvccpb::KeyValue;
use crate::pb::quorate::command::command::Body;
use crate::state::{Access, Caller, KeyRange, OpResult, Response, TxnResult, check};
use crate::tasks;
use crate::watch::{Keys, WatchRequest};

/// The TTL in seconds of the lease that Lock and Election grant if the client has none, as in etcd.
const LOCK_LEASE_TTL_SECONDS: i64 = 60;

/// The number of attempts to delete the key of a waiting client that has disconnected. If all attempts fail, the key
/// expires with its lease.
const LOCK_CLEANUP_ATTEMPTS_MAX: u32 = 20;

/// The delay between these attempts.
const LOCK_CLEANUP_RETRY: Duration = Duration::from_millis(250);

/// The queue of a name.
pub(super) struct WaitQueue {
    /// The first key of the queue.
    start: Vec<u8>,
    /// The first key after the queue.
    end: Vec<u8>,
}

impl WaitQueue {
    /// The queue of `name`.
    pub(super) fn new(name: &[u8]) -> WaitQueue {
        WaitQueue { start: [name, b"/"].concat(), end: [name, b"0"].concat() }
    }

    /// All keys of the queue.
    pub(super) fn range(&self) -> KeyRange<'_> {
        KeyRange::Span { start: &self.start, end: Some(&self.end) }
    }

    /// All keys of the queue, for a watcher.
    pub(super) fn keys(&self) -> Option<Keys> {
        Keys::new(&self.start, &self.end)
    }

    /// The key of the entry with `lease`.
    fn key(&self, lease: i64) -> Bytes {
        let sign = if lease < 0 { "-" } else { "" };
        let number = format!("{sign}{:x}", lease.unsigned_abs());
        [&self.start, number.as_bytes()].concat().into()
    }
}

/// An entry of a queue. Dropping the entry deletes its key if the current call created the key, or if
/// [`QueueEntry::delete_on_drop`] was called. [`QueueEntry::keep`] prevents the deletion.
pub(super) struct QueueEntry {
    api: Api,
    pub(super) key: Bytes,
    /// The fencing token. Every entry has a higher create revision than all entries that were created before it.
    pub(super) create_revision: i64,
    deletes_on_drop: bool,
    follows_new_key: bool,
    /// Set if the entry has reached the front of the queue, but the client is no longer permitted to read the queue.
    is_denied: bool,
}

impl QueueEntry {
    /// Deletes the key on drop, even if an earlier call has created it.
    pub(super) fn delete_on_drop(&mut self) {
        self.deletes_on_drop = true;
    }

    /// Keeps a waiting Lock call from failing if its key is deleted and another call with the same lease then recreates
    /// the key. etcd does not fail the waiting call either. But unlike in etcd, the call then waits until the new entry
    /// is first in the queue.
    pub(super) fn follows_new_key(&mut self) {
        self.follows_new_key = true;
    }

    /// Prevents the deletion on drop, so the key stays until it is deleted explicitly or together with its lease. As an
    /// exception, the key of a waiter that has lost its permission is deleted, because it would block all other
    /// waiters.
    pub(super) fn keep(mut self) {
        self.deletes_on_drop &= self.is_denied;
    }
}

impl Drop for QueueEntry {
    fn drop(&mut self) {
        // Without a runtime, the process is exiting; the key is then deleted when its lease expires.
        if self.deletes_on_drop && tokio::runtime::Handle::try_current().is_ok() {
            let api = self.api.clone();
            let key = std::mem::take(&mut self.key);
            tasks::spawn("leave-queue", delete_entry(api, key, self.create_revision));
        }
    }
}

/// Deletes an entry. After repeated failures, the key remains until its lease expires.
async fn delete_entry(api: Api, key: Bytes, create_revision: i64) {
    for _ in 0..LOCK_CLEANUP_ATTEMPTS_MAX {
        let request = if_created(key.clone(), create_revision, delete(key.clone()));
        // Use the member's own permissions: a client that has lost its permission must not block others.
        let member = api.client.with_caller(Caller::Member);
        match api.member.propose(&member, Body::Txn(request)).await {
            Ok(_) | Err(Error::Stopped | Error::Storage(_) | Error::Request(_)) => return,
            Err(_) => tokio::time::sleep(LOCK_CLEANUP_RETRY).await,
        }
    }
}

/// The result of joining a queue.
pub(super) struct Joined {
    pub(super) entry: QueueEntry,
    /// A revision at which the entry was in the queue.
    pub(super) revision: i64,
    /// The key, if an earlier call with the same lease has created it.
    pub(super) found: Option<KeyValue>,
}

impl Api {
    /// Returns `lease`. If `lease` is 0, grants a new lease and returns its id.
    pub(super) async fn lease_or_new(&self, lease: i64) -> Result<i64, Status> {
        if lease != 0 {
            return Ok(lease);
        }
        let request = LeaseGrantRequest { id: 0, ttl: LOCK_LEASE_TTL_SECONDS };
        let granted = self.member.grant_lease(&self.client, &request).await;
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
        self.member.wait_apply_idle().await;
        self.member.permits(&self.client, access).map_err(to_client_status)?;
        let api = self.clone();
        let joining = api.join_at(queue.key(lease), lease, value);
        // Join in a separate task, which runs to completion even if the client disconnects. After a disconnect, the
        // task's result is dropped, and that deletes the entry if the task created it.
        let joined = tasks::spawn("join-queue", joining).await;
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
            deletes_on_drop: result.succeeded,
            follows_new_key: false,
            is_denied: false,
        };
        Ok(Joined { entry, revision, found })
    }

    /// Waits until `entry` is the first one. Returns a revision at which it is first. Fails if the entry's key has been
    /// deleted; the parameter `deleted` is the text of that error.
    pub(super) async fn wait_for_turn(
        &self,
        queue: &WaitQueue,
        entry: &mut QueueEntry,
        deleted: &'static str,
    ) -> Result<i64, Status> {
        let mut needs_barrier = false;
        loop {
            self.member.wait_apply_idle().await;
            match self.member.queue_position(queue.range(), &entry.key, entry.create_revision) {
                QueuePosition::First(revision) if !needs_barrier => {
                    // Check the permission again: the client may have lost it while waiting. As with watchers, a JWT is
                    // not refused merely because it predates the last change of permissions.
                    let permitted =
                        self.member.permits(&self.client, Access::Watched(queue.range()));
                    entry.is_denied = permitted.is_err();
                    return permitted.map(|()| revision).map_err(to_client_status);
                }
                QueuePosition::First(_) => {
                    // As in etcd, confirm the position with a linearizable read. This member may lag behind, and the
                    // entry may already have been deleted.
                    self.member
                        .read_barrier(self.client.worker())
                        .await
                        .map_err(to_client_status)?;
                    needs_barrier = false;
                }
                QueuePosition::Behind { key, revision } => {
                    // Enable deletion on drop only here, where the entry is known not to be first. An entry from an
                    // earlier call may already be first. Such an entry holds the lock, so it must outlive this call.
                    entry.delete_on_drop();
                    self.deleted_after(&key, revision).await;
                    needs_barrier = true;
                }
                QueuePosition::Deleted { recreated_at: Some(create_revision) }
                    if entry.follows_new_key =>
                {
                    entry.create_revision = create_revision;
                    needs_barrier = true;
                }
                QueuePosition::Deleted { .. } => {
                    entry.deletes_on_drop = false;
                    return Err(Status::new(Code::Unknown, deleted));
                }
            }
        }
    }

    /// Waits until `key` is deleted after `revision`, or until the watcher is canceled.
    async fn deleted_after(&self, key: &[u8], revision: i64) {
        let stream = self.member.watch(self.client.worker());
        let request = WatchRequest::new(Keys::new(key, b""), revision + 1).without(true, false);
        if stream.create(request, self.member.revisions()).is_ok() {
            // Wait for the deletion, or for a compaction to cancel the watcher. The caller then rereads the queue.
            stream.next().await;
        }
    }

    /// Executes a Txn that writes. Returns its result and revision.
    pub(super) async fn write_txn(&self, request: TxnRequest) -> Result<(TxnResult, i64), Status> {
        let check = check::txn(&request, usize::MAX);
        check.map_err(|refusal| to_client_status(refusal.into()))?;
        let applied = self.member.propose(&self.client, Body::Txn(request)).await;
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

pub(super) fn delete(key: Bytes) -> Request {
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
