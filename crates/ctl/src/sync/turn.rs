//! The turns of `sync --max-parallel`: asks for one without blocking the loop, so that a machine that waits still follows
//! the prefix and repairs its files.

use std::future::pending;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use quorate_client::rollout::{Turns, Version};

use super::command::Failure;

/// This machine's part in the rollouts.
pub(super) struct TurnTaker {
    turns: Turns,
    /// The version that waits for its turn.
    request: Option<(Version, BoxFuture<'static, ()>)>,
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

    /// Asks for a turn for `version`, instead of any other.
    pub(super) fn request(&mut self, version: Version) {
        if self.request.as_ref().is_none_or(|(requested, _)| *requested != version) {
            self.request = Some((version, self.turns.take(version).boxed()));
        }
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
    pub(super) fn conclude(
        &mut self,
        version: Version,
        failure: Option<&Failure>,
        is_retrying: bool,
    ) {
        match failure {
            None => {
                self.is_on_trial = false;
                self.turns.succeeded(version);
            }
            Some(failure) if is_retrying => self.turns.retrying(version, failure.reason()),
            Some(failure) => self.turns.failed(version, failure.reason()),
        }
    }

    /// Stores the last outcome.
    pub(super) async fn close(mut self) {
        self.withdraw();
        // After an error, the turn remains, which is the safe side.
        self.turns.close().await.ok();
    }
}
