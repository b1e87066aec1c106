//! A crashed leader is replaced without waiting for the election timeout.

use std::time::Duration;

use quorate_tasks::clock;
use support::certificates::Authority;
use support::client::{channel, kv, put};
use support::cluster::Cluster;
use support::load::{Clients, Load};
use support::seed;
use support::server::{MemberAddresses, Server, program_under_test};

const TIMEOUT: Duration = Duration::from_secs(60);
const ELECTION_TIMEOUT: Duration = Duration::from_secs(8);

/// Kills the leader, expects a write through another member to succeed soon, and starts the former leader again.
async fn fail_over(cluster: &mut Cluster) {
    let leader = cluster.leader().await;
    cluster.members[leader].kill().await;
    let began = clock::now();
    let survivor = &cluster.members[(leader + 1) % 3];
    kv(channel(survivor.endpoint(), TIMEOUT)).put(put("key", "value")).await.unwrap();
    let pause = clock::now() - began;
    eprintln!("writes paused for {pause:?}");
    let logs = || cluster.members.iter().map(Server::recent_log).collect::<Vec<_>>().join("\n\n");
    assert!(pause < ELECTION_TIMEOUT / 3, "{}", logs());
    cluster.members[leader].restart();
    cluster.members[leader].until_ready().await;
}

async fn kill_idle_and_busy_leader(peer_scheme: &str, flags: &[String]) {
    let mut all = ["m1", "m2", "m3"].map(MemberAddresses::free);
    for addresses in &mut all {
        addresses.peer_url = addresses.peer_url.replace("http", peer_scheme);
    }
    let timeout = format!("--election-timeout={}", ELECTION_TIMEOUT.as_millis());
    let flags: Vec<&str> = flags.iter().chain([&timeout]).map(String::as_str).collect();
    let spawn = |addresses| Server::spawn(&program_under_test(), addresses, &all, &flags);
    let mut cluster = Cluster { members: all.iter().map(spawn).collect() };
    cluster.members.iter_mut().for_each(Server::wait_until_ready);
    fail_over(&mut cluster).await;

    let load = Load::new(cluster.endpoints(), Clients { putters: 8, counters: 2 }, seed());
    let kill = async {
        load.until_more(100, TIMEOUT).await;
        fail_over(&mut cluster).await;
        load.stop();
    };
    tokio::join!(kill, load.run());
    load.check(cluster.members[0].endpoint()).await;
}

mod busy {
    use super::*;

    #[tokio::test]
    async fn killed_leader_is_replaced_at_once() {
        kill_idle_and_busy_leader("http", &[]).await;
    }

    #[tokio::test]
    #[ignore = "slow"]
    async fn killed_leader_is_replaced_at_once_with_peer_tls() {
        let ca = Authority::new();
        ca.issue("peer");
        let flags = "--peer-cert-file=@peer.crt --peer-key-file=@peer.key --peer-trusted-ca-file=@ca.pem \
            --peer-client-cert-auth=true";
        kill_idle_and_busy_leader("https", &ca.flags(flags)).await;
    }
}
