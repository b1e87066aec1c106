//! The decisions of a turn: the next step follows from the program's [`Demand`] and the [`Board`], without a call or a
//! clock.
//!
//! **Invariant:** the program is granted a change only while a stored turn names this process. A turn that it has used
//! is deleted only after a success, if the program has reverted the change and left without a failure, if the settings
//! have returned to the proven ones, or if an operator has given up on it. Every write of a turn compares its revision,
//! so a step that was planned on an outdated board has no effect.
//!
//! A program that fails outside a turn, as at its start, stores a *mark*. It stops the others like a failed turn, but ends
//! with its lease. The program still needs a slot for a change, because it may have recovered, but goes first in the queue.

use std::num::NonZeroUsize;

use bytes::Bytes;

use super::board::{Board, Move};
use super::demand::{Demand, Outcome, Request};
use super::record::Version;
use super::reporter::Ending;
use super::turn::{Held, SharedKeys, Turn};

/// What a participant does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Write(Write),
    /// Store the program's last outcome, which may need no write.
    Record {
        write: Option<Write>,
        proof: Option<Proof>,
    },
    /// Find out whether the settings still have this version.
    Compare(Version),
    /// Store this version as the last proven one, if all others have applied it.
    Prove(Version),
    /// If the settings of this version equal the proven ones, store it as proven. It is complete if they differ.
    Reaffirm(Version),
    /// Try the proof again later.
    PostponeProof,
    DropProof,
    /// Let the program apply what it has asked for.
    Grant(Request),
    Wait(Wake),
}

/// A transaction. Each [`Held`] has the revision at which its key is expected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Write {
    /// Store the turn, and show that its holder is alive.
    Store(Held),
    /// Like `Store`, and delete the own place and the own `mark`. A slot requires that the place still exists, because
    /// this process may have been paused since the read.
    Claim {
        held: Held,
        mark: Option<Held>,
    },
    Free(Held),
    /// Free the turn, if any, and count again if an operator has given up.
    Succeed(Option<Held>),
    /// Show that the turn has lost its holder.
    Abandon(Held),
    Enqueue(Bytes),
    Dequeue,
}

/// What causes the next step, besides the program, a proof that is due and a change of the lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Wake {
    Nothing,
    /// Nothing can be watched, so look again after a while.
    Poll,
    Key(Bytes),
    /// A change of any turn, or of the own place.
    Turns,
}

/// A success that may become the last proven version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Proof {
    pub(super) version: Version,
    pub(super) is_due: bool,
}

/// Which turn of an earlier process with this name is continued.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Inheritance {
    Unknown,
    /// That of the process with this id. Later ones belong to a namesake that runs beside this process.
    From(String),
    None,
}

/// Who a participant is, and what it remembers between steps.
#[derive(Clone, Debug)]
pub(super) struct Planner {
    pub(super) keys: SharedKeys,
    pub(super) max_parallel: NonZeroUsize,
    pub(super) name: String,
    /// Identifies this process, because names can be shared.
    pub(super) id: String,
    pub(super) lease: Option<i64>,
    pub(super) incarnation: Option<u64>,
    pub(super) inheritance: Inheritance,
    /// The first revision that it has asked for since its last success, which orders the queue.
    pub(super) waits_since: Option<i64>,
    /// The key of a place in the queue that may exist.
    pub(super) place: Option<Bytes>,
    /// The serial number of the last outcome that was stored.
    pub(super) recorded: u64,
    pub(super) proof: Option<Proof>,
    pub(super) has_succeeded: bool,
    /// The versions of the proof and of the request, if they are known to differ from the proven settings.
    pub(super) differing: Vec<Version>,
    /// The board's `retry_revision` at the start or at the last grant. Only a later request counts.
    pub(super) retry_revision: Option<i64>,
}

impl Planner {
    pub(super) fn new(prefix: &[u8], max_parallel: NonZeroUsize, id: String) -> Planner {
        Planner {
            keys: SharedKeys::of(prefix),
            max_parallel,
            name: String::new(),
            id,
            lease: None,
            incarnation: None,
            inheritance: Inheritance::Unknown,
            waits_since: None,
            place: None,
            recorded: 0,
            proof: None,
            has_succeeded: false,
            differing: Vec::new(),
            retry_revision: None,
        }
    }

