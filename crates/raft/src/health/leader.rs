//! What a leader does about health:
//!
//! - It briefs each member about the others.
//! - It pauses the [cluster clock](crate::ClusterClock) while it cannot commit or has stalled, because clients
//!   cannot renew their leases and sessions.
//! - It hands over to a healthier voter: at once if it hangs or is damaged, and otherwise after a while.
//!
//! **Invariant:** it hands over only to a voter that reports working links to a majority.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use quorate_base::limits;
use quorate_tasks::clock;

use super::progress::Progress;
use super::{Candidates, HealthMonitor};
use crate::election::voters::{Voter, Voters, is_clearly_faster, readiest};
use crate::engine::Engine;
use crate::peers::health::{Briefing, Capacity, OwnHealth, Problem, Report, Succession};

/// Each successful check lets a leader's cluster clock run on for a grace period. This is the minimum length of that
/// period.
const CLOCK_GRACE_MIN: Duration = Duration::from_millis(500);

/// How long a voter must have been healthier before the first transfer that is not urgent.
const STABLE_MIN: Duration = Duration::from_secs(2);

/// How long the leader's storage must have been the only reason for throttling before the first transfer.
const BEHIND_MIN: Duration = Duration::from_secs(5);

/// A leader that is cut off again soon after a transfer waits for twice this time. If entries pass between no two
/// members, leadership would otherwise circle, and each member would look healthy most of the time.
const CUT_OFF_AGAIN_MIN: Duration = Duration::from_secs(4);

/// For how many times [`Timeouts::silence`](crate::Timeouts::silence) a follower's report that it is cut off counts. If
/// only its large requests fail, each new connection works until the next of them, so followers report in turns.
const CUT_OFF_MEMORY: u32 = 4;

/// Flushes that take this long count as a distance of this length.
const SLOW_FLUSH: Duration = Duration::from_millis(15);

/// A transfer of leadership because of a problem of the leader.
struct Handover {
    target: u64,
    reason: Problem,
}

/// Does a leader's duties, and remembers what they need between checks.
struct Supervisor {
    engine: Arc<Engine>,
    health: Arc<HealthMonitor>,
    commits: Progress,
    /// How long the flush in progress has taken while this process ran.
    unwritten_for: Duration,
    /// The voters that are healthier than this leader.
    healthier: Candidates,
    /// The voters that could take over while too many followers are cut off from this leader.
    better_connected: Candidates,
    /// When each voter last reported that it is cut off from this leader.
    cut_off_at: BTreeMap<u64, Instant>,
    /// The voters that could take over while this leader is cut off.
    connected: Candidates,
    /// The voters whose storage is ahead of this leader's.
    faster: Candidates,
    /// The earliest time for the next [`Handover`]. Each gets an election timeout to succeed.
    next_handover_at: Instant,
}

/// Does a leader's duties four times per election timeout.
pub(crate) async fn supervise(health: Arc<HealthMonitor>) {
    let timeout = health.engine.election_timeout();
    let mut supervisor = Supervisor {
        engine: Arc::clone(&health.engine),
        health,
        commits: Progress::new(clock::now()),
        unwritten_for: Duration::ZERO,
        healthier: Candidates::new(STABLE_MIN),
        better_connected: Candidates::new(timeout / 2),
        cut_off_at: BTreeMap::new(),
        connected: Candidates::new(CUT_OFF_AGAIN_MIN),
        faster: Candidates::new(BEHIND_MIN),
        next_handover_at: clock::now(),
    };
    let interval = timeout / 4;
    loop {
        tokio::time::sleep(interval).await;
        supervisor.check(clock::now(), interval).await;
    }
}

