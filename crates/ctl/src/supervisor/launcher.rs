//! The launcher: the process that becomes the program once all safeguards are in place.
//!
//! The launcher does the setup that a C program would do between `fork` and `exec`, where safe Rust cannot run code.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

use nix::sys::signal::SigSet;
use rustix::io::Errno;
use rustix::process::{Signal, set_parent_process_death_signal};

use super::channel::{Channel, Message, Outcome, uptime};

/// The first word of the launcher's command line. The program and its arguments follow.
pub(super) const NAME: &str = "lock-launcher";

/// Executes the program when the watchdog says so. Returns only if the program does not start.
pub(super) fn run(words: &[OsString]) -> io::Result<()> {
    set_parent_process_death_signal(Some(Signal::KILL))?;
    let watchdog = Channel::to_parent()?;
    watchdog.send(Message::Ready, None)?;
    let ((Message::Run(deadlines), Some(input)), [name, arguments @ ..]) =
        (watchdog.receive()?, words)
    else {
        return Err(io::ErrorKind::InvalidData.into());
    };
    SigSet::empty().thread_set_mask()?;
    // Check the deadline first: any of the processes may have been paused since the lock was acquired.
    let outcome = if uptime() < deadlines.terminate_at {
        let error = Command::new(name).args(arguments).stdin(input).exec();
        Outcome::NotStarted(error.raw_os_error().unwrap_or(Errno::INVAL.raw_os_error()))
    } else {
        Outcome::Stopped
    };
    watchdog.send(Message::Ended(outcome), None)
}
