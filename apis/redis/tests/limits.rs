//! What Redis clients cannot do: take unbounded memory, occupy connections, block others, or see hidden channels.

use std::ffi::OsString;
use std::process::Command;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quorate_tasks::clock;
use rustix::process::Signal;
use support::client::{channel, kv, put};
use support::cluster::Cluster;
use support::program::{output, quoratectl};
use support::redis::{Redis, address};
use support::server::{Launch, Server, program_under_test};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const TIMEOUT: Duration = Duration::from_secs(30);
const URLS: &str = "--quorate-redis-urls=redis://127.0.0.1:0";

/// Regression: an inline command that began with a NUL byte blocked the worker thread and filled the memory. A TLS
/// handshake on the plain port is one source of such input.
#[tokio::test]
async fn binary_input_does_not_stop_the_member() {
    let member = Server::start_alone_with(&program_under_test(), &[URLS]);
    let mut client = Redis::to(&member).await;
    client.send("\0\n\0\0\0\r\n\x16\x03\x01\0\x05\r\n").await;
    assert!(client.read().await.unwrap().starts_with("-ERR unknown command"));
    assert_eq!(client.call("ping").await, "+PONG");
}

/// Regression: unread pub/sub messages went to the output buffer, whose limit is much higher than the limit for
/// subscribers.
#[tokio::test]
async fn subscriber_that_reads_nothing_is_disconnected() {
    let member = Server::start_alone_with(&program_under_test(), &[URLS]);
    let mut subscriber = Redis::to(&member).await;
    let mut client = Redis::to(&member).await;
    subscriber.call("subscribe news").await;
    let message = vec![b'x'; 256 << 10];
    let publish: [&[u8]; 3] = [b"publish", b"news", &message];
    let mut count = 0;
    while client.call_bytes(&publish).await.unwrap() == ":1" {
        count += 1;
        // Socket buffers hold some data in addition to the limit of 32 MiB.
        assert!(count < 80 * 4, "80 MiB are unread");
    }
    assert!(count >= 30 * 4, "disconnected after {count} messages");
}

/// Regression: the time to add a subscription grew with the number of existing subscriptions, which blocked the worker
/// thread.
#[tokio::test]
#[ignore = "slow"]
async fn many_subscriptions_take_linear_time() {
    const CHANNELS: usize = 60_000;
    let member = Server::start_alone_with(&program_under_test(), &[URLS]);
    let mut client = Redis::to(&member).await;
    let names: String = (0..CHANNELS).map(|number| format!("$6\r\n{number:06}\r\n")).collect();
    let exchange = async {
        client
            .send(&format!("*{}\r\n$9\r\nsubscribe\r\n{names}unsubscribe\r\n", CHANNELS + 1))
            .await;
        for count in (1..=CHANNELS).chain((0..CHANNELS).rev()) {
            assert!(client.read().await.unwrap().ends_with(&format!(" :{count}")));
        }
    };
    tokio::time::timeout(TIMEOUT, exchange).await.expect("it takes about a second");
}

/// Regression: the subscribers of a paused member missed messages and stayed connected.
#[tokio::test]
async fn subscriber_that_has_missed_a_message_is_disconnected() {
    let cluster = Cluster::start_with(&program_under_test(), 3, &[URLS]);
    let leader = cluster.leader().await;
    let paused = &cluster.members[(leader + 1) % 3];
    let mut publisher = Redis::to(&cluster.members[leader]).await;
    let mut subscriber = Redis::to(paused).await;
    let mut unaffected = Redis::to(&cluster.members[leader]).await;
    subscriber.call("subscribe news").await;
    unaffected.call("subscribe news").await;
    paused.signal(Signal::STOP);
    // The call that delivers the first message to the paused member times out. The second message is then not sent to
    // that member at all. The subscriber must be disconnected even though no further message is published.
    for _ in 0..2 {
        publisher.call("publish news missed").await;
        assert_eq!(unaffected.read().await.unwrap(), "message news missed");
    }
    paused.signal(Signal::CONT);
    let closed = async { while subscriber.read().await.is_ok() {} };
    tokio::time::timeout(TIMEOUT, closed).await.expect("the connection is closed");
    assert_eq!(unaffected.call("ping").await.trim_end(), "pong");
}

/// The number of clients that block until a list has an element.
const BLOCKED: usize = 10;

