//! Tests of a copy, with another state as its source.

use std::sync::Arc;

use prost::Message;
use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{
    AlarmRequest, AlarmType, AuthEnableRequest, CompactionRequest, DeleteRangeRequest,
    LeaseGrantRequest, LeaseRevokeRequest, PutRequest, RequestOp, TxnRequest,
};
use quorate_proto::mvccpb::KeyValue;
use quorate_proto::quorate::command::{AuthChange, LeaseExpire, LeaseRenew, auth_change};
use quorate_proto::quorate::operate::CopySource;
use quorate_proto::quorate::operate::copy_change::{Events, Leases};
use quorate_storage::memory::Memory;

use super::*;
use crate::level::{V0_6, V0_7};
use crate::testing::{OPTIONS, delete, own, put};
use crate::{Applied, HashJob, Import, ImportOptions, Limits};

const SOURCE: CopySource = CopySource { cluster_id: 7, incarnation: 0 };

fn empty_copy() -> State {
    let backend = Arc::new(Memory::new());
    let options = ImportOptions { is_copy: true, ..ImportOptions::default() };
    Import::of_copy(&*backend).finish(options).unwrap();
    State::open(backend, OPTIONS).unwrap()
}

fn change(attempt: u32, change: Change) -> Command {
    Body::Copy(CopyChange { source: Some(SOURCE), attempt, change: Some(change) }).into()
}

fn step(attempt: u32, step: Step) -> Command {
    change(attempt, Change::Step(step.into()))
}

fn seal(attempt: u32, revision: i64) -> Command {
    change(attempt, Change::Seal(CopySeal { revision, ..CopySeal::default() }))
}

fn leases(attempt: u32, leases: &[(i64, i64)]) -> Command {
    let leases = leases.iter().map(|&(id, ttl)| LeaseGrantRequest { id, ttl }).collect();
    change(attempt, Change::Leases(Leases { first_id: i64::MIN, last_id: i64::MAX, leases }))
}

/// The events `range` of the whole `history`.
fn events(history: &[KeyValue], range: std::ops::Range<usize>) -> Command {
    let revision_at = |at: usize| history.get(at).map(|pair| pair.mod_revision);
    let before = history[..range.start].iter().rev();
    let first_index = before.take_while(|it| Some(it.mod_revision) == revision_at(range.start));
    let events = Events {
        first_index: first_index.count() as u64,
        continues: revision_at(range.end) == revision_at(range.end - 1),
        pairs: history[range].iter().flat_map(Message::encode_length_delimited_to_vec).collect(),
    };
    change(0, Change::Events(events))
}

fn event(key: &'static str, mod_revision: i64, create_revision: i64, version: i64) -> KeyValue {
    KeyValue { key: key.into(), mod_revision, create_revision, version, ..KeyValue::default() }
}

fn pairs_of(applied: &Applied) -> impl Iterator<Item = KeyValue> {
    applied.events.iter().map(|event| KeyValue::decode(event.kv.clone()).unwrap())
}

fn hash(state: &State) -> u32 {
    let mut job = HashJob::new(state, 0).unwrap();
    std::iter::repeat_with(|| job.step(state, 1000).unwrap()).flatten().next().unwrap().hash
}

fn refusal(state: &mut State, command: Command) -> Option<CopyError> {
    match state.run(command).outcome {
        Ok(_) => None,
        Err(RequestError::Copy(refusal)) => Some(refusal),
        Err(other) => panic!("{other}"),
    }
}

fn random_command(random: &mut fastrand::Rng) -> Command {
    let key = |random: &mut fastrand::Rng| vec![random.u8(b'a'..b'p')].into();
    let put = |random: &mut fastrand::Rng| PutRequest {
        key: key(random),
        value: vec![7; random.usize(..700)].into(),
        lease: random.i64(0..3),
        ..PutRequest::default()
    };
    let from = DeleteRangeRequest { key: key(random), range_end: "\0".into(), prev_kv: false };
    let body = match random.u8(..10) {
        0 => Body::LeaseGrant(LeaseGrantRequest { id: random.i64(1..3), ttl: 9 }),
        1 => Body::LeaseRevoke(LeaseRevokeRequest { id: random.i64(1..3) }),
        2 => Body::DeleteRange(from),
        3..6 => {
            let mut requests = vec![Request::RequestDeleteRange(from)];
            requests.extend((0..3).map(|_| Request::RequestPut(put(random))));
            random.shuffle(&mut requests);
            let success = requests.into_iter().map(|it| RequestOp { request: Some(it) }).collect();
            Body::Txn(TxnRequest { success, ..TxnRequest::default() })
        }
        _ => Body::Put(put(random)),
    };
    body.into()
}

