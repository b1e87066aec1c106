//! The summary of deletions, compared with a list of all events.

use std::collections::BTreeSet;

use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::command::{Command, RaiseLevel};

use super::replay_tests::{compact_all, forgettings, revisions};
use super::summary::size_of_marks;
use super::table::shared_len;
use super::tests::{change, purge_with_name, restored, set};
use super::watch_rule_tests::{has_record_of, scrambled, stores};
use super::*;
use crate::level::V0_8;
use crate::testing::{delete, own, put};
use crate::{EventKind, Export};

/// The change with which the leader would summarize the deletions.
pub(super) fn summaries(state: &State, bytes_max: usize) -> Vec<Command> {
    Vec::from_iter(plan_summary(&|| state, bytes_max).map(|it| change(Change::Summarize(it))))
}

fn summarize(state: &mut State, bytes_max: usize) {
    state.run_at(1, &summaries(state, bytes_max));
    state.finish_compaction(100);
    assert!(size_of_marks(state.retention.marks()) <= bytes_max);
    assert_eq!(summaries(state, bytes_max), [], "a summary is final");
}

fn with_rule() -> State {
    let mut state = State::latest();
    state.run_at(1, &[set("", 0, 0)]);
    state
}

/// Whether a backup has `text`.
fn exports(state: &State, text: &str) -> bool {
    let mut parts = vec![state.export_retention().unwrap().1];
    let mut export = Export::new(state);
    while export.step(state, 100, &mut |_, record| parts.push(record.to_vec())).unwrap() {}
    parts.iter().any(|part| part.windows(text.len()).any(|it| it == text.as_bytes()))
}

#[test]
fn name_is_hidden_at_once_and_gone_with_the_summary() {
    let mut state = with_rule();
    state.run_at(1, &[put("/users/joe", ""), put("/users/jane", ""), delete("/users/jane")]);
    compact_all(&mut state);
    for is_stored in [true, false] {
        assert_eq!(stores(&state, "jan"), is_stored);
        assert!(!exports(&state, "/ja"));
        assert_eq!(revisions(&state, "/users/*", 4, false), None);
        assert_eq!(revisions(&state, "/users/*", 5, true), Some(vec![]));
        assert_eq!(revisions(&state, "/users/jo*", 3, true), Some(vec![]));
        summarize(&mut state, SUMMARY_BYTES_MAX);
    }
    let copy = restored(&state, state.compact_revision());
    assert_eq!(revisions(&copy, "/users/*", 4, false), None);

    state.run_at(1, &[delete("/users/joe")]);
    compact_all(&mut state);
    assert!(!exports(&state, "/u"));
    summarize(&mut state, SUMMARY_BYTES_MAX);
    assert!(!stores(&state, "/u"));
}

#[test]
fn names_from_level_7_go_with_the_first_summary() {
    let mut state = State::at_level(V0_8);
    state.run_at(1, &[set("", 0, 0), put("/app/x", "")]);
    for key in (0..100).map(|number| format!("/locks/jane/{number}")) {
        state.run_at(1, &[put(&key, ""), delete(&key)]);
    }
    compact_all(&mut state);
    state.run_at(1, &forgettings(&state, 1000));
    assert!(state.retention.tombstone_bounds().any(|it| it.starts_with(b"/locks/jane")));
    assert!(state.run_at(1, &summaries(&state, SUMMARY_BYTES_MAX))[0].outcome.is_err());

    state.run(own(Body::RaiseLevel(RaiseLevel { level: V0_9.0, ..Default::default() })));
    assert!(!exports(&state, "/lo"));
    summarize(&mut state, SUMMARY_BYTES_MAX);
    assert!(!stores(&state, "/lo"));
    assert_eq!(revisions(&state, "/locks/jane/0", 4, false), None);
    assert_eq!(revisions(&state, "/app/*", 3, true), Some(vec![]));
}

#[test]
fn marks_do_not_affect_a_rule_with_values() {
    let mut state = with_rule();
    state.run_at(1, &[set("/app/", 60, 0), put("/app/kept", ""), delete("/app/kept")]);
    state.run_at(1, &[put("/apx", ""), delete("/apx")]);
    compact_all(&mut state);
    summarize(&mut state, SUMMARY_BYTES_MAX);
    assert!(has_record_of(&state, "/app/kept") && !stores(&state, "/apx"));
    assert_eq!(revisions(&state, "/app/*", 1, true), Some(vec![2, 3]));
}

#[test]
fn summary_for_another_table_changes_nothing() {
    let mut state = with_rule();
    state.run_at(1, &[put("a", ""), delete("a"), put("b", ""), delete("b")]);
    compact_all(&mut state);
    let outdated = summaries(&state, SUMMARY_BYTES_MAX);
    state.run_at(1, &[set("b", 0, 0), purge_with_name("b", 5, None)]);
    state.run_at(1, &outdated);
    assert_eq!(state.retention.marks(), []);
}

