//! Checks that the source stays down after its copy has opened.
//!
//! A supervisor may restart a member that was only killed. It then serves old data and renews leases despite its fence,
//! and clients that reach it have no reason to leave.

use std::time::Duration;

use quorate_proto::quorate::operate::CopyState;
use tokio::time::sleep;

use super::command::{Stage, StopCommand};
use super::confirmations::Confirmations;
use super::note;
use super::observers::{CHECK_PAUSE, Observer, Observers, Presence};
use super::sides::Sides;
use crate::client::now;
use crate::error::Error;

/// How long a switch observes the source after the stop. Units of etcd commonly restart it after up to 5 seconds.
const OBSERVATION: Duration = Duration::from_secs(6);

/// Checks the source of the open copy in `state` once.
pub(super) async fn check(sides: &Sides, state: &CopyState) -> Result<(), Error> {
    let observers = observers_of(sides, state);
    observers.during(async { require_down(&observers, |_| false) }).await
}

/// Observes the source until [`OBSERVATION`] after the end of `command`. Unless the opening `is_new`, one check suffices.
pub(super) async fn observe(
    sides: &Sides,
    state: &CopyState,
    command: &StopCommand<'_>,
    confirmations: &Confirmations<'_>,
    is_new: bool,
) -> Result<(), Error> {
    let observers = observers_of(sides, state);
    let mut ends_at = now();
    if is_new {
        ends_at += OBSERVATION;
        eprintln!("Checking for {} s that the source stays down.", OBSERVATION.as_secs());
    }
    let observed = async {
        loop {
            require_down(&observers, |observer| confirmations.has(observer))?;
            if command.stage() == Stage::Running {
                sides.source.client.say("Waiting for --stop-command to end.");
                ends_at = now() + OBSERVATION;
            }
            if now() >= ends_at {
                return Ok(());
            }
            sleep(CHECK_PAUSE).await;
        }
    };
    observers.during(observed).await
}

fn observers_of(sides: &Sides, state: &CopyState) -> Observers {
    Observers::new(sides, &state.seal.as_ref().map(note::members_of).unwrap_or_default())
}

/// Fails if the source responds. etcd listens long before it does, so an open port counts, too, unless the operator has
/// confirmed that member.
fn require_down(
    observers: &Observers,
    is_confirmed: impl Fn(&Observer) -> bool,
) -> Result<(), Error> {
    let describe = |observer: &Observer| {
        let name = &observer.member.name;
        match observer.presence() {
            Presence::Running | Presence::Stopping => Some(format!("{name} responds")),
            Presence::Listening if !is_confirmed(observer) => {
                Some(format!("{name} accepts connections"))
            }
            Presence::Listening | Presence::Silent | Presence::Stopped => None,
        }
    };
    let mut evidence: Vec<String> = observers.members.iter().filter_map(describe).collect();
    if evidence.is_empty() && observers.responds_at_from() {
        evidence.push("it responds at --from".to_owned());
    }
    if evidence.is_empty() {
        return Ok(());
    }
    Err(Error::Hinted {
        text: format!("the copy has opened, but the source is running again: {}", evidence.join(", ")),
        hint: "Its clients read old data, and renew their leases in vain. Stop all its members now, and keep them \
               from restarting. Do not disarm its alarm. Then check with `quoratectl migrate status`."
            .to_owned(),
    })
}
