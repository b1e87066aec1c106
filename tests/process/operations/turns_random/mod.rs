//! With `sync --max-parallel=N`, at most N machines run settings that have failed or are unproven on them, under random
//! changes and faults.
//!
//! A round is a quick succession of random steps. Then comes a good change, dead machines are restarted or given up,
//! and all must become current. `QUORATE_TURN_ROUNDS` sets the number of rounds. A seed repeats N, the steps and
//! the pauses. The machine that a step hits also depends on the timing, which differs between runs.
//!
//! - [`fleet`]: the machines, whose check and command are `machine.sh`
//! - [`checker`]: the invariant

mod checker;
mod fleet;

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_client::{Client, KeyValue};
use rustix::process::Signal;
use serde_json::Value;
use support::cluster::Cluster;
use support::server::program_under_test;
use support::wait::until_true;
use support::{number, seed};

use self::checker::{BAD_KINDS, Violation};
use self::fleet::{Fleet, State, describe};
use crate::client::setup::connect;

const REPORTS: &str = "quorate-reports:/app/#";
const TURNS: &str = "quorate-reports:/app/#/turns/";

/// Each round starts with at least this many machines, which is well above N.
const MACHINES_MIN: usize = 5;

/// No machine joins while this many are running.
const MACHINES_MAX: usize = 8;

const STEPS_PER_ROUND: usize = 16;

/// The longest pause after a step. It lasts for a few turns, so most steps hit a rollout that is under way.
const PAUSE_MILLISECONDS_MAX: u64 = 400;

#[derive(Clone, Copy, Debug)]
enum Step {
    /// Gives `port` a new good value, which replaces a bad one.
    GoodChange,
    BadChange,
    /// Changes another key, which leaves a bad `port` in place.
    UnrelatedChange,
    Delete,
    /// Writes the value that the last change has replaced.
    Undo,
    Kill,
    Restart,
    Pause,
    /// Pauses a machine until its lease has expired.
    LongPause,
    Resume,
    Join,
    Leave,
    /// Revokes the leases of dead machines, which saves ten seconds of waiting.
    ExpireLeases,
    ForgetGone,
    GiveUp,
    Compact,
    /// Kills the leader. It stays down until the next failover or the end of the round.
    Failover,
}

/// The steps with their relative frequencies.
const STEPS: [(Step, usize); 17] = [
    (Step::GoodChange, 12),
    (Step::BadChange, 12),
    (Step::UnrelatedChange, 10),
    (Step::Delete, 4),
    (Step::Undo, 10),
    (Step::Kill, 5),
    (Step::Restart, 8),
    (Step::Pause, 4),
    (Step::LongPause, 1),
    (Step::Resume, 6),
    (Step::Join, 6),
    (Step::Leave, 4),
    (Step::ExpireLeases, 8),
    (Step::ForgetGone, 4),
    (Step::GiveUp, 2),
    (Step::Compact, 3),
    (Step::Failover, 3),
];

/// A key below `/app/` with its value; `None` deletes it.
struct Change {
    key: &'static str,
    value: Option<String>,
}

struct Run {
    fleet: Fleet,
    client: Client,
    cluster: Cluster,
    /// Decides the details of steps. It is apart from the schedule, because its use depends on the timing.
    random: fastrand::Rng,
    /// What is stored below `/app/`.
    settings: BTreeMap<String, String>,
    /// What reverts each change of this round, the latest last.
    undo_stack: Vec<Change>,
    /// The number in the last value. Each new value has its own.
    serial: u64,
}

impl Run {
    /// Starts three members and the machines, and waits until these are current.
    async fn start(parallel_max: usize, random: fastrand::Rng) -> Run {
        let cluster = Cluster::start(&program_under_test(), 3);
        let mut run = Run {
            fleet: Fleet::new(cluster.endpoints().join(","), parallel_max),
            client: connect(cluster.endpoints()).await,
            cluster,
            random,
            settings: BTreeMap::new(),
            undo_stack: Vec::new(),
            serial: 0,
        };
        // This key is never deleted, because `sync` treats an empty prefix specially.
        run.change("host", "good").await;
        run.recover().await;
        run
    }

    /// Stores a change, and returns the one that reverts it.
    async fn write(&mut self, Change { key, value }: Change) -> Change {
        let previous = match &value {
            Some(value) => self.settings.insert(key.to_owned(), value.clone()),
            None => self.settings.remove(key),
        };
        self.fleet.record(&format!("writing {}", describe(&self.settings)));
        let path = format!("/app/{key}");
        match value {
            Some(value) => self.client.put(path, value).await.map(drop).unwrap(),
            None => self.client.delete(path).await.map(drop).unwrap(),
        }
        Change { key, value: previous }
    }

