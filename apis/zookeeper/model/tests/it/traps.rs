//! Cases that implementations of ZooKeeper's protocol often get wrong, one per test.
//!
//! Behaviour that depends on connections (reply order, closing connections, heartbeats) belongs to the server and is
//! not tested here.

use std::collections::BTreeSet;

use quorate_data_model::DataModel as _;
use quorate_zookeeper::{
    Acl, Caller, Code, Command, ConnectRequest, ConnectResponse, Create, Event, EventKind, Id,
    Notice, Outcome, Read, Refusal, Reply, Request, Response, Rules, SetWatches, Tree, Watch,
    Watches, Write, decode_notification, flag, frame_len, op, permission,
};

use crate::member::{Member, anonymous, create, create_with, delete, open_acl, set};

use EventKind::{ChildrenChanged, Created, DataChanged, Deleted};

/// Reports the changes of the last entry to `watches`. Returns the connection, kind and path of each resulting event.
fn report(member: &Member, watches: &mut Watches) -> Vec<(u64, EventKind, String)> {
    let mut reported = Vec::new();
    for notice in &member.notices {
        if let Notice::Changed(change) = notice {
            watches.report(change, &mut |connection, event| {
                reported.push((connection, event.kind, event.path.to_owned()));
            });
        }
    }
    reported
}

fn event(connection: u64, kind: EventKind, path: &str) -> (u64, EventKind, String) {
    (connection, kind, path.to_owned())
}

/// Reads and sets the watch, as the server does.
fn watch(member: &Member, watches: &mut Watches, connection: u64, read: &Read<'_>) {
    let result = member.tree.read(&anonymous(), read);
    watches.add_for(connection, read, result.as_ref().map_err(|code| *code), member.tree.zxid());
}

#[test]
fn a_watch_ignores_changes_that_its_reply_showed() {
    let mut member = Member::default();
    let mut watches = Watches::default();
    let caller = member.connect();
    member.write(&caller, create("/a")).unwrap();
    let late = std::mem::take(&mut member.notices);
    watch(&member, &mut watches, 1, &Read::GetData { path: "/a", watch: true });
    member.notices = late;
    assert_eq!(report(&member, &mut watches), []);
    let reply = member.write_all(&caller, &[set("/a", b"")]).remove(0);
    assert_eq!(report(&member, &mut watches), [event(1, DataChanged, "/a")]);
    let Notice::Changed(change) = &member.notices[0] else { panic!("a change") };
    assert_eq!((change.zxid, member.tree.zxid()), (reply.zxid, reply.zxid));
}

#[test]
fn zxids_rise_by_one_and_never_go_back() {
    let mut member = Member { clock_ms: 1_700_000_000_000, ..Member::default() };
    let caller = member.connect();
    let first = member.tree.zxid();
    let writes = [create("/a"), create("/a"), set("/a", b""), delete("/missing"), delete("/a")];
    let zxids: Vec<_> = member.write_all(&caller, &writes).iter().map(|it| it.zxid).collect();
    assert_eq!(zxids, (first + 1..first + 6).collect::<Vec<_>>());
    // Simulate restoring an earlier backup: a member without these writes starts a new leader's term.
    let mut restored = Member { clock_ms: 1_700_000_000_000, ..Member::default() };
    let unix_ms = 1_700_000_001_000;
    restored.entry(&[Command::StartTerm { unix_ms }]);
    assert!(restored.tree.zxid() > *zxids.last().unwrap());
    let zxid = restored.tree.zxid();
    // Clocks of later leaders may be behind or wrong.
    restored.entry(&[Command::StartTerm { unix_ms: 5 }, Command::StartTerm { unix_ms: -5 }]);
    assert_eq!(restored.tree.zxid(), zxid);
    restored.entry(&[Command::StartTerm { unix_ms: i64::MAX }]);
    restored.connect();
    assert!(restored.tree.zxid() > zxid && restored.restarted().tree.zxid() > zxid);
}

#[test]
fn exists_watches_absent_nodes_and_shares_its_table_with_get_data() {
    let mut member = Member::default();
    let mut watches = Watches::default();
    let caller = member.connect();
    let exists = Read::Exists { path: "/a", watch: true };
    let get_data = Read::GetData { path: "/a", watch: true };
    let get_children = Read::GetChildren { path: "/a", watch: true, has_stat: true };
    watch(&member, &mut watches, 1, &get_data);
    watch(&member, &mut watches, 1, &get_children);
    assert!(watches.is_empty());
    watch(&member, &mut watches, 1, &exists);
    member.write(&caller, create("/a")).unwrap();
    assert_eq!(report(&member, &mut watches), [event(1, Created, "/a")]);
    watch(&member, &mut watches, 1, &exists);
    watch(&member, &mut watches, 1, &get_data);
    for expected in [vec![event(1, DataChanged, "/a")], vec![]] {
        member.write(&caller, set("/a", b"")).unwrap();
        assert_eq!(report(&member, &mut watches), expected);
    }
    assert!(watches.is_empty() && watches.by_connection().is_empty());
}

