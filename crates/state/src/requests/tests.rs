//! Tests of retried requests: every member gives the same response, and the number of kept requests and the size of
//! their responses are limited.

use bytes::Bytes;
use quorate_proto::authpb::permission::Type;
use quorate_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{
    AuthRoleDeleteRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest,
    RangeRequest, RequestOp, TxnRequest,
};
use quorate_proto::quorate::command::auth_change::Change;
use quorate_proto::quorate::command::command::Body;

use super::table::{PAGE_BYTES_MAX, REQUESTS_MAX, RESPONSES_BYTES_MAX};
use super::*;
use crate::testing::{by, delete, put};
use crate::{Applied, ApplyOptions, AuthError, Repeated};

const LIFETIME_MS: u64 = REQUEST_ID_SECONDS as u64 * 1000;

fn with_id(id: usize, command: impl Into<Command>) -> Command {
    let request = [(id as u128).to_be_bytes(), [0; 16]].concat().into();
    Command { request, ..command.into() }
}

fn swap(key: &'static str, value: Bytes) -> PutRequest {
    PutRequest { key: key.into(), value, prev_kv: true, ..PutRequest::default() }
}

fn txn(requests: Vec<Request>) -> TxnRequest {
    let success = requests.into_iter().map(|it| RequestOp { request: Some(it) }).collect();
    TxnRequest { success, ..TxnRequest::default() }
}

fn repeated(applied: Applied) -> Repeated {
    assert_eq!(applied.events, []);
    match applied.outcome {
        Ok(Response::Repeated(repeated)) => *repeated,
        other => panic!("not a repetition: {other:?}"),
    }
}

/// Applies `command` on a member that is short of memory and has no client waiting for the result.
fn run_elsewhere(state: &mut State, command: &Command) {
    run_short_of_memory(state, command, false);
}

fn run_short_of_memory(state: &mut State, command: &Command, is_awaited: bool) -> Applied {
    let entry = state.next_entry(1, [(command, is_awaited)]);
    let options = ApplyOptions { result_bytes_max: 0, ..ApplyOptions::default() };
    state.apply(entry, options).unwrap().remove(0)
}

#[test]
fn repetitions_get_the_first_response_from_every_member() {
    let all =
        RangeRequest { key: "a".into(), range_end: "z".into(), limit: 2, ..Default::default() };
    let delete = |key: &'static str| DeleteRangeRequest {
        key: key.into(),
        prev_kv: true,
        ..Default::default()
    };
    let nested =
        txn(vec![Request::RequestDeleteRange(delete("b")), Request::RequestRange(all.clone())]);
    let bodies = [
        Body::Put(swap("a", "1".into())),
        Body::Put(swap("a", "v".repeat(3000).into())),
        Body::Put(swap("b", "1".into())),
        Body::Txn(txn(vec![
            Request::RequestPut(swap("c", "".into())),
            Request::RequestRange(all),
            Request::RequestTxn(nested),
        ])),
        Body::DeleteRange(delete("a")),
        Body::LeaseGrant(LeaseGrantRequest { id: -7, ttl: 60 }),
        Body::LeaseRevoke(LeaseRevokeRequest { id: -7 }),
    ];
    let commands: Vec<Command> =
        bodies.into_iter().enumerate().map(|(id, it)| with_id(id, it)).collect();
    let (mut state, mut other) = (State::latest(), State::latest());
    let first: Vec<Applied> = commands.iter().map(|command| state.run(command.clone())).collect();
    commands.iter().for_each(|command| run_elsewhere(&mut other, command));
    assert_eq!(other.stored("mrequest"), state.stored("mrequest"));
    let revision = state.revision();
    for mut state in [other.copied(), other.reopened(), state] {
        for (command, first) in commands.iter().zip(&first) {
            let expected = Repeated {
                revision: first.revision,
                response: Some(first.outcome.clone().unwrap()),
            };
            assert_eq!(repeated(state.run(command.clone())), expected);
        }
        assert_eq!((state.revision(), state.leases().count()), (revision, 0));
    }
}

#[test]
fn repetition_in_the_same_entry_is_recognized() {
    let command = with_id(1, put("a", ""));
    let mut applied =
        State::latest().run_at(1, &[command.clone(), with_id(2, put("a", "")), command]);
    assert_eq!((applied[2].revision, repeated(applied.remove(2)).revision), (3, 2));
}

#[test]
fn id_of_another_request_is_refused() {
    let mut state = State::latest();
    state.run(with_id(1, put("a", "")));
    let request = [1_u128.to_be_bytes(), [9; 16]].concat().into();
    let other = state.run(Command { request, ..delete("a") });
    assert_eq!((other.outcome, other.revision), (Err(RequestError::RequestIdReused), 2));
}

