//! A share that a single object fills can be loaded within the same memory: at a start, from a snapshot into an empty
//! member (as in a repair) and into a full one, and in a restore.
//!
//! - `fill`: the objects

mod fill;

use std::path::Path;
use std::process::Command;
use std::slice;
use std::time::Duration;

use quorate_proto::etcdserverpb::cluster_client::ClusterClient;
use quorate_proto::etcdserverpb::{DeleteRangeRequest, MemberAddRequest};
use rustix::process::Signal;
use support::client::{channel, http_get, kv, sample, save};
use support::program::{output, quoratectl};
use support::purge::repeat_until_purged;
use support::redis::Redis;
use support::server::{Launch, MemberAddresses, Server, program_under_test, with_memory};

use super::small_cluster::within_memory;

const MEMORY_MIB: u64 = 256;
const TIMEOUT: Duration = Duration::from_secs(600);
const READY: &str = "ready to serve client requests";
const FLAGS: [&str; 6] = [
    "--quorate-redis-urls=redis://127.0.0.1:0",
    "--quorate-zookeeper-urls=zookeeper://127.0.0.1:0",
    "--quorate-dynamodb-urls=http://127.0.0.1:0",
    "--quorate-zookeeper-settings=maxSessionTimeout=3600000",
    "--snapshot-count=20",
    "--snapshot-catchup-entries=10",
];

async fn start(dir: &Path, mib: u64) -> Server {
    let alone = Launch::alone(&program_under_test(), &dir.join("data"), &FLAGS);
    let mut member =
        Server::launch(Launch { within: with_memory(mib), ..alone.with_default_segments() });
    member.until_ready().await;
    member
}

async fn stop(member: &mut Server) {
    member.signal(Signal::TERM);
    member.until_exit(TIMEOUT).await;
}

async fn restart(member: &mut Server, mib: u64) {
    member.restart();
    within_memory(slice::from_ref(member), mib, member.until_line(READY, TIMEOUT)).await;
}

/// Waits until the member has purged its log. Deletions work even if etcd's share is full.
async fn purge(member: &Server) {
    let kv = kv(channel(member.endpoint(), TIMEOUT));
    let delete = || async {
        let request = DeleteRangeRequest { key: "missing".into(), ..Default::default() };
        kv.clone().delete_range(request).await.unwrap()
    };
    repeat_until_purged(member.endpoint(), delete).await;
}

async fn add_learner(leader: &Server, dir: &Path) -> Server {
    let addresses = MemberAddresses::free("learner");
    let request =
        MemberAddRequest { peer_ur_ls: vec![addresses.peer_url.clone()], is_learner: true };
    ClusterClient::new(channel(leader.endpoint(), TIMEOUT)).member_add(request).await.unwrap();
    let flags = [&FLAGS[..], &["--initial-cluster-state=existing"]].concat();
    Server::launch(Launch {
        all: vec![leader.launched().addresses.clone(), addresses.clone()],
        addresses,
        within: with_memory(MEMORY_MIB),
        ..Launch::alone(&program_under_test(), &dir.join("learner"), &flags).with_default_segments()
    })
}

async fn restore(member: &mut Server, dir: &Path) {
    let backup = within_memory(slice::from_ref(member), MEMORY_MIB, save(member.endpoint())).await;
    std::fs::write(dir.join("backup"), backup).unwrap();
    member.kill().await;
    let Launch { addresses: MemberAddresses { name, peer_url, .. }, data_dir, .. } =
        member.launched();
    std::fs::remove_dir_all(data_dir).unwrap();
    let mut command = Command::new(quoratectl());
    command.args(["snapshot", "restore"]).arg(dir.join("backup")).arg("--data-dir").arg(data_dir);
    command.args(["--name", name, "--initial-advertise-peer-urls", peer_url]);
    output(command.arg(format!("--initial-cluster={name}={peer_url}")));
    restart(member, MEMORY_MIB).await;
}

/// The memory that counts against the share of `api`, once the member has measured it.
async fn data_bytes(member: &Server, api: &str) -> f64 {
    let name = format!("quorate_data_memory_bytes{{api=\"{api}\"}}");
    let read = async || sample(&http_get(member.endpoint(), "/metrics").await, &name);
    let measured = async {
        loop {
            if let Some(bytes) = read().await {
                return bytes;
            }
        }
    };
    tokio::time::timeout(TIMEOUT, measured).await.expect("the metric exists")
}

