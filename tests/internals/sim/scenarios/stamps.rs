//! A scenario that checks the times of day that the RPC `History/List` reports for revisions.

use std::ops::RangeInclusive;
use std::time::Duration;

use quorate::clock;
use quorate::pb::quorate::operate::history_client::HistoryClient;
use quorate::pb::quorate::operate::{Change, ListChangesRequest};
use tokio::time::sleep;

use crate::sim::machines::host::Crash;
use crate::sim::machines::net::FIRST_CLIENT;
use crate::sim::run::check_convergence;
use crate::sim::scenarios::{SimCluster, run_scenario};

const RULE: &str = "revisions have the time of the majority (crates/member/src/wall_clock.rs)";

const DAY_MS: i64 = 86_400_000;

/// Allows for the delay of the messages with which members compare their clocks.
const TOLERANCE_MS: u64 = 100;

/// Long enough for every member to poll the clocks of the others twice.
const TWO_POLLS: Duration = Duration::from_secs(25);

/// An acknowledged put.
struct Write {
    situation: &'static str,
    revision: i64,
    /// The correct time of day at the start and at the end of the call, widened by `TOLERANCE_MS`.
    unix_ms: RangeInclusive<u64>,
}

/// A member whose wall clock is wrong by a day becomes the leader. The revisions that it creates must get their time
/// from the clocks of the other two members, and all members must report the same times.
pub(crate) fn wrong_wall_clock_dates_no_revision(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        let right = cluster.leader(0..3).await;
        let wrong = (right + 1) % 3;
        let third = (right + 2) % 3;
        cluster.settle().await;
        let mut writes = vec![write(cluster, right, "all clocks are right").await];

        cluster.hosts[wrong].shift_clock(if seed.is_multiple_of(2) { DAY_MS } else { -DAY_MS });
        cluster.move_leader(wrong).await;
        writes.push(write(cluster, right, "the new leader's clock has just jumped").await);
        sleep(TWO_POLLS).await;
        writes.push(write(cluster, right, "the leader's clock is wrong").await);

        cluster.hosts[wrong].crash(Crash::Kill).await;
        cluster.hosts[wrong].start().await;
        cluster.move_leader(wrong).await;
        writes.push(write(cluster, right, "the leader has started with a wrong clock").await);

        cluster.hosts[third].crash(Crash::Kill).await;
        sleep(TWO_POLLS).await;
        writes.push(write(cluster, right, "one of the two right clocks is down").await);
        assert!(cluster.hosts[wrong].leads(), "the member with the wrong clock was deposed");
        cluster.hosts[third].start().await;

        check_convergence(&cluster.world, &cluster.hosts).await;
        check_times(cluster, &writes).await;
    })
}

/// Puts a key at the member `at`, whose clock is right.
async fn write(cluster: &SimCluster, at: usize, situation: &'static str) -> Write {
    let unix_ms = || cluster.hosts[at].with(|_, _| clock::unix_ms()).expect("it is up");
    let earliest = unix_ms() - TOLERANCE_MS;
    let revision = cluster.put(at, 1, 10).await.pop_first().expect("one put");
    Write { situation, revision, unix_ms: earliest..=unix_ms() + TOLERANCE_MS }
}

async fn check_times(cluster: &SimCluster, writes: &[Write]) {
    let changes = list_changes(cluster, 0).await;
    for Write { situation, revision, unix_ms } in writes {
        let change = changes.iter().find(|change| change.revision == *revision);
        let listed_ms = change.map(|change| change.time_unix_ms);
        if !listed_ms.is_some_and(|listed_ms| unix_ms.contains(&listed_ms)) {
            cluster.violated(RULE, format!("{situation}: {listed_ms:?} is not in {unix_ms:?}"));
        }
    }
    for at in 1..3 {
        let other = list_changes(cluster, at).await;
        if other != changes {
            cluster.violated(RULE, format!("m0 lists {changes:?}, m{at} lists {other:?}"));
        }
    }
}

/// The changes of the key that [`write`] puts, according to the member `at`.
async fn list_changes(cluster: &SimCluster, at: usize) -> Vec<Change> {
    let mut client = HistoryClient::new(cluster.world.net.connection(FIRST_CLIENT, at));
    let request = ListChangesRequest { key: "k0".into(), ..ListChangesRequest::default() };
    client.list(request).await.expect("a healthy cluster lists changes").into_inner().changes
}
