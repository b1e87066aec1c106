//! kill -9 of real members under load: no acknowledged write is lost, none is applied twice, and the cluster recovers
//! soon.
//!
//! | variable | meaning |
//! |---|---|
//! | `QUORATE_KILLS` | number of kills (default: 5) |
//! | `QUORATE_SEED` | the seed that a failed run printed |
//! | `QUORATE_STRICT=1` | enforce the limit [`UNAVAILABLE_MAX`] after each kill |
//! | `QUORATE_TEST_SERVER` | the binary to test instead of our own |

use std::time::{Duration, Instant};

use quorate_tasks::clock;
use rustix::process::Signal;
use support::client::{assert_same_data, channel, get, kv, put};
use support::cluster::Cluster;
use support::load::{Clients, Load};
use support::server::program_under_test;
use support::{is_strict, number, seed};

/// The longest time without an acknowledged write after the leader is killed, with default flags.
const UNAVAILABLE_MAX: Duration = Duration::from_secs(2);

/// How long the load may take to make progress after a crash, on a busy machine.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(60);

/// Kills the leader (or the only member) `QUORATE_KILLS` times at random moments under load, and restarts it each time.
/// Returns the time of each kill.
async fn kill_leaders(cluster: &mut Cluster, load: &Load, rng: &mut fastrand::Rng) -> Vec<Instant> {
    let mut kills = Vec::new();
    for round in 1..=number("QUORATE_KILLS", 5) {
        load.until_more(50, PROGRESS_TIMEOUT).await;
        tokio::time::sleep(Duration::from_millis(rng.u64(0..700))).await;
        let leader = cluster.leader().await;
        let alone = cluster.members.len() == 1;
        let member = &mut cluster.members[leader];
        kills.push(clock::now());
        member.kill().await;
        if !alone {
            load.until_more(1, PROGRESS_TIMEOUT).await;
            tokio::time::sleep(Duration::from_millis(rng.u64(0..700))).await;
        }
        member.restart();
        member.until_ready().await;
        load.until_more(1, PROGRESS_TIMEOUT).await;
        let now = clock::now();
        let killed = kills[kills.len() - 1];
        let gap = load.longest_gap(killed, now);
        eprintln!("kill {round}: member {leader}, {} ms without a write", gap.as_millis());
    }
    kills
}

/// Prints how long the cluster was unavailable after each kill. If `strict` is set, also checks that time against the
/// limit.
fn report_gaps(load: &Load, kills: &[Instant], strict: bool) {
    let ends = kills.iter().skip(1).copied().chain([clock::now()]);
    let mut gaps: Vec<Duration> =
        kills.iter().zip(ends).map(|(kill, end)| load.longest_gap(*kill, end)).collect();
    gaps.sort_unstable();
    let (Some(longest), Some(median)) = (gaps.last(), gaps.get(gaps.len() / 2)) else { return };
    eprintln!(
        "{} kills, {} writes acknowledged, {} in doubt; longest gap after a kill: median {} ms, \
         maximum {} ms",
        kills.len(),
        load.acknowledged(),
        load.in_doubt(),
        median.as_millis(),
        longest.as_millis()
    );
    if strict && is_strict() {
        assert!(*longest <= UNAVAILABLE_MAX, "{longest:?} without any write");
    }
}

/// Runs the load during the kills, then checks every member against the recorded writes.
async fn survive_kills(count: usize, clients: Clients) {
    let mut rng = fastrand::Rng::with_seed(seed());
    let mut cluster = Cluster::start(&program_under_test(), count);
    let endpoints = cluster.endpoints();
    let load = Load::new(endpoints.clone(), clients, rng.u64(..));
    let kill = async {
        let kills = kill_leaders(&mut cluster, &load, &mut rng).await;
        load.until_more(50, PROGRESS_TIMEOUT).await;
        load.stop();
        kills
    };
    let (kills, ()) = futures_util::future::join(kill, load.run()).await;
    for endpoint in &endpoints {
        load.check(endpoint).await;
    }
    let revision = assert_same_data(&endpoints).await;
    eprintln!("all members are equal at revision {revision}");
    report_gaps(&load, &kills, count > 1);
}

mod busy {
    use super::*;

    /// The central guarantee: an acknowledged write survives the loss of the leader, and later reads see it.
    #[tokio::test]
    #[ignore = "slow"]
    async fn cluster_loses_nothing_when_leaders_are_killed() {
        let clients = Clients { putters: 6, counters: 3 };
        survive_kills(3, clients).await;
    }

    /// Regression: a command that a follower had forwarded to a failed leader timed out after seven seconds, with an
    /// unknown result.
    #[tokio::test]
    async fn put_through_a_follower_outlives_the_leader() {
        let cluster = Cluster::start(&program_under_test(), 3);
        let leader = cluster.leader().await;
        let follower = (leader + 1) % 3;
        let risen = "all members support this feature level";
        cluster.members[follower].until_line(risen, PROGRESS_TIMEOUT).await;
        cluster.members[leader].signal(Signal::STOP);
        let mut client = kv(channel(cluster.members[follower].endpoint(), PROGRESS_TIMEOUT));
        client.put(put("a", "b")).await.expect("the next leader writes it");

        // The old leader receives the command now, and must not write it again.
        cluster.members[leader].signal(Signal::CONT);
        let mut client = kv(channel(cluster.members[leader].endpoint(), PROGRESS_TIMEOUT));
        client.put(put("b", "b")).await.expect("the old leader follows the new one");
        let stored = client.range(get("a")).await.expect("a read").into_inner();
        assert_eq!(stored.kvs[0].version, 1, "the put was executed once");
    }
}

mod long {
    use super::*;

    /// A single member cannot recover from a peer: what it acknowledged must be on its own disk.
    #[tokio::test]
    #[ignore = "slow"]
    async fn single_member_loses_nothing_when_killed() {
        let clients = Clients { putters: 6, counters: 3 };
        survive_kills(1, clients).await;
    }
}
