//! TLS between members, and between members and clients, with and without client certificates.
//!
//! `crates/base/src/tls/tests.rs` tests which certificates a handshake accepts; these tests use whole members.
//!
//! | variable | meaning |
//! |---|---|
//! | `ETCDCTL` | an etcdctl to connect with; without it only our own client is tested |

use std::process::Command;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_tasks::clock;
use rustls::{ClientConfig, ClientConnection};
use support::certificates::{Authority, channel, client_of, connect};
use support::client::{get, kv, put};
use support::ctl::{command_line, ctl, stdout, try_ctl};
use support::program::quoratectl;
use support::server::{MemberAddresses, Server, program_under_test};
use support::skip::oracle;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const TIMEOUT: Duration = Duration::from_secs(10);

/// The addresses of a member, with `https` URLs.
fn addresses(name: &str) -> MemberAddresses {
    let MemberAddresses { name, client_url, peer_url } = MemberAddresses::free(name);
    let secure = |url: String| url.replace("http://", "https://");
    MemberAddresses { name, client_url: secure(client_url), peer_url: secure(peer_url) }
}

fn start(all: &[MemberAddresses], flags: &[String]) -> Vec<Server> {
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let program = program_under_test();
    let mut servers: Vec<Server> =
        all.iter().map(|addresses| Server::spawn(&program, addresses, all, &flags)).collect();
    servers.iter_mut().for_each(Server::wait_until_ready);
    servers
}

/// The flags with which kubeadm starts a member.
const KUBEADM: &str = "--cert-file=@server.crt --key-file=@server.key --trusted-ca-file=@ca.pem \
    --client-cert-auth=true --peer-cert-file=@peer.crt --peer-key-file=@peer.key \
    --peer-trusted-ca-file=@ca.pem --peer-client-cert-auth=true";

fn with_certificates() -> Authority {
    let authority = Authority::new();
    for name in ["server", "peer", "client"] {
        authority.issue(name);
    }
    authority
}

