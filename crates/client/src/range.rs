//! Key ranges, and the call that reads one.

use bytes::Bytes;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::{RangeRequest, RangeResponse};

use crate::client::{Client, Repeat};
use crate::error::Error;
use crate::transport::session::Session;

impl Client {
    /// Sends a Range request as it is, for options that [`Client::get`] lacks, such as sorting or past revisions.
    pub async fn range(&self, request: &RangeRequest) -> Result<RangeResponse, Error> {
        let limit = self.response_bytes_max();
        let send = |session: Session, request| async move {
            KvClient::new(session.channel).max_decoding_message_size(limit).range(request).await
        };
        self.call(Repeat::Safe, request, send).await
    }
}

/// The `key` and `range_end` of a request for all keys with this prefix. The empty prefix means all keys.
pub fn prefix_range(prefix: &[u8]) -> (Bytes, Bytes) {
    let key = if prefix.is_empty() { b"\0" } else { prefix };
    (Bytes::copy_from_slice(key), prefix_end(prefix))
}

/// The first key after all keys with this prefix. If there is no such key, returns `\0`, which makes a range unbounded.
pub fn prefix_end(prefix: &[u8]) -> Bytes {
    let length = prefix.iter().rposition(|byte| *byte < 0xff).map_or(0, |last| last + 1);
    let mut end = prefix[..length].to_vec();
    match end.last_mut() {
        Some(last) => *last += 1,
        None => end.push(0),
    }
    end.into()
}
