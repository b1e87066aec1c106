//! `rollback`: restores the keys with a prefix to an earlier revision.
//!
//! The command first requests a dry run, and shows the changes. It then requests the rollback, and passes the revision
//! at which the dry run was made. The server therefore applies either exactly the changes that were shown, or nothing.
//!
//! The server cannot leave out a part of the range. So if reports are among the changes, the command writes the others
//! itself, as `undo` does.

use std::cell::Cell;
use std::ffi::OsString;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use clap::Args;
use quorate_client::raw::Refusal;
use quorate_proto::mvccpb::Event;
use quorate_proto::quorate::operate::history_client::HistoryClient;
use quorate_proto::quorate::operate::retention_client::RetentionClient;
use quorate_proto::quorate::operate::{ListChangesRequest, RollbackRequest, RollbackResponse};
use quorate_state::RequestError;
use serde_json::{Value, json};
use tonic::Code;

use crate::client::range::key_range;
use crate::client::{Client, Repeat, Session, client_and_format};
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::import::revert::{UndoOnFailureArgs, write_atomically};
use crate::keys::diff::{self, Difference};
use crate::keys::moment::{explain_unsupported, is_future, revision_at};
use crate::keys::past::{is_refusal, note_if_compacted};
use crate::keys::path::{SiblingArgs, Siblings, shell_word};
use crate::keys::preview::PreviewArgs;
use crate::keys::reports;
use crate::keys::rollout::{Change, Scope, Written};
use crate::keys::time::EXAMPLES;
use crate::keys::time::Time;
use crate::terminal::confirm_changes;
use crate::terminal::paint::{counted, harmless_json, readable};

/// Long help of `rollback`.
pub(crate) const HELP: &str = "\
Restores the keys that begin with PREFIX to an earlier revision, after showing what changes and asking for confirmation.

The rollback is one new revision, so it is atomic and can be undone. If another client changes a key with the prefix \
meanwhile, nothing is applied. Keys that have a lease, or had one then, are left alone, and so is quorate-reports: \
unless PREFIX names it. A rollback of more than 32 MiB is refused. So is one of /app that would change /app2/x: \
end PREFIX with /, or select one key with --exact. `undo` \
takes back one revision and keeps later ones.

--to names the last good state: a revision from `history`, a time, or a duration before now. A time without a zone is \
UTC.

  quoratectl rollback /app/ --to=41
  quoratectl rollback /app/ --to='2026-12-26 14:05+01:00'
  quoratectl rollback /app/ --to=10m --dry-run";

/// Flags and arguments of `rollback`.
#[derive(Args, Clone, Debug)]
pub(crate) struct RollbackArgs {
    /// The state to restore: a revision, or a time such as '2026-12-26 14:05' (UTC) or 10m
    #[arg(long, value_name = "REVISION|TIME", value_parser = Target::parse)]
    to: Target,
    /// Restore only the key PREFIX itself
    #[arg(long)]
    exact: bool,
    #[command(flatten)]
    siblings: SiblingArgs,
    #[command(flatten)]
    preview: PreviewArgs,
    #[command(flatten)]
    undo: UndoOnFailureArgs,
    /// Apply the changes without asking
    #[arg(long, short = 'y')]
    yes: bool,
    /// Leave keys alone whose earlier state was purged or exceeded the size of its retention rule, instead of failing
    #[arg(long, hide_short_help = true)]
    skip_purged: bool,
    /// Only keys that begin with this; '' for all
    #[arg(value_name = "PREFIX")]
    prefix: OsString,
}

/// The value of `--to`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target {
    Revision(i64),
    Time(Time),
}

impl Target {
    fn parse(text: &str) -> Result<Target, String> {
        match text.parse() {
            Ok(revision @ 1..) => Ok(Target::Revision(revision)),
            Ok(revision) => Err(format!("{revision} is not a revision; the first one is 1")),
            Err(_) => Time::parse_at(text, Time::now())
                .map(Target::Time)
                .ok_or_else(|| format!("expected a revision, or a time such as {EXAMPLES}")),
        }
    }
}

