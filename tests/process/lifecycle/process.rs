//! A service's process, with the end of its output for failure reports.

use std::collections::VecDeque;
use std::ffi::OsStr;
use std::io::{self, BufRead, BufReader};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};
use std::{env, thread};

use quorate_tasks::clock;

/// A command prefix that runs a program in a session of its own, and kills it if the test is killed. Linux shares
/// the CPU between sessions, so other tests cannot starve it.
pub(super) const AS_SERVICE: [&str; 3] = ["setpriv", "--pdeathsig=KILL", "setsid"];

/// The exit code of a candidate that has lost its leadership.
const EXIT_LOST: i32 = 75;

/// `RestartSec` of `deploy/quorate-elect@.service`.
const RESTART_DELAY: Duration = Duration::from_secs(1);

const TAIL_LINES: usize = 25;

/// The time of day in UTC, as in the members' logs.
pub(super) fn timestamp() -> String {
    let ms = clock::unix_ms();
    let seconds = ms / 1000;
    format!(
        "{:02}:{:02}:{:02}.{:03}",
        seconds / 3600 % 24,
        seconds / 60 % 60,
        seconds % 60,
        ms % 1000
    )
}

/// A command without a terminal, and without the variables of the user who runs the test.
pub(super) fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(AS_SERVICE[0]);
    command.args(&AS_SERVICE[1..]).arg(program).stdin(Stdio::null());
    command.env_clear().env("PATH", env::var_os("PATH").unwrap());
    command
}

/// Which exits of a process are allowed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// None.
    Daemon,
    /// [`EXIT_LOST`], after which it is restarted.
    Candidate,
    /// Success.
    Job,
}

struct Line {
    time: String,
    text: String,
}

/// A running program. Dropping it kills the process.
pub(super) struct Process {
    pub(super) name: String,
    kind: Kind,
    command: Command,
    child: Child,
    exited_at: Option<Instant>,
    sender: Sender<Line>,
    lines: Receiver<Line>,
    tail: VecDeque<String>,
}

impl Process {
    pub(super) fn start(name: String, kind: Kind, mut command: Command) -> Process {
        let (sender, lines) = channel();
        let child = spawn(&mut command, sender.clone());
        Process {
            name,
            kind,
            command,
            child,
            exited_at: None,
            sender,
            lines,
            tail: VecDeque::new(),
        }
    }

    /// The lines of stdout and stderr since the last call.
    pub(super) fn new_lines(&mut self) -> Vec<String> {
        let lines: Vec<Line> = self.lines.try_iter().collect();
        self.tail.extend(lines.iter().map(|line| format!("{} {:.300}\n", line.time, line.text)));
        self.tail.drain(..self.tail.len().saturating_sub(TAIL_LINES));
        lines.into_iter().map(|line| line.text).collect()
    }

    pub(super) fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().unwrap()
    }

    /// Fails after an exit that is not allowed. Restarts a candidate if `may_restart`.
    pub(super) fn supervise(&mut self, may_restart: bool) -> Result<(), String> {
        let Some(status) = self.exit_status() else { return Ok(()) };
        match (self.kind, status.code()) {
            (Kind::Job, Some(0)) => {}
            (Kind::Candidate, Some(EXIT_LOST)) => {
                let exited_at = *self.exited_at.get_or_insert_with(clock::now);
                if may_restart && clock::now() >= exited_at + RESTART_DELAY {
                    self.restart();
                }
            }
            _ => return Err(format!("{} has ended with {status}", self.name)),
        }
        Ok(())
    }

    pub(super) fn kill(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }

    pub(super) fn restart(&mut self) {
        self.kill();
        self.sender.send(Line { time: timestamp(), text: "(restarted)".to_owned() }).unwrap();
        self.child = spawn(&mut self.command, self.sender.clone());
        self.exited_at = None;
    }

    /// The end of the output, under a heading.
    pub(super) fn log(&mut self) -> String {
        self.new_lines();
        format!("-- {}:\n{}", self.name, self.tail.make_contiguous().concat())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

fn spawn(command: &mut Command, lines: Sender<Line>) -> Child {
    let (reader, writer) = io::pipe().unwrap();
    let read = move || {
        for text in BufReader::new(reader).lines().map_while(Result::ok) {
            lines.send(Line { time: timestamp(), text }).ok();
        }
    };
    thread::Builder::new().name("output".to_owned()).spawn(read).unwrap();
    command.stdout(writer.try_clone().unwrap()).stderr(writer).spawn().unwrap()
}
