//! Makes a member purge its log, so that a member that is behind needs a snapshot.

use std::time::Duration;

use quorate_proto::quorate::operate::ReadLogRequest;
use quorate_proto::quorate::operate::operate_client::OperateClient;
use quorate_tasks::clock;
use tonic::Code;

use super::client::{channel, kv, put};

const TIME_LIMIT: Duration = Duration::from_secs(120);

/// Writes the key `purge` until the member at `endpoint` has purged all entries that its log has now. A fixed number of
/// writes would not do, because a purge runs on a timer and waits for a checkpoint.
///
/// The member needs a low `--snapshot-count` and `--snapshot-catchup-entries`.
pub async fn write_until_purged(endpoint: &str) {
    let kv = kv(channel(endpoint, TIME_LIMIT));
    let write = || {
        let mut kv = kv.clone();
        async move { drop(kv.put(put("purge", "")).await.expect("the cluster takes writes")) }
    };
    repeat_until_purged(endpoint, write).await;
}

/// Like [`write_until_purged`], with another `write`.
pub async fn repeat_until_purged<F: Future>(endpoint: &str, write: impl Fn() -> F) {
    let channel = channel(endpoint, TIME_LIMIT);
    let mut operate = OperateClient::new(channel).max_decoding_message_size(usize::MAX);
    let deadline = clock::now() + TIME_LIMIT;
    let end = operate.read_log(ReadLogRequest::default()).await.expect("read the end of the log");
    let after = end.into_inner().end;
    loop {
        for _ in 0..50 {
            write().await;
        }
        match operate.read_log(ReadLogRequest { after }).await {
            Ok(_) => assert!(clock::now() < deadline, "the log still has the entry {after:?}"),
            Err(status) => return assert_eq!(status.code(), Code::OutOfRange, "{status}"),
        }
    }
}
