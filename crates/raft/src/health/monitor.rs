//! Determines the health status of this member.
//!
//! The checks run on a thread of their own and wait for nothing, so they also notice that the raft thread is stuck. They
//! count intervals rather than elapsed time, so that a process that was paused gets a chance to catch up.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use quorate_proto::etcdserverpb::{AlarmMember, AlarmType};

use super::HealthMonitor;
use super::progress::{Backlog, Sample};
use crate::engine::Engine;
use crate::peers::health::{Health, Problem, Report};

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
struct Checker {
    backlog: Backlog,
    leaderless_for: Duration,
    overdue_for: Duration,
    /// How long the flush in progress has taken while this process ran.
    unwritten_for: Duration,
    /// The applied index and the storage's backlog at the last check, and how long neither has improved.
    applied: u64,
    backlog_bytes: usize,
    stuck_for: Duration,
    /// How long the others have had a majority since this member found damage or diverged.
    spare_for: Duration,
    slow_checks: u32,
    /// See [`Report::delay`].
    delay: Duration,
}

/// How this member keeps up with the log.
struct Pace {
    /// The typical duration of a flush.
    flush: Duration,
    /// How long the oldest entry has been waiting to be flushed or applied.
    waited: Duration,
    /// Entries are overdue, and another voter is not known to be as slow.
    is_outpaced: bool,
    /// See [`Problem::Stalled`].
    is_stalled: bool,
    /// See [`Problem::LogHangs`].
    log_hangs: bool,
}

impl Checker {
    /// Determines the status, `interval` after the previous check, and updates this member's report.
    fn check(&mut self, monitor: &HealthMonitor, interval: Duration) -> Health {
        let HealthMonitor { engine, view, elections, .. } = monitor;
        let timeout = engine.election_timeout();
        let briefing = engine.peers.health().briefing(2 * timeout);
        let best = briefing.map(|briefing| briefing.best);
        let pace = self.pace(monitor, best, interval);
        let has_leader = view.has_leader() && !view.follows_minority();
        self.leaderless_for =
            if has_leader { Duration::ZERO } else { self.leaderless_for + interval };
        let is_leaderless = self.leaderless_for >= timeout * ELECTION_TIMEOUTS_MAX;
        // A log that hangs also blocks the connection for entries.
        let is_cut_off = monitor.is_cut_off() && !pace.log_hangs;

        let mut health = monitor.status();
        health.set(Problem::SlowDisk, self.is_slow(engine, best));
        // While the state is locked, the result of the previous check stays.
        if let Some(is_corrupt) = monitor.is_corrupt() {
            health.set(Problem::Corrupt, is_corrupt);
        }
        health.set(Problem::NoLeader, is_leaderless);
        health.set(Problem::Stalled, pace.is_stalled);
        health.set(Problem::LogHangs, pace.log_hangs);
        health.set(Problem::CutOff, is_cut_off);
        // Clients are sent away only if another member may serve them better.
        health.is_out_of_service = health.has(Problem::Diverged)
            || pace.is_outpaced
            || is_cut_off
            || (is_leaderless && engine.members().len() > 1);

        // A member that has forked follows no leader, but still gets its briefings.
        let is_briefed = has_leader || (health.has(Problem::Diverged) && !view.follows_minority());
        let is_spare = is_briefed && briefing.is_some_and(|briefing| briefing.is_spare);
        let needs_repair = health.has(Problem::Damaged) || health.has(Problem::Diverged);
        let may_leave = needs_repair && is_spare && !view.is_leader();
        self.spare_for = if may_leave { self.spare_for + interval } else { Duration::ZERO };
        // Wait for a fresh briefing: damage is often found because another member has just failed and needs a snapshot.
        health.is_replaceable = self.spare_for > 2 * timeout;

        // The reported delay rises at once, and decays slowly.
        self.delay = pace.waited.max(self.delay * 7 / 8);
        let report = Report {
            problem: health.without(Problem::CutOff).problem(),
            flush: pace.flush,
            delay: self.delay,
            is_cut_off,
            is_preferred: engine.options.is_preferred_leader && !monitor.is_unfit_to_lead(),
            ..Report::default()
        };
        engine.peers.health().set_own(report, pace.waited);
        // The healthier voter may be only the leader itself.
        let succession = engine.peers.health().succession();
        let has_rival = succession.is_none_or(|it| it.is_outranked(engine.member_id));
        if has_leader && has_rival && best.is_some_and(|best| best.is_healthier_than(&report)) {
            // Give healthier members a head start if the leader fails now.
            elections.campaigns.postpone(timeout);
        }
        health
    }

