//! One run: faults are injected while clients work, then all faults end, and the cluster must work again.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use openraft::storage::RaftLogStorage;
use openraft::{EntryPayload, RaftLogReader};
use quorate::pb::etcdserverpb::{PutRequest, RangeRequest};
use quorate::raft::log::LogStore;
use support::checkers;
use support::checkers::lease::Tolerance;
use support::history::{History, Op, Outcome};
use support::workload::{Client, Workload};
use tokio::time::{sleep, timeout};

use super::dialing::{self, Expected};
use super::invariants::{Checks, LoggedEntry};
use super::minority::{self, Split};
use super::nemesis::{FaultCounts, Nemesis};
use super::operators::Operators;
use super::plan::Plan;
use super::restoration::Restoration;
use crate::sim::clients::repeating::RepeatingClient;
use crate::sim::clients::{dynamodb, redis, zookeeper};
use crate::sim::machines::connection::SimClient;
use crate::sim::machines::host::{Crash, Host, World};
use crate::sim::machines::log::{EventLog, now};
use crate::sim::machines::net::Net;

/// Limit for bootstrapping a new cluster.
const BOOTSTRAP_TIME_MAX: Duration = Duration::from_secs(120);

/// Limit for the recovery after the faults and for the last calls of the clients.
const END_TIME_MAX: Duration = Duration::from_secs(200);

/// Interval at which the monitor samples the members.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);

/// The clients of the liveness check are numbered from here.
const FIRST_PROBE: usize = 900;

/// The stack size of a thread that runs a simulation.
pub(crate) const STACK_BYTES: usize = 16 << 20;

/// The result of one run.
pub(crate) struct Report {
    pub(crate) seed: u64,
    pub(crate) simulated: Duration,
    pub(crate) violations: Vec<String>,
    pub(crate) log: String,
    pub(crate) calls: BTreeMap<&'static str, u64>,
    pub(crate) faults: FaultCounts,
    pub(crate) commits: u64,
    pub(crate) installs: u64,
    /// The number of events sent to watchers.
    pub(crate) events: u64,
    pub(crate) frames: u64,
}

impl Report {
    /// The report of a run in which the simulation itself panicked.
    pub(crate) fn panicked(seed: u64) -> Report {
        Report {
            seed,
            simulated: Duration::ZERO,
            violations: vec!["the simulation panicked, see above".to_owned()],
            log: String::new(),
            calls: BTreeMap::new(),
            faults: FaultCounts::new(),
            commits: 0,
            installs: 0,
            events: 0,
            frames: 0,
        }
    }
}

/// Runs `seed` to its end.
pub(crate) fn run(seed: u64) -> Report {
    in_simulation(Plan::of(seed), simulate)
}

/// Runs `scenario` with the members of a new world, and returns its result. The world is dropped when the scenario
/// ends.
pub(crate) fn in_simulation<T>(
    plan: Plan,
    scenario: impl AsyncFnOnce(&Arc<World>, &Rc<[Arc<Host>]>) -> T,
) -> T {
    in_prepared_simulation(plan, |_| (), scenario)
}

/// Like [`in_simulation`]. Calls `prepare` with the machines before their members start.
pub(crate) fn in_prepared_simulation<T>(
    plan: Plan,
    prepare: impl FnOnce(&[Arc<Host>]),
    scenario: impl AsyncFnOnce(&Arc<World>, &Rc<[Arc<Host>]>) -> T,
) -> T {
    fastrand::seed(plan.seed);
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let log = EventLog::new();
        let _capture = log.capture();
        log.record("plan", format_args!("{plan:?}"));
        let net = Net::new(plan.seed, plan.distance);
        net.set_default(plan.link);
        let checks = Checks::new(log.clone());
        let world = Arc::new(World { plan, log, net, checks });
        let hosts: Rc<[Arc<Host>]> = (0..world.plan.members + world.plan.spares)
            .map(|number| Host::new(number, &world))
            .collect();
        check_refusals(&world, &hosts);
        prepare(&hosts);
        // All members start at once, since members of a new cluster wait for each other.
        let started = join_all(hosts.iter().map(|host| host.start()));
        if timeout(BOOTSTRAP_TIME_MAX, started).await.is_err() {
            let text = format!("not within {BOOTSTRAP_TIME_MAX:?}");
            world
                .checks
                .violated("a new cluster starts (crates/raft/src/membership/empty_disk.rs)", text);
        }
        let outcome = scenario(&world, &hosts).await;
        for host in &*hosts {
            host.crash(Crash::Kill).await;
        }
        outcome
    })
}

