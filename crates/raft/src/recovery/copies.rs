//! The tasks behind `peers/formation/copied_disk.rs`: they keep the evidence against copied disks, and act on it.

use std::sync::Arc;

use quorate_proto::quorate::peer::Acknowledged;
use quorate_tasks::clock;

use super::Recovery;
use crate::codec;

impl Recovery {
    /// Records which committed entries each member has. Saves that at most once per election timeout, because it costs a
    /// flush.
    pub(crate) async fn track_acknowledged(self: Arc<Self>) {
        let log = &self.engine.replica.log;
        let mut due_at = clock::now();
        while !self.engine.is_stopping() {
            if self.view.is_leader() {
                log.record_acknowledged(self.leader_report());
            }
            if clock::now() >= due_at && log.save_acknowledged() {
                due_at = clock::now() + self.engine.election_timeout();
            }
            tokio::time::sleep(self.engine.options.heartbeat_interval).await;
        }
    }

    /// The last committed entry that each member, including this leader, has flushed. Empty in a cluster of one.
    fn leader_report(&self) -> Vec<Acknowledged> {
        let log = &self.engine.replica.log;
        let mut members = self.engine.peers.others();
        if !members.is_empty() {
            members.push(self.engine.member_id);
        }
        let report = |member| {
            let flushed = self.engine.acknowledged_by(member)?;
            // This member may have lost its leadership and that entry meanwhile.
            let is_in_log = log.id_at(flushed.index) == Some(flushed);
            let entry = flushed.min(log.committed()?);
            is_in_log.then(|| Acknowledged { member, entry: Some(codec::log_id_to_pb(&entry)) })
        };
        members.into_iter().filter_map(report).collect()
    }

    /// Records that this member has diverged, once the cluster from which its disk was copied calls with a majority.
    pub(crate) async fn yield_to_original(self: Arc<Self>) {
        let original = self.engine.peers.copied_disk().original().await;
        self.engine.replica.comparison.forked_from(original.leader, original.index);
    }
}
