//! `retention`: rules for history that outlives compaction.

use std::ffi::OsString;
use std::io::{self, IsTerminal, Write};
use std::os::unix::ffi::OsStrExt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::{ArgGroup, Args, Subcommand};
use http::uri::PathAndQuery;
use quorate_proto::quorate::operate::retention_client::RetentionClient;
use quorate_proto::quorate::operate::{
    DeleteRetentionRequest, ForgottenDeletions, ListRetentionRequest, PurgeRequest, PurgeResult,
    RetentionRule, RetentionStatus,
};
use quorate_state::{RETENTION_BYTES_DEFAULT, RequestError, keeps_history};
use serde_json::{Value, json};
use tonic::Status;
use tonic::client::Grpc;
use tonic_prost::ProstCodec;

use crate::client::range::{bytes_of, key_range};
use crate::client::{Client, Repeat, Session, client_and_format};
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::keys::past::{is_refusal, is_unsupported};
use crate::keys::path::{SiblingArgs, Siblings};
use crate::keys::time::{Time, age_ms};
use crate::terminal::confirm_changes;
use crate::terminal::paint::{harmless_json, readable};

/// Long help of `retention`.
pub(crate) const HELP: &str = "\
Keeps the past versions and deletions of a prefix through compactions, with their times and authors.

`history`, `diff`, `rollback`, `export` and `get --at` then reach back that far. Keys with a lease are left out. \
A watch within the prefix outlives compactions, unless it has missed an event that is not kept. These commands need the role root.

  quoratectl retention set /app/ --keep=30d
  quoratectl retention set '' --watches-only
  quoratectl retention list
  quoratectl retention purge /app/db/password";

const PERIOD_UNITS: [(&str, u64); 4] = [("d", 86_400), ("h", 3600), ("m", 60), ("s", 1)];
const SIZE_UNITS: [(&str, u64); 7] = [
    ("GiB", 1 << 30),
    ("GB", 1_000_000_000),
    ("MiB", 1 << 20),
    ("MB", 1_000_000),
    ("KiB", 1 << 10),
    ("kB", 1000),
    ("B", 1),
];

/// The subcommands of `retention`.
#[derive(Subcommand, Clone, Debug)]
pub(crate) enum RetentionCommand {
    /// Add or change the rule for a prefix
    #[command(group(ArgGroup::new("kind").required(true).args(["keep", "watches_only"])))]
    Set {
        /// The keys that begin with this; '' for all
        #[arg(value_name = "PREFIX")]
        prefix: OsString,
        /// How long to keep a version after it was overwritten or deleted, such as 30d or 12h
        #[arg(long, value_name = "DURATION", value_parser = parse_period)]
        keep: Option<u64>,
        /// Keep no history, only what quiet watches need to outlive compaction
        #[arg(long, conflicts_with = "max_bytes")]
        watches_only: bool,
        /// Beyond this size, such as 500MB, the keys that use the most lose history; for a new rule, 64MiB by default
        #[arg(long, value_name = "SIZE", value_parser = parse_size)]
        max_bytes: Option<u64>,
        /// Do not ask before history is given up
        #[arg(long, short = 'y')]
        yes: bool,
    },
    /// List the rules, and how far back each reaches
    List,
    /// Delete a rule, and the history that only it keeps
    Delete {
        /// The prefix of the rule
        #[arg(value_name = "PREFIX")]
        prefix: OsString,
        /// Do not ask before history is given up
        #[arg(long, short = 'y')]
        yes: bool,
    },
    /// Remove all past versions of a key, such as a leaked secret, and its name if it is deleted
    Purge(PurgeArgs),
}

/// Flags and arguments of `retention purge`.
#[derive(Args, Clone, Debug)]
pub(crate) struct PurgeArgs {
    /// Purge all keys that begin with KEY, after asking for confirmation
    #[arg(long)]
    prefix: bool,
    #[command(flatten)]
    siblings: SiblingArgs,
    /// Do not ask
    #[arg(long, short = 'y')]
    yes: bool,
    /// A key, or a prefix with --prefix
    #[arg(value_name = "KEY")]
    key_or_prefix: OsString,
}

