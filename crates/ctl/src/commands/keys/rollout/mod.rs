//! `rollout`: lists which machines have applied the settings with a prefix.
//!
//! - [`survey`]: reads the reports
//! - [`wait`]: the flag `--wait` of this and other commands

mod survey;
mod wait;

use std::ffi::OsString;
use std::future::ready;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;

use clap::Args;
use futures_util::{StreamExt, stream};
use quorate_client::rollout::Status;
use serde_json::{Value, json};

pub(crate) use self::survey::Scope;
use self::survey::{Row, Survey, is_denied, name_of};
pub(crate) use self::wait::{WaitArgs, Written};
use super::path::directory_prefix;
use crate::client::Client;
use crate::commands::client_and_format;
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::print::aligned;
use crate::terminal::paint::{counted, harmless_json, readable};

/// Long help of `rollout`.
pub(crate) const HELP: &str = "\
Lists the reporters that follow keys below PREFIX, such as `sync --report`, and whether they have applied the settings.

A reporter is current, behind, has rejected the settings, or is gone. `sync` is current once it has written the files \
and its command has exited with 0. One that is gone stays in the list until it returns or is forgotten; with \
`sync --leave`, an orderly stop removes it. Forgetting needs the permission to write the prefix quorate-reports:PREFIX. \
`import`, `put`, `del`, `edit`, `copy`, `undo` and `rollback` wait for the reporters with --wait.

  quoratectl rollout /app/
  quoratectl rollout /app/ --forget=web3";

/// At most this many reporters are being forgotten at a time.
const FORGETS_IN_FLIGHT_MAX: usize = 32;

/// Flags and arguments of `rollout`.
#[derive(Args, Clone, Debug)]
pub(crate) struct RolloutArgs {
    #[command(flatten)]
    wait: WaitArgs,
    /// Remove this reporter, which must be gone
    #[arg(long, value_name = "NAME")]
    forget: Vec<String>,
    /// Remove all reporters that are gone
    #[arg(long)]
    forget_gone: bool,
    /// The prefix of the settings; '' for all
    #[arg(value_name = "PREFIX")]
    prefix: OsString,
}

/// Runs `rollout`.
pub(crate) async fn run(
    args: &RolloutArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let (client, format) = client_and_format(flags)?;
    let is_json = format.is_json()?;
    let scope = Scope::Prefix(directory_prefix(args.prefix.as_bytes()).into());
    if args.forget_gone || !args.forget.is_empty() {
        forget(args, &client, &scope).await?;
    }
    let waited = args.wait.for_prefix(&client, scope.prefix()).await;
    let survey = client.explained(Survey::take(&client, &scope, None)).await?;
    if is_json {
        let reporters: Value = survey.rows.iter().map(describe).collect();
        writeln!(out, "{}", harmless_json(&json!({ "reporters": reporters })))?;
    } else if survey.rows.is_empty() {
        writeln!(out, "No reporter follows this prefix. `quoratectl sync --report` starts one.")?;
    } else {
        let columns = ["NAME", "PREFIX", "STATUS", "REVISION", "ERROR"];
        for line in aligned(&columns, &Vec::from_iter(survey.rows.iter().map(cells)), &[0, 1, 2, 4])
        {
            writeln!(out, "{line}")?;
        }
        writeln!(out, "{}", survey.summary())?;
    }
    waited
}

async fn forget(args: &RolloutArgs, client: &Client, scope: &Scope) -> Result<(), Error> {
    let mut reports = client.explained(scope.reports(client)).await?;
    // A reporter of a shorter prefix also follows other settings.
    reports.retain(|report| report.prefix.starts_with(scope.prefix()));
    for name in &args.forget {
        let mut named = reports.iter().filter(|report| report.name == *name).peekable();
        if named.peek().is_none() {
            return Err(Error::General(format!("no reporter of this prefix is named {name:?}")));
        }
        if named.all(|report| report.is_alive) {
            return Err(Error::General(format!(
                "the reporter {name:?} is not gone; stop it first"
            )));
        }
    }
    reports.retain(|it| !it.is_alive && (args.forget_gone || args.forget.contains(&it.name)));
    let mut forgotten = 0;
    let forget = |report| async move { (report, client.forget(report).await) };
    let mut results = stream::iter(&reports).map(forget).buffer_unordered(FORGETS_IN_FLIGHT_MAX);
    while let Some((report, result)) = results.next().await {
        if let Err(error) = &result
            && is_denied(error)
        {
            return Err(Error::Hinted {
                text: Error::from(error.clone()).to_string(),
                hint: format!(
                    "Forgetting needs the permission to write the prefix quorate-reports:{}.",
                    readable(&report.prefix)
                ),
            });
        }
        forgotten += usize::from(client.explained(ready(result)).await?);
    }
    eprintln!("Forgot {}", counted(forgotten, "reporter"));
    Ok(())
}

/// The revision that a reporter has last applied.
fn revision(row: &Row) -> Option<i64> {
    Some(row.report.record.as_ref()?.revision).filter(|revision| *revision > 0)
}

fn cells(row: &Row) -> Vec<String> {
    vec![
        readable(row.report.name.as_bytes()),
        readable(&row.report.prefix),
        name_of(row.status).to_owned(),
        revision(row).map_or("-".to_owned(), |revision| revision.to_string()),
        row.error(),
    ]
}

fn describe(row: &Row) -> Value {
    json!({
        "name": row.report.name,
        "prefix": readable(&row.report.prefix),
        "status": name_of(row.status),
        "revision": revision(row),
        "error": row.report.record.as_ref().and_then(|record| record.error.as_ref()),
        "retrying": row.status == Status::Rejected && row.is_pending(),
    })
}
