//! Replaces a crashed leader without waiting for the election timeout.
//!
//! When a process dies, its connections close and new ones fail at once. A follower that sees both *suspects* its
//! leader. A proxy or a firewall can cause the same symptoms, so the follower first sends the other voters a pre-vote
//! with the flag `leadership_transfer`. Each of them probes the leader itself. If a majority suspects it, the follower
//! campaigns as if the leader had handed over, which makes the voters ignore the leader's lease.
//!
//! A leader that hangs or is cut off is replaced after the election timeout. One that still sends heartbeats, but
//! accepts no connections, hands over once a majority reports that.
//!
//! **Invariants:**
//! - A suspicion leaves no trace, so false suspicions at different times never add up to a majority.
//! - A member that may have lost entries does not campaign, and votes as `recovery/rejoin.rs` permits.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use openraft::raft::{TransferLeaderRequest, VoteRequest};
use quorate_proto::quorate::peer::AwaitAppliedRequest;
use quorate_proto::quorate::peer::peer_client::PeerClient;
use quorate_state::level::V0_5;

use super::Elections;
use crate::peers::wire;
use crate::types::{TypeConfig, Vote};

/// This many new connections must fail in a row, [`PROBE_PAUSE`] apart.
const PROBES: u32 = 2;
const PROBE_PAUSE: Duration = Duration::from_millis(10);

/// How often a follower asks the others, which may notice the crash a little later.
const ATTEMPTS: u32 = 3;

impl Elections {
    /// Looks for a crash of the leader whenever its connections break.
    pub(crate) async fn fail_over(self: Arc<Self>) {
        loop {
            self.view.contact.wait_broken().await;
            let Some(vote) = self.engine.replica.log.saved_vote() else { continue };
            for _ in 0..ATTEMPTS {
                if !self.may_succeed(vote) || !self.suspects(vote).await {
                    break;
                }
                tokio::time::sleep(self.turn(vote)).await;
                // Check again after each wait, because another member may have campaigned meanwhile.
                if self.may_succeed(vote)
                    && self.majority_suspects(vote).await
                    && self.may_succeed(vote)
                {
                    let leader = format!("{:x}", vote.leader_id.node_id);
                    tracing::info!(leader, "a majority cannot connect to the leader; campaigning");
                    let request = TransferLeaderRequest::new(vote, self.engine.member_id, None);
                    // After a failure, the election timeout applies.
                    drop(self.engine.raft.handle_transfer_leader(request).await);
                    break;
                }
                tokio::time::sleep(self.engine.options.heartbeat_interval / 2).await;
            }
        }
    }

    /// Finds out whether the leader accepts connections, whenever a call to it has failed.
    pub(crate) async fn check_access_to_leader(self: Arc<Self>) {
        let timeout = self.engine.election_timeout();
        loop {
            tokio::time::sleep(timeout).await;
            let mut is_locked_out = false;
            if let Some(leader) =
                self.view.leader().filter(|leader| self.engine.peers.has_failed_call(*leader))
                && let Ok(urls) = self.engine.peers.urls(leader)
            {
                let is_refused = self.are_all_refused(leader, urls.len(), 2 * timeout).await;
                // The result says nothing about a leader that was elected meanwhile.
                is_locked_out = is_refused && self.view.leader() == Some(leader);
            }
            self.engine.peers.health().set_locked_out(is_locked_out);
        }
    }

    /// Answers the pre-vote of a member that suspects the leader.
    pub(crate) async fn shares_suspicion(&self, request: &VoteRequest<TypeConfig>) -> bool {
        let log = &self.engine.replica.log;
        let Some(vote) = log.saved_vote() else { return false };
        // As for any vote, the candidate's log must be at least as complete as this member's.
        request.last_log_id >= log.last_log_id() && self.suspects(vote).await
    }

