//! Scenarios of slow and silent connections between members.

use std::sync::Arc;
use std::time::Duration;

use quorate::api::redis::service::{RedisService, Subscription};
use quorate::api::zookeeper::service::ZooKeeperService;
use quorate::clock;
use quorate::member::Member;
use quorate::pb::etcdserverpb::{PutRequest, RangeRequest};
use quorate::pb::quorate::peer::AddMember;
use quorate::pb::quorate::peer::change_request::Change;
use quorate_redis::reply::Data;
use quorate_zookeeper::{Command, Outcome as ZooKeeperOutcome, PASSWORD_BYTES};
use support::history::{Op, Outcome};
use support::workload::ClusterClient;
use tokio::time::sleep;

use crate::sim::machines::host::{Crash, member_id};
use crate::sim::machines::net::{Link, peer_urls};
use crate::sim::plan::Plan;
use crate::sim::run::connection;
use crate::sim::scenarios::{SimCluster, run_scenario, run_scenario_in};

/// A put and a linearizable read at the member `at`. Returns how long the read took.
async fn put_and_get(cluster: &SimCluster, at: usize) -> Duration {
    let connection = connection(&cluster.world, &cluster.hosts, at);
    let put = PutRequest { key: "k".into(), value: "v".into(), ..PutRequest::default() };
    let get = RangeRequest { key: "k".into(), ..RangeRequest::default() };
    let mut began = clock::now();
    for op in [Op::Put(put), Op::Range(get)] {
        began = clock::now();
        let outcome = connection.call(op).await;
        if !matches!(outcome, Outcome::Ok(_)) {
            cluster.violated("clients make progress", format!("{outcome:?} from m{at}"));
        }
    }
    clock::now() - began
}

/// Regression: if a round trip took longer than the heartbeat interval, all responses to heartbeats were ignored, and
/// the cluster elected one leader after another. Reads at followers timed out.
pub(crate) fn round_trips_outlast_heartbeat_intervals(seed: u64) -> Vec<String> {
    // In the simulation, a call takes up to two round trips, because it connects first.
    let heartbeat_interval = Duration::from_millis([100, 200][seed as usize % 2]);
    let delay_min = heartbeat_interval * 52 / 100;
    let delay_max = heartbeat_interval * 56 / 100;
    let defaults = Plan::without_faults(seed);
    let plan = Plan {
        heartbeat_interval,
        election_timeout: heartbeat_interval * 10,
        link: Link { delay_min, delay_max, ..defaults.link },
        call_timeout: Duration::from_secs(3),
        ..defaults
    };
    run_scenario_in(plan, async |cluster| {
        let leader = cluster.leader(0..3).await;
        sleep(Duration::from_secs(5)).await;
        let term = || cluster.hosts[leader].with(|member, _| member.node().leadership().term);
        let before = term();
        for at in (0..3).cycle().take(30) {
            put_and_get(cluster, at).await;
            sleep(Duration::from_secs(1)).await;
        }
        if term() != before || !cluster.hosts[leader].leads() {
            let what = format!("term {before:?} became {:?}", term());
            cluster.violated("the leader stays while messages arrive in time", what);
        }
    })
}

/// Regression: to confirm a read, a leader asked only a group of voters that are adjacent in the member list. If silent
/// and responsive voters alternated in that list, each read waited for a timeout.
pub(crate) fn silent_voters_delay_one_read(seed: u64) -> Vec<String> {
    run_scenario_in(Plan { members: 5, ..Plan::without_faults(seed) }, async |cluster| {
        let leader = cluster.leader(0..5).await;
        put_and_get(cluster, leader).await;
        let followers: Vec<usize> = (0..5).filter(|at| *at != leader).collect();
        for silent in [followers[0], followers[2]] {
            cluster.block(leader, silent, true);
        }
        put_and_get(cluster, leader).await;
        for _ in 0..5 {
            let took = put_and_get(cluster, leader).await;
            if took > Duration::from_millis(30) {
                let rule = "a read waits for no silent voter while a majority responds";
                cluster.violated(rule, format!("{took:?}"));
            }
        }
    })
}

