//! A schedule of faults, drawn from the seed.
//!
//! Several faults may be active at once. Each fault ends by itself after a while, and [`Nemesis::heal`] ends all of
//! them. The network may be partitioned in any way. However, the nemesis never damages the logs of a majority, because
//! Raft cannot preserve acknowledged writes in that case.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use futures_util::future::{join, join_all};
use quorate::level::{self, Level};
use quorate::member::Error;
use quorate::pb::quorate::peer::change_request::Change;
use quorate::pb::quorate::peer::{AddMember, ChangeRefusal};
use quorate::tasks;
use tokio::time::Instant;

use crate::sim::machines::host::{
    Crash, DAMAGED, DiskCopy, FLUSH_FAILED, Host, NO_ROOM, NOT_ADDED, REMOVED, TOO_OLD, World,
};
use crate::sim::machines::log::now;
use crate::sim::machines::net::{Dialing, Link, peer_urls};
use crate::sim::operators::wait_signal;
use crate::sim::plan::slow_flush;

/// The number of faults per kind.
pub(crate) type FaultCounts = BTreeMap<&'static str, u64>;

/// Injects the faults.
pub(crate) struct Nemesis<'w> {
    world: &'w World,
    hosts: &'w [Arc<Host>],
    rng: Rng,
    remedies: Vec<(Instant, Remedy)>,
    /// Members whose disks lack, or may lack, data that they acknowledged.
    damaged: BTreeSet<usize>,
    /// Damaged members that are recovering their data from the other members. Each is paired with the log index that it
    /// must apply to count as recovered.
    recovering: Vec<(usize, u64)>,
    /// The number of the member whose disk was copied last, and that copy.
    copy: Option<(usize, DiskCopy)>,
    counts: FaultCounts,
}

/// How long a start may keep the nemesis from ending its faults.
const START_PATIENCE: Duration = Duration::from_secs(20);

/// Ends a fault.
#[derive(Debug, Clone, Copy)]
enum Remedy {
    Start(usize),
    Resume(usize),
    Links,
    Space(usize),
    StateDisk(usize),
    FastDisk(usize),
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    Kill,
    PowerLoss,
    AllLosePower,
    KillAll,
    Restart,
    Pause,
    Jump,
    Split,
    Isolate,
    OneWay,
    Pair,
    Slow,
    Cut,
    NoDialing,
    WrongMtu,
    Stall,
    SlowDisks,
    HungState,
    DamagedState,
    Full,
    FlushFails,
    BitFlip,
    Copy,
    Restore,
    TearEnd,
    LoseSegment,
    Release,
    NewMachine,
    RemoveAndAdd,
}

impl Fault {
    fn name(self) -> &'static str {
        match self {
            Fault::Kill => "kill",
            Fault::PowerLoss => "power loss",
            Fault::AllLosePower => "power loss of all",
            Fault::KillAll => "kill of all",
            Fault::Restart => "graceful restart",
            Fault::Pause => "pause",
            Fault::Jump => "clock jump",
            Fault::Split => "partition",
            Fault::Isolate => "isolation",
            Fault::OneWay => "one-way partition",
            Fault::Pair => "partial partition",
            Fault::Slow => "slow link",
            Fault::Cut => "connection cut",
            Fault::NoDialing => "failed dialing",
            Fault::WrongMtu => "dropped large packets",
            Fault::Stall => "disk stall",
            Fault::HungState => "hung state disk",
            Fault::SlowDisks => "slow disks",
            Fault::DamagedState => "damaged state",
            Fault::Full => "full disk",
            Fault::FlushFails => "flush error",
            Fault::BitFlip => "bit flip",
            Fault::Copy => "copy of a disk",
            Fault::Restore => "restored disk",
            Fault::TearEnd => "damaged end of a log",
            Fault::LoseSegment => "lost segment",
            Fault::Release => "other release",
            Fault::NewMachine => "replaced member",
            Fault::RemoveAndAdd => "removed and added member",
        }
    }
}