/// Pieces overlap, as those of two commands do, and end anywhere in a revision.
#[test]
fn random_history_is_copied_exactly_in_any_pieces() {
    let seed = std::env::var("QUORATE_SEED").map_or(fastrand::u64(..), |it| it.parse().unwrap());
    eprintln!("QUORATE_SEED={seed}");
    let mut random = fastrand::Rng::with_seed(seed);
    let mut source = State::latest();
    let mut history = Vec::new();
    for _ in 0..600 {
        history.extend(pairs_of(&source.run(random_command(&mut random))));
    }
    let mut copy = empty_copy();
    let mut reported = Vec::new();
    let mut sent = 0_usize;
    while sent < history.len() {
        let start = sent.saturating_sub(random.usize(..6));
        let end = history.len().min(start + random.usize(1..9));
        let applied = copy.run(events(&history, start..end));
        assert_eq!(applied.outcome, Ok(Response::Copied));
        reported.extend(pairs_of(&applied));
        sent = sent.max(end);
        copy = match random.u8(..8) {
            0 => copy.reopened(),
            1 => copy.copied(),
            _ => copy,
        };
    }
    assert!(reported == history, "watchers get each event once, and in order");
    assert_eq!((copy.revision(), hash(&copy)), (source.revision(), hash(&source)));
    assert_eq!((copy.staged_events(), copy.stored("mcopy/")), (0, Vec::new()));
}

#[test]
fn events_that_do_not_fit_change_nothing() {
    let created = event("a", 2, 2, 1);
    for (next, expected) in [
        (vec![event("a", 4, 2, 2)], CopyError::Gap),
        (vec![event("a", 3, 3, 1)], CopyError::Diverged),
        (vec![event("a", 3, 2, 2), event("b", 3, 2, 2)], CopyError::Diverged),
        (vec![event("b", 3, 3, 1), event("b", 3, 3, 1)], CopyError::Diverged),
        (vec![event("b", 3, 0, 0)], CopyError::Diverged),
        (vec![event("", 3, 3, 1)], CopyError::Malformed),
        (vec![event("b", 3, 3, 5)], CopyError::Malformed),
    ] {
        let mut copy = empty_copy();
        let history = [vec![created.clone()], next].concat();
        copy.run(events(&history, 0..1)).outcome.unwrap();
        assert_eq!(refusal(&mut copy, events(&history, 1..history.len())), Some(expected));
        assert_eq!((copy.revision(), copy.reopened().key_count()), (2, 1));
    }
}

#[test]
fn request_ends_before_the_revision_that_exceeds_the_limits() {
    let value = vec![0; 3000].into();
    let history = [event("a", 2, 2, 1), KeyValue { value, ..event("b", 3, 3, 1) }];
    let plenty = 1 << 30;
    let limits = Limits {
        steps: plenty,
        scratch_bytes: plenty,
        etcd_bytes: plenty,
        disk_bytes: 2000,
        ..Limits::default()
    };
    let mut copy = empty_copy();
    let mut run = || copy.run_within(limits, 1, &[events(&history, 0..2)]).remove(0);
    let applied = run();
    assert_eq!((applied.outcome, applied.revision), (Ok(Response::Copied), 2));
    assert_eq!(run().outcome, Err(RequestError::NoSpace));
}

#[test]
fn copy_refuses_all_other_changes() {
    let mut copy = empty_copy();
    copy.run(leases(0, &[(5, 10)])).outcome.unwrap();
    let expires_at_ms = copy.lease(5).unwrap().expires_at_ms();
    let enable = auth_change::Change::Enable(AuthEnableRequest {});
    for command in [
        put("a", ""),
        Command { request: vec![1; 32].into(), ..put("a", "") },
        delete("a"),
        own(Body::Compact(CompactionRequest { revision: 1, physical: false })),
        own(Body::LeaseExpire(LeaseExpire { id: 5, expires_at_ms })),
        own(Body::LeaseRenew(LeaseRenew { ids: vec![5] })),
        Body::LeaseRevoke(LeaseRevokeRequest { id: 5 }).into(),
        Body::Auth(AuthChange { change: Some(enable) }).into(),
    ] {
        assert_eq!(refusal(&mut copy, command), Some(CopyError::ReadOnly));
    }
    let source = Some(CopySource { cluster_id: 8, ..SOURCE });
    let other = Body::Copy(CopyChange { source, attempt: 0, change: Some(Change::Step(0)) });
    assert_eq!(refusal(&mut copy, other.into()), Some(CopyError::OtherSource));
    assert_eq!(refusal(&mut State::latest(), step(0, Step::Attach)), Some(CopyError::NotACopy));
}