/// Runs `rollback`.
pub(crate) async fn run(
    args: &RollbackArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let (client, format) = client_and_format(flags)?;
    let is_json = format.is_json()?;
    if is_json && !args.yes && !args.preview.dry_run {
        return Err(Error::BadArgs("-w json needs --yes or --dry-run".to_owned()));
    }
    let (key, range_end) = key_range(&args.prefix, None, !args.exact, false);
    let revision = match args.to {
        Target::Revision(revision) => revision,
        Target::Time(time) if is_future(time) => {
            return Err(Error::Hinted {
                text: format!("{time} is in the future; nothing was changed"),
                hint: "A time without a zone is UTC. Add the zone, or name a revision.".to_owned(),
            });
        }
        Target::Time(time) => revision_at(&client, (&key, &range_end), time).await?,
    };
    let rollback = Rollback {
        prefix: &args.prefix,
        is_exact: args.exact,
        revision,
        skips_purged: args.skip_purged,
        includes_siblings: args.siblings.include_siblings,
    };
    let mut plan = rollback.send(&client, None).await?;
    let has_reports = remove_reports(&mut plan, args.prefix.as_bytes());
    let keys = plan.changes.iter().filter_map(|event| event.kv.as_ref()).map(|kv| &kv.key[..]);
    let mut siblings = Siblings::of(args.prefix.as_bytes());
    args.siblings.check(siblings.count(keys), " For only that key, add --exact.")?;
    note_if_compacted(&client, key, revision).await?;
    if !is_json {
        if let Target::Time(time) = args.to {
            writeln!(out, "At {time}, the store was at revision {revision}")?;
        }
        rollback.show(&plan, args.preview.hides_values(), out)?;
        out.flush()?;
    }
    let mut written = None;
    if !args.preview.dry_run && !plan.changes.is_empty() {
        if !args.yes {
            confirm_changes()?;
        }
        written = Some(if has_reports {
            let changes = plan.changes.iter().map(Difference::of_event).collect();
            Box::pin(write_atomically(&client, changes, flags)).await?
        } else {
            rollback.apply(&client, &plan).await?
        });
    }
    if is_json {
        writeln!(
            out,
            "{}",
            harmless_json(&rollback.describe(&plan, written, args.preview.keys_only))
        )?;
    } else if let Some(written) = written {
        writeln!(out, "Applied {} as revision {written}", counted(plan.changes.len(), "change"))?;
        let undo = Rollback { revision: written - 1, ..rollback };
        writeln!(out, "To undo: {}", undo.command_line())?;
    }
    out.flush()?;
    if args.preview.dry_run {
        return args.preview.end_dry_run(plan.changes.len());
    }
    wait(args, &client, &plan, written, flags).await
}

/// Removes the reports from the `plan` for `prefix`. Returns whether it would have changed any.
fn remove_reports(plan: &mut RollbackResponse, prefix: &[u8]) -> bool {
    plan.leased_keys.retain(|key| !reports::is_skipped(prefix, key));
    let is_report =
        |event: &mut Event| event.kv.iter().any(|kv| reports::is_skipped(prefix, &kv.key));
    let count = plan.changes.extract_if(.., is_report).count();
    if count > 0 {
        eprintln!("Left alone: {} below quorate-reports:", counted(count, "key"));
    }
    count > 0
}

