//! What a program tells the background task of its turns, and the task's permission to go ahead.

use std::time::Instant;

use super::record::Version;
use super::reporter::{Ending, differ};

/// The state that both share. It holds only the latest of each kind, so the program never waits for the cluster.
#[derive(Clone, Debug, Default)]
pub(super) struct Demand {
    /// The turn that the program waits for.
    pub(super) request: Option<Request>,
    /// What the program is applying in its turn.
    pub(super) attempt: Option<Attempt>,
    /// The last outcome since the last attempt began.
    pub(super) outcome: Option<Outcome>,
    /// How the program has ended its part.
    pub(super) ending: Option<Ending>,
    pub(super) last_serial: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Request {
    pub(super) serial: u64,
    pub(super) version: Version,
    /// Whether the program tries this version only if an operator asks for that.
    pub(super) awaits_retry: bool,
    pub(super) is_granted: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Attempt {
    pub(super) version: Version,
    pub(super) begun_at: Instant,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Outcome {
    pub(super) serial: u64,
    pub(super) version: Version,
    /// `None` for a success.
    pub(super) error: Option<String>,
    pub(super) is_retrying: bool,
    /// The incarnation of the cluster, if it was known. After a restore, the version means other settings.
    pub(super) incarnation: Option<u64>,
}

impl Outcome {
    pub(super) fn is_of_other_incarnation(&self, current: Option<u64>) -> bool {
        differ(self.incarnation, current)
    }
}

impl Demand {
    /// Replaces the request, and returns the serial number of the new one.
    pub(super) fn ask(&mut self, version: Version, awaits_retry: bool) -> u64 {
        self.last_serial += 1;
        self.request =
            Some(Request { serial: self.last_serial, version, awaits_retry, is_granted: false });
        self.last_serial
    }

    /// Replaces the outcome, and gives it its serial number.
    pub(super) fn conclude(&mut self, outcome: Outcome) {
        self.last_serial += 1;
        self.outcome = Some(Outcome { serial: self.last_serial, ..outcome });
    }

    /// The request with that serial number, unless it was withdrawn or replaced.
    pub(super) fn request_mut(&mut self, serial: u64) -> Option<&mut Request> {
        self.request.as_mut().filter(|request| request.serial == serial)
    }
}
