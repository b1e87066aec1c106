//! One simulated machine: its disk, its clocks, and its member process, if that is running.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, Ordering};
use std::time::Duration;

use fastrand::Rng;
use parking_lot::Mutex;
use quorate::api::etcd::Api;
use quorate::bootstrap::{self, Boot, InitialMembership, OpenedFiles};
use quorate::identity::{ClusterId, Identity, MemberId};
use quorate::level::{self, ClusterVersion, Level};
use quorate::limits;
use quorate::member::{
    AuthOptions, AutoCompaction, Client, CompactionPace, CorruptionChecks, Error, Member,
    MemberOptions, Worker,
};
use quorate::pb::quorate::peer::change_request::Change;
use quorate::pb::quorate::peer::peer_server::PeerServer;
use quorate::raft::log::LogStore;
use quorate::raft::peers::Peers;
use quorate::raft::types::MemberNode;
use quorate::raft::{BaseSnapshot, Node, NodeOptions, PeerService, Problem};
use quorate::state::IMPORT_LEVEL_MIN;
use quorate::state::{Options, Position, State};
use quorate::tasks::{self, Environment, Scope};
use quorate::wal::sim::{Loss, SimDisk};
use quorate::wal::{self, WalError, WalObserver, Workers};
use tokio::time::Instant;

use super::log::{EventLog, now};
use super::net::{MemberNetwork, Net, Services, peer_urls};
use super::store::SimStateDir;
use crate::sim::invariants::Checks;
use crate::sim::plan::Plan;
use crate::sim::scenarios::takeover::EtcdData;
use crate::sim::traces;

/// The id of a simulated member.
pub(crate) fn member_id(member: usize) -> u64 {
    0xa0 + member as u64
}

pub(crate) const CLUSTER_ID: u64 = 0xc0;

/// The wall clock at the start of the simulation, in milliseconds since the Unix epoch.
const BEGIN_MS: u64 = 1_800_000_000_000;

/// State shared by all hosts.
pub(crate) struct World {
    pub(crate) plan: Plan,
    pub(crate) log: EventLog,
    pub(crate) net: Net,
    pub(crate) checks: Arc<Checks>,
}

/// One simulated machine.
pub(crate) struct Host {
    pub(crate) number: usize,
    world: Arc<World>,
    machine: Arc<Machine>,
    is_starting: AtomicBool,
    /// Held while [`Host::clean_up`] runs.
    cleaning: tokio::sync::Mutex<()>,
    inner: Mutex<Inner>,
}

struct Inner {
    disk: SimDisk,
    state_dir: SimStateDir,
    rng: Rng,
    process: Option<Process>,
    /// The tasks of a member that is starting.
    starting: Option<Scope>,
    /// Whether a member has run on the disk since `apply_crash` last decided which writes survive.
    is_used: bool,
    /// The data of a former etcd member, or a backup. The member imports it if the disk has no owner yet.
    etcd_data: Option<EtcdData>,
    /// Set if this machine cannot start a member. There are three possible reasons: no member was ever added for the
    /// machine; the member's acknowledged data is damaged; the member was removed.
    is_lost: bool,
    /// The last index of the log when the last member crashed.
    last_index: u64,
}

/// A running member.
struct Process {
    scope: Scope,
    member: Arc<Member>,
    worker: Arc<Worker>,
    log: LogStore,
}

impl Drop for Process {
    fn drop(&mut self) {
        self.scope.kill();
    }
}

/// Error texts of a full disk.
pub(crate) const NO_ROOM: &[&str] = &["StorageFull", "no storage space"];

/// Error texts of an injected flush failure.
pub(crate) const FLUSH_FAILED: &[&str] = &["simulated flush error"];

/// Error texts of a log with a flipped bit or a missing file.
pub(crate) const DAMAGED: &[&str] = &["is damaged", "is missing"];

/// Error texts of a member that has lost its disk.
pub(crate) const EMPTY: &[&str] = &["has already been bootstrapped"];

/// Error texts of a joining member if none of the members that it reached has it in the member list yet. The error is
/// transient, because the next start may reach other members.
pub(crate) const NOT_ADDED: &[&str] = &["no new member of the running cluster"];

/// Error texts of a member whose import the others have not followed. A real member sets its files aside, and restarts.
pub(crate) const SUPERSEDED: &[&str] = &["the others have formed it again"];

/// The error text of a member that was removed.
pub(crate) const REMOVED: &str = "permanently removed";

/// Error texts of a member whose disk was restored from a copy that lists no other member.
pub(crate) const OLD_DISK: &[&str] = &["older than the cluster"];

/// Error texts of a member whose release is too old for the cluster.
pub(crate) const TOO_OLD: &[&str] = &["is of level"];

