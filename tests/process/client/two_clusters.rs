//! The client and `quoratectl` with endpoints of two clusters.

use std::fs;
use std::path::Path;
use std::time::Duration;

use quorate_client::{Builder, Client, Error, Notice};
use support::cluster::Cluster;
use support::ctl::{ctl, try_ctl};
use support::ports::free_port;
use support::server::{MemberAddresses, Server, program_under_test};
use support::wait::until_true;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use super::proxy::{Mode, Proxy};
use super::setup::{builder, connect, create, programs, soon};

/// Connects a client, and collects its notices about clusters.
async fn observed(builder: Builder) -> (Client, UnboundedReceiver<&'static str>) {
    let (sender, notices) = unbounded_channel();
    let builder = builder.observer(move |notice| match notice {
        Notice::OtherCluster { .. } => _ = sender.send("other"),
        Notice::ClusterChanged { .. } => _ = sender.send("changed"),
        _ => {}
    });
    (builder.connect().await.unwrap(), notices)
}

/// Two clusters of one with the same cluster id and member id, as after restores without `--initial-cluster`.
fn twins(program: &Path) -> [Server; 2] {
    let peer_url = MemberAddresses::free("unused").peer_url;
    ["a", "b"].map(|name| {
        let own = MemberAddresses { peer_url: peer_url.clone(), ..MemberAddresses::free(name) };
        let listen = format!("--listen-peer-urls=http://127.0.0.1:{}", free_port());
        let mut server = Server::spawn(program, &own, std::slice::from_ref(&own), &[&listen]);
        server.wait_until_ready();
        server
    })
}

/// Regression: all endpoints were called healthy, and `top` omitted those of the second cluster.
#[test]
#[ignore = "slow"]
fn tools_name_both_clusters() {
    for program in programs() {
        let [one, twin] = twins(&program);
        for other in [twin, Server::start_alone(&program)] {
            let both = format!("{},{}", one.endpoint(), other.endpoint());
            for text in [
                try_ctl(&both, "endpoint health").unwrap_err(),
                try_ctl(&both, "endpoint health --cluster").unwrap_err(),
                try_ctl(&both, "endpoint status").unwrap(),
                ctl(&both, "top --interval=1ms"),
            ] {
                assert!(text.contains("belong to 2 clusters"), "{text}");
                for server in [&one, &other] {
                    assert!(text.contains(&format!("{}: cluster ", server.endpoint())), "{text}");
                }
            }
        }
        let alias = one.endpoint().trim_start_matches("http://");
        ctl(&format!("{},{alias}", one.endpoint()), "endpoint health");
    }
}

#[tokio::test]
async fn client_follows_only_when_its_incarnation_is_gone() {
    let mut servers = twins(&program_under_test());
    let (client, mut notices) = observed(builder(servers.iter().map(Server::endpoint))).await;
    let first = client.session(None).await.unwrap();
    // A failover prefers the other endpoint.
    assert_eq!(soon(client.session(Some(&first))).await.unwrap().endpoint, first.endpoint);
    assert_eq!(soon(notices.recv()).await, Some("other"));
    assert!(notices.is_empty());
    servers[first.endpoint].kill().await;
    create(&client, "k").await;
    assert_eq!(notices.try_recv(), Ok("changed"));
}

#[tokio::test]
#[ignore = "slow"]
async fn client_with_a_password_waits_for_the_leader_of_its_own_cluster() {
    for program in programs() {
        let mut own = Cluster::start(&program, 2);
        let other = Server::start_alone(&program);
        ctl(own.members[0].endpoint(), "put k own");
        for endpoint in [own.members[0].endpoint(), other.endpoint()] {
            ctl(endpoint, "user add root:r");
            ctl(endpoint, "auth enable");
        }
        let proxy = Proxy::start(other.endpoint(), 0).await;
        proxy.set(Mode::Closed);
        let builder = builder([own.members[0].endpoint(), &proxy.endpoint]).user("root", "r");
        let (client, mut notices) = observed(builder.timeout(Duration::from_secs(6))).await;
        proxy.set(Mode::Pass);
        own.members[1].kill().await;
        assert!(client.get("k").await.unwrap_err().is_temporary());
        assert_eq!(notices.try_recv(), Ok("other"));
        own.members[1].restart();
        until_true("it reads", async || matches!(client.get("k").await, Ok(Some(_)))).await;
        assert!(notices.is_empty());
    }
}

/// The channel of a session reconnects by itself, without a new session.
#[tokio::test]
#[ignore = "slow"]
async fn client_can_refuse_a_new_cluster_at_the_same_address() {
    let mut server = Server::start_alone(&program_under_test());
    let strict = builder([server.endpoint()]).follow_other_cluster(false);
    let strict = strict.probe_timeout(Duration::MAX).timeout(Duration::from_secs(3));
    let strict = strict.connect().await.unwrap();
    strict.put("k", "old").await.unwrap();
    let data = server.launched().data_dir.clone();
    let aside = data.with_extension("old");
    server.kill().await;
    fs::rename(&data, &aside).unwrap();
    server.restart();
    server.until_ready().await;

    let error = strict.put("k", "new").await.unwrap_err();
    assert!(matches!(error, Error::Timeout(_)), "{error}");
    assert!(error.to_string().contains("not to cluster"), "{error}");
    assert!(connect([server.endpoint()]).await.get("k").await.unwrap().is_none());

    server.kill().await;
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&aside, &data).unwrap();
    server.restart();
    until_true("it reads", async || matches!(strict.get("k").await, Ok(Some(_)))).await;
}
