//! The long-running clients, and what is expected of each.
//!
//! - [`elect`]: three candidates of `quoratectl elect`, and its observers
//! - [`files`]: `quoratectl sync`, and the backup's uploader
//! - [`library`]: a view and a counter of `quorate-client`
//! - [`examples`]: the programs in `examples/go` and `examples/python`

mod elect;
mod examples;
mod files;
mod library;

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::rc::Rc;
use std::slice;
use std::time::Duration;

use support::program::quoratectl;

use super::pki;
use super::process::{Kind, Process, command};
use super::store::{Settings, Store};

/// The longest TTL of the services: the default of `elect`.
pub(super) const TTL: Duration = Duration::from_secs(10);

/// The password of the user `app`.
pub(super) const PASSWORD: &str = "secret";

/// The directory of the continuous backup.
pub(super) const BACKUP_DIR: &str = "backup";

/// How a cluster is restored, which decides what elections still guarantee.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Restore {
    /// With a raised revision, after the longest TTL. All guarantees hold.
    ByRunbook,
    /// Without the wait. Two leaders may overlap, but fencing tokens grow.
    AtOnce,
    /// With neither. The services only have to recover.
    Unraised,
}

/// What the services have to catch up with.
pub(super) struct Goal {
    pub(super) settings: Settings,
    /// A time after the settings were written.
    pub(super) unix_ms: u64,
    pub(super) store: Rc<Store>,
}

/// One or more processes with their checks. An error describes what is wrong.
pub(super) trait Service {
    fn processes(&mut self) -> &mut [Process];

    /// Safety: gets each line that a process prints, with the index of the process. An error fails the test at once.
    fn check_line(&mut self, _process: usize, _line: &str) -> Result<(), String> {
        Ok(())
    }

    /// Called once before [`Service::check_progress`] is polled. Earlier progress does not count.
    fn begin_check(&mut self) {}

    /// Liveness: must succeed soon after each step.
    fn check_progress(&mut self, goal: &Goal) -> Result<(), String>;

    /// Ends the leader's term, if this is an election.
    fn hand_over(&mut self, _store: &Store) -> Result<(), String> {
        Ok(())
    }

    /// Called before the members of a restored cluster start.
    fn expect_restore(&mut self, _kind: Restore) {}
}

impl dyn Service {
    pub(super) fn name(&mut self) -> String {
        self.processes()[0].name.clone()
    }

    /// Checks the output and the exits of the processes.
    pub(super) fn supervise(&mut self, may_restart: bool) -> Result<(), String> {
        for at in 0..self.processes().len() {
            for line in self.processes()[at].new_lines() {
                self.check_line(at, &line)?;
            }
            self.processes()[at].supervise(may_restart)?;
        }
        Ok(())
    }

    pub(super) fn report(&mut self, problem: &str) -> String {
        let logs: String = self.processes().iter_mut().map(Process::log).collect();
        format!("FAILED: {}: {problem}\n{logs}", self.name())
    }
}

/// How a service reaches the cluster, and as which user.
#[derive(Clone)]
pub(super) struct Access {
    home: PathBuf,
    route: &'static str,
    endpoints: String,
    user: &'static str,
    /// Whether `quoratectl` and the crate log in. Otherwise the certificate names the user.
    pub(super) has_password: bool,
}

impl Access {
    pub(super) fn new(home: &Path, route: &'static str, endpoints: String) -> Access {
        Access { home: home.to_owned(), route, endpoints, user: "app", has_password: false }
    }

    pub(super) fn for_root(&self) -> Access {
        Access { user: "root", has_password: false, ..self.clone() }
    }

    /// `quoratectl` with the words of `line`.
    pub(super) fn ctl(&self, line: &str) -> Command {
        let mut command = command(quoratectl());
        command.current_dir(&self.home).env("QUORATECTL_ENDPOINTS", &self.endpoints);
        for (name, file) in [("CACERT", "ca.crt"), ("CERT", "tls.crt"), ("KEY", "tls.key")] {
            let path = pki::directory(&self.home, self.user).join(file);
            command.env(format!("QUORATECTL_{name}"), path);
        }
        if self.has_password {
            command.env("QUORATECTL_USER", format!("{}:{PASSWORD}", self.user));
        }
        command.args(line.split_whitespace());
        command
    }

    /// A program that takes the variables of the examples.
    fn program(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = command(program);
        command.env("QUORATE_ENDPOINTS", &self.endpoints);
        command.env("QUORATE_CERTS", pki::directory(&self.home, self.user));
        command
    }

    fn start(&self, name: &str, kind: Kind, command: Command) -> Process {
        Process::start(format!("{name} (through {})", self.route), kind, command)
    }
}

/// Starts all services, half of them on each route.
pub(super) fn start(routes: &[Access; 2]) -> Vec<Box<dyn Service>> {
    let mut services: Vec<Box<dyn Service>> = vec![
        Box::new(elect::Election::start(routes)),
        Box::new(files::Uploader::start(&routes[1])),
    ];
    for (at, access) in routes.iter().enumerate() {
        services.push(Box::new(elect::Observer::start(access)));
        services.push(Box::new(files::SyncedFiles::start(access, &format!("config{at}"), at == 1)));
        services.push(Box::new(library::start_view(access)));
        services.push(Box::new(library::Counter::start(access)));
    }
    services.extend(examples::start(routes));
    services
}

/// A program that prints the settings after each change, as `color=7 workers=7`, possibly with others in between.
struct Follower {
    process: Process,
    /// The line that it should print for given settings.
    format: fn(&Settings) -> String,
    shown: String,
}

impl Service for Follower {
    fn processes(&mut self) -> &mut [Process] {
        slice::from_mut(&mut self.process)
    }

    fn check_line(&mut self, _process: usize, line: &str) -> Result<(), String> {
        let Some(rest) = line.strip_prefix("color=") else { return Ok(()) };
        line.clone_into(&mut self.shown);
        let is_whole = rest.split(' ').next() == rest.rsplit('=').next();
        ensure(is_whole, format!("it shows a part of a transaction: {line}"))
    }

    fn check_progress(&mut self, goal: &Goal) -> Result<(), String> {
        let expected = (self.format)(&goal.settings);
        ensure(self.shown == expected, format!("it shows {:?} instead of {expected:?}", self.shown))
    }
}

fn ensure(holds: bool, problem: impl Into<String>) -> Result<(), String> {
    if holds { Ok(()) } else { Err(problem.into()) }
}
