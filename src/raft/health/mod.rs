//! The health status of a member. Every probe, and every choice of a leader or of a source of data, derives from it.
//!
//! Contact with the leader is not enough. A member whose disk hangs or is damaged still sends and receives heartbeats,
//! so Raft keeps it in its role.
//!
//! - `monitor`: determines this member's status, on a thread of its own
//! - `progress`: how long entries wait
//! - `exchange`: the reports that members attach to heartbeats
//! - `leader`: briefs the followers, pauses the cluster clock, and hands over to a healthier member
//! - `candidates`: delays transfers of leadership that are not urgent
//!
//! **Invariant:** a member gives up its leadership or its clients because it is slow only if another voter is better.

mod candidates;
mod exchange;
mod leader;
mod monitor;
mod progress;

use std::fmt;
use std::time::Duration;

use futures_util::future::join_all;

use super::node::Node;
use crate::tasks::watch;

pub(crate) use candidates::Candidates;
pub(crate) use exchange::HealthExchange;

/// Why a member is not healthy, from the mildest problem to the worst. Members exchange the numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Problem {
    /// The log's flushes have taken much longer than those of another voter for some seconds.
    SlowDisk = 1,
    /// Too little disk space is left.
    DiskFull = 2,
    /// The member was added as a voter, but the cluster cannot rely on its vote yet.
    Joining = 3,
    /// A CORRUPT alarm names this member.
    Corrupt = 4,
    /// The member has found damage in its state on disk.
    Damaged = 5,
    /// The member has had no leader for three election timeouts.
    NoLeader = 6,
    /// Committed entries are not applied within the time limit.
    Stalled = 7,
    /// The log is not written within the time limit. Such a member has stalled, too.
    LogHangs = 8,
}

impl Problem {
    /// All problems, in ascending order.
    pub const ALL: [Problem; 8] = [
        Problem::SlowDisk,
        Problem::DiskFull,
        Problem::Joining,
        Problem::Corrupt,
        Problem::Damaged,
        Problem::NoLeader,
        Problem::Stalled,
        Problem::LogHangs,
    ];

    /// The value of the label `reason` in the metrics.
    pub fn label(self) -> &'static str {
        match self {
            Problem::SlowDisk => "slow_disk",
            Problem::DiskFull => "disk_full",
            Problem::Joining => "joining",
            Problem::Corrupt => "corrupt",
            Problem::Damaged => "damaged",
            Problem::NoLeader => "no_leader",
            Problem::Stalled => "stalled",
            Problem::LogHangs => "log_hangs",
        }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Problem::SlowDisk => "the member's disk is much slower than that of another member",
            Problem::DiskFull => "the member's disk is full",
            Problem::Joining => "the member's vote does not count yet",
            Problem::Corrupt => "the member's data differs from that of the others",
            Problem::Damaged => "the member's data is damaged",
            Problem::NoLeader => "the member has no leader",
            Problem::Stalled => "the member does not apply committed entries",
            Problem::LogHangs => "the disk does not write the log",
        })
    }
}

/// The health status of this member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Health {
    /// One bit for each [`Problem`].
    problems: u16,
    /// Clients should use another member, because this member has no leader, or has stalled while another has not. The
    /// only member of a cluster always stays in service, because its state cannot be stale.
    pub is_out_of_service: bool,
    /// This member is damaged, and the healthy voters are a majority without it.
    pub is_replaceable: bool,
}

impl Health {
    /// Whether the member has `problem`.
    pub fn has(self, problem: Problem) -> bool {
        self.problems & (1 << problem as u8) != 0
    }

    /// The worst problem; `None` if the member is healthy.
    pub fn problem(self) -> Option<Problem> {
        Problem::ALL.into_iter().rfind(|problem| self.has(*problem))
    }

    fn set(&mut self, problem: Problem, is_present: bool) {
        let bit = 1 << problem as u8;
        self.problems = if is_present { self.problems | bit } else { self.problems & !bit };
    }
}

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
