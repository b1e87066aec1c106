//! Watches from the retained history, compared with the events of a state that is never compacted.

use std::collections::{BTreeMap, BTreeSet};

use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest,
    RequestOp, TxnRequest,
};
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::command::retention_change::Evict;
use quorate_proto::quorate::command::{Command, RaiseLevel};

use super::summary_tests::summaries;
use super::tests::{change, evictions, purge, purge_with_name, restored, set, trims};
use super::*;
use crate::kv::key_range::prefix_end;
use crate::level::{Level, V0_6, V0_7, V0_8};
use crate::mvcc::record::{self, Pair};
use crate::testing::{OPTIONS, delete, own, put};
use crate::{Event, EventKind, HistoryLimits, Import, ImportOptions};

pub(super) fn grant() -> Command {
    Body::LeaseGrant(LeaseGrantRequest { id: 1, ttl: 9999 }).into()
}

fn revoke() -> Command {
    Body::LeaseRevoke(LeaseRevokeRequest { id: 1 }).into()
}

pub(super) fn put_leased(key: &str) -> Command {
    Body::Put(PutRequest { key: key.to_owned().into(), lease: 1, ..Default::default() }).into()
}

fn raise() -> Command {
    raise_to(V0_7)
}

fn raise_to(level: Level) -> Command {
    own(Body::RaiseLevel(RaiseLevel { level: level.0, ..Default::default() }))
}

pub(super) fn compact_all(state: &mut State) {
    state.run_at(1000, &[put("~", ""), put("~", "")]);
    state.request_compaction(state.revision());
    state.finish_compaction(100);
}

/// The changes with which the leader would forget tombstones.
pub(super) fn forgettings(state: &State, bytes_kept: u64) -> Vec<Command> {
    let forget = |rule: &RetentionRule| {
        let ranges = plan_forgetting(&|| state, rule, bytes_kept, false);
        let rule = Some(rule.clone());
        (!ranges.is_empty()).then(|| change(Change::Forget(Evict { rule, ranges })))
    };
    state.retention_rules().iter().filter_map(forget).collect()
}

/// A watch of a prefix if `keys` ends with `*`, and otherwise of one key.
#[derive(Debug, Clone, Copy)]
struct Watch {
    keys: &'static str,
    start: i64,
    with_prev: bool,
}

impl Watch {
    fn contains(&self, key: &[u8]) -> bool {
        let prefix = self.keys.strip_suffix('*');
        prefix.map_or(key == self.keys.as_bytes(), |prefix| key.starts_with(prefix.as_bytes()))
    }

    /// The events up to the compact revision; `None` if the watch is canceled.
    fn replay(&self, state: &State, has_bug: bool) -> Option<Vec<Event>> {
        let prefix = self.keys.strip_suffix('*').map(str::as_bytes);
        let end = prefix.map(prefix_end).unwrap_or_default();
        let range = KeyRange::new(prefix.unwrap_or(self.keys.as_bytes()), &end);
        let limits = HistoryLimits { events_max: 3, bytes_max: 2000 };
        let mut all = Vec::new();
        let mut from = self.start;
        while from <= state.compact_revision() {
            let mut replay = Replay::new(state, range, from, self.with_prev, limits);
            while !replay.step(state) {}
            if has_bug {
                replay.overlook_gaps(state, range);
            }
            match replay.finish(&**state.backend(), usize::MAX).unwrap() {
                Replayed::Events { events, next } => {
                    all.extend(events);
                    from = next;
                }
                Replayed::Incomplete { oldest } => {
                    assert!(oldest > from && (has_bug || from == self.start), "{self:?}");
                    return None;
                }
                Replayed::TooLarge => unreachable!("the memory is not limited"),
            }
        }
        Some(all)
    }
}

/// The revisions of the events that a watch gets from the retained history; `None` if it is canceled.
pub(super) fn revisions(
    state: &State,
    keys: &'static str,
    start: i64,
    with_prev: bool,
) -> Option<Vec<i64>> {
    let events = Watch { keys, start, with_prev }.replay(state, false)?;
    Some(events.iter().map(|event| event.revision.main).collect())
}

