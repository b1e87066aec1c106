//! Short requests with large effects: deletions of many keys, the end of a large lease, and new indexes.

use std::time::Duration;

use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest,
    WatchCreateRequest,
};
use serde_json::json;
use support::client::{channel, get, kv, put, revision};
use support::dynamodb::{self, DynamoDb};
use support::server::{Launch, Server, program_under_test, with_memory};
use support::watch::{Watch, create};
use tonic::Status;
use tonic::transport::Channel;

use super::full_disk::until_healthy;
use super::small_cluster::SmallCluster;

const TIMEOUT: Duration = Duration::from_secs(120);
const KEY_BYTES: usize = 50_000;

/// A member that leaves compaction to the test.
async fn with_small_disk() -> Option<SmallCluster> {
    let flags = ["--quorate-wal-segment-bytes=2097152", "--auto-compaction-retention=0"];
    SmallCluster::start_with(1, 80, &flags, &[]).await
}

async fn with_small_memory(dir: &tempfile::TempDir) -> Server {
    let flags =
        ["--quorate-dynamodb-urls=http://127.0.0.1:0", "--quorate-value-cache-bytes=1048576"];
    let mut member = Server::launch(Launch {
        within: with_memory(128),
        ..Launch::alone(&program_under_test(), &dir.path().join("data"), &flags)
            .with_default_segments()
    });
    member.until_ready().await;
    member
}

