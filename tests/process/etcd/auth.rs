//! Authentication and authorization on whole members. `scripts/conformance/auth` covers what each user may do; these
//! tests cover what the scripts cannot show with one connection to one member.

use std::process::Command;
use std::sync::atomic::{AtomicI8, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use futures_util::future::join_all;
use hmac::{Hmac, KeyInit, Mac};
use prost::Message;
use quorate_proto::authpb::permission::Type;
use quorate_proto::authpb::{Permission, User, UserAddOptions};
use quorate_proto::etcdserverpb::auth_client::AuthClient;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{
    AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthRoleGrantPermissionRequest,
    AuthRoleRevokePermissionRequest, AuthUserAddRequest, AuthUserChangePasswordRequest,
    AuthUserGrantRoleRequest, AuthenticateRequest, LeaseGrantRequest, LeaseKeepAliveRequest,
    PutRequest,
};
use quorate_proto::etcdserverpb::{RangeRequest, WatchRequest};
use quorate_proto::v3electionpb::CampaignRequest;
use quorate_proto::v3electionpb::election_client::ElectionClient;
use quorate_proto::v3lockpb::lock_client::LockClient;
use quorate_proto::v3lockpb::{LockRequest, UnlockRequest};
use quorate_tasks::clock;
use rustix::process::Signal;
use sha2::Sha256;
use support::client::{channel, get, http_get, http_post, http_request, kv, put, watch};
use support::cluster::Cluster;
use support::conformance::call::{Call, Next};
use support::conformance::client::Client;
use support::conformance::request::Shape;
use support::program::{output, quoratectl};
use support::server::{Launch, Server, program_under_test};
use support::wait::until_true;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

const DEADLINE: Duration = Duration::from_secs(30);

/// Hashing passwords is slow by design. The lowest bcrypt cost keeps these tests fast.
const CHEAP: &[&str] = &["--bcrypt-cost=4"];

fn auth(endpoint: &str) -> AuthClient<Channel> {
    AuthClient::new(channel(endpoint, DEADLINE))
}

/// `message` with `token` in its metadata.
pub(crate) fn with<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("token", token.parse().expect("a token is a header"));
    request
}

pub(crate) async fn login(endpoint: &str, name: &str, password: &str) -> Result<String, Status> {
    let request = AuthenticateRequest { name: name.into(), password: password.into() };
    Ok(auth(endpoint).authenticate(request).await?.into_inner().token)
}

async fn add_user(endpoint: &str, name: &str, password: &str, role: &str) {
    let mut auth = auth(endpoint);
    let name = name.to_owned();
    let role = role.to_owned();
    let user =
        AuthUserAddRequest { name: name.clone(), password: password.into(), ..Default::default() };
    auth.user_add(user).await.expect("a new user");
    auth.role_add(AuthRoleAddRequest { name: role.clone() }).await.expect("a new role");
    auth.user_grant_role(AuthUserGrantRoleRequest { user: name, role }).await.expect("a role");
}

fn of_b() -> Option<Permission> {
    let key = "b".into();
    let range_end = "c".into();
    Some(Permission { perm_type: Type::Readwrite.into(), key, range_end })
}

/// Creates the users `root` and `user`, and enables authentication. `user` may read and write keys that begin with `b`.
pub(crate) async fn enable(endpoint: &str) {
    add_user(endpoint, "root", "root-password", "root").await;
    add_user(endpoint, "user", "user-password", "role").await;
    let grant = AuthRoleGrantPermissionRequest { name: "role".into(), perm: of_b() };
    let mut auth = auth(endpoint);
    auth.role_grant_permission(grant).await.expect("a permission");
    auth.auth_enable(AuthEnableRequest {}).await.expect("there is a root");
}