#[test]
fn each_change_has_its_events_in_order() {
    let mut member = Member::default();
    let mut watches = Watches::default();
    let caller = member.connect();
    let all = |member: &Member, watches: &mut Watches| {
        for path in ["/", "/a"] {
            watch(member, watches, 1, &Read::Exists { path, watch: true });
            watch(member, watches, 1, &Read::GetChildren { path, watch: true, has_stat: false });
        }
    };
    all(&member, &mut watches);
    member.write(&caller, create("/a")).unwrap();
    let created = [event(1, Created, "/a"), event(1, ChildrenChanged, "/")];
    assert_eq!(report(&member, &mut watches), created);
    all(&member, &mut watches);
    let set_acl = Write::SetAcl { path: "/a", acl: open_acl(), version: -1 };
    member.write(&caller, set_acl).unwrap();
    assert_eq!(report(&member, &mut watches), []);
    // Setting the same data again counts as a change.
    member.write(&caller, set("/a", b"data")).unwrap();
    assert_eq!(report(&member, &mut watches), [event(1, DataChanged, "/a")]);
    all(&member, &mut watches);
    member.write(&caller, delete("/a")).unwrap();
    let deleted = [event(1, Deleted, "/a"), event(1, ChildrenChanged, "/")];
    assert_eq!(report(&member, &mut watches), deleted);
}

#[test]
fn restored_watch_fires_if_the_client_has_seen_a_write_that_was_lost() {
    let mut member = Member::default();
    let caller = member.connect();
    member.write(&caller, create("/a")).unwrap();
    let last = member.tree.zxid();
    member.entry(&[Command::StartCompactTerm { unix_ms: 1_800_000_000_000 }]);
    let missed = |relative_zxid| {
        let request = SetWatches { relative_zxid, data: vec!["/a"], ..SetWatches::default() };
        Watches::default().restore(1, &caller, &request, &member.tree).len()
    };
    assert_eq!([last, last + 1, member.tree.zxid()].map(missed), [0, 1, 0]);
}

#[test]
fn watches_are_restored_against_the_last_zxid_that_the_client_saw() {
    let mut member = Member::default();
    let mut watches = Watches::default();
    let caller = member.connect();
    let paths = ["/same", "/changed", "/parent", "/new"];
    member.write_all(&caller, &paths[..3].iter().map(|path| create(path)).collect::<Vec<_>>());
    let relative_zxid = member.tree.zxid();
    let later = [set("/changed", b""), create("/parent/child"), create("/new")];
    member.write_all(&caller, &later);
    let request = SetWatches {
        relative_zxid,
        data: vec!["/same", "/changed", "/gone", "/parent"],
        exist: vec!["/new", "/absent"],
        child: vec!["/same", "/parent", "/gone"],
        persistent: vec!["/changed"],
        recursive: vec!["/gone"],
    };
    let missed = watches.restore(1, &caller, &request, &member.tree);
    assert!(missed.iter().all(|event| event.is_visible_to(&caller.ids)));
    let missed: Vec<_> = missed.iter().map(|event| (event.kind, event.path)).collect();
    let expected = [
        (DataChanged, "/changed"),
        (Deleted, "/gone"),
        (Created, "/new"),
        (ChildrenChanged, "/parent"),
        (Deleted, "/gone"),
    ];
    assert_eq!(missed, expected);
    let set = watches.by_connection().remove(&1).unwrap();
    assert_eq!(set, BTreeSet::from(["/same", "/parent", "/absent", "/changed", "/gone"]));
    assert_eq!(watches.len(), 6);
}

#[test]
fn persistent_and_recursive_watches() {
    let mut member = Member::default();
    let mut watches = Watches::default();
    let caller = member.connect();
    watches.add(1, "/a", Watch::from_mode(0).unwrap(), member.tree.zxid());
    watches.add(2, "/a", Watch::from_mode(1).unwrap(), member.tree.zxid());
    watches.add(1, "/a", Watch::Exist, member.tree.zxid());
    member.write_all(&caller, &[create("/a"), create("/a/b"), set("/a/b", b""), delete("/a/b")]);
    let expected = [
        event(1, Created, "/a"),
        event(2, Created, "/a"),
        event(2, Created, "/a/b"),
        event(1, ChildrenChanged, "/a"),
        event(2, DataChanged, "/a/b"),
        event(2, Deleted, "/a/b"),
        event(1, ChildrenChanged, "/a"),
    ];
    assert_eq!(report(&member, &mut watches), expected);
    assert_eq!(watches.len(), 2);
    assert_eq!(Watch::from_mode(2), Err(Code::MarshallingError));
}

