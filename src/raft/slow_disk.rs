//! A leader whose disk hangs or is full transfers its leadership.
//!
//! Its followers acknowledge entries, so Raft would keep it as the leader. But it applies only entries that are in its
//! own log, so no client gets a response. An etcd leader sends no heartbeats while it waits for its disk, and thereby
//! loses its leadership. Here, the leader transfers its leadership to another voter after an equally long stall.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use super::node::Node;
use crate::clock;

/// How far the log was durable at the last check.
#[derive(Debug)]
struct Progress {
    durable: Option<u64>,
    /// When the log stopped advancing although there were entries to write.
    since: Instant,
}

impl Progress {
    /// Whether the log has been stalled for `timeout` at `now`. Returns true at most once per `timeout`.
    fn is_stalled(
        &mut self,
        durable: Option<u64>,
        last: Option<u64>,
        now: Instant,
        timeout: Duration,
    ) -> bool {
        if last <= durable || durable != self.durable {
            *self = Progress { durable, since: now };
            return false;
        }
        let is_stalled = now.saturating_duration_since(self.since) >= timeout;
        if is_stalled {
            self.since = now;
        }
        is_stalled
    }
}

impl Node {
    /// Transfers leadership when the log has not advanced for an election timeout.
    pub(super) async fn monitor_disk(self: Arc<Self>) {
        let timeout = self.election_timeout();
        let mut progress = Progress { durable: None, since: clock::now() };
        loop {
            tokio::time::sleep(timeout / 4).await;
            let log = &self.replica().log;
            let durable = log.durable_index();
            let last = log.last_index();
            if !progress.is_stalled(durable, last, clock::now(), timeout) || !self.is_leader() {
                continue;
            }
            self.peers().metrics().heartbeat_failures.fetch_add(1, Relaxed);
            let Some(target) = self.best_successor() else { continue };
            tracing::warn!(
                to = format!("{target:x}"),
                "the disk does not write the log; transferring leadership"
            );
            // Do not wait for the transfer: until the disk works again, this member cannot save another leader's vote.
            if self.raft().trigger().transfer_leader(target).await.is_err() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stalled_log_is_reported() {
        let timeout = Duration::from_millis(100);
        let begin = clock::now();
        let at = |millis| begin + Duration::from_millis(millis);
        let mut progress = Progress { durable: None, since: begin };
        let mut check = |(durable, last): (Option<u64>, Option<u64>), millis| {
            progress.is_stalled(durable, last, at(millis), timeout)
        };
        assert!(!check((Some(1), Some(1)), 1000), "there is nothing to write");
        assert!(!check((Some(1), Some(5)), 1050));
        assert!(!check((Some(2), Some(9)), 1120), "the log advances");
        assert!(!check((Some(2), Some(9)), 1219));
        assert!(check((Some(2), Some(9)), 1220));
        assert!(!check((Some(2), Some(9)), 1245), "reported a moment ago");
        assert!(check((Some(2), Some(9)), 1320));
        assert!(!check((Some(9), Some(9)), 1500));
    }
}