/// Puts long keys that cannot be compressed until one is refused, and returns their number. The first `count_min` are
/// repeated if they are refused, because the log takes space until it is purged.
async fn fill(kv: &mut KvClient<Channel>, lease: i64, count_min: usize) -> usize {
    let filled = async {
        let mut count = 0;
        loop {
            let mut key = vec![0; KEY_BYTES];
            fastrand::Rng::with_seed(count as u64).fill(&mut key);
            key[..5].copy_from_slice(format!("/{count:04}").as_bytes());
            match kv.put(PutRequest { lease, ..put(key, "v") }).await {
                Ok(_) => count += 1,
                Err(status) if !status.message().contains("space exceeded") => panic!("{status}"),
                Err(_) if count >= count_min => return count,
                Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
    };
    tokio::time::timeout(TIMEOUT, filled).await.expect("the keys fit")
}

async fn delete_below(kv: &mut KvClient<Channel>, end: usize) -> Result<(), Status> {
    let request = DeleteRangeRequest {
        key: "/".into(),
        range_end: format!("/{end:04}").into(),
        prev_kv: false,
    };
    kv.delete_range(request).await.map(drop)
}

async fn compact(kv: &mut KvClient<Channel>) {
    let revision = revision(&kv.range(get("/")).await.unwrap().into_inner().header);
    kv.compact(CompactionRequest { revision, physical: true }).await.unwrap();
}

/// Regression: the tombstones did not fit, and the member stopped until its disk was enlarged.
#[tokio::test]
#[ignore = "slow"]
async fn long_keys_on_a_full_disk_can_be_deleted_as_advised() {
    let Some(mut cluster) = with_small_disk().await else { return };
    let client = &mut kv(channel(cluster.members[0].endpoint(), TIMEOUT));
    let count = fill(client, 0, 800).await;
    let refusal = delete_below(client, count).await.unwrap_err();
    assert!(refusal.message().contains("delete fewer keys"), "{refusal}");
    // Ignore half of the advice at first.
    let mut deleted = 0;
    while delete_below(client, deleted + 10).await.is_ok() {
        deleted += 10;
        assert!(deleted < count, "the tombstones cannot all fit");
    }
    cluster.restart().await;
    let client = &mut kv(channel(cluster.members[0].endpoint(), TIMEOUT));
    while deleted < count {
        compact(client).await;
        let mut page = 64;
        while delete_below(client, deleted + page).await.is_err() {
            page /= 2;
        }
        assert!(page > 0, "one key can always be deleted");
        deleted += page;
    }
    compact(client).await;
    until_healthy(&cluster.members[0]).await;
    fill(client, 0, 400).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn lease_whose_keys_fill_the_disk_can_end() {
    let Some(mut cluster) = with_small_disk().await else { return };
    let channel = channel(cluster.members[0].endpoint(), TIMEOUT);
    let (client, mut leases) = (&mut kv(channel.clone()), LeaseClient::new(channel));
    leases.lease_grant(LeaseGrantRequest { id: 1, ttl: 3600 }).await.unwrap();
    fill(client, 1, 350).await;
    fill(client, 1, 0).await;
    leases.lease_revoke(LeaseRevokeRequest { id: 1 }).await.unwrap();
    compact(client).await;
    fill(client, 0, 200).await;
    cluster.restart().await;
}

/// Regression: all previous values of a revision were read at once, which killed the member.
#[tokio::test]
#[ignore = "slow"]
async fn revision_beyond_the_memory_cancels_only_the_watchers_that_need_all_of_it() {
    const KEYS: usize = 700;
    let dir = tempfile::tempdir().unwrap();
    let member = with_small_memory(&dir).await;
    let client = &mut kv(channel(member.endpoint(), TIMEOUT));
    for number in 0..KEYS {
        client.put(put(format!("/{number:04}"), vec![7; 200_000])).await.unwrap();
    }
    let deleted = KEYS as i64 + 2;
    // The second round resumes the watchers in the past.
    for round in 0..2 {
        let mut watch = Watch::open(member.endpoint());
        for (end, prev_kv) in [("0", true), ("0", false), ("/0002", true)] {
            watch.create(WatchCreateRequest {
                prev_kv,
                fragment: true,
                ..create("/", end, deleted)
            });
        }
        if round == 0 {
            delete_below(client, KEYS).await.unwrap();
        }
        let mut responses = Vec::new();
        while responses.len() < 3 {
            responses.extend(Some(watch.next().await).filter(|response| !response.created));
        }
        responses.sort_by_key(|response| response.watch_id);
        assert!(
            responses[0].cancel_reason.contains("do not fit"),
            "{}",
            responses[0].cancel_reason
        );
        assert_eq!(responses[0].compact_revision, deleted + 1);
        assert_eq!((responses[1].events.len(), responses[2].events.len()), (KEYS, 2));
        assert!(responses[2].events.iter().all(|event| event.prev_kv.is_some()));
    }
}

/// Regression: the member was killed while it built the index, and again after each restart.
#[tokio::test]
#[ignore = "slow"]
async fn index_beyond_the_memory_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let member = with_small_memory(&dir).await;
    let mut client = DynamoDb::to(&member).await;
    client.call("CreateTable", &dynamodb::table("items")).await.unwrap();
    let item = |number: usize| {
        let text = json!({"S": format!("{number:01000}")});
        json!({"PutRequest": {"Item": {"id": text, "group": {"S": "a"}, "text": text}}})
    };
    for first in (0..42_000).step_by(25) {
        let batch =
            json!({"RequestItems": {"items": Vec::from_iter((first..first + 25).map(item))}});
        if client.call("BatchWriteItem", &batch).await.is_err() {
            break;
        }
    }
    let keys = [("group", "HASH"), ("text", "RANGE")];
    let update = json!({
        "TableName": "items",
        "AttributeDefinitions": keys.map(|(name, _)| json!({"AttributeName": name, "AttributeType": "S"})),
        "GlobalSecondaryIndexUpdates": [{"Create": {
            "IndexName": "index",
            "Projection": {"ProjectionType": "ALL"},
            "KeySchema": keys.map(|(name, kind)| json!({"AttributeName": name, "KeyType": kind})),
        }}],
    });
    let refusal = client.call("UpdateTable", &update).await.unwrap_err();
    assert!(refusal.contains("LimitExceeded"), "{refusal}");
    client.call("DeleteTable", &json!({"TableName": "items"})).await.unwrap();
}
