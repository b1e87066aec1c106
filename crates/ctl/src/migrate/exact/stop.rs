//! Waits until the operator has stopped the source of a sealed copy, and guards the seal meanwhile.

use std::cell::Cell;
use std::io::{self, IsTerminal};

use quorate_proto::quorate::operate::CopySeal;
use quorate_proto::quorate::operate::copy_change::Change;
use quorate_proto::quorate::operate::copy_state::Phase;
use tokio::time::{sleep, timeout};

use super::args::SwitchArgs;
use super::cluster::{Patience, RETRY_PAUSE};
use super::command::{Stage, StopCommand};
use super::confirmations::{Confirmations, PATIENCE};
use super::fence::Fences;
use super::note::Note;
use super::observers::{CHECK_PAUSE, Observer, Observers, Presence};
use super::sides::Sides;
use super::{members, users};
use crate::client::now;
use crate::error::Error;
use crate::keys::time::Time;
use crate::terminal;

/// If a majority of the source may have run for longer than this after the last check, the operator has to vouch for the
/// fence. It leaves time for a graceful stop of the member at `--from`.
const UNCHECKED_MS_MAX: u64 = 30_000;

/// The ways in which a fence fails.
pub(super) const DISARMED: &str = "the alarm that fenced the source was disarmed";
pub(super) const WRITTEN: &str = "the source has accepted a write despite its fence";

/// How the wait has ended.
pub(super) enum Outcome {
    Stopped,
    /// The source is no longer what the copy was sealed for, for this reason.
    Broken(String),
    /// Another command has opened the copy, or canceled the attempt.
    Superseded,
}

/// A switch whose copy is sealed.
pub(super) struct Sealed<'a> {
    pub(super) sides: &'a Sides,
    pub(super) args: &'a SwitchArgs,
    pub(super) fences: Fences,
    pub(super) attempt: u32,
    pub(super) seal: &'a CopySeal,
    pub(super) observers: &'a Observers,
    pub(super) command: &'a StopCommand<'a>,
    pub(super) confirmations: &'a Confirmations<'a>,
    /// When this run last knew that the fence had held. It is the time of day, because the monotonic clock stands still
    /// while a machine is suspended.
    pub(super) checked_at: Cell<Option<Time>>,
}

