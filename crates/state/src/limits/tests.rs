//! Tests of the limits of an entry, for the etcd, ZooKeeper and DynamoDB APIs.

use quorate_dynamodb::{Call, Envelope, Request as DynamoRequest};
use quorate_proto::authpb::Permission;
use quorate_proto::etcdserverpb::compare::{CompareResult, CompareTarget};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::*;
use quorate_proto::quorate::command::auth_change::Change;
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::command::{AuthChange, Rollback};
use quorate_zookeeper::{self as zk, flag};

use super::*;
use crate::testing::{delete, put};
use crate::{Applied, Response};

const ROOMY: Limits = Limits {
    memory_bytes: 0,
    steps: 1_000_000,
    scratch_bytes: 1 << 30,
    disk_bytes: 1 << 30,
    disk_reserve_bytes: 0,
    etcd_bytes: 1 << 30,
    redis_bytes: 1 << 30,
    zookeeper_bytes: 1 << 30,
    dynamodb_bytes: 1 << 30,
    reserve_bytes: 64 << 10,
    etcd_with_history_bytes: 0,
};

fn shares(bytes: u64) -> Limits {
    Limits { etcd_bytes: bytes, zookeeper_bytes: bytes, dynamodb_bytes: bytes, ..ROOMY }
}

/// "ok", or the name of the first error.
fn verdict(applied: &Applied) -> String {
    let code = |reply: &zk::Reply<'_>| match reply.result {
        Err(code) | Ok(zk::Response::Failed { code, .. }) => Some(format!("{code:?}")),
        Ok(_) => None,
    };
    let error = match &applied.outcome {
        Err(refusal) => Some(format!("{refusal:?}")),
        Ok(Response::DynamoDb(Err(error))) => Some(format!("{:?}", error.kind)),
        Ok(Response::ZooKeeper(zk::Outcome::Replies(replies))) => replies.iter().find_map(code),
        Ok(_) => None,
    };
    error.unwrap_or_else(|| "ok".to_owned())
}

fn entry(state: &mut State, limits: Limits, commands: &[Command]) -> Vec<String> {
    state.run_within(limits, 1, commands).iter().map(verdict).collect()
}

fn one(state: &mut State, limits: Limits, command: Command) -> String {
    entry(state, limits, &[command]).remove(0)
}

/// Runs numbered commands until one is refused, and returns the refusal.
fn fill(state: &mut State, limits: Limits, command: impl Fn(&State, usize) -> Command) -> String {
    let mut verdicts = (0..10_000).map(|number| {
        let command = command(state, number);
        one(state, limits, command)
    });
    verdicts.find(|verdict| verdict != "ok").expect("a limit is reached")
}

fn grant(id: i64) -> Command {
    Body::LeaseGrant(LeaseGrantRequest { id, ttl: 60 }).into()
}

fn leased(key: &str, lease: i64) -> Command {
    Body::Put(PutRequest { key: key.to_owned().into(), lease, ..Default::default() }).into()
}

fn touch(key: &str) -> Command {
    Body::Put(PutRequest { key: key.to_owned().into(), ignore_value: true, ..Default::default() })
        .into()
}

fn deletion(key: &str, end: &str) -> Request {
    let (key, range_end) = (key.to_owned().into(), end.to_owned().into());
    Request::RequestDeleteRange(DeleteRangeRequest { key, range_end, prev_kv: true })
}

fn scan(revision: i64) -> Request {
    Request::RequestRange(RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        revision,
        ..Default::default()
    })
}

fn txn(requests: Vec<Request>) -> Command {
    let success = requests.into_iter().map(|it| RequestOp { request: Some(it) }).collect();
    Body::Txn(TxnRequest { success, ..Default::default() }).into()
}

fn connect() -> Command {
    Body::Zookeeper(
        zk::Command::CreateSession { password: [1; 16], timeout_ms: 9000 }.encode().into(),
    )
    .into()
}

fn create<'a>(path: &'a str, data: &'a str, flags: i32) -> zk::Write<'a> {
    let acl =
        vec![zk::Acl { permissions: zk::permission::ALL, id: zk::Id::new("world", "anyone") }];
    zk::Write::Create(zk::Create {
        op: zk::op::CREATE,
        path,
        data: Some(data.as_bytes()),
        acl,
        flags,
        ttl_ms: -1,
    })
}

