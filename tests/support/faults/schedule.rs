//! The fault schedule, drawn from a seed, and its execution on a fleet.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;
use std::time::{Duration, Instant};

use fastrand::Rng;
use quorate_tasks::clock;

use super::fleet::Fleet;
use super::network::{Cut, LinkQuality};

/// A write counts as sent during a fault, rather than before the fault, if it is acknowledged at least this long after
/// the fault began.
const NOTICED_AFTER: Duration = Duration::from_millis(500);

/// All kinds of faults.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// kill -9 of the leader.
    KillLeader,
    /// kill -9 of another member.
    KillFollower,
    /// kill -9 of all members at once; they restart in random order.
    KillAll,
    /// SIGSTOP, then SIGCONT.
    Pause,
    /// SIGTERM and restart of each member in turn, in random order.
    Restarts,
    /// A partition between some members and the others.
    Split,
    /// As `Split`, but sending fails at once instead of timing out.
    SplitRefused,
    /// Packets from one member to some other members are dropped. The reverse direction still works.
    OneWay,
    /// Two members cannot reach each other; both reach the rest.
    Partial,
    /// A network link goes down and up several times.
    Flap,
    /// Packets of one member are delayed.
    Delay,
    /// Packets of one member are lost, duplicated and reordered.
    BadLink,
    /// The bandwidth of one member is low.
    SlowLink,
    /// The wall clock of one member jumps, and later jumps back.
    ClockJump,
    /// The disk of one member fills up.
    FullDisk,
    /// Flushes of one member are slow.
    SlowDisk,
}

impl Kind {
    /// All kinds that can be injected into a fleet.
    pub fn all(has_network: bool) -> Vec<Kind> {
        use Kind::*;
        let process = vec![KillLeader, KillFollower, KillAll, Pause, Restarts, ClockJump, SlowDisk];
        let rest = [Split, SplitRefused, OneWay, Partial, Flap, Delay, BadLink, SlowLink, FullDisk];
        let rest = if has_network { &rest[..] } else { &[] };
        process.into_iter().chain(rest.iter().copied()).collect()
    }

    /// Whether this fault leaves a majority of healthy members that can reach each other and their clients.
    pub fn leaves_majority(self) -> bool {
        self != Kind::KillAll
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Kind::KillLeader => "kill -9 of the leader",
            Kind::KillFollower => "kill -9 of a follower",
            Kind::KillAll => "kill -9 of all",
            Kind::Pause => "SIGSTOP and SIGCONT",
            Kind::Restarts => "graceful restart",
            Kind::Split => "partition, silent",
            Kind::SplitRefused => "partition, refused",
            Kind::OneWay => "one-way partition",
            Kind::Partial => "partial partition",
            Kind::Flap => "link out and in",
            Kind::Delay => "delay",
            Kind::BadLink => "loss and disorder",
            Kind::SlowLink => "slow link",
            Kind::ClockJump => "clock jump",
            Kind::FullDisk => "full disk",
            Kind::SlowDisk => "slow disk",
        })
    }
}

/// One fault of a schedule.
#[derive(Debug, Clone)]
pub struct Fault {
    pub kind: Kind,
    /// When the fault starts, relative to the start of the phase.
    at: Duration,
    /// The duration.
    lasts: Duration,
    /// The first affected member; `None` for the leader at that time.
    first: Option<usize>,
    /// All members, in a random order drawn for this fault.
    order: Vec<usize>,
    /// The severity, from 0 to 1.
    severity: f64,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let whom = self.first.map_or("leader".to_owned(), |first| format!("member {first}"));
        let at = self.at.as_secs_f64();
        let lasts = self.lasts.as_secs_f64();
        write!(f, "{at:.1}+{lasts:.1} s {} ({whom}, {:.2})", self.kind, self.severity)
    }
}

/// Draws the faults of one phase, so that each of `kinds` occurs within `span`.
pub fn plan(rng: &mut Rng, members: usize, kinds: &[Kind], span: Duration) -> Vec<Fault> {
    let mut faults = Vec::new();
    for &kind in kinds {
        let begin = span.mul_f64(0.4 * rng.f64() * f64::from(kinds.len() > 1));
        let lasts = (span - begin).mul_f64(0.5 + 0.5 * rng.f64());
        let mut order: Vec<usize> = (0..members).collect();
        rng.shuffle(&mut order);
        let hits_leader = kind == Kind::KillLeader || (kind != Kind::KillFollower && rng.bool());
        let first = (!hits_leader).then(|| order[0]);
        let fault = Fault { kind, at: begin, lasts, first, order, severity: rng.f64() };
        // Some kinds are a series of short faults.
        let pieces = match kind {
            Kind::Restarts => members,
            Kind::Flap => rng.usize(2..6),
            _ => 1,
        };
        let piece = lasts / u32::try_from(pieces).expect("few pieces");
        for number in 0..pieces {
            let mut part = fault.clone();
            part.at = begin + piece * u32::try_from(number).expect("few pieces");
            part.lasts = if pieces == 1 { lasts } else { piece / 2 };
            if kind == Kind::Restarts {
                part.first = Some(fault.order[number]);
            }
            faults.push(part);
        }
    }
    faults.sort_by_key(|fault| fault.at);
    faults
}

