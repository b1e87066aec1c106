//! Logs the loss and the recovery of the majority. Every running member logs one line for each of these events.

use std::sync::Arc;

use openraft::async_runtime::watch::WatchReceiver;

use super::Membership;

/// An election usually completes within this many election timeouts. A longer time without a leader means that
/// something is wrong.
const ELECTION_TIMEOUTS: u32 = 2;

struct VoterCount {
    /// The voters that this member can reach, including itself.
    reachable: usize,
    total: usize,
}

impl Membership {
    /// Logs whenever the majority is lost or recovered. Runs until the node stops.
    pub(crate) async fn report_majority(self: Arc<Self>) {
        let mut has_leader = self.view.watch_has_leader();
        // Wait for a leader first: a new cluster has no majority to lose.
        while has_leader.wait_for(|has_leader| *has_leader).await.is_ok() {
            if has_leader.wait_for(|has_leader| !has_leader).await.is_err() {
                return;
            }
            let election_time_max = self.engine.election_timeout() * ELECTION_TIMEOUTS;
            let elected = has_leader.wait_for(|has_leader| *has_leader);
            if tokio::time::timeout(election_time_max, elected).await.is_ok() {
                continue;
            }
            let VoterCount { reachable, total } = self.count_voters();
            tracing::warn!("{}", describe(reachable, total));
            if has_leader.wait_for(|has_leader| *has_leader).await.is_err() {
                return;
            }
            tracing::info!("the cluster has a leader again and accepts writes");
        }
    }

    fn count_voters(&self) -> VoterCount {
        let metrics = self.engine.raft.server_metrics();
        let voters: Vec<u64> = metrics.borrow_watched().membership_config.voter_ids().collect();
        let is_reachable =
            |id: &&u64| **id == self.engine.member_id || !self.engine.peers.is_unreachable(**id);
        VoterCount { reachable: voters.iter().filter(is_reachable).count(), total: voters.len() }
    }
}

fn describe(reachable: usize, voters: usize) -> String {
    let missing = (voters / 2 + 1).saturating_sub(reachable);
    match missing {
        0 => format!(
            "no leader for {reachable} reachable members of {voters}: no writes until one is elected"
        ),
        1 => format!(
            "{reachable} of {voters} members are reachable: no writes until another one is back"
        ),
        _ => format!(
            "{reachable} of {voters} members are reachable: no writes until {missing} more are back"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_counts_missing_members() {
        assert_eq!(
            describe(1, 3),
            "1 of 3 members are reachable: no writes until another one is back"
        );
        assert_eq!(describe(1, 5), "1 of 5 members are reachable: no writes until 2 more are back");
        assert!(describe(2, 3).starts_with("no leader for 2 reachable members of 3"));
    }
}
