//! Whether a removed member that calls is told to stop, or belongs to the cluster from which this disk was copied.

use tonic::Status;
use tonic::metadata::MetadataMap;

use super::copied_disk::Original;
use crate::peers::health::reports_majority;
use crate::peers::{Peers, RemovedMembers, conflicting_history, incarnation_in};

impl Peers {
    /// The response to a call with `metadata` by the removed member `from`, which was meant for the member `to`.
    pub(in crate::peers) fn refuse_removed(
        &self,
        from: u64,
        to: u64,
        metadata: &MetadataMap,
    ) -> Status {
        let is_addressee = to == self.member_id;
        if is_addressee && let Some(index) = self.detect_copy(from, metadata) {
            return conflicting_history(self.report_fork(from, index));
        }
        // A member that was added after a forced removal cannot tell whether a copy has added it.
        let is_vouched_for = is_addressee && self.removed_members.is_settled(from);
        let is_certain = (is_vouched_for || self.removed_members.is_confirmed())
            && !self.copied_disk.is_detected();
        if is_certain || incarnation_in(metadata) == 0 {
            return RemovedMembers::refusal(&self.version);
        }
        Status::failed_precondition(format!(
            "the data of member {:x} does not list the caller, but no majority has confirmed that data",
            self.member_id
        ))
    }

    /// If the call of `from` shows that this disk is a copy, records that, and returns an index at which they differ.
    fn detect_copy(&self, from: u64, metadata: &MetadataMap) -> Option<u64> {
        let is_alone = self.copied_disk.log()?.is_sole_voter(self.member_id);
        if !is_alone && self.removed_members.is_confirmed() {
            return None;
        }
        let index = self.copied_disk.missing_index(metadata)?;
        let has_majority = reports_majority(metadata) == Some(true);
        if has_majority {
            // Self-repair waits until the briefings show that the others can do without this member.
            self.health.read_briefing(metadata);
        }
        self.copied_disk.record(has_majority.then_some(Original { leader: from, index }));
        Some(index)
    }
}
