//! What ZooKeeper clients rely on beyond the data model: the order of replies and events, and how sessions and
//! connections begin and end. `apis/zookeeper/model/tests/it/traps.rs` covers the data model.

use std::time::Duration;

use quorate_tasks::clock;
use quorate_zookeeper::{
    Acl, Code, EventKind, Id, Read, Request, Response, SetWatches, Write, flag,
};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

const URLS: &str = "--quorate-zookeeper-urls=zookeeper://127.0.0.1:0";
const SUPER: &str = "--quorate-zookeeper-settings=tickTime=500,\
    DigestAuthenticationProvider.superDigest=super:D/InIHSb7yEEbrWz8b9l71RjZJU=";
const TIMEOUT: Duration = Duration::from_secs(30);

use EventKind::{ChildrenChanged, Created, DataChanged, Deleted};
use support::server::{Server, program_under_test};
use support::zookeeper::{
    Message, ZooKeeper, address, admin_word, create, create_with, delete, exists, get_children,
    get_data, new_session, set_data,
};

fn events(list: &[(EventKind, &str)]) -> Vec<(EventKind, String)> {
    list.iter().map(|(kind, path)| (*kind, (*path).to_owned())).collect()
}

#[tokio::test]
#[ignore = "slow"]
async fn a_member_answers_as_zookeeper() {
    let member = Server::start_alone_with(&program_under_test(), &[URLS, SUPER]);
    let at = address(&member).await;
    events_come_before_the_data(&at).await;
    zxids_rise_over_replies_and_events(&at).await;
    a_client_from_the_future_is_refused(&at).await;
    replies_come_in_the_order_of_requests(&at).await;
    watches_fire_once_for_each_change(&at).await;
    watches_continue_on_a_new_connection(&at).await;
    persistent_watches_are_added_and_removed(&at).await;
    events_need_the_permission_to_read(&at).await;
    a_failed_multi_has_no_error_in_its_header(&at).await;
    unknown_sessions_are_refused_in_the_form_of_the_request(&at).await;
    a_moved_session_leaves_its_old_connection(&at).await;
    a_session_ends_with_its_ephemeral_nodes(&at).await;
    authentication_is_answered_by_a_header(&at).await;
    counters_are_raised_by_super_only(&at).await;
    other_requests_end_the_connection(&at).await;
    words_have_what_tools_read(&at).await;
}

async fn events_come_before_the_data(at: &str) {
    let mut one = ZooKeeper::open(at).await;
    let mut other = ZooKeeper::open(at).await;
    // The expected order is: the reply to the request that sets the watch, then the watch event for the client's own
    // write, then the reply to that write.
    one.send(&[exists("/t1", true), create("/t1", flag::PERSISTENT), get_data("/t1", true)]).await;
    let mut order = Vec::new();
    while order.len() < 4 {
        order.push(match one.receive().await.unwrap() {
            Message::Event { kind, .. } => format!("{kind:?}"),
            Message::Reply { xid, .. } => xid.to_string(),
        });
    }
    assert_eq!(order, ["1", "Created", "2", "3"]);
    // When another client writes, the watch event must arrive before any reply that shows the write.
    for round in 0..50u8 {
        other.send(&[set_data("/t1", &[round])]).await;
        loop {
            let Ok(Response::Data { data, .. }) = one.call(get_data("/t1", true)).await else {
                panic!("the node exists")
            };
            if data.as_deref() == Some(&[round]) {
                assert_eq!(std::mem::take(&mut one.events), events(&[(DataChanged, "/t1")]));
                break;
            }
            assert!(one.events.is_empty(), "an event precedes only replies that show its change");
        }
        other.reply().await.unwrap();
    }
}

