//! Forks a cluster, and puts a minority of the copy's disks into the real cluster.
//!
//! All disks are copied at a random moment. Both sides then write, purge and elect, under random faults. Once every
//! member of both sides has durably committed an entry of its own side, disks are swapped: in the running cluster, or
//! across a restart of all members. Further faults may follow.
//!
//! Clients use all members throughout, including the swapped ones. No read may miss an acknowledged write or show one
//! of the copy. The swapped members, and only they, must be taken out, and must count for no commit.
//!
//! The copy runs in a simulation of its own, with its own invariants. Meanwhile, the real cluster's time stands still.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fastrand::Rng;
use futures_util::future::join_all;
use quorate::level;
use quorate::pb::etcdserverpb::{PutRequest, RangeRequest};
use quorate::raft::Problem;
use quorate::raft::types::LogId;
use support::history::{History, Op, Outcome, Reply};
use support::workload::ClusterClient;
use tokio::time::{sleep, timeout};

use super::machines::host::{Crash, DiskCopy, Host};
use super::machines::log::now;
use super::machines::net::Link;
use super::nemesis::{FaultCounts, Nemesis};
use super::plan::{FIRST_SHORT_SEED, Faults, Plan};
use super::run::{
    Report, STACK_BYTES, check_convergence, connection, in_prepared_simulation, in_simulation,
    monitor, report,
};
use super::scenarios::SimCluster;

const KEEPS_WRITES: &str = "a disk from a copy undoes no write (crates/raft/src/replica/forks.rs)";
const NEVER_LEADS: &str = "a member that has forked never leads (crates/raft/src/replica/forks.rs)";
const TAKEN_OUT: &str =
    "exactly the members that have forked are taken out (crates/raft/src/replica/forks.rs)";
const NO_COMMIT: &str =
    "a member that has forked counts for no commit (crates/raft/src/replica/forks.rs)";
const SERVES: &str = "the real members serve (crates/raft/src/replica/forks.rs)";

/// A member that has forked is taken out within this time after a leader has committed an entry.
const DETECTION_TIME_MAX: Duration = Duration::from_secs(2);

/// Upper bound of either side's run, in simulated time.
const RUN_TIME_MAX: Duration = Duration::from_secs(240);

const POLL: Duration = Duration::from_millis(20);

/// The prefixes of the keys that the two sides write.
pub(crate) const REAL: &str = "real/";
pub(crate) const COPY: &str = "copy/";

/// What happens in one run.
#[derive(Debug, Clone)]
pub(crate) struct Story {
    /// How long faults are injected before the disks are copied.
    pub(crate) before_fork: Duration,
    pub(crate) real: Course,
    pub(crate) copy: Course,
    /// All members, in the order in which they are swapped or restarted.
    pub(crate) order: Vec<usize>,
    /// The members that get their disk of the copy.
    pub(crate) swapped: BTreeSet<usize>,
    /// Whether all members stop for the swap.
    pub(crate) restarts_all: bool,
    /// The pause after each start during the swap.
    pub(crate) start_pause: Duration,
    /// How long faults are injected after the swap.
    pub(crate) after_swap: Duration,
}

/// What one side does between the fork and the swap.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Course {
    pub(crate) elections: u32,
    /// Writes in addition to those of the clients.
    pub(crate) writes: u32,
    /// How long faults are injected. That happens twice: before and after all members commit an entry of this side.
    pub(crate) faults: Duration,
}

impl Story {
    fn draw(plan: &Plan) -> Story {
        let rng = &mut Rng::with_seed(plan.seed ^ 0xf02c_5702);
        let millis_max = if plan.seed < FIRST_SHORT_SEED { 4_000 } else { 1_500 };
        // A third of the draws are zero, so that the sides often differ by very little.
        let amount = |rng: &mut Rng, max: u32| if rng.u8(..3) == 0 { 0 } else { rng.u32(..=max) };
        let time = |rng: &mut Rng, max: u32| Duration::from_millis(amount(rng, max).into());
        let course = |rng: &mut Rng| Course {
            elections: amount(rng, 5),
            writes: amount(rng, 150),
            faults: time(rng, millis_max),
        };
        let mut order: Vec<usize> = (0..plan.members).collect();
        rng.shuffle(&mut order);
        let swapped = order[..rng.usize(1..=plan.members / 2)].iter().copied().collect();
        rng.shuffle(&mut order);
        Story {
            before_fork: time(rng, millis_max),
            real: course(rng),
            copy: course(rng),
            order,
            swapped,
            restarts_all: rng.bool(),
            start_pause: time(rng, 2_000),
            after_swap: time(rng, 2 * millis_max),
        }
    }
}

