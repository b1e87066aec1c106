//! `--wait`: waits until all reporters have applied a change.

use std::collections::HashSet;
use std::time::Duration;

use bytes::Bytes;
use clap::{ArgGroup, Args};
use quorate_client::rollout::{Report, Status};
use quorate_proto::etcdserverpb::{DeleteRangeRequest, RangeRequest};

use super::poll::until_settled;
use super::survey::{NAMED_MAX, Row, Scope, Survey, indented, is_denied, name_of};
use super::turns::{describe_stops, how_to_overrule, whose_turn};
use super::values::Values;
use crate::client::Client;
use crate::client::pages::Pages;
use crate::duration;
use crate::error::Error;
use crate::keys::path::{Siblings, directory_prefix, shell_word};
use crate::terminal::paint::{counted, readable};

/// The flags of all commands that can wait for reporters.
#[derive(Args, Clone, Debug, Default)]
#[command(group(ArgGroup::new("waiting").multiple(true)))]
pub(crate) struct WaitArgs {
    /// Wait until all reporters have applied the change, or exit with 78; for 1m, longer while machines take turns, or --wait=DURATION
    #[arg(long, value_name = "DURATION", num_args = 0..=1, require_equals = true, value_parser = duration::parse)]
    #[arg(group = "waiting")]
    wait: Option<Option<Duration>>,
    /// With --wait, only warn of reporters that are gone, although they may still run with old settings
    #[arg(long, requires = "waiting", hide_short_help = true)]
    ignore_gone: bool,
    /// Whether the command takes a rejected change back itself.
    #[arg(skip)]
    undoes: bool,
    /// Whether the command has `--keys-only`, which leaves the machines' output out.
    #[arg(skip)]
    hides_output: bool,
}

impl WaitArgs {
    /// These flags for a command with `--undo-on-failure`, which implies `--wait`.
    pub(crate) fn undoing(&self) -> WaitArgs {
        WaitArgs { wait: Some(self.wait.flatten()), undoes: true, ..*self }
    }

    /// These flags for a command that may have `--keys-only`.
    pub(crate) fn keys_only(&self, is_keys_only: bool) -> WaitArgs {
        WaitArgs { hides_output: is_keys_only, ..*self }
    }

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

    /// With `--wait`, waits until the reporters of `prefix` have run its current settings.
    pub(crate) async fn for_prefix(&self, client: &Client, prefix: &[u8]) -> Result<(), Error> {
        self.wait(client, &Scope::Prefix(Bytes::copy_from_slice(prefix)), None, None).await
    }

    /// The change may have killed a reporter that is gone in its turn, so that one is never ignored.
    fn ignores(&self, row: &Row) -> bool {
        self.ignore_gone && row.status == Status::Gone && !row.is_turn_for_change
    }

    async fn wait(
        &self,
        client: &Client,
        scope: &Scope,
        fallback: Option<&Scope>,
        written: Option<Written>,
    ) -> Result<(), Error> {
        let Some(limit) = self.wait else { return Ok(()) };
        let revision = match written {
            Some(Written::As(revision) | Written::UpTo(revision)) => Some(revision),
            // Fix the target now, or a slow reporter would never catch up with a busy prefix.
            None => scope.revision(client).await,
        };
        let mut waited = Waited { scope, revision, written, is_fallback: false, values: None };
        let mut survey = Box::pin(waited.poll(client, scope, limit)).await;
        let fallback = fallback.filter(|_| survey.as_ref().is_ok_and(|it| it.rows.is_empty()));
        if let Some(fallback) = fallback {
            waited.is_fallback = true;
            survey = Box::pin(waited.poll(client, fallback, limit)).await;
        }
        Box::pin(self.conclude(client, survey, waited)).await
    }

    /// Turns the last `survey` of a wait into its result.
    async fn conclude(
        &self,
        client: &Client,
        survey: Result<Survey, quorate_client::Error>,
        waited: Waited<'_>,
    ) -> Result<(), Error> {
        let stored = match waited.written {
            Some(Written::As(revision) | Written::UpTo(revision)) => {
                format!("the change is stored as revision {revision}")
            }
            None => "the settings are stored".to_owned(),
        };
        let failure = |reason: String, hint: String, is_rejected| Error::NotApplied {
            text: format!("{stored}, but {reason}"),
            hint,
            is_rejected,
        };
        let mut survey = survey.map_err(|error| {
            let hint = match is_denied(&error) {
                true => "--wait needs the permission to read the settings and the prefix quorate-reports:.",
                false => "`quoratectl rollout PREFIX --wait` tries again.",
            };
            failure(format!("the reports cannot be read: {error}"), hint.to_owned(), false)
        })?;
        if survey.rows.is_empty() {
            let hint = "Run `quoratectl sync` with --report, or call `View::report`.";
            return Err(failure(
                "no reporter follows these keys".to_owned(),
                hint.to_owned(),
                false,
            ));
        }
        if self.hides_output {
            survey.hide_output();
        }
        let others = Vec::from_iter(survey.rows.iter().filter(|row| row.status != Status::Current));
        let current = survey.count(Status::Current);
        if current > 0 && others.iter().all(|row| self.ignores(row)) {
            describe_all(&others).iter().for_each(|line| eprintln!("Warning: {line}"));
            warn_of_unfollowed(waited.scope, &survey);
            eprintln!("Applied by {}", counted(current, "reporter"));
            return Ok(());
        }
        let rejecting =
            Vec::from_iter(others.iter().copied().filter(|row| waited.is_rejected_by(row)));
        let mut reason = format!(
            "not applied by {} of {}",
            others.len(),
            counted(survey.rows.len(), "reporter")
        );
        let mut lines = explain(&survey, &others);
        let replacement = match &waited.values {
            Some(values) if values.are_known() => values.replacement().await,
            _ if others.iter().any(|row| row.has_skipped) => {
                lines.push(
                    "Its keys cannot be read, so later settings may lack its values.".to_owned(),
                );
                None
            }
            _ => None,
        };
        match replacement {
            Some(replacement) => reason = format!("replaced by {replacement}, and {reason}"),
            None => lines.extend(self.advise(client, &survey, &rejecting, &waited).await),
        }
        Err(failure(reason, lines.join("\n"), !rejecting.is_empty()))
    }

