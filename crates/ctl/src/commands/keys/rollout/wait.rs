//! `--wait`: waits until all reporters have applied a change.
//!
//! It polls, because a watch would have to handle failovers, compactions and restores for a few seconds of use.

use std::collections::HashSet;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use quorate_client::rollout::{Report, Status};
use quorate_proto::etcdserverpb::{DeleteRangeRequest, RangeRequest};
use tokio::time::{sleep, timeout};

use super::survey::{Row, Scope, Survey, is_denied, name_of};
use crate::client::pages::Pages;
use crate::client::{Client, now};
use crate::commands::keys::path::shell_word;
use crate::duration;
use crate::error::Error;
use crate::terminal::paint::{counted, readable};
use crate::terminal::progress::StatusLine;

/// The minimum pause between two reads of the reports.
const POLL_PAUSE: Duration = Duration::from_millis(100);

/// Without a terminal, progress is printed at most this often.
const PRINT_INTERVAL: Duration = Duration::from_secs(1);

/// At most this many reporters with the same status are named. The others are counted.
const NAMED_MAX: usize = 20;

/// The flags of all commands that can wait for reporters.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct WaitArgs {
    /// Wait up to 1m, or --wait=DURATION, until all reporters have applied the change; otherwise exit with 78
    #[arg(long, value_name = "DURATION", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "1m", value_parser = duration::parse)]
    wait: Option<Duration>,
    /// With --wait, only warn of reporters that are gone, although they may still run with old settings
    #[arg(long, requires = "wait", hide_short_help = true)]
    ignore_gone: bool,
}

impl WaitArgs {
    fn is_set(&self) -> bool {
        self.wait.is_some()
    }

    /// Refuses `--wait 30s`, because `put` would store the duration as the value, and `del` would take it for a key.
    pub(crate) fn check_value(&self, value: &[u8]) -> Result<(), Error> {
        let Some(text) = str::from_utf8(value).ok().filter(|_| self.is_set()) else {
            return Ok(());
        };
        let words = Vec::from_iter(std::env::args_os());
        if words.windows(2).any(|pair| pair == ["--wait", text]) && duration::parse(text).is_ok() {
            return Err(Error::BadArgs(format!(
                "write --wait={text}, or put the value before --wait"
            )));
        }
        Ok(())
    }

    /// With `--wait`, waits for the reporters that follow any of `keys`. `revision` has stored the change; it is `None`
    /// if the keys had their values already.
    pub(crate) async fn for_keys(
        &self,
        client: &Client,
        keys: impl IntoIterator<Item = Bytes>,
        revision: Option<i64>,
    ) -> Result<(), Error> {
        self.wait(client, &Scope::of_keys(keys), None, revision.map(Written::UpTo)).await
    }

    /// Like [`WaitArgs::for_keys`], if `revision` is the whole change. A rejection then comes with its `undo`.
    pub(crate) async fn for_revision(
        &self,
        client: &Client,
        keys: impl IntoIterator<Item = Bytes>,
        revision: i64,
    ) -> Result<(), Error> {
        self.wait(client, &Scope::of_keys(keys), None, Some(Written::As(revision))).await
    }

    /// With `--wait`, waits for the reporters of the `changed` keys. If these have none, waits for those of `all`
    /// keys of the command, as its repetition would.
    pub(crate) async fn for_changes(
        &self,
        client: &Client,
        changed: impl IntoIterator<Item = Bytes>,
        all: &Scope,
        written: Written,
    ) -> Result<(), Error> {
        self.wait(client, &Scope::of_keys(changed), Some(all), Some(written)).await
    }

    /// With `--wait`, waits for the reporters of the keys that `request` has deleted in `revision`, which is `None` if
    /// it has found no key.
    pub(crate) async fn for_deletion(
        &self,
        client: &Client,
        request: &DeleteRangeRequest,
        revision: Option<i64>,
    ) -> Result<(), Error> {
        if !self.is_set() {
            return Ok(());
        }
        let range = || Scope::Range { key: request.key.clone(), end: request.range_end.clone() };
        let scope = match revision {
            _ if request.range_end.is_empty() => Scope::of_keys([request.key.clone()]),
            // A deletion needs no permission to read, so its keys may remain unknown.
            Some(revision) => {
                keys_at(client, request, revision - 1).await.map_or_else(|_| range(), Scope::Keys)
            }
            None => range(),
        };
        self.wait(client, &scope, None, revision.map(Written::As)).await
    }

