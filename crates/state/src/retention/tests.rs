//! Retained history, compared with a state that is never compacted and with one that has no rules.

use bytes::Bytes;
use quorate_proto::etcdserverpb::{CompactionRequest, LeaseGrantRequest, PutRequest, RangeRequest};
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::command::{Command, Rollback, retention_change};
use quorate_proto::quorate::operate::{ForgottenDeletions, ListChangesRequest};
use quorate_storage::memory::Memory;

use super::*;
use crate::kv::key_range::prefix_end;
use crate::testing::{OPTIONS, by, delete, own, put};
use crate::{
    CompactStep, Export, HashJob, Import, ImportOptions, RecordSizes, SizeLimit, SizesStep,
    SnapshotReader,
};

type Store = State;

pub(super) fn change(change: Change) -> Command {
    own(Body::Retention(RetentionChange { change: Some(change) }))
}

pub(super) fn set(prefix: &'static str, keep_seconds: u64, bytes_max: u64) -> Command {
    change(Change::Set(RetentionRule { prefix: prefix.into(), keep_seconds, bytes_max }))
}

pub(super) fn purge(key: &'static str, revision: i64) -> Command {
    purge_with_name(key, revision, None)
}

/// A purge that also forgets tombstones.
pub(super) fn purge_with_name(
    key: &str,
    revision: i64,
    forgotten: Option<ForgottenDeletions>,
) -> Command {
    let oldest = Some(Moment { revision, time_unix_ms: 0 });
    change(Change::Purge(retention_change::Purge {
        key: key.to_owned().into(),
        range_end: Bytes::new(),
        oldest,
        forgotten,
    }))
}

fn rollback(
    prefix: &'static str,
    revision: i64,
    seen_revision: i64,
    skips_purged: bool,
) -> Command {
    let (key, range_end) = bounds(prefix);
    Body::Rollback(Rollback {
        key,
        range_end,
        revision,
        seen_revision,
        bytes_max: u64::MAX,
        skips_purged,
    })
    .into()
}

fn bounds(prefix: &'static str) -> (Bytes, Bytes) {
    (prefix.into(), prefix_end(prefix.as_bytes()).into())
}

/// The trims that the leader would propose at `unix_ms`.
pub(super) fn trims(state: &Store, unix_ms: u64) -> Vec<Command> {
    let trim = |rule: &RetentionRule| {
        let Trim { oldest, status, .. } = plan_trim(&|| state, rule.clone(), unix_ms);
        assert!(status.bytes <= rule.bytes_max);
        change(Change::Trim(retention_change::Trim { rule: status.rule, oldest }))
    };
    state.retention_rules().iter().map(trim).collect()
}

/// The evictions that the leader would propose at `unix_ms`.
pub(super) fn evictions(state: &Store, unix_ms: u64) -> Vec<Command> {
    let evict = |rule: &RetentionRule| {
        let ranges = plan_eviction(&|| state, rule, unix_ms, false);
        change(Change::Evict(retention_change::Evict { rule: Some(rule.clone()), ranges }))
    };
    state.retention_rules().iter().map(evict).collect()
}

fn read(state: &Store, prefix: &'static str, revision: i64) -> Result<Bytes, RequestError> {
    let (key, range_end) = bounds(prefix);
    let request = RangeRequest { key, range_end, revision, ..RangeRequest::default() };
    let plan = state.retained_range(&request, SizeLimit::Refuse(usize::MAX))?;
    Ok(plan.finish(&**state.backend()).unwrap().kvs)
}

/// The changes of a prefix, as `revision:value:user`.
fn changes(state: &Store, prefix: &'static str) -> Vec<String> {
    let (key, range_end) = bounds(prefix);
    let list = state.list(&ListChangesRequest { key, range_end, ..Default::default() });
    let described = list.changes.into_iter().map(|change| {
        let value = change.event.unwrap().kv.unwrap().value;
        format!("{}:{}:{}", change.revision, value.escape_ascii(), change.user)
    });
    described.collect()
}

fn hash(state: &Store) -> u32 {
    let mut job = HashJob::new(state, 0).unwrap();
    std::iter::repeat_with(|| job.step(state, 100).unwrap()).flatten().next().unwrap().hash
}

