//! `--wait`: waits until all reporters have applied a change.
//!
//! It polls, because a watch would have to handle failovers, compactions and restores for a few seconds of use.

use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use quorate_client::rollout::Status;
use tokio::time::{sleep, timeout};

use super::survey::{Row, Scope, Survey, is_denied, name_of};
use crate::client::{Client, now};
use crate::commands::keys::path::{common_prefix, shell_word};
use crate::duration;
use crate::error::Error;
use crate::terminal::paint::{counted, readable};
use crate::terminal::progress::StatusLine;

/// The minimum pause between two reads of the reports.
const POLL_PAUSE: Duration = Duration::from_millis(100);

/// Without a terminal, progress is printed at most this often.
const PRINT_INTERVAL: Duration = Duration::from_secs(1);

/// The flags of all commands that can wait for reporters.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct WaitArgs {
    /// Wait up to 1m, or --wait=DURATION, until all reporters have applied the change; otherwise exit with 78
    #[arg(long, value_name = "DURATION", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "1m", value_parser = duration::parse)]
    wait: Option<Duration>,
    /// With --wait, only warn of reporters that are gone
    #[arg(long, requires = "wait", hide_short_help = true)]
    ignore_gone: bool,
}

impl WaitArgs {
    fn is_set(&self) -> bool {
        self.wait.is_some()
    }

    /// Refuses `--wait 30s`, because `put` would store the duration as the value.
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
        if !self.is_set() {
            return Ok(());
        }
        let mut keys = Vec::from_iter(keys);
        keys.sort_unstable();
        self.wait(client, &Scope::Keys(keys), revision).await
    }

    /// With `--wait`, waits until the reporters of `prefix` have its current settings.
    pub(crate) async fn for_prefix(&self, client: &Client, prefix: &[u8]) -> Result<(), Error> {
        self.wait(client, &Scope::Prefix(Bytes::copy_from_slice(prefix)), None).await
    }

    async fn wait(
        &self,
        client: &Client,
        scope: &Scope,
        revision: Option<i64>,
    ) -> Result<(), Error> {
        let Some(limit) = self.wait else { return Ok(()) };
        let stored = match revision {
            Some(revision) => format!("the change is stored as revision {revision}"),
            None => "the settings are stored".to_owned(),
        };
        // Fix the target now, or a slow reporter would never catch up with a busy prefix.
        let revision = if revision.is_some() { revision } else { scope.revision(client).await };
        let failure = |reason: String, hint: String| Error::NotApplied {
            text: format!("{stored}, but {reason}"),
            hint,
        };
        let survey = Box::pin(until_settled(client, scope, revision, limit)).await.map_err(|error| {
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
            others.iter().for_each(|row| eprintln!("Warning: {}", describe(row)));
            eprintln!("Applied by {}", counted(current, "reporter"));
            return Ok(());
        }
        let mut lines = Vec::from_iter(others.iter().map(|row| format!("  {}", describe(row))));
        if let Some(gone) = others.iter().find(|row| row.status == Status::Gone) {
            let prefix = shell_word(&gone.report.prefix);
            lines.push(format!(
                "To forget those that are gone: quoratectl rollout {prefix} --forget-gone"
            ));
        }
        let all = counted(survey.rows.len(), "reporter");
        Err(failure(format!("not applied by {} of {all}", others.len()), lines.join("\n")))
    }
}

/// Adds to the error of a wait how to take back `revision`, which has changed `keys`.
pub(crate) fn offer_undo(mut error: Error, revision: i64, keys: &[Bytes]) -> Error {
    if let Error::NotApplied { hint, .. } = &mut error {
        // With the prefix, it also works after a compaction, and for a user who may read no other keys.
        let prefix = shell_word(common_prefix(keys));
        *hint += &format!("\nTo undo: quoratectl undo {revision} --prefix={prefix}");
    }
    error
}

fn describe(row: &Row) -> String {
    let line = format!("{}: {}", readable(row.report.name.as_bytes()), name_of(row.status));
    // The error of a reporter that is behind belongs to an earlier change.
    match row.error() {
        error if error.is_empty() || row.status == Status::Behind => line,
        error => format!("{line}: {error}"),
    }
}

/// Reads the reports until no reporter is behind, or `limit` has passed, and shows the progress.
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
                Ok(survey) if survey.count(Status::Behind) > 0 => {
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
