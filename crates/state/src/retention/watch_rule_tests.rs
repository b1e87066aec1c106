//! Rules that keep no history: how they begin and end, what they forget, and what backups make of them.

use prost::Message;
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::command::retention_change::Purge;
use quorate_proto::quorate::command::{Command, RaiseLevel, StoredRetention};
use quorate_storage::memory::Memory;

use super::replay_tests::{compact_all, forgettings, grant, put_leased, revisions};
use super::tests::{change, purge_with_name, restored, set, trims};
use super::*;
use crate::level::{LATEST, Level, V0_7, V0_8};
use crate::testing::{OPTIONS, delete, own, put};

const BYTES_KEPT: u64 = 10_000;

fn raise_with_rule(level: Level) -> Command {
    let raise = RaiseLevel { level: level.0, creates_watch_rule: true, ..Default::default() };
    own(Body::RaiseLevel(raise))
}

fn empty() -> State {
    State::open(Arc::new(Memory::new()), OPTIONS).unwrap()
}

/// A new cluster of level 7 with its rule, and the lease 1.
fn installed() -> State {
    let mut state = empty();
    state.run_at(1, &[raise_with_rule(V0_8)]);
    state.run_at(1, &[grant()]);
    state
}

pub(super) fn has_record_of(state: &State, text: &str) -> bool {
    let records = state.stored("r");
    records.iter().any(|(_, record)| record.windows(text.len()).any(|it| it == text.as_bytes()))
}

/// Whether `text` is anywhere in the storage.
pub(super) fn stores(state: &State, text: &str) -> bool {
    let mut parts = state.stored("").into_iter().flat_map(|(key, value)| [key, value]);
    parts.any(|part| part.windows(text.len()).any(|it| it == text.as_bytes()))
}

/// Writes, deletes and purges `key`. Returns the prefix whose deletions are forgotten.
fn leak_and_purge(state: &mut State, key: &str) -> String {
    state.run_at(1, &[put(key, ""), delete(key)]);
    let forgotten = plan_purge(&|| &*state, key.as_bytes(), b"").unwrap();
    let prefix = forgotten.prefix.escape_ascii().to_string();
    let applied = state.run_at(1, &[purge_with_name(key, state.revision(), Some(forgotten))]);
    assert!(applied[0].outcome.is_ok(), "{key}");
    prefix
}

pub(super) fn scrambled(number: u32) -> u32 {
    number.wrapping_mul(0x9e37_79b1)
}

#[test]
fn only_the_formation_creates_the_rule() {
    let mut state = installed().reopened();
    assert_eq!(state.retention_rules(), [RetentionRule::default()]);
    state.run(change(Change::Delete("".into())));
    state.run(raise_with_rule(V0_8));
    assert!(state.stored("mretention").is_empty());

    let mut upgraded = empty();
    upgraded.run(raise_with_rule(V0_7));
    upgraded.run(set("", 0, 0));
    upgraded.run(raise_with_rule(V0_8));
    assert_eq!(upgraded.retention_rules(), []);
}

#[test]
fn watch_rule_keeps_names_but_no_values_at_level_7() {
    let mut state = installed();
    state.run_at(1, &[put("a/x", "first"), put("a/x", "second"), put("b/gone", "third")]);
    state.run_at(1, &[delete("b/gone")]);
    compact_all(&mut state);
    let stored = ["first", "second", "third", "b/gone"].map(|text| has_record_of(&state, text));
    assert_eq!(stored, [false, true, false, true]);
    for state in [state.copied(), state.reopened()] {
        assert_eq!(revisions(&state, "a/*", 4, true), Some(vec![]));
        assert_eq!(revisions(&state, "a/*", 2, false), None);
        assert_eq!(revisions(&state, "b/*", 4, false), None);
        assert_eq!(
            revisions(&state, "*", 6, true),
            None,
            "the compaction has removed a value of ~"
        );
        assert_eq!(revisions(&state, "b/*", 6, true), Some(vec![]));
    }
}