    /// With `--wait`, waits until the reporters of `prefix` have its current settings.
    pub(crate) async fn for_prefix(&self, client: &Client, prefix: &[u8]) -> Result<(), Error> {
        self.wait(client, &Scope::Prefix(Bytes::copy_from_slice(prefix)), None, None).await
    }

    async fn wait(
        &self,
        client: &Client,
        scope: &Scope,
        fallback: Option<&Scope>,
        written: Option<Written>,
    ) -> Result<(), Error> {
        let Some(limit) = self.wait else { return Ok(()) };
        let (stored, revision) = match written {
            Some(Written::As(revision) | Written::UpTo(revision)) => {
                (format!("the change is stored as revision {revision}"), Some(revision))
            }
            // Fix the target now, or a slow reporter would never catch up with a busy prefix.
            None => ("the settings are stored".to_owned(), scope.revision(client).await),
        };
        let failure = |reason: String, hint: String| Error::NotApplied {
            text: format!("{stored}, but {reason}"),
            hint,
        };
        let mut survey = Box::pin(until_settled(client, scope, revision, limit)).await;
        let fallback = fallback.filter(|_| survey.as_ref().is_ok_and(|it| it.rows.is_empty()));
        if let Some(fallback) = fallback {
            survey = Box::pin(until_settled(client, fallback, revision, limit)).await;
        }
        let survey = survey.map_err(|error| {
            let hint = match is_denied(&error) {
                true => "--wait needs the permission to read the settings and the prefix quorate-reports:.",
                false => "`quoratectl rollout PREFIX --wait` tries again.",
            };
            failure(format!("the reports cannot be read: {error}"), hint.to_owned())
        })?;
        if survey.rows.is_empty() {
            let hint = "Run `quoratectl sync` with --report, or call `View::report`.";
            return Err(failure("no reporter follows these keys".to_owned(), hint.to_owned()));
        }
        let others = Vec::from_iter(survey.rows.iter().filter(|row| row.status != Status::Current));
        let current = survey.count(Status::Current);
        let ignored = if self.ignore_gone { survey.count(Status::Gone) } else { 0 };
        if current > 0 && others.len() == ignored {
            describe_all(&others).iter().for_each(|line| eprintln!("Warning: {line}"));
            warn_of_unfollowed(scope, &survey);
            eprintln!("Applied by {}", counted(current, "reporter"));
            return Ok(());
        }
        let mut lines =
            Vec::from_iter(describe_all(&others).iter().map(|line| format!("  {line}")));
        if let Some(gone) = others.iter().find(|row| row.status == Status::Gone) {
            lines.push(how_to_forget(&gone.report.prefix));
        }
        // The reporters of the fallback have not seen the change, so undoing it would not help them.
        if let (Some(Written::As(revision)), None) = (written, fallback) {
            lines.extend(Box::pin(how_to_undo(client, scope, &others, revision)).await);
        }
        let all = counted(survey.rows.len(), "reporter");
        Err(failure(format!("not applied by {} of {all}", others.len()), lines.join("\n")))
    }
}

/// How a change was stored.
#[derive(Clone, Copy)]
pub(crate) enum Written {
    /// This revision is the whole change, so a failed wait may suggest `undo`.
    As(i64),
    /// The change is complete at this revision.
    UpTo(i64),
}

/// The keys in the range of `request` at `revision`, in ascending order.
async fn keys_at(
    client: &Client,
    request: &DeleteRangeRequest,
    revision: i64,
) -> Result<Vec<Bytes>, Error> {
    let DeleteRangeRequest { key, range_end, .. } = request.clone();
    let request = RangeRequest { key, range_end, revision, keys_only: true, ..Default::default() };
    let mut pages = Pages::new(client, request);
    let mut keys = Vec::new();
    while let Some(page) = pages.next().await? {
        keys.extend(page.into_iter().map(|kv| kv.key));
    }
    Ok(keys)
}

