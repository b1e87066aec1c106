//! A member that differs from the majority stops serving, and the others carry on.
//!
//! With `QUORATE_STRICT=1`, that may take at most two seconds.

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use quorate_proto::etcdserverpb::cluster_client::ClusterClient;
use quorate_proto::etcdserverpb::{CompactionRequest, MemberPromoteRequest, MoveLeaderRequest};
use quorate_proto::quorate::operate::operate_client::OperateClient;
use quorate_proto::quorate::operate::{ReadLogRequest, ReadStateRequest};
use quorate_tasks::clock;
use serde_json::json;
use support::client::{channel, get, http_post, http_request, kv, maintenance, put, revision};
use support::cluster::Cluster;
use support::dynamodb::{self, DynamoDb};
use support::is_strict;
use support::redis::{self, Redis};
use support::server::{DISAGREEMENT, DIVERGED, MemberAddresses, Server};
use support::wait::until_true;
use support::watch::{self, Watch};
use support::zookeeper::{self, ZooKeeper};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::Code;

use super::twins::{Difference, Twins, start_cluster};
use super::volumes::Side;
use super::{TIMEOUT, assert_others_serve, id, kill_all, status_of, until_taken_out};
use crate::cluster::members::{add, join};

/// The member that gets its altered volume.
const WRONG: usize = 2;

/// Starts the two real members, and then the wrong one. Returns once it is taken out.
async fn take_out_follower(twins: &mut Twins, flags: &[&str]) {
    twins.start_first(&[Side::Real, Side::Real], flags).await;
    twins.start_with(WRONG, Side::Altered, flags);
    assert_taken_out_in_time(&twins.cluster.members[WRONG], clock::now()).await;
}

/// Starts the wrong member and one real one, which are no majority that agrees. Makes the wrong member the leader.
async fn let_wrong_member_lead(twins: &mut Twins) {
    twins.start(0, Side::Real);
    twins.start(WRONG, Side::Altered);
    for at in [0, WRONG] {
        twins.cluster.members[at].until_ready().await;
    }
    twins.cluster.make_leader(WRONG).await;
    twins.assert_serves(WRONG, Side::Altered).await;
}

/// Starts the remaining real member. Returns once the wrong one is taken out.
async fn complete_majority(twins: &mut Twins) {
    twins.start(1, Side::Real);
    assert_taken_out_in_time(&twins.cluster.members[WRONG], clock::now()).await;
    twins.cluster.members[1].until_ready().await;
}

/// `began` is when the last of the three members was started, so the limit includes its start.
pub(super) async fn assert_taken_out_in_time(member: &Server, began: Instant) {
    until_taken_out(member).await;
    let took = clock::now() - began;
    eprintln!("the member was taken out after {took:?}");
    assert!(!is_strict() || took < Duration::from_secs(2), "{took:?}");
}

