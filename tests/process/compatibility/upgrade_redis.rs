//! A data directory of release 0.2.0 with users and Redis keys: this release serves all of it, raises the cluster to
//! its own feature level, converts the old values, and still has everything after a restart.
//!
//! If the fixture does not exist, `QUORATE_BLESS=1 QUORATE_TEST_SERVER=PROGRAM` writes it with `PROGRAM`.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::time::Duration;

use quorate_state::level;
use quorate_tasks::clock;
use support::ctl::ctl;
use support::fixtures::{AddedMember, folder, pack, unpack};
use support::redis::Redis;
use support::server::{Launch, MemberAddresses, Server, program_under_test};

const TIMEOUT: Duration = Duration::from_secs(60);

const FLAGS: [&str; 4] = [
    "--quorate-redis-urls=redis://127.0.0.1:0",
    "--quorate-wal-segment-bytes=1048576",
    "--snapshot-count=20",
    "--snapshot-catchup-entries=5",
];

/// The commands whose responses are compared, one per value.
const QUESTIONS: [&str; 12] = [
    "get text",
    "strlen long",
    "getrange long 69990 70010",
    "bitcount long",
    "hgetall hash",
    "lrange list 0 -1",
    "smembers set",
    "zrange scores 0 -1 withscores",
    "xrange stream - +",
    "xpending stream readers",
    "exists timed",
    "get counter",
];

/// The command line of the fixture's member. The member's ID is derived from its peer URL, so that URL must not change.
/// It is never dialed.
pub(crate) fn launch(dir: &Path) -> Launch {
    let peer_url = "http://127.90.9.1:47113".to_owned();
    let addresses = MemberAddresses { peer_url, ..MemberAddresses::free("alone") };
    let mut extra: Vec<String> = FLAGS.map(str::to_owned).into();
    extra.push(AddedMember::listen_flag());
    Launch {
        program: program_under_test(),
        addresses: addresses.clone(),
        all: vec![addresses],
        data_dir: dir.to_owned(),
        extra,
        environment: Vec::new(),
        within: Vec::new(),
    }
}

async fn login(member: &Server) -> Redis {
    let mut client = Redis::to(member).await;
    assert_eq!(client.call("auth root secret").await, "+OK");
    client
}

async fn answers(client: &mut Redis) -> String {
    let mut text = String::new();
    for question in QUESTIONS {
        writeln!(text, "{question}: {}", client.call(question).await).unwrap();
    }
    text
}

/// Writes values of every kind, half of them checkpointed in the storage and half only in the log.
async fn fill(member: &Server) {
    let mut client = Redis::to(member).await;
    client.call("set text hello").await;
    client.call_bytes(&[b"set", b"long", &[b'l'; 70_000]]).await.unwrap();
    for number in 0..300 {
        client.call(&format!("sadd large {number}")).await;
    }
    client.call("hset hash a 1 b 2").await;
    client.call("rpush list one two three").await;
    client.call("sadd set one two").await;
    client.call("zadd scores 1 one 2.5 two").await;
    client.call("xadd stream 1-1 a 1").await;
    client.call("xadd stream 1-2 b 2").await;
    client.call("xgroup create stream readers 0").await;
    client.call("xreadgroup group readers reader count 1 streams stream >").await;
    client.call("set timed x ex 4000000000").await;
    client.call("incrby counter 41").await;
    ctl(member.endpoint(), "put config value");
    ctl(member.endpoint(), "user add root:secret");
    ctl(member.endpoint(), "user grant-role root root");
    ctl(member.endpoint(), "auth enable");
}

/// Waits until the files of the member in `dir` have reached this release's feature level.
pub(crate) async fn until_raised(dir: &Path) {
    let deadline = clock::now() + TIMEOUT;
    let wanted = format!("level {}", level::LATEST);
    while !fs::read_to_string(dir.join("member/IDENTITY")).unwrap().contains(&wanted) {
        assert!(clock::now() < deadline, "the cluster rises to {wanted}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn users_and_redis_keys_of_release_0_2_0_are_preserved() {
    check(&folder().join("release-0.2.0/data.gz"), true).await;
}

/// A development build between 0.2.0 and 0.3.0 wrote this directory, before the meaning of level 2 was final. So its
/// state opens, but a replay of its whole log gives another one.
#[tokio::test]
#[ignore = "slow"]
async fn users_and_redis_keys_of_an_early_level_2_are_preserved() {
    check(&folder().join("format-2/redis.gz"), false).await;
}

async fn check(archive: &Path, adds_member: bool) {
    let text = folder().join("format-2/redis.txt");
    let scratch = tempfile::tempdir().unwrap();
    let dir = scratch.path().join("data");
    if !archive.exists() && std::env::var_os("QUORATE_BLESS").is_some() {
        let mut member = Server::launch(launch(&dir));
        member.until_ready().await;
        fill(&member).await;
        fs::write(&text, answers(&mut login(&member).await).await).unwrap();
        member.kill().await;
        fs::write(archive, pack(&dir)).unwrap();
        return;
    }
    unpack(archive, &dir);
    let expected = fs::read_to_string(text).unwrap();
    let mut member = Server::launch(launch(&dir));
    member.until_ready().await;
    let mut client = login(&member).await;
    assert_eq!(answers(&mut client).await, expected);
    assert_eq!(
        ctl(member.endpoint(), "--user=root:secret get config --print-value-only"),
        "value\n"
    );

    assert_eq!(client.call("hexpire hash 4000000000 fields 1 a").await, ":1");
    until_raised(&dir).await;
    assert_eq!(answers(&mut client).await, expected);
    for (change, answer) in [
        ("incr counter", ":42"),
        ("setrange long 69999 changed", ":70006"),
        ("smove set large two", ":1"),
        ("xdel stream 1-1", ":1"),
        ("set new x", "+OK"),
    ] {
        assert_eq!(client.call(change).await, answer, "{change}");
    }
    let changed = answers(&mut client).await;
    member.kill().await;
    member.restart();
    member.until_ready().await;
    let mut client = login(&member).await;
    assert_eq!(answers(&mut client).await, changed);
    assert_eq!(client.call("scard large").await, ":301");
    assert_eq!(client.call("hpersist hash fields 2 a b").await, ":1 :-1");
    if adds_member {
        let added = AddedMember::start(&member, "--user=root:secret", &FLAGS).await;
        assert_eq!(answers(&mut login(&added.server).await).await, changed);
    }
}
