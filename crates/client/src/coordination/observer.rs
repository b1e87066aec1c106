//! Follows the leader of an election.

use bytes::Bytes;
use quorate_proto::mvccpb::KeyValue;
use tokio::time::{sleep, timeout};

use super::blocker::REREAD_INTERVAL;
use super::expiry::RETRY_PAUSE;
use super::queue::Queue;
use crate::error::Error;
use crate::watcher::Watcher;

/// The leader of an election.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leader {
    /// Its key in the queue.
    pub key: Bytes,
    /// The value with which it campaigned, or that it has proclaimed since.
    pub value: Bytes,
    /// See [`Guard::fencing_token`](super::Guard::fencing_token).
    pub fencing_token: i64,
}

impl Leader {
    pub(super) fn new(kv: KeyValue) -> Self {
        Self { key: kv.key, value: kv.value, fencing_token: kv.create_revision }
    }
}

/// Follows the leader of an election through failovers, compactions and restores.
#[derive(Debug)]
pub struct Observer {
    queue: Queue,
    /// The leader that `next` returned last.
    leader: Option<Leader>,
    has_reported: bool,
    /// `None` if the leader has to be read again.
    watcher: Option<Watcher>,
}

impl Observer {
    pub(super) fn new(queue: Queue) -> Self {
        Self { queue, leader: None, has_reported: false, watcher: None }
    }

    /// The first call returns the current leader. Later calls wait until the leader or its value has changed. `None`
    /// means that there is no candidate. A leader that comes and goes between two calls is skipped. Cancel-safe.
    pub async fn next(&mut self) -> Result<Option<Leader>, Error> {
        loop {
            timeout(REREAD_INTERVAL, self.wait_for_change()).await.ok();
            self.watcher = None;
            let (first, revision) = match self.queue.first().await {
                Err(error) if self.has_reported && error.is_temporary() => {
                    self.queue.client.pause_after(&error).await;
                    continue;
                }
                first => first?,
            };
            self.watcher = Some(self.queue.watch(revision));
            let leader = first.map(Leader::new);
            if !self.has_reported || leader != self.leader {
                self.has_reported = true;
                self.leader.clone_from(&leader);
                return Ok(leader);
            }
        }
    }

    async fn wait_for_change(&mut self) {
        let matters = |kv: KeyValue| self.leader.as_ref().is_none_or(|leader| leader.key == kv.key);
        while let Some(watcher) = &mut self.watcher {
            let Ok(Some(response)) = watcher.next_or_break().await else {
                // Read the leader again: the cluster may have been restored. If an error persists, that read reports it.
                self.watcher = None;
                return sleep(RETRY_PAUSE).await;
            };
            if response.events.into_iter().filter_map(|event| event.kv).any(matters) {
                self.watcher = None;
            }
        }
    }
}
