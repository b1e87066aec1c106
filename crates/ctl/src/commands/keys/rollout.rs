//! `rollout`: lists which machines have applied the settings with a prefix.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::future::ready;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;

use clap::Args;
use futures_util::{StreamExt, stream};
use quorate_client::rollout::{Report, Status};
use serde_json::{Value, json};

use crate::client::{Client, client_and_format};
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::keys::message::LastChange;
use crate::keys::path::directory_prefix;
use crate::keys::rollout::WaitArgs;
use crate::keys::rollout::survey::{Row, Scope, Survey, is_denied, name_of};
use crate::keys::rollout::turns::{describe_stops, how_to_overrule, state_of, whose_turn};
use crate::print::aligned;
use crate::terminal::paint::{counted, harmless_json, readable};

/// Long help of `rollout`.
pub(crate) const HELP: &str = "\
Lists the reporters that follow keys below PREFIX, such as `sync --report`, and whether they have applied the settings.

A reporter is current, behind, has rejected the settings, or is gone. `sync` is current once it has written the files \
and its command has exited with 0. One that is gone stays in the list until it returns or is forgotten; with \
`sync --leave`, an orderly stop removes it. Forgetting needs the permission to write the prefix quorate-reports:PREFIX. \
`import`, `put`, `del`, `edit`, `copy`, `undo` and `rollback` wait for the reporters with --wait.

With `sync --max-parallel`, a machine that fails or dies in its turn stops the rollout, until it succeeds with a later \
change, or the settings equal the proven ones again. One that has gone back to its earlier files tries the same settings \
again only with --retry. --give-up passes the same settings on to the next machine, so undo bad ones first. It forgets a \
machine that is gone; the failures of one that still runs stop nothing until it succeeds again. --all-at-once overrules \
the turns for the current settings only.

  quoratectl rollout /app/
  quoratectl rollout /app/ --forget=web3
  quoratectl rollout /app/ --give-up=web1 --wait";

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
    /// Let the machines that have gone back to their earlier files try the current settings again
    #[arg(long)]
    retry: bool,
    /// Free the turn of this reporter, which will never succeed
    #[arg(long, value_name = "NAME")]
    give_up: Vec<String>,
    /// Let all reporters apply the current settings now, without turns
    #[arg(long)]
    all_at_once: bool,
    /// Leave out what the machines have printed, which may quote values
    #[arg(long)]
    keys_only: bool,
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
    if !args.give_up.is_empty() {
        give_up(&args.give_up, &client, &scope).await?;
    }
    if args.retry {
        retry(&client, &scope).await?;
    }
    if args.all_at_once {
        skip_turns(&client, &scope).await?;
    }
    if args.forget_gone || !args.forget.is_empty() {
        forget(args, &client, &scope).await?;
    }
    let waited = args.wait.keys_only(args.keys_only).for_prefix(&client, scope.prefix()).await;
    let mut survey = client.explained(Survey::take(&client, &scope, None)).await?;
    if args.keys_only {
        survey.hide_output();
    }
    let last = LastChange::of(&client, scope.prefix()).await;
    if is_json {
        let reporters: Value = survey.rows.iter().map(describe).collect();
        let last = last.map(|it| json!({ "revision": it.revision, "message": it.message }));
        writeln!(
            out,
            "{}",
            harmless_json(&json!({ "reporters": reporters, "last_change": last }))
        )?;
    } else if survey.rows.is_empty() {
        writeln!(out, "No reporter follows this prefix. `quoratectl sync --report` starts one.")?;
    } else {
        let columns = ["NAME", "PREFIX", "STATUS", "REVISION", "ERROR"];
        for line in aligned(&columns, &Vec::from_iter(survey.rows.iter().map(cells)), &[0, 1, 2, 4])
        {
            writeln!(out, "{line}")?;
        }
        if let Some(LastChange { revision, message: Some(message) }) = last {
            writeln!(out, "Last change, revision {revision}: {}", readable(message.as_bytes()))?;
        }
        let turn = whose_turn(&survey).map(|turn| format!("At present, {turn}"));
        for line in turn.into_iter().chain(describe_stops(&survey)).chain(how_to_overrule(&survey))
        {
            writeln!(out, "{line}")?;
        }
        writeln!(out, "{}", survey.summary())?;
    }
    waited
}

/// The reports that a command for `scope` may change. A reporter of a shorter prefix also follows other settings.
async fn reports_within(client: &Client, scope: &Scope) -> Result<Vec<Report>, Error> {
    let mut reports = client.explained(scope.reports(client)).await?;
    reports.retain(|report| report.prefix.starts_with(scope.prefix()));
    Ok(reports)
}

fn named<'r>(reports: &'r [Report], name: &str) -> Result<Vec<&'r Report>, Error> {
    let named = Vec::from_iter(reports.iter().filter(|report| report.name == name));
    if named.is_empty() {
        return Err(Error::General(format!("no reporter of this prefix is named {name:?}")));
    }
    Ok(named)
}

