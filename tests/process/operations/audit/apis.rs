//! The audit records of each API. The tests also read between the writes, to check that reads leave no record.

use quorate_proto::etcdserverpb::request_op::Request as Operation;
use quorate_proto::etcdserverpb::{Compare, DeleteRangeRequest, RequestOp, TxnRequest};
use quorate_proto::quorate::operate::operate_client::OperateClient;
use quorate_proto::quorate::operate::{CallTablesRequest, CreateAccessKeyRequest};
use quorate_zookeeper::{Request, Write, flag};
use serde_json::{Value, json};
use support::client::{channel, get, kv, put};
use support::ctl::ctl;
use support::dynamodb::{DynamoDb, table};
use support::redis::Redis;
use support::zookeeper::{self, ZooKeeper};

use super::{Audited, DEADLINE, SECRET, enable_auth, post, with_token};

/// The records of [`enable_auth`], followed by `more`.
fn after_enable_auth<const N: usize>(more: [Value; N]) -> Vec<Value> {
    let first = ["UserAdd", "UserGrantRole", "AuthEnable"].map(|it| json!({"operation": it}));
    first.into_iter().chain(more).collect()
}

#[tokio::test]
async fn etcd_writes_are_recorded() {
    let audited = Audited::start();
    let member = &audited.member;
    let mut kv = kv(channel(member.endpoint(), DEADLINE));
    kv.put(put("a", SECRET)).await.unwrap();
    kv.range(get("a")).await.unwrap();
    let op = |request| RequestOp { request: Some(request) };
    let put_op = |key| op(Operation::RequestPut(put(key, SECRET)));
    let nested =
        TxnRequest { compare: vec![], success: vec![put_op("c")], failure: vec![put_op("d")] };
    let txn = TxnRequest {
        // This compare fails, because the key exists.
        compare: vec![Compare { key: "a".into(), ..Compare::default() }],
        success: vec![put_op("b")],
        failure: vec![op(Operation::RequestRange(get("a"))), op(Operation::RequestTxn(nested))],
    };
    kv.txn(txn).await.unwrap();
    let all = DeleteRangeRequest { key: "a".into(), range_end: "z".into(), prev_kv: true };
    kv.delete_range(all).await.unwrap();
    post(member, "", "lease/grant", json!({"ID": 255, "TTL": 600})).await;
    post(member, "", "kv/put", json!({"key": "YQ==", "lease": 254})).await;
    let token = enable_auth(member).await;
    kv.put(with_token(&token, put("e", SECRET))).await.unwrap();
    let key = |key| json!([{"action": "put", "key": key}]);
    let deleted = json!([{"action": "delete", "key": "a", "range_end": "z"}]);
    let mut expected = vec![
        json!({"api": "etcd", "user": "", "operation": "Put", "keys": key("a"), "result": "ok", "revision": 2}),
        json!({"operation": "Txn", "keys": key("c"), "succeeded": false, "revision": 3}),
        json!({"operation": "DeleteRange", "keys": deleted, "deleted": 2, "revision": 4}),
        json!({"operation": "LeaseGrant", "lease": "ff", "ttl": 600}),
        json!({"result": "failed", "error": "etcdserver: requested lease not found", "revision": null}),
    ];
    expected.extend(after_enable_auth([json!({"user": "root", "keys": key("e"), "revision": 5})]));
    audited.assert_writes(&expected).await;
}

#[tokio::test]
async fn messages_are_recorded_as_text() {
    let audited = Audited::start();
    ctl(audited.member.endpoint(), "put a b --message=Größe\n\x1b[2J");
    ctl(audited.member.endpoint(), "del a");
    audited.assert_writes(&[json!({"message": "Größe\n\x1b[2J"}), json!({"message": null})]).await;
    assert!(!std::fs::read_to_string(&audited.path).unwrap().contains('\x1b'));
}

