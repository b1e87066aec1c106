//! What `lock` and `elect` share: their flags, and the description of the program to run.

use std::ffi::{OsStr, OsString};
use std::time::Duration;

use clap::Args;
use nix::sys::signal::Signal;

use crate::duration;
use crate::error::Error;

/// A program to run while a lock or a leadership is held.
pub(crate) struct Job<'a> {
    /// The name of the lock or the election.
    pub(crate) name: &'a OsStr,
    /// The value of the key.
    pub(crate) value: &'a [u8],
    /// The TTL of the lease; positive.
    pub(crate) ttl_seconds: i64,
    /// The program and its arguments; not empty.
    pub(crate) words: &'a [OsString],
    /// What is held, as a noun for messages: `lock` or `leadership`.
    pub(crate) held: &'static str,
    /// The lock stays taken for at least this long, however soon the program exits.
    pub(crate) hold: Duration,
    /// What happens to daemons that the program starts.
    pub(crate) daemons: Daemons,
    /// The limit of the wait, the health check, and how the program is stopped.
    pub(crate) args: &'a HolderArgs,
}

/// What happens to daemons (processes in sessions of their own) when the program exits by itself. Daemons are always
/// stopped if the watchdog stops the program, if SIGTERM or SIGINT was forwarded to the program, or if the program dies
/// of a signal.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Daemons {
    /// The daemons keep running, because the purpose of the program may be to restart a service under the lock.
    Spare,
    /// They are stopped.
    Stop,
}

/// How long a candidate waits, and how its program is checked and stopped.
#[derive(Args, Clone, Debug)]
pub(crate) struct HolderArgs {
    /// Give up after this time, such as 30s, and exit with 73; 0 tries once
    #[arg(long, value_name = "DURATION", value_parser = parse_limit)]
    pub(crate) wait: Option<Duration>,
    /// Stop the program with this signal to its main process, instead of SIGTERM to all its processes
    #[arg(long, value_name = "SIGNAL", value_parser = parse_signal, hide_short_help = true)]
    pub(crate) stop_signal: Option<Signal>,
    /// Kill a program that has not exited this long after it was told to stop
    #[arg(long, value_name = "DURATION", value_parser = parse_limit)]
    pub(crate) stop_timeout: Option<Duration>,
    /// Check the running program with this shell command; if it keeps failing, hand over and exit with 75
    #[arg(long, value_name = "COMMAND")]
    pub(crate) health_command: Option<OsString>,
    /// Kill an unhealthy program after this time, instead of after --stop-timeout
    #[arg(long, value_name = "DURATION", value_parser = parse_limit, hide_short_help = true)]
    pub(crate) health_stop_timeout: Option<Duration>,
    /// Pause before each health check
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = parse_interval, hide_short_help = true)]
    pub(crate) health_interval: Duration,
    /// A health check that takes longer is killed, and has failed
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_interval, hide_short_help = true)]
    pub(crate) health_timeout: Duration,
    /// Hand over after this many failed health checks in a row
    #[arg(long, value_name = "COUNT", default_value = "3", value_parser = clap::value_parser!(u32).range(1..), hide_short_help = true)]
    pub(crate) health_failures: u32,
    /// Ignore failed health checks for this long after the start, or until one succeeds
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = parse_limit, hide_short_help = true)]
    pub(crate) health_start_period: Duration,
}

impl HolderArgs {
    /// Refuses flags that would have no effect, because `program` is empty.
    pub(crate) fn check(&self, program: &[OsString]) -> Result<(), Error> {
        let flags = [
            ("--stop-signal", self.stop_signal.is_some()),
            ("--stop-timeout", self.stop_timeout.is_some()),
            ("--health-command", self.health_command.is_some()),
        ];
        match flags.into_iter().find(|(_, is_set)| *is_set && program.is_empty()) {
            Some((flag, _)) => Err(Error::BadArgs(format!("{flag} needs a program to run"))),
            None => Ok(()),
        }
    }
}

pub(crate) fn parse_limit(text: &str) -> Result<Duration, String> {
    match text.starts_with('-') {
        true => Err("must not be negative".to_owned()),
        false => duration::parse(text),
    }
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    match duration::parse(text)? {
        Duration::ZERO => Err("must be positive".to_owned()),
        interval => Ok(interval),
    }
}

fn parse_signal(text: &str) -> Result<Signal, String> {
    let signal = match text.parse::<i32>() {
        Ok(number) => Signal::try_from(number),
        Err(_) => format!("SIG{}", text.to_uppercase().trim_start_matches("SIG")).parse(),
    };
    signal.map_err(|_| "expected a signal such as TERM, SIGQUIT or 2".to_owned())
}
