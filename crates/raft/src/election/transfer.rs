//! Transfers of leadership: the leader stops accepting proposals, and asks a voter to campaign at once.

use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::Fatal;
use openraft::raft::{TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse};
use quorate_state::level::FLOOR;

use super::Elections;
use super::voters::{Voter, Voters, readiest};
use crate::engine::last_acknowledged;
use crate::types::TypeConfig;

impl Elections {
    /// Transfers leadership to the best successor. Waits until that member leads, at most for `timeout`.
    pub async fn transfer_leadership(&self, timeout: Duration) {
        // Without a majority, no member can take over.
        if !self.view.is_leader() || !self.view.has_leader() {
            return;
        }
        let Some(target) = self.best_successor().await else { return };
        if tokio::time::timeout(timeout, self.transfer_leadership_to(target)).await.is_err() {
            tracing::warn!("leadership was not transferred in time");
        }
    }

    /// Transfers leadership to the voter `target` and waits until it leads. Returns false if openraft has stopped.
    ///
    /// This leader stops accepting proposals as soon as the transfer begins. If the target does not take over, a new
    /// election follows.
    pub async fn transfer_leadership_to(&self, target: u64) -> bool {
        tracing::info!(to = format!("{target:x}"), "transferring leadership");
        if !self.begin_transfer(target).await {
            return false;
        }
        let mut leadership = self.view.watch_leadership();
        leadership.wait_for(|now| now.leader == Some(target)).await.is_ok()
    }

    /// Asks `target` to take over. Returns false if openraft has stopped.
    pub(crate) async fn begin_transfer(&self, target: u64) -> bool {
        self.campaigns.transfer_began();
        self.engine.raft.trigger().transfer_leader(target).await.is_ok()
    }

    /// Handles the leader's announcement of a transfer, to this member or to another.
    pub(crate) async fn accept_transfer(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> Result<TransferLeaderResponse<TypeConfig>, Fatal<TypeConfig>> {
        self.campaigns.transfer_began();
        let is_target = *request.to_node_id() == self.engine.member_id;
        // Below the floor, the leader may be about to stop, and the raise would stop the members of older releases, too.
        let is_unfit =
            self.engine.replica.comparison.is_taken_out() || self.engine.peers.level() < FLOOR;
        if is_target && is_unfit {
            // The reply can name no other reason.
            let expected = request.last_log_id().copied();
            return Ok(Err(TransferLeaderError::LogNotFlushed { expected, actual: None }));
        }
        if let Some(last) = request.last_log_id().filter(|_| is_target) {
            // openraft waits for the log, too, but not long enough for a slow disk. It also reports the failure.
            let log = &self.engine.replica.log;
            drop(
                tokio::time::timeout(2 * log.flush_times().typical(), log.wait_durable(last.index))
                    .await,
            );
        }
        self.engine.raft.handle_transfer_leader(request).await
    }

    /// Waits until `follower` can win an election: it reaches a majority, and has every entry that is in this leader's
    /// log by then.
    pub async fn wait_electable(&self, follower: u64) {
        while !self.successors().contains(&follower) {
            tokio::time::sleep(self.engine.options.heartbeat_interval / 4).await;
        }
        self.wait_caught_up(follower).await;
    }

    async fn wait_caught_up(&self, follower: u64) {
        let mut metrics = self.engine.raft.metrics();
        let last = metrics.borrow_watched().last_log_index;
        loop {
            let matched = last_acknowledged(&metrics.borrow_and_update(), follower);
            // An error means that openraft has stopped.
            if matched.map(|at| at.index) >= last || metrics.changed().await.is_err() {
                return;
            }
        }
    }

    /// On the leader, the voters that respond and reach a majority, best first.
    pub fn successors(&self) -> Vec<u64> {
        let voters = Voters::of(&self.engine);
        let electable = voters.successors(self.engine.member_id).filter(Voter::can_take_over);
        electable.map(|voter| voter.id).collect()
    }

    /// The best other voter, or any other if none has responded recently: a leader that leaves has nothing to lose.
    async fn best_successor(&self) -> Option<u64> {
        let voters = Voters::of(&self.engine);
        let me = self.engine.member_id;
        let accepts = |id: u64| !self.engine.peers.health().report_of(id).is_taken_out();
        let successors: Vec<Voter> =
            voters.successors(me).filter(|voter| accepts(voter.id)).collect();
        if let Some(best) = readiest(&successors) {
            // Writes pause until the successor has caught up. If that takes long, prefer a healthy voter that is ahead.
            let round_trip = self.engine.peers.distances().round_trip(best);
            let patience = self.engine.options.heartbeat_interval + round_trip;
            if tokio::time::timeout(patience, self.wait_caught_up(best)).await.is_ok() {
                return Some(best);
            }
            let is_ahead = |voter: &&Voter| {
                voter.can_take_over()
                    && voter.report.problem.is_none()
                    && self.engine.acknowledged_by(voter.id) > self.engine.acknowledged_by(best)
            };
            return Some(successors.iter().find(is_ahead).map_or(best, |voter| voter.id));
        }
        let others = voters.sets.last()?.iter().copied().filter(|id| *id != me && accepts(*id));
        others.max_by_key(|id| self.engine.acknowledged_by(*id))
    }
}
