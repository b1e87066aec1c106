//! The command line of `sync`.

use std::ffi::OsString;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args};

use super::command::Runner;
use super::directory::Layout;
use super::disk::Access;
use crate::duration;
use crate::flags::GlobalFlags;

const SERVICE_EXEC_TIMEOUT: Duration = Duration::from_secs(60);

/// The time that a turn gets for writing the files, beyond the timeouts of its commands.
const TURN_MARGIN: Duration = Duration::from_secs(10);

/// Flags and arguments of `sync`.
#[derive(Args, Clone, Debug)]
#[command(group(ArgGroup::new("reporting").args(["report", "max_parallel"]).multiple(true)))]
pub(crate) struct SyncArgs {
    /// Use the settings for a service: --layout=volume --latest --exec-timeout=1m
    #[arg(long)]
    service: bool,
    /// Tell `rollout` and --wait what was applied or rejected, under the host name or --report=NAME
    #[arg(long, value_name = "NAME", num_args = 0..=1, require_equals = true, conflicts_with = "once")]
    report: Option<Option<String>>,
    /// Apply a change on at most N machines at a time, and stop at the first failure; implies --report and --latest
    #[arg(long, value_name = "N", value_parser = parse_max_parallel)]
    pub(super) max_parallel: Option<NonZeroUsize>,
    /// Remove the report on SIGTERM or SIGINT, and free a turn, unless there was a failure; for machines that come and go
    #[arg(long, requires = "reporting", conflicts_with = "once")]
    pub(super) leave: bool,
    /// Write the current revision, run the command, and exit
    #[arg(long)]
    pub(super) once: bool,
    /// Skip outdated revisions and unchanged contents, and retry a failed check or command
    #[arg(long, hide_short_help = true)]
    latest: bool,
    /// A shell command that must accept the new files in $QUORATE_SYNC_DIRECTORY before the switch
    #[arg(long, value_name = "COMMAND")]
    pub(super) check: Option<OsString>,
    /// Kill the check or the command after this time, such as 30s; 1m with --service or --max-parallel, otherwise none
    #[arg(long, value_name = "DURATION", value_parser = duration::parse, hide_short_help = true)]
    exec_timeout: Option<Duration>,
    /// Whether DIRECTORY is a symbolic link (link, the default) or a real directory (volume)
    #[arg(long, value_enum, hide_short_help = true)]
    layout: Option<Layout>,
    /// Let another cluster or prefix without settings delete the existing files
    #[arg(long, hide_short_help = true)]
    pub(super) allow_empty: bool,
    /// Permissions of the files in octal, such as 0600; by default 0644 less the umask, but with a login or certificate, a new DIRECTORY admits only its owner and group
    #[arg(long, value_parser = parse_mode)]
    pub(super) mode: Option<u32>,
    /// The keys below this become files
    #[arg(value_name = "PREFIX")]
    pub(super) prefix: OsString,
    /// Where the files appear
    #[arg(value_name = "DIRECTORY")]
    pub(super) directory: PathBuf,
    /// A program and its arguments
    #[arg(value_name = "COMMAND", last = true)]
    pub(super) command: Vec<OsString>,
}

impl SyncArgs {
    pub(super) fn is_latest(&self) -> bool {
        self.latest || self.service || self.max_parallel.is_some()
    }

    pub(super) fn layout(&self) -> Layout {
        self.layout.unwrap_or(if self.service { Layout::Volume } else { Layout::Link })
    }

    /// Keys that need a login or a certificate are not for all users of the machine, unless `--mode` says so.
    pub(super) fn access(&self, flags: &GlobalFlags) -> Access {
        let mut credentials = [&flags.user, &flags.auth_jwt_token].into_iter().chain(&flags.cert);
        let is_anonymous = credentials.all(String::is_empty);
        if is_anonymous || self.mode.is_some() { Access::Open } else { Access::Closed }
    }

    /// The name under which to report; `None` without `--report`.
    pub(super) fn reporter_name(&self) -> Option<String> {
        let host_name = || rustix::system::uname().nodename().to_string_lossy().into_owned();
        self.reports().then(|| self.report.clone().flatten().unwrap_or_else(host_name))
    }

    fn reports(&self) -> bool {
        self.report.is_some() || self.max_parallel.is_some() && !self.once
    }

    /// The time after which a turn counts as hung, although no command was killed.
    pub(super) fn turn_time_limit(&self) -> Duration {
        let commands = if self.check.is_some() { 2 } else { 1 };
        let limit =
            |timeout: Duration| timeout.saturating_mul(commands).saturating_add(TURN_MARGIN);
        self.runner().timeout.map_or(SERVICE_EXEC_TIMEOUT, limit)
    }

    pub(super) fn runner(&self) -> Runner {
        let is_service = self.service || self.max_parallel.is_some();
        let timeout = self.exec_timeout.or(is_service.then_some(SERVICE_EXEC_TIMEOUT));
        let timeout = timeout.filter(|timeout| !timeout.is_zero());
        let has_groups = timeout.is_some() || self.check.is_some();
        Runner { timeout, has_groups, keeps_output: self.reports() }
    }
}

fn parse_max_parallel(text: &str) -> Result<NonZeroUsize, String> {
    text.parse().map_err(|_| "want a number of machines from 1, such as 2".to_owned())
}

fn parse_mode(text: &str) -> Result<u32, String> {
    let mode = u32::from_str_radix(text, 8).ok().filter(|mode| (0o400..=0o777).contains(mode));
    mode.ok_or_else(|| "want an octal mode from 0400 to 0777, such as 0640".to_owned())
}