/// A copy of a machine's disk at some moment.
pub(crate) struct DiskCopy {
    disk: SimDisk,
    state_dir: SimStateDir,
}

impl DiskCopy {
    /// Whether a member has started on the disk.
    pub(crate) fn is_claimed(&self) -> bool {
        self.state_dir.owner().is_some()
    }
}

/// How a member crashes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Crash {
    /// The process is killed; the machine keeps running.
    Kill,
    /// The machine loses power. Data that was not flushed may be lost.
    PowerLoss,
}

impl Host {
    pub(crate) fn new(number: usize, world: &Arc<World>) -> Arc<Host> {
        let seed = world.plan.seed.wrapping_mul(31).wrapping_add(number as u64);
        let machine = Machine {
            name: format!("m{number}"),
            world: Arc::clone(world),
            number,
            rng: Mutex::new(Rng::with_seed(seed)),
            wall_offset_ms: AtomicI64::new(0),
            known_level: AtomicU32::new(world.plan.release.0),
            joins: AtomicBool::new(false),
            forces_new_cluster: AtomicBool::new(false),
            repairs_itself: AtomicBool::new(false),
            suspended: Mutex::default(),
            flush_min: Mutex::default(),
            stalled_until: Mutex::new(None),
            blocking_time: Mutex::new(None),
            allowed_errors: Mutex::default(),
        };
        let inner = Inner {
            disk: SimDisk::new(),
            state_dir: SimStateDir::new(number, &world.checks),
            rng: Rng::with_seed(!seed),
            process: None,
            starting: None,
            is_used: false,
            etcd_data: None,
            is_lost: number >= world.plan.members,
            last_index: 0,
        };
        let world = Arc::clone(world);
        let machine = Arc::new(machine);
        let is_starting = AtomicBool::new(false);
        let cleaning = tokio::sync::Mutex::default();
        Arc::new(Host { number, world, machine, is_starting, cleaning, inner: Mutex::new(inner) })
    }

    pub(crate) fn name(&self) -> &str {
        &self.machine.name
    }

    /// Whether a member runs here.
    pub(crate) fn is_up(&self) -> bool {
        self.inner.lock().process.as_ref().is_some_and(|process| !process.scope.is_dead())
    }

    /// Whether the member is the leader.
    pub(crate) fn leads(&self) -> bool {
        self.with(|member, _| member.node().is_leader()) == Some(true)
    }

    /// Whether the member reports that it is a working voter, which lets an operator take the next step.
    pub(crate) fn is_ready(&self) -> bool {
        let is_ready = |node: &Node| {
            node.health.status().problem() < Some(Problem::Joining)
                && !node.leadership().is_learner
                && node.has_leader()
        };
        self.with(|member, _| is_ready(member.node())) == Some(true)
    }

    /// Whether this member's list shows the member on `other` as a voter that has started.
    pub(crate) fn lists_as_voter(&self, other: &Host) -> bool {
        let Some(id) = other.id() else { return false };
        let listed = self.with(|member, _| member.cluster.members()).unwrap_or_default();
        listed.iter().any(|it| it.id == id && !it.is_learner && !it.name.is_empty())
    }

    /// Whether no member can be started here until the machine is replaced.
    pub(crate) fn is_lost(&self) -> bool {
        self.inner.lock().is_lost
    }

    /// Whether a start is in progress.
    pub(crate) fn is_starting(&self) -> bool {
        self.is_starting.load(Ordering::Relaxed)
    }

    /// Whether the member has yet to join a running cluster.
    pub(crate) fn joins(&self) -> bool {
        self.machine.joins.load(Ordering::Relaxed) && self.inner.lock().state_dir.owner().is_none()
    }

    /// The last index of the log. If the member is down, a power loss may have left less.
    pub(crate) fn last_index(&self) -> u64 {
        let running = self.with(|_, log| log.last_index()).flatten();
        running.unwrap_or_else(|| self.inner.lock().last_index)
    }

    /// The current disk. Replacing the machine also replaces the disk.
    pub(crate) fn disk(&self) -> SimDisk {
        self.inner.lock().disk.clone()
    }