async fn zxids_rise_over_replies_and_events(at: &str) {
    let mut one = ZooKeeper::open(at).await;
    let mut other = ZooKeeper::open(at).await;
    one.call(Request::AddWatch { path: "/", mode: 1 }).await.unwrap();
    other.call(create("/t2", flag::PERSISTENT)).await.unwrap();
    for round in 0..20 {
        let writes: Vec<_> = (0..20).map(|_| set_data("/t2", b"")).collect();
        other.send(&writes).await;
        let reads: Vec<_> = (0..20).map(|_| exists("/t2", round % 2 == 0)).collect();
        one.send(&reads).await;
        let mut replies = 0;
        let mut last = 0;
        while replies < 20 {
            let zxid = match one.receive().await.unwrap() {
                Message::Event { zxid, .. } => zxid,
                Message::Reply { reply, .. } => {
                    replies += 1;
                    reply.zxid
                }
            };
            assert!(zxid >= last, "{zxid:x} after {last:x}");
            last = zxid;
        }
        for _ in 0..20 {
            other.reply().await.unwrap();
        }
    }
}

async fn a_client_from_the_future_is_refused(at: &str) {
    let client = ZooKeeper::open(at).await;
    for request in [new_session(10_000), client.continuation()] {
        let request = quorate_zookeeper::ConnectRequest { last_zxid_seen: i64::MAX, ..request };
        assert!(ZooKeeper::connect(at, &request).await.is_err(), "closed without a response");
    }
}

async fn replies_come_in_the_order_of_requests(at: &str) {
    let mut client = ZooKeeper::open(at).await;
    client.call(create("/t4", flag::PERSISTENT)).await.unwrap();
    let mut requests = Vec::new();
    for _ in 0..300 {
        requests.push(set_data("/t4", b"x"));
        requests.push(exists("/t4", false));
        requests.push(Request::Ping);
        requests.push(set_data("/t4", b"y"));
    }
    requests.push(Request::Sync { path: "/absent" });
    client.send(&requests).await;
    for round in 0..300 {
        let versions = [2 * round + 1, 2 * round + 1, 0, 2 * round + 2];
        for expected in versions {
            match client.reply().await.unwrap().result.unwrap() {
                Response::Stat(stat) => assert_eq!(stat.version, expected),
                other => assert_eq!(other, Response::Empty),
            }
        }
    }
    assert_eq!(client.reply().await.unwrap().result, Ok(Response::Path("/absent".to_owned())));
}

async fn watches_fire_once_for_each_change(at: &str) {
    let mut one = ZooKeeper::open(at).await;
    let mut other = ZooKeeper::open(at).await;
    assert_eq!(one.call(get_data("/t5", true)).await, Err(Code::NoNode));
    other.call(create("/t5", flag::PERSISTENT)).await.unwrap();
    assert_eq!(one.take_events().await, [], "getData watches no absent node");
    one.call(exists("/t5", true)).await.unwrap();
    one.call(get_data("/t5", true)).await.unwrap();
    one.call(get_children("/t5", true)).await.unwrap();
    other.call(set_data("/t5", b"data")).await.unwrap();
    other.call(set_data("/t5", b"data")).await.unwrap();
    assert_eq!(one.take_events().await, events(&[(DataChanged, "/t5")]));
    one.call(get_data("/t5", true)).await.unwrap();
    one.call(get_children("/", true)).await.unwrap();
    other.call(delete("/t5")).await.unwrap();
    let expected = events(&[(Deleted, "/t5"), (ChildrenChanged, "/")]);
    assert_eq!(one.take_events().await, expected);
}

async fn watches_continue_on_a_new_connection(at: &str) {
    let mut one = ZooKeeper::open(at).await;
    let mut other = ZooKeeper::open(at).await;
    for path in ["/t7", "/t7/same", "/t7/changed", "/t7/deleted"] {
        other.call(create(path, flag::PERSISTENT)).await.unwrap();
    }
    one.take_events().await;
    let request = one.continuation();
    drop(one);
    other.call(set_data("/t7/changed", b"")).await.unwrap();
    other.call(delete("/t7/deleted")).await.unwrap();
    let mut one = ZooKeeper::connect(at, &request).await.unwrap();
    let watches = SetWatches {
        relative_zxid: request.last_zxid_seen,
        data: vec!["/t7/same", "/t7/changed", "/t7/deleted"],
        exist: vec!["/t7/later"],
        child: vec!["/t7"],
        ..SetWatches::default()
    };
    one.call(Request::SetWatches(watches)).await.unwrap();
    let missed = [(DataChanged, "/t7/changed"), (Deleted, "/t7/deleted"), (ChildrenChanged, "/t7")];
    assert_eq!(std::mem::take(&mut one.events), events(&missed));
    other.call(set_data("/t7/same", b"")).await.unwrap();
    other.call(create("/t7/later", flag::PERSISTENT)).await.unwrap();
    let later = [(DataChanged, "/t7/same"), (Created, "/t7/later")];
    assert_eq!(one.take_events().await, events(&later));
}

