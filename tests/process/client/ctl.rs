//! `quoratectl` has the failover and the request ids of the library.

use std::process::Stdio;
use std::time::Duration;

use rustix::process::Signal;
use support::cluster::Cluster;
use support::ctl::command_line;
use support::server::{Server, program_under_test};

use super::proxy::{Mode, Proxy};
use super::setup::{connect, soon};

/// Runs a command that must succeed, without blocking the proxies.
async fn ctl(endpoints: &str, line: &str) {
    let mut child = command_line(endpoints, line).stdout(Stdio::null()).spawn().unwrap();
    let mut ticks = tokio::time::interval(Duration::from_millis(5));
    soon(async {
        while child.try_wait().unwrap().is_none() {
            ticks.tick().await;
        }
    })
    .await;
    assert!(child.wait().unwrap().success(), "{line}");
}

#[tokio::test]
#[ignore = "slow"]
async fn writes_succeed_once_while_a_member_hangs() {
    let cluster = Cluster::start(&program_under_test(), 3);
    let endpoints = cluster.endpoints();
    cluster.members[(cluster.leader().await + 1) % 3].signal(Signal::STOP);
    let balancer = Proxy::balancing(&[&endpoints[0], &endpoints[1], &endpoints[2]], 0).await;
    for (key, through, count) in
        [("a", endpoints.join(","), 200), ("b", balancer.endpoint.clone(), 6)]
    {
        for _ in 0..count {
            ctl(&through, &format!("put {key} v")).await;
        }
        assert_eq!(connect(&endpoints).await.get(key).await.unwrap().unwrap().version, count);
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn writes_succeed_once_while_responses_are_lost() {
    let server = Server::start_alone(&program_under_test());
    let proxy = Proxy::start(server.endpoint(), 1).await;
    proxy.set(Mode::Lossy(8));
    for _ in 0..15 {
        ctl(&proxy.endpoint, "put k v").await;
        ctl(&proxy.endpoint, "lock --ttl=300 --wait=0 job true").await;
    }
    assert!(proxy.lost() > 0);
    assert_eq!(connect([server.endpoint()]).await.get("k").await.unwrap().unwrap().version, 15);
}
