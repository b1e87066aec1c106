//! Runs the program of `lock` or `elect` only while the lock is held.
//!
//! ```text
//! quoratectl          renews the lease, and sends the watchdog a new deadline each time
//! └─ watchdog         sends SIGTERM, then SIGKILL, when the deadline nears or quoratectl has exited
//!    ├─ program       the user's program, and all processes that it starts
//!    └─ tripwire      a shell in the program's process group, which kills that group if the watchdog dies
//! ```
//!
//! If the watchdog is killed, the kernel also kills the program's main process. `quoratectl` then inherits the
//! remaining processes and kills them. If the watchdog is suspended, a kernel timer kills the watchdog just before the
//! deadline, and the program is then killed in the same way. The lock is released only after all processes are gone.
//!
//! If both `quoratectl` and the watchdog are killed or stopped, the tripwire still kills the program's process group,
//! and a group that the main process has created. If `/bin/sh` is missing, or a script at a terminal has started
//! `quoratectl`, only the main process is killed.
//!
//! - [`job`]: the flags of `lock` and `elect`, and the program to run
//! - [`health`]: checks the program
//! - [`watchdog`]: the program's parent
//! - [`launcher`]: the process that becomes the program
//! - [`channel`]: messages between these processes
//! - [`processes`]: finds and collects descendants
//! - [`signals`]: the signals that are forwarded
//! - [`readable`]: waits for messages and signals

mod channel;
mod health;
pub(crate) mod job;
mod launcher;
mod processes;
mod readable;
mod signals;
mod watchdog;

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitCode, ExitStatus};
use std::time::Duration;

use nix::sys::signal::{SIGINT, SIGTERM};
use quorate_client::coordination::Loss;
use quorate_client::{Election, Guard};
use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

use self::channel::{Channel, Deadlines, Message, Outcome, StopPolicy, helper, uptime};
use self::job::{Daemons, Job};
use self::readable::Readable;
use self::signals::Forwarded;
use self::watchdog::POLL_INTERVAL;
use crate::client::Client;
use crate::error::Error;
use crate::terminal::program;

/// The exit code if the program is stopped because it was unhealthy or the lock was lost: `EX_TEMPFAIL` of sysexits.h.
const EXIT_LOST: u8 = 75;

impl Job<'_> {
    fn stop_policy(&self) -> StopPolicy {
        let signal = self.args.stop_signal.map(|signal| signal as i32);
        StopPolicy { signal, timeout: self.args.stop_timeout }
    }
}

/// How a job ended.
struct Ending {
    /// `None` if the watchdog failed, so that `quoratectl` had to kill the processes itself.
    outcome: Option<Outcome>,
    /// The failed health check for which the program was stopped.
    health_failure: Option<Error>,
}

/// Runs this process as the watchdog, the launcher or the parent of a health check, if it was started as one of them.
pub(crate) fn run_helper() -> Option<ExitCode> {
    let arguments: Vec<OsString> = std::env::args_os().collect();
    let result = match arguments.as_slice() {
        [name, words @ ..] if name == launcher::NAME => launcher::run(words),
        [name, script] if name == health::NAME => health::run(script),
        [name, flag, words @ ..] if name == watchdog::NAME => {
            let spares = flag == Daemons::Spare.argument();
            watchdog::run(if spares { Daemons::Spare } else { Daemons::Stop }, words)
        }
        _ => return None,
    };
    let Err(error) = result else { return Some(ExitCode::SUCCESS) };
    eprintln!("Error: {}: {error}", arguments[0].display());
    Some(ExitCode::FAILURE)
}