/// Waits for the reporters. `written` is the revision that has applied `plan`, unless that was empty.
async fn wait(
    args: &RollbackArgs,
    client: &Client,
    plan: &RollbackResponse,
    written: Option<i64>,
    flags: &GlobalFlags,
) -> Result<(), Error> {
    let undo = args.undo.keys_only(args.preview.keys_only);
    let wait = undo.wait();
    let prefix = Bytes::copy_from_slice(args.prefix.as_bytes());
    let waiting = Box::pin(async {
        match written {
            _ if args.exact => wait.for_keys(client, [prefix], written).await,
            Some(written) => {
                let keys =
                    plan.changes.iter().filter_map(|event| Some(event.kv.as_ref()?.key.clone()));
                wait.for_changes(client, keys, &Scope::Prefix(prefix), Written::UpTo(written)).await
            }
            None => wait.for_prefix(client, &prefix).await,
        }
    });
    let Some(revision) = written else { return waiting.await };
    let differences = Vec::from_iter(plan.changes.iter().map(Difference::of_event));
    let change = Change { differences: &differences, revisions: revision..=revision };
    undo.supervise(waiting, change, client, flags).await
}

/// Whether `error` is a member's refusal, and not a timeout or a lost connection.
fn is_definite(error: &Error) -> bool {
    use Code::{Cancelled, DeadlineExceeded, Internal, Unavailable, Unknown};
    matches!(error, Error::Rpc(status)
        if !matches!(status.code(), Cancelled | DeadlineExceeded | Internal | Unavailable | Unknown))
}

fn header_revision(response: &RollbackResponse) -> i64 {
    response.header.as_ref().map_or(0, |header| header.revision)
}

/// The revision that last changed the key of `change`.
async fn last_change(client: &Client, change: &Event) -> Result<i64, Error> {
    let key = change.kv.clone().unwrap_or_default().key;
    let call = |session: Session, request| async move {
        HistoryClient::new(session.channel).list(request).await
    };
    let request = ListChangesRequest { key, limit: 1, ..ListChangesRequest::default() };
    let list = client.call(Repeat::Safe, &request, call).await?;
    Ok(list.changes.first().map_or(list.compact_revision, |change| change.revision))
}

/// A prefix, and the revision to restore.
struct Rollback<'a> {
    prefix: &'a OsString,
    /// Whether `prefix` is one key.
    is_exact: bool,
    revision: i64,
    skips_purged: bool,
    includes_siblings: bool,
}