/// Half of the locks stay, so that their marks exceed the limit.
#[test]
#[ignore = "slow"]
fn quiet_watches_outlive_more_marks_than_fit() {
    const BYTES_MAX: usize = 50_000;
    let names: [fn(u32) -> String; 4] = [
        |number| format!("/locks/{number}/694d"),
        |number| format!("{:08x}/694d", scrambled(number)),
        |number| format!("election/job{number}/694d"),
        |number| format!("services/lock-{number}"),
    ];
    let quiet = ["services/web/", "services/db/", "election/scheduler/", "/app/"];
    for name in names {
        let mut state = with_rule();
        for prefix in quiet {
            let old = format!("{prefix}old");
            state.run_at(1, &[put(&format!("{prefix}new"), ""), put(&old, ""), delete(&old)]);
        }
        let start = state.revision() + 1;
        for round in 0..5 {
            let keys = Vec::from_iter((2000 * round..2000 * (round + 1)).map(name));
            state.run_at(1, &Vec::from_iter(keys.iter().map(|key| put(key, ""))));
            state.run_at(1, &Vec::from_iter(keys.iter().step_by(2).map(|key| delete(key))));
            compact_all(&mut state);
            summarize(&mut state, BYTES_MAX);
        }
        assert!(size_of_marks(state.retention.marks()) > BYTES_MAX / 2);
        for prefix in quiet {
            let keys = &*format!("{prefix}*").leak();
            assert_eq!(revisions(&state, keys, start, true), Some(vec![]), "{keys}, {}", name(1));
        }
    }
}

/// Checks all prefixes of `keys` against `events`, which has the key, the revision and the kind of each.
fn check_watches(
    state: &State,
    keys: &[&'static str],
    events: &[(Vec<u8>, i64, EventKind)],
    is_exact: impl Fn(&[u8]) -> bool,
    rng: &mut fastrand::Rng,
) {
    let compacted = state.compact_revision();
    for watched in keys {
        let prefix = watched.trim_end_matches('*').as_bytes();
        let within = || events.iter().filter(|it| it.0.starts_with(prefix) && it.1 <= compacted);
        let last = within().map(|it| it.1).max().unwrap_or(0);
        for start in [last, last + 1, rng.i64(1..=compacted)].map(|it| it.clamp(1, compacted)) {
            let missed = Vec::from_iter(within().filter(|it| it.1 >= start));
            let Some(found) = revisions(state, watched, start, false) else {
                assert!(!missed.is_empty() || !is_exact(prefix), "{watched} from {start}");
                continue;
            };
            assert_eq!(found, Vec::from_iter(missed.iter().map(|it| it.1)), "{watched}");
            assert!(missed.iter().all(|it| it.2 == EventKind::Put || it.1 == compacted));
        }
    }
}

#[test]
fn random_summaries_hide_names_and_cancel_only_watches_that_have_missed_something() {
    let seed =
        std::env::var("QUORATE_SEED").map_or_else(|_| fastrand::u64(..), |it| it.parse().unwrap());
    eprintln!("QUORATE_SEED={seed}");
    let mut rng = fastrand::Rng::with_seed(seed);
    let name = |rng: &mut fastrand::Rng| {
        String::from_iter((0..rng.usize(1..6)).map(|_| rng.choice(['a', 'b', '/']).unwrap()))
    };
    for bytes_max in [SUMMARY_BYTES_MAX, 400].repeat(4) {
        let keys = Vec::from_iter((0..30).map(|_| name(&mut rng)));
        let watched = Vec::from_iter((0..20).map(|_| &*format!("{}*", name(&mut rng)).leak()));
        let mut state = with_rule();
        let mut live = BTreeSet::new();
        let mut events = Vec::new();
        for _ in 0..20 {
            for _ in 0..rng.usize(1..20) {
                let key = rng.choice(&keys).unwrap();
                let (command, kind) = if live.contains(key) && rng.u8(..4) > 0 {
                    live.remove(key);
                    (delete(key), EventKind::Delete)
                } else {
                    live.insert(key);
                    (put(key, ""), EventKind::Put)
                };
                state.run_at(1, &[command]);
                events.push((key.as_bytes().to_vec(), state.revision(), kind));
            }
            compact_all(&mut state);
            check_watches(&state, &watched, &events, |_| false, &mut rng);
            summarize(&mut state, bytes_max);
            state = if rng.bool() { state.reopened() } else { state.copied() };

            let live = Vec::from_iter(live.iter().map(|key| key.as_bytes()).chain([&b"~"[..]]));
            let has_live_key = |prefix: &[u8]| live.iter().any(|key| key.starts_with(prefix));
            let is_exact = |prefix: &[u8]| bytes_max == SUMMARY_BYTES_MAX && has_live_key(prefix);
            check_watches(&state, &watched, &events, is_exact, &mut rng);
            assert_eq!(state.stored("r").len(), live.len(), "no tombstone is left");
            for mark in state.retention.marks() {
                let shared = live.iter().map(|key| shared_len(key, &mark.start)).max().unwrap();
                assert!(mark.start.len() <= shared + 1, "{mark:?}");
            }
        }
    }
}