#[tokio::test]
async fn hostile_keys_stay_data_of_bounded_size() {
    let audited = Audited::start();
    let mut kv = kv(channel(audited.member.endpoint(), DEADLINE));
    let hostile = "\"}\n{\"event\":\"stop\"}\r\\\x1b[2J\u{85}\u{2028}\u{202e}\0";
    let long = "€".repeat(100_000);
    for key in [hostile.as_bytes(), b"\xff\x00", long.as_bytes()] {
        kv.put(put(key, SECRET)).await.unwrap();
    }
    let many: String = (0..1000).map(|number| format!(" k{number}")).collect();
    Redis::to(&audited.member).await.call(&format!("DEL{many}")).await;
    let expected = [
        json!({"keys": [{"action": "put", "key": hostile}]}),
        json!({"keys": [{"action": "put", "key_base64": "/wA="}]}),
        json!({"keys": [{"action": "put", "key": "€".repeat(170), "key_bytes": 300_000}]}),
        json!({"operation": "DEL", "keys_omitted": 872}),
    ];
    audited.assert_writes(&expected).await;
    let text = std::fs::read_to_string(&audited.path).unwrap();
    assert!(text.chars().all(|it| matches!(it, ' '..='~' | '\n' | '€')), "{text}");
}

#[tokio::test]
async fn redis_writes_are_recorded() {
    let audited = Audited::start();
    enable_auth(&audited.member).await;
    let mut redis = Redis::to(&audited.member).await;
    let commands = format!(
        "AUTH root {SECRET};SELECT 2;MSET a {SECRET} b {SECRET};GET a;SET a {SECRET} NX;PUBLISH c {SECRET};\
         MULTI;GET a;LPUSH a {SECRET};DEL b;EXEC;EVAL return{{err=ARGV[1]}} 1 k {SECRET};WATCH a"
    );
    for command in commands.split(';') {
        redis.call(command).await;
    }
    let mut other = Redis::to(&audited.member).await;
    for command in [&format!("AUTH root {SECRET}"), "SELECT 2", "FLUSHDB"] {
        other.call(command).await;
    }
    for command in ["MULTI", "INCR n", "EXEC"] {
        redis.call(command).await;
    }
    let keys = json!([{"key": "a"}, {"key": "b"}]);
    let expected = after_enable_auth([
        json!({"api": "redis", "user": "root", "operation": "MSET", "keys": keys, "database": 2, "result": "ok"}),
        json!({"operation": "SET", "null_reply": true}),
        json!({"operation": "LPUSH", "result": "failed", "error": "WRONGTYPE"}),
        json!({"operation": "DEL", "result": "ok"}),
        json!({"operation": "EVAL", "keys": [{"key": "k"}], "result": "failed", "error": "ERR"}),
        json!({"operation": "FLUSHDB", "keys": []}),
        json!({"operation": "INCR", "result": "failed", "error": "a watched key has changed"}),
    ]);
    audited.assert_writes(&expected).await;
}

#[tokio::test]
async fn zookeeper_writes_are_recorded() {
    let audited = Audited::start();
    let mut client = ZooKeeper::open(&zookeeper::address(&audited.member).await).await;
    client.call(zookeeper::create("/a", 0)).await.unwrap();
    let login = format!("alice:{SECRET}");
    client.call(Request::Auth { scheme: "digest", auth: login.as_bytes() }).await.unwrap();
    client.call(zookeeper::set_data("/a", SECRET.as_bytes())).await.unwrap();
    client.call(zookeeper::get_data("/a", false)).await.unwrap();
    client.call(zookeeper::delete("/missing")).await.unwrap_err();
    let Request::Write(create) = zookeeper::create("/a/n", flag::SEQUENTIAL) else {
        unreachable!()
    };
    for version in [1, 7] {
        let multi = Write::Multi(vec![Write::Check { path: "/a", version }, create.clone()]);
        client.call(Request::Write(multi)).await.unwrap();
    }
    client.call(Request::CloseSession).await.unwrap();
    let key = |action, key| json!([{"action": action, "key": key}]);
    let expected = [
        json!({"api": "zookeeper", "user": "", "operation": "create", "keys": key("create", "/a")}),
        json!({"user": "digest:alice", "operation": "setData", "result": "ok"}),
        json!({"operation": "delete", "result": "failed", "error": "NoNode", "zxid": null}),
        json!({"operation": "multi", "keys": key("create", "/a/n0000000000"), "result": "ok"}),
        json!({"operation": "multi", "keys": key("create", "/a/n"), "error": "BadVersion"}),
        json!({"operation": "closeSession", "result": "ok"}),
    ];
    let records = audited.assert_writes(&expected).await;
    assert!(records[0]["zxid"].is_string() && records[0]["zxid"] != records[1]["zxid"]);
    assert_eq!(records[0]["session"].as_str().unwrap(), records[5]["session"]);
}

