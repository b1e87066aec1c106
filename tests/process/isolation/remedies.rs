//! In every API, a refusal names its way out, and is logged once however often it is repeated.

use std::time::Duration;

use quorate_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{
    CompactionRequest, Compare, RangeRequest, RequestOp, TxnRequest,
};
use quorate_zookeeper::Code;
use serde_json::{Value, json};
use support::client::{channel, get, kv, put};
use support::dynamodb::{DynamoDb, table};
use support::redis::Redis;
use support::server::{Server, program_under_test};
use support::zookeeper::{ZooKeeper, address, create, set_data};

const TIMEOUT: Duration = Duration::from_secs(60);
const TIME_FLAG: &str = "--quorate-command-time-limit";

fn start(flag: &str) -> Server {
    let flags = [
        "--quorate-redis-urls=redis://127.0.0.1:0",
        "--quorate-zookeeper-urls=zookeeper://127.0.0.1:0",
        "--quorate-dynamodb-urls=http://127.0.0.1:0",
        flag,
    ];
    Server::start_alone_with(&program_under_test(), &flags)
}

/// Checks that for each pair exactly one line has the first text, and that it has the second one, too.
async fn assert_logged_once(member: &Server, expected: &[(&str, &str)]) {
    // Lines arrive in order, so all earlier ones precede this one.
    assert_eq!(Redis::to(member).await.call("config set activedefrag yes").await, "+OK");
    member.until_line("CONFIG SET activedefrag", TIMEOUT).await;
    for (cause, remedy) in expected {
        let lines = member.lines(cause);
        assert!(matches!(&lines[..], [line] if line.contains(remedy)), "{cause}: {lines:#?}");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn redis_names_the_time_limit() {
    let member = start("--quorate-command-time-limit=100ms");
    let mut redis = Redis::to(&member).await;
    let endless = "eval \"while true do redis.call('incr', 'n') end\" 0";
    for _ in 0..2 {
        let reply = redis.call(endless).await;
        let released = "-ERR the script takes too many steps, and its changes were undone";
        assert!(reply.starts_with(released) && reply.contains(TIME_FLAG), "{reply}");
    }
    redis.call("multi").await;
    redis.call(endless).await;
    let reply = redis.call("exec").await;
    assert!(reply.contains("too many steps") && reply.matches(TIME_FLAG).count() == 1, "{reply}");
    assert_logged_once(&member, &[("takes too many steps", TIME_FLAG)]).await;
}

/// A script can store an error that it has caught, so that text must be the same in all releases.
#[tokio::test]
async fn redis_names_the_memory_limit_but_not_to_scripts() {
    let member = start("--quorate-command-time-limit=3s");
    let mut redis = Redis::to(&member).await;
    redis.call(&format!("set large {}", "x".repeat(10_000))).await;
    assert_eq!(redis.call("config set maxmemory 1kb").await, "+OK");
    let released = "OOM command not allowed when used memory > 'maxmemory'.";
    let reply = redis.call("set a 1").await;
    assert!(reply.starts_with(&format!("-{released} Delete keys")), "{reply}");
    let caught = redis.call("eval \"return redis.pcall('set', 'a', 1).err\" 0").await;
    assert!(caught.ends_with(released), "{caught}");
    redis.call("eval \"return redis.error_reply('OOM secret needs too much memory')\" 0").await;
    assert_logged_once(&member, &[("command not allowed", "raise maxmemory")]).await;
    assert_eq!(member.line("secret needs"), None);
}

#[tokio::test]
async fn redis_settings_without_effect_are_accepted_and_name_their_flag() {
    let member = start("--quorate-command-time-limit=3s");
    let mut redis = Redis::to(&member).await;
    for _ in 0..2 {
        assert_eq!(redis.call("config set timeout 0 BUSY-REPLY-THRESHOLD 20000").await, "+OK");
    }
    assert!(redis.call("config set save 1 maxclients never").await.starts_with("-ERR"));
    redis.call("multi").await;
    redis.call("config set lua-time-limit 20000").await;
    redis.call("exec").await;
    let expected = [("SET busy-reply-threshold", TIME_FLAG), ("SET lua-time-limit", TIME_FLAG)];
    assert_logged_once(&member, &expected).await;
    assert_eq!([member.line("SET timeout"), member.line("SET save")], [None, None]);
}

#[tokio::test]
async fn etcd_names_the_time_limit_and_keeps_etcds_texts() {
    let member = start("--quorate-command-time-limit=100ms");
    let mut kv = kv(channel(member.endpoint(), TIMEOUT));
    let put =
        |key: usize| RequestOp { request: Some(Request::RequestPut(put(format!("k{key}"), ""))) };
    for first in (0..5000).step_by(100) {
        let success = (first..first + 100).map(put).collect();
        kv.txn(TxnRequest { success, ..TxnRequest::default() }).await.unwrap();
    }
    kv.compact(CompactionRequest { revision: 10, physical: false }).await.unwrap();
    let differs = Compare {
        key: "k".into(),
        range_end: "l".into(),
        result: CompareResult::NotEqual.into(),
        target: CompareTarget::Value.into(),
        target_union: Some(TargetUnion::Value("x".into())),
    };
    let scans = TxnRequest { compare: vec![differs; 128], success: vec![put(0)], failure: vec![] };
    for _ in 0..2 {
        let refusal = kv.txn(scans.clone()).await.unwrap_err();
        let text = refusal.message();
        assert!(text.starts_with("the transaction scans") && text.contains(TIME_FLAG), "{text}");
        let refusal = kv.range(RangeRequest { revision: 2, ..get("k0") }).await.unwrap_err();
        assert_eq!(refusal.message(), "etcdserver: mvcc: required revision has been compacted");
    }
    let expected =
        [("the transaction scans", TIME_FLAG), ("been compacted", "--auto-compaction-retention")];
    assert_logged_once(&member, &expected).await;
}

#[tokio::test]
async fn zookeeper_logs_its_quota() {
    let member = start("--quorate-zookeeper-quota-bytes=100000");
    let mut client = ZooKeeper::open(&address(&member).await).await;
    client.call(create("/a", 0)).await.unwrap();
    for _ in 0..2 {
        assert_eq!(client.call(set_data("/a", &vec![0; 200_000])).await, Err(Code::QuotaExceeded));
    }
    assert_logged_once(&member, &[("QUOTAEXCEEDED", "--quorate-zookeeper-quota-bytes")]).await;
}

#[tokio::test]
async fn dynamodb_names_its_memory_limit() {
    let flag = "--quorate-dynamodb-memory-bytes";
    let member = start(&format!("{flag}=100000"));
    let mut client = DynamoDb::to(&member).await;
    client.call("CreateTable", &table("items")).await.unwrap();
    let mut refusals = Vec::new();
    for id in 0..100 {
        let item = json!({"id": {"S": id.to_string()}, "text": {"S": "x".repeat(50_000)}});
        let request = json!({"TableName": "items", "Item": item}).to_string();
        let response = client.send("PutItem", request.as_bytes(), "").await.unwrap();
        if response.status != 200 {
            refusals.push(serde_json::from_slice::<Value>(&response.body).unwrap());
        }
    }
    assert!(refusals.len() > 1);
    let text = refusals[0]["message"].as_str().unwrap();
    assert!(
        text.starts_with("Collection size exceeded: the tables") && text.contains(flag),
        "{text}"
    );
    assert_logged_once(&member, &[("reached their memory limit", flag)]).await;
}