/// Parses a period into seconds.
fn parse_period(text: &str) -> Result<u64, String> {
    // Keep `M` invalid: it could mean months as well as minutes.
    let text = text.replace('D', "d").replace('H', "h").replace('W', "w");
    let ms = age_ms(text.trim()).filter(|ms| *ms >= 1000 && !text.contains('-'));
    ms.map(|ms| ms.div_ceil(1000))
        .ok_or_else(|| "expected at least 1s, in s, m, h, d or w, such as 30d".to_owned())
}

/// Parses a number of bytes with an optional unit. The unit's final `B` is optional, too.
fn parse_size(text: &str) -> Result<u64, String> {
    let (count, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let stem = |unit: &str| unit.trim().trim_end_matches(['b', 'B']).to_ascii_lowercase();
    let unit = SIZE_UNITS.iter().find(|(name, _)| stem(name) == stem(unit));
    let bytes = count
        .trim()
        .parse::<f64>()
        .ok()
        .zip(unit)
        .map(|(count, unit)| (count * unit.1 as f64) as u64);
    bytes
        .filter(|bytes| *bytes > 0)
        .ok_or_else(|| "expected a size above 0, such as 500MB or 1GiB".to_owned())
}

/// `amount` in the largest of `units` that divides it.
fn in_units(amount: u64, units: &[(&str, u64)]) -> String {
    let (name, size) =
        units.iter().find(|(_, size)| amount.is_multiple_of(*size)).unwrap_or(&("", 1));
    format!("{}{name}", amount / size)
}

/// Runs `retention`.
pub(crate) async fn run(
    command: &RetentionCommand,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let (client, format) = client_and_format(flags)?;
    let is_json = format.is_json()?;
    let (text, value) =
        execute(command, &client).await.map_err(|error| match is_unsupported(&error) {
            true => Error::General("retention needs Quorate; this server is etcd".to_owned()),
            false => error,
        })?;
    Ok(if is_json { writeln!(out, "{}", harmless_json(&value)) } else { writeln!(out, "{text}") }?)
}

/// Returns the output as text and as JSON.
async fn execute(command: &RetentionCommand, client: &Client) -> Result<(String, Value), Error> {
    let mut rules = list(client).await?;
    let rule_of = |prefix: &OsString| {
        rules.iter().flat_map(|it| &it.rule).find(|rule| rule.prefix == prefix.as_bytes())
    };
    match command {
        RetentionCommand::List if rules.is_empty() => {
            return Ok((
                "No retention rules. The history ends at the last compaction.".to_owned(),
                json!([]),
            ));
        }
        RetentionCommand::List => {}
        RetentionCommand::Set { prefix, keep, max_bytes, yes, .. } => {
            let bytes_max = max_bytes.or(rule_of(prefix).map(|rule| rule.bytes_max)).unwrap_or(0);
            let keep_seconds = keep.unwrap_or(0);
            let rule = RetentionRule { prefix: bytes_of(prefix), keep_seconds, bytes_max };
            confirm_loss(covering(&rules, &rule.prefix).next(), Some(&rule), *yes)?;
            let call = |session: Session, request| async move {
                RetentionClient::new(session.channel).set(request).await
            };
            client.call(Repeat::Safe, &rule, call).await?;
            rules = list(client).await?;
            rules.retain(|it| it.rule.as_ref().is_some_and(|it| it.prefix == rule.prefix));
        }
        RetentionCommand::Delete { prefix, yes } => {
            confirm_loss(rule_of(prefix), covering(&rules, prefix.as_bytes()).nth(1), *yes)?;
            let call = |session: Session, request| async move {
                RetentionClient::new(session.channel).delete(request).await
            };
            match client
                .call(Repeat::Safe, &DeleteRetentionRequest { prefix: bytes_of(prefix) }, call)
                .await
            {
                // An attempt whose response was lost has deleted the rule.
                Err(error)
                    if is_refusal(&error, RequestError::RetentionNotFound)
                        && rule_of(prefix).is_some() => {}
                deleted => _ = deleted?,
            }
            let name = readable(prefix.as_bytes());
            return Ok((
                format!("Deleted the retention rule for {name:?}"),
                json!({ "deleted": name }),
            ));
        }
        RetentionCommand::Purge(args) => return purge(args, &rules, client).await,
    }
    let (lines, values): (Vec<_>, Vec<_>) = rules.into_iter().map(describe).unzip();
    Ok((lines.join("\n"), values.into()))
}

/// The rules whose prefixes include `prefix`, from the longest.
fn covering<'r>(
    rules: &'r [RetentionStatus],
    prefix: &[u8],
) -> impl Iterator<Item = &'r RetentionRule> {
    rules.iter().rev().flat_map(|it| &it.rule).filter(move |rule| prefix.starts_with(&rule.prefix))
}