/// etcd differs: it accepts a simple token only on members that have seen the login, and a restart invalidates the
/// token.
#[tokio::test]
#[ignore = "slow"]
async fn token_is_valid_on_every_member_and_after_a_restart() {
    let mut cluster = Cluster::start_with(&program_under_test(), 3, CHEAP);
    let endpoints = cluster.endpoints();
    enable(&endpoints[0]).await;
    let token = login(&endpoints[1], "user", "user-password").await.expect("the right password");
    for endpoint in &endpoints {
        let answer = kv(channel(endpoint, DEADLINE)).put(with(&token, put("b", "1"))).await;
        answer.unwrap_or_else(|status| panic!("{endpoint}: {status}"));
    }
    let member = &mut cluster.members[2];
    member.kill().await;
    member.restart();
    member.until_ready().await;
    let mut at = kv(channel(member.endpoint(), DEADLINE));
    at.range(with(&token, get("b"))).await.expect("it is known still");

    let change = AuthUserChangePasswordRequest {
        name: "user".into(),
        password: "x".into(),
        ..Default::default()
    };
    let root = login(&endpoints[0], "root", "root-password").await.expect("the right password");
    auth(&endpoints[0]).user_change_password(with(&root, change)).await.expect("root may");
    let refused = at.range(with(&token, get("b"))).await.expect_err("it ends with the password");
    assert_eq!(refused.message(), "etcdserver: invalid auth token");
}

/// etcd#14571: members disagreed when permissions changed during writes. Every request that begins after a change was
/// acknowledged must be checked against the new permissions, on every member.
#[tokio::test]
#[ignore = "slow"]
async fn changed_permissions_apply_immediately_under_load() {
    let cluster = Cluster::start_with(&program_under_test(), 3, CHEAP);
    let endpoints = cluster.endpoints();
    enable(&endpoints[0]).await;
    let root = login(&endpoints[0], "root", "root-password").await.expect("the right password");
    let user = login(&endpoints[0], "user", "user-password").await.expect("the right password");
    // The current permission: 1 means granted, 0 revoked, and -1 changing. Changes are counted, so that a client can
    // tell whether the permission changed during its request.
    let may = AtomicI8::new(1);
    let changes = AtomicU64::new(0);
    let checked = AtomicU64::new(0);
    let operator = async {
        let mut auth = auth(&endpoints[1]);
        for round in 0..40 {
            changes.fetch_add(1, SeqCst);
            may.store(-1, SeqCst);
            if round % 2 == 0 {
                let key = "b".into();
                let range_end = "c".into();
                let revoke =
                    AuthRoleRevokePermissionRequest { role: "role".into(), key, range_end };
                auth.role_revoke_permission(with(&root, revoke)).await.expect("root may");
            } else {
                let grant = AuthRoleGrantPermissionRequest { name: "role".into(), perm: of_b() };
                auth.role_grant_permission(with(&root, grant)).await.expect("root may");
            }
            may.store(i8::from(round % 2 == 1), SeqCst);
            let seen = checked.load(SeqCst);
            while checked.load(SeqCst) < seen + 6 {
                tokio::task::yield_now().await;
            }
        }
    };
    let client = async |endpoint: &str, writes: bool| {
        let mut kv = kv(channel(endpoint, DEADLINE));
        loop {
            let number = changes.load(SeqCst);
            let expected = may.load(SeqCst);
            let answer = if writes {
                kv.put(with(&user, put("b1", "x"))).await.map(drop)
            } else {
                kv.range(with(&user, get("b1"))).await.map(drop)
            };
            if expected >= 0 && changes.load(SeqCst) == number {
                let expected = if expected == 1 { Code::Ok } else { Code::PermissionDenied };
                let code = answer.as_ref().err().map_or(Code::Ok, Status::code);
                assert_eq!(code, expected, "after change {number} at {endpoint}: {answer:?}");
                checked.fetch_add(1, SeqCst);
            }
        }
    };
    tokio::select! {
        () = operator => {}
        () = client(&endpoints[0], true) => {}
        () = client(&endpoints[1], false) => {}
        () = client(&endpoints[2], true) => {}
        () = client(&endpoints[2], false) => {}
    }
}

