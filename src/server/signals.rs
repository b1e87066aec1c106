//! Signals. SIGTERM, SIGINT and SIGHUP stop the member. Most other signals are ignored.
//!
//! The process calls [`block`] first of all, so that an early signal waits for its handler instead of terminating the
//! process.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use nix::sys::signal::SigSet;
use quorate_os::{extra_signals, is_signal_ignored};
use rustix::process::Signal as Number;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Signals that the member ignores. By default they terminate a process, but log rotation, supervisors and similar
/// tools send them for other purposes. Go's runtime, and therefore etcd, ignores the same signals.
const IGNORED: [Number; 8] = [
    Number::USR1,
    Number::USR2,
    Number::ALARM,
    Number::VTALARM,
    Number::PROF,
    Number::IO,
    Number::XCPU,
    Number::XFSZ,
];

/// The signals that stop the member.
const STOPPING: [Number; 3] = [Number::TERM, Number::INT, Number::HUP];

/// True until [`Signals`] has installed its handlers.
static IS_STARTING: AtomicBool = AtomicBool::new(true);

/// Blocks all signals until [`unblock`]. Blocked signals stay pending even if the process replaces itself with `exec`.
pub fn block() {
    // This call fails only if its arguments are invalid.
    SigSet::all().thread_block().ok();
}

/// Ignores the signals that have no meaning for the server, and then unblocks all signals. Any other signal that has
/// arrived since [`block`] is delivered at that point. Must be called before the first thread is started.
pub fn unblock() {
    let received = Arc::new(AtomicBool::new(false));
    for number in IGNORED.map(Number::as_raw).into_iter().chain(extra_signals()) {
        if let Err(error) = signal_hook::flag::register(number, Arc::clone(&received)) {
            tracing::debug!(number, %error, "cannot ignore a signal");
        }
    }
    SigSet::all().thread_unblock().ok();
}

/// If this process is PID 1 of a container, installs handlers so that signals can stop it while it is still waiting for
/// other members. The kernel delivers a signal to PID 1 only if the process has a handler for it.
pub(super) fn handle_signals_as_pid_1() {
    if std::process::id() != 1 {
        return;
    }
    for number in
        STOPPING.map(Number::as_raw).into_iter().filter(|number| !is_signal_ignored(*number))
    {
        let handled = signal_hook::flag::register_conditional_shutdown(number, 0, &IS_STARTING);
        if let Err(error) = handled {
            tracing::debug!(number, %error, "cannot handle a signal");
        }
    }
}

/// Waits for the signals that stop the member.
pub(super) struct Signals {
    terminate: Signal,
    interrupt: Signal,
    /// SIGHUP, which is sent when the terminal closes. As in Go, it is not handled (`None`) if the process was started
    /// with this signal ignored, for example by `nohup`.
    hang_up: Option<Signal>,
}

impl Signals {
    /// Installs the handlers. From now on these signals do not terminate the process.
    pub(super) fn new() -> io::Result<Signals> {
        let is_ignored = is_signal_ignored(Number::HUP.as_raw());
        let hang_up = (!is_ignored).then(|| signal(SignalKind::hangup())).transpose()?;
        let terminate = signal(SignalKind::terminate())?;
        let interrupt = signal(SignalKind::interrupt())?;
        IS_STARTING.store(false, Ordering::Relaxed);
        Ok(Signals { terminate, interrupt, hang_up })
    }

    /// Returns the handlers to use during startup. Normally no handlers are installed, so that a signal terminates the
    /// process at once, even if a slow disk delays the start. The exception is a takeover from etcd: an interrupted
    /// takeover has to remove the files that it has written.
    pub(super) fn during_start(takes_over: bool) -> io::Result<Option<Signals>> {
        takes_over.then(Signals::new).transpose()
    }

    /// Like [`Signals::first`], but waits forever if `signals` is `None`.
    pub(super) async fn first_of(signals: &mut Option<Signals>) -> i32 {
        match signals {
            Some(signals) => signals.first().await,
            None => std::future::pending().await,
        }
    }

    /// Waits for the first signal and returns its number.
    pub(super) async fn first(&mut self) -> i32 {
        let Signals { terminate, interrupt, hang_up } = self;
        let hang_up = async {
            match hang_up {
                Some(signal) => signal.recv().await,
                None => std::future::pending().await,
            }
        };
        let (name, signal) = tokio::select! {
            _ = terminate.recv() => ("SIGTERM", Number::TERM),
            _ = interrupt.recv() => ("SIGINT", Number::INT),
            _ = hang_up => ("SIGHUP", Number::HUP),
        };
        tracing::info!("received {name}; stopping");
        signal.as_raw()
    }
}
