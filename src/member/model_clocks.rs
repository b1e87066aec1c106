//! Sets the clocks of the data models. A leader does this along with the first commands that it writes for each model.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::redis::{ClockUpdate, RedisClock};
use super::wall_clock;
use super::zookeeper::{TermStart, ZooKeeperTerm};
use crate::pb::quorate::command::Proposal;
use crate::raft::Node;

/// Tracks which clocks of the data models this member has set as the leader.
#[derive(Debug, Default)]
pub(crate) struct ModelClocks {
    redis: Arc<RedisClock>,
    zookeeper: ZooKeeperTerm,
    /// The last term in which writes have waited for the members to agree on the time of day.
    asked_term: AtomicU64,
}

/// The clock updates that [`ModelClocks::before_write`] has added to a proposal.
pub(super) struct ClockUpdates {
    redis: Option<ClockUpdate>,
    zookeeper: Option<TermStart>,
}

impl ClockUpdates {
    /// Whether no clock update was added to the proposal.
    pub(super) fn is_empty(&self) -> bool {
        self.redis.is_none() && self.zookeeper.is_none()
    }
}

impl ModelClocks {
    pub(super) fn new(redis: Arc<RedisClock>) -> ModelClocks {
        ModelClocks { redis, ..ModelClocks::default() }
    }

    /// Called when the leader has lost its majority. The next command restarts the timeouts of ZooKeeper sessions.
    pub(super) fn majority_lost(&self) {
        self.zookeeper.majority_lost();
    }

    /// Asks the other members for their time of day if `proposal` needs it. Returns whether it had to wait for
    /// responses.
    pub(super) async fn prepare(&self, node: &Node, proposal: &mut Proposal) -> bool {
        // The members have normally agreed on the time of day by now, unless this member became the leader right after
        // it started.
        let term = || node.leadership().term;
        let lacks_time =
            !node.replica().time_of_day.is_agreed() && self.asked_term.load(Relaxed) != term();
        if lacks_time {
            wall_clock::agree(node).await;
            self.asked_term.store(term(), Relaxed);
        }
        self.redis.prepare(node, proposal).await || lacks_time
    }

    /// Adds any clock updates that are due to `proposal`. The proposal's timestamp must already be set.
    pub(super) fn before_write(&self, node: &Node, proposal: &mut Proposal) -> ClockUpdates {
        let redis = self.redis.set_clocks_in(node, proposal);
        ClockUpdates { redis, zookeeper: self.zookeeper.start_in(node, proposal) }
    }

    /// Records `updates` if they were written. Otherwise removes them from `proposal`, because the proposal may be
    /// retried later.
    pub(super) fn after_write(
        &self,
        updates: ClockUpdates,
        is_written: bool,
        proposal: &mut Proposal,
    ) {
        let ClockUpdates { redis, zookeeper } = updates;
        if let Some(start) = zookeeper {
            self.zookeeper.finish(&start, is_written, proposal);
        }
        match redis {
            Some(update) if is_written => self.redis.mark_set(update),
            Some(_) => RedisClock::unset_clocks_in(proposal),
            None => {}
        }
    }
}
