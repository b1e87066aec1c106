//! What a leader does about health:
//!
//! - It briefs each member about the others.
//! - It pauses the [cluster clock](crate::raft::ClusterClock) while it cannot commit or has stalled, because clients
//!   cannot renew their leases and sessions.
//! - It hands over to a healthier voter: at once if it hangs or is damaged, and otherwise after a while.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use openraft::async_runtime::watch::WatchReceiver;

use super::exchange::{Briefing, Report};
use super::progress::Progress;
use super::{Candidates, Capacity, Problem};
use crate::raft::membership::fault_tolerance::last_acknowledged;
use crate::raft::node::Node;
use crate::{clock, limits};

/// Each successful check lets a leader's cluster clock run on for a grace period. This is the minimum length of that
/// period.
const CLOCK_GRACE_MIN: Duration = Duration::from_millis(500);

/// How long a voter must have been healthier before the first transfer that is not urgent.
const STABLE_MIN: Duration = Duration::from_secs(2);

/// How long the leader's storage must have been the only reason for throttling before the first transfer.
const BEHIND_MIN: Duration = Duration::from_secs(5);

/// Flushes that take this long count as a distance of this length.
const SLOW_FLUSH: Duration = Duration::from_millis(15);

/// The voters as their leader sees them.
struct Voters {
    /// Two sets while the membership changes.
    sets: Vec<BTreeSet<u64>>,
    /// Whether no change of the voters is in progress.
    is_settled: bool,
    /// The voters that respond, including the leader. The healthiest come first, and among equals the longest logs.
    ranked: Vec<(u64, Report)>,
}

impl Voters {
    /// The voters that could take over from `member`, best first. A voter that is being removed should not lead.
    fn successors(&self, member: u64) -> impl Iterator<Item = (u64, Report)> {
        let stays = |id| self.sets.last().is_some_and(|voters| voters.contains(&id));
        self.ranked.iter().copied().filter(move |(id, _)| *id != member && stays(*id))
    }

    /// Whether the voters whose problems are milder than `limit` are a majority without `member`.
    fn have_majority_without(&self, member: u64, limit: Problem) -> bool {
        self.sets.iter().all(|voters| {
            let counts = |(id, report): &&(u64, Report)| {
                *id != member && voters.contains(id) && report.problem < Some(limit)
            };
            self.ranked.iter().filter(counts).count() > voters.len() / 2
        })
    }

    /// The healthy voters that cannot connect to the leader, provided that they are a majority.
    fn locked_out_majority(&self) -> Vec<u64> {
        let locked_out = self
            .ranked
            .iter()
            .filter(|(_, it)| it.is_locked_out && it.problem < Some(Problem::Joining));
        let ids: Vec<u64> = locked_out.map(|(id, _)| *id).collect();
        if self.is_settled && ids.len() > self.sets[0].len() / 2 { ids } else { Vec::new() }
    }

    /// The healthy voters whose storage keeps up while that of the `leader`, with `backlog_bytes`, throttles writes,
    /// provided that they are a majority. Throttling keeps such a leader from stalling, even if its storage hangs.
    fn faster_majority(&self, leader: u64, backlog_bytes: usize) -> Vec<u64> {
        let limit = limits::STORAGE_BACKLOG_BYTES_MAX;
        // Releases before 0.5.0 report neither their flushes nor their backlog.
        let keeps_up = |it: &Report| {
            it.problem.is_none() && !it.flush.is_zero() && it.backlog_bytes < limit / 8
        };
        let faster = self.successors(leader).filter(|(_, report)| keeps_up(report));
        let ids: Vec<u64> = faster.map(|(id, _)| id).collect();
        let is_majority = self.is_settled && ids.len() > self.sets[0].len() / 2;
        if is_majority && backlog_bytes >= limit / 2 { ids } else { Vec::new() }
    }