/// The plan of `seed`, with three or five voters. It has no faults that damage a disk or block a start, because the
/// swapped members are the minority that may be lost.
fn plan(seed: u64) -> Plan {
    let plan = Plan::of(seed);
    let faults = Faults {
        full_disks: false,
        bad_disks: false,
        restored_disks: false,
        releases: false,
        members: false,
        ..plan.faults
    };
    let mut rng = Rng::with_seed(seed ^ 0xf02c);
    // The sides are short-lived, so they purge only if they keep very few entries.
    let retained = if rng.u8(..5) == 0 { 5_000 } else { rng.u64(1..10) };
    Plan {
        members: if rng.bool() { 3 } else { 5 },
        spares: 0,
        release: level::LATEST,
        snapshot_count: 2 * retained,
        catchup_entries: retained,
        faults,
        ..plan
    }
}

/// Runs `seed` to its end.
pub(crate) fn run(seed: u64) -> Report {
    in_simulation(plan(seed), async |world, hosts| {
        let cluster = SimCluster { world: Arc::clone(world), hosts: Rc::clone(hosts) };
        let counts = play(&cluster, &Story::draw(&world.plan)).await;
        report(world, counts, &History::default())
    })
}

/// Plays `story` in `cluster`. Returns the number of faults per kind, including the kind of the swap.
pub(crate) async fn play(cluster: &SimCluster, story: &Story) -> FaultCounts {
    cluster.world.log.record("story", format_args!("{story:?}"));
    let side = Side::new(cluster, REAL);
    let mut nemesis = Nemesis::new(&cluster.world, &cluster.hosts);
    let mut counts = FaultCounts::new();
    side.beside_clients(async {
        cluster.wait_for_latest_level().await;
        nemesis.run(now() + story.before_fork).await;
        let fork_index = cluster.last_index();
        let copy = cluster.run_copy(async |cluster| {
            let side = Side::new(cluster, COPY);
            let mut nemesis = Nemesis::new(&cluster.world, &cluster.hosts);
            side.beside_clients(side.follow(story.copy, &mut nemesis, fork_index)).await;
        });
        side.follow(story.real, &mut nemesis, fork_index).await;
        counts.extend(copy.describe(cluster, fork_index).map(|kind| (kind, 1)));

        if story.after_swap.is_zero() {
            // Calm down first, because draining the network after the swap could hide a slow detection.
            cluster.calm_down(&mut nemesis).await;
            side.swap(story, &copy).await;
        } else {
            side.swap(story, &copy).await;
            nemesis.run(now() + story.after_swap).await;
            cluster.calm_down(&mut nemesis).await;
        }
        side.check_taken_out().await;
        side.check_no_commit().await;
        side.check_real_members_serve().await;
    })
    .await;
    counts.extend(nemesis.counts());
    counts
}

/// What is left of a copy of the cluster after its run.
pub(crate) struct Copied {
    disks: Vec<DiskCopy>,
    /// The highest last log id of its members.
    last_log_id: Option<LogId>,
    /// The highest index that one of its members has purged.
    purged_index: Option<u64>,
}

impl Copied {
    /// How the copy relates to the `real` cluster, for the summary.
    fn describe(&self, real: &SimCluster, fork_index: u64) -> impl Iterator<Item = &'static str> {
        let is_ahead = self.last_log_id > real.last_log_id();
        let kinds = [
            ("copy is ahead", is_ahead),
            ("copy is behind", !is_ahead),
            ("copy has purged the fork", self.purged_index > Some(fork_index)),
            ("real side has purged the fork", real.purged_index() > Some(fork_index)),
        ];
        kinds.into_iter().filter_map(|(kind, applies)| applies.then_some(kind))
    }
}

