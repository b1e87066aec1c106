//! [`Voters`]: the voters as their leader sees them, ranked by how fit they are to succeed it.
//!
//! This is the only ranking. A leader follows it when it hands over or stops, and sends it to its followers for a
//! failover. Health comes first, then `--quorate-preferred-leaders`, then the expected time of a commit.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;

use crate::engine::{Engine, last_acknowledged};
use crate::peers::health::{Problem, Reach, Report};
use crate::types::LogId;

/// A commit is clearly faster than another if the other takes half as long again, plus this margin.
const FASTER_MARGIN: Duration = Duration::from_millis(3);

/// Whether a commit that takes `time` is faster than one that takes `other`, by more than noise.
pub(crate) fn is_clearly_faster(time: Duration, other: Duration) -> bool {
    time * 3 / 2 + FASTER_MARGIN < other
}

/// The best of the `ranked` voters for an immediate transfer: among equals, the one with the least to catch up on.
pub(crate) fn readiest(ranked: &[Voter]) -> Option<u64> {
    let first = ranked.first()?;
    let equals = ranked.iter().filter(|voter| !first.outranks(voter));
    Some(equals.max_by_key(|voter| (voter.acknowledged, voter.id))?.id)
}

/// A voter that responds, with its last health report.
#[derive(Clone, Copy)]
pub(crate) struct Voter {
    pub(crate) id: u64,
    pub(crate) report: Report,
    pub(crate) reach: Reach,
    acknowledged: Option<LogId>,
    delivery: Delivery,
}

/// What becomes of the leader's entries on their way to a voter.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Delivery {
    /// They arrive, however slowly: a large entry takes long on a thin link.
    Works,
    /// They are not acknowledged, and the voter's disk may be the reason.
    WaitsForDisk,
    /// A link is down, or the last attempt has failed.
    Fails,
}

impl Delivery {
    /// The delivery to `voter`, which has sent `report`. It `is_behind` if it has not acknowledged the last entry.
    fn to(engine: &Engine, voter: u64, is_behind: bool, report: &Report) -> Delivery {
        let peers = &engine.peers;
        if voter == engine.member_id {
            return Delivery::Works;
        }
        if !peers.can_replicate_to(voter) {
            return Delivery::Fails;
        }
        // A connection that carries nothing is closed within this time. So an attempt that lasts longer makes progress.
        let attempt_time = 2 * peers.timeouts().silence() + engine.election_timeout();
        if !(is_behind && peers.has_failed_delivery(voter, attempt_time)) {
            return Delivery::Works;
        }
        if report.may_wait_for_disk(peers.timeouts().call()) {
            Delivery::WaitsForDisk
        } else {
            Delivery::Fails
        }
    }
}

/// What counts before the time of a commit, in the order of importance. Less is better.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Drawbacks {
    is_taken_out: bool,
    reaches_no_majority: bool,
    needs_the_leader: bool,
    misses_entries: bool,
    severity: u8,
    delay_half_seconds: u128,
    is_not_preferred: bool,
    has_unknown_disk: bool,
}

impl Voter {
    /// Whether the voter can receive the leader's last entries, win an election, and replicate its own.
    pub(crate) fn can_take_over(&self) -> bool {
        self.delivery == Delivery::Works
            && self.reach.to_majority.is_some()
            && !self.report.is_taken_out()
    }

    fn outranks(&self, other: &Voter) -> bool {
        if self.drawbacks() != other.drawbacks() {
            return self.drawbacks() < other.drawbacks();
        }
        is_clearly_faster(self.commit_time(), other.commit_time())
    }

    fn drawbacks(&self) -> Drawbacks {
        Drawbacks {
            is_taken_out: self.report.is_taken_out(),
            reaches_no_majority: self.reach.to_majority.is_none(),
            needs_the_leader: self.reach.without_leader.is_none(),
            misses_entries: self.delivery != Delivery::Works,
            severity: self.report.severity(),
            delay_half_seconds: self.report.delay.as_millis() / 500,
            is_not_preferred: !self.report.is_preferred,
            has_unknown_disk: self.report.flush.is_zero(),
        }
    }

    /// The time of a commit under this voter once the current leader has recovered, because nothing moves the
    /// leadership back then.
    fn commit_time(&self) -> Duration {
        self.reach.to_majority.unwrap_or_default() + self.report.flush_excess()
    }
}

