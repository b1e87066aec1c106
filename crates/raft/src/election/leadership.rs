//! Who leads: this member's view of the leader and its own role.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::Instant as _;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use quorate_tasks::watch;

use super::leader_contact::LeaderContact;
use crate::engine::Engine;
use crate::replica::member_list::established_voters;
use crate::types::{Term, TypeConfig};

/// The leader and this member's role, as far as this member knows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Leadership {
    /// This member's term. Clients see [`Leadership::client_term`] instead.
    pub term: u64,
    /// The current leader, possibly this member.
    pub leader: Option<u64>,
    /// Whether this member is the leader.
    pub is_leader: bool,
    /// Whether this member is a learner. False if it was added as a voter and is only waiting for its promotion.
    pub is_learner: bool,
    /// Whether this member is a read replica, which is also a learner.
    pub is_replica: bool,
    /// Whether this member is becoming a voter. That ends once a committed configuration, other than a joint one, has
    /// it as a voter and no longer lists the member that it replaces.
    pub is_joining: bool,
}

impl Leadership {
    /// The term without its random part.
    pub fn client_term(&self) -> u64 {
        Term(self.term).count()
    }

    /// Whether this member refuses most of etcd's requests, as etcd's learners do.
    pub fn is_restricted_learner(&self) -> bool {
        self.is_learner && !self.is_replica
    }

    /// The leadership according to openraft, for the member `me`.
    fn of(me: u64, metrics: &RaftServerMetrics<TypeConfig>) -> Leadership {
        let membership = &metrics.membership_config;
        let is_voter = membership.voter_ids().any(|id| id == me);
        let votes_when_ready = membership.get_node(&me).map(|node| node.votes_when_ready);
        let is_learner = !is_voter && votes_when_ready == Some(false);
        let committed = &metrics.committed_membership_config;
        let replaced = committed.get_node(&me).and_then(|node| committed.get_node(&node.replaces));
        let has_joined = established_voters(committed).contains(&me) && replaced.is_none();
        Leadership {
            term: metrics.vote.leader_id.term.0,
            leader: metrics.current_leader,
            is_leader: metrics.state == ServerState::Leader,
            is_learner,
            is_replica: membership.get_node(&me).is_some_and(|node| node.is_replica),
            is_joining: !is_learner && !has_joined,
        }
    }
}

/// This member's view of the leader: who it is according to openraft, and whether it is alive.
pub(crate) struct LeaderView {
    engine: Arc<Engine>,
    leadership: watch::Sender<Leadership>,
    leader_changes: AtomicU64,
    pub(crate) contact: LeaderContact,
}

impl LeaderView {
    pub(crate) fn new(engine: &Arc<Engine>) -> Arc<LeaderView> {
        Arc::new(LeaderView {
            engine: Arc::clone(engine),
            leadership: watch::Sender::new(Leadership::default()),
            leader_changes: AtomicU64::new(0),
            contact: LeaderContact::new(),
        })
    }

    /// The leader and this member's role.
    pub(crate) fn leadership(&self) -> Leadership {
        *self.leadership.borrow()
    }

    /// Whether this member is the leader.
    pub(crate) fn is_leader(&self) -> bool {
        self.leadership.borrow().is_leader
    }

    /// Notifies of changes in [`LeaderView::leadership`] and in the membership.
    pub(crate) fn watch_leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }

    /// How many times the leader has changed.
    pub(crate) fn leader_changes(&self) -> u64 {
        self.leader_changes.load(Ordering::Relaxed)
    }

    /// The leader, if it is alive. Like etcd, this returns `None` when the last known leader is silent.
    pub(crate) fn leader(&self) -> Option<u64> {
        self.leadership().leader.filter(|_| self.has_leader())
    }

    /// Whether this member has heard from the leader within an election timeout. On the leader itself, whether it has
    /// heard from a majority.
    pub(crate) fn has_leader(&self) -> bool {
        let leadership = self.leadership();
        let timeout = self.engine.options.election_timeout;
        if !leadership.is_leader {
            return leadership.leader.is_some() && self.contact.is_recent(timeout);
        }
        self.has_majority(timeout)
    }

    /// Whether the last briefing said that the leader cannot reach a majority.
    pub(crate) fn follows_minority(&self) -> bool {
        let succession = self.engine.peers.health().succession();
        !self.is_leader() && succession.is_some_and(|succession| succession.lacks_majority)
    }

    /// The part of [`LeaderView::majority_silence`] that the network explains. openraft counts from when a heartbeat
    /// was sent, and sends the next only after the response, so that is two round trips.
    pub(crate) fn network_silence(&self) -> Duration {
        2 * self.majority_round_trip()
    }

    /// The round trip to the nearest majority; zero if none can be reached.
    fn majority_round_trip(&self) -> Duration {
        let peers = &self.engine.peers;
        let round_trip = |id| (!peers.is_unreachable(id)).then(|| peers.distances().round_trip(id));
        self.engine.time_to_majority(round_trip).unwrap_or_default()
    }

    /// Whether a majority is so far away that its responses may be too old to renew a leader's lease. A heartbeat may
    /// also have waited for up to one interval behind the previous one.
    pub(crate) fn is_too_far_to_lead(&self) -> bool {
        let options = &self.engine.options;
        self.majority_round_trip() + options.heartbeat_interval >= options.leader_lease()
    }

    /// Whether a majority responds to this leader, even if too slowly for [`LeaderView::has_leader`].
    pub(crate) fn majority_responds(&self) -> bool {
        self.has_majority(self.engine.silence_max(self.majority_round_trip()))
    }

    /// Whether a majority has responded to this leader within `time`.
    pub(crate) fn has_majority(&self, time: Duration) -> bool {
        self.majority_silence().is_some_and(|silence| silence <= time)
    }

    /// How long ago a majority last responded to this leader; `None` if none has yet.
    pub(crate) fn majority_silence(&self) -> Option<Duration> {
        let metrics = self.engine.raft.metrics();
        let metrics = metrics.borrow_watched();
        let is_sole_voter = metrics.membership_config.voter_ids().eq([self.engine.member_id]);
        let acked = metrics.last_quorum_acked.as_deref();
        if is_sole_voter { Some(Duration::ZERO) } else { acked.map(|acked| acked.elapsed()) }
    }

    /// Notifies of changes in [`LeaderView::has_leader`].
    pub(crate) fn watch_has_leader(&self) -> watch::Receiver<bool> {
        self.contact.subscribe()
    }

    /// Completes once a member other than `member` is the leader.
    pub(crate) async fn wait_other_leader(&self, member: u64) {
        let mut leadership = self.leadership.subscribe();
        // The sender lives as long as `self`.
        drop(leadership.wait_for(|now| now.leader.is_some_and(|leader| leader != member)).await);
    }

    /// Publishes the leadership that openraft reports in `metrics`.
    pub(crate) fn publish(&self, metrics: &RaftServerMetrics<TypeConfig>) {
        let mut now = Leadership::of(self.engine.member_id, metrics);
        if now.is_leader && self.engine.replica.comparison.is_taken_out() {
            // This member has stepped down; see `health/divergence.rs`.
            now.is_leader = false;
            now.leader = None;
        }
        let before = self.leadership.send_replace(now);
        if before.leader != now.leader {
            let leader = now.leader.map(|id| format!("{id:x}"));
            tracing::info!(leader, term = now.client_term(), "raft leader changed");
            if now.leader.is_some() {
                self.leader_changes.fetch_add(1, Ordering::Relaxed);
            }
        }
    }
}
