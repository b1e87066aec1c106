//! A leader behind a link that passes small packets, but drops or delays entries. These tests need root.

use std::time::Duration;

use support::client::{channel, kv, put};
use support::faults::fleet::Fleet;
use support::wait::until_true;

const TIMEOUT: Duration = Duration::from_secs(60);

async fn until_put(endpoint: &str, value_bytes: usize) {
    let mut kv = kv(channel(endpoint, TIMEOUT));
    let value = "v".repeat(value_bytes);
    until_true("a put succeeds", async || kv.put(put("key", &*value)).await.is_ok()).await;
}

/// Regression: the leader stayed in office and healthy, although it committed nothing.
#[tokio::test]
#[ignore = "slow"]
async fn leader_whose_large_packets_are_dropped_hands_over() {
    let fleet = Fleet::start(3).await;
    let Some(network) = &fleet.network else { return };
    let follower = fleet.endpoints().swap_remove((fleet.leader().await + 1) % 3);
    until_put(&follower, 10).await;
    let leader = fleet.leader().await;
    network.drop_large_packets(leader);
    for offset in [1, 2] {
        until_put(&fleet.endpoints()[(leader + offset) % 3], 3000).await;
    }
    assert_ne!(fleet.leader().await, leader);
    fleet.members[leader].server.until_line("MTU", TIMEOUT).await;
}

/// The value takes more than seven seconds to get to both followers.
#[tokio::test]
#[ignore = "slow"]
async fn leader_behind_a_thin_link_is_not_cut_off() {
    let fleet = Fleet::start(3).await;
    let Some(network) = &fleet.network else { return };
    until_put(&fleet.endpoints()[0], 10).await;
    let leader = fleet.leader().await;
    let endpoint = &fleet.endpoints()[leader];
    // Heartbeats share the queue, so it must be much shorter than the election timeout.
    network.throttle(leader, 3000, 300);
    // The request may time out, but its entry is committed before the next one.
    drop(kv(channel(endpoint, TIMEOUT)).put(put("large", "v".repeat(1_400_000))).await);
    until_put(endpoint, 10).await;
    assert_eq!(fleet.members[leader].server.line("cannot reach the leader or a majority"), None);
    for member in &fleet.members {
        assert_eq!(member.server.line("with the log; check its disk"), None);
    }
}
