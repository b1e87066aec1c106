//! The cases of the etcd API.

use bytes::{Buf, BufMut, Bytes};
use fastrand::Rng;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use prost::Message;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_proto::etcdserverpb::request_op::Request as Operation;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{self as pb, PutRequest, RangeRequest, RequestOp, TxnRequest};
use quorate_proto::quorate::operate::{
    CallTablesRequest, GuardedImportRequest, ImportGuard, ImportRequest, ImportedKey,
    ListChangesRequest, RollbackRequest,
};
use quorate_proto::reflection::ServerReflectionRequest;
use quorate_proto::reflection::server_reflection_request::MessageRequest;
use quorate_proto::{authpb, v3electionpb as election, v3lockpb as lock};
use quorate_tasks::clock;
use support::client::{channel, get, kv, put, revision};
use support::interface::client_calls;
use support::limits::{REQUEST_BYTES_MAX_DEFAULT, TXN_OPS_MAX_DEFAULT};
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::{Code, Status};

use super::{Addresses, Load, Outcome, TIMEOUT, assert_covers};

/// RPCs that are exempt from this test. They affect other clients by design, and therefore need the role `root`.
const EXEMPT: &str = "MemberAdd MemberRemove MemberUpdate MemberPromote Replace AddReplica MoveLeader Downgrade \
                      AuthEnable ChangeCopy Init Introduce Change ContinueAlone";

/// RPCs whose requests have no field that adds to their cost.
const EMPTY: &str = "LeaseLeases Status Hash HashKV Alarm Defragment Snapshot MemberList Outlook ListRateLimits \
                     ListAccessKeys AuthStatus AuthDisable UserList RoleList Health/List Features Flags RevisionAt \
                     ReadLog ReadState Retention/List CopyStatus Describe Roster Notices";

/// RPCs whose first field is a name or a key. Their cases set that field to a value of the maximum size.
const NAMED: &str = "SetRateLimit CreateAccessKey DeleteAccessKey Authenticate UserAdd UserGet UserChangePassword \
                     UserGrantRole UserRevokeRole UserDelete RoleAdd RoleGet RoleRevokePermission RoleDelete Unlock \
                     Leader Check Retention/Set Retention/Delete Retention/Purge Retention/RevisionAt \
                     RecordBackup";

/// The size of the one large field of a request.
const FIELD_BYTES: usize = REQUEST_BYTES_MAX_DEFAULT - 1024;

/// The prepared keys: many small keys that are attached to a lease, and a few keys with values of the maximum size.
const SMALL_KEYS: usize = 1600 * TXN_OPS_MAX_DEFAULT;
const LARGE_KEYS: usize = 32;
const LEASE: i64 = 7;

/// How many scans of a large range are allowed in a Txn that also writes; see `docs/limits.md`.
const SCANS_MAX: usize = 8;

struct Case {
    /// The RPC, and optionally what is special about the case.
    name: &'static str,
    messages: Vec<Bytes>,
    /// For an endless stream: the number of responses after which the test closes it.
    responses_max: usize,
}

impl Case {
    fn new(name: &'static str, message: &impl Message) -> Case {
        Case { name, messages: vec![message.encode_to_vec().into()], responses_max: usize::MAX }
    }

    fn path(&self) -> String {
        let name = self.name.split(' ').next().unwrap();
        // A name may have the form `service/method`. The health and reflection services need this form, because other
        // services have methods with the same names.
        let end = if name.contains('/') { name.to_owned() } else { format!("/{name}") };
        let path = client_calls().into_iter().find(|path| path.ends_with(&end));
        path.unwrap_or_else(|| panic!("there is no RPC {name}"))
    }
}

fn large() -> Bytes {
    vec![b'x'; FIELD_BYTES].into()
}

fn txn(operations: impl Iterator<Item = Operation>) -> TxnRequest {
    let success = operations.map(|it| RequestOp { request: Some(it) }).collect();
    TxnRequest { success, ..TxnRequest::default() }
}

fn import(count: usize, value: &Bytes) -> ImportRequest {
    let key = |number| ImportedKey {
        key: format!("/import/{count}/{number:06}").into(),
        value: value.clone(),
        ..Default::default()
    };
    ImportRequest { keys: (0..count).map(key).collect() }
}

