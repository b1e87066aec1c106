//! Runs the user's check and reload commands.

use std::cell::RefCell;
use std::ffi::OsString;
use std::io::{self, Write};
use std::path::Path;
use std::pin::pin;
use std::process::Stdio;
use std::time::Duration;

use futures_util::future::{Either, join, select};
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::{Child, Command};
use tokio::time::timeout;

use crate::error::Error;
use crate::go::format_duration;
use crate::terminal::paint::harmless;
use crate::terminal::program::{exited, not_started};

/// The exit code of `--once` after a timeout, as in `timeout(1)`.
const TIMED_OUT: u8 = 124;

/// How much of the end of a command's output is kept. With the rest of an error, it fits into a report.
const OUTPUT_BYTES_MAX: usize = 800;

/// After a command has exited, its output is awaited this long, because its children may keep the pipes open.
const OUTPUT_PATIENCE: Duration = Duration::from_millis(100);

/// Why a step has failed.
pub(super) struct Failure {
    pub(super) error: Error,
    /// The end of its command's output, if that was kept.
    pub(super) output: String,
}

impl Failure {
    /// Whether the command was killed after its timeout.
    pub(super) fn is_timeout(&self) -> bool {
        self.error.exit_code() == TIMED_OUT
    }

    /// The error, and the output if there is one.
    pub(super) fn reason(&self) -> String {
        match self {
            Failure { error, output } if output.is_empty() => error.to_string(),
            Failure { error, output } => format!("{error}: {output}"),
        }
    }

    /// Names the `step` and its `revision` in the error.
    pub(super) fn of(self, step: &str, revision: i64) -> Failure {
        let text = format!("the {step} failed at revision {revision}: {}", self.error);
        Failure { error: Error::Program { text, code: self.error.exit_code() }, ..self }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Failure { error, output: String::new() }
    }
}

/// How commands run.
#[derive(Clone, Copy)]
pub(super) struct Runner {
    pub(super) timeout: Option<Duration>,
    /// Whether each command gets its own process group, so that its children can be killed with it. Such a command
    /// cannot use the terminal.
    pub(super) has_groups: bool,
    /// Whether the output passes through this process, so that a report can include it.
    pub(super) keeps_output: bool,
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
    ) -> Result<(), Failure> {
        let Some((name, arguments)) = words.split_first() else { return Ok(()) };
        let mut command = Command::new(name);
        command.args(arguments).stdin(Stdio::null()).kill_on_drop(true);
        command.env("QUORATE_SYNC_REVISION", revision.to_string());
        command.env("QUORATE_SYNC_DIRECTORY", directory);
        if self.has_groups {
            command.process_group(0);
        }
        if self.keeps_output {
            command.stdout(Stdio::piped()).stderr(Stdio::piped());
        }
        let mut child = GroupGuard(command.spawn().map_err(|error| not_started(name, &error))?);
        let mut stdout = child.0.stdout.take();
        let mut stderr = child.0.stderr.take();
        let tail = RefCell::default();
        let result = {
            let both = join(
                forward(&mut stdout, io::stdout(), &tail),
                forward(&mut stderr, io::stderr(), &tail),
            );
            match select(pin!(self.wait(child)), pin!(both)).await {
                Either::Left((result, rest)) => {
                    timeout(OUTPUT_PATIENCE, rest).await.ok();
                    result
                }
                Either::Right((_, exit)) => exit.await,
            }
        };
        hand_over(stdout, io::stdout().into());
        hand_over(stderr, io::stderr().into());
        result.map_err(|error| Failure { error, output: harmless(&tail.take()).trim().to_owned() })
    }

    async fn wait(self, mut child: GroupGuard) -> Result<(), Error> {
        let limit = self.timeout.unwrap_or(Duration::MAX);
        let Ok(status) = timeout(limit, child.0.wait()).await else {
            let text = format!("killed after the timeout of {}", format_duration(limit));
            return Err(Error::Program { text, code: TIMED_OUT });
        };
        exited(status?)
    }
}

/// Copies `pipe` to `target`, and keeps the last bytes in `tail`. Closes the pipe at its end.
async fn forward(
    pipe: &mut Option<impl AsyncRead + Unpin>,
    mut target: impl Write,
    tail: &RefCell<Vec<u8>>,
) {
    let Some(open) = pipe else { return };
    let mut buffer = vec![0; 8192];
    while let Ok(count @ 1..) = open.read(&mut buffer).await {
        target.write_all(&buffer[..count]).and_then(|()| target.flush()).ok();
        let tail = &mut *tail.borrow_mut();
        tail.extend(&buffer[..count]);
        tail.drain(..tail.len().saturating_sub(OUTPUT_BYTES_MAX));
    }
    *pipe = None;
}

/// Lets `cat` forward a pipe that is still open. It belongs to a daemon that the command has started, which must not
/// get SIGPIPE when `sync` exits.
fn hand_over(pipe: Option<impl TryInto<Stdio>>, target: Stdio) {
    let Some(Ok(pipe)) = pipe.map(TryInto::try_into) else { return };
    if let Err(error) = Command::new("cat").stdin(pipe).stdout(target).process_group(0).spawn() {
        eprintln!("Warning: cannot forward the output of the command's children: {error}");
    }
}
