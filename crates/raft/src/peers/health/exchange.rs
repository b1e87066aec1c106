//! The exchange of health between members, in the metadata of heartbeats.
//!
//! A follower attaches its [`Report`] to each response. The leader attaches a [`Briefing`] to each request, which
//! describes the rest of the cluster from that follower's point of view. Both are lists of numbers, to which later
//! releases may append. A briefing comes with the [`Succession`].

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_tasks::clock;
use tonic::metadata::MetadataMap;

use super::capacity::Capacity;
use super::status::Problem;
use super::succession::{Reach, Succession};

const KEY: &str = "quorate-health";
const SUCCESSION_KEY: &str = "quorate-succession";

/// A disk is much slower than another if its flushes take this many times as long, and [`SLOW_MARGIN`] longer.
const SLOW_FACTOR: u32 = 4;
const SLOW_MARGIN: Duration = Duration::from_millis(20);

/// What a member tells the leader about its health.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Report {
    /// The worst problem other than [`Problem::CutOff`].
    pub(crate) problem: Option<Problem>,
    /// The typical duration of a flush of the log; zero if it is unknown.
    pub(crate) flush: Duration,
    /// The longest time that an entry has recently waited to be flushed or applied.
    pub(crate) delay: Duration,
    /// See [`Problem::CutOff`]. The fault may be the leader's, so it does not make the member a worse successor.
    pub(crate) is_cut_off: bool,
    pub(crate) capacity: Capacity,
    /// What the storage has yet to write.
    pub(crate) backlog_bytes: usize,
    /// Whether the member's `--quorate-preferred-leaders` names it, and it is fit to lead.
    pub(crate) is_preferred: bool,
    /// `None` until the member has reported it.
    pub(crate) reach: Option<Reach>,
}

impl Report {
    /// 0 for a healthy member, and otherwise the number of its worst problem. Higher is worse.
    pub(crate) fn severity(&self) -> u8 {
        self.problem.map_or(0, |problem| problem as u8)
    }

    /// Whether this member is healthy, or has only problems that are milder than `limit`.
    pub(crate) fn is_milder_than(&self, limit: Problem) -> bool {
        self.problem.is_none_or(|problem| problem < limit)
    }

    /// See [`Problem::Diverged`].
    pub(crate) fn is_taken_out(&self) -> bool {
        self.problem == Some(Problem::Diverged)
    }

    /// Whether `other` has a problem that is worse than any of this member's.
    pub(crate) fn is_healthier_than(&self, other: &Report) -> bool {
        self.severity() < other.severity()
    }

    /// Whether this member is clearly better than one on which an entry has been waiting for `waited`. The margin keeps
    /// equally slow members from looking better to each other in turn.
    pub(crate) fn outpaces(&self, waited: Duration) -> bool {
        self.is_milder_than(Problem::NoLeader) && 3 * self.delay.max(2 * self.flush) < waited
    }

    /// Whether this member's disk is known to be much faster than one that takes `flush`.
    pub(crate) fn has_faster_disk(&self, flush: Duration) -> bool {
        !self.flush.is_zero() && flush > (self.flush * SLOW_FACTOR).max(self.flush + SLOW_MARGIN)
    }

    /// Whether this member's disk may be the reason why it has not acknowledged entries for `time`.
    pub(crate) fn may_wait_for_disk(&self, time: Duration) -> bool {
        // It may not have reported anything yet.
        let is_unknown = self.reach.is_none();
        let is_waiting = match self.problem {
            Some(Problem::DiskFull | Problem::LogHangs) => true,
            // Its delay may be that of committed entries which it has not received.
            Some(Problem::Stalled) => false,
            _ => self.delay >= time,
        };
        is_unknown || is_waiting || 2 * self.flush >= time
    }

    /// The part of a flush that is not mere noise.
    pub(crate) fn flush_excess(&self) -> Duration {
        self.flush.saturating_sub(SLOW_MARGIN)
    }

    /// A key that sorts healthier members first. It ignores differences that are probably noise.
    pub(crate) fn health_order(&self) -> impl Ord + use<> {
        // A flush below the margin has the class `None`, which sorts first.
        let flush_class = (self.flush.as_millis() / SLOW_MARGIN.as_millis()).checked_ilog2();
        (self.severity(), self.delay.as_secs(), self.flush.is_zero(), flush_class)
    }