/// A request of the newest session.
fn znode(state: &State, write: zk::Write<'_>) -> Command {
    let session = state.zookeeper().sessions().last().map_or(0, |it| it.id);
    let caller = zk::Caller { session, epoch: 1, ..Default::default() };
    Body::Zookeeper(zk::Command::Write { caller, writes: vec![write] }.encode().into()).into()
}

fn enveloped(command: quorate_dynamodb::Command) -> Command {
    let envelope = Envelope { unix_ms: 1, stream_bytes_max: u64::MAX, is_full: false };
    Body::Dynamodb(command.with_envelope(Some(envelope)).encode().into()).into()
}

fn work() -> Command {
    enveloped(quorate_dynamodb::Command::work())
}

/// A request to the only table, or background work if the request is invalid for it.
fn dynamodb(state: &State, operation: &str, fields: &str) -> Command {
    let body = format!(r#"{{"TableName": "table", {fields}}}"#);
    let request =
        DynamoRequest::parse(&Call { operation, body: body.as_bytes(), ..Call::default() });
    let DynamoRequest::Write(write) = request.unwrap() else { panic!("{operation} writes") };
    write.prepare(state.dynamodb()).map_or_else(|_| work(), |it| enveloped(it.0))
}

fn item(state: &State, number: usize, text: &str) -> Command {
    dynamodb(
        state,
        "PutItem",
        &format!(r#""Item": {{"id": {{"S": "{number}"}}, "text": {{"S": "{text}"}}}}"#),
    )
}

const ADD_INDEX: &str = r#""AttributeDefinitions": [{"AttributeName": "text", "AttributeType": "S"}],
    "GlobalSecondaryIndexUpdates": [{"Create": {"IndexName": "index", "Projection": {"ProjectionType": "ALL"},
    "KeySchema": [{"AttributeName": "text", "KeyType": "HASH"}]}}]"#;
const DROP_INDEX: &str = r#""GlobalSecondaryIndexUpdates": [{"Delete": {"IndexName": "index"}}]"#;

fn with_table() -> State {
    let mut state = State::latest();
    let fields = r#""BillingMode": "PAY_PER_REQUEST", "KeySchema": [{"AttributeName": "id", "KeyType": "HASH"}],
        "AttributeDefinitions": [{"AttributeName": "id", "AttributeType": "S"}],
        "StreamSpecification": {"StreamEnabled": true, "StreamViewType": "NEW_AND_OLD_IMAGES"}"#;
    state.run(dynamodb(&state, "CreateTable", fields));
    state
}

fn with_keys(count: usize) -> State {
    let mut state = State::latest();
    state.run_at(1, &Vec::from_iter((0..count).map(|number| put(&format!("{number:04}"), ""))));
    state
}

#[test]
fn full_shares_leave_room_for_locks_updates_and_deletions() {
    let (state, limits) = (&mut with_table(), shares(50_000));
    assert_eq!(entry(state, limits, &[grant(1), connect()]), ["ok"; 2]);
    assert_eq!(fill(state, limits, |_, n| put(&n.to_string(), "")), "NoMemory");
    assert_eq!(fill(state, limits, |_, n| leased(&format!("event{n}"), 1)), "NoMemory");
    for flags in [flag::SEQUENTIAL, flag::PERSISTENT, flag::EPHEMERAL] {
        let node = |state: &State, n| znode(state, create(&format!("/{flags}-{n}"), "", flags));
        assert_eq!(fill(state, limits, node), "QuotaExceeded");
    }
    assert_eq!(fill(state, limits, |it, n| item(it, n, "a")), "ItemCollectionSizeLimitExceeded");
    // In the second round, the shares have shrunk below the data.
    for (id, limits) in [(2, limits), (3, shares(0))] {
        let (parent, lock) = (format!("/locks{id}"), format!("/locks{id}/lock-"));
        let commands = [grant(id), leased(&lock, id), put("0", "longer"), delete("1"), connect()];
        assert_eq!(entry(state, limits, &commands), ["ok"; 5]);
        let commands = [
            znode(state, create(&parent, "", flag::CONTAINER)),
            znode(state, create(&lock, "10.0.0.1", flag::EPHEMERAL_SEQUENTIAL)),
            item(state, 0, &id.to_string()),
        ];
        assert_eq!(entry(state, limits, &commands), ["ok"; 3]);
    }
    assert_eq!(fill(state, limits, |_, n| grant(10 + n as i64)), "NoMemory");
    assert_eq!(fill(state, limits, |_, _| connect()), "NoMemory");
}

#[test]
fn full_history_leaves_room_for_locks_and_deletions_until_a_compaction() {
    let state = &mut with_keys(500);
    let limits = state.shares_of(200_000, &Limits::default());
    let limits = Limits { disk_bytes: 1 << 30, ..limits };
    assert_eq!(one(state, limits, put("compact_rev_key", "1")), "ok");
    assert_eq!(fill(state, limits, |_, _| put("k", "")), "HistoryFull");
    assert!(state.data_bytes() + state.uncompacted_bytes() > 180_000);
    assert_eq!(entry(state, limits, &[put("new", ""), grant(1)]), ["HistoryFull", "ok"]);
    assert_eq!(fill(state, limits, |_, _| leased("heartbeat", 1)), "HistoryFull");
    let revoke = Body::LeaseRevoke(LeaseRevokeRequest { id: 1 }).into();
    let commands = [txn(vec![deletion("0", "1")]), leased("lock", 1), delete("lock"), revoke];
    assert_eq!(entry(state, limits, &commands), ["ok"; 4]);

    // Locks can use up their reserve, but new limits do not extend it.
    assert_eq!(one(state, limits, grant(2)), "ok");
    let cycle = |_: &State, n| if n % 2 == 0 { leased("lock", 2) } else { delete("lock") };
    assert_eq!(fill(state, limits, cycle), "HistoryFull");
    let limits = Limits { disk_bytes: 1 << 30, ..state.shares_of(200_000, &limits) };
    let commands = [leased("lock", 2), grant(3), connect()];
    assert_eq!(entry(state, limits, &commands), ["HistoryFull", "ok", "ok"]);
    assert_eq!(one(state, limits, put("compact_rev_key", "2")), "ok");
    state.request_compaction(state.revision());
    assert_eq!(one(state, limits, put("k", "")), "ok");
}

#[test]
fn history_that_has_grown_without_a_share_admits_locks() {
    let state = &mut State::latest();
    assert_eq!(entry(state, ROOMY, &vec![put("k", ""); 3000]), ["ok"; 3000]);
    let limits = Limits { disk_bytes: 1 << 30, ..state.shares_of(100_000, &Limits::default()) };
    let commands = [put("k", ""), grant(1), leased("lock", 1)];
    assert_eq!(entry(state, limits, &commands), ["HistoryFull", "ok", "ok"]);
}

#[test]
fn kept_values_count_but_do_not_displace_a_lock() {
    let commands =
        [put("k", &"x".repeat(100_000)), touch("k"), touch("k"), grant(1), leased("lock", 1)];
    let memory = Limits { scratch_bytes: 401_000, ..ROOMY };
    let disk = Limits { disk_bytes: 212_700, disk_reserve_bytes: 1, ..ROOMY };
    for (limits, refusal) in [(memory, "EntryFull"), (disk, "NoSpace")] {
        assert_eq!(
            entry(&mut State::latest(), limits, &commands),
            ["ok", "ok", refusal, "ok", "ok"]
        );
    }
}

#[test]
fn only_repeated_scans_are_refused() {
    let state = &mut with_keys(2000);
    let limits = Limits { steps: 0, ..ROOMY };
    assert_eq!(entry(state, limits, &vec![txn(vec![scan(0); 8]); 2]), ["ok", "EntryFull"]);
    assert_eq!(one(state, limits, txn(vec![scan(0); 9])), "TooExpensive");
    assert_eq!(one(state, limits, txn(vec![deletion("0", "\0")])), "ok");
    state.run(put("k", &"x".repeat(1 << 20)));
    let (target, result) = (CompareTarget::Value.into(), CompareResult::NotEqual.into());
    let compare = vec![Compare { key: "k".into(), target, result, ..Default::default() }; 100];
    assert_eq!(
        one(state, ROOMY, Body::Txn(TxnRequest { compare, ..Default::default() }).into()),
        "TooExpensive"
    );
}

#[test]
fn tombstones_count_once_and_a_full_disk_can_be_emptied() {
    let state = &mut with_keys(2000);
    entry(state, ROOMY, &[grant(1), leased("a", 1), leased("b", 1)]);
    let room = |keys: u64| Limits { disk_bytes: 0, disk_reserve_bytes: keys * 68, ..ROOMY };
    let ranges = [
        ("0005", "0020"),
        ("0000", "0010"),
        ("0007", ""),
        ("0020", ""),
        ("0020", ""),
        ("0001", "0002"),
    ];
    let overlapping = txn(ranges.map(|(key, end)| deletion(key, end)).into());
    assert_eq!(one(state, room(20), overlapping.clone()), "NoSpaceToDelete");
    assert_eq!(one(state, room(21), overlapping), "ok");
    assert_eq!(state.leased_tombstone_bytes(), 2 * 65);
    let revoke = Body::LeaseRevoke(LeaseRevokeRequest { id: 1 }).into();
    assert_eq!(entry(state, room(0), &[delete("a"), revoke]), ["ok"; 2]);
    for end in ["05", "10", "15", "20"] {
        assert_eq!(one(state, room(0), txn(vec![deletion("0", end)])), "NoSpaceToDelete");
        state.request_compaction(state.revision());
        assert_eq!(one(state, room(0), txn(vec![deletion("0", end)])), "ok");
    }
    assert_eq!(state.memory_bytes(Api::Etcd), 0);
    state.run(put("k", ""));
    state.request_compaction(state.revision());
    state.finish_compaction(100);
    assert_eq!(state.history_memory_bytes(), 0);
}

#[test]
fn index_is_refused_or_pauses_if_it_does_not_fit() {
    let state = &mut with_table();
    state.run_at(1, &Vec::from_iter((0..1500).map(|number| item(state, number, "text"))));
    let used = state.memory_bytes(Api::DynamoDb);
    let [add, remove] = [ADD_INDEX, DROP_INDEX].map(|it| dynamodb(state, "UpdateTable", it));
    let (tight, enough) = (shares(used + 50_000), shares(used + 200_000));
    assert_eq!(one(state, tight, add.clone()), "LimitExceeded");
    for (limits, way_out) in [(tight, remove), (ROOMY, work())] {
        assert_eq!(one(state, enough, add.clone()), "ok");
        assert_eq!(fill(state, tight, |_, _| work()), "ItemCollectionSizeLimitExceeded");
        assert!(state.memory_bytes(Api::DynamoDb) <= tight.dynamodb_bytes);
        for command in [way_out, work()] {
            assert_eq!(one(state, limits, command), "ok");
        }
        assert!(!state.dynamodb().has_work(1));
    }
}

fn random_access_change(random: &mut fastrand::Rng, key: String) -> Command {
    let [name, role] = [(); 2].map(|()| random.usize(..2).to_string());
    let perm = Some(Permission { key: key.into(), ..Default::default() });
    let change = match random.usize(..11) {
        0 | 1 => Change::UserAdd(AuthUserAddRequest { name, ..Default::default() }),
        2 | 3 => Change::RoleAdd(AuthRoleAddRequest { name }),
        4 | 5 => Change::UserGrantRole(AuthUserGrantRoleRequest { user: name, role }),
        6 | 7 => Change::RoleGrantPermission(AuthRoleGrantPermissionRequest { name, perm }),
        8 => Change::UserRevokeRole(AuthUserRevokeRoleRequest { name, role }),
        9 => Change::RoleDelete(AuthRoleDeleteRequest { role }),
        _ => Change::UserDelete(AuthUserDeleteRequest { name }),
    };
    Body::Auth(AuthChange { change: Some(change) }).into()
}

fn random_command(random: &mut fastrand::Rng, state: &State) -> Command {
    let (number, id) = (random.usize(..40), random.i64(1..5));
    let (key, text) = (number.to_string(), "x".repeat(1 << random.usize(..15)));
    let path: String = (0..random.usize(1..4)).map(|_| ["/a", "/bb"][random.usize(..2)]).collect();
    let new_node = create(&path, &text, [0, 0, 1, 2, flag::CONTAINER][random.usize(..5)]);
    let (seen_revision, bytes_max) = (state.revision(), u64::MAX);
    let revision = random.i64(state.compact_revision().max(1)..=seen_revision);
    let request = Vec::from_iter((0..32).map(|_| random.u8(..))).into();
    match random.usize(..23) {
        0..4 => put(&key, &text),
        4 => touch(&key),
        5 => grant(id),
        6 => leased(&key, id),
        7 => Body::LeaseRevoke(LeaseRevokeRequest { id }).into(),
        8 => Command { request, ..txn(vec![deletion(&key, &format!("{key}5"))]) },
        9 => txn(vec![scan(revision); 2 * number]),
        10 => Body::Compact(CompactionRequest { revision, physical: false }).into(),
        11 => {
            let (key, range_end) = (key.into(), "\0".into());
            Body::Rollback(Rollback {
                key,
                range_end,
                revision,
                seen_revision,
                bytes_max,
                ..Default::default()
            })
            .into()
        }
        12 | 13 => random_access_change(random, key),
        14 => connect(),
        15 | 16 => znode(state, new_node),
        17 => znode(
            state,
            zk::Write::Multi(vec![new_node, zk::Write::Delete { path: "/a/a", version: -1 }]),
        ),
        18 => znode(state, zk::Write::Delete { path: &path, version: -1 }),
        19 | 20 => item(state, number, &text),
        21 => dynamodb(state, "UpdateTable", [ADD_INDEX, DROP_INDEX][number % 2]),
        _ => work(),
    }
}

#[test]
fn members_that_ran_restarted_or_installed_a_snapshot_count_and_refuse_alike() {
    let seed =
        std::env::var("QUORATE_SEED").map_or_else(|_| fastrand::u64(..), |it| it.parse().unwrap());
    eprintln!("QUORATE_SEED={seed}");
    let random = &mut fastrand::Rng::with_seed(seed);
    let [mut ran, mut restarted, mut copied] = [(); 3].map(|()| with_table());
    let mut refusals = 0;
    for _ in 0..200 {
        let [steps, scratch_bytes, disk_bytes, disk_reserve_bytes, share, reserve_bytes] =
            [20, 20, 20, 12, 20, 14].map(|bits| 1 << random.u32(bits - 9..bits));
        let limits = Limits {
            steps,
            scratch_bytes,
            disk_bytes,
            disk_reserve_bytes,
            reserve_bytes,
            etcd_with_history_bytes: random.u64(..1 << 16),
            ..shares(share)
        };
        let commands = Vec::from_iter((0..8).map(|_| random_command(random, &ran)));
        let apply = |state: &mut State, is_awaited: bool| {
            // Apply the commands one by one, because the meter is reset by the commit.
            state.reset_meter(Some(limits));
            state.advance(state.next_position());
            let mut pending = crate::PendingWrites::default();
            pending.omits_pairs = !is_awaited;
            let counts = Vec::from_iter(commands.iter().map(|command| {
                let applied = state.apply_command(command, &mut pending).unwrap();
                let memory =
                    [Api::Etcd, Api::ZooKeeper, Api::DynamoDb].map(|api| state.memory_bytes(api));
                (verdict(&applied), applied.revision, state.meter.used(), memory)
            }));
            state.commit(pending).unwrap();
            (
                counts,
                state.model_checksums(),
                state.digest(),
                state.free_scan_steps(),
                state.uncompacted_bytes(),
            )
        };
        let expected = apply(&mut ran, true);
        assert_eq!(apply(&mut restarted, false), expected);
        assert_eq!(apply(&mut copied, random.bool()), expected);
        refusals += expected.0.iter().filter(|it| it.0 == "NoMemory").count();
        match random.usize(..8) {
            0 => restarted = restarted.reopened(),
            1 => copied = ran.copied(),
            _ => _ = restarted.compact_step(10).unwrap(),
        }
    }
    assert!(refusals > 0);
}
