//! Functions that write to one object until the member refuses more.

use futures_util::future::join_all;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::request_op::Request as Operation;
use quorate_proto::etcdserverpb::{LeaseGrantRequest, PutRequest, RequestOp, TxnRequest};
use quorate_zookeeper::{Code, Create, Request, Response, Write, anyone, op};
use serde_json::json;
use support::client::{channel, kv, put};
use support::dynamodb::DynamoDb;
use support::redis::Redis;
use support::server::Server;
use support::zookeeper::{ZooKeeper, address, new_session};

use super::TIMEOUT;

/// Repeats a command. What follows `*` is repeated `COUNT` times within it. `N` stands for a new number, `#` for that
/// number padded to `bytes`, and `S` for a number that changes before a string gets too long.
pub(super) async fn redis(member: &Server, shape: &str, bytes: usize) {
    let mut redis = Redis::to(member).await;
    let (once, repeated) = shape.split_once(" *").unwrap_or(("", shape));
    let count = if once.is_empty() { 1 } else { 200_000 / (bytes + 100) };
    for first in (1..).step_by(count) {
        let mut words = Vec::from_iter(
            once.split_whitespace().map(|it| it.replace("COUNT", &count.to_string())),
        );
        for number in first..first + count {
            words.extend(repeated.split_whitespace().map(|word| match word {
                "#" => "x".repeat(bytes - 8) + &format!("{number:08}"),
                "N" => number.to_string(),
                _ => word.replace('S', &(number * bytes / 60_000_000).to_string()),
            }));
        }
        let reply = redis.call_bytes(&Vec::from_iter(words.iter().map(String::as_bytes))).await;
        if is_full(&reply.unwrap()) {
            return;
        }
    }
}

fn is_full(reply: &str) -> bool {
    let is_full = reply.starts_with("-OOM command not allowed");
    // Other shortages of memory pass.
    assert!(reply.starts_with("-OOM") || !reply.starts_with('-'), "{reply}");
    is_full
}

/// One stream, whose groups read all entries and acknowledge none.
pub(super) async fn pending_entries(member: &Server) {
    let mut redis = Redis::to(member).await;
    let script = b"for i = 1, 5000 do redis.call('xadd', 'k', i, 'f', 'v') end";
    redis.call_bytes(&[b"eval", script, b"0"]).await.unwrap();
    for group in 0.. {
        if is_full(&redis.call(&format!("xgroup create k {group} 0")).await)
            || is_full(&redis.call(&format!("xreadgroup group {group} me streams k >")).await)
        {
            return;
        }
    }
}

/// Children of the root, from one session.
pub(super) async fn znodes(member: &Server, flags: i32) {
    let mut client =
        ZooKeeper::connect(&address(member).await, &new_session(i32::MAX)).await.unwrap();
    for batch in 0.. {
        let paths = Vec::from_iter((0..500).map(|number| format!("/{batch}-{number}")));
        let writes = paths.iter().map(|path| {
            let acl = anyone(31).to_vec();
            Write::Create(Create {
                op: op::CREATE,
                path,
                data: Some(&[7; 200]),
                acl,
                flags,
                ttl_ms: -1,
            })
        });
        if let Ok(Response::Failed { code, .. }) | Err(code) =
            client.call(Request::Write(Write::Multi(writes.collect()))).await
        {
            return assert_eq!(code, Code::QuotaExceeded);
        }
    }
}

/// One partition of a table that has a stream and an index.
pub(super) async fn partition(member: &Server) {
    let mut client = DynamoDb::to(member).await;
    let keys = |range| json!([{"AttributeName": "p", "KeyType": "HASH"}, {"AttributeName": range, "KeyType": "RANGE"}]);
    let attributes =
        ["p", "r", "i"].map(|name| json!({"AttributeName": name, "AttributeType": "S"}));
    let index = json!({"IndexName": "index", "KeySchema": keys("i"), "Projection": {"ProjectionType": "ALL"}});
    let table = json!({
        "TableName": "table",
        "BillingMode": "PAY_PER_REQUEST",
        "AttributeDefinitions": attributes,
        "KeySchema": keys("r"),
        "GlobalSecondaryIndexes": [index],
        "StreamSpecification": {"StreamEnabled": true, "StreamViewType": "KEYS_ONLY"},
    });
    client.call("CreateTable", &table).await.unwrap();
    for batch in 0.. {
        let puts = Vec::from_iter((0..100).map(|number| {
            let item = json!({"p": {"S": "p"}, "r": {"S": format!("{batch}-{number}")}, "i": {"S": "i".repeat(200)}});
            json!({"Put": {"TableName": "table", "Item": item}})
        }));
        if let Err(error) = client.call("TransactWriteItems", &json!({"TransactItems": puts})).await
        {
            return assert_eq!(error, "ItemCollectionSizeLimitExceededException");
        }
    }
}

/// The keys of one lease.
pub(super) async fn leased_keys(member: &Server) {
    let mut leases = LeaseClient::new(channel(member.endpoint(), TIMEOUT));
    leases.lease_grant(LeaseGrantRequest { id: 7, ttl: 9000 }).await.unwrap();
    etcd(member, 128, |number| PutRequest { lease: 7, ..put(format!("{number:030}"), "") }).await;
}

/// The history of `keys` keys.
pub(super) async fn versions(member: &Server, keys: usize) {
    let write = || etcd(member, keys, |number| put((number % keys).to_string(), ""));
    join_all((0..256 / keys).map(|_| write())).await;
}

/// Repeats transactions of `count` puts.
async fn etcd(member: &Server, count: usize, put: impl Fn(usize) -> PutRequest) {
    let mut kv = kv(channel(member.endpoint(), TIMEOUT));
    for first in (0..).step_by(count) {
        let operation = |number| RequestOp { request: Some(Operation::RequestPut(put(number))) };
        let success = (first..first + count).map(operation).collect();
        if let Err(status) = kv.txn(TxnRequest { success, ..TxnRequest::default() }).await {
            return assert_eq!(status.code(), tonic::Code::ResourceExhausted, "{status}");
        }
    }
}