/// Says so if keys keep less history under the `new` rule than under the `old` one. At a terminal, also asks.
fn confirm_loss(
    old: Option<&RetentionRule>,
    new: Option<&RetentionRule>,
    yes: bool,
) -> Result<(), Error> {
    let Some(old) = old else { return Ok(()) };
    if new.is_none() {
        eprintln!(
            "Warning: quiet watches of these keys will no longer outlive compaction. A rule with --watches-only protects them."
        );
    }
    if !keeps_history(old) {
        return Ok(());
    }
    let new = new.filter(|new| keeps_history(new));
    let size = |rule: &RetentionRule| match rule.bytes_max {
        0 => RETENTION_BYTES_DEFAULT,
        bytes => bytes,
    };
    if new.is_some_and(|new| new.keep_seconds >= old.keep_seconds && size(new) >= size(old)) {
        return Ok(());
    }
    let limits = |rule: &RetentionRule| {
        let period = in_units(rule.keep_seconds, &PERIOD_UNITS);
        format!("{period} and {}", in_units(size(rule), &SIZE_UNITS))
    };
    eprintln!(
        "This shortens the history from {} to {}. What exceeds that is lost for good.",
        limits(old),
        new.map_or("the last compaction".to_owned(), limits)
    );
    // The command does what its input says, so scripts need no flag.
    if yes || !io::stdin().is_terminal() { Ok(()) } else { confirm_changes() }
}

async fn list(client: &Client) -> Result<Vec<RetentionStatus>, Error> {
    let call = |session: Session, request| async move {
        RetentionClient::new(session.channel).list(request).await
    };
    Ok(client.call(Repeat::Safe, &ListRetentionRequest {}, call).await?.rules)
}

fn describe(RetentionStatus { rule, bytes, oldest }: RetentionStatus) -> (String, Value) {
    let (rule, oldest) = (rule.unwrap_or_default(), oldest.unwrap_or_default());
    let name = readable(&rule.prefix);
    let time = (oldest.time_unix_ms > 0).then(|| Time { unix_ms: oldest.time_unix_ms }.to_string());
    let keys = if name.is_empty() { "All keys" } else { &name };
    let line = if keeps_history(&rule) {
        format!(
            "{keys}: keeps {}, uses {} of {}, reaches back to revision {}{}",
            in_units(rule.keep_seconds, &PERIOD_UNITS),
            crate::go::format_bytes(bytes),
            in_units(rule.bytes_max, &SIZE_UNITS),
            oldest.revision,
            time.as_ref().map(|time| format!(" ({time})")).unwrap_or_default(),
        )
    } else {
        format!("{keys}: protects quiet watches, keeps no history")
    };
    let value = json!({
        "prefix": STANDARD.encode(&rule.prefix),
        "name": name,
        "keep_seconds": rule.keep_seconds,
        "watches_only": !keeps_history(&rule),
        "bytes": bytes,
        "max_bytes": rule.bytes_max,
        "oldest_revision": oldest.revision,
        "oldest_time": time,
    });
    (line, value)
}