/// Permissions are checked when the request message arrives, not when the stream is opened. Otherwise a stream that was
/// opened before auth was enabled could fetch a snapshot without a login, and a snapshot contains all keys and password
/// hashes.
#[tokio::test]
async fn late_message_is_checked_against_current_permissions() {
    let server = Server::start_alone_with(&program_under_test(), CHEAP);
    let client = Client::connect(server.endpoint()).await;
    let mut call = Call::open(&client, "/etcdserverpb.Maintenance/Snapshot", &[], Shape::Raw);
    let begun = "grpc_server_started_total{grpc_method=\"Snapshot\",\
                 grpc_service=\"etcdserverpb.Maintenance\",grpc_type=\"server_stream\"}";
    let is_open = async { while client.metrics(&[begun.to_owned()]).await != [1.0] {} };
    tokio::time::timeout(DEADLINE, is_open).await.expect("the call arrives without its message");
    enable(server.endpoint()).await;
    call.send(Bytes::new());
    call.close();
    let Next::End(status) = call.next().await else { panic!("it gets an answer") };
    assert_eq!(status.message(), "etcdserver: user name is empty");
}

/// Regression: a waiter whose permission was revoked got the lock, and its key blocked all other waiters.
#[tokio::test]
async fn waiters_that_lose_their_permission_leave_the_queue() {
    let server = Server::start_alone_with(&program_under_test(), CHEAP);
    let endpoint = server.endpoint();
    let channel = channel(endpoint, DEADLINE);
    enable(endpoint).await;
    let root = login(endpoint, "root", "root-password").await.unwrap();
    let user = login(endpoint, "user", "user-password").await.unwrap();
    let lock = async |token: &str| {
        LockClient::new(channel.clone())
            .lock(with(token, LockRequest { name: "b".into(), lease: 0 }))
            .await
    };
    let campaign = async {
        let request = CampaignRequest { name: "b".into(), ..Default::default() };
        ElectionClient::new(channel.clone()).campaign(with(&user, request)).await
    };
    let key = lock(&root).await.unwrap().into_inner().key;
    let operator = async {
        let queue = || with(&root, RangeRequest { range_end: "b0".into(), ..get("b/") });
        while kv(channel.clone()).range(queue()).await.unwrap().into_inner().count < 3 {}
        let revoke = AuthRoleRevokePermissionRequest {
            role: "role".into(),
            key: "b".into(),
            range_end: "c".into(),
        };
        auth(endpoint).role_revoke_permission(with(&root, revoke)).await.unwrap();
        LockClient::new(channel.clone()).unlock(with(&root, UnlockRequest { key })).await.unwrap();
    };
    let (locked, elected, ()) = tokio::join!(lock(&user), campaign, operator);
    for refusal in [locked.unwrap_err(), elected.unwrap_err()] {
        assert_eq!(refusal.message(), "etcdserver: permission denied");
    }
    lock(&root).await.expect("the queue is empty");
}

/// Regression: the member canceled the watchers instead of ending the stream. clientv3 closes the channels of canceled
/// watchers without an error.
#[tokio::test]
async fn watch_stream_without_a_current_token_ends_as_unavailable() {
    let server = Server::start_alone_with(&program_under_test(), CHEAP);
    let endpoint = server.endpoint();
    let open = async |token: Option<&str>| {
        let create = RequestUnion::CreateRequest(support::watch::create("b", "", 0));
        let requests = futures_util::stream::iter([WatchRequest { request_union: Some(create) }]);
        let request = match token {
            Some(token) => with(token, requests),
            None => Request::new(requests),
        };
        let mut events =
            watch(channel(endpoint, DEADLINE)).watch(request).await.unwrap().into_inner();
        assert!(!events.message().await.unwrap().unwrap().canceled);
        events
    };
    let without_token = open(None).await;
    enable(endpoint).await;
    let root = login(endpoint, "root", "root-password").await.unwrap();
    let with_old_token = open(Some(&login(endpoint, "user", "user-password").await.unwrap())).await;
    let other = AuthUserChangePasswordRequest {
        name: "user".into(),
        password: "other-password".into(),
        ..Default::default()
    };
    auth(endpoint).user_change_password(with(&root, other)).await.unwrap();
    kv(channel(endpoint, DEADLINE)).put(with(&root, put("b", ""))).await.unwrap();
    for mut events in [without_token, with_old_token] {
        assert_eq!(events.message().await.unwrap_err().code(), Code::Unavailable);
    }
}

