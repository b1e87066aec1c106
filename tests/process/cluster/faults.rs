//! Fault tests. Clusters of three and of five real processes run a workload under every kind of machine, network and
//! disk fault. The history of the workload is then checked.
//!
//! Each phase injects faults that are chosen from the seed. Most phases mix several kinds of fault, and some use only
//! one kind. After the faults have ended, each member must accept a write within a time limit, and all members must
//! have the same data. `support/faults` describes how faults are injected. Network faults and full disks need root and
//! namespaces; if those are not available, these faults are skipped with a message.
//!
//! | variable | meaning |
//! |---|---|
//! | `QUORATE_FAULT_MINUTES` | total minutes, half with three members and half with five; by default a few seconds |
//! | `QUORATE_FAULTS` | only faults whose names contain one of these, as in `clock,full disk` |
//! | `QUORATE_SEED` | the seed that a failed run printed; repeats its faults and clients, but not their timing |
//! | `QUORATE_TEST_SERVER` | the binary to test instead of our own |

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::ErrorKind;
use std::os::unix::process::ExitStatusExt;
use std::rc::Rc;
use std::time::{Duration, Instant};

use fastrand::Rng;
use futures_util::future::join3;
use quorate_proto::etcdserverpb::HashKvRequest;
use quorate_tasks::clock;
use rustix::process::Signal;
use support::checkers::check_history;
use support::checkers::lease::Tolerance;
use support::client::{channel, get, kv, maintenance, put, revision};
use support::faults::connection::RealClient;
use support::faults::fleet::Fleet;
use support::faults::machine::run;
use support::faults::network::{Cut, LinkQuality};
use support::faults::report::{Report, is_acknowledged_write};
use support::faults::schedule::{Fault, Kind, Nemesis, plan};
use support::history::{History, Op, Outcome};
use support::workload::{Client, ClusterClient, Mix, Workload};
use support::{number, seed};

/// How long after the end of all faults each member may take to accept a write.
const RECOVERY_MAX: Duration = Duration::from_secs(60);

/// The longest allowed time without any write during a single fault that leaves a healthy majority.
const OUTAGE_MAX: Duration = Duration::from_secs(30);

/// Maximum number of attempts to get a hash at the same revision from all members while compactions go on.
const HASH_TRIES_MAX: usize = 50;

/// Client numbers for this test's own clients, distinct from those of the workload.
const ALIVE_CLIENT: usize = 9_000;
const BULK_CLIENT: usize = 9_900;

/// The size of the writes that fill the log while a disk is full, and the pause between them.
const BULK_BYTES: usize = 16_000;
const BULK_PAUSE: Duration = Duration::from_millis(15);

/// The duration of a run, and how it is divided.
struct Pace {
    /// No phase begins after this time.
    all: Duration,
    /// How long a phase injects faults.
    span: Duration,
    /// How many kinds of faults a phase mixes.
    kinds: usize,
    /// Whether phases with a single kind of fault alternate with phases that mix several kinds.
    has_solos: bool,
    pause_max: Duration,
}

impl Pace {
    fn of(seconds: u64) -> Pace {
        match number("QUORATE_FAULT_MINUTES", 0) {
            0 => Pace {
                all: Duration::from_secs(seconds),
                span: Duration::from_millis(2500),
                kinds: 5,
                has_solos: false,
                pause_max: Duration::from_millis(40),
            },
            minutes => Pace {
                all: Duration::from_secs(minutes * 60 / 2),
                span: Duration::from_secs(8),
                kinds: 3,
                has_solos: true,
                pause_max: Duration::from_millis(25),
            },
        }
    }
}

/// A running fault test.
struct FaultTest {
    fleet: Fleet,
    nemesis: Nemesis,
    rng: Rng,
    pace: Pace,
    endpoints: Vec<String>,
    start: Instant,
    phases: usize,
    longest_recovery: Duration,
}

