//! HTTP pages for operators: status, health and metrics, and the ports that serve them.

use std::time::Duration;

use quorate_proto::etcdserverpb::cluster_client::ClusterClient;
use quorate_proto::etcdserverpb::{
    DeleteRangeRequest, MemberListRequest, RequestOp, TxnRequest, request_op::Request,
};
use support::client::{channel, get, http_get, http_request, kv, metric, put};
use support::cluster::{Cluster, status};
use support::server::{Launch, MemberAddresses, Server, program_under_test};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

const DEADLINE: Duration = Duration::from_secs(60);

#[tokio::test]
async fn probes_respond_like_etcds() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    for path in ["/livez", "/readyz", "/livez/serializable_read", "/readyz?exclude=nothing"] {
        assert_eq!(http_get(at, path).await, "ok\n", "{path}");
    }
    let all = "[+]data_corruption ok\n[+]serializable_read ok\n[+]linearizable_read ok\n\
               [+]non_learner ok\nok\n";
    assert_eq!(http_get(at, "/readyz?verbose").await, all);
    let one = "[+]linearizable_read ok\nok\n";
    assert_eq!(http_get(at, "/readyz/linearizable_read?verbose=true").await, one);
    let excluded = "exclude=serializable_read&verbose";
    assert_eq!(http_get(at, &format!("/livez?{excluded}")).await, "ok\n");
    let named = http_get(at, &format!("/livez/serializable_read?{excluded}")).await;
    assert_eq!(named, "[+]serializable_read ok\nok\n");
    assert_eq!(http_get(at, "/readyz/none").await, "404 page not found\n");
}

/// Regression: operations inside transactions were not counted. That matters because Kubernetes writes only with Txn.
#[tokio::test]
async fn operations_inside_txns_are_counted() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    let before = metric(at, "etcd_mvcc_put_total").await;
    let mut kv = kv(channel(at, DEADLINE));
    let delete = DeleteRangeRequest { key: "b".into(), ..DeleteRangeRequest::default() };
    let operations = [
        Request::RequestPut(put("a", "1")),
        Request::RequestDeleteRange(delete),
        Request::RequestRange(get("a")),
    ];
    let success = operations.map(|request| RequestOp { request: Some(request) }).to_vec();
    kv.txn(TxnRequest { success, ..TxnRequest::default() }).await.unwrap();
    kv.put(put("a", "2")).await.unwrap();
    kv.put(put("", "refused")).await.unwrap_err();
    assert_eq!(metric(at, "etcd_mvcc_put_total").await - before, 2.0);
    assert_eq!(metric(at, "etcd_mvcc_delete_total").await, 1.0);
    assert_eq!(metric(at, "etcd_mvcc_txn_total").await, 1.0);
    assert!(metric(at, "etcd_mvcc_range_total").await >= 1.0);
    // `etcdctl check datascale` reads this metric.
    assert!(metric(at, "process_resident_memory_bytes").await > 1e6);
}

/// Regression: members listed in `--initial-cluster` had no name until they started.
#[tokio::test]
async fn member_that_never_started_has_its_name() {
    let program = program_under_test();
    let all_addresses = ["a", "b", "never"].map(MemberAddresses::free);
    let mut members =
        [0, 1].map(|at| Server::spawn(&program, &all_addresses[at], &all_addresses, &[]));
    members.iter_mut().for_each(Server::wait_until_ready);
    let mut cluster = ClusterClient::new(channel(members[0].endpoint(), DEADLINE));
    let list = cluster.member_list(MemberListRequest { linearizable: true }).await.unwrap();
    let list = list.into_inner().members;
    let mut names: Vec<&str> = list.iter().map(|member| &*member.name).collect();
    names.sort_unstable();
    assert_eq!(names, ["a", "b", "never"]);
}

/// The value of the header field `name`, or an empty string.
fn field<'a>(head: &'a str, name: &str) -> &'a str {
    let mut lines = head.lines().filter_map(|line| line.split_once(": "));
    lines.find(|(key, _)| key.eq_ignore_ascii_case(name)).map_or("", |(_, value)| value)
}

