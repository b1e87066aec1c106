//! The read index: the index that must be applied before a linearizable read, and its confirmation by a majority.
//!
//! A read may use any state that contains every write acknowledged before the read began. The leader's committed index
//! covers those writes, provided that the leader was still in office at some moment after the read began (Ongaro's
//! dissertation, section 6.4). The exchange that confirms the leadership is called a *read round*. There are three ways
//! to prove leadership, cheapest first:
//!
//! 1. This member is the only member and has applied everything that it acknowledged. No round is needed; see
//!    [`SoleMember`](super::SoleMember).
//! 2. A majority of the voters confirms that their latest vote is still the one for this leader, so there is no later
//!    leader. Members check that with [`ConfirmRequest`]s, which cost two small frames on a stream that stays open. A
//!    follower's request to the leader also counts as that follower's confirmation. So with three members, every read
//!    needs one round trip.
//! 3. Otherwise the leader confirms its leadership with a round of heartbeats.
//!
//! In the last two cases, the index also covers the entries that a follower may have committed before the leader; see
//! `early_commit`.
//!
//! **Invariant:** each voter looks up its vote after the read began. The leader reads the vote and the committed index
//! from openraft, because only openraft knows which entries are committed. A follower uses its last saved vote. That is
//! safe because a follower saves a new vote before it sends any response that mentions the new vote.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{Stream, StreamExt};
use openraft::{LinearizerOption, RaftState};
use quorate_proto::quorate::peer::{ConfirmReply, ConfirmRequest};
use quorate_tasks::clock;
use tonic::{Status, Streaming};

use super::election::leadership::LeaderView;
use super::engine::Engine;
use super::peers::{Confirmations, ConfirmedRound, wire};
use super::replication::early_commit::Announcer;
use super::types::{LogId, TypeConfig, Vote};

/// A leader's committed index, valid as a read index once a majority of `voters` confirms `vote`.
struct UnconfirmedIndex {
    vote: Vote,
    committed: LogId,
    voters: BTreeSet<u64>,
}

impl UnconfirmedIndex {
    /// `None` if `member` does not lead, has committed nothing in its term, or the membership is changing.
    fn of(member: u64, state: &RaftState<TypeConfig>) -> Option<UnconfirmedIndex> {
        let vote = *state.vote_ref();
        let committed = state.local_committed()?;
        let leads = vote.committed && vote.leader_id.node_id == member;
        let own_term = committed.committed_leader_id().term == vote.leader_id.term;
        let membership = state.membership_state.effective().membership();
        let [voters] = membership.get_joint_config().as_slice() else { return None };
        let voters = voters.clone();
        (leads && own_term && voters.contains(&member)).then_some(UnconfirmedIndex {
            vote,
            committed: *committed,
            voters,
        })
    }

    /// How many voters besides the leader have to confirm the vote.
    fn confirmations_needed(&self) -> usize {
        self.voters.len() / 2
    }
}

/// Returns the index from whichever future yields one first. `second` starts only if `first` fails or takes longer than
/// `hedge_delay`.
async fn first_index(
    first: impl Future<Output = Option<u64>>,
    hedge_delay: Duration,
    second: impl Future<Output = Option<u64>>,
) -> Option<u64> {
    let mut first = pin!(first);
    match tokio::time::timeout(hedge_delay, first.as_mut()).await {
        Ok(Some(index)) => return Some(index),
        Ok(None) => return second.await,
        // `first` is slow but may still succeed, so run both.
        Err(_) => {}
    }
    tokio::select! {
        biased;
        Some(index) = first => Some(index),
        Some(index) = second => Some(index),
        else => None,
    }
}

/// The part of a node that runs read rounds, and answers those of other members.
pub(super) struct ReadIndex {
    engine: Arc<Engine>,
    view: Arc<LeaderView>,
    announcer: Arc<Announcer>,
    /// The streams on which read rounds request confirmations from other voters.
    pub(super) confirmations: Confirmations,
}

