//! The exponential backoff after a failed check or command.

use std::time::{Duration, Instant};

use crate::client::now;

/// The pause before a retry doubles from the minimum to the maximum. A new revision ends it.
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(1);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);

/// When a failed step is tried again.
#[derive(Clone, Copy)]
pub(super) struct Retry {
    pub(super) at: Option<Instant>,
    pause: Duration,
}

impl Retry {
    pub(super) const NONE: Retry = Retry { at: None, pause: RETRY_PAUSE_MIN };

    pub(super) fn reset_pause(&mut self) {
        self.pause = RETRY_PAUSE_MIN;
    }

    pub(super) fn after_attempt(self, needs_retry: bool) -> Retry {
        match needs_retry {
            true => {
                Retry { at: Some(now() + self.pause), pause: RETRY_PAUSE_MAX.min(self.pause * 2) }
            }
            false => Retry::NONE,
        }
    }
}
