//! The health status of a member. Every probe, and every choice of a leader or of a source of data, derives from it.
//!
//! Contact with the leader is not enough. A member whose disk hangs or is damaged still sends and receives heartbeats,
//! so Raft keeps it in its role.
//!
//! - `monitor`: determines this member's status, on a thread of its own
//! - `probes`: keeps the links to other members open, and finds those that fail
//! - `progress`: how long entries wait
//! - `leader`: briefs the followers, pauses the cluster clock, and hands over to a healthier member
//! - `candidates`: delays transfers of leadership that are not urgent
//! - `divergence`: what a member does if its data differs from that of the others
//!
//! `peers/health/` has the possible problems, and the reports that members exchange.
//!
//! **Invariant:** a member gives up its leadership or its clients because it is slow only if another voter is better.

mod candidates;
mod divergence;
mod leader;
mod monitor;
mod probes;
mod progress;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use quorate_tasks::watch;

use super::election::Elections;
use super::election::leadership::LeaderView;
use super::election::voters::Voters;
use super::engine::Engine;
use super::peers::health::{Capacity, Health, Problem};

pub use candidates::Candidates;
pub(super) use leader::supervise;

/// How long this member has been failing in each of two ways.
#[derive(Debug, Clone, Copy, Default)]
struct Outage {
    /// No heartbeat has come from a leader with a majority.
    unheard_for: Duration,
    /// Heartbeats have passed, but requests or entries have not.
    cut_off_for: Duration,
}

/// The part of a node that knows how this member and the other voters are doing.
pub struct HealthMonitor {
    engine: Arc<Engine>,
    view: Arc<LeaderView>,
    elections: Arc<Elections>,
    /// The result of the last check.
    status: watch::Sender<Health>,
    outage: Mutex<Outage>,
    /// Whether this member has recently handed over because of a problem that only a leader shows.
    has_failed_as_leader: AtomicBool,
}

impl HealthMonitor {
    pub(super) fn new(
        engine: &Arc<Engine>,
        view: &Arc<LeaderView>,
        elections: &Arc<Elections>,
    ) -> Arc<HealthMonitor> {
        Arc::new(HealthMonitor {
            engine: Arc::clone(engine),
            view: Arc::clone(view),
            elections: Arc::clone(elections),
            status: watch::Sender::new(Health::default()),
            outage: Mutex::default(),
            has_failed_as_leader: AtomicBool::new(false),
        })
    }

    /// The health status of this member. What can be looked up is current; the rest is from the last check.
    pub fn status(&self) -> Health {
        let mut health = *self.status.borrow();
        health.set(Problem::DiskFull, self.engine.replica.disk.is_low());
        health.set(Problem::Damaged, self.engine.replica.is_damaged());
        health.set(Problem::Diverged, self.engine.replica.comparison.is_taken_out());
        health.set(Problem::Joining, self.view.leadership().is_joining);
        health
    }

    /// Notifies when a check has found another status than the previous one.
    pub fn watch(&self) -> watch::Receiver<Health> {
        self.status.subscribe()
    }

    /// [`Health::is_out_of_service`], at a cost that every request can afford.
    pub fn is_out_of_service(&self) -> bool {
        self.status.borrow().is_out_of_service
    }

    /// Whether this member's state keeps up with the cluster: the member has a leader, and is not out of service.
    pub fn is_serving(&self) -> bool {
        self.view.has_leader() && !self.is_out_of_service()
    }

    /// Whether this member is likely to fail as the leader, however healthy it is as a follower. Such a member makes no
    /// use of `--quorate-preferred-leaders`.
    pub fn is_unfit_to_lead(&self) -> bool {
        self.has_failed_as_leader.load(Ordering::Relaxed) || self.view.is_too_far_to_lead()
    }

    /// How long this follower has been out of touch with a working leader, beyond the usual delays. The leader's clock
    /// runs on meanwhile, and a short session can expire before this member is out of service.
    pub fn out_of_touch_for(&self) -> Duration {
        let leadership = self.view.leadership();
        if leadership.is_leader {
            return Duration::ZERO;
        }
        let Outage { unheard_for, cut_off_for } = *self.outage.lock();
        let distances = self.engine.peers.distances();
        let round_trip = leadership.leader.map_or(Duration::ZERO, |id| distances.round_trip(id));
        let heartbeats = 3 * self.engine.options.heartbeat_interval;
        // A leader may have appeared since the last check.
        let is_heard = self.view.contact.is_recent(heartbeats) && !self.view.follows_minority();
        let unheard_for =
            if is_heard { Duration::ZERO } else { unheard_for.saturating_sub(heartbeats) };
        unheard_for.max(cut_off_for).saturating_sub(round_trip)
    }

