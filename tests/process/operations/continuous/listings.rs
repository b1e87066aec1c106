//! Backups in a mock of S3, whose listings are late or cut short.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::Instant;

use parking_lot::Mutex;

use super::*;

/// How the mock divides a listing into pages.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Paging {
    #[default]
    OnePage,
    Tokens,
    NoToken,
    EmptyToken,
    /// Neither a token nor `IsTruncated`.
    Silent,
    /// No token, and `start-after` is ignored.
    Version1,
    /// Every page is the first, with the same token.
    Circular,
    /// No token, and the names descend.
    Unsorted,
    /// The second page is an error with the status 200.
    Failing,
}

struct Object {
    bytes: Vec<u8>,
    listed_at: Instant,
}

#[derive(Default)]
struct Bucket {
    objects: BTreeMap<String, Object>,
    paging: Paging,
    /// The time until a new object is listed.
    lag: Duration,
}

impl Bucket {
    fn list(&self, query: &str) -> String {
        use Paging::*;
        let query = query.replace("%2F", "/");
        let query: BTreeMap<_, _> = query.split('&').filter_map(|it| it.split_once('=')).collect();
        let prefix = query.get("prefix").copied().unwrap_or_default();
        let token = query.get("continuation-token");
        if self.paging == Failing && token.is_some() {
            return "<Error><Code>InternalError</Code></Error>".to_owned();
        }
        let after = token
            .or(query.get("start-after"))
            .filter(|_| !matches!(self.paging, Version1 | Circular));
        // Each element of the listing, with the last name that it covers.
        let mut entries: Vec<(&str, String)> = Vec::new();
        for (name, Object { bytes, listed_at }) in &self.objects {
            let Some(rest) = name.strip_prefix(prefix) else { continue };
            if clock::now() < *listed_at || after.is_some_and(|after| name.as_str() <= *after) {
                continue;
            }
            let element = match rest.split_once('/').filter(|_| query.contains_key("delimiter")) {
                Some((folder, _)) => {
                    format!("<CommonPrefixes><Prefix>{prefix}{folder}/</Prefix></CommonPrefixes>")
                }
                None => format!(
                    "<Contents><Key>{name}</Key><Size>{}</Size>\
                     <LastModified>2026-01-01T00:00:00Z</LastModified></Contents>",
                    bytes.len()
                ),
            };
            entries.pop_if(|(_, last)| *last == element);
            entries.push((name, element));
        }
        if self.paging == Unsorted {
            entries.reverse();
        }
        let is_truncated = self.paging != OnePage && entries.len() > 2;
        let mut page = String::new();
        if self.paging != Silent {
            write!(page, "<IsTruncated>{is_truncated}</IsTruncated>").unwrap();
        }
        if is_truncated {
            entries.truncate(2);
            if matches!(self.paging, Tokens | EmptyToken | Circular | Failing) {
                let token = if self.paging == EmptyToken { "" } else { entries[1].0 };
                write!(page, "<NextContinuationToken>{token}</NextContinuationToken>").unwrap();
            }
        }
        page.extend(entries.into_iter().map(|(_, element)| element));
        format!("<ListBucketResult>{page}</ListBucketResult>")
    }
}

/// Handles one request.
fn respond(mut client: &TcpStream, bucket: &Mutex<Bucket>) -> io::Result<()> {
    let mut request = BufReader::new(client);
    let mut head = String::new();
    while request.read_line(&mut head)? > 2 {}
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut bytes = vec![0; length.unwrap_or(0)];
    request.read_exact(&mut bytes)?;
    let [method, target, ..] = head.split(' ').collect::<Vec<_>>()[..] else { return Ok(()) };
    let name = target.trim_start_matches("/bucket/");
    let mut bucket = bucket.lock();
    let body = match (method, target.split_once('?')) {
        ("GET", Some((_, query))) => Some(bucket.list(query).into_bytes()),
        ("PUT", None) => {
            let listed_at = clock::now() + bucket.lag;
            bucket.objects.insert(name.to_owned(), Object { bytes, listed_at });
            Some(Vec::new())
        }
        _ => bucket.objects.get(name).map(|object| object.bytes.clone()),
    };
    let status = if body.is_some() { "200 OK" } else { "404 Not Found" };
    let body = body.unwrap_or_default();
    let length = body.len();
    write!(
        client,
        "HTTP/1.1 {status}\r\nconnection: close\r\netag: \"1\"\r\ncontent-length: {length}\r\n\r\n"
    )?;
    client.write_all(if method == "HEAD" { &[] } else { &body })
}

