//! Runs `quoratectl` against members.
//!
//! A `line` is the arguments, separated by single spaces. `endpoints` is the value of `--endpoints`.

use std::process::{Command, Output};

use crate::program::{output, quoratectl};

/// `quoratectl` with a timeout that suffices on a busy machine. A later `--command-timeout` overrides it.
pub fn command(endpoints: &str) -> Command {
    let mut command = Command::new(quoratectl());
    command.args(["--endpoints", endpoints, "--command-timeout=60s"]);
    command
}

/// As [`command`], with the arguments of `line`.
pub fn command_line(endpoints: &str, line: &str) -> Command {
    let mut command = command(endpoints);
    command.args(line.split(' '));
    command
}

/// The standard output of a command that must succeed.
pub fn ctl(endpoints: &str, line: &str) -> String {
    stdout(&mut command_line(endpoints, line))
}

/// Both output streams of a command, as an error if it fails.
pub fn try_ctl(endpoints: &str, line: &str) -> Result<String, String> {
    let Output { status, stdout, stderr } = command_line(endpoints, line).output().unwrap();
    let text = String::from_utf8([stdout, stderr].concat()).unwrap();
    if status.success() { Ok(text) } else { Err(text) }
}

/// The standard output of `command`, which must succeed.
pub fn stdout(command: &mut Command) -> String {
    String::from_utf8(output(command).stdout).unwrap()
}