    /// Why a copy of the state should be taken from another member. `None` if this member is fit for it, or if no other
    /// is known to be: without a majority, any copy is better than none, except that of a member that has diverged.
    pub fn unfit_as_source(&self) -> Option<Problem> {
        if self.status().has(Problem::Diverged) {
            return Some(Problem::Diverged);
        }
        let best = self.engine.peers.health().briefing(self.engine.election_timeout())?.best;
        let own = self.status().problem()?;
        let other_is_fit = !best.problem.is_some_and(Problem::is_severe);
        (own.is_severe() && other_is_fit).then_some(own)
    }

    /// The latency that pipelining should hide: the round trip of this member's requests, or a fixed time if the disks
    /// are slow. Zero if the members are near and their disks are fast.
    pub fn pipeline_latency(&self) -> Duration {
        let briefing = self.engine.peers.health().briefing(self.engine.election_timeout());
        briefing.map_or(Duration::ZERO, |briefing| briefing.distance)
    }

    /// Reports this member's capacity to the leader from now on. On the leader, returns the capacity of the voters that
    /// respond. Learners and replicas do not count, or adding a small one would stop the cluster's writes.
    pub fn exchange_capacity(&self, own: Capacity) -> Capacity {
        self.engine.peers.health().set_capacity(own);
        if !self.view.is_leader() {
            return own;
        }
        let voters = Voters::of(&self.engine).ranked.into_iter().map(|voter| voter.report.capacity);
        Capacity::of_all(&voters.collect::<Vec<_>>())
    }

    /// What the healthy voters have room for, according to the leader.
    pub fn voters_capacity(&self) -> Capacity {
        self.engine
            .peers
            .health()
            .briefing(self.engine.election_timeout())
            .unwrap_or_default()
            .capacity
    }

    /// How many bytes this member's storage has yet to write. On the leader, that of a majority if it is further
    /// behind.
    pub fn backlog_bytes(&self) -> usize {
        self.engine
            .replica
            .state
            .backlog_bytes()
            .max(self.engine.peers.health().majority_backlog_bytes())
    }

    /// Waits until a check finds a status that satisfies `condition`.
    pub async fn wait_for(&self, condition: impl Fn(Health) -> bool) {
        // The sender lives as long as `self`.
        drop(self.status.subscribe().wait_for(|health| condition(*health)).await);
    }

    /// Waits until [`Health::is_out_of_service`] is `expected`.
    pub async fn wait_out_of_service(&self, expected: bool) {
        self.wait_for(|health| health.is_out_of_service == expected).await;
    }

    /// Waits until this member has applied the entries that it knows to be committed now, or has stalled.
    pub async fn wait_backlog_applied(&self) {
        self.wait_applied_or_stalled(self.engine.committed_index()).await;
    }

    /// Waits until the other members have applied all entries that this member has applied, but at most for `timeout`.
    /// It does not wait for members that are unreachable or have stalled.
    pub async fn wait_followers_applied(&self, timeout: Duration) {
        let index = self.engine.applied_index();
        let peers = &self.engine.peers;
        let others = peers.responsive(self.engine.members()).into_iter();
        let all = join_all(others.map(|id| peers.await_applied(id, index, timeout)));
        // After the timeout, the caller continues without the slow members.
        drop(tokio::time::timeout(timeout, all).await);
    }

    /// Waits until this member has applied the entry at `index`, or has stalled.
    pub(super) async fn wait_applied_or_stalled(&self, index: u64) {
        let mut applied = self.engine.replica.applied();
        let mut health = self.status.subscribe();
        // The senders live as long as `self`.
        tokio::select! {
            biased;
            _ = applied.wait_for(|applied| *applied >= index) => {}
            _ = health.wait_for(|health| health.has(Problem::Stalled)) => {}
        }
    }
}
