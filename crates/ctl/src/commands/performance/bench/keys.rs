//! The keys of a benchmark. Each consists of a prefix and a number. The keys are deleted at the end.

use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use futures_util::stream::StreamExt;
use quorate_proto::etcdserverpb::DeleteRangeRequest;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use tokio::time::timeout;

use crate::client::Session;
use crate::error::Error;

/// Number of keys that one request deletes.
const KEYS_PER_DELETE: usize = 1000;

/// Requests in flight while keys are deleted.
const IN_FLIGHT: usize = 8;

/// The prefix of the keys, and whether to keep them.
#[derive(Args, Clone, Debug)]
pub(super) struct KeyArgs {
    /// Prefix of all keys
    #[arg(long, default_value = "quoratectl-bench/")]
    key_prefix: String,
    /// Keep the keys instead of deleting them at the end
    #[arg(long)]
    pub(super) keep: bool,
}

impl KeyArgs {
    /// The key with this number, padded to `width` digits.
    pub(super) fn key(&self, index: usize, width: usize) -> Bytes {
        format!("{}{index:0width$}", self.key_prefix).into()
    }

    /// Deletes the first `count` keys, unless `--keep` is given.
    pub(super) async fn delete(
        &self,
        session: &Session,
        count: usize,
        width: usize,
        deadline: Duration,
    ) -> Result<(), Error> {
        if self.keep {
            return Ok(());
        }
        let requests = (0..count).step_by(KEYS_PER_DELETE).map(|first| {
            let last = (first + KEYS_PER_DELETE).min(count) - 1;
            let range_end = [&self.key(last, width)[..], b"\0"].concat().into();
            let key = self.key(first, width);
            let request = session.request(DeleteRangeRequest { key, range_end, prev_kv: false });
            let mut kv = KvClient::new(session.channel.clone());
            async move { timeout(deadline, kv.delete_range(request)).await }
        });
        let mut answers = futures_util::stream::iter(requests).buffer_unordered(IN_FLIGHT);
        while let Some(answer) = answers.next().await {
            answer.map_err(|_| Error::Deadline)??;
        }
        Ok(())
    }
}
