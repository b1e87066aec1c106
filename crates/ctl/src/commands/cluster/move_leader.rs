//! `move-leader`: transfers leadership to another member.

use std::ffi::OsString;
use std::io::Write;

use clap::Args;
use quorate_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_proto::etcdserverpb::{MoveLeaderRequest, StatusRequest};

use crate::client::{Client, Repeat};
use crate::commands::printer;
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::go;
use crate::print::{Format, Output};

/// Arguments of `move-leader`.
#[derive(Args, Clone, Debug)]
pub(crate) struct MoveLeaderArgs {
    /// Hexadecimal ID of the new leader
    #[arg(value_name = "MEMBER_ID")]
    arguments: Vec<OsString>,
}

/// Runs `move-leader`. The endpoints must include the leader.
pub(crate) async fn move_leader(
    args: &MoveLeaderArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let format = Format::parse(&flags.write_out)?;
    let [target] = &args.arguments[..] else {
        return Err(Error::BadArgs("move-leader command needs 1 argument".to_owned()));
    };
    let target = go::parse_uint(&target.to_string_lossy(), 16).map_err(Error::BadArgs)?;
    let (client, leader) = find_leader(flags).await?;
    let request = MoveLeaderRequest { target_id: target };
    client
        .call(Repeat::Never, &request, |session, request| async move {
            MaintenanceClient::new(session.channel).move_leader(request).await
        })
        .await?;
    printer(format, flags, out).print(&Output::MoveLeader { leader, target })
}

/// Finds the leader among the endpoints. Returns a client for the leader, and the leader's member ID.
async fn find_leader(flags: &GlobalFlags) -> Result<(Client, u64), Error> {
    let all = Client::new(flags)?;
    for endpoint in &flags.endpoints {
        let client =
            all.like(&GlobalFlags { endpoints: vec![endpoint.clone()], ..flags.clone() })?;
        let status = client.call(Repeat::Safe, &StatusRequest {}, |session, request| async move {
            MaintenanceClient::new(session.channel).status(request).await
        });
        let status = status.await?;
        let member = status.header.unwrap_or_default().member_id;
        if member == status.leader {
            return Ok((client, member));
        }
    }
    let endpoints = flags.endpoints.join(" ");
    Err(Error::BadArgs(format!("no leader endpoint given at [{endpoints}]")))
}
