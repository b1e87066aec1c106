//! `elect`: campaigns in an election, or observes its leaders.

use std::ffi::{OsStr, OsString};
use std::io::Write;
use std::os::unix::ffi::OsStrExt;

use bytes::Bytes;
use clap::Args;
use quorate_client::coordination::candidate::{
    Candidate, TTL_SECONDS_DEFAULT, first_of, prefix_of,
};
use quorate_client::raw::{Leader, Watcher};
use quorate_proto::etcdserverpb::{RangeResponse, ResponseHeader, WatchCreateRequest};
use quorate_proto::mvccpb::KeyValue;
use quorate_proto::mvccpb::event::EventType;

use crate::client::Client;
use crate::client::range::prefix_end;
use crate::commands::{client_and_format, printer};
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::print::{Output, Printer};
use crate::terminal::signals::Signals;

/// Flags and arguments of `elect`.
#[derive(Args, Clone, Debug)]
pub(crate) struct ElectArgs {
    /// Observe the leaders instead of campaigning
    #[arg(short = 'l', long)]
    listen: bool,
    /// Name of the election, and the value to publish as its leader
    #[arg(value_name = "NAME [PROPOSAL]")]
    arguments: Vec<OsString>,
}

/// Runs `elect`.
pub(crate) async fn elect(
    args: &ElectArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let (name, proposal) = match args.arguments.as_slice() {
        [name] => (name, None),
        [name, proposal] => (name, Some(proposal)),
        _ => {
            let text = "elect takes one election name argument and an optional proposal argument";
            return Err(Error::BadArgs(text.to_owned()));
        }
    };
    let (client, format) = client_and_format(flags)?;
    let mut printer = printer(format, flags, out);
    match (proposal, args.listen) {
        (Some(proposal), false) => campaign(&client, name, proposal, &mut printer).await,
        (None, true) => listen(&client, name, &mut printer).await,
        (Some(_), true) => Err(Error::BadArgs("proposal given but -l is set".to_owned())),
        (None, false) => Err(Error::BadArgs("no proposal argument but -l not set".to_owned())),
    }
}

async fn campaign(
    client: &Client,
    name: &OsStr,
    proposal: &OsStr,
    printer: &mut Printer<'_>,
) -> Result<(), Error> {
    let candidate =
        client.explained(Candidate::new(client, name.as_bytes(), TTL_SECONDS_DEFAULT)).await?;
    let proposal = Bytes::copy_from_slice(proposal.as_bytes());
    let result = lead(&candidate, proposal, printer).await;
    let left = client.explained(candidate.leave()).await;
    result.and(left)
}

async fn lead(
    candidate: &Candidate<'_>,
    proposal: Bytes,
    printer: &mut Printer<'_>,
) -> Result<(), Error> {
    let mut signals = Signals::install()?;
    let mut renewals = candidate.keep_alive();
    let mut expired = std::pin::pin!(renewals.run());
    let expiry = || Error::General("elect: session expired".to_owned());
    tokio::select! {
        header = candidate.wait_for_turn(proposal) => header?,
        () = &mut expired => return Err(expiry()),
        () = signals.next() => return Err(Error::General("context canceled".to_owned())),
    };
    let pair = candidate.read().await?;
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
    loop {
        let response =
            client.explained(client.range(&first_of(prefix))).await.map_err(|_| lost())?;
        let mut header = response.header.unwrap_or_default();
        let first = response.kvs.into_iter().next();
        let leader = match first {
            Some(leader) => leader,
            None => {
                let (at, leader) =
                    first_put(client, prefix, header.revision).await.ok_or_else(lost)?;
                header = at;
                leader
            }
        };
        show(printer, header, &leader)?;
        let request = WatchCreateRequest {
            key: leader.key.clone(),
            start_revision: header.revision + 1,
            ..WatchCreateRequest::default()
        };
        let mut watcher = Watcher::new(client, request, Leader::Optional);
        let mut deleted = false;
        while !deleted {
            let response = watcher.next().await.map_err(|_| lost())?;
            // The history was compacted; read the leader again.
            deleted = response.canceled;
            for event in response.events {
                match (event.r#type(), event.kv) {
                    (EventType::Put, Some(kv)) => {
                        show(printer, response.header.unwrap_or_default(), &kv)?;
                    }
                    (EventType::Put, None) => {}
                    (EventType::Delete, _) => {
                        deleted = true;
                        break;
                    }
                }
            }
        }
    }
}

/// Waits for the first key in the queue; returns it with its header.
async fn first_put(
    client: &Client,
    prefix: &Bytes,
    revision: i64,
) -> Option<(ResponseHeader, KeyValue)> {
    let request = WatchCreateRequest {
        key: prefix.clone(),
        range_end: prefix_end(prefix),
        start_revision: revision + 1,
        ..WatchCreateRequest::default()
    };
    let mut watcher = Watcher::new(client, request, Leader::Optional);
    loop {
        let response = watcher.next().await.ok()?;
        let mut puts = response.events.into_iter().filter(|e| e.r#type() == EventType::Put);
        if let Some(kv) = puts.next().and_then(|event| event.kv) {
            let header = response.header.unwrap_or_default();
            return Some((ResponseHeader { revision: kv.mod_revision, ..header }, kv));
        }
    }
}

fn show(printer: &mut Printer<'_>, header: ResponseHeader, kv: &KeyValue) -> Result<(), Error> {
    // As in etcdctl, the count stays 0.
    let response =
        RangeResponse { header: Some(header), kvs: vec![kv.clone()], more: false, count: 0 };
    printer.print(&Output::Get(&response))?;
    printer.out.flush()?;
    Ok(())
}