impl Supervisor {
    async fn check(&mut self, now: Instant, interval: Duration) {
        let flushes = self.engine.replica.log.flush_times();
        self.unwritten_for = flushes.count_wait(self.unwritten_for, interval);
        let last = self.engine.replica.log.last_index();
        let uncommitted_for =
            self.commits.stuck_for(Some(self.engine.committed_index()), last, now);
        self.health.has_failed_as_leader.store(self.has_failed_as_leader(now), Relaxed);
        if !self.health.view.is_leader() {
            return self.reset(now);
        }
        let voters = Voters::of(&self.engine);
        self.brief(&voters);
        self.extend_clock(&voters, uncommitted_for, now);
        if let Some(target) = self.choose_successor(&voters, now) {
            debug_assert!(
                voters.ranked.iter().any(|it| it.id == target && it.reach.to_majority.is_some()),
                "a leader hands over only to a voter that reaches a majority"
            );
            // Do not wait for the result. This member cannot save its vote until its disk works again.
            self.health.elections.begin_transfer(target).await;
        }
    }

    /// Whether this member has handed over because of a problem that only a leader shows, and the back-off still lasts.
    /// If it took the leadership back now, it would keep it for twice as long before the next handover.
    fn has_failed_as_leader(&self, now: Instant) -> bool {
        let handovers = [&self.connected, &self.better_connected, &self.faster];
        handovers.iter().any(|candidates| candidates.is_backing_off(now))
    }

    /// Forgets what holds only while this member leads.
    fn reset(&mut self, now: Instant) {
        self.engine.replica.clock.run_until(None, now);
        let exchange = self.engine.peers.health();
        exchange.set_briefings(self.engine.member_id, BTreeMap::new());
        exchange.set_followers(Vec::new(), 0);
        self.healthier.clear();
        self.better_connected.clear();
        self.cut_off_at.clear();
        self.connected.clear();
        self.faster.clear();
    }

    /// Prepares the briefings for the next heartbeats.
    fn brief(&self, voters: &Voters) {
        let Engine { peers, member_id, .. } = &*self.engine;
        let distances = peers.distances();
        let mut to_majority = voters.majority_time(|voter| distances.to(voter.id));
        // On slow disks, the log batches entries by itself, and waiting before it would add flushes to each request.
        if voters.majority_time(|voter| voter.report.flush) >= SLOW_FLUSH {
            to_majority = to_majority.max(SLOW_FLUSH);
        }
        // A member that installs a snapshot has more data than it reports, and would seem to be full.
        let healthy = voters.ranked.iter().filter(|voter| voter.report.problem.is_none());
        let capacities: Vec<Capacity> = healthy.map(|voter| voter.report.capacity).collect();
        let capacity = Capacity::of_all(&capacities);

        let mut briefings = BTreeMap::new();
        for member in self.engine.members() {
            // Without another voter, the member has nothing to compare itself with.
            let Some(best) = voters.healthiest_besides(member.id) else { continue };
            let is_spare =
                voters.is_settled && voters.have_majority_without(member.id, Problem::DiskFull);
            let distance = distances.to(member.id).max(to_majority);
            briefings.insert(member.id, Briefing { best, is_spare, distance, capacity });
        }
        let followers: Vec<u64> = voters.successors(*member_id).map(|voter| voter.id).collect();
        peers.health().set_succession(Succession {
            lacks_majority: !self.health.view.has_leader()
                || self.health.status().has(Problem::CutOff),
            order: followers.clone(),
            favorites: voters.favorites(*member_id).count(),
            cut_off: peers
                .others()
                .into_iter()
                .filter(|id| peers.gets_only_heartbeats(*id))
                .collect(),
        });
        peers.health().set_briefings(*member_id, briefings);
        peers.health().set_followers(followers, voters.followers_needed());
    }

    /// Lets the cluster clock run on for a grace period, provided that clients can renew their leases.
    fn extend_clock(&self, voters: &Voters, uncommitted_for: Duration, now: Instant) {
        let grace = (self.engine.election_timeout() / 2).max(CLOCK_GRACE_MIN);
        // Slow commits are no outage. A clock that paused during each of them would never be confirmed.
        let commit_time = 2 * voters.majority_time(|voter| voter.report.flush);
        let accepts_renewals = self.health.view.has_leader()
            && !self.health.status().has(Problem::Stalled)
            && !self.health.status().has(Problem::CutOff)
            && uncommitted_for < grace + commit_time;
        let clock = &self.engine.replica.clock;
        // A new leader's clock has no limit yet. It gets one in any case, or it could never pause.
        if accepts_renewals || !clock.is_limited() {
            clock.run_until(Some(now + grace), now);
        }
    }

