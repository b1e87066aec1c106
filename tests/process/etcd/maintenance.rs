//! Maintenance by operators: alarms, snapshots, compaction, quota and leadership transfer.
//!
//! | variable | meaning |
//! |---|---|
//! | `ETCDUTL` | etcd's etcdutl, which must be able to read our snapshots |

use std::ops::ControlFlow;
use std::path::Path;
use std::time::Duration;

use quorate_etcd_files::read::{BoltError, Reader};
use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::auth_client::AuthClient;
use quorate_proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmType, AuthUserListRequest, CompactionRequest,
    DeleteRangeRequest, HashKvRequest, HashRequest, MoveLeaderRequest, RangeRequest,
    SnapshotRequest,
};
use quorate_storage::sled::{SledBackend, SledOptions};
use quorate_storage::{Backend, Batch};
use quorate_tasks::clock;
use rustix::process::Signal;
use sha2::{Digest, Sha256};
use support::client::{channel, get, kv, maintenance, put, save};
use support::cluster::{Cluster, status};
use support::server::{Launch, Server, program_under_test};
use support::skip::oracle;
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Status};

const DEADLINE: Duration = Duration::from_secs(30);

/// When only one member of three is running, it responds as etcd 3.7.1 does.
#[tokio::test]
#[ignore = "slow"]
async fn calls_without_a_majority_fail_like_in_etcd() {
    let cluster = Cluster::start(&program_under_test(), 3);
    // With no other member running, the leader has to detect by itself that it lost its majority.
    let left = cluster.leader().await;
    let endpoint = cluster.endpoints()[left].clone();
    for (_, member) in cluster.members.iter().enumerate().filter(|(at, _)| *at != left) {
        member.signal(Signal::KILL);
    }
    while status(&endpoint).await.is_none_or(|status| status.leader != 0) {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let error = |refused: Status| (refused.code(), refused.message().to_owned());
    let line = channel(&endpoint, DEADLINE);
    let mut keys = kv(line.clone());
    let mut reads = kv(line.clone());
    let mut users = AuthClient::new(line.clone());
    let mut operator = maintenance(line);
    let (written, read, listed, alarms) = tokio::join!(
        keys.put(put("k", "v")),
        reads.range(get("k")),
        users.user_list(AuthUserListRequest {}),
        operator.alarm(AlarmRequest::default()),
    );
    let late = (Code::DeadlineExceeded, "context deadline exceeded".to_owned());
    assert_eq!(error(written.expect_err("a write")), late);
    assert_eq!(error(listed.expect_err("it goes through the log in etcd")), late);
    assert_eq!(error(alarms.expect_err("so does this")), late);
    let timeout = (Code::Unavailable, "etcdserver: request timed out".to_owned());
    assert_eq!(error(read.expect_err("a linearizable read")), timeout);

    let mut impatient = Request::new(put("k", "v"));
    impatient.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
    let no_leader = (Code::Unavailable, "etcdserver: no leader".to_owned());
    assert_eq!(error(keys.put(impatient).await.expect_err("it wants a leader")), no_leader);
    let moved = operator.move_leader(MoveLeaderRequest { target_id: 1 }).await;
    let not_leader = (Code::FailedPrecondition, "etcdserver: not leader".to_owned());
    assert_eq!(error(moved.expect_err("there is no leader")), not_leader);
}

/// Operators transfer leadership before they take a machine down.
#[tokio::test]
async fn leadership_is_transferred_to_the_target() {
    let cluster = Cluster::start(&program_under_test(), 3);
    let endpoints = cluster.endpoints();
    let leader = cluster.leader().await;
    let target = (leader + 1) % 3;
    let mut ids = Vec::new();
    for endpoint in &endpoints {
        let status = status(endpoint).await.expect("a member answers");
        ids.push(status.header.expect("a header").member_id);
    }
    let refusal = async |at: usize, target_id: u64| {
        let mut client = maintenance(channel(&endpoints[at], DEADLINE));
        let refused = client.move_leader(MoveLeaderRequest { target_id }).await;
        let refused = refused.expect_err("it is refused");
        (refused.code(), refused.message().to_owned())
    };
    let not_leader = (Code::FailedPrecondition, "etcdserver: not leader".to_owned());
    assert_eq!(refusal(target, ids[target]).await, not_leader);
    let refused = (Code::FailedPrecondition, "etcdserver: bad leader transferee".to_owned());
    assert_eq!(refusal(leader, 7).await, refused);

    let mut client = maintenance(channel(&endpoints[leader], DEADLINE));
    let itself = MoveLeaderRequest { target_id: ids[leader] };
    client.move_leader(itself).await.expect("it leads already");
    let request = MoveLeaderRequest { target_id: ids[target] };
    let answer = client.move_leader(request).await.expect("the target takes over").into_inner();
    // As in etcd, the response has no header.
    assert_eq!(answer.header, None);
    assert_eq!(cluster.leader().await, target);
    kv(channel(&endpoints[leader], DEADLINE)).put(put("a", "1")).await.expect("it goes on");
}

/// `Hash` returns the same hash as `HashKV`, so it can be used to compare members. In etcd, `Hash` returns the hash of
/// the database file.
#[tokio::test]
async fn the_whole_history_has_a_hash() {
    let server = Server::start_alone(&program_under_test());
    kv(channel(server.endpoint(), DEADLINE)).put(put("a", "1")).await.expect("a write");
    let mut client = maintenance(channel(server.endpoint(), DEADLINE));
    let hash = client.hash(HashRequest {}).await.expect("a hash").into_inner();
    let same = client.hash_kv(HashKvRequest { revision: 2 }).await.expect("a hash").into_inner();
    assert_eq!((hash.hash, hash.header.expect("a header").revision), (same.hash, 2));
}

/// `etcdctl snapshot save` gets a file that etcd's own tools can read.
#[tokio::test]
#[ignore = "slow"]
async fn snapshot_has_etcds_file_format() {
    let server = Server::start_alone(&program_under_test());
    let mut kv = kv(channel(server.endpoint(), DEADLINE));
    for number in 0..300 {
        let length = if number % 50 == 7 { 20_000 } else { number };
        kv.put(put(format!("k/{}", number % 200), "v".repeat(length))).await.expect("a write");
    }
    kv.delete_range(DeleteRangeRequest { key: "k/5".into(), ..Default::default() }).await.unwrap();
    let mut client = maintenance(channel(server.endpoint(), DEADLINE));
    let hash = client.hash_kv(HashKvRequest::default()).await.unwrap().into_inner().hash;
    let file = save(server.endpoint()).await;
    assert_eq!(file.len() % 512, 32, "pages, and a checksum");
    let (pages, sum) = file.split_at(file.len() - 32);
    assert_eq!(Sha256::digest(pages).as_slice(), sum);
    let mut history = Vec::new();
    let file_of_pages = Reader::new(pages).expect("it is sound");
    let all = file_of_pages.read(&|bucket| bucket == b"key", &mut |_, key, value| {
        history.push((key.to_vec(), value.to_vec()));
        Ok::<_, BoltError>(())
    });
    all.expect("it is sound");
    assert_eq!(history.len(), 301);
    assert!(history.is_sorted());
    let hashed = history.iter().fold(crc32c::crc32c(b"key"), |hash, (key, value)| {
        crc32c::crc32c_append(crc32c::crc32c_append(hash, key), value)
    });
    assert_eq!(hashed, hash, "the hash of the file is that of the member");
    if let Some(etcdutl) = oracle("ETCDUTL") {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join("snapshot.db");
        std::fs::write(&path, &file).unwrap();
        let restored = scratch.path().join("restored");
        let mut restore = std::process::Command::new(&etcdutl);
        restore.args(["snapshot", "restore"]).arg(&path).arg("--data-dir").arg(restored);
        assert!(restore.status().unwrap().success());
        let hashkv = std::process::Command::new(&etcdutl).arg("hashkv").arg(&path).output();
        let output = String::from_utf8(hashkv.unwrap().stdout).unwrap();
        assert!(output.starts_with(&format!("{hash}, ")), "{output}");
    }
}

/// Regression: a snapshot that began while a write was waiting for the state deadlocked the member.
#[tokio::test]
#[ignore = "slow"]
async fn snapshots_start_during_writes() {
    let server = Server::start_alone(&program_under_test());
    let mut writers = tokio::task::JoinSet::new();
    for writer in 0..16 {
        let mut kv = kv(channel(server.endpoint(), DEADLINE));
        writers.spawn(async move {
            loop {
                kv.put(put(format!("k/{writer}"), "v")).await.expect("a write");
            }
        });
    }
    let mut client = maintenance(channel(server.endpoint(), DEADLINE));
    let mut kv = kv(channel(server.endpoint(), DEADLINE));
    for number in 1..=1_000 {
        let parts = client.snapshot(SnapshotRequest {}).await.expect("a snapshot");
        parts.into_inner().message().await.expect("it begins");
        if number % 20 == 0 {
            // Keeps the history short, so that snapshots begin quickly.
            let revision =
                kv.put(put("k", "v")).await.unwrap().into_inner().header.unwrap().revision;
            kv.compact(CompactionRequest { revision, physical: false }).await.expect("it compacts");
        }
    }
    assert!(writers.try_join_next().is_none(), "all of them write on");
}

#[tokio::test]
async fn history_is_compacted_automatically() {
    let scratch = tempfile::tempdir().unwrap();
    let flags = ["--auto-compaction-retention=1s"];
    let launch = Launch::alone(&program_under_test(), &scratch.path().join("data"), &flags);
    let mut server = Server::launch(launch);
    server.until_ready().await;
    let mut kv = kv(channel(server.endpoint(), DEADLINE));
    for number in 0..5 {
        kv.put(put("a", number.to_string())).await.expect("a write");
    }
    let compacted = async {
        let old = RangeRequest { revision: 2, ..get("a") };
        while kv.range(old.clone()).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(DEADLINE, compacted).await.expect("history is cut");
    server.until_line("completed auto compaction", DEADLINE).await;
    assert_eq!(kv.range(get("a")).await.unwrap().into_inner().kvs[0].value, "4");
}

#[tokio::test]
#[ignore = "slow"]
async fn member_above_its_quota_refuses_writes() {
    let scratch = tempfile::tempdir().unwrap();
    let flags = ["--quota-backend-bytes=6000000"];
    let launch = Launch::alone(&program_under_test(), &scratch.path().join("data"), &flags);
    let mut server = Server::launch(launch);
    server.until_ready().await;
    let mut kv = kv(channel(server.endpoint(), DEADLINE));
    let mut random = fastrand::Rng::with_seed(1);
    let mut value = || -> Vec<u8> { (0..60_000).map(|_| random.u8(..)).collect() };
    let mut number = 0;
    let mut accepted_at = clock::now();
    let refused = loop {
        match kv.put(put(format!("k/{number}"), value())).await {
            Ok(_) => {
                number += 1;
                accepted_at = clock::now();
            }
            // Keep writing until the alarm is logged. A refusal before that may be temporary: it is based on an
            // estimate, and lasts only until the exact size has been measured.
            Err(status) if server.line("the quota is used up").is_some() => break status,
            Err(status) => {
                assert_eq!(status.code(), Code::ResourceExhausted, "{status}");
                assert!(
                    clock::now() - accepted_at < DEADLINE,
                    "puts fail without an alarm: {status}"
                );
            }
        }
        assert!(number < 20_000, "the quota is not held");
    };
    assert_eq!(refused.code(), Code::ResourceExhausted);
    assert_eq!(refused.message(), "etcdserver: mvcc: database space exceeded");
    let mut client = maintenance(channel(server.endpoint(), DEADLINE));
    let list = AlarmRequest { action: AlarmAction::Get.into(), ..Default::default() };
    let raised = client.alarm(list).await.unwrap().into_inner().alarms;
    assert_eq!(raised.len(), 1);
    let all = DeleteRangeRequest { key: "k/".into(), range_end: "k0".into(), ..Default::default() };
    let deleted = kv.delete_range(all).await.expect("deletes are taken").into_inner();
    let revision = deleted.header.unwrap().revision;
    kv.compact(CompactionRequest { revision, physical: true }).await.expect("so is compaction");
    let back = async {
        loop {
            let AlarmMember { member_id, alarm } = raised[0];
            let end = AlarmRequest { action: AlarmAction::Deactivate.into(), member_id, alarm };
            client.alarm(end).await.expect("it ends");
            if kv.put(put("back", "again")).await.is_ok() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    tokio::time::timeout(DEADLINE, back).await.expect("the storage gives space back");
}

/// Members compare their data periodically, which detects corruption by a faulty disk.
#[tokio::test]
#[ignore = "slow"]
async fn member_with_different_data_raises_the_alarm() {
    let cluster = Cluster::start_with(&program_under_test(), 3, &["--corrupt-check-time=300ms"]);
    let at = (cluster.leader().await + 1) % 3;
    let mut members = cluster.members;
    let mut kv = kv(channel(members[(at + 1) % 3].endpoint(), DEADLINE));
    for number in 0..20 {
        kv.put(put(format!("k/{number}"), "sound")).await.expect("a write");
    }
    for attempt in 1.. {
        members[at].signal(Signal::TERM);
        members[at].until_exit(DEADLINE).await;
        let has_changed = corrupt(&members[at].launched().data_dir);
        members[at].restart();
        members[at].until_ready().await;
        if has_changed {
            break;
        }
        // Log entries reach the state's files about a second later.
        tokio::time::sleep(Duration::from_millis(attempt * 1000)).await;
    }
    let id = status(members[at].endpoint()).await.unwrap().header.unwrap().member_id;
    let mut client = maintenance(channel(members[at].endpoint(), DEADLINE));
    let list = AlarmRequest { action: AlarmAction::Get.into(), ..Default::default() };
    let raised = async {
        loop {
            let alarms = client.alarm(list).await.expect("it answers").into_inner().alarms;
            if let Some(alarm) = alarms.first() {
                return *alarm;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let alarm = tokio::time::timeout(DEADLINE, raised).await.expect("the alarm is raised");
    assert_eq!(alarm, AlarmMember { member_id: id, alarm: AlarmType::Corrupt.into() });
    let refused = kv.put(put("k", "v")).await.expect_err("nothing is written any more");
    assert_eq!(refused.message(), "etcdserver: corrupt cluster");
}

/// Changes a value in the state below `data_dir`, as a memory fault would. Returns whether it found a value to change.
fn corrupt(data_dir: &Path) -> bool {
    let state = data_dir.join("member/state");
    let current = std::fs::read_to_string(state.join("CURRENT")).unwrap();
    let backend = SledBackend::open(state.join(current.trim()), SledOptions::default()).unwrap();
    let mut batch = Batch::default();
    backend
        .scan(b"r", b"s", &mut |key, value| {
            let mut value = value.to_vec();
            if let Some(at) = value.windows(5).position(|text| text == b"sound") {
                value[at] ^= 1;
                batch.put(key.to_vec(), value);
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        })
        .unwrap();
    let has_changed = !batch.is_empty();
    backend.commit(batch).unwrap();
    backend.checkpoint().unwrap();
    has_changed
}
