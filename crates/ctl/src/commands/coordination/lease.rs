//! `lease grant`, `revoke`, `timetolive`, `list` and `keep-alive`.

use std::ffi::OsString;
use std::io::Write;
use std::time::Duration;

use clap::{Args, Subcommand};
use quorate_client::coordination::keep_alive::KeepAlive;
use quorate_client::coordination::lease::{grant, revoke, time_to_live};
use quorate_proto::etcdserverpb::LeaseLeasesRequest;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;

use crate::client::{Repeat, client_and_format};
use crate::commands::printer;
use crate::error::Error;
use crate::flags::{GlobalFlags, only};
use crate::go;
use crate::keys::message::MessageArgs;
use crate::print::{Format, Output};

/// The first renewal of `keep-alive` may take three times the sum of the dial timeout and this duration. The timeout of
/// later renewals is the TTL, which the first response contains.
const FIRST_RENEWAL_EXTRA: Duration = Duration::from_secs(1);

/// `lease` and its subcommand.
#[derive(Args, Clone, Debug)]
pub(crate) struct LeaseArgs {
    #[command(subcommand)]
    verb: LeaseVerb,
}

/// Subcommands of `lease`.
#[derive(Clone, Debug, Subcommand)]
enum LeaseVerb {
    /// Create a lease
    Grant {
        /// Time to live in seconds
        #[arg(value_name = "TTL")]
        arguments: Vec<OsString>,
    },
    /// Revoke a lease and delete its keys
    Revoke {
        #[command(flatten)]
        message: MessageArgs,
        /// Hexadecimal ID
        #[arg(value_name = "LEASE_ID")]
        arguments: Vec<OsString>,
    },
    /// Show the remaining time to live of a lease
    Timetolive {
        /// Also show the keys attached to it
        #[arg(long)]
        keys: bool,
        /// Hexadecimal ID
        #[arg(value_name = "LEASE_ID")]
        arguments: Vec<OsString>,
    },
    /// List all leases
    List {
        /// Ignored, as in etcdctl
        #[arg(hide = true)]
        arguments: Vec<OsString>,
    },
    /// Renew a lease until it expires or is revoked
    KeepAlive {
        /// Renew it once and exit
        #[arg(long)]
        once: bool,
        /// Hexadecimal ID
        #[arg(value_name = "LEASE_ID")]
        arguments: Vec<OsString>,
    },
}

/// Runs `lease`.
pub(crate) async fn run(
    args: &LeaseArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    match &args.verb {
        LeaseVerb::Grant { arguments } => grant_verb(arguments, flags, out).await,
        LeaseVerb::Revoke { message, arguments } => {
            revoke_verb(arguments, &message.added_to(flags), out).await
        }
        LeaseVerb::Timetolive { keys, arguments } => {
            time_to_live_verb(arguments, *keys, flags, out).await
        }
        LeaseVerb::List { .. } => list(flags, out).await,
        LeaseVerb::KeepAlive { once, arguments } => keep_alive(arguments, *once, flags, out).await,
    }
}

async fn grant_verb(
    arguments: &[OsString],
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let ttl = only(arguments, "lease grant command needs TTL argument")?;
    let ttl = go::parse_int(&ttl.to_string_lossy(), 10)
        .map_err(|cause| Error::BadArgs(format!("bad TTL ({cause})")))?;
    let (client, format) = client_and_format(flags)?;
    let response = client
        .explained(grant(&client, ttl))
        .await
        .map_err(|error| Error::General(format!("failed to grant lease ({error})")))?;
    printer(format, flags, out).print(&Output::LeaseGrant(&response))
}

async fn revoke_verb(
    arguments: &[OsString],
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let id = parse_id(only(arguments, "lease revoke command needs 1 argument")?)?;
    let (client, format) = client_and_format(flags)?;
    let response = client
        .explained(revoke(&client, id))
        .await
        .map_err(|error| Error::General(format!("failed to revoke lease ({error})")))?;
    printer(format, flags, out).print(&Output::LeaseRevoke(id, &response))
}

async fn time_to_live_verb(
    arguments: &[OsString],
    keys: bool,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let id = only(arguments, "lease timetolive command needs lease ID as argument")?;
    let (client, format) = client_and_format(flags)?;
    let response =
        client.explained(time_to_live(&client, parse_id(id)?, keys)).await.map_err(connection)?;
    printer(format, flags, out).print(&Output::LeaseTimeToLive(&response, keys))
}

async fn list(flags: &GlobalFlags, out: &mut dyn Write) -> Result<(), Error> {
    let (client, format) = client_and_format(flags)?;
    let limit = client.response_bytes_max();
    let answer = client.call(Repeat::Safe, &LeaseLeasesRequest {}, |session, request| async move {
        let mut lease = LeaseClient::new(session.channel).max_decoding_message_size(limit);
        lease.lease_leases(request).await
    });
    let response = answer.await.map_err(connection)?;
    printer(format, flags, out).print(&Output::Leases(&response))
}

async fn keep_alive(
    arguments: &[OsString],
    once: bool,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let id = parse_id(only(arguments, "lease keep-alive command needs lease ID as argument")?)?;
    let (client, format) = client_and_format(flags)?;
    let mut printer = printer(format, flags, out);
    // Log in first, or a slow or refused login would look like an expired lease.
    client.log_in().await.map_err(connection)?;
    let ttl = 3 * (flags.dial_timeout + FIRST_RENEWAL_EXTRA);
    let mut renewals = KeepAlive::new(&client, id, ttl);
    if once {
        let response = client.within_timeout(renewals.once()).await.map_err(connection)?;
        if response.ttl <= 0 {
            let text = "etcdserver: requested lease not found".to_owned();
            return Err(connection(Error::General(text)));
        }
        return printer.print(&Output::LeaseKeepAlive(&response));
    }
    while let Some(response) = renewals.next().await {
        printer.print(&Output::LeaseKeepAlive(&response))?;
        printer.out.flush()?;
    }
    if format == Format::Simple {
        writeln!(printer.out, "lease {id:016x} expired or revoked.")?;
    }
    Ok(())
}

fn parse_id(text: &OsString) -> Result<i64, Error> {
    go::parse_int(&text.to_string_lossy(), 16)
        .map_err(|cause| Error::BadArgs(format!("bad lease ID arg ({cause}), expecting ID in Hex")))
}

/// Marks an error as a connection error, as etcdctl does for some commands. This determines the exit code.
fn connection(error: Error) -> Error {
    Error::Connection(Box::new(error))
}