    /// Takes note of a new `board`.
    pub(super) fn observe(&mut self, board: &Board) {
        let inherited = self.inherited(board).filter(|_| board.turn_of(&self.id).is_none());
        self.inheritance =
            inherited.map_or(Inheritance::None, |held| Inheritance::From(held.id.clone()));
        self.retry_revision.get_or_insert(board.retry_revision);
    }

    /// Takes note of a `step` that has succeeded.
    pub(super) fn complete(&mut self, step: &Step, demand: &Demand, board: &Board) {
        match step {
            Step::Record { proof, .. } => {
                self.recorded = demand.outcome.as_ref().map_or(0, |outcome| outcome.serial);
                self.proof = *proof;
                if proof.is_some() {
                    self.has_succeeded = true;
                    self.waits_since = None;
                }
            }
            Step::Write(Write::Enqueue(_)) => {
                self.waits_since = demand.request.map(|request| self.since(request));
            }
            Step::Write(Write::Claim { .. } | Write::Dequeue) => self.place = None,
            Step::PostponeProof => self.proof.iter_mut().for_each(|proof| proof.is_due = false),
            Step::Prove(_) | Step::DropProof => self.proof = None,
            Step::Reaffirm(version) => {
                self.differing.retain(|it| self.proof.is_some_and(|proof| proof.version == *it));
                self.differing.push(*version);
            }
            Step::Grant(_) => self.retry_revision = Some(board.retry_revision),
            Step::Write(_) | Step::Compare(_) | Step::Wait(_) => {}
        }
    }

    /// The next step towards a store that agrees with `demand`.
    pub(super) fn plan(&self, demand: &Demand, board: &Board) -> Step {
        let held = board.turn_of(&self.id);
        let is_running = demand.ending.is_none();
        if let Some(earlier) = self.inherited(board).filter(|_| is_running) {
            return inherit(earlier);
        }
        if let Some(held) = held.filter(|held| is_running && Some(held.lease) != self.lease) {
            return Step::Write(Write::Store(held.clone()));
        }
        let is_held_back = demand.request.is_some_and(|request| {
            request.awaits_retry && self.retry_revision >= Some(board.retry_revision)
        });
        if (demand.request.is_none() || is_held_back) && self.place.is_some() {
            return Step::Write(Write::Dequeue);
        }
        if let Some(outcome) = demand.outcome.as_ref().filter(|it| self.lacks(it, demand, board)) {
            return self.record(outcome, board);
        }
        let is_idle = demand.request.is_none() && demand.attempt.is_none();
        if let Some(held) = held.filter(|held| is_idle && held.turn.error.is_none()) {
            // The request was withdrawn before the program has used the turn.
            return Step::Write(Write::Free(held.clone()));
        }
        if let Some(void) = self.void_turn(board) {
            return Step::Write(Write::Free(void.clone()));
        }
        if let Some(proof) = self.proof.filter(|proof| proof.is_due) {
            return self.prove(proof.version, board);
        }
        if let Some((held, ending)) = held.zip(demand.ending) {
            return end(held, ending);
        }
        match demand.request.filter(|request| !request.is_granted) {
            Some(_) if is_held_back => Step::Wait(Wake::Key(self.keys.retry())),
            Some(request) => self.seek(request, demand, board),
            None => Step::Wait(Wake::Nothing),
        }
    }

