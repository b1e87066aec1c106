//! The operator: the actions that steps are made of, and the check that follows each step.
//!
//! Every wait also supervises the services, so safety is checked throughout.

use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;
use std::{fs, thread};

use quorate_client::Tls;
use quorate_tasks::clock;
use rustix::process::Signal;
use support::certificates::Authority;
use support::client::check_ready;
use support::faults::machine::scratch;
use support::number;
use support::server::ended_well;
use tempfile::TempDir;

use super::machines::{MACHINES, Machines};
use super::pki;
use super::process::timestamp;
use super::services::{self, Access, Goal, PASSWORD, Service, TTL};
use super::steps::Step;
use super::store::Store;

const POLL: Duration = Duration::from_millis(250);

/// The interval at which a signal of readiness is polled.
const SIGNAL_POLL: Duration = Duration::from_millis(5);

/// Timeout of the operator's own actions.
const TIMEOUT: Duration = Duration::from_secs(120);

pub(super) struct Operator {
    pub(super) services: Vec<Box<dyn Service>>,
    pub(super) machines: Machines,
    pub(super) ca: Authority,
    pub(super) random: fastrand::Rng,
    /// The role of the user `app`.
    pub(super) role: String,
    /// Delays the restart of candidates: `elect` fails if it cannot join the queue at its start.
    pub(super) is_outage: bool,
    store: Rc<Store>,
    seed: u64,
    applied: Vec<&'static str>,
    last_number: u64,
    home: TempDir,
}

impl Operator {
    /// Sets up three members of `server` with TLS and users, and starts the services.
    pub(super) fn start(seed: u64, server: PathBuf, haproxy: &str) -> Operator {
        let (home, ca) = (scratch(), Authority::new());
        pki::trust(home.path(), &[&ca]);
        pki::issue(home.path(), &ca, &pki::HOLDERS, None);
        let machines = Machines::new(home.path(), server, haproxy);
        let tls = pki::tls(&pki::directory(home.path(), "root"));
        let mut operator = Operator {
            services: Vec::new(),
            store: Rc::new(Store::new(&machines.endpoints(0..MACHINES), tls)),
            machines,
            ca,
            random: fastrand::Rng::with_seed(seed).fork(),
            role: String::new(),
            is_outage: true,
            seed,
            applied: Vec::new(),
            last_number: 0,
            home,
        };
        operator.start_cluster();
        operator.ctl("user add root --no-password");
        operator.ctl(&format!("user add app --new-user-password={PASSWORD}"));
        operator.role = operator.grant_new_role("app");
        operator.ctl("auth enable");
        operator.change_settings();
        let Operator { machines, home, random, .. } = &mut operator;
        let mut routes = [
            Access::new(home.path(), "all members", machines.endpoints(0..MACHINES)),
            Access::new(home.path(), "HAProxy", machines.balancer_address.clone()),
        ];
        routes[random.usize(..2)].has_password = true;
        random.shuffle(&mut routes);
        operator.services = services::start(&routes);
        operator.settle_within(TIMEOUT, "the start", |_| ());
        operator
    }

    pub(super) fn apply(&mut self, step: Step) {
        self.applied.push(step.name);
        eprintln!("{} step {}: {}", timestamp(), self.applied.len(), step.name);
        (step.run)(self);
        self.until_healthy();
        self.check();
        // The next step should also meet connections that have been idle.
        let idle = Duration::from_secs(self.random.u64(..8));
        self.pause(idle);
    }

    /// Checks that all services work, and that the elections can still change their leaders.
    pub(super) fn check(&mut self) {
        self.settle("a change", Operator::change_settings);
        self.settle("a handover", Operator::hand_over);
    }

    /// Runs `action`, and checks that all services catch up within 10 seconds and one TTL of its beginning.
    pub(super) fn settle(&mut self, what: &str, action: fn(&mut Operator)) {
        let seconds = number("QUORATE_RECOVERY_SECONDS", 10 + TTL.as_secs());
        self.settle_within(Duration::from_secs(seconds), what, action);
    }

