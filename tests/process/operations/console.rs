//! The web console over HTTP: headers, access control, and the flag that turns it off. `tests/interop/console` tests
//! the page itself in a browser.

use std::time::Duration;

use serde_json::{Value, json};
use support::client::{http_get, http_post, http_request};
use support::cluster::Cluster;
use support::server::{Server, program_under_test};
use support::wait::until_true;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const RANGE: &str = r#"{"key":"Zm9v"}"#;

/// For each method of the History service: its path below `/console/api/`, and a valid request.
const HISTORY_CALLS: [(&str, &str); 4] = [
    ("v3/history/list", RANGE),
    ("v3/history/list-with-messages", RANGE),
    ("v3/history/revision-at", r#"{"time_unix_ms":"1"}"#),
    ("v3/history/rollback", r#"{"key":"Zm9v","revision":"1","dry_run":true}"#),
];

/// The response to a POST of `body` with the header lines `fields`: its status, headers and body.
pub(super) async fn post(
    endpoint: &str,
    path: &str,
    fields: &str,
    body: &str,
) -> (u16, String, String) {
    let address = endpoint.trim_start_matches("http://");
    let mut stream = TcpStream::connect(address).await.unwrap();
    let length = body.len();
    let request = format!(
        "POST {path} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\ncontent-length: {length}\r\n\
         {fields}\r\n{body}"
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    (status, head.to_owned(), body.to_owned())
}

/// The value of a header field.
fn field<'h>(head: &'h str, name: &str) -> &'h str {
    let mut fields = head.lines().filter_map(|line| line.split_once(": "));
    fields.find(|(found, _)| found.eq_ignore_ascii_case(name)).map_or("", |(_, value)| value)
}

#[tokio::test]
async fn page_has_a_strict_policy_and_is_cached() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    let (head, page) = http_request(at, "GET", "/console/", "").await;
    assert!(head.starts_with("HTTP/1.1 200") && page.starts_with("<!doctype html>"), "{head}");
    assert_eq!(field(&head, "content-type"), "text/html; charset=utf-8");
    assert_eq!(field(&head, "x-content-type-options"), "nosniff");
    assert_eq!(field(&head, "access-control-allow-origin"), "", "whatever --cors says");
    let policy = field(&head, "content-security-policy");
    for part in ["default-src 'none'", "script-src 'self';", "frame-ancestors 'none'"] {
        assert!(policy.contains(part), "{policy}");
    }
    assert!(policy.ends_with(&format!("connect-src 'self' {at}")), "{policy}");

    let (head, _) = http_request(at, "GET", "/console/console.js", "").await;
    assert_eq!(field(&head, "content-type"), "text/javascript; charset=utf-8");
    assert_eq!(field(&head, "cache-control"), "no-cache");
    let known = format!("if-none-match: {}\r\n", field(&head, "etag"));
    let (head, script) = http_request(at, "GET", "/console/console.js", &known).await;
    assert!(head.starts_with("HTTP/1.1 304") && script.is_empty(), "{head}");

    let (head, _) = http_request(at, "GET", "/console", "").await;
    assert_eq!(field(&head, "location"), "/console/");
    let (head, _) = http_request(at, "GET", "/", "accept: text/html,*/*\r\n").await;
    assert_eq!(field(&head, "location"), "/console/", "browsers are redirected");
    // The text of a 404 must not change, because some clients match it.
    assert_eq!(http_get(at, "/").await, "404 page not found\n");
    assert_eq!(http_get(at, "/console/other").await, "404 page not found\n");
}

#[tokio::test]
async fn console_can_be_disabled() {
    for flag in ["--quorate-console=false", "--enable-grpc-gateway=false"] {
        let server = Server::start_alone_with(&program_under_test(), &[flag]);
        for path in ["/console", "/console/", "/console/console.js", "/console/api/cluster"] {
            assert_eq!(http_get(server.endpoint(), path).await, "404 page not found\n", "{flag}");
        }
    }
}

#[tokio::test]
async fn other_origins_cannot_use_the_console() {
    let server = Server::start_alone(&program_under_test());
    for (site, expected) in [("same-origin", 200), ("same-site", 403), ("cross-site", 403)] {
        let fields = format!("sec-fetch-site: {site}\r\n");
        for (path, body) in
            HISTORY_CALLS.into_iter().chain([("v3/kv/range", RANGE), ("logout", "")])
        {
            let path = format!("/console/api/{path}");
            let (status, ..) = post(server.endpoint(), &path, &fields, body).await;
            assert_eq!(status, expected, "{site} {path}");
        }
    }
}

