//! What changes the digest, and what must not.

use std::sync::Arc;

use bytes::Bytes;
use quorate_dynamodb::{Call, Request};
use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::{
    AlarmRequest, AlarmType, AuthRoleAddRequest, AuthUserAddRequest, CompactionRequest,
    LeaseGrantRequest, LeaseRevokeRequest,
};
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::command::{
    AuthChange, Command, LeaseRenew, RaiseLevel, RedisCommand, RedisCommands, RetentionChange,
    auth_change, retention_change,
};
use quorate_proto::quorate::operate::RetentionRule;
use quorate_storage::memory::Memory;
use quorate_zookeeper as zookeeper;

use crate::level::{V0_7, V0_8};
use crate::testing::{OPTIONS, delete, own, put};
use crate::{ApplyOptions, CommittedEntry, Import, ImportOptions, SnapshotReader, State};

fn redis(line: &str) -> Command {
    let arguments = line.split(' ').map(|word| word.to_owned().into()).collect();
    let commands = vec![RedisCommand { database: 0, arguments }];
    Body::Redis(RedisCommands { commands, ..RedisCommands::default() }).into()
}

fn set_znode(data: &str) -> Command {
    let write = zookeeper::Write::SetData { path: "/", data: Some(data.as_bytes()), version: -1 };
    let caller = zookeeper::Caller::default();
    Body::Zookeeper(zookeeper::Command::Write { caller, writes: vec![write] }.encode().into())
        .into()
}

fn dynamodb(state: &State, operation: &str, body: &str) -> Command {
    let call = Call { operation, body: body.as_bytes(), ..Call::default() };
    let Ok(Request::Write(write)) = Request::parse(&call) else { panic!("{operation} writes") };
    Body::Dynamodb(write.prepare(state.dynamodb()).unwrap().0.encode().into()).into()
}

