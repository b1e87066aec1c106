//! Health: a member is healthy as long as it has a leader, writes its log, and applies committed entries within a time
//! limit.
//!
//! Contact with the leader is not enough. A member whose disk hangs still sends and receives heartbeats, so Raft keeps
//! it in its role even though its state is frozen. One task checks for progress, and its result has these effects:
//!
//! - A leader that has stalled transfers its leadership.
//! - A leader that cannot commit or has stalled pauses the [cluster clock](super::ClusterClock), because clients cannot
//!   renew their leases and sessions.
//! - `/health` fails, and front ends disconnect their clients, so that the clients move to another member.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use openraft::async_runtime::watch::WatchReceiver;

use futures_util::future::join_all;

use super::node::{Health, Node};
use crate::clock;

/// A member stops serving after this many election timeouts without a leader, as in etcd. It also stops serving if a
/// committed entry has been waiting that long to be applied.
const ELECTION_TIMEOUTS_MAX: u32 = 3;

/// The lower bound of the timeout for applying a committed entry. A short election timeout does not make disks faster.
const APPLY_DELAY_MIN: Duration = Duration::from_secs(3);

/// The extra time by which expensive entries may delay a committed entry before the member counts as stalled. For
/// comparison, deleting five million keys takes a third of this time.
const EXPENSIVE_DELAY_MAX: Duration = Duration::from_secs(30);

/// The maximum time for which a member still counts as busy after expensive entries; see [`Backlog::aftermath`].
const AFTERMATH_MAX: Duration = Duration::from_secs(10);

/// Each successful check lets a leader's cluster clock run on for a grace period. This is the minimum length of that
/// period.
const CLOCK_GRACE_MIN: Duration = Duration::from_millis(500);

/// Detects that an index does not advance although it is behind its target.
#[derive(Debug)]
struct Progress {
    index: Option<u64>,
    /// When the index last advanced or was at its target.
    since: Instant,
}

impl Progress {
    /// How long `index` has been stuck behind `target`.
    fn stuck_for(&mut self, index: Option<u64>, target: Option<u64>, now: Instant) -> Duration {
        if target <= index || index != self.index {
            *self = Progress { index, since: now };
        }
        now.saturating_duration_since(self.since)
    }
}

/// The entries that this member has yet to apply.
#[derive(Debug, Default)]
struct Backlog {
    /// The committed index at earlier checks, oldest first.
    marks: VecDeque<Mark>,
    /// How much longer the member counts as busy. After an expensive entry, the storage may need as long to write the
    /// changes as the entry took to apply. Later entries have to wait during that time.
    aftermath: Duration,
}

#[derive(Debug)]
struct Mark {
    index: u64,
    age: Duration,
    /// The part of `age` in which the member was not busy.
    idle_age: Duration,
}

/// The values that one health check reads.
#[derive(Debug, Clone, Copy)]
struct Sample {
    applied: u64,
    committed: u64,
    /// Whether an expensive entry is being decoded, applied or stored, or an entry waits for a long read.
    is_busy: bool,
}

impl Backlog {
    /// Records a check that ran `interval` after the previous check. Returns whether an entry has been waiting for
    /// longer than `delay_max`. Time spent on expensive entries does not count, up to [`EXPENSIVE_DELAY_MAX`].
    fn is_overdue(&mut self, sample: Sample, interval: Duration, delay_max: Duration) -> bool {
        self.marks.retain(|mark| mark.index > sample.applied);
        let is_busy = sample.is_busy || !self.aftermath.is_zero();
        self.aftermath = if sample.is_busy {
            (self.aftermath + interval).min(AFTERMATH_MAX)
        } else {
            self.aftermath.saturating_sub(interval)
        };
        for mark in &mut self.marks {
            mark.age += interval;
            mark.idle_age += if is_busy { Duration::ZERO } else { interval };
        }
        let is_overdue =
            |mark: &Mark| mark.idle_age >= delay_max || mark.age >= delay_max + EXPENSIVE_DELAY_MAX;
        // Keep only the newest overdue mark, which bounds the number of marks.
        while self.marks.get(1).is_some_and(is_overdue) {
            self.marks.pop_front();
        }
        if sample.committed > self.marks.back().map_or(sample.applied, |mark| mark.index) {
            let (age, idle_age) = Default::default();
            self.marks.push_back(Mark { index: sample.committed, age, idle_age });
        }
        self.marks.front().is_some_and(is_overdue)
    }
}

