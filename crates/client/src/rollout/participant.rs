//! The background task of [`Turns`](super::Turns). Each step makes the store agree with the program's [`Demand`].
//!
//! **Invariant:** the program is granted a change only while a stored turn names this process, and a turn that it has
//! used is deleted only after a success, or if an operator has given up on it. Every write of the turn compares its
//! revision. After a conflict, an error or a restore, the task reads all turns again.
//!
//! A program that fails outside a turn, as at its start, stores a *mark*. It stops the others like a failed turn, but ends
//! with its lease. The program still needs a slot for a change, because it may have recovered, but goes first in the queue.
//!
//! The task uses the lease of the reporter. One of its own would double the renewals of a fleet during each rollout.

use std::convert::Infallible;
use std::future::pending;
use std::hash::{BuildHasher, RandomState};
use std::num::NonZeroUsize;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::watch::{Receiver, Sender};
use tokio::time::{sleep, sleep_until};

use super::demand::{Demand, Outcome, Request};
use super::proven::{self, find_version};
use super::queue::{Move, Situation};
use super::record::{Keys, Version};
use super::reporter::{Identity, RETRY_PAUSE, TTL, differ, incarnation};
use super::turn::{Held, SharedKeys, Turn, all_held, is_urgent};
use crate::clock::{now, uptime};
use crate::coordination::task::Stop;
use crate::error::Error;
use crate::transport::settings::Notice;
use crate::txn::{Compare, Op, Txn};
use crate::watch::WatchBuilder;

/// A waiter looks again after this time, in case the keys were changed by hand.
const WATCH_TIME_MAX: Duration = Duration::from_secs(60);

/// The interval of reads where nothing is watched.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Why a step has ended early.
enum Interruption {
    /// The stored turn is not the one that this task knows.
    Outdated,
    Failed(Error),
}

impl From<Error> for Interruption {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

/// What causes the next step, besides the program and a change of the lease.
enum Wake {
    Now,
    Poll,
    Events(Vec<WatchBuilder>),
    Nothing,
}

/// Which turn of an earlier process with this name is continued.
enum Inheritance {
    Unknown,
    /// That of the process with this id. Later ones belong to a namesake that runs beside this process.
    From(String),
    None,
}

/// A success that may become the last proven version.
#[derive(Clone, Copy)]
struct Proof {
    version: Version,
    due_at: Instant,
}

pub(super) struct Participant {
    own: Identity,
    id: String,
    keys: SharedKeys,
    max_parallel: NonZeroUsize,
    time_limit: Duration,
    demand: Sender<Demand>,
    changes: Receiver<Demand>,
    held: Option<Held>,
    /// Whether `held` is known to agree with the store.
    is_certain: bool,
    incarnation: Option<u64>,
    inheritance: Inheritance,
    /// The first revision that it has asked for since its last turn, which orders the queue.
    waits_since: Option<i64>,
    /// The key and the lease of a place in the queue that may exist.
    place: Option<(Bytes, i64)>,
    /// The serial number of the last outcome that was stored.
    recorded: u64,
    proof: Option<Proof>,
    has_succeeded: bool,
}

impl Participant {
    pub(super) fn new(
        own: Identity,
        demand: &Sender<Demand>,
        max_parallel: NonZeroUsize,
        time_limit: Duration,
    ) -> Participant {
        Participant {
            // The operating system seeds hashers, whereas a program may have seeded `fastrand` with a constant.
            id: format!("{:016x}", RandomState::new().hash_one(uptime())),
            keys: SharedKeys::of(&own.prefix),
            own,
            max_parallel,
            time_limit,
            demand: demand.clone(),
            changes: demand.subscribe(),
            held: None,
            is_certain: false,
            incarnation: None,
            inheritance: Inheritance::Unknown,
            waits_since: None,
            place: None,
            recorded: 0,
            proof: None,
            has_succeeded: false,
        }
    }

    /// Runs until `stop`, and then takes a last step, which stores the last outcome.
    pub(super) async fn run(mut self, stop: Stop) -> Result<(), Error> {
        tokio::select! {
            biased;
            _ = stop => {}
            never = Box::pin(self.follow_demand()) => match never {},
        }
        self.demand.send_modify(|demand| demand.request = None);
        self.is_certain = false;
        if let Err(Interruption::Failed(error)) = Box::pin(self.step()).await {
            return Err(error);
        }
        // The reporter may keep its lease, so show here that a turn has lost its holder.
        let Some(held) = self.held else { return Ok(()) };
        let txn =
            self.own.client.txn().when(Compare::mod_revision(&held.key).equals(held.mod_revision));
        let txn = if held.is_mark { txn.then(Op::delete(&held.key)) } else { txn };
        txn.then(Op::delete(held.alive_key())).commit().await.map(drop)
    }