/// Regression: `/health` had the content type JSON, `/version` accepted every method, and OPTIONS was refused. The
/// expected values were recorded from etcd 3.7.1 with `curl -i`.
#[tokio::test]
async fn pages_accept_the_same_methods_as_etcd() {
    let server = Server::start_alone_with(&program_under_test(), &["--cors=*"]);
    let text = "text/plain; charset=utf-8";
    let json = "application/json";
    let refused = ("405", text, "GET", "nosniff");
    let cases = [
        ("GET", "/health", ("200", text, "", "")),
        ("HEAD", "/health", refused),
        ("POST", "/health", refused),
        ("OPTIONS", "/health", ("200", "", "", "")),
        ("GET", "/version", ("200", json, "", "")),
        ("HEAD", "/version", refused),
        ("POST", "/version", refused),
        ("PUT", "/version", refused),
        ("DELETE", "/version", refused),
        ("OPTIONS", "/version", ("200", "", "", "")),
        ("POST", "/readyz", refused),
        ("GET", "/livez", ("200", text, "", "nosniff")),
        ("POST", "/metrics", ("200", "text/plain; version=0.0.4; charset=utf-8", "", "")),
        ("GET", "/nope", ("404", text, "", "nosniff")),
        ("OPTIONS", "/nope", ("200", "", "", "")),
    ];
    for (method, path, expected) in cases {
        let (head, body) = http_request(server.endpoint(), method, path, "").await;
        let status = head.split(' ').nth(1).unwrap_or_default();
        let [kind, allow, sniff] =
            ["content-type", "allow", "x-content-type-options"].map(|name| field(&head, name));
        assert_eq!((status, kind, allow, sniff), expected, "{method} {path}: {head}");
        assert_eq!(field(&head, "access-control-allow-origin"), "*", "{method} {path}");
        assert_eq!(body.is_empty(), matches!(method, "HEAD" | "OPTIONS"), "{method} {path}");
    }
}

/// A web page from another origin gets access only if `--cors` lists that origin.
#[tokio::test]
async fn only_allowed_origins_have_access() {
    let program = program_under_test();
    let addresses = MemberAddresses::free("alone");
    let extra = ["--cors=http://a.example:80,http://b.example:8080"];
    let mut server = Server::spawn(&program, &addresses, std::slice::from_ref(&addresses), &extra);
    server.wait_until_ready();
    for (origin, allowed) in [("http://b.example:8080", true), ("http://c.example:8080", false)] {
        let more = format!("origin: {origin}\r\n");
        let (head, _) = http_request(server.endpoint(), "GET", "/version", &more).await;
        let expected = if allowed { origin } else { "" };
        assert_eq!(field(&head, "access-control-allow-origin"), expected);
    }
}

