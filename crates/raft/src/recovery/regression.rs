//! Detects log regressions: a running follower lacks entries that it had acknowledged.
//!
//! Normally, the rejoin check (`rejoin`) detects lost entries when a member restarts. That check misses the loss if the
//! member's request does not reach the leader. The leader then notices
//! the loss at the first append that does not match the follower's log. openraft assumes that acknowledged
//! entries are never lost, and would repeat the same append forever. So the leader calls `allow_shorter_log` before
//! openraft sees the conflict. That call makes openraft search for the end of the follower's log again.

use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};

use super::Recovery;
use crate::types::LogId;

/// Reports that a follower refused an append because it lacks the entry that precedes the appended entries.
pub(crate) struct Conflict {
    pub(crate) follower: u64,
    pub(crate) missing: LogId,
    /// Notified once the conflict may be passed on to openraft.
    pub(crate) seen: oneshot::Sender<()>,
}

/// Reports conflicts from the network clients to the node.
#[derive(Clone)]
pub(crate) struct ConflictReporter(mpsc::UnboundedSender<Conflict>);

impl ConflictReporter {
    /// Returns a reporter, and the receiver from which the node reads the reported conflicts.
    pub(crate) fn new() -> (ConflictReporter, mpsc::UnboundedReceiver<Conflict>) {
        let (sender, receiver) = mpsc::unbounded_channel();
        (ConflictReporter(sender), receiver)
    }

    /// Must be called before openraft sees that `follower` lacks the entry `missing`.
    pub(crate) async fn report(&self, follower: u64, missing: LogId) {
        let (seen, done) = oneshot::channel();
        if self.0.send(Conflict { follower, missing, seen }).is_ok() {
            // An error means that the node is shutting down.
            done.await.ok();
        }
    }
}

impl Recovery {
    /// Handles the conflicts that [`ConflictReporter`] reports. Conflicts are
    /// normal after an election. A conflict is a log regression only if the follower had acknowledged the missing
    /// entry.
    pub(crate) async fn handle_log_regressions(
        self: Arc<Self>,
        mut conflicts: mpsc::UnboundedReceiver<Conflict>,
    ) {
        while let Some(Conflict { follower, missing, seen }) = conflicts.recv().await {
            if let Some(acknowledged) = self.engine.acknowledged_by(follower)
                && acknowledged.index >= missing.index
            {
                let text = format!(
                    "it had acknowledged entry {}, but lacks entry {}: was its disk restored from an \
                     older copy? The missing entries are sent again",
                    acknowledged.index, missing.index
                );
                self.engine.peers.log_problem(follower, "a member lost a part of its log", &text);
                self.allow_shorter_log(follower).await;
            }
            seen.send(()).ok();
        }
    }

    /// Allows openraft to search for the end of `follower`'s log again at the next conflict.
    pub(crate) async fn allow_shorter_log(&self, follower: u64) {
        let allowed = self.engine.raft.trigger().allow_next_revert(&follower, true).await;
        if !matches!(allowed, Ok(Ok(()))) {
            tracing::debug!(member = format!("{follower:x}"), "this member does not lead any more");
        }
    }
}