async fn persistent_watches_are_added_and_removed(at: &str) {
    let mut one = ZooKeeper::open(at).await;
    let mut other = ZooKeeper::open(at).await;
    one.call(Request::AddWatch { path: "/t8", mode: 0 }).await.unwrap();
    one.call(Request::AddWatch { path: "/t8", mode: 1 }).await.unwrap();
    for _ in 0..2 {
        other.call(create("/t8", flag::PERSISTENT)).await.unwrap();
        other.call(create("/t8/child", flag::PERSISTENT)).await.unwrap();
        other.call(delete("/t8/child")).await.unwrap();
        other.call(delete("/t8")).await.unwrap();
        let expected = [
            (Created, "/t8"),
            (Created, "/t8/child"),
            (ChildrenChanged, "/t8"),
            (Deleted, "/t8/child"),
            (ChildrenChanged, "/t8"),
            (Deleted, "/t8"),
        ];
        assert_eq!(one.take_events().await, events(&expected));
    }
    let check = |kind| Request::CheckWatches { path: "/t8", kind };
    assert_eq!(one.call(check(4)).await, Ok(Response::Empty));
    assert_eq!(one.call(check(1)).await, Err(Code::NoWatcher));
    assert_eq!(
        one.call(Request::RemoveWatches { path: "/t8", kind: 3 }).await,
        Ok(Response::Empty)
    );
    assert_eq!(one.call(check(3)).await, Err(Code::NoWatcher));
    other.call(create("/t8", flag::PERSISTENT)).await.unwrap();
    assert_eq!(one.take_events().await, []);
}

async fn events_need_the_permission_to_read(at: &str) {
    let mut one = ZooKeeper::open(at).await;
    let mut other = ZooKeeper::open(at).await;
    let auth = || Request::Auth { scheme: "digest", auth: b"user:password" };
    other.call(auth()).await.unwrap();
    one.call(Request::AddWatch { path: "/t10", mode: 1 }).await.unwrap();
    let own = Acl { permissions: 31, id: Id::new("auth", "") };
    other.call(create_with("/t10", flag::PERSISTENT, vec![own])).await.unwrap();
    assert_eq!(one.take_events().await, []);
    assert_eq!(one.call(exists("/t10", false)).await, Err(Code::NoAuth));
    one.call(auth()).await.unwrap();
    other.call(set_data("/t10", b"")).await.unwrap();
    assert_eq!(one.take_events().await, events(&[(DataChanged, "/t10")]));
    let mut root = ZooKeeper::open(at).await;
    root.call(Request::Auth { scheme: "digest", auth: b"super:test" }).await.unwrap();
    assert_eq!(root.call(delete("/t10")).await, Ok(Response::Deleted));
}

async fn a_failed_multi_has_no_error_in_its_header(at: &str) {
    let mut client = ZooKeeper::open(at).await;
    let Request::Write(create) = create("/t14", flag::PERSISTENT) else { panic!("a write") };
    let check = Write::Check { path: "/absent", version: -1 };
    let multi = Request::Write(Write::Multi(vec![create, check]));
    let failed = Response::Failed { len: 2, at: 1, code: Code::NoNode };
    assert_eq!(client.call(multi).await, Ok(failed));
    assert_eq!(client.call(exists("/t14", false)).await, Err(Code::NoNode));
}

