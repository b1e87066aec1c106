//! The ports of a member that is starting.

use std::io;
use std::net::TcpListener;
use std::time::Duration;

use support::client::{http_get, http_request};
use support::server::{MemberAddresses, Server, program_under_test};
use tokio::net::TcpStream;
use tokio::time::timeout;

const DEADLINE: Duration = Duration::from_secs(60);

/// Regression: clients of Redis, ZooKeeper and DynamoDB could connect to a starting member and then had to wait,
/// although another member could have served them. The ports must still be reserved during the start, or other
/// processes could take them.
#[tokio::test]
#[ignore = "slow"]
async fn other_protocols_are_refused_until_the_member_is_ready() {
    let program = program_under_test();
    let all_addresses = ["a", "b", "c"].map(MemberAddresses::free);
    let metrics = MemberAddresses::free("metrics").client_url;
    let ports = ["redis", "zookeeper", "dynamodb"].map(|name| {
        let url = MemberAddresses::free(name).client_url;
        url.trim_start_matches("http://").to_owned()
    });
    let [redis, zookeeper, dynamodb] = &ports;
    let flags = [
        format!("--listen-metrics-urls={metrics}"),
        format!("--quorate-redis-urls=redis://{redis}"),
        format!("--quorate-zookeeper-urls=zookeeper://{zookeeper}"),
        format!("--quorate-dynamodb-urls=http://{dynamodb}"),
    ];
    let connect = async |port: &String| {
        let connected = timeout(DEADLINE, TcpStream::connect(port)).await;
        connected.expect("the system answers").map(drop).map_err(|error| error.kind())
    };

    let mut first = Server::spawn(
        &program,
        &all_addresses[0],
        &all_addresses,
        &flags.each_ref().map(String::as_str),
    );
    first.until_line("waiting for other members to report whether it is new", DEADLINE).await;
    assert_eq!(http_get(&metrics, "/livez").await, "ok\n", "all ports are bound");
    for port in &ports {
        assert_eq!(connect(port).await, Err(io::ErrorKind::ConnectionRefused), "{port}");
        let taken = TcpListener::bind(port).map_err(|error| error.kind());
        assert_eq!(taken.err(), Some(io::ErrorKind::AddrInUse), "{port}");
    }
    let _second = Server::spawn(&program, &all_addresses[1], &all_addresses, &[]);
    first.until_ready().await;
    for port in &ports {
        connect(port).await.expect("the member is ready");
    }
}

/// Regression: members that started at the same time all waited for each other's response, until the timeout.
#[tokio::test]
async fn empty_member_responds_to_its_peers_while_it_asks_them() {
    let all_addresses = ["asking", "silent"].map(MemberAddresses::free);
    let silent = all_addresses[1].peer_url.trim_start_matches("http://");
    let silent = tokio::net::TcpListener::bind(silent).await.unwrap();
    // The long timeout keeps the member asking for the rest of the test.
    let flags = ["--election-timeout=30000"];
    let _member = Server::spawn(&program_under_test(), &all_addresses[0], &all_addresses, &flags);
    let _call = timeout(DEADLINE, silent.accept()).await.expect("the member asks").unwrap();
    let (head, body) = http_request(&all_addresses[0].peer_url, "GET", "/members", "").await;
    assert!(head.contains(" 503 ") && body.contains("the member is starting"), "{head}{body}");
}

#[tokio::test]
async fn a_port_for_two_protocols_prevents_the_start() {
    let addresses = MemberAddresses::free("alone");
    let url = MemberAddresses::free("both").client_url;
    let port = url.trim_start_matches("http://");
    let flags = [
        format!("--quorate-redis-urls=redis://{port}"),
        format!("--quorate-zookeeper-urls=zookeeper://{port}"),
    ];
    let flags = flags.each_ref().map(String::as_str);
    let member =
        Server::spawn(&program_under_test(), &addresses, std::slice::from_ref(&addresses), &flags);
    let error = member.until_line("cannot start", DEADLINE).await;
    assert!(error.contains(&format!("cannot listen on {url}")), "{error}");
}
