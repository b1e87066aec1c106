//! Small members stay within their memory, and a cache takes its share of it without any setting but its policy.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_proto::etcdserverpb::LeaseGrantRequest;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::v3electionpb::CampaignRequest;
use quorate_proto::v3electionpb::election_client::ElectionClient;
use quorate_tasks::clock;
use rustix::process::Signal;
use support::client::{channel, kv, metric, put};
use support::purge::write_until_purged;
use support::redis::Redis;
use support::server::{Launch, Server, with_memory};
use support::wait::until_true;
use tonic::transport::Channel;

use super::small_cluster::{SmallCluster, within_memory};

const MEMORY_MIB: u64 = 128;
const TIMEOUT: Duration = Duration::from_secs(120);
const FLAGS: [&str; 3] = [
    "--quorate-redis-urls=redis://127.0.0.1:0",
    "--snapshot-count=20",
    "--snapshot-catchup-entries=10",
];

/// Writes `mib` of new keys. After each MiB, another client wins an election and stores a value.
async fn fill(member: &Server, prefix: &str, mib: u64) {
    let mut redis = Redis::to(member).await;
    assert_eq!(redis.call("config set maxmemory-policy allkeys-lru").await, "+OK");
    let channel = channel(member.endpoint(), TIMEOUT);
    let value = "x".repeat(8192);
    for round in 0..mib {
        let name = format!("{prefix}{round}");
        let set = |number| {
            format!("*3\r\n$3\r\nset\r\n$20\r\n{name:_<16}{number:04}\r\n$8192\r\n{value}\r\n")
        };
        redis.send(&String::from_iter((0..128).map(set))).await;
        for _ in 0..128 {
            assert_eq!(redis.next().await, "+OK", "after {round} MiB");
        }
        elect(&channel, name).await;
        kv(channel.clone()).put(put("setting", &value[..])).await.unwrap();
    }
}

/// Wins the election `name` with a new lease.
async fn elect(channel: &Channel, name: String) {
    let request = LeaseGrantRequest { id: 0, ttl: 600 };
    let lease = LeaseClient::new(channel.clone()).lease_grant(request).await.unwrap().get_ref().id;
    let campaign = CampaignRequest { name: name.into(), lease, value: "me".into() };
    ElectionClient::new(channel.clone()).campaign(campaign).await.unwrap();
}

mod long {
    use super::*;

    #[tokio::test]
    #[ignore = "slow"]
    async fn cache_takes_ten_times_the_memory_while_elections_go_on() {
        let Some(cluster) =
            SmallCluster::start_with(1, 1024, &FLAGS, &with_memory(MEMORY_MIB)).await
        else {
            return;
        };
        within_memory(
            &cluster.members,
            MEMORY_MIB,
            fill(&cluster.members[0], "key", 10 * MEMORY_MIB),
        )
        .await;
    }

    /// Regression: half of these writes were refused, because the others held the memory.
    #[tokio::test]
    #[ignore = "slow"]
    async fn fifty_clients_write_ten_times_the_memory_without_an_error() {
        const MEMORY_MIB: u64 = 256;
        let cluster = SmallCluster::start_with(1, 2048, &FLAGS, &with_memory(MEMORY_MIB)).await;
        let Some(cluster) = cluster else { return };
        let member = &cluster.members[0];
        let policy = Redis::to(member).await.call("config set maxmemory-policy allkeys-lru").await;
        assert_eq!(policy, "+OK");
        let channel = channel(member.endpoint(), TIMEOUT);
        let page = Vec::from_iter((0..200_000).map(|_| fastrand::u8(..)));
        let write = async |client: u64| {
            let mut redis = Redis::to(member).await;
            for round in 0..(10 * (MEMORY_MIB << 20)).div_ceil(50 * page.len() as u64) {
                let key = format!("{client}:{round}");
                let reply = redis.call_bytes(&[b"set", key.as_bytes(), &page]).await;
                assert_eq!(reply.unwrap(), "+OK", "{key}");
                if round % 50 == client {
                    let lock =
                        format!("eval return(redis.call(ARGV[1],KEYS[1],1)) 1 lock{key} set");
                    assert_eq!(redis.call(&lock).await, "+OK");
                    elect(&channel, key).await;
                }
            }
        };
        within_memory(&cluster.members, MEMORY_MIB, join_all((0..50).map(write))).await;
    }

    /// Regression: a write that nearly fitted blocked the queue for as long as it waited for memory.
    #[tokio::test]
    #[ignore = "slow"]
    async fn writes_pass_one_that_is_too_large() {
        let cluster = SmallCluster::start_with(1, 1024, &FLAGS, &with_memory(MEMORY_MIB)).await;
        let Some(cluster) = cluster else { return };
        let set = async |bytes: usize| {
            let mut redis = Redis::to(&cluster.members[0]).await;
            let started_at = clock::now();
            let reply = redis.call_bytes(&[b"set", b"key", &vec![0; bytes]]).await;
            (reply.is_ok_and(|reply| reply == "+OK"), started_at.elapsed())
        };
        let mut slowest_write = Duration::ZERO;
        let ordinary = async {
            loop {
                let (is_stored, took) = set(200_000).await;
                assert!(is_stored);
                slowest_write = slowest_write.max(took);
            }
        };
        // Approach the limit from above, until a write is close enough to wait before it is refused.
        let oversized = async {
            for kib in (1024..32 * 1024).rev().step_by(256) {
                let (is_stored, took) = set(kib * 1024).await;
                assert!(!is_stored, "no write above {kib} KiB has waited");
                if took >= Duration::from_secs(2) {
                    return took;
                }
            }
            panic!("even 1 MiB is refused");
        };
        let wait = tokio::select! { wait = oversized => wait, never = ordinary => never };
        assert!(slowest_write < wait / 2, "a write took {slowest_write:?} of {wait:?}");
    }

