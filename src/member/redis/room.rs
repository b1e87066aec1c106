//! The size limit that is proposed along with scripts. It is needed because the amount of data that a script stores is
//! unknown until it runs.

use super::super::Member;
use crate::level::V0_4;
use crate::pb::quorate::command::command::Body;

impl Member {
    /// Makes `apply` undo an [open-ended](crate::state::Space::is_open_ended) command that adds more than `room_bytes`.
    /// Returns false if the cluster's feature level cannot do that.
    ///
    /// The limit that is stored in the command applies to the total size of the data, not to what this command adds.
    /// That way, concurrent commands cannot each use up `room_bytes`.
    pub(in crate::member) fn limit_growth(&self, command: &mut Body, room_bytes: u64) -> bool {
        let Body::Redis(redis) = command else { return false };
        if self.node.peers().version().cluster_version().level < V0_4 {
            return false;
        }
        let state = &self.node.replica().state;
        let bytes = state.summarize(|summary| summary.redis.bytes, |state| state.redis_bytes().0);
        // If there is no room, set the limit to 0 instead of the current size. A limit that is taken from the current
        // size would creep up with each command.
        let bytes_max = if room_bytes == 0 { 0 } else { bytes.saturating_add(room_bytes) };
        redis.keys_bytes_max = Some(bytes_max);
        true
    }
}
