//! The Lock service. Each lock name has a queue of waiters, and the first entry in the queue holds the lock.
//!
//! The Lock RPC returns once the caller holds the lock, which can take arbitrarily long. Unlock deletes the key that
//! Lock returned. A lock lasts as long as its lease is kept alive.
//!
//! # The fencing token
//!
//! A holder can lose its lease without noticing, for example while its process is suspended, and then act as if it
//! still held the lock. The protected resource can detect such a stale holder with a fencing token. The token is the
//! **create revision of the lock's key**, which increases with every new holder of the lock. Read the token with a
//! Range on the key that Lock returned (`kvs[0].create_revision`), and send it with every request to the resource. The
//! resource should refuse any token below the highest token that it has seen.
//!
//! If the resource is a set of keys in this cluster, a single Txn is enough: compare the create revision of the lock's
//! key with the token, and write only if they are equal.
//!
//! The revision in the header of Lock's response also increases from holder to holder. But it is the revision at which
//! the lock was acquired, not the key's create revision. It matches no field of the key, so a Txn cannot check it.

use bytes::Bytes;
use quorate_grpc::{self as grpc, Status};
use quorate_proto::etcdserverpb::DeleteRangeRequest;
use quorate_proto::quorate::command::command::Body;
use quorate_proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use quorate_state::check;

use super::wait_queue::{WaitQueue, to_client_status};
use crate::api::etcd::Api;

/// etcd's error for a waiter whose key no longer exists. The key was deleted explicitly or together with its lease, and
/// has not been created again.
const EXPIRED: &str = "mutex: session is expired";

impl Api {
    pub(crate) async fn lock(&self, message: Bytes) -> Result<Bytes, Status> {
        let LockRequest { name, lease } = grpc::decode(message)?;
        let lease = self.lease_or_new(lease).await?;
        let queue = WaitQueue::new(&name);
        let mut joined = self.join_queue(&queue, lease, Bytes::new()).await?;
        joined.entry.follows_new_key(lease);
        let revision = joined.entry.wait_for_turn(&queue, EXPIRED).await?;
        let key = joined.entry.key.clone();
        joined.entry.keep();
        let header = Some(self.member.reads.header(revision));
        Ok(grpc::encode(&LockResponse { header, key }))
    }

    /// Releases a lock by deleting its key. As in etcd, it deletes the given key even if that is not a lock's key.
    pub(crate) async fn unlock(&self, message: Bytes) -> Result<Bytes, Status> {
        let UnlockRequest { key } = grpc::decode(message)?;
        let request = DeleteRangeRequest { key, ..DeleteRangeRequest::default() };
        check::delete_range(&request).map_err(|refusal| to_client_status(refusal.into()))?;
        let applied = self.member.writes.propose(&self.client, Body::DeleteRange(request)).await;
        let applied = applied.map_err(to_client_status)?;
        applied.outcome.map_err(|refusal| to_client_status(refusal.into()))?;
        let header = Some(self.member.reads.header(applied.revision));
        Ok(grpc::encode(&UnlockResponse { header }))
    }
}
