//! Tells the cluster what `sync` has applied or rejected, for `--report`.

use std::time::Duration;

use quorate_client::rollout::{Reporter, Version};
use tokio::time::timeout;

use super::command::Failure;
use super::inventory::Inventory;
use crate::error::Error;

/// An exit waits this long for the last report.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// With `--leave`, it waits long enough for an election, because a report that remains fails all later waits.
pub(super) const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// What a machine does after a failure.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Sequel {
    /// It tries again shortly, so the failure is not final.
    Retry,
    /// It keeps its files.
    Stay,
    /// It has gone back to the files of its last success.
    Revert,
}

/// What tells one report from another. It lacks the output of a command, which may have a time or a temporary path, or
/// each retry would add a revision.
#[derive(PartialEq)]
struct Reported {
    version: Version,
    incarnation: Option<u64>,
    error: Option<String>,
    sequel: Sequel,
}

/// The reporter, and what it was last told.
pub(super) struct Reports {
    reporter: Reporter,
    last: Option<Reported>,
}

impl Reports {
    pub(super) fn new(reporter: Reporter) -> Reports {
        Reports { reporter, last: None }
    }

    /// Hands the outcome of the keys in `inventory` to the reporter, which writes it in the background.
    pub(super) fn report(
        &mut self,
        inventory: &Inventory,
        failure: Option<&Failure>,
        sequel: Sequel,
    ) {
        let version = inventory.version();
        let error = failure.map(|failure| failure.error.to_string());
        let reported = Reported { version, incarnation: inventory.incarnation, error, sequel };
        if self.last.replace(reported) == self.last {
            return;
        }
        let Some(reason) = failure.map(Failure::reason) else {
            return self.reporter.applied(version);
        };
        match sequel {
            Sequel::Retry => self.reporter.retrying(version, reason),
            Sequel::Stay => self.reporter.rejected(version, reason),
            Sequel::Revert => self.reporter.reverted(version, reason),
        }
    }

    /// Reports that `sync` exits at `version`, and why if `error` is the cause.
    pub(super) async fn close(self, version: Version, error: Option<&Error>, leaves: bool) {
        if let Some(error) = error {
            self.reporter.rejected(version, error);
        }
        if error.is_some() || !leaves {
            // Otherwise the lease expires.
            timeout(CLOSE_TIMEOUT, self.reporter.close()).await.ok();
            return;
        }
        let error = match timeout(LEAVE_TIMEOUT, self.reporter.leave()).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.into(),
            Err(_) => Error::Deadline,
        };
        eprintln!("Warning: the report may remain, and then counts as gone: {error}");
    }
}
