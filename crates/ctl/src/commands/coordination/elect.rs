//! `elect`: campaigns in an election, runs a program as its leader, or observes its leaders.

use std::ffi::{OsStr, OsString};
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use quorate_client::coordination::candidate::{
    Candidate, TTL_SECONDS_DEFAULT, first_of, prefix_of,
};
use quorate_client::raw::{Leader, Watcher};
use quorate_proto::etcdserverpb::{RangeResponse, ResponseHeader, WatchCreateRequest};
use quorate_proto::mvccpb::KeyValue;
use quorate_proto::mvccpb::event::EventType;
use tokio::time::sleep;

use crate::client::range::prefix_end;
use crate::client::{Client, client_and_format};
use crate::commands::printer;
use crate::duration;
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::print::{Output, Printer};
use crate::supervisor;
use crate::supervisor::job::{Daemons, HolderArgs, Job};
use crate::terminal::signals::Signals;

/// Long help of `elect`.
pub(crate) const HELP: &str = "\
Campaigns in an election, runs a program as its leader, or observes its leaders.

Without PROGRAM, the key and PROPOSAL are printed when this candidate leads, and it resigns on SIGINT or SIGTERM. With \
PROGRAM, it leads while the program runs, and the exit code is passed on. If the leadership is lost, the program and its \
children get SIGTERM, then SIGKILL, and are gone before the next leader's program starts; the exit code is then 75.

QUORATE_FENCING_TOKEN in the program's environment is the create revision of the key QUORATE_LOCK_KEY. It grows with \
each leader. Let the resources that the program writes to refuse smaller ones.

With --wait, the exit code is 73 if the time runs out.";

/// Default of `--ttl` if a program is given. Without a program, etcdctl's default applies.
const PROGRAM_TTL_SECONDS_DEFAULT: i64 = 10;

/// The pause after a watch has ended, so that a member that ends every watch does not cause a busy loop.
const BREAK_PAUSE: Duration = Duration::from_millis(100);

/// Flags and arguments of `elect`.
#[derive(Args, Clone, Debug)]
pub(crate) struct ElectArgs {
    /// Observe the leaders instead of campaigning
    #[arg(short = 'l', long, conflicts_with = "wait")]
    listen: bool,
    /// Time until a leader that has failed is replaced [default: 10s with a program, otherwise 60s]
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_seconds)]
    ttl: Option<i64>,
    #[command(flatten)]
    holder: HolderArgs,
    /// Name of the election, and the value to publish as its leader
    #[arg(value_name = "NAME [PROPOSAL]")]
    arguments: Vec<OsString>,
    /// A program to run while leading, and its arguments
    #[arg(last = true, value_name = "PROGRAM")]
    program: Vec<OsString>,
}

impl ElectArgs {
    /// The name, the proposal and the program. As in etcdctl, `--` may also precede the name or the proposal.
    fn split(&self) -> Result<(&OsStr, Option<&OsStr>, &[OsString]), Error> {
        match (self.arguments.as_slice(), self.program.as_slice()) {
            ([name, proposal], program) => Ok((name, Some(proposal), program)),
            ([name], []) | ([], [name]) => Ok((name, None, &[])),
            ([], [name, proposal]) => Ok((name, Some(proposal), &[])),
            ([name], [proposal]) => {
                if !proposal.as_bytes().starts_with(b"-") {
                    let word = proposal.display();
                    eprintln!(
                        "Warning: {word} is the proposal; to run it, give a proposal before --"
                    );
                }
                Ok((name, Some(proposal), &[]))
            }
            (_, []) => {
                let text =
                    "elect takes one election name argument and an optional proposal argument";
                Err(Error::BadArgs(text.to_owned()))
            }
            _ => Err(Error::BadArgs(
                "elect takes a name and a proposal before -- PROGRAM".to_owned(),
            )),
        }
    }
}