/// The state after a backup, and a restore that skips revisions. The file claims to be compacted at `compacted`.
pub(super) fn restored(state: &Store, compacted: i64) -> Store {
    let backend = Arc::new(Memory::new());
    let mut import = Import::new(&*backend);
    state.export_retention().into_iter().for_each(|(_, rules)| import.retention(&rules).unwrap());
    for (number, block) in state.export_stamps() {
        import.stamps(&number.to_be_bytes(), &block).unwrap();
    }
    let (mut export, mut sizes, mut announced) =
        (Export::new(state), RecordSizes::default(), Vec::new());
    assert_eq!(sizes.step(&export, state, 100), SizesStep::Done);
    sizes.for_each(|key, bytes| announced.push((key.to_vec(), bytes)));
    let mut add = |key: Vec<u8>, value: &[u8]| {
        import.record(&key, value).unwrap();
        assert_eq!(announced.remove(0), (key, value.len()));
    };
    while export.step(state, 7, &mut add).unwrap() {}
    assert_eq!(announced, []);
    let compacted = Some((compacted, compacted));
    let options = ImportOptions {
        compacted,
        bump_revision: 1000,
        mark_compacted: true,
        ..Default::default()
    };
    import.finish(options).unwrap();
    let mut restored = State::open(backend, OPTIONS).unwrap();
    restored.finish_compaction(9);
    restored
}

/// A compacted state in which `ana` has written `a/x` each second, as revisions 2 to 5, and then deleted it.
fn compacted(rule: Command) -> Store {
    let mut state = State::latest();
    state.run(rule);
    for second in 2..=5 {
        state.run_at(1000 * second, &[by("ana", put("a/x", &second.to_string()))]);
    }
    state.run_at(6000, &[by("bo", delete("a/x")), put("b", ""), put("b", "")]);
    state.request_compaction(8);
    state.finish_compaction(2);
    state
}

#[test]
fn versions_and_deletions_keep_their_authors_through_a_restore() {
    let state = compacted(set("a/", 60, 0));
    let mut copy = restored(&state, 8);
    assert_eq!(changes(&copy, "a/"), ["6::bo", "5:5:ana", "4:4:ana", "3:3:ana", "2:2:ana"]);
    assert_eq!(copy.retained_revision_at(KeyRange::Key(b"a/x"), 3500), Ok(3));
    assert_eq!(
        copy.retained_revision_at(KeyRange::Key(b"b"), 3500),
        Err(RequestError::TimeUnknown)
    );
    assert_eq!(read(&copy, "a", 3), Err(RequestError::Compacted), "the rule covers only a part");
    copy.run(rollback("a/", 3, 1008, false)).outcome.unwrap();
    assert_eq!(changes(&copy, "a/")[0], "1009:3:");
    assert_eq!(read(&restored(&state, 9), "a/", 3), Err(RequestError::Compacted), "by an etcd");
}

#[test]
fn oldest_versions_go_by_age_and_by_size() {
    for rule in [set("a/", 3, 0), set("a/", 60, 250)] {
        let mut state = compacted(rule);
        state.run_at(7500, &trims(&state, 7500));
        state = state.reopened();
        state.finish_compaction(2);
        assert_eq!(changes(&state, "a/"), ["6::bo", "5:5:ana", "4:4:ana"]);
        assert_eq!(read(&state, "a/", 3), Err(RequestError::Compacted));
        assert_eq!(state.retained_revision_at(KeyRange::Key(b"a/x"), 4500), Ok(4));
        assert_eq!(state.stored("r").len(), 4);
        state.run_at(99_000, &trims(&state, 99_000));
        state.finish_compaction(2);
        assert_eq!(read(&state, "a/", 6), Ok(Bytes::new()));
        assert_eq!(state.stored("r").len(), 2, "the other key, and the tombstone for watches");
    }
}