#[test]
fn watch_gets_retained_events_until_a_trim_removes_one() {
    let mut state = State::latest();
    state.run_at(1000, &[set("a/", 60, 0), put("a/x", "2"), put("a/x", "3"), put("a/y", "4")]);
    state.run_at(1000, &[delete("a/y")]);
    compact_all(&mut state);
    assert_eq!(revisions(&state, "a/*", 1, true), Some(vec![2, 3, 4, 5]));
    assert_eq!(revisions(&state, "a*", 6, false), None, "the rule covers only a part");

    state.run_at(99_000, &trims(&state, 99_000));
    state.finish_compaction(100);
    assert_eq!(revisions(&state, "a/*", 4, false), None);
    assert_eq!(revisions(&state, "a/*", 5, true), None);
    assert_eq!(revisions(&state, "a/*", 5, false), Some(vec![5]));
    assert_eq!(revisions(&state, "a/*", 6, true), Some(vec![]));
    assert_eq!(revisions(&state, "a/x", 3, false), Some(vec![3]));
    assert_eq!(revisions(&state, "a/z", 1, true), Some(vec![]));
}

#[test]
fn leased_keys_cancel_only_the_watches_that_have_missed_them() {
    let mut state = State::latest();
    state.run_at(1, &[set("e/", 60, 0), grant(), put_leased("e/leader")]);
    state.run_at(1, &[put_leased("e/other"), delete("e/other")]);
    compact_all(&mut state);
    assert_eq!(revisions(&state, "e/leader", 3, false), Some(vec![]));
    assert_eq!(revisions(&state, "e/*", 3, false), None);
    assert_eq!(revisions(&state, "e/*", 5, false), Some(vec![]));
}

#[test]
fn history_from_before_the_rule_or_the_level_is_incomplete() {
    for [first, second] in [[raise(), set("a/", 60, 0)], [set("a/", 60, 0), raise()]] {
        let mut state = State::at_level(V0_6);
        state.run_at(1, &[first, grant(), put_leased("a/x"), revoke()]);
        compact_all(&mut state);
        assert_eq!(revisions(&state, "a/*", 4, false), None);
        state.run_at(1, &[put("a/x", "6"), second]);
        compact_all(&mut state);
        assert_eq!(revisions(&state, "a/*", 4, false), None);
        assert_eq!(revisions(&state, "a/*", 5, true), Some(vec![6]));
    }
}

#[test]
fn watch_does_not_cross_a_restore_that_marks_the_history_as_compacted() {
    let mut state = State::latest();
    state.run_at(1, &[set("a/", 60, 0), put("a/x", "2")]);
    compact_all(&mut state);
    let adopt = |mark_compacted| {
        let backend = Arc::clone(state.copied().backend());
        let bump_revision = if mark_compacted { 1000 } else { 0 };
        let options = ImportOptions { bump_revision, mark_compacted, ..Default::default() };
        Import::adopt(&*backend, options).unwrap();
        State::open(backend, OPTIONS).unwrap()
    };
    assert_eq!(revisions(&adopt(false), "a/*", 2, false), Some(vec![2]));
    for mut copy in [restored(&state, 4), adopt(true)] {
        compact_all(&mut copy);
        let resumed = [2, 5, 1003, 1004].map(|start| revisions(&copy, "a/*", start, false));
        assert_eq!(resumed, [None, None, None, Some(vec![])]);
    }
}

#[test]
fn tombstones_are_bounded_at_the_expense_of_the_busy_prefix() {
    const BYTES_KEPT: u64 = 10_000;
    let mut state = State::latest();
    state.run_at(1, &[set("s/", 60, 0), grant(), put_leased("s/db/1"), put_leased("s/web/0")]);
    state.run_at(1, &[put_leased("s/db/2"), delete("s/db/2")]);
    // Purges divide the keys into spans, too.
    let purged = (0..150).map(|number| purge(format!("s/secret/{number}").leak(), 5));
    state.run_at(1, &Vec::from_iter(purged));
    for round in 1..=100 {
        let keys = (0..100).map(|number| format!("s/web/{:x}", 100 * round + number));
        state.run_at(1, &Vec::from_iter(keys.flat_map(|key| [put_leased(&key), delete(&key)])));
        // Each of these prefixes has too few tombstones for a group, but together they have enough.
        let keys = (0..3).map(|number| format!("s/rare{}/{round}", (3 * round + number) % 20));
        state.run_at(1, &Vec::from_iter(keys.flat_map(|key| [put_leased(&key), delete(&key)])));
        compact_all(&mut state);
        state.run_at(1, &forgettings(&state, BYTES_KEPT));
    }
    state.finish_compaction(100);
    assert!(state.stored("r").len() < 400, "{} records", state.stored("r").len());
    assert!(state.retention.room_for_forgetting() > 64, "a prefix keeps its span");
    assert_eq!(revisions(&state, "s/db/*", 6, true), Some(vec![]));
    assert_eq!(revisions(&state, "s/db/*", 4, false), None);
    assert_eq!(revisions(&state, "s/web/0", 6, true), Some(vec![]));
    assert_eq!(revisions(&state, "s/web/z*", 6, false), None, "beyond the bound");
    assert_eq!(revisions(&state, "s/web/z*", state.revision() - 100, false), Some(vec![]));
}

