//! The keys and leases of one lock or election, and the requests that candidates send. [`campaign`](super::campaign)
//! explains what the keys, leases and requests are for.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use quorate_locks::{NOTICE, lingering_lease, term_lease};
use quorate_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::response_op::Response;
use quorate_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, TxnResponse,
    WatchCreateRequest,
};
use quorate_proto::mvccpb::KeyValue;

use super::candidate::{first_of, prefix_of};
use super::lease;
use crate::client::{Client, Repeat};
use crate::error::Error;
use crate::range::prefix_end;
use crate::transport::session::Session;
use crate::watcher::{Leader, Watcher};

/// One lock or election.
#[derive(Clone, Debug)]
pub(super) struct Queue {
    pub(super) client: Client,
    prefix: Bytes,
    /// The key that carries a [`Notice`].
    pub(super) notice_key: Bytes,
    /// The ID of the term lease: a second lease that the holder keeps, in addition to the lease of its key.
    pub(super) term_lease: i64,
}

/// A candidate's key.
#[derive(Clone, Debug)]
pub(super) struct Ticket {
    pub(super) key: Bytes,
    pub(super) lease: i64,
    /// The create revision of the key.
    pub(super) token: i64,
}

/// The queue at the moment when a candidate joined it.
pub(super) struct Entry {
    pub(super) ticket: Ticket,
    pub(super) revision: i64,
    /// The older keys, oldest first.
    pub(super) ahead: VecDeque<Bytes>,
    pub(super) notice: Option<Notice>,
}

/// What a holder tells the waiting candidates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Notice {
    /// The holder is starting its work. Contains the TTL of its lease.
    Began(Duration),
    /// The holder's work has stopped.
    Ended,
}

impl Notice {
    pub(super) fn parse(value: &[u8]) -> Option<Self> {
        match str::from_utf8(value).ok()? {
            "ended" => Some(Self::Ended),
            text => Some(Self::Began(lease::duration(text.strip_prefix("began ")?.parse().ok()?))),
        }
    }

    fn value(self) -> Bytes {
        match self {
            Self::Began(ttl) => format!("began {}", ttl.as_secs()).into(),
            Self::Ended => "ended".into(),
        }
    }
}

impl Ticket {
    /// A transaction condition that holds while the key exists.
    fn fence(&self) -> Compare {
        created(&self.key, self.token)
    }
}

impl Queue {
    pub(super) fn new(client: &Client, name: &[u8]) -> Self {
        let prefix = prefix_of(name);
        let notice_key = [&prefix[..], NOTICE].concat().into();
        Self { client: client.clone(), term_lease: term_lease(&prefix), prefix, notice_key }
    }

    /// Joins the queue: writes the candidate's key, which is attached to `lease`, unless that key already exists.
    pub(super) async fn enter(&self, lease: i64, value: Bytes) -> Result<Entry, Error> {
        let key = Bytes::from([&self.prefix[..], format!("{lease:x}").as_bytes()].concat());
        let keys = RangeRequest { limit: 0, keys_only: true, ..first_of(&self.prefix) };
        let reads = [keys, get(&self.notice_key)].map(Request::RequestRange);
        let success = [put(&key, value, lease)].into_iter().chain(reads.clone());
        let request = txn(created(&key, 0), success, reads);
        let response = self.send(Repeat::Safe, &request).await?;
        let mut ranges = response.responses.into_iter().filter_map(|op| match op.response {
            Some(Response::ResponseRange(range)) => Some(range.kvs),
            _ => None,
        });
        let keys = ranges.next().unwrap_or_default();
        let token =
            keys.iter().find(|kv| kv.key == key).ok_or(Error::LeaseExpired)?.create_revision;
        let ahead = keys.into_iter().filter(|kv| kv.create_revision < token);
        Ok(Entry {
            ticket: Ticket { key, lease, token },
            revision: response.header.unwrap_or_default().revision,
            ahead: ahead.map(|kv| kv.key).collect(),
            notice: ranges.flatten().next().and_then(|kv| Notice::parse(&kv.value)),
        })
    }

    /// Returns the current revision if the key still exists.
    pub(super) async fn find(&self, ticket: &Ticket) -> Result<Option<i64>, Error> {
        let request = RangeRequest { keys_only: true, ..get(&ticket.key) };
        let response = self.client.range(&request).await?;
        let exists = response.kvs.iter().any(|kv| kv.create_revision == ticket.token);
        Ok(exists.then(|| response.header.unwrap_or_default().revision))
    }

    /// Reads the oldest key that belongs to a candidate. Also returns the revision of the read.
    pub(super) async fn first(&self) -> Result<(Option<KeyValue>, i64), Error> {
        let response =
            self.client.range(&RangeRequest { limit: 2, ..first_of(&self.prefix) }).await?;
        let first = response.kvs.into_iter().find(|kv| kv.key != self.notice_key);
        Ok((first, response.header.unwrap_or_default().revision))
    }

    /// Watches all keys for changes after `revision`.
    pub(super) fn watch(&self, revision: i64) -> Watcher {
        let request = WatchCreateRequest {
            key: self.prefix.clone(),
            range_end: prefix_end(&self.prefix),
            start_revision: revision + 1,
            ..WatchCreateRequest::default()
        };
        Watcher::new(&self.client, request, Leader::Optional).after_read()
    }