fn put_item(state: &State, key: &str, value: &str) -> Command {
    let item = format!(r#"{{"k":{{"S":"{key}"}},"v":{{"S":"{value}"}}}}"#);
    dynamodb(state, "PutItem", &format!(r#"{{"TableName":"abc","Item":{item}}}"#))
}

fn delete_item(state: &State, key: &str) -> Command {
    dynamodb(
        state,
        "DeleteItem",
        &format!(r#"{{"TableName":"abc","Key":{{"k":{{"S":"{key}"}}}}}}"#),
    )
}

fn grant(id: i64, ttl: i64) -> Command {
    Body::LeaseGrant(LeaseGrantRequest { id, ttl }).into()
}

fn change_auth(change: auth_change::Change) -> Command {
    own(Body::Auth(AuthChange { change: Some(change) }))
}

fn compact(revision: i64) -> Command {
    own(Body::Compact(CompactionRequest { revision, physical: false }))
}

/// A state with two objects of each kind.
fn filled() -> State {
    const TABLE: &str = r#"{"TableName":"abc","BillingMode":"PAY_PER_REQUEST",
        "AttributeDefinitions":[{"AttributeName":"k","AttributeType":"S"}],
        "KeySchema":[{"AttributeName":"k","KeyType":"HASH"}]}"#;
    let mut state = State::latest();
    state.run(dynamodb(&state, "CreateTable", TABLE));
    let commands = [
        put("a", "1"),
        put("b", "1"),
        grant(1, 10),
        grant(2, 10),
        redis("MSET a 1 b 1"),
        redis("XADD s 1 f v"),
        redis("XADD s 2 f v"),
        redis("XGROUP CREATE s g 0"),
        put_item(&state, "a", "1"),
        put_item(&state, "b", "1"),
    ];
    assert!(state.run_at(1, &commands).iter().all(|applied| applied.outcome.is_ok()));
    state
}

/// Pairs of commands that differ in their effect. Each pair stands for one command that a bug applies in two ways.
fn different_effects(state: &State) -> Vec<[Command; 2]> {
    let user = |name: &str| {
        let request = AuthUserAddRequest { name: name.into(), ..Default::default() };
        change_auth(auth_change::Change::UserAdd(request))
    };
    let role = |name: &str| {
        change_auth(auth_change::Change::RoleAdd(AuthRoleAddRequest { name: name.into() }))
    };
    let rule = |keep_seconds| {
        let rule = RetentionRule { prefix: "a".into(), keep_seconds, ..Default::default() };
        own(Body::Retention(RetentionChange { change: Some(retention_change::Change::Set(rule)) }))
    };
    let alarm = |member_id| {
        let action = AlarmAction::Activate.into();
        own(Body::Alarm(AlarmRequest { action, member_id, alarm: AlarmType::Nospace.into() }))
    };
    vec![
        ["2", "3"].map(|value| put("a", value)),
        ["a", "b"].map(delete),
        [2, 3].map(compact),
        [10, 20].map(|ttl| grant(3, ttl)),
        [1, 2].map(|id| Body::LeaseRenew(LeaseRenew { ids: vec![id] }).into()),
        [1, 2].map(|id| Body::LeaseRevoke(LeaseRevokeRequest { id }).into()),
        ["ann", "bob"].map(user),
        ["read", "write"].map(role),
        [60, 120].map(rule),
        [1, 2].map(alarm),
        ["SET a 2", "SET a 3"].map(redis),
        ["DEL a", "DEL b"].map(redis),
        ["EXPIRE a 10", "EXPIRE a 20"].map(redis),
        ["HSET h f 1", "HSET h f 2"].map(redis),
        ["SWAPDB 0 1", "SWAPDB 0 2"].map(redis),
        ["XGROUP SETID s g 1", "XGROUP SETID s g 2"].map(redis),
        ["2", "3"].map(set_znode),
        ["2", "3"].map(|value| put_item(state, "a", value)),
        ["a", "b"].map(|key| delete_item(state, key)),
    ]
}

/// The entries of these tests have no payload, so only their changes can make a difference.
#[test]
fn different_changes_give_different_digests_for_good() {
    for pair in different_effects(&filled()) {
        let digests = pair.clone().map(|command| {
            let mut state = filled();
            state.run_at(2, &[command]).remove(0).outcome.unwrap();
            let first = state.digest().unwrap();
            state.apply_blank(state.next_position()).unwrap();
            [first, state.digest().unwrap()]
        });
        assert_ne!(digests[0][0], digests[1][0], "{pair:?}");
        assert_ne!(digests[0][1], digests[1][1], "{pair:?}");
    }
}

#[test]
fn different_entries_give_different_digests_even_without_changes() {
    let with_proposal = ["one", "other"].map(|payload| {
        let mut state = State::latest();
        let entry = state.next_entry(1, []);
        let entry = CommittedEntry { payload: payload.into(), ..entry };
        state.apply(entry, ApplyOptions::default()).unwrap();
        state.digest()
    });
    assert_ne!(with_proposal[0], with_proposal[1]);
    let with_membership = ["one", "other"].map(|members| {
        let mut state = State::latest();
        state.apply_membership(state.next_position(), Bytes::from(members), &[]).unwrap();
        state.digest()
    });
    assert_ne!(with_membership[0], with_membership[1]);
}

#[test]
fn restarts_snapshots_readers_and_background_work_leave_the_digest_equal() {
    let [mut plain, mut restarted, mut copied, mut pinned] = [(); 4].map(|()| filled());
    // While a snapshot is being read, deletions write tombstones, and compactions remove nothing.
    let _reader = SnapshotReader::new(&pinned);
    let mut commands = different_effects(&plain).concat();
    // An alarm would refuse the later commands.
    commands.sort_by_key(|command| matches!(command.body, Some(Body::Alarm(_))));
    for (time_ms, command) in (2..).zip(commands) {
        let commands = [command];
        for state in [&mut plain, &mut copied, &mut pinned] {
            state.run_at(time_ms, &commands);
        }
        // This member has no client that awaits the result.
        let unawaited = commands.iter().map(|command| (command, false));
        let entry = restarted.next_entry(time_ms, unawaited);
        restarted.apply(entry, ApplyOptions::default()).unwrap();
        restarted = restarted.reopened();
        copied = copied.copied();
        plain.finish_compaction(1);
        let others = [&restarted, &copied, &pinned].map(State::digest);
        assert_eq!(others, [plain.digest(); 3], "{commands:?}");
    }
}

#[test]
fn digest_begins_at_level_7_whatever_came_before() {
    let digests = ["one", "other"].map(|value| {
        let mut state = State::at_level(V0_7);
        state.run(put("a", value));
        state.run(redis(&format!("SET a {value}")));
        assert_eq!(state.digest(), None);
        assert_eq!(state.stored("mposition")[0].1.len(), 40, "release 0.7.0 can read it");
        state.run(own(Body::RaiseLevel(RaiseLevel { level: V0_8.0, ..Default::default() })));
        state.run(redis("SET b 1"));
        state.digest().unwrap()
    });
    assert_eq!(digests[0], digests[1]);
}

#[test]
fn digest_begins_anew_after_an_import() {
    let digests = [1, 2].map(|blank_entries| {
        let mut state = filled();
        for _ in 0..blank_entries {
            state.apply_blank(state.next_position()).unwrap();
        }
        let backend = Arc::clone(state.backend());
        Import::adopt(&*backend, ImportOptions::default()).unwrap();
        let mut state = State::open(backend, OPTIONS).unwrap();
        assert_eq!(state.digest(), None);
        state.apply_blank(state.next_position()).unwrap();
        state.digest().unwrap()
    });
    assert_eq!(digests[0], digests[1]);
}

/// Regression: members that got the restored state by a snapshot took its leaders for a fork of the new log.
#[test]
fn leaderships_begin_anew_after_an_import() {
    let state = filled();
    assert_ne!(state.leaderships().count(), 0);
    let backend = Arc::clone(state.backend());
    Import::adopt(&*backend, ImportOptions::default()).unwrap();
    assert_eq!(State::open(backend, OPTIONS).unwrap().leaderships().count(), 0);
}

/// Members of different releases compare their digests, so the value must not change within a feature level.
#[test]
fn digest_of_level_7_is_stable() {
    let mut state = State::open(Arc::new(Memory::new()), OPTIONS).unwrap();
    state.run(own(Body::RaiseLevel(RaiseLevel { level: V0_8.0, ..Default::default() })));
    for command in [put("a", "1"), delete("a"), grant(1, 10), redis("SET a 1"), set_znode("1")] {
        state.run(command).outcome.unwrap();
    }
    assert_eq!(state.digest(), Some(17_072_184_206_501_939_086));
}
