//! Discovery: the initial members of a cluster find each other through another cluster.

use std::time::Duration;

use support::client::{channel, get, kv, put};
use support::server::{MemberAddresses, Server, program_under_test};

const TIMEOUT: Duration = Duration::from_secs(20);

/// Starts a cluster in which `size` members can register.
async fn registry(size: &str) -> Server {
    let registry = Server::start_alone(&program_under_test());
    let size = put("/_etcd/registry/t/_config/size", size);
    kv(channel(registry.endpoint(), TIMEOUT)).put(size).await.expect("a write");
    registry
}

/// Starts a member that registers in `registry`.
fn start(registry: &Server, addresses: &MemberAddresses) -> Server {
    let endpoints = format!("--discovery-endpoints={}", registry.endpoint());
    let urls = format!("--initial-advertise-peer-urls={}", addresses.peer_url);
    let flags: [&str; 3] = [&endpoints, "--discovery-token=t", &urls];
    Server::spawn(&program_under_test(), addresses, &[], &flags)
}

#[tokio::test]
#[ignore = "slow"]
async fn members_find_each_other_and_excess_ones_are_refused() {
    let registry = registry("3").await;
    let mut members = ["a", "b", "c"].map(|name| start(&registry, &MemberAddresses::free(name)));
    members.iter_mut().for_each(Server::wait_until_ready);
    let mut client = members.each_ref().map(|member| kv(channel(member.endpoint(), TIMEOUT)));
    client[0].put(put("k", "v")).await.expect("a write");
    let found = client[2].range(get("k")).await.expect("a read").into_inner();
    assert_eq!(found.kvs[0].value, "v");

    let late = start(&registry, &MemberAddresses::free("d"));
    late.until_line("discovery: cluster is full", TIMEOUT).await;
}

/// Regression: members with the default name each formed a cluster of their own. When they were restarted with
/// different names, they did not register the new names.
#[tokio::test]
#[ignore = "slow"]
async fn members_with_the_same_name_can_be_started_again_with_others() {
    let registry = registry("2").await;
    let mut all_addresses = ["default"; 2].map(MemberAddresses::free);
    for mut refused in all_addresses.each_ref().map(|addresses| start(&registry, addresses)) {
        refused.until_line("2 members are named", TIMEOUT).await;
        refused.until_exit(TIMEOUT).await;
    }
    for (addresses, name) in all_addresses.iter_mut().zip(["a", "b"]) {
        addresses.name = name.to_owned();
    }
    let mut members = all_addresses.each_ref().map(|addresses| start(&registry, addresses));
    members.iter_mut().for_each(Server::wait_until_ready);
    kv(channel(members[0].endpoint(), TIMEOUT)).put(put("k", "v")).await.expect("a write");
    let found = kv(channel(members[1].endpoint(), TIMEOUT)).range(get("k")).await;
    assert_eq!(found.expect("a read").into_inner().kvs[0].value, "v");
}