impl FaultTest {
    /// Runs all phases.
    async fn run(&mut self, workload: &Workload) {
        let mut kinds = Kind::all(self.fleet.network.is_some());
        if let Ok(wanted) = std::env::var("QUORATE_FAULTS") {
            let is_wanted =
                |kind: &Kind| wanted.split(',').any(|word| kind.to_string().contains(word));
            kinds.retain(is_wanted);
            assert!(!kinds.is_empty(), "no possible fault has a name with {wanted}");
            self.pace.kinds = self.pace.kinds.min(kinds.len());
        }
        let mut mixed = Vec::new();
        let mut solo = Vec::new();
        while clock::now() - self.start < self.pace.all {
            let is_solo = self.pace.has_solos && self.phases % 2 == 1;
            let deck = if is_solo { &mut solo } else { &mut mixed };
            let count = if is_solo { 1 } else { self.pace.kinds };
            if deck.len() < count {
                deck.extend(kinds.iter().copied());
                self.rng.shuffle(deck);
            }
            let drawn: Vec<Kind> = deck.drain(..count).collect();
            let plan = plan(&mut self.rng, self.endpoints.len(), &drawn, self.pace.span);
            self.phase(workload, is_solo, plan).await;
        }
    }

    async fn phase(&mut self, workload: &Workload, is_solo: bool, plan: Vec<Fault>) {
        self.phases += 1;
        let shown: Vec<String> = plan.iter().map(Fault::to_string).collect();
        self.nemesis.print(format_args!("phase {}: {}", self.phases, shown.join("; ")));
        let must_go_on = is_solo && plan.iter().all(|fault| fault.kind.leaves_majority());
        let start = self.start;
        let goes_on = |since: Instant| has_written(workload.history(), since - start);
        let goes_on: Option<&dyn Fn(Instant) -> bool> =
            if must_go_on { Some(&goes_on) } else { None };
        self.nemesis.run(&mut self.fleet, plan, goes_on, OUTAGE_MAX).await;
        let healed_at = clock::now();
        self.fleet.heal().await;
        self.check_alive(workload, healed_at).await;
        let recovery = clock::now() - healed_at;
        self.longest_recovery = self.longest_recovery.max(recovery);
        let same_at = self.check_same().await;
        self.nemesis.print(format_args!(
            "healed: a write at each member after {:.1} s, all equal at revision {same_at}",
            recovery.as_secs_f64()
        ));
    }

    /// Panics unless each member accepts a write within [`RECOVERY_MAX`].
    async fn check_alive(&mut self, workload: &Workload, healed_at: Instant) {
        for at in 0..self.endpoints.len() {
            let connection = RealClient::new(&self.endpoints, at, self.start);
            let client =
                Client { number: ALIVE_CLIENT + at, connection, history: workload.history() };
            for attempt in 0.. {
                let value = format!("phase {} attempt {attempt}", self.phases);
                let request = Op::Put(put(format!("alive/{at}"), value));
                let outcome = client.call(request).await;
                if let Outcome::Ok(_) = outcome {
                    break;
                }
                let has_time = (clock::now() - healed_at) < RECOVERY_MAX;
                let words = || self.fleet.recent_log();
                assert!(
                    has_time,
                    "violation: member {at} takes no writes: {outcome:?}\n{}",
                    words()
                );
                client.connection.sleep(Duration::from_millis(50)).await;
                // Wait for the members again, because a member may exit late: if its disk was full, it may notice only
                // now that a write of its state failed.
                self.fleet.until_ready().await;
            }
        }
    }

