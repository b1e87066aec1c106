//! Sends a leader's heartbeats.
//!
//! openraft uses one setting for both the heartbeat interval and the heartbeat response timeout. But
//! `--heartbeat-interval` is often close to the round-trip time, as etcd recommends. With that value as the timeout,
//! every response would be too late: the leader would lose its lease, and the followers would elect another leader. So
//! openraft is configured with a longer timeout. While this member leads, openraft's timer is turned off, and this
//! module triggers the heartbeats instead.

use std::sync::Arc;

use openraft::ServerState;

use super::node::Node;

impl Node {
    /// While this member leads and has followers, sends a heartbeat every `--heartbeat-interval`. Runs until the node
    /// stops.
    ///
    /// The first heartbeat is sent right after the election, because the leader needs it to confirm its majority. At
    /// most one heartbeat per follower is in flight. The next heartbeat waits until the previous one is acknowledged.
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
