//! Reads a range of keys in pages, at one revision.

use bytes::Bytes;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::response_op::Response;
use quorate_proto::etcdserverpb::{RangeRequest, RequestOp, TxnRequest};
use quorate_proto::mvccpb::KeyValue;

use crate::client::range::{key_range, range};
use crate::client::{Client, Repeat, Session};
use crate::error::Error;

/// Keys per page.
const PAGE_KEYS: i64 = 1000;

/// Keys per transaction of [`read_keys`]; etcd accepts 128 operations by default.
const KEYS_PER_TXN: usize = 100;

/// Reads the given keys with their values and leases; [`Pages`] returns neither. Missing keys are `None`.
pub(crate) async fn read_keys(
    client: &Client,
    keys: &[Bytes],
) -> Result<Vec<Option<KeyValue>>, Error> {
    let limit = client.response_bytes_max;
    let mut found = Vec::with_capacity(keys.len());
    for keys in keys.chunks(KEYS_PER_TXN) {
        let get = |key: &Bytes| {
            let request = RangeRequest { key: key.clone(), ..RangeRequest::default() };
            RequestOp { request: Some(Request::RequestRange(request)) }
        };
        let request =
            TxnRequest { success: keys.iter().map(get).collect(), ..TxnRequest::default() };
        let call = |session: Session, request| async move {
            KvClient::new(session.channel).max_decoding_message_size(limit).txn(request).await
        };
        let response = client.call(Repeat::Safe, &request, call).await?;
        found.extend(response.responses.into_iter().map(|operation| match operation.response {
            Some(Response::ResponseRange(range)) => range.kvs.into_iter().next(),
            _ => None,
        }));
    }
    Ok(found)
}

/// Reads the pages of a range one by one.
pub(crate) struct Pages<'a> {
    client: &'a Client,
    request: RangeRequest,
    is_done: bool,
}

impl<'a> Pages<'a> {
    /// Reads all keys that begin with `prefix`, without values. If `revision` is 0, all pages have the revision of the
    /// first one.
    pub(crate) fn of_prefix(
        client: &'a Client,
        prefix: &std::ffi::OsString,
        revision: i64,
    ) -> Self {
        let (key, range_end) = key_range(prefix, None, true, false);
        let request = RangeRequest {
            key,
            range_end,
            revision,
            limit: PAGE_KEYS,
            keys_only: true,
            ..RangeRequest::default()
        };
        Self { client, request, is_done: false }
    }

    /// The revision of the pages; 0 before the first page.
    pub(crate) fn revision(&self) -> i64 {
        self.request.revision
    }

    /// The next page; `None` at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<KeyValue>>, Error> {
        if self.is_done {
            return Ok(None);
        }
        let page = range(self.client, &self.request, false).await?;
        if self.request.revision == 0 {
            self.request.revision = page.header.map_or(0, |header| header.revision);
        }
        self.is_done = !page.more;
        if let Some(last) = page.kvs.last() {
            self.request.key = [&last.key[..], &[0]].concat().into();
        }
        Ok(Some(page.kvs).filter(|kvs| !kvs.is_empty()))
    }

    /// Continues with `key`, which must not precede the keys read so far.
    pub(crate) fn skip_to(&mut self, key: Bytes) {
        let end = &self.request.range_end;
        // A single zero byte means no end.
        self.is_done |= &key[..] == b"\0" || (&end[..] != b"\0" && key >= end);
        self.request.key = key;
    }
}