    /// Changes the value of the candidate's key. Returns false if the key no longer exists.
    pub(super) async fn proclaim(&self, ticket: &Ticket, value: Bytes) -> Result<bool, Error> {
        let request = txn(ticket.fence(), [put(&ticket.key, value, ticket.lease)], []);
        Ok(self.send(Repeat::Never, &request).await?.succeeded)
    }

    /// Moves the candidate's key to a new lease with this `ttl`. Returns false if the key no longer exists.
    pub(super) async fn linger(&self, ticket: &Ticket, ttl: Duration) -> Result<bool, Error> {
        let lease = lingering_lease(ticket.lease);
        lease::grant_as(&self.client, lease, lease::seconds(ttl)).await?;
        let key = ticket.key.clone();
        let put = PutRequest { key, lease, ignore_value: true, ..PutRequest::default() };
        let request = txn(ticket.fence(), [Request::RequestPut(put)], []);
        Ok(self.send(Repeat::Safe, &request).await?.succeeded)
    }

    /// Returns the current revision if the key is the only one in the queue. This needs no log entry.
    pub(super) async fn find_alone(&self, ticket: &Ticket) -> Result<Option<i64>, Error> {
        let request = RangeRequest {
            range_end: prefix_end(&self.prefix),
            limit: 2,
            keys_only: true,
            ..get(&self.prefix)
        };
        let response = self.client.range(&request).await?;
        let is_own = |kv: &KeyValue| kv.key == ticket.key && kv.create_revision == ticket.token;
        let is_alone = matches!(&response.kvs[..], [only] if is_own(only));
        Ok(is_alone.then(|| response.header.unwrap_or_default().revision))
    }

    /// Posts [`Notice::Began`]. Returns the revision, or `None` if the holder's key no longer exists.
    pub(super) async fn post_began(
        &self,
        ticket: &Ticket,
        ttl: Duration,
    ) -> Result<Option<i64>, Error> {
        let notice = put(&self.notice_key, Notice::Began(ttl).value(), ticket.lease);
        let request = txn(ticket.fence(), [notice], []);
        let response = self.send(Repeat::Safe, &request).await?;
        Ok(response.succeeded.then(|| response.header.unwrap_or_default().revision))
    }

    /// Deletes the notice that the holder of `ticket` has posted.
    pub(super) async fn remove_notice(&self, ticket: &Ticket) -> Result<(), Error> {
        let delete = DeleteRangeRequest { key: self.notice_key.clone(), ..Default::default() };
        let is_own = Compare {
            target: CompareTarget::Lease.into(),
            target_union: Some(TargetUnion::Lease(ticket.lease)),
            ..created(&self.notice_key, 0)
        };
        let request = txn(is_own, [Request::RequestDeleteRange(delete)], []);
        self.send(Repeat::Safe, &request).await.map(drop)
    }

    /// Posts [`Notice::Ended`], which is deleted when the term lease ends. Posts nothing if the queue is empty, because
    /// etcd's observers would mistake the notice for a leader.
    pub(super) async fn post_ended(&self) -> Result<(), Error> {
        let is_empty = Compare { range_end: prefix_end(&self.prefix), ..created(&self.prefix, 0) };
        let notice = put(&self.notice_key, Notice::Ended.value(), self.term_lease);
        self.send(Repeat::Never, &txn(is_empty, [], [notice])).await.map(drop)
    }

    async fn send(&self, repeat: Repeat, request: &TxnRequest) -> Result<TxnResponse, Error> {
        let limit = self.client.response_bytes_max();
        let send = |session: Session, request| async move {
            KvClient::new(session.channel).max_decoding_message_size(limit).txn(request).await
        };
        match repeat {
            Repeat::Safe => self.client.call(repeat, request, send).await,
            Repeat::Never => self.client.call_once(request, send).await,
        }
    }
}

fn created(key: &Bytes, revision: i64) -> Compare {
    Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Create.into(),
        key: key.clone(),
        target_union: Some(TargetUnion::CreateRevision(revision)),
        range_end: Bytes::new(),
    }
}

fn get(key: &Bytes) -> RangeRequest {
    RangeRequest { key: key.clone(), ..RangeRequest::default() }
}

fn put(key: &Bytes, value: Bytes, lease: i64) -> Request {
    Request::RequestPut(PutRequest { key: key.clone(), value, lease, ..PutRequest::default() })
}

fn txn(
    compare: Compare,
    success: impl IntoIterator<Item = Request>,
    failure: impl IntoIterator<Item = Request>,
) -> TxnRequest {
    let op = |request| RequestOp { request: Some(request) };
    TxnRequest {
        compare: vec![compare],
        success: success.into_iter().map(op).collect(),
        failure: failure.into_iter().map(op).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notices_keep_their_format() {
        let began = Notice::Began(Duration::from_secs(10));
        for (notice, value) in [(began, "began 10"), (Notice::Ended, "ended")] {
            assert_eq!(
                (notice.value(), Notice::parse(value.as_bytes())),
                (value.into(), Some(notice))
            );
        }
    }
}
