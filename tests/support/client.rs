//! Clients of members that may be down: lazy connections with short deadlines.

use std::io::{Read, Write};
use std::time::Duration;

use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_proto::etcdserverpb::watch_client::WatchClient;
use quorate_proto::etcdserverpb::{
    HashKvRequest, PutRequest, RangeRequest, RangeResponse, ResponseHeader, SnapshotRequest,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::transport::{Channel, Endpoint};

/// The largest response that test clients accept.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// A lazy connection to `endpoint` that reconnects after errors. Each request fails after `deadline`, and its outcome
/// is then unknown.
pub fn channel(endpoint: &str, deadline: Duration) -> Channel {
    let endpoint = Endpoint::from_shared(endpoint.to_owned()).expect("a client URL is a URL");
    endpoint.connect_timeout(deadline).timeout(deadline).tcp_nodelay(true).connect_lazy()
}

/// The KV service behind `channel`.
pub fn kv(channel: Channel) -> KvClient<Channel> {
    KvClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX)
}

/// The maintenance service behind `channel`.
pub fn maintenance(channel: Channel) -> MaintenanceClient<Channel> {
    MaintenanceClient::new(channel)
}

/// A put of `key`.
pub fn put(key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> PutRequest {
    PutRequest { key: key.into().into(), value: value.into().into(), ..PutRequest::default() }
}

/// A linearizable read of `key`.
pub fn get(key: impl Into<Vec<u8>>) -> RangeRequest {
    RangeRequest { key: key.into().into(), ..RangeRequest::default() }
}

/// The revision of a header.
pub fn revision(header: &Option<ResponseHeader>) -> i64 {
    header.as_ref().expect("an answer has a header").revision
}

/// Reads all keys that begin with `prefix`, linearizably and page by page. Returns the pages, and the one revision at
/// which they were all read.
pub async fn read_all(endpoint: &str, prefix: &str) -> (i64, Vec<RangeResponse>) {
    let mut kv = kv(channel(endpoint, Duration::from_secs(60)));
    let mut end = prefix.as_bytes().to_vec();
    *end.last_mut().expect("a prefix is not empty") += 1;
    let mut pages = Vec::new();
    let mut at_revision = 0;
    let mut from = prefix.as_bytes().to_vec();
    loop {
        let request = RangeRequest {
            key: from.into(),
            range_end: end.clone().into(),
            limit: 5000,
            revision: at_revision,
            ..RangeRequest::default()
        };
        let page = kv.range(request).await.expect("a ready member reads").into_inner();
        if at_revision == 0 {
            at_revision = revision(&page.header);
        }
        let next = page.more.then(|| {
            let last = page.kvs.last().expect("a page with more is not empty");
            [&last.key[..], &[0]].concat()
        });
        pages.push(page);
        match next {
            Some(next) => from = next,
            None => return (at_revision, pages),
        }
    }
}

/// Downloads a snapshot of a member, as `snapshot save` does.
pub async fn save(endpoint: &str) -> Vec<u8> {
    let mut client = maintenance(channel(endpoint, Duration::from_secs(60)));
    let mut parts = client.snapshot(SnapshotRequest {}).await.expect("a snapshot").into_inner();
    let mut file = Vec::new();
    let mut totals = Vec::new();
    while let Some(part) = parts.message().await.expect("it is whole") {
        assert!(!part.blob.is_empty());
        file.extend_from_slice(&part.blob);
        totals.push(part.remaining_bytes + file.len() as u64);
    }
    // The last chunk is the checksum. The earlier chunks do not include it in their `remaining_bytes`.
    assert_eq!(totals.pop(), Some(file.len() as u64));
    assert!(totals.iter().all(|total| *total == file.len() as u64 - 32), "{totals:?}");
    file
}

/// The hash of a member's data, the compact revision and the hashed revision. All three are equal on members with the
/// same data.
pub async fn hash(endpoint: &str, at_revision: i64) -> (u32, i64, i64) {
    let channel = channel(endpoint, Duration::from_secs(120));
    // Do a linearizable read first, so that the member has applied the revision.
    kv(channel.clone()).range(get("hash")).await.expect("a ready member reads");
    let request = HashKvRequest { revision: at_revision };
    let answer = maintenance(channel).hash_kv(request).await.expect("a ready member hashes");
    let answer = answer.into_inner();
    (answer.hash, answer.compact_revision, answer.hash_revision)
}

/// Panics unless all members have the same data up to one revision, and returns that revision.
pub async fn assert_same_data(endpoints: &[String]) -> i64 {
    let mut any = kv(channel(&endpoints[0], Duration::from_secs(60)));
    let answer = any.range(get("hash")).await.expect("a ready member reads").into_inner();
    let at_revision = revision(&answer.header);
    let mut hashes = Vec::new();
    for endpoint in endpoints {
        hashes.push(hash(endpoint, at_revision).await);
    }
    let same = hashes.iter().all(|hash| *hash == hashes[0]);
    assert!(same, "members differ at revision {at_revision}: {hashes:?}");
    at_revision
}

/// The Watch service behind `channel`.
pub fn watch(channel: Channel) -> WatchClient<Channel> {
    WatchClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX)
}