/// kubeadm probes a member at `--listen-metrics-urls`.
#[tokio::test]
async fn metrics_can_have_their_own_port() {
    let program = program_under_test();
    let addresses = MemberAddresses::free("alone");
    let at = MemberAddresses::free("metrics").client_url;
    let extra = [format!("--listen-metrics-urls={at}")];
    let mut server =
        Server::spawn(&program, &addresses, std::slice::from_ref(&addresses), &[extra[0].as_str()]);
    server.wait_until_ready();
    for endpoint in [&*at, server.endpoint()] {
        let health = http_get(endpoint, "/health").await;
        assert_eq!(health, r#"{"health":"true","reason":""}"#);
        assert_eq!(http_get(endpoint, "/livez").await, "ok\n");
        assert_eq!(http_get(endpoint, "/readyz").await, "ok\n");
        assert_eq!(metric(endpoint, "etcd_server_has_leader").await, 1.0);
    }
    assert_eq!(http_get(&at, "/version").await, "404 page not found\n");
    let (head, _) = http_request(&at, "OPTIONS", "/health", "").await;
    assert!(head.starts_with("HTTP/1.1 405"), "{head}");
    let mut kv = kv(channel(&at, DEADLINE));
    let status = kv.put(put("a", "1")).await.expect_err("no gRPC there");
    assert!(status.message().contains("404 Not Found"), "HTTP/2 has a response, too: {status}");
}

/// Regression: a new member answered no health probes until a majority had started, so its supervisor restarted it.
#[tokio::test]
#[ignore = "slow"]
async fn new_member_is_alive_before_the_others() {
    let program = program_under_test();
    let all_addresses = ["a", "b", "c"].map(MemberAddresses::free);
    let at = MemberAddresses::free("metrics").client_url;
    let flag = format!("--listen-metrics-urls={at}");
    let mut first = Server::spawn(&program, &all_addresses[0], &all_addresses, &[&flag]);
    first.until_line("waiting for other members to report whether it is new", DEADLINE).await;
    let alive = timeout(DEADLINE, http_get(&at, "/livez")).await;
    assert_eq!(alive.expect("it responds"), "ok\n");
    for (path, reason) in [
        ("/readyz", "[-]linearizable_read failed: the member is starting"),
        ("/health", "RAFT NO LEADER"),
        ("/metrics", "the member is starting"),
    ] {
        let (head, body) = http_request(&at, "GET", path, "").await;
        assert!(head.starts_with("HTTP/1.1 503 ") && body.contains(reason), "{head}\n\n{body}");
    }
    let status = kv(channel(&at, DEADLINE)).put(put("a", "1")).await.expect_err("it is starting");
    assert!(status.message().contains("404 Not Found"), "HTTP/2 has a response, too: {status}");
    let _second = Server::spawn(&program, &all_addresses[1], &all_addresses, &[]);
    first.until_ready().await;
    assert_eq!(http_get(&at, "/readyz").await, "ok\n");
    assert_eq!(metric(&at, "etcd_server_has_leader").await, 1.0);
}

/// Regression: connections that were opened during startup stayed open afterwards, and their first request was answered
/// as if the member were still starting. Also, HTTP/1 responses did not announce that the connection would be closed.
#[tokio::test]
#[ignore = "slow"]
async fn connections_end_when_the_member_has_started() {
    /// The connection preface of HTTP/2, which ends with an empty SETTINGS frame.
    const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    let program = program_under_test();
    let all_addresses = ["a", "b", "c"].map(MemberAddresses::free);
    let at = MemberAddresses::free("metrics").client_url;
    let flag = format!("--listen-metrics-urls={at}");
    let mut first = Server::spawn(&program, &all_addresses[0], &all_addresses, &[&flag]);
    first.until_line("waiting for other members to report whether it is new", DEADLINE).await;
    let connect = async |sent| {
        let mut client = TcpStream::connect(at.trim_start_matches("http://")).await.unwrap();
        client.write_all(sent).await.unwrap();
        client
    };
    let idle = [connect(b"").await, connect(PREFACE).await];
    let mut response = String::new();
    let mut client = connect(b"GET /livez HTTP/1.1\r\nhost: member\r\n\r\n").await;
    client.read_to_string(&mut response).await.unwrap();
    assert!(response.contains("\r\nconnection: close\r\n"), "{response}");
    let _second = Server::spawn(&program, &all_addresses[1], &all_addresses, &[]);
    first.until_ready().await;
    for mut client in idle {
        let ended = timeout(DEADLINE, client.read_to_end(&mut Vec::new())).await;
        ended.expect("the member closes the connection").ok();
    }
}

/// Health and status pages matter most while a member waits for a quorum.
#[tokio::test]
#[ignore = "slow"]
async fn local_pages_respond_without_a_quorum() {
    let program = program_under_test();
    let all_addresses = ["a", "b", "never"].map(MemberAddresses::free);
    let at = MemberAddresses::free("metrics").client_url;
    let flag = format!("--listen-metrics-urls={at}");
    let mut members = [0, 1].map(|member| {
        Server::spawn(&program, &all_addresses[member], &all_addresses, &[&*flag][member..])
    });
    members.iter_mut().for_each(Server::wait_until_ready);
    for member in &mut members {
        member.kill().await;
    }
    let [member, _] = &mut members;
    member.restart();
    member.until_line("serving metrics", DEADLINE).await;
    assert_eq!(http_get(&at, "/livez").await, "ok\n");
    assert_eq!(metric(&at, "etcd_server_is_leader").await, 0.0);
    let (head, body) = http_request(&at, "GET", "/health", "").await;
    assert!(head.starts_with("HTTP/1.1 503 "), "{head}");
    assert!(body.starts_with(r#"{"health":"false","reason":""#), "{body}");
    assert_eq!(member.line("ready to serve client requests"), None);
}

/// The metrics that etcd's dashboards use are served, and have the same meaning as in etcd.
#[tokio::test]
async fn metrics_of_common_dashboards_exist() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    let mut kv = kv(channel(at, DEADLINE));
    kv.put(put("a", "1234")).await.unwrap();
    kv.put(put("a", "5678")).await.unwrap();
    let call = |name: &str| {
        format!(
            "{name}{{grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"}}"
        )
    };
    for name in ["started", "msg_received", "msg_sent"] {
        let name = call(&format!("grpc_server_{name}_total"));
        assert_eq!(metric(at, &name).await, 2.0, "{name}");
    }
    for name in [
        "etcd_server_proposals_failed_total",
        "etcd_server_read_indexes_failed_total",
        "etcd_debugging_mvcc_db_compaction_keys_total",
    ] {
        assert_eq!(metric(at, name).await, 0.0, "{name}");
    }
    assert!(metric(at, "etcd_debugging_mvcc_total_put_size_in_bytes").await >= 10.0);
    for name in ["os_fd_used", "os_fd_limit"] {
        assert!(metric(at, name).await > 0.0, "{name}");
    }
    let unknown =
        "etcd_server_client_requests_total{client_api_version=\"unknown\",type=\"unary\"}";
    assert!(metric(at, unknown).await >= 2.0);
    let never = "grpc_server_handled_total{grpc_code=\"Unavailable\",grpc_method=\"Watch\",\
                 grpc_service=\"etcdserverpb.Watch\",grpc_type=\"bidi_stream\"}";
    assert_eq!(metric(at, never).await, 0.0);
    let text = http_get(at, "/metrics").await;
    assert!(text.contains("# TYPE etcd_disk_wal_write_bytes_total gauge\n"));
    assert_families_are_described(&text);
}