    fn settle_within(&mut self, limit: Duration, what: &str, action: fn(&mut Operator)) {
        let began = clock::now();
        action(self);
        let store = self.store();
        let settings = self.until("the settings are read", |_| store.settings());
        let goal = Goal { settings, unix_ms: clock::unix_ms(), store };
        self.services.iter_mut().for_each(|service| service.begin_check());
        let mut pending: Vec<usize> = (0..self.services.len()).collect();
        let mut slowest = 0;
        while let Some(&first) = pending.first() {
            slowest = first;
            self.pause(2 * POLL);
            let is_late = clock::now() - began > limit;
            let mut report = String::new();
            pending.retain(|&at| {
                let Err(problem) = self.services[at].check_progress(&goal) else { return false };
                if is_late {
                    report += &self.services[at].report(&problem);
                }
                true
            });
            assert!(report.is_empty(), "no recovery within {limit:?} of {what}:\n{report}");
        }
        let (time, name) = (clock::now() - began, self.services[slowest].name());
        note(&format!("caught up {time:.1?} after {what}; last: {name}"));
    }

    /// Lets time pass. Panics if a member or a service exits or violates a guarantee.
    pub(super) fn pause(&mut self, time: Duration) {
        let end = clock::now() + time;
        while clock::now() < end {
            thread::sleep(POLL.min(time));
            self.machines.check_exits();
            for service in &mut self.services {
                if let Err(problem) = service.supervise(!self.is_outage) {
                    panic!("{}", service.report(&problem));
                }
            }
        }
    }

    /// Repeats `attempt` until it succeeds.
    pub(super) fn until<T>(
        &mut self,
        what: &str,
        mut attempt: impl FnMut(&mut Operator) -> Result<T, String>,
    ) -> T {
        let began = clock::now();
        loop {
            let problem = match attempt(self) {
                Ok(result) => return result,
                Err(problem) => problem,
            };
            let waited = clock::now() - began;
            assert!(waited < TIMEOUT, "timed out waiting until {what}: {problem}");
            self.pause((waited / 4).clamp(POLL, 4 * POLL));
        }
    }

    /// Returns as soon as `signal` succeeds, so that a signal that comes too early has consequences.
    pub(super) fn until_signal(
        &mut self,
        what: &str,
        signal: impl Fn(&mut Operator) -> Result<(), String>,
    ) {
        let deadline = clock::now() + TIMEOUT;
        while let Err(problem) = signal(self) {
            assert!(clock::now() < deadline, "timed out waiting until {what}: {problem}");
            self.pause(SIGNAL_POLL);
        }
    }

    pub(super) fn until_ready(&mut self, at: usize) {
        let port = self.machines.all[at].metrics_port;
        self.until_signal(&format!("m{at} is ready"), |_| check_ready(port));
    }

    /// The directory of all files, in which `quoratectl` and the services run.
    pub(super) fn home(&self) -> &Path {
        self.home.path()
    }

    /// A number that is used once, even across restores.
    pub(super) fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// The members in random order.
    pub(super) fn members(&mut self) -> Vec<usize> {
        let mut members = self.machines.members.clone();
        self.random.shuffle(&mut members);
        members
    }

    fn root_tls(&self) -> Tls {
        pki::tls(&pki::directory(self.home(), "root"))
    }

    pub(super) fn store(&self) -> Rc<Store> {
        Rc::clone(&self.store)
    }

    /// A client of only this member.
    pub(super) fn member(&self, at: usize) -> Store {
        Store::new(&self.machines.endpoints([at]), self.root_tls())
    }

