//! `user limit`: rate limits for the writes of users.

use std::io::Write;

use clap::Args;
use quorate_proto::quorate::operate::operate_client::OperateClient;
use quorate_proto::quorate::operate::{ListRateLimitsRequest, SetRateLimitRequest};
use serde_json::{Value, json};

use crate::client::{Repeat, Session, client_and_format};
use crate::error::Error;
use crate::flags::GlobalFlags;

/// Arguments of `user limit`.
#[derive(Args, Clone, Debug)]
pub(crate) struct LimitArgs {
    /// Name of the user; without it, all limits are shown
    name: Option<String>,
    /// Writes per second through each member; 0 removes the limit. Without it, the limit is shown
    rate: Option<u64>,
}

/// Runs `user limit`.
pub(crate) async fn run(
    args: &LimitArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let (client, format) = client_and_format(flags)?;
    let is_json = format.is_json()?;
    if let (Some(user), Some(writes_per_second)) = (args.name.clone(), args.rate) {
        let call = |session: Session, request| async move {
            OperateClient::new(session.channel).set_rate_limit(request).await
        };
        client.call(Repeat::Safe, &SetRateLimitRequest { user, writes_per_second }, call).await?;
    }
    let call = |session: Session, request| async move {
        OperateClient::new(session.channel).list_rate_limits(request).await
    };
    let mut limits = client.call(Repeat::Safe, &ListRateLimitsRequest {}, call).await?.limits;
    limits.retain(|limit| args.name.as_ref().is_none_or(|name| *name == limit.user));
    if is_json {
        let limits = limits
            .iter()
            .map(|limit| json!({"user": limit.user, "writes_per_second": limit.writes_per_second}));
        return Ok(writeln!(out, "{}", limits.collect::<Value>())?);
    }
    for limit in &limits {
        let user = limit.user.escape_debug();
        writeln!(out, "{user}: {} writes per second", limit.writes_per_second)?;
    }
    if let Some(name) = args.name.as_ref().filter(|_| limits.is_empty()) {
        writeln!(out, "{}: no limit", name.escape_debug())?;
    }
    Ok(())
}
