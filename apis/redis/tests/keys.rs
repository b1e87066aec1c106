//! Redis clients on real members: no acknowledged write is lost, whichever members fail.
//!
//! `apis/redis/model/tests/redis/differential.rs` compares the commands with a real Redis.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use quorate_tasks::clock;
use support::client::save;
use support::cluster::Cluster;
use support::program::{output, quoratectl};
use support::redis::{Redis, address};
use support::server::{Launch, Server, program_under_test};
use support::skip::oracle;
use tempfile::TempDir;

const TIMEOUT: Duration = Duration::from_secs(30);
const REDIS_URL_FLAG: &str = "--quorate-redis-urls=redis://127.0.0.1:0";

/// Increments a counter through any member, continuously.
struct Counter {
    addresses: Arc<Mutex<Vec<String>>>,
    stops: Arc<AtomicBool>,
    in_doubt: Arc<AtomicU64>,
}

impl Counter {
    async fn run(&self, number: usize) -> Vec<u64> {
        let mut seen = Vec::new();
        let mut turn = number;
        while !self.stops.load(Relaxed) {
            turn += 1;
            let address = {
                let addresses = self.addresses.lock();
                addresses[turn % addresses.len()].clone()
            };
            let Ok(mut client) = Redis::at(&address).await else {
                tokio::time::sleep(Duration::from_millis(20)).await;
                continue;
            };
            while !self.stops.load(Relaxed) {
                match tokio::time::timeout(TIMEOUT, client.try_call("incr counter")).await {
                    Ok(Ok(answer)) if answer.starts_with(':') => {
                        seen.push(answer[1..].parse().unwrap())
                    }
                    // These errors mean that the command was not applied.
                    Ok(Ok(answer))
                        if answer.starts_with("-CLUSTERDOWN")
                            || answer.starts_with("-TRYAGAIN") => {}
                    _ => {
                        self.in_doubt.fetch_add(1, Relaxed);
                        break;
                    }
                }
            }
        }
        seen
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn counter_is_exact_while_members_are_killed() {
    let mut cluster = Cluster::start_with(&program_under_test(), 3, &[REDIS_URL_FLAG]);
    let addresses = join_all(cluster.members.iter().map(address)).await;
    let counter = Counter {
        addresses: Arc::new(Mutex::new(addresses)),
        stops: Arc::default(),
        in_doubt: Arc::default(),
    };
    let killer = async {
        for _ in 0..3 {
            tokio::time::sleep(Duration::from_millis(700)).await;
            let leader = cluster.leader().await;
            cluster.members[leader].kill().await;
            cluster.members[leader].restart();
            cluster.members[leader].until_ready().await;
            let address = address(&cluster.members[leader]).await;
            counter.addresses.lock()[leader] = address;
        }
        counter.stops.store(true, Relaxed);
    };
    let (_, seen) = tokio::join!(killer, join_all((0..8).map(|number| counter.run(number))));
    let all: Vec<u64> = seen.into_iter().flatten().collect();
    let distinct: BTreeSet<u64> = all.iter().copied().collect();
    assert_eq!(distinct.len(), all.len(), "no number is given twice");
    assert!(all.len() > 100, "{} counts", all.len());
    let answered = all.len() as u64;
    let in_doubt = counter.in_doubt.load(Relaxed);
    eprintln!("{answered} counted, {in_doubt} in doubt");
    for member in &cluster.members {
        let value: u64 = Redis::to(member).await.call("get counter").await.parse().unwrap();
        assert!((answered..=answered + in_doubt).contains(&value), "{value} of {answered}");
    }
}

#[tokio::test]
async fn keys_messages_and_blocked_clients_are_shared_by_all_members() {
    let cluster = Cluster::start_with(&program_under_test(), 3, &[REDIS_URL_FLAG]);
    let mut clients = join_all(cluster.members.iter().map(Redis::to)).await;
    // Regression: WAIT blocked forever on a follower. A follower knows only that a majority has the write, not whether
    // all members have it.
    for client in &mut clients {
        assert_eq!(client.call("set key value").await, "+OK");
        let others = client.call("wait 2 0").await;
        assert!([":1", ":2"].contains(&others.as_str()), "{others}");
    }
    let [one, other, third] = &mut clients[..] else { panic!("three members") };
    assert_eq!(one.call("set key value px 300").await, "+OK");
    // Once the key has expired on one member, no other member may return it.
    let deadline = clock::now() + TIMEOUT;
    while other.call("get key").await == "value" {
        assert!(clock::now() < deadline, "a key ends");
    }
    assert_eq!(third.call("get key").await, "$-1");
    assert_eq!(one.call("exists key").await, ":0");

    assert_eq!(one.call("subscribe news").await, "subscribe news :1");
    // Retry: a member misses a message if it does not respond within a second, as may happen on a busy machine.
    while third.call("publish news hello").await != ":1" {
        assert!(clock::now() < deadline, "members reach each other");
    }
    assert_eq!(one.read().await.unwrap(), "message news hello");
    while third.call("pubsub numsub news").await != "news :1" {
        assert!(clock::now() < deadline, "members reach each other");
    }

    let popped = async { other.call("blpop queue 20").await };
    let pushed = async {
        let blocked = |info: &str| info.contains("blocked_clients:1");
        let mut asked = Redis::to(&cluster.members[1]).await;
        while !blocked(&asked.call("info clients").await) {
            assert!(clock::now() < deadline, "the client waits");
        }
        third.call("rpush queue job").await
    };
    assert_eq!(tokio::join!(popped, pushed), ("queue job".to_owned(), ":1".to_owned()));

    one.call("unsubscribe news").await;
    third.call("xadd log 1-1 old entry").await;
    let read = async { other.call("xread block 20000 streams log $").await };
    let added = async {
        let mut asked = Redis::to(&cluster.members[1]).await;
        while !asked.call("info clients").await.contains("blocked_clients:1") {
            assert!(clock::now() < deadline, "the client waits");
        }
        // Regression: the client counted as blocked before `$` was resolved to an id, and so missed this entry.
        third.call("xadd log 2-1 new entry").await;
    };
    let (read, ()) = tokio::join!(read, added);
    assert_eq!(read, "log 2-1 new entry");
}

/// Regression: EXEC ran although another client had created and removed a watched key, so two workers took one job.
#[tokio::test]
#[ignore = "slow"]
async fn exec_notices_a_watched_key_that_came_and_went() {
    let mut cluster = Cluster::start_with(&program_under_test(), 3, &[REDIS_URL_FLAG]);
    let mut watching = Redis::to(&cluster.members[0]).await;
    let mut other = Redis::to(&cluster.members[1]).await;
    watching.call("hello 3").await;
    let exec = async |client: &mut Redis| {
        client.send("multi\r\nrpush active job\r\nexec\r\n").await;
        assert_eq!(client.read().await.unwrap(), "+OK");
        assert_eq!(client.read().await.unwrap(), "+QUEUED");
        client.read().await.unwrap()
    };
    for (create, remove) in [
        ("rpush queue job", "lpop queue"),
        ("set queue job", "del queue"),
        ("set queue job px 1", "exists queue"),
        ("set queue job", "flushall"),
    ] {
        assert_eq!(watching.call("watch queue").await, "+OK");
        other.call(create).await;
        other.call(remove).await;
        let deadline = clock::now() + TIMEOUT;
        while other.call("exists queue").await != ":0" {
            assert!(clock::now() < deadline, "the key expires");
        }
        assert_eq!(exec(&mut watching).await, "_", "{create}");
    }

    // Changes to other keys do not abort EXEC, nor do changes to a key of the same name in another database.
    assert_eq!(watching.call("watch queue").await, "+OK");
    for line in ["set key 1", "del key", "select 1", "set queue 1", "del queue", "select 0"] {
        other.call(line).await;
    }
    assert_eq!(exec(&mut watching).await, ":1");

    // All members must agree whether EXEC runs, even a member that was restarted after the key was removed.
    assert_eq!(watching.call("watch queue").await, "+OK");
    other.call("set queue job").await;
    other.call("del queue").await;
    cluster.members[2].kill().await;
    cluster.members[2].restart();
    cluster.members[2].until_ready().await;
    assert_eq!(exec(&mut watching).await, "_");
    for member in &cluster.members {
        assert_eq!(Redis::to(member).await.call("llen active").await, ":1");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn each_entry_is_delivered_to_one_consumer() {
    let mut cluster = Cluster::start_with(&program_under_test(), 3, &[REDIS_URL_FLAG]);
    let mut adder = Redis::to(&cluster.members[0]).await;
    assert_eq!(adder.call("xgroup create jobs workers $ mkstream").await, "+OK");
    let work = async |at: usize, name: &str| {
        let mut worker = Redis::to(&cluster.members[at]).await;
        let mut got = Vec::new();
        loop {
            let next = format!("xreadgroup group workers {name} count 1 block 0 streams jobs >");
            let answer = worker.call(&next).await;
            let job = answer.rsplit(' ').next().expect("an entry has a value").to_owned();
            if job == "stop" {
                return got;
            }
            got.push(job);
        }
    };
    let add = async {
        for number in 0..20 {
            adder.call(&format!("xadd jobs * do {number}")).await;
        }
        for _ in 0..3 {
            adder.call("xadd jobs * do stop").await;
        }
    };
    let (one, two, three, ()) = tokio::join!(work(0, "a"), work(1, "b"), work(2, "c"), add);
    let done = [one, two, three].concat();
    let each: BTreeSet<String> = (0..20).map(|number| number.to_string()).collect();
    assert_eq!((done.len(), done.into_iter().collect::<BTreeSet<_>>()), (20, each));
    // Pending entries survive a kill of all members.
    for member in &mut cluster.members {
        member.kill().await;
    }
    for member in &mut cluster.members {
        member.restart();
    }
    let mut client = Redis::to(&cluster.members[1]).await;
    let pending = client.call("xpending jobs workers").await;
    assert!(pending.starts_with(":23 "), "{pending}");
    // A client that waits on a group gets an error when the group is destroyed.
    let mut waiting = Redis::to(&cluster.members[2]).await;
    let waits = waiting.call("xreadgroup group workers a block 0 streams jobs >");
    let goes = async {
        // XREADGROUP and XGROUP DESTROY go to different members, so they may be applied in either order. XREADGROUP
        // gets the same error in both cases.
        client.call("xgroup destroy jobs workers").await;
    };
    let (reply, ()) = tokio::join!(waits, goes);
    assert!(reply.starts_with("-NOGROUP"), "{reply}");
}

/// Regression: a write to a sorted set woke only one client, even if that client was waiting for a list. The next
/// client, which was waiting for the sorted set, then waited forever.
#[tokio::test]
async fn clients_that_wait_for_different_types_are_all_served() {
    let member = Server::start_alone_with(&program_under_test(), &[REDIS_URL_FLAG]);
    let mut client = Redis::to(&member).await;
    let mut waiting = join_all((0..3).map(|_| Redis::to(&member))).await;
    let commands = ["blpop other key 0", "bzpopmin key 0", "blmove list text left left 0"];
    for (number, command) in commands.iter().enumerate() {
        waiting[number].send(&format!("{command}\r\n")).await;
        while info(&mut client, "blocked_clients").await != number as u64 + 1 {
            tokio::task::yield_now().await;
        }
    }
    let reply = async |client: &mut Redis| {
        tokio::time::timeout(TIMEOUT, client.read()).await.expect("the client is woken").unwrap()
    };
    client.call("zadd key 1 member").await;
    assert_eq!(reply(&mut waiting[1]).await, "key member 1");
    client.call("rpush key element").await;
    assert_eq!(reply(&mut waiting[0]).await, "key element");
    // BLMOVE fails if its destination is not a list.
    client.call("set text x").await;
    client.call("rpush list element").await;
    assert!(reply(&mut waiting[2]).await.starts_with("-WRONGTYPE"));
}

/// The number after `name` in the output of INFO.
async fn info(client: &mut Redis, name: &str) -> u64 {
    let info = client.call("info").await;
    let line = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    line.unwrap_or_else(|| panic!("{name} in {info}")).parse().unwrap()
}

#[tokio::test]
#[ignore = "slow"]
async fn full_memory_evicts_unread_keys() {
    const BYTES_MAX: u64 = 4 << 20;
    let cluster = Cluster::start_with(&program_under_test(), 3, &[REDIS_URL_FLAG]);
    let mut clients = join_all(cluster.members.iter().map(Redis::to)).await;
    let setting = format!("config set maxmemory {BYTES_MAX} maxmemory-policy allkeys-lru");
    assert_eq!(clients[0].call(&setting).await, "+OK");
    let fill = "for i=1,200 do redis.call('set',KEYS[1]..i,string.rep('x',1000)) end";
    assert_eq!(clients[0].call(&format!("eval \"{fill}\" 1 read:")).await, "$-1");
    for round in 0..25 {
        // The leader's LRU eviction takes the reads on all members into account.
        let reader = &mut clients[round % 3];
        for number in 1..=200 {
            let value = reader.call(&format!("get read:{number}")).await;
            assert_eq!(value.len(), 1000, "round {round}: {number} is read all the time");
        }
        // Add keys, and wait until the leader has evicted enough of them. Poll the member that took the write, because
        // the other members may lag behind.
        assert_eq!(clients[1].call(&format!("eval \"{fill}\" 1 round{round}:")).await, "$-1");
        let has_room =
            async { while info(&mut clients[1], "used_memory").await > BYTES_MAX / 16 * 15 {} };
        tokio::time::timeout(TIMEOUT, has_room).await.expect("the leader makes room");
    }
    for client in &mut clients {
        assert!(info(client, "evicted_keys").await > 1000);
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn keys_survive_a_kill_and_a_backup() {
    let mut member = Server::start_alone_with(&program_under_test(), &[REDIS_URL_FLAG]);
    let mut client = Redis::to(&member).await;
    client.call("set text hello").await;
    for number in 0..300 {
        client.call(&format!("hset large field{number} {number}")).await;
    }
    client.call("zadd ranks 1.5 a 2 b").await;
    client.call("eval \"return redis.call('incr',KEYS[1])\" 1 scripted").await;
    member.kill().await;
    member.restart();
    member.until_ready().await;
    check(&mut Redis::to(&member).await).await;

    let dir = TempDir::new().unwrap();
    let file = dir.path().join("snapshot.db");
    std::fs::write(&file, save(member.endpoint()).await).unwrap();
    if let Some(etcdutl) = oracle("ETCDUTL") {
        // The snapshot contains Redis data, which etcd does not know. etcdutl must ignore that data.
        output(Command::new(etcdutl).args(["snapshot", "status"]).arg(&file));
    }
    let restored = dir.path().join("restored");
    restore(&file, &restored);
    let mut member =
        Server::launch(Launch::alone(&program_under_test(), &restored, &[REDIS_URL_FLAG]));
    member.until_ready().await;
    check(&mut Redis::to(&member).await).await;
}

fn restore(file: &Path, data_dir: &Path) {
    let mut command = Command::new(quoratectl());
    output(command.args(["snapshot", "restore"]).arg(file).arg("--data-dir").arg(data_dir));
}

async fn check(client: &mut Redis) {
    assert_eq!(client.call("get text").await, "hello");
    assert_eq!(client.call("hmget large field0 field299").await, "0 299");
    assert_eq!(client.call("hlen large").await, ":300");
    assert_eq!(client.call("zrange ranks 0 -1 withscores").await, "a 1.5 b 2");
    assert_eq!(client.call("get scripted").await, "1");
    // The digest of the script that has set the last key.
    let script = "script exists 6f5ade10a69975e903c6d07b10ea44c6382381a5";
    assert_eq!(client.call(script).await, ":1");
}
