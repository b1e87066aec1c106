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
//! `target/sim_seeds-<seed>.log`.
//!
//! `tests/run.sh sim_forks` does the same for runs in which members get disks from a copy of their cluster (`forks`).

mod clients;
mod dialing;
mod forks;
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

use run::{Report, STACK_BYTES};

/// A kind of run that a seed determines.
#[derive(Clone, Copy)]
pub(crate) struct Simulation {
    /// Selects the test that replays a seed.
    name: &'static str,
    run: fn(u64) -> Report,
}

/// Faults of all kinds, with clients of all APIs.
pub(crate) const FAULTS: Simulation = Simulation { name: "sim_seeds", run: run::run };

/// Disks from a copy of the cluster.
pub(crate) const FORKS: Simulation = Simulation { name: "sim_forks", run: forks::run };

impl Simulation {
    fn print_replay(self, seed: u64) {
        eprintln!(
            "  replay: QUORATE_SIM_SEEDS={seed} tests/run.sh --profile=optimized {}",
            self.name
        );
    }
}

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
pub(crate) fn run_seed(simulation: Simulation, seed: u64) -> Report {
    let (sender, receiver) = mpsc::channel();
    let thread = std::thread::Builder::new().name(format!("seed-{seed}")).stack_size(STACK_BYTES);
    let run = thread.spawn(move || drop(sender.send((simulation.run)(seed)))).unwrap();
    match receiver.recv_timeout(REAL_TIME_MAX) {
        Err(RecvTimeoutError::Timeout) => {
            // Exit the whole process. The stuck thread cannot be killed, and it may never time out because its
            // simulated time may have stopped.
            eprintln!("seed {seed} has not ended after {REAL_TIME_MAX:?} of real time");
            simulation.print_replay(seed);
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
fn run_all(simulation: Simulation, seeds: &[u64], threads: usize, time: Duration) -> Summary {
    let summary = Mutex::new(Summary::default());
    let next = AtomicU64::new(0);
    let started = clock::now();
    let run_some = || {
        while clock::now() - started < time
            && let Some(&seed) = seeds.get(next.fetch_add(1, Ordering::Relaxed) as usize)
        {
            let report = run_seed(simulation, seed);
            let mut summary = summary.lock();
            summary.add(&report);
            if !report.violations.is_empty() {
                summary.failed.push(seed);
                report_failure(simulation, &report);
            } else if seeds.len() == 1 {
                keep(simulation, &report);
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
fn report_failure(simulation: Simulation, report: &Report) {
    let seed = report.seed;
    eprintln!("seed {seed} fails:");
    for violation in &report.violations {
        eprintln!("  {violation}");
    }
    simulation.print_replay(seed);
    keep(simulation, report);
}

/// Writes the log of a run to a file.
fn keep(simulation: Simulation, report: &Report) {
    let path = format!("{}/{}-{}.log", log_dir(), simulation.name, report.seed);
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
fn run_fresh(simulation: Simulation, time: Duration) -> Summary {
    let seeds: Vec<u64> = (0..100).map(|_| fresh_seed()).collect();
    run_all(simulation, &seeds, 1, time)
}

/// Runs the seeds that are set in the environment, or else fresh ones for `time`.
fn run_chosen(simulation: Simulation, time: Duration) -> Summary {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    match seeds_asked_for() {
        Some(seeds) => run_all(simulation, &seeds, cores, Duration::MAX),
        None => run_fresh(simulation, time),
    }
}

#[test]
fn sim_seeds_violate_no_invariant() {
    run_chosen(FAULTS, Duration::from_secs(4)).assert_passed();
}

#[test]
fn sim_forks_lose_no_write() {
    run_chosen(FORKS, Duration::from_secs(2)).assert_passed();
}

#[test]
#[ignore = "slow"]
fn further_seeds_violate_no_invariant() {
    run_fresh(FAULTS, Duration::from_secs(24)).assert_passed();
}

/// A seed reproduces a failure only if runs are deterministic.
#[test]
#[ignore = "slow"]
fn sim_is_deterministic() {
    [FAULTS, FORKS].into_iter().for_each(assert_is_deterministic);
}

fn assert_is_deterministic(simulation: Simulation) {
    let seed = fresh_seed();
    eprintln!("seed {seed}");
    let first = run_seed(simulation, seed);
    let second = run_seed(simulation, seed);
    assert!(!first.log.is_empty(), "seed {seed} panicked");
    for (number, (first, second)) in first.log.lines().zip(second.log.lines()).enumerate() {
        assert_eq!(first, second, "line {} of seed {seed}", number + 1);
    }
    assert_eq!(first.log.len(), second.log.len(), "seed {seed}");
}