/// Regression: one busy key ended the history of all others, and the error did not say why.
#[test]
fn size_limit_takes_history_from_the_keys_that_use_the_space() {
    let busy_keys: [fn(u32) -> String; 3] = [
        |_| "a/list".to_owned(),
        |number| format!("a/{}", ["cache", "d", "x"][number as usize % 3]),
        |number| format!("a/jobs/{:05}", number / 2),
    ];
    for busy_key in busy_keys {
        let mut state = State::latest();
        state.run_at(1000, &[set("a/", 60, 50_000), put("a/db", "good"), put("a/db", "bad")]);
        let rule = state.retention_rules()[0].clone();
        for round in 0..40_u32 {
            let write = |number| put(&busy_key(100 * round + number), &"x".repeat(400));
            state.run_at(2000, &Vec::from_iter((0..100).map(write)));
            state.request_compaction(state.revision());
            while plan_trim(&|| &state, rule.clone(), 2000).is_early {
                state.run_at(2000, &evictions(&state, 2000));
            }
        }
        state = state.reopened();
        state.finish_compaction(1000);
        assert_eq!(changes(&state, "a/db"), ["3:bad:", "2:good:"]);
        assert_eq!(read(&state, "a/", 2), Err(RequestError::Evicted));
        state.run(rollback("a/db", 2, state.revision(), false)).outcome.unwrap();

        // After the period, the loss is no longer early.
        state.run_at(99_000, &trims(&state, 99_000));
        assert_eq!(state.retention.evictions(&rule).count(), 0);
    }
}

/// Regression: after a move from etcd, no time selected the state in which the rule was set.
#[test]
fn state_without_a_stamp_is_found_from_the_time_of_its_rule() {
    let mut state = State::latest();
    let puts = [put("a/x", "old"), put("a/x", "good")];
    let mut entry = state.next_entry(0, puts.iter().map(|command| (command, true)));
    entry.time_of_day_ms = 0;
    state.apply(entry, crate::ApplyOptions::default()).unwrap();
    state.run_at(5000, &[set("a/", 60, 0)]);
    state.run_at(7000, &[put("a/x", "bad")]);
    state.request_compaction(4);
    state.finish_compaction(9);
    let found = [4000, 6000, 8000].map(|ms| state.retained_revision_at(KeyRange::Key(b"a/x"), ms));
    assert_eq!(found, [Err(RequestError::TimeUnknown), Ok(3), Ok(4)]);
}

#[test]
fn trim_is_ignored_if_the_rule_has_changed() {
    let mut state = compacted(set("a/", 1, 0));
    let planned = trims(&state, 9000);
    state.run(set("a/", 60, 0));
    state.run_at(9000, &planned);
    assert_eq!(changes(&state, "a/").len(), 5);
}

#[test]
fn purged_versions_are_neither_shown_nor_restored_nor_stored() {
    let mut state = compacted(set("a/", 60, 0));
    let reader = SnapshotReader::new(&state);
    state.run_at(7000, &[put("a/y", "new"), purge("a/x", 6)]);
    assert_eq!(
        (changes(&state, "a/x").len(), read(&state, "a/", 5)),
        (0, Err(RequestError::Purged))
    );
    assert_eq!(state.run(rollback("a/", 5, 9, false)).outcome, Err(RequestError::Purged));
    state.run(rollback("a/", 5, 9, true)).outcome.unwrap();
    assert_eq!(changes(&state, "a/"), ["10::", "9:new:"]);
    assert_eq!(state.compact_step(9).unwrap(), CompactStep::Pinned);
    drop(reader);
    state.finish_compaction(9);
    assert_eq!(state.stored("r").len(), 4, "of the purged key, only the tombstone is left");
}

/// A purge reaches up to the last listed change, so the list must have the end of each retained version.
#[test]
fn write_with_a_lease_is_listed_if_it_ends_a_retained_version() {
    let mut state = State::latest();
    let grant = Body::LeaseGrant(LeaseGrantRequest { id: 1, ttl: 60 }).into();
    let leased =
        PutRequest { key: "a".into(), value: "held".into(), lease: 1, ..Default::default() };
    let leased = Command::from(Body::Put(leased));
    state.run_at(
        1,
        &[
            set("a", 60, 0),
            grant,
            put("a", "secret"),
            leased.clone(),
            leased,
            delete("a"),
            put("b", ""),
        ],
    );
    state.request_compaction(6);
    assert_eq!(changes(&state, "a"), ["5::", "3:held:", "2:secret:"]);
}

const PREFIXES: [&str; 4] = ["a", "a/", "a/b/", "c"];

