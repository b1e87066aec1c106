//! The signals that `quoratectl` forwards to the program.

use std::fs::File;
use std::io;

use nix::libc::SI_KERNEL;
use nix::sys::signal::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2, SigSet, Signal, raise};
use nix::sys::signalfd::{SfdFlags, SignalFd, siginfo};

use super::readable::Readable;
use crate::terminal::signals::Signals;

const FORWARDED: [Signal; 6] = [SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2];

/// The forwarded signals, which are blocked and read from a `signalfd`. A `signalfd` has two advantages over a signal
/// handler. It reveals the sender of each signal. It also leaves each signal's action unchanged, so a signal that is
/// ignored because of `nohup` stays ignored in the program.
pub(super) struct Forwarded(Readable<SignalFd>);

impl Forwarded {
    /// Blocks the signals. Call this before any thread is started, or that thread would receive the signals.
    pub(super) fn block() -> io::Result<Self> {
        // Shells start background jobs with SIGINT ignored, and the program would inherit that. To prevent this,
        // install a handler: `exec` resets handled signals to their default action.
        Signals::install()?;
        let signals: SigSet = FORWARDED.into_iter().collect();
        signals.thread_block()?;
        let flags = SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK;
        Readable::new(SignalFd::with_flags(&signals, flags)?).map(Self)
    }

    /// Waits for SIGINT or SIGTERM while there is no program yet. Other signals have their usual effect if the
    /// terminal has caused them. Otherwise they are meant for the program, and are ignored.
    pub(super) async fn interrupted(&self) -> io::Result<()> {
        let had_terminal = has_terminal();
        loop {
            let (signal, details) = self.read().await?;
            if matches!(signal, SIGINT | SIGTERM) {
                return Ok(());
            }
            // After a hangup, SIGHUP may come from the shell instead of the kernel.
            let has_hung_up = signal == SIGHUP && had_terminal && !has_terminal();
            if !has_hung_up && details.ssi_code != SI_KERNEL {
                continue;
            }
            SigSet::from(signal).thread_unblock()?;
            raise(signal)?;
            SigSet::from(signal).thread_block()?;
        }
    }

    /// Waits for a signal to forward. Skips Ctrl-C and Ctrl-\, because the terminal already sends them directly to the
    /// program.
    pub(super) async fn next(&self) -> io::Result<Signal> {
        loop {
            let (signal, details) = self.read().await?;
            if !(matches!(signal, SIGINT | SIGQUIT) && details.ssi_code == SI_KERNEL) {
                return Ok(signal);
            }
        }
    }

    async fn read(&self) -> io::Result<(Signal, siginfo)> {
        let read = |signals: &SignalFd| {
            signals.read_signal()?.ok_or_else(|| io::Error::from(io::ErrorKind::WouldBlock))
        };
        let details = self.0.read(read).await?;
        Ok((Signal::try_from(details.ssi_signo.cast_signed())?, details))
    }
}

/// Gives `stop_signal` its default action in the program. A script's background job inherits SIGQUIT as ignored, and a
/// shell cannot trap a signal that it has inherited so. `exec` resets only signals that have a handler.
pub(super) fn reset_on_exec(stop_signal: Signal) {
    let number = stop_signal as i32;
    if quorate_os::is_signal_ignored(number) {
        // This fails only for signals such as SIGSEGV, which stop no program in an orderly way.
        tokio::signal::unix::signal(number.into()).ok();
    }
}

/// Whether this process has a controlling terminal.
pub(super) fn has_terminal() -> bool {
    File::open("/dev/tty").is_ok()
}