/// Regression: clients that retried a canceled watch kept the history of all keys from being deleted.
#[test]
fn scan_does_not_hold_up_the_deletion() {
    let mut state = State::latest();
    state.run_at(1, &[set("a", 60, 0), put("a", "2"), put("a", "3"), put("b", ""), put("b", "")]);
    state.request_compaction(5);
    let limits = HistoryLimits { events_max: 9, bytes_max: 9000 };
    let start = |state: &State| Replay::new(state, KeyRange::Key(b"a"), 2, false, limits);
    let scanning = start(&state);
    state.finish_compaction(9);
    assert_eq!(state.deleted_revision(), 5);

    let mut reading = start(&state);
    while !reading.step(&state) {}
    state.run(purge("a", 3));
    state.finish_compaction(9);
    assert!(!scanning.is_valid(&state) && reading.is_valid(&state));
    let read = reading.finish(&**state.backend(), usize::MAX).unwrap();
    assert!(matches!(read, Replayed::Events { events, .. } if events.len() == 2));
}

#[test]
fn replay_ends_before_the_revision_that_exceeds_its_memory() {
    let mut state = State::latest();
    state.run_at(1, &[set("a", 60, 0), put("a", "small"), put("a", &"x".repeat(5000))]);
    compact_all(&mut state);
    let replay = |from| {
        let limits = HistoryLimits { events_max: 9, bytes_max: 9000 };
        let mut replay = Replay::new(&state, KeyRange::Key(b"a"), from, false, limits);
        while !replay.step(&state) {}
        replay.finish(&**state.backend(), 4000).unwrap()
    };
    assert!(matches!(replay(2), Replayed::Events { events, next: 3 } if events.len() == 1));
    assert_eq!(replay(3), Replayed::TooLarge);
}

const KEYS: [&str; 6] = ["a", "a/1", "a/2", "a/b/1", "b", "c1"];
const RULES: [&str; 4] = ["a", "a/", "a/b/", "c"];
const WATCHED: [&str; 9] = ["a*", "a/*", "a/b/*", "a/c*", "c*", "a", "a/1", "b", "c1"];

/// A Txn that puts `key` and `other`, and deletes all keys from `key` on. As in etcd, it may change a key twice.
fn random_txn(rng: &mut fastrand::Rng, key: &'static str, other: &'static str) -> Command {
    let mut put = |key: &'static str| {
        Request::RequestPut(PutRequest {
            key: key.into(),
            lease: rng.i64(0..2),
            ..Default::default()
        })
    };
    let delete = DeleteRangeRequest { key: key.into(), range_end: "\0".into(), prev_kv: false };
    let mut requests = [put(key), put(other), Request::RequestDeleteRange(delete)];
    rng.shuffle(&mut requests);
    let success =
        requests.into_iter().take(rng.usize(2..4)).map(|it| RequestOp { request: Some(it) });
    Body::Txn(TxnRequest { success: success.collect(), ..Default::default() }).into()
}

fn random_commands(rng: &mut fastrand::Rng, state: &State, unix_ms: u64) -> Vec<Command> {
    let key = rng.choice(KEYS).unwrap();
    let other = rng.choice(KEYS).unwrap();
    let prefix = rng.choice(RULES).unwrap();
    let revision = (state.revision() - rng.i64(0..6)).max(1);
    vec![match rng.u8(..64) {
        0..16 => put(key, &unix_ms.to_string().repeat(rng.choice([1, 1, 200]).unwrap())),
        16..22 => put_leased(key),
        22..31 => delete(key),
        31..35 => random_txn(rng, key, other),
        35 => return vec![revoke(), grant()],
        36..43 => own(Body::Compact(CompactionRequest { revision, physical: false })),
        43 | 44 if state.level() >= V0_8 => set(prefix, 0, 0),
        43..48 => set(prefix, rng.u64(1..100), rng.u64(..9000)),
        48 => change(Change::Delete(prefix.into())),
        49 => {
            let forgotten = plan_purge(&|| state, key.as_bytes(), b"").filter(|_| rng.bool());
            purge_with_name(key, revision, forgotten)
        }
        50..53 => raise_to(rng.choice([V0_7, V0_8, V0_9]).unwrap()),
        53 => return evictions(state, unix_ms),
        54..57 => return forgettings(state, rng.u64(..200)),
        57..61 if state.level() >= V0_9 => return summaries(state, rng.usize(..1000)),
        _ => return trims(state, unix_ms),
    }]
}

