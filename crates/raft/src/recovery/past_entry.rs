//! Recovery from a log entry that crashes members. A member that has applied the entry serves its snapshot to the
//! members that could not apply it. The member also purges the entry from its log, so that no member replays the entry.

use std::sync::Arc;

use futures_util::Stream;
use openraft::vote::leader_id_adv::LeaderId;
use quorate_base::limits;
use quorate_proto::quorate::peer::SnapshotFrame;
use quorate_tasks as tasks;
use tonic::Status;

use super::Recovery;
use crate::snapshot;
use crate::types::Vote;

impl Recovery {
    /// Streams a snapshot that includes entry `index` to the member `receiver`, which crashes when it applies that
    /// entry.
    pub(crate) async fn snapshot_past(
        self: &Arc<Self>,
        index: u64,
        receiver: u64,
    ) -> Result<impl Stream<Item = SnapshotFrame> + use<>, Status> {
        let current = snapshot::current(&self.engine.replica).await;
        let current = current.and_then(|current| Some((current.meta.last_log_id?, current)));
        let Some((last, current)) = current.filter(|(last, _)| last.index >= index) else {
            return Err(Status::failed_precondition("this member has not applied the entry"));
        };
        // Put a dummy vote into the header, because the header has the same format as that of a leader's snapshot. The
        // receiver discards the vote.
        let term = last.leader_id.term.successor(self.engine.peers.level());
        let leader_id = LeaderId { term, node_id: self.engine.member_id };
        let sent =
            snapshot::send_snapshot(receiver, Vote { leader_id, committed: true }, current, None);
        let (frames, _) = sent.map_err(|error| Status::internal(error.to_string()))?;
        tasks::spawn("purge-crashing-entry", Arc::clone(self).purge_crashing_entry(index));
        Ok(frames)
    }

    /// Purges the log up to the entry `index` once that entry is applied, even if other members still need the purged
    /// entries.
    pub(crate) async fn purge_crashing_entry(self: Arc<Self>, index: u64) {
        if self.engine.replica.applied().wait_for(|applied| *applied >= index).await.is_err() {
            return;
        }
        while self.engine.replica.log.purged_index().is_none_or(|purged| purged < index) {
            let trigger = self.engine.raft.trigger();
            // The log may be purged only up to a checkpoint, so first wait for one that includes the entry.
            let triggered = if self.engine.replica.checkpointed_index() >= index {
                self.purge_point.raise(index);
                trigger.snapshot().await.and(trigger.purge_log(index).await)
            } else {
                trigger.snapshot().await
            };
            if triggered.is_err() {
                return;
            }
            tokio::time::sleep(limits::CHECKPOINT_POLL).await;
        }
        tracing::info!(
            index,
            "this member is past the entry and no longer needs --quorate-skip-entry"
        );
    }
}