    /// Allows the member to exit or to refuse to start from now on, provided that its error contains one of `reasons`.
    /// Call this when injecting a fault that can cause such an error.
    pub(crate) fn allow_error(&self, reasons: &[&'static str]) {
        self.machine.allowed_errors.lock().extend(reasons);
    }

    /// Calls `look` with the member, if one is running.
    pub(crate) fn with<T>(&self, look: impl FnOnce(&Arc<Member>, &LogStore) -> T) -> Option<T> {
        let inner = self.inner.lock();
        let process = inner.process.as_ref().filter(|process| !process.scope.is_dead())?;
        Some(process.scope.enter(|| look(&process.member, &process.log)))
    }

    /// Starts a member unless one is running. Returns at once if a start is already in progress.
    pub(crate) async fn start(self: &Arc<Self>) {
        if !self.is_starting.swap(true, Ordering::Relaxed) {
            self.start_one().await;
            self.is_starting.store(false, Ordering::Relaxed);
        }
    }

    async fn start_one(self: &Arc<Self>) {
        self.clean_up().await;
        if self.is_up() || self.is_lost() {
            return;
        }
        let scope = Scope::new(Arc::clone(&self.machine) as _);
        let files = {
            let mut inner = self.inner.lock();
            inner.is_used = true;
            inner.starting = Some(scope.clone());
            // As in `src/bootstrap/import`, every start draws another id.
            let Inner { etcd_data, rng, .. } = &mut *inner;
            if let Some(data) = etcd_data {
                data.initial_data.id = rng.u64(1..);
            }
            (inner.disk.clone(), inner.state_dir.clone(), inner.etcd_data)
        };
        self.world.log.record(self.name(), "starts");
        let boot = boot(Arc::clone(&self.world), Arc::clone(&self.machine), files);
        let booted = scope.enter(|| tasks::spawn("boot", boot)).await;
        self.inner.lock().starting = None;
        match booted {
            Ok(Ok((member, worker, log, services))) => {
                self.world.net.serve(self.number, services);
                let process = Process { scope, member, worker, log };
                process.scope.enter(|| {
                    let member = Arc::clone(&process.member);
                    let worker = Arc::clone(&process.worker);
                    drop(tasks::spawn(
                        "publish",
                        async move { member.cluster.publish(&worker).await },
                    ));
                });
                self.inner.lock().process = Some(process);
            }
            Ok(Err(refusal)) => {
                scope.kill();
                scope.gone().await;
                self.apply_crash(Crash::Kill);
                self.refused(&refusal);
            }
            // The member exited during its start, and has logged the reason.
            Err(_) => {
                scope.gone().await;
                self.apply_crash(Crash::Kill);
            }
        }
    }

    /// Handles a member that refuses to start with the data that its previous run left on the disk.
    fn refused(&self, refusal: &str) {
        self.machine.upgrade_if_required(refusal);
        self.world.log.record(self.name(), format_args!("does not start: {refusal}"));
        if !self.machine.is_allowed(refusal) {
            let rule =
                "a member restarts after any crash (crates/wal/src/lib.rs, crates/storage/src)";
            self.world.checks.violated(rule, format!("{}: {refusal}", self.name()));
        }
        // These errors are transient: a full disk gets free space again, and an injected flush failure happens once.
        let mut passing =
            NO_ROOM.iter().chain(FLUSH_FAILED).chain(TOO_OLD).chain(NOT_ADDED).chain(SUPERSEDED);
        if !passing.any(|reason| refusal.contains(reason)) {
            self.inner.lock().is_lost = true;
        }
    }

    /// Crashes the member.
    pub(crate) async fn crash(&self, crash: Crash) {
        if self.is_starting() {
            // Do nothing: the member is waiting to join, and has no data to lose.
            return;
        }
        if !self.is_up() {
            return self.clean_up().await;
        }
        self.world.log.record(self.name(), format_args!("{crash:?}"));
        self.apply_crash(crash);
        self.clean_up().await;
    }

    /// Kills the member, even if it is starting.
    pub(crate) async fn interrupt(&self) {
        let starting = self.inner.lock().starting.take();
        match starting {
            Some(scope) => {
                self.world.log.record(self.name(), "is killed while it starts");
                scope.kill();
            }
            None => self.crash(Crash::Kill).await,
        }
    }

    /// Decides what the disk holds after its member has crashed.
    fn apply_crash(&self, crash: Crash) {
        let mut inner = self.inner.lock();
        let inner = &mut *inner;
        let loss = match crash {
            Crash::Kill => Loss::Nothing,
            Crash::PowerLoss if inner.rng.u8(..4) == 0 => Loss::Everything,
            Crash::PowerLoss => Loss::Random,
        };
        if let Some(process) = &inner.process {
            inner.last_index = process.log.last_index().unwrap_or(0);
            process.scope.kill();
        }
        inner.is_used = false;
        inner.disk = inner.disk.after_crash(loss, &mut inner.rng);
        inner.state_dir.crash(Some(&mut inner.rng));
        self.world.net.process_ended(self.number, crash == Crash::Kill);
    }

    /// Cleans up after a member that has exited. The next member process starts only after the cleanup.
    async fn clean_up(&self) {
        let _one_at_a_time = self.cleaning.lock().await;
        let process = {
            let mut inner = self.inner.lock();
            let is_dead = inner.process.as_ref().is_some_and(|process| process.scope.is_dead());
            if is_dead { inner.process.take() } else { None }
        };
        let Some(process) = process else { return };
        let scope = process.scope.clone();
        scope.enter(|| drop(process));
        scope.gone().await;
        // If the member exited by itself, no crash has been applied to the disk yet. Treat such an exit as a kill.
        if self.is_used() {
            self.apply_crash(Crash::Kill);
        }
    }

    fn is_used(&self) -> bool {
        self.inner.lock().is_used
    }

    /// Stops the member gracefully, as SIGTERM does.
    pub(crate) async fn stop(&self) {
        let Some(member) = self.with(|member, _| Arc::clone(member)) else { return };
        self.world.log.record(self.name(), "stops gracefully");
        let scope = self.inner.lock().process.as_ref().map(|process| process.scope.clone());
        let Some(scope) = scope else { return };
        let hand_over = self.world.plan.election_timeout * 3 / 2;
        let stopping = async move { member.stop(hand_over).await };
        let stopped = scope.enter(|| tasks::spawn("stop", stopping));
        if tokio::time::timeout(Duration::from_secs(20), stopped).await.is_err() {
            let rule = "a member stops in time (src/server/mod.rs)";
            self.world.checks.violated(rule, format!("{} does not stop", self.name()));
        }
        if !scope.is_dead() {
            self.inner.lock().state_dir.crash(None);
            self.apply_crash(Crash::Kill);
        }
        self.clean_up().await;
    }

    /// Copies the disk, as a backup of the machine does.
    pub(crate) fn copy(&self) -> DiskCopy {
        let inner = self.inner.lock();
        DiskCopy {
            disk: inner.disk.durable_copy(),
            state_dir: inner.state_dir.durable_copy(&self.world.checks),
        }
    }

    /// Restores the disk of a stopped machine from a copy.
    pub(crate) fn restore(&self, copy: &DiskCopy) {
        assert!(!self.is_up(), "its disk is in use");
        let mut inner = self.inner.lock();
        inner.disk = copy.disk.durable_copy();
        inner.state_dir = copy.state_dir.durable_copy(&self.world.checks);
    }

    /// Replaces the disk of a stopped machine with an empty one.
    pub(crate) fn wipe_disk(&self) {
        assert!(!self.is_up(), "its disk is in use");
        let mut inner = self.inner.lock();
        inner.disk = SimDisk::new();
        inner.etcd_data = None;
        inner.state_dir = SimStateDir::new(self.number, &self.world.checks);
    }

    /// Puts the data of a former etcd member on the empty disk of a stopped machine.
    pub(crate) fn put_etcd_data(&self, etcd_data: EtcdData) {
        self.inner.lock().etcd_data = Some(etcd_data);
    }

    /// The id of the member that runs here.
    pub(crate) fn id(&self) -> Option<u64> {
        let owner = self.inner.lock().state_dir.owner();
        owner.map(|identity| identity.member_id.0)
    }

    /// Replaces the machine with a new one, whose member has the latest release and joins the cluster.
    pub(crate) fn replace_machine(&self) {
        self.wipe_disk();
        self.inner.lock().is_lost = false;
        self.install_release(level::LATEST);
        self.machine.joins.store(true, Ordering::Relaxed);
    }

    /// Prevents further starts until the machine is replaced.
    pub(crate) fn retire(&self) {
        self.inner.lock().is_lost = true;
    }

    /// Asks this member to change the membership; `None` if the member is down or stops meanwhile.
    pub(crate) async fn change_members(&self, change: Change) -> Option<Result<u64, Error>> {
        let member = self.with(|member, _| Arc::clone(member))?;
        let scope = self.inner.lock().process.as_ref().map(|process| process.scope.clone())?;
        let changing =
            async move { member.cluster.change_members(change).await.map(|reply| reply.added) };
        let changing = scope.enter(|| tasks::spawn("operator", changing));
        tokio::time::timeout(Duration::from_secs(15), changing).await.ok()?.ok()
    }

    /// Runs a client's request at this member, without a connection. Returns `None` if the member is down, refuses the
    /// request, or stops meanwhile.
    pub(crate) async fn call<F, T>(&self, call: impl FnOnce(Arc<Member>, Client) -> F) -> Option<T>
    where
        F: Future<Output = Result<T, Error>> + Send + 'static,
        T: Send + 'static,
    {
        let response = {
            let inner = self.inner.lock();
            let process = inner.process.as_ref().filter(|process| !process.scope.is_dead())?;
            let client = Client::new(Arc::clone(&process.worker));
            let call = call(Arc::clone(&process.member), client);
            process.scope.enter(|| tasks::spawn("client", call))
        };
        tokio::time::timeout(self.world.plan.call_timeout * 2, response).await.ok()?.ok()?.ok()
    }

    /// Damages the end of a stopped machine's log, so that recovery drops the last batch as torn.
    pub(crate) fn tear_end(&self) {
        let disk = self.disk();
        let files = disk.files();
        let newest = files.iter().rfind(|(name, _)| name.ends_with(".wal"));
        let (name, bytes) = newest.expect("a log has a segment");
        let Some(last) = bytes.iter().rposition(|byte| *byte != 0) else { return };
        disk.tamper(name, |bytes| bytes[last] ^= 1);
    }

    /// See [`SimStateDir::alter`].
    pub(crate) fn alter(&self, value: &[u8]) {
        assert!(!self.is_up(), "its disk is in use");
        self.inner.lock().state_dir.alter(value);
    }

    /// Deletes the newest log file of a stopped machine.
    pub(crate) fn lose_newest_segment(&self) {
        let disk = self.disk();
        let files = disk.files();
        let newest = files.keys().rfind(|name| name.ends_with(".wal"));
        disk.delete(newest.expect("a log has a segment"));
    }

    /// Installs a release that supports feature levels up to `known_level`. It takes effect at the next start.
    pub(crate) fn install_release(&self, known_level: Level) {
        self.machine.known_level.store(known_level.0, Ordering::Relaxed);
    }

    /// Sets whether the next start uses `--force-new-cluster`.
    pub(crate) fn force_new_cluster(&self, forces_new_cluster: bool) {
        self.machine.forces_new_cluster.store(forces_new_cluster, Ordering::Relaxed);
    }

    /// Turns on `--quorate-self-repair` from the next start.
    pub(crate) fn enable_self_repair(&self) {
        self.machine.repairs_itself.store(true, Ordering::Relaxed);
    }

    /// The highest feature level that the installed release supports.
    pub(crate) fn installed(&self) -> Level {
        Level(self.machine.known_level.load(Ordering::Relaxed))
    }

    /// Pauses or resumes the member. Time continues meanwhile.
    pub(crate) fn pause(&self, is_paused: bool) {
        if let Some(process) = &self.inner.lock().process {
            process.scope.pause(is_paused);
        }
    }

    /// Suspends the whole machine for `time`: neither its member nor its monotonic clock advances.
    pub(crate) async fn sleep(&self, time: Duration) {
        self.pause(true);
        tokio::time::sleep(time).await;
        *self.machine.suspended.lock() += time;
        self.pause(false);
    }

    /// Moves the wall clock.
    pub(crate) fn shift_clock(&self, milliseconds: i64) {
        self.machine.wall_offset_ms.fetch_add(milliseconds, Ordering::Relaxed);
    }

    /// Hangs or resumes the disk that holds the state. The log is on another disk.
    pub(crate) fn hang_state(&self, is_hung: bool) {
        let full = limits::STORAGE_BACKLOG_BYTES_MAX + 1;
        self.set_backlog(if is_hung { full } else { 0 });
    }

    /// Makes the storage of the state report `bytes` of unwritten changes.
    pub(crate) fn set_backlog(&self, bytes: usize) {
        self.inner.lock().state_dir.set_backlog(bytes);
    }

    /// See [`SimStateDir::set_slow_commit_time`].
    pub(crate) fn set_slow_commit_time(&self, time: Duration) {
        self.inner.lock().state_dir.set_slow_commit_time(time);
    }

    /// Sets how long work on a blocking thread takes, such as a script. With `None`, the time is random.
    pub(crate) fn set_blocking_time(&self, time: Option<Duration>) {
        *self.machine.blocking_time.lock() = time;
    }

    /// Makes every flush of the log take at least `time`, also after a restart.
    pub(crate) fn set_flush_time(&self, time: Duration) {
        *self.machine.flush_min.lock() = time;
    }

    /// Sets whether the storage of the state reports damage. Its reads still succeed.
    pub(crate) fn set_damaged(&self, is_damaged: bool) {
        self.inner.lock().state_dir.set_damaged(is_damaged);
    }

    /// Ends all faults of the disks. A flush in progress still takes its time.
    pub(crate) fn heal_disk(&self) {
        self.stall(Duration::ZERO);
        self.set_flush_time(Duration::ZERO);
        self.hang_state(false);
        self.set_damaged(false);
        self.disk().limit_bytes(None);
        self.disk().fail_flush_at(u64::MAX);
    }

    /// Stalls the disk for `time`. A flush that begins during the stall completes only after the stall has ended.
    pub(crate) fn stall(&self, time: Duration) {
        *self.machine.stalled_until.lock() = Some(now() + time);
    }
}

/// The machine as its member sees it.
pub(crate) struct Machine {
    name: String,
    number: usize,
    world: Arc<World>,
    rng: Mutex<Rng>,
    wall_offset_ms: AtomicI64,
    /// The highest feature level that the installed release supports.
    known_level: AtomicU32,
    /// Whether the member is started with `--initial-cluster-state=existing`.
    joins: AtomicBool,
    /// Whether the member is started with `--force-new-cluster`.
    forces_new_cluster: AtomicBool,
    /// Whether the member is started with `--quorate-self-repair`.
    repairs_itself: AtomicBool,
    suspended: Mutex<Duration>,
    flush_min: Mutex<Duration>,
    stalled_until: Mutex<Option<Instant>>,
    blocking_time: Mutex<Option<Duration>>,
    /// Error texts that injected faults may cause.
    allowed_errors: Mutex<Vec<&'static str>>,
}

impl Machine {
    fn draw(&self, max: Duration) -> Duration {
        let micros = u64::try_from(max.as_micros()).unwrap_or(u64::MAX);
        Duration::from_micros(self.rng.lock().u64(..=micros))
    }