/// Runs `elect`.
pub(crate) async fn elect(
    args: &ElectArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let (name, proposal, words) = args.split()?;
    let default = if words.is_empty() { TTL_SECONDS_DEFAULT } else { PROGRAM_TTL_SECONDS_DEFAULT };
    let ttl_seconds = args.ttl.unwrap_or(default);
    if ttl_seconds <= 0 {
        return Err(Error::BadArgs("--ttl must be a positive number of seconds".to_owned()));
    }
    args.holder.check(words)?;
    let (client, format) = client_and_format(flags)?;
    let mut printer = printer(format, flags, out);
    match (proposal, args.listen) {
        (Some(proposal), false) if words.is_empty() => {
            let candidate =
                client.explained(Candidate::new(&client, name.as_bytes(), ttl_seconds)).await?;
            let candidate = candidate.wait_at_most(args.holder.wait.unwrap_or(Duration::MAX));
            let proposal = Bytes::copy_from_slice(proposal.as_bytes());
            let result = lead(&client, &candidate, proposal, &mut printer).await;
            result.and(client.explained(candidate.leave()).await)
        }
        (Some(proposal), false) => {
            let (value, daemons) = (proposal.as_bytes(), Daemons::Stop);
            let job = Job {
                name,
                value,
                ttl_seconds,
                words,
                held: "leadership",
                hold: Duration::ZERO,
                daemons,
                args: &args.holder,
            };
            supervisor::run(&client, job).await
        }
        (None, true) => listen(&client, name, &mut printer).await,
        (Some(_), true) => Err(Error::BadArgs("proposal given but -l is set".to_owned())),
        (None, false) => Err(Error::BadArgs("no proposal argument but -l not set".to_owned())),
    }
}

async fn lead(
    client: &Client,
    candidate: &Candidate<'_>,
    proposal: Bytes,
    printer: &mut Printer<'_>,
) -> Result<(), Error> {
    let mut signals = Signals::install()?;
    let mut expired = Box::pin(candidate.hold());
    let expiry = || Error::General("elect: session expired".to_owned());
    tokio::select! {
        header = client.explained(candidate.wait_for_turn(proposal)) => header?,
        () = &mut expired => return Err(expiry()),
        () = signals.next() => return Err(Error::General("context canceled".to_owned())),
    };
    let pair = client.explained(candidate.read()).await?;
    printer.print(&Output::Get(&pair))?;
    printer.out.flush()?;
    tokio::select! {
        () = signals.next() => Ok(()),
        () = &mut expired => Err(expiry()),
    }
}

async fn listen(client: &Client, name: &OsStr, printer: &mut Printer<'_>) -> Result<(), Error> {
    let mut signals = Signals::install()?;
    let prefix = prefix_of(name.as_bytes());
    tokio::select! {
        result = observe(client, &prefix, printer) => result,
        () = signals.next() => Ok(()),
    }
}

/// Prints each leader and each new proposal of a leader. Returns only on errors.
async fn observe(client: &Client, prefix: &Bytes, printer: &mut Printer<'_>) -> Result<(), Error> {
    let lost = || Error::General("elect: observer lost".to_owned());
    let request = first_of(prefix);
    let mut first = client.explained(client.range(&request)).await.map_err(|_| lost())?;
    let mut shown = None;
    loop {
        let (header, leader) = (first.header.unwrap_or_default(), first.kvs.pop());
        if let Some(kv) = leader.as_ref().filter(|_| leader != shown) {
            show(printer, header, kv)?;
        }
        shown = follow_leader(client, prefix, header.revision, leader, printer).await?;
        first =
            client.persistently(async || client.range(&request).await).await.map_err(|_| lost())?;
    }
}

/// Prints the proposals of `leader` after `revision`, or those of the first candidate if there is no leader. Returns the
/// last one when its key is deleted or the watch breaks, after which the cluster may have been restored.
async fn follow_leader(
    client: &Client,
    prefix: &Bytes,
    revision: i64,
    mut leader: Option<KeyValue>,
    printer: &mut Printer<'_>,
) -> Result<Option<KeyValue>, Error> {
    let request = WatchCreateRequest {
        key: prefix.clone(),
        range_end: prefix_end(prefix),
        start_revision: revision + 1,
        ..WatchCreateRequest::default()
    };
    let mut watcher = Watcher::new(client, request, Leader::Optional).after_read();
    while let Ok(Some(response)) = watcher.next_or_break().await {
        for event in response.events {
            let is_deletion = event.r#type() == EventType::Delete;
            let leads = |kv: &KeyValue| leader.as_ref().is_none_or(|leader| leader.key == kv.key);
            let Some(kv) = event.kv.filter(leads) else { continue };
            if is_deletion {
                return Ok(leader);
            }
            let header = response.header.unwrap_or_default();
            show(printer, ResponseHeader { revision: kv.mod_revision, ..header }, &kv)?;
            leader = Some(kv);
        }
    }
    sleep(BREAK_PAUSE).await;
    Ok(leader)
}

fn show(printer: &mut Printer<'_>, header: ResponseHeader, kv: &KeyValue) -> Result<(), Error> {
    // As in etcdctl, the printed response has a `count` of 0, although it contains one key.
    let response =
        RangeResponse { header: Some(header), kvs: vec![kv.clone()], more: false, count: 0 };
    printer.print(&Output::Get(&response))?;
    printer.out.flush()?;
    Ok(())
}