async fn simulate(world: &Arc<World>, hosts: &Rc<[Arc<Host>]>) -> Report {
    let mut nemesis = Nemesis::new(world, hosts);
    let operators = Operators::new(world, hosts);
    let mut restoration = Restoration::new(world, hosts);
    let workload = Workload::new(world.plan.seed, world.plan.mix.clone());
    let clients = workload.run(|client| RepeatingClient::new(connection(world, hosts, client)));
    let redis_clients = redis::Clients::new(world, hosts);
    let dynamodb_clients = dynamodb::Clients::new(world, hosts);
    let zookeeper_clients = zookeeper::Clients::new(world, hosts);
    let is_healed = Cell::new(false);
    let schedule = async {
        let until = now() + world.plan.fault_duration;
        tokio::join!(biased; nemesis.run(until), operators.run(until), restoration.run(until));
        nemesis.heal().await;
        operators.settle().await;
        restoration.settle().await;
        is_healed.set(true);
        let mut probes = Probes { world, hosts, history: workload.history(), next: FIRST_PROBE };
        probes.check_all().await;
        // A member with a damaged log may still exit, and would then be missing from the majority.
        if world.plan.faults.minority && nemesis.are_logs_intact() {
            probes.check_majority().await;
        }
        if world.plan.faults.dialing && nemesis.are_logs_intact() {
            probes.check_without_dialing().await;
        }
        workload.stop();
        redis_clients.stop();
        dynamodb_clients.stop();
        zookeeper_clients.stop();
    };
    let supervisor = async {
        loop {
            sleep(SAMPLE_INTERVAL).await;
            for host in hosts.iter().filter(|_| is_healed.get()) {
                host.start().await;
            }
        }
    };
    let all = async {
        tokio::join!(biased; clients, redis_clients.run(), dynamodb_clients.run(), zookeeper_clients.run(), schedule)
    };
    let limit = world.plan.fault_duration + END_TIME_MAX;
    tokio::select! {
        biased;
        _ = all => {}
        () = supervisor => {}
        () = monitor(world, hosts) => {}
        () = sleep(limit) => {
            world.checks.violated("clients end (liveness)", "they are still running");
        }
    }
    if world.checks.violations().is_empty() {
        check_convergence(world, hosts).await;
    }
    check(world, &workload.history().borrow());
    let mut faults = nemesis.counts().clone();
    faults.extend(operators.counts());
    report(world, faults, &workload.history().borrow())
}

pub(crate) fn connection(world: &Arc<World>, hosts: &Rc<[Arc<Host>]>, client: usize) -> SimClient {
    let member = Cell::new(client % hosts.len());
    SimClient { world: Arc::clone(world), hosts: Rc::clone(hosts), client, member }
}

pub(crate) fn report(world: &World, faults: FaultCounts, history: &History) -> Report {
    let mut calls = BTreeMap::new();
    for call in &history.calls {
        let outcome = match call.outcome {
            Outcome::Ok(_) => "ok",
            Outcome::Refused(_) => "refused",
            Outcome::Unsent(_) => "unsent",
            Outcome::Unknown(_) => "unknown",
        };
        *calls.entry(outcome).or_default() += 1;
    }
    world.log.record("end", format_args!("{calls:?} {faults:?} {:?}", world.net.counts()));
    Report {
        seed: world.plan.seed,
        simulated: world.log.now(),
        violations: world.checks.violations(),
        log: world.log.text(),
        calls,
        faults,
        commits: world.checks.commits(),
        installs: world.checks.installs(),
        events: history.events(),
        frames: world.net.counts().frames,
    }
}

/// Samples all members a few times per second; returns at the first violation.
pub(crate) async fn monitor(world: &World, hosts: &[Arc<Host>]) {
    let mut seen = vec![0; hosts.len()];
    while world.checks.violations().is_empty() {
        sleep(SAMPLE_INTERVAL).await;
        for (host, seen) in hosts.iter().zip(&mut seen) {
            let sample = host.with(|member, log| {
                let applied = member.reads.blocking_state().applied().map_or(0, |at| at.index);
                // A state installed by snapshot may be ahead of the log.
                let is_in_log = log.first_index().is_some_and(|first| first <= applied)
                    && log.last_index().is_some_and(|last| last >= applied);
                let durable = log.durable_index().filter(|_| is_in_log);
                (applied, durable.unwrap_or(applied), log.clone())
            });
            let Some((applied, durable, log)) = sample else { continue };
            world.checks.applied(host.number, applied, durable);
            check_log(&world.checks, host.number, log, seen).await;
        }
    }
}