#[test]
fn history_follows_the_rule_with_the_longest_prefix() {
    let mut state = installed();
    state.run_at(1, &[set("a/busy/", 0, 0), set("a/", 60, 0)]);
    state.run_at(
        1,
        &[put("a/x", "old2"), put("a/x", ""), put("a/busy/x", "old4"), put("a/busy/x", "")],
    );
    compact_all(&mut state);
    assert_eq!(["old2", "old4"].map(|text| has_record_of(&state, text)), [true, false]);

    state.run_at(
        1,
        &[change(Change::Delete("a/busy/".into())), put("a/busy/x", "old8"), put("a/busy/x", "")],
    );
    compact_all(&mut state);
    assert!(has_record_of(&state, "old8"));
    assert_eq!(state.horizon(KeyRange::Key(b"a/busy/x")).oldest, 7);

    state.run(change(Change::Delete("a/".into())));
    state.finish_compaction(100);
    assert!(!has_record_of(&state, "old"));
    assert_eq!(revisions(&state, "a/x", 4, true), Some(vec![]));
}

/// Regression: keys without a common directory made the whole rule forget its tombstones.
#[test]
fn quiet_watches_outlive_locks_of_any_name() {
    let names: [fn(u32) -> String; 8] = [
        |number| format!("/locks/{number}/694d"),
        |number| format!("lock{number}/694d"),
        |number| format!("/lock{number}"),
        |number| format!("{:08x}/694d", scrambled(number)),
        |number| format!("{}{number}", char::from(b'a' + (number % 26) as u8)),
        |number| format!("election/job{number}/694d"),
        |number| format!("services/lock-{number}"),
        |number| format!("team{}/locks/{number}", number % 200),
    ];
    for name in names {
        let mut state = installed();
        state.run_at(1, &[put_leased("services/web/old"), put_leased("services/web/10.0.0.1:80")]);
        state.run_at(1, &[delete("services/web/old"), put_leased("election/scheduler/694d")]);
        state.run_at(1, &[put("/app/db/host", "")]);
        let start = state.revision() + 1;
        for round in 0..10 {
            let keys = (1000 * round..1000 * (round + 1)).map(name);
            let lock = |key: String| match round % 2 {
                0 => [put_leased(&key), delete(&key)],
                _ => [put(&key, ""), delete(&key)],
            };
            state.run_at(1, &Vec::from_iter(keys.flat_map(lock)));
            compact_all(&mut state);
            (0..7).for_each(|_| drop(state.run_at(1, &forgettings(&state, BYTES_KEPT))));
            assert_eq!(forgettings(&state, BYTES_KEPT), [], "{}", name(1));
        }
        state.finish_compaction(100);
        assert!(state.stored("r").len() < 300, "{}", name(1));
        for keys in
            ["services/web/*", "services/web*", "election/scheduler/*", "/app/*", "/unused/*"]
        {
            assert_eq!(revisions(&state, keys, start, true), Some(vec![]), "{keys}, {}", name(1));
        }
    }
}

#[test]
fn purge_forgets_the_name() {
    for level in [V0_8, LATEST] {
        let mut state = State::at_level(level);
        state.run_at(1, &[set("a/", 60, 0)]);
        leak_and_purge(&mut state, "a/token");
        compact_all(&mut state);
        assert!(!has_record_of(&state, "a/token"));
        assert!(plan_purge(&|| &state, b"a/", b"a0").is_none());
        assert_eq!(revisions(&state, "a/*", 3, false), None);
        assert_eq!(revisions(&state, "a/*", 4, true), Some(vec![]));
        assert_eq!(revisions(&state, "a/other/*", 1, true), Some(vec![]));
    }
}

/// Regression: the bounds of spans spelled the name for good.
#[test]
fn purged_name_is_nowhere_after_a_compaction() {
    for key in ["/app/tokens/tok-4f9a1c", "/4f9a1c", "4f9a1c@example.com", "id:4f9a1c", "/4f9a1c/"]
    {
        let mut state = installed();
        leak_and_purge(&mut state, key);
        compact_all(&mut state);
        assert!(!stores(&state, "4f9a1c"), "{key}");
        assert_eq!(revisions(&state, "/app/conf/*", 1, true), Some(vec![]), "{key}");
    }
}

#[test]
fn purged_name_expires_with_the_period_of_its_rule() {
    for level in [V0_8, LATEST] {
        let mut state = State::at_level(level);
        state.run_at(1, &[set("a/", 60, 0), put("a/token", ""), delete("a/token")]);
        let purge = Purge {
            key: "a/token".into(),
            oldest: Some(Moment { revision: 3, time_unix_ms: 1 }),
            forgotten: plan_purge(&|| &state, b"a/token", b""),
            ..Purge::default()
        };
        state.run_at(1, &[change(Change::Purge(purge))]);
        compact_all(&mut state);
        state.run_at(59_000, &trims(&state, 59_000));
        assert_eq!(state.retention.purged(b"a/token"), 3);
        state.run_at(62_000, &trims(&state, 62_000));
        state.finish_compaction(100);
        assert!(!stores(&state, "token"));
    }
}