    fn encode(&self) -> String {
        let problem = self.severity();
        let is_cut_off = u8::from(self.is_cut_off);
        format!(
            "{problem},{},{},{is_cut_off},{},{},{},{}",
            self.flush.as_micros(),
            self.delay.as_millis(),
            self.capacity.encode(),
            self.backlog_bytes,
            u8::from(self.is_preferred),
            self.reach.as_ref().map(Reach::encode).unwrap_or_default()
        )
    }

    fn decode(numbers: &mut impl Iterator<Item = u64>) -> Option<Report> {
        // An unknown problem counts as the worst one that may pass by itself.
        let number = numbers.next()?;
        let known = Problem::ALL.into_iter().find(|problem| *problem as u64 == number);
        let problem = known.or((number > 0).then_some(Problem::LogHangs));
        let flush = Duration::from_micros(numbers.next()?);
        let delay = Duration::from_millis(numbers.next()?);
        let is_cut_off = numbers.next()? == 1;
        let capacity = Capacity::decode(numbers);
        let backlog_bytes = numbers.next().unwrap_or(0) as usize;
        let is_preferred = numbers.next() == Some(1);
        let reach = Reach::decode(numbers);
        Some(Report {
            problem,
            flush,
            delay,
            is_cut_off,
            capacity,
            backlog_bytes,
            is_preferred,
            reach,
        })
    }
}

/// The result of this member's last health check.
pub(crate) struct OwnHealth {
    pub(crate) report: Report,
    /// How long the oldest entry had been waiting.
    pub(crate) waited: Duration,
}

/// What the leader tells a member about the others.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Briefing {
    /// The report of the healthiest other voter.
    pub(crate) best: Report,
    /// Whether the healthy voters are a majority without this member.
    pub(crate) is_spare: bool,
    /// The longest round trip on the way of this member's requests: to the leader, or from there to a majority.
    /// Slow disks count as a distance, too.
    pub(crate) distance: Duration,
    /// What the healthy voters have room for.
    pub(crate) capacity: Capacity,
}

/// The reports and briefings that this member sends, and those that it has received.
#[derive(Debug, Default)]
pub(crate) struct HealthExchange(Mutex<Inner>);

#[derive(Debug, Default)]
struct Inner {
    own: Report,
    /// How long the oldest entry had been waiting at the last check.
    waited: Duration,
    reports: BTreeMap<u64, Report>,
    /// On the leader, the other voters that respond, and how many of them a majority needs.
    followers: Vec<u64>,
    followers_needed: usize,
    to_send: BTreeMap<u64, Briefing>,
    received: Option<ReceivedBriefing>,
    /// The succession that belongs to the last briefing, which a leader gives itself.
    succession: Option<Succession>,
}

#[derive(Debug, Clone, Copy)]
struct ReceivedBriefing {
    briefing: Briefing,
    at: Instant,
}

impl HealthExchange {
    pub(crate) fn own(&self) -> OwnHealth {
        let inner = self.0.lock();
        OwnHealth { report: inner.own, waited: inner.waited }
    }

    /// Sets what the health check determines: all but the reach and the capacity.
    pub(crate) fn set_own(&self, own: Report, waited: Duration) {
        let mut inner = self.0.lock();
        inner.own = Report { reach: inner.own.reach, capacity: inner.own.capacity, ..own };
        inner.waited = waited;
    }

    pub(crate) fn set_capacity(&self, capacity: Capacity) {
        self.0.lock().own.capacity = capacity;
    }

    pub(crate) fn set_reach(&self, reach: Reach) {
        self.0.lock().own.reach = Some(reach);
    }

    pub(crate) fn set_succession(&self, succession: Succession) {
        self.0.lock().succession = Some(succession);
    }

    /// The succession of the last briefing, if there was one.
    pub(crate) fn succession(&self) -> Option<Succession> {
        self.0.lock().succession.clone()
    }

    /// When this member was last briefed.
    pub(crate) fn briefed_at(&self) -> Option<Instant> {
        Some(self.0.lock().received?.at)
    }

    /// The last report of `follower`. It is current if the follower responds to this leader's heartbeats.
    pub(crate) fn report_of(&self, follower: u64) -> Report {
        self.0.lock().reports.get(&follower).copied().unwrap_or_default()
    }

