//! The watchdog: the parent process of the program. It stops the program on time, whatever happens to `quoratectl`.
//!
//! The watchdog uses no network and writes no output, so nothing can block it. It has a session of its own and blocks
//! all signals, so it is not affected by the signals that a terminal or a shell sends to the process group of
//! `quoratectl`.

use std::ffi::{CString, OsString};
use std::io::{self, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use nix::sys::signal::{SIGCHLD, SIGKILL, SigEvent, SigSet, SigevNotify};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::sys::timer::{Expiration, Timer, TimerSetTimeFlags};
use nix::time::ClockId;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::retry_on_intr;
use rustix::process::{
    Pid, Signal, getppid, kill_process, kill_process_group, set_parent_process_death_signal, setsid,
};
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};

use super::channel::{Channel, Deadlines, Message, Outcome, StopPolicy, helper, uptime};
use super::job::Daemons;
use super::launcher;
use super::processes::{self, Process};
use super::signals::has_terminal;

/// The first word of the watchdog's command line, and its name in `ps`. `pkill quoratectl` must not match it.
pub(super) const NAME: &str = "lock-watchdog";

/// After the program has exited, its children get this much time to become daemons.
const DETACH_TIME: Duration = Duration::from_millis(20);

/// How often to check whether the processes that were told to exit are gone.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Daemons {
    /// The watchdog's first argument.
    pub(super) fn argument(self) -> &'static str {
        match self {
            Self::Spare => "--spare-daemons",
            Self::Stop => "--stop-daemons",
        }
    }
}

/// Runs the program until it exits or must be stopped, and reports to `quoratectl` when all its processes are gone.
pub(super) fn run(daemons: Daemons, words: &[OsString]) -> io::Result<()> {
    SigSet::all().thread_block()?;
    nix::sys::prctl::set_name(&CString::new(NAME)?)?;
    // If this process is suspended, `quoratectl` normally resumes it with SIGCONT. A dead `quoratectl` cannot do that,
    // so have the kernel send SIGCONT when `quoratectl` dies.
    set_parent_process_death_signal(Some(Signal::CONT))?;
    let parent = Channel::to_parent()?;
    let (Message::Run(deadlines), Some(input)) = parent.receive()? else {
        return Err(io::ErrorKind::InvalidData.into());
    };
    let mut watchdog = Watchdog {
        alarm: Alarm::new()?,
        fuse: Fuse::new()?,
        program: Program::prepare(words)?,
        parent: Some(parent),
        deadlines,
        daemons,
    };
    setsid()?;
    watchdog.fuse.set(deadlines.overdue_at)?;
    watchdog.read_messages()?;
    // Ignore a failure to send. It means that the launcher was killed, and its exit status then becomes the outcome.
    watchdog.program.launcher.send(Message::Run(watchdog.deadlines), Some(input.as_fd())).ok();
    drop(input);
    let outcome = watchdog.watch()?;
    let has_daemonized = outcome == Outcome::Exited(0)
        && daemons == Daemons::Stop
        && watchdog.program.asked_to_stop_at.is_none()
        && watchdog.program.has_processes()?;
    watchdog.clean_up(outcome)?;
    let outcome = if has_daemonized { Outcome::Daemonized } else { outcome };
    watchdog.parent.map_or(Ok(()), |parent| parent.send(Message::Ended(outcome), None))
}

struct Watchdog {
    program: Program,
    /// `None` once `quoratectl` has exited.
    parent: Option<Channel>,
    deadlines: Deadlines,
    daemons: Daemons,
    alarm: Alarm,
    fuse: Fuse,
}

impl Watchdog {
    /// Waits until the main process exits, or until the program must be stopped.
    fn watch(&mut self) -> io::Result<Outcome> {
        loop {
            self.program.reap()?;
            if let Some(status) = self.program.status {
                return Ok(match self.program.launcher.try_receive() {
                    Ok(Message::Ended(outcome)) => outcome,
                    _ => Outcome::Exited(status),
                });
            }
            self.read_messages()?;
            if uptime() >= self.deadlines.terminate_at {
                return Ok(Outcome::Stopped);
            }
            let timeout_at = self.program.timeout_at().unwrap_or(Duration::MAX);
            if uptime() >= timeout_at {
                return Ok(Outcome::TimedOut);
            }
            self.alarm.wait(self.deadlines.terminate_at.min(timeout_at), self.parent.as_ref())?;
        }
    }