/// The message with which the member at `endpoint` refuses a read with `token`, if it does.
async fn refusal(endpoint: &str, token: &str) -> Option<String> {
    let read = kv(channel(endpoint, DEADLINE)).range(with(token, get("b"))).await;
    read.err().map(|status| status.message().to_owned())
}

const INVALID_TOKEN: Option<&str> = Some("etcdserver: invalid auth token");

/// Regression: a logout held only on one member, and only until that restarted.
#[tokio::test]
#[ignore = "slow"]
async fn logout_ends_its_token_on_every_member_and_after_a_restart() {
    let key = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&key, "a secret").unwrap();
    let jwt = format!("--auth-token=jwt,sign-method=HS256,priv-key={}", key.path().display());
    for kind in ["--auth-token=simple", &jwt] {
        let mut cluster = Cluster::start_with(&program_under_test(), 3, &[CHEAP[0], kind]);
        let endpoints = cluster.endpoints();
        enable(&endpoints[0]).await;
        let other = login(&endpoints[0], "user", "user-password").await.unwrap();
        let written = kv(channel(&endpoints[0], DEADLINE)).put(with(&other, put("b", "1"))).await;
        let cluster_id = written.unwrap().into_inner().header.unwrap().cluster_id;
        let ended = login(&endpoints[0], "user", "user-password").await.unwrap();
        assert_eq!(refusal(&endpoints[1], &ended).await, None);
        let cookie = format!("cookie: quorate-{cluster_id:x}={ended}\r\n");
        let (head, _) = http_request(&endpoints[0], "POST", "/console/api/logout", &cookie).await;
        assert!(head.starts_with("HTTP/1.1 200"), "{head}");
        let next = login(&endpoints[0], "user", "user-password").await.unwrap();
        let check = async || {
            for endpoint in &endpoints {
                assert_eq!(refusal(endpoint, &ended).await.as_deref(), INVALID_TOKEN, "{kind}");
                assert_eq!(refusal(endpoint, &other).await, None, "{kind}");
                assert_eq!(refusal(endpoint, &next).await, None, "{kind}");
            }
        };
        check().await;
        restart_all(&mut cluster.members).await;
        check().await;
    }
}

async fn restart_all(members: &mut [Server]) {
    join_all(members.iter_mut().map(Server::kill)).await;
    members.iter_mut().for_each(Server::restart);
    join_all(members.iter_mut().map(Server::until_ready)).await;
}

/// Regression: a restart set the cluster's clock back to the last entry, at which the token was still valid.
#[tokio::test]
#[ignore = "slow"]
async fn expired_token_stays_so_after_a_quiet_cluster_restarts() {
    let mut members =
        [Server::start_alone_with(&program_under_test(), &[CHEAP[0], "--auth-token-ttl=3"])];
    let endpoint = members[0].endpoint().to_owned();
    enable(&endpoint).await;
    let token = login(&endpoint, "user", "user-password").await.unwrap();
    let expires_at = clock::now() + Duration::from_millis(3010);
    // Using the token would extend its life, so only the time can show that it has expired.
    until_true("the token has expired", async || clock::now() > expires_at).await;
    restart_all(&mut members).await;
    assert_eq!(refusal(&endpoint, &token).await.as_deref(), INVALID_TOKEN);
}

/// Regression: keep-alives that arrived together were refused together. So if a client lacked the permission to renew
/// one of its leases, its other leases expired, too.
#[tokio::test]
async fn a_refused_keep_alive_stops_none_before_it() {
    let server = Server::start_alone_with(&program_under_test(), CHEAP);
    let endpoint = server.endpoint();
    let mut leases = LeaseClient::new(channel(endpoint, DEADLINE));
    for id in 1..=4 {
        let grant = LeaseGrantRequest { id, ttl: 600 };
        leases.lease_grant(grant).await.expect("a new id");
    }
    let secret = PutRequest { lease: 4, ..put("secret", "1") };
    kv(channel(endpoint, DEADLINE)).put(secret).await.expect("no user is needed yet");
    enable(endpoint).await;
    let token = login(endpoint, "user", "user-password").await.expect("the right password");
    for _ in 0..20 {
        let requests = [1, 2, 4, 3].map(|id| LeaseKeepAliveRequest { id });
        let requests = with(&token, futures_util::stream::iter(requests));
        let mut answers = leases.lease_keep_alive(requests).await.expect("a stream").into_inner();
        for id in [1, 2] {
            let answer = answers.message().await.expect("the lease is the user's").expect("open");
            assert_eq!((answer.id, answer.ttl), (id, 600));
        }
        let refused = answers.message().await.expect_err("the key is not the user's");
        assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
    }
}

