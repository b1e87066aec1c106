//! `migrate switch` and `migrate cancel`.
//!
//! ```text
//!   compare ─► ask ─► BEGIN ─► fence ─► last revision, leases, users ─► SEAL ─► operator stops the source ─► OPEN
//! ```
//! The steps in capitals are recorded in the copy, and all others can be repeated. So a new run continues from the
//! copy's phase. The order keeps three rules:
//!
//! - The last revision is read behind the fence, and the fence is removed only after the copy has canceled the attempt.
//!   So no acknowledged write is lost, and never do both sides accept writes. The fence can be disarmed, so it is
//!   checked until the source stops. Where that was not possible, the operator has to vouch for it.
//! - The copy opens after the source has stopped, so no client reads stale data there or renews a lease.
//! - Each lease then begins with its full TTL, so it lasts at least as long as the source has promised.
//!
//! Clients wait from the fence until the opening. So every question, and every wait that can, comes before the fence.

use std::cell::Cell;
use std::io::Write;
use std::time::Duration;

use quorate_proto::etcdserverpb::Member;
use quorate_proto::quorate::operate::copy_change::{Change, Step};
use quorate_proto::quorate::operate::copy_state::Phase;
use quorate_proto::quorate::operate::{CopySeal, SourceMember};

use super::args::{SourceFlags, SwitchArgs};
use super::cluster::Patience;
use super::command::StopCommand;
use super::confirmations::Confirmations;
use super::fence::Fences;
use super::follower::{Follower, beside};
use super::note::{self, Note};
use super::observers::Observers;
use super::sides::{LOST_COPY, Progress, Sides};
use super::stop::{DISARMED, Outcome, Sealed, WRITTEN};
use super::{hashes, leases, left_behind, members, opened, release, users};
use crate::client::now;
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::keys::time::Time;
use crate::terminal::{self, paint::counted};

const WAYS_OUT: &str = "The source may be refusing writes. Run the same command again to finish the switch, or \
                        `quoratectl migrate cancel` to return to the source.";

/// The switch begins once the copy has caught up within this time, or after [`CATCH_UP_ROUNDS_MAX`] attempts. The last
/// round, behind the fence, then takes about as long.
const CATCH_UP_TIME: Duration = Duration::from_millis(500);
const CATCH_UP_ROUNDS_MAX: usize = 10;

/// One run of `migrate switch`.
struct Switch<'a> {
    sides: &'a Sides,
    args: &'a SwitchArgs,
    fences: Fences,
    attempt: u32,
    command: StopCommand<'a>,
    confirmations: Confirmations<'a>,
}

/// The members of the source, and how each can be seen to stop.
struct Survey {
    listed: Vec<Member>,
    members: Vec<SourceMember>,
}

/// Runs `migrate switch`.
pub(super) async fn switch(
    args: &SwitchArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let (sides, progress) = Sides::for_copying(&args.copying, flags).await?;
    let phase = progress.state.phase();
    let attempt = progress.state.attempt + u32::from(phase == Phase::Following);
    let switch = Switch {
        sides: &sides,
        args,
        fences: Fences::of(&progress),
        attempt,
        command: StopCommand::new(args.stop_command.as_deref()),
        confirmations: Confirmations::new(args),
    };
    let result = switch.run(progress).await;
    // Another run may have finished the switch, which makes any step of this one fail.
    let state = sides.progress().await?.state;
    match (state.phase(), result) {
        (Phase::Open, _) => {}
        (Phase::Following, Err(error)) if state.attempt < attempt => return Err(error),
        (Phase::Following, result) => {
            // This run may have raised its fence after another command had canceled the attempt.
            eprintln!(
                "The switch is canceled. Removing its fence, as `quoratectl migrate cancel` does."
            );
            remove_fences(&sides, switch.fences, state.attempt).await?;
            eprintln!("The source accepts writes again.");
            return Err(result.err().unwrap_or_else(superseded));
        }
        (Phase::Fencing | Phase::Sealed, result) => {
            let error = result.err().unwrap_or_else(superseded);
            let hint =
                error.hint().map_or(WAYS_OUT.to_owned(), |hint| format!("{hint}\n{WAYS_OUT}"));
            return Err(Error::Hinted { text: error.to_string(), hint });
        }
    }
    let revision = state.seal.as_ref().map_or(0, |seal| seal.revision);
    writeln!(out, "The copy has opened at revision {revision}, and accepts writes.")?;
    writeln!(out, "Never start the members of the source again, and never disarm their alarm.")?;
    out.flush()?;
    let is_new = phase != Phase::Open;
    Box::pin(opened::observe(&sides, &state, &switch.command, &switch.confirmations, is_new)).await
}