/// Starts the mock, which runs until the process exits.
fn with_mock(lag: Duration) -> (Operator, Arc<Mutex<Bucket>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut operator = Operator::new("s3://bucket/a");
    operator.environment = vec![
        ("AWS_ENDPOINT_URL", format!("http://{}", listener.local_addr().unwrap())),
        ("AWS_ACCESS_KEY_ID", "key".to_owned()),
        ("AWS_SECRET_ACCESS_KEY", "secret".to_owned()),
    ];
    let bucket = Arc::new(Mutex::new(Bucket { lag, ..Bucket::default() }));
    let served = Arc::clone(&bucket);
    let serve = move || {
        for client in listener.incoming().flatten() {
            // Fails if the test has killed the client.
            respond(&client, &served).ok();
        }
    };
    thread::Builder::new().spawn(serve).unwrap();
    (operator, bucket)
}

/// Regression: a page without a token counted as the last, so a restore succeeded without the newest writes.
#[tokio::test]
#[ignore = "slow"]
async fn a_truncated_listing_is_continued_or_refused() {
    let (operator, bucket) = with_mock(Duration::ZERO);
    let (member, endpoints) = start_alone(&[]).await;
    for _ in 0..3 {
        operator.save(&member, "--keep=3");
    }
    let uploader = operator.upload(&endpoints, "--upload-interval=100ms");
    operator.until("base", async || operator.log().contains("Saved ")).await;
    for round in 1..=3 {
        write_round(&member, round).await;
        operator.until_covered(&member).await;
    }
    uploader.stop();
    let complete = operator.run("list URL");
    for paging in [Paging::Tokens, Paging::EmptyToken, Paging::Silent, Paging::NoToken] {
        bucket.lock().paging = paging;
        assert_eq!(operator.run("list URL"), complete, "{paging:?}");
    }
    assert_round(&operator.restore("--listing-lag=0").await.0, 3).await;
    for paging in [Paging::Version1, Paging::Circular, Paging::Unsorted, Paging::Failing] {
        bucket.lock().paging = paging;
        for line in ["list URL", "verify URL", "restore URL --data-dir=refused --listing-lag=0"] {
            let error = operator.error(line);
            assert!(error.contains("cannot list"), "{paging:?}, {line}: {error}");
        }
    }
}

/// Regression: the uploader reported a gap for each object that was not listed yet, and saved another base.
#[tokio::test]
#[ignore = "slow"]
async fn late_listings_cause_no_gap_and_lose_no_write() {
    let lag = Duration::from_secs(2);
    let (operator, bucket) = with_mock(lag);
    let (member, endpoints) = start_alone(&[]).await;
    let uploader = operator.upload(&endpoints, "--check-interval=200ms");
    for round in 1..=2 {
        write_round(&member, round).await;
        operator.until_covered(&member).await;
    }
    write_round(&member, 3).await;
    uploader.stop();
    assert_round(&operator.restore("--listing-lag=2s").await.0, 3).await;
    let log = operator.log();
    assert!(log.matches("Saved ").count() == 1 && !log.contains("Warning"), "{log}");

    // An object that is listed after later ones is no damage.
    for (_, base) in bucket.lock().objects.iter_mut().filter(|(name, _)| name.contains("/base-")) {
        base.listed_at = clock::now() + lag;
    }
    operator.run("verify URL --all --listing-lag=2s");
}

#[tokio::test]
#[ignore = "slow"]
async fn objects_that_are_never_listed_are_reported_and_replaced_slowly() {
    let (operator, bucket) = with_mock(Duration::from_hours(1));
    let (member, endpoints) = start_alone(&[]).await;
    let _uploader = operator.upload(&endpoints, "--check-interval=200ms --listing-lag=300ms");
    operator.until("delay", async || operator.log().contains("the next base is delayed")).await;
    assert!(operator.log().contains("has a gap"), "{}", operator.log());
    bucket.lock().lag = Duration::ZERO;
    write_round(&member, 1).await;
    operator.until_covered(&member).await;
    assert_round(&operator.restore("--listing-lag=0").await.0, 1).await;
}

/// Regression: one name that `object_store` refuses made every command fail.
#[tokio::test]
#[ignore = "slow"]
async fn foreign_names_are_ignored() {
    let (operator, bucket) = with_mock(Duration::ZERO);
    let (member, _) = start_alone(&[]).await;
    operator.save(&member, "--keep=2");
    let listed = operator.run("list URL");
    let add = |names: &[&str]| {
        for folder in ["", "claims/", "continuous/", "continuous/0/"] {
            for name in names {
                let object = Object { bytes: Vec::new(), listed_at: clock::now() };
                bucket.lock().objects.insert(format!("a/{folder}{name}"), object);
            }
        }
    };
    add(&["/notes.txt", ".", "..", "../x"]);
    // Some pages have only foreign names, and must be continued after those.
    for paging in [Paging::Tokens, Paging::NoToken, Paging::OnePage] {
        bucket.lock().paging = paging;
        assert_eq!(operator.run("list URL"), listed, "{paging:?}");
    }
    add(&["Icon&#13;", "&#x0;", "&#1;/x", "a\tb", "\u{7f}", ".. ", " /", "&lt;&amp;"]);
    assert_eq!(operator.run("list URL"), listed);
    operator.save(&member, "--keep=2");
    operator.restore("--listing-lag=0").await;
}