impl Rollback<'_> {
    /// Applies the changes that the dry run `plan` has listed, and returns their revision.
    async fn apply(&self, client: &Client, plan: &RollbackResponse) -> Result<i64, Error> {
        let applied = self.send(client, Some(header_revision(plan))).await?;
        match applied.changed {
            // The response was lost, and a dry run has found nothing left to do.
            0 => last_change(client, &plan.changes[0]).await,
            _ => Ok(header_revision(&applied)),
        }
    }

    /// Applies the changes that a dry run has listed at `seen_revision`. If `seen_revision` is `None`, performs the dry
    /// run instead.
    async fn send(
        &self,
        client: &Client,
        seen_revision: Option<i64>,
    ) -> Result<RollbackResponse, Error> {
        let (key, range_end) = key_range(self.prefix, None, !self.is_exact, false);
        let request = RollbackRequest {
            key,
            range_end,
            revision: self.revision,
            seen_revision: seen_revision.unwrap_or(0),
            dry_run: seen_revision.is_none(),
        };
        let limit = client.response_bytes_max();
        let call = |session: Session, request| async move {
            if self.skips_purged {
                let retention = RetentionClient::new(session.channel);
                return retention.max_decoding_message_size(limit).rollback_unpurged(request).await;
            }
            let mut history = HistoryClient::new(session.channel).max_decoding_message_size(limit);
            history.rollback(request).await
        };
        // A repetition cannot take effect twice, because the first attempt outdates `seen_revision`. But it cannot
        // tell that attempt from another client's write.
        let attempts = Cell::new(0);
        let counted = |session, request| {
            attempts.set(attempts.get() + 1);
            call(session, request)
        };
        let error = match client.call(Repeat::Safe, &request, counted).await {
            Ok(response) => return Ok(response),
            Err(error) => error,
        };
        let is_outdated = is_refusal(&error, RequestError::RollbackOutdated);
        if is_outdated && attempts.get() > 1 {
            let rest = RollbackRequest { seen_revision: 0, dry_run: true, ..request.clone() };
            let rest = client.call(Repeat::Safe, &rest, call).await;
            return match rest {
                Ok(rest) if rest.changed == 0 => Ok(rest),
                _ => Err(self
                    .explain(Error::General("its keys have changed meanwhile".to_owned()), true)),
            };
        }
        let is_refused = attempts.get() == 0 || attempts.get() == 1 && is_definite(&error);
        Err(self.explain(error, !request.dry_run && !is_refused))
    }

    /// Adds a hint to an error. Suggested commands name the revision instead of a duration, because the same duration
    /// would select a different revision later.
    fn explain(&self, error: Error, is_outcome_unknown: bool) -> Error {
        let (code, message) = match &error {
            Error::Rpc(status) => (status.code(), status.message()),
            Error::DiskFull { .. } => return error,
            _ => (Code::Unknown, ""),
        };
        let revision = self.revision;
        let again = self.command_line();
        let (text, hint) = match code {
            Code::Aborted => (
                "another client changed a key with the prefix meanwhile; nothing was changed".to_owned(),
                format!("Run `{again}` to see the current difference."),
            ),
            Code::InvalidArgument if error.is(Refusal::RollbackTooLarge) => (
                message.to_owned(),
                "Nothing was changed: a rollback is never split. Roll back longer prefixes one by one.".to_owned(),
            ),
            _ if is_refusal(&error, RequestError::Evicted) => (
                format!("{message}; nothing was changed"),
                "The leader's log names the keys that have lost history, and --skip-purged leaves them alone. \
                 `quoratectl retention set` with --max-bytes keeps more."
                    .to_owned(),
            ),
            Code::OutOfRange if error.is(Refusal::Compacted) => (
                format!("revision {revision} is compacted; nothing was changed"),
                "Choose a later revision, or restore a backup elsewhere and copy the keys with `export` and `import`. \
                 `quoratectl retention list` shows the prefixes that have a longer history."
                    .to_owned(),
            ),
            Code::OutOfRange if error.is(Refusal::Purged) => (
                format!("{message}; nothing was changed"),
                "Add --skip-purged to roll back the other keys.".to_owned(),
            ),
            Code::OutOfRange if error.is(Refusal::FutureRevision) => (
                format!("revision {revision} does not exist yet; nothing was changed"),
                "`quoratectl history PREFIX --prefix` lists the revisions.".to_owned(),
            ),
            Code::PermissionDenied => (
                format!("{message}; nothing was changed"),
                "A rollback needs permission to read the whole prefix, and to write each key that changes. \
                 `quoratectl user get NAME --detail` shows what a user may read and write."
                    .to_owned(),
            ),
            _ if is_outcome_unknown => (
                format!("the outcome of the rollback is unknown: {error}"),
                format!("It is applied completely or not at all. Run `{again}` to see whether anything is left to do."),
            ),
            _ => return explain_unsupported(error, "rollback"),
        };
        Error::Hinted { text, hint }
    }

    /// Writes every difference, the keys that are left alone, and a summary.
    fn show(
        &self,
        plan: &RollbackResponse,
        keys_only: bool,
        out: &mut dyn Write,
    ) -> Result<(), Error> {
        let differences: Vec<_> = plan.changes.iter().map(Difference::of_event).collect();
        diff::show_all(&differences, keys_only, out)?;
        for key in &plan.leased_keys {
            writeln!(out, "Left alone because of a lease: {}", readable(key))?;
        }
        if self.skips_purged {
            writeln!(out, "Keys whose earlier state was purged are left alone")?;
        }
        let revision = self.revision;
        if differences.is_empty() {
            let other = if plan.leased_keys.is_empty() { "" } else { "other " };
            writeln!(out, "Nothing to roll back: no {other}key differs from revision {revision}")?;
        } else {
            writeln!(out, "Back to revision {revision}: {}", diff::summary(&differences))?;
        }
        Ok(())
    }

    /// Describes the rollback as JSON. `written` is the new revision, if there is one.
    fn describe(&self, plan: &RollbackResponse, written: Option<i64>, keys_only: bool) -> Value {
        let differences = plan.changes.iter().map(|event| {
            let mut difference = Difference::of_event(event);
            if keys_only {
                difference
                    .old
                    .iter_mut()
                    .chain(&mut difference.new)
                    .for_each(|kv| kv.value.clear());
            }
            diff::describe(&difference)
        });
        let leased = plan.leased_keys.iter();
        let leased =
            leased.map(|key| json!({ "key": STANDARD.encode(key), "name": readable(key) }));
        json!({
            "from": header_revision(plan),
            "to": self.revision,
            "revision": written,
            "differences": differences.collect::<Value>(),
            "leased_keys": leased.collect::<Value>(),
        })
    }

    /// The command for this rollback, to paste into a shell.
    fn command_line(&self) -> String {
        let prefix = self.prefix.as_bytes();
        let (word, revision) = (shell_word(prefix), self.revision);
        let flags = [
            (" --exact", self.is_exact),
            (" --skip-purged", self.skips_purged),
            (" --include-siblings", self.includes_siblings),
        ];
        let flag: String =
            flags.iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| *flag).collect();
        if prefix.starts_with(b"-") {
            return format!("quoratectl rollback --to={revision}{flag} -- {word}");
        }
        format!("quoratectl rollback {word} --to={revision}{flag}")
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::ffi::OsStringExt;

    use tonic::Status;

    use super::*;

    #[test]
    fn number_is_a_revision_and_anything_else_a_time() {
        assert_eq!(Target::parse("2026"), Ok(Target::Revision(2026)));
        assert_eq!(Target::parse("1970-01-02"), Ok(Target::Time(Time { unix_ms: 86_400_000 })));
        assert!(matches!(Target::parse("10m"), Ok(Target::Time(_))));
        assert!(Target::parse("-1").unwrap_err().contains("the first one is 1"));
        assert!(Target::parse("").unwrap_err().starts_with("expected a revision"));
    }

    #[test]
    fn suggested_command_quotes_the_prefix() {
        for (prefix, expected) in [
            (&b"/app/"[..], "/app/ --to=3"),
            (b"", "'' --to=3"),
            (b"it's $a", r"'it'\''s $a' --to=3"),
            (b"\x1b'\xff", r"$'\x1b\'\xff' --to=3"),
            (b"-a", "--to=3 -- -a"),
        ] {
            let rollback = Rollback {
                prefix: &OsString::from_vec(prefix.to_vec()),
                is_exact: false,
                revision: 3,
                skips_purged: false,
                includes_siblings: false,
            };
            assert_eq!(rollback.command_line(), format!("quoratectl rollback {expected}"));
        }
    }

    #[test]
    fn only_refusals_claim_that_nothing_was_changed() {
        let rollback = Rollback {
            prefix: &"/app/".into(),
            is_exact: false,
            revision: 3,
            skips_purged: false,
            includes_siblings: false,
        };
        for (status, is_outcome_unknown, expected) in [
            (Status::aborted("changed"), true, "meanwhile; nothing was changed"),
            (Status::unimplemented("unknown service"), false, "this server is etcd"),
            (
                Status::unavailable("etcdserver: leader changed"),
                true,
                "unknown: etcdserver: leader",
            ),
            (Status::deadline_exceeded(""), true, "unknown: context deadline exceeded"),
        ] {
            let error = rollback.explain(status.into(), is_outcome_unknown);
            assert!(error.to_string().contains(expected), "{error}");
            assert!(error.hint().is_some(), "{error}");
        }
        assert!(matches!(rollback.explain(Error::Deadline, false), Error::Deadline));
    }
}