impl Node {
    /// The result of the last check of this member's health.
    pub fn health(&self) -> Health {
        *self.health.borrow()
    }

    /// Whether this member's state keeps up with the cluster: the member has a leader, and is not out of service.
    pub fn is_serving(&self) -> bool {
        self.has_leader() && !self.health().is_out_of_service
    }

    /// Waits until [`Health::is_out_of_service`] is `expected`.
    pub async fn wait_out_of_service(&self, expected: bool) {
        let mut health = self.health.subscribe();
        // The sender lives as long as `self`.
        drop(health.wait_for(|health| health.is_out_of_service == expected).await);
    }

    /// Waits until the last check has found no problem.
    pub async fn wait_healthy(&self) {
        let mut health = self.health.subscribe();
        // The sender lives as long as `self`.
        drop(health.wait_for(|health| *health == Health::default()).await);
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
            _ = health.wait_for(|health| health.is_stalled) => {}
        }
    }

    /// Checks for progress four times per election timeout, and acts on the result.
    pub(super) async fn monitor_health(self: Arc<Self>) {
        let timeout = self.election_timeout();
        let interval = timeout / 4;
        let delay_max = (timeout * ELECTION_TIMEOUTS_MAX).max(APPLY_DELAY_MIN);
        let grace = (timeout / 2).max(CLOCK_GRACE_MIN);
        let mut writes = Progress { index: None, since: clock::now() };
        let mut commits = Progress { index: None, since: clock::now() };
        let mut backlog = Backlog::default();
        let mut leaderless_for = Duration::ZERO;
        let mut transfer_at = clock::now();
        loop {
            tokio::time::sleep(interval).await;
            let now = clock::now();
            let log = &self.replica.log;
            let last = log.last_index();
            let sample = self.sample();
            let unwritten_for = writes.stuck_for(log.durable_index(), last, now);
            let uncommitted_for = commits.stuck_for(Some(sample.committed), last, now);
            let is_stalled = backlog.is_overdue(sample, interval, delay_max);
            let is_stalled = is_stalled || unwritten_for >= delay_max;
            let has_leader = self.has_leader();
            // Count checks rather than elapsed time, so that a process that was paused gets a chance to hear from the
            // leader.
            leaderless_for = if has_leader { Duration::ZERO } else { leaderless_for + interval };
            let is_cut_off = leaderless_for >= timeout * ELECTION_TIMEOUTS_MAX;
            let is_out_of_service = (is_cut_off || is_stalled) && self.members().len() > 1;
            self.publish_health(Health { is_stalled, is_out_of_service });

            let clock = &self.replica.clock;
            if !self.is_leader() {
                clock.run_until(None, now);
                continue;
            }
            let accepts_renewals = has_leader && !is_stalled && uncommitted_for < grace;
            if accepts_renewals || !clock.is_limited() {
                clock.run_until(Some(now + grace), now);
            }
            // Hand over if the disk stalls for an election timeout. An etcd leader is replaced after an equally long
            // stall, because it sends no heartbeats while it waits for its disk.
            if unwritten_for >= timeout && now >= transfer_at {
                transfer_at = now + timeout;
                self.hand_over("the disk does not write the log").await;
            } else if is_stalled && now >= transfer_at {
                // Wait longer before repeating this kind of transfer, because the successor may be just as slow.
                transfer_at = now + delay_max;
                self.hand_over("committed entries are not applied").await;
            }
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

    fn publish_health(&self, now: Health) {
        let before = self.health();
        if now == before {
            return;
        }
        self.health.send_replace(now);
        match (before.is_stalled, now.is_stalled) {
            (false, true) => tracing::warn!(
                applied_index = self.applied_index(),
                "this member does not keep up with the log; check its disk"
            ),
            (true, false) => tracing::info!("this member has caught up with the log"),
            _ => {}
        }
    }

    /// Starts to transfer leadership to the best successor, if there is one.
    async fn hand_over(&self, reason: &str) {
        self.peers().metrics().heartbeat_failures.fetch_add(1, Relaxed);
        let Some(target) = self.best_successor() else { return };
        tracing::warn!(to = format!("{target:x}"), "{reason}; transferring leadership");
        // Do not wait for the transfer to complete. This member cannot save its vote for the new leader until the disk
        // works again. An error means that openraft has stopped.
        self.raft().trigger().transfer_leader(target).await.ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn index_is_stuck_only_while_it_is_behind() {
        let begin = clock::now();
        let mut progress = Progress { index: None, since: begin };
        let mut stuck_for = |index, target, seconds| {
            progress.stuck_for(Some(index), Some(target), begin + SECOND * seconds).as_secs()
        };
        assert_eq!(stuck_for(1, 1, 10), 0, "there is nothing to write");
        assert_eq!(stuck_for(1, 5, 11), 1);
        assert_eq!(stuck_for(2, 9, 12), 0, "the index advances");
        assert_eq!(stuck_for(2, 9, 15), 3);
        assert_eq!(stuck_for(9, 9, 16), 0);
    }

    /// Simulates one check per second, and returns the number of the first check that finds an overdue entry. `sample`
    /// is called with the number of each check.
    fn first_overdue(sample: impl Fn(u64) -> Sample) -> Option<u64> {
        let mut backlog = Backlog::default();
        (0..100).find(|&second| backlog.is_overdue(sample(second), SECOND, 3 * SECOND))
    }

    #[test]
    fn member_has_stalled_when_a_committed_entry_waits_too_long() {
        let sample = |applied, committed| Sample { applied, committed, is_busy: false };
        assert_eq!(first_overdue(|_| sample(7, 7)), None);
        assert_eq!(first_overdue(|at| sample(100 * at, 100 * at + 250)), None, "it keeps up");
        assert_eq!(first_overdue(|_| sample(7, 8)), Some(3));
        assert_eq!(first_overdue(|at| sample(50 * at, 100 * at)), Some(7), "it falls behind");
    }

    #[test]
    fn expensive_entries_get_more_time() {
        let busy_until = |end| move |at| Sample { applied: 7, committed: 8, is_busy: at <= end };
        assert_eq!(first_overdue(busy_until(1)), Some(6));
        assert_eq!(first_overdue(busy_until(15)), Some(28));
        assert_eq!(first_overdue(busy_until(100)), Some(33));
    }

    /// Regression: members disconnected their clients while the storage wrote the keys of a large MSET.
    #[test]
    fn member_has_not_stalled_while_it_stores_the_changes_of_expensive_entries() {
        let sample = |at| Sample { applied: at / 8, committed: at / 8 + 2, is_busy: at % 8 < 4 };
        assert_eq!(first_overdue(sample), None);
    }

    #[test]
    fn member_recovers_once_its_backlog_is_recent() {
        let mut backlog = Backlog::default();
        let mut check = |applied, committed| {
            backlog.is_overdue(Sample { applied, committed, is_busy: false }, SECOND, 3 * SECOND)
        };
        assert!((1..=1000).map(|committed| check(0, committed)).fold(false, |_, last| last));
        assert!(check(900, 1001));
        assert!(!check(1000, 1002));
        assert!(backlog.marks.len() <= 4);
    }
}