fn superseded() -> Error {
    Error::General(
        "another command has canceled this switch, or the source has accepted a write".to_owned(),
    )
}

impl Switch<'_> {
    /// Takes the remaining steps. Also returns `Ok` if another command has ended the attempt.
    async fn run(&self, progress: Progress) -> Result<(), Error> {
        let phase = progress.state.phase();
        match phase {
            Phase::Open => return Ok(()),
            Phase::Sealed => {
                eprintln!("Continuing a switch whose copy has all revisions and leases.");
                return Box::pin(self.open_after_stop(None)).await;
            }
            Phase::Fencing => eprintln!("Continuing a switch that has begun."),
            Phase::Following => {}
        }
        let progress = match progress.state.source {
            Some(_) => self.sides.check_continuity(None).await?,
            None => hashes::attach(self.sides).await?,
        };
        if self.args.copying.strict && phase == Phase::Following {
            users::check_certificates(self.sides).await?;
        }
        // Behind the fence, the gate would only delay the clients. The users are compared before the seal.
        let checks_users =
            self.args.copying.strict && !self.args.ignore_user_changes && phase == Phase::Following;
        let follower = Follower::new(self.sides, &progress, checks_users);
        let mut following = follower.run();
        let survey = beside(&mut following, Box::pin(self.prepare(&follower, phase))).await?;
        let observers = Observers::new(self.sides, &survey.members);
        let until_sealed = Box::pin(async {
            self.confirmations.collect(&observers).await?;
            if phase == Phase::Following && !self.begin(&follower, &survey).await? {
                return Ok(());
            }
            self.fence_and_seal(&follower, &survey).await
        });
        let steps = async {
            beside(following, until_sealed).await?;
            Box::pin(self.open_after_stop(Some(&observers))).await
        };
        observers.during(steps).await
    }

    /// Checks both sides, shows the plan, and asks.
    async fn prepare(&self, follower: &Follower<'_>, phase: Phase) -> Result<Survey, Error> {
        let sides = self.sides;
        release::check_fence(&sides.source).await?;
        let listed = members::list(sides).await?;
        let members = members::survey(&sides.source, &listed).await;
        self.confirmations.check_names(&members)?;
        if phase == Phase::Following {
            sides.check_copy().await?;
            self.check_source(None).await?;
            let hash = hashes::compare(follower).await?;
            eprintln!("Both sides have the hash {} at revision {}.", hash.hash, hash.hash_revision);
            left_behind::check(
                sides,
                left_behind::search(sides, &members).await?,
                self.args.copying.leave_behind,
            )?;
            self.ask(&members).await?;
        }
        Ok(Survey { listed, members })
    }

    /// Leaves as little as possible for the time behind the fence, and records the attempt. Returns false if another
    /// command has ended that.
    async fn begin(&self, follower: &Follower<'_>, survey: &Survey) -> Result<bool, Error> {
        // A question may have been open for long.
        self.check_members(survey).await?;
        self.sides.check_copy().await?;
        self.check_source(None).await?;
        follower.checks_users.set(false);
        leases::refresh(self.sides, &mut None).await?;
        for _ in 0..CATCH_UP_ROUNDS_MAX {
            let began = now();
            follower.catch_up().await?;
            if now() - began <= CATCH_UP_TIME {
                break;
            }
        }
        let has_begun = self.sides.step(self.attempt, Step::Begin).await?;
        if has_begun {
            eprintln!(
                "The switch has begun. If it is interrupted, run this again, or `quoratectl migrate cancel`."
            );
        }
        Ok(has_begun)
    }

    async fn fence_and_seal(&self, follower: &Follower<'_>, survey: &Survey) -> Result<(), Error> {
        let sides = self.sides;
        self.fences.raise(sides, self.attempt).await?;
        eprintln!("The source is fenced, and refuses writes.");
        let revision = follower.catch_up().await?;
        follower.follow_compaction().await?;
        let Some(leases) = leases::copy_all(sides, self.attempt).await? else { return Ok(()) };
        let note = Note { checked_at: Time::now(), begins_stop: self.args.stop_command.is_some() };
        let checked =
            tokio::try_join!(self.check_source(Some(revision)), self.check_members(survey));
        let users_differ = match checked {
            Ok((users_differ, ())) => users_differ,
            // Nothing has been stopped yet, so the clients of the source need not wait for the operator.
            Err(refusal) => return sides.step(self.attempt, Step::Cancel).await.and(Err(refusal)),
        };
        let members = survey.members.iter().cloned().chain([note.encode()]).collect();
        let seal = CopySeal { revision, members, users_differ };
        if sides.change(self.attempt, Change::Seal(seal)).await?.is_some() {
            eprintln!(
                "The copy is sealed, with the last revision {revision} and {}.",
                counted(leases, "lease")
            );
        }
        Ok(())
    }

    /// Fails if the questions were about other members than the source has now.
    async fn check_members(&self, survey: &Survey) -> Result<(), Error> {
        if members::list(self.sides).await? == survey.listed {
            return Ok(());
        }
        Err(Error::Hinted {
            text: "the members of the source have changed meanwhile".to_owned(),
            hint: "Run this again. Any --stop-command has to stop the current members.".to_owned(),
        })
    }

    /// Checks all that can change without a revision. Returns whether users differ, if that is permitted. With the
    /// revision at which the source was `fenced_at`, also checks that the fence has held.
    async fn check_source(&self, fenced_at: Option<i64>) -> Result<bool, Error> {
        let raised = self.fences.list(self.sides).await?;
        raised.require_no_other()?;
        if let Some(revision) = fenced_at {
            if !raised.attempts.contains(&self.attempt) {
                return Err(Error::General(DISARMED.to_owned()));
            }
            if self.sides.source_revision().await? != revision {
                return Err(Error::General(WRITTEN.to_owned()));
            }
        }
        left_behind::check(
            self.sides,
            left_behind::other_data(self.sides).await?,
            self.args.copying.leave_behind,
        )?;
        let users = users::compare(self.sides).await?;
        if !self.args.ignore_user_changes {
            users.require_proof()?;
        }
        users.warning().inspect(|text| self.sides.source.client.warn(text));
        Ok(users.differs())
    }

    async fn ask(&self, members: &[SourceMember]) -> Result<(), Error> {
        eprintln!("The switch will:");
        eprintln!(
            "  1. raise the alarm CORRUPT on the source. Writes then fail, and etcd's clients do not retry them;"
        );
        eprintln!("  2. copy the last revisions and all leases;");
        match &self.args.stop_command {
            Some(command) => {
                eprintln!("  3. run `{command}`, and wait until these members have stopped:")
            }
            None => eprintln!("  3. wait until you have stopped these members:"),
        }
        for SourceMember { name, client_urls, needs_confirmation, .. } in members {
            match needs_confirmation {
                true => eprintln!(
                    "       {name}, which has no URL of its own from here, and needs your confirmation"
                ),
                false => eprintln!("       {name} {}", client_urls.join(",").escape_debug()),
            }
        }
        eprintln!("  4. open the copy for writes. After that, the switch cannot be canceled.");
        if self.sides.source.copy_status().await?.is_some() {
            // The search finds neither the names that a purge forgets, nor a purge from now on.
            eprintln!(
                "Purges are not copied. Afterwards, repeat each `quoratectl retention purge` since the snapshot."
            );
        }
        if self.args.yes {
            Ok(())
        } else {
            terminal::in_background(terminal::confirm_changes).await
        }
    }

    /// `own` observes the members that this run has surveyed, unless it has found the copy sealed.
    async fn open_after_stop(&self, own: Option<&Observers>) -> Result<(), Error> {
        let sides = self.sides;
        let attempt = self.attempt;
        let state = sides.progress().await?.state;
        let is_sealed = state.phase() == Phase::Sealed && state.attempt == attempt;
        let Some(seal) = state.seal.as_ref().filter(|_| is_sealed) else { return Ok(()) };
        let members = note::members_of(seal);
        self.confirmations.check_names(&members)?;
        if seal.users_differ && !self.args.ignore_user_changes {
            return Err(Error::Hinted {
                text: "users or roles of the source have changed since the snapshot".to_owned(),
                hint: "Pass --ignore-user-changes, and repeat the changes afterwards.".to_owned(),
            });
        }
        let outcome = match own.filter(|own| own.members.iter().map(|it| &it.member).eq(&members)) {
            Some(own) => self.sealed(seal, own).wait_for_stop(false).await,
            None => {
                let observers = Observers::new(sides, &members);
                observers.during(Box::pin(self.sealed(seal, &observers).wait_for_stop(true))).await
            }
        };
        sides.source.patience.set(Patience::Retry);
        match outcome? {
            Outcome::Stopped => {
                eprintln!("The source is stopped.");
                sides.step(attempt, Step::Open).await.map(drop)
            }
            Outcome::Broken(reason) => {
                eprintln!("Do not stop the source: {reason}. If it was stopped, start it again.");
                sides.step(attempt, Step::Cancel).await.and(Err(Error::General(reason)))
            }
            Outcome::Superseded => Ok(()),
        }
    }

    fn sealed<'s>(&'s self, seal: &'s CopySeal, observers: &'s Observers) -> Sealed<'s> {
        Sealed {
            sides: self.sides,
            args: self.args,
            fences: self.fences,
            attempt: self.attempt,
            seal,
            observers,
            command: &self.command,
            confirmations: &self.confirmations,
            checked_at: Cell::new(None),
        }
    }
}