    async fn follow_demand(&mut self) -> Infallible {
        loop {
            match self.step().await {
                Ok(wake) => self.wait(wake).await,
                Err(Interruption::Outdated) => self.is_certain = false,
                Err(Interruption::Failed(error)) => {
                    self.own.client.settings().notify(&Notice::TurnFailed(&error));
                    self.is_certain = false;
                    sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    async fn step(&mut self) -> Result<Wake, Interruption> {
        let demand = self.changes.borrow_and_update().clone();
        let lease = *self.own.lease.borrow_and_update();
        if let Some(wake) = self.find_own_turn().await? {
            return Ok(wake);
        }
        if let Some(held) = self.held.clone().filter(|held| Some(held.lease) != lease) {
            self.store(held).await?;
        }
        if demand.request.is_none() {
            self.leave_queue().await?;
        }
        if let Some(outcome) = demand.outcome.filter(|outcome| outcome.serial != self.recorded) {
            let serial = outcome.serial;
            self.record(outcome).await?;
            self.recorded = serial;
        }
        let is_idle = demand.request.is_none() && demand.attempt.is_none();
        if is_idle && self.held.as_ref().is_some_and(|held| held.turn.error.is_none()) {
            // The request was withdrawn before the program has used the turn.
            self.release(self.own.client.txn()).await?;
        }
        self.record_proof().await?;
        match demand.request {
            Some(request) if !request.is_granted => Box::pin(self.seek(request)).await,
            _ => Ok(Wake::Nothing),
        }
    }

    /// Reads all turns unless its own is certain. Returns what to wait for if it inherits one that still has a lease.
    async fn find_own_turn(&mut self) -> Result<Option<Wake>, Error> {
        let client = &self.own.client;
        if self.is_certain && self.incarnation == incarnation(client) {
            return Ok(None);
        }
        let listing = client.get_prefix(self.keys.turns()).await?;
        if differ(self.incarnation, incarnation(client)) {
            // The lease of a restored place may be the present one, so that it would never expire.
            let places = client.get_prefix(self.keys.queue()).await?.kvs;
            for place in places.iter().filter(|kv| kv.key.ends_with(self.id.as_bytes())) {
                client.delete(&place.key).await?;
            }
            // The backup may have an earlier turn of this machine, or lack the present one.
            self.inheritance = Inheritance::Unknown;
            self.proof = None;
        }
        self.incarnation = incarnation(client);
        let turns = all_held(&listing.kvs);
        self.held = turns.iter().find(|held| held.id == self.id).cloned();
        if self.held.is_none()
            && self.changes.borrow().outcome.as_ref().is_some_and(|it| it.error.is_some())
        {
            // Store the failure again, because it may have vanished with its lease or in a restore.
            self.recorded = 0;
        }
        let inherited = turns.into_iter().find(|held| match &self.inheritance {
            Inheritance::Unknown => held.name == self.own.name(),
            Inheritance::From(id) => held.id == *id,
            Inheritance::None => false,
        });
        let Some(mut inherited) = inherited.filter(|_| self.held.is_none()) else {
            self.inheritance = Inheritance::None;
            self.is_certain = true;
            return Ok(None);
        };
        self.inheritance = Inheritance::From(inherited.id.clone());
        self.is_certain = !inherited.turn.is_alive;
        if inherited.turn.is_alive {
            // Only the expiry tells a predecessor that was killed from a namesake that is in its turn.
            let watch = client.watch(inherited.alive_key()).from_revision(listing.revision + 1);
            return Ok(Some(Wake::Events(vec![watch])));
        }
        inherited.turn.error.get_or_insert_with(|| "it was restarted in its turn".to_owned());
        inherited.turn.is_retrying = false;
        self.held = Some(inherited);
        Ok(None)
    }

    async fn record(&mut self, outcome: Outcome) -> Result<(), Interruption> {
        let Outcome { version, error, is_retrying, .. } = outcome.clone();
        self.proof = None;
        let given_up = Keys::of(&self.own.prefix, &self.own.name()).given_up;
        if error.is_none() {
            return self.record_success(&outcome, given_up).await;
        }
        if self.own.client.get(given_up).await?.is_some() {
            return match self.held {
                Some(_) => self.release(self.own.client.txn()).await,
                None => Ok(()),
            };
        }
        let mut turn = Turn { version, error, is_retrying, is_alive: true };
        let Some(held) = self.held.clone() else {
            let key = self.keys.extra(&self.id);
            return self.store(Held { key, turn, is_mark: true, ..Held::default() }).await;
        };
        if !self.concerns_turn(version).await? {
            turn.version = held.turn.version;
        }
        // The text of a repeated failure may have a time in it. Storing that would add a revision for each retry.
        let is_repeated = held.turn.error.is_some()
            && held.turn.version == turn.version
            && held.turn.is_retrying == is_retrying;
        self.store(if is_repeated { held } else { Held { turn, ..held } }).await
    }

    async fn record_success(
        &mut self,
        success: &Outcome,
        given_up: Bytes,
    ) -> Result<(), Interruption> {
        let version = success.version;
        if !self.concerns_turn(version).await?
            || differ(success.incarnation, incarnation(&self.own.client))
        {
            return Ok(());
        }
        // Without a turn, all may succeed at the same moment, and no settings have changed. So there is no hurry.
        let is_first = !std::mem::replace(&mut self.has_succeeded, true);
        let due_at = if self.held.is_some() || is_first { now() } else { next_proof_time() };
        self.proof = Some(Proof { version, due_at });
        self.waits_since = None;
        self.release(self.own.client.txn().then(Op::delete(given_up))).await
    }

    /// Whether an outcome of `version` says anything about the rollout. That of a restart with earlier settings must not
    /// free a slot, or the next machine would get the bad ones.
    async fn concerns_turn(&self, version: Version) -> Result<bool, Error> {
        let is_of_turn =
            self.held.as_ref().is_some_and(|it| it.is_extra() || it.turn.version == version);
        Ok(is_of_turn || self.is_current(version).await?)
    }

    /// Keeps trying, because the last waiter may die, or be given up on, after all others are done.
    async fn record_proof(&mut self) -> Result<(), Error> {
        let Some(proof) = self.proof.filter(|proof| proof.due_at <= now()) else { return Ok(()) };
        let is_settled =
            Box::pin(proven::record(&self.own, proof.version, self.incarnation)).await?;
        self.proof = (!is_settled).then(|| Proof { due_at: next_proof_time(), ..proof });
        Ok(())
    }

    /// Takes the next step towards a grant of `request`.
    async fn seek(&mut self, request: Request) -> Result<Wake, Interruption> {
        let Request { version, .. } = request;
        // A marked program needs no slot to try again what it has failed with.
        let held = self.held.clone().filter(|held| !held.is_mark || held.turn.version == version);
        let Some(mut held) = held else { return self.queue_up(request).await };
        if held.is_extra() && held.turn.error.is_none() {
            // It was taken for an urgent change, which a later one has replaced.
            self.release(self.own.client.txn()).await?;
            return Ok(Wake::Now);
        }
        if !held.is_extra() && !self.is_fresh(version, &held).await? {
            return Ok(Wake::Poll);
        }
        if held.turn.version != version {
            held.turn.version = version;
            held.turn.is_retrying = held.turn.error.is_some();
        }
        self.store(held).await?;
        Ok(self.grant(request))
    }

    async fn queue_up(&mut self, request: Request) -> Result<Wake, Interruption> {
        let lease = self.lease().await?;
        let since = *self.waits_since.get_or_insert(request.version.revision.max(1));
        let is_marked = self.held.is_some();
        let place = self.keys.place(if is_marked { 0 } else { since }, &self.id);
        if self.place.as_ref().is_some_and(|(key, _)| *key != place) {
            self.leave_queue().await?;
        }
        let client = self.own.client.clone();
        let mut txn = client.txn();
        if self.place.replace((place.clone(), lease)).is_none_or(|(_, old)| old != lease) {
            txn = txn.then(Op::put_with_lease(&place, self.own.name(), lease));
        }
        let situation = Situation::read(txn, &self.keys, &place, self.max_parallel).await?;
        let is_urgent = is_urgent(situation.urgent.as_ref(), request.version);
        let after_read = |watch: WatchBuilder| watch.from_revision(situation.revision + 1);
        let (key, claim) = match situation.next_move(&self.keys, is_marked) {
            _ if is_urgent => (self.keys.extra(&self.id), client.txn()),
            _ if !situation.has_place => {
                self.place = None;
                return Ok(Wake::Now);
            }
            // If this process was paused since the read, its place has expired.
            Move::Claim(slot) => (slot, client.txn().when(Compare::exists(&place))),
            Move::Follow(ahead) => return Ok(Wake::Events(vec![after_read(client.watch(ahead))])),
            Move::WatchTurns => {
                let watches = [client.watch_prefix(self.keys.turns()), client.watch(&place)];
                return Ok(Wake::Events(watches.map(after_read).into()));
            }
        };
        let Some(held) = self.claim(key, request.version, claim.then(Op::delete(&place))).await?
        else {
            return Ok(Wake::Now);
        };
        let may_apply = is_urgent || self.is_fresh(request.version, &held).await?;
        Ok(if may_apply { self.grant(request) } else { Wake::Poll })
    }

    /// Commits `txn` with a new turn at `key`, which replaces the mark if there is one. Returns `None` after a conflict.
    async fn claim(
        &mut self,
        key: Bytes,
        version: Version,
        mut txn: Txn,
    ) -> Result<Option<Held>, Error> {
        let mark = self.held.clone().unwrap_or_default();
        let turn = Turn { version, is_retrying: mark.is_mark, ..mark.turn.clone() };
        let mut held = Held { key, turn, ..Held::default() };
        if held.key == mark.key {
            held.mod_revision = mark.mod_revision;
        } else if mark.is_mark {
            txn = txn.then(Op::delete(&mark.key)).then(Op::delete(mark.alive_key()));
        }
        let claimed = self.write(held, txn).await?;
        match &claimed {
            Some(held) => {
                self.held = Some(held.clone());
                self.place = None;
            }
            None => self.is_certain = !mark.is_mark,
        }
        Ok(claimed)
    }

    fn grant(&self, request: Request) -> Wake {
        debug_assert!(self.held.as_ref().is_some_and(|held| held.turn.version == request.version));
        self.demand.send_if_modified(|demand| {
            demand.request_mut(request.serial).map(|request| request.is_granted = true).is_some()
        });
        Wake::Nothing
    }

    /// Whether `version` has all changes from before the turn. The turn may be free because one of them has undone it.
    async fn is_fresh(&self, version: Version, held: &Held) -> Result<bool, Error> {
        Ok(version.revision > held.create_revision || self.is_current(version).await?)
    }

    async fn is_current(&self, version: Version) -> Result<bool, Error> {
        Ok(find_version(&self.own.client, &self.own.prefix, version, 0).await?.is_some())
    }

    /// Makes `held` the stored turn. If it is that already, only checks that it was not freed.
    async fn store(&mut self, held: Held) -> Result<(), Interruption> {
        let written = self.write(held, self.own.client.txn()).await?;
        self.held = Some(written.ok_or(Interruption::Outdated)?);
        Ok(())
    }

    /// Commits `txn` with the writes of `held`. Returns `None` if a condition fails, or its key has another revision.
    async fn write(&mut self, held: Held, txn: Txn) -> Result<Option<Held>, Error> {
        let lease = self.lease().await?;
        let turn = Turn { is_alive: true, ..held.turn };
        let mut held = Held { name: self.own.name(), id: self.id.clone(), lease, turn, ..held };
        let txn = txn.when(Compare::mod_revision(&held.key).equals(held.mod_revision));
        if self.held.as_ref() == Some(&held) {
            return Ok(txn.commit().await?.succeeded.then_some(held));
        }
        let turn_lease = if held.is_mark { lease } else { 0 };
        let txn = txn.then(Op::put_with_lease(&held.key, held.encode(), turn_lease));
        let result = txn.then(Op::put_with_lease(held.alive_key(), "", lease)).commit().await?;
        if held.mod_revision == 0 {
            held.create_revision = result.revision;
        }
        held.mod_revision = result.revision;
        Ok(result.succeeded.then_some(held))
    }

    /// Commits `txn` with the deletion of the turn, if there is one.
    async fn release(&mut self, mut txn: Txn) -> Result<(), Interruption> {
        if let Some(held) = &self.held {
            txn = txn.when(Compare::mod_revision(&held.key).equals(held.mod_revision));
            txn = txn.then(Op::delete(&held.key)).then(Op::delete(held.alive_key()));
        }
        if !txn.commit().await?.succeeded {
            return Err(Interruption::Outdated);
        }
        self.held = None;
        Ok(())
    }

    async fn leave_queue(&mut self) -> Result<(), Error> {
        if let Some((key, _)) = &self.place {
            self.own.client.delete(key).await?;
        }
        self.place = None;
        Ok(())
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

    async fn wait(&mut self, wake: Wake) {
        let (watches, time_max) = match wake {
            Wake::Now => return,
            Wake::Poll => (Vec::new(), Some(POLL_INTERVAL)),
            Wake::Events(watches) => (watches, Some(WATCH_TIME_MAX)),
            Wake::Nothing => (Vec::new(), None),
        };
        // Until an inherited turn is free, a step does nothing else.
        let proof_at = self.proof.map(|proof| proof.due_at).filter(|_| self.is_certain);
        let wake_at = time_max.map(|time| now() + time).into_iter().chain(proof_at).min();
        let Demand { attempt, outcome, .. } = self.changes.borrow().clone();
        let attempt = attempt.filter(|_| outcome.is_none());
        let overdue_at = attempt.and_then(|attempt| attempt.begun_at.checked_add(self.time_limit));
        let mut events = FuturesUnordered::from_iter(watches.into_iter().map(first_event));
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

/// The time is random, so that the first participant stores the proof and the others only read it.
fn next_proof_time() -> Instant {
    now() + TTL.mul_f64(0.5 + fastrand::f64())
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