    /// Measures how this member keeps up with the log, compared with the `best` other voter.
    fn pace(&mut self, monitor: &HealthMonitor, best: Option<Report>, interval: Duration) -> Pace {
        let engine = &monitor.engine;
        let flushes = engine.replica.log.flush_times();
        let flush = flushes.typical();
        self.unwritten_for = flushes.count_wait(self.unwritten_for, interval);
        let delay_max = (engine.election_timeout() * ELECTION_TIMEOUTS_MAX).max(APPLY_DELAY_MIN);
        // Allow for the time that flushes take on the best other voter, too.
        let common_flush = best.map_or(flush, |best| best.flush.min(flush)).min(delay_max);
        let delay_max = delay_max + common_flush * FLUSHES_PER_ENTRY_MAX;

        let log_hangs = self.unwritten_for >= delay_max;
        let is_overdue =
            self.backlog.is_overdue(monitor.sample(), interval, delay_max) || log_hangs;
        self.overdue_for =
            if is_overdue { (self.overdue_for + interval).max(delay_max) } else { Duration::ZERO };
        let waited = self.overdue_for.max(self.backlog.age()).max(self.unwritten_for);
        let hangs = self.stuck_for(engine, interval) >= delay_max || log_hangs;
        let is_outpaced = is_overdue
            && engine.members().len() > 1
            && best.is_none_or(|best| best.outpaces(waited));
        // A member that makes progress is only overloaded, unless another one keeps up.
        let is_stalled = is_outpaced || (is_overdue && hangs);
        Pace { flush, waited, is_outpaced, is_stalled, log_hangs }
    }

    /// How long no entry has been applied, and the storage has written nothing.
    fn stuck_for(&mut self, engine: &Engine, interval: Duration) -> Duration {
        let applied = engine.applied_index();
        let backlog_bytes = engine.replica.state.backlog_bytes();
        let has_advanced = applied != self.applied || backlog_bytes < self.backlog_bytes;
        self.applied = applied;
        self.backlog_bytes = backlog_bytes;
        self.stuck_for = if has_advanced { Duration::ZERO } else { self.stuck_for + interval };
        self.stuck_for
    }

    /// Whether the disk has been much slower than that of the `best` other voter for a while.
    fn is_slow(&mut self, engine: &Engine, best: Option<Report>) -> bool {
        let log = &engine.replica.log;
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

impl HealthMonitor {
    /// Checks this member's health four times per election timeout, until the node stops.
    pub(crate) async fn run(self: Arc<Self>) {
        let interval = self.engine.election_timeout() / 4;
        let mut checker = Checker::default();
        while !self.engine.is_stopping() {
            tokio::time::sleep(interval).await;
            self.publish(checker.check(&self, interval));
        }
    }

    fn sample(&self) -> Sample {
        let metrics = self.engine.raft.data_metrics();
        let metrics = metrics.borrow_watched();
        // Include the cluster's commit index: a follower also learns of committed entries that it has not received.
        let committed = metrics.cluster_committed.max(metrics.local_committed);
        Sample {
            applied: self.engine.applied_index(),
            committed: committed.map_or(0, |id| id.index()),
            is_busy: self.engine.replica.has_expensive_work(),
        }
    }

    /// Whether a CORRUPT alarm names this member; `None` while the state is locked.
    fn is_corrupt(&self) -> Option<bool> {
        let alarm =
            AlarmMember { member_id: self.engine.member_id, alarm: AlarmType::Corrupt.into() };
        Some(self.engine.replica.state.try_read()?.alarms().contains(&alarm))
    }

    /// What this member has observed about its stall, and where to look.
    fn cause_of_stall(&self, health: Health) -> &'static str {
        let replica = &self.engine.replica;
        let Sample { applied, committed, .. } = self.sample();
        // The next entry to apply is committed, but not in the log.
        let lacks_entries =
            committed > applied && replica.log.last_index().is_none_or(|last| last <= applied);
        if health.has(Problem::LogHangs) {
            "check its disk"
        } else if replica.snapshot_lock.try_lock().is_err() {
            "it is receiving or installing a snapshot"
        } else if lacks_entries {
            "committed entries have not arrived; check the network from the leader"
        } else {
            "it has the entries, but is slow to apply them; check its disk and CPU"
        }
    }

    /// Publishes the status, and logs the changes that no other code reports.
    fn publish(&self, now: Health) {
        let before = *self.status.borrow();
        if now == before {
            return;
        }
        self.status.send_replace(now);
        match (before.has(Problem::Stalled), now.has(Problem::Stalled)) {
            (false, true) if self.engine.peers.exclusion().is_some() => {}
            (false, true) if !now.has(Problem::CutOff) => tracing::warn!(
                applied_index = self.engine.applied_index(),
                "this member does not keep up with the log; {}",
                self.cause_of_stall(now)
            ),
            (true, false) => tracing::info!("this member has caught up with the log"),
            _ => {}
        }
        match (before.has(Problem::CutOff), now.has(Problem::CutOff)) {
            (false, true) => tracing::warn!(
                leader = self.view.leadership().leader.map(|id| format!("{id:x}")),
                "{}, and is out of service; check name resolution, firewalls, peer certificates and the network's MTU",
                Problem::CutOff
            ),
            (true, false) if self.view.has_leader() => {
                tracing::info!("this member is no longer cut off")
            }
            _ => {}
        }
        let flush = self.engine.replica.log.flush_times().typical();
        match (before.has(Problem::SlowDisk), now.has(Problem::SlowDisk)) {
            (false, true) => tracing::warn!(?flush, "{}", Problem::SlowDisk),
            (true, false) => {
                tracing::info!(?flush, "no other member has a much faster disk any more")
            }
            _ => {}
        }
    }
}