/// Ends a fault.
#[derive(Debug)]
enum Undo {
    Restart(Vec<usize>),
    Resume(usize),
    Join(Vec<(usize, usize)>),
    Reach(Vec<usize>),
    LinkUp(usize),
    Unthrottle(usize),
    Repair(usize),
    SetClock(usize),
    Free(usize),
    Fast(usize),
}

/// Injects scheduled faults into a fleet, and counts them.
#[derive(Debug)]
pub struct Nemesis {
    start: Instant,
    rng: Rng,
    /// The number of injected faults per kind.
    pub done: BTreeMap<Kind, usize>,
    /// The nemesis sets this flag to make the workload write a lot of data, so that a full disk has an effect.
    needs_bulk: Rc<Cell<bool>>,
}

impl Nemesis {
    /// A nemesis whose log lines show times since `start`.
    pub fn new(start: Instant, rng: Rng, needs_bulk: Rc<Cell<bool>>) -> Nemesis {
        Nemesis { start, rng, done: BTreeMap::new(), needs_bulk }
    }

    /// Prints a line with the current time.
    pub fn print(&self, text: impl fmt::Display) {
        eprintln!("{:8.2} s  {text}", (clock::now() - self.start).as_secs_f64());
    }

    /// Injects the faults of `plan`, each at its time, and undoes each after its duration.
    ///
    /// `goes_on` returns whether a write was acknowledged after a given time. If `goes_on` is given, each fault stays
    /// active until a write has succeeded despite the fault. Panics if no write succeeds within `outage_max`.
    pub async fn run(
        &mut self,
        fleet: &mut Fleet,
        plan: Vec<Fault>,
        goes_on: Option<&dyn Fn(Instant) -> bool>,
        outage_max: Duration,
    ) {
        let begin = clock::now();
        let mut undoes: Vec<(Duration, Undo)> = Vec::new();
        let mut plan = plan.into_iter().peekable();
        let mut begun_at = Duration::ZERO;
        loop {
            undoes.sort_by_key(|(at, _)| *at);
            let next_fault = plan.peek().map(|fault| fault.at);
            let next_undo = undoes.first().map(|(at, _)| *at);
            let Some(next) = next_fault.into_iter().chain(next_undo).min() else { return };
            tokio::time::sleep((begin + next).saturating_duration_since(clock::now())).await;
            fleet.check_exits();
            if next_undo == Some(next) {
                let (_, undo) = undoes.remove(0);
                if let Some(goes_on) = goes_on {
                    let since = clock::now().min(begin + begun_at + NOTICED_AFTER);
                    until(|| goes_on(since), since + outage_max).await;
                }
                self.print(format_args!("end: {undo:?}"));
                self.undo(fleet, undo).await;
            } else if let Some(fault) = plan.next() {
                let kind = fault.kind;
                let ends = fault.at + fault.lasts;
                begun_at = fault.at;
                if let Some(undo) = self.begin(fleet, fault).await {
                    *self.done.entry(kind).or_default() += 1;
                    undoes.push((ends, undo));
                }
            }
        }
    }

    /// Injects a fault; `None` if the affected member is already down.
    async fn begin(&mut self, fleet: &mut Fleet, fault: Fault) -> Option<Undo> {
        let leader = fleet.leader().await;
        let at = match fault.first {
            // The fault needs a follower, so the current leader is skipped.
            Some(first) if fault.kind == Kind::KillFollower && first == leader => fault.order[1],
            Some(first) => first,
            None => leader,
        };
        self.print(format_args!("{} at member {at} (member {leader} leads)", fault.kind));
        match fault.kind {
            Kind::KillLeader
            | Kind::KillFollower
            | Kind::KillAll
            | Kind::Restarts
            | Kind::Pause => begin_process(fleet, &fault, at).await,
            Kind::ClockJump => {
                // The clock usually jumps by minutes and sometimes by years, either forwards or backwards.
                let range = if fault.severity < 0.8 { 3_600_000.0 } else { 1e11 };
                let sign = if self.rng.bool() { 1.0 } else { -1.0 };
                fleet.members[at].page.shift_clock((sign * range * self.rng.f64()) as i64);
                Some(Undo::SetClock(at))
            }
            Kind::SlowDisk => {
                let longer = Duration::from_millis(30).mul_f64(1.0 + 30.0 * fault.severity);
                fleet.members[at].page.slow_flushes(longer);
                Some(Undo::Fast(at))
            }
            Kind::FullDisk => {
                let is_full = fleet.fill_disk(at, (fault.severity * f64::from(256 << 10)) as u64);
                self.needs_bulk.set(is_full);
                is_full.then_some(Undo::Free(at))
            }
            _ => Some(begin_network(fleet, &fault, at)),
        }
    }