impl ReadIndex {
    pub(super) fn new(
        engine: &Arc<Engine>,
        view: &Arc<LeaderView>,
        announcer: &Arc<Announcer>,
    ) -> Arc<ReadIndex> {
        Arc::new(ReadIndex {
            engine: Arc::clone(engine),
            view: Arc::clone(view),
            announcer: Arc::clone(announcer),
            confirmations: Confirmations::default(),
        })
    }

    /// Runs one read round. Returns an index that covers every write acknowledged before the call, `None` if the round
    /// failed.
    pub(super) async fn run_round(&self, timeout: Duration) -> Option<u64> {
        let leadership = self.view.leadership();
        let round = self.confirmations.last_round();
        let hedge_delay = round.hedge_delay(self.engine.election_timeout() / 4);
        if leadership.is_leader {
            let confirmed = self.confirmed_read_index(&round.members, hedge_delay);
            // Wait twice the hedge delay before falling back to heartbeats: one delay for the preferred voters, and one
            // for the remaining voters.
            return first_index(confirmed, 2 * hedge_delay, self.heartbeat_read_index(timeout))
                .await;
        }
        let leader = leadership.leader?;
        // A read index means nothing to a member that may have another history.
        self.engine.replica.forks.accepted_leader()?;
        let requested = async { self.engine.peers.read_index(leader, timeout).await.ok() };
        if !self.engine.replica.log.is_majority([leader, self.engine.member_id]) {
            // This member's confirmation is not enough, so offering it would only add a round trip.
            return requested.await;
        }
        first_index(self.read_index_from(leader), hedge_delay, requested).await
    }

    /// Waits up to `timeout` for this member to apply everything that was committed before the call. Returns whether it
    /// has caught up.
    pub(super) async fn is_up_to_date(&self, timeout: Duration) -> bool {
        let Some(index) = self.run_round(timeout / 2).await else { return false };
        let mut applied = self.engine.replica.applied();
        let caught_up = applied.wait_for(|applied| *applied >= index);
        matches!(tokio::time::timeout(timeout / 2, caught_up).await, Ok(Ok(_)))
    }

    /// Returns the read index of this leader, confirmed by as few voters as possible. Requests go to the `preferred`
    /// voters first. If one of those requests fails or takes longer than `hedge_delay`, all remaining voters are asked
    /// as well. Returns `None` if no majority confirms the index.
    async fn confirmed_read_index(&self, preferred: &[u64], hedge_delay: Duration) -> Option<u64> {
        let me = self.engine.member_id;
        let read = self.engine.raft.with_raft_state(move |state| UnconfirmedIndex::of(me, state));
        let unconfirmed = read.await.ok()??;
        let index = self.announcer.read_index(unconfirmed.committed);
        let needed = unconfirmed.confirmations_needed();
        let mut voters: Vec<u64> =
            unconfirmed.voters.iter().copied().filter(|id| *id != me).collect();
        // Put the preferred voters first: `false` sorts before `true`.
        voters.sort_by_key(|id| !preferred.contains(id));
        let vote = &unconfirmed.vote;
        let request_confirmation = |member: u64| async move {
            let began = clock::now();
            let reply = self.confirmations.request(&self.engine.peers, member, vote).await;
            let holds = reply.is_some_and(|reply| reply.holds);
            holds.then(|| (member, clock::now().saturating_duration_since(began)))
        };
        let mut others = voters.split_off(needed);
        let mut replies: FuturesUnordered<_> =
            voters.into_iter().map(request_confirmation).collect();
        let mut round = ConfirmedRound::default();
        let mut is_late = pin!(tokio::time::sleep(hedge_delay));
        while round.members.len() < needed {
            let is_failed = tokio::select! {
                biased;
                reply = replies.next() => match reply? {
                    Some((member, round_trip)) => {
                        round.members.push(member);
                        round.round_trip = round.round_trip.max(round_trip);
                        false
                    }
                    None => true,
                },
                () = &mut is_late, if !others.is_empty() => true,
            };
            // A voter has refused, failed or is late, so ask all remaining ones.
            if is_failed {
                replies.extend(others.drain(..).map(request_confirmation));
            }
        }
        debug_assert!(
            2 * (round.members.len() + 1) > unconfirmed.voters.len(),
            "the leader and the voters that have confirmed it are a majority"
        );
        self.confirmations.record(round);
        Some(index)
    }