/// Asserts that each sample belongs to a family with exactly one non-empty `HELP` line and one `TYPE` line.
fn assert_families_are_described(page: &str) {
    let names = |prefix: &str| -> Vec<String> {
        let lines = page.lines().filter_map(|line| line.strip_prefix(prefix));
        let name = |line: &str| {
            let (name, text) = line.split_once(' ').unwrap_or((line, ""));
            assert!(!text.trim().is_empty(), "{prefix}{name} is empty");
            name.to_owned()
        };
        lines.map(name).collect()
    };
    let mut families = names("# TYPE ");
    assert_eq!(names("# HELP "), families);
    families.sort_unstable();
    for pair in families.windows(2) {
        assert_ne!(pair[0], pair[1], "a family is declared twice");
    }
    for sample in page.lines().filter(|line| !line.starts_with('#')) {
        let name = sample.split(['{', ' ']).next().unwrap_or_default();
        let mut suffixes = families.iter().filter_map(|family| name.strip_prefix(family.as_str()));
        let is_declared = suffixes.any(|it| matches!(it, "" | "_bucket" | "_sum" | "_count"));
        assert!(is_declared, "{name} has no family");
    }
}

/// As in etcd: a write that could not be committed counts as failed, even if its client gave up first.
#[tokio::test]
async fn writes_without_a_quorum_are_counted_as_failed() {
    let program = program_under_test();
    let all_addresses = ["a", "b", "never"].map(MemberAddresses::free);
    let mut members =
        [0, 1].map(|at| Server::spawn(&program, &all_addresses[at], &all_addresses, &[]));
    members.iter_mut().for_each(Server::wait_until_ready);
    let [member, other] = &mut members;
    other.kill().await;
    let mut kv = kv(channel(member.endpoint(), Duration::from_millis(500)));
    kv.put(put("a", "1")).await.expect_err("it cannot be committed");
    let counted = async {
        while metric(member.endpoint(), "etcd_server_proposals_failed_total").await < 1.0 {
            tokio::task::yield_now().await;
        }
    };
    timeout(DEADLINE, counted).await.expect("it is counted");
}

