//! A compaction of all history cancels no watcher that keeps up.

use std::time::Duration;

use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, RequestOp, TxnRequest, WatchCreateRequest,
};
use quorate_proto::mvccpb::Event;
use support::client::{channel, kv, put, revision};
use support::server::{Server, program_under_test};
use support::watch::{Watch, create};

const DEADLINE: Duration = Duration::from_secs(30);

/// The next `count` events; panics if a watcher is canceled.
async fn events(watch: &mut Watch, count: usize) -> Vec<Event> {
    let mut events = Vec::new();
    while events.len() < count {
        let response = watch.next().await;
        assert!(!response.canceled, "canceled after {} events: {response:?}", events.len());
        events.extend(response.events);
    }
    events
}

/// A large deletion is published without its events, so all watchers read those events from the storage.
#[tokio::test]
#[ignore = "slow"]
async fn watchers_survive_a_compaction_after_a_large_deletion() {
    const WATCHERS: usize = 2000;
    let server = Server::start_alone_with(&program_under_test(), &["--max-txn-ops=5000"]);
    let mut kv = kv(channel(server.endpoint(), DEADLINE));
    for first in (0..30_000).step_by(5000) {
        let put = |number| Request::RequestPut(put(format!("k{number:05}"), ""));
        let op = |number| RequestOp { request: Some(put(number)) };
        let success = (first..first + 5000).map(op).collect();
        kv.txn(TxnRequest { success, ..TxnRequest::default() }).await.unwrap();
    }
    let mut watch = Watch::open(server.endpoint());
    for _ in 0..WATCHERS {
        watch.create(create("other", "", 0));
        assert!(watch.next().await.created);
    }
    let all = DeleteRangeRequest {
        key: "k".into(),
        range_end: "l".into(),
        ..DeleteRangeRequest::default()
    };
    assert_eq!(kv.delete_range(all).await.unwrap().into_inner().deleted, 30_000);
    let last = revision(&kv.put(put("other", "")).await.unwrap().into_inner().header);
    kv.compact(CompactionRequest { revision: last, physical: false }).await.unwrap();
    events(&mut watch, WATCHERS).await;
}

/// Without a value cache, each previous pair is read from the storage.
#[tokio::test]
#[ignore = "slow"]
async fn watchers_receive_previous_pairs_while_history_is_compacted() {
    const KEYS: usize = 300;
    let flags = ["--quorate-value-cache-bytes=0"];
    let server = Server::start_alone_with(&program_under_test(), &flags);
    let mut client = kv(channel(server.endpoint(), DEADLINE));
    for number in 0..KEYS {
        client.put(put(format!("k{number}"), "old")).await.unwrap();
    }
    let mut watch = Watch::open(server.endpoint());
    watch.create(WatchCreateRequest { prev_kv: true, ..create("k", "l", 0) });
    assert!(watch.next().await.created);
    for number in 0..KEYS {
        let written = client.put(put(format!("k{number}"), "new")).await.unwrap().into_inner();
        let compact = CompactionRequest { revision: revision(&written.header), physical: false };
        client.compact(compact).await.unwrap();
    }
    for event in events(&mut watch, KEYS).await {
        assert_eq!(event.prev_kv.expect("a previous pair").value, "old");
    }
}