impl SimCluster {
    /// Waits until all members have applied the latest feature level, at which they can tell copies apart.
    pub(crate) async fn wait_for_latest_level(&self) {
        let has_risen = |host: &Arc<Host>| {
            let level =
                host.with(|member, _| member.reads.blocking_state().cluster_version().level);
            host.is_lost() || level == Some(level::LATEST)
        };
        self.wait_for("the level rises", || self.hosts.iter().all(has_risen)).await;
    }

    /// An index beyond which no member has an entry.
    pub(crate) fn last_index(&self) -> u64 {
        self.hosts.iter().map(|host| host.last_index()).max().unwrap_or(0)
    }

    fn last_log_id(&self) -> Option<LogId> {
        self.hosts.iter().filter_map(|host| host.with(|_, log| log.last_log_id())?).max()
    }

    fn purged_index(&self) -> Option<u64> {
        self.hosts.iter().filter_map(|host| host.with(|_, log| log.purged_index())?).max()
    }

    /// Copies all disks, starts another cluster from them, and runs `scenario` there. Takes no time in this cluster.
    pub(crate) fn run_copy(&self, scenario: impl AsyncFnOnce(&SimCluster) + Send) -> Copied {
        let disks: Vec<DiskCopy> = self.hosts.iter().map(|host| host.copy()).collect();
        let plan = Plan { seed: !self.world.plan.seed, ..self.world.plan.clone() };
        let age_ms = self.world.log.now().as_millis() as i64;
        let prepare = move |hosts: &[Arc<Host>]| {
            for (host, disk) in hosts.iter().zip(&disks) {
                host.replace_machine();
                host.restore(disk);
                host.shift_clock(age_ms);
            }
        };
        let simulate = move || {
            in_prepared_simulation(plan, prepare, async |world, hosts| {
                let cluster = SimCluster { world: Arc::clone(world), hosts: Rc::clone(hosts) };
                scenario(&cluster).await;
                let copy = Copied {
                    disks: hosts.iter().map(|host| host.copy()).collect(),
                    last_log_id: cluster.last_log_id(),
                    purged_index: cluster.purged_index(),
                };
                (copy, world.checks.violations(), world.log.text())
            })
        };
        // A simulation needs a thread of its own, for its runtime, its log and its random numbers.
        let (copy, violations, log) = std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
            thread.spawn_scoped(scope, simulate).unwrap().join().expect("the copy does not panic")
        });
        log.lines().for_each(|line| self.world.log.record("copy", line));
        for violation in violations {
            self.violated("a copy of a cluster works like any other", violation);
        }
        copy
    }

    /// Ends all faults, including the noise of the links, and waits until they can hold up no call. A leader
    /// sends one heartbeat at a time to each follower, so one delayed frame can stop their comparison for seconds.
    async fn calm_down(&self, nemesis: &mut Nemesis<'_>) {
        self.world.net.set_default(Link::default());
        nemesis.heal().await;
        self.world.net.drain().await;
    }

    fn diverged(&self) -> BTreeSet<usize> {
        let has_diverged = |host: &&Arc<Host>| {
            host.with(|member, _| member.node().health.status().has(Problem::Diverged))
                == Some(true)
        };
        self.hosts.iter().filter(has_diverged).map(|host| host.number).collect()
    }
}

/// The real cluster or its copy, and what its clients know.
pub(crate) struct Side<'c> {
    cluster: &'c SimCluster,
    prefix: &'static str,
    writes: Cell<u64>,
    acknowledged: RefCell<Vec<Bytes>>,
    /// The members that have a disk of the other side.
    swapped: RefCell<BTreeSet<usize>>,
}

