//! Takes each update through its steps: the guard against an empty state, the check, the switch, the command, and the
//! report.

use std::ffi::OsString;
use std::io::Write;
use std::path::Path;
use std::pin::pin;
use std::time::{Duration, Instant};

use quorate_client::rollout::{Reporter, Version};
use serde_json::json;
use tokio::time::{sleep_until, timeout};

use super::args::SyncArgs;
use super::command::Failure;
use super::directory::Directory;
use super::drift::DriftCheck;
use super::files::Files;
use super::generation::{self, Label};
use super::inventory::Inventory;
use super::provenance::Provenance;
use super::source::{Keys, Source, Update};
use crate::client::now;
use crate::error::Error;
use crate::terminal::paint::{counted, readable};

/// A warning is printed if a command runs longer than this, because it delays the next revision.
const COMMAND_PATIENCE: Duration = Duration::from_secs(10);

/// The pause before a retry doubles from the minimum to the maximum. A new revision ends it.
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(1);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);

/// An exit waits this long for the last report.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// With `--leave`, it waits long enough for an election, because a report that remains fails all later waits.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// A rejection is final, and so fails a wait, once this many attempts in a row have failed.
const FAILURES_MAX: u32 = 3;

/// Why the directory stays at its revision.
enum Refusal {
    /// The prefix has no settings, and the cluster's history does not show that the files' keys were deleted.
    Empty(Error),
    /// The prefix has no settings, and that history could not be read.
    Unavailable(Error),
    /// The check failed.
    Check(Failure),
}

/// How far the directory and the command have followed the updates.
#[derive(Default)]
pub(super) struct Progress {
    /// The label of the last update.
    label: Label,
    /// Whether all updates since the last switch came from the watch, and so continue the history of the files.
    is_continuous: bool,
    /// Whether the last update runs the command even if no file changes.
    is_forced: bool,
    /// The revision for which the command has yet to run.
    unannounced: Option<i64>,
    inventory: Inventory,
    /// Why the directory lacks the last update.
    refusal: Option<Failure>,
    /// Why the last run of the command has failed.
    command_failure: Option<Failure>,
    /// A key that the last update has written, but that has no file.
    skipped: Option<Failure>,
    /// How many attempts in a row at the last update have failed and called for a retry.
    failures: u32,
    reported: Option<Reported>,
}

/// What tells one report from another. It lacks the output of a command, which may have a time or a temporary path, or
/// each retry would add a revision.
#[derive(PartialEq)]
struct Reported {
    version: Version,
    incarnation: Option<u64>,
    error: Option<String>,
    is_retrying: bool,
}

/// A running `sync`.
pub(super) struct Syncer<'a> {
    pub(super) args: &'a SyncArgs,
    pub(super) source: Source<'a>,
    pub(super) files: Files,
    pub(super) directory: Directory,
    pub(super) progress: Progress,
    pub(super) provenance: Provenance,
    pub(super) reporter: Option<Reporter>,
    pub(super) is_json: bool,
    pub(super) out: &'a mut dyn Write,
}