impl Sealed<'_> {
    /// Starts the operator's command, if there is one, and waits until no member of the source runs. If the seal
    /// `is_foreign`, which means that another run has made it, this run first repeats its checks and questions.
    pub(super) async fn wait_for_stop(&self, is_foreign: bool) -> Result<Outcome, Error> {
        self.sides.source.patience.set(Patience::RetrySilently);
        if is_foreign {
            if self.args.stop_command.is_some() {
                self.confirmations.collect(self.observers).await?;
            }
            if let Some(outcome) = self.check_earlier_seal().await? {
                return Ok(outcome);
            }
            // A question may have been open for long, and the source of a canceled switch must not be stopped.
            if self.is_superseded().await? {
                return Ok(Outcome::Superseded);
            }
        }
        self.checked_at.set(Some(Time::now()));
        self.stop_and_guard().await
    }

    /// Checks the source once. If that is impossible, the source may have accepted writes that the copy lacks.
    async fn check_earlier_seal(&self) -> Result<Option<Outcome>, Error> {
        let checked = async {
            self.require_access().await?;
            self.check_source().await.transpose()
        };
        let may_respond =
            |it: &Observer| !matches!(it.presence(), Presence::Stopping | Presence::Stopped);
        if self.observers.members.iter().any(may_respond)
            && let Some(outcome) = timeout(PATIENCE, checked).await.unwrap_or(Ok(None))?
        {
            return Ok(Some(outcome));
        }
        if self.checked_at.get().is_some() {
            return Ok(None);
        }
        match Note::of(self.seal) {
            Some(Note { checked_at, begins_stop: true }) => eprintln!(
                "Warning: the fence cannot be checked again. It held at {checked_at}, when an earlier run began to stop the source."
            ),
            note => self.require_confirmation(note.map(|note| note.checked_at)).await?,
        }
        Ok(None)
    }

    /// Fails unless the operator confirms that the fence has held after `checked_at`, or else after the seal.
    async fn require_confirmation(&self, checked_at: Option<Time>) -> Result<(), Error> {
        let since = checked_at.map_or("the seal".to_owned(), |time| time.to_string());
        let text = format!(
            "the source does not respond, and its fence is unchecked since {since}; if it was disarmed, the copy may lack \
             writes after revision {}",
            self.seal.revision
        );
        if self.args.confirm_fenced {
            eprintln!("Warning: {text}.");
            return Ok(());
        }
        if io::stdin().is_terminal() {
            eprintln!("Warning: {text}.");
            let ask = || terminal::agrees("Are you sure that the alarm was never disarmed?");
            if terminal::in_background(ask).await? {
                return Ok(());
            }
        }
        let hint = "Start the source again, so that the next run can check it. If you are sure that its alarm \
                    was never disarmed, pass --confirm-fenced instead.";
        Err(Error::Hinted { text, hint: hint.to_owned() })
    }

    /// Asks for a confirmation if this run had lost contact long before the source lost its majority, at `down_at`.
    async fn require_recent_check(&self, down_at: Time) -> Result<(), Error> {
        let checked_at = self.checked_at.get();
        let is_recent =
            checked_at.is_some_and(|it| down_at.unix_ms <= it.unix_ms + UNCHECKED_MS_MAX);
        if is_recent || self.args.stop_command.is_some() {
            return Ok(());
        }
        self.require_confirmation(checked_at).await
    }

    async fn stop_and_guard(&self) -> Result<Outcome, Error> {
        let names: Vec<&str> =
            self.observers.members.iter().map(|it| &it.member.name[..]).collect();
        eprintln!(
            "Stop all members of the source, and keep them from restarting: {}",
            names.join(", ")
        );
        self.command.start();
        let outcome = tokio::select! {
            biased;
            outcome = self.guard() => outcome,
            superseded = self.watch_copy() => superseded,
            stopped = self.until_stopped() => return stopped.map(|()| Outcome::Stopped),
        };
        // It cannot be called back, and a source that it stops later must not be reported as serving.
        self.command.wait().await;
        if self.args.stop_command.is_some() {
            eprintln!(
                "--stop-command has run. Unless the copy opens, the source has to be started again."
            );
        }
        outcome
    }

    async fn until_stopped(&self) -> Result<(), Error> {
        let members = &self.observers.members;
        let mut reported_at = now();
        let mut down_at = None;
        loop {
            let stage = self.command.stage();
            let running = || members.iter().filter(|it| !self.confirmations.is_stopped(it, stage));
            let has_majority = running().count() > members.len() / 2;
            down_at = if has_majority { None } else { down_at.or(Some(Time::now())) };
            if let (0, Some(down_at)) = (running().count(), down_at)
                && !self.observers.responds_at_from()
            {
                return self.require_recent_check(down_at).await;
            }
            if now() >= reported_at + PATIENCE {
                if running().count() == 0 {
                    self.sides
                        .source
                        .client
                        .say("Waiting for the source, which still responds at --from.");
                }
                for observer in running() {
                    self.explain_wait(observer, stage).await?;
                }
                reported_at = now();
            }
            sleep(CHECK_PAUSE).await;
        }
    }

    /// Says why a member does not count as stopped, or asks about it. The stop command is at `stage`.
    async fn explain_wait(&self, observer: &Observer, stage: Stage) -> Result<(), Error> {
        let name = &observer.member.name;
        let text = match observer.presence() {
            Presence::Stopped => return Ok(()),
            Presence::Stopping => format!("Waiting for {name}, which is shutting down."),
            Presence::Running => format!("Waiting for {name}, which still runs."),
            _ if stage == Stage::Running && self.confirmations.has(observer) => {
                format!("Waiting for --stop-command to stop {name}.")
            }
            _ if io::stdin().is_terminal() => {
                return self.confirmations.ask_whether_exited(observer).await.map(drop);
            }
            Presence::Listening | Presence::Silent => format!(
                "Waiting for {name}, which is silent. If its process has exited, run this again with --confirm-stopped={name}, \
                 and without a --stop-command that fails."
            ),
        };
        self.sides.source.client.say(&text);
        Ok(())
    }

    /// Returns once the attempt is no longer sealed.
    async fn watch_copy(&self) -> Result<Outcome, Error> {
        loop {
            sleep(RETRY_PAUSE).await;
            if self.is_superseded().await? {
                return Ok(Outcome::Superseded);
            }
        }
    }

    async fn is_superseded(&self) -> Result<bool, Error> {
        let state = self.sides.progress().await?.state;
        Ok(state.phase() != Phase::Sealed || state.attempt != self.attempt)
    }

    /// Checks the source for as long as it responds.
    async fn guard(&self) -> Result<Outcome, Error> {
        loop {
            if let Err(error) = self.require_access().await {
                return Ok(Outcome::Broken(format!("the fence can no longer be checked: {error}")));
            }
            if let Some(outcome) = self.check_source().await {
                return outcome;
            }
            sleep(CHECK_PAUSE).await;
        }
    }

    /// Waits until the source responds. Fails if it refuses this command, for example after a change of its password.
    async fn require_access(&self) -> Result<(), Error> {
        self.sides.source.header().await.map(drop)
    }

    /// Looks for the changes that the fence does not prevent. A failure is no evidence of one: the source is
    /// being stopped, and its address may already lead to another cluster.
    async fn check_source(&self) -> Option<Result<Outcome, Error>> {
        let sides = self.sides;
        let broken = |reason: &str| Some(Ok(Outcome::Broken(reason.to_owned())));
        let began_at = Time::now();
        if !self.fences.list(sides).await.ok()?.attempts.contains(&self.attempt) {
            return broken(DISARMED);
        }
        if sides.source_revision().await.ok()? != self.seal.revision {
            return broken(WRITTEN);
        }
        self.checked_at.set(Some(began_at));
        let known = &self.observers.members;
        let is_known = |name: String| known.iter().any(|it| it.member.name == name);
        let listed = members::list(sides).await.ok()?;
        if listed.len() > known.len() || !listed.iter().map(members::name_of).all(is_known) {
            return broken("a member has joined the source");
        }
        if self.args.ignore_user_changes {
            return None;
        }
        let difference = users::compare(sides).await.ok()?.require_equal().err()?;
        // Record it, because the next run may find the source stopped.
        let seal = CopySeal { users_differ: true, ..self.seal.clone() };
        Some(sides.change(self.attempt, Change::Seal(seal)).await.and(Err(difference)))
    }
}
