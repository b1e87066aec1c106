//! The health status of a member. Every probe, and every choice of a leader or of a source of data, derives from it.
//!
//! Contact with the leader is not enough. A member whose disk hangs or is damaged still sends and receives heartbeats,
//! so Raft keeps it in its role.
//!
//! - `status`: the possible problems
//! - `monitor`: determines this member's status, on a thread of its own
//! - `progress`: how long entries wait
//! - `exchange`: the reports that members attach to heartbeats
//! - `leader`: briefs the followers, pauses the cluster clock, and hands over to a healthier member
//! - `candidates`: delays transfers of leadership that are not urgent
//! - `capacity`: the memory and disk space of the voters
//!
//! **Invariant:** a member gives up its leadership or its clients because it is slow only if another voter is better.

mod candidates;
mod capacity;
pub(super) mod exchange;
mod leader;
mod monitor;
mod progress;
pub(super) mod status;

use std::time::Duration;

use futures_util::future::join_all;

use super::node::Node;
use crate::tasks::watch;

pub(crate) use candidates::Candidates;
pub use capacity::Capacity;
pub use status::{Health, Problem};

impl Node {
    /// The health status of this member. What can be looked up is current; the rest is from the last check.
    pub fn health(&self) -> Health {
        let mut health = *self.health.borrow();
        health.set(Problem::DiskFull, self.replica.space_low());
        health.set(Problem::Damaged, self.replica.is_damaged());
        health.set(Problem::Joining, self.leadership().is_joining);
        health
    }

    /// Notifies when a check has found another status than the previous one.
    pub fn watch_health(&self) -> watch::Receiver<Health> {
        self.health.subscribe()
    }

    /// [`Health::is_out_of_service`], at a cost that every request can afford.
    pub fn is_out_of_service(&self) -> bool {
        self.health.borrow().is_out_of_service
    }

    /// Whether this member's state keeps up with the cluster: the member has a leader, and is not out of service.
    pub fn is_serving(&self) -> bool {
        self.has_leader() && !self.is_out_of_service()
    }

    /// Why a copy of the state should be taken from another member. `None` if this member is fit for it, or if no other
    /// is known to be: without a majority, any copy is better than none.
    pub fn unfit_as_source(&self) -> Option<Problem> {
        let best = self.peers().health().briefing(self.election_timeout())?.best;
        let unfit = Some(Problem::Damaged);
        self.health().problem().filter(|own| Some(*own) >= unfit && best.problem < unfit)
    }

    /// The time that this member's requests spend on the network per round trip; zero if the members are near.
    pub fn distance(&self) -> Duration {
        let briefing = self.peers().health().briefing(self.election_timeout());
        briefing.map_or(Duration::ZERO, |briefing| briefing.distance)
    }

    /// What the healthy voters have room for, according to the leader.
    pub fn voters_capacity(&self) -> Capacity {
        self.peers().health().briefing(self.election_timeout()).unwrap_or_default().capacity
    }

    /// How many bytes this member's storage has yet to write. On the leader, that of a majority if it is further
    /// behind.
    pub fn backlog_bytes(&self) -> usize {
        self.replica.state.backlog_bytes().max(self.peers().health().majority_backlog_bytes())
    }

    /// Waits until a check finds a status that satisfies `condition`.
    pub async fn wait_health(&self, condition: impl Fn(Health) -> bool) {
        // The sender lives as long as `self`.
        drop(self.health.subscribe().wait_for(|health| condition(*health)).await);
    }

    /// Waits until [`Health::is_out_of_service`] is `expected`.
    pub async fn wait_out_of_service(&self, expected: bool) {
        self.wait_health(|health| health.is_out_of_service == expected).await;
    }

    /// Waits until this member has applied the entries that it knows to be committed now, or has stalled.
    pub async fn wait_backlog_applied(&self) {
        self.wait_applied_or_stalled(self.committed_index()).await;
    }

    /// Waits until the other members have applied all entries that this member has applied, but at most for `timeout`.
    /// It does not wait for members that are unreachable, have stalled, or run a release before 0.4.0.
    pub async fn wait_followers_applied(&self, timeout: Duration) {
        let (index, peers) = (self.applied_index(), self.peers());
        let others = peers.responsive(self.members()).into_iter();
        let all = join_all(others.map(|id| peers.await_applied(id, index, timeout)));
        // After the timeout, the caller continues without the slow members.
        drop(tokio::time::timeout(timeout, all).await);
    }

    /// Waits until this member has applied the entry at `index`, or has stalled.
    pub(super) async fn wait_applied_or_stalled(&self, index: u64) {
        let (mut applied, mut health) = (self.replica.applied(), self.health.subscribe());
        // The senders live as long as `self`.
        tokio::select! {
            biased;
            _ = applied.wait_for(|applied| *applied >= index) => {}
            _ = health.wait_for(|health| health.has(Problem::Stalled)) => {}
        }
    }
}
