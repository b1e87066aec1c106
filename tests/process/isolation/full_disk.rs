//! Clients fill the disks of a cluster and free the space again, without help from an operator. This file also tests
//! disk corruption that a member detects while it runs.

use std::fs;
use std::time::Duration;

use quorate_proto::etcdserverpb::{
    CompactionRequest, DefragmentRequest, DeleteRangeRequest, SnapshotRequest,
};
use quorate_tasks::clock;
use quorate_zookeeper::Code as ZooKeeperCode;
use rustix::process::Signal;
use serde_json::json;
use support::client::{channel, http_get, kv, maintenance, put, revision};
use support::dynamodb::{self, DynamoDb};
use support::files::files_below;
use support::redis::Redis;
use support::server::{Server, ended_well, program_under_test};
use support::zookeeper::{self, ZooKeeper};

use super::small_cluster::SmallCluster;

const TIMEOUT: Duration = Duration::from_secs(120);

/// Poll interval while waiting for free space.
const POLL: Duration = Duration::from_millis(20);

/// The size of a disk, which must hold the 16 MiB reserve and two log segments.
const DISK_MIB: usize = 36;
const FLAGS: [&str; 4] = [
    "--quorate-wal-segment-bytes=2097152",
    "--quorate-redis-urls=redis://127.0.0.1:0",
    "--quorate-zookeeper-urls=zookeeper://127.0.0.1:0",
    "--quorate-dynamodb-urls=http://127.0.0.1:0",
];

const VALUE_BYTES: usize = 100_000;

/// At least this many values fit on a disk. A write may be refused before this number is reached, but such a refusal
/// lasts only until the log has been purged.
const VALUES_MIN: usize = 100;

/// Starts `count` members; `None` if this user may not mount.
async fn start(count: usize) -> Option<SmallCluster> {
    SmallCluster::start_with(count, DISK_MIB, &FLAGS, &[]).await
}

/// Waits until `/health` of the member succeeds.
pub(crate) async fn until_healthy(member: &Server) {
    let deadline = clock::now() + TIMEOUT;
    while !http_get(member.endpoint(), "/health").await.contains("true") {
        assert!(clock::now() < deadline, "it is not healthy: {}", member.recent_log());
        tokio::time::sleep(POLL).await;
    }
}

#[derive(Clone, Copy)]
enum Api {
    Etcd,
    Redis,
    ZooKeeper,
    DynamoDb,
}

fn value(number: usize) -> String {
    let mut random = fastrand::Rng::with_seed(number as u64);
    std::iter::repeat_with(|| random.alphanumeric()).take(VALUE_BYTES).collect()
}

impl Api {
    /// Stores value `number`. Returns false if that is refused for lack of space.
    async fn write(self, member: &Server, number: usize) -> bool {
        let (key, value) = (format!("/{number}"), value(number));
        let (result, refusal) = match self {
            Api::Etcd => {
                let written = kv(channel(member.endpoint(), TIMEOUT)).put(put(key, value)).await;
                (written.map(drop).map_err(|status| status.to_string()), "space exceeded")
            }
            Api::Redis => {
                let set = [b"set", key.as_bytes(), value.as_bytes()];
                let reply = Redis::to(member).await.call_bytes(&set).await.unwrap();
                (if reply == "+OK" { Ok(()) } else { Err(reply) }, "OOM the disk")
            }
            Api::ZooKeeper => {
                let mut client = ZooKeeper::open(&zookeeper::address(member).await).await;
                let mut written = client.call(zookeeper::create(&key, 0)).await;
                if matches!(written, Ok(_) | Err(ZooKeeperCode::NodeExists)) {
                    written = client.call(zookeeper::set_data(&key, value.as_bytes())).await;
                }
                (written.map(drop).map_err(|code| format!("{code:?}")), "QuotaExceeded")
            }
            Api::DynamoDb => {
                let item = json!({"id": {"S": key}, "value": {"S": value}});
                let request = json!({"TableName": "items", "Item": item});
                (
                    DynamoDb::to(member).await.call("PutItem", &request).await.map(drop),
                    "LimitExceeded",
                )
            }
        };
        result.inspect_err(|error| assert!(error.contains(refusal), "{error}")).is_ok()
    }

