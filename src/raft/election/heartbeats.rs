//! When a leader sends heartbeats.
//!
//! A follower refuses to vote while it receives heartbeats. So a leader without a majority pauses them periodically,
//! which lets the followers that it still reaches elect another leader. openraft's `quorum_loss_probe_interval` does
//! the same, but also cancels snapshots. If the majority depended on the receiver of a snapshot, and the transfer
//! delayed the heartbeats, the cluster would never recover.

use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;

use crate::raft::node::Node;

impl Node {
    /// Turns heartbeats on or off. `role_age` is how long this member has had its current role and term.
    pub(super) fn switch_heartbeats(&self, role_age: Duration) {
        let lease = Duration::from_millis(self.raft.config().election_timeout_max);
        let silence = self.majority_silence().unwrap_or(role_age);
        // Pauses begin when the leader's lease expires, and outlast a follower's lease plus its election timeout.
        let is_pause = |overdue: Duration| {
            (overdue.as_micros() / (lease * 5 / 2).as_micros()).is_multiple_of(2)
        };
        let is_paused = self.is_leader() && silence.checked_sub(lease).is_some_and(is_pause);
        // Spare an idle sole member the wakeups of the timer.
        let members = self.raft.server_metrics().borrow_watched().membership_config.nodes().count();
        let is_on = members > 1 && !is_paused;
        let config = self.raft.runtime_config();
        if config.is_heartbeat_enabled() != is_on {
            config.heartbeat(is_on);
        }
    }
}
