//! Explores every run of three machines that take one turn at a time, under three changes by two writers, a compaction, and
//! a death or a departure. `QUORATE_TURN_FAULTS=2` allows two of those, which takes many minutes.
//!
//! The planner, the rule for proofs and the status of reports are the real ones. The store and `sync` are models. A
//! participant takes its steps without interruption until it has to wait, so conflicts between transactions are left to
//! the tests with real processes.
//!
//! States that differ only in the names of the machines count as one. For that, the model orders the places of one revision
//! by their arrival, and not by the ids.

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::num::NonZeroUsize;

use bytes::Bytes;

use super::board::{Board, Comparison};
use super::demand::{Attempt, Demand, Outcome, Request};
use super::plan::{Planner, Step, Write};
use super::proven::lacks;
use super::record::{Record, Version};
use super::report::{Report, Status};
use super::reporter::Ending;
use super::turn::{Held, Proven, Turn};
use crate::clock::now;

const MACHINES: usize = 3;
const CHANGES: usize = 3;

/// The port with which no machine works.
const BAD: u8 = 0;

/// A participant that takes more steps than this without waiting is in a loop.
const STEPS_MAX: usize = 30;

/// The number of changes that have led to some settings.
type Epoch = usize;

fn version(epoch: Epoch) -> Version {
    Version { revision: 10 * (epoch as i64 + 1), keys: 2 }
}

fn epoch_at(revision: i64) -> Epoch {
    (revision / 10 - 1) as Epoch
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Combines hashes, whatever their order.
fn unordered(hashes: impl Iterator<Item = u64>) -> u64 {
    hashes.fold(0, u64::wrapping_add)
}

/// One writer changes the port, and the other the color. Either may undo the last change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Settings {
    port: u8,
    color: u8,
}

/// A fault that the exploration must find.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Bug {
    StartsWithNewest,
    WaitTrustsRevisions,
    NeverReaffirms,
}

#[derive(Clone, Copy, Debug)]
enum Action {
    Write(Settings),
    Compact,
    /// The machine reads the newest settings, or looks for those to start with.
    Follow(usize),
    /// Only its participant wakes up.
    Wake(usize),
    /// Its command ends.
    Finish(usize),
    Die(usize),
    Restart(usize),
    /// It leaves in order, and one with a new name and no files takes its place.
    Replace(usize),
}

#[derive(Clone)]
struct Machine {
    planner: Planner,
    is_running: bool,
    /// The newest settings that it has read.
    seen: Option<Epoch>,
    files: Option<Epoch>,
    last_success: Option<Epoch>,
    /// The settings from which it has gone back.
    rejection: Option<Settings>,
    is_waiting: bool,
    is_trying: bool,
    /// The last outcome, and whether it was a success.
    outcome: Option<(Epoch, bool)>,
    /// What it reports as applied.
    applied: Option<Epoch>,
}

impl Machine {
    fn new(name: String, id: String) -> Machine {
        let planner = Planner::new(b"/", NonZeroUsize::MIN, id);
        Machine {
            planner: Planner { name, lease: Some(1), has_succeeded: true, ..planner },
            is_running: true,
            seen: None,
            files: None,
            last_success: None,
            rejection: None,
            is_waiting: false,
            is_trying: false,
            outcome: None,
            applied: None,
        }
    }

    fn report(&self) -> Report {
        let mut record = Record { takes_turns: true, ..Record::blank() };
        record.revision = self.applied.map_or(0, |epoch| version(epoch).revision);
        match self.outcome.filter(|(_, has_succeeded)| !has_succeeded) {
            Some((epoch, _)) => {
                record.seen = version(epoch);
                record.error = Some(String::new());
            }
            None => record.seen = self.applied.map_or(record.seen, version),
        }
        Report {
            prefix: Bytes::new(),
            name: String::new(),
            is_alive: self.is_running,
            turn: record.error.is_some().then(Turn::default),
            record: Some(record),
            is_waiting: self.is_waiting,
            is_given_up: false,
        }
    }
}

#[derive(Clone)]
struct World {
    bug: Option<Bug>,
    history: Vec<Settings>,
    /// The oldest settings that can be read.
    compacted: Epoch,
    proven: Proven,
    turns: Vec<Held>,
    queue: Vec<Bytes>,
    machines: [Machine; MACHINES],
    /// How many more machines may die or leave.
    faults: u8,
    /// The machines that have been given the stored bad port, and have not left in order.
    victims: [bool; MACHINES],
}