    async fn delete(self, member: &Server, numbers: impl Iterator<Item = usize>) {
        let keys: Vec<String> = numbers.map(|number| format!("/{number}")).collect();
        match self {
            Api::Etcd => {
                let mut kv = kv(channel(member.endpoint(), TIMEOUT));
                let mut last = 0;
                for key in keys {
                    let request = DeleteRangeRequest { key: key.into(), ..Default::default() };
                    last = revision(&kv.delete_range(request).await.unwrap().into_inner().header);
                }
                kv.compact(CompactionRequest { revision: last, physical: false }).await.unwrap();
            }
            Api::Redis => {
                let reply = Redis::to(member).await.call(&format!("del {}", keys.join(" "))).await;
                assert_eq!(reply, format!(":{}", keys.len()));
            }
            Api::ZooKeeper => {
                let mut client = ZooKeeper::open(&zookeeper::address(member).await).await;
                for key in &keys {
                    client.call(zookeeper::delete(key)).await.unwrap();
                }
            }
            Api::DynamoDb => {
                let mut client = DynamoDb::to(member).await;
                for key in keys {
                    let request = json!({"TableName": "items", "Key": {"id": {"S": key}}});
                    client.call("DeleteItem", &request).await.unwrap();
                }
            }
        }
    }

    /// Writes numbered values, starting at `first`, and returns the number of the first value that is refused. Refusals
    /// of numbers below `end_min` do not count; those writes are retried.
    async fn fill(self, member: &Server, first: usize, end_min: usize) -> usize {
        let deadline = clock::now() + TIMEOUT;
        let mut number = first;
        loop {
            assert!(clock::now() < deadline, "at value {number}: {}", member.recent_log());
            match self.write(member, number).await {
                true => number += 1,
                false if number >= end_min => return number,
                false => tokio::time::sleep(POLL).await,
            }
        }
    }
}

