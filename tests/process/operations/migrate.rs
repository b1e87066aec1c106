//! `quoratectl` copies a running cluster to another cluster. Both must hold the same data when the clients switch over.
//!
//! | variable | meaning |
//! |---|---|
//! | `ETCD_SERVER` | an etcd to copy from, and back to |
//! | `ZOOKEEPER_SOURCE` | the address of an empty ZooKeeper that allows all four-letter words, to copy from |

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::{
    DeleteRangeRequest, LeaseGrantRequest, LeaseTimeToLiveRequest, PutRequest, RangeRequest,
};
use quorate_zookeeper::{Request, Response, Write, flag};
use rustix::process::{Pid, Signal, kill_process};
use support::certificates::Authority;
use support::client::{channel, get, kv, put};
use support::ctl::{ctl, try_ctl};
use support::program::quoratectl;
use support::redis::{self, Redis};
use support::server::{Launch, Server, program_under_test};
use support::skip::oracle;
use support::zookeeper::{self, ZooKeeper};
use tokio::task::JoinSet;

const DEADLINE: Duration = Duration::from_secs(30);

const ZOOKEEPER_URLS: &str = "--quorate-zookeeper-urls=zookeeper://127.0.0.1:0";

fn migrate(from: &Server, to: &Server, more: &[&str]) -> Child {
    let mut command = Command::new(quoratectl());
    command.args(["migrate", "--from", from.endpoint(), "--endpoints", to.endpoint()]);
    command.args(more);
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it starts")
}

/// Puts and deletes keys, some with leases, until `is_over`.
async fn write(endpoint: String, writer: usize, is_over: Arc<AtomicBool>) {
    let channel = channel(&endpoint, DEADLINE);
    let mut kv = kv(channel.clone());
    let mut leases = LeaseClient::new(channel);
    let mut random = fastrand::Rng::with_seed(writer as u64);
    let id = 100 + i64::try_from(writer).unwrap();
    leases.lease_grant(LeaseGrantRequest { id, ttl: 600 }).await.expect("a lease");
    while !is_over.load(Ordering::Relaxed) {
        let key = format!("k/{writer}/{}", random.u32(..200));
        if random.u8(..) < 60 {
            let delete = DeleteRangeRequest { key: key.into(), ..Default::default() };
            kv.delete_range(delete).await.expect("a delete");
        } else {
            let lease = if random.bool() { id } else { 0 };
            let put = PutRequest { lease, ..put(key, random.u64(..).to_string()) };
            kv.put(put).await.expect("a write");
        }
    }
}

fn text(output: &Output) -> String {
    [&output.stdout[..], &output.stderr].concat().escape_ascii().to_string()
}

#[tokio::test]
#[ignore = "slow"]
async fn repeatedly_killed_migration_completes() {
    migrate_despite_kills(&program_under_test()).await;
}

#[tokio::test]
async fn repeatedly_killed_migration_from_etcd_completes() {
    let Some(etcd) = oracle("ETCD_SERVER") else { return };
    migrate_despite_kills(Path::new(&etcd)).await;
}