/// All events, and what the commands so far allow a watch to expect.
#[derive(Default)]
struct Model {
    events: Vec<Event>,
    rules: BTreeSet<Vec<u8>>,
    has_level: bool,
    /// The compact revision at which a rule began to serve each element of [`WATCHED`].
    served_from: BTreeMap<&'static str, i64>,
    /// The rules that keep no history, and the compact revision at which one of them was last in effect.
    watch_rules: BTreeSet<Vec<u8>>,
    unretained: i64,
    /// The highest revision in a command that forgets tombstones, and in one that removes history.
    forgotten: i64,
    removed: i64,
}

impl Model {
    fn note(&mut self, command: &Command, compact_revision: i64) {
        let newest = |it: &Evict| it.ranges.iter().map(|it| it.oldest.unwrap().revision).max();
        if !self.watch_rules.is_empty() {
            self.unretained = compact_revision;
        }
        match &command.body {
            Some(Body::RaiseLevel(_)) => self.has_level = true,
            Some(Body::Retention(it)) => match it.change.as_ref().unwrap() {
                Change::Set(rule) => {
                    self.rules.insert(rule.prefix.to_vec());
                    self.watch_rules.remove(&rule.prefix[..]);
                    if !keeps_history(rule) {
                        self.watch_rules.insert(rule.prefix.to_vec());
                        self.unretained = compact_revision;
                    }
                }
                Change::Delete(prefix) => {
                    self.rules.remove(&prefix[..]);
                    self.watch_rules.remove(&prefix[..]);
                }
                Change::Forget(it) => self.forgotten = self.forgotten.max(newest(it).unwrap()),
                Change::Summarize(it) => self.forgotten = self.forgotten.max(it.revision + 1),
                Change::Evict(it) => self.removed = self.removed.max(newest(it).unwrap_or(0)),
                Change::Trim(it) => {
                    self.removed = self.removed.max(it.oldest.unwrap_or_default().revision)
                }
                Change::Purge(it) => {
                    self.removed = self.removed.max(it.oldest.unwrap().revision);
                    let forgotten = it.forgotten.as_ref().map_or(0, |it| it.revision + 1);
                    self.forgotten = self.forgotten.max(forgotten);
                }
            },
            _ => {}
        }
        for keys in WATCHED {
            if self.has_level && self.rules.iter().any(|it| keys.as_bytes().starts_with(it)) {
                self.served_from.entry(keys).or_insert(compact_revision);
            } else {
                self.served_from.remove(keys);
            }
        }
    }

    /// The events of `watch` up to the compact revision, with the previous pairs if `with_prev` is set.
    fn events(&self, watch: Watch, compact_revision: i64, with_prev: bool) -> Vec<Event> {
        let revisions = watch.start..=compact_revision;
        let is_wanted =
            |it: &&Event| revisions.contains(&it.revision.main) && watch.contains(&it.key);
        let shown = |event: &Event| {
            if with_prev && !event.is_create() {
                return event.clone();
            }
            Event { prev: None, prev_kv: None, ..event.clone() }
        };
        self.events.iter().filter(is_wanted).map(shown).collect()
    }

    /// Whether `watch` must not be canceled: it has had no event, or none that could have been removed.
    fn is_covered(&self, watch: Watch, compact_revision: i64) -> bool {
        let Some(served_from) = self.served_from.get(watch.keys) else { return false };
        let events = self.events(watch, compact_revision, true);
        let pairs = || events.iter().flat_map(|it| [Some(&it.kv), it.prev_kv.as_ref()]).flatten();
        let is_retained = watch.start > self.removed.max(*served_from).max(self.forgotten)
            && watch.start > self.unretained
            && pairs().all(|kv| Pair::decode(kv).unwrap().lease == 0);
        is_retained || events.is_empty() && watch.start >= self.forgotten.max(*served_from)
    }
}

/// How the watches of random histories have ended.
#[derive(Debug, Default)]
struct Outcomes {
    canceled: usize,
    quiet: usize,
    with_events: usize,
    wrong: Vec<String>,
}

