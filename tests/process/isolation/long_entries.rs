//! Log entries that take a long time to apply, and long reads that hold up the next entries.

use std::cell::Cell;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_tasks::clock;
use support::client::http_get;
use support::cluster::{Cluster, status};
use support::redis::{Redis, address};
use support::server::program_under_test;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const ELECTION_TIMEOUT: Duration = Duration::from_millis(500);

/// Stays below the limit of commands per script at every feature level.
const SCRIPT: &str = "eval \"for i=1,10000 do redis.call('incr','n') end\" 0";

/// The term of each member that responds, and its leader.
async fn terms(cluster: &Cluster) -> Vec<(u64, u64)> {
    let all = join_all(cluster.members.iter().map(|member| status(member.endpoint()))).await;
    all.into_iter().flatten().map(|status| (status.raft_term, status.leader)).collect()
}

/// Starts a transaction and queues enough scripts to run for several election timeouts. Returns the number of scripts.
/// The caller must send EXEC.
async fn queue_scripts(client: &mut Redis) -> usize {
    let begun = clock::now();
    assert_eq!(client.call(SCRIPT).await, "$-1");
    let count = (5 * ELECTION_TIMEOUT).div_duration_f64(clock::now() - begun).ceil() as usize;
    assert_eq!(client.call("multi").await, "+OK");
    for _ in 0..count {
        assert_eq!(client.call(SCRIPT).await, "+QUEUED");
    }
    count
}

/// Regression: applying an entry blocked the raft thread. No member sent or answered heartbeats, and a restart applied
/// the same entry again.
#[tokio::test]
#[ignore = "slow"]
async fn script_may_take_longer_than_the_election_timeout() {
    let timeout = format!("--election-timeout={}", ELECTION_TIMEOUT.as_millis());
    let flags = ["--quorate-redis-urls=redis://127.0.0.1:0", "--heartbeat-interval=50", &timeout];
    let mut cluster = Cluster::start_with(&program_under_test(), 3, &flags);
    let leader = cluster.leader().await;
    let mut client = Redis::to(&cluster.members[leader]).await;
    let count = queue_scripts(&mut client).await;
    let before = terms(&cluster).await;

    let mut rounds = 0;
    {
        let mut scripts = pin!(client.try_call("exec"));
        loop {
            let looks = cluster.members.iter().map(|member| async {
                let health = http_get(member.endpoint(), "/health?serializable=true").await;
                assert!(health.contains("true"), "{health}");
                assert!(http_get(member.endpoint(), "/metrics").await.contains("etcd_server_id"));
            });
            tokio::select! {
                biased;
                answer = &mut scripts => {
                    answer.expect("the connection lives");
                    break;
                }
                _ = join_all(looks) => rounds += 1,
            }
        }
    }
    // Require several rounds of requests, because the first round may complete before the members start to apply the
    // entry.
    assert!(rounds >= 4, "members answer operators meanwhile: {rounds} times in {count} scripts");
    assert_eq!(terms(&cluster).await, before, "no other leader was elected");

    // A killed member applies its last entries again.
    let follower = (leader + 1) % 3;
    cluster.members[follower].kill().await;
    cluster.members[follower].restart();
    cluster.members[follower].until_ready().await;
    let total = format!("{}", (count + 1) * 10_000);
    assert_eq!(Redis::to(&cluster.members[follower]).await.call("get n").await, total);
    assert_eq!(terms(&cluster).await, before, "no other leader was elected");
}

/// A script that exceeds the step budget of one entry.
const SLOW_SCRIPT: &str = "eval \"for i=1,1e7 do end return redis.call('incr','n')\" 0\r\n";

/// Regression: a hundred slow scripts shared an entry, and other clients waited for all of them.
#[tokio::test]
#[ignore = "slow"]
async fn pipelined_scripts_when_slow_get_an_entry_each_and_keep_their_order() {
    const SCRIPTS: u64 = 12;
    let flags = ["--quorate-redis-urls=redis://127.0.0.1:0"];
    let cluster = Cluster::start_with(&program_under_test(), 1, &flags);
    let leader = cluster.leader().await;
    let member = &cluster.members[leader];
    let mut client = Redis::to(member).await;
    let index = async || status(member.endpoint()).await.expect("the member responds").raft_index;
    let before = index().await;
    client.send(&format!("{SLOW_SCRIPT}incr n\r\n").repeat(SCRIPTS as usize)).await;
    for expected in 1..=2 * SCRIPTS {
        assert_eq!(client.read().await.unwrap(), format!(":{expected}"));
    }
    assert!(index().await >= before + SCRIPTS);
}