/// Migrates the keys from a member that runs `program` to a Quorate member, and then back again.
async fn migrate_despite_kills(program: &Path) {
    let from = Server::start_alone(program);
    let to = Server::start_alone(&program_under_test());
    let is_over = Arc::new(AtomicBool::new(false));
    let mut writers = JoinSet::new();
    for writer in 0..4 {
        writers.spawn(write(from.endpoint().to_owned(), writer, Arc::clone(&is_over)));
    }
    for attempt in 1..=10 {
        let mut child = migrate(&from, &to, &[]);
        tokio::time::sleep(Duration::from_millis(attempt * 60)).await;
        child.kill().expect("it runs");
        child.wait().expect("it ends");
    }
    let mut child = migrate(&from, &to, &[]);
    is_over.store(true, Ordering::Relaxed);
    while writers.join_next().await.is_some() {}
    let stderr = child.stderr.take().expect("it is piped");
    let mut progress = BufReader::new(stderr).lines().map(|line| line.expect("it is text"));
    assert!(progress.any(|line| line.ends_with("following the writes.")), "it ends too early");
    kill_process(Pid::from_child(&child), Signal::INT).expect("it runs");
    let rest = progress.collect::<Vec<_>>().join("\n");
    let output = child.wait_with_output().expect("it ends");
    assert!(output.status.success(), "{}\n{rest}", text(&output));
    assert!(text(&output).contains("Both sides are equal"), "{}", text(&output));
    let all = RangeRequest { range_end: "k0".into(), ..get("k/") };
    let mut sides = Vec::new();
    for server in [&from, &to] {
        let mut kv = kv(channel(server.endpoint(), DEADLINE));
        let found = kv.range(all.clone()).await.expect("it answers").into_inner().kvs;
        sides.push(found.into_iter().map(|kv| (kv.key, kv.value, kv.lease)).collect::<Vec<_>>());
    }
    assert!(sides[0] == sides[1] && !sides[0].is_empty());
    let mut leases = LeaseClient::new(channel(to.endpoint(), DEADLINE));
    let asked = LeaseTimeToLiveRequest { id: 100, keys: true };
    let lease = leases.lease_time_to_live(asked).await.expect("it answers").into_inner();
    assert!(lease.ttl > 500 && !lease.keys.is_empty(), "{lease:?}");
    // Copies back, to a cluster that already has keys.
    let refused = migrate(&to, &from, &["--once"]).wait_with_output().unwrap();
    assert!(text(&refused).contains("--overwrite"), "{}", text(&refused));
    let back = migrate(&to, &from, &["--once", "--overwrite"]).wait_with_output().unwrap();
    assert!(back.status.success(), "{}", text(&back));
}

/// Runs `line`, which must be refused with `reason` and the advice to pass `flag`.
fn assert_refused(endpoint: &str, line: &str, reason: &str, flag: &str) {
    let error = try_ctl(endpoint, line).unwrap_err();
    assert!(error.contains(reason) && error.contains(&format!("ass {flag}")), "{line}: {error}");
}

fn enable_authentication(server: &Server) {
    for line in ["user add root:x", "user grant-role root root", "auth enable"] {
        ctl(server.endpoint(), line);
    }
}

/// Regression: the command called both sides equal, and did not mention what they do not share.
#[test]
fn migration_warns_of_revisions_and_missing_users() {
    let [from, to] = [(); 2].map(|()| Server::start_alone(&program_under_test()));
    let run = |server: &Server, words: &[&str]| {
        let mut command = Command::new(quoratectl());
        let output = command.args(["--endpoints", server.endpoint()]).args(words).output().unwrap();
        assert!(output.status.success(), "{}", text(&output));
        text(&output)
    };
    let migrate = ["migrate", "--once", "--overwrite", "--from", from.endpoint()];
    run(&from, &["put", "key", "value"]);
    run(&from, &["user", "add", "alice", "--no-password"]);
    let printed = run(&to, &migrate);
    assert!(printed.contains("the target has its own revisions"), "{printed}");
    assert!(printed.contains("lacks 1 user of the source"), "{printed}");
    run(&to, &["user", "add", "alice", "--no-password"]);
    let printed = run(&to, &migrate);
    assert!(!printed.contains("users and roles"), "{printed}");
}