#[test]
fn only_watches_that_exist_can_be_checked_and_removed() {
    let mut watches = Watches::default();
    let kinds =
        [(1, Watch::Child), (2, Watch::Data), (4, Watch::Persistent), (5, Watch::Recursive)];
    for (kind, watch) in kinds {
        watches.add(1, "/a", watch, 0);
        for (other, _) in kinds {
            let expected = if other == kind { Ok(()) } else { Err(Code::NoWatcher) };
            assert_eq!(watches.check(1, "/a", other), expected);
        }
        assert_eq!(watches.check(2, "/a", kind), Err(Code::NoWatcher));
        assert_eq!(watches.remove(1, "/a", kind), Ok(()));
        assert_eq!(watches.remove(1, "/a", kind), Err(Code::NoWatcher));
    }
    kinds.into_iter().for_each(|(_, watch)| watches.add(1, "/a", watch, 0));
    assert_eq!((watches.remove(1, "/a", 3), watches.len()), (Ok(()), 0));
    assert_eq!(watches.check(1, "/a", 6), Err(Code::MarshallingError));
    watches.add(1, "/a", Watch::Data, 0);
    watches.close(1);
    assert!(watches.is_empty() && watches.by_path().is_empty());
}

#[test]
fn events_and_exists_need_the_permission_to_read() {
    let mut member = Member::default();
    let caller = member.connect();
    let owner = Caller { ids: vec![Id::new("digest", "a:b")], ..caller.clone() };
    let acl = vec![Acl { permissions: permission::ALL, id: Id::new("auth", "") }];
    let secret = Write::Create(Create {
        op: op::CREATE,
        path: "/a",
        data: None,
        acl,
        flags: flag::PERSISTENT,
        ttl_ms: -1,
    });
    member.write(&owner, secret).unwrap();
    let exists = Read::Exists { path: "/a", watch: true };
    assert_eq!(member.tree.read(&caller, &exists), Err(Code::NoAuth));
    assert!(member.tree.read(&owner, &exists).is_ok());
    // A deleted node's event is subject to the node's last ACL. The parent's event is subject to the parent's ACL.
    member.write(&owner, delete("/a")).unwrap();
    let Notice::Changed(change) = &member.notices[0] else { panic!("a change") };
    assert!(!change.event().is_visible_to(&caller.ids));
    assert!(change.event().is_visible_to(&owner.ids));
    assert!(change.parent_event().unwrap().is_visible_to(&caller.ids));
}

