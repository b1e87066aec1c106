//! Clients that give up on a waiting Lock or Campaign call, and repeat it with the same lease through another member.

use std::cell::Cell;
use std::time::Duration;

use fastrand::Rng;
use futures_util::future::join_all;
use quorate::pb::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest};
use quorate::pb::v3electionpb::CampaignRequest;
use quorate::pb::v3electionpb::election_client::ElectionClient;
use quorate::pb::v3lockpb::LockRequest;
use quorate::pb::v3lockpb::lock_client::LockClient;
use support::history::{Op, Outcome};
use support::workload::ClusterClient;
use tokio::time::{sleep, timeout};

use crate::sim::machines::host::Crash;
use crate::sim::machines::net::FIRST_CLIENT;
use crate::sim::run::{check_convergence, connection};
use crate::sim::scenarios::{SimCluster, run_scenario};

const RULE: &str = "one holder at a time (crates/state/src/queue_calls.rs)";

const CLIENTS: usize = 4;
const TURNS: i64 = 3;

/// Members are paused, cut off and killed at random, so they report canceled calls late or never. No lease expires, so
/// the lock must pass on only when its holder releases it, and every client must get its turns.
pub(crate) fn repeat_their_calls(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        cluster.leader(0..3).await;
        cluster.settle().await;
        let mut rng = Rng::with_seed(seed);
        let (holders, is_over) = (Cell::new(0), Cell::new(false));
        let clients =
            join_all((0..CLIENTS).map(|client| contend(cluster, client, &holders, rng.fork())));
        let faults = async {
            while !is_over.get() {
                sleep(Duration::from_millis(rng.u64(500..2000))).await;
                disturb(cluster, &mut rng).await;
            }
        };
        let clients = async {
            clients.await;
            is_over.set(true);
        };
        tokio::join!(clients, faults);
        check_convergence(&cluster.world, &cluster.hosts).await;
    })
}

async fn disturb(cluster: &SimCluster, rng: &mut Rng) {
    let (at, fault) = (rng.usize(..3), rng.u8(..5));
    let host = &cluster.hosts[at];
    for is_on in [true, false] {
        match fault {
            0 | 1 => host.pause(is_on),
            2 | 3 => (1..3).for_each(|other| cluster.block(at, (at + other) % 3, is_on)),
            _ if is_on => host.crash(Crash::Kill).await,
            _ => host.start().await,
        }
        if is_on {
            sleep(Duration::from_millis(rng.u64(2000..6000))).await;
        }
    }
}

async fn contend(cluster: &SimCluster, client: usize, holders: &Cell<usize>, mut rng: Rng) {
    for lease in (1..=TURNS).map(|turn| turn + TURNS * client as i64) {
        let grant = Op::Grant(LeaseGrantRequest { id: lease, ttl: 9999 });
        call_anywhere(cluster, grant, "lease already exists").await;
        loop {
            let patience = Duration::from_millis(rng.u64(300..3000));
            let acquired = acquire(cluster, client, rng.usize(..3), lease);
            match timeout(patience, acquired).await {
                Ok(true) => break,
                Ok(false) => sleep(Duration::from_millis(50)).await,
                Err(_) => {}
            }
        }
        if holders.replace(holders.get() + 1) > 0 {
            cluster.violated(RULE, format!("lease {lease} got the lock while it was held"));
        }
        sleep(Duration::from_millis(rng.u64(1000..4000))).await;
        holders.set(holders.get() - 1);
        call_anywhere(cluster, Op::Revoke(LeaseRevokeRequest { id: lease }), "lease not found")
            .await;
    }
}

/// Half of the clients use Lock, and the others Campaign. Both share one queue.
async fn acquire(cluster: &SimCluster, client: usize, at: usize, lease: i64) -> bool {
    let (connection, name) =
        (cluster.world.net.connection(FIRST_CLIENT + client, at), "queue".into());
    if client.is_multiple_of(2) {
        return LockClient::new(connection).lock(LockRequest { name, lease }).await.is_ok();
    }
    let request = CampaignRequest { name, lease, value: "candidate".into() };
    ElectionClient::new(connection).campaign(request).await.is_ok()
}

/// Tries the members in turn until `op` succeeds, or is refused with `repeated` because an earlier attempt has.
async fn call_anywhere(cluster: &SimCluster, op: Op, repeated: &str) {
    for at in (0..3).cycle() {
        let connection = connection(&cluster.world, &cluster.hosts, at);
        match timeout(Duration::from_millis(300), connection.call(op.clone())).await {
            Ok(Outcome::Ok(_)) => return,
            Ok(Outcome::Refused(text)) if text.ends_with(repeated) => return,
            _ => sleep(Duration::from_millis(50)).await,
        }
    }
}