#[tokio::test]
async fn console_shows_reports_of_all_members() {
    let mut cluster = Cluster::start(&program_under_test(), 3);
    let at = cluster.endpoints()[0].clone();
    let list_members = async || {
        let overview = http_get(&at, "/console/api/cluster").await;
        let overview: Value = serde_json::from_str(&overview).expect("it is JSON");
        overview["members"].as_array().expect("a list").clone()
    };
    for member in list_members().await {
        let report = &member["report"];
        assert_eq!(report["release"], env!("CARGO_PKG_VERSION"), "{member}");
        assert!(report["read_ms"].is_number(), "{member}");
        assert_eq!(report["metrics"]["etcd_server_has_leader"], 1.0, "{member}");
    }
    cluster.members[2].kill().await;
    let members = list_members().await;
    assert!(members[1]["error"].is_null() && members[2]["error"].is_string(), "{members:?}");
    // The first request may still find the old connection, and fail in another way.
    let is_refused = |error: &Value| error.as_str().unwrap().contains("Connection refused");
    let refused = async { while !is_refused(&list_members().await[2]["error"]) {} };
    tokio::time::timeout(Duration::from_secs(60), refused).await.expect("the cause is named");
}

#[tokio::test]
async fn locks_are_found_by_the_leases_of_their_keys() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    for id in [10, 11] {
        let grant = json!({ "ID": id, "TTL": 60 }).to_string();
        assert_eq!(http_post(at, "/v3/lease/grant", &grant).await.0, 200);
    }
    // The keys are `jobs/b` and `jobs/a`, which queue for a lock, and `jobs/c`, which is not a lock key.
    for (key, lease) in [("am9icy9i", 11), ("am9icy9h", 10), ("am9icy9j", 10)] {
        let put = json!({ "key": key, "lease": lease }).to_string();
        assert_eq!(http_post(at, "/v3/kv/put", &put).await.0, 200);
    }
    let found: Value = serde_json::from_str(&http_get(at, "/console/api/leases").await).unwrap();
    assert_eq!(found["lease_count"], 2);
    let locks = found["locks"].as_array().unwrap();
    assert_eq!((locks.len(), &locks[0]["name"]), (1, &json!("am9icw==")));
    let queue: Vec<&Value> =
        locks[0]["queue"].as_array().unwrap().iter().map(|claim| &claim["lease_id"]).collect();
    assert_eq!(queue, ["b", "a"], "the oldest key first");
}

