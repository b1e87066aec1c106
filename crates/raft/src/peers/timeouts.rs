//! The time limits between members.
//!
//! They follow the election timeout, which is at least four round trips. Each has a lower bound, because a short
//! election timeout does not make a busy member respond sooner.

use std::time::Duration;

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

    /// How long an attempt to connect hangs after the other machine has come up. It times out, or TCP repeats its first
    /// packet, however long the election timeout is.
    pub(crate) fn redial(self) -> Duration {
        self.call().min(Duration::from_secs(4))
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