/// Checks each refusal of a candidate as it happens, because a later commit would make a wrong refusal look right.
fn check_refusals(world: &World, hosts: &[Arc<Host>]) {
    // The checks and the hosts own the log, so its callback must not own them.
    let checks = Arc::downgrade(&world.checks);
    let hosts = Vec::from_iter(hosts.iter().map(Arc::downgrade));
    world.log.on_refusal(move |line| {
        let logs = hosts.iter().filter_map(|host| host.upgrade()?.with(|_, log| log.clone()));
        let committed = Vec::from_iter(logs.filter_map(last_committed));
        checks.upgrade().expect("the checks outlive the members").refused(line, &committed);
    });
}

/// The term, leader and index of the last entry that `log` holds as committed.
fn last_committed(mut log: LogStore) -> Option<[u64; 3]> {
    let id = log.read_committed().now_or_never().expect("it is in memory").unwrap()?;
    Some([id.leader_id.term.0, id.leader_id.node_id, id.index])
}

/// Checks the new entries of `log`. Also rechecks some earlier entries, because they may have been overwritten.
async fn check_log(checks: &Checks, member: usize, mut log: LogStore, seen: &mut u64) {
    let last = log.last_index().unwrap_or(0);
    let from = log.first_index().unwrap_or(0).max(seen.min(&mut last.clone()).saturating_sub(20));
    let entries = log.try_get_log_entries(from..=last).now_or_never();
    *seen = last;
    // Skip the check if the read is not ready: old entries are read by a blocking task, which is not awaited here.
    let Some(Ok(entries)) = entries else { return };
    let entries = entries.iter().map(|entry| LoggedEntry {
        index: entry.log_id.index,
        term: entry.log_id.leader_id.term.0,
        leader: entry.log_id.leader_id.node_id,
        digest: match &entry.payload {
            EntryPayload::Normal(proposal) => crc32c::crc32c(&proposal.0),
            other => crc32c::crc32c(format!("{other:?}").as_bytes()),
        },
    });
    checks.logged(member, &entries.collect::<Vec<_>>());
}

/// Liveness: a put and a linearizable read soon succeed on every healthy member.
///
/// Source: Raft, section 5.6: as long as a majority is up and messages take less than the election timeout, there is a
/// steady leader.
struct Probes<'w> {
    world: &'w Arc<World>,
    hosts: &'w Rc<[Arc<Host>]>,
    history: &'w RefCell<History>,
    /// The number of the next client.
    next: usize,
}

impl Probes<'_> {
    async fn check_all(&mut self) {
        for host in self.hosts.iter().filter(|host| !host.is_lost()) {
            self.check(host, "progress after the faults (Raft, section 5.6)").await;
        }
    }

    /// Probes a bare majority while the other voters are impaired.
    async fn check_majority(&mut self) {
        let Some(split) = Split::impair(self.world, self.hosts) else { return };
        sleep(minority::ONSET).await;
        for host in &split.healthy {
            self.check(host, "a healthy majority serves (crates/raft/src/health/)").await;
        }
        split.heal().await;
        self.check_all().await;
    }

    /// Probes all members while new connections between them fail.
    async fn check_without_dialing(&mut self) {
        let expected = dialing::inject(self.world, self.hosts).await;
        for host in self.hosts.iter().filter(|host| host.is_up() && !host.is_lost()) {
            match expected {
                Expected::Serve { except } if host.number == except => {}
                Expected::Serve { .. } => self.check(host, dialing::ELECTS).await,
                Expected::ServeOrReport => {
                    let reports = || {
                        host.with(|member, _| member.node().health.is_out_of_service())
                            == Some(true)
                    };
                    self.check_unless(host, dialing::REPORTS, &reports).await;
                }
            }
        }
        dialing::heal(self.world, self.hosts);
        self.check_all().await;
    }

    async fn check(&mut self, host: &Arc<Host>, rule: &str) {
        self.check_unless(host, rule, &|| false).await;
    }

    async fn check_unless(&mut self, host: &Arc<Host>, rule: &str, is_excused: &dyn Fn() -> bool) {
        let Probes { world, hosts, history, next: number } = *self;
        self.next += 1;
        let limit = world.plan.election_timeout * 20 + Duration::from_secs(15);
        let connection =
            SimClient { member: Cell::new(host.number), ..connection(world, hosts, number) };
        let probe = Client { number, connection, history };
        // An excuse may last for less time than a call that times out. For example, each new leader ends a member's
        // report that it is cut off.
        let was_excused = Cell::new(false);
        let watch_excuse = async {
            while !is_excused() {
                sleep(SAMPLE_INTERVAL).await;
            }
            was_excused.set(true);
            std::future::pending().await
        };
        let served = async {
            tokio::select! {
                biased;
                () = watch_excuse => {}
                () = put_and_get(&probe, host, &was_excused) => {}
            }
        };
        if timeout(limit, served).await.is_err() {
            world.checks.violated(rule, format!("{} does not serve within {limit:?}", host.name()));
        }
    }
}

