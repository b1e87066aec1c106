//! New connections between members fail, while the open ones keep working.

use std::time::Duration;

use rustix::process::Signal;
use support::client::{channel, kv, put};
use support::cluster::{Cluster, status};
use support::relay::Relay;
use support::server::{MemberAddresses, Server, program_under_test};
use support::wait::until_true;

/// Starts three members whose peer URLs lead through relays.
fn start() -> (Cluster, [Relay; 3]) {
    let mut all = ["m1", "m2", "m3"].map(MemberAddresses::free);
    let flags = all.each_ref().map(|member| format!("--listen-peer-urls={}", member.peer_url));
    let relays = all.each_mut().map(|member| {
        let (relay, _) = Relay::with_link(&member.peer_url);
        member.peer_url = relay.url();
        relay
    });
    let spawn = |at: usize| Server::spawn(&program_under_test(), &all[at], &all, &[&flags[at]]);
    let mut members: Vec<Server> = (0..3).map(spawn).collect();
    members.iter_mut().for_each(Server::wait_until_ready);
    (Cluster { members }, relays)
}

async fn until_put(member: &Server) {
    let mut kv = kv(channel(member.endpoint(), Duration::from_secs(5)));
    until_true("a put succeeds", async || kv.put(put("key", "value")).await.is_ok()).await;
}

async fn replace_leader(signal: Signal) {
    let (cluster, relays) = start();
    // Each of the two other members opens three connections.
    until_true("all members are connected", async || relays.iter().all(|it| it.connections() >= 6))
        .await;
    let leader = cluster.leader().await;
    relays.iter().for_each(|relay| relay.set_refusing(true));
    cluster.members[leader].signal(signal);
    let others = [1, 2].map(|offset| &cluster.members[(leader + offset) % 3]);
    let leads = async |member: &Server| {
        status(member.endpoint()).await.is_some_and(|it| it.header.unwrap().member_id == it.leader)
    };
    until_true("another member leads", async || leads(others[0]).await || leads(others[1]).await)
        .await;
    for member in others {
        until_put(member).await;
    }
}

#[tokio::test]
async fn killed_leader_is_replaced_without_dialing() {
    replace_leader(Signal::KILL).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn stopped_or_paused_leader_is_replaced_without_dialing() {
    replace_leader(Signal::TERM).await;
    replace_leader(Signal::STOP).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn follower_that_cannot_dial_its_leader_says_so_and_recovers() {
    let (mut cluster, relays) = start();
    until_true("all members are connected", async || relays.iter().all(|it| it.connections() >= 6))
        .await;
    let leader = cluster.leader().await;
    let follower = &mut cluster.members[(leader + 1) % 3];
    relays[leader].set_refusing(true);
    follower.kill().await;
    follower.restart();
    follower.until_line("cannot reach the leader or a majority", Duration::from_secs(60)).await;
    relays[leader].set_refusing(false);
    follower.until_ready().await;
    until_put(follower).await;
}
