//! Leadership returns to a preferred member, and the preference never keeps the cluster from having a leader.

use std::time::Duration;

use quorate_proto::etcdserverpb::StatusRequest;
use quorate_tasks::clock;
use support::client::{channel, get, kv, maintenance, put};
use support::cluster::Cluster;
use support::server::{MemberAddresses, Server, program_under_test};

const TIMEOUT: Duration = Duration::from_secs(120);

/// Starts the members m1 to m3, each with its own value of the flag.
fn start(preferred: [&str; 3]) -> Cluster {
    let all = ["m1", "m2", "m3"].map(MemberAddresses::free);
    let spawn = |(addresses, names)| {
        let flag = format!("--quorate-preferred-leaders={names}");
        Server::spawn(&program_under_test(), addresses, &all, &[&flag])
    };
    let mut members: Vec<Server> = all.iter().zip(preferred).map(spawn).collect();
    members.iter_mut().for_each(Server::wait_until_ready);
    Cluster { members }
}

async fn until_leader_is(cluster: &Cluster, at: usize) {
    let deadline = clock::now() + TIMEOUT;
    while cluster.leader().await != at {
        assert!(clock::now() < deadline, "{}", cluster.members[0].recent_log());
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn leadership_returns_to_the_preferred_member_after_its_restart() {
    let mut cluster = start(["m3"; 3]);
    until_leader_is(&cluster, 2).await;
    cluster.members[2].kill().await;
    let deadline = clock::now() + TIMEOUT;
    let mut other = kv(channel(cluster.members[0].endpoint(), TIMEOUT));
    while let Err(error) = other.put(put("written", "without m3")).await {
        assert!(clock::now() < deadline, "{error}");
    }
    cluster.members[2].restart();
    cluster.members[2].until_ready().await;
    until_leader_is(&cluster, 2).await;
    let mut preferred = kv(channel(cluster.members[2].endpoint(), TIMEOUT));
    let found = preferred.range(get("written")).await.unwrap().into_inner();
    assert_eq!(found.kvs[0].value, "without m3");
}

/// m1 prefers both other members, but m2 does not prefer itself.
#[tokio::test]
#[ignore = "slow"]
async fn member_takes_over_only_if_its_own_flag_prefers_it() {
    let cluster = start(["m2, m3", "m4", "m3"]);
    cluster.make_leader(1).await;
    cluster.members[1].until_line("names no voting member", TIMEOUT).await;
    cluster.make_leader(0).await;
    let line = cluster.members[0].until_line("a preferred leader is healthy", TIMEOUT).await;
    let mut m3 = maintenance(channel(cluster.members[2].endpoint(), TIMEOUT));
    let header = m3.status(StatusRequest {}).await.unwrap().into_inner().header.unwrap();
    assert!(line.contains(&format!("{:x}", header.member_id)), "{line}");
}