/// Retries until a put and a read have succeeded, or the member `was_excused`.
async fn put_and_get(probe: &Client<'_, SimClient>, host: &Arc<Host>, was_excused: &Cell<bool>) {
    let key = bytes::Bytes::from(format!("probe/{}", probe.number));
    let put = |attempt| {
        let key = key.clone();
        let value = format!("probe-{attempt}").into();
        Op::Put(PutRequest { key, value, ..PutRequest::default() })
    };
    let get = |_| Op::Range(RangeRequest { key: key.clone(), ..RangeRequest::default() });
    let ops: [&dyn Fn(u32) -> Op; 2] = [&put, &get];
    for op in ops {
        for attempt in 0.. {
            if was_excused.get() || matches!(probe.call(op(attempt)).await, Outcome::Ok(_)) {
                break;
            }
            // Restarts a member that has exited, as a supervisor does.
            host.start().await;
            sleep(Duration::from_millis(50)).await;
        }
    }
}

/// Waits until all members have the same state.
pub(crate) async fn check_convergence(world: &World, hosts: &[Arc<Host>]) {
    let alive = || hosts.iter().filter(|host| !host.is_lost());
    let position =
        |host: &Arc<Host>| host.with(|member, _| member.reads.blocking_state().applied());
    let deadline = now() + Duration::from_secs(60);
    while now() < deadline {
        let mut positions = alive().map(position);
        let first = positions.next().flatten();
        if first.is_some() && positions.all(|position| position == first) {
            return same_data(world, alive());
        }
        sleep(Duration::from_millis(100)).await;
    }
    let positions: Vec<_> = alive().map(|host| (host.name(), position(host))).collect();
    let text = format!("members do not come to the same entry: {positions:?}");
    world.checks.violated("progress after the faults (Raft, section 5.6)", text);
}

/// Compares the data of all members at one log index.
fn same_data<'h>(world: &World, hosts: impl Iterator<Item = &'h Arc<Host>>) {
    let mut first = None;
    for host in hosts {
        let data = data(host);
        let (name, expected) = first.get_or_insert_with(|| (host.name(), data.clone()));
        for ((rule, data), (_, expected)) in data.iter().zip(expected) {
            if data != expected {
                let text = format!("{name}: {expected}, {}: {data}", host.name());
                world.checks.violated(rule, text);
            }
        }
    }
}

/// The data that must be equal on all members. Each item is paired with the rule that a difference would violate.
fn data(host: &Host) -> [(&'static str, String); 5] {
    // Hash the keys as etcd's HashKV does.
    let hash = host.with(|member, _| {
        let state = member.reads.blocking_state();
        let mut job = quorate::state::HashJob::new(&state, 0).ok()?;
        loop {
            if let Some(answer) = job.step(&state, 1_000).ok()? {
                return Some((state.revision(), answer.compact_revision, answer.hash));
            }
        }
    });
    let checksums = host.with(|member, _| member.reads.blocking_state().model_checksums());
    [
        ("equal hashes (etcd, HashKV)", format!("{hash:?}")),
        ("equal checksums of all data models (crates/data-model)", format!("{checksums:?}")),
        (
            "equal keys of Redis's clients (docs/redis.md)",
            format!("{:?}", redis::own_answers(host)),
        ),
        ("equal tables of DynamoDB's clients (docs/dynamodb.md)", dynamodb::own_items(host)),
        (
            "equal sessions of ZooKeeper's clients (docs/zookeeper.md)",
            format!("{:?}", zookeeper::own_sessions(host)),
        ),
    ]
}

/// Runs the checkers on the client history.
fn check(world: &World, history: &History) {
    let late = world.plan.fault_duration + Duration::from_secs(60);
    let verdict = checkers::check_history(history, Tolerance { late, ..Tolerance::default() });
    for violation in &verdict.violations {
        world.checks.violated("client history", violation);
    }
    for text in &verdict.undecided {
        world.checks.violated("client history: undecided", text);
    }
}
