//! The queue for a lock or an election.
//!
//! The queue is compatible with etcd's concurrency packages. Each candidate writes the key
//! `<name>/<lease in hexadecimal>` and attaches it to its lease. The owner of the oldest key holds the lock. Every
//! other candidate waits for the deletion of the key just before its own, so a release wakes only one candidate.
//!
//! As with etcd's clients, the next candidate takes over as soon as the holder's key is gone, even if the holder has
//! not noticed yet. In contrast, [`Election`](super::Election) and [`Lock`](super::Lock) wait until the holder has
//! stopped.
//!
//! Create revisions increase with each holder, so they serve as fencing tokens: a resource that remembers the largest
//! token can reject a holder that has lost the lock without noticing.

use std::time::Duration;

use bytes::Bytes;
pub use quorate_locks::lingering_lease;
use quorate_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::response_op::Response;
use quorate_proto::etcdserverpb::{
    Compare, PutRequest, RangeRequest, RangeResponse, RequestOp, ResponseHeader, TxnRequest,
    TxnResponse, WatchCreateRequest,
};
use quorate_proto::mvccpb::event::EventType;
use tokio::time::{sleep, timeout};

use crate::client::{Client, Repeat};
use crate::clock::uptime;
use crate::coordination::blocker::{Awaited, Blocker, REREAD_INTERVAL};
use crate::coordination::expiry::RETRY_PAUSE;
use crate::coordination::keep_alive::KeepAlive;
use crate::coordination::lease;
use crate::error::Error;
use crate::range::prefix_end;
use crate::watcher::{Leader, Watcher};

/// Default TTL of a candidate's lease in seconds.
pub const TTL_SECONDS_DEFAULT: i64 = 60;

/// A key in the queue, with its lease.
pub struct Candidate<'a> {
    client: &'a Client,
    lease: i64,
    ttl: Duration,
    wait: Duration,
    prefix: Bytes,
    /// The key in the queue.
    pub key: Bytes,
}

/// The prefix of all keys in a queue.
pub fn prefix_of(name: &[u8]) -> Bytes {
    [name, b"/"].concat().into()
}

/// A request for the oldest key in a queue.
pub fn first_of(prefix: &Bytes) -> RangeRequest {
    RangeRequest {
        key: prefix.clone(),
        range_end: prefix_end(prefix),
        limit: 1,
        sort_order: SortOrder::Ascend.into(),
        sort_target: SortTarget::Create.into(),
        ..RangeRequest::default()
    }
}

impl<'a> Candidate<'a> {
    /// Grants the lease. The key is not written yet.
    pub async fn new(client: &'a Client, name: &[u8], ttl_seconds: i64) -> Result<Self, Error> {
        let sent = uptime();
        let granted = lease::grant(client, ttl_seconds).await?;
        let prefix = prefix_of(name);
        let key = [&prefix[..], format!("{:x}", granted.id).as_bytes()].concat().into();
        let ttl = lease::duration(granted.ttl).saturating_sub(uptime() - sent);
        Ok(Self { client, lease: granted.id, ttl, wait: Duration::MAX, prefix, key })
    }

    /// Makes [`Candidate::wait_for_turn`] fail with [`Error::Held`] after this time. Zero tries once.
    #[must_use]
    pub fn wait_at_most(self, wait: Duration) -> Self {
        Self { wait, ..self }
    }