#[test]
fn refusals_are_not_kept_and_permissions_are_checked_again() {
    let mut state = State::latest();
    state.add_user("ana", &[(Type::Readwrite, "a", "")]);
    let keeping = PutRequest { ignore_value: true, ..swap("a", "".into()) };
    let command = by("ana", with_id(1, Body::Put(keeping)));
    assert_eq!(state.run(command.clone()).outcome, Err(RequestError::KeyNotFound));
    state.run(by("root", put("a", "secret")));
    assert_eq!(state.run(command.clone()).events.len(), 1);
    repeated(state.run(command.clone()));
    state.change_access(Change::RoleDelete(AuthRoleDeleteRequest { role: "ana".to_owned() }));
    assert_eq!(state.run(command).outcome, Err(AuthError::PermissionDenied.into()));
}

#[test]
fn ids_are_forgotten_after_their_lifetime() {
    let mut state = State::latest();
    let command = [with_id(1, put("a", ""))];
    state.run_at(1000, &command);
    repeated(state.run_at(999 + LIFETIME_MS, &command).remove(0));
    assert_eq!(state.run_at(1000 + LIFETIME_MS, &command)[0].revision, 3);
    assert_eq!(repeated(state.run_at(1001 + LIFETIME_MS, &command).remove(0)).revision, 3);
    state.run_at(1000 + 2 * LIFETIME_MS, &[put("b", "")]);
    assert_eq!(state.stored("mrequest"), []);
}

#[test]
fn one_user_cannot_take_the_room_of_others() {
    let mut state = State::latest();
    let commands: Vec<Command> =
        (0..REQUESTS_MAX).map(|id| by("ana", with_id(id, put("a", "")))).collect();
    let applied = state.run_at(1, &commands);
    let mut state = state.reopened();
    assert_eq!(applied.iter().filter(|it| it.outcome.is_ok()).count(), REQUESTS_MAX / 2);
    let last = &commands[REQUESTS_MAX - 1..];
    assert_eq!(state.run_at(2, last)[0].outcome, Err(RequestError::TooManyRequestIds));
    repeated(state.run(commands[0].clone()));
    state.run(by("bo", with_id(REQUESTS_MAX, put("a", "")))).outcome.unwrap();
    state.run_at(1 + LIFETIME_MS, last).remove(0).outcome.unwrap();
}

#[test]
fn large_responses_are_not_kept_but_their_requests_are() {
    let value = |bytes| Bytes::from("v".repeat(bytes));
    let (mut state, mut other) = (State::latest(), State::latest());
    let mut is_kept = |id, body| {
        let command = with_id(id, body);
        let first = state.run(command.clone());
        run_elsewhere(&mut other, &command);
        let again = repeated(state.run(command.clone()));
        assert_eq!(repeated(run_short_of_memory(&mut other, &command, true)), again);
        assert_eq!(again.revision, first.revision);
        again
            .response
            .inspect(|response| assert_eq!(Ok(response), first.outcome.as_ref()))
            .is_some()
    };
    assert!(is_kept(0, Body::Put(swap("a", value(KEPT_RESPONSE_BYTES_MAX)))));
    // Only the smaller value is returned, but both values are collected for sorting.
    let smallest = RangeRequest {
        key: "a".into(),
        range_end: "z".into(),
        limit: 1,
        sort_target: SortTarget::Value.into(),
        sort_order: SortOrder::Ascend.into(),
        ..RangeRequest::default()
    };
    let sorting =
        txn(vec![Request::RequestPut(swap("b", value(1))), Request::RequestRange(smallest)]);
    assert!(!is_kept(1, Body::Txn(sorting)));
    assert!(!is_kept(2, Body::Put(swap("a", value(50_000)))));
    let kept = (3..30).filter(|id| is_kept(*id, Body::Put(swap("a", value(50_000))))).count();
    assert_eq!(kept, RESPONSES_BYTES_MAX / 2 / 50_000);
    assert!(is_kept(30, Body::Put(swap("c", value(1)))), "small responses are always kept");
}

/// One entry may store or remove only a limited number of response bytes, because even a removal needs disk space, and
/// the disk may be nearly full.
#[test]
fn entries_keep_and_forget_few_bytes() {
    let mut state = State::latest();
    let stored_bytes = |state: &State| -> usize {
        state.stored("mrequest").iter().map(|(_, chunk)| chunk.len()).sum()
    };
    let swaps = |ids: std::ops::Range<usize>| -> Vec<Command> {
        ids.map(|id| with_id(id, Body::Put(swap("a", "v".repeat(50_000).into())))).collect()
    };
    state.run_at(1, &swaps(0..10));
    assert!((PAGE_BYTES_MAX / 2..PAGE_BYTES_MAX + 1000).contains(&stored_bytes(&state)));
    state.run_at(1, &swaps(10..20));
    state.run_at(1, &swaps(20..30));
    state.run_at(1 + LIFETIME_MS, &[put("b", "")]);
    assert!(stored_bytes(&state) > 0);
    // An expired id can be reused even while it is still in the table.
    assert_eq!(state.run_at(1 + LIFETIME_MS, &swaps(29..30))[0].events.len(), 1);
    repeated(state.reopened().run(swaps(29..30).remove(0)));
}
