//! Takes each update through its steps: the turn, the guard against an empty state, the check, the switch, the command,
//! and the report. If the command finally fails in a turn, the machine goes back to the files of its last success.

use std::ffi::OsString;
use std::future::pending;
use std::io::Write;
use std::path::Path;
use std::pin::pin;
use std::time::{Duration, Instant};

use quorate_client::rollout::Version;
use serde_json::json;
use tokio::time::{sleep_until, timeout};

use super::args::SyncArgs;
use super::command::Failure;
use super::directory::Directory;
use super::drift::DriftCheck;
use super::files::Files;
use super::generation::{self, Label};
use super::guard::{Guard, Objection};
use super::inventory::Inventory;
use super::proof::{self, Proof, Standing};
use super::provenance::Provenance;
use super::rejection::Rejection;
use super::report::{LEAVE_TIMEOUT, Reports, Sequel};
use super::retry::Retry;
use super::source::{Keys, Source, Update};
use super::start::{Chooser, Origin, Start};
use super::turn::{Request, TurnTaker};
use crate::client::{Client, now};
use crate::error::Error;
use crate::terminal::paint::{counted, readable};

/// A warning is printed if a command runs longer than this, because it delays the next revision.
const COMMAND_PATIENCE: Duration = Duration::from_secs(10);

/// A rejection is final, and so fails a wait, once this many attempts in a row have failed.
const FAILURES_MAX: u32 = 3;

/// Why the directory stays at its revision.
enum Refusal {
    Guard(Objection),
    Check(Failure),
}

/// What ends a wait of the loop.
enum Event {
    Update(Update),
    /// The last update may be applied now.
    Turn,
    Timer,
}

/// The files with which the command has last succeeded.
struct Success {
    files: Files,
    proof: Proof,
    label: Label,
    version: Version,
    provenance: Provenance,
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
    /// Whether the last update was made from the files in the directory.
    is_inherited: bool,
    /// Whether an earlier process has run the check and the command for the last update.
    is_proven: bool,
    /// Whether the last update has the files of an earlier process's last success.
    is_last_success: bool,
    /// Only with `--max-parallel`.
    last_success: Option<Success>,
    /// Whether a turn has published other files since that success.
    is_on_trial: bool,
    /// Set while the last update has files from which the machine has gone back.
    rejection: Option<Rejection>,
    /// The version of the published files.
    published: Version,
    /// The revision for which the command has yet to run.
    unannounced: Option<i64>,
    inventory: Inventory,
    /// Why the directory lacks the last update.
    refusal: Option<Failure>,
    /// Why the last run of the command has failed.
    command_failure: Option<Failure>,
    /// How many runs of the command in a row have failed.
    command_failures: u32,
    /// A key that the last update has written, but that has no file.
    skipped: Option<Failure>,
    /// How many attempts in a row at the last update have failed and called for a retry.
    failures: u32,
}

/// A running `sync`.
pub(super) struct Syncer<'a> {
    pub(super) args: &'a SyncArgs,
    pub(super) client: &'a Client,
    pub(super) prefix: &'a [u8],
    pub(super) source: Source<'a>,
    pub(super) files: Files,
    pub(super) directory: Directory,
    pub(super) progress: Progress,
    pub(super) provenance: Provenance,
    pub(super) reports: Option<Reports>,
    pub(super) turns: Option<TurnTaker>,
    pub(super) is_json: bool,
    pub(super) out: &'a mut dyn Write,
}