#[test]
fn purges_in_one_directory_cost_two_bounds() {
    let mut state = installed();
    state.run_at(1, &[set("s/tokens/own/", 0, 0), put("s/web/1", "")]);
    for number in 1..=300 {
        let prefix = leak_and_purge(&mut state, &format!("s/tokens/{:08x}", scrambled(number)));
        assert_eq!(prefix, if number == 1 { "s/tokens/9" } else { "s/tokens/" });
        if number % 50 == 0 {
            compact_all(&mut state);
        }
    }
    assert!(!has_record_of(&state, "tokens"));
    for keys in ["s/web/*", "s/tokens/own/*"] {
        assert_eq!(revisions(&state, keys, 3, true), Some(vec![]), "{keys}");
    }
    state.run(change(Change::Delete("s/tokens/own/".into())));
    leak_and_purge(&mut state, "s/tokens/other");
    leak_and_purge(&mut state, "s/tokens/last");
    assert_eq!(Vec::from_iter(state.retention.tombstone_bounds()), [b"s/tokens/", b"s/tokens0"]);
}

/// Regression: from the 65th purge on, each canceled the watch of a neighbour.
#[test]
fn purges_cancel_only_the_watches_that_they_name() {
    let mut state = installed();
    let mut prefixes = Vec::new();
    for service in 0..400 {
        prefixes.push(leak_and_purge(&mut state, &format!("/svc/s{service:03}/secret")));
        compact_all(&mut state);
        assert!(state.retention.room_for_forgetting() >= 31);
        if service == 90 || service == 399 {
            for other in 0..400 {
                let keys = &*format!("/svc/s{other:03}/conf/*").leak();
                let is_named = prefixes.iter().any(|prefix| keys.starts_with(prefix));
                assert_eq!(revisions(&state, keys, 1, true).is_none(), is_named, "{keys}");
                assert!(!is_named || service > 90, "{keys}");
            }
        }
    }
    assert_eq!(revisions(&state, "/app/*", 1, true), Some(vec![]));
}

/// Regression: purges made room for their bounds by giving up the quiet prefixes of other directories.
#[test]
fn purges_leave_the_quiet_prefixes_of_other_directories() {
    let mut state = installed();
    let directories = ["/locks/", "/jobs/", "/sessions/"];
    let quiet = directories.map(|it| ('g'..='z').map(move |name| format!("{it}{name}x/")));
    let quiet = Vec::from_iter(quiet.into_iter().flatten());
    state.run_at(1, &Vec::from_iter(quiet.iter().map(|it| put(&format!("{it}k"), ""))));
    let start = state.revision() + 1;
    for number in 0..3000 {
        let key = format!("{}{:08x}", directories[number as usize % 3], scrambled(number));
        state.run_at(1, &[put(&key, ""), delete(&key)]);
    }
    compact_all(&mut state);
    (0..7).for_each(|_| drop(state.run_at(1, &forgettings(&state, BYTES_KEPT))));
    for number in 0..200 {
        let prefix = leak_and_purge(&mut state, &format!("/u/{:08x}", scrambled(number)));
        assert!(prefix.starts_with("/u/"), "{prefix}");
    }
    compact_all(&mut state);
    for prefix in quiet {
        let keys = &*format!("{prefix}*").leak();
        assert_eq!(revisions(&state, keys, start, true), Some(vec![]), "{keys}");
    }
}

#[test]
fn backup_has_the_watch_rule() {
    let mut state = installed();
    state.run_at(1, &[set("a/", 60, 0), put("b", ""), delete("b")]);
    compact_all(&mut state);
    let copy = restored(&state, state.compact_revision());
    assert_eq!((copy.level(), copy.retention_rules()), (V0_8, state.retention_rules()));

    // Release 0.8.0 writes an outer table without the watch rules.
    let complete = state.export_retention().unwrap().1.into();
    let rules = state.retention_rules()[1..].to_vec();
    let nested = StoredRetention { rules, complete, ..StoredRetention::default() };
    let decoded = Retention::decode(&nested.encode_to_vec()).unwrap();
    assert_eq!(decoded.rules(), state.retention_rules());
}