/// Warns of keys about which the reports say nothing.
fn warn_of_unfollowed(scope: &Scope, survey: &Survey) {
    let Scope::Keys(keys) = scope else { return };
    let prefixes: HashSet<_> = survey.rows.iter().map(|row| &row.report.prefix).collect();
    let is_followed = |key: &Bytes| prefixes.iter().any(|prefix| key.starts_with(prefix));
    let unfollowed = Vec::from_iter(keys.iter().filter(|key| !is_followed(key)));
    if let Some(first) = unfollowed.first() {
        let count = counted(unfollowed.len(), "key");
        eprintln!("Warning: no reporter follows {count}, such as {}", readable(first));
    }
}

fn how_to_forget(prefix: &[u8]) -> String {
    format!(
        "To forget those that are gone: quoratectl rollout {} --forget-gone\n\
         That needs the permission to write the prefix quorate-reports:{}. With `sync --leave`, a machine that stops \
         in order removes its report.",
        shell_word(prefix),
        readable(prefix)
    )
}

/// How to take back `revision`, if that would help: if one of `rows` rejects it, and had not rejected the settings
/// before it.
async fn how_to_undo(
    client: &Client,
    scope: &Scope,
    rows: &[&Row],
    revision: i64,
) -> Option<String> {
    let rejecting = Vec::from_iter(rows.iter().filter(|row| row.has_rejected(revision)));
    if rejecting.is_empty() {
        return None;
    }
    // Without the earlier reports, the change is the likeliest cause.
    let earlier = scope.reports_at(client, Some(revision - 1)).await.unwrap_or_default();
    let has_error = |report: &&Report| report.record.as_ref().is_some_and(|it| it.error.is_some());
    let earlier: HashSet<_> =
        earlier.iter().filter(has_error).map(|report| (&report.prefix, &report.name)).collect();
    if rejecting.iter().all(|row| earlier.contains(&(&row.report.prefix, &row.report.name))) {
        return Some(format!(
            "The settings were rejected before this change, too. To find the cause: quoratectl history {} --prefix",
            shell_word(&rejecting[0].report.prefix)
        ));
    }
    // With the prefix, it also works after a compaction, and for a user who may read no other keys.
    Some(format!("To undo: quoratectl undo {revision} --prefix={}", shell_word(scope.prefix())))
}

/// A line for each of the first reporters with each status, and one for the rest.
fn describe_all(rows: &[&Row]) -> Vec<String> {
    let mut lines = Vec::new();
    for status in [Status::Rejected, Status::Behind, Status::Gone] {
        let mut rows = rows.iter().filter(|row| row.status == status);
        lines.extend(rows.by_ref().take(NAMED_MAX).map(|row| describe(row)));
        if let rest @ 1.. = rows.count() {
            lines.push(format!("and {rest} more: {}", name_of(status)));
        }
    }
    lines
}

fn describe(row: &Row) -> String {
    let line = format!("{}: {}", readable(row.report.name.as_bytes()), name_of(row.status));
    // The error of a reporter that is behind belongs to an earlier change.
    match row.error() {
        error if error.is_empty() || row.status == Status::Behind => line,
        error => format!("{line}: {error}"),
    }
}

/// Reads the reports until no reporter is behind or retrying, or `limit` has passed, and shows the progress.
async fn until_settled(
    client: &Client,
    scope: &Scope,
    revision: Option<i64>,
    limit: Duration,
) -> Result<Survey, quorate_client::Error> {
    let line = StatusLine::new();
    let mut printed = String::new();
    let mut print_at = now();
    let mut latest = Survey::take(client, scope, revision).await;
    let poll = async {
        let mut pause = POLL_PAUSE;
        loop {
            match &latest {
                Ok(survey) if survey.rows.iter().any(Row::is_pending) => {
                    let progress = format!("Waiting: {}", survey.summary());
                    line.report(|| progress.clone());
                    if !line.is_shown() && progress != printed && now() >= print_at {
                        eprintln!("{progress}");
                        printed = progress;
                        print_at = now() + PRINT_INTERVAL;
                    }
                }
                Err(error) if error.is_temporary() || error.is_compacted() => {}
                _ => return,
            }
            sleep(pause).await;
            let begun = now();
            latest = Survey::take(client, scope, revision).await;
            // Leave the cluster at least half of the time for the reporters.
            pause = POLL_PAUSE.max(begun.elapsed());
        }
    };
    timeout(limit, poll).await.ok();
    line.clear();
    latest
}
