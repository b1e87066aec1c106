//! The bystander: a well-behaved client that the load of the test must not harm. It runs on its own thread, so that
//! preparing large requests does not delay it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use futures_util::stream;
use parking_lot::Mutex;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::{LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest};
use quorate_proto::v3electionpb::election_client::ElectionClient;
use quorate_proto::v3electionpb::{CampaignRequest, ProclaimRequest};
use quorate_tasks::clock;
use quorate_zookeeper::flag;
use serde_json::json;
use support::client::channel;
use support::dynamodb::{self, DynamoDb};
use support::redis::Redis;
use support::zookeeper::{self, ZooKeeper};
use tokio::sync::oneshot;

use super::{Addresses, TIMEOUT};

const LEASE: i64 = 1;
const LEASE_TTL: Duration = Duration::from_secs(5);

/// Java clients disconnect when they get no reply for two thirds of their session timeout. The session timeout is 10 s
/// here.
const PING_GAP_MAX: Duration = Duration::from_millis(6600);

const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
const WRITE_INTERVAL: Duration = Duration::from_millis(10);

/// The latencies that the bystander has measured.
#[derive(Default)]
struct Record {
    /// For each API, how long each small write took until it succeeded.
    waits: BTreeMap<&'static str, Vec<Duration>>,
    /// The longest wait during the current case.
    longest: Duration,
    /// The cases so far, each with its longest wait.
    cases: Vec<(String, Duration)>,
}

/// A running bystander. Its thread panics if it loses its lease, its session or a lock.
pub(super) struct Bystander {
    record: Arc<Mutex<Record>>,
    stop: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

impl Bystander {
    /// Takes the locks through `member`, and keeps them.
    #[expect(clippy::disallowed_methods, reason = "a panic of the thread fails only this test")]
    pub(super) async fn start(member: Addresses) -> Bystander {
        let record = Arc::new(Mutex::default());
        let (stop, stopped) = oneshot::channel();
        let (ready, is_ready) = oneshot::channel();
        let shared = Arc::clone(&record);
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.unwrap().block_on(async {
                tokio::select! {
                    () = Box::pin(hold_locks(&member, &shared, ready)) => {}
                    _ = stopped => {}
                }
            });
        });
        is_ready.await.expect("the bystander gets its locks");
        Bystander { record, stop, thread }
    }

    /// Whether the bystander has lost a lock or a connection.
    pub(super) fn is_harmed(&self) -> bool {
        self.thread.is_finished()
    }

    /// Returns the longest wait since the last call.
    pub(super) fn end_case(&self, name: &str) -> Duration {
        let mut record = self.record.lock();
        let longest = std::mem::take(&mut record.longest);
        record.cases.push((name.to_owned(), longest));
        longest
    }

    /// Panics if a write has waited for longer than `wait_max`, or if too many were slow.
    pub(super) fn finish(self, wait_max: Duration) {
        self.stop.send(()).expect("the bystander was not harmed");
        self.thread.join().expect("the bystander was not harmed");
        let mut record = self.record.lock();
        for (api, waits) in &mut record.waits {
            waits.sort_unstable();
            let [median, p99] = [50, 99].map(|percent| waits[waits.len() * percent / 100]);
            eprintln!("{api}: {} small writes, median {median:.1?}, p99 {p99:.1?}", waits.len());
        }
        record.cases.retain(|(_, longest)| *longest > wait_max);
        assert!(record.cases.is_empty(), "waits beyond {wait_max:?}: {:#?}", record.cases);
    }
}

/// Repeats `write`, which returns whether it has succeeded, and records how long each success takes.
async fn keep_writing(
    api: &'static str,
    record: &Mutex<Record>,
    mut write: impl AsyncFnMut() -> bool,
) {
    loop {
        let began = clock::now();
        while !write().await {
            tokio::time::sleep(WRITE_INTERVAL).await;
        }
        let waited = clock::now() - began;
        {
            let mut record = record.lock();
            record.waits.entry(api).or_default().push(waited);
            record.longest = record.longest.max(waited);
        }
        tokio::time::sleep(WRITE_INTERVAL).await;
    }
}

/// Calls `renew` in a loop; `renew` returns whether the renewal was acknowledged. Panics if no renewal is acknowledged
/// for `gap_max`, because a real client would give up at that point.
async fn keep_renewing(what: &str, gap_max: Duration, mut renew: impl AsyncFnMut() -> bool) {
    loop {
        let renewed = async {
            tokio::time::sleep(RENEWAL_INTERVAL).await;
            while !renew().await {
                tokio::time::sleep(WRITE_INTERVAL).await;
            }
        };
        let renewed = tokio::time::timeout(gap_max, renewed).await;
        renewed.unwrap_or_else(|_| panic!("{what} was not renewed in time"));
    }
}