#[tokio::test]
async fn maxclients_and_timeout_are_enforced() {
    let member = Server::start_alone_with(&program_under_test(), &[URLS]);
    let at = address(&member).await;
    let mut client = Redis::to(&member).await;
    let refusal = client.call("config set maxclients 0").await;
    assert!(refusal.ends_with("argument must be between 1 and 4294967295 inclusive"), "{refusal}");

    assert_eq!(client.call("config set maxclients 2").await, "+OK");
    let mut other = Redis::at(&at).await.unwrap();
    assert_eq!(other.call("ping").await, "+PONG");
    let mut third = Redis::at(&at).await.unwrap();
    assert_eq!(third.read().await.unwrap(), "-ERR max number of clients reached");
    assert!(third.read().await.is_err());
    assert!(client.call("info stats").await.contains("rejected_connections:1"));
    assert_eq!(client.call("config set maxclients 100").await, "+OK");

    let mut subscriber = Redis::to(&member).await;
    let mut blocked = Vec::new();
    for _ in 0..BLOCKED {
        let mut client = Redis::to(&member).await;
        client.send("blpop queue 0\r\n").await;
        blocked.push(client);
    }
    assert_eq!(subscriber.call("subscribe news").await, "subscribe news :1");
    // The timeout also applies to clients that are already idle.
    assert_eq!(client.call("config set timeout 1").await, "+OK");
    let ended = tokio::time::timeout(TIMEOUT, other.read()).await;
    assert!(ended.expect("idle connections end").is_err());
    let mut client = Redis::to(&member).await;
    client.send(&format!("publish news x\r\nrpush queue{}\r\n", " job".repeat(BLOCKED))).await;
    assert_eq!(client.read().await.unwrap(), ":1");
    assert_eq!(client.read().await.unwrap(), format!(":{BLOCKED}"));
    assert_eq!(subscriber.read().await.unwrap(), "message news x");
    // Each client has been blocked for longer than the timeout, which must not disconnect it.
    for mut client in blocked {
        assert_eq!(client.read().await.unwrap(), "queue job");
    }
}

/// Regression: silent clients took all file descriptors, and the clients of other protocols were refused. Clients that
/// connected faster than the worker threads could accept them were disconnected without an error.
#[tokio::test]
async fn silent_clients_leave_file_descriptors_to_other_protocols() {
    const DESCRIPTORS: usize = 800;
    /// The member accepts 300 clients: `client` and 299 of the silent clients. It refuses the rest.
    const REFUSED: usize = DESCRIPTORS - 299;
    let program = program_under_test();
    let scratch = tempfile::tempdir().unwrap();
    let limited = format!("ulimit -n {DESCRIPTORS} && exec \"$0\" \"$@\"");
    let zookeeper = "--quorate-zookeeper-urls=zookeeper://127.0.0.1:0";
    let mut member = Server::launch(Launch {
        within: ["sh", "-c", &limited].map(OsString::from).to_vec(),
        ..Launch::alone(&program, scratch.path(), &[URLS, zookeeper])
    });
    member.wait_until_ready();
    let at = address(&member).await;
    let mut client = Redis::at(&at).await.unwrap();
    assert_eq!(client.call("config set maxclients 5000").await, "+OK");
    let mut silent = Vec::new();
    for _ in 0..DESCRIPTORS {
        silent.push(Redis::at(&at).await.unwrap());
    }
    let mut replies: FuturesUnordered<_> = silent.iter_mut().map(Redis::read).collect();
    for _ in 0..REFUSED {
        let refusal = tokio::time::timeout(TIMEOUT, replies.next()).await;
        let refusal = refusal.expect("those beyond the limit are refused").unwrap();
        assert_eq!(refusal.unwrap(), "-ERR max number of clients reached");
    }

    let mut kv = kv(channel(member.endpoint(), TIMEOUT));
    kv.put(put("meanwhile", "")).await.expect("etcd's clients are served");
    let line = member.until_line("serving ZooKeeper's clients", TIMEOUT).await;
    let (_, at) = line.split_once("\"address\":\"").unwrap();
    let mut stream = TcpStream::connect(at.split('"').next().unwrap()).await.unwrap();
    stream.write_all(b"ruok").await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    assert_eq!(response, "imok");

    let info = client.call("info clients").await;
    assert!(info.contains("maxclients:300\r\n"), "{info}");
    member.until_line("maxclients is reduced", TIMEOUT).await;
}

