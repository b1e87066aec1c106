//! Read replicas: members that serve all requests, but never vote.

use std::process::Command;
use std::time::Duration;

use quorate_proto::etcdserverpb::cluster_client::ClusterClient;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, MemberPromoteRequest, MoveLeaderRequest, RangeRequest,
};
use rustix::process::Signal;
use serde_json::json;
use support::client::{channel, get, http_get, kv, maintenance, put};
use support::cluster::{Cluster, status};
use support::dynamodb::{self, DynamoDb};
use support::program::quoratectl;
use support::redis::Redis;
use support::server::{MemberAddresses, Server, program_under_test};
use support::zookeeper::{self, ZooKeeper, create, exists};
use tonic::Code;

const TIMEOUT: Duration = Duration::from_secs(30);

const APIS: [&str; 3] = [
    "--quorate-redis-urls=redis://127.0.0.1:0",
    "--quorate-zookeeper-urls=zookeeper://127.0.0.1:0",
    "--quorate-dynamodb-urls=http://127.0.0.1:0",
];

/// Starts a cluster of one voter and one replica, and returns them in this order.
async fn voter_and_replica() -> (Server, Server) {
    let voter = Cluster::start_with(&program_under_test(), 1, &APIS).members.remove(0);
    let addresses = MemberAddresses::free("replica");
    let output = Command::new(quoratectl())
        .args(["--endpoints", voter.endpoint(), "--command-timeout=30s", "member", "add"])
        .args(["replica", "--replica", "--peer-urls", &addresses.peer_url])
        .output()
        .unwrap();
    assert!(str::from_utf8(&output.stdout).unwrap().contains("as read replica"), "{output:?}");
    let all = [voter.launched().addresses.clone(), addresses.clone()];
    let flags = [&APIS[..], &["--initial-cluster-state=existing"]].concat();
    let mut replica = Server::spawn(&program_under_test(), &addresses, &all, &flags);
    replica.until_ready().await;
    (voter, replica)
}

/// Writes through `writer` with each API, and expects `reader` to see every write at once.
async fn assert_reads_writes(reader: &Server, writer: &Server, name: &str) {
    kv(channel(writer.endpoint(), TIMEOUT)).put(put(name, "v")).await.unwrap();
    let read = kv(channel(reader.endpoint(), TIMEOUT)).range(get(name)).await.unwrap();
    assert_eq!(read.into_inner().count, 1);

    assert_eq!(Redis::to(writer).await.call(&format!("set {name} 1")).await, "+OK");
    assert_eq!(Redis::to(reader).await.call(&format!("exists {name}")).await, ":1");

    let path = format!("/{name}");
    let mut session = ZooKeeper::open(&zookeeper::address(writer).await).await;
    session.call(create(&path, 0)).await.unwrap();
    let mut session = ZooKeeper::open(&zookeeper::address(reader).await).await;
    session.call(exists(&path, false)).await.unwrap();

    DynamoDb::to(writer).await.call("CreateTable", &dynamodb::table(name)).await.unwrap();
    DynamoDb::to(reader).await.call("DescribeTable", &json!({ "TableName": name })).await.unwrap();
}

#[tokio::test]
async fn replica_serves_all_apis_also_after_a_restart() {
    let (voter, mut replica) = voter_and_replica().await;
    assert_reads_writes(&replica, &voter, "first").await;
    replica.kill().await;
    replica.restart();
    replica.until_ready().await;
    assert_reads_writes(&voter, &replica, "second").await;

    let mut leases = LeaseClient::new(channel(replica.endpoint(), TIMEOUT));
    leases.lease_grant(LeaseGrantRequest { ttl: 60, id: 7 }).await.unwrap();
    let renewal = futures_util::stream::iter([LeaseKeepAliveRequest { id: 7 }]);
    let mut renewed = leases.lease_keep_alive(renewal).await.unwrap().into_inner();
    assert_eq!(renewed.message().await.unwrap().unwrap().ttl, 60);

    assert_eq!(http_get(replica.endpoint(), "/readyz").await.trim(), "ok");
    assert!(http_get(replica.endpoint(), "/metrics").await.contains("\nquorate_is_replica 1\n"));
}

#[tokio::test]
async fn replica_never_votes() {
    let (voter, replica) = voter_and_replica().await;
    let status = status(replica.endpoint()).await.unwrap();
    assert!(status.is_learner, "etcd's tools must not count it as a voter");
    let id = status.header.unwrap().member_id;
    let to_voter = channel(voter.endpoint(), TIMEOUT);
    let mut cluster = ClusterClient::new(to_voter.clone());
    let refusal = cluster.member_promote(MemberPromoteRequest { id }).await.unwrap_err();
    assert!(refusal.message().contains("a read replica never votes"), "{refusal}");
    let moved =
        maintenance(to_voter.clone()).move_leader(MoveLeaderRequest { target_id: id }).await;
    assert_eq!(moved.unwrap_err().code(), Code::FailedPrecondition);

    replica.signal(Signal::STOP);
    kv(to_voter).put(put("key", "value")).await.expect("writes do not wait for the replica");
    replica.signal(Signal::CONT);
    let mut reader = kv(channel(replica.endpoint(), TIMEOUT));
    assert_eq!(reader.range(get("key")).await.unwrap().into_inner().count, 1);

    // Without the voter, only serializable reads succeed.
    voter.signal(Signal::STOP);
    let serializable = RangeRequest { serializable: true, ..get("key") };
    assert_eq!(reader.range(serializable).await.unwrap().into_inner().count, 1);
    let mut impatient = kv(channel(replica.endpoint(), Duration::from_secs(1)));
    impatient.range(get("key")).await.unwrap_err();
}