    /// Panics unless all members have the same data up to some revision. Returns that revision.
    async fn check_same(&self) -> i64 {
        let mut problem = String::new();
        for _ in 0..HASH_TRIES_MAX {
            match hashes(&self.endpoints).await {
                Ok((at_revision, hashes)) => {
                    let first = hashes[0];
                    let is_same = |hash: &(u32, i64)| *hash == hashes[0];
                    if hashes.iter().all(is_same) {
                        return at_revision;
                    }
                    let is_comparable = hashes.iter().all(|(_, compacted)| *compacted == first.1);
                    assert!(
                        !is_comparable,
                        "violation: members differ at {at_revision}: {hashes:?}"
                    );
                    problem = format!("{hashes:?}");
                }
                // Retry after an error, such as a revision that has been compacted.
                Err(status) => problem = status.to_string(),
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        panic!("the members cannot be compared: {problem}");
    }
}

/// The hash and the compacted revision of each member at one revision.
async fn hashes(endpoints: &[String]) -> Result<(i64, Vec<(u32, i64)>), tonic::Status> {
    let deadline = Duration::from_secs(20);
    let mut hashes = Vec::new();
    let mut at_revision = 0;
    for endpoint in endpoints {
        let channel = channel(endpoint, deadline);
        // A linearizable read ensures that the member has applied all entries up to the revision.
        let read = kv(channel.clone()).range(get("alive/0")).await?.into_inner();
        if at_revision == 0 {
            at_revision = revision(&read.header);
        }
        let request = HashKvRequest { revision: at_revision };
        let answer = maintenance(channel).hash_kv(request).await?.into_inner();
        hashes.push((answer.hash, answer.compact_revision));
    }
    Ok((at_revision, hashes))
}

/// Whether a write was acknowledged after `since`.
fn has_written(history: &RefCell<History>, since: Duration) -> bool {
    let history = history.borrow();
    let recent = history.calls.iter().rev().take_while(|call| call.returned_at > since);
    recent.into_iter().any(is_acknowledged_write)
}

/// Writes large values while a disk is full, so that the log needs space.
async fn write_bulk(client: Client<'_, RealClient>, wanted: &Cell<bool>, is_over: &Cell<bool>) {
    for number in 0_u64.. {
        if is_over.get() {
            return;
        }
        if wanted.get() {
            let mut value = format!("bulk {number} ").into_bytes();
            value.resize(BULK_BYTES, b'.');
            let request = Op::Put(put(format!("bulk/{}", number % 8), value));
            if !matches!(client.call(request).await, Outcome::Ok(_)) {
                client.connection.switch_member();
            }
        }
        client.connection.sleep(BULK_PAUSE).await;
    }
}

async fn endure(members: usize, seconds: u64) {
    let seed = seed();
    let mut rng = Rng::with_seed(seed);
    let pace = Pace::of(seconds);
    let fleet = Fleet::start(members).await;
    let endpoints = fleet.endpoints();
    let start = clock::now();
    let mix = Mix { members, pause_max: pace.pause_max, ..Mix::default() };
    let workload = Workload::new(rng.u64(..), mix);
    let needs_bulk = Rc::new(Cell::new(false));
    let is_over = Cell::new(false);
    let nemesis = Nemesis::new(start, rng.fork(), Rc::clone(&needs_bulk));
    let open = |number| RealClient::new(&endpoints, number, start);
    let history = workload.history();
    let bulk = Client { number: BULK_CLIENT, connection: open(0), history };
    let endpoints = endpoints.clone();
    let longest_recovery = Duration::ZERO;
    let mut test =
        FaultTest { fleet, nemesis, rng, pace, endpoints, start, phases: 0, longest_recovery };
    let trouble = async {
        test.run(&workload).await;
        is_over.set(true);
        workload.stop();
    };
    let bulk = write_bulk(bulk, &needs_bulk, &is_over);
    join3(trouble, bulk, workload.run(open)).await;
    let mut report = Report {
        members,
        seed,
        took: clock::now() - start,
        phases: test.phases,
        faults: test.nemesis.done,
        no_space: test.fleet.no_space,
        longest_recovery: test.longest_recovery,
        operations: BTreeMap::new(),
        reasons: BTreeMap::new(),
        watch_streams: 0,
        events: 0,
        longest_gap: Default::default(),
    };
    let history = workload.history().borrow();
    report.read(&history);
    let late = RECOVERY_MAX + OUTAGE_MAX;
    let verdict = check_history(&history, Tolerance { early: Duration::ZERO, late });
    eprintln!("{report}\n{verdict}");
    assert!(verdict.is_good(), "the checkers found violations, see above");
}

/// Runs a command under the same faults as the member `at`; returns its duration and output.
fn meddled(fleet: &Fleet, at: usize, words: &[&str]) -> (Duration, String) {
    let all: Vec<OsString> =
        fleet.interposed(at).into_iter().chain(words.iter().map(OsString::from)).collect();
    let begin = clock::now();
    let output = run(&all).unwrap_or_else(|error| panic!("{error}"));
    (clock::now() - begin, output)
}

/// The result of a put through one member, and its duration.
async fn put_at(endpoint: &str) -> (Duration, Result<(), tonic::Status>) {
    let begin = clock::now();
    let answer = kv(channel(endpoint, Duration::from_secs(2))).put(put("bites", "x")).await;
    (clock::now() - begin, answer.map(drop))
}

async fn the_network_breaks(fleet: &mut Fleet) {
    let leader = fleet.leader().await;
    let endpoint = fleet.endpoints()[leader].clone();
    let others: Vec<usize> = (0..3).filter(|at| *at != leader).collect();
    let delay_us = 150_000;
    let quality = LinkQuality { delay_us, jitter_us: 0, lost_permille: 0, twice_permille: 0 };
    fleet.network().degrade(leader, &others, quality);
    let (took, answer) = put_at(&endpoint).await;
    assert!(took >= Duration::from_micros(delay_us), "{took:?}: {answer:?}");
    fleet.network().repair(leader);
    for how in [Cut::Silent, Cut::Refused] {
        others.iter().for_each(|&to| fleet.network().cut(leader, to, how));
        // Ignore the first result: requests already in flight may still arrive.
        put_at(&endpoint).await.1.ok();
        put_at(&endpoint).await.1.expect_err("the member is cut off");
        fleet.heal().await;
    }
    fleet.network().set_link(leader, false);
    put_at(&endpoint).await.1.expect_err("the cable is out");
}

mod busy {
    use super::*;

    #[tokio::test]
    #[ignore = "slow"]
    async fn three_members_keep_their_guarantees_under_faults() {
        endure(3, 15).await;
    }

    /// Verifies that injected faults take effect. If they did not, a passing fault test would prove nothing.
    #[tokio::test]
    #[ignore = "slow"]
    async fn injected_faults_take_effect() {
        let mut fleet = Fleet::start(3).await;
        let seconds = |fleet: &Fleet| meddled(fleet, 0, &["date", "+%s"]).1.parse::<i64>().unwrap();
        let before = seconds(&fleet);
        fleet.members[0].page.shift_clock(-7_200_000);
        assert!((-7200..-7100).contains(&(seconds(&fleet) - before)), "the clock was not shifted");
        fleet.members[0].page.slow_flushes(Duration::from_millis(300));
        let to = tempfile::NamedTempFile::new().expect("a scratch file");
        let to = format!("of={}", to.path().display());
        let flush = ["dd", "if=/dev/zero", &to, "count=1", "conv=fsync"];
        assert!(meddled(&fleet, 0, &flush).0 >= Duration::from_millis(300), "flushes are not slow");
        if fleet.network.is_some() {
            fleet.heal().await;
            the_network_breaks(&mut fleet).await;
            assert!(fleet.fill_disk(1, 0));
            let disk =
                fleet.members[1].disk.as_ref().expect("there is root").mount_point().to_owned();
            let more = std::fs::write(disk.join("more"), vec![1; 8 << 20]);
            assert_eq!(more.expect_err("it is full").kind(), ErrorKind::StorageFull);
        }
        fleet.heal().await;
        // Retry, because the members still have to reconnect, and possibly to elect a leader.
        let deadline = clock::now() + RECOVERY_MAX;
        while let (_, Err(status)) = put_at(&fleet.endpoints()[0]).await {
            assert!(clock::now() < deadline, "no recovery: {status}\n{}", fleet.recent_log());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Regression: signals were noticed only after the data had been opened. On a slow disk that took longer than
    /// supervisors wait, so they killed the member.
    #[tokio::test]
    async fn member_that_starts_on_a_slow_disk_stops_on_sigterm() {
        let mut fleet = Fleet::start(1).await;
        fleet.kill(0).await;
        fleet.members[0].page.slow_flushes(Duration::from_secs(20));
        fleet.restart(0).await;
        let member = &mut fleet.members[0];
        while member.page.count_slow_flushes() == 0 {
            assert!(member.server.ended().is_none(), "{}", member.server.recent_log());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        member.server.signal(Signal::TERM);
        let status = member.server.until_exit(Duration::from_secs(10)).await;
        assert_eq!(status.signal(), Some(Signal::TERM.as_raw()));
    }
}

mod long {
    use super::*;

    #[tokio::test]
    #[ignore = "slow"]
    async fn five_members_keep_their_guarantees_under_faults() {
        endure(5, 8).await;
    }
}