/// Enables authentication. The password of `root` and `ann` is `secret`; `ann` may read keys that begin with `jobs/`.
pub(crate) async fn enable_auth(at: &str) {
    for (path, body) in [
        ("user/add", r#"{"name":"root","password":"secret"}"#),
        ("role/add", r#"{"name":"root"}"#),
        ("user/grant", r#"{"user":"root","role":"root"}"#),
        ("user/add", r#"{"name":"ann","password":"secret"}"#),
        ("role/add", r#"{"name":"jobs"}"#),
        ("role/grant", r#"{"name":"jobs","perm":{"key":"am9icy8=","range_end":"am9iczA="}}"#),
        ("user/grant", r#"{"user":"ann","role":"jobs"}"#),
        ("enable", "{}"),
    ] {
        assert_eq!(http_post(at, &format!("/v3/auth/{path}"), body).await.0, 200, "{path}");
    }
}

/// Logs in, and returns the header line with the session's cookie.
pub(crate) async fn log_in(at: &str, name: &str) -> String {
    let login = json!({ "name": name, "password": "secret" }).to_string();
    let (status, head, _) = post(at, "/console/api/login", "", &login).await;
    let cookie = field(&head, "set-cookie");
    assert_eq!(status, 200, "{head}");
    assert!(cookie.ends_with("; Path=/console/; HttpOnly; SameSite=Strict"), "{cookie}");
    format!("cookie: {}\r\n", cookie.split(';').next().unwrap())
}

/// The session is stored in a cookie that is valid only for paths below `/console/`.
#[tokio::test]
async fn users_log_in_with_their_passwords() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    enable_auth(at).await;
    let (head, body) = http_request(at, "GET", "/console/api/cluster", "").await;
    assert!(
        head.starts_with("HTTP/1.1 401") && body.contains("user name is empty"),
        "{head}{body}"
    );
    let (status, ..) = post(at, "/console/api/v3/kv/range", "", RANGE).await;
    assert_eq!(status, 400, "as the gateway answers");
    let wrong = r#"{"name":"root","password":"guess"}"#;
    assert_eq!(post(at, "/console/api/login", "", wrong).await.0, 401);

    let cookie = log_in(at, "root").await;
    let (head, body) = http_request(at, "GET", "/console/api/cluster", &cookie).await;
    assert!(head.starts_with("HTTP/1.1 200") && body.contains(r#""user":"root""#), "{head}{body}");
    assert_eq!(post(at, "/console/api/v3/kv/range", &cookie, RANGE).await.0, 200);
    assert_eq!(post(at, "/v3/kv/range", &cookie, RANGE).await.0, 400, "no cookie counts there");
    for (path, body) in HISTORY_CALLS {
        let path = format!("/console/api/{path}");
        assert_eq!(post(at, &path, "", body).await.0, 400, "{path}");
        assert_eq!(post(at, &path, &cookie, body).await.0, 200, "{path}");
    }
}

/// Regression test: after a change of users or roles, the page stayed without data instead of asking for a login.
#[tokio::test]
async fn outdated_json_web_tokens_require_a_new_login() {
    let folder = tempfile::tempdir().unwrap();
    let key = folder.path().join("key");
    std::fs::write(&key, "secret").unwrap();
    let token = format!("--auth-token=jwt,sign-method=HS256,priv-key={}", key.display());
    let server = Server::start_alone_with(&program_under_test(), &["--bcrypt-cost=4", &token]);
    let at = server.endpoint();
    enable_auth(at).await;
    let cookie = log_in(at, "root").await;
    let status = async |cookie: &str| http_request(at, "GET", "/console/api/cluster", cookie).await;
    assert!(status(&cookie).await.0.starts_with("HTTP/1.1 200"));
    let role = r#"{"name":"other"}"#;
    assert_eq!(post(at, "/console/api/v3/auth/role/add", &cookie, role).await.0, 200);
    let (head, body) = status(&cookie).await;
    let expected = "revision of auth store is old";
    assert!(head.starts_with("HTTP/1.1 401") && body.contains(expected), "{head}{body}");
    assert!(status(&log_in(at, "root").await).await.0.starts_with("HTTP/1.1 200"));
}

#[tokio::test]
async fn users_see_leases_of_keys_that_they_may_read() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    for id in [10, 11, 12] {
        let grant = json!({ "ID": id, "TTL": 60 }).to_string();
        assert_eq!(http_post(at, "/v3/lease/grant", &grant).await.0, 200);
    }
    // The keys are jobs/a and foo. The third lease has no key.
    for (key, lease) in [("am9icy9h", 10), ("Zm9v", 11)] {
        let put = json!({ "key": key, "lease": lease }).to_string();
        assert_eq!(http_post(at, "/v3/kv/put", &put).await.0, 200);
    }
    enable_auth(at).await;
    for (name, expected) in [("root", 3), ("ann", 1)] {
        let cookie = log_in(at, name).await;
        let (_, found) = http_request(at, "GET", "/console/api/leases", &cookie).await;
        let found: Value = serde_json::from_str(&found).unwrap();
        assert_eq!(found["lease_count"], expected, "{name}: {found}");
        assert_eq!(found["locks"][0]["name"], "am9icw==", "{name}: {found}");
    }
}

#[tokio::test]
async fn leases_are_listed_in_an_order_that_renewals_do_not_change() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    for (id, ttl) in [(3, 100), (1, 300), (2, 200)] {
        let grant = json!({ "ID": id, "TTL": ttl }).to_string();
        assert_eq!(http_post(at, "/v3/lease/grant", &grant).await.0, 200);
    }
    let found: Value = serde_json::from_str(&http_get(at, "/console/api/leases").await).unwrap();
    let ids = found["leases"].as_array().unwrap().iter().map(|lease| &lease["id"]);
    assert_eq!(Vec::from_iter(ids), ["1", "2", "3"]);
}

/// The session of the header line `cookie`; `None` if it is refused.
async fn session(at: &str, cookie: &str) -> Option<Value> {
    let (head, body) = http_request(at, "GET", "/console/api/session", cookie).await;
    (!head.starts_with("HTTP/1.1 401")).then(|| serde_json::from_str(&body).unwrap())
}

#[tokio::test]
#[ignore = "slow"]
async fn handle_ends_its_session_on_every_member_and_permits_nothing() {
    let key = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&key, "a secret").unwrap();
    let jwt = format!("--auth-token=jwt,sign-method=HS256,priv-key={}", key.path().display());
    for kind in ["--auth-token=simple", &jwt] {
        let cluster = Cluster::start_with(&program_under_test(), 3, &["--bcrypt-cost=4", kind]);
        let at = cluster.endpoints();
        enable_auth(&at[0]).await;
        let ended = log_in(&at[0], "ann").await;
        // Tokens differ by their log index.
        let root = log_in(&at[0], "root").await;
        assert_eq!(post(&at[0], "/console/api/v3/kv/put", &root, RANGE).await.0, 200);
        let other = log_in(&at[0], "ann").await;
        let found = session(&at[0], &ended).await.unwrap();
        let handle = found["handle"].as_str().unwrap();
        assert_eq!(session(&at[0], &format!("authorization: {handle}\r\n")).await, None);
        let handles = json!({ "handles": ["invalid", handle] }).to_string();
        for _ in 0..2 {
            assert_eq!(post(&at[1], "/console/api/end-sessions", "", &handles).await.0, 200);
        }
        for at in &at {
            until_true("the session has ended", async || session(at, &ended).await.is_none()).await;
            assert!(session(at, &other).await.is_some(), "{kind}");
        }
    }
}

/// Regression: without a majority, the page could not read the user's roles, and said "permission denied".
#[tokio::test]
#[ignore = "slow"]
async fn own_permissions_need_no_majority() {
    let mut cluster = Cluster::start_with(&program_under_test(), 3, &["--bcrypt-cost=4"]);
    let at = cluster.endpoints()[0].clone();
    enable_auth(&at).await;
    let cookie = log_in(&at, "ann").await;
    for member in &mut cluster.members[1..] {
        member.kill().await;
    }
    let expected = json!([{ "permType": "READ", "key": "am9icy8=", "range_end": "am9iczA=" }]);
    assert_eq!(session(&at, &cookie).await.unwrap()["permissions"], expected);
}