/// An import with `count` guards. Each visits all small keys, and holds because they have a lease.
fn guarded_import(count: usize, revision: i64) -> GuardedImportRequest {
    let guard = ImportGuard {
        key: "/load/small/".into(),
        range_end: "/load/small0".into(),
        revision,
        count: 0,
    };
    let keys = vec![ImportedKey { key: format!("/guarded/{count}").into(), ..Default::default() }];
    GuardedImportRequest { keys, guards: vec![guard; count] }
}

fn kv_cases(revision: i64) -> Vec<Case> {
    let all = RangeRequest { range_end: "/load0".into(), ..get("/load/") };
    let (sort_order, sort_target) = (SortOrder::Descend.into(), SortTarget::Value.into());
    let ranges = |count| std::iter::repeat_n(Operation::RequestRange(all.clone()), count);
    let write = Operation::RequestPut(put("/other", "x"));
    let keep = |number| {
        Operation::RequestPut(PutRequest {
            ignore_value: true,
            ..put(format!("/load/large/{number}"), "")
        })
    };
    let compare = pb::Compare {
        key: all.key.clone(),
        range_end: all.range_end.clone(),
        result: pb::compare::CompareResult::NotEqual.into(),
        target: pb::compare::CompareTarget::Value.into(),
        target_union: Some(pb::compare::TargetUnion::Value("none".into())),
    };
    let compares = |count| TxnRequest {
        compare: vec![compare.clone(); count],
        ..txn([write.clone()].into_iter())
    };
    let RangeRequest { key, range_end, .. } = all.clone();
    let changes = ListChangesRequest {
        key: key.clone(),
        range_end: range_end.clone(),
        limit: u32::MAX,
        ..Default::default()
    };
    // Roll back half of the small keys, which comes close to the size limit of a rollback. A rollback needs the history
    // of these keys, so its cases come before the case `Compact`.
    let (start, end) = ("/load/small/1".into(), "/load/small/19".into());
    let rollback =
        RollbackRequest { key: start, range_end: end, revision: 1, ..Default::default() };
    vec![
        Case::new("History/List", &changes),
        Case::new("ListWithMessages", &changes),
        Case::new("Rollback as a dry run", &RollbackRequest { dry_run: true, ..rollback.clone() }),
        Case::new("RollbackUnpurged", &RollbackRequest { dry_run: true, ..rollback.clone() }),
        Case::new("Retention/Range", &RangeRequest { sort_order, sort_target, ..all.clone() }),
        Case::new("Import of many keys", &import(120_000, &Bytes::new())),
        Case::new("Import of large values", &import(21, &large())),
        Case::new("GuardedBulk/Import", &guarded_import(1, revision)),
        Case::new("GuardedBulk/Import that scans too often", &guarded_import(10_000, revision)),
        Case::new("Rollback", &rollback),
        Case::new("Range", &RangeRequest { sort_order, sort_target, ..all.clone() }),
        Case::new("RangeStream", &all),
        Case::new("Put", &PutRequest { prev_kv: true, ..put("/load/large/0", large()) }),
        Case::new("Txn that reads", &txn(ranges(TXN_OPS_MAX_DEFAULT))),
        Case::new("Txn that reads and writes", &txn(ranges(SCANS_MAX).chain([write.clone()]))),
        Case::new("Txn that compares", &compares(SCANS_MAX)),
        Case::new("Txn that compares too often", &compares(TXN_OPS_MAX_DEFAULT)),
        Case::new("Txn that keeps values", &txn((0..LARGE_KEYS).map(keep))),
        Case::new("Compact", &pb::CompactionRequest { revision, physical: true }),
        Case::new("DeleteRange", &pb::DeleteRangeRequest { key, range_end, prev_kv: true }),
    ]
}

