//! Determines the health status of this member.
//!
//! The checks run on a thread of their own and wait for nothing, so they also notice that the raft thread is stuck. They
//! count intervals rather than elapsed time, so that a process that was paused gets a chance to catch up.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;

use super::exchange::Report;
use super::progress::{Backlog, Sample};
use super::{Health, Problem};
use crate::pb::etcdserverpb::{AlarmMember, AlarmType};
use crate::raft::node::Node;

/// A member stops serving after this many election timeouts without a leader, as in etcd. It also stops serving if a
/// committed entry has been waiting that long to be applied.
const ELECTION_TIMEOUTS_MAX: u32 = 3;

/// The lower bound of the timeout for applying a committed entry. A short election timeout does not make disks faster.
const APPLY_DELAY_MIN: Duration = Duration::from_secs(3);

/// If all disks are slow, the timeout grows by this many flushes, which is what an entry takes in a new log segment.
const FLUSHES_PER_ENTRY_MAX: u32 = 6;

/// The number of consecutive checks that must find the disk much slower than another.
const SLOW_CHECKS: u32 = 8;

/// What the checks remember.
#[derive(Default)]
struct Monitor {
    backlog: Backlog,
    leaderless_for: Duration,
    overdue_for: Duration,
    /// The applied index and the storage's backlog at the last check, and how long neither has improved.
    applied: u64,
    backlog_bytes: usize,
    stuck_for: Duration,
    /// How long the others have had a majority since this member found damage.
    spare_for: Duration,
    slow_checks: u32,
    /// See [`Report::delay`].
    delay: Duration,
}

impl Monitor {
    /// Determines the status, `interval` after the previous check, and updates this member's report.
    fn check(&mut self, node: &Node, interval: Duration) -> Health {
        let timeout = node.election_timeout();
        let briefing = node.peers().health().briefing(2 * timeout);
        let best = briefing.map(|briefing| briefing.best);
        let flushes = node.replica.log.flush_times();
        let (flush, unwritten_for) = (flushes.typical(), flushes.waiting_for());
        let delay_max = (timeout * ELECTION_TIMEOUTS_MAX).max(APPLY_DELAY_MIN);
        let common_flush = best.map_or(flush, |best| best.flush.min(flush)).min(delay_max);
        let delay_max = delay_max + common_flush * FLUSHES_PER_ENTRY_MAX;

        let is_overdue = self.backlog.is_overdue(node.sample(), interval, delay_max);
        let is_overdue = is_overdue || unwritten_for >= delay_max;
        self.overdue_for =
            if is_overdue { (self.overdue_for + interval).max(delay_max) } else { Duration::ZERO };
        let waited = self.overdue_for.max(self.backlog.age()).max(unwritten_for);
        let hangs = self.stuck_for(node, interval).max(unwritten_for) >= delay_max;
        let is_outpaced =
            is_overdue && node.members().len() > 1 && best.is_none_or(|best| best.outpaces(waited));
        // A member that makes progress is only overloaded, unless another one keeps up.
        let is_stalled = is_overdue && (hangs || is_outpaced);
        self.delay = waited.max(self.delay * 7 / 8);
        let has_leader = node.has_leader();
        self.leaderless_for =
            if has_leader { Duration::ZERO } else { self.leaderless_for + interval };
        let is_cut_off = self.leaderless_for >= timeout * ELECTION_TIMEOUTS_MAX;

        let mut health = node.health();
        health.set(Problem::SlowDisk, self.is_slow(node, best));
        health.set(Problem::Corrupt, node.is_corrupt().unwrap_or(health.has(Problem::Corrupt)));
        health.set(Problem::NoLeader, is_cut_off);
        health.set(Problem::Stalled, is_stalled);
        health.set(Problem::LogHangs, unwritten_for >= delay_max);
        health.is_out_of_service =
            is_stalled && is_outpaced || is_cut_off && node.members().len() > 1;
        let is_spare = has_leader && briefing.is_some_and(|briefing| briefing.is_spare);
        let may_leave = health.has(Problem::Damaged) && is_spare && !node.is_leader();
        self.spare_for = if may_leave { self.spare_for + interval } else { Duration::ZERO };
        // Wait for a fresh briefing: damage is often found because another member has just failed and needs a snapshot.
        health.is_replaceable = self.spare_for > 2 * timeout;

        let problem = health.problem();
        let report = Report { problem, flush, delay: self.delay, ..Report::default() };
        node.peers().health().set_own(report, waited);
        if has_leader && best.is_some_and(|best| best.problem < problem) {
            // Give healthier members a head start if the leader fails now.
            node.campaigns.postpone(timeout);
        }
        health
    }

