//! Runs `--health-command` while the program runs.
//!
//! Each check has a helper process as its parent. The helper kills all that the check has started when the check exits,
//! when it times out, or when `quoratectl` dies. So checks leave neither processes nor zombies behind.

use std::ffi::{OsStr, OsString};
use std::io::{self, Write};
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use nix::sys::signal::SigSet;
use rustix::process::{Signal, kill_process};
use tokio::time::{sleep, timeout};

use super::channel::{Channel, Message, Outcome, helper, uptime};
use super::job::HolderArgs;
use super::processes;
use super::watchdog::POLL_INTERVAL;
use crate::error::Error;
use crate::go;
use crate::terminal::program;

/// The first word of the helper's command line. The shell command follows.
pub(super) const NAME: &str = "lock-health";

/// Completes with the last failure when the program is unhealthy. The checks get `variables` in their environment.
pub(super) async fn failure(args: &HolderArgs, variables: Vec<(&str, OsString)>) -> Error {
    let Some(script) = args.health_command.as_ref().filter(|script| !script.is_empty()) else {
        return std::future::pending().await;
    };
    let (mut failures, mut counts_from) = (0, uptime() + args.health_start_period);
    loop {
        sleep(args.health_interval).await;
        let late = |_| {
            let limit = go::format_duration(args.health_timeout);
            Err(Error::General(format!("timed out after {limit}")))
        };
        match timeout(args.health_timeout, check(script, &variables)).await.unwrap_or_else(late) {
            Ok(()) => (failures, counts_from) = (0, Duration::ZERO),
            Err(_) if uptime() < counts_from => {}
            Err(error) if failures + 1 == args.health_failures => return error,
            Err(error) => {
                failures += 1;
                writeln!(io::stderr(), "Warning: the health check failed: {error}").ok();
            }
        }
    }
}

/// Runs one check. Dropping the future closes the channel, which ends the check.
async fn check(script: &OsStr, variables: &[(&str, OsString)]) -> Result<(), Error> {
    let (channel, input) = Channel::pair()?;
    let mut command = tokio::process::Command::from(helper(NAME));
    command.arg(script).envs(variables.iter().cloned()).stdin(input).stdout(Stdio::null());
    command.process_group(0).status().await?;
    match channel.try_receive() {
        Ok(Message::Ended(Outcome::Exited(status))) => {
            program::exited(ExitStatus::from_raw(status))
        }
        _ => Err(Error::General("it could not be run".to_owned())),
    }
}

/// Runs this process as the helper of one check.
pub(super) fn run(script: &OsStr) -> io::Result<()> {
    processes::adopt_orphans()?;
    SigSet::empty().thread_set_mask()?;
    let parent = Channel::to_parent()?;
    let mut shell = Command::new("/bin/sh").arg("-c").arg(script).stdin(Stdio::null()).spawn()?;
    while parent.try_receive().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock) {
        if let Some(status) = shell.try_wait()? {
            parent.send(Message::Ended(Outcome::Exited(status.into_raw())), None).ok();
            break;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    while processes::reap(|_, _| {})? {
        for process in processes::descendants(|_| true)? {
            kill_process(process.pid, Signal::KILL).ok();
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}
