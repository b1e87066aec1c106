//! Reports how many more members may fail, and which members are behind. The leader derives both from its heartbeats.

use std::collections::BTreeSet;

use openraft::RaftMetrics;
use openraft::async_runtime::watch::WatchReceiver;

use super::Membership;
use crate::engine::last_acknowledged;
use crate::peers::health::Problem;
use crate::types::TypeConfig;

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

/// How many `active` members may fail while each of the `voter_sets` keeps a majority.
fn failures_tolerated(voter_sets: &[BTreeSet<u64>], active: &BTreeSet<u64>) -> usize {
    let spare = voter_sets.iter().map(|voters| {
        let majority = voters.len() / 2 + 1;
        voters.intersection(active).count().saturating_sub(majority)
    });
    spare.min().unwrap_or(0)
}

impl Membership {
    /// The members on which this leader can count: they respond, and their logs do not hang.
    pub(crate) fn active_members(&self, metrics: &RaftMetrics<TypeConfig>) -> BTreeSet<u64> {
        let mut members = self.engine.responding_members(metrics);
        members.retain(|id| {
            self.engine.peers.health().report_of(*id).problem != Some(Problem::LogHangs)
        });
        members
    }

    /// The health of the cluster; `None` if this member does not lead.
    pub fn fault_tolerance(&self) -> Option<FaultTolerance> {
        if !self.view.is_leader() {
            return None;
        }
        let metrics = self.engine.raft.metrics();
        let metrics = metrics.borrow_watched();
        let own = self.engine.member_id;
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
