//! Waits until the operator has stopped the source of a sealed copy, and guards the seal meanwhile.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::ffi::OsString;
use std::io::{self, IsTerminal};
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{FusedFuture, FutureExt, join_all};
use quorate_proto::quorate::operate::copy_change::Change;
use quorate_proto::quorate::operate::copy_state::Phase;
use quorate_proto::quorate::operate::{CopySeal, SourceMember};
use tokio::time::{sleep, timeout};

use super::args::SwitchArgs;
use super::cluster::{Patience, RETRY_PAUSE};
use super::fence::Fences;
use super::members::{self, Observer, PROBE_TIMEOUT, Presence};
use super::note::Note;
use super::sides::Sides;
use super::users;
use crate::client::now;
use crate::commands::keys::history::Time;
use crate::error::Error;
use crate::terminal::{self, program};

/// The pause between two checks of the members, and of the source.
const CHECK_PAUSE: Duration = Duration::from_millis(50);

/// After this time, the command names the members that it waits for, and asks about the silent ones.
const PATIENCE: Duration = Duration::from_secs(3);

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
    pub(super) members: Vec<SourceMember>,
    pub(super) source_id: u64,
    /// When this run last knew that the fence had held. It is the time of day, because the monotonic clock stands still
    /// while a machine is suspended.
    pub(super) checked_at: Cell<Option<Time>>,
}

impl Sealed<'_> {
    /// Runs the operator's command, if there is one, and waits until no member of the source runs. If the seal
    /// `is_earlier` than this command, the source is checked before it is stopped.
    pub(super) async fn wait_for_stop(&self, is_earlier: bool) -> Result<Outcome, Error> {
        self.sides.source.patience.set(Patience::RetrySilently);
        let source = &self.sides.source;
        let observers: Vec<_> = self.members.iter().map(|it| Observer::new(source, it)).collect();
        let steps = async {
            drop(
                timeout(PROBE_TIMEOUT, join_all(observers.iter().map(Observer::wait_for_stream)))
                    .await,
            );
            if is_earlier && let Some(outcome) = self.check_earlier_seal(&observers).await? {
                return Ok(outcome);
            }
            self.checked_at.set(Some(Time::now()));
            self.stop_and_guard(&observers).await
        };
        let held = async {
            join_all(observers.iter().map(Observer::hold_stream)).await;
            std::future::pending::<Infallible>().await
        };
        tokio::select! {
            biased;
            never = held => match never {},
            outcome = steps => outcome,
        }
    }

    /// Checks the source once. If that is impossible, the source may have accepted writes that the copy lacks.
    async fn check_earlier_seal(
        &self,
        observers: &[Observer<'_>],
    ) -> Result<Option<Outcome>, Error> {
        let checked = async {
            self.require_access().await?;
            self.check_source().await.transpose()
        };
        if join_all(observers.iter().map(Observer::presence)).await.contains(&Presence::Unknown)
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
        // The question may have been open for long, and the source of a canceled switch must not be stopped.
        Ok(self.is_superseded().await?.then_some(Outcome::Superseded))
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

    async fn stop_and_guard(&self, observers: &[Observer<'_>]) -> Result<Outcome, Error> {
        let names: Vec<&str> = observers.iter().map(|it| &it.member.name[..]).collect();
        eprintln!(
            "Stop all members of the source, and keep them from restarting: {}",
            names.join(", ")
        );
        let mut command = pin!(self.run_stop_command().fuse());
        let stopped = async {
            (&mut command).await;
            self.until_stopped(observers).await
        };
        let outcome = tokio::select! {
            biased;
            outcome = self.guard() => outcome,
            superseded = self.watch_copy() => superseded,
            stopped = stopped => return stopped.map(|()| Outcome::Stopped),
        };
        // It cannot be called back, and a source that it stops later must not be reported as serving.
        if !command.is_terminated() {
            command.await;
        }
        if self.args.stop_command.is_some() {
            eprintln!(
                "--stop-command has run. Unless the copy opens, the source has to be started again."
            );
        }
        outcome
    }

    async fn run_stop_command(&self) {
        let Some(command) = &self.args.stop_command else { return };
        // What counts is whether the members stop. A repeated command may fail because they are gone.
        if let Err(error) = program::run(&["sh", "-c", command].map(OsString::from), &[]).await {
            eprintln!("Warning: --stop-command has failed: {error}");
        }
    }

    async fn until_stopped(&self, observers: &[Observer<'_>]) -> Result<(), Error> {
        let source = &self.sides.source;
        let from =
            SourceMember { client_urls: source.flags.endpoints.clone(), ..SourceMember::default() };
        let from = Observer::new(source, &from);
        let confirmed = RefCell::new(self.args.confirm_stopped.clone());
        let mut reported_at = now();
        let mut down_at = None;
        loop {
            let is_stopped = async |observer: &Observer<'_>| match observer.presence().await {
                Presence::Stopped => true,
                Presence::Stopping => false,
                Presence::Unknown => {
                    let is_confirmed = confirmed.borrow().contains(&observer.member.name);
                    is_confirmed && !observer.responds(self.source_id).await
                }
            };
            let stopped = join_all(observers.iter().map(is_stopped)).await;
            let running = stopped.iter().filter(|it| !**it).count();
            let has_majority = running > observers.len() / 2;
            down_at = if has_majority { None } else { down_at.or(Some(Time::now())) };
            if let (0, Some(down_at)) = (running, down_at) {
                if !from.responds(self.source_id).await {
                    return self.require_recent_check(down_at).await;
                }
                source.client.say("Waiting for the source, which still responds at --from.");
            }
            if now() >= reported_at + PATIENCE {
                for (observer, _) in observers.iter().zip(stopped).filter(|(_, it)| !it) {
                    if self.explain_wait(observer).await? {
                        confirmed.borrow_mut().push(observer.member.name.clone());
                    }
                }
                reported_at = now();
            }
            sleep(CHECK_PAUSE).await;
        }
    }

    /// Says why a member does not count as stopped. Returns true if the operator then confirms that it is.
    async fn explain_wait(&self, observer: &Observer<'_>) -> Result<bool, Error> {
        let client = &self.sides.source.client;
        let name = &observer.member.name;
        let responds = observer.responds(self.source_id).await;
        match observer.presence().await {
            Presence::Stopped => {}
            Presence::Stopping => client.say(&format!("Waiting for {name}, which is shutting down.")),
            Presence::Unknown if responds => client.say(&format!("Waiting for {name}, which still runs.")),
            Presence::Unknown if io::stdin().is_terminal() => {
                let question = format!("{name} is silent, and may still serve its clients. Has its process exited?");
                return Ok(terminal::in_background(move || terminal::agrees(&question)).await?);
            }
            Presence::Unknown => client.say(&format!(
                "Waiting for {name}, which is silent. If its process has exited, run this again with --confirm-stopped={name}."
            )),
        }
        Ok(false)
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
        let is_known = |name: String| self.members.iter().any(|it| it.name == name);
        let listed = members::list(sides).await.ok()?;
        if listed.len() > self.members.len() || !listed.iter().map(members::name_of).all(is_known) {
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