    /// This member's briefing, unless it is older than `age_max`.
    pub(crate) fn briefing(&self, age_max: Duration) -> Option<Briefing> {
        let ReceivedBriefing { briefing, at } = self.0.lock().received?;
        (clock::now() <= at + age_max).then_some(briefing)
    }

    /// Sets the briefings of all members, including this member, `me`. There are none unless it leads.
    pub(crate) fn set_briefings(&self, me: u64, briefings: BTreeMap<u64, Briefing>) {
        let mut inner = self.0.lock();
        // A leader briefs itself. A follower keeps the briefing that its leader has sent.
        if let Some(&briefing) = briefings.get(&me) {
            inner.received = Some(ReceivedBriefing { briefing, at: clock::now() });
        }
        inner.to_send = briefings;
    }

    pub(crate) fn set_followers(&self, followers: Vec<u64>, needed: usize) {
        let mut inner = self.0.lock();
        inner.followers = followers;
        inner.followers_needed = needed;
    }

    /// The longest backlog among the followers of the leader's best majority; 0 on other members.
    pub(crate) fn majority_backlog_bytes(&self) -> usize {
        let Inner { followers, followers_needed, reports, .. } = &*self.0.lock();
        let all =
            || followers.iter().map(|id| reports.get(id).map_or(0, |report| report.backlog_bytes));
        let suffices =
            |max: &usize| all().filter(|bytes| bytes <= max).count() >= *followers_needed;
        all().filter(suffices).min().unwrap_or(0)
    }

    /// Forgets a member that was removed.
    pub(crate) fn remove(&self, member: u64) {
        self.0.lock().reports.remove(&member);
    }

    /// Adds the briefing of `follower` to a request.
    pub(crate) fn write_briefing(&self, follower: u64, metadata: &mut MetadataMap) {
        let inner = self.0.lock();
        if let (Some(briefing), Some(succession)) =
            (inner.to_send.get(&follower), &inner.succession)
        {
            metadata.insert(SUCCESSION_KEY, succession.encode().parse().expect("it is ASCII"));
            let is_spare = u8::from(briefing.is_spare);
            let distance = briefing.distance.as_micros();
            let capacity = briefing.capacity.encode();
            let best = briefing.best.encode();
            write(metadata, &format!("{is_spare},{distance},{capacity},{best}"));
        }
    }

    /// Records the briefing in a leader's request.
    pub(crate) fn read_briefing(&self, metadata: &MetadataMap) {
        let mut numbers = read(metadata);
        let is_spare = numbers.next() == Some(1);
        let distance = Duration::from_micros(numbers.next().unwrap_or(0));
        let capacity = Capacity::decode(&mut numbers);
        let succession = metadata.get(SUCCESSION_KEY).and_then(|value| value.to_str().ok());
        let mut inner = self.0.lock();
        inner.succession = succession.and_then(Succession::decode);
        if let Some(best) = Report::decode(&mut numbers) {
            let briefing = Briefing { best, is_spare, distance, capacity };
            inner.received = Some(ReceivedBriefing { briefing, at: clock::now() });
        }
    }

    /// Adds this member's report to a response. The backlog changes too fast to be taken from the last check.
    pub(crate) fn write_report(&self, backlog_bytes: usize, metadata: &mut MetadataMap) {
        write(metadata, &Report { backlog_bytes, ..self.0.lock().own }.encode());
    }

    /// Records the report in a response of `follower`.
    pub(crate) fn read_report(&self, follower: u64, metadata: &MetadataMap) {
        let report = Report::decode(&mut read(metadata)).unwrap_or_default();
        self.0.lock().reports.insert(follower, report);
    }
}

/// Whether the leader that has sent `metadata` has a majority. `None` if the call has no briefing, as from a leader
/// that has just been elected.
pub(crate) fn reports_majority(metadata: &MetadataMap) -> Option<bool> {
    let succession = metadata.get(SUCCESSION_KEY).and_then(|value| value.to_str().ok());
    succession.and_then(Succession::decode).map(|succession| !succession.lacks_majority)
}

fn write(metadata: &mut MetadataMap, numbers: &str) {
    metadata.insert(KEY, numbers.parse().expect("digits and commas are ASCII"));
}

