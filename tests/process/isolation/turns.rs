//! Connections take turns in the queue of writes and on their worker thread. The tests count the requests that overtake
//! a bystander, because times depend on the machine.

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_zookeeper::{Read, Request};
use support::cluster::Cluster;
use support::redis::Redis;
use support::server::{Server, program_under_test};
use support::zookeeper::{self, ZooKeeper, create, exists};
use tokio::time::timeout;

const DEADLINE: Duration = Duration::from_secs(120);

const FLAGS: [&str; 3] = [
    "--quorate-redis-urls=redis://127.0.0.1:0",
    "--quorate-zookeeper-urls=zookeeper://127.0.0.1:0",
    "--quorate-serving-threads=1",
];

/// Regression: each text of a script got a turn, so the renewal of a lock waited for all 80.
#[tokio::test]
#[ignore = "slow"]
async fn renewal_of_a_lock_passes_the_slow_scripts_of_many_connections() {
    const RENEW: &str = "eval \"if redis.call('get', KEYS[1]) == 'me' then \
        return redis.call('pexpire', KEYS[1], 600000) end\" 1 lock";
    const LOOP: &str = "eval \"for i = 1, 2 do end return 1\" 0";
    let cluster = Cluster::start_with(&program_under_test(), 3, &FLAGS);
    let leader = cluster.leader().await;
    let members = [leader, (leader + 1) % 3].map(|at| &cluster.members[at]);
    let mut holders = join_all(members.map(Redis::to)).await;
    assert_eq!(holders[0].call("set lock me px 600000").await, "+OK");
    let finished = Cell::new(0);
    let slow = join_all((0..80).map(async |number| {
        let mut client = Redis::to(members[number % 2]).await;
        let script = format!("eval \"for i = 1, 5e6 do end return {number}\" 0");
        while client.try_call(&script).await.is_ok() {
            finished.set(finished.get() + 1);
        }
    }));
    let renewals = async {
        while finished.get() < 4 {
            holders[0].call("incr n").await;
        }
        for holder in &mut holders {
            // A script with a loop is not known to be fast until it has run.
            for (script, overtaken_max) in [(RENEW, 4), (LOOP, 16)] {
                let before = finished.get();
                assert_eq!(holder.call(script).await, ":1");
                let overtaken = finished.get() - before;
                assert!(overtaken <= overtaken_max, "{overtaken} scripts ended before {script}");
            }
        }
    };
    tokio::select! {
        _ = slow => panic!("the connections have ended"),
        renewed = timeout(DEADLINE, renewals) => renewed.unwrap(),
    }
}

/// Regression: a pipeline of commands that never wait kept the thread to itself.
#[tokio::test]
async fn redis_pipeline_shares_its_thread() {
    let member = Server::start_alone_with(&program_under_test(), &FLAGS);
    let (mut busy, mut other) = (Redis::to(&member).await, Redis::to(&member).await);
    let infos = "info all\r\n".repeat(1000);
    busy.send(&format!(
        "client reply off\r\nclient setname running\r\n{infos}client setname done\r\n"
    ))
    .await;
    let mut clients = String::new();
    while !clients.contains("name=running") {
        clients = other.call("client list").await;
        assert!(!clients.contains("name=done"), "the pipeline was not interrupted");
    }
}

/// Regression: likewise for ZooKeeper's reads.
#[tokio::test]
#[ignore = "slow"]
async fn zookeeper_pipeline_shares_its_thread() {
    let member = Server::start_alone_with(&program_under_test(), &FLAGS);
    let address = zookeeper::address(&member).await;
    let (mut busy, mut other) = (ZooKeeper::open(&address).await, ZooKeeper::open(&address).await);
    let paths: Vec<String> = (0..5000).map(|number| format!("/{number}")).collect();
    busy.send(&paths.iter().map(|path| create(path, 1)).collect::<Vec<_>>()).await;
    for _ in &paths {
        busy.reply().await.unwrap();
    }
    let mut requests: Vec<_> =
        (0..2000).map(|_| Request::Read(Read::GetEphemerals { prefix: "/none" })).collect();
    requests.push(create("/done", 0));
    busy.send(&requests).await;
    for _ in 0..5 {
        other.ping().await;
    }
    other.call(create("/other", 0)).await.unwrap();
    assert!(other.call(exists("/done", false)).await.is_err(), "the pipeline was not interrupted");
}