    /// The read index of this leader, confirmed by a round of heartbeats.
    async fn heartbeat_read_index(&self, timeout: Duration) -> Option<u64> {
        // Reads must not interrupt a pause of the heartbeats.
        let may_send = self.engine.raft.runtime_config().is_heartbeat_enabled();
        // Zero age: only acknowledgements of heartbeats sent after this call count.
        let option =
            LinearizerOption::new(Some(Duration::ZERO), may_send).with_wait_timeout(timeout);
        match self.engine.raft.get_read_linearizer(option).await {
            Ok(linearizer) => Some(self.announcer.read_index(*linearizer.read_log_id().log_id())),
            Err(error) => {
                tracing::debug!(%error, "read round failed");
                None
            }
        }
    }

    /// Requests the read index from `leader`. The request counts as this member's confirmation. Returns `None` if the
    /// request fails, or if this member and the leader do not form a majority.
    async fn read_index_from(&self, leader: u64) -> Option<u64> {
        let vote = self.engine.replica.log.saved_vote()?;
        // This member can confirm only the leader that its saved vote names.
        if vote.leader_id.node_id != leader {
            return None;
        }
        let began = clock::now();
        let reply = self.confirmations.request(&self.engine.peers, leader, &vote).await?;
        let index = wire::number_from_pb(reply.read_index?).ok()?;
        let round_trip = clock::now().saturating_duration_since(began);
        self.confirmations.record(ConfirmedRound { members: vec![leader], round_trip });
        Some(index)
    }

    /// Answers the confirmation requests of the member `from`.
    pub(super) fn serve_confirmations(
        self: &Arc<Self>,
        from: u64,
        requests: Streaming<ConfirmRequest>,
    ) -> impl Stream<Item = Result<ConfirmReply, Status>> + Send + 'static {
        let this = Arc::clone(self);
        requests.then(move |request| {
            let this = Arc::clone(&this);
            async move { this.confirm(from, request?).await }
        })
    }

    async fn confirm(&self, from: u64, request: ConfirmRequest) -> Result<ConfirmReply, Status> {
        let vote = wire::vote_from_pb(request.vote);
        let vote = vote.map_err(|error| Status::invalid_argument(error.to_string()))?;
        let holds = move |own: &Vote| own.leader_id == vote.leader_id;
        let me = self.engine.member_id;
        // The request is from a leader, which asks whether this member still follows it.
        if vote.leader_id.node_id != me {
            let holds = self.engine.replica.log.saved_vote().is_some_and(|own| holds(&own));
            return Ok(ConfirmReply { sequence: request.sequence, holds, read_index: None });
        }
        // The request is from a follower of this leader. If leader and follower form a majority, reply with the read
        // index.
        let read = self.engine.raft.with_raft_state(move |state| {
            let holds = holds(state.vote_ref());
            let unconfirmed = if holds { UnconfirmedIndex::of(me, state) } else { None };
            let is_majority = |index: &UnconfirmedIndex| {
                index.voters.contains(&from) && index.confirmations_needed() == 1
            };
            (holds, unconfirmed.filter(is_majority).map(|unconfirmed| unconfirmed.committed))
        });
        let (holds, committed) =
            read.await.map_err(|fatal| Status::unavailable(fatal.to_string()))?;
        let read_index = committed.map(|committed| self.announcer.read_index(committed));
        Ok(ConfirmReply { sequence: request.sequence, holds, read_index })
    }
}