impl<'w> Nemesis<'w> {
    pub(crate) fn new(world: &'w World, hosts: &'w [Arc<Host>]) -> Nemesis<'w> {
        let rng = Rng::with_seed(world.plan.seed ^ 0x6e65_6d65);
        Nemesis {
            world,
            hosts,
            rng,
            remedies: Vec::new(),
            damaged: BTreeSet::new(),
            recovering: Vec::new(),
            copy: None,
            counts: FaultCounts::new(),
        }
    }

    pub(crate) fn counts(&self) -> &FaultCounts {
        &self.counts
    }

    /// Whether every member has all entries that it has acknowledged.
    pub(crate) fn are_logs_intact(&mut self) -> bool {
        self.release_recovered();
        self.damaged.is_empty()
    }

    /// Injects faults until `until`.
    pub(crate) async fn run(&mut self, until: Instant) {
        let mut next = now() + self.random_duration(self.world.plan.fault_pause_max);
        let kinds = self.kinds();
        while now() < until {
            let due = self.remedies.iter().map(|(at, _)| *at).min();
            let wake = due.map_or(next, |due| due.min(next)).min(until);
            tokio::time::sleep_until(wake).await;
            self.apply_remedies(now()).await;
            self.release_recovered();
            if now() >= next && !kinds.is_empty() {
                let fault = kinds[self.rng.usize(..kinds.len())];
                self.inject(fault).await;
                next = now() + self.random_duration(self.world.plan.fault_pause_max);
            }
            if kinds.is_empty() {
                next = until;
            }
        }
    }

    /// Ends every fault and starts all members that can be started.
    pub(crate) async fn heal(&mut self) {
        self.world.log.record("nemesis", "heals everything");
        self.remedies.clear();
        self.end_faults();
        self.upgrade_below(level::LATEST).await;
        join_all(self.hosts.iter().map(|host| host.start())).await;
        while self.hosts.iter().any(|host| host.is_starting()) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Ends the faults of the network, the disks and the running processes.
    fn end_faults(&self) {
        self.world.net.heal();
        for host in self.hosts {
            host.pause(false);
            host.heal_disk();
        }
    }

    /// Stops and upgrades the members that do not support `required`. Such a member does not always exit by itself: if
    /// it was down when the level rose, the others only refuse its calls.
    async fn upgrade_below(&self, required: Level) {
        for host in self.hosts.iter().filter(|host| host.installed() < required) {
            host.allow_error(TOO_OLD);
            host.pause(false);
            host.stop().await;
            host.install_release(level::LATEST);
        }
    }

    /// The highest feature level that is in effect on a running member.
    fn level_in_effect(&self) -> Level {
        let level_of = |host: &Arc<Host>| {
            host.with(|member, _| member.node().peers().version().cluster_version().level)
        };
        self.hosts.iter().filter_map(level_of).max().unwrap_or(Level(0))
    }

    fn kinds(&self) -> Vec<Fault> {
        let faults = self.world.plan.faults;
        let mut kinds = Vec::new();
        let mut add = |is_on: bool, some: &[Fault]| {
            if is_on {
                kinds.extend_from_slice(some);
            }
        };
        add(faults.process, &[Fault::Kill, Fault::Kill, Fault::Restart, Fault::KillAll]);
        add(faults.power, &[Fault::PowerLoss, Fault::PowerLoss, Fault::AllLosePower]);
        add(faults.pauses, &[Fault::Pause, Fault::Pause]);
        add(faults.clocks, &[Fault::Jump]);
        add(faults.network, &[Fault::Split, Fault::Isolate, Fault::OneWay, Fault::Pair]);
        add(faults.network, &[Fault::Slow, Fault::Cut]);
        add(faults.network && faults.dialing, &[Fault::NoDialing]);
        add(faults.network && faults.mtu, &[Fault::WrongMtu]);
        add(faults.slow_disks, &[Fault::Stall, Fault::Stall, Fault::SlowDisks, Fault::HungState]);
        add(faults.full_disks, &[Fault::Full]);
        add(faults.bad_disks, &[Fault::FlushFails, Fault::BitFlip, Fault::DamagedState]);
        add(faults.restored_disks, &[Fault::Copy, Fault::Restore, Fault::Restore]);
        add(faults.restored_disks, &[Fault::TearEnd, Fault::LoseSegment]);
        add(faults.releases, &[Fault::Release, Fault::Release]);
        add(faults.members, &[Fault::NewMachine, Fault::NewMachine, Fault::RemoveAndAdd]);
        kinds
    }

    fn count(&mut self, fault: Fault) {
        *self.counts.entry(fault.name()).or_default() += 1;
    }

    fn random_duration(&mut self, max: Duration) -> Duration {
        Duration::from_micros(self.rng.u64(..=max.as_micros() as u64))
    }

    fn random_host(&mut self) -> usize {
        self.rng.usize(..self.hosts.len())
    }

    fn schedule(&mut self, max: Duration, remedy: Remedy) {
        let at = now() + self.random_duration(max);
        self.remedies.push((at, remedy));
    }

    async fn apply_remedies(&mut self, now: Instant) {
        let (due, rest): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.remedies).into_iter().partition(|(at, _)| *at <= now);
        self.remedies = rest;
        for (_, remedy) in due {
            self.world.log.record("nemesis", format_args!("ends {remedy:?}"));
            match remedy {
                Remedy::Start(host) => self.start(host).await,
                Remedy::Resume(host) => self.hosts[host].pause(false),
                Remedy::Links => self.world.net.heal(),
                Remedy::StateDisk(host) => self.hosts[host].hang_state(false),
                Remedy::FastDisk(host) => self.hosts[host].set_flush_time(Duration::ZERO),
                Remedy::Space(host) => self.hosts[host].disk().limit_bytes(None),
            }
        }
    }

    /// Starts a member. If the member is joining, does not wait for its start to complete. A joining member waits for a
    /// majority, and the caller may still have to start the members of that majority.
    async fn start(&self, host: usize) {
        let is_space = |remedy: &Remedy| matches!(remedy, Remedy::Space(of) if *of == host);
        let space_at = self.remedies.iter().filter(|(_, it)| is_space(it)).map(|(at, _)| *at).min();
        let host = Arc::clone(&self.hosts[host]);
        if host.joins() {
            return drop(tasks::spawn("start", async move { host.start().await }));
        }
        let mut started = pin!(host.start());
        // The start may block until the disk has free space. So if a full-disk fault is due to end in the meantime, end
        // it here at the scheduled time.
        if let Some(at) = space_at {
            if tokio::time::timeout_at(at, &mut started).await.is_ok() {
                return;
            }
            host.disk().limit_bytes(None);
        }
        // A member that has crashed before it stored the cluster's first feature level waits for a majority, too.
        if tokio::time::timeout(START_PATIENCE, &mut started).await.is_err() {
            self.world.log.record("nemesis", "ends the faults, because a start waits");
            self.end_faults();
            let members = self.hosts.iter().filter(|host| !host.joins());
            join(started, join_all(members.map(|host| host.start()))).await;
        }
    }

    async fn inject(&mut self, fault: Fault) {
        let victim = self.random_host();
        let world = self.world;
        world.log.record("nemesis", format_args!("{} (m{victim})", fault.name()));
        if !matches!(fault, Fault::BitFlip) {
            self.count(fault);
        }
        let down_max = world.plan.election_timeout * 4;
        match fault {
            Fault::Kill => self.crash(victim, Crash::Kill, down_max).await,
            Fault::PowerLoss => self.crash(victim, Crash::PowerLoss, down_max).await,
            Fault::KillAll | Fault::AllLosePower => {
                let is_kill = matches!(fault, Fault::KillAll);
                let crash = if is_kill { Crash::Kill } else { Crash::PowerLoss };
                for host in 0..self.hosts.len() {
                    self.crash(host, crash, down_max).await;
                }
            }
            Fault::Restart => {
                self.hosts[victim].pause(false);
                self.hosts[victim].stop().await;
                self.schedule(down_max, Remedy::Start(victim));
            }
            Fault::Pause => {
                self.hosts[victim].pause(true);
                self.schedule(down_max, Remedy::Resume(victim));
            }
            Fault::Jump => self.hosts[victim].shift_clock(self.rng.i64(-100_000..100_000)),
            Fault::Split | Fault::Isolate | Fault::OneWay | Fault::Pair | Fault::Slow => {
                self.disrupt_links(fault, victim);
            }
            Fault::NoDialing | Fault::WrongMtu => self.disrupt_links(fault, victim),
            Fault::Cut => world.net.cut(victim, self.random_host()),
            // Skips a member that is down: its start would block on the hung disk, and so block the nemesis.
            Fault::HungState if !self.hosts[victim].is_up() => {}
            Fault::HungState => {
                self.hosts[victim].hang_state(true);
                self.schedule(self.world.plan.election_timeout * 10, Remedy::StateDisk(victim));
            }
            Fault::Stall => {
                let time = self.random_duration(world.plan.election_timeout * 4);
                self.hosts[victim].stall(time);
            }
            Fault::SlowDisks => self.slow_down_disks(victim),
            Fault::DamagedState => self.hosts[victim].set_damaged(true),
            Fault::Full => self.fill_disk(victim),
            Fault::FlushFails => {
                self.hosts[victim].allow_error(FLUSH_FAILED);
                let disk = self.hosts[victim].disk();
                disk.fail_flush_at(disk.operations() + self.rng.u64(1..50));
                self.schedule(down_max * 2, Remedy::Start(victim));
            }
            Fault::BitFlip => self.damage(victim).await,
            Fault::Copy if !self.damaged.contains(&victim) => {
                self.copy = Some((victim, self.hosts[victim].copy()));
            }
            Fault::Copy => {}
            Fault::Restore => {
                if let Some((victim, copy)) = self.copy.take() {
                    self.damage_and_rejoin(victim, |host| host.restore(&copy)).await;
                }
            }
            Fault::TearEnd => self.damage_and_rejoin(victim, Host::tear_end).await,
            Fault::LoseSegment => self.lose_segment(victim).await,
            Fault::Release => self.change_release(victim).await,
            Fault::NewMachine => self.replace(victim).await,
            Fault::RemoveAndAdd => self.remove_and_add(victim).await,
        }
    }

    /// Makes a member lose its most recently acknowledged entries, and restarts it. The member detects the loss by
    /// asking the other members, and then recovers the entries while further faults happen.
    ///
    /// All faults are ended first, because the member cannot detect the loss while all other members are unreachable.
    /// This is a limitation of `crates/raft/src/recovery/rejoin.rs`.
    async fn damage_and_rejoin(&mut self, victim: usize, change: impl FnOnce(&Host)) {
        if !self.may_damage(victim) {
            return;
        }
        self.heal().await;
        self.hosts[victim].crash(Crash::Kill).await;
        if self.wait_for_commit().await {
            self.hosts[victim].allow_error(DAMAGED);
            change(&self.hosts[victim]);
            self.damaged.insert(victim);
            let last = |host: &Arc<Host>| host.with(|_, log| log.last_index()).flatten();
            let last = self.hosts.iter().filter_map(last).max();
            self.recovering.push((victim, last.unwrap_or(0)));
        }
        self.hosts[victim].start().await;
    }

    /// Waits until there is a leader that knows all commits so far, including those that a follower has made early.
    /// Returns whether there is one.
    async fn wait_for_commit(&self) -> bool {
        if !self.wait_for(|hosts| hosts.iter().any(|host| host.leads())).await {
            return false;
        }
        // A deposed leader needs this time to step down, and a new one to append an entry of its own term.
        tokio::time::sleep(self.world.plan.election_timeout).await;
        let leaders = self.hosts.iter().filter(|host| host.leads());
        let last = leaders.filter_map(|host| host.with(|_, log| log.last_index()).flatten()).max();
        let has_applied =
            |host: &Arc<Host>| host.leads() && host.with(|it, _| it.node().applied_index()) >= last;
        last.is_some() && self.wait_for(|hosts| hosts.iter().any(has_applied)).await
    }

    /// Stops counting members as damaged once they have recovered their lost entries, so that they may be damaged
    /// again.
    fn release_recovered(&mut self) {
        let hosts = self.hosts;
        let is_whole = |(victim, last): &(usize, u64)| {
            let applied = hosts[*victim].with(|it, _| it.node().applied_index());
            applied.is_some_and(|applied| applied >= *last)
        };
        for (victim, _) in self.recovering.extract_if(.., |it| is_whole(it)) {
            self.damaged.remove(&victim);
        }
    }

    /// Whether `victim` may be damaged. The damaged members must remain a minority. A member counts as damaged even if
    /// its damage has not been detected yet.
    fn may_damage(&self, victim: usize) -> bool {
        let is_quiet = !self.damaged.contains(&victim) && !self.hosts[victim].is_starting();
        is_quiet && (self.damaged.len() + 1) * 2 < self.hosts.len()
    }

    /// Polls `condition` for a limited time, and returns whether it became true.
    async fn wait_for(&self, condition: impl Fn(&[Arc<Host>]) -> bool) -> bool {
        for _ in 0..200 {
            if condition(self.hosts) {
                return true;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        false
    }

    async fn lose_segment(&mut self, victim: usize) {
        // Inject this fault only if the log has a `.newest` file. Without that file, the log cannot detect that its
        // newest segment is missing. A log of format 1 never has the file, and a log of format 2 has it only after its
        // next record is written.
        let disk = self.hosts[victim].disk();
        let has_note = disk.files().keys().any(|name| name.ends_with(".newest"));
        if !has_note || !self.may_damage(victim) {
            return;
        }
        self.damaged.insert(victim);
        self.copy = None;
        self.hosts[victim].allow_error(DAMAGED);
        self.hosts[victim].crash(Crash::Kill).await;
        self.hosts[victim].lose_newest_segment();
        self.schedule(self.world.plan.election_timeout * 4, Remedy::Start(victim));
    }

    /// Replaces the member `victim` with a member on a new machine, in a single membership change. The old member never
    /// returns.
    async fn replace(&mut self, victim: usize) {
        let Some(old) = self.hosts[victim].id().filter(|_| self.may_damage(victim)) else { return };
        // Allow this error before requesting the change. If the old member has joined but is not a voter yet, the
        // change removes it immediately.
        self.hosts[victim].allow_error(&[REMOVED]);
        let add = AddMember {
            peer_urls: peer_urls(victim),
            is_learner: false,
            replaces: old,
            is_replica: false,
        };
        if self.change(victim, &Change::Add(add)).await {
            self.hosts[victim].crash(Crash::Kill).await;
            self.install_new_machine(victim).await;
        }
    }

    /// Replaces a member in etcd's order: removes the old member first, then adds the new member.
    async fn remove_and_add(&mut self, victim: usize) {
        let Some(old) = self.hosts[victim].id().filter(|_| self.may_damage(victim)) else { return };
        self.hosts[victim].allow_error(&[REMOVED]);
        // The member counts as damaged from here on, because after a timeout it is unknown whether it was removed.
        self.damaged.insert(victim);
        if !self.change(victim, &Change::Remove(old)).await {
            return;
        }
        let add = AddMember {
            peer_urls: peer_urls(victim),
            is_learner: false,
            replaces: 0,
            is_replica: false,
        };
        if self.change(victim, &Change::Add(add)).await {
            self.hosts[victim].crash(Crash::Kill).await;
            self.install_new_machine(victim).await;
        }
    }

    /// Replaces the machine `victim` with a new one, which joins with an empty disk.
    async fn install_new_machine(&mut self, victim: usize) {
        self.damaged.insert(victim);
        self.hosts[victim].allow_error(NOT_ADDED);
        self.hosts[victim].replace_machine();
        self.start(victim).await;
        let (hosts, election_timeout) = (self.hosts, self.world.plan.election_timeout);
        let is_ready = || hosts[victim].is_ready();
        loop {
            wait_signal(election_timeout, is_ready).await;
            if !self.hosts[victim].is_starting() {
                break;
            }
            // The new member waits for a majority of the old ones, so the operator brings all of them back.
            self.apply_remedies(now()).await;
            self.upgrade_below(self.level_in_effect()).await;
            for other in (0..self.hosts.len()).filter(|other| *other != victim) {
                self.start(other).await;
            }
        }
        if wait_signal(Duration::from_secs(10), is_ready).await {
            self.damaged.remove(&victim);
            // The operator goes on to the next machine at once.
            if let Some(leader) = hosts.iter().position(|host| host.leads()) {
                self.crash(leader, Crash::Kill, election_timeout * 4).await;
            }
        }
    }

    /// Sends `change` to random members other than `victim`, until it succeeds, but at most ten times. Returns whether
    /// the change was made.
    async fn change(&mut self, victim: usize, change: &Change) -> bool {
        for _ in 0..10 {
            let contact = self.random_host();
            if contact != victim
                && let Some(outcome) = self.hosts[contact].change_members(change.clone()).await
            {
                self.world.log.record("operator", format_args!("{change:?}: {outcome:?}"));
                // `NotFound` counts as success: an earlier attempt with an unknown outcome may have removed the member.
                let is_gone = matches!(change, Change::Remove(_))
                    && matches!(outcome, Err(Error::Members(ChangeRefusal::NotFound)));
                if outcome.is_ok() || is_gone {
                    return true;
                }
            }
            tokio::time::sleep(self.world.plan.election_timeout).await;
            self.apply_remedies(now()).await;
        }
        false
    }

    async fn change_release(&mut self, victim: usize) {
        let host = &self.hosts[victim];
        if host.is_starting() {
            // Skip a member that is starting. It may be about to join, and for that it needs the same release as the
            // other members.
            return;
        }
        // Allow this error: the member may be downgraded just before the feature level rises.
        host.allow_error(TOO_OLD);
        host.pause(false);
        host.stop().await;
        let is_old = host.installed() < level::LATEST;
        host.install_release(if is_old { level::LATEST } else { level::FLOOR });
        self.schedule(self.world.plan.election_timeout * 2, Remedy::Start(victim));
    }

    async fn crash(&mut self, host: usize, crash: Crash, down_max: Duration) {
        self.hosts[host].crash(crash).await;
        self.schedule(down_max, Remedy::Start(host));
    }

    fn disrupt_links(&mut self, fault: Fault, victim: usize) {
        let members = self.hosts.len();
        let sides: Vec<bool> = (0..members).map(|_| self.rng.bool()).collect();
        let peer = self.rng.usize(..members);
        let slow = Some(self.rng.u64(2_000..200_000));
        for from in 0..members {
            for to in 0..members {
                let meets = match fault {
                    Fault::Split => sides[from] != sides[to],
                    Fault::NoDialing => self.rng.bool(),
                    Fault::OneWay | Fault::WrongMtu => from == victim && to != victim,
                    Fault::Pair => [(victim, peer), (peer, victim)].contains(&(from, to)),
                    _ => (from == victim) != (to == victim),
                };
                let change = |link: &mut Link| match fault {
                    Fault::Slow => link.bytes_per_second = slow,
                    // The simulation's values are small, so the limit is, too.
                    Fault::WrongMtu => link.frame_bytes_max = Some(200),
                    Fault::NoDialing if sides[from] => link.dialing = Dialing::Hangs,
                    Fault::NoDialing => link.dialing = Dialing::Fails,
                    _ => link.is_blocked = true,
                };
                if meets {
                    self.world.net.change(from, to, change);
                }
            }
        }
        self.schedule(self.world.plan.election_timeout * 12, Remedy::Links);
    }

    /// Slows down every flush on one, two or all machines, beginning with `victim`.
    fn slow_down_disks(&mut self, victim: usize) {
        let machines = self.hosts.len();
        let count = [1, 2, machines][self.rng.usize(..3)];
        let time = slow_flush(&mut self.rng);
        let until = now() + self.random_duration(Duration::from_secs(20));
        self.world.log.record("nemesis", format_args!("{count} disks take {time:?}"));
        for host in (victim..victim + count).map(|host| host % machines) {
            self.hosts[host].set_flush_time(time);
            self.remedies.push((until, Remedy::FastDisk(host)));
        }
    }

    fn fill_disk(&mut self, victim: usize) {
        // A batch that needs two new segments at once may fail on a full disk.
        self.hosts[victim].allow_error(NO_ROOM);
        let disk = self.hosts[victim].disk();
        let used: usize = disk.files().values().map(Vec::len).sum();
        disk.limit_bytes(Some(used as u64));
        self.schedule(self.world.plan.election_timeout * 10, Remedy::Space(victim));
        self.schedule(self.world.plan.election_timeout * 10, Remedy::Start(victim));
    }

    /// Flips a bit in the log of a stopped member.
    async fn damage(&mut self, victim: usize) {
        if !self.may_damage(victim) {
            return;
        }
        self.damaged.insert(victim);
        self.hosts[victim].crash(Crash::Kill).await;
        let disk = self.hosts[victim].disk();
        let files = disk.files();
        let segments: Vec<_> = files.iter().filter(|(name, _)| name.ends_with(".wal")).collect();
        // Leave the last segment alone, because damage in the last batch cannot be distinguished from a torn write.
        if let Some((name, bytes)) = segments.first().filter(|_| segments.len() > 1) {
            let bit = self.rng.usize(..bytes.len() * 8);
            self.world.log.record("nemesis", format_args!("flips bit {bit} of {name}"));
            self.count(Fault::BitFlip);
            self.hosts[victim].allow_error(DAMAGED);
            disk.tamper(name, |bytes| bytes[bit / 8] ^= 1 << (bit % 8));
        }
        self.schedule(self.world.plan.election_timeout * 4, Remedy::Start(victim));
    }
}