/// All cases, for a store that has reached `revision`.
fn cases(revision: i64) -> Vec<Case> {
    const STREAMED: usize = 10_000;
    let watch = pb::WatchCreateRequest {
        key: "/load/".into(),
        range_end: "/load0".into(),
        start_revision: 1,
        prev_kv: true,
        ..Default::default()
    };
    let watch = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(watch)) };
    let streamed = |case: Case| Case {
        messages: vec![case.messages[0].clone(); STREAMED],
        responses_max: STREAMED,
        ..case
    };
    let first_only = |case| Case { responses_max: 1, ..case };
    let leader = election::LeaderKey {
        name: "/vote".into(),
        key: large().slice(..FIELD_BYTES / 4),
        rev: 1,
        lease: LEASE,
    };
    let value = large();
    let perm = Some(authpb::Permission { key: large(), ..Default::default() });
    let tables = CallTablesRequest { operation: "ListTables".into(), parameters: "{}".into() };
    let largest_file = MessageRequest::FileByFilename("quorate/operate.proto".into());
    let reflect =
        ServerReflectionRequest { message_request: Some(largest_file), ..Default::default() };
    let mut cases = vec![
        streamed(Case::new("Watch", &watch)),
        streamed(Case::new("LeaseKeepAlive", &pb::LeaseKeepAliveRequest { id: LEASE })),
        Case::new("LeaseGrant", &pb::LeaseGrantRequest { id: 0, ttl: 9_000_000_000 }),
        Case::new("LeaseTimeToLive", &pb::LeaseTimeToLiveRequest { id: LEASE, keys: true }),
        Case::new(
            "Lock",
            &lock::LockRequest { name: large().slice(..FIELD_BYTES / 8), lease: LEASE },
        ),
        Case::new(
            "Campaign",
            &election::CampaignRequest { name: "/vote".into(), lease: LEASE, value },
        ),
        first_only(Case::new("Observe", &election::LeaderRequest { name: "bystander".into() })),
        Case::new(
            "Proclaim",
            &election::ProclaimRequest { leader: Some(leader.clone()), value: "x".into() },
        ),
        Case::new("Resign", &election::ResignRequest { leader: Some(leader) }),
        Case::new(
            "RoleGrantPermission",
            &pb::AuthRoleGrantPermissionRequest { name: "role".into(), perm },
        ),
        Case::new("CallTables", &tables),
        streamed(Case::new("v1.ServerReflection/ServerReflectionInfo", &reflect)),
        streamed(Case::new("v1alpha.ServerReflection/ServerReflectionInfo", &reflect)),
        first_only(Case::new("Health/Watch", &())),
    ];
    cases.extend(EMPTY.split(' ').map(|name| Case::new(name, &())));
    cases.extend(
        NAMED.split(' ').map(|name| Case::new(name, &lock::UnlockRequest { key: large() })),
    );
    cases.extend(kv_cases(revision));
    cases.push(Case::new("LeaseRevoke", &pb::LeaseRevokeRequest { id: LEASE }));
    cases
}

/// Sends encoded messages, and discards the responses.
#[derive(Clone, Copy)]
struct Raw;

impl Codec for Raw {
    type Encode = Bytes;
    type Decode = ();
    type Encoder = Raw;
    type Decoder = Raw;

    fn encoder(&mut self) -> Raw {
        Raw
    }

    fn decoder(&mut self) -> Raw {
        Raw
    }
}

impl Encoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.put(message);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = ();
    type Error = Status;

    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> Result<Option<()>, Status> {
        message.advance(message.remaining());
        Ok(Some(()))
    }
}

/// Makes `copies` concurrent calls on one connection.
async fn send(member: &Addresses, case: &Case, copies: usize) -> Outcome {
    let grpc = tonic::client::Grpc::new(channel(&member.etcd, TIMEOUT))
        .max_decoding_message_size(usize::MAX);
    let call = async |mut grpc: tonic::client::Grpc<_>| {
        grpc.ready().await.expect("the channel is lazy");
        let request = tonic::Request::new(stream::iter(case.messages.clone()));
        let responses = grpc.streaming(request, case.path().parse().unwrap(), Raw).await?;
        let mut responses = responses.into_inner().take(case.responses_max);
        while responses.next().await.transpose()?.is_some() {}
        Ok::<(), Status>(())
    };
    let Err(status) = join_all(std::iter::repeat_n(grpc, copies).map(call)).await.remove(0) else {
        return Outcome::Executed;
    };
    let text = format!("{:.200}", status.message());
    match status.code() {
        _ if text.contains("request is too large") => Outcome::Invalid(text),
        Code::Unimplemented => Outcome::Invalid(text),
        Code::ResourceExhausted | Code::Unavailable | Code::Internal => Outcome::Refused(text),
        _ if text.contains("too many requests") => Outcome::Refused(text),
        _ => Outcome::Executed,
    }
}