    /// Ends the remaining processes: with SIGTERM now, and with SIGKILL at the deadline. Returns when they are gone.
    fn clean_up(&mut self, outcome: Outcome) -> io::Result<()> {
        // Read pending messages first: a request to stop may have arrived just as the program exited.
        self.read_messages()?;
        self.program.spares_daemons = self.daemons == Daemons::Spare
            && self.program.asked_to_stop_at.is_none()
            && matches!(outcome, Outcome::Exited(status) if ExitStatus::from_raw(status).signal().is_none());
        if self.program.spares_daemons && self.program.has_processes()? {
            std::thread::sleep(DETACH_TIME);
        }
        let has_stop_signal = self.program.stop.signal.is_some();
        if has_stop_signal && self.program.asked_to_stop_at.is_none() {
            self.program.forward(Signal::TERM.as_raw())?;
        }
        self.program.asked_to_stop_at.get_or_insert_with(uptime);
        // Do not repeat a forwarded SIGTERM: many programs skip their orderly shutdown on a second one.
        let mut needs_sigterm = outcome == Outcome::Stopped || !self.program.was_terminated;
        if has_stop_signal || !needs_sigterm {
            self.program.signal_all(&[Signal::CONT])?;
        }
        let mut kill_at = self.deadlines.kill_at;
        while !self.program.is_gone()? {
            // With a stop signal, the main process is in charge of the others until it exits.
            if needs_sigterm && (!has_stop_signal || self.program.status.is_some()) {
                self.program.signal_all(&[Signal::TERM, Signal::CONT])?;
                needs_sigterm = false;
            }
            self.read_messages()?;
            // Further renewals postpone SIGKILL only up to a stop timeout.
            kill_at = self.program.timeout_at().unwrap_or(kill_at).min(self.deadlines.kill_at);
            let now = uptime();
            let mut wake_at = now + POLL_INTERVAL;
            if now >= kill_at {
                self.program.signal_all(&[Signal::KILL])?;
                self.fuse.set(Duration::ZERO)?;
            } else {
                wake_at = wake_at.min(kill_at);
            }
            self.alarm.wait(wake_at, self.parent.as_ref())?;
        }
        Ok(())
    }

    fn read_messages(&mut self) -> io::Result<()> {
        while let Some(parent) = &self.parent {
            match parent.try_receive() {
                Ok(Message::Run(deadlines)) => {
                    self.deadlines = deadlines;
                    self.fuse.set(deadlines.overdue_at)?;
                }
                Ok(Message::Signal(number)) => self.program.forward(number)?,
                Ok(Message::Policy(stop)) => self.program.stop = stop,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                // `quoratectl` has exited, so the lease will not be renewed again.
                _ => {
                    self.parent = None;
                    self.deadlines.terminate_at = Duration::ZERO;
                }
            }
        }
        Ok(())
    }
}

/// The processes of the program.
struct Program {
    main: Pid,
    /// The wait status of the main process, once it has exited.
    status: Option<i32>,
    launcher: Channel,
    tripwire: Option<Child>,
    /// The process group that was created for the program; `None` if the program shares the group of `quoratectl`.
    group: Option<Pid>,
    /// The session in which the program was started.
    session: i32,
    /// Whether processes in other sessions no longer count as part of the program.
    spares_daemons: bool,
    /// Whether SIGTERM was forwarded to all processes.
    was_terminated: bool,
    /// The [`uptime`] at which the program was first told to stop.
    asked_to_stop_at: Option<Duration>,
    stop: StopPolicy,
}