    /// The voter that should take over `now`, if any. Logs the reason.
    fn choose_successor(&mut self, voters: &Voters, now: Instant) -> Option<u64> {
        if now >= self.next_handover_at
            && let Some(Handover { target, reason }) = self.handover(voters, now)
        {
            self.next_handover_at = now + self.engine.election_timeout();
            if matches!(reason, Problem::Stalled | Problem::LogHangs) {
                self.engine.peers.metrics().heartbeat_failures.fetch_add(1, Relaxed);
            }
            if reason == Problem::CutOff {
                // This member has the longest log, so it would win the next election if the transfer is slow.
                self.health.elections.campaigns.postpone(3 * self.engine.election_timeout());
            }
            tracing::warn!(to = format!("{target:x}"), "{reason}; transferring leadership");
            return Some(target);
        }
        let cut_off = self.count_cut_off(voters, now);
        let better_connected = better_connected(voters, &self.engine, cut_off);
        if let Some(target) = self.better_connected.choose(&better_connected, now) {
            tracing::warn!(
                to = format!("{target:x}"),
                "the calls of a majority to this member fail; transferring leadership"
            );
            return Some(target);
        }
        let backlog_bytes = self.engine.replica.state.backlog_bytes();
        let faster = faster_majority(voters, self.engine.member_id, backlog_bytes);
        let target = self.faster.choose(&faster, now)?;
        let to = format!("{target:x}");
        tracing::warn!(to, "this member's storage is behind; transferring leadership");
        Some(target)
    }

    /// How many voters have recently been cut off from this leader; 0 unless one still is `now`.
    fn count_cut_off(&mut self, voters: &Voters, now: Instant) -> usize {
        let memory = CUT_OFF_MEMORY * self.engine.peers.timeouts().silence();
        let is_voter = |id: &u64| voters.ranked.iter().any(|voter| voter.id == *id);
        self.cut_off_at.retain(|id, at| is_voter(id) && now < *at + memory);
        let reporting = voters.ranked.iter().filter(|voter| voter.report.is_cut_off);
        self.cut_off_at.extend(reporting.clone().map(|voter| (voter.id, now)));
        if reporting.count() == 0 { 0 } else { self.cut_off_at.len() }
    }

