//! Takes each update through its steps: the guard against an empty state, the check, the switch, and the command.

use std::ffi::OsString;
use std::io::Write;
use std::path::Path;
use std::pin::pin;
use std::time::{Duration, Instant};

use serde_json::json;
use tokio::time::{sleep_until, timeout};

use super::args::SyncArgs;
use super::directory::Directory;
use super::files::Files;
use super::generation::{self, Label};
use super::source::{Keys, Source, Update};
use crate::client::now;
use crate::error::Error;
use crate::terminal::paint::{counted, readable};

/// A warning is printed if a command runs longer than this, because it delays the next revision.
const COMMAND_PATIENCE: Duration = Duration::from_secs(10);

/// The pause before a retry doubles from the minimum to the maximum. A new revision ends it.
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(1);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);

/// Why the directory stays at its revision.
enum Refusal {
    /// The prefix is empty, and the cluster's history does not show that the files' keys were deleted.
    Empty(Error),
    /// The prefix is empty, and that history could not be read.
    Unavailable(Error),
    /// The check failed.
    Check(Error),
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
}

/// A running `sync`.
pub(super) struct Syncer<'a> {
    pub(super) args: &'a SyncArgs,
    pub(super) source: Source<'a>,
    pub(super) files: Files,
    pub(super) directory: Directory,
    pub(super) progress: Progress,
    pub(super) is_json: bool,
    pub(super) out: &'a mut dyn Write,
}

impl Syncer<'_> {
    /// Publishes the current revision, and runs the command.
    pub(super) async fn once(&mut self) -> Result<(), Error> {
        let update = self.source.current().await?;
        self.apply(update);
        match self.publish().await? {
            Err(Refusal::Empty(error) | Refusal::Unavailable(error) | Refusal::Check(error)) => {
                Err(error)
            }
            Ok(()) => {
                self.run(&self.args.command, self.progress.label.revision, self.directory.path())
                    .await
            }
        }
    }

    /// Publishes one update after another. Returns only on an error.
    pub(super) async fn follow(&mut self) -> Result<(), Error> {
        let (mut retry_at, mut pause) = (None, RETRY_PAUSE_MIN);
        loop {
            if let Some(update) = self.next(retry_at).await? {
                self.apply(update);
                pause = RETRY_PAUSE_MIN;
            }
            let is_first = !self.directory.has_published();
            let mut needs_retry = false;
            if let Err(refusal) = self.publish().await? {
                let error;
                (error, needs_retry) = match refusal {
                    Refusal::Empty(error) => (error, false),
                    Refusal::Unavailable(error) => (error, true),
                    Refusal::Check(error) => (error, self.args.latest),
                };
                eprintln!("Warning: keeping the files: {error}");
            }
            self.announce().await;
            if is_first {
                self.directory.add_spare(&self.files)?;
            }
            retry_at = (needs_retry || self.progress.unannounced.is_some()).then(|| now() + pause);
            pause = RETRY_PAUSE_MAX.min(pause * 2);
            // Yield to the runtime. During a backlog this loop might otherwise never suspend, and would starve signal
            // handling and the connection.
            tokio::task::yield_now().await;
        }
    }

    /// Waits until there is an update or it is time to retry, and the directory can accept a revision. Meanwhile,
    /// expires the generations whose grace period is over.
    async fn next(&mut self, retry_at: Option<Instant>) -> Result<Option<Update>, Error> {
        let mut update = Box::pin(self.source.next(&self.files, retry_at));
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
        self.progress.is_continuous &= is_watched;
        self.progress.is_forced = is_watched && !self.args.latest;
        let skipped = match update.keys {
            Keys::All(keys) => self.files.replace(keys),
            Keys::Changed(changes) => self.files.apply(changes),
        };
        for (key, reason) in skipped {
            eprintln!("Warning: skipping the key {}: {reason}", readable(&key));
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

    /// Refuses to replace files by an empty state, unless that state follows from theirs.
    async fn guard_files(&self) -> Result<Option<Refusal>, Error> {
        if self.files.len() > 0 || self.progress.is_continuous || self.args.allow_empty {
            return Ok(None);
        }
        let Some((label, paths)) = self.directory.published()? else { return Ok(None) };
        let is_same_source = label.source == self.progress.label.source;
        let reason = if label.source.is_some() && !is_same_source {
            "the files come from another cluster or prefix"
        } else if label.revision > self.progress.label.revision {
            "the cluster is at an earlier revision than the files"
        } else {
            // A cluster that has lost its data can have its former id, so look for the files in its history.
            match self.source.past(label.revision).await {
                Ok(Some(keys)) if keys.keys().any(|key| self.files.is_among(key, &paths)) => {
                    return Ok(None);
                }
                Ok(None) if is_same_source => return Ok(None),
                Ok(_) => "the cluster's history does not have the files",
                Err(error) => return Ok(Some(Refusal::Unavailable(error))),
            }
        };
        Ok(Some(Refusal::Empty(Error::General(format!(
            "the prefix {} is empty, and {reason}. Check the prefix and the endpoints, or pass --allow-empty to \
             delete {} in {}",
            self.args.prefix.display(),
            counted(paths.len(), "file"),
            self.directory.path().display()
        )))))
    }

    async fn check(&self, revision: i64, staged: &Path) -> Result<(), Error> {
        let Some(check) = &self.args.check else { return Ok(()) };
        let words = ["/bin/sh".into(), "-c".into(), check.clone()];
        self.run(&words, revision, staged).await.map_err(|error| Error::Program {
            text: format!("the check failed at revision {revision}: {error}"),
            code: error.exit_code(),
        })
    }

    /// Runs the command if it is due. With `--latest`, it stays due until it succeeds.
    async fn announce(&mut self) {
        let Some(revision) = self.progress.unannounced.take() else { return };
        if let Err(error) = self.run(&self.args.command, revision, self.directory.path()).await {
            let sequel = if self.args.latest { "; it will be retried" } else { "" };
            eprintln!("Warning: the command failed at revision {revision}: {error}{sequel}");
            self.progress.unannounced = self.args.latest.then_some(revision);
        }
    }

    async fn run(&self, words: &[OsString], revision: i64, directory: &Path) -> Result<(), Error> {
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
