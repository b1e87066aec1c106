//! Password prompts of `quoratectl` at a terminal.

use std::fs::File;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, Stdio};
use std::thread;

use rustix::process::{Pid, Signal, kill_process};
use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer, openpt, unlockpt};
use rustix::termios::{LocalModes, tcgetattr};

/// Regression: terminal echo stayed off after a signal ended the process at a prompt.
#[test]
fn signal_at_a_prompt_restores_the_echo() {
    let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY;
    let user = openpt(flags).unwrap();
    unlockpt(&user).unwrap();
    let terminal = File::from(ioctl_tiocgptpeer(&user, flags).unwrap());
    let echoes = || tcgetattr(&terminal).unwrap().local_modes.contains(LocalModes::ECHO);
    let mut program = Command::new(env!("CARGO_BIN_EXE_quoratectl"));
    program.args(["user", "add", "ann"]).stdin(terminal.try_clone().unwrap());
    let mut program = program.stdout(Stdio::null()).spawn().unwrap();
    while echoes() {
        assert_eq!(program.try_wait().unwrap(), None, "it asks for a password");
        thread::yield_now();
    }
    kill_process(Pid::from_child(&program), Signal::TERM).unwrap();
    let ended = program.wait().unwrap();
    assert_eq!(ended.signal(), Some(Signal::TERM.as_raw()));
    assert!(echoes());
}
