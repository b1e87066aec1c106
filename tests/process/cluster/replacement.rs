//! Members are replaced repeatedly while clients write: no acknowledged write is lost, and writes are hardly
//! interrupted.
//!
//! | variable | meaning |
//! |---|---|
//! | `QUORATE_CHANGES` | how many members are replaced (default: 3) |
//! | `QUORATE_SEED` | the seed that a failed run printed |
//! | `QUORATE_STRICT=1` | enforce the limits [`PLANNED_MAX`] and [`UNPLANNED_MAX`] |

use std::time::Duration;

use quorate_proto::etcdserverpb::cluster_client::ClusterClient;
use quorate_proto::etcdserverpb::{MemberAddRequest, MemberRemoveRequest};
use quorate_tasks::clock;
use support::client::{assert_same_data, channel};
use support::cluster::{Cluster, status};
use support::load::{Clients, Load};
use support::server::{Server, program_under_test};
use support::{is_strict, number, seed};
use tonic::transport::Channel;

/// The longest time without a write while a healthy member, possibly the leader, is removed.
const PLANNED_MAX: Duration = Duration::from_millis(300);

/// The longest time without a write while a member that has crashed is removed.
const UNPLANNED_MAX: Duration = Duration::from_secs(2);

const TIMEOUT: Duration = Duration::from_secs(60);

fn client(server: &Server) -> ClusterClient<Channel> {
    ClusterClient::new(channel(server.endpoint(), TIMEOUT))
}

/// Removes the member `at`, whether or not it is running, with the steps that an etcd operator would take. Then adds a
/// new member with an empty disk at the same address. Returns the old member.
async fn turn_over(cluster: &mut Cluster, at: usize, is_dead: bool) -> Server {
    let id = status(cluster.members[at].endpoint()).await.expect("it runs").header;
    let id = id.expect("a status has a header").member_id;
    if is_dead {
        cluster.members[at].kill().await;
    }
    let other = (at + 1) % cluster.members.len();
    let mut operator = client(&cluster.members[other]);
    // Retry, because the removal is refused while there is no leader, or while too many members have only just joined.
    let deadline = clock::now() + TIMEOUT;
    while let Err(status) = operator.member_remove(MemberRemoveRequest { id }).await {
        let is_done = status.message() == "etcdserver: member not found";
        assert!(is_done || clock::now() < deadline, "{status}");
        if is_done {
            break;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let gone = &mut cluster.members[at];
    if !is_dead {
        gone.until_exit(TIMEOUT).await;
    }
    let addresses = gone.launched().addresses.clone();
    let all = gone.launched().all.clone();
    let request =
        MemberAddRequest { peer_ur_ls: vec![addresses.peer_url.clone()], is_learner: false };
    while let Err(status) = operator.member_add(request.clone()).await {
        let is_done = status.message() == "etcdserver: Peer URLs already exists";
        assert!(is_done || clock::now() < deadline, "{status}");
        if is_done {
            break;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let flags = ["--initial-cluster-state=existing"];
    let new = Server::spawn(&program_under_test(), &addresses, &all, &flags);
    let old = std::mem::replace(&mut cluster.members[at], new);
    cluster.members[at].until_ready().await;
    old
}

mod busy {
    use super::*;

    #[tokio::test]
    #[ignore = "slow"]
    async fn all_machines_are_replaced_under_load() {
        let mut rng = fastrand::Rng::with_seed(seed());
        let mut cluster = Cluster::start(&program_under_test(), 3);
        let endpoints = cluster.endpoints();
        let clients = Clients { putters: 12, counters: 4 };
        let load = Load::new(endpoints.clone(), clients, rng.u64(..));
        let change = async {
            let mut gaps = Vec::new();
            let mut gone = Vec::new();
            for round in 1..=number("QUORATE_CHANGES", 3) {
                load.until_more(50, TIMEOUT).await;
                // The leader is removed in about half of the rounds.
                let leader = cluster.leader().await;
                let at = if rng.bool() { leader } else { (leader + 1 + rng.usize(..2)) % 3 };
                let is_dead = round % 3 == 0;
                let begun = clock::now();
                // The old member is kept until the end: removing its files now could block all flushes on the same disk for
                // half a second.
                gone.push(turn_over(&mut cluster, at, is_dead).await);
                load.until_more(1, TIMEOUT).await;
                let gap = load.longest_gap(begun, clock::now());
                let who = if at == leader { "leader" } else { "follower" };
                let how = is_dead;
                eprintln!(
                    "change {round}: {who}, dead: {how}, {} ms without a write",
                    gap.as_millis()
                );
                gaps.push((is_dead, gap));
            }
            load.until_more(50, TIMEOUT).await;
            load.stop();
            gaps
        };
        let (gaps, ()) = futures_util::future::join(change, load.run()).await;
        for endpoint in &endpoints {
            load.check(endpoint).await;
        }
        let revision = assert_same_data(&endpoints).await;
        eprintln!("{} writes, all members are equal at revision {revision}", load.acknowledged());
        for (is_dead, gap) in gaps {
            let max = if is_dead { UNPLANNED_MAX } else { PLANNED_MAX };
            assert!(!is_strict() || gap <= max, "{gap:?} without a write, dead: {is_dead}");
        }
    }
}
