//! A member that restarts without a majority.

use std::io::ErrorKind;
use std::time::Duration;

use quorate_proto::etcdserverpb::{RangeRequest, WatchRequest};
use rustix::process::Signal;
use support::certificates::Authority;
use support::client::{channel, get, http_get, http_post, kv, put, revision, save, watch};
use support::cluster::Cluster;
use support::ctl::{ctl, try_ctl};
use support::ports::free_port;
use support::server::{Launch, MemberAddresses, Server, program_under_test};
use support::wait::until_true;
use tokio::net::{TcpStream, UnixDatagram};
use tokio::time::timeout;
use tonic::transport::Endpoint;
use tonic::{Code, Request};

const TIMEOUT: Duration = Duration::from_secs(60);
const REASON: &str = "has had no leader since it started";

/// Stops all members. The first one keeps everything that it has applied.
async fn stop_all(members: &mut [Server]) {
    for other in &mut members[1..] {
        other.kill().await;
    }
    members[0].signal(Signal::TERM);
    members[0].until_exit(TIMEOUT).await;
}

async fn start_without_majority(launch: Launch) -> Server {
    let survivor = Server::launch(launch);
    survivor.until_line(REASON, TIMEOUT).await;
    survivor
}

/// Waits for a notification that contains `text`. Readiness must not be reported before it.
async fn until_notified(systemd: &UnixDatagram, text: &str) {
    loop {
        let mut message = Vec::with_capacity(1024);
        timeout(TIMEOUT, systemd.recv_buf(&mut message)).await.expect(text).unwrap();
        let message = String::from_utf8(message).unwrap();
        if message.contains(text) {
            return;
        }
        assert_ne!(message, "READY=1");
    }
}

fn stale(key: &str) -> RangeRequest {
    RangeRequest { serializable: true, ..get(key) }
}

