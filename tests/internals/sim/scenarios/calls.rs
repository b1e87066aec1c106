//! Calls to the etcd API that fail because they are too large, exceed their deadline, or find no quorum. The expected
//! errors match etcd 3.7.1; they were either observed or taken from its source.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate::pb::etcdserverpb::kv_client::KvClient;
use quorate::pb::etcdserverpb::lease_client::LeaseClient;
use quorate::pb::etcdserverpb::request_op;
use quorate::pb::etcdserverpb::watch_client::WatchClient;
use quorate::pb::etcdserverpb::watch_request::RequestUnion;
use quorate::pb::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest,
    WatchRequest,
};
use quorate::pb::v3electionpb::election_client::ElectionClient;
use quorate::pb::v3electionpb::{CampaignRequest, LeaderRequest};
use quorate::pb::v3lockpb::LockRequest;
use quorate::pb::v3lockpb::lock_client::LockClient;
use quorate::raft::PeerConnection;
use tokio::time::sleep;
use tonic::{Code, Request, Status};

use crate::sim::machines::host::{Host, World};
use crate::sim::machines::net::{FIRST_CLIENT, ServerSideDeadline};
use crate::sim::plan::Plan;
use crate::sim::run::in_simulation;

/// A healthy cluster of three members.
struct HealthyCluster<'w> {
    world: &'w Arc<World>,
    hosts: &'w Rc<[Arc<Host>]>,
}

/// Runs `scenario` on a healthy cluster whose plan was adjusted by `change`.
fn on_healthy_cluster(
    change: impl FnOnce(&mut Plan),
    scenario: impl AsyncFnOnce(&HealthyCluster<'_>),
) {
    let mut plan = Plan::without_faults(1);
    change(&mut plan);
    in_simulation(plan, async |world, hosts| scenario(&HealthyCluster { world, hosts }).await);
}

impl HealthyCluster<'_> {
    fn connection(&self, member: usize) -> PeerConnection {
        self.world.net.connection(FIRST_CLIENT, member)
    }

    /// Partitions `member` from the others, and waits until it knows that it has no leader.
    async fn isolate(&self, member: usize) {
        (0..3).filter(|other| *other != member).for_each(|other| {
            for (from, to) in [(member, other), (other, member)] {
                self.world.net.change(from, to, |link| link.is_blocked = true);
            }
        });
        let has_leader =
            || self.hosts[member].with(|member, _| member.node().has_leader()) == Some(true);
        while has_leader() {
            sleep(self.world.plan.heartbeat_interval).await;
        }
    }

    /// Waits until a key can be put at the leader, and returns the leader.
    async fn leader(&self) -> usize {
        loop {
            let leads = |host: &&Arc<Host>| host.with(|member, _| member.node().is_leader());
            let leader = self.hosts.iter().find(|host| leads(host) == Some(true));
            if let Some(leader) = leader.map(|host| host.number) {
                let put = PutRequest { key: "ready".into(), ..PutRequest::default() };
                if KvClient::new(self.connection(leader)).put(put).await.is_ok() {
                    return leader;
                }
            }
            sleep(self.world.plan.heartbeat_interval).await;
        }
    }
}

fn all() -> RangeRequest {
    RangeRequest { key: "k".into(), range_end: "l".into(), ..RangeRequest::default() }
}

fn delete_all() -> DeleteRangeRequest {
    DeleteRangeRequest { key: "k".into(), range_end: "l".into(), prev_kv: true }
}

fn error<T: std::fmt::Debug>(result: Result<T, Status>) -> (Code, String) {
    let status = result.expect_err("no answer");
    (status.code(), status.message().to_owned())
}

