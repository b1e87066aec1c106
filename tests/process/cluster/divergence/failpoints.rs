//! Bugs that make one member's `apply` differ. All members have the same log, and no corruption check is on, so only
//! the changes in the digest can reveal them. Run the tests with `tests/run.sh --features=failpoints divergence::`.

use serde_json::json;
use support::client::{channel, kv, put};
use support::cluster::Cluster;
use support::ctl::ctl;
use support::dynamodb::{self, DynamoDb};
use support::redis::Redis;
use support::server::{DISAGREEMENT, Launch, MemberAddresses, Server, program_under_test};
use support::zookeeper::{self, ZooKeeper, create, set_data};

use super::{TIMEOUT, api_flags, assert_others_serve, until_latest_level, until_taken_out};

/// Flips one bit of the text `poison` in a command. Sizes, revisions and counters all remain equal.
const MISREAD: &str = "misread_text=return(poison)";

/// Starts three members, of which the last has `bug`. Expects `trigger`, at the first member, to get it taken out.
async fn assert_is_found(bug: &str, trigger: impl AsyncFnOnce(&Server)) {
    let scratch = tempfile::tempdir().unwrap();
    let all = ["m1", "m2", "m3"].map(MemberAddresses::free);
    let launch = |addresses: &MemberAddresses| {
        let failpoints = (addresses.name == "m3").then(|| ("FAILPOINTS".into(), bug.into()));
        Server::launch(Launch {
            addresses: addresses.clone(),
            all: all.to_vec(),
            extra: api_flags(),
            environment: failpoints.into_iter().collect(),
            ..Launch::alone(&program_under_test(), &scratch.path().join(&addresses.name), &[])
        })
    };
    let mut cluster = Cluster { members: all.iter().map(launch).collect() };
    cluster.expect_difference();
    for member in &mut cluster.members {
        member.until_ready().await;
        until_latest_level(member).await;
    }
    // A change of the leader could fail the trigger's request.
    cluster.make_leader(0).await;
    assert_eq!(cluster.members[0].line(DISAGREEMENT), None);
    trigger(&cluster.members[0]).await;
    until_taken_out(&cluster.members[2]).await;
    assert_others_serve(&cluster, 2).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "failpoints"), ignore = "it needs the feature failpoints")]
async fn bug_in_the_ttl_of_a_lease_is_found() {
    let grant = async |member: &Server| drop(ctl(member.endpoint(), "lease grant 3600"));
    assert_is_found("lease_lasts_longer=return", grant).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "failpoints"), ignore = "it needs the feature failpoints")]
async fn bug_in_the_value_of_a_key_is_found() {
    assert_is_found(MISREAD, async |member: &Server| {
        kv(channel(member.endpoint(), TIMEOUT)).put(put("k", "poison")).await.unwrap();
    })
    .await;
}

#[tokio::test]
#[cfg_attr(not(feature = "failpoints"), ignore = "it needs the feature failpoints")]
async fn bug_in_a_redis_hash_is_found() {
    assert_is_found(MISREAD, async |member: &Server| {
        assert_eq!(Redis::to(member).await.call("hset k field poison").await, ":1");
    })
    .await;
}

#[tokio::test]
#[cfg_attr(not(feature = "failpoints"), ignore = "it needs the feature failpoints")]
async fn bug_in_the_data_of_a_znode_is_found() {
    assert_is_found(MISREAD, async |member: &Server| {
        let mut session = ZooKeeper::open(&zookeeper::address(member).await).await;
        session.call(create("/k", 0)).await.unwrap();
        session.call(set_data("/k", b"poison")).await.unwrap();
    })
    .await;
}

#[tokio::test]
#[cfg_attr(not(feature = "failpoints"), ignore = "it needs the feature failpoints")]
async fn bug_in_an_attribute_of_an_item_is_found() {
    assert_is_found(MISREAD, async |member: &Server| {
        let mut client = DynamoDb::to(member).await;
        client.call("CreateTable", &dynamodb::table("items")).await.unwrap();
        let item = json!({"id": {"S": "k"}, "text": {"S": "poison"}});
        client.call("PutItem", &json!({"TableName": "items", "Item": item})).await.unwrap();
    })
    .await;
}
