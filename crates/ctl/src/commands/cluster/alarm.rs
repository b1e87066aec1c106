//! `alarm list` and `alarm disarm`.

use std::ffi::OsString;
use std::io::Write;

use clap::{Args, Subcommand};
use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_proto::etcdserverpb::{AlarmRequest, AlarmResponse};

use crate::client::{Client, Repeat, reader_and_format};
use crate::commands::printer;
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::print::Output;

/// `alarm` and its subcommand.
#[derive(Args, Clone, Debug)]
pub(crate) struct AlarmArgs {
    #[command(subcommand)]
    verb: AlarmVerb,
}

/// Subcommands of `alarm`.
#[derive(Clone, Debug, Subcommand)]
enum AlarmVerb {
    /// List all alarms
    List {
        /// Positional arguments, collected only so that the command can refuse them with its own message
        #[arg(hide = true)]
        arguments: Vec<OsString>,
    },
    /// Disarm all alarms
    Disarm {
        /// Positional arguments, collected only so that the command can refuse them with its own message
        #[arg(hide = true)]
        arguments: Vec<OsString>,
    },
}

/// Runs `alarm`.
pub(crate) async fn run(
    args: &AlarmArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let (name, arguments) = match &args.verb {
        AlarmVerb::List { arguments } => ("list", arguments),
        AlarmVerb::Disarm { arguments } => ("disarm", arguments),
    };
    if !arguments.is_empty() {
        return Err(Error::BadArgs(format!("alarm {name} command accepts no arguments")));
    }
    let (client, format) = reader_and_format(flags, matches!(args.verb, AlarmVerb::List { .. }))?;
    let response = match args.verb {
        AlarmVerb::List { .. } => list(&client).await?,
        AlarmVerb::Disarm { .. } => disarm(&client).await?,
    };
    printer(format, flags, out).print(&Output::Alarm(&response))
}

pub(super) async fn list(client: &Client) -> Result<AlarmResponse, Error> {
    send(client, Repeat::Safe, AlarmRequest::default()).await
}

/// Disarms all alarms one by one. As in etcdctl, the response has no header.
async fn disarm(client: &Client) -> Result<AlarmResponse, Error> {
    let mut cleared = AlarmResponse::default();
    for member in list(client).await?.alarms {
        let request = AlarmRequest {
            action: AlarmAction::Deactivate.into(),
            member_id: member.member_id,
            alarm: member.alarm,
        };
        cleared.alarms.extend(send(client, Repeat::Never, request).await?.alarms);
    }
    Ok(cleared)
}

async fn send(
    client: &Client,
    repeat: Repeat,
    request: AlarmRequest,
) -> Result<AlarmResponse, Error> {
    client
        .call(repeat, &request, |session, request| async move {
            MaintenanceClient::new(session.channel).alarm(request).await
        })
        .await
}
