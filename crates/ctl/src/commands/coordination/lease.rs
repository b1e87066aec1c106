//! `lease grant`, `revoke`, `timetolive`, `list` and `keep-alive`.

use std::ffi::OsString;
use std::io::Write;
use std::time::Duration;

use clap::{Args, Subcommand};
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseLeasesRequest, LeaseRevokeRequest,
    LeaseRevokeResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};

use crate::client::keep_alive::KeepAlive;
use crate::client::{Client, Repeat};
use crate::error::Error;
use crate::flags::{GlobalFlags, only};
use crate::print::{Answer, Format};
use crate::{client_and_format, go, printer};

/// Timeout of the first renewal of `keep-alive`, in addition to the time to connect, as in etcdctl. Later ones use the
/// lease's TTL, which the first response contains.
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
        LeaseVerb::Revoke { arguments } => revoke_verb(arguments, flags, out).await,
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
    let response = grant(&client, ttl)
        .await
        .map_err(|error| Error::General(format!("failed to grant lease ({error})")))?;
    printer(format, flags, out).print(&Answer::LeaseGrant(&response))
}

async fn revoke_verb(
    arguments: &[OsString],
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let id = parse_id(only(arguments, "lease revoke command needs 1 argument")?)?;
    let (client, format) = client_and_format(flags)?;
    let response = revoke(&client, id)
        .await
        .map_err(|error| Error::General(format!("failed to revoke lease ({error})")))?;
    printer(format, flags, out).print(&Answer::LeaseRevoke(id, &response))
}

async fn time_to_live_verb(
    arguments: &[OsString],
    keys: bool,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let id = only(arguments, "lease timetolive command needs lease ID as argument")?;
    let (client, format) = client_and_format(flags)?;
    let response = time_to_live(&client, parse_id(id)?, keys).await.map_err(connection)?;
    printer(format, flags, out).print(&Answer::LeaseTimeToLive(&response, keys))
}

async fn list(flags: &GlobalFlags, out: &mut dyn Write) -> Result<(), Error> {
    let (client, format) = client_and_format(flags)?;
    let limit = client.response_bytes_max;
    let answer = client.call(Repeat::Safe, &LeaseLeasesRequest {}, |session, request| async move {
        let mut lease = LeaseClient::new(session.channel).max_decoding_message_size(limit);
        lease.lease_leases(request).await
    });
    let response = answer.await.map_err(connection)?;
    printer(format, flags, out).print(&Answer::Leases(&response))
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
    // Otherwise, a slow or refused login would look like the end of the lease.
    client.log_in().await.map_err(connection)?;
    // An attempt takes up to a third of the TTL.
    let ttl = 3 * (flags.dial_timeout + FIRST_RENEWAL_EXTRA);
    let mut renewals = KeepAlive::new(&client, id, ttl);
    if once {
        let response = client.within_timeout(renewals.once()).await.map_err(connection)?;
        if response.ttl <= 0 {
            let text = "etcdserver: requested lease not found".to_owned();
            return Err(connection(Error::General(text)));
        }
        return printer.print(&Answer::LeaseKeepAlive(&response));
    }
    while let Some(response) = renewals.next().await {
        printer.print(&Answer::LeaseKeepAlive(&response))?;
        printer.out.flush()?;
    }
    if format == Format::Simple {
        writeln!(printer.out, "lease {id:016x} expired or revoked.")?;
    }
    Ok(())
}

/// Reads the remaining time to live of a lease; -1 if the lease does not exist.
pub(crate) async fn time_to_live(
    client: &Client,
    id: i64,
    keys: bool,
) -> Result<LeaseTimeToLiveResponse, Error> {
    let limit = client.response_bytes_max;
    let call = |session: crate::client::Session, request| async move {
        let mut lease = LeaseClient::new(session.channel).max_decoding_message_size(limit);
        lease.lease_time_to_live(request).await
    };
    client.call(Repeat::Safe, &LeaseTimeToLiveRequest { id, keys }, call).await
}

/// Creates a lease; the server chooses its ID.
pub(crate) async fn grant(client: &Client, ttl: i64) -> Result<LeaseGrantResponse, Error> {
    let request = LeaseGrantRequest { ttl, id: 0 };
    client
        .call(Repeat::Never, &request, |session, request| async move {
            LeaseClient::new(session.channel).lease_grant(request).await
        })
        .await
}

/// Revokes a lease, which deletes its keys.
pub(crate) async fn revoke(client: &Client, id: i64) -> Result<LeaseRevokeResponse, Error> {
    let request = LeaseRevokeRequest { id };
    client
        .call(Repeat::Never, &request, |session, request| async move {
            LeaseClient::new(session.channel).lease_revoke(request).await
        })
        .await
}

fn parse_id(text: &OsString) -> Result<i64, Error> {
    go::parse_int(&text.to_string_lossy(), 16)
        .map_err(|cause| Error::BadArgs(format!("bad lease ID arg ({cause}), expecting ID in Hex")))
}

/// Marks an error as a connection error, as etcdctl does for some commands. This determines the exit code.
fn connection(error: Error) -> Error {
    Error::Connection(Box::new(error))
}
