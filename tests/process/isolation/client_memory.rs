//! Accounting of client memory on a real member: no client of any API can exhaust the memory or the connections, and
//! small clients are served meanwhile.

use std::ffi::OsString;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use prost::Message;
use quorate_proto::etcdserverpb::request_op::Request as Operation;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{RangeRequest, RequestOp, TxnRequest, WatchRequest};
use quorate_zookeeper::{Read, Request};
use serde_json::{Value, json};
use support::client::{channel, get, kv, metric, put};
use support::ctl::ctl;
use support::dynamodb::{self, DynamoDb};
use support::redis::{self, Redis};
use support::server::{Launch, MemberAddresses, Server, program_under_test};
use support::wait::until_true;
use support::watch::{self, Watch};
use support::zookeeper::{self, ZooKeeper, create, exists, get_data, set_data};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const TIMEOUT: Duration = Duration::from_secs(60);
const MIB: usize = 1024 * 1024;

const FLAGS: [&str; 5] = [
    "--quorate-client-memory-bytes=33554432",
    "--quorate-serving-threads=2",
    "--quorate-redis-urls=redis://127.0.0.1:0",
    "--quorate-zookeeper-urls=zookeeper://127.0.0.1:0",
    "--quorate-dynamodb-urls=http://127.0.0.1:0",
];

/// The number of requests for 8 MB whose responses are not read.
const UNREAD: usize = 50;

const WAITS: &str = "quorate_client_memory_waits_total";
const EVICTED: &str = "quorate_clients_evicted_total";

fn start() -> Server {
    Server::start_alone_with(&program_under_test(), &FLAGS)
}

async fn until_metric(member: &Server, name: &str, is_reached: impl Fn(usize) -> bool) {
    let value = async || metric(member.endpoint(), name).await as usize;
    until_true(&format!("{name} is right"), async || is_reached(value().await)).await;
}

/// One small client of each API.
struct SmallClients {
    endpoint: String,
    redis: Redis,
    zookeeper: ZooKeeper,
    dynamodb: DynamoDb,
}

impl SmallClients {
    async fn of(member: &Server) -> SmallClients {
        let at = zookeeper::address(member).await;
        let mut clients = SmallClients {
            endpoint: member.endpoint().to_owned(),
            redis: Redis::to(member).await,
            zookeeper: ZooKeeper::connect(&at, &zookeeper::new_session(40_000)).await.unwrap(),
            dynamodb: DynamoDb::to(member).await,
        };
        clients.assert_served().await;
        clients
    }

    async fn assert_served(&mut self) {
        kv(channel(&self.endpoint, TIMEOUT)).put(put("small", "")).await.unwrap();
        assert_eq!(self.redis.call("set small 1").await, "+OK");
        self.zookeeper.call(exists("/", false)).await.unwrap();
        self.dynamodb.call("ListTables", &json!({})).await.unwrap();
    }
}

/// Checks that memory stays bounded while the future `requests` sends requests for 400 MB of responses, and reads none
/// of the responses. `smaller` is a request that competes for the same memory, and must still complete.
async fn assert_bounded<T>(
    member: &Server,
    requests: impl Future<Output = T>,
    smaller: impl Future<Output = ()>,
) {
    let mut small = SmallClients::of(member).await;
    let before = member.memory_bytes("VmHWM").unwrap();
    let _connections = requests.await;
    until_metric(member, WAITS, |waits| waits >= UNREAD - 3).await;
    small.assert_served().await;
    smaller.await;
    until_metric(member, EVICTED, |evicted| evicted > 0).await;
    small.assert_served().await;
    let grown_mib = (member.memory_bytes("VmHWM").unwrap() - before) >> 20;
    assert!(grown_mib < 200, "the member has grown by {grown_mib} MiB");
}

/// Sends `request` on `count` connections.
async fn send_unread(address: &str, request: &[u8], count: usize) -> Vec<TcpStream> {
    let mut streams = Vec::new();
    for _ in 0..count {
        let mut stream = TcpStream::connect(address.trim_start_matches("http://")).await.unwrap();
        stream.write_all(request).await.unwrap();
        streams.push(stream);
    }
    streams
}

