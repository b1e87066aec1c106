//! [`Voters`]: the voters as their leader sees them, ranked by how fit they are to succeed it.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;

use crate::engine::{Engine, last_acknowledged};
use crate::peers::health::{Problem, Report};

/// A voter that responds, with its last health report.
#[derive(Clone, Copy)]
pub(crate) struct Voter {
    pub(crate) id: u64,
    pub(crate) report: Report,
}

/// The voters as their leader sees them.
pub(crate) struct Voters {
    /// Two sets while the membership changes: the old voters and the new ones.
    pub(super) sets: Vec<BTreeSet<u64>>,
    /// Whether no change of the voters is in progress.
    pub(crate) is_settled: bool,
    /// The voters that respond, including the leader. The healthiest come first, and among equals the longest logs.
    pub(crate) ranked: Vec<Voter>,
}

impl Voters {
    /// The current view of the leader that runs `engine`.
    pub(crate) fn of(engine: &Engine) -> Voters {
        let metrics = engine.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = &metrics.membership_config;
        let sets = membership.get_joint_config().clone();
        let exchange = engine.peers.health();
        let mut ranked = Vec::new();
        for id in engine.responding_members(&metrics) {
            let is_voter = sets.iter().any(|voters| voters.contains(&id));
            // A crash shows in a failed call long before the last response is too old.
            if !is_voter || engine.peers.is_unreachable(id) {
                continue;
            }
            let report =
                if id == engine.member_id { exchange.own().report } else { exchange.report_of(id) };
            ranked.push(Voter { id, report });
        }
        ranked.sort_by_key(|voter| {
            let acknowledged = last_acknowledged(&metrics, voter.id);
            (voter.report.rank(), Reverse(acknowledged), Reverse(voter.id))
        });
        let is_settled =
            sets.len() == 1 && membership.log_id() == metrics.committed_membership_config.log_id();
        Voters { sets, is_settled, ranked }
    }

    /// The voters that could take over from `member`, best first. A voter that is being removed should not lead.
    pub(crate) fn successors(&self, member: u64) -> impl Iterator<Item = Voter> {
        let stays = |id| self.sets.last().is_some_and(|voters| voters.contains(&id));
        self.ranked.iter().copied().filter(move |voter| voter.id != member && stays(voter.id))
    }

    /// How many followers the leader needs for a majority of the newest voters.
    pub(crate) fn followers_needed(&self) -> usize {
        self.sets.last().map_or(0, BTreeSet::len) / 2
    }

    /// Whether the voters `ids` are a majority, and no change of the voters is in progress.
    pub(crate) fn is_settled_majority(&self, ids: &[u64]) -> bool {
        self.is_settled && ids.len() > self.followers_needed()
    }

    /// Whether the voters whose problems are milder than `limit` are a majority without `member`.
    pub(crate) fn have_majority_without(&self, member: u64, limit: Problem) -> bool {
        self.sets.iter().all(|voters| {
            let counts = |voter: &&Voter| {
                voter.id != member
                    && voters.contains(&voter.id)
                    && voter.report.is_milder_than(limit)
            };
            self.ranked.iter().filter(counts).count() > voters.len() / 2
        })
    }

    /// The time within which the leader's majority does what takes each voter `time_of`; zero without a majority.
    pub(crate) fn majority_time(&self, time_of: impl Fn(&Voter) -> Duration) -> Duration {
        let mut times: Vec<Duration> = self.ranked.iter().map(time_of).collect();
        times.sort_unstable();
        times.get(self.followers_needed()).copied().unwrap_or_default()
    }
}