impl World {
    fn new(bug: Option<Bug>) -> World {
        let mut world = World {
            bug,
            history: vec![Settings { port: 1, color: 0 }],
            compacted: 0,
            proven: Proven { version: version(0), hash: Some(String::new()) },
            turns: Vec::new(),
            queue: Vec::new(),
            machines: std::array::from_fn(|at| Machine::new(at.to_string(), at.to_string())),
            faults: std::env::var("QUORATE_TURN_FAULTS").map_or(1, |text| text.parse().unwrap()),
            victims: [false; MACHINES],
        };
        for action in (0..MACHINES).flat_map(|at| [Action::Follow(at), Action::Wake(at)]) {
            world.act(action);
        }
        world
    }

    fn epoch(&self) -> Epoch {
        self.history.len() - 1
    }

    /// All writes between two changes share this revision, or no two runs would reach the same state.
    fn revision(&self) -> i64 {
        version(self.epoch()).revision + 5
    }

    fn is_bad(&self, epoch: Epoch) -> bool {
        self.history[epoch].port == BAD
    }

    fn equals_proven(&self, epoch: Epoch) -> bool {
        self.history[epoch] == self.history[epoch_at(self.proven.version.revision)]
    }

    /// What the machines do by themselves.
    fn work(&self) -> impl Iterator<Item = Action> {
        let running = self.machines.iter().enumerate().filter(|(_, machine)| machine.is_running);
        running.flat_map(|(at, machine)| {
            let is_behind = machine.seen != Some(self.epoch()) || machine.files.is_none();
            let next = match machine.is_trying {
                true => Some(Action::Finish(at)),
                false => is_behind.then_some(Action::Follow(at)),
            };
            next.into_iter().chain([Action::Wake(at)])
        })
    }

    /// What may happen to them, or not.
    fn disturbances(&self) -> Vec<Action> {
        let mut actions = Vec::new();
        let epoch = self.epoch();
        if epoch < CHANGES {
            let settings = self.history[epoch];
            let new = epoch as u8 + 2;
            let port = if settings.port == BAD { new } else { BAD };
            actions.push(Action::Write(Settings { port, ..settings }));
            actions.push(Action::Write(Settings { color: new, ..settings }));
            actions.extend(epoch.checked_sub(1).map(|last| Action::Write(self.history[last])));
        }
        if self.compacted == 0 && epoch > 0 {
            actions.push(Action::Compact);
        }
        for (at, machine) in self.machines.iter().enumerate() {
            if !machine.is_running {
                actions.push(Action::Restart(at));
            } else if self.faults > 0 {
                actions.extend([Action::Die(at), Action::Replace(at)]);
            }
        }
        actions
    }

    fn act(&mut self, action: Action) {
        self.faults -= u8::from(matches!(action, Action::Die(_) | Action::Replace(_)));
        match action {
            Action::Write(settings) => {
                if settings.port != BAD {
                    self.victims = [false; MACHINES];
                }
                self.history.push(settings);
            }
            Action::Compact => self.compacted = self.epoch(),
            Action::Follow(at) => self.follow(at),
            Action::Wake(at) => {
                self.machines[at].planner.proof.iter_mut().for_each(|proof| proof.is_due = true);
                self.settle(at, false, None);
            }
            Action::Finish(at) => self.finish(at),
            Action::Die(at) => self.end_lease(at),
            Action::Restart(at) => {
                let Machine { planner, last_success, rejection, .. } = self.machines[at].clone();
                let machine = Machine::new(planner.name, planner.id + "+");
                self.machines[at] =
                    Machine { files: last_success, last_success, rejection, ..machine };
            }
            Action::Replace(at) => {
                self.machines[at].is_waiting = false;
                self.settle(at, false, Some(Ending::Leave));
                self.end_lease(at);
                let name = format!("{}+", self.machines[at].planner.id);
                self.machines[at] = Machine::new(name.clone(), name);
                self.victims[at] &= self.turns.iter().any(|held| !held.turn.is_alive);
            }
        }
    }

    fn end_lease(&mut self, at: usize) {
        let Machine { planner, last_success, rejection, .. } = self.machines[at].clone();
        self.queue.retain(|place| Some(place) != planner.place.as_ref());
        self.turns.retain(|held| !(held.id == planner.id && held.is_mark));
        for held in self.turns.iter_mut().filter(|held| held.id == planner.id) {
            held.turn.is_alive = false;
            held.lease = 0;
        }
        let machine = Machine::new(planner.name, planner.id);
        self.machines[at] = Machine { is_running: false, last_success, rejection, ..machine };
    }