#[tokio::test]
async fn dynamodb_writes_are_recorded() {
    let audited = Audited::start();
    let token = enable_auth(&audited.member).await;
    let mut operate = OperateClient::new(channel(audited.member.endpoint(), DEADLINE));
    let create = with_token(&token, CreateAccessKeyRequest { user: "root".into() });
    let key = operate.create_access_key(create).await.unwrap().into_inner();
    let mut client = DynamoDb::to(&audited.member).await;
    client.key = Some((key.id, key.secret.clone()));
    let mut jobs = table("jobs");
    let push = |list: &mut Value, element| list.as_array_mut().unwrap().push(element);
    push(&mut jobs["AttributeDefinitions"], json!({"AttributeName": "at", "AttributeType": "N"}));
    push(&mut jobs["KeySchema"], json!({"AttributeName": "at", "KeyType": "RANGE"}));
    client.call("CreateTable", &jobs).await.unwrap();
    let id = |id| json!({"id": {"S": id}, "at": {"N": "7"}});
    let item = json!({"id": {"S": "a"}, "at": {"N": "7"}, "aa": {"S": SECRET.repeat(20_000)}});
    let put = json!({"TableName": "jobs", "Item": item, "ConditionExpression": "attribute_not_exists(id)"});
    client.call("PutItem", &put).await.unwrap();
    client.call("PutItem", &put).await.unwrap_err();
    client.call("GetItem", &json!({"TableName": "jobs", "Key": id("a")})).await.unwrap();
    let writes = json!([{"PutRequest": {"Item": item}}, {"DeleteRequest": {"Key": id("b")}}]);
    client.call("BatchWriteItem", &json!({"RequestItems": {"jobs": writes}})).await.unwrap();
    let arn = "arn:aws:dynamodb:us-east-1:000000000000:table/jobs";
    let writes = json!([{"Delete": {"TableName": arn, "Key": id("a")}}]);
    client.call("TransactWriteItems", &json!({"TransactItems": writes})).await.unwrap();
    let parameters = json!({"TableName": "jobs", "Key": id("c")}).to_string().into();
    let update = CallTablesRequest { operation: "UpdateItem".into(), parameters };
    operate.call_tables(with_token(&token, update)).await.unwrap();
    let item =
        |action, key| json!({"action": action, "table": "jobs", "key": key, "sort_key": "7"});
    let expected = after_enable_auth([
        json!({"operation": "CreateAccessKey", "user-name": "root"}),
        json!({"api": "dynamodb", "user": "root", "operation": "CreateTable", "keys": [{"table": "jobs"}]}),
        json!({"operation": "PutItem", "keys": [item("put", "a")], "result": "ok"}),
        json!({"keys": [item("put", "a")], "result": "failed", "error": "ConditionalCheckFailedException"}),
        json!({"operation": "BatchWriteItem", "keys": [item("put", "a"), item("delete", "b")]}),
        json!({"operation": "TransactWriteItems", "keys": [item("delete", "a")]}),
        json!({"user": "root", "operation": "UpdateItem", "keys": [item("update", "c")]}),
    ]);
    let records = audited.assert_writes(&expected).await;
    assert!(!json!(records).to_string().contains(&key.secret));
}