/// Regression: a response above 4 GiB crashed the member, and one above 2 GiB was sent although no client could receive
/// it.
#[test]
fn oversized_responses_are_refused() {
    const VALUE: usize = 1000;
    const BYTES_MAX: usize = 5 * VALUE;
    on_healthy_cluster(
        |plan| plan.response_bytes_max = BYTES_MAX,
        async |cluster| {
            let member = cluster.leader().await;
            let mut kv = KvClient::new(cluster.connection(member));
            for number in 0..8 {
                let key = format!("k{number}").into();
                let value = vec![b'v'; VALUE].into();
                kv.put(PutRequest { key, value, ..PutRequest::default() }).await.unwrap();
            }
            let serializable = RangeRequest { serializable: true, ..all() };
            let (code, text) = error(kv.range(serializable).await);
            assert_eq!(code, Code::ResourceExhausted);
            let size = text.strip_prefix("grpc: trying to send message larger than max (");
            let size = size.and_then(|text| text.strip_suffix(&format!(" vs. {BYTES_MAX})")));
            let size: usize = size.expect(&text).parse().unwrap();
            assert!((8 * VALUE..9 * VALUE).contains(&size), "{size}");
            let few = kv.range(RangeRequest { limit: 4, ..all() }).await.unwrap().into_inner();
            assert_eq!((few.kvs.len(), few.count), (4, 8));

            let twice = (0..2).map(|_| RangeRequest { limit: 4, ..all() });
            let twice = twice.map(request_op::Request::RequestRange);
            let success = twice.map(|request| RequestOp { request: Some(request) }).collect();
            let txn = TxnRequest { success, ..TxnRequest::default() };
            assert_eq!(error(kv.txn(txn).await).0, Code::ResourceExhausted);

            let parts = kv.range_stream(all()).await.unwrap().into_inner();
            assert_eq!(pairs(parts).await.unwrap(), 8, "a stream has as many messages as it needs");
            let sorted = RangeRequest { sort_target: 4, ..all() };
            let parts = kv.range_stream(sorted).await.unwrap().into_inner();
            let (code, text) = error(pairs(parts).await);
            assert_eq!(code, Code::ResourceExhausted);
            assert!(text.starts_with("trying to send message larger than max"), "{text}");

            let mut watch = watch_with_previous(cluster.connection(member)).await;
            watch.message().await.unwrap().expect("it is created");
            assert_eq!(error(kv.delete_range(delete_all()).await).0, Code::ResourceExhausted);
            assert_eq!(error(watch.message().await).0, Code::ResourceExhausted);
            // As in etcd: a transaction whose response cannot be sent has still been applied.
            assert_eq!(kv.range(all()).await.unwrap().into_inner().count, 0);
        },
    );
}

async fn pairs(
    mut parts: tonic::Streaming<quorate::pb::etcdserverpb::RangeStreamResponse>,
) -> Result<usize, Status> {
    let mut pairs = 0;
    while let Some(part) = parts.message().await? {
        pairs += part.range_response.map_or(0, |part| part.kvs.len());
    }
    Ok(pairs)
}

async fn watch_with_previous(
    connection: PeerConnection,
) -> tonic::Streaming<quorate::pb::etcdserverpb::WatchResponse> {
    let create = WatchCreateRequest {
        key: "k".into(),
        range_end: "l".into(),
        prev_kv: true,
        ..WatchCreateRequest::default()
    };
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let requests = futures_util::stream::iter([create]);
    WatchClient::new(connection).watch(requests).await.unwrap().into_inner()
}

/// A request whose deadline is enforced by the member only.
fn with_deadline<T>(timeout: Duration, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(timeout);
    request.extensions_mut().insert(ServerSideDeadline);
    request
}

fn late() -> (Code, String) {
    (Code::DeadlineExceeded, "context deadline exceeded".to_owned())
}

