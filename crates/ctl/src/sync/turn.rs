//! The turns of `sync --max-parallel`: asks for one without blocking the loop, so that a machine that waits still follows
//! the prefix and repairs its files.

use std::future::pending;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use quorate_client::rollout::{Turns, Version};

use super::command::Failure;
use super::report::Sequel;

/// What a machine asks a turn for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Request {
    Change(Version),
    /// A version from which it has gone back.
    Retry(Version),
}

/// This machine's part in the rollouts.
pub(super) struct TurnTaker {
    turns: Turns,
    /// What waits for its turn.
    request: Option<(Request, BoxFuture<'static, ()>)>,
    /// Whether it has had a turn since its last success.
    is_on_trial: bool,
}

impl TurnTaker {
    pub(super) fn new(turns: Turns) -> TurnTaker {
        TurnTaker { turns, request: None, is_on_trial: false }
    }

    pub(super) fn is_on_trial(&self) -> bool {
        self.is_on_trial
    }

    /// Asks for a turn for `request`, instead of any other.
    pub(super) fn request(&mut self, request: Request) {
        if self.request.as_ref().is_some_and(|(pending, _)| *pending == request) {
            return;
        }
        let turn = match request {
            Request::Change(version) => self.turns.take(version).boxed(),
            Request::Retry(version) => self.turns.take_again(version).boxed(),
        };
        self.request = Some((request, turn));
    }

    pub(super) fn withdraw(&mut self) {
        self.request = None;
    }

    /// Completes when the requested version may be applied. Cancel-safe.
    pub(super) async fn granted(&mut self) {
        let Some((_, request)) = &mut self.request else { return pending().await };
        request.await;
        self.request = None;
        self.is_on_trial = true;
    }

    /// Passes on the outcome of an attempt at `version`.
    pub(super) fn conclude(&mut self, version: Version, failure: Option<&Failure>, sequel: Sequel) {
        match failure {
            None => {
                self.is_on_trial = false;
                self.turns.succeeded(version);
            }
            Some(failure) if sequel == Sequel::Retry => {
                self.turns.retrying(version, failure.reason())
            }
            Some(failure) => self.turns.failed(version, failure.reason()),
        }
    }

    /// Stores the last outcome. A machine that `leaves` also frees its turn, unless an attempt in it has failed.
    pub(super) async fn close(mut self, leaves: bool) {
        self.withdraw();
        // After an error, the turn remains, which is the safe side.
        if leaves { self.turns.leave().await } else { self.turns.close().await }.ok();
    }
}