    /// Whether an error was caused by an injected fault.
    fn is_allowed(&self, error: &str) -> bool {
        let allowed_errors = self.allowed_errors.lock();
        !error.contains("panicked") && allowed_errors.iter().any(|allowed| error.contains(allowed))
    }

    /// Upgrades the release when the error says that a newer one is needed, as an operator would.
    fn upgrade_if_required(&self, error: &str) {
        if TOO_OLD.iter().any(|reason| error.contains(reason)) {
            self.known_level.store(level::LATEST.0, Ordering::Relaxed);
        }
    }

    /// The duration of the next flush.
    fn flush_time(&self) -> Duration {
        traces::flushes(self.number);
        let stall = self.stalled_until.lock().map(|until| until - now());
        self.draw(self.world.plan.flush_max)
            .max(stall.unwrap_or_default())
            .max(*self.flush_min.lock())
    }
}

impl Environment for Machine {
    fn name(&self) -> &str {
        &self.name
    }

    fn unix_ms(&self) -> u64 {
        let passed = self.world.log.now().as_millis();
        let now = BEGIN_MS + u64::try_from(passed).unwrap_or(u64::MAX);
        now.saturating_add_signed(self.wall_offset_ms.load(Ordering::Relaxed))
    }

    fn suspended(&self) -> Duration {
        *self.suspended.lock()
    }

