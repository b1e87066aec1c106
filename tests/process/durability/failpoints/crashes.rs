//! Crashes a member at the failpoints before and after each step that makes data durable. The member aborts at the
//! failpoint, and its disk loses power. After a restart, the member must have everything it acknowledged.
//!
//! | variable | meaning |
//! |---|---|
//! | `QUORATE_FAILPOINT` | only failpoints whose names contain this |
//! | `QUORATE_SEED` | the seed that a failed run printed |

use std::cell::{Cell, RefCell};
use std::os::unix::process::ExitStatusExt as _;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::time::Duration;

use fastrand::Rng;
use futures_util::FutureExt as _;
use futures_util::future::{join3, join5};
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseTimeToLiveRequest,
};
use quorate_tasks::clock;
use rustix::process::Signal;

use support::client::{assert_same_data, channel};
use support::cluster::status;
use support::failpoints::{FAILPOINTS, Failpoint, Scenario};
use support::load::{Clients, Load};
use support::power_loss::disk::Loss;
use support::power_loss::members::{Churn, Cluster, TIMEOUT};
use support::redis::Redis;
use support::seed;
use support::server::{Launch, MemberAddresses};

/// The number of SIGABRT.
const ABORTED: i32 = 6;

/// The timeout for reaching a failpoint restarts with each acknowledged write, because writes can be slow on a busy
/// machine. After this many writes, the timeout no longer restarts.
const WRITES_MAX: usize = 20_000;

/// The clients that write keys which are never deleted.
const PUTTERS: usize = 4;

/// Leases granted in [`Scenario::Leases`].
const LEASES: i64 = 200;

/// A cluster, its load, and what the load has recorded.
struct Stage {
    cluster: Cluster,
    load: Load,
    churn: Churn,
    rng: Rng,
    stopped: Cell<bool>,
    granted: RefCell<Vec<i64>>,
    counter: Option<Counter>,
}

impl Stage {
    fn new(scenario: Scenario, putters: usize, mut rng: Rng) -> Stage {
        let count = if matches!(scenario, Scenario::Receiver | Scenario::Sender | Scenario::Deposed)
        {
            3
        } else {
            1
        };
        let mut cluster = Cluster::new(count, &mut rng);
        let counter =
            (scenario == Scenario::Redis).then(|| Counter::of(&mut cluster.members[0].launch));
        let clients = Clients { putters, counters: 2 };
        let load = Load::new(cluster.endpoints(), clients, rng.u64(..));
        let churn = Churn::new(cluster.endpoints());
        let stopped = Cell::new(false);
        let granted = RefCell::default();
        Stage { cluster, load, churn, rng, stopped, granted, counter }
    }

    /// The numbers of all members.
    fn all(&self) -> Vec<usize> {
        (0..self.cluster.members.len()).collect()
    }

    /// Starts the members of `which`, checks their data, and writes until `count` writes are acknowledged.
    async fn write(&mut self, which: &[usize], count: usize) {
        self.cluster.start(which, &mut self.rng);
        let ready = self.cluster.ready(which).await;
        self.check(&ready).await;
        let seed = self.rng.u64(..);
        let enough = async {
            self.load.until_more(count, TIMEOUT).await;
            self.stop();
        };
        join3(self.load.run(), self.churn.run(seed), enough).await;
    }

    fn stop(&self) {
        self.stopped.set(true);
        self.load.stop();
        self.churn.stop();
    }

    async fn check(&self, endpoints: &[String]) {
        for endpoint in endpoints {
            self.load.check(endpoint).await;
            self.churn.check(endpoint).await;
        }
        if let Some(counter) = &self.counter {
            counter.check().await;
        }
        assert_same_data(endpoints).await;
        let mut leases = LeaseClient::new(channel(&endpoints[0], TIMEOUT));
        let granted = self.granted.borrow().clone();
        for id in granted {
            let request = LeaseTimeToLiveRequest { id, keys: false };
            let answer = leases.lease_time_to_live(request).await.unwrap().into_inner();
            assert!(answer.ttl > 0, "lease {id:x} was granted and is lost");
        }
    }