impl Program {
    /// Starts the launcher and the tripwire.
    fn prepare(words: &[OsString]) -> io::Result<Self> {
        let own = processes::adopt_orphans()?;
        // At a terminal, the program stays in the process group of `quoratectl`, so that it can read input and gets
        // Ctrl-C.
        let has_terminal = has_terminal();
        let tripwire = match has_terminal {
            false => start_tripwire(None),
            // The tripwire kills the whole group, so start it only if `quoratectl` leads the group. Otherwise the group
            // belongs to the calling script.
            true => getppid()
                .filter(|parent| parent.as_raw_pid() == own.group)
                .and_then(|parent| start_tripwire(Some(parent))),
        };
        // The program must not be the leader of its process group. In a group leader, `setsid(2)` fails, and
        // `setsid(1)` forks and exits.
        let group = tripwire.as_ref().filter(|_| !has_terminal).map(Pid::from_child);
        let (launcher, input) = Channel::pair()?;
        let main = {
            let mut command = helper(launcher::NAME);
            if let Some(group) = group {
                command.process_group(group.as_raw_pid());
            }
            Pid::from_child(&command.args(words).stdin(input).spawn()?)
        };
        if let Some(mut pipe) = tripwire.as_ref().and_then(|tripwire| tripwire.stdin.as_ref()) {
            // This fails only if the tripwire was killed.
            writeln!(pipe, "{main}").ok();
        }
        // This fails if the launcher was killed. `Watchdog::watch` detects that case.
        launcher.receive().ok();
        Ok(Self {
            main,
            status: None,
            launcher,
            tripwire,
            group,
            session: own.session,
            spares_daemons: false,
            was_terminated: false,
            asked_to_stop_at: None,
            stop: StopPolicy::default(),
        })
    }

    /// Reaps the children that have exited. Returns whether any children remain.
    fn reap(&mut self) -> io::Result<bool> {
        processes::reap(|pid, status| {
            if pid == self.main {
                self.status.get_or_insert(status.as_raw());
            }
            self.tripwire.take_if(|tripwire| Pid::from_child(tripwire) == pid);
        })
    }

    /// Whether a child of the watchdog counts as part of the program.
    fn includes(&self, child: &Process) -> bool {
        let is_spared = self.spares_daemons && child.session != self.session;
        Some(child.pid) != self.tripwire.as_ref().map(Pid::from_child) && !is_spared
    }

    fn has_processes(&self) -> io::Result<bool> {
        processes::has_child(|child| self.includes(child))
    }

    /// Whether all processes have exited. Kills the tripwire once it is the only process left.
    fn is_gone(&mut self) -> io::Result<bool> {
        let has_children = self.reap()?;
        if self.has_processes()? {
            return Ok(false);
        }
        if let Some(tripwire) = &mut self.tripwire {
            tripwire.kill()?;
            return Ok(false);
        }
        // Also check the result of `wait`, because a scan of `/proc` can miss a process that forks and exits meanwhile.
        Ok(!has_children || self.spares_daemons)
    }

    /// The [`uptime`] at which the stop timeout ends, if it is running.
    fn timeout_at(&self) -> Option<Duration> {
        Some(self.asked_to_stop_at? + self.stop.timeout?)
    }

    /// Forwards a signal. SIGTERM and SIGINT go to all processes, unless a stop signal replaces them. That signal and
    /// any other, such as SIGHUP to reload, go only to the main process.
    fn forward(&mut self, number: i32) -> io::Result<()> {
        let Some(mut signal) = Signal::from_named_raw(number) else { return Ok(()) };
        if signal == Signal::TERM || signal == Signal::INT {
            self.asked_to_stop_at.get_or_insert_with(uptime);
            let Some(stop_signal) = self.stop.signal.and_then(Signal::from_named_raw) else {
                self.was_terminated |= signal == Signal::TERM;
                return self.signal_all(&[signal]);
            };
            signal = stop_signal;
        }
        if self.status.is_none() {
            kill_process(self.main, signal).ok();
        }
        Ok(())
    }