impl Syncer<'_> {
    /// Publishes the current revision, and runs the command.
    pub(super) async fn once(&mut self) -> Result<(), Error> {
        let update = self.source.current().await?;
        self.apply(update);
        match self.publish().await? {
            Err(Refusal::Empty(error) | Refusal::Unavailable(error)) => Err(error),
            Err(Refusal::Check(failure)) => Err(failure.error),
            Ok(()) => {
                let revision = self.progress.label.revision;
                self.run(&self.args.command, revision, self.directory.path())
                    .await
                    .map_err(|it| it.error)
            }
        }
    }

    /// Publishes one update after another. Returns only on an error.
    pub(super) async fn follow(&mut self) -> Result<(), Error> {
        let mut drift_check = DriftCheck::new();
        let mut retry_at: Option<Instant> = None;
        let mut pause = RETRY_PAUSE_MIN;
        loop {
            let wake_at = retry_at.into_iter().fold(drift_check.due_at(), Instant::min);
            let update = self.next(wake_at).await?;
            // The check comes first, because the next revision shares the unchanged files.
            let needs_reload = drift_check.run(&mut self.directory, &self.files)?;
            if needs_reload {
                self.progress.unannounced = self.directory.revision();
            }
            if let Some(update) = update {
                self.apply(update);
                pause = RETRY_PAUSE_MIN;
            } else if !needs_reload && retry_at.is_none_or(|time| now() < time) {
                continue;
            }
            retry_at = self.advance().await?.then(|| now() + pause);
            pause = retry_at.map_or(RETRY_PAUSE_MIN, |_| RETRY_PAUSE_MAX.min(pause * 2));
            // Yield to the runtime. During a backlog this loop might otherwise never suspend, and would starve signal
            // handling and the connection.
            tokio::task::yield_now().await;
        }
    }

    /// Takes the last update through the steps that it still lacks. Returns whether one of them should be retried.
    async fn advance(&mut self) -> Result<bool, Error> {
        let is_first = !self.directory.has_published();
        let (refusal, needs_retry) = match self.publish().await? {
            Ok(()) => (None, false),
            Err(Refusal::Empty(error)) => (Some(error.into()), false),
            Err(Refusal::Unavailable(error)) => (Some(error.into()), true),
            Err(Refusal::Check(failure)) => (Some(failure), self.args.is_latest()),
        };
        if let Some(Failure { error, .. }) = &refusal {
            eprintln!("Warning: keeping the files: {error}");
        }
        self.progress.refusal = refusal;
        self.announce().await;
        let needs_retry = needs_retry || self.progress.unannounced.is_some();
        self.progress.failures =
            if needs_retry { self.progress.failures.saturating_add(1) } else { 0 };
        self.report();
        if is_first {
            self.directory.add_spare(&self.files)?;
        }
        Ok(needs_retry)
    }

    /// Hands the outcome of the last update to the reporter, which writes it in the background.
    fn report(&mut self) {
        let Some(reporter) = &self.reporter else { return };
        let Progress { inventory, refusal, command_failure, skipped, failures, reported, .. } =
            &mut self.progress;
        let incarnation = inventory.incarnation;
        // The cluster was restored after this update was read. The next update replaces it.
        if incarnation.zip(self.source.incarnation()).is_some_and(|(old, new)| old != new) {
            return;
        }
        let version = inventory.version();
        let failure = refusal.as_ref().or(command_failure.as_ref()).or(skipped.as_ref());
        let error = failure.map(|failure| failure.error.to_string());
        let is_retrying = (1..FAILURES_MAX).contains(failures);
        if reported.replace(Reported { version, incarnation, error, is_retrying }) == *reported {
            return;
        }
        let reason = match failure {
            None => return reporter.applied(version),
            Some(Failure { error, output }) if output.is_empty() => error.to_string(),
            Some(Failure { error, output }) => format!("{error}: {output}"),
        };
        if is_retrying {
            reporter.retrying(version, reason);
        } else {
            reporter.rejected(version, reason);
        }
    }

    /// Reports that `sync` exits, and why if `error` is the cause.
    pub(super) async fn close(self, error: Option<&Error>) {
        let Some(reporter) = self.reporter else { return };
        if let Some(error) = error {
            reporter.rejected(self.progress.inventory.version(), error);
        }
        if error.is_some() || !self.args.leave {
            // Otherwise the lease expires.
            timeout(CLOSE_TIMEOUT, reporter.close()).await.ok();
            return;
        }
        let error = match timeout(LEAVE_TIMEOUT, reporter.leave()).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.into(),
            Err(_) => Error::Deadline,
        };
        eprintln!("Warning: the report may remain, and then counts as gone: {error}");
    }

    /// Waits until there is an update or it is `wake_at`, and the directory can accept a revision. Meanwhile,
    /// expires the generations whose grace period is over.
    async fn next(&mut self, wake_at: Instant) -> Result<Option<Update>, Error> {
        let mut update = Box::pin(self.source.next(&self.files, wake_at));
        while let Some(expiry) = self.directory.next_expiry() {
            tokio::select! {
                biased;
                () = sleep_until(expiry.into()) => self.directory.expire(&self.files)?,
                update = &mut update, if !self.directory.is_full(&self.files) => return update,
            }
        }
        update.await
    }

    fn apply(&mut self, update: Update) {
        let is_watched = matches!(update.keys, Keys::Changed(_));
        self.progress.label = update.label;
        self.progress.failures = 0;
        self.progress.is_continuous &= is_watched;
        self.progress.is_forced = is_watched && !self.args.is_latest();
        self.progress.inventory.apply(&update);
        let skipped = match update.keys {
            Keys::All { keys, .. } => {
                self.files.replace(keys.into_iter().map(|(key, kv)| (key, kv.value)).collect())
            }
            Keys::Changed(changes) => {
                self.files.apply(changes.into_iter().map(|(key, kv)| (key, kv.map(|kv| kv.value))))
            }
        };
        self.progress.skipped = None;
        for (key, reason) in skipped {
            let text = format!("skipping the key {}: {reason}", readable(&key));
            eprintln!("Warning: {text}");
            // Older keys do not count, or one of them would fail the waits for all later changes.
            self.progress.skipped = is_watched.then(|| Error::General(text).into());
        }
    }

    /// Switches the directory to the last update, unless it is there already. The outer error is fatal.
    async fn publish(&mut self) -> Result<Result<(), Refusal>, Error> {
        if let Some(refusal) = Box::pin(self.guard_files()).await? {
            return Ok(Err(refusal));
        }
        let label @ Label { revision, .. } = self.progress.label;
        let is_first = !self.directory.has_published();
        let changed = self.files.changed().len();
        let is_new = is_first || changed > 0;
        if let Some(staged) = self.directory.stage(label, &self.files)? {
            if is_new && let Err(error) = self.check(revision, &staged.path).await {
                generation::delete(&staged.path)?;
                return Ok(Err(Refusal::Check(error)));
            }
            self.directory.switch(staged, &mut self.files)?;
        }
        let provenance = Provenance {
            incarnation: self.progress.inventory.incarnation,
            lacks_settings: !self.has_settings(),
            is_orphaned: false,
        };
        self.provenance.set(provenance, self.directory.store())?;
        self.progress.is_continuous = true;
        if std::mem::take(&mut self.progress.is_forced) || is_new {
            self.progress.unannounced = Some(revision);
            if self.is_json {
                writeln!(self.out, "{}", json!({ "revision": revision, "changed": changed }))?;
            } else {
                let verb = if is_first { "written" } else { "changed" };
                writeln!(self.out, "Revision {revision}: {} {verb}", counted(changed, "file"))?;
            }
            self.out.flush()?;
        }
        Ok(Ok(()))
    }

    fn has_settings(&self) -> bool {
        self.progress.inventory.settings().any(|key| self.files.accepts(key))
    }

    /// Refuses to replace files by a state without settings, unless that state follows from theirs.
    async fn guard_files(&mut self) -> Result<Option<Refusal>, Error> {
        let Provenance { incarnation, lacks_settings, is_orphaned } = self.provenance;
        let has_content = if lacks_settings { self.files.len() > 0 } else { self.has_settings() };
        if has_content || self.progress.is_continuous || self.args.allow_empty {
            return Ok(None);
        }
        let Some((label, paths)) = self.directory.published()? else { return Ok(None) };
        let is_same_source = label.source == self.progress.label.source;
        let incarnations = incarnation.zip(self.progress.inventory.incarnation);
        let is_formed_again = incarnations.is_some_and(|(old, new)| old != new);
        let reason = if label.source.is_some() && !is_same_source {
            "the files come from another cluster or prefix"
        } else if label.revision > self.progress.label.revision {
            "the cluster is at an earlier revision than the files"
        } else {
            // A cluster that has lost its data can have its former id, so look for the files in its history.
            match self.source.past(label.revision).await {
                Ok(Some(keys)) if !is_orphaned && self.files.stem_from(keys.values(), &paths) => {
                    return Ok(None);
                }
                Ok(None) if is_same_source && !is_orphaned && !is_formed_again => return Ok(None),
                Ok(_) => "the cluster's history does not have the files",
                Err(error) => return Ok(Some(Refusal::Unavailable(error))),
            }
        };
        if is_same_source {
            self.provenance
                .set(Provenance { is_orphaned: true, ..self.provenance }, self.directory.store())?;
        }
        let state = if self.files.len() == 0 { "is empty" } else { "has only keys with a lease" };
        Ok(Some(Refusal::Empty(Error::General(format!(
            "the prefix {} {state}, and {reason}. Check the prefix and the endpoints, or pass --allow-empty to \
             delete {} in {}",
            self.args.prefix.display(),
            counted(paths.len(), "file"),
            self.directory.path().display()
        )))))
    }

    async fn check(&self, revision: i64, staged: &Path) -> Result<(), Failure> {
        let Some(check) = &self.args.check else { return Ok(()) };
        let words = ["/bin/sh".into(), "-c".into(), check.clone()];
        self.run(&words, revision, staged).await.map_err(|failure| failure.of("check", revision))
    }

    /// Runs the command if it is due. With `--latest`, it stays due until it succeeds.
    async fn announce(&mut self) {
        let Some(revision) = self.progress.unannounced.take() else { return };
        let result = self.run(&self.args.command, revision, self.directory.path()).await;
        self.progress.command_failure = result.err().map(|failure| failure.of("command", revision));
        if let Some(Failure { error, .. }) = &self.progress.command_failure {
            let sequel = if self.args.is_latest() { "; it will be retried" } else { "" };
            eprintln!("Warning: {error}{sequel}");
            self.progress.unannounced = self.args.is_latest().then_some(revision);
        }
    }

    async fn run(
        &self,
        words: &[OsString],
        revision: i64,
        directory: &Path,
    ) -> Result<(), Failure> {
        let mut command = pin!(self.args.runner().run(words, revision, directory));
        if let Ok(result) = timeout(COMMAND_PATIENCE, &mut command).await {
            return result;
        }
        if !self.args.once {
            eprintln!("Warning: the command is still running; later revisions wait until it exits");
        }
        command.await
    }
}