    /// Makes the members of `which` crash at `point` once they are started.
    fn arm(&mut self, which: &[usize], point: &Failpoint) {
        let passes = self.rng.u32(..=point.passes_max);
        let mut actions = format!("{}={passes}*off->panic", point.name);
        if !point.with.is_empty() {
            actions = format!("{actions};{}", point.with);
        }
        for &at in which {
            let environment = &mut self.cluster.members[at].launch.environment;
            environment.push(("FAILPOINTS".into(), (&actions).into()));
        }
    }

    fn disarm(&mut self) {
        for member in &mut self.cluster.members {
            member.launch.environment.retain(|(name, _)| name != "FAILPOINTS");
        }
    }

    /// Writes until one of `which` has crashed at `point`, then kills all members and cuts their power.
    async fn crash(
        &mut self,
        which: &[usize],
        point: &Failpoint,
        draw: fn(&mut Rng) -> Loss,
    ) -> Vec<Loss> {
        let seed = self.rng.u64(..);
        let Stage { cluster, load, churn, stopped, granted, counter, .. } = self;
        let endpoint = cluster.members[0].endpoint();
        stopped.set(false);
        let crashed = async {
            let mut deadline = clock::now() + TIMEOUT;
            let mut writes = load.acknowledged();
            let writes_max = writes + WRITES_MAX;
            while !which.iter().any(|&at| {
                let server = cluster.members[at].running();
                server.ended().is_some_and(|status| {
                    let words = server.recent_log();
                    assert_eq!(status.signal(), Some(ABORTED), "{}: {words}", point.name);
                    true
                })
            }) {
                if (writes + 1..writes_max).contains(&load.acknowledged()) {
                    (writes, deadline) = (load.acknowledged(), clock::now() + TIMEOUT);
                }
                assert!(clock::now() < deadline, "no member has come to {}", point.name);
                if point.scenario == Scenario::Deposed {
                    depose(cluster).await;
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            cluster.kill().await;
            stopped.set(true);
            load.stop();
            churn.stop();
        };
        let leases = async {
            if point.scenario == Scenario::Leases {
                keep_alive(&endpoint, stopped, granted).await;
            }
        };
        let counting = async {
            if let Some(counter) = counter {
                counter.run(stopped).await;
            }
        };
        // The load must be polled first, because `run` resets its stop flag.
        join5(load.run(), churn.run(seed), leases, counting, crashed).await;
        self.disarm();
        self.cluster.cut_to(draw, &mut self.rng)
    }
}

/// A Redis client that increments a counter and stores each value under one of [`Counter::KEYS`] keys.
struct Counter {
    address: String,
    /// The last value whose write was acknowledged.
    noted: Cell<u64>,
}

impl Counter {
    const KEYS: u64 = 300;

    fn of(launch: &mut Launch) -> Counter {
        let url = MemberAddresses::free("redis").client_url.replace("http:", "redis:");
        launch.extra.push(format!("--quorate-redis-urls={url}"));
        Counter { address: url.replace("redis://", ""), noted: Cell::new(0) }
    }

    async fn run(&self, stopped: &Cell<bool>) {
        while !stopped.get() {
            if let Ok(client) = Redis::at(&self.address).await {
                // An error means that the member has exited.
                drop(self.count(client, stopped).await);
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    async fn count(&self, mut client: Redis, stopped: &Cell<bool>) -> std::io::Result<()> {
        while !stopped.get() {
            let answer = client.try_call("incr count").await?;
            let Some(Ok(number)) = answer.strip_prefix(':').map(str::parse::<u64>) else {
                return Ok(());
            };
            let key = number % Counter::KEYS;
            if client.try_call(&format!("set key:{key} {number}")).await? == "+OK" {
                self.noted.set(number);
            }
        }
        Ok(())
    }

    /// Panics unless all acknowledged values are present.
    async fn check(&self) {
        let noted = self.noted.get();
        let mut client = Redis::at(&self.address).await.expect("the member is ready");
        for number in noted.saturating_sub(Counter::KEYS) + 1..=noted {
            let found = client.call(&format!("get key:{}", number % Counter::KEYS)).await;
            let found: u64 = found.parse().unwrap_or(0);
            assert!(found >= number, "{found} instead of {number}");
        }
        let count = client.call("incr count").await;
        let count: u64 = count[1..].parse().expect("a number");
        assert!(count > noted, "{count} after {noted}");
    }
}

/// Grants leases and keeps them alive until `stopped` is set.
async fn keep_alive(endpoint: &str, stopped: &Cell<bool>, granted: &RefCell<Vec<i64>>) {
    while !stopped.get() {
        let mut leases = LeaseClient::new(channel(endpoint, Duration::from_secs(5)));
        for id in 1..=LEASES {
            if granted.borrow().contains(&id) {
                continue;
            }
            if leases.lease_grant(LeaseGrantRequest { id, ttl: 600 }).await.is_ok() {
                granted.borrow_mut().push(id);
            }
        }
        let ids = granted.borrow().clone();
        let requests = ids.into_iter().map(|id| LeaseKeepAliveRequest { id });
        let requests = futures_util::stream::iter(requests);
        if let Ok(answers) = leases.lease_keep_alive(requests).await {
            let mut answers = answers.into_inner();
            while let Ok(Some(_)) = answers.message().await {}
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Puts the files of the killed member into the state that `scenario` describes. Its next start has to recover from
/// that state.
fn prepare(stage: &mut Stage, scenario: Scenario) {
    let data = stage.cluster.members[0].launch.data_dir.join("member");
    let mut image = stage.cluster.members[0].disk.image();
    let is_segment = |path: &PathBuf| path.extension().is_some_and(|name| name == "wal");
    match scenario {
        Scenario::TornLog => {
            let last = image.keys().rfind(|path| is_segment(path)).unwrap().clone();
            tear(image.get_mut(&last).unwrap().as_mut().unwrap());
        }
        Scenario::Leftovers => {
            image.insert(data.join("wal/77.tmp"), Some(vec![0; 5000]));
            image.insert(data.join("wal/78.spare"), Some(vec![0; 5000]));
        }
        Scenario::StaleState => {
            let stale = data.join("state/state-7");
            image.insert(stale.clone(), None);
            image.insert(stale.join("CHECKPOINT"), Some(b"quorate".to_vec()));
        }
        Scenario::BetweenLogs => {
            let log = data.join("state/state-1/sled/metadata/log_0000000000000001");
            let empty = image.remove(&log).expect("the storage has begun its log");
            assert_eq!(empty, Some(Vec::new()), "nothing was flushed");
        }
        _ => {}
    }
    stage.cluster.members[0].disk.put(image);
}

/// Appends the header of a record without its payload, as a torn write leaves it; see
/// `crates/wal/src/record.rs`.
fn tear(segment: &mut [u8]) {
    const HEAD_BYTES: usize = 32;
    let word = |bytes: &[u8], at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().unwrap());
    let mut at = 4096;
    let mut number = word(segment, 40);
    let mark = if segment[8] == 1 { 0 } else { word(segment, 72) >> 40 };
    while word(segment, at) != 0 && word(segment, at + 8) == number {
        let payload_bytes = word(segment, at) as u32 as usize;
        at += (HEAD_BYTES + payload_bytes + 4).next_multiple_of(8);
        number += 1;
    }
    let entry = mark << 40 | 1 << 32 | 100;
    for (addresses, value) in [entry, number, number - 1, 1].into_iter().enumerate() {
        segment[at + addresses * 8..][..8].copy_from_slice(&u64::to_le_bytes(value));
    }
}

/// Leaves the storage with a snapshot of its metadata, but without the metadata log that follows that snapshot.
async fn between_logs(stage: &mut Stage) {
    let first_flush = Failpoint {
        name: "state_before_flush",
        scenario: Scenario::First,
        passes_max: 0,
        with: "",
    };
    stage.arm(&[0], &first_flush);
    stage.cluster.start(&[0], &mut stage.rng);
    stage.crash(&[0], &first_flush, |_| Loss::Nothing).await;
    prepare(stage, Scenario::BetweenLogs);
}

/// Stops the followers while the load runs, so that the leader appends entries that no other member has. Then lets
/// the other members elect a new leader, and resumes the old leader.
async fn depose(cluster: &mut Cluster) {
    let Some(leader) = leader(&cluster.endpoints()).await else { return };
    let others: Vec<usize> = (0..cluster.members.len()).filter(|at| *at != leader).collect();
    // Terminate the followers instead of pausing them: a paused process would read the entries from its sockets
    // when it resumes.
    for &at in &others {
        cluster.members[at].running().signal(Signal::TERM);
    }
    for &at in &others {
        cluster.members[at].running().until_exit(TIMEOUT).await;
    }
    tokio::time::sleep(Duration::from_millis(300)).await;
    cluster.members[leader].running().signal(Signal::STOP);
    others.iter().for_each(|&at| cluster.members[at].start());
    let endpoints: Vec<String> = others.iter().map(|&at| cluster.members[at].endpoint()).collect();
    let deadline = clock::now() + TIMEOUT;
    // Stop waiting for a leader if one of these members exits, because it may have crashed at the failpoint.
    while !others.iter().any(|&at| cluster.members[at].running().ended().is_some())
        && self::leader(&endpoints).await.is_none()
    {
        assert!(clock::now() < deadline, "no other member leads");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    cluster.members[leader].running().signal(Signal::CONT);
    tokio::time::sleep(Duration::from_secs(1)).await;
}

/// The member that considers itself the leader.
async fn leader(endpoints: &[String]) -> Option<usize> {
    for (at, endpoint) in endpoints.iter().enumerate() {
        if let Some(status) = status(endpoint).await
            && status.header.is_some_and(|header| header.member_id == status.leader)
        {
            return Some(at);
        }
    }
    None
}

/// Writes to the first two members until both have purged entries that the third lacks, and cuts their power. No
/// number of writes ensures that, because a leader postpones the purge while it dials the third member.
async fn leave_third_member_behind(stage: &mut Stage) {
    // Segments of different members do not end at exactly the same entry.
    let lacked = segments(stage, 2).last().expect("a log has a segment") + 1;
    for _ in 0..10 {
        stage.write(&[0, 1], 4000).await;
        stage.cluster.kill().await;
        stage.cluster.cut(&mut stage.rng);
        if (0..2).all(|at| segments(stage, at)[0] > lacked) {
            return;
        }
    }
    panic!("segment {lacked} is never purged");
}

/// The numbers of the log segments of the stopped member `at`, in ascending order.
fn segments(stage: &Stage, at: usize) -> Vec<u64> {
    let number = |path: &PathBuf| {
        u64::from_str_radix(path.file_name()?.to_str()?.strip_suffix(".wal")?, 16).ok()
    };
    stage.cluster.members[at].disk.image().keys().filter_map(number).collect()
}

/// Sets up the members for the scenario of `point` and starts them; returns the members that crash there.
async fn set(stage: &mut Stage, point: &Failpoint) -> Vec<usize> {
    match point.scenario {
        Scenario::First | Scenario::Leases | Scenario::Redis => {}
        Scenario::Again | Scenario::Leftovers | Scenario::StaleState | Scenario::TornLog => {
            stage.write(&[0], 100).await;
            stage.cluster.kill().await;
            stage.cluster.cut(&mut stage.rng);
            prepare(stage, point.scenario);
        }
        Scenario::BetweenLogs => between_logs(stage).await,
        Scenario::Receiver | Scenario::Sender => {
            stage.write(&[0, 1, 2], 20).await;
            stage.cluster.kill().await;
            stage.cluster.cut(&mut stage.rng);
            leave_third_member_behind(stage).await;
            let armed = if point.scenario == Scenario::Receiver { vec![2] } else { vec![0, 1] };
            stage.arm(&armed, point);
            if point.scenario == Scenario::Receiver {
                for sender in &mut stage.cluster.members[..2] {
                    sender.launch.environment.push(("FAILPOINTS".into(), point.with.into()));
                }
            }
            // Start all members together, including the receiver. A sender may crash while it reads the snapshot,
            // before it connects to the receiver. If the receiver were still down then, there would be no majority.
            let all = stage.all();
            stage.cluster.start(&all, &mut stage.rng);
            return armed;
        }
        Scenario::Deposed => {
            let all = stage.all();
            stage.arm(&all, point);
            stage.cluster.start(&all, &mut stage.rng);
            return all;
        }
    }
    stage.arm(&[0], point);
    stage.cluster.start(&[0], &mut stage.rng);
    vec![0]
}

/// Crashes a member at `point`, restarts all members, and checks their data.
async fn crash_and_check(point: &Failpoint, seed: u64) {
    // Leaves become sparse only if the churn outweighs the keys that stay, even where its large Txns are slow.
    let putters = if point.name.starts_with("pack_") { 1 } else { PUTTERS };
    let mut stage = Stage::new(point.scenario, putters, Rng::with_seed(seed));
    let armed = set(&mut stage, point).await;
    let lost = stage.crash(&armed, point, Loss::draw).await;
    let all = stage.all();
    stage.write(&all, 30).await;
    stage.cluster.kill().await;
    stage.cluster.cut(&mut stage.rng);
    stage.cluster.start(&all, &mut stage.rng);
    let ready = stage.cluster.ready(&all).await;
    stage.check(&ready).await;
    eprintln!("{}: {} writes, lost {lost:?}", point.name, stage.load.acknowledged());
}

/// Variants of the snapshot failpoints in which snapshots are sent as files instead of records.
fn with_files() -> impl Iterator<Item = Failpoint> {
    let is_snapshot =
        |it: &&Failpoint| matches!(it.scenario, Scenario::Receiver | Scenario::Sender);
    let with = "snapshot_as_files=return";
    FAILPOINTS.iter().filter(is_snapshot).map(move |point| Failpoint { with, ..*point })
}

/// Crashes at each failpoint of `scenarios` and reports all failures together.
async fn crash_everywhere(scenarios: &[Scenario]) {
    let only = std::env::var("QUORATE_FAILPOINT").unwrap_or_default();
    let is_known = FAILPOINTS.iter().any(|point| point.name.contains(&only));
    assert!(is_known, "no failpoint has a name with {only}");
    let seed = seed();
    let mut failed = Vec::new();
    for (at, point) in FAILPOINTS.iter().copied().chain(with_files()).enumerate() {
        if !scenarios.contains(&point.scenario) || !point.name.contains(&only) {
            continue;
        }
        // Each crash has its own seed, so that it can be reproduced alone.
        let own = seed.wrapping_add(1_000_000 * at as u64);
        let crash = crash_and_check(&point, own);
        if AssertUnwindSafe(crash).catch_unwind().await.is_err() {
            failed.push(format!("QUORATE_SEED={seed} QUORATE_FAILPOINT={}", point.name));
        }
    }
    let again = "tests/run.sh --features=failpoints failpoints::crashes::";
    assert!(failed.is_empty(), "again, each with `{again}`: {failed:#?}");
}

#[tokio::test]
#[cfg_attr(not(feature = "failpoints"), ignore = "it needs the feature failpoints")]
async fn failpoints_of_a_new_member() {
    crash_everywhere(&[Scenario::First]).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "failpoints"), ignore = "it needs the feature failpoints")]
async fn failpoints_of_a_restarted_member() {
    use Scenario::{Again, BetweenLogs, Leases, Leftovers, Redis, StaleState, TornLog};
    crash_everywhere(&[Again, BetweenLogs, Leases, Leftovers, Redis, StaleState, TornLog]).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "failpoints"), ignore = "it needs the feature failpoints")]
async fn failpoints_of_one_of_three_members() {
    crash_everywhere(&[Scenario::Receiver, Scenario::Sender, Scenario::Deposed]).await;
}

/// Regression: openraft treats the state at startup as a snapshot, so the log was purged up to that point. But the
/// effects of the entries replayed at startup were still only in memory.
#[tokio::test]
#[cfg_attr(not(feature = "failpoints"), ignore = "it needs the feature failpoints")]
async fn log_is_purged_only_after_the_state_is_durable() {
    let mut stage = Stage::new(Scenario::First, PUTTERS, Rng::with_seed(seed()));
    for _ in 0..2 {
        let never_flushed = ("FAILPOINTS".into(), "state_before_flush=pause".into());
        stage.cluster.members[0].launch.environment.push(never_flushed);
        stage.write(&[0], 200).await;
        stage.cluster.kill().await;
        stage.cluster.cut(&mut stage.rng);
        stage.disarm();
    }
    stage.write(&[0], 20).await;
}