    /// Returns a `KeepAlive` for the lease. The caller must poll it concurrently with its other work.
    pub fn keep_alive(&self) -> KeepAlive<'a> {
        KeepAlive::new(self.client, self.lease, self.ttl)
    }

    /// Writes the key and waits until it is the oldest in the queue. Returns the header of the response that showed the
    /// key to be the oldest.
    pub async fn wait_for_turn(&self, value: Bytes) -> Result<ResponseHeader, Error> {
        let give_up_at = uptime().saturating_add(self.wait);
        let response = self.enter(value).await?;
        let header = response.header.unwrap_or_default();
        let mut pairs = response.responses.into_iter().filter_map(|op| match op.response {
            Some(Response::ResponseRange(range)) => Some(range.kvs.into_iter().next()),
            _ => None,
        });
        let own_revision = match response.succeeded {
            true => header.revision,
            false => pairs.next().flatten().map_or(0, |kv| kv.create_revision),
        };
        let first = pairs.next().flatten();
        if first.is_none_or(|kv| kv.create_revision == own_revision) {
            return Ok(header);
        }
        loop {
            let turn = async {
                self.wait_for_those_before(own_revision, give_up_at).await?;
                self.read().await
            };
            match turn.await {
                Ok(own) if own.kvs.is_empty() => return Err(Error::LeaseExpired),
                Ok(own) => return Ok(own.header.unwrap_or_default()),
                Err(error) if error.is_temporary() && uptime() < give_up_at => {
                    self.client.pause_after(&error).await
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Renews the lease until it is gone or may have expired. Unlike [`KeepAlive::run`], this does not wait for the next
    /// renewal to notice a revocation, or a restore from a backup that lacks the lease.
    pub async fn hold(&self) {
        let gone = async {
            loop {
                let request = WatchCreateRequest { key: self.key.clone(), ..Default::default() };
                let mut watcher = Watcher::new(self.client, request, Leader::Optional);
                if watcher.start().await.is_err() {
                    sleep(REREAD_INTERVAL).await;
                } else if matches!(lease::inspect(self.client, self.lease).await, Ok(None)) {
                    return;
                } else {
                    watcher.next_or_break().await.ok();
                    sleep(RETRY_PAUSE).await;
                }
            }
        };
        let mut renewals = self.keep_alive();
        tokio::select! {
            () = renewals.run() => {}
            () = gone => {}
        }
    }

    /// Reads the key.
    pub async fn read(&self) -> Result<RangeResponse, Error> {
        let request = RangeRequest { key: self.key.clone(), ..RangeRequest::default() };
        self.client.range(&request).await
    }

    /// Leaves the queue by revoking the lease, which deletes the key.
    ///
    /// etcdctl instead deletes the key and lets the lease expire. Other clients cannot tell the difference.
    pub async fn leave(&self) -> Result<(), Error> {
        lease::discard(self.client, self.lease).await
    }

    async fn enter(&self, value: Bytes) -> Result<TxnResponse, Error> {
        let absent = Compare {
            result: CompareResult::Equal.into(),
            target: CompareTarget::Create.into(),
            key: self.key.clone(),
            target_union: Some(TargetUnion::CreateRevision(0)),
            range_end: Bytes::new(),
        };
        let key = self.key.clone();
        let put = PutRequest { key, value, lease: self.lease, ..PutRequest::default() };
        let get = RangeRequest { key: self.key.clone(), ..RangeRequest::default() };
        let first = RequestOp { request: Some(Request::RequestRange(first_of(&self.prefix))) };
        let own = |request| RequestOp { request: Some(request) };
        let request = TxnRequest {
            compare: vec![absent],
            success: vec![own(Request::RequestPut(put)), first.clone()],
            failure: vec![own(Request::RequestRange(get)), first],
        };
        self.client
            .call(Repeat::Safe, &request, |session, request| async move {
                KvClient::new(session.channel).txn(request).await
            })
            .await
    }

    /// Waits until no key in the queue is older than this revision.
    async fn wait_for_those_before(
        &self,
        revision: i64,
        give_up_at: Duration,
    ) -> Result<(), Error> {
        let before = RangeRequest {
            sort_order: SortOrder::Descend.into(),
            max_create_revision: revision - 1,
            ..first_of(&self.prefix)
        };
        loop {
            let response = self.client.range(&before).await?;
            let Some(kv) = response.kvs.first() else { return Ok(()) };
            let revision = response.header.unwrap_or_default().revision;
            let mut blocker = Blocker::new(Awaited::Key(kv.key.clone()));
            let gone = async {
                tokio::select! {
                    () = self.wait_for_deletion(kv.key.clone(), revision) => {}
                    () = blocker.overlooked(self.client) => {}
                }
            };
            if timeout(give_up_at.saturating_sub(uptime()), gone).await.is_err() {
                return Err(Error::Held { blocker: blocker.describe() });
            }
        }
    }

    /// Waits until `key` is deleted, or the watch breaks. In both cases, the caller reads the queue again.
    async fn wait_for_deletion(&self, key: Bytes, revision: i64) {
        let request = WatchCreateRequest {
            key,
            start_revision: revision + 1,
            ..WatchCreateRequest::default()
        };
        let mut watcher = Watcher::new(self.client, request, Leader::Optional);
        while let Ok(Some(response)) = watcher.next_or_break().await {
            if response.events.iter().any(|event| event.r#type() == EventType::Delete) {
                return;
            }
        }
        sleep(RETRY_PAUSE).await;
    }
}