    /// The settings with which a machine without files starts; `None` if it needs a turn.
    fn first_settings(&self) -> Option<Epoch> {
        let proven = epoch_at(self.proven.version.revision);
        if self.equals_proven(self.epoch()) {
            Some(self.epoch())
        } else if self.compacted <= proven {
            Some(proven)
        } else {
            (self.bug == Some(Bug::StartsWithNewest)).then_some(self.epoch())
        }
    }

    fn follow(&mut self, at: usize) {
        let epoch = self.epoch();
        if let Some(first) = self.first_settings().filter(|_| self.machines[at].files.is_none()) {
            self.give_files(at, first);
            self.machines[at].seen = Some(first);
            return self.finish(at);
        }
        let settings = self.history[epoch];
        let machine = &mut self.machines[at];
        let is_new = machine.seen.replace(epoch) != Some(epoch);
        machine.rejection.take_if(|rejected| *rejected != settings);
        machine.is_waiting = machine.files.is_none_or(|files| self.history[files] != settings);
        let has_outcome = is_new && (!machine.is_waiting || machine.rejection.is_some());
        if has_outcome {
            machine.outcome = Some((epoch, !machine.is_waiting));
        }
        if !machine.is_waiting {
            machine.applied = Some(epoch);
        }
        self.settle(at, has_outcome, None);
    }

    fn give_files(&mut self, at: usize, epoch: Epoch) {
        self.victims[at] |= (epoch..=self.epoch()).all(|epoch| self.is_bad(epoch));
        let machine = &mut self.machines[at];
        machine.files = Some(epoch);
        machine.is_waiting = false;
        machine.is_trying = true;
        machine.outcome = None;
    }

    fn finish(&mut self, at: usize) {
        let files = self.machines[at].files.unwrap();
        let works = !self.is_bad(files);
        let machine = &mut self.machines[at];
        machine.is_trying = false;
        machine.outcome = Some((files, works));
        if works {
            machine.last_success = Some(files);
            machine.applied = Some(files);
        } else {
            // A machine that has never had working files has no service to lose.
            machine.files = machine.last_success;
            machine.rejection = Some(self.history[files]);
            machine.is_waiting = true;
        }
        self.settle(at, true, None);
    }

    fn demand(&self, at: usize, ending: Option<Ending>) -> Demand {
        let machine = &self.machines[at];
        let request = machine.seen.filter(|_| machine.is_waiting).map(|epoch| Request {
            serial: 0,
            version: version(epoch),
            awaits_retry: machine.rejection.is_some(),
            is_granted: false,
        });
        let attempt = machine.files.filter(|_| machine.is_trying);
        let outcome = machine.outcome.map(|(epoch, has_succeeded)| Outcome {
            version: version(epoch),
            error: (!has_succeeded).then(String::new),
            ..Outcome::default()
        });
        let attempt = attempt.map(|epoch| Attempt { version: version(epoch), begun_at: now() });
        Demand { request, attempt, outcome, ending, last_serial: 0 }
    }

    fn rank(&self, at: usize) -> Option<usize> {
        let place = self.machines[at].planner.place.as_ref()?;
        self.queue.iter().position(|other| other == place)
    }

    /// Identifies this state, whatever the machines are called.
    fn fingerprint(&self) -> u64 {
        let turn = |it: &Held| {
            let Turn { version, error, is_retrying, is_alive } = &it.turn;
            let flags = [it.is_mark, error.is_some(), *is_retrying, *is_alive];
            hash((flags, version.revision, it.create_revision, it.mod_revision))
        };
        let machine = |(at, it): (usize, &Machine)| {
            let Planner { name, id, waits_since, proof, .. } = &it.planner;
            let turns = self.turns.iter().filter(|held| held.name == *name);
            let turns = unordered(turns.map(|held| hash((turn(held), held.id == *id))));
            let flags = [it.is_running, it.is_waiting, it.is_trying, self.victims[at]];
            let epochs = [it.seen, it.files, it.last_success, it.applied];
            hash((
                flags,
                epochs,
                it.rejection,
                it.outcome,
                waits_since,
                proof,
                self.rank(at),
                turns,
            ))
        };
        let machines = unordered(self.machines.iter().enumerate().map(machine));
        let turns = unordered(self.turns.iter().map(turn));
        hash((&self.history, self.compacted, self.proven.version, self.faults, machines, turns))
    }

