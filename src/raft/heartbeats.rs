//! Sends a leader's heartbeats.
//!
//! openraft uses one setting for both the heartbeat interval and the heartbeat response timeout. But
//! `--heartbeat-interval` is often close to the round-trip time, as etcd recommends, so every response would be too
//! late: the leader would lose its lease, and the followers would elect another one. So openraft is configured with the
//! longer timeout, and its timer is off while this member leads.

use std::sync::Arc;

use openraft::ServerState;

use super::node::Node;

impl Node {
    /// While this member leads and has followers, sends a heartbeat every `--heartbeat-interval`. Runs until the node
    /// stops.
    ///
    /// The first heartbeat is sent right after the election, because the leader cannot confirm its majority without
    /// one. There is at most one heartbeat in flight per follower; the next one waits for its acknowledgement.
    pub(super) async fn send_heartbeats(self: Arc<Self>) {
        let mut metrics = self.raft().server_metrics();
        loop {
            let has_followers = {
                let metrics = metrics.borrow_and_update();
                let members = metrics.membership_config.nodes().count();
                metrics.state == ServerState::Leader && members > 1
            };
            // An error means that openraft has stopped.
            let is_stopped = if has_followers {
                let sent = self.raft().trigger().heartbeat().await;
                tokio::time::sleep(self.options.heartbeat_interval).await;
                sent.is_err()
            } else {
                metrics.changed().await.is_err()
            };
            if is_stopped {
                return;
            }
        }
    }
}