#[test]
fn steps_are_repeatable_and_belong_to_their_attempt() {
    use CopyError::{NotLastRevision, Open, Superseded};
    let history = [event("a", 2, 2, 1)];
    let mut copy = empty_copy();
    for (command, expected, phase) in [
        (step(0, Step::Open), Some(Superseded), Phase::Following),
        (step(1, Step::Begin), None, Phase::Fencing),
        (step(1, Step::Open), Some(Superseded), Phase::Fencing),
        (leases(0, &[]), Some(Superseded), Phase::Fencing),
        (seal(1, 2), Some(NotLastRevision), Phase::Fencing),
        (seal(1, 1), None, Phase::Sealed),
        (step(1, Step::Begin), None, Phase::Sealed),
        (step(1, Step::Cancel), None, Phase::Following),
        (step(1, Step::Begin), Some(Superseded), Phase::Following),
        (step(2, Step::Begin), None, Phase::Fencing),
        (step(1, Step::Cancel), Some(Superseded), Phase::Fencing),
        (seal(1, 1), Some(Superseded), Phase::Fencing),
        (seal(2, 1), None, Phase::Sealed),
        // The source has accepted a write despite the fence.
        (events(&history, 0..1), None, Phase::Following),
        (step(2, Step::Open), Some(Superseded), Phase::Following),
        (step(3, Step::Begin), None, Phase::Fencing),
        (seal(3, 2), None, Phase::Sealed),
        (events(&history, 0..1), None, Phase::Sealed),
        (step(3, Step::Open), None, Phase::Open),
        (step(3, Step::Cancel), Some(Open), Phase::Open),
        (events(&history, 0..1), Some(Open), Phase::Open),
    ] {
        for _ in 0..2 {
            assert_eq!(refusal(&mut copy, command.clone()), expected, "{command:?}");
            copy = copy.reopened();
            assert_eq!(copy.copy_state().unwrap().phase(), phase, "{command:?}");
        }
    }
    assert_eq!(copy.run(put("a", "")).revision, 3);
}

#[test]
fn leases_find_their_keys_and_begin_when_the_copy_opens() {
    let leased = |key, revision, lease| KeyValue { lease, ..event(key, revision, revision, 1) };
    let history = [leased("a", 2, 5), leased("gone", 3, 6), event("gone", 4, 0, 0)];
    let mut copy = empty_copy();
    let before = [events(&history, 0..2), leases(0, &[(5, 99), (6, 10)]), leases(0, &[])];
    copy.run_at(1000, &before);
    assert_eq!((copy.key_count(), copy.leases().len()), (2, 0));
    let switch = [step(1, Step::Begin), events(&history, 2..3), leases(1, &[(5, 15)]), seal(1, 4)];
    copy.run_at(2000, &switch);
    copy.run_at(60_000, &[step(1, Step::Open)]);
    // A repeated step must not extend the leases again.
    copy.run_at(70_000, &[step(1, Step::Open)]);
    for mut state in [copy.copied(), copy.reopened()] {
        assert_eq!(state.lease(5).unwrap().expires_at_ms(), 75_000);
        state.run(Body::LeaseRevoke(LeaseRevokeRequest { id: 5 }).into()).outcome.unwrap();
        assert_eq!(state.key_count(), 0);
    }
}

#[test]
fn fenced_source_expires_no_lease_from_level_6_on() {
    for (level, survives) in [(V0_6, false), (V0_7, true)] {
        let mut source = State::at_level(level);
        source.run(Body::LeaseGrant(LeaseGrantRequest { id: 5, ttl: 1 }).into());
        let expires_at_ms = source.lease(5).unwrap().expires_at_ms();
        let action = AlarmAction::Activate.into();
        let fence = AlarmRequest { action, member_id: 9, alarm: AlarmType::Corrupt.into() };
        source.run(Body::Alarm(fence).into());
        source.run(own(Body::LeaseExpire(LeaseExpire { id: 5, expires_at_ms })));
        assert_eq!(source.lease(5).is_some(), survives);
    }
}

#[test]
fn new_state_has_no_data_that_a_copy_would_lack() {
    assert_eq!(State::latest().data_without_revisions(), [""; 0]);
}
