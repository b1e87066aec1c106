//! Deterministic simulation of whole clusters in one process, with simulated time, network and disks. A seed determines
//! a run.
//!
//! A run injects crashes, power loss, partitions, pauses, and slow, full and failing disks. It checks that no invariant
//! is violated (`invariants`), and that the checkers accept the client history (`support/checkers`). It also checks
//! that the cluster works again within a bounded time after the faults have ended, and that a healthy majority
//! serves while the other members stay slow, hung or damaged (`minority`), or while no member can dial (`dialing`).
//!
//! `tests/run.sh sim_seeds` runs fresh seeds for a few seconds. With `QUORATE_SIM_SEEDS=5000..7000` it runs that range
//! of seeds on all cores. With `QUORATE_SIM_SEEDS=5003` it runs only that seed. A seed that fails writes its log to
//! `target/sim-<seed>.log`.

mod clients;
mod dialing;
mod invariants;
mod machines;
mod minority;
mod mutants;
mod nemesis;
mod operators;
mod plan;
mod restoration;
mod run;
mod scenarios;
mod traces;
mod walkthroughs;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use parking_lot::Mutex;
use quorate::clock;

use run::Report;

/// Totals over all runs of a test.
#[derive(Default)]
struct Summary {
    runs: u64,
    simulated: Duration,
    calls: BTreeMap<&'static str, u64>,
    faults: BTreeMap<&'static str, u64>,
    commits: u64,
    installs: u64,
    events: u64,
    frames: u64,
    failed: Vec<u64>,
}

impl Summary {
    fn add(&mut self, report: &Report) {
        self.runs += 1;
        self.simulated += report.simulated;
        self.commits += report.commits;
        self.installs += report.installs;
        self.events += report.events;
        self.frames += report.frames;
        for (name, count) in &report.calls {
            *self.calls.entry(name).or_default() += count;
        }
        for (name, count) in &report.faults {
            *self.faults.entry(name).or_default() += count;
        }
    }

    fn assert_passed(&self) {
        assert!(self.failed.is_empty(), "see above");
        assert!(self.runs > 0, "no seed was run");
    }

    fn print(&self, took: Duration) {
        let minutes = self.simulated.as_secs_f64() / 60.0;
        let speed = self.simulated.as_secs_f64() / took.as_secs_f64();
        eprintln!(
            "{} seeds, {minutes:.1} simulated minutes in {:.1} s ({speed:.0} times real time)",
            self.runs,
            took.as_secs_f64()
        );
        eprintln!("calls: {:?}", self.calls);
        eprintln!("faults: {:?}", self.faults);
        eprintln!(
            "entries applied: {}, snapshots installed: {}, events to watchers: {}, frames sent: {}",
            self.commits, self.installs, self.events, self.frames
        );
        eprintln!("failed seeds: {:?}", self.failed);
    }
}

/// Upper bound of a run in real time, on a busy machine. Most seeds take less than a second.
const REAL_TIME_MAX: Duration = Duration::from_secs(300);

/// Runs one seed on its own thread, so that runs share no state.
pub(crate) fn run_seed(seed: u64) -> Report {
    let (sender, receiver) = mpsc::channel();
    let thread = std::thread::Builder::new().name(format!("seed-{seed}")).stack_size(16 << 20);
    let run = thread.spawn(move || drop(sender.send(run::run(seed)))).unwrap();
    match receiver.recv_timeout(REAL_TIME_MAX) {
        Err(RecvTimeoutError::Timeout) => {
            // Exit the whole process. The stuck thread cannot be killed, and it may never time out because its
            // simulated time may have stopped.
            eprintln!("seed {seed} has not ended after {REAL_TIME_MAX:?} of real time");
            eprintln!(
                "  replay: QUORATE_SIM_SEEDS={seed} tests/run.sh --profile=optimized sim_seeds"
            );
            std::process::abort();
        }
        report => {
            // The panic message has already been printed.
            drop(run.join());
            report.unwrap_or_else(|_| Report::panicked(seed))
        }
    }
}

/// Runs `seeds`. No further seed is started after `time` has passed.
fn run_all(seeds: &[u64], threads: usize, time: Duration) -> Summary {
    let summary = Mutex::new(Summary::default());
    let next = AtomicU64::new(0);
    let started = clock::now();
    let run_some = || {
        while clock::now() - started < time
            && let Some(&seed) = seeds.get(next.fetch_add(1, Ordering::Relaxed) as usize)
        {
            let report = run_seed(seed);
            let mut summary = summary.lock();
            summary.add(&report);
            if !report.violations.is_empty() {
                summary.failed.push(seed);
                report_failure(&report);
            } else if seeds.len() == 1 {
                keep(&report);
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(run_some);
        }
    });
    let summary = summary.into_inner();
    summary.print(clock::now() - started);
    summary
}

/// Prints how to reproduce a failure, and keeps its log.
fn report_failure(report: &Report) {
    let seed = report.seed;
    eprintln!("seed {seed} fails:");
    for violation in &report.violations {
        eprintln!("  {violation}");
    }
    eprintln!("  replay: QUORATE_SIM_SEEDS={seed} tests/run.sh --profile=optimized sim_seeds");
    keep(report);
}

/// Writes the log of a run to a file.
fn keep(report: &Report) {
    let path = format!("{}/sim-{}.log", log_dir(), report.seed);
    match std::fs::write(&path, &report.log) {
        Ok(()) => eprintln!("  log: {path}"),
        Err(error) => eprintln!("  its log cannot be kept in {path}: {error}"),
    }
}

fn log_dir() -> String {
    std::env::var("CARGO_TARGET_DIR").unwrap_or_else(|_| "target".to_owned())
}

/// The seeds set in the environment.
fn seeds_asked_for() -> Option<Vec<u64>> {
    let text = std::env::var("QUORATE_SIM_SEEDS").ok()?;
    let number = |text: &str| text.parse::<u64>().expect("QUORATE_SIM_SEEDS is N or N..M");
    Some(match text.split_once("..") {
        Some((first, end)) => Range { start: number(first), end: number(end) }.collect(),
        None => vec![number(&text)],
    })
}

/// Draws a random seed from the range that selects short runs.
fn fresh_seed() -> u64 {
    fastrand::u64(plan::FIRST_SHORT_SEED..1 << 48)
}

/// Starts fresh seeds, one at a time, until `time` has passed.
fn run_fresh(time: Duration) -> Summary {
    let seeds: Vec<u64> = (0..100).map(|_| fresh_seed()).collect();
    run_all(&seeds, 1, time)
}

#[test]
fn sim_seeds_violate_no_invariant() {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let summary = match seeds_asked_for() {
        Some(seeds) => run_all(&seeds, cores, Duration::MAX),
        None => run_fresh(Duration::from_secs(4)),
    };
    summary.assert_passed();
}

#[test]
#[ignore = "slow"]
fn further_seeds_violate_no_invariant() {
    run_fresh(Duration::from_secs(24)).assert_passed();
}

/// A seed reproduces a failure only if runs are deterministic.
#[test]
#[ignore = "slow"]
fn sim_is_deterministic() {
    let seed = fresh_seed();
    eprintln!("seed {seed}");
    let first = run_seed(seed);
    let second = run_seed(seed);
    assert!(!first.log.is_empty(), "seed {seed} panicked");
    for (number, (first, second)) in first.log.lines().zip(second.log.lines()).enumerate() {
        assert_eq!(first, second, "line {} of seed {seed}", number + 1);
    }
    assert_eq!(first.log.len(), second.log.len(), "seed {seed}");
}