    /// How long no entry has been applied, and the storage has written nothing.
    fn stuck_for(&mut self, node: &Node, interval: Duration) -> Duration {
        let (applied, backlog_bytes) = (node.applied_index(), node.replica.state.backlog_bytes());
        let has_advanced = applied != self.applied || backlog_bytes < self.backlog_bytes;
        (self.applied, self.backlog_bytes) = (applied, backlog_bytes);
        self.stuck_for = if has_advanced { Duration::ZERO } else { self.stuck_for + interval };
        self.stuck_for
    }

    /// Whether the disk has been much slower than that of the `best` other voter for a while.
    fn is_slow(&mut self, node: &Node, best: Option<Report>) -> bool {
        let log = &node.replica.log;
        if !best.is_some_and(|best| best.has_faster_disk(log.flush_times().typical())) {
            self.slow_checks = 0;
            return false;
        }
        self.slow_checks = self.slow_checks.saturating_add(1);
        // Keep measuring, or a few slow flushes would count for as long as the cluster is idle.
        if self.slow_checks < SLOW_CHECKS || self.slow_checks.is_multiple_of(SLOW_CHECKS) {
            log.probe_disk();
        }
        self.slow_checks >= SLOW_CHECKS
    }
}

impl Node {
    /// Checks this member's health four times per election timeout, until the node stops.
    pub(in crate::raft) async fn monitor_health(self: Arc<Self>) {
        let interval = self.election_timeout() / 4;
        let mut monitor = Monitor::default();
        while !self.is_stopping.load(Relaxed) {
            tokio::time::sleep(interval).await;
            self.publish_health(monitor.check(&self, interval));
        }
    }

    fn sample(&self) -> Sample {
        let metrics = self.raft.data_metrics();
        let metrics = metrics.borrow_watched();
        // Include the cluster's commit index: a follower also learns of committed entries that it has not received.
        let committed = metrics.cluster_committed.max(metrics.local_committed);
        Sample {
            applied: self.applied_index(),
            committed: committed.map_or(0, |id| id.index()),
            is_busy: self.replica.has_expensive_work(),
        }
    }

    /// Whether a CORRUPT alarm names this member; `None` while the state is locked.
    fn is_corrupt(&self) -> Option<bool> {
        let alarm = AlarmMember { member_id: self.member_id(), alarm: AlarmType::Corrupt.into() };
        Some(self.replica.state.try_read()?.alarms().contains(&alarm))
    }

    /// Publishes the status, and logs the changes that no other code reports.
    fn publish_health(&self, now: Health) {
        let before = *self.health.borrow();
        if now == before {
            return;
        }
        self.health.send_replace(now);
        match (before.has(Problem::Stalled), now.has(Problem::Stalled)) {
            (false, true) => tracing::warn!(
                applied_index = self.applied_index(),
                "this member does not keep up with the log; check its disk"
            ),
            (true, false) => tracing::info!("this member has caught up with the log"),
            _ => {}
        }
        let flush = self.replica.log.flush_times().typical();
        match (before.has(Problem::SlowDisk), now.has(Problem::SlowDisk)) {
            (false, true) => tracing::warn!(?flush, "{}", Problem::SlowDisk),
            (true, false) => {
                tracing::info!(?flush, "no other member has a much faster disk any more")
            }
            _ => {}
        }
    }
}