    /// The handover that a problem of this leader calls for `now`.
    fn handover(&mut self, voters: &Voters, now: Instant) -> Option<Handover> {
        let me = self.engine.member_id;
        let timeout = self.engine.election_timeout();
        let OwnHealth { report: own, waited } = self.engine.peers.health().own();
        // A leader's log gets only one election timeout, because every renewal depends on it.
        let log_hangs = self.unwritten_for >= timeout + 2 * own.flush;
        let problem = if own.is_cut_off {
            Some(Problem::CutOff)
        } else if log_hangs {
            Some(Problem::LogHangs)
        } else {
            own.problem
        };
        let Some(reason) = problem else {
            self.healthier.clear();
            self.connected.clear();
            return None;
        };

        // A successor whose majority needs this member's log would be just as slow.
        let can_bypass_log = voters.have_majority_without(me, Problem::LogHangs);
        let is_fit = |other: &Report| {
            other.is_milder_than(reason) && other.delay < timeout + 3 * other.flush
        };
        let is_better = |other: &Report| match reason {
            // A transfer solves neither of these.
            Problem::Joining | Problem::NoLeader => false,
            Problem::LogHangs => {
                can_bypass_log
                    && !own.is_healthier_than(other)
                    && other.outpaces(self.unwritten_for)
            }
            Problem::Stalled => other.outpaces(waited),
            Problem::SlowDisk => {
                can_bypass_log && other.has_faster_disk(own.flush) && is_fit(other)
            }
            Problem::DiskFull | Problem::Corrupt | Problem::Damaged => is_fit(other),
            // Such a leader has stepped down already; see `divergence.rs`.
            Problem::Diverged => false,
            // The followers of such a leader stall or report no leader through no fault of their own.
            Problem::CutOff => other.is_milder_than(Problem::LogHangs),
        };
        let can_win = |voter: &Voter| match reason {
            // A leader that cannot save its vote, or has entries that it cannot send, will not vote for the successor.
            Problem::LogHangs | Problem::CutOff => {
                is_near(&self.engine, voter.reach.without_leader)
            }
            _ => voter.can_take_over(),
        };
        let mut better: Vec<Voter> = voters
            .successors(me)
            .filter(|voter| can_win(voter) && is_better(&voter.report))
            .collect();
        if reason == Problem::SlowDisk
            && !better.first().is_some_and(|best| commits_sooner(voters, best, &own))
        {
            better.clear();
        }
        let ids: Vec<u64> = better.iter().map(|voter| voter.id).collect();
        // A leader that can still serve waits until another voter has been better for a while.
        let target = match reason {
            Problem::CutOff => self.connected.choose_urgently(readiest(&better).as_slice(), now)?,
            _ if reason.is_severe() => readiest(&better)?,
            _ => self.healthier.choose(&ids, now)?,
        };
        // Without a majority, no member can take over.
        self.health.view.majority_responds().then_some(Handover { target, reason })
    }
}

/// Whether `successor` would commit clearly sooner than the `leader` with its slow disk. The successor has to bypass that
/// disk, so its majority may be further away.
fn commits_sooner(voters: &Voters, successor: &Voter, leader: &Report) -> bool {
    let Some(distance) = successor.reach.without_leader else { return false };
    let flush = voters.majority_time(|voter| voter.report.flush);
    is_clearly_faster(distance + flush, leader.flush)
}

/// The healthy successors of this leader, if some voters are `cut_off` from it and the remaining ones are not a majority.
fn better_connected(voters: &Voters, engine: &Engine, cut_off: usize) -> Vec<u64> {
    let serving = voters.ranked.len() - cut_off;
    if !voters.is_settled || serving > voters.followers_needed() || cut_off == 0 {
        return Vec::new();
    }
    let is_fit = |voter: &Voter| {
        voter.can_take_over()
            && voter.report.is_milder_than(Problem::Joining)
            && is_near(engine, voter.reach.to_majority)
    };
    voters.successors(engine.member_id).filter(is_fit).map(|voter| voter.id).collect()
}

/// Whether a successor at this `distance` from a majority could renew its lease. Otherwise it would refuse all writes.
fn is_near(engine: &Engine, distance: Option<Duration>) -> bool {
    distance.is_some_and(|distance| distance < engine.options.leader_lease())
}

/// The healthy voters whose storage keeps up while that of the `leader`, with `backlog_bytes`, throttles writes,
/// provided that they are a majority. Throttling keeps such a leader from stalling, even if its storage hangs.
fn faster_majority(voters: &Voters, leader: u64, backlog_bytes: usize) -> Vec<u64> {
    let limit = limits::STORAGE_BACKLOG_BYTES_MAX;
    if backlog_bytes < limit / 2 {
        return Vec::new();
    }
    // A member that has not reported yet has no flush time.
    let keeps_up = |report: &Report| {
        report.problem.is_none() && !report.flush.is_zero() && report.backlog_bytes < limit / 8
    };
    let faster =
        voters.successors(leader).filter(|voter| voter.can_take_over() && keeps_up(&voter.report));
    let ids: Vec<u64> = faster.map(|voter| voter.id).collect();
    if voters.is_settled_majority(&ids) { ids } else { Vec::new() }
}