    async fn undo(&self, fleet: &mut Fleet, undo: Undo) {
        match undo {
            Undo::Restart(members) => {
                for at in members {
                    fleet.restart(at).await;
                }
            }
            Undo::Resume(at) => {
                fleet.pause(at, false);
            }
            Undo::SetClock(at) => fleet.members[at].page.shift_clock(0),
            Undo::Fast(at) => fleet.members[at].page.slow_flushes(Duration::ZERO),
            Undo::Free(at) => {
                self.needs_bulk.set(false);
                fleet.free_disk(at);
                fleet.restart(at).await;
            }
            Undo::Join(pairs) => {
                pairs.into_iter().for_each(|(from, to)| fleet.network().join(from, to));
            }
            Undo::Reach(members) => {
                members.into_iter().for_each(|at| fleet.network().isolate(at, false));
            }
            Undo::LinkUp(at) => fleet.network().set_link(at, true),
            Undo::Unthrottle(at) => fleet.network().unthrottle(at),
            Undo::Repair(at) => fleet.network().repair(at),
        }
    }
}

/// Waits until `condition` holds; panics at the deadline.
async fn until(condition: impl Fn() -> bool, deadline: Instant) {
    while !condition() {
        assert!(clock::now() < deadline, "violation: no client can write during one fault");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Injects a process fault by signals.
async fn begin_process(fleet: &mut Fleet, fault: &Fault, at: usize) -> Option<Undo> {
    match fault.kind {
        Kind::Restarts => fleet.terminate(at).then(|| Undo::Restart(vec![at])),
        Kind::Pause => fleet.pause(at, true).then_some(Undo::Resume(at)),
        Kind::KillAll => {
            for &at in &fault.order {
                fleet.kill(at).await;
            }
            Some(Undo::Restart(fault.order.clone()))
        }
        _ => fleet.kill(at).await.then(|| Undo::Restart(vec![at])),
    }
}

/// Injects a network fault.
fn begin_network(fleet: &mut Fleet, fault: &Fault, at: usize) -> Undo {
    let others: Vec<usize> = fault.order.iter().copied().filter(|other| *other != at).collect();
    let network = fleet.network();
    match fault.kind {
        Kind::Split | Kind::SplitRefused => {
            let how = if fault.kind == Kind::Split { Cut::Silent } else { Cut::Refused };
            // Choose the smaller side of the partition. It includes member `at`, and is never a majority.
            let minority_max = (fault.order.len() - 1) / 2;
            let with = minority_max.saturating_sub(1).min((fault.severity * 2.0) as usize);
            let (mates, rest) = others.split_at(with);
            let side: Vec<usize> = mates.iter().copied().chain([at]).collect();
            let pairs = side.iter().flat_map(|&a| rest.iter().flat_map(move |&b| [(a, b), (b, a)]));
            let pairs: Vec<(usize, usize)> = pairs.collect();
            pairs.iter().for_each(|&(from, to)| network.cut(from, to, how));
            Undo::Join(pairs)
        }
        Kind::OneWay => {
            let some = 1 + (fault.severity * others.len() as f64) as usize % others.len();
            let pairs: Vec<(usize, usize)> = others[..some].iter().map(|&to| (at, to)).collect();
            pairs.iter().for_each(|&(from, to)| network.cut(from, to, Cut::Silent));
            Undo::Join(pairs)
        }
        Kind::Partial => {
            let pair = vec![at, others[0]];
            pair.iter().for_each(|&at| network.isolate(at, true));
            Undo::Reach(pair)
        }
        Kind::Flap => {
            network.set_link(at, false);
            Undo::LinkUp(at)
        }
        Kind::SlowLink => {
            network.throttle(at, 128 + (fault.severity * 4000.0) as u64, 1000);
            Undo::Unthrottle(at)
        }
        _ => {
            network.degrade(at, &others, wire(fault));
            Undo::Repair(at)
        }
    }
}

/// The parameters of a fault's bad link.
fn wire(fault: &Fault) -> LinkQuality {
    let scaled = |most: f64| (fault.severity * most) as u64;
    if fault.kind == Kind::Delay {
        let delay_us = 5_000 + scaled(250_000.0);
        return LinkQuality {
            delay_us,
            jitter_us: delay_us / 4,
            lost_permille: 0,
            twice_permille: 0,
        };
    }
    let lost_permille = 5 + scaled(200.0);
    let twice_permille = 5 + scaled(100.0);
    LinkQuality { delay_us: 500, jitter_us: 5_000, lost_permille, twice_permille }
}
