//! Lets a member without a leader find out whether it was removed.
//!
//! The leader sends no requests to removed members. A removed voter learns of its removal when it requests votes, but a
//! learner never requests votes and would wait forever. So a member without a leader calls the other members
//! periodically. These calls also let a sole voter whose disk was restored from an old copy detect that the cluster has
//! grown since; see `peers/stale_disk.rs`.

use std::sync::Arc;

use futures_util::future::join_all;

use super::Membership;

impl Membership {
    /// Calls all known members eight times per election timeout while there is no leader.
    pub(crate) async fn detect_removal(self: Arc<Self>) {
        let election_timeout = self.engine.election_timeout();
        loop {
            tokio::time::sleep(election_timeout / 8).await;
            if self.view.is_leader() || self.view.contact.is_recent(election_timeout / 4) {
                continue;
            }
            let peers = &self.engine.peers;
            let others = peers.others();
            let asked =
                others.iter().map(|other| peers.standing(*other, None, election_timeout / 4));
            // The results are not needed. Any response to a removed member reports the removal, which is handled in
            // `peers/removed_members.rs`.
            drop(join_all(asked).await);
        }
    }
}
