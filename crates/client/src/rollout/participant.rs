//! The background task of [`Turns`](super::Turns). It carries out the steps of its [`Planner`].
//!
//! The task uses the lease of the reporter. One of its own would double the renewals of a fleet during each rollout.

use std::convert::Infallible;
use std::future::pending;
use std::hash::{BuildHasher, RandomState};
use std::num::NonZeroUsize;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::watch::{Receiver, Sender};
use tokio::time::{sleep, sleep_until};

use super::board::{Board, Comparison};
use super::demand::{Demand, Outcome};
use super::history::{CURRENT, Settings};
use super::plan::{Inheritance, Planner, Step, Wake, Write};
use super::proven::{self, Progress};
use super::reporter::{Ending, Identity, RETRY_PAUSE, TTL, differ, incarnation};
use super::transaction::{self, Committed};
use crate::clock::{now, uptime};
use crate::coordination::task::Stop;
use crate::error::Error;
use crate::key_value::KeyValue;
use crate::transport::settings::Notice;
use crate::watch::WatchBuilder;

/// A waiter looks again after this time, in case the keys were changed by hand.
const WATCH_TIME_MAX: Duration = Duration::from_secs(60);

/// The interval of reads where nothing is watched.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// After a success without a turn, other machines' turns are looked at within this time.
const REAFFIRM_DELAY_MAX: Duration = Duration::from_secs(1);

pub(super) struct Participant {
    own: Identity,
    planner: Planner,
    /// The result of the last transaction.
    board: Board,
    /// The key `proven` as of that board.
    stored_proven: Option<KeyValue>,
    /// When a proof that is not due yet will be.
    proof_at: Option<Instant>,
    time_limit: Duration,
    demand: Sender<Demand>,
    changes: Receiver<Demand>,
}

impl Participant {
    pub(super) fn new(
        own: Identity,
        demand: &Sender<Demand>,
        max_parallel: NonZeroUsize,
        time_limit: Duration,
    ) -> Participant {
        // The operating system seeds hashers, whereas a program may have seeded `fastrand` with a constant.
        let id = format!("{:016x}", RandomState::new().hash_one(uptime()));
        Participant {
            planner: Planner::new(&own.prefix, max_parallel, id),
            own,
            board: Board::default(),
            stored_proven: None,
            proof_at: None,
            time_limit,
            demand: demand.clone(),
            changes: demand.subscribe(),
        }
    }

    /// Runs until `stop`, and then stores the last outcome.
    pub(super) async fn run(mut self, stop: Stop) -> Result<(), Error> {
        tokio::select! {
            biased;
            _ = stop => {}
            never = Box::pin(self.follow_demand()) => match never {},
        }
        self.demand.send_modify(|demand| {
            demand.request = None;
            demand.ending.get_or_insert(Ending::Close);
        });
        Box::pin(self.settle()).await?;
        if self.board.turn_of(&self.planner.id).is_some_and(|held| held.turn.error.is_some()) {
            self.own.leave_rejection_to_turn();
        }
        Ok(())
    }

