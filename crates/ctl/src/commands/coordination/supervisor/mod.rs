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
//! - [`watchdog`]: the program's parent
//! - [`launcher`]: the process that becomes the program
//! - [`channel`]: messages between these processes
//! - [`processes`]: finds and collects descendants
//! - [`signals`]: the signals that are forwarded
//! - [`readable`]: waits for messages and signals

mod channel;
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

use quorate_client::coordination::Loss;
use quorate_client::{Election, Guard};
use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

use self::channel::{Channel, Deadlines, Message, Outcome, helper, uptime};
use self::readable::Readable;
use self::signals::Forwarded;
pub(super) use self::watchdog::Daemons;
use self::watchdog::POLL_INTERVAL;
use crate::client::Client;
use crate::error::Error;
use crate::terminal::program;

/// The exit code if the program was stopped because the lock was lost: `EX_TEMPFAIL` of sysexits.h.
const EXIT_LOST: u8 = 75;

/// A program to run while a lock or a leadership is held.
pub(super) struct Job<'a> {
    /// The name of the lock or the election.
    pub(super) name: &'a OsStr,
    /// The value of the key.
    pub(super) value: &'a [u8],
    /// The TTL of the lease; positive.
    pub(super) ttl_seconds: i64,
    /// The program and its arguments; not empty.
    pub(super) words: &'a [OsString],
    /// What is held, as a noun for messages: `lock` or `leadership`.
    pub(super) held: &'static str,
    /// What happens to daemons that the program starts.
    pub(super) daemons: Daemons,
}

/// Runs this process as the watchdog or the launcher, if it was started as one of them.
pub(crate) fn run_helper() -> Option<ExitCode> {
    let arguments: Vec<OsString> = std::env::args_os().collect();
    let result = match arguments.as_slice() {
        [name, words @ ..] if name == launcher::NAME => launcher::run(words),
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
pub(super) async fn run(client: &Client, job: Job<'_>) -> Result<(), Error> {
    let failed =
        |error: io::Error| Error::General(format!("cannot supervise the program: {error}"));
    processes::adopt_orphans().map_err(failed)?;
    let signals = Forwarded::block()?;
    let ttl = Duration::from_secs(job.ttl_seconds.unsigned_abs());
    let election = Election::new(client, job.name.as_bytes()).ttl(ttl);
    let guard = client.explained(election.campaign_until(job.value, signals.interrupted())).await?;
    let mut guard = guard.ok_or_else(|| Error::General("context canceled".to_owned()))?;
    let outcome = match supervise(&job, &mut guard, &signals).await {
        Ok(outcome) => outcome,
        Err(error) => {
            // Do not release the lock: the program may still be running. The watchdog stops it.
            std::mem::forget(guard);
            return Err(failed(error));
        }
    };
    let loss = guard.loss();
    if let (Err(error), None) = (guard.release().await, loss) {
        eprintln!(
            "Warning: the {} is held until its lease expires: {}",
            job.held,
            Error::from(error)
        );
    }
    let reason = match (outcome, loss) {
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

/// Runs the job until all its processes are gone. Returns `None` if the watchdog failed, so that `quoratectl` had to
/// kill the processes itself.
async fn supervise(
    job: &Job<'_>,
    guard: &mut Guard,
    signals: &Forwarded,
) -> io::Result<Option<Outcome>> {
    let mut children = signal(SignalKind::child())?;
    // Remember the processes that are already descendants, because they are not part of the program. They were
    // inherited from a shell that ran `exec quoratectl`.
    let inherited = processes::descendants(|_| true)?;
    let watchdog = Watchdog::start(job, guard)?;
    let outcome = loop {
        let overdue = deadlines(guard).overdue_at.saturating_sub(uptime());
        let message = tokio::select! {
            biased;
            message = watchdog.channel.read(Channel::try_receive) => {
                break if let Ok(Message::Ended(outcome)) = message { Some(outcome) } else { None };
            }
            () = guard.changed() => Message::Run(deadlines(guard)),
            () = sleep(overdue) => break None,
            signal = signals.next() => Message::Signal(signal? as i32),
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
        return Ok(outcome);
    }
    loop {
        let has_children = processes::reap(|_, _| {})?;
        let left = processes::descendants(|child| inherited.iter().all(|it| it.pid != child.pid))?;
        if left.is_empty() && !(has_children && inherited.is_empty()) {
            return Ok(None);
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
