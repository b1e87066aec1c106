//! A member with little memory refuses or evicts, survives, and still grants locks.

use support::redis::Redis;
use support::server::{Launch, Server, program_under_test, with_memory};
use tempfile::TempDir;

const MEMORY_BYTES: u64 = 192 << 20;

async fn start() -> (TempDir, Server, Redis) {
    let dir = tempfile::tempdir().unwrap();
    let flags = ["--quorate-redis-urls=redis://127.0.0.1:0", "--quorate-command-time-limit=3s"];
    let mut member = Server::launch(Launch {
        within: with_memory(MEMORY_BYTES >> 20),
        ..Launch::alone(&program_under_test(), &dir.path().join("data"), &flags)
    });
    member.until_ready().await;
    let redis = Redis::to(&member).await;
    (dir, member, redis)
}

/// Checks that the member has stayed within its memory, and that a lock can be acquired, renewed and released.
async fn assert_usable(member: &Server) {
    let mut redis = Redis::to(member).await;
    assert_eq!(redis.call("set lock me nx px 60000").await, "+OK");
    assert_eq!(redis.call("set lock me ifeq me px 60000").await, "+OK");
    assert_eq!(redis.call("delex lock ifeq me").await, ":1");
    let peak = member.memory_bytes("VmHWM").unwrap() - member.memory_bytes("RssFile").unwrap();
    assert!(peak < MEMORY_BYTES, "{peak}");
}

/// Returns the reply to EXEC.
async fn transaction(redis: &mut Redis, commands: impl Iterator<Item = String>) -> String {
    redis.call("multi").await;
    for command in commands {
        assert_eq!(redis.call(&command).await, "+QUEUED");
    }
    redis.try_call("exec").await.unwrap()
}

/// Regression: both killed every member, and again at each start.
#[tokio::test]
async fn chain_of_copies_and_growing_script_are_undone() {
    let (_dir, member, mut redis) = start().await;
    assert_eq!(redis.call_bytes(&[b"set", b"v0", &vec![b'x'; 4 << 20]]).await.unwrap(), "+OK");
    let reply = transaction(&mut redis, (0..80).map(|at| format!("copy v{at} v{}", at + 1))).await;
    assert!(reply.starts_with("-EXECABORT") && reply.contains("OOM"), "{reply}");
    let reply = redis.call("eval 'local t = {} for i = 1, 1e9 do t[i] = {} end' 0").await;
    assert!(reply.starts_with("-OOM"), "{reply}");
    assert_eq!(redis.call("dbsize").await, ":1");
    assert_usable(&member).await;
}

/// Regression: writes failed instead of evicting, and no client could acquire a lock.
#[tokio::test]
#[ignore = "slow"]
async fn cache_evicts_without_maxmemory() {
    let (_dir, member, mut redis) = start().await;
    redis.call("config set maxmemory-policy allkeys-lru").await;
    let value = "x".repeat(2000);
    for round in 0..500 {
        let set =
            |key| format!("*3\r\n$3\r\nset\r\n$6\r\n{round:03}{key:03}\r\n$2000\r\n{value}\r\n");
        redis.send(&(0..200).map(set).collect::<String>()).await;
        for _ in 0..200 {
            assert_eq!(redis.next().await, "+OK");
        }
    }
    let info = redis.call("info").await;
    let field = |name| info.lines().find_map(|line| line.strip_prefix(name)).unwrap();
    assert!(field("maxmemory:").parse::<u64>().unwrap() < MEMORY_BYTES);
    assert_ne!(field("evicted_keys:"), "0");
    assert_eq!(field("redis_version:"), "7.4.0");
    assert_usable(&member).await;
}

/// Regression: nothing limited the entries that consumer groups never acknowledge.
#[tokio::test]
#[ignore = "slow"]
async fn pending_entries_are_limited() {
    let (_dir, member, mut redis) = start().await;
    redis.call("eval \"for i = 1, 4000 do redis.call('xadd', 's', '*', 'a', i) end\" 0").await;
    for group in 0.. {
        assert!(group < 300, "nothing is refused");
        let created = redis.call(&format!("xgroup create s {group} 0")).await;
        let read = format!(
            "eval \"redis.call('xreadgroup', 'group', {group}, 'c', 'streams', 's', '>')\" 0"
        );
        if created.starts_with("-OOM") || redis.call(&read).await.starts_with("-OOM") {
            break;
        }
    }
    assert_usable(&member).await;
    assert_eq!(redis.call("xgroup destroy s 0").await, ":1");
}

/// Regression: a transaction was charged 10 ms for each search, however many points it visited.
#[tokio::test]
#[ignore = "slow"]
async fn transaction_of_wide_searches_is_undone() {
    let (_dir, member, mut redis) = start().await;
    for round in 0..20 {
        let add =
            format!("for i = 1, 1e4 do redis.call('geoadd', 'g', i / 1e4, 1, '{round}:' .. i) end");
        redis.call(&format!("eval \"{add}\" 0")).await;
    }
    let search = "geosearch g fromlonlat 0 0 byradius 500 km asc count 1";
    let commands = ["incr n"].into_iter().chain([search; 48]).map(str::to_owned);
    let reply = transaction(&mut redis, commands).await;
    assert!(reply.starts_with("-EXECABORT") && reply.contains("too many steps"), "{reply}");
    assert_eq!(redis.call("exists n").await, ":0");
    assert_usable(&member).await;
}

#[tokio::test]
async fn lowest_time_limit_stops_a_long_script_but_no_lock() {
    let dir = tempfile::tempdir().unwrap();
    let flags = ["--quorate-redis-urls=redis://127.0.0.1:0", "--quorate-command-time-limit=100ms"];
    let mut member =
        Server::launch(Launch::alone(&program_under_test(), &dir.path().join("data"), &flags));
    member.until_ready().await;
    let mut redis = Redis::to(&member).await;
    let script =
        |rounds| format!("eval \"for i = 1, {rounds} do end return redis.call('incr', 'n')\" 0");
    let reply = redis.call(&script(40_000_000)).await;
    assert!(reply.contains("too many steps"), "{reply}");
    assert_eq!(redis.call(&script(5_000_000)).await, ":1");
    assert_usable(&member).await;
}