/// Waits for the lock, runs the job, and releases the lock. `client` must not have been used yet; see
/// [`Forwarded::block`].
pub(crate) async fn run(client: &Client, job: Job<'_>) -> Result<(), Error> {
    let failed =
        |error: io::Error| Error::General(format!("cannot supervise the program: {error}"));
    processes::adopt_orphans().map_err(failed)?;
    let signals = Forwarded::block()?;
    let mut guard = acquire(client, &job, &signals).await?;
    let held_until = uptime() + job.hold;
    if let Some(stop_signal) = job.args.stop_signal {
        signals::reset_on_exec(stop_signal);
    }
    let Ending { outcome, health_failure } = match supervise(&job, &mut guard, &signals).await {
        Ok(ending) => ending,
        Err(error) => {
            // Do not release the lock: the program may still be running. The watchdog stops it.
            std::mem::forget(guard);
            return Err(failed(error));
        }
    };
    let loss = guard.loss();
    if loss.is_none() && !matches!(outcome, Some(Outcome::NotStarted(_))) {
        hold_until(held_until, &guard, &signals).await;
    }
    if let (Err(error), None) = (guard.release().await, loss) {
        eprintln!(
            "Warning: the {} is held until its lease expires: {}",
            job.held,
            Error::from(error)
        );
    }
    if let Some(error) = health_failure {
        let text = format!("stopped the program, because its health check failed: {error}");
        return Err(Error::Program { text, code: EXIT_LOST });
    }
    let reason = match (outcome, loss) {
        (Some(Outcome::Daemonized), _) => {
            eprintln!(
                "Warning: stopped the processes that the program left behind; a service must stay in the foreground"
            );
            return Ok(());
        }
        (Some(Outcome::TimedOut), _) => {
            let text = "killed the program, which did not exit within --stop-timeout".to_owned();
            return Err(Error::Program { text, code: u8::MAX });
        }
        (Some(Outcome::Exited(status)), _) => return program::exited(ExitStatus::from_raw(status)),
        (Some(Outcome::NotStarted(errno)), _) => {
            return Err(program::not_started(&job.words[0], &io::Error::from_raw_os_error(errno)));
        }
        (_, Some(loss)) => loss.to_string(),
        (Some(Outcome::Stopped), None) => Loss::NotRenewed.to_string(),
        (None, None) => "the watchdog has exited".to_owned(),
    };
    let text = format!("lost the {} and stopped the program: {reason}", job.held);
    Err(Error::Program { text, code: EXIT_LOST })
}

/// Keeps the lock taken until the [`uptime`] `end`. Usually returns at once, because a lease does the waiting.
async fn hold_until(end: Duration, guard: &Guard, signals: &Forwarded) {
    let left = || end.saturating_sub(uptime());
    if left().is_zero() {
        return;
    }
    if let Err(error) = guard.linger(left()).await {
        eprintln!(
            "Warning: waiting for the end of --hold, because no lease was granted for it: {error}"
        );
        tokio::select! {
            () = sleep(left()) => {}
            _ = guard.lost() => {}
            _ = signals.interrupted() => {}
        }
    }
}

/// Waits for the lock until SIGINT or SIGTERM arrives, or `--wait` has passed.
async fn acquire(client: &Client, job: &Job<'_>, signals: &Forwarded) -> Result<Guard, Error> {
    let ttl = Duration::from_secs(job.ttl_seconds.unsigned_abs());
    let mut election = Election::new(client, job.name.as_bytes()).ttl(ttl);
    if let Some(wait) = job.args.wait {
        election = election.wait_at_most(wait);
    }
    let mut is_interrupted = false;
    let interrupted = async {
        signals.interrupted().await.ok();
        is_interrupted = true;
    };
    let guard = client.explained(election.campaign_until(job.value, interrupted)).await?;
    match guard {
        // A signal at the very start does not prevent the first attempt.
        Some(guard) if is_interrupted => guard.release().await?,
        Some(guard) => return Ok(guard),
        None => {}
    }
    Err(Error::General("context canceled".to_owned()))
}