async fn purge(
    args: &PurgeArgs,
    rules: &[RetentionStatus],
    client: &Client,
) -> Result<(String, Value), Error> {
    let name = readable(args.key_or_prefix.as_bytes());
    let keys = if args.prefix { format!("the keys that begin with {name:?}") } else { name };
    let mut siblings = Siblings::of(args.key_or_prefix.as_bytes());
    if args.prefix {
        siblings.count_stored(client, 0).await?;
    }
    args.siblings.check(&siblings, "")?;
    if args.prefix && !args.yes {
        eprintln!("This removes all past versions of {keys}, and cannot be undone.");
        eprintln!(
            "If some of them were deleted, it can also cancel quiet watches in their directory."
        );
        confirm_changes()?;
    }
    let (key, range_end) = key_range(&args.key_or_prefix, None, args.prefix, false);
    let call = |session: Session, request| async move {
        // The generated client would drop the field that a `PurgeResponse` lacks.
        let mut grpc = Grpc::new(session.channel);
        grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let path = PathAndQuery::from_static("/quorate.operate.Retention/Purge");
        grpc.unary(request, path, ProstCodec::default()).await
    };
    let purged: PurgeResult =
        match client.call(Repeat::Safe, &PurgeRequest { key, range_end }, call).await {
            Err(error) if is_refusal(&error, RequestError::KeyNotFound) => {
                return Err(Error::General(format!("there is no history of {keys}")));
            }
            purged => purged?,
        };
    warn_after_purge(&purged, &purged_rules(args, rules));
    let PurgeResult { revision, is_compacted, forgotten, .. } = purged;
    let text = format!(
        "Purged the history of {keys} before revision {revision}. Current values are not affected."
    );
    let forgotten = forgotten.map(|ForgottenDeletions { prefix, revision }| {
        json!({ "prefix": STANDARD.encode(&prefix), "name": readable(&prefix), "revision": revision })
    });
    Ok((text, json!({ "revision": revision, "compacted": is_compacted, "forgotten": forgotten })))
}

/// The rules that apply to some of the purged keys.
fn purged_rules<'r>(args: &PurgeArgs, rules: &'r [RetentionStatus]) -> Vec<&'r RetentionRule> {
    let key = args.key_or_prefix.as_bytes();
    let is_nested = |rule: &&RetentionRule| args.prefix && rule.prefix.starts_with(key);
    let nested = rules.iter().flat_map(|it| &it.rule).filter(is_nested);
    covering(rules, key).take(1).chain(nested).collect()
}

/// Says what a purge under `rules` leaves behind, and which watches it affects.
fn warn_after_purge(purged: &PurgeResult, rules: &[&RetentionRule]) {
    if !purged.is_compacted {
        eprintln!(
            "Warning: `get --rev` and watches show the old values until you run `quoratectl compaction {}`.",
            purged.revision
        );
    }
    if let Some(ForgottenDeletions { prefix, revision }) = &purged.forgotten {
        let keys = match readable(prefix) {
            name if name.is_empty() => "all keys".to_owned(),
            name => format!("the keys that begin with {name:?}"),
        };
        eprintln!(
            "Warning: watches of {keys} may no longer resume from revision {revision} or earlier. Restart the programs \
             that do not recover from a canceled watch."
        );
        let period = rules.iter().map(|rule| rule.keep_seconds).max().filter(|it| *it > 0);
        let and_expired = period.map_or(String::new(), |seconds| {
            format!(", and the rule's --keep={} has passed", in_units(seconds, &PERIOD_UNITS))
        });
        eprintln!(
            "Warning: new backups can contain a purged name until a revision after {revision} is compacted{and_expired}."
        );
    }
    eprintln!(
        "Warning: the members' logs, unused space in their files, and backups keep copies. Replace a leaked secret."
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periods_and_sizes_are_read_as_people_write_them() {
        for (text, shown) in [("30d", "30d"), ("2W", "14d"), ("1h30m", "90m"), ("3 days", "3d")] {
            assert_eq!(in_units(parse_period(text).unwrap(), &PERIOD_UNITS), shown);
        }
        for (text, shown) in
            [("4096", "4KiB"), ("500 mb", "500MB"), ("1.5Gi", "1536MiB"), ("7B", "7B")]
        {
            assert_eq!(in_units(parse_size(text).unwrap(), &SIZE_UNITS), shown);
        }
        assert!(["", "30", "0s", "-1d", "6M", "5ms"].iter().all(|it| parse_period(it).is_err()));
        assert!(["", "0", "-1", "MB", "1x", "inf"].iter().all(|it| parse_size(it).is_err()));
    }
}