    /// Runs `quoratectl` as root with the words of `line`, and returns its output. Like a person, it repeats a command
    /// that fails, and accepts that an earlier attempt has taken effect.
    pub(super) fn ctl(&mut self, line: &str) -> String {
        let endpoints = self.machines.endpoints(self.machines.members.iter().copied());
        let access = Access::new(self.home(), "operator", endpoints).for_root();
        let mut is_repeated = false;
        self.until(&format!("`quoratectl {line}` succeeds"), |_| {
            let output = access.ctl(&format!("--command-timeout=30s {line}")).output().unwrap();
            let error = String::from_utf8(output.stderr).unwrap();
            let is_done = ["already", "not found", "compacted"].iter().any(|it| error.contains(it));
            if output.status.success() || (is_repeated && is_done) {
                return Ok(String::from_utf8(output.stdout).unwrap());
            }
            if !is_repeated {
                note(&format!("repeating `{line}`: {}", error.trim()));
            }
            is_repeated = true;
            Err(error)
        })
    }

    pub(super) fn change_settings(&mut self) {
        let (store, version) = (self.store(), self.next_number());
        self.until("the settings are changed", |_| store.change_settings(version));
    }

    /// Ends the term of each election's leader.
    pub(super) fn hand_over(&mut self) {
        let store = self.store();
        for at in 0..self.services.len() {
            self.until("a leader is deposed", |operator| operator.services[at].hand_over(&store));
        }
    }

    /// Gives `user` a new role with the permissions that the services need, and returns its name.
    pub(super) fn grant_new_role(&mut self, user: &str) -> String {
        let role = format!("role{}", self.next_number());
        self.ctl(&format!("role add {role}"));
        self.ctl(&format!("role grant-permission {role} readwrite / --prefix"));
        self.ctl(&format!("role grant-permission {role} readwrite quorate-reports: --prefix"));
        self.ctl(&format!("user grant-role {user} {role}"));
        role
    }

    /// Starts all members of a new or restored cluster.
    pub(super) fn start_cluster(&mut self) {
        let members = self.members();
        members.iter().for_each(|&at| self.machines.launch(at, "new"));
        self.until_healthy();
        self.until_balanced();
    }

    /// Waits until HAProxy has found a member, which ends an outage.
    pub(super) fn until_balanced(&mut self) {
        let store = Store::new(&self.machines.balancer_address, self.root_tls());
        self.until("HAProxy serves", |_| store.settings());
        self.is_outage = false;
    }

    pub(super) fn until_healthy(&mut self) {
        self.until_all_serve(&self.root_tls());
    }

    /// Waits until each member serves a linearizable read to a client with these certificates.
    pub(super) fn until_all_serve(&mut self, tls: &Tls) {
        for at in self.machines.members.clone() {
            let store = Store::new(&self.machines.endpoints([at]), tls.clone());
            self.until(&format!("m{at} serves"), |_| store.settings());
        }
    }

    /// Stops a member as systemd does.
    pub(super) fn stop(&mut self, at: usize) {
        let mut server = self.machines.all[at].server.take().unwrap();
        server.signal(Signal::TERM);
        let exits = format!("m{at} exits");
        let status = self.until(&exits, |_| server.ended().ok_or_else(|| server.recent_log()));
        assert!(ended_well(status), "m{at} has ended with {status}:\n{}", server.recent_log());
    }

    pub(super) fn restart(&mut self, at: usize) {
        note(&format!("restarting m{at}"));
        self.stop(at);
        self.machines.launch(at, "existing");
        self.until_ready(at);
    }

    pub(super) fn wipe(&self, at: usize) {
        fs::remove_dir_all(&self.machines.all[at].data_dir).unwrap();
    }
}

impl Drop for Operator {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("{}", self.machines.logs());
            let (time, steps) = (timestamp(), self.applied.join(","));
            eprintln!("{time} failed in the last of these steps; the reason is above the logs:");
            eprintln!("QUORATE_SEED={} QUORATE_LIFECYCLE_STEPS={steps}", self.seed);
        }
    }
}

/// Logs a detail of the current step.
pub(super) fn note(text: &str) {
    eprintln!("{}   {text}", timestamp());
}