impl Syncer<'_> {
    /// Publishes the current revision, or with `--max-parallel` the last proven one, and runs the command.
    pub(super) async fn once(&mut self) -> Result<(), Error> {
        if self.args.max_parallel.is_none() {
            self.apply(self.source.current().await?);
        } else if self.apply_start().await? != Origin::Newest {
            eprintln!(
                "The newest settings are left out, because no rollout has proven them yet. `quoratectl rollout PREFIX \
                 --all-at-once` overrules that."
            );
        }
        match self.publish().await? {
            Err(Refusal::Guard(Objection::Empty(error) | Objection::Unavailable(error))) => {
                Err(error)
            }
            Err(Refusal::Check(failure)) => Err(failure.error),
            // Without a command, nothing is proven, and a `sync` that follows has to run its own.
            Ok(()) if self.progress.is_proven || self.args.command.is_empty() => Ok(()),
            Ok(()) => self.run_command(self.progress.label.revision).await?.map_err(|it| it.error),
        }
    }

    /// Publishes one update after another. Returns only on an error.
    pub(super) async fn follow(&mut self) -> Result<(), Error> {
        let mut retry =
            if self.turns.is_some() { Box::pin(self.start()).await? } else { Retry::NONE };
        let mut drift_check = DriftCheck::new();
        loop {
            let wake_at = retry.at.into_iter().fold(drift_check.due_at(), Instant::min);
            let event = self.next(wake_at).await?;
            // The check comes first, because the next revision shares the unchanged files.
            let needs_reload = drift_check.run(&mut self.directory, &self.files)?;
            if needs_reload {
                self.progress.unannounced = self.directory.label().map(|label| label.revision);
            }
            let is_due = needs_reload || retry.at.is_some_and(|time| time <= now());
            let has_turn = matches!(event, Event::Turn);
            match event {
                Event::Update(update) => {
                    self.apply(update);
                    retry.reset_pause();
                }
                Event::Timer if !is_due => continue,
                Event::Timer | Event::Turn => {}
            }
            let is_over = |it: &mut Rejection| has_turn || it.proof != Proof::of(&self.files);
            if let Some(rejection) = self.progress.rejection.take_if(is_over) {
                Rejection::delete(self.directory.store())?;
                if let Some(reports) = self.reports.as_mut().filter(|_| has_turn) {
                    reports.report(
                        &self.progress.inventory,
                        Some(&rejection.cause()),
                        Sequel::Retry,
                    );
                }
                retry.reset_pause();
            }
            retry = match self.needs_turn() && !has_turn {
                true => self.await_turn(retry, is_due).await?,
                false => retry.after_attempt(self.advance().await?),
            };
            // Yield to the runtime. During a backlog this loop might otherwise never suspend, and would starve signal
            // handling and the connection.
            tokio::task::yield_now().await;
        }
    }

    /// Applies the last proven settings, without a turn. Newer ones follow after a success or a final failure.
    async fn start(&mut self) -> Result<Retry, Error> {
        let origin = self.apply_start().await?;
        let mut retry = Retry::NONE.after_attempt(self.advance().await?);
        while let Some(time) = retry.at.filter(|_| self.is_retrying()) {
            sleep_until(time.into()).await;
            retry = retry.after_attempt(self.advance().await?);
        }
        match origin {
            // The settings have changed since the machine has gone back, if it has.
            Origin::Newest => Rejection::delete(self.directory.store())?,
            _ => self.progress.rejection = Rejection::read(self.directory.store()),
        }
        Ok(retry)
    }

    /// Makes the settings with which `--max-parallel` starts the last update.
    async fn apply_start(&mut self) -> Result<Origin, Error> {
        self.directory.return_to_kept()?;
        let chooser = Chooser {
            client: self.client,
            prefix: self.prefix,
            directory: &self.directory,
            files: &self.files,
            is_once: self.args.once,
        };
        let Start { update, origin, is_proven, is_last_success } = match &mut self.turns {
            Some(turns) => Box::pin(chooser.with_turns(&mut self.source, turns)).await?,
            None => Box::pin(chooser.without_turns(&self.source)).await?,
        };
        self.apply(update);
        self.progress.is_inherited = origin == Origin::Directory;
        self.progress.is_proven = is_proven;
        self.progress.is_last_success = is_last_success;
        Ok(origin)
    }

    fn needs_turn(&self) -> bool {
        self.turns.is_some() && !(self.directory.has_published() && self.files.changed().is_empty())
    }

    /// Asks for a turn for the last update. If a run of the command for the published files `is_due`, does that first.
    async fn await_turn(&mut self, mut retry: Retry, is_due: bool) -> Result<Retry, Error> {
        let reruns = is_due && self.progress.unannounced.is_some();
        if reruns {
            // A turn that came now could not be used.
            self.turns.iter_mut().for_each(TurnTaker::withdraw);
            self.announce().await?;
            if self.sequel(self.progress.command_failures) == Sequel::Stay {
                Box::pin(self.go_back()).await?;
            }
            retry = retry.after_attempt(self.progress.unannounced.is_some());
        } else if is_due {
            retry.at = None;
        }
        if self.progress.rejection.is_some() {
            self.report(Sequel::Revert);
            return Ok(retry);
        }
        let sequel = self.sequel(self.progress.command_failures);
        let turns = self.turns.as_mut().expect("only a machine with turns needs one");
        if reruns {
            turns.conclude(self.progress.published, self.progress.command_failure.as_ref(), sequel);
        }
        // A machine that has failed gets changes first. So one that has only stumbled after a repair must not ask yet.
        match sequel == Sequel::Retry && !turns.is_on_trial() {
            true => turns.withdraw(),
            false => turns.request(Request::Change(self.progress.inventory.version())),
        }
        Ok(retry)
    }

    /// Takes the last update through the steps that it still lacks. Returns whether one of them should be retried.
    async fn advance(&mut self) -> Result<bool, Error> {
        self.turns.iter_mut().for_each(TurnTaker::withdraw);
        let is_first = !self.directory.has_published();
        let (refusal, needs_retry) = match self.publish().await? {
            Ok(()) => (None, false),
            Err(Refusal::Guard(Objection::Empty(error))) => (Some(error.into()), false),
            Err(Refusal::Guard(Objection::Unavailable(error))) => (Some(error.into()), true),
            Err(Refusal::Check(failure)) => (Some(failure), self.args.is_latest()),
        };
        if let Some(Failure { error, .. }) = &refusal {
            eprintln!("Warning: keeping the files: {error}");
        }
        self.progress.refusal = refusal;
        self.announce().await?;
        let has_failed = needs_retry || self.progress.unannounced.is_some();
        self.progress.failures =
            if has_failed { self.progress.failures.saturating_add(1) } else { 0 };
        let mut sequel = self.sequel(self.progress.failures);
        if sequel == Sequel::Stay {
            sequel = Box::pin(self.go_back()).await?;
        }
        self.report(sequel);
        if is_first {
            self.directory.add_spare(&self.files)?;
        }
        Ok(needs_retry || self.progress.unannounced.is_some())
    }

    /// If the command has failed in a trial, returns to the files of the last success, and runs it with these.
    async fn go_back(&mut self) -> Result<Sequel, Error> {
        let Progress {
            command_failure: Some(failure),
            last_success: Some(_),
            is_on_trial: true,
            ..
        } = &self.progress
        else {
            return Ok(Sequel::Stay);
        };
        // A later update that the directory does not have yet still gets its chance.
        let has_last_update = self.files.changed().is_empty();
        let rejection = has_last_update.then(|| Rejection::new(Proof::of(&self.files), failure));
        if let Some(rejection) = &rejection {
            rejection.write(self.directory.store())?;
            // A wait ends with the final report, and should be able to say whether the service is back.
            self.report(Sequel::Retry);
            self.progress.failures = 0;
        }
        self.progress.unannounced = self.restore_last_success()?;
        self.progress.command_failures = 0;
        self.announce().await?;
        self.progress.rejection = rejection;
        Ok(if has_last_update { Sequel::Revert } else { Sequel::Stay })
    }

    /// Switches from the files of a trial to those of the last success. Returns their revision; `None` without these.
    fn restore_last_success(&mut self) -> Result<Option<i64>, Error> {
        let Progress { last_success: Some(success), is_on_trial: true, .. } = &self.progress else {
            return Ok(None);
        };
        let Success { label, version, provenance, .. } = *success;
        eprintln!("Warning: going back to the files of revision {}", label.revision);
        let newest = self.files.clone();
        self.files.assign(&success.files);
        let changed = self.files.changed().len();
        if let Some(staged) = self.directory.stage(label, &self.files)? {
            self.directory.switch(staged, &mut self.files)?;
        }
        self.files.assign(&newest);
        self.provenance.set(provenance, self.directory.store())?;
        self.progress.published = version;
        self.progress.is_on_trial = false;
        self.print_switch(label.revision, changed, "restored")?;
        Ok(Some(label.revision))
    }

    /// Whether the last of that many `failures` in a row is final. In a turn a hang is, because all others wait.
    fn sequel(&self, failures: u32) -> Sequel {
        let Progress { refusal, command_failure, .. } = &self.progress;
        let has_hung = refusal.iter().chain(command_failure).any(Failure::is_timeout);
        let is_retrying =
            (1..FAILURES_MAX).contains(&failures) && !(has_hung && self.turns.is_some());
        if is_retrying { Sequel::Retry } else { Sequel::Stay }
    }

    fn is_retrying(&self) -> bool {
        self.sequel(self.progress.failures) == Sequel::Retry
    }

    /// Passes on the outcome of the last update.
    fn report(&mut self, sequel: Sequel) {
        let Progress { inventory, refusal, command_failure, skipped, is_inherited, .. } =
            &self.progress;
        // Name the revision that the reports show, unless the keys of the files are unknown.
        let label = self.directory.label().unwrap_or_default();
        let revision =
            Some(self.progress.published.revision).filter(|it| *it > 0).unwrap_or(label.revision);
        let reverted = self
            .progress
            .rejection
            .as_ref()
            .map(|it| it.failure(revision, command_failure.is_some()));
        debug_assert_eq!(reverted.is_some(), sequel == Sequel::Revert);
        let failure = reverted.as_ref().or(refusal.as_ref()).or(command_failure.as_ref());
        // If the cluster was restored after this update was read, the next update replaces it.
        if inventory.incarnation.zip(self.source.incarnation()).is_some_and(|(old, new)| old != new)
        {
            return;
        }
        // A skipped key does not keep the turn, because the command has accepted the files without it.
        if let Some(turns) = &mut self.turns {
            turns.conclude(inventory.version(), failure, sequel);
            if sequel == Sequel::Revert {
                turns.request(Request::Retry(inventory.version()));
            }
        }
        if let Some(reports) = self.reports.as_mut().filter(|_| !is_inherited) {
            reports.report(inventory, failure.or(skipped.as_ref()), sequel);
        }
    }

    /// Reports that `sync` exits, and why if `error` is the cause. An orderly stop first ends a trial. It does not run the
    /// command, which could start a service that is being stopped. The next start does.
    pub(super) async fn close(mut self, error: Option<&Error>) {
        let warn =
            |error: &Error| eprintln!("Warning: cannot go back to the earlier files: {error}");
        let is_orderly = error.is_none() && self.restore_last_success().inspect_err(warn).is_ok();
        if let Some(turns) = self.turns {
            // A turn that remains after a success stops the rollout, so wait as long as for leaving.
            timeout(LEAVE_TIMEOUT, turns.close(is_orderly && self.args.leave)).await.ok();
        }
        if let Some(reports) = self.reports {
            reports.close(self.progress.inventory.version(), error, self.args.leave).await;
        }
    }

    /// Waits until there is an update or a turn or it is `wake_at`, and the directory can accept a revision. Meanwhile,
    /// expires the generations whose grace period is over.
    async fn next(&mut self, wake_at: Instant) -> Result<Event, Error> {
        let turn = async {
            let Some(turns) = &mut self.turns else { return pending().await };
            turns.granted().await;
        };
        let mut event = Box::pin(async {
            tokio::select! {
                // A busy prefix always has an update, which would replace the request for a turn.
                biased;
                () = turn => Ok(Event::Turn),
                update = self.source.next(&self.files, wake_at) => Ok(update?.map_or(Event::Timer, Event::Update)),
            }
        });
        while let Some(expiry) = self.directory.next_expiry() {
            tokio::select! {
                biased;
                () = sleep_until(expiry.into()) => self.directory.expire(&self.files)?,
                event = &mut event, if !self.directory.is_full(&self.files) => return event,
            }
        }
        event.await
    }

    fn apply(&mut self, update: Update) {
        let is_watched = matches!(update.keys, Keys::Changed(_));
        self.progress.label = update.label;
        // In a turn, a busy prefix must not keep a failure from becoming final, or no wait would end.
        if self.turns.is_none() || !self.is_retrying() {
            self.progress.failures = 0;
        }
        self.progress.is_inherited = false;
        self.progress.is_proven = false;
        self.progress.is_last_success = false;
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
        if let Some(objection) = Box::pin(self.guard_files()).await? {
            return Ok(Err(Refusal::Guard(objection)));
        }
        let label @ Label { revision, .. } = self.progress.label;
        let is_first = !self.directory.has_published();
        let changed = self.files.changed().len();
        let is_new = is_first || changed > 0;
        let is_unproven = is_new && !self.progress.is_proven;
        if let Some(staged) = self.directory.stage(label, &self.files)? {
            if is_unproven {
                if let Err(error) = self.check(revision, &staged.path).await {
                    generation::delete(&staged.path)?;
                    return Ok(Err(Refusal::Check(error)));
                }
                self.prepare_switch()?;
            }
            self.directory.switch(staged, &mut self.files)?;
        }
        if !self.progress.is_inherited {
            let provenance = Provenance {
                incarnation: self.progress.inventory.incarnation,
                lacks_settings: !self.progress.inventory.has_settings(&self.files),
                is_orphaned: false,
            };
            self.provenance.set(provenance, self.directory.store())?;
        }
        self.progress.published = self.progress.inventory.version();
        self.progress.is_continuous = true;
        if std::mem::take(&mut self.progress.is_last_success) {
            self.note_success();
        }
        if std::mem::take(&mut self.progress.is_forced) || is_new {
            self.progress.unannounced = (!self.progress.is_proven).then_some(revision);
            self.print_switch(revision, changed, if is_first { "written" } else { "changed" })?;
        }
        Ok(Ok(()))
    }

    /// Records that the service is about to see files for which the command has to run.
    fn prepare_switch(&mut self) -> Result<(), Error> {
        if self.turns.as_ref().is_some_and(TurnTaker::is_on_trial) {
            let last_success = self.progress.last_success.as_ref().map(|success| success.proof);
            if !self.progress.is_on_trial {
                self.directory.begin_trial(last_success)?;
            }
            self.progress.is_on_trial = last_success != Some(Proof::of(&self.files));
        } else if self.progress.is_last_success {
            proof::revoke(self.directory.store())?;
        } else {
            self.directory.set_standing(&Standing::Unknown)?;
        }
        Ok(())
    }

    /// Makes the published files those of the last success, and returns their proof.
    fn note_success(&mut self) -> Proof {
        let files = self.files.as_published().into_owned();
        let proof = Proof::of(&files);
        let label = self.directory.label().unwrap_or_default();
        let version = self.progress.published;
        self.progress.last_success =
            Some(Success { files, proof, label, version, provenance: self.provenance });
        self.progress.is_on_trial = false;
        proof
    }

    fn print_switch(&mut self, revision: i64, changed: usize, verb: &str) -> Result<(), Error> {
        if self.is_json {
            writeln!(self.out, "{}", json!({ "revision": revision, "changed": changed }))?;
        } else {
            writeln!(self.out, "Revision {revision}: {} {verb}", counted(changed, "file"))?;
        }
        Ok(self.out.flush()?)
    }

    async fn guard_files(&mut self) -> Result<Option<Objection>, Error> {
        if self.progress.is_continuous || self.progress.is_inherited || self.args.allow_empty {
            return Ok(None);
        }
        let guard = Guard {
            prefix: &self.args.prefix,
            source: &self.source,
            directory: &self.directory,
            label: self.progress.label,
            files: &self.files,
            inventory: &self.progress.inventory,
        };
        guard.check(&mut self.provenance).await
    }

    async fn check(&self, revision: i64, staged: &Path) -> Result<(), Failure> {
        let Some(check) = &self.args.check else { return Ok(()) };
        let words = ["/bin/sh".into(), "-c".into(), check.clone()];
        self.run(&words, revision, staged).await.map_err(|failure| failure.of("check", revision))
    }

    /// Runs the command if it is due. With `--latest`, it stays due until it succeeds.
    async fn announce(&mut self) -> Result<(), Error> {
        let Some(revision) = self.progress.unannounced.take() else { return Ok(()) };
        let result = self.run_command(revision).await?;
        self.progress.command_failure = result.err().map(|failure| failure.of("command", revision));
        let Some(Failure { error, .. }) = &self.progress.command_failure else {
            self.progress.command_failures = 0;
            return Ok(());
        };
        let is_retried = self.args.is_latest() && !self.progress.is_on_trial;
        let sequel = if is_retried { "; it will be retried" } else { "" };
        eprintln!("Warning: {error}{sequel}");
        self.progress.command_failures = self.progress.command_failures.saturating_add(1);
        self.progress.unannounced = self.args.is_latest().then_some(revision);
        Ok(())
    }

    /// Runs the command for the published files. The outer error is fatal.
    async fn run_command(&mut self, revision: i64) -> Result<Result<(), Failure>, Error> {
        proof::revoke(self.directory.store())?;
        let result = self.run(&self.args.command, revision, self.directory.path()).await;
        if result.is_ok() && self.args.max_parallel.is_some() {
            let proof = self.note_success();
            self.directory.set_standing(&Standing::Succeeded(proof))?;
        }
        Ok(result)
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
