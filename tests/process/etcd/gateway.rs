//! The JSON gateway: the flags that move or disable it, HTTP/2, WebSockets, and web pages of other origins. The
//! gateway's responses are compared with etcd's in `scripts/conformance/gateway`.

use std::time::Duration;

use bytes::Bytes;
use support::client::{channel, get, http_get, http_post, http_request, kv, put};
use support::conformance::client::Client;
use support::server::{MemberAddresses, Server, program_under_test};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

const DEADLINE: Duration = Duration::from_secs(10);

const RANGE: &str = r#"{"key":"Zm9v"}"#;

/// Starts a single member with `flags`.
fn member(flags: &[&str]) -> Server {
    let addresses = MemberAddresses::free("alone");
    let mut server =
        Server::spawn(&program_under_test(), &addresses, std::slice::from_ref(&addresses), flags);
    server.wait_until_ready();
    server
}

#[tokio::test]
async fn gateway_can_be_disabled() {
    let server = member(&["--enable-grpc-gateway=false"]);
    let answer = http_post(server.endpoint(), "/v3/kv/range", RANGE).await;
    assert_eq!(answer, (404, "404 page not found\n".to_owned()));
}

/// gRPC and HTTP on separate ports, as etcd recommends.
#[tokio::test]
async fn http_can_have_its_own_port() {
    let at = MemberAddresses::free("http").client_url;
    let server = member(&[&format!("--listen-client-http-urls={at}")]);
    kv(channel(server.endpoint(), DEADLINE)).put(put("foo", "1")).await.unwrap();
    let (status, answer) = http_post(&at, "/v3/kv/range", RANGE).await;
    assert_eq!(status, 200, "{answer}");
    assert!(answer.contains(r#""value":"MQ==""#), "{answer}");
    assert!(http_get(&at, "/health").await.contains("true"));
    kv(channel(&at, DEADLINE)).range(get("foo")).await.expect_err("no gRPC there");
    let address = server.endpoint().trim_start_matches("http://");
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(b"GET /health HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
    let mut answer = Vec::new();
    drop(timeout(DEADLINE, stream.read_to_end(&mut answer)).await.expect("it is closed"));
    assert!(!answer.starts_with(b"HTTP/1.1"), "no pages here");
}

/// CVE-2018-5702 (DNS rebinding): a page resolves its own host name to a member's address, and the browser then treats
/// the member as the page's origin.
#[tokio::test]
async fn unknown_host_names_are_refused() {
    let server = member(&["--host-whitelist=127.0.0.1,db.example"]);
    let at = server.endpoint();
    assert_eq!(http_post(at, "/v3/kv/range", RANGE).await.0, 200);
    for (host, expected) in [("db.example:2379", 200), ("evil.example:2379", 421), ("", 421)] {
        let address = at.trim_start_matches("http://");
        let mut stream = TcpStream::connect(address).await.unwrap();
        let request = format!("GET /version HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        assert!(answer.starts_with(&format!("HTTP/1.1 {expected} ")), "{host}: {answer}");
    }
    kv(channel(at, DEADLINE)).range(get("foo")).await.expect("gRPC is for no browser");
}

/// HTTP/2 is useful for gRPC clients that also use JSON. etcd offers HTTP/2 for JSON only with TLS.
#[tokio::test]
async fn gateway_supports_http_2() {
    let server = member(&[]);
    let mut client = Client::connect(server.endpoint()).await;
    let headers = [("content-type".to_owned(), Bytes::from("application/json"))];
    let answer = client.http("POST", "/v3/kv/range", RANGE.into(), &headers).await.unwrap();
    assert_eq!(answer.status, 200);
    assert!(answer.body.starts_with(br#"{"header":{"cluster_id":""#), "{:?}", answer.body);
}

/// A text frame from a client: a short text, masked with zeros.
fn frame(text: &str) -> Vec<u8> {
    let length = u8::try_from(text.len()).ok().filter(|length| *length < 126);
    [&[0x81, 0x80 | length.expect("a short text"), 0, 0, 0, 0], text.as_bytes()].concat()
}

/// The text messages that the server sends on a WebSocket.
struct Texts(TcpStream);

impl Texts {
    async fn next(&mut self) -> String {
        let mut head = [0; 2];
        self.0.read_exact(&mut head).await.unwrap();
        let mut length = usize::from(head[1]);
        if length == 126 {
            length = usize::from(self.0.read_u16().await.unwrap());
        }
        let mut text = vec![0; length];
        self.0.read_exact(&mut text).await.unwrap();
        format!("{:x} {}", head[0], String::from_utf8(text).unwrap())
    }
}

/// Opens a WebSocket at `path` with the header lines `more`; returns the response's header.
async fn socket(endpoint: &str, path: &str, more: &str) -> (TcpStream, String) {
    let address = endpoint.trim_start_matches("http://");
    let mut stream = TcpStream::connect(address).await.unwrap();
    let request = format!(
        "GET {path} HTTP/1.1\r\nhost: {address}\r\nconnection: keep-alive, Upgrade\r\nupgrade: websocket\r\n\
         sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n{more}\r\n"
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    (stream, String::from_utf8(head).unwrap())
}

/// Browsers watch over a WebSocket. The expected `Sec-WebSocket-Accept` value is the example of RFC 6455.
#[tokio::test]
async fn websocket_sends_and_receives_concurrently() {
    let server = member(&[]);
    let more = "sec-websocket-protocol: Bearer, abc.1\r\n";
    let (mut stream, head) = socket(server.endpoint(), "/v3/watch", more).await;
    assert!(head.starts_with("HTTP/1.1 101 "), "{head}");
    assert!(head.contains("s3pPLMBiTxaQ9kYGzzhZRbK+xOo="), "{head}");
    assert!(head.contains("sec-websocket-protocol: Bearer\r\n"), "{head}");
    stream.write_all(&frame(r#"{"create_request":{"key":"Zm9v"}}"#)).await.unwrap();
    let mut texts = Texts(stream);
    assert!(texts.next().await.ends_with(r#""created":true}}"#));
    kv(channel(server.endpoint(), DEADLINE)).put(put("foo", "1")).await.unwrap();
    let event = texts.next().await;
    assert!(event.starts_with(r#"81 {"result":{"header""#) && event.contains("MQ=="), "{event}");
    texts.0.write_all(&frame(r#"{"cancel_request":{"watch_id":"0"}}"#)).await.unwrap();
    assert!(texts.next().await.ends_with(r#""canceled":true}}"#));
    // Ping and close frames must be answered with the payload that they carry. Regression: browsers reported an error
    // after they had closed a socket.
    texts.0.write_all(b"\x89\x82\0\0\0\0a\n\x88\x82\0\0\0\0\x03\xe8").await.unwrap();
    let mut rest = Vec::new();
    texts.0.read_to_end(&mut rest).await.unwrap();
    assert_eq!(rest, b"\x8a\x02a\n\x88\x02\x03\xe8");
}

/// Browsers send no preflight request for a WebSocket, so the server has to check the origin.
#[tokio::test]
async fn other_origins_get_no_websocket() {
    let server = member(&["--cors=http://a.example:80"]);
    let own = server.endpoint().to_owned();
    for (origin, expected) in [("http://a.example:80", 101), ("http://b.example", 403), (&own, 101)]
    {
        let (_, head) = socket(&own, "/v3/watch", &format!("origin: {origin}\r\n")).await;
        assert!(head.starts_with(&format!("HTTP/1.1 {expected} ")), "{origin}: {head}");
    }
}

/// Tools that know only `--initial-cluster` query the peer port for the members.
#[tokio::test]
async fn peer_port_lists_the_members() {
    let addresses = MemberAddresses::free("alone");
    let at = addresses.peer_url.clone();
    let mut server =
        Server::spawn(&program_under_test(), &addresses, std::slice::from_ref(&addresses), &[]);
    server.wait_until_ready();
    let (head, members) = http_request(&at, "GET", "/members", "").await;
    assert!(head.to_ascii_lowercase().contains("x-etcd-cluster-id: "), "{head}");
    let expected = format!(
        r#","peerURLs":["{at}"],"name":"alone","clientURLs":["{}"]}}]{}"#,
        server.endpoint(),
        "\n"
    );
    assert!(members.starts_with(r#"[{"id":"#) && members.ends_with(&expected), "{members}");
    assert_eq!(http_get(&at, "/version").await, http_get(server.endpoint(), "/version").await);
    // As in etcd, the peer port serves none of these.
    for path in ["/health", "/metrics", "/v3/kv/range", "/members/"] {
        assert_eq!(http_get(&at, path).await, "404 page not found\n", "{path}");
    }
}

#[tokio::test]
async fn debug_vars_contain_the_raft_status() {
    let server = member(&[]);
    let text = http_get(server.endpoint(), "/debug/vars").await;
    let vars: serde_json::Value = serde_json::from_str(&text).expect("it is JSON");
    assert_eq!(vars["raft.status"]["raftState"], "StateLeader");
    assert_eq!(vars["raft.status"]["id"], vars["raft.status"]["lead"]);
    assert!(vars["cmdline"][1].is_string() && vars["file_descriptor_limit"].is_u64());
}
