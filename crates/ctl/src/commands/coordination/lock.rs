//! `lock`: holds a lock until it is stopped, or while a program runs.

use std::ffi::OsString;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use quorate_client::coordination::candidate::{Candidate, TTL_SECONDS_DEFAULT};

use crate::calendar;
use crate::client::{Client, client_and_format};
use crate::commands::coordination::locks;
use crate::commands::printer;
use crate::duration;
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::print::{Output, Printer};
use crate::supervisor;
use crate::supervisor::job::{Daemons, HolderArgs, Job, parse_limit};
use crate::terminal::signals::Signals;

/// Long help of `lock`.
pub(crate) const HELP: &str = "\
Acquires a lock and holds it, or runs a program while holding it.

Without COMMAND, the key of the lock is printed when it is acquired, and the lock is released on SIGINT or SIGTERM. \
With COMMAND, it is held while the program runs, and the exit code is passed on. If the lock is lost, the program and \
its children get SIGTERM, then SIGKILL, and are gone before the next holder's program starts; the exit code is then 75.

QUORATE_FENCING_TOKEN in the program's environment is the create revision of the key QUORATE_LOCK_KEY. It grows with \
each holder. Let the resource that the lock protects refuse smaller ones. ETCD_LOCK_KEY and ETCD_LOCK_REV are set as by \
etcdctl.

With --wait, the exit code is 73 if the time runs out. To run a cron job on only one of several machines:

  quoratectl lock --wait=0 --hold=1m report -- ./report.sh";

/// Flags and arguments of `lock`.
#[derive(Args, Clone, Debug)]
pub(crate) struct LockArgs {
    /// Time until the lock is released if its holder fails
    #[arg(long, default_value = "10", value_name = "DURATION", value_parser = duration::parse_seconds)]
    ttl: i64,
    /// Keep the lock taken for at least this long after COMMAND has started, such as 1m
    #[arg(long, value_name = "DURATION", value_parser = parse_limit)]
    hold: Option<Duration>,
    /// Store your name, this machine and the time in the lock, for `locks`
    #[arg(long)]
    owner: bool,
    #[command(flatten)]
    holder: HolderArgs,
    /// Name of the lock, and a program to run while holding it
    #[arg(value_name = "NAME [COMMAND]")]
    arguments: Vec<OsString>,
}

/// Runs `lock`.
pub(crate) async fn lock(
    args: &LockArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let Some((name, words)) = args.arguments.split_first() else {
        let text = "lock takes a lock name argument and an optional command to execute";
        return Err(Error::BadArgs(text.to_owned()));
    };
    args.holder.check(words)?;
    if args.hold.is_some() && words.is_empty() {
        return Err(Error::BadArgs("--hold needs a program to run".to_owned()));
    }
    let (client, format) = client_and_format(flags)?;
    let ttl = if args.ttl > 0 { args.ttl } else { TTL_SECONDS_DEFAULT };
    // Leave the value empty, as etcdctl does, unless --owner is set.
    let value = if args.owner { locks::signature(calendar::now()).into() } else { Bytes::new() };
    if !words.is_empty() {
        let daemons = Daemons::Spare;
        let job = Job {
            name,
            value: &value,
            ttl_seconds: ttl,
            words,
            held: "lock",
            hold: args.hold.unwrap_or_default(),
            daemons,
            args: &args.holder,
        };
        return supervisor::run(&client, job).await.map_err(plain);
    }
    let candidate =
        client.explained(Candidate::new(&client, name.as_bytes(), ttl)).await.map_err(plain)?;
    let candidate = candidate.wait_at_most(args.holder.wait.unwrap_or(Duration::MAX));
    let result = hold(&client, &candidate, value, &mut printer(format, flags, out)).await;
    let left = client.explained(candidate.leave()).await;
    result.and(left).map_err(plain)
}

/// Gives connection errors the same exit code as other errors, as etcdctl does for `lock`.
fn plain(error: Error) -> Error {
    match error {
        Error::Connection(error) => Error::General(error.to_string()),
        error => error,
    }
}

async fn hold(
    client: &Client,
    candidate: &Candidate<'_>,
    value: Bytes,
    printer: &mut Printer<'_>,
) -> Result<(), Error> {
    let mut signals = Signals::install()?;
    let mut expired = Box::pin(candidate.hold());
    tokio::select! {
        header = client.explained(candidate.wait_for_turn(value)) => header?,
        () = &mut expired => return Err(Error::General("mutex: session is expired".to_owned())),
        () = signals.next() => return Err(Error::General("context canceled".to_owned())),
    };
    let mut pair = client.explained(candidate.read()).await?;
    if pair.kvs.is_empty() {
        return Err(Error::General("lock lost on init".to_owned()));
    }
    // Clear the value, so that the output does not depend on --owner.
    pair.kvs.iter_mut().for_each(|kv| kv.value.clear());
    printer.print(&Output::Get(&pair))?;
    printer.out.flush()?;
    tokio::select! {
        () = signals.next() => Ok(()),
        () = &mut expired => Err(Error::General("session expired".to_owned())),
    }
}
