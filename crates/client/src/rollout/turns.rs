//! [`Turns`]: how a program asks for its turn, and ends it.

use std::fmt::Display;
use std::num::NonZeroUsize;
use std::time::Duration;

use tokio::sync::watch::Sender;

use super::demand::{Attempt, Demand, Outcome};
use super::participant::Participant;
use super::record::Version;
use super::reporter::{Ending, Reporter, incarnation};
use crate::client::Client;
use crate::clock::now;
use crate::coordination::task::Task;
use crate::error::Error;

/// Lets only a few reporters of a prefix apply a change at a time, as `quoratectl sync --max-parallel` does.
///
/// [Take](Turns::take) a turn before you apply a change, and pass the outcome both to this and to the [`Reporter`]. After
/// a failure, and if the program dies or hangs in its turn, no other reporter gets one until this one has succeeded, the
/// settings have returned to the proven ones, or an operator has given up on it. A program that starts again under the
/// same name continues its turn.
///
/// At its start, a program takes no turn. It applies the settings of
/// [`Client::proven_revision`](crate::Client::proven_revision), and passes that outcome, too.
///
/// A background task does the work, and retries after every failure, which it passes to the client's observer as
/// [`Notice::TurnFailed`](crate::Notice::TurnFailed). It needs the permission to read the settings, and to read and
/// write the keys that begin with `quorate-reports:PREFIX#`.
#[derive(Debug)]
#[must_use = "dropping it in a turn stops the rollout"]
pub struct Turns {
    client: Client,
    demand: Sender<Demand>,
    task: Task,
}

impl Turns {
    /// Takes part with the name and the lease of `reporter`, which must outlive this. It gets a turn only while fewer than `max_parallel` others have one. An
    /// attempt that takes longer than `time_limit` counts as failed until it succeeds.
    pub fn new(reporter: &Reporter, max_parallel: NonZeroUsize, time_limit: Duration) -> Turns {
        let demand = Sender::new(Demand::default());
        let own = reporter.join_turns();
        let client = own.client.clone();
        let participant = Participant::new(own, &demand, max_parallel, time_limit);
        Turns { client, demand, task: Task::spawn(|stop| participant.run(stop)) }
    }

    /// Waits until the program may apply `version`.
    ///
    /// Settings that are outdated when their turn comes are not applied, because they may have been undone. So keep
    /// following the prefix while you wait, and replace the future for each new version. That keeps the place in the
    /// queue. If the settings return to those that the program runs, drop the future and call [`Turns::succeeded`].
    pub fn take(&self, version: Version) -> impl Future<Output = ()> + Send + use<> {
        self.ask(version, false)
    }

    /// Like [`Turns::take`], for a version that has failed and that the program has reverted. The turn comes only once an
    /// operator has [asked for a retry](Client::retry_reverted).
    pub fn take_again(&self, version: Version) -> impl Future<Output = ()> + Send + use<> {
        self.ask(version, true)
    }

    fn ask(&self, version: Version, awaits_retry: bool) -> impl Future<Output = ()> + Send + use<> {
        let mut ticket = Ticket { demand: self.demand.clone(), serial: 0 };
        self.demand.send_modify(|demand| ticket.serial = demand.ask(version, awaits_retry));
        async move { ticket.redeem().await }
    }

    /// Says that the program now runs with `version`, which ends its turn.
    pub fn succeeded(&self, version: Version) {
        self.finish(version, None, false);
    }

    /// Says that the program cannot use `version`. That stops the rollout; if it was not in its turn, only for as long
    /// as it runs.
    pub fn failed(&self, version: Version, reason: impl Display) {
        self.finish(version, Some(reason.to_string()), false);
    }

    /// Like [`Turns::failed`], if the program will try again shortly. `--wait` then waits for the next outcome.
    pub fn retrying(&self, version: Version, reason: impl Display) {
        self.finish(version, Some(reason.to_string()), true);
    }

    fn finish(&self, version: Version, error: Option<String>, is_retrying: bool) {
        let incarnation = incarnation(&self.client);
        self.demand.send_modify(|demand| {
            demand.attempt = None;
            demand.conclude(Outcome {
                version,
                error,
                is_retrying,
                incarnation,
                ..Outcome::default()
            });
        });
    }

    /// Stores the last outcome, and leaves the queue. A turn without a success remains.
    pub async fn close(self) -> Result<(), Error> {
        self.task.finish().await
    }

    /// Like [`Turns::close`], and frees the turn unless an attempt in it has failed. Call it only if the program no
    /// longer uses the settings of that turn, and before [`Reporter::leave`].
    pub async fn leave(self) -> Result<(), Error> {
        self.demand.send_modify(|demand| {
            demand.request = None;
            demand.ending = Some(Ending::Leave);
        });
        self.close().await
    }
}

/// A request for a turn. Dropping it withdraws the request.
struct Ticket {
    demand: Sender<Demand>,
    serial: u64,
}

impl Ticket {
    /// Waits for the grant, and begins the attempt.
    async fn redeem(self) {
        let mut changes = self.demand.subscribe();
        let begin = |demand: &mut Demand| {
            let request = demand.request.take_if(|it| it.serial == self.serial && it.is_granted);
            let Some(request) = request else { return false };
            demand.attempt = Some(Attempt { version: request.version, begun_at: now() });
            demand.outcome = None;
            true
        };
        while !self.demand.send_if_modified(begin) {
            changes.changed().await.expect("this ticket has a sender");
        }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.demand.send_if_modified(|demand| {
            demand.request.take_if(|it| it.serial == self.serial).is_some()
        });
    }
}
