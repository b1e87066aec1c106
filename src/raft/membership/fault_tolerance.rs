//! Reports how many more members may fail, and which members are behind. The leader derives both from its heartbeats.

use std::collections::BTreeSet;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::{Instant as _, RaftMetrics};

use crate::raft::health::Problem;
use crate::raft::node::Node;
use crate::raft::types::{LogId, TypeConfig};

/// The health of the cluster from the leader's point of view.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FaultTolerance {
    /// How many more members may fail without stopping the cluster.
    pub failures_tolerated: usize,
    /// All members, ordered by id.
    pub members: Vec<MemberHealth>,
}

/// The health of one member from the leader's point of view.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberHealth {
    /// The member's id.
    pub id: u64,
    /// Whether it is a voter.
    pub is_voter: bool,
    /// Whether it has responded within the last election timeout, and writes its log.
    pub is_present: bool,
    /// How many log entries it lacks.
    pub entries_behind: u64,
}

/// The last entry that `follower` has acknowledged to this leader.
pub(in crate::raft) fn last_acknowledged(
    metrics: &RaftMetrics<TypeConfig>,
    follower: u64,
) -> Option<LogId> {
    metrics.replication.as_ref()?.get(&follower).copied().flatten()
}

/// How many `active` members may fail while each of the `voter_sets` keeps a majority.
fn failures_tolerated(voter_sets: &[BTreeSet<u64>], active: &BTreeSet<u64>) -> usize {
    let spare = voter_sets.iter().map(|voters| {
        let majority = voters.len() / 2 + 1;
        voters.intersection(active).count().saturating_sub(majority)
    });
    spare.min().unwrap_or(0)
}

impl Node {
    /// The members on which this leader can count: they respond, and their logs do not hang.
    pub(in crate::raft) fn active_members(
        &self,
        metrics: &RaftMetrics<TypeConfig>,
    ) -> BTreeSet<u64> {
        let mut members = self.responding_members(metrics);
        members
            .retain(|id| self.peers().health().report_of(*id).problem != Some(Problem::LogHangs));
        members
    }

    /// The members that have responded to this leader within the last election timeout, and this member.
    pub(in crate::raft) fn responding_members(
        &self,
        metrics: &RaftMetrics<TypeConfig>,
    ) -> BTreeSet<u64> {
        let answered = metrics.heartbeat.iter().flatten().filter(|(_, at)| {
            at.as_deref().is_some_and(|at| at.elapsed() <= self.election_timeout())
        });
        answered.map(|(id, _)| *id).chain([self.member_id()]).collect()
    }

    /// The health of the cluster; `None` if this member does not lead.
    pub fn fault_tolerance(&self) -> Option<FaultTolerance> {
        if !self.is_leader() {
            return None;
        }
        let metrics = self.raft().metrics();
        let metrics = metrics.borrow_watched();
        let own = self.member_id();
        let active = self.active_members(&metrics);
        let last = metrics.last_log_index.unwrap_or(0);
        let last_entry_of = |id: u64| {
            if id == own { last } else { last_acknowledged(&metrics, id).map_or(0, |at| at.index) }
        };
        let membership = &metrics.membership_config;
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let members = membership.nodes().map(|(id, _)| MemberHealth {
            id: *id,
            is_voter: voters.contains(id),
            is_present: active.contains(id),
            entries_behind: last.saturating_sub(last_entry_of(*id)),
        });
        Some(FaultTolerance {
            failures_tolerated: failures_tolerated(membership.get_joint_config(), &active),
            members: members.collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_tolerated_by_smallest_majority() {
        let set = |ids: &[u64]| ids.iter().copied().collect::<BTreeSet<_>>();
        let of = |sets: &[&[u64]], active: &[u64]| {
            let sets: Vec<_> = sets.iter().map(|ids| set(ids)).collect();
            failures_tolerated(&sets, &set(active))
        };
        assert_eq!(of(&[&[1]], &[1]), 0);
        assert_eq!(of(&[&[1, 2, 3]], &[1, 2, 3]), 1);
        assert_eq!(
            of(&[&[1, 2, 3]], &[1, 3, 4]),
            0,
            "one is inactive, and a learner does not count"
        );
        assert_eq!(of(&[&[1, 2, 3, 4, 5]], &[1, 2, 3, 4, 5]), 2);
        assert_eq!(of(&[&[1, 2, 3], &[1, 2]], &[1, 2, 3]), 0, "the membership is changing");
        assert_eq!(of(&[&[1, 2, 3]], &[1]), 0);
    }
}
