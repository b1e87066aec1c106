//! The first ZooKeeper command after a time without a leader or a majority. It raises the zxid above any that clients
//! can have seen, and restarts the timeouts of all sessions, because none could be renewed meanwhile.
//!
//! The leader inserts it just before the first command that needs it, in the same log entry. So a cluster without
//! ZooKeeper clients has no such entries.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use quorate_zookeeper::Command;

use crate::clock;
use crate::pb::quorate::command::command::Body;
use crate::pb::quorate::command::{self as pb, Group, Proposal};
use crate::raft::Node;

/// The epoch of the group with this command. Proposers never use it, so they ignore its outcome.
const EPOCH: u64 = 0;

/// Whether this member, as the leader, has begun ZooKeeper's term.
#[derive(Debug, Default)]
pub(crate) struct ZooKeeperTerm {
    /// The Raft term in which it has done so.
    begun_in: AtomicU64,
    /// Counts checks that found the leader without a majority.
    outages: AtomicU64,
}

/// A command that begins ZooKeeper's term and is being written.
#[derive(Debug)]
pub(crate) struct TermStart {
    term: u64,
    outages: u64,
}

fn is_for_zookeeper(group: &Group) -> bool {
    group.commands.iter().any(|command| matches!(command.body, Some(Body::Zookeeper(_))))
}

impl ZooKeeperTerm {
    /// Called when the leader has lost its majority. The next command begins a new term.
    pub(crate) fn majority_lost(&self) {
        self.outages.fetch_add(1, Relaxed);
        self.begun_in.store(0, Relaxed);
    }

    /// Adds the command to `proposal` if the proposal has the first ZooKeeper commands of the term.
    ///
    /// Several proposals may be in flight before the first one is applied. Then each of them contains the command,
    /// which is harmless.
    pub(crate) fn start_in(&self, node: &Node, proposal: &mut Proposal) -> Option<TermStart> {
        if !proposal.groups.iter().any(is_for_zookeeper) {
            return None;
        }
        let term = node.leadership().term;
        let outages = self.outages.load(Relaxed);
        if self.begun_in.load(Relaxed) == term {
            return None;
        }
        let start = Command::StartTerm { unix_ms: clock::unix_ms().cast_signed() };
        let body = Some(Body::Zookeeper(start.encode().into()));
        let commands = vec![pb::Command { is_own: true, body, ..pb::Command::default() }];
        let origin = node.peers().member_id();
        proposal.groups.insert(0, Group { origin, epoch: EPOCH, sequence: 0, commands });
        Some(TermStart { term, outages })
    }

    /// Removes the command from `proposal` after an attempt to write it, and notes whether it was applied.
    ///
    /// If the majority was lost meanwhile, the command's time predates the outage, so the term must begin again.
    pub(crate) fn finish(&self, start: &TermStart, is_written: bool, proposal: &mut Proposal) {
        proposal.groups.remove(0);
        if is_written && self.outages.load(Relaxed) == start.outages {
            self.begun_in.store(start.term, Relaxed);
        }
    }
}