    fn board(&self, at: usize) -> Board {
        let rank = self.rank(at);
        let ahead = rank.and_then(|rank| self.queue[..rank].last());
        Board {
            revision: self.revision(),
            turns: self.turns.clone(),
            has_waiters: !self.queue.is_empty(),
            place_lease: rank.map(|_| 1),
            ahead: Vec::from_iter(ahead.cloned()),
            proven: Some(self.proven.clone()),
            ..Board::default()
        }
    }

    /// Takes the steps of a participant until it has to wait.
    fn settle(&mut self, at: usize, has_new_outcome: bool, ending: Option<Ending>) {
        let demand = self.demand(at, ending);
        self.machines[at].planner.recorded = u64::from(has_new_outcome);
        let mut compared = None;
        for _ in 0..STEPS_MAX {
            let board = Board { compared: compared.take(), ..self.board(at) };
            self.machines[at].planner.observe(&board);
            let mut step = self.machines[at].planner.plan(&demand, &board);
            match &step {
                Step::Write(write) | Step::Record { write: Some(write), .. } => {
                    self.write(at, write)
                }
                &Step::Compare(compare) => {
                    let is_current = compare == version(self.epoch());
                    compared = Some(Comparison { version: compare, is_current });
                }
                &Step::Prove(version) if !self.prove(at, version) => step = Step::PostponeProof,
                &Step::Reaffirm(version) if self.reaffirm(version) => continue,
                Step::Grant(request) => self.give_files(at, epoch_at(request.version.revision)),
                _ => {}
            }
            let planner = &mut self.machines[at].planner;
            planner.complete(&step, &demand, &board);
            if matches!(step, Step::Grant(_) | Step::Wait(_)) {
                // These would only tell equal states apart.
                planner.differing.clear();
                planner.recorded = 0;
                return;
            }
        }
        panic!("the participant is in a loop");
    }

    fn write(&mut self, at: usize, write: &Write) {
        let revision = self.revision();
        let planner = &mut self.machines[at].planner;
        if let Write::Claim { .. } | Write::Dequeue = write {
            self.queue.retain(|place| Some(place) != planner.place.as_ref());
        }
        if let Write::Claim { mark: Some(gone), .. }
        | Write::Free(gone)
        | Write::Succeed(Some(gone)) = write
        {
            self.turns.retain(|held| held.key != gone.key);
        }
        match write {
            Write::Store(held) | Write::Claim { held, .. } => {
                let stored = self.turns.iter().find(|it| it.key == held.key);
                assert_eq!(stored.map_or(0, |it| it.mod_revision), held.mod_revision, "a conflict");
                let held = Held {
                    name: planner.name.clone(),
                    id: planner.id.clone(),
                    turn: Turn { is_alive: true, ..held.turn.clone() },
                    lease: 1,
                    create_revision: stored.map_or(revision, |it| it.create_revision),
                    mod_revision: revision,
                    ..held.clone()
                };
                self.turns.retain(|it| it.key != held.key);
                self.turns.push(held);
                self.turns.sort_by(|one, other| one.key.cmp(&other.key));
            }
            Write::Abandon(lost) => {
                let held = self.turns.iter_mut().find(|held| held.key == lost.key).unwrap();
                held.turn.is_alive = false;
            }
            Write::Enqueue(place) => {
                planner.place = Some(place.clone());
                self.queue.push(place.clone());
                let revision_end = place.len() - planner.id.len();
                self.queue.sort_by(|one, other| one[..revision_end].cmp(&other[..revision_end]));
            }
            Write::Free(_) | Write::Succeed(_) | Write::Dequeue => {}
        }
    }

    /// The last revision with `version` that a participant finds.
    fn last_revision_of(&self, version: Version) -> i64 {
        if epoch_at(version.revision) == self.epoch() { self.revision() } else { version.revision }
    }

    /// Returns false if the proof should be tried again.
    fn prove(&mut self, at: usize, new: Version) -> bool {
        let current = Some(version(self.epoch())).filter(|current| *current == new);
        let mut others = (0..MACHINES).filter(|other| *other != at);
        if others.any(|other| lacks(&self.machines[other].report(), new, current)) {
            return false;
        }
        self.proven.version.revision = self.proven.version.revision.max(self.last_revision_of(new));
        true
    }