fn http_post(path: &str, fields: &str, body: &Value) -> Vec<u8> {
    let body = body.to_string();
    let length = body.len();
    format!(
        "POST {path} HTTP/1.1\r\nhost: 127.0.0.1\r\n{fields}content-length: {length}\r\n\r\n{body}"
    )
    .into()
}

/// The start of an HTTP/2 connection with `count` gRPC calls of `method`.
fn grpc_calls(method: &str, message: &impl Message, count: usize) -> Vec<u8> {
    let frame = |kind: u8, flags: u8, stream: usize, payload: &[u8]| {
        let [length, stream] = [payload.len(), stream].map(|it| u32::try_from(it).unwrap());
        [&length.to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
    };
    // A field whose name has this index in HPACK's static table.
    let field = |name: &[u8], value: &str| [name, &[value.len() as u8], value.as_bytes()].concat();
    let path =
        if method.contains('.') { format!("/{method}") } else { format!("/etcdserverpb.{method}") };
    let fields = [
        vec![0x83, 0x86],
        field(&[4], &path),
        field(&[1], "127.0.0.1"),
        field(&[15, 16], "application/grpc"),
    ];
    let length = u32::try_from(message.encoded_len()).unwrap().to_be_bytes();
    let message = [&[0][..], &length, &message.encode_to_vec()].concat();
    let mut out = [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(), frame(4, 0, 0, &[])].concat();
    for stream in (1..).step_by(2).take(count) {
        out.extend([frame(1, 4, stream, &fields.concat()), frame(0, 1, stream, &message)].concat());
    }
    out
}

/// Starts a member with 8 MB of keys, and returns a request for all of them.
async fn start_with_keys() -> (Server, RangeRequest) {
    let member = start();
    let mut kv = kv(channel(member.endpoint(), TIMEOUT));
    for number in 0..8 {
        kv.put(put(format!("k{number}"), vec![7; 1_000_000])).await.unwrap();
    }
    (member, RangeRequest { range_end: "l".into(), ..get("k") })
}

async fn read_one_key(member: &Server) {
    let found = kv(channel(member.endpoint(), TIMEOUT)).range(get("k0")).await.unwrap();
    assert_eq!(found.into_inner().kvs[0].value.len(), 1_000_000);
}

#[tokio::test]
async fn copies_of_the_state_wait_for_memory() {
    let (member, _) = start_with_keys().await;
    for method in ["Maintenance/Snapshot", "quorate.operate.Operate/ReadState"] {
        let before = metric(member.endpoint(), WAITS).await as usize;
        let _unread = send_unread(member.endpoint(), &grpc_calls(method, &(), UNREAD), 1).await;
        until_metric(&member, WAITS, |waits| waits >= before + UNREAD - 3).await;
    }
    read_one_key(&member).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn console_searches_are_bounded() {
    let member = start();
    let mut kv = kv(channel(member.endpoint(), TIMEOUT));
    // These keys take several steps, so that the searches overlap.
    for number in 0..8 {
        kv.put(put(format!("k{number}{}", "x".repeat(100_000)), "")).await.unwrap();
    }
    let search = json!({"key": "AA==", "range_end": "AA==", "search": "k*".repeat(30_000)});
    let request =
        http_post("/console/api/etcd/keys", "content-type: application/json\r\n", &search);
    let before = member.memory_bytes("VmHWM").unwrap();
    for mut stream in send_unread(member.endpoint(), &request, UNREAD).await {
        let mut status = [0; 12];
        tokio::time::timeout(TIMEOUT, stream.read_exact(&mut status)).await.unwrap().unwrap();
        assert_eq!(&status, b"HTTP/1.1 200");
    }
    let grown_mib = (member.memory_bytes("VmHWM").unwrap() - before) >> 20;
    assert!(grown_mib < 80, "the member has grown by {grown_mib} MiB");
}

#[tokio::test]
#[ignore = "slow"]
async fn unread_ranges_are_bounded() {
    let (member, all) = start_with_keys().await;
    let calls = grpc_calls("KV/Range", &all, 10);
    let requests = send_unread(member.endpoint(), &calls, UNREAD / 10);
    assert_bounded(&member, requests, read_one_key(&member)).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn unread_txns_are_bounded() {
    let (member, _) = start_with_keys().await;
    let read = RequestOp { request: Some(Operation::RequestRange(get("k0"))) };
    let calls =
        grpc_calls("KV/Txn", &TxnRequest { success: vec![read; 8], ..Default::default() }, 1);
    let requests = send_unread(member.endpoint(), &calls, UNREAD);
    assert_bounded(&member, requests, read_one_key(&member)).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn unread_json_is_bounded() {
    let (member, _) = start_with_keys().await;
    let request = http_post("/v3/kv/range", "", &json!({"key": "aw==", "range_end": "bA=="}));
    let requests = send_unread(member.endpoint(), &request, UNREAD);
    assert_bounded(&member, requests, read_one_key(&member)).await;
}

#[tokio::test]
async fn unread_redis_replies_are_bounded() {
    let member = start();
    let mut client = Redis::to(&member).await;
    client.call_bytes(&[b"set", b"k", &vec![b'x'; 1_000_000]]).await.unwrap();
    let at = redis::address(&member).await;
    let requests = async {
        // Half of the clients write first: reads that are pipelined after a write go through the log.
        let written = send_unread(&at, b"incr n\r\nmget k k k k k k k k\r\n", UNREAD / 2).await;
        (written, send_unread(&at, "get k\r\n".repeat(8).as_bytes(), UNREAD / 2).await)
    };
    let smaller = async { assert_eq!(client.call("get k").await.len(), 1_000_000) };
    assert_bounded(&member, requests, smaller).await;
}

#[tokio::test]
async fn unread_zookeeper_replies_are_bounded() {
    let member = start();
    let at = zookeeper::address(&member).await;
    let mut client = ZooKeeper::connect(&at, &zookeeper::new_session(40_000)).await.unwrap();
    client.call(create("/k", 0)).await.unwrap();
    client.call(set_data("/k", &vec![7; 1_000_000])).await.unwrap();
    let request = async |_| {
        let mut other = ZooKeeper::open(&at).await;
        let reads = vec![Read::GetData { path: "/k", watch: false }; 8];
        other.send(&[Request::Read(Read::Multi(reads))]).await;
        other
    };
    let smaller = async { drop(client.call(get_data("/k", false)).await.unwrap()) };
    assert_bounded(&member, join_all((0..UNREAD).map(request)), smaller).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn unread_dynamodb_responses_are_bounded() {
    let member = start();
    let mut client = DynamoDb::to(&member).await;
    client.call("CreateTable", &dynamodb::table("items")).await.unwrap();
    let keys: Vec<Value> =
        (0..20).map(|number| json!({"id": {"S": format!("{number}")}})).collect();
    for key in &keys {
        let item = json!({"id": key["id"], "text": {"S": "x".repeat(400_000)}});
        client.call("PutItem", &json!({"TableName": "items", "Item": item})).await.unwrap();
    }
    let fields = "content-type: application/x-amz-json-1.0\r\nx-amz-target: DynamoDB_20120810.BatchGetItem\r\n";
    let request = http_post("/", fields, &json!({"RequestItems": {"items": {"Keys": keys}}}));
    let at = dynamodb::address(&member).await;
    let smaller = async {
        let found = client.call("GetItem", &json!({"TableName": "items", "Key": keys[0]})).await;
        assert_eq!(found.unwrap()["Item"]["id"], keys[0]["id"]);
    };
    assert_bounded(&member, send_unread(&at, &request, UNREAD), smaller).await;
}

/// The total size of the responses exceeds the limit, and the largest response exceeds it on its own.
#[tokio::test]
#[ignore = "slow"]
async fn clients_that_read_get_all_responses() {
    let (member, all) = start_with_keys().await;
    let kv = kv(channel(member.endpoint(), TIMEOUT));
    let read = async |_| kv.clone().range(all.clone()).await.unwrap().into_inner().kvs.len();
    assert_eq!(join_all((0..10).map(read)).await, [8; 10]);
    let read = RequestOp { request: Some(Operation::RequestRange(all)) };
    let txn = TxnRequest { success: vec![read; 5], ..Default::default() };
    assert!(kv.clone().txn(txn).await.unwrap().into_inner().encoded_len() > 32 * MIB);
    assert!(metric(member.endpoint(), WAITS).await > 0.0);
    assert_eq!(metric(member.endpoint(), EVICTED).await, 0.0);
    until_metric(&member, "quorate_client_memory_bytes", |bytes| bytes < MIB).await;
}

/// Each client makes the member hold 500 kB more with every request, until the member disconnects that client.
#[tokio::test]
#[ignore = "slow"]
async fn largest_consumer_is_disconnected() {
    const REQUESTS_MAX: usize = 100;
    let member = start();
    let mut small = SmallClients::of(&member).await;
    let padding = "x".repeat(500_000);
    let names = || (0..REQUESTS_MAX).map(|number| format!("/{number}{padding}"));

    let mut client = ZooKeeper::open(&zookeeper::address(&member).await).await;
    let mut all = names();
    while client.try_call(exists(&all.next().expect("watches"), true)).await.is_ok() {}

    for (first, command) in [("ping", "subscribe"), ("ping", "watch"), ("multi", "get")] {
        let mut client = Redis::to(&member).await;
        client.call(first).await;
        let mut all = names();
        while client
            .call_bytes(&[command.as_bytes(), all.next().expect(command).as_bytes()])
            .await
            .is_ok()
        {}
    }

    let mut stream = Watch::open_on(channel(member.endpoint(), TIMEOUT), false);
    let mut all = names();
    loop {
        stream.create(watch::create(&all.next().expect("watchers"), "", 0));
        if stream.try_next().await.is_err() {
            break;
        }
    }

    assert_eq!(metric(member.endpoint(), EVICTED).await, 5.0);
    small.assert_served().await;
    until_metric(&member, "quorate_client_memory_bytes", |bytes| bytes < MIB).await;
}

/// Each stream queues its own copy of past events, which is not shared with other streams.
#[tokio::test]
#[ignore = "slow"]
async fn watch_streams_that_are_not_read_are_bounded() {
    let member = start();
    let mut kv = kv(channel(member.endpoint(), TIMEOUT));
    for number in 0..200 {
        kv.put(put(format!("k{number:03}"), vec![7; 5000])).await.unwrap();
    }
    let create = RequestUnion::CreateRequest(watch::create("k", "l", 1));
    let calls = grpc_calls("Watch/Watch", &WatchRequest { request_union: Some(create) }, 100);
    let _connection = send_unread(member.endpoint(), &calls, 1).await;
    until_metric(&member, EVICTED, |evicted| evicted == 1).await;
    until_metric(&member, "etcd_debugging_mvcc_watcher_total", |watchers| watchers == 0).await;
    kv.put(put("small", "")).await.unwrap();
}

/// An evicted client must be removed from the wait queue of the key on which it is blocked. Otherwise the next client
/// in that queue is never woken.
#[tokio::test]
async fn evicted_client_is_no_longer_blocked() {
    let member = start();
    let mut client = Redis::to(&member).await;
    let mut blocked = Redis::to(&member).await;
    let input = "x".repeat(40 * MIB);
    assert!(blocked.try_call(&format!("blpop queue 0\r\n{input}")).await.is_err());
    let info = client.call("info clients").await;
    assert!(info.contains("blocked_clients:0") && info.contains("total_blocking_keys:0"), "{info}");
    assert_eq!(metric(member.endpoint(), EVICTED).await, 1.0);
}

/// Regression: idle clients of ZooKeeper or DynamoDB took all file descriptors.
#[tokio::test]
#[ignore = "slow"]
async fn idle_clients_leave_file_descriptors_to_other_apis() {
    /// Of 1,000 descriptors, 750 are for connections. DynamoDB clients get half of these.
    const ADMITTED: usize = 375;
    let scratch = tempfile::tempdir().unwrap();
    let mut member = Server::launch(Launch {
        within: ["sh", "-c", "ulimit -n 1000 && exec \"$0\" \"$@\""].map(OsString::from).to_vec(),
        ..Launch::alone(&program_under_test(), scratch.path(), &FLAGS)
    });
    member.wait_until_ready();
    let mut idle = Vec::new();
    let mut refused = 0;
    let at = dynamodb::address(&member).await;
    for _ in 0..400 {
        let mut client = DynamoDb::at(&at);
        refused += usize::from(client.send("ListTables", b"{}", "").await.is_err());
        idle.push(client);
    }
    assert_eq!(refused, 400 - ADMITTED);
    let mut silent = send_unread(&zookeeper::address(&member).await, b"", 120).await;
    let ends: FuturesUnordered<_> = silent.iter_mut().map(|stream| stream.read_u8()).collect();
    assert_eq!(ends.take(20).count().await, 20);
    assert!(
        metric(member.endpoint(), "quorate_clients_refused_total").await as usize >= refused + 20
    );
    assert_eq!(Redis::to(&member).await.call("ping").await, "+PONG");
}

fn http2_frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Begins `count` calls of `Introduce` with 15 KB of headers each, and sends no body. Returns once the member has read
/// them, or has closed the connection.
async fn begin_introductions(address: &str, count: u32) -> TcpStream {
    let [headers, settings, ping] = [1, 4, 6];
    let end_headers = 4;
    let field = |name: &str, value: &str| {
        [&[0, name.len() as u8], name.as_bytes(), &[value.len() as u8], value.as_bytes()].concat()
    };
    let fields = [
        field(":method", "POST"),
        field(":scheme", "http"),
        field(":authority", address),
        field(":path", "/quorate.operate.Membership/Introduce"),
        field("content-type", "application/grpc"),
        field("padding", &"x".repeat(120)).repeat(95),
    ];
    let mut bytes =
        [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &http2_frame(settings, 0, 0, b"")].concat();
    for call in 0..count {
        bytes.extend(http2_frame(headers, end_headers, 2 * call + 1, &fields.concat()));
    }
    bytes.extend(http2_frame(ping, 0, 0, b"all read"));
    let mut socket = TcpStream::connect(address).await.unwrap();
    // Fails if the member has closed the connection.
    socket.write_all(&bytes).await.ok();
    let mut received = Vec::new();
    while memchr::memmem::find(&received, b"all read").is_none()
        && matches!(socket.read_buf(&mut received).await, Ok(1..))
    {}
    socket
}

/// Regression: a member that waited for its cluster had no bound for its clients.
#[tokio::test]
#[ignore = "slow"]
async fn waiting_member_bounds_unfinished_calls() {
    let all = [MemberAddresses::free("a")];
    let flags = [FLAGS[0], "--quorate-self-repair"];
    let mut member = Server::spawn(&program_under_test(), &all[0], &all, &flags);
    member.until_line("this member has no data, and waits", TIMEOUT).await;
    let before = member.memory_bytes("VmHWM").unwrap();
    let address = member.endpoint().trim_start_matches("http://");
    let mut sockets = Vec::new();
    for _ in 0..4 {
        sockets.extend(join_all((0..50).map(|_| begin_introductions(address, 32))).await);
    }
    let grown_mib = (member.memory_bytes("VmHWM").unwrap() - before) >> 20;
    assert!(grown_mib < 64, "the member has grown by {grown_mib} MiB");
    ctl(member.endpoint(), "member init");
    member.until_ready().await;
}
