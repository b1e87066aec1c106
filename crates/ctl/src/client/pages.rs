//! Reads many keys: either a range, in pages, or a list of individual keys.

use std::ffi::OsString;

use bytes::Bytes;
use quorate_client::raw;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::response_op::Response;
use quorate_proto::etcdserverpb::{RangeRequest, RangeResponse, RequestOp, TxnRequest};
use quorate_proto::mvccpb::KeyValue;

use crate::client::range::key_range;
use crate::client::{Client, Repeat, Session};
use crate::error::Error;

/// Keys per transaction of [`read_keys`]; etcd accepts 128 operations by default.
pub(crate) const KEYS_PER_TXN: usize = 100;

/// Reads the given keys, including the values and leases that [`Pages::of_prefix`] omits. Returns `None` for each key
/// that does not exist.
pub(crate) async fn read_keys(
    client: &Client,
    keys: &[Bytes],
) -> Result<Vec<Option<KeyValue>>, Error> {
    read_first(client, keys, |key| RangeRequest { key: key.clone(), ..RangeRequest::default() })
        .await
}

/// Reads the first pair of the range that `request` returns for each of `keys`.
pub(crate) async fn read_first(
    client: &Client,
    keys: &[Bytes],
    request: impl Fn(&Bytes) -> RangeRequest,
) -> Result<Vec<Option<KeyValue>>, Error> {
    read_ranges(client, keys, request, |range| range.kvs.into_iter().next()).await
}

/// Reads the range that `request` returns for each of `keys`, and keeps what `extract` takes from its response.
pub(crate) async fn read_ranges<K, T>(
    client: &Client,
    keys: &[K],
    request: impl Fn(&K) -> RangeRequest,
    extract: impl Fn(RangeResponse) -> T,
) -> Result<Vec<T>, Error> {
    let limit = client.response_bytes_max();
    let mut found = Vec::with_capacity(keys.len());
    for keys in keys.chunks(KEYS_PER_TXN) {
        let get = |key| RequestOp { request: Some(Request::RequestRange(request(key))) };
        let request =
            TxnRequest { success: keys.iter().map(get).collect(), ..TxnRequest::default() };
        let call = |session: Session, request| async move {
            KvClient::new(session.channel).max_decoding_message_size(limit).txn(request).await
        };
        let response = client.call(Repeat::Safe, &request, call).await?;
        found.extend(response.responses.into_iter().map(|operation| match operation.response {
            Some(Response::ResponseRange(range)) => extract(range),
            _ => extract(RangeResponse::default()),
        }));
    }
    Ok(found)
}

/// Reads the pages of a range one by one, and explains failures.
pub(crate) struct Pages<'a> {
    client: &'a Client,
    pages: raw::Pages,
}

impl<'a> Pages<'a> {
    /// Reads the range of `request`. If its revision is 0, all pages are read at the revision of the first page.
    pub(crate) fn new(client: &'a Client, request: RangeRequest) -> Self {
        Self { client, pages: raw::Pages::new(client, request) }
    }

    /// Reads all keys that begin with `prefix`, without values.
    pub(crate) fn of_prefix(client: &'a Client, prefix: &OsString, revision: i64) -> Self {
        let (key, range_end) = key_range(prefix, None, true, false);
        let keys_only = true;
        Self::new(
            client,
            RangeRequest { key, range_end, revision, keys_only, ..Default::default() },
        )
    }

    /// Reads the retained history instead.
    pub(crate) fn retained(self) -> Self {
        Self { pages: self.pages.retained(), ..self }
    }

    /// The revision of the pages; 0 before the first page.
    pub(crate) fn revision(&self) -> i64 {
        self.pages.revision()
    }

    /// The next page; `None` at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<KeyValue>>, Error> {
        self.client.explained(self.pages.next()).await
    }

    /// Continues with `key`, which must not precede the keys read so far.
    pub(crate) fn skip_to(&mut self, key: Bytes) {
        self.pages.skip_to(key);
    }
}