/// Regression: Lock requests kept waiting past their deadline unless their client cancelled the call.
#[test]
fn calls_end_at_their_deadline() {
    const SOON: Duration = Duration::from_secs(2);
    on_healthy_cluster(
        |_| {},
        async |cluster| {
            let member = cluster.leader().await;
            let mut kv = KvClient::new(cluster.connection(member));
            let mut lock = LockClient::new(cluster.connection(member));
            let mut election = ElectionClient::new(cluster.connection(member));
            let name = || LockRequest { name: "k".into(), lease: 0 };
            lock.lock(with_deadline(SOON, name())).await.expect("a free lock");
            let begun = cluster.world.log.now();
            assert_eq!(error(lock.lock(with_deadline(SOON, name())).await), late());
            let campaign = CampaignRequest { name: "k".into(), ..CampaignRequest::default() };
            assert_eq!(error(election.campaign(with_deadline(SOON, campaign)).await), late());
            let took = cluster.world.log.now() - begun;
            assert!((2 * SOON..2 * SOON + Duration::from_millis(500)).contains(&took), "{took:?}");
            // Wait until both calls that timed out have left the lock's queue.
            while kv.range(all()).await.unwrap().into_inner().count > 1 {
                sleep(cluster.world.plan.heartbeat_interval).await;
            }

            let leader = LeaderRequest { name: "k".into() };
            let mut observed =
                election.observe(with_deadline(SOON, leader)).await.unwrap().into_inner();
            observed.message().await.unwrap().expect("the holder of the lock leads");
            assert_eq!(error(observed.message().await), late());
            let silent = with_deadline(SOON, futures_util::stream::pending());
            let mut watch = WatchClient::new(cluster.connection(member)).watch(silent).await;
            let watch = watch.as_mut().unwrap().get_mut();
            assert_eq!(error(watch.message().await), late());
            let silent = with_deadline(SOON, futures_util::stream::pending());
            let mut alive =
                LeaseClient::new(cluster.connection(member)).lease_keep_alive(silent).await;
            assert_eq!(error(alive.as_mut().unwrap().get_mut().message().await), late());

            cluster.isolate(member).await;
            let put = PutRequest { key: "k".into(), ..PutRequest::default() };
            assert_eq!(error(kv.put(with_deadline(SOON, put)).await), late());
        },
    );
}

/// Expects the errors that etcd 3.7.1 returns when two of three members have been killed.
#[test]
fn calls_without_a_quorum_fail_like_in_etcd() {
    on_healthy_cluster(
        |_| {},
        async |cluster| {
            let member = cluster.leader().await;
            cluster.isolate(member).await;
            let timed_out = "etcdserver: request timed out".to_owned();
            let mut kv = KvClient::new(cluster.connection(member));
            let range = kv.range(with_deadline(Duration::from_secs(60), all())).await;
            assert_eq!(error(range), (Code::Unavailable, timed_out.clone()));
            let put = PutRequest { key: "k".into(), ..PutRequest::default() };
            let put = kv.put(with_deadline(Duration::from_secs(60), put)).await;
            assert_eq!(error(put), late());
            let mut election = ElectionClient::new(cluster.connection(member));
            let leader = LeaderRequest { name: "k".into() };
            let response =
                election.leader(with_deadline(Duration::from_secs(60), leader.clone())).await;
            assert_eq!(error(response), (Code::Unknown, timed_out.clone()));
            let observed = election.observe(with_deadline(Duration::from_secs(60), leader)).await;
            let ended = observed.unwrap().into_inner().message().await;
            assert_eq!(
                error(ended),
                (Code::Unavailable, timed_out),
                "etcd ends it without an error"
            );
        },
    );
}

/// A write that finds no leader is not appended to any log. It fails with DeadlineExceeded, so etcd clients retry it.
/// etcd 3.7.1 behaves the same way when two of three members have been killed.
#[test]
fn write_without_a_leader_can_be_retried() {
    on_healthy_cluster(
        |_| {},
        async |cluster| {
            let member = (cluster.leader().await + 1) % 3;
            cluster.isolate(member).await;
            let kv = KvClient::new(cluster.connection(member));
            let put = async || {
                let put = PutRequest { key: "k".into(), ..PutRequest::default() };
                error(kv.clone().put(with_deadline(Duration::from_secs(60), put)).await)
            };
            // Ignore the error of the first put, which may still have been forwarded to the leader.
            put().await;
            assert_eq!(put().await, late());
        },
    );
}
