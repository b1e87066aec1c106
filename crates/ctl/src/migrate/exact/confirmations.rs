//! The operator's word for the members of the source that cannot be seen to stop.
//!
//! The questions come before the fence, because from then on, clients wait for each answer.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::time::Duration;

use quorate_proto::quorate::operate::SourceMember;
use tokio::time::timeout;

use super::args::SwitchArgs;
use super::command::Stage;
use super::observers::{Observer, Observers, Presence, until};
use crate::error::Error;
use crate::terminal;

/// A member may be silent for this long before the operator is asked about it, because it may only be busy.
pub(super) const PATIENCE: Duration = Duration::from_secs(3);

/// From when on a member counts as stopped, unless it responds.
#[derive(Clone, Copy)]
enum Confirmation {
    /// It is down already.
    Now,
    /// `--confirm-stopped` names it, but it may run until the stop command, if any, has succeeded.
    AfterCommand,
    /// The operator relies on the stop command, and is asked again if that fails.
    AfterSuccess,
}

/// The confirmations of one run, by the name of the member.
pub(super) struct Confirmations<'a> {
    args: &'a SwitchArgs,
    given: RefCell<BTreeMap<String, Confirmation>>,
}

impl<'a> Confirmations<'a> {
    pub(super) fn new(args: &'a SwitchArgs) -> Confirmations<'a> {
        let by_flag =
            args.confirm_stopped.iter().map(|name| (name.clone(), Confirmation::AfterCommand));
        Confirmations { args, given: RefCell::new(by_flag.collect()) }
    }

    /// Fails if `--confirm-stopped` names none of `members`.
    pub(super) fn check_names(&self, members: &[SourceMember]) -> Result<(), Error> {
        let names: Vec<&str> = members.iter().map(|member| &member.name[..]).collect();
        match self.args.confirm_stopped.iter().find(|name| !names.contains(&name.as_str())) {
            Some(name) => Err(Error::BadArgs(format!(
                "--confirm-stopped names {name:?}, but the members of the source are {}",
                names.join(", ")
            ))),
            None => Ok(()),
        }
    }

    /// Whether the operator has vouched for the member.
    pub(super) fn has(&self, observer: &Observer) -> bool {
        self.given.borrow().contains_key(&observer.member.name)
    }

    /// Whether the member counts as stopped while the stop command is at `stage`.
    pub(super) fn is_stopped(&self, observer: &Observer, stage: Stage) -> bool {
        if !observer.presence().is_unclear() {
            return observer.presence() == Presence::Stopped;
        }
        match self.given.borrow().get(&observer.member.name) {
            Some(Confirmation::Now) => true,
            Some(Confirmation::AfterCommand) => matches!(stage, Stage::Idle | Stage::Succeeded),
            Some(Confirmation::AfterSuccess) => stage == Stage::Succeeded,
            None => false,
        }
    }

    /// Asks about each member that the switch would otherwise wait for in vain. Fails unless all are confirmed.
    pub(super) async fn collect(&self, observers: &Observers) -> Result<(), Error> {
        let is_open = |observer: &Observer| is_down(observer) && !self.has(observer);
        timeout(PATIENCE, until(|| !observers.members.iter().any(is_open))).await.ok();
        let mut missing = Vec::new();
        for observer in &observers.members {
            if !self.settle(observer).await? {
                missing.push(&observer.member.name[..]);
            }
        }
        if missing.is_empty() {
            return Ok(());
        }
        let names = missing.join(",");
        Err(Error::Hinted {
            text: format!("the switch could not see these members of the source stop: {names}"),
            hint: format!(
                "Run this on a machine that reaches each member at its own URLs. Or pass --confirm-stopped={names}, \
                 if each is down for good, or if --stop-command stops it."
            ),
        })
    }

    /// Returns whether the stop of the member can be seen, or has been confirmed.
    async fn settle(&self, observer: &Observer) -> Result<bool, Error> {
        let SourceMember { name, needs_confirmation, .. } = &observer.member;
        if self.has(observer) {
            if is_down(observer) {
                self.give(observer, Confirmation::Now);
            }
            return Ok(true);
        }
        if is_down(observer) {
            return self.ask_whether_exited(observer).await;
        }
        if !needs_confirmation {
            return Ok(true);
        }
        if self.args.stop_command.is_none() {
            // The operator stops it by hand, and cannot confirm that yet.
            return Ok(io::stdin().is_terminal());
        }
        let question = format!(
            "{name} has no URL of its own from here. Is it stopped once --stop-command has succeeded?"
        );
        self.ask(observer, question, Confirmation::AfterSuccess).await
    }

    /// Asks about a silent member. Returns false if the answer is no, or if there is no terminal.
    pub(super) async fn ask_whether_exited(&self, observer: &Observer) -> Result<bool, Error> {
        let name = &observer.member.name;
        let question =
            format!("{name} is silent, and may still serve its clients. Has its process exited?");
        self.ask(observer, question, Confirmation::Now).await
    }

    async fn ask(
        &self,
        observer: &Observer,
        question: String,
        confirmation: Confirmation,
    ) -> Result<bool, Error> {
        let agrees = io::stdin().is_terminal()
            && terminal::in_background(move || terminal::agrees(&question)).await?;
        if agrees {
            self.give(observer, confirmation);
        }
        Ok(agrees)
    }

    fn give(&self, observer: &Observer, confirmation: Confirmation) {
        self.given.borrow_mut().insert(observer.member.name.clone(), confirmation);
    }
}

/// Whether the member does not respond at URLs that would lead to it.
fn is_down(observer: &Observer) -> bool {
    !observer.member.needs_confirmation && observer.presence().is_unclear()
}
