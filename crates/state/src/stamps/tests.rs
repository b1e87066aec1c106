//! Tests stamps (the time and author of each revision) and lists of changes across compactions, restarts, snapshots and
//! backups.

use std::sync::Arc;

use quorate_proto::etcdserverpb::{DeleteRangeRequest, LeaseGrantRequest, PutRequest};
use quorate_proto::quorate::command::LeaseExpire;
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::operate::{Change, ListChangesRequest};
use quorate_storage::memory::Memory;

use crate::level::{LATEST, V0_3, V0_4, V0_8, V0_9};
use crate::testing::{OPTIONS, because, by, delete, own, put};
use crate::{Export, HashJob, Import, ImportOptions, Limits, RequestError, State};

fn all_keys() -> ListChangesRequest {
    ListChangesRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() }
}

/// All changes, read in pages of `limit`.
fn changes(state: &State, limit: u32) -> Vec<Change> {
    let mut request = ListChangesRequest { limit, ..all_keys() };
    let mut changes: Vec<Change> = Vec::new();
    loop {
        let page = state.list(&request);
        changes.extend(page.changes);
        let Some(last) = changes.last().filter(|_| page.more) else { return changes };
        (request.before_revision, request.before_index) = (last.revision, last.index);
    }
}

fn lines(state: &State) -> Vec<String> {
    let line = |change: Change| {
        let Change { revision, time_unix_ms, user, lease_expired, event, .. } = change;
        let event = event.unwrap();
        let (kind, kv) = (event.r#type().as_str_name(), event.kv.unwrap());
        let before = event.prev_kv.map(|kv| format!(" was {}", kv.value.escape_ascii()));
        let author = if lease_expired { "expiry" } else { &user };
        let (key, value) = (kv.key.escape_ascii(), kv.value.escape_ascii());
        format!(
            "{revision} at {time_unix_ms} by {author}: {kind} {key}={value}{}",
            before.unwrap_or_default()
        )
    };
    changes(state, 0).into_iter().map(line).collect()
}

fn messages(state: &State) -> Vec<String> {
    let page = state.list(&ListChangesRequest { limit: 1000, ..all_keys() });
    page.messages.iter().map(|it| format!("{} {}", it.revision, it.text)).collect()
}

fn restored(state: &State) -> State {
    let backend = Arc::new(Memory::new());
    let mut import = Import::new(&*backend);
    let mut export = Export::new(state);
    while export.step(state, 9, &mut |key, value| import.record(&key, value).unwrap()).unwrap() {}
    for (number, block) in state.export_stamps() {
        import.stamps(&number.to_be_bytes(), &block).unwrap();
    }
    for (revision, text) in state.export_messages() {
        import.message(&revision.to_be_bytes(), &text).unwrap();
    }
    let compacted = Some((state.compact_revision(), state.compact_revision()));
    import.finish(ImportOptions { compacted, ..ImportOptions::default() }).unwrap();
    State::open(backend, OPTIONS).unwrap()
}

#[test]
fn changes_have_their_time_and_author() {
    let mut state = State::latest();
    state.run_at(1000, &[by("ana", put("a", "1")), put("b", "1")]);
    let leased = PutRequest { key: "c".into(), lease: 7, ..PutRequest::default() };
    let grant = Body::LeaseGrant(LeaseGrantRequest { id: 7, ttl: 1 });
    state.run_at(2000, &[by("bo", put("a", "2")), grant.into(), Body::Put(leased).into()]);
    let expire = own(Body::LeaseExpire(LeaseExpire { id: 7, expires_at_ms: 3000 }));
    state.run_at(3000, &[by("ana", delete("b")), by("ana", delete("missing")), expire]);
    let expected = [
        "7 at 3000 by expiry: DELETE c= was ",
        "6 at 3000 by ana: DELETE b= was 1",
        "5 at 2000 by : PUT c=",
        "4 at 2000 by bo: PUT a=2 was 1",
        "3 at 1000 by : PUT b=1",
        "2 at 1000 by ana: PUT a=1",
    ];
    assert_eq!(lines(&state), expected);
    assert_eq!(lines(&state.copied()), expected);
    assert_eq!((lines(&restored(&state)), restored(&state).level()), (lines(&state), V0_4));
    assert_eq!(lines(&state.reopened()), expected);
}

#[test]
fn earlier_levels_store_no_stamps_and_hashes_ignore_them() {
    let [mut old, mut new] = [V0_3, LATEST].map(State::at_level);
    let hashes = [&mut old, &mut new].map(|state| {
        state.run_at(1000, &[by("ana", put("a", "1"))]);
        let mut job = HashJob::new(state, 0).unwrap();
        std::iter::repeat_with(|| job.step(state, 9).unwrap()).flatten().next()
    });
    assert_eq!(hashes[0], hashes[1]);
    assert_eq!(old.stored("mstamp"), []);
    assert_eq!(lines(&old), ["2 at 0 by : PUT a=1"]);
    assert_eq!(old.revision_at(5000), Err(RequestError::TimeUnknown));
}

#[test]
fn times_find_their_revisions() {
    let mut state = State::latest();
    for number in 0..300 {
        state.run_at(100_000 + number * 10, &[put("a", ""), put("b", "")]);
    }
    let found = [0, 99_999, 100_000, 100_009, 101_280, u64::MAX].map(|at| state.revision_at(at));
    assert_eq!(found, [1, 1, 3, 3, 259, 601].map(Ok));
    state.request_compaction(259);
    for _ in 0..2 {
        assert_eq!(state.revision_at(101_280), Ok(259));
        assert_eq!(state.revision_at(101_279), Err(RequestError::TimeUnknown));
        state.finish_compaction(50);
    }
}

#[test]
fn time_goes_back_only_for_a_correction() {
    let mut state = State::latest();
    for unix_ms in [100_000, 99_000, 50_000, 50_001] {
        state.run_at(unix_ms, &[put("a", "")]);
        state = state.reopened();
    }
    let times: Vec<u64> = changes(&state, 0).iter().map(|change| change.time_unix_ms).collect();
    assert_eq!(times, [50_001, 50_000, 100_000, 100_000]);
}

#[test]
fn stamps_take_a_few_bytes_for_each_revision() {
    const REVISIONS: u64 = 2000;
    let mut state = State::latest();
    for number in 0..REVISIONS {
        let user = format!("service-account-{}", number % 32);
        state.run_at(1_795_000_000_000 + number * 3_600_000, &[by(&user, put("a", ""))]);
    }
    let bytes: usize = state.stored("mstamp").iter().map(|(key, it)| key.len() + it.len()).sum();
    assert!(bytes as u64 <= 13 * REVISIONS, "{bytes} bytes");
}

#[test]
fn long_values_end_a_page_early() {
    let mut state = State::latest();
    let value = "v".repeat(1_200_000);
    state.run_at(1, &[put("a", &value), put("a", &value), put("b", "")]);
    let first = state.list(&all_keys());
    assert_eq!((first.changes.len(), first.more), (1, true));
    assert_eq!(changes(&state, 0).len(), 3);
}

/// Members compact at their own pace, restart and receive snapshots. All members must list the same changes, and must
/// end up with exactly the stamps of the remaining records.
#[test]
fn stamps_live_as_long_as_their_records() {
    let seed =
        std::env::var("QUORATE_SEED").map_or_else(|_| fastrand::u64(..), |it| it.parse().unwrap());
    eprintln!("QUORATE_SEED={seed}");
    let mut random = fastrand::Rng::with_seed(seed);
    let (mut eager, mut lazy) = (State::latest(), State::latest());
    for entry in 1..=400 {
        let key = format!("{:02}", random.u8(..40));
        let range =
            DeleteRangeRequest { key: key.clone().into(), range_end: "4".into(), prev_kv: false };
        let command = match random.u8(..30) {
            0 => Body::DeleteRange(range).into(),
            1..5 => delete(&key),
            _ => put(&key, &entry.to_string()),
        };
        let command = because(["", "why"][random.usize(..2)], command);
        let commands = [by(["", "ana", "bo"][random.usize(..3)], command), put("hot", "")];
        let compacted = (entry % 50 == 0).then(|| eager.revision() - random.i64(0..20));
        for state in [&mut eager, &mut lazy] {
            state.run_at(entry * 7, &commands);
            compacted.inspect(|revision| state.request_compaction(*revision));
        }
        eager.finish_compaction(1000);
        match random.u8(..40) {
            0 => lazy = lazy.reopened(),
            1 => lazy = lazy.copied(),
            _ => _ = lazy.compact_step(random.usize(1..4)).unwrap(),
        }
        if entry % 25 == 0 {
            assert_eq!(changes(&lazy, 7), changes(&eager, 1000));
            assert_eq!(messages(&lazy), messages(&eager));
            assert_eq!(lazy.uncompacted_bytes(), eager.uncompacted_bytes());
        }
    }
    assert!(changes(&eager, 0).iter().all(|change| change.time_unix_ms > 0));
    assert_eq!(restored(&lazy).stored("mstamp"), eager.stored("mstamp"));
    assert_eq!(restored(&lazy).stored("mmessage"), eager.stored("mmessage"));
    lazy.finish_compaction(3);
    assert_eq!(lazy.stored("mmessage"), eager.stored("mmessage"));
    assert_eq!(eager.stored("mmessage").len(), messages(&eager).len());
    assert_eq!(lazy.stored("mstamp"), eager.stored("mstamp"));
    let mut listed: Vec<i64> = changes(&eager, 0).iter().map(|change| change.revision).collect();
    listed.dedup();
    let stamped = (1..=eager.revision()).rev().filter(|it| eager.stamps.get(*it).is_some());
    assert_eq!(stamped.collect::<Vec<_>>(), listed);
}

#[test]
fn times_find_their_revisions_after_a_correction() {
    let mut state = State::latest();
    for (unix_ms, revisions) in [(100_000, 98), (9_000_000, 200), (200_000, 10), (300_000, 1)] {
        state.run_at(unix_ms, &vec![put("a", ""); revisions]);
    }
    let found = [150_000, 250_000, 9_000_000].map(|unix_ms| state.revision_at(unix_ms));
    assert_eq!(found, [99, 309, 310].map(Ok));
}

#[test]
fn pages_have_every_change_once_in_any_order_of_keys() {
    // The steps give ascending, descending and scattered keys. Each key is written twice.
    for step in [1, 100, 37] {
        let mut state = State::latest();
        let puts = (0..202).map(|number| put(&format!("{:03}", number * step % 101), ""));
        state.run_at(1, &puts.collect::<Vec<_>>());
        for limit in [1, 7, 100, 201, 202, u32::MAX] {
            let revisions = changes(&state, limit).into_iter().map(|change| change.revision);
            assert!(revisions.eq((2..204).rev()), "step {step}, pages of {limit}");
        }
    }
}

#[test]
fn pages_omit_compacted_values_that_are_not_deleted_yet() {
    let mut state = State::latest();
    state.run_at(1, &[put("a", "compacted"), put("b", ""), put("a", ""), put("c", "")]);
    state.request_compaction(5);
    let revisions: Vec<i64> = changes(&state, 1).iter().map(|change| change.revision).collect();
    assert_eq!(revisions, [5, 4, 3]);
}

#[test]
fn messages_survive_restarts_snapshots_and_backups() {
    let mut state = State::latest();
    let all = DeleteRangeRequest { key: "a".into(), range_end: "c".into(), prev_kv: false };
    let commands = [
        because("Größe\n", put("a", "1")),
        put("b", "1"),
        because("no revision", delete("missing")),
        because("two keys", Body::DeleteRange(all).into()),
    ];
    state.run_at(1000, &commands);
    let expected = ["4 two keys", "2 Größe\n"];
    assert_eq!(messages(&state), expected);
    assert_eq!(messages(&state.copied()), expected);
    assert_eq!(messages(&restored(&state)), expected);
    assert_eq!(restored(&state).level(), V0_9);
    assert_eq!(messages(&state.reopened()), expected);
}

/// Data directories and snapshots contain these bytes, so the format must not change.
#[test]
fn messages_are_stored_from_level_8_on_and_leave_the_blocks_alone() {
    let [mut old, mut new] = [V0_8, V0_9].map(State::at_level);
    for state in [&mut old, &mut new] {
        state.run_at(1000, &[because("why", put("a", "1")), put("a", "2")]);
    }
    assert_eq!(old.stored("mmessage"), []);
    assert_eq!(new.stored("mmessage"), [(b"mmessage/\0\0\0\0\0\0\0\x02".into(), b"why".into())]);
    assert_eq!(old.stored("mstamp"), new.stored("mstamp"));
}

#[test]
fn malformed_messages_are_not_imported() {
    let backend = Memory::new();
    let mut import = Import::new(&backend);
    for text in [&b""[..], b"\xff", &[b'x'; 257]] {
        import.message(&2_i64.to_be_bytes(), text).unwrap_err();
    }
    import.message(b"2", b"why").unwrap_err();
}

#[test]
fn messages_count_as_history_until_their_records_are_deleted() {
    let text = "x".repeat(256);
    let [mut plain, mut state] = [(); 2].map(|()| State::latest());
    plain.run_at(1, &[put("a", "1"), put("a", "2"), put("b", "")]);
    state.run_at(1, &[because(&text, put("a", "1")), because(&text, put("a", "2")), put("b", "")]);
    let extra = |state: &State, plain: &State| {
        let memory_bytes = state.history_memory_bytes() - plain.history_memory_bytes();
        [memory_bytes, state.uncompacted_bytes() - plain.uncompacted_bytes()]
    };
    assert_eq!(extra(&state, &plain), [704, 704]);
    state = state.reopened();
    assert_eq!(extra(&state, &plain), [704, 704]);
    for state in [&mut plain, &mut state] {
        state.request_compaction(4);
        state.finish_compaction(10);
    }
    assert_eq!(extra(&state, &plain), [352, 0], "the message of the current value stays");
    assert_eq!(extra(&state.reopened(), &plain), [352, 0]);
}

#[test]
fn full_history_refuses_a_message_but_not_its_deletion() {
    let mut state = State::latest();
    state.run_at(1, &[because("why", put("a", ""))]);
    let ample = state.next_entry(1, ()).limits.unwrap();
    let full = Limits { etcd_with_history_bytes: 1, reserve_bytes: 0, ..ample };
    let applied = state.run_within(full, 1, &[because("why", delete("a")), delete("a")]);
    assert_eq!(applied[0].outcome, Err(RequestError::HistoryFull));
    assert_eq!(applied.iter().map(|it| it.revision).collect::<Vec<_>>(), [2, 3]);
}
