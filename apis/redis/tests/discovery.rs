//! The other ways in which clients reach members: cluster mode, the Sentinel port, and Unix sockets.

use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use quorate_tasks::clock;
use support::cluster::Cluster;
use support::redis::{Redis, address, sentinel_address};
use support::server::{Server, program_under_test};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

const TIMEOUT: Duration = Duration::from_secs(30);
const URLS: &str = "--quorate-redis-urls=redis://127.0.0.1:0";

/// Repeats `command` until its reply contains all `parts`. Retries are needed because, on a busy machine, a member may
/// respond too late to be listed in the reply.
async fn until_contains(client: &mut Redis, command: &str, parts: &[String]) -> String {
    let deadline = clock::now() + TIMEOUT;
    loop {
        let reply = client.call(command).await;
        if parts.iter().all(|part| reply.contains(part)) {
            return reply;
        }
        assert!(clock::now() < deadline, "{command}: {reply} lacks one of {parts:?}");
    }
}

fn port(address: &str) -> &str {
    address.split_once(':').expect("an address has a port").1
}

#[tokio::test]
async fn cluster_clients_see_one_shard_that_follows_the_leader() {
    let flags = [URLS, "--quorate-redis-cluster-mode"];
    let mut cluster = Cluster::start_with(&program_under_test(), 3, &flags);
    let leader = cluster.leader().await;
    let follower = &cluster.members[(leader + 1) % 3];
    let (old, own) = (address(&cluster.members[leader]).await, address(follower).await);
    let mut client = Redis::to(follower).await;
    assert!(client.call("info cluster").await.contains("cluster_enabled:1"));
    assert!(client.call("hello").await.contains(" mode cluster "));
    assert_eq!(client.call("mset a 1 b 2").await, "+OK", "any member takes keys of any slots");

    let slots = |master: &str| format!(":0 :16383 127.0.0.1 :{} ", port(master));
    until_contains(&mut client, "cluster slots", &[slots(&old), format!(" :{} ", port(&own))])
        .await;
    let id = client.call("cluster myid").await;
    let lines = [format!(" {old}@0 master - 0 0 "), format!("{id} {own}@0 myself,slave ")];
    let nodes = until_contains(&mut client, "cluster nodes", &lines).await;
    assert_eq!(nodes.matches(" connected 0-16383").count(), 1, "{nodes}");
    let master = format!("port :{} ip 127.0.0.1 endpoint 127.0.0.1 role master ", port(&old));
    until_contains(&mut client, "cluster shards", &[master]).await;

    cluster.members[leader].kill().await;
    let new = address(&cluster.members[cluster.leader().await]).await;
    let mut client = Redis::at(&own).await.unwrap();
    let reply = until_contains(&mut client, "cluster slots", &[slots(&new)]).await;
    assert!(!reply.contains(&format!(" :{} ", port(&old))), "{reply}");
}

/// Regression: Lettuce and go-redis stayed with a master that was cut off, because the error CLUSTERDOWN does not make
/// them switch to another member.
#[tokio::test]
async fn member_without_a_majority_redirects_cluster_clients() {
    let flags = [URLS, "--quorate-redis-cluster-mode"];
    let mut cluster = Cluster::start_with(&program_under_test(), 2, &flags);
    cluster.leader().await;
    let other = address(&cluster.members[1]).await;
    let mut client = Redis::to(&cluster.members[0]).await;
    until_contains(&mut client, "cluster nodes", std::slice::from_ref(&other)).await;
    cluster.members[1].kill().await;
    let closed = tokio::time::timeout(TIMEOUT, client.read()).await;
    closed.expect("the member closes its connections").unwrap_err();
    let reply = Redis::to(&cluster.members[0]).await.call("get foo").await;
    assert_eq!(reply, format!("-MOVED 12182 {other}"));
}

#[tokio::test]
async fn sentinel_port_has_only_the_commands_and_events_of_a_sentinel() {
    let flags = [URLS, "--quorate-redis-sentinel-urls=redis://127.0.0.1:0"];
    let mut cluster = Cluster::start_with(&program_under_test(), 3, &flags);
    let leader = cluster.leader().await;
    let follower = &cluster.members[(leader + 1) % 3];
    let (master, own) = (address(&cluster.members[leader]).await, sentinel_address(follower).await);
    let mut client = Redis::at(&own).await.unwrap();
    assert_eq!(client.call("role").await, "sentinel mymaster");
    for command in ["get k", "client pause 1"] {
        assert!(client.call(command).await.starts_with("-ERR unknown command"), "{command}");
    }
    let lines =
        ["redis_mode:sentinel".to_owned(), format!("address={master},slaves=0,sentinels=3")];
    until_contains(&mut client, "info", &lines).await;
    let other = format!(" port {} ", port(&sentinel_address(&cluster.members[leader]).await));
    until_contains(&mut client, "sentinel sentinels mymaster", &[other]).await;

    assert_eq!(client.call("client tracking on bcast").await, "+OK");
    assert!(client.call("client info").await.contains(" redir=-1 "), "no keys are reported here");
    client.call("psubscribe *").await;
    assert_eq!(Redis::to(follower).await.call("publish news x").await, ":0");
    cluster.members[leader].kill().await;
    let event = client.next().await;
    let expected = format!("pmessage * +switch-master mymaster {} ", master.replace(':', " "));
    assert!(event.starts_with(&expected), "{event}");
}

#[tokio::test]
async fn unix_socket_serves_commands_and_has_the_given_mode() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("redis.sock");
    let urls = format!("{URLS},unix://{}", path.display());
    let member = Server::start_alone_with(
        &program_under_test(),
        &[&urls, "--quorate-redis-socket-mode=760"],
    );
    assert_eq!(Redis::to(&member).await.call("set k v").await, "+OK");
    assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o760);
    let mut socket = UnixStream::connect(&path).await.unwrap();
    socket.write_all(b"get k\r\nquit\r\n").await.unwrap();
    let mut replies = String::new();
    socket.read_to_string(&mut replies).await.unwrap();
    assert_eq!(replies, "$1\r\nv\r\n+OK\r\n");
}
