//! Requests to a mock of S3: their endpoints and certificates, and responses that are slow, lost or missing.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use support::certificates::Authority;

use super::*;

const EMPTY_LISTING: &str = "<ListBucketResult><IsTruncated>false</IsTruncated></ListBucketResult>";

/// Starts a server that passes each connection to `serve`, and runs until the process exits. The endpoint is `url` with
/// the port appended.
fn with_server(
    url: &str,
    mut serve: impl FnMut(TcpStream) -> io::Result<()> + Send + 'static,
) -> Operator {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut operator = Operator::new("s3://bucket/a");
    operator.environment = vec![
        ("AWS_ENDPOINT_URL", format!("{url}{}", listener.local_addr().unwrap().port())),
        ("AWS_ACCESS_KEY_ID", "key".to_owned()),
        ("AWS_SECRET_ACCESS_KEY", "secret".to_owned()),
    ];
    // A connection fails if the client refuses it.
    let accept = move || listener.incoming().flatten().for_each(|client| drop(serve(client)));
    thread::Builder::new().spawn(accept).unwrap();
    operator
}

/// Reads a request. Returns its head and the length of its body.
fn read_request(client: impl Read) -> io::Result<(String, u64)> {
    let mut request = BufReader::new(client);
    let mut head = String::new();
    while request.read_line(&mut head)? > 2 {}
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    Ok((head, io::copy(&mut request.take(length.unwrap_or(0)), &mut io::sink())?))
}

fn start_response(mut client: impl Write, status: &str, length: u64) -> io::Result<()> {
    write!(
        client,
        "HTTP/1.1 {status}\r\nconnection: close\r\netag: \"1\"\r\ncontent-length: {length}\r\n\r\n"
    )
}

fn respond(mut client: impl Write, status: &str, body: &str) -> io::Result<()> {
    start_response(&mut client, status, body.len() as u64)?;
    client.write_all(body.as_bytes())?;
    client.flush()
}

/// Checks that the client gets the [`EMPTY_LISTING`].
fn assert_is_listed(operator: &Operator) {
    let error = operator.error("list URL");
    assert!(error.contains("there is no backup in s3://bucket/a"), "{error}");
}

/// Regression: the signature covered the normal form of the host, but the request had the typed one, such as `HOST:443`.
#[test]
fn host_is_sent_as_it_is_signed() {
    let mut operator = with_server("http://LocalHost:0", |client| {
        let host = format!("host: localhost:{}\r\n", client.local_addr()?.port());
        let is_signed = read_request(&client)?.0.contains(&host);
        respond(&client, if is_signed { "200 OK" } else { "403 Forbidden" }, EMPTY_LISTING)
    });
    // The bucket's client uses no proxy.
    let proxy = with_server("http://127.0.0.1:", |client| respond(&client, "403 Forbidden", ""));
    operator.environment.push(("ALL_PROXY", proxy.environment[0].1.clone()));
    assert_is_listed(&operator);
}

#[test]
fn only_the_bundle_is_trusted_and_a_refusal_is_not_retried() {
    let ours = Authority::new();
    let other = Authority::named("other");
    ours.issue("bucket");
    let chain = vec![CertificateDer::from_pem_file(ours.file("bucket.crt")).unwrap()];
    let key = PrivateKeyDer::from_pem_file(ours.file("bucket.key")).unwrap();
    #[expect(deprecated, reason = "as the server, see crates/base/src/tls/mod.rs")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder =
        ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config =
        Arc::new(builder.unwrap().with_no_client_auth().with_single_cert(chain, key).unwrap());
    let mut operator = with_server("https://localhost:", move |client| {
        let mut client =
            StreamOwned::new(ServerConnection::new(Arc::clone(&config)).unwrap(), client);
        read_request(&mut client)?;
        respond(client, "200 OK", EMPTY_LISTING)
    });
    operator.environment.push(("AWS_CA_BUNDLE", ours.file("ca.pem").display().to_string()));
    assert_is_listed(&operator);
    operator.environment[3].1 = other.file("ca.pem").display().to_string();
    let error = operator.error("list URL");
    assert!(error.contains("certificate") && !error.contains("retries"), "{error}");
}

#[test]
#[ignore = "slow"]
fn request_to_a_silent_server_is_repeated() {
    let mut silent = None;
    let operator = with_server("http://127.0.0.1:", move |client| {
        read_request(&client)?;
        if silent.is_some() {
            return respond(&client, "200 OK", EMPTY_LISTING);
        }
        silent = Some(client);
        Ok(())
    });
    assert_is_listed(&operator);
}

/// Saves a snapshot in two parts. The first attempt at a part fails temporarily. `complete` responds to a completion,
/// after which the upload is gone, and the object exists if `exists`. Returns whether the command succeeds.
async fn save_in_parts(complete: fn(&TcpStream) -> io::Result<()>, exists: bool) -> bool {
    let mut has_failed = false;
    let mut is_completed = false;
    let mut bytes = 0;
    let operator = with_server("http://127.0.0.1:", move |client| {
        let (head, length) = read_request(&client)?;
        let is_of_upload = head.contains("uploadId=");
        match head.split(' ').next().unwrap_or_default() {
            "GET" => respond(&client, "200 OK", EMPTY_LISTING),
            "HEAD" if is_completed && exists => start_response(&client, "200 OK", bytes),
            "HEAD" => respond(&client, "404 Not Found", ""),
            _ if !is_of_upload => respond(&client, "200 OK", "<R><UploadId>1</UploadId></R>"),
            _ if is_completed => {
                respond(&client, "404 Not Found", "<Error><Code>NoSuchUpload</Code></Error>")
            }
            "PUT" if !has_failed => {
                has_failed = true;
                respond(&client, "400 Bad Request", "<Error><Code>RequestTimeout</Code></Error>")
            }
            "PUT" => {
                bytes += length;
                respond(&client, "200 OK", "")
            }
            _ => {
                is_completed = true;
                complete(&client)
            }
        }
    });
    let (member, [endpoint]) = start_alone(&[]).await;
    for number in 0..17 {
        let request = put(format!("large/{number}"), vec![number; 1 << 20]);
        kv(channel(member.endpoint(), DEADLINE)).put(request).await.unwrap();
    }
    let line = format!("run --once --dir=URL --endpoints={endpoint}");
    operator.command(&line).status().unwrap().success()
}

/// Regression: a completion was cut off after 30 seconds. S3 may take minutes, and sends spaces meanwhile.
#[tokio::test]
#[ignore = "slow"]
async fn completion_may_take_long() {
    const SPACES: u64 = 33;
    let complete = |mut client: &TcpStream| {
        let result =
            "<CompleteMultipartUploadResult><ETag>1</ETag></CompleteMultipartUploadResult>";
        start_response(client, "200 OK", SPACES + result.len() as u64)?;
        for _ in 0..SPACES {
            client.write_all(b" ")?;
            thread::sleep(Duration::from_secs(1));
        }
        client.write_all(result.as_bytes())
    };
    assert!(save_in_parts(complete, false).await);
}

/// Regression: the repeated request found no upload, and the command failed.
#[tokio::test]
#[ignore = "slow"]
async fn completion_whose_response_is_lost_succeeds_if_the_object_exists() {
    assert!(save_in_parts(|_| Ok(()), true).await);
    assert!(!save_in_parts(|_| Ok(()), false).await);
}
