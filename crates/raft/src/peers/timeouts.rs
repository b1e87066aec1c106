//! The time limits between members.
//!
//! They follow the election timeout, which is at least four round trips. Each has a lower bound, because a short
//! election timeout does not make a busy member respond sooner.

use std::time::Duration;

/// The longest pause between two probes of a link that is down.
pub(super) const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// The most time that [`Timeouts::reconnect`] allows for a connection, however long the election timeout is. TCP repeats
/// a lost packet within that time, unless it has been trying for long.
const CONNECT_WAIT_MAX: Duration = Duration::from_secs(4);

/// The time limits that follow from an election timeout. The default has the lower bounds.
#[derive(Debug, Clone, Copy, Default)]
pub struct Timeouts {
    /// `--election-timeout`.
    pub election: Duration,
}

impl Timeouts {
    /// For a call that is answered from memory, and whose caller can do without the answer.
    pub fn query(self) -> Duration {
        (self.election / 2).max(Duration::from_millis(300))
    }

    /// For an ordinary call, and for opening a connection, which takes up to three round trips.
    pub fn call(self) -> Duration {
        self.election.max(Duration::from_secs(1))
    }

    /// The time within which the members that list a starting member call it. If its machine was off, their connections
    /// and their attempts to connect hang for a while longer.
    pub fn reconnect(self) -> Duration {
        BACKOFF_MAX + self.call().min(CONNECT_WAIT_MAX)
    }

    /// For the call of a joining member, which needs a new connection and a read round.
    pub(crate) fn join(self) -> Duration {
        2 * self.call()
    }

    /// How long a ping or an append may go unanswered before its connection or stream is closed.
    pub fn silence(self) -> Duration {
        self.election.max(Duration::from_secs(3))
    }
}
