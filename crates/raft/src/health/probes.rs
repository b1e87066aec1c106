//! Keeps the links to the other members open, and measures how long this member has been of no use to its clients.
//!
//! A link that is idle or down gets a *probe*: a call that any running member answers at once. So the connections that
//! a change of leader needs are open beforehand, and each member knows whom it can reach, and how fast.
//!
//! A probe shows only that small messages pass. So a leader is assessed by its commits, by what has become of the
//! entries that it has sent, and by whether it holds the lease without which openraft accepts no write.
//!
//! **Invariant:** a link counts as failed only if its connection fails, or if nothing at all is answered on it. So
//! neither a refused request nor a client's deadline can take a member out of service.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_tasks::{self as tasks, clock};

use super::{HealthMonitor, Outage};
use crate::election::voters::Voters;
use crate::peers::health::Reach;
use crate::peers::{Link, Peers, Traffic, failure_reason};

/// The interval of the checks. It does not grow with the election timeout, because the timeouts of sessions do not.
const TICK: Duration = Duration::from_millis(125);

/// How long the link for requests to the leader may be idle. All other links get the time limit of a call.
const LEADER_IDLE_MAX: Duration = Duration::from_millis(200);

/// What a check compares with the previous one.
#[derive(Clone, Copy)]
struct Observation {
    leader: Option<u64>,
    heard_at: Instant,
    /// See [`Link::unanswered_since`], for the requests to the leader.
    unanswered_since: Option<Instant>,
    committed: u64,
}

impl HealthMonitor {
    /// Probes the links, and updates this member's [`Reach`] and [`Outage`]. Never returns.
    pub(crate) async fn probe_links(self: Arc<Self>) {
        let mut leadership = self.view.watch_leadership();
        let mut before = self.observe();
        loop {
            // Spare an idle sole member the wakeups. The sender lives as long as `self`.
            while self.engine.members().len() <= 1 {
                *self.outage.lock() = Outage::default();
                leadership.changed().await.ok();
            }
            self.send_due_probes(before.leader);
            tokio::time::sleep(TICK).await;
            let now = self.observe();
            let reach = self.reach(now.leader);
            self.engine.peers.health().set_reach(reach);
            let outage = *self.outage.lock();
            *self.outage.lock() = if self.view.is_leader() {
                self.leader_outage(outage, before, now)
            } else {
                self.follower_outage(outage, before, now)
            };
            before = now;
        }
    }

    /// See [`Problem::CutOff`](crate::Problem::CutOff).
    pub(super) fn is_cut_off(&self) -> bool {
        let peers = &self.engine.peers;
        // Allow for one call that fails, and for a new connection.
        if self.outage.lock().cut_off_for < peers.timeouts().call() * 3 / 2 {
            return false;
        }
        // A probe that has not failed yet may only be waiting behind a large request.
        let is_down = |leader| !peers.is_up(leader, Traffic::Requests);
        self.view.is_leader() || self.misses_entries() || self.view.leader().is_some_and(is_down)
    }

    /// Whether the leader has said that it cannot send entries to this member.
    fn misses_entries(&self) -> bool {
        let succession = self.engine.peers.health().succession();
        succession.is_some_and(|succession| succession.cut_off.contains(&self.engine.member_id))
    }

    fn send_due_probes(&self, leader: Option<u64>) {
        let peers = &self.engine.peers;
        let me = self.engine.member_id;
        let members = self.engine.members();
        let is_voter = members.iter().any(|member| member.id == me && member.is_voter);
        // Neither of two learners can lead, so they connect to each other only on demand.
        for member in members.iter().filter(|it| it.id != me && (is_voter || it.is_voter)) {
            for traffic in Traffic::ALL {
                let serves_clients = leader == Some(member.id) && traffic == Traffic::Requests;
                let idle_max =
                    if serves_clients { LEADER_IDLE_MAX } else { peers.timeouts().call() };
                if let Ok(link) = peers.link(member.id, traffic)
                    && link.begin_probe(idle_max)
                {
                    tasks::spawn("probe", probe(Arc::clone(peers), link));
                }
            }
        }
    }

    fn observe(&self) -> Observation {
        let leader = self.view.leadership().leader;
        let other = leader.filter(|leader| *leader != self.engine.member_id);
        let link = other.and_then(|leader| self.engine.peers.link(leader, Traffic::Requests).ok());
        Observation {
            leader,
            heard_at: self.view.contact.last(),
            unanswered_since: link.and_then(|link| link.unanswered_since()),
            committed: self.engine.committed_index(),
        }
    }

    fn reach(&self, leader: Option<u64>) -> Reach {
        let peers = &self.engine.peers;
        let distance_to = |id| {
            // The distance ignores a recent rise, but a round trip that outlasts the lease rules out a leader at once.
            let round_trip = peers.distances().round_trip(id);
            let is_too_far = round_trip >= self.engine.options.leader_lease();
            if is_too_far { round_trip } else { peers.distances().to(id) }
        };
        let distance = |id| peers.can_replicate_to(id).then(|| distance_to(id));
        let unless_leader = |id| distance(id).filter(|_| Some(id) != leader);
        Reach {
            to_majority: self.engine.time_to_majority(distance),
            without_leader: self.engine.time_to_majority(unless_leader),
        }
    }

    /// Continues the `outage` of a leader by one check: it commits nothing, because its entries do not get to a majority,
    /// or because the responses come too late to renew its lease.
    fn leader_outage(&self, outage: Outage, before: Observation, now: Observation) -> Outage {
        // A refused write never becomes an entry. Nearer to a majority, the lease may be valid between two checks.
        let refuses_writes = !self.view.has_majority(self.engine.options.leader_lease())
            && self.view.is_too_far_to_lead();
        let is_cut_off = self.view.majority_responds()
            && now.committed == before.committed
            && (refuses_writes || !Voters::of(&self.engine).majority_gets_entries());
        let cut_off_for = if is_cut_off { outage.cut_off_for + TICK } else { Duration::ZERO };
        Outage { cut_off_for, unheard_for: Duration::ZERO }
    }

    /// Continues the `outage` of a follower by one check.
    fn follower_outage(&self, outage: Outage, before: Observation, now: Observation) -> Outage {
        let is_heard = now.heard_at != before.heard_at && !self.view.follows_minority();
        let unheard_for = if is_heard { Duration::ZERO } else { outage.unheard_for + TICK };
        let is_unanswered =
            now.unanswered_since.is_some() && now.unanswered_since == before.unanswered_since;
        let is_failing = is_unanswered || self.misses_entries();
        if !is_failing || !self.view.has_leader() || now.leader != before.leader {
            return Outage { unheard_for, cut_off_for: Duration::ZERO };
        }
        // Count only the time between heartbeats. If they stop, too, the leader has failed or this process was paused.
        let gap = now.heard_at.saturating_duration_since(before.heard_at);
        let gap_max = (self.engine.election_timeout() / 4).max(2 * TICK);
        Outage { unheard_for, cut_off_for: outage.cut_off_for + gap.min(gap_max) }
    }
}

/// Probes `link`, and logs a failure that lasts, unless openraft's calls have reported it.
async fn probe(peers: Arc<Peers>, link: Arc<Link>) {
    let Err(status) = peers.probe(&link).await else { return };
    let lasts = |since| clock::now() >= since + peers.timeouts().call();
    if link.unanswered_since().is_some_and(lasts) && !peers.is_unreachable(link.member) {
        peers.log_problem(link.member, "cannot connect to a member", &failure_reason(&status));
    }
}