/// `eager` deletes at random, restarts and is copied. `lazy` never deletes, and `whole` is never compacted.
fn compare_random_watches(rng: &mut fastrand::Rng, has_bug: bool, outcomes: &mut Outcomes) {
    let mut states = [(); 3].map(|()| State::at_level(V0_6));
    states.iter_mut().for_each(|state| drop(state.run(grant())));
    let [mut eager, mut lazy, mut whole] = states;
    let mut model = Model::default();
    for unix_ms in (1..200).map(|second| 1000 * second) {
        let mut commands = random_commands(rng, &eager, unix_ms);
        // A plan counts the tombstones that the leader keeps. Other members get its result from the log.
        if !eager.stored("r").iter().any(|(_, record)| is_unsettled(&eager, record)) {
            assert_eq!(forgettings(&eager, 100), forgettings(&lazy, 100));
        }
        eager.run_at(unix_ms, &commands);
        lazy.run_at(unix_ms, &commands);
        let compacted = lazy.compact_revision();
        commands.iter().for_each(|command| model.note(command, compacted));
        commands.retain(|it| !matches!(it.body, Some(Body::Compact(_))));
        model.events.extend(whole.run_at(unix_ms, &commands).into_iter().flat_map(|it| it.events));
        match rng.u8(..12) {
            0 => eager = eager.reopened(),
            1 => eager = eager.copied(),
            2 | 3 => eager.finish_compaction(3),
            steps => (0..steps).for_each(|_| _ = eager.compact_step(1).unwrap()),
        }
        for keys in WATCHED.into_iter().filter(|_| compacted > 0) {
            let distance = rng.choice([3, 10, 30, 100]).unwrap();
            let start = rng.i64((compacted - distance).max(1)..=compacted);
            let watch = Watch { keys, start, with_prev: rng.bool() };
            let found = watch.replay(&eager, has_bug);
            assert!(has_bug || found == watch.replay(&lazy, false), "members differ on {watch:?}");
            match found {
                None => {
                    assert!(!model.is_covered(watch, compacted), "{watch:?} is canceled");
                    outcomes.canceled += 1;
                }
                Some(events) if events != model.events(watch, compacted, watch.with_prev) => {
                    outcomes.wrong.push(format!("{watch:?} at {compacted}: {events:?}"));
                }
                Some(events) if events.is_empty() => outcomes.quiet += 1,
                Some(_) => outcomes.with_events += 1,
            }
        }
    }
    eager.finish_compaction(3);
    lazy.finish_compaction(99);
    assert_eq!(eager.stored("mret"), lazy.stored("mret"));
    assert_eq!(settled_records(&eager), settled_records(&lazy));
}

/// Whether keeping `record` may depend on the order of deletions. A tombstone that its own revision has overwritten is
/// needless once tombstones are kept from exactly that revision. A member that has already deleted its successor cannot
/// tell, and keeps it a little longer. No watch and no hash shows the difference.
fn is_unsettled(state: &State, record: &[u8]) -> bool {
    let Some((EventKind::Delete, kv)) = record::split(record) else { return false };
    let pair = Pair::decode(kv).unwrap();
    pair.mod_revision == state.retention.kept(pair.key, state.compact_revision()).tombstones_from
}

fn settled_records(state: &State) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut records = state.stored("r");
    records.retain(|(_, record)| !is_unsettled(state, record));
    records
}

fn random_outcomes(histories: usize, has_bug: bool) -> Outcomes {
    let seed =
        std::env::var("QUORATE_SEED").map_or_else(|_| fastrand::u64(..), |it| it.parse().unwrap());
    eprintln!("QUORATE_SEED={seed}");
    let mut rng = fastrand::Rng::with_seed(seed);
    let mut outcomes = Outcomes::default();
    (0..histories).for_each(|_| compare_random_watches(&mut rng, has_bug, &mut outcomes));
    outcomes
}

#[test]
#[ignore = "slow"]
fn random_watches_get_the_events_of_the_model_or_are_canceled() {
    let outcomes = random_outcomes(100, false);
    assert_eq!(outcomes.wrong.first(), None);
    assert!(outcomes.canceled.min(outcomes.quiet).min(outcomes.with_events) > 1000, "{outcomes:?}");
}

#[test]
fn random_watches_find_a_bug_that_skips_removed_versions() {
    assert!(!random_outcomes(5, true).wrong.is_empty());
}