    async fn follow_demand(&mut self) -> Infallible {
        loop {
            match self.settle().await {
                Ok(wake) => self.wait_for_work(wake).await,
                Err(error) => {
                    self.own.client.settings().notify(&Notice::TurnFailed(&error));
                    sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    /// Reads the board, and takes steps until there is only something to wait for.
    async fn settle(&mut self) -> Result<Wake, Error> {
        let mut demand = self.read_demand();
        self.commit(None).await?;
        loop {
            let step = self.planner.plan(&demand, &self.board);
            if let Step::Wait(wake) = step {
                return Ok(wake);
            }
            if let Some(done) = Box::pin(self.take(step)).await? {
                self.planner.complete(&done, &demand, &self.board);
                self.schedule_proof(&done);
            }
            demand = self.read_demand();
        }
    }

    /// The program's demand. Also tells the planner what else has changed in this process.
    fn read_demand(&mut self) -> Demand {
        self.planner.name = self.own.name();
        self.planner.lease = *self.own.lease.borrow_and_update();
        if self.proof_at.take_if(|time| *time <= now()).is_some() {
            self.planner.proof.iter_mut().for_each(|proof| proof.is_due = true);
        }
        self.changes.borrow_and_update().clone()
    }

    /// Carries out `step`. Returns what it has amounted to; `None` if the new board decides again, as after a conflict.
    async fn take(&mut self, step: Step) -> Result<Option<Step>, Error> {
        let Identity { client, prefix, .. } = &self.own;
        let stored = self.stored_proven.as_ref();
        let history = self.planner.incarnation;
        match &step {
            Step::Write(write) | Step::Record { write: Some(write), .. } => {
                return Ok(self.commit(Some(write)).await?.then_some(step));
            }
            &Step::Compare(version) => {
                let is_current =
                    Settings::stored(client, prefix).find(version, CURRENT).await?.is_some();
                self.board.compared = Some(Comparison { version, is_current });
            }
            &Step::Prove(version) => {
                let record = proven::record(&self.own, version, stored, history);
                if Box::pin(record).await? == Progress::Open {
                    return Ok(Some(Step::PostponeProof));
                }
            }
            &Step::Reaffirm(version) => {
                let stored = stored.expect("the board has proven settings");
                let reaffirm = proven::reaffirm(&self.own, version, stored, history);
                if Box::pin(reaffirm).await? == Progress::Open {
                    return self.commit(None).await.map(|_| None);
                }
            }
            Step::Grant(request) => {
                self.demand.send_if_modified(|demand| {
                    demand.request_mut(request.serial).map(|it| it.is_granted = true).is_some()
                });
            }
            Step::Record { write: None, .. }
            | Step::PostponeProof
            | Step::DropProof
            | Step::Wait(_) => {}
        }
        Ok(Some(step))
    }

    /// The time is random, so that the first participant stores the proof and the others only read it.
    fn schedule_proof(&mut self, done: &Step) {
        let delay = match done {
            // The success may be the return to the proven settings that frees a turn.
            Step::Record { .. } if self.board.taken_turns().next().is_some() => {
                REAFFIRM_DELAY_MAX.mul_f64(fastrand::f64())
            }
            Step::Record { .. } | Step::PostponeProof => TTL.mul_f64(0.5 + fastrand::f64()),
            _ => return,
        };
        let is_pending = self.planner.proof.is_some_and(|proof| !proof.is_due);
        self.proof_at = is_pending.then(|| now() + delay);
    }

    /// Commits `write`, if any, and replaces the board. Returns false after a conflict.
    async fn commit(&mut self, write: Option<&Write>) -> Result<bool, Error> {
        let needs_lease =
            matches!(write, Some(Write::Store(_) | Write::Claim { .. } | Write::Enqueue(_)));
        let lease = if needs_lease { self.lease().await? } else { 0 };
        if let Some(Write::Enqueue(place)) = write {
            // The place may exist even after an error.
            self.planner.place = Some(place.clone());
        }
        let mut committed = transaction::commit(&self.own, &self.planner, write, lease).await?;
        if differ(self.planner.incarnation, incarnation(&self.own.client)) {
            committed = Box::pin(self.start_over()).await?;
        }
        self.planner.incarnation = incarnation(&self.own.client);
        self.planner.observe(&committed.board);
        self.board = committed.board;
        self.stored_proven = committed.proven;
        Ok(committed.succeeded)
    }

    /// Reads the board of a cluster that was restored. Whatever was written before counts as failed.
    async fn start_over(&mut self) -> Result<Committed, Error> {
        let client = &self.own.client;
        // The lease of a restored place may be the present one, so that it would never expire.
        let places = client.get_prefix(self.planner.keys.queue()).await?.kvs;
        for place in places.iter().filter(|kv| kv.key.ends_with(self.planner.id.as_bytes())) {
            client.delete(&place.key).await?;
        }
        // The backup may have an earlier turn of this machine, or lack the present one.
        self.planner.inheritance = Inheritance::Unknown;
        self.planner.proof = None;
        self.planner.differing.clear();
        self.planner.retry_revision = None;
        let read = transaction::commit(&self.own, &self.planner, None, 0).await?;
        Ok(Committed { succeeded: false, ..read })
    }

    /// Waits until the reporter has a lease.
    async fn lease(&self) -> Result<i64, Error> {
        let mut changes = self.own.lease.clone();
        let granted = async {
            let lease = changes.wait_for(Option::is_some).await.ok().and_then(|lease| *lease);
            lease.ok_or(Error::LeaseExpired)
        };
        self.own.client.within_timeout(granted).await
    }

    /// Waits for `wake`. A change of the demand that calls for no step, as the begin of an attempt, costs no read.
    async fn wait_for_work(&mut self, mut wake: Wake) {
        loop {
            let lease = self.planner.lease;
            self.wait(&wake).await;
            let demand = self.read_demand();
            wake = Wake::Nothing;
            let is_idle = self.planner.plan(&demand, &self.board) == Step::Wait(Wake::Nothing);
            if !is_idle || self.planner.lease != lease {
                return;
            }
        }
    }

    async fn wait(&mut self, wake: &Wake) {
        let client = &self.own.client;
        let mut watches = Vec::new();
        let time_max = match wake {
            Wake::Nothing => None,
            Wake::Poll => Some(POLL_INTERVAL),
            Wake::Key(key) => {
                watches.push(client.watch(key));
                Some(WATCH_TIME_MAX)
            }
            Wake::Turns => {
                watches.push(client.watch_prefix(self.planner.keys.turns()));
                watches.extend(self.planner.place.iter().map(|place| client.watch(place)));
                Some(WATCH_TIME_MAX)
            }
        };
        let wake_at = time_max.map(|time| now() + time).into_iter().chain(self.proof_at).min();
        let Demand { attempt, outcome, .. } = self.changes.borrow().clone();
        let attempt = attempt.filter(|_| outcome.is_none());
        let overdue_at = attempt.and_then(|attempt| attempt.begun_at.checked_add(self.time_limit));
        let watches = watches.into_iter().map(|watch| watch.from_revision(self.board.revision + 1));
        let mut events = FuturesUnordered::from_iter(watches.map(first_event));
        tokio::select! {
            _ = self.changes.changed() => {}
            Some(()) = events.next() => {}
            Ok(()) = self.own.lease.changed() => {}
            () = until(wake_at) => {}
            () = until(overdue_at) => self.fail_overdue_attempt(),
        }
    }

    fn fail_overdue_attempt(&self) {
        let error = format!("it has not finished its turn within {} s", self.time_limit.as_secs());
        self.demand.send_modify(|demand| {
            if let Some(attempt) =
                demand.attempt.filter(|it| it.begun_at.elapsed() >= self.time_limit)
            {
                demand.conclude(Outcome {
                    version: attempt.version,
                    error: Some(error),
                    ..Outcome::default()
                });
            }
        });
    }
}

/// Completes at the first event, or if the watch ends.
async fn first_event(watch: WatchBuilder) {
    if async { watch.await?.next().await }.await.is_err() {
        // Sleep, or a watch that fails at once would make this a busy loop.
        sleep(RETRY_PAUSE).await;
    }
}

async fn until(time: Option<Instant>) {
    match time {
        Some(time) => sleep_until(time.into()).await,
        None => pending().await,
    }
}
