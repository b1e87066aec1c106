//! etcd's history does not take the memory that locks need.

use std::process::Command;
use std::time::Duration;

use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, RequestOp, TxnRequest,
};
use quorate_proto::v3lockpb::lock_client::LockClient;
use quorate_proto::v3lockpb::{LockRequest, UnlockRequest};
use support::client::{channel, http_get, kv, put, revision};
use support::cluster::status;
use support::program::quoratectl;
use support::redis::Redis;
use support::server::{Server, with_memory};
use support::wait::until_true;
use tonic::transport::Channel;

use super::small_cluster::{SmallCluster, within_memory};

const MEMORY_MIB: u64 = 128;
const TIMEOUT: Duration = Duration::from_secs(120);
/// The log lines at both ends of the state.
const BEGINS: &str = "etcd's history is full";
const ENDS: &str = "etcd's history has room again";

/// Replaces the hundred keys of the earlier rounds with new ones. Returns the refusal, if there is one.
async fn replace_keys(kv: &mut KvClient<Channel>, round: u32) -> Option<String> {
    let range_end = format!("k{round:04}").into();
    let old = DeleteRangeRequest { key: "k".into(), range_end, prev_kv: false };
    let new = (0..100).map(|at| Request::RequestPut(put(format!("k{round:04}{at:0195}"), "")));
    let requests = new.chain([Request::RequestDeleteRange(old)]);
    let success = requests.map(|request| RequestOp { request: Some(request) }).collect();
    let refusal = kv.txn(TxnRequest { success, ..TxnRequest::default() }).await.err()?;
    eprintln!("refused after {round}00 keys");
    assert!(refusal.message().contains("memory") && round > 1000, "{refusal}");
    Some(refusal.message().to_owned())
}

/// Writes until that is refused.
async fn fill_history(member: &Server) {
    let mut kv = kv(channel(member.endpoint(), TIMEOUT));
    for round in 0..5000 {
        if let Some(refusal) = replace_keys(&mut kv, round).await {
            return assert!(refusal.contains("history"), "{refusal}");
        }
    }
    panic!("no write is refused");
}

async fn acquire_locks(member: &Server) {
    let channel = channel(member.endpoint(), TIMEOUT);
    let request = LeaseGrantRequest { id: 0, ttl: 300 };
    let lease = LeaseClient::new(channel.clone()).lease_grant(request).await.unwrap();
    let mut locks = LockClient::new(channel);
    let locked = locks.lock(LockRequest { name: "lock".into(), lease: lease.get_ref().id }).await;
    locks.unlock(UnlockRequest { key: locked.unwrap().into_inner().key }).await.unwrap();
    let mut redis = Redis::to(member).await;
    assert_eq!(redis.call("set lock me nx px 300000").await, "+OK");
    assert_eq!(redis.call("del lock").await, ":1");
}

/// Regression: it said "failed to commit proposal", although everything but puts still commits.
fn assert_health_names_what_is_refused(member: &Server) {
    let arguments = ["endpoint", "health", "--endpoints", member.endpoint()];
    let health = Command::new(quoratectl()).args(arguments).output().unwrap();
    let text = String::from_utf8(health.stderr).unwrap();
    assert_eq!(health.status.code(), Some(1));
    assert!(
        text.contains("is unhealthy: etcd's history") && text.contains("still commits"),
        "{text}"
    );
}

/// Regression: without flags, puts were refused until an operator compacted.
#[tokio::test]
#[ignore = "slow"]
async fn history_is_compacted_before_it_fills_the_memory() {
    let cluster = SmallCluster::start_with(1, 512, &[], &with_memory(MEMORY_MIB)).await;
    let Some(cluster) = cluster else { return };
    let mut kv = kv(channel(cluster.members[0].endpoint(), TIMEOUT));
    let fill = async {
        for round in 0..2500 {
            // On a busy machine, this rate can outpace the compaction, so a refusal only has to end by itself.
            until_true("the write is accepted", async || {
                replace_keys(&mut kv, round).await.is_none()
            })
            .await;
        }
    };
    within_memory(&cluster.members, MEMORY_MIB, fill).await;
    assert!(cluster.members[0].lines("compacted the older half").len() > 1);
}

#[tokio::test]
#[ignore = "slow"]
async fn history_is_compacted_before_it_fills_the_disk() {
    const DISK_MIB: usize = 128;
    let flags = ["--quorate-wal-segment-bytes=4194304"];
    let Some(cluster) = SmallCluster::start_with(1, DISK_MIB, &flags, &[]).await else { return };
    let mut kv = kv(channel(cluster.members[0].endpoint(), TIMEOUT));
    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..2 * DISK_MIB * 16 {
        let mut value = vec![0; 64 << 10];
        random.fill(&mut value);
        // This rate can outpace the compaction, so a refusal only has to end by itself.
        let is_written = async || kv.put(put("one", value.clone())).await.is_ok();
        until_true("the put is accepted", is_written).await;
    }
    let line = cluster.members[0].line("compacted the older half").unwrap();
    assert!(line.contains("disk"), "{line}");
}

/// Regression: Txns used up the reserve for the locks of all APIs, while the members reported no problem.
#[tokio::test]
#[ignore = "slow"]
async fn full_history_is_reported_and_admits_locks_until_it_is_compacted() {
    let flags = ["--quorate-redis-urls=redis://127.0.0.1:0", "--auto-compaction-retention=0"];
    let cluster = SmallCluster::start_with(2, 512, &flags, &with_memory(MEMORY_MIB)).await;
    let Some(mut cluster) = cluster else { return };
    within_memory(&cluster.members, MEMORY_MIB, fill_history(&cluster.members[0])).await;
    for member in &cluster.members {
        acquire_locks(member).await;
        let is_reported = async || http_get(member.endpoint(), "/health").await.contains("compact");
        until_true("the member reports the history", is_reported).await;
        assert!(status(member.endpoint()).await.unwrap().errors.concat().contains("history"));
        assert_eq!(http_get(member.endpoint(), "/readyz").await, "ok\n");
        member.until_line(BEGINS, TIMEOUT).await;
        assert_eq!(member.lines(BEGINS).len(), 1);
        assert_health_names_what_is_refused(member);
    }
    cluster.restart().await;
    acquire_locks(&cluster.members[0]).await;
    for member in &cluster.members {
        member.until_line(BEGINS, TIMEOUT).await;
    }
    let endpoint = cluster.members[0].endpoint();
    let revision = revision(&status(endpoint).await.unwrap().header);
    let mut kv = kv(channel(endpoint, TIMEOUT));
    kv.compact(CompactionRequest { revision, physical: false }).await.unwrap();
    kv.put(put("key", "value")).await.unwrap();
    assert!(http_get(endpoint, "/health").await.contains("true"));
    for member in &cluster.members {
        member.until_line(ENDS, TIMEOUT).await;
        assert_eq!([BEGINS, ENDS].map(|text| member.lines(text).len()), [1, 1]);
    }
}