/// Probes `/readyz` at this local port, on which nothing may listen yet. Blocks the thread.
pub fn check_ready(port: u16) -> Result<(), String> {
    let mut response = String::new();
    let read = std::net::TcpStream::connect(("127.0.0.1", port)).and_then(|mut stream| {
        stream.set_read_timeout(Some(Duration::from_secs(20)))?;
        stream.write_all(b"GET /readyz HTTP/1.0\r\n\r\n")?;
        stream.read_to_string(&mut response)
    });
    read.map_err(|error| error.to_string())?;
    if response.split(' ').nth(1) == Some("200") { Ok(()) } else { Err(response) }
}

/// The response of the member at `endpoint` to an HTTP GET of `path`.
pub async fn http_get(endpoint: &str, path: &str) -> String {
    http_request(endpoint, "GET", path, "").await.1
}

/// The value of the metric `name`, which includes its labels, on the member at `endpoint`.
pub async fn metric(endpoint: &str, name: &str) -> f64 {
    let page = http_get(endpoint, "/metrics").await;
    sample(&page, name).unwrap_or_else(|| panic!("there is no metric {name}"))
}

/// The value of the metric `name` in a page of Prometheus's text format.
pub fn sample(page: &str, name: &str) -> Option<f64> {
    let value = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?;
    Some(value.parse().expect("a sample is a number"))
}

/// Sends an HTTP/1 request, and returns the headers and the body of the response. `more` holds extra header lines, each
/// ending in CRLF.
pub async fn http_request(
    endpoint: &str,
    method: &str,
    path: &str,
    more: &str,
) -> (String, String) {
    let address = endpoint.trim_start_matches("http://");
    let mut stream = TcpStream::connect(address).await.expect("a member listens");
    let request =
        format!("{method} {path} HTTP/1.1\r\nhost: {address}\r\n{more}connection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("a request");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.expect("an answer");
    let (head, body) = answer.split_once("\r\n\r\n").expect("a head and a body");
    let is_chunked = head.to_ascii_lowercase().contains("\r\ntransfer-encoding: chunked");
    (head.to_owned(), if is_chunked { joined(body) } else { body.to_owned() })
}

/// Decodes a chunked body: each chunk is preceded by its length. A line of text can span several chunks.
fn joined(mut body: &str) -> String {
    let mut text = String::new();
    loop {
        let (length, rest) = body.split_once("\r\n").expect("a length");
        match usize::from_str_radix(length, 16).expect("a hexadecimal number") {
            0 => return text,
            length => {
                text += &rest[..length];
                body = &rest[length + 2..];
            }
        }
    }
}

/// The status and the body of the response to a POST of `body`.
pub async fn http_post(endpoint: &str, path: &str, body: &str) -> (u16, String) {
    http_post_with(endpoint, path, "", body).await
}

/// As [`http_post`], with the extra header lines `more`, each ending in CRLF.
pub async fn http_post_with(endpoint: &str, path: &str, more: &str, body: &str) -> (u16, String) {
    let address = endpoint.trim_start_matches("http://");
    let mut stream = TcpStream::connect(address).await.expect("a member listens");
    let request = format!(
        "POST {path} HTTP/1.1\r\nhost: {address}\r\n{more}connection: close\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").expect("a head and a body");
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    (status.expect("a status"), body.to_owned())
}
