//! Answers requests for votes, and enables this member's own campaigns after a start.
//!
//! **Invariant:** a member votes only for candidates whose log reaches its *minimum log id*, and campaigns only once
//! its own log does. `recovery/rejoin.rs` determines that id. A member that has one, but an empty log, does not vote at
//! all; see `membership/join.rs`. Nor does a member vote for a candidate whose log contradicts its committed entries; see
//! `replica/forks.rs`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::RaftError;
use openraft::raft::{VoteRequest, VoteResponse};
use quorate_proto::quorate::peer as pb;
use quorate_tasks::clock;

use super::Elections;
use super::campaigns::pre_vote_response;
use crate::codec;
use crate::log::{Claim, LogStore, reaches};
use crate::options::NodeOptions;
use crate::replica::Replica;
use crate::replica::forks::Candidate;
use crate::types::TypeConfig;

/// How often a restarted member checks whether its log has reached the minimum log id.
const CATCH_UP_POLL: Duration = Duration::from_millis(20);

/// How long a sole voter on a copied disk waits for a leader of the original cluster; see `peers/formation/copied_disk.rs`.
const ORIGINAL_ELECTION_TIMEOUTS: u32 = 5;

/// Counts the time in which a starting member has heard from no leader towards its first election timeout. The rejoin
/// check alone takes a whole timeout if a member is absent.
///
/// Must be called before openraft starts. Returns when that timeout ends, unless openraft's own timer applies.
pub(crate) fn resume_election_timer(
    log: &LogStore,
    options: &NodeOptions,
    leaderless_since: Instant,
) -> Option<Instant> {
    if clock::now() < leaderless_since + options.leader_lease() {
        return None;
    }
    log.expire_lease();
    // As in a running member, it takes 1 to 1.2 election timeouts. The random part always lies ahead, so that members
    // which start together do not campaign together.
    let random = (options.election_timeout / 5).mul_f64(fastrand::f64());
    Some(clock::now().max(leaderless_since + options.election_timeout) + random)
}

impl Elections {
    /// Answers a candidate's request for a vote.
    pub(crate) async fn vote(
        &self,
        request: VoteRequest<TypeConfig>,
        claim: &Claim,
    ) -> Result<VoteResponse<TypeConfig>, RaftError<TypeConfig>> {
        if let Some(refusal) = self.refuse_vote(&request, claim) {
            return Ok(refusal);
        }
        self.engine.raft.vote(request).await
    }

    /// Answers a member that asks whether it would get this member's vote.
    pub(crate) async fn pre_vote(
        &self,
        request: VoteRequest<TypeConfig>,
        claim: &Claim,
    ) -> Result<VoteResponse<TypeConfig>, RaftError<TypeConfig>> {
        if let Some(refusal) = self.refuse_vote(&request, claim) {
            return Ok(refusal);
        }
        // A vote is being flushed, or just was. A new campaign would overtake the one that it belongs to.
        if self.engine.replica.log.flush_times().holds_up_raft() {
            return Ok(pre_vote_response(false));
        }
        // The sender suspects that the leader has crashed; see `failover.rs`.
        if request.leadership_transfer_from.is_some() {
            return Ok(pre_vote_response(self.shares_suspicion(&request).await));
        }
        self.engine.raft.pre_vote(request).await
    }

    /// Refuses a candidate that lacks entries which may be committed. A member that has joined, but has no entries yet,
    /// cannot tell which those are.
    fn refuse_vote(
        &self,
        asked: &VoteRequest<TypeConfig>,
        claim: &Claim,
    ) -> Option<VoteResponse<TypeConfig>> {
        let Replica { log, forks, .. } = &*self.engine.replica;
        let last = log.last_log_id();
        let required = match forks.judge_candidate(asked, claim) {
            // The term of one side must not disturb the other.
            Candidate::Forked => return Some(pre_vote_response(false)),
            Candidate::Lacking => last.max(log.min_log_id()),
            Candidate::Eligible => Some(
                log.min_log_id().filter(|id| last.is_none() || !reaches(asked.last_log_id, *id))?,
            ),
        };
        let vote = log.saved_vote().unwrap_or_else(|| codec::vote_from_pb(pb::Vote::default()));
        Some(VoteResponse::new(vote, required, false))
    }

    /// Allows this member to campaign once its log reaches the minimum log id.
    pub(crate) async fn enable_elections(self: Arc<Self>) {
        let is_behind = self.lacks_min_log_id();
        if is_behind && self.engine.replica.log.is_sole_voter(self.engine.member_id) {
            tracing::warn!(
                "this member lacks entries that others have committed, and waits for them: was its disk \
                 restored from an older copy?"
            );
        }
        while self.lacks_min_log_id() {
            tokio::time::sleep(CATCH_UP_POLL).await;
        }
        if is_behind {
            tracing::info!(
                "this member has received all entries that were committed when it started"
            );
        }
        if self.delays_campaign {
            tokio::time::sleep(self.engine.election_timeout() / 2).await;
            if self.engine.peers.copied_disk().is_detected() {
                // Clients could write here while the original cluster still elects its leader.
                tokio::time::sleep(ORIGINAL_ELECTION_TIMEOUTS * self.engine.election_timeout())
                    .await;
            }
            // A member that is kept out leaves its data as it is.
            while self.engine.peers.exclusion().is_some() {
                tokio::time::sleep(self.engine.election_timeout() / 4).await;
            }
            self.campaign_if_sole_voter().await;
        }
        self.engine.raft.runtime_config().elect(true);
        if let Some(at) = self.first_campaign_at.filter(|_| !is_behind && !self.delays_campaign) {
            self.campaign_at(at).await;
        }
    }

    /// Begins a campaign with a pre-vote `at` that time, unless this member has voted or found a leader by then.
    async fn campaign_at(&self, at: Instant) {
        let log = &self.engine.replica.log;
        let vote = log.saved_vote();
        tokio::time::sleep_until(at.into()).await;
        // If the last leader has returned, the vote is the same, but openraft honours that leader's new lease.
        if log.saved_vote() == vote
            && let Err(fatal) = self.engine.raft.trigger().elect(true).await
        {
            tracing::warn!(%fatal, "cannot campaign");
        }
    }

    /// Lets a sole voter campaign at once instead of after an election timeout, unless other members may have newer
    /// data.
    pub async fn skip_first_election_timeout(&self) {
        if !self.delays_campaign && !self.lacks_min_log_id() {
            self.campaign_if_sole_voter().await;
        }
    }

    /// Whether this member must receive further entries before it may campaign.
    pub(crate) fn lacks_min_log_id(&self) -> bool {
        let log = &self.engine.replica.log;
        log.min_log_id().is_some_and(|min_log_id| !reaches(log.last_log_id(), min_log_id))
    }

    /// Starts an election now if this member is the sole voter.
    async fn campaign_if_sole_voter(&self) {
        let metrics = self.engine.raft.server_metrics();
        let is_sole_voter = {
            let metrics = metrics.borrow_watched();
            metrics.membership_config.voter_ids().eq([self.engine.member_id])
        };
        if is_sole_voter && let Err(fatal) = self.engine.raft.trigger().elect(false).await {
            tracing::warn!(%fatal, "cannot campaign");
        }
    }
}