/// Requests `path` over HTTP/1.1, as curl does.
async fn page(server: &Server, mut config: ClientConfig, path: &str) -> String {
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    let mut socket = connect(server.endpoint(), config).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    socket.write_all(request.as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    socket.read_to_end(&mut answer).await.unwrap();
    String::from_utf8(answer).unwrap()
}

#[tokio::test]
#[ignore = "slow"]
async fn kubeadm_cluster_serves_clients_of_its_authority() {
    let authority = with_certificates();
    let servers = start(&["a", "b", "c"].map(addresses), &authority.flags(KUBEADM));
    let client =
        |at: usize, name| kv(channel(servers[at].endpoint(), authority.client(name), TIMEOUT));
    client(0, Some("client")).put(put("k", "v")).await.unwrap();
    let found = client(1, Some("client")).range(get("k")).await.unwrap().into_inner();
    assert_eq!(found.kvs[0].value, "v");
    client(2, None).range(get("k")).await.expect_err("it shows no certificate");
    let metrics = page(&servers[0], authority.client(Some("client")), "/metrics").await;
    let left = "quorate_certificate_seconds_left{flag=\"peer-cert-file\"} ";
    let left = metrics.lines().find_map(|line| line.strip_prefix(left)).expect("a gauge");
    assert!(left.parse::<i64>().unwrap() > 0);

    let at = servers[0].endpoint().trim_start_matches("https://");
    let mut plain = TcpStream::connect(at).await.unwrap();
    plain.write_all(b"GET /health HTTP/1.1\r\nHost: h\r\n\r\n").await.unwrap();
    let mut answer = Vec::new();
    // The member sends a TLS alert or nothing.
    plain.read_to_end(&mut answer).await.ok();
    assert!(!answer.starts_with(b"HTTP"), "a plain connection to an https URL is not served");

    let Some(etcdctl) = oracle("ETCDCTL") else { return };
    let endpoints: Vec<&str> = servers.iter().map(Server::endpoint).collect();
    let run = |words: &[&str]| {
        let mut command = Command::new(&etcdctl);
        command.args(["--endpoints", &endpoints.join(",")]).args(words);
        for (flag, file) in
            [("--cacert", "ca.pem"), ("--cert", "client.crt"), ("--key", "client.key")]
        {
            command.arg(flag).arg(authority.file(file));
        }
        let output = command.output().unwrap();
        assert!(output.status.success(), "{words:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    assert_eq!(run(&["put", "k", "w"]), "OK\n");
    assert_eq!(run(&["get", "k"]), "k\nw\n");
    let health = run(&["endpoint", "health"]);
    assert_eq!(health.matches("is healthy").count(), 3, "{health}");
}

#[tokio::test]
#[ignore = "slow"]
async fn members_can_use_self_signed_certificates() {
    let flags = ["--auto-tls", "--peer-auto-tls"].map(str::to_owned);
    let servers = start(&["a", "b", "c"].map(addresses), &flags);
    let own = servers[0].launched().data_dir.join("fixtures/client/cert.pem");
    let mut config = client_of(&own).with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];
    kv(channel(servers[0].endpoint(), config, TIMEOUT)).put(put("k", "v")).await.unwrap();
}

/// Regression: the response stayed in a buffer if the worker had not yet seen that the new socket was writable. That
/// depends on timing, so the test opens many connections.
#[tokio::test]
async fn websocket_handshake_is_answered_over_tls() {
    let authority = with_certificates();
    let servers = start(&[addresses("a")], &authority.flags(KUBEADM));
    let mut config = authority.client(Some("client"));
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    let request = "GET /v3/watch HTTP/1.1\r\nhost: localhost\r\nconnection: Upgrade\r\nupgrade: websocket\r\n\
        sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
    for _ in 0..50 {
        let mut socket = connect(servers[0].endpoint(), config.clone()).await.unwrap();
        socket.write_all(request.as_bytes()).await.unwrap();
        let mut status = [0; 12];
        let read = tokio::time::timeout(TIMEOUT, socket.read_exact(&mut status)).await;
        read.expect("the handshake is answered").unwrap();
        assert_eq!(&status, b"HTTP/1.1 101");
    }
}

/// As in etcd, an `http` and an `https` URL may share a port.
#[tokio::test]
async fn one_port_serves_http_and_https() {
    let authority = with_certificates();
    let addresses = addresses("a");
    let plain = addresses.client_url.replace("https://", "http://");
    let mut flags = authority.flags("--cert-file=@server.crt --key-file=@server.key");
    flags.push(format!("--listen-client-urls={plain},{}", addresses.client_url));
    flags.extend(authority.flags("--peer-cert-file=@peer.crt --peer-key-file=@peer.key"));
    flags.extend(authority.flags("--peer-trusted-ca-file=@ca.pem"));
    let servers = start(&[addresses], &flags);
    let secure = channel(servers[0].endpoint(), authority.client(None), TIMEOUT);
    kv(secure).put(put("k", "v")).await.unwrap();
    let plain = support::client::channel(&plain, TIMEOUT);
    assert_eq!(kv(plain).range(get("k")).await.unwrap().into_inner().count, 1);
}

#[tokio::test]
async fn new_certificate_is_loaded_and_invalid_one_ignored() {
    let authority = with_certificates();
    let servers = start(&[addresses("a")], &authority.flags(KUBEADM));
    let serves = async || {
        let client = authority.client(Some("client"));
        kv(channel(servers[0].endpoint(), client, TIMEOUT)).put(put("k", "v")).await.is_ok()
    };
    std::fs::write(authority.file("server.crt"), "no certificate").unwrap();
    servers[0].until_line("cannot load new certificates", TIMEOUT).await;
    assert!(serves().await, "the old one stays in force");
    let other_authority = with_certificates();
    for file in ["server.key", "server.crt"] {
        std::fs::copy(other_authority.file(file), authority.file(file)).unwrap();
    }
    servers[0].until_line("loaded new certificates", TIMEOUT).await;
    assert!(!serves().await, "the client does not know who has signed the new one");
}

/// Connections that send part of a ClientHello or nothing do not delay other clients, and are closed after a timeout.
#[tokio::test]
#[ignore = "slow"]
async fn slow_handshakes_time_out_without_delaying_others() {
    let authority = with_certificates();
    let servers = start(&[addresses("a")], &authority.flags(KUBEADM));
    let at = servers[0].endpoint().trim_start_matches("https://");
    let slow = join_all((0..500).map(async |number| {
        let mut stream = TcpStream::connect(at).await.unwrap();
        stream.write_all(&[0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3][..number % 12]).await.unwrap();
        stream
    }));
    let slow = slow.await;
    let client = authority.client(Some("client"));
    let begun = clock::now();
    kv(channel(servers[0].endpoint(), client, TIMEOUT)).put(put("k", "v")).await.unwrap();
    assert!(begun.elapsed() < Duration::from_secs(5), "an honest client waits");
    let ended = join_all(slow.into_iter().map(async |mut stream| {
        // A reset counts as closed, too.
        stream.read_to_end(&mut Vec::new()).await.ok();
    }));
    tokio::time::timeout(Duration::from_secs(60), ended).await.expect("they are sent away");
}

/// Runs `cert init` for the member `m` and the client `root`, in the directory `name` of `scratch`. Returns its path.
fn cert_init(scratch: &tempfile::TempDir, name: &str) -> String {
    let dir = scratch.path().join(name).display().to_string();
    stdout(Command::new(quoratectl()).args(["cert", "init", "m=127.0.0.1", "--dir", &dir]));
    dir
}

/// Asserts that `quoratectl` cannot read with `flags`, and that its error mentions `cause`.
fn assert_refused(endpoint: &str, flags: &str, cause: &str) {
    let error = try_ctl(endpoint, &format!("get k --command-timeout=3s {flags}")).unwrap_err();
    assert!(error.contains(cause), "{flags}: {error}");
}

#[test]
#[ignore = "slow"]
fn a_tls_directory_secures_members_and_clients() {
    let scratch = tempfile::tempdir().unwrap();
    let certs = cert_init(&scratch, "certs");
    let all = ["a", "b"].map(addresses);
    let servers = start(&all, &[format!("--quorate-tls-dir={certs}/m")]);
    let endpoint = servers[0].endpoint().trim_start_matches("https://");
    let root = format!("--tls-dir={certs}/root");
    for line in ["user add root --no-password", "auth enable", "put k v"] {
        ctl(endpoint, &format!("{line} {root}"));
    }
    let mut read = command_line(endpoint, "get k");
    assert_eq!(stdout(read.env("QUORATECTL_TLS_DIR", format!("{certs}/root"))), "k\nv\n");
    assert_refused(endpoint, &format!("--tls-dir={certs}/m"), "permission denied");
    assert_refused(endpoint, &format!("--tls-dir={certs}/missing"), "missing/ca.crt");
    for port in [endpoint, &all[0].peer_url] {
        assert_refused(port, &format!("--tls-dir={certs}"), "client certificate");
    }
}

#[test]
fn other_flags_take_precedence_over_a_tls_directory() {
    let scratch = tempfile::tempdir().unwrap();
    let [own, other] = ["own", "other"].map(|name| cert_init(&scratch, name));
    let client = format!("{other}/root");
    let dir = format!("--quorate-tls-dir={own}/m");
    let servers =
        start(&[addresses("a")], &[dir.clone(), format!("--trusted-ca-file={other}/ca.crt")]);
    let endpoint = servers[0].endpoint();
    ctl(endpoint, &format!("get k --tls-dir={client} --cacert={own}/ca.crt"));
    ctl(
        endpoint,
        &format!("get k --tls-dir={own}/root --cert={client}/tls.crt --key={client}/tls.key"),
    );

    let servers = start(&[addresses("b")], &[dir, "--client-cert-auth=false".to_owned()]);
    ctl(servers[0].endpoint(), &format!("get k --tls-dir={own}"));
}

#[tokio::test]
async fn log_explains_a_server_name_with_a_port() {
    let authority = with_certificates();
    let servers = start(&[addresses("a")], &authority.flags(KUBEADM));
    // rustls sends no such name, so the colon is put into its first message afterwards.
    let name = "localhost-2379";
    let client = ClientConnection::new(authority.client(None).into(), name.try_into().unwrap());
    let mut hello = Vec::new();
    client.unwrap().write_tls(&mut hello).unwrap();
    let at = memchr::memmem::find(&hello, name.as_bytes()).unwrap();
    hello[at..at + name.len()].copy_from_slice(b"localhost:2379");
    let address = servers[0].endpoint().trim_start_matches("https://");
    let mut socket = TcpStream::connect(address).await.unwrap();
    socket.write_all(&hello).await.unwrap();
    servers[0].until_line("ssl_target_name_override=HOST:2379", TIMEOUT).await;
}