fn random_commands(rng: &mut fastrand::Rng, state: &Store, unix_ms: u64) -> Vec<Command> {
    let key = rng.choice(["a", "a/1", "a/2", "a/b/1", "b", "c1"]).unwrap();
    let prefix = rng.choice(PREFIXES).unwrap();
    let revision = (state.revision() - rng.i64(0..6)).max(1);
    let value = unix_ms.to_string().repeat(rng.choice([1, 1, 200]).unwrap());
    vec![match rng.u8(..43) {
        0..12 => put(key, &value),
        12..20 => Body::Put(PutRequest { key: key.into(), lease: 1, ..Default::default() }).into(),
        20..28 => delete(key),
        28..32 => own(Body::Compact(CompactionRequest { revision, physical: false })),
        32..35 => set(prefix, rng.u64(1..100), rng.u64(..9000)),
        35 => change(Change::Delete(prefix.into())),
        36 => purge(key, revision),
        37..40 => return evictions(state, unix_ms),
        _ => return trims(state, unix_ms),
    }]
}

/// `eager` deletes at random, restarts and is copied. `lazy` never deletes. `whole` is never compacted, and `plain` has
/// no rules. Returns the number of compacted states that could be read.
fn compare_random_histories(rng: &mut fastrand::Rng) -> usize {
    let grant = Body::LeaseGrant(LeaseGrantRequest { id: 1, ttl: 9999 });
    let mut states = [(); 4].map(|()| State::latest());
    states.iter_mut().for_each(|state| drop(state.run(grant.clone().into())));
    let [mut eager, mut lazy, mut whole, mut plain] = states;
    for unix_ms in (1..120).map(|second| 1000 * second) {
        let mut commands = random_commands(rng, &eager, unix_ms);
        assert_eq!(trims(&eager, unix_ms), trims(&lazy, unix_ms));
        eager.run_at(unix_ms, &commands);
        lazy.run_at(unix_ms, &commands);
        commands.retain(|it| !matches!(it.body, Some(Body::Retention(_))));
        plain.run_at(unix_ms, &commands);
        commands.retain(|it| !it.is_own);
        whole.run_at(unix_ms, &commands);
        match rng.u8(..12) {
            0 => eager = eager.reopened(),
            1 => eager = eager.copied(),
            2 => eager.finish_compaction(3),
            steps => (0..steps).for_each(|_| _ = eager.compact_step(1).unwrap()),
        }
        let all =
            ListChangesRequest { key: "a".into(), range_end: "z".into(), ..Default::default() };
        assert_eq!(eager.list(&all), lazy.list(&all));
        assert_eq!((hash(&eager), eager.key_count()), (hash(&plain), plain.key_count()));
    }
    let copy = restored(&lazy, lazy.compact_revision());
    let mut retained = 0;
    for (prefix, revision) in
        (1..=whole.revision()).flat_map(|it| PREFIXES.map(|prefix| (prefix, it)))
    {
        let found = read(&eager, prefix, revision);
        assert_eq!(found, read(&lazy, prefix, revision));
        if found.is_ok() && revision < eager.compact_revision() {
            retained += 1;
            assert_eq!(
                [&found; 2],
                [&read(&whole, prefix, revision), &read(&copy, prefix, revision)]
            );
        }
    }
    for prefix in PREFIXES {
        let seen = eager.revision() - rng.i64(0..9);
        let command = rollback(prefix, seen - rng.i64(0..30), seen, true);
        assert_eq!(eager.run(command.clone()).outcome, lazy.run(command).outcome);
    }
    eager.finish_compaction(3);
    lazy.finish_compaction(99);
    assert_eq!(
        ["r", "v", "mret"].map(|it| eager.stored(it)),
        ["r", "v", "mret"].map(|it| lazy.stored(it))
    );
    retained
}

#[test]
#[ignore = "slow"]
fn members_agree_on_the_history_however_far_they_have_deleted() {
    let seed =
        std::env::var("QUORATE_SEED").map_or_else(|_| fastrand::u64(..), |it| it.parse().unwrap());
    eprintln!("QUORATE_SEED={seed}");
    let mut rng = fastrand::Rng::with_seed(seed);
    let retained: usize = (0..30).map(|_| compare_random_histories(&mut rng)).sum();
    assert!(retained > 0);
}