    /// Gives `key` a new value that starts with `kind`.
    async fn change(&mut self, key: &'static str, kind: &str) {
        self.serial += 1;
        let value = Some(format!("{kind}{}", self.serial));
        let undo = self.write(Change { key, value }).await;
        self.undo_stack.push(undo);
    }

    /// A machine in this state. Those whose command is running or has failed are preferred, as they hold the turns.
    fn choose(&mut self, state: State) -> Option<String> {
        let mut names = self.fleet.names(state);
        let is_unproven = |name: &String| self.fleet.checker.is_unproven(name);
        let prefers_unproven = self.random.bool();
        if prefers_unproven && names.iter().any(is_unproven) {
            names.retain(is_unproven);
        }
        self.random.choice(names)
    }

    fn signal(&mut self, state: State, signal: Signal) -> Option<String> {
        self.choose(state).inspect(|name| self.fleet.signal(name, signal))
    }

    /// Takes a step. Returns `None` if there is nothing that it could apply to.
    async fn take(&mut self, step: Step) -> Option<()> {
        match step {
            Step::GoodChange => self.change("port", "good").await,
            Step::BadChange => {
                let kind = self.random.choice(BAD_KINDS)?;
                self.change("port", kind).await;
            }
            Step::UnrelatedChange => self.change("color", "good").await,
            Step::Delete => {
                let key = self.random.choice(["port", "color"])?;
                let undo = self.write(Change { key, value: None }).await;
                self.undo_stack.push(undo);
            }
            Step::Undo => {
                let undo = self.undo_stack.pop()?;
                self.write(undo).await;
            }
            Step::Kill => drop(self.signal(State::Running, Signal::KILL)?),
            Step::Leave => drop(self.signal(State::Running, Signal::TERM)?),
            Step::Pause => drop(self.signal(State::Running, Signal::STOP)?),
            Step::Resume => drop(self.signal(State::Paused, Signal::CONT)?),
            Step::LongPause => {
                let name = self.signal(State::Running, Signal::STOP)?;
                self.until_gone(&name).await;
            }
            Step::Restart => self.choose(State::Dead).map(|name| self.fleet.start(&name))?,
            Step::GiveUp => self.choose(State::Dead).map(|name| self.fleet.give_up(&name))?,
            Step::Join if self.fleet.names(State::Running).len() >= MACHINES_MAX => return None,
            Step::Join => self.fleet.join(),
            Step::ExpireLeases => self.expire_leases().await,
            Step::ForgetGone => drop(self.fleet.try_ctl("rollout /app/ --forget-gone").ok()?),
            Step::Compact => {
                let revision = self.client.get_prefix("/app/").await.unwrap().revision;
                self.fleet.try_ctl(&format!("compaction {revision}")).ok()?;
            }
            Step::Failover => {
                self.restart_members().await;
                let leader = self.cluster.leader().await;
                self.cluster.members[leader].kill().await;
            }
        }
        Some(())
    }

    async fn take_random_steps(&mut self, schedule: &mut fastrand::Rng) {
        let steps: Vec<Step> =
            STEPS.iter().flat_map(|&(step, count)| std::iter::repeat_n(step, count)).collect();
        for _ in 0..STEPS_PER_ROUND {
            let step = *schedule.choice(&steps).unwrap();
            let pause = Duration::from_millis(schedule.u64(..PAUSE_MILLISECONDS_MAX));
            if self.take(step).await.is_some() {
                self.fleet.record(&format!("# after {step:?}"));
                tokio::time::sleep(pause).await;
            }
            self.fleet.check();
        }
    }

    async fn until_gone(&mut self, name: &str) {
        let alive = format!("{REPORTS}{name}/alive");
        until_true("the paused machine is gone", async || {
            self.fleet.check();
            self.client.get(&alive).await.unwrap().is_none()
        })
        .await;
    }

    async fn restart_members(&mut self) {
        for member in &mut self.cluster.members {
            if member.ended().is_some() {
                member.restart();
                member.until_ready().await;
            }
        }
    }