/// Waits until the metric `name` has a value that satisfies `is_right`.
async fn settled(endpoint: &str, name: &str, is_right: impl Fn(f64) -> bool) {
    let asked = async {
        loop {
            let answer = http_get(endpoint, "/metrics").await;
            let line = answer.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
            if line.is_some_and(|value| is_right(value.parse().expect("a number"))) {
                return;
            }
            tokio::task::yield_now().await;
        }
    };
    let asked = timeout(DEADLINE, asked).await;
    asked.unwrap_or_else(|_| panic!("{name} does not become what it should be"));
}

/// etcd's dashboards and alerts use metrics of the traffic between members.
#[tokio::test]
async fn traffic_between_members_is_counted() {
    let mut cluster = Cluster::start(&program_under_test(), 3);
    let leader = cluster.leader().await;
    let endpoints = cluster.endpoints();
    let follower = (leader + 1) % 3;
    let mut ids = Vec::new();
    for endpoint in &endpoints {
        let status = status(endpoint).await.expect("a member answers");
        ids.push(status.header.expect("a status has a header").member_id);
    }
    let mut kv = kv(channel(&endpoints[leader], DEADLINE));
    kv.put(put("a", "v".repeat(10_000))).await.unwrap();
    let at = &*endpoints[leader];
    let to = ids[follower];
    let from = ids[leader];
    let is_much = |bytes| bytes >= 10_000.0;
    settled(at, &format!("etcd_network_peer_sent_bytes_total{{To=\"{to:x}\"}}"), is_much).await;
    let received = format!("etcd_network_peer_received_bytes_total{{From=\"{from:x}\"}}");
    settled(&endpoints[follower], &received, is_much).await;
    let round_trips = format!("etcd_network_peer_round_trip_time_seconds_count{{To=\"{to:x}\"}}");
    settled(at, &round_trips, |count| count > 0.0).await;
    let pair = format!("{{Local=\"{from:x}\",Remote=\"{to:x}\"}}");
    settled(at, &format!("etcd_network_known_peers{pair}"), |known| known == 1.0).await;
    settled(at, &format!("etcd_network_active_peers{pair}"), |active| active == 1.0).await;
    cluster.members[follower].kill().await;
    settled(at, &format!("etcd_network_active_peers{pair}"), |active| active == 0.0).await;
    settled(at, &format!("etcd_network_disconnected_peers_total{pair}"), |lost| lost >= 1.0).await;
    let failures = format!("etcd_network_peer_sent_failures_total{{To=\"{to:x}\"}}");
    settled(at, &failures, |failures| failures >= 1.0).await;
}

#[tokio::test]
async fn slow_applies_are_logged_and_counted() {
    let dir = tempfile::tempdir().expect("a directory of its own");
    let flags = ["--warning-apply-duration=1ns"];
    let mut server = Server::launch(Launch::alone(&program_under_test(), dir.path(), &flags));
    server.until_ready().await;
    server.until_line("apply request took too long", DEADLINE).await;
    assert!(metric(server.endpoint(), "etcd_server_slow_apply_total").await >= 1.0);
}

#[tokio::test]
async fn slow_calls_are_logged() {
    let dir = tempfile::tempdir().expect("a directory of its own");
    let flags = ["--warning-unary-request-duration=1ns"];
    let mut server = Server::launch(Launch::alone(&program_under_test(), dir.path(), &flags));
    server.until_ready().await;
    kv(channel(server.endpoint(), DEADLINE)).put(put("a", "1")).await.unwrap();
    let line = server.until_line("request stats", DEADLINE).await;
    assert!(line.contains("/etcdserverpb.KV/Put"), "{line}");
}