fn read(metadata: &MetadataMap) -> impl Iterator<Item = u64> {
    let text = metadata.get(KEY).and_then(|value| value.to_str().ok()).unwrap_or_default();
    // The bound keeps computations with the durations from overflowing.
    text.split(',').map_while(|number| Some(number.parse::<u64>().ok()?.min(u32::MAX.into())))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn reports_of_other_releases_are_understood() {
        let exchange = HealthExchange::default();
        let received = |metadata: &MetadataMap| {
            exchange.read_report(2, metadata);
            exchange.report_of(2)
        };
        let mut metadata = MetadataMap::new();
        let reach = Reach { to_majority: Some(30 * MS), without_leader: None };
        exchange.set_reach(reach);
        let reported = Problem::ALL.into_iter().filter(|problem| *problem != Problem::CutOff);
        for problem in reported.map(Some).chain([None]) {
            let report = Report {
                problem,
                flush: 2 * MS,
                delay: 250 * MS,
                is_preferred: true,
                reach: Some(reach),
                ..Report::default()
            };
            exchange.set_own(report, Duration::ZERO);
            exchange.write_report(0, &mut metadata);
            assert_eq!(received(&metadata), report);
        }
        write(&mut metadata, "99,1000,1,1,1,2,3,4,7");
        let capacity = Capacity { data_bytes: 1024, memory_bytes: 2048, disk_bytes: 3072 };
        assert_eq!(
            received(&metadata),
            Report {
                problem: Some(Problem::LogHangs),
                flush: MS,
                delay: MS,
                is_cut_off: true,
                capacity,
                backlog_bytes: 4,
                ..Report::default()
            }
        );
        assert_eq!(received(&MetadataMap::new()), Report::default());
    }

    /// The sample of a released text format.
    fn released(name: &str) -> &'static str {
        let fixture = include_str!("../../../../../tests/fixtures/format-2/wire.txt");
        fixture.lines().find_map(|line| line.strip_prefix(name)).unwrap().trim_start()
    }

    #[test]
    fn released_texts_are_written_and_read() {
        let capacity = Capacity { data_bytes: 1 << 20, memory_bytes: 2 << 20, disk_bytes: 3 << 20 };
        let best = Report {
            problem: Some(Problem::DiskFull),
            flush: Duration::from_micros(1500),
            delay: 250 * MS,
            is_cut_off: true,
            capacity,
            backlog_bytes: 4096,
            is_preferred: true,
            reach: Some(Reach { to_majority: Some(30 * MS), without_leader: None }),
        };
        assert_eq!(best.encode(), released("metadata_report"));
        let briefing = Briefing { best, is_spare: true, distance: 20 * MS, capacity };
        let succession = Succession {
            lacks_majority: true,
            order: vec![u64::MAX, 7],
            favorites: 1,
            cut_off: vec![8, 9],
        };
        let leader = HealthExchange::default();
        leader.set_succession(succession.clone());
        leader.set_briefings(1, BTreeMap::from([(2, briefing)]));
        let mut metadata = MetadataMap::new();
        leader.write_briefing(2, &mut metadata);
        assert_eq!(metadata.get(KEY).unwrap(), released("metadata_briefing"));
        assert_eq!(metadata.get(SUCCESSION_KEY).unwrap(), released("metadata_succession"));
        let follower = HealthExchange::default();
        follower.read_briefing(&metadata);
        assert_eq!(follower.briefing(1000 * MS), Some(briefing));
        assert_eq!(follower.succession(), Some(succession));
    }

    #[test]
    fn only_a_clearly_faster_member_is_better() {
        let with =
            |flush, delay| Report { flush: MS * flush, delay: MS * delay, ..Report::default() };
        assert!(with(2, 0).has_faster_disk(100 * MS));
        assert!(!with(1, 0).has_faster_disk(15 * MS), "clients hardly notice the difference");
        assert!(!with(50, 0).has_faster_disk(100 * MS));
        assert!(!Report::default().has_faster_disk(100 * MS), "its disk is unknown");
        assert!(Report::default().outpaces(1000 * MS));
        assert!(!with(1300, 0).outpaces(6500 * MS), "a new segment takes several flushes");
        assert!(!with(2, 2750).outpaces(3000 * MS), "it is about to stall, too");
    }
}
