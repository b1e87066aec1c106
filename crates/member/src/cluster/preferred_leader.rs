//! Returns leadership to the members that `--quorate-preferred-leaders` names.
//!
//! A preferred member comes first among the healthy successors of a leader, but no election waits for one that is down.
//! So a leader that is not preferred asks the preferred voters every second whether they can lead. It transfers
//! leadership to a voter that has agreed for a while without interruption.
//!
//! **Invariant:** a member agrees only if its own flag names it, and this module never transfers leadership away from
//! such a member. So members whose flags contradict each other do not pass leadership back and forth.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_raft::Candidates;
use quorate_tasks::clock;

use crate::Cluster;

/// The HTTP path on the peer port at which a member reports whether it can lead.
pub const CANDIDACY_PATH: &str = "/candidacy";

/// The response body if the member can lead.
pub const CAN_LEAD: &str = "ready\n";

/// The interval at which the leader asks.
const POLL: Duration = Duration::from_secs(1);

/// How long a candidate must have agreed without interruption.
const STABLE_MIN: Duration = Duration::from_secs(5);

impl Cluster {
    fn is_preferred_leader(&self) -> bool {
        self.options.preferred_leaders.contains(&self.options.name)
    }

    /// Whether this member is preferred, healthy and fit to lead, and has applied all committed entries.
    pub async fn can_lead(&self) -> bool {
        self.is_preferred_leader()
            && self.node.health.status().problem().is_none()
            && !self.node.health.is_unfit_to_lead()
            && self.reads.read_latency(self.node.peers().timeouts().call()).await.is_some()
    }

    /// While this member leads, looks for a preferred member to take over. Returns at once if no member is preferred,
    /// or if this one is.
    pub(crate) async fn defer_to_preferred_leaders(self: Arc<Self>) {
        if self.options.preferred_leaders.is_empty() || self.is_preferred_leader() {
            return;
        }
        let mut candidates = Candidates::new(STABLE_MIN);
        let mut has_warned = false;
        loop {
            tokio::time::sleep(POLL).await;
            let mut ready = Vec::new();
            if self.node.is_leader() {
                let voters = self.preferred_voters();
                if voters.is_empty() && !has_warned {
                    let names = self.options.preferred_leaders.join(",");
                    tracing::warn!(names, "--quorate-preferred-leaders names no voting member");
                }
                has_warned = voters.is_empty();
                ready = self.ask_candidates(voters).await;
            }
            if let Some(target) = candidates.choose(&ready, clock::now()) {
                let to = format!("{target:x}");
                tracing::info!(to, "a preferred leader is healthy and current");
                if let Err(error) = self.move_leader(target).await {
                    tracing::warn!(to, %error, "the preferred leader has not taken over");
                }
            }
        }
    }

    fn preferred_voters(&self) -> Vec<u64> {
        let roles = self.node.members();
        let members = self.members().into_iter();
        let preferred =
            members.filter(|member| self.options.preferred_leaders.contains(&member.name));
        let is_voter = |id: &u64| roles.iter().any(|role| role.id == *id && role.is_voter);
        preferred.map(|member| member.id).filter(is_voter).collect()
    }

    /// The members among `voters` that can lead, best first.
    async fn ask_candidates(&self, voters: Vec<u64>) -> Vec<u64> {
        let ask = |id| async move {
            let peers = self.node.peers();
            let page = peers.page(id, CANDIDACY_PATH, 2 * peers.timeouts().call()).await;
            page.is_ok_and(|page| page == CAN_LEAD).then_some(id)
        };
        let ranked = self.node.elections.successors().into_iter().filter(|id| voters.contains(id));
        join_all(ranked.map(ask)).await.into_iter().flatten().collect()
    }
}