/// Regression: clients without a login could make a member buffer any number of large, incomplete requests.
#[tokio::test]
#[ignore = "slow"]
async fn large_requests_need_a_login() {
    let server = Server::start_alone_with(&program_under_test(), CHEAP);
    let endpoint = server.endpoint();
    enable(endpoint).await;
    let large = || put("b", vec![0; 100_000]);
    let refused = kv(channel(endpoint, DEADLINE)).put(large()).await.unwrap_err();
    assert_eq!(refused.message(), "etcdserver: user name is empty");
    let token = login(endpoint, "user", "user-password").await.unwrap();
    kv(channel(endpoint, DEADLINE)).put(with(&token, large())).await.unwrap();

    let unfinished = [("Authorization: x.1\r\n", "invalid auth token"), ("", "user name is empty")];
    let answers = join_all(unfinished.map(async |(field, text)| {
        let at = endpoint.trim_start_matches("http://");
        let mut stream = TcpStream::connect(at).await.unwrap();
        let begin = format!(
            "POST /v3/kv/put HTTP/1.1\r\nHost: localhost\r\n{field}Content-Length: 8000000\r\n\r\n{}",
            " ".repeat(300_000)
        );
        stream.write_all(begin.as_bytes()).await.unwrap();
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).await.unwrap();
        let answer = String::from_utf8(answer).unwrap();
        assert!(answer.contains(text), "{answer}");
    }));
    tokio::time::timeout(DEADLINE, answers).await.expect("the member does not wait for the rest");
}

/// CVE-2021-28235 and others: passwords and tokens were exposed in logs and on debug pages.
#[tokio::test]
async fn secrets_are_not_logged() {
    let mut server =
        Server::start_alone_with(&program_under_test(), &["--bcrypt-cost=4", "--log-level=debug"]);
    let at = server.endpoint();
    enable(at).await;
    let token = login(at, "user", "user-password").await.expect("the right password");
    let mut output = vec![login(at, "user", "wrong-password").await.unwrap_err().to_string()];
    let forged = format!("{token}9");
    let answer = kv(channel(at, DEADLINE)).range(with(&forged, get("b"))).await;
    output.push(answer.unwrap_err().to_string());
    let json = r#"{"name":"user","password":"wrong-password"}"#;
    output.push(http_post(at, "/v3/auth/authenticate", json).await.1);
    for page in ["/metrics", "/debug/vars", "/health", "/version"] {
        output.push(http_get(at, page).await);
    }
    server.signal(Signal::TERM);
    server.until_exit(DEADLINE).await;
    server.until_silent().await;
    assert!(server.line("invalid authentication").is_some(), "the log contains the attempts");
    let output = output.join("\n");
    for secret in ["root-password", "user-password", "wrong-password", &*token, "$2a$"] {
        assert!(!output.contains(secret), "{secret} in {output}");
        assert_eq!(server.line(secret), None, "{secret} is in the log");
    }
}

/// An etcd database with auth enabled, in which `users` have the role `root` and the given password hashes.
fn database(users: &[(&str, &[u8])]) -> Vec<u8> {
    let user = |&(name, hash): &(&str, &[u8])| {
        let name = Bytes::copy_from_slice(name.as_bytes());
        let options = Some(UserAddOptions { no_password: false });
        let password = Bytes::copy_from_slice(hash);
        let user = User { name: name.clone(), password, roles: vec!["root".to_owned()], options };
        (name.to_vec(), user.encode_to_vec())
    };
    let settings = vec![
        (b"authEnabled".to_vec(), vec![1]),
        (b"authRevision".to_vec(), 9_u64.to_be_bytes().to_vec()),
    ];
    let users = users.iter().map(user).collect();
    let small = [("auth", settings), ("authUsers", users), ("meta", Vec::new())];
    quorate_etcd_files::write::whole(&small, &[("key", &[])])
}

