//! ZooKeeper clients on three members: sessions, ephemeral nodes and watches survive the loss of a member.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_proto::etcdserverpb::StatusRequest;
use quorate_tasks::clock;
use quorate_zookeeper::{Acl, Code, EventKind, Id, Request, Response, SetWatches, Write, flag};
use support::client::{channel, http_get, http_request, maintenance};
use support::cluster::Cluster;
use support::server::{Server, program_under_test};
use support::zookeeper::{
    ZooKeeper, address, admin_address, create, create_with, delete, exists, get_children, get_data,
    new_session, set_data,
};

const URLS: &str = "--quorate-zookeeper-urls=zookeeper://127.0.0.1:0";
const TIMEOUT: Duration = Duration::from_secs(60);

/// Continues the session of `client` on one of the members at `addresses`, as client libraries do.
async fn reconnect(client: &ZooKeeper, addresses: &[String]) -> ZooKeeper {
    let deadline = clock::now() + TIMEOUT;
    for address in addresses.iter().cycle() {
        if let Ok(next) = ZooKeeper::connect(address, &client.continuation()).await {
            assert_eq!(next.session.session, client.session.session, "the session continues");
            return next;
        }
        assert!(clock::now() < deadline, "a member takes the session");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    unreachable!("the addresses repeat")
}

#[tokio::test]
async fn sessions_and_watches_survive_the_leader() {
    let mut cluster = Cluster::start_with(&program_under_test(), 3, &[URLS]);
    let addresses = join_all(cluster.members.iter().map(address)).await;
    let leader = cluster.leader().await;
    let others: Vec<String> =
        (0..3).filter(|at| *at != leader).map(|at| addresses[at].clone()).collect();

    // One client on each member. The owner of the ephemeral node is on the leader.
    let mut owner = ZooKeeper::open(&addresses[leader]).await;
    let mut watcher = ZooKeeper::open(&others[0]).await;
    let mut writer = ZooKeeper::open(&others[1]).await;
    owner.call(create("/lock", flag::EPHEMERAL)).await.unwrap();
    writer.call(create("/counter", flag::PERSISTENT)).await.unwrap();
    watcher.call(Request::Sync { path: "/" }).await.unwrap();
    watcher.call(exists("/lock", true)).await.unwrap();
    owner.call(Request::Sync { path: "/" }).await.unwrap();
    owner.call(get_data("/counter", true)).await.unwrap();

    cluster.members[leader].kill().await;
    assert!(owner.is_closed().await);
    let before = owner;
    let mut owner = reconnect(&before, &others).await;
    writer = match writer.try_call(set_data("/counter", b"1")).await {
        Ok(Ok(_)) => writer,
        _ => {
            let mut writer = reconnect(&writer, &others).await;
            writer.call(set_data("/counter", b"1")).await.unwrap();
            writer
        }
    };
    owner.call(Request::Sync { path: "/" }).await.unwrap();
    let watches = SetWatches {
        relative_zxid: before.last_zxid,
        data: vec!["/counter"],
        ..SetWatches::default()
    };
    owner.call(Request::SetWatches(watches)).await.unwrap();
    assert_eq!(owner.events, [(EventKind::DataChanged, "/counter".to_owned())]);
    let Ok(Response::Stat(stat)) = owner.call(exists("/lock", false)).await else {
        panic!("the ephemeral node survives the leader")
    };
    assert_eq!(stat.ephemeral_owner, owner.session.session);

    // The member returns, and the session moves there.
    cluster.members[leader].restart();
    cluster.members[leader].until_ready().await;
    let returned = [address(&cluster.members[leader]).await];
    let mut owner = reconnect(&owner, &returned).await;
    owner.call(exists("/lock", false)).await.unwrap();
    owner.send(&[Request::CloseSession]).await;
    owner.reply().await.unwrap();
    writer.call(Request::Sync { path: "/" }).await.unwrap();
    assert_eq!(writer.call(exists("/lock", false)).await, Err(Code::NoNode));
}

#[tokio::test]
#[ignore = "slow"]
async fn ephemeral_nodes_go_after_the_timeout_and_not_before() {
    let cluster = Cluster::start_with(&program_under_test(), 3, &[URLS]);
    let addresses = join_all(cluster.members.iter().map(address)).await;
    let mut lost = ZooKeeper::connect(&addresses[0], &new_session(4000)).await.unwrap();
    let mut alive = ZooKeeper::connect(&addresses[1], &new_session(4000)).await.unwrap();
    lost.call(create("/lost", flag::EPHEMERAL)).await.unwrap();
    alive.call(create("/alive", flag::EPHEMERAL)).await.unwrap();
    let mut watcher = ZooKeeper::open(&addresses[2]).await;
    watcher.call(Request::Sync { path: "/" }).await.unwrap();
    watcher.call(exists("/lost", true)).await.unwrap();
    let silent_since = clock::now();
    lost.call(Request::Ping).await.unwrap();
    drop(lost);
    let deadline = silent_since + TIMEOUT;
    while watcher.events.is_empty() {
        assert!(clock::now() < deadline, "the session ends");
        alive.call(Request::Ping).await.unwrap();
        watcher.call(Request::Ping).await.unwrap();
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let silent = clock::now() - silent_since;
    assert!(silent >= Duration::from_millis(3990), "not before the timeout: {silent:?}");
    assert_eq!(watcher.events, [(EventKind::Deleted, "/lost".to_owned())]);
    alive.call(exists("/alive", false)).await.unwrap();
}

#[tokio::test]
async fn admin_server_answers_with_zookeepers_fields() {
    const ADMIN: &str =
        "--quorate-zookeeper-settings=admin.serverPort=0,admin.serverAddress=127.0.0.1";
    let member = Server::start_alone_with(&program_under_test(), &[URLS, ADMIN]);
    let mut client = ZooKeeper::open(&address(&member).await).await;
    client.call(create("/live", flag::EPHEMERAL)).await.unwrap();
    client.call(exists("/live", true)).await.unwrap();
    let at = &admin_address(&member).await;
    let session = client.session.session.to_string();
    let list = http_get(at, "/commands").await;
    assert!(list.starts_with("<a href=\"/commands/configuration\">configuration</a>"), "{list}");
    let links = list.lines().filter_map(|line| line.strip_prefix("<a href=\"")?.split('"').next());
    for path in links {
        let (head, body) = http_request(at, "GET", path, "").await;
        assert!(head.contains("application/json"), "{head}");
        let answer: serde_json::Value = serde_json::from_str(&body).expect("JSON");
        let has = |pointer: &str| answer.pointer(pointer).is_some_and(|value| !value.is_null());
        let command = path.trim_start_matches("/commands/");
        assert_eq!(answer["command"], command);
        let field = match command {
            "configuration" => "/min_session_timeout".to_owned(),
            "connections" => "/connections/0/session_id".to_owned(),
            "dirs" => "/datadir_size".to_owned(),
            "dump" => format!("/session_id_to_ephemeral_paths/{session}/0"),
            "environment" => "/zookeeper.version".to_owned(),
            "is_read_only" => "/read_only".to_owned(),
            "leader" => "/error".to_owned(),
            "monitor" => "/znode_count".to_owned(),
            "server_stats" => "/server_stats/last_processed_zxid".to_owned(),
            "stats" => "/connections/0/remote_socket_address".to_owned(),
            "watch_summary" => "/num_total_watches".to_owned(),
            "watches" => format!("/session_id_to_watched_paths/{session}/0"),
            "watches_by_path" => "/path_to_session_ids/~1live/0".to_owned(),
            _ => "/command".to_owned(),
        };
        assert!(has(&field), "{command}: {body}");
        assert_eq!(has("/error"), command == "leader", "{body}");
    }
    assert!(http_get(at, "/commands/stat").await.contains("\"command\": \"stats\""));
    assert!(http_get(at, "/commands/srst").await.contains("Unknown command: srst"));
    assert!(http_request(at, "POST", "/commands/ruok", "").await.0.contains(" 405 "));
    assert!(http_request(at, "GET", "/metrics", "").await.0.contains(" 404 "));
}

/// Regression: each write that followed a read got its own log entry, and waited for its own disk flush.
#[tokio::test]
async fn writes_between_reads_share_entries() {
    const ROUNDS: usize = 300;
    let member = Server::start_alone_with(&program_under_test(), &[URLS]);
    let at = address(&member).await;
    let mut client = ZooKeeper::open(&at).await;
    let mut other = ZooKeeper::open(&at).await;
    for path in ["/written", "/read", "/read/child"] {
        client.call(create(path, flag::PERSISTENT)).await.unwrap();
    }
    let mut etcd = maintenance(channel(member.endpoint(), TIMEOUT));
    let before = etcd.status(StatusRequest {}).await.unwrap().into_inner().raft_index;
    let mut requests = Vec::new();
    for _ in 0..ROUNDS {
        requests.push(set_data("/written", b"x"));
        requests.push(get_data("/written", false));
        requests.push(exists("/read", false));
    }
    client.send(&requests).await;
    for round in 1..=ROUNDS {
        // Interleave writes of another client, so that their zxids fall between the zxids of this client's writes.
        other.call(set_data("/read/child", b"y")).await.unwrap();
        let Ok(Response::Stat(stat)) = client.reply().await.unwrap().result else { panic!() };
        assert_eq!(stat.version, i32::try_from(round).unwrap());
        let Ok(Response::Data { stat, .. }) = client.reply().await.unwrap().result else {
            panic!()
        };
        assert_eq!(stat.version, i32::try_from(round).unwrap(), "it sees no later write");
        let Ok(Response::Stat(stat)) = client.reply().await.unwrap().result else { panic!() };
        assert_eq!(stat.version, 0);
    }
    let after = etcd.status(StatusRequest {}).await.unwrap().into_inner().raft_index;
    let entries = usize::try_from(after - before).unwrap() - ROUNDS;
    assert!(entries < ROUNDS / 3, "{entries} entries for {ROUNDS} writes");
}

#[tokio::test]
async fn requests_before_the_end_of_a_connection_are_executed() {
    const LIMIT: &str = "--quorate-zookeeper-settings=jute.maxbuffer=10000";
    let member = Server::start_alone_with(&program_under_test(), &[URLS, LIMIT]);
    let at = address(&member).await;
    let mut other = ZooKeeper::open(&at).await;
    other.call(create("/live", flag::PERSISTENT)).await.unwrap();

    // The ZooKeeper C client closes its session without waiting for the reply.
    let mut leaving = ZooKeeper::connect(&at, &new_session(40_000)).await.unwrap();
    leaving.call(create("/live/a", flag::EPHEMERAL)).await.unwrap();
    let last = [set_data("/live", b"1"), exists("/live", true), Request::CloseSession];
    leaving.send(&last).await;
    drop(leaving);
    let deadline = clock::now() + Duration::from_secs(30);
    while other.call(exists("/live/a", false)).await != Err(Code::NoNode) {
        assert!(clock::now() < deadline, "the session ends before its timeout");
    }

    let mut careless = ZooKeeper::open(&at).await;
    let long = [0; 10_001];
    careless.send(&[create("/short", flag::PERSISTENT), set_data("/live", &long)]).await;
    while careless.reply().await.is_ok() {}
    other.call(exists("/short", false)).await.unwrap();

    // Regression: a malformed request made the member discard the replies to earlier requests.
    let mut malformed = ZooKeeper::open(&at).await;
    malformed.send(&[exists("/live", false)]).await;
    malformed.send_raw(&[0, 0, 0, 1, 7]).await;
    malformed.reply().await.unwrap();
    assert!(malformed.is_closed().await);
}

#[tokio::test]
async fn connections_of_an_address_are_limited() {
    const LIMIT: &str = "--quorate-zookeeper-settings=maxClientCnxns=2";
    let member = Server::start_alone_with(&program_under_test(), &[URLS, LIMIT]);
    let at = address(&member).await;
    let first = ZooKeeper::open(&at).await;
    let mut second = ZooKeeper::open(&at).await;
    for _ in 0..5 {
        assert!(ZooKeeper::connect(&at, &new_session(4000)).await.is_err());
    }
    second.call(exists("/", false)).await.unwrap();
    drop(first);
    let deadline = clock::now() + TIMEOUT;
    while ZooKeeper::connect(&at, &new_session(4000)).await.is_err() {
        assert!(clock::now() < deadline, "a closed connection no longer counts");
    }
    member.until_line("maxClientCnxns", TIMEOUT).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_member_without_leader_lets_its_clients_go() {
    let mut cluster = Cluster::start_with(&program_under_test(), 3, &[URLS]);
    let addresses = join_all(cluster.members.iter().map(address)).await;
    let mut client = ZooKeeper::connect(&addresses[0], &new_session(4000)).await.unwrap();
    client.call(get_children("/", true)).await.unwrap();
    cluster.members[1].kill().await;
    cluster.members[2].kill().await;
    assert!(client.is_closed().await, "its session may expire elsewhere");
    assert!(ZooKeeper::connect(&addresses[0], &new_session(4000)).await.is_err());
}

/// Regression: a request of 16 kB used 60 MiB of memory on every member, and a request of 1 MB crashed the members.
#[tokio::test]
#[ignore = "slow"]
async fn acls_that_would_copy_identities_too_often_are_invalid() {
    let member = Server::start_alone_with(&program_under_test(), &[URLS]);
    let at = address(&member).await;
    let auth = |count| -> Vec<Acl> {
        (1..=count).map(|permissions| Acl { permissions, id: Id::new("auth", "") }).collect()
    };
    let multi = |count| {
        let Request::Write(write) = create_with("/n-", flag::SEQUENTIAL, auth(1)) else { panic!() };
        Request::Write(Write::Multi(vec![write; count]))
    };
    for (user_len, refusal) in [(50, None), (15_000, Some(Code::InvalidAcl))] {
        let mut client = ZooKeeper::open(&at).await;
        let credentials = format!("{}:secret", "u".repeat(user_len));
        client
            .call(Request::Auth { scheme: "digest", auth: credentials.as_bytes() })
            .await
            .unwrap();
        let path = format!("/{user_len}");
        let set_acl = Request::Write(Write::SetAcl { path: &path, acl: auth(1000), version: -1 });
        let long = create_with("/long-", flag::SEQUENTIAL, auth(1000));
        client.send(&[create_with(&path, 0, auth(31)), long, set_acl, multi(10_000)]).await;
        for expected in [None, refusal, refusal, refusal] {
            assert_eq!(client.reply().await.unwrap().result.err(), expected, "{user_len}");
        }
    }
}

/// Regression: the interval between checks for idle containers could not be configured, and deleting 2,500 containers
/// took three minutes.
#[tokio::test]
#[ignore = "slow"]
async fn idle_containers_are_deleted_at_the_configured_interval() {
    const INTERVAL: &str = "--quorate-zookeeper-settings=znode.container.checkIntervalMs=500";
    let member = Server::start_alone_with(&program_under_test(), &[URLS, INTERVAL]);
    let mut client =
        ZooKeeper::connect(&address(&member).await, &new_session(40_000)).await.unwrap();
    let paths: Vec<_> = (0..2500).map(|n| (format!("/{n}"), format!("/{n}/lock"))).collect();
    let requests = paths.iter().flat_map(|(container, lock)| {
        [create(container, flag::CONTAINER), create(lock, flag::EPHEMERAL), delete(lock)]
    });
    let writes = requests.map(|request| match request {
        Request::Write(write) => write,
        _ => unreachable!("all are writes"),
    });
    client.call(Request::Write(Write::Multi(writes.collect()))).await.unwrap();
    let deadline = clock::now() + TIMEOUT / 2;
    loop {
        let Ok(Response::Stat(root)) = client.call(exists("/", false)).await else { panic!() };
        if root.num_children == 1 {
            break;
        }
        assert!(clock::now() < deadline, "{} containers are left", root.num_children - 1);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test]
async fn clients_without_a_required_identity_are_disconnected() {
    const ENFORCED: &str =
        "--quorate-zookeeper-settings=enforce.auth.schemes=x509,digest,enforce.auth.enabled=true";
    let member = Server::start_alone_with(&program_under_test(), &[URLS, ENFORCED]);
    let at = address(&member).await;
    for request in [create("/a", 0), exists("/", true), Request::Ping] {
        let mut client = ZooKeeper::open(&at).await;
        client.call(Request::Auth { scheme: "ip", auth: b"" }).await.unwrap();
        assert_eq!(client.call(request).await, Err(Code::SessionClosedRequireSasl));
        assert!(client.is_closed().await);
    }
    let mut client = ZooKeeper::open(&at).await;
    client.send(&[Request::Auth { scheme: "digest", auth: b"ann:secret" }, create("/a", 0)]).await;
    for _ in 0..2 {
        client.reply().await.unwrap().result.unwrap();
    }
}

/// Each reconnect renews a session, so a client that is refused would otherwise keep its locks forever.
#[tokio::test]
async fn refused_client_loses_its_ephemeral_nodes() {
    let required =
        "--quorate-zookeeper-settings=enforce.auth.enabled=true,enforce.auth.schemes=digest";
    let member = Server::start_alone_with(&program_under_test(), &[URLS, required]);
    let at = address(&member).await;
    let mut owner = ZooKeeper::open(&at).await;
    owner.call(Request::Auth { scheme: "digest", auth: b"ann:secret" }).await.unwrap();
    owner.call(create("/lock", flag::EPHEMERAL)).await.unwrap();
    let mut again = ZooKeeper::connect(&at, &owner.continuation()).await.unwrap();
    assert_eq!(again.call(exists("/lock", false)).await, Err(Code::SessionClosedRequireSasl));
    assert!(again.is_closed().await);
    let mut other = ZooKeeper::open(&at).await;
    other.call(Request::Auth { scheme: "digest", auth: b"bob:secret" }).await.unwrap();
    assert_eq!(other.call(exists("/lock", false)).await, Err(Code::NoNode));
    member.until_line("--quorate-zookeeper-protected-mode=false", TIMEOUT).await;
}