    /// Whether this member still follows the leader with `vote`, and has no stream from it.
    fn is_disconnected(&self, vote: Vote) -> bool {
        let leader = vote.leader_id.node_id;
        let log = &self.engine.replica.log;
        vote.committed
            && leader != self.engine.member_id
            && log.saved_vote() == Some(vote)
            && !log.flush_times().holds_up_raft()
            && !self.view.contact.is_connected(leader)
    }

    /// Whether this member may campaign to succeed the leader with `vote`.
    fn may_succeed(&self, vote: Vote) -> bool {
        let leadership = self.view.leadership();
        self.engine.peers.level() >= V0_5
            && !(leadership.is_learner || leadership.is_joining)
            && self.engine.raft.runtime_config().is_elect_enabled()
            && self.campaigns.may_begin()
            && self.is_disconnected(vote)
    }

    /// How long this member leaves to the voters with higher ids, so that they do not all campaign at once.
    fn turn(&self, vote: Vote) -> Duration {
        let voters = self
            .engine
            .members()
            .into_iter()
            .filter(|member| member.is_voter && member.id != vote.leader_id.node_id);
        let earlier = voters.filter(|member| member.id > self.engine.member_id).count() as u32;
        self.engine.options.heartbeat_interval / 4 * earlier
    }

    /// Whether the leader with `vote` has no stream to this member, and new connections fail at all of its URLs.
    async fn suspects(&self, vote: Vote) -> bool {
        let leader = vote.leader_id.node_id;
        let Ok(urls) = self.engine.peers.urls(leader) else { return false };
        for probe in 0..PROBES {
            if probe > 0 {
                tokio::time::sleep(PROBE_PAUSE).await;
            }
            let timeout = self.engine.election_timeout() / 4;
            if !self.is_disconnected(vote)
                || !self.are_all_refused(leader, urls.len(), timeout).await
            {
                return false;
            }
        }
        self.is_disconnected(vote)
    }

    /// Whether new connections fail at each of the `url_count` URLs of `leader`.
    async fn are_all_refused(&self, leader: u64, url_count: usize, timeout: Duration) -> bool {
        let probes = (0..url_count).map(|url| self.is_refused(leader, url, timeout));
        join_all(probes).await.into_iter().all(|is_refused| is_refused)
    }

    /// Whether a call on a new connection to the `url`th URL of `leader` fails within `timeout`. Silence proves
    /// nothing.
    async fn is_refused(&self, leader: u64, url: usize, timeout: Duration) -> bool {
        let Ok(channel) = self.engine.peers.connect(leader, url) else { return false };
        let request = self.engine.peers.request(leader, AwaitAppliedRequest { index: 0 });
        let call = async { PeerClient::new(channel).await_applied(request).await };
        matches!(tokio::time::timeout(timeout, call).await, Ok(Err(_)))
    }

    /// Whether a majority, including this member, suspects the leader with `vote` and would vote for this member.
    async fn majority_suspects(&self, vote: Vote) -> bool {
        let me = self.engine.member_id;
        let membership = self.engine.membership();
        let mut request = VoteRequest::<TypeConfig>::new(
            Vote::new(vote.leader_id.term + 1, me),
            self.engine.replica.log.last_log_id(),
        );
        request.leadership_transfer_from = Some(vote);
        let message = wire::vote_request_to_pb(&request);
        let ask = |id| async move {
            let mut call = self.engine.peers.request(id, message);
            call.set_timeout(self.engine.election_timeout() / 2);
            let mut client = PeerClient::new(self.engine.peers.vote_channel(id).ok()?);
            client.pre_vote(call).await.ok()?.into_inner().granted.then_some(id)
        };
        let others = membership.voter_ids().filter(|id| ![me, vote.leader_id.node_id].contains(id));
        let mut replies: FuturesUnordered<_> = others.map(ask).collect();
        let mut granted = vec![me];
        while let Some(reply) = replies.next().await {
            granted.extend(reply);
            // During a membership change, both the old and the new voters need a majority.
            let mut sets = membership.get_joint_config().iter();
            if sets.all(|set| granted.iter().filter(|id| set.contains(id)).count() > set.len() / 2)
            {
                return true;
            }
        }
        false
    }
}
