//! The search for etcd's keys by a part of their names. The API itself can only look up ranges.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::Message;
use quorate_base::memory::Charge;
use quorate_proto::etcdserverpb::{RangeRequest, RangeResponse};
use quorate_state::SizeLimit;
use serde::{Deserialize, Serialize};

use super::browser::Browser;
use super::refusal::Refusal;
use super::search::{Search, from_base64, search_text};

/// The number of keys that are read in one step, and their size.
const STEP_KEYS: i64 = 1000;
const STEP_BYTES: usize = 256 * 1024;

#[derive(Deserialize)]
pub(super) struct KeysRequest {
    /// The range, as in the API.
    #[serde(deserialize_with = "from_base64")]
    key: Vec<u8>,
    #[serde(deserialize_with = "from_base64")]
    range_end: Vec<u8>,
    #[serde(deserialize_with = "search_text")]
    search: String,
}

#[derive(Serialize)]
pub(super) struct Keys {
    keys: Vec<String>,
    /// The `key` of the next request; `None` at the end of the range.
    next: Option<String>,
}

/// A page of the keys in a range that match the search.
pub(super) async fn search(
    browser: &Browser<'_>,
    request: KeysRequest,
    memory: &mut Charge,
) -> Result<Keys, Refusal> {
    let mut search = Search::new(&request.search);
    let mut range = RangeRequest {
        key: request.key.into(),
        range_end: request.range_end.into(),
        limit: STEP_KEYS,
        serializable: true,
        keys_only: true,
        ..RangeRequest::default()
    };
    if range.key.is_empty() {
        return Err(Refusal::invalid("the key is empty"));
    }
    let mut keys = Vec::new();
    loop {
        let limit = SizeLimit::TruncateUncounted(STEP_BYTES);
        let (found, _) =
            browser.member.reads.range_local(&browser.client, &range, limit, memory).await?;
        let pairs = RangeResponse::decode(found.kvs).expect("the state encodes valid pairs").kvs;
        let Some(last) = pairs.last() else { return Ok(Keys { keys, next: None }) };
        for pair in &pairs {
            if search.is_done() {
                return Ok(Keys { keys, next: Some(STANDARD.encode(&pair.key)) });
            }
            if search.matches(&pair.key) {
                keys.push(STANDARD.encode(&pair.key));
            }
        }
        if !found.more {
            return Ok(Keys { keys, next: None });
        }
        range.key = [&last.key[..], b"\0"].concat().into();
        tokio::task::yield_now().await;
    }
}