/// The voters as their leader sees them.
pub(crate) struct Voters {
    /// Two sets while the membership changes: the old voters and the new ones.
    pub(super) sets: Vec<BTreeSet<u64>>,
    /// Whether no change of the voters is in progress.
    pub(crate) is_settled: bool,
    /// The voters that respond, including the leader. The best successors come first.
    pub(crate) ranked: Vec<Voter>,
}

impl Voters {
    /// The current view of the leader that runs `engine`.
    pub(crate) fn of(engine: &Engine) -> Voters {
        let metrics = engine.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = &metrics.membership_config;
        let sets = membership.get_joint_config().clone();
        let exchange = engine.peers.health();
        let mut ranked = Vec::new();
        for id in engine.responding_members(&metrics) {
            let is_voter = sets.iter().any(|voters| voters.contains(&id));
            // A crash shows in a failed call long before the last response is too old.
            if !is_voter || engine.peers.is_unreachable(id) {
                continue;
            }
            let report =
                if id == engine.member_id { exchange.own().report } else { exchange.report_of(id) };
            // Until it reports its reach, assume that a majority is as far from it as this leader is.
            let distance = Some(engine.peers.distances().to(id));
            let reach =
                report.reach.unwrap_or(Reach { to_majority: distance, without_leader: distance });
            let acknowledged = last_acknowledged(&metrics, id);
            let is_behind = acknowledged.map(|entry| entry.index) != metrics.last_log_index;
            let delivery = Delivery::to(engine, id, is_behind, &report);
            ranked.push(Voter { id, report, reach, acknowledged, delivery });
        }
        let mut rivals = ranked.clone();
        rivals.retain(|voter| voter.id != engine.member_id);
        // Among equals, the highest id comes first, because it wins if both campaign in the same term.
        ranked.sort_by_key(|voter| {
            (rivals.iter().filter(|rival| rival.outranks(voter)).count(), Reverse(voter.id))
        });
        let is_settled =
            sets.len() == 1 && membership.log_id() == metrics.committed_membership_config.log_id();
        Voters { sets, is_settled, ranked }
    }

    /// The voters that could take over from `member`, best first. A voter that is being removed should not lead.
    pub(crate) fn successors(&self, member: u64) -> impl Iterator<Item = Voter> {
        let stays = |id| self.sets.last().is_some_and(|voters| voters.contains(&id));
        self.ranked.iter().copied().filter(move |voter| voter.id != member && stays(voter.id))
    }

    /// The best successor of `member`, and those that are just as good.
    pub(crate) fn favorites(&self, member: u64) -> impl Iterator<Item = Voter> {
        let is_favorite =
            move |voter: &Voter| !self.successors(member).any(|rival| rival.outranks(voter));
        self.successors(member).take_while(is_favorite)
    }

    /// The report of the healthiest voter besides `member`.
    pub(crate) fn healthiest_besides(&self, member: u64) -> Option<Report> {
        self.successors(member).map(|voter| voter.report).min_by_key(Report::health_order)
    }

    /// How many followers the leader needs for a majority of the newest voters.
    pub(crate) fn followers_needed(&self) -> usize {
        self.sets.last().map_or(0, BTreeSet::len) / 2
    }

    /// Whether the voters `ids` are a majority, and no change of the voters is in progress.
    pub(crate) fn is_settled_majority(&self, ids: &[u64]) -> bool {
        self.is_settled && ids.len() > self.followers_needed()
    }

    /// Whether the voters whose problems are milder than `limit` are a majority without `member`.
    pub(crate) fn have_majority_without(&self, member: u64, limit: Problem) -> bool {
        self.sets.iter().all(|voters| {
            let counts = |voter: &&Voter| {
                voter.id != member
                    && voter.delivery == Delivery::Works
                    && voters.contains(&voter.id)
                    && voter.report.is_milder_than(limit)
            };
            self.ranked.iter().filter(counts).count() > voters.len() / 2
        })
    }

    /// Whether the leader's entries get to a majority, as far as the leader has seen.
    pub(crate) fn majority_gets_entries(&self) -> bool {
        self.sets.iter().all(|voters| {
            let counts =
                |voter: &&Voter| voters.contains(&voter.id) && voter.delivery != Delivery::Fails;
            self.ranked.iter().filter(counts).count() > voters.len() / 2
        })
    }

    /// The time within which the leader's majority does what takes each voter `time_of`; zero without a majority.
    pub(crate) fn majority_time(&self, time_of: impl Fn(&Voter) -> Duration) -> Duration {
        let mut times: Vec<Duration> = self.ranked.iter().map(time_of).collect();
        times.sort_unstable();
        times.get(self.followers_needed()).copied().unwrap_or_default()
    }
}