/// Runs the job until all its processes are gone.
async fn supervise(job: &Job<'_>, guard: &mut Guard, signals: &Forwarded) -> io::Result<Ending> {
    let mut children = signal(SignalKind::child())?;
    // Remember the processes that are already descendants, because they are not part of the program. They were
    // inherited from a shell that ran `exec quoratectl`.
    let inherited = processes::descendants(|_| true)?;
    let watchdog = Watchdog::start(job, guard)?;
    let mut health = Box::pin(health::failure(job.args, variables(guard)));
    let (mut is_stopping, mut health_failure) = (false, None);
    let outcome = loop {
        let overdue = deadlines(guard).overdue_at.saturating_sub(uptime());
        let is_checked = !is_stopping && guard.loss().is_none();
        let message = tokio::select! {
            biased;
            message = watchdog.channel.read(Channel::try_receive) => {
                break if let Ok(Message::Ended(outcome)) = message { Some(outcome) } else { None };
            }
            () = guard.changed() => Message::Run(deadlines(guard)),
            () = sleep(overdue) => break None,
            signal = signals.next() => {
                let signal = signal?;
                is_stopping |= matches!(signal, SIGINT | SIGTERM);
                Message::Signal(signal as i32)
            }
            error = &mut health, if is_checked => {
                (is_stopping, health_failure) = (true, Some(error));
                // An unhealthy program may never react, so there is always a timeout.
                let timeout = job.args.health_stop_timeout.or(job.args.stop_timeout).or(Some(guard.ttl()));
                let policy = StopPolicy { timeout, ..job.stop_policy() };
                watchdog.channel.source.send(Message::Policy(policy), None).ok();
                Message::Signal(SIGTERM as i32)
            }
            _ = children.recv() => {
                // The watchdog may have been suspended. Resume it, or it would notice neither the deadline nor the
                // program's exit.
                kill_process(watchdog.pid, Signal::CONT).ok();
                continue;
            }
        };
        // A failure is harmless: either the watchdog has exited, or it keeps its previous, earlier deadline.
        watchdog.channel.source.send(message, None).ok();
    };
    if outcome.is_some() {
        waitpid(Some(watchdog.pid), WaitOptions::empty())?;
        return Ok(Ending { outcome, health_failure });
    }
    loop {
        let has_children = processes::reap(|_, _| {})?;
        let left = processes::descendants(|child| inherited.iter().all(|it| it.pid != child.pid))?;
        if left.is_empty() && !(has_children && inherited.is_empty()) {
            return Ok(Ending { outcome, health_failure });
        }
        for process in left {
            kill_process(process.pid, Signal::KILL).ok();
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The watchdog as `quoratectl` sees it.
struct Watchdog {
    pid: Pid,
    channel: Readable<Channel>,
}

impl Watchdog {
    fn start(job: &Job<'_>, guard: &Guard) -> io::Result<Self> {
        let (channel, input) = Channel::pair()?;
        channel.send(Message::Run(deadlines(guard)), Some(io::stdin().as_fd()))?;
        channel.send(Message::Policy(job.stop_policy()), None)?;
        let channel = Readable::new(channel)?;
        let mut command = helper(watchdog::NAME);
        command.arg(job.daemons.argument()).args(job.words).envs(variables(guard)).stdin(input);
        Ok(Self { pid: Pid::from_child(&command.spawn()?), channel })
    }
}

/// Computes the deadlines of the program. SIGTERM is sent when the guard counts as lost. SIGKILL is sent a tenth of the
/// TTL before the lease can expire. That margin gives the processes time to exit, and allows for clock drift.
fn deadlines(guard: &Guard) -> Deadlines {
    // Read `uptime` before `time_left`. If the process is paused between the two reads, the deadlines then err on the
    // early side.
    let expires_at = uptime() + guard.time_left();
    let terminate_at = match guard.loss() {
        Some(_) => Duration::ZERO,
        None => expires_at.saturating_sub(guard.notice_period()),
    };
    let [kill_at, overdue_at] = [10, 20].map(|part| expires_at.saturating_sub(guard.ttl() / part));
    Deadlines { terminate_at, kill_at, overdue_at }
}

/// The environment variables to set for the program.
fn variables(guard: &Guard) -> Vec<(&'static str, OsString)> {
    let key = OsStr::from_bytes(guard.key()).to_owned();
    let mut variables = vec![
        ("ETCD_LOCK_KEY", key.clone()),
        ("ETCD_LOCK_REV", guard.revision().to_string().into()),
    ];
    // As in etcdctl, the `ETCD_*` variables keep the values that an outer lock has set. The `QUORATE_*` variables
    // always describe the innermost lock.
    variables.retain(|(name, _)| std::env::var_os(name).is_none());
    variables.push(("QUORATE_LOCK_KEY", key));
    variables.push(("QUORATE_FENCING_TOKEN", guard.fencing_token().to_string().into()));
    variables
}
