//! Keep-alives and pings are answered even while the state machine is busy, and an unhealthy member sends its clients
//! to other members. The simulation (`sim/scenarios/liveness.rs`) covers the timing; these tests cover the front ends.

use std::process::Command;
use std::time::Duration;

use futures_util::stream;
use quorate_proto::etcdserverpb::auth_client::AuthClient;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::{
    AuthenticateRequest, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest,
};
use rustix::process::Signal;
use support::client::{channel, http_get};
use support::cluster::Cluster;
use support::program::{output, quoratectl};
use support::redis::Redis;
use support::server::{Server, program_under_test};
use support::zookeeper::{self, ZooKeeper, create};
use tonic::Request;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;

const DEADLINE: Duration = Duration::from_secs(30);

const FLAGS: [&str; 5] = [
    "--quorate-redis-urls=redis://127.0.0.1:0",
    "--quorate-zookeeper-urls=zookeeper://127.0.0.1:0",
    "--bcrypt-cost=4",
    "--heartbeat-interval=50",
    "--election-timeout=500",
];

/// The number of commands in a script that takes a few seconds.
const SCRIPT_CALLS: u32 = if cfg!(debug_assertions) { 400_000 } else { 4_000_000 };

/// Waits until `member` has committed an entry that takes long to apply.
async fn until_busy(member: &Server) {
    let mut lagging = 0;
    while lagging < 10 {
        let page = http_get(member.endpoint(), "/metrics").await;
        lagging = if page.contains("\nquorate_apply_lag_entries 0\n") { 0 } else { lagging + 1 };
    }
}

/// Runs quoratectl with each of `lines`.
fn configure(member: &Server, lines: &[&str]) {
    for line in lines {
        output(
            Command::new(quoratectl())
                .args(["--endpoints", member.endpoint()])
                .args(line.split(' ')),
        );
    }
}

/// Enables authentication, and returns a client of `user`, whose password must be `secret`.
async fn enable_auth(
    member: &Server,
    user: &str,
) -> LeaseClient<InterceptedService<Channel, impl Interceptor>> {
    configure(member, &["user add root:secret", "user grant-role root root", "auth enable"]);
    let channel = channel(member.endpoint(), DEADLINE);
    let login = AuthenticateRequest { name: user.to_owned(), password: "secret".to_owned() };
    let token =
        AuthClient::new(channel.clone()).authenticate(login).await.unwrap().into_inner().token;
    LeaseClient::with_interceptor(channel, move |mut request: Request<()>| {
        request.metadata_mut().insert("token", token.parse().unwrap());
        Ok(request)
    })
}

/// Regression: during a script, a revocation that was going to be refused held up the keep-alives of its lease.
#[tokio::test]
#[ignore = "slow"]
async fn revocations_without_permission_stay_out_of_the_log() {
    const REVOCATIONS: u64 = 100;
    let member = Server::start_alone_with(&program_under_test(), &FLAGS);
    let mut owner = LeaseClient::new(channel(member.endpoint(), DEADLINE));
    owner.lease_grant(LeaseGrantRequest { id: 7, ttl: 600 }).await.unwrap();
    configure(&member, &["put lock held --lease=7", "user add other:secret"]);
    let mut other = enable_auth(&member, "other").await;
    for _ in 0..REVOCATIONS {
        let refusal = other.lease_revoke(LeaseRevokeRequest { id: 7 }).await.unwrap_err();
        assert_eq!(refusal.message(), "etcdserver: permission denied");
    }
    let page = http_get(member.endpoint(), "/metrics").await;
    let entries =
        page.lines().find_map(|line| line.strip_prefix("etcd_server_proposals_committed_total "));
    assert!(entries.unwrap().parse::<u64>().unwrap() < REVOCATIONS, "{entries:?}");
}

/// Regression: keep-alives and pings waited for the script, so clients gave up their locks.
#[tokio::test]
#[ignore = "slow"]
async fn keep_alives_and_pings_are_answered_during_a_script() {
    let member = Server::start_alone_with(&program_under_test(), &FLAGS);
    let mut leases = enable_auth(&member, "root").await;
    leases.lease_grant(LeaseGrantRequest { id: 7, ttl: 600 }).await.unwrap();
    let mut keep_alive = async || {
        let answers =
            leases.lease_keep_alive(stream::iter([LeaseKeepAliveRequest { id: 7 }])).await;
        answers.unwrap().into_inner().message().await.unwrap().unwrap().ttl
    };
    assert!(keep_alive().await > 0);
    let mut session = ZooKeeper::open(&zookeeper::address(&member).await).await;

    let mut scripts = Redis::to(&member).await;
    assert_eq!(scripts.call("auth root secret").await, "+OK");
    scripts
        .send(&format!("eval \"for i = 1, {SCRIPT_CALLS} do redis.call('exists', 'k') end\" 0\r\n"))
        .await;
    let answered = async {
        until_busy(&member).await;
        assert!(keep_alive().await > 0);
        session.send(&[create("/delayed", 0)]).await;
        session.ping().await;
    };
    tokio::select! {
        biased;
        reply = scripts.read() => panic!("the script has ended first: {reply:?}"),
        () = answered => {}
    }
    assert!(session.reply().await.unwrap().result.is_ok(), "the write follows the ping");
    assert!(session.call(zookeeper::exists("/delayed", false)).await.is_ok(), "no second reply");
}

/// Regression: a partitioned member kept its Redis clients, and named itself as the master.
#[tokio::test]
#[ignore = "slow"]
async fn member_that_is_cut_off_sends_redis_clients_elsewhere() {
    let cluster = Cluster::start_with(&program_under_test(), 3, &FLAGS);
    let (member, others) = cluster.members.split_first().unwrap();
    let connect = async |command| {
        let mut client = Redis::to(member).await;
        client.call(command).await;
        client
    };
    let mut subscriber = connect("subscribe news").await;
    let mut blocked = connect("set k v").await;
    let mut stale = connect("readonly").await;
    blocked.send("blpop queue 0\r\n").await;

    others.iter().for_each(|other| other.signal(Signal::STOP));
    let closed = async {
        assert!(subscriber.read().await.is_err());
        // Read until the connection closes: BLPOP may first return an error instead of blocking.
        while blocked.read().await.is_ok() {}
    };
    tokio::time::timeout(DEADLINE, closed).await.expect("the connections are closed");
    for command in ["ping", "get k", "sentinel get-master-addr-by-name mymaster"] {
        let mut client = Redis::to(member).await;
        assert!(client.call("info server").await.contains("redis_version"));
        assert!(client.call(command).await.starts_with("-CLUSTERDOWN"), "{command}");
        assert!(client.read().await.is_err(), "the connection is closed after {command}");
    }
    assert_eq!(stale.call("get k").await, "v");

    others.iter().for_each(|other| other.signal(Signal::CONT));
    let recovered = async { while Redis::to(member).await.call("get k").await != "v" {} };
    tokio::time::timeout(DEADLINE, recovered).await.expect("the member serves again");
}
