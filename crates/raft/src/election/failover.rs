//! Replaces a crashed leader without waiting for the election timeout.
//!
//! When a process dies, its connections close and new ones fail at once. A follower that sees both *suspects* its
//! leader. A proxy or a firewall can cause the same symptoms, so the follower first sends the other voters a pre-vote
//! with the flag `leadership_transfer`. Each of them probes the leader itself. If a majority suspects it, the follower
//! campaigns as if the leader had handed over, which makes the voters ignore the leader's lease.
//!
//! Followers take turns in the order of the leader's last ranking; see `voters.rs`. A leader that hangs or is cut off
//! is replaced after the election timeout.
//!
//! **Invariants:**
//! - A suspicion is not remembered, so false suspicions at different times never add up to a majority.
//! - A member that may have lost entries does not campaign, and votes as `recovery/rejoin.rs` permits.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::raft::{TransferLeaderRequest, VoteRequest};
use quorate_proto::quorate::peer::peer_client::PeerClient;

use super::Elections;
use crate::peers::{Traffic, wire};
use crate::types::{TypeConfig, Vote};

/// This many calls to the leader must fail in a row, [`PROBE_PAUSE`] apart.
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
                // Wait before testing the disk, because that flush would delay the vote for an earlier candidate.
                let turn = self.position(self.engine.member_id, vote) as u32;
                tokio::time::sleep(self.engine.options.heartbeat_interval / 4 * turn).await;
                if !self.may_succeed(vote) || !self.prepare(vote).await {
                    break;
                }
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

    /// Returns whether this member suspects the leader with `vote`, and meanwhile tests its own disk.
    ///
    /// The ranking cannot know that a disk has just become slow. Its member must not campaign at once, because its late
    /// vote for itself could depose a leader that the others have elected in the same term.
    async fn prepare(&self, vote: Vote) -> bool {
        let log = &self.engine.replica.log;
        // The ranking accounts for a disk that was slow before, and a test would delay the election.
        if log.flush_times().typical() > PROBE_PAUSE {
            return self.suspects(vote).await;
        }
        log.probe_disk();
        if !self.suspects(vote).await {
            return false;
        }
        while !log.flush_times().waiting_for().is_zero() && self.is_disconnected(vote) {
            tokio::time::sleep(PROBE_PAUSE / 4).await;
        }
        true
    }

    /// Answers the pre-vote of a member that suspects the leader.
    pub(crate) async fn shares_suspicion(&self, request: &VoteRequest<TypeConfig>) -> bool {
        let log = &self.engine.replica.log;
        let Some(vote) = log.saved_vote() else { return false };
        // As for any vote, the candidate's log must be at least as complete as this member's.
        if request.last_log_id < log.last_log_id() || !self.is_disconnected(vote) {
            return false;
        }
        // Among distant members, turns overlap. Leave the election to a candidate that comes first.
        let candidate = request.vote.leader_id.node_id;
        if self.position(candidate, vote) < self.position(self.engine.member_id, vote) {
            let round_trip = self.engine.peers.distances().round_trip(candidate);
            self.campaigns.postpone(self.engine.options.heartbeat_interval + 3 * round_trip);
        }
        self.suspects(vote).await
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
        !(leadership.is_learner || leadership.is_joining)
            && self.engine.raft.runtime_config().is_elect_enabled()
            && self.campaigns.may_begin()
            && self.is_disconnected(vote)
    }

    /// How many voters come before `member` as successors of the leader with `vote`.
    fn position(&self, member: u64, vote: Vote) -> usize {
        if let Some(succession) = self.engine.peers.health().succession() {
            return succession.position(member);
        }
        // Without a ranking, higher ids come first.
        let membership = self.engine.membership();
        membership.voter_ids().filter(|id| *id > member && *id != vote.leader_id.node_id).count()
    }

    /// Whether the leader with `vote` has no stream to this member, and calls fail at all of its URLs.
    async fn suspects(&self, vote: Vote) -> bool {
        let leader = vote.leader_id.node_id;
        for probe in 0..PROBES {
            if probe > 0 {
                tokio::time::sleep(PROBE_PAUSE).await;
            }
            let timeout = self.engine.election_timeout() / 4;
            if !self.is_disconnected(vote) || !self.engine.peers.is_gone(leader, timeout).await {
                return false;
            }
        }
        self.is_disconnected(vote)
    }

    /// Whether a majority, including this member, suspects the leader with `vote` and would vote for this member.
    async fn majority_suspects(&self, vote: Vote) -> bool {
        let me = self.engine.member_id;
        let membership = self.engine.membership();
        let mut request = VoteRequest::<TypeConfig>::new(
            Vote::new(vote.leader_id.term.successor(self.engine.peers.level()), me),
            self.engine.replica.log.last_log_id(),
        );
        request.leadership_transfer_from = Some(vote);
        let message = wire::vote_request_to_pb(&request, &self.engine.replica.log.claim());
        let message = &message;
        let ask = |id| async move {
            let peers = &self.engine.peers;
            let call =
                peers.request_within(self.engine.election_timeout() / 2, id, message.clone());
            let mut client = PeerClient::new(peers.channel(id, Traffic::Control).ok()?);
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