    /// The time within which the leader's majority does what takes each voter `time_of`; zero without a majority.
    fn majority_time(&self, time_of: impl Fn(&(u64, Report)) -> Duration) -> Duration {
        let mut times: Vec<Duration> = self.ranked.iter().map(time_of).collect();
        times.sort_unstable();
        times.get(self.sets.last().map_or(0, BTreeSet::len) / 2).copied().unwrap_or_default()
    }
}

impl Node {
    /// Does a leader's duties four times per election timeout.
    pub(in crate::raft) async fn supervise(self: Arc<Self>) {
        let timeout = self.election_timeout();
        let grace = (timeout / 2).max(CLOCK_GRACE_MIN);
        let mut commits = Progress::new(clock::now());
        let mut candidates = Candidates::new(STABLE_MIN);
        let mut locked_out = Candidates::new(STABLE_MIN.max(2 * timeout));
        let mut faster = Candidates::new(BEHIND_MIN);
        let mut transfer_at = clock::now();
        loop {
            tokio::time::sleep(timeout / 4).await;
            let (now, clock) = (clock::now(), &self.replica.clock);
            let last = self.replica.log.last_index();
            let uncommitted_for = commits.stuck_for(Some(self.committed_index()), last, now);
            if !self.is_leader() {
                clock.run_until(None, now);
                self.peers().health().set_briefings(self.member_id(), BTreeMap::new());
                self.peers().health().set_followers(Vec::new(), 0);
                candidates.choose(&[], now);
                locked_out.choose(&[], now);
                faster.choose(&[], now);
                continue;
            }
            let voters = self.voters();
            self.brief(&voters);
            let ahead =
                voters.faster_majority(self.member_id(), self.replica.state.backlog_bytes());
            // Slow commits are no outage. A clock that paused during each of them would never be confirmed.
            let commit_time = 2 * voters.majority_time(|(_, report)| report.flush);
            let accepts_renewals = self.has_leader()
                && !self.health().has(Problem::Stalled)
                && uncommitted_for < grace + commit_time;
            if accepts_renewals || !clock.is_limited() {
                clock.run_until(Some(now + grace), now);
            }
            if now >= transfer_at
                && let Some((target, reason)) = self.handover(&voters, &mut candidates, now)
            {
                transfer_at = now + timeout;
                if reason >= Problem::Stalled {
                    self.peers().metrics().heartbeat_failures.fetch_add(1, Relaxed);
                }
                tracing::warn!(to = format!("{target:x}"), "{reason}; transferring leadership");
                // Do not wait for the result. This member cannot save its vote until its disk works again.
                self.begin_transfer(target).await;
            } else if let Some(target) = locked_out.choose(&voters.locked_out_majority(), now) {
                let to = format!("{target:x}");
                tracing::warn!(
                    to,
                    "a majority cannot connect to this member's peer URLs; transferring leadership"
                );
                self.begin_transfer(target).await;
            } else if let Some(target) = faster.choose(&ahead, now) {
                let to = format!("{target:x}");
                tracing::warn!(to, "this member's storage is behind; transferring leadership");
                self.begin_transfer(target).await;
            }
        }
    }

    /// The healthiest other voter, or any other if none has responded recently.
    pub(in crate::raft) fn best_successor(&self) -> Option<u64> {
        let (voters, me) = (self.voters(), self.member_id());
        let best = voters.successors(me).next().map(|(id, _)| id);
        best.or_else(|| {
            let others = voters.sets.last()?.iter().copied().filter(|id| *id != me);
            others.max_by_key(|id| self.acknowledged_by(*id))
        })
    }

    /// Reports this member's capacity to the leader from now on. On the leader, returns the capacity of the voters that
    /// respond. Learners and replicas do not count, or adding a small one would stop the cluster's writes.
    pub fn exchange_capacity(&self, own: Capacity) -> Capacity {
        self.peers().health().set_capacity(own);
        if !self.is_leader() {
            return own;
        }
        let voters = self.voters().ranked.into_iter().map(|(_, report)| report.capacity);
        Capacity::of_all(&voters.collect::<Vec<_>>())
    }