/// Checks that `member` refuses everything but its status, with errors on which clients move on.
pub(super) async fn assert_serves_nothing(member: &Server) {
    let endpoint = member.endpoint();
    let channel = channel(endpoint, TIMEOUT);
    let mut operate = OperateClient::new(channel.clone());
    for refusal in [
        kv(channel.clone()).range(get("k")).await.err(),
        kv(channel).put(put("k", "v")).await.err(),
        Watch::open(endpoint).try_next().await.err(),
        // A continuous backup uses these two.
        operate.read_state(ReadStateRequest::default()).await.err(),
        operate.read_log(ReadLogRequest::default()).await.err(),
    ] {
        let refusal = refusal.expect("the call is refused");
        assert_eq!(refusal.code(), Code::Unavailable, "{refusal}");
        assert!(refusal.message().contains(DIVERGED), "{refusal}");
    }
    let read = r#"{"key":"aw==","serializable":true}"#;
    let txn = format!(r#"{{"success":[{{"request_range":{read}}}]}}"#);
    for (path, body) in [
        ("kv/range", read),
        ("kv/txn", txn.as_str()),
        ("lease/leases", "{}"),
        ("auth/user/list", "{}"),
        ("history/list", "{}"),
        ("maintenance/hashkv", "{}"),
        ("maintenance/snapshot", "{}"),
    ] {
        let (_, response) = http_post(endpoint, &format!("/v3/{path}"), body).await;
        assert!(response.contains(DIVERGED), "{path}: {response}");
    }
    for path in ["/readyz", "/readyz?exclude=data_corruption", "/health"] {
        let (head, body) = http_request(endpoint, "GET", path, "").await;
        assert!(head.starts_with("HTTP/1.1 503"), "{path}: {head}\n{body}");
    }
    let errors = status_of(member).await.errors;
    assert!(errors.iter().any(|error| error.contains(DIVERGED)), "{errors:?}");
}

async fn assert_refuses_leadership(cluster: &Cluster) {
    let leader = &cluster.members[cluster.leader().await];
    let request = MoveLeaderRequest { target_id: id(&cluster.members[WRONG]).await };
    let refusal = maintenance(channel(leader.endpoint(), TIMEOUT)).move_leader(request).await;
    assert_eq!(refusal.unwrap_err().code(), Code::FailedPrecondition);
}

#[tokio::test]
async fn follower_with_other_data_serves_nothing() {
    let mut twins = Twins::new(Difference::Value).await;
    take_out_follower(&mut twins, &[]).await;
    assert_serves_nothing(&twins.cluster.members[WRONG]).await;
    assert_others_serve(&twins.cluster, WRONG).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn leader_with_other_data_drops_its_clients_and_serves_nothing() {
    let mut twins = Twins::new(Difference::Value).await;
    let_wrong_member_lead(&mut twins).await;
    let wrong = &twins.cluster.members[WRONG];
    let mut watch = Watch::open(wrong.endpoint());
    watch.create(watch::create("k", "", 0));
    assert!(watch.next().await.created);
    let mut subscriber = Redis::to(wrong).await;
    subscriber.call("subscribe channel").await;
    let mut session = ZooKeeper::open(&zookeeper::address(wrong).await).await;
    let mut tables = DynamoDb::to(wrong).await;
    tables.call("ListTables", &json!({})).await.unwrap();

    complete_majority(&mut twins).await;
    let wrong = &twins.cluster.members[WRONG];
    timeout(TIMEOUT, watch.try_next()).await.unwrap().expect_err("the watch ends");
    timeout(TIMEOUT, subscriber.read()).await.unwrap().expect_err("the connection ends");
    assert!(session.is_closed().await);
    assert!(tables.send("ListTables", b"{}", "").await.is_err());
    for address in [
        redis::address(wrong).await,
        zookeeper::address(wrong).await,
        dynamodb::address(wrong).await,
    ] {
        let refusal = TcpStream::connect(address).await.unwrap_err();
        assert_eq!(refusal.kind(), ErrorKind::ConnectionRefused);
    }
    assert_serves_nothing(wrong).await;
    assert_others_serve(&twins.cluster, WRONG).await;
    twins.assert_serves(0, Side::Real).await;
}

/// Brings an altered volume into the real cluster, first as a follower and then as the leader.
async fn assert_is_found(difference: Difference) {
    let mut twins = Twins::new(difference).await;
    for is_leader in [false, true] {
        if is_leader {
            let_wrong_member_lead(&mut twins).await;
            complete_majority(&mut twins).await;
        } else {
            take_out_follower(&mut twins, &[]).await;
        }
        assert_serves_nothing(&twins.cluster.members[WRONG]).await;
        assert_others_serve(&twins.cluster, WRONG).await;
        for at in 0..WRONG {
            twins.assert_serves(at, Side::Real).await;
        }
        kill_all(&mut twins.cluster).await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn member_with_another_value_is_taken_out() {
    assert_is_found(Difference::Value).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn member_with_more_revisions_is_taken_out() {
    assert_is_found(Difference::Revisions).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn member_with_another_user_is_taken_out() {
    assert_is_found(Difference::User).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn member_with_another_lease_is_taken_out() {
    assert_is_found(Difference::Lease).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn member_with_another_redis_key_is_taken_out() {
    assert_is_found(Difference::RedisKey).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn member_with_another_znode_is_taken_out() {
    assert_is_found(Difference::Znode).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn member_with_another_item_is_taken_out() {
    assert_is_found(Difference::Item).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn member_that_is_taken_out_votes_but_never_leads() {
    let mut twins = Twins::new(Difference::Value).await;
    take_out_follower(&mut twins, &[]).await;
    let cluster = &mut twins.cluster;
    let mark = cluster.members[WRONG].launched().data_dir.join("member/DIVERGED");
    until_true("the member has recorded the difference", async || mark.exists()).await;
    let leader = cluster.leader().await;
    let report = cluster.members[1 - leader].until_line(DISAGREEMENT, TIMEOUT).await;
    assert!(report.contains("m3 ("), "{report}");
    assert_others_serve(cluster, WRONG).await;
    assert_refuses_leadership(cluster).await;

    cluster.members[1 - leader].kill().await;
    kv(channel(cluster.members[leader].endpoint(), TIMEOUT)).put(put("a", "")).await.unwrap();

    // After a restart, no majority is left that could find the difference again.
    kill_all(cluster).await;
    cluster.members[WRONG].restart();
    until_taken_out(&cluster.members[WRONG]).await;
    assert_serves_nothing(&cluster.members[WRONG]).await;
    cluster.members[leader].restart();
    cluster.members[leader].until_ready().await;
    assert_eq!(cluster.leader().await, leader);
    kv(channel(cluster.members[leader].endpoint(), TIMEOUT)).put(put("b", "")).await.unwrap();
    assert_refuses_leadership(cluster).await;
    assert_serves_nothing(&cluster.members[WRONG]).await;
    twins.assert_serves(leader, Side::Real).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn learner_with_other_data_is_never_promoted() {
    let mut cluster = start_cluster().await;
    let addresses = MemberAddresses::free("learner");
    let id = add(&cluster.members[0], &addresses, true).await.unwrap().id;
    let mut all = cluster.members[0].launched().all.clone();
    all.push(addresses.clone());
    cluster.members.push(join(&addresses, &all));
    cluster.members[3].until_ready().await;
    let mut twins = Twins::of(cluster, Difference::Value).await;
    twins.start_first(&[Side::Real; 3], &[]).await;
    twins.start(3, Side::Altered);

    let learner = &twins.cluster.members[3];
    until_taken_out(learner).await;
    assert_others_serve(&twins.cluster, 3).await;
    let leader = &twins.cluster.members[twins.cluster.leader().await];
    let index = status_of(leader).await.raft_index;
    let has_caught_up = async || status_of(learner).await.raft_applied_index >= index;
    until_true("only its data is in the way of a promotion", has_caught_up).await;
    let mut client = ClusterClient::new(channel(leader.endpoint(), TIMEOUT));
    let refusal = client.member_promote(MemberPromoteRequest { id }).await.unwrap_err();
    assert_eq!(refusal.code(), Code::FailedPrecondition, "{refusal}");
}

#[tokio::test]
#[ignore = "slow"]
async fn corruption_checks_raise_no_alarm_for_a_member_that_is_taken_out() {
    let mut twins = Twins::new(Difference::Value).await;
    let flags = [
        "--corrupt-check-time=100ms",
        "--feature-gates=CompactHashCheck=true,InitialCorruptCheck=true",
        "--compact-hash-check-time=300ms",
    ];
    take_out_follower(&mut twins, &flags).await;
    // Both periodic checks compare alike, but only the one after a compaction logs that it has run.
    let leader = &twins.cluster.members[twins.cluster.leader().await];
    let mut keys = kv(channel(leader.endpoint(), TIMEOUT));
    let revision = revision(&keys.put(put("a", "")).await.unwrap().into_inner().header);
    keys.compact(CompactionRequest { revision, physical: true }).await.unwrap();
    leader.until_line("finished compaction hash check", TIMEOUT).await;
    assert_others_serve(&twins.cluster, WRONG).await;
    assert_eq!(twins.cluster.members[WRONG].ended(), None, "it keeps voting");
}