fn created(result: Result<Response<'static>, Code>) -> String {
    match result {
        Ok(Response::Created { path, .. }) => path.to_string(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn sequence_numbers_count_all_children_that_were_ever_created() {
    let mut member = Member::default();
    let caller = member.connect();
    member.write_all(&caller, &[create("/q"), create("/q/x"), delete("/q/x")]);
    let next = |member: &mut Member, path| {
        member.write(&caller, create_with(path, flag::EPHEMERAL_SEQUENTIAL))
    };
    assert_eq!(created(next(&mut member, "/q/")), "/q/0000000001");
    member.write(&caller, create("/q/n-0000000003")).unwrap();
    assert_eq!(next(&mut member, "/q/n-"), Err(Code::NodeExists));
    // A failed `create` does not advance the sequence counter, so the same request fails again.
    assert_eq!(next(&mut member, "/q/n-"), Err(Code::NodeExists));
    assert_eq!(created(next(&mut member, "/q/m-")), "/q/m-0000000003");
    let mut member = member.restarted();
    assert_eq!(created(next(&mut member, "/q/n-")), "/q/n-0000000004");
    // The counter continues past 2^31 - 1, where ZooKeeper's stops.
    let raise = |version, creates| Write::RaiseCounters { path: "/q", version, creates };
    assert_eq!(member.write(&caller, raise(0, (1 << 31) - 1)), Ok(Response::Empty));
    assert_eq!(created(next(&mut member, "/q/n-")), "/q/n-2147483647");
    assert_eq!(created(next(&mut member, "/q/n-")), "/q/n-2147483648");
    // Counters are never lowered.
    assert_eq!(member.write(&caller, raise(1_000_000, 5)), Ok(Response::Empty));
    assert_eq!(member.write(&caller, raise(7, 0)), Ok(Response::Empty));
    let mut member = member.restarted();
    assert_eq!(member.stat("/q").unwrap().version, 1_000_000);
    assert_eq!(created(next(&mut member, "/q/n-")), "/q/n-2147483649");
}

#[test]
fn the_parent_counts_creations_and_deletions() {
    let mut member = Member::default();
    let root = member.stat("/").unwrap();
    assert_eq!((root.cversion, root.num_children, root.czxid, root.ctime_ms), (-1, 1, 0, 0));
    let caller = member.connect();
    member.write(&caller, create("/a")).unwrap();
    let fresh = member.stat("/a").unwrap();
    for (write, cversion, children) in
        [(create("/a/b"), 1, 1), (create("/a/c"), 2, 2), (delete("/a/b"), 3, 1)]
    {
        let zxid = member.write_all(&caller, &[write])[0].zxid;
        let stat = member.stat("/a").unwrap();
        assert_eq!((stat.cversion, stat.num_children, stat.pzxid), (cversion, children, zxid));
        assert_eq!((stat.mzxid, stat.mtime_ms, stat.version), (fresh.mzxid, fresh.mtime_ms, 0));
    }
}

#[test]
fn a_read_between_writes_sees_only_those_before_it() {
    let mut member = Member::default();
    let caller = member.connect();
    member.write(&caller, create("/a")).unwrap();
    let read = || Write::Read(Read::GetData { path: "/a", watch: false });
    let replies = member.write_all(&caller, &[set("/a", b"1"), read(), set("/a", b"2"), read()]);
    let first = replies[0].zxid;
    let zxids: Vec<_> = replies.iter().map(|reply| reply.zxid - first).collect();
    assert_eq!(zxids, [0, 0, 1, 1]);
    for (reply, expected) in [(&replies[1], b"1"), (&replies[3], b"2")] {
        let Ok(Response::Data { data, .. }) = &reply.result else { panic!("{reply:?}") };
        assert_eq!(data.as_deref(), Some(&expected[..]));
    }
    // Once the replies exceed a megabyte, the remaining requests of the command are not executed.
    let large = vec![b'x'; 600_000];
    let writes = [set("/a", &large), read(), read(), read(), set("/a", b"")];
    assert_eq!(member.write_all(&caller, &writes).len(), 3);
    assert_eq!(member.stat("/a").unwrap().data_length, 600_000);
    // Regression: ACLs did not count towards the size limit for replies, so a thousand short requests took a gigabyte
    // of memory on every member.
    let id = format!("user:{}", "x".repeat(600_000));
    let mut acl = open_acl();
    acl.push(Acl { permissions: permission::READ, id: Id::new("digest", &id) });
    member.write(&caller, Write::SetAcl { path: "/a", acl, version: -1 }).unwrap();
    let get_acl = || Write::Read(Read::GetAcl { path: "/a" });
    let writes = [set("/a", b""), get_acl(), get_acl(), get_acl(), set("/a", b"")];
    assert_eq!(member.write_all(&caller, &writes).len(), 3);
}

#[test]
fn versions_are_checked_after_existence() {
    let mut member = Member::default();
    let caller = member.connect();
    member.write(&caller, create("/a")).unwrap();
    let set = |path, version| Write::SetData { path, data: None, version };
    assert_eq!(member.write(&caller, set("/b", 7)), Err(Code::NoNode));
    assert_eq!(member.write(&caller, set("/a", 7)), Err(Code::BadVersion));
    assert!(member.write(&caller, set("/a", 0)).is_ok());
    assert!(member.write(&caller, set("/a", -1)).is_ok());
    assert_eq!(member.stat("/a").unwrap().version, 2);
    let check = |version| Write::Multi(vec![Write::Check { path: "/a", version }]);
    let failed = Response::Failed { len: 1, at: 0, code: Code::BadVersion };
    assert_eq!(member.write(&caller, check(1)), Ok(failed));
}

#[test]
fn a_failed_multi_has_an_error_for_each_operation_and_none_in_the_header() {
    let mut member = Member::default();
    let caller = member.connect();
    let figures = member.tree.figures();
    let writes =
        vec![create("/a"), create("/a/b"), delete("/missing"), set("/a", b""), delete("/a")];
    let reply = member.write_all(&caller, &[Write::Multi(writes)]).remove(0);
    let mut out = Vec::new();
    reply.encode(9, &mut out);
    let numbers: Vec<i32> = [0, 0, -101, -2, -2].into();
    let mut expected = Vec::new();
    expected.extend_from_slice(&9i32.to_be_bytes());
    expected.extend_from_slice(&reply.zxid.to_be_bytes());
    expected.extend_from_slice(&[0; 4]);
    for number in numbers {
        expected.extend_from_slice(&(-1i32).to_be_bytes());
        expected.push(0);
        expected.extend_from_slice(&number.to_be_bytes());
        expected.extend_from_slice(&number.to_be_bytes());
    }
    expected.extend_from_slice(&[255, 255, 255, 255, 1, 255, 255, 255, 255]);
    assert_eq!(out[4..], expected);
    assert_eq!((member.tree.figures(), member.notices.len()), (figures, 0));
    let empty = member.write_all(&caller, &[Write::Multi(Vec::new())]).remove(0);
    assert_eq!(empty.result, Ok(Response::Multi(Vec::new())));
}

#[test]
fn a_multi_may_use_one_path_twice() {
    let mut member = Member::default();
    let caller = member.connect();
    let set_first = Write::SetData { path: "/broker", data: Some(b"1"), version: 0 };
    let register = vec![create_with("/broker", flag::EPHEMERAL), set_first];
    let reply = member.write_all(&caller, &[Write::Multi(register)]).remove(0);
    let Ok(Response::Multi(results)) = &reply.result else { panic!("{reply:?}") };
    let [Ok(Response::Created { .. }), Ok(Response::Stat(stat))] = &results[..] else {
        panic!("{results:?}")
    };
    assert_eq!((stat.czxid, stat.mzxid, stat.version), (reply.zxid, reply.zxid, 1));
    // ClickHouse uses such a `multi` to check that a node does not exist.
    let absent = |path| Write::Multi(vec![create(path), delete(path)]);
    assert!(matches!(member.write(&caller, absent("/new")), Ok(Response::Multi(_))));
    let both = [Created, ChildrenChanged, Deleted, ChildrenChanged];
    assert_eq!(member.events().iter().map(|(kind, _)| *kind).collect::<Vec<_>>(), both);
    let failed = Response::Failed { len: 2, at: 0, code: Code::NodeExists };
    assert_eq!(member.write(&caller, absent("/broker")), Ok(failed));
}

#[test]
fn null_and_empty_data_stay_different() {
    let mut member = Member::default();
    let caller = member.connect();
    member.write(&caller, create("/a")).unwrap();
    for data in [None, Some(&b""[..])] {
        member.write(&caller, Write::SetData { path: "/a", data, version: -1 }).unwrap();
        let member = member.restarted();
        let read = member.tree.read(&caller, &Read::GetData { path: "/a", watch: false });
        let Ok(Response::Data { data: read, stat }) = read else { panic!("{read:?}") };
        assert_eq!((read.as_deref(), stat.data_length), (data, 0));
    }
}

#[test]
fn a_session_needs_its_password_on_every_member() {
    let mut member = Member::default();
    let caller = member.connect();
    let mut member = member.restarted();
    let connect = |session, password| Command::MoveSession { session, password, timeout_ms: 4000 };
    let wrong = [connect(caller.session, [0; 16]), connect(caller.session + 1, [1; 16])];
    assert_eq!(member.entry(&wrong), [const { Outcome::Refused(Refusal::Expired) }; 2]);
    let right = member.entry(&[connect(caller.session, [1; 16])]).remove(0);
    let Outcome::Connected(grant) = right else { panic!("{right:?}") };
    assert_eq!((grant.session, grant.epoch, grant.timeout_ms), (caller.session, 2, 4000));
    let mut out = Vec::new();
    ConnectResponse { read_only: Some(false), ..ConnectResponse::default() }.encode(&mut out);
    assert_eq!((out.len(), &out[4..20]), (41, &[0; 16][..]));
    assert_eq!(ConnectRequest::decode(&out[..9]), None);
}

#[test]
fn late_writes_of_an_old_connection_are_refused() {
    let mut member = Member::default();
    let old = member.connect();
    let connect =
        Command::MoveSession { session: old.session, password: [1; 16], timeout_ms: 4000 };
    let late = Command::Write { caller: old.clone(), writes: vec![create("/late")] };
    let close = Command::CloseSession { session: old.session, epoch: old.epoch };
    let outcomes = member.entry(&[connect, late, close]);
    assert_eq!(outcomes[1..], [const { Outcome::Refused(Refusal::Moved) }; 2]);
    assert_eq!(member.notices, [Notice::SessionMoved { session: old.session, epoch: 2 }]);
    assert_eq!(member.stat("/late"), None);
    let new = Caller { epoch: 2, ..old };
    assert!(member.write(&new, create("/new")).is_ok());
}

#[test]
fn a_session_ends_with_all_its_ephemeral_nodes_at_one_zxid() {
    let mut member = Member::default();
    let caller = member.connect();
    let other = member.connect();
    let ephemeral = |path| create_with(path, flag::EPHEMERAL);
    member.write_all(&caller, &[create("/a"), ephemeral("/a/1"), ephemeral("/2")]);
    member.write(&other, ephemeral("/3")).unwrap();
    // A restart of the whole cluster expires no session, however long the cluster was down.
    let mut member = member.restarted();
    member.clock_ms = 3_600_000;
    member.entry(&[Command::StartCompactTerm { unix_ms: 0 }]);
    assert_eq!(member.tree.due_sessions(member.clock_ms + 9999, 9), []);
    member.entry(&[Command::ExpireSession(caller.session)]);
    assert!(member.stat("/2").is_some());
    member.clock_ms += 5000;
    member.entry(&[Command::RenewSessions(vec![other.session, 99])]);
    member.clock_ms += 5000;
    let mut member = member.restarted();
    assert_eq!(member.tree.due_sessions(member.clock_ms, 9), [caller.session]);
    let expire = [caller.session, other.session, 99].map(Command::ExpireSession);
    member.entry(&expire);
    let zxid = member.tree.zxid();
    let events = ["/2", "/", "/a/1", "/a"].map(str::to_owned);
    assert_eq!(member.events().into_iter().map(|(_, path)| path).collect::<Vec<_>>(), events);
    let ended = Notice::SessionEnded { session: caller.session, zxid };
    assert_eq!(member.notices.last(), Some(&ended));
    for notice in &member.notices {
        assert!(!matches!(notice, Notice::Changed(change) if change.zxid != zxid));
    }
    assert!(member.stat("/3").is_some());
    let refused = member.entry(&[Command::Write { caller, writes: vec![create("/b")] }]);
    assert_eq!(refused, [Outcome::Refused(Refusal::Expired)]);
}

#[test]
fn a_session_with_very_many_ephemeral_nodes_is_reported_as_ended_after_the_last_one() {
    let mut member = Member::default();
    let caller = member.connect();
    let writes: Vec<_> =
        (0..10_000).map(|_| create_with("/e-", flag::EPHEMERAL_SEQUENTIAL)).collect();
    member.write_all(&caller, &writes);
    let close = Command::CloseSession { session: caller.session, epoch: caller.epoch };
    let connect =
        Command::MoveSession { session: caller.session, password: [1; 16], timeout_ms: 4000 };
    let write = Command::Write { caller: caller.clone(), writes: vec![create("/b")] };
    let closing = const { Outcome::Refused(Refusal::Closing) };
    assert_eq!(member.entry(&[close, connect, write]), [Outcome::Done, closing.clone(), closing]);
    let mut steps = 1;
    while let [session] = member.tree.due_sessions(0, 9)[..] {
        assert!(!member.notices.iter().any(|it| matches!(it, Notice::SessionEnded { .. })));
        // A late heartbeat does not change a closing session, so a restarted member arrives at the same state.
        member.clock_ms += 1;
        member.entry(&[Command::RenewSessions(vec![session])]);
        let mut restarted = member.restarted();
        let expire = [Command::ExpireSession(session)];
        assert_eq!(member.entry(&expire), restarted.entry(&expire));
        assert_eq!((&member.facts, &member.notices), (&restarted.facts, &restarted.notices));
        steps += 1;
    }
    assert!(matches!(member.notices.last(), Some(Notice::SessionEnded { .. })));
    assert_eq!((steps, member.tree.figures().ephemerals), (3, 0));
}

/// Regression: ending a session with 400 nodes below a path of 900 kB took half a gigabyte of memory on every member.
#[test]
#[ignore = "slow"]
fn ephemeral_nodes_with_long_paths_are_deleted_in_steps() {
    let mut member = Member::default();
    let caller = member.connect();
    let parent = format!("/{}", "x".repeat(1 << 20));
    let child = format!("{parent}/e-");
    member.write(&caller, create(&parent)).unwrap();
    for _ in 0..40 {
        member.write(&caller, create_with(&child, flag::EPHEMERAL_SEQUENTIAL)).unwrap();
    }
    member.entry(&[Command::CloseSession { session: caller.session, epoch: caller.epoch }]);
    let mut steps = 1;
    while let [session] = member.tree.due_sessions(0, 9)[..] {
        member.entry(&[Command::ExpireSession(session)]);
        steps += 1;
    }
    assert_eq!((steps, member.tree.figures().ephemerals), (3, 0));
}

#[test]
fn replies_repeat_the_xid() {
    for xid in [-8, -4, -2, 0, i32::MAX] {
        let mut out = Vec::new();
        Request::Ping.encode(xid, &mut out);
        let (header, request) = Request::decode(&out[4..]).unwrap();
        assert_eq!((header.xid, request), (xid, Ok(Request::Ping)));
        out.clear();
        Reply { zxid: 0, result: Err(Code::AuthFailed) }.encode(xid, &mut out);
        assert_eq!((out.len(), &out[4..8]), (20, &xid.to_be_bytes()[..]));
        assert_eq!(out[16..], (-115i32).to_be_bytes());
    }
}

#[test]
fn system_nodes_stay() {
    let mut member = Member::default();
    let caller = member.connect();
    for path in ["/", "/zookeeper", "/zookeeper/quota", "/zookeeper/config"] {
        assert!(member.stat(path).is_some());
        assert_eq!(member.write(&caller, delete(path)), Err(Code::BadArguments));
        assert_eq!(member.write(&caller, create(path)), Err(Code::NodeExists));
    }
    assert_eq!(member.write(&caller, set("/zookeeper/config", b"")), Err(Code::NoAuth));
    let config = Read::GetData { path: "/zookeeper/config", watch: false };
    let data = member.tree.read(&caller, &config);
    assert!(matches!(data, Ok(Response::Data { data: Some(data), .. }) if data.is_empty()));
    // The system nodes may be changed, and the changes survive a restart.
    member.write_all(&caller, &[set("/", b"root"), set("/zookeeper", b"x")]);
    assert_eq!(member.restarted().stat("/").unwrap().version, 1);
    assert_eq!(member.restarted().stat("/zookeeper").unwrap().version, 1);
}

#[test]
fn containers_and_ttl_nodes() {
    let mut member = Member::default();
    let caller = member.connect();
    let strict = Caller { rules: Rules { allows_ttl: false, ..caller.rules }, ..caller.clone() };
    let ttl = create_with("/t", flag::TTL);
    assert_eq!(member.write(&strict, ttl.clone()), Err(Code::Unimplemented));
    for write in [ttl, create_with("/c", flag::CONTAINER), create_with("/e", flag::EPHEMERAL)] {
        member.write(&caller, write).unwrap();
    }
    let owners = ["/t", "/c", "/e"].map(|path| member.stat(path).unwrap().ephemeral_owner);
    assert_eq!(owners, [0, 0, caller.session]);
    let children = ["/t/x", "/c/x", "/e/x"].map(|path| member.write(&caller, create(path)).err());
    assert_eq!(children, [None, None, Some(Code::NoChildrenForEphemerals)]);
    let Write::Create(plain) = create("/p") else { panic!("a create") };
    for (flags, ttl_ms) in [(7, -1), (-1, -1), (flag::TTL, 0), (flag::TTL, -1), (0, 5)] {
        let op = if ttl_ms < 0 { op::CREATE2 } else { op::CREATE_TTL };
        let write = Write::Create(Create { op, flags, ttl_ms, ..plain.clone() });
        assert_eq!(member.write(&caller, write), Err(Code::BadArguments), "{flags} {ttl_ms}");
    }
}

#[test]
#[ignore = "slow"]
fn requests_above_the_limit_are_refused_and_listings_are_whole() {
    assert_eq!(frame_len([0, 0x10, 0, 0], 0xfffff), None);
    let mut member = Member::default();
    let caller = member.connect();
    member.write(&caller, create("/q")).unwrap();
    for _ in 0..5 {
        let writes: Vec<_> = (0..5000).map(|_| create_with("/q/item-", flag::SEQUENTIAL)).collect();
        member.write_all(&caller, &writes);
    }
    let read = Read::GetChildren { path: "/q", watch: false, has_stat: true };
    let listing = member.tree.read(&caller, &read).unwrap().into_owned();
    // Changes made while the listing is being sent do not affect it.
    member.write(&caller, delete("/q/item-0000000000")).unwrap();
    let mut out = Vec::new();
    Reply { zxid: 1, result: Ok(listing) }.encode(1, &mut out);
    assert_eq!(out.len(), 4 + 16 + 4 + 25_000 * (4 + 15) + 68);
}

#[test]
fn unknown_operations_and_a_check_alone_are_refused() {
    for op in [op::CHECK, 10, 20, 23, 99, 108, 500, -10, 0, i32::MIN] {
        let frame = [7i32.to_be_bytes(), op.to_be_bytes()].concat();
        let (header, request) = Request::decode(&frame).unwrap();
        assert_eq!((header.xid, header.op, request), (7, op, Err(Code::Unimplemented)));
    }
    assert_eq!(Request::decode(&[0; 7]), None);
    let malformed = [7i32.to_be_bytes(), op::DELETE.to_be_bytes()].concat();
    assert_eq!(Request::decode(&malformed).unwrap().1, Err(Code::MarshallingError));
    let mut out = Vec::new();
    Event { kind: Created, path: "/chroot/a", zxid: 5, acl: &[] }.encode(&mut out);
    assert_eq!(decode_notification(&out[4..]), Some((Created, "/chroot/a", 5)));
}

#[test]
fn checks_come_in_the_order_that_decides_which_error_a_client_sees() {
    let mut member = Member::default();
    let caller = member.connect();
    let read_only = vec![Acl { permissions: permission::READ, id: Id::new("world", "anyone") }];
    let Write::Create(plain) = create("/p") else { panic!("a create") };
    let closed = Create { acl: read_only, ..plain.clone() };
    member.write(&caller, Write::Create(closed)).unwrap();
    member.write(&caller, create_with("/e", flag::EPHEMERAL)).unwrap();
    member.write(&caller, create("/p2")).unwrap();
    member.write(&caller, create("/p2/child")).unwrap();
    let bad = Create { acl: Vec::new(), ..plain };
    let of = |path, create: &Create<'static>| Write::Create(Create { path, ..create.clone() });
    let cases = [
        (of("no slash", &bad), Code::BadArguments),
        (of("/missing/a", &bad), Code::InvalidAcl),
        (create("/missing/."), Code::NoNode),
        (create("/p/."), Code::NoAuth),
        (create("/p2/."), Code::BadArguments),
        (create("/p2/"), Code::BadArguments),
        (create("/p2/child"), Code::NodeExists),
        (create("/e/a"), Code::NoChildrenForEphemerals),
        (Write::Delete { path: "/missing/a", version: 5 }, Code::NoNode),
        (Write::Delete { path: "/p/a", version: 5 }, Code::NoAuth),
        (Write::Delete { path: "/p2/a", version: 5 }, Code::NoNode),
        (Write::Delete { path: "//p2", version: 5 }, Code::NoNode),
        (Write::Delete { path: "/p2", version: 5 }, Code::BadVersion),
        (Write::Delete { path: "/p2", version: 0 }, Code::NotEmpty),
        (Write::SetData { path: "/p/", data: None, version: 5 }, Code::BadArguments),
        (Write::SetData { path: "/p", data: None, version: 5 }, Code::NoAuth),
        (Write::SetAcl { path: "/missing", acl: Vec::new(), version: 5 }, Code::InvalidAcl),
        (Write::SetAcl { path: "/missing", acl: open_acl(), version: 5 }, Code::NoNode),
        (Write::SetAcl { path: "/p", acl: open_acl(), version: 5 }, Code::NoAuth),
        (Write::SetAcl { path: "/p2", acl: open_acl(), version: 5 }, Code::BadVersion),
    ];
    for (write, code) in cases {
        assert_eq!(member.write(&caller, write.clone()), Err(code), "{write:?}");
    }
}

#[test]
fn quotas_refuse_what_exceeds_a_hard_limit() {
    let mut member = Member::default();
    let caller = member.connect();
    let strict = Caller { rules: Rules { enforces_quota: true, ..caller.rules }, ..caller.clone() };
    let limits = "/zookeeper/quota/a/zookeeper_limits";
    let stats = "/zookeeper/quota/a/zookeeper_stats";
    let text = b"count=-1,bytes=-1=;byteHardLimit=10;countHardLimit=3";
    let paths = ["/a", "/a/b", "/zookeeper/quota/a", limits, stats];
    member.write_all(&caller, &paths.map(create));
    member.write(&caller, set(limits, text)).unwrap();
    let read = Read::GetData { path: stats, watch: false };
    let Ok(Response::Data { data: Some(data), stat }) = member.tree.read(&caller, &read) else {
        panic!("the usage")
    };
    assert_eq!((&*data, stat.data_length), (&b"count=2,bytes=8"[..], 15));
    let other = "/zookeeper/quotas/zookeeper_stats";
    member.write_all(&caller, &["/zookeeper/quotas", other].map(create));
    assert_eq!(member.stat(other).unwrap().data_length, 4);
    let exceeded = Err(Code::QuotaExceeded);
    assert_eq!(member.write(&strict, create("/a/c")), exceeded);
    assert_eq!(member.write(&strict, set("/a/b", b"1234567")), exceeded);
    assert!(member.write(&strict, set("/a/b", b"123456")).is_ok());
    assert!(member.write(&strict, create("/other")).is_ok());
    assert!(member.write(&caller, create("/a/c")).is_ok());
    assert!(member.write(&strict, set("/a/b", b"123456")).is_ok());
}

#[test]
fn an_acl_is_stored_once_and_shown_without_hashes() {
    let mut member = Member::default();
    let caller = member.connect();
    let entry = |permissions, scheme, id| Acl { permissions, id: Id::new(scheme, id) };
    let acl = vec![entry(31, "digest", "a:hash"), entry(1, "world", "anyone")];
    let paths: Vec<String> = (0..100).map(|number| format!("/{number}")).collect();
    let Write::Create(plain) = create("/") else { panic!("a create") };
    let writes =
        paths.iter().map(|path| Write::Create(Create { path, acl: acl.clone(), ..plain.clone() }));
    member.write_all(&caller, &writes.collect::<Vec<_>>());
    let lists = |member: &Member| member.records.values().filter(|it| it[0] == 3).count();
    assert_eq!(lists(&member), 1);
    let get_acl = Read::GetAcl { path: "/7" };
    let shown = |member: &Member, ids: Vec<Id>| {
        let result = member.tree.read(&Caller { ids, ..caller.clone() }, &get_acl);
        let Ok(Response::Acl { acl, .. }) = result else { panic!("{result:?}") };
        acl[0].id.id.clone()
    };
    assert_eq!(shown(&member, vec![]), "a:x");
    assert_eq!(shown(&member.restarted(), vec![Id::new("digest", "a:hash")]), "a:hash");
    assert_eq!(shown(&member, vec![Id::new("super", "")]), "a:hash");
    member.write_all(&caller, &paths.iter().map(|path| delete(path)).collect::<Vec<_>>());
    assert_eq!(lists(&member), 0);
}

#[test]
fn after_lost_notices_one_shot_watches_catch_up_and_others_cannot() {
    let mut member = Member::default();
    let mut watches = Watches::default();
    let caller = member.connect();
    member.write_all(&caller, &["/a", "/b", "/c"].map(create));
    for path in ["/a", "/b", "/c", "/d"] {
        watch(&member, &mut watches, 1, &Read::Exists { path, watch: true });
        watch(&member, &mut watches, 1, &Read::GetChildren { path, watch: true, has_stat: true });
    }
    watches.add(2, "/", Watch::Recursive, member.tree.zxid());
    member.write_all(&caller, &[delete("/a"), set("/b", b""), create("/b/x"), create("/d")]);
    let mut events = Vec::new();
    let lost = watches.catch_up(&member.tree, &mut |connection, it| {
        events.push(event(connection, it.kind, it.path));
    });
    let expected = [
        event(1, Deleted, "/a"),
        event(1, DataChanged, "/b"),
        event(1, ChildrenChanged, "/b"),
        event(1, Created, "/d"),
    ];
    assert_eq!((events, lost), (expected.to_vec(), vec![2]));
    assert_eq!(watches.by_path().into_keys().collect::<Vec<_>>(), ["/", "/c"]);
}

#[test]
fn a_tree_is_unused_until_its_first_command() {
    let mut tree = Tree::default();
    assert!(tree.is_unused());
    tree.begin(5, 7, false);
    tree.apply(&Command::StartTerm { unix_ms: 1_700_000_000_000 });
    let (journal, notices) = tree.finish();
    assert!(!tree.is_unused() && journal.added.is_empty() && notices.is_empty());
}

/// Regression: a log entry created many nodes and deleted all but the last. That node's high index was then mistaken
/// for damage, and the member could not restart.
#[test]
fn nodes_may_be_created_and_deleted_by_one_entry() {
    let mut member = Member::default();
    let caller = member.connect();
    let paths: Vec<String> = (0..300).map(|number| format!("/{number}")).collect();
    let mut writes: Vec<Write<'_>> = paths.iter().map(|path| create(path)).collect();
    writes.push(create("/kept"));
    writes.extend(paths.iter().map(|path| delete(path)));
    member.write_all(&caller, &writes);
    assert!(member.restarted().stat("/kept").is_some());
}