/// A read replica that is 100 ms away delays no request at the voters, and its own reads see every earlier write.
pub(crate) fn distant_replica_delays_no_write(seed: u64) -> Vec<String> {
    const DELAY: Duration = Duration::from_millis(50);
    run_scenario_in(Plan { spares: 1, ..Plan::without_faults(seed) }, async |cluster| {
        let leader = cluster.leader(0..3).await;
        // Wait for the feature level that replicas need.
        sleep(Duration::from_secs(10)).await;
        for (from, to) in (0..3).flat_map(|voter| [(voter, 3), (3, voter)]) {
            cluster.world.net.change(from, to, |link| {
                (link.delay_min, link.delay_max) = (DELAY, DELAY);
            });
        }
        let add =
            AddMember { peer_urls: peer_urls(3), is_learner: true, replaces: 0, is_replica: true };
        let added = cluster.hosts[leader].change_members(Change::Add(add)).await;
        added.expect("it is up").expect("there is room for a replica");
        cluster.hosts[3].replace_machine();
        cluster.hosts[3].start().await;
        cluster.put(3, 1, 10).await;
        for voter in (0..3).cycle().take(60) {
            let get = Op::Range(RangeRequest { key: "k".into(), ..RangeRequest::default() });
            let began = clock::now();
            cluster.put(voter, 1, 10).await;
            let written = cluster.call_until_ok(voter, get.clone()).await;
            let took = clock::now() - began;
            if took >= 2 * DELAY {
                cluster.violated("voters wait for no replica", format!("{took:?} at m{voter}"));
            }
            let read = cluster.call_until_ok(3, get).await;
            if read < written {
                let what = format!("revision {read} after {written}");
                cluster.violated("reads at a replica are linearizable", what);
            }
        }
    })
}

/// Regression: a leader lost contact with a member and then stepped down. The former leader never sent that member a
/// pub/sub message again.
pub(crate) fn messages_reach_a_member_that_is_back(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        let first = cluster.leader(0..3).await;
        let restarted = (first + 1) % 3;
        let next = (first + 2) % 3;
        put_and_get(cluster, next).await;
        cluster.hosts[restarted].crash(Crash::Kill).await;
        sleep(Duration::from_secs(4)).await;
        let id = member_id(next);
        cluster.hosts[first]
            .call(|member, _| async move { member.cluster.move_leader(id).await })
            .await;
        cluster.leader(std::iter::once(next)).await;
        cluster.hosts[restarted].start().await;
        sleep(Duration::from_secs(1)).await;
        let channel = Subscription::in_channel(Data::from(&b"news"[..]), false);
        let _subscriber = cluster.hosts[restarted].with(|member, _| {
            let subscriber = RedisService::of(member)
                .pubsub()
                .subscriber(&quorate::memory::Consumer::unlimited());
            RedisService::of(member).pubsub().subscribe(&subscriber, channel.clone());
            subscriber
        });
        let publish = |member: Arc<Member>, _| async move {
            Ok(RedisService::of(&member).publish_message(&channel, &Data::from(&b"x"[..])).await)
        };
        let received = cluster.hosts[first].call(publish).await;
        if received != Some(1) {
            let what = format!("m{first} reached {received:?} subscribers on m{restarted}");
            cluster.violated("messages reach all members that run", what);
        }
    })
}

/// Regression: sessions that could not be renewed without a majority expired as soon as the majority was back, and
/// their ephemeral nodes were deleted.
pub(crate) fn zookeeper_sessions_outlast_a_lost_majority(seed: u64) -> Vec<String> {
    // With the longer of the two election timeouts, the leader notices the outage only after the sessions would have
    // expired.
    let election_timeout = Duration::from_secs([1, 5][seed as usize % 2]);
    let heartbeat_interval = election_timeout / 10;
    let plan = Plan { election_timeout, heartbeat_interval, ..Plan::without_faults(seed) };
    run_scenario_in(plan, async |cluster| {
        let leader = cluster.leader(0..3).await;
        cluster.settle().await;
        let timeout = Duration::from_secs(4);
        let timeout_ms = timeout.as_millis() as i32;
        let command = Command::CreateSession { password: [1; PASSWORD_BYTES], timeout_ms };
        let create = |member: Arc<Member>, client| async move {
            ZooKeeperService::of(&member).write(&client, &command).await
        };
        let created = cluster.hosts[leader].call(create).await;
        let Some(ZooKeeperOutcome::Connected(grant)) = created else {
            return cluster.violated("clients make progress", format!("{created:?}"));
        };
        let followers = || (0..3).filter(|at| *at != leader).map(|at| &cluster.hosts[at]);
        followers().for_each(|host| host.pause(true));
        sleep(timeout + Duration::from_millis(500)).await;
        followers().for_each(|host| host.pause(false));
        let is_open = || {
            let exists = |member: &Arc<Member>, _: &_| {
                member.reads.blocking_state().zookeeper().session(grant.session).is_some()
            };
            cluster.hosts[leader].with(exists) == Some(true)
        };
        let rule = "sessions have their timeout to reconnect after an outage (docs/zookeeper.md)";
        sleep(timeout / 2).await;
        if !is_open() {
            cluster.violated(rule, "the session ended at once".to_owned());
        }
        sleep(timeout * 2).await;
        if is_open() {
            cluster.violated(rule, "the session never ended".to_owned());
        }
    })
}