impl<'c> Side<'c> {
    pub(crate) fn new(cluster: &'c SimCluster, prefix: &'static str) -> Side<'c> {
        let (writes, acknowledged, swapped) = Default::default();
        Side { cluster, prefix, writes, acknowledged, swapped }
    }

    /// The members that have a disk of this side.
    fn own_hosts(&self) -> Vec<Arc<Host>> {
        let is_own = |host: &&Arc<Host>| !self.swapped.borrow().contains(&host.number);
        self.cluster.hosts.iter().filter(is_own).cloned().collect()
    }

    /// Tries once to write a new key at the member `at`. Returns whether that was acknowledged.
    async fn try_write(&self, at: usize) -> bool {
        let key =
            Bytes::from(format!("{}{}", self.prefix, self.writes.replace(self.writes.get() + 1)));
        let put =
            PutRequest { key: key.clone(), value: vec![0; 100].into(), ..PutRequest::default() };
        let client = connection(&self.cluster.world, &self.cluster.hosts, at);
        let is_acknowledged = matches!(client.call(Op::Put(put)).await, Outcome::Ok(_));
        self.acknowledged.borrow_mut().extend(is_acknowledged.then_some(key));
        is_acknowledged
    }

    /// Writes a new key at the leader, and retries until that succeeds. Returns the leader.
    pub(crate) async fn write(&self) -> usize {
        loop {
            let leader = self.cluster.leader(0..self.cluster.hosts.len()).await;
            if self.try_write(leader).await {
                return leader;
            }
            sleep(POLL).await;
        }
    }

    /// Tries once to read all keys at the member `at`, and checks them. Returns whether the member has responded.
    pub(crate) async fn try_read(&self, at: usize) -> bool {
        let acknowledged = self.acknowledged.borrow().len();
        let all = RangeRequest { keys_only: true, ..support::workload::request::all() };
        let client = connection(&self.cluster.world, &self.cluster.hosts, at);
        let Outcome::Ok(Reply::Range(read)) = client.call(Op::Range(all)).await else {
            return false;
        };
        let keys: BTreeSet<Bytes> = read.kvs.into_iter().map(|pair| pair.key).collect();
        if let Some(key) =
            self.acknowledged.borrow()[..acknowledged].iter().find(|key| !keys.contains(*key))
        {
            self.cluster.violated(KEEPS_WRITES, format!("m{at} lacks {key:?}"));
        }
        let is_foreign = |key: &&Bytes| self.prefix == REAL && key.starts_with(COPY.as_bytes());
        if let Some(key) = keys.iter().find(is_foreign) {
            self.cluster.violated(KEEPS_WRITES, format!("m{at} has {key:?}"));
        }
        true
    }

    /// Runs `work` while each member has a client. Ends early at the first violation.
    async fn beside_clients(&self, work: impl Future<Output = ()>) {
        let SimCluster { world, hosts } = self.cluster;
        let client = async |at: usize| {
            let mut rng = Rng::with_seed(world.plan.seed.wrapping_add(at as u64));
            loop {
                if rng.u8(..4) == 0 {
                    self.try_read(at).await;
                } else {
                    self.try_write(at).await;
                }
                sleep(Duration::from_millis(rng.u64(..600))).await;
            }
        };
        tokio::select! {
            biased;
            () = work => {}
            _ = join_all((0..hosts.len()).map(client)) => {}
            () = self.check_roles() => {}
            () = monitor(world, hosts) => {}
            () = sleep(RUN_TIME_MAX) => {
                self.cluster.violated(SERVES, format!("the run has not ended after {RUN_TIME_MAX:?}"));
            }
        }
    }

    /// Returns with a violation once a swapped member leads, or another member is taken out.
    async fn check_roles(&self) {
        loop {
            sleep(POLL).await;
            let swapped = self.swapped.borrow().clone();
            if let Some(at) = swapped.iter().find(|at| self.cluster.hosts[**at].leads()) {
                return self.cluster.violated(NEVER_LEADS, format!("m{at} leads"));
            }
            if let Some(at) = self.cluster.diverged().difference(&swapped).next() {
                return self.cluster.violated(TAKEN_OUT, format!("m{at} has its own disk"));
            }
        }
    }

    /// Runs `course`. Each member then has durably committed an entry beyond `fork_index`.
    async fn follow(&self, course: Course, nemesis: &mut Nemesis<'_>, fork_index: u64) {
        nemesis.run(now() + course.faults).await;
        nemesis.heal().await;
        for _ in 0..course.elections {
            let leader = &self.cluster.hosts[self.write().await];
            leader.crash(Crash::Kill).await;
            leader.start().await;
        }
        for _ in 0..course.writes {
            self.write().await;
        }
        self.commit_beyond(fork_index).await;
        nemesis.run(now() + course.faults).await;
    }

    /// Writes until each member has durably committed an entry beyond `index`.
    pub(crate) async fn commit_beyond(&self, index: u64) {
        let hosts = &self.cluster.hosts;
        let applied = |host: &Arc<Host>| host.with(|member, _| member.node().applied_index());
        while hosts.iter().any(|host| applied(host) <= Some(index)) {
            self.write().await;
            sleep(POLL).await;
        }
        // A log stores its committed position with the next entry that it flushes.
        let last_index = self.cluster.last_index();
        let durable = |host: &Arc<Host>| host.with(|_, log| log.durable_index()).flatten();
        while hosts.iter().any(|host| durable(host) <= Some(last_index)) {
            self.write().await;
            sleep(POLL).await;
        }
    }

    /// Crashes the member `at`, and gives it its disk of `copy`.
    pub(crate) async fn swap_disk(&self, at: usize, copy: &Copied) {
        let SimCluster { world, hosts } = self.cluster;
        hosts[at].crash(Crash::Kill).await;
        world.log.record("operator", format_args!("gives m{at} its disk of the copy"));
        hosts[at].restore(&copy.disks[at]);
        world.checks.expect_fork(at);
        self.swapped.borrow_mut().insert(at);
    }

    async fn swap(&self, story: &Story, copy: &Copied) {
        let hosts = &self.cluster.hosts;
        if story.restarts_all {
            for host in hosts.iter() {
                host.crash(Crash::PowerLoss).await;
            }
        }
        for &at in &story.order {
            if story.swapped.contains(&at) {
                self.swap_disk(at, copy).await;
            } else if !story.restarts_all {
                continue;
            }
            hosts[at].start().await;
            sleep(story.start_pause).await;
        }
    }

    /// Checks that the swapped members are soon taken out, and that the leader reports them. All members must be up.
    async fn check_taken_out(&self) {
        self.write().await;
        self.check_taken_out_soon().await;
    }

    /// Like [`Side::check_taken_out`] if there is a leader that has committed an entry. Writes nothing.
    pub(crate) async fn check_taken_out_soon(&self) {
        let swapped = self.swapped.borrow().clone();
        let hosts = &self.cluster.hosts;
        let ids = swapped.iter().map(|at| hosts[*at].id().expect("it has started")).collect();
        let reported = || {
            let leader = hosts.iter().find(|host| host.leads())?;
            let disagreement = leader.with(|member, _| member.node().health.disagreement())??;
            Some(BTreeSet::from_iter(disagreement.members))
        };
        let is_found = async {
            while self.cluster.diverged() != swapped || reported().as_ref() != Some(&ids) {
                sleep(POLL).await;
            }
        };
        if timeout(DETECTION_TIME_MAX, is_found).await.is_err() {
            let text = format!(
                "of {swapped:?}, {:?} have diverged after {DETECTION_TIME_MAX:?}, and the leader reports {:x?}",
                self.cluster.diverged(),
                reported()
            );
            self.cluster.violated(TAKEN_OUT, text);
        }
    }

    /// Stops followers until the leader has a majority only with the swapped members. A write must then fail.
    async fn check_no_commit(&self) {
        let leader = self.write().await;
        let mut followers = self.own_hosts();
        followers.retain(|host| host.number != leader);
        let stopped = &followers[self.cluster.hosts.len() / 2 - 1..];
        for host in stopped {
            host.crash(Crash::Kill).await;
        }
        if self.try_write(leader).await {
            self.cluster.violated(NO_COMMIT, format!("m{leader} has acknowledged a write"));
        }
        join_all(stopped.iter().map(|host| host.start())).await;
    }

    /// Checks that each member with its own disk serves writes and reads, and that these members have the same data.
    pub(crate) async fn check_real_members_serve(&self) {
        let own_hosts = self.own_hosts();
        let limit = self.cluster.world.plan.election_timeout * 20 + Duration::from_secs(15);
        for host in &own_hosts {
            let serves = async {
                while !(self.try_write(host.number).await && self.try_read(host.number).await) {
                    sleep(POLL).await;
                }
            };
            if timeout(limit, serves).await.is_err() {
                let text = format!("{} does not serve within {limit:?}", host.name());
                return self.cluster.violated(SERVES, text);
            }
        }
        check_convergence(&self.cluster.world, &own_hosts).await;
    }
}