    /// What can be done about a change that is still stored.
    async fn advise(
        &self,
        client: &Client,
        survey: &Survey,
        rejecting: &[&Row],
        waited: &Waited<'_>,
    ) -> Vec<String> {
        if self.undoes && waited.written.is_some() && !rejecting.is_empty() {
            return Vec::new();
        }
        let mut lines = how_to_overrule(survey);
        // Scripts take this from the end of the error.
        if let Some(Written::As(revision)) = waited.written.filter(|_| !rejecting.is_empty()) {
            lines.push(Box::pin(how_to_undo(client, waited.scope, rejecting, revision)).await);
        }
        if self.undoes && waited.written.is_none() {
            lines.push("This command has changed nothing, so it has nothing to undo.".to_owned());
        }
        lines
    }
}

/// What a command has waited for.
struct Waited<'a> {
    scope: &'a Scope,
    revision: Option<i64>,
    written: Option<Written>,
    /// Whether the keys of the change have no reporter, so that it has waited for those of its other keys.
    is_fallback: bool,
    values: Option<Values<'a>>,
}

impl<'a> Waited<'a> {
    /// Waits until the reporters of `scope` have run its values.
    async fn poll(
        &mut self,
        client: &'a Client,
        scope: &Scope,
        limit: Option<Duration>,
    ) -> Result<Survey, quorate_client::Error> {
        if let Some(revision) = self.revision {
            self.values = Some(Box::pin(Values::read(client, scope, revision)).await);
        }
        until_settled(client, scope, self.revision, self.values.as_mut(), limit).await
    }

    /// The reporters of the fallback have not seen the change, so undoing it would not help them.
    fn is_rejected_by(&self, row: &Row) -> bool {
        !self.is_fallback && self.revision.is_some_and(|revision| row.speaks_against(revision))
    }
}

/// Describes the `others`, which are not current, and why the rollout is not complete.
fn explain(survey: &Survey, others: &[&Row]) -> Vec<String> {
    let mut lines = Vec::from_iter(describe_all(others).iter().map(|line| format!("  {line}")));
    lines.extend(whose_turn(survey).map(|turn| format!("At present, {turn}")));
    lines.extend(describe_stops(survey));
    if let Some(gone) =
        others.iter().find(|row| row.status == Status::Gone && row.report.turn.is_none())
    {
        lines.push(how_to_forget(&gone.report.prefix));
    }
    lines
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

/// How to take back `revision`, unless all who are `rejecting` it had rejected the settings before it.
async fn how_to_undo(client: &Client, scope: &Scope, rejecting: &[&Row], revision: i64) -> String {
    // Without the earlier reports, the change is the likeliest cause.
    let earlier = scope.reports_at(client, Some(revision - 1)).await.unwrap_or_default();
    let has_error = |report: &&Report| report.record.as_ref().is_some_and(|it| it.error.is_some());
    let earlier: HashSet<_> =
        earlier.iter().filter(has_error).map(|report| (&report.prefix, &report.name)).collect();
    if rejecting.iter().all(|row| earlier.contains(&(&row.report.prefix, &row.report.name))) {
        return format!(
            "The settings were rejected before this change, too. To find the cause: quoratectl history {} --prefix",
            shell_word(&rejecting[0].report.prefix)
        );
    }
    // With the prefix, it also works after a compaction, and for a user who may read no other keys.
    let prefix = scope.prefix();
    let has_siblings = match scope {
        Scope::Keys(keys) => {
            Siblings::of(prefix).count(keys.iter().map(|key| &key[..])).describe().is_some()
        }
        _ => directory_prefix(prefix) != prefix,
    };
    let flag = if has_siblings { " --include-siblings" } else { "" };
    format!("To undo: quoratectl undo {revision} --prefix={}{flag}", shell_word(prefix))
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
    let line = format!("{}: {}", row.name(), name_of(row.status));
    if row.has_skipped {
        return format!("{}: has skipped it, and applied later settings", row.name());
    }
    // The error of a reporter that is behind belongs to an earlier change. That of a stop has a line of its own.
    match indented(&row.error()) {
        error if error.is_empty() || row.status == Status::Behind || row.has_stopped() => line,
        error => format!("{line}: {error}"),
    }
}
