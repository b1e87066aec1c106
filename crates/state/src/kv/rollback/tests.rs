//! Rollbacks: what they change, what they leave alone, and when they are refused.

use quorate_proto::authpb::permission::Type;
use quorate_proto::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest, RangeRequest};
use quorate_proto::quorate::command::command::Body;

use super::*;
use crate::level::{V0_4, V0_5};
use crate::testing::{by, delete, put};
use crate::{AuthError, Response};

fn rollback(revision: i64, seen_revision: i64) -> Command {
    let (key, range_end) = ("a".into(), "n".into());
    Body::Rollback(Rollback {
        key,
        range_end,
        revision,
        seen_revision,
        bytes_max: u64::MAX,
        skips_purged: false,
    })
    .into()
}

fn leased(key: &'static str, lease: i64) -> Command {
    Body::Put(PutRequest { key: key.into(), value: "held".into(), lease, ..Default::default() })
        .into()
}

fn content(state: &State, revision: i64) -> String {
    let all =
        RangeRequest { key: "a".into(), range_end: "\0".into(), revision, ..Default::default() };
    let mut plan = state.range(&all).unwrap();
    while !plan.is_complete() {
        state.continue_plan(&mut plan);
    }
    let kvs = plan.finish(&**state.backend()).unwrap().kvs;
    let response: quorate_proto::etcdserverpb::RangeResponse = prost::Message::decode(kvs).unwrap();
    let pair = |kv: &KeyValue| format!("{}={} ", kv.key.escape_ascii(), kv.value.escape_ascii());
    response.kvs.iter().map(pair).collect()
}

fn rolled_back(changed: usize, leased_keys: &[&'static str]) -> Result<Response, RequestError> {
    let leased_keys = leased_keys.iter().map(|key| Bytes::from(*key)).collect();
    Ok(Response::Rollback(RollbackResult { changed, leased_keys }))
}

#[test]
fn range_is_restored_in_one_revision() {
    let mut state = State::latest();
    state.run_at(1, &["changed", "deleted", "kept", "back", "outside"].map(|key| put(key, "old")));
    let good = state.revision();
    let bad =
        [put("changed", "new"), delete("deleted"), put("added", "new"), put("outside", "new")];
    state.run_at(1, &bad);
    state.run_at(1, &[put("back", "new"), put("back", "old"), put("gone", ""), delete("gone")]);
    let seen = state.revision();
    let applied = state.run(rollback(good, seen));
    assert_eq!((applied.outcome, applied.revision), (rolled_back(3, &[]), seen + 1));
    assert_eq!(applied.events.len(), 3);
    assert_eq!(content(&state, 0), "back=old changed=old deleted=old kept=old outside=new ");

    let again = state.run(rollback(good, seen + 1));
    assert_eq!((again.outcome, again.revision), (rolled_back(0, &[]), seen + 1));
    state.run(rollback(seen, seen + 1)).outcome.unwrap();
    assert_eq!(content(&state, 0), content(&state, seen), "a rollback can be undone");
}

#[test]
fn keys_with_leases_are_left_alone() {
    let mut state = State::latest();
    let grant = |id| Command::from(Body::LeaseGrant(LeaseGrantRequest { id, ttl: 60 }));
    state.run_at(
        1,
        &[grant(1), grant(2), leased("ended", 1), leased("kept", 2), put("became", "old")],
    );
    let good = state.revision();
    let revoke = Body::LeaseRevoke(LeaseRevokeRequest { id: 1 }).into();
    state.run_at(1, &[revoke, leased("became", 2), leased("lock", 2), put("added", "")]);
    let outcome = state.run(rollback(good, state.revision())).outcome;
    assert_eq!(outcome, rolled_back(1, &["became", "ended", "lock"]));
    assert_eq!(content(&state, 0), "became=held kept=held lock=held ");
}

#[test]
fn keys_that_are_left_alone_do_not_outdate_a_plan_from_level_4_on() {
    for (level, key, is_applied) in
        [(V0_5, "lock", true), (V0_5, "a", false), (V0_4, "lock", false)]
    {
        let mut state = State::at_level(level);
        let grant = Body::LeaseGrant(LeaseGrantRequest { id: 1, ttl: 60 }).into();
        state.run_at(1, &[grant, put("a", "good"), put("a", "bad"), leased(key, 1)]);
        let expected =
            if is_applied { rolled_back(1, &[]) } else { Err(RequestError::RollbackOutdated) };
        assert_eq!(state.run(rollback(2, 3)).outcome, expected, "{key} at level {level}");
    }
}

#[test]
fn refusals_change_nothing() {
    let mut state = State::latest();
    state.run_at(1, &["1", "2", "3", "4"].map(|value| put("a", value)));
    state.run(put("outside", ""));
    state.request_compaction(3);
    for (revision, seen, refusal) in [
        (3, 4, RequestError::RollbackOutdated),
        (2, 5, RequestError::Compacted),
        (7, 6, RequestError::FutureRev),
        (3, 7, RequestError::FutureRev),
        (5, 4, RequestError::RollbackRevision),
        (0, 5, RequestError::RollbackRevision),
    ] {
        let applied = state.run(rollback(revision, seen));
        assert_eq!((applied.outcome, applied.revision), (Err(refusal), 6));
    }
    state.finish_compaction(9);
    assert_eq!(state.run(rollback(3, 5)).outcome, rolled_back(1, &[]));
    assert_eq!(content(&state, 0), "a=2 outside= ");
}

#[test]
fn every_changed_key_needs_a_permission() {
    let mut state = State::latest();
    state.run_at(1, &[put("b", "old"), put("m", "old"), put("m", "new"), put("b", "new")]);
    state.add_user("ana", &[(Type::Read, "a", "n"), (Type::Write, "b", "")]);
    let denied = Err(AuthError::PermissionDenied.into());
    assert_eq!(state.run(by("ana", rollback(3, 5))).outcome, denied);
    assert_eq!(state.run(by("unknown", rollback(5, 5))).outcome, denied);
    assert_eq!(content(&state, 0), "b=new m=new ");
    assert_eq!(state.run(by("ana", rollback(4, 5))).outcome, rolled_back(1, &[]));
}

#[test]
fn ten_thousand_keys_fit_and_more_bytes_are_refused() {
    let mut state = State::latest();
    let fill = |state: &mut State, value: &str| {
        let puts: Vec<Command> = (0..10_000).map(|it| put(&format!("key/{it}"), value)).collect();
        state.run_at(1, &puts);
        state.revision()
    };
    let good = fill(&mut state, &"o".repeat(100));
    let seen = fill(&mut state, &"n".repeat(100));
    assert!(state.is_expensive([(&rollback(good, seen), false)]));
    assert_eq!(state.run(rollback(good, seen)).outcome, rolled_back(10_000, &[]));
    assert_eq!(content(&state, 0), content(&state, good));

    let seen = fill(&mut state, &"n".repeat(3000));
    let applied = state.run(rollback(good, seen));
    assert_eq!((applied.outcome, applied.revision), (Err(RequestError::RollbackTooLarge), seen));
}
