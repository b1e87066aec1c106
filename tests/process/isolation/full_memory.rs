//! A member's data must not outgrow its memory, even if the configured limits of the data models would allow more data.

use std::time::Duration;

use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{RequestOp, TxnRequest};
use support::client::{channel, get, kv, put};
use support::redis::Redis;
use support::server::{Launch, Server, program_under_test, with_memory};
use tonic::Code;

const MEMORY_MIB: u64 = 384;
const TIMEOUT: Duration = Duration::from_secs(120);

/// Regression: members ran out of memory while applying writes that did not fit, and again at every restart.
#[tokio::test]
#[ignore = "slow"]
async fn writes_beyond_the_memory_are_refused_until_data_is_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let flags = ["--quorate-redis-urls=redis://127.0.0.1:0"];
    let mut member = Server::launch(Launch {
        within: with_memory(MEMORY_MIB),
        ..Launch::alone(&program_under_test(), &dir.path().join("data"), &flags)
            .with_default_segments()
    });
    member.until_ready().await;
    let mut redis = Redis::to(&member).await;
    let value = vec![b'x'; 1 << 20];

    let mut kv = kv(channel(member.endpoint(), TIMEOUT));
    kv.put(put("large", value.clone())).await.unwrap();
    let operations = vec![Request::RequestRange(get("large")); 127];
    let operations = operations.into_iter().chain([Request::RequestPut(put("small", "1"))]);
    let success = operations.map(|it| RequestOp { request: Some(it) }).collect();
    let status = kv.txn(TxnRequest { success, ..TxnRequest::default() }).await.unwrap_err();
    assert!(
        status.code() == Code::ResourceExhausted && status.message().contains("was executed"),
        "{status}"
    );
    assert_eq!(kv.range(get("small")).await.unwrap().into_inner().count, 1);

    let script = b"for i = 1, 500 do redis.call('set', i, ARGV[1]) end";
    let reply = redis.call_bytes(&[b"eval", script, b"0", &value]).await.unwrap();
    assert!(reply.starts_with("-OOM the script needs too much memory"), "{reply}");

    let mut set = async |key: u64| {
        redis.call_bytes(&[b"set", key.to_string().as_bytes(), &value]).await.unwrap()
    };
    let mut stored = 0;
    let refusal = loop {
        assert!(stored < MEMORY_MIB, "no write is refused");
        match set(stored).await {
            reply if reply == "+OK" => stored += 1,
            refusal => break refusal,
        }
    };
    assert!(refusal.starts_with("-OOM "), "{refusal}");
    assert_eq!(redis.call("set lock me nx").await, "+OK");
    assert_eq!(redis.call("flushall").await, "+OK");
    let recovered =
        async { while redis.call_bytes(&[b"set", b"k", &value]).await.unwrap() != "+OK" {} };
    tokio::time::timeout(TIMEOUT, recovered).await.expect("the memory is returned");
    assert!(
        member.memory_bytes("VmHWM").unwrap() < (MEMORY_MIB << 20) + (128 << 20),
        "with the program's own pages"
    );
}