/// Runs `migrate cancel`.
pub(super) async fn cancel(
    source: &SourceFlags,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let (sides, mut progress) = Sides::open(source, flags).await.map_err(|error| match error {
        Error::General(text) => Error::Hinted {
            text,
            hint: format!("Only the copy can cancel its switch. {LOST_COPY}"),
        },
        error => error,
    })?;
    loop {
        match progress.state.phase() {
            Phase::Following => break,
            Phase::Open => {
                return Err(Error::Hinted {
                    text: "the copy has opened, so it may have writes that the source lacks"
                        .to_owned(),
                    hint:
                        "To go back, save a snapshot of this cluster, and restore it with etcdutl."
                            .to_owned(),
                });
            }
            Phase::Fencing | Phase::Sealed => {}
        }
        let canceled = sides.step(progress.state.attempt, Step::Cancel).await;
        progress = sides.progress().await?;
        if progress.state.phase() != Phase::Open {
            canceled?;
        }
    }
    if progress.state.attempt > 0 {
        eprintln!(
            "The switch is canceled in the copy. If members of the source were stopped, start them again."
        );
        sides.source.patience.set(Patience::Retry);
    }
    remove_fences(&sides, Fences::of(&progress), progress.state.attempt).await?;
    if progress.state.attempt == 0 {
        return Ok(writeln!(out, "No switch has begun, so nothing was changed.")?);
    }
    Ok(writeln!(out, "The source accepts writes again. The copy can go on following it.")?)
}

/// Removes the fences up to that of `attempt`, which is canceled. Fails if the source still refuses writes.
async fn remove_fences(sides: &Sides, fences: Fences, attempt: u32) -> Result<(), Error> {
    let left = fences.remove(sides, attempt).await?;
    left.require_no_other()?;
    match left.attempts.is_empty() {
        true => Ok(()),
        false => Err(Error::General(
            "another switch has begun meanwhile, and has fenced the source".to_owned(),
        )),
    }
}
