//! Reads a range of keys in pages, at one revision.

use bytes::Bytes;
use quorate_proto::etcdserverpb::{RangeRequest, RangeResponse};
use quorate_proto::mvccpb::KeyValue;
use quorate_proto::quorate::operate::retention_client::RetentionClient;
use tonic::Code;

use crate::client::{Client, Repeat};
use crate::error::Error;
use crate::transport::refusal::Refusal;
use crate::transport::session::Session;

/// Keys per page, unless the request has a limit.
const PAGE_KEYS: i64 = 1000;

/// Reads the pages of a range one by one, in the order of the keys.
#[derive(Debug)]
pub struct Pages {
    client: Client,
    request: RangeRequest,
    is_retained: bool,
    is_done: bool,
}

impl Pages {
    /// Reads the range of `request`. The only sort order that the request may ask for is ascending by key. The
    /// request's limit is the page size; 0 selects the default. If the request's revision is 0, all pages are read at
    /// the revision of the first page.
    pub fn new(client: &Client, mut request: RangeRequest) -> Self {
        if request.limit <= 0 {
            request.limit = PAGE_KEYS;
        }
        Self { client: client.clone(), request, is_retained: false, is_done: false }
    }

    /// Reads the history that retention rules keep instead. It lacks the keys with a lease, and etcd has none.
    #[must_use]
    pub fn retained(self) -> Self {
        Self { is_retained: true, ..self }
    }

    /// Sends the request for the next page.
    pub(crate) async fn read(&self) -> Result<RangeResponse, Error> {
        if !self.is_retained {
            return self.client.range(&self.request).await;
        }
        let bytes_max = self.client.response_bytes_max();
        let send = |session: Session, request| async move {
            let retention = RetentionClient::new(session.channel);
            retention.max_decoding_message_size(bytes_max).range(request).await
        };
        self.client.call(Repeat::Safe, &self.request, send).await
    }

    /// The revision of the pages; 0 before the first page.
    pub fn revision(&self) -> i64 {
        self.request.revision
    }

    /// The next page; `None` at the end. Cancel-safe.
    pub async fn next(&mut self) -> Result<Option<Vec<KeyValue>>, Error> {
        if self.is_done {
            return Ok(None);
        }
        let page = loop {
            match self.read().await {
                Err(error) if is_too_large(&error) && self.request.limit > 1 => {
                    self.request.limit = (self.request.limit / 4).max(1);
                }
                page => break page?,
            }
        };
        if self.request.revision <= 0 {
            self.request.revision = page.header.map_or(0, |header| header.revision);
        }
        self.is_done = !page.more;
        if let Some(last) = page.kvs.last() {
            self.request.key = [&last.key[..], &[0]].concat().into();
        }
        Ok(Some(page.kvs).filter(|kvs| !kvs.is_empty()))
    }

    /// Continues with `key`, which must not precede the keys read so far.
    pub fn skip_to(&mut self, key: Bytes) {
        let end = &self.request.range_end;
        // As a range end, a single zero byte means that the range is unbounded.
        self.is_done |= &key[..] == b"\0" || (&end[..] != b"\0" && key >= end);
        self.request.key = key;
    }
}

/// Whether a response was too large for the member or for the client.
fn is_too_large(error: &Error) -> bool {
    error.status().is_some_and(|status| {
        status.code() == Code::ResourceExhausted || Refusal::TooLargeToDecode.is(status)
    })
}