/// Creates the prepared keys unless they exist, and returns the current revision.
async fn prepare(member: &Addresses) -> i64 {
    let channel = channel(&member.etcd, TIMEOUT);
    let mut kv = kv(channel.clone());
    let first = kv.range(get("/load/small/0")).await.unwrap().into_inner();
    if first.count == 0 {
        // Ignore errors: the lease may exist already.
        drop(
            LeaseClient::new(channel)
                .lease_grant(pb::LeaseGrantRequest { id: LEASE, ttl: 36_000 })
                .await,
        );
        let small = |number| {
            Operation::RequestPut(PutRequest {
                lease: LEASE,
                ..put(format!("/load/small/{number}"), "x")
            })
        };
        let starts = (0..SMALL_KEYS).step_by(TXN_OPS_MAX_DEFAULT);
        let small = starts.map(|start| txn((start..start + TXN_OPS_MAX_DEFAULT).map(small)));
        let large = (0..LARGE_KEYS).map(|number| put(format!("/load/large/{number}"), large()));
        let deadline = clock::now() + TIMEOUT;
        for request in small.chain(large.map(|it| txn([Operation::RequestPut(it)].into_iter()))) {
            while let Err(status) = kv.txn(request.clone()).await {
                assert!(clock::now() < deadline, "the members do not recover: {status}");
            }
        }
    }
    revision(&first.header)
}

pub(super) async fn run(load: &Load<'_>) {
    let member = &load.addresses[0];
    let mut kv = kv(channel(&member.etcd, TIMEOUT));
    for number in 0..cases(0).len() {
        let name = format!("etcd {}", cases(0)[number].name);
        if Load::is_selected(&name) {
            let case = &cases(prepare(member).await)[number];
            let send = async |member: &Addresses, copies| send(member, case, copies).await;
            load.run(&name, send).await;
        }
    }
    let all = pb::DeleteRangeRequest { key: "/".into(), range_end: "0".into(), prev_kv: false };
    let revision = revision(&kv.delete_range(all).await.unwrap().into_inner().header);
    kv.compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
}

/// Adds keys, and then runs random cases on them, while another client watches them.
pub(super) async fn run_program(member: &Addresses, random: &mut Rng) {
    let mut kv = kv(channel(&member.etcd, TIMEOUT));
    let revision = kv.range(get("none")).await.map_or(1, |it| revision(&it.get_ref().header));
    let mut program =
        vec![Case::new("LeaseGrant", &pb::LeaseGrantRequest { id: LEASE, ttl: 36_000 })];
    let (lease, width) = (random.choice([0, LEASE]).unwrap(), random.choice([8, 400]).unwrap());
    for _ in 0..random.usize(..40) {
        let small = |_| {
            Operation::RequestPut(PutRequest {
                lease,
                ..put(format!("/load/small/{:0<width$}", random.u32(..)), "x")
            })
        };
        program.push(Case::new("Txn", &txn((0..TXN_OPS_MAX_DEFAULT).map(small))));
    }
    for _ in 0..random.usize(..4) {
        let mut value = vec![0; FIELD_BYTES];
        random.fill(&mut value);
        program.push(Case::new(
            "Put",
            &put(format!("/load/large/{}", random.usize(..LARGE_KEYS)), value),
        ));
    }
    let chosen =
        [random.choose_multiple(kv_cases(revision), 2), random.choose_multiple(cases(revision), 2)];
    let chosen = Vec::from_iter(chosen.into_iter().flatten());
    eprintln!("etcd: {:?}", Vec::from_iter(chosen.iter().map(|case| case.name)));
    let watch = pb::WatchCreateRequest {
        key: "/".into(),
        range_end: "0".into(),
        prev_kv: true,
        fragment: random.bool(),
        ..Default::default()
    };
    let watch = Case::new(
        "Watch",
        &pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(watch)) },
    );
    let run = async {
        for case in &program {
            send(member, case, 1).await;
        }
        for case in &chosen {
            send(member, case, random.usize(1..4)).await;
        }
    };
    tokio::select! {
        _ = send(member, &watch, 1) => {}
        () = run => {}
    }
}

#[test]
fn every_rpc_has_a_case() {
    let exempt = EXEMPT.split(' ').map(|name| Case::new(name, &()));
    assert_covers(client_calls(), cases(0).into_iter().chain(exempt).map(|case| case.path()));
}