/// Regression: the target served to everybody what had needed a login.
#[tokio::test]
#[ignore = "slow"]
async fn keys_behind_a_login_reach_an_open_target_only_on_request() {
    let flags = ["--quorate-redis-urls=redis://127.0.0.1:0"];
    let [from, open, closed] =
        [(); 3].map(|()| Server::start_alone_with(&program_under_test(), &flags));
    ctl(from.endpoint(), "put key secret");
    Redis::to(&from).await.call("set key secret").await;
    let mut target = Redis::to(&open).await;
    let (source, open_redis) = (redis::address(&from).await, redis::address(&open).await);
    let closed_redis = redis::address(&closed).await;
    enable_authentication(&from);
    enable_authentication(&closed);

    let keys = format!("migrate --once --from={} --from-user=root:x", from.endpoint());
    let redis_to =
        |target: &str| format!("migrate --from=redis://root:x@{source} --to=redis://{target}");
    // Without authentication, a server accepts any password.
    let lines = [format!("{keys} --user=root:x"), redis_to(&format!("default:x@{open_redis}"))];
    for line in &lines {
        assert_refused(open.endpoint(), line, "the source needs a login", "--allow-open-target");
    }
    assert_eq!(ctl(open.endpoint(), "get key") + &target.call("dbsize").await, ":0");
    for line in &lines {
        ctl(open.endpoint(), &format!("{line} --allow-open-target"));
    }
    assert_eq!(
        ctl(open.endpoint(), "get key") + &target.call("get key").await,
        "key\nsecret\nsecret"
    );
    ctl(closed.endpoint(), &lines[0]);
    ctl(closed.endpoint(), &redis_to(&format!("root:x@{closed_redis}")));
}

#[test]
#[ignore = "slow"]
fn keys_behind_a_certificate_reach_an_open_target_only_on_request() {
    let authority = Authority::new();
    for name in ["server", "client"] {
        authority.issue(name);
    }
    let client = authority.flags("--cacert=@ca.pem --cert=@client.crt --key=@client.key").join(" ");
    let dir = tempfile::tempdir().unwrap();
    let start = |name: &str, more: &str| {
        let mut launch = Launch::alone(&program_under_test(), &dir.path().join(name), &[]);
        launch.extra =
            authority.flags(&format!("--cert-file=@server.crt --key-file=@server.key {more}"));
        launch.addresses.client_url = launch.addresses.client_url.replace("http:", "https:");
        let server = Server::launch(launch);
        ctl(server.endpoint(), &format!("{client} get key"));
        server
    };
    let requires = "--trusted-ca-file=@ca.pem --client-cert-auth=true";
    let (from, open, closed) =
        (start("from", requires), start("open", ""), start("closed", requires));
    ctl(from.endpoint(), &format!("{client} put key secret"));
    let line = format!("{client} migrate --once --from={}", from.endpoint());
    assert_refused(open.endpoint(), &line, "needs a client certificate", "--allow-open-target");
    ctl(closed.endpoint(), &line);

    let file = dir.path().join("snapshot.db");
    ctl(from.endpoint(), &format!("{client} snapshot save {}", file.display()));
    let copy = super::copy::restored(&file, dir.path(), 1, &["--copy"], &[]);
    for verb in ["follow --once", "compare", "switch --yes"] {
        let line = format!("{client} migrate {verb} --from={}", from.endpoint());
        assert_refused(&copy.endpoints()[0], &line, "needs a client certificate", "--strict=false");
    }
    ctl(
        &copy.endpoints()[0],
        &format!("{client} migrate compare --strict=false --from={}", from.endpoint()),
    );
}

#[tokio::test]
#[ignore = "slow"]
async fn znodes_behind_a_login_reach_an_open_target_only_on_request() {
    let requires =
        "--quorate-zookeeper-settings=enforce.auth.schemes=digest,enforce.auth.enabled=true";
    let start = async |flags: &[&str]| {
        let server = Server::start_alone_with(&program_under_test(), flags);
        let url = format!("zookeeper://ann:x@{}", zookeeper::address(&server).await);
        (server, url)
    };
    let (source, from) = start(&[ZOOKEEPER_URLS, requires]).await;
    let (_open, open) = start(&[ZOOKEEPER_URLS]).await;
    let (_closed, closed) = start(&[ZOOKEEPER_URLS, requires]).await;
    let line = |to: &str| format!("migrate --leave-behind --from={from} --to={to}");
    assert_refused(
        source.endpoint(),
        &line(&open),
        "the source needs a login",
        "--allow-open-target",
    );
    ctl(source.endpoint(), &format!("{} --allow-open-target", line(&open)));
    ctl(source.endpoint(), &line(&closed));
}

