//! Rules that keep no history: how they begin and end, what they forget, and what backups make of them.

use prost::Message;
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::command::{Command, RaiseLevel, StoredRetention};
use quorate_storage::memory::Memory;

use super::replay_tests::{compact_all, forgettings, grant, put_leased, revisions};
use super::tests::{change, purge_with_name, restored, set};
use super::*;
use crate::level::Level;
use crate::testing::{OPTIONS, delete, own, put};

const BYTES_KEPT: u64 = 10_000;

fn raise_with_rule(level: Level) -> Command {
    let raise = RaiseLevel { level: level.0, creates_watch_rule: true, ..Default::default() };
    own(Body::RaiseLevel(raise))
}

fn empty() -> State {
    State::open(Arc::new(Memory::new()), OPTIONS).unwrap()
}

/// A new cluster with its rule, and the lease 1.
fn installed() -> State {
    let mut state = empty();
    state.run_at(1, &[raise_with_rule(V0_8)]);
    state.run_at(1, &[grant()]);
    state
}

fn has_record_of(state: &State, text: &str) -> bool {
    let records = state.stored("r");
    records.iter().any(|(_, record)| record.windows(text.len()).any(|it| it == text.as_bytes()))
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
fn watch_rule_keeps_names_but_no_values() {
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
    fn scrambled(number: u32) -> u32 {
        number.wrapping_mul(0x9e37_79b1)
    }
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
fn purge_forgets_the_name_from_level_7_on() {
    for (level, is_left) in [(V0_7, true), (V0_8, false)] {
        let mut state = State::at_level(level);
        state.run_at(1, &[set("a/", 60, 0), put("a/token", ""), delete("a/token")]);
        assert_eq!(last_deletion(&|| &state, b"a/", b"a0"), 3);
        state.run(purge_with_name("a/token", 3, 3));
        compact_all(&mut state);
        assert_eq!(has_record_of(&state, "a/token"), is_left);
        assert_eq!(last_deletion(&|| &state, b"a/", b"a0") > 0, is_left);
        assert_eq!(revisions(&state, "a/*", 3, false).is_some(), is_left);
        assert_eq!(revisions(&state, "a/*", 4, true), Some(vec![]));
        assert_eq!(revisions(&state, "a/other/*", 1, true), Some(vec![]));
    }
}

#[test]
fn purged_names_do_not_fill_the_table() {
    let mut state = installed();
    state.run_at(1, &[put("s/web/1", "")]);
    for number in 0..700_u32 {
        let key = &*format!("s/tokens/{:x}", number.wrapping_mul(0x9e37_79b1)).leak();
        state.run_at(1, &[put(key, ""), delete(key)]);
        let applied = state.run_at(1, &[purge_with_name(key, state.revision(), state.revision())]);
        assert!(applied[0].outcome.is_ok(), "purge {number}");
        if number % 50 == 49 {
            compact_all(&mut state);
        }
    }
    assert!(!has_record_of(&state, "tokens"));
    assert!(state.retention.room_for_forgetting() >= 64);
    assert_eq!(revisions(&state, "s/web/*", 3, true), Some(vec![]));
}

#[test]
fn backup_has_the_watch_rule_where_earlier_releases_do_not_look() {
    let mut state = installed();
    state.run_at(1, &[set("a/", 60, 0), put("b", ""), delete("b")]);
    compact_all(&mut state);
    let copy = restored(&state, state.compact_revision());
    assert_eq!((copy.level(), copy.retention_rules()), (V0_8, state.retention_rules()));

    let earlier = StoredRetention::decode(&state.export_retention().unwrap().1[..]).unwrap();
    assert_eq!(earlier.rules, state.retention_rules()[1..]);
    let spans = Vec::from_iter(earlier.spans.iter().map(|it| (&it.start[..], it.watch_from)));
    assert_eq!(spans, [(&b"a/"[..], 1), (b"a0", 0)]);
}
