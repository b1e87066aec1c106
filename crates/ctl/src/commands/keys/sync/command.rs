//! Runs the user's check and reload commands.

use std::ffi::OsString;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::{Child, Command};
use tokio::time::timeout;

use crate::error::Error;
use crate::go::format_duration;
use crate::terminal::program::{exited, not_started};

/// The exit code of `--once` after a timeout, as in `timeout(1)`.
const TIMED_OUT: u8 = 124;

/// How commands run.
#[derive(Clone, Copy)]
pub(super) struct Runner {
    pub(super) timeout: Option<Duration>,
    /// Whether each command gets its own process group, so that its children can be killed with it. Such a command
    /// cannot use the terminal.
    pub(super) has_groups: bool,
}

/// Kills the process group that the child leads, if any, unless the child has exited by itself.
struct GroupGuard(Child);

impl Drop for GroupGuard {
    fn drop(&mut self) {
        if let Some(group) = self.0.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            kill_process_group(group, Signal::KILL).ok();
        }
    }
}

impl Runner {
    /// Runs a program for the files of `revision` in `directory`. Dropping the future kills it.
    pub(super) async fn run(
        self,
        words: &[OsString],
        revision: i64,
        directory: &Path,
    ) -> Result<(), Error> {
        let Some((name, arguments)) = words.split_first() else { return Ok(()) };
        let mut command = Command::new(name);
        command.args(arguments).stdin(Stdio::null()).kill_on_drop(true);
        command.env("QUORATE_SYNC_REVISION", revision.to_string());
        command.env("QUORATE_SYNC_DIRECTORY", directory);
        if self.has_groups {
            command.process_group(0);
        }
        let mut child = GroupGuard(command.spawn().map_err(|error| not_started(name, &error))?);
        let limit = self.timeout.unwrap_or(Duration::MAX);
        let Ok(status) = timeout(limit, child.0.wait()).await else {
            let text = format!("killed after the timeout of {}", format_duration(limit));
            return Err(Error::Program { text, code: TIMED_OUT });
        };
        exited(status?)
    }
}