/// Fills the share of `api`, and loads it in every way.
async fn check(api: &str, fill: impl AsyncFnOnce(&Server)) {
    let dir = tempfile::tempdir().unwrap();
    let mut leader = start(dir.path(), MEMORY_MIB).await;
    within_memory(slice::from_ref(&leader), MEMORY_MIB, fill(&leader)).await;
    stop(&mut leader).await;
    restart(&mut leader, MEMORY_MIB).await;
    let bytes = data_bytes(&leader, api).await;
    eprintln!("data: {} MiB", bytes as u64 >> 20);

    purge(&leader).await;
    let learner = add_learner(&leader, dir.path()).await;
    let mut members = [leader, learner];
    within_memory(&members, MEMORY_MIB, members[1].until_line("applied snapshot", TIMEOUT)).await;
    stop(&mut members[1]).await;
    purge(&members[0]).await;
    members[1].restart();
    within_memory(&members, MEMORY_MIB, members[1].until_line("applied snapshot", TIMEOUT)).await;
    members[1].kill().await;

    restore(&mut members[0], dir.path()).await;
    assert_eq!(data_bytes(&members[0], api).await, bytes);
}

/// Fills a queue with jobs of `job_bytes`, and restarts the member.
async fn check_queue(mib: u64, job_bytes: usize) {
    let dir = tempfile::tempdir().unwrap();
    let mut member = start(dir.path(), mib).await;
    fill::redis(&member, "rpush k * #", job_bytes).await;
    let jobs = Redis::to(&member).await.call("llen k").await;
    stop(&mut member).await;
    restart(&mut member, mib).await;
    assert_eq!(Redis::to(&member).await.call("llen k").await, jobs);
}

/// Regression: the largest key was in memory twice at each start.
#[tokio::test]
#[ignore = "slow"]
async fn member_restarts_with_its_share_in_one_queue() {
    check_queue(384, 8000).await;
}

mod long {
    use super::*;

    macro_rules! cases {
        ($($name:ident: $api:literal, $fill:ident($($argument:expr),*);)*) => {$(
            #[tokio::test]
            #[ignore = "slow"]
            async fn $name() {
                check($api, async |member| fill::$fill(member, $($argument),*).await).await;
            }
        )*};
    }

    cases! {
        redis_strings: "redis", redis("append kS #", 60_000);
        redis_list: "redis", redis("rpush k * #", 1000);
        redis_hash: "redis", redis("hset k * N #", 1000);
        redis_expiring_fields: "redis", redis("hsetex k ex 9000 fields COUNT * N #", 100);
        redis_set: "redis", redis("sadd k * #", 100);
        redis_sorted_set: "redis", redis("zadd k * N #", 36);
        redis_stream: "redis", redis("xadd k N f #", 2000);
        redis_pending_entries: "redis", pending_entries();
        zookeeper_children: "zookeeper", znodes(quorate_zookeeper::flag::PERSISTENT);
        zookeeper_ephemerals: "zookeeper", znodes(quorate_zookeeper::flag::EPHEMERAL);
        dynamodb_partition: "dynamodb", partition();
        etcd_keys_of_a_lease: "etcd", leased_keys();
        etcd_versions_of_a_key: "etcd", versions(1);
        etcd_versions_of_few_keys: "etcd", versions(128);
    }

    #[tokio::test]
    #[ignore = "slow"]
    async fn larger_member_restarts_with_its_share_in_one_queue() {
        check_queue(512, 1000).await;
    }

    #[tokio::test]
    #[ignore = "slow"]
    async fn transactions_and_scripts_trim_a_key_that_fills_the_share() {
        for bytes in [36, 1000] {
            let dir = tempfile::tempdir().unwrap();
            let member = start(dir.path(), MEMORY_MIB).await;
            fill::redis(&member, "zadd k * N #", bytes).await;
            let mut redis = Redis::to(&member).await;
            let tenth = redis.call("zcard k").await[1..].parse::<u64>().unwrap() / 10;
            let trims = async {
                redis.call("multi").await;
                redis.call(&format!("zremrangebyrank k 1 {tenth}")).await;
                assert_eq!(redis.try_call("exec").await.unwrap(), format!(":{tenth}"));
                let script = format!("return redis.call('zremrangebyrank', 'k', 1, {})", 8 * tenth);
                let reply = redis.call_bytes(&[b"eval", script.as_bytes(), b"0"]).await;
                assert_eq!(reply.unwrap(), format!(":{}", 8 * tenth));
            };
            within_memory(slice::from_ref(&member), MEMORY_MIB, trims).await;
        }
    }
}