/// Regression: its client port accepted connections and never responded, and systemd showed no reason.
#[tokio::test]
#[ignore = "slow"]
async fn survivor_serves_what_needs_no_majority() {
    let mut cluster = Cluster::start(&program_under_test(), 3);
    let endpoint = cluster.endpoints().remove(0);
    ctl(&endpoint, "put k v");
    stop_all(&mut cluster.members).await;
    let mut launch = cluster.members[0].launched().clone();
    let socket = launch.data_dir.with_file_name("notify");
    let systemd = UnixDatagram::bind(&socket).unwrap();
    launch.environment.push(("NOTIFY_SOCKET".into(), socket.into()));
    let apis = ["redis-urls=redis", "zookeeper-urls=zookeeper", "dynamodb-urls=http"];
    let ports = apis.map(|api| {
        let address = format!("127.0.0.1:{}", free_port());
        launch.extra.push(format!("--quorate-{api}://{address}"));
        address
    });
    let mut survivor = start_without_majority(launch).await;
    until_notified(&systemd, REASON).await;

    let mut keys = kv(channel(&endpoint, TIMEOUT));
    assert_eq!(keys.range(stale("k")).await.unwrap().into_inner().kvs[0].value, "v");
    assert!(ctl(&endpoint, "endpoint status -w json").contains(r#""revision":2"#));
    assert!(ctl(&cluster.endpoints().join(","), "top").contains("1 of 3 members answer"));
    assert!(!save(&endpoint).await.is_empty());
    for refusal in [keys.put(put("k", "w")).await.err(), keys.range(get("k")).await.err()] {
        let refusal = refusal.expect("it needs a majority");
        assert!(refusal.code() == Code::Unavailable && refusal.message().contains(REASON));
    }
    let (code, text) = http_post(&endpoint, "/v3/kv/put", r#"{"key":"aw=="}"#).await;
    assert!(code == 503 && text.contains(REASON), "{text}");
    let health = try_ctl(&endpoint, "--command-timeout=2s endpoint health").unwrap_err();
    assert!(health.contains(REASON), "{health}");
    assert!(http_get(&endpoint, "/health").await.contains("NO LEADER"));
    assert_go_client_moves_on(&endpoint).await;
    for port in &ports {
        let refusal = TcpStream::connect(port).await.unwrap_err();
        assert_eq!(refusal.kind(), ErrorKind::ConnectionRefused);
    }

    cluster.members[1].restart();
    survivor.until_ready().await;
    until_notified(&systemd, "READY=1").await;
    until_true("the old channel works", async || keys.range(get("k")).await.is_ok()).await;
    let written = keys.put(put("k", "x")).await.unwrap().into_inner();
    assert_eq!(revision(&written.header), 3, "the refused writes had no effect");
}

/// Regression: a member that stopped did not save which of its last entries were committed.
#[tokio::test]
#[ignore = "slow"]
async fn survivor_serves_the_last_write_before_its_stop() {
    let mut cluster = Cluster::start(&program_under_test(), 3);
    // A leader would flush its log anyway, while it hands over.
    let follower = (cluster.leader().await + 1) % 3;
    let endpoint = cluster.endpoints().remove(follower);
    ctl(&endpoint, "put k v");
    let mut stopped = cluster.members.remove(follower);
    stopped.signal(Signal::TERM);
    stopped.until_exit(TIMEOUT).await;
    for other in &mut cluster.members {
        other.kill().await;
    }
    let _survivor = start_without_majority(stopped.launched().clone()).await;
    let read = kv(channel(&endpoint, TIMEOUT)).range(stale("k")).await.unwrap();
    assert_eq!(read.into_inner().count, 1);
}

/// etcd's Go client repeats a write only after one text, and ends its watches after another.
async fn assert_go_client_moves_on(endpoint: &str) {
    fn from_go<M>(message: M) -> Request<M> {
        let mut request = Request::new(message);
        request.metadata_mut().insert("client-api-version", "3.7".parse().unwrap());
        request.metadata_mut().insert("hasleader", "true".parse().unwrap());
        request
    }
    let go = Endpoint::from_shared(endpoint.to_owned()).unwrap().user_agent("grpc-go/1").unwrap();
    let write = kv(go.connect_lazy()).put(from_go(put("k", "w"))).await.unwrap_err();
    assert_eq!(write.message(), "there is no connection available");
    let requests = from_go(futures_util::stream::empty::<WatchRequest>());
    let refusal = watch(go.connect_lazy()).watch(requests).await.unwrap_err();
    assert!(refusal.message().contains(REASON), "{refusal}");
}

#[tokio::test]
#[ignore = "slow"]
async fn restart_in_a_healthy_cluster_serves_nothing_stale() {
    let mut cluster = Cluster::start(&program_under_test(), 3);
    let endpoints = cluster.endpoints();
    cluster.members[0].kill().await;
    ctl(&endpoints[1], "put k new");
    cluster.members[0].restart();
    let address = endpoints[0].trim_start_matches("http://");
    until_true("it listens", async || TcpStream::connect(address).await.is_ok()).await;
    let read = kv(channel(&endpoints[0], TIMEOUT)).range(stale("k")).await.unwrap();
    assert_eq!(read.into_inner().kvs[0].value, "new");
}

#[tokio::test]
#[ignore = "slow"]
async fn survivor_checks_permissions() {
    let authority = Authority::new();
    for name in ["server", "root", "ann"] {
        authority.issue(name);
    }
    let flags = authority.flags("--cert-file=@server.crt --key-file=@server.key --trusted-ca-file=@ca.pem --client-cert-auth=true");
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let mut all = ["a", "b"].map(MemberAddresses::free);
    for own in &mut all {
        own.client_url = own.client_url.replace("http:", "https:");
    }
    let mut members =
        all.each_ref().map(|own| Server::spawn(&program_under_test(), own, &all, &flags));
    members[0].until_ready().await;
    let run = |user: &str, line: &str| {
        let line = format!("--cacert=@ca.pem --cert=@{user}.crt --key=@{user}.key {line}");
        try_ctl(&all[0].client_url, &authority.flags(&line).join(" "))
    };
    for line in ["put k secret", "user add root:r", "user add ann:a", "auth enable"] {
        run("root", line).unwrap();
    }
    stop_all(&mut members).await;
    let _survivor = start_without_majority(members[0].launched().clone()).await;
    for line in ["get k --consistency=s", "snapshot save @copy"] {
        run("root", line).unwrap();
        assert!(run("ann", line).unwrap_err().contains("permission denied"));
        // A password takes precedence over the certificate.
        run("ann", &format!("--user=root:r {line}")).unwrap();
        let refusal = run("root", &format!("--user=ann:a {line}")).unwrap_err();
        assert!(refusal.contains("permission denied"), "{refusal}");
    }
    run("ann", "--user=root:r endpoint status").unwrap();
    let login = run("ann", "--user=root:x --command-timeout=3s endpoint status").unwrap_err();
    assert!(login.contains(REASON) && login.contains("invalid user ID or password"), "{login}");
}

/// After a crash, the last entries of the log are not known to be committed.
#[tokio::test]
#[ignore = "slow"]
async fn survivor_withholds_data_if_authentication_may_be_on() {
    let flags = ["--election-timeout=2000"];
    let mut cluster = Cluster::start_with(&program_under_test(), 2, &flags);
    let leader = cluster.leader().await;
    let endpoint = cluster.endpoints().remove(leader);
    for line in ["put k secret", "user add root:r", "role add root", "user grant-role root root"] {
        ctl(&endpoint, line);
    }
    cluster.members[1 - leader].signal(Signal::STOP);
    let enable = http_post(&endpoint, "/v3/auth/enable", "{}");
    assert_ne!(enable.await.0, 200, "the entry is logged, but cannot be committed");
    for member in &mut cluster.members {
        member.kill().await;
    }
    let _survivor = start_without_majority(cluster.members[leader].launched().clone()).await;
    let refusal = kv(channel(&endpoint, TIMEOUT)).range(stale("k")).await.unwrap_err();
    assert!(refusal.message().contains("serves no data"), "{refusal}");
    assert!(http_get(&endpoint, "/console/").await.contains("serves no data"));
    assert!(ctl(&endpoint, "endpoint status -w json").contains("serves no data"));
}