    fn blocking_time(&self) -> Duration {
        self.blocking_time.lock().unwrap_or_else(|| self.draw(self.world.plan.blocking_max))
    }

    fn exited(&self, reason: &str) {
        self.upgrade_if_required(reason);
        self.world.net.process_ended(self.number, true);
        self.world.log.record(&self.name, format_args!("ends itself: {reason}"));
        if !self.is_allowed(reason) {
            let rule = "a member with an intact disk does not exit by itself (src/lib.rs, 9)";
            self.world.checks.violated(rule, format!("{}: {reason}", self.name));
        }
    }
}

/// Receives the events of a simulated member's log.
struct LogObserver {
    machine: Arc<Machine>,
}

impl WalObserver for LogObserver {
    fn space_low(&self, low: bool) {
        self.machine
            .world
            .log
            .record(&self.machine.name, format_args!("space for the log is low: {low}"));
    }

    fn failed(&self, error: &WalError) {
        if let Some(scope) = Scope::current() {
            scope.exit(&format!("the log failed: {error}"));
        }
    }
}

/// The machine's disk, as the booting member sees it.
struct MemberFiles {
    world: Arc<World>,
    machine: Arc<Machine>,
    disk: SimDisk,
    state_dir: SimStateDir,
    etcd_data: Option<EtcdData>,
}

/// The error message of a member that does not start.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Refusal(String);

impl bootstrap::MemberFiles for MemberFiles {
    type Error = Refusal;