#[tokio::test]
async fn znodes_keep_versions_and_sequences_and_are_shown() {
    let from = Server::start_alone_with(&program_under_test(), &[ZOOKEEPER_URLS]);
    migrate_znodes(zookeeper::address(&from).await, true).await;
}

#[tokio::test]
async fn znodes_of_a_real_zookeeper_keep_versions_and_sequences() {
    let Some(source) = oracle("ZOOKEEPER_SOURCE") else { return };
    migrate_znodes(source, false).await;
}

/// Copies the znodes of the server at `source`. If `is_raised` is set, first raises the version and the sequence
/// counter of one source node. Only Quorate supports that request.
async fn migrate_znodes(source: String, is_raised: bool) {
    let to = Server::start_alone_with(&program_under_test(), &[ZOOKEEPER_URLS]);
    let target = zookeeper::address(&to).await;
    // Build quoratectl before opening the session. The session sends no pings until the migration is over, and would
    // expire during a build.
    let program = quoratectl();
    let session = zookeeper::new_session(40_000);
    let mut client = ZooKeeper::connect(&source, &session).await.expect("it serves");
    for path in ["/queue", "/queue/a", "/queue/b"] {
        client.call(zookeeper::create(path, flag::PERSISTENT)).await.unwrap();
    }
    client.call(zookeeper::delete("/queue/a")).await.unwrap();
    client.call(zookeeper::create("/live", flag::EPHEMERAL)).await.unwrap();
    for data in [&b"\0\xff"[..], "Gr\u{fc}\u{df}e".as_bytes()] {
        client.call(zookeeper::set_data("/queue/b", data)).await.unwrap();
    }
    if is_raised {
        // Raise the counters directly, because creating the nodes one by one would take minutes.
        let raise = Write::RaiseCounters { path: "/queue", version: 5_000_000, creates: 9_000_000 };
        client.call(Request::Write(raise)).await.unwrap();
    }
    let [source, target_url] = [&source, &target].map(|address| format!("zookeeper://{address}"));
    let run = |words: &[&str]| Command::new(program).args(words).output().expect("it runs");
    let refused = run(&["migrate", "--from", &source, "--to", &target_url]);
    assert!(
        !refused.status.success() && text(&refused).contains("--from-data-dir"),
        "{}",
        text(&refused)
    );
    assert!(!run(&["zookeeper", "get", "/queue", "--server", &target_url]).status.success());
    let migrated = run(&["migrate", "--leave-behind", "--from", &source, "--to", &target_url]);
    assert!(migrated.status.success(), "{}", text(&migrated));
    assert!(text(&migrated).contains("/live"), "{}", text(&migrated));
    let mut client = ZooKeeper::open(&target).await;
    let next = client.call(zookeeper::create("/queue/n-", flag::SEQUENTIAL)).await.unwrap();
    let Response::Created { path, .. } = next else { panic!("{next:?}") };
    assert_eq!(&*path, if is_raised { "/queue/n-0009000000" } else { "/queue/n-0000000002" });
    let found = client.call(zookeeper::exists("/queue/b", true)).await.unwrap();
    assert!(matches!(found, Response::Stat(stat) if stat.version == 2), "{found:?}");
    let shown = run(&["zookeeper", "get", "/queue/b", "--server", &target_url]);
    assert_eq!(shown.stdout, "Gr\u{fc}\u{df}e\n".as_bytes());
    let shown = run(&["zookeeper", "watches", "--server", &target_url]);
    let session = format!("{:#x}", client.session.session);
    assert_eq!(text(&shown), format!("/queue/b\\t{session}\\t{target}\\n"));
    let shown = run(&["zookeeper", "sessions", "--server", &source]);
    assert!(text(&shown).contains("\\t1\\t/live\\n"), "{}", text(&shown));
}