/// etcd stores an empty hash for an empty password. Tokens are signed with the user's password hash, so a token for
/// such a user could be forged with an empty key.
#[tokio::test]
async fn empty_passwords_are_refused() {
    let scratch = tempfile::tempdir().unwrap();
    let file = scratch.path().join("db");
    let data_dir = scratch.path().join("data");
    let hash = |password: &str| bcrypt::hash(password, 4).unwrap();
    let empty = hash("");
    let right = hash("right");
    let users: [(&str, &[u8]); 3] =
        [("bob", b""), ("eve", empty.as_bytes()), ("root", right.as_bytes())];
    std::fs::write(&file, database(&users)).unwrap();
    let mut restore = Command::new(quoratectl());
    restore.args(["snapshot", "restore", "--skip-hash-check", "--name=alone"]).arg(&file);
    output(restore.arg("--data-dir").arg(&data_dir));
    let mut server = Server::launch(Launch::alone(&program_under_test(), &data_dir, CHEAP));
    server.until_ready().await;
    let at = server.endpoint().to_owned();
    let output = server.until_line("users have an empty password", DEADLINE).await;
    assert!(
        output.contains("eve") && !output.contains("bob") && !output.contains("root"),
        "{output}"
    );

    let head = (u64::MAX / 2).to_be_bytes();
    let mut signature = Hmac::<Sha256>::new_from_slice(b"").unwrap();
    [&head[..], &1_u64.to_be_bytes(), b"bob"].iter().for_each(|part| signature.update(part));
    let forged = [&head[..], &signature.finalize().into_bytes(), b"bob"].concat();
    let forged = format!("{}.1", URL_SAFE_NO_PAD.encode(forged));
    let answer = kv(channel(&at, DEADLINE)).range(with(&forged, get("k"))).await;
    assert_eq!(answer.expect_err("bob has no key").code(), Code::Unauthenticated);

    let refused = "etcdserver: authentication failed, invalid user ID or password";
    for name in ["bob", "eve", "root", "nobody"] {
        assert_eq!(login(&at, name, "").await.expect_err(name).message(), refused);
    }
    let root = login(&at, "root", "right").await.expect("the right password");
    let change = async |password: &str, hashed_password: String| {
        let name = "eve".to_owned();
        let password = password.to_owned();
        let change = AuthUserChangePasswordRequest { name, password, hashed_password };
        auth(&at).user_change_password(with(&root, change)).await.expect("root may");
    };
    change("new", String::new()).await;
    login(&at, "eve", "new").await.expect("the new password");
    change("", String::new()).await;
    for password in ["", "new"] {
        assert_eq!(login(&at, "eve", password).await.expect_err("none").message(), refused);
    }
    // As in etcd, a request may carry a hash instead of the password.
    change("", STANDARD.encode(hash("hashed"))).await;
    login(&at, "eve", "hashed").await.expect("the password of the hash");
}

/// As in etcd, disabling auth is how an operator invalidates all tokens.
#[tokio::test]
async fn tokens_end_when_auth_is_disabled() {
    let server = Server::start_alone_with(&program_under_test(), CHEAP);
    let at = server.endpoint();
    enable(at).await;
    let token = login(at, "user", "user-password").await.expect("the right password");
    let root = login(at, "root", "root-password").await.expect("the right password");
    let mut client = kv(channel(at, DEADLINE));
    client.range(with(&token, get("b"))).await.expect("it is good");
    auth(at).auth_disable(with(&root, AuthDisableRequest {})).await.expect("root may");
    auth(at).auth_enable(AuthEnableRequest {}).await.expect("there is a root");
    let refused = client.range(with(&token, get("b"))).await.expect_err("auth was disabled");
    assert_eq!(refused.message(), "etcdserver: invalid auth token");
    let token = login(at, "user", "user-password").await.expect("the right password");
    client.range(with(&token, get("b"))).await.expect("a new one is good");
}