    fn inherited<'b>(&self, board: &'b Board) -> Option<&'b Held> {
        board.turns.iter().find(|held| match &self.inheritance {
            Inheritance::Unknown => held.name == self.name,
            Inheritance::From(id) => held.id == *id,
            Inheritance::None => false,
        })
    }

    /// Whether the store lacks `outcome`. A failure may have vanished with its lease, or in a restore.
    fn lacks(&self, outcome: &Outcome, demand: &Demand, board: &Board) -> bool {
        let has_vanished = outcome.error.is_some() && board.turn_of(&self.id).is_none();
        outcome.serial != self.recorded
            || has_vanished && !board.is_given_up && demand.ending.is_none()
    }

    fn record(&self, outcome: &Outcome, board: &Board) -> Step {
        let held = board.turn_of(&self.id);
        let version = outcome.version;
        let without_proof = |write| Step::Record { write, proof: None };
        let mut turn = Turn {
            version,
            error: outcome.error.clone(),
            is_retrying: outcome.is_retrying,
            is_alive: true,
        };
        if turn.error.is_some() && board.is_given_up {
            return without_proof(held.cloned().map(Write::Free));
        }
        if turn.error.is_some() && held.is_none() {
            let key = self.keys.extra(&self.id);
            let mark = Held { key, turn, is_mark: true, ..Held::default() };
            return without_proof(Some(Write::Store(mark)));
        }
        // The outcome of a restart with earlier settings says nothing about the rollout. It must not free a slot, or the
        // next machine would get the bad ones.
        let is_of_turn = held.is_some_and(|held| held.is_extra() || held.turn.version == version);
        let Some(is_relevant) = is_of_turn.then_some(true).or(board.is_current(version)) else {
            return Step::Compare(version);
        };
        let Some(held) = held.filter(|_| turn.error.is_some()) else {
            if !is_relevant || outcome.is_of_other_incarnation(self.incarnation) {
                return without_proof(None);
            }
            let needs_write = held.is_some() || board.is_given_up;
            // Without a turn, all may succeed at the same moment, and no settings have changed. So there is no hurry.
            let is_due = held.is_some() || !self.has_succeeded;
            return Step::Record {
                write: needs_write.then(|| Write::Succeed(held.cloned())),
                proof: Some(Proof { version, is_due }),
            };
        };
        if !is_relevant {
            turn.version = held.turn.version;
        }
        // The text of a repeated failure may have a time in it. Storing that would add a revision for each retry.
        let is_repeated = held.turn.error.is_some()
            && held.turn.version == turn.version
            && held.turn.is_retrying == turn.is_retrying;
        without_proof((!is_repeated).then(|| Write::Store(Held { turn, ..held.clone() })))
    }

    /// The next step towards a grant of `request`.
    fn seek(&self, request: Request, demand: &Demand, board: &Board) -> Step {
        let version = request.version;
        // A marked program needs no slot to go on with what it has failed with.
        let goes_on = |mark: &Held| mark.turn.version == version && !request.awaits_retry;
        let held = board.turn_of(&self.id).filter(|held| !held.is_mark || goes_on(held));
        let Some(held) = held else { return self.queue_up(request, board) };
        if held.is_extra() && held.turn.error.is_none() && held.turn.version != version {
            // It was taken for an urgent change, which a later one has replaced.
            return Step::Write(Write::Free(held.clone()));
        }
        // The version must have all changes from before the turn, which may be free because one of them has undone it.
        if !held.is_extra() && version.revision <= held.create_revision {
            match board.is_current(version) {
                None => return Step::Compare(version),
                Some(false) => return Step::Wait(Wake::Poll),
                Some(true) => {}
            }
        }
        // A turn shows an attempt, so that it is not freed meanwhile. Only the endless retries of a final failure do not,
        // because each would add two revisions.
        let has_failed =
            demand.outcome.as_ref().is_some_and(|it| it.error.is_some() && it.version == version);
        let is_shown = !held.turn.has_stopped() || has_failed && !request.awaits_retry;
        if held.turn.version == version && is_shown {
            return Step::Grant(request);
        }
        let turn = Turn { version, is_retrying: held.turn.error.is_some(), ..held.turn.clone() };
        Step::Write(Write::Store(Held { turn, ..held.clone() }))
    }

    fn since(&self, request: Request) -> i64 {
        self.waits_since.unwrap_or(request.version.revision.max(1))
    }

    fn queue_up(&self, request: Request, board: &Board) -> Step {
        let mark = board.turn_of(&self.id);
        let place = self.keys.place(if mark.is_some() { 0 } else { self.since(request) }, &self.id);
        if self.place.as_ref().is_some_and(|own| *own != place) {
            return Step::Write(Write::Dequeue);
        }
        let key = match board.next_move(&self.keys, self.max_parallel, mark.is_some()) {
            _ if board.is_urgent(request.version) => self.keys.extra(&self.id),
            _ if board.place_lease.is_none() || board.place_lease != self.lease => {
                return Step::Write(Write::Enqueue(place));
            }
            Move::Claim(slot) => slot,
            Move::Follow(ahead) => return Step::Wait(Wake::Key(ahead)),
            Move::WatchTurns => {
                let mut known = self.proof.iter().map(|it| it.version).chain([request.version]);
                let version = known.find(|version| self.may_reaffirm(*version, board));
                return version.map_or(Step::Wait(Wake::Turns), Step::Reaffirm);
            }
        };
        let error = mark.and_then(|mark| mark.turn.error.clone());
        let turn =
            Turn { version: request.version, is_retrying: error.is_some(), error, is_alive: true };
        let mut held = Held { key, turn, ..Held::default() };
        // An urgent turn has the key of the mark, and so overwrites it.
        held.mod_revision = mark.filter(|it| it.key == held.key).map_or(0, |it| it.mod_revision);
        let mark = mark.filter(|mark| mark.key != held.key).cloned();
        Step::Write(Write::Claim { held, mark })
    }

    /// Another's turn that guards nothing. The own one ends with the next success.
    fn void_turn<'b>(&self, board: &'b Board) -> Option<&'b Held> {
        let proven = board.proven.as_ref()?.version;
        board.turns.iter().find(|held| held.id != self.id && held.is_void(proven))
    }

    /// Whether `version` may equal the proven settings, and recording that would void a turn now or later.
    fn may_reaffirm(&self, version: Version, board: &Board) -> bool {
        let Some(proven) = board.proven.as_ref().map(|it| it.version) else { return false };
        let is_in_the_way = |held: &Held| {
            let is_earlier = held.turn.version != version
                && (held.turn.version.revision <= version.revision || proven.is_same_as(version));
            let is_open = held.id != self.id && held.mod_revision > proven.revision;
            is_open && (is_earlier || held.turn.has_stopped())
        };
        version.keys == proven.keys
            && !self.differing.contains(&version)
            && board.taken_turns().any(is_in_the_way)
    }

    /// Keeps trying while there are turns or waiters, because the last of them may die after all others are done.
    fn prove(&self, version: Version, board: &Board) -> Step {
        let Some(proven) = &board.proven else { return Step::Prove(version) };
        if self.may_reaffirm(version, board) {
            return Step::Reaffirm(version);
        }
        if proven.version.is_same_as(version) && proven.hash.is_some() {
            let has_earlier_turn =
                board.taken_turns().any(|held| held.mod_revision <= proven.version.revision);
            return if has_earlier_turn { Step::PostponeProof } else { Step::DropProof };
        }
        let is_busy = board.has_waiters || !board.turns.is_empty();
        if is_busy { Step::PostponeProof } else { Step::Prove(version) }
    }
}

fn inherit(earlier: &Held) -> Step {
    if earlier.turn.is_alive {
        // Only the expiry tells a predecessor that was killed from a namesake that is in its turn.
        return Step::Wait(Wake::Key(earlier.alive_key()));
    }
    let mut held = earlier.clone();
    held.turn.error.get_or_insert_with(|| "it was restarted in its turn".to_owned());
    held.turn.is_retrying = false;
    Step::Write(Write::Store(held))
}

/// What becomes of the turn of a program that ends.
fn end(held: &Held, ending: Ending) -> Step {
    if held.is_mark || ending == Ending::Leave && held.turn.error.is_none() {
        return Step::Write(Write::Free(held.clone()));
    }
    // The reporter may keep its lease.
    match held.turn.is_alive {
        true => Step::Write(Write::Abandon(held.clone())),
        false => Step::Wait(Wake::Nothing),
    }
}