async fn unknown_sessions_are_refused_in_the_form_of_the_request(at: &str) {
    let known = ZooKeeper::open(at).await;
    assert_eq!((known.session.timeout_ms, known.session.read_only), (10_000, Some(false)));
    let wrong =
        quorate_zookeeper::ConnectRequest { password: Some([1; 16]), ..known.continuation() };
    let unknown = quorate_zookeeper::ConnectRequest { session: 5, ..new_session(10_000) };
    let old = quorate_zookeeper::ConnectRequest { read_only: None, ..unknown.clone() };
    for request in [wrong, unknown, old] {
        let mut refused = ZooKeeper::connect(at, &request).await.unwrap();
        let expected = quorate_zookeeper::ConnectResponse {
            read_only: request.read_only,
            ..quorate_zookeeper::ConnectResponse::default()
        };
        assert_eq!(refused.session, expected);
        assert!(refused.is_closed().await);
    }
    let short = ZooKeeper::connect(at, &new_session(1)).await.unwrap();
    assert_eq!(short.session.timeout_ms, 1000, "two ticks");
}

async fn a_moved_session_leaves_its_old_connection(at: &str) {
    let mut old = ZooKeeper::open(at).await;
    old.call(create("/t18", flag::EPHEMERAL)).await.unwrap();
    let mut new = ZooKeeper::connect(at, &old.continuation()).await.unwrap();
    assert_eq!(new.session.session, old.session.session);
    old.send(&[set_data("/t18", b"late")]).await;
    assert!(old.is_closed().await);
    let Ok(Response::Data { data, .. }) = new.call(get_data("/t18", false)).await else {
        panic!("the session continues")
    };
    assert_eq!(data.as_deref(), Some(&b"data"[..]));
}