    /// Sends the signals to each process once. Ignores processes that have exited meanwhile or belong to another user.
    fn signal_all(&self, signals: &[Signal]) -> io::Result<()> {
        let mut others = processes::descendants(|child| self.includes(child))?;
        // Signal whole groups where possible, which also reaches children forked since the scan. The main process may
        // have created a group of its own.
        for group in self.group.into_iter().chain([self.main]) {
            let members = others.extract_if(.., |process| process.group == group.as_raw_pid());
            // Skip an empty group, because its id may have been reused.
            if members.count() == 0 {
                continue;
            }
            for signal in signals {
                kill_process_group(group, *signal).ok();
            }
        }
        for process in others {
            for signal in signals {
                kill_process(process.pid, *signal).ok();
            }
        }
        Ok(())
    }
}

/// Starts the tripwire: a process that kills its own process group when the watchdog dies. The tripwire detects the
/// watchdog's death as EOF on its standard input. If `quoratectl` is given, the tripwire joins that process's group;
/// otherwise it leads a new group.
///
/// The first line of the tripwire's input is the id of the program's main process. The tripwire also kills the group
/// with that id, because programs such as `timeout` and `setsid` create a group of their own.
///
/// The tripwire is a shell, so that it survives if every process that runs the `quoratectl` executable is killed.
/// Returns `None` on a system without a shell.
fn start_tripwire(quoratectl: Option<Pid>) -> Option<Child> {
    // If the group includes `quoratectl`, pause before killing the group, so that `quoratectl` can clean up and report
    // the error.
    let pause = if quoratectl.is_some() { "sleep 0.1;" } else { "" };
    let script = format!(
        "trap '' HUP INT QUIT TERM TSTP USR1 USR2; read main && {{ read _; kill -s KILL -- -$main; }}; \
         {pause} kill -s KILL 0"
    );
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", &script]).env_clear().process_group(quoratectl.map_or(0, Pid::as_raw_pid));
    shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().ok()
}

/// A kernel timer that kills the watchdog, even while the watchdog is suspended. The watchdog's death then sets off the
/// tripwire.
struct Fuse(Timer);

impl Fuse {
    fn new() -> io::Result<Self> {
        let kill = SigEvent::new(SigevNotify::SigevSignal { signal: SIGKILL, si_value: 0 });
        Ok(Self(Timer::new(ClockId::CLOCK_BOOTTIME, kill)?))
    }

    /// Sets the [`uptime`] at which the timer fires. Zero disarms the timer.
    fn set(&mut self, time: Duration) -> io::Result<()> {
        Ok(self.0.set(Expiration::OneShot(time.into()), TimerSetTimeFlags::TFD_TIMER_ABSTIME)?)
    }
}

/// The events other than messages that wake the watchdog: a timer, and the exit of a child.
struct Alarm {
    /// Unlike the timeout of `poll`, this timer keeps running while the machine is suspended.
    timer: OwnedFd,
    children: SignalFd,
}

impl Alarm {
    fn new() -> io::Result<Self> {
        let flags = SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK;
        Ok(Self {
            timer: timerfd_create(TimerfdClockId::Boottime, TimerfdFlags::CLOEXEC)?,
            children: SignalFd::with_flags(&SIGCHLD.into(), flags)?,
        })
    }

    /// Waits until [`uptime`] reaches `time`, a child exits, or `channel` is readable.
    fn wait(&self, time: Duration, channel: Option<&Channel>) -> io::Result<()> {
        let it_value = Timespec::try_from(time).map_err(io::Error::other)?;
        let setting = Itimerspec { it_value, it_interval: Timespec::default() };
        timerfd_settime(&self.timer, TimerfdTimerFlags::ABSTIME, &setting)?;
        let sources = [self.timer.as_fd(), self.children.as_fd()].into_iter();
        let sources = sources.chain(channel.map(Channel::as_fd));
        let mut sources: Vec<PollFd<'_>> =
            sources.map(|source| PollFd::from_borrowed_fd(source, PollFlags::IN)).collect();
        retry_on_intr(|| poll(&mut sources, None))?;
        self.children.read_signal()?;
        Ok(())
    }
}