#[tokio::test]
#[ignore = "slow"]
async fn pipelined_scripts_when_the_client_has_gone_are_given_up() {
    const SCRIPTS: usize = 1000;
    let flags = ["--quorate-redis-urls=redis://127.0.0.1:0"];
    let cluster = Cluster::start_with(&program_under_test(), 1, &flags);
    let leader = cluster.leader().await;
    let member = &cluster.members[leader];
    let mut socket = TcpStream::connect(address(member).await).await.unwrap();
    socket.write_all(SLOW_SCRIPT.repeat(SCRIPTS).as_bytes()).await.unwrap();
    socket.shutdown().await.unwrap();
    let mut replies = String::new();
    socket.read_to_string(&mut replies).await.unwrap();
    let executed = replies.lines().take_while(|reply| reply.starts_with(':')).count();
    assert!(replies.ends_with("the command was not executed\r\n"), "{executed} were executed");
    assert_eq!(Redis::to(member).await.call("incr n").await, format!(":{}", executed + 1));
}

/// Regression: a follower alternated between applying entries and serving long reads. A client that kept reading
/// therefore made the follower fall behind and stall.
#[tokio::test]
#[ignore = "slow"]
async fn follower_keeps_up_during_long_reads() {
    const WRITES: usize = 300;
    const READERS: usize = 4;
    const TEXT_BYTES: usize = 32_000;
    let flags = ["--quorate-redis-urls=redis://127.0.0.1:0"];
    let cluster = Cluster::start_with(&program_under_test(), 3, &flags);
    let leader = cluster.leader().await;
    let follower = &cluster.members[(leader + 1) % 3];
    let mut writer = Redis::to(&cluster.members[leader]).await;
    assert_eq!(writer.call(&format!("set text {}", "x".repeat(TEXT_BYTES))).await, "+OK");
    // Reads after READONLY do not wait for the follower to catch up.
    let stale_client = async || {
        let mut client = Redis::to(follower).await;
        assert_eq!(client.call("strlen text").await, format!(":{TEXT_BYTES}"));
        assert_eq!(client.call("readonly").await, "+OK");
        client
    };
    let mut observer = stale_client().await;
    let mut readers = join_all((0..READERS).map(|_| stale_client())).await;
    let reads = Cell::new(0);
    let read = join_all(readers.iter_mut().map(async |reader| {
        loop {
            // Use no timeout, because the readers wait for each other.
            let length = reader.try_call("lcs text text len").await.unwrap();
            assert_eq!(length, format!(":{TEXT_BYTES}"));
            reads.set(reads.get() + 1);
        }
    }));
    let write = async {
        for _ in 0..WRITES {
            writer.call("incr n").await;
        }
        let last = writer.call("get n").await;
        reads.set(0);
        while observer.call("get n").await != last {}
    };
    tokio::select! {
        _ = read => unreachable!("the readers never stop"),
        () = write => assert!(reads.get() <= 5 * READERS, "it caught up after {reads:?} reads"),
    }
}

/// Large commands are encoded, forwarded and decoded on separate threads.
#[tokio::test]
#[ignore = "slow"]
async fn large_commands_arrive_unchanged_through_every_member() {
    let flags = ["--quorate-redis-urls=redis://127.0.0.1:0"];
    let cluster = Cluster::start_with(&program_under_test(), 3, &flags);
    let leader = cluster.leader().await;
    // Write through the leader twice. Only the second write is encoded in advance. The first is not, because the first
    // Redis command of a term sets the clocks.
    for (at, letter) in [leader, 0, 1, 2].into_iter().zip(b'a'..) {
        let value = vec![letter; 5 << 20];
        let mut writer = Redis::to(&cluster.members[at]).await;
        assert_eq!(writer.call_bytes(&[b"setex", b"k", b"1000", &value]).await.unwrap(), "+OK");
        let mut reader = Redis::to(&cluster.members[(at + 1) % 3]).await;
        assert!(reader.call_for_bytes("get k").await == value, "through member {at}");
        let ttl: u32 = reader.call("ttl k").await[1..].parse().unwrap();
        assert!((900..=1000).contains(&ttl), "{ttl}");
    }
}
