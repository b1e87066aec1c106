//! Clients that outlive their member behind a load balancer, their certificates, and the cluster's history.

use std::fs;
use std::time::Duration;

use futures_util::FutureExt;
use quorate_client::coordination::keep_alive::KeepAlive;
use quorate_client::coordination::lease;
use quorate_client::{Election, Error, Tls};
use rustix::process::Signal;
use support::certificates::Authority;
use support::cluster::Cluster;
use support::server::{MemberAddresses, Server, program_under_test};
use tokio::time::timeout;

use super::proxy::{Mode, Proxy};
use super::setup::{builder, connect, create, programs, soon};

#[tokio::test]
#[ignore = "slow"]
async fn a_view_behind_a_balancer_leaves_a_member_that_hangs() {
    let cluster = Cluster::start(&program_under_test(), 3);
    let leader = cluster.leader().await;
    let (healthy, hanging) = (&cluster.members[leader], &cluster.members[(leader + 1) % 3]);
    let members = [hanging, hanging, hanging, healthy].map(Server::endpoint);
    let balancer = Proxy::balancing(&members, 0).await;
    // Only the probes can notice the failure in time.
    let client = builder([&balancer.endpoint]).keepalive(Duration::MAX, Duration::MAX);
    let mut view = client.build().unwrap().view_text("p/").await.unwrap();
    hanging.signal(Signal::STOP);
    create(&connect([healthy.endpoint()]).await, "p/k").await;
    soon(view.wait_for(|keys| keys.get("k").is_some())).await.unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn another_history_is_noticed_even_after_its_revision_has_caught_up() {
    for program in programs() {
        let mut server = Server::start_alone(&program);
        let proxy = Proxy::start(server.endpoint(), 0).await;
        let client = connect([&proxy.endpoint]).await;
        let mut with_event = client.watch("p/lost").await.unwrap();
        let mut idle = client.watch("p/new").await.unwrap();
        let revision = client.put("p/lost", "old").await.unwrap();
        soon(with_event.next()).await.unwrap();
        soon(async {
            while idle.revision() < revision {
                timeout(Duration::from_millis(10), idle.next()).await.unwrap_err();
            }
        })
        .await;
        let mut view = client.view_text("p/").await.unwrap();
        let mut observer = Election::new(&client, "p").observe();
        observer.next().await.unwrap();
        for _ in 0..10 {
            client.put("other", "").await.unwrap();
        }
        let mut ahead = client.watch("unused").await.unwrap();

        // An empty member at the same address has the same cluster id, like one that was restored.
        proxy.set(Mode::Closed);
        soon(view.stale()).await;
        server.kill().await;
        fs::remove_dir_all(&server.launched().data_dir).unwrap();
        server.restart();
        server.until_ready().await;
        assert_eq!(connect([server.endpoint()]).await.put("p/new", "new").await.unwrap(), revision);
        assert!(view.stale_for().is_some());
        proxy.set(Mode::Pass);

        for watch in [&mut with_event, &mut idle, &mut ahead] {
            assert!(matches!(soon(watch.next()).await, Err(Error::HistoryChanged)), "{watch:?}");
        }
        let keys = soon(view.wait_for(|keys| keys.get("new").is_some())).await.unwrap();
        assert_eq!(keys.len(), 1);
        assert_eq!(soon(observer.next()).await.unwrap().unwrap().value, "new");
    }
}

#[tokio::test]
async fn new_connections_use_renewed_certificates_or_the_last_valid_ones() {
    let [old, new] = [Authority::new(), Authority::new()];
    old.issue("client");
    new.issue("client");
    new.issue("server");
    let flags = new.flags("--cert-file=@server.crt --key-file=@server.key --trusted-ca-file=@ca.pem --client-cert-auth=true");
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let mut addresses = MemberAddresses::free("alone");
    addresses.client_url = addresses.client_url.replace("http:", "https:");
    let mut server =
        Server::spawn(&program_under_test(), &addresses, std::slice::from_ref(&addresses), &flags);
    server.until_ready().await;
    let tls = Tls::new()
        .ca_file(old.file("ca.pem"))
        .identity_files(old.file("client.crt"), old.file("client.key"));
    let client = builder([server.endpoint()]).tls(tls).build().unwrap();
    for name in ["ca.pem", "client.crt", "client.key"] {
        fs::copy(new.file(name), old.file(name)).unwrap();
    }
    let mut session = soon(client.session(None)).await.unwrap();
    for (name, text) in [("client.key", "half of a key"), ("ca.pem", "")] {
        fs::write(old.file(name), text).unwrap();
        session = soon(client.session(Some(&session))).await.unwrap();
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn keep_alive_counts_from_when_a_renewal_was_sent() {
    let server = Server::start_alone(&program_under_test());
    let client = connect([server.endpoint()]).await;
    let id = lease::grant(&client, 2).await.unwrap().id;
    client.put_with_lease("k", "", id).await.unwrap();
    let mut watch = client.watch("k").await.unwrap();
    let mut renewals = KeepAlive::new(&client, id, Duration::from_secs(300));
    // Send a renewal, and take its response only after the lease has expired.
    let mut late = Box::pin(renewals.next());
    assert!((&mut late).now_or_never().is_none());
    soon(watch.next()).await.unwrap();
    if soon(late).await.is_some() {
        assert_eq!(renewals.next().now_or_never(), Some(None));
    }
}