    #[tokio::test]
    #[ignore = "slow"]
    async fn full_member_catches_up_by_snapshot_within_its_memory() {
        let Some(mut cluster) =
            SmallCluster::start_with(3, 768, &FLAGS, &with_memory(MEMORY_MIB)).await
        else {
            return;
        };
        fill(&cluster.members[0], "old", MEMORY_MIB / 2).await;
        cluster.members[2].signal(Signal::TERM);
        cluster.members[2].until_exit(TIMEOUT).await;
        fill(&cluster.members[0], "new", MEMORY_MIB).await;
        for member in &cluster.members[..2] {
            write_until_purged(member.endpoint()).await;
        }
        cluster.members[2].restart();
        let installed = cluster.members[2].until_line("applied snapshot", TIMEOUT);
        within_memory(&cluster.members, MEMORY_MIB, installed).await;
        cluster.members[2].until_ready().await;
        let mut redis = Redis::to(&cluster.members[2]).await;
        assert!(redis.call("randomkey").await.contains("___"));
        fill(&cluster.members[2], "last", 1).await;
    }

    #[tokio::test]
    #[ignore = "slow"]
    async fn full_api_keeps_its_reserve_for_locks_while_another_grows() {
        let Some(cluster) =
            SmallCluster::start_with(1, 512, &FLAGS, &with_memory(MEMORY_MIB)).await
        else {
            return;
        };
        let mut redis = Redis::to(&cluster.members[0]).await;
        for bytes in [50_000, 2000] {
            let value = "x".repeat(bytes);
            let mut count = 0;
            while redis.call(&format!("set {bytes}:{count} {value}")).await == "+OK" {
                count += 1;
            }
        }
        let mut kv = kv(channel(cluster.members[0].endpoint(), TIMEOUT));
        for number in 0..400 {
            kv.put(put(format!("{number:03000}"), "")).await.unwrap();
        }
        assert_eq!(redis.call("set lock me nx px 5000").await, "+OK");
    }

    #[tokio::test]
    #[ignore = "slow"]
    async fn large_member_admits_only_what_fits_into_a_small_voter() {
        let Some(mut cluster) = SmallCluster::start_with(3, 768, &FLAGS, &[]).await else { return };
        let small = &mut cluster.members[2];
        small.kill().await;
        *small =
            Server::launch(Launch { within: with_memory(MEMORY_MIB), ..small.launched().clone() });
        small.until_ready().await;
        let mut redis = Redis::to(&cluster.members[0]).await;
        let mut set = async |mib: usize| {
            redis.call_bytes(&[b"set", b"key", &vec![b'x'; mib << 20]]).await.unwrap()
        };
        let writes = async {
            // Each of these ends the leader's streams.
            for _ in 0..20 {
                assert_eq!(set(4).await, "+OK");
            }
            let refusal = set(60).await;
            assert!(refusal.starts_with("-OOM the member is short of memory"), "{refusal}");
        };
        within_memory(&cluster.members[2..], MEMORY_MIB, writes).await;
    }

    /// Regression: the shares grew while the smallest voter was away, so that it could not start again.
    #[tokio::test]
    #[ignore = "slow"]
    async fn small_voter_limits_the_shares_while_it_is_away() {
        let cluster = SmallCluster::start_with(3, 768, &FLAGS[..1], &with_memory(512)).await;
        let Some(mut cluster) = cluster else { return };
        let mut small = cluster.members.pop().unwrap();
        small.kill().await;
        small =
            Server::launch(Launch { within: with_memory(MEMORY_MIB), ..small.launched().clone() });
        small.until_ready().await;
        small.kill().await;
        cluster.restart().await;
        fill(&cluster.members[0], "key", 150).await;
        for member in &cluster.members {
            let share = metric(member.endpoint(), r#"quorate_data_share_bytes{api="redis"}"#).await;
            assert!(share < (MEMORY_MIB << 19) as f64, "{share}");
        }
        small.restart();
        let is_ready = async || small.line("ready to serve").is_some();
        let caught_up = until_true("the small voter has caught up", is_ready);
        within_memory(std::slice::from_ref(&small), MEMORY_MIB, caught_up).await;
    }

    #[tokio::test]
    #[ignore = "slow"]
    async fn reply_that_is_built_in_steps_stays_within_the_memory() {
        let Some(cluster) =
            SmallCluster::start_with(1, 512, &FLAGS, &with_memory(MEMORY_MIB)).await
        else {
            return;
        };
        let mut redis = Redis::to(&cluster.members[0]).await;
        // The read follows a write, so it goes through the log.
        redis.send("hset hash field value\r\nhrandfield hash -4000000 withvalues\r\n").await;
        assert_eq!(redis.next().await, ":1");
        let reply = within_memory(&cluster.members, MEMORY_MIB, redis.next()).await;
        assert!(reply.starts_with("-OOM"), "{reply:.100}");
    }

    #[tokio::test]
    #[ignore = "slow"]
    async fn pop_returns_its_elements_although_their_copy_does_not_fit() {
        let Some(cluster) =
            SmallCluster::start_with(1, 512, &FLAGS, &with_memory(MEMORY_MIB)).await
        else {
            return;
        };
        let mut redis = Redis::to(&cluster.members[0]).await;
        let push = format!("rpush list {}", "x".repeat(40_000));
        let mut count = 0;
        while redis.call(&push).await.starts_with(':') {
            count += 1;
        }
        let reply = within_memory(&cluster.members, MEMORY_MIB, redis.call("lpop list 4000")).await;
        assert!(count > 1000 && reply.len() > count * 40_000, "{count}: {reply:.100}");
    }
}
