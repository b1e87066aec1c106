//! Key ranges, and the call that reads one.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use bytes::Bytes;
pub(crate) use quorate_client::raw::prefix_end;
use quorate_client::raw::prefix_range;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::{RangeRequest, RangeResponse};

use crate::client::{Client, Repeat, Session};
use crate::error::Error;

/// Reads a range, with RangeStream if `stream` is set.
pub(crate) async fn range(
    client: &Client,
    request: &RangeRequest,
    stream: bool,
) -> Result<RangeResponse, Error> {
    if !stream {
        return client.explained(client.range(request)).await;
    }
    let limit = client.response_bytes_max();
    let streamed = |session: Session, request| async move {
        let mut kv = KvClient::new(session.channel).max_decoding_message_size(limit);
        let mut parts = kv.range_stream(request).await?.into_inner();
        let mut whole = RangeResponse::default();
        while let Some(part) = parts.message().await? {
            merge(&mut whole, part.range_response.unwrap_or_default());
        }
        Ok(tonic::Response::new(whole))
    };
    client.call(Repeat::Safe, request, streamed).await
}

/// Merges a part of a streamed response as protobuf does: lists are appended, other fields replaced.
fn merge(whole: &mut RangeResponse, part: RangeResponse) {
    whole.kvs.extend(part.kvs);
    whole.header = part.header.or(whole.header.take());
    whole.more |= part.more;
    if part.count != 0 {
        whole.count = part.count;
    }
}

/// The range that a key and its flags describe.
pub(crate) fn key_range(
    key: &OsString,
    range_end: Option<&OsString>,
    prefix: bool,
    from_key: bool,
) -> (Bytes, Bytes) {
    let key = bytes_of(key);
    match range_end {
        Some(end) => (key, bytes_of(end)),
        None if prefix || (from_key && key.is_empty()) => prefix_range(&key),
        None if from_key => (key, Bytes::from_static(b"\0")),
        None => (key, Bytes::new()),
    }
}

/// The bytes of a command-line argument.
pub(crate) fn bytes_of(argument: &OsString) -> Bytes {
    Bytes::copy_from_slice(argument.as_bytes())
}