    /// Revokes the lease of each key that names a dead machine, or that keeps such a key alive.
    async fn expire_leases(&mut self) {
        let dead = self.fleet.names(State::Dead);
        let kvs = self.client.get_prefix(REPORTS).await.unwrap().kvs;
        let names_dead_machine = |kv: &KeyValue| {
            let text = format!("{} {}", kv.key.escape_ascii(), kv.value.escape_ascii());
            dead.iter().any(|name| text.contains(name))
        };
        for leased in kvs.iter().filter(|kv| kv.lease != 0) {
            let owner = leased.key.strip_suffix(b"/alive").unwrap_or(&leased.key);
            let mut related = kvs.iter().filter(|kv| kv.key == leased.key || kv.key == owner);
            if related.any(names_dead_machine) {
                // The lease may have ended meanwhile.
                self.fleet.try_ctl(&format!("lease revoke {:x}", leased.lease)).ok();
            }
        }
    }

    /// What `rollout` lists.
    fn reporters(&self) -> Vec<Value> {
        let listed = self.fleet.try_ctl("rollout /app/ -w json").unwrap();
        let listed: Value = serde_json::from_str(&listed).unwrap();
        listed["reporters"].as_array().unwrap().clone()
    }

    /// Makes a good change, ends all faults, and waits until every machine runs the change.
    async fn recover(&mut self) {
        self.change("port", "good").await;
        self.undo_stack.clear();
        self.restart_members().await;
        for name in self.fleet.names(State::Paused) {
            self.fleet.signal(&name, Signal::CONT);
        }
        self.expire_leases().await;
        for name in self.fleet.names(State::Dead) {
            if self.random.bool() {
                self.fleet.start(&name);
            }
        }
        until_true("all machines are current", async || {
            self.fleet.check();
            // A machine can still die of a fatal value that it has read before the good change.
            self.expire_leases().await;
            for name in self.fleet.names(State::Dead) {
                self.fleet.give_up(&name);
            }
            for _ in self.fleet.names(State::Running).len()..MACHINES_MIN {
                self.fleet.join();
            }
            self.are_all_current()
        })
        .await;
    }

    /// Whether the reports, the files and the commands' records all show the stored settings on every machine.
    fn are_all_current(&mut self) -> bool {
        let reporters = self.reporters();
        if reporters.iter().any(|reporter| reporter["status"] == "gone") {
            // A machine that was given up before its lease had expired is still listed.
            self.fleet.try_ctl("rollout /app/ --forget-gone").unwrap();
        }
        self.fleet.check();
        let running = self.fleet.names(State::Running);
        let files = self.fleet.files();
        let settings = describe(&self.settings);
        let is_current = |name: &String| {
            reporters.iter().any(|it| it["name"] == **name && it["status"] == "current")
                && files.get(name) == Some(&settings)
                && self.fleet.checker.runs(name, &settings)
        };
        reporters.len() == running.len() && running.iter().all(is_current)
    }

    /// The planted bug: deletes each turn whose holder's lease has ended, as if the turn had that lease.
    async fn free_turns_with_their_leases(&self) {
        let kvs = self.client.get_prefix(TURNS).await.unwrap().kvs;
        for turn in kvs.iter().filter(|kv| kv.lease == 0) {
            let alive = [&turn.key, b"/alive".as_slice()].concat();
            if !kvs.iter().any(|kv| kv.key == alive) {
                self.client.delete(&turn.key).await.unwrap();
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn random_changes_and_faults_leave_at_most_n_machines_unproven() {
    let mut schedule = fastrand::Rng::with_seed(seed());
    let parallel_max = schedule.usize(1..=2);
    let mut run = Run::start(parallel_max, schedule.fork()).await;
    for _ in 0..number("QUORATE_TURN_ROUNDS", 6) {
        run.take_random_steps(&mut schedule).await;
        run.recover().await;
    }
    eprintln!("--max-parallel={parallel_max}; {}", run.fleet.summary());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn checker_finds_a_turn_that_is_freed_with_its_lease() {
    // No machine is dead at the start, so the run draws no random number.
    let mut run = Run::start(1, fastrand::Rng::with_seed(0)).await;
    run.change("port", "fatal").await;
    until_true("a machine has died in its turn, and its lease has expired", async || {
        run.fleet.check();
        run.reporters().iter().any(|reporter| reporter["turn"] == "lost")
    })
    .await;
    run.fleet.check();

    until_true("the checker finds a second machine with the fatal value", async || {
        run.free_turns_with_their_leases().await;
        run.fleet.observe();
        let violations = &run.fleet.checker.violations;
        violations.iter().any(|it| matches!(it, Violation::Unproven(_)))
            && violations.iter().any(|it| matches!(it, Violation::Spread(_)))
    })
    .await;
}