async fn hold_locks(member: &Addresses, record: &Mutex<Record>, ready: oneshot::Sender<()>) {
    let channel = channel(&member.etcd, TIMEOUT);
    let mut leases = LeaseClient::new(channel.clone());
    let ttl = LEASE_TTL.as_secs().cast_signed();
    leases.lease_grant(LeaseGrantRequest { id: LEASE, ttl }).await.unwrap();
    let mut election = ElectionClient::new(channel);
    let campaign = CampaignRequest { name: "bystander".into(), lease: LEASE, value: "0".into() };
    let leader = election.campaign(campaign).await.unwrap().into_inner().leader;

    let mut session = ZooKeeper::open(&member.zookeeper).await;
    session.call(zookeeper::create("/bystander", flag::EPHEMERAL)).await.unwrap();
    // Use a separate session for the writes, because the test client cannot ping while it waits for a reply.
    let writer = ZooKeeper::connect(&member.zookeeper, &zookeeper::new_session(40_000)).await;
    let mut writer = writer.unwrap();

    // Use database 15, because the cases flush database 0.
    let mut redis = Redis::at(&member.redis).await.unwrap();
    assert_eq!(redis.call("select 15").await, "+OK");
    assert_eq!(redis.call("set lock me nx px 30000").await, "+OK");

    let mut dynamodb = DynamoDb::at(&member.dynamodb);
    dynamodb.call("CreateTable", &dynamodb::table("bystander")).await.unwrap();
    let item = json!({"TableName": "bystander", "Item": {"id": {"S": "lock"}}});

    ready.send(()).unwrap();
    tokio::join!(
        keep_renewing("the lease", LEASE_TTL, async || {
            let request = stream::iter([LeaseKeepAliveRequest { id: LEASE }]);
            let Ok(responses) = leases.lease_keep_alive(request).await else { return false };
            let Ok(Some(response)) = responses.into_inner().message().await else { return false };
            assert!(response.ttl > 0, "the lease has expired");
            true
        }),
        keep_renewing("the session", PING_GAP_MAX, async || {
            session.ping().await;
            true
        }),
        keep_writing("etcd", record, async || {
            let request = ProclaimRequest { leader: leader.clone(), value: "1".into() };
            let result = election.proclaim(request).await;
            result.inspect_err(|it| assert!(!it.message().contains("not leader"), "{it}")).is_ok()
        }),
        keep_writing("ZooKeeper", record, async || {
            let result = writer.call(zookeeper::set_data("/bystander", b"1")).await;
            assert_ne!(result, Err(quorate_zookeeper::Code::NoNode), "the session has expired");
            result.is_ok()
        }),
        keep_writing("Redis", record, async || {
            let reply = redis.call("set lock me xx px 30000").await;
            assert!(reply == "+OK" || reply.starts_with('-'), "the lock is lost: {reply}");
            reply == "+OK"
        }),
        keep_writing("DynamoDB", record, async || dynamodb.call("PutItem", &item).await.is_ok()),
    );
}

/// Acquires and releases a new lock in etcd, ZooKeeper and Redis. Timeouts are retried, but refusals are not.
pub(super) async fn acquire_locks(member: &Addresses, number: usize) {
    let name = format!("/lock{number}");
    let channel = channel(&member.etcd, TIMEOUT);
    let elect = async || {
        let mut leases = LeaseClient::new(channel.clone());
        let lease =
            leases.lease_grant(LeaseGrantRequest { id: 0, ttl: 600 }).await?.into_inner().id;
        let campaign =
            CampaignRequest { name: format!("{name}-{lease}").into(), lease, value: "0".into() };
        ElectionClient::new(channel.clone()).campaign(campaign).await?;
        leases.lease_revoke(LeaseRevokeRequest { id: lease }).await
    };
    let deadline = clock::now() + TIMEOUT;
    while let Err(status) = elect().await {
        assert!(status.message().contains("timed out") && clock::now() < deadline, "{status}");
    }
    let mut session =
        ZooKeeper::connect(&member.zookeeper, &zookeeper::new_session(40_000)).await.unwrap();
    session.call(zookeeper::create(&name, flag::EPHEMERAL)).await.unwrap();
    let mut redis = Redis::at(&member.redis).await.unwrap();
    assert_eq!(redis.call(&format!("set {name} me nx px 5000")).await, "+OK");
}