/// Regression: the members exited while they reclaimed the space, and could not start again.
async fn deleting_frees_a_full_disk(api: Api, members: usize) {
    let Some(mut cluster) = start(members).await else { return };
    let mut dynamodb = DynamoDb::to(&cluster.members[0]).await;
    dynamodb.call("CreateTable", &dynamodb::table("items")).await.unwrap();
    let count = api.fill(&cluster.members[0], 0, VALUES_MIN).await;
    cluster.restart().await;
    api.delete(&cluster.members[0], (0..count).filter(|number| number % 5 < 3)).await;
    for member in &cluster.members {
        until_healthy(member).await;
    }
    // These values fit only if the space was reclaimed.
    api.fill(&cluster.members[0], count, count + VALUES_MIN * 3 / 5).await;
    cluster.restart().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn deleting_redis_keys_frees_a_full_disk() {
    deleting_frees_a_full_disk(Api::Redis, 1).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn deleting_through_any_api_frees_the_disks_of_a_cluster() {
    for api in [Api::Etcd, Api::Redis, Api::ZooKeeper, Api::DynamoDb] {
        deleting_frees_a_full_disk(api, 3).await;
    }
}

/// Regression: a write larger than the free space was acknowledged, and then made every member exit.
#[tokio::test]
#[ignore = "slow"]
async fn write_larger_than_the_free_space_is_refused() {
    let Some(cluster) = start(1).await else { return };
    let mut redis = Redis::to(&cluster.members[0]).await;
    let reply = redis.call_bytes(&[b"set", b"large", &vec![7; DISK_MIB << 20]]).await.unwrap();
    assert!(reply.starts_with("-OOM the disk"), "{reply}");
    assert_eq!(redis.call("set small 1").await, "+OK");
}

/// Regression: a small script could fill the disk, because the size of a script says nothing about how much data it
/// stores. The member then stopped applying entries.
#[tokio::test]
async fn script_that_exceeds_the_disk_is_undone() {
    let Some(cluster) = start(1).await else { return };
    let script =
        format!("for i = 1, {DISK_MIB} do redis.call('set', i, string.rep('x', 2^20)) end");
    let mut redis = Redis::to(&cluster.members[0]).await;
    let reply = redis.call_bytes(&[b"eval", script.as_bytes(), b"0"]).await.unwrap();
    assert!(reply.starts_with("-OOM the members have no room"), "{reply}");
    assert_eq!(redis.call("dbsize").await, ":0");
    assert!(Api::Redis.write(&cluster.members[0], 0).await);
}

/// Regression: every script was refused, so locks could be neither renewed nor released.
#[tokio::test]
async fn scripts_of_locks_work_on_a_full_disk() {
    let Some(cluster) = start(1).await else { return };
    let mut redis = Redis::to(&cluster.members[0]).await;
    assert_eq!(redis.call("set lock me px 600000").await, "+OK");
    fs::write(cluster.disks[0].dir.path().join("ballast"), vec![1; DISK_MIB << 20])
        .expect_err("the disk is full");
    let refused = async { while !redis.call("set other 1").await.starts_with("-OOM") {} };
    tokio::time::timeout(TIMEOUT, refused).await.expect("even small writes are refused");
    let reply = redis.call("eval \"return redis.call('set', 'new', 1)\" 0").await;
    assert!(reply.starts_with("-OOM the members have no room"), "{reply}");
    // A script does not exempt the other writes of its transaction from the space check, and a refused script leaves no
    // part of the transaction applied.
    for (first, script) in [
        ("set other 2", "return 1"),
        ("del lock", "redis.call('set', 'new', string.rep('x', 50000))"),
    ] {
        redis.send(&format!("multi\r\n{first}\r\neval \"{script}\" 0\r\n")).await;
        for _ in 0..3 {
            redis.read().await.unwrap();
        }
        let reply = redis.call("exec").await;
        assert!(reply.starts_with('-') && reply.contains("OOM"), "{first}: {reply}");
    }
    for call in ["'pexpire', 'lock', 600000", "'del', 'lock'"] {
        let script =
            format!("if redis.call('get', 'lock') == 'me' then return redis.call({call}) end");
        assert_eq!(redis.call(&format!("eval \"{script}\" 0")).await, ":1", "{call}");
    }
}

/// Another program fills the disk, so the member has no space to store data that it has accepted.
#[tokio::test]
async fn writing_the_state_pauses_until_there_is_space() {
    // The state needs 2 MiB, so giving up a spare file of this size does not help.
    let flags = ["--quorate-wal-segment-bytes=1048576", FLAGS[1]];
    let Some(mut cluster) = SmallCluster::start_with(1, DISK_MIB, &flags, &[]).await else {
        return;
    };
    let member = &mut cluster.members[0];
    let mut redis = Redis::to(member).await;
    assert_eq!(redis.call("set lock me").await, "+OK");
    let ballast = cluster.disks[0].dir.path().join("ballast");
    fs::write(&ballast, vec![1; DISK_MIB << 20]).expect_err("the disk is full");
    // Leave enough for the log, which waits as soon as it finds the disk completely full.
    let file = fs::File::options().write(true).open(&ballast).unwrap();
    file.set_len(file.metadata().unwrap().len() - (512 << 10)).unwrap();
    drop(file);
    assert_eq!(redis.call("del lock").await, ":1");
    member.until_line("writing it is paused", TIMEOUT).await;
    let metrics = http_get(member.endpoint(), "/metrics").await;
    assert!(metrics.contains("\nquorate_storage_paused 1\n"));
    assert!(!Api::Redis.write(member, 0).await);
    member.signal(Signal::TERM);
    assert!(ended_well(member.until_exit(TIMEOUT).await), "{}", member.recent_log());
    member.restart();
    fs::remove_file(ballast).unwrap();
    member.until_ready().await;
    until_healthy(member).await;
    assert_eq!(Redis::to(member).await.call("dbsize").await, ":0");
    assert!(Api::Redis.write(member, 0).await);
}

/// Regression: the member exited at every start.
#[tokio::test]
async fn start_on_a_full_disk_waits_for_space() {
    let Some(mut cluster) = start(1).await else { return };
    let member = &mut cluster.members[0];
    assert!(Api::Redis.write(member, 0).await);
    member.kill().await;
    // Remove the spare file that the log keeps for its next segment. Otherwise the member would delete that file, and
    // would have enough space to start.
    for file in files_below(&member.launched().data_dir) {
        if file.extension().is_some_and(|extension| extension == "spare") {
            fs::remove_file(file).unwrap();
        }
    }
    let ballast = cluster.disks[0].dir.path().join("ballast");
    fs::write(&ballast, vec![1; DISK_MIB << 20]).expect_err("the disk is full");
    member.restart();
    member.until_line("writing it is paused", TIMEOUT).await;
    fs::remove_file(ballast).unwrap();
    member.until_ready().await;
    until_healthy(member).await;
    assert_eq!(Redis::to(member).await.call("get /0").await, value(0));
}

/// Regression: a backup failed on damaged data, but the member logged nothing and still reported itself as healthy.
#[tokio::test]
async fn damage_found_by_a_running_member_is_reported() {
    let member = Server::start_alone_with(&program_under_test(), &FLAGS);
    assert!(Api::Redis.write(&member, 0).await);
    let mut operator = maintenance(channel(member.endpoint(), TIMEOUT));
    operator.defragment(DefragmentRequest {}).await.unwrap();
    let mut files = files_below(&member.launched().data_dir);
    files.retain(|file| file.parent().is_some_and(|dir| dir.ends_with("rows")));
    let mut bytes = fs::read(&files[0]).unwrap();
    bytes[100] ^= 1;
    fs::write(&files[0], bytes).unwrap();
    let backup = async {
        let mut parts = operator.snapshot(SnapshotRequest {}).await?.into_inner();
        while parts.message().await?.is_some() {}
        Ok::<_, tonic::Status>(())
    };
    backup.await.unwrap_err();
    member.until_line("the state on disk is damaged", TIMEOUT).await;
    assert!(http_get(member.endpoint(), "/health").await.contains("DATA DAMAGED"));
    assert!(
        http_get(member.endpoint(), "/metrics").await.contains("\nquorate_storage_damaged 1\n")
    );
    assert!(Api::Redis.write(&member, 1).await, "the cluster does not lose the member's vote");
}
