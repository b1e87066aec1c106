//! When a leader sends heartbeats.
//!
//! A follower refuses to vote while it receives heartbeats. So a leader without a majority pauses them periodically,
//! which lets the followers that it still reaches elect another leader. openraft's `quorum_loss_probe_interval` does
//! the same, but also cancels snapshots. If the majority depended on the receiver of a snapshot, and the transfer
//! delayed the heartbeats, the cluster would never recover.
//!
//! **Invariant:** a member's own stall does not count as the silence of others. After a stall, a leader first sends
//! heartbeats, and a follower first waits for them.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use quorate_tasks::clock;

use super::Elections;

impl Elections {
    /// Publishes whether there is a live leader and turns heartbeats on or off, four times per election timeout and
    /// whenever the leadership changes.
    pub(crate) async fn monitor_leader_contact(self: Arc<Self>) {
        let mut leadership = self.view.watch_leadership();
        let mut role = self.view.leadership();
        let mut role_since = clock::now();
        let interval = self.engine.election_timeout() / 4;
        let mut unanswered_for = Duration::ZERO;
        loop {
            if role != self.view.leadership() {
                role = self.view.leadership();
                role_since = clock::now();
            }
            let has_leader = self.view.has_leader();
            self.view.contact.publish(has_leader);
            if has_leader {
                self.campaigns.ended();
            }
            // Of the time since the last check, only one interval counts. Beyond that, this process has not run.
            let ran_for = self.campaigns.record_running().min(interval);
            let role_age = clock::now().saturating_duration_since(role_since);
            let silence = self.view.majority_silence().unwrap_or(role_age);
            unanswered_for = silence.min(unanswered_for + ran_for);
            self.switch_heartbeats(unanswered_for);
            // An error means that the node is gone.
            if let Ok(Err(_)) = tokio::time::timeout(interval, leadership.changed()).await {
                return;
            }
        }
    }

    /// Turns heartbeats on or off. `unanswered_for` is how long this member has run without hearing from a majority.
    fn switch_heartbeats(&self, unanswered_for: Duration) {
        let timeout = self.engine.election_timeout();
        let silence = unanswered_for.saturating_sub(self.view.network_silence().min(timeout / 2));
        // Pauses begin after an election timeout, and outlast the time that followers wait before they campaign.
        let is_pause = |overdue: Duration| {
            (overdue.as_micros() / (timeout * 3 / 2).as_micros()).is_multiple_of(2)
        };
        let is_paused = self.view.is_leader() && silence.checked_sub(timeout).is_some_and(is_pause);
        // Spare an idle sole member the wakeups of the timer.
        let members =
            self.engine.raft.server_metrics().borrow_watched().membership_config.nodes().count();
        let is_on = members > 1 && !is_paused;
        let config = self.engine.raft.runtime_config();
        if config.is_heartbeat_enabled() != is_on {
            config.heartbeat(is_on);
        }
    }
}
