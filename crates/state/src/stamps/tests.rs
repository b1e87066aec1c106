//! Tests stamps (the time and author of each revision) and lists of changes across compactions, restarts, snapshots and
//! backups.

use std::sync::Arc;

use quorate_proto::etcdserverpb::{DeleteRangeRequest, LeaseGrantRequest, PutRequest};
use quorate_proto::quorate::command::LeaseExpire;
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::operate::{Change, ListChangesRequest};
use quorate_storage::memory::Memory;

use crate::level::{LATEST, V0_3, V0_4};
use crate::testing::{OPTIONS, by, delete, own, put};
use crate::{Export, HashJob, Import, ImportOptions, RequestError, State};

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

fn restored(state: &State) -> State {
    let backend = Arc::new(Memory::new());
    let mut import = Import::new(&*backend);
    let mut export = Export::new(state);
    while export.step(state, 9, &mut |key, value| import.record(&key, value).unwrap()).unwrap() {}
    for (number, block) in state.export_stamps() {
        import.stamps(&number.to_be_bytes(), &block).unwrap();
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
        }
    }
    assert!(changes(&eager, 0).iter().all(|change| change.time_unix_ms > 0));
    assert_eq!(restored(&lazy).stored("mstamp"), eager.stored("mstamp"));
    lazy.finish_compaction(3);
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
fn pages_omit_compacted_values_that_are_not_deleted_yet() {
    let mut state = State::latest();
    state.run_at(1, &[put("a", "compacted"), put("b", ""), put("a", ""), put("c", "")]);
    state.request_compaction(5);
    let revisions: Vec<i64> = changes(&state, 1).iter().map(|change| change.revision).collect();
    assert_eq!(revisions, [5, 4, 3]);
}
