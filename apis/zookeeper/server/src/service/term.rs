//! `StartTerm`, the first ZooKeeper command after a period without a leader or a majority. It raises the zxid above any
//! zxid that clients can have seen. It also restarts the timeouts of all sessions, because no session could be renewed
//! during that period. The command is normally `StartCompactTerm`, which gives smaller zxids.
//!
//! The leader inserts `StartTerm` just before the first ZooKeeper command of a term, in the same log entry. So a
//! cluster without the ZooKeeper API never writes it. In the same way, the leader inserts `SetClock` to correct the
//! tree's time of day after the cluster clock was paused or the wall clock was adjusted.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};

use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::command::{self as pb, Group, Proposal};
use quorate_raft::Node;
use quorate_tasks::clock;
use quorate_zookeeper::Command;

/// The epoch of the group that holds the inserted command. No proposer uses this epoch, so proposers ignore the
/// outcome.
const EPOCH: u64 = 0;

/// The time of day is set again if it is off by more than this.
const TOLERANCE_MS: u64 = 250;

/// Tracks whether this member, as the leader, has written `StartTerm`.
#[derive(Debug, Default)]
pub(crate) struct ZooKeeperTerm {
    /// The Raft term in which this member has written `StartTerm`; 0 if it has to be written again.
    begun_in: AtomicU64,
    /// The number of periodic checks in which this leader had no majority.
    outages: AtomicU64,
    /// How far the wall clock was ahead of the cluster's clock when this member last set the time of day.
    offset_ms: AtomicI64,
}

/// A `StartTerm` or `SetClock` command that is being written.
#[derive(Debug)]
pub(crate) struct TermStart {
    term: u64,
    outages: u64,
    offset_ms: i64,
}

fn is_for_zookeeper(group: &Group) -> bool {
    group.commands.iter().any(|command| matches!(command.body, Some(Body::Zookeeper(_))))
}

/// Whether the cluster began with imported data that has no zxids. If that was a backup, the original cluster may later
/// have issued the larger zxids of `StartTerm`, which clients still remember.
fn may_lack_wide_zxids(node: &Node) -> bool {
    node.state.summarize(
        |known| known.is_imported && known.models.zookeeper.last_zxid == 0,
        |state| state.is_imported() && state.zookeeper().zxid() == 0,
    )
}

impl ZooKeeperTerm {
    /// Called when the leader has lost its majority. The next ZooKeeper command is then preceded by another
    /// `StartTerm`.
    pub(crate) fn majority_lost(&self) {
        self.outages.fetch_add(1, Relaxed);
        self.begun_in.store(0, Relaxed);
    }

    /// Adds `StartTerm` to `proposal` if the proposal has the first ZooKeeper commands of the term. Adds `SetClock` if
    /// it has later ZooKeeper commands and the time of day is off.
    ///
    /// Several proposals may be in flight before the first of them is applied. Each of them then contains the added
    /// command, which is harmless.
    pub(crate) fn start_in(&self, node: &Node, proposal: &mut Proposal) -> Option<TermStart> {
        if !proposal.groups.iter().any(is_for_zookeeper) {
            return None;
        }
        let term = node.leadership().term;
        let outages = self.outages.load(Relaxed);
        let unix_ms = clock::unix_ms().cast_signed();
        let offset_ms = unix_ms.saturating_sub_unsigned(proposal.time_unix_ms);
        let is_off = offset_ms.abs_diff(self.offset_ms.load(Relaxed)) > TOLERANCE_MS;
        let start = if self.begun_in.load(Relaxed) != term {
            if may_lack_wide_zxids(node) {
                Command::StartTerm { unix_ms }
            } else {
                Command::StartCompactTerm { unix_ms }
            }
        } else if is_off {
            Command::SetClock { unix_ms }
        } else {
            return None;
        };
        let body = Some(Body::Zookeeper(start.encode().into()));
        let commands = vec![pb::Command { is_own: true, body, ..pb::Command::default() }];
        let origin = node.peers().member_id();
        proposal.groups.insert(0, Group { origin, epoch: EPOCH, sequence: 0, commands });
        Some(TermStart { term, outages, offset_ms })
    }

    /// Removes the added command from `proposal` after an attempt to write it, and records whether it was applied.
    ///
    /// If the majority was lost meanwhile, the command carries a time from before the outage. In that case it is not
    /// recorded, so that `StartTerm` is written again.
    pub(crate) fn finish(&self, start: &TermStart, is_written: bool, proposal: &mut Proposal) {
        proposal.groups.remove(0);
        if is_written && self.outages.load(Relaxed) == start.outages {
            self.begun_in.store(start.term, Relaxed);
            self.offset_ms.store(start.offset_ms, Relaxed);
        }
    }
}