    fn owner(&self) -> Option<Identity> {
        self.state_dir.owner()
    }

    fn claim(
        &mut self,
        identity: Identity,
        cluster_version: ClusterVersion,
    ) -> Result<(), Refusal> {
        self.state_dir.claim(identity, cluster_version);
        Ok(())
    }

    fn cluster_version(&self) -> ClusterVersion {
        self.state_dir.cluster_version().unwrap_or_default()
    }

    /// Always false, because simulated clusters turn on self-repair only after they have formed.
    fn may_form_cluster(&self) -> bool {
        false
    }

    fn forbid_forming(&mut self) -> Result<(), Refusal> {
        Ok(())
    }

    fn initial_data(&self) -> Option<BaseSnapshot> {
        self.etcd_data.map(|etcd_data| etcd_data.initial_data)
    }

    /// The refusal marks the machine as lost, so it does not start again with this disk.
    fn set_restore_aside(&mut self) -> Result<PathBuf, Refusal> {
        self.etcd_data = None;
        Ok(PathBuf::from("old-restore"))
    }

    async fn import_data(
        &mut self,
        identity: Identity,
        members: &BTreeMap<u64, MemberNode>,
        BaseSnapshot { id: incarnation, .. }: BaseSnapshot,
    ) -> Result<(), Refusal> {
        let etcd_data = self.etcd_data.expect("`initial_data` has returned it");
        // Sleep for about as long as a real member needs to read etcd's data.
        tokio::time::sleep(Duration::from_secs(3)).await;
        etcd_data
            .fill(&self.state_dir, members, incarnation)
            .map_err(|error| Refusal(error.to_string()))?;
        self.claim(identity, ClusterVersion { level: IMPORT_LEVEL_MIN, incarnation })
    }