    fn voters(&self) -> Voters {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = &metrics.membership_config;
        let sets = membership.get_joint_config().clone();
        let exchange = self.peers().health();
        let report =
            |id| if id == self.member_id() { exchange.own().0 } else { exchange.report_of(id) };
        let responding = self.responding_members(&metrics).into_iter();
        // A crash shows in a failed call long before the last response is too old.
        let responding = responding.filter(|id| !self.peers().is_unreachable(*id));
        let voters = responding.filter(|id| sets.iter().any(|voters| voters.contains(id)));
        let mut ranked: Vec<_> = voters.map(|id| (id, report(id))).collect();
        ranked.sort_by_key(|(id, report)| {
            (report.rank(), Reverse((last_acknowledged(&metrics, *id), *id)))
        });
        let is_settled =
            sets.len() == 1 && membership.log_id() == metrics.committed_membership_config.log_id();
        Voters { sets, is_settled, ranked }
    }

    fn brief(&self, voters: &Voters) {
        let distances = self.peers().distances();
        let to_majority = voters.majority_time(|(id, _)| distances.to(*id));
        // On slow disks, the log batches entries by itself, and waiting before it would add flushes to each request.
        let has_slow_disks = voters.majority_time(|(_, report)| report.flush) >= SLOW_FLUSH;
        let to_majority = if has_slow_disks { to_majority.max(SLOW_FLUSH) } else { to_majority };
        // A member that installs a snapshot has more data than it reports, and would seem to be full.
        let healthy = voters.ranked.iter().filter(|(_, report)| report.problem.is_none());
        let capacity = Capacity::of_all(&Vec::from_iter(healthy.map(|(_, it)| it.capacity)));
        let briefing = |id| {
            let (_, best) = voters.successors(id).next()?;
            let is_spare = voters.is_settled && voters.have_majority_without(id, Problem::DiskFull);
            let distance = distances.to(id).max(to_majority);
            Some((id, Briefing { best, is_spare, distance, capacity }))
        };
        let briefings = self.members().into_iter().filter_map(|member| briefing(member.id));
        self.peers().health().set_briefings(self.member_id(), briefings.collect());
        let followers = voters.successors(self.member_id()).map(|(id, _)| id).collect();
        self.peers()
            .health()
            .set_followers(followers, voters.sets.last().map_or(0, BTreeSet::len) / 2);
    }

    /// The voter to which this leader should hand over `now`, and the reason.
    fn handover(
        &self,
        voters: &Voters,
        candidates: &mut Candidates,
        now: Instant,
    ) -> Option<(u64, Problem)> {
        let (me, timeout) = (self.member_id(), self.election_timeout());
        let (own, waited) = self.peers().health().own();
        let unwritten_for = self.replica.log.flush_times().waiting_for();
        // A successor whose majority needs this member's log would be just as slow.
        let can_bypass_log = voters.have_majority_without(me, Problem::LogHangs);
        // A leader's log gets only one election timeout, because every renewal depends on it.
        let problem = if unwritten_for >= timeout + 2 * own.flush {
            Some(Problem::LogHangs)
        } else {
            own.problem
        };
        let is_better = |other: &Report| match problem {
            None | Some(Problem::Joining | Problem::NoLeader) => false,
            Some(Problem::LogHangs) => {
                can_bypass_log && other.problem <= own.problem && other.outpaces(unwritten_for)
            }
            Some(Problem::Stalled) => other.outpaces(waited),
            Some(Problem::SlowDisk) if !can_bypass_log || !other.has_faster_disk(own.flush) => {
                false
            }
            Some(Problem::SlowDisk | Problem::DiskFull | Problem::Corrupt | Problem::Damaged) => {
                other.problem < problem && other.delay < timeout + 3 * other.flush
            }
        };
        let better = voters.successors(me).filter(|(_, report)| is_better(report));
        let better: Vec<u64> = better.map(|(id, _)| id).collect();
        let is_urgent = problem >= Some(Problem::Damaged);
        let target =
            if is_urgent { better.first().copied() } else { candidates.choose(&better, now) };
        target.zip(problem).filter(|_| self.has_leader())
    }
}