async fn a_session_ends_with_its_ephemeral_nodes(at: &str) {
    let mut one = ZooKeeper::open(at).await;
    let mut other = ZooKeeper::open(at).await;
    for path in ["/t19-a", "/t19-b"] {
        one.call(create(path, flag::EPHEMERAL)).await.unwrap();
        other.call(exists(path, true)).await.unwrap();
    }
    one.send(&[Request::CloseSession]).await;
    let reply = one.reply().await.unwrap();
    assert!(one.is_closed().await);
    other.call(Request::Sync { path: "/" }).await.unwrap();
    assert_eq!(
        std::mem::take(&mut other.events),
        events(&[(Deleted, "/t19-a"), (Deleted, "/t19-b")])
    );
    assert!(reply.zxid <= other.last_zxid);
    let again = ZooKeeper::connect(at, &one.continuation()).await.unwrap();
    assert_eq!(again.session.session, 0, "the session has ended");

    // Without a connection, the session continues until its timeout.
    let mut lost = ZooKeeper::connect(at, &new_session(3000)).await.unwrap();
    lost.call(create("/t19-c", flag::EPHEMERAL)).await.unwrap();
    let request = lost.continuation();
    drop(lost);
    other.call(exists("/t19-c", true)).await.unwrap();
    let deadline = clock::now() + TIMEOUT;
    while other.call(exists("/t19-c", false)).await.is_ok() {
        assert!(clock::now() < deadline, "the session ends");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(std::mem::take(&mut other.events), events(&[(Deleted, "/t19-c")]));
    assert_eq!(ZooKeeper::connect(at, &request).await.unwrap().session.session, 0);
}

async fn authentication_is_answered_by_a_header(at: &str) {
    let mut client = ZooKeeper::open(at).await;
    client.send(&[Request::Auth { scheme: "digest", auth: b"user:password" }]).await;
    let reply = client.reply().await.unwrap();
    assert_eq!((reply.zxid, reply.result), (0, Ok(Response::Empty)));
    let Ok(Response::Users(users)) = client.call(Request::WhoAmI).await else { panic!("users") };
    assert!(
        users.contains(&Id::new("digest", "user")) && users.contains(&Id::new("ip", "127.0.0.1"))
    );
    // No users are configured for SASL.
    let mut other = ZooKeeper::open(at).await;
    assert_eq!(other.call(Request::Sasl { token: b"" }).await, Err(Code::AuthFailed));
    assert!(other.is_closed().await);
    let unknown = Request::Auth { scheme: "unknown", auth: b"" };
    assert_eq!(client.call(unknown).await, Err(Code::AuthFailed));
    assert!(client.is_closed().await);
}

async fn counters_are_raised_by_super_only(at: &str) {
    let mut client = ZooKeeper::open(at).await;
    client.call(create("/raised", flag::PERSISTENT)).await.unwrap();
    let raise = || {
        let version = 1_000_000;
        let creates = 2_000_000;
        Request::Write(Write::RaiseCounters { path: "/raised", version, creates })
    };
    assert_eq!(client.call(raise()).await, Err(Code::NoAuth));
    client.call(Request::Auth { scheme: "digest", auth: b"super:test" }).await.unwrap();
    assert_eq!(client.call(raise()).await, Ok(Response::Empty));
    let Ok(Response::Stat(stat)) = client.call(exists("/raised", false)).await else {
        panic!("it exists")
    };
    assert_eq!((stat.version, stat.cversion), (1_000_000, 4_000_000));
}

async fn other_requests_end_the_connection(at: &str) {
    let mut client = ZooKeeper::open(at).await;
    client.call(create("/t24", flag::PERSISTENT)).await.unwrap();
    let largest = vec![0; 1_048_575 - 8 - 4 - 4 - 4 - 4];
    client.call(set_data("/t24", &largest)).await.unwrap();
    client.send(&[set_data("/t24", &vec![0; 1 << 20])]).await;
    assert!(client.is_closed().await);

    let mut client = ZooKeeper::open(at).await;
    // A valid request, then one with xid 7 and the unknown opcode 999.
    client.send(&[Request::Read(Read::GetAcl { path: "/" })]).await;
    client.reply().await.unwrap();
    client.send_raw(&[0, 0, 0, 8, 0, 0, 0, 7, 0, 0, 3, 231]).await;
    assert!(client.is_closed().await);
    let mut stream = TcpStream::connect(at).await.unwrap();
    let mut rest = Vec::new();
    tokio::io::AsyncWriteExt::write_all(&mut stream, &[0, 0, 0, 1, 7]).await.unwrap();
    stream.read_to_end(&mut rest).await.unwrap();
    assert!(rest.is_empty(), "a malformed first message has no answer");
}

async fn words_have_what_tools_read(at: &str) {
    let mut client = ZooKeeper::open(at).await;
    client.call(exists("/", true)).await.unwrap();
    assert_eq!(
        (admin_word(at, "ruok").await.as_str(), admin_word(at, "isro").await.as_str()),
        ("imok", "rw")
    );
    let srvr = admin_word(at, "srvr").await;
    assert!(
        srvr.starts_with("Zookeeper version: 3.9")
            && srvr.contains(", built on 01/01/2026 00:00 GMT\n")
            && srvr.contains("\nMode: standalone\n"),
        "{srvr}"
    );
    let mntr = admin_word(at, "mntr").await;
    for name in
        ["zk_version\t3.9", "zk_server_state\tstandalone", "zk_znode_count\t", "zk_watch_count\t"]
    {
        assert!(mntr.contains(name), "{mntr}");
    }
    let session = format!("0x{:x}", client.session.session);
    for word in ["cons", "dump", "wchc", "wchp"] {
        let answer = admin_word(at, word).await;
        assert!(answer.contains(&session), "{word}: {answer}");
    }
    assert!(admin_word(at, "stat").await.contains("Clients:\n /127.0.0.1:"));
    assert!(admin_word(at, "conf").await.contains("tickTime=500\n"));
    assert!(admin_word(at, "envi").await.contains("zookeeper.version=3.9"));
    assert!(admin_word(at, "wchs").await.contains("Total watches:"));
    assert!(admin_word(at, "dirs").await.contains("datadir_size: "));
    assert!(admin_word(at, "srst").await.contains("not in the whitelist"));
}