    fn open(self, identity: Identity) -> Result<OpenedFiles, Refusal> {
        let MemberFiles { world, machine, disk, state_dir, etcd_data: _ } = self;
        let cluster_version = state_dir.cluster_version().expect("the disk was claimed");
        if cluster_version.level > Level(machine.known_level.load(Ordering::Relaxed)) {
            return Err(Refusal(format!("the disk is of level {}", cluster_version.level)));
        }
        let log =
            open_log(&world.plan, identity, &machine, disk, cluster_version).map_err(Refusal)?;
        let state =
            open_state(&world.plan, &state_dir).map_err(|error| Refusal(error.to_string()))?;
        check_together(&log, state.applied().unwrap_or_default()).map_err(Refusal)?;
        world.checks.opened(machine.number, state.applied().map(|at| at.index));
        Ok(OpenedFiles { log, state, state_dir: Arc::new(state_dir) })
    }
}

type Booted = (Arc<Member>, Arc<Worker>, LogStore, Services);

/// Boots a member as `server` does, but without ports.
async fn boot(
    world: Arc<World>,
    machine: Arc<Machine>,
    (disk, state_dir, etcd_data): (SimDisk, SimStateDir, Option<EtcdData>),
) -> Result<Booted, String> {
    let scope = Scope::current().expect("a member boots in its scope");
    let plan = &world.plan;
    let number = machine.number;
    let at_fatal = scope.clone();
    let files = MemberFiles {
        world: Arc::clone(&world),
        machine: Arc::clone(&machine),
        disk,
        state_dir,
        etcd_data,
    };
    let boot = Boot {
        files,
        membership: membership(plan, number, machine.joins.load(Ordering::Relaxed)),
        known_level: Level(machine.known_level.load(Ordering::Relaxed)),
        connector: Arc::new(MemberNetwork {
            net: world.net.clone(),
            from: number,
            election_timeout: plan.election_timeout,
        }),
        metrics: Arc::default(),
        options: member_options(plan, number),
        node_options: node_options(plan, number),
        front_ends: quorate::api::front_ends(Default::default(), Default::default(), 1),
        forces_new_cluster: machine.forces_new_cluster.load(Ordering::Relaxed),
        advertised_urls: None,
        is_local: false,
        listed: None,
        exposure: bootstrap::Exposure::default(),
        repairs_itself: machine.repairs_itself.load(Ordering::Relaxed),
        on_fatal: Arc::new(move |reason: &str| at_fatal.exit(reason)),
    };
    let mut served = None;
    let serve = |service: &Arc<PeerService>, _: &Arc<Peers>| {
        let peer = PeerServer::from_arc(Arc::clone(service))
            .max_decoding_message_size(limits::PEER_MESSAGE_BYTES_MAX)
            .max_encoding_message_size(limits::PEER_MESSAGE_BYTES_MAX);
        let starting =
            Services { scope: scope.clone(), peer: peer.clone(), api: None, member: None };
        world.net.serve(number, starting);
        served = Some(peer);
    };
    let prepared = boot.prepare(serve).await.map_err(|error| error.to_string())?;
    let peer = served.expect("the others can reach it");
    let log = prepared.log().clone();
    let started = Box::pin(prepared.start()).await;
    let (member, worker_threads) = started.map_err(|error| error.to_string())?;
    let removed = Arc::clone(&member);
    let ends = scope.clone();
    drop(tasks::spawn("removed", async move {
        removed.cluster.wait_removed().await;
        ends.exit(REMOVED);
    }));
    let worker_thread = worker_threads.into_iter().next().expect("there is one serving thread");
    let worker = Arc::clone(&worker_thread.worker);
    drop(tasks::spawn("deliver", worker_thread.deliver(Arc::clone(&member))));
    let api = Api::new(Arc::clone(&member), Arc::clone(&worker), Arc::default());
    let services =
        Services { scope, peer, api: Some(Arc::new(api)), member: Some(Arc::clone(&member)) };
    Ok((member, worker, log, services))
}

/// The initial membership of the member `number`, as its flags would specify it. The first members bootstrap the
/// cluster, and later ones join it.
fn membership(plan: &Plan, number: usize, joins: bool) -> InitialMembership {
    let node = |number: usize| {
        let name = format!("m{number}");
        let peer_urls = peer_urls(number);
        (member_id(number), MemberNode { name, peer_urls, ..MemberNode::default() })
    };
    let identity =
        Identity { cluster_id: ClusterId(CLUSTER_ID), member_id: MemberId(member_id(number)) };
    let listed = if joins { plan.members + plan.spares } else { plan.members };
    let members = (0..listed).map(node).collect();
    InitialMembership { identity, members, joins, records: None, waiting: Arc::default() }
}

fn open_log(
    plan: &Plan,
    identity: Identity,
    machine: &Arc<Machine>,
    disk: SimDisk,
    cluster_version: ClusterVersion,
) -> Result<LogStore, String> {
    let Identity { cluster_id, member_id } = identity;
    let identity = wal::Identity { cluster_id: cluster_id.0, member_id: member_id.0 };
    let mut options = wal::Options::on(Arc::new(disk), identity);
    options.segment_bytes = plan.segment_bytes;
    options.format = cluster_version.log_format();
    options.observer = Arc::new(LogObserver { machine: Arc::clone(machine) });
    let pace = Arc::clone(machine);
    options.workers = Workers::Tasks(Arc::new(move || pace.flush_time()));
    LogStore::open_with_cache(options, plan.ring_bytes).map_err(|error| error.to_string())
}

fn open_state(
    plan: &Plan,
    state_dir: &SimStateDir,
) -> Result<State, quorate::storage::StorageError> {
    let options = Options { value_cache_bytes: plan.value_cache_bytes };
    State::open(state_dir.open(), options)
}

/// Checks that the log and the state fit together, as `src/bootstrap/open.rs` does. Fails if entries are missing
/// between the state and the log, or if the log is new but the state is not empty.
fn check_together(log: &LogStore, at: Position) -> Result<(), String> {
    let applied = at.index;
    // Term 0 marks the last entry of restored data, which no leader wrote.
    if log.is_fresh() && at.term > 0 {
        return Err(format!("the log is empty, the state holds entries up to {applied}"));
    }
    match log.purged_index() {
        Some(purged) if applied < purged => {
            Err(format!("the state ends at {applied}, the log begins behind {purged}"))
        }
        _ => Ok(()),
    }
}

fn member_options(plan: &Plan, number: usize) -> MemberOptions {
    MemberOptions {
        audit_log: None,
        flags: Vec::new(),
        has_open_peer_port: false,
        preferred_leaders: plan.preferred_leader.iter().map(|at| format!("m{at}")).collect(),
        name: format!("m{number}"),
        client_urls: vec![format!("http://member-{number}:2379")],
        request_bytes_max: limits::REQUEST_BYTES_MAX_DEFAULT,
        response_bytes_max: plan.response_bytes_max,
        warning_apply_duration: Duration::from_millis(100),
        warning_unary_request_duration: limits::WARNING_UNARY_REQUEST_DEFAULT,
        txn_ops_max: limits::TXN_OPS_MAX_DEFAULT,
        command_time_limit: Duration::from_secs(3),
        lease_ttl_seconds_min: 1,
        quota_bytes: 0,
        process_bytes_max: None,
        auto_compaction: AutoCompaction::Off,
        compaction_pace: CompactionPace::default(),
        corruption_checks: CorruptionChecks::default(),
        auth: AuthOptions { token_ttl: Duration::from_secs(300), ..AuthOptions::default() },
        watch_progress_interval: Duration::from_secs(10),
        election_timeout: plan.election_timeout,
        request_timeout: Duration::from_secs(5) + 2 * plan.election_timeout,
    }
}

fn node_options(plan: &Plan, number: usize) -> NodeOptions {
    NodeOptions {
        heartbeat_interval: plan.heartbeat_interval,
        election_timeout: plan.election_timeout,
        catchup_entries: plan.catchup_entries,
        snapshot_count: plan.snapshot_count,
        log_retained_bytes_max: plan.log_retained_bytes_max,
        strict_reconfig_check: true,
        is_preferred_leader: plan.preferred_leader == Some(number),
        serves_diverged: false,
        creates_watch_rule: true,
        skip_entry: None,
        learners_max: 1,
        state_options: Options { value_cache_bytes: plan.value_cache_bytes },
    }
}