    /// Returns whether it has stored anything.
    fn reaffirm(&mut self, version: Version) -> bool {
        let epoch = epoch_at(version.revision);
        let revision = self.last_revision_of(version);
        let is_stored = self.bug != Some(Bug::NeverReaffirms)
            && epoch >= self.compacted
            && revision > self.proven.version.revision
            && self.equals_proven(epoch);
        if is_stored {
            self.proven.version.revision = revision;
        }
        is_stored
    }

    fn running(&self) -> impl Iterator<Item = &Machine> {
        self.machines.iter().filter(|machine| machine.is_running)
    }

    /// What must hold in every state.
    fn check(&self) -> Result<(), &'static str> {
        let down = self.running().filter(|it| it.files.is_some_and(|files| self.is_bad(files)));
        if down.count() > 1 || self.victims.iter().filter(|is_victim| **is_victim).count() > 1 {
            return Err("bad settings have reached two machines");
        }
        if self.is_bad(epoch_at(self.proven.version.revision)) {
            return Err("bad settings are proven");
        }
        let waits =
            (1..=self.epoch()).flat_map(|change| self.running().map(move |it| (change, it)));
        for (change, machine) in waits {
            let [old, new] = [self.history[change - 1], self.history[change]];
            let has_values = |epoch: Epoch| match old.port == new.port {
                true => self.history[epoch].color == new.color,
                false => self.history[epoch].port == new.port,
            };
            let status =
                machine.report().status(version(change).revision, Some(version(self.epoch())));
            let is_confirmed = status == Status::Current
                && (self.bug == Some(Bug::WaitTrustsRevisions)
                    || machine.applied.is_some_and(has_values));
            if is_confirmed && !machine.last_success.is_some_and(has_values) {
                return Err("a wait counts a machine that has not run its values");
            }
        }
        Ok(())
    }

    /// What must hold once the machines have nothing left to do.
    fn check_at_rest(&self) -> Result<(), &'static str> {
        let epoch = self.epoch();
        let has_stopped = self.turns.iter().any(|held| held.turn.has_stopped());
        if !self.running().all(|it| it.files.map_or(has_stopped, |files| !self.is_bad(files))) {
            return Err("a machine ends without files that work");
        }
        let has_lost_turn = self.turns.iter().any(|held| !held.turn.is_alive);
        let may_stay_stopped = self.is_bad(epoch) || has_lost_turn && !self.equals_proven(epoch);
        let is_complete =
            self.turns.is_empty() && self.running().all(|machine| machine.applied == Some(epoch));
        if !is_complete && !may_stay_stopped {
            return Err("good settings do not reach all machines");
        }
        Ok(())
    }
}

/// Searches depth first. The error is the broken rule, and `path` then has the actions that lead to it.
fn explore(
    world: &World,
    visited: &mut HashSet<u64>,
    path: &mut Vec<Action>,
) -> Result<(), &'static str> {
    world.check()?;
    let work = Vec::from_iter(world.work());
    let fingerprint = world.fingerprint();
    let mut is_at_rest = true;
    for (number, action) in work.iter().copied().chain(world.disturbances()).enumerate() {
        path.push(action);
        let mut next = world.clone();
        next.act(action);
        let reached = next.fingerprint();
        is_at_rest &= number >= work.len() || reached == fingerprint;
        if visited.insert(reached) {
            explore(&next, visited, path)?;
        }
        path.pop();
    }
    if is_at_rest { world.check_at_rest() } else { Ok(()) }
}

#[test]
#[ignore = "slow"]
fn every_run_keeps_the_invariant_and_ends_with_working_files() {
    let mut visited = HashSet::new();
    let mut path = Vec::new();
    let result = explore(&World::new(None), &mut visited, &mut path);
    assert_eq!(result, Ok(()), "after {path:?}");
    eprintln!("{} states", visited.len());
}

#[test]
#[ignore = "slow"]
fn exploration_finds_planted_bugs() {
    let expected = [
        (Bug::StartsWithNewest, "bad settings have reached two machines"),
        (Bug::WaitTrustsRevisions, "a wait counts a machine that has not run its values"),
        (Bug::NeverReaffirms, "good settings do not reach all machines"),
    ];
    for (bug, rule) in expected {
        assert_eq!(
            explore(&World::new(Some(bug)), &mut HashSet::new(), &mut Vec::new()),
            Err(rule)
        );
    }
}