/// Regression: WAIT in MULTI waited for members that do not exist. Also, the size limit of a transaction ignored the
/// memory overhead of each command and each watched key.
#[tokio::test]
#[ignore = "slow"]
async fn transactions_neither_wait_nor_grow_without_limit() {
    let member = Server::start_alone_with(&program_under_test(), &[URLS]);
    let mut client = Redis::to(&member).await;
    client.send("multi\r\nwait 5 0\r\nwait x 0\r\nexec\r\n").await;
    let mut replies = Vec::new();
    for _ in 0..4 {
        let reply = tokio::time::timeout(TIMEOUT, client.read()).await;
        replies.push(reply.expect("EXEC returns at once").unwrap());
    }
    assert_eq!(replies[3], ":0 -ERR value is not an integer or out of range");

    // A key that is watched again keeps the version that was seen first.
    client.call("set seen 1").await;
    client.call("watch seen seen").await;
    client.call("set seen 2").await;
    client.call("watch seen").await;
    client.send("multi\r\nping\r\nexec\r\n").await;
    // EXEC replies with a null array.
    for expected in ["+OK", "+QUEUED", ""] {
        assert_eq!(client.read().await.unwrap(), expected);
    }

    client.call("multi").await;
    let command = format!("del{}", " k".repeat(30_000));
    let mut count = 0;
    let mut reply = String::new();
    while !reply.starts_with('-') {
        reply = client.call(&command).await;
        count += 1;
        assert!(count < 200, "{count} commands with 30000 arguments are queued");
    }
    assert_eq!(reply, "-ERR the transaction is too large; split it into several transactions");
    assert!(client.call("exec").await.starts_with("-EXECABORT"));
}

/// Regression: every user saw the names of all channels.
#[tokio::test]
async fn pubsub_shows_only_channels_that_the_user_may_read() {
    let member = Server::start_alone_with(&program_under_test(), &[URLS, "--bcrypt-cost=4"]);
    for words in [
        "user add root:secret",
        "user grant-role root root",
        "user add alice:secret",
        "role add reader",
        "role grant-permission reader read redis/channel/open",
        "user grant-role alice reader",
        "auth enable",
    ] {
        let mut command = Command::new(quoratectl());
        output(command.arg("--endpoints").arg(member.endpoint()).args(words.split(' ')));
    }
    let login = async |user: &str| {
        let mut client = Redis::to(&member).await;
        assert_eq!(client.call(&format!("auth {user} secret")).await, "+OK");
        client
    };
    let mut root = login("root").await;
    let mut alice = login("alice").await;
    let mut listener = login("root").await;
    listener.send("subscribe open hidden\r\nssubscribe open hidden\r\n").await;
    for _ in 0..4 {
        listener.read().await.unwrap();
    }
    for prefix in ["", "shard"] {
        let channels = format!("pubsub {prefix}channels");
        assert_eq!(alice.call(&channels).await, "open");
        assert_eq!(root.call(&channels).await, "hidden open");
        let counts = format!("pubsub {prefix}numsub open hidden");
        assert_eq!(alice.call(&counts).await, "open :1 hidden :0");
        assert_eq!(root.call(&counts).await, "open :1 hidden :1");
    }
}

/// Regression: if the cluster had no leader when XREAD arrived, `$` was not resolved to an entry id. Each retry of the
/// read then resolved `$` again and waited for still newer entries, so the client never received an entry.
#[tokio::test]
#[ignore = "slow"]
async fn xread_returns_although_it_began_without_a_leader() {
    let mut cluster = Cluster::start_with(&program_under_test(), 3, &[URLS]);
    let at = address(&cluster.members[0]).await;
    let mut client = Redis::at(&at).await.unwrap();
    assert_eq!(client.call("xadd log 1-1 number 1").await, "1-1");
    for member in &mut cluster.members[1..] {
        member.kill().await;
    }
    let mut waiting = Redis::at(&at).await.unwrap();
    waiting.send("xread block 0 streams log $\r\n").await;
    // The member refuses the command, or closes the connection when it goes out of service.
    let reply = tokio::time::timeout(TIMEOUT, waiting.read()).await.expect("XREAD returns");
    assert!(reply.is_err() || reply.as_ref().is_ok_and(|it| it.starts_with('-')), "{reply:?}");
}

/// Regression: a client published one message in a transaction, and another message afterwards. Subscribers on other
/// members received the later message first. The cause was that the later message carried a lower log index than the
/// transaction.
#[tokio::test]
#[ignore = "slow"]
async fn messages_of_a_client_arrive_in_order_on_other_members() {
    let cluster = Cluster::start_with(&program_under_test(), 3, &[URLS]);
    let leader = cluster.leader().await;
    let mut publisher = Redis::to(&cluster.members[leader]).await;
    let mut subscriber = Redis::to(&cluster.members[(leader + 1) % 3]).await;
    subscriber.call("subscribe news").await;
    let deadline = clock::now() + TIMEOUT;
    while publisher.call("publish news ready").await != ":1" {
        assert!(clock::now() < deadline, "members reach each other");
    }
    while subscriber.read().await.unwrap() != "message news ready" {}
    for number in 0..200 {
        publisher.send("multi\r\npublish news first\r\nexec\r\n").await;
        for _ in 0..3 {
            publisher.read().await.unwrap();
        }
        publisher.call("publish news second").await;
        for expected in ["message news first", "message news second"] {
            assert_eq!(subscriber.read().await.unwrap(), expected, "round {number}");
        }
    }
}