/// Explains the `result` of a write to the reports of `prefix`, which the user has asked for as `action`.
async fn written<T>(
    client: &Client,
    action: &str,
    prefix: &[u8],
    result: Result<T, quorate_client::Error>,
) -> Result<T, Error> {
    match result {
        Err(error) if is_denied(&error) => Err(Error::Hinted {
            text: Error::from(error).to_string(),
            hint: format!(
                "{action} needs the permission to write the prefix quorate-reports:{}.",
                readable(prefix)
            ),
        }),
        result => client.explained(ready(result)).await,
    }
}

async fn give_up(names: &[String], client: &Client, scope: &Scope) -> Result<(), Error> {
    let reports = reports_within(client, scope).await?;
    let mut chosen = Vec::new();
    for name in names {
        let count = chosen.len();
        // One that is gone may have died just after its turn, and is forgotten all the same.
        let is_in_the_way =
            |report: &&Report| report.turn.is_some() || report.is_given_up || !report.is_alive;
        chosen.extend(named(&reports, name)?.into_iter().filter(is_in_the_way));
        if chosen.len() == count {
            return Err(Error::General(format!(
                "the reporter {name:?} holds no turn, so it stops nothing"
            )));
        }
    }
    for report in chosen {
        written(client, "Giving up", &report.prefix, client.give_up_on(report).await).await?;
        eprintln!(
            "Gave up on {} for {}",
            readable(report.name.as_bytes()),
            readable(&report.prefix)
        );
    }
    Ok(())
}

async fn retry(client: &Client, scope: &Scope) -> Result<(), Error> {
    let mut reports = reports_within(client, scope).await?;
    reports.retain(|it| it.is_alive && it.record.as_ref().is_some_and(|record| record.is_reverted));
    if reports.is_empty() {
        return Err(Error::General(
            "no running machine of this prefix has gone back to its earlier files".to_owned(),
        ));
    }
    for prefix in BTreeSet::from_iter(reports.iter().map(|it| &it.prefix)) {
        written(client, "--retry", prefix, client.retry_reverted(prefix).await).await?;
    }
    eprintln!("Asked {} to try again", counted(reports.len(), "machine"));
    Ok(())
}

async fn skip_turns(client: &Client, scope: &Scope) -> Result<(), Error> {
    let reports = reports_within(client, scope).await?;
    let takes_turns = |report: &&Report| report.record.as_ref().is_some_and(|it| it.takes_turns);
    let mut prefixes =
        BTreeSet::from_iter(reports.iter().filter(takes_turns).map(|it| &it.prefix[..]));
    if prefixes.is_empty() {
        // `sync --once` heeds this even while no reporter runs.
        let is_known = client.explained(client.proven_revision(scope.prefix())).await?.is_some();
        if !is_known && !client.explained(scope.reports(client)).await?.is_empty() {
            return Err(Error::Hinted {
                text: "no reporter of this prefix takes turns".to_owned(),
                hint: "Name the whole prefix that `sync --max-parallel` follows. `quoratectl rollout ''` lists all.".to_owned(),
            });
        }
        prefixes.insert(scope.prefix());
    }
    for prefix in prefixes {
        written(client, "--all-at-once", prefix, client.skip_turns(prefix).await).await?;
        eprintln!("The current settings of {} need no turn", readable(prefix));
    }
    Ok(())
}

async fn forget(args: &RolloutArgs, client: &Client, scope: &Scope) -> Result<(), Error> {
    let mut reports = reports_within(client, scope).await?;
    for name in &args.forget {
        let named = named(&reports, name)?;
        if named.iter().all(|report| report.is_alive) {
            return Err(Error::General(format!(
                "the reporter {name:?} is not gone; stop it first"
            )));
        }
        if named.iter().all(|report| report.is_alive || report.turn.is_some()) {
            return Err(Error::Hinted {
                text: format!(
                    "the reporter {name:?} has died in its turn, so the settings may have killed it"
                ),
                hint: "Undo them first. --give-up then frees its turn, and forgets it.".to_owned(),
            });
        }
    }
    // The list that follows says what to do about those with a turn.
    reports.retain(|it| it.turn.is_none());
    reports.retain(|it| !it.is_alive && (args.forget_gone || args.forget.contains(&it.name)));
    let mut forgotten = 0;
    let forget = |report| async move { (report, client.forget(report).await) };
    let mut results = stream::iter(&reports).map(forget).buffer_unordered(FORGETS_IN_FLIGHT_MAX);
    while let Some((report, result)) = results.next().await {
        forgotten += usize::from(written(client, "Forgetting", &report.prefix, result).await?);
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
        row.name(),
        readable(&row.report.prefix),
        name_of(row.status).to_owned(),
        revision(row).map_or("-".to_owned(), |revision| revision.to_string()),
        Vec::from_iter(row.error().split_whitespace()).join(" "),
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
        "reverted": row.has_reverted(),
        "turn": state_of(&row.report),
        "turn_error": row.report.turn.as_ref().and_then(|turn| turn.error.as_ref()),
    })
}
